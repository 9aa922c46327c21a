//! `/v1/data`: shows the data of the module, as queries see it.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use quorate_admin_api::{
    Collections, DataAt, Entries, EntrySelection, PAGE_ENTRIES_MAX, SizePage, SizeSelection,
};
use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_rows::DeclaredKeys;
use quorate_runtime::drive::Driver;

use super::error::{HttpError, Reply};
use super::request::{Freshness, Params, page_limit};
use super::state::{Admin, AdminState};

/// The keys of a collection (a map or table of the module) are counted only up to this number, to avoid a full scan.
const COUNTED_KEYS_MAX: u64 = 1000;
/// The longest time that a request spends on counting or searching. A longer request could exceed the caller's time
/// limit, and its view would keep old pages of the file from being reused.
const PAGE_TIME: Duration = Duration::from_millis(500);

/// Returns a function that tells whether the time for a page is up.
pub(super) fn page_timer(driver: Driver) -> impl Fn() -> bool {
    let end = driver.now() + PAGE_TIME;
    move || driver.now() >= end
}

pub(super) async fn collections(
    admin: Admin,
    Params(Freshness { stale }): Params<Freshness>,
) -> Reply<DataAt<Collections>> {
    read(&admin, stale, |state| quorate_rows::collections(state, COUNTED_KEYS_MAX)).await
}

pub(super) async fn sizes(
    admin: Admin,
    Params(selection): Params<SizeSelection>,
) -> Reply<DataAt<SizePage>> {
    let SizeSelection { from, rows, stale } = selection;
    let start = hex::decode(from.unwrap_or_default())
        .map_err(|_| HttpError::invalid("from must be the `next` of the previous page"))?;
    let manager = admin.group()?.modules().clone();
    let driver = admin.driver.clone();
    read(&admin, stale, move |state| {
        let declared = if rows { manager.declared_collections(&**state)? } else { None };
        quorate_rows::sizes(state, &start, &declared.unwrap_or_default(), page_timer(driver))
    })
    .await
}

pub(super) async fn entries(
    admin: Admin,
    Params(selection): Params<EntrySelection>,
) -> Reply<DataAt<Entries>> {
    // The first two calls only validate the name of the collection and the limit.
    quorate_rows::collection_prefix(&selection.collection).map_err(HttpError::invalid)?;
    page_limit(Some(selection.limit), PAGE_ENTRIES_MAX)?;
    if selection.key.is_some() && (selection.prefix.is_some() || selection.after.is_some()) {
        return Err(HttpError::invalid("key cannot be combined with prefix or after"));
    }
    let manager = admin.group()?.modules().clone();
    read(&admin, selection.stale, move |state| {
        let mut reader = manager.row_reader(&**state)?;
        let keys = DeclaredKeys::new(reader.declared().unwrap_or_default());
        quorate_rows::entries(state, &keys, &selection, |key, value| reader.read(key, value))
    })
    .await
}

/// Runs `read` on a blocking thread. Unless `stale` is set, first waits until the data of this node is current.
async fn read<T: Send + 'static>(
    admin: &AdminState,
    stale: bool,
    read: impl FnOnce(&mut Arc<dyn StateView>) -> Result<T, Fault> + Send + 'static,
) -> Reply<DataAt<T>> {
    let view = admin.current_group(stale).await?.state().view();
    let index = view.applied_index();
    // During a migration, the visible state is the data from before.
    let data = admin.driver.blocking(move || read(&mut query::visible_state(view)?)).await?;
    Ok(Json(DataAt { node_id: Some(admin.node), index, stale, data }))
}
