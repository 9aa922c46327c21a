//! Keeps the admin API compatible with CLIs and nodes of older releases.
//!
//! - Release 0.1.0 had other names for some paths and fields. A renamed field is written under both names, and read
//!   under either.
//! - Nodes of 0.1.3 and older report some facts only in a sentence. Only this file looks at the words of a sentence.
//!
//! A type with a renamed field has `#[serde(remote = "Self")]`. Serde then derives plain functions `serialize` and
//! `deserialize` instead of the traits. The macros here implement the traits on top of these functions.
//!
//! docs/internals/admin.md lists the deprecated paths and fields.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::{Map, Value, json};

use crate::{
    AnswerDifference, DryRunReport, LimitInfo, MigrationOutcome, ModuleActivation, ModuleOverview,
    ReplayReport, Status,
};

/// Old name of `/v1/payloads/convert`.
pub const VIEW_PATH: &str = "/v1/view";
/// Old name of `/v1/modules/dry-run`.
pub const PLAN_PATH: &str = "/v1/modules/plan";
/// In release 0.1.0, this path skipped an operation on a running node. Now it always refuses.
pub const SKIP_PATH: &str = "/v1/repair/skip";

/// Returns true if the note on a member says that it takes a *seat*, a stable position in the cluster. Stands in for
/// `MemberStatus::state`, which nodes of 0.1.3 and older do not send.
pub(crate) fn is_note_about_seat(note: &str) -> bool {
    note.starts_with("seat ")
}

/// As [`is_note_about_seat`], for a *spare*: a learner that has caught up, and waits for a vote.
pub(crate) fn is_note_about_spare(note: &str) -> bool {
    note.starts_with("spare")
}

/// Returns why a node belongs to no cluster. Stands in for `Health::obstacle`, which nodes of 0.1.3 and older do not
/// send.
pub(crate) fn obstacle_in_problem(problem: &str) -> Option<&str> {
    problem.strip_prefix("the node is not part of a cluster yet: ")
}

/// Implements `Serialize`, so that each renamed field is written under both names.
#[macro_export]
#[doc(hidden)]
macro_rules! write_old_names {
    ($type:ty, $($new:literal was $old:literal),+) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                // Makes the derived plain function, which writes only the new names, usable as a `Serialize`.
                struct Current<'a>(&'a $type);
                impl serde::Serialize for Current<'_> {
                    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                        <$type>::serialize(self.0, to)
                    }
                }
                $crate::compat::serialize(Current(self), &[$(($new, $old)),+], serializer)
            }
        }
    };
}

/// Implements `Serialize` like `write_old_names!`, and a `Deserialize` that accepts either name or both.
macro_rules! old_names {
    ($type:ty, $($new:literal was $old:literal),+) => {
        write_old_names!($type, $($new was $old),+);

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut fields = Map::deserialize(deserializer)?;
                $(if let Some(value) = fields.remove($old) {
                    fields.entry($new).or_insert(value);
                })+
                // This does not recurse: it calls the plain function that serde derives for `remote = "Self"`.
                Self::deserialize(Value::Object(fields)).map_err(D::Error::custom)
            }
        }
    };
}

old_names!(Status, "consistency-check" was "checkpoint");
old_names!(LimitInfo, "min" was "least", "max" was "most");
old_names!(ModuleOverview, "active" was "in-force");
old_names!(ModuleActivation, "activation-kind" was "manner");
old_names!(
    DryRunReport,
    "active" was "in-force", "active-version" was "in-force-version", "transition" was "way"
);
old_names!(ReplayReport, "diverged-at" was "unfaithful", "stopped-because" was "cut");

/// Writes the fields of `current` in their order, and then each renamed field again under its old name. `renamed` has
/// pairs of a new name and an old name.
#[doc(hidden)]
pub fn serialize<S: Serializer>(
    current: impl Serialize,
    renamed: &[(&str, &str)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Both<T> {
        #[serde(flatten)]
        current: T,
        #[serde(flatten)]
        old: Map<String, Value>,
    }
    let fields = serde_json::to_value(&current).map_err(ser::Error::custom)?;
    let mut old = Map::new();
    for &(new_name, old_name) in renamed {
        if let Some(value) = fields.get(new_name) {
            old.insert(old_name.to_owned(), value.clone());
        }
    }
    Both { current, old }.serialize(serializer)
}

/// For the difference of a command, also writes `index` and `position`, which release 0.1.0 reads instead of `to`.
impl Serialize for AnswerDifference {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = json!({ "to": self.to, "was": self.was, "would": self.would });
        if let Some(command) = logged_command(self) {
            fields["index"] = command.index.to_string().into();
            fields["position"] = command.position.into();
        }
        fields.serialize(serializer)
    }
}

struct LoggedCommand {
    /// Index of the log entry.
    index: u64,
    /// Position of the command among the operations of that entry.
    position: u32,
}

/// Returns the command whose answer differs, or `None` if the difference is that of a query.
fn logged_command(difference: &AnswerDifference) -> Option<LoggedCommand> {
    // For a command, `to` is `INDEX:POSITION`. For a query, it is the text of the query.
    let (index, position) = difference.to.split_once(':')?;
    Some(LoggedCommand { index: index.parse().ok()?, position: position.parse().ok()? })
}

/// Turns the report of a dry run into the response of [`PLAN_PATH`]. Release 0.1.0 needs a log position in each
/// difference, so those of queries are dropped. That release also looks for a failure only in the outcome of the
/// migration, so an error of the data check is moved there.
pub fn into_plan(mut report: DryRunReport) -> DryRunReport {
    if let Some(replay) = &mut report.replay {
        replay.differences.retain(|difference| logged_command(difference).is_some());
    }
    if let Some(migration) = &mut report.migration {
        let failed = |slug: &str| MigrationOutcome::Failed(slug.to_owned());
        // Release 0.1.0 knows this failure under its old code.
        if migration.outcome == failed("module-dry-run-unfinished") {
            migration.outcome = failed("module-plan-unfinished");
        }
        if let Some(error) = report.data_check.as_ref().and_then(|check| check.error.as_ref()) {
            migration.outcome = failed("module-data-unreadable");
            migration.message = Some(format!("the new module cannot read the data: {error}"));
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DataCheckReport, MigrationReport};

    #[test]
    fn plan_shows_commands_with_their_place_and_unreadable_data_as_a_failure() {
        let difference = |to: &str| AnswerDifference { to: to.to_owned(), ..Default::default() };
        let differences = vec![difference("1003:4"), difference(r#"{"get":1}"#)];
        let error = Some("no field".to_owned());
        let report = DryRunReport {
            migration: Some(MigrationReport::default()),
            data_check: Some(DataCheckReport { error, ..Default::default() }),
            replay: Some(ReplayReport { differing: 2, differences, ..Default::default() }),
            ..Default::default()
        };
        let plan = json!(into_plan(report));
        assert_eq!(plan["migration"]["outcome"], "module-data-unreadable");
        assert_eq!(plan["replay"]["differing"], 2);
        assert_eq!(
            plan["replay"]["differences"],
            json!([{ "to": "1003:4", "index": "1003", "position": 4, "was": "", "would": "" }])
        );
    }
}
