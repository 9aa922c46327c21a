//! The module that measure.mjs measures, in Rust. module.ts is the same in TypeScript.
//!
//! An index can keep *totals*: the number of rows, and the sum of one of their columns. The module has three tables:
//!
//! - `RANGED` is for measuring queries. Its index has the totals for any range of `field`, such as 10..20.
//! - `SUMMED` is for measuring writes. Its index has the totals for each single value of `field`.
//! - `PLAIN` is like `SUMMED`, but without totals. The difference shows how much totals slow down a write.

use quorate_guest::prelude::*;

/// The rows of the tables for writes are spread over this many values of the indexed column `field`.
const WRITTEN_FIELDS: u64 = 100;

#[derive(Serialize, Deserialize)]
struct Row {
    field: u64,
    cents: u64,
}

fn field(row: &Row) -> Option<u64> {
    Some(row.field)
}

fn cents(row: &Row) -> i128 {
    row.cents.into()
}

const RANGED_BY_FIELD: Index<u64, u64, Row> =
    Index::new("ranged-by-field", field).with_sum(cents).with_ranges();
const PLAIN_BY_FIELD: Index<u64, u64, Row> = Index::new("plain-by-field", field);
const SUMMED_BY_FIELD: Index<u64, u64, Row> = Index::new("summed-by-field", field).with_sum(cents);
const RANGED: Table<u64, Row> = Table::new("ranged", &[&RANGED_BY_FIELD]);
const PLAIN: Table<u64, Row> = Table::new("plain", &[&PLAIN_BY_FIELD]);
const SUMMED: Table<u64, Row> = Table::new("summed", &[&SUMMED_BY_FIELD]);

/// Each range is `[start, end]`, and excludes its end.
type Ranges = Vec<[u64; 2]>;

pub struct Totals;

#[module(collections(RANGED, PLAIN, SUMMED))]
impl Totals {
    /// Adds rows to `RANGED`. The field and the cents of a row equal its id.
    #[command]
    fn fill(cx: &mut Context<Self>, first: u64, count: u64) -> Result<()> {
        (first..first + count)
            .try_for_each(|id| RANGED.insert(cx, &id, &Row { field: id, cents: id }))
    }

    /// Gives rows of `SUMMED` or `PLAIN` a random field and random cents.
    #[command]
    fn write(cx: &mut Context<Self>, totals: bool, first: u64, count: u64) -> Result<()> {
        let rows = if totals { &SUMMED } else { &PLAIN };
        for id in first..first + count {
            let field = cx.random().next_u64() % WRITTEN_FIELDS;
            let cents = cx.random().next_u64() % 10_000;
            rows.insert(cx, &id, &Row { field, cents })?;
        }
        Ok(())
    }

    #[query]
    fn count(cx: &ReadContext, ranges: Ranges) -> Result<Vec<u64>> {
        ranges
            .into_iter()
            .map(|[start, end]| Ok(RANGED_BY_FIELD.totals_in(cx, start..end)?.count()))
            .collect()
    }

    #[query]
    fn sum(cx: &ReadContext, ranges: Ranges) -> Result<Vec<u64>> {
        ranges
            .into_iter()
            .map(|[start, end]| Ok(RANGED_BY_FIELD.totals_in(cx, start..end)?.sum() as u64))
            .collect()
    }

    /// Reads no data, so its time is that of the request itself.
    #[query]
    fn width(_cx: &ReadContext, ranges: Ranges) -> Result<Vec<u64>> {
        Ok(ranges.into_iter().map(|[start, end]| end - start).collect())
    }
}
