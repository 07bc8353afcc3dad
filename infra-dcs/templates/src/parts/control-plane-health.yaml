# include checks.yaml
remediation:
  triggerIf:
    unhealthyLessThanOrEqualTo: 1
