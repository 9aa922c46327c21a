//! Converts arguments, results and error fields to and from JSON, in code that is not generic over their types.
//!
//! For `fn book(cx, room: u32)`, `#[module]` generates a [`Field`] with the name `room`. Its [`ValueType`] has function
//! pointers that know the type `u32`. With them, the library decodes `{"room":7}`, and holds the 7 as a `Box<dyn Any>`.
//! The generated code that calls `book` gets the `u32` back with [`Values::take`].
//!
//! A *nested option*, such as `note: Option<Option<String>>`, needs extra care. Its author expects `None` for `{}`, and
//! `Some(None)` for `{"note":null}`, but serde writes both values as null.

use std::any::Any;
use std::fmt;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::ser::{Error as _, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::null::some_null;
use crate::codec::quick::Reader;
use crate::codec::{self, dropped_fields};

/// A type that can be a parameter, a result, or a field of an error.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent between a module and its clients",
    label = "needs `Serialize`, `Deserialize` and `JsonSchema`",
    note = "add `#[derive(Row, JsonSchema)]` to your type; `Row` stands for `Serialize` and `Deserialize`",
    note = "dates, decimals and bytes need the features `chrono`, `decimal` and `bytes` of quorate-guest",
    note = "a `quorate_guest::Sender` follows the context, in a function with the option `users`"
)]
pub trait Payload: Serialize + DeserializeOwned + JsonSchema + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + JsonSchema + Send + 'static> Payload for T {}

/// A value of any type.
pub type AnyValue = Box<dyn Any + Send>;

/// The message of a panic for a value of an unexpected type.
const SAME_TYPE: &str = "the macro puts the type of each value into the table";

/// Hides the type of a value.
pub fn erase<T: Any + Send>(value: T) -> AnyValue {
    Box::new(value)
}

/// The values of some fields, in the order of the fields.
#[derive(Debug)]
pub struct Values(std::vec::IntoIter<AnyValue>);

impl Values {
    pub(crate) fn new(values: Vec<AnyValue>) -> Self {
        Self(values.into_iter())
    }

    /// Returns the next value.
    ///
    /// # Panics
    /// If there is none, or if it has another type.
    pub fn take<T: Any>(&mut self) -> T {
        *self.0.next().and_then(|value| value.downcast().ok()).expect(SAME_TYPE)
    }
}

/// Function pointers that encode, decode and describe the values of one [`Payload`] type.
#[derive(Debug)]
pub struct ValueType {
    encode: fn(&dyn Any) -> serde_json::Result<String>,
    decode: fn(&str) -> serde_json::Result<AnyValue>,
    /// Decodes the next value with the quick codec.
    pub(super) read: fn(&mut Reader<'_>) -> Option<AnyValue>,
    /// Tells the two nulls of a nested option apart, by counting the `Some`s: 0 for `None`, and 1 for `Some(None)`.
    pub(super) count_options: fn(&dyn Any) -> u64,
    /// Returns a boxed `Some(None)` if the type is a nested option. For any other type, there is no result.
    pub(super) some_null: fn() -> Option<AnyValue>,
    /// Describes the type as text. `checks.rs` searches this text for nested options that would lose their null.
    #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
    pub(super) describe: fn() -> String,
    #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
    pub(crate) schema: fn(&mut schemars::SchemaGenerator) -> schemars::Schema,
}

impl ValueType {
    /// Returns the functions for a type that a module must also decode: a parameter, a message or an error's field.
    pub const fn of<T: Payload>() -> Self {
        Self {
            decode: |json| serde_json::from_str::<T>(json).map(erase),
            read: |reader| T::deserialize(reader).ok().map(erase),
            some_null: || some_null::<T>().map(erase),
            // `true` selects the form that the type has in a human-readable format, such as JSON.
            #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
            describe: || crate::store::migration::stored_type::describe::<T>(true),
            ..Self::of_result::<T>()
        }
    }

    /// Returns the functions for the type of a result. A module never decodes its results, so the decoder is left out
    /// when compiling to WebAssembly.
    pub const fn of_result<T: Payload>() -> Self {
        Self {
            encode: |value| codec::to_json_text(value.downcast_ref::<T>().expect(SAME_TYPE)),
            read: |_| None,
            #[cfg(target_arch = "wasm32")]
            decode: |_| Err(serde_json::Error::custom("not in a module")),
            #[cfg(not(target_arch = "wasm32"))]
            decode: |json| serde_json::from_str::<T>(json).map(erase),
            count_options: |value| {
                // `check_finite` walks the whole value, and counts each `Some` on the way.
                codec::check_finite(value.downcast_ref::<T>().expect(SAME_TYPE)).unwrap_or(0)
            },
            some_null: || None,
            #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
            describe: String::new,
            #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
            schema: schemars::SchemaGenerator::subschema_for::<T>,
        }
    }

    pub(crate) fn encode(&self, value: &dyn Any) -> serde_json::Result<String> {
        (self.encode)(value)
    }

    /// As [`Self::encode`], for JSON that becomes a part of other JSON.
    pub(crate) fn encode_raw(&self, value: &dyn Any) -> serde_json::Result<Box<RawValue>> {
        RawValue::from_string(self.encode(value)?)
    }

    /// Decodes a value. The error says why `json` is not of this type.
    pub(crate) fn decode(&self, json: &str) -> Result<AnyValue, String> {
        (self.decode)(json).map_err(|error| {
            // The position counts from the start of this value, which the client does not know.
            let position = format!(" at line {} column {}", error.line(), error.column());
            let reason = error.to_string();
            reason.strip_suffix(&position).unwrap_or(&reason).to_owned()
        })
    }

    /// Like [`Self::decode`], but also fails if `json` has a field that the type would silently ignore.
    pub(super) fn decode_whole(&self, json: &str) -> Result<AnyValue, String> {
        let value = self.decode(json)?;
        self.check_whole(json, &*value)?;
        Ok(value)
    }

    /// Fails if a field of `json` was ignored when `value` was decoded from it.
    pub(super) fn check_whole(&self, json: &str, value: &dyn Any) -> Result<(), String> {
        dropped_fields::refuse(json, &|| self.encode(value).ok(), &|json| self.reread(json))
    }

    /// Decodes `json` and encodes the value again, which shows what the type keeps of it.
    pub(crate) fn reread(&self, json: &str) -> Option<String> {
        self.encode(&*(self.decode)(json).ok()?).ok()
    }
}

/// A parameter of a function, or a field of an error.
#[derive(Debug)]
pub struct Field {
    /// The name in Rust and in JSON.
    pub name: &'static str,
    /// Earlier names of a parameter, which clients may still use.
    pub aliases: &'static [&'static str],
    /// The doc comment.
    pub description: &'static str,
    /// The type.
    pub ty: ValueType,
    /// Returns the value of `#[default]`.
    pub default: Option<fn() -> AnyValue>,
}

impl Field {
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.contains(&name)
    }

    /// Returns the value for an absent field: its default, or the `None` of an `Option`. Other fields are required.
    pub(super) fn when_absent(&self) -> Option<AnyValue> {
        self.default.map(|default| default()).or_else(|| (self.ty.decode)("null").ok())
    }
}

/// Decodes the values of `fields` with `decode`. `json_of(index)` returns the JSON of a field, unless it is absent.
pub(crate) fn decode_fields<'a>(
    fields: &[Field],
    json_of: &dyn Fn(usize) -> Option<&'a RawValue>,
    decode: fn(&ValueType, &str) -> Result<AnyValue, String>,
) -> Result<Vec<AnyValue>, String> {
    let decode_field = |(index, field): (usize, &Field)| {
        let name = field.name;
        match json_of(index) {
            Some(json) => {
                decode(&field.ty, json.get()).map_err(|why| format!("{why}, in the field `{name}`"))
            }
            None => field.when_absent().ok_or_else(|| format!("missing field `{name}`")),
        }
    };
    fields.iter().enumerate().map(decode_field).collect()
}

/// Fields and their values, which are serialized as an object.
pub(crate) struct FieldsJson<'a> {
    pub(crate) fields: &'a [Field],
    pub(crate) values: &'a [AnyValue],
    /// True if the receiver distinguishes null from an absent field, as a module does in its arguments.
    pub(crate) omits_nested_none: bool,
}

impl Serialize for FieldsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        for (field, value) in self.fields.iter().zip(self.values) {
            let json = field.ty.encode_raw(&**value).map_err(S::Error::custom)?;
            // Omit the `None` of a nested option, because the receiver would read its null as `Some(None)`.
            let is_left_out = self.omits_nested_none
                && json.get() == "null"
                && (field.ty.count_options)(&**value) == 0
                && (field.ty.some_null)().is_some();
            if !is_left_out {
                object.serialize_entry(field.name, &json)?;
            }
        }
        object.end()
    }
}

/// Formats names for an error message, as serde does: "expected one of `a`, `b`".
pub(super) struct Expected<I>(pub(super) I);

impl<I: Iterator<Item = &'static str> + Clone> fmt::Display for Expected<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = self.0.clone();
        let first = names.next();
        let has_more = names.clone().next().is_some();
        match first {
            None => f.write_str("there are none"),
            Some(only) if !has_more => write!(f, "expected `{only}`"),
            Some(first) => {
                write!(f, "expected one of `{first}`")?;
                names.try_for_each(|name| write!(f, ", `{name}`"))
            }
        }
    }
}
