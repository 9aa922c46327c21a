//! Tests a node that must apply a long log when it starts. It must answer operators meanwhile, in limited memory.
//!
//! The test writes the entries directly to the log of the stopped node. Their ids, hashes and seeds are arbitrary.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_client::Client;
use quorate_core::entry::{CommandHeader, Entry, NewSession, Operation, RequestNumbering};
use quorate_protocol::{CreationKey, Generation, NodeId, RequestId, SessionId};
use quorate_runtime::drive::Driver;
use quorate_storage::LogPosition;
use quorate_storage::file_disk::FileDisk;
use quorate_storage::log::{Config, EntryKind, ExpectedIdentity, LogEntry, LogStore};
use quorate_tests::{Cluster, DEADLINE, Settings, kv, wait_for, wait_until};

/// All entries together are larger than the memory that a node may use.
const ENTRIES: u64 = 10_000;
const VALUE_BYTES: usize = 20_000;
/// Number of keys. The commands write them in turn.
const KEYS: u64 = 100;
/// Memory that the node may use for the replay: the caches of both files, a memtable, and entries
/// that were read but not applied. The log has 200 MB.
const MEMORY_BYTES_MAX: u64 = 128 << 20;
const SESSION: SessionId = SessionId([9; 16]);

fn key(number: u64) -> String {
    format!("key-{}", number % KEYS)
}

fn value(number: u64) -> String {
    format!("{number:0VALUE_BYTES$}")
}

/// Returns the operation that creates the session for number 0, and otherwise one of its commands.
fn operation(number: u64) -> Operation {
    if number == 0 {
        return Operation::CreateSession(NewSession {
            session: SESSION,
            creation_key: CreationKey([9; 16]),
            secret_hash: [1; 32],
            timeout_ms: 0,
            numbering: RequestNumbering::Consecutive,
            capabilities: BTreeMap::new(),
        });
    }
    Operation::Command {
        header: CommandHeader {
            session: SESSION,
            generation: Generation(1),
            request: RequestId(number),
            lowest_pending: RequestId(number),
        },
        payload: kv::set(&key(number), &value(number)),
    }
}

/// Returns the entry with [`operation`] `number`. `last` is the end of the log before the test appends to it.
fn entry(last: LogPosition, number: u64) -> LogEntry {
    let entry = Entry { time_us: 0, seed: [3; 16], operations: vec![operation(number)] };
    LogEntry {
        position: LogPosition { term: last.term, index: last.index + 1 + number },
        kind: EntryKind::Normal,
        content: entry.encode().into(),
    }
}

/// Appends entries to the log, as if the node had been killed before it flushed them. Returns the
/// last index.
async fn append_entries(data: &Path) -> u64 {
    let driver = Driver::node().unwrap();
    let disk = FileDisk::open(data).unwrap();
    let expected = ExpectedIdentity::Node { node: 1, new_incarnation: [0; 16] };
    let log = LogStore::open(&driver, &disk, &expected, Config::default(), None).unwrap();
    let last = log.bounds().last.unwrap();
    for first in (0..=ENTRIES).step_by(200) {
        let numbers = first..(first + 200).min(ENTRIES + 1);
        let entries: Vec<_> = numbers.map(|number| entry(last, number)).collect();
        // Mark the entries as committed, so that the node applies them. The append below also writes this mark.
        // Its callback is `drop`, because the test does not wait for each batch to be durable.
        log.save_committed(entries.last().unwrap().position).unwrap();
        log.append(entries, drop).await.unwrap();
    }
    log.close().await.unwrap();
    last.index + 1 + ENTRIES
}

async fn answer(client: &Client, key: &str) -> Vec<u8> {
    client.query_bytes(kv::get(key)).await.unwrap().answer
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn node_answers_operators_while_it_applies_a_long_log() {
    let settings = Settings { nodes: 1, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let node = NodeId(1);
    // Measure the memory of an ordinary restart, for comparison.
    assert!(cluster.stop_node(node).await.unwrap().success());
    cluster.restart_node(node).unwrap();
    cluster.wait_until_ready(node).await.unwrap();
    let before = cluster.usage(node).unwrap().peak_bytes;
    assert!(cluster.stop_node(node).await.unwrap().success());
    let last = append_entries(&cluster.data_dir(node)).await;
    let bytes = std::fs::metadata(cluster.data_dir(node).join("raft.redb")).unwrap().len();
    assert!(bytes > ENTRIES * VALUE_BYTES as u64, "{bytes}");

    cluster.restart_node(node).unwrap();
    let starting = "[-]leader failed: the node is still starting\nnot ready\n";
    wait_for("the node reports that it is starting", async || {
        let (code, text) = cluster.get(node, "/readyz").await.ok()?;
        (code == 503 && text == starting).then_some(())
    })
    .await
    .unwrap();
    let mut answers_while_starting: u64 = 0;
    wait_until("the log is applied", async || {
        let (code, text) = cluster.get(node, "/readyz").await.unwrap();
        cluster.status(node).await.unwrap();
        if text == starting {
            answers_while_starting += 1;
        }
        code == 200
    })
    .await;
    assert!(answers_while_starting > 1, "the node applied the log too fast for this test");
    let status = cluster.status(node).await.unwrap();
    // The node has applied all appended entries, and at least the entry that it writes as the new leader.
    assert!(status.applied_index > last, "{} of {last}", status.applied_index);
    let peak = cluster.usage(node).unwrap().peak_bytes;
    let grown = peak.saturating_sub(before);
    println!("{bytes} bytes of log took {grown} bytes of memory");
    assert!(grown < MEMORY_BYTES_MAX, "{grown} bytes more than {before}");

    let client = Client::builder(cluster.endpoints()).connect_timeout(DEADLINE);
    let client = client.connect().await.unwrap();
    // Each key has the value of the last command that wrote it.
    for number in ENTRIES - KEYS + 1..=ENTRIES {
        assert_eq!(answer(&client, &key(number)).await, kv::value(Some(&value(number))));
    }
    client.close().await.unwrap();
}
