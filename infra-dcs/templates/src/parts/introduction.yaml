# Variables without a default are required, and so is DCS_DATASTORE_CLUSTER or DCS_DATASTORE. `site.yaml` is an example
# of the Secret and the pools that must exist in the namespace.
