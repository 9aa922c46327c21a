//! A trap at a limit names the limit, its size and its setting.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::module::{Export, ModuleLimits, Trap};
use quorate_engine::Diagnostic;

use crate::common::{
    ENGINE, RecordedDiagnostics, apply_function, load, module_with, pair, state_of,
};

const IMPORTS: &str = r#"(import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
                         (import "quorate" "emit" (func $emit (param i32 i32)))"#;
/// A memory of up to 4 MiB, which begins with a stack of 64 KiB.
const MEMORY: &str =
    r#"(memory (export "memory") 32 64) (global $pointer (mut i32) (i32.const 65536))"#;

/// Returns the trap of a `quorate_apply` with this body, and the text about its limit.
fn trap_with(limits: &ModuleLimits, body: &str) -> (Trap, Option<String>) {
    let hash = load(&ENGINE, &module_with(IMPORTS, MEMORY, &apply_function(body)));
    let recorded = Arc::new(RecordedDiagnostics::default());
    let mut instance = ENGINE.instantiate_with_diagnostics(hash, limits, recorded.clone()).unwrap();
    let mut context = CallContext::new(state_of(&[]), Access::Writes, limits.clone());
    instance.call(Export::Apply, b"", 10_000_000, &mut context).unwrap();
    match recorded.0.lock().unwrap().pop() {
        Some(Diagnostic::Trapped { trap, limit, .. }) => (trap, limit),
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_limit_is_named() {
    let limits = ModuleLimits {
        write_bytes_max: 1 << 10,
        response_bytes_max: 100,
        effect_bytes_max: 2 << 10,
        ..ModuleLimits::default()
    };
    let large_frame = "(global.set $pointer (i32.sub (global.get $pointer) (i32.const 70000)))
                       (i64.load (global.get $pointer))";
    let put = |bytes: u32| {
        format!(
            "(call $put (i32.const 0) (i32.const 1) (i32.const 0) (i32.const {bytes})) unreachable"
        )
    };
    for (body, trap, parts) in [
        (large_frame, Trap::Wasm, ["the stack", "64 KiB", "-zstack-size"]),
        (
            "(drop (memory.grow (i32.const 33))) unreachable",
            Trap::Wasm,
            ["the heap", "4 MiB", "--max-memory"],
        ),
        (
            "(call $apply (i32.const 0) (i32.const 0))",
            Trap::StackOverflow,
            ["recursion", "2 MiB", "no setting"],
        ),
        ("(loop (br 0)) unreachable", Trap::OutOfFuel, ["fuel", "10000000", "fuel-per-command"]),
        (&put(2_000), Trap::WriteLimit, ["written", "1 KiB", "writes-per-command"]),
        (&put((1 << 20) + 1), Trap::WriteLimit, ["value", "1 MiB", "no setting"]),
        (&pair(0, 102), Trap::ResponseLimit, ["response", "100 bytes", "response-max"]),
        (
            "(call $emit (i32.const 0) (i32.const 3000)) unreachable",
            Trap::EffectLimit,
            ["requests", "2 KiB", "effect-bytes-per-command"],
        ),
    ] {
        let (found, limit) = trap_with(&limits, body);
        let limit = limit.unwrap_or_default();
        assert_eq!(found, trap, "{body}");
        assert!(parts.iter().all(|part| limit.contains(part)), "{body}: {limit}");
    }
}

#[test]
fn heap_names_the_lower_of_its_two_limits() {
    let limits = ModuleLimits { memory_bytes_max: 3 << 20, ..ModuleLimits::default() };
    let (_, limit) = trap_with(&limits, "(drop (memory.grow (i32.const 17))) unreachable");
    let expected = "the heap is full: the module's memory may have 3 MiB; the cluster's limit `memory-max` sets that";
    assert_eq!(limit.as_deref(), Some(expected));
}

#[test]
fn other_traps_name_no_limit() {
    for body in [
        "unreachable",
        "(i64.load (i32.const -8))",
        "(drop (memory.grow (i32.const 1))) unreachable",
    ] {
        assert_eq!(trap_with(&ModuleLimits::default(), body), (Trap::Wasm, None), "{body}");
    }
}
