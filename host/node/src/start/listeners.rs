//! Binds the addresses of the configuration's table `[listen]`, for `Node::start`.
//!
//! There is a method for each port, named after those who connect to it. A port that is not configured gives `None`.

use std::fmt::Display;
use std::sync::Arc;

use quorate_gateway::answer_budget::AnswerBudget;
use quorate_http::users::UserOptions;
use quorate_http::{Api, ApiOptions};
use quorate_network::server::HttpServer;
use quorate_raft::network::tcp::Incoming;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use quorate_zmtp::{ConnectionEvent, ServerSecurity, Spawner, ZmtpServer};
use tokio::sync::{mpsc, watch};

use super::config_check::{check_user_keys, ineffective_settings};
use super::error::StartError;
use super::file_descriptors::ConnectionLimits;
use super::memory_budget;
use crate::admin::{self, AdminState};
use crate::config::Config;
use crate::identity::NodeIdentity;
use crate::leader_proxy::LeaderProxy;

pub(crate) struct Listeners<'a> {
    pub(crate) config: &'a Config,
    pub(crate) driver: &'a Driver,
    /// The certificates and keys of this node. `None` without encryption.
    pub(crate) identity: Option<&'a NodeIdentity>,
    pub(crate) limits: ConnectionLimits,
}

impl Listeners<'_> {
    pub(crate) fn nodes(&self) -> Result<Incoming, StartError> {
        Incoming::bind(self.config.listen.raft.0, self.limits.nodes)
            .map_err(|error| bind_error("nodes", error))
    }

    /// Binds the port that forwards each connection to the client port of the leader.
    pub(crate) fn leader_proxy(&self) -> Result<Option<LeaderProxy>, StartError> {
        let address = self.config.listen.leader_proxy;
        let proxy = address.map(|address| LeaderProxy::bind(address.0, self.limits.proxied));
        proxy.transpose().map_err(|error| bind_error("the leader proxy", error))
    }

    /// Starts the ZeroMQ server, for clients and for the calls that other nodes forward.
    pub(crate) fn clients(
        &self,
    ) -> Result<(ZmtpServer, mpsc::Receiver<ConnectionEvent>), StartError> {
        let Self { config, driver, identity, limits } = *self;
        let security = match identity {
            Some(identity) => identity.client_security(config.security.plain_clients, driver),
            // The value never changes, so the sender can be dropped.
            None => watch::channel(Arc::new(ServerSecurity::plain())).1,
        };
        let outbound_bytes = config.gateway.queued_bytes_per_connection.get() as usize;
        let queue_bytes = memory_budget::for_each_queue(config.node.memory);
        let options = quorate_zmtp::Config {
            connections: limits.clients,
            sibling_connections: limits.members,
            outbound_bytes,
            // The limit for all connections together must not be below that for a single one.
            outbound_bytes_total: queue_bytes.max(outbound_bytes),
            inbound_bytes_total: queue_bytes,
            ..quorate_zmtp::Config::default()
        };
        let tasks = driver.clone();
        let spawner = Spawner::new(move |task| drop(tasks.task(task)));
        ZmtpServer::bind(config.listen.client.0, options, security, spawner)
            .map_err(|error| bind_error("clients", error))
    }

    /// Starts the admin API.
    pub(crate) async fn operators(
        &self,
        state: &Arc<AdminState>,
    ) -> Result<HttpServer, StartError> {
        let address = self.config.listen.admin;
        let own_name = self.config.admin_address();
        let router = admin::router(Arc::clone(state));
        let identity = self.identity.cloned();
        let server = admin::serve_at_most(
            self.limits.operators,
            address,
            own_name.host(),
            router,
            identity,
            self.driver.clone(),
        );
        server.await.map_err(|error| bind_error("operators", format!("{address}: {error}")))
    }

    /// Serves only metrics and health checks, without TLS.
    pub(crate) async fn monitoring(
        &self,
        state: &Arc<AdminState>,
    ) -> Result<Option<HttpServer>, StartError> {
        let Some(address) = self.config.listen.health else { return Ok(None) };
        let own_name = self.config.admin_address();
        let router = admin::health_router(Arc::clone(state));
        let server = admin::serve_at_most(
            self.limits.monitoring,
            address,
            own_name.host(),
            router,
            None,
            self.driver.clone(),
        );
        server
            .await
            .map(Some)
            .map_err(|error| bind_error("monitoring", format!("{address}: {error}")))
    }

    /// Starts the HTTP API. Also logs the settings that have no effect.
    pub(crate) async fn http_clients(
        &self,
        metrics: &Arc<Metrics>,
        answer_budget: &AnswerBudget,
        stopping: watch::Receiver<bool>,
    ) -> Result<Option<(HttpServer, Arc<Api>)>, StartError> {
        let Self { config, driver, identity, limits } = *self;
        for warning in ineffective_settings(config) {
            tracing::warn!("{warning}");
        }
        let Some((address, limits)) = config.listen.http.zip(limits.http) else { return Ok(None) };
        check_user_keys(config)?;
        let options = ApiOptions {
            address,
            own_name: config.admin_address().host().to_owned(),
            origins: config.http.origins.clone(),
            clients: match identity {
                Some(identity) => identity.http_clients(config.security.plain_clients),
                // Every request counts as a client without a name, which may do everything.
                None => Arc::new(|_| Ok(None)),
            },
            clients_changed: match identity {
                Some(identity) => identity.changes(driver),
                // Without an identity, there is no list of clients that could change.
                None => watch::channel(()).1,
            },
            users: UserOptions { accepts_visitors: config.http.visitors, ..config.users.options() },
            tls: match identity {
                // Programs on this host, such as a proxy, need no encryption.
                Some(identity) if !address.ip().is_loopback() => Some(identity.tls.clone()),
                _ => None,
            },
            limits,
            live_queries_max: config.http.live_queries_max as usize,
            body_bytes_total: memory_budget::for_each_queue(config.node.memory),
            answer_budget: answer_budget.clone(),
            metrics: Arc::clone(metrics),
            stopping,
        };
        let serving = quorate_http::serve(options, driver.clone()).await;
        serving.map(Some).map_err(|error| bind_error("HTTP clients", format!("{address}: {error}")))
    }
}

fn bind_error(what: &'static str, reason: impl Display) -> StartError {
    StartError::Bind { what, reason: reason.to_string() }
}
