//! `/v1/ack`: an HTTP client confirms that it has handled the events of a stream, up to an id.
//!
//! The module sends events to the stream's session, and the cluster repeats each until it is acknowledged. A client
//! that opens its stream with `?ack=client` acknowledges them itself. A stream carries data only to the client, so the
//! client calls `/v1/ack`. This file finds the stream, which passes the acknowledgement on to the cluster.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use parking_lot::Mutex;
use quorate_protocol::{RequestId, SessionId, SessionSecret};
use serde::Deserialize;
use tokio::sync::watch;

use super::events::EventId;
use crate::api::Api;
use crate::problem::Problem;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Acknowledgement {
    /// Id of the newest event that the client has handled.
    id: String,
}

/// Acknowledges the events of a stream with `?ack=client`, up to an id.
pub(crate) fn acknowledge(api: &Api, body: &[u8]) -> Result<StatusCode, Problem> {
    let body = quorate_protocol::text::without_byte_order_mark(body);
    let body: Acknowledgement = serde_json::from_slice(body)
        .map_err(|error| Problem::invalid(format!("the body is not {{\"id\":ID}}: {error}")))?;
    let event = EventId::parse(&body.id);
    let event = event.ok_or_else(|| Problem::invalid("this is not the id of an event"))?;
    if api.started()?.streams.acknowledged.acknowledge(event) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let detail = "send the acknowledgement to the node that serves the stream, or continue the stream \
                  with `Last-Event-ID`, which acknowledges too";
    Err(Problem::new(StatusCode::NOT_FOUND, "no-stream", "this node has no such stream", detail))
}

/// The streams of this node that were opened with `?ack=client`, by their session.
#[derive(Debug, Default)]
pub(super) struct AcknowledgedStreams(Mutex<BTreeMap<SessionId, AcknowledgedStream>>);

#[derive(Debug)]
struct AcknowledgedStream {
    secret: SessionSecret,
    /// The newest acknowledgement. The stream has the receiver, so the channel is closed once the stream has ended.
    up_to: watch::Sender<RequestId>,
}

impl AcknowledgedStreams {
    /// Adds the stream of a session. The receiver gets the id up to which the client has acknowledged, 0 at first.
    pub(super) fn register(
        &self,
        session: SessionId,
        secret: SessionSecret,
    ) -> watch::Receiver<RequestId> {
        let (up_to, receiver) = watch::channel(RequestId(0));
        let mut streams = self.0.lock();
        streams.insert(session, AcknowledgedStream { secret, up_to });
        receiver
    }

    /// Forgets a session, unless a newer stream serves it.
    pub(super) fn remove_if_ended(&self, session: SessionId) {
        let mut streams = self.0.lock();
        if streams.get(&session).is_some_and(|stream| stream.up_to.is_closed()) {
            streams.remove(&session);
        }
    }

    /// Passes an acknowledgement to its stream. Returns false if this node does not serve the stream, or if the secret
    /// in the event's id is wrong.
    fn acknowledge(&self, EventId { claim, request }: EventId) -> bool {
        let streams = self.0.lock();
        let Some(stream) = streams.get(&claim.session) else { return false };
        if stream.secret != claim.secret || stream.up_to.is_closed() {
            return false;
        }
        stream.up_to.send_if_modified(|up_to| {
            let is_newer = request > *up_to;
            if is_newer {
                *up_to = request;
            }
            is_newer
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::v2::SessionClaim;

    use super::*;

    #[test]
    fn acknowledgement_needs_the_secret_and_covers_earlier_events() {
        let streams = AcknowledgedStreams::default();
        // An event of the only session. `secret` is repeated to fill the secret, and 7 is the right one.
        let event = |secret, request| EventId {
            claim: SessionClaim {
                session: SessionId([1; 16]),
                secret: SessionSecret([secret; 32]),
            },
            request: RequestId(request),
        };
        assert!(!streams.acknowledge(event(7, 1)), "there is no stream");
        let up_to = streams.register(SessionId([1; 16]), SessionSecret([7; 32]));
        assert!(!streams.acknowledge(event(8, 9)));
        assert!(streams.acknowledge(event(7, 5)));
        assert!(streams.acknowledge(event(7, 3)));
        assert_eq!(*up_to.borrow(), RequestId(5));
        drop(up_to);
        assert!(!streams.acknowledge(event(7, 6)), "the stream has ended");
    }
}
