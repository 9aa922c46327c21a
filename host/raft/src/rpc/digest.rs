//! Messages of a consistency check.
//!
//! ```text
//! question   index u64
//! answer     kind u8: 0 unknown | 1 lost | 2, then the digest [32]
//! ```

use bytes::Bytes;
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};

use super::super::machine::consistency_checks::Digest;
use super::Error;

pub(crate) fn encode_digest_index(index: u64) -> Vec<u8> {
    let mut out = RecordWriter::new();
    out.u64(index);
    out.finish()
}

pub(crate) fn decode_digest_index(body: &[u8]) -> Result<u64, Error> {
    let mut input = RecordReader::new(body);
    let index = input.u64()?;
    input.finish()?;
    Ok(index)
}

pub(crate) fn encode_digest(digest: Digest) -> Bytes {
    let mut out = RecordWriter::new();
    match digest {
        Digest::Unknown => out.u8(0),
        Digest::Lost => out.u8(1),
        Digest::Of(digest) => out.u8(2).raw(&digest),
    };
    out.finish().into()
}

pub(crate) fn decode_digest(body: &[u8]) -> Result<Digest, Error> {
    let mut input = RecordReader::new(body);
    let digest = match input.u8()? {
        0 => Digest::Unknown,
        1 => Digest::Lost,
        2 => Digest::Of(input.array()?),
        other => {
            return Err(DecodeError::Unknown { what: "kind of digest", value: other.into() }.into());
        }
    };
    input.finish()?;
    Ok(digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_encoded_and_decoded() {
        for digest in [Digest::Unknown, Digest::Lost, Digest::Of([7; 32])] {
            let bytes = encode_digest(digest);
            assert_eq!(decode_digest(&bytes).unwrap(), digest);
            for length in 0..bytes.len() {
                assert!(decode_digest(&bytes[..length]).is_err());
            }
            assert!(decode_digest(&[&bytes[..], &[0]].concat()).is_err());
        }
        assert!(decode_digest(&[3]).is_err());
        assert_eq!(decode_digest_index(&encode_digest_index(9)).unwrap(), 9);
        assert!(decode_digest_index(&[0; 7]).is_err());
    }
}
