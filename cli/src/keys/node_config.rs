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

/// Returns the configuration file of a seat that has its identity in the same directory. `peers` has the lines of the
/// table `[cluster.peers]`.
pub(crate) fn seat_config(host: &Host, cluster: &str, seat: u64, peers: &str) -> String {
    let any = host.any_address();
    let [client, raft, admin] =
        [CLIENT_PORT, RAFT_PORT, ADMIN_PORT].map(|port| host.with_port(port));
    // As a TOML value, the name is printed with quotes and escapes.
    let cluster = toml::Value::from(cluster);
    format!(
        r#"# `quorate config default` prints all keys with their defaults.

[node]
seat = {seat}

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
health = "{any}:{HEALTH_PORT}"
# Opens the HTTP API, for clients in any language. It uses TLS, and clients need their token.
# On a loopback address, it uses plain HTTP instead.
http = "{any}:{HTTP_PORT}"

[cluster]
name = {cluster}
# Without data, the node waits for `quorate cluster form`.
form = false
# A restore or repair opens the seats below.
seats-only = true

[cluster.peers]
{peers}
# Of a new cluster only: the first module, "kv", "counter", "work-queue" or a file.
[genesis]
module = "kv"
"#
    )
}
