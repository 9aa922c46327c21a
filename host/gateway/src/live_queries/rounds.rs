//! The task that runs live queries. It works in *rounds*, and each round takes these steps, on one thread:
//!
//! 1. Take a view of the state, and the keys that have changed since the last view.
//! 2. Mark the queries that have read such a key, and queue their subscribers.
//! 3. Give each queued subscriber a *turn*: run its marked queries, and deliver the changed answers (`turns.rs`).
//!
//! A *subscriber* is one subscription, or a group of equal ones. A round has limited time, but a turn is never split: a
//! subscriber that does not get its turn keeps all its marks for the next round. So its answers belong to one view.
//! Each subscription belongs to an HTTP stream, which takes its answers from a *mailbox*.
//!
//! The time counts as one more key, which changes once a second while a query has read it.
//!
//! A slow query cannot be interrupted, so the next round begins without it, on another thread. A round holds the lock
//! of the lane except while a query runs. The overtaken round finishes only its current turn, over its own view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use quorate_core::module::ModuleHash;
use quorate_core::read_set::time_key;
use quorate_core::state::StateView;
use quorate_protocol::v2::TraceId;
use quorate_raft::machine::changed_keys::Changes;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::observe;
use tokio::sync::mpsc;

use super::queue::{Queue, Ticket};
use super::range_index::RangeIndex;
use super::shares::{Lane, TOO_SLOW_BACKOFF};
use super::subscribers::{Query, QueryCall, Subscriber};
use super::turns::{Missed, Obstacle, Round, Run, TURN_TIME_MAX, Turn};
use super::{End, Hash, LiveQuery, LiveQueryDeps, Mailbox, Progress, Share, Shared};
use crate::module_queries::Asker;

/// Shortest time from the start of a round to the start of the next.
pub const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// After this time a round begins no further turn, and the next round takes a newer view.
pub(super) const ROUND_TIME: Duration = Duration::from_millis(50);
/// After this time the next round begins, even if a turn is still running.
const OVERTAKE_AFTER: Duration = Duration::from_millis(75);
/// Maximum number of rounds of a lane that run at the same time.
const THREADS_MAX: usize = 4;
/// Maximum number of HTTP streams that are woken before the task yields to the other tasks of the node.
const WAKES_MAX: usize = 32;
/// Shortest interval at which the queries that have read the time run again.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval is at least this long for each such query, so that many of them leave time for changes of the data.
const TICK_INTERVAL_PER_QUERY: Duration = Duration::from_millis(1);
/// After a turn, the time marks no query of the subscriber for this many times the length of the turn.
const REST_FACTOR: u32 = 10;
/// The estimate of the time varies with the network. A larger step back corrects a wrong wall clock.
const TIME_JITTER_US: u64 = 1_000_000;

#[derive(Debug)]
pub(super) enum Message {
    Subscribe(NewSubscription),
    Unsubscribe { id: u64, group: Option<Hash> },
}

#[derive(Debug)]
pub(super) struct NewSubscription {
    pub(super) id: u64,
    /// Subscriptions with the same hash form a group, which is served as one subscriber. Only visitors, who have not
    /// signed in, have groups.
    pub(super) group: Option<Hash>,
    pub(super) asker: Asker,
    /// The subscriber's budget of memory and time.
    pub(super) share: Share,
    /// The module for which the payloads were encoded.
    pub(super) module: ModuleHash,
    pub(super) request: TraceId,
    pub(super) queries: Vec<LiveQuery>,
    /// Passes the answers to the subscription's HTTP stream.
    pub(super) mailbox: Arc<Mailbox>,
}

/// The event that makes another round necessary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextRound {
    Now,
    /// Also at `tick`, if a query has read the time.
    AfterEntryOrMessage {
        tick: Option<Instant>,
    },
    AfterMessage,
}

#[derive(Default)]
struct RunningTurn {
    /// The query that runs now.
    call: Option<Arc<QueryCall>>,
    missed: Missed,
}

struct Rounds {
    messages: mpsc::UnboundedReceiver<Message>,
    /// The number of the newest round.
    newest: u64,
    /// By the id of the subscriber.
    running: BTreeMap<u64, RunningTurn>,
    deps: Arc<LiveQueryDeps>,
    shared: Arc<Shared>,
    /// Says which of the two tasks this is: the one for clients and users, or the one for visitors.
    lane: Lane,
    /// The id of a subscriber is that of its first subscription.
    subscribers: BTreeMap<u64, Subscriber>,
    /// The id of the subscriber of each group.
    groups: BTreeMap<Hash, u64>,
    /// Finds the queries that may have read a key.
    read_ranges: RangeIndex,
    /// Subscribers with marked queries, in the order of their turns. Some may have gone.
    queue: Queue,
    /// The hash of each query that has run into its deadline, and the time at which it may run again. Without this
    /// record, the task would lose seconds again for each subscriber of such a query.
    too_slow: BTreeMap<Hash, Instant>,
    /// The replicated time of the newest round. It follows the node's estimate, but takes no small step back.
    time_us: u64,
    /// The instant at which the queries that have read the time are marked next. `None` if there are none.
    next_tick: Option<Instant>,
    /// The queue to [`wake_streams`].
    to_wake: mpsc::UnboundedSender<Arc<Mailbox>>,
}

/// Serves the subscriptions of a lane (either clients and users, or visitors).
pub(super) async fn run(
    deps: Arc<LiveQueryDeps>,
    shared: Arc<Shared>,
    lane: Lane,
    messages: mpsc::UnboundedReceiver<Message>,
) {
    let (to_wake, filled_mailboxes) = mpsc::unbounded_channel();
    let rounds = Rounds {
        messages,
        newest: 0,
        running: BTreeMap::new(),
        deps,
        shared,
        lane,
        subscribers: BTreeMap::new(),
        groups: BTreeMap::new(),
        read_ranges: RangeIndex::default(),
        queue: Queue::default(),
        too_slow: BTreeMap::new(),
        time_us: 0,
        next_tick: None,
        to_wake,
    };
    tokio::join!(biased; rounds.run(), wake_streams(filled_mailboxes));
}

/// Wakes streams, a few at a time. Otherwise one change would put thousands of tasks in front of those of Raft.
/// Answers stay in their mailbox meanwhile, so the newest ones go out.
async fn wake_streams(mut filled: mpsc::UnboundedReceiver<Arc<Mailbox>>) {
    let mut mailboxes = Vec::new();
    while filled.recv_many(&mut mailboxes, WAKES_MAX).await > 0 {
        mailboxes.drain(..).for_each(|mailbox| mailbox.filled.notify_one());
        tokio::task::yield_now().await;
    }
}

/// Returns true if the subscriber has time left in its share, and the running turns leave a thread for its queries.
fn may_run(subscriber: &Subscriber, running: &BTreeMap<u64, RunningTurn>, now: Instant) -> bool {
    let running = || running.values().filter_map(|turn| turn.call.as_ref());
    let has_thread = |call: &QueryCall| {
        call.thread_shares.iter().all(|share| {
            let taken = running().filter(|other| other.thread_shares.contains(share)).count();
            taken < share.threads_of(THREADS_MAX)
        })
    };
    // An equal query would be just as slow, so it must not take a second thread.
    let is_running = |call: &QueryCall| running().any(|other| other.identity == call.identity);
    let mut marked = subscriber.queries.iter().filter(|query| query.is_marked);
    !subscriber.share.must_wait(now)
        && marked.all(|query| has_thread(&query.call) && !is_running(&query.call))
}

impl Rounds {
    async fn run(self) {
        let deps = Arc::clone(&self.deps);
        let shared = Arc::clone(&self.shared);
        let has_message = &shared.has_message[self.lane as usize];
        let rounds = Arc::new(Mutex::new(self));
        let mut applied = deps.apply_status.applied();
        let mut overtaken = FuturesUnordered::new();
        let mut next = NextRound::AfterMessage;
        loop {
            if overtaken.len() == THREADS_MAX {
                overtaken.next().await;
            } else if next != NextRound::Now {
                let tick = async {
                    match next {
                        NextRound::AfterEntryOrMessage { tick: Some(at) } => {
                            tokio::time::sleep_until(at).await
                        }
                        _ => std::future::pending().await,
                    }
                };
                tokio::select! {
                    biased;
                    () = has_message.notified() => {}
                    Some(_) = overtaken.next() => {}
                    _ = applied.changed(), if next != NextRound::AfterMessage => {}
                    () = tick => {}
                }
            }
            // The round will see all entries so far, so only a later one needs to wake the task again.
            applied.mark_unchanged();
            let began = deps.driver.now();
            let rounds = Arc::clone(&rounds);
            let mut round = Box::pin(deps.driver.blocking(move || Self::round(&mut rounds.lock())));
            let ended = tokio::time::timeout(OVERTAKE_AFTER, &mut round).await;
            if ended.is_err() {
                overtaken.push(round);
            }
            next = ended.unwrap_or(NextRound::Now);
            tokio::time::sleep_until(began + ROUND_INTERVAL).await;
        }
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Subscribe(subscription) => self.subscribe(subscription),
            Message::Unsubscribe { id, group } => self.unsubscribe(id, group),
        }
    }

    fn subscribe(&mut self, subscription: NewSubscription) {
        let NewSubscription { id, group, asker, share, module, request, queries, mailbox } =
            subscription;
        self.deps.metrics.live_queries.inc_by(queries.len() as i64);
        let subscriber_id = match group {
            Some(group) => *self.groups.entry(group).or_insert(id),
            None => id,
        };
        let subscriber = self.subscribers.entry(subscriber_id).or_insert_with(|| {
            let ticket = Ticket::new(subscriber_id, &asker, &queries);
            let queries = queries.into_iter().map(|query| Query::new(query, &asker)).collect();
            Subscriber {
                asker,
                request,
                ticket,
                share,
                module,
                group,
                queries,
                mailboxes: BTreeMap::new(),
                is_queued: false,
                rests_until: None,
            }
        });
        // Even if its group exists, the new mailbox needs all answers, from a view that is newer than the subscription.
        subscriber.mark_all();
        let now = self.deps.driver.now();
        subscriber.enqueue(&mut self.queue, now);
        mailbox.content.lock().progress = Progress::Waiting(now);
        subscriber.mailboxes.insert(id, mailbox);
        if let Some(turn) = self.running.get_mut(&subscriber_id) {
            turn.missed.subscriptions.insert(id);
        }
    }

    /// Removes a subscription, and also its subscriber if no other subscription shares it.
    fn unsubscribe(&mut self, id: u64, group: Option<Hash>) {
        let id_of_group = group.and_then(|group| self.groups.get(&group).copied());
        let subscriber_id = id_of_group.unwrap_or(id);
        let Some(subscriber) = self.subscribers.get_mut(&subscriber_id) else { return };
        if subscriber.mailboxes.remove(&id).is_some() {
            self.deps.metrics.live_queries.dec_by(subscriber.queries.len() as i64);
        }
        if subscriber.mailboxes.is_empty() {
            self.remove_subscriber(subscriber_id);
        }
    }

    fn remove_subscriber(&mut self, id: u64) -> Option<Subscriber> {
        let subscriber = self.subscribers.remove(&id)?;
        if let Some(group) = &subscriber.group {
            self.groups.remove(group);
        }
        let queries = subscriber.queries.len() * subscriber.mailboxes.len();
        self.deps.metrics.live_queries.dec_by(queries as i64);
        for (position, query) in subscriber.queries.iter().enumerate() {
            self.read_ranges.remove((id, position), &query.reads);
        }
        Some(subscriber)
    }

    /// Runs the three steps of a round. Blocks.
    fn round(this: &mut MutexGuard<'_, Self>) -> NextRound {
        let deps = Arc::clone(&this.deps);
        let shared = Arc::clone(&this.shared);
        let began = deps.driver.now();
        this.newest += 1;
        while let Ok(message) = this.messages.try_recv() {
            this.handle(message);
        }
        let changed_keys = &deps.apply_status.changed_keys()[this.lane as usize];
        if this.subscribers.is_empty() {
            // Without subscribers, the apply thread need not collect changed keys. It begins again when the next
            // round calls `take`.
            changed_keys.pause();
            this.queue = Queue::default();
            return NextRound::AfterMessage;
        }
        // On a follower, this asks the leader to send entries and commits at once.
        deps.apply_status.note_waiting_client();
        // The view is taken under the same lock as the keys, so no change falls between the two.
        let (view, index, changes) = changed_keys.take(|| {
            let view = deps.state.view();
            let index = view.applied_index();
            (view as Arc<dyn StateView>, index)
        });
        this.mark(&changes);
        let time_us = deps.apply_status.time().now_us(&deps.driver);
        if time_us > this.time_us || this.time_us - time_us > TIME_JITTER_US {
            this.time_us = time_us;
        }
        if this.next_tick.is_some_and(|tick| tick <= began) {
            this.mark_readers_of_time(began);
        }
        let changes = Arc::new(changes);
        for turn in this.running.values_mut() {
            turn.missed.changes.push(Arc::clone(&changes));
        }
        // The keep-alives of a stream tell its client that the answers are valid up to this entry, unless the stream
        // waits for a turn.
        shared.index[this.lane as usize].store(index, Ordering::Release);
        if !this.queue.is_empty() {
            // `batch` runs queries over the view, and records the keys that they read. `runs` remembers the queries
            // that have run in this round, so that equal ones can share a run.
            let round = Round {
                deps: &deps,
                shared: &shared,
                to_wake: this.to_wake.clone(),
                index,
                batch: deps.queries.recording_over(&view, index, this.time_us),
                runs: BTreeMap::new(),
            };
            Self::take_turns(this, round);
        }
        observe(&deps.metrics.live_round_duration, deps.driver.now() - began);
        if this.queue.is_empty() {
            NextRound::AfterEntryOrMessage { tick: this.next_tick }
        } else {
            NextRound::Now
        }
    }

    /// Marks the queries that have read a changed key, and queues their subscribers.
    fn mark(&mut self, changes: &Changes) {
        let now = self.deps.driver.now();
        match changes {
            // The keys are not known, or something has changed that can affect any answer, such as the module.
            Changes::Everything => {
                for subscriber in self.subscribers.values_mut() {
                    subscriber.mark_all();
                    subscriber.enqueue(&mut self.queue, now);
                }
            }
            Changes::Keys(keys) => {
                for (id, position) in self.read_ranges.candidates(keys) {
                    let Some(subscriber) = self.subscribers.get_mut(&id) else { continue };
                    let query = &mut subscriber.queries[position];
                    // The index only says that the query may have read a changed key, so check its exact reads.
                    if !query.is_marked && query.reads.contains_any(keys) {
                        query.is_marked = true;
                        subscriber.enqueue(&mut self.queue, now);
                    }
                }
            }
        }
    }

    /// Marks the queries that have read the time, and sets the next tick.
    fn mark_readers_of_time(&mut self, now: Instant) {
        let time = [time_key()];
        let mut readers = 0;
        for (id, position) in self.read_ranges.candidates(&time) {
            let Some(subscriber) = self.subscribers.get_mut(&id) else { continue };
            if !subscriber.queries[position].reads.contains_any(&time) {
                continue;
            }
            readers += 1;
            if subscriber.rests_until.is_none_or(|until| until <= now) {
                subscriber.queries[position].is_marked = true;
                subscriber.enqueue(&mut self.queue, now);
            }
        }
        let interval = TICK_INTERVAL.max(TICK_INTERVAL_PER_QUERY * readers);
        self.next_tick = if readers > 0 { Some(now + interval) } else { None };
    }

    /// Gives turns to the queued subscribers, until the queue is empty or the time of the round is up.
    fn take_turns(this: &mut MutexGuard<'_, Self>, mut round: Round<'_>) {
        let driver = &round.deps.driver;
        let number = this.newest;
        let began = driver.now();
        this.too_slow.retain(|_, until| *until > began);
        this.queue.begin_round();
        // Once a newer round has marked queries, this round's view is too old for them.
        while this.newest == number
            && driver.now() < began + ROUND_TIME
            && let Some(ticket) = this.next_ticket(driver.now())
        {
            Self::take_turn(this, &mut round, ticket);
        }
    }

    /// Returns the next subscriber that may run now. The others stay queued, for a later round.
    fn next_ticket(&mut self, now: Instant) -> Option<Ticket> {
        let is_ready = |id| {
            self.subscribers
                .get(&id)
                .is_some_and(|subscriber| may_run(subscriber, &self.running, now))
        };
        loop {
            let ticket = self.queue.pop(is_ready)?;
            if is_ready(ticket.subscriber) {
                return Some(ticket);
            }
            if self.subscribers.contains_key(&ticket.subscriber) {
                self.queue.push(ticket);
            }
        }
    }

    fn take_turn(this: &mut MutexGuard<'_, Self>, round: &mut Round<'_>, ticket: Ticket) {
        let id = ticket.subscriber;
        let Some(subscriber) = this.subscribers.get_mut(&id) else { return };
        // The batch has no module if no query can run now, for example because the engine has no instance to spare.
        let Some(module) = round.batch.module() else { return this.queue.push(ticket) };
        if module != subscriber.module {
            return this.end(id, End::ModuleChanged);
        }
        let turn = Turn::begin(subscriber);
        let began = round.deps.driver.now();
        let runs = Self::run_queries(this, round, id, &turn);
        let now = round.deps.driver.now();

        let this = &mut **this;
        let missed = this.running.remove(&id).unwrap_or_default().missed;
        turn.share.count_turn(began, now);
        this.queue.count_turn(ticket, now - began);
        let Some(subscriber) = this.subscribers.get_mut(&id) else { return };
        subscriber.rests_until = Some(now + (now - began) * REST_FACTOR);
        if this.next_tick.is_none() && runs.iter().flatten().any(|(_, run)| run.has_read_time()) {
            this.next_tick = Some(now + TICK_INTERVAL);
        }
        match runs
            .and_then(|runs| round.finish_turn(subscriber, runs, &missed, &mut this.read_ranges))
        {
            Ok(()) => {}
            Err(Obstacle::End(end)) => return this.end(id, end),
            // A subscriber gets a second chance, unless it had one recently.
            Err(Obstacle::TooSlow) if !turn.share.forgive(now) => {
                return this.end(id, End::TooSlow);
            }
            Err(Obstacle::TooSlow | Obstacle::Busy) => {
                for (position, _) in turn.calls {
                    subscriber.queries[position].is_marked = true;
                }
            }
        }
        if subscriber.is_queued {
            this.queue.push(ticket);
        }
    }

    /// Returns a run for each query of a turn, with its position in the subscriber. Releases the lock meanwhile.
    fn run_queries(
        this: &mut MutexGuard<'_, Self>,
        round: &mut Round<'_>,
        id: u64,
        turn: &Turn,
    ) -> Result<Vec<(usize, Run)>, Obstacle> {
        let driver = &round.deps.driver;
        let deadline = driver.now() + TURN_TIME_MAX;
        let mut runs = Vec::new();
        for (position, call) in &turn.calls {
            if driver.now() > deadline || this.too_slow.contains_key(&call.identity) {
                return Err(Obstacle::TooSlow);
            }
            this.running.entry(id).or_default().call = Some(Arc::clone(call));
            let run = MutexGuard::unlocked(this, || round.run(turn, call));
            if matches!(run, Err(Obstacle::TooSlow)) {
                this.too_slow.insert(call.identity, driver.now() + TOO_SLOW_BACKOFF);
            }
            runs.push((*position, run?));
        }
        Ok(runs)
    }

    /// Removes a subscriber, and tells all its subscriptions why.
    fn end(&mut self, id: u64, end: End) {
        let Some(subscriber) = self.remove_subscriber(id) else { return };
        for mailbox in subscriber.mailboxes.into_values() {
            mailbox.content.lock().end = Some(end);
            let _ = self.to_wake.send(mailbox);
        }
    }
}
