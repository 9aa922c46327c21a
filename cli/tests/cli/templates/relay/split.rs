//! Splits a secure bank from one cluster into four, under load, while leaders and the command itself are killed.
//!
//! Each transfer debits one account, sends a message that credits another one, and sets a timer that pays a bonus. So
//! the final balances show whether each command, message and timer has taken effect exactly once.
//!
//! [`Shop`] is the client that sends the transfers. Meanwhile, it checks that the numbers of accounts in all partitions
//! add up.

mod copies;

use std::cell::{Cell, RefCell};
use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::{join_all, join3};
use quorate_guest::{Error, partition_of};
use quorate_tests::{Cluster, Process, Settings, succeed, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{ACCOUNTS, Bank, DEPOSIT, HEALTHY, account, build_module, settings};

/// The number of all accounts. Only the first [`ACCOUNTS`] have transfers.
const ROWS: u64 = 20_000;
const ROWS_PER_COMMAND: u64 = 500;
/// The numbers of partitions that the service has in turn.
const COUNTS: [u32; 3] = [1, 2, 4];
/// Time for one HTTP request.
const ATTEMPT_TIME: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Time for one stage of the test. Twelve nodes share the cores, and each compiles the module.
const STAGE_TIME_MAX: Duration = Duration::from_secs(900);
const SPLIT: &str = "--service bank service split --timeout 1m --max-pause 60s";

/// The bank of this test. `owned_by_key` tells a split to which partition a row or timer belongs. `summed` and
/// `adds_to` give each half of a split the number of its own accounts.
const MODULE: &str = r#"
use std::time::Duration;

use quorate_guest::prelude::*;

const BALANCES: Map<String, u64> = Map::new("balances").owned_by_key().adds_to("accounts", |_, _: &u64| 1);
const ACCOUNTS: Item<u64> = Item::new("accounts").summed();
const BONUSES: Timers<(String, u64)> = Timers::new("bonuses").owned_by_key();
const CREDITS: Outbox<Credit> = Outbox::new("self/credit").key("to");

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Credit {
    to: String,
    amount: u64,
}

pub struct Bank;

#[module(collections(BALANCES, ACCOUNTS))]
impl Bank {
    #[command]
    fn fill(cx: &mut Context<Self>, first: u64, count: u64, balance: u64) -> Result<()> {
        for number in first..first + count {
            BALANCES.insert(cx, &format!("account-{number}"), &balance)?;
        }
        ACCOUNTS.set(cx, &(first + count))
    }

    #[command(key = from)]
    fn transfer(cx: &mut Context<Self>, from: String, to: String, amount: u64, id: u64) -> Result<()> {
        let rest = Self::balance(cx, from.clone())? - amount;
        BALANCES.insert(cx, &from, &rest)?;
        let due = cx.time().after(Duration::from_secs(3));
        BONUSES.set(cx, &(from, id), due);
        CREDITS.send(cx, &Credit { to, amount })?;
        Ok(())
    }

    #[timer(BONUSES)]
    fn pay_bonus(cx: &mut Context<Self>, key: (String, u64)) -> Result<()> {
        Self::credit(cx, Credit { to: key.0, amount: 1 })
    }

    #[message(from = "self", key = to)]
    fn credit(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        let balance = Self::balance(cx, credit.to.clone())? + credit.amount;
        BALANCES.insert(cx, &credit.to, &balance)
    }

    #[refused(CREDITS)]
    fn lose(_cx: &mut Context<Self>, _credit: Credit) -> Result<()> {
        Ok(())
    }

    #[query(key = account)]
    fn balance(cx: &ReadContext, account: String) -> Result<u64> {
        Ok(BALANCES.get(cx, &account)?.expect("each account is in the partition of its name"))
    }

    #[query]
    fn accounts(cx: &ReadContext) -> Result<u64> {
        Ok(ACCOUNTS.get(cx)?.unwrap_or(0))
    }
}
"#;

/// Writes the services files for the operator and for the relay. `count` is the number of partitions in use.
fn list_clusters(bank: &Bank, count: u32) {
    let mut for_operator = format!("[services.bank]\ncount = {count}\n");
    let mut for_relay = format!("{for_operator}identity = 'relay'\n");
    for cluster in &bank.clusters {
        let table =
            format!("[[services.bank.partitions]]\nendpoints = {:?}\n", cluster.endpoints());
        for_operator += &format!("{table}identity = {:?}\n", cluster.keys().join("admin"));
        for_relay += &table;
    }
    fs::write(bank.directory.path().join("services.toml"), for_operator).unwrap();
    fs::write(bank.directory.path().join("relay.toml"), for_relay).unwrap();
}

/// Starts four clusters with identities of their own, of which only the first has the module and the accounts.
async fn start_bank() -> Bank {
    let directory = TempDir::new().unwrap();
    let module = build_module(Some(MODULE));
    let mut bank = Bank { directory, module, clusters: Vec::new(), relays: Vec::new() };
    for _ in 0..4 {
        let secure = Settings { secure: true, http: true, ..settings() };
        bank.clusters.push(Cluster::start_with(secure).await.unwrap());
    }
    list_clusters(&bank, 1);
    succeed(&mut bank.deployment(0));
    let run =
        |line: &str| succeed(&mut bank.command(&format!("--service bank {line} --timeout 1m")));
    run("access add relay --out relay");
    // The split itself must admit this client at the new partitions.
    run("access add shop --out shop --partition 1");
    for first in (0..ROWS).step_by(ROWS_PER_COMMAND as usize) {
        run(&format!("call fill first={first} count={ROWS_PER_COMMAND} balance={DEPOSIT}"));
    }
    let relay = Process::spawn(&mut bank.command("relay --services relay.toml"));
    bank.relays.push(relay);
    bank
}

/// A client over HTTP, which does not know how many partitions there are. It tries each number in turn.
struct Shop {
    /// The addresses of the nodes of each cluster.
    nodes: Vec<Vec<SocketAddr>>,
    token: String,
    /// The balances that the acknowledged transfers must lead to.
    balances: RefCell<[u64; ACCOUNTS]>,
    begun_transfers: Cell<u64>,
    /// The number of times that all partitions have answered, so that the total of their accounts could be checked.
    checked_sums: Cell<u64>,
    is_running: Cell<bool>,
}

struct Answer {
    status: u16,
    body: Value,
}

impl Shop {
    fn new(bank: &Bank) -> Self {
        let addresses = |cluster: &Cluster| {
            cluster.ids().into_iter().map(|id| cluster.http_address(id)).collect::<Vec<_>>()
        };
        let token = fs::read_to_string(bank.directory.path().join("shop/token")).unwrap();
        Self {
            nodes: bank.clusters.iter().map(addresses).collect(),
            token: token.trim().to_owned(),
            balances: RefCell::new([DEPOSIT; ACCOUNTS]),
            begun_transfers: Cell::new(0),
            checked_sums: Cell::new(0),
            is_running: Cell::new(true),
        }
    }

    /// Sends one request to a random node of a partition. Returns `None` if it does not answer.
    async fn post(
        &self,
        partition: u32,
        path: &str,
        headers: &str,
        body: &Value,
    ) -> Option<Answer> {
        let nodes = &self.nodes[partition as usize - 1];
        let address = nodes[fastrand::usize(..nodes.len())];
        let body = body.to_string();
        let request = format!(
            "POST {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {}\r\n{headers}\
             Content-Length: {}\r\n\r\n{body}",
            self.token,
            body.len()
        );
        let mut response = String::new();
        let exchange = async {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(request.as_bytes()).await?;
            stream.read_to_string(&mut response).await
        };
        timeout(ATTEMPT_TIME, exchange).await.ok()?.ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some(Answer { status, body: serde_json::from_str(body).ok()? })
    }

    /// Repeats a call until the partition of `key` has accepted it. Returns the reply.
    ///
    /// Each attempt guesses the number of partitions, and names its guess in the header `Quorate-Place`. A cluster
    /// refuses a wrong guess.
    async fn send(&self, key: &str, path: &str, headers: &str, body: &Value) -> Value {
        let deadline = Instant::now() + STAGE_TIME_MAX;
        loop {
            for count in COUNTS {
                let partition = partition_of(key, count);
                let headers = format!("{headers}Quorate-Place: {partition} of {count}\r\n");
                let Some(answer) = self.post(partition, path, &headers, body).await else {
                    continue;
                };
                match answer.status {
                    200 => return answer.body,
                    // The module may refuse a call only because another partition has its key. Any other status is a
                    // wrong guess or a temporary failure, unless it is an internal error.
                    422 => assert_eq!(answer.body["code"], Error::WRONG_PARTITION),
                    status => assert_ne!(status, 500, "{}", answer.body),
                }
            }
            assert!(Instant::now() < deadline, "no partition accepts {path} {body}");
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn transfer_until_stopped(&self, seed: u64) {
        let mut random = fastrand::Rng::with_seed(seed);
        while self.is_running.get() {
            let id = self.begun_transfers.get();
            self.begun_transfers.set(id + 1);
            let from = random.usize(..ACCOUNTS);
            let to = random.usize(..ACCOUNTS);
            // The amount must not be smaller than the bonus below, which is subtracted from it.
            let amount = random.u64(2..100);
            let body =
                json!({ "from": account(from), "to": account(to), "amount": amount, "id": id });
            let idempotency_key = format!("Idempotency-Key: transfer-{id}\r\n");
            self.send(&account(from), "/v1/call/transfer", &idempotency_key, &body).await;
            // The timer of the transfer pays this to the sender.
            let bonus = 1;
            self.balances.borrow_mut()[from] -= amount - bonus;
            self.balances.borrow_mut()[to] += amount;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the number of accounts, if each of `count` partitions answers.
    async fn count_accounts(&self, count: u32) -> Option<u64> {
        let mut sum = 0;
        for partition in 1..=count {
            let place = format!("Quorate-Place: {partition} of {count}\r\n");
            let answer = self.post(partition, "/v1/query", &place, &json!("accounts")).await?;
            if answer.status != 200 {
                return None;
            }
            sum += answer.body.as_u64().unwrap();
        }
        Some(sum)
    }

    async fn check_sums_until_stopped(&self) {
        while self.is_running.get() {
            for count in COUNTS {
                if let Some(sum) = self.count_accounts(count).await {
                    assert_eq!(sum, ROWS, "the sum over {count} partitions");
                    self.checked_sums.set(self.checked_sums.get() + 1);
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn read_balances(&self) -> Vec<u64> {
        let mut balances = Vec::new();
        for name in (0..ACCOUNTS).map(account) {
            let answer =
                self.send(&name, "/v1/query/balance", "", &json!({ "account": name })).await;
            balances.push(answer.as_u64().unwrap());
        }
        balances
    }
}

/// Returns the JSON of `/v1/split` as the first node of a cluster has it, or null if that node does not answer.
async fn split_status(cluster: &Cluster) -> Value {
    match cluster.get(cluster.ids()[0], "/v1/split?stale=true").await {
        Ok((_, json)) => serde_json::from_str(&json).unwrap_or_default(),
        Err(_) => Value::Null,
    }
}

/// Returns true if the cluster with this status has reached the freeze of its split `number`, or is already past it.
/// Split 1 leads to two partitions, and split 2 to four. During the freeze, commands wait for the last copying.
fn has_frozen_for(status: &Value, number: usize) -> bool {
    let completed_splits = status["past"].as_array().map_or(0, Vec::len);
    let is_frozen =
        matches!(status["split"]["phase"].as_str(), Some("frozen" | "sealed" | "ready"));
    completed_splits >= number || (completed_splits + 1 == number && is_frozen)
}

/// Runs a command line until the status of partition 1 meets `condition`. Starts it again whenever it ends before that.
async fn run_until(bank: &Bank, line: &str, condition: impl Fn(&Value) -> bool) -> Process {
    let deadline = Instant::now() + STAGE_TIME_MAX;
    let mut command = Process::spawn(&mut bank.command(line));
    while !condition(&split_status(&bank.clusters[0]).await) {
        assert!(Instant::now() < deadline, "`{line}` makes no progress");
        if command.try_wait().unwrap().is_some() {
            command = Process::spawn(&mut bank.command(line));
        }
        sleep(RETRY_PAUSE).await;
    }
    command
}

/// Waits until the running `command` has finished the split. Starts it again whenever it fails.
async fn finish_split(bank: &Bank, mut command: Process) {
    let deadline = Instant::now() + STAGE_TIME_MAX;
    loop {
        assert!(Instant::now() < deadline, "the split does not end");
        match command.try_wait().unwrap() {
            Some(status) if status.success() => return,
            Some(_) => command = Process::spawn(&mut bank.command(SPLIT)),
            None => sleep(RETRY_PAUSE).await,
        }
    }
}

async fn kill_and_restart_leader(cluster: &mut Cluster) {
    let leader = cluster.wait_for_leader().await.unwrap();
    cluster.kill_node(leader).unwrap();
    cluster.wait_for_new_leader(leader).await.unwrap();
    cluster.restart_node(leader).unwrap();
    cluster.wait_until_ready(leader).await.unwrap();
}

/// Splits the bank twice, and kills leaders and the CLI at several stages. Then stops the load of `shop`.
///
/// [`run_until`] returns the running CLI process, and dropping that kills it.
async fn split_with_faults(bank: &mut Bank, shop: &Shop) {
    // During the copy: kill the command, and then the leaders of the source and the target. With --prepare, the command
    // cannot get beyond the copy.
    let prepare = format!("{SPLIT} --prepare");
    let has_copied =
        |status: &Value, keys: u64| status["split"]["copied-keys"].as_u64() > Some(keys);
    drop(run_until(bank, &prepare, |status| has_copied(status, 0)).await);
    let command = run_until(bank, &prepare, |status| has_copied(status, ROWS / 10)).await;
    kill_and_restart_leader(&mut bank.clusters[0]).await;
    kill_and_restart_leader(&mut bank.clusters[1]).await;
    drop(command);

    // During the first freeze: kill the command, and then the leader of the source.
    drop(run_until(bank, SPLIT, |status| has_frozen_for(status, 1)).await);
    kill_and_restart_leader(&mut bank.clusters[0]).await;

    // During the second freeze: kill the leader of a target, while the command goes on.
    let command = run_until(bank, SPLIT, |status| has_frozen_for(status, 2)).await;
    kill_and_restart_leader(&mut bank.clusters[3]).await;
    finish_split(bank, command).await;

    // The service must still work after both splits.
    let goal = shop.begun_transfers.get() + 100;
    wait_until("the transfers go on", async || shop.begun_transfers.get() >= goal).await;
    shop.is_running.set(false);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn one_cluster_becomes_four_while_leaders_and_the_command_are_killed() {
    let mut bank = start_bank().await;
    let shop = Shop::new(&bank);
    // Back up the service during the splits, and verify the archives at the end.
    let _backup =
        Process::spawn(&mut bank.command("--service bank backup run --to archives/{name}"));

    let transfers = join_all((0..4).map(|seed| shop.transfer_until_stopped(seed)));
    let sums = Box::pin(shop.check_sums_until_stopped());
    join3(transfers, sums, Box::pin(split_with_faults(&mut bank, &shop))).await;
    println!("{} transfers, {} sums", shop.begun_transfers.get(), shop.checked_sums.get());
    assert!(shop.checked_sums.get() > 0);

    // The relay has followed both doublings without a restart.
    let expected = shop.balances.take();
    wait_until("all messages and bonuses arrive", async || shop.read_balances().await == expected)
        .await;
    wait_until("all accounts are there", async || shop.count_accounts(4).await == Some(ROWS)).await;

    // Clients of release 0.1.3 do not say which partition they expect. After a split, they are refused.
    let answer = shop.post(1, "/v1/query", "", &json!("accounts")).await.unwrap();
    // 412 is the HTTP status of the error `wrong-place`.
    assert_eq!(answer.status, 412);
    let output = bank.clusters[0].quorate(&["query", "\"accounts\""]).unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("error[wrong-place]"), "{output:?}");

    // With the same services file, the service is healthy, and the nodes of each cluster have the same data.
    bank.wait_for_list(HEALTHY, "4 of 4").await;
    for cluster in &bank.clusters {
        cluster.equal_hash().await.unwrap();
    }
    succeed(&mut bank.command("--service bank backup verify --from archives/{name}"));
    // A timer or a message that was doubled would have arrived by now.
    assert_eq!(shop.read_balances().await, expected);
}
