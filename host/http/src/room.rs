//! Makes a call wait until its reader has room for the answer. [`quorate_gateway::answer_budget`] has the rule.
//!
//! Each HTTP request is one reader. A call with a small answer never waits here, because the limits of requests and of
//! running calls bound such answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::body::Bytes;
use quorate_core::function::{FunctionKind, FunctionName};
use quorate_gateway::answer_budget::{HeldBytes, Reader, SMALL_BYTES, answer_bytes};
use quorate_gateway::monitor::FunctionId;
use quorate_network::server::ConnectionPermit;
use quorate_protocol::v2::Outcome;
use quorate_runtime::drive::Instant;
use quorate_schema::function_name;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout_at;

use crate::api::Api;
use crate::problem::Problem;
use crate::sender::Sender;

/// A call is refused if it has no room this long after its request began. That leaves a call which has found room some
/// of [`Api::answer_time`] for its answer.
const WAIT_MAX: Duration = Duration::from_secs(25);
pub(crate) const NO_ROOM: &str = "earlier answers still wait for their readers; read faster, \
                                  or ask for fewer large answers at once";

/// Returns the reader for a response on `connection`.
pub(crate) fn reader_of(api: &Arc<Api>, connection: &ConnectionPermit) -> Reader {
    let evict = connection.evictor();
    let for_log = Arc::clone(api);
    api.options.answer_budget.request_reader(Arc::new(move || {
        for_log
            .note_limit("slow-reader", "its client reads too slowly, and others need the memory");
        evict();
    }))
}

/// The room that all calls of a request share.
pub(crate) struct RequestRoom {
    pub(crate) reader: Reader,
    refuses_from: Instant,
    /// The largest answer so far. The other calls of a batch are probably alike, even if those of other callers are not.
    largest_bytes: AtomicUsize,
}

impl RequestRoom {
    pub(crate) fn new(reader: Reader, sender: &Sender, began: Instant) -> Self {
        let reader = if sender.visitors().is_some() { reader.among_visitors() } else { reader };
        Self { reader, refuses_from: began + WAIT_MAX, largest_bytes: AtomicUsize::new(0) }
    }

    /// Returns the room of one call. Without a `name` from the path, the body names the function.
    pub(crate) fn for_call<'a>(
        &'a self,
        api: &'a Api,
        kind: FunctionKind,
        name: Option<&str>,
        body: &[u8],
    ) -> CallRoom<'a> {
        let name = match name {
            Some(name) => name.to_owned(),
            None => str::from_utf8(body).ok().and_then(function_name).unwrap_or_default(),
        };
        let function = FunctionId::of(&FunctionName { kind, name });
        CallRoom { api, request: self, function, held: None, running: None }
    }
}

/// The room of one call, from before it runs until its answer is ready to be sent.
pub(crate) struct CallRoom<'a> {
    api: &'a Api,
    request: &'a RequestRoom,
    function: FunctionId,
    /// The expected answer, and later the real one.
    held: Option<HeldBytes>,
    /// From [`Api::batched_calls`]. A call gives it up to wait for room, or slow readers would take all such permits.
    pub(crate) running: Option<SemaphorePermit<'a>>,
}

impl CallRoom<'_> {
    fn expected_bytes(&self) -> usize {
        let RequestRoom { reader, largest_bytes, .. } = self.request;
        reader.sizes().expected(self.function).max(largest_bytes.load(Relaxed))
    }

    /// Returns true if the call must [reserve](Self::reserve) room before it runs.
    pub(crate) fn is_needed(&self) -> bool {
        self.held.is_none() && self.expected_bytes() > SMALL_BYTES
    }

    /// Waits for room. Fails if there is none for a long time.
    pub(crate) async fn reserve(&mut self) -> Result<(), Problem> {
        self.running = None;
        let reserving = self.request.reader.reserve(self.expected_bytes());
        // Boxed, so that the futures of calls with small answers stay small.
        let Ok(held) = Box::pin(timeout_at(self.request.refuses_from, reserving)).await else {
            let title = "the node has too many unsent answers";
            return Err(self.api.refuse_at_limit("too-many-answers", title, NO_ROOM));
        };
        self.held = Some(held);
        Ok(())
    }

    pub(crate) fn reserved_bytes(&self) -> usize {
        self.held.as_ref().map_or(0, HeldBytes::bytes)
    }

    /// Waits until the link to the leader has credit for a command of this size. Cancel-safe.
    pub(crate) async fn reserve_credit(&self, bytes: usize) -> HeldBytes {
        Box::pin(self.request.reader.reserve_credit(bytes)).await
    }

    /// Gives the room back, because the call must first wait for something else.
    pub(crate) fn release(&mut self) {
        self.held = None;
    }

    /// Makes the call need room for an answer of this size.
    pub(crate) fn expect(&mut self, bytes: usize) {
        self.release();
        self.request.largest_bytes.fetch_max(bytes, Relaxed);
    }

    /// Replaces the expected size by the real one.
    pub(crate) fn received(&mut self, outcome: &Outcome) {
        let Some(bytes) = answer_bytes(outcome) else { return self.release() };
        let RequestRoom { reader, largest_bytes, .. } = self.request;
        reader.sizes().learn(self.function, bytes);
        largest_bytes.fetch_max(bytes, Relaxed);
        self.held = if bytes > SMALL_BYTES { Some(reader.hold(bytes)) } else { None };
    }

    /// Hands the answer to its reader, in the form in which it is sent.
    pub(crate) fn into_unsent(self, answer: Bytes) -> Bytes {
        self.request.reader.unsent(answer)
    }
}
