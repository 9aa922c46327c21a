//! Tests what surrounds a split for an operator: a services file that nobody edits, the backup of the whole service,
//! and new clusters that must offer what the old ones do.

use std::fs;

use quorate_tests::{Cluster, Process, Settings, free_ports, succeed, wait_until};
use serde_json::Value;

use super::Service;
use super::split::{splittable_module, start_with_spare};
use crate::backup::metric_at;

/// Returns the output of a command line as JSON.
fn json(bank: &Service, line: &str) -> Value {
    serde_json::from_str(&succeed(&mut bank.command(&format!("{line} -o json")))).unwrap()
}

/// Waits until a cluster has the report of a backup that can restore it. Returns the newest time that it can restore.
async fn wait_for_backup(bank: &Service, partition: u32) -> String {
    let copy = || {
        let status = json(bank, &format!("--partition {partition} cluster status"));
        status["backup"]["archives"][0]["copy"].clone()
    };
    wait_until("the backup reports", async || copy()["state"] == "ok").await;
    copy()["restorable"]["to"].as_str().unwrap().to_owned()
}

/// Returns the archives from which `service restore` would restore, or nothing if it fails.
fn archives_to_restore(bank: &Service, flags: &str) -> Vec<String> {
    let line = format!("service restore --from archives/{{name}} {flags}");
    let output = bank.command(&line).output().unwrap();
    let plan: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let clusters = plan["clusters"].as_array().into_iter().flatten();
    clusters.map(|cluster| cluster["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn clusters_know_which_of_the_listed_ones_are_spares() {
    // The file lists both clusters, and has no `count`. The first gets its module without --service, and so no place.
    let bank = Service::start(&[]);
    let module = bank.directory.path().join("v1.wasm");
    bank.clusters[0].json(&["module", "deploy", module.to_str().unwrap()]);
    bank.clusters[0].json(&["call", "deposit", "account=alice"]);

    // With two partitions, carol would belong to the second.
    bank.check("call deposit account=carol", 0, "2\n");
    assert_eq!(bank.command_counts(), [2]);
    bank.check("service list", 0, "bank: spares for a split: 2");
    bank.check("--partition 2 cluster status -o json", 0, r#""service-problems":[]"#);
    bank.check("--partition 2 module deploy v1.wasm", 2, "is a spare");

    // A reinstallation deletes the data, so it may still use all listed clusters.
    bank.write("v2.wasm", super::module(2, 1, "account"));
    bank.check("module deploy v2.wasm --mode reinstall --yes", 0, "bank 2 of 2");
    bank.check("module deploy v2.wasm --mode reinstall --yes", 1, "no data was deleted");
}

#[test]
fn spare_is_no_partition_while_partition_1_is_down() {
    let mut bank = Service::start(&[]);
    bank.clusters[0].endpoint = format!("tcp://127.0.0.1:{}", free_ports());
    bank.list_as_partitions(&[0, 1]);
    let unreachable = "partition 1 of bank is unreachable";
    bank.check("cluster status", 3, unreachable);
    bank.check("--partition 2 module deploy v1.wasm --mode reinstall --yes", 3, unreachable);
    bank.check("service list", 5, unreachable);
    bank.check("--partition 2 cluster status", 0, "may be a spare");
}

#[tokio::test]
async fn archive_with_another_name_is_continued_and_never_replaced_in_silence() {
    let bank = start_with_spare(&[]);
    let first_only = "backup run --to archives/orders --keep 90d --interval 100ms";
    let backup = Process::spawn(&mut bank.command(first_only));
    wait_for_backup(&bank, 1).await;
    drop(backup);

    let metrics = format!("127.0.0.1:{}", free_ports());
    let whole = format!("backup run --to archives/{{name}} --interval 100ms --metrics {metrics}");
    bank.check(&whole, 2, "archives/orders, but --to would begin");
    let exists = |name: &str| bank.directory.path().join("archives").join(name).exists();
    assert!(!exists("bank") && !exists("bank-2"));

    let listed = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
    bank.write("services.toml", listed.replace("count = 1", "count = 1\narchive = 'orders'"));
    let _backup = Process::spawn(&mut bank.command(&whole));
    wait_for_backup(&bank, 2).await;
    let retention = || metric_at(&metrics, "keep_seconds{partition=\"2\"}");
    wait_until("the retention is 90 days", async || retention() == Some(90.0 * 86_400.0)).await;
    assert!(!exists("bank") && exists("bank-2"));
    assert_eq!(archives_to_restore(&bank, "-o json"), ["orders"]);
}

#[tokio::test]
async fn one_backup_covers_a_split_and_one_file_restores_both_sides_of_it() {
    let bank = start_with_spare(&[]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm", 0, "");

    // The backup of the first cluster alone does not allow a split. Its archive has the name of earlier releases.
    let first_only = "backup run --to archives/bank-1 --keep 90d --interval 100ms";
    let backup = Process::spawn(&mut bank.command(first_only));
    let before = wait_for_backup(&bank, 1).await;
    bank.check("service split", 1, "partition 2: the service has a backup, but none reports");
    drop(backup);

    // The backup of the service continues that archive, and gives its retention to the new one.
    let metrics = format!("127.0.0.1:{}", free_ports());
    let whole = format!("backup run --to archives/{{name}} --interval 100ms --metrics {metrics}");
    let _backup = Process::spawn(&mut bank.command(&whole));
    wait_for_backup(&bank, 2).await;
    let retention = || metric_at(&metrics, "keep_seconds{partition=\"2\"}");
    wait_until("the retention is 90 days", async || retention() == Some(90.0 * 86_400.0)).await;
    assert!(!bank.directory.path().join("archives/bank").exists());
    bank.check("service split", 0, "bank has 2 partitions");

    let has_both = async || {
        bank.check("call deposit account=alice", 0, "");
        bank.check("call deposit account=carol", 0, "");
        archives_to_restore(&bank, "-o json") == ["bank-1", "bank-2"]
    };
    wait_until("the archives have the split", has_both).await;

    // The second cluster would go on serving after a restore to before the split.
    let restore = format!("service restore --from archives/{{name}} --at {before}");
    bank.check(&restore, 2, "this leaves bank 2 of 2 running");
    assert_eq!(archives_to_restore(&bank, &format!("--at {before} --yes -o json")), ["bank-1"]);
    // A stopped cluster needs no consent.
    let listed = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
    let down = format!("tcp://127.0.0.1:{}", free_ports());
    bank.write("services.toml", listed.replace(&bank.clusters[1].endpoint, &down));
    bank.check(&restore, 0, "from number 2 on are left out");
    bank.write("services.toml", listed);

    bank.check("backup verify --from archives/{name}", 0, "bank-2: timeline");
    bank.check("--partition 2 cluster status", 0, "verified");

    // A file without `count` takes both clusters for partitions, so it cannot go back to before the split.
    bank.list_as_partitions(&[0, 1]);
    bank.check(&restore, 2, "give bank `count = 1`");

    // With that file, partition 2 stays usable while partition 1 is down.
    let mut call = bank.command("call deposit account=carol");
    let [first, _second] = bank.clusters;
    drop(first);
    succeed(&mut call);
}

#[tokio::test]
async fn verification_notices_missing_partitions_while_the_clusters_are_down() {
    let mut bank = Service::start(&[]);
    bank.check("module deploy v1.wasm", 0, "bank 2 of 2");
    let backup =
        Process::spawn(&mut bank.command("backup run --to archives/{name} --interval 100ms"));
    wait_for_backup(&bank, 1).await;
    wait_for_backup(&bank, 2).await;
    drop(backup);
    let first_endpoint = bank.clusters[0].endpoint.clone();
    bank.clusters[0].endpoint = format!("tcp://127.0.0.1:{}", free_ports());

    let verify = "backup verify --from archives/{name}";
    bank.list_as_partitions(&[0, 1]);
    bank.check(verify, 0, "bank-2: timeline");
    bank.list_as_partitions(&[0]);
    bank.check(verify, 1, "bank has 2 partitions, but the services file lists only 1");
    bank.check(&format!("{verify} --partition 1"), 0, "can be restored");
    bank.check(&format!("{verify} --no-replay"), 3, "the services file may lack partitions");
    bank.check(&format!("{verify} --no-replay --partition 1"), 0, "have correct checksums");

    // Without a replay, the count comes from partition 1.
    bank.clusters[0].endpoint = first_endpoint;
    bank.list_as_partitions(&[0]);
    bank.check(&format!("{verify} --no-replay"), 1, "the services file lists only 1");
    bank.list_as_partitions(&[0, 1]);
    bank.check(&format!("{verify} --no-replay"), 0, "bank-2: timeline");
}

#[tokio::test]
async fn backup_counts_after_a_restart_of_the_nodes() {
    let mut bank = start_with_spare(&[]);
    let mut first =
        Cluster::start_with(Settings { nodes: 1, ..Settings::default() }).await.unwrap();
    bank.clusters[0].endpoint = first.endpoints().remove(0);
    bank.list_as_partitions(&[0]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm --mode reinstall --yes", 0, "");
    let backup =
        Process::spawn(&mut bank.command("backup run --to archives/orders --interval 100ms"));
    let status = || json(&bank, "cluster status").to_string();
    wait_until("the node has stored the archive", async || status().contains("backup-archive"))
        .await;
    drop(backup);
    let id = first.ids()[0];
    first.kill_node(id).unwrap();
    first.restart_node(id).unwrap();
    let mut query = bank.command("query total");
    wait_until("the node serves", async || query.output().unwrap().status.success()).await;

    bank.list_as_partitions(&[0, 1]);
    bank.check("service split", 1, "partition 1: the service has a backup, but none reports");
    bank.check("backup run --to archives/{name}", 2, "archives/orders, but --to would begin");
    bank.check("service split --without-backup", 0, "bank has 2 partitions");
}

#[tokio::test]
async fn prepared_split_does_not_switch_to_a_cluster_without_http() {
    let bank = start_with_spare(&[]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm", 0, "");
    bank.check("service split --dry-run", 0, "Not checked:");
    bank.check("service split --prepare", 0, "bank is copied");

    let settings = Settings { nodes: 1, http: false, ..Settings::default() };
    let without_http = Cluster::start_with(settings).await.unwrap();
    let file = bank.directory.path().join("services.toml");
    let listed = fs::read_to_string(file).unwrap();
    let replaced = without_http.endpoints().remove(0);
    bank.write("services.toml", listed.replace(&bank.clusters[1].endpoint, &replaced));

    let problem = "partition 2: node 1 lacks settings of partition 1: ";
    bank.check("service split", 5, problem);
    bank.check("service split --undo", 0, "the split was undone");
    bank.check("service split --dry-run", 1, "listen.http");
    bank.check("service split", 1, problem);
}
