//! Measures the stages of applying an entry. While a nested stage runs, the time of the outer one
//! stops.
//!
//! The apply thread starts a [`Stopwatch`] for a sample of the entries. `core` reports its stages through [`Meter`].
//!
//! The stage `Instance` creates an instance of the module, `Guest` runs the module's code, and `HostCalls` runs the
//! functions that the module imports. `State` reads and changes the data. `Hash` hashes the entry, its results and its
//! changes. All remaining time counts as the stage `Core`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_core::idempotency::KeyFilters;
use quorate_core::meter::{ApplyPhase, Meter};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};

use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{Metrics, Stage};

/// The measured stages, in the order of [`Stage`]. The outermost stage, `Core`, has position 0.
const STAGES: [Stage; 6] =
    [Stage::Core, Stage::Instance, Stage::Guest, Stage::HostCalls, Stage::State, Stage::Hash];

/// The times of one entry. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Stopwatch {
    driver: Driver,
    laps: Arc<Mutex<Laps>>,
}

#[derive(Debug)]
struct Laps {
    /// The running stages as positions in [`STAGES`], the innermost one last. Never empty.
    running: Vec<usize>,
    /// The last time that a stage began or ended.
    since: Instant,
    /// The total time of each stage.
    spent: [Duration; STAGES.len()],
}

impl Laps {
    /// Adds the time from `since` until `now` to the innermost running stage.
    fn charge_running_stage(&mut self, now: Instant) {
        let running = self.running.last().copied().unwrap_or(0);
        self.spent[running] += now.saturating_duration_since(self.since);
        self.since = now;
    }
}

impl Stopwatch {
    pub fn start(driver: &Driver) -> Self {
        let laps =
            Laps { running: vec![0], since: driver.now(), spent: [Duration::ZERO; STAGES.len()] };
        Self { driver: driver.clone(), laps: Arc::new(Mutex::new(laps)) }
    }

    /// Wraps `state`, so that reads of it are measured.
    pub fn reading(&self, state: Arc<dyn StateView>) -> Arc<dyn StateView> {
        let watch = self.clone();
        Arc::new(MeasuredView { state, watch })
    }

    /// Measures `work` as a part of [`Stage::State`].
    pub fn state<T>(&self, work: impl FnOnce() -> T) -> T {
        self.begin_stage(Stage::State);
        let done = work();
        self.end();
        done
    }

    /// Stops the time until [`Stopwatch::resume`].
    pub(super) fn pause(&self) {
        self.laps().charge_running_stage(self.driver.now());
    }

    pub(super) fn resume(&self) {
        self.laps().since = self.driver.now();
    }

    /// Adds the times to `metrics`.
    pub fn stop(&self, metrics: &Metrics) {
        for (stage, spent) in STAGES.into_iter().zip(self.spent()) {
            metrics.stage(stage, spent);
        }
    }

    /// Returns the time of each stage so far, in the order of the variants of [`Stage`] from `Core` to `Hash`.
    pub fn spent(&self) -> [Duration; STAGES.len()] {
        let mut laps = self.laps();
        laps.charge_running_stage(self.driver.now());
        laps.spent
    }

    /// Begins a nested stage. [`Meter::end`] ends it.
    fn begin_stage(&self, stage: Stage) {
        let mut laps = self.laps();
        laps.charge_running_stage(self.driver.now());
        let position = STAGES.iter().position(|known| *known == stage);
        laps.running.push(position.unwrap_or(0));
    }

    fn laps(&self) -> MutexGuard<'_, Laps> {
        self.laps.lock()
    }
}

impl Meter for Stopwatch {
    fn begin(&self, phase: ApplyPhase) {
        self.begin_stage(match phase {
            ApplyPhase::Instance => Stage::Instance,
            ApplyPhase::Guest => Stage::Guest,
            ApplyPhase::HostCalls => Stage::HostCalls,
            ApplyPhase::Hash => Stage::Hash,
        });
    }

    fn end(&self) {
        let mut laps = self.laps();
        laps.charge_running_stage(self.driver.now());
        laps.running.pop();
    }
}

/// A view whose reads count as [`Stage::State`].
#[derive(Debug)]
struct MeasuredView {
    state: Arc<dyn StateView>,
    watch: Stopwatch,
}

impl StateView for MeasuredView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.watch.state(|| self.state.get(key))
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.watch.state(|| self.state.scan(start, end, order, visit))
    }

    fn key_filters(&self) -> Option<&KeyFilters> {
        self.state.key_filters()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nested_stage_stops_the_time_of_the_outer_one() {
        let driver = Driver::simulation(1, 0);
        let watch = Stopwatch::start(&driver);
        let pass = |ms| tokio::time::advance(Duration::from_millis(ms));
        pass(1).await;
        watch.begin(ApplyPhase::Guest);
        pass(10).await;
        watch.begin(ApplyPhase::HostCalls);
        pass(100).await;
        watch.end();
        pass(20).await;
        watch.end();
        pass(2).await;
        let metrics = Metrics::new();
        watch.stop(&metrics);
        let text = metrics.encode();
        for (stage, seconds) in
            [("core", "0.003"), ("guest", "0.03"), ("host-calls", "0.1"), ("hash", "0.0")]
        {
            let line =
                format!("quorate_stage_duration_seconds_sum{{stage=\"{stage}\"}} {seconds}\n");
            assert!(text.contains(&line), "{line} in {text}");
        }
    }
}
