//! Follows the section "Try it" of the README.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_tests::DEADLINE;
use tempfile::TempDir;

use crate::dev::{Dev, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const README: &str = include_str!("../../../README.md");

/// Returns the content of each block of code in this language.
fn blocks(language: &str) -> Vec<&'static str> {
    let blocks = README.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Returns true if `printed` is the `expected` text, in which each `...` stands for any text.
fn fits(printed: &str, expected: &str) -> bool {
    let Some((start, rest)) = expected.split_once("...") else { return printed == expected };
    let Some(printed) = printed.strip_prefix(start) else { return false };
    (0..=printed.len()).filter_map(|at| printed.get(at..)).any(|tail| fits(tail, rest))
}

/// Runs the commands of a `console` block, and compares what they print.
fn follow(dev: &Dev, block: &str) {
    for step in block.split("$ cargo run -q -- ").skip(1) {
        let (line, expected) = step.split_once('\n').unwrap();
        let mut quorate = Command::new(QUORATE);
        // The variable stands for the default, which also names only the first node.
        quorate.env("QUORATE_ENDPOINTS", &dev.endpoint).current_dir(ROOT);
        let output = quorate.args(line.split(' ')).args(["--timeout", "60s"]).output().unwrap();
        let is_success = output.status.success();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(is_success, !expected.contains("error["), "{line}: {printed}");
        assert!(fits(&printed, expected), "{line}: {printed}");
    }
}

/// Waits for the log line of a failed call, and returns its log entry.
fn entry_of_failed_call(dev: &Dev) -> String {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let logs = String::from_utf8(dev.run(&["module", "logs"]).stdout).unwrap();
        if let Some(entry) = logs.split(' ').find_map(|word| word.strip_prefix("entry=")) {
            return entry.to_owned();
        }
        assert!(Instant::now() < deadline, "no line names an entry: {logs}");
        sleep(Duration::from_millis(20));
    }
}

#[test]
fn readme_shows_the_module_that_it_runs() {
    let source = include_str!("../../../modules/examples/hotel/src/lib.rs");
    assert_eq!(blocks("rust"), [&source[source.find("use quorate_guest").unwrap()..]]);
}

#[test]
fn hotel_replays_a_call_and_keeps_its_data_through_a_stopped_leader_a_deployment_and_a_rollback() {
    let flags = blocks("sh")[0].trim().strip_prefix("cargo run -- dev ").unwrap();
    let mut quorate = Command::new(QUORATE);
    quorate.current_dir(ROOT);
    let mut dev = start_with(quorate, 3, &Vec::from_iter(flags.split(' ')));
    let [calls, replay, deployment] = blocks("console")[..] else {
        panic!("the README has other steps")
    };
    follow(&dev, calls);

    let files = TempDir::new().unwrap();
    let file = files.path().join("bob.json");
    let replay = replay.replace("13", &entry_of_failed_call(&dev));
    follow(&dev, &replay.replace("/tmp/bob.json", file.to_str().unwrap()));

    let said = dev.type_orders("stop leader");
    assert!(said.starts_with("stopped node ") && said.ends_with(" leads"), "{said}");
    follow(&dev, deployment);

    let rolled_back = dev.run(&["module", "rollback"]);
    let warnings = String::from_utf8_lossy(&rolled_back.stderr);
    assert!(rolled_back.status.success(), "{warnings}");
    assert!(warnings.contains("query guest") && warnings.contains("will catch up"), "{warnings}");
    assert_eq!(dev.run(&["query", "guest", "room=7"]).status.code(), Some(2));
    assert_eq!(dev.json(&["query", "taken"])["response"], serde_json::json!([7]));
}
