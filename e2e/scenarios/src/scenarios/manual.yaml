# Exceptions when the scenario follows the manual. All other blocks of `sh` run, with the addresses, names,
# versions and numbers of machines that `values` in manual.rs replaces.
#
# block   text that identifies the block
# before  commands in one line that do what the text of the page asks the user to do
# skip    reason why the block or the page does not run

- page: docs/install.md
  skip: >-
    The scenario "a cluster manages itself with released images" installs a release with clusterctl. The other commands
    need a container registry, a public URL, or pods.
- page: docs/clusters.md
  exceptions:
  - block: kubectl apply --filename site.yaml
    before: test -f target/releases/repository/infrastructure-dcs/*/site.yaml
  # A machine that is deleted while it is created takes two minutes more.
  - block: 'metadata: {name: "demo-workers-2"'
    before: kubectl wait --for condition=ScalingUp=False --timeout 5m machinedeployment/demo-workers
  - block: "infrastructureRef: {name: demo-control-plane-2}"
    before: >-
      kubectl get dcsmachinetemplate demo-control-plane --output json |
      jq '{apiVersion, kind, metadata: {name: "demo-control-plane-2"}, spec}' | kubectl apply --filename -
  - block: "infrastructureRef: {name: demo-workers-v1.37.0}"
    before: >-
      kubectl wait --for condition=MachinesUpToDate --timeout 5m machinedeployment/demo-workers;
      kubectl get dcsmachinetemplate demo-workers-2 --output json |
      jq '{apiVersion, kind, metadata: {name: "demo-workers-v1.37.0"}, spec} |
      .spec.template.spec.vmTemplateName = "node-v1.37.0"' | kubectl apply --filename -
- page: docs/add-ons.md
- page: docs/operate.md
  exceptions:
  # clusterctl fails if core deletes a MachineSet that it has listed, as after the upgrade before.
  - block: --to-directory backup
    before: >-
      mkdir backup;
      until [ "$(kubectl get machinesets --output name | wc -l)" = 1 ]; do sleep 1; done
  # clusterctl paused the cluster during the backup.
  - block: kubectl basalt doctor --all-namespaces
    before: >-
      kubectl wait --for condition=Paused=False --timeout 5m dcsmachines,machines --all
- page: docs/upgrade.md
  exceptions:
  - block: curl --location
    skip: Tests have no access to GitHub. The scenario that replaces upstream's providers runs the upgrade.
- page: docs/kubectl-basalt.md
  exceptions:
  - block: install target/releases/kubectl-basalt
    before: cp "$(command -v kubectl-basalt)" target/releases/kubectl-basalt-linux-amd64
  - block: cargo install
    skip: The repository has no public URL.
- page: docs/node-image.md
  skip: The build takes minutes. The scenarios with QEMU guests run it with `--soak`.
- page: docs/air-gap.md
  skip: The commands need real nodes and a registry. The scenario "without internet access" runs them.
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
    shutdown, a power cut and the maintenance of a host.
