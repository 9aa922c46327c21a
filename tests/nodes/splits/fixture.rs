//! Two clusters in memory, and the means to split the first one, the *source*, into itself and the second, the *target*.
//!
//! The module has one counter from 0 to 9. Each command increments it, and each query reads it. A split moves the
//! counter to the target. Afterwards the source answers 0, so a query that reaches the wrong cluster is noticed.
//!
//! [`Bank`] drives the split. Tests call a cluster with the Rust client from [`client_builder`], or over HTTP with
//! [`Api`].

use std::sync::Arc;

use quorate_client::{Client, ClientBuilder};
use quorate_core::split::moves::{Goal, Halves, Move, Next, next_moves};
use quorate_core::split::{self, Phase, Role, SplitAction, SplitId, SplitOperation, SplitPlan};
use quorate_core::stored_modules::hash_of;
use quorate_gateway::genesis::Genesis;
use quorate_http::SimulatedApi;
use quorate_tests::events::Events;
use serde_json::Value;
use tokio::io::DuplexStream;
use tokio::sync::watch;

use crate::memory::{Cluster, Host, NODES, Network, ToNodes, client_endpoint, limits};
use crate::modules::{at_leader, leader};

/// The id of the split, which is arbitrary.
const ID: SplitId = [7; 16];
pub(super) const TARGET_URL: &str = "https://bank-2.example";
/// The time after which a frozen source thaws by itself.
const FREEZE_MILLISECONDS: u32 = 20_000;
const KEYS_PER_STEP: u32 = 64;

/// The module, written directly against docs/internals/module-abi.md. Byte 53 of its input is a tag for the kind of
/// call:
///
/// - 1 is a command.
/// - 22 asks whether the module can be split.
/// - 23 asks which half owns each entry.
/// - 24 hands changes to the half that owns them. Byte 66 is 1 if the first change is a put, whose value is at byte 76.
///
/// The counter is stored as an ASCII digit. A missing counter reads as 48, the digit 0.
///
/// An export returns an `i64` that points to its result: the address is in the high 32 bits, and the length in the low
/// ones. So `0x200000000a` means the 10 bytes at address 32. The byte at address 0 is zero, which stands for success.
/// So returning 1 means an empty success, and returning 2 means a success with the digit at address 1.
const MODULE: &str = r#"(module
    (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
    (memory (export "memory") 8 8)
    ;; The key of the counter.
    (data (i32.const 16) "n")
    ;; Tag 22: the module can be split, skips no prefixes, and has no summed items.
    (data (i32.const 32) "\00\01\00\00\00\00\00\00\00\00")
    ;; Tag 23: the only entry moves.
    (data (i32.const 48) "\00\02\00\00\00\00\00")
    (func (export "quorate_abi_v1"))
    (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
    ;; Puts the digit at address 1, after the byte for success.
    (func $read
      (i32.store8 (i32.const 1) (i32.const 48))
      (drop (call $get (i32.const 16) (i32.const 1) (i32.const 1) (i32.const 1))))
    (func (export "quorate_apply") (param $input i32) (param i32) (result i64)
      (local $tag i32)
      (local.set $tag (i32.load8_u offset=53 (local.get $input)))
      (if (i32.eq (local.get $tag) (i32.const 1))
        (then
          (call $read)
          (i32.store8 (i32.const 1) (i32.add (i32.load8_u (i32.const 1)) (i32.const 1)))
          (call $put (i32.const 16) (i32.const 1) (i32.const 1) (i32.const 1))
          (return (i64.const 2))))
      (if (i32.eq (local.get $tag) (i32.const 22)) (then (return (i64.const 0x200000000a))))
      (if (i32.eq (local.get $tag) (i32.const 23)) (then (return (i64.const 0x3000000007))))
      (if (i32.and (i32.eq (local.get $tag) (i32.const 24))
                   (i32.eq (i32.load8_u offset=66 (local.get $input)) (i32.const 1)))
        (then (call $put (i32.const 16) (i32.const 1) (i32.add (local.get $input) (i32.const 76)) (i32.const 1))))
      (i64.const 1))
    (func (export "quorate_query") (param i32 i32) (result i64) (call $read) (i64.const 2))
    (@custom "quorate_manifest"
      "{\"name\":\"bank\",\"version\":\"1.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}"))"#;

fn module() -> Vec<u8> {
    wat::parse_str(MODULE).unwrap()
}

/// Returns the plan to split partition 1 of 1.
pub(super) fn plan() -> SplitPlan {
    SplitPlan {
        id: ID,
        service: "bank".to_owned(),
        partition: 1,
        count: 1,
        module: hash_of(&module()),
        http: vec![TARGET_URL.to_owned()],
    }
}

/// The two clusters of the service `bank`.
pub(super) struct Bank {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
}

impl Bank {
    /// Starts both clusters, and begins the split.
    pub(super) async fn begin_split() -> Self {
        let genesis = Arc::new(Genesis::new(limits(), module()));
        let source =
            Cluster::start_with(move |_, setup| setup.environment.genesis = Arc::clone(&genesis))
                .await;
        let bank = Self { source, target: Cluster::start().await };
        assert!(bank.propose(Role::Source, SplitAction::Begin(plan())).await);
        // The target needs the same module, and must be told to expect the split.
        at_leader(&bank.target).await.upload(module()).await.unwrap();
        assert!(bank.propose(Role::Target, SplitAction::Expect(plan())).await);
        bank
    }

    /// Proposes an action at the leader of the source or the target. Returns true if it had an effect.
    pub(super) async fn propose(&self, role: Role, action: SplitAction) -> bool {
        let cluster = if role == Role::Source { &self.source } else { &self.target };
        leader(cluster).await.group.propose_split(SplitOperation { id: ID, action }).await.unwrap()
    }

    /// Continues the split until the cluster with this role has this phase.
    pub(super) async fn advance_to(&self, role: Role, phase: Phase) {
        let cluster = if role == Role::Source { &self.source } else { &self.target };
        while phase_of(leader(cluster).await) != Some(phase) {
            assert!(self.make_next_moves().await, "the split has ended before {phase:?}");
        }
    }

    pub(super) async fn finish(&self) {
        while self.make_next_moves().await {}
    }

    /// Does what `quorate service split` would do next. Returns false if both clusters have switched.
    async fn make_next_moves(&self) -> bool {
        let source = &leader(&self.source).await.group;
        let target = &leader(&self.target).await.group;
        let halves = Halves {
            source: source.split_status().await.unwrap(),
            target: target.split_status().await.unwrap(),
        };
        let goal = Goal::Finish { milliseconds: FREEZE_MILLISECONDS };
        let moves = match next_moves(ID, &[halves], goal, KEYS_PER_STEP) {
            Next::Moves(moves) => moves,
            Next::Reached => return false,
            other => panic!("the split is stuck: {other:?}"),
        };
        for next_move in moves {
            match next_move {
                Move::Propose { role, action, .. } => self.propose(role, action).await,
                Move::Carry { .. } => {
                    // A parcel is a batch of the data that moves to the target.
                    let parcel = split::parcel(&*source.state().view()).unwrap().unwrap().to_vec();
                    self.propose(Role::Target, SplitAction::Take { parcel }).await
                }
            };
        }
        true
    }
}

pub(super) fn phase_of(host: &Host) -> Option<Phase> {
    split::current(&*host.group.state().view()).unwrap().map(|split| split.phase)
}

/// Returns the builder of a Rust client of the cluster.
pub(super) fn client_builder(cluster: &Cluster) -> ClientBuilder {
    Client::builder((1..=NODES).map(client_endpoint)).transport(ToNodes(cluster.network.clone()))
}

/// The HTTP API of one node. `of` chooses a follower.
pub(super) struct Api<'a> {
    pub(super) host: &'a Host,
    api: SimulatedApi,
    /// Dropping this stops the API.
    _stop: watch::Sender<bool>,
}

impl<'a> Api<'a> {
    pub(super) async fn of(cluster: &'a Cluster) -> Self {
        Self::at(&cluster.hosts[&cluster.follower(cluster.leader().await)], &cluster.network)
    }

    pub(super) fn at(host: &'a Host, network: &Network) -> Self {
        let (api, stop) = host.http_api(Arc::new(ToNodes(network.clone())), |_| ());
        Self { host, api, _stop: stop }
    }

    /// Sends a request without a body, and reads the head of the response.
    pub(super) async fn open(&self, path: &str, headers: &str) -> Events<DuplexStream> {
        let (client, server) = tokio::io::duplex(16 << 10);
        tokio::spawn(self.api.clone().serve(Box::new(server)));
        Events::open(client, path, headers, "").await.unwrap()
    }

    /// Returns the JSON body of the response: the counter, or an error. Despite its name, `problem` reads any JSON
    /// body.
    pub(super) async fn json(&self, path: &str, headers: &str) -> Value {
        self.open(path, headers).await.problem().await.unwrap()
    }
}
