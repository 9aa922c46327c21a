//! Restores partitions of the bank, and mends their pairs, with the commands of the CLI.
//!
//! The bank has two partitions of one node each. alice has her account in partition 1, and carol in partition 2.
//! Each partition has a backup, in the directory `bank-1` or `bank-2`.
//!
//! A transfer debits one account, and sends a message that credits the other. The numbered messages from one partition
//! to another form a *pair*. In a command, `self/2` names the pair to partition 2 of the sender's own service.
//!
//! A restored partition has lost the messages that it sent or received after its snapshot. Its pairs then stop, until
//! an operator resumes them.

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_guest::partition_of;
use quorate_tests::{Cluster, Process, Settings, succeed, wait_until};
use serde_json::{Value, json};

use super::{
    Bank, DEPOSIT, HEALTHY, UNHEALTHY, account, balance, call, settings, transfer,
    wait_for_messages,
};

async fn start_node(data: Option<PathBuf>) -> Cluster {
    Cluster::start_with(Settings { nodes: 1, data, ..settings() }).await.unwrap()
}

/// Starts the bank, and opens both accounts. Also returns the processes of the backup.
async fn start_with_backups() -> (Bank, Vec<Process>) {
    let mut bank = Bank::without_clusters();
    for _ in 0..2 {
        bank.clusters.push(start_node(None).await);
    }
    bank.list_clusters_and_restart_relays();
    succeed(&mut bank.deployment(0));

    let mut backups = Vec::new();
    for number in [1, 2] {
        let run = format!("backup run --to bank-{number} --interval 100ms --partition {number}");
        backups.push(Process::spawn(&mut bank.command(&format!("--service bank {run}"))));
        // An extraction succeeds once the archive has its first snapshot, so this waits for that.
        let extract = format!("backup extract --from bank-{number} first-{number}.snapshot");
        output_once_it_succeeds(&bank, &extract).await;
    }
    let client = bank.client().await;
    for name in ["alice", "carol"] {
        call(&client, name, json!({ "open": { "account": name } })).await;
        call(&client, name, json!({ "deposit": { "account": name, "amount": DEPOSIT } })).await;
    }
    (bank, backups)
}

/// Repeats a command until the archives have what it needs.
async fn output_once_it_succeeds(bank: &Bank, line: &str) -> String {
    let mut stdout = Vec::new();
    let succeeds = async || {
        let output = bank.command(line).output().unwrap();
        println!("{}", String::from_utf8_lossy(&output.stderr));
        stdout = output.stdout;
        output.status.success()
    };
    wait_until(line, succeeds).await;
    String::from_utf8(stdout).unwrap()
}

/// Returns the amount and the fate (accepted or refused) of each lost message of a pair. They come from the archive of
/// partition 1, which was not restored.
async fn lost_credits(bank: &Bank, sender: u32, receiver: u32) -> Vec<String> {
    let line = format!(
        "--service bank --partition {sender} pair lost self/{receiver} --from bank-1 -o json"
    );
    let describe = |line: &str| {
        let lost: Value = serde_json::from_str(line).unwrap();
        format!("{} {}", lost["body"]["amount"], lost["fate"].as_str().unwrap())
    };
    output_once_it_succeeds(bank, &line).await.lines().map(describe).collect()
}

async fn wait_for_metric(cluster: &Cluster, name: &str, expected: u64) {
    let node = cluster.ids()[0];
    wait_until(name, async || cluster.metrics(node).await.unwrap().get(name) == expected).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn lost_messages_are_listed_and_the_pairs_are_mended() {
    let (mut bank, _backups) = start_with_backups().await;
    let client = bank.client().await;
    // This account was never opened, so partition 2 refuses a credit to it.
    let stranger = (0..).map(account).find(|name| partition_of(name, 2) == 2).unwrap();

    // The snapshot has one message to partition 2, and none from it.
    transfer(&client, "alice", "carol", 10).await;
    wait_for_messages(&client).await;
    succeed(&mut bank.command("--service bank --partition 2 snapshot save old.snapshot"));
    transfer(&client, "alice", "carol", 20).await;
    transfer(&client, "alice", &stranger, 30).await;
    transfer(&client, "carol", "alice", 40).await;
    wait_for_messages(&client).await;

    // Partition 2 goes back to the snapshot, and so loses the last three transfers. Both pairs stop.
    let data = bank.directory.path().join("restored");
    let mut restore = bank.command("snapshot restore old.snapshot");
    succeed(restore.env("QUORATE_NODE__DATA_DIR", data.join("node-1")));
    bank.clusters[1] = start_node(Some(data)).await;
    bank.list_clusters_and_restart_relays();
    bank.wait_for_list(UNHEALTHY, "the receiver was restored").await;
    bank.wait_for_list(UNHEALTHY, "the sender was restored from an older backup, or replaced")
        .await;
    wait_for_metric(&bank.clusters[0], "quorate_messages_stuck_pairs", 1).await;
    let list = succeed(&mut bank.command("pair list"));
    assert!(list.contains("bank/1 to self/2 has stopped"), "{list}");

    // The archive shows the three lost transfers.
    assert_eq!(lost_credits(&bank, 1, 2).await, ["20 accepted", "30 refused"]);
    assert_eq!(lost_credits(&bank, 2, 1).await, ["40 accepted"]);

    // Partition 1 has sent three messages so far, so these transfers get the numbers 4 to 6. They wait, because the
    // pair has stopped. The operator drops message 4 (the 100), and returns message 5 (the 200) to its sender.
    let client = bank.client().await;
    for amount in [100, 200, 300] {
        transfer(&client, "alice", "carol", amount).await;
    }
    wait_for_metric(&bank.clusters[0], "quorate_messages_waiting", 3).await;
    let at_sender = |line: &str| {
        succeed(&mut bank.command(&format!("--service bank --partition 1 --yes pair {line}")))
    };
    assert_eq!(at_sender("show self/2").lines().count(), 3);
    at_sender("skip self/2 --up-to 4");
    at_sender("return self/2 --up-to 5");

    // Resume both pairs. The waiting 300 and a new transfer arrive.
    let resumed = succeed(&mut bank.command("pair resume --all --yes"));
    assert_eq!(resumed.lines().count(), 2, "{resumed}");
    transfer(&client, "carol", "alice", 1).await;
    wait_for_messages(&client).await;
    // The restore has undone the 20 and the 40 for carol, but not for alice. The skipped 100 left alice and never
    // arrived. The refused 30 and the returned 200 went back to alice.
    assert_eq!(balance(&client, "carol").await, DEPOSIT + 10 + 300 - 1);
    assert_eq!(balance(&client, "alice").await, DEPOSIT - 10 - 20 + 40 - 100 - 300 + 1);
    bank.wait_for_list(HEALTHY, "healthy").await;
    wait_for_metric(&bank.clusters[0], "quorate_messages_stuck_pairs", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn all_partitions_are_restored_to_a_moment_in_the_middle_of_transfers() {
    let (mut bank, _backups) = start_with_backups().await;
    let client = bank.client().await;
    let exchange_ten_times = async || {
        for _ in 0..10 {
            transfer(&client, "alice", "carol", 3).await;
            transfer(&client, "carol", "alice", 1).await;
        }
    };
    exchange_ten_times().await;
    wait_for_messages(&client).await;
    exchange_ten_times().await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let moment = quorate_backup::time::show(now.as_micros() as u64);
    exchange_ten_times().await;

    // Without --config, the command only checks the pairs, and prints the steps. It replaces `{name}` with `bank-1` and
    // `bank-2`.
    let check = format!("service restore --from {{name}} --at {moment}");
    let steps = output_once_it_succeeds(&bank, &check).await;
    assert!(steps.contains("2 pairs agree"), "{steps}");
    assert!(steps.contains(&format!("backup restore --from bank-2 --at {moment}")), "{steps}");

    // With a configuration for each partition, it restores them. Start the restored clusters in place of the old ones.
    let home = bank.directory.path().to_owned();
    let data = |number: usize| home.join(format!("restored-{number}"));
    for number in [1, 2] {
        let config = format!("[node]\ndata-dir = {:?}\n", data(number).join("node-1"));
        fs::write(home.join(format!("bank-{number}.toml")), config).unwrap();
    }
    succeed(&mut bank.command(&format!("{check} --config {{name}}.toml")));
    for number in [1, 2] {
        bank.clusters[number - 1] = start_node(Some(data(number))).await;
    }
    bank.list_clusters_and_restart_relays();

    // The messages that were on their way at that moment arrive, each once. There were 20 exchanges before the moment,
    // and each has moved 2 from alice to carol.
    let client = bank.client().await;
    wait_for_messages(&client).await;
    assert_eq!(balance(&client, "alice").await, DEPOSIT - 40);
    assert_eq!(balance(&client, "carol").await, DEPOSIT + 40);
    bank.wait_for_list(HEALTHY, "healthy").await;
}
