//! Tests the two transports without encryption, `ZmqTransport` and `PlainTransport`, over real sockets.
//!
//! Both speak ZMTP, the wire protocol of ZeroMQ. The other end is the listener of a real node, a server of a different
//! protocol, or a [`Peer`], with which a test plays the node by hand.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use bytes::BytesMut;
use quorate_client::{NodeConnection, PlainTransport, Transport, ZmqTransport, curve::SecretKey};
use quorate_zmtp::{
    Config, ConnectionEvent, ServerSecurity, Spawner, ZmtpServer,
    codec::{Handshake, Traffic, TrafficDecoder},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

const TRANSPORTS: [&dyn Transport; 2] = [&ZmqTransport, &PlainTransport];

/// Deadline for everything that must end by itself.
const DEADLINE: Duration = Duration::from_secs(20);

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("tcp://{}", listener.local_addr().unwrap());
    (listener, endpoint)
}

/// Starts the ZeroMQ listener of a real node.
fn start_node(security: ServerSecurity) -> (ZmtpServer, mpsc::Receiver<ConnectionEvent>) {
    let (_, security) = watch::channel(Arc::new(security));
    let address = "127.0.0.1:0".parse().unwrap();
    ZmtpServer::bind(address, Config::default(), security, Spawner::current()).unwrap()
}

/// Checks that both transports fail with this kind of error and this text.
async fn assert_fails(endpoint: &str, kind: io::ErrorKind, text: &str) {
    for transport in TRANSPORTS {
        let connecting = timeout(DEADLINE, transport.connect(endpoint.to_owned()));
        let error = connecting.await.unwrap().unwrap_err();
        assert_eq!(error.source.downcast_ref().map(io::Error::kind), Some(kind), "{error}");
        assert!(error.to_string().contains(text), "{error}");
    }
}

/// The node's end of a connection. It reads only when the test says so.
struct Peer {
    stream: TcpStream,
    decoder: TrafficDecoder,
    input: BytesMut,
}

impl Peer {
    /// Runs the node's side of the ZMTP handshake.
    async fn shake_hands(mut stream: TcpStream) -> Self {
        let mut input = BytesMut::new();
        let mut output = BytesMut::new();
        let security = Arc::new(ServerSecurity::plain());
        let mut handshake = Handshake::start(&Config::default(), security, &mut output);
        loop {
            stream.write_all(&output.split()).await.unwrap();
            assert_ne!(stream.read_buf(&mut input).await.unwrap(), 0);
            if let Some(peer) = handshake.advance(&mut input, &mut output).unwrap() {
                stream.write_all(&output).await.unwrap();
                return Self { stream, decoder: peer.decoder, input };
            }
        }
    }

    /// Lets `transport` connect to a new peer. Returns the client's end of the connection, and the peer.
    async fn connect(transport: &dyn Transport) -> (NodeConnection, Self) {
        let (listener, endpoint) = listen().await;
        let peer = async { Self::shake_hands(listener.accept().await.unwrap().0).await };
        let (connection, peer) = tokio::join!(transport.connect(endpoint), peer);
        (connection.unwrap(), peer)
    }

    /// Returns the next frame, or `None` once the client has closed the connection.
    async fn receive(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(Traffic::Message { payload, .. }) =
                self.decoder.decode(&mut self.input).unwrap()
            {
                return Some(payload.into());
            }
            self.input.reserve(64 << 10);
            if self.stream.read_buf(&mut self.input).await.unwrap() == 0 {
                return None;
            }
        }
    }
}

/// Sends frames of `bytes` bytes until one is not accepted within 200 ms, and returns how many were accepted. Each
/// frame is filled with its number. Panics if the transport queues more frames than it should.
async fn fill(connection: &NodeConnection, bytes: usize) -> usize {
    // The kernel's socket buffers take up to 8 MiB, twice over for `ZmqTransport` with its local port. The rest is a margin.
    const BUFFERED_BYTES_MAX: usize = 24 << 20;
    let frames_max = NodeConnection::FRAMES_QUEUED_MAX + BUFFERED_BYTES_MAX / bytes;
    for sent in 0.. {
        assert!(sent <= frames_max, "the transport took {sent} frames of {bytes} bytes");
        let sending = connection.outgoing.send(vec![sent as u8; bytes]);
        match timeout(Duration::from_millis(200), sending).await {
            Ok(result) => result.unwrap(),
            Err(_) => return sent,
        }
    }
    unreachable!("the loop ends at its limit")
}

#[tokio::test]
async fn refused_connection_is_an_error() {
    // The port is reserved, but nobody listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoint = format!("tcp://{}", socket.local_addr().unwrap());
    assert_fails(&endpoint, io::ErrorKind::ConnectionRefused, "refused").await;
}

#[tokio::test]
async fn error_says_that_the_node_requires_encryption() {
    let keys = vec![SecretKey::generate()];
    let (node, _events) =
        start_node(ServerSecurity { keys, clients: BTreeSet::new(), accepts_plain: false });
    let endpoint = format!("tcp://{}", node.local_address());
    assert_fails(&endpoint, io::ErrorKind::Unsupported, "only encrypted connections").await;

    // The last endpoint is a node that is down, which must not hide the cause.
    let down = TcpSocket::new_v4().unwrap();
    down.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoints = [endpoint.clone(), format!("tcp://{}", down.local_addr().unwrap())];
    let error = quorate_client::Client::builder(endpoints).connect().await.unwrap_err();
    assert_eq!(error, quorate_client::ConnectError::IdentityRequired { endpoint });
}

#[tokio::test]
async fn error_says_that_the_server_speaks_another_protocol() {
    let not_zmtp = (io::ErrorKind::Other, quorate_zmtp::ProtocolError::NotZmtp.to_string());
    let closed = (io::ErrorKind::UnexpectedEof, "closed the connection".to_owned());
    let http = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    // A TLS server answers with this record, a fatal alert.
    let tls_alert = b"\x15\x03\x03\0\x02\x02\x32";
    // Each case has the bytes that the server sends, whether it then closes the connection, and the expected error.
    for (answer, closes, (kind, text)) in [
        (&http[..], true, &not_zmtp),
        (tls_alert, true, &not_zmtp),
        (b"SSH-2.0-OpenSSH_9.7\r\n", false, &not_zmtp),
        (b"", true, &closed),
    ] {
        let (listener, endpoint) = listen().await;
        let server = tokio::spawn(async move {
            // Keeps the sockets, because dropping one would close its connection.
            let mut streams = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.write_all(answer).await;
                if closes {
                    let _ = stream.shutdown().await;
                }
                streams.push(stream);
            }
        });
        assert_fails(&endpoint, *kind, text).await;
        server.abort();
    }
}

#[tokio::test]
async fn host_name_reaches_a_node_at_one_of_its_addresses() {
    let (node, _events) = start_node(ServerSecurity::plain());
    for transport in TRANSPORTS {
        let endpoint = format!("tcp://localhost:{}", node.local_address().port());
        timeout(DEADLINE, transport.connect(endpoint)).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn queue_is_bounded_and_its_frames_arrive_before_the_connection_closes() {
    for transport in TRANSPORTS {
        for bytes in [4 << 10, 1 << 20] {
            let (connection, mut peer) = Peer::connect(transport).await;
            let sent = fill(&connection, bytes).await;
            // The client sends all queued frames before it closes the connection, so the peer can still read them.
            drop(connection);
            for number in 0..sent {
                assert!(peer.receive().await == Some(vec![number as u8; bytes]), "frame {number}");
            }
            assert_eq!(peer.receive().await, None);
        }
    }
}

#[tokio::test]
async fn connection_ends_if_the_node_does_not_read() {
    for transport in TRANSPORTS {
        let (mut connection, _peer) = Peer::connect(transport).await;
        // The peer never reads, so the transport is now stuck in a write.
        fill(&connection, 64 << 10).await;
        // With a paused clock, tokio skips ahead to the next timer. The transport must give up within the hour.
        tokio::time::pause();
        tokio::select! {
            frame = connection.incoming.recv() => assert_eq!(frame, None),
            () = sleep(Duration::from_secs(3600)) => panic!("the connection is still open"),
        }
        tokio::time::resume();
    }
}

#[tokio::test]
async fn last_frames_of_the_node_arrive_before_the_connection_ends() {
    for transport in TRANSPORTS {
        let (mut connection, mut peer) = Peer::connect(transport).await;
        // Each of these short ZMTP frames has three bytes: the flags 0, the length 1, and its number as the payload.
        let frames: Vec<u8> = (0..200).flat_map(|number| [0, 1, number]).collect();
        peer.stream.write_all(&frames).await.unwrap();
        drop(peer);
        for number in 0..200 {
            assert_eq!(connection.incoming.recv().await, Some(vec![number]));
        }
        assert_eq!(timeout(DEADLINE, connection.incoming.recv()).await, Ok(None));
    }
}

#[tokio::test]
async fn slow_frame_is_announced_by_empty_ones() {
    const BYTES: usize = 2000;
    for transport in TRANSPORTS {
        let (mut connection, mut peer) = Peer::connect(transport).await;
        // The flag 2 marks a length of eight bytes.
        let header = [&[2][..], &(BYTES as u64).to_be_bytes()].concat();
        peer.stream.write_all(&header).await.unwrap();
        let mut sent = 0;
        let notice = loop {
            peer.stream.write_all(&[7]).await.unwrap();
            sent += 1;
            if let Ok(frame) = timeout(Duration::from_millis(10), connection.incoming.recv()).await
            {
                break frame.unwrap();
            }
        };
        assert!(notice.is_empty());
        peer.stream.write_all(&vec![7; BYTES - sent]).await.unwrap();
        let mut frame = notice;
        while frame.is_empty() {
            frame = connection.incoming.recv().await.unwrap();
        }
        assert_eq!(frame, [7; BYTES]);
    }
}

/// Returns the header of a ZMTP frame of a petabyte. `flags` has the bit 2, which marks a length of eight bytes.
fn huge_header(flags: u8) -> Vec<u8> {
    [&[flags][..], &(1_u64 << 50).to_be_bytes()].concat()
}

#[tokio::test]
async fn connection_ends_at_a_frame_that_is_too_long() {
    for transport in TRANSPORTS {
        // A message, a part of a message, and a command.
        for flags in [2, 3, 6] {
            let (mut connection, mut peer) = Peer::connect(transport).await;
            peer.stream.write_all(&huge_header(flags)).await.unwrap();
            assert_eq!(timeout(DEADLINE, connection.incoming.recv()).await, Ok(None));
        }
    }
}

#[tokio::test]
async fn handshake_fails_at_a_frame_that_is_too_long() {
    let mut greeting = b"\xff\0\0\0\0\0\0\0\0\x7f\x03\0NULL".to_vec();
    greeting.resize(64, 0);
    for transport in TRANSPORTS {
        let (listener, endpoint) = listen().await;
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(&[&greeting[..], &huge_header(6)].concat()).await.unwrap();
            stream
        };
        let (connected, _stream) =
            tokio::join!(timeout(DEADLINE, transport.connect(endpoint)), server);
        let error = connected.unwrap().unwrap_err().to_string();
        assert!(error.contains(&(1_u64 << 50).to_string()), "{error}");
    }
}
