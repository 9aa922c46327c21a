//! Connections from a node to its own gateway. They carry the frames of the session protocol in memory, so they
//! need neither system calls nor encryption.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_protocol::limits::SESSION_PENDING_MAX;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use tokio::sync::{mpsc, oneshot};

use super::client_socket::{Caller, ClientSocket, ClientSocketEvent, ConnectionId};

/// Local ids lie between those of the listener, which are small, and those of channels, which have the highest bit.
const FIRST_ID: u64 = 1 << 62;
const REQUESTS_QUEUED_MAX: usize = 256;
/// Room for the responses to all pending commands and queries, and as many refusals.
const RESPONSES_QUEUED_MAX: usize = 4 * SESSION_PENDING_MAX;

/// Adds local connections to those of a listener. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LocalConnections(Arc<LocalConnectionsShared>);

#[derive(Debug)]
struct LocalConnectionsShared {
    listener: Arc<dyn ClientSocket>,
    gateway: mpsc::WeakSender<ClientSocketEvent>,
    driver: Driver,
    next_id: AtomicU64,
    /// Removing a connection closes it.
    open: Mutex<BTreeMap<ConnectionId, OpenConnection>>,
}

#[derive(Debug)]
struct OpenConnection {
    responses: mpsc::Sender<Vec<u8>>,
    _closes_when_dropped: oneshot::Sender<()>,
}

impl LocalConnections {
    /// `gateway` also gets the events of `listener`.
    pub fn new(
        listener: Arc<dyn ClientSocket>,
        gateway: &mpsc::Sender<ClientSocketEvent>,
        driver: Driver,
    ) -> Self {
        let (gateway, next_id) = (gateway.downgrade(), AtomicU64::new(FIRST_ID));
        let open = Mutex::default();
        Self(Arc::new(LocalConnectionsShared { listener, gateway, driver, next_id, open }))
    }

    /// Opens a connection, and returns its queues of requests and responses. Drop the queue of requests to close
    /// the connection. Both queues end if the gateway closes the connection, or stops.
    pub fn connect(
        &self,
        caller: Option<Caller>,
    ) -> (mpsc::Sender<Vec<u8>>, mpsc::Receiver<Vec<u8>>) {
        let id = ConnectionId(self.0.next_id.fetch_add(1, Ordering::Relaxed));
        let (requests, for_gateway) = mpsc::channel(REQUESTS_QUEUED_MAX);
        let (responses, from_gateway) = mpsc::channel(RESPONSES_QUEUED_MAX);
        if let Some(gateway) = self.0.gateway.upgrade() {
            let (close, closed) = oneshot::channel();
            let connection = OpenConnection { responses, _closes_when_dropped: close };
            self.0.open.lock().insert(id, connection);
            let connections = self.clone();
            self.0.driver.task(async move {
                tokio::select! {
                    biased;
                    _ = closed => {}
                    _ = forward(id, caller, for_gateway, &gateway) => {}
                    () = gateway.closed() => {}
                }
                connections.close(id);
                // Fails if the gateway has ended.
                let _ = gateway.send(ClientSocketEvent::Disconnected { id }).await;
            });
        }
        (requests, from_gateway)
    }
}

/// Announces a connection, and passes on its frames until one side has ended.
async fn forward(
    id: ConnectionId,
    caller: Option<Caller>,
    mut frames: mpsc::Receiver<Vec<u8>>,
    gateway: &mpsc::Sender<ClientSocketEvent>,
) -> Option<()> {
    let remote = "this node".to_owned();
    gateway.send(ClientSocketEvent::Connected { id, remote, caller }).await.ok()?;
    loop {
        let frame = frames.recv().await?.into();
        gateway.send(ClientSocketEvent::Message { id, frame }).await.ok()?;
    }
}

fn is_local(id: ConnectionId) -> bool {
    (FIRST_ID..2 * FIRST_ID).contains(&id.0)
}

impl ClientSocket for LocalConnections {
    fn send(&self, id: ConnectionId, frame: Bytes) {
        if !is_local(id) {
            return self.0.listener.send(id, frame);
        }
        let mut open = self.0.open.lock();
        // Close the connection instead of dropping a frame silently. The HTTP API then repeats its requests.
        if open.get(&id).is_some_and(|it| it.responses.try_send(frame.into()).is_err()) {
            open.remove(&id);
        }
    }

    fn close(&self, id: ConnectionId) {
        if is_local(id) {
            self.0.open.lock().remove(&id);
        } else {
            self.0.listener.close(id);
        }
    }

    fn measure(&self, metrics: &Metrics) {
        self.0.listener.measure(metrics);
    }

    fn is_full(&self) -> bool {
        self.0.listener.is_full()
    }

    /// Local connections need no step here, because they end with the gateway.
    fn shut_down(&self) -> BoxFuture<'_, ()> {
        self.0.listener.shut_down()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records the connections that it was asked about.
    #[derive(Debug, Default)]
    struct Listener(Mutex<Vec<ConnectionId>>);

    impl ClientSocket for Listener {
        fn send(&self, id: ConnectionId, _: Bytes) {
            self.0.lock().push(id);
        }

        fn close(&self, id: ConnectionId) {
            self.0.lock().push(id);
        }

        fn shut_down(&self) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    /// A local connection, and the gateway's side of it.
    struct Connected {
        id: ConnectionId,
        connections: LocalConnections,
        listener: Arc<Listener>,
        events: mpsc::Receiver<ClientSocketEvent>,
        _listeners_events: mpsc::Sender<ClientSocketEvent>,
        requests: mpsc::Sender<Vec<u8>>,
        responses: mpsc::Receiver<Vec<u8>>,
    }

    async fn connect() -> Connected {
        let (listener, (gateway, mut events)) = (Arc::new(Listener::default()), mpsc::channel(1));
        let connections =
            LocalConnections::new(listener.clone(), &gateway, Driver::node().unwrap());
        let (requests, responses) = connections.connect(Some(Caller::node()));
        let Some(ClientSocketEvent::Connected { id, caller, .. }) = events.recv().await else {
            panic!("the first event is not `Connected`");
        };
        assert_eq!(caller, Some(Caller::node()));
        Connected {
            id,
            connections,
            listener,
            events,
            _listeners_events: gateway,
            requests,
            responses,
        }
    }

    async fn assert_disconnected(
        events: &mut mpsc::Receiver<ClientSocketEvent>,
        expected: ConnectionId,
    ) {
        let event = events.recv().await;
        assert!(matches!(event, Some(ClientSocketEvent::Disconnected { id }) if id == expected));
    }

    #[tokio::test]
    async fn frames_travel_until_the_node_closes_the_connection() {
        let mut it = connect().await;
        it.connections.send(it.id, Bytes::from_static(b"response"));
        assert_eq!(it.responses.recv().await.unwrap(), b"response");
        it.requests.send(b"request".to_vec()).await.unwrap();
        drop(it.requests);
        let event = it.events.recv().await;
        assert!(
            matches!(event, Some(ClientSocketEvent::Message { frame, .. }) if frame == "request")
        );
        assert_disconnected(&mut it.events, it.id).await;
        assert_eq!(it.responses.recv().await, None);
        assert_eq!(*it.listener.0.lock(), []);
    }

    #[tokio::test]
    async fn closed_connection_delivers_its_last_response() {
        let mut it = connect().await;
        it.connections.send(it.id, Bytes::from_static(b"last"));
        it.connections.close(it.id);
        assert_disconnected(&mut it.events, it.id).await;
        assert_eq!(it.responses.recv().await.unwrap(), b"last");
        assert_eq!(it.responses.recv().await, None);
        assert!(it.requests.is_closed());
    }

    #[tokio::test]
    async fn connection_ends_instead_of_losing_a_response() {
        let mut it = connect().await;
        (0..=RESPONSES_QUEUED_MAX).for_each(|_| it.connections.send(it.id, Bytes::new()));
        assert_disconnected(&mut it.events, it.id).await;
    }

    #[tokio::test]
    async fn connections_end_with_the_gateway() {
        let mut it = connect().await;
        drop(it.events);
        assert_eq!(it.responses.recv().await, None);
        assert_eq!(it.connections.connect(None).1.recv().await, None);
    }

    #[tokio::test]
    async fn other_connections_and_channels_belong_to_the_listener() {
        let it = connect().await;
        let (connection, channel) = (ConnectionId(7), ConnectionId(1 << 63 | FIRST_ID));
        it.connections.send(connection, Bytes::new());
        it.connections.close(channel);
        assert_eq!(*it.listener.0.lock(), [connection, channel]);
    }
}
