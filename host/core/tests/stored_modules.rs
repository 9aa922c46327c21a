//! Stored modules, the history of activations, and reinstallations.

use std::sync::Arc;

use quorate_core::context::MODULE_DATA;
use quorate_core::entry::{CHUNK_BYTES_MAX, DataPolicy, Operation};
use quorate_core::keys::TimerEvent;
use quorate_core::limits::Limits;
use quorate_core::module::{Export, Trap};
use quorate_core::query;
use quorate_core::records::{ActivationKind, MigrationDirection, NotActivated};
use quorate_core::result::{OperationResult, Refusal, Response};
use quorate_core::{keys, stored_modules};

use crate::support::*;

fn another(init: &[Action]) -> Code {
    let mut code = Code::new("0.1.0", 7);
    code.manifest.name = "another".to_owned();
    code.init = Some(init.to_vec());
    code
}

fn reinstall(expected: &Code, code: &Code) -> Operation {
    Operation::Reinstall {
        expected: expected.hash(),
        hash: code.hash(),
        data_policy: DataPolicy::Delete,
        argument: b"argument".to_vec(),
    }
}

/// A reinstallation that must not delete data.
fn reinstall_if_empty(expected: &Code, code: &Code) -> Operation {
    Operation::Reinstall {
        expected: expected.hash(),
        hash: code.hash(),
        data_policy: DataPolicy::RequireEmpty,
        argument: Vec::new(),
    }
}

#[test]
fn activations_are_remembered() {
    let mut machine = Machine::new();
    let (first, second) = (Machine::first_module(), Code::new("1.0.1", 1));
    machine.apply(chunks(&second));
    machine.one(activate(Some(&first), &second));
    let index = machine.index;
    // A refused activation is not remembered.
    machine.one(activate(Some(&first), &second));
    let known = stored_modules::activations(&*machine.state).unwrap();
    let [(_, installed), (changed_at, changed)] = &known[..] else {
        panic!("{known:?}");
    };
    assert_eq!((installed.kind, installed.replaced), (ActivationKind::Install, None));
    assert_eq!((*changed_at, changed.kind), (index, ActivationKind::Change));
    assert_eq!(changed.hash, second.hash());
    assert_eq!(changed.replaced, Some(first.hash()));
    assert_eq!(changed.manifest, second.manifest);
    assert_eq!(changed.time_us, Machine::time_us(index));
    assert_eq!(stored_modules::previously_active_module(&known), Some(first.hash()));
    assert_eq!(stored_modules::previously_active_module(&known[..1]), None);
}

#[test]
fn only_the_newest_activation_gets_the_mark_of_a_deployment() {
    let mut machine = Machine::new();
    let (first, second) = (Machine::first_module(), Code::new("1.0.1", 1));
    machine.apply(chunks(&second));
    machine.one(activate(Some(&first), &second));
    let index = machine.index;
    for (module, is_marked) in [(&first, false), (&second, true)] {
        machine.one(Operation::MarkDeployment { hash: module.hash() });
        assert_eq!(stored_modules::has_deployment_mark(&*machine.state, index).unwrap(), is_marked);
    }
}

#[test]
fn oldest_activations_are_forgotten() {
    let mut machine = Machine::new();
    let codes = [Machine::first_module(), Code::new("1.0.1", 1)];
    machine.apply(chunks(&codes[1]));
    for n in 0..stored_modules::ACTIVATIONS_MAX + 5 {
        let (current, next) = (&codes[n % 2], &codes[(n + 1) % 2]);
        machine.one(activate(Some(current), next));
    }
    let known = stored_modules::activations(&*machine.state).unwrap();
    assert_eq!(known.len(), stored_modules::ACTIVATIONS_MAX);
    assert_eq!(known.last().unwrap().0, machine.index);
    let first = machine.index + 1 - stored_modules::ACTIVATIONS_MAX as u64;
    assert_eq!(known[0].0, first);
}

#[test]
fn activation_is_remembered_while_a_request_of_its_module_waits() {
    let mut machine = Machine::in_use();
    let codes = [Machine::first_module(), Code::new("1.0.1", 1)];
    machine.apply(chunks(&codes[1]));
    let known = |machine: &Machine| stored_modules::activations(&*machine.state).unwrap();
    let sender = known(&machine).remove(0);
    for n in 0..stored_modules::ACTIVATIONS_MAX + 2 {
        machine.one(activate(Some(&codes[n % 2]), &codes[(n + 1) % 2]));
    }
    assert_eq!(known(&machine)[0], sender);
    let senders = stored_modules::senders_of_waiting_requests(&*machine.state).unwrap();
    assert_eq!(Vec::from_iter(senders), [sender]);

    machine.one(acknowledge(1, 1));
    machine.one(activate(Some(&codes[0]), &codes[1]));
    assert_eq!(known(&machine).len(), stored_modules::ACTIVATIONS_MAX);
}

#[test]
fn reinstallation_deletes_data_timers_and_sessions_with_requests() {
    let mut machine = Machine::in_use();
    machine.apply(vec![create(2), command(2, 1, &[])]);
    let first = Machine::first_module();
    let code = another(&[put(b"made", b"1"), Action::SetTimer(5, b"n".to_vec(), Vec::new())]);
    machine.apply(chunks(&code));
    machine.modules.take_calls();
    let activated = OperationResult::Activated { hash: code.hash() };
    assert_eq!(machine.one(reinstall(&first, &code)), activated);
    assert_eq!(
        machine.data(),
        [(b"made".to_vec(), b"1".to_vec()), (b"seen/2/2".to_vec(), vec![0; 4])].into()
    );
    let timers = query::due_timers(&*machine.state, u64::MAX - 1, 9).unwrap();
    assert_eq!(timers.len(), 1, "the timer of the new module");
    assert_eq!(timers[0].name, TimerEvent::Module(b"n").name());
    let calls = machine.modules.take_calls();
    assert!(calls.iter().all(|call| call.module == code.hash()), "the old module is not called");
    assert_eq!((calls[0].module, calls[0].export), (code.hash(), Export::Init));
    assert_eq!(calls[0].body(), b"argument");
    assert!(!machine.exists(1), "a request of the old module went to this session");
    let progress = query::session(&*machine.state, id(2)).unwrap().unwrap().1;
    assert_eq!(progress.cached_responses, 1);
    let known = stored_modules::activations(&*machine.state).unwrap();
    assert_eq!(known.last().unwrap().1.kind, ActivationKind::Reinstall);
    machine.one(command(2, 2, &[put(b"k", b"new")]));
    assert_eq!(machine.modules.take_calls()[0].module, code.hash());
}

#[test]
fn failed_reinstallation_changes_nothing() {
    let mut machine = Machine::in_use();
    let first = Machine::first_module();
    let code = another(&[put(b"made", b"1"), Action::Trap(Trap::Wasm)]);
    machine.apply(chunks(&code));
    let before = machine.state_without_meta();
    let failed = NotActivated::Failed(Response::Trapped(Trap::Wasm));
    let result = machine.one(reinstall(&first, &code));
    assert_eq!(result, OperationResult::NotActivated(failed));
    assert_eq!(machine.state_without_meta(), before);
    assert_eq!(machine.value(b"k").unwrap(), b"v");
}

#[test]
fn reinstallation_requires_the_expected_module() {
    let mut machine = Machine::in_use();
    let first = Machine::first_module();
    let code = another(&[]);
    machine.apply(chunks(&code));
    let before = machine.state_without_meta();
    let not_expected = OperationResult::NotActivated(NotActivated::NotExpected);
    assert_eq!(machine.one(reinstall(&code, &code)), not_expected);
    assert_eq!(machine.state_without_meta(), before);
    machine.one(reinstall(&first, &code));
    assert_eq!(machine.one(reinstall(&first, &code)), not_expected);
}

#[test]
fn reinstallation_keeps_data_that_was_written_meanwhile() {
    let mut machine = Machine::in_use();
    let first = Machine::first_module();
    let code = another(&[]);
    machine.apply(chunks(&code));
    let before = machine.state_without_meta();
    let not_empty = OperationResult::NotActivated(NotActivated::NotEmpty);
    assert_eq!(machine.one(reinstall_if_empty(&first, &code)), not_empty);
    assert_eq!(machine.state_without_meta(), before);
    // Timers count as data.
    let deletions: Vec<_> = machine.data().into_keys().map(Action::Delete).collect();
    machine.one(command(1, 2, &deletions));
    assert!(machine.data().is_empty());
    assert_eq!(machine.one(reinstall_if_empty(&first, &code)), not_empty);
    let (start, end) = keys::timers();
    let timers = start..end;
    Arc::make_mut(&mut machine.state).0.retain(|key, _| !timers.contains(key));
    let activated = OperationResult::Activated { hash: code.hash() };
    assert_eq!(machine.one(reinstall_if_empty(&first, &code)), activated);
}

#[test]
fn reinstallation_refuses_to_delete_too_much_data() {
    let mut machine = Machine::in_use();
    let first = Machine::first_module();
    let code = another(&[]);
    machine.apply(chunks(&code));
    let keys_max = stored_modules::REINSTALL_KEYS_MAX;
    let state = Arc::make_mut(&mut machine.state);
    // A timer has two records. With all these keys, the data exceeds the limit by one.
    let existing = Machine::in_use().data().len() as u64 + 2;
    for n in 0..=keys_max - existing {
        let key = [&[MODULE_DATA, b'n'][..], &n.to_be_bytes()].concat();
        state.0.insert(key, [].into());
    }
    let before = machine.state_without_meta();
    let too_large = OperationResult::NotActivated(NotActivated::DataTooLarge { keys_max });
    assert_eq!(machine.one(reinstall(&first, &code)), too_large);
    assert_eq!(machine.state_without_meta(), before);
    machine.one(command(1, 2, &[Action::Delete(b"k".to_vec())]));
    let activated = OperationResult::Activated { hash: code.hash() };
    assert_eq!(machine.one(reinstall(&first, &code)), activated);
    assert!(machine.data().is_empty());
}

#[test]
fn total_size_of_stored_modules_is_limited() {
    let mut limits = Limits::default();
    let chunks_max = (stored_modules::MODULES_BYTES_MAX / CHUNK_BYTES_MAX as u64) as usize;
    limits.module.module_bytes_max = stored_modules::MODULES_BYTES_MAX / 4;
    let bytes_max = limits.module.module_bytes_max;
    let mut machine = Machine::with_limits(limits);
    // Only the last chunk arrives, but the whole module counts.
    let announce = |n: u8, total: usize| Operation::ModuleChunk {
        hash: quorate_core::module::ModuleHash([n; 32]),
        number: total as u32 - 1,
        total: total as u32,
        bytes: vec![n],
    };
    let quarter = chunks_max / 4;
    for n in 1..=3 {
        assert_eq!(machine.one(announce(n, quarter)), OperationResult::Stored);
    }
    // The active module has one chunk too.
    let too_large = refused(Refusal::TooLarge { bytes_max });
    assert_eq!(machine.one(announce(4, quarter)), too_large);
    assert_eq!(machine.one(announce(4, quarter - 1)), OperationResult::Stored);
    assert_eq!(machine.one(announce(5, 1)), too_large);
    let kept = stored_modules::modules(&*machine.state).unwrap();
    assert_eq!(kept.len(), 5);
    let missing = stored_modules::missing_chunks(&*machine.state, kept[0].0, 3).unwrap();
    assert!(missing.len() >= 2, "{missing:?}");
}

#[test]
fn code_is_complete_with_its_last_chunk() {
    let mut machine = Machine::new();
    let mut code = Code::new("2.0.0", 2);
    code.padding = 2 * CHUNK_BYTES_MAX;
    let pieces = chunks(&code);
    let whole = code.to_bytes();
    assert_eq!(stored_modules::chunks(&whole).len(), pieces.len());
    for (number, piece) in pieces.into_iter().enumerate() {
        assert_eq!(stored_modules::code(&*machine.state, code.hash()).unwrap(), None);
        let missing = stored_modules::missing_chunks(&*machine.state, code.hash(), 3).unwrap();
        assert_eq!(missing, (number as u32..3).collect::<Vec<_>>());
        machine.apply(vec![piece]);
    }
    assert_eq!(stored_modules::code(&*machine.state, code.hash()).unwrap(), Some(whole));
}

#[test]
fn new_module_migrates_if_both_modules_can() {
    let manifest = |state_version, from: &[u32], down: &[u32]| {
        let mut manifest = Code::new("1.0.0", state_version).manifest;
        manifest.migrates_from = from.to_vec();
        manifest.migrates_down_to = down.to_vec();
        manifest
    };
    let one = manifest(1, &[], &[]);
    assert_eq!(MigrationDirection::between(&one, &manifest(1, &[], &[])), Ok(None));
    assert_eq!(
        MigrationDirection::between(&one, &manifest(2, &[1], &[])),
        Ok(Some(MigrationDirection::Up))
    );
    assert_eq!(
        MigrationDirection::between(&manifest(2, &[1], &[1]), &one),
        Ok(Some(MigrationDirection::Down))
    );
    // Both modules can migrate.
    assert_eq!(
        MigrationDirection::between(&manifest(2, &[], &[1]), &manifest(1, &[2], &[])),
        Ok(Some(MigrationDirection::Up))
    );
    let none = NotActivated::NoMigration { from: 2, to: 1 };
    assert_eq!(MigrationDirection::between(&manifest(2, &[1], &[]), &one), Err(none));
    let mut other = one.clone();
    other.name = "other".to_owned();
    assert_eq!(MigrationDirection::between(&one, &other), Err(NotActivated::OtherName));
}
