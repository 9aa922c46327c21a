//! Injects random faults of nodes, disks, clocks and the network into a simulation, while its clients keep working.
//! `run.rs` calls [`Faults::run`] once for each seed.
//!
//! `self.wait(500, 3_000)` sleeps for a random number of milliseconds in that range. To *heal* is
//! to repair the network, and to let all nodes run again. Slow disks, stalled streams and moved
//! clocks stay as they are. `trace.count` records that a situation has occurred, so that
//! `coverage.rs` can tell whether the seeds reach it.

mod access;
mod illness;
mod members;
mod partitions;
mod seats;
mod strain;

use std::time::Duration;

use quorate_raft::rpc::Kind;
use rand_chacha::ChaCha12Rng;
use rand_core::Rng;
use tokio::time::Instant;

use crate::memory::{LinkFaults, Network};
use crate::simulation::cluster::Cluster;
use crate::simulation::deployments::VERSIONS;
use crate::simulation::trace::{Party, Trace};
use crate::simulation::workload::{CLIENTS, WorkerContext};
use access::Revocation;
use members::Change;
use partitions::Shape;
use seats::{WIPES, Wipe};
use strain::Strain;

/// Injects faults into a cluster, one after the other.
pub struct Faults {
    random: ChaCha12Rng,
    network: Network,
    trace: Trace,
    /// Some faults strike right after a client's answer, and some have clients of their own.
    context: WorkerContext,
    /// Number of patient clients so far.
    patient_clients: u64,
}

/// Every run has these faults. Its other faults are drawn from [`RANDOM`].
const ALWAYS: [Fault; 2] = [Fault::Partition(Shape::LeaderInMinority), Fault::LosePowerEverywhere];
/// Number of faults in a run, not counting the loss of a disk.
const ROUNDS: usize = 6;
/// Longest time of a sync on a slow disk.
const SLOW_SYNC_MAX: Duration = Duration::from_millis(400);
/// Longest time that a slow node needs to apply a log entry.
const SLOW_APPLY_MAX: Duration = Duration::from_millis(600);
/// Upper limit of the random election timeout.
const ELECTION_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The network is cut in this shape, so that some nodes cannot reach each other.
    Partition(Shape),
    Members(Change),
    /// A node loses its disk, and must get a new id without an operator. It keeps its *seat*, the number in its
    /// configuration.
    WipeSeat(Wipe),
    /// Half of the messages between nodes are lost.
    Loss,
    /// Each message between nodes takes 25 to 125 ms longer.
    Delay,
    /// One link carries 1,000 bytes per second.
    SlowLink,
    /// Half of the calls between nodes arrive twice.
    Duplicates,
    /// A node accepts connections, but never answers.
    Hang,
    /// The open streams that carry log entries to a node deliver nothing more. New streams work.
    StallStreams,
    BreakConnections,
    /// A node and the others refuse each other's connections. They take it for dead, but clients still reach it.
    RefuseConnections,
    Kill,
    LosePower,
    /// A disk fails in the middle of a transaction, and its node then loses power.
    LosePowerInTransaction,
    LosePowerEverywhere,
    /// A node loses power right after it has granted a vote.
    LosePowerAtVote,
    LosePowerAfterFlush,
    SlowDisks,
    SlowApply,
    Strain(Strain),
    Pause,
    /// All nodes except one are paused, as by SIGSTOP.
    PauseMajority,
    TransferLeadership,
    /// A node stops in an orderly way, as after SIGTERM.
    StopNode,
    RollingRestart,
    /// A follower is down until it needs a snapshot.
    FallBehind,
    /// The receiver of a snapshot crashes during the transfer.
    CrashReceiver,
    /// The sender of a snapshot crashes during the transfer.
    CrashSender,
    /// The wall clock of one node jumps.
    ShiftClock,
    ShiftAllClocks,
    /// A second process starts with a copy of a running node's disk.
    CopyNode,
    /// An operator revokes the key of a client.
    Revoke(Revocation),
    /// One client's messages reach no node, often until its session expires.
    SilenceClient,
    /// The connections of all clients break.
    CutClients,
}

impl Fault {
    /// Returns true for the faults that only kill nodes or cut their power.
    fn is_crash(self) -> bool {
        matches!(
            self,
            Self::Kill
                | Self::LosePower
                | Self::LosePowerInTransaction
                | Self::LosePowerAtVote
                | Self::LosePowerAfterFlush
                | Self::LosePowerEverywhere
        )
    }
}

/// Random faults. A fault that is listed twice is twice as likely.
const RANDOM: [Fault; 77] = [
    Fault::Partition(Shape::LeaderInMinority),
    Fault::Partition(Shape::LeaderInMajority),
    Fault::Partition(Shape::EachAlone),
    Fault::Partition(Shape::Bridge),
    Fault::Partition(Shape::Ring),
    Fault::Partition(Shape::OneWayIn),
    Fault::Partition(Shape::OneWayOut),
    Fault::Partition(Shape::OneLinkOneWay),
    Fault::Partition(Shape::OneByOne),
    Fault::Members(Change::Join),
    Fault::Members(Change::KillJoining),
    Fault::Members(Change::KillJoining),
    Fault::Members(Change::ReplaceDead),
    Fault::Members(Change::ReplaceDead),
    Fault::Members(Change::ReplaceDead),
    Fault::Members(Change::KillLeader),
    Fault::Members(Change::Interrupt),
    Fault::Members(Change::Interrupt),
    Fault::Members(Change::Remove),
    Fault::Members(Change::Remove),
    Fault::Members(Change::Drain),
    Fault::Members(Change::MoveOne),
    Fault::Members(Change::MoveAll),
    Fault::Loss,
    Fault::Delay,
    Fault::SlowLink,
    Fault::Duplicates,
    Fault::Hang,
    Fault::StallStreams,
    Fault::BreakConnections,
    Fault::RefuseConnections,
    Fault::Kill,
    Fault::Kill,
    Fault::LosePower,
    Fault::LosePower,
    Fault::LosePowerInTransaction,
    Fault::LosePowerInTransaction,
    Fault::LosePowerEverywhere,
    Fault::LosePowerAtVote,
    Fault::LosePowerAtVote,
    Fault::LosePowerAfterFlush,
    Fault::LosePowerAfterFlush,
    Fault::SlowDisks,
    Fault::SlowApply,
    Fault::Strain(Strain::SteadilySlowDisks),
    Fault::Strain(Strain::SteadilySlowDisks),
    Fault::Strain(Strain::PausedFollowers),
    Fault::Strain(Strain::PausedFollowers),
    Fault::Strain(Strain::LargeAnswers),
    Fault::Strain(Strain::LargeAnswers),
    Fault::Pause,
    Fault::Pause,
    Fault::PauseMajority,
    Fault::TransferLeadership,
    Fault::StopNode,
    Fault::RollingRestart,
    Fault::FallBehind,
    Fault::FallBehind,
    Fault::CrashReceiver,
    Fault::CrashReceiver,
    Fault::CrashSender,
    Fault::CrashSender,
    Fault::ShiftClock,
    Fault::ShiftClock,
    Fault::ShiftAllClocks,
    Fault::ShiftAllClocks,
    Fault::ShiftAllClocks,
    Fault::CopyNode,
    Fault::Revoke(Revocation::LosePower),
    Fault::Revoke(Revocation::LosePower),
    Fault::Revoke(Revocation::WhileBehind),
    Fault::Revoke(Revocation::WhileBehind),
    Fault::Revoke(Revocation::WhileBehind),
    Fault::Revoke(Revocation::Join),
    Fault::Revoke(Revocation::Race),
    Fault::SilenceClient,
    Fault::CutClients,
];

/// Returns the name of each random fault, as [`crate::simulation::coverage`] counts it.
pub fn names() -> Vec<String> {
    let mut names: Vec<String> = RANDOM.iter().map(|fault| name(*fault)).collect();
    names.extend(WIPES.map(|wipe| name(Fault::WipeSeat(wipe))));
    names.extend(illness::names());
    names.sort_unstable();
    names.dedup();
    names
}

fn name(fault: Fault) -> String {
    format!("fault: {fault:?}")
}

impl Faults {
    pub fn new(random: ChaCha12Rng, context: WorkerContext) -> Self {
        let network = context.network.clone();
        let trace = context.trace.clone();
        Self { random, network, trace, context, patient_clients: 0 }
    }

    /// Returns the faults of a run, in their order.
    fn draw_faults(&mut self) -> Vec<Fault> {
        let mut faults = ALWAYS.to_vec();
        while faults.len() < ROUNDS {
            faults.push(RANDOM[self.below(RANDOM.len() as u64) as usize]);
        }
        // Move the fixed faults to random positions.
        for position in 0..ALWAYS.len() {
            let other = self.below(ROUNDS as u64) as usize;
            faults.swap(position, other);
        }
        // Half of the runs also lose a disk.
        if self.one_in(2) {
            let wipe = WIPES[self.below(WIPES.len() as u64) as usize];
            faults.insert(self.below(ROUNDS as u64) as usize, Fault::WipeSeat(wipe));
        }
        faults
    }

    /// Injects all faults of a run. Between them, it sometimes revokes the key of a client, or deploys a module. One in
    /// four faults is not healed before the next one.
    pub async fn run(&mut self, cluster: &mut Cluster) {
        let faults = self.draw_faults();
        let mut drifted_at = Instant::now();
        // One in four runs begins with a new node, so that the short test has a join too.
        if self.context.seed % 4 == 1 {
            self.wait(2_000, 3_000).await;
            Box::pin(self.join(cluster)).await;
        }
        for fault in faults {
            self.wait(500, 3_000).await;
            if self.one_in(3) {
                self.revoke(cluster).await;
            }
            if self.one_in(2) {
                // The fault occurs during or right after the deployment.
                cluster.deploy(self.below(VERSIONS));
                self.wait(0, 300).await;
            }
            self.trace.event("fault", format_args!("{fault:?}"));
            Box::pin(self.inject(fault, cluster)).await;
            self.trace.count(name(fault));
            if self.one_in(4) {
                self.trace.count("two faults at once");
            } else {
                self.heal(cluster).await;
            }
            // The wall clock of each node runs a little fast or slow. Add its drift since the last round.
            cluster.drift(drifted_at.elapsed());
            drifted_at = Instant::now();
        }
        if self.network.calls(Kind::LeaderLoss) > 0 {
            self.trace.count("voters asked whether the leader is gone");
        }
        self.heal(cluster).await;
    }

    /// Repairs the network, and lets all nodes run. Slow disks stay slow until their node ends.
    async fn heal(&mut self, cluster: &mut Cluster) {
        self.network.heal();
        cluster.resume();
        self.trace.event("fault", "healed");
        for id in cluster.ids() {
            cluster.slow_apply(id, Duration::ZERO);
            // A *drained* node may not lead. Let it lead again.
            cluster.set_drained(id, false);
        }
        cluster.start_all().await;
    }

    /// Starts a fault, and lets it last for a while. The caller heals it.
    async fn inject(&mut self, fault: Fault, cluster: &mut Cluster) {
        let sound = LinkFaults::default();
        match fault {
            Fault::Partition(shape) => self.partition(shape, cluster).await,
            Fault::Members(change) => Box::pin(self.change_members(change, cluster)).await,
            Fault::WipeSeat(wipe) => Box::pin(self.wipe_seat(wipe, cluster)).await,
            Fault::Loss => self.disturb_links(LinkFaults { loss_percent: 50, ..sound }).await,
            Fault::Delay => self.disturb_links(LinkFaults { delay_ms: (25, 125), ..sound }).await,
            Fault::Duplicates => {
                self.disturb_links(LinkFaults { duplicate_percent: 50, ..sound }).await;
            }
            Fault::SlowLink => self.slow_link(cluster).await,
            Fault::Hang => self.hang(cluster).await,
            Fault::StallStreams => self.stall_streams(cluster).await,
            Fault::BreakConnections => self.break_connections(cluster).await,
            Fault::RefuseConnections => self.refuse_connections(cluster).await,
            Fault::SlowDisks => {
                cluster.set_sync_time(Duration::ZERO..=SLOW_SYNC_MAX);
                self.wait(1_000, 5_000).await;
            }
            Fault::SlowApply => self.slow_apply(cluster).await,
            Fault::Strain(strain) => Box::pin(self.strain(strain, cluster)).await,
            Fault::Pause => self.pause_one(cluster).await,
            Fault::PauseMajority => self.pause_majority(cluster).await,
            Fault::FallBehind => self.fall_behind(cluster).await,
            Fault::CrashReceiver | Fault::CrashSender => {
                self.crash_in_transfer(fault, cluster).await;
            }
            Fault::ShiftClock => self.shift_clock(cluster),
            Fault::ShiftAllClocks => self.shift_all_clocks(cluster).await,
            Fault::CopyNode => self.copy_node(cluster).await,
            Fault::Revoke(revocation) => Box::pin(self.revoke_with(revocation, cluster)).await,
            Fault::SilenceClient => self.silence_client(cluster).await,
            Fault::CutClients => self.cut_clients().await,
            Fault::TransferLeadership => self.transfer_leadership(cluster).await,
            Fault::StopNode => self.stop_node(cluster).await,
            Fault::RollingRestart => self.rolling_restart(cluster).await,
            Fault::Kill => self.kill(cluster).await,
            Fault::LosePower => self.lose_power(cluster).await,
            Fault::LosePowerInTransaction => self.lose_power_in_transaction(cluster).await,
            Fault::LosePowerAtVote => self.lose_power_at_vote(cluster).await,
            Fault::LosePowerAfterFlush => self.lose_power_after_flush(cluster).await,
            Fault::LosePowerEverywhere => self.lose_power_everywhere(cluster).await,
        }
        if fault.is_crash() {
            self.wait(10, 4_000).await;
        }
    }

    async fn hang(&mut self, cluster: &Cluster) {
        let node = self.leader_or_any(cluster);
        self.network.hang(node);
        self.wait(1_000, 9_000).await;
    }

    async fn break_connections(&mut self, cluster: &Cluster) {
        for _ in 0..5 {
            let node = Party::Node(self.node(cluster));
            self.network.break_connections(|a, b| a == node || b == node);
            self.wait(50, 500).await;
        }
    }

    async fn refuse_connections(&mut self, cluster: &Cluster) {
        let node = self.leader_or_any(cluster);
        for other in cluster.ids().into_iter().filter(|other| *other != node) {
            self.network.refuse(node, other);
            self.network.refuse(other, node);
        }
        self.wait(100, 9_000).await;
    }

    async fn copy_node(&mut self, cluster: &mut Cluster) {
        // The copy must notice the original node, and refuse to start. It can only do so if that node answers.
        self.heal(cluster).await;
        let node = self.leader_or_any(cluster);
        cluster.start_copy(node).await;
    }

    async fn kill(&mut self, cluster: &mut Cluster) {
        let node = self.leader_or_any(cluster);
        cluster.kill(node).await;
    }

    async fn lose_power(&mut self, cluster: &mut Cluster) {
        let node = self.leader_or_any(cluster);
        cluster.lose_power(node).await;
    }

    async fn lose_power_in_transaction(&mut self, cluster: &mut Cluster) {
        let node = self.node(cluster);
        if !cluster.is_running(node) {
            cluster.start(node).await;
        }
        // The disk stops after a few changes, so the power loss finds a transaction half written.
        cluster.break_disk(node, self.below(20));
        self.wait(10, 300).await;
        cluster.lose_power(node).await;
    }

    /// Slows the disks down, and cuts all power right after an acknowledgement. A command that was acknowledged before
    /// it was durable would be lost.
    async fn lose_power_everywhere(&mut self, cluster: &mut Cluster) {
        cluster.set_sync_time(Duration::ZERO..=SLOW_SYNC_MAX);
        self.wait(500, 1_500).await;
        self.wait_for_acknowledgement().await;
        for node in cluster.ids() {
            cluster.lose_power(node).await;
        }
    }

    /// Provokes an election, and cuts the power of the first node that grants a vote. If that node had answered before
    /// its slow disk had stored the vote, it would now forget the vote.
    async fn lose_power_at_vote(&mut self, cluster: &mut Cluster) {
        // Another fault may have left no majority for an election.
        self.heal(cluster).await;
        cluster.set_sync_time(Duration::ZERO..=SLOW_SYNC_MAX);
        let mut granted = self.network.votes_granted();
        granted.mark_unchanged();
        let node = self.leader_or_any(cluster);
        cluster.kill(node).await;
        let next_vote = tokio::time::timeout(ELECTION_MAX * 4, granted.changed());
        if !matches!(next_vote.await, Ok(Ok(()))) {
            return self.trace.event("fault", "no node grants a vote");
        }
        let voter = *granted.borrow();
        self.trace.count("power lost right after a vote");
        cluster.lose_power(voter).await;
        cluster.start(voter).await;
    }

    /// Cuts the power of a node with a slow disk right after a flush of the state. The log must be
    /// durable up to the flushed entry.
    async fn lose_power_after_flush(&mut self, cluster: &mut Cluster) {
        cluster.set_sync_time(Duration::ZERO..=SLOW_SYNC_MAX);
        self.wait(500, 1_000).await;
        let node = self.node(cluster);
        let before = cluster.durable_applied(node);
        // Wait up to 3 s for the next flush.
        for _ in 0..3_000 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            if cluster.durable_applied(node) > before {
                self.trace.count("power lost right after a flush");
                break;
            }
        }
        cluster.lose_power(node).await;
    }

    async fn slow_link(&mut self, cluster: &Cluster) {
        let from = self.node(cluster);
        let to = self.node(cluster);
        let bytes_per_second = 1_000;
        let slow = Some((from, to, bytes_per_second));
        self.disturb_links(LinkFaults { slow, ..LinkFaults::default() }).await;
    }

    /// Makes the links between nodes unreliable.
    async fn disturb_links(&mut self, faults: LinkFaults) {
        self.trace.event("fault", format_args!("{faults:?}"));
        self.network.set_link_faults(faults);
        self.wait(2_000, 8_000).await;
    }

    /// Stalls the streams of appends to a node. It must catch up without any help.
    async fn stall_streams(&mut self, cluster: &mut Cluster) {
        self.heal(cluster).await;
        self.wait(2_000, 4_000).await;
        let node = self.node(cluster);
        self.network.stall_streams(node);
        self.wait(1_000, 2_000).await;
        self.expect_catch_up(node, cluster).await;
    }

    /// Gives the node a minute to apply what is committed now. The check ends if no leader gets answers from the node.
    async fn expect_catch_up(&self, node: u64, cluster: &Cluster) {
        let statuses = || cluster.running().map(|(id, group)| (id, group.consensus().status()));
        let committed = statuses().filter_map(|(_, status)| status.committed_index).max();
        for _ in 0..600 {
            let answers_leader = statuses().any(|(_, status)| status.answering.contains(&node));
            let lags =
                statuses().any(|(id, status)| id == node && status.applied_index < committed);
            if !answers_leader || !lags {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.trace.violation(format_args!("liveness: node-{node} answers, but does not catch up"));
    }

    /// Slows the apply thread of a node down, so that it falls behind the others.
    async fn slow_apply(&mut self, cluster: &Cluster) {
        let node = self.node(cluster);
        self.trace.event("fault", format_args!("node-{node} applies slowly"));
        cluster.slow_apply(node, SLOW_APPLY_MAX);
        self.wait(4_000, 9_000).await;
    }

    async fn pause_one(&mut self, cluster: &Cluster) {
        let node = self.leader_or_any(cluster);
        self.pause_nodes(vec![node], cluster).await;
    }

    async fn pause_majority(&mut self, cluster: &Cluster) {
        let mut nodes = cluster.ids();
        let spared = self.below(nodes.len() as u64) as usize;
        nodes.remove(spared);
        self.pause_nodes(nodes, cluster).await;
    }

    /// Pauses these nodes for 1 to 10 seconds.
    async fn pause_nodes(&mut self, nodes: Vec<u64>, cluster: &Cluster) {
        nodes.into_iter().for_each(|node| cluster.pause(node));
        // The pause lasts from half an election timeout up to five of them.
        let half_timeouts = 1 + self.below(10) as u32;
        tokio::time::sleep(ELECTION_MAX / 2 * half_timeouts).await;
        cluster.resume();
        self.wait(500, 2_000).await;
    }

    /// Kills a follower. Starts it again once it needs a snapshot, or after 20 s.
    async fn fall_behind(&mut self, cluster: &mut Cluster) {
        let leader = cluster.leader();
        let others: Vec<u64> = cluster.ids().into_iter().filter(|id| Some(*id) != leader).collect();
        let node = others[self.below(others.len() as u64) as usize];
        cluster.kill(node).await;
        for _ in 0..200 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if cluster.needs_snapshot(node) {
                self.trace.count("follower needs a snapshot");
                break;
            }
        }
        cluster.start(node).await;
    }

    /// Ends the receiver or the sender of a snapshot during the transfer.
    async fn crash_in_transfer(&mut self, fault: Fault, cluster: &mut Cluster) {
        let mut calls = self.network.snapshot_calls();
        let before = calls.borrow_and_update().count;
        self.fall_behind(cluster).await;
        // Strike at one of the next 14 calls of the transfer.
        let target_count = before + 1 + self.below(14);
        let in_transfer = calls.wait_for(|calls| calls.count >= target_count);
        let waited = tokio::time::timeout(Duration::from_secs(6), in_transfer).await;
        // Copy the value, so that the channel is not locked during the waits below.
        let Ok(Ok(seen)) = waited.map(|in_time| in_time.map(|guard| *guard)) else {
            return self.trace.event("fault", "no transfer of a snapshot");
        };
        // After this short wait, the crash comes during that call, or right before the next one.
        self.wait(0, 12).await;
        let node = if fault == Fault::CrashSender { seen.last_sender } else { seen.last_receiver };
        if self.one_in(2) {
            cluster.kill(node).await;
        } else {
            cluster.lose_power(node).await;
        }
        self.trace.count("crash in the transfer of a snapshot");
        self.wait(10, 3_000).await;
        if self.one_in(2) {
            cluster.start(node).await;
            self.wait(10, 2_000).await;
        }
    }

    async fn transfer_leadership(&mut self, cluster: &mut Cluster) {
        for _ in 0..3 {
            if let Some(leader) = cluster.leader() {
                cluster.transfer_leadership(leader).await;
            }
            self.wait(100, 1_000).await;
        }
    }

    async fn stop_node(&mut self, cluster: &mut Cluster) {
        let node = self.leader_or_any(cluster);
        cluster.stop(node).await;
        self.wait(100, 4_000).await;
    }

    async fn rolling_restart(&mut self, cluster: &mut Cluster) {
        for node in cluster.ids() {
            cluster.stop(node).await;
            cluster.start(node).await;
            self.wait(500, 2_000).await;
        }
    }

    fn shift_clock(&mut self, cluster: &mut Cluster) {
        let seconds = [1, 60, 3_600][self.below(3) as usize];
        let sign = if self.one_in(2) { 1 } else { -1 };
        cluster.shift_wall_clock(sign * seconds * 1_000_000);
    }

    /// Moves the wall clocks of all nodes, once or twice. Each jump is longer than the five minutes for which an
    /// idempotency key must be kept, to show that it does not make these keys expire early.
    async fn shift_all_clocks(&mut self, cluster: &mut Cluster) {
        // A node that is about to join has an open seat, which the jump would close. So start all nodes first.
        self.heal(cluster).await;
        for _ in 0..=self.below(2) {
            let minutes = [-180, 15, 180, 180, 3 * 24 * 60][self.below(5) as usize];
            cluster.shift_all_wall_clocks(minutes * 60_000_000);
            self.wait(100, 1_000).await;
            // A leader waits ten seconds or more before the time in its log entries follows a forward jump. A new
            // leader follows sooner, so kill the leader after two in three jumps.
            if let Some(leader) = cluster.leader()
                && !self.one_in(3)
            {
                cluster.kill(leader).await;
                self.wait(1_000, 3_000).await;
                cluster.start(leader).await;
            }
        }
    }

    async fn cut_clients(&mut self) {
        for client in 1..=CLIENTS {
            let client = Party::Client(client);
            self.network.break_connections(|a, b| a == client || b == client);
            self.wait(10, 300).await;
        }
    }

    async fn silence_client(&mut self, cluster: &Cluster) {
        let client = Party::Client(1 + self.below(CLIENTS));
        for node in cluster.ids() {
            self.network.cut(client, Party::Node(node));
        }
        self.trace.event(client, "loses its connection");
        self.wait(2_000, 14_000).await;
    }

    /// Waits until a client gets its next answer to a command, for at most 2 s.
    async fn wait_for_acknowledgement(&self) {
        let before = self.context.history.answered();
        for _ in 0..2_000 {
            if self.context.history.answered() > before {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns a random node, which need not be running.
    fn node(&mut self, cluster: &Cluster) -> u64 {
        let ids = cluster.ids();
        ids[self.below(ids.len() as u64) as usize]
    }

    /// Returns the leader or a random node, with the same probability.
    fn leader_or_any(&mut self, cluster: &Cluster) -> u64 {
        let any = self.node(cluster);
        if self.one_in(2) { any } else { cluster.leader().unwrap_or(any) }
    }

    /// Returns a random number below `bound`.
    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    /// Returns true with a probability of 1 in `n`.
    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// Sleeps for a random time in this range.
    async fn wait(&mut self, from_ms: u64, to_ms: u64) {
        let ms = from_ms + self.below(to_ms - from_ms);
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
}
