//! Tests of the counter, natively and as WebAssembly.
//!
//! `native_and_wasm!` runs each listed function twice, with a `start` that creates either kind of
//! simulation. `#[module]` generates the trait `CounterCalls`, which adds methods such as `add`.

#![allow(clippy::unwrap_used, reason = "tests")]

use quorate_guest::Error;
use quorate_module_counter::{Counter, CounterCalls};
use quorate_sim::{PayloadKind, Sim};

quorate_sim::native_and_wasm!(
    Counter,
    concat!(env!("CARGO_MANIFEST_DIR"), "/../prebuilt/counter.wasm"),
    [
        commands_answer_the_new_value_and_the_query_the_present_one,
        value_stops_at_the_largest_number,
        payloads_are_json,
        malformed_command_is_an_error_and_changes_nothing,
    ]
);

fn commands_answer_the_new_value_and_the_query_the_present_one(start: fn() -> Sim<Counter>) {
    let mut sim = start();
    assert_eq!(sim.value(), Ok(0));
    assert_eq!(sim.add(5), Ok(5));
    assert_eq!(sim.add(2), Ok(7));
    assert_eq!(sim.value(), Ok(7));
    assert_eq!(sim.reset(), Ok(0));
    assert_eq!(sim.value(), Ok(0));
}

fn value_stops_at_the_largest_number(start: fn() -> Sim<Counter>) {
    let mut sim = start();
    sim.add(u64::MAX).unwrap();
    assert_eq!(sim.add(1), Ok(u64::MAX));
}

fn payloads_are_json(start: fn() -> Sim<Counter>) {
    let mut sim = start();
    let session = sim.session(&[]);
    assert_eq!(sim.call_bytes(session, br#"{"add":5}"#).unwrap(), b"5");
    assert_eq!(sim.call_bytes(session, br#""reset""#).unwrap(), b"0");
    let payload = sim.payload_from_json(PayloadKind::Command, r#"{"add":5}"#).unwrap();
    assert_eq!(payload, br#"{"add":5}"#);
    assert_eq!(sim.payload_to_json(PayloadKind::Answer, b"7").unwrap(), "7");
}

fn malformed_command_is_an_error_and_changes_nothing(start: fn() -> Sim<Counter>) {
    let mut sim = start();
    let session = sim.session(&[]);
    sim.add(1).unwrap();
    let before = sim.state();
    // Empty, not UTF-8, negative, larger than a `u64`, two commands, unknown, and nested too deeply.
    for bad in [
        &b""[..],
        b"\xff\xfe",
        br#"{"add":-1}"#,
        br#"{"add":18446744073709551616}"#,
        br#"{"add":1}{"add":1}"#,
        br#""restart""#,
        &[b'['; 100_000],
    ] {
        let failure = sim.call_bytes(session, bad).unwrap_err();
        assert_eq!(failure.code(), Some(Error::MALFORMED_PAYLOAD));
    }
    assert_eq!(sim.state(), before);
}
