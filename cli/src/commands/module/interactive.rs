//! `quorate module run --interactive`: lets another program control simulations of a module.
//!
//! The simulator is written in Rust, so the tests of a module in TypeScript start this command to use it. They send
//! one step as JSON in each line of standard input, and get one line of JSON in return. Several simulations can run
//! at once. `guest-sdk/typescript/sdk/` has the other side.

mod relays;
mod splits;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::CorrectionRequest;
use quorate_engine::Engine;
use quorate_guest::{SessionId, Timestamp};
use quorate_sim::{
    End, Failure, PayloadKind, Problem, Relays, Sim, SimMachine, SimResult, SplitDriver,
    StartError, User,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::relays::RelayStep;
use self::splits::SplitStep;
use super::search::{SearchOutput, SearchSettings};
use crate::error::{CliError, Exit, Result};
use crate::module_file::admission::{limits_for, reusing_engine};
use crate::module_file::read_module;
use crate::terminal::output::print_json;

/// One line of the input.
#[derive(Debug, Deserialize)]
struct StepRequest {
    /// Number of the simulation, which the program chooses.
    sim: u64,
    #[serde(flatten)]
    step: Step,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
enum Step {
    /// Starts the simulation with the given number.
    Start(Start),
    /// Drops the simulation.
    Stop,
    /// Sends a command.
    Call(Message),
    /// Sends a query.
    Query(Message),
    /// Sends an operator's *correction* of one row. A correction names the value that the operator has seen, and this
    /// step fills in the value that the row has now.
    Correct { request: CorrectionRequest },
    /// Advances the simulated time, and runs the timers that become due.
    Advance { milliseconds: u64 },
    /// Activates another module. `accept` lists the paths of the fields whose data may be lost. Returns the
    /// warnings of the check.
    Upgrade { module: PathBuf, argument: Option<String>, accept: Option<Vec<String>> },
    /// Creates a session. `timeout` is in milliseconds.
    Session { capabilities: Option<BTreeMap<String, String>>, timeout: Option<u64> },
    /// Ends a session as if its client had closed it.
    Close { session: SessionHex },
    /// Ends a session as if it had timed out.
    Expire { session: SessionHex },
    /// Takes a session's client offline. The session stays.
    Disconnect { session: SessionHex },
    /// Brings a session's client back.
    Reconnect { session: SessionHex },
    /// Lists the *requests* of a session: the messages from the module that its client has not acknowledged.
    Requests { session: SessionHex },
    /// Acknowledges a request.
    Acknowledge { session: SessionHex, id: u64 },
    /// Lists the module's keys and values.
    Data,
    /// Lists the module's timers.
    Timers,
    /// Runs the module's invariants, and lists those that fail.
    BrokenInvariants,
    /// Fails with advice. The library of 0.2.0 sends this for a rule in a test.
    Rule {},
    /// Runs the text of a script.
    Script { script: String },
    /// Searches for a bug, on copies of the simulation.
    Search(SearchSettings),
    /// Begins, advances or undoes the split of a service. The simulation of this step is its first partition.
    Split(SplitStep),
    /// Carries messages between simulations.
    Relay(RelayStep),
    /// Changes nothing. Its answer has the log lines that the relays have caused in this simulation.
    Logs,
}

/// The settings of a new simulation.
#[derive(Debug, Deserialize)]
struct Start {
    module: Option<PathBuf>,
    /// The argument of the module's `init` function.
    argument: Option<String>,
    /// The seed of the module's random numbers.
    seed: Option<u64>,
    /// The start time, in milliseconds since the Unix epoch.
    time: Option<u64>,
    /// `false` keeps the invariants and rules from running after each step.
    invariants: Option<bool>,
}

/// A command or query.
#[derive(Debug, Deserialize)]
struct Message {
    /// JSON in a string, so that wide integers stay exact.
    payload: String,
    session: Option<SessionHex>,
    /// An object with the user's id and claims, or the string `visitor`. Absent for an ordinary client.
    user: Option<Value>,
}

/// The sender of a [`Message`].
enum Caller {
    Client,
    /// A person who has signed in.
    User(User),
    /// A person who has not signed in, and can send only public queries.
    Visitor,
}

impl Caller {
    fn of(message: &Message) -> StepResult<Self> {
        match &message.user {
            None => Ok(Self::Client),
            Some(user) if user == "visitor" => Ok(Self::Visitor),
            Some(user) => User::from_json(&user.to_string())
                .map(Self::User)
                .map_err(|why| Outcome::Problem(format!("invalid user: {why}"))),
        }
    }
}

/// The id of a session, which is hexadecimal in JSON.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
struct SessionHex(SessionId);

impl TryFrom<String> for SessionHex {
    type Error = hex::FromHexError;

    fn try_from(digits: String) -> Result<Self, Self::Error> {
        let mut bytes = [0; 16];
        hex::decode_to_slice(digits, &mut bytes)?;
        Ok(Self(SessionId::from_bytes(bytes)))
    }
}

/// One line of the output.
#[derive(Debug, Serialize)]
struct StepAnswer {
    #[serde(flatten)]
    outcome: Outcome,
    /// Replicated time in microseconds.
    time: u64,
    /// The fuel (counted instructions) of the step's command or query, or, for any other step, of the module's latest
    /// operation.
    fuel: u64,
    /// The module's log lines since the last answer.
    logs: Vec<Value>,
}

impl StepAnswer {
    fn without_simulation(outcome: Outcome) -> Self {
        Self { outcome, time: 0, fuel: 0, logs: Vec::new() }
    }
}

/// The result of a step.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Outcome {
    Ok(Value),
    /// The module has returned an application error.
    Error {
        code: u32,
        payload: String,
    },
    Trap {
        name: &'static str,
        detail: Option<String>,
    },
    /// The cluster has refused the call, for the reason with this name.
    Refused(String),
    /// A start or an upgrade has failed. `slug` is the name of the error.
    NotActivated {
        slug: &'static str,
        text: String,
    },
    /// The step is invalid, or the module breaks a rule.
    Problem(String),
}

/// Has every outcome but `Ok` as its error, so that `?` ends a step with that outcome.
///
/// Many methods of the simulator return two nested results. The outer error, a [`Problem`], ends the simulation. The
/// inner error, a [`Failure`], ends only the operation. Both convert to an outcome, hence the `??` in this file.
type StepResult<T = Value> = Result<T, Outcome>;

impl From<Failure> for Outcome {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Error(error) => Self::Error {
                code: error.code(),
                payload: String::from_utf8_lossy(error.payload()).into_owned(),
            },
            Failure::Trap(trapped) => {
                Self::Trap { name: trapped.trap.slug(), detail: trapped.detail }
            }
            other => {
                Self::Refused(other.refusal_slug().map_or_else(|| other.to_string(), str::to_owned))
            }
        }
    }
}

impl From<Problem> for Outcome {
    fn from(problem: Problem) -> Self {
        Self::Problem(match problem {
            Problem::Divergence(divergence) => format!(
                "the module is not deterministic: {divergence}\n  hint: a node forgets the changes of a \
                 top-level variable after each call; keep the data in a collection, or in a local variable"
            ),
            other => other.to_string(),
        })
    }
}

impl From<StartError> for Outcome {
    fn from(error: StartError) -> Self {
        match error {
            StartError::NotActivated { slug, text, .. } => Self::NotActivated { slug, text },
            StartError::LosesData(_) => {
                Self::NotActivated { slug: "module-loses-data", text: error.to_string() }
            }
            StartError::Problem(problem) => problem.into(),
            other => Self::Problem(other.to_string()),
        }
    }
}

impl From<CliError> for Outcome {
    fn from(error: CliError) -> Self {
        Self::Problem(error.message())
    }
}

/// Answers steps until the input ends.
pub(super) fn run(module: &Path) -> Result {
    let mut simulations = Simulations {
        module,
        engine: Arc::new(reusing_engine()?),
        running: BTreeMap::new(),
        splits: BTreeMap::new(),
        relays: BTreeMap::new(),
    };
    let unreadable = |error| CliError::input(format!("cannot read a step: {error}"));
    for line in io::stdin().lines() {
        print_json(&simulations.answer(&line.map_err(unreadable)?))?;
    }
    Ok(Exit::OK)
}

struct Simulations<'a> {
    /// The file for simulations that name no other one.
    module: &'a Path,
    engine: Arc<Engine>,
    /// The simulations, by the numbers that the other program has chosen.
    running: BTreeMap<u64, Simulation>,
    /// The splits that have begun, by the number of the simulation that is their first partition.
    splits: BTreeMap<u64, SplitDriver>,
    /// The relays of each group of services, by the number of its first simulation.
    relays: BTreeMap<u64, Relays>,
}

struct Simulation {
    machine: SimMachine,
    /// Number of the module's log lines that earlier answers have carried.
    logs_sent: usize,
    /// Fuel of this step's command or query. The simulator tells only the fuel of the module's latest operation, and
    /// converting the reply to JSON is another one. So `send` saves the fuel here before that conversion.
    message_fuel: Option<u64>,
}

impl Simulations<'_> {
    fn answer(&mut self, line: &str) -> StepAnswer {
        let request: StepRequest = match serde_json::from_str(line) {
            Ok(request) => request,
            Err(error) => {
                let outcome = Outcome::Problem(format!("invalid step: {error}"));
                return StepAnswer::without_simulation(outcome);
            }
        };
        let outcome = match self.dispatch(request.sim, request.step) {
            Ok(value) => Outcome::Ok(value),
            Err(outcome) => outcome,
        };
        match self.running.get_mut(&request.sim) {
            Some(simulation) => simulation.complete_answer(outcome),
            None => StepAnswer::without_simulation(outcome),
        }
    }

    /// Starts or stops the simulation with the number `sim`, or passes the step on to it.
    fn dispatch(&mut self, sim: u64, step: Step) -> StepResult {
        match step {
            Step::Start(start) => {
                let machine = self.start(start)?;
                self.running.insert(sim, Simulation { machine, logs_sent: 0, message_fuel: None });
            }
            Step::Stop => drop(self.running.remove(&sim)),
            Step::Split(step) => return self.split(sim, step),
            Step::Relay(step) => return self.relay(sim, step),
            step => return self.simulation(sim)?.run(step),
        }
        Ok(Value::Null)
    }

    fn simulation(&mut self, sim: u64) -> StepResult<&mut Simulation> {
        let missing = || Outcome::Problem(format!("simulation {sim} is not running"));
        self.running.get_mut(&sim).ok_or_else(missing)
    }

    fn start(&self, start: Start) -> StepResult<SimMachine> {
        let code = read_module(start.module.as_deref().unwrap_or(self.module))?;
        let mut builder = Sim::builder()
            .engine(Arc::clone(&self.engine))
            .limits(|limits| limits.module = limits_for(&code))
            .argument(start.argument.unwrap_or_default())
            .invariants(start.invariants.unwrap_or(true))
            .seed(start.seed.unwrap_or_default());
        if let Some(milliseconds) = start.time {
            builder = builder.start(Timestamp::from_micros(milliseconds.saturating_mul(1000)));
        }
        Ok(builder.code(&code)?.into_machine())
    }
}

impl Simulation {
    /// Adds the time, the fuel and the new log lines to the outcome of a step.
    fn complete_answer(&mut self, outcome: Outcome) -> StepAnswer {
        let logged = self.machine.logged();
        let mut logs = Vec::new();
        for (level, text) in &logged[self.logs_sent..] {
            let level = format!("{level:?}").to_lowercase();
            logs.push(json!({ "level": level, "text": text }));
        }
        self.logs_sent = logged.len();
        let fuel = match self.message_fuel.take() {
            Some(fuel) => fuel,
            None => self.machine.fuel().latest,
        };
        StepAnswer { outcome, time: self.machine.time().as_micros(), fuel, logs }
    }

    fn run(&mut self, step: Step) -> StepResult {
        let machine = &mut self.machine;
        match step {
            Step::Start(_) | Step::Stop | Step::Split(_) | Step::Relay(_) => {
                unreachable!("`dispatch` handles them")
            }
            Step::Rule {} => Err(Outcome::Problem(
                "a test cannot state a rule\n  hint: run `quorate module update-sdk`, and move the rule to `rules` in \
                 defineModule"
                    .to_owned(),
            )),
            Step::Logs => Ok(Value::Null),
            Step::Call(message) => self.send(&message, PayloadKind::Command),
            Step::Query(message) => self.send(&message, PayloadKind::Query),
            Step::Correct { request } => {
                let mut correction =
                    quorate_rows::correction::from_request(&request).map_err(Outcome::Problem)?;
                quorate_rows::correction::add_typed_key(&mut correction, &machine.declared()?);
                correction.seen = machine.value_to_correct(&correction)?;
                without_value(machine.correct(&correction))
            }
            Step::Advance { milliseconds } => self.advance(Duration::from_millis(milliseconds)),
            Step::Upgrade { module, argument, accept } => {
                for field_path in accept.unwrap_or_default() {
                    machine.accept_change(&field_path);
                }
                machine.upgrade(&read_module(&module)?, argument.unwrap_or_default().as_bytes())?;
                super::run::print_upgrade_warnings(machine);
                Ok(machine.upgrade_warnings().into())
            }
            Step::Session { capabilities, timeout } => {
                let timeout = timeout.map(Duration::from_millis);
                let session =
                    machine.create_session(&capabilities.unwrap_or_default(), timeout)??;
                Ok(hex::encode(session.to_bytes()).into())
            }
            Step::Close { session } => {
                without_value(machine.end_session(session.0, End::ClosedByClient))
            }
            Step::Expire { session } => without_value(machine.end_session(session.0, End::Expired)),
            Step::Disconnect { session } => without_value(machine.disconnect(session.0)),
            Step::Reconnect { session } => without_value(machine.reconnect(session.0)),
            Step::Acknowledge { session, id } => without_value(machine.acknowledge(session.0, id)),
            Step::Requests { session } => self.requests(session.0),
            Step::Data => Ok(self.data()),
            Step::Timers => self.timers(),
            Step::Search(settings) => match settings.search(machine) {
                Ok(report) => Ok(json!(SearchOutput::from(report))),
                Err(error) => Err(Outcome::Problem(error.to_string())),
            },
            Step::Script { script } => {
                match quorate_sim::script::run(machine, &script, Path::new("."), &mut |_| {}) {
                    Ok(_) => Ok(Value::Null),
                    Err(error) => Err(Outcome::Problem(error.to_string())),
                }
            }
            Step::BrokenInvariants => {
                let broken = machine.broken_invariants()?.into_iter();
                Ok(broken
                    .map(|broken| json!({ "name": broken.name, "message": broken.message }))
                    .collect())
            }
        }
    }

    /// Lists the requests that a session has not acknowledged.
    fn requests(&mut self, session: SessionId) -> StepResult {
        let mut requests = Vec::new();
        for request in self.machine.requests(session)? {
            let payload =
                self.machine.payload_to_json(PayloadKind::Request, &request.payload)??;
            requests.push(json!({ "id": request.id, "payload": payload }));
        }
        Ok(Value::Array(requests))
    }

    /// Lists the module's data as pairs of a key and a value, both in hexadecimal.
    fn data(&self) -> Value {
        let entries = self.machine.data().into_iter();
        entries.map(|(key, value)| json!([hex::encode(key), hex::encode(value)])).collect()
    }

    fn timers(&self) -> StepResult {
        let mut timers = Vec::new();
        for (due, key) in self.machine.timers()? {
            timers.push(json!({ "due": due.as_micros(), "key": hex::encode(key) }));
        }
        Ok(Value::Array(timers))
    }

    /// Sends a command or query as the HTTP API does: the module converts it from and to JSON.
    fn send(&mut self, message: &Message, kind: PayloadKind) -> StepResult {
        let caller = Caller::of(message)?;
        let session = message.session.map(|session| session.0);
        let machine = &mut self.machine;
        let payload = machine.payload_from_json(kind, &message.payload)??;
        if matches!(caller, Caller::User(_)) && session.is_some() {
            return Err(Outcome::Problem("a user has no session".to_owned()));
        }
        let is_command = kind == PayloadKind::Command;
        // The result is checked only below, so that the fuel of a failed call is recorded too.
        let result = if is_command {
            match (caller, session) {
                // A visitor may send no command.
                (Caller::Visitor, _) => Ok(Err(Failure::forbidden())),
                (Caller::User(user), _) => machine.command_as(&user, &payload),
                (Caller::Client, Some(session)) => machine.command(session, &payload),
                (Caller::Client, None) => machine.command_without_session(&payload),
            }
        } else {
            match caller {
                Caller::Visitor => machine.query_as_visitor(&payload),
                Caller::User(user) => machine.query_as(&user, &payload),
                Caller::Client => machine.query(session, &payload),
            }
        };
        self.message_fuel = Some(machine.fuel().latest);
        let reply = result??;
        let reply_kind = if is_command { PayloadKind::Response } else { PayloadKind::Answer };
        Ok(machine.payload_to_json(reply_kind, &reply)??.into())
    }

    /// Advances the time. Fails if a *hook* fails meanwhile: a function of the module that the cluster calls by itself,
    /// such as that of a timer.
    fn advance(&mut self, duration: Duration) -> StepResult {
        let failed_before = self.machine.failed_hooks().len();
        let advanced = self.machine.advance(duration);
        // Report the first new failure before any error in `advanced`. A failed timer is retried again and again, so
        // the simulator may complain about endless timers, which hides the cause.
        if let Some(failed) = self.machine.failed_hooks().get(failed_before) {
            return Err(Outcome::Problem(format!("{} failed: {}", failed.hook, failed.failure)));
        }
        advanced?;
        Ok(Value::Null)
    }
}

/// Returns the machines of the simulations with these numbers, in the same order.
fn machines_of<'a>(
    running: &'a mut BTreeMap<u64, Simulation>,
    numbers: &[u64],
) -> StepResult<Vec<&'a mut SimMachine>> {
    // Taking the references out of a map lets several simulations be borrowed mutably at once.
    let mut unused: BTreeMap<&u64, &mut Simulation> = running.iter_mut().collect();
    let mut machines = Vec::new();
    for number in numbers {
        let missing = || Outcome::Problem(format!("simulation {number} is not running"));
        machines.push(&mut unused.remove(number).ok_or_else(missing)?.machine);
    }
    Ok(machines)
}

/// Converts the result of a step that returns no value.
fn without_value(result: SimResult<()>) -> StepResult {
    result??;
    Ok(Value::Null)
}
