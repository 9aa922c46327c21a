//! The JSON with which a consumer reads a feed. `guest-sdk/src/store/feed/log.rs` has the stored records.
//!
//! A *feed query* is an ordinary query with the optional argument `after`, whose answer is a *page*:
//!
//! ```text
//! {"fills":{"trader":"ann","after":"7-1767225600000000"}}
//! {"events":[{"position":"9-1767225600000150","event":{"cents":5}}],"next":"9-1767225600000150"}
//! ```
//!
//! To *follow* a feed, a consumer repeats the query with the `next` of each page as `after`. It has read all events
//! once `next` equals `after`, and then waits until the answer changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

/// The argument of a feed query that has the consumer's position.
pub const AFTER: &str = "after";
/// As the argument [`AFTER`], this stands for the position of the newest event.
pub const NOW: &str = "now";

/// A page whose events are not decoded.
#[derive(Debug, Deserialize)]
pub struct RawPage<'a> {
    #[serde(borrow)]
    pub events: Vec<RawEvent<'a>>,
    pub next: &'a str,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RawEvent<'a> {
    /// Borrowed from the JSON, so it has no escaped character, and in particular no line break.
    pub position: &'a str,
    #[serde(borrow)]
    pub event: &'a RawValue,
}

/// Returns a feed query with `position` as its argument [`AFTER`]. Returns `None` unless `query` is `"name"` or
/// `{"name":{...}}`.
pub fn query_after(query: &[u8], position: &str) -> Option<String> {
    let (name, arguments) = match serde_json::from_slice::<String>(query) {
        Ok(name) => (name, RawValue::NULL),
        Err(_) => serde_json::from_slice::<BTreeMap<String, &RawValue>>(query).ok()?.pop_first()?,
    };
    let arguments = arguments_after(arguments.get().as_bytes(), position)?;
    Some(format!("{{{}:{arguments}}}", Value::String(name)))
}

/// As [`query_after`], for only the arguments of a query: an object, `null`, or no bytes.
pub fn arguments_after(arguments: &[u8], position: &str) -> Option<String> {
    let position = to_raw_value(position).ok()?;
    let given: Option<BTreeMap<String, &RawValue>> =
        if arguments.is_empty() { None } else { serde_json::from_slice(arguments).ok()? };
    let mut fields = given.unwrap_or_default();
    fields.insert(AFTER.to_owned(), &position);
    serde_json::to_string(&fields).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_replaces_only_its_own_argument() {
        let after = |query: &str| query_after(query.as_bytes(), "7-1");
        for query in [r#""all""#, r#"{"all":null}"#, r#"{"all":{}}"#, r#"{"all":{"after":"now"}}"#]
        {
            assert_eq!(after(query).as_deref(), Some(r#"{"all":{"after":"7-1"}}"#), "{query}");
        }
        assert_eq!(
            after(r#"{"of":{"id":123456789012345678901234567890}}"#).as_deref(),
            Some(r#"{"of":{"after":"7-1","id":123456789012345678901234567890}}"#)
        );
        for query in ["null", "{}", r#"{"get":5}"#] {
            assert_eq!(after(query), None, "{query}");
        }
    }
}
