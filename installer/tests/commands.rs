//! Runs the installer in a bundle whose adapter is a script. Scenarios run the whole installation.
#![cfg(test)]

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use serde_json::json;
use tempfile::TempDir;

const PASSWORD: &str = "canary 5d1e";

const ADAPTER: &str = r#"#!/bin/sh
{ echo "$@"; env; } >> calls
if [ -e hang ]; then echo $$ > pid; exec sleep 100; fi
case $1 in
certificate) echo '{"fingerprint": "3F:A2", "caBundle": "PEM"}' ;;
inventory) cat > secret; echo '{"vmTemplates": ["other"], "computeClusters": ["c"],
    "portGroups": ["a/b"], "datastores": ["d"], "datastoreClusters": []}' ;;
vms) cat > secret; cat vms ;;
esac
"#;

const SITE: &str = "init prod --site-url site.invalid:7443 --site-user capi";
const REST: &str = "--site-fingerprint 3fa2 --share nas.invalid:/a --share-directory . \
    --registry registry.invalid/k --pull-user nodes --gateway 127.0.1.1/24 --vrid 1 \
    --dns-servers 127.0.0.1 --endpoint 127.0.1.10 --control-plane-addresses 127.0.1.11-14 \
    --worker-addresses 127.0.1.21-23";

struct Bundle(TempDir);

impl Bundle {
    fn new() -> Self {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let path = |name| directory.path().join(name);
        let index = r#"{"nodeImage": "basalt-node-v1.36.8-a", "certManager": "", "providers": []}"#;
        fs::create_dir(path("bin")).unwrap();
        fs::write(path("bundle.json"), index).unwrap();
        fs::write(path("SHA256SUMS"), "").unwrap();
        fs::write(path("bin/basalt-dcs-adapter"), ADAPTER).unwrap();
        fs::set_permissions(
            path("bin/basalt-dcs-adapter"),
            Permissions::from_mode(0o755),
        )
        .unwrap();
        fs::hard_link(env!("CARGO_BIN_EXE_basalt-install"), path("basalt-install")).unwrap();
        Self(directory)
    }

    fn initialized() -> Self {
        let bundle = Self::new();
        let output = bundle.command(&format!("{SITE} {REST}")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        bundle
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(self.0.path().join("basalt-install"));
        command
            .args(arguments.split_whitespace())
            .current_dir(&self.0)
            .stdin(Stdio::null());
        command
            .env("BASALT_SITE_PASSWORD", PASSWORD)
            .env("BASALT_PULL_PASSWORD", PASSWORD);
        command
    }

    fn refuses(&self, arguments: &str, expected: &[&str]) {
        let output = self.command(arguments).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && expected.iter().all(|text| error.contains(text)),
            "{error}"
        );
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }
}

fn wait_until(is_met: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_met() {
        assert!(started.elapsed() < Duration::from_secs(60));
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn init_logs_in_only_with_the_confirmed_certificate() {
    let bundle = Bundle::new();
    for flag in ["", "--site-fingerprint 3F:A3"] {
        bundle.refuses(
            &format!("{SITE} {flag}"),
            &["3F:A2", "no password was sent"],
        );
    }
    assert_eq!(bundle.read("secret"), "");
    bundle.refuses(
        &format!("{SITE} --site-fingerprint 3F:A2"),
        &["--share ", "--registry ", "--gateway "],
    );
    assert!(bundle.read("secret").contains(r#""caBundle":"UEVN""#));
}

#[test]
fn init_keeps_passwords_out_of_files_arguments_and_variables() {
    let bundle = Bundle::initialized();
    for (file, expected) in [
        ("prod/site.yaml", "pullUser: nodes"),
        ("prod/cluster.yaml", "loginSecret: registry-login"),
        ("prod/cluster.yaml", "vmTemplate: basalt-node-v1.36.8-a"),
        ("prod/cluster.yaml", "value: baseline"),
        ("calls", "inventory"),
    ] {
        let text = bundle.read(file);
        assert!(
            text.contains(expected) && !text.contains(PASSWORD),
            "{text}"
        );
    }
    bundle.refuses(&format!("{SITE} {REST}"), &["exists"]);
}

#[test]
fn a_killed_installer_ends_its_children_and_frees_the_folder() {
    let bundle = Bundle::initialized();
    bundle.write("hang", "");
    let mut first = bundle
        .command("up prod")
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    wait_until(|| bundle.read("pid").ends_with('\n'));
    bundle.refuses("up prod", &["another basalt-install"]);

    first.kill().unwrap();
    first.wait().unwrap();
    let arguments = format!("/proc/{}/cmdline", bundle.read("pid").trim());
    wait_until(|| fs::read(&arguments).unwrap_or_default().is_empty());
    bundle.refuses("down prod", &["not confirmed"]);
}

#[test]
fn lost_data_is_not_taken_for_a_new_installation() {
    let bundle = Bundle::initialized();
    bundle.refuses("down prod", &["not confirmed"]);
    let state = "prod/private/state.json";
    bundle.write(state, &bundle.read(state).replace("Preparing", "Creating"));
    bundle.refuses("down prod --yes", &["is lost", "report.tar.gz"]);

    bundle.write("prod/private/kubeconfig", "");
    fs::remove_file(bundle.0.path().join(state)).unwrap();
    bundle.refuses("up prod", &["state.json is missing"]);
}

#[test]
fn down_reports_no_deletion_in_a_folder_that_has_replaced_a_lost_one() {
    let bundle = Bundle::initialized();
    let output = bundle.command("down prod --yes").output().unwrap();
    assert!(
        String::from_utf8(output.stdout)
            .unwrap()
            .contains("none was deleted")
    );

    bundle.write("prod/private/kubeconfig", "saved");
    bundle.refuses("down prod --yes", &["down --lost"]);
    assert_eq!(bundle.read("prod/private/kubeconfig"), "saved");
}

#[test]
fn down_lost_deletes_only_the_confirmed_vms_of_its_cluster() {
    let bundle = Bundle::initialized();
    let list = |vms: &[(&str, &str, &str)]| {
        let vm = |&(name, cluster, manager): &(&str, &str, &str)| {
            let mark = json!({"resource": name, "cluster": cluster, "managementCluster": manager});
            json!({"name": name, "urn": name, "status": "running", "mark": mark})
        };
        let vms: Vec<_> = vms.iter().map(vm).collect();
        bundle.write("vms", &json!({"vms": vms, "volumes": []}).to_string());
    };
    let vms = [
        ("own", "default/prod", "a"),
        ("shop", "default/shop", "a"),
        ("twin", "default/prod", "b"),
    ];
    list(&vms);
    bundle.refuses("down prod --lost --yes", &["managementId"]);
    list(&vms[..2]);
    bundle.refuses("down prod --lost --yes", &["neither their addresses"]);
    let state = "prod/private/state.json";
    let recorded = bundle
        .read(state)
        .replace(r#""managementId": null"#, r#""managementId": "a""#);
    bundle.write(state, &recorded);
    list(&vms);
    bundle.refuses("down prod --lost", &["not confirmed"]);
    assert!(!bundle.read("calls").contains("--delete"));
    // This adapter reports a success, and deletes nothing.
    bundle.refuses("down prod --lost --yes", &["still has 1"]);
    assert!(bundle.read("calls").contains("vms --delete=own\n"));
}

#[test]
fn reports_the_mistakes_of_both_files() {
    let bundle = Bundle::initialized();
    bundle.write("prod/site.yaml", "sight: {}");
    bundle.write(
        "prod/cluster.yaml",
        &bundle
            .read("prod/cluster.yaml")
            .replace("name: registry\n", "name: mirror\n"),
    );
    bundle.refuses("up prod", &["sight", "the variable registry"]);
}
