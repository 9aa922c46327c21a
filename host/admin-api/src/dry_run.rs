//! The reports of the two ways to try a module before it is activated.
//!
//! A *dry run* activates the module on a copy of the state, and replays recent commands with it. The *check* precedes
//! each deployment, and gives its verdict. A dry run has the same verdict.
//!
//! # Routes
//!
//! `POST /v1/modules/HASH/check` (leader) checks an uploaded module. It takes the same body as the
//! request that activates a module, and returns a [`CheckReport`]. If the check of this module is already running, the
//! request waits for its result.
//!
//! `POST /v1/modules/dry-run[?mode=MODE][&argument-bytes=N][&wait-ms=M][&max-pause-ms=P][&deployment=true]` (leader)
//! takes the file of a module, and returns a [`DryRunReport`]. To pass an argument to the module's migration, append it to the file, and set
//! `argument-bytes` to its length. `wait-ms` is the time for the check of the data, and again for the comparison of calls:
//! 30,000 by default, and at most 240,000. `max-pause-ms` and `deployment` are as in an activation.

use std::fmt;

use quorate_schema::Change;
use serde::{Deserialize, Serialize};

use crate::{Objection, text};

/// The result of the check before an activation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct CheckReport {
    /// The verdict, with the objections that the request accepts. A long check answers early if it already has one that
    /// is not accepted, and may later find more.
    pub objections: Vec<Objection>,
    /// Changes that clients of the active module notice, the worst first.
    pub changes: Vec<Change>,
    /// Null if the activation keeps no data, if the migration fails, or if the module does not export
    /// `quorate_check_data`.
    pub data: Option<DataCheckReport>,
    /// Absent if the data was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<ExpectedPause>,
    /// True if the module would get stored data unchecked, because it does not export `quorate_check_data`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_check: bool,
    /// The conditions under which the data will refuse a rollback, or need consent for it. Each continues the sentence
    /// "this closes the way back". Absent if there are none, and in a rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closes_way_back: Vec<String>,
}

/// The time for which commands will wait, as measured on a copy of the data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedPause {
    pub milliseconds: u64,
    /// Number of log entries that migrate the data and fill the indexes.
    pub steps: u32,
}

/// Writes a phrase such as "about 2.5 s, in 3 steps".
impl fmt::Display for ExpectedPause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.milliseconds as f64 / 1000.0;
        let decimals = usize::from(seconds < 10.0);
        match self.steps {
            1 => write!(f, "about {seconds:.decimals$} s, in one step"),
            steps => write!(f, "about {seconds:.decimals$} s, in {steps} steps"),
        }
    }
}

/// The result of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DryRunReport {
    pub hash: String,
    pub name: String,
    pub version: String,
    /// The version of the module's data format.
    pub state_version: u32,
    /// Size of the module's file.
    pub bytes: u64,
    /// The number of pieces in which the file goes into the log.
    pub chunks: u32,
    /// Chunks that are not stored yet.
    pub chunks_missing: u32,
    /// Hash of the active module.
    pub active: Option<String>,
    /// Version of the active module.
    pub active_version: Option<String>,
    pub transition: Transition,
    /// As in [`CheckReport`].
    pub objections: Vec<Objection>,
    pub migration: Option<MigrationReport>,
    /// Null if the migration failed, or if the module does not export `quorate_check_data`.
    pub data_check: Option<DataCheckReport>,
    pub replay: Option<ReplayReport>,
    /// As in [`CheckReport`]. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
    /// As in [`CheckReport`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closes_way_back: Vec<String>,
}

/// The effect of an activation on the data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Transition {
    /// The module is active already.
    #[default]
    None,
    /// There is no data yet.
    Install,
    /// The state version is the same.
    Unchanged,
    /// The data is migrated to a later state version.
    Migrate,
    /// The data is migrated back to an earlier state version.
    MigrateDown,
    /// The data is deleted.
    Reinstall,
    // A name that this release does not know is kept as text, so that the report can still be read.
    #[serde(untagged)]
    Unknown(String),
}

/// The result of the migration, or of `quorate_init`, the export that a module runs when it is installed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MigrationReport {
    /// Index of the last log entry in the state that was copied.
    #[serde(with = "text")]
    pub as_of: u64,
    pub outcome: MigrationOutcome,
    /// The reason for the failure, and its location in the source of the module.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    pub milliseconds: f64,
    /// The time for which commands would wait, including that for the invariants.
    #[serde(default)]
    pub pause: ExpectedPause,
    /// The fuel that the module has used in all steps. Fuel measures executed instructions.
    #[serde(with = "text")]
    pub fuel: u64,
    /// The fuel of the costliest step.
    #[serde(default, with = "text")]
    pub step_fuel: u64,
    /// The limit of fuel for one step.
    #[serde(with = "text")]
    pub fuel_max: u64,
    /// Keys that the module looked up or scanned.
    #[serde(with = "text")]
    pub keys_read: u64,
    #[serde(with = "text")]
    pub keys_written: u64,
    #[serde(with = "text")]
    pub keys_deleted: u64,
    /// Size of the module's data. This field and the next three are null if counting took too long.
    #[serde(with = "text::option")]
    pub keys_before: Option<u64>,
    #[serde(with = "text::option")]
    pub bytes_before: Option<u64>,
    #[serde(with = "text::option")]
    pub keys_after: Option<u64>,
    #[serde(with = "text::option")]
    pub bytes_after: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MigrationOutcome {
    #[default]
    Success,
    /// The stable code of the reason, such as `module-data-unreadable`.
    #[serde(untagged)]
    Failed(String),
}

/// The result of the check of the data. It runs after the migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DataCheckReport {
    /// Number of values that the module decoded.
    #[serde(with = "text")]
    pub values: u64,
    /// The reason for refusing the module: the first value that it cannot decode, or else a summary of `changes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Stored collections that the new module does not declare. Their values were not decoded. At most 20.
    pub unlisted: Vec<String>,
    /// False if the decoding failed, or if the check took too long.
    pub complete: bool,
    /// The remedy for a value that cannot be decoded, for the module's programming language.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The invariants that were checked, and hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub invariants: Vec<String>,
    /// The objections that concern the data, and that the request has not accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<DataChange>,
    /// The data that is lost without consent, because the module lists it in `dropped`. These have no remedy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<Objection>,
    /// Remarks that need no consent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// An [`Objection`] that concerns the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataChange {
    /// The name of the objection.
    pub place: String,
    pub text: String,
    pub remedy: String,
}

impl DataCheckReport {
    /// Sets `changes` to the objections about the data that are not `accepted`, and summarises them in `error`.
    pub fn set_changes(&mut self, verdict: &[Objection], accepted: &[String]) {
        if self.unreadable().is_some() {
            return;
        }
        self.changes.clear();
        let mut summary = Vec::new();
        for objection in verdict {
            if objection.kind.concerns_data() && !objection.is_accepted(accepted) {
                summary.push(format!("{objection} ({})", objection.remedy));
                let Objection { name: place, text, remedy, .. } = objection.clone();
                self.changes.push(DataChange { place, text, remedy });
            }
        }
        self.error = if summary.is_empty() { None } else { Some(summary.join("; ")) };
    }

    /// Returns a line for each part of the data that is dropped, and then the warnings.
    pub fn remarks(&self) -> Vec<String> {
        let dropped = self.dropped.iter().map(|dropped| format!("dropped {dropped}"));
        dropped.chain(self.warnings.iter().cloned()).collect()
    }

    /// Returns the error if a value cannot be decoded. No consent overrides that.
    pub fn unreadable(&self) -> Option<&str> {
        self.error.as_deref().filter(|_| self.changes.is_empty())
    }
}

/// Compares the answers of the active module and the new one. A field named `was` belongs to the active module, and one
/// named `would` to the new one.
///
/// The replay starts from the newest *flush*, the state that the node has last written to disk, and applies the log
/// entries after it. To compare more answers, the dry run then *repeats* other recent commands and queries on the
/// newest state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ReplayReport {
    /// The first entry after the newest flush.
    #[serde(with = "text")]
    pub from: u64,
    /// The last entry that was replayed. Less than `from` if there was none.
    #[serde(with = "text")]
    pub to: u64,
    /// Number of replayed entries that have operations.
    pub entries: u64,
    /// Number of commands in these entries.
    pub commands: u64,
    /// The replay with the active module must reproduce the node's real state. This is the number of entries after
    /// which the hashes of both states were compared, and were equal.
    pub compared_hashes: u64,
    /// The first entry at which these hashes differed. If set, this node or the active module is not deterministic.
    #[serde(with = "text::option")]
    pub diverged_at: Option<u64>,
    /// True if all commands since the flush were replayed, and no hash differed from that of the node's real state.
    pub complete: bool,
    /// The reason why the replay is not complete. The commands since the flush are then repeated instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_because: Option<String>,
    /// The reason why some recent calls were not compared at all. If set, the dry run has not passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
    /// Number of commands from before the flush that were repeated on the newest state.
    pub repeated: u64,
    /// Number of recent queries that were repeated on the newest state.
    pub queries: u64,
    /// Number of timers and hooks that were compared.
    #[serde(default)]
    pub events: u64,
    /// Number of calls with a different answer, request or failure.
    pub differing: u64,
    /// The first few different answers, apart from fixed traps.
    pub differences: Vec<AnswerDifference>,
    /// The part of `differing` that are *fixed traps*: calls that trapped, or hooks and timers that failed, and that
    /// succeed with the new module.
    #[serde(default)]
    pub fixed: u64,
    /// The first few fixed traps.
    #[serde(default)]
    pub fixes: Vec<AnswerDifference>,
    /// Number of answers that only have new fields. They do not count as different.
    #[serde(default)]
    pub extended: u64,
    /// The first few answers with new fields.
    #[serde(default)]
    pub extensions: Vec<AnswerDifference>,
    /// This field and the next three are totals over the replayed entries, for each of the two modules.
    #[serde(with = "text")]
    pub fuel_was: u64,
    #[serde(with = "text")]
    pub fuel_would: u64,
    pub traps_was: u64,
    pub traps_would: u64,
}

/// The answers of both modules to one command or query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerDifference {
    /// The call that was answered: an operation as `INDEX:POSITION` in the log, a query as the module displays it, or
    /// the description of a timer or hook that has not run yet.
    pub to: String,
    /// The answer of the active module, as that module displays it, or else in hexadecimal.
    pub was: String,
    /// The answer of the new module.
    pub would: String,
}
