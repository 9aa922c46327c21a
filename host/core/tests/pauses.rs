//! Paused commands are refused without breaking the rules of sessions, sequences and idempotency keys.

use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::function::{FunctionKind, FunctionName};
use quorate_core::keys::TimerEvent;
use quorate_core::pauses::{PAUSED, PAUSED_MESSAGE, Pauses};
use quorate_core::records::Record as _;
use quorate_core::result::{OperationResult, Response};
use quorate_protocol::v2::SequencePosition;

use crate::keyed_commands::{header, keyed};
use crate::support::*;

pub(crate) fn pause(name: &str, operator: &str) -> Operation {
    Operation::Pause {
        function: FunctionName::new(FunctionKind::Timer, name),
        operator: operator.to_owned(),
    }
}

pub(crate) fn resume(name: &str) -> Operation {
    Operation::Resume { function: FunctionName::new(FunctionKind::Timer, name) }
}

fn while_paused(machine: &mut Machine, command: Operation) -> OperationResult {
    machine.results(vec![Operation::RefuseAsPaused, command]).remove(1)
}

fn paused_at(index: u64) -> OperationResult {
    responded(index, Response::ApplicationError { code: PAUSED, payload: PAUSED_MESSAGE.into() })
}

#[test]
fn repeated_pause_keeps_its_first_operator_and_a_resume_ends_only_its_own() {
    let mut machine = Machine::new();
    machine.results(vec![pause("a", "ann"), pause("b", "ann"), pause("a", "bob"), resume("b")]);
    let Pauses(pauses) = Pauses::read(&*machine.state).unwrap();
    let listed: Vec<_> =
        pauses.iter().map(|pause| format!("{} {}", pause.function, pause.operator)).collect();
    assert_eq!(listed, ["timer a ann"]);
}

#[test]
fn paused_command_of_a_session_has_a_final_answer_and_the_next_one_runs() {
    let mut machine = Machine::new();
    machine.one(create(1));
    let write = || command(1, 1, &[put(b"k", b"v")]);
    let refusal = while_paused(&mut machine, write());
    assert_eq!(refusal, paused_at(machine.index));
    assert_eq!(machine.one(write()), refusal);
    assert_eq!(machine.value(b"k"), None);
    let results =
        machine.results(vec![Operation::RefuseAsPaused, command(1, 2, &[]), command(1, 3, &[])]);
    assert_eq!(results[1..], [paused_at(machine.index), success(machine.index, b"")]);
}

#[test]
fn pause_neither_uses_up_an_idempotency_key_nor_hides_a_stored_response() {
    let mut machine = Machine::new();
    let write = || keyed(header(1), &[put(b"k", b"v")]);
    assert_eq!(while_paused(&mut machine, write()), OperationResult::Paused);
    assert_eq!(machine.value(b"k"), None);
    let answer = machine.one(write());
    assert_eq!(answer, success(machine.index, b""));
    assert_eq!(while_paused(&mut machine, write()), answer);
}

#[test]
fn paused_command_advances_its_sequence_and_its_repeat_is_refused_alike_after_the_resume() {
    for has_key in [false, true] {
        let mut machine = Machine::new();
        let with_key = |number: u8, key: u8| {
            let after = Some(u64::from(number) - 1);
            let position = SequencePosition {
                sequence: [9; 16],
                number: number.into(),
                lowest_pending: 1,
                after,
                has_key,
            };
            keyed(
                KeyedCommandHeader { position: Some(position), ..header(key) },
                &[put(&[key], b"v")],
            )
        };
        let numbered = |number| with_key(number, number);
        let refusal = while_paused(&mut machine, numbered(1));
        assert_eq!(while_paused(&mut machine, numbered(1)), refusal);
        let results = machine.results(vec![numbered(1), numbered(2), numbered(1)]);
        assert_eq!([&results[0], &results[2]], [&refusal; 2]);
        assert_eq!(machine.value(&[1]), None);
        assert!(machine.value(&[2]).is_some());
        // The idempotency key is still free for a new call.
        machine.one(with_key(3, 1));
        assert!(machine.value(&[1]).is_some());
    }
}

#[test]
fn timers_are_named_without_their_keys() {
    for (key, expected) in [
        ("holds\0ann", "timer holds"),
        ("напоминания\0", "timer напоминания"),
        ("quorate:schedule daily digest 29000000", "timer daily digest"),
        ("\0background\0users", "background rows"),
        ("\0session-end\0x", "hook session-end"),
        ("remind ann", "timer (other)"),
        ("a\nb\0", "timer (other)"),
    ] {
        let event = TimerEvent::Module(key.as_bytes()).name();
        assert_eq!(FunctionName::of_timer(&event).to_string(), expected);
    }
}

#[test]
fn encodings_never_change() {
    assert_eq!(pause("a", "b").to_bytes(), b"\x1d\x03\0\0\0\x01a\0\0\0\x01b");
    assert_eq!(resume("a").to_bytes(), b"\x1e\x03\0\0\0\x01a");
    assert_eq!(Operation::RefuseAsPaused.to_bytes(), [31]);
}
