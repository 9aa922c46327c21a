//! Runs `cluster_client.js`, a client on libzmq, and controls a cluster of three nodes for it.
//!
//! The script prints a request such as `kill-leader`, and waits for a line in return. It gets two addresses for each
//! node: the client endpoint, and the *leader proxy*, which forwards connections to the current leader.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, bail};
use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, wait_for};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use super::environment::Environment;

const DRIVER: &str = "cluster_client.js";

/// Runs a scenario of the script with a new cluster.
pub(crate) async fn drive(scenario: &str) {
    let environment = Environment::node();
    let settings = Settings { accept_version_1: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    cluster.wait_for_leader().await.unwrap();
    let mut command = Command::from(environment.command());
    // The script speaks version 1 of the protocol, that of zio-raft. It first checks its own encoding against the
    // recorded messages in the golden file.
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    command
        .arg(folder.join("../tests/cluster/interop").join(DRIVER))
        .arg(scenario)
        .arg(folder.join("../protocol/tests/golden/zio-raft-v1.json"));
    let members: BTreeMap<String, NodeId> =
        cluster.ids().into_iter().map(|id| (format!("node-{id}"), id)).collect();
    for (name, id) in &members {
        command.arg(format!("{name}={}={}", cluster.endpoint(*id), cluster.leader_proxy(*id)));
    }
    let mut driver = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut responses = driver.stdin.take().unwrap();
    let mut requests = BufReader::new(driver.stdout.take().unwrap()).lines();
    while let Some(request) = requests.next_line().await.unwrap() {
        let response = respond(&mut cluster, &members, &request).await;
        let response = response.unwrap_or_else(|error| panic!("{scenario}: {request}: {error:#}"));
        responses.write_all(format!("{response}\n").as_bytes()).await.unwrap();
    }
    let mut errors = String::new();
    driver.stderr.take().unwrap().read_to_string(&mut errors).await.unwrap();
    let status = driver.wait().await.unwrap();
    assert!(status.success(), "{scenario}: {status}: {errors}");
    // All nodes have the same data.
    cluster.equal_hash().await.unwrap();
}

/// Carries out a request of the script, and returns the line for it.
async fn respond(
    cluster: &mut Cluster,
    members: &BTreeMap<String, NodeId>,
    request: &str,
) -> Result<String> {
    let id = |name: &str| members.get(name).copied().context("no such member");
    let words: Vec<&str> = request.split(' ').collect();
    Ok(match words[..] {
        ["leader"] => format!("node-{}", cluster.wait_for_leader().await?),
        ["follower"] => format!("node-{}", cluster.follower().await?),
        ["kill-leader"] => {
            let leader = cluster.wait_for_leader().await?;
            cluster.kill_node(leader)?;
            format!("node-{leader}")
        }
        ["restart", name] => {
            cluster.restart_node(id(name)?)?;
            cluster.wait_until_ready(id(name)?).await?;
            "restarted".to_owned()
        }
        ["no-session"] => {
            wait_for("all sessions are closed", async || {
                (cluster.sessions().await.ok()? == 0).then_some(())
            })
            .await?;
            "none".to_owned()
        }
        _ => bail!("unknown request"),
    })
}
