//! Warns of programs in a bundle that get no more corrections.

use semver::Version;
use serde_json::Value;
use xtask::pins::{self, Pin, series};

/// Describes each pin whose support has ended before `today`, which is `YYYY-MM-DD`. Of the
/// versions of Kubernetes, only that of the bundle counts.
pub fn ended(pins: &[Pin], kubernetes: &str, today: &str) -> Vec<String> {
    let is_used = |pin: &&Pin| {
        !pin.name.starts_with("kubernetes") || series(&pin.version) == series(kubernetes)
    };
    let describe = |pin: &Pin| {
        let end = pin.support_ends.as_deref().filter(|end| *end < today)?;
        Some(format!(
            "the support of {} {} has ended on {end}, so it gets no security updates; use a later \
             release of Basalt, or raise the version in {} and run `cargo xtask gen`",
            pin.name,
            pin.version,
            pins::FILE
        ))
    };
    pins.iter().filter(is_used).filter_map(describe).collect()
}

/// Describes each part of the container runtime that is older than its pin, by the bill of
/// materials of a node image. An image can be older than the pins.
pub fn outdated_runtime(pins: &[Pin], materials: &Value) -> Vec<String> {
    let numbers = |version: &str| Version::parse(version.trim_start_matches('v')).ok();
    let describe = |pin: &Pin| {
        let mut components = materials["components"].as_array()?.iter();
        let found = components.find(|component| component["name"] == pin.name)?;
        let version = found["version"].as_str()?;
        (numbers(version)? < numbers(&pin.version)?).then(|| {
            format!(
                "the node image has {} {version}, which is older than {}; build a new one with \
                 `cargo xtask image`",
                pin.name, pin.version
            )
        })
    };
    let is_runtime = |pin: &&Pin| ["containerd", "runc"].contains(&pin.name.as_str());
    pins.iter()
        .filter(is_runtime)
        .filter_map(describe)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn table() -> Vec<Pin> {
        let table = "kubernetes v1.31.2 2025-10-28 a a
            kubernetes-previous v1.30.9 2025-06-28 a a
            containerd v2.3.7 2025-08-31 a a
            runc v1.5.3 - a a";
        pins::parse(table).unwrap()
    }

    #[test]
    fn warns_after_the_last_day_of_what_the_bundle_has() {
        let warned = |kubernetes, today| ended(&table(), kubernetes, today).join("\n");
        assert_eq!(warned("v1.31.0", "2025-08-31"), "");
        assert!(warned("v1.31.0", "2025-09-01").contains("containerd v2.3.7 has ended on 2025-08"));
        assert!(warned("v1.30.4", "2025-07-01").contains("v1.30.9 has ended on 2025-06-28"));
    }

    #[test]
    fn names_an_old_runtime_of_the_node_image() {
        let materials = json!({"components": [
            {"name": "containerd", "version": "v2.2.10"},
            {"name": "runc", "version": "v1.6.0"},
        ]});
        let warnings = outdated_runtime(&table(), &materials);
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].contains("containerd v2.2.10"), "{warnings:?}");
    }
}
