//! The limits for the connections of the API, and the permits that count against limits.
//!
//! *Streams* (responses with server-sent events) are long-lived, and could use up all connections. So some connections
//! are reserved for calls, which are the short requests. Visitors, who have not signed in, have connections of their
//! own.

use prometheus_client::metrics::gauge::Gauge;
use quorate_gateway::channels::CHANNELS_MAX;
use tokio::sync::OwnedSemaphorePermit;

use crate::users::UserPermit;

/// No limit shrinks below this when file descriptors are scarce.
const CONNECTIONS_MIN: usize = 8;
/// A node holds a session at the leader for each stream of `/v1/stream`. While the leader changes, these sessions are
/// connected to several nodes at once. So they may use this many times the connections that one leader would need.
const LEADER_CHANGE_FACTOR: usize = 4;
/// Connections to other nodes that are allowed even with few streams.
const TO_NODES_MIN: usize = 512;

/// Numbers of connections. Each one needs a file descriptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiLimits {
    /// Streams of clients and users, with a session or with live queries.
    pub streams: usize,
    /// Connections that streams cannot take. Calls may also use those that streams leave free.
    pub calls: usize,
    /// Connections to other nodes, which carry the sessions of streams.
    pub to_nodes: usize,
    /// Connections beyond the limit that may be open at one time, only to get the status 503.
    pub surplus: usize,
    /// Further connections for the live streams of visitors.
    pub visitor_streams: usize,
    /// Further connections for the running requests of visitors.
    pub visitor_calls: usize,
}

impl ApiLimits {
    pub fn new(streams: usize) -> Self {
        // Almost `CHANNELS_MAX` streams share a connection.
        let to_nodes = (LEADER_CHANGE_FACTOR * streams / CHANNELS_MAX).max(TO_NODES_MIN);
        Self { streams, calls: 1024, to_nodes, surplus: 64, visitor_streams: 0, visitor_calls: 0 }
    }

    #[must_use]
    pub fn with_visitors(self, visitor_streams: usize) -> Self {
        Self { visitor_streams, visitor_calls: 256, ..self }
    }

    /// Returns the connections that may be busy with a request or a stream.
    pub(crate) fn busy(self) -> usize {
        self.streams + self.calls + self.visitor_streams + self.visitor_calls
    }

    /// Returns the number of file descriptors that these limits need.
    pub fn descriptors(self) -> usize {
        self.busy() + self.to_nodes + self.surplus
    }

    /// Returns the limits that fit into `descriptors`. They shrink in proportion, with two exceptions. Calls keep up to
    /// a sixth of `descriptors`, even if their proportion is smaller. Streams get the descriptors that are left.
    pub fn within(self, descriptors: usize) -> Self {
        if self.descriptors() <= descriptors {
            return self;
        }
        let scaled = |limit: usize| (limit * descriptors / self.descriptors()).max(CONNECTIONS_MIN);
        let calls = scaled(self.calls).max(descriptors / 6).min(self.calls);
        let to_nodes = scaled(self.to_nodes);
        let surplus = scaled(self.surplus);
        // These are 0 on a node without visitors, and must not grow to the minimum.
        let visitor_streams = scaled(self.visitor_streams).min(self.visitor_streams);
        let visitor_calls = scaled(self.visitor_calls).min(self.visitor_calls);
        let others = calls + to_nodes + surplus + visitor_streams + visitor_calls;
        let streams = descriptors.saturating_sub(others).min(self.streams);
        Self { streams, calls, to_nodes, surplus, visitor_streams, visitor_calls }
    }
}

/// A request counts as running until this is dropped.
#[derive(Debug)]
pub(crate) struct RequestPermits {
    /// One permit for each byte of the body. `None` for an empty body.
    pub(crate) body_memory: Option<OwnedSemaphorePermit>,
    pub(crate) _of_sender: SenderPermit,
}

/// Counts a request among those of its user, or of all visitors. A client has no such limit.
#[derive(Debug)]
pub(crate) enum SenderPermit {
    Client,
    User { _permit: UserPermit },
    Visitor { _permit: OwnedSemaphorePermit },
}

/// A stream counts against its limit, and in the gauge of open streams, until this is dropped.
#[derive(Debug)]
pub(crate) struct StreamPermit {
    _permit: OwnedSemaphorePermit,
    _counted: Counted,
}

impl StreamPermit {
    pub(crate) fn new(permit: OwnedSemaphorePermit, open_streams: &Gauge) -> Self {
        Self { _permit: permit, _counted: Counted::new(open_streams) }
    }
}

/// Counts in a gauge until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted(Gauge);

impl Counted {
    pub(crate) fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}
