//! Prints how long each stage of a command takes, for the benchmark `load`. The times are the difference between two
//! readings of the nodes' metrics.

use anyhow::Result;
use quorate_tests::{Cluster, Metrics};

/// The label and the histogram of each stage, as in docs/reference/metrics.md. Writing the log is the largest part of
/// `commit`.
const SERIES: [(&str, &str); 13] = [
    ("ingress (per message)", "stage_duration_seconds{stage=\"ingress\"}"),
    ("batch-wait", "stage_duration_seconds{stage=\"batch-wait\"}"),
    ("encode", "stage_duration_seconds{stage=\"encode\"}"),
    ("commit", "stage_duration_seconds{stage=\"commit\"}"),
    ("  write the log", "disk_log_fsync_duration_seconds"),
    ("core", "stage_duration_seconds{stage=\"core\"}"),
    ("instance", "stage_duration_seconds{stage=\"instance\"}"),
    ("guest", "stage_duration_seconds{stage=\"guest\"}"),
    ("host-calls", "stage_duration_seconds{stage=\"host-calls\"}"),
    ("state", "stage_duration_seconds{stage=\"state\"}"),
    ("hash", "stage_duration_seconds{stage=\"hash\"}"),
    ("apply, in total", "module_apply_duration_seconds{entry=\"apply\"}"),
    ("response", "stage_duration_seconds{stage=\"response\"}"),
];

/// A reading of the metrics. Each node has one element for each of [`SERIES`].
pub(crate) struct Snapshot {
    leader: Vec<Histogram>,
    follower: Vec<Histogram>,
}

/// The totals of a stage since the start of a node.
struct Histogram {
    sum_seconds: f64,
    count: f64,
}

/// The stages between two readings. Each node has one element for each of [`SERIES`].
pub(crate) struct Stages {
    leader: Vec<Stage>,
    follower: Vec<Stage>,
}

#[derive(Clone, Copy)]
struct Stage {
    mean_us: f64,
    count: f64,
}

impl Snapshot {
    pub(crate) async fn take(cluster: &mut Cluster) -> Result<Self> {
        let leader = cluster.wait_for_leader().await?;
        let follower = cluster.follower().await?;
        Ok(Self {
            leader: histograms(&cluster.metrics(leader).await?),
            follower: histograms(&cluster.metrics(follower).await?),
        })
    }

    pub(crate) fn since(&self, before: &Self) -> Stages {
        Stages {
            leader: stages_between(&before.leader, &self.leader),
            follower: stages_between(&before.follower, &self.follower),
        }
    }
}

fn stages_between(before: &[Histogram], after: &[Histogram]) -> Vec<Stage> {
    let mut stages = Vec::new();
    for (before, after) in before.iter().zip(after) {
        let count = after.count - before.count;
        let seconds = after.sum_seconds - before.sum_seconds;
        let mean_seconds = if count > 0.0 { seconds / count } else { 0.0 };
        stages.push(Stage { mean_us: mean_seconds * 1e6, count });
    }
    stages
}

impl Stages {
    pub(crate) fn print(&self) {
        println!("{:<20} {:>9} {:>8} {:>9} {:>8}", "", "leader", "count", "follower", "count");
        for (position, (name, _)) in SERIES.iter().enumerate() {
            let Stage { mean_us: mean, count } = self.leader[position];
            let Stage { mean_us: of_follower, count: count_of_follower } = self.follower[position];
            println!(
                "{name:<20} {mean:>9.1} {count:>8.0} {of_follower:>9.1} {count_of_follower:>8.0}"
            );
        }
    }
}

/// Reads each of [`SERIES`] from the metrics of a node.
fn histograms(metrics: &Metrics) -> Vec<Histogram> {
    // The part goes before the labels: the `sum` of `a{b}` is the series `quorate_a_sum{b}`.
    let read = |series: &str, part: &str| {
        let (name, labels) = match series.split_once('{') {
            Some((name, labels)) => (name, format!("{{{labels}")),
            None => (series, String::new()),
        };
        // `fraction` reads the value as a float. A missing series counts as 0.
        metrics.fraction(&format!("quorate_{name}_{part}{labels}"))
    };
    let histograms = SERIES.iter().map(|(_, series)| Histogram {
        sum_seconds: read(series, "sum"),
        count: read(series, "count"),
    });
    histograms.collect()
}
