//! Format of snapshots. Nodes send them to each other and save them in files, and the simulator can
//! start from them.
//!
//! A snapshot consists of a header, the records and an end, and is split into chunks. A chunk has a
//! BLAKE3 hash of its number and its payload, and then the payload. All chunks but the last have
//! the same length, so that a reader can find a chunk by its number. Integers are little-endian.
//!
//! ```text
//! header  magic[8] format:u32 cluster[16] term:u64 index:u64 membership_bytes:u32 membership keys:u64
//! record  key_bytes:u32 value_bytes:u32 key value        keys strictly ascending
//! end     blake3[32] of everything before
//! ```

use std::io;

pub const FORMAT: u32 = 1;
/// Largest chunk, in bytes. Nodes use this length for all chunks but the last.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Longest key of the state, in bytes.
pub const KEY_BYTES_MAX: usize = 1 << 20;
/// Largest value of the state, in bytes.
pub const VALUE_BYTES_MAX: usize = 64 << 20;

const MAGIC: [u8; 8] = *b"QRMSNAP\n";
const HASH_BYTES: usize = blake3::OUT_LEN;
const MEMBERSHIP_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// Id of the cluster.
    pub cluster: [u8; 16],
    /// Term of the last entry that the snapshot contains.
    pub term: u64,
    /// Log index of the last entry that the snapshot contains.
    pub index: u64,
    /// Members of the cluster, as `consensus` encodes them. Empty if there were none.
    pub membership: Vec<u8>,
    /// Number of records.
    pub keys: u64,
}

impl SnapshotHeader {
    fn encode(&self) -> Vec<u8> {
        [
            &MAGIC[..],
            &FORMAT.to_le_bytes(),
            &self.cluster,
            &self.term.to_le_bytes(),
            &self.index.to_le_bytes(),
            &(self.membership.len() as u32).to_le_bytes(),
            &self.membership,
            &self.keys.to_le_bytes(),
        ]
        .concat()
    }
}

fn chunk_hash(number: u64, payload: &[u8]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&number.to_le_bytes()).update(payload);
    hasher.finalize()
}

/// Returns the payload of chunk `number`. Returns `None` if the chunk is damaged, or has another
/// number.
pub fn checked_payload(number: u64, chunk: &[u8]) -> Option<&[u8]> {
    if chunk.len() > CHUNK_BYTES_MAX {
        return None;
    }
    let (stored, payload) = chunk.split_first_chunk::<HASH_BYTES>()?;
    (!payload.is_empty() && chunk_hash(number, payload) == *stored).then_some(payload)
}

/// Returns true if a first chunk begins like that of a snapshot, even if it is damaged.
pub fn has_magic(chunk: &[u8]) -> bool {
    chunk.get(HASH_BYTES..).is_some_and(|payload| payload.starts_with(&MAGIC))
}

/// Output of a [`SnapshotEncoder`].
pub trait SnapshotSink {
    /// # Errors
    /// Any I/O error.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
}

impl SnapshotSink for Vec<u8> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend_from_slice(bytes);
        Ok(())
    }
}

/// Writes a snapshot. All methods fail if the sink fails.
pub struct SnapshotEncoder<S> {
    sink: S,
    /// Length of the payload of a full chunk.
    payload_bytes: usize,
    /// Payload of the current chunk.
    payload: Vec<u8>,
    /// Number of chunks written so far.
    chunks: u64,
    /// Hash of the payloads before the current one. BLAKE3 is several times faster on large pieces than on records.
    all: blake3::Hasher,
}

impl<S> std::fmt::Debug for SnapshotEncoder<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotEncoder").field("chunks", &self.chunks).finish_non_exhaustive()
    }
}

impl<S: SnapshotSink> SnapshotEncoder<S> {
    /// Writes the header. `chunk_bytes` must be larger than a hash, and at most
    /// [`CHUNK_BYTES_MAX`].
    pub fn new(sink: S, header: &SnapshotHeader, chunk_bytes: usize) -> io::Result<Self> {
        let payload_bytes = chunk_bytes - HASH_BYTES;
        let mut writer = Self {
            sink,
            payload_bytes,
            payload: Vec::with_capacity(payload_bytes),
            chunks: 0,
            all: blake3::Hasher::new(),
        };
        writer.push(&header.encode())?;
        Ok(writer)
    }

    /// Writes a record. The keys must be in ascending order.
    pub fn record(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.push(&(key.len() as u32).to_le_bytes())?;
        self.push(&(value.len() as u32).to_le_bytes())?;
        self.push(key)?;
        self.push(value)
    }

    /// Writes the end. Returns the sink and the number of chunks.
    pub fn finish(mut self) -> io::Result<(S, u64)> {
        let end = self.all.clone().update(&self.payload).finalize();
        self.push(end.as_bytes())?;
        if !self.payload.is_empty() {
            self.flush()?;
        }
        Ok((self.sink, self.chunks))
    }

    fn push(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let room = self.payload_bytes - self.payload.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.payload.extend_from_slice(now);
            bytes = later;
            if self.payload.len() == self.payload_bytes {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let hash = chunk_hash(self.chunks, &self.payload);
        self.sink.append(hash.as_bytes())?;
        self.sink.append(&self.payload)?;
        self.all.update(&self.payload);
        self.payload.clear();
        self.chunks += 1;
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotRecord<'a> {
    pub key: &'a [u8],
    pub value: Vec<u8>,
}

/// Error when a snapshot is read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotDecodeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The snapshot is damaged. Has a description.
    #[error("{0}")]
    Malformed(String),
    /// Another release has written the snapshot.
    #[error("unknown format {0}")]
    Format(u32),
}

fn malformed(description: impl Into<String>) -> SnapshotDecodeError {
    SnapshotDecodeError::Malformed(description.into())
}

/// Input of a [`SnapshotDecoder`].
pub trait SnapshotSource {
    /// Reads chunk `number`, without a check. Returns `None` after the last chunk.
    ///
    /// # Errors
    /// Any I/O error.
    fn chunk(&mut self, number: u64) -> io::Result<Option<Vec<u8>>>;
}

/// A snapshot in memory, with chunks of [`CHUNK_BYTES_MAX`].
impl SnapshotSource for &[u8] {
    fn chunk(&mut self, number: u64) -> io::Result<Option<Vec<u8>>> {
        let number = usize::try_from(number).unwrap_or(usize::MAX);
        let chunk = self.chunks(CHUNK_BYTES_MAX).nth(number);
        Ok(chunk.map(<[u8]>::to_vec))
    }
}

/// A snapshot in a file, with chunks of [`CHUNK_BYTES_MAX`].
#[derive(Debug)]
pub struct SeekableSource<R>(pub R);

impl<R: io::Read + io::Seek> SnapshotSource for SeekableSource<R> {
    fn chunk(&mut self, number: u64) -> io::Result<Option<Vec<u8>>> {
        let start = number.saturating_mul(CHUNK_BYTES_MAX as u64);
        self.0.seek(io::SeekFrom::Start(start))?;
        let mut chunk = Vec::new();
        let mut limited = io::Read::take(&mut self.0, CHUNK_BYTES_MAX as u64);
        io::Read::read_to_end(&mut limited, &mut chunk)?;
        Ok((!chunk.is_empty()).then_some(chunk))
    }
}

/// Reads a snapshot, and checks everything in it.
pub struct SnapshotDecoder<S> {
    source: S,
    next_chunk: u64,
    /// Payload of the current chunk.
    payload: Vec<u8>,
    /// Number of bytes of `payload` that were read.
    read: usize,
    /// Hash of the payloads before the current one. BLAKE3 is several times faster on large pieces than on records.
    all: blake3::Hasher,
    records_left: u64,
    last_key: Option<Vec<u8>>,
}

impl<S> std::fmt::Debug for SnapshotDecoder<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotDecoder")
            .field("next_chunk", &self.next_chunk)
            .field("records_left", &self.records_left)
            .finish_non_exhaustive()
    }
}

impl<S: SnapshotSource> SnapshotDecoder<S> {
    /// Reads the header.
    ///
    /// # Errors
    /// If the source fails, or if the header is damaged.
    pub fn open(source: S) -> Result<(Self, SnapshotHeader), SnapshotDecodeError> {
        let mut decoder = Self {
            source,
            next_chunk: 0,
            payload: Vec::new(),
            read: 0,
            all: blake3::Hasher::new(),
            records_left: 0,
            last_key: None,
        };
        let header = decoder.header()?;
        decoder.records_left = header.keys;
        Ok((decoder, header))
    }

    fn header(&mut self) -> Result<SnapshotHeader, SnapshotDecodeError> {
        if self.array()? != MAGIC {
            return Err(malformed("this is not a snapshot"));
        }
        let format = u32::from_le_bytes(self.array()?);
        if format != FORMAT {
            return Err(SnapshotDecodeError::Format(format));
        }
        let cluster = self.array()?;
        let term = u64::from_le_bytes(self.array()?);
        let index = u64::from_le_bytes(self.array()?);
        let membership_bytes = self.length("membership", MEMBERSHIP_BYTES_MAX)?;
        Ok(SnapshotHeader {
            cluster,
            term,
            index,
            membership: self.bytes(membership_bytes)?,
            keys: u64::from_le_bytes(self.array()?),
        })
    }

    /// Reads the next record. Returns `None` after the last one, if the end of the snapshot is
    /// correct.
    ///
    /// # Errors
    /// If the source fails, or if the snapshot is damaged.
    pub fn next_record(&mut self) -> Result<Option<SnapshotRecord<'_>>, SnapshotDecodeError> {
        if self.records_left == 0 {
            self.check_end()?;
            return Ok(None);
        }
        self.records_left -= 1;
        let key_bytes = self.length("key", KEY_BYTES_MAX)?;
        let value_bytes = self.length("value", VALUE_BYTES_MAX)?;
        let key = self.bytes(key_bytes)?;
        let value = self.bytes(value_bytes)?;
        if self.last_key.as_ref().is_some_and(|last| *last >= key) {
            return Err(malformed("the keys are not in order"));
        }
        let key = self.last_key.insert(key);
        Ok(Some(SnapshotRecord { key, value }))
    }

    fn check_end(&mut self) -> Result<(), SnapshotDecodeError> {
        let expected = self.all.clone().update(&self.payload[..self.read]).finalize();
        let found: [u8; HASH_BYTES] = self.array()?;
        if expected != found {
            return Err(malformed("the hash at the end is wrong"));
        }
        if self.read < self.payload.len() || self.source.chunk(self.next_chunk)?.is_some() {
            return Err(malformed("data follows the end"));
        }
        Ok(())
    }

    fn length(&mut self, of: &str, bytes_max: usize) -> Result<usize, SnapshotDecodeError> {
        let bytes = u32::from_le_bytes(self.array()?) as usize;
        if bytes > bytes_max {
            return Err(malformed(format!("a {of} has {bytes} bytes")));
        }
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotDecodeError> {
        let mut out = [0; N];
        self.fill(&mut out)?;
        Ok(out)
    }

    fn bytes(&mut self, count: usize) -> Result<Vec<u8>, SnapshotDecodeError> {
        let mut out = vec![0; count];
        self.fill(&mut out)?;
        Ok(out)
    }

    fn fill(&mut self, out: &mut [u8]) -> Result<(), SnapshotDecodeError> {
        let mut filled = 0;
        while filled < out.len() {
            if self.read == self.payload.len() {
                self.read_chunk()?;
            }
            let now = (out.len() - filled).min(self.payload.len() - self.read);
            out[filled..filled + now].copy_from_slice(&self.payload[self.read..self.read + now]);
            filled += now;
            self.read += now;
        }
        Ok(())
    }

    fn read_chunk(&mut self) -> Result<(), SnapshotDecodeError> {
        let number = self.next_chunk;
        let chunk = self.source.chunk(number)?;
        let chunk = chunk.ok_or_else(|| malformed(format!("chunk {number} is missing")))?;
        let payload = checked_payload(number, &chunk)
            .ok_or_else(|| malformed(format!("the hash of chunk {number} is wrong")))?;
        self.all.update(&self.payload);
        self.payload = payload.to_vec();
        self.read = 0;
        self.next_chunk += 1;
        Ok(())
    }
}
