//! Checks the bounds of values, and values that contradict each other.
//!
//! `load` calls [`violations`], and finds the place in the file, variable or flag that has caused each violation. The
//! rules for a table such as `[raft]` are in the function of the same name.
//!
//! `Config::first_id` is the id with which a node without data begins: its configured id, or else its seat, or else 1.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::seat::SEAT_MAX;

use super::{Config, Endpoint, Size};
use crate::compat;

/// The only listener that may be public without encryption, because everybody may see what it serves.
const HEALTH: &str = "listen.health";
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
pub(super) struct Violation {
    /// The keys that are involved, the most likely cause first.
    pub(super) keys: Vec<String>,
    pub(super) message: String,
    pub(super) hint: Option<String>,
}

/// Collects the violations.
#[derive(Default)]
struct Check(Vec<Violation>);

/// Returns everything that is wrong with `config`.
pub(super) fn violations(config: &Config) -> Vec<Violation> {
    let mut check = Check::default();
    node(config, &mut check);
    listen(config, &mut check);
    cluster(config, &mut check);
    raft(config, &mut check);
    gateway(config, &mut check);
    http(config, &mut check);
    users(config, &mut check);
    genesis(config, &mut check);
    check.0
}

impl Check {
    fn fail(&mut self, keys: &[&str], message: String, hint: impl Into<Option<&'static str>>) {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        self.0.push(Violation { keys, message, hint: hint.into().map(str::to_owned) });
    }

    fn within<T: PartialOrd + Display>(&mut self, key: &str, value: T, min: T, max: T) {
        if value < min || value > max {
            let message = format!("{key} is {value}, it must be between {min} and {max}");
            self.fail(&[key], message, None);
        }
    }

    fn duration(&mut self, key: &str, value: Duration, min: Duration, max: Duration) {
        if value < min || value > max {
            let [value, min, max] = [value, min, max].map(text);
            let message = format!("{key} is {value}, it must be between {min} and {max}");
            self.fail(&[key], message, None);
        }
    }

    fn length(&mut self, key: &str, value: &str, bytes_max: usize) {
        let len = value.len();
        if len == 0 || len > bytes_max {
            let message = format!("{key} has {len} bytes, it must have between 1 and {bytes_max}");
            self.fail(&[key], message, None);
        }
    }
}

fn text(duration: Duration) -> String {
    humantime_serde::re::humantime::format_duration(duration).to_string()
}

fn node(config: &Config, check: &mut Check) {
    if let Some(id) = config.node.id {
        check.within("node.id", id, 1, i64::MAX as u64);
    }
    // A *seat* is a stable position in the cluster. Its node gets its id from the cluster, so none may be configured.
    if let Some(seat) = config.node.seat {
        if !(1..=SEAT_MAX).contains(&seat) {
            let message = format!("node.seat is {seat}, it must be between 1 and {SEAT_MAX}");
            let hint = "the seat of a node is the last three digits of its id; see \"Move to seats\" in the manual";
            check.fail(&["node.seat"], message, hint);
        }
        if config.node.id.is_some() {
            let message = "node.seat and node.id are both set".to_owned();
            let hint = "keep only node.seat; the node gets its id from the nodes in cluster.peers";
            check.fail(&["node.id", "node.seat"], message, hint);
        }
    }
    if config.cluster.seats_only && config.node.seat.is_none() {
        let message = "cluster.seats-only is true, but node.seat is not set".to_owned();
        check.fail(&["cluster.seats-only"], message, "set node.seat, in place of node.id");
    }
    if config.cluster.seats_only
        && let Some(peer) = config.cluster.peers.0.keys().find(|peer| **peer > SEAT_MAX)
    {
        let message = format!("cluster.peers names {peer}, which is not a seat");
        let key = format!("cluster.peers.{peer}");
        check.fail(&[key.as_str()], message, "list the seats, and not the ids of their nodes");
    }
    if let Some(name) = &config.node.name {
        check.length("node.name", name, 255);
    }
    if let Some(memory) = config.node.memory {
        check.within("node.memory", memory, Size::mib(256), Size::gib(1024));
    }
    if config.node.data_dir.as_os_str().is_empty() {
        check.fail(&["node.data-dir"], "node.data-dir is empty".to_owned(), None);
    }
    // A node that already has its data in a directory named `~` keeps working.
    if config.node.data_dir.starts_with("~") && !config.has_data() {
        let message = "node.data-dir begins with ~, which only a shell expands".to_owned();
        check.fail(&["node.data-dir"], message, "write the whole path");
    }
}

fn listen(config: &Config, check: &mut Check) {
    let listen = &config.listen;
    let mut bound = vec![
        ("listen.client", listen.client.0),
        ("listen.raft", listen.raft.0),
        ("listen.admin", listen.admin),
    ];
    bound.extend(listen.http.map(|address| ("listen.http", address)));
    bound.extend(listen.leader_proxy.map(|address| ("listen.leader-proxy", address.0)));
    bound.extend(listen.health.map(|address| (HEALTH, address)));
    for (at, &(key, address)) in bound.iter().enumerate() {
        public_address(key, address, config, check);
        for &(other_key, other) in &bound[..at] {
            if use_same_port(address, other) {
                let port = address.port();
                let message = format!("{key} and {other_key} have the same port {port}");
                check.fail(&[key, other_key], message, None);
            }
        }
    }
    advertised(config, check);
}

/// Checks that other hosts cannot reach a listener without encryption, unless the operator allows that.
fn public_address(key: &str, address: SocketAddr, config: &Config, check: &mut Check) {
    let may_be_public =
        config.listen.insecure || config.security.identity.is_some() || key == HEALTH;
    if address.ip().is_loopback() || may_be_public {
        return;
    }
    let message = format!("{key} is {address}, which other hosts can reach without encryption");
    let hint = "make an identity with `quorate identity`, and set `security.identity`. On a \
                network that you trust, `listen.insecure = true` or `--insecure` allows it";
    check.fail(&[key], message, hint);
}

fn use_same_port(one: SocketAddr, other: SocketAddr) -> bool {
    let ips_overlap =
        one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    // With port 0, the operating system chooses a free port.
    one.port() != 0 && one.port() == other.port() && ips_overlap
}

/// Checks that the addresses which this node tells to others are not wildcards such as 0.0.0.0.
fn advertised(config: &Config, check: &mut Check) {
    let id = config.first_id();
    let advertised_addresses = [
        ("listen.advertise-raft", "listen.raft", config.raft_endpoint(id).0),
        ("listen.advertise-client", "listen.client", config.client_endpoint().0),
        ("listen.advertise-admin", "listen.admin", config.admin_address()),
    ];
    for (key, listen_key, address) in advertised_addresses {
        if address.is_unspecified() {
            let message = format!("nobody can connect to {address}: {key} is needed");
            let hint = "name the address under which the others reach this node";
            check.fail(&[key, listen_key], message, hint);
        }
    }
}

fn cluster(config: &Config, check: &mut Check) {
    check.length("cluster.name", &config.cluster.name, 64);
    // A node with data finds the members there.
    if !config.has_data() {
        founders(config, check);
    }
    peer_addresses(config, check);
    own_peer_address(config, check);
}

/// Checks that `cluster.peers` names the nodes that form the cluster, including this one.
fn founders(config: &Config, check: &mut Check) {
    let peers = &config.cluster.peers.0;
    let id = config.first_id();
    // The id 0 is invalid, and the function `node` reports that, so it needs no second error here. A node in a seat
    // need not be listed, because it may have been added after the cluster was formed.
    let must_be_listed = id != 0 && config.node.seat.is_none();
    if peers.is_empty() {
        let message = "cluster.peers is empty".to_owned();
        let hint = "name every founding node, this one included: 1 = \"tcp://127.0.0.1:7401\"";
        check.fail(&["cluster.peers"], message, hint);
    } else if must_be_listed && !peers.contains_key(&id) {
        let known = peers.keys().map(u64::to_string).collect::<Vec<_>>().join(", ");
        let message = format!("node.id is {id}, but cluster.peers names only {known}");
        let hint = "name every founding node, this one included. To join a running cluster, set node.seat instead";
        check.fail(&["node.id", "cluster.peers"], message, hint);
    }
}

/// Checks that each peer has an address of its own, which is not a wildcard.
fn peer_addresses(config: &Config, check: &mut Check) {
    let mut seen: BTreeMap<&Endpoint, u64> = BTreeMap::new();
    for (id, endpoint) in &config.cluster.peers.0 {
        let key = format!("cluster.peers.{id}");
        if endpoint.0.is_unspecified() {
            let message = format!("{key} is {endpoint}, which nobody can connect to");
            check.fail(&[&key], message, "name the address under which the others reach it");
        }
        if let Some(other) = seen.insert(endpoint, *id) {
            let other = format!("cluster.peers.{other}");
            let message = format!("{key} and {other} have the same address {endpoint}");
            check.fail(&[&key, &other], message, None);
        }
    }
}

/// Catches a client or admin port that was entered as this node's address in `cluster.peers`.
fn own_peer_address(config: &Config, check: &mut Check) {
    let id = config.first_id();
    let Some(own) = config.cluster.peers.0.get(&id) else { return };
    let advertised_addresses =
        [("listen.client", config.client_endpoint().0), ("listen.admin", config.admin_address())];
    for (key, address) in advertised_addresses {
        if own.0 == address && address.port() != config.listen.raft.0.port() {
            let peer = format!("cluster.peers.{id}");
            let message = format!("{peer} is the address of {key}, not of listen.raft");
            check.fail(&[&peer, key], message, "give the raft port of every node");
        }
    }
}

fn raft(config: &Config, check: &mut Check) {
    let raft = &config.raft;
    let heartbeat = raft.heartbeat_interval;
    let heartbeat_key = "raft.heartbeat-interval";
    let election = raft.election_timeout;
    let election_key = "raft.election-timeout";
    let minute = Duration::from_secs(60);
    check.duration(heartbeat_key, heartbeat, Duration::from_millis(10), minute);
    let is_ascending = election.min < election.max;
    if !is_ascending || election.max > 10 * minute {
        let problem = if is_ascending {
            "it must end within 10m"
        } else {
            "a range that ends before it begins"
        };
        let message = format!("{election_key} is {election}, {problem}");
        check.fail(&[election_key], message, "write shortest..longest, such as \"1s..2s\"");
    }
    if election.min <= heartbeat.saturating_mul(2) {
        let message = format!(
            "{election_key} begins at {}, it must be more than twice {heartbeat_key} ({})",
            text(election.min),
            text(heartbeat)
        );
        let hint = "five heartbeats or more, so that one lost heartbeat causes no election";
        check.fail(&[election_key, heartbeat_key], message, hint);
    }
    let interval = raft.consistency_check_interval;
    let key = "raft.consistency-check-interval";
    check.duration(key, interval, Duration::from_secs(1), 7 * DAY);
    check.within("raft.log-keep", raft.log_keep, Size::mib(1), Size::gib(1024));
}

fn gateway(config: &Config, check: &mut Check) {
    let gateway = &config.gateway;
    check.within("gateway.connections-max", gateway.connections_max, 1, 1_000_000);
    let queued = gateway.queued_bytes_per_connection;
    let key = "gateway.queued-bytes-per-connection";
    check.within(key, queued, Size::kib(64), Size::gib(1));
}

fn http(config: &Config, check: &mut Check) {
    check.within("http.streams-max", config.http.streams_max, 0, 1_000_000);
    check.within("http.live-queries-max", config.http.live_queries_max, 0, 1_000_000);
    check.within("http.visitor-streams-max", config.http.visitor_streams_max, 0, 1_000_000);
    if config.http.visitors {
        require_authentication("http.visitors", config, check);
    }
}

/// `[users]` describes the login provider whose tokens the HTTP API accepts.
fn users(config: &Config, check: &mut Check) {
    const ISSUER: &str = "users.issuer";
    let users = &config.users;
    check.within("users.commands-per-second", users.commands_per_second, 1, 1_000_000);
    check.within("users.requests-max", users.requests_max, 1, 1_000_000);
    check.within("users.streams-max", users.streams_max, 0, 1_000_000);
    check.within("users.body-max", users.body_max, Size::kib(1), Size::mib(4));
    let Some(issuer) = &users.issuer else {
        let lists = [&users.claims, &users.required_claims, &users.issuer_aliases];
        let has_list = lists.iter().any(|list| !list.is_empty());
        let describes_provider = users.audience.is_some() || users.keys.is_some() || has_list;
        if describes_provider {
            let hint = "name the provider, as its tokens do in `iss`";
            check.fail(&["users"], format!("{ISSUER} is missing"), hint);
        }
        return;
    };
    if users.keys.is_some() {
        // The provider's public keys come from a file, and are not fetched from the issuer. So it need not be a URL.
        check.length(ISSUER, issuer, 1024);
    } else if let Err(problem) = quorate_http::users::check_issuer(issuer) {
        let hint =
            "the node fetches the keys there, so only a provider on this host may use http://";
        check.fail(&[ISSUER], format!("{ISSUER}: {problem}"), hint);
    }
    check.length("users.audience-claim", &users.audience_claim, 1024);
    for rule in &users.required_claims {
        if rule.split('=').any(|part| part.is_empty() || part.trim() != part) {
            let message = format!("users.required-claims has {rule:?}, which no token fits");
            check.fail(&["users.required-claims"], message, "write \"NAME\" or \"NAME=VALUE\"");
        }
    }
    match &users.audience {
        Some(audience) => check.length("users.audience", audience, 1024),
        None => {
            let hint = "without it, tokens for the provider's other services would be valid here";
            check.fail(&[ISSUER], "users.audience is missing".to_owned(), hint);
        }
    }
    require_authentication(ISSUER, config, check);
}

/// Fails if the node would trust a request without a token. `key` is the setting that opens the HTTP API to the public,
/// and so makes this a problem.
fn require_authentication(key: &str, config: &Config, check: &mut Check) {
    if config.security.identity.is_none() {
        let message =
            format!("{key} needs security.identity: without it, every request is trusted");
        check.fail(&[key], message, "generate an identity with `quorate identity`");
    } else if config.security.plain_clients {
        let message = format!(
            "{key} is set, but security.plain-clients trusts every request without a token"
        );
        let hint = "remove security.plain-clients on all nodes";
        check.fail(&["security.plain-clients", key], message, hint);
    }
}

fn genesis(config: &Config, check: &mut Check) {
    let genesis = &config.genesis;
    let timeouts = [
        ("genesis.session-timeout", genesis.session_timeout),
        ("genesis.session-timeout-min", genesis.session_timeout_min),
        ("genesis.session-timeout-max", genesis.session_timeout_max),
    ];
    for (key, timeout) in timeouts {
        check.duration(key, timeout, Duration::from_millis(100), 7 * DAY);
    }
    let [timeout, min, max] = timeouts;
    // The order must be min <= timeout <= max.
    for ((low_key, low), (high_key, high)) in [(min, timeout), (timeout, max)] {
        // A `high` of zero was reported above, as out of bounds, and needs no second error.
        if low > high && !high.is_zero() {
            let message =
                format!("{low_key} ({}) is more than {high_key} ({})", text(low), text(high));
            check.fail(&[low_key, high_key], message, None);
        }
    }
    check.within("genesis.sessions-max", genesis.sessions_max, 1, 10_000_000);
    let requests = genesis.requests_in_flight_per_session;
    check.within("genesis.requests-in-flight-per-session", requests, 1, 4096);
    let fuel = genesis.fuel_per_command;
    check.within("genesis.fuel-per-command", fuel, 1_000_000, 1_000_000_000_000);
    let memory_max = Size::gib(compat::MEMORY_MAX_GIB);
    check.within("genesis.memory-max", genesis.memory_max, Size::mib(1), memory_max);
    let wasm_page = Size::kib(64);
    if !genesis.memory_max.get().is_multiple_of(wasm_page.get()) {
        let message = format!("genesis.memory-max is {}, not whole pages", genesis.memory_max);
        check.fail(&["genesis.memory-max"], message, "a page has 64KiB");
    }
    check.within("genesis.command-max", genesis.command_max, Size::kib(1), Size::mib(1));
}
