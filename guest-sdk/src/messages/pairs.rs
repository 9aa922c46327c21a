//! The sender's side of messages: one queue, a [`Pair`], for each receiving partition.
//!
//! A *relay* is the process that carries the messages. The receiver's *receipt* says up to which message it has taken
//! them, and which ones its handlers have refused. A *mark* is the random id of a message.
//!
//! The rules below use these fields of a pair. `protocol.rs` explains all fields of the pair and the receipt.
//!
//! | field | meaning |
//! |---|---|
//! | `done` | the position after the last message that has left. The receipt's `last` is the receiver's position |
//! | `first`, `waiting`, `since` | the storage slot of the first waiting message, how many wait, and since when |
//! | `skip`, `return` | how many messages at the head an operator has given up. In Rust, `return` is `give_back` |
//! | `forced` | the number of the first message that was given up without asking the receiver, or 0 |
//! | `stopped` | the reason why the next message cannot leave |
//! | `found` | the receiver's position, while the two sides disagree |
//!
//! An *outbox* is the collection through which a module sends one type of message. A waiting message has two stored
//! entries: its body is in its outbox, so that a deployment checks its type, and the rest is in the queue, which orders
//! the messages of all outboxes for one service.
//!
//! A message goes through these states:
//!
//! 1. *Unrouted*, while the sender does not know how many partitions the receiving service has. It
//!    waits in the pair [`UNROUTED`], until [`route`] moves it.
//! 2. *Waiting*, in the pair of its partition key. The relay reads it with [`batch`].
//! 3. *Removed* by [`acknowledge`], once a receipt shows that the receiver has taken it. If the
//!    receiver has refused it, the module's `#[refused]` function runs first.
//!
//! Messages leave a pair only at its head. If the head cannot leave, the pair is *stopped*, and
//! stores the reason. An operator can then skip or return the message with [`give_up`]. If a restore
//! has made the two sides disagree, the operator continues with [`resume`].
//!
//! After a split of the receiver, some waiting messages move to another pair ([`rerouting`]).
//!
//! # Sending
//!
//! The pair [`UNROUTED`] keeps the receiver's number of partitions in `count`. A new message goes there while `count`
//! is 0, or while older messages wait there. Sending fails with `OUTBOX_FULL` (`0xffff000f`) if the message's pair is
//! full, except in a `#[refused]` function.
//!
//! # Removing
//!
//! To remove the first message, the sender deletes its two entries, increases `first`, and advances `done`. It
//! decreases `waiting`, `skip` and `return`, but not below 0, and clears `stopped` and `found`. At the end of the call,
//! it sets `since`.
//!
//! # The calls
//!
//! `quorate.batch` returns up to 1000 messages, until their bodies have 256 KiB. If a body is missing, the list ends
//! before that message. If it is the first message, the query fails with `MALFORMED_STATE` (`0xffff0002`), unless an
//! operator has skipped or returned the message: its body is then `null`.
//!
//! `quorate.route` stores the count, clears the reason of a stop, and moves one batch to the ends of the pairs. The
//! messages keep their marks and times. If the count is new, but messages still wait in another pair of this service,
//! it stores the count 0 and a reason instead.
//!
//! `quorate.acknowledge` has four cases:
//!
//! - If `after`, the position at which the relay has read its batch, is not `done`, the relay is late. Nothing changes.
//! - Without a receipt, the call only stores the reason.
//! - If the receipt does not agree with the waiting messages (`protocol.rs`), the call stores a reason, and sets
//!   `found` to the receipt's `last`. A position also has `refused`, a checksum of the refusals so far. If only that
//!   checksum differs, `found` is `done` with the `refused` that would agree.
//! - If the receipt agrees, the call clears `forced`, and `found` with its reason. If nothing waits, it clears any
//!   reason. It then removes up to `limit` messages that the receiver has taken. If `done` reaches `last`, it stores
//!   the reason that came with the receipt, or reroutes the messages that the receiver has listed in `elsewhere`.
//!
//! `quorate.skip` and `quorate.return` give up the waiting messages up to a number. These messages still go through the
//! receiver, because it may have taken them already. Only in [`UNROUTED`], or with `without-receiver`, are they removed
//! at once, up to 1000 in a call. A number up to `done` changes nothing. Both calls fail with `WRONG_PAIR_STATE`
//! (`0xffff0012`) if the pair has no such message, or if it is not stopped and `without-receiver` is missing.
//!
//! `quorate.resume` makes `found` the new `done`, and clears `forced` and the reason. Without `found`, it fails with
//! `0xffff0012`.

mod rerouting;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::protocol::{
    Acknowledgement, BATCH_MESSAGES_MAX, Batch, BatchQuery, GiveUp, Message, Pair, Peer, Receipt,
    Route, UNROUTED,
};
use super::{RefusalHandler, records, returned, shortened};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::functions::Values;
use crate::ids;
use crate::module::Module;
use crate::place::{self, PARTITIONS_MAX};
use crate::store::atomic::atomically;

const PAIRS: &str = "quorate.pairs";
const QUEUE: &str = "quorate.queue";
/// A batch ends once its bodies reach this number of bytes.
const BATCH_BYTES: usize = 256 << 10;

/// A waiting message, without its body.
#[derive(Serialize, Deserialize)]
struct Queued {
    name: String,
    /// A random id, by which both sides notice a restore from a backup.
    mark: String,
    /// When the message was sent, in microseconds since 1970.
    time: u64,
    /// The hash of its partition key, or 0 without a key.
    hash: u32,
}

/// An operator's decision on a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Drop the message.
    Skip,
    /// Treat the message as refused.
    Return,
}

/// The result of an attempt to remove the first message of a pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Popped {
    Removed,
    /// The `#[refused]` function has failed, so the message stays.
    PairStopped,
}

/// The stored entries of a pair. An `offset` counts its waiting messages from 0.
impl Pair {
    fn load(cx: &ReadContext<'_>, service: &str, partition: u32) -> Result<Self> {
        records::check_peer(service, partition)?;
        let stored = records::get(cx, &records::key(PAIRS, service, partition))?;
        Ok(stored.unwrap_or_else(|| Self {
            service: service.to_owned(),
            partition,
            ..Self::default()
        }))
    }

    fn save<M: Module>(&self, cx: &mut Context<'_, M>) -> Result<()> {
        records::put(cx, &records::key(PAIRS, &self.service, self.partition), self)
    }

    /// Sets `since` to the time of the first waiting message, saves the pair, and returns it.
    fn save_with_since<M: Module>(mut self, cx: &mut Context<'_, M>) -> Result<Self> {
        self.since = if self.waiting == 0 { 0 } else { self.message_at(cx, 0)?.time };
        self.save(cx)?;
        Ok(self)
    }

    fn queue_key(&self, offset: u64) -> Vec<u8> {
        let mut key = records::key(QUEUE, &self.service, self.partition);
        key.extend((self.first + offset).to_be_bytes());
        key
    }

    /// Returns the stored key of a body. It belongs to the collection of the outbox, whose name is `SERVICE/NAME`.
    fn body_key(&self, name: &str, offset: u64) -> Vec<u8> {
        let partition = self.partition as u8;
        let slot = (self.first + offset).to_be_bytes();
        [self.service.as_bytes(), b"/", name.as_bytes(), &[0, partition], &slot].concat()
    }

    fn message_at(&self, cx: &ReadContext<'_>, offset: u64) -> Result<Queued> {
        records::get(cx, &self.queue_key(offset))?.ok_or_else(|| self.missing(offset))
    }

    fn missing(&self, offset: u64) -> Error {
        let text = format!("message {} is no longer stored", self.done.number + offset + 1);
        Error::reserved(Error::MALFORMED_STATE, text)
    }

    /// Appends a message, and saves the pair.
    fn push<M: Module>(
        &mut self,
        cx: &mut Context<'_, M>,
        message: &Queued,
        body: &[u8],
    ) -> Result<()> {
        cx.store_mut().put(&self.body_key(&message.name, self.waiting), body)?;
        records::put(cx, &self.queue_key(self.waiting), message)?;
        if self.waiting == 0 {
            self.since = message.time;
        }
        self.waiting += 1;
        self.save(cx)
    }

    /// Removes the first message. The caller saves the pair.
    fn pop<M: Module>(
        &mut self,
        cx: &mut Context<'_, M>,
        message: &Queued,
        is_refused: bool,
    ) -> Result<()> {
        cx.store_mut().delete(&self.body_key(&message.name, 0))?;
        cx.store_mut().delete(&self.queue_key(0))?;
        self.done.advance(&message.mark, is_refused);
        self.first += 1;
        self.waiting -= 1;
        self.skip = self.skip.saturating_sub(1);
        self.give_back = self.give_back.saturating_sub(1);
        self.stopped = None;
        self.found = None;
        Ok(())
    }

    /// Removes the first message. If it was refused, and no operator has skipped it, the module's `#[refused]`
    /// function runs first. If that fails, the message stays, and the pair is stopped.
    #[inline(never)]
    fn pop_or_stop<M: Module>(
        &mut self,
        cx: &mut Context<'_, M>,
        handlers: &[RefusalHandler<M>],
        refusal: Option<Error>,
    ) -> Result<Popped> {
        let message = self.message_at(cx, 0)?;
        let is_refused = refusal.is_some();
        if let Some(error) = refusal
            && self.skip == 0
        {
            // The handler may send to this pair, so save it before, and load it again afterwards.
            self.save(cx)?;
            // `send` has ended the mark with a *stamp*, which stands for the partition key of the sending call. So the
            // handler's new ids stay in the partition of that key (`ids.rs`).
            let handled = ids::with_key(cx, ids::hash_in_stamp(&message.mark), |cx| {
                self.run_refusal_handler(cx, handlers, &message.name, error)
            });
            if let Err(why) = handled {
                let number = self.done.number + 1;
                let name = &message.name;
                let text = format!("cannot handle the refusal of message {number} ({name}): {why}");
                self.stopped = Some(shortened(text));
                return Ok(Popped::PairStopped);
            }
            *self = Self::load(cx, &self.service, self.partition)?;
        }
        self.pop(cx, &message, is_refused)?;
        Ok(Popped::Removed)
    }

    /// Passes the first message to its `#[refused]` function. A failure changes nothing.
    fn run_refusal_handler<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        handlers: &[RefusalHandler<M>],
        name: &str,
        error: Error,
    ) -> Result<(), String> {
        let outbox = format!("{}/{name}", self.service);
        let handler = handlers.iter().find(|handler| handler.message.name == outbox);
        let handler = handler.ok_or_else(|| format!("the module has no outbox {outbox}"))?;
        let json = cx.host().get(&self.body_key(name, 0)).ok_or("it is no longer stored")?;
        let body = handler.message.ty.decode(&String::from_utf8_lossy(&json))?;
        let body = Values::new(vec![body]);
        cx.is_handling_refusal = true;
        let result = atomically(cx, |cx| (handler.run)(cx, body, error));
        cx.is_handling_refusal = false;
        result.map_err(|error| error.to_string())
    }

    /// Explains to operators why a receipt does not match this pair.
    fn disagreement(&self, receipt: &Receipt) -> String {
        let done = self.done.number;
        let last = receipt.last.number;
        let forced = self.forced;
        // From the number `forced` on, an operator has removed messages without asking the receiver. 0 means none.
        let confirmed = if forced > 0 { forced - 1 } else { done };
        // A side that knows no message at all may also be a new cluster.
        let cause = if last == 0 && confirmed > 0 {
            "the receiver was restored from an older backup, or replaced by an empty cluster"
        } else if done == 0 {
            "the sender was restored from an older backup, or replaced by an empty cluster"
        } else if last < confirmed {
            "the receiver was restored from an older backup"
        } else if last > done + self.waiting || receipt.settled > confirmed {
            // The receiver has taken messages that the sender has not sent. Or an earlier batch has shown the receiver
            // more confirmed messages than the sender now knows of.
            "the sender was restored from an older backup"
        } else if forced > 0 {
            "the receiver is back"
        } else {
            "the two sides know different messages, so one was restored from an older backup"
        };
        let mut text = format!(
            "{cause}: the receiver has taken {last} messages, and the sender has {confirmed} confirmed and {} waiting",
            self.waiting
        );
        if forced > 0 {
            text +=
                &format!("; the messages {forced} to {done} were given up without the receiver");
        }
        text
    }
}

/// Adds the message `name` to the pair of its partition key. Fails if `capacity` messages already wait there. An error
/// leaves the data unchanged.
#[inline(never)]
pub(crate) fn send<M: Module>(
    cx: &mut Context<'_, M>,
    service: &str,
    name: &str,
    key: Option<&str>,
    body: &[u8],
    capacity: u64,
) -> Result<()> {
    let hash = key.map_or(0, place::hash);
    let unrouted = Pair::load(cx, service, UNROUTED)?;
    // `count` is the number of the service's partitions, or 0 while it is unknown. Even if it is known, the message
    // must not overtake those that are not routed yet.
    let can_route = unrouted.count > 0 && unrouted.waiting == 0;
    let mut pair =
        if can_route { Pair::load(cx, service, hash % unrouted.count + 1)? } else { unrouted };
    // A `#[refused]` function may exceed the capacity. If it failed here, its message would stay, and the outbox could
    // never drain.
    if pair.waiting >= capacity && !cx.is_handling_refusal {
        let text = format!("the outbox is full: {} messages wait for {service}", pair.waiting);
        return Err(Error::reserved(Error::OUTBOX_FULL, text));
    }
    let random = cx.random().next_u64();
    // With strict keys, a *stamp* replaces the last digits. It stands for the partition key of this call (`ids.rs`).
    let mark = ids::stamped(cx, format!("{random:016x}"));
    let message = Queued { name: name.to_owned(), mark, time: cx.time().as_micros(), hash };
    pair.push(cx, &message, body)
}

pub(super) fn all(cx: &ReadContext<'_>) -> Result<Vec<Pair>> {
    records::all(cx, PAIRS, |pair| pair)
}

/// Answers `quorate.batch`: returns the first waiting messages of a pair.
#[inline(never)]
pub(super) fn batch(cx: &ReadContext<'_>, query: &BatchQuery) -> Result<Batch> {
    let pair = Pair::load(cx, &query.service, query.partition)?;
    let limit = u64::from(query.limit.min(BATCH_MESSAGES_MAX));
    let skipped_or_returned = pair.skip.max(pair.give_back);
    let mut messages = Vec::new();
    let mut bytes = 0;
    for offset in 0..pair.waiting.min(limit) {
        let Queued { name, mark, time, .. } = pair.message_at(cx, offset)?;
        // A migration may have deleted the body.
        let body: Box<RawValue> = match records::get(cx, &pair.body_key(&name, offset))? {
            Some(body) => body,
            // An operator has skipped or returned this message, so no handler gets it, and `null` will do.
            None if offset < skipped_or_returned => Box::default(),
            None if offset == 0 => return Err(pair.missing(offset)),
            // End the batch before this message. Once it is the first one, the query fails.
            None => break,
        };
        bytes += body.get().len();
        messages.push(Message { name, mark, time, body });
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(Batch { place: cx.place()?, pair, messages })
}

/// Runs `quorate.route`: stores the number of partitions of a service, and moves one batch of
/// unrouted messages to their pairs.
#[inline(never)]
pub(super) fn route<M: Module>(cx: &mut Context<'_, M>, route: &Route) -> Result<Pair> {
    let service = &route.service;
    let count = route.count;
    let mut unrouted = Pair::load(cx, service, UNROUTED)?;
    if !(1..=PARTITIONS_MAX).contains(&count) {
        return Err(wrong_state(format!("a service has 1 to {PARTITIONS_MAX} partitions")));
    }
    if unrouted.count != count && has_routed_messages(cx, service)? {
        // The number has changed while messages wait under the old one. With the count 0, new messages stay unrouted,
        // so that those pairs can drain.
        unrouted.count = 0;
        unrouted.stopped = Some(format!(
            "{service} now has {count} partitions, but messages still wait for its former ones"
        ));
        return unrouted.save_with_since(cx);
    }
    // A cluster that is not a partition records that it has acted as the only one, so it cannot become one of several.
    place::rely_on(cx)?;
    unrouted.count = count;
    unrouted.stopped = None;

    let limit = u64::from(route.limit.min(BATCH_MESSAGES_MAX));
    let mut bytes = 0;
    for moved in 0..unrouted.waiting.min(limit) {
        let message = unrouted.message_at(cx, 0)?;
        let body = match cx.store().get(&unrouted.body_key(&message.name, 0))? {
            Some(body) if bytes < BATCH_BYTES => body,
            None if moved == 0 => return Err(unrouted.missing(0)),
            // The batch is full, or the next call will report the missing body.
            _ => break,
        };
        bytes += body.len();
        let mut target = Pair::load(cx, service, message.hash % count + 1)?;
        target.push(cx, &message, &body)?;
        let is_refused = false;
        unrouted.pop(cx, &message, is_refused)?;
    }
    unrouted.save_with_since(cx)
}

/// Returns true if messages wait for any real partition of `service`.
fn has_routed_messages(cx: &ReadContext<'_>, service: &str) -> Result<bool> {
    let pairs = all(cx)?;
    Ok(pairs
        .iter()
        .any(|pair| pair.service == service && pair.partition != UNROUTED && pair.waiting > 0))
}

/// Runs `quorate.acknowledge`: removes the messages that the receiver has taken, or stores why the
/// pair is stopped.
#[inline(never)]
pub(super) fn acknowledge<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[RefusalHandler<M>],
    report: Acknowledgement,
) -> Result<Pair> {
    let mut pair = Pair::load(cx, &report.service, report.partition)?;
    // If the pair has moved since the relay read its batch, the receipt may be out of date, so ignore it. From here on,
    // a receipt that does not match is a real disagreement.
    if report.after != pair.done {
        return Ok(pair);
    }
    let Some(receipt) = report.receipt else {
        pair.stopped = report.stopped.map(shortened);
        return pair.save_with_since(cx);
    };

    let mark_at = |offset| pair.message_at(cx, offset).ok().map(|message| message.mark);
    let Some(taken) = receipt.taken_after(&pair.done, mark_at) else {
        // The two sides disagree. `resume` will continue from `found`, which is usually the receiver's position. But
        // the sides may have the same messages, and differ only in their refusals. Say that the sender is at message 5,
        // and the receiver at 8. Continuing from 8 would send 6, 7 and 8 again as 9, 10 and 11, so they would run
        // twice. In this case, `position_at` returns the receiver's position at message 5.
        let same_number = receipt.position_at(&pair.done, mark_at);
        pair.found = Some(same_number.unwrap_or_else(|| receipt.last.clone()));
        pair.stopped = Some(pair.disagreement(&receipt));
        return pair.save_with_since(cx);
    };

    // The two sides agree. That ends a stop that came from a disagreement, or any stop if nothing waits.
    pair.forced = 0;
    let had_disagreed = pair.found.take().is_some();
    if had_disagreed || pair.waiting == 0 {
        pair.stopped = None;
    }
    for _ in 0..taken.min(report.limit.into()) {
        let number = pair.done.number + 1;
        let refusal = receipt.refusals.iter().find(|refusal| refusal.number == number);
        let error =
            refusal.map(|refusal| Error::from_payload(refusal.code, refusal.error.as_bytes()));
        if pair.pop_or_stop(cx, handlers, error)? == Popped::PairStopped {
            break;
        }
    }
    // The receiver's reason for a stop is about the message after its receipt, so it applies only once that message is
    // at the head. The same holds for `elsewhere`, the list of messages that a split has given to another partition.
    if pair.done == receipt.last {
        if !report.elsewhere.is_empty() {
            let count = report.count.unwrap_or(0);
            rerouting::reroute(cx, &mut pair, &report.elsewhere, count, report.limit)?;
        } else if report.stopped.is_some() {
            pair.stopped = report.stopped.map(shortened);
        }
    }
    pair.save_with_since(cx)
}

/// Runs `quorate.skip` or `quorate.return` for the messages at the head of a pair.
#[inline(never)]
pub(super) fn give_up<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[RefusalHandler<M>],
    order: &GiveUp,
    verdict: Verdict,
) -> Result<Pair> {
    let mut pair = Pair::load(cx, &order.service, order.partition)?;
    let count = order.up_to.saturating_sub(pair.done.number);
    if count == 0 {
        return Ok(pair);
    }
    if count > pair.waiting {
        return Err(wrong_state(format!("this pair has no message {}", order.up_to)));
    }
    // `without_receiver` needs no stop, because a receiver that does not answer leaves the pair running.
    if pair.stopped.is_none() && !order.without_receiver {
        return Err(wrong_state("this pair is not stopped".to_owned()));
    }

    if pair.partition != UNROUTED && !order.without_receiver {
        // A late batch may still arrive, so only the receiver can decide that a message has no
        // effect. The next batch tells it the verdict.
        match verdict {
            Verdict::Skip => pair.skip = pair.skip.max(count),
            Verdict::Return => pair.give_back = pair.give_back.max(count),
        }
        return pair.save_with_since(cx);
    }

    // No receiver has seen these messages, or the operator accepts that risk. So remove them here.
    for _ in 0..count.min(BATCH_MESSAGES_MAX.into()) {
        let refusal = match verdict {
            Verdict::Skip => None,
            Verdict::Return => Some(returned()),
        };
        if pair.pop_or_stop(cx, handlers, refusal)? == Popped::PairStopped {
            break;
        }
        // Remember the first message that has left without asking its receiver. An unrouted one has no receiver yet.
        if pair.forced == 0 && pair.partition != UNROUTED {
            pair.forced = pair.done.number;
        }
    }
    pair.save_with_since(cx)
}

/// Runs `quorate.resume`: ends a disagreement by adopting the receiver's position.
pub(super) fn resume<M: Module>(cx: &mut Context<'_, M>, to: &Peer) -> Result<Pair> {
    let mut pair = Pair::load(cx, &to.service, to.partition)?;
    let Some(found) = pair.found.take() else {
        return Err(wrong_state("this pair was not stopped by a restore".to_owned()));
    };
    pair.done = found;
    pair.stopped = None;
    pair.forced = 0;
    pair.save_with_since(cx)
}

fn wrong_state(text: String) -> Error {
    Error::reserved(Error::WRONG_PAIR_STATE, text)
}
