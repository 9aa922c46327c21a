//! Connects our own CURVE client and server, and changes the bytes between them.

use std::{collections::BTreeSet, sync::Arc};

use bytes::BytesMut;
use quorate_zmtp::{
    Config, ServerSecurity,
    codec::{ClientHandshake, Envelope, Handshake, ProtocolError, Traffic},
    curve::SecretKey,
};

pub const PAYLOAD: &[u8] = b"payload";

/// Changes to what the client sends. Positions count from the first byte of its greeting.
#[derive(Debug, Default)]
pub struct Changes {
    /// Bits to flip in the byte at each position.
    pub flips: Vec<(usize, u8)>,
    /// Position after which nothing arrives.
    pub end: Option<usize>,
    /// Bytes that come after all others.
    pub appended: Vec<u8>,
}

/// Connects a client, which sends one message. Returns the payloads that the server received.
pub fn converse(changes: &Changes) -> Result<Vec<Vec<u8>>, ProtocolError> {
    let (server_key, client_key) = (SecretKey::generate(), SecretKey::generate());
    let security = ServerSecurity {
        keys: vec![SecretKey::generate(), server_key.clone()],
        clients: BTreeSet::from([client_key.public_key()]),
        accepts_plain: false,
    };
    let config = Config { payload_bytes: 1000, ..Config::default() };
    let (mut to_client, mut to_server, mut sent) =
        (BytesMut::new(), BytesMut::new(), BytesMut::new());
    let mut server = Handshake::start(&config, Arc::new(security), &mut to_client);
    let public_key = client_key.public_key();
    let mut client = ClientHandshake::start(server_key.public_key(), client_key, 1000, &mut sent);
    let mut position = 0;
    let mut transmit = |sent: &mut BytesMut, to_server: &mut BytesMut| {
        for byte in sent.split() {
            let flips = changes.flips.iter().filter(|(at, _)| *at == position);
            let byte = flips.fold(byte, |byte, (_, bits)| byte ^ bits);
            if changes.end.is_none_or(|end| position < end) {
                to_server.extend_from_slice(&[byte]);
            }
            position += 1;
        }
    };

    let mut peer = None;
    // Greeting, HELLO and INITIATE.
    for _ in 0..3 {
        transmit(&mut sent, &mut to_server);
        if peer.is_none() {
            peer = server.advance(&mut to_server, &mut to_client)?;
        }
        if let Some((mut encoder, _)) = client.advance(&mut to_client, &mut sent)? {
            encoder.encode_message(PAYLOAD, Envelope::Bare, &mut sent);
            transmit(&mut sent, &mut to_server);
        }
    }
    to_server.extend_from_slice(&changes.appended);
    let Some(mut peer) = peer else {
        return server.advance(&mut to_server, &mut to_client).map(|_| Vec::new());
    };
    assert_eq!(peer.key, Some(public_key));
    let mut payloads = Vec::new();
    while let Some(traffic) = peer.decoder.decode(&mut to_server)? {
        if let Traffic::Message { payload, .. } = traffic {
            payloads.push(payload.to_vec());
        }
    }
    Ok(payloads)
}

/// Checks that a server receives either what the client sent, or nothing.
///
/// The first byte of `input` is the number of flips, of three bytes each. The rest is appended.
pub fn connection(input: &[u8]) {
    let (count, rest) = input.split_first().map_or((0, input), |(count, rest)| (*count, rest));
    let (flips, appended) = rest.split_at((usize::from(count) * 3).min(rest.len()));
    let flip = |flip: &[u8; 3]| (usize::from(u16::from_be_bytes([flip[0], flip[1]])), flip[2]);
    let changes = Changes {
        flips: flips.as_chunks().0.iter().map(flip).collect(),
        end: None,
        appended: appended.to_vec(),
    };
    if let Ok(payloads) = converse(&changes) {
        assert!(payloads.iter().all(|payload| payload == PAYLOAD), "{changes:?}");
        assert!(payloads.len() <= 1, "{changes:?}");
    }
}
