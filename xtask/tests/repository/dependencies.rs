//! Dependencies point one way.

use std::{fs, path::Path, process::Command};

use serde_json::Value;
use xtask::{
    command, paths,
    providers::{RELEASED, packages},
};

/// The only crate in `e2e/` that tests of other crates may use.
const SHARED_MODEL: &str = "kube-model";

#[test]
fn only_tests_depend_on_the_test_platform() {
    let platform = paths::workspace().join("e2e");
    let is_in_platform =
        |path: &Value| Path::new(path.as_str().unwrap_or_default()).starts_with(&platform);
    let packages = packages().unwrap();
    assert!(
        packages
            .iter()
            .any(|package| is_in_platform(&package["manifest_path"])),
        "{platform:?} has no crates"
    );

    for package in packages
        .iter()
        .filter(|package| !is_in_platform(&package["manifest_path"]))
    {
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

#[test]
fn no_crate_of_the_product_depends_on_a_provider() {
    let is_in = |path: &Value, folder: &str| {
        Path::new(path.as_str().unwrap_or_default()).starts_with(paths::workspace().join(folder))
    };
    let is_tool = |package: &&Value| {
        ["e2e", "xtask"]
            .iter()
            .any(|folder| is_in(&package["manifest_path"], folder))
    };
    for package in packages()
        .unwrap()
        .iter()
        .filter(|package| !is_tool(package))
    {
        for dependency in package["dependencies"].as_array().unwrap() {
            let is_provider = RELEASED
                .iter()
                .any(|provider| is_in(&dependency["path"], provider.directory));
            // A rescue reads the store while no add-on runs.
            let is_permitted =
                package["name"] == "basalt-install" && dependency["name"] == "backup";
            assert!(
                is_permitted || !is_provider,
                "{} depends on {}",
                package["name"],
                dependency["name"]
            );
        }
    }
}

/// Otherwise each edit of a provider compiles all scenarios again.
#[test]
fn the_scenarios_link_no_provider() {
    let mut tree = command::cargo();
    tree.args(["tree", "--locked", "--package=e2e", "--prefix=none"]);
    let linked = command::output(&mut tree).unwrap();
    assert!(linked.contains("dcs-api"), "{linked}");
    for provider in RELEASED {
        let folder = paths::workspace().join(provider.directory);
        assert!(
            !linked.contains(&format!("({}", folder.display())),
            "{folder:?}"
        );
    }
}

#[test]
fn modules_of_the_dcs_controller_use_only_those_before_them() {
    let layers = [
        "records",
        "site",
        "guest",
        "caches",
        "controllers",
        "webhooks",
        "metrics",
        "takeover",
    ];
    let source = paths::workspace().join("infra-dcs/controller/src");
    for (index, layer) in layers.iter().enumerate() {
        let mut git = Command::new("git");
        let files = command::output(
            git.current_dir(&source)
                .args(["ls-files", &format!("{layer}*.rs")]),
        )
        .unwrap();
        assert!(!files.is_empty(), "there is no module {layer}");
        for file in files.lines().filter(|file| !file.contains("tests")) {
            let code = fs::read_to_string(source.join(file)).unwrap();
            let upward = used_modules(&code)
                .into_iter()
                .find(|name| layers[index + 1..].contains(&name.as_str()));
            assert_eq!(upward, None, "{file} uses a later module");
        }
    }
}

/// Returns the first segments of the paths that follow `crate::` outside comments.
fn used_modules(code: &str) -> Vec<String> {
    let code: String = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    let first = |path: &str| {
        path.trim_start()
            .chars()
            .take_while(char::is_ascii_lowercase)
            .collect::<String>()
    };
    let mut found = Vec::new();
    for path in code.split("crate::").skip(1) {
        found.push(first(path));
        let mut depth = 0;
        for (index, character) in path.char_indices().filter(|_| path.starts_with('{')) {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => found.push(first(&path[index + 1..])),
                _ => {}
            }
        }
    }
    found
}

#[test]
fn finds_modules_in_nested_imports() {
    let found = used_modules(
        "use crate::{api::{pool, site}, caches};\n// crate::guest\ncrate::records::read()",
    );
    assert_eq!(found, ["", "api", "caches", "records"]);
}

/// Otherwise the first run compiles these libraries, and all that use them, once for each version.
#[test]
fn go_modules_pin_the_same_libraries() {
    for library in [
        "k8s.io/client-go",
        "google.golang.org/grpc",
        "google.golang.org/protobuf",
        "golang.org/x/net",
    ] {
        let mut versions = [
            "cluster-api",
            "cluster-api-specs",
            "containerd",
            "coredns",
            "flannel",
        ]
        .map(|folder| {
            let text = fs::read_to_string(
                paths::workspace()
                    .join("e2e/toolchain")
                    .join(folder)
                    .join("go.mod"),
            )
            .unwrap();
            let mut words = text.split_whitespace().skip_while(|word| *word != library);
            words.nth(1).unwrap().to_owned()
        })
        .to_vec();
        versions.dedup();
        assert_eq!(versions.len(), 1, "{library}: {versions:?}");
    }
}
