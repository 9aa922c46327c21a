//! Shows the jobs of the active module in the metrics: their number in each state, and the age of the oldest.
//!
//! The node reads the library's records itself, so this works for modules that were built with an older library.

mod arrivals;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_rows::JobBacklog;
use quorate_runtime::metrics::{JobQueue, JobsInState, Metrics, Slug};
use quorate_storage::disk::Disk;
use quorate_storage::marker_file;
use quorate_upgrade::declared;

use self::arrivals::Arrivals;
use super::gauges::gauge_value;
use crate::context::NodeContext;

const ROUND_PAUSE: Duration = Duration::from_secs(5);
/// The file in the data directory with the [`Arrivals`] of each queue that has open jobs.
const ARRIVALS_FILE: &str = "job-arrivals";
const STATES: [&str; 4] = ["waiting", "running", "pausing", "failed"];

type ArrivalsByQueue = BTreeMap<String, Arrivals>;

#[derive(Default)]
struct JobMetrics {
    /// The module that declares `queues`.
    module: Option<ModuleHash>,
    /// The names of the collections of jobs.
    queues: Vec<String>,
    /// The content of [`ARRIVALS_FILE`], unless writing it has failed.
    arrivals: ArrivalsByQueue,
}

/// Updates the metrics until the task is dropped.
pub(crate) async fn measure(node: NodeContext) {
    let disk = Arc::clone(&node.disk);
    let arrivals = node.driver.blocking(move || read_arrivals(&*disk)).await;
    let mut jobs = JobMetrics { arrivals, ..JobMetrics::default() };
    loop {
        let context = node.clone();
        let round = move || {
            let updated = jobs.update(&context);
            let was_unreadable = context.metrics.jobs_unreadable.set(updated.is_err().into()) == 1;
            if let Err(fault) = updated
                && !was_unreadable
            {
                tracing::warn!(%fault, "cannot measure the jobs");
            }
            jobs
        };
        jobs = node.driver.blocking(round).await;
        node.driver.sleep(ROUND_PAUSE).await;
    }
}

impl JobMetrics {
    /// Blocks the thread.
    fn update(&mut self, node: &NodeContext) -> Result<(), Fault> {
        // Read the data as queries see it, which excludes the changes of an unfinished migration.
        let state = query::visible_state(node.state.view())?;
        self.follow_active_module(&*state, node)?;
        if self.module.is_none() {
            return Ok(());
        }
        let now = node.driver.wall_us() / 1_000_000;
        let mut all_arrivals = ArrivalsByQueue::new();
        for queue in &self.queues {
            let backlog = JobBacklog::read(&*state, queue)?;
            let mut age = 0;
            if let Some(oldest_id) = backlog.oldest_open_id {
                let mut arrivals = self.arrivals.get(queue).cloned().unwrap_or_default();
                arrivals.observe(oldest_id, backlog.counters.submitted, now);
                age = arrivals.age_of_oldest(now);
                all_arrivals.insert(queue.clone(), arrivals);
            }
            show(&node.metrics, queue, &backlog, age);
        }
        if all_arrivals != self.arrivals {
            self.arrivals = all_arrivals;
            let json = serde_json::to_string(&self.arrivals).expect("the arrivals have JSON");
            if let Err(error) = marker_file::write(&*node.disk, ARRIVALS_FILE, &json) {
                tracing::warn!("cannot write the file {ARRIVALS_FILE}: {error}");
            }
        }
        Ok(())
    }

    /// Asks a newly active module for its queues, and removes the metrics of those that are gone.
    fn follow_active_module(
        &mut self,
        state: &dyn StateView,
        node: &NodeContext,
    ) -> Result<(), Fault> {
        let Some(active) = query::active_module(state)? else { return Ok(()) };
        // Another task compiles the module. Until then, the known queues are measured.
        if self.module == Some(active.hash) || !node.modules.is_loaded(active.hash) {
            return Ok(());
        }
        let collections = declared::collections(state, &*node.modules)?.unwrap_or_default();
        let jobs = collections.into_iter().filter(|collection| collection.kind == "jobs");
        let queues: Vec<String> = jobs.map(|collection| collection.name).collect();
        for gone in self.queues.iter().filter(|queue| !queues.contains(queue)) {
            hide(&node.metrics, gone);
        }
        self.queues = queues;
        self.module = Some(active.hash);
        Ok(())
    }
}

fn show(metrics: &Metrics, queue: &str, backlog: &JobBacklog, age: u64) {
    let counters = &backlog.counters;
    let counts = [counters.waiting, counters.running, counters.pausing, counters.failed];
    for (state, count) in STATES.into_iter().zip(counts) {
        let labels = JobsInState { queue: queue.to_owned(), state: Slug(state) };
        metrics.jobs.get_or_create(&labels).set(gauge_value(count));
    }
    metrics.jobs_oldest.get_or_create(&JobQueue { queue: queue.to_owned() }).set(gauge_value(age));
}

fn hide(metrics: &Metrics, queue: &str) {
    for state in STATES {
        metrics.jobs.remove(&JobsInState { queue: queue.to_owned(), state: Slug(state) });
    }
    metrics.jobs_oldest.remove(&JobQueue { queue: queue.to_owned() });
}

/// Without a readable file, the ages count from now.
fn read_arrivals(disk: &dyn Disk) -> ArrivalsByQueue {
    let read = || -> std::io::Result<ArrivalsByQueue> {
        if !disk.exists(ARRIVALS_FILE)? {
            return Ok(ArrivalsByQueue::new());
        }
        let file = disk.open(ARRIVALS_FILE)?;
        let mut json = vec![0; file.length()? as usize];
        file.read_exact_at(0, &mut json)?;
        Ok(serde_json::from_slice(&json)?)
    };
    read().unwrap_or_else(|error| {
        tracing::warn!("cannot read the file {ARRIVALS_FILE}: {error}");
        ArrivalsByQueue::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_queue_is_escaped_once() {
        let metrics = Metrics::new();
        let backlog = JobBacklog { counters: Default::default(), oldest_open_id: None };
        show(&metrics, "a\"b\\c\n", &backlog, 0);
        for text in [metrics.encode(), metrics.encode_classic()] {
            assert!(text.contains(r#"{queue="a\"b\\c\n"}"#), "{text}");
        }
    }
}
