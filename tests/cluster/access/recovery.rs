//! Tests the replicated list of clients when nodes fail, lose their data, or are restored.
//!
//! The setup and most helpers are in `access.rs`. *The list* is the one that `quorate access` changes. *The file* is
//! a node's own file `clients`. The number in `assert_fails` is the exit code: 1 if the cluster refuses a change, and 5
//! if a node has not confirmed it. A node *confirms* a change once it uses the new list and has it on disk.
//!
//! Each cluster starts with the identities `keys/admin`, `keys/viewer` and `keys/billing` (a client). `run` runs the
//! CLI as the operator `admin`. `assert_admitted` checks whether nodes accept an identity.

use std::fs;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Process, Settings, wait_until};

use super::*;

/// Waits until a node can check tokens, and returns [`ADMITTED`] or [`REFUSED`] for an identity. Until then, the
/// node must answer with 503 or not at all.
async fn first_verdict(cluster: &Cluster, node: NodeId, identity: &str) -> u16 {
    let header = authorization(cluster, identity);
    let verdict = async {
        loop {
            match http_status(cluster, node, &header).await {
                None | Some(503) => tokio::time::sleep(Duration::from_millis(1)).await,
                Some(status) => return status,
            }
        }
    };
    timeout(DEADLINE, verdict).await.unwrap()
}

/// Stops a node, calls `change`, starts the node, and waits until it can check tokens.
async fn restart(cluster: &mut Cluster, node: NodeId, change: impl FnOnce(&Cluster)) {
    cluster.stop_node(node).await.unwrap();
    change(cluster);
    cluster.restart_node(node).unwrap();
    // Do not use `wait_until_ready`: it asks as the operator `admin`, whom the test may have revoked.
    first_verdict(cluster, node, "keys/billing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_change_outlives_a_crash_without_a_majority() {
    let mut cluster = start(3).await;
    succeeded(run(&cluster, "access add shop --out shop"));
    succeeded(run(&cluster, "access revoke billing"));
    for node in cluster.ids() {
        cluster.kill_node(node).unwrap();
    }

    // Each node starts alone, so it can know the changes only from its own disk.
    for (node, identity, expected) in
        [(1, "keys/billing", REFUSED), (2, "shop", ADMITTED), (3, "keys/billing", REFUSED)]
    {
        let node = NodeId(node);
        cluster.restart_node(node).unwrap();
        assert_eq!(first_verdict(&cluster, node, identity).await, expected, "{node}");
        assert_admitted(&cluster, &[node], "keys/billing", false).await;
        cluster.kill_node(node).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_its_data_sends_clients_of_the_list_elsewhere() {
    let mut cluster = start(3).await;
    succeeded(run(&cluster, "access add shop --out shop"));
    let wiped = cluster.follower().await.unwrap();
    restart(&mut cluster, wiped, |cluster| fs::remove_dir_all(cluster.data_dir(wiped)).unwrap())
        .await;

    // The node has lost the list. It answers 503, so that the client tries another node, and it confirms no change.
    assert_eq!(http_status(&cluster, wiped, &authorization(&cluster, "shop")).await, Some(503));
    let output = run(&cluster, "access revoke billing --timeout 3s");
    assert_fails(&output, 5, &[&format!("\n  node {wiped} (")]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn node_that_is_down_is_named_until_it_has_the_snapshot() {
    // The nodes keep only 1 MiB of their log, so the writes below soon push the changes out of it.
    let raft = "log-keep = \"1MiB\"".to_owned();
    let settings = Settings { raft, secure: true, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let down = cluster.follower().await.unwrap();
    cluster.kill_node(down).unwrap();

    // Each change reports that exactly this node has not confirmed it, also when it is repeated.
    let named = format!("\n  node {down} ({}): ", cluster.admin_address(down));
    let add = "access add shop --out shop";
    let revoke = "access revoke billing";
    for line in [add, revoke, revoke] {
        let output = run(&cluster, &format!("{line} --timeout 5s"));
        assert_fails(&output, 5, &["access-unconfirmed", &named]);
        assert_eq!(String::from_utf8_lossy(&output.stderr).matches("\n  node ").count(), 1);
    }

    // Write until the changes have left the log, so that the node can get them only from a snapshot.
    let leader = cluster.wait_for_leader().await.unwrap();
    let revoked_at = cluster.status(leader).await.unwrap().applied_index;
    let shop = client(&cluster, "shop").connect().await.unwrap();
    let value = "x".repeat(8 << 10);
    // A node keeps at least 1024 entries, whatever their size.
    for _ in 0..1100 {
        shop.call_bytes(kv::set("a", &value)).await.unwrap();
    }
    // The admin API answers 410 for an entry that is purged.
    wait_until("the revocation is purged from the log", async || {
        let path = format!("/v1/log?from={revoked_at}");
        cluster.get(leader, &path).await.is_ok_and(|(status, _)| status == 410)
    })
    .await;

    // Once the node is back, the same commands succeed.
    cluster.restart_node(down).unwrap();
    assert_eq!(succeeded(run(&cluster, revoke)), "revoked on nodes 1, 2 and 3\n");
    succeeded(run(&cluster, add));
    assert_admitted(&cluster, &cluster.ids(), "keys/billing", false).await;
    assert_admitted(&cluster, &cluster.ids(), "shop", true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn name_in_the_file_of_one_node_is_revoked() {
    let mut cluster = start(3).await;
    let missed = cluster.follower().await.unwrap();

    // Only the file of one follower admits bob.
    let keys = cluster.keys();
    let file = keys.join(format!("seat-{missed}/clients"));
    let bob = generate_identity(keys, &keys.join("bob"), "bob", None).unwrap();
    let with_bob = fs::read_to_string(&file).unwrap() + &bob;
    restart(&mut cluster, missed, |_| fs::write(&file, with_bob).unwrap()).await;
    assert_admitted(&cluster, &[missed], "keys/bob", true).await;

    // A name that no node knows is refused, but one node's file is enough for a revocation.
    assert_fails(&run(&cluster, "access revoke bobby"), 1, &["does not admit bobby"]);
    succeeded(run(&cluster, "access revoke bob"));
    assert_admitted(&cluster, &cluster.ids(), "keys/bob", false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn file_only_lets_an_operator_back_in() {
    let mut cluster = start(1).await;
    let node = NodeId(1);
    let config = cluster.folder().join("node-1.toml");

    // Make `lost` the only administrator, and pretend that its keys are then lost.
    succeeded(run(&cluster, "access add lost --operator --ca keys"));
    succeeded(run_as(&cluster, "keys/lost", "access revoke admin"));
    assert_fails(&run(&cluster, "access list"), 1, &["not-allowed"]);

    // With `file-only`, the node ignores the list, so the old administrator works again. The node reports this as a
    // problem.
    let usual = fs::read_to_string(&config).unwrap();
    let file_only = usual.replace("[security]\n", "[security]\nfile-only = true\n");
    restart(&mut cluster, node, |_| fs::write(&config, file_only).unwrap()).await;
    cluster.wait_until_ready(node).await.unwrap();
    assert_admitted(&cluster, &[node], "keys/lost", false).await;
    // For `cluster status`, the exit code 5 means that the cluster is unhealthy.
    let status = run(&cluster, "cluster status");
    assert!(status.status.code() == Some(5) && format!("{status:?}").contains("file-only"));

    // Changes are stored, but not confirmed. They take effect when the setting is removed.
    for line in ["access add rescue --operator --ca keys", "access revoke lost"] {
        assert_fails(&run(&cluster, line), 5, &["node 1", "security.file-only"]);
    }
    restart(&mut cluster, node, |_| fs::write(&config, usual).unwrap()).await;
    succeeded(run_as(&cluster, "keys/rescue", "access revoke lost"));
    assert_admitted(&cluster, &[node], "keys/admin", false).await;
}

/// Saves the same list in the archive `archive` and in the snapshot `saved`: shop is added, and billing is revoked.
async fn save_list_twice(cluster: &Cluster) {
    // `vault` is the identity with which the backup runs.
    succeeded(run(cluster, "access add vault --backup --ca keys"));
    let mut backup = command(cluster, "keys/vault", "backup run --to archive");
    let (backup, _output) = Process::with_output(&mut backup);
    wait_until("the archive has a snapshot", async || {
        run(cluster, "backup verify --from archive").status.success()
    })
    .await;
    succeeded(run(cluster, "access add shop --out shop"));
    succeeded(run(cluster, "access revoke billing"));
    succeeded(run(cluster, "call set key=a value=1"));
    // Once the archive has a history of the key `a`, it also has the changes of the list before that command.
    let is_archived =
        async || run(cluster, "backup history --from archive values a").stdout.contains(&b'\n');
    wait_until("the archive has the command", is_archived).await;
    drop(backup);
    succeeded(run(cluster, "snapshot save saved"));
}

/// Writes `other.toml`, the configuration of a node with different identities and the data directory `copy`.
fn configure_foreign_node(cluster: &Cluster) {
    succeeded(run(cluster, "identity new other --host 127.0.0.1"));
    let other = "[node]\ndata-dir = 'copy'\n[security]\nidentity = 'other/seat-1'\n";
    fs::write(cluster.folder().join("other.toml"), other).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn restore_shows_the_list_and_keeps_it_only_for_the_same_identities() {
    let mut cluster = start(1).await;
    let node = NodeId(1);

    save_list_twice(&cluster).await;
    // Neither copy has this revocation, so a restore that keeps the list admits shop again.
    succeeded(run(&cluster, "access revoke shop"));

    // A node with different identities drops the list, unless the operator asks to keep it.
    configure_foreign_node(&cluster);
    for (option, expected) in [("", false), (" --with-access", true)] {
        let line = format!("snapshot restore saved --config other.toml -o json{option}");
        let restored: Value = serde_json::from_str(&succeeded(run(&cluster, &line))).unwrap();
        assert_eq!(restored["access"]["kept"], expected, "{restored}");
        fs::remove_dir_all(cluster.folder().join("copy")).unwrap();
    }

    // A node with the same identities keeps the list, unless the operator asks to drop it. A snapshot needs a flag.
    let sources =
        [("snapshot restore saved", " --with-access"), ("backup restore --from archive", "")];
    for (source, keeping) in sources {
        for (option, is_kept) in [(keeping, true), (" --without-access", false)] {
            let line = format!("{source} --config node-1.toml{option}");
            restart(&mut cluster, node, |cluster| {
                fs::remove_dir_all(cluster.data_dir(node)).unwrap();
                let text = succeeded(run(cluster, &line));
                assert!(text.contains("\nshop "), "{text}");
                assert_eq!(text.contains("still lists them: billing"), !is_kept, "{text}");
            })
            .await;
            assert_admitted(&cluster, &[node], "shop", is_kept).await;
            // Without the list, the revocation is gone, and the file admits billing again.
            assert_admitted(&cluster, &[node], "keys/billing", !is_kept).await;
            cluster.wait_until_ready(node).await.unwrap();
            // The restored list can still be changed.
            succeeded(run(&cluster, "access revoke viewer"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_replaces_a_secure_cluster_only_with_a_decision_on_revocations() {
    let mut cluster = start(1).await;
    // The first snapshot has a list that was never changed. It would admit billing again, by the file.
    succeeded(run(&cluster, "snapshot save unchanged"));
    succeeded(run(&cluster, "access add shop --out shop"));
    succeeded(run(&cluster, "snapshot save changed"));
    succeeded(run(&cluster, "access revoke billing"));
    cluster.kill_node(NodeId(1)).unwrap();
    configure_foreign_node(&cluster);
    assert!(cluster.folder().join("shop/.gitignore").exists());

    for snapshot in ["unchanged", "changed"] {
        fs::remove_dir_all(cluster.data_dir(NodeId(1))).unwrap();
        let restore = format!("snapshot restore {snapshot} --yes --config node-1.toml");
        assert_fails(&run(&cluster, &restore), 1, &["recovery-refused", "--with-access"]);
        succeeded(run(&cluster, &format!("{restore} --with-access")));
    }
    // Only a changed list shows that a node with other addresses is a copy, which admits none of the original's clients.
    let copy_of =
        |snapshot| run(&cluster, &format!("snapshot restore {snapshot} --config other.toml"));
    assert_fails(&copy_of("unchanged"), 1, &["recovery-refused", "--without-access"]);
    succeeded(copy_of("changed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_compares_with_the_backup_that_has_reported_to_the_node() {
    let mut cluster = start(3).await;
    let survivor = NodeId(1);
    let mut backup = command(&cluster, "keys/admin", "backup run --to archive --interval 100ms");
    let (backup, _output) = Process::with_output(&mut backup);
    let known = cluster.data_dir(survivor).join("backup-archive");
    wait_until("the node knows the archive", async || known.exists()).await;

    // The survivor misses a command that the archive gets.
    cluster.stop_node(survivor).await.unwrap();
    succeeded(run(&cluster, "call set key=a value=paid"));
    let is_archived =
        async || run(&cluster, "backup history --from archive values a").stdout.contains(&b'\n');
    wait_until("the archive has the command", is_archived).await;
    drop(backup);

    let repair = "repair quorum --config node-1.toml --yes";
    assert_fails(&run(&cluster, repair), 1, &["recovery-refused", "lacks some of them"]);
    fs::rename(cluster.folder().join("archive"), cluster.folder().join("elsewhere")).unwrap();
    assert_fails(&run(&cluster, repair), 1, &["recovery-refused", "cannot be read"]);
    succeeded(run(&cluster, &format!("{repair} --archive=")));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_of_an_older_state_keeps_a_revocation_and_refuses_another_cluster() {
    let mut cluster = start(1).await;
    let node = NodeId(1);
    let mut backup = command(&cluster, "keys/admin", "backup run --to archive --interval 100ms");
    let (backup, _output) = Process::with_output(&mut backup);
    wait_until("the archive has a snapshot", async || {
        run(&cluster, "backup verify --from archive --no-replay").status.success()
    })
    .await;

    // The revocation lies between a good command and a mistake. The restore will go back to the good command.
    let commit_index_of = |line: &str| {
        let called: Value = serde_json::from_str(&succeeded(run(&cluster, line))).unwrap();
        called["commit-index"].as_str().unwrap().parse::<u64>().unwrap()
    };
    let entry = commit_index_of("call set key=a value=good -o json");
    succeeded(run(&cluster, "access revoke billing"));
    let last = commit_index_of("call set key=a value=mistake -o json");
    wait_until("the archive has the revocation", async || {
        let list = succeeded(run(&cluster, "backup list --from archive -o json"));
        let list: Value = serde_json::from_str(&list).unwrap();
        list["spans"][0]["last-index"].as_str().unwrap().parse::<u64>().unwrap() >= last
    })
    .await;
    drop(backup);

    // A node with other identities needs --cluster.
    configure_foreign_node(&cluster);
    let foreign = run(&cluster, "backup restore --from archive --config other.toml");
    assert_fails(&foreign, 1, &["recovery-refused", "--cluster"]);

    // The restored state is older than the revocation, but the restore finds the revocation later in the archive.
    let restore = format!("backup restore --from archive --config node-1.toml --entry {entry}");
    restart(&mut cluster, node, |cluster| {
        fs::remove_dir_all(cluster.data_dir(node)).unwrap();
        let text = succeeded(run(cluster, &restore));
        assert!(text.contains("still revoked: billing"), "{text}");
    })
    .await;
    assert_admitted(&cluster, &[node], "keys/billing", false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn repaired_cluster_keeps_the_list() {
    let mut cluster = start(3).await;
    succeeded(run(&cluster, "access add shop --out shop"));
    succeeded(run(&cluster, "access revoke billing"));
    // Two nodes are lost. `repair quorum` then makes node 1 a cluster of its own.
    for lost in [2, 3] {
        cluster.kill_node(NodeId(lost)).unwrap();
    }
    let repair = "repair quorum --config node-1.toml --yes";
    restart(&mut cluster, NodeId(1), |cluster| {
        succeeded(run(cluster, repair));
    })
    .await;
    assert_admitted(&cluster, &[NodeId(1)], "shop", true).await;
    assert_admitted(&cluster, &[NodeId(1)], "keys/billing", false).await;
}
