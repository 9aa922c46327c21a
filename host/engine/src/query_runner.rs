//! Runs queries of one module, one after the other.

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_core::context::CallContext;
use quorate_core::module::{CallResult, Export, PayloadKind};
use quorate_core::state::Fault;

use crate::deadline::Epoch;
use crate::engine::QueryError;
use crate::idle_instances::BorrowedInstance;

/// Permit for one [`QueryRunner`]. Their number is limited by
/// [`Config::queries_max`](crate::Config::queries_max).
pub(crate) struct QueryPermit<'a>(&'a AtomicU32);

impl<'a> QueryPermit<'a> {
    /// `running` is the number of permits that exist.
    pub(crate) fn acquire(running: &'a AtomicU32, queries_max: u32) -> Result<Self, QueryError> {
        let add_one = |count| (count < queries_max).then_some(count + 1);
        match running.try_update(Ordering::AcqRel, Ordering::Acquire, add_one) {
            Ok(_) => Ok(Self(running)),
            Err(_) => Err(QueryError::Busy { queries_max }),
        }
    }
}

impl Drop for QueryPermit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Runs queries of one module, one after the other. Created by [`Engine::query_runner`](crate::Engine::query_runner).
///
/// Each query starts from the module's image.
pub struct QueryRunner<'a> {
    // The instance must be given back before the permit, or the next runner might find no room for its own.
    instance: BorrowedInstance,
    _permit: QueryPermit<'a>,
    epoch: &'a Epoch,
}

impl fmt::Debug for QueryRunner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryRunner").field("instance", &self.instance).finish_non_exhaustive()
    }
}

impl<'a> QueryRunner<'a> {
    pub(crate) fn new(
        permit: QueryPermit<'a>,
        instance: BorrowedInstance,
        epoch: &'a Epoch,
    ) -> Self {
        Self { instance, _permit: permit, epoch }
    }

    /// Returns true if the module's live queries report whether they read the time.
    pub fn reports_time(&self) -> bool {
        self.instance.module.manifest.reports_time
    }

    /// Calls `quorate_query` with `input`, in the format of docs/internals/module-abi.md. Blocks.
    ///
    /// After `ticks` of [`Engine::advance_epoch`](crate::Engine::advance_epoch), the outcome is
    /// [`Trap::Deadline`](quorate_core::module::Trap::Deadline).
    ///
    /// # Errors
    /// A [`Fault`] of this node.
    pub fn call(
        &mut self,
        input: &[u8],
        context: &mut CallContext,
        ticks: u64,
    ) -> Result<CallResult, Fault> {
        self.call_export(Export::Query, input, context, ticks)
    }

    /// Calls [`Export::PayloadFromJson`] or [`Export::PayloadToJson`]. Otherwise works like
    /// [`Engine::payload_from_json`](crate::Engine::payload_from_json).
    ///
    /// # Errors
    /// A [`Fault`] of this node.
    pub(crate) fn convert(
        &mut self,
        export: Export,
        kind: PayloadKind,
        bytes: &[u8],
        ticks: u64,
    ) -> Result<CallResult, Fault> {
        let input = [&[kind as u8], bytes].concat();
        self.call_export(export, &input, &mut CallContext::default(), ticks)
    }

    /// Calls any export, like [`QueryRunner::call`].
    ///
    /// # Errors
    /// A [`Fault`] of this node.
    pub fn call_export(
        &mut self,
        export: Export,
        input: &[u8],
        context: &mut CallContext,
        ticks: u64,
    ) -> Result<CallResult, Fault> {
        let deadline = self.epoch.deadline_in(ticks);
        self.instance.run(true, |instance| instance.call_until(export, input, deadline, context))
    }
}
