//! Random runs against a model of the cluster. The network loses, delays and duplicates messages.
//!
//! The model follows the rules of docs/internals/protocol.md, and refuses messages at random. After the
//! faults stop, all calls must end. Each command must have been executed at most once, in the order
//! of the calls, and each caller must have got the right result.

use std::collections::{BTreeMap, VecDeque};

use super::*;

const SEEDS: u64 = 300;
const CALLS: u64 = 60;
/// Longest delay of a request for the session.
const DELAY_MAX: Duration = Duration::from_secs(20);

#[test]
fn commands_are_executed_once_and_in_order_despite_network_faults() {
    for seed in 0..SEEDS {
        RandomRun::new(seed).run();
    }
}

/// Message on its way to the cluster, with the number of its connection.
type Incoming = (u64, ClientMessage);

struct RandomRun {
    seed: u64,
    randomness: SeededRandomness,
    test: TestSession,
    cluster: ClusterModel,
    calls: Vec<Call>,
    /// By the number of the call.
    outcomes: BTreeMap<u64, Result<AppliedCommand, CallError>>,
    /// Number of the newest connection.
    connection: u64,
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
    creation_key: Option<CreationKey>,
    generation: u64,
    /// Connection that serves the session.
    connection: u64,
    last_executed: u64,
    lowest_pending: u64,
    /// Payload, log index and outcome of each command, by id. There is no payload if it was voided.
    responses: BTreeMap<u64, (Option<Vec<u8>>, u64, Outcome)>,
    /// Payloads of the executed commands.
    log: Vec<Vec<u8>>,
}

impl ClusterModel {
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
                    timeout_ms: 3_600_000,
                })
            }
            ClientMessage::ContinueSession { nonce, .. } => {
                self.bind(connection);
                Some(ServerMessage::SessionContinued {
                    nonce: *nonce,
                    generation: Generation(self.generation),
                    last_executed: RequestId(self.last_executed),
                    highest_lowest_pending: RequestId(self.lowest_pending),
                    timeout_ms: 3_600_000,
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

    fn bind(&mut self, connection: u64) {
        self.generation += 1;
        self.connection = connection;
    }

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
        if let Some((first, index, outcome)) = self.responses.get(&request.0) {
            let is_same = payload.is_none() || first.is_none() || first.as_ref() == payload;
            assert!(is_same, "{request} came with two payloads");
            return answer(Some(LogIndex(*index)), outcome.clone());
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
        self.responses = self.responses.split_off(&self.lowest_pending);
        let outcome = match payload {
            Some(payload) => {
                self.log.push(payload.clone());
                Outcome::Success { payload: payload.clone() }
            }
            None => Outcome::Void,
        };
        let index = self.log.len() as u64;
        self.responses.insert(request.0, (payload.cloned(), index, outcome.clone()));
        answer(Some(LogIndex(index)), outcome)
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
        for _ in 0..20_000 {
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
        match self.random(if self.has_faults { 12 } else { 8 }) {
            0 | 1 => self.send(),
            2 | 3 => self.apply_next(),
            4 | 5 => self.receive(),
            6 => {
                // Messages to the client take less time than its timeouts.
                while !self.to_client.is_empty() {
                    self.receive();
                }
                if let Some(wake_at) = self.test.session.wake_at(self.test.now) {
                    self.test.advance(wake_at.saturating_duration_since(self.test.now));
                }
            }
            7 => self.apply_delayed(),
            8..10 => self.call(),
            10 => self.refuse(),
            _ => match self.random(8) {
                0 => self.break_connection(),
                1 => drop(self.to_client.pop_front()),
                2 => self.duplicate(),
                _ => self.delay(),
            },
        }
        for (number, call) in self.calls.iter_mut().enumerate() {
            if let Ok(outcome) = call.try_recv() {
                assert!(self.outcomes.insert(number as u64, outcome).is_none());
            }
        }
    }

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
        let deadline = self.test.now + Duration::from_secs(1_000_000);
        self.test.event(SessionEvent::Call(QueuedCommand { payload, deadline, reply }));
        self.calls.push(call);
    }

    fn send(&mut self) {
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

    fn apply(&mut self, (connection, message): Incoming) {
        let before = self.cluster.connection;
        let answer = self.cluster.apply(connection, &message);
        if self.cluster.connection != before && before == self.connection && self.is_open {
            let reason = SessionCloseReason::Superseded;
            self.to_client.push_back(ServerMessage::SessionClosed { reason, leader: None });
        }
        if connection == self.connection && self.is_open {
            self.to_client.extend(answer);
        }
    }

    fn apply_delayed(&mut self) {
        if !self.delayed.is_empty() {
            let index = self.random(self.delayed.len() as u64);
            let incoming = self.delayed.remove(usize::try_from(index).unwrap());
            let delay = self.test.now - self.opened_at[&incoming.0];
            let is_command = matches!(incoming.1, ClientMessage::Command { .. });
            if is_command || delay < DELAY_MAX {
                self.apply(incoming);
            }
        }
    }

    fn delay(&mut self) {
        self.delayed.extend(self.to_cluster.pop_front());
    }

    fn duplicate(&mut self) {
        self.to_client.extend(self.to_client.front().cloned());
    }

    fn receive(&mut self) {
        if let Some(message) = self.to_client.pop_front() {
            self.test.receive(message);
        }
    }

    /// Refuses the next message. After `Unknown`, the cluster may still apply it.
    fn refuse(&mut self) {
        let Some((connection, message)) = self.to_cluster.pop_front() else { return };
        if connection != self.connection || !self.is_open {
            return;
        }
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
        if kind == 5 && matches!(message, ClientMessage::Command { .. }) {
            self.delayed.push((connection, message));
        }
        self.to_client.push_back(refusal);
    }

    fn check(mut self) {
        let seed = self.seed;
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
                    let index = executed.map(|at| LogIndex(at as u64 + 1));
                    assert_eq!(index, Some(applied.commit_index), "seed {seed}: call {call}");
                }
                Err(CallError::NotApplied { reason: NotAppliedReason::NoModule }) => {
                    assert_eq!(executed, None, "seed {seed}: call {call}");
                }
                Err(other) => panic!("seed {seed}: call {call} ended with {other:?}"),
            }
        }
    }
}
