//! Compares splits with plain models, under random writes and random orders of their operations.
//!
//! The first test lets two operators split two partitions at once, and checks that all clusters switch or none does.
//! The second writes to a source while it *settles*: after the switch, the rows that it keeps move from the hidden
//! range of its state to the usual one. Each operation `Tidy` does a part of that work.
//!
//! A `Pair` is a source and its target, and `Halves` has the status of both. A variable `half` is the index of a pair.
//! A *move* is an operator's next action: it proposes an operation to one cluster, or carries a parcel to the target.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_core::split::moves::{Goal, Halves, Move, Next, next_moves};
use quorate_core::split::{Phase, Role, SplitAction};

use super::{DONE, FINISH, ID, Pair, act, phase, place_json, plan, rows, run, status};
use crate::support::splitting::partition_of;
use crate::support::{Action, Machine, put};

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The number of keys in the second test. One `Tidy` reads at most 2048 keys of a range, so settling takes several.
const SETTLING_KEYS: u16 = 4500;

/// Puts a value, or deletes the key if there is none. Changes the model too, unless the command must wait.
fn write(machine: &mut Machine, model: &mut Rows, key: Vec<u8>, value: Option<u8>) {
    let waits = status(machine).split.is_some_and(|split| split.holds_commands());
    let action = match value {
        Some(value) => put(&key, &[value]),
        None => Action::Delete(key.clone()),
    };
    run(machine, &[action]);
    // A command that must wait has had no effect, so the model stays as it is.
    if waits {
        return;
    }
    match value {
        Some(value) => model.insert(key, vec![value]),
        None => model.remove(&key),
    };
}

/// Something that happens while two partitions are split. `operator` and `half` are each 0 or 1.
#[derive(Debug, Clone)]
enum Event {
    /// An operator reads the status of one cluster. Its other statuses get out of date.
    Read { operator: usize, half: usize, role: Role },
    /// An operator reads all statuses, and the moves for the goal arrive at once.
    Work { operator: usize, goal: Goal },
    /// An operator decides by the statuses that it has. The moves stay in the network.
    Decide { operator: usize, goal: Goal },
    /// An operation in the network arrives. It may arrive again later.
    Arrive { position: usize },
    /// The freeze of a source reaches its deadline.
    Expire { half: usize },
    /// A client puts or deletes a key. Ignored after the switch.
    Write { key: u8, value: Option<u8> },
}

/// Mostly, an operator wants to finish the split. `Thaw` only lets commands run again, and `Undo` cancels the split.
fn any_goal() -> impl Strategy<Value = Goal> {
    prop_oneof![100 => Just(FINISH), 6 => Just(Goal::Thaw), 1 => Just(Goal::Undo)]
}

fn any_event() -> impl Strategy<Value = Event> {
    let role = prop_oneof![Just(Role::Source), Just(Role::Target)];
    prop_oneof![
        4 => (0..2_usize, 0..2_usize, role)
            .prop_map(|(operator, half, role)| Event::Read { operator, half, role }),
        8 => (0..2_usize, any_goal()).prop_map(|(operator, goal)| Event::Work { operator, goal }),
        4 => (0..2_usize, any_goal()).prop_map(|(operator, goal)| Event::Decide { operator, goal }),
        6 => any::<usize>().prop_map(|position| Event::Arrive { position }),
        1 => (0..2_usize).prop_map(|half| Event::Expire { half }),
        2 => (0..8_u8, any::<Option<u8>>()).prop_map(|(key, value)| Event::Write { key, value }),
    ]
}

/// An operation on its way to a cluster.
#[derive(Clone)]
struct Proposal {
    half: usize,
    role: Role,
    action: SplitAction,
}

/// A service of two partitions, which two operators split.
struct Service {
    pairs: Vec<Pair>,
    /// The statuses that each operator has read.
    known: [Vec<Halves>; 2],
    network: Vec<Proposal>,
    /// The rows that all partitions together must have.
    model: Rows,
}

impl Service {
    fn new() -> Self {
        let mut pairs = Vec::new();
        for partition in 1..=2 {
            let mut source = Machine::new();
            // This key tells the cluster which partition it is.
            run(&mut source, &[put(b"quorate.place\0", &place_json(partition, 2))]);
            pairs.push(Pair::of(source, Machine::new(), &plan(partition, 2)));
        }
        let halves: Vec<_> = pairs.iter().map(Pair::halves).collect();
        Self { pairs, known: [halves.clone(), halves], network: Vec::new(), model: Rows::new() }
    }

    /// Returns the operations that an operator proposes, judging by statuses that may be out of date.
    fn decide(&self, operator: usize, goal: Goal) -> Vec<Proposal> {
        // A step copies at most four keys, so that a split takes several steps.
        let Next::Moves(moves) = next_moves(ID, &self.known[operator], goal, 4) else {
            return Vec::new();
        };
        let proposal_for = |next: Move| match next {
            Move::Propose { half, role, action } => Proposal { half, role, action },
            Move::Carry { half } => {
                Proposal { half, role: Role::Target, action: self.pairs[half].take() }
            }
        };
        moves.into_iter().map(proposal_for).collect()
    }

    fn deliver(&mut self, Proposal { half, role, action }: Proposal) {
        act(self.pairs[half].machine(role), action);
    }

    /// Handles [`Event::Work`]. Returns false if there was no move to make.
    fn work(&mut self, operator: usize, goal: Goal) -> bool {
        self.known[operator] = self.pairs.iter().map(Pair::halves).collect();
        let proposals = self.decide(operator, goal);
        for proposal in &proposals {
            self.deliver(proposal.clone());
        }
        !proposals.is_empty()
    }

    fn has_switched(&self) -> bool {
        status(&self.pairs[0].source).has_switched(ID)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Read { operator, half, role: Role::Source } => {
                self.known[operator][half].source = status(&self.pairs[half].source);
            }
            Event::Read { operator, half, role: Role::Target } => {
                self.known[operator][half].target = status(&self.pairs[half].target);
            }
            Event::Work { operator, goal } => {
                self.work(operator, goal);
            }
            Event::Decide { operator, goal } => {
                let proposals = self.decide(operator, goal);
                self.network.extend(proposals);
            }
            Event::Arrive { position } if !self.network.is_empty() => {
                self.deliver(self.network[position % self.network.len()].clone());
            }
            Event::Expire { half } => {
                let source = &mut self.pairs[half].source;
                let attempt = status(source).split.map_or(0, |split| split.attempt);
                act(source, SplitAction::Expire { attempt });
            }
            Event::Write { key, value } if !self.has_switched() => {
                let half = partition_of(&[key], 2) as usize - 1;
                write(&mut self.pairs[half].source, &mut self.model, vec![key], value);
            }
            Event::Arrive { .. } | Event::Write { .. } => {}
        }
    }

    /// No cluster switches before partition 1. After that, each cluster has switched or is ready to.
    fn check_agreement(&self) {
        for machine in self.pairs.iter().flat_map(|pair| [&pair.source, &pair.target]) {
            let has_switched = status(machine).has_switched(ID);
            if self.has_switched() {
                assert!(has_switched || phase(machine) == Some(Phase::Ready));
            } else {
                assert!(!has_switched);
            }
        }
    }

    /// Each partition has exactly its rows of the model. There are two partitions before the switch, and four after it.
    fn check_rows(&self) {
        let mut machines: Vec<_> = self.pairs.iter().map(|pair| &pair.source).collect();
        if self.has_switched() {
            machines.extend(self.pairs.iter().map(|pair| &pair.target));
        }
        let count = machines.len() as u32;
        for (partition, machine) in (1..).zip(machines) {
            let mut expected = self.model.clone();
            expected.retain(|key, _| partition_of(key, count) == partition);
            assert_eq!(rows(machine), expected);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn two_operators_switch_all_clusters_or_none(
        events in proptest::collection::vec(any_event(), 0..150),
    ) {
        let mut service = Service::new();
        for event in events {
            service.handle(event);
            service.check_agreement();
        }
        // Abandon any attempt that the events have left behind, and then finish the split undisturbed.
        for goal in [Goal::Thaw, FINISH] {
            while service.work(0, goal) {}
        }
        // The split cannot finish if one of the events has cancelled it.
        let is_undone = phase(&service.pairs[0].source) == Some(Phase::Discarding);
        prop_assert!(service.has_switched() || is_undone);
        service.check_rows();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2))]

    #[test]
    fn settling_half_equals_a_plain_map(
        writes in proptest::collection::vec((0..SETTLING_KEYS, any::<Option<u8>>()), 16),
    ) {
        let mut model: Rows =
            (0..SETTLING_KEYS).map(|key| (key.to_be_bytes().to_vec(), vec![0])).collect();
        let puts: Vec<_> = model.iter().map(|(key, value)| put(key, value)).collect();
        let mut pair = Pair::begin(&puts);
        pair.reach(FINISH);
        model.retain(|key, _| partition_of(key, 2) == 1);
        let source = &mut pair.source;
        // Four rounds of four writes, each followed by a `Tidy`. That is enough to finish the settling.
        for some_writes in writes.chunks(4) {
            for (key, value) in some_writes {
                write(source, &mut model, key.to_be_bytes().to_vec(), *value);
            }
            prop_assert_eq!(&rows(source), &model);
            if phase(source).is_some() {
                prop_assert_eq!(act(source, SplitAction::Tidy), DONE);
            }
        }
        prop_assert_eq!(phase(source), None);
        prop_assert_eq!(&rows(source), &model);
    }
}
