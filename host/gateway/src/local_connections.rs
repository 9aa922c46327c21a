//! Connections from a node to its own gateway, which the HTTP API uses while this node leads.
//!
//! They carry the frames of the session protocol in memory, so they need neither system calls nor encryption. A task
//! for each connection passes its requests to the gateway. The gateway puts its responses directly into a queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::limits::SESSION_PENDING_MAX;
use quorate_runtime::drive::Driver;
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;

use super::client_socket::{Caller, ClientSocketEvent, ConnectionId};

const REQUESTS_QUEUED_MAX: usize = 256;
/// A connection may have `SESSION_PENDING_MAX` pending commands, and as many queries. The queue has room for all their
/// responses, and for as many refusals again.
const RESPONSES_QUEUED_MAX: usize = 4 * SESSION_PENDING_MAX;

#[derive(Debug)]
pub struct LocalConnections {
    /// Weak, so that it does not keep the gateway's queue of events open.
    gateway: mpsc::WeakSender<ClientSocketEvent>,
    driver: Driver,
    next_number: AtomicU64,
    /// Removing a connection closes it.
    open: Mutex<BTreeMap<u64, OpenConnection>>,
}

/// The node's end of a local connection. Drop `requests` to close the connection. Both queues end if the gateway closes
/// the connection, or stops.
#[derive(Debug)]
pub struct LocalConnection {
    pub requests: mpsc::Sender<Vec<u8>>,
    pub responses: mpsc::Receiver<Vec<u8>>,
}

/// The gateway's end of a local connection.
#[derive(Debug)]
struct OpenConnection {
    responses: mpsc::Sender<Vec<u8>>,
    /// Dropping this sender ends the task of the connection.
    _closes_when_dropped: oneshot::Sender<()>,
}

impl LocalConnections {
    pub fn new(gateway: &mpsc::Sender<ClientSocketEvent>, driver: Driver) -> Arc<Self> {
        Arc::new(Self {
            gateway: gateway.downgrade(),
            driver,
            next_number: AtomicU64::new(0),
            open: Mutex::default(),
        })
    }

    /// Opens a connection. If the gateway has ended, the connection is closed from the start.
    pub fn connect(self: &Arc<Self>, caller: Option<Caller>) -> LocalConnection {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (requests, for_gateway) = mpsc::channel(REQUESTS_QUEUED_MAX);
        let (responses, from_gateway) = mpsc::channel(RESPONSES_QUEUED_MAX);
        if let Some(gateway) = self.gateway.upgrade() {
            let (close, closed) = oneshot::channel();
            let connection = OpenConnection { responses, _closes_when_dropped: close };
            self.open.lock().insert(number, connection);
            let connections = Arc::clone(self);
            let id = ConnectionId::Memory(number);
            self.driver.task(async move {
                tokio::select! {
                    biased;
                    _ = closed => {}
                    () = forward(id, caller, for_gateway, &gateway) => {}
                    () = gateway.closed() => {}
                }
                connections.close(number);
                // Fails if the gateway has ended.
                let _ = gateway.send(ClientSocketEvent::Disconnected { id }).await;
            });
        }
        LocalConnection { requests, responses: from_gateway }
    }

    pub(crate) fn send(&self, number: u64, frame: Bytes) {
        let mut open = self.open.lock();
        let Some(connection) = open.get(&number) else { return };
        if connection.responses.try_send(frame.into()).is_err() {
            // Close the connection instead of dropping a frame silently. The HTTP API then repeats its requests.
            open.remove(&number);
        }
    }

    pub(crate) fn close(&self, number: u64) {
        self.open.lock().remove(&number);
    }
}

/// Announces a connection to the gateway, and passes on its frames until one side has ended.
async fn forward(
    id: ConnectionId,
    caller: Option<Caller>,
    mut frames: mpsc::Receiver<Vec<u8>>,
    gateway: &mpsc::Sender<ClientSocketEvent>,
) {
    let remote = "this node".to_owned();
    if gateway.send(ClientSocketEvent::Connected { id, remote, caller }).await.is_err() {
        return;
    }
    // Frames that have arrived together should share a log entry. So tokio must not switch to the gateway between them.
    let mut arrived = Vec::new();
    while frames.recv_many(&mut arrived, REQUESTS_QUEUED_MAX).await > 0 {
        for frame in arrived.drain(..) {
            let message = ClientSocketEvent::Message { id, frame: frame.into() };
            if unconstrained(gateway.send(message)).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A local connection, and the gateway's side of it.
    struct Connected {
        number: u64,
        connections: Arc<LocalConnections>,
        events: mpsc::Receiver<ClientSocketEvent>,
        /// Keeps the queue of events open, because `LocalConnections` has only a weak sender.
        _gateway: mpsc::Sender<ClientSocketEvent>,
        requests: mpsc::Sender<Vec<u8>>,
        responses: mpsc::Receiver<Vec<u8>>,
    }

    async fn connect() -> Connected {
        let (gateway, mut events) = mpsc::channel(1);
        let connections = LocalConnections::new(&gateway, Driver::node().unwrap());
        let LocalConnection { requests, responses } = connections.connect(Some(Caller::node()));
        let Some(ClientSocketEvent::Connected { id: ConnectionId::Memory(number), caller, .. }) =
            events.recv().await
        else {
            panic!("the first event is not `Connected`");
        };
        assert_eq!(caller, Some(Caller::node()));
        Connected { number, connections, events, _gateway: gateway, requests, responses }
    }

    async fn assert_disconnected(events: &mut mpsc::Receiver<ClientSocketEvent>, number: u64) {
        let expected = ConnectionId::Memory(number);
        let event = events.recv().await;
        assert!(matches!(event, Some(ClientSocketEvent::Disconnected { id }) if id == expected));
    }

    #[tokio::test]
    async fn frames_travel_until_the_node_closes_the_connection() {
        let mut local = connect().await;
        local.connections.send(local.number, Bytes::from_static(b"response"));
        assert_eq!(local.responses.recv().await.unwrap(), b"response");
        local.requests.send(b"request".to_vec()).await.unwrap();
        drop(local.requests);
        let event = local.events.recv().await;
        assert!(
            matches!(event, Some(ClientSocketEvent::Message { frame, .. }) if frame == "request")
        );
        assert_disconnected(&mut local.events, local.number).await;
        assert_eq!(local.responses.recv().await, None);
    }

    #[tokio::test]
    async fn frames_that_are_sent_together_reach_the_gateway_together() {
        let (gateway, mut events) = mpsc::channel(2 * REQUESTS_QUEUED_MAX);
        let local = LocalConnections::new(&gateway, Driver::node().unwrap()).connect(None);
        for _ in 0..REQUESTS_QUEUED_MAX {
            local.requests.try_send(Vec::new()).unwrap();
        }
        // Count the frames in a task, which runs as soon as that of the connection lets it.
        let count_frames = async move {
            assert!(matches!(events.recv().await, Some(ClientSocketEvent::Connected { .. })));
            events.len()
        };
        assert_eq!(quorate_runtime::drive::spawn(count_frames).await.unwrap(), REQUESTS_QUEUED_MAX);
    }

    #[tokio::test]
    async fn closed_connection_delivers_its_last_response() {
        let mut local = connect().await;
        local.connections.send(local.number, Bytes::from_static(b"last"));
        local.connections.close(local.number);
        assert_disconnected(&mut local.events, local.number).await;
        assert_eq!(local.responses.recv().await.unwrap(), b"last");
        assert_eq!(local.responses.recv().await, None);
        assert!(local.requests.is_closed());
    }

    #[tokio::test]
    async fn connection_ends_instead_of_losing_a_response() {
        let mut local = connect().await;
        // Send one response more than the queue can take.
        (0..=RESPONSES_QUEUED_MAX).for_each(|_| local.connections.send(local.number, Bytes::new()));
        assert_disconnected(&mut local.events, local.number).await;
    }

    #[tokio::test]
    async fn connections_end_with_the_gateway() {
        let mut local = connect().await;
        drop(local.events);
        assert_eq!(local.responses.recv().await, None);
        assert_eq!(local.connections.connect(None).responses.recv().await, None);
    }
}
