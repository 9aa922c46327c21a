//! Refuses a payload if decoding has rounded one of its numbers.
//!
//! Some types take any number, such as `serde_json::Value` and `Decimal`. serde_json gives them an
//! `f64` for each fraction and each integer beyond 64 bits, which loses digits. So if a payload has a
//! long number, the decoded value is encoded again, and the digits are compared.
//!
//! Neither JSON is parsed, because the check runs for every payload and must be cheap. Instead, a number in the new
//! JSON counts as a *copy* of a sent number if both round to the same `f64`. For example, `1e20` is a copy of
//! `100000000000000000001`. Its digits differ, so that payload is refused.

use std::ops::Range;

use super::Malformed;

/// Shorter numbers lose no digits: an integer fits into 64 bits, and a fraction has at most 15 digits.
const LONG_NUMBER_CHARS: usize = 17;

/// A run of characters that looks like a number. It may be inside a string.
struct Number<'a> {
    text: &'a str,
    /// True if a quote precedes it, as in the encoding of a `Decimal`.
    begins_string: bool,
}

/// A number in the JSON that results from encoding the decoded value again. It may have been rounded.
struct KeptNumber<'a> {
    /// The bits of the nearest `f64`.
    nearest: u64,
    number: Number<'a>,
}

impl Number<'_> {
    fn is_integer(&self) -> bool {
        self.text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')
    }

    /// Returns true for an integer beyond 64 bits, and for a fraction if the module can have a `Decimal`. Without that
    /// type, a fraction can only become a float, which is expected to round.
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

    /// Returns the digits without sign, point, exponent and outer zeros: `125` for `-0.01250e3`.
    fn significant_digits(&self) -> impl Iterator<Item = u8> {
        let mantissa = self.text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
    }
}

/// Returns the numbers with at least `length` characters.
///
/// The search looks only at every `length`th byte, because such a number must cover one of them. When it
/// lands on a character of a number, it looks left and right for the ends of that number.
fn numbers(json: &[u8], length: usize) -> impl Iterator<Item = Number<'_>> {
    let mut at = length - 1;
    std::iter::from_fn(move || {
        while let Some(&byte) = json.get(at) {
            if !is_part_of_number(byte) {
                at += length;
                continue;
            }
            let Range { start, end } = number_around(json, at);
            at = end + length;
            if end - start >= length {
                let text = str::from_utf8(&json[start..end]).ok()?;
                return Some(Number { text, begins_string: json[..start].ends_with(b"\"") });
            }
        }
        None
    })
}

fn is_part_of_number(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')
}

/// Returns the positions of the number that covers the position `at`.
fn number_around(json: &[u8], at: usize) -> Range<usize> {
    let before = json[..at].iter().rev().take_while(|byte| is_part_of_number(**byte)).count();
    let from_here = json[at..].iter().take_while(|byte| is_part_of_number(**byte)).count();
    at - before..at + from_here
}

/// Fails if the value that was decoded from `json` has a rounded copy of an integer or a decimal. `encode`
/// returns the JSON of that value, and is called only if `json` has a long number.
pub(super) fn check(json: &[u8], encode: &dyn Fn() -> Vec<u8>) -> Result<(), Malformed> {
    let mut long = numbers(json, LONG_NUMBER_CHARS).filter(Number::may_be_rounded).peekable();
    if long.peek().is_none() {
        return Ok(());
    }
    let encoded = encode();
    let kept = kept_numbers(&encoded);
    long.try_for_each(|sent| check_one(&sent, &kept))
}

/// Returns the numbers in `encoded`, sorted by `nearest`. They have any length, because a rounded copy may be short,
/// such as `1e20`.
fn kept_numbers(encoded: &[u8]) -> Vec<KeptNumber<'_>> {
    let mut kept = Vec::new();
    for number in numbers(encoded, 1) {
        if let Some(nearest) = number.nearest() {
            kept.push(KeptNumber { nearest, number });
        }
    }
    kept.sort_unstable_by_key(|entry| entry.nearest);
    kept
}

/// Fails if `sent` appears only as a rounded copy among the `kept` numbers, which are sorted.
fn check_one(sent: &Number<'_>, kept: &[KeptNumber<'_>]) -> Result<(), Malformed> {
    // A run that an `f64` cannot hold, or that only looks like a number, has no copy to compare.
    let Some(nearest) = sent.nearest() else { return Ok(()) };
    let mut copies = copies_of(nearest, kept);
    if copies.clone().any(|copy| copy.significant_digits().eq(sent.significant_digits())) {
        return Ok(());
    }
    // No copy has the same digits. That is fine for a fraction that became a float, which is expected to round.
    // It is an error if the client sent an integer, or if the copy is a `Decimal`, which is encoded as a string.
    match copies.find(|copy| sent.is_integer() || copy.begins_string) {
        Some(rounded) => {
            Err(Malformed::new(format!("{:.60} would be rounded to {}", sent.text, rounded.text)))
        }
        None => Ok(()),
    }
}

/// Returns the `kept` numbers whose nearest `f64` has these bits, whether they are rounded or not.
fn copies_of<'a>(
    nearest: u64,
    kept: &'a [KeptNumber<'a>],
) -> impl Iterator<Item = &'a Number<'a>> + Clone {
    let first = kept.partition_point(|entry| entry.nearest < nearest);
    let entries = kept[first..].iter().take_while(move |entry| entry.nearest == nearest);
    entries.map(|entry| &entry.number)
}
