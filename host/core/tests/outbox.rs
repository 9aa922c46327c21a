//! Requests to clients, and sessions that do not acknowledge them.

use quorate_core::apply::{ApplyEvent, QuietLimit};
use quorate_core::limits::Limits;
use quorate_core::module_input::tag;
use quorate_core::query;
use quorate_core::result::{EndReason, OperationResult, Refusal};
use quorate_protocol::RequestId;

use crate::support::module::hook_key;
use crate::support::*;

fn acknowledged(up_to: u64) -> OperationResult {
    OperationResult::Acknowledged { up_to: RequestId(up_to) }
}

fn emit(sessions: &[u8], payload: &[u8]) -> Action {
    Action::Request(sessions.to_vec(), payload.to_vec())
}

/// Number of keys with a prefix.
fn count(machine: &Machine, prefix: u8) -> usize {
    let range = machine.state.0.range(vec![prefix]..vec![prefix + 1]);
    range.count()
}

const PAYLOADS: u8 = 0x14;
const SHARED: u8 = 0x16;

#[test]
fn requests_stay_in_the_outbox_until_acknowledged() {
    let mut machine = Machine::new();
    let applied = machine.apply(vec![
        create(1),
        create(2),
        command(1, 1, &[emit(&[1], b"a"), emit(&[2, 1], b"b"), emit(&[9], b"nobody")]),
    ]);
    assert_eq!(machine.outbox(1), [(1, b"a".to_vec()), (2, b"b".to_vec())]);
    assert_eq!(machine.outbox(2), [(1, b"b".to_vec())]);
    let told = [1, 1, 2].map(|session| ApplyEvent::RequestsQueued(id(session)));
    assert_eq!(applied.events, told);
    assert_eq!(count(&machine, PAYLOADS), 2, "the third request has no receiver");
    assert_eq!(machine.one(acknowledge(1, 1)), acknowledged(1));
    assert_eq!(machine.outbox(1), [(2, b"b".to_vec())]);
    machine.one(command(1, 2, &[emit(&[1], b"c")]));
    assert_eq!(machine.outbox(1), [(2, b"b".to_vec()), (3, b"c".to_vec())]);
}

#[test]
fn acknowledgement_covers_all_earlier_requests() {
    let mut machine = Machine::new();
    let requests: Vec<_> = (0..10).map(|n| emit(&[1], &[n])).collect();
    machine.apply(vec![create(1), command(1, 1, &requests)]);
    machine.modules.take_calls();
    let results = machine.results(vec![acknowledge(1, 4), acknowledge(1, 7)]);
    assert_eq!(results, [acknowledged(4), acknowledged(7)]);
    let bodies: Vec<_> = machine.modules.take_calls();
    let bodies: Vec<_> = bodies.iter().map(|call| call.body().to_vec()).collect();
    assert_eq!(bodies, [4_u64.to_le_bytes(), 7_u64.to_le_bytes()]);
    assert_eq!(machine.outbox(1).len(), 3);
}

#[test]
fn repeated_acknowledgement_changes_nothing() {
    let mut machine = Machine::new();
    machine.apply(vec![
        create(1),
        command(1, 1, &[emit(&[1], b"a"), emit(&[1], b"b"), emit(&[1], b"c")]),
        acknowledge(1, 2),
    ]);
    machine.modules.take_calls();
    let before = machine.state_without_meta();
    assert_eq!(machine.one(acknowledge(1, 2)), acknowledged(2));
    assert_eq!(machine.one(acknowledge(1, 1)), acknowledged(1));
    assert_eq!(machine.one(acknowledge(1, 0)), acknowledged(0));
    assert_eq!(machine.state_without_meta(), before);
    assert!(machine.modules.take_calls().is_empty());
}

#[test]
fn future_requests_cannot_be_acknowledged() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), command(1, 1, &[emit(&[1], b"a"), emit(&[1], b"b")])]);
    assert_eq!(machine.one(acknowledge(1, u64::MAX)), acknowledged(2));
    assert!(machine.outbox(1).is_empty());
    let up_to = machine.value(&hook_key(tag::REQUEST_ACKNOWLEDGED, 1)).unwrap();
    assert_eq!(up_to, 2_u64.to_le_bytes());
    machine.one(command(1, 2, &[emit(&[1], b"c")]));
    assert_eq!(machine.outbox(1), [(3, b"c".to_vec())], "a new request is not acknowledged");
}

#[test]
fn failed_hook_does_not_undo_an_acknowledgement() {
    let mut machine = Machine::new();
    let failing = Action::Put(b"hook/4".to_vec(), script(&[Action::Fail(1)]));
    machine.apply(vec![create(1), command(1, 1, &[failing, emit(&[1], b"a")])]);
    let applied = machine.apply(vec![acknowledge(1, 1)]);
    assert_eq!(applied.results, [acknowledged(1)]);
    assert_eq!(applied.stats.hook_failures, 1);
    assert!(machine.outbox(1).is_empty());
    assert_eq!(machine.value(&hook_key(tag::REQUEST_ACKNOWLEDGED, 1)), None);
}

#[test]
fn shared_payload_is_deleted_with_its_last_request() {
    let mut machine = Machine::new();
    let mut operations: Vec<_> = (1..=4).map(create).collect();
    // Session 1 is named twice, and gets one request.
    operations.push(command(1, 1, &[emit(&[1, 2, 3, 4, 1, 9], b"shared")]));
    machine.apply(operations);
    assert_eq!(machine.outbox(1).len(), 1);
    for (gone, payloads, shared) in [(1, 1, 1), (2, 1, 1), (3, 1, 0), (4, 0, 0)] {
        if gone == 2 {
            machine.one(expire(gone, 1));
        } else {
            machine.one(acknowledge(gone, 1));
        }
        assert_eq!(count(&machine, PAYLOADS), payloads, "after {gone}");
        assert_eq!(count(&machine, SHARED), shared, "after {gone}");
    }
}

/// Otherwise a single entry could stop all nodes for minutes.
#[test]
fn entry_ends_only_some_sessions_with_full_outboxes() {
    let mut limits = Limits { outbox_requests_max: 20, ..Limits::default() };
    limits.module.write_bytes_max = 10_000;
    let all: Vec<u8> = (1..10).collect();
    for is_slow in [true, false] {
        let mut machine = Machine::with_limits(limits.clone());
        (0..10).for_each(|session| drop(machine.one(create_any(session))));
        let mut request = 0;
        let mut publish = |machine: &mut Machine| {
            request += 1;
            machine.one(command(0, request, &[emit(&all, b"")]));
        };
        (0..20).for_each(|_| publish(&mut machine));
        let mut left = Vec::new();
        for _ in 0..3 {
            if is_slow {
                publish(&mut machine);
            } else {
                machine.results(all.iter().map(|session| expire(*session, 1)).collect());
            }
            left.push(all.iter().filter(|session| machine.exists(**session)).count());
        }
        assert_eq!(left, if is_slow { [5, 1, 0] } else { [6, 3, 0] });
    }
}

#[test]
fn slow_session_is_closed() {
    let limits = Limits { outbox_requests_max: 2, ..Limits::default() };
    let mut machine = Machine::with_limits(limits);
    let fill = [emit(&[1, 2], b"1"), emit(&[1], b"2")];
    machine.apply(vec![create(1), create(2), create(3), command(3, 1, &fill)]);
    assert!(machine.exists(1), "the outbox is full, but not over its limit");
    machine.modules.take_calls();
    let last = [emit(&[1, 2], b"3"), emit(&[1, 2], b"4"), Action::Say(b"sent".to_vec())];
    let applied = machine.apply(vec![command(3, 2, &last)]);
    assert_eq!(applied.results, [success(6, b"sent")]);
    assert_eq!(applied.stats.limits_hit, [(0, QuietLimit::Outbox)].into());
    let slow = |session| ApplyEvent::SessionEnded(id(session), EndReason::Slow);
    assert_eq!(
        applied.events,
        [ApplyEvent::RequestsQueued(id(2)), slow(1), slow(2)],
        "session 2 had room for one request"
    );
    assert!(!machine.exists(1) && !machine.exists(2) && machine.exists(3));
    let told = machine.value(&hook_key(tag::SESSION_EXPIRED, 1)).unwrap();
    assert_eq!(told[0], EndReason::Slow as u8);
    assert_eq!(count(&machine, PAYLOADS), 0);
}

#[test]
fn bytes_of_the_outbox_are_limited() {
    let limits = Limits { outbox_bytes_max: 2 * 64 + 100, ..Limits::default() };
    let mut machine = Machine::with_limits(limits);
    machine.apply(vec![create(1), create(2), command(1, 1, &[emit(&[2], &[0; 60])])]);
    machine.one(command(1, 2, &[emit(&[2], &[0; 40])]));
    assert!(machine.exists(2), "the outbox is full, but not over its limit");
    machine.one(acknowledge(2, 1));
    machine.one(command(1, 3, &[emit(&[2], &[0; 61])]));
    assert!(!machine.exists(2));
}

#[test]
fn command_that_floods_its_own_session_is_answered() {
    let limits = Limits { outbox_requests_max: 1, ..Limits::default() };
    let mut machine = Machine::with_limits(limits);
    let flood = [emit(&[1], b"1"), emit(&[1], b"2"), emit(&[1], b"3")];
    let results = machine.results(vec![create(1), command(1, 1, &flood), acknowledge(1, 1)]);
    assert_eq!(results[1], success(5, b""));
    assert_eq!(results[2], refused(Refusal::NoSession));
}

#[test]
fn outbox_is_read_in_parts() {
    let mut machine = Machine::new();
    let requests: Vec<_> = (0..10).map(|n| emit(&[1], &[n; 100])).collect();
    machine.apply(vec![create(1), command(1, 1, &requests)]);
    let read = |first, count, bytes_max| {
        let first = RequestId(first);
        let found = query::outbox(&*machine.state, id(1), first, count, bytes_max).unwrap();
        found.iter().map(|request| request.id.0).collect::<Vec<_>>()
    };
    assert_eq!(read(1, 3, usize::MAX), [1, 2, 3]);
    assert_eq!(read(4, 10, 250), [4, 5, 6], "the last request may exceed the limit");
    assert_eq!(read(11, 10, 250), [0; 0]);
    assert_eq!(read(1, 0, 250), [0; 0]);
}
