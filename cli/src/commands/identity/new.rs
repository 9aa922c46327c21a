//! `quorate identity new`: generates the directory of a new cluster, with the first operator and all nodes.
//!
//! The identities belong to *seats*: numbered positions in the cluster. A node that has lost its data gets a new id, but
//! keeps its seat. Each `--host` gets a seat and a configuration file. With `--kubernetes`, the seats are the pods of a
//! Helm release.
//!
//! The hidden flag `--node` names hosts too, for scripts from earlier releases. Its nodes get fixed ids instead of
//! seats, unless `--seats` is also given. In both cases, their ports for HTTP and probes stay closed.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_core::seat::SEAT_MAX;
use serde_json::json;

use crate::error::{CliError, Result};
use crate::keys::cluster_folder::{ClusterFolder, FIRST_OPERATOR, OperatorRole};
use crate::keys::kubernetes::{Release, SECRET};
use crate::keys::node_config::{
    CLIENT_PORT, Host, NodeNumber, OptionalPorts, RAFT_PORT, node_config, parse_host,
};
use crate::keys::shared_settings::SharedSettings;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(super) const HELP: &str = "\
The name of the directory becomes the name of the cluster. Each seat and the operator `admin` have a
directory in it. A node that loses its data takes its seat again by itself. The nodes use the ports
7400 to 7403, and 7450 for HTTP. Whoever has the file ca.key can control the cluster.

Examples:
  quorate identity new prod --host 10.0.0.1 --host 10.0.0.2 --host 10.0.0.3
  quorate identity new prod-2 --host 10.0.2.1 --config-from prod/seat-1/quorate.toml
  quorate identity new orders --kubernetes orders.shop --seats 5";

const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// The Helm chart runs at least this many pods.
const PODS_MIN: u64 = 3;

#[derive(Debug, Args)]
pub(crate) struct NewIdentityArgs {
    /// Directory to create
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Address of a host, without a port; can be repeated. The seats count from 1, or from SEAT
    #[arg(long = "host", value_name = "[SEAT=]HOST", value_parser = parse_node)]
    #[arg(required_unless_present_any = ["seats", "nodes"], conflicts_with_all = ["seats", "nodes", "kubernetes"])]
    hosts: Vec<NodeArg>,
    /// Configuration of a node of another cluster, from which the settings for users, HTTP
    /// and clients are copied
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seats", "nodes", "kubernetes"])]
    config_from: Option<PathBuf>,
    /// Like --host, but without seats, and with the ports for HTTP and probes closed
    #[arg(long = "node", value_name = "[ID=]HOST", value_parser = parse_node, hide = true)]
    nodes: Vec<NodeArg>,
    /// With --kubernetes: generate this many seats
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=SEAT_MAX))]
    seats: Option<u64>,
    /// Write the Secret for this release of the Helm chart
    #[arg(long, value_name = "RELEASE.NAMESPACE", requires = "seats", conflicts_with = "nodes")]
    kubernetes: Option<Release>,
}

impl NewIdentityArgs {
    fn has_seats(&self) -> bool {
        self.uses_host_flag() || self.seats.is_some()
    }

    fn uses_host_flag(&self) -> bool {
        !self.hosts.is_empty()
    }
}

/// A value of `--host` or `--node`.
#[derive(Debug, Clone)]
struct NodeArg {
    /// The number before the `=`: a seat, or the id of a node.
    id: Option<u64>,
    host: Host,
}

fn parse_node(text: &str) -> Result<NodeArg, String> {
    let Some((id, host)) = text.split_once('=') else {
        return Ok(NodeArg { id: None, host: parse_host(text)? });
    };
    match id.parse::<u32>() {
        Ok(id) if id > 0 => Ok(NodeArg { id: Some(id.into()), host: parse_host(host)? }),
        _ => Err("expected a number from 1 before the =".to_owned()),
    }
}

/// A host with the id of its node. In a cluster with seats, the id is the number of the seat.
struct Node<'a> {
    id: u64,
    host: &'a Host,
}

pub(super) fn run(args: &NewIdentityArgs, options: &GlobalArgs) -> Result {
    let path = std::path::absolute(&args.directory).unwrap_or_else(|_| args.directory.clone());
    let Some(name) = cluster_name(&path) else {
        let text = format!("{} cannot be the name of a cluster", args.directory.display());
        let hint = format!("name a directory with at most {CLUSTER_NAME_BYTES_MAX} bytes");
        return Err(CliError::input(text).hint(hint));
    };
    if let Some(release) = &args.kubernetes {
        // `--kubernetes` requires `--seats`, so the 0 is never used.
        return run_for_kubernetes(&path, release, args.seats.unwrap_or(0), options);
    }

    let nodes = number_nodes(args)?;
    let settings = args.config_from.as_deref().map(SharedSettings::read).transpose()?;
    let cluster = ClusterFolder::create(&path)?;
    cluster.add_operator(FIRST_OPERATOR, OperatorRole::Admin)?;
    let shared_tail = shared_config(args, &nodes);
    // The three cases are `--seats` (with or without `--node`), `--host`, and `--node` alone.
    match args.seats {
        Some(seats) => add_numbered_seats(&cluster, name, seats, &nodes, &shared_tail)?,
        None if args.uses_host_flag() => {
            add_seats_of_hosts(&cluster, name, &nodes, &shared_tail, settings.as_ref())?;
        }
        None => add_nodes_with_fixed_ids(&cluster, name, &nodes, &shared_tail)?,
    }

    let endpoints: Vec<String> =
        nodes.iter().map(|node| format!("tcp://{}", node.host.with_port(CLIENT_PORT))).collect();
    let identity = path.join(FIRST_OPERATOR);
    let result = json!({ "identity": identity, "endpoints": endpoints });
    print_result(&result, |_| next_steps(args, &nodes, &identity, &endpoints), options)
}

/// Returns the name of the directory, if it is a valid name of a cluster.
fn cluster_name(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    if name.len() > CLUSTER_NAME_BYTES_MAX || name.contains(char::is_control) {
        return None;
    }
    Some(name)
}

/// Gives each host without an id the id after the previous one. Checks that hosts and ids are unique, and that no
/// id is beyond the last seat.
fn number_nodes(args: &NewIdentityArgs) -> Result<Vec<Node<'_>>> {
    let mut nodes: Vec<Node<'_>> = Vec::new();
    let mut next_id = 1;
    let flag = if args.uses_host_flag() { "--host" } else { "--node" };
    // Only one of the two flags is given.
    for NodeArg { id, host } in args.hosts.iter().chain(&args.nodes) {
        let id = id.unwrap_or(next_id);
        if nodes.iter().any(|other| other.host == host) {
            let text = format!("{flag} {host} is given twice");
            return Err(CliError::input(text).hint(format!("node {id} needs its own host")));
        }
        if nodes.iter().any(|other| other.id == id) {
            return Err(CliError::input(format!("two nodes have the id {id}")));
        }
        if args.uses_host_flag() && id > SEAT_MAX {
            let text =
                format!("--host {host} would have seat {id}, but the last seat is {SEAT_MAX}");
            return Err(CliError::input(text));
        }
        if let Some(seats) = args.seats
            && id > seats
        {
            let text = format!("--node {host} would have seat {id}, but --seats is {seats}");
            return Err(CliError::input(text));
        }
        nodes.push(Node { id, host });
        next_id = id + 1;
    }
    Ok(nodes)
}

/// Returns the end of the configuration file, which is the same for all nodes: the rest of the table `[cluster]`, the
/// Raft addresses of the nodes, and the first module.
fn shared_config(args: &NewIdentityArgs, nodes: &[Node<'_>]) -> String {
    let form = "# Without data, the node waits for `quorate cluster form`.\nform = false\n";
    let seats_only = if args.uses_host_flag() {
        "# A restore or repair opens the seats below, and no node joins with a token.\nseats-only = true\n"
    } else {
        ""
    };
    let mut peers = String::new();
    for Node { id, host } in nodes {
        peers += &format!("{id} = \"tcp://{}\"\n", host.with_port(RAFT_PORT));
    }
    format!(
        "{form}{seats_only}\n[cluster.peers]\n{peers}\n\
         # Of a new cluster only: the first module, \"kv\", \"counter\", \"work-queue\" or a file.\n\
         [genesis]\nmodule = \"kv\"\n"
    )
}

/// Writes the identity and the configuration of the seat of each `--host`. `shared_tail` ends each configuration
/// file ([`shared_config`]).
fn add_seats_of_hosts(
    cluster: &ClusterFolder,
    cluster_name: &str,
    nodes: &[Node<'_>],
    shared_tail: &str,
    settings: Option<&SharedSettings>,
) -> Result<()> {
    for node in nodes {
        let seat = NodeNumber::Seat(node.id);
        let mut config =
            node_config(node.host, cluster_name, seat, OptionalPorts::Open, shared_tail);
        if let Some(settings) = settings {
            config = settings.add_to(&config, node.host);
        }
        let directory = cluster.add_seat(node.id, &[node.host.to_string()], Some(&config))?;
        if let Some(settings) = settings {
            settings.copy_files_to(&directory)?;
        }
    }
    Ok(())
}

/// Writes the identity and the configuration of each `--node`, if `--seats` is not given.
fn add_nodes_with_fixed_ids(
    cluster: &ClusterFolder,
    cluster_name: &str,
    nodes: &[Node<'_>],
    shared_tail: &str,
) -> Result<()> {
    for node in nodes {
        let config = node_config(
            node.host,
            cluster_name,
            NodeNumber::Id(node.id),
            OptionalPorts::Closed,
            shared_tail,
        );
        cluster.add_node(node.id, &node.host.to_string(), Some(&config))?;
    }
    Ok(())
}

/// Writes the identities of the seats 1 to `seats`, for `--seats`. A seat for which `--node` names a host also gets a
/// configuration.
fn add_numbered_seats(
    cluster: &ClusterFolder,
    cluster_name: &str,
    seats: u64,
    nodes: &[Node<'_>],
    shared_tail: &str,
) -> Result<()> {
    for seat in 1..=seats {
        if let Some(node) = nodes.iter().find(|node| node.id == seat) {
            let config = node_config(
                node.host,
                cluster_name,
                NodeNumber::Seat(seat),
                OptionalPorts::Closed,
                shared_tail,
            );
            cluster.add_seat(seat, &[node.host.to_string()], Some(&config))?;
        } else {
            cluster.add_seat(seat, &[], None)?;
        }
    }
    Ok(())
}

/// Tells the user what to do with the new directory. `identity` is the directory of the first operator.
fn next_steps(
    args: &NewIdentityArgs,
    nodes: &[Node<'_>],
    identity: &Path,
    endpoints: &[String],
) -> String {
    let directory = args.directory.display();
    let identity = identity.display();
    let kind = if args.has_seats() { "seat" } else { "node" };
    // With `--seats` alone, `nodes` is empty: no host is known, and no configuration was written.
    let first = nodes.first().map_or(1, |node| node.id);
    let config = if nodes.is_empty() { "" } else { " and the configuration" };
    let endpoints =
        if nodes.is_empty() { "tcp://HOST:7400".to_owned() } else { endpoints.join(",") };
    format!(
        "{directory}/{kind}-{first} has the identity{config} of {kind} {first}, and so on. Copy each directory to\n\
         its host. Keep {directory}/ca.key secret: whoever has it can control the cluster.\n\
         As soon as the nodes run, this machine can control them:\n  \
         export QUORATE_IDENTITY={identity}\n  \
         export QUORATE_ENDPOINTS={endpoints}\n  \
         quorate cluster form"
    )
}

/// Generates seats without configuration files, because the Helm chart has those.
fn run_for_kubernetes(path: &Path, release: &Release, seats: u64, options: &GlobalArgs) -> Result {
    if seats < PODS_MIN {
        return Err(CliError::input("the chart runs 3 or 5 pods, and each needs a seat")
            .hint("use --seats 5"));
    }
    let cluster = ClusterFolder::create(path)?;
    cluster.set_release(release)?;
    cluster.add_operator(FIRST_OPERATOR, OperatorRole::Admin)?;
    for seat in 1..=seats {
        cluster.add_seat(seat, &[], None)?;
    }

    let result = json!({ "identity": path.join(FIRST_OPERATOR), "secret": path.join(SECRET) });
    let directory = path.display();
    let Release { name, namespace } = release;
    let text = format!(
        "Keep {directory}/ca.key secret: whoever has it can control the cluster. Install the nodes:\n  \
         kubectl apply -f {directory}/{SECRET}\n  \
         helm -n {namespace} install {name} packaging/helm\n  \
         export QUORATE_IDENTITY={directory}/{FIRST_OPERATOR}"
    );
    print_result(&result, |_| text, options)
}
