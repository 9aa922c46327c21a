//! Splits the secure bank from one cluster into four, and restores it to a moment in each phase, beside the original.
//!
//! A single client sends a fixed series of transfers during the split. So a copy must have the balances after some first
//! transfers: those that were acknowledged before its moment, and at most one more.
//!
//! The copies keep the list of clients, so the original would accept each command that a copy sends there.

use std::cell::RefCell;
use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join;
use quorate_backup::time;
use quorate_core::entry::{Entry, Operation};
use quorate_core::split::SplitOperation;
use quorate_operator::Identities;
use quorate_storage::log::EntryKind;
use quorate_storage::segment::Segment;
use quorate_tests::{Cluster, Process, Settings, succeed, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use super::super::{ACCOUNTS, Bank, DEPOSIT, HEALTHY, account, build_module, settings};
use super::{MODULE, RETRY_PAUSE, SPLIT, Shop, finish_split};

const ROWS: u64 = 2000;
/// Transfers between all accounts with the generated client, which knows only the first partition. The module has the
/// name of the test's crate.
const CLIENT: &str = r#"
import sys
from bank import Counter as Bank

bank = Bank(sys.argv[1], token=open("shop/token").read().strip())
for number in range(16):
    to = f"account-{(number + 1) % 16}"
    bank.transfer(from_=f"account-{number}", to=to, amount=5, id=1_000_000 + number)
"#;

/// The moment directly after the first operation of a kind.
struct Moment {
    /// The number of partitions before the doubling.
    count: u32,
    /// The cluster that has applied the operation, from 1.
    cluster: usize,
    action: &'static str,
    /// The number of partitions of the copy.
    partitions: usize,
    /// The way in which the restore ends the split, as the JSON of `service restore` names it.
    ending: Option<&'static str>,
}

const fn after(
    count: u32,
    cluster: usize,
    action: &'static str,
    partitions: usize,
    ending: Option<&'static str>,
) -> Moment {
    Moment { count, cluster, action, partitions, ending }
}

const MOMENTS: [Moment; 12] = [
    after(1, 1, "step", 1, Some("undo")),
    after(1, 1, "freeze", 1, Some("undo")),
    after(1, 2, "ready", 1, Some("undo")),
    after(1, 1, "switch", 2, Some("switch")),
    after(1, 2, "switch", 2, None),
    after(2, 2, "step", 2, Some("undo")),
    after(2, 2, "freeze", 2, Some("undo")),
    after(2, 2, "seal", 2, Some("undo")),
    after(2, 4, "ready", 2, Some("undo")),
    after(2, 1, "switch", 4, Some("switch")),
    after(2, 2, "switch", 4, Some("switch")),
    after(2, 4, "switch", 4, None),
];

/// The time of a transfer's acknowledgement, and the balances once its message and its timer have taken effect.
struct Acknowledged {
    time_us: u64,
    balances: Vec<u64>,
}

fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64
}

fn secure_node() -> Settings {
    Settings { nodes: 1, secure: true, http: true, ..settings() }
}

fn url_of(cluster: &Cluster) -> String {
    format!("http://{}", cluster.http_address(cluster.ids()[0]))
}

fn run(bank: &Bank, line: &str) -> String {
    succeed(&mut bank.command(&format!("--service bank --timeout 1m {line}")))
}

fn list_clusters(bank: &Bank) {
    let table = |cluster: &Cluster| {
        format!(
            "[[services.bank.partitions]]\nendpoints = {:?}\nhttp = [{:?}]\nidentity = {:?}\n",
            cluster.endpoints(),
            url_of(cluster),
            cluster.keys().join("admin")
        )
    };
    let tables: String = bank.clusters.iter().map(table).collect();
    let text = format!("[services.bank]\ncount = 1\n{tables}");
    fs::write(bank.directory.path().join("services.toml"), text).unwrap();
}

fn admit_and_start_relay(bank: &mut Bank) {
    run(bank, "access add relay --out relay --reuse-name");
    bank.relays.push(Process::spawn(&mut bank.command("relay --identity relay")));
}

/// Returns a client of `bank`. It also guesses more partitions than a copy has, and these guesses need an address.
fn shop_of(bank: &Bank) -> Shop {
    let mut shop = Shop::new(bank);
    shop.nodes.resize(4, shop.nodes[0].clone());
    shop
}

/// Starts the bank on one cluster, with three spares. Also returns the process of its backup.
async fn start_original() -> (Bank, Process) {
    let directory = TempDir::new().unwrap();
    let module = build_module(Some(MODULE));
    let mut bank = Bank { directory, module, clusters: Vec::new(), relays: Vec::new() };
    bank.clusters.push(Cluster::start_with(secure_node()).await.unwrap());
    list_clusters(&bank);
    succeed(&mut bank.deployment(0));
    run(&bank, "access add shop --out shop");
    for first in (0..ROWS).step_by(500) {
        run(&bank, &format!("call fill first={first} count=500 balance={DEPOSIT}"));
    }
    for _ in 0..3 {
        bank.clusters.push(Cluster::start_with(secure_node()).await.unwrap());
    }
    list_clusters(&bank);
    admit_and_start_relay(&mut bank);

    let backup = "--service bank backup run --to archives/{name} --interval 100ms";
    let backup = Process::spawn(&mut bank.command(backup));
    for name in ["bank", "bank-2", "bank-3", "bank-4"] {
        let mut verify = bank.command(&format!("backup verify --from archives/{name}"));
        wait_until("the archive has a snapshot", async || {
            verify.output().unwrap().status.success()
        })
        .await;
    }
    (bank, backup)
}

/// Splits the bank under load. The first item of the result has the balances before any transfer.
async fn split_during_transfers(bank: &Bank, shop: &Shop) -> Vec<Acknowledged> {
    let history =
        RefCell::new(vec![Acknowledged { time_us: 0, balances: vec![DEPOSIT; ACCOUNTS] }]);
    let transfers = async {
        while shop.is_running.get() {
            let id = history.borrow().len();
            let from = id % ACCOUNTS;
            let to = (7 * id + 1) % ACCOUNTS;
            let amount = 2 + id as u64 % 50;
            let body =
                json!({ "from": account(from), "to": account(to), "amount": amount, "id": id });
            let idempotency_key = format!("Idempotency-Key: transfer-{id}\r\n");
            shop.send(&account(from), "/v1/call/transfer", &idempotency_key, &body).await;
            let mut balances = history.borrow()[id - 1].balances.clone();
            let bonus = 1;
            balances[from] -= amount - bonus;
            balances[to] += amount;
            history.borrow_mut().push(Acknowledged { time_us: now_us(), balances });
            sleep(RETRY_PAUSE).await;
        }
    };
    let split = async {
        finish_split(bank, Process::spawn(&mut bank.command(SPLIT))).await;
        shop.is_running.set(false);
    };
    join(transfers, split).await;
    history.into_inner()
}

/// Returns the operations of splits in the log of a cluster, each with its time.
async fn split_operations(cluster: &Cluster) -> Vec<(u64, SplitOperation)> {
    let id = cluster.ids()[0];
    let identity = Identities::default().read(Some(&cluster.keys().join("admin"))).unwrap();
    let operator = quorate_operator::Cluster::new(cluster.endpoints(), Duration::from_secs(60));
    let operator = operator.with_identity(identity);
    let node = operator.node(&cluster.admin_address(id).to_string(), operator.deadline());
    let cluster_id = node.status().await.unwrap().cluster_id.unwrap();

    let mut operations = Vec::new();
    let mut next = 1;
    loop {
        let bytes = node.log(&cluster_id, next).await.unwrap();
        if bytes.is_empty() {
            return operations;
        }
        let segment = Segment::decode(&bytes).unwrap();
        next = segment.last() + 1;
        for committed in
            segment.entries.iter().filter(|committed| committed.entry.kind == EntryKind::Normal)
        {
            let mut entry = Entry::decode(&committed.entry.content).unwrap();
            if let Some(Operation::Split(operation)) = entry.operations.pop() {
                operations.push((entry.time_us, operation));
            }
        }
    }
}

impl Moment {
    async fn time_us(&self, original: &Bank) -> u64 {
        let mut ids = Vec::new();
        for (_, operation) in split_operations(&original.clusters[0]).await {
            if operation.action.name() == "switch" {
                ids.push(operation.id);
            }
        }
        ids.dedup();
        let id = ids[self.count.ilog2() as usize];
        let operations = split_operations(&original.clusters[self.cluster - 1]).await;
        let is_wanted = |operation: &SplitOperation| {
            operation.id == id && operation.action.name() == self.action
        };
        operations.iter().find(|(_, operation)| is_wanted(operation)).unwrap().0
    }
}

/// Restores the service to a moment, and starts it with new identities and addresses.
async fn start_copy(original: &Bank, moment: &Moment, time_us: u64) -> Bank {
    let directory = TempDir::new().unwrap();
    let home = directory.path();
    let names = ["bank", "bank-2", "bank-3", "bank-4"];
    for name in names {
        let config = format!("[node]\ndata-dir = {:?}\n", home.join(name).join("node-1"));
        fs::write(home.join(format!("{name}.toml")), config).unwrap();
    }
    let restore = format!(
        "service restore --from archives/{{name}} --at {} --config {}/{{name}}.toml --with-access --yes -o json",
        time::show(time_us),
        home.display()
    );
    let output: Value = serde_json::from_str(&succeed(&mut original.command(&restore))).unwrap();
    assert_eq!(output["services"][0]["partitions"], moment.partitions);
    assert_eq!(output["services"][0]["unfinished-split"], json!(moment.ending));

    let mut clusters = Vec::new();
    for name in &names[..moment.partitions] {
        let settings = Settings { data: Some(home.join(name)), ..secure_node() };
        clusters.push(Cluster::start_with(settings).await.unwrap());
    }
    fs::create_dir(home.join("shop")).unwrap();
    for file in ["shop/token", "bank.py"] {
        fs::copy(original.directory.path().join(file), home.join(file)).unwrap();
    }
    let mut copy =
        Bank { directory, module: original.module.clone(), clusters, relays: Vec::new() };
    list_clusters(&copy);
    run(&copy, "access revoke relay --yes");
    admit_and_start_relay(&mut copy);
    copy
}

fn generated_client(bank: &Bank) -> Command {
    let mut command = Command::new("python3");
    command.args(["-c", CLIENT, &url_of(&bank.clusters[0])]).current_dir(bank.directory.path());
    command
}

/// Checks that a copy has the balances of one of the `candidates`, and that it takes commands and a deployment.
async fn check_copy(copy: &Bank, candidates: &[Acknowledged]) {
    let shop = shop_of(copy);
    let mut balances = Vec::new();
    wait_until("the messages and bonuses of the copy arrive", async || {
        balances = shop.read_balances().await;
        candidates.iter().any(|candidate| candidate.balances == balances)
    })
    .await;
    assert_eq!(shop.count_accounts(copy.clusters.len() as u32).await, Some(ROWS));

    if copy.clusters.len() > 1 {
        let refused = generated_client(copy).output().unwrap();
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(error.contains("quorate service announce"), "{error}");
        copy.wait_for_list(HEALTHY, "it gives clients no address for partition 2").await;
        run(copy, "service announce --yes");
    }
    succeed(&mut generated_client(copy));
    // Each account has sent and received the same amount, and gets a bonus.
    let expected: Vec<u64> = balances.iter().map(|balance| balance + 1).collect();
    wait_until("the new transfers arrive", async || shop.read_balances().await == expected).await;
    succeed(&mut copy.deployment(1));
    copy.wait_for_list(HEALTHY, "healthy").await;
}

fn export(bank: &Bank) -> Vec<String> {
    (1..=4).map(|partition| run(bank, &format!("--partition {partition} data export"))).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn copy_from_each_phase_of_a_split_serves_beside_the_original() {
    let (original, _backup) = start_original().await;
    run(&original, "generate py --module bank.wasm --out bank.py");
    let shop = shop_of(&original);
    let history = split_during_transfers(&original, &shop).await;
    let last = &history[history.len() - 1].balances;
    wait_until("all messages and bonuses arrive", async || shop.read_balances().await == *last)
        .await;
    let last_moment = time::show(MOMENTS[MOMENTS.len() - 1].time_us(&original).await);
    let mut check =
        original.command(&format!("service restore --from archives/{{name}} --at {last_moment}"));
    wait_until("the archives have all moments", async || check.output().unwrap().status.success())
        .await;
    let before = export(&original);

    for moment in &MOMENTS {
        let time_us = moment.time_us(&original).await;
        let acknowledged =
            history.iter().rposition(|transfer| transfer.time_us <= time_us).unwrap();
        let Moment { count, cluster, action, .. } = moment;
        println!("doubling of {count}, `{action}` at cluster {cluster}: {acknowledged} transfers");
        let copy = start_copy(&original, moment, time_us).await;
        check_copy(&copy, &history[acknowledged..history.len().min(acknowledged + 2)]).await;
    }
    assert!(export(&original) == before, "the original has changed");
    original.wait_for_list(HEALTHY, "4 of 4").await;
}
