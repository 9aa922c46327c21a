//! `quorate identity`: makes the keys and certificates of nodes, operators and clients.
//! docs/run/security.md explains them.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_node::identity::{CLIENTS, is_name};
use quorate_raft::seat::SEAT_MAX;
use serde_json::json;

use crate::error::{CliError, Result};
use crate::keys::cluster_folder::{ClusterFolder, FIRST_OPERATOR, OperatorRole};
use crate::keys::kubernetes::{RELEASE, Release, SECRET};
use crate::keys::node_config::{CLIENT_PORT, Host, RAFT_PORT, node_config, parse_host};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

#[derive(Debug, Subcommand)]
pub(crate) enum IdentityCommand {
    /// Generate the identities of a new cluster, and a configuration for each node
    #[command(after_help = "\
The name of the directory becomes the name of the cluster. Each node and the operator `admin` have a
directory in it. Whoever has the file ca.key can control the cluster.

Examples:
  quorate identity new prod --node 10.0.0.1 --node 10.0.0.2 --node 10.0.0.3
  quorate identity new prod --node 10.0.0.1 --node 10.0.0.2 --node 10.0.0.3 --seats 3
  quorate identity new orders --kubernetes orders.shop --seats 5")]
    New(NewIdentityArgs),
    /// Generate the identity of a further seat
    #[command(after_help = "\
Writes no configuration. Copy that of another seat, and change node.seat and the advertised addresses.

Examples:
  quorate identity seat prod 4 --host 10.0.0.4")]
    Seat(SeatIdentityArgs),
    /// Generate the identity of a client, and print the keys that a ZeroMQ socket needs
    #[command(after_help = "\
Also writes the client into the file `clients` of each node. Copy this file to the hosts.

Examples:
  quorate identity client prod billing
  quorate identity client prod reports --query-only -o json")]
    Client(ClientIdentityArgs),
    /// Generate the identity of an operator, who is also a client
    #[command(after_help = "\
Also writes the operator into the file `clients` of each node. Copy this file to the hosts.

Examples:
  quorate identity operator prod alice
  quorate identity operator prod grafana --viewer")]
    Operator(OperatorIdentityArgs),
    /// Revoke the access of a client or an operator
    #[command(after_help = "\
Deletes the name from the file `clients` of each node. Copy this file to the hosts. Warns
if no other operator could change the cluster. This has no effect on a name in the list of the
cluster: `quorate access revoke` works for all names.

Examples:
  quorate identity remove prod billing")]
    Remove(IdentityNameArgs),
    /// Renew the certificates of all nodes and operators, with the same private keys
    #[command(after_help = "\
Replaces each tls.crt in the directory. Copy these files to the hosts and operators.

Examples:
  quorate identity renew prod")]
    Renew(IdentityFolderArgs),
}

#[derive(Debug, Args)]
pub(crate) struct IdentityFolderArgs {
    /// Directory from `quorate identity new`
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct NewIdentityArgs {
    /// Directory to create
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Address of a host, without a port; can be repeated. The ids count from 1, or from ID
    #[arg(long = "node", value_name = "[ID=]HOST", value_parser = parse_node)]
    #[arg(required_unless_present = "seats")]
    nodes: Vec<(Option<u64>, Host)>,
    /// Generate this many seats, whose nodes replace themselves if they lose their data. Implies --no-auto-form
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=SEAT_MAX))]
    seats: Option<u64>,
    /// Write the Secret for this release of the Helm chart
    #[arg(long, value_name = "RELEASE.NAMESPACE", requires = "seats", conflicts_with = "nodes")]
    kubernetes: Option<Release>,
    /// The nodes form a cluster only by `quorate cluster form`
    #[arg(long)]
    no_auto_form: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SeatIdentityArgs {
    /// Directory from `quorate identity new`
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Number of the seat
    #[arg(value_parser = clap::value_parser!(u64).range(1..=SEAT_MAX))]
    seat: u64,
    /// Name or address under which clients of the HTTP API reach the seat; can be repeated
    #[arg(long = "host", value_name = "HOST", value_parser = parse_host)]
    hosts: Vec<Host>,
}

#[derive(Debug, Args)]
pub(crate) struct IdentityNameArgs {
    /// Directory from `quorate identity new`
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Name of the client or operator
    #[arg(value_parser = parse_name)]
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct ClientIdentityArgs {
    #[command(flatten)]
    client: IdentityNameArgs,
    /// The client may not send commands
    #[arg(long)]
    query_only: bool,
}

#[derive(Debug, Args)]
pub(crate) struct OperatorIdentityArgs {
    #[command(flatten)]
    operator: IdentityNameArgs,
    /// The operator may only look, and send queries
    #[arg(long)]
    viewer: bool,
    /// The operator may only run `quorate backup run`; all nodes must have this release
    #[arg(long, conflicts_with = "viewer")]
    backup: bool,
}

fn parse_node(text: &str) -> Result<(Option<u64>, Host), String> {
    let Some((id, host)) = text.split_once('=') else { return Ok((None, parse_host(text)?)) };
    let id = id.parse::<u32>().ok().filter(|id| *id > 0);
    Ok((Some(id.ok_or("expected an id from 1 before the =")?.into()), parse_host(host)?))
}

pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    if !is_name(text) {
        return Err("expected 1 to 32 of a-z, 0-9 and -, beginning with a letter".to_owned());
    }
    if text.starts_with("node-") {
        return Err("names that begin with node- are for nodes".to_owned());
    }
    Ok(text.to_owned())
}

pub(crate) fn run(command: &IdentityCommand, options: &GlobalArgs) -> Result {
    match command {
        IdentityCommand::New(args) => new(args, options),
        IdentityCommand::Seat(args) => seat(args, options),
        IdentityCommand::Client(args) => client(args, options),
        IdentityCommand::Operator(args) => operator(args, options),
        IdentityCommand::Remove(args) => remove(args, options),
        IdentityCommand::Renew(args) => renew(args, options),
    }
}

fn new(args: &NewIdentityArgs, options: &GlobalArgs) -> Result {
    let path = std::path::absolute(&args.folder).unwrap_or_else(|_| args.folder.clone());
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.filter(|name| name.len() <= 64 && !name.contains(char::is_control));
    let name = name.ok_or_else(|| {
        let text = format!("{} cannot be the name of a cluster", args.folder.display());
        CliError::input(text).hint("name a directory with at most 64 bytes")
    })?;
    if let Some(release) = &args.kubernetes {
        return new_release(&path, release, args.seats.unwrap_or(0), options);
    }
    let mut nodes: Vec<(u64, &Host)> = Vec::new();
    for (id, host) in &args.nodes {
        let id = id.unwrap_or_else(|| nodes.last().map_or(1, |(last, _)| last + 1));
        if nodes.iter().any(|(_, other)| *other == host) {
            let text = format!("--node {host} is given twice");
            return Err(CliError::input(text).hint(format!("node {id} needs its own host")));
        }
        if nodes.iter().any(|(other, _)| *other == id) {
            return Err(CliError::input(format!("two nodes have the id {id}")));
        }
        if let Some(seats) = args.seats.filter(|seats| id > *seats) {
            let text = format!("--node {host} would have seat {id}, but --seats is {seats}");
            return Err(CliError::input(text));
        }
        nodes.push((id, host));
    }
    let cluster = ClusterFolder::create(&path)?;
    let first = nodes.first().map_or(1, |(id, _)| *id);
    let nodes = || nodes.iter().copied();
    let peers: String = nodes()
        .map(|(id, host)| format!("{id} = \"tcp://{}\"\n", host.with_port(RAFT_PORT)))
        .collect();
    let waits = args.no_auto_form || args.seats.is_some();
    let form = if waits {
        "# Without data, the node waits for `quorate cluster form`.\nform = false\n"
    } else {
        ""
    };
    let members = format!(
        "{form}\n[cluster.peers]\n{peers}\n\
         # Of a new cluster only: the first module, \"kv\", \"counter\", \"work-queue\" or a file.\n\
         [genesis]\nmodule = \"kv\"\n"
    );
    cluster.add_operator(FIRST_OPERATOR, OperatorRole::Admin)?;
    for seat in 1..=args.seats.unwrap_or(0) {
        let host = nodes().find(|(id, _)| *id == seat).map(|(_, host)| host);
        let config = host.map(|host| node_config(host, name, ("seat", seat), &members));
        cluster.add_seat(seat, host.map(Host::to_string).as_slice(), config.as_deref())?;
    }
    for (id, host) in nodes().filter(|_| args.seats.is_none()) {
        let config = node_config(host, name, ("id", id), &members);
        cluster.add_node(id, &host.to_string(), Some(&config))?;
    }
    let endpoints: Vec<String> =
        nodes().map(|(_, host)| format!("tcp://{}", host.with_port(CLIENT_PORT))).collect();
    let identity = path.join(FIRST_OPERATOR);
    let result = json!({ "identity": identity, "endpoints": endpoints });
    let text = |_: &_| {
        let folder = args.folder.display();
        let place = if args.seats.is_some() { "seat" } else { "node" };
        let config = if endpoints.is_empty() { "" } else { " and the configuration" };
        let endpoints =
            if endpoints.is_empty() { "tcp://HOST:7400".to_owned() } else { endpoints.join(",") };
        let form = if waits { "\n  quorate cluster form" } else { "" };
        format!(
            "{folder}/{place}-{first} has the identity{config} of {place} {first}, and so on. Copy each directory to\n\
             its host. Keep {folder}/ca.key secret: whoever has it can control the cluster.\n\
             As soon as the nodes run, this machine can control them:\n  \
             export QUORATE_IDENTITY={}\n  \
             export QUORATE_ENDPOINTS={endpoints}{form}",
            identity.display(),
        )
    };
    print_result(&result, text, options)
}

fn new_release(path: &Path, release: &Release, seats: u64, options: &GlobalArgs) -> Result {
    if seats < 3 {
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
    let (folder, Release { name, namespace }) = (path.display(), release);
    let text = |_: &_| {
        format!(
            "Keep {folder}/ca.key secret: whoever has it can control the cluster. Install the nodes:\n  \
             kubectl apply -f {folder}/{SECRET}\n  \
             helm -n {namespace} install {name} packaging/helm\n  \
             export QUORATE_IDENTITY={folder}/{FIRST_OPERATOR}"
        )
    };
    print_result(&result, text, options)
}

fn seat(args: &SeatIdentityArgs, options: &GlobalArgs) -> Result {
    let hosts: Vec<String> = args.hosts.iter().map(Host::to_string).collect();
    let identity = ClusterFolder::open(&args.folder)?.add_seat(args.seat, &hosts, None)?;
    let text = |_: &_| format!("{} has the identity of seat {}", identity.display(), args.seat);
    print_result(&json!({ "identity": identity }), text, options)
}

fn client(args: &ClientIdentityArgs, options: &GlobalArgs) -> Result {
    let IdentityNameArgs { folder, name } = &args.client;
    let keys = ClusterFolder::open(folder)?.add_client(name, args.query_only)?;
    let text = |_: &_| {
        format!(
            "ZMQ_CURVE_SERVERKEY  {}\nZMQ_CURVE_PUBLICKEY  {}\nZMQ_CURVE_SECRETKEY  {}\n{}",
            keys.server_key,
            keys.public_key,
            keys.secret_key,
            copy_clients(folder)
        )
    };
    print_result(&keys, text, options)
}

fn operator(args: &OperatorIdentityArgs, options: &GlobalArgs) -> Result {
    let IdentityNameArgs { folder, name } = &args.operator;
    let role = match args {
        OperatorIdentityArgs { backup: true, .. } => OperatorRole::Backup,
        OperatorIdentityArgs { viewer: true, .. } => OperatorRole::Viewer,
        _ => OperatorRole::Admin,
    };
    ClusterFolder::open(folder)?.add_operator(name, role)?;
    let identity = folder.join(name);
    let text = |_: &_| {
        let copy = copy_clients(folder);
        format!("{} is for the machine of {name} (--identity)\n{copy}", identity.display())
    };
    print_result(&json!({ "identity": identity }), text, options)
}

fn remove(args: &IdentityNameArgs, options: &GlobalArgs) -> Result {
    let (cluster, name) = (ClusterFolder::open(&args.folder)?, &args.name);
    let is_last = cluster.administrators()? == [name.as_str()];
    cluster.remove_client(name)?;
    // A question would stop scripts, and the nodes change only when the file is copied to them.
    if is_last {
        let folder = args.folder.display();
        eprintln!(
            "warning: {name} was the last operator who may change the cluster\n  \
             hint: add one before you copy the file: quorate identity operator {folder} NAME"
        );
    }
    let text = |_: &_| {
        let copy = copy_clients(&args.folder);
        format!(
            "{copy}\nif `quorate access list` shows {name} from the cluster, only `quorate access revoke` revokes it"
        )
    };
    print_result(&json!({}), text, options)
}

fn renew(args: &IdentityFolderArgs, options: &GlobalArgs) -> Result {
    let renewed = ClusterFolder::open(&args.folder)?.renew()?;
    let text = |_: &_| match apply_secret(&args.folder) {
        Some(apply) => format!("copy the new tls.crt of each operator, and {apply}"),
        None => format!("copy the new tls.crt of each: {}", renewed.join(", ")),
    };
    print_result(&json!({ "renewed": renewed }), text, options)
}

/// Returns advice for the operator after a change, if the cluster runs on Kubernetes.
fn apply_secret(folder: &Path) -> Option<String> {
    let advice = format!("update the Secret: kubectl apply -f {}", folder.join(SECRET).display());
    folder.join(RELEASE).exists().then_some(advice)
}

/// Returns advice for the operator after a change of the file `clients`.
fn copy_clients(folder: &Path) -> String {
    if let Some(apply) = apply_secret(folder) {
        return apply;
    }
    let clients = folder.join(CLIENTS);
    format!("copy {} to the identity of each node, which reads it within 10 s", clients.display())
}
