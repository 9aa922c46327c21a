//! Brings a node from its files to the point where it votes and receives entries.
//!
//! `RaftGroup::start` calls [`open_files`], and then [`start_consensus`].
//!
//! In this file, the *identity* of a node is its id, the id of its cluster, and its *incarnation*: the random id of its
//! data directory. A *seat* is a stable position in the cluster. If the node in a seat loses its data, it joins again
//! in the same seat, with a new id.

use std::sync::Arc;

use quorate_deployment::{Loader, ModuleObserver};
use quorate_engine::THREAD_STACK_BYTES;
use quorate_raft::NodeFailure;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::Applier;
use quorate_raft::network::other_cluster::{OtherCluster, Sighting};
use quorate_raft::rpc::NodeName;
use quorate_raft::start::{self, StartedRaft};
use quorate_storage::log::{ExpectedIdentity, LogStore};
use quorate_storage::reserve::{Needs, Reserve};
use quorate_storage::skips::Skips;

use super::error::StartError;
use super::log_replay::replay;
use super::{exclusion, seat, stale_data_check};
use crate::context::{NO_CLUSTER, NodeContext};
use crate::data_dir::{self, DATA_MISSING_FILE, findings};
use crate::settings::{Environment, Settings};
use crate::tasks::consistency_checker;

/// The files of a node, with all committed entries applied.
pub(crate) struct OpenFiles {
    log: LogStore,
    reserve: Reserve,
    applier: Applier,
    pub(crate) loader: Loader,
}

/// Opens the files, and applies the committed entries.
pub(crate) async fn open_files(
    settings: &Settings,
    environment: &Environment,
) -> Result<OpenFiles, StartError> {
    let Environment { driver, disk, modules, genesis, metrics, apply_status, module_log, .. } =
        environment;
    // The reserve is a file that holds back disk space. `look` creates or deletes it, depending on the free space, and
    // returns the space that unflushed changes may take. The `Needs` are zero, because nothing waits for a flush yet.
    let reserve = Reserve::new(Arc::clone(disk), settings.reserve_bytes);
    let disk_budget = reserve.look(Needs::default())?;
    // These are the operations that `quorate repair skip` has told this node not to run.
    let skips = Skips::open(&**disk)?;
    // Refuse a directory that an earlier process has marked as unusable, for example during an unfinished restore.
    data_dir::check_markers(&**disk)?;
    data_dir::check_lost_entries(&**disk)?;

    let expected = obtain_identity(settings, environment).await?;
    let (log, state) = data_dir::open(driver, disk, &expected, &settings.tuning, metrics).await?;
    exclusion::check_earlier(&**disk, &log)?;
    consistency_checker::resume_dispute(&**disk, &log, apply_status.consistency_checks())?;
    state.set_disk_budget(disk_budget);
    // Until it has a log, a joining node keeps its identity in a separate file, which is no longer needed.
    seat::forget_admission(&**disk)?;
    // A node without a cluster may form one, so check that the first module is usable. Skip this for a node in a seat,
    // which may join an existing cluster instead.
    if log.identity().cluster == NO_CLUSTER && settings.seat.is_none() {
        genesis.check()?;
    }

    apply_status.restart_from(&state).map_err(StartError::Replay)?;
    let loader = Loader::new(driver.clone(), state.clone(), Arc::clone(modules));
    let applier = Applier {
        state: state.clone(),
        modules: apply_status.activities().recording(Arc::clone(modules)),
        skips: skips.clone(),
        apply_status: Arc::clone(apply_status),
        metrics: Arc::clone(metrics),
        driver: driver.clone(),
        observer: Arc::new(ModuleObserver {
            state: state.clone(),
            loader: loader.clone(),
            module_log: module_log.clone(),
            apply_status: Arc::clone(apply_status),
            metrics: Arc::clone(metrics),
        }),
    };
    replay(&log, applier.clone()).await?;
    if settings.seat.is_some() {
        seat::check_not_shared(&state, log.identity())?;
    }
    Ok(OpenFiles { log, reserve, applier, loader })
}

/// Returns the identity with which the log is opened or created. A node without a log gets it in one of two ways:
///
/// - A leader has admitted it to a seat. The node has saved the identity from that leader in a file, and has restarted.
/// - Otherwise it takes the id in `settings`, and belongs to no cluster yet.
async fn obtain_identity(
    settings: &Settings,
    environment: &Environment,
) -> Result<ExpectedIdentity, StartError> {
    let Environment { driver, disk, .. } = environment;
    // Ignore the identity that was saved for a seat if the configuration or an existing log has given this node a
    // different id.
    let admitted = seat::read_admission(&**disk)?.filter(|identity| identity.node == settings.node);
    if admitted.is_some() {
        // The node may have files from the time when it only waited for a cluster. These have its old identity.
        data_dir::remove_unused(driver, disk).await?;
    }
    let is_new = !disk.exists(data_dir::LOG_FILE)?;
    if is_new && let Some(identity) = admitted {
        return Ok(ExpectedIdentity::Identity(identity));
    }
    Ok(ExpectedIdentity::Node { node: settings.node, new_incarnation: driver.random() })
}

/// Takes part in the cluster, unless other nodes show that this one was removed or runs on a copy of its data.
pub(crate) async fn start_consensus(
    settings: Settings,
    environment: &Environment,
    files: OpenFiles,
) -> Result<(NodeContext, StartedRaft), StartError> {
    let Environment { driver, disk, transport, modules, metrics, apply_status, .. } = environment;
    let OpenFiles { log, reserve, applier, .. } = files;
    let state = applier.state.clone();
    let skips = applier.skips.clone();
    let identity = log.identity();
    let name = NodeName { node: settings.node, incarnation: identity.incarnation };
    let local_node = LocalNode::new(name, identity.cluster);
    let checked = stale_data_check::check_at_start(
        driver,
        &log,
        &state,
        &local_node,
        &**transport,
        &settings,
    )
    .await;
    if let Err(StartError::Excluded(exclusion)) = &checked {
        exclusion.remember(driver, disk, &log).await;
    }
    checked?;
    let caller = findings::load(&**disk, &log, DATA_MISSING_FILE)?;
    let other_cluster = OtherCluster::new(settings.seat.is_some())
        .remembering(caller.map(|node| Sighting::CalledWithoutData { node }));
    let failure = Arc::new(NodeFailure::default());
    let options = start::Options {
        cluster_name: &settings.cluster_name,
        member: &settings.member,
        timing: &settings.timing,
        stack_bytes: THREAD_STACK_BYTES,
    };
    let started = start::start(
        &options,
        &log,
        applier,
        local_node.clone(),
        Arc::clone(transport),
        Arc::clone(&failure),
    );
    let raft = started.await.map_err(StartError::Consensus)?;
    let node = NodeContext {
        settings: Arc::new(settings),
        driver: driver.clone(),
        disk: Arc::clone(disk),
        log,
        state,
        reserve,
        skips,
        consensus: raft.consensus.clone(),
        modules: Arc::clone(modules),
        local_node,
        other_cluster,
        health_signs: Arc::default(),
        stalls: Arc::default(),
        client_socket: Arc::clone(&environment.client_socket),
        transport: Arc::clone(transport),
        apply_status: Arc::clone(apply_status),
        metrics: Arc::clone(metrics),
        failure,
    };
    Ok((node, raft))
}
