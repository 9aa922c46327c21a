//! Tells the spelling of JSON from its content: the order of fields, blanks, escapes and the notation of numbers.
//!
//! serde_json's `Value` cannot do this, because it rounds long numbers and drops a field that is given twice. The hash
//! of the canonical form is replicated, so this form never changes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::{self, Peekable};

/// JSON that is nested more deeply has no canonical form.
const DEPTH_MAX: usize = 128;
/// A longer name is cut in an error.
const NAME_CHARS_MAX: usize = 100;

/// Fails if an object in valid JSON has a field twice. Parsers disagree about which of the values counts.
///
/// # Errors
/// A sentence that names the field.
pub fn check_unique_fields(json: &[u8]) -> Result<(), String> {
    let mut open_objects = Vec::new();
    let mut previous: &[u8] = &[];
    for token in tokens(json) {
        match token {
            b"{" => open_objects.push(BTreeSet::new()),
            b"}" => drop(open_objects.pop()),
            b":" => {
                let names = open_objects.last_mut();
                let is_new = names.is_none_or(|names| names.insert(canonical_string(previous)));
                if !is_new {
                    let name = String::from_utf8_lossy(previous);
                    let name: String =
                        name.trim_matches('"').chars().take(NAME_CHARS_MAX).collect();
                    return Err(format!("the field `{name}` is given twice"));
                }
            }
            _ => {}
        }
        previous = token;
    }
    Ok(())
}

/// Returns the same bytes for all spellings of a value. Malformed JSON stays as it is.
pub(crate) fn canonical(json: &[u8]) -> Cow<'_, [u8]> {
    let mut tokens = tokens(json).peekable();
    let mut out = Vec::with_capacity(json.len());
    let is_valid = write_value(&mut tokens, &mut out, 0).is_some() && tokens.next().is_none();
    if is_valid { Cow::Owned(out) } else { Cow::Borrowed(json) }
}

/// Returns true if `whole` has each value that only one of the other two has, at the same path.
pub(crate) fn has_differences_of(whole: &[u8], first: &[u8], second: &[u8]) -> bool {
    (&value_hashes(first) ^ &value_hashes(second)).is_subset(&value_hashes(whole))
}

/// Returns a hash of each value with its path. Paths are hashes too, so that a long name is not copied for each value.
fn value_hashes(json: &[u8]) -> BTreeSet<[u8; 32]> {
    let hash = |path: &[u8; 32], bytes: &[u8]| *blake3::keyed_hash(path, bytes).as_bytes();
    let json = canonical(json);
    let mut tokens = tokens(&json).peekable();
    let mut hashes = BTreeSet::new();
    // The path of each open object or array, and the number of its values so far.
    let mut open: Vec<([u8; 32], u64)> = Vec::new();
    let mut name = None;
    while let Some(token) = tokens.next() {
        match token {
            b"," => {}
            b"}" => _ = open.pop(),
            // The length of an array counts as one of its values.
            b"]" => {
                hashes.extend(open.pop().map(|(path, count)| hash(&path, &count.to_le_bytes())))
            }
            _ if tokens.next_if(|next| *next == b":").is_some() => name = Some(token),
            _ => {
                let path = open.last_mut().map_or([0; 32], |(parent, count)| {
                    *count += 1;
                    let position = count.to_le_bytes();
                    hash(parent, name.take().unwrap_or(&position))
                });
                hashes.insert(hash(&path, token));
                if matches!(token, b"{" | b"[") {
                    open.push((path, 0));
                }
            }
        }
    }
    hashes
}

/// Splits JSON into strings with their quotes, punctuation marks, and words such as `true` or `1.5`.
fn tokens(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
    let is_mark = |byte: &u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':');
    iter::from_fn(move || {
        let text = &rest[rest.iter().position(|byte| !is_blank(byte))?..];
        let length = if text[0] == b'"' {
            string_length(text)
        } else if is_mark(&text[0]) {
            1
        } else {
            text.iter().take_while(|&byte| !is_blank(byte) && !is_mark(byte)).count()
        };
        let (token, after) = text.split_at(length);
        rest = after;
        Some(token)
    })
}

/// `text` begins with a quote. A string without a closing quote takes all of it.
fn string_length(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

/// Appends the canonical form of the next value. Returns `None` if the value is malformed.
fn write_value<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a [u8]>>,
    out: &mut Vec<u8>,
    depth: usize,
) -> Option<()> {
    if depth > DEPTH_MAX {
        return None;
    }
    let token = tokens.next()?;
    match token {
        b"{" => write_object(tokens, out, depth)?,
        b"[" => write_array(tokens, out, depth)?,
        b"true" | b"false" | b"null" => out.extend_from_slice(token),
        [b'"', ..] => out.extend_from_slice(&canonical_string(token)),
        _ => write_number(token, out)?,
    }
    Some(())
}

fn write_array<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a [u8]>>,
    out: &mut Vec<u8>,
    depth: usize,
) -> Option<()> {
    out.push(b'[');
    let mut is_first = true;
    while tokens.next_if(|token| *token == b"]").is_none() {
        if !is_first {
            tokens.next_if(|token| *token == b",")?;
            out.push(b',');
        }
        is_first = false;
        write_value(tokens, out, depth + 1)?;
    }
    out.push(b']');
    Some(())
}

/// Sorts the fields by their names.
fn write_object<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a [u8]>>,
    out: &mut Vec<u8>,
    depth: usize,
) -> Option<()> {
    let mut fields = BTreeMap::new();
    while tokens.next_if(|token| *token == b"}").is_none() {
        if !fields.is_empty() {
            tokens.next_if(|token| *token == b",")?;
        }
        let name = tokens.next_if(|token| token.starts_with(b"\""))?;
        tokens.next_if(|token| *token == b":")?;
        let mut value = Vec::new();
        write_value(tokens, &mut value, depth + 1)?;
        if fields.insert(canonical_string(name), value).is_some() {
            return None;
        }
    }
    out.push(b'{');
    for (position, (name, value)) in fields.iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        out.extend_from_slice(name);
        out.push(b':');
        out.extend_from_slice(value);
    }
    out.push(b'}');
    Some(())
}

/// Escapes only quotes and backslashes. A string with a malformed escape stays as it is.
fn canonical_string(token: &[u8]) -> Cow<'_, [u8]> {
    if token.contains(&b'\\')
        && let Ok(text) = serde_json::from_slice::<String>(token)
    {
        let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
        return Cow::Owned(format!("\"{escaped}\"").into_bytes());
    }
    Cow::Borrowed(token)
}

/// Writes all significant digits and an exponent, so `1.50` becomes `15e-1`, and `500` becomes `5e2`.
fn write_number(token: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let text = str::from_utf8(token).ok()?;
    let magnitude = text.strip_prefix('-').unwrap_or(text);
    let (decimal, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
    let (whole, fraction) = decimal.split_once('.').unwrap_or((decimal, ""));
    let digits = [whole, fraction].concat();
    if whole.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        out.push(b'0');
        return Some(());
    }
    if text.starts_with('-') {
        out.push(b'-');
    }
    out.extend_from_slice(significant.as_bytes());
    let trailing_zeros = digits.len() - digits.trim_end_matches('0').len();
    let exponent = exponent + trailing_zeros as i64 - fraction.len() as i64;
    if exponent != 0 {
        out.extend_from_slice(format!("e{exponent}").as_bytes());
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn canonical_text(json: &str) -> String {
        String::from_utf8(canonical(json.as_bytes()).into_owned()).unwrap()
    }

    #[test]
    fn canonical_form_never_changes() {
        for (json, expected) in [
            (" { \"b\" : [ 1 , { } , [ ] ] ,\n\"a\":null}\r\n", r#"{"a":null,"b":[1,{},[]]}"#),
            (r#"{"\u0062":true,"a":false}"#, r#"{"a":false,"b":true}"#),
            (r#"["\u00e4\/\ud83d\ude00", "\u0022\\ ,"]"#, r#"["ä/😀","\"\\ ,"]"#),
            ("[500, 5e2, 500.0, 0.5E+3, 5000e-1]", "[5e2,5e2,5e2,5e2,5e2]"),
            ("[0, -0, 0.0e9, -1.50, 0.001, 105]", "[0,0,0,-15e-1,1e-3,105]"),
            (
                "[340282366920938463463374607431768211455, 0.30000000000000000001]",
                "[340282366920938463463374607431768211455,30000000000000000001e-20]",
            ),
        ] {
            assert_eq!(canonical_text(json), expected);
        }
    }

    #[test]
    fn differences_are_compared_by_path_and_value() {
        let whole = br#"{"card":"***","fee":0,"lines":[{"n":1,"note":null},2]}"#;
        for part in ["{}", r#"{ "fee": 0.0 }"#, r#"{"lines":[{"n":1},2],"card":"***"}"#] {
            assert!(has_differences_of(whole, whole, part.as_bytes()), "{part}");
        }
        for other in [
            r#"{"card":"4242"}"#,
            r#"{"pin":1}"#,
            r#"{"n":1}"#,
            r#"{"lines":[]}"#,
            r#"{"lines":[{"n":1}]}"#,
            r#"{"lines":[2,{"n":1}]}"#,
            "[]",
        ] {
            assert!(!has_differences_of(whole, whole, other.as_bytes()), "{other}");
        }
        let card = br#"{"card":"4242"}"#;
        assert!(has_differences_of(whole, card, br#"{"card":"4242","fee":0}"#));
        assert!(!has_differences_of(whole, card, br#"{"card":"5555"}"#));
    }

    #[test]
    fn malformed_json_stays_as_it_is() {
        let deep = format!("{} {}", "[".repeat(1000), "]".repeat(1000));
        let cases = [
            "",
            " ",
            "1 2",
            "[1 2]",
            "[1, ]",
            "{ 1:2}",
            "[ x]",
            "\"a\\",
            r#"{"a":1, "a":2}"#,
            &deep,
        ];
        for json in cases {
            assert_eq!(canonical_text(json), json);
        }
    }

    #[test]
    fn field_that_is_given_twice_is_found_at_any_depth() {
        for json in [
            r#"{"a":1,"a":900}"#,
            r#"{"a":{"b":1},"\u0061" :2}"#,
            r#"{"pay":[1e999,{"a":1,"b":"}","a":1}]}"#,
        ] {
            assert!(check_unique_fields(json.as_bytes()).is_err(), "{json}");
        }
        for json in [r#"{"a":{"a":1},"b":[{"a":1},{"a":1}]}"#, r#"{"a":"a","b":"\"a\":"}"#, "5"] {
            assert_eq!(check_unique_fields(json.as_bytes()), Ok(()), "{json}");
        }
    }
}
