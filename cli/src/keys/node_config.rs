//! The configuration file that is generated for a new node.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use quorate_node::config::HostPort;

pub(crate) const CLIENT_PORT: u16 = 7400;
pub(crate) const RAFT_PORT: u16 = 7401;
pub(crate) const ADMIN_PORT: u16 = 7402;
const HEALTH_PORT: u16 = 7403;
const HTTP_PORT: u16 = 7450;

/// Host name or IP address of a server. An IPv6 address has brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host(String);

impl Host {
    pub(crate) fn with_port(&self, port: u16) -> String {
        format!("{self}:{port}")
    }

    pub(crate) fn is_ip_address(&self) -> bool {
        self.0.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    }

    /// Returns the wildcard address for listening, in the IP version of this host.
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
    // Any port will do: only the host is checked.
    match format!("{host}:1").parse::<HostPort>() {
        Ok(address) if !address.is_unspecified() => Ok(Host(host)),
        _ => Err("expected the address of a host without a port, such as 10.0.0.1".to_owned()),
    }
}

/// The number by which a configuration identifies its node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NodeNumber {
    Id(u64),
    /// A stable position in the cluster. The cluster chooses the id of the node that takes it.
    Seat(u64),
}

/// The ports for probes and for the HTTP API, which a configuration may open.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OptionalPorts {
    Open,
    /// Their lines are comments.
    Closed,
}

/// Returns the configuration file of a node that has its identity in the same directory. `members` is TOML that
/// continues the table `[cluster]`, and says how the node finds the others.
pub(crate) fn node_config(
    host: &Host,
    cluster: &str,
    number: NodeNumber,
    ports: OptionalPorts,
    members: &str,
) -> String {
    let number_line = match number {
        NodeNumber::Id(id) => format!("id = {id}"),
        NodeNumber::Seat(seat) => format!("seat = {seat}"),
    };
    let comment = match ports {
        OptionalPorts::Open => "",
        OptionalPorts::Closed => "# ",
    };
    let any = host.any_address();
    let [client, raft, admin] =
        [CLIENT_PORT, RAFT_PORT, ADMIN_PORT].map(|port| host.with_port(port));
    // As a TOML value, the name is printed with quotes and escapes.
    let cluster = toml::Value::from(cluster);
    format!(
        r#"# `quorate config default` prints all keys with their defaults.

[node]
{number_line}

[security]
# The directory with the identity of this node, relative to this file.
identity = "."

[listen]
client = "tcp://{any}:{CLIENT_PORT}"
raft = "tcp://{any}:{RAFT_PORT}"
admin = "{any}:{ADMIN_PORT}"
advertise-client = "tcp://{client}"
advertise-raft = "tcp://{raft}"
advertise-admin = "{admin}"
# Opens a port for probes and Prometheus. It needs no identity, and serves only /livez, /readyz and /metrics.
{comment}health = "{any}:{HEALTH_PORT}"
# Opens the HTTP API, for clients in any language. It uses TLS, and clients need their token.
# On a loopback address, it uses plain HTTP instead.
{comment}http = "{any}:{HTTP_PORT}"

[cluster]
name = {cluster}
{members}"#
    )
}
