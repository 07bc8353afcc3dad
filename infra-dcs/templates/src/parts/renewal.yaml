rollout:
  before:
    certificatesExpiryDays: 30 # Machines are replaced before their certificates expire.
