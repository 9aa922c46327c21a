//! Decodes the bytes of one ZMTP connection, as a server does.

use std::sync::Arc;

use bytes::BytesMut;
use quorate_zmtp::{
    Config, ServerSecurity,
    codec::{Handshake, PeerType, ProtocolError, Traffic, TrafficDecoder},
};

pub const PAYLOAD_BYTES_MAX: usize = 1000;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Set once the handshake is complete.
    pub peer_type: Option<PeerType>,
    /// Bytes that the server sends during the handshake.
    pub output: BytesMut,
    pub traffic: Vec<Traffic>,
    /// Error at which decoding stopped.
    pub error: Option<ProtocolError>,
}

/// Decodes a connection whose bytes arrive in these pieces.
pub fn converse(pieces: &[&[u8]]) -> Outcome {
    let mut outcome = Outcome::default();
    outcome.error = decode(pieces, &mut outcome).err();
    outcome
}

fn decode(pieces: &[&[u8]], outcome: &mut Outcome) -> Result<(), ProtocolError> {
    let config = Config {
        handshake_command_bytes: 512,
        payload_bytes: PAYLOAD_BYTES_MAX,
        ..Config::default()
    };
    let security = Arc::new(ServerSecurity::plain());
    let mut handshake = Handshake::start(&config, security, &mut outcome.output);
    let mut decoder = None::<TrafficDecoder>;
    let mut input = BytesMut::new();
    for piece in pieces {
        input.extend_from_slice(piece);
        if decoder.is_none() {
            let peer = handshake.advance(&mut input, &mut outcome.output)?;
            outcome.peer_type = peer.as_ref().map(|peer| peer.peer_type);
            decoder = peer.map(|peer| peer.decoder);
        }
        if let Some(decoder) = &mut decoder {
            while let Some(traffic) = decoder.decode(&mut input)? {
                outcome.traffic.push(traffic);
            }
        }
    }
    Ok(())
}

/// Checks a connection: its result must not depend on how its bytes are split, and each of its
/// messages must have an encoding that decodes to the same message.
///
/// The first four bytes of `input` are two positions at which to split the others.
pub fn connection(input: &[u8]) {
    let Some((cuts, stream)) = input.split_first_chunk::<4>() else {
        return;
    };
    let whole = converse(&[stream]);
    let cut = |high, low| usize::from(u16::from_be_bytes([high, low])) % (stream.len() + 1);
    let [a, b, c, d] = *cuts;
    let (one, other) = (cut(a, b), cut(c, d));
    let (first, second) = (one.min(other), one.max(other));
    let pieces = [&stream[..first], &stream[first..second], &stream[second..]];
    assert_eq!(converse(&pieces), whole);
    let single: Vec<&[u8]> = stream.chunks(1).collect();
    assert_eq!(converse(&single), whole);
    if let Some(peer_type) = whole.peer_type {
        for traffic in &whole.traffic {
            check_encoding(peer_type, traffic);
        }
    }
}

fn check_encoding(peer_type: PeerType, traffic: &Traffic) {
    let Traffic::Message { payload, envelope } = traffic else {
        return;
    };
    assert!(payload.len() <= PAYLOAD_BYTES_MAX);
    let mut output = BytesMut::new();
    envelope.encode(payload, &mut output);
    let again = TrafficDecoder::new(peer_type, PAYLOAD_BYTES_MAX).decode(&mut output);
    assert_eq!(again.as_ref(), Ok(&Some(traffic.clone())));
    assert!(output.is_empty());
}
