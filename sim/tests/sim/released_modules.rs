//! The released `.wasm` files and the released module ABI work with today's engine.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_sim::{Sim, script};

const MODULES: [&str; 5] = ["counter", "counter-c", "kv", "probe", "work-queue"];

/// The imports of commit 386b63d: name, number of `i32` parameters, and result.
const IMPORTS: [(&str, usize, &str); 9] = [
    ("store_get", 4, "i64"),
    ("store_put", 4, ""),
    ("store_delete", 2, ""),
    ("store_delete_range", 5, "i32"),
    ("store_scan", 8, "i64"),
    ("session_client", 3, "i64"),
    ("emit", 2, ""),
    ("log", 3, ""),
    ("abort", 5, ""),
];

/// Returns the path of a file in the repository.
fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)
}

pub(crate) fn read(file: &str) -> Vec<u8> {
    fs::read(path(file)).unwrap()
}

#[test]
fn module_that_ignores_a_correction_has_not_made_it() {
    let mut sim = Sim::code(&read("tests/releases/0.1.1/modules/counter.wasm")).unwrap();
    let before = sim.state();
    let failure = sim.as_operator().set("value", &(), "7").unwrap_err();
    assert!(failure.to_string().contains("does not know corrections"), "{failure}");
    assert_eq!(sim.state(), before);
}

/// Compares with `NAME.txt`, which has the result and the fuel of each step, and the data and timers at the end.
/// Fuel is compared too: it decides whether a command traps, so all nodes must count alike.
fn behaves_as_released(release: &str) {
    for module in MODULES {
        let file = |name, ending| format!("tests/releases/{release}/modules/{name}.{ending}");
        let text = |file: String| fs::read_to_string(path(&file)).unwrap();
        let mut machine = Sim::code(&read(&file(module, "wasm"))).unwrap().into_machine();
        let mut lines = Vec::new();
        // The counter in C uses the script of the counter in Rust.
        let script = text(file(module.trim_end_matches("-c"), "jsonl"));
        script::run(&mut machine, &script, &path(""), &mut |step| {
            let outcome = step.outcome.replace('\n', "\\n");
            lines.push(format!("{} {} fuel {} {outcome}", step.line, step.step, step.fuel));
        })
        .unwrap_or_else(|error| panic!("{module}: {error}"));
        for (key, value) in machine.data() {
            lines.push(format!("data {} = {}", key.escape_ascii(), value.escape_ascii()));
        }
        for (due, key) in machine.timers().unwrap() {
            lines.push(format!("timer {} at {}", key.escape_ascii(), due.as_micros()));
        }
        let released = text(file(module, "txt"));
        for (line, released) in lines.iter().zip(released.lines()) {
            assert_eq!(line.trim_end(), released, "{module}");
        }
        assert_eq!(lines.len(), released.lines().count(), "{module}");
    }
}

#[test]
fn modules_of_ed451dc_behave_as_released() {
    behaves_as_released("0.1.0");
}

#[test]
fn modules_of_386b63d_behave_as_released() {
    behaves_as_released("0.1.1");
}

#[test]
fn engine_has_all_released_imports() {
    let imports = IMPORTS.map(|(name, parameters, result)| {
        let parameters = "i32 ".repeat(parameters);
        format!(r#"(import "quorate" "{name}" (func (param {parameters}) (result {result})))"#)
    });
    let text = r#"(module IMPORTS
      (memory (export "memory") 1 1)
      (func (export "quorate_abi_v1"))
      (func (export "quorate_alloc") (param i32) (result i32) (i32.const 4096))
      (func (export "quorate_apply") (param i32 i32) (result i64) (i64.const 1))
      (@custom "quorate_manifest"
        "{\"name\":\"all\",\"version\":\"0.1.0\",\"abi\":1,\"state-version\":1,\"codec\":\"raw\"}"))"#;
    Sim::code(&wat::parse_str(text.replace("IMPORTS", &imports.concat())).unwrap()).unwrap();
}

/// A node of 0.2.0 must refuse the Rust modules, because it would run them without isolation.
#[test]
fn shipped_modules_say_that_they_rely_on_isolation() {
    for module in MODULES {
        let code = read(&format!("modules/prebuilt/{module}.wasm"));
        assert_eq!(quorate_engine::needs_isolation(&code), module != "counter-c", "{module}");
    }
}
