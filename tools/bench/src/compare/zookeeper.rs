//! Configures and starts the three ZooKeeper servers of a comparison.

use std::env;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::servers::{Addresses, System, ask};

pub(crate) struct ZooKeeper;

impl System for ZooKeeper {
    const INSTALL: &str = "apt install zookeeper, or set CLASSPATH to its jars";
    /// Time under load until Java's just-in-time compiler has done its work.
    const JIT_TIME: Duration = Duration::from_secs(6);

    fn command(n: usize, servers: &[Addresses], directory: &Path) -> Result<Command> {
        let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
        let mut config = format!(
            "dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\ntickTime=2000\ninitLimit=10\n\
             syncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n",
            directory.display(),
            port(&servers[n].client),
        );
        for (id, server) in servers.iter().enumerate() {
            // A server listens on the address in its own line, so that must not be the proxy of `--delayed`.
            let address = if id == n { &server.peer } else { &server.advertised };
            // The second port of the line is for elections.
            writeln!(config, "server.{id}={address}:{}", port(&server.other))?;
        }
        fs::write(directory.join("zoo.cfg"), config)?;
        fs::write(directory.join("myid"), n.to_string())?;
        let jars = env::var_os("CLASSPATH");
        let mut command = Command::new("java");
        command
            .env("CLASSPATH", jars.unwrap_or_else(|| "/usr/share/java/zookeeper.jar".into()))
            // The heap limit of Debian's start script.
            .args(["-Xmx1000m", "org.apache.zookeeper.server.quorum.QuorumPeerMain"])
            .arg(directory.join("zoo.cfg"));
        Ok(command)
    }

    async fn is_leader(_n: usize, server: &Addresses) -> Result<bool> {
        // `srvr` is ZooKeeper's text command for the status of a server.
        Ok(ask(&server.client, "srvr").await?.contains("Mode: leader"))
    }
}
