//! A command with a used idempotency key is a repeat if it means the same as the first one.
//!
//! The scripted module reads a missing field `fee` as 0, and leaves the field `pin` out when it writes a command. Its
//! response to JSON is a zero byte.

use std::sync::Arc;

use quorate_core::apply::apply;
use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::idempotency::{KEPT_BYTES_MAX, KeyLedger, PAYLOADS_UP_TO_BYTES};
use quorate_core::module::Export;
use quorate_core::records::{CachedResponse, KeyedResponse, Record as _, half_hash};
use quorate_core::result::{OperationResult, Refusal, Response};
use quorate_core::state::StateView;
use quorate_core::{keys, levels};
use quorate_protocol::v2::KeyLifetime;

use crate::keyed_commands::header;
use crate::support::*;

const FIRST: &str = r#"{"to":"ann","cents":500}"#;
const RESPELT: &str = r#"{ "cents": 5e2, "to": "\u0061nn" }"#;
const WITH_DEFAULT: &str = r#"{"cents":500,"fee":0,"to":"ann"}"#;
const OTHER: &str = r#"{"to":"ann","cents":501}"#;
/// The result of a command that may be a repeat, but is not recognised.
const UNDECIDED: OperationResult = OperationResult::Refused(Refusal::Conflict);

/// A machine whose module has JSON payloads.
struct Bank {
    machine: Machine,
    code: Code,
}

impl Bank {
    fn new() -> Self {
        Self::at_level(levels::NEWEST)
    }

    fn at_level(level: u32) -> Self {
        let mut bank = Self { machine: Machine::at_level(level), code: Machine::first_module() };
        bank.deploy("2.0.0");
        bank
    }

    fn deploy(&mut self, version: &str) {
        self.deploy_with_codec(version, "json");
    }

    fn deploy_with_codec(&mut self, version: &str, codec: &str) {
        let mut next = Code::new(version, 1);
        next.manifest.codec = codec.to_owned();
        self.machine.apply(chunks(&next));
        let activated = self.machine.one(activate(Some(&self.code), &next));
        assert_eq!(activated, OperationResult::Activated { hash: next.hash() });
        self.code = next;
    }

    /// Returns the header that the HTTP API would send. All commands have the same idempotency key.
    fn header(&self, json: &str) -> KeyedCommandHeader {
        let fingerprint = half_hash(json.as_bytes());
        KeyedCommandHeader { fingerprint, module: self.code.hash(), ..header(1) }
    }

    fn send_with(&mut self, header: KeyedCommandHeader, json: &str) -> OperationResult {
        self.machine.one(Operation::KeyedCommand { header, payload: json.into() })
    }

    fn send(&mut self, json: &str) -> OperationResult {
        self.send_with(self.header(json), json)
    }
}

#[test]
fn repeat_in_any_spelling_gets_the_first_response() {
    let mut bank = Bank::new();
    let first = bank.send(FIRST);
    let index = bank.machine.index;
    assert_eq!(first, success(index, &[0]));
    bank.machine.modules.take_calls();
    for json in [FIRST, RESPELT, WITH_DEFAULT] {
        assert_eq!(bank.send(json), first, "{json}");
    }
    assert_eq!(bank.send(OTHER), OperationResult::KeyUsed { index });
    assert!(bank.machine.modules.take_calls().iter().all(|call| call.export != Export::Apply));
}

#[test]
fn repeat_may_leave_out_a_default_also_after_a_deployment() {
    let mut bank = Bank::new();
    let first = bank.send(WITH_DEFAULT);
    let for_old_module = bank.header(RESPELT);
    bank.deploy("3.0.0");
    assert_eq!(bank.send_with(for_old_module, RESPELT), refused(Refusal::Superseded));
    assert_eq!(bank.send(RESPELT), first);
    // The old module may have had other defaults.
    assert_eq!(bank.send(OTHER), UNDECIDED);
}

#[test]
fn same_binary_payload_may_be_another_command_after_a_deployment() {
    let mut bank = Bank::new();
    bank.deploy_with_codec("3.0.0", "postcard");
    let first = bank.send(FIRST);
    // The sender writes different JSON, which the module encodes as the same bytes.
    assert_eq!(bank.send_with(bank.header(RESPELT), FIRST), first);
    bank.deploy_with_codec("4.0.0", "postcard");
    assert_eq!(bank.send_with(bank.header(OTHER), FIRST), UNDECIDED);
    assert_eq!(bank.send(FIRST), first);
}

#[test]
fn command_in_another_session_is_different_only_if_its_meaning_is() {
    let mut bank = Bank::new();
    bank.send(FIRST);
    let index = bank.machine.index;
    let in_session = KeyedCommandHeader { session: Some(id(1)), ..bank.header(RESPELT) };
    assert_eq!(bank.send_with(in_session, RESPELT), UNDECIDED);
    let in_session = KeyedCommandHeader { session: Some(id(1)), ..bank.header(OTHER) };
    assert_eq!(bank.send_with(in_session, OTHER), OperationResult::KeyUsed { index });
}

#[test]
fn commands_may_differ_in_a_field_that_the_module_does_not_show() {
    let mut bank = Bank::new();
    let first = bank.send(r#"{"to":"ann","pin":1}"#);
    assert_eq!(bank.send(r#"{"pin":1,"to":"ann"}"#), first);
    assert_eq!(bank.send(r#"{"to":"ann","pin":1,"fee":0}"#), first);
    assert_eq!(bank.send(r#"{"to":"ann","pin":2}"#), UNDECIDED);
}

#[test]
fn hidden_field_in_only_one_command_makes_no_repeat() {
    const WITH_PIN: &str = r#"{"to":"ann","cents":500,"pin":1}"#;
    for (first, second) in [(FIRST, WITH_PIN), (WITH_DEFAULT, WITH_PIN), (WITH_PIN, FIRST)] {
        let mut bank = Bank::new();
        bank.send(first);
        assert_eq!(bank.send(second), UNDECIDED, "{first} and {second}");
    }
}

#[test]
fn spelling_is_ignored_even_if_the_payload_is_not_kept() {
    let padding = " ".repeat(KEPT_BYTES_MAX as usize);
    let large = format!("{FIRST}{padding}");
    for (lifetime, json) in [(KeyLifetime::Hours, &*large), (KeyLifetime::Minutes, FIRST)] {
        let mut bank = Bank::new();
        let mut send = |json: &str| {
            let header = KeyedCommandHeader { lifetime, ..bank.header(json) };
            bank.send_with(header, json)
        };
        let first = send(json);
        assert_eq!(send(RESPELT), first, "{lifetime:?}");
        assert_eq!(send(OTHER), UNDECIDED, "{lifetime:?}");
    }
}

#[test]
fn payloads_leave_the_room_to_responses() {
    let bank = Bank::new();
    let keeps_payload = |bytes| {
        let mut state = (*bank.machine.state).clone();
        let ledger = KeyLedger { bytes, ..KeyLedger::default() };
        state.0.insert(keys::key_ledger(KeyLifetime::Hours), ledger.to_bytes().into());
        let command = Operation::KeyedCommand { header: bank.header(FIRST), payload: FIRST.into() };
        let entry = bank.machine.next_entry(vec![command]);
        let state: Arc<dyn StateView> = Arc::new(state);
        let index = bank.machine.index + 1;
        let applied = apply(&state, &bank.machine.modules, index, &entry);
        let mut state = (*bank.machine.state).clone();
        state.write(applied.unwrap().writes);
        state.0.values().any(|value| value.ends_with(FIRST.as_bytes()))
    };
    assert!(keeps_payload(PAYLOADS_UP_TO_BYTES - 1));
    assert!(!keeps_payload(PAYLOADS_UP_TO_BYTES));
}

#[test]
fn keys_of_a_lower_level_stay_valid() {
    let mut bank = Bank::at_level(levels::REPEATS_BY_MEANING - 1);
    // This is the spelling of the module, and so that of a generated client.
    let first = bank.send(WITH_DEFAULT);
    assert_eq!(bank.send(WITH_DEFAULT), first);
    assert_eq!(bank.send(FIRST), UNDECIDED);
    bank.machine.one(raise_level(levels::REPEATS_BY_MEANING));
    assert_eq!(bank.send(WITH_DEFAULT), first);
    assert_eq!(bank.send(r#"{"cents":500,"to":"ann"}"#), first);
    assert_eq!(bank.send(OTHER), UNDECIDED);
}

#[test]
fn response_with_a_payload_has_a_fixed_encoding() {
    let cached = CachedResponse { payload_hash: [1; 16], index: 2, response: Response::Void };
    let old = cached.to_bytes();
    for (payload, end) in [(None, &b""[..]), (Some(vec![7]), &b"\0\0\0\x01\x07"[..])] {
        let stored = KeyedResponse { cached: cached.clone(), payload };
        let bytes = [&old[..], end].concat();
        assert_eq!(stored.to_bytes(), bytes);
        assert_eq!(KeyedResponse::from_bytes(&bytes), Ok(stored));
    }
}
