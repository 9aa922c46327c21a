//! State shared by the handlers of the admin API.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::extract::State;
use quorate_admin_api::{ErrorCode, Health, Offer};
use quorate_core::module::Trap;
use quorate_deployment::ModuleLog;
use quorate_gateway::client_socket::ClientSocket;
use quorate_http::Api;
use quorate_network::tls::Tls;
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{Metrics, Slug, TrapCode};
use tokio::sync::{Notify, Semaphore};

use super::backup::{BackupReports, KnownArchive};
use super::error::HttpError;
use super::snapshots::ExportedSnapshots;
use crate::config::Config;
use crate::identity::NodeIdentity;
use crate::raft_group::RaftGroup;

/// Maximum number of concurrent uploads and dry runs. Each holds a whole module in memory. A further request gets the
/// error `busy`.
const UPLOADS_MAX: usize = 2;
/// A failed node waits at most this long for a last scrape of its metrics. Prometheus's default interval is 1 min.
const SCRAPE_INTERVAL_MAX: Duration = Duration::from_secs(70);

const STILL_APPLYING: &str = "the leader is busy, and is still applying earlier commands";

/// The first argument of a handler.
pub(super) type Admin = State<Arc<AdminState>>;

/// The node, as the admin API sees it. Exists before the node's files are open, so that operators
/// can follow a long start.
#[derive(Debug)]
pub(crate) struct AdminState {
    /// Id of this node.
    pub(super) node: u64,
    pub(super) name: String,
    pub(super) cluster_name: String,
    pub(super) offer: Offer,
    pub(super) metrics: Metrics,
    pub(super) driver: Driver,
    pub(super) started_at: Instant,
    pub(super) apply_status: Arc<ApplyStatus>,
    pub(super) module_log: ModuleLog,
    pub(super) snapshots: ExportedSnapshots,
    pub(super) backup_reports: BackupReports,
    pub(super) known_archive: KnownArchive,
    /// Has [`UPLOADS_MAX`] permits.
    pub(super) uploads: Semaphore,
    /// The port for clients. The admin API only reads its counters, for the metrics.
    pub(super) client_socket: Arc<dyn ClientSocket>,
    /// The certificates and keys of this node. `None` without encryption.
    pub(super) identity: Option<NodeIdentity>,
    /// Directory of the backup archive that this process keeps, if any.
    pub(crate) archive: OnceLock<String>,
    /// Weak, because a strong reference to the HTTP API would keep the node's data files open.
    pub(crate) http: OnceLock<Weak<Api>>,
    /// Notified at each request for `/metrics`.
    scraped: Notify,
    /// The running node, with its Raft, its data and its gateway. Set once the node has started.
    group: OnceLock<Arc<RaftGroup>>,
}

impl AdminState {
    pub(crate) fn new(
        node: u64,
        config: &Config,
        metrics: Metrics,
        apply_status: Arc<ApplyStatus>,
        module_log: ModuleLog,
        client_socket: Arc<dyn ClientSocket>,
        driver: Driver,
    ) -> Self {
        // Prometheus sees the first increase of a counter only if it has seen the counter at 0.
        for trap in Trap::ALL {
            metrics.module_traps.get_or_create(&TrapCode { code: Slug(trap.slug()) }).inc_by(0);
        }
        Self {
            node,
            name: config.node_name(node),
            cluster_name: config.cluster.name.clone(),
            offer: config.offer(),
            metrics,
            started_at: driver.now(),
            apply_status,
            module_log,
            snapshots: ExportedSnapshots::new(node, driver.clone()),
            backup_reports: BackupReports::default(),
            known_archive: KnownArchive::default(),
            uploads: Semaphore::new(UPLOADS_MAX),
            client_socket,
            identity: None,
            archive: OnceLock::new(),
            http: OnceLock::new(),
            scraped: Notify::new(),
            group: OnceLock::new(),
            driver,
        }
    }

    pub(crate) fn with_identity(self, identity: Option<NodeIdentity>) -> Self {
        Self { identity, ..self }
    }

    pub(super) fn certificate(&self) -> Option<Tls> {
        self.identity.as_ref().map(|identity| identity.tls.borrow().clone())
    }

    /// Returns the reason why the identity files on disk cannot be loaded.
    pub(super) fn identity_problem(&self) -> Option<String> {
        self.identity.as_ref()?.problem()
    }

    pub(super) fn note_scrape(&self) {
        self.scraped.notify_waiters();
    }

    /// Gives monitoring a last chance to see the metric `state_hash_mismatch`.
    ///
    /// A node whose data differs from that of a majority exits, and never starts again. On such a node, this waits for
    /// the next request for `/metrics`. On any other node, it returns at once.
    pub(crate) async fn show_mismatch_to_monitoring(&self) {
        if self.metrics.state_hash_mismatch.get() > 0 {
            tokio::select! {
                () = self.scraped.notified() => {}
                () = self.driver.sleep(SCRAPE_INTERVAL_MAX) => {}
            }
        }
    }

    /// Tells the handlers that the node has started.
    pub(crate) fn set_started(&self, group: Arc<RaftGroup>) {
        self.known_archive.load(&*group.node.disk);
        // A node starts once.
        let _ = self.group.set(group);
    }

    /// Returns the node once it has started, even if it has failed since.
    pub(super) fn started(&self) -> Option<&RaftGroup> {
        self.group.get().map(Arc::as_ref)
    }

    /// Returns the running node. Fails while the node starts. Also fails after a failure, because
    /// the state may be wrong then.
    pub(super) fn group(&self) -> Result<&RaftGroup, HttpError> {
        let running = self.started().filter(|group| group.failure().get().is_none());
        running.ok_or_else(HttpError::not_running)
    }

    /// Returns the running node once it has applied every command that was acknowledged before, as a query does. With
    /// `stale`, returns it at once.
    pub(super) async fn current_group(&self, stale: bool) -> Result<&RaftGroup, HttpError> {
        let group = self.group()?;
        if stale {
            return Ok(group);
        }
        let Err(not_leader) = group.catch_up().await else {
            return Ok(group);
        };
        let may_be_old = |problem: &str| {
            HttpError::unavailable(ErrorCode::NoLeader, format!("the data may be old: {problem}"))
        };
        let error: HttpError = match group.health() {
            Health { leader: None, problem: Some(problem), .. } => may_be_old(&problem),
            // The error sends the client to the leader.
            _ if not_leader.leader.is_some() => not_leader.into(),
            _ if group.leads_and_is_applying() => may_be_old(STILL_APPLYING),
            _ => may_be_old("no majority confirms the leader"),
        };
        Err(error.hint("ask another node, or accept old data with `?stale=true`"))
    }
}
