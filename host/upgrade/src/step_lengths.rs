//! Refuses a migration whose result depends on where its steps end.
//!
//! Each step calls the author's function again, with a clean memory. So a sum in a variable is right on a few rows, and
//! wrong on many. So is a value that the function reads before a conversion which changes it. No list of such mistakes
//! is complete, so this file runs the migration twice on the same data, and compares the results:
//!
//! - In *long* steps, the function runs once from its start to its end, as its author has imagined.
//! - In *short* steps, it is interrupted after each of the first rows of each collection, and then after each few hundred
//!   at the latest.
//!
//! Both runs get the same time and seed in their first step, and the libraries pass these on to the later steps
//! (guest-sdk/src/context/carryover.rs). A module whose description does not promise that is not compared.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::apply::{MIGRATION_STEPS_MAX, check_migration_step};
use quorate_core::context::{Access, CallContext, Effect, FuelSource};
use quorate_core::module::{
    Export, Manifest, ModuleHash, ModuleLimits, ModuleReturn, Modules, Trap,
};
use quorate_core::module_input::{CallHeader, migration_body};
use quorate_core::records::NotActivated;
use quorate_core::result::Response;
use quorate_core::state::{Fault, StateView, Value};
use quorate_core::step::{self, StepKind};
use quorate_core::{keys, query};
use quorate_layout::codes::NO_MIGRATION;
use quorate_layout::key::collection_in;
use quorate_layout::names::RESERVED_PREFIX;

use crate::supervisor::Supervisor;
use crate::trial::{TRIAL_INDEX, TrialState};
use crate::version::Version;
use crate::watched_state::WatchedState;

/// The writes of a step are in memory, so even a long step ends after this many bytes.
const LONG_STEP_BYTES: u64 = 128 << 20;
const SHORT_STEP_BYTES: u64 = 256 << 10;
/// The first short steps in a collection have one row each. That number doubles after this many steps, up to [`DOUBLINGS_MAX`] times.
const STEPS_PER_DOUBLING: u32 = 64;
const DOUBLINGS_MAX: u32 = 8;
/// Limit for the collections that are told apart. In a module without collections, each key may look like a name.
const NAMES_MAX: usize = 1000;
const NAMES_SHOWN: usize = 5;
const READS_PER_QUESTION: u64 = 1000;
const SEED: [u8; 16] = *b"short, then long";

const EXPLANATION: &str = "the result depends on where the steps end, because each step calls the function again with \
    new variables. Keep a sum, a counter or other state in an item, a sequence or a map, and before a conversion, read \
    nothing that the migration changes.";

/// The comparison of short and long steps, for the migration that the activation of `new` runs.
#[expect(missing_debug_implementations, reason = "it has a whole state")]
pub struct StepLengths<'a> {
    pub modules: &'a dyn Modules,
    pub new: ModuleHash,
    pub manifest: &'a Manifest,
    pub argument: &'a [u8],
    /// The data before the activation.
    pub before: &'a dyn StateView,
    /// The number of steps in which the trial has succeeded. It bounds the fuel of a long step.
    pub trial_steps: u32,
    /// Is also asked during a step whether to go on. If not, that run fails, and the result must be ignored.
    pub supervisor: Arc<dyn Supervisor>,
}

enum StepLength {
    Short(ShortSteps),
    Long,
}

/// Chooses the length of the short steps. They begin with single rows again at each collection that the migration has not
/// scanned yet. Otherwise a small table after a large one could fit into one short step, and still be divided in the log.
#[derive(Default)]
struct ShortSteps {
    scanned: BTreeSet<String>,
    /// The steps since the last restart with single rows.
    steps: u32,
}

impl ShortSteps {
    fn rows(&self) -> u64 {
        1 << (self.steps / STEPS_PER_DOUBLING).min(DOUBLINGS_MAX)
    }

    /// Counts a step that has scanned these collections. Returns false if it must be repeated with a single row.
    fn advance(&mut self, scanned: BTreeSet<String>) -> bool {
        if scanned.is_subset(&self.scanned) || self.scanned.len() >= NAMES_MAX {
            self.steps += 1;
            return true;
        }
        let had_one_row = self.rows() == 1;
        self.steps = 0;
        if had_one_row {
            self.scanned.extend(scanned);
        }
        had_one_row
    }
}

/// The function that an activation calls, and its input.
struct Migration {
    module: ModuleHash,
    export: Export,
    from: u32,
    header: CallHeader,
    /// Those of a command.
    limits: ModuleLimits,
}

/// A key of the state, and its new value.
type Write = (Vec<u8>, Option<Value>);

/// The result of a run.
#[derive(Default)]
struct Outcome {
    /// The sum of [`change_of_digest`] over all writes. A value that is overwritten cancels out, so this depends only on
    /// the data in the end.
    digest: u64,
    /// The same for each collection.
    digests: BTreeMap<Vec<u8>, u64>,
    effects: Vec<Effect>,
    failure: Option<Failure>,
}

struct Failure {
    response: Response,
    /// The module's error, or the cause of its trap.
    text: String,
}

impl StepLengths<'_> {
    /// Returns the reason to refuse the activation, if there is one. Blocks.
    ///
    /// `new_copy` returns a copy of `before`, of which only one exists at a time. `make_room` is called between steps.
    pub fn compare<S: TrialState, E: From<Fault>>(
        &self,
        new_copy: impl Fn() -> S,
        make_room: impl Fn(&S) -> Result<(), E>,
    ) -> Result<Option<NotActivated>, E> {
        let Some(migration) = self.migration()? else { return Ok(None) };
        let short_steps = StepLength::Short(ShortSteps::default());
        let short = self.run(&migration, short_steps, &new_copy(), &make_room)?;
        let long = self.run(&migration, StepLength::Long, &new_copy(), &make_room)?;
        let difference = match (&short.failure, &long.failure) {
            // The data has changed since the trial.
            (Some(_), Some(failure)) => {
                return Ok(Some(NotActivated::Failed(failure.response.clone())));
            }
            (Some(failure), None) => format!("Short steps fail: {}", failure.text),
            (None, Some(failure)) => format!("A single step fails: {}", failure.text),
            (None, None) if short.digest != long.digest => {
                format!("Short steps store different values in {}", short.differing_names(&long))
            }
            (None, None) if short.effects != long.effects => {
                "Short steps set different timers or send different requests".to_owned()
            }
            (None, None) => return Ok(None),
        };
        let text = format!("{EXPLANATION} {difference}");
        let failure = Response::ApplicationError { code: NO_MIGRATION, payload: text.into_bytes() };
        Ok(Some(NotActivated::Failed(failure)))
    }

    /// Returns `None` unless the activation runs a repeatable migration of the author.
    fn migration(&self) -> Result<Option<Migration>, Fault> {
        let Some(active) = query::active_module(self.before)? else { return Ok(None) };
        let from = active.manifest.state_version;
        let to = self.manifest.state_version;
        if from == to {
            return Ok(None);
        }
        let goes_up = self.manifest.migrates_from.contains(&from);
        let module = if goes_up { self.new } else { active.hash };
        let repeatable = Version::load(self.before, self.modules, module)?.description.repeatable;
        let is_repeatable =
            if goes_up { repeatable.from.contains(&from) } else { repeatable.to.contains(&to) };
        if !is_repeatable {
            return Ok(None);
        }
        let header = CallHeader {
            time_us: query::meta(self.before)?.time_us,
            index: TRIAL_INDEX,
            seed: SEED,
            shows_sessions: true,
            ..CallHeader::default()
        };
        let mut limits = query::limits(self.before)?.module;
        limits.write_bytes_max = limits.write_bytes_max.saturating_add(LONG_STEP_BYTES);
        let export = if goes_up { Export::Migrate } else { Export::MigrateDown };
        Ok(Some(Migration { module, export, from, header, limits }))
    }

    fn run<S: TrialState, E: From<Fault>>(
        &self,
        migration: &Migration,
        mut length: StepLength,
        copy: &S,
        make_room: &impl Fn(&S) -> Result<(), E>,
    ) -> Result<Outcome, E> {
        let mut outcome = Outcome::default();
        let mut cursor = Vec::new();
        let mut number = 0;
        while number < MIGRATION_STEPS_MAX {
            let view = WatchedState::for_scans(copy.view());
            let (returned, context) =
                self.step(migration, &length, number, &cursor, view.clone())?;
            if let StepLength::Short(short_steps) = &mut length
                && !short_steps.advance(view.take_read())
            {
                continue;
            }
            let writes = outcome.add(&*view, &context)?;
            // A copy in memory would have to clone the data that these still share.
            drop((view, context));
            match returned {
                Ok(ModuleReturn::NextStep(next)) => cursor = next,
                Ok(ModuleReturn::Success(_)) => return Ok(outcome),
                Ok(ModuleReturn::ApplicationError { code, payload }) => {
                    let text = String::from_utf8_lossy(&payload).into_owned();
                    return Ok(Outcome::failed(Response::ApplicationError { code, payload }, text));
                }
                Err(trap) => return Ok(self.trapped(trap)),
            }
            copy.write(writes);
            make_room(copy)?;
            number += 1;
        }
        Ok(self.trapped(Trap::OutOfFuel))
    }

    fn trapped(&self, trap: Trap) -> Outcome {
        let cause = match trap {
            Trap::Panicked => self.supervisor.last_panic(),
            Trap::NotAllowed => Some("only the last step may set timers or send requests".into()),
            _ => None,
        };
        Outcome::failed(Response::Trapped(trap), cause.unwrap_or_else(|| trap.slug().to_owned()))
    }

    fn step(
        &self,
        Migration { module, export, from, header, limits }: &Migration,
        length: &StepLength,
        number: u32,
        cursor: &[u8],
        state: Arc<dyn StateView>,
    ) -> Result<(Result<ModuleReturn, Trap>, CallContext), Fault> {
        let (tag, body) = migration_body(*from, self.manifest.state_version, number, cursor);
        let mut input = header.input(tag, |input| input.extend(body.iter().chain(self.argument)));
        let steps = u64::from(self.trial_steps) + 1;
        let fuel = step::limits(limits).fuel_per_command.saturating_mul(steps);
        let supervisor = Arc::clone(&self.supervisor);
        let source = Arc::new(FuelWhileWanted { fuel, reads: AtomicU64::new(0), supervisor });
        let mut context =
            CallContext::new(state, Access::Writes, limits.clone()).with_fuel_source(source);
        context.set_limits(limits, StepKind::mark(&mut input));
        match length {
            StepLength::Short(short_steps) => {
                context.end_step_at_size(short_steps.rows(), SHORT_STEP_BYTES);
            }
            StepLength::Long => context.end_step_at_size(u64::MAX, LONG_STEP_BYTES),
        }
        let mut instance = self.modules.instantiate(*module, limits)?;
        let returned = instance.call(*export, &input, fuel, &mut context)?.outcome;
        Ok((check_migration_step(*export, returned, context.effects()), context))
    }
}

impl Outcome {
    fn failed(response: Response, text: String) -> Self {
        Self { failure: Some(Failure { response, text }), ..Self::default() }
    }

    /// Adds the changes of a step, which has run on `state`. Returns its writes, with keys of the state.
    fn add(&mut self, state: &dyn StateView, step: &CallContext) -> Result<Vec<Write>, Fault> {
        self.effects.extend_from_slice(step.effects());
        let mut writes = Vec::new();
        for (key, value) in step.writes() {
            let state_key = keys::module_entry(key);
            let name = collection_in(key);
            if !name.starts_with(RESERVED_PREFIX.as_bytes()) {
                let old = state.get(&state_key)?;
                let change = change_of_digest(key, old.as_deref(), value.map(|value| &**value));
                self.digest = self.digest.wrapping_add(change);
                if let Some(digest) = self.digests.get_mut(name) {
                    *digest = digest.wrapping_add(change);
                } else if self.digests.len() < NAMES_MAX {
                    self.digests.insert(name.to_vec(), change);
                }
            }
            writes.push((state_key, value.cloned()));
        }
        Ok(writes)
    }

    fn differing_names(&self, other: &Self) -> String {
        let mut differences = self.digests.clone();
        for (name, digest) in &other.digests {
            let difference = differences.entry(name.clone()).or_default();
            *difference = difference.wrapping_sub(*digest);
        }
        differences.retain(|_, difference| *difference != 0);
        let names = differences.keys().map(|name| String::from_utf8_lossy(name));
        let names: Vec<_> = names.take(NAMES_SHOWN).collect();
        if names.is_empty() { "its data".to_owned() } else { names.join(", ") }
    }
}

/// Returns the number by which a write changes the sum of the hashes of all entries.
fn change_of_digest(key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> u64 {
    let hash = |value| BuildHasherDefault::<DefaultHasher>::default().hash_one((key, value));
    hash(new).wrapping_sub(hash(old))
}

/// Ends a long step once its result is no longer wanted.
struct FuelWhileWanted {
    fuel: u64,
    reads: AtomicU64,
    supervisor: Arc<dyn Supervisor>,
}

impl FuelSource for FuelWhileWanted {
    fn after_read(&self, keys: u64) -> u64 {
        let before = self.reads.fetch_add(keys, Ordering::Relaxed);
        let must_ask = before / READS_PER_QUESTION < (before + keys) / READS_PER_QUESTION;
        // Without fuel, the call traps at once.
        if must_ask && !self.supervisor.goes_on(0) { 0 } else { self.fuel }
    }
}

impl fmt::Debug for FuelWhileWanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FuelWhileWanted").field("fuel", &self.fuel).finish_non_exhaustive()
    }
}
