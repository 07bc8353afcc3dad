rollout:
  strategy:
    type: RollingUpdate
    rollingUpdate: # With DCS_STORAGE_PATH, a worker is deleted first, so that its successor gets its disks.
      maxSurge: ${DCS_STORAGE_PATH/${DCS_STORAGE_PATH:=-}/0 #}1
      maxUnavailable: ${DCS_STORAGE_PATH/${DCS_STORAGE_PATH:=-}/1 #}0
