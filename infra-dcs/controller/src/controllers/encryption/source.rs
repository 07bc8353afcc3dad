//! Chooses the encryption configuration of a new control plane machine. It must have the keys of
//! the existing ones.

use kubeadm::encryption::{Configuration, Key};

use crate::records::encryption::KeysInUse;

/// The configurations that exist for a new machine.
#[derive(Clone, Copy, Default)]
pub struct Candidates<'a> {
    /// The file in its KubeadmConfig; empty if the content is unknown.
    pub file: Option<&'a str>,
    /// The content of the cluster's Secret.
    pub secret: Option<&'a str>,
    /// Whether this provider has generated that Secret.
    pub is_generated: bool,
}

/// Where the configuration of a new machine comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The file in its KubeadmConfig.
    Files,
    /// The cluster's Secret.
    Secret,
    /// There is none yet, and a new key does no harm.
    New,
    /// The Secret whose key is in use does not exist.
    Missing,
    /// The configuration lacks a key that is in use.
    Changed,
}

/// Chooses the source. `in_use` has the keys of the other control plane machines; `has_data` is
/// whether the cluster may have encrypted objects without them.
///
/// A cluster keeps the source of its first machine. There, a Secret of the user wins over the file,
/// and the file over a generated Secret.
pub fn choose(candidates: Candidates<'_>, in_use: &[KeysInUse], has_data: bool) -> Source {
    let prefers_file = match in_use {
        [] => candidates.secret.is_none() || candidates.is_generated,
        _ => in_use.iter().any(|keys| keys.from_files),
    };
    let (source, text) = match (candidates.file, candidates.secret) {
        (Some(""), _) if prefers_file => return Source::Files,
        (Some(file), _) if prefers_file => (Source::Files, file),
        (_, Some(secret)) => (Source::Secret, secret),
        (_, None) => {
            return if in_use.is_empty() && !has_data {
                Source::New
            } else {
                Source::Missing
            };
        }
    };
    let configuration = Configuration::parse(text.as_bytes()).unwrap_or_default();
    let readable: Vec<_> = configuration.keys().map(Key::fingerprint).collect();
    if in_use
        .iter()
        .flat_map(|keys| &keys.keys)
        .all(|key| readable.contains(key))
    {
        source
    } else {
        Source::Changed
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    /// Returns a configuration with a key for each letter.
    fn with(keys: &str) -> String {
        let keys: Vec<_> = keys
            .chars()
            .map(|key| json!({"name": key, "secret": key}))
            .collect();
        json!({"resources": [{"providers": [{"aescbc": {"keys": keys}}, {"identity": {}}]}]})
            .to_string()
    }

    #[rstest]
    #[case::first_machine(None, None, false, None, Source::New)]
    #[case::first_with_file(Some("a"), None, false, None, Source::Files)]
    #[case::secret_of_user_wins(Some("a"), Some("b"), false, None, Source::Secret)]
    #[case::generated_secret_does_not(Some("a"), Some("b"), true, None, Source::Files)]
    #[case::cluster_keeps_its_file(Some("a"), Some("b"), false, Some(("a", true)), Source::Files)]
    #[case::cluster_keeps_its_secret(
        Some("a"),
        Some("b"),
        true,
        Some(("b", false)),
        Source::Secret
    )]
    #[case::taken_over_with_file(Some("a"), None, false, Some(("", false)), Source::Missing)]
    #[case::taken_over_with_secret(Some("a"), Some("b"), false, Some(("", false)), Source::Secret)]
    #[case::file_removed(None, Some("b"), true, Some(("a", true)), Source::Changed)]
    #[case::file_moved_to_secret(None, Some("a"), false, Some(("a", true)), Source::Secret)]
    #[case::secret_replaced(None, Some("b"), false, Some(("a", false)), Source::Changed)]
    #[case::new_key_first(None, Some("ba"), false, Some(("ab", false)), Source::Secret)]
    #[case::old_key_removed(None, Some("b"), false, Some(("ba", false)), Source::Secret)]
    fn gives_a_new_machine_the_key_in_use(
        #[case] file: Option<&str>,
        #[case] secret: Option<&str>,
        #[case] is_generated: bool,
        #[case] in_use: Option<(&str, bool)>,
        #[case] expected: Source,
    ) {
        let file = file.map(with);
        let secret = secret.map(with);
        let in_use =
            Vec::from_iter(in_use.map(|(keys, from_files)| KeysInUse::of(&with(keys), from_files)));
        let candidates = Candidates {
            file: file.as_deref(),
            secret: secret.as_deref(),
            is_generated,
        };
        assert_eq!(choose(candidates, &in_use, false), expected);
    }

    #[test]
    fn does_not_replace_lost_encryption_key_of_an_initialized_cluster() {
        assert_eq!(choose(Candidates::default(), &[], true), Source::Missing);
    }
}
