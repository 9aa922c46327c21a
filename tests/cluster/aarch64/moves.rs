//! Tests that snapshots, archives and data directories move between x86-64 and emulated AArch64, in both directions.
//!
//! The module [`Arithmetic`] runs the instructions on which CPUs differ. `check_commands` sends its commands, and
//! `check_data` checks the results that they have stored. `lead` makes a node the leader.

use std::path::Path;
use std::process::{Command, Stdio};

use quorate_client::protocol::NodeId;
use quorate_tests::{Cluster, Process, Settings, succeed, wait_until};

use super::arithmetic::{self, Arithmetic};
use super::mixed::{EMULATED, NATIVE, connect, lead, move_node};
use super::programs::{Cpu, Programs};

const ONLY_NODE: NodeId = NodeId(1);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn follower_installs_the_snapshot_of_a_leader_with_another_cpu() {
    let programs = Programs::set_up();
    let module = Arithmetic::build();
    let settings = Settings { raft: "log-keep = \"1MiB\"".to_owned(), ..module.settings() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    // All nodes start on x86-64. Restart one of them on AArch64.
    cluster.kill_node(EMULATED).unwrap();
    move_node(&mut cluster, EMULATED, &programs, Cpu::Aarch64).await;
    let client = connect(&cluster).await;
    // A recursion of depth 0 changes nothing. Padded to 8 KiB, it fills the log, so that the leader purges old entries.
    let mut filler = arithmetic::command(b'r', 0);
    filler.resize(8 << 10, 0);

    for [leader, follower] in [[NATIVE, EMULATED], [EMULATED, NATIVE]] {
        lead(&cluster, leader).await;
        cluster.kill_node(follower).unwrap();
        arithmetic::check_commands(&client).await;
        let missed = cluster.status(leader).await.unwrap().applied_index;
        // A node keeps at least 1024 entries, whatever their size.
        for _ in 0..1100 {
            client.call_bytes(filler.clone()).await.unwrap();
        }
        // The admin API answers 410 for an entry that is purged.
        wait_until("the log no longer has the entries that the follower lacks", async || {
            let path = format!("/v1/log?from={missed}");
            cluster.get(leader, &path).await.is_ok_and(|(status, _)| status == 410)
        })
        .await;

        cluster.restart_node(follower).unwrap();
        let has_installed = async || cluster.output(follower).contains("installed a snapshot");
        wait_until("the follower installs a snapshot", has_installed).await;
        lead(&cluster, follower).await;
        arithmetic::check_data(&client).await;
        cluster.equal_hash().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn saved_snapshot_archive_and_data_directory_open_on_the_other_cpu() {
    let programs = Programs::set_up();
    let module = Arithmetic::build();
    let single_node = |cpu| Settings {
        nodes: 1,
        binary: Some(programs.of(cpu)),
        // A single node waits for this timeout at its first start.
        election_timeout: Settings::default().election_timeout,
        ..module.settings()
    };

    // The CPU `writer` runs the cluster and saves its data. The CPU `reader` must open that data.
    for [writer, reader] in [[Cpu::X86_64, Cpu::Aarch64], [Cpu::Aarch64, Cpu::X86_64]] {
        let mut cluster = Cluster::start_with(single_node(writer)).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let command = |cpu, line: &str| {
            let mut command = Command::new(programs.of(cpu));
            command.args(line.split(' ')).arg("--yes").current_dir(&directory);
            command.env("QUORATE_ENDPOINTS", cluster.endpoint(ONLY_NODE));
            command
        };
        // Runs a restore on the reader's CPU, into a new data directory below `data`. Returns true if it succeeds.
        let restores = |line: &str, data: &str| {
            let data_dir = Path::new(data).join("node-1");
            succeeds(command(reader, line).env("QUORATE_NODE__DATA_DIR", data_dir))
        };

        // The archive begins before the commands, so the reader has to run them.
        let mut backup = command(writer, "backup run --to archive --interval 100ms");
        let backup = Process::spawn(backup.stdout(Stdio::null()));
        let verify = "backup verify --all --from archive";
        wait_until("the archive has a snapshot", async || succeeds(&mut command(writer, verify)))
            .await;
        let client = connect(&cluster).await;
        arithmetic::check_commands(&client).await;
        client.close().await.unwrap();

        // A restore needs the membership plan, which the leader writes soon after the start.
        wait_until("a snapshot with a membership plan is restored", async || {
            succeed(&mut command(writer, "snapshot save saved.snapshot"));
            restores("snapshot restore saved.snapshot", "from-snapshot")
        })
        .await;

        // A replay of the archive on the reader's CPU must give the hash that the cluster has. `x` is the output file.
        let last = cluster.equal_hash().await.unwrap();
        let extract = format!("backup extract --from archive --entry {} -o json x", last.index);
        wait_until("the archive has the commands", async || {
            succeeds(&mut command(writer, &extract))
        })
        .await;
        drop(backup);
        let extracted = succeed(&mut command(reader, &extract));
        assert!(extracted.contains(&last.hash), "{extracted}");
        assert!(restores("backup restore --from archive", "from-archive"));

        // Start a node from each restored directory.
        for data in ["from-snapshot", "from-archive"] {
            let settings =
                Settings { data: Some(directory.path().join(data)), ..single_node(reader) };
            let restored = Cluster::start_with(settings).await.unwrap();
            arithmetic::check_data(&connect(&restored).await).await;
        }

        // Finally, move the original data directory. It has compiled code only for the writer's CPU. `move_node` starts
        // the node on the reader's CPU, and checks that it replaces this code.
        cluster.kill_node(ONLY_NODE).unwrap();
        writer.assert_owns_code(&cluster.data_dir(ONLY_NODE));
        move_node(&mut cluster, ONLY_NODE, &programs, reader).await;
        arithmetic::check_data(&connect(&cluster).await).await;
    }
}

/// Runs a command, and returns true if it succeeds. Its errors go to the output of the test.
fn succeeds(command: &mut Command) -> bool {
    let output = command.output().unwrap();
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    output.status.success()
}
