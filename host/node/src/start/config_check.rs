//! `quorate config check`: finds the mistakes that would keep a node from starting, without starting it.
//!
//! `config/validate.rs` has already checked the values. This file checks the files and addresses that they name, and
//! warns about settings that have no effect.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};

use quorate_engine::Engine;
use quorate_network::identity;
use quorate_network::identity::IdentityError;
use quorate_runtime::drive::Driver;

use super::error::StartError;
use super::genesis::genesis;
use crate::config::{Cluster, Config, Http, Users};

/// Reads the files that a start reads, except the data, which a running node has locked. Changes nothing.
///
/// Returns warnings about settings without an effect. Problems that depend on this host are only warnings too, because
/// the node may run on a different one.
///
/// # Errors
/// The error with which the start would fail.
pub fn check_config(config: &Config, driver: &Driver) -> Result<Vec<String>, StartError> {
    let data_dir = &config.node.data_dir;
    if let Some(file) = data_dir.ancestors().find(|path| path.exists() && !path.is_dir()) {
        let reason =
            format!("data directory {}: {} is not a directory", data_dir.display(), file.display());
        return Err(StartError::DataDir { reason });
    }
    let forms_cluster = !config.has_data();
    if forms_cluster {
        // Only a node that forms a cluster needs the first module, so only then must that module be usable.
        let engine = Engine::new(quorate_engine::Config::default()).map_err(StartError::Engine)?;
        genesis(config, &engine).check()?;
    }
    if let Some(directory) = &config.security.identity {
        // A node that has data reads its id from there, so the id may be unknown here. A new node is node 1 by default.
        let default_id = if forms_cluster { Some(1) } else { None };
        let node = config.node.id.or(default_id);
        identity::check(directory, node, config.node.seat, driver.wall_us())?;
    }
    check_user_keys(config)?;
    Ok(warnings(config))
}

/// Checks the file `users.keys`, if there is one.
pub(super) fn check_user_keys(config: &Config) -> Result<(), IdentityError> {
    let Some(file) = &config.users.keys else { return Ok(()) };
    quorate_http::users::check_key_file(file).map_err(|problem| IdentityError {
        file: file.clone(),
        problem,
        hint: "users.keys names a file with the provider's public keys: {\"keys\":[...]}",
    })
}

/// Returns a warning for each setting that has no effect.
pub(super) fn ineffective_settings(config: &Config) -> Vec<String> {
    let Config { node, listen, security, cluster, http, users, .. } = config;
    let mut warnings = Vec::new();
    let mut warn = |text: &str| warnings.push(text.to_owned());

    let has_identity = security.identity.is_some();
    if security.plain_clients && !has_identity {
        warn("security.plain-clients has no effect without security.identity");
    }
    if security.file_only && !has_identity {
        warn("security.file-only has no effect without security.identity");
    }
    let has_peers = cluster.peers != Cluster::default().peers;
    // A seat is a stable position in the cluster. Seat 1 may be a cluster of one node, which needs no peers.
    if node.seat.is_some_and(|seat| seat > 1) && !has_peers {
        warn(
            "node.seat has no effect without [cluster.peers]: after a lost disk, the node would not find its cluster",
        );
    }
    if listen.insecure && has_identity {
        warn("listen.insecure has no effect with security.identity; see security.plain-clients");
    }

    let serves_http = listen.http.is_some();
    if !http.origins.is_empty() && !serves_http {
        warn("http.origins has no effect without listen.http");
    }
    if http.visitors && !serves_http {
        warn("http.visitors has no effect without listen.http");
    }
    if http.visitor_streams_max != Http::default().visitor_streams_max && !http.visitors {
        warn("http.visitor-streams-max has no effect without http.visitors");
    }
    if users.issuer.is_some() && !serves_http {
        warn("users.issuer has no effect without listen.http");
    }
    let accepts_users = users.issuer.is_some() || users.accepts_test_users;
    if *users != Users::default() && !accepts_users {
        warn("the table users has no effect without users.issuer");
    }

    warnings.extend(impossible_origins(config));
    warnings
}

/// Describes each entry of `http.origins` that can never match. `quorate config check` fails for these. A start only
/// warns, because release 0.1.2 started with them.
pub fn impossible_origins(config: &Config) -> Vec<String> {
    let describe = |origin: &String| {
        format!(
            "http.origins: no browser sends {origin:?}; write it like \"https://shop.example\", in \
             lower case, and without a wildcard, a slash at the end or a default port"
        )
    };
    config.http.origins.iter().filter(|origin| !is_origin(origin)).map(describe).collect()
}

/// Returns true if a browser can send this string in the header `Origin`.
fn is_origin(text: &str) -> bool {
    // Browsers send `null` for local files and sandboxed frames.
    let Some((scheme, host_and_port)) = text.split_once("://") else { return text == "null" };
    let is_forbidden = |character: char| {
        !character.is_ascii_graphic()
            || character.is_ascii_uppercase()
            || "/*?#@,".contains(character)
    };
    let is_valid = |part: &str| !part.is_empty() && !part.contains(is_forbidden);
    if !is_valid(scheme) || !is_valid(host_and_port) {
        return false;
    }
    match host_and_port.rsplit_once(':') {
        // In an IPv6 address such as `[::1]`, the last colon does not start a port.
        Some((_, port)) if !port.ends_with(']') => {
            // Browsers leave out the default port.
            let is_default = matches!((scheme, port), ("http", "80") | ("https", "443"));
            port.parse::<u16>().is_ok() && !is_default
        }
        _ => true,
    }
}

/// Returns all warnings: about settings without an effect, and about problems that depend on this host.
fn warnings(config: &Config) -> Vec<String> {
    let listen = &config.listen;
    let mut warnings = ineffective_settings(config);
    let addresses = [
        ("listen.client", Some(listen.client.0)),
        ("listen.raft", Some(listen.raft.0)),
        ("listen.admin", Some(listen.admin)),
        ("listen.http", listen.http),
        ("listen.health", listen.health),
        ("listen.leader-proxy", listen.leader_proxy.map(|address| address.0)),
    ];
    for (key, address) in addresses {
        if let Some(ip) = address.map(|address| address.ip())
            && is_foreign(ip)
        {
            warnings.push(format!(
                "the node cannot start on this host: {key} has the foreign address {ip}"
            ));
        }
    }
    warnings
}

/// Returns true if this host does not have the address. Binds any free port, because a running node has the configured
/// one.
fn is_foreign(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_that_no_browser_sends_is_noticed() {
        for good in ["https://shop.example", "http://localhost:5173", "http://[::1]", "app://shop"]
        {
            assert!(is_origin(good), "{good}");
        }
        let ends =
            ["shop.example/", "shop.example/app", "Shop.example", "shop.example:443", "*.example"];
        assert!(ends.iter().all(|end| !is_origin(&format!("https://{end}"))));
        let others = ["shop.example", "*", "https://", "https://a:b", "https://a,b", "https://a@b"];
        assert!(others.iter().all(|other| !is_origin(other)));
    }

    #[test]
    fn seat_without_peers_is_noticed() {
        let mut config = Config::default();
        config.node.seat = Some(4);
        assert!(ineffective_settings(&config).concat().contains("without [cluster.peers]"));
    }

    #[test]
    fn limit_for_users_without_a_provider_is_noticed() {
        let mut config = Config::default();
        assert!(ineffective_settings(&config).is_empty());
        config.users.streams_max += 1;
        assert!(ineffective_settings(&config).concat().contains("without users.issuer"));
    }
}
