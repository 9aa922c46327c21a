//! Reads a timestamp, which JSON may give as a number or as text.

use std::any::type_name;
use std::cell::Cell;
use std::fmt;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

use crate::calendar::parse_time;
use crate::store::stored_type::meaning;

thread_local! {
    static IS_STORED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `read`, in which a timestamp is only a number, as the store has it.
#[inline]
pub(crate) fn as_stored<T>(read: impl FnOnce() -> T) -> T {
    struct Restore(bool);

    impl Drop for Restore {
        fn drop(&mut self) {
            IS_STORED.set(self.0);
        }
    }

    let _restore = Restore(IS_STORED.replace(true));
    read()
}

/// Returns microseconds since 1970.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    if IS_STORED.get() || !deserializer.is_human_readable() {
        return meaning("timestamp", u64::deserialize(deserializer));
    }
    deserializer.deserialize_any(TimeVisitor { deserializer: type_name::<D>() })
}

struct TimeVisitor {
    /// serde tells only by the name of this type where the value stands.
    deserializer: &'static str,
}

impl Visitor<'_> for TimeVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a time such as 2020-01-02T03:04:05Z, or microseconds since 1970")
    }

    fn visit_u64<E: Error>(self, micros: u64) -> Result<u64, E> {
        Ok(micros)
    }

    fn visit_i64<E: Error>(self, micros: i64) -> Result<u64, E> {
        micros.try_into().map_err(|_| E::invalid_value(Unexpected::Signed(micros), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        match text.parse() {
            // JSON quotes the number in the key of a map.
            Ok(micros) if self.deserializer.contains("MapKey") => Ok(micros),
            // In an untagged enum, the text may belong to another variant.
            _ if self.deserializer.contains("ContentRef") => {
                Err(E::invalid_type(Unexpected::Str(text), &"microseconds since 1970"))
            }
            _ => parse_time(text)
                .map_err(|expected| E::invalid_value(Unexpected::Str(text), &expected)),
        }
    }
}
