//! WebAssembly modules: the counter in C, upgrades, fuel, and modules that a node refuses.
//!
//! *Fuel* counts the instructions that a module executes. A *script* has one step on each line, with its expected
//! result (docs/reference/scripts.md). The simulator runs each operation twice, and fails if the two runs differ.

#![cfg(feature = "wasm")]
use std::fs;
use std::path::{Path, PathBuf};

use quorate_sim::script::{self, ScriptError, ScriptReport};
use quorate_sim::{Sim, SimMachine, StartError, Trap};

fn prebuilt(module: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../modules/prebuilt/{module}.wasm"))
}

fn run(machine: &mut SimMachine, script: &str) -> Result<ScriptReport, Box<ScriptError>> {
    // Paths in the script are relative to the directory of the prebuilt modules.
    // The file `none.wasm` does not exist, and only serves to name that directory.
    let any_module = prebuilt("none");
    script::run(machine, script, any_module.parent().unwrap(), &mut |_| ())
}

/// Assembles a module from WebAssembly text.
///
/// - `state` is pasted into the JSON of the manifest, after `"state-version":`. So it can also add further fields.
/// - `apply` is the body of `quorate_apply`, which then succeeds.
/// - `more` has other exports.
///
/// The memory has the three bytes `key` at address 16, and inputs at 4096. An export returns the address of its result
/// in the upper 32 bits, and the length in the lower ones. `$success` points to the zero byte at address 8, which means
/// success with an empty response.
fn wat(state: &str, apply: &str, more: &str) -> Vec<u8> {
    let text = r#"(module
      (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
      (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
      (import "quorate" "store_scan" (func $scan (param i32 i32 i32 i32 i32 i32 i32 i32) (result i64)))
      (memory (export "memory") 4 16)
      (data (i32.const 16) "key")
      (global $calls (mut i64) (i64.const 0))
      (func (export "quorate_abi_v1"))
      (func (export "quorate_alloc") (param i32) (result i32) (i32.const 4096))
      (func $success (result i64) (i64.or (i64.shl (i64.const 8) (i64.const 32)) (i64.const 1)))
      (func (export "quorate_apply") (param i32 i32) (result i64) APPLY (call $success))
      MORE
      (@custom "quorate_manifest"
        "{\"name\":\"text\",\"version\":\"0.1.0\",\"abi\":1,\"state-version\":STATE,\"codec\":\"raw\"}"))"#;
    let text = text.replace("STATE", state).replace("APPLY", apply).replace("MORE", more);
    wat::parse_str(text).unwrap()
}

/// Body of a function that stores the *tag* of its call under `key`. The tag is byte 53 of the header with which each
/// input begins. It gives the kind of the call: 1 for a command, 2 for a new session, and 8 for a migration.
const STORES: &str =
    "(call $put (i32.const 16) (i32.const 3) (i32.add (local.get 0) (i32.const 53)) (i32.const 1))";

#[test]
fn counter_in_c_passes_the_script_of_the_counter_in_rust() {
    let counter = prebuilt("counter");
    let script = counter.parent().unwrap().join("../built-in/counter/behaviour.jsonl");
    let script = fs::read_to_string(script).unwrap();
    let mut stored = Vec::new();
    for module in ["counter", "counter-c"] {
        let code = fs::read(prebuilt(module)).unwrap();
        let mut machine = Sim::code(&code).unwrap().into_machine();
        let report = run(&mut machine, &script).unwrap_or_else(|error| panic!("{module}: {error}"));
        assert!(report.calls >= 20, "{report:?}");
        stored.push(machine.data());
    }
    assert_eq!(stored[0], stored[1]);
}

#[test]
fn counter_in_c_reads_the_data_of_the_counter_in_rust() {
    // The payload in hex is the invalid command `{"add":-1}`. The upgrade to kv fails, because that module has a
    // different name.
    let code = |module| fs::read(prebuilt(module)).unwrap();
    let mut machine = Sim::code(&code("counter")).unwrap().into_machine();
    machine.accept_change("unchecked-data");
    machine.accept_change("unchecked-types");
    run(
        &mut machine,
        r#"{"session":{"name":"a"}}
           {"command":{"by":"a","payload":{"json":{"add":40}},"expect":{"json":40}}}
           {"upgrade":{"file":"counter-c.wasm"}}
           {"command":{"by":"a","payload":{"json":{"add":2}},"expect":{"json":42}}}
           {"command":{"by":"a","payload":{"hex":"7b22616464223a2d317d"},"expect":{"error":{"code":1,"message":"malformed command"}}}}
           {"upgrade":{"file":"counter.wasm"}}
           {"query":{"payload":{"json":null},"expect":{"json":42}}}
           {"upgrade":{"file":"kv.wasm","fails":true}}
           {"query":{"payload":{"json":null},"expect":{"json":42}}}"#,
    )
    .unwrap();
}

/// A prebuilt counter with one session.
struct Counter {
    machine: SimMachine,
    session: quorate_guest::SessionId,
}

impl Counter {
    fn start(module: &str) -> Self {
        let code = fs::read(prebuilt(module)).unwrap();
        let mut machine = Sim::code(&code).unwrap().into_machine();
        let session = machine.create_session(&Default::default(), None).unwrap().unwrap();
        Self { machine, session }
    }

    /// Returns the response, or `None` for an error, whose details differ between the modules. Panics at a trap.
    fn send(&mut self, command: &str) -> Option<Vec<u8>> {
        let result = self.machine.command(self.session, command.as_bytes()).unwrap();
        if let Err(failure) = &result {
            assert!(failure.code().is_some(), "{command}: {failure}");
        }
        result.ok()
    }
}

#[test]
fn counters_in_c_and_rust_handle_unusual_commands_equally() {
    let mut in_rust = Counter::start("counter");
    let mut in_c = Counter::start("counter-c");
    for command in [
        "{\"add\":18446744073709551615}",
        "{\"add\":1}",
        "\"reset\"",
        " { \"add\" : 7 } ",
        "\n\"reset\"\t",
        "{\"add\":007}",
        "{\"add\":-1}",
        "{\"add\":1.0}",
        "{\"add\":1e3}",
        "{\"add\":18446744073709551616}",
        "{\"add\":99999999999999999999999}",
        "{\"add\":}",
        "{\"add\":1",
        "{\"add\":1}}",
        "{\"add\":1,\"add\":2}",
        "{\"Add\":1}",
        "{}",
        "[]",
        "\"reset",
        "\"resets\"",
        "null",
        "5",
        "",
    ] {
        assert_eq!(in_rust.send(command), in_c.send(command), "{command:?}");
        assert_eq!(in_rust.machine.data(), in_c.machine.data(), "{command:?}");
    }
}

#[test]
fn trap_in_a_migration_changes_no_data() {
    let mut sim = Sim::code(&wat("1", STORES, "")).unwrap();
    let session = sim.session(&[]);
    sim.call_bytes(session, b"").unwrap();
    let state = sim.state();
    // A failed upgrade must leave nothing behind, not even its code. So the snapshot must keep this length.
    let snapshot_bytes = sim.machine().snapshot().unwrap().len();
    // The last call was a command, whose tag is 1.
    assert_eq!(state[&b"key"[..]], [1]);

    // Returns a module with state version 2, whose migration writes a key and then runs `body`.
    let with_migration = |body: &str| {
        let export = format!(
            "(func (export \"quorate_migrate\") (param i32 i32) (result i64) {STORES} {body})"
        );
        wat("2,\\\"migrates-from\\\":[1]", STORES, &export)
    };
    for (body, text) in [
        ("unreachable", "the migration trapped: wasm-trap"),
        (
            "(loop (memory.fill (i32.const 0) (i32.const 0) (i32.const 30000)) br 0) unreachable",
            "the migration trapped: out-of-fuel",
        ),
        ("(i64.const -1)", "the migration trapped: bad-outcome"),
    ] {
        let failed = sim.upgrade_to_code::<()>(&with_migration(body), b"").unwrap_err();
        assert!(failed.why.to_string().starts_with(text), "{failed}");
        sim = failed.sim;
        assert_eq!(sim.state(), state);
        assert_eq!(sim.machine().snapshot().unwrap().len(), snapshot_bytes);
    }
    sim.accept_change("unchecked-data");
    let mut sim = sim.upgrade_to_code::<()>(&with_migration("(call $success)"), b"").unwrap();
    assert_eq!(sim.state()[&b"key"[..]], [8], "the tag of a migration");
    sim.call_bytes(session, b"").unwrap();
    assert_eq!(sim.state()[&b"key"[..]], [1]);
}

#[test]
fn invalid_modules_are_refused_with_the_violated_rule() {
    for (code, slug) in [
        (Vec::new(), "module-empty"),
        (b"(module)".to_vec(), "module-text"),
        (wat("0", "", ""), "module-manifest"),
        (wat::parse_str("(module (memory 1))").unwrap(), "module-abi"),
        // 9 MiB.
        (vec![0; 9 << 20], "module-too-large"),
    ] {
        match Sim::code(&code).unwrap_err() {
            StartError::NotActivated { slug: found, .. } => assert_eq!(found, slug),
            other => panic!("{other}"),
        }
    }
    let missing = Sim::wasm::<NoTypes>("/no/such/file").unwrap_err();
    assert!(matches!(missing, StartError::Read { .. }), "{missing}");
}

/// For calls that need a module type but do not use it.
struct NoTypes;

impl quorate_guest::Module for NoTypes {
    const STATE_VERSION: u32 = 1;
    type Codec = quorate_guest::Json;
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Request = ();

    fn command(_: &mut quorate_guest::Context<Self>, (): ()) -> quorate_guest::Result<()> {
        Ok(())
    }

    fn query(_: &quorate_guest::ReadContext, (): ()) -> quorate_guest::Result<()> {
        Ok(())
    }
}

#[test]
#[should_panic(expected = "the write of key \"key\"")]
fn module_that_keeps_data_in_its_memory_is_detected() {
    // Counts its calls in a global, and stores the count. The second run reuses an instance, so it stores more.
    let remembers = "(global.set $calls (i64.add (global.get $calls) (i64.const 1)))
        (i64.store (i32.const 32) (global.get $calls))
        (call $put (i32.const 16) (i32.const 3) (i32.const 32) (i32.const 8))";
    let mut sim = Sim::code(&wat("1", remembers, "")).unwrap();
    // The hook for the session is the first call of the module.
    sim.session(&[]);
}

#[test]
fn fuel_is_counted_and_ends_a_loop() {
    // Loops forever if the input has 63 bytes: the header of 62 bytes, and a payload of one byte.
    let code = wat("1", "(if (i32.eq (local.get 1) (i32.const 63)) (then (loop (br 0))))", "");
    let mut sim = Sim::builder()
        .limits(|limits| limits.module.fuel_per_command = 100_000)
        .code(&code)
        .unwrap();
    let session = sim.session(&[]);
    sim.call_bytes(session, b"").unwrap();
    let little = sim.fuel().latest;
    assert!((1..1000).contains(&little), "{little}");
    let failed = sim.call_bytes(session, b"x").unwrap_err();
    assert_eq!(failed.trap(), Some(Trap::OutOfFuel));
    assert_eq!(sim.fuel().most, 100_000);
    assert!(sim.fuel().total > 100_000);
}

#[test]
fn step_ends_by_its_fuel_and_a_used_instance_does_not_diverge() {
    // The migration stores its number of units. Each takes a little over 100,000 fuel, but less in a used instance.
    let export = r#"(func (export "quorate_migrate") (param i32 i32) (result i64) (local $units i32)
      (block $spent (loop $unit
        (br_if $spent (i32.wrap_i64 (call $scan (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
          (i32.const 4) (i32.const 0) (i32.const 0) (i32.const 0))))
        (memory.fill (i32.const 8192) (i32.const 0)
          (select (i32.const 100000) (i32.const 50000) (i64.eqz (global.get $calls))))
        (local.set $units (i32.add (local.get $units) (i32.const 1)))
        (br $unit)))
      (global.set $calls (i64.const 1))
      (i32.store (i32.const 32) (local.get $units))
      (call $put (i32.const 16) (i32.const 3) (i32.const 32) (i32.const 4))
      (call $success))"#;
    let sim = Sim::code(&wat("1", "", "")).unwrap();
    let code = wat("2,\\\"migrates-from\\\":[1]", "", export);
    let sim = sim.upgrade_to_code::<()>(&code, b"").unwrap();
    assert_eq!(sim.state()[&b"key"[..]], 1279_u32.to_le_bytes());
}

/// `cargo xtask modules --check` relies on this.
#[test]
fn difference_between_two_builds_is_detected() {
    // For a new session, the first build stores the tag 2. The other build stores the byte before the tag, which is 1
    // if the call has a session. `beside` uses the other build for the second run of each operation.
    let other = STORES.replace("53", "52");
    let beside = Sim::builder().beside(wat("1", &other, ""));
    let mut machine = beside.code(&wat("1", STORES, "")).unwrap().into_machine();
    let error = run(&mut machine, r#"{"session":{"name":"a"}}"#).unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("the hook for a created session: the write of key \"key\"\n   first: \"\\x02\"\n  second: \"\\x01\""),
        "{text}"
    );
}
