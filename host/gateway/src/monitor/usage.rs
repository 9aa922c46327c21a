//! Adds up the module's time by function and by caller, and decides whether the node is busy.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::function::{FunctionKind, FunctionName, OTHER};
use quorate_engine::printable;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{ClientName, Metrics, Seconds};

use super::{EndedCall, SLOW_WAIT};
use crate::module_queries::Asker;

/// The verdict looks back for one to two such periods.
const PERIOD: Duration = Duration::from_secs(5);
/// If the module runs for less than this in the recent periods, calls wait for something else, such as the disk.
const BUSY_TIME_MIN: Duration = Duration::from_secs(2);
/// Limits the labels of the metric for clients.
const CLIENTS_MAX: usize = 256;
/// Limits the callers in a period. At the limit, those with at most the mean time are forgotten.
const CALLERS_MAX: usize = 1024;

/// The module has recently run for much of the time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HighLoad {
    /// The function that has taken the most time.
    pub function: FunctionName,
    function_percent: u128,
    /// The caller that has taken the most time, such as `the client shop`.
    pub caller: String,
    caller_percent: u128,
    wait_of_calls: Duration,
    wait_of_timers: Duration,
}

impl HighLoad {
    /// Returns true if work has had to wait for long.
    pub fn is_busy(&self) -> bool {
        self.wait_of_calls.max(self.wait_of_timers) >= SLOW_WAIT
    }
}

impl fmt::Display for HighLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.wait_of_calls >= SLOW_WAIT {
            write!(f, "calls wait up to {:.1} s: ", self.wait_of_calls.as_secs_f64())?;
        } else if self.is_busy() {
            write!(f, "timers or hooks are late: ")?;
        }
        let Self { function, function_percent, caller, caller_percent, .. } = self;
        write!(
            f,
            "the {function} takes {function_percent}% of the module's time, and {caller_percent}% is spent for {caller}"
        )
    }
}

#[derive(Debug)]
pub(super) struct Usage {
    metrics: Arc<Metrics>,
    clients: BTreeMap<String, Seconds>,
    /// Operations of the log and queries run on different threads, so they are judged apart.
    operations: Window,
    queries: Window,
}

#[derive(Debug)]
struct Window {
    previous: Period,
    current: Period,
    current_since: Instant,
    /// The last call counts as recent until then. That takes longer after a long call, because the next may be running.
    recent_until: Instant,
}

#[derive(Debug, Default)]
struct Period {
    functions: BTreeMap<FunctionName, Duration>,
    callers: BTreeMap<Option<Asker>, Duration>,
    total: Duration,
    wait_of_calls: Duration,
    wait_of_timers: Duration,
}

impl Usage {
    pub(super) fn new(metrics: Arc<Metrics>, now: Instant) -> Self {
        Self {
            metrics,
            clients: BTreeMap::new(),
            operations: Window::new(now),
            queries: Window::new(now),
        }
    }

    pub(super) fn add(
        &mut self,
        call: &EndedCall<'_>,
        took: Duration,
        waited: Duration,
        now: Instant,
    ) {
        let asker = &call.origin.asker;
        self.count_for_client(asker.as_ref().map_or("(module)", Asker::label), took);
        let function = &call.function.name;
        let window = if function.kind == FunctionKind::Query {
            &mut self.queries
        } else {
            &mut self.operations
        };
        window.period_for(took, now).add(function, asker, took, waited);
    }

    fn count_for_client(&mut self, client: &str, took: Duration) {
        if let Some(seconds) = self.clients.get(client) {
            seconds.inc_by(took.as_secs_f64());
            return;
        }
        let client = if self.clients.len() < CLIENTS_MAX { client } else { OTHER };
        let label = ClientName { client: client.to_owned() };
        let seconds = self.metrics.client_module_time.get_or_create(&label).clone();
        seconds.inc_by(took.as_secs_f64());
        self.clients.insert(label.client, seconds);
    }

    pub(super) fn high_load(&self, now: Instant) -> Option<HighLoad> {
        let loads = self.queries.high_load(now).into_iter().chain(self.operations.high_load(now));
        loads.max_by_key(HighLoad::is_busy)
    }

    pub(super) fn forget_recent(&mut self, now: Instant) {
        self.operations = Window::new(now);
        self.queries = Window::new(now);
    }
}

impl Window {
    fn new(now: Instant) -> Self {
        Self {
            previous: Period::default(),
            current: Period::default(),
            current_since: now,
            recent_until: now,
        }
    }

    /// Returns the period for a call that has just ended.
    fn period_for(&mut self, took: Duration, now: Instant) -> &mut Period {
        if now > self.recent_until {
            *self = Self::new(now);
        } else if now >= self.current_since + PERIOD {
            self.previous = std::mem::take(&mut self.current);
            self.current_since = now;
        }
        self.recent_until = self.recent_until.max(now + PERIOD + 2 * took);
        &mut self.current
    }

    fn high_load(&self, now: Instant) -> Option<HighLoad> {
        let Self { previous, current, .. } = self;
        let total = previous.total + current.total;
        if now > self.recent_until || total < BUSY_TIME_MIN {
            return None;
        }
        let percent = |time: Duration| 100 * time.as_micros() / total.as_micros();
        let (function, function_time) = largest(&previous.functions, &current.functions)?;
        let (caller, caller_time) = largest(&previous.callers, &current.callers)?;
        Some(HighLoad {
            function: function.clone(),
            function_percent: percent(function_time),
            caller: describe(caller.as_ref()),
            caller_percent: percent(caller_time),
            wait_of_calls: previous.wait_of_calls.max(current.wait_of_calls),
            wait_of_timers: previous.wait_of_timers.max(current.wait_of_timers),
        })
    }
}

impl Period {
    fn add(
        &mut self,
        function: &FunctionName,
        caller: &Option<Asker>,
        took: Duration,
        waited: Duration,
    ) {
        if self.callers.len() >= CALLERS_MAX {
            let mean = self.total / CALLERS_MAX as u32;
            self.callers.retain(|_, time| *time > mean);
        }
        add_time(&mut self.functions, function, took);
        add_time(&mut self.callers, caller, took);
        self.total += took;
        let longest =
            if caller.is_some() { &mut self.wait_of_calls } else { &mut self.wait_of_timers };
        *longest = waited.max(*longest);
    }
}

/// Clones the key only if it is new.
fn add_time<K: Ord + Clone>(times: &mut BTreeMap<K, Duration>, key: &K, took: Duration) {
    match times.get_mut(key) {
        Some(time) => *time += took,
        None => _ = times.insert(key.clone(), took),
    }
}

/// Returns the element with the largest sum over both maps.
fn largest<'a, K: Ord>(
    one: &'a BTreeMap<K, Duration>,
    other: &'a BTreeMap<K, Duration>,
) -> Option<(&'a K, Duration)> {
    let sum = |key| one.get(key).into_iter().chain(other.get(key)).sum();
    one.keys().chain(other.keys()).map(|key| (key, sum(key))).max_by_key(|(_, time)| *time)
}

fn describe(caller: Option<&Asker>) -> String {
    let Some(asker) = caller else { return "the module itself".to_owned() };
    match asker {
        Asker::Client(Some(name)) => format!("the client {name}"),
        Asker::Client(None) => "anonymous clients".to_owned(),
        Asker::User(_) => {
            format!("the user {}", printable(asker.user_id().unwrap_or_default().as_bytes()))
        }
        Asker::Visitor => "visitors".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::drive::Driver;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn call(window: &mut Window, name: &str, user: u32, took: Duration, waited: Duration) {
        let function = FunctionName::new(FunctionKind::Command, name);
        let user = Asker::User(format!(r#"{{"id":"u{user}","claims":{{}}}}"#).into());
        window.period_for(took, window.current_since).add(&function, &Some(user), took, waited);
    }

    #[test]
    fn verdict_names_the_costliest_among_many_callers_and_ends_by_itself() {
        let now = Driver::simulation(0, 0).now();
        let mut window = Window::new(now);
        call(&mut window, "report", 7, 3 * SECOND, Duration::ZERO);
        assert!(!window.high_load(now).unwrap().is_busy(), "no call has waited");
        (10..10_010).for_each(|user| call(&mut window, "buy", user, SECOND / 10_000, 2 * SECOND));
        assert!(window.current.callers.len() <= CALLERS_MAX);
        assert_eq!(
            window.high_load(now).unwrap().to_string(),
            "calls wait up to 2.0 s: the command report takes 75% of the module's time, and 75% is spent for \
             the user \"u7\""
        );
        assert_eq!(window.high_load(now + 3 * PERIOD), None);
    }

    #[test]
    fn idle_module_is_not_blamed_for_a_long_wait() {
        let now = Driver::simulation(0, 0).now();
        let mut window = Window::new(now);
        call(&mut window, "buy", 1, SECOND / 1000, 4 * SECOND);
        assert_eq!(window.high_load(now), None);
    }
}
