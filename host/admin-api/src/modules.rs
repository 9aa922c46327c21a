//! The JSON of `/v1/modules`: the stored modules, their activations, and the lines that they log.
//!
//! A module is identified by the hash of its file, which is stored in *chunks*. An *activation* is the log entry from
//! which a module runs. A module's *state version* is the version of its data format.
//!
//! # Deploy a module
//!
//! 1. Send the file to `POST /v1/modules` (leader), which returns its hash in an [`UploadedModuleInfo`]. If you repeat
//!    the request, only missing chunks are stored.
//! 2. Send [`ActivationOptions`] to `POST /v1/modules/HASH/activate` (leader), which returns an
//!    [`ActivatedModuleInfo`]:
//!
//! ```text
//! {"mode":"auto","expected":"3f2a...","force":false,"wait-ms":1000,"argument":"00ff"}
//! ```
//!
//! `expected` is the hash of the module to replace. With it, you can repeat the request after any error: it fails with
//! `module-superseded` if a different module is active. If the nodes have not compiled the module within `wait-ms`, the
//! error is `module-not-ready`. A reinstall of the active module fails with `module-not-empty`, unless `expected` shows
//! that it repeats the reinstall which has activated that module.
//!
//! An activation first checks the module. It is refused unless `accept` names each [`Objection`] of the verdict. The
//! field `objections` of the error lists the others. `module-data-unreadable` cannot be accepted. If the module has
//! passed a check in the last minute, the activation checks only the writes since then.
//!
//! # Other routes
//!
//! - `GET /v1/modules` returns the [`ModuleOverview`].
//! - `GET /v1/modules/HASH/code` returns the file of a stored module.
//! - `GET /v1/modules/HASH/schema` returns its schema. `active` instead of HASH stands for the active module.
//! - `GET /v1/modules/log[?after=N][&since-us=T][&module=HASH][&search=TEXT][&wait-ms=M][&limit=N]` returns the
//!   [`ModuleLines`] of this node. It waits up to `wait-ms` for a line after number `after`. `search` selects the lines
//!   with this text, and the other lines of their operations.

use std::fmt;

pub use quorate_upgrade::background::{DuplicateRows, TableActivity, TableWork};
use serde::{Deserialize, Serialize};

use crate::text;

/// Maximum length in bytes of the argument of `quorate_init` or `quorate_migrate`, the exports that a module runs at
/// its activation.
pub const ARGUMENT_BYTES_MAX: usize = 64 << 10;

/// The modules of the cluster, as one node sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ModuleOverview {
    /// The node has applied the log at least up to this index.
    #[serde(with = "text")]
    pub applied_index: u64,
    /// Hash of the active module. Null before the first.
    pub active: Option<String>,
    /// Hash of the previously active module, which a rollback activates.
    pub previous: Option<String>,
    /// The running migration. Commands wait until it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<ModuleMigration>,
    /// The check of the data that this node runs before an activation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<CheckProgress>,
    /// The tables whose rows are being converted, or whose indexes are being filled, while commands run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub background: Vec<TableActivity>,
    /// Activations, oldest first. The state keeps a limited number.
    pub history: Vec<ModuleActivation>,
    /// Hashes of the modules that a rollback has undone, and that have not been active since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<String>,
    /// Stored modules, in order of hash.
    pub kept: Vec<KeptModule>,
    /// Failed activations, oldest first. Not replicated: this node saw them since its process
    /// started.
    pub refused: Vec<FailedActivationInfo>,
}

impl ModuleOverview {
    /// Returns the migration, unless its module is active already. The remaining steps then only clean up, and cannot
    /// be aborted.
    pub fn abortable_migration(&self) -> Option<&ModuleMigration> {
        self.migration.as_ref().filter(|migration| Some(&migration.hash) != self.active.as_ref())
    }
}

/// A migration that runs in steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ModuleMigration {
    /// Hash of the module that becomes active if the migration succeeds.
    pub hash: String,
    /// Number of the next step. Steps that undo the migration count as well.
    pub step: u32,
    /// The migration failed or was aborted, and its writes are being undone.
    pub undoing: bool,
    /// Number of steps that the migration took when the check tried it on a copy. Only the node that ran the check
    /// knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<u32>,
}

/// The progress of the check of the data, which runs before an activation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckProgress {
    /// Hash of the new module.
    pub hash: String,
    pub stage: CheckStage,
    /// The work that this stage has done. Each [`CheckStage`] says what it counts.
    #[serde(with = "text")]
    pub done: u64,
    /// Null if the end of the stage is not known.
    #[serde(with = "text::option")]
    pub total: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckStage {
    /// The check waits until the active module has converted its rows and filled its indexes. Counts rows.
    Waiting,
    /// The activation runs on a copy. Counts steps.
    Trying,
    /// The new module reads the data. Counts rows and index entries.
    Decoding,
    /// Both modules read the rows, and the results are compared. Counts rows.
    Comparing,
    /// The new module runs its invariants on the converted data. Counts invariants.
    Invariants,
    /// The rows that commands have written during the check are decoded and compared. Counts values.
    CatchingUp,
    #[serde(untagged)]
    Unknown(String),
}

impl fmt::Display for CheckProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (task, unit) = match &self.stage {
            CheckStage::Waiting => ("waiting for the background work", "rows"),
            CheckStage::Trying => ("trying the activation on a copy", "steps"),
            CheckStage::Decoding => ("reading the data", "values"),
            CheckStage::Comparing => ("comparing the rows", "rows"),
            CheckStage::Invariants => ("checking the invariants", "invariants"),
            CheckStage::CatchingUp => ("checking the newest writes", "values"),
            CheckStage::Unknown(name) => (name.as_str(), "values"),
        };
        match self.total {
            Some(total) => write!(f, "{task}: {} of {total} {unit}", self.done),
            None => write!(f, "{task}: {} {unit}", self.done),
        }
    }
}

/// An entry that activated a module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ModuleActivation {
    #[serde(with = "text")]
    pub index: u64,
    /// Replicated time, RFC 3339.
    pub time: String,
    pub hash: String,
    pub name: String,
    pub version: String,
    pub state_version: u32,
    pub activation_kind: ActivationKindInfo,
    /// Hash of the module that was active before.
    pub replaced: Option<String>,
    /// True if the code is still stored, so that the module can be activated again.
    pub kept: bool,
    /// The operator who has deployed the module. Absent if that is not known, as in a cluster that is not secure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// True if the activation has undone one or more deployments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActivationKindInfo {
    /// The first module of the cluster.
    Install,
    /// Replaced a different version, and kept its data.
    Change,
    /// Replaced a module, and deleted its data.
    Reinstall,
    #[serde(untagged)]
    Unknown(String),
}

/// A stored module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct KeptModule {
    pub hash: String,
    /// The name and the two versions are absent for a module that was never active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_version: Option<u32>,
    /// Bytes stored so far.
    pub bytes: u64,
    /// Chunks stored so far.
    pub chunks: u32,
    pub chunks_total: u32,
    pub readiness: KeptReadiness,
}

/// The condition of a stored module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeptReadiness {
    /// Compiled.
    Ready,
    /// Completely stored, but not ready to run on this node yet.
    LoadedWhenNeeded,
    /// Chunks are missing.
    Incomplete,
    #[serde(untagged)]
    Unknown(String),
}

/// An activation that failed and left the state unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct FailedActivationInfo {
    /// Index of the entry.
    #[serde(with = "text")]
    pub index: u64,
    pub hash: String,
    /// The stable name of the reason.
    pub code: String,
    pub message: String,
    /// Panics and traps that this node saw.
    pub lines: Vec<ModuleLine>,
}

/// The response to an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct UploadedModuleInfo {
    pub hash: String,
    pub name: String,
    pub version: String,
    pub state_version: u32,
    pub chunks: u32,
    /// Chunks that this upload added. The others were stored already.
    pub stored: u32,
}

/// Rules for replacing the active module.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Acts as `upgrade` for a module of the same name. Otherwise, like `install`, it requires that there is no data.
    #[default]
    Auto,
    /// Requires that the cluster has no data of a module.
    Install,
    /// Requires a module of the same name, whose data is kept. The new version may be older.
    Upgrade,
    /// Replaces any module and deletes its data.
    Reinstall,
}

/// Options of an activation. Every field may be absent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ActivationOptions {
    #[serde(default, skip_serializing_if = "is_default")]
    pub mode: Mode,
    /// Hash of the module that must be active now, or nothing is done. If absent, it does not
    /// matter which module is active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
    /// Goes ahead with a majority even if other nodes are still compiling the module after `wait_ms`. A node that does
    /// not answer is never waited for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force: bool,
    /// Matters only with `force`. If a node is still compiling the module after `wait_ms`, the request fails instead of
    /// going ahead with a majority. The client can then wait longer, with another request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wait_on: bool,
    /// Time for the nodes to get ready, at most 30 s.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wait_ms: u64,
    /// The argument of `quorate_init` or `quorate_migrate`, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub argument: Option<String>,
    /// The names of the objections despite which the module is activated, such as `cards.remark`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub accept: Vec<String>,
    /// Skips the check of the data: the node neither decodes the data nor compares its types.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skip_data_check: bool,
    /// A longer pause of commands is the objection `long-pause`. By default 5,000 for a deployment, and no limit for a
    /// rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pause_ms: Option<u64>,
    /// Records the activation as a deployment, which a rollback undoes. Without this, a return to an earlier module is
    /// itself a rollback.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deployment: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ActivatedModuleInfo {
    pub hash: String,
    /// Index of the entry that activated the module.
    #[serde(with = "text")]
    pub index: u64,
    pub outcome: ActivationOutcome,
    /// The warnings of the check of the data. Rows that were written after an earlier check can add to its warnings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActivationOutcome {
    #[default]
    Activated,
    /// The module was active before the request.
    AlreadyActive,
    /// The module was still active, but a migration to a different module was running. The request has aborted it.
    MigrationAborted,
    #[serde(untagged)]
    Unknown(String),
}

/// Log lines of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ModuleLines {
    #[serde(with = "text")]
    pub node: u64,
    /// To get the lines that follow, pass this as the parameter `after` of the next request.
    #[serde(with = "text")]
    pub next: u64,
    /// Oldest first.
    pub lines: Vec<ModuleLine>,
}

impl ModuleLines {
    /// Maximum number of lines in one response.
    pub const MAX: usize = 1000;
}

/// A line that a module logged, or a panic or trap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ModuleLine {
    /// Counts the lines of this process from 1.
    #[serde(with = "text")]
    pub number: u64,
    /// The node's clock, RFC 3339.
    pub time: String,
    /// Hash of the module.
    pub module: String,
    /// The operation, as `INDEX:POSITION` in the log. Absent for queries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
    pub kind: LineKind,
    /// Only for the kind `log`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<LineLevel>,
    /// By kind: the logged text, the message of a panic, the stable name of a trap, or the number of dropped lines.
    pub text: String,
    /// The line of the kind `log` says that a timer or another hook has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failed_hook: bool,
    /// Source file of a `panic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Line in that file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// Export in which a `trap` happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<String>,
    /// The module's functions at a `trap`, innermost first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backtrace: Vec<String>,
    /// Fuel that the trapped call used. Absent for queries, like `fuel_max`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fuel: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fuel_max: Option<u64>,
    /// For a `trap` at a limit: a sentence that names the limit, its size and its setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LineKind {
    #[default]
    Log,
    /// The module logged too much, so that lines were dropped.
    Dropped,
    Panic,
    Trap,
    #[serde(untagged)]
    Unknown(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LineLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
    #[serde(untagged)]
    Unknown(String),
}

/// A request leaves out the fields that have their default, because an older node refuses fields that it does not know.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
