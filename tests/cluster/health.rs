//! Tests what real nodes tell the CLI, `/readyz` and systemd about their health, and how snapshots are saved.

use std::fs;
use std::io::Cursor;
use std::os::unix::fs::{FileTypeExt as _, symlink};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Output};

use quorate_client::{PlainTransport, Transport as _};
use quorate_core::snapshot::{SeekableSource, SnapshotDecoder};
use quorate_protocol::NodeId;
use quorate_tests::{Cluster, DEADLINE, Settings, free_ports, wait_for, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Returns settings with a module that compiles quickly.
pub(crate) fn tiny(nodes: u16) -> Settings {
    let module = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/counter-c.wasm");
    Settings { nodes, module: module.to_owned(), ..Settings::default() }
}

/// Returns the standard output of a command, which must succeed.
#[track_caller]
pub(crate) fn succeeds(command: &mut Command) -> Vec<u8> {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let output = [&stdout, &stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat();
    assert!(status.success(), "{command:?}: {status}: {output}");
    stdout
}

/// Returns the standard error of a command, which must fail with `code`: 2 for wrong usage, 3 if no node serves
/// the request, and 5 for an unhealthy cluster.
#[track_caller]
pub(crate) fn fails(command: &mut Command, code: i32) -> String {
    let output = command.output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {errors}");
    errors
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_fails_for_damage_that_no_client_has_read() {
    const VALUE: &str = "no client reads this value";
    let mut cluster = Cluster::start(3).await.unwrap();
    let follower = cluster.follower().await.unwrap();
    succeeds(&mut cluster.quorate_command(&["call", "set", "key=a", &format!("value={VALUE}")]));
    succeeds(&mut cluster.quorate_command(&["cluster", "hash"]));

    cluster.stop_node(follower).await.unwrap();
    let file = cluster.data_dir(follower).join("state.redb");
    let mut bytes = fs::read(&file).unwrap();
    while let Some(at) = bytes.windows(VALUE.len()).position(|found| found == VALUE.as_bytes()) {
        bytes[at] ^= 1;
    }
    fs::write(file, bytes).unwrap();
    cluster.restart_node(follower).unwrap();
    cluster.wait_until_ready(follower).await.unwrap();
    let errors = fails(&mut cluster.quorate_command(&["cluster", "hash"]), 5);
    assert!(errors.contains("the data on disk was not compared"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_of_a_moved_node_has_its_new_address_without_a_majority() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    cluster.wait_for_leader().await.unwrap();
    cluster.equal_hash().await.unwrap();
    for node in cluster.ids() {
        cluster.kill_node(node).unwrap();
    }
    let node = NodeId(1);
    let moved = format!("127.0.0.1:{}", free_ports());
    let file = cluster.folder().join("node-1.toml");
    let config = fs::read_to_string(&file).unwrap();
    fs::write(file, config.replace(&cluster.client_address(node).to_string(), &moved)).unwrap();
    cluster.restart_node(node).unwrap();

    let own_endpoint = async || {
        let (_, status) = cluster.get(node, "/v1/status").await.ok()?;
        let status: Value = serde_json::from_str(&status).ok()?;
        Some(status["members"][0]["client"].as_str()?.to_owned())
    };
    let endpoint = wait_for("the node lists the members", own_endpoint).await.unwrap();
    assert_eq!(endpoint, format!("tcp://{moved}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_stay_ready_and_answer_calls_while_the_leader_is_full() {
    let gateway = "connections-max = 4".to_owned();
    let settings = Settings { gateway, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    // Connect until the leader refuses, and keep the connections open.
    let mut connections = Vec::new();
    while let Ok(connection) = PlainTransport.connect(cluster.endpoint(leader)).await {
        connections.push(connection);
    }
    assert!((1..=4).contains(&connections.len()));

    let (_, checks) = cluster.get(leader, "/readyz?verbose").await.unwrap();
    // `[!]` marks a warning, which leaves the node ready.
    assert!(checks.starts_with("[!]new clients are refused"), "{checks}");
    for node in cluster.ids() {
        let (code, checks) = cluster.get(node, "/readyz").await.unwrap();
        assert_eq!(code, 200, "{node}: {checks}");
        let command = r#"{"key":"a","value":"1"}"#;
        let (code, body) = cluster.post(node, "/v1/call/set", "", command).await.unwrap();
        assert_eq!(code, 200, "{node}: {body}");
    }
}

#[tokio::test]
#[ignore = "soak"]
async fn lost_majority_is_reported_and_only_a_stale_snapshot_is_saved() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    let file = cluster.folder().join("today.snapshot");
    let save = ["snapshot", "save", file.to_str().unwrap(), "--yes"];
    succeeds(&mut cluster.quorate_command(&save));
    // A failed save must leave this content alone.
    fs::write(&file, "the last good backup").unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    for node in cluster.ids().into_iter().filter(|node| *node != leader) {
        assert!(cluster.stop_node(node).await.unwrap().success());
        assert!(!cluster.log(node).contains("ERROR"), "{}", cluster.log(node));
    }
    // The leader has not yet noticed that it is alone. Still, it must not save a snapshot that no majority confirms.
    let errors = fails(cluster.quorate_command(&save).args(["--timeout", "5s"]), 3);
    assert!(errors.starts_with("error[no-leader]") && errors.contains("--stale"), "{errors}");
    assert_eq!(fs::read(&file).unwrap(), b"the last good backup");

    let problem = "no majority: 1 of 3 voters answer";
    wait_until("the leader warns", async || cluster.log(leader).contains(problem)).await;
    assert!(fails(&mut cluster.quorate_command(&["cluster", "status"]), 5).contains(problem));
    let (code, checks) = cluster.get(leader, "/readyz").await.unwrap();
    assert!(code == 503 && checks.contains(problem), "{checks}");

    let saved = succeeds(cluster.quorate_command(&save).args(["--stale", "-o", "json"]));
    let saved: Value = serde_json::from_slice(&saved).unwrap();
    assert_eq!(saved["stale"], true);
    assert_eq!(saved["bytes"], fs::metadata(&file).unwrap().len());
}

#[tokio::test]
#[ignore = "soak"]
async fn endpoints_of_different_clusters_are_refused() {
    let (one, other) = tokio::join!(Cluster::start_with(tiny(1)), Cluster::start_with(tiny(1)));
    let (one, other) = (one.unwrap(), other.unwrap());
    let endpoints = [one.endpoints(), other.endpoints()].concat().join(",");
    for command in [&["cluster", "status"][..], &["snapshot", "save", "-"]] {
        let errors = fails(one.quorate_command(command).args(["--endpoints", &endpoints]), 5);
        assert!(errors.contains("these nodes belong to different clusters"), "{errors}");
    }
}

/// Returns true for a whole snapshot. Panics if it is damaged.
fn is_snapshot(bytes: Vec<u8>) -> bool {
    let (mut decoder, header) = SnapshotDecoder::open(SeekableSource(Cursor::new(bytes))).unwrap();
    let mut keys: u64 = 0;
    while decoder.next_record().unwrap().is_some() {
        keys += 1;
    }
    keys > 0 && keys == header.keys
}

#[tokio::test]
async fn snapshot_goes_through_links_and_pipes() {
    let cluster = Cluster::start_with(tiny(1)).await.unwrap();
    let path = |name: &str| cluster.folder().join(name);
    let save = |name: &str| {
        let mut command =
            cluster.quorate_command(&["snapshot", "save", name, "--yes", "--timeout", "60s"]);
        succeeds(command.current_dir(cluster.folder()))
    };
    fs::create_dir(path("volume")).unwrap();
    symlink("volume/today", path("link")).unwrap();
    // The first time, the target of the link does not exist.
    for _ in 0..2 {
        save("link");
        assert!(path("link").is_symlink());
    }
    assert!(is_snapshot(fs::read(path("volume/today")).unwrap()));

    // Standard output works as `-` and through a link, and so does a named pipe.
    assert!(is_snapshot(save("-")) && !path("-").exists());
    symlink("/proc/self/fd/1", path("stdout")).unwrap();
    assert!(is_snapshot(save("stdout")) && path("stdout").is_symlink());
    let pipe = path("pipe");
    succeeds(Command::new("mkfifo").arg(&pipe));
    let reader = std::thread::spawn(move || fs::read(pipe).unwrap());
    save("pipe");
    assert!(fs::metadata(path("pipe")).unwrap().file_type().is_fifo());
    assert!(is_snapshot(reader.join().unwrap()));

    // A directory is refused before the node exports anything.
    fails(cluster.quorate_command(&["snapshot", "save", "--yes"]).arg(path("volume")), 2);
    let metrics = cluster.metrics(NodeId(1)).await.unwrap();
    // Only the five successful saves above have counted.
    assert_eq!(metrics.get("quorate_snapshots_exported_total"), 5);
}

#[tokio::test]
async fn node_tells_systemd_that_it_has_started_and_survives_sighup() {
    let mut cluster = Cluster::start_with(tiny(1)).await.unwrap();
    let node = NodeId(1);
    cluster.stop_node(node).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let [socket, pid] = ["notify", "pid"].map(|name| directory.path().join(name));
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(DEADLINE)).unwrap();
    // The wrapper records the process id, and makes sure that the node does not inherit an ignored SIGHUP.
    let script = format!(
        r#"echo $$ > '{}'; exec env --default-signal=HUP NOTIFY_SOCKET='{}' "$0" "$@""#,
        pid.display(),
        socket.display()
    );
    cluster.restart_node_under(node, &["sh".to_owned(), "-c".to_owned(), script]).unwrap();
    // The test plays systemd, and reads the node's notifications until the node says that it is ready.
    let mut message = [0; 256];
    while !message.starts_with(b"READY=1\n") {
        systemd.recv(&mut message).unwrap();
    }
    let (_, status) = cluster.get(node, "/v1/status").await.unwrap();
    assert!(!status.contains("still starting"), "{status}");
    let output = cluster.output(node);
    let first = output.lines().find(|line| line.contains("INFO")).unwrap();
    assert!(first.contains(concat!(env!("CARGO_PKG_VERSION"), " starts as node 1")), "{first}");

    let pid = fs::read_to_string(pid).unwrap().trim().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::HUP).unwrap();
    let ignores = async || cluster.output(node).contains("ignored SIGHUP").then_some(());
    wait_for("the node ignores SIGHUP", ignores).await.unwrap();
    cluster.wait_until_ready(node).await.unwrap();
}
