//! The first entries of a new cluster's log: limits, the first module, and a mark that genesis is
//! complete.
//!
//! Until the state has the mark, each new leader continues genesis. Entries that were applied
//! before change nothing. No session exists before the mark.

use std::sync::Arc;

use quorate_core::apply::EntryResult;
use quorate_core::entry::Operation;
use quorate_core::limits::Limits;
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::records::{NotActivated, Record as _};
use quorate_core::result::OperationResult;
use quorate_core::stored_modules;

use quorate_raft::Consensus;
use quorate_runtime::drive::Driver;
use quorate_storage::state::StateStore;

/// Limits and first module of a new cluster. All nodes must be configured with the same.
#[derive(Debug, Clone)]
pub struct Genesis {
    limits: Limits,
    module: Vec<u8>,
    module_hash: ModuleHash,
    unusable: Option<UnusableModule>,
}

/// The module of `[genesis]` cannot be read, or breaks a rule of admission. Only a node that is not
/// part of a cluster yet needs the module.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the module of [genesis] {reason}")]
pub struct UnusableModule {
    /// The stable slug of the rule, or [`UNREADABLE`].
    pub code: &'static str,
    pub reason: String,
}

/// Code of an [`UnusableModule`] that cannot be read.
pub const UNREADABLE: &str = "module-unreadable";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The next leader completes genesis.
    #[error("leadership was lost during genesis")]
    Lost,
    #[error("activating the module of [genesis] failed: {}", .0.explain("quorate_init"))]
    Refused(NotActivated),
    #[error(transparent)]
    Unusable(#[from] UnusableModule),
    #[error(transparent)]
    Fault(#[from] quorate_core::state::Fault),
}

impl Genesis {
    pub fn new(limits: Limits, module: Vec<u8>) -> Self {
        let module_hash = stored_modules::hash_of(&module);
        Self { limits, module, module_hash, unusable: None }
    }

    /// The genesis of a node whose configured module cannot be used.
    pub fn without_module(limits: Limits, unusable: UnusableModule) -> Self {
        Self { unusable: Some(unusable), ..Self::new(limits, Vec::new()) }
    }

    /// Checks that a cluster can be formed with this module.
    pub fn check(&self) -> Result<(), UnusableModule> {
        self.unusable.clone().map_or(Ok(()), Err)
    }

    pub fn module(&self) -> &[u8] {
        &self.module
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Nodes compare this hash before they form a cluster.
    pub fn hash(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.limits.to_bytes());
        hasher.update(&self.module_hash.0);
        *hasher.finalize().as_bytes()
    }

    fn chunks(&self) -> impl Iterator<Item = Operation> + '_ {
        (0..)
            .map_while(|number| stored_modules::store_chunk(self.module_hash, &self.module, number))
    }
}

/// Completes genesis if the state does not have the mark. A leader calls this before it serves
/// clients.
pub async fn complete(
    driver: &Driver,
    consensus: &Consensus,
    state: &StateStore,
    genesis: &Genesis,
) -> Result<(), Error> {
    let view = state.view();
    if let Some(mark) = query::genesis_mark(&*view)? {
        if mark[..] != genesis.hash() {
            tracing::info!(
                "this cluster began with another module or other limits, and keeps them: \
                 `quorate module deploy` and `quorate limits set` change them"
            );
        }
        return Ok(());
    }
    let active = query::active_module(&*view)?;
    drop(view);
    propose(driver, consensus, Operation::SetLimits(genesis.limits.clone())).await?;
    if active.is_none() {
        genesis.check()?;
        for chunk in genesis.chunks() {
            propose(driver, consensus, chunk).await?;
        }
        let activate =
            Operation::Activate { expected: None, hash: genesis.module_hash, argument: Vec::new() };
        let applied = propose(driver, consensus, activate).await?;
        match applied.results.first() {
            Some(OperationResult::NotActivated(NotActivated::NotExpected)) => {}
            Some(OperationResult::NotActivated(why)) => return Err(Error::Refused(why.clone())),
            _ => {}
        }
    }
    propose(driver, consensus, Operation::GenesisMark { genesis: genesis.hash() }).await?;
    Ok(())
}

async fn propose(
    driver: &Driver,
    consensus: &Consensus,
    operation: Operation,
) -> Result<Arc<EntryResult>, Error> {
    let proposed = consensus.propose_operations(driver.wall_us(), vec![operation]).await;
    proposed.map_err(|_| Error::Lost)
}
