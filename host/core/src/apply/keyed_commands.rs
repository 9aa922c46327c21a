//! Runs commands exactly once without a session, by storing their responses.
//!
//! Suppose that a client sends `book`, gets no answer, and repeats it through another node. Both copies have the same
//! idempotency key, or the same number in the client's *sequence* of commands. The first copy runs, and its response
//! is stored for a *lifetime* of five minutes or an hour. The repeat finds this response, and does not run.
//!
//! Time comes from the *key clock*, a count of minutes that the leader advances. If `book` runs at minute 100, its
//! response is stored under the *period* 100, which expires as a whole. The repeat searches all unexpired periods.
//! Each lifetime has a *ledger*, a record with the key clock and the total size of the responses.
//!
//! Old logs must still give the same data, so the code keeps the behaviour of lower feature levels (`self.level`):
//!
//! - Below `KEY_CLOCK`, no ledger is stored, and the time of the log entry serves as the clock.
//! - Below `SEQUENCES`, a period is as long as the lifetime. Those periods have their own range of the state. So each
//!   lifetime now has two such ranges, or *shelves*: one for the old, long periods, and one for those of a minute.

use quorate_protocol::v2::{KeyLifetime, SequencePosition};

use super::commands::{AllowedChange, Sender};
use super::module_calls::CompletedCall;
use super::repeats::Likeness;
use super::sequences::SequenceStep;
use super::{EarlyExit, EntryExecutor};
use crate::entry::KeyedCommandHeader;
use crate::idempotency::{
    self, KEPT_BYTES_MAX, KeyLedger, KeyPeriod, KeyShelf, LIFETIMES, STORED_BYTES_MAX,
};
use crate::records::{self, CachedResponse, KeyedResponse, Record};
use crate::result::{OperationResult, Refusal, Response, Shortage};
use crate::state::{Fault, KeyRange, Order, StateView as _, Visit, key_after};
use crate::{keys, levels};

/// Number of expired responses that a command deletes from each shelf of its lifetime.
///
/// A command adds at most two records, its response and the progress of its sequence. So a backlog shrinks.
const DELETED_PER_COMMAND: usize = 4;
/// Number of expired responses of each shelf that one operation `ExpireKeys` deletes.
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
    /// A numbered command, which has a `position` in a sequence, is identified by its number. If it also has an
    /// idempotency key (`has_key`), that key identifies it instead.
    fn of(command: &KeyedCommandHeader) -> Self {
        match command.position {
            Some(position) if !position.has_key => Self::at(position),
            _ => Self { lifetime: command.lifetime, id: command.key, number: None },
        }
    }

    fn at(position: SequencePosition) -> Self {
        Self {
            lifetime: KeyLifetime::Minutes,
            id: position.sequence,
            number: Some(position.number),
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

/// Users, who are not trusted, may fill only half of the space for responses. The rest is reserved for clients.
fn check_room(sender: Sender<'_>, ledger: &KeyLedger) -> Result<(), EarlyExit> {
    let is_user = matches!(sender, Sender::User(_));
    let bytes_max = if is_user { STORED_BYTES_MAX / 2 } else { STORED_BYTES_MAX };
    if ledger.bytes >= bytes_max {
        return Err(Shortage::Keys.into());
    }
    Ok(())
}

impl EntryExecutor<'_> {
    pub(super) fn user_command(
        &mut self,
        command: &KeyedCommandHeader,
        user: &str,
        payload: &[u8],
    ) -> Result<OperationResult, EarlyExit> {
        // An operation that needs a higher feature level than the cluster has is refused as `Superseded`.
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
    /// (`sequences.rs`). If a command with a `link` succeeds, it only advances its chain (`chains.rs`).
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
        let chain_step = command.link.map(|link| self.check_link(link)).transpose()?;
        let response_id = ResponseId::of(command);
        let ledger = self.key_ledger(response_id.lifetime)?;
        // A number above all earlier ones of its sequence cannot be a repeat, which saves the search.
        let is_known_new = sequence_step.as_ref().is_some_and(|step| step.is_known_new());
        if !is_known_new && let Some(first) = self.find_response(&response_id, &ledger)? {
            let likeness = match sender {
                Sender::Client | Sender::User(_) => {
                    self.compare_with_first(&first, command, payload)?
                }
                // The payload of a correction has facts that its first attempt changes.
                Sender::Operator if first.cached.payload_hash == command.fingerprint => {
                    Likeness::Same
                }
                Sender::Operator => Likeness::Unknown,
            };
            let cached = first.cached;
            // The command may have run outside this sequence, under the same idempotency key. So advance the sequence
            // even for a repeat, or its later commands would wait for this one.
            if let Some(step) = sequence_step {
                self.advance_sequence(step)?;
            }
            // Likewise, it may have succeeded outside its chain. `Void` is a success whose response was too large.
            if let Some(step) = chain_step
                && likeness == Likeness::Same
                && matches!(cached.response, Response::Success(_) | Response::Void)
            {
                self.advance_chain(step, cached.index)?;
            }
            return self.answer_repeat(likeness, cached);
        }
        if response_id.number.is_none() {
            if self.was_refused_as_paused(sequence_step.as_ref())? {
                return Ok(OperationResult::Paused);
            }
            if self.is_paused() {
                return self.refuse_as_paused(command, sender, sequence_step);
            }
        }
        // Refuse a numbered command if it may have run so long ago that its response has expired, or if it would run
        // after a later one.
        if let Some(step) = &sequence_step {
            step.check_not_late()?;
        }
        self.check_keyed_command(command, sender, payload, &ledger)?;
        let call = self.run_keyed_command(command, sender, payload)?;
        if let Some(step) = chain_step
            && matches!(call.response, Response::Success(_))
        {
            self.advance_chain(step, self.index)?;
        } else {
            let response = self.response_to_keep(&call.response);
            let cached =
                CachedResponse { payload_hash: command.fingerprint, index: self.index, response };
            let mut stored = KeyedResponse { cached, payload: None };
            // Only the process that has numbered a command repeats it, so its spelling stays the same.
            if response_id.number.is_none() && !matches!(sender, Sender::Operator) {
                stored.cached.payload_hash = self.hash_to_keep(command, payload);
                stored.payload = self.payload_to_keep(command, payload, &ledger);
            }
            self.store_response(&response_id, &stored, ledger)?;
        }
        if let Some(step) = sequence_step {
            self.advance_sequence(step)?;
        }
        self.commit_call(call.changes)?;
        Ok(OperationResult::Responded { index: self.index, response: call.response })
    }

    /// Refuses a paused command that has an idempotency key. The key stays unused, because its client wants to send it
    /// again after the pause. But a number is used up, so the refusal is stored under the number, for a repeat.
    fn refuse_as_paused(
        &mut self,
        command: &KeyedCommandHeader,
        sender: Sender<'_>,
        step: Option<SequenceStep>,
    ) -> Result<OperationResult, EarlyExit> {
        if let Some(step) = step {
            step.check_not_late()?;
            let id = ResponseId::at(step.position);
            let ledger = self.key_ledger(id.lifetime)?;
            check_room(sender, &ledger)?;
            let response = CompletedCall::paused().response;
            let cached =
                CachedResponse { payload_hash: command.fingerprint, index: self.index, response };
            self.store_response(&id, &KeyedResponse { cached, payload: None }, ledger)?;
            self.advance_sequence(step)?;
        }
        Ok(OperationResult::Paused)
    }

    fn was_refused_as_paused(&self, step: Option<&SequenceStep>) -> Result<bool, Fault> {
        let Some(step) = step else { return Ok(false) };
        if self.level < levels::PAUSES || step.has_new_number() {
            return Ok(false);
        }
        let id = ResponseId::at(step.position);
        let stored = self.find_response(&id, &self.key_ledger(id.lifetime)?)?;
        Ok(stored.is_some_and(|stored| stored.cached.response == CompletedCall::paused().response))
    }

    fn find_response(
        &self,
        response_id: &ResponseId,
        ledger: &KeyLedger,
    ) -> Result<Option<KeyedResponse>, Fault> {
        let state_key_in = |period| response_id.state_key_in(period);
        let found =
            self.find_record(response_id.lifetime, ledger, &response_id.id, state_key_in)?;
        Ok(found.map(|(_period, stored)| stored))
    }

    /// Stores a response in the current period, deletes a few expired ones, and records both in the ledger.
    fn store_response(
        &mut self,
        response_id: &ResponseId,
        stored: &KeyedResponse,
        mut ledger: KeyLedger,
    ) -> Result<(), Fault> {
        let lifetime = response_id.lifetime;
        let period = KeyPeriod::current(lifetime, ledger.minute, self.level);
        let state_key = response_id.state_key_in(period);
        let value = stored.to_bytes();
        ledger.bytes += (state_key.len() + value.len()) as u64;
        self.records.put_bytes(state_key, value);
        self.delete_expired(lifetime, DELETED_PER_COMMAND, &mut ledger)?;
        if self.level >= levels::KEY_CLOCK {
            self.records.put(keys::key_ledger(lifetime), &ledger);
        }
        Ok(())
    }

    /// Refuses a new command if its session or its module is gone, or if it would exceed a limit.
    fn check_keyed_command(
        &mut self,
        command: &KeyedCommandHeader,
        sender: Sender<'_>,
        payload: &[u8],
        ledger: &KeyLedger,
    ) -> Result<(), EarlyExit> {
        // Each existing session has a record of its progress.
        if let Some(session) = command.session
            && self.records.progress(session)?.is_none()
        {
            return Err(Refusal::NoSession.into());
        }
        self.check_module_takes(command, payload)?;
        check_room(sender, ledger)
    }

    /// Refuses a command whose payload the active module cannot get now.
    pub(super) fn check_module_takes(
        &self,
        command: &KeyedCommandHeader,
        payload: &[u8],
    ) -> Result<(), Refusal> {
        // The payload is encoded for one module, which must be the active one. During a migration, leave the refusal to
        // `check_payload`, whose `Migrating` tells the client to try again later.
        let is_for_active_module =
            self.active.as_ref().is_some_and(|active| active.hash == command.module);
        if !self.is_migrating() && !is_for_active_module {
            return Err(Refusal::Superseded);
        }
        self.check_payload(payload.len())?;
        self.check_budget()
    }

    fn run_keyed_command(
        &mut self,
        KeyedCommandHeader { session, client, .. }: &KeyedCommandHeader,
        sender: Sender<'_>,
        payload: &[u8],
    ) -> Result<CompletedCall, EarlyExit> {
        // If the disks are nearly full, the command must shrink the module's data, because its response takes space.
        // Lower levels only forbid the data to grow.
        let must_shrink = self.level >= levels::KEY_CLOCK;
        let allowed = if must_shrink { AllowedChange::Smaller } else { AllowedChange::NotLarger };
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
        let current = KeyPeriod::current(lifetime, ledger.minute, self.level);
        if let Some(record) = self.records.read(&state_key_in(current))? {
            return Ok(Some((current, record)));
        }
        for period in self.past_periods_to_search(lifetime, ledger.minute, id)? {
            if let Some(record) = self.records.read(&state_key_in(period))? {
                return Ok(Some((period, record)));
            }
        }
        Ok(None)
    }

    /// Returns the valid past periods that may have a record of `id`. Bloom filters, if the node has them, rule out
    /// most periods. They never change the result of a search.
    fn past_periods_to_search(
        &self,
        lifetime: KeyLifetime,
        minute: u64,
        id: &[u8; 16],
    ) -> Result<Vec<KeyPeriod>, Fault> {
        let level = self.level;
        match self.base.key_filters() {
            Some(filters) if level >= levels::SEQUENCES => {
                filters.periods_of(self.base, id, lifetime, minute, level)
            }
            _ => Ok(KeyPeriod::past(lifetime, minute, level).collect()),
        }
    }

    /// Answers a repeated command with its stored response. Refuses a different command with the same idempotency key,
    /// and a repeat whose response was too large to keep.
    fn answer_repeat(
        &mut self,
        likeness: Likeness,
        cached: CachedResponse,
    ) -> Result<OperationResult, EarlyExit> {
        match likeness {
            Likeness::Different => Ok(OperationResult::KeyUsed { index: cached.index }),
            Likeness::Unknown => Err(Refusal::Conflict.into()),
            Likeness::Same if cached.response == Response::Void => Err(Refusal::Evicted.into()),
            Likeness::Same => self.answer_from_cache(cached),
        }
    }

    /// Returns the response to store. One that is too large becomes [`Response::Void`], which tells a repeat that the
    /// command took effect. A command with an application error took no effect, so the error is kept instead, with a
    /// truncated payload.
    fn response_to_keep(&self, response: &Response) -> Response {
        let excess = response.bytes().saturating_sub(KEPT_BYTES_MAX) as usize;
        if excess == 0 {
            return response.clone();
        }
        match response {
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

    /// Starts the key clock. Lower levels have used the replicated time instead, so the clock starts at that time, and
    /// their responses stay valid.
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
            let oldest_period = shelf.oldest(ledger.minute, self.level);
            // All records before this period have expired. Skip the scan if an earlier one in this entry found none.
            if self.no_records_before.contains(&oldest_period) {
                continue;
            }
            let range = oldest_period.records_before(&self.records)?;
            let last_deleted = self.delete_records(*shelf, range, count, ledger)?;
            match last_deleted {
                // The next scan begins after the deleted records, so that it does not walk over their tombstones.
                Some(last) => {
                    self.records.put_bytes(keys::keyed_responses_begin(*shelf), key_after(&last));
                }
                None => self.no_records_before.push(oldest_period),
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
            // Subtract only what was added. The ledger began at the log index `counted_from`, with the level
            // `KEY_CLOCK`. Periods of a minute came later, so only the other shelf can have responses from before.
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
