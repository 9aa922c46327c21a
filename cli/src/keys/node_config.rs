//! The configuration file that is generated for a new node.

use std::fmt;
use std::net::Ipv6Addr;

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
        _ => Err("expected the address of a host without a port, such as 10.0.0.1".to_owned()),
    }
}

/// Returns the configuration file of a node that has its identity in the same folder. `members`
/// continues the table `[cluster]`. `place` is the key `id` or `seat` with its value.
pub(crate) fn node_config(host: &Host, cluster: &str, place: (&str, u64), members: &str) -> String {
    let ((key, number), any) = (place, host.any_address());
    let [client, raft, admin] =
        [CLIENT_PORT, RAFT_PORT, ADMIN_PORT].map(|port| host.with_port(port));
    let cluster = toml::Value::from(cluster);
    format!(
        r#"# `quorate config default` prints all keys with their defaults.

[node]
{key} = {number}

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
# health = "{any}:{HEALTH_PORT}"
# Opens the HTTP API, for clients in any language. It uses TLS, and clients need their token.
# http = "{any}:{HTTP_PORT}"

[cluster]
name = {cluster}
{members}"#
    )
}
