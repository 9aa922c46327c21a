//! Two relays, and the network between them and the partitions.

use std::collections::BTreeMap;

use quorate_guest::__private::protocol::{OutboxStatus, Query};
use quorate_guest::__private::relay::{Courier, Outcome, PairId, Request, Step, to_check};

use super::Clusters;
use crate::failure::Failure;

/// Handlers may send further messages, so [`Relays::finish`] needs several passes.
const PASSES_MAX: u32 = 10_000;

/// The percentages of a relay's requests that go wrong in [`Services::run`](crate::Services::run). The default is 10 for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Faults {
    /// The request, or its answer, never arrives.
    pub lost: u32,
    /// The request arrives a second time, later.
    pub repeated: u32,
    /// The request arrives after its relay has given up.
    pub delayed: u32,
}

impl Default for Faults {
    fn default() -> Self {
        Self { lost: 10, repeated: 10, delayed: 10 }
    }
}

/// The number of a relay, and one of its pairs.
type CourierId = (usize, PairId);

#[derive(Debug)]
pub(super) struct Relays {
    pub(super) faults: Faults,
    random: u64,
    couriers: BTreeMap<CourierId, Courier>,
    /// The next request of each running round.
    rounds: Vec<(CourierId, Request)>,
    /// Requests for whose answer no relay waits.
    late: Vec<Request>,
}

impl Relays {
    pub(super) fn new(seed: u64) -> Self {
        let (couriers, rounds, late) = Default::default();
        Self { faults: Faults::default(), random: seed, couriers, rounds, late }
    }

    /// Forgets what the relays know of the services.
    pub(super) fn restart(&mut self) {
        self.late.extend(self.rounds.drain(..).map(|(_, request)| request));
        self.couriers.clear();
    }

    /// SplitMix64.
    pub(super) fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.random() % bound as u64) as usize
    }

    fn happens(&mut self, percent: u32) -> bool {
        self.below(100) < percent as usize
    }

    /// Sends one request.
    pub(super) fn step(&mut self, clusters: &mut Clusters) {
        if !self.late.is_empty() && self.happens(10) {
            let at = self.below(self.late.len());
            outcome(clusters, &self.late.swap_remove(at));
        } else if self.rounds.is_empty() || self.happens(20) {
            self.poll(clusters);
        } else {
            let at = self.below(self.rounds.len());
            let (id, request) = self.rounds.swap_remove(at);
            self.transmit(clusters, id, request);
        }
    }

    /// Lets a relay look at a sender, and begin rounds for its waiting messages.
    fn poll(&mut self, clusters: &mut Clusters) {
        let (relay, at) = (self.below(2), self.below(clusters.0.len().max(1)));
        let Some(from) = clusters.0.keys().nth(at).cloned() else { return };
        let status: OutboxStatus = clusters.ask(&from, &Query::Outbox(())).unwrap_or_default();
        for pair in status.pairs.iter().filter(|pair| pair.waiting > 0) {
            let id = (relay, PairId::new(&from, pair));
            if self.rounds.iter().all(|(running, _)| *running != id) {
                let request = self.courier(clusters, &id).start();
                self.rounds.push((id, request));
            }
        }
    }

    fn transmit(&mut self, clusters: &mut Clusters, id: CourierId, request: Request) {
        if self.happens(self.faults.delayed) {
            self.late.push(request);
            return;
        }
        let is_lost = self.happens(self.faults.lost);
        if is_lost && self.happens(50) {
            return;
        }
        let outcome = outcome(clusters, &request);
        if self.happens(self.faults.repeated) {
            self.late.push(request);
        }
        if !is_lost && let Step::Send(next) = self.courier(clusters, &id).next(outcome) {
            self.rounds.push((id, next));
        }
    }

    /// Runs rounds without faults until no message moves, and no request is on its way.
    #[track_caller]
    pub(super) fn finish(&mut self, clusters: &mut Clusters) {
        self.late.extend(self.rounds.drain(..).map(|(_, request)| request));
        for _ in 0..PASSES_MAX {
            let mut has_moved = !self.late.is_empty();
            for pair in to_check(&clusters.outboxes(), &clusters.ask_all(&Query::Inbox(()))) {
                has_moved |= self.round(clusters, pair) > 0;
            }
            if !has_moved {
                return;
            }
            for request in self.late.drain(..) {
                outcome(clusters, &request);
            }
        }
        panic!("the messages do not end");
    }

    /// Returns the number of messages that have left the pair.
    #[track_caller]
    fn round(&mut self, clusters: &mut Clusters, pair: PairId) -> u64 {
        let courier = self.courier(clusters, &(0, pair));
        let mut request = courier.start();
        loop {
            match courier.next(outcome(clusters, &request)) {
                Step::Send(next) => request = next,
                Step::Done { carried, .. } => return carried,
                Step::Failed(why) => panic!("{} refuses the relay: {why}", request.to),
            }
        }
    }

    fn courier(&mut self, clusters: &Clusters, id: &CourierId) -> &mut Courier {
        let new = || Courier::new(id.1.clone(), clusters.count_of(id.1.receiver()));
        self.couriers.entry(id.clone()).or_insert_with(new)
    }
}

fn outcome(clusters: &mut Clusters, request: &Request) -> Outcome {
    match clusters.send(request) {
        Ok(result) => Outcome::Success(result),
        Err(Failure::Error(error)) => Outcome::Error(error.message().into_owned()),
        Err(trap @ Failure::Trap(_)) => Outcome::Trap(trap.to_string()),
        Err(other) => Outcome::Error(other.to_string()),
    }
}
