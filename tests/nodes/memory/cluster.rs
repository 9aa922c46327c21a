//! A cluster of nodes in memory, which most tests in `tests/nodes/` start. It has three nodes with the module kv,
//! unless a test changes that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt as _;
use quorate_core::query;
use quorate_core::seat::seat_of;
use quorate_core::state::Fault;
use quorate_gateway::client_socket::Caller;
use quorate_node::{StartError, id_in_seat};
use quorate_protocol::v2::{RejectReason, ServerMessage, SessionCloseReason};
use quorate_raft::types::NodeId;
use quorate_storage::memory_disk::MemoryDisk;
use rand_chacha::ChaCha12Rng;
use rand_core::SeedableRng as _;

use super::client::creation;
use super::{ClientConnection, Host, Network, NodeSetup, SessionCredentials, wait_until};

/// Changes the setup of a node before each start.
type Configure = Box<dyn Fn(NodeId, &mut NodeSetup)>;

pub const NODES: NodeId = 3;

/// The errors after which a change of the members is repeated: the leader is not ready for it, or another node leads.
const TRANSIENT_ERRORS: [&str; 2] = ["busy", "not-leader"];

pub struct Cluster {
    /// The running nodes.
    pub hosts: BTreeMap<NodeId, Host>,
    pub network: Network,
    configure: Configure,
}

impl Drop for Cluster {
    /// Ends all nodes, which would otherwise run until the end of the test.
    fn drop(&mut self) {
        for host in self.hosts.values() {
            // The first poll aborts the tasks. The rest only waits for them.
            futures::FutureExt::now_or_never(host.driver.switch_off());
        }
    }
}

impl Cluster {
    /// Returns a cluster in which no node runs.
    pub fn new(configure: impl Fn(NodeId, &mut NodeSetup) + 'static) -> Self {
        Self { hosts: BTreeMap::new(), network: Network::default(), configure: Box::new(configure) }
    }

    /// Starts all nodes, and waits until they are ready.
    pub async fn start() -> Self {
        Self::start_with(|_, _| ()).await
    }

    /// Like [`Cluster::start`]. Each start of a node calls `configure`.
    pub async fn start_with(configure: impl Fn(NodeId, &mut NodeSetup) + 'static) -> Self {
        Self::new(configure).start_all().await
    }

    /// Like [`Cluster::start_with`], but each message takes some random milliseconds.
    pub async fn start_with_latency(
        seed: u64,
        configure: impl Fn(NodeId, &mut NodeSetup) + 'static,
    ) -> Self {
        // The closure sees each granted vote, and checks nothing here.
        let network = Network::random(ChaCha12Rng::seed_from_u64(seed), Box::new(|_, _| ()));
        let mut cluster = Self::new(configure);
        cluster.network = network;
        cluster.start_all().await
    }

    async fn start_all(self) -> Self {
        let mut cluster = self;
        for node in 1..=NODES {
            cluster.start_node(node, MemoryDisk::new()).await;
        }
        for host in cluster.hosts.values() {
            host.ready().await;
        }
        // The membership plan, the replicated list of intended members, is the last entry that a new cluster writes by
        // itself.
        wait_until("there is a membership plan", || {
            let plan = |host: &Host| query::membership_plan(&*host.group.state().view());
            cluster.hosts.values().all(|host| plan(host).unwrap().is_some())
        })
        .await;
        cluster
    }

    pub async fn start_node(&mut self, node: NodeId, disk: MemoryDisk) {
        self.try_start_node(node, disk, |_| ()).await.unwrap();
    }

    /// Starts a node. `change` applies only to this start.
    pub async fn try_start_node(
        &mut self,
        node: NodeId,
        disk: MemoryDisk,
        change: impl FnOnce(&mut NodeSetup),
    ) -> Result<(), StartError> {
        let mut setup = NodeSetup::with_kv(node, NODES, disk, &self.network);
        (self.configure)(node, &mut setup);
        change(&mut setup);
        self.hosts.insert(node, setup.start().await?);
        Ok(())
    }

    /// Stops a node in an orderly way, and returns its disk.
    pub async fn stop_node(&mut self, node: NodeId) -> MemoryDisk {
        let host = self.hosts.remove(&node).unwrap();
        self.network.remove(&host.address);
        host.stop().await
    }

    /// Ends a node like `kill -9`.
    pub async fn kill_node(&mut self, node: NodeId) -> MemoryDisk {
        let host = self.hosts.remove(&node).unwrap();
        self.network.remove(&host.address);
        host.switch_off().await
    }

    /// Waits until a node fails, and stops it. Returns the fault and the disk.
    pub async fn fail_node(&mut self, node: NodeId) -> (Fault, MemoryDisk) {
        let host = self.hosts.remove(&node).unwrap();
        let address = host.address.clone();
        let failed = host.fail().await;
        self.network.remove(&address);
        failed
    }

    /// Opens a seat, and starts a node with an empty disk in it. Returns the node's id.
    pub async fn join(&mut self, seat: u64) -> NodeId {
        self.open_seat(seat).await;
        self.take_seat(seat, MemoryDisk::new()).await
    }

    /// Starts a node that asks for a seat, and does not wait for the answer.
    pub async fn start_in_seat(&mut self, node: NodeId, disk: MemoryDisk) {
        let in_seat = |setup: &mut NodeSetup| {
            setup.settings.seat = Some(seat_of(node));
            setup.settings.may_form = false;
        };
        self.try_start_node(node, disk, in_seat).await.unwrap();
    }

    /// Starts a node without data in a seat, and waits until it is a member. Returns its id. If the id differs from the
    /// seat, the node restarts, as in `quorate serve`.
    pub async fn take_seat(&mut self, seat: u64, disk: MemoryDisk) -> NodeId {
        self.start_in_seat(seat, disk).await;
        let host = &self.hosts[&seat];
        let has_new_id = || host.group.formation().admitted().now_or_never().is_some();
        wait_until("the node takes its seat", || has_new_id() || host.has_cluster()).await;
        if host.has_cluster() {
            return seat;
        }
        let disk = self.stop_node(seat).await;
        let node = id_in_seat(&disk, seat).unwrap();
        self.start_in_seat(node, disk).await;
        node
    }

    /// Starts a cluster of node 1 alone.
    pub async fn start_alone() -> Self {
        let mut cluster = Self::new(|_, _| ());
        let alone = |setup: &mut NodeSetup| setup.settings.peers.retain(|node, _| *node == 1);
        cluster.try_start_node(1, MemoryDisk::new(), alone).await.unwrap();
        cluster.hosts[&1].ready().await;
        cluster
    }

    /// Asks the leader to remove a node, and does not wait until it is gone. The error is the code of a refusal.
    pub async fn remove(&self, node: NodeId) -> Result<(), String> {
        loop {
            let leader = self.leader().await;
            let removed = self.hosts[&leader].group.members().remove(node).await;
            match removed.map_err(|error| error.code().to_owned()) {
                Err(code) if TRANSIENT_ERRORS.contains(&code.as_str()) => {}
                result => return result,
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Asks the leader to open a seat. Returns the id that its node will get.
    pub async fn open_seat(&self, seat: u64) -> NodeId {
        loop {
            let leader = self.leader().await;
            match self.hosts[&leader].group.members().open_seat(seat).await {
                Ok(opened) => return opened.node_id,
                Err(error) => assert!(TRANSIENT_ERRORS.contains(&error.code()), "{error:?}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until exactly these nodes vote, there are no other members, and no joint consensus is under way.
    pub async fn wait_for_members(&self, voters: &[NodeId]) {
        let expected: BTreeSet<NodeId> = voters.iter().copied().collect();
        wait_until(&format!("the members are {voters:?}"), || {
            let mut serving = self.hosts.values().filter(|host| host.is_serving());
            serving.any(|host| {
                let membership = host.group.consensus().membership();
                let members: BTreeSet<NodeId> = membership.members.into_keys().collect();
                !membership.voters.is_joint()
                    && membership.voters.newest() == expected
                    && members == expected
            })
        })
        .await;
    }

    /// Waits for a leader that serves clients.
    pub async fn leader(&self) -> NodeId {
        self.leader_other_than(None).await
    }

    /// Waits until a node other than `old` leads and serves clients.
    pub async fn new_leader(&self, old: NodeId) -> NodeId {
        self.leader_other_than(Some(old)).await
    }

    async fn leader_other_than(&self, old: Option<NodeId>) -> NodeId {
        let leader = || {
            let mut hosts = self.hosts.iter();
            hosts.find(|(node, host)| Some(**node) != old && host.is_serving())
        };
        wait_until("a leader serves", || leader().is_some()).await;
        *leader().unwrap().0
    }

    /// Transfers leadership until `node` is the leader.
    pub async fn make_leader(&self, node: NodeId) {
        for _ in 0..50 {
            let leader = self.leader().await;
            if leader == node {
                return;
            }
            self.hosts[&leader].group.consensus().transfer_leadership(node).await.unwrap();
            // The old leader may serve for another moment.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("node {node} never becomes leader");
    }

    /// Returns the running node with the lowest id, apart from `leader`.
    pub fn follower(&self, leader: NodeId) -> NodeId {
        *self.hosts.keys().find(|node| **node != leader).unwrap()
    }

    /// Waits for a leader, and connects to it.
    pub async fn connect(&self) -> ClientConnection {
        self.connect_with(None).await
    }

    /// Connects to the leader as an authenticated client.
    pub async fn connect_as(&self, caller: Caller) -> ClientConnection {
        self.connect_with(Some(caller)).await
    }

    /// Waits for a leader, and connects to it. `None` is an anonymous client.
    pub async fn connect_with(&self, caller: Option<Caller>) -> ClientConnection {
        let leader = self.leader().await;
        self.hosts[&leader].clients.connect_as(caller).await
    }

    /// Creates a session with a timeout of one hour. The *creation key*, by which the cluster recognises a repeated
    /// request, is always the same. So a second call takes over the session of the first one, as long as that session
    /// exists.
    pub async fn create_session(&self) -> (ClientConnection, SessionCredentials) {
        // Repeat if the leader changes. A restarted leader serves at once, but may then lose a running election.
        for _ in 0..100 {
            let mut client = self.connect().await;
            match client.ask(creation([1; 16], 3_600_000, &[])).await {
                ServerMessage::SessionCreated { session, secret, generation, .. } => {
                    return (client, SessionCredentials { session, secret, generation });
                }
                ServerMessage::SessionRejected { reason: RejectReason::NotLeader, .. }
                | ServerMessage::SessionClosed {
                    reason: SessionCloseReason::NotLeaderAnymore,
                    ..
                } => {}
                other => panic!("no session was created: {other:?}"),
            }
        }
        panic!("no leader creates a session");
    }

    /// Continues a session at the leader, even if the leader changes.
    pub async fn resume(&self, credentials: &SessionCredentials) -> ClientConnection {
        for _ in 0..100 {
            let mut client = self.connect().await;
            if let ServerMessage::SessionContinued { .. } = client.try_resume(credentials).await {
                return client;
            }
        }
        panic!("no leader continues the session");
    }

    /// Waits until all running nodes have the same data.
    pub async fn wait_until_equal(&self) {
        wait_until("all nodes have the same data", || {
            let mut states = self.hosts.values().map(Host::state);
            let first = states.next().unwrap();
            states.all(|state| state == first)
        })
        .await;
    }
}
