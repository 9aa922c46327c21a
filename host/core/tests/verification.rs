//! A migration that names invariants waits with its converted data, until the leader continues or aborts it.

use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::module_input::tag;
use quorate_core::query;
use quorate_core::records::{MigrationPhase, Record as _};
use quorate_core::result::{OperationResult, Refusal};

use crate::support::*;

/// Returns three modules that write `k`, set the timer `new`, and ask for the sessions. The first converts the data in
/// one entry, and the second in two. The third has the timer only in its preparation, as a row upgrade does.
fn modules() -> [Code; 3] {
    let write = put(b"k", b"converted");
    let timer = Action::SetTimer(7, b"new".to_vec(), Vec::new());
    let asks = Action::Say(vec![1]);
    let module = |migrate: Vec<Action>, prepare: &[Vec<Action>]| {
        let mut code = Code::new("2.0.0", 2);
        code.manifest.migrates_from = vec![1];
        code.migrate = migrate;
        code.prepare = Some(steps(prepare));
        code
    };
    [
        module(vec![write.clone(), timer.clone()], &[vec![asks.clone()]]),
        module(vec![write.clone(), timer.clone()], &[vec![put(b"index", b"")], vec![asks.clone()]]),
        module(Vec::new(), &[vec![write, timer, asks]]),
    ]
}

/// Runs the steps of the migration to the stored module `code`, up to its verification.
fn convert(machine: &mut Machine, code: &Code) {
    machine.one(Operation::ActivateVerified {
        expected: Machine::first_module().hash(),
        hash: code.hash(),
        argument: b"argument".to_vec(),
        description: None,
        invariants: vec!["sum".to_owned()],
    });
    while query::migration(&*machine.state).unwrap().unwrap().phase != MigrationPhase::Verifying {
        step(machine);
    }
}

fn step(machine: &mut Machine) -> OperationResult {
    let number = machine.next_step().unwrap();
    machine.one(Operation::MigrationStep { number })
}

#[test]
fn converted_data_waits_for_the_next_step() {
    for code in modules() {
        let mut machine = Machine::in_use();
        machine.apply(chunks(&code));
        convert(&mut machine, &code);
        assert_eq!(query::migration_invariants(&*machine.state).unwrap(), ["sum"]);
        assert_eq!(machine.value(b"k").unwrap(), b"converted");
        assert_eq!(machine.visible_data()[&b"k"[..]], b"v");
        assert!(machine.timer(TimerEvent::Module(b"new")).is_none());
        assert_eq!(machine.one(command(1, 2, &[])), refused(Refusal::Migrating));

        machine.modules.take_calls();
        assert_eq!(step(&mut machine), OperationResult::Activated { hash: code.hash() });
        let tags: Vec<_> = machine.modules.take_calls().iter().map(|call| call.tag()).collect();
        assert_eq!(tags, [tag::SESSION_EXISTS]);
        assert_eq!(machine.visible_data()[&b"k"[..]], b"converted");
        assert_eq!(machine.timer(TimerEvent::Module(b"new")).unwrap().due_us, 7);
    }
}

#[test]
fn abort_undoes_the_last_step_too() {
    let active = Machine::first_module();
    for code in modules() {
        let mut machine = Machine::in_use();
        machine.apply(chunks(&code));
        let before = machine.state_without_meta();
        convert(&mut machine, &code);
        machine.one(activate(Some(&active), &active));
        while machine.next_step().is_some() {
            step(&mut machine);
        }
        assert_eq!(machine.state_without_meta(), before);
    }
}

#[test]
fn encodings_never_change() {
    let hash = Machine::first_module().hash();
    let operation = Operation::ActivateVerified {
        expected: hash,
        hash,
        argument: b"a".to_vec(),
        description: Some(Vec::new()),
        invariants: vec!["i".to_owned()],
    };
    let fields = b"\0\0\0\x01a\x01\0\0\0\0\0\0\0\x01\0\0\0\x01i";
    let bytes = [&[37][..], &hash.0, &hash.0, fields].concat();
    assert_eq!(operation.to_bytes(), bytes);
    assert_eq!(Operation::from_bytes(&bytes), Ok(operation));
    assert_eq!(MigrationPhase::Verifying.to_bytes(), [5]);
}
