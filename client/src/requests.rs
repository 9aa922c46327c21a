//! Requests from the cluster to a client.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use quorate_protocol::RequestId;
use tokio::sync::mpsc;

use crate::session::{DeliveryId, SessionEvent, SharedDeliveries};

/// A request that the application has not taken from the stream yet.
#[derive(Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) id: DeliveryId,
    pub(crate) created_at: i64,
    pub(crate) payload: Vec<u8>,
}

/// Stream of requests from the cluster, in order. From
/// [`Client::requests`](crate::Client::requests).
///
/// The stream ends with the session, even if the reader holds a clone of the client.
#[derive(Debug)]
pub struct ServerRequests {
    receiver: mpsc::UnboundedReceiver<QueuedRequest>,
    deliveries: SharedDeliveries,
    feedback: mpsc::UnboundedSender<SessionEvent>,
}

impl ServerRequests {
    pub(crate) fn new(
        receiver: mpsc::UnboundedReceiver<QueuedRequest>,
        deliveries: SharedDeliveries,
        feedback: mpsc::UnboundedSender<SessionEvent>,
    ) -> Self {
        Self { receiver, deliveries, feedback }
    }

    /// Waits for the next request. Returns `None` once the session has ended or the client was
    /// dropped. Cancel-safe.
    pub async fn next(&mut self) -> Option<ServerRequest> {
        poll_fn(|context| futures::Stream::poll_next(Pin::new(&mut *self), context)).await
    }
}

impl futures::Stream for ServerRequests {
    type Item = ServerRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(queued) = ready!(self.receiver.poll_recv(context)) {
            if self.deliveries.lock().is_open(queued.id) {
                return Poll::Ready(Some(ServerRequest {
                    id: queued.id.request,
                    created_at: queued.created_at,
                    payload: queued.payload,
                    delivery: queued.id,
                    deliveries: self.deliveries.clone(),
                    feedback: Some(self.feedback.clone()),
                    is_acknowledged: Arc::default(),
                }));
            }
        }
        Poll::Ready(None)
    }
}

/// Request from the cluster to this client.
///
/// The cluster keeps a request until the client acknowledges it with [`ServerRequest::ack`]. If a
/// request is dropped before that, the stream goes back to it: after about ten seconds, the stream
/// repeats this request and all later ones, even those that the program has acknowledged.
#[derive(Debug)]
pub struct ServerRequest {
    /// Number of the request within its session: 1, 2, 3, ...
    pub id: RequestId,
    /// Replicated time of the command that created the request, in milliseconds since the Unix
    /// epoch.
    pub created_at: i64,
    /// Payload, defined by the module.
    pub payload: Vec<u8>,
    delivery: DeliveryId,
    deliveries: SharedDeliveries,
    /// Channel to the client's task, `None` after `ack`. It is unbounded, but at most 64 requests
    /// are delivered without an acknowledgement.
    feedback: Option<mpsc::UnboundedSender<SessionEvent>>,
    /// Set by `ack`, even if a rewind has cancelled this delivery.
    pub(crate) is_acknowledged: Arc<AtomicBool>,
}

impl ServerRequest {
    /// Acknowledges the request, so that the cluster can forget it.
    ///
    /// Returns at once. The client tells the cluster as soon as all earlier requests are
    /// acknowledged, too, and repeats this if the connection breaks.
    ///
    /// ```
    /// # use quorate_doctests::{kv, run_example};
    /// # run_example(async |client, _| {
    /// client.call_bytes(kv::watch("a")).await?;
    /// client.call_bytes(kv::set("a", "1")).await?;
    /// let mut requests = client.requests().expect("nothing else took them");
    /// let request = requests.next().await.expect("the session has not ended");
    /// println!("request {}: {} bytes", request.id, request.payload.len());
    /// request.ack();
    /// # Ok(())
    /// # });
    /// ```
    pub fn ack(mut self) {
        self.is_acknowledged.store(true, Ordering::Relaxed);
        if let Some(feedback) = self.feedback.take() {
            // Without a client, the cluster sends the request again when the session is resumed.
            let _ = feedback.send(SessionEvent::RequestHandled(self.delivery));
        }
    }

    /// Returns false if the request needs no handling now, for example because an earlier request was dropped.
    pub(crate) fn is_open(&self) -> bool {
        self.deliveries.lock().is_open(self.delivery)
    }
}

impl Drop for ServerRequest {
    fn drop(&mut self) {
        let Some(feedback) = self.feedback.take() else { return };
        let has_rewound = self.deliveries.lock().rewind(self.delivery);
        if has_rewound && !feedback.is_closed() {
            tracing::warn!(id = %self.id, "a request was dropped without an acknowledgement");
        }
    }
}
