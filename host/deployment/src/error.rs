//! Errors of uploading, trying out and activating modules.

use std::fmt;

use quorate_admin_api::ErrorBody;
use quorate_core::module::{ModuleHash, ModuleRejection, Trap};
use quorate_core::records::NotActivated;
use quorate_core::state::Fault;
use quorate_engine::{Diagnostic, export_name, readable_backtrace};
use quorate_raft::NotLeader;
use quorate_raft::rpc::Readiness;
use quorate_raft::types::NodeId;

use crate::log::{FailedActivation, LogLine};

/// Every error but [`Error::OutcomeUnknown`] means that the active module has not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the node is still starting, or has stopped")]
    NotRunning,
    #[error(transparent)]
    NotLeader(#[from] NotLeader),
    /// The request can be repeated. This error also ends a dry run or a check that was cancelled or replaced.
    #[error("the node is too busy, or its disk is almost full")]
    Busy,
    /// The module breaks a rule of admission, the static checks of its code. `code` names the rule.
    #[error("{detail} ({code})")]
    Rejected { code: String, detail: String },
    #[error("the cluster stores as many modules as it may, and needs all of them")]
    NoRoom,
    #[error("module {0} is not stored")]
    Unknown(ModuleHash),
    #[error("module {0} is stored only in part")]
    Incomplete(ModuleHash),
    /// The request expected a different active module.
    #[error("module {active} has become active in the meantime")]
    Superseded { active: ModuleHash },
    /// The new module has a different name from the active one.
    #[error("the active module is {active} and has data, which {name} cannot use")]
    OtherName { active: String, name: String },
    /// An installation requires an empty store.
    #[error("the active module {active} has data, so no other module can be installed")]
    NotEmpty { active: String },
    #[error("this module is already active, so it cannot be reinstalled; no data was deleted")]
    ReinstallOfActive,
    #[error(
        "{name} {version} needs state version {to}, the data has version {from}, and neither module \
         can migrate it"
    )]
    NoMigration {
        name: String,
        version: String,
        /// State version of the data.
        from: u32,
        /// State version of the module.
        to: u32,
    },
    /// This error and the next two come from the check of the stored data that precedes an activation.
    #[error("the module cannot read the data: {0}")]
    DataUnreadable(String),
    #[error("{}", .0.message)]
    Objections(Box<ErrorBody>),
    #[error("the check of the data did not finish, because {0}")]
    CheckUnfinished(&'static str),
    #[error("the data is being migrated")]
    Migrating,
    #[error("the data is already being migrated to this module, with a different argument")]
    OtherArgument,
    #[error("the service is being split, and its module and limits cannot change meanwhile")]
    Splitting,
    /// An operator aborted the migration, or it failed and this node did not see why.
    #[error("the migration was aborted, and the previous module stays active")]
    MigrationAborted,
    #[error("nodes are not ready: {}", ReadinessList(.0))]
    NotReady(Vec<NodeReadiness>),
    /// Another node rejects a module that this node accepts.
    #[error("node {node} rejects the module: {detail} ({code})")]
    NodeRejects { node: NodeId, code: String, detail: String },
    /// The activation was tried and failed.
    #[error("{0}")]
    NotActivated(ActivationFailure),
    #[error("the leader changed, so the module may or may not be active")]
    OutcomeUnknown,
    #[error("internal error: {0}")]
    Fault(#[from] Fault),
}

/// A member's answer to the question whether it has compiled a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReadiness {
    pub node: NodeId,
    /// An error tells why the node did not answer.
    pub answer: Result<Readiness, String>,
}

/// The reason for a failed activation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActivationFailure {
    /// A stable error code, such as `module-data-too-large`.
    pub code: &'static str,
    /// Includes the panics and traps that this node saw, with their location in the source of the module.
    pub message: String,
}

impl fmt::Display for ActivationFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl ActivationFailure {
    /// Combines `why`, which is the same on all nodes, with the panics and traps that this node has `logged`. `hook`
    /// names the module's code that was called, such as `quorate_init`.
    pub(crate) fn new(why: &NotActivated, hook: &str, logged: Option<FailedActivation>) -> Self {
        let lines = logged.map(|failed| failed.lines).unwrap_or_default();
        Self::with_lines(why.slug(), why.explain(hook), lines)
    }

    /// Appends the panics and traps among `lines` to `message`.
    fn with_lines(code: &'static str, mut message: String, lines: Vec<LogLine>) -> Self {
        for log_line in lines {
            match log_line.event {
                Diagnostic::Panicked { message: panic, file, line } => {
                    message += &format!("\n  panicked at {file}:{line}: {panic}");
                }
                Diagnostic::Trapped { trap, export, backtrace, fuel, limit } => {
                    message += &format!("\n  in {}", export_name(export));
                    if let Some(fuel) = fuel
                        && trap == Trap::OutOfFuel
                    {
                        message += &format!(": {} of {} fuel used", fuel.used, fuel.max);
                    }
                    if let Some(limit) = limit {
                        message += &format!("\n  {limit}");
                    }
                    for function in readable_backtrace(&backtrace) {
                        message += &format!("\n    {function}");
                    }
                }
                _ => {}
            }
        }
        Self { code, message }
    }
}

impl From<FailedActivation> for ActivationFailure {
    fn from(failed: FailedActivation) -> Self {
        Self::with_lines(failed.code, failed.message, failed.lines)
    }
}

impl From<ModuleRejection> for Error {
    fn from(rejected: ModuleRejection) -> Self {
        Self::Rejected { code: rejected.code.to_owned(), detail: rejected.detail }
    }
}

/// Displays the answers of nodes in one line.
struct ReadinessList<'a>(&'a [NodeReadiness]);

impl fmt::Display for ReadinessList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, NodeReadiness { node, answer }) in self.0.iter().enumerate() {
            if position > 0 {
                f.write_str("; ")?;
            }
            write!(f, "node {node} ")?;
            match answer {
                Ok(Readiness::Ready) => f.write_str("is ready"),
                Ok(Readiness::Loading) => f.write_str("is compiling it"),
                Ok(Readiness::Absent) => f.write_str("has not received all of it"),
                Ok(Readiness::Rejected { detail, .. }) => write!(f, "rejects it: {detail}"),
                Ok(Readiness::Failed(why)) => write!(f, "failed to compile it: {why}"),
                Err(why) => write!(f, "does not answer: {why}"),
            }?;
        }
        Ok(())
    }
}

impl Error {
    /// Returns the stable error code. docs/errors explains many of them.
    pub fn code(&self) -> &str {
        match self {
            Self::NotRunning => "not-running",
            Self::NotLeader(_) => "not-leader",
            Self::Busy => "busy",
            Self::Rejected { .. } | Self::NodeRejects { .. } => "module-rejected",
            Self::NoRoom => "module-no-room",
            Self::Unknown(_) => "module-unknown",
            Self::Incomplete(_) => "module-incomplete",
            Self::Superseded { .. } => "module-superseded",
            Self::OtherName { .. } => "module-name",
            Self::NotEmpty { .. } | Self::ReinstallOfActive => "module-not-empty",
            Self::NoMigration { .. } => "module-state-version",
            Self::DataUnreadable(_) => "module-data-unreadable",
            Self::Objections(refusal) => &refusal.code,
            Self::CheckUnfinished(_) => "module-check-unfinished",
            Self::Migrating | Self::OtherArgument => "module-migrating",
            Self::Splitting => "splitting",
            Self::MigrationAborted => "module-migration-aborted",
            Self::NotReady(_) => "module-not-ready",
            Self::NotActivated(failure) => failure.code,
            Self::OutcomeUnknown => "outcome-unknown",
            Self::Fault(_) => "fault",
        }
    }

    /// Returns advice for the operator.
    pub fn hint(&self) -> Option<&str> {
        Some(match self {
            Self::NotRunning | Self::Busy => "try again",
            Self::NoRoom => {
                "only the active module, the previous one, recent uploads and the senders of waiting \
                 requests are left; a smaller module may fit"
            }
            Self::Unknown(_) => "`quorate module list` shows the stored modules",
            Self::Incomplete(_) => "deploy the file again: only the missing part is sent",
            Self::Superseded { .. } => {
                "look at `quorate module list`, and deploy again if you still want to"
            }
            Self::OtherName { .. } => {
                "`--mode reinstall` deletes the data, after you have confirmed that"
            }
            Self::NotEmpty { .. } => {
                "`--mode upgrade` keeps the data, `--mode reinstall` deletes it"
            }
            Self::ReinstallOfActive => {
                "to delete the data, reinstall a build with another version. After an interruption, \
                 `quorate module list` shows whether the first attempt succeeded"
            }
            Self::NoMigration { .. } => {
                "add a migration from the data's state version to the new module, or for a rollback one \
                 back from the active module; see \"Change the data\" in the manual"
            }
            Self::DataUnreadable(_) => "correct the module, or the rows that it cannot read",
            Self::Objections(refusal) => return refusal.hint.as_deref(),
            Self::CheckUnfinished(_) => {
                "the cluster is unchanged; remove the cause, and deploy again"
            }
            Self::OtherArgument => {
                "to use your argument, abort the migration (`quorate module rollback` with the \
                 version of the active module), and try again"
            }
            Self::Migrating => {
                "wait for the end of the migration (`quorate module list`), or abort it (`quorate \
                 module rollback` with the version of the active module)"
            }
            Self::Splitting => {
                "finish the split with `quorate --service NAME service split`, or cancel it with `--undo`"
            }
            Self::MigrationAborted => {
                "the data is unchanged; if nobody aborted the migration, `quorate module logs` has \
                 the reason"
            }
            Self::NotReady(_) => "if nodes are still compiling the module, wait longer (--wait)",
            Self::NodeRejects { .. } => "that node runs another release; all nodes need the same",
            Self::OutcomeUnknown => {
                "`quorate module list` shows the active module; deploying again does no harm"
            }
            Self::NotActivated(failure) if failure.code == "module-data-too-large" => {
                "let the module delete its data first, or begin with a new cluster"
            }
            Self::NotActivated(_) => {
                "the data is unchanged; `quorate module logs` shows what the module logged"
            }
            Self::NotLeader(_) | Self::Rejected { .. } | Self::Fault(_) => return None,
        })
    }
}
