//! The copy of the state on which a module is tried, and the activation of the module there. Both bypass the log.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use quorate_core::apply::{EntryResult, Skip, apply_skipping};
use quorate_core::entry::{Entry, Operation};
use quorate_core::key::Key;
use quorate_core::module::{ModuleHash, Modules};
use quorate_core::records::{ModuleRecord, NotActivated, Record as _, StateMeta};
use quorate_core::result::OperationResult;
use quorate_core::state::{Fault, StateView, Value};
use quorate_core::{keys, query, stored_modules};
use quorate_layout::key::collection_in;
use quorate_layout::names::RESERVED_PREFIX;

use crate::description::Collection;
use crate::late_rows::LateWrites;

/// Index of the activation and the queries of a trial. No entry of the log has it, and it is exact in JavaScript.
pub const TRIAL_INDEX: u64 = 1 << 52;

/// A copy of the state that a trial may change.
pub trait TrialState {
    fn view(&self) -> Arc<dyn StateView>;

    /// `None` deletes a key.
    fn write(&self, writes: impl IntoIterator<Item = (impl Into<Key>, Option<Value>)>);

    /// Lets a large copy move its writes out of the memory. The check calls this between its steps.
    fn make_room(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Writes a module's code directly. An upload by operations could exceed the limit on stored modules, which does
    /// not matter here.
    fn store_module(&self, hash: ModuleHash, code: &[u8]) {
        let chunks = stored_modules::chunks(code);
        let total = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
        // The record says that all chunks of the code are present.
        let record = ModuleRecord { total, present: total, bytes: code.len() as u64 };
        self.write([(keys::module(hash), Some(record.to_bytes().into()))]);
        let numbered_chunks = (0..).zip(chunks);
        self.write(
            numbered_chunks
                .map(|(number, chunk)| (keys::module_chunk(hash, number), Some(chunk.into()))),
        );
    }

    /// Applies an entry, and stores its writes. The returned result no longer has them. `skips` are the operations
    /// that the cluster did not run, on an operator's order.
    fn apply(
        &self,
        modules: &dyn Modules,
        index: u64,
        entry: &Entry,
        skips: &[Skip],
    ) -> Result<EntryResult, Fault> {
        let mut applied =
            apply_skipping(&self.view(), modules, index, &entry.encode(), skips, None)?;
        self.write(std::mem::take(&mut applied.writes));
        Ok(applied)
    }

    /// Changes the state's own record, which has the replicated time, for example.
    fn change_meta(&self, change: impl FnOnce(&mut StateMeta)) -> Result<(), Fault> {
        let mut meta = query::meta(&*self.view())?;
        change(&mut meta);
        self.write([(keys::META.to_vec(), Some(meta.to_bytes().into()))]);
        Ok(())
    }
}

/// The data and the timers that an activation has written, without the libraries' own records.
#[derive(Debug, Clone, Default)]
pub struct WrittenCollections {
    /// The names of the collections and indexes.
    names: BTreeSet<Vec<u8>>,
    has_timers: bool,
    /// The hashes of the written keys.
    keys: HashSet<u64>,
}

impl WrittenCollections {
    /// In a module without collections, each key may look like a name. With this many, all names count as written.
    const NAMES_MAX: usize = 10_000;

    pub(crate) fn add(&mut self, state_key: &[u8]) {
        // The libraries' own timers have an empty name.
        let timers = keys::module_key_of_timer(state_key).map(collection_in);
        if timers.is_some_and(|name| !name.is_empty()) {
            self.has_timers = true;
            self.keys.insert(hash_of(state_key));
        }
        let Some(name) = keys::module_key_of(state_key).map(collection_in) else { return };
        if name.starts_with(RESERVED_PREFIX.as_bytes()) {
            return;
        }
        self.keys.insert(hash_of(state_key));
        if self.names.len() < Self::NAMES_MAX && !self.names.contains(name) {
            self.names.insert(name.to_vec());
        }
    }

    /// Updates the keys, as if the activation had run on the data that a check of later writes has seen.
    pub fn advance(&mut self, late: &LateWrites) {
        for key in &late.earlier.keys {
            self.keys.remove(key);
        }
        self.keys.extend(&late.newest.keys);
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.len() == Self::NAMES_MAX || self.names.contains(name.as_bytes())
    }

    /// Like [`Self::contains`], but also true for the libraries' own records, which are not tracked.
    pub(crate) fn may_contain(&self, name: &str) -> bool {
        self.contains(name) || name.starts_with(RESERVED_PREFIX)
    }

    /// Like [`Self::contains`]. For a kind of timers, returns true if any timer was set or cancelled.
    pub(crate) fn has_rows_of(&self, collection: &Collection) -> bool {
        if collection.is_timers() { self.has_timers } else { self.contains(&collection.name) }
    }

    pub(crate) fn has_key(&self, state_key: &[u8]) -> bool {
        self.keys.contains(&hash_of(state_key))
    }

    /// Timers do not count.
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }
}

fn hash_of(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// Activates a module in a copy, one [step](Activation::step) at a time. The caller may wait or stop between steps.
///
/// The first step applies the activating operation. Each further step continues the migration, or undoes it after
/// a `failure`. Once no step follows, the module is active unless `failure` or `is_refused` is set.
#[derive(Debug)]
pub struct Activation<'a, S> {
    state: &'a S,
    /// The operation of the next step.
    next: Operation,
    /// The replicated time before the first step.
    time_us: u64,
    /// Number of steps so far.
    pub steps: u32,
    /// Fuel that these steps have used: about one unit for each WebAssembly instruction.
    pub fuel: u64,
    /// The fuel of the costliest step.
    pub step_fuel: u64,
    pub written: WrittenCollections,
    pub failure: Option<NotActivated>,
    /// The activation could not begin, because a migration to a different module is in progress.
    pub is_refused: bool,
}

impl<'a, S: TrialState> Activation<'a, S> {
    pub fn new(state: &'a S, operation: Operation) -> Result<Self, Fault> {
        let time_us = query::meta(&*state.view())?.time_us;
        Ok(Self {
            state,
            next: operation,
            time_us,
            steps: 0,
            fuel: 0,
            step_fuel: 0,
            written: WrittenCollections::default(),
            failure: None,
            is_refused: false,
        })
    }

    /// Runs one step. Returns true if another step follows. `seed` is for the module's random numbers.
    pub fn step(&mut self, modules: &dyn Modules, seed: [u8; 16]) -> Result<bool, Fault> {
        // The replicated clock never goes back. An entry with the time 0 advances it by only a microsecond.
        let entry = Entry { time_us: 0, seed, operations: vec![self.next.clone()] };
        let mut applied =
            apply_skipping(&self.state.view(), modules, TRIAL_INDEX, &entry.encode(), &[], None)?;
        applied.writes.keys().for_each(|key| self.written.add(key));
        self.state.write(applied.writes);
        self.steps += 1;
        self.fuel += applied.stats.fuel;
        self.step_fuel = self.step_fuel.max(applied.stats.fuel);
        match applied.results.pop() {
            Some(OperationResult::NotActivated(why)) => self.failure = Some(why),
            Some(OperationResult::Refused(_)) if self.steps == 1 => self.is_refused = true,
            _ => {}
        }
        // After a refusal, `migration_step` belongs to the other module's migration, which must not continue here.
        if !self.is_refused
            && let Some(number) = applied.migration_step
        {
            self.next = Operation::MigrationStep { number };
            return Ok(true);
        }
        // Each step has advanced the clock of the copy, but not that of the original. Set it back, so that the old
        // module on the original and the new module on the copy see the same time in the commands that follow.
        self.state.change_meta(|meta| meta.time_us = self.time_us)?;
        Ok(false)
    }
}
