//! Replaces tokens in file contents whose values are only known when the machine is created, such
//! as `NODE_IP`.

use crate::{
    data_url::{self, DataUrlError},
    v3::{Config, Resource, Verification},
};

/// Error of replacing tokens in a file.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("content of {path}: {source}")]
pub struct PlaceholderError {
    /// Path of the file.
    pub path: String,
    /// Reason why its content cannot be read.
    pub source: DataUrlError,
}

/// Replaces tokens, given as name and value, in a text. Only whole words are replaced: `NODE_IP`
/// does not match `MY_NODE_IP` and `NODE_IPS`. Neither is a variable of a shell, as in `$NODE_IP`,
/// `${NODE_IP}` and `NODE_IP=`. Returns `None` if the text contains no token.
pub fn replace_tokens(text: &str, tokens: &[(&str, &str)]) -> Option<String> {
    let mut out = String::new();
    let mut done = 0;
    while let Some(Token { at, name, value }) = next_token(text, done, tokens) {
        out.push_str(&text[done..at]);
        out.push_str(value);
        done = at + name.len();
    }
    (done > 0).then(|| out + &text[done..])
}

/// Whether [`replace_tokens`] would replace the token.
pub fn contains_token(text: &str, token: &str) -> bool {
    next_token(text, 0, &[(token, "")]).is_some()
}

/// A token that a text contains.
struct Token<'a> {
    /// Offset in bytes.
    at: usize,
    name: &'a str,
    value: &'a str,
}

/// Returns the first token in `text` from the offset `start` on.
fn next_token<'a>(text: &str, start: usize, tokens: &[(&'a str, &'a str)]) -> Option<Token<'a>> {
    let is_token = |at: usize, name: &str| {
        let left = &text[..at];
        let right = &text[at + name.len()..];
        let is_variable = left.ends_with('$') || left.ends_with("${") || right.starts_with('=');
        !left.ends_with(is_word) && !right.starts_with(is_word) && !is_variable
    };
    tokens
        .iter()
        .filter(|(name, _)| !name.is_empty())
        .filter_map(|(name, value)| {
            let mut places = text[start..].match_indices(name).map(|(at, _)| start + at);
            let at = places.find(|at| is_token(*at, name))?;
            Some(Token { at, name, value })
        })
        .min_by_key(|token| token.at)
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Replaces tokens in the decoded contents of all files, but not in other parts of the document.
/// Binary contents and contents at remote URLs are not changed.
pub fn replace_tokens_in_files(
    document: &mut Config,
    tokens: &[(&str, &str)],
) -> Result<(), PlaceholderError> {
    for file in &mut document.storage.files {
        for resource in file.contents.iter_mut().chain(&mut file.append) {
            replace_in(resource, tokens).map_err(|source| PlaceholderError {
                path: file.path.clone(),
                source,
            })?;
        }
    }
    Ok(())
}

fn replace_in(resource: &mut Resource, tokens: &[(&str, &str)]) -> Result<(), DataUrlError> {
    let Some(source) = resource
        .source
        .as_deref()
        .filter(|source| data_url::is_data_url(source))
    else {
        return Ok(());
    };
    let compression = resource.compression.as_deref().unwrap_or_default();
    let content = data_url::unpack(source, compression)?;
    let Ok(text) = std::str::from_utf8(&content) else {
        return Ok(());
    };
    if let Some(replaced) = replace_tokens(text, tokens) {
        resource.source = Some(data_url::pack(replaced.as_bytes(), compression)?);
        // The hash of the original content is no longer valid.
        resource.verification = Verification::default();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v3::File;

    const TOKENS: &[(&str, &str)] = &[("PROVIDER_ID", "dcs://m-0"), ("NODE_IP", "10.0.0.7")];

    #[test]
    fn replaces_only_whole_tokens() {
        for (text, expected) in [
            ("node-ip: NODE_IP\n", Some("node-ip: 10.0.0.7\n")),
            ("a=NODE_IP,b=PROVIDER_ID", Some("a=10.0.0.7,b=dcs://m-0")),
            ("NODE_IP", Some("10.0.0.7")),
            (
                "NODE_IP:PROVIDER_ID NODE_IP",
                Some("10.0.0.7:dcs://m-0 10.0.0.7"),
            ),
            ("MY_NODE_IP NODE_IPS NODE_IP_2", None),
            ("NODE_IPS NODE_IP", Some("NODE_IPS 10.0.0.7")),
            ("é-NODE_IP-é", Some("é-10.0.0.7-é")),
            ("NODE_IPNODE_IP", None),
            ("NODE_IP=$(hostname -i); echo $NODE_IP ${NODE_IP:-a}", None),
            ("NODE_IP=NODE_IP", Some("NODE_IP=10.0.0.7")),
            ("{NODE_IP}", Some("{10.0.0.7}")),
            ("", None),
        ] {
            assert_eq!(replace_tokens(text, TOKENS).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn replaces_tokens_in_file_contents_of_any_encoding() {
        let mut document = Config::new();
        let mut add = |path: &str, source: String, compression: Option<&str>| {
            document.storage.files.push(File {
                path: path.to_owned(),
                contents: Some(Resource {
                    source: Some(source),
                    compression: compression.map(str::to_owned),
                    ..Resource::default()
                }),
                ..File::default()
            });
        };
        add("/plain", "data:,ip%3DNODE_IP".to_owned(), None);
        add("/base64", data_url::encode_bytes(b"ip=NODE_IP"), None);
        add(
            "/gzip",
            data_url::pack(b"ip=NODE_IP", "gzip").unwrap(),
            Some("gzip"),
        );
        add(
            "/NODE_IP/remote",
            "https://example.org/NODE_IP".to_owned(),
            None,
        );
        add("/binary", data_url::encode_bytes(b"\xff NODE_IP"), None);
        replace_tokens_in_files(&mut document, TOKENS).unwrap();
        for path in ["/plain", "/base64", "/gzip"] {
            assert_eq!(
                document.file(path).unwrap().content().unwrap(),
                b"ip=10.0.0.7",
                "{path}"
            );
        }
        assert_eq!(
            document.file("/binary").unwrap().content().unwrap(),
            b"\xff NODE_IP"
        );
        assert!(document.file("/NODE_IP/remote").is_some());
    }

    #[test]
    fn error_names_file_with_invalid_content() {
        let mut document = Config::new();
        document.storage.files.push(File::new("/etc/x", b"", 420));
        document.storage.files[0].contents.as_mut().unwrap().source =
            Some("data:;base64,%%%".to_owned());
        let error = replace_tokens_in_files(&mut document, TOKENS).unwrap_err();
        assert!(
            error.to_string().starts_with("content of /etc/x:"),
            "{error}"
        );
    }
}
