//! Reads stored JSON without rounding its numbers (docs/internals/module-abi.md, "Row versions").

use serde_json::Value;

/// Begins the string that stands for an integer which neither 64 bits nor a float can hold.
const LONG_INTEGER: &str = "\u{0}integer ";
/// The same in JSON, with the opening quote.
const LONG_INTEGER_JSON: &str = r#""\u0000integer "#;

/// Returns the version of a stored row, and its JSON. Only rows after version 1 begin with their version.
pub fn split_row_version(stored: &[u8]) -> (u32, &[u8]) {
    let split = || {
        let rest = stored.strip_prefix(b"v")?;
        let space = rest.iter().position(|byte| *byte == b' ')?;
        let version = str::from_utf8(&rest[..space]).ok()?.parse().ok()?;
        (version > 1).then(|| (version, &rest[space + 1..]))
    };
    split().unwrap_or((1, stored))
}

pub(crate) fn version_of(stored: &[u8]) -> u32 {
    split_row_version(stored).0
}

/// Parses a stored row, without its version.
pub(crate) fn parse(stored: &[u8]) -> Option<Value> {
    let mut rest = str::from_utf8(split_row_version(stored).1).ok()?;
    let mut exact = String::with_capacity(rest.len());
    while let Some(start) =
        rest.find(|char: char| char == '"' || char == '-' || char.is_ascii_digit())
    {
        let (token, after) = rest[start..].split_at(token_length(&rest[start..])?);
        exact += &rest[..start];
        if would_be_rounded(token) {
            exact.extend([LONG_INTEGER_JSON, token, "\""]);
        } else {
            exact += token;
        }
        rest = after;
    }
    serde_json::from_str(&(exact + rest)).ok()
}

/// Returns the length of the string or number with which `json` begins.
fn token_length(json: &str) -> Option<usize> {
    if !json.starts_with('"') {
        return Some(
            json.find(|char: char| !"0123456789+-.eE".contains(char)).unwrap_or(json.len()),
        );
    }
    let mut at = 1;
    loop {
        match json.as_bytes().get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

fn would_be_rounded(token: &str) -> bool {
    let is_integer = token.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    is_integer
        && token.parse::<i64>().is_err()
        && token.parse::<u64>().is_err()
        && token.parse::<f64>().is_ok_and(|float| format!("{float:.0}") != token)
}

/// Returns the digits, if `parse` has made this value from a long integer.
pub(crate) fn long_integer(value: &Value) -> Option<&str> {
    value.as_str()?.strip_prefix(LONG_INTEGER)
}

/// The inverse of [`parse`], except for the order of fields.
pub(crate) fn to_text(value: &Value) -> String {
    let text = value.to_string();
    let mut parts = text.split(LONG_INTEGER_JSON);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + &part.replacen('"', "", 1))
}

pub(crate) fn to_row(version: u32, value: &Value) -> Vec<u8> {
    let text = to_text(value);
    if version == 1 { text.into_bytes() } else { format!("v{version} {text}").into_bytes() }
}

/// Returns the JSON pointer to a member of the object at `pointer`.
pub(crate) fn member_pointer(pointer: &str, name: &str) -> String {
    format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Returns the strings, numbers and booleans in a value, each with its JSON pointer.
pub(crate) fn scalars<'v>(value: &'v Value, pointer: &str) -> Vec<(String, &'v Value)> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => {
            let items = items.iter().enumerate();
            items.flat_map(|(at, item)| scalars(item, &format!("{pointer}/{at}"))).collect()
        }
        Value::Object(fields) => {
            let fields = fields.iter();
            fields
                .flat_map(|(name, field)| scalars(field, &member_pointer(pointer, name)))
                .collect()
        }
        scalar => vec![(pointer.to_owned(), scalar)],
    }
}
