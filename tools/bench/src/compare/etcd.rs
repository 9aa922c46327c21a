//! Configures and starts the three etcd servers of a comparison, with default settings.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::servers::{Addresses, System, ask};
use crate::driver::Driver;

pub(crate) struct Etcd;

impl System for Etcd {
    const INSTALL: &str = "apt install etcd-server";

    fn command(n: usize, servers: &[Addresses], directory: &Path) -> Result<Command> {
        let url = |address: &str| format!("http://{address}");
        let mut cluster = Vec::new();
        for (number, server) in servers.iter().enumerate() {
            cluster.push(format!("server-{number}={}", url(&server.advertised)));
        }
        let client = url(&servers[n].client);
        let peer = url(&servers[n].peer);
        let mut command = Command::new("etcd");
        command
            .args(["--name", &format!("server-{n}"), "--data-dir"])
            .arg(directory.join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .args(["--initial-advertise-peer-urls", &url(&servers[n].advertised)])
            .args(["--initial-cluster", &cluster.join(",")]);
        Ok(command)
    }

    async fn is_leader(_n: usize, server: &Addresses) -> Result<bool> {
        let metrics = ask(&server.client, "GET /metrics HTTP/1.0\r\n\r\n").await?;
        Ok(metrics.contains("\netcd_server_is_leader 1"))
    }

    /// etcd needs nothing created. This only checks that all servers are healthy.
    async fn prepare(servers: &[Addresses], _: &str, _: &Driver, _: u64) -> Result<()> {
        for server in servers {
            let health = ask(&server.client, "GET /health HTTP/1.0\r\n\r\n").await?;
            ensure!(health.contains(r#""health":"true""#), "etcd is not healthy: {health}");
        }
        Ok(())
    }
}
