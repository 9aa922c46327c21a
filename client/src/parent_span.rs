//! Lets a call continue its caller's OpenTelemetry trace. The client records no span itself.
//!
//! An older node would close the connection at a [`ParentSpan`]. So before the first call with one, the client asks for
//! the node's [`Revision`]. A program without traces never asks.

use opentelemetry::Context;
use opentelemetry::trace::TraceContextExt as _;
use quorate_protocol::v2::{ClientMessage, ParentSpan, Revision};
use quorate_protocol::{EncodeError, Nonce};

/// Returns the span of the current context. An unsampled span counts too, so that the node does not begin a new trace.
pub(crate) fn current() -> Option<ParentSpan> {
    Context::map_current(|context| {
        let span = context.span();
        let span = span.span_context();
        span.is_valid().then(|| ParentSpan {
            trace_id: span.trace_id().to_bytes(),
            span_id: span.span_id().to_bytes(),
            is_sampled: span.is_sampled(),
        })
    })
}

/// Returns the message with which a session asks for the revision. It announces the first one, whose outcomes it expects.
pub(crate) fn revision_request() -> ClientMessage {
    Revision::FIRST.announcement()
}

/// Returns the node's revision, or `None` if `nonce` belongs to an ordinary request for the topology.
pub(crate) fn revision_in(nonce: Nonce) -> Option<Revision> {
    let revision = Revision::of_node(nonce);
    // A node without revisions repeats the client's nonce.
    let is_answer = revision > Revision::FIRST || Revision::of_client(nonce).is_some();
    if is_answer { Some(revision) } else { None }
}

/// A message to a node, and the span of its caller.
#[derive(Debug)]
pub(crate) struct OutgoingMessage {
    pub(crate) message: ClientMessage,
    pub(crate) parent: Option<ParentSpan>,
}

impl OutgoingMessage {
    /// Leaves out the span if a node of this revision does not know it.
    pub(crate) fn encode(&self, revision: Revision) -> Result<Vec<u8>, EncodeError> {
        let frame = self.message.encode()?;
        match self.parent {
            Some(parent) if revision >= Revision::PARENT_SPANS => parent.encode(&frame),
            _ => Ok(frame),
        }
    }
}

impl From<ClientMessage> for OutgoingMessage {
    fn from(message: ClientMessage) -> Self {
        Self { message, parent: None }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use opentelemetry::trace::{SpanContext, SpanId, TraceFlags, TraceId, TraceState};

    use super::*;

    pub(crate) const PARENT: ParentSpan =
        ParentSpan { trace_id: [7; 16], span_id: [5; 8], is_sampled: true };

    pub(crate) fn context_of(parent: ParentSpan) -> Context {
        Context::new().with_remote_span_context(SpanContext::new(
            TraceId::from_bytes(parent.trace_id),
            SpanId::from_bytes(parent.span_id),
            TraceFlags::default().with_sampled(parent.is_sampled),
            false,
            TraceState::NONE,
        ))
    }

    #[test]
    fn current_span_counts_whether_or_not_it_is_sampled() {
        assert_eq!(current(), None);
        for is_sampled in [true, false] {
            let parent = ParentSpan { is_sampled, ..PARENT };
            let _attached = context_of(parent).attach();
            assert_eq!(current(), Some(parent));
        }
    }
}
