//! Configures and starts openraft.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::RaftError;
use openraft::{ConfigError, SnapshotPolicy};
use quorate_runtime::drive::TaskHandle;
use quorate_storage::log::LogStore;

use super::handle::{Consensus, NodeFailure, Raft};
use super::local_node::LocalNode;
use super::machine::{Applier, ApplyLoopHandle, StateMachineAdapter};
use super::network::Transport;
use super::network::peer_client::{Network, Peers};
use super::timing::Timing;
use super::types::{Member, TypeConfig};

/// Settings of this node for Raft.
#[derive(Debug)]
pub struct Options<'a> {
    pub cluster_name: &'a str,
    /// The addresses of this node.
    pub member: &'a Member,
    pub timing: &'a Timing,
    /// Stack of the apply thread, which runs the module.
    pub stack_bytes: usize,
}

/// The running parts of Raft.
#[derive(Debug)]
pub struct StartedRaft {
    pub consensus: Consensus,
    /// The facts that the network has learned about the other nodes.
    pub peers: Peers,
    pub apply_thread: TaskHandle,
    /// Stops the loop that runs on `apply_thread`.
    pub apply_loop: ApplyLoopHandle,
}

#[derive(Debug, thiserror::Error)]
pub enum RaftStartError {
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Raft(#[from] Box<RaftError<TypeConfig, ConfigError>>),
}

/// Starts openraft and the apply thread. From now on, this node votes and receives entries.
///
/// The future is boxed, so that openraft is compiled once, in this crate, and not in each caller.
pub fn start<'a>(
    options: &'a Options<'a>,
    log: &'a LogStore,
    applier: Applier,
    local_node: LocalNode,
    transport: Arc<dyn Transport>,
    failure: Arc<NodeFailure>,
) -> BoxFuture<'a, Result<StartedRaft, RaftStartError>> {
    Box::pin(start_parts(options, log, applier, local_node, transport, failure))
}

async fn start_parts(
    options: &Options<'_>,
    log: &LogStore,
    applier: Applier,
    local_node: LocalNode,
    transport: Arc<dyn Transport>,
    failure: Arc<NodeFailure>,
) -> Result<StartedRaft, RaftStartError> {
    let driver = applier.driver.clone();
    let metrics = Arc::clone(&applier.metrics);
    let state = applier.state.clone();
    let node = local_node.name().node;
    let peers = Peers::default();
    let network = Network::new(
        local_node,
        transport,
        log.clone(),
        peers.clone(),
        driver.clone(),
        metrics,
        *options.timing,
    );
    let (state_machine, run_apply_loop, apply_loop) =
        StateMachineAdapter::new(applier, log.clone(), Arc::clone(&failure));
    let apply_thread = driver.thread("quorate-apply", options.stack_bytes, run_apply_loop);
    let apply_thread = apply_thread.map_err(RaftStartError::Thread)?;
    let config = raft_config(options.cluster_name, options.timing)?;
    let raft =
        Raft::new(node, config, network, log.clone(), state_machine).await.map_err(Box::new)?;
    let consensus = Consensus::new(
        raft,
        driver,
        *options.timing,
        state,
        failure,
        peers.reports.clone(),
        Arc::new(options.member.clone()),
    );
    Ok(StartedRaft { consensus, peers, apply_thread, apply_loop })
}

fn raft_config(
    cluster_name: &str,
    timing: &Timing,
) -> Result<Arc<openraft::Config>, RaftStartError> {
    let ms = |duration: Duration| duration.as_millis() as u64;
    let (random_min, random_max) = timing.random_wait();
    let config = openraft::Config {
        cluster_name: cluster_name.to_owned(),
        heartbeat_interval: ms(timing.heartbeat),
        // Before an election, openraft waits for the *lease* of the old leader: the time after its last message in
        // which a voter rejects other candidates. Then it waits for a random time between these two values. `Timing`
        // derives them from the configured election timeout.
        election_timeout_min: ms(random_min),
        election_timeout_max: ms(random_max),
        // The maintenance task builds snapshots and purges the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // A leader that restarts begins as a follower.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    };
    Ok(Arc::new(config.validate()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By itself, openraft would purge entries that a follower or a flush still needs.
    #[test]
    fn openraft_never_builds_snapshots_or_purges_by_itself() {
        let timing = Timing {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
        };
        let config = raft_config("test", &timing).unwrap();
        assert_eq!(config.snapshot_policy, SnapshotPolicy::Never);
        assert_eq!(config.max_in_snapshot_log_to_keep, u64::MAX);
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.enable_leader_restore, Some(false));
    }
}
