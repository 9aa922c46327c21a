//! `quorate generate`, without a cluster. `tests/cluster/interop/` compiles and runs the clients.

use std::process::{Command, Output};

/// Runs `quorate generate` for a module in `modules/prebuilt/`.
pub(crate) fn generate(language: &str, module: &str, flags: &[&str]) -> Output {
    let module = format!("{}/../modules/prebuilt/{module}.wasm", env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["generate", language, "--module", &module]).args(flags).output().unwrap()
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

#[test]
fn client_has_a_method_for_each_command_and_query() {
    let client = text(generate("ts", "kv", &[]).stdout);
    let class = &client[client.find("export class Kv").unwrap()..];
    // Leave out the tables for the runtime.
    let (methods, tables) = class.split_once("\nQuorate.$types").unwrap();
    let class = format!("{methods}{}", tables.split_once("\n};\n\n").unwrap().1);
    insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(class) });
}

#[test]
fn check_accepts_only_the_client_of_the_module() {
    let directory = tempfile::tempdir().unwrap();
    for language in ["ts", "py"] {
        let file = directory.path().join(language);
        let out = file.to_str().unwrap();
        for module in ["counter", "kv", "work-queue"] {
            let check = || generate(language, module, &["--out", out, "--check"]);
            // At first the file is missing. Later it has the client from the previous round of the loop.
            let outdated = check();
            assert_eq!(outdated.status.code(), Some(1));
            assert!(text(outdated.stderr).starts_with("error[client-outdated]"));
            assert!(generate(language, module, &["--out", out]).status.success());
            assert!(check().status.success(), "{language} {module}");
        }
    }
}

#[test]
fn client_replaces_only_a_client_of_its_own_kind() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("client");
    let client = |language| text(generate(language, "kv", &[]).stdout);
    for (old, language, is_replaced) in [
        ("export default defineModule({});".to_owned(), "ts", false),
        ("// Run `quorate generate ts --dates` first.".to_owned(), "ts", false),
        (client("react"), "ts", false),
        (client("ts"), "py", false),
        (client("ts"), "react", true),
        (format!("\u{feff}{}", client("py").replace('\n', "\r\n")), "py", true),
        ("\n".to_owned(), "py", true),
    ] {
        std::fs::write(&file, &old).unwrap();
        let output = generate(language, "kv", &["--out", file.to_str().unwrap()]);
        assert_eq!(output.status.success(), is_replaced, "{language}: {old:.100}");
        let expected = if is_replaced { client(language) } else { old };
        assert!(std::fs::read_to_string(&file).unwrap() == expected, "{language}: {expected:.100}");
    }
}

#[test]
fn wide_integers_are_bigint() {
    let client = text(generate("ts", "work-queue", &[]).stdout);
    assert!(client.contains("done(args: { job: bigint;"));
}

#[test]
fn file_keeps_its_timestamps_unless_a_flag_chooses() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("client.ts");
    let out = file.to_str().unwrap();
    // The first line of a client names the flag for its timestamps.
    for (flags, heading) in [
        (&[][..], "--dates`"),
        (&["--exact"], "--exact`"),
        (&[], "--exact`"),
        (&["--dates"], "--dates`"),
    ] {
        assert!(generate("ts", "kv", &[&["--out", out], flags].concat()).status.success());
        let client = std::fs::read_to_string(&file).unwrap();
        assert!(client.lines().next().unwrap().contains(heading), "{flags:?}");
    }
}

#[test]
fn client_with_other_types_is_replaced_only_with_a_flag() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("kv.py");
    let out = file.to_str().unwrap();
    let old = r#""""Client of kv 0.1.6, written by `quorate generate py`. Do not edit.""""#;
    std::fs::write(&file, old).unwrap();
    let refusal = text(generate("py", "kv", &["--out", out]).stderr);
    assert!(refusal.contains("is not replaced") && refusal.contains("--exact"), "{refusal}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), old);
    assert!(generate("py", "kv", &["--out", out, "--exact"]).status.success());
}

#[test]
fn client_keeps_its_runtime_and_check_covers_both_files() {
    let directory = tempfile::tempdir().unwrap();
    for (language, import, runtime) in
        [("ts", "./shared.js", "shared.ts"), ("py", ".shared", "shared.py")]
    {
        let file = directory.path().join(format!("counter.{language}"));
        let runtime = directory.path().join(runtime);
        let run = |flags: &[&str]| {
            generate(language, "counter", &[&["--out", file.to_str().unwrap()], flags].concat())
        };
        std::fs::write(&runtime, "my own work").unwrap();
        assert!(text(run(&["--runtime", import]).stderr).contains("is not a generated runtime"));
        assert!(!file.exists());

        std::fs::remove_file(&runtime).unwrap();
        assert!(run(&["--runtime", import]).status.success());
        let client = std::fs::read_to_string(&file).unwrap();
        assert!(client.lines().count() < 200, "{client}");
        assert!(run(&["--check"]).status.success());

        let outdated = std::fs::read_to_string(&runtime).unwrap() + "outdated";
        std::fs::write(&runtime, outdated).unwrap();
        assert!(text(run(&["--check"]).stderr).contains("is not the runtime of this release"));
        assert!(run(&[]).status.success());
        assert!(run(&["--check"]).status.success());
        assert_eq!(std::fs::read_to_string(&file).unwrap(), client);
    }
}
