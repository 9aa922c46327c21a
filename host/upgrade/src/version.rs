//! Asks one version of a module about stored data (docs/internals/module-abi.md, "Stored types").

use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::data_check::DataCheck;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleHash, ModuleLimits, ModuleReturn, Modules, Trap};
use quorate_core::module_input::{CallHeader, tag};
use quorate_core::state::Fault;

use crate::description::{Collection, Description};
use crate::entries::Entry;

const DESCRIBE_TYPES: u8 = 16;
const REWRITE_VALUES: u8 = 17;
const SHOW_KEY: u8 = 18;
const REWRITE_IN_OWN_VERSION: u8 = 20;
/// Fuel for one call, which handles about 256 KiB, or one larger value.
const CALL_FUEL: u64 = 4_000_000_000;
/// A value may be larger than the cluster's limit for a response.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

pub(crate) struct Version<'a> {
    modules: &'a dyn Modules,
    pub(crate) hash: ModuleHash,
    limits: ModuleLimits,
    /// False for a module of release 0.1.2 or earlier, or without one of the libraries.
    pub(crate) is_described: bool,
    pub(crate) description: Description,
}

/// A key as a module decodes it.
pub(crate) struct ShownKey {
    pub(crate) types: String,
    pub(crate) text: String,
}

/// Each value as a module would write it, or `None` if the module cannot read it.
pub(crate) type Rewritten = Vec<Option<Vec<u8>>>;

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
            (this.is_described, this.description) = (true, description);
        }
        Ok(this)
    }

    /// Decodes values of a collection, and encodes them again. Returns `None` if the module fails.
    pub(crate) fn rewrite<'v>(
        &self,
        collection: &Collection,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Option<Rewritten>, Fault> {
        self.rewrite_with(REWRITE_VALUES, collection, values)
    }

    /// As [`Version::rewrite`], but runs no upgrade. So the result shows what an upgrade would get.
    pub(crate) fn rewrite_in_own_version<'v>(
        &self,
        collection: &Collection,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Option<Rewritten>, Fault> {
        let tag = if collection.version() > 1 { REWRITE_IN_OWN_VERSION } else { REWRITE_VALUES };
        self.rewrite_with(tag, collection, values)
    }

    fn rewrite_with<'v>(
        &self,
        tag: u8,
        collection: &Collection,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Option<Rewritten>, Fault> {
        let (mut body, mut count) = (self.position(collection), 0);
        for value in values {
            // A value has at most 8 MiB.
            body.extend((value.len() as u32).to_le_bytes());
            body.extend(value);
            count += 1;
        }
        let response = self.ask(Export::Apply, tag, &body)?.unwrap_or_default();
        let mut rest = &response[..];
        let mut next = || {
            let (length, after) = rest.split_first_chunk()?;
            let (value, after) = match u32::from_le_bytes(*length) {
                u32::MAX => (None, after),
                length => after.split_at_checked(length as usize).map(|it| (Some(it.0), it.1))?,
            };
            rest = after;
            Some(value.map(<[u8]>::to_vec))
        };
        Ok((0..count).map(|_| next()).collect())
    }

    /// As [`Version::rewrite`]. Returns `None` if the module cannot read the value.
    pub(crate) fn rewrite_one(
        &self,
        collection: &Collection,
        value: &[u8],
    ) -> Result<Option<Vec<u8>>, Fault> {
        Ok(self.rewrite(collection, [value].into_iter())?.and_then(|mut values| values.pop()?))
    }

    /// `key` follows the prefix of the collection's rows. Returns `None` if the module cannot decode it.
    pub(crate) fn show_key(
        &self,
        collection: &Collection,
        key: &[u8],
    ) -> Result<Option<ShownKey>, Fault> {
        let body = [&self.position(collection), key].concat();
        let response = self.ask(Export::Apply, SHOW_KEY, &body)?.unwrap_or_default();
        let response = String::from_utf8_lossy(&response);
        let parts = response.split_once('\0');
        Ok(parts.map(|(types, text)| ShownKey { types: types.into(), text: text.into() }))
    }

    /// Returns true if the module says at a preparation that it has this index.
    pub(crate) fn has_index(&self, name: &str) -> Result<bool, Fault> {
        let listed = self.ask(Export::Prepare, tag::DESCRIBE, &[])?.unwrap_or_default();
        // Each of the table's name and the index's name ends with these two bytes.
        let wanted = [b"\0\x01", name.as_bytes(), b"\0\x01"].concat();
        Ok(listed.windows(wanted.len()).any(|window| window == wanted))
    }

    /// Runs the check of the data on one entry. Returns `None` if the module has no such check.
    pub(crate) fn check_entry(&self, entry: Entry) -> Result<Option<DataCheck>, Fault> {
        let state = Arc::new(InMemoryState([entry].into()));
        // The entry has no index entries beside it. Release 0.1.1 traps at the first tag, and checks none.
        for is_unprepared in [true, false] {
            let mut check = DataCheck { is_unprepared, ..DataCheck::default() };
            let context = CallContext::new(state.clone(), Access::Reads, self.limits.clone());
            if let outcome @ Ok(_) = self.call(Export::CheckData, &check.input(), context)? {
                check.add(outcome);
                return Ok(Some(check));
            }
        }
        Ok(None)
    }

    fn position(&self, collection: &Collection) -> Vec<u8> {
        let position =
            self.description.collections.iter().position(|it| std::ptr::eq(it, collection));
        position.map_or(u32::MAX, |position| position as u32).to_le_bytes().to_vec()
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
