# Variables without a default are required, and so is DCS_DATASTORE_CLUSTER or DCS_DATASTORE. `site.yaml` is an example
# of the Secret and the pools that must exist in the namespace. clusterctl inserts values as they are, so names of
# Kubernetes objects have the tag `!!str`, and other texts are blocks (`|2-`), in which no character has a meaning.
# A substitution of the form A/(A:=-)/text inserts its text only if the variable A is set.
# These variables are used only in such texts: ${DCS_NO_PROXY:=localhost} ${DCS_OIDC_CLIENT_ID:=kubernetes}
# ${DCS_OIDC_USERNAME_CLAIM:=email} ${DCS_OIDC_GROUPS_CLAIM:=groups}
