//! Follows the feed of `modules/examples/ticker` with the Rust client and over HTTP, under faults in a seeded order, and
//! across an upgrade and a rollback.
//!
//! Each consumer gets exactly the events that the feed has in the end, in their order, and with the same positions.
//! `QUORATE_SEED` and `QUORATE_SEEDS` choose other seeds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::{
    CallError, Client, Follow, NotAppliedReason, SeededRandomness, TypedCallError,
};
use quorate_gateway::genesis::Genesis;
use quorate_guest::FeedEvent;
use quorate_module_ticker::{Tick, TickerCalls as _};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng as _, SeedableRng as _};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::client_socket::ClientTransport;
use super::http::{NodeApi, Request};
use super::trace::{Party, Trace};
use super::{SEED, SEEDS, number_from_env};
use crate::feeds::{module, parse_event};
use crate::memory::{
    Cluster, LinkFaults, Listener, NODES, Network, client_endpoint, limits, wait_until,
};
use crate::modules::{at_leader, request};

/// Every third command publishes to this reader, with the reader's name as its text.
const READER: &str = "ann";
/// Long enough for an election and the expiry of a session.
const OUTAGE: Duration = Duration::from_secs(12);
/// A node sends a keep-alive within five seconds.
const SILENCE_MAX: Duration = Duration::from_secs(7);

#[derive(Debug, Clone, Copy)]
enum Fault {
    KillLeader,
    IsolateLeader,
    /// The follower still has its consumers, and then lags behind their positions.
    IsolateFollower,
    LoseMessages,
    BreakConnections,
    KillConsumers,
}

/// A simulated program with its network connections.
#[derive(Clone)]
struct Program {
    id: u64,
    network: Network,
    trace: Trace,
}

impl Program {
    async fn connect(&self, random: &mut ChaCha12Rng) -> Client {
        let Self { id, network, trace } = self.clone();
        let transport = ClientTransport { network, trace, client: Party::Client(id) };
        loop {
            let builder = Client::builder((1..=NODES).map(client_endpoint))
                .session_timeout(Duration::from_secs(10))
                .transport(transport.clone())
                .randomness(SeededRandomness(random.next_u64()));
            if let Ok(client) = builder.connect().await {
                return client;
            }
        }
    }

    /// Publishes until its task is aborted. A few commands fill more than a page.
    async fn produce(self, mut random: ChaCha12Rng) {
        loop {
            let client = self.connect(&mut random).await;
            for number in 0_u32.. {
                sleep(Duration::from_millis(random.next_u64() % 600)).await;
                let text = if number.is_multiple_of(3) { READER } else { "bob" };
                let count = if random.next_u32().is_multiple_of(100) { 1000 } else { 2 };
                if client.publish(vec![text.to_owned()], text, count).await.is_err() {
                    break;
                }
            }
        }
    }
}

#[derive(Clone)]
struct Consumer {
    program: Program,
    uses_http: bool,
    /// True if the consumer follows only the key [`READER`].
    has_key: bool,
    /// This stands for the consumer's database, and so outlasts its task.
    stored: Arc<Mutex<Vec<FeedEvent<Tick>>>>,
}

impl Consumer {
    fn position(&self) -> Option<String> {
        self.stored.lock().unwrap().last().map(|last| last.position.clone())
    }

    async fn run(self, mut random: ChaCha12Rng) {
        loop {
            let outcome = if self.uses_http {
                self.read_stream(1 + random.next_u64() % NODES).await
            } else {
                self.follow(&self.program.connect(&mut random).await).await
            };
            if let Err(error) = outcome {
                self.program.trace.violation(format_args!("consumer {}: {error}", self.program.id));
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Follows the feed until the session ends.
    async fn follow(&self, client: &Client) -> Result<(), String> {
        let after = self.position();
        let opening = if self.has_key {
            Follow(client).inbox(READER, after)
        } else {
            Follow(client).ticks(after)
        };
        let error = match opening.await {
            Ok(mut ticks) => loop {
                match ticks.next().await {
                    Ok(tick) => self.stored.lock().unwrap().push(tick),
                    Err(error) => break error,
                }
            },
            Err(TypedCallError::Call(CallError::NotApplied {
                reason: NotAppliedReason::Deadline,
            })) => {
                return Ok(());
            }
            Err(error) => error,
        };
        match error {
            TypedCallError::Call(CallError::SessionEnded { .. }) => Ok(()),
            other => Err(other.to_string()),
        }
    }

    /// Reads a stream of one node until it ends or seems dead.
    async fn read_stream(&self, node: u64) -> Result<(), String> {
        let (name, body) = if self.has_key {
            ("inbox", format!(r#"{{"reader":"{READER}"}}"#))
        } else {
            ("ticks", String::new())
        };
        let headers = Vec::from_iter(self.position().map(|position| ("last-event-id", position)));
        let request =
            Request { path: format!("/v1/feed/{name}"), headers, body: body.into_bytes() };
        let Program { id, network, .. } = &self.program;
        let Ok(mut stream) = request.send(network, Party::Client(*id), node, SILENCE_MAX).await
        else {
            return Ok(());
        };
        match stream.status {
            200 => {}
            503 => return Ok(()),
            _ => return Err(stream.json().await.unwrap_or_default().to_string()),
        }
        while let Ok(Some(text)) = timeout(SILENCE_MAX, stream.read_until("\n\n")).await {
            if text.starts_with("event: end") && !text.contains(r#""status":503"#) {
                return Err(text);
            }
            self.stored.lock().unwrap().extend(parse_event(&text));
        }
        Ok(())
    }
}

struct Scenario {
    seed: u64,
    random: ChaCha12Rng,
    cluster: Cluster,
    apis: BTreeMap<u64, NodeApi>,
    trace: Trace,
    consumers: Vec<Consumer>,
    consumer_tasks: Vec<JoinHandle<()>>,
}

impl Scenario {
    async fn start(seed: u64) -> Self {
        let genesis = Arc::new(Genesis::new(limits(), module("ticker")));
        let cluster = Cluster::start_with_latency(seed, move |_, setup| {
            setup.environment.genesis = Arc::clone(&genesis);
        });
        let mut scenario = Self {
            seed,
            random: ChaCha12Rng::seed_from_u64(seed),
            cluster: cluster.await,
            apis: BTreeMap::new(),
            trace: Trace::new(),
            consumers: Vec::new(),
            consumer_tasks: Vec::new(),
        };
        (1..=NODES).for_each(|node| scenario.start_api(node));
        for (id, uses_http, has_key) in
            [(1, false, false), (2, false, true), (3, true, false), (4, true, true)]
        {
            let program = scenario.program(id);
            scenario.consumers.push(Consumer {
                program,
                uses_http,
                has_key,
                stored: Arc::default(),
            });
        }
        scenario.start_consumers();
        scenario
    }

    fn program(&self, id: u64) -> Program {
        Program { id, network: self.cluster.network.clone(), trace: self.trace.clone() }
    }

    fn new_random(&mut self) -> ChaCha12Rng {
        ChaCha12Rng::seed_from_u64(self.random.next_u64())
    }

    fn start_api(&mut self, node: u64) {
        let host = &self.cluster.hosts[&node];
        let api = NodeApi::start(node, host, &self.cluster.network, &self.trace);
        self.cluster
            .network
            .attach(&host.address, Listener { http: Some(api.api()), ..host.listener() });
        self.apis.insert(node, api);
    }

    fn start_consumers(&mut self) {
        for consumer in self.consumers.clone() {
            let random = self.new_random();
            self.consumer_tasks.push(tokio::spawn(consumer.run(random)));
        }
    }

    async fn inject(&mut self, fault: Fault) {
        let leader = self.cluster.leader().await;
        let network = self.cluster.network.clone();
        self.trace.event("fault", format_args!("{fault:?}, leader {leader}"));
        match fault {
            Fault::KillLeader => {
                let disk = self.cluster.kill_node(leader).await;
                self.apis.remove(&leader);
                self.cluster.new_leader(leader).await;
                self.cluster.start_node(leader, disk).await;
                return self.start_api(leader);
            }
            Fault::BreakConnections => return network.break_connections(|_, _| true),
            Fault::KillConsumers => {
                for task in self.consumer_tasks.drain(..) {
                    task.abort();
                    assert!(task.await.unwrap_err().is_cancelled());
                }
                sleep(OUTAGE).await;
                return self.start_consumers();
            }
            Fault::IsolateLeader => network.isolate(leader),
            Fault::IsolateFollower => network.isolate(self.cluster.follower(leader)),
            Fault::LoseMessages => {
                network.set_link_faults(LinkFaults { loss_percent: 10, ..LinkFaults::default() });
            }
        }
        sleep(OUTAGE).await;
        network.heal();
    }

    async fn inject_all(&mut self) {
        let mut faults = [
            Fault::KillLeader,
            Fault::IsolateLeader,
            Fault::IsolateFollower,
            Fault::LoseMessages,
            Fault::BreakConnections,
            Fault::KillConsumers,
        ];
        faults.sort_by_cached_key(|_| self.random.next_u64());
        for fault in faults {
            sleep(Duration::from_millis(self.random.next_u64() % 3000)).await;
            self.inject(fault).await;
        }
    }

    /// Tries again if the leader changes.
    async fn deploy(&self, name: &str) {
        let mut last_error = None;
        for _ in 0..20 {
            let manager = at_leader(&self.cluster).await;
            let deployment = async {
                let uploaded = manager.upload(module(name)).await?;
                manager.activate(&request(uploaded.hash)).await
            };
            let Err(error) = Box::pin(deployment).await else { return };
            last_error = Some(error);
            sleep(Duration::from_secs(1)).await;
        }
        panic!("seed {}: {name} cannot be deployed: {last_error:?}", self.seed);
    }

    /// Publishes a last event, and compares the events of each consumer with the feed up to there.
    async fn check(&mut self) {
        let client = self.program(5).connect(&mut self.random).await;
        let last = client.publish(vec![READER.to_owned()], READER, 1).await.unwrap().response;
        let mut all: Vec<FeedEvent<Tick>> = Vec::new();
        while (all.len() as u64) < last {
            let after = all.last().map(|tick| tick.position.clone());
            let page = client.ticks(after).await.unwrap().answer;
            assert!(!page.events.is_empty(), "seed {}: the feed lacks events", self.seed);
            all.extend(page.events);
        }
        all.truncate(last as usize);
        assert!(all.iter().map(|tick| tick.event.number).eq(1..=last), "seed {}", self.seed);

        for Consumer { program, has_key, stored, .. } in &self.consumers {
            let name = format!("seed {}: consumer {}", self.seed, program.id);
            let has_last =
                || stored.lock().unwrap().last().is_some_and(|tick| tick.event.number >= last);
            wait_until(&format!("{name} gets the last event"), || {
                has_last() || !self.trace.violations().is_empty()
            })
            .await;
            assert_eq!(self.trace.violations(), Vec::<String>::new(), "{name}");
            let expected = all.iter().filter(|tick| !has_key || tick.event.text == READER);
            let stored = stored.lock().unwrap();
            let received = stored.iter().filter(|tick| tick.event.number <= last);
            assert!(received.eq(expected), "{name} has other events");
        }
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn run(seed: u64) {
    let mut scenario = Scenario::start(seed).await;
    let random = scenario.new_random();
    let producer = tokio::spawn(scenario.program(0).produce(random));
    scenario.inject_all().await;
    for name in ["ticker-2", "ticker"] {
        scenario.deploy(name).await;
        scenario.inject_all().await;
    }
    producer.abort();
    scenario.check().await;
}

#[test]
fn each_consumer_gets_each_event_once_and_in_order() {
    let first = number_from_env(SEED).unwrap_or(1);
    (first..first + number_from_env(SEEDS).unwrap_or(1)).for_each(run);
}
