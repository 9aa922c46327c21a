//! Errors with a name and fields, and their payload (docs/internals/module-abi.md).
//!
//! A client receives such an error as `{"error":"sold-out","message":"..","fields":{..}}`. The payload of any other
//! error is just its message.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::Error;
use crate::codec;
use crate::functions::{AnyValue, ErrorVariant, FieldsJson, ValueType, Values, decode_fields};
use crate::isolation::keep_fields;

/// An enum of errors. Implement it with [`#[derive(ModuleError)]`](crate::ModuleError).
#[diagnostic::on_unimplemented(note = "add `#[derive(ModuleError)]` to `{Self}`")]
pub trait NamedError: fmt::Display + Sized {
    /// The name, code and fields of each variant, in the order of the source.
    #[doc(hidden)]
    const VARIANTS: &'static [ErrorVariant];

    /// Returns the index of the variant, and its fields.
    #[doc(hidden)]
    fn split(self) -> (usize, Vec<AnyValue>);

    /// The reverse of `split`.
    #[doc(hidden)]
    fn join(index: usize, values: &mut Values) -> Self;
}

/// The parts that only a named error has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Details {
    name: String,
    /// A JSON object.
    fields: String,
}

keep_fields!(Details { name, fields });

/// The payload of a named error.
#[derive(Deserialize)]
struct ErrorJson<'a> {
    error: &'a str,
    message: String,
    #[serde(borrow)]
    fields: &'a RawValue,
}

impl Error {
    /// Converts an error of the module. `From` does the same.
    pub fn from_named<E: NamedError>(error: E) -> Self {
        let message = error.to_string();
        let (index, values) = error.split();
        Self::of_variant(&E::VARIANTS[index], message, &values)
    }

    /// Builds the error from the type-erased values of the variant's fields. If one of them has no JSON, the result is
    /// an error that says so instead.
    fn of_variant(variant: &ErrorVariant, message: String, values: &[AnyValue]) -> Self {
        match serde_json::to_string(&FieldsJson {
            fields: variant.fields,
            values,
            omits_nested_none: false,
        }) {
            Ok(fields) => {
                let details = Details { name: variant.name.to_owned(), fields };
                Self { code: variant.code, message, details: Some(Box::new(details)) }
            }
            Err(error) => codec::not_json(&error),
        }
    }

    /// Returns this error as a variant of `E`. `None` if no variant has its code, or if the fields do not fit.
    pub fn to_named<E: NamedError>(&self) -> Option<E> {
        let index = E::VARIANTS.iter().position(|variant| variant.code == self.code)?;
        // An error without details has no fields, but may still match a variant that needs none.
        let json = self.details.as_ref().map_or("{}", |details| &details.fields);
        let json: BTreeMap<&str, &RawValue> = serde_json::from_str(json).ok()?;
        let fields = E::VARIANTS[index].fields;
        let json_of = |field: usize| json.get(fields[field].name).copied();
        let values = decode_fields(fields, &json_of, ValueType::decode).ok()?;
        Some(E::join(index, &mut Values::new(values)))
    }

    /// Returns the name of a [`NamedError`], such as `insufficient-funds`.
    pub fn name(&self) -> Option<&str> {
        self.details.as_ref().map(|details| &*details.name)
    }

    /// Decodes an error that a client has received.
    pub fn from_payload(code: u32, payload: &[u8]) -> Self {
        match serde_json::from_slice(payload) {
            // serde would also read an array as this struct, but that is a plain message.
            Ok(ErrorJson { error, message, fields }) if payload.starts_with(b"{") => {
                let details = Details { name: error.to_owned(), fields: fields.get().to_owned() };
                Self { code, message, details: Some(Box::new(details)) }
            }
            // `reserved` accepts any code, unlike `new`.
            _ => Self::reserved(code, String::from_utf8_lossy(payload)),
        }
    }

    /// Returns the payload that a client receives if a command or query fails with this error.
    pub fn into_payload(self) -> String {
        let Some(details) = self.details else { return self.message };
        let message = serde_json::to_string(&self.message).expect("a string has JSON");
        let Details { name, fields } = *details;
        format!(r#"{{"error":"{name}","message":{message},"fields":{fields}}}"#)
    }
}
