//! Removes what may be secret from the console output of a VM.

/// Maximum length of a line, in characters.
pub const WIDTH: usize = 400;
/// Minimum length of a run of letters and digits that is treated as a secret, such as a key,
/// certificate or hash.
const SECRET_RUN: usize = 32;

/// Replaces secrets in console output.
const HIDDEN: &str = "(hidden)";

/// Returns the lines of console output without possible secrets and terminal control sequences.
pub fn safe_lines(text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut in_pem = false;
    for line in text
        .lines()
        .map(plain)
        .filter(|line| !line.trim().is_empty())
    {
        in_pem |= line.contains("-----BEGIN ");
        // A secret would not be recognized after it is truncated.
        lines.push(if in_pem {
            HIDDEN.to_owned()
        } else {
            without_secrets(&line).chars().take(WIDTH).collect()
        });
        in_pem &= !line.contains("-----END ");
    }
    lines
}

/// Removes control sequences from a line.
fn plain(line: &str) -> String {
    let mut plain = String::new();
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        if character == '\u{1b}' {
            // CSI sequences end in a letter; other sequences have two characters.
            if characters.next_if_eq(&'[').is_some() {
                while characters
                    .next()
                    .is_some_and(|character| !character.is_ascii_alphabetic())
                {}
            } else {
                characters.next();
            }
        } else if !character.is_control() || character == '\t' {
            plain.push(character);
        }
    }
    plain
}

fn without_secrets(line: &str) -> String {
    line.split_inclusive(char::is_whitespace)
        .map(|word| {
            let bare = word.trim_end();
            let space = &word[bare.len()..];
            if may_be_secret(bare) {
                format!("{HIDDEN}{space}")
            } else {
                word.to_owned()
            }
        })
        .collect()
}

/// Returns whether a word may be a bootstrap token, key, certificate, hash or URL with a password.
fn may_be_secret(word: &str) -> bool {
    let is_path = word
        .trim_start_matches(['"', '\'', '(', '['])
        .starts_with('/');
    let encoded = |character: char| {
        character.is_ascii_alphanumeric()
            || "+=_-".contains(character)
            || (character == '/' && !is_path)
    };
    let runs = word.split(|character| !encoded(character));
    let mut long = runs.filter(|run| run.len() >= SECRET_RUN);
    long.any(|run| run.chars().any(|character| character.is_ascii_digit()))
        || word
            .split(|character: char| !character.is_ascii_alphanumeric() && character != '.')
            .any(is_token)
        || word.split_once("://").is_some_and(|(_, rest)| {
            rest.split('/')
                .next()
                .is_some_and(|host| host.contains('@'))
        })
}

/// Returns whether a word has the format of a bootstrap token: `abcdef.0123456789abcdef`.
fn is_token(word: &str) -> bool {
    let plain = |text: &str| {
        text.chars()
            .all(|character| character.is_ascii_lowercase() || character.is_ascii_digit())
    };
    word.trim_matches('.')
        .split_once('.')
        .is_some_and(|(id, secret)| {
            id.len() == 6 && secret.len() == 16 && plain(id) && plain(secret)
        })
}
