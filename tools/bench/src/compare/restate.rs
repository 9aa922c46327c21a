//! Configures and starts the three Restate servers of a comparison. They call the key-value service in
//! `restate/service.js`.

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::servers::{Addresses, System};
use crate::driver::Driver;
use crate::http::{HttpConnection, Idempotency, Post, Routes};
use crate::loops::{Caller as _, Job, Work};
use crate::requests::{Request, VALUE};

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/restate");
/// Number of keys that [`Restate::prepare`] writes, enough to reach each of Restate's partitions.
const PROBE_KEYS: usize = 32;

pub(super) struct Restate;

/// Returns the path of the server's binary. The npm package's command is a script, and killing it would leave the
/// server running.
pub(super) fn server() -> Result<PathBuf> {
    let arch = if ARCH == "aarch64" { "arm64" } else { "x64" };
    let file = format!("node_modules/@restatedev/restate-server-linux-{arch}/bin/restate-server");
    let file = Path::new(PACKAGE).join(file);
    ensure!(file.exists(), "Restate is not installed: {}", Restate::INSTALL);
    Ok(file)
}

impl Routes for Restate {
    fn encode(request: &Request) -> Post {
        match request {
            Request::Set(key) => {
                Post { path: format!("/kv/{key}/set"), body: format!("\"{VALUE}\"") }
            }
            Request::Get(key) => Post { path: format!("/kv/{key}/get"), body: String::new() },
        }
    }
}

impl System for Restate {
    const INSTALL: &str = "install Node.js, and run `npm ci` in tools/bench/restate";
    const JIT_TIME: Duration = Duration::from_secs(4);

    fn command(n: usize, servers: &[Addresses], directory: &Path) -> Result<Command> {
        // `advertised` is the address that the other servers call: `peer`, or a proxy that delays the traffic to it.
        // `other` is the address of Restate's admin API.
        let Addresses { client, peer, advertised, other, .. } = &servers[n];
        let all: Vec<_> =
            servers.iter().map(|server| format!("http://{}", server.advertised)).collect();
        let config = format!(
            r#"node-name = "server-{n}"
base-dir = '{directory}'
auto-provision = {is_first}
default-replication = 2
default-num-partitions = 3
default-journal-retention = "0s"
disable-telemetry = true
log-filter = "warn"
listen-mode = "tcp"
bind-address = "{peer}"
advertised-address = "http://{advertised}"
metadata-client.addresses = {all:?}
ingress.bind-address = "{client}"
admin.bind-address = "{other}"
log-server.rocksdb-disable-wal-fsync = false
"#,
            directory = directory.display(),
            is_first = n == 0,
        );
        fs::write(directory.join("restate.toml"), config)?;
        let mut command = Command::new(server()?);
        command.arg("--no-logo").arg("--config-file").arg(directory.join("restate.toml"));
        Ok(command)
    }

    fn service(address: &str) -> Option<Command> {
        let mut command = Command::new("node");
        command.arg(Path::new(PACKAGE).join("service.js")).arg(format!("http://{address}"));
        // Otherwise the service logs each call.
        command.env("RESTATE_LOGGING", "ERROR").env("NODE_ENV", "production");
        Some(command)
    }

    /// Always names server 0. Each partition has a leader of its own, and every server passes requests on to it.
    async fn is_leader(n: usize, _server: &Addresses) -> Result<bool> {
        Ok(n == 0)
    }

    /// Registers the service, and checks that each server accepts writes.
    async fn prepare(servers: &[Addresses], service: &str, driver: &Driver, _: u64) -> Result<()> {
        let mut admin = HttpConnection::<Self>::connect(&servers[0].other).await?;
        admin
            .post("/deployments", &format!(r#"{{"uri":"http://{service}"}}"#), Idempotency::NoKey)
            .await?;
        for server in servers {
            let address = server.client.clone();
            let size = PROBE_KEYS as u64;
            driver.run(Job { address, work: Work::Fill, in_flight: PROBE_KEYS, size }).await?;
        }
        Ok(())
    }
}
