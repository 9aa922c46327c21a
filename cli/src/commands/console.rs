//! `quorate console`: a web page that shows and controls the cluster.
//!
//! A browser cannot use the keys of an operator, so this process forwards the requests of the page to the nodes. This
//! file chooses the clusters and accepts connections. `server.rs` checks each request, and `proxy.rs` forwards it.

mod answer;
mod files;
mod proxy;
mod server;

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};

use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_layout::place::Place;
use tokio::net::TcpListener;

use self::proxy::ClusterProxy;
use self::server::ConsoleServer;
use crate::cluster_choice::ListedCluster;
use crate::commands::backup::location::ArchiveArgs;
use crate::commands::backup::row_history::RowHistories;
use crate::error::{CliError, Exit, Result, Slug};
use crate::local_node::runtime::driver;
use crate::online::online_as_server;
use crate::options::GlobalArgs;
use crate::services::Services;
use crate::terminal::output::print;
use crate::terminal::signals::Signals;

/// `quorate dev` uses this port, too, so it may be taken. See [`listen`].
const DEFAULT_PORT: u16 = 7451;

#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    /// Port of the page; if the default port is in use, a free one
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Offer all clusters of the services file in a menu
    #[arg(long)]
    all_services: bool,
    #[command(flatten, next_help_heading = "Archive for the history of rows")]
    archive: ArchiveArgs,
}

pub(crate) fn run(args: &ConsoleArgs, options: &GlobalArgs) -> Result {
    online_as_server(serve(args, options), options)
}

/// Returns the chosen cluster, or the partitions of the chosen service.
async fn chosen_clusters(options: &GlobalArgs) -> Result<Vec<ClusterProxy>> {
    let Some(partitions) = options.listed_partitions().await? else {
        return Ok(vec![ClusterProxy::unlisted(options.cluster_with_data().await?)]);
    };
    // The page opens with the first partition. The others may fail later, each for its own requests.
    if let Err(error) = &partitions[0].cluster {
        return Err(error.clone());
    }
    proxies(partitions, options)
}

/// Returns all clusters in the services file. The chosen ones come first, because the page opens with the first one.
async fn all_clusters(options: &GlobalArgs) -> Result<Vec<ClusterProxy>> {
    let mut clusters = options.all_clusters().await?;
    if let Some(service) = options.chosen_service()? {
        let is_chosen = |place: &Place| {
            place.service == service.name
                && options.partition.is_none_or(|number| number == place.partition)
        };
        // `false` sorts first.
        clusters.sort_by_key(|listed| !is_chosen(&listed.place));
    }
    proxies(clusters, options)
}

fn proxies(clusters: Vec<ListedCluster>, options: &GlobalArgs) -> Result<Vec<ClusterProxy>> {
    let file = Services::read(options)?.path;
    Ok(clusters.into_iter().map(|listed| ClusterProxy::listed(listed, &file)).collect())
}

async fn serve(args: &ConsoleArgs, options: &GlobalArgs) -> Result {
    let clusters = if args.all_services {
        all_clusters(options).await?
    } else {
        chosen_clusters(options).await?
    };
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let cannot_listen = |error| {
        CliError::refused(Slug::CannotListen, format!("listen on {address}: {error}"))
            .hint("choose another port with --port")
    };
    let listener = listen(address, DEFAULT_PORT).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    // The page sends this secret with each request, which keeps other users of this machine out.
    let secret = hex::encode(driver()?.random::<16>());
    print(&format!("console http://{address}/?key={secret}"))?;
    let mut signals = Signals::new()?;

    let histories = RowHistories::new(&args.archive, options);
    let server = ConsoleServer { port: address.port(), secret, clusters, histories };
    // Find the members of each cluster in the background, so that the page has contact even if the named nodes fail
    // later. These futures, and those of the connections, run only while the loop polls them.
    let mut searches: FuturesUnordered<_> =
        server.clusters.iter().map(ClusterProxy::find_members).collect();
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => connections.push(server.serve(stream)),
                Err(error) => return Err(CliError::host(format!("accept a connection: {error}"))),
            },
            Some(()) = connections.next() => {}
            Some(()) = searches.next() => {}
            _ = signals.next() => return Ok(Exit::OK),
        }
    }
}

/// Listens on `address`. If its port is the default one and is in use, takes a free port.
async fn listen(address: SocketAddr, default_port: u16) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse && address.port() == default_port => {
            TcpListener::bind((address.ip(), 0)).await
        }
        bound => bound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_default_port_gives_way_to_another_program() {
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let taken = other.local_addr().expect("an address");
        let console = listen(taken, taken.port()).await.expect("another port");
        assert_ne!(console.local_addr().ok(), Some(taken));
        // With a different default, `taken` counts as the user's own choice.
        let refused = listen(taken, 0).await.map(drop).map_err(|error| error.kind());
        assert_eq!(refused, Err(ErrorKind::AddrInUse));
    }
}
