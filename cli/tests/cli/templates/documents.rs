//! Runs the tutorial docs/start/rust.md as a reader would.
//!
//! The code blocks of the page are joined into a bash script. A block of the kind `sh` is run, and a block with
//! `file=NAME` is written to that file.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use quorate_tests::free_ports;

use super::{CrateDir, KEEP_SDK, succeeded, target_dir};

const TUTORIAL: &str = include_str!("../../../../docs/start/rust.md");

/// The start of each script. It gives the cluster free ports, and commands more time.
const PRELUDE: &str = r#"
trap 'kill $(jobs -p) 2> /dev/null || true' EXIT
quorate() {
    case "$1" in
        dev) exec "$QUORATE" "$@" --client-port "$PORT" ;;
        *) "$QUORATE" "$@" --timeout 60s ;;
    esac
}
"#;

/// A code block of a document.
struct CodeBlock {
    /// The text after the opening fence.
    kind: String,
    text: String,
}

/// Returns the fenced code blocks of a Markdown document.
fn code_blocks(document: &str) -> Vec<CodeBlock> {
    let mut blocks: Vec<CodeBlock> = Vec::new();
    let mut is_open = false;
    for line in document.lines() {
        match line.strip_prefix("```") {
            Some(_) if is_open => is_open = false,
            Some(kind) => {
                is_open = true;
                blocks.push(CodeBlock { kind: kind.to_owned(), text: String::new() });
            }
            None if is_open => {
                let block = blocks.last_mut().unwrap();
                block.text += line;
                block.text.push('\n');
            }
            None => {}
        }
    }
    blocks
}

/// Joins the code blocks to one script.
///
/// After each `quorate new`, two more lines keep cargo from compiling the SDK again. One links the crate's `target` to
/// the directory that all tests share, and the other resets the times of the SDK's files.
fn script(document: &str) -> String {
    let mut script = PRELUDE.to_owned();
    for (number, CodeBlock { kind, text }) in code_blocks(document).iter().enumerate() {
        match kind.split_once(" file=") {
            Some((_, file)) => {
                let end = format!("END_OF_FILE_{number}");
                script += &format!("cat > {file} <<'{end}'\n{text}{end}\n");
            }
            None if kind == "sh" => {
                for line in text.lines() {
                    script += &format!("{line}\n");
                    if let Some(arguments) = line.strip_prefix("quorate new ") {
                        let name = arguments.split(' ').next().unwrap();
                        script += &format!("ln -s \"$SHARED\" {name}/target\n");
                        script += &format!("sh -c '{KEEP_SDK}' sh {name}\n");
                    }
                }
            }
            None => {}
        }
    }
    script
}

/// Runs a script that ends at the first failed command.
fn bash(folder: &Path, script: &str) -> Output {
    fs::create_dir_all(target_dir()).unwrap();
    fs::write(folder.join("script"), script).unwrap();
    let port = free_ports().to_string();
    Command::new("bash")
        .args(["-euo", "pipefail", "script"])
        .current_dir(folder)
        .env("QUORATE", env!("CARGO_BIN_EXE_quorate"))
        .env("QUORATE_ENDPOINTS", format!("tcp://127.0.0.1:{port}"))
        .env("PORT", port)
        .env("SHARED", target_dir())
        .env("CARGO_NET_OFFLINE", "true")
        .env_remove("CARGO_TARGET_DIR")
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

#[test]
#[ignore = "soak"]
fn walkthrough_works() {
    let dir = CrateDir::lock();

    // Run the whole tutorial, except for `--watch`, with the functions of `walkthrough.sh` between its steps:
    // - `start_users` sends commands in the background, during the deployment and the rollback.
    // - `check_users` checks their responses, and prints "all of them right".
    // - `tamper` makes sure that the check finds wrong responses. It then repeats the check with the right ones.
    let steps = script(TUTORIAL)
        .replacen("quorate dev --watch", "", 1)
        .replacen("quorate call", "wait_until_ready\nquorate call", 1)
        .replacen("quorate module deploy v2.wasm", "start_users\nquorate module deploy v2.wasm", 1)
        .replacen("quorate module rollback", "sleep 1\nquorate module rollback", 1);
    let script = format!("{}{steps}check_users\ntamper\n", include_str!("walkthrough.sh"));
    let output = bash(&dir.parent, &script);
    let stdout = succeeded("docs/start/rust.md", &output);

    let passed_checks = stdout.lines().filter(|line| line.ends_with("all of them right"));
    assert_eq!(passed_checks.count(), 2, "{stdout}");
    assert!(stdout.contains("migration by the new module"), "{stdout}");
    let version_2 = stdout.lines().any(|line| line.starts_with(r#"{"value":"#));
    assert!(version_2, "{stdout}");
}

/// `printed N TEXT` waits until `quorate dev` has printed N lines that start with TEXT. It fails if that process ends.
const PRINTED: &str = r#"
printed() {
    for _ in {1..900}; do
        [ "$(grep -c "^$2" ../dev.log)" -ge "$1" ] && return
        kill -0 $!
        sleep 1
    done
    return 1
}
"#;

#[test]
#[ignore = "soak"]
fn tutorial_replaces_a_module_when_it_is_saved() {
    let dir = CrateDir::lock();
    let (first_part, _) = TUTORIAL.split_once("## Deploy it").unwrap();
    // The tutorial runs the cluster in a second shell. Here it runs in the background.
    let start = script(first_part).replace("--watch", "--watch --offline > ../dev.log &");

    // The block `console` shows an HTTP call and its response.
    let blocks = code_blocks(first_part);
    let console = blocks.iter().find(|block| block.kind == "console").unwrap();
    let (call, response) = console.text.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
    let call = call.replace(":7450", ":$((PORT + 50))");

    // Make that call before and after an edit of the module. Then run the tutorial's client program.
    let script = format!(
        "{PRINTED}{start}
        printed 1 ready
        echo \"first: $({call})\"
        sed -i 's/Ok(value)/Ok(10 * value)/' src/lib.rs
        printed 2 'built and deployed'
        echo \"second: $({call})\"
        cargo run --quiet --package counter-client -- \"$QUORATE_ENDPOINTS\"\n"
    );
    let stdout = succeeded("docs/start/rust.md", &bash(&dir.parent, &script));
    assert!(stdout.contains(&format!("first: {response}")), "{stdout}");
    // The data has stayed, and the new code answers with ten times the value.
    assert!(stdout.contains("second: 100\n"), "{stdout}");
    // The program adds 5, which makes 15, and gets ten times that as the response. Its query then returns 15.
    let newest_first: Vec<&str> = stdout.lines().rev().take(2).collect();
    assert!(newest_first[1].starts_with("150 at log index"), "{stdout}");
    assert_eq!(newest_first[0], "15", "{stdout}");
}
