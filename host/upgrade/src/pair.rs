//! The context that all steps of a comparison share: the two modules, and how they relate.
//!
//! The comparison finds stored data that the *new* module would lose. The *old* module is the active one.

use crate::change::Finding;
use crate::conversion::Conversion;
use crate::deployment::Deployment;
use crate::version::Version;

/// The two modules of a [`Deployment`]. At least one of them can describe the types that it stores.
pub(crate) struct Pair<'a> {
    /// Has the states before and after a trial activation of the new module.
    pub(crate) deployment: &'a Deployment<'a>,
    pub(crate) old: &'a Version<'a>,
    pub(crate) new: &'a Version<'a>,
    /// The new module has been active before.
    pub(crate) is_rollback: bool,
    /// The old module was itself activated by a rollback. So the data may have rows of the module that was rolled back.
    pub(crate) follows_rollback: bool,
    /// The *state version* is a number that the author raises for a new layout of the data.
    pub(crate) old_state_version: u32,
    pub(crate) new_state_version: u32,
    /// The conversion that the trial has run.
    pub(crate) conversion: Option<Conversion<'a>>,
}

impl Pair<'_> {
    pub(crate) fn are_both_described(&self) -> bool {
        self.old.is_described && self.new.is_described
    }

    /// Returns true if the data is converted to an earlier state version. `round_trip.rs` checks that conversion.
    pub(crate) fn is_way_back(&self) -> bool {
        self.new_state_version < self.old_state_version
    }

    /// Returns true if the new module declares that it drops this data on purpose.
    pub(crate) fn is_dropped(&self, finding: &Finding) -> bool {
        finding.cause.is_droppable() && self.new.description.dropped.contains(&finding.path)
    }
}
