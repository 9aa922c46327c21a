//! Keeps each summed item equal to the sum of its rows when an operator corrects a row or the item.
//!
//! The item follows the correction of a row. The item itself can only be set to the sum of its rows, which repairs a
//! sum that a command has got wrong.

use quorate_layout::key::collection_prefix;

use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::{Order, SCAN_KEYS_MAX};
use crate::messages::records;
use crate::module::Module;
use crate::store::Collection;
use crate::store::cursor::{after, past};
use crate::store::division::{Division, OwnedRows, Rule};

const SCAN_BYTES: usize = 64 << 10;

/// Runs after the correction of a stored key in `collection`, whose value was `old`.
pub(super) fn keep<M: Module>(
    cx: &mut Context<'_, M>,
    collection: &dyn Collection<M>,
    key: &[u8],
    old: Option<&[u8]>,
) -> Result<()> {
    if collection.declaration().rule == Rule::Summed {
        return check_sum::<M>(cx, collection.name());
    }
    let Division::Rows(rows) = collection.division() else { return Ok(()) };
    let new = cx.store().get(key)?;
    for item in rows.summed_items() {
        // The amount of an unreadable row is unknown, so the item stays. The operator can correct it afterwards.
        let Ok(old_amount) = amount_of(rows, item, key, old) else { continue };
        let new_amount = amount_of(rows, item, key, new.as_deref())?;
        add(cx, item, new_amount.saturating_sub(old_amount))?;
    }
    Ok(())
}

fn add<M: Module>(cx: &mut Context<'_, M>, item: &str, difference: i128) -> Result<()> {
    let mut summed = M::COLLECTIONS.iter().filter(|other| other.declaration().rule == Rule::Summed);
    let Some(collection) = summed.find(|other| other.name() == item) else { return Ok(()) };
    if difference == 0 {
        return Ok(());
    }
    let key = collection_prefix(item);
    let sum = stored_sum(cx, item)?.saturating_add(difference).to_string();
    if !matches!(collection.check_entry(&key, sum.as_bytes()), Some(Ok(()))) {
        let text = format!("the row adds to {item}, which cannot become {sum}");
        return Err(Error::reserved(Error::FORBIDDEN, text));
    }
    cx.store_mut().put(&key, sum.as_bytes())
}

fn check_sum<M: Module>(cx: &ReadContext<'_>, item: &str) -> Result<()> {
    let mut sum: i128 = 0;
    for collection in M::COLLECTIONS {
        if let Division::Rows(rows) = collection.division()
            && rows.summed_items().contains(&item)
        {
            sum = sum.saturating_add(sum_of(cx, rows, item)?);
        }
    }
    if sum == stored_sum(cx, item)? {
        return Ok(());
    }
    let text =
        format!("{item} is the sum of its rows, which is {sum}: correct a row, and {item} follows");
    Err(Error::reserved(Error::FORBIDDEN, text))
}

fn sum_of<M: Module>(cx: &ReadContext<'_>, rows: &dyn OwnedRows<M>, item: &str) -> Result<i128> {
    let mut start = collection_prefix(rows.declaration().name());
    let end = past(start.clone());
    let mut sum: i128 = 0;
    while start < end {
        let entries = cx.store().scan(&start, &end, Order::Ascending, SCAN_KEYS_MAX, SCAN_BYTES)?;
        for (key, value) in &entries {
            sum = sum.saturating_add(amount_of(rows, item, key, Some(value))?);
        }
        let Some((last, _)) = entries.into_iter().next_back() else { break };
        start = after(last);
    }
    Ok(sum)
}

fn amount_of<M: Module>(
    rows: &dyn OwnedRows<M>,
    item: &str,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<i128> {
    let Some(value) = value else { return Ok(0) };
    let amounts = rows.amounts(key, value)?;
    Ok(amounts.iter().find(|amount| amount.item == item).map_or(0, |amount| amount.value))
}

fn stored_sum(cx: &ReadContext<'_>, item: &str) -> Result<i128> {
    Ok(records::get(cx, &collection_prefix(item))?.unwrap_or(0))
}
