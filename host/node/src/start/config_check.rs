//! Checks a configuration without starting its node.

use std::io::ErrorKind;
use std::net::UdpSocket;

use quorate_engine::Engine;
use quorate_runtime::drive::Driver;

use super::error::StartError;
use super::genesis::genesis;
use crate::config::{Cluster, Config, Http, Users};
use crate::identity::{self, IdentityError};

/// Reads the files that a start reads, except the data, which a running node has locked. Changes nothing.
///
/// Returns warnings: about settings without an effect, and about this host, which may not be that of the node.
///
/// # Errors
/// The error with which the start would fail.
pub fn check_config(config: &Config, driver: &Driver) -> Result<Vec<String>, StartError> {
    let data_dir = &config.node.data_dir;
    if let Some(file) = data_dir.ancestors().find(|path| path.exists() && !path.is_dir()) {
        let (data_dir, file) = (data_dir.display(), file.display());
        let reason = format!("data directory {data_dir}: {file} is not a directory");
        return Err(StartError::DataDir { reason });
    }
    let forms_cluster = !config.has_data() && config.cluster.join.is_none();
    if forms_cluster {
        let engine = Engine::new(quorate_engine::Config::default()).map_err(StartError::Engine)?;
        genesis(config, &engine).check()?;
    }
    if let Some(directory) = &config.security.identity {
        let node = config.node_id().or_else(|| forms_cluster.then_some(1));
        identity::check(directory, node, config.node.seat, driver.wall_us())?;
    }
    check_user_keys(config)?;
    Ok(warnings(config, forms_cluster))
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
    let (listen, has_identity) = (&config.listen, config.security.identity.is_some());
    let settings = [
        (
            config.security.plain_clients && !has_identity,
            "security.plain-clients has no effect without security.identity",
        ),
        (
            config.security.file_only && !has_identity,
            "security.file-only has no effect without security.identity",
        ),
        (
            config.node.seat.is_some_and(|seat| seat > 1)
                && config.cluster.peers == Cluster::default().peers,
            "node.seat has no effect without [cluster.peers]: after a lost disk, the node would not find its cluster",
        ),
        (
            listen.insecure && has_identity,
            "listen.insecure has no effect with security.identity; see security.plain-clients",
        ),
        (
            !config.http.origins.is_empty() && listen.http.is_none(),
            "http.origins has no effect without listen.http",
        ),
        (
            config.http.visitors && listen.http.is_none(),
            "http.visitors has no effect without listen.http",
        ),
        (
            !config.http.visitors
                && config.http.visitor_streams_max != Http::default().visitor_streams_max,
            "http.visitor-streams-max has no effect without http.visitors",
        ),
        (
            config.users.issuer.is_some() && listen.http.is_none(),
            "users.issuer has no effect without listen.http",
        ),
        (
            config.users.issuer.is_none()
                && !config.users.accepts_test_users
                && config.users != Users::default(),
            "the table users has no effect without users.issuer",
        ),
    ];
    let found = settings.into_iter().filter(|(is_found, _)| *is_found);
    found.map(|(_, text)| text.to_owned()).chain(impossible_origins(config)).collect()
}

/// Describes each entry of `http.origins` that can never match. `quorate config check` fails for these. A start only
/// warns, because 0.1.2 started with them.
pub fn impossible_origins(config: &Config) -> Vec<String> {
    let describe = |origin: &String| {
        format!(
            "http.origins: no browser sends {origin:?}; write it like \"https://shop.example\", in \
             lower case, and without a wildcard, a slash at the end or a default port"
        )
    };
    config.http.origins.iter().filter(|origin| !is_origin(origin)).map(describe).collect()
}

/// Returns true if a browser can send this text in the header `Origin`.
fn is_origin(text: &str) -> bool {
    let Some((scheme, server)) = text.split_once("://") else { return text == "null" };
    let port = server.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
    let is_foreign =
        |c: char| !c.is_ascii_graphic() || c.is_ascii_uppercase() || "/*?#@,".contains(c);
    [scheme, server].iter().all(|part| !part.is_empty() && !part.contains(is_foreign))
        && port.is_none_or(|port| port.parse::<u16>().is_ok())
        && !matches!((scheme, port), ("http", Some("80")) | ("https", Some("443")))
}

fn warnings(config: &Config, forms_cluster: bool) -> Vec<String> {
    let (listen, mut warnings) = (&config.listen, ineffective_settings(config));
    if forms_cluster && !config.cluster.form && config.node.seat.is_none() {
        let text = "on this host, the node waits for `quorate cluster form`: it has no data and no \
                    cluster.join, and cluster.form is false";
        warnings.push(text.to_owned());
    }
    let addresses = [
        ("listen.client", Some(listen.client.0)),
        ("listen.raft", Some(listen.raft.0)),
        ("listen.admin", Some(listen.admin)),
        ("listen.http", listen.http),
        ("listen.health", listen.health),
        ("listen.leader-proxy", listen.leader_proxy.map(|address| address.0)),
    ];
    for (key, address) in addresses {
        // The node may be running, so this does not try its ports.
        if let Some(ip) = address.map(|address| address.ip())
            && UdpSocket::bind((ip, 0)).is_err_and(|e| e.kind() == ErrorKind::AddrNotAvailable)
        {
            warnings.push(format!(
                "the node cannot start on this host: {key} has the foreign address {ip}"
            ));
        }
    }
    warnings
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
