//! Interface between the state machine and the module.
//!
//! `engine` implements [`Modules`] and [`Instance`] with wasmtime. Tests and the simulator
//! implement them with native code.

use std::fmt;
use std::ops::Deref;

use crate::context::CallContext;
use crate::state::Fault;

/// SHA-256 hash of a module's code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModuleHash(pub [u8; 32]);

impl fmt::Display for ModuleHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ModuleHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Exported functions of a module (docs/internals/module-abi.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Export {
    /// `quorate_init`
    Init,
    /// `quorate_apply`
    Apply,
    /// `quorate_query`
    Query,
    /// `quorate_migrate`
    Migrate,
    /// `quorate_migrate_down`
    MigrateDown,
    /// `quorate_check_data`
    CheckData,
    /// `quorate_payload_from_json`
    PayloadFromJson,
    /// `quorate_payload_to_json`
    PayloadToJson,
    /// `_quorate_prepare`, in which a new module fills its indexes
    Prepare,
    /// `_quorate_user_command`
    UserCommand,
    /// `_quorate_user_query`
    UserQuery,
}

/// Kind of a payload, for conversions from and to JSON. The number is part of the module ABI.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum PayloadKind {
    Command = 1,
    /// The response to a command.
    Response = 2,
    Query = 3,
    /// The answer to a query.
    Answer = 4,
    /// A request from the cluster to a client.
    Request = 5,
    /// The payload of an application error.
    Error = 6,
}

/// Reason why a module call failed. The numbers are part of the replicated state and of its hash,
/// so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Trap {
    /// WebAssembly trapped: unreachable code, division by zero, access outside of the memory, or a
    /// bad indirect call.
    Wasm = 1,
    /// The module called `abort`, because it panicked.
    Panicked = 2,
    /// The operation used up its *fuel*, the budget of instructions that it may execute.
    OutOfFuel = 3,
    /// The WebAssembly stack overflowed.
    StackOverflow = 4,
    /// The returned value is empty, outside of the memory, or begins with an unknown byte.
    BadOutcome = 5,
    /// The module passed a pointer and length outside of its memory.
    BadPointer = 6,
    /// An *effect* (an action besides a write, such as setting a timer) cannot be decoded, or a flag or log level is
    /// unknown.
    BadArgument = 7,
    /// A key, value or timer is too large, or the call wrote too many bytes.
    WriteLimit = 8,
    /// The call emitted too many effects, or too many bytes of effects.
    EffectLimit = 9,
    /// The response is too large.
    ResponseLimit = 10,
    /// A query tried to write or to emit an effect, or a payload conversion tried to read the
    /// store.
    NotAllowed = 11,
    /// `quorate_alloc` returned 0, or a range outside of the memory.
    AllocFailed = 12,
    /// The module does not have the export.
    NoSuchExport = 13,
    /// A query took too long. Operations of the log have no deadline, only fuel.
    Deadline = 14,
    /// An operator had the operation skipped, because nodes panic at it. The module was not called.
    Skipped = 15,
}

impl Trap {
    pub const ALL: [Self; 15] = [
        Self::Wasm,
        Self::Panicked,
        Self::OutOfFuel,
        Self::StackOverflow,
        Self::BadOutcome,
        Self::BadPointer,
        Self::BadArgument,
        Self::WriteLimit,
        Self::EffectLimit,
        Self::ResponseLimit,
        Self::NotAllowed,
        Self::AllocFailed,
        Self::NoSuchExport,
        Self::Deadline,
        Self::Skipped,
    ];

    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|trap| *trap as u8 == code)
    }

    /// Returns a stable name for operators.
    pub fn slug(self) -> &'static str {
        quorate_protocol::v2::trap_name(self as u8).expect("the protocol names each trap")
    }
}

/// The code of the application error for a command or query that the module cannot decode.
pub use quorate_layout::codes::MALFORMED_PAYLOAD;

/// Value that the module returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModuleReturn {
    /// Success, with the response or answer.
    Success(Vec<u8>),
    /// An error that the module defines.
    ApplicationError { code: u32, payload: Vec<u8> },
    /// A migration needs another step. The next step gets this cursor.
    NextStep(Vec<u8>),
}

/// Result of a module call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallResult {
    pub outcome: Result<ModuleReturn, Trap>,
    /// Fuel used by the module and by the host functions that it called. Nodes use the same amount if they have the
    /// same *engine level*, the version of the engine's configuration, costs and limits.
    pub fuel: u64,
    /// Fuel that counts against the budget of the log entry. It differs from `fuel` only for an isolated call that has
    /// trapped. Its counter may be out of date, so it pays for all the fuel that it was granted.
    pub charged_fuel: u64,
    /// Set if the instance must not be used again, as after a trap.
    pub discard_instance: bool,
}

/// Loads modules and creates instances of them. *Admission* is the check that a module must pass before it may run.
pub trait Modules: fmt::Debug + Send + Sync {
    /// Checks `code` against the admission rules and the limits, and compiles it. Does nothing if
    /// the module is loaded already.
    ///
    /// The inner result depends only on `code` and `limits`, so it is the same on every node with the
    /// same release.
    ///
    /// # Errors
    /// If this node failed. The fault says nothing about the module.
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault>;

    /// Loads a module that will be needed later. Calls of [`Modules::load`] do not
    /// wait for it.
    ///
    /// # Errors
    /// As [`Modules::load`].
    fn load_ahead(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.load(hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool;

    /// Returns the newest engine level that this node supports. A level stands for a configuration,
    /// a cost table and limits. With the same level all nodes get the same results and use the same
    /// fuel.
    fn level_max(&self) -> u32;

    /// Creates an instance of a loaded module.
    ///
    /// # Errors
    /// If the module is not loaded, or if this node cannot create the instance.
    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault>;
}

/// Creates instances with a closure, and leaves everything else to the inner [`Modules`].
///
/// The closure usually wraps an instance of the inner modules, to observe or change its calls.
pub struct WithInstances<M, F> {
    modules: M,
    instantiate: F,
}

impl<M, F> WithInstances<M, F>
where
    F: Fn(ModuleHash, &ModuleLimits) -> Result<Box<dyn Instance>, Fault>,
{
    /// `modules` is a pointer, such as `&Engine` or `Arc<dyn Modules>`.
    pub fn new(modules: M, instantiate: F) -> Self {
        Self { modules, instantiate }
    }
}

impl<M: fmt::Debug, F> fmt::Debug for WithInstances<M, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WithInstances").field(&self.modules).finish()
    }
}

impl<M, F> Modules for WithInstances<M, F>
where
    M: Deref<Target: Modules> + fmt::Debug + Send + Sync,
    F: Fn(ModuleHash, &ModuleLimits) -> Result<Box<dyn Instance>, Fault> + Send + Sync,
{
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.modules.load(hash, code, limits)
    }

    fn load_ahead(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.modules.load_ahead(hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.modules.is_loaded(hash)
    }

    fn level_max(&self) -> u32 {
        self.modules.level_max()
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        (self.instantiate)(hash, limits)
    }
}

/// An instance of a module, with its own memory. It serves operations of one log entry.
pub trait Instance: fmt::Debug + Send {
    /// Calls `export` with `input` (docs/internals/module-abi.md) and at most `fuel`.
    ///
    /// Afterwards `context` has the writes and effects of the call, even if the call failed. The
    /// caller decides if they are used.
    ///
    /// # Errors
    /// If this node failed. The instance must not be used again.
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault>;
}

/// The facts that a module declares about itself. They are embedded in its code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// 1 to 64 characters of `a-z 0-9 -`.
    pub name: String,
    /// Semantic version.
    pub version: String,
    /// Version of the data format that the module reads and writes, at least 1.
    pub state_version: u32,
    /// State versions from which `quorate_migrate` can migrate.
    pub migrates_from: Vec<u32>,
    /// State versions to which `quorate_migrate_down` can migrate.
    pub migrates_down_to: Vec<u32>,
    /// `json`, `postcard` or `raw`.
    pub codec: String,
}

/// Reason why a module is not admitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleRejection {
    /// Stable name, such as `module-import`. Part of the replicated state.
    pub code: &'static str,
    /// Description for the operator. Not replicated.
    pub detail: String,
}

impl ModuleRejection {
    /// Returns true if the module exceeds a replicated limit, so that all nodes reject it. Other rules
    /// may differ between releases.
    pub fn is_by_limit(&self) -> bool {
        matches!(self.code, "module-too-large" | "module-memory")
    }
}

/// Replicated limits of a module, and of one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleLimits {
    /// Size of the module's code.
    pub module_bytes_max: u64,
    pub fuel_per_command: u64,
    /// Memory of an instance.
    pub memory_bytes_max: u64,
    /// Bytes of keys and values that one operation writes.
    pub write_bytes_max: u64,
    pub response_bytes_max: u64,
    /// Effects of one operation.
    pub effects_max: u64,
    /// Bytes of effects of one operation.
    pub effect_bytes_max: u64,
}

impl Default for ModuleLimits {
    fn default() -> Self {
        Self {
            module_bytes_max: 8 << 20,
            fuel_per_command: 1_000_000_000,
            memory_bytes_max: 64 << 20,
            write_bytes_max: 16 << 20,
            response_bytes_max: 1 << 20,
            effects_max: 10_000,
            effect_bytes_max: 16 << 20,
        }
    }
}
