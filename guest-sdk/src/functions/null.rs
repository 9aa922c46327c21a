//! Tells a JSON field that is `null` from one that is absent.
//!
//! In an `Option<Option<T>>`, authors expect `None` for an absent field, and `Some(None)` for `null`.
//! By default, serde reads both as `None`.

use serde::de::value::{Error, UnitDeserializer};
use serde::de::{DeserializeOwned, Error as _, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

/// Reads a field that is present in the JSON as `Some`, even if it is null. serde would read null as `None`.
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

/// If `T` is an `Option` of a type that accepts null, returns the `T` that holds this null, such as
/// `Some(None)`. Returns `None` for any other type.
pub(super) fn some_null<T: DeserializeOwned>() -> Option<T> {
    T::deserialize(SomeNull).ok()
}

/// A deserializer whose only value is `Some(null)`, which JSON cannot express.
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
