//! The answer to [`Kind::LeaderLoss`](super::Kind::LeaderLoss). The call has no body.
//!
//! A follower that has lost its leader asks the other voters whether they have lost it too (`network/succession.rs`).
//! A leader that has restarted asks too, to find a successor.

use bytes::Bytes;
use quorate_core::codec::{RecordReader, RecordWriter};

use super::{Error, put_log_id, put_vote, take_log_id, take_vote};
use crate::types::{LogId, Vote};

/// A voter's view of the leader of `vote`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaderLoss {
    /// The voter's current vote, which names a term and the node that it follows or has voted for.
    pub(crate) vote: Vote,
    /// The voter's last log entry. The voter with the newest log is chosen as the next leader.
    pub(crate) last_log_id: Option<LogId>,
    /// The leader's streams to this voter have ended, and no process answers at its address.
    pub(crate) is_gone: bool,
    /// The voter could lead: it has room on its disk, and is neither drained nor ill.
    pub(crate) is_fit: bool,
}

impl LeaderLoss {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        put_vote(&mut out, &self.vote);
        put_log_id(&mut out, self.last_log_id.as_ref());
        out.u8(self.is_gone.into()).u8(self.is_fit.into());
        out.finish().into()
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        let vote = take_vote(&mut input)?;
        let last_log_id = take_log_id(&mut input)?;
        let is_gone = input.u8()? != 0;
        let is_fit = input.u8()? != 0;
        input.finish()?;
        Ok(Self { vote, last_log_id, is_gone, is_fit })
    }
}
