//! Runs the simulation of one seed.
//!
//! It starts the nodes and the clients, and injects faults. After the last fault, the cluster must recover within a
//! time limit. Finally, the history (all calls of the clients, and their answers) is checked against the final state.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::query;
use quorate_core::validation::PacedValidation;
use quorate_node::RaftGroup;
use quorate_tests::judge::Call;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::memory::Network;
use crate::simulation::cluster::Cluster;
use crate::simulation::faults::Faults;
use crate::simulation::history::{FinalState, History, Summary};
use crate::simulation::http::{Caller, Subscriber, Watcher};
use crate::simulation::invariants::Invariants;
use crate::simulation::model::Action;
use crate::simulation::randomness::generator;
use crate::simulation::trace::Trace;
use crate::simulation::workload::{WORKERS, Worker, WorkerContext};

/// Result of a simulation.
pub struct Outcome {
    /// All events of the run, and its violations.
    pub trace: Trace,
    pub summary: String,
    /// The history, for the checker of linearizability.
    pub calls: Vec<Call>,
}

/// Time limit of each step after the last fault.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);

/// Returns the number of nodes: five for every fifth seed.
fn node_count(seed: u64) -> u64 {
    if seed.is_multiple_of(5) { 5 } else { 3 }
}

/// Runs the simulation of `seed` on this thread. Calls `on_start` with the trace first.
pub fn run(seed: u64, on_start: impl FnOnce(Trace)) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let trace = Trace::new();
        on_start(trace.clone());
        simulate(seed, trace).await
    })
}

/// Runs the cluster with a limit of one hour of virtual time, and writes the summary.
async fn simulate(seed: u64, trace: Trace) -> Outcome {
    let begin = Instant::now();
    let run = Box::pin(run_cluster(seed, trace.clone()));
    let finished = tokio::time::timeout(Duration::from_secs(3600), run).await;
    let history = finished.unwrap_or_else(|_| {
        trace.violation("the simulation does not end");
        None
    });
    let summary = history.as_ref().map(Summary::to_string).unwrap_or_default();
    trace.event("run", "ended");
    Outcome {
        summary: format!(
            "{} nodes, {summary}, {} s simulated, {} lines",
            node_count(seed),
            begin.elapsed().as_secs(),
            trace.text().lines().count()
        ),
        trace,
        calls: history.map(|history| history.calls).unwrap_or_default(),
    }
}

/// Starts the nodes and the clients, injects the faults, and makes the final checks. Returns the summary of the
/// history, or `None` if the final state could not be read.
async fn run_cluster(seed: u64, trace: Trace) -> Option<Summary> {
    let invariants = Invariants::new(trace.clone());
    // The network shows each granted vote to the checks.
    let checker = invariants.clone();
    let check_vote = Box::new(move |voter, vote: &_| checker.vote_granted(voter, vote));
    // Each part has its own stream of random numbers: 1 is for the network, and 3 for the faults.
    let network = Network::random(generator(seed, 1), check_vote);
    let history = History::new(trace.clone());
    let mut cluster =
        Cluster::new(seed, node_count(seed), network.clone(), trace.clone(), invariants.clone());
    for node in cluster.ids() {
        cluster.start(node).await;
    }

    // Start the clients. Workers use the client library. The others use the HTTP API: the caller sends commands and
    // queries, the subscriber receives broadcasts, and each watcher follows a live query at one node.
    let context = WorkerContext {
        seed,
        network: network.clone(),
        trace: trace.clone(),
        invariants: invariants.clone(),
        history: history.clone(),
    };
    let (stop, stopped) = watch::channel(false);
    let workers = start_workers(&context, &stopped).await?;
    // The workers have the client ids 1 to `WORKERS`, and the clients of the HTTP API take the next ones.
    let caller = tokio::spawn(Caller::new(context.clone(), WORKERS + 1).run(stopped.clone()));
    let subscriber = Subscriber::start(context.clone(), WORKERS + 2);
    let start_watcher = |node| Watcher::start(context.clone(), WORKERS + 2 + node, node);
    let watchers: Vec<_> = cluster.ids().into_iter().map(start_watcher).collect();

    let mut faults = Faults::new(generator(seed, 3), context.clone());
    faults.run(&mut cluster).await;
    // An ill minority leaves a healthy majority only if all voters run.
    wait_for_members(&mut cluster, &trace).await;
    Box::pin(faults.make_minority_ill(&mut cluster)).await;

    trace.event("run", "no more faults");
    wait_for_enough_answers(&history, &trace).await;
    stop.send_replace(true);
    let mut workers = wait_for_clients(workers, caller, &trace).await;

    wait_for_members(&mut cluster, &trace).await;
    let final_state = read_final_state(context, &trace, &mut workers, subscriber, watchers).await;
    wait_until_equal(&cluster, &invariants, &trace).await;
    wait_for_access_list(&cluster, &trace).await;
    for (id, group) in cluster.running() {
        invariants.check_records(id, group.state(), &mut PacedValidation::default());
    }

    let final_state = final_state?;
    cluster.check_deployments(final_state.data_version);
    Some(history.check(&final_state))
}

/// Connects and starts one worker after another. Reports a violation and returns `None` if one gets no session.
async fn start_workers(
    context: &WorkerContext,
    stopped: &watch::Receiver<bool>,
) -> Option<Vec<JoinHandle<Worker>>> {
    let mut workers = Vec::new();
    for id in 1..=WORKERS {
        match Worker::connect(context.clone(), id).await {
            Ok(worker) => workers.push(tokio::spawn(worker.run(stopped.clone()))),
            Err(error) => {
                context.trace.violation(format_args!("client {id} gets no session: {error}"));
                return None;
            }
        }
    }
    Some(workers)
}

/// Lets the clients go on until the history is long enough to test something. The faults may have kept the cluster
/// from serving for almost the whole run.
async fn wait_for_enough_answers(history: &History, trace: &Trace) {
    let deadline = Instant::now() + STEP_TIME_MAX;
    let violation = "liveness: the clients get too few answers";
    require(trace, deadline, violation, || history.has_enough_answers()).await;
}

/// Waits until the tasks of the stopped clients end. Returns the workers, which still have their sessions.
async fn wait_for_clients(
    workers: Vec<JoinHandle<Worker>>,
    caller: JoinHandle<()>,
    trace: &Trace,
) -> Vec<Worker> {
    let mut ended = Vec::new();
    for worker in workers {
        match tokio::time::timeout(STEP_TIME_MAX * 2, worker).await {
            Ok(worker) => ended.push(worker.expect("a client does not panic")),
            Err(_) => trace.violation("liveness: a client does not end"),
        }
    }
    match tokio::time::timeout(STEP_TIME_MAX * 2, caller).await {
        Ok(result) => result.expect("a client does not panic"),
        Err(_) => trace.violation("liveness: the client of the HTTP API does not end"),
    }
    ended
}

/// Waits until each node has confirmed the newest list of clients in its state.
async fn wait_for_access_list(cluster: &Cluster, trace: &Trace) {
    let version = |group: &RaftGroup| query::access_version(&*group.state().view()).ok();
    let is_confirmed =
        || cluster.running().all(|(_, group)| group.access().confirmed_version() == version(group));
    let violation = "liveness: a node does not confirm the newest list of clients";
    require(trace, Instant::now() + STEP_TIME_MAX, violation, is_confirmed).await;
}

/// Waits for a condition. Reports a violation if it does not hold at the deadline.
async fn require(trace: &Trace, deadline: Instant, violation: &str, holds: impl Fn() -> bool) {
    while !holds() {
        if Instant::now() > deadline {
            return trace.violation(violation);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until the members are as planned, and removed nodes have stopped.
async fn wait_for_members(cluster: &mut Cluster, trace: &Trace) {
    let deadline = Instant::now() + STEP_TIME_MAX;
    loop {
        // Restart each node that has failed or is not running.
        cluster.start_all().await;
        match cluster.check_members().await {
            Ok(()) => return trace.event("run", "all members are as planned"),
            Err(difference) if Instant::now() > deadline => {
                return trace.violation(format_args!("liveness: wrong members: {difference}"));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
}

/// Reads the final state with a new client. Before that, it checks that a last broadcast reaches all subscribers, lets
/// all timers fire, and checks that a last addition reaches all live queries.
async fn read_final_state(
    context: WorkerContext,
    trace: &Trace,
    workers: &mut [Worker],
    subscriber: Subscriber,
    watchers: Vec<Watcher>,
) -> Option<FinalState> {
    // No other client has the id 0.
    let mut worker = match Worker::connect(context, 0).await {
        Ok(worker) => worker,
        Err(error) => {
            trace.violation(format_args!("liveness: a new client gets no session: {error}"));
            return None;
        }
    };

    // The response is the number of all broadcasts.
    let Some(broadcasts) = worker.command(Action::Broadcast).await else {
        trace.violation("liveness: the command of a new client fails");
        return None;
    };
    wait_for_broadcasts(broadcasts, workers, &subscriber, trace).await;
    subscriber.stop();

    // Let all timers fire. The longest is set to four seconds. Wait longer, because timers follow the time in the log
    // entries, and the leader slows that time by up to 10 % while it is ahead of the nodes' clocks.
    tokio::time::sleep(Duration::from_secs(10)).await;

    let total = worker.command(Action::Add(1)).await;
    // If the addition got no response, there is no total to wait for.
    if let Some(total) = total {
        let deadline = Instant::now() + STEP_TIME_MAX;
        let is_current = || watchers.iter().all(|watcher| watcher.total() >= total);
        require(trace, deadline, "live: a stream does not get the last change", is_current).await;
    }
    drop(watchers);
    let final_state = worker.final_state().await;
    if final_state.is_none() {
        trace.violation("liveness: a new client cannot read");
    }
    final_state
}

/// Waits until each worker and the subscriber have received this number of broadcasts.
async fn wait_for_broadcasts(
    broadcasts: u64,
    workers: &mut [Worker],
    subscriber: &Subscriber,
    trace: &Trace,
) {
    let deadline = Instant::now() + STEP_TIME_MAX;
    let missing = "requests: the HTTP stream does not have all of them";
    require(trace, deadline, missing, || subscriber.has_received(broadcasts)).await;

    // Each request that a worker drops delays all later ones by seconds. So each broadcast has its own time limit.
    for broadcast in 0..=broadcasts {
        let deadline = Instant::now() + STEP_TIME_MAX;
        while let Some(behind) = workers.iter_mut().find(|worker| !worker.has_received(broadcast)) {
            if Instant::now() > deadline {
                let name = behind.name();
                return trace
                    .violation(format_args!("requests: {name} lacks broadcast {broadcast}"));
            }
            // A worker whose session has ended gets no broadcasts. This call lets it notice the end, and open a new one.
            behind.check_session().await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Waits until all nodes have applied all committed entries and have the same state.
async fn wait_until_equal(cluster: &Cluster, invariants: &Invariants, trace: &Trace) {
    let deadline = Instant::now() + STEP_TIME_MAX;
    loop {
        let states: BTreeMap<_, _> = cluster.hosts().map(|(id, host)| (id, host.state())).collect();
        let (applied, hash) = states.values().next().copied().unwrap_or_default();
        let all_run = states.len() == cluster.ids().len();
        let all_equal = states.values().all(|state| *state == (applied, hash));
        if all_run && all_equal && applied >= invariants.committed_index() {
            return trace.event("run", format_args!("all nodes have applied {applied}"));
        }
        if Instant::now() > deadline {
            let committed = invariants.committed_index();
            return trace.violation(format_args!(
                "liveness: the nodes stay different; committed: {committed}, states: {states:02x?}"
            ));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
