//! Calls of a module: outcomes, traps, fuel, memory and diagnostics.
//!
//! The modules are WebAssembly text. `apply(body)` is a module whose `quorate_apply` has this body. That function
//! returns `pair(address, length)`: the location of its *outcome*, which is a byte 0 and the response, or a byte 1, an
//! error code and a payload. The memory begins with one page of 65,536 bytes, and the input is at address 1024.
//! Untouched memory is zero, so `pair(0, 1)` is a success with an empty response.
//!
//! The *probe* is a module that calls any host function. `probe::input` takes the function, its parameters, the number
//! of bytes to return, and the data to put at the address `DATA`.
//!
//! `run` calls a module in a new instance, and `trap` does the same for a call that must trap. `writes()` is a context
//! in which a module may write.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext, Isolation};
use quorate_core::module::{Export, ModuleLimits, ModuleReturn, Modules as _, Trap};
use quorate_core::module_input::{CallHeader, tag};
use quorate_engine::{
    Config, Diagnostic, Engine, FuelUsage, INSTANCES_MAX, LOG_LINES_MAX, LogLevel,
};

use crate::common::probe::{ABORT, DATA, LOG, PUT, Probe};
use crate::common::{
    ENGINE, FUEL, RecordedDiagnostics, apply, apply_function, instance, load, module, module_with,
    pair, probe, response, run, state_of, trap, with_isolation, writes,
};

#[test]
fn module_gets_the_input_and_returns_a_response() {
    // The outcome begins at address 1023: it is the input with a byte 0 before it.
    let wat = apply(
        "(i64.or (i64.shl (i64.const 1023) (i64.const 32))
                 (i64.extend_i32_u (i32.add (local.get $length) (i32.const 1))))",
    );
    let ran = instance(&wat).call(Export::Apply, b"hello", FUEL, &mut writes()).unwrap();
    assert_eq!(response(&ran), b"hello");
    assert!(!ran.discard_instance);
    assert!(ran.fuel > 0 && ran.fuel < 100, "{}", ran.fuel);
}

#[test]
fn application_error_has_code_and_payload() {
    let body = format!(
        "(data (i32.const 64) \"\\01\\02\\00\\00\\00why\") {}",
        apply_function(&pair(64, 8))
    );
    let ran = run(&module(&body));
    let error = ModuleReturn::ApplicationError { code: 2, payload: b"why".to_vec() };
    assert_eq!(ran.outcome, Ok(error));
    assert!(!ran.discard_instance);
}

#[test]
fn invalid_outcomes_trap() {
    // Outcomes that are empty, or not inside the memory.
    for (pointer, length) in [
        (0, 0),
        (65_536, 1),
        (65_535, 2),
        (0, u32::MAX),
        (u32::MAX, 1),
        (u32::MAX, u32::MAX),
        (1, 65_536),
    ] {
        assert_eq!(trap(&apply(&pair(pointer, length))), Trap::BadOutcome, "{pointer} {length}");
    }
    // A tag that only migrations may use, an unknown tag, and an error whose code lacks a byte.
    for (bytes, length) in [("\\02", 1), ("\\ff", 1), ("\\01\\00\\00\\00", 4)] {
        let body =
            format!("(data (i32.const 64) \"{bytes}\") {}", apply_function(&pair(64, length)));
        assert_eq!(trap(&module(&body)), Trap::BadOutcome, "{bytes}");
    }
}

#[test]
fn response_over_its_limit_traps() {
    let wat = |bytes: u32| {
        let memory = "(memory (export \"memory\") 32 32)";
        module_with("", memory, &apply_function(&pair(0, bytes)))
    };
    // The limit is 1 MiB. The first byte of the outcome does not count.
    assert_eq!(response(&run(&wat(1 + (1 << 20)))).len(), 1 << 20);
    assert_eq!(trap(&wat(2 + (1 << 20))), Trap::ResponseLimit);
}

#[test]
fn all_wasm_traps_have_the_same_code() {
    for body in [
        "unreachable",
        "(i64.load (i32.const 65535))",
        "(i64.div_u (i64.const 1) (i64.const 0))",
        "(i64.div_s (i64.const 0x8000000000000000) (i64.const -1))",
        "(i64.trunc_f64_s (f64.const nan))",
        "(memory.fill (i32.const 65535) (i32.const 0) (i32.const 2)) (i64.const 0)",
    ] {
        assert_eq!(trap(&apply(body)), Trap::Wasm, "{body}");
    }
    // Indirect calls of an empty element, of a function with a different type, and beyond the table.
    for element in ["(i32.const 0)", "(i32.const 1)", "(i32.const 2)"] {
        let body = format!(
            "(table 2 funcref) (elem (i32.const 1) $apply) {}",
            apply_function(&format!("(call_indirect {element}) (i64.const 0)"))
        );
        assert_eq!(trap(&module(&body)), Trap::Wasm, "{element}");
    }
}

#[test]
fn infinite_loop_runs_out_of_fuel() {
    let wat = apply("(loop $again (br $again)) unreachable");
    for fuel in [0, 1, 1_000, 10_000_000] {
        let ran = instance(&wat).call(Export::Apply, b"", fuel, &mut writes()).unwrap();
        assert_eq!(
            (ran.outcome, ran.fuel, ran.discard_instance),
            (Err(Trap::OutOfFuel), fuel, true)
        );
    }
}

#[test]
fn host_function_without_enough_fuel_changes_nothing() {
    let mut probe = Probe::new(writes());
    // The fuel of 500 is enough to reach the host function, but a put costs more than 1,000.
    let input = probe::input(PUT, &[DATA, 1, DATA, 1], 0, b"k");
    let ran = probe.instance.call(Export::Apply, &input, 500, &mut probe.context).unwrap();
    assert_eq!((ran.outcome, ran.fuel), (Err(Trap::OutOfFuel), 500));
    assert_eq!(probe.context.writes().count(), 0);
}

#[test]
fn infinite_recursion_traps_at_the_same_depth_on_any_thread() {
    let body = format!(
        "{} (func $down (param i64) (result i64)
             (i64.add (call $down (i64.add (local.get 0) (i64.const 1))) (i64.const 1)))",
        apply_function("(call $down (i64.const 0))")
    );
    let wat = module(&body);
    // Threads of tests have a stack of 2 MiB, less than a module may use.
    let first = run(&wat);
    assert_eq!(first.outcome, Err(Trap::StackOverflow));
    let on_thread = |stack_bytes: usize| {
        let wat = wat.clone();
        let thread = std::thread::Builder::new().stack_size(stack_bytes);
        thread.spawn(move || run(&wat)).unwrap().join().unwrap()
    };
    // The shared engine may have evicted the compiled module to make room for those of other tests. Load it again here,
    // so that it is not compiled on the small stack.
    load(&ENGINE, &wat);
    assert_eq!(on_thread(512 << 10), first);
    assert_eq!(on_thread(quorate_engine::THREAD_STACK_BYTES), first);
}

#[test]
fn recursion_can_run_out_of_fuel() {
    let body = format!("{} (func $down call $down)", apply_function("(call $down) (i64.const 0)"));
    let ran = instance(&module(&body)).call(Export::Apply, b"", 10_000, &mut writes()).unwrap();
    assert_eq!(ran.outcome, Err(Trap::OutOfFuel));
}

/// The shadow stack is the stack that compiled languages keep in the memory. Here it grows from 4096 down past 0.
#[test]
fn overflow_of_the_shadow_stack_traps() {
    let body = format!(
        "(global $sp (mut i32) (i32.const 4096)) (data (i32.const 4096) \"x\") {}
         (func $down (global.set $sp (i32.sub (global.get $sp) (i32.const 512)))
             (i32.store (global.get $sp) (i32.const 1)) (call $down))",
        apply_function("(call $down) (i64.const 0)")
    );
    assert_eq!(trap(&module(&body)), Trap::Wasm);
}

#[test]
fn memory_growth_fails_at_the_limit() {
    // Grows page by page until that fails, and responds with the number of added pages. A further attempt with five
    // pages must not trap either.
    let body = "(local $pages i32)
        (loop $again
            (if (i32.ne (memory.grow (i32.const 1)) (i32.const -1)) (then
                (local.set $pages (i32.add (local.get $pages) (i32.const 1)))
                (br $again))))
        (drop (memory.grow (i32.const 5)))
        (i32.store8 (i32.const 64) (i32.const 0))
        (i32.store (i32.const 65) (local.get $pages))";
    let ran = run(&apply(&format!("{body} {}", pair(64, 5))));
    // The memory has grown from 1 page to its maximum of 1024.
    assert_eq!(response(&ran), 1_023_u32.to_le_bytes());
    assert!(ran.discard_instance, "an instance that grew is not used again");
}

#[test]
fn lower_memory_limit_applies_to_loaded_modules() {
    let body = format!(
        "(i32.store8 (i32.const 64) (i32.const 0))
         (i32.store (i32.const 65) (memory.grow (i32.const 1))) {}",
        pair(64, 5)
    );
    let hash = load(&ENGINE, &apply(&body));
    let limits = ModuleLimits { memory_bytes_max: 64 << 10, ..ModuleLimits::default() };
    // The response is the result of `memory.grow`: -1 for a failure, or else the previous number of pages.
    for (limits, result) in [(limits, -1_i32), (ModuleLimits::default(), 1)] {
        let mut instance = ENGINE.instantiate(hash, &limits).unwrap();
        let ran = instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap();
        assert_eq!(response(&ran), result.to_le_bytes());
    }
}

#[test]
fn table_growth_fails_at_the_limit() {
    let body = format!(
        "(table $t 1 funcref) {}",
        apply_function(&format!(
            "(loop $again (br_if $again
                 (i32.ne (table.grow $t (ref.null func) (i32.const 1)) (i32.const -1))))
             (drop (table.grow $t (ref.null func) (i32.const 5)))
             (i32.store8 (i32.const 64) (i32.const 0))
             (i32.store (i32.const 65) (table.size $t)) {}",
            pair(64, 5)
        ))
    );
    // The table has stopped growing at `TABLE_ELEMENTS_MAX`.
    assert_eq!(response(&run(&module(&body))), 20_000_u32.to_le_bytes());
}

#[test]
fn fuel_for_growth_depends_on_the_requested_size() {
    // As an unsigned number, -1 is the largest size.
    let memory = "(drop (memory.grow (i32.const -1))) (i64.const 0)";
    assert_eq!(trap(&apply(memory)), Trap::OutOfFuel);
    let table = "(drop (table.grow (ref.null func) (i32.const -1))) (i64.const 0)";
    let body = format!("(table 1 funcref) {}", apply_function(table));
    assert_eq!(trap(&module(&body)), Trap::OutOfFuel);
}

#[test]
fn invalid_allocations_trap() {
    let wat = apply(&pair(0, 1));
    // `quorate_alloc` normally returns 1024. Make it return null, or an address at which the input does not fit.
    for (alloc, input) in [("0", &b""[..]), ("65536", b"x"), ("65535", b"xy"), ("-1", b"x")] {
        let wat = wat.replace("(i32.const 1024)", &format!("(i32.const {alloc})"));
        let ran = instance(&wat).call(Export::Apply, input, FUEL, &mut writes()).unwrap();
        assert_eq!(ran.outcome, Err(Trap::AllocFailed), "{alloc}");
    }
}

#[test]
fn missing_export_traps() {
    let mut instance = instance(&apply(&pair(0, 1)));
    let ran = instance.call(Export::Migrate, b"", FUEL, &mut writes()).unwrap();
    assert_eq!(ran.outcome, Err(Trap::NoSuchExport));
}

#[test]
fn exports_are_called_by_name() {
    let exports = [
        (Export::Init, "init"),
        (Export::Query, "query"),
        (Export::Migrate, "migrate"),
        (Export::MigrateDown, "migrate_down"),
        (Export::CheckData, "check_data"),
        (Export::PayloadFromJson, "payload_from_json"),
        (Export::PayloadToJson, "payload_to_json"),
    ];
    // Each export responds with its own number.
    let mut body = apply_function(&pair(0, 1));
    for (number, (_, name)) in (1_u32..).zip(exports) {
        let address = 64 + 2 * number;
        body += &format!(
            "(data (i32.const {address}) \"\\00\\{number:02x}\")
             (func (export \"quorate_{name}\") (param i32 i32) (result i64) {})",
            pair(address, 2)
        );
    }
    let mut instance = instance(&module(&body));
    for (number, (export, _)) in (1_u8..).zip(exports) {
        let ran = instance.call(export, b"", FUEL, &mut writes()).unwrap();
        assert_eq!(response(&ran), [number]);
    }
}

#[test]
fn caller_gets_the_context_back_after_a_trap() {
    let mut probe = Probe::new(writes());
    probe.put("k", "v");
    // The second put traps, because its key is outside the memory. The context must still have the first one.
    let ran = probe.call(PUT, &[u32::MAX, 1, DATA, 1], 0, b"");
    assert_eq!(ran.outcome, Err(Trap::BadPointer));
    assert_eq!(probe.context.writes().count(), 1);
    probe.context.roll_back();
    assert_eq!(probe.context.writes().count(), 0);
    // The next call gets a new instance.
    assert_eq!(probe.get("k", 0).0, -1);
}

fn with_diagnostics() -> (Engine, Arc<RecordedDiagnostics>) {
    let recorded = Arc::new(RecordedDiagnostics::default());
    let engine = Engine::new(Config::default()).unwrap();
    (engine.with_diagnostics(recorded.clone()), recorded)
}

#[test]
fn failed_hook_is_reported_and_a_refused_command_is_not() {
    let (engine, recorded) = with_diagnostics();
    // This module fails every call. It stores its outcome at address 8, as one little-endian number: the byte 1 for an
    // error, the code 7, and the text "no\n". The second line returns the address 8 and the length 8.
    let refusing = apply(
        "(i64.store (i32.const 8) (i64.const 0x0a6f6e0000000701))
         (i64.or (i64.shl (i64.const 8) (i64.const 32)) (i64.const 8))",
    );
    let mut instance =
        engine.instantiate(load(&engine, &refusing), &ModuleLimits::default()).unwrap();
    // The tag of an input says why the module is called: for a command, or for an event, whose handler is a *hook*. A
    // failed command or creation of a session is not reported, because its client gets the error.
    for tag in [tag::COMMAND, tag::SESSION_CREATED, tag::TIMER, tag::SESSION_EXPIRED] {
        // The body of a timer: its due time, the length of its key, and the key. It does no harm to the other tags.
        let timer = [&[0; 8][..], &12_u32.to_le_bytes(), b"expiries\0ann"].concat();
        let input = CallHeader::default().input(tag, |input| input.extend(timer));
        instance.call(Export::Apply, &input, FUEL, &mut writes()).unwrap();
    }
    let failed = |hook: &str, timer| {
        let text = format!("{hook} failed: no\\n (code 7)");
        Diagnostic::HookFailed { text, timer }
    };
    let expected = [
        failed("a timer of \"expiries\"", Some(b"expiries\0ann".to_vec())),
        failed("the hook for the end of a session", None),
    ];
    assert_eq!(*recorded.0.lock().unwrap(), expected);
}

#[test]
fn panic_is_reported_and_traps() {
    let (engine, recorded) = with_diagnostics();
    let hash = load(&engine, probe::WAT);
    let mut instance = engine.instantiate(hash, &ModuleLimits::default()).unwrap();
    // The message has 4 bytes, the name of the file has 6, and the line is 7.
    let input = probe::input(ABORT, &[DATA, 4, DATA + 4, 6, 7], 0, b"oh\nnlib.rs");
    let ran = instance.call(Export::Apply, &input, FUEL, &mut writes()).unwrap();
    assert_eq!(ran.outcome, Err(Trap::Panicked));
    let found = recorded.0.lock().unwrap();
    let [panicked, Diagnostic::Trapped { trap, export, backtrace, fuel, limit: None }] =
        found.as_slice()
    else {
        panic!("{found:?}");
    };
    let expected = Diagnostic::Panicked { message: "oh; n".into(), file: "lib.rs".into(), line: 7 };
    assert_eq!(*panicked, expected);
    assert_eq!((*trap, *export), (Trap::Panicked, Export::Apply));
    // These are functions of the probe, innermost first.
    assert_eq!(backtrace, &["dispatch", "run"]);
    let (used, max) = (ran.fuel, FUEL);
    assert_eq!(*fuel, Some(FuelUsage { used, max }));
}

#[test]
fn missing_optional_export_is_not_reported() {
    let (engine, recorded) = with_diagnostics();
    let hash = load(&engine, &apply(&pair(0, 1)));
    let limits = ModuleLimits::default();
    let mut instance = engine.instantiate(hash, &limits).unwrap();
    let ran = instance.call(Export::Init, b"", FUEL, &mut writes()).unwrap();
    assert_eq!(ran.outcome, Err(Trap::NoSuchExport));
    assert_eq!(*recorded.0.lock().unwrap(), []);
}

#[test]
fn log_lines_are_escaped_and_limited() {
    let (engine, recorded) = with_diagnostics();
    let hash = load(&engine, probe::WAT);
    let mut instance = engine.instantiate(hash, &ModuleLimits::default()).unwrap();
    // The level 2 is `Warn`.
    let input = probe::input(LOG, &[2, DATA, 5], 0, b"\x1b[31m");
    for _ in 0..LOG_LINES_MAX + 3 {
        instance.call(Export::Apply, &input, FUEL, &mut writes()).unwrap();
    }
    // The level 1 is `Error`, which has a limit of its own.
    let error = probe::input(LOG, &[1, DATA, 4], 0, b"lost");
    instance.call(Export::Apply, &error, FUEL, &mut writes()).unwrap();
    drop(instance);
    let found = recorded.0.lock().unwrap();
    let error = Diagnostic::Logged { level: LogLevel::Error, text: "lost".into() };
    assert_eq!(found[LOG_LINES_MAX as usize], error);
    let line = Diagnostic::Logged { level: LogLevel::Warn, text: "\\u{1b}[31m".into() };
    assert_eq!(found.len(), LOG_LINES_MAX as usize + 2);
    assert_eq!(found[0], line);
    assert_eq!(found.last(), Some(&Diagnostic::LogLinesDropped { lines: 3 }));
}

#[test]
fn number_of_instances_is_limited() {
    let config = Config::default();
    let instances_max = INSTANCES_MAX + config.queries_max;
    let engine = Engine::new(config).unwrap();
    let hash = load(&engine, &apply(&pair(0, 1)));
    let make = || engine.instantiate(hash, &ModuleLimits::default());
    let mut instances: Vec<_> = (0..instances_max).map(|_| make().unwrap()).collect();
    assert!(make().is_err());
    instances.pop();
    assert!(make().is_ok());
}

#[test]
fn new_instance_does_not_see_the_memory_of_an_old_one() {
    // The module responds with four bytes, which it collects at the addresses 65 to 68:
    // - The first is the byte at 200, which the data segment sets to 7. The module then sets it to 9.
    // - The second is the byte at 60000, and the third is the global. The module then sets both originals to 9.
    // - The fourth is the number of pages. The module then adds a page.
    let wat = module(&format!(
        "(global $g (mut i32) (i32.const 7)) (data (i32.const 200) \"\\07\") {}",
        apply_function(&format!(
            "(i32.store8 (i32.const 64) (i32.const 0))
             (i32.store8 (i32.const 65) (i32.load8_u (i32.const 200)))
             (i32.store8 (i32.const 66) (i32.load8_u (i32.const 60000)))
             (i32.store8 (i32.const 67) (global.get $g))
             (i32.store8 (i32.const 68) (memory.size))
             (drop (memory.grow (i32.const 1)))
             (global.set $g (i32.const 9))
             (i32.store8 (i32.const 60000) (i32.const 9))
             (i32.store8 (i32.const 200) (i32.const 9)) {}",
            pair(64, 5)
        ))
    ));
    let first = run(&wat);
    assert_eq!(response(&first), [7, 0, 7, 1]);
    for _ in 0..3 {
        assert_eq!(run(&wat), first);
    }
    let mut shared = instance(&wat);
    let mut context = with_isolation(writes(), Isolation::None);
    shared.call(Export::Apply, b"", FUEL, &mut context).unwrap();
    let second = shared.call(Export::Apply, b"", FUEL, &mut context).unwrap();
    // In contrast, a second call without isolation sees the changes of the first.
    assert_eq!(response(&second), [9, 9, 9, 2]);
}

#[test]
fn module_can_ask_for_a_new_instance() {
    let import = r#"(import "quorate" "discard_instance" (func $discard))"#;
    let body = apply_function(&format!("(call $discard) {}", pair(0, 1)));
    let wat = module_with(import, r#"(memory (export "memory") 1 1)"#, &body);
    for (isolation, is_discarded) in [(Isolation::None, true), (Isolation::Full, false)] {
        let mut context = with_isolation(writes(), isolation);
        let ran = instance(&wat).call(Export::Apply, b"", FUEL, &mut context).unwrap();
        assert_eq!((ran.outcome.is_ok(), ran.discard_instance), (true, is_discarded));
    }
}

#[test]
fn operation_can_ask_whether_it_should_yield_only_if_its_module_says_so() {
    let by_import = (r#"(import "quorate" "should_yield" (func $ask (result i64)))"#, "");
    let scan = format!(
        r#"(import "quorate" "store_scan" (func $scan (param {}) (result i64)))"#,
        "i32 ".repeat(8)
    );
    let arguments = [0, 0, 0, 0, 4, 0, 0, 0].map(|number| format!("(i32.const {number})")).concat();
    let ask_by_flag = format!("(func $ask (result i64) (call $scan {arguments}))");
    let with_export = format!(r#"{ask_by_flag} (func (export "quorate_yields"))"#);
    let module = |(imports, functions): (&str, &str)| {
        let work = format!("(loop $unit (br_if $unit (i64.eqz (call $ask)))) {}", pair(0, 1));
        let body = format!("{functions} {}", apply_function(&work));
        module_with(imports, r#"(memory (export "memory") 1 1)"#, &body)
    };
    for wat in [module(by_import), module((&scan, &with_export))] {
        let ran = run(&wat);
        assert!(ran.outcome.is_ok() && (32_000_000..32_001_000).contains(&ran.fuel), "{ran:?}");
        let mut query = CallContext::new(state_of(&[]), Access::Reads, ModuleLimits::default());
        let asked = instance(&wat).call(Export::Apply, b"", FUEL, &mut query).unwrap();
        assert_eq!(asked.outcome, Err(Trap::NotAllowed));
    }
    let older = module((&scan, &ask_by_flag));
    assert_eq!(run(&older).outcome, Err(Trap::BadArgument));
}
