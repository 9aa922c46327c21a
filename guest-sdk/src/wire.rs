//! Decodes inputs, and encodes outcomes and effects, as specified in docs/internals/module-abi.md.
//!
//! An *input* is what the host passes to an export of the module, and an *outcome* is what the export returns. An
//! *effect* asks the host for something other than a write, such as a timer. All numbers are little-endian.
//!
//! An input begins with the fields of a [`Header`] and with the *tag*, one byte that says which [`Call`] follows.

use crate::error::Error;
use crate::migration::{MigrationProgress, MigrationStep};
use crate::session::{Capabilities, SessionEnd, SessionId, Timestamp};
use crate::store::correction::{Action, Correction, KeyMeaning};
use crate::user::User;

/// Fields at the start of every input.
#[derive(Debug, Clone)]
pub(crate) struct Header {
    pub(crate) time: Timestamp,
    /// The index of the log entry.
    pub(crate) index: u64,
    /// The position of the operation in that entry.
    pub(crate) position: u32,
    /// For random numbers. It is equal on all nodes.
    pub(crate) seed: [u8; 16],
    pub(crate) session: Option<SessionId>,
    /// True while a split holds back all commands but those of the relays, which carry messages between clusters.
    pub(crate) is_frozen: bool,
    /// True if the call is a step of some long work, and the host can say when it should end.
    pub(crate) is_step: bool,
    /// True if the host can say whether a session lives.
    pub(crate) shows_sessions: bool,
    /// True for a live query, which must report that it reads the time.
    pub(crate) is_live: bool,
}

/// The bit for [`Header::is_frozen`] in the flags.
const FLAG_FROZEN: u64 = 1;
/// The bit for [`Header::is_step`].
const FLAG_STEP: u64 = 2;
/// Set if [`Call::Migrate`] has a description.
const FLAG_DESCRIPTION: u64 = 4;
/// The bit for [`Header::shows_sessions`].
const FLAG_SESSIONS: u64 = 8;
/// The bit for [`Header::is_live`].
const FLAG_LIVE: u64 = 16;

/// Body of an input, after the header.
#[derive(Debug, Clone)]
pub(crate) enum Call<'a> {
    Command {
        payload: &'a [u8],
    },
    SessionCreated {
        capabilities: Capabilities,
    },
    SessionExpired {
        reason: SessionEnd,
        capabilities: Capabilities,
    },
    RequestAcknowledged {
        /// The number of the last request that the client has acknowledged.
        up_to: u64,
    },
    Timer {
        due: Timestamp,
        key: &'a [u8],
        payload: &'a [u8],
    },
    Init {
        argument: &'a [u8],
    },
    Query {
        payload: &'a [u8],
    },
    Migrate {
        step: MigrationStep<'a>,
        /// Says which indexes were valid before the migration. Older nodes give none.
        description: Option<&'a [u8]>,
    },
    /// List the collections that this migration converts, with their old types.
    DescribeInputs {
        step: MigrationStep<'a>,
    },
    /// Check that the stored data can be decoded, from the key `start` on. This precedes a deployment.
    CheckData {
        start: &'a [u8],
    },
    /// Check some rows of a table, and list their index entries.
    ListEntries {
        table: &'a [u8],
        rows: &'a [u8],
    },
    /// Tell the next version of the module which indexes this one keeps.
    Describe,
    /// Fill the indexes at an activation. `description` is the previous version's answer to `Describe`, and `cursor`
    /// says where the previous step has stopped.
    Prepare {
        description: &'a [u8],
        cursor: &'a [u8],
    },
    /// After an activation: the session in the header exists. The module's collections may lack it, if it began under
    /// a version that did not have them.
    SessionExists {
        capabilities: Capabilities,
    },
    /// Follows a `SessionExists` that has failed, for example because the author's hook has trapped.
    SessionExistsUnchecked {
        capabilities: Capabilities,
    },
    /// After an activation: the session in the header has ended under another version of the module. The data still
    /// has it, for example as the holder of a lock.
    SessionGone,
    /// List the collections with their types.
    DescribeTypes,
    /// Decode these values, and encode them again, so that the host sees how this version reads them. `position` is the
    /// index of their collection in the answer to `DescribeTypes`.
    RewriteValues {
        position: u32,
        values: Vec<&'a [u8]>,
    },
    /// Decode a key of the collection at `position`, and show it as text.
    ShowKey {
        position: u32,
        key: &'a [u8],
    },
    /// Tell operators which tables are converting rows or filling indexes.
    DescribeBackgroundWork,
    /// An operator corrects a row. [`decode_correction`] reads the payload.
    Correction {
        payload: &'a [u8],
    },
    Split(SplitCall<'a>),
    /// The simulator lists the rules, or runs one. `rules.rs` reads the payload.
    Rules {
        payload: &'a [u8],
    },
    /// A call that only newer hosts make.
    Unknown,
}

/// The calls with which the host divides the data between two partitions. `split.rs` reads the payloads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SplitCall<'a> {
    /// Say whether the module can be split, and which keys the split need not copy.
    Describe,
    /// Say which half gets each of these entries and timers.
    FindOwners { payload: &'a [u8] },
    /// Write these entries to one half.
    Adopt { payload: &'a [u8] },
}

/// Reads the fields of an input in order.
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*taken)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a u32 length, and as many bytes.
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    pub(crate) fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    fn capabilities(&mut self) -> Option<Capabilities> {
        let count = self.u32()?;
        (0..count).map(|_| Some((self.text()?, self.text()?))).collect()
    }

    pub(crate) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }
}

/// Appends a u32 length and the bytes, which [`Reader::bytes`] reads.
pub(crate) fn push_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Returns [`Header::seed`] of an input, without decoding the rest.
#[cfg(quorate_provides = "getrandom")]
pub(crate) fn seed_of(input: &[u8]) -> Option<[u8; 16]> {
    // The time, the index and the position come first.
    input.get(8 + 8 + 4..)?.first_chunk().copied()
}

/// Decodes an input. Returns `None` if the host violates the ABI.
pub(crate) fn decode_input(input: &[u8]) -> Option<(Header, Call<'_>)> {
    let mut reader = Reader(input);
    let time = Timestamp::from_micros(reader.u64()?);
    let index = reader.u64()?;
    let position = reader.u32()?;
    let seed = reader.array()?;
    let session = SessionId::from_bytes(reader.array()?);
    // The bytes of the id are present even if the call has no session.
    let has_session = reader.u8()? == 1;
    let session = if has_session { Some(session) } else { None };
    let tag = reader.u8()?;
    // The flags are a `u64`.
    let flags = reader.u64()?;
    let is_frozen = flags & FLAG_FROZEN != 0;
    let is_step = flags & FLAG_STEP != 0;
    let shows_sessions = flags & FLAG_SESSIONS != 0;
    let is_live = flags & FLAG_LIVE != 0;
    let header = Header {
        time,
        index,
        position,
        seed,
        session,
        is_frozen,
        is_step,
        shows_sessions,
        is_live,
    };
    let call = match tag {
        1 => Call::Command { payload: reader.rest() },
        2 => Call::SessionCreated { capabilities: reader.capabilities()? },
        3 => Call::SessionExpired {
            reason: match reader.u8()? {
                1 => SessionEnd::Expired,
                2 => SessionEnd::ClosedByClient,
                3 => SessionEnd::ClosedByModule,
                4 => SessionEnd::TooSlow,
                _ => SessionEnd::Other,
            },
            capabilities: reader.capabilities()?,
        },
        4 => Call::RequestAcknowledged { up_to: reader.u64()? },
        5 => Call::Timer {
            due: Timestamp::from_micros(reader.u64()?),
            key: reader.bytes()?,
            payload: reader.rest(),
        },
        6 => Call::Init { argument: reader.rest() },
        7 => Call::Query { payload: reader.rest() },
        // The first step of a migration has the tag 8, and the later steps have the tag 9.
        8 | 9 => {
            let (from, to) = (reader.u32()?, reader.u32()?);
            let (number, cursor) =
                if tag == 9 { (reader.u32()?, reader.bytes()?) } else { (0, &[][..]) };
            let description =
                if flags & FLAG_DESCRIPTION == 0 { None } else { Some(reader.bytes()?) };
            let step = MigrationStep { from, to, number, cursor, argument: reader.rest() };
            Call::Migrate { step, description }
        }
        10 | 14 => Call::CheckData { start: reader.rest() },
        11 => Call::Prepare { description: reader.bytes()?, cursor: reader.rest() },
        12 => Call::SessionExists { capabilities: reader.capabilities()? },
        13 => Call::SessionGone,
        15 => Call::Describe,
        16 => Call::DescribeTypes,
        17 => Call::RewriteValues {
            position: reader.u32()?,
            values: std::iter::from_fn(|| reader.bytes()).collect(),
        },
        18 => Call::ShowKey { position: reader.u32()?, key: reader.rest() },
        19 => Call::DescribeBackgroundWork,
        21 => Call::Correction { payload: reader.rest() },
        22 => Call::Split(SplitCall::Describe),
        23 => Call::Split(SplitCall::FindOwners { payload: reader.rest() }),
        24 => Call::Split(SplitCall::Adopt { payload: reader.rest() }),
        25 => Call::ListEntries { table: reader.bytes()?, rows: reader.rest() },
        26 => Call::SessionExistsUnchecked { capabilities: reader.capabilities()? },
        27 => {
            let (from, to) = (reader.u32()?, reader.u32()?);
            let step = MigrationStep { from, to, number: 0, cursor: &[], argument: &[] };
            Call::DescribeInputs { step }
        }
        28 => Call::Rules { payload: reader.rest() },
        _ => Call::Unknown,
    };
    Some((header, call))
}

/// Splits the payload of a user's command or query into the user and the real payload. The user is `None` for a
/// visitor, who has not signed in.
pub(crate) fn split_user(payload: &[u8]) -> Option<(Option<User>, &[u8])> {
    let mut reader = Reader(payload);
    let user = match str::from_utf8(reader.bytes()?).ok()? {
        "null" => None,
        json => Some(User::from_json(json).ok()?),
    };
    Some((user, reader.rest()))
}

/// Decodes the payload of a correction. Returns `None` for an action that only newer hosts have.
pub(crate) fn decode_correction(payload: &[u8]) -> Option<Correction<'_>> {
    let mut reader = Reader(payload);
    let action = match reader.u8()? {
        1 => Action::Set,
        2 => Action::Patch,
        3 => Action::Delete,
        4 => Action::Retry,
        _ => return None,
    };
    let collection = reader.text()?;
    let key = reader.text()?;
    let value = reader.text()?;
    // An optional field follows a byte that is 1 if the field is present. `seen` is the value of the row as the
    // operator has seen it.
    let has_seen_row = reader.u8()? == 1;
    let seen = if has_seen_row { Some(reader.bytes()?) } else { None };
    let has_partition_key = reader.u8()? == 1;
    let partition_key = if has_partition_key { Some(reader.text()?) } else { None };
    // The operator has written the key as text. Each *meaning* is one way to encode that text, such as `17` as a `u32`.
    let mut meanings = Vec::new();
    for _ in 0..reader.u32()? {
        meanings.push(KeyMeaning { types: reader.text()?, bytes: reader.bytes()? });
    }
    let mut entries = None;
    if let Some(count) = reader.u32() {
        let entries = entries.insert(Vec::new());
        for _ in 0..count {
            entries.push(reader.bytes()?);
        }
    }
    Some(Correction { action, collection, key, value, seen, partition_key, meanings, entries })
}

/// Result of a successful call.
#[derive(Debug)]
pub(crate) enum Returned {
    /// The response or answer; empty for all other calls.
    Response(Vec<u8>),
    /// A migration or a [`Call::Prepare`] needs another step, which receives this cursor.
    More(Vec<u8>),
}

impl From<MigrationProgress> for Returned {
    fn from(progress: MigrationProgress) -> Self {
        match progress {
            MigrationProgress::Done => Self::Response(Vec::new()),
            MigrationProgress::More(cursor) => Self::More(cursor),
        }
    }
}

// The first byte of an outcome.
const OUTCOME_RESPONSE: u8 = 0;
const OUTCOME_ERROR: u8 = 1;
const OUTCOME_MORE: u8 = 2;

// The first byte of an effect.
const EFFECT_REQUEST: u8 = 1;
const EFFECT_SET_TIMER: u8 = 2;
const EFFECT_CANCEL_TIMER: u8 = 3;
const EFFECT_CLOSE_SESSION: u8 = 4;

pub(crate) fn encode_outcome(outcome: Result<Returned, Error>) -> Vec<u8> {
    match outcome {
        Ok(Returned::Response(mut payload)) => {
            payload.insert(0, OUTCOME_RESPONSE);
            payload
        }
        Ok(Returned::More(mut cursor)) => {
            cursor.insert(0, OUTCOME_MORE);
            cursor
        }
        Err(error) => {
            let mut bytes = vec![OUTCOME_ERROR];
            bytes.extend_from_slice(&error.code().to_le_bytes());
            bytes.extend_from_slice(error.message().as_bytes());
            bytes
        }
    }
}

/// Returns the effect that sends a request to the clients of these sessions.
pub(crate) fn request_effect(sessions: &[SessionId], payload: &[u8]) -> Vec<u8> {
    /// The kind of the effect, and the number of sessions.
    const HEAD_BYTES: usize = 1 + 4;
    const SESSION_BYTES: usize = 16;
    let mut effect =
        Vec::with_capacity(HEAD_BYTES + SESSION_BYTES * sessions.len() + payload.len());
    effect.push(EFFECT_REQUEST);
    effect.extend_from_slice(&(sessions.len() as u32).to_le_bytes());
    for session in sessions {
        effect.extend_from_slice(&session.to_bytes());
    }
    effect.extend_from_slice(payload);
    effect
}

pub(crate) fn set_timer_effect(due: Timestamp, key: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut effect = vec![EFFECT_SET_TIMER];
    effect.extend_from_slice(&due.as_micros().to_le_bytes());
    effect.extend_from_slice(&(key.len() as u32).to_le_bytes());
    effect.extend_from_slice(key);
    effect.extend_from_slice(payload);
    effect
}

pub(crate) fn cancel_timer_effect(key: &[u8]) -> Vec<u8> {
    [&[EFFECT_CANCEL_TIMER], key].concat()
}

pub(crate) fn close_session_effect(session: SessionId) -> Vec<u8> {
    [&[EFFECT_CLOSE_SESSION][..], &session.to_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_reasons_of_newer_hosts_are_not_errors() {
        // The header has 53 bytes before the tag: the time (8), the index (8), the position (4), the seed (16) and the
        // session (16 + 1). 8 bytes of flags follow the tag.
        let input = |tag: u8, body: &[u8]| [&[0; 53][..], &[tag], &[0; 8], body].concat();
        let unknown = input(200, b"new");
        assert!(matches!(decode_input(&unknown).unwrap().1, Call::Unknown));
        // A session has ended, for the unknown reason 99 and with no capabilities.
        let ended = input(3, &[99, 0, 0, 0, 0]);
        let (_, ended) = decode_input(&ended).unwrap();
        assert!(matches!(ended, Call::SessionExpired { reason: SessionEnd::Other, .. }));
    }
}
