rollout:
  before:
    certificatesExpiryDays: 90 # Machines are replaced before their certificates expire.
