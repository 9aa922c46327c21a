//! The header of `state.redb`, which the table `meta` contains. It says whose file this is, which log entry was applied
//! last, and what the keys and values add up to.
//!
//! All numbers are little-endian.

use std::sync::Arc;

use super::database::StateFileError;
use crate::{Identity, LogPosition};

/// Format of the file. Files of another format are refused.
pub const FORMAT: u32 = 1;

/// A term and an index.
const POSITION_BYTES: usize = 16;

/// Raft's membership of the cluster. The crate `quorate-raft` encodes it, and this crate only stores the bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// Position of the entry that set the membership.
    pub position: LogPosition,
    pub encoded: Arc<[u8]>,
}

/// The part of the log that the state contains.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateProgress {
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// The last applied membership.
    pub membership: Option<Membership>,
}

/// Summary of all keys and values. If it does not match the file, damage has hidden a key or
/// changed a value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ContentSummary {
    pub(super) keys: u64,
    /// Sum of the checksums of all values.
    sum: u64,
    /// Size of all keys and values.
    bytes: u64,
}

/// The part of a [`ContentSummary`] that belongs to one key and its value.
#[derive(Debug, Clone, Copy)]
pub(super) struct PairSummary {
    pub(super) checksum: u64,
    pub(super) bytes: u64,
}

impl ContentSummary {
    /// Replaces the value `old` of a key with `new`. `None` means that the key does not exist.
    pub(super) fn replace(&mut self, old: Option<PairSummary>, new: Option<PairSummary>) {
        // `sum` wraps by design. `keys` and `bytes` wrap only if the file is damaged, which the comparison with the
        // header finds.
        if let Some(old) = old {
            self.keys = self.keys.wrapping_sub(1);
            self.sum = self.sum.wrapping_sub(old.checksum);
            self.bytes = self.bytes.wrapping_sub(old.bytes);
        }
        if let Some(new) = new {
            self.keys = self.keys.wrapping_add(1);
            self.sum = self.sum.wrapping_add(new.checksum);
            self.bytes = self.bytes.wrapping_add(new.bytes);
        }
    }

    /// Returns the bytes that these contents take in the leaves of the B-tree.
    pub(super) fn stored_bytes(&self) -> u64 {
        /// The checksum of the value, and redb's offsets of the key and the value.
        const PAIR_OVERHEAD_BYTES: u64 = 16;
        self.keys.saturating_mul(PAIR_OVERHEAD_BYTES).saturating_add(self.bytes)
    }

    /// Returns a size that is enough for a file with these contents. redb's pages may be only a third full, so this is
    /// three times the size of the data.
    pub(super) fn file_bytes_bound(&self) -> u64 {
        /// Overhead of each key.
        const ENTRY_BYTES: u64 = 32;
        self.keys.saturating_mul(ENTRY_BYTES).saturating_add(self.bytes).saturating_mul(3)
    }
}

/// The header, which each transaction writes anew.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StateFileHeader {
    /// The format that was found. Always [`FORMAT`] when the header is written.
    pub(super) format: u32,
    /// The cluster, the node id, and the *incarnation*, which is the random id of the data directory.
    pub(super) identity: Identity,
    pub(super) progress: StateProgress,
    /// If the file came from a snapshot, the last entry of that snapshot. The next flush resets this to `None`.
    ///
    /// Only while it is set may the file contain entries that this node's log lacks. A flush cannot cause that, because
    /// it first waits until the log has the entries.
    pub(super) installed: Option<LogPosition>,
}

impl StateFileHeader {
    pub(super) fn new(identity: Identity) -> Self {
        Self { format: FORMAT, identity, progress: StateProgress::default(), installed: None }
    }

    /// Returns the fields by name. A value that is `None` is written as an empty field. So every header has all fields,
    /// and a missing field always means damage.
    pub(super) fn encode(&self, contents: ContentSummary) -> [(&'static str, Vec<u8>); 6] {
        let identity = [
            &self.identity.cluster[..],
            &self.identity.node.to_le_bytes(),
            &self.identity.incarnation,
        ];
        let membership = self.progress.membership.as_ref();
        let contents = [contents.keys, contents.sum, contents.bytes].map(u64::to_le_bytes);
        let position = |field: Option<LogPosition>| field.map(encode_position).unwrap_or_default();
        [
            ("format", self.format.to_le_bytes().to_vec()),
            ("identity", identity.concat()),
            ("contents", contents.concat()),
            ("applied", position(self.progress.applied)),
            ("membership", membership.map(encode_membership).unwrap_or_default()),
            ("installed", position(self.installed)),
        ]
    }

    /// Decodes the fields that `field` returns by name. If the file has a different format, only `format` is valid in
    /// the result.
    ///
    /// A header of release 0.1.0 has the same format, but lacks the size of the data until the first flush adds it.
    /// Only for such a header is `summarise` called, which reads all data.
    pub(super) fn decode(
        field: impl Fn(&str) -> Result<Option<Vec<u8>>, StateFileError>,
        summarise: impl FnOnce() -> Result<ContentSummary, StateFileError>,
    ) -> Result<(Self, ContentSummary), StateFileError> {
        let required = |name: &str| {
            let damaged = || StateFileError::Damaged(format!("the field {name} is missing"));
            field(name)?.ok_or_else(damaged)
        };
        let format = u32::from_le_bytes(sized("format", &required("format")?)?);
        if format != FORMAT {
            let unknown = Identity { cluster: [0; 16], node: 0, incarnation: [0; 16] };
            let header = Self { format, ..Self::new(unknown) };
            return Ok((header, ContentSummary::default()));
        }
        let position = |name: &str| -> Result<Option<LogPosition>, StateFileError> {
            let bytes = required(name)?;
            if bytes.is_empty() {
                return Ok(None);
            }
            Ok(Some(decode_position(&sized(name, &bytes)?)))
        };
        let membership = required("membership")?;
        let header = Self {
            format,
            identity: decode_identity(&sized("identity", &required("identity")?)?),
            progress: StateProgress {
                applied: position("applied")?,
                membership: decode_optional_membership(&membership)?,
            },
            installed: position("installed")?,
        };
        let contents = decode_contents(&required("contents")?, summarise)?;
        Ok((header, contents))
    }
}

fn decode_contents(
    bytes: &[u8],
    summarise: impl FnOnce() -> Result<ContentSummary, StateFileError>,
) -> Result<ContentSummary, StateFileError> {
    if bytes.len() == 16 {
        // Release 0.1.0 wrote only `keys` and `sum`, with 8 bytes each. Summarise the data, and check these two.
        let found = summarise()?;
        if bytes != [found.keys, found.sum].map(u64::to_le_bytes).concat() {
            let what = "its keys and values do not match its header".to_owned();
            return Err(StateFileError::Damaged(what));
        }
        return Ok(found);
    }
    let contents: [u8; 24] = sized("contents", bytes)?;
    let (numbers, _) = contents.as_chunks::<8>();
    let number = |at: usize| u64::from_le_bytes(numbers[at]);
    Ok(ContentSummary { keys: number(0), sum: number(1), bytes: number(2) })
}

fn sized<const N: usize>(name: &str, bytes: &[u8]) -> Result<[u8; N], StateFileError> {
    let wrong = |_| StateFileError::Damaged(format!("the field {name} has {} bytes", bytes.len()));
    bytes.try_into().map_err(wrong)
}

fn decode_identity(bytes: &[u8; 40]) -> Identity {
    let (mut cluster, mut node, mut incarnation) = ([0; 16], [0; 8], [0; 16]);
    cluster.copy_from_slice(&bytes[..16]);
    node.copy_from_slice(&bytes[16..24]);
    incarnation.copy_from_slice(&bytes[24..]);
    Identity { cluster, node: u64::from_le_bytes(node), incarnation }
}

fn encode_position(position: LogPosition) -> Vec<u8> {
    [position.term.to_le_bytes(), position.index.to_le_bytes()].concat()
}

fn decode_position(bytes: &[u8; POSITION_BYTES]) -> LogPosition {
    let (numbers, _) = bytes.as_chunks::<8>();
    LogPosition { term: u64::from_le_bytes(numbers[0]), index: u64::from_le_bytes(numbers[1]) }
}

/// Encodes a membership: its position, then its own encoding.
pub(super) fn encode_membership(membership: &Membership) -> Vec<u8> {
    let mut bytes = encode_position(membership.position);
    bytes.extend_from_slice(&membership.encoded);
    bytes
}

fn decode_optional_membership(bytes: &[u8]) -> Result<Option<Membership>, StateFileError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    decode_membership(bytes).map(Some)
}

pub(super) fn decode_membership(bytes: &[u8]) -> Result<Membership, StateFileError> {
    let (position, encoded) = bytes
        .split_first_chunk::<POSITION_BYTES>()
        .ok_or_else(|| StateFileError::Damaged("the membership is too short".to_owned()))?;
    Ok(Membership { position: decode_position(position), encoded: encoded.into() })
}
