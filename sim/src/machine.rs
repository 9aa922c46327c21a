//! The state machine of one node, with its data in memory and simulated clients.
//!
//! Each operation becomes a log entry, which `core` applies as on a node. The entry is then applied
//! a second time to the same data, in other instances of the module. Both runs must have equal
//! results. Queries and conversions of payloads have no log entry, but run twice too. `Checks::twice` can turn the
//! second runs off.
//!
//! This file has these runs, and the methods that show the state. The submodules add the operations to [`SimMachine`].
//! A [`Recorder`] records each module call of a run, so that the two runs can be compared.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_core::apply::{ApplyEvent, EntryResult, Skip, apply_skipping};
use quorate_core::context::{Access, CallContext, MODULE_DATA};
use quorate_core::entry::{CommandHeader, Entry, NewSession, Operation};
use quorate_core::keys::TimerEvent;
use quorate_core::limits::Limits;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleReturn, Modules as _, Trap};
use quorate_core::module_input::tag;
use quorate_core::query::{self, QueryTarget};
use quorate_core::records::ActiveModule;
use quorate_core::result::OperationResult;
use quorate_core::state::{Order, StateView, Visit};
use quorate_core::step::StepKind;
use quorate_core::validation::PacedValidation;
use quorate_guest::{Level, SessionId, Timestamp};

use crate::divergence::{self, Compare};
use crate::failure::{Failure, ModuleError, Problem};
use crate::library::Library;
use crate::notes::Note;
use crate::recorder::{InstanceMode, RecordedCall, Recorder};
use crate::replay::KeyWriter;
use crate::sim::expect_sound;

mod check;
#[cfg(test)]
mod check_test;
mod clients;
mod invariants;
mod modules;
mod operator;
mod rules;
mod search;
pub(crate) mod snapshots;
mod splits;
mod time;
mod users;
mod validation;

use clients::Client;
pub use clients::{End, Request};
pub use invariants::BrokenInvariant;
use invariants::InvariantWatch;
pub use operator::OperatorCaller;
use rules::RuleWatch;

/// Replicated time before the first log entry, 2025-01-01, in microseconds since the Unix epoch.
pub(crate) const START_US: u64 = 1_735_689_600_000_000;
/// A query may use this many times the fuel of a command. A node has a time limit for queries
/// instead.
const QUERY_FUEL_FACTOR: u64 = 10;

/// Result of an operation of [`SimMachine`].
///
/// The outer error is a [`Problem`]: the module breaks a rule, or the simulation itself failed. The
/// inner result is what the client receives.
pub type SimResult<T> = Result<Result<T, Failure>, Problem>;

/// Additional checks of a simulation. All of them are on by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checks {
    /// Runs every operation and query twice, and compares responses, writes and effects, such as timers. The second
    /// run uses an instance of the module that has already made the same call. This finds modules
    /// that are not deterministic.
    pub twice: bool,
    /// Writes a snapshot and restores it, at the log indexes 1, 2, 4, 8 and so on. The second run
    /// then uses the restored data. Also checks that Quorate's own records in the data fit together.
    pub snapshots: bool,
    /// Decodes and encodes all payloads again, and compares the bytes. This finds errors in the
    /// codec.
    pub codec: bool,
}

impl Default for Checks {
    fn default() -> Self {
        Self { twice: true, snapshots: true, codec: true }
    }
}

/// Fuel that the module used: about one unit for each WebAssembly instruction. Always 0 for native
/// code.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fuel {
    /// Fuel of the last operation or query.
    pub latest: u64,
    /// Fuel of the most expensive operation or query.
    pub most: u64,
    /// Fuel of all operations and queries.
    pub total: u64,
}

impl Fuel {
    fn add(&mut self, calls: &[RecordedCall]) {
        self.latest = calls.iter().map(|call| call.fuel).sum();
        self.most = self.most.max(self.latest);
        self.total += self.latest;
    }
}

/// A call that has spent most of its fuel on work that it skips in a used instance, such as building a static.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ColdCall {
    /// Fuel of the call in a new instance, as on a node.
    pub fuel: u64,
    /// Fuel of the same call, repeated in that instance.
    pub fuel_when_repeated: u64,
}

impl ColdCall {
    /// Each new instance needs some fuel to set up its heap.
    const DIFFERENCE_MIN: u64 = 50_000;

    fn of(call: &RecordedCall) -> Option<Self> {
        let fuel = call.fuel_when_fresh?;
        let difference = fuel.saturating_sub(call.fuel);
        let is_cold = difference > call.fuel.max(Self::DIFFERENCE_MIN);
        if is_cold { Some(Self { fuel, fuel_when_repeated: call.fuel }) } else { None }
    }
}

/// A failed call of a module function for which no client waits, such as `Module::timer`.
///
/// The writes of the call are dropped. The event itself has happened: for example, the session has
/// ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedHook {
    /// The function, in words, such as "the hook for a timer".
    pub hook: &'static str,
    /// The error or trap.
    pub failure: Failure,
}

/// Kind of a payload, for its conversion from and to JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadKind {
    /// A command.
    Command = 1,
    /// The response to a command.
    Response = 2,
    /// A query.
    Query = 3,
    /// The answer to a query.
    Answer = 4,
    /// A request to a client.
    Request = 5,
    /// The message of an application error.
    Error = 6,
}

/// A simulation whose payloads are bytes, and which returns a [`Problem`] instead of panicking.
///
/// Tests usually use [`Sim`](crate::Sim), which is easier to use.
/// [`Sim::into_machine`](crate::Sim::into_machine) returns this type.
pub struct SimMachine {
    pub(crate) state: Arc<InMemoryState>,
    /// Modules for the first run of each operation.
    library: Arc<Library>,
    /// Modules for the second run of each operation.
    second_library: Arc<Library>,
    /// The parts of the two runs that must be equal.
    compare: Compare,
    checks: Checks,
    limits: Limits,
    seed: u64,
    /// Log index of the last entry.
    index: u64,
    now_us: u64,
    clients: BTreeMap<SessionId, Client>,
    sessions_created: u128,
    fuel: Fuel,
    costliest_cold_call: Option<ColdCall>,
    /// Number of module calls, without the second runs.
    calls: u64,
    logged: Vec<(Level, String)>,
    failed_hooks: Vec<FailedHook>,
    invariants: InvariantWatch,
    rules: RuleWatch,
    /// `None` if the simulation has started from a snapshot with wrong records.
    validation: Option<PacedValidation>,
    /// The field paths whose data an upgrade may lose; see [`SimMachine::accept_change`].
    accepted: Vec<String>,
    /// See [`SimMachine::upgrade_warnings`].
    upgrade_warnings: Vec<String>,
}

impl fmt::Debug for SimMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimMachine")
            .field("index", &self.index)
            .field("time", &self.time())
            .field("keys", &self.state.0.len())
            .field("clients", &self.clients)
            .finish_non_exhaustive()
    }
}

/// Arguments of [`SimMachine::new`].
pub(crate) struct MachineConfig {
    pub(crate) library: Arc<Library>,
    pub(crate) second_library: Arc<Library>,
    pub(crate) compare: Compare,
    pub(crate) checks: Checks,
    pub(crate) limits: Limits,
    pub(crate) seed: u64,
    pub(crate) start_us: u64,
}

/// An applied log entry, and the module calls that it made. An entry has only one operation, except in the upload of
/// a module.
struct AppliedOperation {
    applied: EntryResult,
    calls: Vec<RecordedCall>,
}

impl AppliedOperation {
    /// Removes and returns the result of the entry's first operation.
    fn result(&mut self) -> OperationResult {
        self.applied.results.remove(0)
    }

    /// Returns the failure of the first call with this `tag`, the byte that says which kind of call it is, such as
    /// `tag::TIMER`. `None` if that call succeeded or was not made.
    fn failure(&self, tag: u8) -> Option<Failure> {
        let call = self.calls.iter().find(|call| call.tag == Some(tag));
        call.and_then(failure_of)
    }

    /// Returns details of the first trap.
    fn detail(&self) -> Option<&str> {
        self.calls.iter().find_map(RecordedCall::detail)
    }
}

fn failure_of(call: &RecordedCall) -> Option<Failure> {
    match &call.outcome {
        Ok(ModuleReturn::Success(_) | ModuleReturn::NextStep(_)) => None,
        Ok(ModuleReturn::ApplicationError { code, payload }) => {
            Some(Failure::Error(ModuleError { code: *code, payload: payload.clone() }))
        }
        Err(trap) => Some(Failure::of_trap(*trap, call.detail())),
    }
}

impl SimMachine {
    pub(crate) fn new(config: MachineConfig) -> Self {
        Self {
            // A simulation always has the newest level, the version of the replicated behaviour.
            state: Arc::new(snapshots::at_newest_level(InMemoryState::default())),
            library: config.library,
            second_library: config.second_library,
            compare: config.compare,
            checks: config.checks,
            limits: config.limits,
            seed: config.seed,
            index: 0,
            now_us: config.start_us,
            clients: BTreeMap::new(),
            sessions_created: 0,
            fuel: Fuel::default(),
            costliest_cold_call: None,
            calls: 0,
            logged: Vec::new(),
            failed_hooks: Vec::new(),
            invariants: InvariantWatch::default(),
            rules: RuleWatch::default(),
            validation: Some(PacedValidation::default()),
            accepted: Vec::new(),
            upgrade_warnings: Vec::new(),
        }
    }

    /// Runs a query, and returns the answer. `session` is the session that sends the query, if any.
    ///
    /// # Errors
    /// The error or trap of the module, as the inner error.
    pub fn query(&mut self, session: Option<SessionId>, payload: &[u8]) -> SimResult<Vec<u8>> {
        let session = session.map(clients::protocol_id);
        self.run_query(Export::Query, |target| target.input(session, payload))
    }

    /// Calls an export for queries. `input` builds its input, which depends on the active module.
    fn run_query(
        &mut self,
        export: Export,
        input: impl FnOnce(&QueryTarget) -> Vec<u8>,
    ) -> SimResult<Vec<u8>> {
        let state = Arc::clone(&self.state);
        // There is no target while no module is active.
        let Some(target) = QueryTarget::of(&*state, self.index, self.now_us)? else {
            return Ok(Err(Failure::Refused(quorate_core::result::Refusal::NotReady)));
        };
        let fuel = target.limits.module.fuel_per_command;
        let fuel = fuel.saturating_mul(QUERY_FUEL_FACTOR);
        self.call_outside_log("a query", export, &input(&target), fuel, Access::Reads)
    }

    /// Converts JSON to a payload, with the module's export for that.
    ///
    /// # Errors
    /// The inner error if `json` is not a payload of this kind, or if the module has no such
    /// export.
    pub fn payload_from_json(&mut self, kind: PayloadKind, json: &str) -> SimResult<Vec<u8>> {
        self.convert(Export::PayloadFromJson, kind, json.as_bytes())
    }

    /// Converts a payload to JSON, with the module's export for that.
    ///
    /// # Errors
    /// The inner error if `payload` is not of this kind, or if the module has no such export.
    pub fn payload_to_json(&mut self, kind: PayloadKind, payload: &[u8]) -> SimResult<String> {
        let json = self.convert(Export::PayloadToJson, kind, payload)?;
        Ok(json.and_then(|json| {
            String::from_utf8(json).map_err(|_| Failure::of_trap(Trap::BadOutcome, None))
        }))
    }

    /// Calls an export that converts from or to JSON. Its input is one byte for the kind, and then `bytes`.
    fn convert(&mut self, export: Export, kind: PayloadKind, bytes: &[u8]) -> SimResult<Vec<u8>> {
        let input = [&[kind as u8], bytes].concat();
        let fuel = self.limits.module.fuel_per_command;
        self.call_outside_log("a conversion", export, &input, fuel, Access::Nothing)
    }

    /// Calls the module as [`SimMachine::record_outside_log`] does, and returns only the result.
    fn call_outside_log(
        &mut self,
        operation: &str,
        export: Export,
        input: &[u8],
        fuel: u64,
        access: Access,
    ) -> SimResult<Vec<u8>> {
        let call = self.record_outside_log(operation, export, input, fuel, access)?;
        if let Some(failure) = failure_of(&call) {
            return Ok(Err(failure));
        }
        match call.outcome {
            Ok(ModuleReturn::Success(payload)) => Ok(Ok(payload)),
            // Only `NextStep` is left, which a query or a conversion never returns. So any failure will do here.
            _ => Ok(Err(Failure::Void)),
        }
    }

    /// Calls the module without a log entry, and compares the call with a second run. The state does not change: writes
    /// are only recorded. `operation` describes the call in an error message, and `access` says whether the module may
    /// read or write.
    fn record_outside_log(
        &mut self,
        operation: &str,
        export: Export,
        input: &[u8],
        fuel: u64,
        access: Access,
    ) -> Result<RecordedCall, Problem> {
        let mut calls = self.record_call(&self.first_run(), export, input, fuel, access)?;
        if self.checks.twice {
            let recorder = self.second_run(&calls);
            let second_calls = self.record_call(&recorder, export, input, fuel, access)?;
            self.check_equal_calls(operation, &calls, &second_calls)?;
        }
        self.add_to_totals(&calls);
        Ok(calls.pop().expect("one call was made"))
    }

    /// Calls the active module once, and returns a list with the record of this call.
    fn record_call(
        &self,
        recorder: &Recorder,
        export: Export,
        input: &[u8],
        mut fuel: u64,
        access: Access,
    ) -> Result<Vec<RecordedCall>, Problem> {
        let active = self.active()?;
        let limits = &self.limits.module;
        let modules = recorder.modules();
        if !modules.is_loaded(active.hash) {
            query::load_module(&*self.state, &modules, active.hash)?;
        }
        // Right after a split, the module sees other data than `self.state` has at the usual keys.
        let base = self.state_of_module()?;
        let mut context = match access {
            Access::Nothing => CallContext::default(),
            access => CallContext::new(base, access, limits.clone()),
        };
        let mut instance = modules.instantiate(active.hash, limits)?;
        let mut input = input.to_vec();
        if matches!(export, Export::Migrate | Export::MigrateDown) {
            context.set_limits(limits, StepKind::mark(&mut input));
            fuel = context.limits().fuel_per_command;
        }
        instance.call(export, &input, fuel, &mut context)?;
        Ok(recorder.take())
    }

    fn first_run(&self) -> Recorder {
        Recorder::new(Arc::clone(&self.library), InstanceMode::Fresh)
    }

    /// Returns the recorder for the run that repeats `first_calls`. A `Reused` instance makes each call twice, and
    /// only the repeat counts. This exposes a module that keeps data in its memory.
    fn second_run(&self, first_calls: &[RecordedCall]) -> Recorder {
        let mode = match self.compare {
            Compare::Effects => InstanceMode::Reused,
            // The first run has a fresh instance. A reused one may need different fuel, because its memory is not
            // empty. So fuel can be compared only if the second instance is fresh too.
            Compare::EffectsAndFuel => InstanceMode::Fresh,
        };
        Recorder::new(Arc::clone(&self.second_library), mode).repeating(first_calls)
    }

    /// Fails if the module calls of the two runs differ.
    fn check_equal_calls(
        &mut self,
        operation: &str,
        first: &[RecordedCall],
        second: &[RecordedCall],
    ) -> Result<(), Problem> {
        let cold_calls = second.iter().filter_map(ColdCall::of).chain(self.costliest_cold_call);
        self.costliest_cold_call = cold_calls.max_by_key(|call| call.fuel);
        match divergence::find(operation, first, second, self.compare) {
            Some(divergence) => Err(Problem::Divergence(Box::new(divergence))),
            None => Ok(()),
        }
    }

    /// Applies an operation as the next log entry.
    fn apply(&mut self, operation: Operation) -> Result<AppliedOperation, Problem> {
        self.apply_skipping(operation, &[])
    }

    /// Like [`SimMachine::apply`], but leaves out what `skips` names, as nodes do after `quorate repair skip`.
    fn apply_skipping(
        &mut self,
        operation: Operation,
        skips: &[Skip],
    ) -> Result<AppliedOperation, Problem> {
        self.apply_entry(vec![operation], skips)
    }

    /// Applies operations as the next log entry. Keeps the first run, if the second one agrees with it.
    fn apply_entry(
        &mut self,
        operations: Vec<Operation>,
        skips: &[Skip],
    ) -> Result<AppliedOperation, Problem> {
        let index = self.index + 1;
        let description = describe(&operations[0], index, &KeyWriter::default());
        let entry = Entry {
            // Each entry advances the time by a microsecond.
            time_us: self.now_us.saturating_add(1),
            seed: self.entry_seed(index),
            operations,
        };
        let bytes = entry.encode();
        let run = |state: Arc<InMemoryState>, recorder: Recorder| -> Result<_, Problem> {
            let base = state as Arc<dyn StateView>;
            let applied = apply_skipping(&base, &recorder.modules(), index, &bytes, skips, None)?;
            let calls = recorder.take();
            Ok(AppliedOperation { applied, calls })
        };
        let state = Arc::clone(&self.state);
        let first = run(state, self.first_run())?;
        if self.checks.twice {
            // The second run sometimes starts from a snapshot of the same state. If the snapshot loses something that
            // the operation uses, the two runs differ.
            let tests_snapshot = self.checks.snapshots && index.is_power_of_two();
            let state = if tests_snapshot {
                Arc::new(self.restored_from_snapshot()?)
            } else {
                Arc::clone(&self.state)
            };
            let second = run(state, self.second_run(&first.calls))?;
            self.check_equal_calls(&description, &first.calls, &second.calls)?;
            if first.applied.hash != second.applied.hash {
                return Err(Problem::Inconsistent(format!(
                    "two runs of {description} made equal module calls, but their states differ"
                )));
            }
        }
        let hooks_before = self.failed_hooks.len();
        let broken_rule = self.check_rules(&entry.operations[0], &first)?;
        self.commit(index, &first);
        self.validate_records(&description)?;
        let operation = &entry.operations[0];
        if self.ends_a_step(operation)? {
            if !(self.invariants.skips_idle_steps && search::is_idle(operation, &first.calls))
                && let Some(BrokenInvariant { name, message }) = self.newly_broken_invariant()?
            {
                let step = self.describe_step(operation, hooks_before)?;
                return Err(Problem::Invariant { name, step, message });
            }
            if let Some(broken) = broken_rule {
                return Err(broken.into_problem(&self.describe_step(operation, hooks_before)?));
            }
        }
        Ok(first)
    }

    /// Describes the last entry, which has broken an invariant or a rule. `hooks_before` counts the earlier failed hooks.
    fn describe_step(&self, operation: &Operation, hooks_before: usize) -> Result<String, Problem> {
        let keys = match operation {
            Operation::FireTimer { .. } => KeyWriter::from_declared(&self.declared()?),
            _ => KeyWriter::default(),
        };
        let description = describe(operation, self.index, &keys);
        // A failed hook is the likely cause of a broken invariant.
        Ok(match self.failed_hooks.get(hooks_before) {
            Some(FailedHook { hook, failure }) => {
                format!("{description}, in which {hook} failed with {failure}")
            }
            None => description,
        })
    }

    /// Keeps the writes of an applied entry, advances index and time, forgets the clients of ended sessions, and
    /// records the module calls.
    fn commit(&mut self, index: u64, operation: &AppliedOperation) {
        let applied = &operation.applied;
        Arc::make_mut(&mut self.state).write(applied.writes.clone());
        self.index = index;
        self.now_us = applied.ended_us;
        for event in &applied.events {
            if let ApplyEvent::SessionEnded(session, _) = event {
                self.clients.remove(&clients::guest_id(*session));
            }
        }
        self.add_to_totals(&operation.calls);
        self.record_failed_hooks(&operation.calls);
    }

    fn record_failed_hooks(&mut self, calls: &[RecordedCall]) {
        for call in calls {
            let is_hook = matches!(
                call.tag,
                Some(tag::SESSION_EXPIRED | tag::REQUEST_ACKNOWLEDGED | tag::TIMER)
            );
            if is_hook && let Some(failure) = failure_of(call) {
                let hook = divergence::name(call);
                self.failed_hooks.push(FailedHook { hook, failure });
            }
        }
    }

    /// Counts the calls and their fuel, and keeps their log lines.
    fn add_to_totals(&mut self, calls: &[RecordedCall]) {
        self.fuel.add(calls);
        self.calls += calls.len() as u64;
        for note in calls.iter().flat_map(|call| &call.notes) {
            if let Note::Logged(level, text) = note {
                self.logged.push((*level, text.clone()));
            }
        }
    }

    /// Gives later operations different random numbers.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.seed = seed;
    }

    /// Sets the seed, and rounds the log index and the time up. Later random numbers and times then do not depend on the
    /// number of entries that have uploaded the module, which differs between native code and WebAssembly.
    pub(crate) fn restart_random_numbers(&mut self, seed: u64) {
        self.reseed(seed);
        self.index = (self.index + 1).next_multiple_of(1000);
        self.now_us = (self.now_us + 1).next_multiple_of(1000);
    }

    /// Returns an independent copy that checks the invariants and rules, and runs each operation only once.
    pub(crate) fn copy_for_search(&self) -> Self {
        let mut copy = Self {
            state: Arc::clone(&self.state),
            library: Arc::clone(&self.library),
            second_library: Arc::clone(&self.second_library),
            checks: Checks { twice: false, snapshots: false, codec: false },
            limits: self.limits.clone(),
            clients: self.clients.clone(),
            logged: Vec::new(),
            failed_hooks: Vec::new(),
            invariants: self.invariants.clone(),
            rules: self.rules.clone(),
            accepted: self.accepted.clone(),
            upgrade_warnings: Vec::new(),
            ..*self
        };
        copy.set_checks_invariants(true);
        copy
    }

    /// Returns the schema of the payloads that clients send to the active module, or null if it has none.
    pub(crate) fn sent_schema(&self) -> Result<serde_json::Value, Problem> {
        Ok(self.library.sent_schema(&*self.state, self.active()?.hash)?)
    }

    /// Derives the random seed of one entry. The multiplication by an odd constant mixes the bits.
    fn entry_seed(&self, index: u64) -> [u8; 16] {
        let seed_and_index = u128::from(self.seed) << 64 | u128::from(index);
        seed_and_index.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_le_bytes()
    }

    fn active(&self) -> Result<ActiveModule, Problem> {
        query::active_module(&*self.state)?
            .ok_or_else(|| Problem::Inconsistent("no module is active".to_owned()))
    }

    /// Returns the current replicated time.
    pub fn time(&self) -> Timestamp {
        Timestamp::from_micros(self.now_us)
    }

    /// Returns the log index of the last entry.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the hash that nodes use to compare their data. It covers all entries so far.
    ///
    /// # Errors
    /// A [`Problem`] if the simulated data is damaged.
    pub fn hash(&self) -> Result<[u8; 32], Problem> {
        Ok(query::meta(&*self.state)?.hash)
    }

    /// Returns all keys and values that the module stored.
    pub fn data(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let state = expect_sound(self.state_of_module());
        let mut data = BTreeMap::new();
        // The module's keys are those that begin with the byte `MODULE_DATA`, which the module itself does not see.
        let end = [MODULE_DATA + 1];
        let scanned =
            state.scan(&[MODULE_DATA], Some(&end), Order::Ascending, &mut |key, value| {
                data.insert(key[1..].to_vec(), value.to_vec());
                Visit::More
            });
        scanned.expect("data in memory can be read");
        data
    }

    /// Returns time and key of all timers that are set, ordered by time.
    ///
    /// # Errors
    /// A [`Problem`] if the simulated data is damaged.
    pub fn timers(&self) -> Result<Vec<(Timestamp, Vec<u8>)>, Problem> {
        let end_of_time_us = u64::MAX - 1;
        let all = query::due_timers(&*self.state, end_of_time_us, usize::MAX)?;
        // Leave out the timers with which `core` repeats a failed hook.
        let of_module = |timer: query::DueTimer| match TimerEvent::from_name(&timer.name)? {
            TimerEvent::Module(key) => Some((Timestamp::from_micros(timer.due_us), key.to_vec())),
            TimerEvent::SessionEnd(_) | TimerEvent::Acknowledgement(_) => None,
        };
        Ok(all.into_iter().filter_map(of_module).collect())
    }

    /// Returns the fuel that the module used so far.
    pub fn fuel(&self) -> Fuel {
        self.fuel
    }

    /// Returns the costliest [`ColdCall`] so far. Only [`Checks::twice`] finds such calls, and only in WebAssembly.
    pub fn costliest_cold_call(&self) -> Option<ColdCall> {
        self.costliest_cold_call
    }

    /// Returns the number of module calls so far, without the second runs of [`Checks::twice`].
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// Returns all log lines of the module, oldest first.
    pub fn logged(&self) -> &[(Level, String)] {
        &self.logged
    }

    /// Returns all failed calls of `Module::session_expired`, `Module::request_acknowledged` and
    /// `Module::timer`, oldest first.
    pub fn failed_hooks(&self) -> &[FailedHook] {
        &self.failed_hooks
    }
}

/// Describes an operation for error messages.
fn describe(operation: &Operation, index: u64, keys: &KeyWriter) -> String {
    let what = match operation {
        Operation::CreateSession(NewSession { session, .. }) => {
            format!("the creation of session {session}")
        }
        Operation::ContinueSession { session } => format!("the return of session {session}"),
        Operation::CloseSession { session, .. } | Operation::ExpireSession { session, .. } => {
            format!("the end of session {session}")
        }
        Operation::Command { header: CommandHeader { session, .. }, payload } => {
            format!("command {} of session {session}", divergence::payload_text(payload))
        }
        Operation::KeyedCommand { payload, .. } => {
            format!("command {}", divergence::payload_text(payload))
        }
        Operation::UserCommand { user, payload, .. } => {
            format!("command {} of the user {user}", divergence::payload_text(payload))
        }
        Operation::OperatorCommand { .. } => "the correction of an operator".to_owned(),
        Operation::Acknowledge { session, up_to, .. } => {
            format!("the acknowledgement of request {up_to} by session {session}")
        }
        Operation::Void(_) => "a void command".to_owned(),
        Operation::FireTimer { name, .. } => match TimerEvent::from_name(name) {
            Some(TimerEvent::SessionEnd(session)) => {
                format!("the repeated hook for the end of session {session}")
            }
            Some(TimerEvent::Acknowledgement(session)) => {
                format!("the repeated hook for the acknowledgement of session {session}")
            }
            Some(TimerEvent::Module(key)) => format!("timer {}", keys.timer(key)),
            None => "an unknown timer".to_owned(),
        },
        Operation::Activate { .. } | Operation::ActivateDescribed { .. } => {
            "the activation".to_owned()
        }
        Operation::Split(split) => format!("the action `{}` of a split", split.action.name()),
        _ => "an internal operation".to_owned(),
    };
    format!("{what} (entry {index})")
}
