//! Types for the optional features. `bytes` adds `Bytes`. `chrono` lets dates and times be keys of collections, and
//! converts between `DateTime` and the cluster's `Timestamp`.
//!
//! Before a deployment, a node compares the stored types of the old and the new module. The calls of `meaning` and
//! `key_field` tell this comparison the name of a type. They do not change the decoded value.

#[cfg(feature = "bytes")]
pub(crate) mod bytes {
    use std::borrow::Cow;
    use std::ops::Deref;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

    use crate::store::migration::stored_type::meaning;
    use crate::store::{EncodeKey, Key};

    /// Bytes that JSON shows as a base64 string. A plain `Vec<u8>` would be a list of numbers.
    #[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct Bytes(pub Vec<u8>);

    impl From<Vec<u8>> for Bytes {
        fn from(bytes: Vec<u8>) -> Self {
            Self(bytes)
        }
    }

    impl Deref for Bytes {
        type Target = [u8];

        fn deref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Serialize for Bytes {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            if serializer.is_human_readable() {
                serializer.serialize_str(&STANDARD.encode(&self.0))
            } else {
                self.0.serialize(serializer)
            }
        }
    }

    impl<'de> Deserialize<'de> for Bytes {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            if !deserializer.is_human_readable() {
                return Vec::deserialize(deserializer).map(Self);
            }
            // Without the name `bytes`, this type would look like any other string.
            let bytes = STANDARD.decode(meaning("bytes", String::deserialize(deserializer))?);
            bytes.map(Self).map_err(|error| de::Error::custom(format!("not base64: {error}")))
        }
    }

    impl JsonSchema for Bytes {
        fn inline_schema() -> bool {
            true
        }

        fn schema_name() -> Cow<'static, str> {
            "Bytes".into()
        }

        fn json_schema(_: &mut SchemaGenerator) -> Schema {
            json_schema!({ "type": "string", "contentEncoding": "base64" })
        }
    }

    impl EncodeKey for Bytes {
        fn encode(&self, out: &mut Vec<u8>) {
            self.0.encode(out);
        }
    }

    impl Key for Bytes {
        fn decode(encoded: &mut &[u8]) -> Option<Self> {
            Vec::decode(encoded).map(Self)
        }

        // Names the type of each part of the key, so that a node can show such keys and search for them.
        fn __types() -> Vec<String> {
            Vec::<u8>::__types()
        }
    }
}

#[cfg(feature = "chrono")]
mod dates {
    use chrono::{DateTime, Datelike, NaiveDate, Utc};

    use crate::session::Timestamp;
    use crate::store::migration::stored::key_field;
    use crate::store::{EncodeKey, Key};

    /// A time beyond the range of `DateTime` becomes its maximum.
    impl From<Timestamp> for DateTime<Utc> {
        fn from(time: Timestamp) -> Self {
            let micros = i64::try_from(time.as_micros()).ok();
            micros.and_then(Self::from_timestamp_micros).unwrap_or(Self::MAX_UTC)
        }
    }

    /// A time before 1970 panics.
    impl From<DateTime<Utc>> for Timestamp {
        fn from(time: DateTime<Utc>) -> Self {
            let Ok(micros) = u64::try_from(time.timestamp_micros()) else {
                panic!(
                    "a Timestamp cannot hold {time}, which is before 1970: keep the DateTime or NaiveDate"
                );
            };
            Self::from_micros(micros)
        }
    }

    impl EncodeKey for NaiveDate {
        fn encode(&self, out: &mut Vec<u8>) {
            self.num_days_from_ce().encode(out);
        }
    }

    impl Key for NaiveDate {
        fn decode(encoded: &mut &[u8]) -> Option<Self> {
            key_field("date", || Self::from_num_days_from_ce_opt(i32::decode(encoded)?))
        }

        fn __types() -> Vec<String> {
            vec!["date".to_owned()]
        }
    }

    impl EncodeKey for DateTime<Utc> {
        fn encode(&self, out: &mut Vec<u8>) {
            (self.timestamp(), self.timestamp_subsec_nanos()).encode(out);
        }
    }

    impl Key for DateTime<Utc> {
        fn decode(encoded: &mut &[u8]) -> Option<Self> {
            key_field("date-time", || {
                let (seconds, nanos) = Key::decode(encoded)?;
                Self::from_timestamp(seconds, nanos)
            })
        }

        fn __types() -> Vec<String> {
            vec!["date-time".to_owned()]
        }
    }
}
