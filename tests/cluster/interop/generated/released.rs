//! Checks that programs which use a generated client keep working after an upgrade of Quorate.
//!
//! The last release in `tests/releases/` has a module, the clients that it generated for the module, and programs that
//! use them. The programs must work against a current node, both with their old clients and with newly generated
//! ones.

use std::process::Stdio;

use quorate_tests::{Process, free_ports, quorate, release};

use super::project::Project;

#[test]
#[ignore = "soak"]
fn programs_of_the_last_release_work_with_their_clients_and_with_new_ones() {
    let project = Project::new();
    let frozen = release::directory(&release::last());
    let sources = tempfile::tempdir().unwrap();
    release::unpack(&frozen.join("project.tar.xz"), sources.path()).unwrap();
    release::unpack(&frozen.join("clients.tar.xz"), &project.path("")).unwrap();
    let module = sources.path().join("released.wasm").display().to_string();

    // Run the released module in `quorate dev`, which has test users. Find its HTTP address in the output.
    let mut dev = quorate();
    dev.args(["dev", "--nodes", "1", "--module", &module, "--client-port"]);
    dev.arg(free_ports().to_string()).env("TMPDIR", sources.path());
    let (_dev, lines) = Process::with_output(dev.stdin(Stdio::null()));
    let mut lines = lines.map(Result::unwrap);
    let printed: String =
        lines.by_ref().take_while(|line| line != "ready").map(|line| line + "\n").collect();
    let url = printed.split_whitespace().find(|word| word.starts_with("http://"));
    let urls = [url.unwrap_or_else(|| panic!("no address in {printed}")).to_owned()];

    // Run the programs with the released clients, and then with new ones. The programs are `main.ts` and `main.py`.
    // `generate` writes the new clients to `depot.ts` and `depot.py`, which are named after the module.
    project.check_and_run("main", &urls);
    project.generate("depot", &module, &["--dates"]);
    project.check_and_run("main", &urls);
}
