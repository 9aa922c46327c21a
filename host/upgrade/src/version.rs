//! Asks one version of a module how it reads stored data. Before a deployment, the answers of the old and the new
//! version are compared. `description.rs` specifies the questions and answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::context::{Access, CallContext, Effect};
use quorate_core::data_check::DataCheck;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleHash, ModuleLimits, ModuleReturn, Modules, Trap};
use quorate_core::module_input::{CallHeader, tag};
use quorate_core::overlay::Writes;
use quorate_core::state::{Fault, StateView};
use quorate_core::step::StepKind;
use quorate_core::{keys, query};

use crate::description::{Collection, Description};
use crate::entries::Entry;
use crate::trial::TRIAL_INDEX;

// The tags of the questions.
const DESCRIBE_TYPES: u8 = 16;
pub(crate) const REWRITE_VALUES: u8 = 17;
const SHOW_KEY: u8 = 18;

/// In a response, this length stands for a value that the module cannot read.
const UNREADABLE: u32 = u32::MAX;
/// The fuel for a call with several rows, enough for about a second. If that is too little, the batch is divided.
const BATCH_FUEL: u64 = 1_000_000_000;
/// A single row gets this many times the fuel of a batch or of a command, so any row that a command could write passes.
const ROW_FUEL_FACTOR: u64 = 4;
/// A value may be larger than the cluster's limit for a response.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 8 << 20;

/// The fuel for a call.
#[derive(Clone, Copy)]
pub(crate) enum Fuel {
    /// Plenty for this number of rows.
    ForRows(usize),
    /// Like `ForRows`, but at most the fuel of a command.
    OfCommand { rows: usize },
}

/// A loaded module, and its description of the collections and types that it stores.
pub(crate) struct Version<'a> {
    modules: &'a dyn Modules,
    pub(crate) hash: ModuleHash,
    limits: ModuleLimits,
    /// The replicated time.
    time_us: u64,
    /// False for a module of release 0.1.2 or earlier, and for one that uses neither the Rust nor the TypeScript
    /// library. `description` is then empty, until `undescribed.rs` adds guessed collections to it.
    pub(crate) is_described: bool,
    pub(crate) description: Description,
}

/// The result of [`Version::call_writing`].
pub(crate) struct WritingCall {
    pub(crate) outcome: Result<ModuleReturn, Trap>,
    /// These have keys of the state.
    pub(crate) writes: Writes,
    pub(crate) effects: Vec<Effect>,
}

/// A key as a module decodes it.
pub(crate) struct ShownKey {
    /// For example `(string, u32)`.
    pub(crate) types: String,
    /// For example `("ann", 12)`.
    pub(crate) text: String,
}

/// Values that a module has decoded and encoded again, in the order of the request.
#[derive(Default)]
pub(crate) struct Rewritten(Vec<Option<Vec<u8>>>);

impl Rewritten {
    /// Parses a response with `count` values. Returns `None` if it is too short.
    pub(crate) fn parse(response: &[u8], count: usize) -> Option<Self> {
        let mut values = Vec::with_capacity(count);
        let mut rest = response;
        for _ in 0..count {
            let (length, after_length) = rest.split_first_chunk()?;
            let length = u32::from_le_bytes(*length);
            if length == UNREADABLE {
                values.push(None);
                rest = after_length;
            } else {
                let (value, after_value) = after_length.split_at_checked(length as usize)?;
                values.push(Some(value.to_vec()));
                rest = after_value;
            }
        }
        Some(Self(values))
    }

    /// Returns `None` if the module could not read this value.
    pub(crate) fn get(&self, index: usize) -> Option<&[u8]> {
        self.0.get(index)?.as_deref()
    }
}

/// One side of a comparison of rows: a module, and one of its collections.
#[derive(Clone, Copy)]
pub(crate) struct Side<'a> {
    pub(crate) module: &'a Version<'a>,
    pub(crate) collection: &'a Collection,
}

impl Side<'_> {
    /// Like [`Version::rewrite`]. If the module fails, the result has no values.
    pub(crate) fn rewrite<'v>(
        self,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Rewritten, Fault> {
        Ok(self.module.rewrite(self.collection, values)?.unwrap_or_default())
    }

    /// Like [`Version::rewrite`], for one value. Returns `None` if the module fails, or cannot read the value.
    pub(crate) fn rewrite_one(self, value: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(self.rewrite([value].into_iter())?.0.pop().flatten())
    }
}

/// Returns the body of a call that rewrites `values` of the collection at `position` in the module's description.
pub(crate) fn rewrite_body(position: u32, values: &[&[u8]]) -> Vec<u8> {
    let mut body = position.to_le_bytes().to_vec();
    for value in values {
        // A value has at most 8 MiB.
        body.extend_from_slice(&(value.len() as u32).to_le_bytes());
        body.extend_from_slice(value);
    }
    body
}

/// Divides a batch that has trapped. With eight parts instead of two, fewer calls trap again.
pub(crate) fn smaller_batches<T>(batch: &[T]) -> impl Iterator<Item = &[T]> {
    batch.chunks(batch.len().div_ceil(8))
}

impl<'a> Version<'a> {
    /// Loads the module from `state` if necessary, and asks for its description.
    pub(crate) fn load(
        state: &dyn StateView,
        modules: &'a dyn Modules,
        hash: ModuleHash,
    ) -> Result<Self, Fault> {
        if !modules.is_loaded(hash) {
            query::load_module(state, modules, hash)?;
        }
        let limits =
            ModuleLimits { response_bytes_max: RESPONSE_BYTES_MAX, ..query::limits(state)?.module };
        let description = Description::default();
        let time_us = query::meta(state)?.time_us;
        let mut this = Self { modules, hash, limits, time_us, is_described: false, description };
        let response = this.ask(DESCRIBE_TYPES, &[], 1)?.unwrap_or_default();
        if let Ok(description) = serde_json::from_slice(&response) {
            this.is_described = true;
            this.description = description;
        }
        Ok(this)
    }

    /// Returns the names of the collections and indexes that are proven to have the same code in `other`.
    pub(crate) fn collections_equal_to(&self, other: &Version<'_>) -> BTreeSet<String> {
        let is_equal = |own: &&Collection| {
            let namesake = other.description.find(&own.name, own.namespace());
            let fingerprint = namesake.and_then(|namesake| namesake.fingerprint.as_ref());
            self.hash == other.hash
                || (fingerprint.is_some() && fingerprint == own.fingerprint.as_ref())
        };
        let stored = self.description.collections.iter().filter(|own| !own.is_timers());
        stored.filter(is_equal).map(|own| own.name.clone()).collect()
    }

    pub(crate) fn indexes_of(&self, table: &str) -> impl Iterator<Item = &Collection> + use<'_> {
        let table = table.to_owned();
        let collections = self.description.collections.iter();
        collections.filter(move |collection| {
            collection.index.as_ref().is_some_and(|index| index.table == table)
        })
    }

    /// Lets the module decode values of a collection, and encode them again. A field that the module does not read is
    /// then missing from the result. In between, the module *upgrades* each row that is stored in an older format of
    /// its table. Returns `None` if the module fails.
    pub(crate) fn rewrite<'v>(
        &self,
        collection: &Collection,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Option<Rewritten>, Fault> {
        self.rewrite_batch(collection, &values.collect::<Vec<_>>())
    }

    fn rewrite_batch(
        &self,
        collection: &Collection,
        values: &[&[u8]],
    ) -> Result<Option<Rewritten>, Fault> {
        if values.is_empty() {
            return Ok(Some(Rewritten::default()));
        }
        let body = rewrite_body(self.position(collection), values);
        if let Some(response) = self.ask(REWRITE_VALUES, &body, values.len())? {
            return Ok(Rewritten::parse(&response, values.len()));
        }
        if values.len() == 1 {
            return Ok(None);
        }
        let mut whole = Rewritten::default();
        for part in smaller_batches(values) {
            let Some(rewritten) = self.rewrite_batch(collection, part)? else {
                return Ok(None);
            };
            whole.0.extend(rewritten.0);
        }
        Ok(Some(whole))
    }

    /// Names the collection and the row that have this key of the state, for an error message.
    pub(crate) fn locate(&self, key: &[u8]) -> Result<String, Fault> {
        let mut collections = self.description.collections.iter();
        if let Some(owner) = collections.find(|owner| key.starts_with(&owner.rows_prefix()))
            && let Some(shown) = self.show_key(owner, owner.row_key(key))?
        {
            return Ok(format!("in {}, at the key {}", owner.name, shown.text));
        }
        Ok(format!("at the key \"{}\"", key[1..].escape_ascii()))
    }

    /// Lets the module decode a [`Collection::row_key`]. Returns `None` if it cannot.
    pub(crate) fn show_key(
        &self,
        collection: &Collection,
        key: &[u8],
    ) -> Result<Option<ShownKey>, Fault> {
        let body = [&self.position(collection).to_le_bytes()[..], key].concat();
        let response = self.ask(SHOW_KEY, &body, 1)?.unwrap_or_default();
        let response = String::from_utf8_lossy(&response);
        let parts = response.split_once('\0');
        Ok(parts.map(|(types, text)| ShownKey { types: types.into(), text: text.into() }))
    }

    /// Returns the module's description of the indexes that it keeps in `state`. It is empty if the module fails.
    pub(crate) fn describe_indexes(&self, state: Arc<dyn StateView>) -> Result<Vec<u8>, Fault> {
        let input = CallHeader::default().input(tag::DESCRIBE, |_| {});
        Ok(success(self.call(Export::Prepare, &input, state, Fuel::ForRows(1))?)
            .unwrap_or_default())
    }

    /// Calls `quorate_check_data`.
    pub(crate) fn check_data(
        &self,
        input: &[u8],
        state: Arc<dyn StateView>,
        fuel: Fuel,
    ) -> Result<Result<ModuleReturn, Trap>, Fault> {
        self.call(Export::CheckData, input, state, fuel)
    }

    /// Returns true if the module lists this index when it is asked to describe its indexes.
    pub(crate) fn has_index(&self, name: &str) -> Result<bool, Fault> {
        let listed = self.describe_indexes(Arc::new(InMemoryState::default()))?;
        // Each name in the list ends with the bytes 0 and 1. The name of an index is never the first, because the name
        // of its table precedes it. So it has these two bytes on both sides.
        let wanted = [b"\0\x01", name.as_bytes(), b"\0\x01"].concat();
        Ok(listed.windows(wanted.len()).any(|window| window == wanted))
    }

    /// Runs the module's check of its data on a state with only this key and value. Returns `None` if the module has no
    /// such check, or if the check traps.
    pub(crate) fn check_entry(&self, entry: Entry) -> Result<Option<DataCheck>, Fault> {
        let state = Arc::new(InMemoryState([entry].into()));
        // This state has no indexes, so first set `is_unprepared`, which tells the check to ignore indexes. A module of
        // release 0.1.1 traps at that flag. Then try again without the flag, because such a module ignores them anyway.
        for is_unprepared in [true, false] {
            let mut check = DataCheck { is_unprepared, ..DataCheck::default() };
            let outcome = self.check_data(&check.input(), state.clone(), Fuel::ForRows(1))?;
            if outcome.is_ok() {
                check.add(outcome);
                return Ok(Some(check));
            }
        }
        Ok(None)
    }

    /// Calls `init`, or a step of a migration, and returns its changes without applying them. Calls with the same
    /// `number` get the same random numbers.
    pub(crate) fn call_writing(
        &self,
        export: Export,
        tag: u8,
        body: &[u8],
        number: u32,
        state: Arc<dyn StateView>,
    ) -> Result<WritingCall, Fault> {
        let header = CallHeader {
            time_us: self.time_us,
            index: TRIAL_INDEX,
            seed: u128::from(number).to_le_bytes(),
            shows_sessions: true,
            ..CallHeader::default()
        };
        let mut input = header.input(tag, |input| input.extend_from_slice(body));
        let mut context = CallContext::new(state, Access::Writes, self.limits.clone());
        context.set_limits(&self.limits, StepKind::mark(&mut input));
        let fuel = context.limits().fuel_per_command;
        let mut instance = self.modules.instantiate(self.hash, &self.limits)?;
        let outcome = instance.call(export, &input, fuel, &mut context)?.outcome;
        let writes =
            context.writes().map(|(key, value)| (keys::module_entry(key).into(), value.cloned()));
        Ok(WritingCall { outcome, writes: writes.collect(), effects: context.effects().to_vec() })
    }

    /// A request names a collection by its position in the module's description. A collection that is not from
    /// this description gets a position that no module has.
    fn position(&self, collection: &Collection) -> u32 {
        let mut collections = self.description.collections.iter();
        collections.position(|own| std::ptr::eq(own, collection)).map_or(u32::MAX, |own| own as u32)
    }

    /// Calls the module over empty data. Returns `None` if the call fails.
    fn ask(&self, tag: u8, body: &[u8], rows: usize) -> Result<Option<Vec<u8>>, Fault> {
        let input = CallHeader::default().input(tag, |input| input.extend_from_slice(body));
        let no_data = Arc::new(InMemoryState::default());
        Ok(success(self.call(Export::Apply, &input, no_data, Fuel::ForRows(rows))?))
    }

    fn call(
        &self,
        export: Export,
        input: &[u8],
        state: Arc<dyn StateView>,
        fuel: Fuel,
    ) -> Result<Result<ModuleReturn, Trap>, Fault> {
        let of_command = self.limits.fuel_per_command;
        let fuel = match fuel {
            Fuel::ForRows(1) => of_command.max(BATCH_FUEL).saturating_mul(ROW_FUEL_FACTOR),
            Fuel::ForRows(_) => BATCH_FUEL,
            Fuel::OfCommand { rows: 1 } => of_command,
            Fuel::OfCommand { .. } => of_command.min(BATCH_FUEL),
        };
        let mut context = CallContext::new(state, Access::Reads, self.limits.clone());
        let mut instance = self.modules.instantiate(self.hash, &self.limits)?;
        Ok(instance.call(export, input, fuel, &mut context)?.outcome)
    }
}

fn success(outcome: Result<ModuleReturn, Trap>) -> Option<Vec<u8>> {
    if let Ok(ModuleReturn::Success(response)) = outcome { Some(response) } else { None }
}
