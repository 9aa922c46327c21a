//! Lists and runs a module's rules for the simulator (specified in sim/src/machine/rules.rs). A node never calls them.

use std::cell::RefCell;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use quorate_layout::calls::{JOB_CALL, is_reserved};
use quorate_layout::key::collection_in;
use quorate_layout::names::{AFTER_STEP_KEY, BEFORE_STEP_KEY, SCHEDULE_PREFIX};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Codec, from_json, to_json};
use crate::context::ReadContext;
use crate::error::{Error, Result};
use crate::functions::{self, Payload, Values};
use crate::host::{Entry, Host, KeyRange, Level, Order, Parts};
use crate::module::Module;
use crate::session::{Capabilities, SessionEnd, SessionId, Timestamp};
use crate::store::{Job, Jobs, Key, Timers, TypedJobs};
use crate::user::User;
use crate::wire::{self, Call, Header, Reader};
use crate::work::{self, Outcome, Report};

/// A function with `#[rule]`.
#[derive(Debug)]
pub struct Rule<M> {
    /// The name in reports.
    pub name: &'static str,
    /// Fails or panics if the step breaks the rule.
    pub check: fn(&Step<'_, M>) -> Result<()>,
}

/// A module for which `#[module]` has generated the enum of its commands.
#[diagnostic::on_unimplemented(message = "`{Self}` has no function with `#[rule]`")]
pub trait CommandEnum: Module {
    /// For `impl Bank`, this is `BankCommand`.
    type Enum;

    /// Returns the variant for the command with this index. `response` is `None` if the command was refused.
    fn variant(index: usize, arguments: Values, response: Option<&[u8]>) -> Option<Self::Enum>;
}

/// Decodes the response for a variant of [`CommandEnum::Enum`].
///
/// # Panics
/// If the type cannot read its own JSON.
pub fn decode_response<T: DeserializeOwned>(json: &[u8]) -> T {
    from_json(json).unwrap_or_else(|why| panic!("cannot decode the response: {why}"))
}

/// A call of the module that can change its data: a command, job report, timer, session hook or correction. A function
/// with `#[rule]` gets each step of a test or a search, and fails if the step is wrong.
///
/// Each timer or hook in an advance of the time is a step of its own, as is a hook that a command causes. Queries,
/// upgrades and calls that trap are not steps.
///
/// ```
/// use quorate_guest::Step;
/// use quorate_guest::prelude::*;
/// use quorate_sim::{Search, Sim};
///
/// const HIGH_SCORE: Item<u8> = Item::new("high-score");
///
/// struct Game;
///
/// #[module(name = "game", collections(HIGH_SCORE))]
/// impl Game {
///     #[command]
///     fn finish(cx: &mut Context<Self>, score: u8) -> Result<()> {
///         HIGH_SCORE.set(cx, &score)
///     }
///
///     #[rule]
///     fn best_score_is_kept(step: &Step<Self>) -> Result<()> {
///         if let Some(GameCommand::Finish { score, .. }) = step.command() {
///             let best = HIGH_SCORE.get(step.before())?.max(Some(score));
///             assert_eq!(HIGH_SCORE.get(step.after())?, best);
///         }
///         Ok(())
///     }
/// }
///
/// assert!(Search::new(&Sim::native::<Game>()).try_run()?.bug.is_some());
/// # Ok::<(), quorate_sim::SearchError>(())
/// ```
pub struct Step<'a, M> {
    before: ReadContext<'a>,
    after: ReadContext<'a>,
    record: StepRecord<'a>,
    /// The JSON of the rule's model, or nothing if the rule has none yet.
    model: RefCell<Result<Vec<u8>>>,
    module: PhantomData<fn() -> M>,
}

/// The cause of a [`Step`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepCause {
    /// A client or user has sent a command, which [`Step::command`] returns.
    Command,
    /// A worker has reported on a job; see [`Step::report`].
    JobReport,
    /// A timer or schedule fires; see [`Step::timer`]. The library has timers too, for example for the leases of jobs.
    #[non_exhaustive]
    Timer {
        /// The name of the timers, of the schedule, or of the collection that has set the timer.
        name: String,
    },
    /// A client opens a session with these capabilities.
    SessionCreated(Capabilities),
    /// A session has ended. If the hook fails, each repeat is such a step too.
    SessionEnded(SessionEnd),
    /// A client acknowledges the requests up to this number.
    Acknowledged(u64),
    /// An operator corrects a row, or retries or discards a failed job.
    Correction,
    /// The library runs a command of its own, for example to deliver messages.
    Other,
}

/// A worker's report that its attempt at a job has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobReport<R> {
    /// The id of the job.
    pub job: u64,
    /// `None` if the attempt has failed.
    pub result: Option<R>,
}

impl<'a, M: Module> Step<'a, M> {
    /// Returns the state before the step, which the module's collections read as in an invariant.
    pub fn before(&self) -> &ReadContext<'a> {
        &self.before
    }

    /// Returns the state after the step. A refused step leaves the module's data as it was.
    pub fn after(&self) -> &ReadContext<'a> {
        &self.after
    }

    /// Returns the cause of the step.
    pub fn cause(&self) -> StepCause {
        match &self.record.call {
            Call::Command { payload } if payload.starts_with(JOB_CALL) => StepCause::JobReport,
            Call::Command { payload } if !is_reserved(payload) => StepCause::Command,
            Call::Timer { key, .. } => StepCause::Timer { name: timer_name(key) },
            Call::SessionCreated { capabilities } => {
                StepCause::SessionCreated(capabilities.clone())
            }
            Call::SessionExpired { reason, .. } => StepCause::SessionEnded(*reason),
            Call::RequestAcknowledged { up_to } => StepCause::Acknowledged(*up_to),
            Call::Correction { .. } => StepCause::Correction,
            _ => StepCause::Other,
        }
    }

    /// Returns the command. `None` for any other step, and for a command that the module cannot decode.
    ///
    /// For `impl Bank`, the result is a `BankCommand`, an enum that `#[module]` generates with a variant for each
    /// command. A variant has the command's arguments, and the field `response`, which is `None` after a refusal.
    pub fn command(&self) -> Option<M::Enum>
    where
        M: CommandEnum,
    {
        let Call::Command { payload } = self.record.call else { return None };
        if is_reserved(payload) {
            return None;
        }
        let (index, _, arguments) =
            from_json::<functions::Call<M, false>>(payload).ok()?.into_parts();
        M::variant(index, arguments, self.record.result.as_ref().ok().copied())
    }

    /// Returns the error with which the module has refused the step. [`Error::to_named`] gives its variant.
    pub fn error(&self) -> Option<&Error> {
        self.record.result.as_ref().err()
    }

    /// Returns the time that the module has seen.
    pub fn time(&self) -> Timestamp {
        self.record.header.time
    }

    /// Returns the session that has sent the command, or the one that a hook is about.
    pub fn session(&self) -> Option<SessionId> {
        self.record.header.session
    }

    /// Returns the user who has sent the command.
    pub fn user(&self) -> Option<&User> {
        self.record.user.as_ref()
    }

    /// Returns the name of the authenticated client to which [`Step::session`] belongs.
    pub fn caller(&self) -> Option<String> {
        self.before.caller().or_else(|| self.after.caller())
    }

    /// Returns the key of the timer, if the step is one of these timers.
    pub fn timer<K: Key>(&self, timers: &Timers<K>) -> Option<K> {
        let Call::Timer { key, .. } = self.record.call else { return None };
        timers.key_in(key)
    }

    /// Returns the report, if the step ends an attempt at one of these jobs.
    pub fn report<J, R: Payload>(&self, jobs: &TypedJobs<J, R>) -> Option<JobReport<R>> {
        let Call::Command { payload } = self.record.call else { return None };
        let report: Report = from_json(work::content(jobs.__name(), payload)?).ok()?;
        let result = match report.outcome {
            Outcome::Done => {
                let given = report.result.and_then(|json| from_json(json.get().as_bytes()).ok());
                // Jobs without a result ignore the one that a worker sends.
                Some(given.or_else(|| from_json(b"null").ok())?)
            }
            Outcome::Failed | Outcome::GivenUp => None,
            Outcome::Begun | Outcome::Ready | Outcome::Running => return None,
        };
        Some(JobReport { job: report.job, result })
    }

    /// Returns the requests that the step has sent, with their sessions. Leaves out the requests to sessions that have
    /// ended, and the attempts at typed jobs.
    ///
    /// # Panics
    /// If the type of the requests cannot decode one of them.
    pub fn requests(&self) -> Vec<(SessionId, M::Request)> {
        let mut requests = Vec::new();
        for (session, payload) in &self.record.requests {
            if !payload.starts_with(JOB_CALL) && self.after.has_session(*session) {
                match <M::Codec as Codec<M::Request>>::decode(payload) {
                    Ok(request) => requests.push((*session, request)),
                    Err(why) => panic!("cannot decode a request: {why}"),
                }
            }
        }
        requests
    }

    /// Returns the jobs that the step has submitted, and has not cancelled. `jobs` may also be typed jobs.
    ///
    /// # Errors
    /// If a stored job is not a `J`.
    pub fn jobs<J: Serialize + DeserializeOwned>(&self, jobs: &Jobs<J>) -> Result<Vec<Job<J>>> {
        let last_id = jobs.totals(&self.before)?.submitted;
        jobs.after(&self.after, last_id).collect()
    }

    /// Returns the rule's *model*, a value that lasts from step to step, and follows a search when it goes back. The
    /// simulator keeps it as JSON, also across an upgrade.
    ///
    /// `start` gives its first value. The simulation may begin with data, so read that value from [`Step::before`].
    ///
    /// # Errors
    /// If `start` fails, or if an upgrade has changed the type of the model.
    pub fn model<S: Serialize + DeserializeOwned>(
        &self,
        start: impl FnOnce() -> Result<S>,
    ) -> Result<RuleModel<'_, S>> {
        let json = self.model.borrow().clone()?;
        let value = if json.is_empty() {
            start()?
        } else {
            from_json(&json).map_err(|why| {
                Error::other(format_args!(
                    "cannot decode the model: {why}; if its type has changed, rename the rule"
                ))
            })?
        };
        Ok(RuleModel { value, json: &self.model })
    }
}

impl<M> fmt::Debug for Step<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").field("time", &self.record.header.time).finish_non_exhaustive()
    }
}

/// The result of [`Step::model`]. Change it in place, and the rule gets it back at the next step.
#[derive(Debug)]
pub struct RuleModel<'a, S: Serialize> {
    value: S,
    json: &'a RefCell<Result<Vec<u8>>>,
}

impl<S: Serialize> Deref for RuleModel<'_, S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.value
    }
}

impl<S: Serialize> DerefMut for RuleModel<'_, S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.value
    }
}

impl<S: Serialize> Drop for RuleModel<'_, S> {
    fn drop(&mut self) {
        let unsaved = |error: Error| Error::other(format_args!("the model is {}", error.message()));
        *self.json.borrow_mut() = to_json(&self.value).map_err(unsaved);
    }
}

fn timer_name(key: &[u8]) -> String {
    let name = match key.strip_prefix(SCHEDULE_PREFIX.as_bytes()) {
        // A space and the planned minute follow the name.
        Some(schedule) => schedule.split(|byte| *byte == b' ').next().unwrap_or_default(),
        None => collection_in(key),
    };
    String::from_utf8_lossy(name).into_owned()
}

/// Lists the rules if `input` is empty. Otherwise runs one on a step, and returns its model.
pub(crate) fn answer<M: Module>(host: &dyn Host, input: &[u8]) -> Result<Vec<u8>> {
    const AS_SPECIFIED: &str = "the simulator encodes a step as specified";

    let mut input = Reader::new(input);
    let Some(position) = input.u32() else {
        return to_json(&Vec::from_iter(M::__RULES.iter().map(|rule| rule.name)));
    };
    let model = input.bytes().expect(AS_SPECIFIED).to_vec();
    let record = StepRecord::decode(input).expect(AS_SPECIFIED);
    let before = StateHost { host, selector: BEFORE_STEP_KEY };
    let after = StateHost { host, selector: AFTER_STEP_KEY };
    let mut header = record.header.clone();
    header.is_step = false;
    let step = Step::<M> {
        before: ReadContext::new::<M>(&before, header.clone()),
        after: ReadContext::new::<M>(&after, header),
        record,
        model: RefCell::new(Ok(model)),
        module: PhantomData,
    };
    (M::__RULES[position as usize].check)(&step)?;
    step.model.into_inner()
}

/// The input and the results of a step.
struct StepRecord<'a> {
    header: Header,
    /// The payload of a command lacks the user.
    call: Call<'a>,
    user: Option<User>,
    result: Result<&'a [u8]>,
    requests: Vec<(SessionId, &'a [u8])>,
}

impl<'a> StepRecord<'a> {
    fn decode(mut input: Reader<'a>) -> Option<Self> {
        let is_refused = input.u8()? == 1;
        let code = input.u32()?;
        let payload = input.bytes()?;
        let result = if is_refused { Err(Error::from_payload(code, payload)) } else { Ok(payload) };
        let mut requests = Vec::new();
        for _ in 0..input.u32()? {
            requests.push((SessionId::from_bytes(input.array()?), input.bytes()?));
        }
        let has_user = input.u8()? == 1;
        let (header, mut call) = wire::decode_input(input.rest())?;
        let mut user = None;
        if has_user && let Call::Command { payload } = &mut call {
            (user, *payload) = wire::split_user(payload)?;
        }
        Some(Self { header, call, user, result, requests })
    }
}

/// Selects one of a step's two states before each read, because a rule may iterate over both at once.
struct StateHost<'a> {
    host: &'a dyn Host,
    selector: &'static [u8],
}

impl StateHost<'_> {
    fn selected(&self) -> &dyn Host {
        self.host.get(self.selector);
        self.host
    }
}

impl Host for StateHost<'_> {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.selected().get(key)
    }

    fn put(&self, key: &[u8], value: &[u8]) {
        self.host.put(key, value);
    }

    fn delete(&self, key: &[u8]) {
        self.host.delete(key);
    }

    fn delete_range(&self, range: KeyRange<'_>, limit: u32) -> u32 {
        self.host.delete_range(range, limit)
    }

    fn scan(
        &self,
        range: KeyRange<'_>,
        order: Order,
        parts: Parts,
        limit: u32,
        max_bytes: usize,
    ) -> Vec<Entry> {
        self.selected().scan(range, order, parts, limit, max_bytes)
    }

    fn session_client(&self, session: SessionId) -> Option<String> {
        self.selected().session_client(session)
    }

    fn is_session_live(&self, session: SessionId) -> bool {
        self.selected().is_session_live(session)
    }

    fn emit(&self, effect: &[u8]) {
        self.host.emit(effect);
    }

    fn log(&self, level: Level, text: &str) {
        self.host.log(level, text);
    }
}
