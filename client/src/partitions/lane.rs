//! Sends calls to one partition, and keeps them going when that partition is split. This serves a *growing* client,
//! which finds the new partitions after a split by itself.
//!
//! A *lane* is the task that has the session with one partition. Its *place* says which one, such as partition 1 of 2.
//!
//! During a split, the cluster first freezes, and refuses commands without running them. Then it ends all sessions.
//! A call that fails for one of these reasons, and has had no effect, is *interrupted*. The lane holds such calls until
//! one of three things happens:
//!
//! - The freeze has ended, and the session lives: the lane sends the calls again.
//! - The session has expired: the lane opens a new one at the same place, and sends the calls there.
//! - The cluster refuses that place, as it does after a split: the lane starts a lane for each half, and from then on
//!   only forwards calls.
//!
//! A command whose outcome is unknown is held only if it has an idempotency key, so no command takes effect twice.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use opentelemetry::Context;
use opentelemetry::trace::FutureExt as _;
use quorate_guest::Error;
use quorate_layout::calls::DESCRIBE_QUERY;
use quorate_layout::place::ExpectedPlace;
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::place::halves_after;
use super::request::{Kind, Outcome, Request};
use super::sessions::{Session, Sessions};
use crate::{
    CallError, CallRejection, Client, ConnectError, ConnectionState, NotAppliedReason,
    SessionEndReason,
};

/// Pause before each question to a frozen cluster.
const THAW_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for the answer to `DESCRIBE_QUERY`. The deadlines of held calls are checked only between two such queries, so a
/// slow answer delays the failure of an overdue call.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A request, with the caller who waits for it.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) request: Request,
    /// Has the caller's span, which the lane's task does not inherit.
    pub(super) context: Context,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Outcome>,
}

impl Call {
    fn answer(self, outcome: Outcome) {
        // The caller may have stopped waiting.
        let _ = self.reply.send(outcome);
    }
}

/// Passes calls to a lane. The lane ends when this is dropped.
#[derive(Debug)]
pub(super) struct LaneHandle {
    place: ExpectedPlace,
    calls: mpsc::UnboundedSender<Call>,
}

/// Starts a lane for each session.
pub(super) fn start(sessions: &Arc<Sessions>, opened: Vec<Session>) -> Vec<LaneHandle> {
    let mut handles = Vec::new();
    for session in opened {
        let (calls, arriving) = mpsc::unbounded_channel();
        handles.push(LaneHandle { place: session.place, calls });
        let lane =
            Lane { sessions: Arc::clone(sessions), session, arriving, held: VecDeque::new() };
        tokio::spawn(lane.run());
    }
    handles
}

/// Passes a call to the one of `lanes` that owns its key.
pub(super) fn forward(lanes: &[LaneHandle], call: Call) {
    for lane in lanes {
        match call.request.route.partition(lane.place.count) {
            Ok(partition) if partition == lane.place.partition => {
                // A lane is gone only if its runtime has stopped. The caller then sees that the call was dropped.
                let _ = lane.calls.send(call);
                return;
            }
            Ok(_) => {}
            Err(error) => return call.answer(Err(error)),
        }
    }
}

/// Returns the places at which to open sessions, after the session at `place` has ended. After an expiry, this is the
/// same place. After a split, these are its two halves. After any other end, there are none.
pub(super) fn successors(
    place: ExpectedPlace,
    end: &SessionEndReason,
    count_max: u32,
) -> Vec<ExpectedPlace> {
    if *end == SessionEndReason::Expired {
        return vec![place];
    }
    halves_after(place, end, count_max).map(Vec::from).unwrap_or_default()
}

struct Lane {
    sessions: Arc<Sessions>,
    session: Session,
    arriving: mpsc::UnboundedReceiver<Call>,
    /// Calls that must be sent before those in `arriving`. The oldest comes first.
    held: VecDeque<Call>,
}

impl Lane {
    /// Serves one session after another, until the place is split or a session cannot be replaced. From then on, the
    /// lane only forwards its calls, or fails them.
    async fn run(mut self) {
        loop {
            let Some(end) = self.serve_session().await else { return };
            let place = self.session.place;
            let new_places = successors(place, &end, self.sessions.count_max());
            if new_places.is_empty() {
                return self.fail_all(end).await;
            }
            let Some(opened) = self.sessions.replace(place, &new_places) else {
                return self.fail_all(SessionEndReason::Closed).await;
            };
            // An expired session has one successor, and a split place has two.
            if let [reopened] = &opened[..] {
                self.session = reopened.clone();
                continue;
            }
            let halves = start(&self.sessions, opened);
            while let Some(call) = self.next_call().await {
                forward(&halves, call);
            }
            return;
        }
    }

    /// Sends calls until the session has ended. Returns `None` if the growing client has been dropped instead.
    async fn serve_session(&mut self) -> Option<SessionEndReason> {
        let client = self.session.client.clone();
        // `shared` lets both steps of the loop wait for the same future.
        let mut session_end = keep_connected(&client).shared();
        loop {
            self.send_until_interrupted(&client, session_end.clone()).await?;
            tokio::select! {
                biased;
                end = &mut session_end => return Some(end),
                thawed = self.wait_for_thaw(&client) => thawed?,
            }
        }
    }

    /// Sends calls until one is interrupted, or the session ends. Then waits for the other running calls, and holds
    /// those that can be sent again. Returns `None` if the growing client has been dropped.
    async fn send_until_interrupted(
        &mut self,
        client: &Client,
        session_end: impl Future<Output = SessionEndReason>,
    ) -> Option<()> {
        let mut session_end = pin!(session_end);
        let mut running = FuturesUnordered::new();
        let mut endings = CallEndings::default();
        let mut sent_calls = 0;
        while endings.interrupted.is_empty() {
            tokio::select! {
                biased;
                Some(ending) = running.next() => endings.add(ending),
                _ = &mut session_end => break,
                call = self.next_call() => {
                    sent_calls += 1;
                    running.push(send(client, call?, sent_calls));
                }
            }
        }
        while let Some(ending) = running.next().await {
            endings.add(ending);
        }
        // The interrupted calls are older than the other held calls, so they go to the front, in their original order.
        for call in endings.into_repeats().into_iter().rev() {
            self.held.push_front(call);
        }
        Some(())
    }

    /// Waits until the cluster takes commands again. Returns `None` if the growing client has been dropped.
    ///
    /// The lane asks with a query, instead of trying its commands again. The split may end the session at any moment,
    /// and a command that is on its way then would have an unknown outcome.
    async fn wait_for_thaw(&mut self, client: &Client) -> Option<()> {
        loop {
            sleep(THAW_POLL_INTERVAL).await;
            if !may_be_frozen(client).await {
                return Some(());
            }
            self.hold_arrived_calls()?;
            self.fail_overdue_calls();
        }
    }

    /// Moves the calls from `arriving` to `held`, where their deadlines can be checked. Returns `None` if the growing
    /// client has been dropped.
    fn hold_arrived_calls(&mut self) -> Option<()> {
        loop {
            match self.arriving.try_recv() {
                Ok(call) => self.held.push_back(call),
                Err(TryRecvError::Empty) => return Some(()),
                Err(TryRecvError::Disconnected) => return None,
            }
        }
    }

    fn fail_overdue_calls(&mut self) {
        let now = Instant::now();
        for call in std::mem::take(&mut self.held) {
            if call.deadline > now {
                self.held.push_back(call);
            } else {
                let reason = NotAppliedReason::Deadline;
                call.answer(Err(CallError::NotApplied { reason }.into()));
            }
        }
    }

    /// Fails all present and future calls, none of which has had an effect.
    async fn fail_all(&mut self, end: SessionEndReason) {
        while let Some(call) = self.next_call().await {
            call.answer(Err(CallError::SessionEnded { end: end.clone(), request_id: None }.into()));
        }
    }

    /// Returns `None` if the growing client has been dropped. Cancel-safe.
    async fn next_call(&mut self) -> Option<Call> {
        match self.held.pop_front() {
            Some(call) => Some(call),
            None => self.arriving.recv().await,
        }
    }
}

/// The way in which a sent call has ended. Each run of `send_until_interrupted` numbers its calls from 1, so that their
/// order can be restored.
enum CallEnding {
    /// A query, or a command that has certainly had no effect. Unlike an interrupted call, it is over: its caller has
    /// the result, or has stopped waiting.
    WithoutEffect,
    /// A command that may have taken effect. The caller has its result, or has stopped waiting.
    WithEffect {
        number: u64,
    },
    Interrupted(InterruptedCall),
}

/// A call that has had no effect, and whose caller still waits.
struct InterruptedCall {
    number: u64,
    call: Call,
    error: CallError,
}

#[derive(Default)]
struct CallEndings {
    interrupted: Vec<InterruptedCall>,
    /// The number of the newest command that may have taken effect, or 0.
    newest_effect: u64,
}

impl CallEndings {
    fn add(&mut self, ending: CallEnding) {
        match ending {
            CallEnding::WithoutEffect => {}
            CallEnding::WithEffect { number } => {
                self.newest_effect = self.newest_effect.max(number);
            }
            CallEnding::Interrupted(call) => self.interrupted.push(call),
        }
    }

    /// Returns the calls to send again, in their order, and fails the other interrupted calls.
    ///
    /// Commands must take effect in the order in which they were sent. Suppose that command 1 was refused during a
    /// freeze, and command 2 ran just after it. Sending command 1 again would reverse their order, so it fails.
    fn into_repeats(mut self) -> Vec<Call> {
        self.interrupted.sort_by_key(|interrupted| interrupted.number);
        let mut repeats = Vec::new();
        for InterruptedCall { number, call, error } in self.interrupted {
            let is_overtaken = call.request.kind == Kind::Command && number < self.newest_effect;
            if is_overtaken {
                call.answer(Err(error.into()));
            } else {
                repeats.push(call);
            }
        }
        repeats
    }
}

/// Sends a call, and gives its result to the caller unless it was interrupted.
async fn send(client: &Client, mut call: Call, number: u64) -> CallEnding {
    let client = client.with_call_timeout(call.deadline.saturating_duration_since(Instant::now()));
    let is_command = call.request.kind == Kind::Command;
    let result = tokio::select! {
        biased;
        // The caller has stopped waiting.
        () = call.reply.closed() => None,
        result = call.request.send_to(&client).with_context(call.context.clone()) => Some(result),
    };
    let may_have_effect = match result {
        Some(Err(error)) if is_interruption(&error) => {
            return CallEnding::Interrupted(InterruptedCall { number, call, error });
        }
        Some(result) => {
            let may_have_effect = match &result {
                Ok(_) => true,
                Err(error) => error.is_outcome_unknown(),
            };
            call.answer(result.map_err(Into::into));
            may_have_effect
        }
        // The caller has gone, and the command may have been sent.
        None => true,
    };
    if is_command && may_have_effect {
        CallEnding::WithEffect { number }
    } else {
        CallEnding::WithoutEffect
    }
}

/// Returns true for an error that a split causes, and after which the call has certainly had no effect. A command with
/// an idempotency key fails like a query, because it is as safe to repeat.
fn is_interruption(error: &CallError) -> bool {
    match error {
        CallError::Rejected { rejection: CallRejection::Application { code, .. }, .. } => {
            *code == Error::FROZEN
        }
        // A command gets its id when it is sent. Without an id, it has never reached the cluster.
        CallError::SessionEnded { request_id, .. } => request_id.is_none(),
        _ => false,
    }
}

/// Connects a client, and keeps it connected. Returns when its session has ended.
async fn keep_connected(client: &Client) -> SessionEndReason {
    let mut state = client.state();
    loop {
        match client.connect().await {
            // Wait until the client is disconnected. The next `connect` reconnects, or says why the session has ended.
            Ok(()) => drop(state.wait_for(|state| *state == ConnectionState::Disconnected).await),
            Err(ConnectError::NoSession { end }) => return end,
            Err(ConnectError::Stopped) => return SessionEndReason::Closed,
            // An error such as a timeout leaves the session alive, so try again.
            Err(error) => tracing::warn!("{error}"),
        }
    }
}

/// Asks the cluster whether it is frozen. Also returns true if no answer comes in time, or if the session has ended, so
/// that the lane keeps holding its calls.
async fn may_be_frozen(client: &Client) -> bool {
    let client = client.with_call_timeout(DESCRIBE_TIMEOUT);
    match client.query_bytes(DESCRIBE_QUERY.to_vec()).await {
        Ok(described) => serde_json::from_slice::<serde_json::Value>(&described.answer)
            .is_ok_and(|description| description["frozen"] == true),
        Err(CallError::NotApplied { reason: NotAppliedReason::Deadline }) => true,
        Err(CallError::SessionEnded { .. }) => true,
        // This client cannot ask, for example for lack of the right. It finds out by sending its commands.
        Err(_) => false,
    }
}
