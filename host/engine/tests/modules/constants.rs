//! Constants are built once, and each instance begins with them.

use quorate_core::module::{Export, ModuleLimits, Modules as _};
use quorate_engine::{inspect, prepare_constants};

use crate::common::{
    ENGINE, FUEL, apply_function, assemble, hash, module_with, pair, response, writes,
};

const IMPORTS: &str = r#"(import "quorate" "abort" (func $abort (param i32 i32 i32 i32 i32)))
                         (import "quorate" "store_delete" (func $delete (param i32 i32)))"#;

/// Returns a module with a stack of 4 KiB. Its `quorate_apply` responds with the first byte of its second page.
fn with_constants(body: &str) -> Vec<u8> {
    let memory = r#"(memory (export "memory") 1 4) (global $pointer (mut i32) (i32.const 4096))
                    (data (i32.const 4096) "oh lib.rs")"#;
    let apply = apply_function(&pair(65_535, 2));
    assemble(&module_with(
        IMPORTS,
        memory,
        &format!("{apply} (func (export \"_quorate_constants\") {body})"),
    ))
}

fn first_response(code: &[u8]) -> Vec<u8> {
    ENGINE.load(hash(code), code, &ModuleLimits::default()).unwrap().unwrap();
    let mut instance = ENGINE.instantiate(hash(code), &ModuleLimits::default()).unwrap();
    response(&instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap()).to_vec()
}

#[test]
fn instance_begins_with_the_saved_memory() {
    let code = with_constants(
        "(drop (memory.grow (i32.const 1)))
         (i32.store8 (i32.const 65536) (i32.const 42))
         (i32.store8 (i32.const 4000) (i32.const 1))",
    );
    let prepared = prepare_constants(&code).unwrap();
    assert_eq!(first_response(&prepared), [42]);
    // The byte in the stack is not saved, so admission still finds the stack.
    assert_eq!(inspect(&prepared).unwrap().shadow_stack_bytes, Some(4096));
    assert_eq!(prepare_constants(&prepared).unwrap(), prepared);
}

#[test]
fn initialization_runs_before_the_constants() {
    let code = with_constants(
        r#"(i32.store8 (i32.const 65536) (i32.add (i32.load8_u (i32.const 65536)) (i32.const 2))))
           (func (export "_initialize")
             (drop (memory.grow (i32.const 1)))
             (i32.store8 (i32.const 65536) (i32.const 40))"#,
    );
    assert_eq!(first_response(&prepare_constants(&code).unwrap()), [42]);
}

#[test]
fn failure_names_its_cause() {
    for (body, cause) in [
        (
            "(call $abort (i32.const 4096) (i32.const 2) (i32.const 4099) (i32.const 6) (i32.const 7))",
            "panicked at lib.rs:7: oh",
        ),
        ("(drop (memory.grow (i32.const 4))) unreachable", "the heap is full"),
        (
            "(global.set $pointer (i32.const -16)) (drop (i32.load (global.get $pointer)))",
            "the stack is full",
        ),
        ("(call $delete (i32.const 0) (i32.const 1))", "not-allowed"),
        (
            "(loop (drop (memory.grow (i32.const 0))) (memory.fill (i32.const 0) (i32.const 0) (i32.const 65536)) (br 0))",
            "fuel",
        ),
    ] {
        let error = prepare_constants(&with_constants(body)).unwrap_err();
        assert!(error.cause.contains(cause), "{error}");
    }
}
