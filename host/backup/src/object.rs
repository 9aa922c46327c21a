//! The content of segments and of the parts of snapshots.
//!
//! ```text
//! object  magic [8] | format u8 = 2 | length u32 | path | has a tip u8 | [tip] | count u32 | frames
//!         | BLAKE3 of everything before [32]
//! tip     first u64 | last u64 | term u64 | time u64 | digest [32]
//! frame   last u64 | coding u8 | length of the content u32 | length u32 | coded content
//! ```
//!
//! Numbers are big-endian. The content of a frame is a segment as a node sent it, or a chunk of a snapshot. Only
//! the content is encrypted, so objects can be checked and merged without a key. The magic and the checksum are as in
//! format 1. So release 0.1.2 asks for a newer release when it reads a segment.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::str::FromStr;
use std::sync::Arc;

use age::{Decryptor, Encryptor, IdentityFile};
use bytes::Bytes;
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};
use quorate_core::snapshot::{CHUNK_BYTES_MAX, checked_payload};
use quorate_storage::segment::{Segment, SegmentError, with_checksum};

use crate::error::{Error, Result};
use crate::names::{ClusterId, Name, SegmentName, TimelineId};
use crate::store::{self, Store};
use crate::tip::Tip;

const MAGIC: &[u8; 8] = b"QRMSEGM\n";
const FORMAT: u8 = 2;
/// A part of a snapshot ends at this size, and merged segments stay below it.
pub(crate) const FULL_OBJECT_BYTES: u64 = 16 << 20;
/// Far more than the largest segment.
const CONTENT_BYTES_MAX: u32 = 128 << 20;
const FORMAT_1_CHUNKS_PER_PART: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct Object {
    /// The end of a segment.
    pub(crate) tip: Option<Tip>,
    pub(crate) frames: Vec<Frame>,
}

#[derive(Debug)]
pub(crate) struct Frame {
    /// Index of the last entry, or number of the chunk.
    pub(crate) last: u64,
    coding: Coding,
    content_bytes: u32,
    pub(crate) bytes: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Coding {
    Plain = 0,
    Zstd = 1,
    /// Compressed, and then encrypted.
    Age = 2,
}

/// A public key of age.
#[derive(Debug, Clone)]
pub enum Recipient {
    #[expect(deprecated, reason = "`age-keygen` generates these keys by default")]
    Classic(age::x25519::Recipient),
    PostQuantum(Box<age::pq::Recipient>),
}

impl FromStr for Recipient {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let post_quantum = |_| text.parse().map(|key| Self::PostQuantum(Box::new(key)));
        let key = text.parse().map(Self::Classic).or_else(post_quantum);
        key.map_err(|_| match text {
            _ if text.starts_with("age1") => "the public key is damaged: copy it again, whole",
            _ if text.starts_with("AGE-SECRET-KEY-") => {
                "this is a private key; its public key begins with age1, and `age-keygen -y FILE` prints it"
            }
            _ => "expected a public key from age-keygen, which begins with age1",
        })
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Classic(key) => write!(f, "{key}"),
            Self::PostQuantum(key) => write!(f, "{key}"),
        }
    }
}

/// The private keys with which an archive is read.
#[derive(Clone, Default)]
pub struct Keys(Arc<Vec<Box<dyn age::Identity + Send + Sync>>>);

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

impl Keys {
    /// Reads the text of a file from `age-keygen`, also with spaces around its lines.
    ///
    /// # Errors
    /// Names the line that is no key, but not its content.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let file = IdentityFile::from_buffer(line.as_bytes()).ok();
            keys.extend(file.and_then(|file| file.into_identities().ok()).ok_or_else(
                || match line {
                    _ if line.starts_with("age1") => format!("line {number} is a public key"),
                    _ if line.starts_with("AGE-SECRET-KEY-") => {
                        format!("the key in line {number} is damaged")
                    }
                    _ => format!("line {number} does not begin with AGE-SECRET-KEY- or #"),
                },
            )?);
        }
        if keys.is_empty() {
            return Err("it has only comments and empty lines".to_owned());
        }
        Ok(Self(Arc::new(keys)))
    }

    fn decrypt(&self, bytes: &[u8]) -> Result<Vec<u8>, age::DecryptError> {
        let keys = self.0.iter().map(|key| &**key as &dyn age::Identity);
        let mut plain = Vec::new();
        Decryptor::new_buffered(bytes)?.decrypt(keys)?.read_to_end(&mut plain)?;
        Ok(plain)
    }
}

impl Frame {
    pub(crate) fn plain(last: u64, bytes: Bytes) -> Self {
        Self { last, coding: Coding::Plain, content_bytes: bytes.len() as u32, bytes }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.coding == Coding::Age
    }

    /// Compresses the frame, and encrypts it if there are recipients. Leaves out what is done already.
    pub(crate) fn seal(mut self, recipients: &[Recipient]) -> io::Result<Self> {
        if self.coding == Coding::Plain {
            let compressed = zstd::bulk::compress(&self.bytes, zstd::DEFAULT_COMPRESSION_LEVEL)?;
            (self.coding, self.bytes) = (Coding::Zstd, Bytes::copy_from_slice(&compressed));
        }
        if self.coding == Coding::Zstd && !recipients.is_empty() {
            let recipients = recipients.iter().map(|recipient| match recipient {
                Recipient::Classic(key) => key as &dyn age::Recipient,
                Recipient::PostQuantum(key) => &**key,
            });
            let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
            let mut writer = encryptor.wrap_output(Vec::new())?;
            writer.write_all(&self.bytes)?;
            (self.coding, self.bytes) = (Coding::Age, writer.finish()?.into());
        }
        Ok(self)
    }

    /// Returns the content. `path` names the object in errors.
    pub(crate) fn open(&self, keys: &Keys, path: &str) -> Result<Bytes> {
        let compressed = match self.coding {
            Coding::Plain => return Ok(self.bytes.clone()),
            Coding::Zstd => self.bytes.clone(),
            Coding::Age => match keys.decrypt(&self.bytes) {
                Ok(compressed) => compressed.into(),
                Err(age::DecryptError::NoMatchingKeys) => {
                    let how = if keys.0.is_empty() { "" } else { " to another key" };
                    return Err(Error::Locked(format!("{path} is encrypted{how}")));
                }
                Err(error) => return Err(Error::damaged(path, error)),
            },
        };
        let capacity = self.content_bytes.min(CONTENT_BYTES_MAX) as usize;
        let content = zstd::bulk::decompress(&compressed, capacity);
        content.map(Bytes::from).map_err(|error| Error::damaged(path, error))
    }
}

impl Object {
    /// Reads an object of any format, and checks its checksum and that it belongs at this name.
    pub(crate) async fn read(store: &dyn Store, timeline: TimelineId, name: Name) -> Result<Self> {
        let path = name.path(timeline);
        let bytes = store::get(store, &path).await?.ok_or_else(|| Error::missing(&path))?;
        let damaged = |problem| Error::damaged(&path, problem);
        let format = bytes.strip_prefix(MAGIC).and_then(<[u8]>::first);
        match (format.copied(), name) {
            (None, Name::Part(_, number)) => Self::of_old_part(&bytes, number).map_err(damaged),
            (None | Some(1), Name::Segment(name)) => {
                Self::of_old_segment(bytes, timeline.cluster, name).map_err(damaged)
            }
            (format, _) => {
                let checked =
                    bytes.split_last_chunk::<32>().filter(|(it, sum)| blake3::hash(it) == **sum);
                let (body, _) =
                    checked.ok_or_else(|| damaged(SegmentError::Checksum.to_string()))?;
                if let Some(format) = format.filter(|format| *format > FORMAT) {
                    let text = format!("{path}: {}", SegmentError::Format(format));
                    return Err(Error::Incomplete(text));
                }
                match Self::decode(&bytes.slice_ref(body)) {
                    Ok((own, object)) if own == path => Ok(object),
                    Ok((own, _)) => Err(damaged(format!("it was written as {own:?}"))),
                    Err(error) => Err(damaged(error.to_string())),
                }
            }
        }
    }

    pub(crate) fn encode(&self, path: &str) -> Bytes {
        let mut out = RecordWriter::new();
        out.raw(MAGIC).u8(FORMAT).bytes(path.as_bytes()).u8(self.tip.is_some().into());
        if let Some(Tip { first, last, term, time_us, digest }) = self.tip {
            out.u64(first).u64(last).u64(term).u64(time_us).raw(&digest);
        }
        out.u32(self.frames.len() as u32);
        for frame in &self.frames {
            out.u64(frame.last).u8(frame.coding as u8).u32(frame.content_bytes).bytes(&frame.bytes);
        }
        with_checksum(out.finish()).into()
    }

    /// Returns the path that the object was written to, and the object.
    fn decode(body: &Bytes) -> Result<(String, Self), DecodeError> {
        let (mut input, mut object) = (RecordReader::new(body), Self::default());
        input.array::<9>()?;
        let path = String::from_utf8_lossy(input.bytes()?).into_owned();
        if input.u8()? != 0 {
            let (first, last, term) = (input.u64()?, input.u64()?, input.u64()?);
            let (time_us, digest) = (input.u64()?, input.array()?);
            object.tip = Some(Tip { first, last, term, time_us, digest });
        }
        for _ in 0..input.u32()? {
            let last = input.u64()?;
            let coding = match input.u8()? {
                0 => Coding::Plain,
                1 => Coding::Zstd,
                2 => Coding::Age,
                other => return Err(DecodeError::Unknown { what: "coding", value: other.into() }),
            };
            let (content_bytes, bytes) = (input.u32()?, body.slice_ref(input.bytes()?));
            object.frames.push(Frame { last, coding, content_bytes, bytes });
        }
        input.finish()?;
        Ok((path, object))
    }

    /// In format 1, the object is one segment as a node sent it.
    fn of_old_segment(bytes: Bytes, cluster: ClusterId, name: SegmentName) -> Result<Self, String> {
        let segment = Segment::decode(&bytes).map_err(|error| error.to_string())?;
        if segment.cluster != cluster.0 {
            return Err(format!("it belongs to cluster {}", ClusterId(segment.cluster)));
        }
        let (first, last) = (segment.first(), segment.last());
        if (first, last) != (name.first, name.last) {
            return Err(format!("it has the entries {first} to {last}"));
        }
        let tip = Tip::after(first.saturating_sub(1), name.time_us).extended(&segment.entries);
        Ok(Self { tip: Some(tip), frames: vec![Frame::plain(last, bytes)] })
    }

    /// In format 1, the object is a run of chunks.
    fn of_old_part(bytes: &Bytes, part: u64) -> Result<Self, String> {
        let numbers = part.saturating_mul(FORMAT_1_CHUNKS_PER_PART)..u64::MAX;
        let frames = numbers.zip(bytes.chunks(CHUNK_BYTES_MAX)).map(|(number, chunk)| {
            checked_payload(number, chunk).map(|_| Frame::plain(number, bytes.slice_ref(chunk)))
        });
        let frames = frames.collect::<Option<Vec<_>>>().filter(|frames| !frames.is_empty());
        Ok(Self { tip: None, frames: frames.ok_or_else(|| SegmentError::Checksum.to_string())? })
    }
}
