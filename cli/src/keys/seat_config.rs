//! Derives the configuration of a further seat from that of an existing one, so that it has the same settings.
//!
//! A *seat* is a numbered position in a cluster. A node keeps its seat even if it loses its data and gets a new id.

use std::path::Path;

use toml::{Table, Value};

use super::files::read;
use super::node_config::{Host, RAFT_PORT};
use crate::error::{CliError, Result};

/// The configuration file of a seat.
pub(crate) struct SeatConfig {
    pub(crate) text: String,
    /// The value for this seat in `[cluster.peers]`.
    pub(crate) peer: String,
}

impl SeatConfig {
    /// Returns the configuration in the file `original`, changed for `seat` on `host`. The ports stay.
    pub(crate) fn derive(original: &Path, seat: u64, host: &Host) -> Result<Self> {
        Self::from_text(&read(original)?, seat, host)
            .map_err(|problem| CliError::input(format!("{}: {problem}", original.display())))
    }

    fn from_text(original: &str, seat: u64, host: &Host) -> Result<Self, String> {
        let mut config = toml::from_str::<Table>(original).map_err(|error| error.to_string())?;

        let node = table(&mut config, "node")?;
        let old_seat = node.insert("seat".to_owned(), Value::Integer(seat as i64));
        if old_seat.is_none() {
            return Err(
                "node.seat is not set, so this is not the configuration of a seat; see \"Move to seats\" in the manual".to_owned()
            );
        }
        // The name belongs to the node of the old seat. The new node gets the default, `node-ID`.
        node.remove("name");

        let listen = table(&mut config, "listen")?;
        for (key, value) in listen.iter_mut() {
            if let Value::String(address) = value {
                *address = moved_address(key, address, host)?;
            }
        }
        // Add the new seat to `[cluster.peers]`, with the port at which other nodes reach it.
        let raft = listen.get("advertise-raft").or_else(|| listen.get("raft"));
        let raft_port = raft.and_then(Value::as_str).and_then(port_of).unwrap_or(RAFT_PORT);
        let peer = format!("tcp://{}", host.with_port(raft_port));

        let peers = table(table(&mut config, "cluster")?, "peers")?;
        peers.insert(seat.to_string(), Value::from(peer.as_str()));
        let text = toml::to_string(&config).map_err(|error| error.to_string())?;
        Ok(Self { text, peer })
    }
}

fn table<'a>(parent: &'a mut Table, name: &str) -> Result<&'a mut Table, String> {
    parent
        .get_mut(name)
        .and_then(Value::as_table_mut)
        .ok_or_else(|| format!("the table `{name}` is missing"))
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// Returns the value of `key` in the table `[listen]` for a node on `host`. `address` is the value of the old seat.
///
/// An advertised address gets the new host. A wildcard or loopback address fits every host, so it stays, except that
/// `0.0.0.0` becomes `[::]` for an IPv6 host. Any other address is the IP address of the old host, and only an IP
/// address can replace it.
fn moved_address(key: &str, address: &str, host: &Host) -> Result<String, String> {
    let scheme = if address.starts_with("tcp://") { "tcp://" } else { "" };
    let Some((old_host, port)) = address[scheme.len()..].rsplit_once(':') else {
        return Err(format!("listen.{key} has no port"));
    };
    let new_host = match old_host {
        _ if key.starts_with("advertise-") => host.to_string(),
        "0.0.0.0" => host.any_address().to_owned(),
        "[::]" | "127.0.0.1" | "[::1]" => old_host.to_owned(),
        _ if host.is_ip_address() => host.to_string(),
        _ => {
            return Err(format!(
                "listen.{key} names one IP address, so the first --host must be one too"
            ));
        }
    };
    Ok(format!("{scheme}{new_host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::node_config::parse_host;

    const ORIGINAL: &str = r#"
        node = { seat = 1, name = "first", memory = "1GiB" }
        cluster.peers.1 = "tcp://10.0.0.1:8401"
        [listen]
        raft = "tcp://0.0.0.0:8401"
        advertise-raft = "tcp://10.0.0.1:8401"
        admin = "10.0.0.1:8402"
        http = "127.0.0.1:8450"
    "#;

    #[test]
    fn only_the_seat_and_its_addresses_change() {
        let config = SeatConfig::from_text(ORIGINAL, 4, &parse_host("fd00::4").unwrap()).unwrap();
        let expected = r#"
            node = { seat = 4, memory = "1GiB" }
            cluster.peers = { 1 = "tcp://10.0.0.1:8401", 4 = "tcp://[fd00::4]:8401" }
            [listen]
            raft = "tcp://[::]:8401"
            advertise-raft = "tcp://[fd00::4]:8401"
            admin = "[fd00::4]:8402"
            http = "127.0.0.1:8450"
        "#;
        let parse = |text: &str| toml::from_str::<Table>(text).unwrap();
        assert_eq!(parse(&config.text), parse(expected));
    }

    #[test]
    fn configuration_that_cannot_be_moved_is_refused() {
        let host = parse_host("db.example").unwrap();
        let problem = |text: &str| SeatConfig::from_text(text, 4, &host).err().unwrap();
        assert!(problem(ORIGINAL).starts_with("listen.admin names one IP address"));
        assert!(problem("node.id = 1").starts_with("node.seat is not set"));
    }
}
