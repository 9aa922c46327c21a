//! Moves waiting messages to another pair, after their receiver has been split.
//!
//! A *pair* is the sender's queue of messages for one partition of a receiver. The *relay* carries them in batches, and
//! brings back the receiver's *receipt*, whose `last` says how far it has come. A *mark* is the random id of a message.
//!
//! In a pair, `done` is the position after the last delivered message, and `first` is the storage slot of the first
//! waiting one. `skip` and `return` (`give_back` in the code) count the messages that an operator has given up. The
//! *reason* (`stopped`) says why the pair is stopped. The relay sets `limit`, the most messages that one call handles.
//!
//! The receiver stops at the first message that now belongs to another partition. It lists this message, and the later
//! ones of the batch that do too. These leave the pair. They do not count among its numbered messages, and the
//! others close the gaps.
//!
//! A delayed batch may still have the messages in their old order. That is harmless: the receiver stops again at the
//! first moved message, and no message before that one has changed its position.
//!
//! # The rules
//!
//! A receiver has been split if its data has the key `quorate.halved`. Only then does it respond with the list, as
//! `"elsewhere":[{"mark":"...","hash":HASH}]`. The list ends before a message that cannot be read. The relay copies the
//! list into `quorate.acknowledge`, and adds the receiver's number of partitions as `count`.
//!
//! The sender then stores no reason. It uses the list if `done` has reached the receipt's `last`, the first waiting
//! message has the first listed mark, and `skip` and `return` are 0:
//!
//! 1. It reads the waiting messages up to the last listed one, but at most `limit`, 1000 and 256 KiB.
//! 2. It appends each listed message to the pair `hash % c + 1`, with the same mark and time, and the new hash. `c` is
//!    the smallest of `count`, `count / 2`, `count / 4` and so on at which `hash % c` differs from
//!    `(partition - 1) % c`. So all messages of a key pass the same pairs, and keep their order over several splits.
//! 3. It shifts the other messages towards the tail, raises `first`, and clears the reason. `done` does not change.
//!
//! Once all pairs are empty, `quorate.route` gives the sender the new count.

use super::{BATCH_BYTES, Queued, wrong_state};
use crate::context::{Context, ReadContext};
use crate::error::Result;
use crate::messages::protocol::{BATCH_MESSAGES_MAX, Misplaced, Pair};
use crate::messages::records;
use crate::module::Module;
use crate::place::PARTITIONS_MAX;

/// A message at the head of a pair.
struct Waiting {
    message: Queued,
    body: Vec<u8>,
    /// `None` if the message stays in the pair.
    new_hash: Option<u32>,
}

/// Moves the listed messages that are among the first `limit`. `count` is the number of the receiver's partitions. The
/// caller saves the pair.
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
        && listed.iter().all(|message| message.hash % count + 1 != pair.partition);
    if !is_valid {
        return Err(wrong_state("the listed messages belong to no other partition".to_owned()));
    }
    // An operator has skipped or returned the first messages. A batch that says so may be on its way, and the receiver
    // would accept or refuse them. So they must not move to another pair as well.
    if pair.skip > 0 || pair.give_back > 0 {
        return Ok(());
    }

    // Take the head out of the queue. Then put back the messages that stay, directly before the rest of the queue.
    let head = read_head(cx, pair, listed, limit)?;
    for (offset, waiting) in (0..).zip(&head) {
        cx.store_mut().delete(&pair.body_key(&waiting.message.name, offset))?;
        cx.store_mut().delete(&pair.queue_key(offset))?;
    }
    let moved = head.iter().filter(|waiting| waiting.new_hash.is_some()).count() as u64;
    pair.first += moved;
    pair.waiting -= moved;

    let mut offset = 0;
    for Waiting { message, body, new_hash } in head {
        if let Some(hash) = new_hash {
            let partition = next_partition(pair.partition, hash, count);
            let mut target = Pair::load(cx, &pair.service, partition)?;
            target.push(cx, &Queued { hash, ..message }, &body)?;
            pair.stopped = None;
        } else {
            cx.store_mut().put(&pair.body_key(&message.name, offset), &body)?;
            records::put(cx, &pair.queue_key(offset), &message)?;
            offset += 1;
        }
    }
    Ok(())
}

/// Reads the waiting messages up to the last listed one, or up to a limit. Returns none if the list is late, and so
/// does not begin with the first of them.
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
        let message = pair.message_at(cx, offset)?;
        let is_listed = message.mark == next.mark;
        let is_late = offset == 0 && !is_listed;
        if is_late || bytes >= BATCH_BYTES {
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
    // Begin with the smallest count from which doubling leads to `count`: 1 for 8, and 3 for 12. Then double it for as
    // long as the hash has stayed with `partition`.
    let mut earlier_count = count >> count.trailing_zeros();
    while earlier_count < count && hash % earlier_count == (partition - 1) % earlier_count {
        earlier_count *= 2;
    }
    hash % earlier_count + 1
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
