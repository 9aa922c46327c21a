//! The sender's side: a queue for each receiving partition.
//!
//! The bodies are in the collections of their outboxes, so that a deployment checks their types. The queue has the
//! order of all outboxes of one service.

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
use crate::module::Module;
use crate::place::{self, PARTITIONS_MAX};
use crate::store::atomic::atomically;

const PAIRS: &str = "quorate.pairs";
const QUEUE: &str = "quorate.queue";
/// A batch ends once its bodies have so many bytes.
const BATCH_BYTES: usize = 256 << 10;

/// A waiting message, without its body.
#[derive(Serialize, Deserialize)]
struct Queued {
    name: String,
    mark: String,
    time: u64,
    /// The hash of its key.
    hash: u32,
}

/// An operator's decision on a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Skip,
    Return,
}

/// The stored entries of a pair. `at` counts its waiting messages from 0.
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

    /// Saves the pair after messages may have left it.
    fn finish<M: Module>(mut self, cx: &mut Context<'_, M>) -> Result<Self> {
        self.since = if self.waiting == 0 { 0 } else { self.queued(cx, 0)?.time };
        self.save(cx).map(|()| self)
    }

    fn queue_key(&self, at: u64) -> Vec<u8> {
        let mut key = records::key(QUEUE, &self.service, self.partition);
        key.extend((self.first + at).to_be_bytes());
        key
    }

    fn body_key(&self, name: &str, at: u64) -> Vec<u8> {
        let (partition, slot) = ([0, self.partition as u8], (self.first + at).to_be_bytes());
        [self.service.as_bytes(), b"/", name.as_bytes(), &partition, &slot].concat()
    }

    fn queued(&self, cx: &ReadContext<'_>, at: u64) -> Result<Queued> {
        records::get(cx, &self.queue_key(at))?.ok_or_else(|| self.missing(at))
    }

    fn missing(&self, at: u64) -> Error {
        let text = format!("message {} is no longer stored", self.done.number + at + 1);
        Error::reserved(Error::MALFORMED_STATE, text)
    }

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

    /// Removes the first message.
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
        (self.stopped, self.found) = (None, None);
        Ok(())
    }

    /// Removes the first message, after the handler has got its refusal. Returns false if that stops the pair.
    #[inline(never)]
    fn settle<M: Module>(
        &mut self,
        cx: &mut Context<'_, M>,
        handlers: &[RefusalHandler<M>],
        refusal: Option<Error>,
    ) -> Result<bool> {
        let (message, is_refused) = (self.queued(cx, 0)?, refusal.is_some());
        if let Some(error) = refusal.filter(|_| self.skip == 0) {
            // The handler may send to this pair.
            self.save(cx)?;
            if let Err(why) = self.hand_back(cx, handlers, &message.name, error) {
                let (number, name) = (self.done.number + 1, &message.name);
                let text = format!("cannot handle the refusal of message {number} ({name}): {why}");
                self.stopped = Some(shortened(text));
                return Ok(false);
            }
            *self = Self::load(cx, &self.service, self.partition)?;
        }
        self.pop(cx, &message, is_refused).map(|()| true)
    }

    fn hand_back<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        handlers: &[RefusalHandler<M>],
        name: &str,
        error: Error,
    ) -> Result<(), String> {
        let outbox = format!("{}/{name}", self.service);
        let handler = handlers.iter().find(|it| it.message.name == outbox);
        let handler = handler.ok_or_else(|| format!("the module has no outbox {outbox}"))?;
        let json = cx.host().get(&self.body_key(name, 0)).ok_or("it is no longer stored")?;
        let body = Values::new(vec![handler.message.ty.decode(&String::from_utf8_lossy(&json))?]);
        cx.is_handling_refusal = true;
        let result = atomically(cx, |cx| (handler.run)(cx, body, error));
        cx.is_handling_refusal = false;
        result.map_err(|error| error.to_string())
    }

    fn disagreement(&self, receipt: &Receipt) -> String {
        let (done, last, forced) = (self.done.number, receipt.last.number, self.forced);
        let confirmed = forced.checked_sub(1).unwrap_or(done);
        let cause = if last < confirmed {
            "the receiver was restored from an older backup"
        } else if last > done + self.waiting || receipt.settled > confirmed {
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

/// Adds a message to the pair of its key. An error leaves the data as it was.
#[inline(never)]
pub(crate) fn send<M: Module>(
    cx: &mut Context<'_, M>,
    (service, name): (&str, &str),
    key: Option<&str>,
    body: &[u8],
    capacity: u64,
) -> Result<()> {
    let hash = key.map_or(0, place::hash);
    let mut pair = Pair::load(cx, service, UNROUTED)?;
    // A message must not overtake those that are not routed yet.
    if pair.count > 0 && pair.waiting == 0 {
        pair = Pair::load(cx, service, hash % pair.count + 1)?;
    }
    // A full outbox could never drain if its refusals had to wait for room.
    if pair.waiting >= capacity && !cx.is_handling_refusal {
        let text = format!("the outbox is full: {} messages wait for {service}", pair.waiting);
        return Err(Error::reserved(Error::OUTBOX_FULL, text));
    }
    let mark = format!("{:016x}", cx.random().next_u64());
    let message = Queued { name: name.to_owned(), mark, time: cx.time().as_micros(), hash };
    pair.push(cx, &message, body)
}

pub(super) fn all(cx: &ReadContext<'_>) -> Result<Vec<Pair>> {
    records::all(cx, PAIRS, |pair| pair)
}

#[inline(never)]
pub(super) fn batch(cx: &ReadContext<'_>, query: &BatchQuery) -> Result<Batch> {
    let pair = Pair::load(cx, &query.service, query.partition)?;
    let (mut messages, mut bytes) = (Vec::new(), 0);
    for at in 0..pair.waiting.min(query.limit.min(BATCH_MESSAGES_MAX).into()) {
        let Queued { name, mark, time, .. } = pair.queued(cx, at)?;
        // A migration may have deleted the body.
        let body: Box<RawValue> = match records::get(cx, &pair.body_key(&name, at))? {
            Some(body) => body,
            None if at < pair.skip.max(pair.give_back) => Box::default(),
            None if at == 0 => return Err(pair.missing(at)),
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

#[inline(never)]
pub(super) fn route<M: Module>(
    cx: &mut Context<'_, M>,
    Route { service, count, limit }: &Route,
) -> Result<Pair> {
    let mut unrouted = Pair::load(cx, service, UNROUTED)?;
    if !(1..=PARTITIONS_MAX).contains(count) {
        return Err(wrong_state(format!("a service has 1 to {PARTITIONS_MAX} partitions")));
    }
    let waits = |it: &Pair| it.service == *service && it.partition != UNROUTED && it.waiting > 0;
    if unrouted.count != *count && all(cx)?.iter().any(waits) {
        // New messages wait here from now on, so that the other pairs can become empty.
        let text = format!(
            "{service} now has {count} partitions, but messages still wait for its former ones"
        );
        (unrouted.count, unrouted.stopped) = (0, Some(text));
        return unrouted.finish(cx);
    }
    place::rely_on(cx)?;
    (unrouted.count, unrouted.stopped) = (*count, None);
    let mut bytes = 0;
    for moved in 0..unrouted.waiting.min((*limit).min(BATCH_MESSAGES_MAX).into()) {
        let message = unrouted.queued(cx, 0)?;
        let body = match cx.store().get(&unrouted.body_key(&message.name, 0))? {
            Some(body) if bytes < BATCH_BYTES => body,
            None if moved == 0 => return Err(unrouted.missing(0)),
            _ => break,
        };
        bytes += body.len();
        Pair::load(cx, service, message.hash % count + 1)?.push(cx, &message, &body)?;
        unrouted.pop(cx, &message, false)?;
    }
    unrouted.finish(cx)
}

#[inline(never)]
pub(super) fn acknowledge<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[RefusalHandler<M>],
    report: Acknowledgement,
) -> Result<Pair> {
    let mut pair = Pair::load(cx, &report.service, report.partition)?;
    // The relay has read `after` before it asked the receiver. So if the sender is still there, a receipt that
    // disagrees is not just late.
    if report.after != pair.done {
        return Ok(pair);
    }
    let Some(receipt) = report.receipt else {
        pair.stopped = report.stopped.map(shortened);
        return pair.finish(cx);
    };
    let mark_at = |at| pair.queued(cx, at).ok().map(|message| message.mark);
    let Some(taken) = receipt.taken_after(&pair.done, mark_at) else {
        // Waiting messages that the receiver has certainly taken must not count as new ones after `resume`.
        pair.found =
            receipt.position_at(&pair.done, mark_at).or_else(|| Some(receipt.last.clone()));
        pair.stopped = Some(pair.disagreement(&receipt));
        return pair.finish(cx);
    };
    pair.forced = 0;
    if pair.found.take().is_some() || pair.waiting == 0 {
        pair.stopped = None;
    }
    for _ in 0..taken.min(report.limit.into()) {
        let refusal = receipt.refusals.iter().find(|it| it.number == pair.done.number + 1);
        let error = refusal.map(|it| Error::from_payload(it.code, it.error.as_bytes()));
        if !pair.settle(cx, handlers, error)? {
            break;
        }
    }
    if pair.done == receipt.last && report.stopped.is_some() {
        pair.stopped = report.stopped.map(shortened);
    }
    pair.finish(cx)
}

#[inline(never)]
pub(super) fn give_up<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[RefusalHandler<M>],
    GiveUp { service, partition, up_to, without_receiver }: &GiveUp,
    verdict: Verdict,
) -> Result<Pair> {
    let mut pair = Pair::load(cx, service, *partition)?;
    let count = up_to.saturating_sub(pair.done.number);
    if count == 0 {
        return Ok(pair);
    }
    if count > pair.waiting {
        return Err(wrong_state(format!("this pair has no message {up_to}")));
    }
    // A receiver that does not answer stops no pair.
    if pair.stopped.is_none() && !without_receiver {
        return Err(wrong_state("this pair is not stopped".to_owned()));
    }
    if pair.partition != UNROUTED && !without_receiver {
        // A late batch may still arrive, so only the receiver can decide that a message has no effect.
        let first = if verdict == Verdict::Skip { &mut pair.skip } else { &mut pair.give_back };
        *first = count.max(*first);
        return pair.finish(cx);
    }
    for _ in 0..count.min(BATCH_MESSAGES_MAX.into()) {
        if !pair.settle(cx, handlers, (verdict == Verdict::Return).then(returned))? {
            break;
        }
        if pair.forced == 0 && pair.partition != UNROUTED {
            pair.forced = pair.done.number;
        }
    }
    pair.finish(cx)
}

pub(super) fn resume<M: Module>(cx: &mut Context<'_, M>, to: &Peer) -> Result<Pair> {
    let mut pair = Pair::load(cx, &to.service, to.partition)?;
    let text = "this pair was not stopped by a restore";
    pair.done = pair.found.take().ok_or_else(|| wrong_state(text.to_owned()))?;
    (pair.stopped, pair.forced) = (None, 0);
    pair.finish(cx)
}

fn wrong_state(text: String) -> Error {
    Error::reserved(Error::WRONG_PAIR_STATE, text)
}
