//! Asks the active module how it reads single rows, so that operators can see and correct them.
//!
//! The calls run outside the log, and a row that fails is read alone. So a trap or an endless loop affects only that row.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::correction::{Action, Correction};
use quorate_core::memory::InMemoryState;
use quorate_core::module::{
    CallResult, Export, Instance, ModuleHash, ModuleLimits, ModuleReturn, Modules,
};
use quorate_core::module_input::CallHeader;
use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_core::{data_check, keys, query};
use quorate_layout::tables::split_version;

use crate::declared::{self, Declared};
use crate::json::version_of;
use crate::version::{RESPONSE_BYTES_MAX, REWRITE_VALUES, Rewritten, rewrite_body};

/// [`RowReader::values`] passes this many rows in one call, which has the fuel of one command.
const BATCH_ROWS: usize = 256;

/// Reads the rows of tables, maps and items. The default has no module, and says nothing about any row.
#[derive(Debug, Default)]
pub struct RowReader<'a> {
    module: Option<RunningModule<'a>>,
    declared: Vec<Declared>,
}

/// The module's view of a stored row.
#[derive(Debug, Default)]
pub struct RowReading {
    /// The row as the module would store it now, with its version. Only rows in JSON have this.
    pub rewritten: Option<Vec<u8>>,
    /// The cause, if the row is *unreadable*: the module cannot decode it, upgrade it, or compute its index entries.
    pub failure: Option<String>,
    /// The stored keys of the row's index entries, if the module has listed them.
    entries: Vec<Vec<u8>>,
    fuel: u64,
}

impl RowReading {
    /// Returns the row in the newest version, if `stored` has an older one.
    pub fn upgraded(&self, stored: &[u8]) -> Option<&[u8]> {
        self.rewritten.as_deref().filter(|row| version_of(row) != version_of(stored))
    }

    /// Returns the response of a call, or notes its failure.
    fn response_of(&mut self, call: CallResult) -> Option<Vec<u8>> {
        self.fuel += call.fuel;
        self.failure = Some(match call.outcome {
            Ok(ModuleReturn::Success(response)) => return Some(response),
            Ok(ModuleReturn::ApplicationError { payload, .. }) => {
                String::from_utf8_lossy(&payload).into_owned()
            }
            Ok(ModuleReturn::NextStep(_)) => "the module gives no answer".to_owned(),
            Err(trap) => format!("the module fails with the trap {}", trap.slug()),
        });
        None
    }
}

impl<'a> RowReader<'a> {
    /// Loads the active module if necessary. Blocks, as do the methods that read rows.
    pub fn new(state: &dyn StateView, modules: &'a dyn Modules) -> Result<Self, Fault> {
        let Some(active) = query::active_module(state)? else { return Ok(Self::default()) };
        let Some(declared) = declared::collections(state, modules)? else {
            return Ok(Self::default());
        };
        let limits =
            ModuleLimits { response_bytes_max: RESPONSE_BYTES_MAX, ..query::limits(state)?.module };
        let module = RunningModule { modules, hash: active.hash, limits, instance: None };
        Ok(Self { module: Some(module), declared })
    }

    /// Returns `None` if there is no module, or if it describes nothing.
    pub fn declared(&self) -> Option<&[Declared]> {
        self.module.as_ref().map(|_| self.declared.as_slice())
    }

    /// Reads one row. `key` begins with the name of its collection.
    pub fn read(&mut self, key: &[u8], value: &[u8]) -> Result<RowReading, Fault> {
        let mut reading = RowReading::default();
        let Some(position) = self.position_of(key) else { return Ok(reading) };
        let collection = &self.declared[position];
        let lists_entries = self.listed_indexes(&collection.name).next().is_some();
        let Some(module) = &mut self.module else { return Ok(reading) };

        let Some(rewritten) = module.rewrite(position, value, &mut reading)? else {
            return Ok(reading);
        };
        if collection.codec == "json" {
            reading.rewritten = Some(rewritten);
        }
        if lists_entries {
            let input = data_check::rows_input(&collection.name, [(key, value)].into_iter());
            let response = reading.response_of(module.call(Export::CheckData, &input)?);
            // A malformed response has no further entries.
            let _ = data_check::visit_entries(&response.unwrap_or_default(), |entry, _| {
                reading.entries.push(entry.to_vec());
            });
        }
        Ok(reading)
    }

    /// Returns each value as the module would store it now, but without its version, or else the cause why the module
    /// cannot read it. `position` is that of their collection in [`Self::declared`], which may be of any kind.
    pub fn values(
        &mut self,
        position: usize,
        stored: &[&[u8]],
    ) -> Result<Vec<Result<Vec<u8>, String>>, Fault> {
        let Some(module) = &mut self.module else {
            return Ok(stored.iter().map(|value| Ok(value.to_vec())).collect());
        };
        let has_versions = self.declared[position].version > 1;
        let bare = |row: &[u8]| if has_versions { split_version(row).json } else { row }.to_vec();
        let mut values = Vec::with_capacity(stored.len());
        for batch in stored.chunks(BATCH_ROWS) {
            let call = module.call_rewrite(position, batch)?;
            let response = RowReading::default().response_of(call).unwrap_or_default();
            let rewritten = Rewritten::parse(&response, batch.len()).unwrap_or_default();
            for (index, value) in batch.iter().enumerate() {
                let mut reading = RowReading::default();
                let row = match rewritten.get(index) {
                    Some(row) => Some(bare(row)),
                    None => module.rewrite(position, value, &mut reading)?.as_deref().map(bare),
                };
                values.push(row.ok_or_else(|| reading.failure.unwrap_or_default()));
            }
        }
        Ok(values)
    }

    /// Adds to a correction what the module cannot find out within one command: the stored form of the row that the
    /// operator has seen, and the [entries](Correction::entries) of an unreadable or very costly row.
    ///
    /// `field_bytes` gets an index, and an entry without the index's name. It returns the length of the entry's field,
    /// if that is known.
    pub fn complete(
        &mut self,
        state: &dyn StateView,
        correction: &mut Correction,
        field_bytes: impl Fn(&Declared, &[u8]) -> Option<usize>,
    ) -> Result<(), Fault> {
        let Some(module) = &self.module else { return Ok(()) };
        // The correction also needs fuel for the new row.
        let fuel_for_old_row = module.limits.fuel_per_command / 4;
        let Some(row) = correction.stored_row(state)? else { return Ok(()) };
        let reading = self.read(&row.key, &row.value)?;
        let is_seen = |seen: &[u8]| seen == row.value || Some(seen) == reading.rewritten.as_deref();
        if correction.action == Action::Retry || !correction.seen.as_deref().is_some_and(is_seen) {
            return Ok(());
        }
        correction.seen = Some(row.value);

        if reading.failure.is_some() {
            let row_key = &row.key[correction.collection.len() + 1..];
            for index in self.listed_indexes(&correction.collection) {
                let found = search(state, &index.name, row_key, |entry| field_bytes(index, entry))?;
                correction.entries.get_or_insert_default().extend(found);
            }
        } else if reading.fuel > fuel_for_old_row
            && self.listed_indexes(&correction.collection).next().is_some()
        {
            correction.entries = Some(reading.entries);
        }
        Ok(())
    }

    /// Returns the position of a row's collection in the module's description.
    fn position_of(&self, key: &[u8]) -> Option<usize> {
        let name = &key[..key.iter().position(|byte| *byte == 0)?];
        self.declared.iter().position(|declared| {
            declared.name.as_bytes() == name && matches!(declared.kind.as_str(), "map" | "item")
        })
    }

    /// Returns the indexes of a table, unless the library is too old to list their entries or to take such a list.
    fn listed_indexes(&self, table: &str) -> impl Iterator<Item = &Declared> {
        self.declared.iter().filter(move |declared| {
            declared.lists_entries && declared.index.as_ref().is_some_and(|of| of.table == table)
        })
    }
}

/// Returns the stored keys of the entries that may point to a row. Entries are sorted by their field, which is unknown
/// for an unreadable row, so this reads the whole index.
fn search(
    state: &dyn StateView,
    index: &str,
    row_key: &[u8],
    field_bytes: impl Fn(&[u8]) -> Option<usize>,
) -> Result<Vec<Vec<u8>>, Fault> {
    let [start, end] = [0, 1].map(|byte| keys::module_entry(&[index.as_bytes(), &[byte]].concat()));
    let mut found = Vec::new();
    state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
        let entry = &key[start.len()..];
        // The end alone is not enough, because the key `joann` also ends with `ann`.
        if let Some(field) = entry.strip_suffix(row_key)
            && field_bytes(entry).is_none_or(|bytes| bytes == field.len())
        {
            found.extend(keys::module_key_of(key).map(<[u8]>::to_vec));
        }
        Visit::More
    })?;
    Ok(found)
}

#[derive(Debug)]
struct RunningModule<'a> {
    modules: &'a dyn Modules,
    hash: ModuleHash,
    limits: ModuleLimits,
    instance: Option<Box<dyn Instance>>,
}

impl RunningModule<'_> {
    /// Lets the module decode, upgrade and encode a value of the collection at `position`. Notes a failure in `reading`.
    fn rewrite(
        &mut self,
        position: usize,
        value: &[u8],
        reading: &mut RowReading,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let call = self.call_rewrite(position, &[value])?;
        let Some(response) = reading.response_of(call) else { return Ok(None) };
        let parsed = Rewritten::parse(&response, 1).unwrap_or_default();
        let rewritten = parsed.get(0);
        if rewritten.is_none() {
            reading.failure = Some("the row has a wrong type, or its upgrade fails".to_owned());
        }
        Ok(rewritten.map(<[u8]>::to_vec))
    }

    fn call_rewrite(&mut self, position: usize, values: &[&[u8]]) -> Result<CallResult, Fault> {
        let body = rewrite_body(position as u32, values);
        let input = CallHeader::default().input(REWRITE_VALUES, |input| input.extend(&body));
        self.call(Export::Apply, &input)
    }

    /// Calls the module over empty data, with the fuel of a command.
    fn call(&mut self, export: Export, input: &[u8]) -> Result<CallResult, Fault> {
        let instance = match &mut self.instance {
            Some(instance) => instance,
            None => self.instance.insert(self.modules.instantiate(self.hash, &self.limits)?),
        };
        let state = Arc::new(InMemoryState::default());
        let mut context = CallContext::new(state, Access::Reads, self.limits.clone());
        let result = instance.call(export, input, self.limits.fuel_per_command, &mut context)?;
        if result.discard_instance {
            self.instance = None;
        }
        Ok(result)
    }
}
