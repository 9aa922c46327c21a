//! The bytes and the JSON of the key-value store's payloads. `built-in/kv/src/wire.rs` describes the bytes.
//!
//! zio-raft is a Raft library for Scala. The clients of its key-value example must work with this module.
//!
//! In the byte strings, a text has its length in four bytes before it. So `\0\0\0\x01k` is the text `k`, and
//! `\0\0\0\x011` is the text `1`. A flag is `\0` for false, or `\xff` for true. An optional text is `\0`, or `\xff` and
//! the text. Most payloads begin with a letter for their kind, such as `G` for get.

use std::fmt::Debug;

use quorate_guest::{Codec, Error};
use quorate_module_kv::{Answer, Bytes, Command, Entry, Kv, Notification, Query, Response, code};
use quorate_sim::{Failure, PayloadKind, Sim};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Starts a simulation. `native_and_wasm!` calls each listed test with a `Start` for native code, and with one for
/// WebAssembly.
type Start = fn() -> Sim<Kv>;

quorate_sim::native_and_wasm!(
    Kv,
    concat!(env!("CARGO_MANIFEST_DIR"), "/../prebuilt/kv.wasm"),
    [
        zio_rafts_payloads_are_ours_byte_for_byte,
        a_zio_raft_client_sets_watches_and_gets,
        other_payloads_have_the_same_style,
        bounds_of_a_range_are_optional,
        payload_of_an_error_is_its_message,
        malformed_payloads_are_application_errors,
    ]
);

/// Returns the bytes of a payload that zio-raft encoded.
fn golden(name: &str) -> Vec<u8> {
    let file = include_str!("../../../protocol/tests/golden/zio-raft-v1.json");
    let file: serde_json::Value = serde_json::from_str(file).unwrap();
    unhex(file["kv"][name].as_str().unwrap())
}

/// Decodes hexadecimal digits, and skips the spaces between them.
fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text
        .chars()
        .filter(|digit| *digit != ' ')
        .map(|digit| digit.to_digit(16).unwrap() as u8)
        .collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

/// Checks the bytes and the JSON of `value`, in both directions.
#[track_caller]
fn assert_forms<T>(start: Start, kind: PayloadKind, value: T, bytes: &[u8], json: &str)
where
    Bytes: Codec<T>,
    T: Debug + PartialEq + Serialize + DeserializeOwned,
{
    assert_eq!(Bytes::encode(&value).unwrap(), bytes);
    assert_eq!(Bytes::decode(bytes), Ok(value));
    let mut sim = start();
    assert_eq!(sim.payload_to_json(kind, bytes).unwrap(), json);
    assert_eq!(sim.payload_from_json(kind, json).unwrap(), bytes);
}

fn zio_rafts_payloads_are_ours_byte_for_byte(start: Start) {
    let key = || "test-key".to_owned();
    let value = || "test-value".to_owned();
    assert_forms(
        start,
        PayloadKind::Command,
        Command::Set { key: key(), value: value() },
        &golden("Set"),
        r#"{"set":{"key":"test-key","value":"test-value"}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Command,
        Command::Watch { key: key() },
        &golden("Watch"),
        r#"{"watch":{"key":"test-key"}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Query,
        Query::Get { key: key() },
        &golden("Get"),
        r#"{"get":{"key":"test-key"}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Request,
        Notification::Value { key: key(), value: value() },
        &golden("Notification"),
        r#"{"value":{"key":"test-key","value":"test-value"}}"#,
    );
    // The results of set and watch are empty. That of get is `00`, or `ff` and the text.
    assert_forms(start, PayloadKind::Response, Response::Done, b"", r#""done""#);
    assert_forms(start, PayloadKind::Answer, Answer::Value(None), b"\0", r#"{"value":null}"#);
    assert_forms(
        start,
        PayloadKind::Answer,
        Answer::Value(Some("1".into())),
        b"\xff\0\0\0\x011",
        r#"{"value":"1"}"#,
    );
}

fn a_zio_raft_client_sets_watches_and_gets(start: Start) {
    let mut sim = start();
    let session = sim.session(&[("protocol", "kvstore")]);
    assert_eq!(sim.query_bytes(&golden("Get")).unwrap(), b"\0");
    assert_eq!(sim.call_bytes(session, &golden("Watch")).unwrap(), b"");
    assert_eq!(sim.call_bytes(session, &golden("Set")).unwrap(), b"");
    assert_eq!(sim.query_bytes(&golden("Get")).unwrap(), unhex("ff 0000000a 746573742d76616c7565"));
    assert_eq!(sim.requests_bytes(session)[0].payload, golden("Notification"));
}

fn other_payloads_have_the_same_style(start: Start) {
    let key = || "k".to_owned();
    assert_forms(
        start,
        PayloadKind::Command,
        Command::Get { key: key() },
        b"G\0\0\0\x01k",
        r#"{"get":{"key":"k"}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Command,
        Command::Delete { key: key() },
        b"X\0\0\0\x01k",
        r#"{"delete":{"key":"k"}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Command,
        Command::Unwatch { key: key() },
        b"U\0\0\0\x01k",
        r#"{"unwatch":{"key":"k"}}"#,
    );
    for (expected, bytes, json) in [
        (
            None,
            &b"C\0\0\0\x01k\0\0\0\0\x012"[..],
            r#"{"compare-and-set":{"key":"k","expected":null,"value":"2"}}"#,
        ),
        (
            Some("1".to_owned()),
            b"C\0\0\0\x01k\xff\0\0\0\x011\0\0\0\x012",
            r#"{"compare-and-set":{"key":"k","expected":"1","value":"2"}}"#,
        ),
    ] {
        let value = "2".to_owned();
        let command = Command::CompareAndSet { key: key(), expected, value };
        assert_forms(start, PayloadKind::Command, command, bytes, json);
    }
    assert_forms(
        start,
        PayloadKind::Response,
        Response::Deleted(true),
        b"X\xff",
        r#"{"deleted":true}"#,
    );
    assert_forms(
        start,
        PayloadKind::Response,
        Response::CompareAndSet { swapped: false, previous: None },
        b"C\0\0",
        r#"{"compare-and-set":{"swapped":false,"previous":null}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Response,
        Response::Value(Some("1".into())),
        b"\xff\0\0\0\x011",
        r#"{"value":"1"}"#,
    );
    assert_forms(
        start,
        PayloadKind::Query,
        Query::Range { start: "a".into(), end: Some("b".into()), limit: 258 },
        b"R\0\0\0\x01a\xff\0\0\0\x01b\0\0\x01\x02",
        r#"{"range":{"start":"a","end":"b","limit":258}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Answer,
        Answer::Range { entries: vec![Entry { key: key(), value: "1".into() }], more: true },
        b"R\0\0\0\x01\0\0\0\x01k\0\0\0\x011\xff",
        r#"{"range":{"entries":[{"key":"k","value":"1"}],"more":true}}"#,
    );
    assert_forms(
        start,
        PayloadKind::Request,
        Notification::Deleted { key: key() },
        b"X\0\0\0\x01k",
        r#"{"deleted":{"key":"k"}}"#,
    );
}

fn bounds_of_a_range_are_optional(start: Start) {
    let mut sim = start();
    // The start is empty, there is no end, and the limit is 100.
    assert_eq!(
        sim.payload_from_json(PayloadKind::Query, r#"{"range":{}}"#).unwrap(),
        b"R\0\0\0\0\0\0\0\0\x64"
    );
}

fn payload_of_an_error_is_its_message(start: Start) {
    let mut sim = start();
    assert_eq!(sim.payload_to_json(PayloadKind::Error, b"a \"key\"").unwrap(), r#""a \"key\"""#);
}

/// Cuts payloads at each length, appends a byte, and changes each byte. The result must be an error
/// or another payload, but never a panic.
fn malformed_payloads_are_application_errors(start: Start) {
    let payloads = [
        golden("Set"),
        golden("Watch"),
        golden("Get"),
        b"C\0\0\0\x01k\xff\0\0\0\x011\0\0\0\x012".to_vec(),
        b"R\0\0\0\x01a\xff\0\0\0\x01b\0\0\x01\x02".to_vec(),
        // A key whose length is too large, and a key that is not UTF-8.
        b"S\xff\xff\xff\xffk".to_vec(),
        b"S\0\0\0\x01\xff\0\0\0\0".to_vec(),
    ];
    let mut sim = start();
    let session = sim.session(&[]);
    let mut refused = 0;
    let mut check = |payload: &[u8]| {
        for result in [
            sim.call_bytes(session, payload),
            sim.query_bytes(payload),
            sim.payload_to_json(PayloadKind::Response, payload).map(String::into_bytes),
            sim.payload_to_json(PayloadKind::Answer, payload).map(String::into_bytes),
            sim.payload_to_json(PayloadKind::Request, payload).map(String::into_bytes),
        ] {
            match result {
                Ok(_) => {}
                Err(Failure::Error(error)) => {
                    assert!(matches!(error.code(), Error::MALFORMED_PAYLOAD | code::KEY_TOO_LONG));
                    refused += 1;
                }
                Err(other) => panic!("{payload:02x?}: {other}"),
            }
        }
    };
    for payload in payloads {
        for length in 0..payload.len() {
            check(&payload[..length]);
        }
        check(&[&payload[..], &[0]].concat());
        for at in 0..payload.len() {
            for byte in [0, 1, 0x7f, 0x80, 0xff] {
                let mut changed = payload.clone();
                changed[at] = byte;
                check(&changed);
            }
        }
    }
    // Make sure that the damage has worked, and that many payloads were malformed.
    assert!(refused > 1000, "{refused}");
}

#[test]
fn payload_of_another_length_is_an_error() {
    let mut longer = golden("Set");
    longer.push(0);
    assert!(<Bytes as Codec<Command>>::decode(&longer).is_err());
    let shorter = &golden("Set")[..20];
    assert!(<Bytes as Codec<Command>>::decode(shorter).is_err());
}
