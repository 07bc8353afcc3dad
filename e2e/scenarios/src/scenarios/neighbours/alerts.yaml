# Tests of deploy/monitoring/rules.yaml for promtool. Each fault begins after ten minutes. The first query shows that
# the alert waits, and the second that it fires once.
rule_files: [rules.json]
tests:
- name: ClusterAPIProviderWithoutLeader
  interval: 1m
  input_series:
  - {series: 'leader_election_master_status{name="kubeadm-bootstrap-manager-leader-election-capi"}', values: 1x99}
  - {series: 'leader_election_master_status{name="kubeadm-control-plane-manager-leader-election-capi"}', values: 1x9 stale}
  - {series: 'leader_election_master_status{name="controller-leader-election-capdcs", pod="leader"}', values: 1x99}
  - {series: 'leader_election_master_status{name="controller-leader-election-capdcs", pod="standby"}', values: 0x99}
  promql_expr_test:
  - {eval_time: 14m, expr: &query 'count(ALERTS{alertname="ClusterAPIProviderWithoutLeader", alertstate="firing"})'}
  - {eval_time: 16m, expr: *query, exp_samples: [{value: 1}]}
- name: ClusterAPIProviderAccessDenied
  interval: 1m
  input_series:
  - {series: 'rest_client_requests_total{namespace="a", code="403"}', values: 0x9 1+1x99}
  - {series: 'rest_client_requests_total{namespace="once", code="403"}', values: 0x9 1x99}
  - {series: 'rest_client_requests_total{namespace="b", code="404"}', values: 0+1x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="ClusterAPIProviderAccessDenied", alertstate="firing"})'}
  - {eval_time: 26m, expr: *query, exp_samples: [{value: 1}]}
- name: ClusterAPIReconcileErrors
  interval: 1m
  input_series:
  - {series: 'controller_runtime_reconcile_total{controller="a", result="error"}', values: 0x9 1x15 2x15 3x15 4x15}
  - {series: 'controller_runtime_reconcile_total{controller="once", result="error"}', values: 0x9 1x99}
  promql_expr_test:
  - {eval_time: 69m, expr: &query 'count(ALERTS{alertname="ClusterAPIReconcileErrors", alertstate="firing"})'}
  - {eval_time: 71m, expr: *query, exp_samples: [{value: 1}]}
- name: ClusterAPIWorkersBusy
  interval: 1m
  input_series:
  - {series: 'controller_runtime_active_workers{controller="a"}', values: 10x99}
  - {series: 'controller_runtime_max_concurrent_reconciles{controller="a"}', values: 10x99}
  - {series: 'workqueue_depth{controller="a", name="a"}', values: 0x9 1x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="ClusterAPIWorkersBusy", alertstate="firing"})'}
  - {eval_time: 26m, expr: *query, exp_samples: [{value: 1}]}
- name: WorkloadClusterUnreachable
  interval: 1m
  input_series:
  - {series: 'capi_cluster_cache_connection_up{cluster_name="a", pod="1"}', values: 1x9 0x99}
  - {series: 'capi_cluster_cache_connection_up{cluster_name="a", pod="2"}', values: 0x99}
  promql_expr_test:
  - {eval_time: 39m, expr: &query 'count(ALERTS{alertname="WorkloadClusterUnreachable", alertstate="firing"})'}
  - {eval_time: 41m, expr: *query, exp_samples: [{value: 1}]}
- name: CertificateExpiring
  interval: 1m
  input_series:
  - {series: 'certificate_warning_timestamp_seconds{cluster="a"}', values: 600x99}
  - {series: 'certificate_warning_timestamp_seconds{cluster="renewed"}', values: 600x30 99999x69}
  promql_expr_test:
  - {eval_time: 69m, expr: &query 'count(ALERTS{alertname="CertificateExpiring", alertstate="firing"})'}
  - {eval_time: 72m, expr: *query, exp_samples: [{value: 1}]}
- name: EtcdNearlyFull
  interval: 1m
  input_series:
  - {series: 'kubeadmcontrolplane_etcd_used_percent{cluster="a"}', values: 75x9 80x99}
  - {series: 'kubeadmcontrolplane_etcd_used_percent{cluster="freed"}', values: 75x9 85x9 20x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="EtcdNearlyFull", alertstate="firing"})'}
  - {eval_time: 26m, expr: *query, exp_samples: [{value: 1}]}
- name: ControlPlaneComponentUnhealthy
  interval: 1m
  input_series:
  - {series: 'kubeadmcontrolplane_unhealthy_machines{cluster="a", component="etcd"}', values: 0x9 1x99}
  - {series: 'kubeadmcontrolplane_unhealthy_machines{cluster="a", component="keepalived"}', values: 0x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="ControlPlaneComponentUnhealthy", alertstate="firing"})'}
  - {eval_time: 26m, expr: *query, exp_samples: [{value: 1}]}
- name: EtcdBackupOutdated
  interval: 1m
  input_series:
  - {series: 'etcdbackup_last_snapshot_timestamp_seconds{name="a"}', values: 0x99}
  - {series: 'etcdbackup_interval_seconds{name="a"}', values: 300x99}
  promql_expr_test:
  - {eval_time: 39m, expr: &query 'count(ALERTS{alertname="EtcdBackupOutdated", alertstate="firing"})'}
  - {eval_time: 42m, expr: *query, exp_samples: [{value: 1}]}
- name: DCSSiteCallsFail
  interval: 1m
  input_series:
  - {series: 'dcs_site_calls_total{site="a", result="success"}', values: 0+9x99}
  - {series: 'dcs_site_calls_total{site="a", result="unreachable"}', values: 0+1x9 18+9x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="DCSSiteCallsFail", alertstate="firing"})'}
  - {eval_time: 30m, expr: *query, exp_samples: [{value: 1}]}
- name: DCSLoginRefused
  interval: 1m
  input_series:
  - {series: 'dcs_site_logins{site="a", state="refused"}', values: 0x9 1x99}
  - {series: 'dcs_site_logins{site="a", state="accepted"}', values: 1x99}
  promql_expr_test:
  - {eval_time: 19m, expr: &query 'count(ALERTS{alertname="DCSLoginRefused", alertstate="firing"})'}
  - {eval_time: 21m, expr: *query, exp_samples: [{value: 1}]}
- name: DCSClusterNotReady
  interval: 1m
  input_series:
  - {series: 'capdcs_cluster_condition{type="Ready", status="True"}', values: 1x9 0x99}
  - {series: 'capdcs_cluster_condition{type="Paused", status="True"}', values: 0x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="DCSClusterNotReady", alertstate="firing"})'}
  - {eval_time: 26m, expr: *query, exp_samples: [{value: 1}]}
- name: DCSTemplateCannotCreateMachine
  interval: 1m
  input_series:
  - {series: 'capdcs_template_condition{type="CanCreateMachine", status="False"}', values: 0x9 1x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="DCSTemplateCannotCreateMachine", alertstate="firing"})'}
  - {eval_time: 26m, expr: *query, exp_samples: [{value: 1}]}
- name: DCSMachineNotOwned
  interval: 1m
  input_series:
  - {series: 'capdcs_machine_condition{type="VMOwned", status="False"}', values: 0x9 1x99}
  promql_expr_test:
  - {eval_time: 14m, expr: &query 'count(ALERTS{alertname="DCSMachineNotOwned", alertstate="firing"})'}
  - {eval_time: 16m, expr: *query, exp_samples: [{value: 1}]}
- name: DCSMachineNotReady
  interval: 1m
  input_series:
  - {series: 'capdcs_machine_condition{type="Ready", status="True"}', values: 1x19 0x99}
  - {series: 'capdcs_machine_condition{type="VMProvisioned", status="True"}', values: 1x9 0x99}
  promql_expr_test:
  - {eval_time: 39m, expr: &query 'count(ALERTS{alertname="DCSMachineNotReady", alertstate="firing"})'}
  - {eval_time: 41m, expr: *query, exp_samples: [{value: 1}]}
- name: DCSPersistentDiskError
  interval: 1m
  input_series:
  - {series: 'capdcs_pool_disk_errors', values: 0x9 1x99}
  promql_expr_test:
  - {eval_time: 24m, expr: &query 'count(ALERTS{alertname="DCSPersistentDiskError", alertstate="firing"})'}
  - {eval_time: 26m, expr: *query, exp_samples: [{value: 1}]}
