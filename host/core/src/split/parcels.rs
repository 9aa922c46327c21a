//! A split moves half of the data from the running cluster, the *source*, to a new one, the *target*. It does so in
//! steps, and a *parcel* carries the data of one step.
//!
//! The target applies each parcel as one log entry. So the encoding of parcels must never change.

use super::Digest;
use super::calls::Adoption;
use super::sums::Sum;
use crate::codec::{list_records, struct_records};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Parcel {
    /// Partition number of the source. All partitions split under the same id, so the target needs this number to
    /// refuse the first parcel of a wrong source.
    pub(crate) partition: u32,
    /// Counts the parcels of the source, from 1.
    pub(crate) number: u64,
    /// Hash of the parcel before this one. The first parcel has the id of the split instead.
    pub(crate) previous: Digest,
    /// Replicated time of the source. The target advances its own time to at least this.
    pub(crate) time_us: u64,
    /// The changes of the module's data, which the target's module writes into its half.
    pub(crate) adoptions: Vec<Adoption>,
    /// Changed timers. The key is the one that the module has chosen, and the value is an encoded
    /// [`Timer`](crate::records::Timer).
    pub(crate) timers: Vec<Change>,
    /// Changes of the records with which `core` recognises repeated commands, by idempotency key or by number.
    pub(crate) records: Vec<Change>,
    /// Totals over the rows, such as the sum of all balances. The target [checks](super::sums) that both halves add up
    /// to them. Empty while keys are left to copy.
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
