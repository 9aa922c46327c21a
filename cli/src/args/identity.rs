//! Arguments of `quorate identity`.

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_node::config::HostPort;
use quorate_node::identity::is_name;

#[derive(Debug, Subcommand)]
pub(crate) enum IdentityCommand {
    /// Make the keys of a new cluster, and a configuration for each node
    #[command(after_help = "\
The name of the folder becomes the name of the cluster. Each node and the operator `admin` have a
folder in it. Whoever has the file ca.key can control the cluster.

Examples:
  quorate identity new prod --node 10.0.0.1 --node 10.0.0.2 --node 10.0.0.3")]
    New(NewIdentityArgs),
    /// Make the keys of a client, and print those that a ZeroMQ socket needs
    #[command(after_help = "\
Also writes the client into the file `clients` of each node. Copy this file to the servers.

Examples:
  quorate identity client prod billing
  quorate identity client prod reports --query-only -o json")]
    Client(ClientIdentityArgs),
    /// Make the keys of an operator, who is also a client
    #[command(after_help = "\
Also writes the operator into the file `clients` of each node. Copy this file to the servers.

Examples:
  quorate identity operator prod alice
  quorate identity operator prod grafana --viewer")]
    Operator(OperatorIdentityArgs),
    /// Lock out a client or an operator
    #[command(after_help = "\
Deletes the name from the file `clients` of each node. Copy this file to the servers. Asks first
if no other operator could change the cluster.

Examples:
  quorate identity remove prod billing")]
    Remove(IdentityNameArgs),
    /// Make new certificates for all nodes and operators, with the same keys
    #[command(after_help = "\
Replaces each tls.crt in the folder. Copy these files to the servers and operators.

Examples:
  quorate identity renew prod")]
    Renew(IdentityFolderArgs),
}

#[derive(Debug, Args)]
pub(crate) struct IdentityFolderArgs {
    /// Folder that `quorate identity new` has made
    pub(crate) folder: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct NewIdentityArgs {
    /// Folder to create
    pub(crate) folder: PathBuf,
    /// Address of a server, without a port; can be repeated. The ids count from 1, or from ID
    #[arg(long = "node", value_name = "[ID=]HOST", required = true, value_parser = parse_node)]
    pub(crate) nodes: Vec<(Option<u64>, Host)>,
}

fn parse_node(text: &str) -> Result<(Option<u64>, Host), String> {
    let Some((id, host)) = text.split_once('=') else { return Ok((None, parse_host(text)?)) };
    let id = id.parse::<u32>().ok().filter(|id| *id > 0);
    Ok((Some(id.ok_or("expected an id from 1 before the =")?.into()), parse_host(host)?))
}

#[derive(Debug, Args)]
pub(crate) struct IdentityNameArgs {
    /// Folder that `quorate identity new` has made
    pub(crate) folder: PathBuf,
    /// Name of the client or operator
    #[arg(value_parser = parse_name)]
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct ClientIdentityArgs {
    #[command(flatten)]
    pub(crate) client: IdentityNameArgs,
    /// The client may not send commands
    #[arg(long)]
    pub(crate) query_only: bool,
}

#[derive(Debug, Args)]
pub(crate) struct OperatorIdentityArgs {
    #[command(flatten)]
    pub(crate) operator: IdentityNameArgs,
    /// The operator may only look, and send queries
    #[arg(long)]
    pub(crate) viewer: bool,
}

/// Host name or IP address of a server. An IPv6 address has brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host(String);

impl Host {
    pub(crate) fn with_port(&self, port: u16) -> String {
        format!("{self}:{port}")
    }

    /// Returns the address that stands for all addresses of the server.
    pub(crate) fn any_address(&self) -> &'static str {
        if self.0.starts_with('[') { "[::]" } else { "0.0.0.0" }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub(crate) fn parse_host(text: &str) -> Result<Host, String> {
    let host = match text.parse::<Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]"),
        Err(_) => text.to_owned(),
    };
    match format!("{host}:1").parse::<HostPort>() {
        Ok(address) if !address.is_unspecified() => Ok(Host(host)),
        _ => Err("expected the address of a server without a port, such as 10.0.0.1".to_owned()),
    }
}

fn parse_name(text: &str) -> Result<String, String> {
    if !is_name(text) {
        return Err("expected 1 to 32 of a-z, 0-9 and -, beginning with a letter".to_owned());
    }
    if text.starts_with("node-") {
        return Err("names that begin with node- are for nodes".to_owned());
    }
    Ok(text.to_owned())
}
