//! Scripts that test a module: one step per line, with its expected result
//! (docs/reference/scripts.md). `quorate module run` runs them. For example:
//!
//! ```text
//! {"session":{"name":"a"}}
//! {"command":{"by":"a","payload":{"json":{"add":5}},"expect":{"json":5}}}
//! ```
//!
//! The first step creates a session and names it `a`. The second sends a command in this session, and expects the
//! response 5. A step can also check the *requests* that the module has sent to a session, or limit the *fuel* of a
//! call, which is its count of executed instructions.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::module::Trap;
use quorate_guest::{SessionId, User};

use crate::failure::{Failure, Problem, StartError, slug_of};
use crate::machine::{self, PayloadKind, SimMachine};

mod exact_json;
mod step;

use exact_json::ExactJson;
use step::{Expectation, HexBytes, Payload, ScriptUser, ShownPayload, Step};

/// Error of a script: a step is invalid, or has an unexpected result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptError {
    /// Line number in the script, from 1.
    pub line: usize,
    /// Text of the step.
    pub step: String,
    /// The expected result. `None` if the step is invalid or could not run.
    pub expected: Option<String>,
    /// The actual result, or the reason why the step could not run.
    pub got: String,
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.step)?;
        match &self.expected {
            Some(expected) => write!(f, "\n  expected: {expected}\n       got: {}", self.got),
            None => write!(f, "\n  {}", self.got),
        }
    }
}

impl std::error::Error for ScriptError {}

/// Result of one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepReport {
    /// Line number in the script, from 1.
    pub line: usize,
    /// Name of the step, such as `command`.
    pub step: &'static str,
    /// The result in one line. Empty if the step has no result.
    pub outcome: String,
    /// Fuel that the step used, including the conversion of its payloads to JSON.
    pub fuel: u64,
}

/// Summary of a script.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScriptReport {
    /// Number of steps.
    pub steps: usize,
    /// Number of module calls, without the second runs of [`Checks::twice`](crate::Checks::twice).
    pub calls: u64,
}

/// Runs a script, and calls `report_step` after each step.
///
/// Paths in the script are relative to `folder`.
///
/// # Errors
/// Stops at the first step that is invalid or has an unexpected result. A script without steps is an
/// error, too.
pub fn run(
    machine: &mut SimMachine,
    script: &str,
    folder: &Path,
    report_step: &mut dyn FnMut(&StepReport),
) -> Result<ScriptReport, Box<ScriptError>> {
    let calls_before = machine.calls();
    let mut runner = Runner { machine, folder: folder.to_owned(), sessions: BTreeMap::new() };
    let mut report = ScriptReport::default();
    for (line, text) in (1..).zip(quorate_protocol::text::normalize(script).lines()) {
        let text = text.trim();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let at_line = |error: StepError| {
            Box::new(ScriptError {
                line,
                step: shortened(text),
                expected: error.expected,
                got: error.got,
            })
        };
        let step: Step = serde_json::from_str(text)
            .map_err(|error| at_line(StepError::new(format!("invalid step: {error}"))))?;
        let name = step.name();
        let fuel_before = runner.machine.fuel().total;
        let outcome = runner.run(step).map_err(at_line)?;
        report.steps += 1;
        report_step(&StepReport {
            line,
            step: name,
            outcome,
            fuel: runner.machine.fuel().total - fuel_before,
        });
    }
    if report.steps == 0 {
        let got = "the script has no steps, so it tests nothing".to_owned();
        return Err(Box::new(ScriptError { line: 1, step: String::new(), expected: None, got }));
    }
    report.calls = runner.machine.calls() - calls_before;
    Ok(report)
}

/// Shortens the text of a step for an error message.
fn shortened(text: &str) -> String {
    const CHARS_MAX: usize = 300;
    let mut short: String = text.chars().take(CHARS_MAX).collect();
    if short.len() < text.len() {
        short.push_str("...");
    }
    short
}

/// Error of one step. [`ScriptError`] adds the line.
struct StepError {
    expected: Option<String>,
    got: String,
}

impl StepError {
    fn new(text: impl Into<String>) -> Self {
        Self { expected: None, got: text.into() }
    }

    fn unexpected(expected: impl Into<String>, got: impl Into<String>) -> Self {
        Self { expected: Some(expected.into()), got: got.into() }
    }
}

impl From<Problem> for StepError {
    fn from(problem: Problem) -> Self {
        Self::new(problem.to_string())
    }
}

/// Result of a step or of a part of it. By default, its value is the text for [`StepReport::outcome`].
type StepResult<T = String> = Result<T, StepError>;

/// Runs the steps of one script.
struct Runner<'a> {
    machine: &'a mut SimMachine,
    folder: PathBuf,
    /// Sessions by their names in the script.
    sessions: BTreeMap<String, ScriptSession>,
}

struct ScriptSession {
    id: SessionId,
    /// Number of the last request from the module that [`Runner::check_new_requests`] has seen, or 0.
    last_checked_request: u64,
}

/// The sender of a command or query.
enum Sender {
    /// A program, with or without a session.
    Client(Option<SessionId>),
    /// A person who has signed in.
    User(User),
}

/// The expected result of a step.
enum Expected {
    Success,
    /// Any application error.
    AnyError,
    Exactly(Expectation),
}

impl Expected {
    /// Combines the fields `fails` and `expect` of a step.
    fn of(fails: bool, expect: Option<Expectation>) -> StepResult<Self> {
        match (fails, expect) {
            (true, Some(_)) => Err(StepError::new("a step cannot have both `fails` and `expect`")),
            (true, None) => Ok(Self::AnyError),
            (false, Some(expect)) => Ok(Self::Exactly(expect)),
            (false, None) => Ok(Self::Success),
        }
    }
}

impl Runner<'_> {
    /// Runs a step, and returns its result as text.
    fn run(&mut self, step: Step) -> StepResult {
        let outcome = match step {
            Step::Session(step) => self.create_session(step)?,
            Step::Command(step) => self.command(step)?,
            Step::Again(step) => self.command_again(step)?,
            Step::Query(step) => self.query(step)?,
            Step::Requests(step) => self.check_requests(&step)?,
            Step::Acknowledge(step) => {
                let session = self.session(&step.by)?;
                check_success(self.machine.acknowledge(session, step.up_to)?)?
            }
            Step::End(step) => self.end_session(&step)?,
            Step::Disconnect(step) => {
                let session = self.session(&step.name)?;
                check_success(self.machine.disconnect(session)?)?
            }
            Step::Reconnect(step) => {
                let session = self.session(&step.name)?;
                check_success(self.machine.reconnect(session)?)?
            }
            Step::Advance(step) => self.advance(&step)?,
            Step::Migrate(step) => self.dry_run_migration(&step)?,
            Step::Upgrade(step) => self.upgrade(&step)?,
            Step::Snapshot(step) => self.restore(&step)?,
            Step::Seed(step) => {
                self.machine.restart_random_numbers(step.value);
                String::new()
            }
        };
        self.check_new_requests()?;
        Ok(outcome)
    }

    fn create_session(&mut self, step: step::Session) -> StepResult {
        let expected = Expected::of(step.fails, step.expect)?;
        let timeout = step.timeout_seconds.map(u64::from).map(Duration::from_secs);
        let result = self.machine.create_session(&step.capabilities, timeout)?;
        if let Ok(id) = result {
            self.sessions.insert(step.name, ScriptSession { id, last_checked_request: 0 });
        }
        // A new session has no response, so an empty payload stands for success.
        self.check_result(None, result.map(|_| Vec::new()), &expected)
    }

    fn command(&mut self, step: step::Command) -> StepResult {
        let expected = Expected::of(step.fails, step.expect)?;
        let payload = self.payload(PayloadKind::Command, &step.payload)?;
        let result = match self.sender(step.by, step.user)? {
            Sender::Client(Some(session)) => self.machine.command(session, &payload)?,
            Sender::Client(None) => self.machine.command_without_session(&payload)?,
            Sender::User(user) => self.machine.command_as(&user, &payload)?,
        };
        // `check_fuel` looks at the latest module call. So it must run before the response is converted to JSON.
        self.check_fuel(step.fuel_at_most)?;
        self.check_result(Some(PayloadKind::Response), result, &expected)
    }

    fn command_again(&mut self, step: step::Again) -> StepResult {
        let expected = Expected::of(step.fails, step.expect)?;
        let session = self.session(&step.by)?;
        let result = self.machine.command_again(session)?;
        self.check_result(Some(PayloadKind::Response), result, &expected)
    }

    fn query(&mut self, step: step::Query) -> StepResult {
        let expected = Expected::of(step.fails, step.expect)?;
        let payload = self.payload(PayloadKind::Query, &step.payload)?;
        let result = match self.sender(step.by, step.user)? {
            Sender::Client(session) => self.machine.query(session, &payload)?,
            Sender::User(user) => self.machine.query_as(&user, &payload)?,
        };
        self.check_fuel(step.fuel_at_most)?;
        self.check_result(Some(PayloadKind::Answer), result, &expected)
    }

    fn end_session(&mut self, step: &step::End) -> StepResult {
        let end = match step.reason {
            1 => machine::End::Expired,
            2 => machine::End::ClosedByClient,
            other => {
                return Err(StepError::new(format!(
                    "the reason must be 1 (expired) or 2 (closed by the client), not {other}"
                )));
            }
        };
        let session = self.session(&step.name)?;
        self.sessions.remove(&step.name);
        check_success(self.machine.end_session(session, end)?)
    }

    /// Advances time. Fails if a hook of the module fails meanwhile, such as that for a timer.
    fn advance(&mut self, step: &step::Advance) -> StepResult {
        let failed_before = self.machine.failed_hooks().len();
        let seconds = Duration::from_secs(step.seconds);
        self.machine.advance(seconds + Duration::from_millis(step.milliseconds))?;
        match self.machine.failed_hooks().get(failed_before) {
            Some(failed) => Err(StepError::unexpected(
                "success",
                format!("{} failed: {}", failed.hook, failed.failure),
            )),
            None => Ok(String::new()),
        }
    }

    fn dry_run_migration(&mut self, step: &step::Migrate) -> StepResult {
        let expected = Expected::of(step.fails, None)?;
        match self.machine.dry_run_migration(step.from, step.to, &[])? {
            // `fails` usually needs an application error. But a module may also refuse a migration by not exporting the
            // function.
            Err(failure) if step.fails && failure.trap() == Some(Trap::NoSuchExport) => {
                Ok(failure.to_string())
            }
            result => self.check_result(None, result.map(|()| Vec::new()), &expected),
        }
    }

    fn upgrade(&mut self, step: &step::Upgrade) -> StepResult {
        let path = self.folder.join(&step.file);
        let code = std::fs::read(&path)
            .map_err(|error| StepError::new(format!("cannot read {}: {error}", path.display())))?;
        match (self.machine.upgrade(&code, &step.argument.0), step.fails) {
            (Ok(()), false) => {
                let warnings = self.machine.upgrade_warnings().iter();
                Ok(Vec::from_iter(warnings.map(|text| format!("warning: {text}"))).join("; "))
            }
            (Ok(()), true) => Err(StepError::unexpected("a failure", "success")),
            (Err(StartError::NotActivated { text, .. } | StartError::LosesData(text)), true) => {
                Ok(text)
            }
            (Err(error), _) => Err(StepError::unexpected("success", error.to_string())),
        }
    }

    fn restore(&mut self, step: &step::Snapshot) -> StepResult {
        step.accept.iter().for_each(|name| self.machine.accept_change(name));
        self.sessions.clear();
        let restored = self.machine.deploy_over_snapshot(&self.folder.join(&step.file));
        restored.map(|()| String::new()).map_err(|error| StepError::new(error.to_string()))
    }

    /// Returns the bytes of a step's payload. If the script gives JSON, the module converts it.
    fn payload(&mut self, kind: PayloadKind, payload: &Payload) -> StepResult<Vec<u8>> {
        let json = match payload {
            Payload::Hex(bytes) => return Ok(bytes.0.clone()),
            Payload::Json(json) => json.get(),
        };
        self.machine
            .payload_from_json(kind, json)?
            .map_err(|failure| StepError::new(format!("cannot convert the payload: {failure}")))
    }

    /// Converts a payload to JSON, or to hexadecimal if the module has no conversion.
    fn show(&mut self, kind: PayloadKind, payload: &[u8]) -> StepResult<ShownPayload> {
        let json = match self.machine.payload_to_json(kind, payload)? {
            Ok(json) => json,
            Err(failure) if failure.trap() == Some(Trap::NoSuchExport) => {
                return Ok(ShownPayload::Hex(HexBytes(payload.to_vec())));
            }
            Err(failure) => {
                let text = format!("the module cannot convert its payload to JSON: {failure}");
                return Err(StepError::new(text));
            }
        };
        serde_json::from_str(&json).map(ShownPayload::Json).map_err(|error| {
            StepError::new(format!("the module converted its payload to invalid JSON: {error}"))
        })
    }

    /// Returns the text of a result if the step expects it. `kind` is `None` for operations without a response.
    fn check_result(
        &mut self,
        kind: Option<PayloadKind>,
        result: Result<Vec<u8>, Failure>,
        expected: &Expected,
    ) -> StepResult {
        let payload = match result {
            Ok(payload) => payload,
            Err(failure) => return self.check_failure(&failure, expected),
        };
        let shown = match kind {
            Some(kind) => self.show(kind, &payload)?,
            None => ShownPayload::Json(ExactJson::NULL),
        };
        let text = if kind.is_some() { shown.to_string() } else { String::new() };
        let is_expected = match expected {
            Expected::Success => true,
            Expected::Exactly(Expectation::Hex(bytes)) => bytes.0 == payload,
            Expected::Exactly(Expectation::Json(json)) => shown == ShownPayload::Json(json.clone()),
            Expected::Exactly(_) | Expected::AnyError => false,
        };
        if is_expected {
            return Ok(text);
        }
        // Show the result in the same form as the expectation.
        let got = match expected {
            Expected::Exactly(Expectation::Hex(_)) => format!("hex {}", HexBytes(payload)),
            _ if text.is_empty() => "success".to_owned(),
            _ => text,
        };
        Err(StepError::unexpected(expected.to_string(), got))
    }

    /// Returns the text of a failure if the step expects this failure.
    fn check_failure(&mut self, failure: &Failure, expected: &Expected) -> StepResult {
        if let Failure::Error(error) = failure {
            // The text is not needed. The conversion only fails the step if the module cannot show its error as JSON.
            self.show(PayloadKind::Error, error.payload())?;
        }
        let is_expected = match (expected, failure) {
            (Expected::AnyError, Failure::Error(_)) => true,
            (Expected::Exactly(Expectation::Error(expected)), Failure::Error(error)) => {
                let message = expected.message.as_ref();
                expected.code == error.code()
                    && message.is_none_or(|message| *message == error.message())
            }
            (Expected::Exactly(Expectation::Trap(slug)), Failure::Trap(trapped)) => {
                slug == trapped.trap.slug()
            }
            (Expected::Exactly(Expectation::Refused(slug)), Failure::Refused(refusal)) => {
                slug == slug_of(*refusal)
            }
            (Expected::Exactly(Expectation::Refused(slug)), Failure::NoSession) => {
                slug == "no-session"
            }
            // A forbidden call fails with an application error, but a script can expect it as a refusal.
            (Expected::Exactly(Expectation::Refused(slug)), Failure::Error(_)) => {
                slug == "forbidden" && failure.is_forbidden()
            }
            _ => false,
        };
        if is_expected {
            Ok(failure.to_string())
        } else {
            Err(StepError::unexpected(expected.to_string(), failure.to_string()))
        }
    }

    /// Checks the fuel of the last command or query.
    fn check_fuel(&self, at_most: Option<u64>) -> StepResult<()> {
        let used = self.machine.fuel().latest;
        match at_most {
            Some(at_most) if used > at_most => {
                Err(StepError::unexpected(format!("at most {at_most} fuel"), format!("{used}")))
            }
            _ => Ok(()),
        }
    }

    /// Compares the unacknowledged requests from the module to a session with those that the step lists.
    fn check_requests(&mut self, step: &step::Requests) -> StepResult {
        let session = self.session(&step.of)?;
        let mut got = Vec::new();
        let requests = self.machine.requests(session)?;
        for (position, request) in requests.iter().enumerate() {
            // Compare bytes if the script gives bytes.
            let shown = match step.expect.get(position) {
                Some(ShownPayload::Hex(_)) => ShownPayload::Hex(HexBytes(request.payload.clone())),
                _ => self.show(PayloadKind::Request, &request.payload)?,
            };
            got.push(shown);
        }
        let list = |payloads: &[ShownPayload]| {
            let texts: Vec<String> = payloads.iter().map(ShownPayload::to_string).collect();
            format!("[{}]", texts.join(", "))
        };
        if got == step.expect {
            Ok(list(&got))
        } else {
            Err(StepError::unexpected(list(&step.expect), list(&got)))
        }
    }

    /// Checks that the module can convert all new requests to JSON. This follows each step, so it also covers the
    /// requests that the script never looks at.
    fn check_new_requests(&mut self) -> StepResult<()> {
        let mut new = Vec::new();
        for session in self.sessions.values_mut() {
            for request in self.machine.requests(session.id)? {
                if request.id > session.last_checked_request {
                    session.last_checked_request = request.id;
                    new.push(request.payload);
                }
            }
        }
        for payload in new {
            self.show(PayloadKind::Request, &payload)?;
        }
        Ok(())
    }

    /// Returns the sender for the fields `by` and `user` of a step. `by` is the name of a session.
    fn sender(&self, by: Option<String>, user: Option<ScriptUser>) -> StepResult<Sender> {
        match (by, user) {
            (Some(_), Some(_)) => Err(StepError::new("a user has no session, so remove `by`")),
            (None, Some(user)) => Ok(Sender::User(user.into())),
            (Some(by), None) => Ok(Sender::Client(Some(self.session(&by)?))),
            (None, None) => Ok(Sender::Client(None)),
        }
    }

    fn session(&self, name: &str) -> StepResult<SessionId> {
        let session = self.sessions.get(name);
        // A session that the script has not created, such as one of a snapshot, goes by its id.
        let by_id = || serde_json::from_value(name.into()).ok();
        session
            .map(|session| session.id)
            .or_else(by_id)
            .ok_or_else(|| StepError::new(format!("there is no session {name:?}")))
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Success => f.write_str("success"),
            Self::AnyError => f.write_str("an application error"),
            Self::Exactly(expectation) => expectation.fmt(f),
        }
    }
}

fn check_success(result: Result<(), Failure>) -> StepResult {
    match result {
        Ok(()) => Ok(String::new()),
        Err(failure) => Err(StepError::unexpected("success", failure.to_string())),
    }
}
