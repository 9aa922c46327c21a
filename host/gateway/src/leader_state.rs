//! State that only the leader has. It is not replicated: each new leader builds it from the replicated state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::function::FunctionKind;
use quorate_core::module::ModuleHash;
use quorate_core::pauses::Pauses;
use quorate_core::query::{self, SessionSummary};
use quorate_core::silent_sessions::{self, SilentSession};
use quorate_core::state::{Fault, StateView};
use quorate_protocol::SessionId;
use quorate_runtime::drive::Instant;
use quorate_zmtp::RateLimit;

use super::keyed_commands::KeyExpiry;
use super::monitor::{Functions, ModuleFunctions};
use super::replicated_clock::ReplicatedClock;
use super::sessions::Sessions;
use super::timers::Timers;

/// Maximum number of requests per second for sessions that this leader does not know, or with a wrong secret. Further
/// clients are told to try again later.
const UNKNOWN_SESSIONS_PER_SECOND: u64 = 1000;

#[derive(Debug)]
pub(super) struct LeaderState {
    pub(super) term: u64,
    pub(super) sessions: Sessions,
    /// Sessions whose connections must take some answers before they get further requests of the module, with the
    /// size of the next request.
    pub(super) sessions_without_room: BTreeMap<SessionId, usize>,
    /// Gives new entries their time.
    pub(super) clock: ReplicatedClock,
    pub(super) timers: Timers,
    /// The functions of the active module.
    pub(super) functions: Arc<ModuleFunctions>,
    pub(super) pauses: Pauses,
    /// Decides when idempotency keys expire.
    pub(super) key_expiry: KeyExpiry,
    /// True while a ReadIndex runs, which must confirm this leader before sessions expire.
    pub(super) is_confirming_expiry: bool,
    /// Enforces [`UNKNOWN_SESSIONS_PER_SECOND`].
    pub(super) unknown_sessions: RateLimit,
}

/// The part of the replicated state from which a new leader begins.
#[derive(Debug)]
pub(super) struct LoadedState {
    sessions: Vec<(SessionId, SessionSummary)>,
    silent_sessions: Vec<SilentSession>,
    time_us: u64,
    module: ModuleHash,
    pauses: Pauses,
}

impl LoadedState {
    pub(super) fn load(state: &dyn StateView) -> Result<Self, Fault> {
        Ok(Self {
            sessions: query::session_summaries(state)?,
            silent_sessions: silent_sessions::read(state)?,
            time_us: query::meta(state)?.time_us,
            module: active_module(state)?,
            pauses: Pauses::read(state)?,
        })
    }
}

/// A leader serves only after genesis, which activates the first module.
pub(super) fn active_module(state: &dyn StateView) -> Result<ModuleHash, Fault> {
    Ok(query::active_module(state)?.ok_or_else(|| Fault::new("no module is active"))?.hash)
}

impl LeaderState {
    /// `lease` is the time for which the old leader may still answer keep-alives.
    pub(super) fn new(
        term: u64,
        loaded: LoadedState,
        functions: &Functions,
        lease: Duration,
        now: Instant,
    ) -> Self {
        Self {
            term,
            sessions: Sessions::new(loaded.sessions, &loaded.silent_sessions, lease, now),
            sessions_without_room: BTreeMap::new(),
            clock: ReplicatedClock::new(loaded.time_us, now),
            timers: Timers::new(&loaded.pauses),
            functions: functions.known(loaded.module),
            pauses: loaded.pauses,
            key_expiry: KeyExpiry::new(now),
            is_confirming_expiry: false,
            unknown_sessions: RateLimit::new(UNKNOWN_SESSIONS_PER_SECOND, now),
        }
    }

    /// Says whether an operation is a paused command. `None` while that depends on names that are not loaded yet.
    pub(super) fn is_paused(&self, operation: &Operation) -> Option<bool> {
        if self.pauses.0.iter().all(|pause| pause.function.kind != FunctionKind::Command) {
            return Some(false);
        }
        match self.functions.of_operation(operation) {
            Some(function) if function.name.kind == FunctionKind::Command => self
                .functions
                .has_names
                .then(|| self.functions.is_paused(&function.name, &self.pauses)),
            _ => Some(false),
        }
    }
}
