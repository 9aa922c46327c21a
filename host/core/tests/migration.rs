//! Migrations with several steps.

use std::sync::Arc;

use quorate_core::entry::Operation;
use quorate_core::limits::Limits;
use quorate_core::module::{Export, Trap};
use quorate_core::module_input::tag;
use quorate_core::query;
use quorate_core::records::{MigrationDirection, MigrationPhase, NotActivated};
use quorate_core::result::{EndReason, OperationResult, Refusal, Response};
use quorate_core::state::{Order, StateView, Value, Visit};

use crate::support::memory::{self, InMemoryState};
use crate::support::*;

mod failing;
mod random;

/// A module with state version 2, and a migration with these steps.
fn second(script: &[Vec<Action>]) -> Code {
    let mut code = Code::new("2.0.0", 2);
    code.manifest.migrates_from = vec![1];
    code.manifest.migrates_down_to = vec![1];
    code.migrate = steps(script);
    code
}

const BOTH: [MigrationDirection; 2] = [MigrationDirection::Up, MigrationDirection::Down];

/// A migration from one module to another.
struct Upgrade {
    from: Code,
    to: Code,
}

impl Upgrade {
    fn new(direction: MigrationDirection, script: &[Vec<Action>]) -> Self {
        let first = Machine::first_module();
        match direction {
            MigrationDirection::Up => Self { from: first, to: second(script) },
            MigrationDirection::Down => {
                let mut from = second(&[vec![]]);
                from.migrate_down = steps(script);
                Self { from, to: first }
            }
            MigrationDirection::Prepare => Self {
                from: first,
                to: Code { prepare: Some(steps(script)), ..Code::new("1.1.0", 1) },
            },
        }
    }

    /// Activates the old module.
    #[track_caller]
    fn prepare(&self, machine: &mut Machine) {
        let (first, hash) = (Machine::first_module(), self.from.hash());
        if self.from != first {
            machine.apply(chunks(&self.from));
            let activated = machine.one(activate(Some(&first), &self.from));
            assert_eq!(activated, OperationResult::Activated { hash });
        }
    }

    /// Runs the first step.
    #[track_caller]
    fn begin(&self, machine: &mut Machine) {
        machine.apply(chunks(&self.to));
        machine.modules.take_calls();
        let began = machine.one(activate(Some(&self.from), &self.to));
        assert_eq!(began, stepped(1));
    }
}

fn three_steps() -> Vec<Vec<Action>> {
    vec![
        vec![put(b"a", b"2"), put(b"new", b"2")],
        vec![Action::Delete(b"b".to_vec()), put(b"a", b"3")],
        vec![put(b"c", b"2"), Action::Delete(b"new".to_vec())],
    ]
}

/// A machine with data, two sessions with a request each, and a timer.
fn in_use() -> Machine {
    let mut machine = Machine::new();
    let actions = [
        put(b"a", b"1"),
        put(b"b", b"1"),
        put(b"c", b"1"),
        Action::Request(vec![1, 2], b"r".to_vec()),
        Action::SetTimer(9, b"t".to_vec(), Vec::new()),
    ];
    machine.apply(vec![create(1), create(2), command(1, 1, &actions)]);
    machine
}

fn stepped(next: u32) -> OperationResult {
    OperationResult::Stepped { next: Some(next) }
}

fn step(number: u32) -> Operation {
    Operation::MigrationStep { number }
}

/// Runs the first step of the migration to `code`.
#[track_caller]
fn begin(machine: &mut Machine, code: &Code) {
    let upgrade = Upgrade { from: Machine::first_module(), to: code.clone() };
    upgrade.begin(machine);
}

/// Runs the remaining steps. Returns their results.
fn finish(machine: &mut Machine) -> Vec<OperationResult> {
    let mut results = Vec::new();
    while let Some(number) = machine.next_step() {
        results.push(machine.one(step(number)));
        assert!(results.len() < 1000, "the migration does not end: {results:?}");
    }
    results
}

fn phase(machine: &Machine) -> Option<MigrationPhase> {
    let migration = query::migration(&*machine.state).unwrap();
    migration.map(|migration| migration.phase)
}

fn active_version(machine: &Machine) -> String {
    let active = query::active_module(&*machine.state).unwrap();
    active.unwrap().manifest.version
}

/// Returns the state without the record that every entry changes, and without stored modules.
fn comparable_state(machine: &Machine) -> InMemoryState {
    let mut state = machine.state_without_meta();
    state.0.retain(|key, _| !matches!(key[0], 0x30 | 0x31));
    state
}

#[test]
fn last_step_activates_the_module() {
    let mut machine = in_use();
    let code = second(&three_steps());
    begin(&mut machine, &code);
    assert_eq!(machine.value(b"a").unwrap(), b"2");
    assert_eq!(active_version(&machine), "1.0.0");
    assert_eq!(machine.one(step(1)), stepped(2));
    assert_eq!(machine.value(b"b"), None);
    let hash = code.hash();
    assert_eq!(machine.one(step(2)), OperationResult::Activated { hash });
    let active = query::active_module(&*machine.state).unwrap().unwrap();
    assert_eq!((active.hash, active.index), (hash, machine.index));
    let calls = machine.modules.take_calls();
    let called: Vec<_> = calls.iter().map(|call| (call.module, call.tag())).collect();
    let tags = [tag::MIGRATE, tag::MIGRATE_STEP, tag::MIGRATE_STEP];
    assert_eq!(called, tags.map(|tag| (hash, tag)));
    assert!(calls.iter().all(|call| call.export == Export::Migrate));
    assert_eq!(calls[1].body(), b"\x01\0\0\0\x02\0\0\0\x01\0\0\0\x02\0\0\0\x01\x01argument");
    // Commands are executed while the undo values are being deleted.
    assert_eq!(phase(&machine), Some(MigrationPhase::DeletingUndoValues));
    let get = [Action::Get(b"a".to_vec())];
    assert_eq!(machine.one(command(1, 2, &get)), success(machine.index, b"3"));
    assert_eq!(finish(&mut machine), [OperationResult::Stepped { next: None }]);
    let data = [(&b"a"[..], &b"3"[..]), (b"c", b"2")];
    let found = machine.data();
    assert!(data.iter().all(|(key, value)| found[*key] == *value));
    assert!(!found.contains_key(&b"new"[..]) && !found.contains_key(&b"b"[..]));
}

#[test]
fn migration_refuses_commands_and_new_sessions() {
    let mut machine = in_use();
    begin(&mut machine, &second(&three_steps()));
    let before = machine.state_without_meta();
    let migrating = refused(Refusal::Migrating);
    let out_of_order = refused(Refusal::OutOfOrder { expected: quorate_protocol::RequestId(2) });
    for (operation, result) in [
        (command(1, 2, &[]), migrating.clone()),
        (command(1, 3, &[]), out_of_order),
        (command_with(1, 9, 2, 0, &[]), refused(Refusal::Fenced)),
        (create(3), migrating.clone()),
        (fire(b"t", 9), migrating.clone()),
        (fire(b"t", 8), refused(Refusal::Superseded)),
        (Operation::SetLimits(Limits::default()), migrating),
        (step(0), refused(Refusal::Superseded)),
        (step(2), refused(Refusal::Superseded)),
    ] {
        assert_eq!(machine.one(operation.clone()), result, "{operation:?}");
        assert_eq!(machine.state_without_meta(), before, "{operation:?}");
    }
    // Operations that do not need the module still work.
    let cached = machine.one(command(1, 1, &[]));
    assert_eq!(cached, refused(Refusal::Conflict));
    assert_eq!(machine.one(void(1, 2)), responded(machine.index, Response::Void));
    let continued = machine.one(continue_session(2));
    assert!(matches!(continued, OperationResult::Continued { .. }));
}

#[test]
fn new_module_gets_deferred_events_in_order() {
    let mut machine = in_use();
    let code = second(&[
        vec![put(b"a", b"2")],
        vec![put(b"hook/3", &script(&[Action::Get(b"a".to_vec())]))],
    ]);
    begin(&mut machine, &code);
    machine.modules.take_calls();
    let acknowledged = machine.one(acknowledge(1, 1));
    assert!(matches!(acknowledged, OperationResult::Acknowledged { .. }));
    let ended = machine.results(vec![expire(1, 1), close(2, 1)]);
    let reasons = [EndReason::Expired, EndReason::ClosedByClient];
    assert_eq!(ended, reasons.map(OperationResult::Ended));
    assert!(!machine.exists(1) && !machine.exists(2));
    assert_eq!(machine.modules.take_calls(), []);
    let hash = code.hash();
    assert_eq!(machine.one(step(1)), OperationResult::Activated { hash });
    let calls = machine.modules.take_calls();
    assert!(calls.iter().all(|call| call.module == hash));
    let told: Vec<_> =
        calls[1..].iter().map(|call| (call.tag(), call.session().unwrap()[0])).collect();
    let expected =
        [(tag::REQUEST_ACKNOWLEDGED, 1), (tag::SESSION_EXPIRED, 1), (tag::SESSION_EXPIRED, 2)];
    assert_eq!(told, expected);
    let seeds: std::collections::BTreeSet<_> = calls.iter().map(|call| call.seed()).collect();
    assert_eq!(seeds.len(), calls.len(), "each call has its own seed");
    assert_eq!(machine.one(fire(b"t", 9)), OperationResult::Fired);
}

#[test]
fn deferred_acknowledgements_of_a_session_are_merged() {
    let mut machine = in_use();
    let again = [Action::Request(vec![1, 2], b"again".to_vec())];
    machine.one(command(1, 2, &again));
    begin(&mut machine, &second(&three_steps()));
    machine.apply(vec![acknowledge(1, 1), acknowledge(2, 1), acknowledge(1, 2)]);
    machine.apply(vec![acknowledge(2, 2)]);
    machine.modules.take_calls();
    finish(&mut machine);
    let calls = machine.modules.take_calls();
    let told: Vec<_> = calls
        .iter()
        .filter(|call| call.tag() == tag::REQUEST_ACKNOWLEDGED)
        .map(|call| (call.session().unwrap()[0], call.body().to_vec()))
        .collect();
    let up_to = 2_u64.to_le_bytes().to_vec();
    assert_eq!(told, [(1, up_to.clone()), (2, up_to)]);
}

#[test]
fn deferred_events_can_take_several_entries() {
    let mut limits = Limits::default();
    limits.module.fuel_per_command = 100;
    let mut machine = Machine::with_limits(limits);
    let hook = put(b"hook/3", &script(&[Action::Burn(90)]));
    machine.apply(vec![create(1), command(1, 1, &[hook])]);
    machine.apply((2..12).map(create).collect());
    begin(&mut machine, &second(&[vec![put(b"a", b"2")], vec![]]));
    machine.apply((2..6).map(|session| expire(session, 1)).collect());
    machine.apply((6..12).map(|session| expire(session, 1)).collect());
    machine.modules.take_calls();
    let hash = second(&[vec![put(b"a", b"2")], vec![]]).hash();
    assert_eq!(machine.one(step(1)), OperationResult::Activated { hash });
    assert_eq!(phase(&machine), Some(MigrationPhase::DeliveringEvents));
    // Commands are refused until all events are delivered.
    assert_eq!(machine.one(command(1, 2, &[])), refused(Refusal::Migrating));
    let results = finish(&mut machine);
    assert!(results.len() >= 2, "{results:?}");
    let calls = machine.modules.take_calls();
    let told: Vec<_> = calls[1..].iter().map(|call| call.session().unwrap()[0]).collect();
    assert_eq!(told, (2..12).collect::<Vec<_>>());
}

/// The migration changes 10 000 keys, too many to undo them in one entry.
#[test]
fn undo_of_a_large_migration_takes_several_entries() {
    let keys = |from: u32, to: u32, value: &[u8]| -> Vec<Action> {
        let key = |n: u32| format!("key/{n:06}").into_bytes();
        (from..to).map(|n| put(&key(n), value)).collect()
    };
    for (fails, phase_of_steps) in
        [(true, MigrationPhase::Undoing), (false, MigrationPhase::DeletingUndoValues)]
    {
        let mut machine = in_use();
        machine.one(command(1, 2, &keys(0, 9000, b"old")));
        let before = comparable_state(&machine);
        let data = machine.data();
        let mut script = vec![
            keys(0, 5000, b"new"),
            keys(4000, 10_000, b"newer"),
            vec![Action::Delete(b"key/000001".to_vec())],
            vec![],
        ];
        if fails {
            script[3].push(Action::Fail(1));
        }
        begin(&mut machine, &second(&script));
        let mut entries = 0;
        while let Some(number) = machine.next_step() {
            entries += u32::from(phase(&machine) == Some(phase_of_steps));
            machine.one(step(number));
            if phase(&machine).is_some_and(|phase| phase != MigrationPhase::DeletingUndoValues) {
                assert_eq!(machine.visible_data(), data, "after step {number}");
            }
        }
        assert_eq!(entries, 3);
        if fails {
            assert_eq!(comparable_state(&machine), before);
        } else {
            assert_eq!(machine.value(b"key/009999").unwrap(), b"newer");
        }
    }
}

/// The migration fills `index`, which was empty. It also empties `old`, and fills that again.
#[test]
fn collection_that_was_empty_is_undone_without_undo_values() {
    let entries = |from: u32, to: u32| -> Vec<Action> {
        (from..to).map(|n| put(format!("index\0{n:06}").as_bytes(), b"")).collect()
    };
    for fails in [true, false] {
        let mut machine = in_use();
        machine.one(command(1, 2, &[put(b"old\0a", b"1"), put(b"index", b"1")]));
        let before = comparable_state(&machine);
        let data = machine.data();
        let script = [
            entries(0, 5000),
            vec![Action::Delete(b"old\0a".to_vec()), Action::Delete(b"index\x00000007".to_vec())],
            [entries(4000, 9000), vec![put(b"old\0b", b"2")]].concat(),
            if fails { vec![Action::Fail(1)] } else { vec![] },
        ];
        begin(&mut machine, &second(&script));
        while let Some(number) = machine.next_step() {
            if phase(&machine) != Some(MigrationPhase::DeletingUndoValues) {
                assert_eq!(machine.visible_data(), data, "before step {number}");
            }
            let undo_values = machine.state.0.keys().filter(|key| key[0] == 0x50);
            assert!(undo_values.count() <= 2, "only `old` has undo values");
            machine.one(step(number));
        }
        if fails {
            assert_eq!(comparable_state(&machine), before);
        } else {
            assert_eq!(machine.data().len(), data.len() + 8999);
        }
    }
}

/// A migration lists at most 100 collections that were empty.
#[test]
fn further_empty_collections_get_undo_values() {
    let fill = |key: &str| -> Vec<Action> {
        (0..130).map(|n| put(format!("map-{n:03}\0{key}").as_bytes(), b"1")).collect()
    };
    let mut machine = in_use();
    let before = comparable_state(&machine);
    let data = machine.data();
    begin(&mut machine, &second(&[fill("a"), fill("b"), vec![Action::Fail(1)]]));
    let mut most_undo_values = 0;
    while let Some(number) = machine.next_step() {
        assert_eq!(machine.visible_data(), data, "before step {number}");
        let undo_values = machine.state.0.keys().filter(|key| key[0] == 0x50);
        most_undo_values = most_undo_values.max(undo_values.count());
        machine.one(step(number));
    }
    assert_eq!(most_undo_values, 2 * 30);
    assert_eq!(comparable_state(&machine), before);
}

#[test]
fn queries_see_the_data_before_the_migration() {
    let mut machine = in_use();
    let before = machine.data();
    begin(&mut machine, &second(&three_steps()));
    for _ in 0..2 {
        let visible = query::visible_state(Arc::clone(&machine.state) as _).unwrap();
        let bounds: [&[u8]; 6] = [b"", b"a", b"aa", b"c", b"new", b"z"];
        for key in bounds {
            let stored = [&[0x40], key].concat();
            let found = visible.get(&stored).unwrap().map(|value| value.to_vec());
            assert_eq!(found, before.get(key).cloned());
        }
        for (start, end) in bounds.iter().zip(&bounds[1..]).chain([(&bounds[0], &bounds[5])]) {
            for (order, limit) in [
                (Order::Ascending, 1),
                (Order::Ascending, 9),
                (Order::Descending, 2),
                (Order::Descending, 9),
            ] {
                let range = before.range(start.to_vec()..end.to_vec());
                let mut expected: Vec<_> = range.map(|(k, v)| (k.clone(), v.clone())).collect();
                if order == Order::Descending {
                    expected.reverse();
                }
                expected.truncate(limit);
                assert_eq!(scanned(&*visible, start, end, order, limit), expected);
            }
        }
        machine.one(step(1));
    }
}

fn scanned(
    state: &dyn StateView,
    start: &[u8],
    end: &[u8],
    order: Order,
    limit: usize,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    let (start, end) = ([&[0x40], start].concat(), [&[0x40], end].concat());
    let mut visit = |key: &[u8], value: &Value| {
        found.push((key[1..].to_vec(), value.to_vec()));
        if found.len() < limit { Visit::More } else { Visit::Stop }
    };
    state.scan(&start, Some(&end), order, &mut visit).unwrap();
    found
}

#[test]
fn second_activation_is_refused_during_a_migration() {
    let mut machine = in_use();
    let first = Machine::first_module();
    let code = second(&three_steps());
    let other = Code::new("1.0.1", 1);
    machine.apply(chunks(&other));
    begin(&mut machine, &code);
    let mut middle = 0;
    loop {
        let before = machine.state_without_meta();
        let is_forward = phase(&machine) == Some(MigrationPhase::Forward);
        let expected = if is_forward { &first } else { &code };
        for coming in [&other, &code] {
            let result = machine.one(activate(Some(expected), coming));
            assert_eq!(result, refused(Refusal::Superseded));
        }
        let wrong = machine.one(activate(None, &other));
        assert_eq!(wrong, OperationResult::NotActivated(NotActivated::NotExpected));
        let remove = Operation::RemoveModule { hash: code.hash() };
        assert_eq!(machine.one(remove), refused(Refusal::Superseded));
        assert_eq!(machine.state_without_meta(), before);
        middle += 1;
        let Some(number) = machine.next_step() else {
            panic!("the migration has ended");
        };
        machine.one(step(number));
        if machine.next_step().is_none() {
            break;
        }
    }
    assert_eq!(middle, 3, "two steps, and one that deletes the undo values");
    assert_eq!(active_version(&machine), "2.0.0");
}

#[test]
fn only_the_last_step_can_have_effects() {
    for effect in [
        Action::Request(vec![1], b"lost".to_vec()),
        Action::SetTimer(1, b"lost".to_vec(), Vec::new()),
        Action::CancelTimer(b"t".to_vec()),
        Action::Close(1),
    ] {
        let mut machine = in_use();
        let before = comparable_state(&machine);
        let failed = NotActivated::Failed(Response::Trapped(Trap::NotAllowed));
        let mut script = three_steps();
        script[1].push(effect);
        begin(&mut machine, &second(&script));
        assert_eq!(machine.one(step(1)), OperationResult::NotActivated(failed));
        finish(&mut machine);
        assert_eq!(comparable_state(&machine), before);
    }
    let mut machine = in_use();
    let mut script = three_steps();
    script[2].extend([Action::Close(2), Action::Request(vec![1], b"done".to_vec())]);
    let code = second(&script);
    begin(&mut machine, &code);
    machine.modules.take_calls();
    finish(&mut machine);
    assert!(!machine.exists(2));
    assert_eq!(machine.outbox(1)[1].1, b"done");
    let calls = machine.modules.take_calls();
    let last = calls.last().unwrap();
    assert_eq!((last.module, last.tag()), (code.hash(), tag::SESSION_EXPIRED));
}

#[test]
fn active_module_migrates_down_in_steps() {
    let mut machine = in_use();
    let mut code = second(&[vec![]]);
    code.migrate_down = steps(&[vec![put(b"a", b"down")], vec![put(b"b", b"down")]]);
    machine.apply(chunks(&code));
    let first = Machine::first_module();
    let hash = code.hash();
    assert_eq!(machine.one(activate(Some(&first), &code)), OperationResult::Activated { hash });
    machine.modules.take_calls();
    assert_eq!(machine.one(activate(Some(&code), &first)), stepped(1));
    let hash = first.hash();
    assert_eq!(machine.one(step(1)), OperationResult::Activated { hash });
    let calls = machine.modules.take_calls();
    assert!(
        calls.iter().all(|call| (call.module, call.export) == (code.hash(), Export::MigrateDown))
    );
    assert_eq!(calls[1].body()[..8], [2, 0, 0, 0, 1, 0, 0, 0]);
    assert_eq!(machine.value(b"b").unwrap(), b"down");
}

#[test]
fn restarted_node_continues_the_migration() {
    let cases = BOTH.map(|direction| (0..4).map(move |restart| (direction, restart)));
    for (direction, restart) in cases.into_iter().flatten() {
        let upgrade = Upgrade::new(direction, &three_steps());
        let mut machine = in_use();
        upgrade.prepare(&mut machine);
        upgrade.begin(&mut machine);
        let mut other = machine.clone();
        for at in 0.. {
            if at == restart {
                // The node restarts, or gets a snapshot. Only the state is left.
                other.state = memory::from_bytes(&memory::to_bytes(&other.state)).into();
                other.modules = Default::default();
            }
            let Some(number) = machine.next_step() else {
                break;
            };
            machine.one(step(number));
            other.apply_bytes(machine.log.last().unwrap().clone());
        }
        assert_eq!(machine.state, other.state);
        assert_eq!(active_version(&other), upgrade.to.manifest.version);
        assert_eq!(other.value(b"a").unwrap(), b"3");
    }
}

#[test]
fn only_migrations_can_have_steps() {
    let mut machine = Machine::default();
    let mut code = Machine::first_module();
    code.init = Some(vec![Action::NextStep(b"cursor".to_vec())]);
    machine.apply(chunks(&code));
    let failed = NotActivated::Failed(Response::Trapped(Trap::BadOutcome));
    let result = machine.one(activate(None, &code));
    assert_eq!(result, OperationResult::NotActivated(failed));
}

#[test]
fn size_of_the_cursor_is_limited() {
    for (bytes, is_taken) in [(4096, true), (4097, false)] {
        let mut machine = in_use();
        let code = second(&[vec![put(b"a", b"2"), Action::NextStep(vec![7; bytes])]]);
        machine.apply(chunks(&code));
        let first = Machine::first_module();
        let result = machine.one(activate(Some(&first), &code));
        let failed = NotActivated::Failed(Response::Trapped(Trap::ResponseLimit));
        let expected = if is_taken { stepped(1) } else { OperationResult::NotActivated(failed) };
        assert_eq!(result, expected);
    }
}
