//! Removes secrets from texts of any origin: those that are known, and what looks like one.

use std::{cmp::Reverse, collections::BTreeSet};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use regex::Regex;
use serde_json::Value;

const HIDDEN: &str = "(hidden)";

/// What is hidden, except for the group `kept` at its start.
const PATTERNS: [&str; 8] = [
    // PEM, also with escaped line breaks, and without an end.
    r"-----BEGIN [A-Z ]+-----(?:[A-Za-z0-9+/=\s]|\\+[nr])*(?:-----END [A-Z ]+-----)?",
    // Core Cluster API logs changed specs, which can contain files and commands of the user.
    r#"(?<kept>\b(?:[dD]iff|patch)"?[=:]")(?:[^"\\]|\\.)*"#,
    r"(?<kept>\b(?:[dD]iff|patch)=<)(?:\n\t.*)*",
    // The login in a URL.
    r#"(?<kept>://)[^/\s"]+@"#,
    r"(?<kept>\b(?:Basic|Bearer) )[A-Za-z0-9+/=._-]{8,}",
    // Bootstrap tokens, and tokens of service accounts.
    r"\b[a-z0-9]{6}\.[a-z0-9]{16}\b",
    r"\beyJ[\w-]+\.[\w-]+\.[\w-]+",
    // Keys and files in base64. Digests and most paths are shorter, or lack the padding.
    r"[A-Za-z0-9+/]{100,}=*|[A-Za-z0-9+/]{42,}=+\B",
];

pub(super) struct Redaction {
    known: Vec<String>,
    patterns: Vec<Regex>,
}

impl Redaction {
    pub fn new(secrets: &BTreeSet<String>) -> Result<Self, regex::Error> {
        let forms = |secret: &String| {
            let quoted = Value::from(secret.as_str()).to_string();
            [
                secret.clone(),
                quoted[1..quoted.len() - 1].to_owned(),
                STANDARD_NO_PAD.encode(secret),
            ]
        };
        let mut known: Vec<_> = secrets
            .iter()
            .filter(|secret| !secret.is_empty())
            .flat_map(forms)
            .collect();
        // One secret can contain another.
        known.sort_by_key(|secret| Reverse(secret.len()));
        Ok(Self {
            known,
            patterns: PATTERNS
                .into_iter()
                .map(Regex::new)
                .collect::<Result<_, _>>()?,
        })
    }

    pub fn apply(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.known {
            text = text.replace(secret, HIDDEN);
        }
        for pattern in &self.patterns {
            text = pattern
                .replace_all(&text, format!("${{kept}}{HIDDEN}"))
                .into_owned();
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(text: &str) -> String {
        let known = ["", "pa\"ssWORD"].map(str::to_owned);
        Redaction::new(&known.into()).unwrap().apply(text)
    }

    #[test]
    fn hides_known_secrets_and_what_looks_like_one() {
        for (text, expected) in [
            (r#"pa"ssWORD pa\"ssWORD cGEic3NXT1JE"#, "# # #"),
            (
                "a -----BEGIN EC KEY-----\nMHc\nQ==\n-----END EC KEY----- b",
                "a # b",
            ),
            (r#""-----BEGIN KEY-----\nMHc\nQ", 1"#, "\"#\", 1"),
            (r#"diff="{\"content\":\"x\"}" a="b""#, "diff=\"#\" a=\"b\""),
            ("diff=<\n\t+ x\n\t- y\n >", "diff=<#\n >"),
            ("http://me:p@ss@proxy:3128/a@b", "http://#proxy:3128/a@b"),
            (
                "Authorization: Basic bWU6cGFzcw==",
                "Authorization: Basic #",
            ),
            ("--token abcdef.0123456789abcdef", "--token #"),
            ("eyJhbGc.eyJzdWI.c2ln-_ x", "# x"),
            (
                "secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
                "secret: #",
            ),
        ] {
            assert_eq!(apply(text), expected.replace('#', HIDDEN));
        }
    }

    #[test]
    fn keeps_names_and_digests() {
        let text = format!(
            "capi-kubeadm-control-plane-controller-manager-5d8f7c9b6-x7k2p pulls \
             registry.example.com/a@sha256:{} for https://10.0.0.1:7443/service",
            "0a".repeat(32)
        );
        assert_eq!(apply(&text), text);
    }
}
