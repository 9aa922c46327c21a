//! Moves waiting messages to the queue of another partition, after their receiver has been split.
//!
//! The sender has a queue for each receiving partition, called a *pair*. Suppose that the messages A, B and C wait for
//! partition 1, with the numbers 1, 2 and 3. A split has given the partition key of B to partition 2:
//!
//! 1. The relay carries all three to partition 1, as one batch. That partition takes A, and stops at B. Its response
//!    lists the misplaced messages, here only B. It gives each one's random id, and the hash of its partition key:
//!    `"elsewhere":[{"mark":"...","hash":7}]`.
//! 2. The relay passes this list to the sender's command `quorate.acknowledge`, with the receiver's number of
//!    partitions as `count`. That command removes A, and then calls [`reroute`].
//! 3. [`reroute`] appends B to the pair of partition 2, with the same id and time, and with the listed hash. C is now
//!    the first in its queue, and so has the number 2.
//!
//! A delayed copy of the batch still has C as number 3. That is harmless, because the receiver stops at B again.

use quorate_layout::messages::{BATCH_MESSAGES_MAX, Misplaced, Pair};
use quorate_layout::pairs::Queued;
use quorate_layout::place::{PARTITIONS_MAX, count_before_splits, partition_of_hash};

use super::{BATCH_BYTES, load, message_at, push, wrong_state};
use crate::context::{Context, ReadContext};
use crate::error::Result;
use crate::messages::records;
use crate::module::Module;

/// A message in the *head* of a pair: the part of the queue up to the last misplaced message.
struct Waiting {
    message: Queued,
    body: Vec<u8>,
    /// The hash that the receiver has listed for a misplaced message. `None` if the message stays in the pair.
    new_hash: Option<u32>,
}

/// Moves the listed messages that are among the first `limit` of the queue. `count` is the number of partitions that
/// the receiving service has now. The caller saves the pair.
#[inline(never)]
pub(super) fn reroute<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &mut Pair,
    listed: &[Misplaced],
    count: u32,
    limit: u32,
) -> Result<()> {
    let is_valid = count <= PARTITIONS_MAX
        && (1..=count).contains(&pair.partition)
        && listed.iter().all(|message| partition_of_hash(message.hash, count) != pair.partition);
    if !is_valid {
        return Err(wrong_state("the listed messages belong to no other partition".to_owned()));
    }
    // An operator has asked to skip the first messages, or to return them as refused. The receiver may be about to do
    // that, so these messages must not be delivered through another pair as well.
    if pair.skip > 0 || pair.give_back > 0 {
        return Ok(());
    }

    let head = read_head(cx, pair, listed, limit)?;
    remove_head(cx, pair, &head)?;
    requeue_head(cx, pair, head, count)
}

/// Deletes all messages of the head from the store. The queue keeps empty slots for those that stay.
fn remove_head<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &mut Pair,
    head: &[Waiting],
) -> Result<()> {
    for (offset, waiting) in (0..).zip(head) {
        cx.store_mut().delete(&pair.body_key(&waiting.message.name, offset))?;
        cx.store_mut().delete(&pair.queue_key(offset))?;
    }
    let moved = head.iter().filter(|waiting| waiting.new_hash.is_some()).count() as u64;
    // Messages are stored in consecutive slots, from `first` on. If B was in slot 11 and C is in slot 12, `first`
    // becomes 12, so the rest of the queue need not be rewritten. Message numbers do not depend on slots.
    pair.first += moved;
    pair.waiting -= moved;
    Ok(())
}

/// Appends each misplaced message to its new pair. The others fill the empty slots at the front of this pair's queue.
fn requeue_head<M: Module>(
    cx: &mut Context<'_, M>,
    pair: &mut Pair,
    head: Vec<Waiting>,
    count: u32,
) -> Result<()> {
    let mut offset = 0;
    for Waiting { message, body, new_hash } in head {
        if let Some(hash) = new_hash {
            let partition = next_partition(pair.partition, hash, count);
            let mut target = load(cx, &pair.service, partition)?;
            push(cx, &mut target, &Queued { hash, ..message }, &body)?;
            // The message at which the receiver has stopped is gone, so forget any earlier reason for a stop.
            pair.stopped = None;
        } else {
            cx.store_mut().put(&pair.body_key(&message.name, offset), &body)?;
            records::put(cx, &pair.queue_key(offset), &message)?;
            offset += 1;
        }
    }
    Ok(())
}

/// Reads the waiting messages up to the last listed one. Stops earlier after `limit` messages, or at the size of a full
/// batch, which is 1000 messages or 256 KiB.
///
/// The receiver has stopped at the first listed message, so that message should be the first in the queue. Otherwise
/// the list is outdated, and the result is empty.
fn read_head(
    cx: &ReadContext<'_>,
    pair: &Pair,
    mut listed: &[Misplaced],
    limit: u32,
) -> Result<Vec<Waiting>> {
    let mut head = Vec::new();
    let mut bytes = 0;
    for offset in 0..pair.waiting.min(limit.min(BATCH_MESSAGES_MAX).into()) {
        let [next, later @ ..] = listed else { break };
        let message = message_at(cx, pair, offset)?;
        let is_listed = message.mark == next.mark;
        let is_outdated = offset == 0 && !is_listed;
        if is_outdated || bytes >= BATCH_BYTES {
            break;
        }
        let Some(body) = cx.store().get(&pair.body_key(&message.name, offset))? else { break };
        bytes += body.len();
        let mut new_hash = None;
        if is_listed {
            new_hash = Some(next.hash);
            listed = later;
        }
        head.push(Waiting { message, body, new_hash });
    }
    Ok(head)
}

/// Returns the partition that got this hash when it left `partition`.
///
/// The receiver may have doubled several times. The hash 7, for example, goes from partition 1 to 2, 4 and then 8.
/// Earlier messages with the same key may still wait for partition 2. To stay behind them, a message takes the same
/// way, one doubling at a time.
fn next_partition(partition: u32, hash: u32, count: u32) -> u32 {
    // `staying_hash` is one that `partition` never gives away. So `hash` has left as soon as their owners differ.
    let staying_hash = partition - 1;
    let has_left =
        |count: u32| partition_of_hash(hash, count) != partition_of_hash(staying_hash, count);
    let mut earlier_count = count_before_splits(count);
    while earlier_count < count && !has_left(earlier_count) {
        earlier_count *= 2;
    }
    partition_of_hash(hash, earlier_count)
}

#[cfg(test)]
mod tests {
    use super::next_partition;

    #[test]
    fn message_passes_each_partition_that_its_key_has_had() {
        // The hash 7 belongs to 1 of 1, 2 of 2, 4 of 4 and 8 of 8.
        assert_eq!([1, 2, 4].map(|partition| next_partition(partition, 7, 8)), [2, 4, 8]);
        // The hash 4 belongs to partition 1 until there are 8.
        assert_eq!(next_partition(1, 4, 8), 5);
        // The hash 10 belongs to 2 of 3, 5 of 6 and 11 of 12.
        assert_eq!([2, 5].map(|partition| next_partition(partition, 10, 12)), [5, 11]);
    }
}
