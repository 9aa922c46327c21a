//! No call sees what another has left in the module's instance.

use std::sync::Arc;

use quorate_core::context::{CallContext, Isolation};
use quorate_core::module::{
    CallResult, Export, Instance, ModuleHash, ModuleLimits, ModuleReturn, Modules as _, Trap,
};
use quorate_engine::{
    Config, Diagnostic, Engine, LOG_LINES_MAX, needs_isolation, require_isolation,
};

use crate::common::*;
use crate::generated::{self, Random};

/// Enough for any generated command that ends.
const GENERATED_FUEL: u64 = 20_000_000;

fn instance_of(hash: ModuleHash) -> Box<dyn Instance> {
    ENGINE.instantiate(hash, &ModuleLimits::default()).unwrap()
}

/// Calls a generated module.
fn call(instance: &mut dyn Instance, input: &[u8], fuel: u64, isolation: Isolation) -> CallResult {
    let long = "v".repeat(700);
    let mut context = writes_over(state_of(&[("a", &long), ("b", "2"), ("c", &long)]));
    context.set_client(Some("a client with quite a long name".to_owned()));
    instance.call(Export::Apply, input, fuel, &mut with_isolation(context, isolation)).unwrap()
}

fn compare_with_new_instances(seeds: std::ops::Range<u64>) {
    let mut restored_calls = 0;
    for seed in seeds.clone() {
        let hash = load(&ENGINE, &generated::module(seed, seed % 2 == 1));
        let mut random = Random(seed);
        let mut reused = instance_of(hash);
        for number in 0..60 {
            // The next log entry takes over the idle instance.
            if number % 10 == 0 {
                drop(reused);
                reused = instance_of(hash);
            }
            let input = random.input();
            let found = call(&mut *reused, &input, GENERATED_FUEL, Isolation::Full);
            // Without isolation, the engine makes a new instance, and restores nothing.
            let expected = call(&mut *instance_of(hash), &input, GENERATED_FUEL, Isolation::None);
            let place = format!("seed {seed}, call {number}");
            assert!(
                found.outcome == expected.outcome,
                "{place}: the outcome or the memory differs"
            );
            match found.outcome {
                Ok(_) => assert_eq!(found.fuel, expected.fuel, "{place}"),
                Err(Trap::Panicked) => panic!("{place}: a rewind has missed a write"),
                Err(_) => assert!(found.charged_fuel >= expected.fuel, "{place}"),
            }
            restored_calls += u64::from(!found.discard_instance);
        }
    }
    assert!(restored_calls > 30 * (seeds.end - seeds.start), "only {restored_calls} were restored");
}

#[test]
fn restored_instance_equals_a_new_one() {
    compare_with_new_instances(0..24);
}

#[test]
#[ignore = "soak"]
fn restored_instance_equals_a_new_one_for_many_modules() {
    let first = std::env::var("QUORATE_SEED").map_or(24, |seed| seed.parse().unwrap());
    compare_with_new_instances(first..first + 300);
}

/// The digest comes from release 0.2.0, in which wasmtime counted the fuel.
#[test]
fn generated_modules_use_the_fuel_of_released_logs() {
    let mut digest = blake3::Hasher::new();
    for seed in 0..12 {
        let hash = load(&ENGINE, &generated::module(seed, false));
        let mut random = Random(seed);
        for _ in 0..12 {
            let input = random.input();
            let run = |fuel| call(&mut *instance_of(hash), &input, fuel, Isolation::None);
            let needed = run(GENERATED_FUEL).fuel;
            let too_little =
                [1, 30, 60, 100, 200, needed / 2].map(|less| needed.saturating_sub(less));
            for fuel in [GENERATED_FUEL, needed].into_iter().chain(too_little) {
                let CallResult { outcome, fuel, .. } = run(fuel);
                digest.update(format!("{:?} {fuel}\n", outcome.err().map(Trap::slug)).as_bytes());
            }
        }
    }
    assert_eq!(
        digest.finalize().to_hex().as_str(),
        "3780dce462bacfc51f8c41e35e14c75c35bb1a319fe09ecadbd949f5467bd727"
    );
}

/// Returns a module whose commands and queries count in the memory, run `body`, and respond with the count.
fn counter(imports: &str, body: &str, items: &str) -> String {
    let function = format!(
        r#"(func (export "quorate_apply") (export "quorate_query") (param i32 i32) (result i64)
             (i32.store8 (i32.const 1) (i32.add (i32.load8_u (i32.const 1)) (i32.const 1)))
             {body} {}) {items}"#,
        pair(0, 2)
    );
    module_with(imports, r#"(memory (export "memory") 1 100)"#, &function)
}

fn three_counts(code: &[u8], isolation: Isolation) -> [u8; 3] {
    ENGINE.load(hash(code), code, &ModuleLimits::default()).unwrap().unwrap();
    let mut instance = instance_of(hash(code));
    [(); 3].map(|()| response(&call(&mut *instance, b"", FUEL, isolation))[0])
}

#[test]
fn module_that_relies_on_isolation_gets_it_during_a_rolling_upgrade() {
    let plain = assemble(&counter("", "", ""));
    assert!(!needs_isolation(&plain));
    assert_eq!(three_counts(&plain, Isolation::Full), [1, 1, 1]);
    assert_eq!(three_counts(&plain, Isolation::ListedVariables), [1, 2, 3]);

    let relying = require_isolation(plain);
    assert!(needs_isolation(&relying));
    assert_eq!(three_counts(&relying, Isolation::ListedVariables), [1, 1, 1]);
    assert_eq!(require_isolation(relying.clone()), relying);
}

#[test]
fn query_does_not_see_an_earlier_one() {
    let hash = load(&ENGINE, &counter("", "", ""));
    for _ in 0..2 {
        let mut runner = ENGINE.query_runner(hash, &ModuleLimits::default()).unwrap();
        for _ in 0..2 {
            assert_eq!(
                response(&runner.call(b"", &mut CallContext::default(), u64::MAX).unwrap()),
                [1]
            );
        }
    }
}

#[test]
fn module_cannot_name_what_the_rewrite_adds() {
    let in_apply = |body| counter("", body, "");
    for wat in [
        in_apply("(i32.store8 1 (i32.const 0) (i32.const 0))"),
        in_apply("(global.set 0 (i64.const -1000000))"),
        counter(r#"(import "quorate-engine" "refuel" (func (param i64) (result i64)))"#, "", ""),
        counter("", "", r#"(global (export "quorate_fuel") (mut i64) (i64.const 0))"#),
        counter("", "", r#"(global (export "quorate_global_0") (mut i64) (i64.const 0))"#),
        counter("", "", r#"(export "quorate_cards" (memory 0))"#),
    ] {
        assert!(check(&assemble(&wat)).is_err(), "{wat}");
    }
}

#[test]
fn trap_pays_for_the_slices_that_it_has_begun() {
    // The counter is not saved in this loop, whose turns cost 5 each.
    let fuel_of = |turns: u32| {
        let ran = run(&apply(&format!(
            "(local.set $length (i32.const {turns}))
             (loop (br_if 0 (local.tee $length (i32.sub (local.get $length) (i32.const 1)))))
             (i64.load (i32.const 65536))"
        )));
        assert_eq!(ran.outcome, Err(Trap::Wasm));
        ran.charged_fuel
    };
    assert_eq!([1, 19_000].map(fuel_of), [100_000; 2]);
    assert!((500_000..=600_100).contains(&fuel_of(100_000)));
}

#[test]
fn trap_pays_for_work_after_the_last_check() {
    // Each frame does its work after the deeper ones have returned.
    let work = "(drop (i32.const 0))".repeat(1000);
    let ran = run(&module(&format!(
        "(func $unwind (param i32) (if (local.get 0) (then (call $unwind (i32.sub (local.get 0) (i32.const 1))))) {work}) {}",
        apply_function("(call $unwind (i32.const 1000)) unreachable")
    )));
    assert!(ran.outcome.is_err() && ran.charged_fuel > 1_000_000, "{ran:?}");
}

#[test]
fn dead_code_does_not_grow_in_the_rewrite() {
    let growth = "memory.grow ".repeat(120_000);
    assert_eq!(trap(&apply(&format!("unreachable {growth} drop (i64.const 1)"))), Trap::Wasm);
}

/// Returns the module with a manifest like that of our libraries.
fn of_library(wat: &str) -> String {
    wat.replace(r#"\"abi\":1"#, r#"\"abi\":1,\"sdk\":\"0.2.0\""#)
}

#[test]
fn module_of_a_library_keeps_its_instance_if_it_grows_a_little() {
    // Grows by 3 pages and then by `more`. Responds with the sum of both results and of the final size.
    let growing = |more: u32| {
        let sum = format!(
            "(i32.add (i32.add (memory.grow (i32.const 3)) (memory.grow (i32.const {more}))) (memory.size))"
        );
        counter("", &format!("(i32.store8 (i32.const 1) {sum})"), "")
    };
    for (more, sum, is_kept) in [(0, 9, true), (5, 14, true), (6, 15, false), (97, 4, true)] {
        let plain = run(&growing(more));
        assert_eq!((response(&plain), plain.discard_instance), (&[sum][..], true));
        for _ in 0..2 {
            let expected = CallResult { discard_instance: !is_kept, ..plain.clone() };
            assert_eq!(run(&of_library(&growing(more))), expected, "{more}");
        }
    }
}

#[test]
fn spare_pages_are_restored_and_end_at_the_same_address_in_each_call() {
    let count_at = |address: u32| {
        let body = format!(
            "(i32.store8 (i32.const {address}) (i32.add (i32.load8_u (i32.const {address})) (i32.const 1)))
             (i32.store8 (i32.const 1) (i32.load8_u (i32.const {address})))"
        );
        of_library(&counter("", &body, ""))
    };
    assert_eq!(three_counts(&assemble(&count_at((9 << 16) - 1)), Isolation::Full), [1, 1, 1]);
    assert_eq!(trap(&count_at(9 << 16)), Trap::Wasm);
}

#[test]
fn kept_range_lasts_from_call_to_call() {
    let count = "(i32.store8 (i32.const 70000) (i32.add (i32.load8_u (i32.const 70000)) (i32.const 10)))
        (i32.store8 (i32.const 1) (i32.add (i32.load8_u (i32.const 1)) (i32.load8_u (i32.const 70000))))";
    let hash = load(&ENGINE, &counter("", count, ""));
    let diagnostics = Arc::new(RecordedDiagnostics::default());
    let limits = ModuleLimits::default();
    let mut instance =
        ENGINE.instantiate_keeping(hash, &limits, diagnostics, 69_632..70_001).unwrap();
    let counts = [(); 3].map(|()| response(&call(&mut *instance, b"", FUEL, Isolation::Full))[0]);
    assert_eq!(counts, [11, 21, 31]);
}

const CHECKPOINTS: &str = r#"
    (import "quorate" "checkpoint" (func $checkpoint))
    (import "quorate" "rewind" (func $rewind (param i32 i32)))
    (import "quorate" "read_kept" (func $read_kept (param i32 i32) (result i64)))"#;

fn with_checkpoints(body: &str) -> Result<ModuleReturn, Trap> {
    run(&counter(CHECKPOINTS, body, "")).outcome
}

#[test]
fn only_the_kept_bytes_survive_a_rewind() {
    let rewound = "(call $checkpoint) (i32.store16 (i32.const 1) (i32.const 0x0807))
        (call $rewind (i32.const 2) (i32.const 1))";
    let read =
        |room| format!("{rewound} (drop (call $read_kept (i32.const 1) (i32.const {room})))");
    assert_eq!(with_checkpoints(rewound), Ok(ModuleReturn::Success(vec![1])));
    assert_eq!(with_checkpoints(&read(1)), Ok(ModuleReturn::Success(vec![8])));
    assert_eq!(with_checkpoints(&read(0)), Ok(ModuleReturn::Success(vec![1])));
}

#[test]
fn next_call_has_neither_the_checkpoints_nor_the_kept_bytes() {
    let body = format!(
        "(drop (call $read_kept (i32.const 1) (i32.const 1)))
         (call $checkpoint) (i32.store8 (i32.const 9) (i32.const 5)) (call $rewind (i32.const 9) (i32.const 1))
         {}",
        "(call $checkpoint)".repeat(4)
    );
    assert_eq!(
        three_counts(&assemble(&counter(CHECKPOINTS, &body, "")), Isolation::Full),
        [1, 1, 1]
    );
}

#[test]
fn checkpoints_must_be_open_and_few() {
    assert_eq!(with_checkpoints(&"(call $checkpoint)".repeat(5)), Err(Trap::BadArgument));
    assert_eq!(
        with_checkpoints("(call $rewind (i32.const 0) (i32.const 0))"),
        Err(Trap::BadArgument)
    );
    let outside = "(call $checkpoint) (call $rewind (i32.const 65536) (i32.const 1))";
    assert_eq!(with_checkpoints(outside), Err(Trap::BadPointer));
}

#[test]
fn idle_instance_goes_on_logging_to_its_next_user() {
    let engine = Engine::new(Config::default()).unwrap();
    let import = r#"(import "quorate" "log" (func $log (param i32 i32 i32)))"#;
    let hash = load(
        &engine,
        &counter(import, "(call $log (i32.const 3) (i32.const 0) (i32.const 1))", ""),
    );
    for _ in 0..LOG_LINES_MAX + 3 {
        let sink = Arc::new(RecordedDiagnostics::default());
        let limits = ModuleLimits::default();
        let mut instance =
            engine.instantiate_with_diagnostics(hash, &limits, sink.clone()).unwrap();
        call(&mut *instance, b"", FUEL, Isolation::Full);
        assert!(matches!(sink.0.lock().unwrap()[..], [Diagnostic::Logged { .. }]));
    }
}
