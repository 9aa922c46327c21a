//! Messages of both versions, from clients and from nodes.

use std::fmt::Debug;

use quorate_protocol::{DecodeError, EncodeError, Version, peek_version, v1, v2};

/// Checks that a decoded message of version 1 has an encoding that decodes to the same message.
pub fn version_1(frame: &[u8]) {
    check(Version::V1, frame, v1::ClientMessage::decode, v1::ClientMessage::encode);
    check(Version::V1, frame, v1::ServerMessage::decode, v1::ServerMessage::encode);
}

/// Checks that a decoded message of version 2 has an encoding that decodes to the same message.
pub fn version_2(frame: &[u8]) {
    check(Version::V2, frame, v2::ClientMessage::decode, v2::ClientMessage::encode);
    check(Version::V2, frame, v2::UserMessage::decode, v2::UserMessage::encode);
    check(Version::V2, frame, v2::ServerMessage::decode, v2::ServerMessage::encode);
}

fn check<M: Debug + PartialEq>(
    version: Version,
    frame: &[u8],
    decode: impl Fn(&[u8]) -> Result<M, DecodeError>,
    encode: impl Fn(&M) -> Result<Vec<u8>, EncodeError>,
) {
    let Ok(message) = decode(frame) else { return };
    assert_eq!(peek_version(frame), Ok(version));
    let encoded = encode(&message).expect("a decoded message can be encoded");
    assert_eq!(decode(&encoded).as_ref(), Ok(&message));
    // A `ContinueSession` may leave out its last 16 bytes.
    if frame.starts_with(b"zraft\x02\x02") && encoded == [frame, &[0; 16]].concat() {
        return;
    }
    assert!(encoded.len() <= frame.len(), "{message:?} grew");

    // Only version 1 allows bytes after the message.
    let longer = decode(&[frame, &[0xff]].concat());
    let expected = match version {
        Version::V1 => Ok(message),
        Version::V2 => Err(DecodeError::TrailingBytes { bytes: 1 }),
    };
    assert_eq!(longer, expected);
}
