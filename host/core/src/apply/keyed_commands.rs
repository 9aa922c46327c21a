//! Exactly-once execution of commands with an idempotency key, or with a number in a sequence. They need no session,
//! so a client can repeat them through any node. [`crate::idempotency`] explains how long their responses stay.

use quorate_protocol::v2::KeyLifetime;

use super::commands::AllowedChange;
use super::module_calls::CompletedCall;
use super::{EarlyExit, EntryExecutor};
use crate::entry::KeyedCommandHeader;
use crate::idempotency::{
    self, KEPT_BYTES_MAX, KeyLedger, KeyPeriod, KeyShelf, LIFETIMES, STORED_BYTES_MAX,
};
use crate::records::{self, CachedResponse, Record};
use crate::result::{OperationResult, Refusal, Response, Shortage};
use crate::state::{Fault, KeyRange, Order, StateView as _, Visit, key_after};
use crate::{keys, levels};

/// Number of expired responses that a command deletes. It adds at most two records, so their number shrinks.
const DELETED_PER_COMMAND: usize = 4;
/// Number of expired responses of each shelf that `ExpireKeys` deletes.
const DELETED_PER_EXPIRY: usize = 1024;

impl EntryExecutor<'_> {
    pub(super) fn user_command(
        &mut self,
        command: &KeyedCommandHeader,
        user: &str,
        payload: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        if self.level < levels::USERS {
            return Err(Refusal::Superseded.into());
        }
        self.keyed_command(command, Some(user), payload)
    }

    pub(super) fn keyed_command(
        &mut self,
        command: &KeyedCommandHeader,
        user: Option<&str>,
        payload: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        let step = match command.position {
            Some(position) => Some(self.check_position(position)?),
            None => None,
        };
        // The response is stored under the command's number in its sequence, or else under its idempotency key.
        let numbered = command.position.filter(|position| !position.has_key);
        let (lifetime, key) = match numbered {
            Some(position) => (KeyLifetime::Minutes, position.sequence),
            None => (command.lifetime, command.key),
        };
        let key_in = |period| match numbered {
            Some(position) => keys::in_sequence(period, &key, position.number),
            None => keys::keyed_response(period, &key),
        };
        let mut ledger = self.key_ledger(lifetime)?;
        let is_known_new = step.as_ref().is_some_and(|step| step.is_known_new());
        if !is_known_new
            && let Some((_, cached)) = self.find_record(lifetime, &ledger, &key, key_in)?
        {
            // Another sender may have used the idempotency key. Later commands need not wait for this one then.
            if let Some(step) = step {
                self.advance_sequence(step)?;
            }
            return self.answer_repeat(command, cached);
        }
        if let Some(step) = &step {
            step.check_not_late()?;
        }
        let call = self.run_keyed_command(command, user, payload, &ledger)?;
        let response = self.response_to_keep(&call.response);
        let cached =
            CachedResponse { payload_hash: command.fingerprint, index: self.index, response };
        let key = key_in(KeyPeriod::current(lifetime, ledger.minute, self.level));
        let value = cached.to_bytes();
        ledger.bytes += (key.len() + value.len()) as u64;
        self.records.put_bytes(key, value);
        self.delete_expired(lifetime, DELETED_PER_COMMAND, &mut ledger)?;
        if self.level >= levels::KEY_CLOCK {
            self.records.put(keys::key_ledger(lifetime), &ledger);
        }
        if let Some(step) = step {
            self.advance_sequence(step)?;
        }
        self.commit_call(call.changes)?;
        Ok(OperationResult::Responded { index: self.index, response: call.response })
    }

    /// Checks and runs a command that has no response yet.
    fn run_keyed_command(
        &mut self,
        KeyedCommandHeader { module, session, client, .. }: &KeyedCommandHeader,
        user: Option<&str>,
        payload: &[u8],
        ledger: &KeyLedger,
    ) -> Result<CompletedCall, EarlyExit> {
        if let Some(session) = session
            && self.records.progress(*session)?.is_none()
        {
            return Err(Refusal::NoSession.into());
        }
        let is_for_active_module =
            self.active.as_ref().is_some_and(|active| active.hash == *module);
        if !self.is_migrating() && !is_for_active_module {
            return Err(Refusal::Superseded.into());
        }
        self.check_payload(payload.len())?;
        self.check_budget()?;
        // Users leave half of the room to clients.
        let bytes_max = if user.is_some() { STORED_BYTES_MAX / 2 } else { STORED_BYTES_MAX };
        if ledger.bytes >= bytes_max {
            return Err(Shortage::Keys.into());
        }
        // The stored response takes space. But clients must be able to delete data from a full disk.
        let has_key_clock = self.level >= levels::KEY_CLOCK;
        let allowed = if has_key_clock { AllowedChange::Smaller } else { AllowedChange::NotLarger };
        self.module.context.set_client(Some(client.clone()).filter(|client| !client.is_empty()));
        let call = self.run_command(*session, user, payload, allowed);
        self.module.context.set_client(None);
        call
    }

    pub(super) fn key_ledger(&self, lifetime: KeyLifetime) -> Result<KeyLedger, Fault> {
        if self.level >= levels::KEY_CLOCK {
            return KeyLedger::read(&self.records, lifetime);
        }
        Ok(KeyLedger { minute: idempotency::minute(self.meta.time_us), ..KeyLedger::default() })
    }

    /// Searches the valid periods for a record of the idempotency key or sequence `key`, and returns the record with
    /// its period. `key_in` returns the key of the state that the record would have in a given period.
    pub(super) fn find_record<R: Record>(
        &self,
        lifetime: KeyLifetime,
        ledger: &KeyLedger,
        key: &[u8; 16],
        key_in: impl Fn(KeyPeriod) -> Vec<u8>,
    ) -> Result<Option<(KeyPeriod, R)>, Fault> {
        let minute = ledger.minute;
        let level = self.level;
        let read = |period: KeyPeriod| -> Result<Option<(KeyPeriod, R)>, Fault> {
            let record: Option<R> = self.records.read(&key_in(period))?;
            Ok(record.map(|record| (period, record)))
        };
        if let found @ Some(_) = read(KeyPeriod::current(lifetime, minute, level))? {
            return Ok(found);
        }
        let periods = match self.base.key_filters() {
            Some(filters) if level >= levels::SEQUENCES => {
                filters.periods_of(self.base, key, lifetime, minute, level)?
            }
            _ => KeyPeriod::past(lifetime, minute, level).collect(),
        };
        for period in periods {
            if let found @ Some(_) = read(period)? {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn answer_repeat(
        &mut self,
        command: &KeyedCommandHeader,
        cached: CachedResponse,
    ) -> Result<OperationResult, EarlyExit> {
        if cached.payload_hash != command.fingerprint {
            return Err(Refusal::Conflict.into());
        }
        if cached.response == Response::Void {
            return Err(Refusal::Evicted.into());
        }
        self.answer_from_cache(cached)
    }

    /// [`Response::Void`] stands for a response that is too large. It tells the client that the command
    /// took effect, so an error is cut instead.
    fn response_to_keep(&self, response: &Response) -> Response {
        let excess = response.bytes().saturating_sub(KEPT_BYTES_MAX) as usize;
        match response {
            _ if excess == 0 => response.clone(),
            Response::ApplicationError { code, payload } if self.level >= levels::KEY_CLOCK => {
                let payload = payload[..payload.len() - excess].to_vec();
                Response::ApplicationError { code: *code, payload }
            }
            _ => Response::Void,
        }
    }

    pub(super) fn expire_keys(&mut self, minutes: u32) -> Result<OperationResult, EarlyExit> {
        if self.level < levels::KEY_CLOCK {
            return Err(Refusal::Superseded.into());
        }
        for lifetime in LIFETIMES {
            let mut ledger = KeyLedger::read(&self.records, lifetime)?;
            ledger.minute = ledger.minute.saturating_add(minutes.into());
            self.delete_expired(lifetime, DELETED_PER_EXPIRY, &mut ledger)?;
            self.records.put(keys::key_ledger(lifetime), &ledger);
            let Some(filters) = self.base.key_filters() else { continue };
            for shelf in KeyShelf::all(lifetime, self.level) {
                filters.forget_before(shelf.oldest(ledger.minute, self.level));
            }
        }
        Ok(OperationResult::Done)
    }

    /// Starts the key clock at the replicated time, so that the keys of lower levels stay valid.
    pub(super) fn start_key_clock(&mut self) {
        let minute = idempotency::minute(self.meta.time_us);
        let ledger = KeyLedger { minute, bytes: 0, counted_from: self.index };
        for lifetime in LIFETIMES {
            self.records.put(keys::key_ledger(lifetime), &ledger);
        }
    }

    /// Deletes at most `count` expired records from each shelf of a lifetime.
    fn delete_expired(
        &mut self,
        lifetime: KeyLifetime,
        count: usize,
        ledger: &mut KeyLedger,
    ) -> Result<(), Fault> {
        for shelf in KeyShelf::all(lifetime, self.level) {
            let oldest = shelf.oldest(ledger.minute, self.level);
            if self.no_records_before.contains(&oldest) {
                continue;
            }
            let range = oldest.records_before(&self.records)?;
            match self.delete_records(*shelf, range, count, ledger)? {
                Some(last) => {
                    self.records.put_bytes(keys::keyed_responses_begin(*shelf), key_after(&last));
                }
                None => self.no_records_before.push(oldest),
            }
        }
        Ok(())
    }

    /// Deletes the first `count` records of a range, and subtracts them from `ledger`. Returns the last key.
    pub(super) fn delete_records(
        &mut self,
        shelf: KeyShelf,
        (start, end): KeyRange,
        count: usize,
        ledger: &mut KeyLedger,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let mut found = Vec::new();
        self.records.scan(&start, Some(&end), Order::Ascending, &mut |key, value| {
            found.push((key.to_vec(), value.clone()));
            if found.len() < count { Visit::More } else { Visit::Stop }
        })?;
        let last = found.last().map(|(key, _)| key.clone());
        for (key, value) in found {
            let is_in_ledger = shelf.is_by_minute()
                || records::decode::<CachedResponse>(&key, &value)?.index >= ledger.counted_from;
            if is_in_ledger {
                ledger.bytes = ledger.bytes.saturating_sub((key.len() + value.len()) as u64);
            }
            self.records.delete(key);
        }
        Ok(last)
    }
}
