//! Operations that make nodes panic, and how they are skipped.
//!
//! Such an operation is *poison*. An operator can skip it with one of two scopes: only its calls of the module, or the
//! whole operation.
//!
//! A `Machine` applies entries to a state in memory, and its module runs the `Action`s in each command. The first entry
//! of a test has index 5. `create(1)` creates session 1, and `command(1, 2, ..)` is the command of this session with
//! the request id 2.

use quorate_core::apply::{Skip, SkipScope};
use quorate_core::keys::TimerEvent;
use quorate_core::module::Trap;
use quorate_core::records::NotActivated;
use quorate_core::result::{EndReason, OperationResult, Refusal, Response};
use quorate_core::state::Poison;

use crate::support::*;

fn put(key: &[u8]) -> Action {
    Action::Put(key.to_vec(), b"1".to_vec())
}

fn skip(position: u32, scope: SkipScope) -> Skip {
    Skip { position, scope }
}

fn skipped() -> Response {
    Response::Trapped(Trap::Skipped)
}

/// A machine, and an entry whose second operation makes the node panic.
fn poisoned() -> (Machine, Vec<u8>) {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), create(2), create(3)]);
    let entry = machine.next_entry(vec![
        command(1, 1, &[put(b"a")]),
        command(2, 1, &[put(b"b"), Action::Panic]),
        command(3, 1, &[put(b"c")]),
    ]);
    (machine, entry)
}

#[test]
fn fault_names_the_operation_that_panicked() {
    let (mut machine, entry) = poisoned();
    let before = machine.state.clone();
    let fault = machine.try_apply(entry.clone(), &[]).unwrap_err();
    let poison = Poison { index: 6, position: 1, entry: *blake3::hash(&entry).as_bytes() };
    assert_eq!(fault.poison, Some(poison));
    assert_eq!(fault.message, "applying 6:1 (entry:operation) panicked: the engine is broken");
    assert_eq!(machine.state, before);
}

#[test]
fn fault_names_the_operation_that_the_engine_cannot_run() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1)]);
    let entry = machine.next_entry(vec![command(1, 1, &[Action::OverflowNativeStack])]);
    let fault = machine.try_apply(entry.clone(), &[]).unwrap_err();
    assert_eq!(fault.message, "applying 6:0 (entry:operation) failed: no stack is left");
    assert!(fault.needs_operator && fault.poison.is_some());
    let applied = machine.try_apply(entry, &[skip(0, SkipScope::Module)]).unwrap();
    assert_eq!(applied.results, [OperationResult::Responded { index: 6, response: skipped() }]);
}

#[test]
fn skipped_command_gets_a_final_response() {
    let (mut machine, entry) = poisoned();
    let skips = [skip(1, SkipScope::Module)];
    let applied = machine.try_apply(entry, &skips).unwrap();
    let responded = |response| OperationResult::Responded { index: 6, response };
    let done = Response::Success(Vec::new());
    assert_eq!(applied.results, [responded(done.clone()), responded(skipped()), responded(done)]);
    assert_eq!(machine.value(b"a").unwrap(), b"1");
    assert_eq!(machine.value(b"b"), None);
    assert_eq!(machine.value(b"c").unwrap(), b"1");
    // The client gets the same response again, and the session can continue.
    let again = machine.one(command(2, 1, &[put(b"b"), Action::Panic]));
    assert_eq!(again, responded(skipped()));
    // `one` applies an entry with a single operation. So the repeat was entry 7, and this is entry 8.
    let next = machine.one(command(2, 2, &[put(b"b")]));
    assert!(matches!(next, OperationResult::Responded { index: 8, .. }));
    assert_eq!(machine.value(b"b").unwrap(), b"1");
}

#[test]
fn skips_are_part_of_the_hash() {
    // Each entry updates a rolling hash, by which nodes notice that they have applied their logs differently.
    let (machine, entry) = poisoned();
    let hash = |skips: &[Skip]| {
        let mut machine = machine.clone();
        let applied = machine.try_apply(entry.clone(), skips).unwrap();
        (applied.hash, machine.state_without_meta())
    };
    let (module, _) = hash(&[skip(1, SkipScope::Module)]);
    let (operation, _) = hash(&[skip(1, SkipScope::Operation)]);
    assert_ne!(module, operation);
    // Nodes with the same skips have the same hash.
    assert_eq!(hash(&[skip(1, SkipScope::Module)]).0, module);
    let (more, _) = hash(&[skip(1, SkipScope::Module), skip(2, SkipScope::Module)]);
    assert_ne!(more, module);

    // A consistency check calls no module, so this skip leaves the data as it is. It still changes the hash.
    // The two empty bounds make it check all keys.
    let check = machine.next_entry(vec![consistency_check(b"", b"")]);
    let (mut with, mut without) = (machine.clone(), machine.clone());
    let skips = [skip(0, SkipScope::Module)];
    let with_hash = with.try_apply(check.clone(), &skips).unwrap().hash;
    let without_hash = without.try_apply(check, &[]).unwrap().hash;
    // The meta record holds the hash, so leave it out when comparing the data.
    assert_eq!(with.state_without_meta(), without.state_without_meta());
    assert_ne!(with_hash, without_hash);
}

#[test]
fn skipping_a_whole_operation_changes_nothing() {
    let (mut machine, entry) = poisoned();
    let before = machine.progress(2);
    let skips = [skip(1, SkipScope::Operation)];
    let applied = machine.try_apply(entry, &skips).unwrap();
    assert_eq!(applied.results[1], refused(Refusal::Skipped));
    // Session 2 has not advanced, and has no stored response to its request 1.
    assert_eq!(machine.progress(2), before);
    assert!(!machine.caches(2, 1));
}

#[test]
fn core_records_skipped_operations() {
    let mut machine = Machine::new();
    let timer = Action::SetTimer(5, b"t".to_vec(), script(&[Action::Panic]));
    // The test module runs the script under this key when a session ends, which is a call with tag 3.
    let hook = Action::Put(b"hook/3".to_vec(), script(&[Action::Panic]));
    machine.apply(vec![create(1), command(1, 1, &[timer, hook])]);

    // The timer must not fire again, because the node would panic again.
    let entry = machine.next_entry(vec![fire(b"t", 5)]);
    let fault = machine.try_apply(entry.clone(), &[]).unwrap_err();
    assert_eq!(fault.poison.map(|poison| poison.position), Some(0));
    let skips = [skip(0, SkipScope::Module)];
    let applied = machine.try_apply(entry, &skips).unwrap();
    assert_eq!(applied.results, [OperationResult::Fired]);
    assert!(machine.timer(TimerEvent::Module(b"t")).is_none());

    // Session 1 expires in its first generation (connection). With the skip, it ends without its hook.
    let entry = machine.next_entry(vec![expire(1, 1)]);
    assert!(machine.try_apply(entry.clone(), &[]).is_err());
    let applied = machine.try_apply(entry, &skips).unwrap();
    assert_eq!(applied.results, [OperationResult::Ended(EndReason::Expired)]);
    assert!(!machine.exists(1));
    assert_eq!(applied.stats.hook_failures, 1);
}

#[test]
fn skipped_activation_keeps_the_active_module() {
    let mut machine = Machine::new();
    let first = Machine::first_module();
    let mut next = Code::new("2.0.0", 2);
    next.manifest.migrates_from = vec![1];
    next.migrate = vec![Action::Panic];
    machine.apply(chunks(&next));
    let entry = machine.next_entry(vec![activate(Some(&first), &next)]);
    assert!(machine.try_apply(entry.clone(), &[]).is_err());
    let skips = [skip(0, SkipScope::Module)];
    let applied = machine.try_apply(entry, &skips).unwrap();
    let why = NotActivated::Failed(skipped());
    assert_eq!(applied.results, [OperationResult::NotActivated(why)]);
    // Forget the calls so far, and create a session to see which module is called next.
    machine.modules.take_calls();
    machine.apply(vec![create(1)]);
    let calls = machine.modules.take_calls();
    assert_eq!(calls[0].module, first.hash());
}

#[test]
fn skipping_a_missing_operation_is_a_fault() {
    let (mut machine, entry) = poisoned();
    let before = machine.state.clone();
    let outside = [skip(3, SkipScope::Module)];
    let fault = machine.try_apply(entry.clone(), &outside).unwrap_err();
    assert_eq!(fault.message, "cannot skip 6:3: the entry has 3 operations");
    assert_eq!(fault.poison, None);
    let twice = [skip(1, SkipScope::Module), skip(1, SkipScope::Operation)];
    assert!(machine.try_apply(entry, &twice).is_err());
    assert_eq!(machine.state, before);
}
