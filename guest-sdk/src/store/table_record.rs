//! The stored record of a table's background work (`table_background.rs`). This work converts old rows to
//! the newest version, and fills *staged* indexes, which cannot be read yet. Only a table with row versions, or with a
//! staged index that is being filled, has a record.

use serde::{Deserialize, Serialize};

use crate::codec::Json;
use crate::context::Context;
use crate::error::Result;
use crate::module::Module;
use crate::store::{Name, Store};

/// The name of a table follows this prefix in the key of its record.
pub(super) const RECORDS: Name = Name("quorate.tables");

/// Each activation rewrites this record. Reads of rows never depend on it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TableRecord {
    /// No row has an earlier version than this one.
    pub(super) oldest: u32,
    /// The version in which rows are written.
    pub(super) newest: u32,
    /// The staged indexes that may still lack entries.
    pub(super) filling: Vec<String>,
    /// Number of rows that the background work has visited.
    pub(super) done: u64,
    /// Number of rows that the background work has to visit, as far as it has counted them.
    pub(super) total: u64,
}

impl TableRecord {
    pub(super) fn read(store: Store<'_>, table: Name) -> Result<Option<Self>> {
        let stored = store.get(&key(table))?;
        stored.map(|stored| RECORDS.decode_value::<Self, Json>(&stored)).transpose()
    }

    /// Stores the record. Deletes it instead if all rows have version 1 and no index is being filled.
    pub(super) fn write<M: Module>(&self, cx: &mut Context<'_, M>, table: Name) -> Result<()> {
        if self.newest == 1 && self.filling.is_empty() {
            return Self::delete(cx, table);
        }
        cx.store_mut().put(&key(table), &crate::codec::to_json(self)?)
    }

    pub(super) fn delete<M: Module>(cx: &mut Context<'_, M>, table: Name) -> Result<()> {
        // Most tables have no record. Look first, to avoid a needless write.
        if cx.store().get(&key(table))?.is_some() {
            cx.store_mut().delete(&key(table))?;
        }
        Ok(())
    }

    /// Returns true if some rows may still have an old version.
    pub(super) fn is_converting(&self) -> bool {
        self.oldest < self.newest
    }

    pub(super) fn has_work(&self) -> bool {
        self.is_converting() || !self.filling.is_empty()
    }
}

/// The record of the empty name exists only between a migration and the end of the preparation. It has the log index
/// as a u64, and then the names of the tables whose readable indexes the migration has rebuilt, separated by zero bytes.
const REBUILDS: Name = Name("");

pub(super) fn note_rebuilds<M: Module>(cx: &mut Context<'_, M>, tables: &[&str]) -> Result<()> {
    if tables.is_empty() {
        return Ok(());
    }
    let list = [&cx.log_index().to_le_bytes(), tables.join("\0").as_bytes()].concat();
    cx.store_mut().put(&key(REBUILDS), &list)
}

pub(super) fn was_rebuilt_by_migration(store: Store<'_>, table: Name) -> Result<bool> {
    let list = store.get(&key(REBUILDS))?.unwrap_or_default();
    let names = list.get(size_of::<u64>()..).unwrap_or_default();
    Ok(names.split(|byte| *byte == 0).any(|name| name == table.0.as_bytes()))
}

pub(super) fn forget_rebuilds<M: Module>(cx: &mut Context<'_, M>) -> Result<()> {
    TableRecord::delete(cx, REBUILDS)
}

/// A preparation begins in the log entry that ends its migration. An older list is from nodes without a preparation.
pub(super) fn forget_earlier_rebuilds<M: Module>(cx: &mut Context<'_, M>) -> Result<()> {
    let list = cx.store().get(&key(REBUILDS))?.unwrap_or_default();
    if list.starts_with(&cx.log_index().to_le_bytes()) { Ok(()) } else { forget_rebuilds(cx) }
}

fn key(table: Name) -> Vec<u8> {
    [&RECORDS.prefix(), table.0.as_bytes()].concat()
}
