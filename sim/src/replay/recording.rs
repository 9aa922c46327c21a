//! Saves a call of a log entry, for `quorate replay save`.
//!
//! `core` applies the entry once to list its calls. To save a call, it applies the entry again, and stops just before
//! the call. The [`CallContext`] at this point has all that the module could see, including the writes of earlier
//! operations. The call then runs on a view of this context, which notes each read.
//!
//! To save the call for a later module, that module is first deployed on a copy of this view (`conversion.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::apply::{EntryResult, Skip, apply_skipping};
use quorate_core::context::{CallContext, CallError};
use quorate_core::entry::{Entry, Operation};
use quorate_core::module::{
    CallResult, Export, Instance, ModuleHash, ModuleLimits, Modules as _, WithInstances,
};
use quorate_core::state::{Fault, Order, StateView, Value, Visit, key_after};
use quorate_core::{keys, module_input, query};
use quorate_guest::SessionId;
use quorate_guest::native::ExportedModule;

use super::call::{Call, Input};
use super::conversion::Conversion;
use super::data::{ChangedState, SavedData, SavedSession, session_of};
use super::key_writer::KeyWriter;
use super::outcome::Outcome;
use super::runner::{Runner, Scene, protocol_id, settle};
use super::{FORMAT, Replay, ReplayError, SavedModule, description};
use crate::BrokenInvariant;
use crate::library::Library;
use crate::recorder::{InstanceMode, RecordedCall, Recorder};

const NOTICE: &str = "This file contains data of users. Read it before you commit or share it.";

/// An entry of a cluster's log, and the calls that it has made.
#[derive(Debug)]
pub struct LoggedEntry {
    source: Source,
    result: EntryResult,
    calls: Vec<LoggedCall>,
}

/// A call that can be saved.
#[derive(Debug)]
pub struct LoggedCall {
    /// The function, the arguments, the caller and the time.
    pub call: Call,
    /// The outcome in the cluster. No invariant has run for it.
    pub outcome: Outcome,
    input: Input,
    /// The number of earlier [attempts](Attempt) in the entry.
    attempt: usize,
    ran: RecordedCall,
    runner: Arc<Runner>,
}

/// Additions to the rows that a call has read.
#[derive(Debug, Clone, Copy, Default)]
pub struct SaveOptions<'a> {
    /// Saves all rows and sessions.
    pub whole_state: bool,
    /// Deploys this WebAssembly module on a copy of the data, saves the rows that the call reads there, and takes the
    /// invariants from it.
    pub module: Option<&'a [u8]>,
    /// The names of invariants that must hold after the call. The rows that they read are saved too.
    pub invariants: &'a [String],
}

/// A module that is deployed on a copy of the data before a call is saved.
#[derive(Debug, Clone, Copy)]
pub struct Deployment<'a> {
    /// The WebAssembly module.
    pub code: &'a [u8],
    /// The argument of its migration.
    pub argument: &'a [u8],
}

/// All that is needed to apply an entry.
#[derive(Debug)]
struct Source {
    library: Arc<Library>,
    before: Arc<dyn StateView>,
    index: u64,
    content: Vec<u8>,
    skips: Vec<Skip>,
}

impl LoggedEntry {
    /// Applies the encoded entry `content` to the state `before`, which has the code of the module.
    ///
    /// # Errors
    /// [`ReplayError::Fault`] if the state or the entry cannot be read.
    pub fn new(
        before: &Arc<dyn StateView>,
        index: u64,
        content: &[u8],
        skips: &[Skip],
    ) -> Result<Self, ReplayError> {
        let library = Arc::new(Library::with_engine(crate::wasm::shared_engine()?));
        let before = Arc::clone(before);
        Self::apply(Source {
            library,
            before,
            index,
            content: content.to_vec(),
            skips: skips.to_vec(),
        })
    }

    /// Like [`LoggedEntry::new`], but runs `M` as native code in place of the active module.
    #[doc(hidden)]
    pub fn native<M: ExportedModule>(
        before: &Arc<dyn StateView>,
        index: u64,
        content: &[u8],
    ) -> Result<Self, ReplayError> {
        let library = Arc::new(Library::native());
        if let Some(active) = query::active_module(&**before)? {
            library.insert::<M>(active.hash).map_err(ReplayError::Module)?;
        }
        let before = Arc::clone(before);
        Self::apply(Source { library, before, index, content: content.to_vec(), skips: Vec::new() })
    }

    fn apply(source: Source) -> Result<Self, ReplayError> {
        let watch = Arc::default();
        let result = source.apply(&watch)?;
        let attempts = std::mem::take(&mut lock(&watch).attempts);
        let mut calls: Vec<LoggedCall> = Vec::new();
        for (number, attempt) in attempts.iter().enumerate() {
            // Without isolation, `core` repeats a call that traps in a used instance. Only the second attempt counts.
            if attempts.get(number + 1).is_some_and(|next| next.ran.input == attempt.ran.input) {
                continue;
            }
            let runner = match calls.last() {
                Some(last) if last.runner.hash == attempt.module => Arc::clone(&last.runner),
                _ => Arc::new(source.runner(attempt.module)?),
            };
            calls.push(attempt.describe(number, runner)?);
        }
        Ok(Self { source, result, calls })
    }

    /// Returns the commands, job reports, timers and session hooks of the entry, in order.
    pub fn calls(&self) -> &[LoggedCall] {
        &self.calls
    }

    /// Returns the results and the writes of the whole entry.
    #[doc(hidden)]
    pub fn result(&self) -> &EntryResult {
        &self.result
    }

    /// Saves the call with this position in [`LoggedEntry::calls`].
    ///
    /// # Errors
    /// [`ReplayError::NotSaved`] if there is no such call, or if it has a different outcome outside of its entry.
    /// [`ReplayError::Module`] if the module of `options` cannot be deployed, or an invariant does not exist.
    pub fn save(&self, number: usize, options: &SaveOptions<'_>) -> Result<Replay, ReplayError> {
        self.save_after(number, &[], options)
    }

    /// Like [`LoggedEntry::save`], but first deploys these modules in turn. The module of `options` follows them.
    ///
    /// # Errors
    /// As [`LoggedEntry::save`].
    pub fn save_after(
        &self,
        number: usize,
        deployments: &[Deployment<'_>],
        options: &SaveOptions<'_>,
    ) -> Result<Replay, ReplayError> {
        let index = self.source.index;
        let no_call = || ReplayError::NotSaved(format!("entry {index} has no such call"));
        let logged = self.calls.get(number).ok_or_else(no_call)?;
        let original = &*logged.runner;
        let later = LaterModules::load(logged, deployments, options.module)?;
        let newest = later.newest();

        let context = Arc::new(ContextView(self.source.context_at(logged.attempt)?));
        let view_of = |rows: Arc<dyn StateView>| -> Result<Arc<NotingView>, Fault> {
            let view = NotingView { context: Arc::clone(&context), rows, noted: Mutex::default() };
            // A fix often asks for the caller.
            if let Some(session) = logged.call.session {
                view.note_session(session)?;
            }
            Ok(Arc::new(view))
        };
        let mut view = view_of(context.clone())?;
        let ran = view.run(logged, |scene| original.call(scene))?;
        if (&ran.outcome, &ran.writes, &ran.effects)
            != (&logged.ran.outcome, &logged.ran.writes, &logged.ran.effects)
        {
            return Err(ReplayError::NotSaved(format!(
                "the {} has a different outcome without the earlier calls of entry {index}; it may be at the limit \
                 of its fuel, or depend on the module's memory",
                logged.call.function
            )));
        }
        if !later.modules.is_empty() {
            view = view_of(later.deploy(context.clone())?)?;
        }
        if options.whole_state {
            view.note_whole_state(self.source.sessions()?)?;
        }
        let note_invariants = |writes: &_| {
            view.run(logged, |scene| newest.broken_invariants(scene, writes, options.invariants))
        };
        // An invariant stops at the first wrong row. Before the call it holds, so it reads as far as after a fix.
        note_invariants(&BTreeMap::new())?;
        // The file also serves the cluster's module, so that the test can be seen to fail before the fix.
        let fits =
            |module: &&Runner| module.manifest.state_version == newest.manifest.state_version;
        let deployed = later.modules.last().map(|module| &module.runner);
        for module in [original].into_iter().chain(deployed).filter(fits) {
            note_invariants(&view.run(logged, |scene| module.call(scene))?.writes)?;
        }
        let broken_invariants = later.broken_by_call(context, options.invariants)?;
        Ok(Replay {
            quorate_replay: FORMAT,
            notice: NOTICE.to_owned(),
            module: SavedModule {
                name: newest.manifest.name.clone(),
                version: newest.manifest.version.clone(),
                state_version: newest.manifest.state_version,
                sha256: newest.hash.to_string(),
            },
            call: logged.call.clone(),
            recorded: Outcome { broken_invariants, ..logged.outcome.clone() },
            invariants: options.invariants.to_vec(),
            data: std::mem::take(&mut *lock(&view.noted)),
            input: logged.input.clone(),
            limits: original.limits.clone(),
        })
    }
}

/// The modules that replace the one of a call, in order.
struct LaterModules<'a> {
    logged: &'a LoggedCall,
    modules: Vec<LaterModule<'a>>,
}

struct LaterModule<'a> {
    runner: Runner,
    argument: &'a [u8],
}

impl<'a> LaterModules<'a> {
    fn load(
        logged: &'a LoggedCall,
        deployments: &[Deployment<'a>],
        last: Option<&'a [u8]>,
    ) -> Result<Self, ReplayError> {
        let mut later = Self { logged, modules: Vec::new() };
        let last = last.map(|code| Deployment { code, argument: &[] });
        for Deployment { code, argument } in deployments.iter().copied().chain(last) {
            let runner = Runner::wasm(code, &logged.runner.limits)?;
            runner.check_name(&logged.runner.manifest.name)?;
            if runner.hash != later.newest().hash {
                later.modules.push(LaterModule { runner, argument });
            }
        }
        Ok(later)
    }

    fn newest(&self) -> &Runner {
        self.modules.last().map_or(&*self.logged.runner, |module| &module.runner)
    }

    /// Returns a copy of `rows` on which all modules were deployed.
    fn deploy(&self, rows: Arc<dyn StateView>) -> Result<Arc<dyn StateView>, ReplayError> {
        let mut conversion = Conversion::new(rows, self.logged.call.time_us);
        let mut active = &*self.logged.runner;
        for LaterModule { runner, argument } in &self.modules {
            conversion.deploy(active, runner, argument)?;
            active = runner;
        }
        Ok(conversion.into_state())
    }

    /// Returns those of the newest module's invariants `names` that fail after the call, as the cluster has run it.
    fn broken_by_call(
        &self,
        before: Arc<ContextView>,
        names: &[String],
    ) -> Result<Vec<BrokenInvariant>, ReplayError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let LoggedCall { call, input, ran, .. } = self.logged;
        let mut after = ChangedState::new(before);
        after.write(&ran.writes);
        let state = self.deploy(Arc::new(after))?;
        let scene = Scene { call, input, state, ended_sessions: Vec::new() };
        self.newest().broken_invariants(&scene, &BTreeMap::new(), names)
    }
}

impl Source {
    fn apply(&self, watch: &Arc<Mutex<Watch>>) -> Result<EntryResult, Fault> {
        let recorder = Recorder::new(Arc::clone(&self.library), InstanceMode::Fresh);
        let instantiate =
            |module: ModuleHash, limits: &ModuleLimits| -> Result<Box<dyn Instance>, Fault> {
                let instance = recorder.modules().instantiate(module, limits)?;
                Ok(Box::new(WatchedInstance {
                    instance,
                    module,
                    recorder: recorder.clone(),
                    watch: Arc::clone(watch),
                }))
            };
        let modules = WithInstances::new(&*self.library, instantiate);
        apply_skipping(&self.before, &modules, self.index, &self.content, &self.skips, None)
    }

    /// Applies the entry up to an attempt, and returns the context that the attempt would get.
    fn context_at(&self, attempt: usize) -> Result<CallContext, Fault> {
        let watch = Arc::new(Mutex::new(Watch { stop_at: Some(attempt), ..Watch::default() }));
        let applied = self.apply(&watch);
        let context = lock(&watch).context.take();
        context.ok_or_else(|| {
            applied.err().unwrap_or_else(|| Fault::new("a second run of the entry has fewer calls"))
        })
    }

    fn runner(&self, hash: ModuleHash) -> Result<Runner, Fault> {
        let manifest = query::load_module(&*self.before, &*self.library, hash)?;
        let limits = query::limits(&*self.before)?.module;
        let keys = KeyWriter::new(&self.library, hash)?;
        Ok(Runner { library: Arc::clone(&self.library), hash, manifest, limits, keys })
    }

    /// Returns each session that exists at some point of the entry.
    fn sessions(&self) -> Result<Vec<SessionId>, Fault> {
        let mut sessions = Vec::new();
        let (start, end) = keys::profiles();
        self.before.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
            sessions.extend(session_of(key));
            Visit::More
        })?;
        let entry = Entry::decode(&self.content).map_err(|error| Fault::new(error.to_string()))?;
        for operation in entry.operations {
            if let Operation::CreateSession(new) = operation {
                sessions.push(SessionId::from_bytes(new.session.0));
            }
        }
        Ok(sessions)
    }
}

/// Collects the calls of an entry.
#[derive(Debug, Default)]
struct Watch {
    attempts: Vec<Attempt>,
    /// Ends the entry before the attempt with this number, and keeps its `context`.
    stop_at: Option<usize>,
    context: Option<CallContext>,
}

/// A run of a call that can be saved.
#[derive(Debug)]
struct Attempt {
    module: ModuleHash,
    client_of_session: Option<String>,
    client_without_session: Option<String>,
    ran: RecordedCall,
}

impl Attempt {
    fn describe(&self, number: usize, runner: Arc<Runner>) -> Result<LoggedCall, Fault> {
        let decoded = description::decode(self.ran.export, &self.ran.input, &runner);
        let (mut call, mut input) =
            decoded.ok_or_else(|| Fault::new("a call has a malformed input"))?;
        call.client =
            self.client_of_session.clone().or_else(|| self.client_without_session.clone());
        input.client_without_session.clone_from(&self.client_without_session);
        input.units = Some(self.ran.step_units).filter(|units| *units > 0);
        let outcome = Outcome::of(&self.ran, Vec::new(), &input, &runner);
        Ok(LoggedCall { call, outcome, input, attempt: number, ran: self.ran.clone(), runner })
    }
}

#[derive(Debug)]
struct WatchedInstance {
    instance: Box<dyn Instance>,
    module: ModuleHash,
    /// Records the calls of `instance`.
    recorder: Recorder,
    watch: Arc<Mutex<Watch>>,
}

impl Instance for WatchedInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let is_event = matches!(export, Export::Apply | Export::UserCommand);
        let tag = module_input::split(input).map(|(tag, _)| tag);
        if !is_event || !tag.is_some_and(description::can_be_saved) {
            return self.instance.call(export, input, fuel, context);
        }
        let mut watch = lock(&self.watch);
        if watch.stop_at == Some(watch.attempts.len()) {
            watch.context = Some(std::mem::take(context));
            return Err(Fault::new("the entry has reached the call to save"));
        }
        let result = self.instance.call(export, input, fuel, context)?;
        let ran = self.recorder.take().pop().expect("a call was made");
        let client_of = |session| {
            context.session_client(quorate_protocol::SessionId(session)).map_err(fault_of)
        };
        watch.attempts.push(Attempt {
            module: self.module,
            client_of_session: client_of(description::session_in(input))?,
            client_without_session: client_of([0; 16])?,
            ran: settle(ran, context.limits()),
        });
        Ok(result)
    }
}

/// Shows the rows and the live sessions as the context of a call does.
#[derive(Debug)]
struct ContextView(CallContext);

impl ContextView {
    fn session(&self, id: SessionId) -> Result<SavedSession, Fault> {
        Ok(SavedSession {
            live: self.0.is_session_live(protocol_id(id)).map_err(fault_of)?,
            client: self.0.session_client(protocol_id(id)).map_err(fault_of)?,
        })
    }
}

impl StateView for ContextView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        let Some(id) = session_of(key) else {
            return self.0.get(module_key(key)?).map_err(fault_of);
        };
        let session = self.session(id)?;
        Ok(if session.live { session.profile() } else { None })
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let mut visit = |key: &[u8], value: &Value| visit(&keys::module_entry(key), value);
        let end = end.and_then(keys::module_key_of);
        self.0.scan(module_key(start)?, end, order, &mut visit).map_err(fault_of)
    }
}

/// Shows the sessions of a context and some rows, and notes all that is read.
#[derive(Debug)]
struct NotingView {
    context: Arc<ContextView>,
    rows: Arc<dyn StateView>,
    noted: Mutex<SavedData>,
}

impl NotingView {
    /// Runs `work` on this view. An ended session looks live until it is noted, so `work` runs again if it finds one.
    fn run<T>(
        self: &Arc<Self>,
        logged: &LoggedCall,
        work: impl Fn(&Scene<'_>) -> Result<T, ReplayError>,
    ) -> Result<T, ReplayError> {
        loop {
            let ended_sessions = lock(&self.noted).ended_sessions();
            let scene = Scene {
                call: &logged.call,
                input: &logged.input,
                state: self.clone(),
                ended_sessions,
            };
            let result = work(&scene)?;
            if lock(&self.noted).ended_sessions() == scene.ended_sessions {
                return Ok(result);
            }
        }
    }

    fn note_session(&self, id: SessionId) -> Result<SavedSession, Fault> {
        let session = self.context.session(id)?;
        lock(&self.noted).sessions.insert(id, session.clone());
        Ok(session)
    }

    fn note_whole_state(&self, sessions: Vec<SessionId>) -> Result<(), Fault> {
        let (start, end) = keys::module_data();
        self.scan(&start, Some(&end), Order::Ascending, &mut |_, _| Visit::More)?;
        for session in sessions {
            self.note_session(session)?;
        }
        lock(&self.noted).is_whole_state = true;
        Ok(())
    }
}

impl StateView for NotingView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        if let Some(session) = session_of(key) {
            return Ok(self.note_session(session)?.profile());
        }
        let value = self.rows.get(key)?;
        let mut noted = lock(&self.noted);
        if let Some(value) = &value {
            noted.rows.0.insert(key.to_vec(), value.clone());
        } else {
            noted.absent.insert(key.to_vec());
        }
        Ok(value)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let mut range = (start.to_vec(), end.map_or_else(|| keys::module_data().1, <[u8]>::to_vec));
        let mut note_and_visit = |key: &[u8], value: &Value| {
            lock(&self.noted).rows.0.insert(key.to_vec(), value.clone());
            let answer = visit(key, value);
            match (answer, order) {
                (Visit::More, _) => {}
                (Visit::Stop, Order::Ascending) => range.1 = key_after(key),
                (Visit::Stop, Order::Descending) => range.0 = key.to_vec(),
            }
            answer
        };
        self.rows.scan(start, end, order, &mut note_and_visit)?;
        lock(&self.noted).ranges.push(range);
        Ok(())
    }
}

fn module_key(state_key: &[u8]) -> Result<&[u8], Fault> {
    keys::module_key_of(state_key)
        .ok_or_else(|| Fault::new("a call reads outside of the module's data"))
}

fn fault_of(error: CallError) -> Fault {
    match error {
        CallError::Fault(fault) => fault,
        CallError::Trap(trap) => Fault::new(format!("a read has trapped with {}", trap.slug())),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
