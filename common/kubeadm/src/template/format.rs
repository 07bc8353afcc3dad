//! Formats values like Go's `fmt` package.

use std::fmt::Write;

use serde_json::Value as Json;

use super::{
    Cause, OUTPUT_LIMIT,
    quote::{is_printable, quote},
    value::{Value, sorted},
};

/// Output of an action for a missing key.
pub const NO_VALUE: &str = "<no value>";
const NIL: &str = "<nil>";
/// Maximum width and precision. Go ignores larger ones.
const WIDTH_LIMIT: i64 = 1_000_000;

/// Text with a maximum length.
pub struct Buffer {
    text: String,
    limit: usize,
}

impl Buffer {
    pub fn new(limit: usize) -> Self {
        Self {
            text: String::new(),
            limit,
        }
    }

    pub fn push(&mut self, more: &str) -> Result<(), Cause> {
        if self.text.len() + more.len() > self.limit {
            return Err(Cause::TooLarge);
        }
        self.text.push_str(more);
        Ok(())
    }

    pub fn into_text(self) -> String {
        self.text
    }
}

/// Writes the result of an action.
pub fn print_action(output: &mut Buffer, value: &Value<'_>) -> Result<(), Cause> {
    match value {
        Value::Missing => output.push(NO_VALUE),
        value => Directive::plain().write(output, value),
    }
}

/// Implements `fmt.Sprint`, which adds spaces between operands if neither is a string.
pub fn print(values: &[Value<'_>]) -> Result<String, Cause> {
    let mut output = Buffer::new(OUTPUT_LIMIT);
    let is_text = |value: &Value<'_>| matches!(value, Value::Text(_));
    for (at, value) in values.iter().enumerate() {
        if at > 0 && !is_text(value) && !is_text(&values[at - 1]) {
            output.push(" ")?;
        }
        Directive::plain().write(&mut output, value)?;
    }
    Ok(output.into_text())
}

/// Implements `fmt.Sprintln`.
pub fn println(values: &[Value<'_>]) -> Result<String, Cause> {
    let mut output = Buffer::new(OUTPUT_LIMIT);
    for (at, value) in values.iter().enumerate() {
        output.push(if at > 0 { " " } else { "" })?;
        Directive::plain().write(&mut output, value)?;
    }
    output.push("\n")?;
    Ok(output.into_text())
}

/// Implements `fmt.Sprintf`. Like in Go, the output itself reports a verb that does not match its
/// value.
pub fn printf(format: &str, values: &[Value<'_>]) -> Result<String, Cause> {
    let mut output = Buffer::new(OUTPUT_LIMIT);
    let mut arguments = Arguments {
        values,
        next: 0,
        is_reordered: false,
        is_valid: true,
    };
    let mut rest = format;
    while let Some(at) = rest.find('%') {
        output.push(&rest[..at])?;
        rest = &rest[at + 1..];
        let directive = Directive::parse(&mut rest, &mut arguments, &mut output)?;
        let Some(verb) = rest.chars().next() else {
            output.push("%!(NOVERB)")?;
            break;
        };
        rest = &rest[verb.len_utf8()..];
        match arguments.values.get(arguments.next) {
            _ if verb == '%' => output.push("%")?,
            _ if !arguments.is_valid => output.push(&format!("%!{verb}(BADINDEX)"))?,
            None => output.push(&format!("%!{verb}(MISSING)"))?,
            Some(value) => {
                directive.with(verb).write(&mut output, value)?;
                arguments.next += 1;
            }
        }
    }
    output.push(rest)?;
    let extra = values.get(arguments.next..).unwrap_or_default();
    if !extra.is_empty() && !arguments.is_reordered {
        output.push("%!(EXTRA ")?;
        for (at, value) in extra.iter().enumerate() {
            output.push(if at > 0 { ", " } else { "" })?;
            write_typed(&mut output, value)?;
        }
        output.push(")")?;
    }
    Ok(output.into_text())
}

/// Writes the type of a value, followed by the value.
fn write_typed(output: &mut Buffer, value: &Value<'_>) -> Result<(), Cause> {
    if !matches!(value, Value::Missing | Value::Null) {
        output.push(value.type_name())?;
        output.push("=")?;
    }
    Directive::plain().write(output, value)
}

struct Arguments<'v, 'a> {
    values: &'v [Value<'a>],
    next: usize,
    /// Whether an index such as `%[2]s` selected an argument.
    is_reordered: bool,
    /// Whether the indexes of the current directive are valid.
    is_valid: bool,
}

impl Arguments<'_, '_> {
    /// Parses an argument index such as `[2]`.
    fn choose(&mut self, rest: &mut &str) -> bool {
        let Some(inside) = rest.strip_prefix('[') else {
            return false;
        };
        self.is_reordered = true;
        let Some((index, after)) = inside.split_once(']') else {
            self.is_valid = false;
            *rest = inside;
            return false;
        };
        *rest = after;
        let index = index
            .parse::<usize>()
            .ok()
            .and_then(|index| index.checked_sub(1));
        match index.filter(|index| *index < self.values.len()) {
            Some(index) => self.next = index,
            None => self.is_valid = false,
        }
        self.is_valid
    }

    /// Returns a width or precision that is given by an argument (`*`).
    fn integer(&mut self) -> Option<i64> {
        let value = self.values.get(self.next)?.as_integer();
        self.next += 1;
        value.filter(|value| value.abs() <= WIDTH_LIMIT)
    }
}

/// Flags, width, precision and verb of a formatting directive.
#[derive(Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools)]
struct Directive {
    verb: char,
    plus: bool,
    minus: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    /// `%#v`: formats values in Go syntax.
    as_code: bool,
    width: Option<usize>,
    precision: Option<usize>,
}

impl Directive {
    fn plain() -> Self {
        Self {
            verb: 'v',
            ..Self::default()
        }
    }

    fn parse(
        rest: &mut &str,
        arguments: &mut Arguments<'_, '_>,
        output: &mut Buffer,
    ) -> Result<Self, Cause> {
        let mut directive = Self::default();
        arguments.is_valid = true;
        while let Some(flag) = rest.chars().next() {
            match flag {
                '+' => directive.plus = true,
                '-' => directive.minus = true,
                '#' => directive.sharp = true,
                ' ' => directive.space = true,
                '0' => directive.zero = true,
                _ => break,
            }
            *rest = &rest[1..];
        }
        let mut is_chosen = arguments.choose(rest);
        if let Some(after) = rest.strip_prefix('*') {
            *rest = after;
            match arguments.integer() {
                Some(width) => {
                    directive.minus |= width < 0;
                    directive.width = usize::try_from(width.abs()).ok();
                }
                None => output.push("%!(BADWIDTH)")?,
            }
            is_chosen = false;
        } else {
            directive.width = number(rest);
            arguments.is_valid &= !(is_chosen && directive.width.is_some());
        }
        if let Some(after) = rest.strip_prefix('.').filter(|after| !after.is_empty()) {
            *rest = after;
            arguments.is_valid &= !is_chosen;
            is_chosen = arguments.choose(rest);
            if let Some(after) = rest.strip_prefix('*') {
                *rest = after;
                directive.precision = arguments
                    .integer()
                    .and_then(|precision| usize::try_from(precision).ok());
                if directive.precision.is_none() {
                    output.push("%!(BADPREC)")?;
                }
                is_chosen = false;
            } else {
                directive.precision = Some(number(rest).unwrap_or_default());
            }
        }
        if !is_chosen {
            arguments.choose(rest);
        }
        Ok(directive)
    }

    fn with(self, verb: char) -> Self {
        let as_code = verb == 'v' && self.sharp;
        let is_value = verb == 'v';
        Self {
            verb,
            as_code,
            sharp: self.sharp && !is_value,
            plus: self.plus && !is_value,
            ..self
        }
    }

    fn write(self, output: &mut Buffer, value: &Value<'_>) -> Result<(), Cause> {
        let formatted = match (self.verb, value) {
            ('v' | 'T', Value::Missing | Value::Null) => self.pad(NIL),
            ('T', value) => self.pad(&self.truncate(value.type_name())),
            (_, Value::Missing | Value::Null) => return self.write_misfit(output, value),
            (_, Value::List(items)) => return self.write_list(output, items),
            (_, Value::Map(fields)) => {
                let entries = sorted(fields)
                    .into_iter()
                    .map(|(key, value)| (Some(key.as_str()), value));
                return self.write_entries(
                    output,
                    if self.as_code {
                        "map[string]interface {}{"
                    } else {
                        "map["
                    },
                    entries,
                );
            }
            ('t' | 'v', Value::Bool(value)) => self.pad(&value.to_string()),
            (_, Value::Int(value)) => match self.integer(*value) {
                Some(formatted) => formatted,
                None => return self.write_misfit(output, &Value::Int(*value)),
            },
            ('v', Value::Byte(value)) if self.as_code => self.pad(&format!("{value:#x}")),
            (_, Value::Byte(value)) => match self.integer((*value).into()) {
                Some(formatted) => formatted,
                None => return self.write_misfit(output, &Value::Byte(*value)),
            },
            (_, Value::Float(number)) => match self.float(*number)? {
                Some(formatted) => formatted,
                None => return self.write_misfit(output, value),
            },
            ('v', Value::Text(text)) if self.as_code => self.quoted(&self.truncate(text)),
            ('v' | 's', Value::Text(text)) => self.pad(&self.truncate(text)),
            ('q', Value::Text(text)) => self.quoted(&self.truncate(text)),
            ('x' | 'X', Value::Text(text)) => self.hexadecimal(text),
            _ => return self.write_misfit(output, value),
        };
        output.push(&formatted)
    }

    /// Writes the error for a verb that does not match its value, such as `%!d(string=text)`.
    fn write_misfit(self, output: &mut Buffer, value: &Value<'_>) -> Result<(), Cause> {
        output.push(&format!("%!{}(", self.verb))?;
        if matches!(value, Value::Missing | Value::Null) {
            output.push(NIL)?;
        } else {
            output.push(value.type_name())?;
            output.push("=")?;
            Self { verb: 'v', ..self }.write(output, value)?;
        }
        output.push(")")
    }

    fn write_list(self, output: &mut Buffer, items: &[Json]) -> Result<(), Cause> {
        let entries = items.iter().map(|item| (None, item));
        self.write_entries(
            output,
            if self.as_code { "[]interface {}{" } else { "[" },
            entries,
        )
    }

    fn write_entries<'j>(
        self,
        output: &mut Buffer,
        start: &str,
        entries: impl Iterator<Item = (Option<&'j str>, &'j Json)>,
    ) -> Result<(), Cause> {
        output.push(start)?;
        for (at, (key, value)) in entries.enumerate() {
            output.push(match (at, self.as_code) {
                (0, _) => "",
                (_, true) => ", ",
                (_, false) => " ",
            })?;
            if let Some(key) = key {
                self.write(output, &Value::Text(key.into()))?;
                output.push(":")?;
            }
            match value {
                Json::Null => output.push(if self.as_code {
                    "interface {}(nil)"
                } else {
                    NIL
                })?,
                value => self.write(output, &value.into())?,
            }
        }
        output.push(if self.as_code { "}" } else { "]" })
    }

    /// Pads a text to the width.
    fn pad(self, text: &str) -> String {
        let missing = self
            .width
            .unwrap_or_default()
            .saturating_sub(text.chars().count());
        match (self.minus, self.zero) {
            (true, _) => text.to_owned() + &" ".repeat(missing),
            (false, true) => "0".repeat(missing) + text,
            (false, false) => " ".repeat(missing) + text,
        }
    }

    fn truncate(self, text: &str) -> String {
        text.chars()
            .take(self.precision.unwrap_or(usize::MAX))
            .collect()
    }

    fn quoted(self, text: &str) -> String {
        let is_raw = |next: char| {
            next == '\t' || !(next.is_ascii_control() || next == '`' || next == '\u{feff}')
        };
        if self.sharp && text.chars().all(is_raw) {
            return self.pad(&format!("`{text}`"));
        }
        self.pad(&quote(text, '"', self.plus))
    }

    fn hexadecimal(self, text: &str) -> String {
        let digit = |byte: &u8| {
            if self.verb == 'X' {
                format!("{byte:02X}")
            } else {
                format!("{byte:02x}")
            }
        };
        let prefix = match (self.sharp, self.verb) {
            (false, _) => "",
            (true, 'X') => "0X",
            (true, _) => "0x",
        };
        let bytes = text
            .as_bytes()
            .iter()
            .take(self.precision.unwrap_or(usize::MAX));
        let bytes: Vec<String> = bytes.map(digit).collect();
        let separator = if self.space {
            format!(" {prefix}")
        } else {
            String::new()
        };
        let prefix = if bytes.is_empty() { "" } else { prefix };
        self.pad(&format!("{prefix}{}", bytes.join(&separator)))
    }

    /// Formats an integer. Returns `None` if the verb does not support integers.
    fn integer(self, value: i64) -> Option<String> {
        let magnitude = value.unsigned_abs();
        // Zeros are inserted between sign and digits.
        let blank = Self {
            zero: false,
            ..self
        };
        let character = || {
            u32::try_from(value)
                .ok()
                .and_then(char::from_u32)
                .unwrap_or(char::REPLACEMENT_CHARACTER)
        };
        let digits = match self.verb {
            'v' | 'd' => magnitude.to_string(),
            'b' => format!("{magnitude:b}"),
            'o' | 'O' => format!("{magnitude:o}"),
            'x' => format!("{magnitude:x}"),
            'X' => format!("{magnitude:X}"),
            'c' => return Some(self.pad(&character().to_string())),
            'q' => return Some(self.pad(&quote(&character().to_string(), '\'', self.plus))),
            'U' => {
                let digits = format!("{value:X}");
                let zeros = "0".repeat(
                    self.precision
                        .unwrap_or_default()
                        .max(4)
                        .saturating_sub(digits.len()),
                );
                let shown = match char::from_u32(u32::try_from(value).unwrap_or(u32::MAX)) {
                    Some(shown) if self.sharp && is_printable(shown) => format!(" '{shown}'"),
                    _ => String::new(),
                };
                return Some(blank.pad(&format!("U+{zeros}{digits}{shown}")));
            }
            _ => return None,
        };
        if self.precision == Some(0) && value == 0 {
            return Some(blank.pad(""));
        }
        let sign = self.sign(value < 0);
        let filled = if self.zero && !self.minus {
            self.width
        } else {
            None
        };
        let least = self
            .precision
            .or(filled.map(|width| width.saturating_sub(sign.len())))
            .unwrap_or_default();
        let digits = "0".repeat(least.saturating_sub(digits.len())) + &digits;
        let prefix = match self.verb {
            'O' if self.sharp && !digits.starts_with('0') => "0o0",
            'O' => "0o",
            'b' if self.sharp => "0b",
            'o' if self.sharp && !digits.starts_with('0') => "0",
            'x' if self.sharp => "0x",
            'X' if self.sharp => "0X",
            _ => "",
        };
        Some(blank.pad(&format!("{sign}{prefix}{digits}")))
    }

    fn sign(self, is_negative: bool) -> &'static str {
        match (is_negative, self.plus, self.space) {
            (true, ..) => "-",
            (false, true, _) => "+",
            (false, false, true) => " ",
            (false, false, false) => "",
        }
    }

    /// Formats a float. Returns `None` if the verb does not support floats.
    fn float(self, value: f64) -> Result<Option<String>, Cause> {
        let magnitude = value.abs();
        let digits = match self.verb {
            'b' | 'x' | 'X' => return Err(unsupported(self.verb)),
            _ if self.sharp => return Err(unsupported('#')),
            'e' | 'E' => exponential(&format!("{magnitude:.*e}", self.precision.unwrap_or(6))),
            'f' | 'F' => format!("{magnitude:.*}", self.precision.unwrap_or(6)),
            'v' | 'g' | 'G' => general(magnitude, self.precision),
            _ => return Ok(None),
        };
        let digits = if matches!(self.verb, 'E' | 'G') {
            digits.to_uppercase()
        } else {
            digits
        };
        let sign = self.sign(value.is_sign_negative());
        let filled = match self.width {
            Some(width) if self.zero && !self.minus => width,
            _ => 0,
        };
        let zeros = "0".repeat(filled.saturating_sub(digits.len() + sign.len()));
        Ok(Some(self.pad(&format!("{sign}{zeros}{digits}"))))
    }
}

fn unsupported(verb: char) -> Cause {
    Cause::Function {
        function: "printf",
        problem: format!("%{verb} is not supported for numbers with a fraction"),
    }
}

/// Parses leading digits.
fn number(rest: &mut &str) -> Option<usize> {
    let length = rest
        .find(|next: char| !next.is_ascii_digit())
        .unwrap_or(rest.len());
    let (digits, after) = rest.split_at(length);
    *rest = after;
    digits
        .parse()
        .ok()
        .filter(|number| i64::try_from(*number).is_ok_and(|number| number <= WIDTH_LIMIT))
}

/// Formats an exponent like Go: with a sign and at least two digits.
fn exponential(text: &str) -> String {
    let (digits, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (sign, exponent) = exponent
        .strip_prefix('-')
        .map_or(('+', exponent), |exponent| ('-', exponent));
    format!("{digits}e{sign}{exponent:0>2}")
}

/// Implements `%g`: uses exponents below -4, and those not less than the precision.
fn general(value: f64, precision: Option<usize>) -> String {
    let precision = precision.map(|precision| precision.max(1));
    let text = match precision {
        Some(precision) => format!("{value:.*e}", precision - 1),
        None => format!("{value:e}"),
    };
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let digits = if digits.contains('.') {
        digits.trim_end_matches('0').trim_end_matches('.')
    } else {
        digits
    };
    let exponent: i64 = exponent.parse().unwrap_or_default();
    let written = digits.chars().filter(char::is_ascii_digit).count() as i64;
    let limit = precision.map_or(6, |precision| precision as i64);
    if exponent < -4 || exponent >= limit {
        return exponential(&format!("{digits}e{exponent}"));
    }
    let mut plain = String::new();
    _ = write!(
        plain,
        "{value:.*}",
        usize::try_from(written - 1 - exponent).unwrap_or_default()
    );
    plain
}
