//! Limits the part of the threads for live queries that one caller or one function can take. A running query cannot be
//! interrupted, so only a free thread lets another caller through.

use crate::module_queries::Asker;
use crate::monitor::FunctionId;
use crate::source::short_hash;

/// A group of queries that have a common limit of threads. All visitors count as one caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ThreadShare {
    FunctionOfCaller(u64, FunctionId),
    Caller(u64),
    Function(FunctionId),
    All,
}

impl ThreadShare {
    /// Returns the shares that a query counts against, from the narrowest to the widest.
    pub(crate) fn all_of(asker: &Asker, function: FunctionId) -> [Self; 4] {
        let caller = short_hash(asker);
        [
            Self::FunctionOfCaller(caller, function),
            Self::Caller(caller),
            Self::Function(function),
            Self::All,
        ]
    }

    /// Returns the limit in a pool of this many threads.
    pub(crate) fn threads_of(self, pool: usize) -> usize {
        match self {
            Self::FunctionOfCaller(..) => pool / 2,
            Self::Caller(_) | Self::Function(_) => pool - 1,
            Self::All => pool,
        }
    }
}
