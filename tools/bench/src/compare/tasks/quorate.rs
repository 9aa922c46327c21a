//! Does the tasks on a cluster of Quorate, with the CLI and the clients, as an operator or an application would.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use quorate_admin_api::ModuleOverview;
use quorate_client::Client;
use quorate_guest::Page;
use quorate_tests::{Cluster, Process, Settings, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::customers::CustomerFile;
use super::modules::{MODULE_NAME, Version};
use super::{PYTHON_COLUMN, RUST_COLUMN, Task, TaskRunner, time, time_in_node};
use crate::clients::{self, Language};
use crate::compare::postgres::Postgres;
use crate::compare::results::Values;
use crate::compare::servers::ServerGroup as _;
use crate::compare::{Arguments, SystemName};
use crate::loops::Caller;
use crate::{cluster, load, output_of};

/// A node writes its changes to `state.redb` at this interval.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// The nodes are idle if they use less than a tenth of this time on a CPU.
const IDLE_TIME: Duration = Duration::from_millis(500);
/// Interval at which the progress of long work is read.
const POLL: Duration = Duration::from_millis(20);
/// Time limit for work that grows with the table.
const TIME_LIMIT: Duration = Duration::from_mins(20);
const SNAPSHOT: &str = "backup.snapshot";

/// An item of the query `page`.
#[derive(Deserialize)]
#[expect(dead_code, reason = "decoding the fields is a part of the measured work")]
struct Customer {
    id: Value,
    email: String,
    name: String,
    city: String,
    note: Value,
}

pub(super) struct QuorateTasks<'a> {
    system: SystemName,
    cluster: Cluster,
    customers: CustomerFile,
    arguments: &'a Arguments,
}

impl TaskRunner for QuorateTasks<'_> {
    async fn settle(&mut self) -> Result<()> {
        sleep(FLUSH_INTERVAL).await;
        let idle = wait_for("the nodes are idle", async || {
            let before = load::cpu(&self.cluster).ok()?;
            sleep(IDLE_TIME).await;
            (load::cpu(&self.cluster).ok()? - before < IDLE_TIME / 10).then_some(())
        });
        idle.await
    }

    async fn run(&mut self, task: Task) -> Result<Option<Values>> {
        let times = match task {
            Task::Lone | Task::Live | Task::Jobs | Task::Timers | Task::TimerChain => {
                self.time_in_node(task).await?
            }
            Task::Import => time(async || self.import()).await?,
            Task::Export => time(async || self.export()).await?,
            Task::Page => self.pages(task, "id").await?,
            Task::PageIndex => self.pages(task, "email").await?,
            Task::Mirror => self.mirror().await?,
            Task::Restart => {
                self.kill_nodes()?;
                time(async || self.start_nodes().await).await?
            }
            Task::Backup => {
                let file = self.cluster.folder().join(SNAPSHOT);
                time(async || cluster::save_snapshot(&self.cluster, &file)).await?
            }
            Task::Restore => self.restore().await?,
            Task::Deploy | Task::Upgrade | Task::IndexStaged | Task::Index => {
                time(async || self.deploy(Version::deployed_by(task)).await).await?
            }
        };
        self.check(task).await?;
        Ok(Some(times))
    }
}

impl<'a> QuorateTasks<'a> {
    pub(super) async fn start(
        system: SystemName,
        settings: Settings,
        customers: CustomerFile,
        arguments: &'a Arguments,
    ) -> Result<Self> {
        let module = Version::First.file(system).display().to_string();
        let cluster = Cluster::start_with(Settings { module, http: true, ..settings }).await?;
        clients::generate(Language::TypeScript, MODULE_NAME, &cluster)?;
        clients::generate(Language::Python, MODULE_NAME, &cluster)?;
        Ok(Self { system, cluster, customers, arguments })
    }

    /// Checks the result of a task, unless the task has done so itself.
    async fn check(&mut self, task: Task) -> Result<()> {
        let order = match task {
            Task::Import | Task::Restart | Task::Restore | Task::Deploy => "email",
            Task::IndexStaged => "name",
            Task::Index => "cents",
            Task::Export => return self.customers.check_export(),
            Task::Upgrade => return self.customers.check_cents(self.stored_cents()?),
            Task::Backup => {
                let mut inspect = self.cluster.quorate_command(&["snapshot", "inspect", SNAPSHOT]);
                return output_of(inspect.current_dir(self.cluster.folder())).map(drop);
            }
            _ => return Ok(()),
        };
        let client = self.connect().await?;
        self.read_pages(&client, order).await?;
        Ok(client.close().await?)
    }

    async fn connect(&mut self) -> Result<Client> {
        <Client as Caller>::connect(&self.cluster.leader_address().await?).await
    }

    async fn http_address(&mut self) -> Result<String> {
        let leader = self.cluster.wait_for_leader().await?;
        Ok(self.cluster.http_address(leader).to_string())
    }

    async fn time_in_node(&mut self, task: Task) -> Result<Values> {
        let address = self.http_address().await?;
        time_in_node("quorate_tasks", &address, task, self.customers.rows, self.arguments.seconds)
    }

    fn import(&self) -> Result<()> {
        let mut import = self.cluster.quorate_command(&["call", "add", "--lines"]);
        // The journal of the import must not outlive the cluster.
        import
            .arg(self.customers.path())
            .env("XDG_STATE_HOME", self.cluster.folder().join("state"));
        output_of(&mut import).map(drop)
    }

    fn export(&self) -> Result<()> {
        let mut export = self.cluster.quorate_command(&["data", "export", "customers"]);
        // The system's directory for temporary files may be in memory.
        export.env("TMPDIR", self.cluster.folder());
        output_of(export.stdout(File::create(self.customers.export_path())?)).map(drop)
    }

    /// Returns the sum of the field `cents`. An export has the stored bytes, so this fails if a row was not upgraded.
    fn stored_cents(&self) -> Result<u64> {
        self.export()?;
        let mut sum = 0;
        for line in BufReader::new(File::open(self.customers.export_path())?).lines() {
            let row: Value = serde_json::from_str(&line?)?;
            sum += row["json"]["cents"].as_u64().with_context(|| format!("no cents in {row}"))?;
        }
        Ok(sum)
    }

    /// Reads all pages through each of the three clients.
    async fn pages(&mut self, task: Task, order: &str) -> Result<Values> {
        let mut times = self.time_in_node(task).await?;

        let client = self.connect().await?;
        let started = Instant::now();
        self.read_pages(&client, order).await?;
        times.push((RUST_COLUMN, started.elapsed().as_secs_f64() * 1e3));
        client.close().await?;

        let mut python = clients::program(Language::Python, "quorate_pages")?.command();
        python.args([&self.http_address().await?, order, &self.customers.rows.to_string()]);
        times.push((PYTHON_COLUMN, output_of(&mut python)?.trim().parse()?));
        Ok(times)
    }

    /// Fails unless the pages in this order have all customers.
    async fn read_pages(&self, client: &Client, order: &str) -> Result<()> {
        let mut count = 0;
        let mut after = None;
        loop {
            let query = json!({ "page": { "order": order, "after": after } });
            let answer = client.query_bytes(query.to_string().into()).await?.answer;
            let page: Page<Customer> = serde_json::from_slice(&answer)?;
            count += page.items.len();
            after = page.next;
            if after.is_none() {
                return self.customers.check_count(count);
            }
        }
    }

    async fn mirror(&self) -> Result<Values> {
        let copy = Postgres::start_single().await?;
        let mut command = self.cluster.quorate_command(&["mirror", "--collections=customers"]);
        command.args(["--to", &copy.url(), "--data-dir=mirror"]).current_dir(self.cluster.folder());
        let times = time(async || {
            // Polling with psql would take CPU time from the mirror, so wait for the documented line of its log.
            let (_mirror, log) = Process::with_log(command);
            let mut lines = Vec::new();
            while let Ok(line) = log.recv_timeout(TIME_LIMIT) {
                if line.contains("loaded the copy") {
                    return Ok(());
                }
                lines.push(line);
            }
            bail!("the mirror has not loaded the copy:\n{}", lines.join("\n"))
        });
        let times = times.await?;
        self.customers.check_count(copy.select("select count(*) from quorate.customers")?)?;
        Ok(times)
    }

    fn kill_nodes(&mut self) -> Result<()> {
        Ok(self.cluster.ids().into_iter().try_for_each(|id| self.cluster.kill_node(id))?)
    }

    /// Starts all nodes, and returns when they are voters and a write has succeeded.
    async fn start_nodes(&mut self) -> Result<()> {
        let nodes = self.cluster.ids();
        nodes.iter().try_for_each(|id| self.cluster.restart_node(*id))?;
        // After a restore, a node becomes a voter when it has all data.
        self.poll("all nodes are voters", async |cluster| {
            let Some(leader) = cluster.leader().await else { return Ok(false) };
            Ok(cluster.metrics(leader).await?.get("quorate_server_voters") == nodes.len() as u64)
        })
        .await?;
        self.connect().await?.call_bytes(br#"{"rate":{"value":0}}"#.to_vec()).await?;
        Ok(())
    }

    async fn restore(&mut self) -> Result<Values> {
        self.kill_nodes()?;
        for id in self.cluster.ids() {
            fs::remove_dir_all(self.cluster.data_dir(id))?;
            // An empty node joins a restored cluster only if it has a seat, as the nodes in production do.
            let file = self.cluster.folder().join(format!("node-{id}.toml"));
            let config = fs::read_to_string(&file)?.replace("\nid = ", "\nseat = ");
            fs::write(file, config.replace("[cluster]\n", "[cluster]\nseats-only = true\n"))?;
        }
        let arguments = ["snapshot", "restore", SNAPSHOT, "--config=node-1.toml", "--yes"];
        let mut restore = self.cluster.quorate_command(&arguments);
        restore.current_dir(self.cluster.folder());
        time(async || {
            output_of(&mut restore)?;
            self.start_nodes().await
        })
        .await
    }

    /// Deploys the versions, and waits for the end of their background work.
    async fn deploy(&mut self, versions: &[Version]) -> Result<()> {
        for version in versions {
            cluster::deploy(&self.cluster, &version.file(self.system))?;
        }
        let leader = self.cluster.wait_for_leader().await?;
        self.poll("the background work is done", async |cluster| {
            let (_, overview) = cluster.get(leader, "/v1/modules").await?;
            let overview: ModuleOverview = serde_json::from_str(&overview)?;
            Ok(overview.background.iter().all(|table| table.work.is_none()))
        })
        .await
    }

    /// Waits until `condition` holds. Unlike [`wait_for`], this leaves enough time for a large table.
    async fn poll(
        &self,
        why: &str,
        condition: impl AsyncFn(&Cluster) -> Result<bool>,
    ) -> Result<()> {
        let started = Instant::now();
        while !condition(&self.cluster).await? {
            ensure!(started.elapsed() < TIME_LIMIT, "not within {TIME_LIMIT:?}: {why}");
            sleep(POLL).await;
        }
        Ok(())
    }
}
