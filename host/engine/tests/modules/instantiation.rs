//! Tests of the code that runs when an instance is created. wasmtime generates such code to fill the memories and
//! tables that it cannot simply memory-map. A module can also bring its own, in the export `_initialize`.
//!
//! The modules are WebAssembly text. A function writes its outcome to memory: the byte 0 for success, followed by the
//! response. It then returns `pair(address, length)` of these bytes.
//!
//! *Fuel* is the count of work that limits a call. `run` and `trap` call `quorate_apply` in a new instance.

use quorate_core::context::{Access, CallContext, Isolation};
use quorate_core::module::{Export, ModuleLimits, ModuleReturn, Modules as _, PayloadKind, Trap};

use super::common::*;

/// The deadline of queries and conversions, in ticks of `Engine::advance_epoch`. These tests never reach it.
const TICKS: u64 = 1_000;

#[test]
fn initialisation_uses_neither_fuel_nor_query_time() {
    // The last case below has data at the address 39,000,000. A memory of 600 pages of 64 KiB ends just after it.
    let memory = "(memory (export \"memory\") 600 1024)";
    for (name, initial) in [
        ("a passive segment of elements", "(elem funcref (ref.func $apply))"),
        (
            "elements with and without a function",
            "(table 9 funcref) (elem (i32.const 2) funcref (ref.null func) (ref.func $apply))",
        ),
        (
            "data at both ends of a memory",
            "(data (i32.const 8) \"x\") (data (i32.const 39000000) \"y\")",
        ),
    ] {
        // Responds with the bytes at the two addresses that only the last case initialises.
        let answers = format!(
            "(i32.store8 (i32.const 0) (i32.const 0))
             (i32.store8 (i32.const 1) (i32.load8_u (i32.const 8)))
             (i32.store8 (i32.const 2) (i32.load8_u (i32.const 39000000)))
             {}",
            pair(0, 3)
        );
        let body = format!(
            "{initial} {} (func (export \"quorate_query\") (param i32 i32) (result i64) {answers})",
            apply_function(&answers)
        );
        let wat = module_with("", memory, &body);
        let data = if name.starts_with("data") { b"xy" } else { b"\0\0" };
        let ran = run(&wat);
        assert_eq!(response(&ran), data, "{name}");

        // A query gives the same answer within its deadline, and a second instance uses the same fuel as the first.
        let hash = load(&ENGINE, &wat);
        let limits = ModuleLimits::default();
        let mut context = CallContext::new(state_of(&[]), Access::Reads, limits.clone());
        let answer = query(&ENGINE, hash, b"", &mut context, TICKS).unwrap();
        assert_eq!(answer.outcome, Ok(ModuleReturn::Success(data.to_vec())), "{name}");
        let mut instance = ENGINE.instantiate(hash, &limits).unwrap();
        let again = instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap();
        assert_eq!((again.outcome, again.fuel), (ran.outcome, ran.fuel), "{name}");
    }
}

/// Returns a module that counts how often its `_initialize` has run, and answers every call with this count.
/// `initialize` is appended to the body of that function.
fn initialises(initialize: &str) -> String {
    let answer = format!("(i32.store8 (i32.const 65) (global.get $times)) {}", pair(64, 2));
    let exports = ["query", "payload_from_json", "payload_to_json"].map(|name| {
        format!("(func (export \"quorate_{name}\") (param i32 i32) (result i64) {answer})")
    });
    let import = "(import \"quorate\" \"store_put\" (func $put (param i32 i32 i32 i32)))";
    let body = format!(
        "(global $times (mut i32) (i32.const 0))
         (func (export \"_initialize\")
             (global.set $times (i32.add (global.get $times) (i32.const 1))) {initialize})
         {} {}",
        apply_function(&answer),
        exports.concat()
    );
    module_with(import, "(memory (export \"memory\") 1 16)", &body)
}

#[test]
fn each_instance_is_initialised_before_its_first_call() {
    let hash = load(&ENGINE, &initialises(""));
    let limits = ModuleLimits::default();
    let mut instance = ENGINE.instantiate(hash, &limits).unwrap();
    let mut call = |isolation| {
        instance.call(Export::Apply, b"", FUEL, &mut with_isolation(writes(), isolation)).unwrap()
    };
    // Without isolation, only the first call pays for the initialisation.
    let first = call(Isolation::None);
    let second = call(Isolation::None);
    assert_eq!([response(&first), response(&second)], [[1], [1]]);
    assert_eq!([call(Isolation::Full), call(Isolation::Full)], [first.clone(), first.clone()]);
    // The initialisation has a budget of its own. So the call succeeds with fuel that is enough for each of the two,
    // but not for their sum.
    let initialisation_fuel = first.fuel - second.fuel;
    let fuel = second.fuel.max(initialisation_fuel);
    let mut instance = ENGINE.instantiate(hash, &limits).unwrap();
    assert_eq!(response(&instance.call(Export::Apply, b"", fuel, &mut writes()).unwrap()), [1]);

    let mut context = CallContext::new(state_of(&[]), Access::Reads, limits.clone());
    assert_eq!(response(&query(&ENGINE, hash, b"", &mut context, TICKS).unwrap()), [1]);
    let converted = ENGINE.payload_from_json(hash, &limits, PayloadKind::Command, "", TICKS);
    assert_eq!(response(&converted.unwrap()), [1]);
}

#[test]
fn trap_while_initialising_is_a_trap_of_the_call() {
    let put = "(call $put (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 1))";
    assert_eq!(trap(&initialises("unreachable")), Trap::Wasm);
    assert_eq!(trap(&initialises("(loop br 0)")), Trap::OutOfFuel);
    assert_eq!(trap(&initialises(put)), Trap::NotAllowed, "it cannot use the data");
}
