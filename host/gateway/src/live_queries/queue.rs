//! The order in which subscribers [take turns](crate::turns). The subscribers of one caller that have the same functions
//! are one source, so a caller gains nothing by opening many streams.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::LiveQuery;
use super::rounds::ROUND_TIME;
use crate::module_queries::Asker;
use crate::monitor::FunctionId;
use crate::source::short_hash;
use crate::turns::{Cost, Forecast, Turns, share};

/// Stands for a subscriber in the queue.
#[derive(Clone, Copy)]
pub(super) struct Ticket {
    pub(super) subscriber: u64,
    source: u64,
    /// The forecast counts a whole turn under this function. `None` without queries.
    function: Option<FunctionId>,
}

impl Ticket {
    pub(super) fn new(subscriber: u64, asker: &Asker, queries: &[LiveQuery]) -> Self {
        let functions: BTreeSet<_> = queries.iter().map(|query| query.function).collect();
        Self {
            subscriber,
            source: short_hash(&(asker, &functions)),
            function: functions.first().copied(),
        }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    /// These subscribers join `waiting` in the next round.
    arrived: Vec<Ticket>,
    waiting: Turns<u64, Ticket>,
    /// The rest of the batch that was taken from `waiting`.
    batch: VecDeque<Ticket>,
    last_source: u64,
    /// In microseconds.
    forecast: Forecast<u64>,
    /// The turns that `forecast` has yet to learn from.
    costs: Vec<(u64, FunctionId, u64)>,
}

impl Queue {
    pub(super) fn push(&mut self, ticket: Ticket) {
        self.arrived.push(ticket);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.arrived.is_empty() && self.waiting.len() == 0 && self.batch.is_empty()
    }

    pub(super) fn begin_round(&mut self) {
        // The source that has used up the last round may cost more than expected, so it loses the rest of its batch.
        let rest = self.batch.iter().take_while(|ticket| ticket.source == self.last_source).count();
        for ticket in self.batch.drain(..rest).rev() {
            self.waiting.put_back(ticket.source, ticket);
        }
        for ticket in self.arrived.drain(..) {
            self.waiting.push(ticket.source, ticket);
        }
    }

    /// Returns the next subscriber, even if it may not run now. Such a subscriber costs nothing, so it does not hold up
    /// the others of its source.
    pub(super) fn pop(&mut self, may_run: impl Fn(u64) -> bool) -> Option<Ticket> {
        if self.batch.is_empty() {
            self.forecast.learn(&std::mem::take(&mut self.costs));
            let batch = self.waiting.take(|source, ticket| {
                let time_us = match ticket.function {
                    Some(function) if may_run(ticket.subscriber) => {
                        self.forecast.of(source, function)
                    }
                    _ => Some(0),
                };
                let round_us = ROUND_TIME.as_micros() as u64;
                Some(time_us.map_or(Cost::Unknown, |time_us| Cost::Share(share(time_us, round_us))))
            });
            self.batch.extend(batch.into_iter().map(|(_, ticket)| ticket));
        }
        let ticket = self.batch.pop_front()?;
        self.last_source = ticket.source;
        Some(ticket)
    }

    pub(super) fn count_turn(&mut self, ticket: Ticket, took: Duration) {
        if let Some(function) = ticket.function {
            self.costs.push((ticket.source, function, took.as_micros() as u64));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::function::{FunctionKind, FunctionName};

    use super::*;

    fn ticket(subscriber: u64, user: &str) -> Ticket {
        let function = FunctionId::of(&FunctionName::new(FunctionKind::Query, "list"));
        let query = LiveQuery { number: 0, function, payload: Vec::new() };
        Ticket::new(subscriber, &Asker::User(user.into()), &[query])
    }

    #[test]
    fn many_streams_that_become_slow_do_not_stand_before_another_caller() {
        let mut queue = Queue::default();
        queue.count_turn(ticket(1, "ann"), Duration::from_micros(10));
        (1..1000).for_each(|id| queue.push(ticket(id, "ann")));
        let slow_round = |queue: &mut Queue| {
            queue.begin_round();
            let next = queue.pop(|_| true).unwrap();
            queue.count_turn(next, ROUND_TIME);
            next.subscriber
        };
        assert_eq!(slow_round(&mut queue), 1);
        queue.push(ticket(0, "bob"));
        let order: Vec<_> = (0..3).map(|_| slow_round(&mut queue)).collect();
        assert_eq!(order, [0, 2, 3]);
    }
}
