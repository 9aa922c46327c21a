//! A fake module for the tests of `core`. Instead of WebAssembly, it runs *scripts*, which are lists of [`Action`]s.
//!
//! The input of each call is a header and a body. The *tag* in the header says which kind of call it is, and so where
//! its script comes from:
//!
//! - The payload of a command is a script. `[Put("k", "v"), Say("ok")]` writes the key `k`, and responds with `ok`.
//! - The module's [`Code`] has the scripts for `init`, the migrations and the preparation. The latter two can run in
//!   *steps*, one call for each: `[Put(..), EndStep, Put(..)]` has the steps 0 and 1. Step 0 returns a *cursor*, which
//!   the host passes to step 1. Here a cursor is just the number of the next step, written twice: `[1, 1]`.
//! - A *hook* is a call for an event of a session, such as its creation. It stores its body under `seen/TAG/SESSION`,
//!   for the test to check. It then runs the script that the test has stored under `hook/TAG`, if there is one.

use std::sync::{Arc, Mutex};

use quorate_core::codec::{RecordReader, RecordWriter};
use quorate_core::context::{CallContext, CallError, Isolation};
use quorate_core::module::{
    CallResult, Export, Instance, MALFORMED_PAYLOAD, Manifest, ModuleHash, ModuleLimits,
    ModuleRejection, ModuleReturn, Modules, Trap,
};
use quorate_core::module_input::{HEADER_BYTES, tag};
use quorate_core::records::Record;
use quorate_core::state::{Fault, Order, Visit};
use quorate_core::stored_modules::hash_of;
use serde_json::Value;

use super::script::{Action, actions, script};
use super::splitting;

/// Code of a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Code {
    pub(crate) manifest: Manifest,
    /// `None` if the module does not export `init`.
    pub(crate) init: Option<Vec<Action>>,
    pub(crate) migrate: Vec<Action>,
    pub(crate) migrate_down: Vec<Action>,
    /// `None` if the module does not export `_quorate_prepare`.
    pub(crate) prepare: Option<Vec<Action>>,
    /// Number of bytes that make the code longer.
    pub(crate) padding: usize,
}

impl Code {
    pub(crate) fn new(version: &str, state_version: u32) -> Self {
        Self {
            manifest: Manifest {
                name: "scripted".to_owned(),
                version: version.to_owned(),
                state_version,
                migrates_from: Vec::new(),
                migrates_down_to: Vec::new(),
                codec: "raw".to_owned(),
            },
            init: None,
            migrate: Vec::new(),
            migrate_down: Vec::new(),
            prepare: None,
            padding: 0,
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = RecordWriter::new();
        out.bytes(&self.manifest.to_bytes());
        out.u8(u8::from(self.init.is_some()));
        out.bytes(&script(self.init.as_deref().unwrap_or_default()));
        out.bytes(&script(&self.migrate));
        out.bytes(&script(&self.migrate_down));
        if let Some(prepare) = &self.prepare {
            out.u8(1).bytes(&script(prepare));
        }
        out.raw(&vec![0; self.padding]);
        out.finish()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut input = RecordReader::new(bytes);
        let manifest = Manifest::from_bytes(input.bytes().ok()?).ok()?;
        let has_init = input.u8().ok()? == 1;
        let init = actions(input.bytes().ok()?);
        let migrate = actions(input.bytes().ok()?);
        let migrate_down = actions(input.bytes().ok()?);
        // A byte 1 announces the script of the preparation. The padding after it consists of zeros.
        let rest = input.rest();
        let (prepare, padding) = match rest.strip_prefix(&[1]) {
            Some(after_marker) => {
                let mut input = RecordReader::new(after_marker);
                let prepare = actions(input.bytes().ok()?);
                (Some(prepare), input.rest().len())
            }
            None => (None, rest.len()),
        };
        let init = if has_init { Some(init) } else { None };
        Some(Self { manifest, init, migrate, migrate_down, prepare, padding })
    }

    pub(crate) fn hash(&self) -> ModuleHash {
        hash_of(&self.to_bytes())
    }
}

/// A call of a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) module: ModuleHash,
    pub(crate) export: Export,
    pub(crate) input: Vec<u8>,
    /// Number of earlier calls in the same instance.
    pub(crate) earlier_calls: u32,
}

/// `input` begins with a header: the time (8 bytes), the index of the entry (8), the position in it (4), the random
/// seed (16), the session (16), a byte that is 1 if there is a session, the tag (1), and flags (8).
impl Call {
    pub(crate) fn time_us(&self) -> u64 {
        u64::from_le_bytes(self.input[..8].try_into().unwrap())
    }

    pub(crate) fn tag(&self) -> u8 {
        self.input[53]
    }

    pub(crate) fn seed(&self) -> &[u8] {
        &self.input[20..36]
    }

    pub(crate) fn session(&self) -> Option<[u8; 16]> {
        (self.input[52] == 1).then(|| self.input[36..52].try_into().unwrap())
    }

    /// Returns the first byte of the flags.
    pub(crate) fn flags(&self) -> u8 {
        self.input[54]
    }

    pub(crate) fn body(&self) -> &[u8] {
        &self.input[HEADER_BYTES..]
    }
}

/// Loads scripted modules, and records their calls.
#[derive(Debug, Clone, Default)]
pub(crate) struct ScriptedModules {
    loaded: Arc<Mutex<Vec<(ModuleHash, Code)>>>,
    calls: Arc<Mutex<Vec<Call>>>,
}

impl ScriptedModules {
    /// Returns and removes the calls recorded so far.
    pub(crate) fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut *self.calls.lock().unwrap())
    }

    /// Forgets the loaded modules, like a node that restarts.
    pub(crate) fn unload(&self) {
        self.loaded.lock().unwrap().clear();
    }
}

impl Modules for ScriptedModules {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        let rejected =
            |code: &'static str| Ok(Err(ModuleRejection { code, detail: String::new() }));
        if code.len() as u64 > limits.module_bytes_max {
            return rejected("module-too-large");
        }
        let Some(code) = Code::from_bytes(code) else {
            return rejected("module-invalid");
        };
        let manifest = code.manifest.clone();
        self.loaded.lock().unwrap().push((hash, code));
        Ok(Ok(manifest))
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        let loaded = self.loaded.lock().unwrap();
        loaded.iter().any(|(loaded, _)| *loaded == hash)
    }

    /// Is higher than the level of a new cluster, so that tests can raise the engine level.
    fn level_max(&self) -> u32 {
        3
    }

    fn instantiate(&self, hash: ModuleHash, _: &ModuleLimits) -> Result<Box<dyn Instance>, Fault> {
        let loaded = self.loaded.lock().unwrap();
        let (_, code) = loaded
            .iter()
            .find(|(loaded, _)| *loaded == hash)
            .ok_or_else(|| Fault::new(format!("module {hash} is not loaded")))?;
        Ok(Box::new(ScriptedInstance {
            hash,
            code: code.clone(),
            calls: Arc::clone(&self.calls),
            earlier_calls: 0,
        }))
    }
}

#[derive(Debug)]
struct ScriptedInstance {
    hash: ModuleHash,
    code: Code,
    calls: Arc<Mutex<Vec<Call>>>,
    earlier_calls: u32,
}

impl Instance for ScriptedInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        if export == Export::Prepare && self.code.prepare.is_none() {
            let outcome = Err(Trap::NoSuchExport);
            return Ok(CallResult { outcome, fuel: 0, charged_fuel: 0, discard_instance: false });
        }
        if export == Export::PayloadToJson {
            let outcome = Ok(command_as_json(&input[1..]));
            return Ok(CallResult { outcome, fuel: 1, charged_fuel: 1, discard_instance: false });
        }
        let call = Call {
            module: self.hash,
            export,
            input: input.to_vec(),
            earlier_calls: self.earlier_calls,
        };
        self.calls.lock().unwrap().push(call.clone());
        let mut run = ScriptRun {
            is_shared: self.earlier_calls > 0 && context.isolation() != Isolation::Full,
            session: call.session(),
            fuel: 1,
            fuel_max: fuel,
            discard_instance: false,
            response: Vec::new(),
            next_step: None,
            context,
        };
        self.earlier_calls += 1;
        let ended = run.dispatch(&self.code, &call);
        run.finish(ended)
    }
}

/// Writes a command in JSON again, as a module with types would: `fee` has the default 0, and `pin` is only read.
fn command_as_json(payload: &[u8]) -> ModuleReturn {
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(payload) else {
        return ModuleReturn::ApplicationError { code: MALFORMED_PAYLOAD, payload: Vec::new() };
    };
    fields.remove("pin");
    fields.entry("fee").or_insert_with(|| 0.into());
    fields.sort_keys();
    ModuleReturn::Success(Value::Object(fields).to_string().into_bytes())
}

/// The result of an action or a script that has not trapped.
#[derive(Clone, Copy)]
enum Ending {
    Completed,
    /// An application error, with its code.
    Failed(u32),
}

/// One call of the module, while its script runs.
struct ScriptRun<'a> {
    /// Set if the instance has served another call.
    is_shared: bool,
    session: Option<[u8; 16]>,
    fuel: u64,
    fuel_max: u64,
    discard_instance: bool,
    response: Vec<u8>,
    /// Cursor for the next step of a migration.
    next_step: Option<Vec<u8>>,
    context: &'a mut CallContext,
}

impl ScriptRun<'_> {
    /// Chooses the script for a call, and runs it.
    fn dispatch(&mut self, code: &Code, call: &Call) -> Result<Ending, CallError> {
        match (call.export, call.tag()) {
            (Export::Init, _) => match &code.init {
                Some(init) => self.run(init),
                None => Err(Trap::NoSuchExport.into()),
            },
            (Export::Migrate, tag) => self.migrate(&code.migrate, tag, call.body()),
            (Export::MigrateDown, tag) => self.migrate(&code.migrate_down, tag, call.body()),
            // The host asks the active module to describe its indexes for the next module. The host must keep only
            // the response of this call, and drop its write.
            (Export::Prepare, tag::DESCRIBE) => self
                .run(&[Action::Put(b"lost".to_vec(), Vec::new()), Action::Say(b"kept".to_vec())]),
            (Export::Prepare, _) => {
                let (_previous_description, cursor) = split_field(call.body());
                // The cursor begins with the number of this step. Step 0 has no cursor.
                let number = cursor.first().copied().unwrap_or(0);
                self.run_step(code.prepare.as_ref().unwrap(), number)
            }
            // A command in JSON is not a script, but stands for a command that the SDK handles itself. Respond with the
            // flags, so that a test can check them. They are 1 while a split has frozen the cluster.
            (Export::Apply, tag::COMMAND) if call.body().starts_with(b"{") => {
                self.run(&[Action::Say(vec![call.flags() & 1])])
            }
            (Export::Apply, tag::DESCRIBE_SPLIT) => self.run(&splitting::describe()),
            (Export::Apply, tag::FIND_OWNERS) => self.run(&splitting::find_owners(call.body())),
            (Export::Apply, tag::ADOPT) => self.run(&splitting::adopt(call.body())),
            (Export::Apply, tag::COMMAND | tag::CORRECTION) => self.run(&actions(call.body())),
            (Export::UserCommand, tag::COMMAND) => {
                let (_user, payload) = split_field(call.body());
                self.run(&actions(payload))
            }
            (Export::Apply, tag::TIMER) => {
                let (_due_time, rest) = call.body().split_at(8);
                let (key, payload) = split_field(rest);
                self.context.put(&[b"fired/", key].concat(), b"")?;
                self.run(&actions(payload))
            }
            (Export::Apply, hook) => self.hook(hook, call.body()),
            (export, _) => panic!("{export:?} is not called by entries"),
        }
    }

    /// Turns the result of [`Self::dispatch`] into the result of the call.
    fn finish(self, ended: Result<Ending, CallError>) -> Result<CallResult, Fault> {
        let outcome = match ended {
            Ok(Ending::Completed) => match self.next_step {
                Some(cursor) => Ok(ModuleReturn::NextStep(cursor)),
                None => Ok(ModuleReturn::Success(self.response)),
            },
            Ok(Ending::Failed(code)) => {
                Ok(ModuleReturn::ApplicationError { code, payload: self.response })
            }
            Err(CallError::Trap(trap)) => Err(trap),
            Err(CallError::Fault(fault)) => return Err(fault),
        };
        let discard_instance = self.discard_instance || outcome.is_err();
        Ok(CallResult { outcome, fuel: self.fuel, charged_fuel: self.fuel, discard_instance })
    }

    /// Runs a step of a migration. The first step has its own tag, and no number.
    fn migrate(&mut self, script: &[Action], tag: u8, body: &[u8]) -> Result<Ending, CallError> {
        let number = if tag == tag::MIGRATE { 0 } else { checked_step_number(body) };
        self.run_step(script, number)
    }

    /// Runs the part `number` of a script that `EndStep` divides. Asks for another step if a further part follows.
    fn run_step(&mut self, script: &[Action], number: u8) -> Result<Ending, CallError> {
        let mut steps = script.split(|action| *action == Action::EndStep);
        let step = steps.nth(number.into()).unwrap();
        let ended = self.run(step)?;
        if steps.next().is_some() {
            self.next_step = Some(vec![number + 1; 2]);
        }
        Ok(ended)
    }

    fn hook(&mut self, hook: u8, body: &[u8]) -> Result<Ending, CallError> {
        // A test makes the creation of a session fail by giving the session the capability `reject` or `trap`.
        if hook == tag::SESSION_CREATED {
            if body.windows(6).any(|text| text == b"reject") {
                // The host must drop this write together with the session. The error code below is arbitrary.
                self.context.put(b"rejected", b"")?;
                return Ok(Ending::Failed(9));
            }
            if body.windows(4).any(|text| text == b"trap") {
                return Err(Trap::Wasm.into());
            }
        }
        // The id of a session in these tests is one byte, repeated 16 times.
        let session = self.session.unwrap()[0];
        self.context.put(&hook_key(hook, session), body)?;
        let stored_script = self.context.get(format!("hook/{hook}").as_bytes())?;
        stored_script.map_or(Ok(Ending::Completed), |bytes| self.run(&actions(&bytes)))
    }

    fn run(&mut self, actions: &[Action]) -> Result<Ending, CallError> {
        for action in actions {
            if let Ending::Failed(code) = self.run_action(action)? {
                return Ok(Ending::Failed(code));
            }
        }
        Ok(Ending::Completed)
    }

    fn run_action(&mut self, action: &Action) -> Result<Ending, CallError> {
        match action {
            Action::Put(key, value) => self.context.put(key, value)?,
            Action::PutZeros(key, count) => self.context.put(key, &vec![0; *count as usize])?,
            Action::Delete(key) => self.context.delete(key)?,
            Action::Get(key) => match self.context.get(key)? {
                Some(value) => self.response.extend_from_slice(&value),
                None => self.response.push(b'-'),
            },
            Action::Scan(limit) => self.scan(*limit as usize)?,
            Action::Say(text) => self.response.extend_from_slice(text),
            Action::SayZeros(count) => {
                self.response.resize(self.response.len() + *count as usize, 0)
            }
            Action::Fail(code) => return Ok(Ending::Failed(*code)),
            Action::Trap(trap) => return Err((*trap).into()),
            Action::TrapIfShared if self.is_shared => return Err(Trap::Wasm.into()),
            Action::GrowIfShared if self.is_shared => {
                let limit = self.context.limits().response_bytes_max as usize;
                self.response.resize(limit + 1, 0);
            }
            Action::TrapIfShared | Action::GrowIfShared => {}
            Action::DiscardInstance => self.discard_instance = true,
            Action::Panic => panic!("the engine is broken"),
            Action::OverflowNativeStack => {
                return Err(CallError::Fault(Fault::of_operation("no stack is left")));
            }
            Action::EndStep => panic!("only a migration has steps"),
            Action::NextStep(cursor) => self.next_step = Some(cursor.clone()),
            Action::TrapIf(key) => {
                if self.context.get(key)?.is_some() {
                    return Err(Trap::Wasm.into());
                }
            }
            Action::Burn(fuel) => {
                self.fuel += fuel;
                if self.fuel > self.fuel_max {
                    return Err(Trap::OutOfFuel.into());
                }
            }
            effect => self.context.emit(&encode_effect(effect, self.session))?,
        }
        Ok(Ending::Completed)
    }

    fn scan(&mut self, limit: usize) -> Result<(), CallError> {
        let mut keys = 0;
        let response = &mut self.response;
        self.context.scan(b"", None, Order::Ascending, &mut |key, _| {
            if keys == limit {
                return Visit::Stop;
            }
            keys += 1;
            response.extend_from_slice(key);
            Visit::More
        })
    }
}

/// Returns the number of a later step of a migration. Checks that the host has passed on the previous step's cursor.
fn checked_step_number(body: &[u8]) -> u8 {
    // After two state versions (u32 each), the body has the number of the step (u32), the length of the
    // cursor (u32), and the cursor.
    let fields = body[8..].first_chunk::<10>().unwrap();
    let step_number = fields[0];
    let cursor_length = &fields[4..8];
    let cursor = &fields[8..];
    assert_eq!(*cursor_length, 2_u32.to_le_bytes());
    assert_eq!(*cursor, [step_number; 2], "the cursor is that of the step before");
    step_number
}

/// Splits off a field that begins with its length as `u32`. Returns its content, and the bytes after it.
fn split_field(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (length, rest) = bytes.split_first_chunk().unwrap();
    rest.split_at(u32::from_le_bytes(*length) as usize)
}

/// Key under which a hook stores its input.
pub(crate) fn hook_key(hook: u8, session: u8) -> Vec<u8> {
    format!("seen/{hook}/{session}").into_bytes()
}

/// Encodes an action as an effect (docs/internals/module-abi.md, "Effects"). `session` is that of the call.
fn encode_effect(effect: &Action, session: Option<[u8; 16]>) -> Vec<u8> {
    let request = |sessions: &[[u8; 16]], payload: &[u8]| {
        let count = (sessions.len() as u32).to_le_bytes();
        [&[1], &count[..], sessions.as_flattened(), payload].concat()
    };
    match effect {
        Action::Request(sessions, payload) => {
            let sessions: Vec<_> = sessions.iter().map(|session| [*session; 16]).collect();
            request(&sessions, payload)
        }
        Action::RequestSelf(payload) => request(session.as_slice(), payload),
        Action::SetTimer(due, key, payload) => {
            let length = (key.len() as u32).to_le_bytes();
            [&[2], &due.to_le_bytes()[..], &length, key, payload].concat()
        }
        Action::CancelTimer(key) => [&[3], &key[..]].concat(),
        Action::Close(session) => [&[4; 1], &[*session; 16][..]].concat(),
        other => panic!("{other:?} is no effect"),
    }
}
