//! The rule by which all sources of work take turns to run the module.
//!
//! Each source has a queue. Work runs in batches: log entries, or groups of queries. A batch is divided evenly by cost,
//! so its next item always comes from the source that would then have used the least. Cheap work thus never waits
//! behind the queues of others. Costly work does not starve either: if a batch passes over the source that has waited
//! longest, that source begins the next batch.

mod forecast;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

pub(crate) use forecast::Forecast;

/// The [`Cost`] of a full batch.
pub(crate) const WHOLE: u64 = 1 << 20;

/// The part of a batch that an item is expected to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cost {
    /// An item of more than [`WHOLE`] is alone in its batch.
    Share(u64),
    /// The item may be cheap, so it goes early. It may also be costly, so it goes alone.
    Unknown,
}

/// Returns the share of an item that needs `amount` of a resource, of which a batch has `capacity`.
pub(crate) fn share(amount: u64, capacity: u64) -> u64 {
    amount.saturating_mul(WHOLE) / capacity.max(1)
}

impl Cost {
    fn rank(self) -> u64 {
        match self {
            Self::Share(share) => share,
            Self::Unknown => 0,
        }
    }

    fn room(self) -> u64 {
        match self {
            Self::Share(share) => share,
            Self::Unknown => WHOLE,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Turns<S, T> {
    /// No queue is empty.
    queues: BTreeMap<S, Queue<T>>,
    len: usize,
    last_ticket: u64,
    was_oldest_passed_over: bool,
}

#[derive(Debug)]
struct Queue<T> {
    items: VecDeque<T>,
    /// A source draws a ticket when it begins to wait, and after each turn.
    ticket: u64,
}

/// A source that competes for the batch that is being filled.
struct Candidate<'a, S, T> {
    source: S,
    queue: &'a mut Queue<T>,
    next_cost: Cost,
    used: u64,
    taken: Vec<T>,
}

impl<S, T> Default for Turns<S, T> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), len: 0, last_ticket: 0, was_oldest_passed_over: false }
    }
}

impl<S: Ord + Copy, T> Turns<S, T> {
    pub(crate) fn push(&mut self, source: S, item: T) {
        self.len += 1;
        self.queue_of(source).push_back(item);
    }

    /// Returns an item that was taken, but has not run.
    pub(crate) fn put_back(&mut self, source: S, item: T) {
        self.len += 1;
        self.queue_of(source).push_front(item);
    }

    fn queue_of(&mut self, source: S) -> &mut VecDeque<T> {
        self.last_ticket += 1;
        let new = Queue { items: VecDeque::new(), ticket: self.last_ticket };
        &mut self.queues.entry(source).or_insert(new).items
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn len_of(&self, source: S) -> usize {
        self.queues.get(&source).map_or(0, |queue| queue.items.len())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.queues.values().flat_map(|queue| &queue.items)
    }

    /// Removes and returns all items of the selected sources.
    pub(crate) fn remove(&mut self, is_selected: impl Fn(S) -> bool) -> Vec<T> {
        let queues = self.queues.extract_if(.., |source, _| is_selected(*source));
        let items: Vec<T> = queues.flat_map(|(_, queue)| queue.items).collect();
        self.len -= items.len();
        items
    }

    /// Removes and returns the selected items.
    pub(crate) fn remove_items(&mut self, is_selected: impl Fn(&T) -> bool) -> Vec<T> {
        let mut removed = Vec::new();
        for queue in self.queues.values_mut() {
            if queue.items.iter().any(&is_selected) {
                let (selected, kept): (VecDeque<T>, _) =
                    queue.items.drain(..).partition(&is_selected);
                removed.extend(selected);
                queue.items = kept;
            }
        }
        self.queues.retain(|_, queue| !queue.items.is_empty());
        self.len -= removed.len();
        removed
    }

    /// Takes the next batch. `cost_of` returns `None` for an item that must wait, with the rest of its queue.
    pub(crate) fn take(&mut self, cost_of: impl Fn(S, &T) -> Option<Cost>) -> Vec<(S, T)> {
        let mut candidates = Vec::new();
        for (&source, queue) in &mut self.queues {
            if let Some(next_cost) = cost_of(source, &queue.items[0]) {
                candidates.push(Candidate { source, queue, next_cost, used: 0, taken: Vec::new() });
            }
        }
        if candidates.is_empty() {
            return Vec::new();
        }
        candidates.sort_by_key(|candidate| candidate.queue.ticket);
        divide_batch(&mut candidates, self.was_oldest_passed_over, cost_of);
        self.was_oldest_passed_over = candidates[0].taken.is_empty();

        // If a flood turns out to cost more than expected, the end of the batch does not run. So modest sources go first.
        candidates.retain(|candidate| !candidate.taken.is_empty());
        candidates.sort_by_key(|candidate| candidate.used);
        let mut batch = Vec::new();
        for Candidate { source, queue, taken, .. } in candidates {
            self.last_ticket += 1;
            queue.ticket = self.last_ticket;
            batch.extend(taken.into_iter().map(|item| (source, item)));
        }
        self.queues.retain(|_, queue| !queue.items.is_empty());
        self.len -= batch.len();
        batch
    }
}

/// Lets the candidates take items until none fits. They are sorted by their tickets, which decide ties.
fn divide_batch<S: Copy, T>(
    candidates: &mut [Candidate<'_, S, T>],
    oldest_begins: bool,
    cost_of: impl Fn(S, &T) -> Option<Cost>,
) {
    let mut by_rank = BinaryHeap::with_capacity(candidates.len());
    for (position, candidate) in candidates.iter().enumerate() {
        let rank = if oldest_begins && position == 0 { 0 } else { candidate.next_cost.rank() };
        by_rank.push(Reverse((rank, position)));
    }
    let mut used = 0;
    while used < WHOLE
        && let Some(Reverse((_, position))) = by_rank.pop()
    {
        let candidate = &mut candidates[position];
        let room = candidate.next_cost.room();
        if used > 0 && room > WHOLE - used {
            continue;
        }
        used += room;
        candidate.used += room;
        candidate.taken.extend(candidate.queue.items.pop_front());
        if let Some(next) = candidate.queue.items.front()
            && let Some(cost) = cost_of(candidate.source, next)
        {
            candidate.next_cost = cost;
            by_rank.push(Reverse((candidate.used.saturating_add(cost.rank()), position)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHEAP: Cost = Cost::Share(WHOLE / 8);
    const COSTLY: Cost = Cost::Share(WHOLE * 16);

    fn push(turns: &mut Turns<u32, Cost>, source: u32, cost: Cost, count: usize) {
        (0..count).for_each(|_| turns.push(source, cost));
    }

    fn next_batch(turns: &mut Turns<u32, Cost>) -> Vec<u32> {
        turns.take(|_, cost| Some(*cost)).into_iter().map(|(source, _)| source).collect()
    }

    #[test]
    fn batch_is_divided_evenly_by_cost_and_modest_sources_go_first() {
        let mut turns = Turns::default();
        push(&mut turns, 1, CHEAP, 100);
        push(&mut turns, 2, Cost::Share(WHOLE * 3 / 8), 100);
        push(&mut turns, 3, CHEAP, 1);
        assert_eq!(next_batch(&mut turns), [3, 2, 1, 1, 1, 1]);
        assert_eq!(turns.len(), 195);
    }

    #[test]
    fn cheap_and_costly_work_alternate_however_many_sources_are_costly() {
        let mut turns = Turns::default();
        (1..=1000).for_each(|source| push(&mut turns, source, COSTLY, 5));
        push(&mut turns, 0, CHEAP, 1000);
        for costly_source in 1..=20 {
            assert_eq!(next_batch(&mut turns), [0; 8]);
            assert_eq!(next_batch(&mut turns), [costly_source]);
        }
    }

    #[test]
    fn item_of_unknown_cost_goes_early_and_alone() {
        let mut turns = Turns::default();
        push(&mut turns, 1, CHEAP, 2);
        push(&mut turns, 2, Cost::Unknown, 2);
        assert_eq!(next_batch(&mut turns), [2]);
        assert_eq!(next_batch(&mut turns), [1, 1]);
    }

    #[test]
    fn removal_of_items_keeps_the_order_of_the_others() {
        let mut turns = Turns::default();
        [(1, 1), (1, 2), (1, 3), (1, 4), (2, 6)].into_iter().for_each(|(s, i)| turns.push(s, i));
        assert_eq!(turns.remove_items(|item| *item % 2 == 0), [2, 4, 6]);
        assert_eq!(turns.take(|_, _| Some(CHEAP)), [(1, 1), (1, 3)]);
        assert_eq!(turns.len(), 0);
    }

    #[test]
    fn item_that_must_wait_holds_up_only_its_own_queue() {
        let mut turns = Turns::default();
        turns.push(1, None);
        turns.push(1, Some(CHEAP));
        turns.push(2, Some(CHEAP));
        assert_eq!(turns.take(|_, cost| *cost), [(2, Some(CHEAP))]);
        assert_eq!(turns.len_of(1), 2);
    }
}
