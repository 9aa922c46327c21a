//! The model of the commands of generated clients. `faults/world.js` describes it.

use quorate_tests::{free_ports, quorate, succeed};

use super::project::Project;

#[test]
#[ignore = "soak"]
fn commands_take_effect_once_as_their_user_and_in_order_despite_suspends_and_repeats() {
    let project = Project::new();
    let seed = std::env::var("QUORATE_SEED").unwrap_or_else(|_| "0".to_owned());
    project.copy(&["faults/journal.json", "faults/world.js", "relay.js"]);
    project.copy(&["faults/writer.js", "faults/writer.py"]);
    project.write("journal.wasm", wat::parse_str(include_str!("faults/journal.wat")).unwrap());
    project.quorate(&["module", "schema", "journal.wasm", "--from", "journal.json"]);
    project.generate("client", "journal.wasm", &[]);
    project.compile("client.ts");

    let mut world = project.command("world.js");
    world.arg(seed).arg(quorate().get_program()).arg(project.command("writer.py").get_program());
    world.args([free_ports().to_string(), free_ports().to_string()]).current_dir(project.path(""));
    println!("{}", succeed(&mut world));
}
