//! Outcomes and fuel, which must be equal on all nodes. A change here needs a new engine level.
//!
//! *Fuel* counts executed instructions, and the *engine level* is the version of the rules for running modules.
//!
//! The modules are WebAssembly text. `apply(body)` builds a module that runs this body for each command. The body ends
//! with `pair(address, length)`, which says where in memory its *outcome* is: a byte 0 for success, and then the
//! response. So `pair(0, 1)` is a success with an empty response.

use std::io::Write as _;

use quorate_core::context::Isolation;
use quorate_core::module::{CallResult, Export, ModuleLimits, ModuleReturn, Modules as _, Trap};
use quorate_engine::{Config, Engine};

use crate::common::probe::{DATA, DELETE_RANGE, GET, OUT, PUT, SCAN, input};
use crate::common::{
    ENGINE, FUEL, apply, apply_function, instance, load, module, module_with, pair, probe, query,
    state_of, with_isolation, writes, writes_over,
};

/// Returns name, module and input of each case.
fn cases() -> Vec<(&'static str, String, Vec<u8>)> {
    let float = apply(&format!(
        "(i32.store8 (i32.const 64) (i32.const 0))
         (f64.store (i32.const 65) (f64.div (f64.const 0) (f64.const 0)))
         (f64.store (i32.const 73) (f64.add (f64.const nan:0x8000000000123) (f64.const 1)))
         (f32.store (i32.const 81) (f32.sqrt (f32.const -1))) {}",
        pair(64, 21)
    ));
    let bulk = apply(&format!(
        "(memory.fill (i32.const 0) (i32.const 0) (i32.const 4096))
         (memory.copy (i32.const 4096) (i32.const 0) (i32.const 4096))
         (drop (memory.grow (i32.const 3))) {}",
        pair(0, 1)
    ));
    let calls = |depth: i32| {
        module(&format!(
            "{} (func $f (param i32) (result i32) (if (result i32) (local.get 0)
                 (then (i32.add (call $f (i32.sub (local.get 0) (i32.const 1))) (i32.const 1)))
                 (else (i32.const 0))))",
            apply_function(&format!("(drop (call $f (i32.const {depth}))) {}", pair(0, 1)))
        ))
    };
    let mut cases = vec![
        ("empty", apply(&pair(0, 1)), vec![]),
        ("NaN bits", float, vec![]),
        ("bulk memory", bulk, vec![]),
        ("calls", calls(1000), vec![]),
        ("infinite recursion", calls(-1), vec![]),
        ("loop", apply("(loop $l (br $l)) unreachable"), vec![]),
        ("unreachable", apply("unreachable"), vec![]),
    ];
    // These cases use the *probe*, a module that calls the host function which its input names. The probe finds `data`
    // at the address `DATA`, passes `parameters` to the function, and returns 8 bytes from the address `OUT`.
    for (name, operation, parameters, data) in [
        ("get", GET, vec![DATA, 1, OUT, 8], "a"),
        ("put", PUT, vec![DATA, 1, DATA + 1, 5], "kvalue"),
        ("scan", SCAN, vec![DATA, 0, DATA, 0, 0, 10, OUT, 100], ""),
        ("delete range", DELETE_RANGE, vec![DATA, 0, DATA, 0, 2], ""),
    ] {
        let input = input(operation, &parameters, 8, data.as_bytes());
        cases.push((name, probe::WAT.to_owned(), input));
    }
    cases
}

fn run(engine: &Engine, wat: &str, input: &[u8]) -> CallResult {
    let state = state_of(&[("a", "1"), ("b", "2"), ("c", "3")]);
    let hash = load(engine, wat);
    let mut instance = engine.instantiate(hash, &ModuleLimits::default()).unwrap();
    // Without isolation, a call that traps has the fuel that its counter shows.
    let mut context = with_isolation(writes_over(state), Isolation::None);
    instance.call(Export::Apply, input, FUEL / 100, &mut context).unwrap()
}

#[test]
fn engines_agree_on_outcomes_and_fuel() {
    let engines = [0, 1].map(|_| Engine::new(Config::default()).unwrap());
    for (name, wat, input) in cases() {
        let [one, other] = engines.each_ref().map(|engine| run(engine, &wat, &input));
        assert_eq!(one, other, "{name}");
    }
}

#[test]
fn fuel_of_level_1_never_changes() {
    let engine = Engine::new(Config::default()).unwrap();
    let found: Vec<_> = cases()
        .into_iter()
        .map(|(name, wat, input)| {
            let ran = run(&engine, &wat, &input);
            (name, ran.outcome.err(), ran.fuel)
        })
        .collect();
    assert_eq!(
        found,
        [
            ("empty", None, 4),
            ("NaN bits", None, 39),
            ("bulk memory", None, 9243),
            ("calls", None, 32_033),
            ("infinite recursion", Some(Trap::StackOverflow), 454_394),
            ("loop", Some(Trap::OutOfFuel), 10_000_000),
            ("unreachable", Some(Trap::Wasm), 3),
            ("get", None, 1085),
            ("put", None, 1090),
            ("scan", None, 3641),
            ("delete range", None, 5099),
        ]
    );
}

#[test]
fn nan_always_has_the_same_bits() {
    let engine = Engine::new(Config::default()).unwrap();
    // The second case is "NaN bits".
    let (_, wat, input) = cases().remove(1);
    let expected = [
        &f64::from_bits(0x7ff8_0000_0000_0000).to_le_bytes()[..],
        &f64::from_bits(0x7ff8_0000_0000_0000).to_le_bytes(),
        &f32::from_bits(0x7fc0_0000).to_le_bytes(),
    ];
    let ran = run(&engine, &wat, &input);
    assert_eq!(ran.outcome, Ok(ModuleReturn::Success(expected.concat())));
}

/// Returns a module whose commands and queries recurse `depth` calls deep, with large frames on the native stack.
///
/// Each call does `products` multiplications, and uses their results both before and after the next call. The compiler
/// keeps these results in the frame, in 8 bytes each.
fn with_large_frames(products: u32, depth: u32) -> String {
    let store = |number: u32| {
        let address = 2048 + 8 * number;
        let factor = 1001 + 2 * number;
        format!("(i64.store (i32.const {address}) (i64.mul (local.get 0) (i64.const {factor})))")
    };
    let stores: String = (0..products).map(store).collect();
    module(&format!(
        "(func $down (param i64)
             (br_if 0 (i64.eqz (local.get 0)))
             {stores} (call $down (i64.sub (local.get 0) (i64.const 1))) {stores})
         (func (export \"quorate_apply\") (export \"quorate_query\") (param i32 i32) (result i64)
             (call $down (i64.const {depth})) {})",
        pair(0, 1)
    ))
}

#[test]
fn depth_of_recursion_does_not_depend_on_the_size_of_native_frames() {
    // The limit on recursion counts each of these calls as 128 bytes, whatever its real frame needs. So the limit of
    // 2 MiB allows 16,384 calls. With 100 products, they need 14 MiB of native stack.
    for products in [1, 100] {
        let outcome = |depth| {
            let mut instance = instance(&with_large_frames(products, depth));
            instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap().outcome
        };
        // `$down` counts down to 0 inclusive, so a depth of 16,383 makes 16,384 calls of it.
        assert_eq!(outcome(16_383), Ok(ModuleReturn::Success(Vec::new())), "{products}");
        assert_eq!(outcome(16_384), Err(Trap::StackOverflow), "{products}");
    }
}

#[test]
fn overflow_of_the_native_stack_is_never_the_result_of_a_command() {
    // The depth is allowed, but needs about 60 MiB of native stack.
    let wat = with_large_frames(500, 16_000);
    // The size of native frames can differ between nodes. So the call ends with a fault, which stops this node, and
    // not with a trap, which would be a replicated result.
    let fault = instance(&wat).call(Export::Apply, b"", FUEL, &mut writes()).unwrap_err();
    assert!(fault.is_caused_by_operation, "{fault}");
    // A query is not replicated, and must not stop the node.
    let answered = query(&ENGINE, load(&ENGINE, &wat), b"", &mut writes(), u64::MAX).unwrap();
    assert_eq!(answered.outcome, Err(Trap::StackOverflow));
}

/// wasmtime gives the memory of an instance to the next one, and resets only the pages that were
/// written. It must also find the pages that Linux has swapped out or is moving just then.
#[test]
#[ignore = "soak"]
fn new_instance_has_clean_memory_while_linux_moves_pages() {
    let compact_memory = || std::fs::write("/proc/sys/vm/compact_memory", "1");
    if let Err(error) = compact_memory() {
        // The test runner captures the output of `eprintln!`, but not of this.
        let _ = writeln!(std::io::stderr(), "SKIPPED: Linux does not compact its memory: {error}");
        return;
    }
    // The module writes a mark into each page of its 4 MiB. It traps if it finds the mark of an earlier instance.
    let wat = module_with(
        "",
        "(memory (export \"memory\") 64 64)",
        &apply_function(&format!(
            "(local $page i32)
             (loop $pages
                 (if (i32.load8_u offset=8 (local.get $page)) (then unreachable))
                 (i32.store8 offset=8 (local.get $page) (i32.const 1))
                 (local.set $page (i32.add (local.get $page) (i32.const 4096)))
                 (br_if $pages (i32.lt_u (local.get $page) (i32.const 0x400000))))
             {}",
            pair(0, 1)
        )),
    );
    for _ in 0..100 {
        // A new engine has new pages, which Linux has not moved yet.
        let engine = Engine::new(Config::default()).unwrap();
        let run_new_instance = || {
            let result = run(&engine, &wat, b"");
            assert!(result.outcome.is_ok(), "a page has the mark of the previous instance");
        };
        run_new_instance();
        let compaction = std::thread::spawn(compact_memory);
        while !compaction.is_finished() {
            run_new_instance();
        }
        compaction.join().unwrap().unwrap();
    }
}
