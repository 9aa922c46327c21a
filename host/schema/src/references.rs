//! References to named types in JSON Schema, such as `{"$ref": "#/$defs/Job"}`.

use serde_json::Value;

/// Start of a reference to a named type of the same document.
const LOCAL_PREFIX: &str = "#/$defs/";

/// Returns the name of the type that a reference leads to.
///
/// A reference is a JSON pointer inside a URI, so the name is escaped twice: with `%XX` for the URI,
/// and with `~1` for `/` and `~0` for `~` in the pointer.
pub fn type_name(reference: &str) -> String {
    let last_segment = reference.rsplit('/').next().unwrap_or_default();
    percent_decode(last_segment).replace("~1", "/").replace("~0", "~")
}

/// Returns the name of the type, if this entry of a JSON object is a reference into `$defs`.
pub fn local_type_name(key: &str, value: &Value) -> Option<String> {
    let reference = value.as_str()?;
    if key != "$ref" || !reference.starts_with(LOCAL_PREFIX) {
        return None;
    }
    Some(type_name(reference))
}

/// Replaces each `%XX` with its byte. Any other `%` stays.
///
/// This is done by hand, because each project compiles this crate, and none needs the crate percent-encoding otherwise.
fn percent_decode(encoded: &str) -> String {
    let mut rest = encoded.as_bytes();
    let mut decoded = Vec::new();
    while let Some(&first) = rest.first() {
        if let Some(byte) = leading_escape(rest) {
            decoded.push(byte);
            rest = &rest["%XX".len()..];
        } else {
            decoded.push(first);
            rest = &rest[1..];
        }
    }
    String::from_utf8_lossy(&decoded).into_owned()
}

/// Returns the byte of the `%XX` at the start of `bytes`, if there is one.
fn leading_escape(bytes: &[u8]) -> Option<u8> {
    let digits = bytes.strip_prefix(b"%")?.get(..2)?;
    u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}
