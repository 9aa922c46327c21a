//! Numbers and times as strings in JSON.
//!
//! Many JSON readers round large numbers, so ids and log indexes are strings. `#[serde(with =
//! "text")]` does this for a `u64`, and `#[serde(with = "text::option")]` for an optional one.

use std::time::{Duration, UNIX_EPOCH};

use humantime_serde::re::humantime::format_rfc3339_millis;
use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer, Serializer};

/// Formats microseconds since the Unix epoch as RFC 3339. A time after the year 9999 becomes the end of that year.
pub fn rfc3339(microseconds: u64) -> String {
    // The last microsecond of the year 9999.
    const MAX: u64 = 253_402_300_799_999_999;
    let since_epoch = Duration::from_micros(microseconds.min(MAX));
    format_rfc3339_millis(UNIX_EPOCH + since_epoch).to_string()
}

pub(crate) fn serialize<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

/// Numbers that may be absent: a string or null.
pub(crate) mod option {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        number: &Option<u64>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        number.map(|number| number.to_string()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<u64>, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        text.map(|text| text.parse()).transpose().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_beyond_the_format_are_capped() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(1_705_680_000_123_456), "2024-01-19T16:00:00.123Z");
        assert_eq!(rfc3339(u64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
