//! Tests `quorate relay` under faults, with real processes.
//!
//! The template `partitioned` is a bank. A transfer to another partition debits the sender, and puts a message into
//! an outbox. A relay carries the message to the receiving partition, which credits the money or sends it back. A
//! *pair* is the sequence of messages from one partition to another. Most tests run four partitions of three nodes
//! each, and two relays.
//!
//! A message is addressed to a service and a partition: `self 2` is partition 2 of the sender's own service. Calls
//! whose names begin with `quorate.` are handled by the module's library.

mod restores;
mod split;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use futures::future::{join, join_all};
use quorate_client::{Client, PartitionedClient};
use quorate_guest::partition_of;
use quorate_tests::{
    Cluster, DEADLINE, Process, Settings, free_ports, succeed, wait_for, wait_until,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{CrateDir, quorate, succeeded};

const PARTITIONS: u32 = 4;
const ACCOUNTS: usize = 16;
/// The initial balance of each account.
const DEPOSIT: u64 = 1_000_000;
/// The exit codes of `service list`.
const HEALTHY: i32 = 0;
const UNHEALTHY: i32 = 5;

/// The service `bank`.
struct Bank {
    /// The working directory of the CLI, with `services.toml`.
    directory: TempDir,
    /// The code of the template.
    module: Vec<u8>,
    /// The cluster of partition 1 is at index 0.
    clusters: Vec<Cluster>,
    relays: Vec<Process>,
}

fn settings() -> Settings {
    // Twelve nodes share the cores, so the range of the election timeout is raised.
    let election_timeout = [Duration::from_secs(2), Duration::from_secs(4)];
    Settings { election_timeout, ..Settings::default() }
}

/// Builds the template, and returns its code. `source` replaces the template's `src/lib.rs`.
fn build_module(source: Option<&str>) -> Vec<u8> {
    let dir = CrateDir::create("partitioned");
    if let Some(source) = source {
        fs::write(dir.folder.join("src/lib.rs"), source).unwrap();
    }
    // Use the versions of this workspace, whose crates are in cargo's cache.
    let lock = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.lock");
    fs::copy(lock, dir.folder.join("Cargo.lock")).unwrap();
    let built = quorate(&dir.folder, &["module", "build", "--offline", "-o", "json"]);
    let built: Value = serde_json::from_str(&succeeded("module build", &built)).unwrap();
    fs::read(dir.folder.join(built["path"].as_str().unwrap())).unwrap()
}

impl Bank {
    /// Builds the module, but starts no process.
    fn without_clusters() -> Self {
        let directory = TempDir::new().unwrap();
        let module = build_module(None);
        Self { directory, module, clusters: Vec::new(), relays: Vec::new() }
    }

    /// Starts the clusters and the relays, and opens the accounts.
    async fn start() -> Self {
        let mut bank = Self::without_clusters();
        for _ in 0..PARTITIONS {
            bank.clusters.push(Cluster::start_with(settings()).await.unwrap());
        }
        bank.list_clusters_and_restart_relays();
        // Deploy version 0 of the module. `interrupt_deployment` deploys further versions.
        succeed(&mut bank.deployment(0));
        let client = bank.client().await;
        for account in (0..ACCOUNTS).map(account) {
            call(&client, &account, json!({ "open": { "account": account } })).await;
            let deposit = json!({ "deposit": { "account": account, "amount": DEPOSIT } });
            call(&client, &account, deposit).await;
        }
        bank
    }

    /// Writes `services.toml`, and replaces the relays with two new ones, which read it.
    fn list_clusters_and_restart_relays(&mut self) {
        let table = |cluster: &Cluster| {
            format!("[[services.bank.partitions]]\nendpoints = {:?}\n", cluster.endpoints())
        };
        let text: String = self.clusters.iter().map(table).collect();
        fs::write(self.directory.path().join("services.toml"), text).unwrap();
        self.relays = vec![self.start_relay(), self.start_relay()];
    }

    /// Returns a command line of the CLI that finds `services.toml`.
    fn command(&self, line: &str) -> Command {
        let mut command = quorate_tests::quorate();
        command.args(line.split(' ')).current_dir(self.directory.path());
        command
    }

    /// Starts a relay. Dropping the result kills it.
    fn start_relay(&self) -> Process {
        Process::spawn(&mut self.command("relay"))
    }

    /// Writes a version of the module to a file, and returns the command that deploys it to all partitions. The
    /// versions differ only in a custom section at the end, which gives each a different hash.
    fn deployment(&self, version: u8) -> Command {
        // The section's id and size, the name `v` with its length, and one byte of content.
        let custom_section = [0, 3, 1, b'v', version];
        let file = self.directory.path().join("bank.wasm");
        fs::write(file, [&self.module[..], &custom_section].concat()).unwrap();
        self.command("--service bank module deploy bank.wasm --timeout 10m --wait 10m")
    }

    /// Returns the number of different modules that are active.
    fn count_active_versions(&self) -> usize {
        let active = |cluster: &Cluster| {
            let list = succeed(&mut cluster.quorate_command(&["module", "list", "-o", "json"]));
            serde_json::from_str::<Value>(&list).unwrap()["active"].to_string()
        };
        self.clusters.iter().map(active).collect::<BTreeSet<_>>().len()
    }

    /// Kills a deployment once it has activated the module in one partition, so that the partitions run two versions.
    /// Tries again if the deployment has finished anyway. Returns the new version.
    async fn interrupt_deployment(&self) -> u8 {
        for version in 1..10 {
            let (deployment, lines) = Process::with_log(self.deployment(version));
            let wait_for_first_activation = move || {
                lines
                    .iter()
                    .inspect(|line| println!("{line}"))
                    .any(|line| line.contains("is active since"))
            };
            assert!(tokio::task::spawn_blocking(wait_for_first_activation).await.unwrap());
            // This kills the process.
            drop(deployment);
            if self.count_active_versions() == 2 {
                return version;
            }
        }
        panic!("each deployment was faster than the signal");
    }

    /// Connects a client to all partitions.
    async fn client(&self) -> PartitionedClient {
        let builder =
            |cluster: &Cluster| Client::builder(cluster.endpoints()).call_timeout(DEADLINE);
        let client = PartitionedClient::new(self.clusters.iter().map(builder)).unwrap();
        client.connect().await.unwrap();
        client
    }

    /// Waits until `service list` has this exit code and shows this text.
    async fn wait_for_list(&self, code: i32, text: &str) {
        let is_listed = async || {
            let output = self.command("service list").output().unwrap();
            let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            println!("{shown}");
            output.status.code() == Some(code) && shown.contains(text)
        };
        wait_until(&format!("`service list` says {text}"), is_listed).await;
    }
}

/// Returns the name of an account.
fn account(number: usize) -> String {
    format!("account-{number}")
}

/// Sends a command to the partition of `key`.
async fn call(client: &PartitionedClient, key: &str, command: Value) {
    client.for_key(key).call_bytes(command.to_string().into_bytes()).await.unwrap();
}

async fn query(client: &Client, query: Value) -> Value {
    let answer = client.query_bytes(query.to_string().into_bytes()).await.unwrap().answer;
    serde_json::from_slice(&answer).unwrap()
}

async fn transfer(client: &PartitionedClient, from: &str, to: &str, amount: u64) {
    call(client, from, json!({ "transfer": { "from": from, "to": to, "amount": amount } })).await;
}

async fn balance(client: &PartitionedClient, account: &str) -> u64 {
    let answer = query(client.for_key(account), json!({ "balance": { "account": account } }));
    answer.await.as_u64().unwrap()
}

/// Waits until the outboxes of all partitions are empty.
async fn wait_for_messages(client: &PartitionedClient) {
    for partition in client.partitions() {
        let is_empty = async || {
            let outbox = query(partition, json!({ "quorate.outbox": null })).await;
            outbox["pairs"].as_array().unwrap().iter().all(|pair| pair["waiting"] == 0)
        };
        wait_until("no message waits", is_empty).await;
    }
}

/// Random transfers, and the balances that they must lead to.
struct Load {
    balances: RefCell<[u64; ACCOUNTS]>,
    /// The number of acknowledged transfers.
    count: Cell<u64>,
    is_running: Cell<bool>,
}

impl Load {
    /// Sends one transfer after another between different partitions, until `is_running` is false.
    async fn run(&self, client: &PartitionedClient, seed: u64) {
        let mut random = fastrand::Rng::with_seed(seed);
        while self.is_running.get() {
            let from = random.usize(..ACCOUNTS);
            // A fifth of the receivers have no account, so their money must come back.
            let to = random.usize(..ACCOUNTS * 5 / 4);
            let partition = |number| partition_of(&account(number), PARTITIONS);
            if partition(from) == partition(to) {
                continue;
            }
            let amount = random.u64(1..100);
            transfer(client, &account(from), &account(to), amount).await;
            let receiver_exists = to < ACCOUNTS;
            if receiver_exists {
                self.balances.borrow_mut()[from] -= amount;
                self.balances.borrow_mut()[to] += amount;
            }
            self.count.set(self.count.get() + 1);
        }
    }

    /// Waits for 100 more transfers.
    async fn wait_for_progress(&self) {
        let goal = self.count.get() + 100;
        wait_until("the transfers go on", async || self.count.get() >= goal).await;
    }
}

/// Goes through the partitions twice. Each round replaces one of the two relays, and kills and restarts the leader of
/// one partition. The second pass runs after an interrupted deployment, with two versions. Stops the load at the end.
async fn cause_faults(bank: &mut Bank, load: &Load) {
    let mut version = 0;
    for round in 0..2 * PARTITIONS as usize {
        load.wait_for_progress().await;
        if round == PARTITIONS as usize {
            version = bank.interrupt_deployment().await;
        }
        // The assignment kills the old relay.
        bank.relays[round % 2] = bank.start_relay();
        let cluster = &mut bank.clusters[round % PARTITIONS as usize];
        let leader = cluster.wait_for_leader().await.unwrap();
        cluster.kill_node(leader).unwrap();
        load.wait_for_progress().await;
        cluster.restart_node(leader).unwrap();
        cluster.wait_until_ready(leader).await.unwrap();
    }

    // Repeating the interrupted deployment brings all partitions to one version.
    assert_eq!(bank.count_active_versions(), 2);
    let mut deployment = bank.deployment(version);
    tokio::task::spawn_blocking(move || succeed(&mut deployment)).await.unwrap();
    assert_eq!(bank.count_active_versions(), 1);
    load.wait_for_progress().await;
    load.is_running.set(false);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn money_outlives_killed_leaders_and_relays_and_an_interrupted_deployment() {
    let mut bank = Bank::start().await;
    let client = bank.client().await;

    // Four tasks send transfers during the faults.
    let balances = RefCell::new([DEPOSIT; ACCOUNTS]);
    let load = Load { balances, count: Cell::new(0), is_running: Cell::new(true) };
    let transfers = join_all((0..4).map(|seed| load.run(&client, seed)));
    join(transfers, Box::pin(cause_faults(&mut bank, &load))).await;

    // Once all messages have arrived, each transfer has taken effect exactly once.
    wait_for_messages(&client).await;
    println!("{} transfers", load.count.get());
    for (number, expected) in load.balances.take().into_iter().enumerate() {
        assert_eq!(balance(&client, &account(number)).await, expected, "account {number}");
    }
    bank.wait_for_list(HEALTHY, "healthy").await;
    for cluster in &bank.clusters {
        cluster.equal_hash().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn pairs_of_a_restored_partition_stop_and_say_why() {
    let mut bank = Bank::start().await;
    // One account in each of the partitions 1, 2 and 3. Partition 2 will be restored.
    let [first, restored, third] = [1, 2, 3].map(|partition| {
        (0..ACCOUNTS).map(account).find(|name| partition_of(name, PARTITIONS) == partition).unwrap()
    });
    let client = bank.client().await;
    let data = TempDir::new().unwrap();

    // In an exchange, partition 2 receives 100 and sends 1. The snapshot has only the first of two exchanges.
    let exchange = async |client: &PartitionedClient| {
        transfer(client, &first, &restored, 100).await;
        transfer(client, &restored, &third, 1).await;
        wait_for_messages(client).await;
    };
    exchange(&client).await;
    succeed(&mut bank.command("--service bank --partition 2 snapshot save old.snapshot"));
    exchange(&client).await;

    // Replace partition 2 with a cluster from the snapshot.
    let mut restore = bank.command("snapshot restore old.snapshot");
    succeed(restore.env("QUORATE_NODE__DATA_DIR", data.path().join("node-1")));
    let settings = Settings { nodes: 1, data: Some(data.path().to_owned()), ..settings() };
    bank.clusters[1] = Cluster::start_with(settings).await.unwrap();
    bank.list_clusters_and_restart_relays();

    // Partition 2 has forgotten the second exchange, so it disagrees with its peers about which messages were sent.
    // That stops two pairs, although no message waits: the one from 1 to 2, and the one from 2 to 3.
    for receiver in [2, 3] {
        bank.wait_for_list(UNHEALTHY, &format!("the messages to self {receiver} have stopped"))
            .await;
    }
    // Both the list and the status of the sender name the cause.
    bank.wait_for_list(UNHEALTHY, "restored").await;
    let status = succeed(&mut bank.clusters[0].quorate_command(&["cluster", "status"]));
    assert!(status.contains("the receiver was restored from an older backup"), "{status}");

    // The pair from 1 to 3 still works, while the 10 for partition 2 wait in the outbox.
    let client = bank.client().await;
    transfer(&client, &first, &restored, 10).await;
    transfer(&client, &first, &third, 1000).await;
    // `third` has received these 1000, and 1 from each of the two exchanges.
    let has_arrived = async || (balance(&client, &third).await == DEPOSIT + 1002).then_some(());
    wait_for("the other pairs go on", has_arrived).await.unwrap();
    // `restored` has only the first exchange, in which it received 100 and sent 1.
    assert_eq!(balance(&client, &restored).await, DEPOSIT + 99);

    // The operator resumes each stopped pair at its sender. Then the waiting 10 and a third exchange arrive. The
    // second exchange stays lost for partition 2.
    for (sender, partition) in [(&first, 2), (&restored, 3)] {
        let resume = json!({ "quorate.resume": { "service": "self", "partition": partition } });
        call(&client, sender, resume).await;
    }
    exchange(&client).await;
    assert_eq!(balance(&client, &restored).await, DEPOSIT + 99 + 10 + 99);
    assert_eq!(balance(&client, &third).await, DEPOSIT + 1003);
    bank.wait_for_list(HEALTHY, "healthy").await;
}

/// An earlier version of the bank, which has no outbox.
const WITHOUT_MESSAGES: &str = r#"
use quorate_guest::prelude::*;

const BALANCES: Map<String, u64> = Map::new("balances");
const TOTAL: Item<u64> = Item::new("total");

pub struct Bank;

#[module(collections(BALANCES, TOTAL))]
impl Bank {
    #[query]
    fn total(cx: &ReadContext) -> Result<u64> {
        Ok(TOTAL.get(cx)?.unwrap_or(0))
    }
}
"#;

/// Starts two secure partitions without relays, and writes [`WITHOUT_MESSAGES`] to `old.wasm`.
///
/// `services.toml` has the operator's identities, and `relay.toml` those of the relay, which do not exist yet.
async fn start_secure_partitions() -> Bank {
    let mut bank = Bank::without_clusters();
    let old_module = build_module(Some(WITHOUT_MESSAGES));
    fs::write(bank.directory.path().join("old.wasm"), old_module).unwrap();
    for _ in 0..2 {
        let settings = Settings { nodes: 1, secure: true, ..settings() };
        bank.clusters.push(Cluster::start_with(settings).await.unwrap());
    }
    for (file, identity) in [("services.toml", "keys/admin"), ("relay.toml", "relay")] {
        let table = |cluster: &Cluster| {
            let endpoints = cluster.endpoints();
            let identity = cluster.folder().join(identity);
            format!(
                "[[services.bank.partitions]]\nendpoints = {endpoints:?}\nidentity = {identity:?}\n"
            )
        };
        let text: String = bank.clusters.iter().map(table).collect();
        fs::write(bank.directory.path().join(file), text).unwrap();
    }
    bank
}

/// Returns whether the metrics of the relay at `address` have these gauges for the sending partitions 1 and 2. A gauge
/// is 1 for up, and 0 for down.
fn has_sender_gauges(address: &str, expected: [u8; 2]) -> bool {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut metrics = String::new();
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
    stream.read_to_string(&mut metrics).unwrap();
    (1..)
        .zip(expected)
        .all(|(number, up)| metrics.contains(&format!("from_partition=\"{number}\"}} {up}")))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn secure_partitions_need_the_relay_and_show_messages_that_a_rollback_strands() {
    let bank = start_secure_partitions().await;
    let run =
        |line: &str| succeed(&mut bank.command(&format!("--service bank {line} --timeout 5m")));

    // Give the relay an identity in each cluster. Deploy the old module first, so that a rollback returns to it.
    for (number, cluster) in (1..).zip(&bank.clusters) {
        let out = cluster.folder().join("relay");
        run(&format!("--partition {number} access add relay --out {}", out.display()));
        let deploy = ["module", "deploy", "old.wasm", "--break-clients", "--timeout", "5m"];
        succeed(cluster.quorate_command(&deploy).current_dir(bank.directory.path()));
    }
    succeed(bank.deployment(0).arg("--break-clients"));
    run("generate ts --out bank.ts");

    // alice is in partition 1, and carol in partition 2. No relay runs yet, so the message of the transfer waits.
    run("call open account=alice");
    run("call open account=carol");
    run("call deposit account=alice amount=9");
    run("call transfer from=alice to=carol amount=4");

    // The query `quorate.batch` reads waiting messages. No relay has told the sender the number of partitions yet, so
    // the message has no receiving partition. The query asks for such messages with `"partition":0`.
    let batch = r#"{"quorate.batch":{"service":"self","partition":0,"limit":1}}"#;
    let query = format!("--service bank --partition 1 query {batch}");
    // The operator's identity is refused, but the relay's identity may send this query.
    assert_eq!(bank.command(&query).output().unwrap().status.code(), Some(1));
    succeed(&mut bank.command(&format!("--services relay.toml {query}")));

    // After the rollback, the module has no outbox, so nobody can read the message. Both the list and the cluster's
    // status say so.
    run("--partition 1 module rollback");
    bank.wait_for_list(UNHEALTHY, "the active module has no outbox").await;
    let sender = &bank.clusters[0];
    // With `--via`, the CLI reaches the cluster only through the admin address of this node.
    let via = ["--via", &sender.admin_address(sender.ids()[0]).to_string(), "cluster", "status"];
    let status = succeed(&mut sender.quorate_command(&via));
    assert!(status.contains("the active module has no outbox"), "{status}");

    // A relay warns too, and its metrics show partition 1 as down.
    let address = format!("127.0.0.1:{}", free_ports());
    let relay = bank.command(&format!("relay --services relay.toml --listen {address}"));
    let (_relay, lines) = Process::with_log(relay);
    let warns =
        async || lines.try_iter().any(|line| line.contains("bank 1 of 2: messages wait, but"));
    wait_until("the relay warns", warns).await;
    wait_until("the relay has asked both", async || has_sender_gauges(&address, [0, 1])).await;

    // Once the module has its outbox again, the message arrives.
    succeed(bank.deployment(0).args(["--break-clients", "--yes"]));
    wait_until("the money arrives", async || run("query balance account=carol").trim() == "4")
        .await;
    assert!(has_sender_gauges(&address, [1, 1]));
}
