//! Follows a feed with the clients in Rust, TypeScript and Python, and with the CLI, while nodes and consumers are
//! killed, and the module is upgraded and rolled back. The module is `modules/examples/ticker`.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorate_client::{Client, Follow};
use quorate_module_ticker::TickerCalls as _;
use quorate_tests::{Cluster, Process, Settings, succeed, wait_for};
use serde_json::Value;
use tokio::sync::watch;

use super::project::{Project, prebuilt, program};
use super::urls;

/// The file and the first argument of each program.
const PROGRAMS: [(&str, &str); 3] =
    [("main.js", "node"), ("main.py", "blocking"), ("main.py", "asyncio")];

/// The events of one consumer, each as a line `POSITION NUMBER`. They outlast the consumer, as its database would.
#[derive(Clone, Default)]
struct Stored(Arc<Mutex<Vec<String>>>);

impl Stored {
    fn push(&self, line: String) {
        self.0.lock().unwrap().push(line);
    }

    fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    fn count(&self) -> u64 {
        self.0.lock().unwrap().len() as u64
    }

    fn position(&self) -> Option<String> {
        Some(self.0.lock().unwrap().last()?.split_once(' ')?.0.to_owned())
    }
}

struct RunningConsumers {
    /// Each process has a thread that stores its lines.
    programs: Vec<(Process, thread::JoinHandle<()>)>,
    rust: tokio::task::JoinHandle<()>,
}

impl RunningConsumers {
    /// Starts each consumer after its last stored event. The last of `stored` is that of the Rust client.
    async fn start(cluster: &Cluster, project: &Project, stored: &[Stored; 4]) -> Self {
        let mut programs = Vec::new();
        for ((file, mode), stored) in PROGRAMS.into_iter().zip(stored.clone()) {
            let mut command = project.command(file);
            command.arg(mode).arg(stored.position().unwrap_or_default()).args(urls(cluster));
            let (process, lines) = Process::with_output(&mut command);
            let store = move || lines.map_while(Result::ok).for_each(|line| stored.push(line));
            programs.push((process, thread::spawn(store)));
        }
        let stored = stored[3].clone();
        let client = Client::builder(cluster.endpoints()).connect().await.unwrap();
        let mut ticks = Follow(&client).ticks(stored.position()).await.unwrap();
        let rust = tokio::spawn(async move {
            loop {
                let tick = ticks.next().await.unwrap();
                stored.push(format!("{} {}", tick.position, tick.event.number));
            }
        });
        Self { programs, rust }
    }

    async fn kill(self) {
        self.rust.abort();
        assert!(self.rust.await.unwrap_err().is_cancelled(), "the consumer in Rust has failed");
        for (process, thread) in self.programs {
            drop(process);
            thread.join().unwrap();
        }
    }
}

/// Publishes until `published` has no receiver. Returns the number of all ticks.
async fn produce(client: Client, published: watch::Sender<u64>) -> u64 {
    let mut pace = tokio::time::interval(Duration::from_millis(50));
    while !published.is_closed() {
        pace.tick().await;
        // A command may time out during a fault. The numbers have no gap either way.
        if let Ok(applied) = client.publish(Vec::new(), "text", 5).await {
            published.send_replace(applied.response);
        }
    }
    client.publish(Vec::new(), "last", 1).await.unwrap().response
}

async fn wait_until_all_have(stored: &[Stored], count: u64) {
    let have_it = async || stored.iter().all(|stored| stored.count() >= count).then_some(());
    let waited = wait_for("all consumers go on", have_it).await;
    let counts: Vec<u64> = stored.iter().map(Stored::count).collect();
    assert!(waited.is_ok(), "the consumers have {counts:?} of {count} events");
}

#[derive(Clone, Copy)]
enum Step {
    KillLeader,
    /// Kills each node in turn, and so also the one that serves a consumer.
    KillEachNode,
    KillConsumers,
    Upgrade,
    RollBack,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak"]
async fn all_clients_get_the_same_events_across_kills_an_upgrade_and_a_rollback() {
    let settings = Settings { module: prebuilt("ticker"), http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let project = Project::with_programs(&cluster, &program("feed.ts"), &program("feed.py"));
    project.check_python("main.py");
    let client = Client::builder(cluster.endpoints()).connect().await.unwrap();
    // The consumers begin with a backlog of several pages.
    for _ in 0..4 {
        client.publish(Vec::new(), "text", 500).await.unwrap();
    }
    let (sender, published) = watch::channel(0);
    let producer = tokio::spawn(produce(client, sender));
    let stored: [Stored; 4] = Default::default();
    let mut consumers = RunningConsumers::start(&cluster, &project, &stored).await;

    let steps = [
        Step::KillLeader,
        Step::KillConsumers,
        Step::Upgrade,
        Step::KillEachNode,
        Step::KillConsumers,
        Step::RollBack,
        Step::KillLeader,
    ];
    for step in steps {
        let mut victims = Vec::new();
        match step {
            Step::KillLeader => victims.push(cluster.wait_for_leader().await.unwrap()),
            Step::KillEachNode => victims = cluster.ids(),
            Step::KillConsumers => {
                consumers.kill().await;
                consumers = RunningConsumers::start(&cluster, &project, &stored).await;
            }
            Step::Upgrade => {
                succeed(&mut cluster.quorate_command(&[
                    "module",
                    "deploy",
                    &prebuilt("ticker-2"),
                    "--yes",
                ]));
            }
            Step::RollBack => {
                succeed(&mut cluster.quorate_command(&["module", "rollback", "--yes"]));
            }
        }
        for node in victims {
            cluster.kill_node(node).unwrap();
            let count = *published.borrow() + 20;
            wait_until_all_have(&stored, count).await;
            cluster.restart_node(node).unwrap();
            cluster.wait_until_ready(node).await.unwrap();
        }
        let count = *published.borrow() + 20;
        wait_until_all_have(&stored, count).await;
    }
    drop(published);
    let count = producer.await.unwrap();
    wait_until_all_have(&stored, count).await;
    consumers.kill().await;

    let printed =
        succeed(&mut cluster.quorate_command(&["follow", "ticks", "--no-wait", "-o", "json"]));
    let ticks: Vec<Value> =
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(ticks.iter().map(|tick| tick["event"]["number"].as_u64().unwrap()).eq(1..=count));
    let line_of = |tick: &Value| {
        format!("{} {}", tick["position"].as_str().unwrap(), tick["event"]["number"])
    };
    let expected: Vec<String> = ticks.iter().map(line_of).collect();
    for (consumer, stored) in stored.iter().enumerate() {
        assert!(stored.lines() == expected, "consumer {consumer} has other events");
    }

    // The CLI ends with its pipe, although no further event comes.
    let before_last = ticks[ticks.len() - 2]["position"].as_str().unwrap();
    let mut follow = cluster.quorate_command(&["follow", "ticks", &format!("after={before_last}")]);
    let (mut process, mut lines) = Process::with_output(&mut follow);
    assert!(lines.next().unwrap().unwrap().contains("last"));
    drop(lines);
    wait_for("the CLI ends", async || process.try_wait().unwrap()).await.unwrap();

    // Each client ends with the same error at a position that the feed has never had.
    for (file, mode) in PROGRAMS {
        let printed = succeed(project.command(file).args([mode, "5-5"]).args(urls(&cluster)));
        assert_eq!(printed.trim_end(), "error feed-other-history", "{mode}");
    }
    let refused = cluster.quorate(&["follow", "ticks", "after=5-5"]).unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("error[feed-other-history]"));
}
