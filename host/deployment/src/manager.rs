//! [`ModuleManager`], through which operators upload, try and activate modules on the leader.
//!
//! This file has its state and the shared helpers. The operations are in `upload`, `check`, `dry_run` and `activation`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::entry::Operation;
use quorate_core::module::ModuleHash;
use quorate_core::state::{Fault, StateView};
use quorate_core::stored_modules;
use quorate_engine::Engine;
use quorate_gateway::module_queries::Queries;
use quorate_gateway::{self as gateway, ProposalHold, ProposalRefused, Proposed};
use quorate_raft::Consensus;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::network::Transport;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::Metrics;
use quorate_storage::disk::Disk;
use quorate_storage::log::LogStore;
use quorate_storage::reserve::Reserve;
use quorate_storage::skips::Skips;
use quorate_storage::state::StateStore;
use quorate_upgrade::background::{self, TableActivity};
use quorate_upgrade::declared::{self, Declared};
use quorate_upgrade::reader::RowReader;

use crate::check::Checks;
use crate::check::history::History;
use crate::compile::loader::Loader;
use crate::error::Error;
use crate::log::ModuleLog;

/// An upload or activation protects its module from removal for this long.
const IN_USE_MAX: Duration = Duration::from_secs(60);

/// Uploads, tries out and activates modules. Only the leader's manager accepts requests. Cheap to
/// clone.
#[derive(Debug, Clone)]
pub struct ModuleManager {
    pub(crate) deps: Arc<ManagerDeps>,
    /// Each `_turn` is a lock that lets one operation of its kind run at a time. This one is held during a dry run.
    pub(crate) dry_run_turn: Arc<tokio::sync::Mutex<()>>,
    /// Held while two modules are compared for changes that break clients. This has its own lock, so that it does not
    /// wait for a long dry run, or for a long check of the data.
    pub(crate) client_check_turn: Arc<tokio::sync::Mutex<()>>,
    /// Held by the thread that checks the data.
    pub(crate) data_check_turn: Arc<tokio::sync::Mutex<()>>,
    /// Held while a module is being activated.
    pub(crate) activation_turn: Arc<tokio::sync::Mutex<()>>,
    /// Modules that clients of this node uploaded or activated recently, each with the time of its last use. They
    /// are not removed to make room for others.
    in_use: Arc<Mutex<BTreeMap<ModuleHash, Instant>>>,
    /// The check of the data that precedes an activation.
    pub(crate) checks: Arc<Mutex<Checks>>,
}

/// The parts of the node that a [`ModuleManager`] works with.
#[derive(Debug)]
pub struct ManagerDeps {
    pub driver: Driver,
    pub consensus: Consensus,
    pub gateway: gateway::GatewayHandle,
    pub state: StateStore,
    pub log: LogStore,
    pub disk: Arc<dyn Disk>,
    /// Tells whether the disk is low on space.
    pub reserve: Reserve,
    /// The operations that `quorate repair skip` has told this node to skip.
    pub skips: Skips,
    pub apply_status: Arc<ApplyStatus>,
    pub engine: Arc<Engine>,
    pub queries: Queries,
    /// Compiles the stored modules on this node.
    pub loader: Loader,
    pub module_log: ModuleLog,
    pub metrics: Arc<Metrics>,
    pub history: Arc<History>,
    pub local_node: LocalNode,
    pub transport: Arc<dyn Transport>,
}

impl ModuleManager {
    pub fn new(deps: ManagerDeps) -> Self {
        Self {
            deps: Arc::new(deps),
            dry_run_turn: Arc::default(),
            client_check_turn: Arc::default(),
            data_check_turn: Arc::default(),
            activation_turn: Arc::default(),
            in_use: Arc::default(),
            checks: Arc::default(),
        }
    }

    pub fn module_log(&self) -> &ModuleLog {
        &self.deps.module_log
    }

    pub fn history(&self) -> Arc<History> {
        Arc::clone(&self.deps.history)
    }

    pub fn loader(&self) -> &Loader {
        &self.deps.loader
    }

    /// Returns what the tables of the active module do in the background: converting rows and filling indexes. Blocks.
    pub fn background_work(&self, view: &Arc<dyn StateView>) -> Result<Vec<TableActivity>, Fault> {
        background::activities(view, &*self.deps.engine)
    }

    /// Returns a reader that runs the active module. Blocks.
    pub fn row_reader(&self, state: &dyn StateView) -> Result<RowReader<'_>, Fault> {
        RowReader::new(state, &*self.deps.engine)
    }

    /// Returns the collections that the active module declares, if it describes them. Blocks.
    pub fn declared_collections(
        &self,
        state: &dyn StateView,
    ) -> Result<Option<Vec<Declared>>, Fault> {
        declared::collections(state, &*self.deps.engine)
    }

    /// Waits until a majority has confirmed that this node leads. The state then has every
    /// acknowledged command.
    pub(crate) async fn confirm_leader(&self) -> Result<(), Error> {
        if !self.deps.gateway.is_serving() || self.deps.consensus.read_index().await.is_err() {
            return Err(self.not_leader());
        }
        Ok(())
    }

    pub(crate) fn not_leader(&self) -> Error {
        self.deps.consensus.not_leader().into()
    }

    /// Records who has just activated a module. A failure only leaves the name out, because the deployment has succeeded.
    pub async fn name_deployer(&self, hash: ModuleHash, operator: &str) {
        if let Err(error) =
            self.propose(Operation::NameDeployer { hash, operator: operator.to_owned() }).await
        {
            tracing::debug!(%error, operator, "the name of the deployer was not recorded");
        }
    }

    /// Records that the newest activation was no rollback.
    pub async fn mark_deployment(&self, hash: ModuleHash) {
        if let Err(error) = self.propose(Operation::MarkDeployment { hash }).await {
            tracing::debug!(%error, %hash, "the activation was not marked as a deployment");
        }
    }

    pub async fn propose(&self, operation: Operation) -> Result<Proposed, Error> {
        self.propose_during(None, operation).await
    }

    /// Proposes `operation`. While a `hold` exists, the gateway holds back all other proposals, so `operation` comes
    /// before them.
    pub(crate) async fn propose_during(
        &self,
        hold: Option<ProposalHold>,
        operation: Operation,
    ) -> Result<Proposed, Error> {
        let proposed = match hold {
            Some(hold) => hold.propose(operation).await,
            None => self.deps.gateway.propose(operation).await,
        };
        proposed.map_err(|refused| match refused {
            ProposalRefused::NotLeader => self.not_leader(),
            ProposalRefused::Busy => Error::Busy,
            ProposalRefused::Unknown => Error::OutcomeUnknown,
        })
    }

    /// Reads the code of a stored module.
    pub async fn code(&self, hash: ModuleHash) -> Result<Vec<u8>, Error> {
        let view = self.deps.state.view();
        let read = move || {
            if stored_modules::module(&*view, hash)?.is_none() {
                return Err(Error::Unknown(hash));
            }
            stored_modules::code(&*view, hash)?.ok_or(Error::Incomplete(hash))
        };
        self.deps.driver.blocking(read).await
    }

    /// Protects a module from removal for [`IN_USE_MAX`].
    pub(crate) fn mark_in_use(&self, hash: ModuleHash) {
        let now = self.deps.driver.now();
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, since| now.saturating_duration_since(*since) < IN_USE_MAX);
        in_use.insert(hash, now);
    }

    pub(crate) fn is_in_use(&self, hash: ModuleHash) -> bool {
        let now = self.deps.driver.now();
        let in_use = self.in_use.lock();
        let since = in_use.get(&hash);
        since.is_some_and(|since| now.saturating_duration_since(*since) < IN_USE_MAX)
    }
}
