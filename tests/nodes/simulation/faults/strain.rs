//! Faults that break nothing, but strain the cluster: steadily slow disks, paused followers and large answers. The
//! cluster must go on serving, which a *patient* client checks: its timeouts are longer than those of the others.

use std::time::Duration;

use futures::future::{join_all, join3};
use quorate_gateway::answer_budget::SMALL_BYTES;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::Faults;
use crate::memory::LinkFaults;
use crate::simulation::cluster::Cluster;
use crate::simulation::http;
use crate::simulation::model::{Action, FIRED_TIMERS, Query};
use crate::simulation::trace::Party;
use crate::simulation::workload::{PATIENT_CLIENTS, Worker};

/// Time for the cluster to serve a patient client under strain.
const SERVICE_TIME_MAX: Duration = Duration::from_secs(120);
/// The times of a sync on a steadily slow disk. An election takes two syncs, and its first timeout is 1 to 2 s.
const SYNC_MS: [u64; 4] = [300, 800, 1_500, 3_000];
const QUICK_SYNC_MAX: Duration = Duration::from_millis(4);
/// Number of large answers that a reader asks for at once. Together they exceed a node's share for large answers.
const LARGE_ANSWERS: usize = 32;
/// With this many fired timers, the answer to [`FIRED_TIMERS`] is large for a node.
const TIMERS_MIN: usize = SMALL_BYTES / 56;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strain {
    /// Each sync of each disk takes the same long time. In half of the cases, the leader also restarts.
    SteadilySlowDisks,
    /// All followers are paused for longer than a node may stall, and the leader runs on.
    PausedFollowers,
    /// Two clients read many large answers: from the leader, and through the HTTP API of a follower.
    LargeAnswers,
}

impl Faults {
    pub(super) async fn strain(&mut self, strain: Strain, cluster: &mut Cluster) {
        self.heal(cluster).await;
        // An earlier fault may have left no majority, until a new node has taken its seat.
        let Some(mut client) = self.patient_client().await else { return };
        if timeout(SERVICE_TIME_MAX, be_served(&mut client)).await.is_err() {
            return self.trace.event("fault", "the cluster does not serve before the strain");
        }
        let Some(leader) = cluster.leader() else { return };
        match strain {
            Strain::SteadilySlowDisks => self.slow_steadily(leader, &mut client, cluster).await,
            Strain::PausedFollowers => self.pause_followers(leader, &mut client, cluster).await,
            Strain::LargeAnswers => self.read_large_answers(leader, &mut client, cluster).await,
        }
    }

    async fn slow_steadily(&mut self, leader: u64, client: &mut Worker, cluster: &mut Cluster) {
        let sync = Duration::from_millis(SYNC_MS[self.below(SYNC_MS.len() as u64) as usize]);
        self.trace.event("fault", format_args!("each sync takes {sync:?}"));
        cluster.set_sync_time(sync..=sync);
        if self.one_in(2) {
            cluster.kill(leader).await;
            cluster.start(leader).await;
            cluster.set_sync_time(sync..=sync);
            self.trace.count("election with steadily slow disks");
        }
        let commands = async {
            for _ in 0..3 {
                be_served(client).await;
            }
        };
        self.require("served with steadily slow disks", commands).await;
        cluster.set_sync_time(Duration::ZERO..=QUICK_SYNC_MAX);
    }

    async fn pause_followers(&mut self, leader: u64, client: &mut Worker, cluster: &Cluster) {
        for follower in cluster.ids().into_iter().filter(|id| *id != leader) {
            cluster.pause(follower);
        }
        let gave_way_before = cluster.times_given_way();
        self.wait(7_000, 20_000).await;
        cluster.resume();
        self.require("served after a pause of all followers", be_served(client)).await;
        self.wait(1_000, 3_000).await;
        if cluster.times_given_way() > gave_way_before {
            self.trace.violation("stalls: a leader gave way because its followers were paused");
        }
    }

    async fn read_large_answers(&mut self, leader: u64, client: &mut Worker, cluster: &Cluster) {
        let Some(reader) = self.patient_client().await else { return };
        self.require("served while it sets many timers", fire_many_timers(client)).await;
        let voters = cluster.membership().map(|membership| membership.voters.newest());
        let mut voters = voters.into_iter().flatten();
        let follower = voters.find(|id| *id != leader && cluster.is_running(*id)).unwrap_or(leader);
        if self.one_in(2) {
            let bytes_per_second = 200_000;
            let slow = Some((leader, follower, bytes_per_second));
            self.network.set_link_faults(LinkFaults { slow, ..LinkFaults::default() });
        }
        let ask_leader = async || reader.fired_timers().await;
        let http_client = Party::Client(PATIENT_CLIENTS);
        let ask_follower =
            async || http::query(&self.network, http_client, follower, FIRED_TIMERS).await;
        let from_leader = join_all((0..LARGE_ANSWERS).map(|_| self.read_large_answer(&ask_leader)));
        let over_http = join_all((0..LARGE_ANSWERS).map(|_| self.read_large_answer(&ask_follower)));
        let all = join3(from_leader, over_http, be_served(client));
        self.require("served beside large answers", all).await;
    }

    /// Asks until an answer comes, and checks that it has all timers, each once.
    async fn read_large_answer(&self, ask: &impl AsyncFn() -> Option<Value>) {
        let answer = loop {
            match ask().await {
                Some(answer) => break answer,
                None => sleep(Duration::from_secs(1)).await,
            }
        };
        let timers = timers_in(&answer);
        let is_sorted = timers.is_sorted_by(|a, b| a[0].as_u64() < b[0].as_u64());
        if timers.len() < TIMERS_MIN || !is_sorted {
            self.trace.violation(format_args!("answers: a large answer is wrong: {answer}"));
        }
        self.trace.count("large answer received");
    }

    async fn patient_client(&mut self) -> Option<Worker> {
        self.patient_clients += 1;
        Worker::connect(self.context.clone(), PATIENT_CLIENTS + self.patient_clients).await.ok()
    }

    /// Counts `event` if `work` ends in time, and otherwise reports a violation.
    async fn require(&self, event: &str, work: impl Future) {
        match timeout(SERVICE_TIME_MAX, work).await {
            Ok(_) => self.trace.count(event),
            Err(_) => self.trace.violation(format_args!("liveness: a client is not {event}")),
        }
    }
}

/// Returns once a command and then a query have succeeded.
async fn be_served(client: &mut Worker) {
    while client.command(Action::Add(1)).await.is_none() {}
    while client.read(Query::Total).await.is_none() {}
}

/// Sets timers until [`TIMERS_MIN`] have fired.
async fn fire_many_timers(client: &mut Worker) {
    while client.fired_timers().await.is_none_or(|answer| timers_in(&answer).len() < TIMERS_MIN) {
        client.commands_at_once(vec![Action::Timer(0); 50]).await;
        sleep(Duration::from_millis(200)).await;
    }
}

fn timers_in(answer: &Value) -> &[Value] {
    answer["fired"].as_array().expect("a list of timers")
}
