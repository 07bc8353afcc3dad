# docs/operate.md describes each alert. Metrics that start with `capdcs_` are from kube-state-metrics.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: basalt-providers
spec:
  groups:
  - name: basalt-providers
    rules:
    - alert: ClusterAPIProviderWithoutLeader
      expr: |-
        max by (name) (leader_election_master_status) == 0
        or absent(leader_election_master_status{name="kubeadm-bootstrap-manager-leader-election-capi"})
        or absent(leader_election_master_status{name="kubeadm-control-plane-manager-leader-election-capi"})
        or absent(leader_election_master_status{name="controller-leader-election-capdcs"})
      for: 5m
      labels:
        severity: critical
      annotations:
        summary: No replica of a Cluster API provider reconciles objects.
        description: >-
          No running replica holds the lease {{ $labels.name }}, so clusters are neither created nor repaired. Check the
          pods of the provider and their logs.
    - alert: ClusterAPIProviderAccessDenied
      expr: sum by (namespace) (increase(rest_client_requests_total{code="403"}[15m])) > 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: The API server denies requests of a Cluster API provider.
        description: >-
          Requests of the provider in {{ $labels.namespace }} are denied. Its log names the missing right. Apply the
          manifests of the installed version again.
    - alert: ClusterAPIReconcileErrors
      expr: sum by (namespace, controller) (increase(controller_runtime_reconcile_total{result="error"}[20m])) > 0
      for: 1h
      labels:
        severity: warning
      annotations:
        summary: A Cluster API controller has failed to reconcile an object for an hour.
        description: >-
          Reconciles of the controller {{ $labels.controller }} in {{ $labels.namespace }} fail. The log of the leader
          names the object and the cause.
    - alert: ClusterAPIWorkersBusy
      expr: |-
        max by (namespace, controller) (controller_runtime_active_workers)
        >= max by (namespace, controller) (controller_runtime_max_concurrent_reconciles)
        and max by (namespace, controller) (workqueue_depth) > 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: All workers of a Cluster API controller are busy.
        description: >-
          Objects of the controller {{ $labels.controller }} in {{ $labels.namespace }} wait for a worker. Check whether
          the DCS site or the API server responds slowly. If not, raise the concurrency of the controller.
    - alert: WorkloadClusterUnreachable
      expr: max by (cluster_namespace, cluster_name) (capi_cluster_cache_connection_up) == 0
      # A new cluster does not answer either.
      for: 30m
      labels:
        severity: warning
      annotations:
        summary: The API server of a workload cluster does not answer.
        description: >-
          No provider reaches {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}, so its machines are neither
          created nor repaired. Run kubectl basalt why.
    - alert: CertificateExpiring
      expr: certificate_warning_timestamp_seconds < time()
      for: 1h
      labels:
        severity: warning
      annotations:
        summary: A certificate expires soon, or cannot be read.
        description: >-
          Renew {{ $labels.kind }} of {{ $labels.namespace }}/{{ $labels.cluster }} as the page "Credentials" of the
          manual describes.
    - alert: EtcdNearlyFull
      expr: max by (namespace, cluster) (kubeadmcontrolplane_etcd_used_percent) >= 80
      # The provider frees what it can within that time.
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: The etcd of a cluster is nearly full.
        description: >-
          The etcd of {{ $labels.namespace }}/{{ $labels.cluster }} uses {{ $value }} % of its quota, at which it
          refuses all writes. Follow the runbook "Full etcd".
    - alert: ControlPlaneComponentUnhealthy
      expr: max by (namespace, cluster, component) (kubeadmcontrolplane_unhealthy_machines) > 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: A member of etcd, or a keepalived, is not healthy.
        description: >-
          On {{ $value }} control plane machines of {{ $labels.namespace }}/{{ $labels.cluster }},
          {{ $labels.component }} is not healthy, so the next failure can stop the cluster. Run kubectl basalt why.
    - alert: EtcdBackupOutdated
      expr: |-
        max by (namespace, name, cluster) (time() - etcdbackup_last_snapshot_timestamp_seconds - 2 * etcdbackup_interval_seconds) > 0
      for: 30m
      labels:
        severity: warning
      annotations:
        summary: A cluster has had no verified snapshot for two intervals.
        description: >-
          The condition Ready of EtcdBackup {{ $labels.namespace }}/{{ $labels.name }} has the cause.
    - alert: DCSSiteCallsFail
      expr: |-
        sum by (site) (rate(dcs_site_calls_total{result=~"unreachable|outcome_unknown|throttled"}[10m]))
        / sum by (site) (rate(dcs_site_calls_total[10m])) > 0.2
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: A DCS site does not respond or is overloaded.
        description: >-
          More than a fifth of the calls to {{ $labels.site }} fail, so its machines are created and repaired slowly or
          not at all. Check the site and the network between it and the management cluster.
    - alert: DCSLoginRefused
      expr: max by (site) (dcs_site_logins{state="refused"}) > 0
      for: 10m
      labels:
        severity: critical
      annotations:
        summary: A DCS site refuses a login.
        description: >-
          {{ $labels.site }} refuses the credentials of a cluster. Run `kubectl get dcsclusters --all-namespaces` and
          correct the Secret of the cluster that is not ready.
  - name: basalt-dcs-objects
    rules:
    - alert: DCSClusterNotReady
      expr: capdcs_cluster_condition{type="Ready", status="True"} == 0
      for: 15m
      labels:
        severity: critical
      annotations:
        summary: The site of a cluster cannot be used.
        description: >-
          DCSCluster {{ $labels.namespace }}/{{ $labels.name }} is not ready. The message of its condition Ready
          has the cause, such as a refused login.
    - alert: DCSTemplateCannotCreateMachine
      expr: capdcs_template_condition{type="CanCreateMachine", status="False"} == 1
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: The next machine of a template would get no VM.
        description: >-
          The condition CanCreateMachine of DCSMachineTemplate {{ $labels.namespace }}/{{ $labels.name }} has the
          cause, such as a deleted VM template.
    - alert: DCSMachineNotOwned
      expr: capdcs_machine_condition{type="VMOwned", status="False"} == 1
      for: 5m
      labels:
        severity: critical
      annotations:
        summary: The provider does not change a VM, because its owner is in doubt.
        description: >-
          The condition VMOwned of DCSMachine {{ $labels.namespace }}/{{ $labels.name }} has the cause, such as a
          second management cluster.
    - alert: DCSMachineNotReady
      expr: min without (type) (capdcs_machine_condition{type=~"Ready|VMProvisioned", status="True"}) == 0
      for: 30m
      labels:
        severity: warning
      annotations:
        summary: A VM has not been created, found or deleted within 30 minutes.
        description: >-
          DCSMachine {{ $labels.namespace }}/{{ $labels.name }} is not ready. The message of its condition Ready
          or VMProvisioned has the cause, such as a pool without free entries.
    - alert: DCSPersistentDiskError
      expr: capdcs_pool_disk_errors > 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: Persistent disks cannot be created, attached or deleted.
        description: >-
          {{ $value }} disks of DCSIpHostnamePool {{ $labels.namespace }}/{{ $labels.name }} have an error.
          status.persistentDiskStatus of the pool has the cause of each.
