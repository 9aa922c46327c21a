//! The cluster recognises an import that the CLI of the last release has sent from another machine.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::{Cluster, quorate_binary, release, succeed};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn import_of_the_last_release_is_not_applied_again() {
    let cluster = Cluster::start_module("counter").await.unwrap();
    let file = cluster.folder().join("commands.jsonl");
    fs::write(&file, "{\"add\":1}\n{\"add\":20}\n").unwrap();
    let import = |binary: &Path, machine: &str| {
        let mut command = Command::new(binary);
        command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        command.env("XDG_STATE_HOME", cluster.folder().join(machine));
        succeed(command.args(["call", "--label", "today", "--lines"]).arg(&file));
    };
    import(&release::last_binary(), "first");
    import(&quorate_binary(), "second");
    assert_eq!(succeed(&mut cluster.quorate_command(&["query", "null"])).trim(), "21");
}
