//! Generates YAML for cloud-configs that are Jinja templates.
//!
//! cloud-init renders the template before it parses the YAML. So an expression such as
//! `{{ ds.meta_data["local_hostname"] }}` must not contain escape sequences or doubled quotes.

use std::fmt::Write;

use serde_json::Value;

/// Formats a document in block style.
pub fn document(value: &Value) -> String {
    let mut text = String::new();
    node(&mut text, value, 0);
    text
}

/// Writes a node. Its first line is already indented.
fn node(text: &mut String, value: &Value, indentation: usize) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (at, (name, value)) in fields.iter().enumerate() {
                indent(text, if at > 0 { indentation } else { 0 });
                text.push_str(&key(name));
                match value {
                    Value::Array(items) if !items.is_empty() => {
                        text.push_str(":\n");
                        indent(text, indentation);
                        node(text, value, indentation);
                    }
                    Value::Object(fields) if !fields.is_empty() => {
                        text.push_str(":\n");
                        indent(text, indentation + 2);
                        node(text, value, indentation + 2);
                    }
                    _ => {
                        text.push_str(": ");
                        node(text, value, indentation + 2);
                    }
                }
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (at, item) in items.iter().enumerate() {
                indent(text, if at > 0 { indentation } else { 0 });
                text.push_str("- ");
                node(text, item, indentation + 2);
            }
        }
        Value::String(value) => {
            text.push_str(&scalar(value, indentation));
            text.push('\n');
        }
        // Other scalars have the same syntax in JSON and YAML.
        other => _ = writeln!(text, "{other}"),
    }
}

fn indent(text: &mut String, indentation: usize) {
    text.extend(std::iter::repeat_n(' ', indentation));
}

/// Formats a string value. `indentation` is the number of spaces before the lines of a block
/// scalar: two more than before the key or the dash of the value.
pub fn scalar(text: &str, indentation: usize) -> String {
    if let Some(written) = without_escapes(text) {
        return written;
    }
    // Jinja removes the line break after a statement. In a block scalar, that would join lines, so
    // prefer quotes.
    let has_statement = text.contains("{%");
    let is_block = text
        .chars()
        .all(|c| matches!(c, '\n' | '\t') || is_printable(c))
        && !text.trim().is_empty();
    if !is_block || (has_statement && !has_escapes_in_jinja(text)) {
        return quoted(text);
    }
    // Without an indentation indicator, leading spaces would count as indentation.
    let indicator = if has_statement || text.starts_with([' ', '\t', '\n']) {
        "2"
    } else {
        ""
    };
    let lines = text.strip_suffix('\n').unwrap_or(text);
    let chomping = match (lines == text, lines.ends_with('\n')) {
        (true, _) => "-",
        (false, false) => "",
        (false, true) => "+",
    };
    let mut block = format!("|{indicator}{chomping}");
    for line in lines.split('\n') {
        block.push('\n');
        indent(&mut block, indentation);
        block.push_str(line);
    }
    if ends_with_statement(lines) {
        block.push('\n');
    }
    block
}

/// Whether Jinja removes the line break after a text, so that the document needs another one.
pub fn ends_with_statement(text: &str) -> bool {
    text.ends_with("%}") || text.ends_with("#}")
}

/// Whether double quotes would require escape sequences in a Jinja expression or statement.
fn has_escapes_in_jinja(text: &str) -> bool {
    [("{{", "}}"), ("{%", "%}")].iter().any(|(open, close)| {
        let mut insides = text
            .split(open)
            .skip(1)
            .filter_map(|rest| rest.split(close).next());
        insides.any(|inside| inside.contains(['"', '\\', '\n', '\t']))
    })
}

/// Formats a string as the key of a mapping, which must be on one line.
pub fn key(text: &str) -> String {
    without_escapes(text).unwrap_or_else(|| quoted(text))
}

/// Formats a string without escape sequences: unquoted, or with quotes that it does not contain.
fn without_escapes(text: &str) -> Option<String> {
    if is_plain(text) {
        return Some(text.to_owned());
    }
    if !text.chars().all(is_printable) {
        return None;
    }
    match (text.contains(['"', '\\']), text.contains('\'')) {
        (false, _) => Some(format!("\"{text}\"")),
        (true, false) => Some(format!("'{text}'")),
        (true, true) => None,
    }
}

/// Whether YAML 1.1 and 1.2 parse the unquoted text as the same string.
fn is_plain(text: &str) -> bool {
    let starts_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/' || c == '$');
    let is_harmless = |c: char| c.is_ascii_alphanumeric() || "/._-+=@%,$ ()*~^:".contains(c);
    let reserved = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];
    starts_plain
        && text.chars().all(is_harmless)
        && !text.contains(": ")
        && !text.ends_with([':', ' '])
        && !reserved.contains(&text.to_ascii_lowercase().as_str())
}

/// Whether YAML 1.1 allows a character outside of double quotes. Does not include line breaks and
/// tabs.
pub fn is_printable(c: char) -> bool {
    !c.is_control()
        && !matches!(
            c,
            '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
}

/// Formats a double-quoted scalar with escape sequences, except in Jinja expressions and
/// statements.
pub fn quoted(text: &str) -> String {
    // A raw block contains no expressions.
    let templates: &[_] = if text.contains("endraw") {
        &[]
    } else {
        &[("{{", "}}"), ("{%", "%}")]
    };
    let mut result = String::with_capacity(text.len() + 2);
    result.push('"');
    escape(&mut result, text, templates);
    result.push('"');
    result
}

/// Escapes a text, except between these delimiters.
fn escape(result: &mut String, text: &str, templates: &[(&str, &str)]) {
    if let [(open, close), others @ ..] = templates {
        for part in text.split_inclusive(close) {
            let start = match part.find(open) {
                Some(start) if part.ends_with(close) => start,
                _ => part.len(),
            };
            let (before, template) = part.split_at(start);
            escape(result, before, others);
            result.push_str(template);
        }
        return;
    }
    for c in text.chars() {
        match c {
            '"' => result.push_str("\\\""),
            '\\' => result.push_str("\\\\"),
            '\n' => result.push_str("\\n"),
            '\t' => result.push_str("\\t"),
            '\r' => result.push_str("\\r"),
            c if !is_printable(c) => _ = write!(result, "\\u{:04x}", u32::from(c)),
            c => result.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn writes_jinja_expressions_without_escapes() {
        for expression in [
            r#"{{ ds.meta_data["local_hostname"] }}"#,
            "{{ ds.meta_data['local_hostname'] }}",
            r#"{{ ds.meta_data["a"] }}-{{ ds.meta_data['b'] }}"#,
            "  {% if x == \"a'\" %}\n b\n{% endif %}\n\n",
            r#"{{ v | regex_replace("\\.", "'") }}"#,
        ] {
            let document = json!({
                "list": [expression, [expression], {"a": {"b": expression}}],
                "text": expression,
            });
            let text = super::document(&document);
            assert_eq!(
                serde_saphyr::from_str::<Value>(&text).unwrap(),
                document,
                "{text}"
            );
            let lines = expression.trim().lines().map(str::trim);
            assert!(
                lines.clone().all(|line| text.matches(line).count() >= 4),
                "{text}"
            );
        }
    }

    #[test]
    fn escapes_control_characters_around_jinja_expressions() {
        for (text, expected) in [
            (
                "\u{1b}\"{{ a[\"b\"] }}\"\n",
                r#""\u001b\"{{ a["b"] }}\"\n""#,
            ),
            (
                "\u{1b}{% if a == \"b\" %}\"{% endif %}}}",
                r#""\u001b{% if a == "b" %}\"{% endif %}}}""#,
            ),
            (
                "\u{1b}{% raw %}{{ \"a\" }}{% endraw %}",
                r#""\u001b{% raw %}{{ \"a\" }}{% endraw %}""#,
            ),
        ] {
            assert_eq!(scalar(text, 2), expected);
        }
    }

    proptest! {
        /// Texts in double quotes, such as keys, have no expressions here: YAML cannot read those
        /// before Jinja.
        #[test]
        fn reads_back_any_text(
            texts in prop::collection::vec("[ -~\\t\\n\u{85}\u{feff}ü]{0,12}|([ -~\\t\\nü]|\\{\\{|\\}\\}){0,12}", 3)
        ) {
            let key = texts[1].replace("{{", "");
            let document = json!({
                "a": [texts[0], {key: texts[2]}, [texts[1], null, 1.5, true]],
                "b": {},
                "c": [],
            });
            let text = super::document(&document);
            prop_assert_eq!(serde_saphyr::from_str::<Value>(&text).unwrap(), document, "{}", text);
        }
    }
}
