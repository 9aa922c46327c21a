//! Sends commands that make the module misbehave. Each must fail alone, while a well-behaved client is served.
//!
//! The module is `hostile.wat`. Its commands are a letter and an argument:
//!
//! | letter | effect |
//! |---|---|
//! | `a` | adds 1 to the number at a key. As a query, returns the length of the value, or -1 |
//! | `t`, `b`, `l`, `r` | trap, panic, loop forever, and recurse forever |
//! | `o`, `p` | return a response that is too long, and one at any pointer and length |
//! | `s` | passes any pointer and length to a host function |
//! | `w`, `g` | write this many values of 1 MiB, and log this many lines of 1 MiB |
//! | `e`, `E` | send this many requests to the own session, and a request to this many unknown sessions |
//! | `m`, `T` | grow the memory and the table to their limits |
//! | `h` | counts its calls in a global, and stores and returns the count |

use quorate_client::{CallError, CallRejection, Client, SessionEndReason};
use quorate_core::module::Trap;
use quorate_tests::Cluster;
use tokio::sync::oneshot;

use super::{call, client, command, count_up, hostile_cluster, terms};

/// The limit for the instructions of a command. An endless loop uses it up in about 0.1 s.
const FUEL: u64 = 100_000_000;

/// Decodes a little-endian number of up to 8 bytes.
fn number(bytes: &[u8]) -> u64 {
    let mut whole = [0; 8];
    whole[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(whole)
}

/// Encodes a pointer and a length, as an export returns them.
fn pair(pointer: u32, length: u32) -> Vec<u8> {
    (u64::from(pointer) << 32 | u64::from(length)).to_le_bytes().to_vec()
}

/// Number of pointer arguments that `hostile.wat` can pass to host functions.
const POINTER_ARGUMENTS: u8 = 14;

/// Commands with the traps that they cause. The first three write the key `gone` before they trap.
fn traps() -> Vec<(Vec<u8>, Trap)> {
    let mut traps = vec![
        (command(b't', b"gone"), Trap::Wasm),
        (command(b'b', b"gone"), Trap::Panicked),
        (command(b'l', b"gone"), Trap::OutOfFuel),
        (command(b'r', b""), Trap::StackOverflow),
        (command(b'o', b""), Trap::ResponseLimit),
        // These exceed the limits for the writes of a command (16 MiB), for its requests, and for a key (1 KiB).
        (command(b'w', &17u32.to_le_bytes()), Trap::WriteLimit),
        (command(b'e', &1_000_000u32.to_le_bytes()), Trap::EffectLimit),
        (command(b'a', &[b'k'; 1025]), Trap::WriteLimit),
    ];
    // The memory starts with 64 pages of 64 KiB.
    let memory_bytes = 64 << 16;
    // Responses that are empty, or that reach beyond the memory.
    for (pointer, length) in [
        (0, 0),
        (1024, 0),
        (memory_bytes, 1),
        (memory_bytes - 1, 2),
        (0, u32::MAX),
        (u32::MAX, 1),
        (u32::MAX, u32::MAX),
        (u32::MAX - 8, 16),
    ] {
        traps.push((command(b'p', &pair(pointer, length)), Trap::BadOutcome));
    }
    // Each pointer argument of the host functions, with ranges that reach beyond the memory.
    for argument in 0..POINTER_ARGUMENTS {
        for (pointer, length) in [(memory_bytes - 1, 2), (0, u32::MAX), (u32::MAX, 1)] {
            let call = [&[argument][..], &u32::to_le_bytes(pointer), &u32::to_le_bytes(length)];
            traps.push((command(b's', &call.concat()), Trap::BadPointer));
        }
    }
    traps
}

/// Returns true if the module has stored `key`.
async fn has(client: &Client, key: &[u8]) -> bool {
    let answer = client.query_bytes(command(b'a', key)).await.unwrap();
    // The length of a missing value is -1, which `number` reads as `u64::MAX`.
    number(&answer.answer) != u64::MAX
}

pub(super) async fn trap_of_query(client: &Client, payload: Vec<u8>) -> Trap {
    match client.query_bytes(payload).await {
        Err(CallError::Rejected { rejection: CallRejection::Trapped { code }, .. }) => {
            Trap::from_code(code).unwrap()
        }
        other => panic!("{other:?}"),
    }
}

async fn send_one_after_another(client: &Client) {
    for (payload, trap) in traps() {
        let shown = format!("{:?}", &payload[..payload.len().min(12)]);
        assert_eq!(call(client, payload).await, Err(trap), "{shown}");
    }
    assert!(!has(client, b"gone").await, "writes of a trapped command were kept");
    // The keys of `w` are the numbers from its argument down to 1.
    assert!(!has(client, &1u32.to_le_bytes()).await);

    // The memory stops growing at its limit of 64 MiB. The table starts with one element and grows by 1000 at a time,
    // until the next step would exceed its limit of 20 000.
    // The responses are the final sizes: in pages of 64 KiB, and in elements.
    let pages = call(client, command(b'm', b"")).await.unwrap();
    assert_eq!(number(&pages), 1024);
    let elements = call(client, command(b'T', b"")).await.unwrap();
    assert_eq!(number(&elements), 19_001);
    // Requests to 100 000 sessions that do not exist.
    let requests = command(b'E', &100_000u32.to_le_bytes());
    assert_eq!(call(client, requests).await, Ok(Vec::new()));
    // The module still works.
    assert!(call(client, command(b'h', b"")).await.is_ok());
}

/// A query may not write, and has a time limit.
async fn send_as_queries(client: &Client) {
    let write = command(b'w', &1u32.to_le_bytes());
    assert_eq!(trap_of_query(client, write).await, Trap::NotAllowed);
    assert_eq!(trap_of_query(client, command(b'l', b"")).await, Trap::Deadline);
    assert!(!has(client, &1u32.to_le_bytes()).await);
}

/// Sends many commands at once, so that they share log entries, and with them WebAssembly instances. No `h` may see an
/// earlier one.
async fn send_at_once(clients: &[Client]) {
    let mut sent = Vec::new();
    for client in clients {
        for _ in 0..30 {
            sent.push(call_expecting(client, command(b'h', b""), None));
        }
        for (payload, trap) in traps() {
            sent.push(call_expecting(client, payload, Some(trap)));
        }
    }
    let responses = futures::future::join_all(sent).await;
    // Only the commands `h` have a response.
    let counts: Vec<_> = responses.into_iter().flatten().map(|count| number(&count)).collect();
    assert_eq!(counts, vec![1; 30 * clients.len()]);
}

/// Checks that a command causes `trap`, or succeeds if that is `None`. Returns the response, if there is one.
async fn call_expecting(client: &Client, payload: Vec<u8>, trap: Option<Trap>) -> Option<Vec<u8>> {
    let outcome = call(client, payload).await;
    assert_eq!(outcome.as_ref().err(), trap.as_ref());
    outcome.ok()
}

/// Logs 1200 lines of 1 MiB, and checks that nodes escape, shorten and limit them.
async fn flood_the_log(cluster: &Cluster, client: &Client) {
    for _ in 0..60 {
        let lines = 20u32.to_le_bytes();
        assert_eq!(call(client, command(b'g', &lines)).await, Ok(Vec::new()));
    }
    for id in cluster.ids() {
        let log = cluster.log(id);
        // A node shortens each line to 4 KiB, and escaping turns that into 24 KiB. So all 1200 lines would take
        // 29 MiB. The rate limit, which allows bursts of 640 KiB, must have dropped most of them.
        assert!(log.len() < 8 << 20, "node {id} has logged {} bytes", log.len());
        assert!(!log.contains('\u{1b}'), "node {id} has logged an escape character");
        // The earlier command `b` has panicked with a terminal colour and a line break in its message.
        assert!(log.contains("module panicked: \\u{1b}[31mred; "), "node {id}");
        assert!(log.lines().all(|line| line.len() < 40 << 10), "node {id}");
    }
}

/// Sends more requests to the session than it may leave unacknowledged.
async fn flood_the_session(client: &Client) {
    // One such command stays within that limit, but two exceed it.
    let many = command(b'e', &6_000u32.to_le_bytes());
    assert_eq!(call(client, many.clone()).await, Ok(Vec::new()));
    // The second command ends the session. If its response still arrives, the next command shows the end.
    let last = client.call_bytes(many).await;
    let ended = match last {
        Ok(_) => client.call_bytes(command(b'a', b"x")).await.unwrap_err(),
        Err(error) => error,
    };
    assert!(
        matches!(ended, CallError::SessionEnded { end: SessionEndReason::Slow, .. }),
        "{ended}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn hostile_commands_fail_alone_and_equally_on_all_nodes() {
    let mut cluster = hostile_cluster(FUEL).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let before = terms(&cluster).await;
    let good = client(&cluster).connect().await.unwrap();
    let (stop, stopped) = oneshot::channel();
    let counting = tokio::spawn(count_up(good.clone(), b"good", stopped));
    let mut hostile = Vec::new();
    for _ in 0..3 {
        hostile.push(client(&cluster).connect().await.unwrap());
    }

    send_one_after_another(&hostile[0]).await;
    send_as_queries(&hostile[0]).await;
    send_at_once(&hostile).await;
    flood_the_log(&cluster, &hostile[1]).await;
    flood_the_session(&hostile[2]).await;

    stop.send(()).unwrap();
    let count = counting.await.unwrap().commands;
    assert!(has(&good, b"good").await);
    assert_eq!(terms(&cluster).await, before, "there was an election");
    assert_eq!(cluster.wait_for_leader().await.unwrap(), leader);
    cluster.equal_hash().await.unwrap();

    // A restarted node applies the commands again, with the same results.
    let follower = cluster.follower().await.unwrap();
    cluster.kill_node(follower).unwrap();
    cluster.restart_node(follower).unwrap();
    cluster.wait_until_ready(follower).await.unwrap();
    cluster.equal_hash().await.unwrap();
    let next = call(&good, command(b'a', b"good")).await.unwrap();
    assert_eq!(number(&next), count + 1);
}
