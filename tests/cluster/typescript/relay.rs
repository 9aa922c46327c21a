//! Runs `quorate relay` between two partitions of the TypeScript template `partitioned`, which is a bank.
//!
//! A transfer to the other partition debits the sender at once, and leaves a message in an outbox. The relay
//! carries that message across. The final balances show whether each message has arrived exactly once.

use std::process::Stdio;

use futures::future::join_all;
use quorate_client::Client;
use quorate_tests::{DEADLINE, Process, free_ports, wait_until};
use serde_json::{Value, json};

use super::project::{Project, succeeded};

/// The initial balance of both accounts.
const DEPOSIT: u64 = 1_000_000;

/// A cluster of `quorate dev` with one node, and the one account that it holds.
struct Partition {
    _dev: Process,
    endpoint: String,
    client: Client,
    account: &'static str,
}

impl Partition {
    async fn start(project: &Project, module: &str, account: &'static str) -> Self {
        let port = free_ports().to_string();
        let mut dev = project.quorate(&["dev", "--nodes", "1", "--client-port", &port]);
        dev.args(["--module", module]).env("TMPDIR", project.path("")).stdin(Stdio::null());
        let (dev, mut lines) = Process::with_output(&mut dev);
        assert!(lines.any(|line| line.unwrap() == "ready"));
        // Keep reading the output, so that the process never blocks on its pipe.
        std::thread::spawn(move || lines.count());
        let endpoint = format!("tcp://127.0.0.1:{port}");
        let builder = Client::builder([endpoint.clone()]).call_timeout(DEADLINE);
        Self { _dev: dev, endpoint, client: builder.connect().await.unwrap(), account }
    }

    async fn call(&self, command: Value) {
        self.client.call_bytes(command.to_string().into_bytes()).await.unwrap();
    }

    async fn query(&self, query: Value) -> Value {
        let answered = self.client.query_bytes(query.to_string().into_bytes()).await.unwrap();
        serde_json::from_slice(&answered.answer).unwrap()
    }

    /// Makes `count` transfers, of the amounts 1 to `count`. Returns their sum.
    async fn transfer(&self, to: &str, count: u64) -> u64 {
        let transfer = |amount| {
            self.call(json!({ "transfer": { "from": self.account, "to": to, "amount": amount } }))
        };
        join_all((1..=count).map(transfer)).await;
        (1..=count).sum()
    }

    /// Waits until the outbox of this partition is empty.
    async fn wait_until_sent(&self) {
        let is_empty = async || {
            let outbox = self.query(json!({ "quorate.outbox": null })).await;
            // The outbox has a *pair* for each partition to which it sends.
            outbox["pairs"].as_array().unwrap().iter().all(|pair| pair["waiting"] == 0)
        };
        wait_until("no message waits", is_empty).await;
    }

    async fn balance(&self) -> Value {
        self.query(json!({ "balance": { "account": self.account } })).await
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn each_message_arrives_once_although_the_relay_is_killed() {
    let project = Project::of_template("partitioned");
    let module = project.build();
    // The hash of an account's name decides its partition: `alice` belongs to partition 1 of 2, and `carol` to 2.
    let alice = Partition::start(&project, &module, "alice").await;
    let carol = Partition::start(&project, &module, "carol").await;

    // Make the two clusters a service: list them in `services.toml`, and deploy to the service, which tells each
    // cluster its partition. Then open an account in each.
    let table = |partition: &Partition| {
        format!("[[services.bank.partitions]]\nendpoints = ['{}']\n", partition.endpoint)
    };
    project.write("services.toml", &[&alice, &carol].map(table).concat());
    let bank = |arguments: &[&str]| {
        succeeded(project.quorate(&["--service", "bank", "--timeout", "90s"]).args(arguments))
    };
    bank(&["module", "deploy", &module]);
    for partition in [&alice, &carol] {
        let account = partition.account;
        partition.call(json!({ "open": { "account": account } })).await;
        partition.call(json!({ "deposit": { "account": account, "amount": DEPOSIT } })).await;
    }

    // No relay runs yet, so these messages wait, and later travel in batches.
    let mut to_carol = alice.transfer("carol", 100).await;
    let mut to_alice = carol.transfer("alice", 20).await;
    // Send money to a name that belongs to Carol's partition, but has no account. The money must come back.
    let mut names = ["bob", "dave", "erin", "frank"].into_iter();
    let nobody = names.find(|name| quorate_guest::partition_of(name, 2) == 2).unwrap();
    alice.transfer(nobody, 10).await;

    // Start a relay, and kill it while it has work.
    let relay = Process::spawn(&mut project.quorate(&["relay"]));
    wait_until("the first money arrives", async || carol.balance().await != DEPOSIT - to_alice)
        .await;
    to_carol += alice.transfer("carol", 30).await;
    drop(relay);

    // A second relay delivers the rest.
    to_alice += carol.transfer("alice", 30).await;
    let _relay = Process::spawn(&mut project.quorate(&["relay"]));
    alice.wait_until_sent().await;
    // This message travels alone.
    to_carol += alice.transfer("carol", 1).await;
    alice.wait_until_sent().await;
    carol.wait_until_sent().await;

    assert_eq!(alice.balance().await, DEPOSIT - to_carol + to_alice);
    assert_eq!(carol.balance().await, DEPOSIT + to_carol - to_alice);
}
