# Exceptions when a scenario follows the manual. All other blocks of `sh` and `diff` run, with the replacements of
# `values` in manual.rs.
#
# block   text that identifies the block
# before  commands in one line that do what the text of the page asks the user to do
# skip    reason why the block does not run, or why manual.rs does not run the page

- page: docs/tutorial.md
  skip: The commands need the demo. The scenario "the tutorial works" runs them.
- page: docs/first-cluster.md
  skip: The commands need real nodes. The scenarios of the installer run them.
- page: docs/installer.md
  skip: The commands need real nodes. The scenarios of the installer run them.
- page: docs/rescue.md
  skip: The commands need real nodes. The scenarios of the installer run them.
- page: docs/stop-and-start.md
  skip: The commands need real nodes. The scenario in which two clusters outlast a stop runs them.
- page: docs/logins.md
  skip: The commands need real nodes. The scenario in which two clusters outlast a stop runs them.
- page: docs/application.md
  skip: The commands need real nodes. The scenario "an application goes from nothing to production" runs them.
- page: docs/volume-backups.md
  skip: The commands need real nodes. The scenario with Velero runs them.
- page: docs/networking.md
  skip: The command needs real nodes. The installer's scenario at a site that refuses every guess runs it.
- page: docs/install.md
  skip: >-
    The scenario "a cluster manages itself with released images" installs a release with clusterctl. The other commands
    need a container registry or pods.
- page: docs/release.md
  skip: The commands need a container registry or a public URL. The test of the signature runs that of cosign.
- page: docs/connect-site.md
  skip: The command needs the pod of the adapter.
- page: docs/check-site.md
  skip: The commands need the pod of the adapter, or a checkout.
- page: docs/clusters.md
- page: docs/other-backups.md
- page: docs/operate.md
- page: docs/upgrade.md
  exceptions:
  - block: apply --bootstrap kubeadm
    skip: The scenarios that upgrade earlier releases run it.
  - block: apply --control-plane kubeadm
    skip: The scenarios that upgrade earlier releases run it.
  - block: apply --infrastructure dcs
    skip: The scenarios that upgrade earlier releases run it.
  - block: apply --addon backup
    skip: The scenarios that upgrade earlier releases run it.
  - block: clusterctl convert
    before: "printf 'apiVersion: cluster.x-k8s.io/v1beta1\\nkind: Cluster\\nmetadata: {name: old}\\n' > cluster.yaml"
  - block: curl --location
    skip: Tests have no access to GitHub. The scenario that replaces upstream's providers runs the upgrade.
- page: docs/kubectl-basalt.md
  exceptions:
  - block: install target/releases/kubectl-basalt
    before: cp "$(command -v kubectl-basalt)" target/releases/kubectl-basalt-linux-amd64
  - block: cargo install
    skip: The repository has no public URL.
- page: docs/health-checks.md
- page: docs/placement.md
- page: docs/disks.md
- page: docs/node-image.md
  skip: The build takes minutes. The scenarios with QEMU guests run it with `--soak`.
- page: docs/air-gap.md
  skip: The commands need real nodes and a registry. The scenario "without internet access" runs them.
- page: docs/storage.md
  skip: The commands need real nodes. The scenario "a first workload" runs them.
- page: docs/gitops.md
  skip: The command needs Flux. The scenario with Flux runs it.
- page: docs/registry.md
  skip: The commands need a registry. The scenario with Velero runs them for its images.
- page: docs/backup.md
  skip: The commands need real nodes. The scenarios in recovery/ run them.
- page: docs/credentials.md
  skip: The command needs real nodes. The scenario that rotates all credentials runs it.
- page: docs/teams.md
  skip: The scenario "teams share a site" runs the commands for two teams.
- page: docs/runbooks.md
  skip: >-
    The commands are for clusters with a failure, and most of them run on their machines. The scenarios in recovery/ run
    those for a lost quorum, control plane and management cluster. Those in outages/ run the commands for a
    shutdown, a power cut and the maintenance of a host, those in guards/ for a dead host, virtual_address.rs for a
    lost address, and those in installer/ for a full etcd.
