//! The configuration of a node of `quorate dev`. It is the default one, with the changes that development needs.

use std::collections::BTreeMap;

use quorate_node::config::{BindAddress, Config, Endpoint, Peers};

use super::keys;
use super::plan::{ClusterPlan, node_directory};
use crate::typescript;

/// The quick builds of `--watch` in Rust use two to three times the fuel (counted instructions) of a build for
/// production. So the limit for a command is multiplied by this factor.
const WATCH_FUEL_FACTOR: u64 = 4;

pub(super) fn node_config(plan: &ClusterPlan, id: u16) -> Config {
    let ClusterPlan { args, ports, data, .. } = plan;
    let mut config = Config::default();
    config.node.id = Some(u64::from(id));
    config.node.data_dir = node_directory(data, id);

    config.listen.client = BindAddress(ports.node_client(id));
    config.listen.advertise_client = Some(Endpoint::from(ports.client(id)));
    config.listen.raft = BindAddress(ports.raft(id));
    config.listen.admin = ports.admin(id);
    config.listen.http = Some(ports.node_http(id));
    let mut peers = BTreeMap::new();
    for peer in 1..=args.nodes {
        peers.insert(u64::from(peer), Endpoint::from(ports.raft(peer)));
    }
    config.cluster.peers = Peers(peers);
    config.cluster.form = true;
    if args.secure {
        config.security.identity = Some(keys::node_identity(data, id));
    }

    // These origins have no port, because the development server of a web page can use any.
    config.http.origins = ["localhost", "127.0.0.1"].map(|host| format!("http://{host}")).into();
    // Visitors are people who have not signed in. They may send public queries.
    config.http.visitors = true;
    // The limit is low because all nodes share the file descriptors of one process.
    config.http.visitor_streams_max = 256;
    // Test users need no login provider.
    config.users.accepts_test_users = true;
    // Also accept the older version of the session protocol, which the clients of the library zio-raft speak.
    config.gateway.accept_version_1 = true;

    let watches_rust = plan.watched_module().is_some_and(|module| !typescript::is_project(&module));
    if watches_rust {
        config.genesis.fuel_per_command *= WATCH_FUEL_FACTOR;
    }
    if let Some(module) = &args.module {
        config.genesis.module = module.clone();
    }
    config
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::commands::dev::args::DevArgs;

    #[test]
    fn ports_do_not_overlap() {
        // The last case has the highest values that `--nodes` and `--client-port` allow.
        for (nodes, client_port) in [(1, 7400), (3, 7400), (9, 65477)] {
            let args = DevArgs { nodes, client_port, ..DevArgs::default() };
            let plan = ClusterPlan::alone(&args, "dev".to_owned(), Path::new("data"));
            let mut ports = vec![plan.ports.shared_http()];
            for id in 1..=nodes {
                let config = node_config(&plan, id);
                assert_eq!(config.client_endpoint().0.port(), client_port + id - 1);
                let peer = &config.cluster.peers.0[&u64::from(id)];
                assert_eq!(peer.0.port(), config.listen.raft.0.port());
                let listen = &config.listen;
                ports.extend([plan.ports.client(id), listen.raft.0, listen.admin]);
                ports.extend(listen.http);
            }
            let all = ports.len();
            ports.sort_unstable();
            ports.dedup();
            assert_eq!(ports.len(), all);
        }
    }
}
