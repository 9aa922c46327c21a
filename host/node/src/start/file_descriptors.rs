//! Raises the limit of file descriptors, and divides it among all listeners. So the connections to one port can take
//! no descriptor from another port, or from the files.

use quorate_http::ApiLimits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;
use crate::{admin, leader_proxy};

/// Descriptors for files, and for this node's own connections to other nodes.
const RESERVED: usize = 128;
/// Each port may always have this many connections, even if too few descriptors remain.
const CONNECTIONS_MIN: usize = 16;
/// Connections on the raft port. Each of the other nodes needs only a few.
const NODE_CONNECTIONS: usize = 256;
/// Extra connections on the client port, which are kept for the other nodes of the cluster. These nodes can then
/// forward HTTP calls and streams to the leader, even if its clients use all ordinary connections.
const MEMBER_CONNECTIONS: usize = 512;

/// Connections that the listeners may have. A port that is not configured has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    /// Connections on the raft port.
    pub(crate) nodes: usize,
    /// Connections on the admin port.
    pub(crate) operators: usize,
    /// Connections on `listen.health`.
    pub(crate) monitoring: usize,
    /// Connections on `listen.leader-proxy`.
    pub(crate) proxied: usize,
    /// Connections on the ZeroMQ client port.
    pub(crate) clients: usize,
    /// Extra connections on that port, which are kept for the other nodes of the cluster.
    pub(crate) members: usize,
    /// `None` without `listen.http`.
    pub(crate) http: Option<ApiLimits>,
}

impl ConnectionLimits {
    /// Raises the limit of this process, if the operating system allows it. Returns the configured limits,
    /// or lower ones that fit.
    pub(crate) fn reserve(config: &Config) -> Self {
        let mut http = ApiLimits::new(config.http.streams_max as usize);
        if config.http.visitors {
            http = http.with_visitors(config.http.visitor_streams_max as usize);
        }
        let configured = Self {
            nodes: NODE_CONNECTIONS,
            operators: admin::CONNECTIONS_MAX,
            monitoring: config.listen.health.map_or(0, |_| admin::CONNECTIONS_MAX),
            proxied: config.listen.leader_proxy.map_or(0, |_| leader_proxy::CONNECTIONS_MAX),
            clients: config.gateway.connections_max as usize,
            members: MEMBER_CONNECTIONS,
            http: config.listen.http.map(|_| http),
        };
        let wanted = configured.descriptors() + RESERVED;
        let descriptors = raise_limit(wanted);
        let allowed = configured.within(descriptors.saturating_sub(RESERVED));
        if allowed.clients < configured.clients {
            tracing::warn!(
                configured = configured.clients,
                descriptors,
                wanted,
                "the limit of file descriptors (ulimit -n) allows only {} client connections, \
                 fewer than gateway.connections-max",
                allowed.clients
            );
        }
        if let Some(http) = allowed.http
            && allowed.http != configured.http
        {
            tracing::warn!(
                configured = config.http.streams_max,
                visitor_streams = config.http.visitors.then_some(http.visitor_streams),
                descriptors,
                wanted,
                "the limit of file descriptors (ulimit -n) allows only {} HTTP streams (http.streams-max), \
                 and {} other HTTP connections",
                http.streams,
                http.calls
            );
        }
        allowed
    }

    fn descriptors(self) -> usize {
        self.for_small_ports()
            + self.clients
            + self.members
            + self.http.map_or(0, ApiLimits::descriptors)
    }

    /// Returns the descriptors of all ports but those for ZeroMQ and HTTP clients.
    fn for_small_ports(self) -> usize {
        // A proxied connection has a socket on each side. A request of an operator or a probe may call the leader.
        self.nodes + 2 * (self.proxied + self.operators + self.monitoring)
    }

    /// Returns the limits that fit into `descriptors`. No kind of connection gets more than its limit in `self`.
    fn within(self, descriptors: usize) -> Self {
        if descriptors >= self.descriptors() {
            return self;
        }
        let share =
            |limit: usize, divisor: usize| limit.min((descriptors / divisor).max(CONNECTIONS_MIN));
        let limits = Self {
            nodes: share(self.nodes, 8),
            operators: share(self.operators, 32),
            monitoring: share(self.monitoring, 64),
            proxied: share(self.proxied, 8),
            ..self
        };
        limits.with_clients_within(descriptors.saturating_sub(limits.for_small_ports()))
    }

    /// Divides `descriptors` among the clients. HTTP takes its share first, and the client port gets the rest.
    fn with_clients_within(self, descriptors: usize) -> Self {
        let for_http = offer(descriptors, self.clients + self.members, descriptors / 3 * 2);
        let http = self.http.map(|http| http.within(for_http));

        let for_port = descriptors.saturating_sub(http.map_or(0, ApiLimits::descriptors));
        let for_members = offer(for_port, self.clients, for_port / 8);
        let members = self.members.min(for_members);

        let for_clients = (for_port - members).max(CONNECTIONS_MIN);
        let clients = self.clients.min(for_clients);
        Self { clients, members, http, ..self }
    }
}

/// Returns the descriptors for one kind of connection: all that the others do not need, but at least `guaranteed`.
fn offer(available: usize, needed_by_others: usize, guaranteed: usize) -> usize {
    available.saturating_sub(needed_by_others).max(guaranteed)
}

/// Raises the limit towards `wanted`, and returns it.
fn raise_limit(wanted: usize) -> usize {
    // In an `Rlimit`, `None` means unlimited.
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = wanted as u64;
    if limit.current.is_some_and(|current| current < wanted) {
        let raised = Rlimit {
            current: Some(limit.maximum.map_or(wanted, |maximum| maximum.min(wanted))),
            maximum: limit.maximum,
        };
        if setrlimit(Resource::Nofile, raised).is_ok() {
            limit = raised;
        }
    }
    limit.current.and_then(|current| usize::try_from(current).ok()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The default limits, without the optional ports.
    const DEFAULT: ConnectionLimits = ConnectionLimits {
        nodes: NODE_CONNECTIONS,
        operators: admin::CONNECTIONS_MAX,
        monitoring: 0,
        proxied: 0,
        clients: 10_000,
        members: MEMBER_CONNECTIONS,
        http: None,
    };

    #[test]
    fn clients_cannot_use_the_reserved_descriptors() {
        // The connections that are allowed if `clients` are configured and `free` descriptors remain. 896 remain of the
        // common limit of 1024.
        let fitting = |clients, free| ConnectionLimits { clients, ..DEFAULT }.within(free).clients;
        assert_eq!(fitting(10_000, usize::MAX), 10_000);
        // The raft port gets 112, and the admin port 56. Members keep an eighth of the rest, which is 91.
        assert_eq!(fitting(10_000, 896), 637);
        assert_eq!(fitting(100, 896), 100);
        assert_eq!(fitting(10_000, 0), CONNECTIONS_MIN);
        assert_eq!(fitting(1, 0), 1);
    }

    #[test]
    fn each_kind_of_connection_gets_its_share_of_few_descriptors() {
        for streams in [4096, 10_000, 1_000_000] {
            let configured = ConnectionLimits { http: Some(ApiLimits::new(streams)), ..DEFAULT };
            assert_eq!(configured.within(configured.descriptors()), configured);
            let allowed = configured.within(896);
            let http = allowed.http.unwrap();
            assert!(allowed.descriptors() <= 896, "{allowed:?}");
            assert!(allowed.clients > 200 && http.streams > 200 && http.calls > 40, "{allowed:?}");
            assert!(allowed.members > 25, "{allowed:?}");
        }
    }

    #[test]
    fn all_ports_together_stay_within_the_limit() {
        let configured = ConnectionLimits {
            monitoring: admin::CONNECTIONS_MAX,
            proxied: leader_proxy::CONNECTIONS_MAX,
            http: Some(ApiLimits::new(4096)),
            ..DEFAULT
        };
        for descriptors in 384..=configured.descriptors() {
            let allowed = configured.within(descriptors);
            assert!(allowed.descriptors() <= descriptors, "{descriptors}: {allowed:?}");
        }
    }
}
