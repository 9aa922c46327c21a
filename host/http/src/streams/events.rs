//! A module can send *requests* to a session, such as a job for a worker. This file passes them to the *reader*, the
//! HTTP client, as server-sent events, and acknowledges them to the cluster.
//!
//! By default, a request is acknowledged as soon as its event is sent. With `?ack=client`, it is acknowledged only when
//! the reader says so. The stream ends with its session, when the reader loses its rights, or when this node stops.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use futures::{Stream, StreamExt as _, stream};
use quorate_client::{Client, ServerRequest, ServerRequests};
use quorate_gateway::answer_budget::Reader;
use quorate_protocol::v2::SessionClaim;
use quorate_protocol::{RequestId, SessionId};
use tokio::sync::watch;
use tokio::time::timeout;

use super::event_texts::{shared_text_of, text_of};
use crate::api::Api;
use crate::limits::StreamPermit;
use crate::routes::UNBUFFERED;
use crate::sender::ApiClient;
use crate::session_header::parse_claim;
use crate::sse::KEEP_ALIVE;

/// Interval at which a silent stream gets an SSE comment, a line `:` that readers ignore. Generated clients switch to
/// a different node after 15 s of silence.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a stopping node keeps a session connected to the leader, unless its process ends first.
const KEPT_AT_STOP: Duration = Duration::from_secs(30);

/// Id of an event: `SESSION.SECRET.NUMBER`. The first two parts are the `claim`, with which the reader can continue the
/// session. The last part is the id of the `request`.
#[derive(Debug, Clone, Copy)]
pub(super) struct EventId {
    pub(super) claim: SessionClaim,
    pub(super) request: RequestId,
}

impl EventId {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (claim, request) = text.rsplit_once('.')?;
        let (session, secret) = claim.split_once('.')?;
        let request = RequestId(request.parse().ok()?);
        Some(Self { claim: parse_claim(session, secret)?, request })
    }
}

/// The events of a session. `streams::open` creates this.
pub(super) struct EventStream {
    pub(super) api: Arc<Api>,
    pub(super) reader: Reader,
    pub(super) client: ApiClient,
    /// Signals a change of the list of clients, after which the reader's rights are checked again.
    pub(super) clients_changed: watch::Receiver<()>,
    pub(super) id: SessionId,
    /// The id up to which the reader has acknowledged. `None` if an event is acknowledged as soon as it is sent.
    pub(super) acknowledgements: Option<watch::Receiver<RequestId>>,
    /// Requests that the reader has not acknowledged.
    pub(super) unacknowledged: VecDeque<ServerRequest>,
    /// `SESSION.SECRET.`, with which each [`EventId`] begins.
    pub(super) id_prefix: String,
    /// The newest request that the reader had before this stream began. 0 if it had none.
    pub(super) received: RequestId,
    pub(super) requests: ServerRequests,
    /// Keeps the session connected.
    pub(super) session: Client,
    pub(super) _permit: StreamPermit,
}

impl Drop for EventStream {
    fn drop(&mut self) {
        // Drop the receiver now, to close its channel. `remove_if_ended` below forgets the session only if the channel
        // is closed, because an open one belongs to a newer stream of the same session.
        let is_acknowledged_by_client = self.acknowledgements.take().is_some();
        // Only streams with `?ack=client` are registered, so that the route `/v1/ack` can find them.
        if !is_acknowledged_by_client {
            return;
        }
        let Ok(started) = self.api.started() else { return };
        started.streams.acknowledged.remove_if_ended(self.id);
        if *self.api.stopping().borrow() {
            // This node stops, but the reader is still alive. If the connection of a worker's session closes, the
            // leader assumes that the worker has died, and lets the session expire early. So keep the connection open
            // while the reader moves to a different node.
            let session = self.session.clone();
            self.api.driver.task(async move {
                tokio::time::sleep(KEPT_AT_STOP).await;
                drop(session);
            });
        }
    }
}

impl EventStream {
    /// Returns the response. With `needs_greeting`, its body begins at once with an empty SSE comment, because some
    /// proxies hold back the headers until then.
    pub(super) fn into_sse(self, needs_greeting: bool) -> Response {
        let greeting = if needs_greeting { Some(Bytes::from(": \n\n")) } else { None };
        let events = stream::unfold(Box::pin(self.into_stream()), async |mut events| {
            let piece = match timeout(KEEP_ALIVE_INTERVAL, events.next()).await {
                Ok(piece) => piece?,
                Err(_) => Bytes::from(KEEP_ALIVE),
            };
            Some((piece, events))
        });
        let body = Body::from_stream(stream::iter(greeting).chain(events).map(Ok::<_, Infallible>));
        ([(header::CONTENT_TYPE, "text/event-stream")], UNBUFFERED, body).into_response()
    }

    fn into_stream(self) -> impl Stream<Item = Bytes> {
        let events = stream::unfold(self, async |mut stream| {
            let mut stopping = stream.api.stopping();
            let event = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => None,
                event = stream.next() => event,
            };
            // `None` ends the stream.
            Some((event?, stream))
        });
        events.flat_map(stream::iter)
    }

    /// Waits for the next request, and returns the pieces of its event. Returns `None` when the stream must end.
    async fn next(&mut self) -> Option<Vec<Bytes>> {
        let mut request = self.next_request().await?;
        let payload = std::mem::take(&mut request.payload);
        // Boxed, so that this future stays small. Thousands of idle streams wait in it.
        let event = Box::pin(self.event_for(request.id, payload)).await?;
        if self.acknowledgements.is_some() {
            self.unacknowledged.push_back(request);
        } else {
            request.ack();
        }
        Some(event)
    }

    async fn event_for(&mut self, request: RequestId, payload: Vec<u8>) -> Option<Vec<Bytes>> {
        let started = self.api.started().ok()?;
        // This node's active module converts the payload to JSON. But the leader may already run a newer module,
        // which has sent this request. So first wait until this node has activated the leader's module.
        if let Some((index, _)) = started.cluster.apply_status.index_with_leaders_module() {
            started.cluster.wait_until_applied(index).await;
        }
        let id_line = format!("id: {}{request}\n", self.id_prefix);
        if payload.is_empty() {
            let text = shared_text_of(&self.api, self.id, request).await?;
            return Some(vec![id_line.into(), self.reader.unsent_shared(text)]);
        }
        let text = text_of(started, self.id, request, &payload).await?;
        Some(vec![self.reader.unsent([id_line, text].concat().into())])
    }

    /// Waits for a request that the reader does not have yet. Passes on the reader's acknowledgements while it waits.
    /// Returns `None` when the session ends, or when the reader has lost its rights.
    async fn next_request(&mut self) -> Option<ServerRequest> {
        while self.api.is_current(&self.client) {
            let next_acknowledgement = async {
                match &mut self.acknowledgements {
                    // An error means that another stream serves the session now.
                    Some(up_to) => up_to.changed().await.ok().map(|()| *up_to.borrow_and_update()),
                    None => std::future::pending().await,
                }
            };
            let request = tokio::select! {
                biased;
                // The condition of the loop checks the reader's rights again.
                Ok(()) = self.clients_changed.changed() => continue,
                up_to = next_acknowledgement => {
                    self.acknowledge(up_to?);
                    continue;
                }
                request = self.requests.next() => request?,
            };
            if request.id <= self.received {
                // The reader got this request from an earlier stream.
                request.ack();
                continue;
            }
            return Some(request);
        }
        None
    }

    fn acknowledge(&mut self, up_to: RequestId) {
        while let Some(request) = self.unacknowledged.pop_front_if(|request| request.id <= up_to) {
            request.ack();
        }
    }
}
