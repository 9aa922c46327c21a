//! Modules are uploaded, activated, migrated and removed.

use std::slice;

use quorate_core::codec::DecodeError;
use quorate_core::entry::{CHUNK_BYTES_MAX, DataPolicy, Entry, Operation};
use quorate_core::levels;
use quorate_core::limits::Limits;
use quorate_core::module::{Export, Trap};
use quorate_core::module_input::tag;
use quorate_core::query;
use quorate_core::records::{FeatureLevels, MigrationDirection, NotActivated};
use quorate_core::result::{OperationResult, Refusal, Response};
use quorate_core::stored_modules;

use crate::support::module::hook_key;
use crate::support::*;

fn activated(code: &Code) -> OperationResult {
    OperationResult::Activated { hash: code.hash() }
}

/// Stores a module, and replaces the first one by it.
fn upgrade(machine: &mut Machine, code: &Code) -> OperationResult {
    machine.apply(chunks(code));
    machine.modules.take_calls();
    machine.one(activate(Some(&Machine::first_module()), code))
}

/// A module with state version 2, and this migration.
fn second(migrate: &[Action]) -> Code {
    let mut code = Code::new("2.0.0", 2);
    code.manifest.migrates_from = vec![1];
    code.manifest.migrates_down_to = vec![1];
    code.migrate = migrate.to_vec();
    code.migrate_down = vec![put(b"shape", b"1")];
    code
}

#[track_caller]
fn assert_active(machine: &Machine, code: &Code) {
    let active = query::active_module(&*machine.state).unwrap().unwrap();
    assert_eq!((active.hash, active.manifest), (code.hash(), code.manifest.clone()));
}

#[test]
fn install_runs_init_with_its_argument() {
    let mut machine = Machine::default();
    let mut code = Machine::first_module();
    code.init = Some(vec![put(b"made", b"1")]);
    machine.apply(chunks(&code));
    assert_eq!(machine.one(activate(None, &code)), activated(&code));
    assert_eq!(machine.value(b"made").unwrap(), b"1");
    let calls = machine.modules.take_calls();
    assert_eq!((calls[0].export, calls[0].tag()), (Export::Init, tag::INIT));
    assert_eq!(calls[0].body(), b"argument");
    assert_active(&machine, &code);
}

#[test]
fn init_is_optional() {
    let mut machine = Machine::default();
    let code = Machine::first_module();
    assert!(code.init.is_none());
    machine.apply(chunks(&code));
    let applied = machine.apply(vec![activate(None, &code)]);
    assert_eq!(applied.results, [activated(&code)]);
    assert_eq!(applied.stats.traps, []);
    assert_active(&machine, &code);
}

#[test]
fn failed_init_changes_nothing() {
    let mut machine = Machine::default();
    let mut code = Machine::first_module();
    code.init = Some(vec![put(b"made", b"1"), Action::Trap(Trap::OutOfFuel)]);
    machine.apply(chunks(&code));
    let before = machine.state_without_meta();
    let failed = NotActivated::Failed(Response::Trapped(Trap::OutOfFuel));
    let result = machine.one(activate(None, &code));
    assert_eq!(result, OperationResult::NotActivated(failed));
    assert_eq!(machine.state_without_meta(), before);
    assert!(query::active_module(&*machine.state).unwrap().is_none());
}

#[test]
fn same_state_version_needs_no_migration() {
    let mut machine = Machine::in_use();
    let data = machine.data();
    let patched = Code::new("1.0.1", 1);
    assert_eq!(upgrade(&mut machine, &patched), activated(&patched));
    assert!(machine.modules.take_calls().is_empty());
    assert_active(&machine, &patched);
    assert_eq!(machine.data(), data);
    machine.one(command(1, 2, &[]));
    assert_eq!(machine.modules.take_calls()[0].module, patched.hash());
    let first = Machine::first_module();
    assert_eq!(machine.one(activate(Some(&patched), &first)), activated(&first));
}

#[test]
fn upgrade_and_rollback_migrate_the_data() {
    let mut machine = Machine::in_use();
    let code = second(&[put(b"shape", b"2"), Action::Delete(b"k".to_vec())]);
    assert_eq!(upgrade(&mut machine, &code), activated(&code));
    assert_eq!(machine.value(b"shape").unwrap(), b"2");
    assert_eq!(machine.value(b"k"), None);
    let calls = machine.modules.take_calls();
    assert_eq!(calls.len(), 1, "the old module is not called");
    assert_eq!((calls[0].module, calls[0].export), (code.hash(), Export::Migrate));
    assert_eq!(calls[0].body(), b"\x01\0\0\0\x02\0\0\0argument");
    // The old module does not know the newer data, so the newer module migrates it.
    let first = Machine::first_module();
    assert_eq!(machine.one(activate(Some(&code), &first)), activated(&first));
    let calls = machine.modules.take_calls();
    assert_eq!((calls[0].module, calls[0].export), (code.hash(), Export::MigrateDown));
    assert_eq!(calls[0].body(), b"\x02\0\0\0\x01\0\0\0argument");
    assert_eq!(machine.value(b"shape").unwrap(), b"1");
    assert_active(&machine, &first);
}

#[test]
fn failed_migration_changes_nothing() {
    let ruin = [
        put(b"k", b"other"),
        Action::Close(1),
        Action::CancelTimer(b"t".to_vec()),
        Action::Request(vec![1], b"lost".to_vec()),
    ];
    let ends = [
        (Action::Trap(Trap::Wasm), Response::Trapped(Trap::Wasm)),
        (Action::Trap(Trap::Panicked), Response::Trapped(Trap::Panicked)),
        (Action::Burn(5_000_000_000), Response::Trapped(Trap::OutOfFuel)),
        (Action::SayZeros(2 << 20), Response::Trapped(Trap::ResponseLimit)),
        (Action::Fail(3), Response::ApplicationError { code: 3, payload: Vec::new() }),
    ];
    let all = [MigrationDirection::Up, MigrationDirection::Down, MigrationDirection::Prepare];
    let cases = all.map(|direction| ends.iter().map(move |end| (direction, end)));
    for (direction, (end, response)) in cases.into_iter().flatten() {
        let migrate = [&ruin[..], slice::from_ref(end)].concat();
        let (mut machine, active, next) = before_migration(direction, &migrate);
        let before = machine.state_without_meta();
        machine.modules.take_calls();
        let result = machine.one(activate(Some(&active), &next));
        let failed = NotActivated::Failed(response.clone());
        assert_eq!(result, OperationResult::NotActivated(failed));
        assert_eq!(machine.state_without_meta(), before);
        assert_active(&machine, &active);
        let called = machine.modules.take_calls();
        assert_eq!(called.len(), 1);
        let by = match direction {
            MigrationDirection::Up => (next.hash(), Export::Migrate),
            MigrationDirection::Down => (active.hash(), Export::MigrateDown),
            MigrationDirection::Prepare => (next.hash(), Export::Prepare),
        };
        assert_eq!((called[0].module, called[0].export), by);
        let get = machine.one(command(1, 2, &[Action::Get(b"k".to_vec())]));
        assert_eq!(get, success(machine.index, b"v"));
        let served_by = machine.modules.take_calls()[0].module;
        assert_eq!(served_by, active.hash());
    }
}

/// Prepares a migration with this script. Returns the active module and the next one.
fn before_migration(direction: MigrationDirection, migrate: &[Action]) -> (Machine, Code, Code) {
    let mut machine = Machine::in_use();
    let first = Machine::first_module();
    let mut code = second(&[]);
    match direction {
        MigrationDirection::Up => {
            code.migrate = migrate.to_vec();
            machine.apply(chunks(&code));
            (machine, first, code)
        }
        MigrationDirection::Down => {
            code.migrate_down = migrate.to_vec();
            assert_eq!(upgrade(&mut machine, &code), activated(&code));
            (machine, code, first)
        }
        MigrationDirection::Prepare => {
            let code = Code { prepare: Some(migrate.to_vec()), ..Code::new("1.1.0", 1) };
            machine.apply(chunks(&code));
            (machine, first, code)
        }
    }
}

#[test]
fn new_module_gets_sessions_that_the_migration_closed() {
    let mut machine = Machine::in_use();
    let code = second(&[Action::Close(1), put(b"hook/3", &script(&[put(b"hook", b"ran")]))]);
    assert_eq!(upgrade(&mut machine, &code), activated(&code));
    assert!(!machine.exists(1));
    let calls = machine.modules.take_calls();
    assert_eq!(calls.len(), 2);
    assert!(calls.iter().all(|call| call.module == code.hash()));
    assert_eq!(machine.value(b"hook").unwrap(), b"ran", "the hook sees the migrated data");
    assert!(machine.value(&hook_key(tag::SESSION_EXPIRED, 1)).is_some());
}

#[test]
fn old_module_gets_sessions_that_the_rollback_closed() {
    let mut machine = Machine::in_use();
    let mut code = second(&[]);
    code.migrate_down.push(Action::Close(1));
    assert_eq!(upgrade(&mut machine, &code), activated(&code));
    machine.modules.take_calls();
    let first = Machine::first_module();
    assert_eq!(machine.one(activate(Some(&code), &first)), activated(&first));
    let calls = machine.modules.take_calls();
    let by: Vec<_> = calls.iter().map(|call| (call.module, call.export)).collect();
    let expected = [(code.hash(), Export::MigrateDown), (first.hash(), Export::Apply)];
    assert_eq!(by, expected);
}

#[test]
fn activation_requires_the_expected_module() {
    let mut machine = Machine::in_use();
    let code = second(&[]);
    machine.apply(chunks(&code));
    let before = machine.state_without_meta();
    let not_expected = OperationResult::NotActivated(NotActivated::NotExpected);
    assert_eq!(machine.one(activate(None, &code)), not_expected);
    assert_eq!(machine.one(activate(Some(&code), &code)), not_expected);
    assert_eq!(machine.state_without_meta(), before);
    let expected = activate(Some(&Machine::first_module()), &code);
    assert_eq!(machine.one(expected.clone()), activated(&code));
    assert_eq!(machine.one(expected), not_expected);
}

#[test]
fn module_with_missing_or_damaged_chunks_is_not_activated() {
    let incomplete = || OperationResult::NotActivated(NotActivated::Incomplete);
    let mut code = second(&[]);
    code.padding = 2 * CHUNK_BYTES_MAX;
    let first = Machine::first_module();
    let mut machine = Machine::new();
    assert_eq!(machine.one(activate(Some(&first), &code)), incomplete(), "unknown module");
    let mut pieces = chunks(&code);
    assert_eq!(pieces.len(), 3);
    let middle = pieces.remove(1);
    machine.apply(pieces);
    assert_eq!(machine.one(activate(Some(&first), &code)), incomplete());
    assert_eq!(machine.one(middle.clone()), OperationResult::Stored);
    let before = machine.state_without_meta();
    assert_eq!(machine.one(middle), OperationResult::Stored);
    assert_eq!(machine.state_without_meta(), before);
    assert_eq!(machine.one(activate(Some(&first), &code)), activated(&code));

    let other = second(&[put(b"x", b"y")]);
    let mut wrong = chunks(&other);
    if let Operation::ModuleChunk { bytes, .. } = &mut wrong[0] {
        bytes[0] ^= 1;
    }
    machine.apply(wrong);
    assert_eq!(machine.one(activate(Some(&code), &other)), incomplete());
}

#[test]
fn malformed_chunk_is_refused() {
    let mut machine = Machine::new();
    let before = machine.state_without_meta();
    let hash = second(&[]).hash();
    let bytes_max = Limits::default().module.module_bytes_max;
    let chunk = |number, total, length| Operation::ModuleChunk {
        hash,
        number,
        total,
        bytes: vec![0; length],
    };
    for wrong in [
        chunk(0, 0, 1),
        chunk(1, 1, 1),
        chunk(u32::MAX, u32::MAX, 1),
        chunk(0, 2, 1),
        chunk(0, 1, CHUNK_BYTES_MAX + 1),
        chunk(0, 34, CHUNK_BYTES_MAX),
    ] {
        assert_eq!(machine.one(wrong), refused(Refusal::TooLarge { bytes_max }));
    }
    assert_eq!(machine.state_without_meta(), before);
    assert_eq!(machine.one(chunk(1, 2, 7)), OperationResult::Stored);
    let other_total = chunk(0, 3, CHUNK_BYTES_MAX);
    assert_eq!(machine.one(other_total), refused(Refusal::TooLarge { bytes_max }));
}

#[test]
fn number_of_stored_modules_is_limited() {
    let mut machine = Machine::new();
    let modules: Vec<_> = (0..64).map(|n| Code::new(&n.to_string(), 1)).collect();
    let results = machine.results(modules.iter().flat_map(chunks).collect());
    let stored = results.iter().take_while(|result| **result == OperationResult::Stored);
    assert_eq!(stored.count(), 63, "the active module is the 64th");
}

#[test]
fn removed_module_can_be_uploaded_again() {
    let mut machine = Machine::in_use();
    let before = machine.state_without_meta();
    let mut code = second(&[]);
    code.padding = CHUNK_BYTES_MAX;
    let mut wrong = chunks(&code);
    if let Operation::ModuleChunk { bytes, .. } = &mut wrong[0] {
        bytes[9] ^= 1;
    }
    machine.apply(wrong);
    let first = Machine::first_module();
    let incomplete = OperationResult::NotActivated(NotActivated::Incomplete);
    assert_eq!(machine.one(activate(Some(&first), &code)), incomplete);
    let remove = |code: &Code| Operation::RemoveModule { hash: code.hash() };
    assert_eq!(machine.one(remove(&code)), OperationResult::Done);
    assert_eq!(machine.state_without_meta(), before);
    assert_eq!(machine.one(remove(&code)), refused(Refusal::Superseded));
    assert_eq!(upgrade(&mut machine, &code), activated(&code));
}

#[test]
fn active_module_cannot_be_removed() {
    let mut machine = Machine::in_use();
    let before = machine.state_without_meta();
    let hash = Machine::first_module().hash();
    let remove = Operation::RemoveModule { hash };
    assert_eq!(machine.one(remove), refused(Refusal::Superseded));
    assert_eq!(machine.state_without_meta(), before);
}

#[test]
fn module_without_a_migration_is_not_activated() {
    let first = Machine::first_module();
    let mut other_name = second(&[]);
    other_name.manifest.name = "other".to_owned();
    let too_new = Code::new("3.0.0", 3);
    for (code, why) in [
        (other_name, NotActivated::OtherName),
        (too_new, NotActivated::NoMigration { from: 1, to: 3 }),
    ] {
        let mut machine = Machine::in_use();
        machine.apply(chunks(&code));
        let before = machine.state_without_meta();
        let result = machine.one(activate(Some(&first), &code));
        assert_eq!(result, OperationResult::NotActivated(why));
        assert_eq!(machine.state_without_meta(), before);
    }
}

#[test]
fn limits_must_fit_the_active_module() {
    let mut machine = Machine::new();
    let mut limits = Limits::default();
    limits.module.module_bytes_max = 10;
    let before = machine.state_without_meta();
    let result = machine.one(Operation::SetLimits(limits.clone()));
    let OperationResult::NotActivated(NotActivated::Rejected(rejected)) = result else {
        panic!("{result:?}");
    };
    assert_eq!(rejected.code, "module-too-large");
    assert_eq!(machine.state_without_meta(), before);
    limits.module.module_bytes_max = 10_000;
    assert_eq!(machine.one(Operation::SetLimits(limits.clone())), OperationResult::Done);
    assert_eq!(query::limits(&*machine.state).unwrap(), limits);
}

/// Other nodes have activated the module. This one would go on with the old module.
#[test]
fn module_that_only_this_release_rejects_stops_the_node() {
    let mut machine = Machine::in_use();
    let bytes = b"a module with a feature of a later release".to_vec();
    let hash = stored_modules::hash_of(&bytes);
    machine.apply(vec![Operation::ModuleChunk { hash, number: 0, total: 1, bytes }]);
    let expected = Some(Machine::first_module().hash());
    let activate = Operation::Activate { expected, hash, argument: Vec::new() };
    let entry = Entry { time_us: 1, seed: [0; 16], operations: vec![activate] }.encode();
    let base: std::sync::Arc<dyn quorate_core::state::StateView> = machine.state.clone();
    let applied = quorate_core::apply::apply(&base, &machine.modules, machine.index + 1, &entry);
    let fault = applied.unwrap_err();
    assert!(fault.needs_operator && fault.message.contains("module-invalid"), "{fault}");
}

#[test]
fn node_loads_a_missing_module() {
    let mut machine = Machine::in_use();
    machine.modules.unload();
    let result = machine.one(command(1, 2, &[Action::Get(b"k".to_vec())]));
    assert_eq!(result, success(machine.index, b"v"));
}

#[test]
fn operation_that_must_be_alone_is_refused_beside_others() {
    let mut machine = Machine::in_use();
    let code = Code::new("1.0.1", 1);
    machine.apply(chunks(&code));
    let alone = [
        activate(Some(&Machine::first_module()), &code),
        Operation::Reinstall {
            expected: Machine::first_module().hash(),
            hash: code.hash(),
            data_policy: DataPolicy::Delete,
            argument: Vec::new(),
        },
        Operation::RemoveModule { hash: code.hash() },
        Operation::SetLimits(Limits::default()),
        Operation::RaiseLevels(FeatureLevels { core: 1, engine: 2 }),
        consistency_check(b"", b""),
    ];
    let state = machine.state_without_meta();
    for operation in alone {
        let results = machine.results(vec![operation.clone(), continue_session(9)]);
        assert_eq!(results[0], refused(Refusal::Superseded), "{operation:?}");
        assert_eq!(machine.state_without_meta(), state);
    }
}

#[test]
fn consistency_check_begins_where_the_last_one_ended() {
    let mut machine = Machine::new();
    let before = machine.state_without_meta();
    for (start, end) in [(&b""[..], &b"\x40k"[..]), (b"\x40k", b"\x41"), (b"\x41", b"")] {
        let applied = machine.apply(vec![consistency_check(start, end)]);
        assert_eq!(applied.results, [OperationResult::Done]);
        assert_eq!(applied.consistency_check, Some((start.to_vec(), end.to_vec())));
        assert_eq!(query::consistency_check_end(&*machine.state).unwrap(), end);
    }
    assert_eq!(machine.state_without_meta(), before, "a check of all keys leaves no record");
    assert_eq!(machine.apply(vec![create(1)]).consistency_check, None);
}

#[test]
fn feature_levels_are_never_lowered() {
    let mut machine = Machine::at_first_level();
    let levels = |machine: &Machine| query::levels(&*machine.state).unwrap();
    assert_eq!(levels(&machine), FeatureLevels { core: 1, engine: 1 });
    let raise = |core, engine| Operation::RaiseLevels(FeatureLevels { core, engine });
    assert_eq!(machine.one(raise(1, 3)), OperationResult::Done);
    assert_eq!(machine.one(raise(0, 2)), OperationResult::Done);
    assert_eq!(levels(&machine), FeatureLevels { core: 1, engine: 3 });
}

#[test]
fn entry_of_a_newer_release_stops_the_node() {
    let machine = Machine::new();
    let base: std::sync::Arc<dyn quorate_core::state::StateView> = machine.state.clone();
    let entry = |operation| {
        let entry = Entry { time_us: 1, seed: [0; 16], operations: vec![operation] };
        entry.encode()
    };
    let newer =
        entry(Operation::RaiseLevels(FeatureLevels { core: levels::NEWEST + 1, engine: 1 }));
    let newer_engine = entry(Operation::RaiseLevels(FeatureLevels { core: 1, engine: 4 }));
    let mut unknown = entry(consistency_check(b"", b""));
    // The kind of the first operation comes after the format, time, seed and count.
    unknown[29] = 200;
    assert_eq!(
        Entry::decode(&unknown),
        Err(DecodeError::Unknown { what: "operation", value: 200 })
    );
    for bytes in [newer, newer_engine, unknown] {
        let fault = quorate_core::apply::apply(&base, &machine.modules, 5, &bytes).unwrap_err();
        assert!(fault.message.contains("newer"), "{fault}");
    }
}
