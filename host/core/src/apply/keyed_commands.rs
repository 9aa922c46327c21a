//! Exactly-once execution of commands with an idempotency key, or with a number in a sequence. They need no session,
//! so a client can repeat them through any node. [`crate::idempotency`] explains how long their responses stay.
//!
//! - The *lifetime* of a response is five minutes, or an hour.
//! - A response is stored under the *period* of time in which its command ran, and expires with that period.
//! - Periods follow the *key clock*, which counts the minutes that leaders report.
//! - A *shelf* holds the periods of one lifetime and one length. A period is a minute long, or at lower core levels as
//!   long as the lifetime.
//! - The *ledger* of a lifetime has its key clock, and the total size of its stored responses.
//! - The *progress* of a sequence says which of its numbers may run next. It is stored and expires like a response.

use quorate_protocol::v2::KeyLifetime;

use super::commands::{AllowedChange, Sender};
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

/// Number of expired responses of each shelf that a command deletes. A command adds at most two records, its response
/// and the progress of its sequence. So a backlog of expired ones shrinks.
const DELETED_PER_COMMAND: usize = 4;
/// Number of expired responses of each shelf that `ExpireKeys`, the operation that advances the key clock, deletes.
const DELETED_PER_EXPIRY: usize = 1024;

/// Identifies the stored response of a command: by its idempotency key, or else by its sequence and its number.
struct ResponseId {
    lifetime: KeyLifetime,
    /// The idempotency key, or the id of the sequence.
    id: [u8; 16],
    /// `None` for an idempotency key.
    number: Option<u64>,
}

impl ResponseId {
    /// A command with a `position` in a sequence is identified by its number, unless `has_key` says that its
    /// idempotency key counts instead.
    fn of(command: &KeyedCommandHeader) -> Self {
        match command.position {
            Some(position) if !position.has_key => Self {
                lifetime: KeyLifetime::Minutes,
                id: position.sequence,
                number: Some(position.number),
            },
            _ => Self { lifetime: command.lifetime, id: command.key, number: None },
        }
    }

    /// Returns the key under which the response is stored if its command ran in `period`.
    fn state_key_in(&self, period: KeyPeriod) -> Vec<u8> {
        match self.number {
            Some(number) => keys::in_sequence(period, &self.id, number),
            None => keys::keyed_response(period, &self.id),
        }
    }
}

impl EntryExecutor<'_> {
    pub(super) fn user_command(
        &mut self,
        command: &KeyedCommandHeader,
        user: &str,
        payload: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        // `Superseded` is also the refusal of an operation for which the cluster's core level is too low.
        if self.level < levels::USERS {
            return Err(Refusal::Superseded.into());
        }
        self.keyed_command(command, Sender::User(user), payload)
    }

    pub(super) fn operator_command(
        &mut self,
        command: &KeyedCommandHeader,
        payload: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        if self.level < levels::CORRECTIONS {
            return Err(Refusal::Superseded.into());
        }
        self.keyed_command(command, Sender::Operator, payload)
    }

    /// Answers a repeat with its stored response. Otherwise runs the command, stores the response, and deletes a few
    /// expired ones. A command with a `position` has a number in a sequence, and also advances that sequence
    /// (`sequences.rs`).
    pub(super) fn keyed_command(
        &mut self,
        command: &KeyedCommandHeader,
        sender: Sender<'_>,
        payload: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        let sequence_step = match command.position {
            Some(position) => Some(self.check_position(position)?),
            None => None,
        };
        let response_id = ResponseId::of(command);
        let ledger = self.key_ledger(response_id.lifetime)?;
        // A number above all earlier ones of its sequence cannot be a repeat, which saves the search.
        let is_known_new = sequence_step.as_ref().is_some_and(|step| step.is_known_new());
        if !is_known_new && let Some(cached) = self.find_response(&response_id, &ledger)? {
            // The command may have run outside this sequence, under the same idempotency key. So advance the sequence
            // even for a repeat, or its later commands would wait for this one.
            if let Some(step) = sequence_step {
                self.advance_sequence(step)?;
            }
            return self.answer_repeat(command, cached);
        }
        if let Some(step) = &sequence_step {
            step.check_not_late()?;
        }
        let call = self.run_keyed_command(command, sender, payload, &ledger)?;
        let response = self.response_to_keep(&call.response);
        let cached =
            CachedResponse { payload_hash: command.fingerprint, index: self.index, response };
        self.store_response(&response_id, &cached, ledger)?;
        if let Some(step) = sequence_step {
            self.advance_sequence(step)?;
        }
        self.commit_call(call.changes)?;
        Ok(OperationResult::Responded { index: self.index, response: call.response })
    }

    fn find_response(
        &self,
        response_id: &ResponseId,
        ledger: &KeyLedger,
    ) -> Result<Option<CachedResponse>, Fault> {
        let state_key_in = |period| response_id.state_key_in(period);
        let found =
            self.find_record(response_id.lifetime, ledger, &response_id.id, state_key_in)?;
        Ok(found.map(|(_period, cached)| cached))
    }

    /// Stores a response in the current period, deletes a few expired ones, and records both in the ledger.
    fn store_response(
        &mut self,
        response_id: &ResponseId,
        cached: &CachedResponse,
        mut ledger: KeyLedger,
    ) -> Result<(), Fault> {
        let lifetime = response_id.lifetime;
        let period = KeyPeriod::current(lifetime, ledger.minute, self.level);
        let state_key = response_id.state_key_in(period);
        let value = cached.to_bytes();
        ledger.bytes += (state_key.len() + value.len()) as u64;
        self.records.put_bytes(state_key, value);
        self.delete_expired(lifetime, DELETED_PER_COMMAND, &mut ledger)?;
        if self.level >= levels::KEY_CLOCK {
            self.records.put(keys::key_ledger(lifetime), &ledger);
        }
        Ok(())
    }

    /// Checks and runs a command that has no response yet.
    fn run_keyed_command(
        &mut self,
        KeyedCommandHeader { module, session, client, .. }: &KeyedCommandHeader,
        sender: Sender<'_>,
        payload: &[u8],
        ledger: &KeyLedger,
    ) -> Result<CompletedCall, EarlyExit> {
        if let Some(session) = session
            && self.records.progress(*session)?.is_none()
        {
            return Err(Refusal::NoSession.into());
        }
        // The payload is encoded for one module, which must be the active one. During a migration, leave the refusal to
        // `check_payload`, whose `Migrating` tells the client to try again later.
        let is_for_active_module =
            self.active.as_ref().is_some_and(|active| active.hash == *module);
        if !self.is_migrating() && !is_for_active_module {
            return Err(Refusal::Superseded.into());
        }
        self.check_payload(payload.len())?;
        self.check_budget()?;
        // Users, who are not trusted, may fill only half of the space for responses. The rest is reserved for clients.
        let is_user = matches!(sender, Sender::User(_));
        let bytes_max = if is_user { STORED_BYTES_MAX / 2 } else { STORED_BYTES_MAX };
        if ledger.bytes >= bytes_max {
            return Err(Shortage::Keys.into());
        }
        // Storing the response takes space. So on a full disk, only a command that shrinks the data may run. Levels
        // without a key clock do not have this rule.
        let has_key_clock = self.level >= levels::KEY_CLOCK;
        let allowed = if has_key_clock { AllowedChange::Smaller } else { AllowedChange::NotLarger };
        // The module can ask for the name of the client during this call. An empty name means that there is none.
        self.module.context.set_client(Some(client.clone()).filter(|client| !client.is_empty()));
        let call = self.run_command(*session, sender, payload, allowed);
        self.module.context.set_client(None);
        call
    }

    /// Returns the ledger of a lifetime. Levels without a key clock store none, and use the replicated time instead.
    pub(super) fn key_ledger(&self, lifetime: KeyLifetime) -> Result<KeyLedger, Fault> {
        if self.level >= levels::KEY_CLOCK {
            return KeyLedger::read(&self.records, lifetime);
        }
        Ok(KeyLedger { minute: idempotency::minute(self.meta.time_us), ..KeyLedger::default() })
    }

    /// Searches the valid periods for a record, and returns it with its period. `id` is an idempotency key, or the id
    /// of a sequence. `state_key_in` returns the key under which the record would be stored in a given period.
    pub(super) fn find_record<R: Record>(
        &self,
        lifetime: KeyLifetime,
        ledger: &KeyLedger,
        id: &[u8; 16],
        state_key_in: impl Fn(KeyPeriod) -> Vec<u8>,
    ) -> Result<Option<(KeyPeriod, R)>, Fault> {
        let minute = ledger.minute;
        let level = self.level;
        let read = |period: KeyPeriod| -> Result<Option<(KeyPeriod, R)>, Fault> {
            let record: Option<R> = self.records.read(&state_key_in(period))?;
            Ok(record.map(|record| (period, record)))
        };
        if let found @ Some(_) = read(KeyPeriod::current(lifetime, minute, level))? {
            return Ok(found);
        }
        // Bloom filters, if the node has them, rule out most past periods. They never change the result.
        let periods = match self.base.key_filters() {
            Some(filters) if level >= levels::SEQUENCES => {
                filters.periods_of(self.base, id, lifetime, minute, level)?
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

    /// Answers a repeated command with its stored response. Refuses a different command with the same idempotency key,
    /// and a repeat whose response was too large to keep.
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

    /// Returns the response to store. One that is too large becomes [`Response::Void`], which tells a repeat that the
    /// command took effect. A command with an application error took no effect, so the error is kept instead, with a
    /// truncated payload.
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

    /// Advances the key clock by `minutes`. Deletes expired responses, and the filters of their periods.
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
            // An earlier scan in this entry may have found that nothing is left to delete.
            if self.no_records_before.contains(&oldest) {
                continue;
            }
            let range = oldest.records_before(&self.records)?;
            match self.delete_records(*shelf, range, count, ledger)? {
                // The next scan begins after the deleted records, so that it does not walk over their tombstones.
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
            // The ledger does not count responses from before the key clock started. Shelves with periods of a minute
            // came with a later level, so all their records count.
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
