resources:
- bases/infrastructure.cluster.x-k8s.io_dcsclusteridentities.yaml
- bases/infrastructure.cluster.x-k8s.io_dcsclusters.yaml
- bases/infrastructure.cluster.x-k8s.io_dcsclustertemplates.yaml
- bases/infrastructure.cluster.x-k8s.io_dcsiphostnamepools.yaml
- bases/infrastructure.cluster.x-k8s.io_dcsmachines.yaml
- bases/infrastructure.cluster.x-k8s.io_dcsmachinetemplates.yaml
- bases/infrastructure.cluster.x-k8s.io_dcsremediations.yaml
- bases/infrastructure.cluster.x-k8s.io_dcsremediationtemplates.yaml
