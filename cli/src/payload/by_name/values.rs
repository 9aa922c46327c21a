//! Converts one value from the command line to JSON, according to its type. A string needs no quotes, and lists and
//! objects are written as JSON.
//!
//! Results are raw JSON, because `serde_json::Value` would round long numbers.

use quorate_schema::{Schema, Type};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

/// Maximum depth to which `has_null` searches nested variants. Without a limit, a recursive type would loop forever.
const NESTED_VARIANTS_MAX: usize = 4;

/// Returns `None` if `text` is not a value of this type. The word `null` is JSON null if the type allows that, and
/// otherwise a string.
pub(super) fn parse_value(schema: &Schema, ty: &Type, text: &str) -> Option<Box<RawValue>> {
    // A time such as `2020-01-02T03:04:05Z` is passed on as a string, unchecked. The module parses it, and reports any
    // mistake. The dash after four characters tells it from a plain number.
    let begins_with_year = text.get(4..5) == Some("-");
    if begins_with_year && schema.is_timestamp(ty) {
        return Some(raw_json(text));
    }
    if text == "null" && has_null(schema, ty, 0) {
        return Some(raw_json(&()));
    }
    match schema.resolve(ty) {
        Type::Text(_) => Some(raw_json(text)),
        Type::Constant(constant) if constant == text => Some(raw_json(text)),
        Type::Constant(_) | Type::Null => None,
        Type::Boolean => text.parse::<bool>().ok().map(|value| raw_json(&value)),
        Type::Integer { min, max, .. } => parse_integer(text, *min, *max),
        Type::Number(_) => parse_json(text, |first| first == '-' || first.is_ascii_digit()),
        Type::OneOf(variants) => {
            variants.iter().find_map(|variant| parse_value(schema, &variant.ty, text))
        }
        Type::Any | Type::Optional(_) | Type::Enum(_) | Type::Named(_) | Type::All(_) => {
            serde_json::from_str(text).ok()
        }
        Type::List(..) | Type::Tuple(_) => parse_json(text, |first| first == '['),
        Type::Map(..) | Type::Object(_) => parse_json(text, |first| first == '{'),
    }
}

pub(super) fn raw_json(value: &(impl Serialize + ?Sized)) -> Box<RawValue> {
    to_raw_value(value).expect("the value can be written as JSON")
}

fn parse_integer(text: &str, min: i128, max: i128) -> Option<Box<RawValue>> {
    if max > i128::from(u64::MAX) {
        return parse_wide_integer(text, min);
    }
    let number: i128 = text.parse().ok()?;
    if (min..=max).contains(&number) { Some(raw_json(&number)) } else { None }
}

/// Parses an `i128` or a `u128`.
///
/// [`Type`] caps the range of these types at 126 bits, so a valid number can lie outside its bounds. The check of the
/// range is therefore left to the module.
fn parse_wide_integer(text: &str, min: i128) -> Option<Box<RawValue>> {
    match text.parse::<i128>() {
        // The cap does not affect a `min` of 0 or more, so this can refuse -1 for a `u128`.
        Ok(number) if min >= 0 && number < min => None,
        Ok(number) => Some(raw_json(&number)),
        Err(_) => text.parse::<u128>().ok().map(|number| raw_json(&number)),
    }
}

/// Accepts any JSON whose first character shows the right kind of value.
fn parse_json(text: &str, is_right_start: fn(char) -> bool) -> Option<Box<RawValue>> {
    let json: Box<RawValue> = serde_json::from_str(text).ok()?;
    if json.get().starts_with(is_right_start) { Some(json) } else { None }
}

/// Returns true if null is a value of this type. `depth` is the number of variants around it.
fn has_null(schema: &Schema, ty: &Type, depth: usize) -> bool {
    match schema.resolve(ty) {
        Type::OneOf(variants) if depth < NESTED_VARIANTS_MAX => {
            variants.iter().any(|variant| has_null(schema, &variant.ty, depth + 1))
        }
        other => *other == Type::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{KV, schema_of};
    use super::*;

    #[test]
    fn numbers_keep_all_their_digits() {
        let schema = schema_of(KV);
        // Any range beyond 64 bits stands for an integer of 128 bits.
        let wide = Type::Integer { min: -(1 << 125), max: 1 << 125, is_usize: false };
        for (ty, text) in [
            (&wide, i128::MIN.to_string()),
            (&wide, u128::MAX.to_string()),
            (
                &Type::List(Box::new(wide.clone()), Default::default()),
                "[18455751272964304953]".to_owned(),
            ),
            (&Type::Number(Default::default()), "0.30000000000000000001".to_owned()),
        ] {
            assert_eq!(parse_value(&schema, ty, &text).expect("it is valid").get(), text);
        }
    }
}
