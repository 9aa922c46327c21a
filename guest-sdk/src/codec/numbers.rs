//! Finds the numbers of a payload that decoding has rounded.
//!
//! serde_json passes an integer beyond 64 bits, and each fraction, as an `f64` to types that take any number, such
//! as `serde_json::Value` and `Decimal`.

use super::Malformed;

/// An `f64` keeps each number that has fewer characters.
const LONG: usize = 17;

/// A text that looks like a number, also within a string.
struct Number<'a> {
    text: &'a str,
    begins_string: bool,
}

impl Number<'_> {
    fn is_integer(&self) -> bool {
        self.text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')
    }

    fn may_be_rounded(&self) -> bool {
        if self.is_integer() {
            self.text.parse::<u64>().is_err() && self.text.parse::<i64>().is_err()
        } else {
            cfg!(feature = "decimal")
        }
    }

    /// Returns the bits of the nearest `f64`.
    fn nearest(&self) -> Option<u64> {
        serde_json::from_slice(self.text.as_bytes()).ok().map(f64::to_bits)
    }

    fn significant_digits(&self) -> impl Iterator<Item = u8> {
        let mantissa = self.text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
    }
}

/// Returns the numbers with at least `length` characters. Between them, reads one byte in `length`.
fn numbers(json: &[u8], length: usize) -> impl Iterator<Item = Number<'_>> {
    let is_part = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
    let mut at = length - 1;
    std::iter::from_fn(move || {
        while let Some(byte) = json.get(at) {
            if !is_part(&byte) {
                at += length;
                continue;
            }
            let start = at - json[..at].iter().rev().take_while(is_part).count();
            let end = at + json[at..].iter().take_while(is_part).count();
            at = end + length;
            if end - start >= length {
                let text = str::from_utf8(&json[start..end]).ok()?;
                return Some(Number { text, begins_string: json[..start].ends_with(b"\"") });
            }
        }
        None
    })
}

/// Fails if the value that was decoded from `json` has a rounded copy of an integer or a decimal. `encode`
/// returns the JSON of that value, and is called only if `json` has a long number.
pub(super) fn check(json: &[u8], encode: &dyn Fn() -> Vec<u8>) -> Result<(), Malformed> {
    let mut long = numbers(json, LONG).filter(Number::may_be_rounded).peekable();
    if long.peek().is_none() {
        return Ok(());
    }
    let encoded = encode();
    let mut kept: Vec<_> =
        numbers(&encoded, 1).filter_map(|it| Some((it.nearest()?, it))).collect();
    kept.sort_unstable_by_key(|(nearest, _)| *nearest);
    for sent in long {
        let Some(nearest) = sent.nearest() else { continue };
        let from = kept.partition_point(|(other, _)| *other < nearest);
        let mut near = kept[from..].iter().take_while(|(other, _)| *other == nearest);
        if near.clone().any(|(_, it)| it.significant_digits().eq(sent.significant_digits())) {
            continue;
        }
        // A fraction that became a float is as near as its type allows. A decimal is a string.
        if let Some((_, rounded)) = near.find(|(_, it)| sent.is_integer() || it.begins_string) {
            let (sent, rounded) = (sent.text, rounded.text);
            return Err(Malformed::new(format!("{sent:.60} would be rounded to {rounded}")));
        }
    }
    Ok(())
}
