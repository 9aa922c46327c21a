//! The JSON of the admin API. The node and the CLI share these types.
//!
//! docs/internals/admin.md lists the routes, and the rights that they need. Each file of this crate specifies its own
//! routes in its top comment. A test writes these comments, and those of the types, to docs/internals/admin-json.md. So
//! doc comments speak only of the JSON, and remarks on the Rust code are plain comments.
//!
//! `with = "text"` writes a number as a string, because many JSON readers round large numbers.
//!
//! The CLI and the node may be of different releases. So a new field always has a default. A request leaves out fields
//! that have their default, because a node refuses fields that it does not know. A reader of a response ignores unknown
//! fields. An enum in a response has a variant `Unknown`, for the values of later releases.
//!
//! This crate is internal: its API may change in any release.

mod access;
mod application;
mod backup;
mod corrections;
mod dry_run;
mod entries;
mod errors;
mod limits;
#[cfg(test)]
mod manual_test;
mod members;
mod modules;
mod objections;
mod offer;
mod pauses;
mod payloads;
mod rollbacks;
mod service;
mod sessions;
mod snapshots;
mod split;
mod status;
mod text;

use std::fmt;

pub use access::*;
pub use application::*;
pub use backup::*;
pub use corrections::*;
pub use dry_run::*;
pub use entries::*;
pub use errors::*;
pub use limits::*;
pub use members::*;
pub use modules::*;
pub use objections::*;
pub use offer::*;
pub use pauses::*;
pub use payloads::*;
pub use quorate_schema::{exact_rfc3339, rfc3339};
pub use service::*;
pub use sessions::*;
pub use snapshots::*;
pub use split::*;
pub use status::*;

/// Displays each variant of these enums as its name in JSON.
macro_rules! display_as_in_json {
    ($($type:ty),+) => {
        $(impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                // A `Formatter` is also a serde serializer, which writes the name of a variant without quotes.
                serde::Serialize::serialize(self, f)
            }
        })+
    };
}

display_as_in_json!(ActivationKindInfo, KeptReadiness, LineLevel, MigrationOutcome, Role);

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn value_of_a_later_release_is_shown_and_passed_on() {
        for (name, expected) in [
            ("loaded-when-needed", KeptReadiness::LoadedWhenNeeded),
            ("evicted", KeptReadiness::Unknown("evicted".to_owned())),
        ] {
            assert_eq!(from_value(json!(name)).ok().as_ref(), Some(&expected));
            assert_eq!((expected.to_string(), json!(expected)), (name.to_owned(), json!(name)));
        }
    }
}
