//! Messages about the queries that a node has recently run.
//!
//! ```text
//! question   nothing
//! answer     count u32 | payload bytes, for each query
//! ```

use bytes::Bytes;
use quorate_core::codec::{RecordReader, RecordWriter};

use super::Error;

pub(crate) fn encode_queries(payloads: &[Vec<u8>]) -> Bytes {
    let mut out = RecordWriter::new();
    out.u32(payloads.len() as u32);
    for payload in payloads {
        out.bytes(payload);
    }
    out.finish().into()
}

pub(crate) fn decode_queries(body: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let mut input = RecordReader::new(body);
    let mut payloads = Vec::new();
    for _ in 0..input.u32()? {
        payloads.push(input.bytes()?.to_vec());
    }
    input.finish()?;
    Ok(payloads)
}
