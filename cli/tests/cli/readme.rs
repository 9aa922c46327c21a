//! Follows the section "Try it" of the README, and then rolls the deployment back.

use std::process::Command;

use crate::dev::{Dev, start_with};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const README: &str = include_str!("../../../README.md");

/// Returns the content of each block of code in this language.
fn blocks(language: &str) -> Vec<&'static str> {
    let blocks = README.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Runs the commands of a `console` block, and compares what they print. `...` stands for the rest of the output.
fn follow(dev: &Dev, block: &str) {
    for step in block.split("$ cargo run -q -- ").skip(1) {
        let (line, expected) = step.split_once('\n').unwrap();
        let mut quorate = Command::new(QUORATE);
        // The variable stands for the default, which also names only the first node.
        quorate.env("QUORATE_ENDPOINTS", &dev.endpoint).current_dir(ROOT);
        let output = quorate.args(line.split(' ')).args(["--timeout", "60s"]).output().unwrap();
        let is_success = output.status.success();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(is_success, !expected.starts_with("error"), "{line}: {printed}");
        match expected.strip_suffix("...\n") {
            Some(start) => assert!(printed.starts_with(start), "{line}: {printed}"),
            None => assert_eq!(printed, expected, "{line}"),
        }
    }
}

#[test]
fn readme_shows_the_module_that_it_runs() {
    let source = include_str!("../../../modules/examples/hotel/src/lib.rs");
    assert_eq!(blocks("rust"), [&source[source.find("use quorate_guest").unwrap()..]]);
}

#[test]
fn module_of_the_readme_keeps_its_data_through_a_stopped_leader_a_deployment_and_a_rollback() {
    let flags = blocks("sh")[0].trim().strip_prefix("cargo run -- dev ").unwrap();
    let mut quorate = Command::new(QUORATE);
    quorate.current_dir(ROOT);
    let mut dev = start_with(quorate, 3, &Vec::from_iter(flags.split(' ')));
    let [first_call, second_call, deployment] = blocks("console")[..] else {
        panic!("the README has other steps")
    };
    follow(&dev, first_call);
    let said = dev.type_orders("stop leader");
    assert!(said.starts_with("stopped node ") && said.ends_with(" leads"), "{said}");
    follow(&dev, second_call);
    follow(&dev, deployment);

    let rolled_back = dev.run(&["module", "rollback"]);
    let warnings = String::from_utf8_lossy(&rolled_back.stderr);
    assert!(rolled_back.status.success(), "{warnings}");
    assert!(warnings.contains("query guest") && warnings.contains("will catch up"), "{warnings}");
    assert_eq!(dev.run(&["query", "guest", "room=7"]).status.code(), Some(2));
    follow(&dev, second_call);
}
