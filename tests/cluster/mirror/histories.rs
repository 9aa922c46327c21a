//! Tests that the copy is loaded again if its history ends: after a restore of either side, a purge, or a split.

use std::fs;
use std::thread;

use quorate_tests::{Cluster, Settings, succeed, wait_for, wait_until};
use rustix::process::Signal;

use super::{Mirror, NODE, Postgres, prebuilt, quorate, restart, start_node};
use crate::http::call;
use crate::typescript::project::Project;

const ROOMS: &str = "select string_agg(key::text, ',' order by key) from guests";

fn book(hotel: &Cluster, room: u32) {
    quorate(hotel, &["call", "book", &format!("room={room}"), "guest=ann"]);
}

#[tokio::test]
#[ignore = "tools"]
async fn copy_follows_a_restored_cluster_old_disks_and_a_restored_database() {
    let postgres = Postgres::start().await;
    let mut hotel = start_node(&prebuilt("hotel")).await;
    let mut mirror = Mirror::of(&hotel, &postgres);
    book(&hotel, 1);
    postgres.wait_for(ROOMS, "1").await;
    let dump = postgres.path("dump").display().to_string();
    succeed(postgres.client("pg_dump").args([
        "--format=custom",
        "--schema=quorate",
        "--file",
        &dump,
    ]));

    // The database goes back, and the mirror writes what it then lacks.
    book(&hotel, 2);
    postgres.wait_for(ROOMS, "1,2").await;
    let restore = ["--clean", "--single-transaction", "--dbname=postgres", &dump];
    succeed(postgres.client("pg_restore").args(restore));
    postgres.wait_for(ROOMS, "1,2").await;

    // Somebody puts an old disk back, so the same cluster has different entries at the same indexes.
    let data = hotel.data_dir(NODE);
    let old_disk = data.with_extension("old");
    hotel.stop_node(NODE).await.unwrap();
    succeed(std::process::Command::new("cp").arg("-a").arg(&data).arg(&old_disk));
    restart(&mut hotel).await;
    book(&hotel, 3);
    postgres.wait_for(ROOMS, "1,2,3").await;
    hotel.stop_node(NODE).await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(old_disk, &data).unwrap();
    restart(&mut hotel).await;
    book(&hotel, 4);
    postgres.wait_for(ROOMS, "1,2,4").await;

    // A restored cluster has the same address, and a new id.
    let snapshot = hotel.folder().join("snapshot").display().to_string();
    quorate(&hotel, &["snapshot", "save", &snapshot]);
    book(&hotel, 5);
    postgres.wait_for(ROOMS, "1,2,4,5").await;
    hotel.stop_node(NODE).await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    let config = hotel.folder().join("node-1.toml").display().to_string();
    quorate(&hotel, &["snapshot", "restore", &snapshot, "--config", &config]);
    restart(&mut hotel).await;
    book(&hotel, 6);
    postgres.wait_for(ROOMS, "1,2,4,6").await;
    assert!(mirror.log().contains("the cluster has a new id"));

    // A copy of the cluster has the same name, but its own address.
    let mut copy = start_node("kv").await;
    copy.stop_node(NODE).await.unwrap();
    fs::remove_dir_all(copy.data_dir(NODE)).unwrap();
    let config_of_copy = copy.folder().join("node-1.toml").display().to_string();
    quorate(&copy, &["snapshot", "restore", &snapshot, "--config", &config_of_copy]);
    restart(&mut copy).await;
    mirror.start(&mut copy.quorate_command(&["mirror", "--to", &postgres.url()]));
    mirror.wait_for_refusal("a different one with the same name").await;
    mirror.start(&mut hotel.quorate_command(&["mirror", "--to", &postgres.url()]));
    book(&hotel, 7);
    postgres.wait_for(ROOMS, "1,2,4,6,7").await;

    // A different cluster takes the address, while the mirror does not look.
    mirror.process.as_mut().unwrap().signal(Signal::STOP);
    hotel.stop_node(NODE).await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    let renamed = fs::read_to_string(&config).unwrap().replace("\"test\"", "\"staging\"");
    fs::write(&config, renamed).unwrap();
    restart(&mut hotel).await;
    mirror.process.as_mut().unwrap().signal(Signal::CONT);
    mirror.wait_for_refusal("staging").await;
    assert_eq!(postgres.sql(ROOMS), "1,2,4,6,7");
}

#[tokio::test]
#[ignore = "soak"]
async fn copy_is_loaded_again_after_the_nodes_have_purged_their_log() {
    let postgres = Postgres::start().await;
    let raft = "log-keep = \"1MiB\"".to_owned();
    let cluster =
        Cluster::start_with(Settings { nodes: 1, raft, http: true, ..Settings::default() })
            .await
            .unwrap();
    let mut mirror = Mirror::of(&cluster, &postgres);
    mirror.wait_for_log("loaded").await;
    mirror.process = None;
    let next_entry = postgres.sql("select entry + 1 from _quorate_position");

    let value = "x".repeat(2000);
    // A node keeps at least 1024 entries, whatever their size.
    let count = 1100;
    for key in 0..count {
        let set = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
        call(&cluster, 0, "/v1/call/set", &format!("set-{key}"), &set).await;
    }
    let is_purged = async || {
        let (status, _) = cluster.get(NODE, &format!("/v1/log?from={next_entry}")).await.ok()?;
        (status == 410).then_some(())
    };
    wait_for("the log is purged", is_purged).await.unwrap();
    mirror.start(&mut cluster.quorate_command(&["mirror", "--to", &postgres.url()]));
    postgres.wait_for("select count(*) from \"values\"", &count.to_string()).await;
    assert!(mirror.log().contains("the nodes have purged"));
}

#[tokio::test]
#[ignore = "tools"]
async fn partitions_share_the_tables_and_a_split_shows_no_row_twice_or_never() {
    const SUM: &str = "select count(*), count(distinct key), sum(value), \
                       (select sum(value) from total) from balances";
    let project = Project::of_template("partitioned");
    let postgres = Postgres::start().await;
    let clusters = [start_node("kv").await, start_node("kv").await];
    let mut services = "[services.bank]\ncount = 1\n".to_owned();
    for cluster in &clusters {
        services +=
            &format!("[[services.bank.partitions]]\nendpoints = {:?}\n", cluster.endpoints());
    }
    project.write("services.toml", &services);
    let bank = |arguments: &[&str]| {
        let mut command = project.quorate(&["--service", "bank", "--yes", "--timeout", "5m"]);
        command.args(arguments);
        command
    };
    succeed(&mut bank(&["module", "deploy", &project.build(), "--mode=reinstall"]));
    let accounts =
        ["ann", "bob", "carol", "dan", "eve", "fay"].map(|name| format!("account={name}"));
    for account in &accounts {
        succeed(&mut bank(&["call", "open", account]));
        succeed(&mut bank(&["call", "deposit", account, "amount=10"]));
    }
    let mut mirror = Mirror::new();
    mirror.start(&mut bank(&["mirror", "--to", &postgres.url()]));
    postgres.wait_for(SUM, "6|6|60|60").await;

    let mut split = bank(&["service", "split"]);
    let split = thread::spawn(move || succeed(&mut split));
    wait_until("the copy has both partitions", async || {
        assert_eq!(postgres.sql(SUM), "6|6|60|60");
        postgres.sql("select count(distinct _partition) from balances") == "2"
    })
    .await;
    split.join().unwrap();

    // Both partitions continue after a restart.
    project.write("services.toml", &services.replace("count = 1\n", ""));
    mirror.start(&mut bank(&["mirror", "--to", &postgres.url()]));
    for account in &accounts {
        succeed(&mut bank(&["call", "deposit", account, "amount=1"]));
    }
    postgres.wait_for(SUM, "6|6|66|66").await;
    assert_eq!(mirror.log().matches("loaded").count(), 2);

    // One partition alone would give half of each sum.
    mirror.start(&mut clusters[0].quorate_command(&["mirror", "--to", &postgres.url()]));
    mirror.wait_for_refusal("the cluster is bank 1 of 2").await;
}
