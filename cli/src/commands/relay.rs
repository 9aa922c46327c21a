//! `quorate relay`: carries the messages between all services in the services file, and serves metrics.

mod status;

use std::net::SocketAddr;

use axum::routing::get;
use clap::Args;
use futures::future::join_all;
use quorate_node::admin::HttpServer;
use quorate_operator::GrowingService;
use quorate_operator::relay::{Outboxes, Relay};
use tokio::sync::watch;

use crate::error::{Exit, Result};
use crate::local_node::runtime::driver;
use crate::metrics_page::{listen, metrics_router};
use crate::options::GlobalArgs;
use crate::services::Services;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Serves all clusters in the services file. The relay has no state, and a second one does no harm.
In a secure cluster, it needs the identity of the client `relay`.
If the file lists the empty clusters for a split, the relay follows the split without a restart.

Examples:
  quorate relay
  quorate relay --services production.toml --listen 0.0.0.0:7404";

#[derive(Debug, Args)]
pub(crate) struct RelayArgs {
    /// Serve /metrics and /livez at this address, such as 0.0.0.0:7404
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
}

pub(crate) async fn run(args: &RelayArgs, options: &GlobalArgs) -> Result {
    // A `GrowingService` has the partitions that are in use, and the empty clusters that a split may add.
    let mut services = Vec::new();
    for service in &Services::read(options)?.services {
        services.push(options.growing_service(service)?);
    }
    join_all(services.iter_mut().map(GrowingService::update)).await;
    let mut signals = Signals::new()?;
    let mut relay = Relay::new(services.iter().flat_map(GrowingService::in_use).collect())?;
    // The server runs until this value is dropped.
    let _server = match args.listen {
        Some(address) => Some(serve_metrics(address, relay.outboxes()).await?),
        None => None,
    };
    tokio::select! {
        failure = relay.run_across_splits(&mut services) => {
            // The relay never returns `Ok`, so this pattern always matches.
            let Err(error) = failure;
            return Err(error);
        }
        () = signals.next_stop() => {}
    }
    relay.close().await;
    Ok(Exit::OK)
}

/// `outboxes` has the newest status of the messages that wait in each cluster.
async fn serve_metrics(
    address: SocketAddr,
    outboxes: watch::Receiver<Outboxes>,
) -> Result<HttpServer> {
    let router = metrics_router(move || status::metrics(&outboxes.borrow()));
    listen(address, "--listen", router.route("/livez", get(async || "ok\n")), &driver()?).await
}
