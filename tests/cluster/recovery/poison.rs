//! An operation at which every node panics, and `quorate repair skip`, which skips it.

use std::time::Duration;

use quorate_client::{CallError, CallRejection, Client};
use quorate_core::module::Trap;
use quorate_protocol::NodeId;
use quorate_tests::{Cluster, DEADLINE, NEEDS_OPERATOR, Settings, kv};

/// A node with the failpoint `panic:the-poison` panics when it applies a command that contains this text.
const POISON: &str = "the-poison";

/// Waits until a node has ended because of the panic. Returns the arguments of the command that its
/// last message recommends.
async fn repair_command(cluster: &mut Cluster, id: NodeId) -> Vec<String> {
    let status = cluster.wait_until_ended(id).await.unwrap();
    let output = cluster.output(id);
    assert_eq!(status.code(), Some(NEEDS_OPERATOR), "{output}");
    let is_error = |line: &str| line.starts_with("error[apply-panicked]: applying ");
    assert!(output.lines().any(is_error), "{output}");
    let mut lines = output.lines().map(str::trim_start);
    let command = lines.rfind(|line| line.starts_with("quorate repair skip "));
    let command = command.unwrap_or_else(|| panic!("no command: {output}"));
    command.split(' ').skip(1).map(str::to_owned).collect()
}

/// Runs a command from [`repair_command`], and returns its output. Checks first that it needs `--yes`.
fn run_repair(cluster: &Cluster, command: &[String]) -> String {
    let mut command: Vec<&str> = command.iter().map(String::as_str).collect();
    let unconfirmed = cluster.quorate(&command).unwrap();
    // The exit code 2 stands for a mistake on the command line.
    assert_eq!(unconfirmed.status.code(), Some(2), "{unconfirmed:?}");
    command.push("--yes");
    let skipped = cluster.quorate(&command).unwrap();
    assert_eq!(skipped.status.code(), Some(0), "{skipped:?}");
    String::from_utf8(skipped.stdout).unwrap()
}

async fn connect(cluster: &Cluster) -> Client {
    let client = Client::builder(cluster.endpoints())
        .session_timeout(Duration::from_secs(3600))
        .attempt_timeout(Duration::from_secs(2))
        .request_timeout(Duration::from_secs(2))
        .call_timeout(DEADLINE)
        .connect_timeout(DEADLINE);
    client.connect().await.unwrap()
}

#[tokio::test]
#[ignore = "soak"]
async fn operation_that_stops_all_nodes_can_be_skipped() {
    let settings = Settings { failpoint: Some(format!("panic:{POISON}")), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let client = connect(&cluster).await;
    client.call_bytes(kv::set("a", "1")).await.unwrap();
    let poisoned = tokio::spawn({
        let client = client.clone();
        async move { client.call_bytes(kv::set("a", POISON)).await }
    });

    let ids = cluster.ids();
    let mut commands = Vec::new();
    for id in &ids {
        commands.push(repair_command(&mut cluster, *id).await);
    }
    // The recommended commands differ only in the data directory. Their last two arguments name the operation.
    let operation = |command: &[String]| command[command.len() - 2..].to_vec();
    let expected = operation(&commands[0]);
    assert!(commands.iter().all(|command| operation(command) == expected), "{commands:?}");

    // Without the skip, a node panics again.
    cluster.restart_node(ids[0]).unwrap();
    assert_eq!(repair_command(&mut cluster, ids[0]).await, commands[0]);

    // Run the recommended command for each node.
    let reports: Vec<String> =
        commands.iter().map(|command| run_repair(&cluster, command)).collect();
    // All nodes report the same skipped operation: the poison, which was the client's second command.
    assert!(reports[0].contains("command 2 of session "), "{}", reports[0]);
    // A report also has the hash of the log entry, so equal reports show that the nodes have the same entry.
    assert!(reports[0].contains("\nentry hash "), "{}", reports[0]);
    assert!(reports.iter().all(|report| *report == reports[0]), "{reports:?}");
    for id in &ids {
        cluster.restart_node(*id).unwrap();
    }

    // The client gets an error for the skipped command, and its session continues.
    let outcome = poisoned.await.unwrap();
    let Err(CallError::Rejected { rejection: CallRejection::Trapped { code }, .. }) = outcome
    else {
        panic!("not skipped: {outcome:?}");
    };
    assert_eq!(code, Trap::Skipped as u8);
    let answer = client.query_bytes(kv::get("a")).await.unwrap();
    assert_eq!(answer.answer, kv::value(Some("1")));
    client.call_bytes(kv::set("a", "2")).await.unwrap();
    cluster.equal_hash().await.unwrap();

    // Killed nodes apply the log again, and skip the same operation.
    for id in &ids {
        cluster.kill_node(*id).unwrap();
    }
    for id in &ids {
        cluster.restart_node(*id).unwrap();
    }
    let answer = client.query_bytes(kv::get("a")).await.unwrap();
    assert_eq!(answer.answer, kv::value(Some("2")));
    cluster.equal_hash().await.unwrap();
    client.close().await.unwrap();
}
