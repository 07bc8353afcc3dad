//! Effects are in `act`, between crash points, and in the lists that crash tests use. Small
//! controllers have one file.
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::{collections::BTreeSet, path::Path};

/// Files and folders below `src/controllers` that may have effects.
const ACT: &[&str] = &[
    "cluster/act",
    "disks/act",
    "identity.rs",
    "machine/act",
    "pool/act",
    "pool_changes.rs",
    "add_ons.rs",
    "remediation.rs",
    "secrets.rs",
    "quota/status.rs",
    "template/mod.rs",
    "volumes/act",
];
/// Writes to an API server.
const WRITES: &[&str] = &[
    "writer.merge",
    "writer.add_finalizer",
    "writer.remove_finalizer",
    "writer.create",
    "writer.delete",
    "writer.apply",
    "writer.with_status",
    "changes.merge",
    "events.warning",
];

/// Prefixes of the names of effects.
const PREFIXES: &[&str] = &[
    "cluster-",
    "credentials-",
    "disks-",
    "encryption-",
    "identity-",
    "machine-",
    "pool-",
    "remediation-",
    "template-",
    "volumes-",
];

/// Returns the code of all files in `src` without their tests, by path.
fn sources(folder: &Path, found: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.ends_with("tests") || path.ends_with("tests.rs") {
            continue;
        }
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let code = std::fs::read_to_string(&path).unwrap();
            let code = code
                .split("#[cfg(test)]\nmod tests {")
                .next()
                .unwrap_or_default()
                .to_owned();
            found.push((
                path.to_string_lossy()
                    .rsplit_once("/src/")
                    .unwrap()
                    .1
                    .to_owned(),
                code,
            ));
        }
    }
}

#[test]
fn lists_effects_and_confines_them_to_act() {
    let mut files = Vec::new();
    sources(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &mut files,
    );
    let mut named = BTreeSet::new();

    for (path, code) in &files {
        // The formatter may break a call into several lines.
        let compact: String = code.split_whitespace().collect();
        if !ACT
            .iter()
            .any(|allowed| path.starts_with(&format!("controllers/{allowed}")))
        {
            let misplaced = WRITES
                .iter()
                .chain(&["fault::around"])
                .find(|effect| compact.contains(**effect));
            assert_eq!(misplaced, None, "{path} has an effect; move it to `act`");
        }
        let list = code
            .split_once("pub const EFFECTS")
            .and_then(|(_, rest)| rest.split_once("];"));
        let code = list.map_or(code.as_str(), |(_, rest)| rest);
        named.extend(code.split('"').filter(|text| {
            PREFIXES.iter().any(|prefix| text.starts_with(prefix))
                && text
                    .chars()
                    .all(|character| character.is_ascii_lowercase() || character == '-')
        }));
    }
    // These are the category of all kinds, and a flag of the API server.
    named.retain(|name| !["cluster-api", "encryption-provider-config"].contains(name));
    let listed: BTreeSet<&str> = dcs_controller::effects().collect();
    assert_eq!(
        named, listed,
        "`EFFECTS` of each controller must list exactly the names in its code"
    );
}
