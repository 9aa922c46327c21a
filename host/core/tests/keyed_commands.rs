//! Commands with an idempotency key are executed exactly once, without a session.
//!
//! A `Machine` applies entries to a state in memory, and its module runs the `Action`s in each command. `Machine::new`
//! takes the entries 1 to 4, so the first entry of a test has index 5. `success(5, b"!")` is the response `!` to a
//! command that ran in entry 5. `machine.one` applies an entry with one operation, and returns its result.
//!
//! Idempotency keys expire by the *key clock*, a count of minutes that only `Operation::ExpireKeys` advances. It is
//! independent of the *replicated time*, the leader's wall clock in each entry, which may jump.
//!
//! The last tests cover the two other operations with an idempotency key: commands of users, and corrections by
//! operators.

use std::sync::Arc;

use quorate_core::apply::apply;
use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::idempotency::{KeyLedger, STORED_BYTES_MAX, StoredKeys};
use quorate_core::module::Export;
use quorate_core::records::Record;
use quorate_core::result::{OperationResult, Refusal, Response, Shortage};
use quorate_core::state::StateView;
use quorate_core::{correction, keys, levels, user};
use quorate_protocol::v2::KeyLifetime;

use crate::support::*;

const MINUTE_US: u64 = 60_000_000;
const HOUR_US: u64 = 60 * MINUTE_US;

/// Returns a header whose idempotency key consists of the byte `key`, and lives for an hour.
pub(crate) fn header(key: u8) -> KeyedCommandHeader {
    KeyedCommandHeader {
        key: [key; 16],
        lifetime: KeyLifetime::Hours,
        fingerprint: [1; 16],
        module: Machine::first_module().hash(),
        session: None,
        client: String::new(),
        position: None,
        link: None,
    }
}

pub(crate) fn keyed(header: KeyedCommandHeader, actions: &[Action]) -> Operation {
    Operation::KeyedCommand { header, payload: script(actions) }
}

/// Returns a command with this idempotency key, whose response is `!`.
fn hello(key: u8) -> Operation {
    keyed(header(key), &[Action::Say(b"!".to_vec())])
}

/// Applies an entry with one operation at a replicated time.
fn one_at(machine: &mut Machine, time_us: u64, operation: Operation) -> OperationResult {
    machine.apply_at(time_us, vec![operation]).results.remove(0)
}

/// Lets `minutes` pass on the key clock, and deletes some expired responses.
pub(crate) fn pass(machine: &mut Machine, minutes: u32) {
    assert_eq!(machine.one(Operation::ExpireKeys { minutes }), OperationResult::Done);
}

fn stored_keys(machine: &Machine) -> StoredKeys {
    StoredKeys::of(&*machine.state).unwrap()
}

/// Core level 3 has idempotency keys, but they expire by replicated time, without a key clock.
fn at_level_3() -> Machine {
    let mut machine = Machine::at_first_level();
    machine.one(raise_level(3));
    machine
}

/// Returns the number of stored responses.
pub(crate) fn kept(machine: &Machine) -> usize {
    // 0x17 is the prefix of these records; see `keys.rs`.
    machine.state.0.range(vec![0x17]..vec![0x18]).count()
}

#[test]
fn repeated_key_gets_the_same_response() {
    let mut machine = Machine::new();
    let results = machine.results(vec![hello(1), hello(1), hello(2)]);
    assert_eq!(results, [success(5, b"!"), success(5, b"!"), success(5, b"!")]);
    assert_eq!(machine.one(hello(1)), success(5, b"!"), "in a later entry");
    assert_eq!(machine.modules.take_calls().len(), 2, "two keys, two executions");
}

#[test]
fn key_with_another_command_is_a_conflict() {
    let mut machine = Machine::new();
    machine.one(hello(1));
    let other = KeyedCommandHeader { fingerprint: [2; 16], ..header(1) };
    assert_eq!(machine.one(keyed(other, &[])), refused(Refusal::Conflict));
}

#[test]
fn failed_command_is_not_executed_again() {
    let mut machine = Machine::new();
    let failed = machine.one(keyed(header(1), &[Action::Fail(3)]));
    assert!(matches!(
        failed,
        OperationResult::Responded { response: Response::ApplicationError { code: 3, .. }, .. }
    ));
    machine.modules.take_calls();
    assert_eq!(machine.one(hello(1)), failed);
    assert!(machine.modules.take_calls().is_empty());
}

/// A key is valid for one minute more than its lifetime, because the key clock may advance right after the command.
/// `start` is the time of the key clock at the command, which must not matter.
#[test]
fn key_is_valid_for_its_lifetime_and_gone_after_twice_as_long() {
    for (lifetime, minutes) in [(KeyLifetime::Minutes, 5), (KeyLifetime::Hours, 60)] {
        for start in 0..=minutes {
            let mut machine = Machine::new();
            let command = || keyed(KeyedCommandHeader { lifetime, ..header(1) }, &[]);
            pass(&mut machine, start);
            let first = machine.one(command());
            // The repeat gets the stored response in each minute of the lifetime, and in one more.
            for _ in 0..=minutes {
                assert_eq!(machine.one(command()), first, "{lifetime:?} from {start}");
                pass(&mut machine, 1);
            }
            assert_eq!(machine.one(command()), first, "{lifetime:?} from {start}");
            pass(&mut machine, minutes);
            assert_eq!(kept(&machine), 0, "{lifetime:?} from {start}");
            assert_ne!(machine.one(command()), first);
        }
    }
}

#[test]
fn jumps_of_replicated_time_expire_no_key() {
    let mut machine = Machine::new();
    let first = machine.one(hello(0));
    for jump in 1..10 {
        let time_us = u64::from(jump) * 48 * HOUR_US;
        machine.apply_at(time_us, vec![Operation::ExpireKeys { minutes: 0 }, hello(jump)]);
        assert_eq!(one_at(&mut machine, time_us, hello(0)), first);
    }
}

#[test]
fn expired_responses_are_deleted_in_parts_without_commands() {
    let mut machine = Machine::new();
    assert_eq!(stored_keys(&machine), StoredKeys::None);
    for batch in 0..6_u128 {
        let command = |number: u128| {
            let key = (batch * 256 + number).to_be_bytes();
            keyed(KeyedCommandHeader { key, ..header(0) }, &[])
        };
        machine.apply((0..200).map(command).collect());
    }
    assert_eq!((kept(&machine), stored_keys(&machine)), (1200, StoredKeys::Valid));
    pass(&mut machine, 120);
    // One `ExpireKeys` deletes at most 1024 responses.
    assert_eq!((kept(&machine), stored_keys(&machine)), (176, StoredKeys::Expired));
    machine.one(hello(1));
    assert_eq!(kept(&machine), 173, "a command deletes four, and adds one");
    pass(&mut machine, 0);
    assert_eq!((kept(&machine), stored_keys(&machine)), (1, StoredKeys::Valid));
    pass(&mut machine, 120);
    assert_eq!(stored_keys(&machine), StoredKeys::None);
}

#[test]
fn keys_of_level_3_stay_valid_after_the_level_was_raised() {
    // Times are hours and minutes since the epoch. Level 3 keeps a response for the rest of its hour, and for the whole
    // next hour. So key 1, from 99:59, is valid until 101:00, and key 2, from 100:30, until 102:00.
    let mut machine = at_level_3();
    let older = one_at(&mut machine, 100 * HOUR_US - 1, hello(1));
    let newer = one_at(&mut machine, 100 * HOUR_US + 30 * MINUTE_US, hello(2));
    assert_eq!(stored_keys(&machine), StoredKeys::None, "the level has no `ExpireKeys`");
    // Raising the level starts the key clock at the replicated time, 100:30. The key clock ignores the following jump
    // to 200:00, so key 3 also counts as a key from 100:30. The times below are those of the key clock.
    machine.one(raise_level(levels::KEY_CLOCK));
    one_at(&mut machine, 200 * HOUR_US, hello(3));
    // At 100:59, both keys are valid.
    pass(&mut machine, 29);
    assert_eq!(machine.results(vec![hello(1), hello(2)]), [older, newer.clone()]);
    // At 101:59, only the responses of the keys 2 and 3 are left. At 102:00, these expire too.
    pass(&mut machine, 60);
    assert_eq!((machine.one(hello(2)), kept(&machine)), (newer, 2));
    pass(&mut machine, 1);
    assert_eq!(kept(&machine), 0);
}

#[test]
fn new_key_is_refused_at_the_limit_of_its_lifetime() {
    let mut machine = Machine::new();
    let first = machine.one(hello(1));
    // Each lifetime has a *ledger*, a record that counts the bytes of its stored responses. Copy the state, and set the
    // ledger for keys of an hour to the limit. The next entry, with index 6, is then applied to this copy.
    let mut full = (*machine.state).clone();
    let ledger = KeyLedger { bytes: STORED_BYTES_MAX, ..KeyLedger::default() };
    full.0.insert(keys::key_ledger(KeyLifetime::Hours), ledger.to_bytes().into());
    let short = keyed(KeyedCommandHeader { lifetime: KeyLifetime::Minutes, ..header(2) }, &[]);
    let expire = Operation::ExpireKeys { minutes: 120 };
    // A repeat needs no room, but the new key 2 does. Short-lived keys have a limit of their own. After the expiry,
    // key 2 fits.
    let entry = machine.next_entry(vec![hello(1), hello(2), short, expire, hello(2)]);
    let full: Arc<dyn StateView> = Arc::new(full);
    let results = apply(&full, &machine.modules, 6, &entry).unwrap().results;
    let no_room = OperationResult::NoRoom(Shortage::Keys);
    assert_eq!(results, [first, no_room, success(6, b""), OperationResult::Done, success(6, b"!")]);
}

#[test]
fn users_get_half_of_the_room_for_responses() {
    let machine = Machine::new();
    let mut half_full = (*machine.state).clone();
    let ledger = KeyLedger { bytes: STORED_BYTES_MAX / 2, ..KeyLedger::default() };
    half_full.0.insert(keys::key_ledger(KeyLifetime::Hours), ledger.to_bytes().into());
    let of_user =
        Operation::UserCommand { header: header(1), user: "{}".into(), payload: script(&[]) };
    let entry = machine.next_entry(vec![of_user, hello(2)]);
    let half_full: Arc<dyn StateView> = Arc::new(half_full);
    // The entry is applied to a forged state, outside the machine. Its index 6 is arbitrary.
    let results = apply(&half_full, &machine.modules, 6, &entry).unwrap().results;
    assert_eq!(results, [OperationResult::NoRoom(Shortage::Keys), success(6, b"!")]);
}

#[test]
fn full_disks_allow_only_repeats_and_commands_that_free_space() {
    let mut machine = Machine::new();
    let store = || keyed(header(1), &[put(b"a", b"1")]);
    let first = machine.one(store());
    let delete = keyed(header(3), &[Action::Delete(b"a".to_vec())]);
    // `RefuseGrowth` tells the rest of the entry that the disks are nearly full.
    let results = machine.results(vec![Operation::RefuseGrowth, store(), hello(2), delete]);
    assert_eq!(results[1..], [first, OperationResult::NoRoom(Shortage::Disk), success(6, b"")]);
    assert_eq!(kept(&machine), 2);
}

#[test]
fn long_error_keeps_its_code() {
    let failing = || keyed(header(1), &[Action::SayZeros(20 << 10), Action::Fail(3)]);
    let mut machine = Machine::new();
    // Send the command twice, and take the length of each error.
    let lengths = [(); 2].map(|()| match machine.one(failing()) {
        OperationResult::Responded {
            index: 5,
            response: Response::ApplicationError { code: 3, payload },
        } => payload.len(),
        other => panic!("{other:?}"),
    });
    // The first call gets all 20 KiB. The repeat gets the stored error, which was cut to fit the limit of 16 KiB. That
    // limit includes an overhead of 40 bytes.
    assert_eq!(lengths, [20 << 10, (16 << 10) - 40]);
}

#[test]
fn level_3_keeps_its_rules() {
    let mut machine = at_level_3();
    // A key expires by replicated time, at the end of the next hour.
    let first = one_at(&mut machine, 2 * HOUR_US - 1, hello(1));
    assert_eq!(one_at(&mut machine, 3 * HOUR_US - 1, hello(1)), first);
    assert_ne!(one_at(&mut machine, 3 * HOUR_US, hello(1)), first);
    // A long error is not stored at all, so its repeat gets `Evicted`. With full disks, a new idempotency key is still
    // accepted, and a command that grows the data gets `Overloaded`.
    let failing = || keyed(header(2), &[Action::SayZeros(20 << 10), Action::Fail(3)]);
    let grow = keyed(header(4), &[put(b"a", b"1")]);
    let results =
        machine.results(vec![failing(), failing(), Operation::RefuseGrowth, hello(3), grow]);
    assert_eq!(results[1], refused(Refusal::Evicted));
    assert_eq!(results[3..], [success(machine.index, b"!"), refused(Refusal::Overloaded)]);
    // The level has no ledger, the record with the key clock.
    assert_eq!(machine.state.get(&keys::key_ledger(KeyLifetime::Hours)).unwrap(), None);
}

#[test]
fn lifetimes_are_independent() {
    let mut machine = Machine::new();
    let short = || KeyedCommandHeader { lifetime: KeyLifetime::Minutes, ..header(1) };
    let say = |text: &[u8]| [Action::Say(text.to_vec())];
    machine.one(keyed(short(), &say(b"short")));
    machine.one(keyed(header(1), &say(b"long")));
    pass(&mut machine, 10);
    // After ten minutes, the response `long` from entry 6 is still stored. The short-lived key has expired, so its
    // command runs again, in entry 9.
    assert_eq!(machine.one(keyed(header(1), &[])), success(6, b"long"));
    assert_eq!(machine.one(keyed(short(), &say(b"new"))), success(9, b"new"));
}

#[test]
fn large_response_is_not_kept() {
    let mut machine = Machine::new();
    // A response is kept only up to 16 KiB.
    let text = vec![b'x'; 20 << 10];
    let large = keyed(header(1), &[Action::Say(text.clone())]);
    assert_eq!(machine.one(large.clone()), success(5, &text));
    assert_eq!(machine.one(large), refused(Refusal::Evicted));
}

/// A payload is encoded for one module, so the sender must encode it again after an activation. A repeat still gets
/// its stored response.
#[test]
fn command_for_another_module_is_refused() {
    let mut machine = Machine::new();
    let first = machine.one(hello(1));
    let next = Code::new("2.0.0", 1);
    machine.apply(chunks(&next));
    machine.one(activate(Some(&Machine::first_module()), &next));
    assert_eq!(machine.one(hello(2)), refused(Refusal::Superseded));
    assert_eq!(machine.one(hello(1)), first);
}

#[test]
fn module_sees_the_session_of_the_command() {
    let mut machine = Machine::new();
    let in_session = || KeyedCommandHeader { session: Some(id(1)), ..header(1) };
    assert_eq!(machine.one(keyed(in_session(), &[])), refused(Refusal::NoSession));
    // Create the session `id(1)`.
    machine.one(create(1));
    machine.modules.take_calls();
    machine.one(keyed(in_session(), &[]));
    machine.one(keyed(header(2), &[]));
    let sessions: Vec<_> = machine.modules.take_calls().iter().map(|call| call.session()).collect();
    assert_eq!(sessions, [Some([1; 16]), None]);
    // The session's own commands are not affected: its request 1 still runs.
    assert!(matches!(machine.one(command(1, 1, &[])), OperationResult::Responded { .. }));
}

#[test]
fn encodings_of_the_key_clock_never_change() {
    assert_eq!(Operation::ExpireKeys { minutes: 0x0102_0304 }.to_bytes(), [23, 1, 2, 3, 4]);
    assert_eq!(keys::key_ledger(KeyLifetime::Hours), [0x19, 2]);
    let ledger = KeyLedger { minute: 1, bytes: 2, counted_from: 3 };
    assert_eq!(ledger.to_bytes(), [1_u64, 2, 3].map(u64::to_be_bytes).concat());
}

#[test]
fn command_of_a_user_runs_once_and_only_in_its_own_export() {
    let payload = script(&[Action::Say(b"!".to_vec())]);
    let command = || Operation::UserCommand {
        header: header(1),
        user: "{}".into(),
        payload: payload.clone(),
    };
    assert_eq!(at_level_3().one(command()), OperationResult::Refused(Refusal::Superseded));
    let mut machine = Machine::new();
    machine.modules.take_calls();
    assert_eq!(machine.one(command()), machine.one(command()));
    let [call] = &machine.modules.take_calls()[..] else { panic!("not one call") };
    // The tag 1 is `tag::COMMAND`. The body begins with the length of the user's JSON.
    assert_eq!((call.export, call.tag(), call.session()), (Export::UserCommand, 1, None));
    assert_eq!(call.body(), [b"\x02\0\0\0{}", &payload[..]].concat());
}

/// Returns a correction, which is an operator's edit of the data. It writes the key `row`, and has this response.
fn correction_with(response: &[u8]) -> Operation {
    let write = Action::Put(b"row".to_vec(), b"new".to_vec());
    let payload = script(&[write, Action::Say(response.to_vec())]);
    Operation::OperatorCommand { header: header(1), payload }
}

#[test]
fn correction_runs_once_and_has_its_own_tag() {
    // `core` keeps the writes of a correction only if the module gives this fixed response.
    let command = || correction_with(correction::CONFIRMATION);
    let mut older_cluster = Machine::at_first_level();
    older_cluster.one(raise_level(levels::CORRECTIONS - 1));
    assert_eq!(older_cluster.one(command()), OperationResult::Refused(Refusal::Superseded));

    let mut machine = Machine::new();
    machine.modules.take_calls();
    assert_eq!(machine.one(command()), machine.one(command()));
    let [call] = &machine.modules.take_calls()[..] else { panic!("not one call") };
    // The tag 21 is `tag::CORRECTION`.
    assert_eq!((call.export, call.tag(), call.session()), (Export::Apply, 21, None));
    assert_eq!(machine.value(b"row"), Some(b"new".to_vec()));
}

#[test]
fn correction_without_the_confirmation_changes_nothing() {
    let mut machine = Machine::new();
    machine.one(correction_with(b""));
    assert_eq!(machine.value(b"row"), None);
}

#[test]
fn correction_has_a_fixed_encoding() {
    let patch = correction::Correction {
        action: correction::Action::Patch,
        collection: "c".to_owned(),
        key: "7".to_owned(),
        value: "{}".to_owned(),
        seen: Some(b"1".to_vec()),
        partition_key: None,
        meanings: vec![correction::KeyMeaning { types: "u8".to_owned(), bytes: vec![7] }],
        entries: None,
    };
    let payload = patch.to_payload();
    // The action, and then the collection, the key and the value. Each string follows its length, a little-endian u32.
    let head = b"\x02\x01\0\0\0c\x01\0\0\x007\x02\0\0\0{}";
    // An optional field begins with 1 if it is present, and is just 0 otherwise. `seen` is the value that the operator
    // has seen. `meanings` lists the keys that the text `7` can mean: their count, and then the types and bytes of
    // each.
    let seen = b"\x01\x01\0\0\x001";
    let no_partition_key = b"\0";
    let meanings = b"\x01\0\0\0\x02\0\0\0u8\x01\0\0\0\x07";
    assert_eq!(payload, [&head[..], seen, no_partition_key, meanings].concat());
    assert_eq!(correction::describe(&payload).as_deref(), Some("patch c 7 {}"));

    let command = Operation::OperatorCommand { header: header(1), payload: vec![7] };
    // The kind of the operation, the header, and the payload with its length.
    let bytes = [&[27], &header(1).to_bytes()[..], b"\0\0\0\x01\x07"].concat();
    assert_eq!(command.to_bytes(), bytes);
    assert_ne!(correction::idempotency_key("k", "ann"), correction::idempotency_key("k", "bob"));
}

#[test]
fn command_of_a_user_has_a_fixed_encoding() {
    let command = Operation::UserCommand { header: header(1), user: "{}".into(), payload: vec![7] };
    // The kind of the operation, the header, and the user and the payload with their lengths.
    let bytes = [&[24], &header(1).to_bytes()[..], b"\0\0\0\x02{}\0\0\0\x01\x07"].concat();
    assert_eq!((command.to_bytes(), command.level()), (bytes, levels::USERS));
    assert_ne!(user::idempotency_key([1; 16], "ann"), user::idempotency_key([1; 16], "bob"));
}
