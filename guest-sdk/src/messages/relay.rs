//! The logic of a relay, which carries messages from one cluster to another. It has no I/O: the
//! simulator and `quorate relay` send the requests, and pass in their outcomes.
//!
//! Suppose that the partition `shop 1 of 1` has messages for `bank 2 of 4`. Such a name is a *place*. The two
//! partitions are a *pair*, and the sender has a queue for it. A [`Courier`] empties that queue in *rounds*:
//!
//! 1. Read a batch from the shop, say the messages 11 to 20.
//! 2. Deliver the batch to the bank. The bank responds with a *receipt*, which says that it has come to message 20.
//! 3. Send the shop a *report* with this receipt, as an [`Acknowledgement`]. The shop then removes these messages.
//!
//! Both sides now have the same *position*: after message 20. If one is restored from a backup, the positions differ.
//!
//! At first, the shop does not know that the bank has four partitions, so its messages wait in the special pair
//! [`UNROUTED`]. A round for that pair asks the bank for its place, and tells the shop the number 4. The shop then
//! *routes* the messages: it moves them to their real pairs.
//!
//! Partitions of the same service can also be a pair. Each then names the other's service [`OWN_SERVICE`].
//!
//! If a module traps, for example because it runs out of fuel, the request is repeated with half as many messages. Any
//! other failure *stops* the pair: the report stores the reason at the sender, for operators. Later rounds keep trying.
//!
//! A relay runs rounds for the pairs in which [`Query::Outbox`] shows messages, and from time to time for those that
//! [`to_check`] returns. Any request may be lost, late or repeated, and several relays may serve the same pair. Queries
//! must be linearizable.

use std::collections::{BTreeMap, BTreeSet};

use quorate_layout::messages::{
    Acknowledgement, BATCH_MESSAGES_MAX, Batch, BatchQuery, Command, Delivered, Delivery,
    OWN_SERVICE, OutboxStatus, Pair, Peer, Position, Query, Receipt, Route, UNROUTED,
};
use quorate_layout::place::Place;
use serde::Serialize;
use serde::de::DeserializeOwned;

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
    /// Creates a *reserved* query: the library answers it, and not a function of the module's author.
    pub fn query(to: &Place, query: &Query) -> Self {
        Self { to: to.clone(), is_query: true, payload: json(query) }
    }

    /// Creates a reserved command.
    pub fn command(to: &Place, command: &Command) -> Self {
        Self { to: to.clone(), is_query: false, payload: json(command) }
    }
}

/// The result of a [`Request`]. If a request gets no answer, start a new round instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The response or answer.
    Success(Vec<u8>),
    /// The module has trapped, or the request was too large. Fewer messages may succeed.
    Trap(String),
    /// Any other failure. The sender stores this message as the reason why the pair is stopped.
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

/// Carries the messages of one pair. Keep it between rounds: it learns how many messages one call of the
/// module can handle before it runs out of fuel.
#[derive(Debug)]
pub struct Courier {
    id: PairId,
    /// The number of partitions of the receiving service, or 0 if the relay does not know it.
    receiver_count: u32,
    /// The partition that was last asked for its place, or 0. The partitions take turns, because one may be down.
    last_asked: u32,
    /// Maximum number of messages to read, deliver or route in one request.
    batch_limit: u32,
    /// Maximum number of messages that the sender removes in one request.
    removal_limit: u32,
    /// The sender's position when the round began ([`Pair::done`]). A report includes it, so that the sender can ignore
    /// a report that is out of date.
    start_position: Position,
    /// The *slot* of the first waiting message when the round began ([`Pair::first`]). A slot is the number under which
    /// the sender stores a message. The courier needs it only to count the messages that have left the queue.
    start_slot: u64,
    waits_for: Awaited,
}

/// The state of a round: the answer that the courier waits for.
#[derive(Debug)]
enum Awaited {
    /// The sender's batch.
    Batch,
    /// The answer to a query for 0 messages, after reading a batch has failed for this `reason`. The answer has the
    /// pair's position, which the courier needs to report the failure.
    PairWithoutMessages { reason: String },
    /// The place of one of the receiver's partitions.
    Place,
    /// The sender's response to [`Command::Route`].
    Routed,
    /// The receiver's response to this delivery, which is kept for a retry.
    Delivered(Delivery),
    /// The sender's response to the report of this result, which is kept for a retry.
    ReceiptStored(Delivered),
    /// The sender's response to a report that only sets or clears the reason for a stop.
    ReasonStored,
}

/// The way in which a round goes on, once it has read the pair.
enum Plan {
    /// Route or deliver.
    Proceed,
    /// Tell the sender that the pair is not stopped any more.
    ClearStop,
    EndRound,
}

impl Courier {
    /// `count` is the number of partitions of [`PairId::receiver`], or 0 if the relay does not know this service.
    pub fn new(id: PairId, count: u32) -> Self {
        Self {
            id,
            receiver_count: count,
            last_asked: 0,
            batch_limit: BATCH_MESSAGES_MAX,
            removal_limit: BATCH_MESSAGES_MAX,
            start_position: Position::default(),
            start_slot: 0,
            waits_for: Awaited::Batch,
        }
    }

    /// Begins a round, and abandons the previous one.
    pub fn start(&mut self) -> Request {
        // Unrouted messages are moved within the sender, so the relay need not read them.
        let limit = if self.id.to.partition == UNROUTED { 0 } else { self.batch_limit };
        self.waits_for = Awaited::Batch;
        self.batch_query(limit)
    }

    /// Takes the outcome of the last request, and returns the next step.
    pub fn next(&mut self, outcome: Outcome) -> Step {
        match std::mem::replace(&mut self.waits_for, Awaited::Batch) {
            Awaited::Batch => self.on_batch(outcome),
            Awaited::PairWithoutMessages { reason } => {
                self.on_pair_without_messages(outcome, reason)
            }
            Awaited::Place => self.on_place(outcome),
            Awaited::Routed => self.on_routed(outcome),
            Awaited::Delivered(delivery) => self.on_delivered(outcome, delivery),
            Awaited::ReceiptStored(delivered) => self.on_receipt_stored(outcome, delivered),
            Awaited::ReasonStored => self.on_reason_stored(outcome),
        }
    }

    fn on_batch(&mut self, outcome: Outcome) -> Step {
        let is_trap = matches!(outcome, Outcome::Trap(_));
        let why = match decode(outcome) {
            Ok(batch) => return self.begin_with(batch),
            Err(why) => why,
        };
        if is_trap && self.batch_limit > 1 {
            self.batch_limit = self.batch_limit.div_ceil(2);
            return Step::Send(self.start());
        }
        let reason = format!("cannot read the next message: {why}");
        // Storing the reason needs the pair's position. A query for 0 messages returns it, and reads no message.
        self.waits_for = Awaited::PairWithoutMessages { reason };
        Step::Send(self.batch_query(0))
    }

    fn on_pair_without_messages(&mut self, outcome: Outcome, reason: String) -> Step {
        match decode::<Batch>(outcome) {
            Ok(batch) => {
                self.start_slot = batch.pair.first;
                self.start_position = batch.pair.done;
                self.stop(reason)
            }
            Err(why) => Step::Failed(why),
        }
    }

    fn on_place(&mut self, outcome: Outcome) -> Step {
        let expected = self.receiver_place(self.last_asked);
        let found = decode::<Option<Place>>(outcome);
        match found.and_then(|found| expected.check(found.as_ref())) {
            Ok(()) => self.route(),
            Err(why) => self.stop(format!("{expected} takes no messages: {why}")),
        }
    }

    fn on_routed(&mut self, outcome: Outcome) -> Step {
        let is_trap = matches!(outcome, Outcome::Trap(_));
        let why = match decode(outcome) {
            Ok(pair) => return self.done(pair),
            Err(why) => why,
        };
        if is_trap && self.batch_limit > 1 {
            self.batch_limit = self.batch_limit.div_ceil(2);
            return self.route();
        }
        self.stop(format!("cannot route the next message: {why}"))
    }

    fn on_delivered(&mut self, outcome: Outcome, mut delivery: Delivery) -> Step {
        let is_trap = matches!(outcome, Outcome::Trap(_));
        let length = delivery.messages.len() as u32;
        let why = match decode(outcome) {
            Ok(delivered) => {
                grow(&mut self.batch_limit, length.into());
                return self.report_receipt(delivered);
            }
            Err(why) => why,
        };
        if is_trap && length > 1 {
            self.batch_limit = length / 2;
            delivery.messages.truncate(self.batch_limit as usize);
            return self.deliver(delivery);
        }
        let to = &delivery.to;
        let number = self.start_position.number + 1;
        let reason = match &delivery.messages[..] {
            [only] if is_trap => format!("{to} traps at message {number} ({}): {why}", only.name),
            _ => format!("{to} takes no messages: {why}"),
        };
        self.stop(reason)
    }

    fn on_receipt_stored(&mut self, outcome: Outcome, delivered: Delivered) -> Step {
        let is_trap = matches!(outcome, Outcome::Trap(_));
        let why = match decode(outcome) {
            Ok(pair) => return self.done_after_report(pair),
            Err(why) => why,
        };
        if is_trap && self.removal_limit > 1 {
            self.removal_limit = self.removal_limit.div_ceil(2);
            return self.report_receipt(delivered);
        }
        let number = self.start_position.number + 1;
        self.stop(format!("the sender cannot process the result of message {number}: {why}"))
    }

    fn on_reason_stored(&mut self, outcome: Outcome) -> Step {
        match decode(outcome) {
            Ok(pair) => self.done_after_report(pair),
            Err(why) => Step::Failed(why),
        }
    }

    fn batch_query(&self, limit: u32) -> Request {
        let Peer { service, partition } = self.id.to.clone();
        Request::query(&self.id.from, &Query::Batch(BatchQuery { service, partition, limit }))
    }

    /// Notes the pair's state at the start of the round, and takes the first step.
    fn begin_with(&mut self, batch: Batch) -> Step {
        self.start_position = batch.pair.done.clone();
        self.start_slot = batch.pair.first;
        match self.plan(&batch.pair) {
            Plan::Proceed => self.route_or_deliver(batch),
            Plan::ClearStop => self.clear_reason(),
            Plan::EndRound => self.done(batch.pair),
        }
    }

    fn plan(&self, pair: &Pair) -> Plan {
        if pair.waiting > 0 {
            return Plan::Proceed;
        }
        let is_stopped = pair.stopped.is_some();
        if !self.knows_receiver(pair) {
            // A stop for differing positions stays: the receiver may exist, and only be missing from this relay's list.
            let positions_differ = pair.found.is_some();
            if positions_differ {
                return Plan::EndRound;
            }
            // Any other stop would end with the receiver's next receipt, but an unknown receiver sends none.
            return if is_stopped { Plan::ClearStop } else { Plan::EndRound };
        }
        if pair.partition == UNROUTED {
            // Even without messages, routing tells the sender the current number of partitions.
            let has_old_count = pair.count != self.receiver_count;
            return if has_old_count || is_stopped { Plan::Proceed } else { Plan::EndRound };
        }
        // Even an empty delivery compares the positions of the two sides.
        Plan::Proceed
    }

    /// Begins to route or deliver the messages. Stops the pair instead if the relay is wrong about one of its sides.
    fn route_or_deliver(&mut self, batch: Batch) -> Step {
        let Batch { place, pair, messages } = batch;
        if let Err(why) = self.id.from.check(place.as_ref()) {
            return self.stop(format!("the relay has the wrong place for the sender: {why}"));
        }
        if !self.knows_receiver(&pair) {
            let service = self.id.receiver();
            let reason = match self.receiver_count {
                0 => format!("the relay knows no service {service}"),
                count => format!("the relay knows only {count} partitions of {service}"),
            };
            return self.stop(reason);
        }
        if pair.partition == UNROUTED {
            return self.ask_for_place();
        }
        self.deliver(Delivery {
            from: self.sender_as_seen_by_receiver(&pair),
            to: self.receiver_place(pair.partition),
            after: pair.done,
            // These two count the messages at the head of the queue that an operator has skipped or returned.
            skip: pair.skip,
            give_back: pair.give_back,
            messages,
        })
    }

    fn knows_receiver(&self, pair: &Pair) -> bool {
        self.receiver_count > 0 && pair.partition <= self.receiver_count
    }

    fn sender_as_seen_by_receiver(&self, pair: &Pair) -> Peer {
        let sender = &self.id.from;
        let is_same_service = pair.service == OWN_SERVICE;
        let service = if is_same_service { OWN_SERVICE } else { sender.service.as_str() };
        Peer { service: service.to_owned(), partition: sender.partition }
    }

    /// Asks a partition of the receiver for its place, which confirms the number of partitions.
    fn ask_for_place(&mut self) -> Step {
        // The next partition, and after the last one the first.
        self.last_asked = self.last_asked % self.receiver_count + 1;
        self.waits_for = Awaited::Place;
        Step::Send(Request::query(&self.receiver_place(self.last_asked), &Query::Place(())))
    }

    fn route(&mut self) -> Step {
        let service = self.id.to.service.clone();
        let route = Route { service, count: self.receiver_count, limit: self.batch_limit };
        self.waits_for = Awaited::Routed;
        Step::Send(Request::command(&self.id.from, &Command::Route(route)))
    }

    fn deliver(&mut self, delivery: Delivery) -> Step {
        let request = Request::command(&delivery.to, &Command::Deliver(delivery.clone()));
        self.waits_for = Awaited::Delivered(delivery);
        Step::Send(request)
    }

    fn report_receipt(&mut self, delivered: Delivered) -> Step {
        let mut report = self.report(delivered.stopped.clone());
        report.receipt = Some(delivered.receipt.clone());
        // `elsewhere` lists the messages that a split of the receiver has given to another partition. With the number
        // of partitions, the sender can move them to their new pairs.
        if !delivered.elsewhere.is_empty() {
            report.elsewhere.clone_from(&delivered.elsewhere);
            report.count = Some(self.receiver_count);
            // The receiver has stopped at the first of these messages, and has given a reason. A current sender ignores
            // that reason. One with an older library cannot move messages and stores the reason, so add the remedy.
            let remedy = "the receiver was split, so build the sender with 0.1.4 or later";
            report.stopped = report.stopped.map(|why| format!("{why}; {remedy}"));
        }
        self.waits_for = Awaited::ReceiptStored(delivered);
        self.send_report(report)
    }

    /// Tells the sender that the pair is stopped, and why.
    fn stop(&mut self, reason: String) -> Step {
        self.waits_for = Awaited::ReasonStored;
        self.send_report(self.report(Some(reason)))
    }

    /// Tells the sender that the pair is not stopped any more.
    fn clear_reason(&mut self) -> Step {
        self.waits_for = Awaited::ReasonStored;
        self.send_report(self.report(None))
    }

    /// Returns a report that only sets or clears the reason for a stop.
    fn report(&self, stopped: Option<String>) -> Acknowledgement {
        Acknowledgement {
            service: self.id.to.service.clone(),
            partition: self.id.to.partition,
            after: self.start_position.clone(),
            limit: self.removal_limit,
            receipt: None,
            stopped,
            elsewhere: Vec::new(),
            count: None,
        }
    }

    /// Sends [`Command::Acknowledge`] to the sender. The caller sets `waits_for`.
    fn send_report(&self, report: Acknowledgement) -> Step {
        Step::Send(Request::command(&self.id.from, &Command::Acknowledge(report)))
    }

    fn done_after_report(&mut self, pair: Pair) -> Step {
        let carried = self.carried(&pair);
        grow(&mut self.removal_limit, carried);
        self.done(pair)
    }

    fn done(&self, pair: Pair) -> Step {
        Step::Done { carried: self.carried(&pair), pair: Box::new(pair) }
    }

    /// Returns the number of messages that have left the pair since the start of the round.
    fn carried(&self, pair: &Pair) -> u64 {
        pair.first.saturating_sub(self.start_slot)
    }

    fn receiver_place(&self, partition: u32) -> Place {
        Place { service: self.id.receiver().to_owned(), partition, count: self.receiver_count }
    }
}

/// Returns the pairs that need a round: those with waiting messages, a stop or an outdated number of partitions, and
/// those whose two sides differ. So a restore is noticed even if nothing waits.
///
/// The maps have the answers to [`Query::Outbox`] and [`Query::Inbox`]. Leave out the clusters that gave none.
pub fn to_check(
    outboxes: &BTreeMap<Place, OutboxStatus>,
    inboxes: &BTreeMap<Place, Vec<Receipt>>,
) -> BTreeSet<PairId> {
    let mut received = positions_of_receivers(outboxes, inboxes);
    let mut ids = BTreeSet::new();
    for (from, status) in outboxes {
        for pair in &status.pairs {
            let id = PairId::new(from, pair);
            let receivers_position = received.remove(&id).unwrap_or_default();
            let has_receiver_answered =
                find_place(inboxes, id.receiver(), pair.partition).is_some();
            let sides_differ = has_receiver_answered && receivers_position != pair.done;
            // `count` is the number of the receiver's partitions as the sender knows it. Only the `UNROUTED` pair
            // stores it. All other pairs have 0.
            let has_old_count = pair.count > 0
                && inboxes.keys().any(|to| to.service == id.receiver() && to.count != pair.count);
            if sides_differ || has_old_count || pair.waiting > 0 || pair.stopped.is_some() {
                ids.insert(id);
            }
        }
    }
    // `received` now has only the pairs that a receiver knows, but their sender does not. That sender was restored.
    ids.extend(received.into_keys());
    ids
}

/// Returns how far the receiver of each pair has come. Leaves out senders that gave no answer.
fn positions_of_receivers(
    outboxes: &BTreeMap<Place, OutboxStatus>,
    inboxes: &BTreeMap<Place, Vec<Receipt>>,
) -> BTreeMap<PairId, Position> {
    let mut positions = BTreeMap::new();
    for (receiver, receipts) in inboxes {
        for receipt in receipts {
            let is_same_service = receipt.service == OWN_SERVICE;
            let sender = if is_same_service { &receiver.service } else { &receipt.service };
            let Some(from) = find_place(outboxes, sender, receipt.partition) else { continue };
            let service = if is_same_service { OWN_SERVICE } else { receiver.service.as_str() };
            let to = Peer { service: service.to_owned(), partition: receiver.partition };
            positions.insert(PairId { from: from.clone(), to }, receipt.last.clone());
        }
    }
    positions
}

fn find_place<'a, T>(
    answers: &'a BTreeMap<Place, T>,
    service: &str,
    partition: u32,
) -> Option<&'a Place> {
    answers.keys().find(|place| place.service == service && place.partition == partition)
}

/// Raises a limit by about a sixteenth, if a request has `used` all of it. It grows slowly, because a batch that
/// exhausts the fuel delays all other commands.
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
