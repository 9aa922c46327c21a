//! The settings with which a test starts a cluster of processes, and the configuration file that each node gets.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use quorate_cluster::processes::{NodeConfig, Processes};
use quorate_protocol::NodeId;

/// Settings of a cluster.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Number of nodes, from 1 to 9. Their ids are 1, 2, 3, ...
    pub nodes: u16,
    /// First module: `kv`, `counter`, `work-queue`, or the path of a file.
    pub module: String,
    /// More lines for the table `[genesis]`, which has the limits of a new cluster.
    pub genesis: String,
    /// More lines for the table `[cluster]`. By default, they let nodes without data form a cluster.
    pub cluster: String,
    /// More lines for the table `[raft]`.
    pub raft: String,
    /// More lines for the table `[gateway]`.
    pub gateway: String,
    /// More tables for each node, such as `[users]`.
    pub tables: String,
    /// An existing program, such as an older release. By default, it is that of the current code.
    pub binary: Option<PathBuf>,
    /// Encrypt all connections, with keys from `quorate identity`.
    pub secure: bool,
    /// Accept clients of protocol version 1, and give each node a port that forwards them to the leader.
    pub accept_version_1: bool,
    /// Serve the HTTP API.
    pub http: bool,
    /// Value of `http.streams-max`, if not the default.
    pub streams_max: Option<usize>,
    pub heartbeat_interval: Duration,
    /// Shortest and longest election timeout.
    pub election_timeout: [Duration; 2],
    /// Directory for the data of the nodes. By default, the cluster creates one.
    pub data: Option<PathBuf>,
    /// Value of `QUORATE_FAILPOINT`, which names a point in the code at which the nodes fail. Needs a debug build.
    pub failpoint: Option<String>,
    /// More environment variables for each node, with their values.
    pub variables: Vec<(String, String)>,
    /// Starts a TCP proxy in front of the Raft address of a node, for example to delay traffic. Returns the address of
    /// the proxy, which the other nodes then call.
    pub relay: Option<fn(SocketAddr) -> Result<SocketAddr>>,
}

impl Default for Settings {
    /// Three nodes with the module kv. Their timeouts are half of the defaults: short, but long
    /// enough for a busy machine.
    fn default() -> Self {
        Self {
            nodes: 3,
            module: "kv".to_owned(),
            genesis: String::new(),
            cluster: "form = true".to_owned(),
            raft: String::new(),
            gateway: String::new(),
            tables: String::new(),
            binary: None,
            secure: false,
            accept_version_1: false,
            http: false,
            streams_max: None,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: [Duration::from_millis(500), Duration::from_secs(1)],
            data: None,
            failpoint: None,
            variables: Vec::new(),
            relay: None,
        }
    }
}

/// Writes the configuration file of a node.
pub(super) fn configure(settings: &Settings, processes: &Processes, id: NodeId) -> Result<()> {
    let node = processes.node(id);
    // Write this key only if it is needed, because older releases do not know it.
    let leader_proxy = if settings.accept_version_1 {
        format!("leader-proxy = \"tcp://{}\"", node.leader_proxy)
    } else {
        String::new()
    };
    let http = if settings.http { format!("http = \"{}\"", node.http) } else { String::new() };
    let streams_max = settings.streams_max.map(|max| format!("[http]\nstreams-max = {max}"));
    let streams_max = streams_max.unwrap_or_default();
    let security = if settings.secure {
        format!("[security]\nidentity = 'keys/seat-{}'", node.id)
    } else {
        String::new()
    };
    let milliseconds = |duration: Duration| format!("{}ms", duration.as_millis());
    let [shortest, longest] = settings.election_timeout.map(milliseconds);
    let tables = format!(
        r#"{security}
{streams_max}
{tables}

[raft]
heartbeat-interval = "{heartbeat}"
election-timeout = "{shortest}..{longest}"
{raft_lines}

[gateway]
accept-version-1 = {version_1}
{gateway}

[genesis]
module = '{module}'
{genesis}
"#,
        heartbeat = milliseconds(settings.heartbeat_interval),
        version_1 = settings.accept_version_1,
        module = settings.module,
        gateway = settings.gateway,
        genesis = settings.genesis,
        raft_lines = settings.raft,
        tables = settings.tables,
    );
    let data = settings.data.as_deref().unwrap_or_else(|| processes.scope.directory());
    let listen = &format!("{leader_proxy}\n{http}");
    let config = NodeConfig { data, listen, cluster: &settings.cluster, tables: &tables };
    Ok(processes.configure(id, &config)?)
}
