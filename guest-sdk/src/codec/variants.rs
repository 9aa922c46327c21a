//! Tells an unknown variant of an enum from a known variant with unreadable content.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, IgnoredAny};

/// Returns true if `json` is `"name"` or `{"name":content}`, and the enum `T` has no such variant or alias.
pub(super) fn is_unknown<T: DeserializeOwned>(json: &[u8]) -> bool {
    let Some(name) = variant_name(json) else { return false };
    // Decode only the name, so that an enum inside the content cannot cause the error.
    matches!(T::deserialize(StrDeserializer::new(&name)), Err(NameError::UnknownVariant))
}

fn variant_name(json: &[u8]) -> Option<String> {
    match serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(json) {
        Ok(object) if object.len() == 1 => object.into_keys().next(),
        _ => serde_json::from_slice(json).ok(),
    }
}

#[derive(Debug)]
enum NameError {
    UnknownVariant,
    Other,
}

impl de::Error for NameError {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }

    fn unknown_variant(_: &str, _: &'static [&'static str]) -> Self {
        Self::UnknownVariant
    }
}

impl fmt::Display for NameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl std::error::Error for NameError {}
