//! Two competing relays, and an unreliable network between them and the partitions.
//!
//! A *relay* is a client that carries messages between partitions. A *pair* is a sending and a receiving partition.
//! In one *round*, a relay fetches a pair's messages from the sender, delivers them to the receiver, and tells the
//! sender that they have arrived. A [`Courier`] decides which request of the round comes next.
//!
//! [`Relays::run`] interleaves the rounds of both relays at random, and loses, repeats and
//! delays their requests. [`Relays::finish`] delivers all remaining messages without faults.

use std::collections::BTreeMap;

use quorate_core::result::Refusal;
use quorate_guest::__private::relay::{Courier, Outcome, PairId, Request, Step, to_check};
use quorate_guest::Place;
use quorate_layout::messages::{OutboxStatus, Query};

use super::network::{Network, RelayError};
use crate::failure::{Failure, Problem};
use crate::random::Random;

/// The most passes of [`Relays::finish`]. It needs several, because the handler of a message may send further ones.
const PASSES_MAX: u32 = 10_000;
const RELAYS: usize = 2;
/// The chance that a step lets a late request arrive, in percent.
const LATE_ARRIVAL_PERCENT: u32 = 10;
/// The chance that a step looks for waiting messages although rounds are running, in percent.
const POLL_PERCENT: u32 = 20;

/// The percentages of a relay's requests that go wrong in [`Services::run`](crate::Services::run).
/// The default is 10 for each.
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

/// Each relay has a courier for each pair.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CourierId {
    relay: usize,
    pair: PairId,
}

/// A round that has begun and not ended.
#[derive(Debug)]
struct Round {
    courier: CourierId,
    next_request: Request,
}

/// The relays of `Services`, and those of the tests in TypeScript.
#[derive(Debug)]
pub struct Relays {
    pub(super) faults: Faults,
    pub(super) random: Random,
    /// The partitions that the relays know.
    places: Vec<Place>,
    couriers: BTreeMap<CourierId, Courier>,
    rounds: Vec<Round>,
    /// Delayed and repeated requests that are still in the network. No relay waits for their answers.
    late: Vec<Request>,
}

impl Relays {
    /// `seed` decides the faults.
    pub fn new(seed: u64) -> Self {
        Self {
            faults: Faults::default(),
            random: Random::new(seed),
            places: Vec::new(),
            couriers: BTreeMap::new(),
            rounds: Vec::new(),
            late: Vec::new(),
        }
    }

    /// Restarts both relays if the network has other partitions than before, so that they learn the new list.
    fn follow(&mut self, network: &Network<'_>) {
        if !network.0.keys().eq(&self.places) {
            self.places = network.0.keys().cloned().collect();
            self.abandon_rounds();
            self.couriers.clear();
        }
    }

    /// Ends all rounds. Their requests may still arrive later.
    fn abandon_rounds(&mut self) {
        self.late.extend(self.rounds.drain(..).map(|round| round.next_request));
    }

    /// Sends this many requests. Each is a late one, a poll, or the next one of a round.
    pub fn run(&mut self, network: &mut Network<'_>, requests: u32) -> Result<(), RelayError> {
        self.follow(network);
        for _ in 0..requests {
            if !self.late.is_empty() && self.random.happens(LATE_ARRIVAL_PERCENT) {
                execute(network, &self.random.take(&mut self.late))?;
            } else if self.rounds.is_empty() || self.random.happens(POLL_PERCENT) {
                self.poll(network)?;
            } else {
                let round = self.random.take(&mut self.rounds);
                self.transmit(network, round)?;
            }
        }
        Ok(())
    }

    /// Lets a random relay look at a random sender, and begin rounds for its waiting messages.
    fn poll(&mut self, network: &mut Network<'_>) -> Result<(), RelayError> {
        let relay = self.random.below(RELAYS);
        // A simulation without services has no sender to look at.
        let index = self.random.below(self.places.len().max(1));
        let Some(from) = self.places.get(index).cloned() else { return Ok(()) };
        let status: OutboxStatus = network.ask(&from, &Query::Outbox(()))?.unwrap_or_default();
        for pair in status.pairs.iter().filter(|pair| pair.waiting > 0) {
            let courier = CourierId { relay, pair: PairId::new(&from, pair) };
            let is_running = self.rounds.iter().any(|round| round.courier == courier);
            if !is_running {
                let next_request = self.courier(network, &courier).start();
                self.rounds.push(Round { courier, next_request });
            }
        }
        Ok(())
    }

    /// Sends the next request of a round, with faults. The round continues only if the answer arrives.
    fn transmit(&mut self, network: &mut Network<'_>, round: Round) -> Result<(), Problem> {
        let Round { courier, next_request: request } = round;
        if self.random.happens(self.faults.delayed) {
            self.late.push(request);
            return Ok(());
        }
        // Half of the losses hit the request, and the other half its answer.
        let is_lost = self.random.happens(self.faults.lost);
        if is_lost && self.random.happens(50) {
            return Ok(());
        }
        let Some(outcome) = execute(network, &request)? else { return Ok(()) };
        if self.random.happens(self.faults.repeated) {
            self.late.push(request);
        }
        if is_lost {
            return Ok(());
        }
        if let Step::Send(next_request) = self.courier(network, &courier).next(outcome) {
            self.rounds.push(Round { courier, next_request });
        }
        Ok(())
    }

    /// Runs rounds without faults until no message moves, and no request is in the network.
    ///
    /// Each pass runs a round for the pairs that need one, and then lets the late requests arrive. These may deliver
    /// messages too, so another pass follows them.
    pub fn finish(&mut self, network: &mut Network<'_>) -> Result<(), RelayError> {
        self.follow(network);
        self.abandon_rounds();
        for _ in 0..PASSES_MAX {
            let mut needs_another_pass = !self.late.is_empty();
            let outboxes = network.outboxes()?;
            // A pair needs a round if messages wait, if a failure has stopped it, or if its sender and its receiver
            // disagree on how many messages have arrived.
            for pair in to_check(&outboxes, &network.inboxes()?) {
                if self.run_round(network, pair)? > 0 {
                    needs_another_pass = true;
                }
            }
            // If the receiver was split, a round may deliver nothing, and only readdress messages to a new partition.
            // These need another pass too. So end only if each pair has as many waiting messages as before.
            if !needs_another_pass && waiting(&network.outboxes()?) == waiting(&outboxes) {
                return Ok(());
            }
            for request in self.late.drain(..) {
                execute(network, &request)?;
            }
        }
        Err(RelayError::Endless)
    }

    /// Runs a whole round without faults. Returns the number of messages that no longer wait at the sender.
    fn run_round(&mut self, network: &mut Network<'_>, pair: PairId) -> Result<u64, RelayError> {
        let courier = self.courier(network, &CourierId { relay: 0, pair });
        let mut request = courier.start();
        loop {
            // Without an answer, which a split can prevent, the round ends early.
            let Some(outcome) = execute(network, &request)? else { return Ok(0) };
            match courier.next(outcome) {
                Step::Send(next) => request = next,
                Step::Done { carried, .. } => return Ok(carried),
                Step::Failed(reason) => {
                    return Err(RelayError::Refused { place: request.to, reason });
                }
            }
        }
    }

    /// Returns a courier, and creates it on its first use.
    fn courier(&mut self, network: &Network<'_>, id: &CourierId) -> &mut Courier {
        let create = || Courier::new(id.pair.clone(), network.count_of(id.pair.receiver()));
        self.couriers.entry(id.clone()).or_insert_with(create)
    }
}

/// Returns the number of waiting messages of each pair that has any.
fn waiting(outboxes: &BTreeMap<Place, OutboxStatus>) -> BTreeMap<PairId, u64> {
    let mut waiting = BTreeMap::new();
    for (from, status) in outboxes {
        for pair in status.pairs.iter().filter(|pair| pair.waiting > 0) {
            waiting.insert(PairId::new(from, pair), pair.waiting);
        }
    }
    waiting
}

/// Lets a request arrive at its partition. Returns `None` if the relay gets no answer, because of a split.
fn execute(network: &mut Network<'_>, request: &Request) -> Result<Option<Outcome>, Problem> {
    Ok(Some(match network.send(request)? {
        Ok(result) => Outcome::Success(result),
        Err(Failure::NoSession | Failure::Refused(Refusal::Migrating)) => return Ok(None),
        Err(Failure::Error(error)) => Outcome::Error(error.message().into_owned()),
        Err(trap @ Failure::Trap(_)) => Outcome::Trap(trap.to_string()),
        Err(other) => Outcome::Error(other.to_string()),
    }))
}
