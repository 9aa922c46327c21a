//! `partitions`: measures what a second partition gains, and what messages between partitions cost.
//!
//! A *partition* is one of several clusters that divide the data of a service. A message waits in the *outbox* of its
//! partition until the relay carries it to the other one.
//!
//! The module is the template `partitioned`, a bank, with one more command that only burns CPU time. The first table
//! compares the rate of that command on one and on two partitions. The second table has transfers from partition 1
//! to partition 2, whose messages `quorate relay` carries: their rate with a full outbox, and the delay of a single
//! one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use quorate_client::{Client, PartitionedClient};
use quorate_guest::partition_of;
use quorate_tests::{Cluster, Process, Settings, succeed};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{cluster, seconds};

/// Replaces the first line of the template's `impl` block, to add the command `compute`.
const BUSY_COMMAND: &str = "impl Bank {
    #[command(key = account)]
    fn compute(_: &mut Context<Self>, account: String) -> Result<u64> {
        let step = |sum: u64, n: u64| (sum ^ n).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(5);
        Ok((0..500_000).fold(account.len() as u64, step))
    }
";
/// Commands in flight for each partition.
const IN_FLIGHT: u64 = 64;
const ROUNDS: usize = 3;
/// Number of messages that are sent one at a time, to measure the delay.
const LONE_MESSAGES: u64 = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Length of each round of commands
    #[arg(long, default_value = "5", value_parser = seconds)]
    seconds: Duration,
    /// Number of messages that wait when the relay starts
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(1000..=100_000))]
    messages: u64,
}

/// A running bank, with a cluster for each partition.
struct Service {
    quorate: PathBuf,
    /// The working directory of the CLI. Its `services.toml` lists the partitions.
    directory: TempDir,
    client: PartitionedClient,
    /// An account in each partition.
    accounts: Vec<String>,
    _clusters: Vec<Cluster>,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let quorate = cluster::program(binary)?;
    let project = tempfile::tempdir()?;
    let module = build(&quorate, project.path())?;

    // One and two partitions, each with a single node.
    let nodes = 1;
    let one = Service::start(&quorate, &module, 1, nodes).await?;
    let two = Service::start(&quorate, &module, 2, nodes).await?;
    println!("commands/s that keep the apply thread busy\none partition     two   ratio");
    for _ in 0..ROUNDS {
        let single = one.compute(arguments.seconds).await?;
        let double = two.compute(arguments.seconds).await?;
        println!("{single:>13.0}{double:>8.0}{:>8.2}", double / single);
    }
    drop((one, two));

    println!("\nnodes in each partition   messages/s   lone message: median      p99");
    for nodes in [1, 3] {
        let service = Service::start(&quorate, &module, 2, nodes).await?;
        let (rate, _relay) = service.measure_relay(arguments.messages).await?;
        let [median, p99] = service.lone_messages().await?;
        println!("{nodes:>23}{rate:>13.0}{median:>20.1} ms{p99:>6.1} ms");
    }
    Ok(())
}

/// Returns the CLI with the arguments in `line`.
fn command(quorate: &Path, directory: &Path, line: &str) -> Command {
    let mut command = Command::new(quorate);
    command.args(line.split(' ')).current_dir(directory);
    command
}

/// Builds the module in a new project, and returns its file.
fn build(quorate: &Path, project: &Path) -> Result<PathBuf> {
    succeed(&mut command(quorate, project, "new . --template partitioned --name bank"));
    let source = project.join("src/lib.rs");
    fs::write(&source, fs::read_to_string(&source)?.replacen("impl Bank {", BUSY_COMMAND, 1))?;
    let built = succeed(&mut command(quorate, project, "module build -o json"));
    let built: Value = serde_json::from_str(&built)?;
    Ok(project.join(built["path"].as_str().context("the build names no file")?))
}

impl Service {
    /// Starts `count` partitions of `nodes` nodes each, deploys the module, and opens an account in each partition.
    async fn start(quorate: &Path, module: &Path, count: u32, nodes: u16) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut clusters = Vec::new();
        for _ in 0..count {
            let settings = Settings { nodes, ..cluster::settings(Some(quorate))? };
            clusters.push(Cluster::start_with(settings).await?);
        }
        let table = |cluster: &Cluster| {
            format!("[[services.bank.partitions]]\nendpoints = {:?}\n", cluster.endpoints())
        };
        let services: String = clusters.iter().map(table).collect();
        fs::write(directory.path().join("services.toml"), services)?;
        succeed(command(quorate, directory.path(), "--service bank module deploy").arg(module));

        let builders = clusters.iter().map(|cluster| Client::builder(cluster.endpoints()));
        let client = PartitionedClient::new(builders)?;
        client.connect().await?;
        // The name of an account is its partition key. Try names until one belongs to the partition.
        let account_in = |partition| {
            let mut names = (0..10_000).map(|number| format!("account-{number}"));
            names.find(|name| partition_of(name, count) == partition).context("no key fits")
        };
        let accounts = (1..=count).map(account_in).collect::<Result<_>>()?;
        let quorate = quorate.to_owned();
        let service = Self { quorate, directory, client, accounts, _clusters: clusters };

        for account in &service.accounts {
            service.call(account, json!({ "open": { "account": account } })).await?;
        }
        // The first account gets the money for all transfers.
        let account = &service.accounts[0];
        service
            .call(account, json!({ "deposit": { "account": account, "amount": 1_000_000 } }))
            .await?;
        Ok(service)
    }

    async fn call(&self, key: &str, command: Value) -> Result<()> {
        self.client.for_key(key).call_bytes(command.to_string().into_bytes()).await?;
        Ok(())
    }

    /// Sends the command `compute` for `time`. Returns the commands per second of all partitions together.
    async fn compute(&self, time: Duration) -> Result<f64> {
        let began = Instant::now();
        let send = async |account: &String| -> Result<u64> {
            let mut count = 0;
            while began.elapsed() < time {
                self.call(account, json!({ "compute": { "account": account } })).await?;
                count += 1;
            }
            Ok(count)
        };
        // `IN_FLIGHT` senders for each account, and so for each partition.
        let senders = (0..IN_FLIGHT).flat_map(|_| &self.accounts).map(&send);
        let count: u64 = try_join_all(senders).await?.iter().sum();
        Ok(count as f64 / began.elapsed().as_secs_f64())
    }

    /// Transfers 1 from partition 1 to partition 2, which takes one message.
    async fn transfer(&self) -> Result<()> {
        let from = &self.accounts[0];
        let to = &self.accounts[1];
        self.call(from, json!({ "transfer": { "from": from, "to": to, "amount": 1 } })).await
    }

    /// Returns the number of messages that have taken effect, which is the total of the money in partition 2.
    async fn received(&self) -> Result<u64> {
        let answer = self.client.partitions()[1].query_bytes(br#""total""#.to_vec()).await?;
        Ok(serde_json::from_slice(&answer.answer)?)
    }

    /// Fills the outbox, and then starts the relay. Returns its messages per second, startup included, and the running
    /// relay.
    async fn measure_relay(&self, messages: u64) -> Result<(f64, Process)> {
        let per_sender = messages / IN_FLIGHT;
        let send = async |_| -> Result<()> {
            for _ in 0..per_sender {
                self.transfer().await?;
            }
            Ok(())
        };
        try_join_all((0..IN_FLIGHT).map(&send)).await?;
        let sent = per_sender * IN_FLIGHT;

        let began = Instant::now();
        let relay = Process::spawn(&mut command(&self.quorate, self.directory.path(), "relay"));
        while self.received().await? < sent {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let rate = sent as f64 / began.elapsed().as_secs_f64();
        Ok((rate, relay))
    }

    /// Sends transfers one at a time, at random intervals. Returns the median and the 99th percentile of the
    /// milliseconds from sending the command until a query in partition 2 shows its effect.
    async fn lone_messages(&self) -> Result<[f64; 2]> {
        let before = self.received().await?;
        let mut delays = Vec::new();
        for number in 1..=LONE_MESSAGES {
            tokio::time::sleep(Duration::from_millis(fastrand::u64(100..400))).await;
            let began = Instant::now();
            self.transfer().await?;
            // Poll without a pause, which would add to the measured delay.
            while self.received().await? < before + number {}
            delays.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        delays.sort_by(f64::total_cmp);
        Ok([50, 99].map(|percent| delays[(delays.len() - 1) * percent / 100]))
    }
}
