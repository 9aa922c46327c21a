//! Simulated clients that send random commands and queries with the real client library.
//!
//! They record each call and its answer in the *history*, which is checked at the end of the run. Each command has
//! a *number*, which identifies it in the history and in the module.
//!
//! The module stores a total, and a few *registers* that hold one number each. With a *broadcast*, it sends a request
//! to all sessions that have subscribed. `model.rs` explains each command.

use std::time::Duration;

use quorate_client::protocol::RequestId;
use quorate_client::{
    AppliedCommand, CallError, CallRejection, Client, ClientBuilder, ConnectError, QueryAnswer,
    SeededRandomness, SessionEndReason,
};
use rand_chacha::ChaCha12Rng;
use rand_core::Rng;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::memory::{Network, client_endpoint};
use crate::simulation::client_socket::ClientTransport;
use crate::simulation::cluster::SESSION_TIMEOUT;
use crate::simulation::history::{Execution, FinalState, History, Outcome};
use crate::simulation::invariants::Invariants;
use crate::simulation::model::{Action, FIRED_TIMERS, Query};
use crate::simulation::randomness::generator;
use crate::simulation::server_requests::ReceivedRequests;
use crate::simulation::trace::{Party, Trace};

/// Number of clients that faults disturb: the [`WORKERS`], and then two clients of the HTTP API.
pub const CLIENTS: u64 = 8;
/// Number of clients that use the client library, each with a session of its own. Their ids are 1 to 6.
pub const WORKERS: u64 = 6;
/// The ids of the clients that only send queries, at short intervals. They learn about a new leader only from
/// answers.
const READERS: [u64; 2] = [4, 5];
/// The id of the client that sends little besides keep-alives.
const IDLE: u64 = 6;
/// Clients with this id or a higher one are *patient*: their timeouts are long enough for very slow disks.
pub const PATIENT_CLIENTS: u64 = 200;
/// Number of registers of the module that the clients use.
pub const REGISTERS: u32 = 3;

/// Shared parts of a simulation that each client needs.
#[derive(Clone)]
pub struct WorkerContext {
    pub seed: u64,
    pub network: Network,
    pub trace: Trace,
    pub invariants: Invariants,
    pub history: History,
}

/// A client with its session. Despite the name, it has nothing to do with jobs.
pub struct Worker {
    context: WorkerContext,
    id: u64,
    random: ChaCha12Rng,
    client: Client,
    /// The broadcasts that this session has received.
    received: ReceivedRequests,
    /// The number in the history and the request id of each command with an unknown outcome.
    pending: Vec<(u64, RequestId)>,
    /// True after [`Self::restart`]: the earlier process still has the session, and may use the same request ids.
    is_continued: bool,
}

/// The kind of requests that a worker sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Commands and queries.
    Writer,
    /// Frequent queries.
    Reader,
    /// Rare queries.
    Idle,
}

impl Role {
    fn of(id: u64) -> Self {
        match id {
            IDLE => Self::Idle,
            _ if READERS.contains(&id) => Self::Reader,
            _ => Self::Writer,
        }
    }
}

/// The state of a worker's session after a command.
#[derive(PartialEq, Eq)]
enum Session {
    Open,
    Ended,
}

impl Worker {
    pub async fn connect(context: WorkerContext, id: u64) -> Result<Self, ConnectError> {
        // Each client has its own stream of random numbers. `100 + id` names that stream.
        let mut random = generator(context.seed, 100 + id);
        let (client, received) = connect(&context, id, &mut random).await?;
        Ok(Self { context, id, random, client, received, pending: Vec::new(), is_continued: false })
    }

    /// Sends requests until `stop` is set. Then asks the cluster for the outcomes that are still unknown.
    pub async fn run(mut self, stop: watch::Receiver<bool>) -> Self {
        let sends_commands = Role::of(self.id) == Role::Writer;
        if sends_commands {
            self.command(Action::Subscribe).await;
        }
        while !*stop.borrow() {
            // Only writers use the draw, but it advances the random numbers of every worker.
            let draw = self.random.next_u32() % 100;
            if sends_commands {
                self.send_something(draw).await;
            } else {
                self.read_something().await;
            }
            let pause = self.random_pause();
            let mut stopped = stop.clone();
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => break,
                () = tokio::time::sleep(pause) => {}
            }
        }
        self.resolve_outcomes().await;
        self
    }

    /// Returns the pause before the next request. Each kind of client has its own longest pause.
    fn random_pause(&mut self) -> Duration {
        let pause_ms_max = match Role::of(self.id) {
            Role::Writer => 300,
            Role::Reader => 120,
            Role::Idle => 20_000,
        };
        Duration::from_millis(u64::from(self.random.next_u32() % pause_ms_max))
    }

    /// Sends a random command or query. `draw` is below 100, so the width of a range is its share in percent.
    async fn send_something(&mut self, draw: u32) {
        let operand = self.operand();
        let register = self.random.next_u32() % REGISTERS;
        let action = match draw {
            0..20 => return self.read_something().await,
            20..24 => return self.burst().await,
            24 => return self.restart().await,
            25..45 => Action::Add(operand),
            45..60 => Action::Put(register, operand),
            // A compare-and-swap expects the value that this client has just read.
            60..70 => match self.read(Query::Register(register)).await {
                Some(expected) => Action::Swap(register, expected, operand),
                None => return,
            },
            70..82 => Action::Broadcast,
            82..88 => Action::Timer(operand % 4_000),
            88..92 => Action::Trap,
            92..96 => Action::Fail,
            _ => Action::Fill(1 + (operand % 6_000) as u32),
        };
        self.command(action).await;
    }

    /// Returns a random operand for a command. It has 48 bits, so that the total cannot overflow.
    fn operand(&mut self) -> u64 {
        self.random.next_u64() >> 16
    }

    /// Reads a random register, or the total.
    async fn read_something(&mut self) {
        let choice = self.random.next_u32() % (REGISTERS + 1);
        let query = if choice < REGISTERS { Query::Register(choice) } else { Query::Total };
        self.read(query).await;
    }

    /// Sends a few additions at once.
    async fn burst(&mut self) {
        let count = 2 + self.random.next_u32() % 4;
        let actions = (0..count).map(|_| Action::Add(self.operand())).collect();
        self.commands_at_once(actions).await;
    }

    pub async fn commands_at_once(&mut self, actions: Vec<Action>) {
        let calls: Vec<_> = actions
            .into_iter()
            .map(|action| {
                let number = self.context.history.invoke(action);
                let client = self.client.clone();
                async move { (number, client.call_bytes(action.encode(number)).await) }
            })
            .collect();
        self.context.trace.count("burst of commands");
        let mut has_ended = false;
        for (number, outcome) in futures::future::join_all(calls).await {
            if self.record(number, outcome) == Session::Ended {
                has_ended = true;
            }
        }
        if has_ended {
            self.connect_again().await;
        }
    }

    /// Simulates a restart of the application: a second `Client` continues the session, while the first one still has
    /// three commands under way. Their outcomes stay unknown, and they must not affect the second client.
    async fn restart(&mut self) {
        // Without a session, there is nothing to continue.
        let Some((session, secret)) = self.client.session() else {
            return;
        };
        for _ in 0..3 {
            let action = Action::Add(self.operand());
            let number = self.context.history.invoke(action);
            let client = self.client.clone();
            tokio::spawn(async move { drop(client.call_bytes(action.encode(number)).await) });
        }
        let delay_ms = u64::from(self.random.next_u32() % 8);
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        // A new process would not know the earlier commands, so nobody asks for their outcomes.
        self.pending.clear();
        self.event("continues its session in another process");
        let resumed = builder(&self.context, self.id, &mut self.random).resume(session, secret);
        match resumed.connect().await {
            Ok(client) => {
                self.context.trace.count("session continued by another process");
                // Tasks of the first process may still use the old client.
                self.client = client;
                self.is_continued = true;
                let random_for_broadcasts = generator(self.random.next_u64(), 1);
                self.received.receive_from(&self.client, random_for_broadcasts);
            }
            Err(error) => {
                self.event(format_args!("fails to continue its session: {error}"));
                self.connect_again().await;
                Box::pin(self.command(Action::Subscribe)).await;
            }
        }
    }

    /// Sends a command, and returns its response if there is one. If the session has ended, opens a new one, and
    /// subscribes it to broadcasts. If the failed command was itself `Subscribe`, it is not tried again.
    pub async fn command(&mut self, action: Action) -> Option<u64> {
        self.padded_command(action, 0).await
    }

    /// Like [`Self::command`], but adds this many spaces to the payload.
    pub async fn padded_command(&mut self, action: Action, padding: usize) -> Option<u64> {
        let number = self.context.history.invoke(action);
        let payload = [action.encode(number), vec![b' '; padding]].concat();
        let outcome = self.client.call_bytes(payload).await;
        let response = outcome.as_ref().ok().map(response);
        if let (Action::Subscribe, Some(broadcasts)) = (action, response) {
            self.received.subscribed_after(broadcasts);
        }
        if self.record(number, outcome) == Session::Ended {
            self.connect_again().await;
            if action != Action::Subscribe {
                Box::pin(self.command(Action::Subscribe)).await;
            }
        }
        response
    }

    /// Sends a query. Returns `None` if it fails.
    pub async fn read(&mut self, query: Query) -> Option<u64> {
        let invoked = self.context.trace.tick();
        let (answer, index) = self.query(query.encode()).await?;
        let value = answer["number"].as_u64().expect("a number");
        self.event(format_args!("read {query:?}: {value} at {index}"));
        self.context.history.read(query, invoked, value, index);
        Some(value)
    }

    /// Returns the answer to a query, and the applied index of the node. If the session has ended,
    /// opens a new one, and returns `None`. Unlike in `command`, that session does not subscribe to
    /// broadcasts.
    async fn query(&mut self, query: Vec<u8>) -> Option<(Value, u64)> {
        match self.client.query_bytes(query).await {
            Ok(QueryAnswer { applied_index, answer }) => {
                let answer = serde_json::from_slice(&answer).expect("the module answers in JSON");
                Some((answer, applied_index.0))
            }
            Err(CallError::SessionEnded { end, .. }) => {
                self.event(format_args!("session ended: {end}"));
                self.check_end(&end);
                self.connect_again().await;
                None
            }
            Err(error) => {
                self.event(format_args!("read failed: {error}"));
                None
            }
        }
    }

    /// Sends the query [`FIRED_TIMERS`]. Returns `None` if it fails.
    pub async fn fired_timers(&self) -> Option<Value> {
        let answer = self.client.query_bytes(FIRED_TIMERS.to_vec()).await.ok()?.answer;
        Some(serde_json::from_slice(&answer).expect("the module answers in JSON"))
    }

    /// Queries the commands that took effect and the timers that fired.
    pub async fn final_state(&mut self) -> Option<FinalState> {
        // The query `layout` returns the state version of the module's data.
        let (layout, _) = self.query(b"\"layout\"".to_vec()).await?;
        let data_version = as_number(&layout["number"]);
        let mut final_state = FinalState { data_version, ..FinalState::default() };
        self.read_executions(&mut final_state).await?;

        // Each entry is a pair of the number of a command and its details.
        let (fired, _) = self.query(FIRED_TIMERS.to_vec()).await?;
        for entry in fired["fired"].as_array().expect("firings") {
            let details = &entry[1];
            // The time at which the timer was due, the time at which it fired, and how often it fired.
            let [due, at, times] = ["due", "at", "times"].map(|name| as_number(&details[name]));
            final_state.fired.insert(as_number(&entry[0]), (due, at, times));
        }
        Some(final_state)
    }

    /// Adds all commands that took effect to `final_state`, page by page. Returns `None` if a query fails.
    async fn read_executions(&mut self, final_state: &mut FinalState) -> Option<()> {
        let mut from = 0;
        loop {
            let query = json!({"executed": from});
            let (answer, _) = self.query(serde_json::to_vec(&query).ok()?).await?;
            // Each entry is a pair of the number of a command and its details.
            let page = answer["executed"].as_array().expect("a page");
            let Some(last) = page.last() else { return Some(()) };
            from = as_number(&last[0]) + 1;
            for entry in page {
                final_state.executed.insert(as_number(&entry[0]), as_execution(&entry[1]));
            }
        }
    }

    /// Opens a new session if the current one has ended. A worker notices the end only in a call, so this sends a
    /// query.
    pub async fn check_session(&mut self) {
        self.read_something().await;
    }

    /// Returns true if the client has received all broadcasts since its subscription. `broadcasts`
    /// is the total number.
    pub fn has_received(&self, broadcasts: u64) -> bool {
        self.received.is_complete(broadcasts)
    }

    pub fn name(&self) -> Party {
        Party::Client(self.id)
    }

    fn event(&self, event: impl std::fmt::Display) {
        self.context.trace.event(self.name(), event);
    }

    /// Records the outcome of a command in the trace and in the history.
    fn record(&mut self, number: u64, outcome: Result<AppliedCommand, CallError>) -> Session {
        match outcome {
            Ok(applied) => {
                let value = response(&applied);
                let index = applied.commit_index;
                self.event(format_args!("command {number}: {value} at {index}"));
                let outcome = Outcome::Applied { response: value, index: index.0 };
                self.context.history.outcome(number, outcome);
                Session::Open
            }
            Err(error) => self.record_error(number, error),
        }
    }

    /// Records a failed command. In the history, its outcome stays unknown unless the error proves another one.
    fn record_error(&mut self, number: u64, error: CallError) -> Session {
        self.event(format_args!("command {number}: {error}"));
        let history = &self.context.history;
        match error {
            CallError::OutcomeUnknown { request_id } => {
                self.context.trace.count("outcome unknown");
                self.pending.push((number, request_id));
            }
            CallError::OutcomeLost { .. } => self.context.trace.count("outcome lost"),
            // The process before the restart has used this request id.
            CallError::Rejected { rejection: CallRejection::Conflict, .. } if self.is_continued => {
                self.context.trace.count("request id used by both processes");
                history.outcome(number, Outcome::NotApplied);
            }
            CallError::Rejected { commit_index, .. } if !error.is_outcome_unknown() => {
                let index = commit_index.map(|index| index.0);
                history.outcome(number, Outcome::Rejected { index });
            }
            CallError::SessionEnded { end, request_id } => {
                self.check_end(&end);
                // A command without a request id was never sent.
                if request_id.is_none() {
                    history.outcome(number, Outcome::NotApplied);
                }
                return Session::Ended;
            }
            CallError::NotApplied { .. } => {
                history.outcome(number, Outcome::NotApplied);
            }
            other => self.context.trace.violation(format_args!("{other}")),
        }
        Session::Open
    }

    /// Checks the reason for the end of the session.
    fn check_end(&self, end: &SessionEndReason) {
        match (end, self.client.session_id()) {
            (SessionEndReason::Expired, Some(session)) => {
                self.context.invariants.expiry_received(self.id, session);
            }
            // After `restart`, the first `Client` may have reconnected, and so taken the session back.
            (SessionEndReason::Superseded, _) => self.context.trace.count("session superseded"),
            (SessionEndReason::Expired, None) => {}
            (other, _) => self.context.trace.violation(format_args!(
                "sessions: the session of client {} ended with a wrong reason: {other}",
                self.id
            )),
        }
    }

    /// Opens a new session, and tries until it succeeds. The unknown outcomes of the previous session stay unknown.
    async fn connect_again(&mut self) {
        self.pending.clear();
        loop {
            match connect(&self.context, self.id, &mut self.random).await {
                Ok((client, received)) => {
                    self.client = client;
                    self.is_continued = false;
                    self.received = received;
                    return;
                }
                Err(error) => self.event(format_args!("no session: {error}")),
            }
        }
    }

    /// Asks the cluster for each unknown outcome, and records it.
    async fn resolve_outcomes(&mut self) {
        for (number, request) in std::mem::take(&mut self.pending) {
            let outcome = self.client.outcome(request).await;
            self.context.trace.count("unknown outcome requested");
            if self.record(number, outcome) == Session::Ended {
                return self.connect_again().await;
            }
        }
    }
}

fn builder(context: &WorkerContext, id: u64, random: &mut ChaCha12Rng) -> ClientBuilder {
    let endpoints = context.network.known_nodes().into_iter().map(client_endpoint);
    let patience = if id >= PATIENT_CLIENTS { 10 } else { 1 };
    Client::builder(endpoints)
        .session_timeout(SESSION_TIMEOUT * patience)
        .request_timeout(Duration::from_secs(1) * patience)
        .attempt_timeout(Duration::from_secs(1) * patience)
        .call_timeout(Duration::from_secs(8) * patience)
        .connect_timeout(Duration::from_secs(60))
        .transport(ClientTransport {
            network: context.network.clone(),
            trace: context.trace.clone(),
            client: Party::Client(id),
        })
        .randomness(SeededRandomness(random.next_u64()))
}

/// Opens a session for the client `id`, tells the checks about it, and starts to receive its broadcasts.
async fn connect(
    context: &WorkerContext,
    id: u64,
    random: &mut ChaCha12Rng,
) -> Result<(Client, ReceivedRequests), ConnectError> {
    let client = builder(context, id, random).connect().await?;
    let session = client.session_id().expect("a connected client has a session");
    context.trace.new_session(id);
    context.invariants.session_opened(id, session);
    context.trace.event(Party::Client(id), format_args!("has session {session}"));
    let received = ReceivedRequests::new(id, &context.trace);
    // The generator decides how long the client works on each broadcast, and whether it acknowledges it.
    received.receive_from(&client, generator(random.next_u64(), 1));
    Ok((client, received))
}

fn response(applied: &AppliedCommand) -> u64 {
    let response: Value = serde_json::from_slice(&applied.response).expect("JSON");
    as_number(&response)
}

/// Reads the module's record of a command: how often it ran, the index of its log entry, its position in that entry,
/// and the state version of the data.
fn as_execution(details: &Value) -> Execution {
    Execution {
        times: as_number(&details["times"]),
        index: as_number(&details["index"]),
        position: as_number(&details["position"]),
        data_version: as_number(&details["layout"]),
    }
}

fn as_number(value: &Value) -> u64 {
    value.as_u64().expect("the module answers with a number")
}
