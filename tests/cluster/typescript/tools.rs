//! Tests `quorate new`, `module build`, `module test` and `dev --watch` for TypeScript, as a module's author uses
//! them.
//!
//! The exit code is 1 for a failed build or test, 2 for wrong usage, and 6 for a module that a node would reject.

use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use std::{env, fs};

use quorate_tests::{Process, free_ports, quorate_binary};

use super::guest_js;
use super::project::{Project, run, succeeded};

/// A module with the command `shout`. The tests name its lines: line 5 throws if `text` is empty, and an appended
/// line is line 12.
const ECHO: &str = r#"import { command, defineModule, t } from "quorate";

function shout(text: string): string {
  console.log("shouting");
  if (text === "") throw new RangeError("nothing to shout");
  return `${text}!`;
}

export default defineModule({
  commands: { shout: command({ args: t.string(), returns: t.string(), handler: (_, text) => shout(text) }) },
});
"#;

#[test]
#[ignore = "tools"]
fn failed_build_names_its_cause() {
    let project = Project::counter();
    // A type error, a forbidden import, and two failures while the module is loaded.
    for (line, expected) in [
        (r#"const count: number = "one";"#, "src/module.ts(12,7): error TS2322"),
        (r#"import "node:fs";"#, r#"a module cannot import "node:fs""#),
        (
            r#"shout("");"#,
            "src/module.ts:5: RangeError: nothing to shout; called from src/module.ts:12",
        ),
        ("console.log(Date.now());", "src/module.ts:12: the time exists only in a command"),
    ] {
        project.set_module(&format!("{ECHO}{line}\n"));
        let (code, text) = run(&mut project.quorate(&["module", "build"]));
        assert!(text.contains(expected) && text.contains("error[build-failed]"), "{text}");
        assert_eq!(code, Some(1));
        assert!(!project.path("target/counter.wasm").exists());
    }

    // The package's name becomes the module's name, which must be valid.
    fs::write(project.path("package.json"), r#"{"name":"@mine/Counter"}"#).unwrap();
    let (code, text) = run(&mut project.quorate(&["module", "build"]));
    assert!(code == Some(2) && text.contains(r#"package.json: "name""#), "{text}");
}

#[test]
#[ignore = "soak"]
fn large_module_names_its_largest_inputs_and_the_setting_that_it_needs() {
    let project = Project::counter();
    // A string of 10 MiB.
    project.write("src/words.js", &format!("globalThis.words = '{}';", "word ".repeat(2 << 20)));
    project.set_module(&format!("{ECHO}import \"./words.js\";"));
    let text = succeeded(&mut project.quorate(&["module", "build"]));
    assert!(text.contains("the largest inputs are src/words.js (10241 KiB), quorate"), "{text}");
    assert!(text.contains("quorate limits set module-max="), "{text}");

    project.write(
        "tests/start.test.js",
        r#"import { test } from "node:test";
        import { simulate } from "quorate/test";
        import module from "../src/module.ts";
        test("the module starts", () => simulate(module));"#,
    );
    let text = succeeded(&mut project.quorate(&["module", "test", "--", "--test-reporter=tap"]));
    assert!(text.contains("# pass 1\n"), "{text}");

    let (code, text) = run(&mut project.quorate(&["module", "check", "target/counter.wasm"]));
    assert!(code == Some(6) && text.contains("module-too-large"), "{text}");
}

#[test]
#[ignore = "soak"]
fn module_that_no_cluster_can_allow_is_refused() {
    let project = Project::counter();
    project.write("src/bytes.js", "globalThis.bytes = new Uint8Array(32 << 20).fill(1);");
    project.set_module(&format!("{ECHO}import \"./bytes.js\";"));
    let (code, text) = run(&mut project.quorate(&["module", "build"]));
    let expected = "at most 33554432 are allowed; the largest inputs are quorate";
    assert!(code == Some(6) && text.contains(expected), "{text}");
}

#[test]
fn missing_tool_or_template_is_named() {
    let project = Project::without_packages("counter");

    // Node.js is missing.
    let (_, text) = run(project.quorate(&["module", "build"]).env("PATH", "/nowhere"));
    assert!(
        text.contains("error[toolchain-missing]") && text.contains("install Node.js"),
        "{text}"
    );

    // The template exists only in Rust.
    let (code, text) =
        run(&mut project.quorate(&["new", "a", "--language", "ts", "--template", "kv"]));
    assert!(code == Some(2) && text.contains("no template kv in TypeScript"), "{text}");
    assert!(!project.path("a").exists());

    // The project's packages are not installed.
    let (_, text) = run(project.quorate(&["module", "test"]).env_remove("NODE_PATH"));
    assert!(text.contains("error[toolchain-missing]") && text.contains("npm install"), "{text}");
}

/// Fills `directory` with links to the CLI and to the few programs that npm needs. Returns it as a `PATH` without
/// Rust.
fn path_without_rust(directory: &Path) -> OsString {
    let path = env::var_os("PATH").unwrap();
    for program in ["node", "npm", "sh", "env"] {
        let mut candidates = env::split_paths(&path).map(|entry| entry.join(program));
        let found = candidates.find(|file| file.exists());
        symlink(found.unwrap(), directory.join(program)).unwrap();
    }
    symlink(quorate_binary(), directory.join("quorate")).unwrap();
    directory.into()
}

#[test]
#[ignore = "soak"]
fn templates_pass_their_tests_without_rust() {
    let programs = tempfile::tempdir().unwrap();
    let path = path_without_rust(programs.path());
    for template in fs::read_dir(guest_js().join("templates")).unwrap() {
        let template = template.unwrap().file_name().into_string().unwrap();
        // This directory has the files that all templates share.
        if template == "common" {
            continue;
        }
        let project = Project::without_packages(&template);
        for step in ["install", "test"] {
            succeeded(project.command("npm").arg(step).env("PATH", &path).env_remove("CARGO"));
        }

        // A failed test fails the command, and is named with its line.
        let failing =
            "import { test } from 'node:test';\ntest('wrong', () => { throw new Error(); });";
        fs::write(project.path("tests/wrong.test.ts"), failing).unwrap();
        let (code, text) = run(&mut project.quorate(&["module", "test"]));
        assert!(code == Some(1) && text.contains("tests/wrong.test.ts:2"), "{text}");
    }
}

#[test]
#[ignore = "soak"]
fn builds_in_two_directories_are_equal() {
    let first = Project::counter();
    let second = Project::counter();
    let module = first.build();
    assert!(fs::read(&module).unwrap() == fs::read(second.build()).unwrap());

    // The module names its runtime, and has a schema for clients. It lacks the exports `build_*`, which only the build
    // needs, and those for the calls of users, because the counter is not open to users.
    let inspected = succeeded(&mut first.quorate(&["module", "inspect", &module]));
    assert!(inspected.contains("QuickJS-ng 0."), "{inspected}");
    assert!(!inspected.contains("build_") && !inspected.contains("_user_"), "{inspected}");
    let client = succeeded(&mut first.quorate(&["generate", "ts", "--module", &module]));
    assert!(client.contains("add("), "{client}");
}

/// Reads lines of output until they contain `text`.
#[track_caller]
fn wait_for(lines: &Receiver<String>, text: &str) {
    let mut output = String::new();
    while !output.contains(text) {
        let line = lines.recv_timeout(Duration::from_secs(600));
        output += &(line.unwrap_or_else(|_| panic!("no `{text}` in:\n{output}")) + "\n");
    }
}

#[test]
#[ignore = "soak"]
fn saved_file_is_built_and_deployed() {
    let project = Project::counter();
    let manifest = r#"{"name":"echo","version":"0.1.0","type":"module","quorate":{"clients":["web/echo.ts"]}}"#;
    fs::write(project.path("package.json"), manifest).unwrap();

    // Start `quorate dev --watch` with a type error in the module.
    project.set_module(&ECHO.replace("text: string", "text: number"));
    let port = free_ports().to_string();
    let mut dev = project.quorate(&["dev", "--watch", "--client-port", &port]);
    dev.env("TMPDIR", project.path(""));
    let (_dev, lines) = Process::with_log(dev);
    let endpoint = format!("tcp://127.0.0.1:{port}");
    let call = |json| {
        run(&mut project.quorate(&["call", json, "--endpoints", &endpoint, "--timeout", "60s"])).1
    };
    wait_for(&lines, "not deployed");

    // After the fix, the cluster starts, the client is generated, and logs and traps are printed.
    project.set_module(ECHO);
    wait_for(&lines, "ready\n");
    assert!(fs::read_to_string(project.path("web/echo.ts")).unwrap().contains("shout("));
    assert_eq!(call(r#"{"shout":"a"}"#).trim(), r#""a!""#);
    wait_for(&lines, "info: shouting");
    assert!(call(r#"{"shout":""}"#).contains("panicked"));
    wait_for(&lines, "panicked at src/module.ts:5: RangeError: nothing to shout");

    // Another save replaces the running module.
    project.set_module(&ECHO.replace("}!", "}!!"));
    wait_for(&lines, "built and deployed echo");
    assert_eq!(call(r#"{"shout":"a"}"#).trim(), r#""a!!""#);
}
