//! The question for the SSH keys of a cluster.

use std::fs;

use anyhow::{Context, Result, ensure};

use super::{
    flags::Flags,
    interview::{Interview, Question, path_in},
};

/// Returns the public keys in the answer, or in the file that it names.
pub(super) fn keys(interview: &mut Interview<'_>, flags: &Flags) -> Result<Vec<String>> {
    let question = Question::new(
        "ssh-key",
        "File with a public SSH key, which some runbooks need",
    );
    interview.answer(question.optional(), flags.ssh_key.as_deref(), |answer| {
        if answer.is_empty() || is_key(answer) {
            return parse(answer);
        }
        ensure!(!answer.contains("PRIVATE KEY"), PRIVATE);
        let bytes = fs::read(path_in(answer)).with_context(|| format!("cannot read {answer}"))?;
        let keys = parse(&String::from_utf8_lossy(&bytes))?;
        ensure!(!keys.is_empty(), "{answer} has no key");
        Ok(keys)
    })
}

const PRIVATE: &str = "that is a private key; name the file that ends with .pub";

fn is_key(line: &str) -> bool {
    let words: Vec<_> = line.split_whitespace().collect();
    words.windows(2).any(|pair| {
        ["ssh-", "ecdsa-", "sk-"]
            .iter()
            .any(|start| pair[0].starts_with(start))
            && pair[1].starts_with("AAAA")
    })
}

/// Errors quote nothing, because the text can be a secret.
fn parse(text: &str) -> Result<Vec<String>> {
    ensure!(
        !text.contains("PRIVATE KEY") && !text.contains("PuTTY-User-Key"),
        PRIVATE
    );
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let lines: Vec<_> = lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    ensure!(
        lines.iter().all(|line| is_key(line)),
        "write one key per line as OpenSSH does, such as `ssh-ed25519 AAAA…`; `ssh-keygen -i` converts other forms"
    );
    Ok(lines
        .into_iter()
        .map(|line| line.replace('\t', " "))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_public_keys_and_quotes_no_private_one() {
        let keys =
            parse("\u{feff}# Team\r\nssh-ed25519 AAAAC3 a: b\r\n\r\nrestrict ssh-rsa\tAAAAB3\r\n")
                .unwrap();
        assert_eq!(keys, ["ssh-ed25519 AAAAC3 a: b", "restrict ssh-rsa AAAAB3"]);
        for (text, cause) in [
            ("-----BEGIN OPENSSH PRIVATE KEY-----\nsecret", ".pub"),
            ("---- BEGIN SSH2 PUBLIC KEY ----\nsecret", "ssh-keygen -i"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(
                error.contains(cause) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
