//! Checks that both versions share.

use std::fmt::Debug;

use quorate_protocol::{DecodeError, EncodeError};

pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    let hex = hex.replace(' ', "");
    assert!(hex.len().is_multiple_of(2), "odd hex {hex}");
    (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap()).collect()
}

/// Checks that `message` has the bytes in `hex`, in both directions. Returns the result of decoding
/// these bytes with four more bytes after them.
#[track_caller]
pub(crate) fn check_golden<M: Debug + PartialEq>(
    name: &str,
    message: &M,
    hex: &str,
    decode: impl Fn(&[u8]) -> Result<M, DecodeError>,
    encode: impl Fn(&M) -> Result<Vec<u8>, EncodeError>,
) -> Result<M, DecodeError> {
    let frame = from_hex(hex);
    assert_eq!(encode(message).as_ref(), Ok(&frame), "{name}");
    check_decoding(name, message, &frame, &decode);
    decode(&[frame.as_slice(), b"more"].concat())
}

/// Checks that `frame` decodes as `message`, and that no shorter part of it decodes.
#[track_caller]
pub(crate) fn check_decoding<M: Debug + PartialEq>(
    name: &str,
    message: &M,
    frame: &[u8],
    decode: impl Fn(&[u8]) -> Result<M, DecodeError>,
) {
    assert_eq!(decode(frame).as_ref(), Ok(message), "{name}");
    // A `ContinueSession` of release ed451dc ends before the last field.
    let short_form = frame.starts_with(b"zraft\x02\x02").then_some(63);
    for length in (0..frame.len()).filter(|length| Some(*length) != short_form) {
        let cut = decode(&frame[..length]);
        assert!(cut.is_err(), "{length} of {} bytes of {name} decode as {cut:?}", frame.len());
    }
}
