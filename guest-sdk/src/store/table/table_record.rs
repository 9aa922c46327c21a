//! The stored record of a table's background work (`table_background.rs`). This work converts old rows to
//! the newest version, and fills *staged* indexes, which cannot be read yet. Only a table with row versions, or with a
//! staged index that is being filled, has a record.

use quorate_layout::names;
use quorate_layout::tables::TableRecord;

use crate::codec::Json;
use crate::context::Context;
use crate::error::Result;
use crate::module::Module;
use crate::store::{Name, Store};

/// The name of a table follows this prefix in the key of its record.
pub(in crate::store) const RECORDS: Name = Name(names::TABLES);

pub(in crate::store) fn read(store: Store<'_>, table: Name) -> Result<Option<TableRecord>> {
    let stored = store.get(&key(table))?;
    stored.map(|stored| RECORDS.decode_value::<TableRecord, Json>(&stored)).transpose()
}

/// Stores the record. Deletes it instead if all rows have version 1 and no index is being filled.
pub(super) fn write<M: Module>(
    cx: &mut Context<'_, M>,
    table: Name,
    record: &TableRecord,
) -> Result<()> {
    if record.newest == 1 && record.filling.is_empty() {
        return delete(cx, table);
    }
    cx.store_mut().put(&key(table), &crate::codec::to_json(record)?)
}

/// Records that a migration has given all rows this version, so that no background work converts them again.
pub(in crate::store) fn note_converted<M: Module>(
    cx: &mut Context<'_, M>,
    table: Name,
    version: u32,
) -> Result<()> {
    let filling = Vec::new();
    write(cx, table, &TableRecord { oldest: version, newest: version, filling, done: 0, total: 0 })
}

pub(in crate::store) fn delete<M: Module>(cx: &mut Context<'_, M>, table: Name) -> Result<()> {
    // Most tables have no record. Look first, to avoid a needless write.
    if cx.store().get(&key(table))?.is_some() {
        cx.store_mut().delete(&key(table))?;
    }
    Ok(())
}

/// The record of the empty name exists only between a migration and the end of the preparation. It has the log index
/// as a u64, and then the names of the tables whose readable indexes the migration has rebuilt, separated by zero bytes.
const REBUILDS: Name = Name("");

pub(in crate::store) fn note_rebuilds<M: Module>(
    cx: &mut Context<'_, M>,
    log_index: u64,
    tables: &[&str],
) -> Result<()> {
    if tables.is_empty() {
        return Ok(());
    }
    let list = [&log_index.to_le_bytes(), tables.join("\0").as_bytes()].concat();
    cx.store_mut().put(&key(REBUILDS), &list)
}

pub(super) fn was_rebuilt_by_migration(store: Store<'_>, table: Name) -> Result<bool> {
    let list = store.get(&key(REBUILDS))?.unwrap_or_default();
    let names = list.get(size_of::<u64>()..).unwrap_or_default();
    Ok(names.split(|byte| *byte == 0).any(|name| name == table.0.as_bytes()))
}

pub(in crate::store) fn forget_rebuilds<M: Module>(cx: &mut Context<'_, M>) -> Result<()> {
    delete(cx, REBUILDS)
}

/// A preparation begins in the log entry that ends its migration. An older list is from nodes without a preparation.
pub(in crate::store) fn forget_earlier_rebuilds<M: Module>(cx: &mut Context<'_, M>) -> Result<()> {
    let list = cx.store().get(&key(REBUILDS))?.unwrap_or_default();
    if list.starts_with(&cx.log_index().to_le_bytes()) { Ok(()) } else { forget_rebuilds(cx) }
}

fn key(table: Name) -> Vec<u8> {
    [&RECORDS.prefix(), table.0.as_bytes()].concat()
}
