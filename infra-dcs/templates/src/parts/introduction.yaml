# Variables without a default are required, and so is DCS_DATASTORE_CLUSTER or DCS_DATASTORE. `site.yaml` is an example
# of the Secret and the pools that must exist in the namespace. clusterctl inserts values as they are, so names of
# Kubernetes objects have the tag `!!str`, and other texts are blocks (`|2-`), in which no character has a meaning.
