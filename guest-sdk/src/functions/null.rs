//! Tells null from absence, in an `Option` of a type that has null itself.

use serde::de::value::{Error, UnitDeserializer};
use serde::de::{DeserializeOwned, Error as _, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

/// Reads a field that the JSON has as `Some`, also if it is null. serde would read null as `None`.
///
/// A parameter of the type `Option<Option<T>>` does not need this, but a field of a struct does.
///
/// ```
/// # use quorate_guest::prelude::*;
/// #[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
/// struct Patch {
///     #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "quorate_guest::present")]
///     note: Option<Option<String>>,
/// }
///
/// assert_eq!(Json::decode(br#"{"note":null}"#), Ok(Patch { note: Some(None) }));
/// assert_eq!(Json::decode(b"{}"), Ok(Patch { note: None }));
/// ```
///
/// # Errors
/// The field is not a `T`.
pub fn present<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    T::deserialize(deserializer).map(Some)
}

/// Returns `Some` of null, if `T` is an `Option` that has such a value.
pub(super) fn some_null<T: DeserializeOwned>() -> Option<T> {
    T::deserialize(SomeNull).ok()
}

struct SomeNull;

impl<'de> Deserializer<'de> for SomeNull {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("not an option"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(UnitDeserializer::new())
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
