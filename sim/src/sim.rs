//! [`Sim`], the simulated cluster that a module's tests use.
//!
//! It wraps a [`SimMachine`], whose payloads are bytes. It encodes and decodes the payload types of the module, and
//! turns each [`Problem`] into a panic, with [`expect_sound`]. A problem is a broken rule, such as a result that is not
//! deterministic. A [`Failure`], in contrast, is an error that a client would receive, and is returned to the test.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::path::Path;
use std::time::Duration;

use quorate_core::limits::Limits;
use quorate_guest::native::ExportedModule;
use quorate_guest::{Codec, Level, Module, SessionId, Timestamp, User};

use crate::builder::{self, Builder};
use crate::divergence;
use crate::failure::{Failure, Problem, StartError};
use crate::machine::{Checks, End, FailedHook, Fuel, PayloadKind, Request, SimMachine};

/// Stands for a module whose payload types are unknown. Use the methods for bytes, such as
/// [`Sim::call_bytes`].
#[derive(Debug, Clone, Copy)]
pub enum Untyped {}

/// A simulated cluster that runs the module `M`, with clients and virtual time.
///
/// Sessions, commands, requests, timers, limits and upgrades work as on a node, because `core`
/// implements them in both cases. There are no disks, networks or elections.
///
/// All methods panic if they detect a [`Problem`], for example if the module is not deterministic.
/// So every test also finds such errors; see [`Checks`].
pub struct Sim<M = Untyped> {
    pub(crate) machine: SimMachine,
    checks: Checks,
    /// For each session, the number of the last request that has waited through an upgrade.
    last_old_requests: BTreeMap<SessionId, u64>,
    module: PhantomData<fn() -> M>,
}

impl<M> fmt::Debug for Sim<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sim").field(&self.machine).finish()
    }
}

impl Sim {
    /// Returns a builder, to change the settings of the simulation.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Starts a simulation that runs `M` as native code. `M` needs `#[module]` or
    /// `export_module!`.
    ///
    /// Native code is compiled into the test itself. It needs no WebAssembly compiler, and you can use a debugger.
    /// Fuel (the count of executed instructions), memory and stack have no limits.
    ///
    /// # Panics
    /// If `Module::init` fails. [`Builder::native`] returns the error instead.
    #[track_caller]
    pub fn native<M: ExportedModule>() -> Sim<M> {
        match Self::builder().native() {
            Ok(sim) => sim,
            Err(error) => panic!("{error}"),
        }
    }

    /// Starts a simulation that runs the WebAssembly module in a file, in the engine of a node. `M`
    /// defines the types of its payloads.
    ///
    /// # Errors
    /// [`StartError::Read`] if the file cannot be read, [`StartError::NotActivated`] if a node
    /// would refuse the module.
    #[cfg(feature = "wasm")]
    pub fn wasm<M: Module>(path: impl AsRef<Path>) -> Result<Sim<M>, StartError> {
        Self::builder().wasm(path)
    }

    /// Starts a simulation with the data, the active module and the limits of a real cluster.
    /// `path` is a file of `quorate snapshot save`.
    ///
    /// # Errors
    /// As [`Builder::from_snapshot`].
    #[cfg(feature = "wasm")]
    pub fn from_snapshot<M>(path: impl AsRef<Path>) -> Result<Sim<M>, StartError> {
        Self::builder().from_snapshot(path)
    }

    /// Starts a simulation of the WebAssembly module `code`. Its payloads are bytes.
    ///
    /// # Errors
    /// [`StartError::NotActivated`] if a node would refuse the module.
    #[cfg(feature = "wasm")]
    pub fn code(code: &[u8]) -> Result<Sim, StartError> {
        Self::builder().code(code)
    }
}

/// Not a part of the generic [`Sim`], so that a test does not compile it again for each module.
fn owned(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Methods that do not depend on the payload types.
impl<M> Sim<M> {
    pub(crate) fn of(machine: SimMachine, checks: Checks) -> Self {
        Self { machine, checks, last_old_requests: BTreeMap::new(), module: PhantomData }
    }

    /// Returns the underlying [`SimMachine`], whose methods return a [`Problem`] instead of
    /// panicking.
    pub fn machine(&mut self) -> &mut SimMachine {
        &mut self.machine
    }

    /// Returns the underlying [`SimMachine`].
    pub fn into_machine(self) -> SimMachine {
        self.machine
    }

    /// Creates a session. `capabilities` tell the module what the client can do. Each is a name and a value, such as
    /// `("resize", "v1")`.
    ///
    /// # Panics
    /// If the session is refused. [`Sim::try_session`] returns the error instead.
    #[track_caller]
    pub fn session(&mut self, capabilities: &[(&str, &str)]) -> SessionId {
        match self.try_session(capabilities) {
            Ok(session) => session,
            Err(refused) => panic!("the session is refused: {refused}"),
        }
    }

    /// Creates a session as [`Sim::session`] does, but returns a refusal instead of panicking.
    ///
    /// # Errors
    /// The error of `Module::session_created`, or a refusal by the cluster.
    #[track_caller]
    pub fn try_session(&mut self, capabilities: &[(&str, &str)]) -> Result<SessionId, Failure> {
        expect_sound(self.machine.create_session(&owned(capabilities), None))
    }

    /// Sends an encoded command, and returns the encoded response.
    ///
    /// # Errors
    /// As [`Sim::call`].
    #[track_caller]
    pub fn call_bytes(&mut self, session: SessionId, command: &[u8]) -> Result<Vec<u8>, Failure> {
        expect_sound(self.machine.command(session, command))
    }

    /// Repeats the last command of a session, as [`Sim::call_again`] does, and returns the encoded
    /// response.
    ///
    /// # Errors
    /// The same error as for the first time.
    #[track_caller]
    pub fn call_bytes_again(&mut self, session: SessionId) -> Result<Vec<u8>, Failure> {
        expect_sound(self.machine.command_again(session))
    }

    /// Sends an encoded command with any id, to test misbehaving clients. The first command of a session
    /// has id 1, and each further command the next number.
    ///
    /// # Errors
    /// As [`Sim::call`]. The refusal is `Conflict` if the id belongs to another command, and
    /// `OutOfOrder` if it is too high.
    #[track_caller]
    pub fn send_bytes(
        &mut self,
        session: SessionId,
        id: u64,
        command: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        expect_sound(self.machine.send(session, id, command))
    }

    /// Runs an encoded query, and returns the encoded answer.
    ///
    /// # Errors
    /// As [`Sim::query`].
    #[track_caller]
    pub fn query_bytes(&mut self, query: &[u8]) -> Result<Vec<u8>, Failure> {
        expect_sound(self.machine.query(None, query))
    }

    /// Returns the encoded unacknowledged requests of a session, oldest first. Empty if the session
    /// does not exist. A *request* is a message from the module to a client.
    #[track_caller]
    pub fn requests_bytes(&self, session: SessionId) -> Vec<Request> {
        expect_sound(self.machine.requests(session))
    }

    /// Acknowledges the requests of a session up to number `up_to`, and deletes them. The first
    /// request of a session has number 1.
    ///
    /// # Errors
    /// [`Failure::NoSession`], or the error of `Module::request_acknowledged`. The requests are
    /// deleted even if that function fails.
    #[track_caller]
    pub fn acknowledge(&mut self, session: SessionId, up_to: u64) -> Result<(), Failure> {
        expect_sound(self.machine.acknowledge(session, up_to))
    }

    /// Ends a session as if its client had been silent for the whole timeout.
    ///
    /// If `Module::session_expired` fails, see [`Sim::failed_hooks`].
    ///
    /// # Panics
    /// If the session does not exist.
    #[track_caller]
    pub fn expire(&mut self, session: SessionId) {
        self.end(session, End::Expired);
    }

    /// Ends a session as if its client had closed it.
    ///
    /// If `Module::session_expired` fails, see [`Sim::failed_hooks`].
    ///
    /// # Panics
    /// If the session does not exist.
    #[track_caller]
    pub fn close(&mut self, session: SessionId) {
        self.end(session, End::ClosedByClient);
    }

    /// Ends a session in the given way.
    ///
    /// If `Module::session_expired` fails, see [`Sim::failed_hooks`].
    ///
    /// # Panics
    /// If the session does not exist.
    #[track_caller]
    pub fn end(&mut self, session: SessionId, end: End) {
        let result = expect_sound(self.machine.end_session(session, end));
        // Panic only if no session has ended. Any other failure is that of the module's hook, and is in `failed_hooks`.
        if let Err(Failure::NoSession | Failure::Refused(_)) = result {
            panic!("there is no session {session}");
        }
    }

    /// Disconnects the client of a session. [`Sim::advance`] then ends the session after its
    /// timeout, by default 90 s. The client reconnects with [`Sim::reconnect`], or when it sends a
    /// command or acknowledges a request.
    ///
    /// # Panics
    /// If the session does not exist.
    #[track_caller]
    pub fn disconnect(&mut self, session: SessionId) {
        if expect_sound(self.machine.disconnect(session)).is_err() {
            panic!("there is no session {session}");
        }
    }

    /// Connects the client of a session again.
    ///
    /// # Errors
    /// [`Failure::NoSession`] if the session has ended.
    #[track_caller]
    pub fn reconnect(&mut self, session: SessionId) -> Result<(), Failure> {
        expect_sound(self.machine.reconnect(session))
    }

    /// Changes the limits of the cluster.
    ///
    /// # Panics
    /// If the active module exceeds the new limits.
    #[track_caller]
    pub fn set_limits(&mut self, change: impl FnOnce(&mut Limits)) {
        let mut limits = self.machine.limits().clone();
        change(&mut limits);
        if let Err(error) = self.machine.set_limits(limits) {
            panic!("{error}");
        }
    }

    /// Advances replicated time. Timers fire when they are due, and sessions of disconnected
    /// clients end after their timeout.
    ///
    /// If the module fails at such an event, see [`Sim::failed_hooks`].
    #[track_caller]
    pub fn advance(&mut self, duration: Duration) {
        expect_sound(self.machine.advance(duration));
    }

    /// Returns the current replicated time.
    pub fn time(&self) -> Timestamp {
        self.machine.time()
    }

    /// Returns the ids of all sessions, in the order in which they were created.
    #[track_caller]
    pub fn sessions(&self) -> Vec<SessionId> {
        expect_sound(self.machine.sessions())
    }

    /// Returns true if the session exists.
    #[track_caller]
    pub fn has_session(&self, session: SessionId) -> bool {
        expect_sound(self.machine.has_session(session))
    }

    /// Returns all keys and values that the module stored.
    pub fn state(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.machine.data()
    }

    /// Returns the fuel that the module used so far: about one unit for each WebAssembly instruction. It is always 0
    /// for native code.
    pub fn fuel(&self) -> Fuel {
        self.machine.fuel()
    }

    /// Returns all log lines of the module, oldest first.
    pub fn logged(&self) -> &[(Level, String)] {
        self.machine.logged()
    }

    /// Returns all failed calls of `Module::session_expired`, `Module::request_acknowledged` and
    /// `Module::timer`, oldest first.
    pub fn failed_hooks(&self) -> &[FailedHook] {
        self.machine.failed_hooks()
    }

    /// Converts JSON to a payload, with the module's export for that.
    ///
    /// # Errors
    /// If `json` is not a payload of this kind, or if the module has no such export.
    #[track_caller]
    pub fn payload_from_json(&mut self, kind: PayloadKind, json: &str) -> Result<Vec<u8>, Failure> {
        expect_sound(self.machine.payload_from_json(kind, json))
    }

    /// Converts a payload to JSON, with the module's export for that.
    ///
    /// # Errors
    /// If `payload` is not of this kind, or if the module has no such export.
    #[track_caller]
    pub fn payload_to_json(
        &mut self,
        kind: PayloadKind,
        payload: &[u8],
    ) -> Result<String, Failure> {
        expect_sound(self.machine.payload_to_json(kind, payload))
    }

    /// Lets later upgrades go on despite the objection with the name `place`, such as `"cards.remark"` or
    /// `"unrun-init"`, as `quorate module deploy --accept` does.
    pub fn accept_change(&mut self, place: &str) {
        self.machine.accept_change(place);
    }

    /// Upgrades to the WebAssembly module in a file, as a cluster does: checks the module, migrates
    /// the data, and activates the module. `N` defines the types of its payloads.
    ///
    /// # Errors
    /// [`UpgradeFailed`], which contains the simulation with the old module and unchanged data.
    #[cfg(feature = "wasm")]
    pub fn upgrade<N: Module>(
        self,
        path: impl AsRef<Path>,
    ) -> Result<Sim<N>, Box<UpgradeFailed<M>>> {
        match read(path.as_ref()) {
            Ok(code) => self.activate(&code, &[]),
            Err(why) => Err(Box::new(UpgradeFailed { why, sim: self })),
        }
    }

    /// Upgrades to the WebAssembly module `code`, as [`Sim::upgrade`] does. `argument` is passed to
    /// the migration.
    ///
    /// # Errors
    /// As [`Sim::upgrade`].
    #[cfg(feature = "wasm")]
    pub fn upgrade_to_code<N>(
        self,
        code: &[u8],
        argument: &[u8],
    ) -> Result<Sim<N>, Box<UpgradeFailed<M>>> {
        self.activate(code, argument)
    }

    /// Upgrades or rolls back to the native module `N`, as [`Sim::upgrade`] does, but without the feature `wasm`.
    /// `argument` is passed to the migration.
    ///
    /// # Errors
    /// As [`Sim::upgrade`].
    pub fn upgrade_to<N: ExportedModule>(
        self,
        argument: &[u8],
    ) -> Result<Sim<N>, Box<UpgradeFailed<M>>> {
        // A native module has no file. These bytes stand for its code, and `register` ties them to `N`.
        let code = builder::native_code::<N>();
        match self.machine.register::<N>(&code) {
            Ok(()) => self.activate(&code, argument),
            Err(why) => Err(Box::new(UpgradeFailed { why, sim: self })),
        }
    }

    /// Runs a script, such as that of a [`Bug`](crate::Bug). Its paths are relative to the current directory.
    ///
    /// # Panics
    /// If a line of the script fails.
    #[track_caller]
    pub fn run_script(&mut self, script: &str) {
        expect_sound(crate::script::run(&mut self.machine, script, Path::new("."), &mut |_| {}));
    }

    /// Upgrades to `code`. Consumes the simulation, because its type changes with the module.
    #[track_caller]
    fn activate<N>(
        mut self,
        code: &[u8],
        argument: &[u8],
    ) -> Result<Sim<N>, Box<UpgradeFailed<M>>> {
        let mut last_old_requests = BTreeMap::new();
        for session in self.sessions() {
            if let Some(request) = self.requests_bytes(session).last() {
                last_old_requests.insert(session, request.id);
            }
        }
        match self.machine.upgrade(code, argument) {
            Ok(()) => Ok(Sim { last_old_requests, ..Sim::of(self.machine, self.checks) }),
            Err(StartError::Problem(problem)) => panic!("{problem}"),
            Err(why) => Err(Box::new(UpgradeFailed { why, sim: self })),
        }
    }
}

/// Methods that use the payload types of the module.
impl<M: Module> Sim<M> {
    /// Sends the next command of a session, and returns the response.
    ///
    /// # Errors
    /// An error or trap of the module, or a refusal by the cluster. The data is unchanged then.
    #[track_caller]
    pub fn call(
        &mut self,
        session: SessionId,
        command: impl Borrow<M::Command>,
    ) -> Result<M::Response, Failure> {
        let command = self.encoded::<M::Command>("command", command.borrow());
        let response = self.call_bytes(session, &command)?;
        Ok(self.decoded::<M::Response>("response", &response))
    }

    /// Repeats the last command of a session, as a client does if it received no response. Returns
    /// the stored response, without calling the module.
    ///
    /// # Errors
    /// The same error as for the first time.
    #[track_caller]
    pub fn call_again(&mut self, session: SessionId) -> Result<M::Response, Failure> {
        let response = self.call_bytes_again(session)?;
        Ok(self.decoded::<M::Response>("response", &response))
    }

    /// Runs a query, and returns the answer.
    ///
    /// # Errors
    /// An error or trap of the module.
    #[track_caller]
    pub fn query(&mut self, query: impl Borrow<M::Query>) -> Result<M::Answer, Failure> {
        let query = self.encoded::<M::Query>("query", query.borrow());
        let answer = self.query_bytes(&query)?;
        Ok(self.decoded::<M::Answer>("answer", &answer))
    }

    /// Sends a command of a user, and returns the response. With `#[module]`, use [`Sim::as_user`].
    ///
    /// # Errors
    /// As [`Sim::call`], or [`Failure::forbidden`].
    #[track_caller]
    pub fn call_as(
        &mut self,
        user: impl Into<User>,
        command: impl Borrow<M::Command>,
    ) -> Result<M::Response, Failure> {
        let command = self.encoded::<M::Command>("command", command.borrow());
        let response = expect_sound(self.machine.command_as(&user.into(), &command))?;
        Ok(self.decoded::<M::Response>("response", &response))
    }

    /// Runs a query of a user, and returns the answer. With `#[module]`, use [`Sim::as_user`].
    ///
    /// # Errors
    /// As [`Sim::query`], or [`Failure::forbidden`].
    #[track_caller]
    pub fn query_as(
        &mut self,
        user: impl Into<User>,
        query: impl Borrow<M::Query>,
    ) -> Result<M::Answer, Failure> {
        let query = self.encoded::<M::Query>("query", query.borrow());
        let answer = expect_sound(self.machine.query_as(&user.into(), &query))?;
        Ok(self.decoded::<M::Answer>("answer", &answer))
    }

    /// Returns the unacknowledged requests of a session, oldest first. Empty if the session does
    /// not exist.
    ///
    /// A request that has waited through an upgrade keeps its old form. Like the Rust client, this method skips such a
    /// request if `M` lacks its variant. [`Sim::requests_bytes`] returns all requests, with their numbers.
    ///
    /// # Panics
    /// If `M` cannot read an old request for another reason. A cluster refuses such an upgrade with `breaks-clients`.
    #[track_caller]
    pub fn requests(&self, session: SessionId) -> Vec<M::Request> {
        let last_old = self.last_old_requests.get(&session).copied().unwrap_or(0);
        let mut requests = Vec::new();
        for Request { id, payload } in self.requests_bytes(session) {
            if id > last_old {
                requests.push(self.decoded::<M::Request>("request", &payload));
                continue;
            }
            match <M::Codec as Codec<M::Request>>::decode(&payload) {
                Ok(request) => requests.push(request),
                Err(_) if <M::Codec as Codec<M::Request>>::__is_unknown_variant(&payload) => {}
                Err(error) => panic!(
                    "the upgrade breaks clients: the request {} has waited in its old form, and the new version \
                     cannot read it: {error}. Give each new field a default, with #[serde(default)]",
                    divergence::text(&payload)
                ),
            }
        }
        requests
    }

    /// Encodes a payload. `kind` names it in a panic, for example as "command".
    #[track_caller]
    fn encoded<T>(&self, kind: &'static str, value: &T) -> Vec<u8>
    where
        M::Codec: Codec<T>,
    {
        // Unlike `encode`, this refuses a value with a `Some` that would be decoded as `None`, such as `Some(None)`.
        match <M::Codec as Codec<T>>::__encode_call(value) {
            Ok(bytes) => {
                if self.checks.codec {
                    // Only for the check in `decoded`, which panics if the codec changes the bytes.
                    self.decoded::<T>(kind, &bytes);
                }
                bytes
            }
            Err(error) => panic!("cannot encode the {kind}: {error}"),
        }
    }

    /// Decodes a payload. With [`Checks::codec`], also checks that encoding it again gives the same bytes.
    #[track_caller]
    fn decoded<T>(&self, kind: &'static str, bytes: &[u8]) -> T
    where
        M::Codec: Codec<T>,
    {
        let value = match <M::Codec as Codec<T>>::decode(bytes) {
            Ok(value) => value,
            Err(error) => {
                panic!("cannot decode the {kind} {}: {error}", divergence::text(bytes))
            }
        };
        if self.checks.codec {
            let again = <M::Codec as Codec<T>>::encode(&value).unwrap_or_default();
            if again != bytes {
                let problem = Problem::Codec {
                    kind,
                    bytes: divergence::text(bytes),
                    again: divergence::text(&again),
                };
                panic!("{problem}");
            }
        }
        value
    }
}

/// Error of an upgrade. Contains the simulation with the old module and unchanged data.
pub struct UpgradeFailed<M> {
    /// The reason.
    pub why: StartError,
    /// The simulation, which continues with the old module.
    pub sim: Sim<M>,
}

impl<M> fmt::Debug for UpgradeFailed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpgradeFailed").field("why", &self.why).finish_non_exhaustive()
    }
}

impl<M> fmt::Display for UpgradeFailed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the upgrade failed: {}", self.why)
    }
}

impl<M> std::error::Error for UpgradeFailed<M> {}

/// Returns the value, or panics with the error, such as a [`Problem`].
#[track_caller]
pub(crate) fn expect_sound<T>(result: Result<T, impl std::error::Error>) -> T {
    match result {
        Ok(value) => value,
        Err(problem) => panic!("{problem}"),
    }
}

#[cfg(feature = "wasm")]
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, StartError> {
    std::fs::read(path)
        .map_err(|error| StartError::Read { path: path.display().to_string(), error })
}
