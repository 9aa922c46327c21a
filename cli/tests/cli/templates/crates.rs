//! Builds modules with other people's crates, and with the habits of ordinary Rust.
//!
//! `crates/` has the sources of two modules, their dependencies, and the versions of those.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Output};

use futures::future::join_all;
use quorate_client::Client;
use quorate_core::context::{Access, CallContext};
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleLimits, ModuleReturn, Modules as _};
use quorate_engine::Engine;
use quorate_guest::SessionId;
use quorate_sim::{Services, Sim, Untyped};
use quorate_tests::{Cluster, Settings, succeed};
use serde_json::{Value, json};

use super::{CRATE, CrateDir, quorate, succeeded, target_dir};

/// The name of a crate, an input, and the answer that other implementations give.
const ANSWERS: [(&str, &str, &str); 22] = [
    ("base64", "Grüße", "R3LDvMOfZQ=="),
    ("chrono", "2024-02-29T23:30:00-01:00", "Friday 00:30"),
    ("csv", "name,age\n\"Lee, Ann\",7\n", r#"[("Lee, Ann", 7)]"#),
    // The first test of RFC 8032.
    (
        "ed25519-dalek",
        "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
        "e5564300c360ac72",
    ),
    ("flate2", "чай чай чай", "чай чай чай"),
    ("indexmap", "mississippi", "misp"),
    ("itertools", "mississippi", "i-m-p-s"),
    ("lazy_static", "9999", "999700029999"),
    ("num-bigint", "2", "1267650600228229401496703205376"),
    ("once_cell", "9999", "99980001"),
    ("pulldown-cmark", "*a* & b", "<p><em>a</em> &amp; b</p>\n"),
    ("regex", "due 2024-02", "due 02/2024"),
    ("rust_decimal", "0.10", "0.30"),
    ("semver", "1.4.0", "true"),
    ("serde_yaml", "a:\n  - 1\n  - 2\n", r#"{"a":[1,2]}"#),
    ("sha2", "abc", "ba7816bf8f01cfea"),
    ("time", "2001-09-09T01:46:40Z", "1000000000"),
    ("toml", "[a]\nb = 1\n", r#"{"a":{"b":1}}"#),
    ("unicode-normalization", "ﬁ①", "fi1"),
    ("unicode-segmentation", "a🇩🇪e\u{301}", "e\u{301}🇩🇪a"),
    ("url", "https://münchen.example/a b", "https://xn--mnchen-3ya.example/a%20b"),
    ("thiserror", "", "error: no crate is called thiserror"),
];

impl CrateDir {
    /// Creates a crate with the versions of `crates/Cargo.lock`. `dependencies` are lines of its manifest.
    fn with_dependencies(dependencies: &str) -> Self {
        let dir = Self::create("empty");
        let manifest = dir.folder.join("Cargo.toml");
        let text = fs::read_to_string(&manifest).unwrap();
        fs::write(
            manifest,
            text.replace("\n[dependencies]\n", &format!("\n[dependencies]\n{dependencies}")),
        )
        .unwrap();
        fs::write(dir.folder.join("Cargo.lock"), include_str!("crates/Cargo.lock")).unwrap();
        dir
    }

    fn build(&self, source: &str) -> Output {
        fs::write(self.folder.join("src/lib.rs"), source).unwrap();
        quorate(&self.folder, &["module", "build"])
    }
}

fn built_file() -> String {
    target_dir().join(format!("{CRATE}.wasm")).display().to_string()
}

fn built_module() -> Sim<Untyped> {
    Sim::code(&fs::read(built_file()).unwrap()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Returns a module with `items`, whose command `run` has this `body`.
fn module(items: &str, body: &str) -> String {
    format!(
        "use quorate_guest::prelude::*;\n{items}\npub struct Mine;\n#[module]\nimpl Mine {{\n#[command]\n\
         fn run(_cx: &mut Context<Self>, size: u32) -> Result<u64> {{ let _ = size; {body} }}\n}}\n"
    )
}

fn run(sim: &mut Sim<Untyped>, size: u32) -> Result<String, String> {
    let session = sim.session(&[]);
    let result = sim.call_bytes(session, json!({ "run": { "size": size } }).to_string().as_bytes());
    result.map(|bytes| String::from_utf8(bytes).unwrap()).map_err(|failure| failure.to_string())
}

async fn call(client: &Client, command: Value) -> Value {
    let committed = client.call_bytes(command.to_string().into_bytes()).await.unwrap();
    serde_json::from_slice(&committed.response).unwrap()
}

#[tokio::test]
#[ignore = "soak"]
async fn common_crates_give_right_answers_on_three_nodes() {
    let dir = CrateDir::with_dependencies(include_str!("crates/dependencies.toml"));
    let built = dir.build(include_str!("crates/lib.rs"));
    succeeded("quorate module build", &built);
    assert!(
        !stderr(&built).contains("warning") && !stderr(&built).contains("note"),
        "{}",
        stderr(&built)
    );

    let cluster = Cluster::start_with(Settings::default()).await.unwrap();
    let deploy = [
        "module",
        "deploy",
        &built_file(),
        "--mode",
        "reinstall",
        "--yes",
        "--wait",
        "10m",
        "--timeout",
        "10m",
    ];
    succeed(&mut cluster.quorate_command(&deploy));
    let client = Client::builder(cluster.endpoints()).connect().await.unwrap();
    for (name, input, answer) in ANSWERS {
        assert_eq!(
            call(&client, json!({ "compute": { "name": name, "input": input } })).await,
            answer
        );
    }

    // These commands share log entries. No generator repeats a number.
    let draws = join_all((0..200).map(|_| call(&client, json!("draw")))).await;
    let draws: BTreeSet<_> =
        draws.iter().flat_map(|draw| draw.as_array().unwrap()).map(Value::as_str).collect();
    assert_eq!(draws.len(), 600);
    client.query_bytes(br#""draw-in-query""#.to_vec()).await.unwrap_err();
    call(&client, json!("report")).await;
    cluster.equal_hash().await.unwrap();
    let logs = succeeded("quorate module logs", &cluster.quorate(&["module", "logs"]).unwrap());
    for line in [
        "error: a line of log: ü",
        "warn: a line of tracing order=7",
        "debug: audit::orders: a line with a target",
        r#"info: audit: a line with fields order="A-7" items=2"#,
        "asked for random numbers",
    ] {
        assert!(logs.contains(line), "{logs}");
    }

    prepared_regex_costs_only_its_match(&mut built_module());
}

fn prepared_regex_costs_only_its_match(sim: &mut Sim<Untyped>) {
    let session = sim.session(&[]);
    let mut fuel = |times: u32| {
        let command = json!({ "is-name": { "text": "ann", "times": times } }).to_string();
        assert_eq!(sim.call_bytes(session, command.as_bytes()).unwrap(), b"true");
        sim.fuel().latest
    };
    let [empty, once, twice] = [0, 1, 2].map(&mut fuel);
    assert!(once <= 2 * empty + (twice - once), "{empty}, {once}, {twice}");
}

#[test]
#[ignore = "soak"]
fn build_names_the_crate_that_needs_the_outside_world() {
    let dir = CrateDir::with_dependencies("chrono = \"0.4\"\ntime = \"0.3\"\n");
    let built = dir.build(&module("", "Ok(chrono::Utc::now().timestamp() as u64)"));
    assert_eq!(built.status.code(), Some(6));
    for part in ["the crate chrono", "Mine>::run", "from_timestamp_micros(cx.time()"] {
        assert!(stderr(&built).contains(part), "{}", stderr(&built));
    }

    let built =
        dir.build(&module("", "Ok(time::OffsetDateTime::now_utc().unix_timestamp() as u64)"));
    succeeded("quorate module build", &built);
    for part in ["can read a clock", "the crate time", "Mine>::run", "cx.time()"] {
        assert!(stderr(&built).contains(part), "{}", stderr(&built));
    }
}

#[test]
#[ignore = "soak"]
fn generator_without_a_seed_is_refused_until_it_has_one() {
    let drawing = module("", "Ok(fastrand::u64(..))");
    let dir = CrateDir::with_dependencies("fastrand = \"2\"\n");
    let built = dir.build(&drawing);
    assert_eq!(built.status.code(), Some(1), "{}", stderr(&built));
    assert!(stderr(&built).contains("fastrand@2.5 --features js"), "{}", stderr(&built));
    let own_seed = "Ok(fastrand::Rng::with_seed(size.into()).u64(..))";
    succeeded("quorate module build", &dir.build(&module("", own_seed)));
    drop(dir);

    let dir = CrateDir::with_dependencies(
        "fastrand = { version = \"2.5\", features = [\"js\"] }\n\
         uuid = { version = \"1\", features = [\"v4\", \"v7\", \"fast-rng\", \"js\"] }\n",
    );
    for source in [drawing, module("", "Ok(uuid::Uuid::new_v4().as_u64_pair().0)")] {
        succeeded("quorate module build", &dir.build(&source));
        let mut sim = built_module();
        assert_ne!(run(&mut sim, 0).unwrap(), run(&mut sim, 0).unwrap());
    }
}

#[test]
#[ignore = "soak"]
fn author_sees_a_static_that_is_built_again() {
    let dir = CrateDir::with_dependencies("");
    let items = "static SQUARES: std::sync::LazyLock<Vec<u64>> = std::sync::LazyLock::new(squares);\n\
                 #[inline(never)]\nfn squares() -> Vec<u64> { (0..100_000_u64).map(|n| n.wrapping_mul(n)).collect() }";
    let body = "Ok(SQUARES[size as usize])";
    fs::write(dir.folder.join("script"), r#"{"command":{"payload":{"json":{"run":{"size":9}}}}}"#)
        .unwrap();
    let profile = || {
        quorate(
            &dir.folder,
            &["module", "run", &built_file(), "--script=script", "--profile=fuel.svg"],
        )
    };

    let built = dir.build(&module(items, body));
    assert!(stderr(&built).contains("constants!(SQUARES)"), "{}", stderr(&built));
    let ran = profile();
    let output = succeeded("quorate module run", &ran);
    let costliest = output.lines().skip_while(|line| !line.contains("own fuel")).nth(1).unwrap();
    assert!(costliest.ends_with("counter::squares") && output.contains("fuel  81"), "{output}");
    assert!(stderr(&ran).contains("builds a static"), "{}", stderr(&ran));
    assert!(fs::read_to_string(dir.folder.join("fuel.svg")).unwrap().contains("counter::squares"));

    let built = dir.build(&module(&format!("{items}\nquorate_guest::constants!(SQUARES);"), body));
    assert!(!stderr(&built).contains("warning"), "{}", stderr(&built));
    let ran = profile();
    let output = succeeded("quorate module run", &ran);
    assert!(!output.contains("counter::squares") && output.contains("fuel  81"), "{output}");
    assert_eq!(stderr(&ran), "");

    let built =
        dir.build(&module(&format!("{items}\nquorate_guest::constants!(SQUARES[100_000]);"), body));
    assert!(
        !built.status.success() && stderr(&built).contains("index out of bounds"),
        "{}",
        stderr(&built)
    );
}

#[test]
#[ignore = "soak"]
fn no_call_handler_or_row_sees_what_another_has_left_in_memory() {
    let dir = CrateDir::with_dependencies(
        "rand = \"0.10\"\nuuid = { version = \"1.30\", features = [\"v4\"] }\n",
    );
    succeeded("quorate module build", &dir.build(include_str!("crates/statics.rs")));
    let code = fs::read(built_file()).unwrap();
    repeated_commands_have_equal_responses_and_fuel(&code);
    messages_and_refusals_are_isolated(&code);
    failed_jobs_are_isolated(&code);
    row_functions_are_isolated(&code);
}

fn repeated_commands_have_equal_responses_and_fuel(code: &[u8]) {
    let engine = Engine::new(quorate_engine::Config::default()).unwrap();
    let hash = quorate_core::stored_modules::hash_of(code);
    let limits = ModuleLimits::default();
    engine.load(hash, code, &limits).unwrap().unwrap();
    let mut runner = engine.query_runner(hash, &limits).unwrap();
    let mut repeat = |command: &str| {
        // The header of an input has 62 bytes, and the tag 1 marks a command.
        let mut input = vec![0; 62];
        input[53] = 1;
        input.extend(json!(command).to_string().bytes());
        let [first, second] = [(); 2].map(|()| {
            let state = std::sync::Arc::new(InMemoryState::default());
            let mut context = CallContext::new(state, Access::Writes, limits.clone());
            runner.call_export(Export::Apply, &input, &mut context, 1).unwrap()
        });
        assert!(!first.discard_instance, "both calls of {command} must share an instance");
        assert_eq!(first.outcome, second.outcome, "{command}");
        assert_eq!(first.fuel, second.fuel, "{command}");
        let Ok(ModuleReturn::Success(response)) = first.outcome else { panic!("{first:?}") };
        response
    };
    assert_eq!(repeat("look"), b"0");
    repeat("hash-order");
}

fn send(sim: &mut Sim<Untyped>, session: SessionId, command: &Value) -> Value {
    let response = sim.call_bytes(session, command.to_string().as_bytes()).unwrap();
    serde_json::from_slice(&response).unwrap()
}

/// Returns the handlers' runs since the last call, and checks that their random numbers and ids are distinct.
fn take_runs(sim: &mut Sim<Untyped>) -> Vec<Value> {
    let session = sim.session(&[]);
    let runs: Vec<Value> = serde_json::from_value(send(sim, session, &json!("take-runs"))).unwrap();
    let draws: Vec<_> = runs.iter().flat_map(|run| run["draws"].as_array().unwrap()).collect();
    let distinct: BTreeSet<_> = draws.iter().map(|draw| draw.as_str()).collect();
    assert_eq!(distinct.len(), draws.len(), "{runs:#?}");
    runs
}

/// Checks that these handlers ran in one log entry, and that each found the statics of the build.
#[track_caller]
fn assert_isolated(runs: &[Value], handlers: &[&str]) {
    let names: Vec<_> = runs.iter().map(|run| run["handler"].as_str().unwrap()).collect();
    assert_eq!(names, handlers);
    assert!(runs.iter().all(|run| run["log_index"] == runs[0]["log_index"]), "{runs:#?}");
    assert!(runs.iter().all(|run| run["leftovers"] == 0), "{runs:#?}");
}

fn messages_and_refusals_are_isolated(code: &[u8]) {
    let mut services = Services::new(0);
    let service = services.add(CRATE, 1, || Sim::code(code).unwrap());
    let sim = services.partition(&service, 1);
    let session = sim.session(&[]);
    send(sim, session, &json!("send"));
    services.deliver().unwrap();
    let runs = take_runs(services.partition(&service, 1));
    let (messages, refusals) = runs.split_at(2);
    assert_isolated(messages, &["message 2", "message 4"]);
    assert_isolated(refusals, &["refusal 1: odd", "refusal 3: odd"]);
}

fn failed_jobs_are_isolated(code: &[u8]) {
    let mut sim = Sim::code(code).unwrap();
    let worker = sim.session(&[("work", "1"), ("work-slots", "3")]);

    let jobs = send(&mut sim, worker, &json!("submit"));
    send(&mut sim, worker, &json!({ "fail": { "jobs": jobs } }));
    assert_isolated(&take_runs(&mut sim), &["job 1", "job 2", "job 3"]);

    // These handlers share the command's generator, which must not repeat a number.
    let jobs = send(&mut sim, worker, &json!("submit"));
    send(&mut sim, worker, &json!({ "draw-and-fail": { "jobs": jobs } }));
    assert_eq!(take_runs(&mut sim).len(), 5);

    send(&mut sim, worker, &json!("submit"));
    sim.expire(worker);
    assert_isolated(&take_runs(&mut sim), &["session", "job 1", "job 2", "job 3"]);
}

fn row_functions_are_isolated(code: &[u8]) {
    let mut sim = Sim::code(code).unwrap();
    let session = sim.session(&[]);
    send(&mut sim, session, &json!("fill"));
    assert_eq!(sim.query_bytes(br#""index-fields""#).unwrap(), b"[0,0,0]");
    assert_eq!(sim.query_bytes(br#""upgraded-rows""#).unwrap(), b"[0,0,0]");
}

#[test]
#[ignore = "soak"]
fn full_stack_and_heap_name_settings_that_help() {
    let dir = CrateDir::with_dependencies("");
    let items = "fn descend(depth: u32) -> u64 {\n\
                     let frame = std::hint::black_box([1_u8; 1024]);\n\
                     if depth == 0 { 0 } else { descend(depth - 1) + u64::from(std::hint::black_box(&frame)[0]) }\n\
                 }";
    let body = "Ok(if size < 1 << 20 { descend(size) } else { std::hint::black_box(vec![1_u8; size as usize]).len() as u64 })";
    succeeded("quorate module build", &dir.build(&module(items, body)));
    let mut sim = built_module();
    assert_eq!(run(&mut sim, 400).unwrap(), "400");
    let failure = run(&mut sim, 2_000).unwrap_err();
    assert!(failure.contains("the stack is full: it has 1 MiB"), "{failure}");
    let failure = run(&mut sim, 60 << 20).unwrap_err();
    assert!(failure.contains("the heap is full: the module's memory may have 64 MiB"), "{failure}");

    let mut raise = Command::new("sed");
    succeed(
        raise
            .args(["-i", "s/=1048576/=8388608/; s/=67108864/=134217728/"])
            .arg(dir.folder.join("build.rs")),
    );
    let built = dir.build(&module(items, body));
    succeeded("quorate module build", &built);
    assert!(stderr(&built).contains("quorate limits set memory-max=128MiB"), "{}", stderr(&built));
    let builder = Sim::builder().limits(|limits| limits.module.memory_bytes_max = 128 << 20);
    let mut sim = builder.code(&fs::read(built_file()).unwrap()).unwrap();
    assert_eq!(run(&mut sim, 2_000).unwrap(), "2000");
    assert_eq!(run(&mut sim, 60 << 20).unwrap(), (60 << 20).to_string());
}

#[test]
#[ignore = "soak"]
fn build_tries_other_settings_if_a_function_is_too_large() {
    let dir = CrateDir::with_dependencies("");
    // A build for speed unrolls and inlines this function at each call. The build for the smallest size does not.
    let items = "#[inline]\nfn is_zero(n: u32) -> bool {\n\
                     let mut cell = 0;\n\
                     for k in 0..30 { unsafe { (&raw mut cell).write_volatile(k ^ 0x7e37_79b9_7f4a_7c15_u64) } }\n\
                     std::hint::black_box(n) == 0\n\
                 }";
    let body = format!("{} Ok(7)", "if is_zero(size) { return Ok(0); }".repeat(1_400));
    let built = dir.build(&module(items, &body));
    succeeded("quorate module build", &built);
    assert!(stderr(&built).contains("building for the smallest size"), "{}", stderr(&built));
    assert_eq!(run(&mut built_module(), 1).unwrap(), "7");
}

#[test]
#[ignore = "soak"]
fn project_keeps_its_own_logger() {
    let dir = CrateDir::with_dependencies("log = \"0.4\"\n");
    let items = "struct Silent;\nimpl log::Log for Silent {\n\
                     fn enabled(&self, _: &log::Metadata) -> bool { false }\n\
                     fn log(&self, _: &log::Record) {}\n\
                     fn flush(&self) {}\n\
                 }\n\
                 pub fn set_up() { let _ = log::set_logger(&Silent); }";
    let body = "println!(\"hello\"); set_up(); Ok(log::max_level() as u64)";
    let built = dir.build(&module(items, body));
    succeeded("quorate module build", &built);
    assert!(
        stderr(&built).contains("drops the output of println! and dbg!, at src/lib.rs:"),
        "{}",
        stderr(&built)
    );
    assert_eq!(run(&mut built_module(), 0).unwrap(), "0");

    // Only a program calls the function here, so the module gets the logger of the SDK, which takes all levels.
    fs::write(dir.folder.join("src/main.rs"), "fn main() { counter::set_up(); }").unwrap();
    succeeded("quorate module build", &dir.build(&module(items, "Ok(log::max_level() as u64)")));
    assert_eq!(run(&mut built_module(), 0).unwrap(), "5");
}

#[test]
#[ignore = "soak"]
fn project_keeps_its_own_backend_of_getrandom() {
    let dir = CrateDir::with_dependencies("getrandom = \"0.4\"\n");
    let items = "#[unsafe(no_mangle)]\n\
                 unsafe extern \"Rust\" fn __getrandom_v03_custom(to: *mut u8, length: usize) -> std::result::Result<(), getrandom::Error> {\n\
                     unsafe { to.write_bytes(1, length) };\n\
                     Ok(())\n\
                 }";
    let built = dir.build(&module(items, "Ok(getrandom::u32().unwrap().into())"));
    succeeded("quorate module build", &built);
    assert_eq!(run(&mut built_module(), 0).unwrap(), 0x0101_0101.to_string());
}

#[test]
#[ignore = "soak"]
fn module_has_no_code_for_debugging() {
    let dir = CrateDir::with_dependencies("other = { path = \"../other\" }\n");
    let other = dir.parent.join("other");
    fs::create_dir_all(other.join("src")).unwrap();
    fs::write(other.join("Cargo.toml"), "[package]\nname = \"other\"\nedition = \"2024\"").unwrap();
    let source = "#[macro_export] macro_rules! is_debug { () => { cfg!(debug_assertions) } }";
    fs::write(other.join("src/lib.rs"), source).unwrap();
    let body = "debug_assert!(false); Ok(other::is_debug!().into())";
    succeeded("quorate module build", &dir.build(&module("", body)));
    assert_eq!(run(&mut built_module(), 0).unwrap(), "0");
}
