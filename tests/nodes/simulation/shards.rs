//! Runs the scheduler of shards in `modules/examples/` with its real agents, under faults in a seeded order.
//!
//! No two agents ever serve the same shard, and after the faults each shard has the agent that the scheduler names.
//! `QUORATE_SEED` and `QUORATE_SEEDS` choose other seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::{Client, ClientBuilder, SeededRandomness};
use quorate_gateway::genesis::Genesis;
use quorate_module_shards::{SHARDS, SchedulerCalls};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng as _, SeedableRng as _};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::client_socket::ClientTransport;
use super::trace::{Party, Trace};
use super::{SEED, SEEDS, number_from_env};
use crate::memory::{Cluster, NODES, client_endpoint, limits, wait_until};
use crate::modules::{at_leader, request};

const VERSION_1: &[u8] = include_bytes!("../../../modules/prebuilt/shards.wasm");
const VERSION_2: &[u8] = include_bytes!("../../../modules/prebuilt/shards-2.wasm");
const AGENTS: u64 = 3;
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Long enough for an election and the expiry of a session.
const OUTAGE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
enum Fault {
    CutOffAgent,
    /// The agent reaches only the leader, which reaches no other node.
    CutOffAgentWithLeader,
    KillAgent,
    KillLeader,
    /// A new agent cannot open its shards, while a further agent enlists and so causes revocations.
    FailAtOrders,
}

/// The state of all agents.
#[derive(Default)]
struct Fleet {
    /// The open shards, each with its agent.
    served: BTreeSet<(u32, u64)>,
    /// The agents that cannot open a shard at the moment.
    failing: BTreeSet<u64>,
}

struct OpenShard {
    shard: u32,
    agent: Agent,
}

impl Drop for OpenShard {
    fn drop(&mut self) {
        let Agent { id, fleet, trace } = &self.agent;
        trace.event(Party::Client(*id), format_args!("leaves shard {}", self.shard));
        fleet.lock().unwrap().served.remove(&(self.shard, *id));
    }
}

#[derive(Clone)]
struct Agent {
    id: u64,
    fleet: Arc<Mutex<Fleet>>,
    trace: Trace,
}

impl Agent {
    async fn run(self, transport: ClientTransport, mut random: ChaCha12Rng) {
        let name = self.id.to_string();
        loop {
            let Ok(client) = builder(transport.clone(), &mut random).connect().await else {
                continue;
            };
            let open = |shard, _fence| self.open(shard);
            let ended = quorate_shards_agent::serve(client, &name, open).await;
            if ended.is_err_and(|error| error.is::<quorate_client::UnreadableRequest>()) {
                self.trace.violation(format_args!("an order has stopped agent {name}"));
            }
        }
    }

    fn open(&self, shard: u32) -> anyhow::Result<OpenShard> {
        let id = self.id;
        let mut fleet = self.fleet.lock().unwrap();
        if fleet.failing.contains(&id) {
            self.trace.count("failed order");
            anyhow::bail!("the disk is full");
        }
        self.trace.event(Party::Client(id), format_args!("serves shard {shard}"));
        if let Some((_, other)) = fleet.served.iter().find(|(served, _)| *served == shard) {
            self.trace.violation(format_args!("agents {other} and {id} both serve shard {shard}"));
        }
        fleet.served.insert((shard, id));
        Ok(OpenShard { shard, agent: self.clone() })
    }
}

fn builder(transport: ClientTransport, random: &mut ChaCha12Rng) -> ClientBuilder {
    Client::builder((1..=NODES).map(client_endpoint))
        .session_timeout(SESSION_TIMEOUT)
        .transport(transport)
        .randomness(SeededRandomness(random.next_u64()))
}

struct Scenario {
    seed: u64,
    random: ChaCha12Rng,
    cluster: Cluster,
    agents: BTreeMap<u64, JoinHandle<()>>,
    fleet: Arc<Mutex<Fleet>>,
    trace: Trace,
}

impl Scenario {
    async fn start(seed: u64) -> Self {
        let genesis = Arc::new(Genesis::new(limits(), VERSION_1.to_vec()));
        let cluster = Cluster::start_with_latency(seed, move |_, setup| {
            setup.environment.genesis = Arc::clone(&genesis);
            setup.settings.gateway.request_retry_interval = Duration::from_secs(1);
            setup.settings.gateway.quorum_age_max = setup.settings.timing.lease();
        });
        let mut scenario = Self {
            seed,
            random: ChaCha12Rng::seed_from_u64(seed),
            cluster: cluster.await,
            agents: BTreeMap::new(),
            fleet: Arc::default(),
            trace: Trace::new(),
        };
        (0..AGENTS).for_each(|id| scenario.start_agent(id));
        scenario
    }

    fn transport(&self, id: u64) -> ClientTransport {
        let network = self.cluster.network.clone();
        ClientTransport { network, trace: self.trace.clone(), client: Party::Client(id) }
    }

    fn start_agent(&mut self, id: u64) {
        let agent = Agent { id, fleet: Arc::clone(&self.fleet), trace: self.trace.clone() };
        let random = ChaCha12Rng::seed_from_u64(self.random.next_u64());
        let task = tokio::spawn(agent.run(self.transport(id), random));
        self.agents.insert(id, task);
    }

    async fn kill_agent(&mut self, id: u64) {
        let task = self.agents.remove(&id).unwrap();
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }

    async fn cut_off(&self, agent: u64, nodes: impl Iterator<Item = u64>) {
        for node in nodes {
            self.cluster.network.cut(Party::Client(agent), Party::Node(node));
            self.cluster.network.cut(Party::Node(node), Party::Client(agent));
        }
        sleep(OUTAGE).await;
        self.cluster.network.heal();
    }

    async fn inject(&mut self, fault: Fault) {
        let agent = self.random.next_u64() % AGENTS;
        let leader = self.cluster.leader().await;
        self.trace.event("fault", format_args!("{fault:?}: agent {agent}, leader {leader}"));
        match fault {
            Fault::CutOffAgent => self.cut_off(agent, 1..=NODES).await,
            Fault::CutOffAgentWithLeader => {
                self.cluster.network.isolate(leader);
                self.cut_off(agent, (1..=NODES).filter(|node| *node != leader)).await;
            }
            Fault::KillAgent => {
                self.kill_agent(agent).await;
                self.start_agent(agent);
            }
            Fault::KillLeader => {
                let disk = self.cluster.kill_node(leader).await;
                self.cluster.new_leader(leader).await;
                self.cluster.start_node(leader, disk).await;
            }
            Fault::FailAtOrders => {
                let newcomers = [AGENTS, AGENTS + 1];
                self.fleet.lock().unwrap().failing.insert(AGENTS);
                for id in newcomers {
                    self.start_agent(id);
                    sleep(Duration::from_secs(2)).await;
                }
                self.fleet.lock().unwrap().failing.clear();
                sleep(Duration::from_secs(2)).await;
                for id in newcomers {
                    self.kill_agent(id).await;
                }
            }
        }
    }

    /// Injects each fault once. The pauses are short, so the next fault often meets shards that are still moving.
    async fn inject_all(&mut self) {
        let mut faults = [
            Fault::CutOffAgent,
            Fault::CutOffAgentWithLeader,
            Fault::KillAgent,
            Fault::KillLeader,
            Fault::FailAtOrders,
        ];
        faults.sort_by_cached_key(|_| self.random.next_u64());
        for fault in faults {
            sleep(Duration::from_millis(self.random.next_u64() % 3000)).await;
            self.inject(fault).await;
            self.assert_no_violation();
        }
    }

    /// Tries again if the leader changes.
    async fn deploy(&self, module: &[u8]) {
        for _ in 0..20 {
            let manager = at_leader(&self.cluster).await;
            if let Ok(uploaded) = manager.upload(module.to_vec()).await
                && manager.activate(&request(uploaded.hash)).await.is_ok()
            {
                return;
            }
            sleep(Duration::from_secs(1)).await;
        }
        panic!("seed {}: the module cannot be deployed", self.seed);
    }

    /// Checks that the agents have equal shares of the shards, and that the scheduler agrees with them.
    async fn assert_settles(&mut self) {
        // The sessions of killed agents expire meanwhile.
        sleep(OUTAGE).await;
        let served = || self.fleet.lock().unwrap().served.clone();
        wait_until(&format!("seed {}: all agents have their shares", self.seed), || {
            let share = |id| served().iter().filter(|(_, agent)| *agent == id).count() as u64;
            (0..AGENTS).all(|id| share(id) == u64::from(SHARDS) / AGENTS)
        })
        .await;
        self.assert_no_violation();
        let observer = builder(self.transport(u64::MAX), &mut self.random).connect().await.unwrap();
        for (shard, agent) in served() {
            let holder = observer.holder(shard).await.unwrap().answer;
            assert_eq!(holder, Some(agent.to_string()), "seed {}, shard {shard}", self.seed);
        }
    }

    fn assert_no_violation(&self) {
        let violations = self.trace.violations();
        assert!(
            violations.is_empty(),
            "seed {}: {violations:?}\n{}",
            self.seed,
            self.trace.tail(80)
        );
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn run(seed: u64) {
    let mut scenario = Scenario::start(seed).await;
    scenario.inject_all().await;
    for module in [VERSION_2, VERSION_1] {
        scenario.deploy(module).await;
        scenario.inject_all().await;
        scenario.assert_settles().await;
    }
    assert!(scenario.trace.counts().contains_key("failed order"), "seed {seed}: no order failed");
}

#[test]
fn each_shard_has_at_most_one_agent_and_finally_exactly_one() {
    let first = number_from_env(SEED).unwrap_or(1);
    (first..first + number_from_env(SEEDS).unwrap_or(1)).for_each(run);
}
