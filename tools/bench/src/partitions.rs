//! Partitions and the relay, with the template `partitioned` and one more command, which only computes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use quorate_client::{Client, PartitionedClient};
use quorate_guest::partition_of;
use quorate_tests::{Cluster, Process, Profile, Settings, quorate_binary, succeed};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{cluster, seconds};

const BUSY_COMMAND: &str = "impl Bank {
    #[command(key = account)]
    fn compute(_: &mut Context<Self>, account: String) -> Result<u64> {
        let step = |sum: u64, n: u64| (sum ^ n).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(5);
        Ok((0..500_000).fold(account.len() as u64, step))
    }
";
const IN_FLIGHT: u64 = 64;
const ROUNDS: usize = 3;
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

struct Service {
    quorate: PathBuf,
    directory: TempDir,
    client: PartitionedClient,
    /// An account in each partition.
    accounts: Vec<String>,
    _clusters: Vec<Cluster>,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let quorate =
        binary.map_or_else(|| quorate_binary(Profile::Release), |it| Ok(it.to_owned()))?;
    let project = tempfile::tempdir()?;
    let module = build(&quorate, project.path())?;

    let one = Service::start(&quorate, &module, 1, 1).await?;
    let two = Service::start(&quorate, &module, 2, 1).await?;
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
        let (rate, _relay) = service.carry(arguments.messages).await?;
        let [median, p99] = service.lone_messages().await?;
        println!("{nodes:>23}{rate:>13.0}{median:>20.1} ms{p99:>6.1} ms");
    }
    Ok(())
}

fn command(quorate: &Path, directory: &Path, line: &str) -> Command {
    let mut command = Command::new(quorate);
    command.args(line.split(' ')).current_dir(directory);
    command
}

fn build(quorate: &Path, project: &Path) -> Result<PathBuf> {
    succeed(&mut command(quorate, project, "new . --template partitioned --name bank"));
    let source = project.join("src/lib.rs");
    fs::write(&source, fs::read_to_string(&source)?.replacen("impl Bank {", BUSY_COMMAND, 1))?;
    let built = succeed(&mut command(quorate, project, "module build -o json"));
    let built: Value = serde_json::from_str(&built)?;
    Ok(project.join(built["path"].as_str().context("the build names no file")?))
}

impl Service {
    async fn start(quorate: &Path, module: &Path, count: u32, nodes: u16) -> Result<Self> {
        let (directory, mut clusters) = (tempfile::tempdir()?, Vec::new());
        for _ in 0..count {
            let settings = Settings { nodes, ..cluster::settings(Some(quorate)) };
            clusters.push(Cluster::start_with(settings).await?);
        }
        let table = |it: &Cluster| {
            format!("[[services.bank.partitions]]\nendpoints = {:?}\n", it.endpoints())
        };
        let services: String = clusters.iter().map(table).collect();
        fs::write(directory.path().join("services.toml"), services)?;
        succeed(command(quorate, directory.path(), "--service bank module deploy").arg(module));

        let client =
            PartitionedClient::new(clusters.iter().map(|it| Client::builder(it.endpoints())))?;
        client.connect().await?;
        let account = |partition| {
            let mut names = (0..10_000).map(|number| format!("account-{number}"));
            names.find(|name| partition_of(name, count) == partition).context("no key fits")
        };
        let accounts = (1..=count).map(account).collect::<Result<_>>()?;
        let quorate = quorate.to_owned();
        let service = Self { quorate, directory, client, accounts, _clusters: clusters };
        for account in &service.accounts {
            service.call(account, json!({ "open": { "account": account } })).await?;
        }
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

    /// Returns the commands per second of all partitions together.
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
        let senders = (0..IN_FLIGHT).flat_map(|_| &self.accounts).map(&send);
        let count: u64 = try_join_all(senders).await?.iter().sum();
        Ok(count as f64 / began.elapsed().as_secs_f64())
    }

    async fn transfer(&self) -> Result<()> {
        let (from, to) = (&self.accounts[0], &self.accounts[1]);
        self.call(from, json!({ "transfer": { "from": from, "to": to, "amount": 1 } })).await
    }

    /// Returns the number of messages that have taken effect.
    async fn received(&self) -> Result<u64> {
        let answer = self.client.partitions()[1].query_bytes(br#""total""#.to_vec()).await?;
        Ok(serde_json::from_slice(&answer.answer)?)
    }

    /// Fills the outbox, and starts the relay. Returns its messages per second, including the time of its start.
    async fn carry(&self, messages: u64) -> Result<(f64, Process)> {
        let each = messages / IN_FLIGHT;
        let send = async |_| -> Result<()> {
            for _ in 0..each {
                self.transfer().await?;
            }
            Ok(())
        };
        try_join_all((0..IN_FLIGHT).map(&send)).await?;
        let began = Instant::now();
        let relay = Process::spawn(&mut command(&self.quorate, self.directory.path(), "relay"));
        while self.received().await? < each * IN_FLIGHT {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(((each * IN_FLIGHT) as f64 / began.elapsed().as_secs_f64(), relay))
    }

    /// Returns the median and the 99th percentile in ms, from sending a command until a query shows its message.
    async fn lone_messages(&self) -> Result<[f64; 2]> {
        let (before, mut delays) = (self.received().await?, Vec::new());
        for number in 1..=LONE_MESSAGES {
            tokio::time::sleep(Duration::from_millis(fastrand::u64(100..400))).await;
            let began = Instant::now();
            self.transfer().await?;
            while self.received().await? < before + number {}
            delays.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        delays.sort_by(f64::total_cmp);
        Ok([50, 99].map(|percent| delays[(delays.len() - 1) * percent / 100]))
    }
}
