//! Checks that the records of a state fit together: counters, reference counts, indexes and leftovers.
//!
//! Equal hashes show only that all nodes agree, which they also do if all make the same mistake. So the tests of this
//! crate, the simulation of nodes and the simulator for modules call [`validate`]. A node does not, because the check
//! reads all records. [`crate::keys`] describes their layout.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use crate::codec::Record;
use crate::context::MODULE_DATA;
use crate::idempotency::{KeyLedger, KeyShelf, LIFETIMES};
use crate::module_input::tag;
use crate::records::{CachedResponse, DeferredEvent, Migration, ModuleRecord};
use crate::split::{Role, Split};
use crate::state::{Fault, Order, StateView, Value, Visit};
use crate::{keys, levels};

mod sessions;

/// The reason why [`validate`] has not accepted a state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidState {
    /// `detail` names the record, and the values that differ.
    #[error("{rule}, but {detail}")]
    BrokenRule { rule: &'static str, detail: String },
    /// A failed read says nothing about the records.
    #[error(transparent)]
    Unreadable(#[from] Fault),
}

type Checked<T = ()> = Result<T, InvalidState>;

/// Checks all records of `state`, at any core level. The time that this takes does not depend on the module's data.
///
/// # Errors
/// The first rule that a record breaks.
pub fn validate(state: &dyn StateView) -> Result<(), InvalidState> {
    Records::read(state)?.validate()
}

/// Calls [`validate`] as often as a constant cost for each log entry allows. A state with few records is checked after
/// each entry, and a larger state less often.
#[derive(Debug, Clone, Copy, Default)]
pub struct PacedValidation {
    due_index: u64,
}

impl PacedValidation {
    /// The number of records that are checked for each entry, on average.
    const RECORDS_PER_ENTRY: u64 = 16;

    /// Checks the state after the entry `index`, if a check is due. The first call always checks.
    ///
    /// # Errors
    /// As [`validate`].
    pub fn after_entry(&mut self, state: &dyn StateView, index: u64) -> Result<(), InvalidState> {
        if index < self.due_index {
            return Ok(());
        }
        let records = Records::read(state)?;
        self.due_index = index + records.0.len() as u64 / Self::RECORDS_PER_ENTRY;
        records.validate()
    }
}

/// The prefixes of a split's working records.
const OF_SPLIT: [u8; 6] = [
    keys::SPLIT_DESCRIPTION[0],
    keys::PARCEL[0],
    keys::STAYING,
    keys::CHANGED_KEY,
    keys::SENT_TIMER,
    keys::FOLLOWED_ROW,
];

/// The records of a state, ordered by key. Of a range that grows with the module's data, only the first is here.
struct Records(Vec<(Vec<u8>, Value)>);

impl Records {
    fn read(state: &dyn StateView) -> Result<Self, Fault> {
        let mut records = Vec::new();
        let mut next_start = Some(Vec::new());
        while let Some(start) = next_start.take() {
            state.scan(&start, None, Order::Ascending, &mut |key, value| {
                records.push((key.to_vec(), value.clone()));
                match key.first().copied() {
                    Some(
                        prefix @ (MODULE_DATA | keys::UNDO | keys::STAYING..=keys::FOLLOWED_ROW),
                    ) => {
                        next_start = Some(vec![prefix + 1]);
                        Visit::Stop
                    }
                    _ => Visit::More,
                }
            })?;
        }
        Ok(Self(records))
    }

    /// Returns the records whose keys begin with `prefix`.
    fn under(&self, prefix: &[u8]) -> &[(Vec<u8>, Value)] {
        let rest = &self.0[self.0.partition_point(|(key, _)| **key < *prefix)..];
        &rest[..rest.partition_point(|(key, _)| key.starts_with(prefix))]
    }

    fn value(&self, key: &[u8]) -> Option<&Value> {
        self.under(key).first().filter(|(first, _)| first == key).map(|(_, value)| value)
    }

    fn get<R: Record>(&self, key: &[u8]) -> Checked<Option<R>> {
        self.value(key).map(|value| decode(key, value)).transpose()
    }

    /// Fails if a key begins with `prefix`.
    fn require_none(&self, prefix: &[u8], rule: &'static str) -> Checked {
        self.under(prefix).first().map_or(Ok(()), |(key, _)| Err(broken(rule, key, "exists")))
    }

    fn validate(&self) -> Checked {
        self.check_prefixes()?;
        self.check_sessions()?;
        self.check_payloads()?;
        let split: Option<Split> = self.get(keys::SPLIT)?;
        // The target of a split gets and deletes these records over several entries.
        if split.as_ref().is_none_or(|split| split.role == Role::Source) {
            self.check_key_ledgers()?;
            self.check_timers()?;
        }
        if split.is_none() {
            for prefix in OF_SPLIT {
                self.require_none(&[prefix], "a split that has ended leaves no working records")?;
            }
        }
        self.check_modules()?;
        self.check_migration()
    }

    fn check_prefixes(&self) -> Checked {
        match self.0.iter().find(|(key, _)| !keys::has_known_prefix(key)) {
            Some((key, _)) => Err(broken("each key has a known prefix", key, "exists")),
            None => Ok(()),
        }
    }

    fn check_key_ledgers(&self) -> Checked {
        for lifetime in LIFETIMES {
            let ledger_key = keys::key_ledger(lifetime);
            // A cluster below the level `KEY_CLOCK` has no ledger, and counts no response.
            let counts_nothing = KeyLedger { counted_from: u64::MAX, ..KeyLedger::default() };
            let ledger = self.get(&ledger_key)?.unwrap_or(counts_nothing);
            let mut bytes = 0;
            for &shelf in KeyShelf::all(lifetime, levels::NEWEST) {
                for (key, value) in self.under(&[keys::KEYED_RESPONSE, shelf as u8]) {
                    if shelf.is_by_minute()
                        || decode::<CachedResponse>(key, value)?.index >= ledger.counted_from
                    {
                        bytes += (key.len() + value.len()) as u64;
                    }
                }
            }
            let rule = "a ledger counts the bytes of its responses";
            require_equal(rule, &ledger_key, ledger.bytes, bytes)?;
        }
        Ok(())
    }

    fn check_timers(&self) -> Checked {
        let mut by_due = BTreeMap::new();
        for (key, timer) in self.under(&[keys::TIMER]) {
            // The record of a timer differs between levels, but always begins with the due time.
            let due_us = decode(key, timer.get(..8).unwrap_or(timer))?;
            by_due.insert(keys::timer_by_due(due_us, &key[1..]), Vec::new());
        }
        self.require_exactly(keys::TIMER_BY_DUE, by_due, "both indexes have the same timers")
    }

    fn check_modules(&self) -> Checked {
        let mut known = BTreeSet::new();
        for (key, value) in self.under(&[keys::MODULE]) {
            let module: ModuleRecord = decode(key, value)?;
            let chunks = self.under(&with_prefix(keys::MODULE_CHUNK, key));
            let bytes: usize = chunks.iter().map(|(_, chunk)| chunk.len()).sum();
            require_equal(
                "a module counts its chunks",
                key,
                module.present as usize,
                chunks.len(),
            )?;
            let rule = "a module counts the bytes of its chunks";
            require_equal(rule, key, module.bytes, bytes as u64)?;
            known.extend(chunks.iter().map(|(key, _)| key));
        }
        match self.under(&[keys::MODULE_CHUNK]).iter().find(|(key, _)| !known.contains(key)) {
            Some((key, _)) => Err(broken("each chunk belongs to a module", key, "has none")),
            None => Ok(()),
        }
    }

    fn check_migration(&self) -> Checked {
        const RULE: &str = "each record of a migration ends with the phase that needs it";
        let migration: Option<Migration> = self.get(keys::MIGRATION)?;
        if migration.is_none() {
            self.require_none(&[keys::UNDO], RULE)?;
            self.require_none(keys::MIGRATION_DESCRIPTION, RULE)?;
        }
        if !migration.as_ref().is_some_and(Migration::holds_events) {
            self.require_none(&[keys::DEFERRED_EVENT], RULE)?;
            self.require_none(keys::MIGRATION_ARGUMENT, RULE)?;
            self.require_none(keys::FILLED_COLLECTIONS, RULE)?;
        }
        if migration.is_none_or(|migration| !migration.is_undecided()) {
            self.require_none(keys::MIGRATION_INVARIANTS, RULE)?;
            self.require_none(keys::MIGRATION_EFFECTS, RULE)?;
        }
        let mut pointers = BTreeMap::new();
        for (key, value) in self.under(&[keys::DEFERRED_EVENT]) {
            let event: DeferredEvent = decode(key, value)?;
            if event.tag == tag::REQUEST_ACKNOWLEDGED {
                pointers.insert(keys::deferred_acknowledgement(event.session), key.clone());
            }
        }
        let rule = "a session points to its deferred acknowledgement";
        self.require_exactly(keys::DEFERRED_ACKNOWLEDGEMENT, pointers, rule)
    }

    /// Fails unless the records with this prefix are those in `expected`.
    fn require_exactly(
        &self,
        prefix: u8,
        mut expected: BTreeMap<Vec<u8>, Vec<u8>>,
        rule: &'static str,
    ) -> Checked {
        for (key, value) in self.under(&[prefix]) {
            let expected = expected.remove(key).ok_or_else(|| broken(rule, key, "is left over"))?;
            require_equal(rule, key, &value[..], &expected[..])?;
        }
        expected.keys().next().map_or(Ok(()), |key| Err(broken(rule, key, "is missing")))
    }
}

/// Returns `key` with another prefix.
fn with_prefix(prefix: u8, key: &[u8]) -> Vec<u8> {
    [&[prefix], &key[1..]].concat()
}

fn decode<R: Record>(key: &[u8], value: &[u8]) -> Checked<R> {
    R::from_bytes(value).map_err(|error| undecodable(key, &error))
}

fn undecodable(key: &[u8], error: &dyn std::error::Error) -> InvalidState {
    broken("each record can be decoded", key, &format!("is damaged: {error}"))
}

fn require_equal<T: PartialEq + Debug>(
    rule: &'static str,
    key: &[u8],
    stored: T,
    expected: T,
) -> Checked {
    if stored == expected {
        return Ok(());
    }
    Err(broken(rule, key, &format!("has {stored:?} instead of {expected:?}")))
}

fn broken(rule: &'static str, key: &[u8], finding: &str) -> InvalidState {
    let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    InvalidState::BrokenRule { rule, detail: format!("the record {key} {finding}") }
}
