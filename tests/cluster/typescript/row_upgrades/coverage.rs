//! Records which events the random histories have reached. The model test would also pass if, for example, every
//! deployment were refused, so it checks that each event has occurred.
//!
//! A *history* is a sequence of actions on one table (`model.rs`). After a deployment, the *background work* converts
//! old rows and fills *staged* indexes, which are not readable yet. *Totals* are the counts and sums of an index.

use std::collections::BTreeSet;

/// Declares [`Event`], and the list of all its variants.
macro_rules! events {
    ($($(#[$comment:meta])* $event:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Event {
            $($(#[$comment])* $event,)*
        }

        const EVENTS: &[Event] = &[$(Event::$event,)*];
    };
}

events! {
    RowPut,
    RowRemoved,
    DuplicateRefused,
    /// A row has a list of days, with an index entry for each. A row with more than 256 days was refused.
    TooManyDaysRefused,
    CommandFailed,
    OperatorSet,
    OperatorPatched,
    OperatorDeleted,
    MissingRowRefused,
    OutdatedCorrectionRefused,
    UnknownFieldRefused,
    /// Steps of the background work have changed the data, and work is left.
    PartialWork,
    WriteDuringWork,
    CorrectionDuringWork,
    DeploymentDuringWork,
    /// The background work has filled the totals of a staged index.
    StagedTotalsFilled,
    StagedBecameReadable,
    Upgrade,
    Rollback,
    DeploymentRefused,
    /// The totals were read while each level of the skip list that holds them had an entry.
    AllLevelsRead,
    /// A sum does not fit into 64 bits. The same holds for the next event.
    HugePositiveSum,
    HugeNegativeSum,
    /// A search had several pages, and two words of one row matched it.
    PagesWithRowThatMatchesTwice,
    /// A search for several words had several pages.
    PagesForSeveralWords,
}

#[derive(Default)]
pub(super) struct Coverage(BTreeSet<Event>);

impl Coverage {
    pub(super) fn add(&mut self, event: Event) {
        self.0.insert(event);
    }

    pub(super) fn assert_complete(&self) {
        let missing: Vec<_> = EVENTS.iter().filter(|event| !self.0.contains(*event)).collect();
        assert!(missing.is_empty(), "no history has reached {missing:?}");
    }
}
