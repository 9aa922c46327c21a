//! Migrations that fail or are aborted. Their changes are undone.

use quorate_core::apply::{Skip, SkipScope};
use quorate_core::module::Trap;
use quorate_core::module_input::tag;
use quorate_core::query;
use quorate_core::records::{MigrationPhase, NotActivated};
use quorate_core::result::{OperationResult, Refusal, Response};

use super::{
    BOTH, Upgrade, active_version, begin, comparable_state, finish, in_use, phase, second, step,
    stepped, three_steps,
};
use crate::support::module::hook_key;
use crate::support::*;

#[test]
fn failed_step_restores_the_state() {
    let ends = [
        (Action::Trap(Trap::Wasm), Response::Trapped(Trap::Wasm)),
        (Action::Trap(Trap::Panicked), Response::Trapped(Trap::Panicked)),
        (Action::Burn(5_000_000_000), Response::Trapped(Trap::OutOfFuel)),
        (Action::SayZeros(2 << 20), Response::Trapped(Trap::ResponseLimit)),
        (Action::Fail(3), Response::ApplicationError { code: 3, payload: Vec::new() }),
    ];
    let cases = BOTH.map(|direction| ends.iter().map(move |end| (direction, end)));
    for (direction, (end, response)) in cases.into_iter().flatten() {
        // Only the last step has a response that can be too large.
        let first = match end {
            Action::SayZeros(_) => 2,
            _ => 1,
        };
        for failing in first..3 {
            let mut script = three_steps();
            script[failing].push(end.clone());
            let upgrade = Upgrade::new(direction, &script);
            let mut machine = in_use();
            upgrade.prepare(&mut machine);
            let before = comparable_state(&machine);
            upgrade.begin(&mut machine);
            let results = finish(&mut machine);
            let failed = OperationResult::NotActivated(NotActivated::Failed(response.clone()));
            assert_eq!(results[failing - 1], failed);
            assert_eq!(results.len(), failing + 1, "{results:?}");
            assert_eq!(comparable_state(&machine), before);
            assert_eq!(active_version(&machine), upgrade.from.manifest.version);
            machine.modules.take_calls();
            let next = machine.one(command(1, 2, &[Action::Get(b"a".to_vec())]));
            assert_eq!(next, success(machine.index, b"1"));
            let served_by = machine.modules.take_calls()[0].module;
            assert_eq!(served_by, upgrade.from.hash());
        }
    }
}

#[test]
fn old_module_gets_deferred_events_after_a_failure() {
    for direction in BOTH {
        let mut script = three_steps();
        script[2].push(Action::Trap(Trap::Wasm));
        let upgrade = Upgrade::new(direction, &script);
        let mut machine = in_use();
        upgrade.prepare(&mut machine);
        upgrade.begin(&mut machine);
        machine.one(expire(2, 1));
        machine.one(step(1));
        machine.one(step(2));
        machine.modules.take_calls();
        finish(&mut machine);
        let calls = machine.modules.take_calls();
        assert_eq!(calls.len(), 1);
        assert_eq!(calls[0].module, upgrade.from.hash());
        assert!(machine.value(&hook_key(tag::SESSION_EXPIRED, 2)).is_some());
    }
}

#[test]
fn activating_the_old_module_aborts_the_migration() {
    let mut machine = in_use();
    let before = comparable_state(&machine);
    let first = Machine::first_module();
    begin(&mut machine, &second(&three_steps()));
    machine.one(step(1));
    assert_eq!(machine.one(activate(Some(&first), &first)), stepped(3));
    assert_eq!(phase(&machine), Some(MigrationPhase::Undoing));
    let again = machine.one(activate(Some(&first), &first));
    assert_eq!(again, refused(Refusal::Superseded));
    assert_eq!(finish(&mut machine), [OperationResult::Stepped { next: None }]);
    assert_eq!(comparable_state(&machine), before);
    // The migration has ended, so there is nothing to abort.
    let late = machine.one(activate(Some(&first), &first));
    assert_eq!(late, refused(Refusal::Superseded));
    assert_eq!(comparable_state(&machine), before);
    // The migration can start again.
    let code = second(&three_steps());
    let began = machine.one(activate(Some(&first), &code));
    assert_eq!(began, stepped(1));
    let hash = code.hash();
    assert!(finish(&mut machine).contains(&OperationResult::Activated { hash }));
}

#[test]
fn failed_first_step_changes_nothing() {
    let many: Vec<_> = (0..65_537_u32).map(|n| put(&n.to_be_bytes(), b"")).collect();
    for (script, trap) in [
        (vec![vec![Action::Close(1)], vec![]], Trap::NotAllowed),
        (vec![many, vec![]], Trap::WriteLimit),
    ] {
        let mut machine = in_use();
        let code = second(&script);
        machine.apply(chunks(&code));
        let before = machine.state_without_meta();
        let failed = NotActivated::Failed(Response::Trapped(trap));
        let result = machine.one(activate(Some(&Machine::first_module()), &code));
        assert_eq!(result, OperationResult::NotActivated(failed));
        assert_eq!(machine.state_without_meta(), before);
    }
}

#[test]
fn step_with_too_many_undo_bytes_fails() {
    let mut machine = in_use();
    let large = |n: u32| vec![n as u8];
    for first in [0, 12, 24] {
        let zeros = (first..first + 12).map(|n| Action::PutZeros(large(n), 1 << 20));
        let request = u64::from(2 + first / 12);
        machine.one(command(1, request, &zeros.collect::<Vec<_>>()));
    }
    let before = comparable_state(&machine);
    let delete = |count| (0..count).map(|n| Action::Delete(large(n))).collect();
    let code = second(&[vec![put(b"a", b"2")], delete(33), vec![]]);
    begin(&mut machine, &code);
    let failed = NotActivated::Failed(Response::Trapped(Trap::WriteLimit));
    assert_eq!(machine.one(step(1)), OperationResult::NotActivated(failed));
    let undone = finish(&mut machine);
    assert_eq!(undone.len(), 1);
    assert_eq!(comparable_state(&machine), before);
}

#[test]
fn skipped_step_aborts_the_migration() {
    let mut machine = in_use();
    let before = comparable_state(&machine);
    let mut script = three_steps();
    script[1].push(Action::Panic);
    begin(&mut machine, &second(&script));
    let poisoned = machine.next_entry(vec![step(1)]);
    let fault = machine.try_apply(poisoned.clone(), &[]).unwrap_err();
    assert!(fault.poison.is_some());
    let skip = Skip { position: 0, scope: SkipScope::Module };
    machine.modules.take_calls();
    let applied = machine.try_apply(poisoned, &[skip]).unwrap();
    let failed = NotActivated::Failed(Response::Trapped(Trap::Skipped));
    assert_eq!(applied.results, [OperationResult::NotActivated(failed)]);
    finish(&mut machine);
    assert_eq!(machine.modules.take_calls(), []);
    assert_eq!(comparable_state(&machine), before);
}

#[test]
fn number_of_steps_is_limited() {
    let mut machine = in_use();
    let before = comparable_state(&machine);
    begin(&mut machine, &second(&three_steps()));
    let mut state = (*machine.state).clone();
    let mut migration = query::migration(&state).unwrap().unwrap();
    migration.number = 1 << 20;
    let bytes = quorate_core::records::Record::to_bytes(&migration);
    state.0.insert(vec![0x0a], bytes.into());
    machine.state = state.into();
    let failed = NotActivated::Failed(Response::Trapped(Trap::OutOfFuel));
    assert_eq!(machine.one(step(1 << 20)), OperationResult::NotActivated(failed));
    finish(&mut machine);
    assert_eq!(comparable_state(&machine), before);
}
