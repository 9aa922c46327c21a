//! `quorate identity`: makes the keys and certificates of nodes, operators and clients.
//! docs/security.md explains them.

use std::path::Path;

use quorate_node::identity::CLIENTS;
use serde_json::json;

pub(crate) use crate::keys::cluster_folder::ClusterFolder;

use crate::args::GlobalArgs;
use crate::args::identity::{
    ClientIdentityArgs, Host, IdentityCommand, IdentityFolderArgs, IdentityNameArgs,
    NewIdentityArgs, OperatorIdentityArgs,
};
use crate::error::CliError;
use crate::terminal::confirm::confirm;
use crate::terminal::output::{Exit, print_result};

/// Name of the first operator.
pub(crate) const FIRST_OPERATOR: &str = "admin";
const CLIENT_PORT: u16 = 7400;
pub(crate) const RAFT_PORT: u16 = 7401;
const ADMIN_PORT: u16 = 7402;
const HEALTH_PORT: u16 = 7403;
const HTTP_PORT: u16 = 7450;

pub(crate) fn run(command: &IdentityCommand, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    match command {
        IdentityCommand::New(args) => new(args, options),
        IdentityCommand::Client(args) => client(args, options),
        IdentityCommand::Operator(args) => operator(args, options),
        IdentityCommand::Remove(args) => remove(args, options),
        IdentityCommand::Renew(args) => renew(args, options),
    }
}

fn new(args: &NewIdentityArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let path = std::path::absolute(&args.folder).unwrap_or_else(|_| args.folder.clone());
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.filter(|name| name.len() <= 64 && !name.contains(char::is_control));
    let name = name.ok_or_else(|| {
        let text = format!("{} cannot be the name of a cluster", args.folder.display());
        CliError::input(text).hint("name a folder with at most 64 bytes")
    })?;
    let mut nodes: Vec<(u64, &Host)> = Vec::new();
    for (id, host) in &args.nodes {
        let id = id.unwrap_or_else(|| nodes.last().map_or(1, |(last, _)| last + 1));
        if nodes.iter().any(|(_, other)| *other == host) {
            let text = format!("--node {host} is given twice");
            return Err(CliError::input(text).hint(format!("node {id} needs its own server")));
        }
        if nodes.iter().any(|(other, _)| *other == id) {
            return Err(CliError::input(format!("two nodes have the id {id}")));
        }
        nodes.push((id, host));
    }
    let cluster = ClusterFolder::create(&path)?;
    let first = nodes.first().map_or(1, |(id, _)| *id);
    let nodes = || nodes.iter().copied();
    let peers: String = nodes()
        .map(|(id, host)| format!("{id} = \"tcp://{}\"\n", host.with_port(RAFT_PORT)))
        .collect();
    let members = format!(
        "\n[cluster.peers]\n{peers}\n\
         # Of a new cluster only: the first module, \"kv\", \"counter\", \"work-queue\" or a file.\n\
         [genesis]\nmodule = \"kv\"\n"
    );
    cluster.add_operator(FIRST_OPERATOR, false)?;
    for (id, host) in nodes() {
        cluster.add_node(id, &host.to_string(), Some(&node_config(host, name, id, &members)))?;
    }
    let endpoints: Vec<String> =
        nodes().map(|(_, host)| format!("tcp://{}", host.with_port(CLIENT_PORT))).collect();
    let identity = path.join(FIRST_OPERATOR);
    let result = json!({ "identity": identity, "endpoints": endpoints });
    let text = |_: &_| {
        let folder = args.folder.display();
        format!(
            "{folder}/node-{first} has the keys and the configuration of node {first}, and so on. Copy each folder to\n\
             its server. Keep {folder}/ca.key secret: whoever has it can control the cluster.\n\
             As soon as the nodes run, this computer can control them:\n  \
             export QUORATE_IDENTITY={}\n  \
             export QUORATE_ENDPOINTS={}",
            identity.display(),
            endpoints.join(","),
        )
    };
    print_result(&result, text, options)
}

/// Returns the configuration file of a node that has its identity in the same folder. `members`
/// continues the table `[cluster]`.
pub(crate) fn node_config(host: &Host, cluster: &str, id: u64, members: &str) -> String {
    let any = host.any_address();
    let [client, raft, admin] =
        [CLIENT_PORT, RAFT_PORT, ADMIN_PORT].map(|port| host.with_port(port));
    let cluster = toml::Value::from(cluster);
    format!(
        r#"# `quorate config default` prints all keys with their defaults.

[node]
id = {id}

[security]
# The folder with the keys of this node, relative to this file.
identity = "."

[listen]
client = "tcp://{any}:{CLIENT_PORT}"
raft = "tcp://{any}:{RAFT_PORT}"
admin = "{any}:{ADMIN_PORT}"
advertise-client = "tcp://{client}"
advertise-raft = "tcp://{raft}"
advertise-admin = "{admin}"
# Opens a port for probes and Prometheus. It needs no key, and serves only /livez, /readyz and /metrics.
# health = "{any}:{HEALTH_PORT}"
# Opens the HTTP API, for clients in any language. It uses TLS, and clients need their key.
# http = "{any}:{HTTP_PORT}"

[cluster]
name = {cluster}
{members}"#
    )
}

fn client(args: &ClientIdentityArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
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

fn operator(args: &OperatorIdentityArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let IdentityNameArgs { folder, name } = &args.operator;
    ClusterFolder::open(folder)?.add_operator(name, args.viewer)?;
    let identity = folder.join(name);
    let text = |_: &_| {
        let copy = copy_clients(folder);
        format!("{} is for the computer of {name} (--identity)\n{copy}", identity.display())
    };
    print_result(&json!({ "identity": identity }), text, options)
}

fn remove(args: &IdentityNameArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let (cluster, name) = (ClusterFolder::open(&args.folder)?, &args.name);
    if cluster.administrators()? == [name.as_str()] {
        confirm(&format!("{name} is the last operator who may change the cluster"), options)?;
    }
    cluster.remove_client(name)?;
    print_result(&json!({}), |_| copy_clients(&args.folder), options)
}

fn renew(args: &IdentityFolderArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let renewed = ClusterFolder::open(&args.folder)?.renew()?;
    let text = |_: &_| format!("copy the new tls.crt of each: {}", renewed.join(", "));
    print_result(&json!({ "renewed": renewed }), text, options)
}

/// Returns advice for the operator after a change of the file `clients`.
fn copy_clients(folder: &Path) -> String {
    let clients = folder.join(CLIENTS);
    format!("copy {} to the identity of each node, which reads it within 10 s", clients.display())
}
