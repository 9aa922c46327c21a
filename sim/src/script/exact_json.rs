//! A JSON value that keeps all digits of its integers. Scripts compare answers with it, because
//! `serde_json::Value` rounds integers beyond 64 bits, and would hide a difference.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, de};
use serde_json::Value;
use serde_json::value::RawValue;

#[derive(Debug, Clone)]
pub(super) enum ExactJson {
    /// The digits of an integer beyond 64 bits.
    LongInteger(String),
    /// Null, a boolean, a string, or any other number.
    Scalar(Value),
    List(Vec<Self>),
    Object(BTreeMap<String, Self>),
}

impl ExactJson {
    pub(super) const NULL: Self = Self::Scalar(Value::Null);
}

impl<'de> Deserialize<'de> for ExactJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(deserializer)?;
        let text = raw.get();
        let is_integer = || text.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
        // Parse a `Value` to learn what kind of JSON this is. That also refuses JSON that is nested too deeply for the
        // recursion below, where a list or an object is parsed again with exact items.
        let rounded: Value = serde_json::from_str(text).map_err(de::Error::custom)?;
        let exact = match rounded {
            Value::Array(_) => serde_json::from_str(text).map(Self::List),
            Value::Object(_) => serde_json::from_str(text).map(Self::Object),
            // serde_json makes a float of an integer that is too long. It does the same with `-0`, which is not long.
            Value::Number(number) if number.is_f64() && is_integer() && text != "-0" => {
                Ok(Self::LongInteger(text.to_owned()))
            }
            scalar => Ok(Self::Scalar(scalar)),
        };
        exact.map_err(de::Error::custom)
    }
}

impl PartialEq for ExactJson {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::LongInteger(left), Self::LongInteger(right)) => left == right,
            (Self::Scalar(left), Self::Scalar(right)) => left == right,
            (Self::List(left), Self::List(right)) => left == right,
            (Self::Object(left), Self::Object(right)) => left == right,
            // JavaScript writes the float 1e20 with all its zeros, so it looks like a long integer. The two are equal.
            (Self::LongInteger(digits), Self::Scalar(float))
            | (Self::Scalar(float), Self::LongInteger(digits)) => {
                float.as_f64().is_some_and(|float| float.to_string() == *digits)
            }
            _ => false,
        }
    }
}

impl fmt::Display for ExactJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LongInteger(digits) => f.write_str(digits),
            Self::Scalar(scalar) => scalar.fmt(f),
            Self::List(items) => {
                write!(f, "[{}]", items.iter().map(Self::to_string).collect::<Vec<_>>().join(","))
            }
            Self::Object(fields) => {
                let fields = fields.iter().map(|(name, value)| {
                    let quoted_name = Value::from(name.as_str());
                    format!("{quoted_name}:{value}")
                });
                write!(f, "{{{}}}", fields.collect::<Vec<_>>().join(","))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> ExactJson {
        serde_json::from_str(text).expect("valid JSON")
    }

    #[test]
    fn long_integers_are_compared_and_shown_with_all_digits() {
        let text = r#"{"a":[100000000000000000001,1.0],"b":"\n"}"#;
        assert_eq!(json(text).to_string(), text);
        assert_eq!(json(text), json(r#"{ "b": "\u000a", "a": [100000000000000000001, 1.00] }"#));
        assert_ne!(json(text), json(&text.replace("001,", "999,")));
        assert_ne!(json("-9223372036854775809"), json("-9223372036854775810"));
        assert_ne!(json("100000000000000000001"), json("1e20"));
        assert_eq!(json("100000000000000000000"), json("1e20"));
    }
}
