//! The trait through which the library reaches all collections of a module, whatever their types.
//!
//! The library calls each collection in [`Module::COLLECTIONS`] to check and prepare a deployment,
//! and to report timers and sessions. Authors only write that list, so all methods are hidden.
//!
//! A deployment calls `prepare` of each collection, in as many steps as it needs, then `activate`, and then `start`.
//! The installation of a cluster's first module calls only `start`.

use crate::context::Context;
use crate::error::Result;
use crate::module::{Module, Timer};
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::store::Store;
use crate::store::correction::Correctable;
use crate::store::declaration::Declaration;
use crate::store::division::Division;
use crate::store::jobs::typed_jobs::JobsInterface;
use crate::store::migration::activation::{IndexDescription, PreviousIndexes};
use crate::store::migration::stored::Stored;
use crate::store::sealed::Sealed;

/// The type of [`Module::COLLECTIONS`].
pub type Collections<M> = &'static [&'static dyn Collection<M>];

/// A collection of a module, such as [`Map`](crate::Map) or [`Jobs`](crate::Jobs).
#[diagnostic::on_unimplemented(
    note = "`Jobs<J>` need `#[module(request = Job<J>)]`, and an `Index` belongs in the list of its table"
)]
pub trait Collection<M: Module>: Sealed {
    #[doc(hidden)]
    fn name(&self) -> &'static str;

    /// Returns true if `handle` is this collection or one of its indexes. A `Declaration` identifies the `const` with
    /// which the author has declared a collection or an index.
    #[doc(hidden)]
    fn declares(&self, handle: &Declaration) -> bool {
        self.declaration() == *handle
    }

    /// Describes the types that the collection stores, and then those of its indexes. A renamed collection of timers
    /// has one description for each of its names.
    #[doc(hidden)]
    fn stored(&self) -> Vec<Stored>;

    /// Checks that a stored entry can be decoded. Returns `None` if it belongs to another collection.
    #[doc(hidden)]
    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>>;

    /// Says how a split divides the collection.
    #[doc(hidden)]
    fn division(&self) -> Division<'_, M>;

    /// Describes the indexes. At the next deployment, the new module gets these descriptions as `PreviousIndexes`.
    #[doc(hidden)]
    fn indexes(&self, store: Store<'_>) -> Result<Vec<IndexDescription>> {
        let _ = store;
        Ok(Vec::new())
    }

    /// Describes the collection's background work for operators, as JSON, if there is any.
    #[doc(hidden)]
    fn background_work(&self, store: Store<'_>) -> Result<Option<String>> {
        let _ = store;
        Ok(None)
    }

    /// In the migration of a rollback: converts the rows back to the state version `target`, if each upgrade of the
    /// rows since that version has a way back.
    #[doc(hidden)]
    fn undo_upgrades(&self, cx: &mut Context<'_, M>, target: u32) -> Result<()> {
        let _ = (cx, target);
        Ok(())
    }

    /// Returns the readable indexes that are not valid.
    #[doc(hidden)]
    fn invalid_indexes(&self, _store: Store<'_>, _previous: &PreviousIndexes) -> Vec<Declaration> {
        Vec::new()
    }

    /// Returns true if the collection has an index with this name.
    #[doc(hidden)]
    fn has_index(&self, name: &str) -> bool {
        let _ = name;
        false
    }

    /// Checks a stored row, and appends its index entries to the response of `check::list_entries`.
    #[doc(hidden)]
    fn list_entries(&self, stored: &[u8], value: &[u8], response: &mut Vec<u8>) -> Result<()> {
        let _ = response;
        self.check_entry(stored, value).unwrap_or(Ok(()))
    }

    /// Runs a step of the background work. Returns true if no work is left, and otherwise sets the timer again.
    #[doc(hidden)]
    fn background_step(&self, cx: &mut Context<'_, M>, payload: &[u8]) -> Result<bool> {
        let _ = (cx, payload);
        Ok(true)
    }

    /// Adapts the data of the previous module to this one. For example, a table fills a new index.
    ///
    /// Begins at the position `from`, which is empty in the first step. If the step is spent first, returns the
    /// position at which the next step continues. Must not set timers or send requests.
    #[doc(hidden)]
    fn prepare(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
        from: &[u8],
    ) -> Result<Option<Vec<u8>>> {
        let _ = (cx, previous, from);
        Ok(None)
    }

    /// Called when all collections are prepared. May set timers and send requests.
    #[doc(hidden)]
    fn activate(&self, cx: &mut Context<'_, M>, previous: &PreviousIndexes) -> Result<()> {
        let _ = (cx, previous);
        Ok(())
    }

    /// Called last at each installation and deployment. May set timers and send requests.
    #[doc(hidden)]
    fn start(&self, cx: &mut Context<'_, M>) {
        let _ = cx;
    }

    /// If the collection stores data for each session, returns the bytes that precede the session id in those keys.
    /// After a deployment, the library scans them to find sessions that have ended meanwhile.
    #[doc(hidden)]
    fn sessions_prefix(&self) -> Option<Vec<u8>> {
        None
    }

    /// Adds a session, with the names and values that its client has given it (`capabilities`). Returns false if the
    /// collection has the session already, or does not need it.
    #[doc(hidden)]
    fn begin(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<bool> {
        let _ = (cx, session, capabilities);
        Ok(false)
    }

    /// Returns true if `begin` only lists a session, and grants it nothing.
    #[doc(hidden)]
    fn lists_every_session(&self) -> bool {
        false
    }

    /// Removes the entries of an ended session. Returns false if some are left for a later call.
    #[doc(hidden)]
    fn end(&self, cx: &mut Context<'_, M>, session: SessionId, reason: SessionEnd) -> Result<bool> {
        let _ = (cx, session, reason);
        Ok(true)
    }

    /// Handles a timer that has fired. Returns false if it does not belong to this collection.
    #[doc(hidden)]
    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        let _ = (cx, timer);
        Ok(false)
    }

    /// Returns the collection if its kind can carry out an operator's corrections, and the module allows them.
    #[doc(hidden)]
    fn correctable(&self) -> Option<&dyn Correctable<M>> {
        None
    }

    /// Returns the collection if it is a `TypedJobs`, so that the reports of its workers can reach it.
    #[doc(hidden)]
    fn typed_jobs(&self) -> Option<&dyn JobsInterface<M>> {
        None
    }
}
