//! The [`ClientSocket`] of a real node.
//!
//! It joins the sockets of the ZeroMQ listener and the [connections from the node to itself](crate::local_connections).
//! [`ZmtpClientSocket`] sends the gateway's frames, and [`forward`] brings the listener's events to the gateway.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use quorate_runtime::metrics::{Metrics, Reason, Slug};
use quorate_zmtp::curve::PublicKey;
use quorate_zmtp::{ConnectionEvent, ConnectionRefusal, RoutingId, ZmtpServer};
use tokio::sync::mpsc;

use super::answer_budget::{AnswerBudget, COUNTED_BYTES_MIN, Disconnect, Reader};
use super::client_socket::{Caller, ClientSocket, ClientSocketEvent, ConnectionId};
use super::local_connections::LocalConnections;

#[derive(Debug, Clone)]
pub struct ZmtpClientSocket {
    pub server: ZmtpServer,
    pub local: Arc<LocalConnections>,
    pub answer_budget: AnswerBudget,
}

impl ZmtpClientSocket {
    fn queue(&self, socket: u64, frame: Bytes) {
        let id = RoutingId::from_number(socket);
        let queued = if frame.len() < COUNTED_BYTES_MIN {
            self.server.send(id, frame)
        } else {
            self.server.send_uncounted(id, self.reader(id).unsent(frame))
        };
        if let Err(error) = queued {
            tracing::debug!(id = socket, %error, "a frame was not queued");
        }
    }

    fn reader(&self, id: RoutingId) -> Reader {
        let server = self.server.clone();
        let disconnect: Option<Disconnect> = if server.is_sibling(id) {
            None
        } else {
            Some(Arc::new(move || server.disconnect_as_slow(id)))
        };
        self.answer_budget.socket_reader(id.get(), disconnect)
    }
}

impl ClientSocket for ZmtpClientSocket {
    fn send(&self, id: ConnectionId, frame: Bytes) {
        match id {
            ConnectionId::Socket(socket) => self.queue(socket, frame),
            ConnectionId::Memory(number) => self.local.send(number, frame),
            ConnectionId::Channel { .. } => unreachable!("the gateway sends to the carrier"),
        }
    }

    fn close(&self, id: ConnectionId) {
        match id {
            ConnectionId::Socket(socket) => self.server.close(RoutingId::from_number(socket)),
            ConnectionId::Memory(number) => self.local.close(number),
            ConnectionId::Channel { .. } => unreachable!("the gateway sends to the carrier"),
        }
    }

    fn measure(&self, metrics: &Metrics) {
        let counters = self.server.counters();
        let gauge = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        metrics.client_connections.set(gauge(counters.active()));
        let queued_bytes = counters.queued_bytes() + self.answer_budget.unsent_bytes() as u64;
        metrics.client_queued_bytes.set(gauge(queued_bytes));
        for (counter, count) in [
            (&metrics.client_connections_accepted, counters.accepted()),
            (&metrics.client_accept_failures, counters.accept_failures()),
            (&metrics.client_received_messages, counters.messages_in()),
            (&metrics.client_sent_messages, counters.messages_out()),
            (&metrics.client_received_bytes, counters.bytes_in()),
            (&metrics.client_sent_bytes, counters.bytes_out()),
        ] {
            raise(counter, count);
        }
        for refusal in ConnectionRefusal::ALL {
            let label = Reason { reason: Slug(refusal.label()) };
            let refused = metrics.client_connections_refused.get_or_create(&label);
            raise(&refused, counters.refused(refusal));
        }
        // Reasons that never occurred get no counter.
        for (reason, closed) in counters.disconnected_by_reason().filter(|(_, count)| *count > 0) {
            let label = Reason { reason: Slug(reason) };
            raise(&metrics.client_connections_closed.get_or_create(&label), closed);
        }
    }

    fn is_full(&self) -> bool {
        self.server.is_full()
    }

    /// Local connections need no step here, because they end with the gateway.
    fn shut_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.server.shutdown())
    }
}

/// Raises a counter to the listener's count.
fn raise(counter: &Counter, count: u64) {
    counter.inner().fetch_max(count, Ordering::Relaxed);
}

/// The key of an open connection, and the client to which the key belonged when the connection began.
struct Authenticated {
    key: PublicKey,
    caller: Caller,
}

/// Forwards events of the listener to the gateway, until one of them ends. `caller_with` finds the
/// client to which a key belongs.
///
/// The gateway learns the name and the rights of a client only once, when it connects. So if they change, this closes
/// the connection, and the client reconnects with the new ones. The listener must go on accepting the client's key
/// during this change, because libzmq never reconnects after a refusal.
///
/// The future is boxed, so that it is compiled once, and not in each crate that awaits it.
pub fn forward(
    server: ZmtpServer,
    events: mpsc::Receiver<ConnectionEvent>,
    gateway: mpsc::Sender<ClientSocketEvent>,
    caller_with: CallerWithKey,
) -> BoxFuture<'static, ()> {
    Box::pin(forward_events(server, events, gateway, caller_with))
}

/// Returns the client that has this public key, or `None` if the key has no access.
pub type CallerWithKey = Box<dyn Fn(&PublicKey) -> Option<Caller> + Send>;

async fn forward_events(
    server: ZmtpServer,
    mut events: mpsc::Receiver<ConnectionEvent>,
    gateway: mpsc::Sender<ClientSocketEvent>,
    caller_with: CallerWithKey,
) {
    // Signals each change of the keys that the listener accepts.
    let mut security = server.security();
    let mut authenticated = BTreeMap::<RoutingId, Authenticated>::new();
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            Ok(()) = security.changed() => {
                for (id, Authenticated { key, caller }) in &authenticated {
                    if caller_with(key).is_some_and(|current| current != *caller) {
                        server.close(*id);
                    }
                }
                continue;
            }
        };
        let event = match event {
            None => return,
            Some(ConnectionEvent::Connected { id, remote, key, .. }) => {
                let caller = if let Some(key) = key {
                    // An unknown key gets no rights. It was just removed, so the listener closes the connection.
                    let owner = caller_with(&key).unwrap_or_default();
                    authenticated.insert(id, Authenticated { key, caller: owner.clone() });
                    Some(owner)
                } else {
                    None
                };
                let id = ConnectionId::Socket(id.get());
                ClientSocketEvent::Connected { id, remote: remote.to_string(), caller }
            }
            Some(ConnectionEvent::Message { id, payload }) => {
                ClientSocketEvent::Message { id: ConnectionId::Socket(id.get()), frame: payload }
            }
            Some(ConnectionEvent::Disconnected { id, .. }) => {
                authenticated.remove(&id);
                ClientSocketEvent::Disconnected { id: ConnectionId::Socket(id.get()) }
            }
        };
        if gateway.send(event).await.is_err() {
            return;
        }
    }
}
