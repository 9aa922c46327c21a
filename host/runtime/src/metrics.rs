//! Metrics of one node, for `/metrics`.
//!
//! Only [`DROPPED_LOG_LINES`] is global, because a process can run several nodes. Names follow etcd where it has
//! the same metric. Units are seconds and bytes, and counters end in `_total`. A test generates
//! docs/reference/metrics.md from the output, so each help text is also the metric's description in the manual.
//!
//! The file first has the sets of labels, and the [`Stage`]s in the life of a command. The list of all metrics follows,
//! in the call of `metrics!`. A *slug* is a short fixed name, such as `not-leader`.

use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use prometheus_client::encoding::{
    EncodeLabelSet, EncodeLabelValue, LabelValueEncoder, prometheus_text, text,
};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::build::BuildInfo;
use crate::process::ProcessCollector;

/// Media type of [`Metrics::encode`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Media type of [`Metrics::encode_classic`].
pub const CLASSIC_CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// The lines that the log of this process has dropped. All nodes of a process share that log.
pub static DROPPED_LOG_LINES: LazyLock<Counter> = LazyLock::new(Counter::default);

/// A histogram for each set of labels.
pub type Histograms<L> = Family<L, Histogram, fn() -> Histogram>;

/// An empty set of labels, for a metric that must be absent until it has been measured. A plain `Gauge` would show 0
/// from the start, while a `Family<NoLabels, Gauge>` appears only once it is set.
pub type NoLabels = [(&'static str, &'static str); 0];

/// The value of a label that is known at compile time, such as `not-leader`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Slug(pub &'static str);

impl EncodeLabelValue for Slug {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), fmt::Error> {
        EncodeLabelValue::encode(&self.0, encoder)
    }
}

// Each struct that derives `EncodeLabelSet` is a set of labels. Its fields are the names of the labels.

/// Another node, by id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Peer {
    pub peer: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Reason {
    /// For sessions, the reason that the protocol names, such as `not-leader`.
    pub reason: Slug,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestOutcome {
    /// `command` or `query`.
    pub kind: Slug,
    /// `applied`, `answered`, or a rejection's reason.
    pub outcome: Slug,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestKind {
    /// `command` or `query`.
    pub kind: Slug,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct HttpRoute {
    /// `call`, `query`, `calls`, `live`, `stream`, `ack`, `close` or `other`.
    pub route: Slug,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct HttpOutcome {
    /// As in [`HttpRoute`].
    pub route: Slug,
    pub status: u16,
}

/// The label of `module_apply_duration_seconds`. It has only one value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Entry {
    /// Always `apply`.
    pub entry: Slug,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct File {
    /// `raft` or `state`.
    pub file: Slug,
}

/// Defines [`Stage`] from items of the form `Variant, "slug", "what it measures";`.
macro_rules! stages {
    ($($variant:ident, $slug:literal, $meaning:literal;)*) => {
        /// A stage in the life of a command. The stages from `Core` to `Hash` are the parts of applying an entry, and
        /// run on every node. The others run only on the leader.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Stage {
            $(#[doc = $meaning] $variant,)*
        }

        impl Stage {
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$variant),*];

            fn slug(self) -> &'static str {
                match self {
                    $(Self::$variant => $slug,)*
                }
            }

            #[cfg(test)]
            fn meaning(self) -> &'static str {
                match self {
                    $(Self::$variant => $meaning,)*
                }
            }
        }
    };
}

stages! {
    Ingress, "ingress", "Decoding and queueing a message from a client. One message in 16 is measured";
    BatchWait, "batch-wait",
        "From the arrival of a command until it is packed into an entry. Only the command that waited longest counts";
    Encode, "encode", "Encoding the entry";
    Commit, "commit",
        "From proposing the entry until the leader applies it. This includes the fsyncs and the network";
    Core, "core",
        "Applying an entry, without the stages from `instance` to `hash`. One entry in 16 is measured, also for those";
    Instance, "instance", "Getting an instance of the module for a log entry";
    Guest, "guest", "Running the module's code";
    HostCalls, "host-calls", "Running the host functions that the module calls, without reading the data";
    State, "state", "Reading the data, and adding the entry's changes to it";
    Hash, "hash", "Hashing the entry, its results and its changes";
    Response, "response", "From applying the entry until its last response is queued to a client";
}

/// The label for a [`Stage`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct InStage {
    pub stage: Slug,
}

/// The result of activating a module.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct UpgradeOutcome {
    /// `activated`, or the slug of the reason for the failure.
    pub outcome: Slug,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct TrapCode {
    /// The slug of a trap.
    pub code: Slug,
}

/// The active module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ModuleInfo {
    pub name: String,
    pub version: String,
    /// SHA-256 of the module, in hexadecimal.
    pub hash: String,
    pub state_version: u32,
}

/// The labels that identify one function of the module. Each function adds 25 time
/// series to a node: three counters for the outcomes, and 22 series for the histogram of its duration.
///
/// A call under an alias counts for the function's current name. A command is not counted if its leader fails before it
/// has applied the command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Function {
    /// `command`, `query`, `timer`, `hook` or `background`.
    pub kind: Slug,
    /// A name from the module. It is never a string that a caller has chosen.
    pub function: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ClientName {
    pub client: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LineClass {
    pub level: Slug,
}

/// A collection of jobs. Prometheus itself uses the label `job`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct JobQueue {
    pub queue: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct JobsInState {
    /// As in [`JobQueue`].
    pub queue: String,
    pub state: Slug,
}

/// A counter with fractions.
pub type Seconds = Counter<f64, AtomicU64>;

/// The labels of [`Function`], and one for the outcome of a call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct FunctionOutcome {
    pub kind: Slug,
    pub function: String,
    /// The slug of a [`CallOutcome`].
    pub outcome: Slug,
}

/// The way in which a call of a function ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOutcome {
    Success,
    ApplicationError,
    Trapped,
}

impl Function {
    /// Returns the labels for each [`CallOutcome`], in the order of its variants.
    fn with_outcomes(&self) -> [FunctionOutcome; 3] {
        ["success", "application-error", "trapped"].map(|outcome| FunctionOutcome {
            kind: self.kind,
            function: self.function.clone(),
            outcome: Slug(outcome),
        })
    }
}

/// The time series of one function. They are looked up once, so that counting a call needs no lookup.
#[derive(Debug)]
pub struct FunctionSeries {
    pub label: Function,
    /// Indexed by [`CallOutcome`].
    calls: [Counter; 3],
    duration: Histogram,
}

impl FunctionSeries {
    pub fn count(&self, outcome: CallOutcome, took: Duration) {
        self.calls[outcome as usize].inc();
        observe(&self.duration, took);
    }
}

/// Defines [`Metrics`] from items of the form `field: Type = constructor, "name", "help";`.
macro_rules! metrics {
    ($($(#[$doc:meta])* $field:ident: $type:ty = $make:expr, $name:literal, $help:literal;)*) => {
        /// All metrics of one node. Cheap to clone; clones share their values.
        #[derive(Clone)]
        pub struct Metrics {
            registry: Arc<Registry>,
            $(#[doc = $help] $(#[$doc])* pub $field: $type,)*
        }

        impl Metrics {
            pub fn new() -> Self {
                let mut root = Registry::default();
                root.register_collector(Box::new(ProcessCollector));
                let registry = root.sub_registry_with_prefix("quorate");
                $(let $field: $type = $make; registry.register($name, $help, $field.clone());)*
                registry.register("build", "The binary", Info::new(BuildInfo::current()));
                Self { registry: Arc::new(root), $($field,)* }
            }

            /// Makes every metric appear in the output, also those that have no value yet.
            #[cfg(test)]
            fn expose_all(&self) {
                $(manual_test::Expose::expose(&self.$field);)*
            }
        }
    };
}

metrics! {
    has_leader: Gauge = Gauge::default(), "server_has_leader",
        "1 if this node is in contact with a leader and a majority, else 0";
    is_leader: Gauge = Gauge::default(), "server_is_leader",
        "1 if this node leads, and a majority confirms that, else 0";
    voters: Gauge = Gauge::default(), "server_voters", "Voters of the cluster";
    voters_answering: Gauge = Gauge::default(), "server_voters_answering",
        "Voters that answer this node, including itself";
    other_cluster: Gauge = Gauge::default(), "server_other_cluster",
        "1 while another cluster uses addresses of this one, else 0";
    refuses_clients: Gauge = Gauge::default(), "server_refuses_clients",
        "1 while this node refuses new clients at a limit, else 0";
    busy: Gauge = Gauge::default(), "server_busy",
        "1 while the module takes so much time that calls wait for over a second, else 0";
    compiling: Gauge = Gauge::default(), "server_compiling",
        "1 while log entries wait for this node to compile a module, else 0";
    receiving_snapshot: Gauge = Gauge::default(), "server_receiving_snapshot",
        "1 while this node receives a snapshot and stores it, else 0";
    stalled: Gauge = Gauge::default(), "server_stalled",
        "1 while work waits at a thread, a file or the network of this node, and does not move, else 0";
    commands_waiting: Gauge = Gauge::default(), "server_commands_waiting_seconds",
        "Time for which commands have waited at this leader while nothing moved. 0 on other nodes";
    gave_way: Counter = Counter::default(), "server_gave_way",
        "Times that this node has stalled as the leader, and has let the others elect a new one";
    is_learner: Gauge = Gauge::default(), "server_is_learner",
        "1 if this node is a learner, which has no vote, else 0";
    leader_changes_seen: Counter = Counter::default(), "server_leader_changes_seen",
        "Leader changes seen";
    proposals_committed: Counter = Counter::default(), "server_proposals_committed",
        "Entries proposed by this node and committed";
    proposals_applied: Counter = Counter::default(), "server_proposals_applied",
        "Entries applied";
    proposals_pending: Gauge = Gauge::default(), "server_proposals_pending",
        "Entries proposed by this node and not applied yet";
    proposals_failed: Counter = Counter::default(), "server_proposals_failed",
        "Entries proposed by this node and refused or discarded";
    slow_apply: Counter = Counter::default(), "server_slow_apply",
        "Entries that took longer than 100 ms to apply";
    read_indexes_failed: Counter = Counter::default(), "server_read_indexes_failed",
        "Failed ReadIndex rounds";
    log_lines_dropped: Counter = DROPPED_LOG_LINES.clone(), "server_log_lines_dropped",
        "Log lines that were dropped, because standard error was read too slowly";

    certificate_expires: Family<NoLabels, Gauge> = Family::default(),
        "certificate_expires_seconds",
        "Seconds until the certificate of this node expires. Absent without an identity";
    identity_unusable: Gauge = Gauge::default(), "identity_unusable",
        "1 if the identity files on disk cannot be loaded, else 0";

    raft_term: Gauge = Gauge::default(), "raft_term", "Current term";
    raft_last_log_index: Gauge = Gauge::default(), "raft_last_log_index",
        "Index of the last entry in the log";
    raft_commit_index: Gauge = Gauge::default(), "raft_commit_index",
        "Index of the last entry known to be committed";
    raft_applied_index: Gauge = Gauge::default(), "raft_applied_index",
        "Index of the last entry applied";
    raft_replication_lag: Family<Peer, Gauge> = Family::default(),
        "raft_replication_lag_entries",
        "Entries that a peer does not have yet. Only on the leader";

    log_fsync_duration: Histogram = seconds(), "disk_log_fsync_duration_seconds",
        "Time to write log entries to disk, with the fsync";
    db_size: Family<File, Gauge> = Family::default(), "disk_db_size_bytes",
        "Size of a database file";
    db_used: Family<File, Gauge> = Family::default(), "disk_db_used_bytes",
        "Size of the live data in a database file. The rest is free pages, gaps in pages, and the inner pages of the B-tree";
    disk_free: Family<NoLabels, Gauge> = Family::default(), "disk_free_bytes",
        "Free space on the disk of the data directory";
    disk_low: Gauge = Gauge::default(), "disk_low",
        "1 while this node refuses commands for lack of disk space, else 0";
    snapshots_exported: Counter = Counter::default(), "snapshots_exported",
        "Snapshots that operators have downloaded to the end";
    backup_problem: Family<NoLabels, Gauge> = Family::default(), "backup_problem",
        "1 if the backup has a problem or is silent, or its verification has failed, else 0. Absent without a report";
    backup_verified: Family<NoLabels, Gauge> = Family::default(), "backup_verified",
        "1 if a verification of the backup has passed in the last 48 hours, else 0. Absent without a report";
    snapshot_build_duration: Histogram = long_seconds(), "snapshot_build_duration_seconds",
        "Time to build a snapshot";
    snapshot_bytes: Gauge = Gauge::default(), "snapshot_bytes",
        "Size of the newest snapshot that was built or received";
    peer_round_trip_time: Histograms<Peer> = Family::new_with_constructor(seconds as _),
        "network_peer_round_trip_time_seconds",
        "Round-trip time of heartbeats to a peer";
    peer_sent_bytes: Family<Peer, Counter> = Family::default(), "network_peer_sent_bytes",
        "Bytes sent to a peer";
    peer_received_bytes: Family<Peer, Counter> = Family::default(),
        "network_peer_received_bytes",
        "Bytes received from a peer";

    sessions_active: Gauge = Gauge::default(), "sessions_active", "Sessions in the state";
    sessions_created: Counter = Counter::default(), "sessions_created", "Sessions created";
    sessions_expired: Counter = Counter::default(), "sessions_expired", "Sessions expired";
    sessions_closed: Family<Reason, Counter> = Family::default(), "sessions_closed",
        "Sessions closed, with the reason `closed-by-client`, `closed-by-module`, `closed-by-administrator`, `slow` or `split`";
    sessions_rejected: Family<Reason, Counter> = Family::default(), "sessions_rejected",
        "Rejected requests for a session";
    server_requests_dispatched: Counter = Counter::default(), "server_requests_dispatched",
        "Requests of the module sent to clients, including repeated ones";
    server_requests_acked: Counter = Counter::default(), "server_requests_acked",
        "Requests of the module acknowledged by clients";
    client_connections: Gauge = Gauge::default(), "client_connections",
        "Open client connections that completed their handshake";
    client_connections_accepted: Counter = Counter::default(), "client_connections_accepted",
        "Connections accepted on the client port, including those that were refused later";
    client_connections_refused: Family<Reason, Counter> = Family::default(),
        "client_connections_refused",
        "Client connections that ended before their handshake was complete";
    client_connections_closed: Family<Reason, Counter> = Family::default(),
        "client_connections_closed",
        "Client connections that ended after their handshake";
    client_accept_failures: Counter = Counter::default(), "client_accept_failures",
        "Client connections that could not be accepted, because the process lacks a resource";
    client_messages_refused: Family<Reason, Counter> = Family::default(),
        "client_messages_refused",
        "Invalid messages of clients. Each one closes the connection";
    client_received_messages: Counter = Counter::default(), "client_received_messages",
        "Messages received from clients";
    client_sent_messages: Counter = Counter::default(), "client_sent_messages",
        "Messages queued to clients";
    client_received_bytes: Counter = Counter::default(), "client_received_bytes",
        "Bytes received from clients";
    client_sent_bytes: Counter = Counter::default(), "client_sent_bytes",
        "Bytes sent to clients";
    client_queued_bytes: Gauge = Gauge::default(), "client_queued_bytes",
        "Bytes queued to clients and not sent yet";
    client_requests: Family<RequestOutcome, Counter> = Family::default(), "client_requests",
        "Client requests that this node answered";
    client_request_duration: Histograms<RequestKind> = Family::new_with_constructor(seconds as _),
        "client_request_duration_seconds",
        "Time from the arrival of a request to its answer";
    response_cache_hits: Counter = Counter::default(), "response_cache_hits",
        "Repeated commands that were answered from the cache";
    response_cache_evictions: Counter = Counter::default(), "response_cache_evictions",
        "Cached responses that were dropped, because the client has them";

    http_connections: Gauge = Gauge::default(), "http_connections",
        "Open connections of the HTTP API, including those of streams";
    http_streams: Gauge = Gauge::default(), "http_streams", "Open streams of the HTTP API";
    http_requests: Family<HttpOutcome, Counter> = Family::default(), "http_requests",
        "Requests that the HTTP API answered. Each call within a request of the route `calls` also counts for its own route";
    http_request_duration: Histograms<HttpRoute> = Family::new_with_constructor(seconds as _),
        "http_request_duration_seconds",
        "Time from the head of an HTTP request to the head of its response";
    http_requests_refused: Family<Reason, Counter> = Family::default(), "http_requests_refused",
        "HTTP requests that were refused at a limit of this node";
    user_keys: Family<NoLabels, Gauge> = Family::default(), "user_keys",
        "Keys with which this node can check the tokens of users. Absent without users.issuer";
    user_key_failures: Counter = Counter::default(), "user_key_failures",
        "Failed attempts to fetch or read the keys of the login provider";

    live_queries: Gauge = Gauge::default(), "live_queries", "Live queries that this node serves";
    live_query_runs: Counter = Counter::default(), "live_query_runs",
        "Calls of the module for live queries";
    live_query_equal_answers: Counter = Counter::default(), "live_query_equal_answers",
        "New answers of live queries that were not sent, because they equal the previous one";
    live_round_duration: Histogram = seconds(), "live_round_duration_seconds",
        "Time to find and run the live queries whose data has changed";

    module: Family<ModuleInfo, Gauge> = Family::default(), "module_info",
        "1 for the active module";
    function_calls: Family<FunctionOutcome, Counter> = Family::default(), "function_calls",
        "Calls of one function of the module, with the outcome `success`, `application-error` or `trapped`. The kind is \
         `command`, `query`, `timer`, `hook` or `background`. \
         Only one node counts each call, and each run of a live query counts. Repeats, dry runs and calls that \
         are refused before the module runs do not count. The function `quorate.jobs.NAME` has the reports of workers, \
         `quorate.deliver` has the messages of other services, and `(other)` has all calls without a known name";
    function_duration: Histograms<Function> = Family::new_with_constructor(call_seconds as _),
        "function_duration_seconds",
        "Time for which the module ran in a function, with its reads and writes, but without the wait for the log";
    function_paused: Family<Function, Gauge> = Family::default(), "function_paused",
        "1 for each function that an operator has paused";
    client_module_time: Family<ClientName, Seconds> = Family::default(), "client_module_seconds",
        "Time for which the module ran for a client. `(users)`, `(visitors)` and `(anonymous)` have all callers of their \
         kind, `(module)` has the calls that no client has sent, and `(other)` has the clients beyond the first 256";
    module_log_dropped: Family<LineClass, Counter> = Family::default(), "module_log_dropped",
        "Lines about the module that were too many for the node's log. The level `failure` has traps, panics and failed \
         calls, and `call` has slow and refused calls";
    module_apply_duration: Histograms<Entry> = Family::new_with_constructor(seconds as _),
        "module_apply_duration_seconds",
        "Time to apply one entry, including calls of the module";
    stage_duration: Histograms<InStage> = Family::new_with_constructor(short_seconds as _),
        "stage_duration_seconds",
        "Time of one stage in the life of an entry and its commands";
    module_fuel_consumed: Counter = Counter::default(), "module_fuel_consumed",
        "Fuel used by the module";
    module_calls: Counter = Counter::default(), "module_calls",
        "Calls of the module while entries are applied: commands, hooks and migrations";
    module_activations: Family<UpgradeOutcome, Counter> = Family::default(), "module_activations",
        "Activations of a module, including failed ones";
    module_activation_duration: Histogram = seconds(), "module_activation_duration_seconds",
        "Time to apply an entry that activates a module, including its migration. For a migration in steps, only the last entry";
    module_background_rows: Gauge = Gauge::default(), "module_background_rows",
        "Rows that the module must still convert or add to a staged index. 0 only if this work has ended";
    jobs: Family<JobsInState, Gauge> = Family::default(), "jobs",
        "Jobs in the state `waiting`, `running`, `pausing` between two attempts, or `failed`. Measured every 5 s";
    jobs_oldest: Family<JobQueue, Gauge> = Family::default(), "jobs_oldest_seconds",
        "Age of the oldest job that waits, runs or pauses, or 0. It counts from the time at which this node first saw \
         the job, also across restarts";
    jobs_unreadable: Gauge = Gauge::default(), "jobs_unreadable",
        "1 if this node cannot measure the jobs, so that their other metrics are out of date, else 0";
    messages_waiting: Gauge = Gauge::default(), "messages_waiting",
        "Messages to other services or partitions that no relay has delivered yet";
    messages_oldest: Gauge = Gauge::default(), "messages_oldest_seconds",
        "Age of the oldest waiting message, or 0";
    messages_stuck_pairs: Gauge = Gauge::default(), "messages_stuck_pairs",
        "Pairs that have stopped, or in which a message has waited for more than a minute";
    split_frozen: Gauge = Gauge::default(), "split_frozen_seconds",
        "Time for which a split has made commands wait, or 0";
    split_idle: Gauge = Gauge::default(), "split_idle_seconds",
        "Time since the last operation of an unfinished split, or 0";
    module_traps: Family<TrapCode, Counter> = Family::default(), "module_traps",
        "Calls of the module that trapped. Each code exists from the start";
    module_hook_failures: Counter = Counter::default(), "module_hook_failures",
        "Timers and other hooks that failed, or for which their entry had no fuel left. Each attempt counts";
    state_hash_mismatch: Counter = Counter::default(), "state_hash_mismatch",
        "Consistency checks at which the state of this node differed";
}

impl Metrics {
    /// Encodes all metrics as OpenMetrics text.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        text::encode(&mut text, &self.registry).expect("writing to a string cannot fail");
        text
    }

    /// Encodes all metrics in the older text format of Prometheus.
    pub fn encode_classic(&self) -> String {
        classic_text(&self.registry)
    }

    /// Records the duration of a stage.
    pub fn stage(&self, stage: Stage, took: Duration) {
        let label = InStage { stage: Slug(stage.slug()) };
        observe(&self.stage_duration.get_or_create(&label), took);
    }

    /// Records an activation. `outcome` is `activated` or the slug of the reason for the failure,
    /// and `took` is the time to apply the entry.
    pub fn count_upgrade(&self, outcome: &'static str, took: Duration) {
        self.count_upgrade_outcome(outcome);
        observe(&self.module_activation_duration, took);
    }

    /// Records no time, because a failed trial has no log entry.
    pub fn count_upgrade_outcome(&self, outcome: &'static str) {
        self.module_activations.get_or_create(&UpgradeOutcome { outcome: Slug(outcome) }).inc();
    }

    /// Returns the series of a function. New ones begin at zero.
    pub fn function(&self, kind: &'static str, name: &str) -> FunctionSeries {
        let label = Function { kind: Slug(kind), function: name.to_owned() };
        let calls =
            label.with_outcomes().map(|labels| self.function_calls.get_or_create(&labels).clone());
        let duration = self.function_duration.get_or_create(&label).clone();
        FunctionSeries { label, calls, duration }
    }

    /// Removes the series of a function from the output.
    pub fn remove_function(&self, series: &FunctionSeries) {
        for label in series.label.with_outcomes() {
            self.function_calls.remove(&label);
        }
        self.function_duration.remove(&series.label);
    }

    /// Replaces the active module in `module_info`.
    pub fn set_module(&self, info: &ModuleInfo) {
        self.module.clear();
        self.module.get_or_create(info).set(1);
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

/// Encodes a registry in the older text format of Prometheus.
pub fn classic_text(registry: &Registry) -> String {
    let mut text = String::new();
    prometheus_text::encode(&mut text, registry).expect("writing to a string cannot fail");
    text
}

pub fn observe(histogram: &Histogram, duration: Duration) {
    histogram.observe(duration.as_secs_f64());
}

// The constructors of the histograms, each with its range of buckets.

/// 1 us to 17 s, each bucket four times the one before.
fn short_seconds() -> Histogram {
    Histogram::new((0..13).map(|power| 1e-6 * f64::from(1u32 << (2 * power))))
}

/// 8 us to 2 s, each bucket twice the one before.
fn call_seconds() -> Histogram {
    Histogram::new((0..19).map(|power| 8e-6 * f64::from(1u32 << power)))
}

/// 50 us to 13 s, each bucket twice the one before.
fn seconds() -> Histogram {
    Histogram::new((0..19).map(|power| 50e-6 * f64::from(1u32 << power)))
}

/// 10 ms to 44 min, each bucket four times the one before.
fn long_seconds() -> Histogram {
    Histogram::new((0..10).map(|power| 10e-3 * f64::from(1u32 << (2 * power))))
}

#[cfg(test)]
mod manual_test;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classic_format_declares_each_sample_by_its_name() {
        let text = Metrics::new().encode_classic();
        assert!(
            text.contains(
                "# TYPE quorate_module_calls_total counter\nquorate_module_calls_total 0"
            )
        );
        assert!(text.contains("# TYPE quorate_build_info gauge\nquorate_build_info{"));
        assert!(!text.contains("# EOF"));
    }

    #[test]
    fn process_is_measured() {
        let text = Metrics::new().encode();
        let value = |name| -> f64 {
            let value = text.lines().find_map(|line| line.strip_prefix(name)).expect(name);
            value.trim().parse().expect(name)
        };
        assert!(value("process_resident_memory_bytes") > 1e6 && value("process_threads") >= 1.0);
        // At least standard input, output and error are open.
        assert!((3.0..value("process_max_fds")).contains(&value("process_open_fds")));
        assert!(value("process_start_time_seconds") > 1e9);
    }

    #[test]
    fn nodes_in_one_process_count_apart() {
        let (one, other) = (Metrics::new(), Metrics::new());
        let handle = one.clone();
        handle.leader_changes_seen.inc();
        assert!(one.encode().contains("quorate_server_leader_changes_seen_total 1\n"));
        assert!(other.encode().contains("quorate_server_leader_changes_seen_total 0\n"));
    }

    #[test]
    fn labels_are_written_as_they_are_documented() {
        let metrics = Metrics::new();
        let outcome = RequestOutcome { kind: Slug("command"), outcome: Slug("applied") };
        metrics.client_requests.get_or_create(&outcome).inc();
        metrics.raft_replication_lag.get_or_create(&Peer { peer: 2 }).set(7);
        let info = |version: &str| ModuleInfo {
            name: "kv".to_owned(),
            version: version.to_owned(),
            hash: "ab".to_owned(),
            state_version: 1,
        };
        metrics.set_module(&info("0.1.0"));
        metrics.set_module(&info("0.2.0"));
        observe(&metrics.log_fsync_duration, Duration::from_millis(1));
        let text = metrics.encode();
        for line in [
            "quorate_client_requests_total{kind=\"command\",outcome=\"applied\"} 1",
            "quorate_raft_replication_lag_entries{peer=\"2\"} 7",
            "quorate_module_info{name=\"kv\",version=\"0.2.0\",hash=\"ab\",state_version=\"1\"} 1",
            // The fsync of 1 ms lies between the bounds of these two buckets.
            "quorate_disk_log_fsync_duration_seconds_bucket{le=\"0.0008\"} 0",
            "quorate_disk_log_fsync_duration_seconds_bucket{le=\"0.0016\"} 1",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }
        assert!(!text.contains("0.1.0\",hash"), "the previous module is still there");
    }
}
