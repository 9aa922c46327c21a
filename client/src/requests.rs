//! Requests from the cluster to a client.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use quorate_protocol::RequestId;
use tokio::sync::mpsc;

use crate::session::SessionEvent;

/// Stream of requests from the cluster, in order. From
/// [`Client::requests`](crate::Client::requests).
///
/// The stream ends with the session, even if the reader holds a clone of the client.
#[derive(Debug)]
pub struct ServerRequests {
    pub(crate) receiver: mpsc::UnboundedReceiver<ServerRequest>,
}

impl ServerRequests {
    /// Waits for the next request. Returns `None` once the session has ended or the client was
    /// dropped. Cancel-safe.
    pub async fn next(&mut self) -> Option<ServerRequest> {
        self.receiver.recv().await
    }
}

impl futures::Stream for ServerRequests {
    type Item = ServerRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.receiver.poll_recv(context)
    }
}

/// Request from the cluster to this client.
///
/// The cluster keeps a request until the client acknowledges it with [`ServerRequest::ack`]. If a
/// request is dropped before that, it is delivered again later.
#[derive(Debug)]
pub struct ServerRequest {
    /// Number of the request within its session: 1, 2, 3, ...
    pub id: RequestId,
    /// Replicated time of the command that created the request, in milliseconds since the Unix
    /// epoch.
    pub created_at: i64,
    /// Payload, defined by the module.
    pub payload: Vec<u8>,
    /// Channel to the client's task, `None` after `ack`. It is unbounded, but at most 64 requests
    /// are delivered without an acknowledgement.
    pub(crate) feedback: Option<mpsc::UnboundedSender<SessionEvent>>,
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
        if let Some(feedback) = self.feedback.take() {
            // Without a client, the cluster sends the request again when the session is resumed.
            let _ = feedback.send(SessionEvent::RequestHandled(self.id));
        }
    }
}

impl Drop for ServerRequest {
    fn drop(&mut self) {
        if let Some(feedback) = self.feedback.take()
            && feedback.send(SessionEvent::RequestDropped(self.id)).is_ok()
        {
            tracing::warn!(id = %self.id, "a request was dropped without an acknowledgement");
        }
    }
}
