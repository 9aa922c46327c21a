//! Runs queries of one module, one after the other.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_core::context::CallContext;
use quorate_core::module::{CallResult, Export, PayloadKind, Trap};
use quorate_core::state::Fault;

use crate::compiled_module::CompiledModule;
use crate::deadline::Epoch;
use crate::engine::QueryError;
use crate::guest::Guest;
use crate::idle_instances::{IdleInstances, InstanceKey};
use crate::instance::WasmInstance;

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
/// Queries share an instance, which is faster, until one changes the module's variables. If the module lists these,
/// later runners get the instance too. If earlier queries may have caused a trap, the query runs again in a new instance.
pub struct QueryRunner<'a> {
    _permit: QueryPermit<'a>,
    module: Arc<CompiledModule>,
    /// The host's state for an instance. Each new instance gets a fresh one with the same settings.
    guest: Guest,
    epoch: &'a Epoch,
    /// Instance for the next query, if the last one left it usable.
    instance: Option<Box<WasmInstance>>,
    idle_instances: &'a IdleInstances,
    key: InstanceKey,
    /// True if the first instance comes from `idle_instances`, and the last one goes there.
    pub(crate) shares_instance: bool,
}

impl Drop for QueryRunner<'_> {
    fn drop(&mut self) {
        if let Some(instance) = self.instance.take().filter(|_| self.shares_instance) {
            self.idle_instances.put(self.key, instance);
        }
    }
}

impl fmt::Debug for QueryRunner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryRunner").field("instance", &self.instance).finish_non_exhaustive()
    }
}

impl<'a> QueryRunner<'a> {
    pub(crate) fn new(
        permit: QueryPermit<'a>,
        module: Arc<CompiledModule>,
        guest: Guest,
        epoch: &'a Epoch,
        idle_instances: &'a IdleInstances,
        key: InstanceKey,
    ) -> Self {
        let shares_instance = module.variables.are_listed();
        Self {
            _permit: permit,
            module,
            guest,
            epoch,
            instance: None,
            idle_instances,
            key,
            shares_instance,
        }
    }

    /// Returns true if the module's live queries report whether they read the time.
    pub fn reports_time(&self) -> bool {
        self.module.reports_time
    }

    /// Calls `quorate_query` with `input`, in the format of docs/internals/module-abi.md. Blocks.
    ///
    /// After `ticks` of [`Engine::advance_epoch`](crate::Engine::advance_epoch), the outcome is
    /// [`Trap::Deadline`]. `context` should only allow reads, because the query may run twice.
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
        if self.instance.is_none() && self.shares_instance {
            self.instance = self.idle_instances.take(self.key);
        }
        // This runs at most twice, because a trap discards the instance, and the result of a new instance is final.
        loop {
            let used = self.instance.take();
            let was_used = used.is_some();
            let mut instance = match used {
                Some(instance) => instance,
                None => Box::new(WasmInstance::new(
                    Arc::clone(&self.module),
                    self.guest.for_new_instance(),
                )?),
            };
            let deadline = self.epoch.deadline_in(ticks);
            let result = instance.call_until(export, input, deadline, context)?;
            // If the variables are listed, an earlier call can only have taken memory away.
            let may_be_disturbed =
                was_used && (!self.module.variables.are_listed() || instance.has_lacked_memory());
            if !result.discard_instance {
                self.instance = Some(instance);
            }
            // A timeout would only happen again.
            let needs_retry =
                may_be_disturbed && matches!(result.outcome, Err(trap) if trap != Trap::Deadline);
            if !needs_retry {
                return Ok(result);
            }
        }
    }
}
