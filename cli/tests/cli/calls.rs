//! Tests the idempotency keys and sessions of `quorate call`, against `quorate dev`.

use std::process::{Command, Output};

use quorate_tests::request;

use crate::dev::{Dev, start, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

fn counter() -> Dev {
    start_with(Command::new(QUORATE), 1, &["--module", "counter"])
}

#[track_caller]
fn assert_fails(output: &Output, exit_code: i32, text: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(exit_code) && errors.contains(text), "{output:?}");
}

#[test]
fn repeat_gets_the_first_response_also_over_http() {
    let dev = counter();
    let add = ["call", r#"{"add":5}"#, "--idempotency-key", "order-7"];
    let first = dev.json(&add);
    assert_eq!(dev.json(&["call", r#"{"add":1}"#])["response"], 6);
    assert_eq!(dev.json(&add), first);
    let address = format!("127.0.0.1:{}", dev.port + 50);
    let repeat = request(&address, "POST /v1/call/add", "Idempotency-Key: order-7\r\n", "5");
    assert_eq!(repeat.trim(), "5");

    assert_fails(&dev.run(&["call", "add", "6", "--idempotency-key", "order-7"]), 1, "[key-used]");
    assert_fails(&dev.run(&["call", "add", "6", "--idempotency-key", ""]), 2, "[invalid-input]");
    assert_eq!(dev.json(&["query", "null"])["response"], 6);
}

#[test]
fn repeat_is_recognised_in_any_spelling() {
    let dev = start(1);
    let address = format!("127.0.0.1:{}", dev.port + 50);
    let post = |path: &str, body: &str| {
        request(&address, &format!("POST {path}"), "Idempotency-Key: order-7\r\n", body)
    };
    // A second run of this command would have a different response, because the key then has a value.
    let first = post("/v1/call/compare-and-set", r#"{"key":"a","value":"1"}"#);
    let respelt = r#"{ "compare-and-set": { "value": "1", "expected": null, "key": "\u0061" } }"#;
    assert_eq!(post("/v1/call", respelt), first);
    let by_name = ["call", "compare-and-set", "value=1", "expected=null", "key=a"];
    let repeat = dev.json(&[&by_name[..], &["--idempotency-key", "order-7"]].concat());
    assert_eq!(repeat["response"], serde_json::from_str::<serde_json::Value>(&first).unwrap());

    let other = post("/v1/call/compare-and-set", r#"{"key":"a","value":"2"}"#);
    assert!(other.contains("key-used") && other.contains(r#""applied":"no""#), "{other}");
}

#[test]
fn field_that_is_given_twice_is_refused() {
    let dev = start(1);
    let json = r#"{"set":{"key":"a","value":"1","value":"900"}}"#;
    let message = "the field `value` is given twice";
    assert_fails(&dev.run(&["call", json]), 2, message);
    let refusal = request(&format!("127.0.0.1:{}", dev.port + 50), "POST /v1/call", "", json);
    assert!(refusal.contains("invalid-payload") && refusal.contains(message), "{refusal}");
}

#[test]
fn command_has_only_a_session_that_the_user_names() {
    let dev = start(1);
    let watch = ["call", "watch", "key=a"];
    assert_fails(&dev.run(&watch), 1, "quorate session new");

    let new_session = || String::from_utf8(dev.run(&["session", "new"]).stdout).unwrap();
    let watch_in = |session: &str| {
        dev.run(&[&watch[..], &["--idempotency-key", "k", "--session", session]].concat())
    };
    let session = new_session();
    assert!(watch_in(&session).status.success());
    assert!(watch_in(&session).status.success());
    // The stored response says nothing about a different session.
    assert_fails(&watch_in(&new_session()), 1, "[key-used]");
}
