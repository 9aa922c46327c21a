//! A simulated client that sends random commands and queries over HTTP, to random nodes.
//!
//! Each error of the HTTP API says whether the command was `applied`: `no`, `yes` or `unknown`. This client believes
//! that, and records it in the history, the list of all calls and answers of the run. The final checks of the history
//! then show whether it was true.
//!
//! A command is repeated until an [`Attempt`] is final. Its outcome is unknown if an attempt may have taken effect and
//! the client cannot safely repeat it: it has no idempotency key, or the key or the session has expired.
//!
//! The module has a total and a few *registers*, which commands change and queries read. In this file, the `number` of
//! a command is its id in the history. It is unrelated to the ordered *numbered commands* of `sequencer.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use rand_chacha::ChaCha12Rng;
use rand_core::Rng;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use super::connection::{Failure, Request, Response};
use super::sequencer::Sequence;
use crate::memory::start::ANSWER_TIME;
use crate::simulation::cluster::CLOCK_JUMPED;
use crate::simulation::history::Outcome;
use crate::simulation::model::{Action, Query};
use crate::simulation::randomness::generator;
use crate::simulation::trace::Party;
use crate::simulation::workload::{REGISTERS, WorkerContext};

/// The header with the idempotency key.
const KEY_HEADER: &str = "idempotency-key";
/// The cluster remembers each idempotency key for at least this long.
const KEY_LIFETIME: Duration = Duration::from_secs(300);
/// Operands stay below this, so that the total cannot overflow.
const OPERAND_BOUND: u64 = 1 << 48;
/// Longest pause between two requests.
const PAUSE_MS_MAX: u64 = 700;
/// The time limit of an impatient request. The client then repeats a command while its first attempt is still under
/// way.
pub(super) const IMPATIENT_TIME: Duration = Duration::from_millis(10);

pub struct Caller {
    pub(super) context: WorkerContext,
    pub(super) id: u64,
    pub(super) name: Party,
    /// The sequences of numbered commands, by the login token of the user. `None` is the client itself.
    pub(super) sequences: BTreeMap<Option<String>, Sequence>,
    random: ChaCha12Rng,
    /// Commands with an idempotency key that the module has executed.
    answered: Vec<SentCommand>,
}

/// A command that can be repeated with its idempotency key.
struct SentCommand {
    /// Number in the history.
    number: u64,
    request: Request,
    first_sent: Instant,
    outcome: Outcome,
}

/// The answer of a node to one call.
#[derive(Debug, Clone)]
pub(super) struct Reply {
    /// The log index. Only a success has one.
    pub(super) index: Option<u64>,
    /// The module's response, or else the problem: the JSON body of an error.
    pub(super) body: Value,
}

/// The result of one request with a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    /// The outcome of the command is settled, for this attempt and all earlier ones.
    Final(Outcome),
    /// This attempt had no effect, and the session in which it could be repeated is gone.
    SessionEnded,
    /// This attempt had no effect, but an earlier one may have had.
    NoEffect,
    /// The outcome is unknown. If the request had no idempotency key, the node may return one that it has generated.
    Unknown(Option<String>),
}

impl Caller {
    pub fn new(context: WorkerContext, id: u64) -> Self {
        // Each client has its own stream of random numbers, from 100 on.
        let random = generator(context.seed, 100 + id);
        Self {
            context,
            id,
            name: Party::Client(id),
            sequences: BTreeMap::new(),
            random,
            answered: Vec::new(),
        }
    }

    /// Sends requests until `stop` is set. Then repeats five commands that have been answered already.
    pub async fn run(mut self, stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            self.send_something().await;
            self.pause().await;
        }
        for _ in 0..5 {
            self.repeat_answered().await;
        }
    }

    /// Sends a random command or query. The width of a range below is its weight.
    async fn send_something(&mut self) {
        let operand = self.below(OPERAND_BOUND);
        let register = self.below(REGISTERS.into()) as u32;
        let action = match self.below(23) {
            0..7 => Action::Add(operand),
            7..10 => Action::Put(register, operand),
            10 => Action::Broadcast,
            11 => Action::Timer(operand % 4_000),
            12 => Action::Trap,
            13 => Action::Fail,
            14..16 => return self.read(Query::Register(register)).await,
            16..19 => return self.numbered_commands().await,
            _ => return self.repeat_answered().await,
        };
        // Each node answers queries from its own data, which is most likely to lack a command just after the response.
        if matches!(self.command(action, None).await, Outcome::Applied { .. }) {
            self.read(Query::Register(register)).await;
        }
    }

    /// Returns the request for the command with this number, with a random kind of idempotency key and a random user.
    fn draw_request(&mut self, action: Action, number: u64, session: Option<String>) -> Request {
        let key = self.draw_key(number, session.is_some());
        // Users have no sessions.
        let drawn_user = self.any_user();
        let user = if session.is_none() { drawn_user } else { None };
        let headers = [(KEY_HEADER, key), ("quorate-session", session), ("authorization", user)];
        let headers = headers.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let body = action.encode(number);
        Request { path: "/v1/call".into(), headers: headers.collect(), body }
    }

    /// Returns no idempotency key, one that looks as if a library had generated it, or one that the client has chosen. A
    /// command in a session always gets a key.
    fn draw_key(&mut self, number: u64, is_in_session: bool) -> Option<String> {
        match self.below(4) {
            0 if !is_in_session => None,
            1 => Some(format!("quorate-{number:032x}")),
            2 => Some(format!("quorate-order-{number}")),
            _ => Some(format!("order-{number}")),
        }
    }

    /// Sends a command, and records its outcome in the history. `session` is the header `Quorate-Session`.
    pub(super) async fn command(&mut self, action: Action, session: Option<String>) -> Outcome {
        let number = self.context.history.invoke(action);
        let mut request = self.draw_request(action, number, session);
        let is_of_user = has_header(&request, "authorization");

        let first_sent = Instant::now();
        let outcome = self.repeat_while_safe(number, &mut request, first_sent).await;

        self.context.history.outcome(number, outcome);
        if is_of_user && matches!(outcome, Outcome::Applied { .. }) {
            self.context.trace.count("http: command of a user applied");
        }
        let was_executed = matches!(outcome, Outcome::Applied { .. } | Outcome::Rejected { .. });
        if was_executed && has_header(&request, KEY_HEADER) {
            self.answered.push(SentCommand { number, request, first_sent, outcome });
        }
        outcome
    }

    /// Repeats a command as long as that is safe, and returns its outcome. After attempts that all had no effect, it
    /// sometimes gives up. Adds the idempotency key to `request` if a node has generated one.
    async fn repeat_while_safe(
        &mut self,
        number: u64,
        request: &mut Request,
        first_sent: Instant,
    ) -> Outcome {
        let mut may_be_applied = false;
        loop {
            match self.attempt(number, request).await {
                Attempt::Final(outcome) => return outcome,
                Attempt::SessionEnded if may_be_applied => return Outcome::Unknown,
                Attempt::SessionEnded => return Outcome::NotApplied,
                Attempt::NoEffect => {
                    let gives_up = !may_be_applied && self.below(3) == 0;
                    if gives_up {
                        self.context.trace.count("http: given up after attempts without effect");
                        return Outcome::NotApplied;
                    }
                }
                Attempt::Unknown(generated_key) => {
                    if !has_header(request, KEY_HEADER) {
                        // Without an idempotency key, a repeat could run the command twice.
                        let Some(key) = generated_key else { return Outcome::Unknown };
                        request.headers.push((KEY_HEADER, key));
                    }
                    may_be_applied = true;
                    self.context.trace.count("http: command repeated");
                }
            }
            // The cluster may have forgotten the idempotency key by now, so another repeat is not
            // safe.
            if first_sent.elapsed() > KEY_LIFETIME {
                return Outcome::Unknown;
            }
            self.pause().await;
        }
    }

    /// Repeats a command as if its response had been lost. A final answer must be the same as before.
    async fn repeat_answered(&mut self) {
        self.answered.retain(|command| command.first_sent.elapsed() < KEY_LIFETIME);
        if self.answered.is_empty() {
            return;
        }
        let chosen = self.below(self.answered.len() as u64) as usize;
        let command = self.answered.swap_remove(chosen);
        let SentCommand { number, outcome: first, .. } = command;
        if let Attempt::Final(again) = self.attempt(number, &command.request).await
            && again != Outcome::Unknown
        {
            self.context.trace.count("http: answered command repeated");
            if again != first {
                self.context.trace.violation(format_args!(
                    "exactly once: command {number} had the outcome {first:?}, and its repeat {again:?}"
                ));
            }
        }
        self.answered.push(command);
    }

    async fn attempt(&mut self, number: u64, request: &Request) -> Attempt {
        let result = self.exchange(request).await;
        self.judge(number, result)
    }

    /// Decides what the result of a request means for the command with this number.
    pub(super) fn judge(&self, number: u64, result: Result<Reply, Failure>) -> Attempt {
        let attempt = match result {
            Err(Failure::NotSent) => Attempt::NoEffect,
            Err(Failure::Lost) => Attempt::Unknown(None),
            Ok(Reply { index: Some(index), body: response }) => {
                Attempt::Final(Outcome::Applied { response: response.as_u64().unwrap(), index })
            }
            Ok(Reply { index: None, body: problem }) => self.judge_problem(number, &problem),
        };
        self.context.trace.event(self.name, format_args!("command {number}: {attempt:?}"));
        attempt
    }

    /// Interprets an error of the API, whose body is `problem`. An undocumented combination of fields fails the run.
    ///
    /// The field `applied` is about all requests with this idempotency key, so `no` settles the outcome. The field
    /// `attempt` is only about this request.
    fn judge_problem(&self, number: u64, problem: &Value) -> Attempt {
        let text = |field: &str| problem[field].as_str().unwrap_or_default();
        let slug = text("type").trim_start_matches("urn:quorate:");
        let applied = text("applied");
        self.context.trace.count(format_args!("http: applied {applied}"));
        self.context.trace.event(self.name, format_args!("{slug}, applied: {applied}"));
        let had_no_effect = text("attempt") == "not-applied";
        match (slug, applied) {
            // The module has run the command, and has refused it or trapped.
            ("application-error" | "module-trapped", "no") => {
                Attempt::Final(Outcome::Rejected { index: None })
            }
            ("unavailable" | "stopping", "no") => Attempt::Final(Outcome::NotApplied),
            ("session-ended", "unknown") if had_no_effect => Attempt::SessionEnded,
            ("unavailable" | "stopping" | "out-of-order", "unknown") if had_no_effect => {
                Attempt::NoEffect
            }
            (
                "unavailable" | "stopping" | "session-ended" | "outcome-unknown" | "timeout"
                | "out-of-order",
                "unknown",
            ) => Attempt::Unknown(problem["key"].as_str().map(str::to_owned)),
            // A key that a node has generated contains the time, so only a jump of a clock can end it early.
            ("key-expired", "unknown") if self.has_any_clock_jumped() => {
                Attempt::Final(Outcome::Unknown)
            }
            // The command was applied, but its response is not JSON. The history checks that it took effect.
            ("no-json", "yes") => {
                self.context.history.said_applied(number);
                Attempt::Unknown(None)
            }
            _ => {
                self.context.trace.violation(format_args!("http: command {number} got {problem}"));
                Attempt::Final(Outcome::Unknown)
            }
        }
    }

    fn has_any_clock_jumped(&self) -> bool {
        self.context.trace.counts().contains_key(CLOCK_JUMPED)
    }

    /// Sends a query, and records its answer in the history. A failed query has no effect, so it is not recorded.
    async fn read(&mut self, query: Query) {
        let invoked = self.context.trace.tick();
        let headers = Vec::from_iter(self.any_user().map(|user| ("authorization", user)));
        let request = Request { path: "/v1/query".into(), headers, body: query.encode() };
        if let Ok(Reply { index: Some(index), body: answer }) = self.exchange(&request).await {
            let value = answer["number"].as_u64().expect("a number");
            self.context.trace.event(self.name, format_args!("read {query:?}: {value} at {index}"));
            self.context.trace.count("http: query answered");
            self.context.history.read(query, invoked, value, index);
        }
    }

    /// Sends a call to a random node. A third of the calls go in a batch.
    async fn exchange(&mut self, request: &Request) -> Result<Reply, Failure> {
        // One in ten requests gets a very short time limit. A request without headers never does: it has no
        // idempotency key, so the client could not repeat it after the timeout.
        let is_impatient = self.below(10) == 0 && !request.headers.is_empty();
        let time_max = if is_impatient { IMPATIENT_TIME } else { ANSWER_TIME * 2 };
        let node = self.any_node();
        if self.below(3) == 0 {
            return self.exchange_batched(request, node, time_max).await;
        }
        self.exchange_alone(request, node, time_max).await
    }

    /// Sends a call as a request of its own.
    pub(super) async fn exchange_alone(
        &self,
        request: &Request,
        node: u64,
        time_max: Duration,
    ) -> Result<Reply, Failure> {
        let mut response = self.send(request, node, time_max).await?;
        let index = response.header("quorate-index").map(|index| index.parse().unwrap());
        Ok(Reply { index, body: response.json().await? })
    }

    /// Sends `request` in a batch of two calls, and returns its result. The `other` call is a new `Add` command, which
    /// is never repeated. This function records its outcome in the history.
    async fn exchange_batched(
        &mut self,
        request: &Request,
        node: u64,
        time_max: Duration,
    ) -> Result<Reply, Failure> {
        let action = Action::Add(self.below(OPERAND_BOUND));
        let number = self.context.history.invoke(action);
        let batch = batch_of_two(request, &action.encode(number));
        let [own, other] = self.send_batch(&batch, 2, node, time_max).await.try_into().unwrap();
        let outcome = self.outcome_of_only_attempt(other);
        self.context.history.outcome(number, outcome);
        own
    }

    /// Returns the outcome of a command that is never repeated.
    fn outcome_of_only_attempt(&self, result: Result<Reply, Failure>) -> Outcome {
        match result {
            Ok(Reply { index: Some(index), body: response }) => {
                self.context.trace.count("http: gathered command applied");
                Outcome::Applied { response: response.as_u64().unwrap(), index }
            }
            Ok(Reply { index: None, body: problem }) if problem["applied"] == "no" => {
                Outcome::NotApplied
            }
            Err(Failure::NotSent) => Outcome::NotApplied,
            _ => Outcome::Unknown,
        }
    }

    pub(super) async fn send(
        &self,
        request: &Request,
        node: u64,
        time_max: Duration,
    ) -> Result<Response, Failure> {
        self.context.trace.event(self.name, format_args!("sends {} to node-{node}", request.path));
        request.send(&self.context.network, self.name, node, time_max).await
    }

    /// Returns the `Authorization` header of a test user, or in half of the cases none.
    pub(super) fn any_user(&mut self) -> Option<String> {
        let id = match self.below(4) {
            0 => "ann",
            1 => "bob",
            _ => return None,
        };
        Some(format!("Bearer dev:{id}"))
    }

    pub(super) fn any_node(&mut self) -> u64 {
        let nodes = self.context.network.known_nodes();
        nodes[self.below(nodes.len() as u64) as usize]
    }

    pub(super) async fn pause(&mut self) {
        let pause = Duration::from_millis(self.below(PAUSE_MS_MAX));
        tokio::time::sleep(pause).await;
    }

    /// Returns a random number below `bound`.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }
}

/// Returns a batch with `request`, and with a second command that has no idempotency key.
fn batch_of_two(request: &Request, other_command: &[u8]) -> Request {
    // In a batch, the idempotency key is a field of the call instead of a header.
    let (keys, headers): (Vec<_>, _) =
        request.headers.iter().cloned().partition(|(name, _)| *name == KEY_HEADER);
    let call = |path: &str, key: Option<&String>, body: &[u8]| {
        let key = Value::from(key.cloned());
        let body = String::from_utf8_lossy(body);
        format!(r#"{{"path":"{path}","key":{key},"body":{body}}}"#)
    };
    let own = call(&request.path, keys.first().map(|(_, key)| key), &request.body);
    let other = call("/v1/call", None, other_command);
    let body = format!("[{own},{other}]").into();
    Request { path: "/v1/calls".into(), headers, body }
}

fn has_header(request: &Request, header: &str) -> bool {
    request.headers.iter().any(|(name, _)| *name == header)
}
