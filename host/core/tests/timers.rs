//! Timers of the module, and events that are repeated by timers.

use quorate_core::apply::ApplyEvent;
use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::levels;
use quorate_core::module::Trap;
use quorate_core::module_input::tag;
use quorate_core::query::{self, DueTimer};
use quorate_core::result::{EndReason, OperationResult, Refusal};

use crate::support::module::hook_key;
use crate::support::*;

fn set(due_us: u64, key: &[u8], actions: &[Action]) -> Action {
    Action::SetTimer(due_us, key.to_vec(), script(actions))
}

fn due(machine: &Machine, now_us: u64) -> Vec<(u64, Vec<u8>)> {
    let timers = query::due_timers(&*machine.state, now_us, 100).unwrap();
    let pair = |DueTimer { due_us, name }| match TimerEvent::from_name(&name) {
        Some(TimerEvent::Module(key)) => (due_us, key.to_vec()),
        other => panic!("{other:?} is no timer of the module"),
    };
    timers.into_iter().map(pair).collect()
}

#[test]
fn timer_fires_once() {
    let mut machine = Machine::new();
    let work = [Action::Put(b"done".to_vec(), b"1".to_vec())];
    let applied = machine.apply(vec![create(1), command(1, 1, &[set(100, b"t", &work)])]);
    assert_eq!(applied.events, [ApplyEvent::TimerSet { due_us: 100 }]);
    assert_eq!(query::next_timer(&*machine.state).unwrap(), Some(100));
    assert_eq!(machine.one(fire(b"t", 100)), OperationResult::Fired);
    assert_eq!(machine.value(b"done").unwrap(), b"1");
    assert!(machine.timer(TimerEvent::Module(b"t")).is_none());
    assert_eq!(machine.one(fire(b"t", 100)), refused(Refusal::Superseded));
    assert_eq!(query::next_timer(&*machine.state).unwrap(), None);
}

#[test]
fn timers_are_ordered_by_time() {
    let mut machine = Machine::new();
    let sets = [
        set(300, b"c", &[]),
        set(100, b"b", &[]),
        set(100, b"", &[]),
        set(u64::MAX, b"never", &[]),
        set(0, b"at once", &[]),
    ];
    machine.apply(vec![create(1), command(1, 1, &sets)]);
    let at_once = (0, b"at once".to_vec());
    let early = [at_once, (100, b"".to_vec()), (100, b"b".to_vec())];
    assert_eq!(due(&machine, 299), early);
    assert_eq!(due(&machine, 300).len(), 4);
    assert_eq!(query::due_timers(&*machine.state, 300, 2).unwrap().len(), 2);
    assert_eq!(query::due_timers(&*machine.state, 300, 0).unwrap(), []);
}

#[test]
fn timer_can_be_replaced() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), command(1, 1, &[set(100, b"t", &[]), set(200, b"t", &[])])]);
    assert_eq!(due(&machine, 1_000), [(200, b"t".to_vec())]);
    let before = machine.state_without_meta();
    assert_eq!(machine.one(fire(b"t", 100)), refused(Refusal::Superseded));
    assert_eq!(machine.state_without_meta(), before);
    // An earlier command of the same entry can replace the timer too.
    let results = machine.results(vec![command(1, 2, &[set(300, b"t", &[])]), fire(b"t", 200)]);
    assert_eq!(results[1], refused(Refusal::Superseded));
    assert_eq!(machine.one(fire(b"t", 300)), OperationResult::Fired);
}

#[test]
fn cancelled_timer_does_not_fire() {
    let mut machine = Machine::new();
    let cancel = Action::CancelTimer(b"t".to_vec());
    let actions = [cancel.clone(), set(100, b"t", &[]), set(100, b"u", &[])];
    machine.apply(vec![create(1), command(1, 1, &actions), command(1, 2, &[cancel])]);
    assert_eq!(due(&machine, 1_000), [(100, b"u".to_vec())]);
    assert_eq!(machine.one(fire(b"t", 100)), refused(Refusal::Superseded));
}

/// Actions that make the hook for ended sessions fail, and succeed again.
fn break_and_repair_hook() -> [Action; 2] {
    let failing = script(&[put(b"k", b"v"), Action::Trap(Trap::Wasm)]);
    [put(b"hook/3", &failing), Action::Delete(b"hook/3".to_vec())]
}

#[test]
fn failed_timer_fires_again_after_growing_pauses() {
    let mut machine = Machine::new();
    // The timer traps while the key `k` exists.
    let work = [Action::TrapIf(b"k".to_vec()), put(b"done", b"1")];
    machine.apply(vec![create(1), command(1, 1, &[put(b"k", b"v"), set(0, b"t", &work)])]);
    let mut next_us = 0;
    let mut pauses = Vec::new();
    for _ in 0..8 {
        let applied = machine.apply_at(next_us, vec![fire(b"t", next_us)]);
        assert_eq!(applied.results, [OperationResult::Fired]);
        assert_eq!(applied.stats.hook_failures, 1);
        let timer = machine.timer(TimerEvent::Module(b"t")).unwrap();
        assert_eq!(applied.events, [ApplyEvent::TimerSet { due_us: timer.due_us }]);
        assert_eq!(timer.first_due_us, 0, "the module gets the first due time");
        pauses.push((timer.due_us - applied.time_us) / 1_000_000);
        next_us = timer.due_us;
    }
    // The timer is five seconds late when it fires first.
    assert_eq!(pauses, [5, 10, 20, 40, 60, 60, 60, 60]);
    machine.apply_at(next_us - 1, vec![command(1, 2, &[Action::Delete(b"k".to_vec())])]);
    machine.apply_at(next_us, vec![fire(b"t", next_us)]);
    assert_eq!(machine.value(b"done").unwrap(), b"1");
    assert_eq!(machine.timer(TimerEvent::Module(b"t")), None);
}

#[test]
fn failed_hook_for_an_ended_session_is_repeated() {
    let mut machine = Machine::new();
    let [failing, repaired] = break_and_repair_hook();
    machine.apply(vec![create(1), create(2), command(1, 1, &[failing])]);
    assert_eq!(machine.one(close(2, 1)), OperationResult::Ended(EndReason::ClosedByClient));
    assert!(!machine.exists(2));
    assert_eq!(machine.value(&hook_key(tag::SESSION_EXPIRED, 2)), None);
    let again = TimerEvent::SessionEnd(id(2));
    let told = machine.timer(again).unwrap();
    let fire = |due_us| Operation::FireTimer { name: again.name(), due_us };
    machine.one(fire(told.due_us));
    let told = machine.timer(again).unwrap();

    machine.one(command(1, 2, &[repaired]));
    assert_eq!(machine.one(fire(told.due_us)), OperationResult::Fired);
    let body = machine.value(&hook_key(tag::SESSION_EXPIRED, 2)).unwrap();
    assert_eq!(body[0], EndReason::ClosedByClient as u8);
    assert_eq!(machine.timer(again), None);
}

/// Returns a machine in which session 1 has three requests, and the hook for acknowledgements fails.
fn machine_that_fails_at_acknowledgements(level: u32) -> Machine {
    let mut machine = Machine::at_level(level);
    let request = Action::RequestSelf(b"r".to_vec());
    let failing = put(b"hook/4", &script(&[Action::Fail(1)]));
    let actions = [failing, request.clone(), request.clone(), request];
    machine.apply(vec![create(1), command(1, 1, &actions)]);
    machine
}

#[test]
fn failed_hook_for_an_acknowledgement_is_repeated_with_the_newest_one() {
    let mut machine = machine_that_fails_at_acknowledgements(levels::NEWEST);
    let again = TimerEvent::Acknowledgement(id(1));
    let fire = |machine: &mut Machine| {
        let due_us = machine.timer(again).unwrap().due_us;
        machine.one(Operation::FireTimer { name: again.name(), due_us })
    };
    let told = |machine: &Machine| machine.value(&hook_key(tag::REQUEST_ACKNOWLEDGED, 1));
    machine.one(acknowledge(1, 1));
    machine.one(acknowledge(1, 2));
    fire(&mut machine);
    assert_eq!(told(&machine), None);

    // The repeat outlives the session.
    machine.apply(vec![command(1, 2, &[Action::Delete(b"hook/4".to_vec())]), close(1, 1)]);
    assert_eq!(fire(&mut machine), OperationResult::Fired);
    assert_eq!(told(&machine).unwrap(), 2u64.to_le_bytes());
    assert_eq!(machine.timer(again), None);
}

#[test]
fn later_acknowledgement_cancels_the_repeat_of_an_earlier_one() {
    let again = TimerEvent::Acknowledgement(id(1));
    let mut machine = machine_that_fails_at_acknowledgements(levels::NEWEST);
    machine.one(acknowledge(1, 1));
    assert!(machine.timer(again).is_some());
    machine.apply(vec![command(1, 2, &[Action::Delete(b"hook/4".to_vec())]), acknowledge(1, 3)]);
    assert_eq!(machine.timer(again), None);

    let mut older = machine_that_fails_at_acknowledgements(levels::REPEATED_ACKNOWLEDGEMENTS - 1);
    older.one(acknowledge(1, 1));
    assert_eq!(older.timer(again), None);
}

/// Runs commands, hooks and a timer in two entries, and returns their times. The second entry comes from a leader whose
/// clock is behind.
fn times_of_calls(level: u32) -> Vec<u64> {
    let mut machine = Machine::at_level(level);
    let closing = [Action::Close(2), Action::Close(3), set(1, b"t", &[])];
    let first = vec![create(1), create(2), create(3), command(1, 1, &closing)];
    machine.apply_at(9_000_000, first);
    machine.apply_at(8_000_000, vec![fire(b"t", 1), command(1, 2, &[])]);
    let calls = machine.modules.take_calls();
    calls.iter().map(|call| call.time_us() - 9_000_000).collect()
}

#[test]
fn each_command_hook_and_timer_has_a_time_of_its_own() {
    assert_eq!(times_of_calls(levels::NEWEST), [0, 1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(times_of_calls(levels::DISTINCT_TIMES - 1), [0, 0, 0, 0, 0, 0, 1, 1]);
}

#[test]
fn batch_of_messages_leaves_a_microsecond_for_each_handler() {
    let mut machine = Machine::new();
    let messages = [r#"{"name":"a","mark":"","time":0,"body":0}"#; 50].join(",");
    let batch = format!(r#"{{"quorate.deliver":{{"messages":[{messages}]}}}}"#);
    let mut deliver = command(1, 1, &[]);
    let Operation::Command { payload, .. } = &mut deliver else { unreachable!() };
    *payload = batch.into_bytes();
    let duration_us = deliver.duration_us();
    machine.apply(vec![create(1), deliver, command(1, 2, &[])]);
    let calls = machine.modules.take_calls();
    assert_eq!(calls[2].time_us() - calls[1].time_us(), duration_us);
    assert!(duration_us > 50);
}

#[test]
fn timer_can_set_itself_again() {
    let mut machine = Machine::new();
    let again = script(&[set(200, b"t", &[])]);
    let first = Action::SetTimer(100, b"t".to_vec(), again);
    machine.apply(vec![create(1), command(1, 1, &[first])]);
    machine.one(fire(b"t", 100));
    assert_eq!(due(&machine, 1_000), [(200, b"t".to_vec())]);
}

#[test]
fn too_large_timer_is_a_trap() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1)]);
    let long_key = Action::SetTimer(1, vec![0; 257], Vec::new());
    let large = Action::SetTimer(1, b"t".to_vec(), vec![0; (64 << 10) + 1]);
    for (request, action) in [(1, long_key), (2, large)] {
        let result = machine.one(command(1, request, &[action]));
        let trap = quorate_core::result::Response::Trapped(Trap::WriteLimit);
        assert_eq!(result, responded(machine.index, trap));
    }
    let largest = Action::SetTimer(1, vec![0; 256], Vec::new());
    assert_eq!(machine.one(command(1, 3, &[largest])), success(8, b""));
    assert_eq!(machine.one(fire(&[0; 256], 1)), OperationResult::Fired);
}
