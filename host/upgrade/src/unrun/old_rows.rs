//! Makes up the rows that a finished migration or row upgrade has read. The real ones are converted by now.
//!
//! Some rows have a fixed range of values. The others take as many values as fit from the rows of today, so that they
//! also meet conditions such as `country == "DE"`.

use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_schema::Type;
use serde_json::Value;

use crate::description::Collection;
use crate::entries::range_of;
use crate::json::parse;
use crate::row_maker::{RowValues, make_row};

/// The number of rows without a model.
pub(super) const ROUNDS: usize = 48;
/// Limits for the models from each end of a collection.
const MODELS_MAX: usize = 100;
const MODEL_BYTES_MAX: usize = 256 << 10;

/// A row of today, from which an old row takes values.
pub(super) struct Model {
    /// The key of the state.
    pub(super) key: Vec<u8>,
    pub(super) value: Value,
}

/// Returns the first and the last rows that are stored under the name of `collection`.
pub(super) fn models(state: &dyn StateView, collection: &Collection) -> Result<Vec<Model>, Fault> {
    let (start, end) = range_of(&collection.rows_prefix());
    let mut models = Vec::<Model>::new();
    for order in [Order::Ascending, Order::Descending] {
        let mut count = 0;
        let mut bytes = 0;
        state.scan(&start, Some(&end), order, &mut |key, stored| {
            if models.iter().all(|model| model.key != key) {
                models.extend(parse(stored).map(|value| Model { key: key.to_vec(), value }));
            }
            count += 1;
            bytes += stored.len();
            if count == MODELS_MAX || bytes >= MODEL_BYTES_MAX { Visit::Stop } else { Visit::More }
        })?;
    }
    Ok(models)
}

/// Returns a row of `row_type`, which differs from round to round. `collection` gives its limits and formats.
pub(super) fn row(
    collection: &Collection,
    row_type: &Type,
    round: usize,
    model: Option<&Value>,
) -> Value {
    make_row(collection, row_type, round, RowValues::Varied { model })
}
