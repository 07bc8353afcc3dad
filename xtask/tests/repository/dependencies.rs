//! Crates outside `e2e/` must not depend on the test platform.

use std::path::Path;

use serde_json::Value;
use xtask::{command, paths};

/// The only crate in `e2e/` that tests of other crates may use.
const SHARED_MODEL: &str = "kube-model";

#[test]
fn only_tests_depend_on_the_test_platform() {
    let output = command::output(command::cargo().args(["metadata", "--format-version=1", "--no-deps", "--offline"]));
    let metadata: Value = serde_json::from_str(&output.unwrap()).unwrap();
    let platform = paths::workspace().join("e2e");
    let is_in_platform = |path: &Value| Path::new(path.as_str().unwrap_or_default()).starts_with(&platform);
    let packages = metadata["packages"].as_array().unwrap();
    assert!(packages.iter().any(|package| is_in_platform(&package["manifest_path"])), "{platform:?} has no crates");

    for package in packages.iter().filter(|package| !is_in_platform(&package["manifest_path"])) {
        for dependency in package["dependencies"].as_array().unwrap() {
            let is_permitted = dependency["kind"] == "dev" && dependency["name"] == SHARED_MODEL;
            assert!(
                is_permitted || !is_in_platform(&dependency["path"]),
                "{} depends on {}, which belongs to the test platform",
                package["name"],
                dependency["name"],
            );
        }
    }
}
