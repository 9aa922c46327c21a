//! Opens what a node needs before it listens: the engine, the data directory and the identity.

use std::sync::Arc;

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
use crate::modules::{ModuleLog, ModuleLogLimiter};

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
        let diagnostics =
            ModuleLogLimiter::new(driver.clone(), TracingDiagnostics, module_log.clone());
        let engine = Engine::new(quorate_engine::Config::default()).map_err(StartError::Engine)?;
        let mut engine = engine.with_diagnostics(Arc::new(diagnostics));
        let genesis = Arc::new(genesis(config, &engine));
        let data_dir = config.node.data_dir.clone();
        // If this node is going to form a new cluster, check its first module before the data directory is created.
        // A node with a join token joins an existing cluster instead. A node with a *seat*, a stable position in the
        // cluster, may do either, so its module is checked only when it tries to form a cluster.
        let forms_cluster =
            !config.has_data() && config.cluster.join.is_none() && config.node.seat.is_none();
        if forms_cluster {
            genesis.check()?;
        }
        let disk = driver.blocking(move || FileDisk::open(data_dir)).await;
        let disk = disk.map_err(|error| StartError::DataDir { reason: error.to_string() })?;
        let seat = config.node.seat;
        // Take the id from the configuration, or else from the data directory. If neither has one, the id is the number
        // of the seat, or 1 without a seat.
        let node = match (config.node_id(), seat) {
            (Some(node), _) => node,
            (None, Some(seat)) => id_in_seat(&disk, seat)?,
            (None, None) => data_dir::node_id(&disk)?.unwrap_or(1),
        };
        let BuildInfo { version, commit, .. } = BuildInfo::current();
        tracing::info!(commit, data_dir = %disk.path().display(), "Quorate {version} starts as node {node}");
        let mut identity = None;
        if let Some(directory) = &config.security.identity {
            identity = Some(NodeIdentity::start(directory, node, seat, driver).await?);
        }
        // With `file_only`, the node admits the clients in its own file `clients`, and ignores the replicated list.
        if config.security.file_only {
            identity = identity.map(NodeIdentity::with_file_only);
        }
        // The cache of compiled modules.
        let cache_dir = disk.path().join("code");
        let cache = FileCache::open(&cache_dir).map_err(|error| StartError::DataDir {
            reason: format!("{}: {error}", cache_dir.display()),
        })?;
        if let Some(compiler) = compiler {
            let bytes = memory_budget::for_compiler(config.node.memory);
            engine = engine.with_compiler(compiler.limit_memory(bytes).with_cache(&cache_dir));
        }
        let engine = Arc::new(engine.with_cache(cache));
        Ok(Self { node, disk, identity, engine, genesis, module_log })
    }
}
