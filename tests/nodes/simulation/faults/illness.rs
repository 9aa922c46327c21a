//! Makes a minority of the voters *ill*: they run and answer, but one of their threads or some of their links are stuck
//! for good. The healthy majority must serve again without any repair.

use std::time::Duration;

use quorate_runtime::drive::BLOCKING_THREADS;
use tokio::time::{Instant, timeout};

use super::Faults;
use crate::simulation::cluster::Cluster;
use crate::simulation::model::{Action, Query};
use crate::simulation::trace::Party;
use crate::simulation::workload::Worker;

/// Time for a client to get a command and a query through. The waits of earlier faults, or of a second ill node, can
/// make a leader patient for over 30 s.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);
/// The client that probes the cluster. No other client has this id.
const PROBING_CLIENT: u64 = 99;
/// Number of probes. Together they fill the memtables and the queue of the log, so each illness comes to matter.
const PROBES: u32 = 20;
/// The size of a probe's command, and of the data that it stores.
const PROBE_BYTES: u32 = 4_000;
/// Heartbeats and votes are smaller than this, and a log entry with a few commands is larger.
const LARGE_BYTES_MIN: u64 = 300;

#[derive(Debug, Clone, Copy)]
enum Illness {
    /// The thread with this name hangs. For the log and the flush, that is the same as a file that hangs.
    Thread(&'static str),
    /// The links to all other nodes lose messages.
    AllLinks(Direction, Size),
    /// The link to one other node loses messages.
    OneLink(Direction, Size),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    In,
    Out,
    Both,
}

/// The messages that a link loses.
#[derive(Debug, Clone, Copy)]
enum Size {
    Any,
    Large,
}

const ILLNESSES: [Illness; 14] = [
    Illness::Thread("quorate-log"),
    Illness::Thread("quorate-flush"),
    Illness::Thread("quorate-apply"),
    Illness::Thread("quorate-gateway"),
    Illness::Thread(BLOCKING_THREADS),
    Illness::AllLinks(Direction::In, Size::Any),
    Illness::AllLinks(Direction::Out, Size::Any),
    Illness::AllLinks(Direction::In, Size::Large),
    Illness::AllLinks(Direction::Out, Size::Large),
    Illness::AllLinks(Direction::Both, Size::Large),
    Illness::OneLink(Direction::In, Size::Any),
    Illness::OneLink(Direction::Out, Size::Any),
    Illness::OneLink(Direction::In, Size::Large),
    Illness::OneLink(Direction::Out, Size::Large),
];

/// Returns the name of each illness, as [`crate::simulation::coverage`] counts it.
pub(super) fn names() -> [String; ILLNESSES.len()] {
    ILLNESSES.map(name)
}

fn name(illness: Illness) -> String {
    format!("illness: {illness:?}")
}

impl Faults {
    /// Makes a minority ill, usually with the leader, and checks that the cluster serves. Then restarts the ill nodes.
    pub async fn make_minority_ill(&mut self, cluster: &mut Cluster) {
        let Ok(mut client) = Worker::connect(self.context.clone(), PROBING_CLIENT).await else {
            return self.trace.violation("liveness: a new client gets no session");
        };
        let gave_way_before = cluster.times_given_way();
        let minority = self.draw_minority(cluster);
        for node in &minority {
            let illness = ILLNESSES[self.below(ILLNESSES.len() as u64) as usize];
            self.trace.event(Party::Node(*node), format_args!("is ill: {illness:?}"));
            self.trace.count(name(illness));
            self.make_ill(*node, illness, cluster);
        }

        for _ in 0..PROBES {
            let began = Instant::now();
            if timeout(RECOVERY_TIME_MAX, probe(&mut client)).await.is_err() {
                self.trace.violation(format_args!(
                    "liveness: the cluster does not serve, although only {minority:?} are ill"
                ));
                break;
            }
            self.trace.event(client.name(), format_args!("was served after {:?}", began.elapsed()));
        }
        if cluster.times_given_way() > gave_way_before {
            self.trace.count("ill leader gave way");
        }

        for node in minority {
            cluster.kill(node).await;
        }
        self.heal(cluster).await;
    }

    /// Returns as many voters as may fail. In three of four cases, the leader is among them.
    fn draw_minority(&mut self, cluster: &Cluster) -> Vec<u64> {
        let Some(membership) = cluster.membership() else { return Vec::new() };
        let mut voters = Vec::from_iter(membership.voters.newest());
        self.shuffle(&mut voters);
        if !self.one_in(4) {
            voters.sort_by_key(|voter| Some(*voter) != cluster.leader());
        }
        voters.truncate((voters.len() - 1) / 2);
        voters
    }

    fn make_ill(&mut self, node: u64, illness: Illness, cluster: &Cluster) {
        let mut others = cluster.ids();
        others.retain(|other| *other != node);
        self.shuffle(&mut others);
        let (others, direction, size) = match illness {
            Illness::Thread(thread) => return cluster.hang_thread(node, thread),
            Illness::AllLinks(direction, size) => (&others[..], direction, size),
            Illness::OneLink(direction, size) => (&others[..1], direction, size),
        };
        let bytes_min = match size {
            Size::Any => 0,
            Size::Large => (LARGE_BYTES_MIN + self.below(2_000)) as usize,
        };
        let ill = Party::Node(node);
        for other in others.iter().copied().map(Party::Node) {
            if direction != Direction::In {
                self.network.cut_for_large(ill, other, bytes_min);
            }
            if direction != Direction::Out {
                self.network.cut_for_large(other, ill, bytes_min);
            }
        }
    }
}

/// Returns once a large command and then a query have succeeded.
async fn probe(client: &mut Worker) {
    while client.padded_command(Action::Fill(PROBE_BYTES), PROBE_BYTES as usize).await.is_none() {}
    while client.read(Query::Total).await.is_none() {}
}
