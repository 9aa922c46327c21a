//! The sender's side of messages between clusters. It keeps one queue, a [`Pair`], for each receiving partition.
//!
//! For example, the service `orders` sends charges to `billing`. The receiver has confirmed the messages up to 5, so
//! the pair's field `done` is at 5. The messages 6 to 9 wait in the queue, where [`send`] has put them.
//!
//! 1. The *relay*, a separate process, reads 6 to 9 with [`batch`], and delivers them.
//! 2. The receiver answers with a *receipt*: "I have taken all up to 8, and have refused 7". Its field `last` is at 8.
//! 3. The relay passes the receipt to [`acknowledge`], which removes 6 to 8, and so moves `done` to 8. Before it
//!    removes 7, it passes that message to the module's `#[refused]` function.
//!
//! If message 9 cannot leave the queue, the pair is *stopped*, and its field `stopped` says why. No later message
//! overtakes 9, but an operator can skip or return it with [`give_up`].
//!
//! `done` and `last` are *positions*. Each has the number of a message, its random id (the *mark*), and a checksum of
//! which messages were refused so far. If one side was restored from a backup, the two positions do not fit together.
//! The sides then *disagree*, and the pair is stopped until an operator calls [`resume`].
//!
//! Until the relay tells the sender how many partitions `billing` has, charges wait in the special pair [`UNROUTED`].
//! [`route`] then moves them to the pairs for their keys.

mod rerouting;

use quorate_layout::messages::{
    Acknowledgement, BATCH_MESSAGES_MAX, Batch, BatchQuery, GiveUp, Message, Pair, Peer, Receipt,
    Route, UNROUTED,
};
use quorate_layout::names::PAIRS;
use quorate_layout::pairs::{Queued, pair_key};
use quorate_layout::place::{PARTITIONS_MAX, key_hash, partition_of_hash};
use serde_json::value::RawValue;

use super::{RefusalHandler, records, returned, shortened};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::functions::Values;
use crate::ids;
use crate::module::Module;
use crate::place;
use crate::store::atomic::atomically;

/// A batch ends once its bodies reach this number of bytes.
const BATCH_BYTES: usize = 256 << 10;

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

// An `offset` counts the waiting messages from 0. In the example, the message at offset 0 has the number 6.

fn load(cx: &ReadContext<'_>, service: &str, partition: u32) -> Result<Pair> {
    records::check_peer(service, partition)?;
    let stored = records::get(cx, &pair_key(service, partition))?;
    Ok(stored.unwrap_or_else(|| Pair { service: service.to_owned(), partition, ..Pair::default() }))
}

fn save<M: Module>(cx: &mut Context<'_, M>, pair: &Pair) -> Result<()> {
    records::put(cx, &pair_key(&pair.service, pair.partition), pair)
}

/// Sets `since` to the time of the first waiting message, saves the pair, and returns it.
fn save_with_since<M: Module>(cx: &mut Context<'_, M>, mut pair: Pair) -> Result<Pair> {
    pair.since = if pair.waiting == 0 { 0 } else { message_at(cx, &pair, 0)?.time };
    save(cx, &pair)?;
    Ok(pair)
}

fn message_at(cx: &ReadContext<'_>, pair: &Pair, offset: u64) -> Result<Queued> {
    records::get(cx, &pair.queue_key(offset))?.ok_or_else(|| missing(pair, offset))
}

fn mark_at(cx: &ReadContext<'_>, pair: &Pair, offset: u64) -> Option<String> {
    message_at(cx, pair, offset).ok().map(|message| message.mark)
}

fn missing(pair: &Pair, offset: u64) -> Error {
    let text = format!("message {} is no longer stored", pair.done.number + offset + 1);
    Error::reserved(Error::MALFORMED_STATE, text)
}

/// Appends a message, and saves the pair.
fn push<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &mut Pair,
    message: &Queued,
    body: &[u8],
) -> Result<()> {
    cx.store_mut().put(&pair.body_key(&message.name, pair.waiting), body)?;
    records::put(cx, &pair.queue_key(pair.waiting), message)?;
    if pair.waiting == 0 {
        pair.since = message.time;
    }
    pair.waiting += 1;
    save(cx, pair)
}

/// Removes the first message. The caller saves the pair. `skip` and `give_back` count the messages at the head that
/// an operator has skipped or returned, so they shrink too.
fn pop<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &mut Pair,
    message: &Queued,
    is_refused: bool,
) -> Result<()> {
    cx.store_mut().delete(&pair.body_key(&message.name, 0))?;
    cx.store_mut().delete(&pair.queue_key(0))?;
    pair.done.advance(&message.mark, is_refused);
    pair.first += 1;
    pair.waiting -= 1;
    pair.skip = pair.skip.saturating_sub(1);
    pair.give_back = pair.give_back.saturating_sub(1);
    pair.stopped = None;
    pair.found = None;
    Ok(())
}

/// Removes the first message. If it was refused, and no operator has skipped it, the module's `#[refused]`
/// function runs first. If that fails, the message stays, and the pair is stopped.
#[inline(never)]
fn pop_or_stop<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &mut Pair,
    handlers: &[RefusalHandler<M>],
    refusal: Option<Error>,
) -> Result<Popped> {
    let message = message_at(cx, pair, 0)?;
    let is_refused = refusal.is_some();
    if let Some(error) = refusal
        && pair.skip == 0
    {
        // The handler may send to this pair, so save it before, and load it again afterwards.
        save(cx, pair)?;
        // `send` has recorded the hash of the sending command's partition key in the last digits of the mark. Run
        // the handler with that hash, so that any ids which it generates belong to the same partition (`ids.rs`).
        let handled = ids::with_key(cx, ids::hash_in_stamp(&message.mark), |cx| {
            cx.isolated(|cx| run_refusal_handler(cx, pair, handlers, &message.name, error.clone()))
        });
        if let Err(why) = handled {
            let number = pair.done.number + 1;
            let name = &message.name;
            let text = format!("cannot handle the refusal of message {number} ({name}): {why}");
            pair.stopped = Some(shortened(text));
            return Ok(Popped::PairStopped);
        }
        *pair = load(cx, &pair.service, pair.partition)?;
    }
    pop(cx, pair, &message, is_refused)?;
    Ok(Popped::Removed)
}

/// Removes the first `count` messages, which the receiver has taken. Ends early if a refusal stops the pair.
fn pop_taken<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &mut Pair,
    handlers: &[RefusalHandler<M>],
    receipt: &Receipt,
    count: u64,
) -> Result<()> {
    for _ in 0..count {
        let number = pair.done.number + 1;
        let refusal = receipt.refusals.iter().find(|refusal| refusal.number == number);
        let error =
            refusal.map(|refusal| Error::from_payload(refusal.code, refusal.error.as_bytes()));
        if pop_or_stop(cx, pair, handlers, error)? == Popped::PairStopped {
            break;
        }
    }
    Ok(())
}

/// Passes the first message to its `#[refused]` function. A failure changes nothing.
fn run_refusal_handler<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &Pair,
    handlers: &[RefusalHandler<M>],
    name: &str,
    error: Error,
) -> Result<(), String> {
    let outbox = format!("{}/{name}", pair.service);
    let handler = handlers.iter().find(|handler| handler.message.name == outbox);
    let handler = handler.ok_or_else(|| format!("the module has no outbox {outbox}"))?;
    let json = cx.host().get(&pair.body_key(name, 0)).ok_or("it is no longer stored")?;
    let body = handler.message.ty.decode(&String::from_utf8_lossy(&json))?;
    let body = Values::new(vec![body]);
    cx.is_handling_refusal = true;
    let result = atomically(cx, |cx| (handler.run)(cx, body, error));
    cx.is_handling_refusal = false;
    cx.advance_time();
    result.map_err(|error| error.to_string())
}

/// Stops the pair, and stores in `found` the position from which [`resume`] will continue. Usually, that is the
/// receiver's position, 8 in the example, so that the waiting messages get the numbers from 9 on.
fn stop_for_disagreement(cx: &ReadContext<'_>, pair: &mut Pair, receipt: &Receipt) {
    // The sides may have the same messages, and differ only in which ones were refused. The receiver has then
    // taken 6 to 8 already, and would run them again under their new numbers. In this case only, `position_at`
    // returns a position: still 5, but with the receiver's checksum of refusals.
    let same_number = receipt.position_at(&pair.done, |offset| mark_at(cx, pair, offset));
    pair.found = Some(same_number.unwrap_or_else(|| receipt.last.clone()));
    pair.stopped = Some(disagreement(pair, receipt));
}

/// Explains to operators why a receipt does not match this pair.
fn disagreement(pair: &Pair, receipt: &Receipt) -> String {
    let done = pair.done.number;
    let last = receipt.last.number;
    let forced = pair.forced;
    // `forced` is the first message that an operator has removed without asking the receiver, or 0 if there is
    // none. Only the messages before it count as confirmed.
    let confirmed = if forced > 0 { forced - 1 } else { done };
    // A side that knows no message at all may also be a new cluster.
    let cause = if last == 0 && confirmed > 0 {
        "the receiver was restored from an older backup, or replaced by an empty cluster"
    } else if done == 0 {
        "the sender was restored from an older backup, or replaced by an empty cluster"
    } else if last < confirmed {
        "the receiver was restored from an older backup"
    } else if last > done + pair.waiting || receipt.settled > confirmed {
        // The sender has forgotten something: either messages that the receiver has taken, or confirmations.
        // `settled` is the sender's `done` as the receiver has last seen it, so the sender was once that far.
        "the sender was restored from an older backup"
    } else if forced > 0 {
        // The receiver answers again, after an operator has removed messages without it.
        "the receiver is back"
    } else {
        "the two sides know different messages, so one was restored from an older backup"
    };
    let mut text = format!(
        "{cause}: the receiver has taken {last} messages, and the sender has {confirmed} confirmed and {} waiting",
        pair.waiting
    );
    if forced > 0 {
        text += &format!("; the messages {forced} to {done} were given up without the receiver");
    }
    text
}

/// Adds the message `name` to the pair of its partition key. Fails with `OUTBOX_FULL` (`0xffff000f`) if `capacity`
/// messages already wait there, except in a `#[refused]` function. An error leaves the data unchanged.
#[inline(never)]
pub(crate) fn send<M: Module>(
    cx: &mut Context<'_, M>,
    service: &str,
    name: &str,
    key: Option<&str>,
    body: &[u8],
    capacity: u64,
) -> Result<()> {
    let hash = key.map_or(0, key_hash);
    let unrouted = load(cx, service, UNROUTED)?;
    // `count` is the number of the service's partitions, or 0 while it is unknown. Even if it is known, the message
    // must not overtake those that are not routed yet.
    let can_route = unrouted.count > 0 && unrouted.waiting == 0;
    let mut pair = if can_route {
        load(cx, service, partition_of_hash(hash, unrouted.count))?
    } else {
        unrouted
    };
    // A `#[refused]` function may exceed the capacity. If it failed here, its message would stay, and the outbox could
    // never drain.
    if pair.waiting >= capacity && !cx.is_handling_refusal {
        let text = format!("the outbox is full: {} messages wait for {service}", pair.waiting);
        return Err(Error::reserved(Error::OUTBOX_FULL, text));
    }
    let random = cx.random().next_u64();
    // With the feature `strict-keys`, the last digits of the mark record the partition key of this call, so that a
    // `#[refused]` function can later generate ids for the same partition (`ids.rs`).
    let mark = ids::stamped(cx, format!("{random:016x}"));
    let message = Queued { name: name.to_owned(), mark, time: cx.time().as_micros(), hash };
    push(cx, &mut pair, &message, body)
}

pub(super) fn all(cx: &ReadContext<'_>) -> Result<Vec<Pair>> {
    records::all(cx, PAIRS, |pair| pair)
}

/// Answers `quorate.batch`: returns the first waiting messages of a pair, up to 1000, until their bodies have 256 KiB.
///
/// If a body is missing, the list ends before that message. If that is the first message, the query fails with
/// `MALFORMED_STATE` (`0xffff0002`). But a message that an operator has skipped or returned gets the body `null`.
#[inline(never)]
pub(super) fn batch(cx: &ReadContext<'_>, query: &BatchQuery) -> Result<Batch> {
    let pair = load(cx, &query.service, query.partition)?;
    let limit = u64::from(query.limit.min(BATCH_MESSAGES_MAX));
    let skipped_or_returned = pair.skip.max(pair.give_back);
    let mut messages = Vec::new();
    let mut bytes = 0;
    for offset in 0..pair.waiting.min(limit) {
        let Queued { name, mark, time, .. } = message_at(cx, &pair, offset)?;
        // A migration may have deleted the body.
        let body: Box<RawValue> = match records::get(cx, &pair.body_key(&name, offset))? {
            Some(body) => body,
            // An operator has skipped or returned this message, so no handler gets it, and `null` will do.
            None if offset < skipped_or_returned => Box::default(),
            None if offset == 0 => return Err(missing(&pair, offset)),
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

/// Runs `quorate.route`: stores the number of a service's partitions in `count` of the pair [`UNROUTED`], and moves one
/// batch of unrouted messages to their pairs. The messages keep their times and marks.
///
/// If the number has changed while messages still wait in another pair of this service, the call instead sets `count`
/// to 0, and explains that in `stopped`.
#[inline(never)]
pub(super) fn route<M: Module>(cx: &mut Context<'_, M>, route: &Route) -> Result<Pair> {
    let service = &route.service;
    let count = route.count;
    let mut unrouted = load(cx, service, UNROUTED)?;
    if !(1..=PARTITIONS_MAX).contains(&count) {
        return Err(wrong_state(format!("a service has 1 to {PARTITIONS_MAX} partitions")));
    }
    if unrouted.count != count && has_routed_messages(cx, service)? {
        // With the count 0, new messages stay unrouted, so that the pairs for the old number can drain.
        unrouted.count = 0;
        unrouted.stopped = Some(format!(
            "{service} now has {count} partitions, but messages still wait for its former ones"
        ));
        return save_with_since(cx, unrouted);
    }
    // A cluster that is not a partition records that it has acted as the only one, so it cannot become one of several.
    place::rely_on(cx)?;
    unrouted.count = count;
    unrouted.stopped = None;
    route_batch(cx, &mut unrouted, route)?;
    save_with_since(cx, unrouted)
}

/// Moves the first messages of `unrouted` to the pairs for their keys. The caller saves `unrouted`.
fn route_batch<M: Module>(
    cx: &mut Context<'_, M>,
    unrouted: &mut Pair,
    route: &Route,
) -> Result<()> {
    let limit = u64::from(route.limit.min(BATCH_MESSAGES_MAX));
    let mut bytes = 0;
    for moved in 0..unrouted.waiting.min(limit) {
        let message = message_at(cx, unrouted, 0)?;
        let Some(body) = cx.store().get(&unrouted.body_key(&message.name, 0))? else {
            if moved == 0 {
                return Err(missing(unrouted, 0));
            }
            // The next call will report the missing body.
            break;
        };
        if bytes >= BATCH_BYTES {
            break;
        }
        bytes += body.len();
        let mut target = load(cx, &route.service, partition_of_hash(message.hash, route.count))?;
        push(cx, &mut target, &message, &body)?;
        let is_refused = false;
        pop(cx, unrouted, &message, is_refused)?;
    }
    Ok(())
}

/// Returns true if messages wait for any real partition of `service`.
fn has_routed_messages(cx: &ReadContext<'_>, service: &str) -> Result<bool> {
    let pairs = all(cx)?;
    Ok(pairs
        .iter()
        .any(|pair| pair.service == service && pair.partition != UNROUTED && pair.waiting > 0))
}

/// Runs `quorate.acknowledge`, which brings the result of a delivery. There are four cases:
///
/// - The pair has moved on since the relay read its batch: nothing changes.
/// - There is no receipt: the call only stores the relay's reason in `stopped`.
/// - The two sides disagree: the call stops the pair, and stores in `found` the position for [`resume`].
/// - The two sides agree: the call removes up to `limit` messages that the receiver has taken. If that reaches the
///   receiver's position, it then moves the messages that a split has given to another partition ([`rerouting`]). If
///   there are none, it stores the receiver's reason for a stop, if any.
#[inline(never)]
pub(super) fn acknowledge<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[RefusalHandler<M>],
    report: Acknowledgement,
) -> Result<Pair> {
    let mut pair = load(cx, &report.service, report.partition)?;
    // `after` was the pair's position when the relay read its batch. A stale receipt could look like a disagreement.
    if report.after != pair.done {
        return Ok(pair);
    }
    let Some(receipt) = report.receipt else {
        pair.stopped = report.stopped.map(shortened);
        return save_with_since(cx, pair);
    };

    let Some(taken) = receipt.taken_after(&pair.done, |offset| mark_at(cx, &pair, offset)) else {
        stop_for_disagreement(cx, &mut pair, &receipt);
        return save_with_since(cx, pair);
    };

    // The two sides agree. That ends a stop that came from a disagreement, or any stop if nothing waits.
    pair.forced = 0;
    let had_disagreed = pair.found.take().is_some();
    if had_disagreed || pair.waiting == 0 {
        pair.stopped = None;
    }
    // `taken` counts the waiting messages that the receiver has taken: 3 in the example.
    pop_taken(cx, &mut pair, handlers, &receipt, taken.min(report.limit.into()))?;
    // The receiver has stopped at the first message that it has not taken. Its reason, and its list of messages that a
    // split has moved `elsewhere`, apply only once that message is at the head.
    if pair.done == receipt.last {
        if !report.elsewhere.is_empty() {
            let count = report.count.unwrap_or(0);
            rerouting::reroute(cx, &mut pair, &report.elsewhere, count, report.limit)?;
        } else if report.stopped.is_some() {
            pair.stopped = report.stopped.map(shortened);
        }
    }
    save_with_since(cx, pair)
}

/// Runs `quorate.skip` or `quorate.return`, which give up the waiting messages up to the number `up_to`.
///
/// Usually, this only records the verdict for the next delivery. The messages are removed at once, up to 1000 in a
/// call, only if they are unrouted, or if the operator sets the flag `without-receiver`.
///
/// If message `up_to` has left already, nothing changes. If it does not exist yet, the call fails with
/// `WRONG_PAIR_STATE` (`0xffff0012`). Without the flag, it also fails if the pair is not stopped.
#[inline(never)]
pub(super) fn give_up<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[RefusalHandler<M>],
    order: &GiveUp,
    verdict: Verdict,
) -> Result<Pair> {
    let mut pair = load(cx, &order.service, order.partition)?;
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

    if pair.partition == UNROUTED || order.without_receiver {
        // No receiver has seen these messages, or the operator accepts that risk.
        remove_without_receiver(cx, handlers, &mut pair, count, verdict)?;
    } else {
        // A late batch may still arrive, so only the receiver can decide that a message has no
        // effect. The next batch tells it the verdict.
        match verdict {
            Verdict::Skip => pair.skip = pair.skip.max(count),
            Verdict::Return => pair.give_back = pair.give_back.max(count),
        }
    }
    save_with_since(cx, pair)
}

/// Skips or returns the first `count` messages at once, but at most one batch. The caller saves the pair.
fn remove_without_receiver<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[RefusalHandler<M>],
    pair: &mut Pair,
    count: u64,
    verdict: Verdict,
) -> Result<()> {
    for _ in 0..count.min(BATCH_MESSAGES_MAX.into()) {
        let refusal = match verdict {
            Verdict::Skip => None,
            Verdict::Return => Some(returned()),
        };
        if pop_or_stop(cx, pair, handlers, refusal)? == Popped::PairStopped {
            break;
        }
        // Remember the first message that has left without asking its receiver. An unrouted one has no receiver yet.
        if pair.forced == 0 && pair.partition != UNROUTED {
            pair.forced = pair.done.number;
        }
    }
    Ok(())
}

/// Runs `quorate.resume`: ends a disagreement by continuing from `found`, the position that [`acknowledge`] has stored.
/// Fails with `WRONG_PAIR_STATE` if there is none.
pub(super) fn resume<M: Module>(cx: &mut Context<'_, M>, to: &Peer) -> Result<Pair> {
    let mut pair = load(cx, &to.service, to.partition)?;
    let Some(found) = pair.found.take() else {
        return Err(wrong_state("this pair was not stopped by a restore".to_owned()));
    };
    pair.done = found;
    pair.stopped = None;
    pair.forced = 0;
    save_with_since(cx, pair)
}

fn wrong_state(text: String) -> Error {
    Error::reserved(Error::WRONG_PAIR_STATE, text)
}
