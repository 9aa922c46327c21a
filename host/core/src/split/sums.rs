//! Checks that a split preserves the module's *summed items*. Such an item is one integer, stored as JSON, to which
//! each row adds an amount: for example, the total of all balances. The item is not copied. Each half computes it anew
//! from its own rows. If the module declares the amounts wrongly, the two results do not add up to the old value.
//!
//! The check needs both halves to be up to date. So it runs after a step of the split that leaves nothing to copy, as
//! the last step always does. The parcel of such a step has two values of each item: the source's whole value, say 100,
//! and the value of the half that stays in the source, say 60. The target then checks that its own value is 40.

use super::{SplitFailure, WrongSum};
use crate::codec::{list_records, struct_records};
use crate::module::Trap;
use crate::result::Response;

/// A summed item, as a parcel has it. A value is `None` if it is not stored, which counts as 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sum {
    /// The module's key of the item: its name, and a zero byte.
    pub(crate) key: Vec<u8>,
    /// The value in the source.
    pub(crate) whole: Option<Vec<u8>>,
    /// The value in the staying half.
    pub(crate) staying: Option<Vec<u8>>,
}

struct_records! {
    Sum { key, whole, staying }
}
list_records! { Sum }

impl Sum {
    /// Fails unless the halves add up to the whole. `moving` is the value in the target.
    pub(crate) fn check(&self, moving: Option<&[u8]>) -> Result<(), SplitFailure> {
        let value = read_integer(self.whole.as_deref())?;
        let staying = read_integer(self.staying.as_deref())?;
        let sum_of_rows = staying.checked_add(read_integer(moving)?).ok_or_else(not_an_integer)?;
        if sum_of_rows == value {
            return Ok(());
        }
        let name = self.key.strip_suffix(&[0]).unwrap_or(&self.key);
        let item = name.escape_ascii().to_string();
        Err(SplitFailure::WrongSum(Box::new(WrongSum { item, value, sum_of_rows })))
    }
}

fn read_integer(json: Option<&[u8]>) -> Result<i128, SplitFailure> {
    let Some(json) = json else { return Ok(0) };
    String::from_utf8_lossy(json).parse().map_err(|_| not_an_integer())
}

/// The module has broken its interface, by which a summed item is an integer of at most 128 bits.
fn not_an_integer() -> SplitFailure {
    SplitFailure::Module(Response::Trapped(Trap::BadOutcome))
}
