//! Effects of the limits in [`Config`].
//!
//! The peers send and expect raw frames. A frame is a byte of flags (0 for a message, 2 if its length has 8 bytes, 4
//! for a command), the length, and the body. So `\0\x01x` is the message `x`. The two bytes after `PING` are its TTL:
//! the silence, in tenths of a second, after which the receiver may close the connection. With a TTL of 0, only the
//! server's heartbeat timeout applies.
//!
//! `server.client()` and `server.dealer()` connect a peer with the socket type CLIENT or DEALER, and complete its
//! handshake. `server.connect()` only opens the connection. `peer.rest()` waits until the connection ends, and returns
//! the bytes that the peer has not read yet.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_zmtp::{
    BindError, Config, ConnectionEvent, ConnectionRefusal, DisconnectReason, SendError, Spawner,
    ZmtpServer, codec::PlainClientHandshake,
};
use tokio::{io::AsyncWriteExt, task::yield_now};

use crate::support::{
    CLIENT_GREETING, CLIENT_READY, SERVER_GREETING, TestServer, message, wait_for, within,
};

const SHORT: Duration = Duration::from_millis(100);

#[tokio::test]
async fn peer_that_does_not_read_is_disconnected_at_its_limit() {
    let config = Config { outbound_bytes: 1 << 20, ..Config::default() };
    let mut server = TestServer::start(config);
    let (_slow_peer, slow) = server.client().await;
    let (mut other_peer, other) = server.client().await;
    let payload = Bytes::from(vec![1; 1000]);
    let error = loop {
        match server.send(slow, payload.clone()) {
            Ok(()) => yield_now().await,
            Err(error) => break error,
        }
        if let Some(queued_bytes) = server.queued_bytes(slow) {
            assert!(queued_bytes <= 1 << 20);
        }
    };
    assert!(matches!(error, SendError::QueueFull { queued_bytes, .. } if queued_bytes > 1_000_000));
    assert_eq!(server.disconnected().await, (slow, DisconnectReason::Slow));
    let counters = server.counters();
    assert!(counters.disconnected_by_reason().any(|count| count == ("slow", 1)));
    assert_eq!(counters.disconnected(), 1);
    assert_eq!(counters.queued_bytes(), 0);
    server.send(other, Bytes::from_static(b"x")).unwrap();
    other_peer.expect(b"\0\x01x").await;
}

#[tokio::test]
async fn uncounted_messages_exceed_the_limit_of_the_queue_and_all_arrive() {
    let config = Config { outbound_bytes: 64 << 10, ..Config::default() };
    let mut server = TestServer::start(config);
    let (mut peer, id) = server.client().await;
    let payload = Bytes::from(vec![9; 100_000]);
    // The test has the only thread, so nothing is written meanwhile.
    (0..10).for_each(|_| server.send_uncounted(id, payload.clone()).unwrap());
    peer.expect(&message(&payload).repeat(10)).await;
    wait_for("the server drops the payloads", || payload.is_unique()).await;

    server.disconnect_as_slow(id);
    assert_eq!(server.disconnected().await, (id, DisconnectReason::Slow));
}

#[tokio::test]
async fn empty_messages_fill_the_queue_too() {
    // Each message counts 64 bytes more than its payload, so the queue holds 100 empty ones.
    let config = Config { outbound_bytes: 6400, outbound_bytes_floor: 6400, ..Config::default() };
    let mut server = TestServer::start(config);
    let (_peer, id) = server.client().await;
    // The test has the only thread, so nothing is written meanwhile.
    for _ in 0..100 {
        server.send(id, Bytes::new()).unwrap();
    }
    assert_eq!(server.queued_bytes(id), Some(6400));
    let error = server.send(id, Bytes::new());
    assert_eq!(error, Err(SendError::QueueFull { id, queued_bytes: 6400 }));
}

#[tokio::test]
async fn too_large_message_is_refused_and_the_connection_continues() {
    let mut server = TestServer::start(Config::default());
    let (mut peer, id) = server.client().await;
    // The default limit of a queue, less the 64 bytes that each message counts besides its payload.
    let bytes_max = (8 << 20) - 64;
    let error = server.send(id, Bytes::from(vec![0; bytes_max + 1]));
    assert_eq!(error, Err(SendError::TooLarge { bytes: bytes_max + 1, bytes_max }));
    server.send(id, Bytes::from_static(b"x")).unwrap();
    peer.expect(b"\0\x01x").await;
}

#[tokio::test]
async fn empty_queue_takes_a_message_above_its_limit() {
    let config = Config { outbound_bytes: 64 << 10, ..Config::default() };
    let mut server = TestServer::start(config);
    let (mut peer, id) = server.client().await;
    let payload = Bytes::from(vec![9; 1 << 20]);
    server.send(id, payload.clone()).unwrap();
    peer.expect(&message(&payload)).await;
}

#[tokio::test]
async fn one_slow_peer_does_not_use_up_the_total_limit() {
    let config = Config {
        outbound_bytes: 100_000,
        outbound_bytes_total: 100_000,
        outbound_bytes_floor: 10_000,
        ..Config::default()
    };
    let mut server = TestServer::start(config);
    let (_slow_peer, slow) = server.client().await;
    let (_other_peer, other) = server.client().await;
    // The test has the only thread, so nothing is written meanwhile.
    // The *floor* is the number of bytes that may be queued for a peer even if the total limit is reached. The slow
    // peer nearly fills the total. The other peer may still queue up to the floor, but the slow one gets no more.
    server.send(slow, Bytes::from(vec![0; 99_000])).unwrap();
    server.send(other, Bytes::from(vec![0; 5000])).unwrap();
    server.send(other, Bytes::from(vec![0; 4000])).unwrap();
    // These bytes would fit into the slow peer's own limit, so it is the total that refuses them.
    let error = server.send(slow, Bytes::from(vec![0; 500])).unwrap_err();
    assert!(matches!(error, SendError::QueueFull { .. }));
    assert_eq!(server.disconnected().await, (slow, DisconnectReason::Slow));
}

#[tokio::test]
async fn peer_that_receives_nothing_is_disconnected_at_the_write_timeout() {
    let config = Config { write_timeout: SHORT, ..Config::default() };
    let mut server = TestServer::start(config);
    let (_peer, id) = server.client().await;
    // More than the socket buffers hold, but less than the limit of the queue.
    for _ in 0..7 {
        server.send(id, Bytes::from(vec![0; 1 << 20])).unwrap();
    }
    assert_eq!(server.disconnected().await, (id, DisconnectReason::Slow));
}

#[tokio::test]
async fn flood_of_pings_ends_if_the_peer_reads_no_pongs() {
    let config = Config { outbound_bytes: 64 << 10, payload_bytes: 1 << 10, ..Config::default() };
    let mut server = TestServer::start(config);
    let (mut peer, id) = server.client().await;
    // Each PING has a TTL of 30 s, and 16 bytes that its PONG repeats.
    let pings = b"\x04\x17\x04PING\x01\x2c0123456789abcdef".repeat(10_000);
    let flood = async { while peer.stream.write_all(&pings).await.is_ok() {} };
    within("the end of the flood", flood).await;
    assert_eq!(server.disconnected().await, (id, DisconnectReason::Slow));
}

#[tokio::test]
async fn connection_beyond_the_limit_is_closed_until_another_one_ends() {
    let config = Config { connections: 2, ..Config::default() };
    let mut server = TestServer::start(config);
    let (first, _) = server.client().await;
    let (_second, _) = server.client().await;
    let mut third = server.connect().await;
    assert_eq!(third.rest().await, b"");
    assert_eq!(server.counters().refused(ConnectionRefusal::Full), 1);
    drop(first);
    server.disconnected().await;
    // The server frees the slot shortly after it has reported the event. Until then, it closes connections without
    // sending a byte. An accepted peer gets a greeting, and is closed at the handshake timeout.
    let mut peer = server.connect().await;
    while peer.rest().await.is_empty() {
        peer = server.connect().await;
    }
}

/// A *sibling* is another server of the same cluster.
#[tokio::test]
async fn full_server_accepts_a_sibling_but_no_client() {
    let config = Config { connections: 1, sibling_connections: 2, ..Config::default() };
    let mut server = TestServer::start(config);
    let (_first, _) = server.client().await;
    assert!(server.is_full());

    // The client gets neither READY nor ERROR, so it tries again later.
    let mut client = server.connect().await;
    client.send(&[&CLIENT_GREETING[..], CLIENT_READY].concat()).await;
    assert_eq!(client.rest().await, SERVER_GREETING);
    assert_eq!(server.counters().refused(ConnectionRefusal::Full), 1);

    let mut handshake = BytesMut::new();
    PlainClientHandshake::start_as_sibling(1000, &mut handshake);
    let mut sibling = server.connect().await;
    sibling.send(&handshake).await;
    server.connected().await;
    within("the shutdown", server.shutdown()).await;
}

#[tokio::test]
async fn server_stops_reading_while_events_wait() {
    const MESSAGES: u64 = 16 << 10;
    let config = Config { events: 4, ..Config::default() };
    let mut server = TestServer::start(config);
    let (mut peer, id) = server.client().await;
    let sender = tokio::spawn(async move {
        let message = message(&[5; 4096]);
        for _ in 0..MESSAGES {
            peer.send(&message).await;
        }
        peer
    });
    // Four events fill the queue, and the fifth message waits for room.
    wait_for("the events are full", || server.counters().messages_in() >= 5).await;
    assert!(!sender.is_finished());
    for _ in 0..MESSAGES {
        assert_eq!(server.message().await.0, id);
    }
    sender.await.unwrap();
}

#[tokio::test]
async fn long_messages_wait_for_memory_and_all_arrive() {
    let payload_bytes = 1 << 20;
    let config =
        Config { payload_bytes, inbound_bytes_total: payload_bytes + 100, ..Config::default() };
    let mut server = TestServer::start(config);
    let mut senders = Vec::new();
    for number in 0..4_u8 {
        let (mut peer, _) = server.client().await;
        senders.push(async move {
            let message = message(&vec![number; payload_bytes]);
            for _ in 0..3 {
                peer.send(&message).await;
            }
            peer
        });
    }
    let senders: Vec<_> = senders.into_iter().map(tokio::spawn).collect();
    let mut received = [0; 4];
    for _ in 0..12 {
        let (_, payload) = server.message().await;
        assert_eq!(payload.len(), payload_bytes);
        received[usize::from(payload[0])] += 1;
    }
    assert_eq!(received, [3; 4]);
    for sender in senders {
        sender.await.unwrap();
    }
}

#[tokio::test]
async fn long_message_uses_memory_until_its_payload_is_dropped() {
    // More than the socket buffers hold.
    let payload_bytes = 16 << 20;
    let config =
        Config { payload_bytes, inbound_bytes_total: payload_bytes + 100, ..Config::default() };
    let mut server = TestServer::start(config);
    let (mut first_peer, first) = server.client().await;
    let (mut second_peer, second) = server.client().await;
    let (mut other_peer, other) = server.client().await;
    let long = message(&vec![1; payload_bytes]);
    let (_, (id, payload)) = tokio::join!(first_peer.send(&long), server.message());
    assert_eq!((id, payload.len()), (first, payload_bytes));
    let sender = tokio::spawn(async move {
        second_peer.send(&long).await;
        second_peer
    });
    // Short messages need no part of this memory.
    for _ in 0..200 {
        other_peer.send(b"\0\x01x").await;
        assert_eq!(server.message().await.0, other);
    }
    assert!(!sender.is_finished());
    drop(payload);
    let (id, payload) = server.message().await;
    assert_eq!((id, payload.len()), (second, payload_bytes));
    sender.await.unwrap();
}

#[tokio::test]
async fn unfinished_long_messages_do_not_block_others() {
    let payload_bytes = 1 << 20;
    let config = Config {
        payload_bytes,
        inbound_bytes_total: 4 * payload_bytes,
        frame_timeout: Duration::from_secs(3600),
        contended_frame_timeout: SHORT,
        ..Config::default()
    };
    let mut server = TestServer::start(config);
    let long = message(&vec![7; payload_bytes]);
    // Eight peers send only the header of a long message, which has 9 bytes. That reserves all
    // memory, until `contended_frame_timeout` ends their connections.
    let header = &long[..9];
    let mut hostile = Vec::new();
    for _ in 0..8 {
        hostile.push(server.client().await.0);
    }
    let bytes_before = server.counters().bytes_in();
    for peer in &mut hostile {
        peer.send(header).await;
    }
    wait_for("all headers were read", || {
        server.counters().bytes_in() == bytes_before + 8 * header.len() as u64
    })
    .await;
    let (mut peer, id) = server.client().await;
    let sender = tokio::spawn(async move {
        peer.send(&long).await;
        peer
    });
    let mut disconnected = 0;
    loop {
        match server.event().await {
            ConnectionEvent::Disconnected { reason, .. } => {
                assert_eq!(reason, DisconnectReason::FrameTimeout);
                disconnected += 1;
            }
            ConnectionEvent::Message { id: from, payload } => {
                assert_eq!((from, payload.len()), (id, payload_bytes));
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    // The message has arrived only after a hostile peer has lost its memory.
    assert!(disconnected > 0);
    sender.await.unwrap();
}

#[tokio::test]
async fn unfinished_frame_ends_the_connection_at_its_timeout() {
    let config = Config { frame_timeout: SHORT, ..Config::default() };
    let mut server = TestServer::start(config);
    // Unfinished frames: only the flags, three of five bytes, and one byte of a long message.
    for start in [&b"\0"[..], b"\0\x05abc", b"\x02\0\0\0\0\0\x10\0\0\x01"] {
        let (mut peer, id) = server.client().await;
        peer.send(b"\0\x01x").await;
        assert_eq!(server.message().await.0, id);
        peer.send(start).await;
        assert_eq!(server.disconnected().await, (id, DisconnectReason::FrameTimeout));
    }
}

#[tokio::test]
async fn silent_peer_is_disconnected_at_the_ttl_of_its_ping() {
    let mut server = TestServer::start(Config::default());
    let (mut peer, id) = server.client().await;
    peer.send(b"\x04\x07\x04PING\0\x01").await;
    peer.expect(b"\x04\x05\x04PONG").await;
    assert_eq!(server.disconnected().await, (id, DisconnectReason::Silent));
}

#[tokio::test]
async fn peer_that_sent_a_ping_must_answer_pings() {
    let config = Config {
        heartbeat_interval: SHORT,
        heartbeat_timeout: Duration::from_secs(2),
        ..Config::default()
    };
    let mut server = TestServer::start(config);
    let (mut peer, id) = server.client().await;
    peer.send(b"\x04\x07\x04PING\0\0").await;
    peer.expect(b"\x04\x05\x04PONG").await;
    for _ in 0..3 {
        // The last two bytes are the TTL in tenths of a second: the heartbeat timeout.
        peer.expect(b"\x04\x07\x04PING\0\x14").await;
        peer.send(b"\x04\x05\x04PONG").await;
    }
    assert_eq!(server.disconnected().await, (id, DisconnectReason::Silent));
}

#[tokio::test]
async fn peer_without_heartbeats_gets_no_pings_and_may_be_silent() {
    let config = Config {
        heartbeat_interval: Duration::from_millis(1),
        heartbeat_timeout: Duration::from_millis(1),
        ..Config::default()
    };
    let mut server = TestServer::start(config);
    let (mut quiet_peer, quiet) = server.dealer().await;
    // This second peer serves as a clock. It sends a PING, so its disconnect shows that the
    // heartbeat timeout has passed.
    let (mut peer, id) = server.client().await;
    peer.send(b"\x04\x07\x04PING\0\0").await;
    assert_eq!(server.disconnected().await, (id, DisconnectReason::Silent));
    server.send(quiet, Bytes::from_static(b"x")).unwrap();
    quiet_peer.expect(b"\0\x01x").await;
}

#[tokio::test]
async fn bind_error_names_the_address_and_the_cause() {
    let server = TestServer::start(Config::default());
    let address = server.local_address();
    let bind = |config| {
        let security = server.security.subscribe();
        ZmtpServer::bind(address, config, security, Spawner::current()).unwrap_err()
    };
    let error = bind(Config::default());
    assert!(error.to_string().starts_with(&format!("listen on {address}: ")), "{error}");
    let error = bind(Config { events: 0, ..Config::default() });
    assert!(matches!(error, BindError::Config(_)));
}
