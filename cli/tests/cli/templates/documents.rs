//! Follows the pages of the manual that build a project in Rust, as a reader would. Two more tests run bash scripts on
//! a counter module: one upgrades it while clients send commands, and the other edits it under `quorate dev --watch`.
//!
//! The code blocks of a page are joined into a bash script. A block of the kind `sh` is run, and a block with
//! `file=NAME` is written to that file.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use quorate_tests::free_ports;

use super::{CrateDir, succeeded, target_dir};

const QUICKSTART: &str = include_str!("../../../../docs/start/quickstart.md");
pub(super) const SESSIONS_GUIDE: &str = include_str!("../../../../docs/build/sessions.md");
const TESTING_GUIDE: &str = include_str!("../../../../docs/build/testing.md");

/// The start of each script. It kills the background jobs at the end. Its function `quorate` gives the cluster free
/// ports, and commands more time. It starts `quorate dev` with `exec`, so that killing the job kills the cluster.
///
/// `printed N TEXT` waits until `../dev.log` has N lines that start with TEXT. It fails if the newest background job
/// ends.
const PRELUDE: &str = r#"
trap 'kill $(jobs -p) 2> /dev/null || true' EXIT
quorate() {
    case "$1" in
        dev) exec "$QUORATE" "$@" --client-port "$PORT" ;;
        *) "$QUORATE" "$@" --timeout 60s ;;
    esac
}
printed() {
    for _ in {1..900}; do
        grep -qs "^$2" ../dev.log && [ "$(grep -c "^$2" ../dev.log)" -ge "$1" ] && return
        kill -0 $!
        sleep 1
    done
    return 1
}
"#;

/// A code block of a document.
pub(super) struct CodeBlock {
    /// The text after the opening fence.
    pub(super) kind: String,
    pub(super) text: String,
}

/// Returns the fenced code blocks of a Markdown document.
pub(super) fn code_blocks(document: &str) -> Vec<CodeBlock> {
    let mut blocks = Vec::new();
    let mut lines = document.lines();
    while let Some(kind) = lines.find_map(|line| line.strip_prefix("```")) {
        let mut text = String::new();
        // `take_while` also consumes the closing fence.
        for line in lines.by_ref().take_while(|line| !line.starts_with("```")) {
            text += line;
            text.push('\n');
        }
        blocks.push(CodeBlock { kind: kind.to_owned(), text });
    }
    blocks
}

/// Joins the code blocks to one script.
fn script(document: &str) -> String {
    let mut script = String::new();
    for (number, CodeBlock { kind, text }) in code_blocks(document).iter().enumerate() {
        match kind.split_once(" file=") {
            Some((_, file)) => {
                let end = format!("END_OF_FILE_{number}");
                script += &format!("cat > {file} <<'{end}'\n{text}{end}\n");
            }
            None if kind == "sh" => script += text,
            None => {}
        }
    }
    script
}

/// Adds a line after each `quorate new`, which keeps cargo from compiling the SDK again. That line links the crate's
/// `target` to the directory that all tests share.
fn with_shared_builds(steps: &str) -> String {
    let mut script = String::new();
    for line in steps.lines() {
        script += &format!("{line}\n");
        if let Some(arguments) = line.strip_prefix("quorate new ") {
            let name = arguments.split(' ').next().unwrap();
            script += &format!("ln -s \"$SHARED\" {name}/target\n");
        }
    }
    script
}

/// Runs the steps in a script that ends at the first failed command.
fn bash(folder: &Path, steps: &str) -> Output {
    let script = format!("{PRELUDE}{}", with_shared_builds(steps));
    fs::create_dir_all(target_dir()).unwrap();
    fs::write(folder.join("script"), script).unwrap();
    let port = free_ports().to_string();
    Command::new("bash")
        .args(["-euo", "pipefail", "script"])
        .current_dir(folder)
        .env("QUORATE", env!("CARGO_BIN_EXE_quorate"))
        .env("QUORATE_BINARY", env!("CARGO_BIN_EXE_quorate"))
        .env("QUORATE_ENDPOINTS", format!("tcp://127.0.0.1:{port}"))
        .env("PORT", port)
        .env("SHARED", target_dir())
        .env("CARGO_NET_OFFLINE", "true")
        .env_remove("CARGO_TARGET_DIR")
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Sends the output of the background job `command` to `../dev.log`, and lets the script wait for the line `awaited`.
fn wait_for_job(steps: &str, command: &str, awaited: &str) -> String {
    let job = format!("{command} &\n");
    assert!(steps.contains(&job), "the page does not start `{command}`");
    steps.replacen(&job, &format!("{command} >> ../dev.log &\nprinted 1 '{awaited}'\n"), 1)
}

#[test]
#[ignore = "soak"]
fn guide_to_sessions_hands_a_lock_over_with_a_higher_fencing_number() {
    let dir = CrateDir::lock();

    // On the page, Ann holds a lock, and Bob gets it when her program is killed. The script waits wherever the page
    // tells the reader to wait for a line.
    let steps = script(SESSIONS_GUIDE);
    let steps = wait_for_job(&steps, "quorate dev --module target/locks.wasm", "ready");
    let steps = wait_for_job(&steps, "locks-client -- ann", "ann holds");
    let steps = wait_for_job(&steps, "locks-client -- bob", "bob waits");
    let steps = steps.replacen("kill -9 $ann\n", "kill -9 $ann\nprinted 1 'bob holds'\n", 1);
    let steps = steps + "quorate query holder lock=printer\n";
    let stdout = succeeded("docs/build/sessions.md", &bash(&dir.parent, &steps));
    assert!(stdout.contains("expired_session_frees_its_lock ... ok"), "{stdout}");

    // Bob's first attempt has taken the number 2.
    let leases: Vec<&str> =
        stdout.lines().filter(|line| line.starts_with(r#"{"holder":"#)).collect();
    let expected = [r#"{"holder":"ann","fence":1}"#, r#"{"holder":"bob","fence":3}"#];
    assert_eq!(leases, expected, "{stdout}");
    assert!(SESSIONS_GUIDE.contains(expected[0]), "the page shows a different lease");
}

#[test]
#[ignore = "soak"]
fn quickstart_deploys_tests_upgrades_and_rolls_back() {
    let dir = CrateDir::lock();
    let steps = wait_for_job(&script(QUICKSTART), "quorate dev", "ready");
    // The guide to testing adds a test to the same project.
    let steps = steps + &script(TESTING_GUIDE);
    let stdout = succeeded("docs/start/quickstart.md", &bash(&dir.parent, &steps));
    assert!(stdout.contains("last_item_is_sold_once ... ok"), "{stdout}");

    // Version 1 prints the first number, version 2 the next two, and version 1 the last one, after the rollback.
    let numbers: Vec<u64> = stdout.lines().filter_map(|line| line.parse().ok()).collect();
    assert_eq!(numbers, [9, 13, 14, 13], "{stdout}");
}

#[test]
#[ignore = "soak"]
fn each_command_takes_effect_once_during_an_upgrade_and_a_rollback() {
    let dir = CrateDir::lock();

    // The steps call the functions of `walkthrough.sh`:
    // - `start_users` sends commands in the background, during the deployment and the rollback.
    // - `check_users` checks their responses, and prints "all of them right".
    // - `tamper` makes sure that the check finds wrong responses. It then repeats the check with the right ones.
    let steps = concat!(include_str!("walkthrough.sh"), include_str!("counter_upgrade.sh"));
    let stdout = succeeded("counter_upgrade.sh", &bash(&dir.parent, steps));

    let passed_checks = stdout.lines().filter(|line| line.ends_with("all of them right"));
    assert_eq!(passed_checks.count(), 2, "{stdout}");
    assert!(stdout.contains("migration by the new module"), "{stdout}");
    // Only version 2 answers a query with an object.
    let version_2 = stdout.lines().any(|line| line.starts_with(r#"{"value":"#));
    assert!(version_2, "{stdout}");
}

/// Calls a new counter before and after an edit of its module, and then runs its client program.
///
/// `quorate dev` serves HTTP 50 ports above its client port. It also prints `built and deployed` for its first build,
/// so the second such line is that of the edit.
const EDIT_WHILE_WATCHING: &str = r#"
quorate new counter
cd counter
cargo test
quorate dev --watch --offline > ../dev.log &
printed 1 ready
echo "first: $(curl localhost:$((PORT + 50))/v1/call/add -d 5)"
sed -i 's/Ok(value)/Ok(10 * value)/' src/lib.rs
printed 2 'built and deployed'
echo "second: $(curl localhost:$((PORT + 50))/v1/call/add -d 5)"
cargo run --quiet --package counter-client -- "$QUORATE_ENDPOINTS"
"#;

#[test]
#[ignore = "soak"]
fn module_is_replaced_when_it_is_saved() {
    let dir = CrateDir::lock();
    let stdout = succeeded("quorate dev --watch", &bash(&dir.parent, EDIT_WHILE_WATCHING));
    assert!(stdout.contains("first: 5\n"), "{stdout}");
    // The data has stayed, and the new code answers with ten times the value.
    assert!(stdout.contains("second: 100\n"), "{stdout}");
    // The program adds 5, which makes 15, and gets ten times that as the response. Its query then returns 15.
    let newest_first: Vec<&str> = stdout.lines().rev().take(2).collect();
    assert!(newest_first[1].starts_with("150 at log index"), "{stdout}");
    assert_eq!(newest_first[0], "15", "{stdout}");
}
