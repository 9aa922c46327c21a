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
