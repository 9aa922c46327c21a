//! Finds the changes between two versions of a module that clients notice.
//!
//! The new module must accept everything that clients send to the old one, and may return only what
//! the clients of the old one understand. So each payload is checked in the [`direction`] in which it
//! travels. Clients use JSON or the module's *codec*, its own encoding such as Postcard, so both
//! encodings must stay compatible.
//!
//! There are two sources of evidence. [`comparison`] compares the types in the two schemas. [`round_trip`]
//! runs examples through the code of both modules, which shows what a schema leaves out.
//!
//! The check also covers who may call each function ([`access`]), the messages between services ([`services`]), the
//! [`requests`] to sessions, and the jobs of workers.

mod access;
mod comparison;
mod direction;
pub(crate) mod examples;
mod fingerprint;
mod requests;
mod round_trip;
mod services;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::comparison::{Comparison, Reader};
use self::direction::Direction;
pub use self::round_trip::Converter;
use crate::ambiguous_keys::AmbiguousKey;
use crate::payload_kind::CALL_KINDS;
use crate::{Schema, Type};

/// Effect of a change on the clients of the old module. The worst effect sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Impact {
    /// Some calls fail, or clients do not understand the result.
    Breaks,
    /// Some clients may fail at a single value, such as a result with a new variant.
    MayBreak,
    Safe,
}

/// A change that clients notice. The admin API and the CLI show it in this JSON form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Change {
    pub impact: Impact,
    /// The part of the interface that has changed, such as `command set`.
    pub place: String,
    /// Continues the sentence that `place` begins, such as `is gone`.
    pub text: String,
    /// True if users or visitors can newly call the function.
    #[serde(default)]
    pub opens_access: bool,
    /// True if a partition key changes, so that calls would look for stored data in the wrong partition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub misplaces_data: bool,
}

impl Change {
    /// Returns a warning about a key that the active module has too, and that a split would refuse.
    pub fn of_inherited_key(key: &AmbiguousKey) -> Self {
        let place = "on several partitions:".to_owned();
        let text = key.to_string();
        Self { impact: Impact::MayBreak, place, text, opens_access: false, misplaces_data: false }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let impact = match self.impact {
            Impact::Breaks => "breaks",
            Impact::MayBreak => "may break",
            Impact::Safe => "safe",
        };
        write!(f, "{impact:9}  {:24}  {}", self.place, self.text)
    }
}

/// The codec, schema and conversions of one version of a module.
#[derive(Clone, Copy)]
pub struct Interface<'a> {
    /// Name of the codec in the manifest.
    pub codec: &'a str,
    pub schema: Option<&'a Schema>,
    /// Runs the module's code. Without it, the check is stricter: it knows only the aliases that the schema declares,
    /// and it cannot confirm that a binary codec still reads a changed type.
    pub converter: Option<&'a dyn Converter>,
}

impl fmt::Debug for Interface<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interface").field("codec", &self.codec).finish_non_exhaustive()
    }
}

impl Interface<'_> {
    /// Returns the changes from this version to `new`, the worst first. Unless both versions have a
    /// schema, only the codecs are compared.
    pub fn changes_to(&self, new: &Self) -> Vec<Change> {
        self.changes(new, Impact::Breaks)
    }

    /// Like [`Self::changes_to`], for a rollback. Clients have known the requests of `previous` before, so a kind of
    /// request that returns does not close the way back.
    pub fn changes_back_to(&self, previous: &Self) -> Vec<Change> {
        self.changes(previous, Impact::MayBreak)
    }

    fn changes(&self, new: &Self, of_unreadable_request: Impact) -> Vec<Change> {
        let mut changes = Changes::default();
        if self.codec != new.codec {
            let text = format!("is {} instead of {}", new.codec, self.codec);
            changes.add("codec", "", Finding::breaks(text));
        }
        if let (Some(old_schema), Some(new_schema)) = (self.schema, new.schema) {
            let is_binary = self.codec == new.codec && self.codec != "json";
            let to_module = Direction {
                sender: old_schema,
                receiver: new_schema,
                sender_code: self.converter,
                receiver_code: new.converter,
                is_binary,
                comparison: Comparison::new(old_schema, new_schema, Reader::Module),
            };
            let to_clients = Direction {
                sender: new_schema,
                receiver: old_schema,
                sender_code: new.converter,
                receiver_code: self.converter,
                is_binary,
                comparison: Comparison::new(new_schema, old_schema, Reader::Client),
            };
            // Commands and queries travel to the module, and their results travel back.
            for kind in CALL_KINDS {
                let calls = to_module.compare_payloads(kind, &mut changes);
                to_clients.compare_results(kind, &calls, &mut changes);
            }
            requests::compare(&to_module, &to_clients, of_unreadable_request, &mut changes);
            to_clients.compare_errors(&mut changes);
            services::compare_messages(old_schema, new_schema, &mut changes);
            compare_jobs(&to_module, &to_clients, &mut changes);
        }
        changes.list.sort_by_key(|change| change.impact);
        changes.list
    }
}

/// Workers, the programs that do a module's jobs, are clients too. They receive the payloads of jobs, and send the
/// results.
fn compare_jobs<'a>(to_module: &Direction<'a>, to_clients: &Direction<'a>, changes: &mut Changes) {
    let old_schema = to_module.sender;
    let new_schema = to_module.receiver;
    for (name, old) in &old_schema.jobs {
        let Some(new) = new_schema.jobs.get(name) else {
            changes.add("jobs", name, Finding::breaks("are gone"));
            continue;
        };
        changes.add("jobs", name, to_clients.comparison.check(&new.payload, &old.payload));
        // A module that expects no result ignores the worker's result.
        if new.result != Type::Null {
            changes.add("result of", name, to_module.comparison.check(&old.result, &new.result));
        }
    }
}

/// The result of one check. It becomes a [`Change`] together with the name of the part that was checked.
struct Finding {
    impact: Impact,
    text: String,
    /// More callers reach a function than before.
    opens_access: bool,
}

impl Finding {
    fn new(impact: Impact, text: impl Into<String>) -> Self {
        Self { impact, text: text.into(), opens_access: false }
    }

    fn breaks(text: impl Into<String>) -> Self {
        Self::new(Impact::Breaks, text)
    }

    fn may_break(text: impl Into<String>) -> Self {
        Self::new(Impact::MayBreak, text)
    }

    fn safe(text: impl Into<String>) -> Self {
        Self::new(Impact::Safe, text)
    }

    /// Returns the same finding, with `prefix` before its text.
    fn with_prefix(self, prefix: &str) -> Self {
        Self { text: format!("{prefix}{}", self.text), ..self }
    }

    /// Returns the finding with the worse impact, or the first one if the impacts are equal.
    fn worse(first: Option<Self>, second: Option<Self>) -> Option<Self> {
        [first, second].into_iter().flatten().min_by_key(|finding| finding.impact)
    }
}

/// The changes that the checks have found so far.
#[derive(Default)]
struct Changes {
    list: Vec<Change>,
}

impl Changes {
    /// Adds a finding, if there is one, for a part such as the `command` with the name `set`. The
    /// name is empty for a part that has none.
    fn add(&mut self, noun: &str, name: &str, finding: impl Into<Option<Finding>>) {
        let Some(Finding { impact, text, opens_access }) = finding.into() else { return };
        let place = format!("{noun} {name}").trim_end().to_owned();
        self.list.push(Change { impact, place, text, opens_access, misplaces_data: false });
    }
}

#[cfg(test)]
mod changes_test;
