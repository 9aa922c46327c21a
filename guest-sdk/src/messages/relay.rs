//! The work of a relay, without I/O. The simulator and `quorate relay` send the requests.
//!
//! A relay watches [`Query::Outbox`] of each sender, and runs rounds of a [`Courier`] for each pair in which messages
//! wait. From time to time it also runs a round for the pairs that [`to_check`] returns. Any request may be lost, late
//! or repeated, and several relays may serve the same pair. Queries must see all commands that were answered before.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::protocol::{
    Acknowledgement, BATCH_MESSAGES_MAX, Batch, BatchQuery, Command, Delivered, Delivery,
    OWN_SERVICE, OutboxStatus, Pair, Peer, Position, Query, Receipt, Route, UNROUTED,
};
use crate::place::Place;

/// Identifies a pair among those of all senders.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PairId {
    /// The sender, as the relay knows it.
    pub from: Place,
    /// The receiver, as the sender names it.
    pub to: Peer,
}

impl PairId {
    /// Identifies a pair of the sender `from`.
    pub fn new(from: &Place, pair: &Pair) -> Self {
        let to = Peer { service: pair.service.clone(), partition: pair.partition };
        Self { from: from.clone(), to }
    }

    /// Returns the real name of the receiving service.
    pub fn receiver(&self) -> &str {
        if self.to.service == OWN_SERVICE { &self.from.service } else { &self.to.service }
    }
}

/// A command or query that the relay must send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The sender, or a partition of the receiver.
    pub to: Place,
    /// False for a command.
    pub is_query: bool,
    /// JSON.
    pub payload: Vec<u8>,
}

impl Request {
    /// Creates a reserved query.
    pub fn query(to: &Place, query: &Query) -> Self {
        Self { to: to.clone(), is_query: true, payload: json(query) }
    }

    /// Creates a reserved command.
    pub fn command(to: &Place, command: &Command) -> Self {
        Self { to: to.clone(), is_query: false, payload: json(command) }
    }
}

/// The result of a [`Request`]. If there is none, begin the next round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The response or answer.
    Success(Vec<u8>),
    /// The module has trapped, or the request was too large. Fewer messages may succeed.
    Trap(String),
    /// The message of any other failure that the sender should show as the reason of a stop.
    Error(String),
}

/// The next thing to do in a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this, and pass its outcome to [`Courier::next`].
    Send(Request),
    /// The round has ended. Begin the next at once if messages wait, or after a backoff if the pair is stopped.
    Done {
        /// The number of messages that have left the pair during the round.
        carried: u64,
        /// The pair after the round.
        pair: Box<Pair>,
    },
    /// The round has ended, and the sender could not be told why. Begin the next after a backoff.
    Failed(String),
}

/// Carries the messages of one pair. Keep it between rounds: it learns how many messages fit into the fuel.
#[derive(Debug)]
pub struct Courier {
    id: PairId,
    count: u32,
    /// The partition that was last asked for its place. They take turns, because one may be down.
    asked: u32,
    batch_limit: u32,
    acknowledge_limit: u32,
    /// [`Pair::done`] at the start of the round.
    after: Position,
    waits_for: Awaited,
}

#[derive(Debug)]
enum Awaited {
    /// The reason is set if only the pair is read, to store that reason.
    Batch(Option<String>),
    Place,
    Routed,
    Delivered(Delivery),
    Acknowledged(Option<Delivered>),
}

impl Courier {
    /// `count` is the number of partitions of [`PairId::receiver`], or 0 if the relay does not know this service.
    pub fn new(id: PairId, count: u32) -> Self {
        Self {
            id,
            count,
            asked: 0,
            batch_limit: BATCH_MESSAGES_MAX,
            acknowledge_limit: BATCH_MESSAGES_MAX,
            after: Position::default(),
            waits_for: Awaited::Batch(None),
        }
    }

    /// Begins a round, and gives up the previous one.
    pub fn start(&mut self) -> Request {
        self.read(None)
    }

    /// Takes the outcome of the last request.
    pub fn next(&mut self, outcome: Outcome) -> Step {
        let is_trap = matches!(outcome, Outcome::Trap(_));
        match std::mem::replace(&mut self.waits_for, Awaited::Batch(None)) {
            Awaited::Batch(reason) => match (decode::<Batch>(outcome), reason) {
                (Ok(batch), reason) => self.carry(batch, reason),
                (Err(why), Some(_)) => Step::Failed(why),
                (Err(_), None) if is_trap && halve(&mut self.batch_limit) => {
                    Step::Send(self.start())
                }
                (Err(why), None) => {
                    Step::Send(self.read(Some(format!("cannot read the next message: {why}"))))
                }
            },
            Awaited::Place => {
                let to = self.receiver(self.asked);
                match decode::<Option<Place>>(outcome).and_then(|it| to.check(it.as_ref())) {
                    Ok(()) => self.route(),
                    Err(why) => self.stop(format!("{to} takes no messages: {why}")),
                }
            }
            Awaited::Routed => match decode(outcome) {
                Ok(pair) => self.done(pair),
                Err(_) if is_trap && halve(&mut self.batch_limit) => self.route(),
                Err(why) => self.stop(format!("cannot route the next message: {why}")),
            },
            Awaited::Delivered(mut delivery) => {
                let length = delivery.messages.len() as u32;
                match decode(outcome) {
                    Ok(delivered) => {
                        grow(&mut self.batch_limit, length.into());
                        self.acknowledge(delivered)
                    }
                    Err(_) if is_trap && length > 1 => {
                        self.batch_limit = length / 2;
                        delivery.messages.truncate(self.batch_limit as usize);
                        self.deliver(delivery)
                    }
                    Err(why) => {
                        let (to, number) = (&delivery.to, self.after.number + 1);
                        self.stop(match &delivery.messages[..] {
                            [only] if is_trap => {
                                format!("{to} traps at message {number} ({}): {why}", only.name)
                            }
                            _ => format!("{to} takes no messages: {why}"),
                        })
                    }
                }
            }
            Awaited::Acknowledged(delivered) => match (decode::<Pair>(outcome), delivered) {
                (Ok(pair), _) => {
                    let carried = pair.done.number.saturating_sub(self.after.number);
                    grow(&mut self.acknowledge_limit, carried);
                    self.done(pair)
                }
                (Err(_), Some(delivered)) if is_trap && halve(&mut self.acknowledge_limit) => {
                    self.acknowledge(delivered)
                }
                (Err(why), Some(_)) => {
                    let number = self.after.number + 1;
                    self.stop(format!("the sender fails at the answer to message {number}: {why}"))
                }
                (Err(why), None) => Step::Failed(why),
            },
        }
    }

    fn read(&mut self, reason: Option<String>) -> Request {
        let Peer { service, partition } = self.id.to.clone();
        let limit = if reason.is_some() || partition == UNROUTED { 0 } else { self.batch_limit };
        self.waits_for = Awaited::Batch(reason);
        Request::query(&self.id.from, &Query::Batch(BatchQuery { service, partition, limit }))
    }

    fn carry(&mut self, Batch { place, pair, messages }: Batch, reason: Option<String>) -> Step {
        self.after = pair.done.clone();
        if let Some(reason) = reason {
            return self.stop(reason);
        }
        let is_unknown = self.count < pair.partition.max(1);
        if pair.waiting == 0 && is_unknown && pair.stopped.is_some() && pair.found.is_none() {
            // Nothing waits for a receiver that is gone. A disagreement stays, because this relay may be out of date.
            self.waits_for = Awaited::Acknowledged(None);
            return self.report(None, None);
        }
        let has_count =
            pair.partition == UNROUTED && pair.count == self.count && pair.stopped.is_none();
        if pair.waiting == 0 && (is_unknown || has_count) {
            return self.done(pair);
        }
        if let Err(why) = self.id.from.check(place.as_ref()) {
            return self.stop(format!("the relay mistakes the sender: {why}"));
        }
        if is_unknown {
            let (service, count) = (self.id.receiver(), self.count);
            return self.stop(match count {
                0 => format!("the relay knows no service {service}"),
                _ => format!("the relay knows only {count} partitions of {service}"),
            });
        }
        if pair.partition == UNROUTED {
            self.asked = self.asked % self.count + 1;
            self.waits_for = Awaited::Place;
            return Step::Send(Request::query(&self.receiver(self.asked), &Query::Place(())));
        }
        let Place { service, partition, .. } = self.id.from.clone();
        let service = if pair.service == OWN_SERVICE { pair.service } else { service };
        self.deliver(Delivery {
            from: Peer { service, partition },
            to: self.receiver(pair.partition),
            after: pair.done,
            skip: pair.skip,
            give_back: pair.give_back,
            messages,
        })
    }

    fn route(&mut self) -> Step {
        let service = self.id.to.service.clone();
        let route = Route { service, count: self.count, limit: self.batch_limit };
        self.waits_for = Awaited::Routed;
        Step::Send(Request::command(&self.id.from, &Command::Route(route)))
    }

    fn deliver(&mut self, delivery: Delivery) -> Step {
        let request = Request::command(&delivery.to, &Command::Deliver(delivery.clone()));
        self.waits_for = Awaited::Delivered(delivery);
        Step::Send(request)
    }

    fn acknowledge(&mut self, delivered: Delivered) -> Step {
        let step = self.report(Some(delivered.receipt.clone()), delivered.stopped.clone());
        self.waits_for = Awaited::Acknowledged(Some(delivered));
        step
    }

    fn stop(&mut self, reason: String) -> Step {
        self.waits_for = Awaited::Acknowledged(None);
        self.report(None, Some(reason))
    }

    fn report(&self, receipt: Option<Receipt>, stopped: Option<String>) -> Step {
        let Peer { service, partition } = self.id.to.clone();
        let (after, limit) = (self.after.clone(), self.acknowledge_limit);
        let report = Acknowledgement { service, partition, after, limit, receipt, stopped };
        Step::Send(Request::command(&self.id.from, &Command::Acknowledge(report)))
    }

    fn done(&self, pair: Pair) -> Step {
        let carried = pair.done.number.saturating_sub(self.after.number);
        Step::Done { carried, pair: Box::new(pair) }
    }

    fn receiver(&self, partition: u32) -> Place {
        Place { service: self.id.receiver().to_owned(), partition, count: self.count }
    }
}

/// Returns the pairs that need a round: those that wait or are stopped, and those whose two sides differ. So a restore
/// is noticed even if nothing waits.
///
/// The maps have the answers to [`Query::Outbox`] and [`Query::Inbox`]. Leave out the clusters that gave none.
pub fn to_check(
    outboxes: &BTreeMap<Place, OutboxStatus>,
    inboxes: &BTreeMap<Place, Vec<Receipt>>,
) -> BTreeSet<PairId> {
    fn find<'a, T>(all: &'a BTreeMap<Place, T>, service: &str, number: u32) -> Option<&'a Place> {
        all.keys().find(|place| place.service == service && place.partition == number)
    }
    let mut taken = BTreeMap::new();
    for (to, receipt) in inboxes.iter().flat_map(|(to, all)| all.iter().map(move |it| (to, it))) {
        let (sender, service) = match receipt.service.as_str() {
            OWN_SERVICE => (&to.service, OWN_SERVICE),
            _ => (&receipt.service, to.service.as_str()),
        };
        if let Some(from) = find(outboxes, sender, receipt.partition) {
            let to = Peer { service: service.to_owned(), partition: to.partition };
            taken.insert(PairId { from: from.clone(), to }, receipt.last.clone());
        }
    }
    let mut ids = BTreeSet::new();
    for (from, status) in outboxes {
        for pair in &status.pairs {
            let id = PairId::new(from, pair);
            let differs = taken.remove(&id).unwrap_or_default() != pair.done
                && find(inboxes, id.receiver(), pair.partition).is_some();
            let has_old_count = pair.count > 0
                && inboxes.keys().any(|to| to.service == id.receiver() && to.count != pair.count);
            if differs || has_old_count || pair.waiting > 0 || pair.stopped.is_some() {
                ids.insert(id);
            }
        }
    }
    ids.extend(taken.into_keys());
    ids
}

/// Returns false if the limit is 1 already.
fn halve(limit: &mut u32) -> bool {
    let can_shrink = *limit > 1;
    *limit = limit.div_ceil(2);
    can_shrink
}

/// Raises a limit that was reached. It grows slowly, because a batch that exhausts the fuel delays all other commands.
fn grow(limit: &mut u32, used: u64) {
    if used >= u64::from(*limit) {
        *limit = (*limit + *limit / 16 + 1).min(BATCH_MESSAGES_MAX);
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the types of the protocol have JSON")
}

fn decode<T: DeserializeOwned>(outcome: Outcome) -> Result<T, String> {
    match outcome {
        Outcome::Success(json) => {
            serde_json::from_slice(&json).map_err(|error| format!("unexpected answer: {error}"))
        }
        Outcome::Trap(why) | Outcome::Error(why) => Err(why),
    }
}
