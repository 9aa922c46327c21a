//! A simple model of `core`. Both must give the same results after every entry.
//!
//! The model has no overlays, records or reference counts. Sessions are structs, and an operation
//! works on a copy of the module's data, which is dropped if the module fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::entry::{CommandHeader, Operation, RequestNumbering};
use quorate_core::keys::TimerEvent;
use quorate_core::limits::Limits;
use quorate_core::module::Trap;
use quorate_core::module_input::tag;
use quorate_core::records::Timer;
use quorate_core::result::{EndReason, OperationResult, Refusal, Response};
use quorate_protocol::{Generation, RequestId};

use crate::support::module::hook_key;
use crate::support::script::{Action, actions};
use crate::support::{Machine, id, refused};

/// Bytes that a cached response counts in addition to its payload.
const RESPONSE_RECORD: u64 = 40;
/// Bytes that a request in an outbox counts in addition to its payload.
const REQUEST_RECORD: u64 = 64;

#[derive(Debug, Clone, Default)]
pub(crate) struct Session {
    pub(crate) is_consecutive: bool,
    pub(crate) generation: u64,
    pub(crate) last: u64,
    pub(crate) lowest_pending: u64,
    /// Payload, log index and response by request id. Voided ids have no payload.
    pub(crate) cache: BTreeMap<u64, (Option<Vec<u8>>, u64, Response)>,
    pub(crate) outbox: VecDeque<(u64, Vec<u8>)>,
    pub(crate) requests: u64,
    pub(crate) creation_key: u8,
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) limits: Limits,
    pub(crate) index: u64,
    pub(crate) sessions: BTreeMap<u8, Session>,
    pub(crate) data: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Timers by name.
    pub(crate) timers: BTreeMap<Vec<u8>, Timer>,
    pub(crate) hook_failures: u64,
    pub(crate) ended: Vec<(u8, EndReason)>,
    /// Microseconds since the entry began.
    elapsed_us: u64,
    /// Set once the entry has had an operation.
    has_applied: bool,
    /// Set once the operation has called the module.
    has_called: bool,
    fuel: u64,
    responses: u64,
    ending: VecDeque<(u8, EndReason)>,
    is_ending: bool,
    /// The current migration, until all deferred events are delivered.
    pub(crate) migration: Option<PendingMigration>,
}

/// A migration with several steps.
#[derive(Debug, Default)]
pub(crate) struct PendingMigration {
    /// Data after the steps so far. `Model::data` has the old data.
    after: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Session, tag and input of each deferred event.
    deferred: VecDeque<(u8, u8, Vec<u8>)>,
}

/// Changes that a module call wants to make.
struct CallChanges {
    data: BTreeMap<Vec<u8>, Vec<u8>>,
    effects: Vec<Action>,
}

enum Event<'a> {
    Command(&'a [u8]),
    Timer(&'a [u8], &'a [u8]),
    /// Tag and input of a hook.
    Hook(u8, Vec<u8>),
}

impl Model {
    pub(crate) fn new(limits: Limits, index: u64) -> Self {
        Self { limits, index, ..Self::default() }
    }

    pub(crate) fn begin_entry(&mut self) {
        self.index += 1;
        self.elapsed_us = 0;
        self.has_applied = false;
        self.has_called = false;
        self.fuel = 0;
        self.responses = 0;
        self.ended.clear();
    }

    fn is_budget_exhausted(&self) -> bool {
        self.fuel > 3 * self.limits.module.fuel_per_command || self.is_response_budget_exhausted()
    }

    fn is_response_budget_exhausted(&self) -> bool {
        self.responses > 3 * self.limits.module.response_bytes_max
    }

    /// Returns the result that `core` must give.
    pub(crate) fn apply(&mut self, operation: &Operation) -> OperationResult {
        self.elapsed_us += u64::from(self.has_applied);
        self.has_applied = true;
        self.has_called = false;
        match operation {
            Operation::CreateSession(new) => {
                let is_consecutive = new.numbering == RequestNumbering::Consecutive;
                self.create(new.session.0[0], new.creation_key.0[0], is_consecutive)
            }
            Operation::ContinueSession { session } => self.continue_session(session.0[0]),
            Operation::CloseSession { session, generation } => {
                self.close(session.0[0], generation.0)
            }
            Operation::ExpireSession { session, generation } => {
                self.expire(session.0[0], generation.0)
            }
            Operation::Command { header, payload } => self.command(*header, Some(payload)),
            Operation::Void(header) => self.command(*header, None),
            Operation::Acknowledge { session, generation, up_to } => {
                self.acknowledge(session.0[0], generation.0, up_to.0)
            }
            Operation::FireTimer { name, due_us } => self.fire(name, *due_us),
            other => panic!("the model does not support {other:?}"),
        }
    }

    fn create(&mut self, session: u8, key: u8, is_consecutive: bool) -> OperationResult {
        let created = |sessions: &BTreeMap<u8, Session>, session: u8| OperationResult::Created {
            session: id(session),
            generation: Generation(sessions[&session].generation),
            timeout_ms: 90_000,
        };
        let same_key = |(_, other): &(&u8, &mut Session)| key != 0 && other.creation_key == key;
        if let Some((existing, found)) = self.sessions.iter_mut().find(same_key) {
            if found.last > 0 || found.requests > found.outbox.len() as u64 {
                return refused(Refusal::Superseded);
            }
            found.generation += 1;
            let existing = *existing;
            return created(&self.sessions, existing);
        }
        if self.migration.is_some() {
            return refused(Refusal::Migrating);
        }
        if self.sessions.len() as u64 >= self.limits.sessions_max {
            return refused(Refusal::TooManySessions);
        }
        if self.is_budget_exhausted() || self.sessions.contains_key(&session) {
            return refused(Refusal::Overloaded);
        }
        let fresh =
            Session { is_consecutive, generation: 1, creation_key: key, ..Session::default() };
        self.sessions.insert(session, fresh);
        let hook = Event::Hook(tag::SESSION_CREATED, vec![0; 4]);
        let (response, changes) = self.call(Some(session), &hook);
        let Some(changes) = changes else {
            self.sessions.remove(&session);
            return OperationResult::Rejected(response);
        };
        let result = created(&self.sessions, session);
        self.commit(Some(session), changes);
        result
    }

    fn continue_session(&mut self, session: u8) -> OperationResult {
        let Some(found) = self.sessions.get_mut(&session) else {
            return refused(Refusal::NoSession);
        };
        found.generation += 1;
        OperationResult::Continued {
            generation: Generation(found.generation),
            last_executed: RequestId(found.last),
            lowest_pending: RequestId(found.lowest_pending),
            timeout_ms: 90_000,
        }
    }

    fn check_session(&self, session: u8, generation: u64) -> Result<&Session, Refusal> {
        let found = self.sessions.get(&session).ok_or(Refusal::NoSession)?;
        if found.generation == generation { Ok(found) } else { Err(Refusal::Fenced) }
    }

    fn close(&mut self, session: u8, generation: u64) -> OperationResult {
        match self.check_session(session, generation) {
            Err(refusal) => refused(refusal),
            Ok(_) => {
                self.end(session, EndReason::ClosedByClient);
                OperationResult::Ended(EndReason::ClosedByClient)
            }
        }
    }

    fn expire(&mut self, session: u8, generation: u64) -> OperationResult {
        if self.check_session(session, generation).is_err() {
            return refused(Refusal::Superseded);
        }
        if self.is_budget_exhausted() {
            return refused(Refusal::Overloaded);
        }
        self.end(session, EndReason::Expired);
        OperationResult::Ended(EndReason::Expired)
    }

    /// Executes a command, or voids its id if there is no payload.
    fn command(&mut self, command: CommandHeader, payload: Option<&[u8]>) -> OperationResult {
        let evicted = match self.check_command(command, payload) {
            Ok(evicted) => evicted,
            Err(result) => return result,
        };
        let CommandHeader { session, request, lowest_pending, .. } = command;
        let (session, request, lowest_pending) = (session.0[0], request.0, lowest_pending.0);
        let found = self.sessions.get_mut(&session).unwrap();
        found.cache.retain(|id, _| !evicted.contains(id));
        found.lowest_pending = found.lowest_pending.max(lowest_pending.min(request));
        found.last = found.last.max(request);
        let (response, changes) = match payload {
            Some(payload) => self.call(Some(session), &Event::Command(payload)),
            None => (Response::Void, None),
        };
        let cached = (payload.map(<[u8]>::to_vec), self.index, response.clone());
        self.sessions.get_mut(&session).unwrap().cache.insert(request, cached);
        if let Some(changes) = changes {
            self.commit(Some(session), changes);
        }
        OperationResult::Responded { index: self.index, response }
    }

    /// Returns the responses to evict if the command is new. Otherwise returns its result.
    fn check_command(
        &mut self,
        command: CommandHeader,
        payload: Option<&[u8]>,
    ) -> Result<BTreeSet<u64>, OperationResult> {
        let CommandHeader { session, generation, request, lowest_pending } = command;
        let (request, lowest_pending) = (request.0, lowest_pending.0);
        let found = self.check_session(session.0[0], generation.0).map_err(refused)?.clone();
        if let Some((cached, index, response)) = found.cache.get(&request) {
            let conflicts = cached.is_some() && payload.is_some() && cached.as_deref() != payload;
            if conflicts {
                return Err(refused(Refusal::Conflict));
            }
            if self.is_response_budget_exhausted() {
                return Err(refused(Refusal::Overloaded));
            }
            self.responses += size(response);
            return Err(OperationResult::Responded { index: *index, response: response.clone() });
        }
        if request < found.lowest_pending {
            return Err(refused(Refusal::Evicted));
        }
        if found.is_consecutive && request != found.last + 1 {
            return Err(refused(Refusal::OutOfOrder { expected: RequestId(found.last + 1) }));
        }
        if payload.is_some() && self.migration.is_some() {
            return Err(refused(Refusal::Migrating));
        }
        if self.is_budget_exhausted() {
            return Err(refused(Refusal::Overloaded));
        }
        let below = lowest_pending.min(request);
        let kept: Vec<_> = found.cache.range(below..).collect();
        let bytes: u64 = kept.iter().map(|(_, (_, _, response))| size(response)).sum();
        if kept.len() as u64 >= u64::from(self.limits.cached_responses_max)
            || bytes >= self.limits.cached_bytes_max
        {
            return Err(refused(Refusal::Overloaded));
        }
        Ok(found.cache.range(..below).map(|(id, _)| *id).collect())
    }

    fn acknowledge(&mut self, session: u8, generation: u64, up_to: u64) -> OperationResult {
        if let Err(refusal) = self.check_session(session, generation) {
            return refused(refusal);
        }
        let found = self.sessions.get_mut(&session).unwrap();
        let up_to = up_to.min(found.requests);
        let before = found.outbox.len();
        found.outbox.retain(|(id, _)| *id > up_to);
        if found.outbox.len() < before {
            let body = up_to.to_le_bytes().to_vec();
            let event = Event::Hook(tag::REQUEST_ACKNOWLEDGED, body.clone());
            let is_success = self.call_hook(Some(session), &event);
            self.settle_acknowledgement(session, body, is_success);
        }
        OperationResult::Acknowledged { up_to: RequestId(up_to) }
    }

    fn settle_acknowledgement(&mut self, session: u8, body: Vec<u8>, is_success: bool) {
        let name = TimerEvent::Acknowledgement(id(session)).name();
        self.timers.remove(&name);
        if !is_success {
            self.retry_event(name, self.now_us(), body);
        }
    }

    fn fire(&mut self, name: &[u8], due_us: u64) -> OperationResult {
        match self.timers.get(name) {
            Some(timer) if timer.due_us == due_us => {}
            _ => return refused(Refusal::Superseded),
        }
        if self.migration.is_some() {
            return refused(Refusal::Migrating);
        }
        if self.is_budget_exhausted() {
            return refused(Refusal::Overloaded);
        }
        let timer = self.timers.remove(name).unwrap();
        let is_success = match TimerEvent::from_name(name).unwrap() {
            TimerEvent::Module(key) => self.call_hook(None, &Event::Timer(key, &timer.payload)),
            TimerEvent::SessionEnd(session) => {
                let event = Event::Hook(tag::SESSION_EXPIRED, timer.payload.clone());
                self.call_hook(Some(session.0[0]), &event)
            }
            TimerEvent::Acknowledgement(session) => {
                let event = Event::Hook(tag::REQUEST_ACKNOWLEDGED, timer.payload.clone());
                self.call_hook(Some(session.0[0]), &event)
            }
        };
        if !is_success {
            self.retry_event(name.to_vec(), timer.first_due_us, timer.payload);
        }
        OperationResult::Fired
    }

    fn now_us(&self) -> u64 {
        Machine::time_us(self.index) + self.elapsed_us
    }

    fn retry_event(&mut self, name: Vec<u8>, first_due_us: u64, payload: Vec<u8>) {
        let overdue = self.now_us().saturating_sub(first_due_us);
        let due_us = self.now_us() + overdue.clamp(1_000_000, 60_000_000);
        self.timers.insert(name, Timer { due_us, first_due_us, payload });
    }

    fn call_end_hook(&mut self, session: u8, body: Vec<u8>) {
        if !self.call_hook(Some(session), &Event::Hook(tag::SESSION_EXPIRED, body.clone())) {
            let name = TimerEvent::SessionEnd(id(session)).name();
            self.retry_event(name, self.now_us(), body);
        }
    }

    fn end(&mut self, session: u8, reason: EndReason) {
        self.ending.push_back((session, reason));
        if self.is_ending {
            return;
        }
        self.is_ending = true;
        while let Some((session, reason)) = self.ending.pop_front() {
            if self.sessions.remove(&session).is_some() {
                self.ended.push((session, reason));
                self.call_end_hook(session, [&[reason as u8][..], &[0; 4]].concat());
            }
        }
        self.is_ending = false;
    }

    /// Runs the first step of a migration. More steps must follow.
    pub(crate) fn begin_migration(&mut self, step: &[u8]) -> Result<(), Response> {
        self.migration =
            Some(PendingMigration { after: self.data.clone(), ..PendingMigration::default() });
        let changes = self.migrate(step);
        if changes.is_err() {
            self.migration = None;
        }
        changes
    }

    /// Runs a step of the migration.
    pub(crate) fn migrate(&mut self, step: &[u8]) -> Result<(), Response> {
        let pending = self.migration.as_mut().unwrap();
        let before = std::mem::replace(&mut self.data, std::mem::take(&mut pending.after));
        let (response, changes) = self.call(None, &Event::Command(step));
        self.data = before;
        match changes {
            None => Err(response),
            Some(changes) => {
                assert!(changes.effects.is_empty());
                self.migration.as_mut().unwrap().after = changes.data;
                Ok(())
            }
        }
    }

    /// Takes over the changes of all steps.
    pub(crate) fn complete_migration(&mut self) {
        let pending = self.migration.as_mut().unwrap();
        self.data = std::mem::take(&mut pending.after);
    }

    /// Delivers deferred events until the budget is exhausted. Returns true after the last one.
    pub(crate) fn deliver_events(&mut self) -> bool {
        let mut pending = self.migration.take().unwrap();
        while let Some((session, tag, body)) = pending.deferred.front().cloned() {
            if self.is_budget_exhausted() {
                break;
            }
            pending.deferred.pop_front();
            // If a hook ends sessions, these events come after the others.
            self.migration = Some(pending);
            let is_success = self.call_hook_now(Some(session), &Event::Hook(tag, body.clone()));
            if !is_success && tag == tag::SESSION_EXPIRED {
                let name = TimerEvent::SessionEnd(id(session)).name();
                self.retry_event(name, self.now_us(), body);
            } else if tag == tag::REQUEST_ACKNOWLEDGED {
                self.settle_acknowledgement(session, body, is_success);
            }
            pending = self.migration.take().unwrap();
        }
        let is_all = pending.deferred.is_empty();
        self.migration = (!is_all).then_some(pending);
        is_all
    }

    /// Calls or defers a hook. Returns false if the event must be repeated.
    fn call_hook(&mut self, session: Option<u8>, event: &Event<'_>) -> bool {
        let Some(pending) = &mut self.migration else {
            return self.call_hook_now(session, event);
        };
        let Event::Hook(tag, body) = event else {
            panic!("a timer has fired during a migration");
        };
        let session = session.unwrap();
        let is_same = |(other_session, other_tag, _): &&mut (u8, u8, Vec<u8>)| {
            *tag == tag::REQUEST_ACKNOWLEDGED && other_tag == tag && *other_session == session
        };
        match pending.deferred.iter_mut().find(is_same) {
            Some((_, _, earlier)) => *earlier = body.clone(),
            None => pending.deferred.push_back((session, *tag, body.clone())),
        }
        true
    }

    fn call_hook_now(&mut self, session: Option<u8>, event: &Event<'_>) -> bool {
        let is_over = self.fuel > 4 * self.limits.module.fuel_per_command
            || self.responses > 4 * self.limits.module.response_bytes_max;
        let changes = if is_over { None } else { self.call(session, event).1 };
        let is_success = changes.is_some();
        match changes {
            Some(changes) => self.commit(session, changes),
            None => self.hook_failures += 1,
        }
        is_success
    }

    fn call(&mut self, session: Option<u8>, event: &Event<'_>) -> (Response, Option<CallChanges>) {
        self.elapsed_us += u64::from(self.has_called);
        self.has_called = true;
        let mut run = ScriptRun {
            data: self.data.clone(),
            effects: Vec::new(),
            response: Vec::new(),
            fuel: 1,
            limits: &self.limits,
        };
        let ended = run.event(session, event);
        let is_large = run.response.len() as u64 > self.limits.module.response_bytes_max;
        self.fuel += run.fuel;
        let response = match ended {
            Err(trap) => Response::Trapped(trap),
            Ok(_) if is_large => Response::Trapped(Trap::ResponseLimit),
            Ok(None) => Response::Success(run.response),
            Ok(Some(code)) => Response::ApplicationError { code, payload: run.response },
        };
        let changes = matches!(response, Response::Success(_))
            .then_some(CallChanges { data: run.data, effects: run.effects });
        self.responses += size(&response);
        (response, changes)
    }

    fn commit(&mut self, about: Option<u8>, changes: CallChanges) {
        self.data = changes.data;
        for effect in changes.effects {
            match effect {
                Action::Request(sessions, payload) => self.request(&sessions, &payload),
                Action::RequestSelf(payload) => {
                    let sessions: Vec<_> = about.into_iter().collect();
                    self.request(&sessions, &payload);
                }
                Action::SetTimer(due_us, key, payload) => {
                    let timer = Timer { due_us, first_due_us: due_us, payload };
                    self.timers.insert(TimerEvent::Module(&key).name(), timer);
                }
                Action::CancelTimer(key) => {
                    self.timers.remove(&TimerEvent::Module(&key).name());
                }
                Action::Close(session) => self.end(session, EndReason::ClosedByModule),
                other => panic!("{other:?} is no effect"),
            }
        }
    }

    fn request(&mut self, sessions: &[u8], payload: &[u8]) {
        let mut slow = Vec::new();
        for session in sessions.iter().collect::<BTreeSet<_>>() {
            let Some(found) = self.sessions.get_mut(session) else {
                continue;
            };
            found.requests += 1;
            found.outbox.push_back((found.requests, payload.to_vec()));
            let bytes: u64 =
                found.outbox.iter().map(|(_, payload)| payload.len() as u64 + REQUEST_RECORD).sum();
            if found.outbox.len() > self.limits.outbox_requests_max as usize
                || bytes > self.limits.outbox_bytes_max
            {
                slow.push(*session);
            }
        }
        for session in slow {
            self.end(session, EndReason::Slow);
        }
    }
}

fn size(response: &Response) -> u64 {
    RESPONSE_RECORD
        + match response {
            Response::Success(payload) | Response::ApplicationError { payload, .. } => {
                payload.len() as u64
            }
            Response::Trapped(_) | Response::Void => 0,
        }
}

struct ScriptRun<'a> {
    data: BTreeMap<Vec<u8>, Vec<u8>>,
    effects: Vec<Action>,
    response: Vec<u8>,
    fuel: u64,
    limits: &'a Limits,
}

impl ScriptRun<'_> {
    /// Runs the script of an event. Returns the code of an application error.
    fn event(&mut self, session: Option<u8>, event: &Event<'_>) -> Result<Option<u32>, Trap> {
        match event {
            Event::Command(payload) => self.actions(payload),
            Event::Timer(key, payload) => {
                self.data.insert([b"fired/", *key].concat(), Vec::new());
                self.actions(payload)
            }
            Event::Hook(tag, body) => {
                self.data.insert(hook_key(*tag, session.unwrap()), body.clone());
                let hook = self.data.get(format!("hook/{tag}").as_bytes()).cloned();
                self.actions(&hook.unwrap_or_default())
            }
        }
    }

    fn actions(&mut self, payload: &[u8]) -> Result<Option<u32>, Trap> {
        for action in actions(payload) {
            match action {
                Action::Put(key, value) => drop(self.data.insert(key, value)),
                Action::PutZeros(key, n) => drop(self.data.insert(key, vec![0; n as usize])),
                Action::Delete(key) => drop(self.data.remove(&key)),
                Action::Get(key) => match self.data.get(&key) {
                    Some(value) => self.response.extend(value),
                    None => self.response.push(b'-'),
                },
                Action::Scan(limit) => {
                    let keys = self.data.keys().take(limit as usize);
                    self.response.extend(keys.flatten());
                }
                Action::Say(text) => self.response.extend(text),
                Action::SayZeros(count) => self.response.extend(vec![0; count as usize]),
                Action::Fail(code) => return Ok(Some(code)),
                Action::Trap(trap) => return Err(trap),
                Action::TrapIfShared | Action::GrowIfShared | Action::DiscardInstance => {}
                Action::TrapIf(key) if self.data.contains_key(&key) => return Err(Trap::Wasm),
                Action::TrapIf(_) => {}
                Action::Burn(fuel) => {
                    self.fuel += fuel;
                    if self.fuel > self.limits.module.fuel_per_command {
                        return Err(Trap::OutOfFuel);
                    }
                }
                effect => self.effects.push(effect),
            }
        }
        Ok(None)
    }
}
