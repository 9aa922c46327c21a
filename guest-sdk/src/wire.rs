//! Decodes inputs, and encodes outcomes and effects, as specified in docs/internals/module-abi.md.

use crate::error::Error;
use crate::migration::{MigrationProgress, MigrationStep};
use crate::session::{Capabilities, SessionEnd, SessionId, Timestamp};
use crate::user::User;

/// Fields at the start of every input.
#[derive(Debug, Clone)]
pub(crate) struct Header {
    pub(crate) time: Timestamp,
    pub(crate) index: u64,
    pub(crate) position: u32,
    pub(crate) seed: [u8; 16],
    pub(crate) session: Option<SessionId>,
}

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
    Migrate(MigrationStep<'a>),
    CheckData {
        /// False if indexes may not match their tables yet.
        is_prepared: bool,
        start: &'a [u8],
    },
    Describe,
    Prepare {
        description: &'a [u8],
        cursor: &'a [u8],
    },
    SessionExists {
        capabilities: Capabilities,
    },
    SessionGone,
    DescribeTypes,
    /// `position` counts the collections of the description.
    RewriteValues {
        position: u32,
        values: Vec<&'a [u8]>,
        /// Otherwise each row keeps its version.
        runs_upgrades: bool,
    },
    ShowKey {
        position: u32,
        key: &'a [u8],
    },
    DescribeBackgroundWork,
    /// A call that only newer hosts make.
    Unknown,
}

/// Reads the fields of an input in order.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*taken)
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    fn capabilities(&mut self) -> Option<Capabilities> {
        let count = self.u32()?;
        (0..count).map(|_| Some((self.text()?, self.text()?))).collect()
    }

    fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }
}

/// Decodes an input. Returns `None` if the host violates the ABI.
pub(crate) fn decode_input(input: &[u8]) -> Option<(Header, Call<'_>)> {
    let mut reader = Reader(input);
    let time = Timestamp::from_micros(reader.u64()?);
    let index = reader.u64()?;
    let position = reader.u32()?;
    let seed = reader.array()?;
    let session = SessionId::from_bytes(reader.array()?);
    let has_session = reader.u8()? == 1;
    let session = if has_session { Some(session) } else { None };
    let tag = reader.u8()?;
    let _flags = reader.u64()?;
    let header = Header { time, index, position, seed, session };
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
        8 => Call::Migrate(MigrationStep {
            from: reader.u32()?,
            to: reader.u32()?,
            number: 0,
            cursor: &[],
            argument: reader.rest(),
        }),
        9 => Call::Migrate(MigrationStep {
            from: reader.u32()?,
            to: reader.u32()?,
            number: reader.u32()?,
            cursor: reader.bytes()?,
            argument: reader.rest(),
        }),
        10 => Call::CheckData { start: reader.rest(), is_prepared: true },
        11 => Call::Prepare { description: reader.bytes()?, cursor: reader.rest() },
        12 => Call::SessionExists { capabilities: reader.capabilities()? },
        13 => Call::SessionGone,
        14 => Call::CheckData { start: reader.rest(), is_prepared: false },
        15 => Call::Describe,
        16 => Call::DescribeTypes,
        17 | 20 => Call::RewriteValues {
            runs_upgrades: tag == 17,
            position: reader.u32()?,
            values: std::iter::from_fn(|| reader.bytes()).collect(),
        },
        18 => Call::ShowKey { position: reader.u32()?, key: reader.rest() },
        19 => Call::DescribeBackgroundWork,
        _ => Call::Unknown,
    };
    Some((header, call))
}

/// Splits the payload of a user's command or query into the user and the real payload. A visitor has no user.
pub(crate) fn split_user(payload: &[u8]) -> Option<(Option<User>, &[u8])> {
    let mut reader = Reader(payload);
    let user = match str::from_utf8(reader.bytes()?).ok()? {
        "null" => None,
        json => Some(User::from_json(json).ok()?),
    };
    Some((user, reader.rest()))
}

/// Result of a successful call.
#[derive(Debug)]
pub(crate) enum Returned {
    /// The response or answer; empty for all other calls.
    Response(Vec<u8>),
    /// A migration needs another step, which receives this cursor.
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

pub(crate) fn encode_outcome(outcome: Result<Returned, Error>) -> Vec<u8> {
    match outcome {
        Ok(Returned::Response(mut payload)) => {
            payload.insert(0, 0);
            payload
        }
        Ok(Returned::More(mut cursor)) => {
            cursor.insert(0, 2);
            cursor
        }
        Err(error) => {
            let mut bytes = vec![1];
            bytes.extend_from_slice(&error.code().to_le_bytes());
            bytes.extend_from_slice(error.message().as_bytes());
            bytes
        }
    }
}

pub(crate) fn request_effect(sessions: &[SessionId], payload: &[u8]) -> Vec<u8> {
    let mut effect = Vec::with_capacity(5 + 16 * sessions.len() + payload.len());
    effect.push(1);
    effect.extend_from_slice(&(sessions.len() as u32).to_le_bytes());
    for session in sessions {
        effect.extend_from_slice(&session.to_bytes());
    }
    effect.extend_from_slice(payload);
    effect
}

pub(crate) fn set_timer_effect(due: Timestamp, key: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut effect = vec![2];
    effect.extend_from_slice(&due.as_micros().to_le_bytes());
    effect.extend_from_slice(&(key.len() as u32).to_le_bytes());
    effect.extend_from_slice(key);
    effect.extend_from_slice(payload);
    effect
}

pub(crate) fn cancel_timer_effect(key: &[u8]) -> Vec<u8> {
    [&[3], key].concat()
}

pub(crate) fn close_session_effect(session: SessionId) -> Vec<u8> {
    [&[4][..], &session.to_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_reasons_of_newer_hosts_are_not_errors() {
        let input = |tag: u8, body: &[u8]| [&[0; 53][..], &[tag], &[0; 8], body].concat();
        let unknown = input(200, b"new");
        assert!(matches!(decode_input(&unknown).unwrap().1, Call::Unknown));
        let ended = input(3, &[99, 0, 0, 0, 0]);
        let (_, ended) = decode_input(&ended).unwrap();
        assert!(matches!(ended, Call::SessionExpired { reason: SessionEnd::Other, .. }));
    }
}
