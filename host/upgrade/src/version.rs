//! Asks one version of a module how it reads stored data. Before a deployment, the answers of the old and the new
//! version are compared. `description.rs` specifies the questions and answers.
//!
//! Each question is a call of the module, which the module's library answers. A byte of the input, the *tag*, selects
//! the question. The call runs in a new instance, outside the log, and cannot see the cluster's data.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::data_check::DataCheck;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleHash, ModuleLimits, ModuleReturn, Modules, Trap};
use quorate_core::module_input::{CallHeader, tag};
use quorate_core::state::Fault;

use crate::description::{Collection, Description};
use crate::entries::Entry;

// The tags of the questions.
const DESCRIBE_TYPES: u8 = 16;
const REWRITE_VALUES: u8 = 17;
const SHOW_KEY: u8 = 18;
const REWRITE_IN_OWN_VERSION: u8 = 20;

/// In a response, this length stands for a value that the module cannot read.
const UNREADABLE: u32 = u32::MAX;
/// The limit for the instructions of one call. It must suffice to decode and encode about 256 KiB of values, or one
/// larger value.
const CALL_FUEL: u64 = 4_000_000_000;
/// A value may be larger than the cluster's limit for a response.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

/// A loaded module, and its description of the collections and types that it stores.
pub(crate) struct Version<'a> {
    modules: &'a dyn Modules,
    pub(crate) hash: ModuleHash,
    limits: ModuleLimits,
    /// False for a module of release 0.1.2 or earlier, and for one that uses neither the Rust nor the TypeScript
    /// library. `description` is then empty, until `undescribed.rs` adds guessed collections to it.
    pub(crate) is_described: bool,
    pub(crate) description: Description,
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
    fn parse(response: &[u8], count: usize) -> Option<Self> {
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
    /// Like [`Version::rewrite`], for one value. Returns `None` if the module fails, or cannot read the value.
    pub(crate) fn rewrite_one(self, value: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let rewritten = self.module.rewrite(self.collection, [value].into_iter())?;
        Ok(rewritten.and_then(|Rewritten(mut values)| values.pop().flatten()))
    }
}

impl<'a> Version<'a> {
    pub(crate) fn new(
        modules: &'a dyn Modules,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Self, Fault> {
        let limits = ModuleLimits { response_bytes_max: RESPONSE_BYTES_MAX, ..limits.clone() };
        let description = Description::default();
        let mut this = Self { modules, hash, limits, is_described: false, description };
        let response = this.ask(Export::Apply, DESCRIBE_TYPES, &[])?.unwrap_or_default();
        if let Ok(description) = serde_json::from_slice(&response) {
            this.is_described = true;
            this.description = description;
        }
        Ok(this)
    }

    /// Lets the module decode values of a collection, and encode them again. A field that the module does not read is
    /// then missing from the result. In between, the module *upgrades* each row that is stored in an older format of
    /// its table. Returns `None` if the module fails.
    pub(crate) fn rewrite<'v>(
        &self,
        collection: &Collection,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Option<Rewritten>, Fault> {
        self.rewrite_with(REWRITE_VALUES, collection, values)
    }

    /// Like [`Version::rewrite`], but runs no upgrade. So the result shows what an upgrade would get as its input.
    pub(crate) fn rewrite_in_own_version<'v>(
        &self,
        collection: &Collection,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Option<Rewritten>, Fault> {
        // A collection at version 1 has no upgrades, so the ordinary call does the same.
        let tag = if collection.version() > 1 { REWRITE_IN_OWN_VERSION } else { REWRITE_VALUES };
        self.rewrite_with(tag, collection, values)
    }

    fn rewrite_with<'v>(
        &self,
        tag: u8,
        collection: &Collection,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Option<Rewritten>, Fault> {
        let mut body = self.encoded_position(collection);
        let mut count = 0;
        for value in values {
            // A value has at most 8 MiB.
            body.extend((value.len() as u32).to_le_bytes());
            body.extend(value);
            count += 1;
        }
        let response = self.ask(Export::Apply, tag, &body)?.unwrap_or_default();
        Ok(Rewritten::parse(&response, count))
    }

    /// Lets the module decode a [`Collection::row_key`]. Returns `None` if it cannot.
    pub(crate) fn show_key(
        &self,
        collection: &Collection,
        key: &[u8],
    ) -> Result<Option<ShownKey>, Fault> {
        let body = [&self.encoded_position(collection), key].concat();
        let response = self.ask(Export::Apply, SHOW_KEY, &body)?.unwrap_or_default();
        let response = String::from_utf8_lossy(&response);
        let parts = response.split_once('\0');
        Ok(parts.map(|(types, text)| ShownKey { types: types.into(), text: text.into() }))
    }

    /// Returns true if the module lists this index when it is asked to describe its indexes.
    pub(crate) fn has_index(&self, name: &str) -> Result<bool, Fault> {
        // This question goes to `Export::Prepare`, the function of the module that also fills the indexes.
        let listed = self.ask(Export::Prepare, tag::DESCRIBE, &[])?.unwrap_or_default();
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
            let context = CallContext::new(state.clone(), Access::Reads, self.limits.clone());
            let outcome = self.call(Export::CheckData, &check.input(), context)?;
            if outcome.is_ok() {
                check.add(outcome);
                return Ok(Some(check));
            }
        }
        Ok(None)
    }

    /// A request names a collection by its position in the module's description. A collection that is not from
    /// this description gets a position that no module has.
    fn encoded_position(&self, collection: &Collection) -> Vec<u8> {
        let mut collections = self.description.collections.iter();
        let position = match collections.position(|own| std::ptr::eq(own, collection)) {
            Some(position) => position as u32,
            None => u32::MAX,
        };
        position.to_le_bytes().to_vec()
    }

    /// Calls the module over empty data. Returns `None` if the call fails.
    fn ask(&self, export: Export, tag: u8, body: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let input = CallHeader::default().input(tag, |input| input.extend_from_slice(body));
        let state = Arc::new(InMemoryState::default());
        let context = CallContext::new(state, Access::Reads, self.limits.clone());
        match self.call(export, &input, context)? {
            Ok(ModuleReturn::Success(response)) => Ok(Some(response)),
            _ => Ok(None),
        }
    }

    fn call(
        &self,
        export: Export,
        input: &[u8],
        mut context: CallContext,
    ) -> Result<Result<ModuleReturn, Trap>, Fault> {
        let mut instance = self.modules.instantiate(self.hash, &self.limits)?;
        Ok(instance.call(export, input, CALL_FUEL, &mut context)?.outcome)
    }
}
