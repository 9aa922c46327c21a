//! Tests `quorate module check`, `inspect`, `build` and `run`, without compiling any Rust.
//!
//! The modules are prebuilt, or written here in WebAssembly text. A module is *admitted* if it passes the checks of a
//! node. Exit code 1 is a refusal, 2 a usage error, and 6 a rejected module.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PREBUILT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt");

/// Runs `quorate`. Returns the exit code, standard output and standard error.
fn quorate(folder: &Path, arguments: &[&str]) -> (i32, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments)
        .current_dir(folder)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap()
}

#[test]
#[ignore = "soak"]
fn search_prints_its_report_after_ctrl_c() {
    let mut search = Command::new(env!("CARGO_BIN_EXE_quorate"));
    search.args(["module", "search", "hotel.wasm", "--time=1h"]).current_dir(PREBUILT);
    let (mut process, lines) = quorate_tests::Process::with_log(search);
    assert!(lines.iter().any(|line| line.starts_with("search: ")));
    process.signal(rustix::process::Signal::INT);
    assert!(lines.iter().any(|line| line.starts_with("# no bug in ")));
    assert_eq!(process.wait().unwrap().code(), Some(130));
}

#[test]
fn shipped_modules_are_admitted() {
    let files = ["counter.wasm", "kv.wasm", "work-queue.wasm", "probe.wasm"];
    let (code, stdout, stderr) =
        quorate(Path::new(PREBUILT), &[&["module", "check", "-o", "json"], &files[..]].concat());
    assert_eq!((code, stderr.as_str()), (0, ""));
    // Each file has one line of JSON, with the hash that `SHA256SUMS` lists for it.
    let sums = fs::read_to_string(Path::new(PREBUILT).join("SHA256SUMS")).unwrap();
    let lines: Vec<_> = stdout.lines().map(json).collect();
    assert_eq!(lines.len(), files.len());
    for (report, file) in lines.iter().zip(files) {
        assert_eq!(report["path"], file);
        let sum = format!("{}  {file}", report["sha256"].as_str().unwrap());
        assert!(sums.lines().any(|line| line == sum), "{sum}");
        let has_migration = ["kv.wasm", "work-queue.wasm"].contains(&file);
        assert_eq!(report["state-version"], if has_migration { 2 } else { 1 });
        assert!(report["init-fuel"].as_u64().unwrap() > 0, "{report}");
    }
}

#[test]
fn bad_file_is_reported_and_others_are_checked() {
    let folder = tempfile::tempdir().unwrap();
    fs::copy(Path::new(PREBUILT).join("counter.wasm"), folder.path().join("good.wasm")).unwrap();
    fs::write(folder.path().join("text.wasm"), "(module)").unwrap();
    fs::write(folder.path().join("cut.wasm"), "\0asm").unwrap();
    let (code, stdout, stderr) =
        quorate(folder.path(), &["module", "check", "text.wasm", "good.wasm", "cut.wasm"]);
    assert_eq!(code, 6);
    assert!(stdout.starts_with("good.wasm: admitted\n"), "{stdout}");
    for line in [
        "error[module-rejected]: text.wasm: this is WebAssembly text; convert it with `wasm-tools parse` (module-text)",
        "error[module-rejected]: cut.wasm: the file ends within its header (module-truncated)",
    ] {
        assert!(stderr.lines().any(|other| other == line), "{stderr}");
    }
    // Each of the two errors has a hint.
    assert_eq!(stderr.matches("  hint: ").count(), 2);
}

#[test]
fn missing_file_is_a_usage_error() {
    let folder = tempfile::tempdir().unwrap();
    for command in ["check", "inspect"] {
        let (code, _, stderr) = quorate(folder.path(), &["module", command, "no.wasm"]);
        assert_eq!(code, 2);
        assert!(stderr.starts_with("error[invalid-input]: cannot read no.wasm: "), "{stderr}");
    }
}

/// Builds a module with the required exports. `init` is the body of `quorate_init`, and `imports` has further imports.
///
/// An export returns where its outcome is in the memory, as `address << 32 | length`. The memory has:
///
/// | address | bytes | content |
/// |---|---|---|
/// | 16 | 1 | the outcome "success", so `0x10_00000001` returns it |
/// | 17 | 12 | the outcome "error 7: no room", so `0x11_0000000c` returns it |
/// | 64 | 13 | the message "out of cheese", for `abort` |
/// | 77 | 10 | the file name "src/lib.rs", for `abort` |
fn module(init: &str, imports: &str) -> Vec<u8> {
    let manifest = r#"{"name":"test","version":"0.1.0","abi":1,"state-version":3,"codec":"raw"}"#;
    // Escape the quotes, because the manifest becomes a string in WebAssembly text.
    let manifest = manifest.replace('"', "\\\"");
    let text = format!(
        "(module
           (import \"quorate\" \"store_put\" (func $put (param i32 i32 i32 i32)))
           (import \"quorate\" \"abort\" (func $abort (param i32 i32 i32 i32 i32)))
           {imports}
           (memory (export \"memory\") 1 16)
           (data (i32.const 16) \"\\00\\01\\07\\00\\00\\00no room\")
           (data (i32.const 64) \"out of cheesesrc/lib.rs\")
           (func (export \"quorate_abi_v1\"))
           (func (export \"quorate_alloc\") (param i32) (result i32) (i32.const 4096))
           (func (export \"quorate_apply\") (param i32 i32) (result i64) (i64.const 0))
           (func $init (export \"quorate_init\") (param i32 i32) (result i64) {init})
           (@custom \"quorate_manifest\" \"{manifest}\"))"
    );
    wat::parse_str(text).unwrap()
}

#[test]
fn check_reports_fuel_and_keys_of_init() {
    let folder = tempfile::tempdir().unwrap();
    // Returns code that stores a value of 4 bytes. Its key is the one byte at the address `key`.
    let put =
        |key| format!("(call $put (i32.const {key}) (i32.const 1) (i32.const 16) (i32.const 4))");
    // Writes two keys, then returns success.
    let init = format!("{}{} (i64.const 0x1000000001)", put(16), put(17));
    fs::write(folder.path().join("a.wasm"), module(&init, "")).unwrap();
    let (code, stdout, _) = quorate(folder.path(), &["module", "check", "a.wasm", "-o", "json"]);
    assert_eq!(code, 0);
    let report = json(&stdout);
    assert_eq!(report["init-keys"], 2);
    assert_eq!(report["state-version"], 3);
    // Each of the two puts costs 1000 fuel, and 1 for each of the 5 bytes of its key and value. Instructions cost the
    // rest.
    let fuel = report["init-fuel"].as_u64().unwrap();
    assert!((2010..2100).contains(&fuel), "{fuel}");
}

#[test]
fn failed_init_is_reported_with_its_message() {
    let folder = tempfile::tempdir().unwrap();
    // The arguments are the address and length of the message, those of the file name, and the line.
    let abort = "(call $abort (i32.const 64) (i32.const 13) (i32.const 77) (i32.const 10) (i32.const 7)) unreachable";
    for (init, message) in [
        (abort, "a.wasm: quorate_init trapped: panicked (panicked at src/lib.rs:7: out of cheese)"),
        ("(i64.const 0x110000000c)", "a.wasm: quorate_init answered error 7: no room"),
        ("(loop (br 0)) unreachable", "a.wasm: quorate_init trapped: out-of-fuel"),
    ] {
        fs::write(folder.path().join("a.wasm"), module(init, "")).unwrap();
        let (code, _, stderr) = quorate(folder.path(), &["module", "check", "a.wasm"]);
        assert_eq!(code, 6);
        let message = format!("error[module-init-failed]: {message}");
        assert!(stderr.starts_with(&message), "{stderr}");
    }
}

#[test]
fn inspect_shows_the_broken_rule() {
    let folder = tempfile::tempdir().unwrap();
    // A module must be deterministic, so it may not import a clock.
    let clock = "(import \"wasi_snapshot_preview1\" \"clock_time_get\" (func (param i32 i64 i32) (result i32)))";
    fs::write(folder.path().join("a.wasm"), module("(i64.const 0)", clock)).unwrap();
    let (code, stdout, _) = quorate(folder.path(), &["module", "inspect", "a.wasm", "-o", "json"]);
    assert_eq!(code, 0);
    let report = json(&stdout);
    assert_eq!(report["rejected"]["rule"], "module-import");
    let import = serde_json::json!({
        "name": "wasi_snapshot_preview1.clock_time_get", "type": "(i32, i64, i32) -> i32",
    });
    assert!(report["imports"].as_array().unwrap().contains(&import), "{report}");
    assert_eq!(report["manifest"]["state-version"], 3);
    // 16 pages of 64 KiB.
    assert_eq!(report["memory-bytes-max"], 1 << 20);
    // The four functions that `module` defines. Imports do not count.
    assert_eq!(report["functions"], 4);

    let (_, shown, _) = quorate(folder.path(), &["module", "inspect", "a.wasm"]);
    assert!(shown.contains("\n  verdict          rejected: "), "{shown}");
}

#[test]
fn build_explains_a_directory_without_a_module() {
    let folder = tempfile::tempdir().unwrap();
    // An empty directory.
    let (code, _, stderr) = quorate(folder.path(), &["module", "build", "--offline"]);
    assert_eq!(code, 2);
    assert!(stderr.starts_with("error[no-module-crate]: there is no project in ."), "{stderr}");

    // A crate that is not a module.
    fs::create_dir(folder.path().join("src")).unwrap();
    fs::write(folder.path().join("src/lib.rs"), "").unwrap();
    let manifest = "[package]\nname = \"plain\"\nedition = \"2024\"\n[workspace]\n";
    fs::write(folder.path().join("Cargo.toml"), manifest).unwrap();
    let (code, _, stderr) = quorate(folder.path(), &["module", "build", "--offline"]);
    assert_eq!(code, 2);
    let message = "error[no-module-crate]: the crate plain has no library of the type cdylib";
    assert!(stderr.starts_with(message), "{stderr}");

    // An invalid manifest.
    fs::write(folder.path().join("Cargo.toml"), "[package]\nname = 7\n").unwrap();
    let (code, _, stderr) = quorate(folder.path(), &["module", "build", "--offline"]);
    assert_eq!(code, 2);
    assert!(
        stderr.starts_with("error[no-module-crate]: cargo cannot read the crate\n"),
        "{stderr}"
    );
}

/// An environment whose rustc cannot build modules, with the crate `mine` to build.
///
/// The CLI then asks `rustup`. The tests replace it with a script, so nothing is downloaded.
struct WithoutCompiler {
    folder: tempfile::TempDir,
}

impl WithoutCompiler {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (code, ..) = quorate(folder.path(), &["new", "mine"]);
        assert_eq!(code, 0);
        let environment = Self { folder };
        fs::create_dir(environment.path("bin")).unwrap();
        // This rustc names an empty sysroot, which lacks the target for modules. Other calls go to the real compiler.
        let shim = "case \"$*\" in *sysroot*) echo $SYSROOT;; *) PATH=$REAL_PATH; exec rustc \"$@\";; esac";
        environment.install_script("rustc", shim);
        environment
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Installs a shell script as the program `name`, first on the `PATH`.
    fn install_script(&self, name: &str, script: &str) {
        let file = self.path("bin").join(name);
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
        let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(&file, executable).unwrap();
    }

    /// Runs `quorate module build`. Returns the exit code and standard error.
    fn build(&self, arguments: &[&str]) -> (i32, String) {
        let path = std::env::var("PATH").unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["module", "build"])
            .args(arguments)
            .current_dir(self.path("mine"))
            .env("RUSTC", self.path("bin/rustc"))
            .env("SYSROOT", self.path("sysroot"))
            .env("XDG_CACHE_HOME", self.path("cache"))
            .env("PATH", format!("{}:{path}", self.path("bin").display()))
            .env("REAL_PATH", path)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        (output.status.code().unwrap(), stderr)
    }
}

#[test]
fn offline_build_without_a_compiler_gives_advice() {
    let environment = WithoutCompiler::new();
    let (code, stderr) = environment.build(&["--offline"]);
    assert_eq!(code, 1);
    assert!(
        stderr.starts_with(
            "error[toolchain-missing]: there is no compiler for wasm32-unknown-unknown"
        ),
        "{stderr}"
    );
    assert!(
        stderr.contains("  hint: with a network, `rustup target add wasm32-unknown-unknown`"),
        "{stderr}"
    );
    assert!(!stderr.contains("asking rustup"), "{stderr}");
}

#[test]
fn rustup_is_asked_until_it_has_added_the_target() {
    let environment = WithoutCompiler::new();
    let asking = "the rustc in use has no wasm32-unknown-unknown; asking rustup to add it\n";
    environment.install_script("rustup", "exit 1");
    let (code, stderr) = environment.build(&[]);
    assert_eq!(code, 1);
    assert!(stderr.starts_with(asking), "{stderr}");
    assert!(stderr.contains("error[toolchain-missing]: "), "{stderr}");

    // The target is only an empty directory, so the build fails at a later step.
    environment.install_script("rustup", "mkdir -p \"$SYSROOT/lib/rustlib/$3/lib\"");
    for is_first in [true, false] {
        let (_, stderr) = environment.build(&[]);
        assert_eq!(stderr.starts_with(asking), is_first, "{stderr}");
        assert!(stderr.contains("error[build-failed]: "), "{stderr}");
    }
}

#[test]
fn kernel_kills_the_compiler_first_if_memory_runs_out() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    // `quorate compile` is the child process in which a node compiles a module. It raises its OOM score before it
    // reads.
    let mut compiler = command.arg("compile").stdin(Stdio::piped()).spawn().unwrap();
    // 2 MiB is more than a pipe holds, so the compiler has begun to read when the call returns.
    let written = compiler.stdin.as_mut().unwrap().write_all(&vec![0; 2 << 20]);
    let score = fs::read_to_string(format!("/proc/{}/oom_score_adj", compiler.id()));
    compiler.kill().unwrap();
    compiler.wait().unwrap();
    written.unwrap();
    // 1000 is the highest adjustment: the kernel kills this process before any other.
    assert_eq!(score.unwrap().trim(), "1000");
}

#[test]
fn program_controls_simulations_line_by_line() {
    // Each step has a line of input, and the start of its answer. `sim` numbers the simulations. Payloads are JSON
    // within a string. The error code 4294901761 (0xffff0001) means a malformed payload.
    let steps = [
        // The step has the time in milliseconds, and the answer in microseconds. Only the start of an answer is
        // compared, so `50` matches a time of about 5000.
        (r#"{"sim":1,"step":"start","time":5}"#, r#"{"ok":null,"time":50"#),
        (r#"{"sim":2,"step":"start"}"#, r#"{"ok":null"#),
        (r#"{"sim":1,"step":"call","payload":"{\"add\":5}"}"#, r#"{"ok":"5""#),
        (r#"{"sim":2,"step":"query","payload":"null"}"#, r#"{"ok":"0""#),
        (r#"{"sim":1,"step":"call","payload":"{"}"#, r#"{"error":{"code":4294901761"#),
        (r#"{"sim":1,"step":"stop"}"#, r#"{"ok":null"#),
        (r#"{"sim":1,"step":"data"}"#, r#"{"problem":"simulation 1 is not running""#),
        ("nonsense", r#"{"problem":"invalid step"#),
    ];
    let input = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&input, steps.map(|(step, _)| step).join("\n")).unwrap();
    let module = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/counter-c.wasm");
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["module", "run", module, "--interactive"])
        .stdin(input.reopen().unwrap())
        .output()
        .unwrap();
    let answers = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && answers.lines().count() == steps.len(), "{answers}");
    for (answer, (step, expected)) in answers.lines().zip(steps) {
        assert!(answer.starts_with(expected), "{step}: {answer}");
    }
}
