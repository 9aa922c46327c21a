//! The task that runs live queries. It works in *rounds*, and each round takes these steps, on one thread:
//!
//! 1. Take a view of the state, and the keys that have changed since the last view.
//! 2. Mark the queries that have read such a key, and queue their subscribers.
//! 3. Give each queued subscriber a *turn*: run its marked queries, and deliver the changed answers (`turns.rs`).
//!
//! A *subscriber* is one subscription, or a group of equal ones. A round has limited time, but a turn is never split: a
//! subscriber that does not get its turn keeps all its marks for the next round. So its answers belong to one view.
//! Each subscription belongs to an HTTP stream, which takes its answers from a *mailbox*.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::module::ModuleHash;
use quorate_core::state::StateView;
use quorate_raft::machine::changed_keys::Changes;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::observe;
use tokio::sync::mpsc;

use super::range_index::RangeIndex;
use super::shares::Lane;
use super::subscribers::{Query, Subscriber};
use super::turns::{Obstacle, Round};
use super::{End, Hash, LiveQueryDeps, Mailbox, Progress, Share, Shared};
use crate::module_queries::Asker;

/// Shortest time from the start of a round to the start of the next.
const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// After this time a round begins no further turn, and the next round takes a newer view.
const ROUND_TIME: Duration = Duration::from_millis(50);
/// Maximum number of HTTP streams that are woken before the task yields to the other tasks of the node.
const WAKES_MAX: usize = 32;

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
    /// The payload of each query, with the number by which the stream recognises its answers.
    pub(super) payloads: Vec<(usize, Vec<u8>)>,
    /// Passes the answers to the subscription's HTTP stream.
    pub(super) mailbox: Arc<Mailbox>,
}

struct Rounds {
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
    queue: VecDeque<u64>,
    /// The hash of each query that has run into its deadline, and the time at which it may run again. Without this
    /// record, the task would lose seconds again for each subscriber of such a query.
    too_slow: BTreeMap<Hash, Instant>,
    /// The queue to [`wake_streams`].
    to_wake: mpsc::UnboundedSender<Arc<Mailbox>>,
}

/// Serves the subscriptions of a lane (either clients and users, or visitors), until `messages` is closed.
pub(super) async fn run(
    deps: Arc<LiveQueryDeps>,
    shared: Arc<Shared>,
    lane: Lane,
    messages: mpsc::UnboundedReceiver<Message>,
) {
    let (to_wake, filled_mailboxes) = mpsc::unbounded_channel();
    let rounds = Rounds {
        deps,
        shared,
        lane,
        subscribers: BTreeMap::new(),
        groups: BTreeMap::new(),
        read_ranges: RangeIndex::default(),
        queue: VecDeque::new(),
        too_slow: BTreeMap::new(),
        to_wake,
    };
    tokio::join!(biased; rounds.run(messages), wake_streams(filled_mailboxes));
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

impl Rounds {
    async fn run(mut self, mut messages: mpsc::UnboundedReceiver<Message>) {
        let deps = Arc::clone(&self.deps);
        let mut applied = deps.apply_status.applied();
        loop {
            // With no turn left over, wait for a message or a new entry.
            if self.queue.is_empty() {
                let has_subscribers = !self.subscribers.is_empty();
                tokio::select! {
                    biased;
                    message = messages.recv() => match message {
                        Some(message) => self.handle(message),
                        None => return,
                    },
                    _ = applied.changed(), if has_subscribers => {}
                }
            }
            while let Ok(message) = messages.try_recv() {
                self.handle(message);
            }
            if self.subscribers.is_empty() {
                // Without subscribers, the apply thread need not collect changed keys. It begins again when the next
                // round calls `take`.
                deps.apply_status.changed_keys()[self.lane as usize].pause();
                self.queue.clear();
                continue;
            }
            // On a follower, this asks the leader to send entries and commits at once.
            deps.apply_status.note_waiting_client();
            // The round will see all entries so far, so only a later one needs to wake the task again.
            applied.mark_unchanged();
            let began = deps.driver.now();
            // The round blocks, so the whole state moves to a thread, and back.
            let round = move || {
                self.round();
                self
            };
            self = deps.driver.blocking(round).await;
            observe(&deps.metrics.live_round_duration, deps.driver.now() - began);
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
        let NewSubscription { id, group, asker, share, module, payloads, mailbox } = subscription;
        self.deps.metrics.live_queries.inc_by(payloads.len() as i64);
        let subscriber_id = match group {
            Some(group) => *self.groups.entry(group).or_insert(id),
            None => id,
        };
        let subscriber = self.subscribers.entry(subscriber_id).or_insert_with(|| {
            let queries = payloads
                .into_iter()
                .map(|(number, payload)| Query::new(number, &asker, payload))
                .collect();
            Subscriber {
                asker,
                share,
                module,
                group,
                queries,
                mailboxes: BTreeMap::new(),
                is_queued: false,
            }
        });
        // Even if its group exists, the new mailbox needs all answers, from a view that is newer than the subscription.
        subscriber.mark_all();
        let now = self.deps.driver.now();
        subscriber.enqueue(subscriber_id, &mut self.queue, now);
        mailbox.content.lock().progress = Progress::Waiting(now);
        subscriber.mailboxes.insert(id, mailbox);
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
    fn round(&mut self) {
        let deps = Arc::clone(&self.deps);
        let shared = Arc::clone(&self.shared);
        let changed_keys = &deps.apply_status.changed_keys()[self.lane as usize];
        // The view is taken under the same lock as the keys, so no change falls between the two.
        let (view, index, changes) = changed_keys.take(|| {
            let view = deps.state.view();
            let index = view.applied_index();
            (view as Arc<dyn StateView>, index)
        });
        self.mark(&changes);
        if !self.queue.is_empty() {
            // `batch` runs queries over the view, and records the keys that they read. `runs` remembers the queries
            // that have run in this round, so that equal ones can share a run.
            let round = Round {
                deps: &deps,
                shared: &shared,
                to_wake: self.to_wake.clone(),
                index,
                batch: deps.queries.recording_over(&view, index),
                runs: BTreeMap::new(),
            };
            self.take_turns(round);
        }
        // The keep-alives of a stream tell its client that the answers are valid up to this entry, unless the stream
        // still waits for a turn.
        shared.index[self.lane as usize].store(index, Ordering::Release);
    }

    /// Marks the queries that have read a changed key, and queues their subscribers.
    fn mark(&mut self, changes: &Changes) {
        let now = self.deps.driver.now();
        match changes {
            // The keys are not known, or something has changed that can affect any answer, such as the module.
            Changes::Everything => {
                for (id, subscriber) in &mut self.subscribers {
                    subscriber.mark_all();
                    subscriber.enqueue(*id, &mut self.queue, now);
                }
            }
            Changes::Keys(keys) => {
                for (id, position) in self.read_ranges.candidates(keys) {
                    let Some(subscriber) = self.subscribers.get_mut(&id) else { continue };
                    let query = &mut subscriber.queries[position];
                    // The index only says that the query may have read a changed key, so check its exact reads.
                    if !query.is_marked && query.reads.contains_any(keys) {
                        query.is_marked = true;
                        subscriber.enqueue(id, &mut self.queue, now);
                    }
                }
            }
        }
    }

    /// Gives turns to the queued subscribers, until the queue is empty or the time of the round is up.
    fn take_turns(&mut self, mut round: Round<'_>) {
        let driver = &round.deps.driver;
        let round_began = driver.now();
        self.too_slow.retain(|_, until| *until > round_began);
        // These subscribers stay queued, for a later round.
        let mut postponed = Vec::new();
        let mut now = round_began;
        while now < round_began + ROUND_TIME
            && let Some(id) = self.queue.pop_front()
        {
            let Some(subscriber) = self.subscribers.get_mut(&id) else { continue };
            // The subscriber has used more than its share of the time.
            if subscriber.share.must_wait(now) {
                postponed.push(id);
                continue;
            }
            let turn_began = now;
            let turn = round.take_turn(id, subscriber, &mut self.read_ranges, &mut self.too_slow);
            now = driver.now();
            subscriber.share.count_turn(turn_began, now);
            match turn {
                Ok(()) => {}
                // No query can run now, for example because the engine has no instance to spare.
                Err(Obstacle::Busy) => postponed.push(id),
                Err(Obstacle::TooSlow) => {
                    // A subscriber gets a second chance, unless it had one recently.
                    let is_forgiven = subscriber.share.forgive(now);
                    if is_forgiven {
                        postponed.push(id);
                    } else {
                        self.end(id, End::TooSlow);
                    }
                }
                Err(Obstacle::End(end)) => self.end(id, end),
            }
        }
        self.queue.extend(postponed);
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
