//! Runs the commands of a [chain](ChainLink) in order, up to the first that fails.
//!
//! A chain has one record, its [`ChainProgress`], which expires like an idempotency key an hour after its last change.
//! A success is not stored under its own key, so an import of any size takes no room from other clients.

use quorate_protocol::RequestId;
use quorate_protocol::v2::{ChainLink, KeyLifetime};

use super::{EarlyExit, EntryExecutor};
use crate::codec::struct_records;
use crate::idempotency::KeyPeriod;
use crate::records::{CachedResponse, Record as _};
use crate::result::{Refusal, Response};
use crate::state::Fault;
use crate::{keys, levels};

/// Sequences have the other lifetime, so their keys never collide with those of chains.
const LIFETIME: KeyLifetime = KeyLifetime::Hours;

/// Describes the last command of a chain that has succeeded.
#[derive(Debug, Clone, Copy)]
struct ChainProgress {
    number: u64,
    batch: u64,
    /// The log entry that has executed it.
    index: u64,
}

struct_records! {
    ChainProgress { number, batch, index }
}

/// A command whose turn has come.
pub(super) struct ChainStep {
    link: ChainLink,
    /// The period in which the progress is stored. `None` for a new chain.
    period: Option<KeyPeriod>,
}

fn progress_key(period: KeyPeriod, link: &ChainLink) -> Vec<u8> {
    keys::in_sequence(period, &link.chain, 0)
}

impl EntryExecutor<'_> {
    /// Exits early if the command has succeeded before, or if the one before it has not.
    pub(super) fn check_link(&mut self, link: ChainLink) -> Result<ChainStep, EarlyExit> {
        if self.level < levels::CHAINS {
            return Err(Refusal::Superseded.into());
        }
        let ledger = self.key_ledger(LIFETIME)?;
        let key_in = |period| progress_key(period, &link);
        let found = self.find_record::<ChainProgress>(LIFETIME, &ledger, &link.chain, key_in)?;
        let last = found.map(|(_, last)| last);
        if let Some(last) = last
            && link.number <= last.number
        {
            let response = Response::Success(Vec::new());
            let repeat = CachedResponse { payload_hash: [0; 16], index: last.index, response };
            return Err(EarlyExit::Result(self.answer_from_cache(repeat)?));
        }
        let expected = last.map_or(0, |last| last.number + 1);
        let is_same_batch = last.is_some_and(|last| last.batch == link.batch);
        let has_its_turn = link.begins_batch || (is_same_batch && link.number == expected);
        if !has_its_turn {
            return Err(Refusal::OutOfOrder { expected: RequestId(expected) }.into());
        }
        Ok(ChainStep { link, period: found.map(|(period, _)| period) })
    }

    /// Records that the command has succeeded in the log entry `index`.
    pub(super) fn advance_chain(&mut self, step: ChainStep, index: u64) -> Result<(), Fault> {
        let ChainStep { link, period } = step;
        let mut ledger = self.key_ledger(LIFETIME)?;
        let current = KeyPeriod::current(LIFETIME, ledger.minute, self.level);
        let key = progress_key(current, &link);
        let value = ChainProgress { number: link.number, batch: link.batch, index }.to_bytes();
        match period {
            Some(period) if period == current => {}
            // The record moves, and keeps its size.
            Some(period) => self.records.delete(progress_key(period, &link)),
            None => {
                ledger.bytes += (key.len() + value.len()) as u64;
                self.records.put(keys::key_ledger(LIFETIME), &ledger);
            }
        }
        self.records.put_bytes(key, value);
        Ok(())
    }
}
