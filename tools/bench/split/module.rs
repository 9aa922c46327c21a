//! The module that measure.mjs splits, in Rust. module.ts is the same in TypeScript.
//!
//! It has one table. The id of a row is its partition key, and an index keeps the sum of the cents.

use quorate_guest::prelude::*;

/// The rows are spread over this many values of the indexed column `field`.
const FIELDS: u64 = 1000;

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

const BY_FIELD: Index<u64, u64, Row> =
    Index::new("rows-by-field", field).with_sum(cents).with_ranges();
const ROWS: Table<u64, Row> = Table::new("rows", &[&BY_FIELD]).owned_by_key();

pub struct Rows;

#[module(collections(ROWS))]
impl Rows {
    /// Adds rows with one cent each. Only a service with one partition can do this.
    #[command]
    fn fill(cx: &mut Context<Self>, first: u64, count: u64) -> Result<()> {
        (first..first + count)
            .try_for_each(|id| ROWS.insert(cx, &id, &Row { field: id % FIELDS, cents: 1 }))
    }

    /// Adds a cent to a row.
    #[command(key = id)]
    fn add(cx: &mut Context<Self>, id: u64) -> Result<()> {
        let cents = Self::read(cx, id)? + 1;
        ROWS.insert(cx, &id, &Row { field: id % FIELDS, cents })
    }

    #[query(key = id)]
    fn read(cx: &ReadContext, id: u64) -> Result<u64> {
        Ok(ROWS.get(cx, &id)?.expect("each row is in the partition of its id").cents)
    }

    /// Returns the cents of all rows in one partition.
    #[query]
    fn sum(cx: &ReadContext) -> Result<u64> {
        Ok(BY_FIELD.totals_in(cx, 0..FIELDS)?.sum() as u64)
    }
}
