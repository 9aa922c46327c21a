//! Checks under random faults that a command of a generated client takes effect at most once, as its user, and in
//! order.
//!
//! This file only builds the module `journal` and its clients. `faults/world.js` runs the test, and describes it.
//! `QUORATE_SEED` sets the seed of the faults.

use quorate_tests::{free_ports, quorate, succeed};

use super::project::Project;

#[test]
#[ignore = "soak"]
fn commands_take_effect_once_as_their_user_and_in_order_despite_suspends_and_repeats() {
    let project = Project::new();
    let seed = std::env::var("QUORATE_SEED").unwrap_or_else(|_| "0".to_owned());

    // Give the module its schema, and generate its clients.
    project.copy(&["faults/journal.json", "faults/world.js", "relay.js"]);
    project.copy(&["faults/writer.js", "faults/writer.py"]);
    project.write("journal.wasm", wat::parse_str(include_str!("faults/journal.wat")).unwrap());
    project.quorate(&["module", "schema", "journal.wasm", "--from", "journal.json"]);
    project.generate("client", "journal.wasm", &[]);
    project.compile("client.ts");

    let mut world = project.command("world.js");
    // This command is not run here. It only supplies the path of Python, which `world.js` gets as an argument.
    let python = project.command("writer.py");
    world.arg(seed).arg(quorate().get_program()).arg(python.get_program());
    world.args([free_ports().to_string(), free_ports().to_string()]).current_dir(project.path(""));
    println!("{}", succeed(&mut world));
}
