//! Parses and prints stored rows, and has helpers for their JSON values.
//!
//! serde_json would round an integer of more than 64 bits to a float, and so hide a change of its value. Therefore
//! [`parse`] replaces such a *long integer* with a marked string, and [`to_text`] turns that back into a number.

use quorate_layout::tables::split_version;
use serde_json::{Map, Value};

/// Maximum number of characters of a value that a message shows.
const SHOWN_CHARS_MAX: usize = 40;
/// Each integer with fewer digits fits into 64 bits.
const LONG_INTEGER_DIGITS: usize = 19;
/// Begins the string that stands for a long integer, with its opening quote.
const LONG_INTEGER_JSON: &str = r#""\u0000integer "#;

pub(crate) fn version_of(stored: &[u8]) -> u32 {
    split_version(stored).version
}

/// Parses a stored row, without its version.
pub(crate) fn parse(stored: &[u8]) -> Option<Value> {
    let json = split_version(stored).json;
    if json.split(|byte| !byte.is_ascii_digit()).all(|digits| digits.len() < LONG_INTEGER_DIGITS) {
        return serde_json::from_slice(json).ok();
    }
    let mut rest = str::from_utf8(json).ok()?;
    // Copy the JSON, and mark its long integers. Strings are copied whole, so that digits in them do not count.
    let mut exact = String::with_capacity(rest.len());
    let starts_token = |char: char| char == '"' || char == '-' || char.is_ascii_digit();
    while let Some(start) = rest.find(starts_token) {
        let length = token_length(&rest[start..])?;
        let (token, after) = rest[start..].split_at(length);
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
        let number_end = json.find(|char: char| !"0123456789+-.eE".contains(char));
        return Some(number_end.unwrap_or(json.len()));
    }
    // Begin after the opening quote.
    let mut offset = 1;
    loop {
        match json.as_bytes().get(offset)? {
            b'"' => return Some(offset + 1),
            b'\\' => offset += 2,
            _ => offset += 1,
        }
    }
}

/// Returns true for an integer that fits neither into 64 bits nor exactly into a float.
fn would_be_rounded(token: &str) -> bool {
    let is_integer = token.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    is_integer
        && token.parse::<i64>().is_err()
        && token.parse::<u64>().is_err()
        && token.parse::<f64>().is_ok_and(|float| format!("{float:.0}") != token)
}

/// The inverse of [`parse`], except for the order of fields.
fn to_text(value: &Value) -> String {
    let marked = value.to_string();
    let mut pieces = marked.split(LONG_INTEGER_JSON);
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        // The piece begins with the digits of a long integer, and then has the closing quote.
        text += &piece.replacen('"', "", 1);
    }
    text
}

/// Returns the JSON of a value for a message, shortened if it is long.
pub(crate) fn shown(value: &Value) -> String {
    let text = to_text(value);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// Encodes a value as a stored row.
pub(crate) fn to_row(version: u32, value: &Value) -> Vec<u8> {
    let text = to_text(value);
    if version == 1 { text.into_bytes() } else { format!("v{version} {text}").into_bytes() }
}

/// Returns the JSON pointer to a member of the object at `pointer`.
pub(crate) fn member_pointer(pointer: &str, name: &str) -> String {
    format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Returns true for null, `[]` and `{}`, which hold no data.
pub(crate) fn is_empty(value: &Value) -> bool {
    value.is_null()
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(Map::is_empty)
}
