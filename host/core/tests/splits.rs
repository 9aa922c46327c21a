//! Splits: a source and its target build the two halves of the data, and switch to them.
//!
//! The last byte of a key decides its partition (`support/splitting.rs`). So in the split of a single cluster, the key
//! `[b'k', 0]` stays, and `[b'k', 1]` moves. A key that begins with `both` goes to both halves, one with `skip` to
//! neither, and one with `bad` makes its step fail. A *place* says which partition a cluster is.
//!
//! A `Machine` is one cluster, with its state in memory. `machine.one(..)` applies an entry with one operation.
//!
//! Most tests name a goal, and let `next_moves` choose the operations (*moves*) that lead there:
//!
//! - `Goal::CatchUp` copies the data, but does not freeze the source. `FINISH` goes on until both clusters switch.
//! - `Goal::Thaw` ends a freeze, and keeps the copied data. `Goal::Undo` cancels the split.

mod random;
mod restored;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::keys::TimerEvent;
use quorate_core::limits::Limits;
use quorate_core::records::Record;
use quorate_core::result::{OperationResult, Refusal, Response};
use quorate_core::split::moves::{Goal, Halves, Move, Next, next_moves};
use quorate_core::split::{
    self, FROZEN, Phase, Role, SplitAction, SplitFailure, SplitId, SplitOperation, SplitPlan,
    SplitStatus, WrongSum,
};
use quorate_core::state::StateView;
use quorate_core::{keys, levels};

use crate::keyed_commands::{header, keyed};
use crate::support::splitting::{ADOPTION_FUEL, DOUBLED_SUM, FOLLOWED_ROW, NO_OWNER, RIGHT_SUM};
use crate::support::*;

const ID: SplitId = [7; 16];
const STAYING: &[u8] = b"k\0";
const MOVING: &[u8] = b"k\x01";
const FINISH: Goal = Goal::Finish { milliseconds: 20_000 };
const DONE: OperationResult = OperationResult::Done;
/// The result of an operation that is late, repeated, or not allowed in this phase.
const SUPERSEDED: OperationResult = OperationResult::Refused(Refusal::Superseded);
/// The result of an operation that has to wait for the split. It is the same refusal as during a migration.
const WAITS: OperationResult = OperationResult::Refused(Refusal::Migrating);

fn operation(action: SplitAction) -> Operation {
    Operation::Split(SplitOperation { id: ID, action })
}

fn act(machine: &mut Machine, action: SplitAction) -> OperationResult {
    machine.one(operation(action))
}

fn failed(failure: SplitFailure) -> OperationResult {
    OperationResult::SplitFailed(failure)
}

/// Returns the plan to split partition `partition` of `count`.
fn plan(partition: u32, count: u32) -> SplitPlan {
    let module = Machine::first_module().hash();
    SplitPlan { id: ID, service: "bank".to_owned(), partition, count, module, http: Vec::new() }
}

fn status(machine: &Machine) -> SplitStatus {
    split::status(&*machine.state).unwrap()
}

fn phase(machine: &Machine) -> Option<Phase> {
    status(machine).split.map(|split| split.phase)
}

fn place_json(partition: u32, count: u32) -> Vec<u8> {
    format!(r#"{{"service":"bank","partition":{partition},"count":{count}}}"#).into_bytes()
}

/// Runs a command with a new idempotency key.
fn run(machine: &mut Machine, actions: &[Action]) -> OperationResult {
    let key = u128::from(machine.index).to_be_bytes();
    machine.one(keyed(KeyedCommandHeader { key, ..header(0) }, actions))
}

/// Returns the data that the module sees, without the keys of its library.
fn rows(machine: &Machine) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut rows = machine.visible_data();
    rows.retain(|key, _| !key.starts_with(b"quorate."));
    rows
}

fn set_timer(key: &[u8], due_us: u64) -> Action {
    Action::SetTimer(due_us, key.to_vec(), Vec::new())
}

fn has_timer(machine: &Machine, key: &[u8]) -> bool {
    machine.timer(TimerEvent::Module(key)).is_some()
}

/// Asserts that an operation has this result, and changes nothing.
#[track_caller]
fn assert_no_effect(machine: &mut Machine, operation: Operation, expected: &OperationResult) {
    let before = machine.state_without_meta();
    assert_eq!(&machine.one(operation), expected);
    assert_eq!(machine.state_without_meta(), before);
}

/// Does the background work that follows a switch or a cancellation, until the cluster has no split any more.
fn tidy_up(machine: &mut Machine) {
    while phase(machine).is_some() {
        assert_eq!(act(machine, SplitAction::Tidy), DONE);
    }
}

/// A source and its target.
struct Pair {
    source: Machine,
    target: Machine,
}

impl Pair {
    /// Begins the split of a single cluster, in which a command has run these actions.
    fn begin(actions: &[Action]) -> Self {
        let mut source = Machine::new();
        run(&mut source, actions);
        Self::of(source, Machine::new(), &plan(1, 1))
    }

    /// Begins the split `plan` in both clusters.
    fn of(mut source: Machine, mut target: Machine, plan: &SplitPlan) -> Self {
        assert_eq!(act(&mut source, SplitAction::Begin(plan.clone())), DONE);
        assert_eq!(act(&mut target, SplitAction::Expect(plan.clone())), DONE);
        Self { source, target }
    }

    fn halves(&self) -> Halves {
        Halves { source: status(&self.source), target: status(&self.target) }
    }

    fn machine(&mut self, role: Role) -> &mut Machine {
        if role == Role::Source { &mut self.source } else { &mut self.target }
    }

    /// Returns the action with which the source copies its next `keys` keys. `carried` is the digest of the last parcel
    /// that the target has taken, which shows the source that it may make the next one.
    fn step(&self, keys: u32) -> SplitAction {
        SplitAction::Step { carried: status(&self.target).split.unwrap().digest, keys }
    }

    /// Returns the action that gives the source's last parcel to the target.
    fn take(&self) -> SplitAction {
        let parcel = split::parcel(&*self.source.state).unwrap().unwrap_or_default();
        SplitAction::Take { parcel: parcel.to_vec() }
    }

    /// Makes the next move for a goal, and returns it. Returns `None` if there is none. A step copies `keys` keys.
    fn advance(&mut self, goal: Goal, keys: u32) -> Option<(Role, SplitAction)> {
        let Next::Moves(mut moves) = next_moves(ID, &[self.halves()], goal, keys) else {
            return None;
        };
        let (role, action) = match moves.remove(0) {
            Move::Propose { role, action, .. } => (role, action),
            Move::Carry { .. } => (Role::Target, self.take()),
        };
        assert_eq!(act(self.machine(role), action.clone()), DONE, "{action:?}");
        Some((role, action))
    }

    /// Makes moves, with steps of the largest size, until none is left for this goal.
    fn reach(&mut self, goal: Goal) {
        while self.advance(goal, 4096).is_some() {}
    }

    /// Continues the split until the source has this phase.
    fn advance_to(&mut self, wanted: Phase) {
        while phase(&self.source) != Some(wanted) {
            self.advance(FINISH, 4096).unwrap();
        }
    }
}

#[test]
fn each_half_gets_its_rows_its_timers_and_its_place() {
    let mut actions = vec![put(b"skip", b"")];
    for key in [STAYING, MOVING, b"both"] {
        actions.extend([put(key, b"v"), set_timer(key, 9)]);
    }
    let mut pair = Pair::begin(&actions);
    pair.reach(FINISH);
    tidy_up(&mut pair.source);
    for (machine, partition, own) in [(&pair.source, 1, STAYING), (&pair.target, 2, MOVING)] {
        let keys: Vec<_> = rows(machine).into_keys().collect();
        assert_eq!(keys, [b"both".to_vec(), own.to_vec()]);
        assert_eq!(machine.value(b"quorate.place\0"), Some(place_json(partition, 2)));
        for key in [STAYING, MOVING, b"both"] {
            assert_eq!(has_timer(machine, key), key == own || key == b"both");
        }
        assert!(status(machine).has_switched(ID));
    }
}

/// The steps make one *pass* over all keys. Here the keys change after the pass has copied them.
#[test]
fn changes_behind_the_pass_are_carried_again() {
    let mut pair = Pair::begin(&[put(STAYING, b"old"), put(MOVING, b"old"), set_timer(MOVING, 9)]);
    pair.reach(Goal::CatchUp);
    let cancel = Action::CancelTimer(MOVING.to_vec());
    run(&mut pair.source, &[Action::Delete(STAYING.to_vec()), put(MOVING, b"new"), cancel]);
    pair.reach(FINISH);
    assert_eq!(rows(&pair.source), BTreeMap::new());
    assert_eq!(rows(&pair.target), BTreeMap::from([(MOVING.to_vec(), b"new".to_vec())]));
    assert!(!has_timer(&pair.target, MOVING));
}

#[test]
fn late_and_repeated_operations_have_no_effect() {
    let mut pair = Pair::begin(&[put(STAYING, b"v"), put(MOVING, b"v")]);
    let mut earlier = vec![
        (Role::Source, SplitAction::Begin(plan(1, 1))),
        (Role::Target, SplitAction::Expect(plan(1, 1))),
    ];
    // Run the split move by move. After each move, repeat all earlier ones, which must have no effect.
    // Each freeze begins an *attempt*. Give the first one up just before the switch (`Goal::Thaw`), so that its moves
    // are also repeated during a second attempt.
    let mut goal = FINISH;
    loop {
        let is_ready = phase(&pair.target) == Some(Phase::Ready);
        if is_ready && status(&pair.source).split.unwrap().attempt == 1 {
            goal = Goal::Thaw;
        }
        match pair.advance(goal, 1) {
            Some(made) => earlier.push(made),
            None if goal == Goal::Thaw => goal = FINISH,
            None => break,
        }
        for (role, action) in earlier.clone() {
            assert_no_effect(pair.machine(role), operation(action), &SUPERSEDED);
        }
    }
    assert_eq!(status(&pair.source).split.unwrap().attempt, 2);
    assert_no_effect(&mut pair.source, operation(SplitAction::Cancel), &SUPERSEDED);
    assert_no_effect(&mut pair.target, operation(SplitAction::Cancel), &SUPERSEDED);
}

#[test]
fn wrong_clusters_cannot_begin() {
    // A cluster that has data cannot be a target.
    let mut used = Machine::in_use();
    let expect = operation(SplitAction::Expect(plan(1, 1)));
    assert_no_effect(&mut used, expect, &failed(SplitFailure::NotEmpty));
    let quoted = SplitPlan { service: "a\"b".to_owned(), ..plan(1, 1) };
    // The cluster is partition 1 of 1, so `1 of 2` is not its place, and `2 of 1` is no place at all. 64 partitions
    // cannot be doubled, and a service's name cannot contain a quote.
    for wrong in [plan(1, 2), plan(2, 1), plan(1, 64), quoted] {
        let begin = operation(SplitAction::Begin(wrong));
        assert_no_effect(&mut used, begin, &failed(SplitFailure::WrongPlace));
    }
    // A plan for a module that is not the active one is refused as `Busy`.
    let other_module = SplitPlan { module: Code::new("2.0.0", 1).hash(), ..plan(1, 1) };
    let state = Arc::clone(&used.state) as Arc<dyn StateView>;
    assert_eq!(split::check(&state, &used.modules, &other_module), Ok(Some(SplitFailure::Busy)));
    assert_eq!(split::check(&state, &used.modules, &plan(1, 1)), Ok(None));
    let begin = operation(SplitAction::Begin(plan(1, 1)));
    // A cluster that has never raised its levels does not support splits.
    assert_no_effect(&mut Machine::at_first_level(), begin, &SUPERSEDED);
}

#[test]
fn target_refuses_a_foreign_or_damaged_parcel() {
    let mut pair = Pair::begin(&[put(MOVING, b"v")]);
    pair.advance(FINISH, 8).unwrap();
    // The parcel comes from partition 1, but this target belongs to partition 2.
    let mut other_target = Machine::new();
    assert_eq!(act(&mut other_target, SplitAction::Expect(plan(2, 2))), DONE);
    assert_no_effect(&mut other_target, operation(pair.take()), &failed(SplitFailure::WrongPlace));
    let cut = operation(SplitAction::Take { parcel: vec![0; 9] });
    assert_no_effect(&mut pair.target, cut, &failed(SplitFailure::Damaged));
}

#[test]
fn failed_step_changes_nothing() {
    let mut pair = Pair::begin(&[put(b"a\0", b"v"), put(b"bad", b"v")]);
    let error = Response::ApplicationError { code: NO_OWNER, payload: Vec::new() };
    let step = operation(pair.step(8));
    assert_no_effect(&mut pair.source, step, &failed(SplitFailure::Module(error)));
}

/// A *follower* is a key or timer that must be in the same half as a row. `FOLLOWED_ROW` is that row, and it moves.
#[test]
fn row_is_refused_if_its_follower_has_gone_to_the_other_half() {
    let staying_follower = b"follower\0";
    for follower in [put(staying_follower, b"v"), set_timer(staying_follower, 9)] {
        let mut pair = Pair::begin(&[follower]);
        pair.reach(Goal::CatchUp);
        run(&mut pair.source, &[put(FOLLOWED_ROW, b"v")]);
        let step = operation(pair.step(8));
        let separated = failed(SplitFailure::SeparatedRow("orders".to_owned()));
        assert_no_effect(&mut pair.source, step, &separated);

        pair.reach(Goal::Undo);
        tidy_up(&mut pair.source);
    }
}

#[test]
fn new_row_joins_a_follower_in_its_own_half() {
    let mut pair = Pair::begin(&[put(b"follower\x01", b"v")]);
    pair.reach(Goal::CatchUp);
    run(&mut pair.source, &[put(FOLLOWED_ROW, b"v")]);
    pair.reach(FINISH);
    tidy_up(&mut pair.source);
    assert_eq!(rows(&pair.target).len(), 2);
}

/// `RIGHT_SUM` is a *summed item*: its values in the two halves must add up to that in the source. With one key in each
/// step, the halves are out of date in between, and that must not fail the split.
#[test]
fn sums_are_compared_only_when_nothing_is_left_to_copy() {
    let mut pair = Pair::begin(&[put(STAYING, b"v"), put(MOVING, b"v"), put(RIGHT_SUM, b"5")]);
    while pair.advance(Goal::CatchUp, 1).is_some() {}
    run(&mut pair.source, &[put(STAYING, b"w"), put(MOVING, b"w"), put(RIGHT_SUM, b"7")]);
    while pair.advance(FINISH, 1).is_some() {}
    assert!(status(&pair.target).has_switched(ID));
}

#[test]
fn target_refuses_the_last_parcel_if_a_sum_would_change() {
    let mut pair = Pair::begin(&[]);
    pair.reach(Goal::CatchUp);
    // Each half gets the whole value of this summed item.
    run(&mut pair.source, &[put(DOUBLED_SUM, b"5")]);
    pair.advance_to(Phase::Sealed);
    let last_step = pair.step(8);
    assert_eq!(act(&mut pair.source, last_step), DONE);

    let wrong = WrongSum { item: "both-sum".to_owned(), value: 5, sum_of_rows: 10 };
    let take = operation(pair.take());
    assert_no_effect(&mut pair.target, take, &failed(SplitFailure::WrongSum(Box::new(wrong))));
}

#[test]
fn target_adopts_a_parcel_that_exceeds_the_fuel_of_one_call() {
    let mut limits = Limits::default();
    // One call at the target has too little fuel for the 20 entries of the parcel. The source has the default limit.
    limits.module.fuel_per_command = 3 * ADOPTION_FUEL;
    let mut source = Machine::new();
    let puts: Vec<_> = (0..20).map(|number| put(&[number, 1], b"v")).collect();
    run(&mut source, &puts);
    let mut pair = Pair::of(source, Machine::with_limits(limits), &plan(1, 1));
    pair.reach(FINISH);
    assert_eq!(rows(&pair.target).len(), 20);
}

#[test]
fn both_halves_adopt_a_row_that_exceeds_the_fuel_of_a_command() {
    let mut limits = Limits::default();
    limits.module.fuel_per_command = ADOPTION_FUEL / 2;
    let mut source = Machine::with_limits(limits.clone());
    run(&mut source, &[put(&[1, 0], b"v"), put(&[1, 1], b"v"), put(&[2, 1], b"v")]);
    let mut pair = Pair::of(source, Machine::with_limits(limits), &plan(1, 1));
    while pair.advance(FINISH, 1).is_some() {}
    assert_eq!(rows(&pair.source).len(), 1);
    assert_eq!(rows(&pair.target).len(), 2);
}

#[test]
fn repeat_finds_its_response_at_the_target_with_an_index_of_the_target() {
    // `header(1)` gives each repeat the same idempotency key. A response names the log index at which its command ran.
    let hello = || keyed(header(1), &[Action::Say(b"hello".to_vec())]);
    let mut source = Machine::new();
    // Put the source's log ahead of the target's, so that the indexes of the two clusters differ.
    for _ in 0..20 {
        run(&mut source, &[]);
    }
    source.one(hello());
    let mut pair = Pair::of(source, Machine::new(), &plan(1, 1));
    pair.reach(Goal::CatchUp);
    let index_of_parcel = pair.target.index;
    assert_no_effect(&mut pair.target, hello(), &WAITS);
    pair.reach(FINISH);
    assert_eq!(pair.target.one(hello()), success(index_of_parcel, b"hello"));
}

#[test]
fn frozen_source_runs_only_the_relay() {
    // The source has the row `k`, session 1, and the timer `t`, which is due at the time 9.
    let mut pair = Pair::of(Machine::in_use(), Machine::new(), &plan(1, 1));
    let first_answer = pair.source.one(keyed(header(1), &[]));
    pair.advance_to(Phase::Frozen);
    let source = &mut pair.source;
    // A repeated command still gets its stored response. New commands, timers and changes of the limits must wait.
    assert_eq!(source.one(keyed(header(1), &[])), first_answer);
    assert_no_effect(source, keyed(header(2), &[put(b"k", b"new")]), &WAITS);
    assert_no_effect(source, fire(b"t", 9), &WAITS);
    assert_no_effect(source, Operation::SetLimits(Limits::default()), &WAITS);

    // A command in a session, here request 2 of session 1, does not wait. It gets an error.
    let OperationResult::Responded { response, .. } =
        source.one(command(1, 2, &[put(b"k", b"new")]))
    else {
        panic!("a command of a session gets a final answer");
    };
    assert!(matches!(response, Response::ApplicationError { code: FROZEN, .. }));
    assert_eq!(source.value(b"k"), Some(b"v".to_vec()));

    // Of the SDK's own commands, only those of the relay run, which carries messages between clusters.
    let reserved = |key, name: &str| Operation::KeyedCommand {
        header: header(key),
        payload: format!(r#"{{"quorate.{name}":null}}"#).into_bytes(),
    };
    assert_no_effect(source, reserved(3, "skip"), &WAITS);
    // The test module answers such a command with the flags of its call. The flag 1 says that the cluster is frozen.
    let frozen_flag = [1];
    assert_eq!(source.one(reserved(4, "deliver")), success(source.index, &frozen_flag));

    // Sealing ends session 1. From then on, new sessions and even the relay must wait.
    pair.advance_to(Phase::Sealed);
    assert!(!pair.source.exists(1));
    for refused in [create(2), reserved(5, "deliver"), Operation::ExpireKeys { minutes: 1 }] {
        assert_no_effect(&mut pair.source, refused, &WAITS);
    }
}

#[test]
fn source_is_not_ready_while_messages_wait() {
    // The SDK keeps messages for other clusters under this prefix.
    let mut pair = Pair::begin(&[put(b"quorate.queue\0message", b"")]);
    pair.reach(FINISH);
    // `reach` has stopped at the frozen source. Go on by hand, as an operator would who ignores the message.
    assert_eq!(next_moves(ID, &[pair.halves()], FINISH, 8), Next::WaitForMessages);
    assert_eq!(act(&mut pair.source, SplitAction::Seal { attempt: 1 }), DONE);
    let carried = status(&pair.target).split.unwrap().digest;
    let ready = operation(SplitAction::Ready { attempt: 1, carried });
    assert_no_effect(&mut pair.source, ready, &SUPERSEDED);
}

#[test]
fn sealed_source_expires_but_a_ready_one_does_not() {
    let mut pair = Pair::begin(&[]);
    pair.advance_to(Phase::Sealed);
    // `Expire` ends the freeze at its deadline, so commands run again.
    assert_eq!(act(&mut pair.source, SplitAction::Expire { attempt: 1 }), DONE);
    assert_eq!(run(&mut pair.source, &[]), success(pair.source.index, b""));
    pair.advance_to(Phase::Ready);
    assert_no_effect(&mut pair.source, operation(SplitAction::Expire { attempt: 2 }), &SUPERSEDED);
}

#[test]
fn target_that_was_restored_to_an_earlier_attempt_does_not_switch() {
    let mut pair = Pair::begin(&[put(MOVING, b"old")]);
    while phase(&pair.target) != Some(Phase::Ready) {
        pair.advance(FINISH, 8).unwrap();
    }
    let backup = pair.target.clone();
    pair.reach(Goal::Thaw);
    run(&mut pair.source, &[put(MOVING, b"new")]);
    pair.reach(FINISH);
    assert!(status(&pair.source).has_switched(ID));

    // `half` is the index of the pair whose source and target no longer fit together.
    pair.target = backup;
    assert_eq!(next_moves(ID, &[pair.halves()], FINISH, 8), Next::Diverged { half: 0 });
}

#[test]
fn undo_restores_the_source_and_empties_the_target() {
    let mut source = Machine::new();
    run(&mut source, &[put(STAYING, b"v"), put(MOVING, b"v"), set_timer(MOVING, 9)]);
    let before = source.state_without_meta();
    let mut pair = Pair::of(source, Machine::new(), &plan(1, 1));
    pair.advance_to(Phase::Ready);
    pair.reach(Goal::Undo);
    tidy_up(&mut pair.source);
    tidy_up(&mut pair.target);
    let mut after = pair.source.state_without_meta();
    // The only trace is the id of the cancelled split, which the source keeps in order to refuse a late `Begin`.
    after.0.remove(keys::CANCELLED_SPLIT);
    assert_eq!(after, before);
    assert_no_effect(&mut pair.source, operation(SplitAction::Begin(plan(1, 1))), &SUPERSEDED);

    // The target is empty again, so it can take part in a new split.
    let id = [8; 16];
    let action = SplitAction::Expect(SplitPlan { id, ..plan(1, 1) });
    assert_eq!(pair.target.one(Operation::Split(SplitOperation { id, action })), DONE);
}

#[test]
fn moved_timer_does_not_fire_at_the_source_unless_it_is_set_again() {
    let set_again = b"again\x01";
    let mut pair = Pair::begin(&[set_timer(MOVING, 9), set_timer(set_again, 9)]);
    pair.reach(FINISH);
    // The source has not tidied yet, so it still stores the timer. It must not call the module for it.
    pair.source.one(fire(MOVING, 9));
    assert_eq!(rows(&pair.source), BTreeMap::new());
    run(&mut pair.source, &[set_timer(set_again, 10)]);
    tidy_up(&mut pair.source);
    assert!(has_timer(&pair.source, set_again));
}

#[test]
fn encoding_of_an_operation_is_stable() {
    let freeze = operation(SplitAction::Freeze { attempt: 2, milliseconds: 0x0304 });
    assert_eq!(freeze.level(), levels::SPLITS);
    // 28 is the kind of the operation. The action follows the id: 5 is `Freeze`, and 1 is `Begin`.
    assert_eq!(freeze.to_bytes(), [&[28][..], &ID, &[5, 0, 0, 0, 2, 0, 0, 3, 4]].concat());

    let plan = SplitPlan { http: vec!["u".to_owned()], ..plan(2, 4) };
    let place = b"\0\0\0\x04bank\0\0\0\x02\0\0\0\x04";
    let urls = b"\0\0\0\x01\0\0\0\x01u";
    let expected = [&[28][..], &ID, &[1], &ID, place, &plan.module.0, urls].concat();
    assert_eq!(operation(SplitAction::Begin(plan)).to_bytes(), expected);
}

#[test]
fn split_does_not_finish_while_a_function_is_paused() {
    use crate::pauses::{pause, resume};

    let paused = failed(SplitFailure::Paused);
    let mut source = Machine::new();
    source.one(pause("t", ""));
    assert_no_effect(&mut source, operation(SplitAction::Begin(plan(1, 1))), &paused);
    source.one(resume("t"));

    let mut pair = Pair::of(source, Machine::new(), &plan(1, 1));
    pair.advance_to(Phase::Frozen);
    assert_no_effect(&mut pair.source, pause("t", ""), &WAITS);
    assert_eq!(act(&mut pair.source, SplitAction::Thaw { attempt: 1 }), DONE);
    assert_eq!(pair.source.one(pause("t", "")), DONE);
    let freeze = SplitAction::Freeze { attempt: 2, milliseconds: 1000 };
    assert_no_effect(&mut pair.source, operation(freeze), &paused);
}
