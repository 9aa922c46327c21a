//! Upgrades a cluster of the last release node by node, with users, live queries and a running backup.
//!
//! Two users keep adding 1 to the number `c` of the module till, and each node has a live query of that number. No
//! command may be lost or applied twice, no live answer may go back, and the archive must have every command.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::process::Stdio;

use quorate_client::protocol::NodeId;
use quorate_tests::events::Events;
use quorate_tests::{Cluster, Settings, quorate_binary, release, wait_for, wait_until};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::command_line::stdout;
use crate::live;
use crate::users::provider::{Key, Provider};

const USERS: [&str; 2] = ["ann", "bob"];

/// The commands and live answers of the users.
struct Load {
    /// The HTTP API of each node.
    addresses: Vec<std::net::SocketAddr>,
    /// The response to each command.
    responses: RefCell<Vec<u64>>,
    /// The newest answer of the live query, for each node.
    seen: [Cell<u64>; 3],
    /// Tells the writers to stop.
    is_done: Cell<bool>,
}

#[tokio::test]
#[ignore = "soak"]
async fn cluster_of_the_last_release_is_upgraded_with_users_live_queries_and_a_backup() {
    let old = release::last_binary();
    let new = quorate_binary();
    let key = Key::ed25519("key");
    let provider = Provider::start(&[&key]).await;
    let settings = Settings {
        binary: Some(old.clone()),
        tables: provider.table(),
        secure: true,
        ..Settings::default()
    };
    let (mut cluster, _module) = live::start(settings).await;
    let headers = USERS
        .map(|user| format!("Authorization: Bearer {}\r\n", key.token(&provider.claims(user))));
    let load = Load {
        addresses: cluster.ids().into_iter().map(|node| cluster.http_address(node)).collect(),
        responses: RefCell::default(),
        seen: Default::default(),
        is_done: Cell::new(false),
    };

    // Upgrade the nodes, and last the backup, while the load runs.
    let mut backup = start_backup(&cluster, &old);
    wait_until_verified(&cluster, &old).await;
    let upgrade = async {
        use_each_leader(&cluster, &old, &load).await;
        // Node 1 is also downgraded once.
        for (node, binary) in [(1, &new), (1, &old), (1, &new), (2, &new), (3, &new)] {
            assert!(cluster.stop_node(NodeId(node)).await.unwrap().success());
            cluster.set_binary(NodeId(node), binary);
            cluster.restart_node(NodeId(node)).unwrap();
            cluster.wait_until_ready(NodeId(node)).await.unwrap();
            // Once all nodes are new, the log may get operations that the old CLI cannot replay.
            let cli = if node == 3 { &new } else { &old };
            use_each_leader(&cluster, cli, &load).await;
        }
        // The new backup continues the archive of the old one.
        assert_eq!(backup.try_wait().unwrap(), None, "the old backup has ended");
        backup.kill().await.unwrap();
        backup = start_backup(&cluster, &new);
        use_each_leader(&cluster, &new, &load).await;
        load.is_done.set(true);
    };
    let write = futures::future::join_all(headers.iter().map(|headers| load.write(headers)));
    let follow = futures::future::join_all((0..3).map(|node| load.follow(node, &headers[0])));
    tokio::select! {
        _ = follow => unreachable!("the live queries never end"),
        _ = async { tokio::join!(upgrade, write) } => {}
    }

    // Each command has returned the new number, so every number must appear once.
    let mut responses = load.responses.take();
    responses.sort_unstable();
    let count = responses.len() as u64;
    assert!(responses.into_iter().eq(1..=count), "a command was lost, or applied twice");

    // The archive has the same data as the cluster, and each command with its user.
    let index = cluster.equal_hash().await.unwrap().index;
    let extract = format!("backup extract --from archive --entry {index} last.snapshot");
    let has_entry = async || run(&cluster, &new, &extract).await.status.success().then_some(());
    wait_for("the archive has the last entry", has_entry).await.unwrap();
    let exported = async |line| stdout(&run(&cluster, &new, line).await);
    assert_eq!(
        exported("data export --snapshot last.snapshot").await,
        exported("data export").await
    );
    stdout(&run(&cluster, &new, "backup verify --all --from archive").await);
    // List the changes of the key `c`. `-` stands for no collection.
    let history = exported("backup history --from archive - c -o json").await;
    let by_users = history.lines().filter(|line| line.contains(r#""user":""#));
    assert_eq!(by_users.count() as u64, count, "the archive lacks commands");
}

/// Returns a command line for the CLI of either release, as the administrator in the cluster's directory.
fn command(cluster: &Cluster, binary: &Path, line: &str) -> Command {
    let mut command = Command::new(binary);
    command.args(line.split(' ')).current_dir(cluster.folder()).stdin(Stdio::null());
    command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    command.env("QUORATE_IDENTITY", cluster.keys().join("admin")).kill_on_drop(true);
    command
}

async fn run(cluster: &Cluster, binary: &Path, line: &str) -> std::process::Output {
    command(cluster, binary, line).output().await.unwrap()
}

fn start_backup(cluster: &Cluster, binary: &Path) -> Child {
    command(cluster, binary, "backup run --to archive --interval 200ms").spawn().unwrap()
}

/// Lets each node lead in turn, until 20 more commands have reached the live queries of all nodes. Then waits until
/// the archive can be verified. `binary` is the CLI that does this.
async fn use_each_leader(cluster: &Cluster, binary: &Path, load: &Load) {
    let succeeds =
        async |line: &str| run(cluster, binary, line).await.status.success().then_some(());
    for leader in cluster.ids() {
        let lead = format!("cluster lead {leader}");
        wait_for("the node leads", async || succeeds(&lead).await).await.unwrap();
        let goal = load.responses.borrow().len() as u64 + 20;
        let is_seen = async || load.seen.iter().all(|seen| seen.get() >= goal).then_some(());
        wait_for("all live queries go on", is_seen).await.unwrap();
        cluster.equal_hash().await.unwrap();
    }
    wait_until_verified(cluster, binary).await;
}

async fn wait_until_verified(cluster: &Cluster, binary: &Path) {
    let line = "backup verify --from archive";
    wait_until("the archive is verified", async || {
        run(cluster, binary, line).await.status.success()
    })
    .await;
}

impl Load {
    /// Sends one command after the other, each to the next node, and repeats it until it succeeds.
    async fn write(&self, headers: &str) {
        let mut addresses = self.addresses.iter().cycle();
        for key in (0_u64..).take_while(|_| !self.is_done.get()) {
            let request =
                format!("POST /v1/call/c HTTP/1.0\r\n{headers}Idempotency-Key: {key}\r\n\r\n");
            let attempt = async || {
                let mut stream = TcpStream::connect(addresses.next()?).await.ok()?;
                let mut response = String::new();
                stream.write_all(request.as_bytes()).await.ok()?;
                stream.read_to_string(&mut response).await.ok()?;
                let (head, body) = response.split_once("\r\n\r\n")?;
                let status = head.split(' ').nth(1)?;
                assert!(["200", "429", "503", "504"].contains(&status), "{response}");
                // The body of an error is not a number, so the command is repeated.
                body.trim().parse().ok()
            };
            let response = wait_for("the command succeeds", attempt).await.unwrap();
            self.responses.borrow_mut().push(response);
        }
    }

    /// Follows the number on one node, and opens the stream again whenever it ends.
    async fn follow(&self, node: usize, headers: &str) {
        let open = async || {
            let stream = TcpStream::connect(self.addresses[node]).await.ok()?;
            Events::open(stream, "/v1/live/c", headers, "")
                .await
                .ok()
                .filter(|events| events.status == 200)
        };
        loop {
            let mut events = wait_for("the node serves live queries", open).await.unwrap();
            while let Ok(event) = events.next().await
                && let Value::Number(answer) = event.data
            {
                let answer = answer.as_u64().unwrap();
                let previous = self.seen[node].replace(answer);
                assert!(answer >= previous, "an answer has gone back");
            }
        }
    }
}
