//! Raises the limit of file descriptors, and divides it among the listeners. Reserves some descriptors, so
//! that clients cannot use up all of them.

use quorate_http::ApiLimits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;
use crate::leader_proxy;

/// Descriptors for files, other nodes and operators.
const RESERVED: usize = 128;
/// Clients may always have this many connections, even if too few descriptors remain.
const CONNECTIONS_MIN: usize = 16;
/// Extra connections on the client port, which are kept for the other nodes of the cluster. These nodes can then
/// forward HTTP calls and streams to the leader, even if its clients use all ordinary connections.
const MEMBER_CONNECTIONS: usize = 512;

/// Connections that the listeners may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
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
            clients: config.gateway.connections_max as usize,
            members: MEMBER_CONNECTIONS,
            http: config.listen.http.map(|_| http),
        };
        // A proxied connection has a socket on each side.
        let has_proxy = config.listen.leader_proxy.is_some();
        let proxied = if has_proxy { 2 * leader_proxy::CONNECTIONS_MAX } else { 0 };
        let reserved = RESERVED + proxied;
        let wanted = configured.descriptors() + reserved;
        let descriptors = raise_limit(wanted);
        let allowed = configured.within(descriptors.saturating_sub(reserved));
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
        self.clients + self.members + self.http.map_or(0, ApiLimits::descriptors)
    }

    /// Returns the limits that fit into `descriptors`. HTTP takes its share first, and the client port gets the rest.
    /// No kind of connection gets more than its limit in `self`.
    fn within(self, descriptors: usize) -> Self {
        let for_http = offer(descriptors, self.clients + self.members, descriptors / 3 * 2);
        let http = self.http.map(|http| http.within(for_http));

        let for_port = descriptors.saturating_sub(http.map_or(0, ApiLimits::descriptors));
        let for_members = offer(for_port, self.clients, for_port / 8);
        let members = self.members.min(for_members);

        let for_clients = (for_port - members).max(CONNECTIONS_MIN);
        let clients = self.clients.min(for_clients);
        Self { clients, members, http }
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

    #[test]
    fn clients_cannot_use_the_reserved_descriptors() {
        // The connections that are allowed if `clients` are configured and `free` descriptors remain. 896 remain of the
        // common limit of 1024.
        let fitting = |clients, free| {
            ConnectionLimits { clients, members: MEMBER_CONNECTIONS, http: None }
                .within(free)
                .clients
        };
        assert_eq!(fitting(10_000, usize::MAX), 10_000);
        // Members keep an eighth, which is 112.
        assert_eq!(fitting(10_000, 896), 784);
        assert_eq!(fitting(100, 896), 100);
        assert_eq!(fitting(10_000, 0), CONNECTIONS_MIN);
        assert_eq!(fitting(1, 0), 1);
    }

    #[test]
    fn each_kind_of_connection_gets_its_share_of_few_descriptors() {
        for streams in [4096, 10_000, 1_000_000] {
            let configured = ConnectionLimits {
                clients: 10_000,
                members: MEMBER_CONNECTIONS,
                http: Some(ApiLimits::new(streams)),
            };
            assert_eq!(configured.within(configured.descriptors()), configured);
            let allowed = configured.within(896);
            let http = allowed.http.unwrap();
            assert!(allowed.descriptors() <= 896, "{allowed:?}");
            assert!(allowed.clients > 250 && http.streams > 250 && http.calls > 50, "{allowed:?}");
            assert!(allowed.members > 30, "{allowed:?}");
        }
    }
}
