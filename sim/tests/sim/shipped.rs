//! Runs the test script (`behaviour.jsonl`) of each module that ships with Quorate, with its prebuilt WebAssembly file.

#![cfg(feature = "wasm")]
use std::fs;
use std::path::{Path, PathBuf};

use quorate_sim::script::{self, ScriptError, ScriptReport};
use quorate_sim::{Builder, Sim};

fn modules() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules")
}

fn shipped(module: &str) -> Vec<u8> {
    fs::read(modules().join(format!("prebuilt/{module}.wasm"))).unwrap()
}

fn script_of(module: &str) -> String {
    // The module probe exists only for the tests of Quorate, so it is not among the built-in modules.
    let parent = if module == "probe" { modules() } else { modules().join("built-in") };
    fs::read_to_string(parent.join(module).join("behaviour.jsonl")).unwrap()
}

fn run(builder: Builder, code: &[u8], script: &str) -> Result<ScriptReport, Box<ScriptError>> {
    let mut machine = builder.code(code).unwrap().into_machine();
    script::run(&mut machine, script, &modules(), &mut |_| ())
}

#[test]
fn shipped_modules_pass_their_scripts() {
    for module in ["counter", "kv", "probe", "work-queue"] {
        let code = shipped(module);
        // The simulator runs each operation twice, and compares the results. `beside` sets the code for the second run.
        let builder = Sim::builder().beside(code.clone());
        let report = run(builder, &code, &script_of(module)).unwrap_or_else(|error| {
            panic!("{module}: {error}");
        });
        assert!(report.calls >= 20, "{module}: {report:?}");
    }
    // The code for the second run must be a build of the same module.
    let beside_another = Sim::builder().beside(shipped("kv")).code(&shipped("counter"));
    assert!(beside_another.is_err(), "their manifests differ");
}

/// A worker with room for 32 jobs connects while 32 of the largest size wait, and then leaves them to another worker.
/// Each step must succeed, so the queue must not move more jobs at once than the limits of an operation allow.
#[test]
#[ignore = "soak"]
fn work_queue_hands_out_the_largest_jobs_within_the_limits_of_an_operation() {
    // About 128 000 bytes of JSON, in which each character takes six.
    let payload = "\\u0000".repeat(128_000 / 6);
    // {"command":{"by":"client","payload":{"json":{"submit":{"capability":"a=b","payload":"..."}}}}}
    let submit = format!(
        "{{\"command\":{{\"by\":\"client\",\"payload\":{{\"json\":{{\"submit\":\
         {{\"capability\":\"a=b\",\"payload\":\"{payload}\"}}}}}}}}}}\n"
    );
    // {"session":{"name":"...","capabilities":{"a":"b","work-slots":"32"}}}
    let worker = |name| {
        format!(
            "{{\"session\":{{\"name\":\"{name}\",\"capabilities\":\
             {{\"a\":\"b\",\"work-slots\":\"32\"}}}}}}\n"
        )
    };
    // A query that expects these numbers of jobs.
    let totals = |running: u32, waiting: u32| {
        format!(
            "{{\"query\":{{\"payload\":{{\"json\":\"totals\"}},\"expect\":{{\"json\":{{\"totals\":\
             {{\"failed\":0,\"finished\":0,\"pausing\":0,\"running\":{running},\"submitted\":32,\
             \"waiting\":{waiting}}}}}}}}}}}\n"
        )
    };
    let script = [
        "{\"session\":{\"name\":\"client\"}}\n",
        &submit.repeat(32),
        &totals(0, 32),
        &worker("first"),
        &worker("second"),
        // The session of the first worker expires (reason 1).
        "{\"end\":{\"name\":\"first\",\"reason\":1}}\n",
        // The jobs that did not fit into these operations follow soon.
        "{\"advance\":{\"seconds\":1}}\n",
        &totals(32, 0),
    ]
    .concat();
    let code = shipped("work-queue");
    run(Sim::builder(), &code, &script).unwrap();
}
