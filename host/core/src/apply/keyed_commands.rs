//! Exactly-once execution of commands with an idempotency key. They need no session, so a client can
//! repeat them through any node. [`crate::idempotency`] explains how long their responses stay.

use std::ops::RangeInclusive;

use quorate_protocol::v2::KeyLifetime;

use super::commands::AllowedChange;
use super::{EarlyExit, EntryExecutor};
use crate::entry::KeyedCommandHeader;
use crate::idempotency::{self, KEPT_BYTES_MAX, KeyLedger, LIFETIMES, STORED_BYTES_MAX};
use crate::records::{self, CachedResponse, Record as _};
use crate::result::{OperationResult, Refusal, Response, Shortage};
use crate::state::{Fault, Visit, key_after};
use crate::{keys, levels};

/// Number of expired responses that a command deletes. It adds one, so their number shrinks.
const DELETED_PER_COMMAND: usize = 4;
/// Number of expired responses of each lifetime that `ExpireKeys` deletes.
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
        let KeyedCommandHeader { key, lifetime, fingerprint, module, session, client } = command;
        let has_key_clock = self.level >= levels::KEY_CLOCK;
        let mut ledger = KeyLedger::read(&self.records, *lifetime)?;
        let periods = if has_key_clock {
            ledger.periods(*lifetime)
        } else {
            let period = idempotency::period(*lifetime, idempotency::minute(self.meta.time_us));
            period.saturating_sub(1)..=period
        };
        if let Some(cached) = self.keyed_response(command, periods.clone())? {
            return self.answer_from_cache(cached);
        }
        if let Some(session) = session
            && self.records.progress(*session)?.is_none()
        {
            return Err(Refusal::NoSession.into());
        }
        if !self.is_migrating() && self.active.as_ref().is_none_or(|it| it.hash != *module) {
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
        let allowed = if has_key_clock { AllowedChange::Smaller } else { AllowedChange::NotLarger };
        self.module.context.set_client(Some(client.clone()).filter(|client| !client.is_empty()));
        let call = self.run_command(*session, user, payload, allowed);
        self.module.context.set_client(None);
        let call = call?;
        let response = self.response_to_keep(&call.response);
        let cached = CachedResponse { payload_hash: *fingerprint, index: self.index, response };
        let (key, value) =
            (keys::keyed_response(*lifetime, *periods.end(), key), cached.to_bytes());
        ledger.bytes += (key.len() + value.len()) as u64;
        self.records.put_bytes(key, value);
        self.delete_responses(*lifetime, *periods.start(), DELETED_PER_COMMAND, &mut ledger)?;
        if has_key_clock {
            self.records.put(keys::key_ledger(*lifetime), &ledger);
        }
        self.commit_call(call.changes)?;
        Ok(OperationResult::Responded { index: self.index, response: call.response })
    }

    /// Looks up the response to the key of a command.
    fn keyed_response(
        &self,
        command: &KeyedCommandHeader,
        periods: RangeInclusive<u64>,
    ) -> Result<Option<CachedResponse>, EarlyExit> {
        for period in periods.rev() {
            let key = keys::keyed_response(command.lifetime, period, &command.key);
            let Some(cached) = self.records.read::<CachedResponse>(&key)? else { continue };
            if cached.payload_hash != command.fingerprint {
                return Err(Refusal::Conflict.into());
            }
            if cached.response == Response::Void {
                return Err(Refusal::Evicted.into());
            }
            return Ok(Some(cached));
        }
        Ok(None)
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
            let oldest = *ledger.periods(lifetime).start();
            self.delete_responses(lifetime, oldest, DELETED_PER_EXPIRY, &mut ledger)?;
            self.records.put(keys::key_ledger(lifetime), &ledger);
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

    /// Deletes at most `count` responses from before `period`, and subtracts them from `ledger`.
    fn delete_responses(
        &mut self,
        lifetime: KeyLifetime,
        period: u64,
        count: usize,
        ledger: &mut KeyLedger,
    ) -> Result<(), Fault> {
        if self.no_responses_before == Some((lifetime, period)) {
            return Ok(());
        }
        let range = idempotency::responses_before(&self.records, lifetime, period)?;
        let mut expired = Vec::new();
        let visit = |key: Vec<u8>, cached: CachedResponse, bytes: usize| {
            if cached.index >= ledger.counted_from {
                ledger.bytes = ledger.bytes.saturating_sub((key.len() + bytes) as u64);
            }
            expired.push(key);
            if expired.len() < count { Visit::More } else { Visit::Stop }
        };
        records::scan(&self.records, range, |key| Some(key.to_vec()), visit)?;
        match expired.last() {
            Some(last) => {
                self.records.put_bytes(keys::keyed_responses_begin(lifetime), key_after(last));
            }
            None => self.no_responses_before = Some((lifetime, period)),
        }
        expired.into_iter().for_each(|key| self.records.delete(key));
        Ok(())
    }
}
