//! Random runs against a model of the cluster. The network loses, delays and duplicates messages.
//!
//! The model follows the rules of docs/internals/protocol.md, and refuses messages at random. After the
//! faults stop, all calls must end. Each command must have been executed at most once, in the order
//! of the calls, and each caller must have got the right result.
//!
//! A *call* is what the application starts, and its command gets an *id* only when it is sent.

use std::collections::{BTreeMap, VecDeque};

use super::*;

const SEEDS: u64 = 300;
/// The number of commands in each run.
const CALLS: u64 = 60;
/// The client assumes that a request to create or continue its session cannot arrive arbitrarily late. So the network
/// loses a delayed message if its connection was opened at least this long ago. Only commands can arrive at any time.
const DELAY_MAX: Duration = Duration::from_secs(20);
/// After the faults have stopped, all calls must end within this many steps.
const STEPS_TO_FINISH_MAX: usize = 20_000;
/// One hour. The model never lets the session expire.
const LONG_SESSION_TIMEOUT_MS: u32 = 3_600_000;

#[test]
fn commands_are_executed_once_and_in_order_despite_network_faults() {
    for seed in 0..SEEDS {
        RandomRun::new(seed).run();
    }
}

/// Message on its way to the cluster, with the number of its connection.
type Incoming = (u64, ClientMessage);

/// One client, the model of the cluster, and the network between them. Each step lets one of them act, at random.
struct RandomRun {
    seed: u64,
    randomness: SeededRandomness,
    test: TestSession,
    cluster: ClusterModel,
    /// The payload of each call is its index here, which is called its *number*.
    calls: Vec<Call>,
    /// By the number of the call.
    outcomes: BTreeMap<u64, Result<AppliedCommand, CallError>>,
    /// Number of the newest connection.
    connection: u64,
    /// The newest connection is still open.
    is_open: bool,
    /// By the number of the connection.
    opened_at: BTreeMap<u64, Instant>,
    to_cluster: VecDeque<Incoming>,
    /// Messages that arrive much later, or never.
    delayed: Vec<Incoming>,
    to_client: VecDeque<ServerMessage>,
    has_faults: bool,
}

#[derive(Default)]
struct ClusterModel {
    /// From the first request to create the session. All repeats must have the same key.
    creation_key: Option<CreationKey>,
    /// Rises each time a connection gets the session.
    generation: u64,
    /// Connection that serves the session.
    connection: u64,
    last_executed: u64,
    /// The smallest id whose outcome the client still wants. Earlier responses are forgotten.
    lowest_pending: u64,
    /// By the id of the command.
    responses: BTreeMap<u64, StoredResponse>,
    /// Payloads of the executed commands.
    log: Vec<Vec<u8>>,
}

/// The answer to a command, which the cluster keeps for repeats.
struct StoredResponse {
    /// `None` if the client has *voided* the id, that is, given it up after a refusal.
    payload: Option<Vec<u8>>,
    log_index: u64,
    outcome: Outcome,
}

impl ClusterModel {
    /// Handles a message that has come over this connection. Returns the answer, if there is one.
    fn apply(&mut self, connection: u64, message: &ClientMessage) -> Option<ServerMessage> {
        match message {
            ClientMessage::CreateSession { nonce, creation_key, .. } => {
                assert_eq!(*self.creation_key.get_or_insert(*creation_key), *creation_key);
                self.bind(connection);
                Some(ServerMessage::SessionCreated {
                    nonce: *nonce,
                    session: SESSION,
                    secret: SECRET,
                    generation: Generation(self.generation),
                    timeout_ms: LONG_SESSION_TIMEOUT_MS,
                })
            }
            ClientMessage::ContinueSession { nonce, .. } => {
                self.bind(connection);
                Some(ServerMessage::SessionContinued {
                    nonce: *nonce,
                    generation: Generation(self.generation),
                    last_executed: RequestId(self.last_executed),
                    highest_lowest_pending: RequestId(self.lowest_pending),
                    timeout_ms: LONG_SESSION_TIMEOUT_MS,
                })
            }
            ClientMessage::KeepAlive { timestamp } => {
                Some(ServerMessage::KeepAliveResponse { timestamp: *timestamp })
            }
            ClientMessage::Command { request, lowest_pending, payload } => {
                self.execute(connection, *request, *lowest_pending, Some(payload))
            }
            ClientMessage::Void { request, lowest_pending } => {
                self.execute(connection, *request, *lowest_pending, None)
            }
            other => panic!("unexpected message: {other:?}"),
        }
    }

    /// Gives the session to a connection.
    fn bind(&mut self, connection: u64) {
        self.generation += 1;
        self.connection = connection;
    }

    /// Handles a command, or a void if `payload` is `None`. Ignores a connection that no longer has the session.
    fn execute(
        &mut self,
        connection: u64,
        request: RequestId,
        lowest_pending: RequestId,
        payload: Option<&Vec<u8>>,
    ) -> Option<ServerMessage> {
        if connection != self.connection {
            return None;
        }
        assert!(lowest_pending <= request);
        let answer = |commit_index, outcome| {
            Some(ServerMessage::CommandResponse { request, commit_index, outcome })
        };
        // A repeat gets the stored response.
        if let Some(stored) = self.responses.get(&request.0) {
            let is_either_a_void = payload.is_none() || stored.payload.is_none();
            let is_same = is_either_a_void || stored.payload.as_ref() == payload;
            assert!(is_same, "{request} came with two payloads");
            return answer(Some(LogIndex(stored.log_index)), stored.outcome.clone());
        }
        if request.0 < self.lowest_pending {
            return answer(None, Outcome::Evicted);
        }
        let expected = self.last_executed + 1;
        if request.0 != expected {
            return answer(None, Outcome::OutOfOrder { expected: RequestId(expected) });
        }
        self.last_executed = request.0;
        self.lowest_pending = self.lowest_pending.max(lowest_pending.0);
        self.responses.retain(|id, _| *id >= self.lowest_pending);
        let outcome = match payload {
            Some(payload) => {
                self.log.push(payload.clone());
                Outcome::Success { payload: payload.clone() }
            }
            None => Outcome::Void,
        };
        let log_index = self.log.len() as u64;
        let stored =
            StoredResponse { payload: payload.cloned(), log_index, outcome: outcome.clone() };
        self.responses.insert(request.0, stored);
        answer(Some(LogIndex(log_index)), outcome)
    }
}

impl RandomRun {
    fn new(seed: u64) -> Self {
        let mut test = TestSession::new();
        test.connect();
        Self {
            seed,
            randomness: SeededRandomness(seed),
            test,
            cluster: ClusterModel::default(),
            calls: vec![],
            outcomes: BTreeMap::new(),
            connection: 0,
            is_open: false,
            opened_at: BTreeMap::new(),
            to_cluster: VecDeque::new(),
            delayed: vec![],
            to_client: VecDeque::new(),
            has_faults: true,
        }
    }

    /// Returns a random number below `limit`.
    fn random(&mut self, limit: u64) -> u64 {
        let mut bytes = [0; 8];
        self.randomness.fill(&mut bytes);
        u64::from_be_bytes(bytes) % limit
    }

    fn run(mut self) {
        while (self.calls.len() as u64) < CALLS {
            self.step();
        }
        self.has_faults = false;
        for _ in 0..STEPS_TO_FINISH_MAX {
            if self.outcomes.len() == self.calls.len() {
                return self.check();
            }
            self.step();
        }
        panic!(
            "seed {}: {} of {} calls ended; {:?}",
            self.seed,
            self.outcomes.len(),
            self.calls.len(),
            self.test.session
        );
    }

    fn step(&mut self) {
        self.run_actions();
        // Choices 0 to 7 only move messages and time, which lets the pending calls end. The others are new calls and
        // faults.
        let choices = if self.has_faults { 12 } else { 8 };
        match self.random(choices) {
            0 | 1 => self.client_sends(),
            2 | 3 => self.apply_next(),
            4 | 5 => self.client_receives(),
            6 => self.advance_to_next_timer(),
            7 => self.apply_delayed(),
            8..10 => self.call(),
            10 => self.refuse_next(),
            _ => self.cause_network_fault(),
        }
        self.collect_outcomes();
    }

    fn advance_to_next_timer(&mut self) {
        // Messages to the client take less time than its timeouts, so they arrive first.
        while !self.to_client.is_empty() {
            self.client_receives();
        }
        if let Some(wake_at) = self.test.session.wake_at(self.test.now) {
            self.test.advance(wake_at.saturating_duration_since(self.test.now));
        }
    }

    fn cause_network_fault(&mut self) {
        match self.random(8) {
            0 => self.break_connection(),
            // The next answer gets lost.
            1 => drop(self.to_client.pop_front()),
            2 => self.duplicate_answer(),
            _ => self.delay_next(),
        }
    }

    fn collect_outcomes(&mut self) {
        for (number, call) in self.calls.iter_mut().enumerate() {
            if let Ok(outcome) = call.try_recv() {
                assert!(self.outcomes.insert(number as u64, outcome).is_none());
            }
        }
    }

    /// Carries out the client's actions. Both `Connect` and `Disconnect` close the old connection.
    fn run_actions(&mut self) {
        for action in self.test.actions() {
            self.close_connection();
            if let SessionAction::Connect(_) = action {
                self.connection += 1;
                self.opened_at.insert(self.connection, self.test.now);
                self.is_open = true;
                self.test.event(SessionEvent::ConnectionOpened);
            }
        }
    }

    /// Messages to the cluster may still arrive later, while those to the client are lost.
    fn close_connection(&mut self) {
        self.is_open = false;
        self.delayed.extend(self.to_cluster.drain(..));
        self.to_client.clear();
    }

    fn break_connection(&mut self) {
        if self.is_open {
            self.close_connection();
            self.test.event(SessionEvent::ConnectionLost(None));
        }
    }

    fn call(&mut self) {
        if self.calls.len() as u64 == CALLS {
            return;
        }
        let (reply, call) = oneshot::channel();
        let payload = (self.calls.len() as u64).to_be_bytes().to_vec();
        // So far away that no call fails by its deadline.
        let deadline = self.test.now + Duration::from_secs(1_000_000);
        self.test.event(SessionEvent::Call(QueuedCommand {
            payload,
            parent: None,
            deadline,
            reply,
        }));
        self.calls.push(call);
    }

    fn client_sends(&mut self) {
        if self.is_open {
            let connection = self.connection;
            let sent = self.test.sent();
            self.to_cluster.extend(sent.into_iter().map(|message| (connection, message)));
        }
    }

    fn apply_next(&mut self) {
        if let Some(incoming) = self.to_cluster.pop_front() {
            self.apply(incoming);
        }
    }

    /// Lets the cluster handle a message. The client gets the answer only if the message's connection is still open.
    fn apply(&mut self, (connection, message): Incoming) {
        let client_had_session = self.is_open && self.cluster.connection == self.connection;
        let answer = self.cluster.apply(connection, &message);
        // A delayed request from an older connection has taken the session away from the current connection.
        if client_had_session && self.cluster.connection != self.connection {
            let reason = SessionCloseReason::Superseded;
            self.to_client.push_back(ServerMessage::SessionClosed { reason, leader: None });
        }
        if connection == self.connection && self.is_open {
            self.to_client.extend(answer);
        }
    }

    /// Takes a random delayed message, which either arrives now or is lost.
    fn apply_delayed(&mut self) {
        if !self.delayed.is_empty() {
            let index = self.random(self.delayed.len() as u64);
            let (connection, message) = self.delayed.remove(usize::try_from(index).unwrap());
            let delay = self.test.now - self.opened_at[&connection];
            let is_command = matches!(message, ClientMessage::Command { .. });
            if is_command || delay < DELAY_MAX {
                self.apply((connection, message));
            }
        }
    }

    fn delay_next(&mut self) {
        self.delayed.extend(self.to_cluster.pop_front());
    }

    fn duplicate_answer(&mut self) {
        self.to_client.extend(self.to_client.front().cloned());
    }

    fn client_receives(&mut self) {
        if let Some(message) = self.to_client.pop_front() {
            self.test.receive(message);
        }
    }

    /// Takes the next message to the cluster. Refuses a command or a request for the session, for a random reason. Any
    /// other message is lost.
    fn refuse_next(&mut self) {
        let Some((connection, message)) = self.to_cluster.pop_front() else { return };
        // A refusal could not reach the client over a closed connection.
        if connection != self.connection || !self.is_open {
            return;
        }
        // Choose one of six refusals for a command, or one of two for a request to create or continue the session.
        let kind = self.random(6);
        let refusal = match &message {
            ClientMessage::Command { request, .. } => ServerMessage::CommandResponse {
                request: *request,
                commit_index: None,
                outcome: match kind {
                    0 => Outcome::Overloaded { retry_after_ms: 10 },
                    1 => Outcome::Migrating,
                    2 => Outcome::NotLeader { leader: Some(member(B)) },
                    3 => Outcome::NoModule,
                    4 => Outcome::NoSession,
                    _ => Outcome::Unknown,
                },
            },
            ClientMessage::CreateSession { nonce, .. }
            | ClientMessage::ContinueSession { nonce, .. } => ServerMessage::SessionRejected {
                nonce: *nonce,
                reason: if kind < 3 { RejectReason::NotLeader } else { RejectReason::Overloaded },
                leader: None,
                message: String::new(),
            },
            _ => return,
        };
        // After `Unknown`, the cluster may still apply the command.
        if matches!(refusal, ServerMessage::CommandResponse { outcome: Outcome::Unknown, .. }) {
            self.delayed.push((connection, message));
        }
        self.to_client.push_back(refusal);
    }

    fn check(mut self) {
        let seed = self.seed;
        // The numbers of the executed calls. They must rise strictly: each ran at most once, and in order.
        let log: Vec<u64> = self
            .cluster
            .log
            .drain(..)
            .map(|payload| u64::from_be_bytes(payload.try_into().unwrap()))
            .collect();
        assert!(log.is_sorted_by(|a, b| a < b), "seed {seed}: executed {log:?}");
        for (call, outcome) in self.outcomes {
            let executed = log.iter().position(|executed| *executed == call);
            match outcome {
                Ok(applied) => {
                    assert_eq!(applied.response, call.to_be_bytes(), "seed {seed}");
                    // Log indexes count from 1.
                    let index = executed.map(|at| LogIndex(at as u64 + 1));
                    assert_eq!(index, Some(applied.commit_index), "seed {seed}: call {call}");
                }
                // This is the only refusal of the model that makes the client give up a command.
                Err(CallError::NotApplied { reason: NotAppliedReason::NoModule }) => {
                    assert_eq!(executed, None, "seed {seed}: call {call}");
                }
                Err(other) => panic!("seed {seed}: call {call} ended with {other:?}"),
            }
        }
    }
}
