//! A *parcel* is the result of one step of a source: the changes of the moving half. The target takes it as one log
//! entry. Parcels are in the log, so their encoding never changes.
//!
//! In a split, the *source* is the running cluster, and the *target* is the new one, which gets the moving half of the
//! data. A *summed item* is an integer to which each row adds an amount, such as the total of all balances.

use super::Digest;
use super::calls::Adoption;
use super::sums::Sum;
use crate::codec::{list_records, struct_records};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Parcel {
    /// Partition number of the source. It lets a target refuse the first parcel of a wrong source. `previous` cannot do
    /// that, because in a first parcel it is the id of the split, which all sources share.
    pub(crate) partition: u32,
    /// Counts the parcels of the source, from 1.
    pub(crate) number: u64,
    /// Hash of the parcel before this one.
    pub(crate) previous: Digest,
    /// Replicated time of the source.
    pub(crate) time_us: u64,
    /// The changes of the module's data, which the target's module writes into its half.
    pub(crate) adoptions: Vec<Adoption>,
    /// Each has the module's key of a timer, and an encoded [`Timer`](crate::records::Timer).
    pub(crate) timers: Vec<Change>,
    /// Each has the state key and the value of a record about idempotency keys or sequences.
    pub(crate) records: Vec<Change>,
    /// The values with which the target [checks the summed items](super::sums). Empty while keys are left to copy.
    pub(crate) sums: Vec<Sum>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) key: Vec<u8>,
    /// `None` deletes the key.
    pub(crate) value: Option<Vec<u8>>,
}

struct_records! {
    Parcel { partition, number, previous, time_us, adoptions, timers, records, sums }
    Change { key, value }
}
list_records! { Change }

impl Parcel {
    pub(crate) fn count_keys(&self) -> u64 {
        (self.adoptions.len() + self.timers.len() + self.records.len()) as u64
    }
}
