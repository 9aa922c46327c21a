//! Commands are executed exactly once. Clients rely on the order of the checks.

use std::collections::BTreeSet;

use quorate_core::keys::TimerEvent;
use quorate_core::levels;
use quorate_core::module::Trap;
use quorate_core::result::{OperationResult, Refusal, Response};
use quorate_protocol::{Generation, RequestId};

use crate::support::*;

fn put_and_say(value: &[u8], text: &[u8]) -> Vec<Action> {
    vec![
        Action::Get(b"k".to_vec()),
        Action::Put(b"k".to_vec(), value.to_vec()),
        Action::Say(text.to_vec()),
    ]
}

#[test]
fn repeated_command_gets_the_same_response() {
    let mut machine = Machine::new();
    let first = command(1, 1, &put_and_say(b"a", b"!"));
    let results = machine.results(vec![create(1), first.clone(), first.clone()]);
    assert_eq!(results[1], success(5, b"-!"));
    assert_eq!(results[2], success(5, b"-!"), "in the same entry");
    machine.modules.take_calls();
    let state = machine.state_without_meta();
    for _ in 0..100 {
        assert_eq!(machine.one(first.clone()), success(5, b"-!"), "in a later entry");
    }
    assert!(machine.modules.take_calls().is_empty());
    assert_eq!(machine.state_without_meta(), state);
}

#[test]
fn same_request_id_with_another_payload_is_a_conflict() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), command(1, 1, &put_and_say(b"a", b"!"))]);
    let state = machine.state_without_meta();
    let other = command(1, 1, &put_and_say(b"b", b"!"));
    assert_eq!(machine.one(other), refused(Refusal::Conflict));
    assert_eq!(machine.state_without_meta(), state);
}

#[test]
fn cached_response_is_found_before_the_order_is_checked() {
    let mut machine = Machine::new();
    let first = put_and_say(b"a", b"1");
    machine.apply(vec![create(1), command(1, 1, &first), command(1, 2, &put_and_say(b"b", b"2"))]);
    // The response to 1 is cached, although the next id is 3.
    assert_eq!(machine.one(command(1, 1, &first)), success(5, b"-1"));
    let other = put_and_say(b"c", b"3");
    assert_eq!(machine.one(command(1, 1, &other)), refused(Refusal::Conflict));
    // The generation is checked first.
    let fenced = command_with(1, 9, 1, 0, &first);
    assert_eq!(machine.one(fenced), refused(Refusal::Fenced));
}

#[test]
fn evicted_command_is_never_executed_again() {
    let mut machine = Machine::new();
    machine.apply(vec![create_any(1)]);
    for request in [0, 3, 1, 7] {
        machine.one(command(1, request, &put_and_say(&[request as u8], b"")));
    }
    assert_eq!(machine.progress(1).cached_responses, 4);
    machine.one(command_with(1, 1, 8, 3, &[]));
    assert!(!machine.caches(1, 0) && !machine.caches(1, 1));
    assert!(machine.caches(1, 3) && machine.caches(1, 7) && machine.caches(1, 8));
    assert_eq!(machine.progress(1).lowest_pending, RequestId(3));
    let data = machine.data();
    for request in [0, 1, 2] {
        let again = command(1, request, &put_and_say(b"x", b""));
        assert_eq!(machine.one(again), refused(Refusal::Evicted));
    }
    assert_eq!(machine.data(), data);
    // Ids above the lowest pending one can still be used.
    assert!(matches!(machine.one(command(1, 5, &[])), OperationResult::Responded { .. }));
}

#[test]
fn eviction_works_over_large_gaps_between_ids() {
    let mut machine = Machine::new();
    machine.apply(vec![create_any(1)]);
    for request in [0, 5, 1_000, 1_000_000, u64::MAX - 1] {
        machine.one(command(1, request, &[Action::Say(b"x".to_vec())]));
    }
    machine.one(command_with(1, 1, u64::MAX, 1_000_000, &[]));
    assert_eq!(machine.progress(1).cached_responses, 3);
    assert!(machine.caches(1, 1_000_000) && machine.caches(1, u64::MAX));
    assert_eq!(machine.progress(1).last_executed, RequestId(u64::MAX));
    machine.one(close(1, 1));
    assert!(!machine.caches(1, u64::MAX), "the largest id is deleted too");
}

#[test]
fn responses_from_before_a_level_was_raised_are_found_and_evicted() {
    let mut machine = Machine::at_first_level();
    machine.apply(vec![create(1), create(2)]);
    let say = |text: &[u8]| [Action::Say(text.to_vec())];
    machine.apply(vec![command(1, 1, &say(b"1")), command(1, 2, &say(b"2"))]);
    machine.apply(vec![command(2, 1, &say(b"1"))]);
    machine.one(raise_level(levels::NEWEST));
    machine.apply(vec![command(1, 3, &say(b"3")), command(1, 4, &say(b"4"))]);
    for (request, index, text) in [(1, 6, b"1"), (2, 6, b"2"), (3, 9, b"3"), (4, 9, b"4")] {
        assert_eq!(machine.one(command(1, request, &say(text))), success(index, text));
    }
    machine.one(command_with(1, 1, 5, 4, &[]));
    assert_eq!(machine.progress(1).cached_responses, 2);
    assert!(!machine.caches(1, 2) && !machine.caches(1, 3) && machine.caches(1, 4));
    machine.one(close(1, 1));
    machine.one(close(2, 1));
    assert!(machine.stored_responses().is_empty());
}

#[test]
fn client_with_few_calls_in_flight_writes_the_same_keys_again() {
    for in_flight in 1..=3 {
        let mut machine = Machine::new();
        machine.one(create(1));
        let mut written = BTreeSet::new();
        for request in 1..=20_u64 {
            let lowest_pending = request.saturating_sub(in_flight - 1);
            let call = command_with(1, 1, request, lowest_pending, &[]);
            written.extend(machine.apply(vec![call]).writes.into_keys());
            assert!((lowest_pending.max(1)..=request).all(|pending| machine.caches(1, pending)));
        }
        // Besides the responses, each entry writes the metadata and the progress of the session.
        assert_eq!(written.len() as u64, in_flight + 2);
    }
}

#[test]
fn responses_from_before_the_level_of_slots_are_found_and_evicted() {
    let mut machine = Machine::at_level(levels::RESPONSE_SLOTS - 1);
    let say = |text: &[u8]| [Action::Say(text.to_vec())];
    machine.apply(vec![create(1), command(1, 1, &say(b"1"))]);
    machine.one(raise_level(levels::NEWEST));
    assert_eq!(machine.one(command(1, 1, &say(b"1"))), success(5, b"1"));
    machine.one(command(1, 2, &say(b"2")));
    assert_eq!(machine.one(command(1, 1, &say(b"1"))), success(5, b"1"));
    assert_eq!(machine.one(command(1, 2, &say(b"2"))), success(8, b"2"));
    machine.one(command_with(1, 1, 3, 3, &[]));
    assert_eq!(machine.stored_responses().len(), 1);
}

#[test]
fn lowest_pending_id_never_decreases() {
    let mut machine = Machine::new();
    machine.apply(vec![create_any(1), command_with(1, 1, 4, 99, &[])]);
    assert_eq!(machine.progress(1).lowest_pending, RequestId(4));
    assert!(machine.caches(1, 4));
    machine.one(command_with(1, 1, 9, 2, &[]));
    assert_eq!(machine.progress(1).lowest_pending, RequestId(4));
}

#[test]
fn command_out_of_order_is_refused() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1)]);
    let state = machine.state_without_meta();
    let out_of_order = |expected| refused(Refusal::OutOfOrder { expected: RequestId(expected) });
    assert_eq!(machine.one(command(1, 0, &[])), out_of_order(1));
    assert_eq!(machine.one(command(1, 2, &[])), out_of_order(1));
    assert_eq!(machine.one(void(1, 2)), out_of_order(1));
    assert_eq!(machine.state_without_meta(), state);
    let results = machine.results(vec![command(1, 1, &[]), command(1, 3, &[]), command(1, 2, &[])]);
    assert_eq!(results, [success(9, b""), out_of_order(2), success(9, b"")]);
}

#[test]
fn eviction_is_checked_before_the_order() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), command(1, 1, &[]), command_with(1, 1, 2, 2, &[])]);
    assert_eq!(machine.one(command(1, 1, &[])), refused(Refusal::Evicted));
    assert_eq!(machine.one(void(1, 1)), refused(Refusal::Evicted));
}

#[test]
fn commands_of_an_older_connection_are_refused() {
    let mut machine = Machine::new();
    let results = machine.results(vec![
        create(1),
        command(1, 1, &put_and_say(b"a", b"")),
        continue_session(1),
        command(1, 2, &put_and_say(b"b", b"")),
        command_with(1, 2, 2, 0, &put_and_say(b"c", b"")),
    ]);
    assert_eq!(
        results[2],
        OperationResult::Continued {
            generation: Generation(2),
            last_executed: RequestId(1),
            lowest_pending: RequestId(0),
            timeout_ms: 90_000,
        }
    );
    assert_eq!(results[3], refused(Refusal::Fenced));
    assert_eq!(results[4], success(5, b"a"));
    assert_eq!(machine.value(b"k").unwrap(), b"c");
    for old in [acknowledge(1, 1), close(1, 1), void(1, 3)] {
        assert_eq!(machine.one(old), refused(Refusal::Fenced));
    }
    assert!(machine.exists(1));
}

#[test]
fn voided_command_is_never_executed() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1)]);
    machine.modules.take_calls();
    let voided = responded(6, Response::Void);
    assert_eq!(machine.one(void(1, 1)), voided);
    assert_eq!(machine.one(void(1, 1)), voided);
    let late = command(1, 1, &put_and_say(b"a", b""));
    assert_eq!(machine.one(late), voided, "the command arrives later");
    assert!(machine.modules.take_calls().is_empty());
    assert_eq!(machine.one(command(1, 2, &[])), success(9, b""));
}

#[test]
fn voiding_an_executed_command_returns_its_response() {
    let mut machine = Machine::new();
    let results =
        machine.results(vec![create(1), command(1, 1, &put_and_say(b"a", b"done")), void(1, 1)]);
    assert_eq!(results[2], success(5, b"-done"));
    assert_eq!(machine.value(b"k").unwrap(), b"a");
}

#[test]
fn failed_command_changes_nothing() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), create(2)]);
    let effects = [
        Action::Put(b"k".to_vec(), b"v".to_vec()),
        Action::Request(vec![1, 2], b"hello".to_vec()),
        Action::SetTimer(9, b"t".to_vec(), Vec::new()),
        Action::Close(2),
    ];
    let failing = |last: Action| [&effects[..], &[Action::Say(b"why".to_vec()), last]].concat();
    let data = machine.data();
    let error = Response::ApplicationError { code: 7, payload: b"why".to_vec() };
    let fail = command(1, 1, &failing(Action::Fail(7)));
    assert_eq!(machine.one(fail.clone()), responded(6, error.clone()));
    assert_eq!(machine.one(fail), responded(6, error));
    let trap = command(1, 2, &failing(Action::Trap(Trap::Panicked)));
    let trapped = responded(8, Response::Trapped(Trap::Panicked));
    assert_eq!(machine.one(trap.clone()), trapped);
    assert_eq!(machine.one(trap), trapped);
    assert_eq!(machine.data(), data);
    assert!(machine.outbox(1).is_empty() && machine.outbox(2).is_empty());
    assert!(machine.timer(TimerEvent::Module(b"t")).is_none() && machine.exists(2));
    assert_eq!(machine.progress(1).last_executed, RequestId(2));
}

#[test]
fn operation_sees_earlier_writes_of_its_entry() {
    let mut machine = Machine::new();
    let results = machine.results(vec![
        create(1),
        create(2),
        command(1, 1, &put_and_say(b"a", b"")),
        command(2, 1, &[Action::Put(b"k".to_vec(), b"lost".to_vec()), Action::Fail(1)]),
        command(1, 2, &put_and_say(b"b", b"")),
        command(2, 2, &[Action::Delete(b"k".to_vec())]),
        command(1, 3, &put_and_say(b"c", b"")),
    ]);
    assert_eq!(results[4], success(5, b"a"));
    assert_eq!(results[6], success(5, b"-"));
    assert_eq!(machine.value(b"k").unwrap(), b"c");
}

#[test]
fn command_without_a_session_is_refused() {
    let mut machine = Machine::new();
    let state = machine.state_without_meta();
    for operation in
        [command(1, 1, &[]), void(1, 1), acknowledge(1, 1), close(1, 1), continue_session(1)]
    {
        assert_eq!(machine.one(operation), refused(Refusal::NoSession));
    }
    assert_eq!(machine.state_without_meta(), state);
}

#[test]
fn every_call_has_its_own_seed() {
    let run = || {
        let mut machine = Machine::new();
        machine.apply(vec![create(1), create(2), command(1, 1, &[]), command(2, 1, &[])]);
        machine.apply(vec![command(1, 2, &[])]);
        machine.modules.take_calls()
    };
    let calls = run();
    let mut seeds: Vec<_> = calls.iter().map(|call| call.seed().to_vec()).collect();
    seeds.sort();
    seeds.dedup();
    assert_eq!(seeds.len(), 5);
    assert_eq!(calls, run());
}
