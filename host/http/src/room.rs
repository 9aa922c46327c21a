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
use quorate_gateway::forwarded_calls::FORWARDED_BYTES_MAX;
use quorate_gateway::monitor::FunctionId;
use quorate_network::server::ConnectionPermit;
use quorate_protocol::v2::Outcome;
use quorate_runtime::drive::Instant;
use quorate_schema::function_name;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::timeout_at;

use crate::api::Api;
use crate::problem::Problem;
use crate::sender::Sender;
use crate::visitors::Visitors;

/// A call is refused if it has no room this long after its request began. That leaves a call which has found room some
/// of [`Api::answer_time`] for its answer.
const WAIT_MAX: Duration = Duration::from_secs(25);
/// The largest answer that a module may give. Real answers soon correct this estimate.
const UNSEEN_ANSWER_BYTES: usize = 1 << 20;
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
    /// The calls of a request wait one at a time, so that a batch gets no more turns than a single call.
    waiting: Mutex<()>,
    /// Set if the sender is a visitor.
    visitors: Option<Arc<Visitors>>,
}

impl RequestRoom {
    pub(crate) fn new(reader: Reader, sender: &Sender, began: Instant) -> Self {
        Self {
            reader,
            refuses_from: began + WAIT_MAX,
            largest_bytes: AtomicUsize::new(0),
            waiting: Mutex::new(()),
            visitors: sender.visitors().cloned(),
        }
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
        CallRoom { api, request: self, function, held: None, in_progress: None, running: None }
    }
}

/// The origin of an answer.
#[derive(Clone, Copy)]
pub(crate) enum AnsweredBy {
    ThisNode,
    Leader,
}

/// Limits the large answers that are being computed, transferred or converted to JSON. Each has several copies meanwhile,
/// and stands in the way of small answers.
///
/// The semaphores have one permit for each byte. They are separate, so that stale queries go on without a leader.
#[derive(Debug)]
pub(crate) struct AnswersInProgress {
    of_this_node: Semaphore,
    of_leader: Semaphore,
}

impl AnswersInProgress {
    pub(crate) fn new() -> Self {
        Self {
            of_this_node: Semaphore::new(FORWARDED_BYTES_MAX),
            of_leader: Semaphore::new(FORWARDED_BYTES_MAX),
        }
    }

    async fn admit(&self, origin: AnsweredBy, bytes: usize) -> SemaphorePermit<'_> {
        let semaphore = match origin {
            AnsweredBy::ThisNode => &self.of_this_node,
            AnsweredBy::Leader => &self.of_leader,
        };
        let permit = semaphore.acquire_many(bytes.min(FORWARDED_BYTES_MAX) as u32).await;
        permit.expect("the semaphores are never closed")
    }
}

/// The room of one call, from before it runs until its answer is ready to be sent.
pub(crate) struct CallRoom<'a> {
    api: &'a Api,
    request: &'a RequestRoom,
    function: FunctionId,
    /// The expected answer, and later the real one.
    held: Option<HeldBytes>,
    /// From [`AnswersInProgress`].
    in_progress: Option<SemaphorePermit<'a>>,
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
    pub(crate) async fn reserve(&mut self, origin: AnsweredBy) -> Result<(), Problem> {
        self.running = None;
        let api = self.api;
        let request = self.request;
        let reserving = async {
            let _waiting = request.waiting.lock().await;
            request.reader.wait_for_own_room(|| self.expected_bytes()).await;
            let _for_visitors = match &request.visitors {
                Some(visitors) => Some(visitors.waiting_for_room.lock().await),
                None => None,
            };
            let bytes = self.expected_bytes();
            self.in_progress = Some(api.answers_in_progress.admit(origin, bytes).await);
            // The budget comes last, so that no call holds a part of it while it waits.
            self.held = Some(request.reader.reserve(|| self.expected_bytes()).await);
        };
        // Boxed, so that the futures of calls with small answers stay small.
        Box::pin(timeout_at(request.refuses_from, reserving)).await.map_err(|_| {
            api.refuse_at_limit("too-many-answers", "the node has too many unsent answers", NO_ROOM)
        })
    }

    /// Gives the room back, because the call must first wait for something else.
    pub(crate) fn release(&mut self) {
        self.held = None;
        self.in_progress = None;
    }

    /// Notes that the leader has handed the call back, because it expects a large answer. That may happen before this node
    /// has seen one, and the repeat must still wait for room.
    pub(crate) fn expect_large_answers(&self) {
        if self.expected_bytes() <= SMALL_BYTES {
            self.request.reader.sizes().learn(self.function, UNSEEN_ANSWER_BYTES);
        }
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
