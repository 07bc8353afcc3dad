//! Reads Cargo's messages about the test programs that it has built.

use std::path::PathBuf;

use serde::Deserialize;

/// A program that Cargo has built.
#[derive(Deserialize)]
pub struct Artifact {
    pub target: Target,
    profile: Profile,
    pub manifest_path: PathBuf,
    pub executable: PathBuf,
}

#[derive(Deserialize)]
pub struct Target {
    pub name: String,
    pub kind: Vec<String>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Cargo also reports libraries, build scripts and ordinary programs.
pub fn test_programs(messages: &str) -> impl Iterator<Item = Artifact> {
    messages
        .lines()
        .flat_map(serde_json::from_str::<Artifact>)
        .filter(|artifact| artifact.profile.test)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_test_programs_in_messages_of_cargo() {
        let found = |executable: Option<&str>, is_test: bool| {
            let message = json!({
                "target": {"name": "site", "kind": ["test"]},
                "profile": {"test": is_test},
                "manifest_path": "/adapter/Cargo.toml",
                "executable": executable,
            });
            let printed = format!("not of cargo\n{message}");
            let first = test_programs(&printed).next();
            first.map(|artifact| artifact.executable)
        };
        assert_eq!(found(Some("/site-1"), true), Some("/site-1".into()));
        assert_eq!(found(Some("/site"), false), None);
        assert_eq!(found(None, false), None);
    }
}
