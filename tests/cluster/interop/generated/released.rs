//! The clients that each release has generated for its project, and programs that use them.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use quorate_tests::{Profile, free_ports, quorate_binary, release};

use super::project::Project;

/// `quorate dev`, which has test users.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        // Fails if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "soak"]
fn programs_of_frozen_releases_work_with_their_clients_and_with_new_ones() {
    for version in release::versions() {
        let Some(project) = Project::new() else { return };
        let (frozen, sources) = (release::directory(&version), tempfile::tempdir().unwrap());
        release::unpack(&frozen.join("project.tar.xz"), sources.path()).unwrap();
        release::unpack(&frozen.join("clients.tar.xz"), &project.path("")).unwrap();
        let module = sources.path().join("released.wasm").display().to_string();

        let mut dev = Command::new(quorate_binary(Profile::current()).unwrap());
        dev.args(["dev", "--nodes", "1", "--module", &module, "--client-port"]);
        dev.arg(free_ports().to_string()).env("TMPDIR", sources.path());
        let mut dev = Dev(dev.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = BufReader::new(dev.0.stdout.take().unwrap()).lines().map(Result::unwrap);
        let printed: String =
            lines.by_ref().take_while(|line| line != "ready").map(|it| it + "\n").collect();
        let url = printed.split_whitespace().find(|word| word.starts_with("http://"));
        let urls = [url.unwrap_or_else(|| panic!("no address in {printed}")).to_owned()];
        project.check_and_run("main", &urls);

        project.generate("depot", &module, &["--exact"]);
        project.check_and_run("main", &urls);
    }
}
