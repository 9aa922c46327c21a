//! Queries, and conversions between payloads and JSON.
//!
//! The modules are WebAssembly text. A function returns `pair(address, length)`, which says where its outcome is in
//! memory. An outcome is a status byte, 0 for success, followed by the response. Untouched memory is zero, so
//! `pair(0, 1)` is a success with an empty response.
//!
//! The last argument of a call, such as `1_000`, is its deadline in ticks. Each `Engine::advance_epoch` is one tick.
//!
//! The *probe* is a module that does what `input(function, parameters, length, data)` says. With `data` at the address
//! `DATA`, it calls the host function, and responds with the function's result and `length` bytes from address `OUT`.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::module::{
    CallResult, Export, ModuleHash, ModuleLimits, ModuleReturn, PayloadKind, Trap,
};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_engine::{Config, Conversion, Engine, QueryError};

use crate::common::probe::{DATA, GET, OUT, PUT, input};
use crate::common::{
    ENGINE, apply_function, load, module, module_with, pair, probe, query, response, state_of,
};

/// Returns a read-only context in which the key `a` has the value `1`.
fn reads() -> CallContext {
    let state = state_of(&[("a", "1")]);
    CallContext::new(state, Access::Reads, ModuleLimits::default())
}

fn run(hash: ModuleHash, input: &[u8], ticks: u64) -> CallResult {
    query(&ENGINE, hash, input, &mut reads(), ticks).unwrap()
}

#[test]
fn query_reads_the_state() {
    let hash = load(&ENGINE, probe::WAT);
    // The parameters of `GET` are the address and length of the key, and those of the buffer for the value.
    let ran = run(hash, &input(GET, &[DATA, 1, OUT, 1], 1, b"a"), 1_000);
    // The length of the value as an i64, and the value.
    assert_eq!(response(&ran), b"\x01\0\0\0\0\0\0\x001");
}

#[test]
fn deadline_can_be_zero_or_unlimited() {
    // With an epoch above 0, adding `u64::MAX` ticks to it would overflow.
    ENGINE.advance_epoch();
    let hash = load(&ENGINE, probe::WAT);
    let input = input(GET, &[DATA, 1, OUT, 1], 1, b"a");
    assert!(run(hash, &input, u64::MAX).outcome.is_ok());
    assert_eq!(run(hash, &input, 0).outcome, Err(Trap::Deadline));
}

#[test]
fn query_cannot_write() {
    let hash = load(&ENGINE, probe::WAT);
    let ran = run(hash, &input(PUT, &[DATA, 1, DATA, 1], 0, b"a"), 1_000);
    assert_eq!(ran.outcome, Err(Trap::NotAllowed));
}

/// Advances the epoch at each read, so that the test needs no clock.
#[derive(Debug)]
struct TickingState;

impl StateView for TickingState {
    fn get(&self, _: &[u8]) -> Result<Option<Value>, Fault> {
        ENGINE.advance_epoch();
        Ok(None)
    }

    fn scan(
        &self,
        _: &[u8],
        _: Option<&[u8]>,
        _: Order,
        _: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        Ok(())
    }
}

#[test]
fn query_ends_at_its_deadline() {
    let body = format!(
        "{} (func (export \"quorate_query\") (param i32 i32) (result i64)
             (loop $again
                 (drop (call $get (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))
                 (br $again))
             unreachable)",
        apply_function("(i64.const 0)")
    );
    let import =
        r#"(import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))"#;
    let wat = module_with(import, "(memory (export \"memory\") 1 1)", &body);
    let hash = load(&ENGINE, &wat);
    let mut context =
        CallContext::new(Arc::new(TickingState), Access::Reads, ModuleLimits::default());
    let ran = query(&ENGINE, hash, b"", &mut context, 5).unwrap();
    assert_eq!(ran.outcome, Err(Trap::Deadline));
}

/// Returns a module whose query reads once, and then makes as many turns of a loop as its input has bytes, times 2^20.
fn spinning() -> String {
    let body = format!(
        "{} (func (export \"quorate_query\") (param i32) (param $turns i32) (result i64)
             (drop (call $get (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))
             (local.set $turns (i32.shl (local.get $turns) (i32.const 20)))
             (loop $again (br_if $again (local.tee $turns (i32.sub (local.get $turns) (i32.const 1)))))
             {})",
        apply_function("(i64.const 0)"),
        pair(0, 1)
    );
    let import =
        r#"(import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))"#;
    module_with(import, "(memory (export \"memory\") 1 1)", &body)
}

#[test]
fn loop_without_host_calls_ends_at_the_deadline() {
    let hash = load(&ENGINE, &spinning());
    let mut context =
        CallContext::new(Arc::new(TickingState), Access::Reads, ModuleLimits::default());
    let ran = query(&ENGINE, hash, &[0; 1000], &mut context, 1).unwrap();
    assert_eq!(ran.outcome, Err(Trap::Deadline));
}

#[test]
fn long_query_counts_all_of_its_fuel() {
    let hash = load(&ENGINE, &spinning());
    let ran = run(hash, &[0; 20], u64::MAX);
    assert!(ran.outcome.is_ok(), "{ran:?}");
    // A turn has five instructions, and the read costs a little over 1,000.
    let of_turns = 5 * (20 << 20);
    assert!((of_turns + 900..of_turns + 1_100).contains(&ran.fuel), "{}", ran.fuel);
}

#[test]
fn missing_query_export_and_missing_module_are_different_errors() {
    let hash = load(&ENGINE, &module(&apply_function(&pair(0, 1))));
    assert_eq!(run(hash, b"", 1).outcome, Err(Trap::NoSuchExport));
    let unknown = query(&ENGINE, ModuleHash([9; 32]), b"", &mut reads(), 1);
    assert!(matches!(unknown, Err(QueryError::Fault(_))), "{unknown:?}");
}

#[test]
fn conversions_get_the_payload_kind_and_no_store() {
    // `quorate_alloc` puts the input at address 1024. The byte before it is zero, and serves as the status byte. So
    // this expression, which computes `pair(1023, $length + 1)`, returns the input as the response.
    let echo = "(i64.or (i64.shl (i64.const 1023) (i64.const 32))
                        (i64.extend_i32_u (i32.add (local.get $length) (i32.const 1))))";
    let body = format!(
        "{} (func (export \"quorate_payload_from_json\") (param i32) (param $length i32) (result i64) {echo})
            (func (export \"quorate_payload_to_json\") (param i32 i32) (result i64)
                (drop (call $get (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))
                (i64.const 0))",
        apply_function("(i64.const 0)")
    );
    let import =
        r#"(import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))"#;
    let memory = "(memory (export \"memory\") 64 64)";
    let hash = load(&ENGINE, &module_with(import, memory, &body));
    let limits = ModuleLimits::default();
    let json = "x".repeat(2 << 20);
    let ran = ENGINE.payload_from_json(hash, &limits, PayloadKind::Answer, &json, 1_000).unwrap();
    // 4 is `PayloadKind::Answer`.
    assert_eq!(response(&ran)[..3], *b"\x04xx");
    assert_eq!(response(&ran).len(), 1 + json.len());
    // The conversion to JSON calls `store_get`, which a conversion may not do.
    let ran = ENGINE.payload_to_json(hash, &limits, PayloadKind::Command, b"", 1_000).unwrap();
    assert_eq!(ran.outcome, Err(Trap::NotAllowed));
}

/// A *brief* conversion has so little fuel that an async task may run it. It needs an idle instance, which an ordinary
/// conversion leaves behind, and returns `None` if it cannot do the work.
#[test]
fn brief_conversion_needs_an_idle_instance_and_little_work() {
    // Returns an empty payload, after a million rounds for each byte of JSON. The input has one more byte, its kind.
    let body = format!(
        "{} (func (export \"quorate_payload_from_json\") (param i32) (param $left i32) (result i64)
                (local.set $left (i32.mul (i32.sub (local.get $left) (i32.const 1)) (i32.const 1000000)))
                (loop $again
                    (local.set $left (i32.sub (local.get $left) (i32.const 1)))
                    (br_if $again (i32.gt_s (local.get $left) (i32.const 0))))
                {})
            (func (export \"quorate_payload_to_json\") (param i32 i32) (result i64) unreachable)",
        apply_function("(i64.const 0)"),
        pair(0, 1)
    );
    let engine = Engine::new(Config::default()).unwrap();
    let hash = load(&engine, &module(&body));
    let conversion = |limits: &ModuleLimits, json: &[u8]| {
        Conversion::new(hash, limits, Export::PayloadFromJson, PayloadKind::Command, json)
    };
    let limits = ModuleLimits::default();
    let (short, long) = (conversion(&limits, b""), conversion(&limits, b"5"));
    let converted = ModuleReturn::Success(Vec::new());

    assert_eq!(engine.convert_briefly(&short), None);
    assert_eq!(engine.convert(&short, 1).unwrap().outcome, Ok(converted.clone()));
    assert_eq!(engine.convert_briefly(&short), Some(converted.clone()));
    // The idle instance does not serve a conversion with a different memory limit.
    let smaller = ModuleLimits { memory_bytes_max: limits.memory_bytes_max / 2, ..limits };
    assert_eq!(engine.convert_briefly(&conversion(&smaller, b"")), None);

    assert_eq!(engine.convert_briefly(&long), None);
    assert_eq!(engine.convert(&long, 1).unwrap().outcome, Ok(converted));
    // After running out of fuel, the engine refuses brief conversions for a while, but not forever.
    let refused = (0..1000).take_while(|_| engine.convert_briefly(&short).is_none()).count();
    assert!((1..1000).contains(&refused), "{refused}");
}

#[test]
fn module_with_json_payloads_needs_no_conversions() {
    let wat = module(&apply_function(&pair(0, 1)));
    // Change the codec in the manifest.
    let hash = load(&ENGINE, &wat.replace("raw", "json"));
    let limits = ModuleLimits::default();
    let from = |kind, json| ENGINE.payload_from_json(hash, &limits, kind, json, 1_000).unwrap();
    let to = |kind, bytes| ENGINE.payload_to_json(hash, &limits, kind, bytes, 1_000).unwrap();
    let text = " { \"add\": 5 }";
    assert_eq!(response(&from(PayloadKind::Command, text)), text.as_bytes());
    assert_eq!(response(&to(PayloadKind::Answer, b"5")), b"5");
    // The payload of an error is plain text, and becomes a JSON string.
    assert_eq!(response(&to(PayloadKind::Error, b"not \"5\"")), b"\"not \\\"5\\\"\"");
    for broken in [from(PayloadKind::Command, "{"), to(PayloadKind::Response, b"")] {
        let error = broken.outcome.unwrap();
        assert!(matches!(error, ModuleReturn::ApplicationError { .. }), "{error:?}");
    }
    // With the codec `raw`, the same module needs the exports for conversions, and lacks them.
    let raw = load(&ENGINE, &wat);
    let ran = ENGINE.payload_from_json(raw, &limits, PayloadKind::Command, "5", 1_000).unwrap();
    assert_eq!(ran.outcome, Err(Trap::NoSuchExport));
}

#[test]
fn too_many_queries_at_once_are_refused() {
    let config = Config { queries_max: 1, ..Config::default() };
    let engine = Engine::new(config).unwrap();
    let hash = load(&engine, probe::WAT);
    let limits = ModuleLimits::default();
    // A runner runs queries one after another, and counts against `queries_max` until it is dropped.
    let runner = engine.query_runner(hash, &limits).unwrap();
    let busy = engine.query_runner(hash, &limits).map(drop);
    assert_eq!(busy, Err(QueryError::Busy { queries_max: 1 }));
    drop(runner);
    assert!(engine.query_runner(hash, &limits).is_ok());
}
