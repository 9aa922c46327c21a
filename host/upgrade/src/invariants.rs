//! Runs the invariants of a module, outside the log. An *invariant* is a function of the module that reads the data,
//! and fails with a message if the data breaks the author's rule.
//!
//! The module's library answers two reserved queries, which arrive at `quorate_query` without a session:
//!
//! | query | answer |
//! |---|---|
//! | `{"quorate.invariants":null}` | the names, as in `{"quorate.invariants":["total-is-the-sum"]}`. Any other outcome means that there are none |
//! | `{"quorate.invariants":"total-is-the-sum"}` | any success if the invariant holds, and otherwise an application error or a trap |
//!
//! An invariant may read any amount of data, so each read fills its fuel again. A loop still ends: without reads it
//! runs out of fuel, and the number of reads is limited in proportion to the data.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use quorate_core::context::{Access, CallContext, FuelSource};
use quorate_core::keys;
use quorate_core::module::{Export, ModuleReturn, Modules, Trap};
use quorate_core::query::{self, QueryTarget};
use quorate_core::state::{Fault, StateView};
use quorate_layout::calls::INVARIANTS_QUERY;

use crate::entries;
use crate::supervisor::Supervisor;

/// Fuel for the list of names.
const LIST_FUEL: u64 = 100_000_000;
/// Fuel between two reads, enough for some seconds.
const FUEL_BETWEEN_READS: u64 = 4_000_000_000;
/// An invariant may read this many keys, however small the data is.
const READS_MIN: u64 = 100_000;
/// An invariant may read this many times the keys that the module has stored.
const READS_PER_KEY: u64 = 100;
/// An invariant asks after this many reads whether it should stop.
const READS_PER_STOP_CHECK: u64 = 1000;

/// The invariants of the module that is active in a state.
#[expect(missing_debug_implementations, reason = "it has a whole state")]
pub struct Invariants<'a> {
    modules: &'a dyn Modules,
    state: Arc<dyn StateView>,
    target: QueryTarget,
    supervisor: Arc<dyn Supervisor>,
}

impl<'a> Invariants<'a> {
    /// `target` must belong to `state`.
    pub fn new(
        modules: &'a dyn Modules,
        state: Arc<dyn StateView>,
        target: QueryTarget,
        supervisor: Arc<dyn Supervisor>,
    ) -> Result<Self, Fault> {
        if !modules.is_loaded(target.module) {
            query::load_module(&*state, modules, target.module)?;
        }
        Ok(Self { modules, state, target, supervisor })
    }

    pub fn names(&self) -> Result<Vec<String>, Fault> {
        let outcome = self.ask(None, LIST_FUEL, self.context())?;
        let Ok(ModuleReturn::Success(answer)) = outcome else { return Ok(Vec::new()) };
        let list = answer.strip_prefix(INVARIANTS_QUERY.as_bytes());
        let list = list.and_then(|rest| rest.strip_suffix(b"}")).unwrap_or_default();
        Ok(serde_json::from_slice(list).unwrap_or_default())
    }

    /// Runs an invariant, and returns its message if it fails. An invariant that the supervisor stops fails too.
    pub fn failure(&self, name: &str) -> Result<Option<String>, Fault> {
        let reads = ReadBudget {
            state: Arc::clone(&self.state),
            supervisor: Arc::clone(&self.supervisor),
            reads: AtomicU64::new(0),
            stored_keys: OnceLock::new(),
        };
        let context = self.context().with_fuel_source(Arc::new(reads));
        Ok(match self.ask(Some(name), FUEL_BETWEEN_READS, context)? {
            Ok(ModuleReturn::Success(_) | ModuleReturn::NextStep(_)) => None,
            Ok(ModuleReturn::ApplicationError { payload, .. }) => {
                Some(String::from_utf8_lossy(&payload).into_owned())
            }
            Err(trap) => Some(self.explain(trap)),
        })
    }

    fn explain(&self, trap: Trap) -> String {
        match trap {
            Trap::Panicked => {
                self.supervisor.last_panic().unwrap_or_else(|| "it panics".to_owned())
            }
            Trap::OutOfFuel => {
                format!("it does not end, or reads the data more than {READS_PER_KEY} times")
            }
            Trap::NotAllowed => "it tries to change something, but may only read".to_owned(),
            Trap::Wasm => "it traps, for example because the module's memory is full".to_owned(),
            other => format!("it traps with {}", other.slug()),
        }
    }

    fn context(&self) -> CallContext {
        CallContext::new(Arc::clone(&self.state), Access::Reads, self.target.limits.module.clone())
    }

    fn ask(
        &self,
        name: Option<&str>,
        fuel: u64,
        mut context: CallContext,
    ) -> Result<Result<ModuleReturn, Trap>, Fault> {
        let query = format!("{INVARIANTS_QUERY}{}}}", serde_json::Value::from(name));
        let input = self.target.input(None, query.as_bytes());
        let mut instance = self.modules.instantiate(self.target.module, context.limits())?;
        Ok(instance.call(Export::Query, &input, fuel, &mut context)?.outcome)
    }
}

/// Gives an invariant new fuel, until it has read too much or the supervisor stops it.
struct ReadBudget {
    state: Arc<dyn StateView>,
    supervisor: Arc<dyn Supervisor>,
    reads: AtomicU64,
    /// Counted only for an invariant that exceeds [`READS_MIN`].
    stored_keys: OnceLock<u64>,
}

impl ReadBudget {
    fn allows(&self, reads: u64) -> bool {
        // If the state cannot be read, the invariant's own reads report that.
        let count = || entries::count(&*self.state, &keys::module_data(), &*self.supervisor);
        let stored_keys = || *self.stored_keys.get_or_init(|| count().unwrap_or(0));
        self.supervisor.goes_on(0) && (reads <= READS_MIN || reads <= stored_keys() * READS_PER_KEY)
    }
}

impl FuelSource for ReadBudget {
    fn after_read(&self, keys: u64) -> u64 {
        let before = self.reads.fetch_add(keys, Ordering::Relaxed);
        let reads = before + keys;
        let must_ask = before / READS_PER_STOP_CHECK < reads / READS_PER_STOP_CHECK;
        // Without fuel, the call traps at once.
        let must_end = must_ask && !self.allows(reads);
        if must_end { 0 } else { FUEL_BETWEEN_READS }
    }
}

impl fmt::Debug for ReadBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadBudget").field("reads", &self.reads).finish_non_exhaustive()
    }
}
