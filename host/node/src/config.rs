//! The configuration of a node: a TOML file, environment variables that override it, and flags that
//! override both.
//!
//! [`load`] reads and checks all of them. `default.toml` documents every key and its default, and a
//! test compares it with [`Config::default`].
//!
//! `[genesis]` configures a new cluster, not this node. A running cluster ignores it.

mod diagnose;
mod load;
mod offer;
mod validate;
mod values;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use quorate_http::users::{Provider, UserLimits, UserOptions};
use serde::{Deserialize, Serialize};

pub use diagnose::{Error, Problem};
pub use load::{Layers, Loaded, Origin, Override, Setting, environment, ignored_variables, load};
pub use values::{
    BindAddress, Builtin, Endpoint, HostPort, ModuleSource, Peers, Size, TimeoutRange, ValueError,
};

/// The text that `quorate config default` prints.
pub const DEFAULT_TOML: &str = include_str!("config/default.toml");

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    pub node: Node,
    pub listen: Listen,
    pub security: Security,
    pub cluster: Cluster,
    pub raft: Raft,
    pub gateway: Gateway,
    pub http: Http,
    pub users: Users,
    /// Settings of a new cluster, which are replicated from then on.
    pub genesis: Genesis,
    pub log: Log,
}

/// Table `[node]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Node {
    /// At least 1, unique in the cluster, and never used again with a different data directory. Without it, the node keeps
    /// the id in its data directory, or begins with [`Config::first_id`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// A stable position in the cluster, from 1 to 999, instead of `id`. With an empty data directory, the node gets a
    /// new id, and replaces the former node of this seat. Seat 2 has the ids 2, 1002 and so on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seat: Option<u64>,
    /// The name that clients of protocol version 1 see; see [`Config::node_name`]. At most 255 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// All data of the node. Created if it does not exist.
    pub data_dir: PathBuf,
    /// Sets the size of caches and buffers. Not a hard limit. Compiling a module may take half of
    /// it. By default the memory of the server or container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Size>,
}

/// Table `[listen]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Listen {
    /// For clients (ZeroMQ).
    pub client: BindAddress,
    /// For other nodes.
    pub raft: BindAddress,
    /// For operators and monitoring (HTTP).
    #[serde(deserialize_with = "values::deserialize_address")]
    pub admin: SocketAddr,
    /// For programs in any language (HTTP with JSON). By default there is no such port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<SocketAddr>,
    /// Forwards each connection to the client port of the leader, for clients that cannot follow a
    /// redirect. By default there is no such port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_proxy: Option<BindAddress>,
    /// The address that other nodes are told to use; see [`Config::raft_endpoint`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise_raft: Option<Endpoint>,
    /// The address that clients are told to use. By default `client`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise_client: Option<Endpoint>,
    /// The address that operators' tools are told to use. By default `admin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise_admin: Option<HostPort>,
    /// Serves only `/livez`, `/readyz` and `/metrics`, without encryption. By default there is no such
    /// port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<SocketAddr>,
    /// Allows addresses that other servers can reach, although `security.identity` is not set, so nothing is encrypted.
    pub insecure: bool,
}

/// Table `[security]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Security {
    /// A directory that `quorate identity` has generated. Relative to the directory of the configuration file.
    /// Without it, connections have no encryption.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<PathBuf>,
    /// With an identity: also accepts clients without encryption.
    pub plain_clients: bool,
    /// With an identity: admits only the clients in its file `clients`, and ignores the replicated list of clients.
    pub file_only: bool,
}

/// Table `[cluster]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Cluster {
    /// While the cluster forms, nodes with a different cluster name are refused. At most 64 bytes.
    pub name: String,
    /// The nodes that form the cluster, including this one, with their addresses for other nodes.
    /// If members have moved, the others look for them at these addresses.
    pub peers: Peers,
    /// Allows a node without data to form a new cluster. Otherwise it waits for `quorate cluster form`.
    pub form: bool,
    /// Declares that all members use `node.seat`. For an hour after a restore or repair, the nodes of the other seats
    /// in `peers` can join without a step by an operator.
    pub seats_only: bool,
}

/// Table `[raft]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Raft {
    /// 10 ms to 60 s.
    #[serde(with = "humantime_serde")]
    pub heartbeat_interval: Duration,
    /// A follower without a leader waits for a random time in this range, and then starts an
    /// election. The lower end is more than two heartbeats.
    pub election_timeout: TimeoutRange,
    /// Log kept for followers that are behind. 1 MiB to 1 TiB.
    pub log_keep: Size,
    /// Interval of the consistency checks, which compare the stored data of all nodes. 1 s to 7
    /// days.
    #[serde(with = "humantime_serde")]
    pub consistency_check_interval: Duration,
}

/// Table `[gateway]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Gateway {
    /// Open client connections. Further ones are closed at once. 1 to 1 000 000.
    pub connections_max: u32,
    /// Messages below 1 KiB that are queued to one connection. A connection that needs more is closed.
    /// Longer ones count against the budget for answers. 64 KiB to 1 GiB.
    pub queued_bytes_per_connection: Size,
    /// Serves clients that use protocol version 1. These are the clients of zio-raft, a Raft library for Scala.
    pub accept_version_1: bool,
}

/// Table `[http]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Http {
    /// Origins whose web pages may use `listen.http`, such as `https://shop.example`. An origin without a
    /// port stands for all its ports.
    pub origins: Vec<String>,
    /// Open streams. Further ones get the status 503. 0 to 1 000 000.
    pub streams_max: u32,
    /// Live queries of all streams together. 0 to 1 000 000.
    pub live_queries_max: u32,
    /// Lets requests without a token send the public queries of the module.
    pub visitors: bool,
    /// Live streams of all visitors, in addition to `streams_max`. 0 to 1 000 000.
    pub visitor_streams_max: u32,
}

/// Table `[users]`. Without an issuer, the node accepts no users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Users {
    /// The OpenID Connect provider, as its tokens name it in `iss`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Other values of `iss` in tokens that the keys of `issuer` have signed.
    pub issuer_aliases: Vec<String>,
    /// The value that tokens must have in the claim `audience_claim`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// The claim that names this service, usually `aud`.
    pub audience_claim: String,
    /// Claims that tokens must have: `NAME`, or `NAME=VALUE`.
    pub required_claims: Vec<String>,
    /// Claims that the module sees. They are stored in the log.
    pub claims: Vec<String>,
    /// A JWK set with the provider's keys, which are not fetched then. Relative to the directory of the
    /// configuration file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<PathBuf>,
    /// This limit and the next three are for one user on one node.
    pub commands_per_second: u32,
    /// Running requests.
    pub requests_max: u32,
    /// Streams with live queries.
    pub streams_max: u32,
    /// Longest body of a request.
    pub body_max: Size,
    /// Accepts tokens such as `dev:ann`, with which anybody can be anybody. Only `quorate dev` sets it: no file or
    /// variable can.
    #[serde(skip)]
    pub accepts_test_users: bool,
}

impl Users {
    /// Returns the options for the HTTP API. The caller must add `http.visitors`, which is in a different table.
    pub fn options(&self) -> UserOptions {
        let provider = match (&self.issuer, &self.audience) {
            (Some(issuer), Some(audience)) => Some(Provider {
                issuer: issuer.clone(),
                issuer_aliases: self.issuer_aliases.clone(),
                audience: audience.clone(),
                audience_claim: self.audience_claim.clone(),
                required_claims: self.required_claims.clone(),
                claims: self.claims.clone(),
                key_file: self.keys.clone(),
            }),
            _ => None,
        };
        let limits = UserLimits {
            commands_per_second: self.commands_per_second,
            requests: self.requests_max as usize,
            streams: self.streams_max as usize,
            body_bytes: self.body_max.get() as usize,
        };
        UserOptions {
            provider,
            accepts_test_users: self.accepts_test_users,
            accepts_visitors: false,
            limits,
        }
    }
}

/// Table `[genesis]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Genesis {
    /// The first module.
    pub module: ModuleSource,
    /// A session expires after this time without a message from its client, unless the client has
    /// chosen another timeout.
    #[serde(with = "humantime_serde")]
    pub session_timeout: Duration,
    /// The shortest timeout that a client may choose. At least 100 ms.
    #[serde(with = "humantime_serde")]
    pub session_timeout_min: Duration,
    /// The longest timeout that a client may choose. At most 7 days.
    #[serde(with = "humantime_serde")]
    pub session_timeout_max: Duration,
    /// Open sessions. Further ones are rejected. 1 to 10 000 000.
    pub sessions_max: u32,
    /// Responses cached for one session. 1 to 4096.
    pub requests_in_flight_per_session: u32,
    /// Fuel for one command, a measure of executed WebAssembly instructions. 1 000 000 to 1 000 000 000 000.
    pub fuel_per_command: u64,
    /// Memory of one module instance. 1 MiB to 4 GiB, in whole pages of 64 KiB. More than 1 GiB has
    /// no effect.
    pub memory_max: Size,
    /// Longest payload of a command. 1 KiB to 1 MiB.
    pub command_max: Size,
}

/// Table `[log]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Log {
    pub format: LogFormat,
    /// Levels by target, such as `info,quorate_gateway=debug`.
    pub filter: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    Text,
    /// A JSON object per line.
    Json,
}

impl Config {
    /// Returns the id with which the node begins if it has no data.
    pub fn first_id(&self) -> u64 {
        self.node.id.or(self.node.seat).unwrap_or(1)
    }

    /// Returns true if the data directory belongs to a node already.
    pub fn has_data(&self) -> bool {
        self.node.data_dir.join(quorate_storage::log::FILE).exists()
    }

    /// Returns the configured name, or `node-<id>`. With a seat, it is `node-<seat>`, and so outlasts the ids.
    pub fn node_name(&self, id: u64) -> String {
        let id = self.node.seat.unwrap_or(id);
        self.node.name.clone().unwrap_or_else(|| format!("node-{id}"))
    }

    /// Returns the address that other nodes are told to use. It is the first of these that applies:
    ///
    /// 1. `listen.advertise-raft`.
    /// 2. This node's entry in `cluster.peers`, if that is a DNS name, or if `listen.raft` is 0.0.0.0.
    /// 3. `listen.raft`.
    pub fn raft_endpoint(&self, id: u64) -> Endpoint {
        if let Some(advertised) = &self.listen.advertise_raft {
            return advertised.clone();
        }
        let bound = Endpoint::from(self.listen.raft.0);
        match self.cluster.peers.0.get(&self.node.seat.unwrap_or(id)) {
            Some(peer) if bound.0.is_unspecified() || !peer.0.is_numeric() => peer.clone(),
            _ => bound,
        }
    }

    /// Returns the address that clients are told to use.
    pub fn client_endpoint(&self) -> Endpoint {
        let bound = || Endpoint::from(self.listen.client.0);
        self.listen.advertise_client.clone().unwrap_or_else(bound)
    }

    /// Returns the address that operators' tools are told to use.
    pub fn admin_address(&self) -> HostPort {
        let bound = || HostPort::from(self.listen.admin);
        self.listen.advertise_admin.clone().unwrap_or_else(bound)
    }
}

impl Default for Node {
    fn default() -> Self {
        Self {
            id: None,
            seat: None,
            name: None,
            data_dir: PathBuf::from("/var/lib/quorate"),
            memory: None,
        }
    }
}

impl Default for Listen {
    fn default() -> Self {
        Self {
            client: BindAddress(loopback(7400)),
            raft: BindAddress(loopback(7401)),
            admin: loopback(7402),
            http: None,
            leader_proxy: None,
            advertise_raft: None,
            advertise_client: None,
            advertise_admin: None,
            health: None,
            insecure: false,
        }
    }
}

impl Default for Cluster {
    fn default() -> Self {
        let alone = BTreeMap::from([(1, Endpoint::from(loopback(7401)))]);
        Self { name: "dev".to_owned(), peers: Peers(alone), form: false, seats_only: false }
    }
}

impl Default for Raft {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(200),
            election_timeout: TimeoutRange {
                min: Duration::from_secs(1),
                max: Duration::from_secs(2),
            },
            log_keep: Size::mib(256),
            consistency_check_interval: Duration::from_secs(60),
        }
    }
}

impl Default for Gateway {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            queued_bytes_per_connection: Size::mib(8),
            accept_version_1: false,
        }
    }
}

impl Default for Http {
    fn default() -> Self {
        Self {
            origins: Vec::new(),
            streams_max: 4096,
            live_queries_max: 10_000,
            visitors: false,
            visitor_streams_max: 10_000,
        }
    }
}

impl Default for Users {
    fn default() -> Self {
        let limits = UserLimits::default();
        Self {
            issuer: None,
            issuer_aliases: Vec::new(),
            audience: None,
            audience_claim: "aud".to_owned(),
            required_claims: Vec::new(),
            claims: Vec::new(),
            keys: None,
            commands_per_second: limits.commands_per_second,
            requests_max: limits.requests as u32,
            streams_max: limits.streams as u32,
            body_max: Size::kib(limits.body_bytes as u64 / 1024),
            accepts_test_users: false,
        }
    }
}

impl Default for Genesis {
    fn default() -> Self {
        Self {
            module: ModuleSource::Builtin(Builtin::Kv),
            session_timeout: Duration::from_secs(90),
            session_timeout_min: Duration::from_secs(1),
            session_timeout_max: Duration::from_secs(24 * 3600),
            sessions_max: 100_000,
            requests_in_flight_per_session: 4096,
            fuel_per_command: 1_000_000_000,
            memory_max: Size::mib(64),
            command_max: Size::mib(1),
        }
    }
}

impl Default for Log {
    fn default() -> Self {
        Self { format: LogFormat::Text, filter: "info,openraft=error".to_owned() }
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

#[cfg(test)]
mod config_test;
