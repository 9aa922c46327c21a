//! A counter, the smallest useful module.

use quorate_guest::prelude::*;

const VALUE: Item<u64> = Item::new("value");

/// The counter.
#[derive(Debug)]
pub struct Counter;

#[module(name = "counter", collections(VALUE))]
impl Counter {
    /// Adds a number. The largest value is 2^64 - 1.
    #[command(transparent)] // Clients send `{"add":5}`, and not `{"add":{"amount":5}}`.
    fn add(cx: &mut Context<Self>, amount: u64) -> Result<u64> {
        let value = VALUE.get(cx)?.unwrap_or(0).saturating_add(amount);
        VALUE.set(cx, &value)?;
        Ok(value)
    }

    /// Sets the value to 0.
    #[command]
    fn reset(cx: &mut Context<Self>) -> Result<u64> {
        VALUE.set(cx, &0)?;
        Ok(0)
    }

    /// Returns the value.
    #[query(unnamed)] // The only query, so clients send `null`, and not `"value"`.
    fn value(cx: &ReadContext) -> Result<u64> {
        Ok(VALUE.get(cx)?.unwrap_or(0))
    }
}
