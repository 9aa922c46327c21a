//! Tests that a module that misbehaves harms only its own commands. This file has the shared helpers.

mod commands;
mod compilation;
mod genesis;
mod queries;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_client::{CallError, CallRejection, Client, ClientBuilder};
use quorate_core::module::Trap;
use quorate_tests::{Cluster, DEADLINE, Settings};
use tempfile::TempDir;
use tokio::sync::oneshot;

/// Source of a module whose commands misbehave in many ways.
const HOSTILE: &str = include_str!("modules/hostile.wat");

/// A module in a temporary file.
struct ModuleFile {
    path: PathBuf,
    _folder: TempDir,
}

impl ModuleFile {
    fn new(code: &[u8]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("module.wasm");
        std::fs::write(&path, code).unwrap();
        Self { path, _folder: folder }
    }
}

/// Starts three nodes with the hostile module. `fuel` limits the instructions that each command may execute. The
/// election timeout is so long that a busy machine does not cause an election.
async fn hostile_cluster(fuel: u64) -> Cluster {
    let module = ModuleFile::new(&wat::parse_str(HOSTILE).unwrap());
    let settings = Settings {
        module: module.path.display().to_string(),
        genesis: format!("fuel-per-command = {fuel}"),
        heartbeat_interval: Duration::from_millis(200),
        election_timeout: [Duration::from_secs(4), Duration::from_secs(8)],
        ..Settings::default()
    };
    Cluster::start_with(settings).await.unwrap()
}

fn client(cluster: &Cluster) -> ClientBuilder {
    Client::builder(cluster.endpoints())
        .request_timeout(Duration::from_secs(10))
        .attempt_timeout(Duration::from_secs(10))
        .call_timeout(DEADLINE)
        .connect_timeout(DEADLINE)
}

/// Returns a payload for the hostile module. `kind` is a letter that `hostile.wat` explains. For example, `a` adds 1 to
/// the number at the key `argument`.
fn command(kind: u8, argument: &[u8]) -> Vec<u8> {
    [&[kind], argument].concat()
}

/// Returns the response of the module, or its trap.
async fn call(client: &Client, payload: Vec<u8>) -> Result<Vec<u8>, Trap> {
    match client.call_bytes(payload).await {
        Ok(applied) => Ok(applied.response),
        Err(CallError::Rejected { rejection: CallRejection::Trapped { code }, .. }) => {
            Err(Trap::from_code(code).unwrap())
        }
        Err(other) => panic!("{other}"),
    }
}

/// The result of [`count_up`]: the number of its commands, and the longest wait for a response.
struct Counted {
    commands: u64,
    longest_wait: Duration,
}

/// Increments a counter until `stop`, and checks each response. At least one command comes after
/// `stop`.
async fn count_up(client: Client, key: &'static [u8], mut stop: oneshot::Receiver<()>) -> Counted {
    let mut counted = Counted { commands: 0, longest_wait: Duration::ZERO };
    loop {
        let is_last = stop.try_recv().is_ok();
        counted.commands += 1;
        let sent_at = Instant::now();
        let response = call(&client, command(b'a', key)).await;
        assert_eq!(response, Ok(u64::to_le_bytes(counted.commands).to_vec()));
        counted.longest_wait = counted.longest_wait.max(sent_at.elapsed());
        if is_last {
            return counted;
        }
    }
}

/// Returns the term of every node. Panics if a node has ended.
async fn terms(cluster: &Cluster) -> Vec<u64> {
    let mut terms = Vec::new();
    for id in cluster.ids() {
        terms.push(cluster.status(id).await.unwrap().term);
    }
    terms
}
