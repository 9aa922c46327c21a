//! Opens what a node needs before it listens: the engine, the data directory and the identity.

use std::sync::Arc;

use quorate_deployment::{ModuleLog, ModuleLogLimiter};
use quorate_engine::{CompilerProcess, Engine, FileCache, TracingDiagnostics};
use quorate_gateway::genesis::Genesis;
use quorate_raft::types::NodeId;
use quorate_runtime::build::BuildInfo;
use quorate_runtime::drive::Driver;
use quorate_storage::file_disk::FileDisk;

use super::error::StartError;
use super::genesis::genesis;
use super::memory_budget;
use super::seat::id_in_seat;
use crate::config::Config;
use crate::data_dir;
use crate::identity::NodeIdentity;

pub(crate) struct NodeResources {
    pub(crate) node: NodeId,
    /// The data directory.
    pub(crate) disk: FileDisk,
    /// The certificates and keys of this node. `None` without encryption.
    pub(crate) identity: Option<NodeIdentity>,
    pub(crate) engine: Arc<Engine>,
    /// The limits and the first module, in case this node forms a new cluster.
    pub(crate) genesis: Arc<Genesis>,
    pub(crate) module_log: ModuleLog,
}

impl NodeResources {
    /// `compiler` compiles modules in a child process. Without it, they are compiled in this process.
    pub(crate) async fn open(
        config: &Config,
        driver: &Driver,
        compiler: Option<CompilerProcess>,
    ) -> Result<Self, StartError> {
        let module_log = ModuleLog::new(driver.clone());
        let engine = new_engine(driver, &module_log)?;
        let genesis = Arc::new(genesis(config, &engine));
        // A bad first module must be refused before the data directory is created.
        if will_form_cluster(config) {
            genesis.check()?;
        }

        let disk = open_data_dir(config, driver).await?;
        let node = node_id(config, &disk)?;
        let BuildInfo { version, commit, .. } = BuildInfo::current();
        tracing::info!(commit, data_dir = %disk.path().display(), "Quorate {version} starts as node {node}");
        let identity = start_identity(config, node, driver).await?;
        let engine = Arc::new(with_cache_and_compiler(engine, config, &disk, compiler)?);
        Ok(Self { node, disk, identity, engine, genesis, module_log })
    }
}

fn new_engine(driver: &Driver, module_log: &ModuleLog) -> Result<Engine, StartError> {
    let diagnostics = ModuleLogLimiter::new(driver.clone(), TracingDiagnostics, module_log.clone());
    let engine = Engine::new(quorate_engine::Config::default()).map_err(StartError::Engine)?;
    Ok(engine.with_diagnostics(Arc::new(diagnostics)))
}

async fn open_data_dir(config: &Config, driver: &Driver) -> Result<FileDisk, StartError> {
    let path = config.node.data_dir.clone();
    let opened = driver.blocking(move || FileDisk::open(path)).await;
    opened.map_err(|error| StartError::DataDir { reason: error.to_string() })
}

/// Completes the engine once the data directory is open, because the cache of compiled modules is in there.
fn with_cache_and_compiler(
    mut engine: Engine,
    config: &Config,
    disk: &FileDisk,
    compiler: Option<CompilerProcess>,
) -> Result<Engine, StartError> {
    let cache_dir = disk.path().join("code");
    let cache = FileCache::open(&cache_dir).map_err(|error| StartError::DataDir {
        reason: format!("{}: {error}", cache_dir.display()),
    })?;
    if let Some(compiler) = compiler {
        let bytes = memory_budget::for_compiler(config.node.memory);
        engine = engine.with_compiler(compiler.limit_memory(bytes).with_cache(&cache_dir));
    }
    Ok(engine.with_cache(cache))
}

/// Returns true if the node is certain to form a new cluster. A node with a *seat*, a stable position in the cluster,
/// may join an existing one instead. Its module is checked when it tries to form one.
fn will_form_cluster(config: &Config) -> bool {
    !config.has_data() && config.node.seat.is_none()
}

/// Takes the id from the configuration, or else from the data directory. If neither has one, the id is the number of
/// the seat, or 1 without a seat.
fn node_id(config: &Config, disk: &FileDisk) -> Result<NodeId, StartError> {
    if let Some(node) = config.node.id {
        return Ok(node);
    }
    match config.node.seat {
        Some(seat) => id_in_seat(disk, seat),
        None => Ok(data_dir::node_id(disk)?.unwrap_or(1)),
    }
}

/// Returns `None` without encryption.
async fn start_identity(
    config: &Config,
    node: NodeId,
    driver: &Driver,
) -> Result<Option<NodeIdentity>, StartError> {
    let Some(directory) = &config.security.identity else { return Ok(None) };
    let identity = NodeIdentity::start(directory, node, config.node.seat, driver).await?;
    // With `file_only`, the node admits the clients in its own file `clients`, and ignores the replicated list.
    Ok(Some(if config.security.file_only { identity.with_file_only() } else { identity }))
}
