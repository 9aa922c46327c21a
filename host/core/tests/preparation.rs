//! A new module prepares the data, and learns of the existing sessions.

use quorate_core::context::Effect;
use quorate_core::entry::{DataPolicy, DescriptionPart, Operation, RequestNumbering};
use quorate_core::keys::{self, TimerEvent};
use quorate_core::levels;
use quorate_core::module_input::tag;
use quorate_core::records::{ActivationKind, DeferredEffects, Record, SessionReplay};
use quorate_core::result::{OperationResult, Refusal};

use crate::support::*;

/// Returns the next version of the first module, with a preparation in these steps.
fn prepared(script: &[Vec<Action>]) -> Code {
    Code { prepare: Some(steps(script)), ..Code::new("1.1.0", 1) }
}

fn begin(machine: &mut Machine, code: &Code) -> OperationResult {
    machine.apply(chunks(code));
    machine.modules.take_calls();
    machine.one(activate(Some(&Machine::first_module()), code))
}

fn finish(machine: &mut Machine) {
    while let Some(number) = machine.next_step() {
        machine.one(Operation::MigrationStep { number });
    }
}

fn reinstall(machine: &mut Machine, init: &[Action]) {
    let code = Code { init: Some(init.to_vec()), ..Code::new("9.0.0", 9) };
    machine.apply(chunks(&code));
    machine.modules.take_calls();
    let (expected, hash) = (Machine::first_module().hash(), code.hash());
    let (data_policy, argument) = (DataPolicy::Delete, Vec::new());
    let result = machine.one(Operation::Reinstall { expected, hash, data_policy, argument });
    assert_eq!(result, OperationResult::Activated { hash });
}

/// Returns the tag and the session of each call that was about a session.
fn session_calls(machine: &Machine) -> Vec<(u8, u8)> {
    let calls = machine.modules.take_calls();
    calls.iter().filter_map(|call| Some((call.tag(), call.session()?[0]))).collect()
}

/// Returns a module whose migration has an effect of each kind. Its preparation ends with `last`.
fn migrating(last: Action) -> Code {
    let mut code = Code::new("2.0.0", 2);
    code.manifest.migrates_from = vec![1];
    code.migrate = vec![
        put(b"k", b"migrated"),
        Action::Request(vec![1], b"news".to_vec()),
        Action::SetTimer(7, b"new".to_vec(), Vec::new()),
        Action::CancelTimer(b"t".to_vec()),
        Action::Close(2),
    ];
    code.prepare = Some(steps(&[vec![put(b"first", b"")], vec![last]]));
    code
}

#[test]
fn effects_of_the_migration_wait_for_the_preparation() {
    let mut machine = Machine::in_use();
    machine.one(create(2));
    begin(&mut machine, &migrating(put(b"last", b"")));
    assert_eq!((machine.outbox(1).len(), machine.exists(2)), (1, true));
    assert_eq!(machine.visible_data()[&b"k"[..]], b"v");
    finish(&mut machine);
    assert_eq!(machine.value(b"k").unwrap(), b"migrated");
    assert!(machine.value(b"first").is_some() && machine.value(b"last").is_some());
    assert_eq!(machine.outbox(1)[1].1, b"news");
    assert_eq!(machine.timer(TimerEvent::Module(b"new")).unwrap().due_us, 7);
    assert!(machine.timer(TimerEvent::Module(b"t")).is_none());
    assert!(!machine.exists(2));
}

#[test]
fn failed_preparation_undoes_the_migration() {
    let mut machine = Machine::in_use();
    machine.one(create(2));
    let code = migrating(Action::Fail(3));
    machine.apply(chunks(&code));
    let before = machine.state_without_meta();
    begin(&mut machine, &code);
    finish(&mut machine);
    assert_eq!(machine.state_without_meta(), before);
}

#[test]
fn module_gets_the_description_of_the_previous_one_unless_it_migrates() {
    let mut machine = Machine::new();
    let first = prepared(&[vec![]]);
    begin(&mut machine, &first);
    assert_eq!(machine.modules.take_calls()[0].body(), [0; 4]);
    let same = Code { padding: 1, ..first.clone() };
    for (next, body) in [(same, &b"\x04\0\0\0kept"[..]), (migrating(put(b"a", b"")), &[0; 4])] {
        let mut machine = machine.clone();
        machine.apply(chunks(&next));
        machine.one(activate(Some(&first), &next));
        assert_eq!(machine.modules.take_calls().last().unwrap().body(), body);
        assert_eq!(machine.value(b"lost"), None);
    }
}

#[test]
fn leaders_description_loses_the_parts_that_the_migration_outdates() {
    let part = |bytes: &[u8], prefix: &[u8]| DescriptionPart {
        bytes: bytes.to_vec(),
        unless_written: vec![keys::module_entry(prefix)],
    };
    let mut machine = Machine::new();
    // The migration writes the key `k`, and the preparation has two steps.
    let code = migrating(put(b"a", b""));
    machine.apply(chunks(&code));
    machine.one(Operation::ActivateDescribed {
        expected: Machine::first_module().hash(),
        hash: code.hash(),
        argument: Vec::new(),
        description: vec![part(b"J", b"j"), part(b"K", b"k"), part(b"L", b"l")],
    });
    finish(&mut machine);
    let calls = machine.modules.take_calls();
    let steps = calls.iter().filter(|call| call.tag() == tag::PREPARE);
    let descriptions: Vec<_> = steps.map(|call| &call.body()[..6]).collect();
    assert_eq!(descriptions, [b"\x02\0\0\0JL"; 2]);
    let migration = calls.iter().find(|call| call.tag() == tag::MIGRATE).unwrap();
    assert_eq!(&migration.body()[8..], b"\x03\0\0\0JKL", "the migration itself gets all parts");
}

#[test]
fn module_gets_the_sessions_only_if_it_asks() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), create(3)]);
    let mut silent = machine.clone();
    begin(&mut silent, &prepared(&[vec![]]));
    assert_eq!(session_calls(&silent), []);

    // The module knows session 2. For each session that is gone, it names this one again.
    machine.one(command(1, 1, &[put(b"hook/12", &script(&[Action::Say(vec![2; 16])]))]));
    machine.one(command(1, 2, &[put(b"hook/13", &script(&[Action::Say(vec![2; 16])]))]));
    begin(&mut machine, &prepared(&[vec![Action::Say([&[1], &[2; 16][..]].concat())]]));
    let expected = [(tag::SESSION_EXISTS, 1), (tag::SESSION_GONE, 2), (tag::SESSION_EXISTS, 3)];
    assert_eq!(session_calls(&machine), expected);
    assert_eq!(machine.next_step(), None);
}

#[test]
fn replay_continues_in_the_next_entry_while_commands_wait() {
    let mut machine = Machine::new();
    machine.apply((1..=9).map(create).collect());
    machine.one(command(1, 1, &[put(b"hook/12", &script(&[Action::Burn(900_000_000)]))]));
    let code = prepared(&[vec![Action::Say(vec![1])]]);
    assert_eq!(begin(&mut machine, &code), OperationResult::Activated { hash: code.hash() });
    assert_eq!(machine.one(command(1, 2, &[])), refused(Refusal::Migrating));
    machine.one(close(9, 1));
    finish(&mut machine);
    let mut expected: Vec<_> = (1..=8).map(|session| (tag::SESSION_EXISTS, session)).collect();
    expected.insert(4, (tag::SESSION_EXPIRED, 9));
    assert_eq!(session_calls(&machine), expected);
}

/// Returns a machine at this level, with session 1.
fn with_session_at(level: u32) -> Machine {
    let mut machine = Machine::at_first_level();
    machine.one(raise_level(level));
    machine.one(create(1));
    machine
}

#[test]
fn session_stays_if_the_new_module_fails_at_it() {
    for (level, stays) in [(levels::LIVE_SESSIONS - 1, false), (levels::LIVE_SESSIONS, true)] {
        let mut machine = with_session_at(level);
        machine.one(command(1, 1, &[put(b"hook/12", &script(&[Action::Fail(1)]))]));
        begin(&mut machine, &prepared(&[vec![Action::Say(vec![1])]]));
        let next_tag = if stays { tag::SESSION_EXISTS_UNCHECKED } else { tag::SESSION_EXPIRED };
        assert_eq!(session_calls(&machine), [(tag::SESSION_EXISTS, 1), (next_tag, 1)]);
        assert_eq!(machine.exists(1), stays);
    }
}

#[test]
fn worker_cannot_report_on_a_job_from_before_a_reinstall() {
    for (level, is_refused) in [(levels::LIVE_SESSIONS - 1, false), (levels::LIVE_SESSIONS, true)] {
        let mut machine = with_session_at(level);
        machine.one(command(1, 1, &[Action::Request(vec![1], b"job".to_vec())]));
        machine.one(acknowledge(1, 1));
        reinstall(&mut machine, &[]);
        assert_eq!(machine.one(command(1, 2, &[])) == refused(Refusal::NoSession), is_refused);
    }
}

#[test]
fn reinstalled_module_gets_the_sessions_as_new_ones() {
    let mut machine = Machine::new();
    let worker = create_as(2, RequestNumbering::Any, [0; 16], &[("mail", "v1")]);
    machine.apply(vec![create(1), worker]);
    let capabilities = machine.value(b"seen/2/2").unwrap();
    reinstall(&mut machine, &[]);
    assert_eq!(session_calls(&machine), [(tag::SESSION_CREATED, 1), (tag::SESSION_CREATED, 2)]);
    assert_eq!(machine.value(b"seen/2/2").unwrap(), capabilities);
}

#[test]
fn session_that_a_reinstalled_module_refuses_ends_without_an_event() {
    let mut machine = with_session_at(levels::NEWEST);
    reinstall(&mut machine, &[put(b"hook/2", &script(&[Action::Fail(1)]))]);
    assert_eq!(session_calls(&machine), [(tag::SESSION_CREATED, 1)]);
    assert!(!machine.exists(1));
}

#[test]
fn lower_level_neither_prepares_nor_replays() {
    let mut machine = Machine::at_first_level();
    machine.one(raise_level(levels::PREPARATION - 1));
    machine.one(create(1));
    let mut reinstalled = machine.clone();
    reinstall(&mut reinstalled, &[]);
    assert_eq!(session_calls(&reinstalled), []);
    let code = prepared(&[vec![Action::Fail(1)]]);
    assert_eq!(begin(&mut machine, &code), OperationResult::Activated { hash: code.hash() });
}

#[test]
fn records_keep_their_encoding() {
    let effects = DeferredEffects(vec![
        Effect::Request { sessions: vec![*b"a session of 16 "], payload: b"r".to_vec().into() },
        Effect::SetTimer { due_us: 7, key: b"k".to_vec(), payload: b"p".to_vec().into() },
        Effect::CancelTimer { key: b"c".to_vec() },
        Effect::CloseSession { session: *b"another session " },
    ]);
    let bytes = b"\0\0\0\x04\x01\0\0\0\x01a session of 16 \0\0\0\x01r\
                  \x02\0\0\0\0\0\0\0\x07\0\0\0\x01k\0\0\0\x01p\x03\0\0\0\x01c\x04another session ";
    assert_eq!(effects.to_bytes(), bytes);
    assert_eq!(DeferredEffects::from_bytes(bytes), Ok(effects));
    let replay = SessionReplay { kind: ActivationKind::Change, last: Some(id(9)), known: None };
    assert_eq!(replay.to_bytes(), [&[2][..], &[9; 16], &[0; 16]].concat());
}
