# The add-on for backups to S3, in addition to another overlay.
resources:
- ../../backup/config/default
