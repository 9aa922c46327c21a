//! Everything that a [`RaftGroup`](crate::RaftGroup) is started with. `quorate serve` derives it from the
//! configuration, and tests set it directly.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::module::Modules;
use quorate_deployment::ModuleLog;
use quorate_engine::Engine;
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::client_socket::{ClientSocket, ClientSocketEvent};
use quorate_gateway::genesis::Genesis;
use quorate_raft::Timing;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::network::Transport;
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use quorate_runtime::spans::Tracer;
use quorate_storage::disk::Disk;
use quorate_storage::{log, state};
use tokio::sync::mpsc;

use crate::config::Config;
use crate::start::memory_budget;

/// Size of the *reserve*, a file that only holds back disk space. When the disk is nearly full, the node deletes this
/// file, so that a flush and the log still fit.
const RESERVE_BYTES: u64 = 64 << 20;
/// Another node may take the seat of a member that has been silent for this long.
const SEAT_SILENCE: Duration = Duration::from_secs(30);

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Id of this node.
    pub node: NodeId,
    /// The node's *seat*, a stable position in the cluster. A node that starts without data asks its peers for this
    /// seat, and gets a new id with it.
    pub seat: Option<u64>,
    /// While the cluster forms, nodes with a different cluster name are refused.
    pub cluster_name: String,
    /// Name and addresses of this node. Its `incarnation`, the random id of the data directory, is
    /// ignored here.
    pub member: Member,
    /// Addresses of the nodes that form the cluster. This node may be among them.
    pub peers: BTreeMap<NodeId, String>,
    /// Allows a node without data to form a new cluster by itself.
    pub may_form: bool,
    /// True if all members have seats. A restore or repair then opens the other seats.
    pub has_only_seats: bool,
    pub timing: Timing,
    /// Log kept for followers that are behind.
    pub log_keep_bytes: u64,
    /// Size of the file that holds back disk space for when the disk is nearly full. With 0 there is none.
    pub reserve_bytes: u64,
    pub gateway: quorate_gateway::Options,
    pub tuning: Tuning,
}

impl Settings {
    /// Returns the settings for the configuration. `client`, `raft` and `admin` are the bound addresses. If a
    /// configured port is 0, the operating system has chosen one, and other nodes and clients must know that port.
    pub(crate) fn from_config(
        node: NodeId,
        config: &Config,
        client: SocketAddr,
        raft: SocketAddr,
        admin: SocketAddr,
    ) -> Self {
        let peers = &config.cluster.peers.0;
        let member = Member {
            incarnation: [0; 16],
            raft: with_port(config.raft_endpoint(node).0.to_string(), raft),
            client: format!("tcp://{}", with_port(config.client_endpoint().0.to_string(), client)),
            admin: with_port(config.admin_address().to_string(), admin),
            name: config.node_name(node),
        };
        let timing = Timing {
            heartbeat: config.raft.heartbeat_interval,
            election_min: config.raft.election_timeout.min,
            election_max: config.raft.election_timeout.max,
        };
        let tuning = Tuning {
            consistency_check_interval: config.raft.consistency_check_interval,
            // A node that only waits for its next heartbeat must not lose its seat.
            seat_silence: SEAT_SILENCE.max(timing.election_max),
            ..Tuning::default()
        };
        Self {
            node,
            seat: config.node.seat,
            cluster_name: config.cluster.name.clone(),
            member,
            peers: peers.iter().map(|(id, endpoint)| (*id, endpoint.0.to_string())).collect(),
            may_form: config.cluster.form,
            has_only_seats: config.cluster.seats_only,
            timing,
            log_keep_bytes: config.raft.log_keep.get(),
            reserve_bytes: RESERVE_BYTES,
            gateway: quorate_gateway::Options {
                accepts_version_1: config.gateway.accept_version_1,
                accepts_test_users: config.users.accepts_test_users,
                ignores_revocations: config.security.file_only,
                // The leader answers keep-alives only if a majority has acknowledged it within this time.
                quorum_age_max: timing.lease(),
                pending_bytes_max: memory_budget::for_each_queue(config.node.memory),
                ..quorate_gateway::Options::default()
            },
            tuning: memory_budget::scale(tuning, config.node.memory),
        }
    }

    /// Returns the seats that this node *opens* if it starts with restored or repaired data, so that nodes without data
    /// can take them. If all members have seats, `peers` is keyed by seat.
    pub(crate) fn seats_to_open(&self) -> Vec<u64> {
        if !self.has_only_seats {
            return Vec::new();
        }
        self.peers.keys().copied().filter(|seat| Some(*seat) != self.seat).collect()
    }
}

/// Replaces the port 0 in a `configured` address by the port that was bound.
fn with_port(configured: String, bound: SocketAddr) -> String {
    match configured.strip_suffix(":0") {
        Some(host) => format!("{host}:{}", bound.port()),
        None => configured,
    }
}

/// Settings that operators cannot change. Tests set low limits, so that a short run reaches them.
#[derive(Debug, Clone)]
pub struct Tuning {
    /// A purge leaves at least this many entries in the log.
    pub log_entries_kept_min: u64,
    /// Appends wait while this node has more than this many committed entries to apply.
    pub apply_lag_max: u64,
    /// Interval at which the nodes compare their data. With zero, they never do.
    pub consistency_check_interval: Duration,
    /// Approximate size of the keys and values that a consistency check compares.
    pub consistency_check_bytes: usize,
    /// A seat goes to a new data directory only after its node has been silent for this long.
    pub seat_silence: Duration,
    /// Memory for the earlier values of changed rows, which make a rollback quick.
    pub rollback_bytes: usize,
    /// Memory for the live queries of clients and users. Visitors get as much again.
    pub live_query_bytes: usize,
    pub log: log::Config,
    pub state: state::Options,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            log_entries_kept_min: 1024,
            apply_lag_max: 256,
            consistency_check_interval: Duration::ZERO,
            consistency_check_bytes: 64 << 20,
            seat_silence: SEAT_SILENCE,
            rollback_bytes: 64 << 20,
            live_query_bytes: 128 << 20,
            log: log::Config::default(),
            state: state::Options::default(),
        }
    }
}

/// The surroundings of a node: real ones, or those of a test.
#[derive(Debug)]
pub struct Environment {
    pub driver: Driver,
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// Connects to other nodes.
    pub transport: Arc<dyn Transport>,
    pub client_socket: Arc<dyn ClientSocket>,
    pub client_events: mpsc::Receiver<ClientSocketEvent>,
    /// The budget that `client_socket` and the HTTP API count their answers against.
    pub answer_budget: AnswerBudget,
    /// Runs queries.
    pub engine: Arc<Engine>,
    /// Runs modules for log entries. Usually the engine, but tests can add failures.
    pub modules: Arc<dyn Modules>,
    /// The limits and the first module of a new cluster.
    pub genesis: Arc<Genesis>,
    pub metrics: Arc<Metrics>,
    /// `None` if this node exports no spans.
    pub tracer: Option<Tracer>,
    pub apply_status: Arc<ApplyStatus>,
    pub module_log: ModuleLog,
}
