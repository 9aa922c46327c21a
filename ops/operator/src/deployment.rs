//! Deploys a module to one cluster or to all partitions of a service, and rolls back to an earlier module.
//!
//! A deployment has four steps at each cluster (`deployer.rs`). A rollback begins at the second one.
//!
//! 1. Upload the module to the leader, which stores it in the log.
//! 2. Get the leader's verdict on it, and show that (`verdict.rs`).
//! 3. Activate it. `watch.rs` extends the deadline while a check or a migration makes progress.
//! 4. Wait until the nodes that answer have applied the activation (`nodes.rs`).
//!
//! The leader has all rules, and applies them again at the activation. This code only passes on the user's consent.
//!
//! Each step finds out what an earlier run has done, so an interrupted deployment can be repeated.
//!
//! The entry points are in `single.rs`, `partitions.rs`, `rollback.rs`, and in `development.rs` for `quorate dev`.

mod deployer;
mod development;
mod dialog;
mod dry_run;
mod lookup;
mod nodes;
mod partitionable;
mod partitions;
mod places;
mod rollback;
mod single;
mod verdict;
mod watch;

use std::time::Duration;

use bytes::Bytes;
use quorate_admin_api::{ActivationOptions, ActivationOutcome, Mode, ModuleOverview};
use quorate_core::stored_modules::hash_of;
use quorate_schema::Schema;
use serde::Serialize;

pub use self::development::{has_only_default_module, is_caused_by_data};
pub use self::dialog::Dialog;
pub use self::dry_run::dry_run_problem;
pub use self::lookup::find_module;
pub use self::partitionable::{check_partitionable, partition_warnings};
pub use self::partitions::{PartialDeployment, PartitionTarget, deploy_in_turn};
pub use self::rollback::roll_back;
pub use self::verdict::Consent;
pub use self::watch::describe_step;

/// A module, and the way in which it is to be activated. One value serves all partitions of a service.
#[derive(Debug, Clone, Copy)]
pub struct Deployment<'a> {
    /// The compiled module.
    pub code: &'a Bytes,
    /// Says whether the existing data is kept or deleted.
    pub mode: Mode,
    pub settings: &'a ActivationSettings,
    pub dialog: &'a dyn Dialog,
}

impl Deployment<'_> {
    /// Returns the hash of the module, in hexadecimal.
    fn hash(&self) -> String {
        hash_of(self.code).to_string()
    }

    /// Returns true if `hash` is that of this module.
    fn has_hash(&self, hash: Option<&str>) -> bool {
        hash == Some(self.hash().as_str())
    }

    /// Returns the options for a cluster with these modules. A return to an earlier module counts as a deployment.
    fn options(&self, before: &ModuleOverview) -> ActivationOptions {
        let is_return =
            before.history.iter().any(|activation| self.has_hash(Some(&activation.hash)));
        ActivationOptions { deployment: is_return, ..self.settings.options(self.mode, before) }
    }

    /// Returns `None` if the module has no schema, or is invalid. For an invalid module, the leader reports the error.
    fn schema(&self) -> Option<Schema> {
        Schema::of_module(self.code).ok().flatten()
    }
}

/// The choices that a deployment and a rollback have in common.
#[derive(Debug, Clone)]
pub struct ActivationSettings {
    /// The argument for the module's migration or `init` function.
    pub argument: Vec<u8>,
    /// Time for the nodes to compile the module, and then to apply the activation.
    pub wait: Duration,
    pub consent: Consent,
    /// Neither decodes the stored data nor compares its types.
    pub skip_data_check: bool,
    /// The longest time for which commands may wait for a migration or for indexes, if not the leader's default.
    pub max_pause: Option<Duration>,
    /// False leaves out the warning that a deployment closes the way back.
    pub shows_way_back: bool,
}

impl ActivationSettings {
    /// The leader refuses these options once a module other than that of `before` is active.
    fn options(&self, mode: Mode, before: &ModuleOverview) -> ActivationOptions {
        ActivationOptions {
            mode,
            expected: before.active.clone(),
            // A majority is enough. `request_when_ready` still gives the other nodes time to compile.
            force: true,
            accept: self.consent.names.clone(),
            skip_data_check: self.skip_data_check,
            max_pause_ms: self
                .max_pause
                .map(|limit| u64::try_from(limit.as_millis()).unwrap_or(u64::MAX)),
            ..ActivationOptions::default()
        }
    }
}

/// The result of a deployment or rollback at one cluster. The CLI prints it in this JSON form.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct DeployedModule {
    pub outcome: ActivationOutcome,
    pub name: String,
    pub version: String,
    pub state_version: u32,
    pub hash: String,
    /// The index of the log entry that has activated the module.
    pub index: String,
    /// The number of chunks of the module's file that the cluster did not have yet. `None` for a rollback, which
    /// uploads nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunks_sent: Option<u32>,
    /// The ids of the nodes that have applied the activation.
    pub nodes: Vec<String>,
    /// The ids of the other members, which apply it later.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<String>,
}

impl DeployedModule {
    /// Returns false if the module was already active.
    pub fn is_new(&self) -> bool {
        self.outcome == ActivationOutcome::Activated
    }
}
