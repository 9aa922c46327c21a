//! Tests the sessions of protocol version 2.
//!
//! The nodes are in memory with the module kv, and time is virtual. `call(1, ..)` sends the command with request id 1.
//! `create_with` takes a creation key, which makes a repeat return the same session, and a timeout in milliseconds. A
//! timeout of 0 means the default. `settle` sends a keep-alive, and waits for its answer.
//!
//! A *nonce* is an arbitrary number that the node repeats in its answer. `lowest_pending` is the lowest request id
//! whose response the client still needs. `frame` returns `None` once the node has closed the connection.

use crate::memory;

use std::time::Duration;

use memory::{Cluster, Host, SessionCredentials, done, get, nonce, rejection, set, value};
use quorate_protocol::v2::{
    ClientMessage, Outcome, RejectReason, ServerMessage, SessionCloseReason,
};
use quorate_protocol::{Capabilities, CreationKey, RequestId, SessionSecret};
use quorate_runtime::drive::BLOCKING_THREADS;
use quorate_storage::disk::Disk as _;
use quorate_storage::memory_disk::MemoryDisk;

#[tokio::test(start_paused = true)]
async fn command_without_a_session_closes_the_connection() {
    let (host, mut client) = Host::with_client().await;
    let before = host.last_entry();
    client.command(1, set("a", "1")).await;
    client.expect_close(SessionCloseReason::SessionError).await;
    assert_eq!(client.frame().await, None);
    assert_eq!(host.last_entry(), before);
}

#[tokio::test(start_paused = true)]
async fn unknown_session_is_rejected_without_a_log_entry() {
    let host = Host::start(MemoryDisk::new()).await;
    let before = host.last_entry();
    for attempt in 0..20_u8 {
        let mut client = host.connect().await;
        client
            .send(ClientMessage::ContinueSession {
                session: quorate_protocol::SessionId([attempt; 16]),
                secret: SessionSecret::NONE,
                nonce: nonce(5),
                received: None,
            })
            .await;
        match client.next().await {
            ServerMessage::SessionRejected {
                reason: RejectReason::SessionExpired,
                nonce: answered,
                ..
            } => assert_eq!(answered, nonce(5)),
            other => panic!("not rejected: {other:?}"),
        }
        assert_eq!(client.frame().await, None);
    }
    assert_eq!(host.last_entry(), before);
}

#[tokio::test(start_paused = true)]
async fn guesses_of_session_ids_are_limited() {
    const GUESSES: u32 = 20_000;
    let (host, mut owner) = Host::with_client().await;
    let credentials = owner.create().await;
    assert_eq!(owner.call(1, set("a", "1")).await, done());
    let before = host.last_entry();
    let guess = |n: u32| {
        let mut session = credentials.session;
        session.0[..4].copy_from_slice(&n.to_be_bytes());
        SessionCredentials { session, ..credentials.clone() }.continuation(None)
    };
    let (mut expired, mut overloaded) = (0, 0);
    for n in 0..GUESSES {
        let mut client = host.connect().await;
        match rejection(client.ask(guess(n)).await) {
            RejectReason::SessionExpired => expired += 1,
            RejectReason::Overloaded => overloaded += 1,
            other => panic!("{other:?}"),
        }
        client.disconnect().await;
    }
    // A node answers 1,000 guesses per second with `SessionExpired`, and the rest with
    // `Overloaded`. Almost no virtual time has passed, so all guesses fall into the same second.
    assert!(expired >= 1000 && overloaded > expired, "{expired}, {overloaded}");
    assert_eq!(host.last_entry(), before);
    assert_eq!(owner.call(2, set("a", "2")).await, done());

    // In the next second, the node answers guesses again.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut client = host.connect().await;
    assert_eq!(rejection(client.ask(guess(u32::MAX)).await), RejectReason::SessionExpired);
}

#[tokio::test(start_paused = true)]
async fn wrong_secret_is_rejected_and_does_not_disturb_the_session() {
    let (host, mut owner) = Host::with_client().await;
    let credentials = owner.create().await;
    assert!(!credentials.secret.is_none());
    for secret in [SessionSecret::NONE, SessionSecret([9; 32])] {
        let mut thief = host.connect().await;
        let mut stolen = credentials.clone();
        stolen.secret = secret;
        assert_eq!(rejection(thief.try_resume(&stolen).await), RejectReason::SessionExpired);
    }
    assert_eq!(owner.call(1, set("a", "1")).await, done());
}

#[tokio::test(start_paused = true)]
async fn new_connection_takes_over_the_session() {
    let (host, mut older) = Host::with_client().await;
    let credentials = older.create().await;
    assert_eq!(older.call(1, set("a", "1")).await, done());
    let mut newer = host.connect().await;
    let answer = newer.try_resume(&credentials).await;
    let ServerMessage::SessionContinued { generation, last_executed, .. } = answer else {
        panic!("not continued: {answer:?}");
    };
    assert!(generation > credentials.generation);
    assert_eq!(last_executed, RequestId(1));
    older.expect_close(SessionCloseReason::Superseded).await;
    assert_eq!(older.frame().await, None);
    // Commands on the old connection have no effect.
    older.command(2, set("a", "2")).await;
    newer.settle().await;
    assert_eq!(newer.call(2, get("a")).await, value("1"));
}

#[tokio::test(start_paused = true)]
async fn repeated_creation_key_returns_the_same_session() {
    let (host, mut first) = Host::with_client().await;
    let credentials = first.create_with([7; 16], 0).await;
    let mut second = host.connect().await;
    let again = second.create_with([7; 16], 0).await;
    assert_eq!(again.session, credentials.session);
    assert!(again.generation > credentials.generation);
    assert_eq!(host.sessions().await.len(), 1);
    // The repeat has returned a secret with which the session can be continued.
    second.disconnect().await;
    host.resume(&again).await;
}

#[tokio::test(start_paused = true)]
async fn keep_alives_need_no_log_entries() {
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    let before = host.last_entry();
    for timestamp in 0..10_000 {
        client.send(ClientMessage::KeepAlive { timestamp }).await;
        assert_eq!(client.next().await, ServerMessage::KeepAliveResponse { timestamp });
    }
    assert_eq!(host.last_entry(), before);
}

#[tokio::test(start_paused = true)]
async fn keep_alive_is_answered_while_all_threads_hang() {
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    for thread in ["quorate-log", "quorate-apply", "quorate-flush", BLOCKING_THREADS] {
        host.driver.hang(thread);
    }
    client.command(1, set("a", "1")).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    client.send(ClientMessage::KeepAlive { timestamp: 7 }).await;
    assert_eq!(client.next().await, ServerMessage::KeepAliveResponse { timestamp: 7 });
}

#[tokio::test(start_paused = true)]
async fn lone_command_needs_the_apply_thread_only_before_its_commit() {
    const SYNC: Duration = Duration::from_millis(20);
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    host.driver.slow_disk(SYNC..=SYNC);
    client.command(2, set("a", "2")).await;
    tokio::time::sleep(SYNC / 2).await;
    host.driver.hang("quorate-apply");
    assert_eq!(client.response().await, (2, done()));
}

#[tokio::test(start_paused = true)]
async fn session_expires_after_its_timeout() {
    let (host, mut silent) = Host::with_client().await;
    let credentials = silent.create_with([1; 16], 10_000).await;
    tokio::time::sleep(Duration::from_millis(9_990)).await;
    assert_eq!(host.sessions().await.len(), 1);
    silent.settle().await;
    // The keep-alive restarted the timeout.
    tokio::time::sleep(Duration::from_millis(9_990)).await;
    assert_eq!(host.sessions().await.len(), 1);
    silent.expect_close(SessionCloseReason::Expired).await;
    assert!(host.sessions().await.is_empty());
    let mut late = host.connect().await;
    let answer = late.try_resume(&credentials).await;
    assert!(matches!(answer, ServerMessage::SessionRejected { .. }), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn pause_of_the_leader_does_not_expire_sessions() {
    let (host, mut client) = Host::with_client().await;
    client.create_with([1; 16], 5_000).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    // The clock jumps, as after a pause of the process. The session keeps the two seconds that it had left.
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert_eq!(host.sessions().await.len(), 1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(host.sessions().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn commands_and_queries_do_not_keep_a_session_alive() {
    let (_host, mut client) = Host::with_client().await;
    client.create_with([1; 16], 5_000).await;
    let mut request = 0;
    loop {
        request += 1;
        client.command(request, set("a", "1")).await;
        match client.next().await {
            ServerMessage::CommandResponse { .. } => {}
            ServerMessage::SessionClosed { reason: SessionCloseReason::Expired, .. } => break,
            other => panic!("unexpected: {other:?}"),
        }
        assert!(request < 100, "the session does not expire");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    // The loop sends one command per second, and the timeout is 5 s.
    assert!(request >= 5, "the session expired early");
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn many_silent_sessions_all_expire() {
    let host = Host::start(MemoryDisk::new()).await;
    for n in 0..10_000_u32 {
        let mut key = [3; 16];
        key[..4].copy_from_slice(&n.to_be_bytes());
        host.connect().await.create_with(key, 20_000).await;
    }
    // An active session is served in the meantime.
    let mut active = host.connect().await;
    active.create_with([9; 16], 20_000).await;
    let began = host.driver.now();
    let mut request = 0;
    while host.sessions().await.len() > 1 {
        request += 1;
        let asked = host.driver.now();
        assert_eq!(active.call(request, set("a", "1")).await, done());
        assert!(asked.elapsed() < Duration::from_secs(1));
        active.settle().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(began.elapsed() < Duration::from_secs(60), "every session expires");
    }
    // The loop has run for more than ten seconds, so the silent sessions did not expire at once.
    assert!(request > 100, "{request} commands while they lived and expired");
}

#[tokio::test(start_paused = true)]
async fn restart_of_the_node_restarts_all_timeouts() {
    let (host, mut client) = Host::with_client().await;
    let credentials = client.create_with([1; 16], 10_000).await;
    tokio::time::sleep(Duration::from_secs(9)).await;
    // The client is silent for 18 s in all, but for less than its timeout of 10 s on each side of
    // the restart.
    let host = Host::start(host.stop().await).await;
    tokio::time::sleep(Duration::from_secs(9)).await;
    host.resume(&credentials).await;
}

#[tokio::test(start_paused = true)]
async fn repeated_close_needs_one_log_entry() {
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    let before = host.last_entry();
    client.send(ClientMessage::CloseSession).await;
    client.send(ClientMessage::CloseSession).await;
    client.expect_close(SessionCloseReason::ClosedByClient).await;
    assert_eq!(client.frame().await, None);
    assert!(host.sessions().await.is_empty());
    assert_eq!(host.last_entry(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn client_can_disconnect_right_after_closing_its_session() {
    let (host, mut client) = Host::with_client().await;
    client.create_with([1; 16], 3_600_000).await;
    client.command(1, set("a", "1")).await;
    client.send(ClientMessage::CloseSession).await;
    client.disconnect().await;

    // This creation follows the close in the log, so its answer shows that the close is applied.
    // The timeouts tell the two sessions apart.
    host.connect().await.create_with([2; 16], 60_000).await;
    let sessions = host.sessions().await;
    let timeouts: Vec<_> = sessions.iter().map(|session| session.timeout).collect();
    assert_eq!(timeouts, [Duration::from_secs(60)]);
}

#[tokio::test(start_paused = true)]
async fn responses_have_the_order_of_the_commands() {
    let (_host, mut client) = Host::with_client().await;
    client.create().await;
    for request in 1..=500 {
        client.command(request, set("a", &request.to_string())).await;
    }
    for request in 1..=500 {
        assert_eq!(client.response().await, (request, done()));
    }
    assert_eq!(client.call(501, get("a")).await, value("500"));
}

/// `Void` gives up a request id, so that the commands after it can run.
#[tokio::test(start_paused = true)]
async fn void_replaces_a_command_that_is_too_large() {
    let (_host, mut client) = Host::with_client().await;
    client.create().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let bytes_max = u32::try_from(quorate_protocol::limits::COMMAND_BYTES_MAX).unwrap();
    let large = vec![0; bytes_max as usize + 1];
    assert_eq!(client.call(2, large).await, Outcome::TooLarge { bytes_max });
    // Later commands must wait for the refused id.
    assert!(matches!(client.call(3, set("a", "3")).await, Outcome::Overloaded { .. }));
    client.send(ClientMessage::Void { request: RequestId(2), lowest_pending: RequestId(2) }).await;
    assert_eq!(client.response().await, (2, Outcome::Void));
    assert_eq!(client.call(3, set("a", "3")).await, done());
}

#[tokio::test(start_paused = true)]
async fn commands_beyond_the_limit_are_refused_in_order() {
    let (_host, mut client) = Host::with_client().await;
    client.create().await;
    // The commands have 8 MB, and a session may have 4 MiB in the queue.
    let value = "v".repeat(500_000);
    let mut last_executed = 0;
    let mut rounds_with_refusals = 0;
    // Each round sends all commands that have not run yet.
    while last_executed < 16 {
        let remaining = last_executed + 1..=16;
        for request in remaining.clone() {
            client.command(request, set("a", &value)).await;
        }
        let mut is_refused = false;
        for _ in remaining {
            let (request, outcome) = client.response().await;
            match outcome {
                Outcome::Success { .. } => {
                    assert_eq!(request, last_executed + 1, "a command was skipped");
                    last_executed = request;
                }
                Outcome::Overloaded { .. } => is_refused = true,
                other => panic!("unexpected: {other:?}"),
            }
        }
        if is_refused {
            rounds_with_refusals += 1;
        }
        assert!(rounds_with_refusals < 16, "no progress");
    }
    assert!(rounds_with_refusals > 0, "nothing was refused");
}

/// Clients send unanswered commands again. A refused command normally holds back all later ones, but a refused
/// repetition must not, because the original is still in the queue.
#[tokio::test(start_paused = true)]
async fn refused_repetition_does_not_block_later_commands() {
    let (_host, mut client) = Host::with_client().await;
    client.create().await;
    let value = "v".repeat(900_000);
    // The 4 MiB of the queue have room for four of these commands. The fifth one repeats the first.
    for request in [1, 2, 3, 4, 1] {
        client.command(request, set("a", &value)).await;
    }
    let mut refused = 0;
    for _ in 0..5 {
        let (_, outcome) = client.response().await;
        if matches!(outcome, Outcome::Overloaded { .. }) {
            refused += 1;
        }
    }
    assert_eq!(refused, 1, "the repetition does not fit into the queue");
    let next = ClientMessage::Command {
        request: RequestId(5),
        lowest_pending: RequestId(5),
        payload: set("a", "5"),
    };
    client.send(next).await;
    assert_eq!(client.response().await, (5, done()));
}

/// A creation key must stay secret, because a client that knows it can take over the session.
#[tokio::test(start_paused = true)]
async fn no_file_holds_a_creation_key() {
    let key = *b"the creation key";
    let host = Host::start(MemoryDisk::new()).await;
    let first = host.connect().await.create_with(key, 60_000).await;
    let again = host.connect().await.create_with(key, 60_000).await;
    assert_eq!(first.session, again.session);
    let disk = host.stop().await;
    for name in disk.list().unwrap() {
        let contents = disk.contents(&name).unwrap();
        assert!(!contents.windows(key.len()).any(|bytes| bytes == key), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn second_session_of_a_connection_replaces_the_first() {
    let (host, mut client) = Host::with_client().await;
    let first = client.create_with([1; 16], 0).await;
    let second = client.create_with([2; 16], 0).await;
    assert_ne!(first.session, second.session);
    let sessions = host.sessions().await;
    let connection = |id| {
        let found = sessions.iter().find(|status| status.session == id);
        found.unwrap().connection
    };
    assert_eq!(connection(first.session), None);
    assert_eq!(connection(second.session), Some(client.id));
}

#[tokio::test(start_paused = true)]
async fn invalid_frame_closes_only_its_connection() {
    let (host, mut good) = Host::with_client().await;
    let credentials = good.create().await;
    // A valid frame starts with `zraft`, the protocol version, and the tag of the message.
    for frame in [&b""[..], b"zraft", b"zraft\x00\x01", b"zraft\xff\x01", b"GET /"] {
        let mut bad = host.connect().await;
        bad.send_frame(frame.to_vec()).await;
        // Read until the node closes the connection.
        while bad.frame().await.is_some() {}
    }
    assert_eq!(good.call(1, set("a", "1")).await, done());
    // An unknown tag closes a connection that has a session, too. But the session can be continued.
    good.send_frame(b"zraft\x02\xff".to_vec()).await;
    while good.frame().await.is_some() {}
    host.resume(&credentials).await;
}

#[tokio::test(start_paused = true)]
async fn connection_without_a_session_is_closed_after_a_minute() {
    let (host, mut with_session) = Host::with_client().await;
    with_session.create_with([1; 16], 120_000).await;
    let mut idle = host.connect().await;
    tokio::time::sleep(Duration::from_millis(59_900)).await;
    assert!(idle.is_silent());
    assert_eq!(idle.frame().await, None);
    with_session.settle().await;
}

#[tokio::test(start_paused = true)]
async fn too_many_capabilities_are_rejected() {
    let (host, mut client) = Host::with_client().await;
    // The encoder refuses more than 128 capabilities, so build `CreateSession` by hand: version and tag, nonce,
    // creation key, timeout, and 129 keys with empty values.
    let mut frame = b"zraft\x02\x01".to_vec();
    frame.extend(1_i64.to_be_bytes());
    frame.extend([1; 16]);
    frame.extend(0_u32.to_be_bytes());
    frame.extend(129_u16.to_be_bytes());
    for n in 0..129 {
        let key = format!("{n:03}");
        frame.extend(3_u16.to_be_bytes());
        frame.extend(key.as_bytes());
        frame.extend(0_u16.to_be_bytes());
    }
    client.send_frame(frame).await;
    assert_eq!(rejection(client.next().await), RejectReason::InvalidCapabilities);
    assert!(host.sessions().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn node_without_its_log_refuses_to_start() {
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    let disk = host.stop().await;
    let without_log = MemoryDisk::new();
    without_log.place("state.redb", disk.contents("state.redb").unwrap());
    let started = Host::start_with(without_log, |_| ()).await;
    let error = started.err().expect("the node does not start");
    assert!(error.to_string().contains("raft.redb"), "{error}");
}

/// Clients of the library zio-raft repeat a request with a new nonce, and ignore answers with an older one.
#[tokio::test(start_paused = true)]
async fn repeated_request_for_a_session_is_answered_with_the_newest_nonce() {
    let cluster = Cluster::start().await;
    let mut client = cluster.connect().await;
    for number in [1, 2] {
        client
            .send(ClientMessage::CreateSession {
                nonce: nonce(number),
                creation_key: CreationKey([7; 16]),
                timeout_ms: 0,
                capabilities: Capabilities::default(),
            })
            .await;
    }
    let ServerMessage::SessionCreated { nonce: answered, .. } = client.next().await else {
        panic!("no session was created");
    };
    assert_eq!(answered, nonce(2));
}

/// Lets the leader serve for a second, and then moves the leadership. Returns the number of sessions that are left.
async fn change_leader(cluster: &Cluster) -> usize {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let next = 1 + cluster.leader().await % memory::NODES;
    cluster.make_leader(next).await;
    cluster.hosts[&next].sessions().await.len()
}

#[tokio::test(start_paused = true)]
async fn dead_session_expires_although_the_leader_keeps_changing() {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let cluster = Cluster::start().await;
    let credentials = cluster.connect().await.create_with([1; 16], 5_000).await;
    // The client uses up a part of its time, and gets all of it back when it returns.
    for _ in 0..4 {
        assert_eq!(change_leader(&cluster).await, 1);
    }
    let last_contact = tokio::time::Instant::now();
    cluster.resume(&credentials).await.disconnect().await;
    cluster.make_leader(1 + cluster.leader().await % memory::NODES).await;
    let sessions = cluster.hosts[&cluster.leader().await].sessions().await;
    assert!(sessions[0].expires_in >= TIMEOUT, "{sessions:?}");

    while change_leader(&cluster).await > 0 {
        assert!(last_contact.elapsed() < 4 * TIMEOUT, "the session is still alive");
    }
    assert!(last_contact.elapsed() >= TIMEOUT);
}
