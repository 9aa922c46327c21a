//! Messages about the feature levels that a node supports.
//!
//! ```text
//! question   nothing
//! answer     core u32 | engine u32
//! ```

use bytes::Bytes;
use quorate_core::codec::{RecordReader, RecordWriter};
use quorate_core::records::FeatureLevels;

use super::Error;

pub(crate) fn encode_levels(levels: FeatureLevels) -> Bytes {
    let mut out = RecordWriter::new();
    out.u32(levels.core).u32(levels.engine);
    out.finish().into()
}

pub(crate) fn decode_levels(body: &[u8]) -> Result<FeatureLevels, Error> {
    let mut input = RecordReader::new(body);
    let levels = FeatureLevels { core: input.u32()?, engine: input.u32()? };
    input.finish()?;
    Ok(levels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_encoded_and_decoded() {
        let levels = FeatureLevels { core: 3, engine: 9 };
        let bytes = encode_levels(levels);
        assert_eq!(decode_levels(&bytes).unwrap(), levels);
        for length in 0..bytes.len() {
            assert!(decode_levels(&bytes[..length]).is_err());
        }
        assert!(decode_levels(&[&bytes[..], &[0]].concat()).is_err());
    }
}
