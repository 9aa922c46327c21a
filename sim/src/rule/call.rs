//! Decodes the input of a module call (docs/internals/module-abi.md, "Input") for the rules of a test.

use quorate_core::module::Export;
use quorate_core::module_input::{self, tag};
use quorate_guest::{Capabilities, SessionEnd, SessionId, Timestamp, User};
use quorate_layout::key::collection_in;
use quorate_layout::names::SCHEDULE_PREFIX;
use serde_json::Value;

use crate::input_reader::InputReader;

/// The start of the name of a worker's report. The name of the jobs follows.
const REPORT_PREFIX: &str = "quorate.jobs.";

/// The cause of a [`Step`](crate::Step).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Call {
    /// A command of a client or user.
    #[non_exhaustive]
    Command {
        /// The name for clients, such as `pay-out`. Empty unless the payload is `"name"` or `{"name":…}` in JSON.
        name: String,
        /// The JSON after the name, or null.
        arguments: Value,
        /// The encoded command, for a module with a different codec.
        payload: Vec<u8>,
    },
    /// A worker's report about one of the [`TypedJobs`](quorate_guest::TypedJobs).
    #[non_exhaustive]
    JobReport {
        /// The name of the jobs.
        jobs: String,
        /// The id of the job.
        job: u64,
        /// For example `done`, `failed` or `given-up`.
        outcome: String,
        /// The result of a job that is done, or null.
        result: Value,
    },
    /// A timer or schedule fires. The library has timers too, for example for the leases of jobs.
    #[non_exhaustive]
    Timer {
        /// The name of the timers, of the schedule, or of the collection that has set the timer.
        name: String,
        /// The stored key, which [`Step::timer`](crate::Step::timer) decodes.
        key: Vec<u8>,
        /// The time for which the timer was set.
        due: Timestamp,
    },
    /// A client opens a session.
    #[non_exhaustive]
    SessionCreated {
        /// The capabilities of the session.
        capabilities: Capabilities,
    },
    /// A session has ended. If the hook fails, each repeat is such a step too.
    #[non_exhaustive]
    SessionEnded {
        /// The way in which it has ended.
        reason: SessionEnd,
    },
    /// A client acknowledges requests.
    #[non_exhaustive]
    Acknowledged {
        /// The number of the last of these requests.
        up_to: u64,
    },
    /// An operator corrects a row, or has a failed job tried again.
    Correction,
}

/// The input of a step.
#[doc(hidden)]
#[derive(Debug)]
pub struct StepInput<'a> {
    pub call: Call,
    pub time: Timestamp,
    pub session: Option<SessionId>,
    pub user: Option<User>,
    /// The encoded command or report. Empty for any other step.
    pub payload: &'a [u8],
}

impl<'a> StepInput<'a> {
    /// Returns `None` for a call that is not a step, such as a part of a deployment or a split.
    pub(crate) fn decode(export: Export, input: &'a [u8]) -> Option<Self> {
        if !matches!(export, Export::Apply | Export::UserCommand) {
            return None;
        }
        let mut header = InputReader(input);
        let time = Timestamp::from_micros(header.u64()?);
        // The log index, the position in the entry, and the random seed.
        header.take(8 + 4 + 16)?;
        let session = SessionId::from_bytes(header.array()?);
        let session = if header.array()? == [1] { Some(session) } else { None };

        let (kind, body) = module_input::split(input)?;
        let mut body = InputReader(body);
        let mut user = None;
        if export == Export::UserCommand {
            user = Some(User::from_json(&body.text()?).ok()?);
        }
        let payload = if kind == tag::COMMAND { body.0 } else { &[] };
        let call = match kind {
            tag::COMMAND => command(payload),
            tag::TIMER => timer(&mut body)?,
            tag::SESSION_CREATED => Call::SessionCreated { capabilities: body.capabilities()? },
            tag::SESSION_EXPIRED => Call::SessionEnded { reason: session_end(body.array()?) },
            tag::REQUEST_ACKNOWLEDGED => Call::Acknowledged { up_to: body.u64()? },
            tag::CORRECTION => Call::Correction,
            _ => return None,
        };
        Some(Self { call, time, session, user, payload })
    }
}

fn command(payload: &[u8]) -> Call {
    let (name, mut arguments) = match serde_json::from_slice(payload) {
        Ok(Value::String(name)) => (name, Value::Null),
        Ok(Value::Object(fields)) if fields.len() == 1 => {
            fields.into_iter().next().expect("the object has a field")
        }
        _ => (String::new(), Value::Null),
    };
    if let Some(jobs) = name.strip_prefix(REPORT_PREFIX)
        && let Some(job) = arguments["job"].as_u64()
        && let Some(outcome) = arguments["outcome"].as_str().map(str::to_owned)
    {
        let result = arguments["result"].take();
        return Call::JobReport { jobs: jobs.to_owned(), job, outcome, result };
    }
    Call::Command { name, arguments, payload: payload.to_vec() }
}

fn timer(body: &mut InputReader<'_>) -> Option<Call> {
    let due = Timestamp::from_micros(body.u64()?);
    let key = body.bytes()?;
    // The key of a schedule ends with a space and the planned minute.
    let name = match key.strip_prefix(SCHEDULE_PREFIX.as_bytes()) {
        Some(schedule) => schedule.rsplitn(2, |byte| *byte == b' ').last()?,
        None => collection_in(key),
    };
    Some(Call::Timer { name: String::from_utf8_lossy(name).into_owned(), key: key.to_vec(), due })
}

fn session_end([reason]: [u8; 1]) -> SessionEnd {
    match reason {
        1 => SessionEnd::Expired,
        2 => SessionEnd::ClosedByClient,
        3 => SessionEnd::ClosedByModule,
        4 => SessionEnd::TooSlow,
        _ => SessionEnd::Other,
    }
}
