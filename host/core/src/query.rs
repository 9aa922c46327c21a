//! Reads the replicated state: for the leader, for the admin API, and for queries of clients.
//!
//! All functions fail if the state cannot be read, or if a record is damaged.

use std::sync::Arc;

use quorate_protocol::{Generation, RequestId, SessionId};

use crate::access::AccessList;
use crate::apply::activation;
use crate::codec::RecordReader;
use crate::keys::TimerEvent;
use crate::limits::Limits;
use crate::module::{Manifest, ModuleHash, Modules};
use crate::module_input::{CallHeader, tag};
use crate::pre_migration_view::PreMigrationView;
use crate::records::{
    self, ActiveModule, FeatureLevels, MembershipPlan, Migration, OutboxEntry, SessionProfile,
    SessionProgress, StateMeta, read,
};
use crate::split::{self, Split, views};
use crate::state::{Fault, Order, StateView, Value, Visit, key_after};
use crate::{keys, levels, user};

pub fn meta(state: &dyn StateView) -> Result<StateMeta, Fault> {
    Ok(read(state, keys::META)?.unwrap_or_default())
}

pub fn limits(state: &dyn StateView) -> Result<Limits, Fault> {
    Ok(read(state, keys::LIMITS)?.unwrap_or_default())
}

pub fn levels(state: &dyn StateView) -> Result<FeatureLevels, Fault> {
    Ok(read(state, keys::LEVELS)?.unwrap_or_default())
}

/// Returns the membership plan. `None` until a leader has written it.
pub fn membership_plan(state: &dyn StateView) -> Result<Option<MembershipPlan>, Fault> {
    read(state, keys::MEMBERSHIP_PLAN)
}

/// Returns the list of the clients' keys, including the revoked ones.
pub fn access_list(state: &dyn StateView) -> Result<AccessList, Fault> {
    Ok(read(state, keys::ACCESS_LIST)?.unwrap_or_default())
}

/// Returns the version of the [`access_list`], without decoding its keys.
pub fn access_version(state: &dyn StateView) -> Result<u64, Fault> {
    // The version is the first field of the list.
    let Some(list) = state.get(keys::ACCESS_LIST)? else { return Ok(0) };
    RecordReader::new(&list).u64().map_err(|error| records::undecodable(keys::ACCESS_LIST, &error))
}

/// Returns the newest levels that this node supports. A *level* is a version of the replicated behaviour, of `core` or
/// of the engine that runs modules.
pub fn supported_levels(modules: &dyn Modules) -> FeatureLevels {
    FeatureLevels { core: levels::NEWEST, engine: modules.level_max() }
}

/// Fails if this node does not support the levels of the cluster.
pub fn check_levels(levels: FeatureLevels, modules: &dyn Modules) -> Result<(), Fault> {
    let supported = supported_levels(modules);
    if levels.core <= supported.core && levels.engine <= supported.engine {
        return Ok(());
    }
    Err(Fault::for_operator(format!(
        "the cluster is at core level {} and engine level {}, but this binary only supports {} and \
         {}: it needs a newer one",
        levels.core, levels.engine, supported.core, supported.engine
    )))
}

/// Returns the hash of the genesis configuration, once genesis (the first entries of a cluster) is complete.
pub fn genesis_mark(state: &dyn StateView) -> Result<Option<Value>, Fault> {
    state.get(keys::GENESIS)
}

pub fn active_module(state: &dyn StateView) -> Result<Option<ActiveModule>, Fault> {
    read(state, keys::ACTIVE_MODULE)
}

/// Returns the current migration, if there is one.
pub fn migration(state: &dyn StateView) -> Result<Option<Migration>, Fault> {
    read(state, keys::MIGRATION)
}

/// Returns the argument of a migration that is still converting or verifying the data.
pub fn migration_argument(state: &dyn StateView) -> Result<Option<Vec<u8>>, Fault> {
    if migration(state)?.is_none_or(|migration| !migration.is_undecided()) {
        return Ok(None);
    }
    Ok(Some(state.get(keys::MIGRATION_ARGUMENT)?.unwrap_or_default().to_vec()))
}

/// Returns the names of the invariants that must hold before the current migration activates its module.
pub fn migration_invariants(state: &dyn StateView) -> Result<Vec<String>, Fault> {
    Ok(read(state, keys::MIGRATION_INVARIANTS)?.unwrap_or_default())
}

/// Returns the key at which the next consistency check begins: the end of the range that the nodes compared last. An
/// empty key means that the next check begins with the first key.
pub fn consistency_check_end(state: &dyn StateView) -> Result<Vec<u8>, Fault> {
    let end = state.get(keys::CONSISTENCY_CHECK_END)?;
    Ok(end.map_or_else(Vec::new, |end| end.to_vec()))
}

/// Returns the state that queries see. While a migration changes the module's data, this is the
/// data from before, because the active module cannot read the changes. After the switch of a split, the
/// module's data is the half that has stayed.
pub fn visible_state(state: Arc<dyn StateView>) -> Result<Arc<dyn StateView>, Fault> {
    Ok(match migration(&*state)? {
        Some(migration) if migration.hides_changes() => Arc::new(PreMigrationView::new(state)?),
        _ => {
            let split = split::current(&*state)?;
            views::for_module(state, split.as_ref())
        }
    })
}

/// Returns true if no timer may fire, because of a migration or a split.
pub fn holds_timers(state: &dyn StateView) -> Result<bool, Fault> {
    Ok(migration(state)?.as_ref().is_some_and(Migration::holds_events)
        || split::current(state)?.as_ref().is_some_and(Split::holds_commands))
}

/// Loads the active module, and the new module of a migration. A node needs this when it starts, or
/// after it has received a snapshot.
///
/// Fails if this node cannot load them, or does not support the levels of the cluster.
pub fn load_active_module(
    state: &dyn StateView,
    modules: &dyn Modules,
) -> Result<Option<Manifest>, Fault> {
    check_levels(levels(state)?, modules)?;
    if let Some(migration) = migration(state)? {
        load_module(state, modules, migration.next.hash)?;
    }
    match active_module(state)? {
        Some(active) => load_module(state, modules, active.hash).map(Some),
        None => Ok(None),
    }
}

/// Loads a module that the cluster has admitted before.
pub fn load_module(
    state: &dyn StateView,
    modules: &dyn Modules,
    hash: ModuleHash,
) -> Result<Manifest, Fault> {
    activation::load(state, modules, hash, &limits(state)?.module)
}

/// Returns a session's profile, which is fixed at its creation, and its progress, which commands change.
pub fn session(
    state: &dyn StateView,
    session: SessionId,
) -> Result<Option<(SessionProfile, SessionProgress)>, Fault> {
    let profile = read(state, &keys::profile(session))?;
    let progress = read(state, &keys::progress(session))?;
    Ok(profile.zip(progress))
}

/// Fields of a session that a new leader needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionSummary {
    pub timeout_ms: u32,
    /// Generation of the newest connection.
    pub generation: Generation,
}

/// Lists all sessions, ordered by id.
pub fn session_summaries(state: &dyn StateView) -> Result<Vec<(SessionId, SessionSummary)>, Fault> {
    let mut timeouts = Vec::new();
    scan_profiles(state, None, |session, profile, _| {
        timeouts.push((session, profile.timeout_ms));
        Visit::More
    })?;
    timeouts
        .into_iter()
        .map(|(session, timeout_ms)| {
            let generation = progress(state, session)?.generation;
            Ok((session, SessionSummary { timeout_ms, generation }))
        })
        .collect()
}

/// Part of the list of all sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionPage {
    pub sessions: Vec<(SessionId, SessionProfile, SessionProgress)>,
    /// The next page begins after this session. `None` if this is the last page.
    pub next: Option<SessionId>,
}

/// Lists at most `count` sessions after `after`, ordered by id. Stops after `bytes_max` bytes of
/// profiles, which the last session may exceed.
pub fn sessions(
    state: &dyn StateView,
    after: Option<SessionId>,
    count: usize,
    bytes_max: usize,
) -> Result<SessionPage, Fault> {
    let mut found = Vec::new();
    let mut total_bytes = 0;
    let mut next = None;
    scan_profiles(state, after, |session, profile, bytes| {
        if found.len() >= count || total_bytes >= bytes_max {
            // The page is full, and this session shows that there is another page.
            next = found.last().map(|(last, _)| *last);
            return Visit::Stop;
        }
        total_bytes += bytes;
        found.push((session, profile));
        Visit::More
    })?;
    let sessions = found
        .into_iter()
        .map(|(session, profile)| Ok((session, profile, progress(state, session)?)))
        .collect::<Result<_, Fault>>()?;
    Ok(SessionPage { sessions, next })
}

/// Visits the sessions after `after`. `visit` also gets the encoded size of each profile, in bytes.
fn scan_profiles(
    state: &dyn StateView,
    after: Option<SessionId>,
    visit: impl FnMut(SessionId, SessionProfile, usize) -> Visit,
) -> Result<(), Fault> {
    let (mut start, end) = keys::profiles();
    if let Some(after) = after {
        start = key_after(&keys::profile(after));
    }
    records::scan(state, (start, end), keys::session_of_profile, visit)
}

fn progress(state: &dyn StateView, session: SessionId) -> Result<SessionProgress, Fault> {
    let progress = read(state, &keys::progress(session))?;
    progress.ok_or_else(|| Fault::new(format!("the progress of session {session} is missing")))
}

/// Request from the module to a client. It waits in the *outbox* of the session until the client acknowledges it.
#[derive(Debug, Clone)]
pub struct OutboxRequest {
    pub id: RequestId,
    /// Replicated time at which the module sent the request, in microseconds since the Unix epoch.
    pub created_us: u64,
    pub payload: Value,
}

impl OutboxRequest {
    /// Returns the time in milliseconds, as in the messages to clients.
    #[must_use]
    pub fn created_ms(&self) -> i64 {
        to_ms(self.created_us)
    }
}

impl OutboxEntry {
    /// Like [`OutboxRequest::created_ms`].
    #[must_use]
    pub fn created_ms(&self) -> i64 {
        to_ms(self.created_us)
    }
}

fn to_ms(time_us: u64) -> i64 {
    i64::try_from(time_us / 1000).unwrap_or(i64::MAX)
}

/// Returns a request in a session's outbox, without its payload.
pub fn outbox_entry(
    state: &dyn StateView,
    session: SessionId,
    id: RequestId,
) -> Result<Option<OutboxEntry>, Fault> {
    read(state, &keys::outbox(session, id))
}

/// Returns the payload of an `entry` that `state` has.
pub fn outbox_payload(state: &dyn StateView, entry: &OutboxEntry) -> Result<Value, Fault> {
    let payload = state.get(&keys::payload(entry.payload))?;
    payload.ok_or_else(|| Fault::new(format!("the payload of a request is missing: {entry:?}")))
}

/// Lists at most `count` requests in a session's outbox, from `first` on. Stops after `bytes_max`
/// bytes of payloads, which the last request may exceed.
pub fn outbox(
    state: &dyn StateView,
    session: SessionId,
    first: RequestId,
    count: usize,
    bytes_max: usize,
) -> Result<Vec<OutboxRequest>, Fault> {
    let mut requests = Vec::new();
    let mut bytes = 0;
    let mut id = first;
    while requests.len() < count && bytes < bytes_max {
        // The ids in an outbox have no gaps, so the first missing one ends the list.
        let Some(entry) = outbox_entry(state, session, id)? else { break };
        let payload = outbox_payload(state, &entry)?;
        bytes += payload.len();
        requests.push(OutboxRequest { id, created_us: entry.created_us, payload });
        id = RequestId(id.0 + 1);
    }
    Ok(requests)
}

/// A timer that the leader must fire.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueTimer {
    /// Replicated time, in microseconds since the Unix epoch.
    pub due_us: u64,
    /// Encoded [`TimerEvent`].
    pub name: Vec<u8>,
}

/// Lists at most `count` timers that are due at `now_us`, earliest first.
pub fn due_timers(
    state: &dyn StateView,
    now_us: u64,
    count: usize,
) -> Result<Vec<DueTimer>, Fault> {
    let mut timers = Vec::new();
    if count > 0 {
        let (start, end) = keys::timers_before(now_us.saturating_add(1));
        state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
            if let Some((due_us, name)) = keys::due_and_name_of_timer(key) {
                timers.push(DueTimer { due_us, name: name.to_vec() });
            }
            if timers.len() < count { Visit::More } else { Visit::Stop }
        })?;
    }
    Ok(timers)
}

/// Returns the time of the earliest timer.
pub fn next_timer(state: &dyn StateView) -> Result<Option<u64>, Fault> {
    // Ask for the first timer that is due at the end of time.
    Ok(due_timers(state, u64::MAX - 1, 1)?.first().map(|timer| timer.due_us))
}

/// Returns an event of a session at which the module has failed, and which waits for its next attempt.
pub fn failed_session_event(state: &dyn StateView) -> Result<Option<TimerEvent<'static>>, Fault> {
    let (start, end) = keys::hook_timers();
    let mut event = None;
    state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
        event = match key.get(1..).and_then(TimerEvent::from_name) {
            Some(TimerEvent::SessionEnd(session)) => Some(TimerEvent::SessionEnd(session)),
            Some(TimerEvent::Acknowledgement(session)) => {
                Some(TimerEvent::Acknowledgement(session))
            }
            Some(TimerEvent::Module(_)) | None => None,
        };
        Visit::Stop
    })?;
    Ok(event)
}

/// Everything that is needed to run queries over one view of the state: the module, its limits, and the header of its
/// input.
#[derive(Debug, Clone)]
pub struct QueryTarget {
    /// The active module.
    pub module: ModuleHash,
    pub limits: Limits,
    header: CallHeader,
}

impl QueryTarget {
    /// Creates a target for `state`, to which all entries up to `index` were applied. Queries see
    /// `time_us` as the current time, or that of the last entry if it is later. Returns `None` if
    /// no module is active.
    pub fn of(state: &dyn StateView, index: u64, time_us: u64) -> Result<Option<Self>, Fault> {
        let Some(active) = active_module(state)? else { return Ok(None) };
        let time_us = time_us.max(meta(state)?.time_us);
        let header = CallHeader { time_us, index, shows_sessions: true, ..CallHeader::default() };
        Ok(Some(Self { module: active.hash, limits: limits(state)?, header }))
    }

    /// Tells the module that the queries are live ones.
    pub fn set_live(&mut self) {
        self.header.is_live = true;
    }

    /// Returns the input of `quorate_query`.
    pub fn input(&self, session: Option<SessionId>, payload: &[u8]) -> Vec<u8> {
        let header = CallHeader { session, ..self.header };
        header.input(tag::QUERY, |input| input.extend_from_slice(payload))
    }

    /// Returns the input of `_quorate_user_query`. `user` is JSON.
    pub fn user_input(&self, user: &str, payload: &[u8]) -> Vec<u8> {
        self.header.input(tag::QUERY, |input| user::write_input(input, user, payload))
    }
}
