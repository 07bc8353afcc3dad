checks:
  nodeStartupTimeoutSeconds: 1800
  unhealthyNodeConditions:
  - {type: Ready, status: Unknown, timeoutSeconds: 600}
  - {type: Ready, status: "False", timeoutSeconds: 600}
