//! Damages one record at a time, and checks that `validate` names the rule. All other tests show that it accepts the
//! states that entries produce.

use std::sync::Arc;

use quorate_core::entry::RequestNumbering;
use quorate_core::idempotency::KeyLedger;
use quorate_core::memory::InMemoryState;
use quorate_core::records::{ModuleRecord, PayloadReferences, Record, SessionProgress, StateMeta};
use quorate_core::validation::{InvalidState, PacedValidation};
use quorate_core::{keys, validate};
use quorate_protocol::RequestId;
use quorate_protocol::v2::KeyLifetime;

use crate::keyed_commands::{header, keyed};
use crate::support::*;

/// Returns a state with two sessions, responses, a timer, and two requests whose payloads both sessions share.
fn sound_state() -> InMemoryState {
    let mut machine = Machine::new();
    let request = || Action::Request(vec![1, 2], b"r".to_vec());
    let timer = Action::SetTimer(9, b"t".to_vec(), Vec::new());
    machine.apply(vec![
        create(1),
        create_as(2, RequestNumbering::Any, [2; 16], &[]),
        command(1, 1, &[put(b"k", b"v"), request(), request(), timer]),
        keyed(header(1), &[]),
    ]);
    Arc::unwrap_or_clone(machine.state)
}

#[track_caller]
fn broken_rule(state: &InMemoryState) -> &'static str {
    match validate(state) {
        Err(InvalidState::BrokenRule { rule, .. }) => rule,
        other => panic!("no rule is broken: {other:?}"),
    }
}

fn first_key(state: &InMemoryState, prefix: u8) -> Vec<u8> {
    state.0.keys().find(|key| key[0] == prefix).unwrap().clone()
}

fn changed<R: Record>(key: &[u8], change: impl FnOnce(&mut R)) -> InMemoryState {
    let mut state = sound_state();
    let mut record = R::from_bytes(&state.0[key]).unwrap();
    change(&mut record);
    state.0.insert(key.to_vec(), record.to_bytes().into());
    state
}

#[test]
fn wrong_counter_is_found() {
    let progress = |change: fn(&mut SessionProgress)| changed(&keys::progress(id(1)), change);
    let module = |change: fn(&mut ModuleRecord)| {
        changed(&keys::module(Machine::first_module().hash()), change)
    };
    let ledger = keys::key_ledger(KeyLifetime::Hours);
    let references = first_key(&sound_state(), 0x16);
    let cases = [
        (changed(keys::META, |meta: &mut StateMeta| meta.sessions += 1), "counts the sessions"),
        (progress(|progress| progress.cached_responses += 1), "counts its cached responses"),
        (progress(|progress| progress.cached_bytes -= 1), "bytes of its cached responses"),
        (progress(|progress| progress.last_executed = RequestId(0)), "only an executed command"),
        (progress(|progress| progress.outbox -= 1), "counts the requests in its outbox"),
        (progress(|progress| progress.outbox_bytes += 1), "counts the bytes in its outbox"),
        (progress(|progress| progress.last_request = RequestId(3)), "without a gap"),
        (changed(&references, |count: &mut PayloadReferences| count.0 += 1), "a shared payload"),
        (changed(&ledger, |ledger: &mut KeyLedger| ledger.bytes += 1), "a ledger counts"),
        (module(|module| module.present += 1), "counts its chunks"),
        (module(|module| module.bytes += 1), "bytes of its chunks"),
    ];
    for (state, expected) in cases {
        let rule = broken_rule(&state);
        assert!(rule.contains(expected), "{rule}, and not: {expected}");
    }
}

#[test]
fn missing_record_is_found() {
    let sessions = 0x10..=0x17;
    for prefix in sessions.chain([0x19, 0x20, 0x21, 0x30, 0x31]) {
        let mut state = sound_state();
        state.0.remove(&first_key(&state, prefix));
        assert!(validate(&state).is_err(), "prefix {prefix:02x}");
    }
}

#[test]
fn leftover_record_is_found() {
    let cases: [(&[u8], &str); 7] = [
        (&[0x11, 0x12, 0x13], "a session that has ended"),
        (&[0x14], "each payload belongs"),
        (&[0x15], "each creation key"),
        (&[0x07, 0x08, 0x53, 0x54, 0x55, 0x56], "a split that has ended"),
        (&[0x0b, 0x0e, 0x35, 0x50, 0x51], "each record of a migration"),
        (&[0x52], "deferred acknowledgement"),
        (&[0x1c, 0x41, 0x57, 0xff], "known prefix"),
    ];
    for (prefixes, expected) in cases {
        for &prefix in prefixes {
            let mut state = sound_state();
            state.0.insert([&[prefix][..], &[9; 16]].concat(), Vec::new().into());
            let rule = broken_rule(&state);
            assert!(rule.contains(expected), "prefix {prefix:02x}: {rule}");
        }
    }
}

#[test]
fn record_that_is_cut_short_is_found() {
    for prefix in [0x00, 0x10, 0x11, 0x12, 0x13, 0x19, 0x21, 0x30] {
        let mut state = sound_state();
        state.0.insert(first_key(&state, prefix), vec![0].into());
        assert_eq!(broken_rule(&state), "each record can be decoded", "prefix {prefix:02x}");
    }
}

#[test]
fn only_records_of_the_core_make_checks_rarer() {
    let entries_until_found = |mut state: InMemoryState| {
        let mut validation = PacedValidation::default();
        validation.after_entry(&state, 0).unwrap();
        state.0.insert(vec![0xff], Vec::new().into());
        (1..1_000).find(|index| validation.after_entry(&state, *index).is_err()).unwrap()
    };
    assert_eq!(entries_until_found(sound_state()), 1);

    let mut with_data = sound_state();
    let row = |number: u32| (keys::module_entry(&number.to_be_bytes()), Vec::new().into());
    with_data.0.extend((0..1_600).map(row));
    assert_eq!(entries_until_found(with_data), 1);

    let mut with_responses = Machine::new();
    with_responses.apply((0..=255).map(|key| keyed(header(key), &[])).collect());
    assert_eq!(entries_until_found(Arc::unwrap_or_clone(with_responses.state)), 16);
}
