//! The part of [`Caller`] that sends numbered commands, as the generated clients do.
//!
//! The commands of one sequence have ascending numbers, and each names the one that it must run `after`. The cluster
//! must apply them in this order. To test that, their requests overtake each other on the way to different nodes, and
//! the client abandons some commands.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::caller::{Attempt, Caller, IMPATIENT_TIME, Reply};
use super::connection::{Failure, Request};
use crate::memory::start::ANSWER_TIME;
use crate::simulation::history::Outcome;
use crate::simulation::model::Action;

/// The time limit of the generated clients for numbered commands.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The numbered commands that a caller sends for one user, or for itself.
#[derive(Default)]
pub(super) struct Sequence {
    /// The number of the newest command.
    last_number: u64,
    /// The position of the newest command that was seen to be applied.
    last_applied: Position,
}

/// Says when a command was applied, compared with the others.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The index of the log entry with the command.
    index: u64,
    /// The module's total after the command. Each command raises it, so it orders those of one entry.
    total: u64,
}

struct NumberedCommand {
    /// Identifies the command in the history, the record of all calls of the run. It is not the number in the sequence.
    id: u64,
    body: String,
    /// An idempotency key, which some commands have in addition.
    key: Option<String>,
    /// An earlier attempt had an unknown outcome.
    may_be_applied: bool,
}

/// A request with several numbered commands.
struct Batch {
    numbers: Vec<u64>,
    request: Request,
    node: u64,
    time_max: Duration,
}

impl Caller {
    /// Sends one to six commands of a sequence, and checks that they were applied in the order of their numbers.
    pub(super) async fn numbered_commands(&mut self) {
        // The `Authorization` header of a test user, or `None` if the caller sends as an ordinary client.
        let user = self.any_user();
        let mut sequence = self.sequences.remove(&user).unwrap_or_default();
        let pending = self.draw_commands(&mut sequence);
        let applied = self.send_until_decided(user.as_ref(), pending).await;

        // In the order of the numbers, the positions must ascend.
        for (number, position) in applied {
            if position <= sequence.last_applied {
                let violation =
                    format_args!("order: numbered command {number} has overtaken another");
                self.context.trace.violation(violation);
            }
            sequence.last_applied = position;
        }
        self.sequences.insert(user, sequence);
    }

    /// Draws the next commands of a sequence, and records their start in the history. Returns them by number.
    fn draw_commands(&mut self, sequence: &mut Sequence) -> BTreeMap<u64, NumberedCommand> {
        let mut commands = BTreeMap::new();
        for _ in 0..=self.below(6) {
            let action = Action::Add(1 + self.below(1 << 40));
            let id = self.context.history.invoke(action);
            let body = String::from_utf8(action.encode(id)).unwrap();
            let key = if self.below(4) == 0 { Some(format!("order-{id}")) } else { None };
            let command = NumberedCommand { id, body, key, may_be_applied: false };
            sequence.last_number += 1;
            commands.insert(sequence.last_number, command);
        }
        commands
    }

    /// Repeats the pending commands until each has an outcome. Returns the positions of the applied ones by number.
    async fn send_until_decided(
        &mut self,
        user: Option<&String>,
        mut pending: BTreeMap<u64, NumberedCommand>,
    ) -> BTreeMap<u64, Position> {
        let began = Instant::now();
        let mut applied = BTreeMap::new();
        while !pending.is_empty() {
            for (number, attempt) in self.attempt_all(user, &pending).await {
                let command = pending.get_mut(&number).unwrap();
                let Some(outcome) = self.outcome_after(&attempt, command, began) else { continue };
                if let Outcome::Applied { response, index } = outcome {
                    self.context.trace.count("http: numbered command applied");
                    applied.insert(number, Position { index, total: response });
                }
                self.context.history.outcome(command.id, outcome);
                pending.remove(&number);
            }
            self.pause().await;
        }
        applied
    }

    /// Returns the outcome of a command after this attempt, or `None` if the client tries again.
    fn outcome_after(
        &mut self,
        attempt: &Attempt,
        command: &mut NumberedCommand,
        began: Instant,
    ) -> Option<Outcome> {
        match attempt {
            Attempt::Final(outcome) => return Some(*outcome),
            Attempt::Unknown(_) => command.may_be_applied = true,
            Attempt::SessionEnded | Attempt::NoEffect => {}
        }
        // Abandon the command at the time limit, and before that in one of eight cases.
        let tries_again = began.elapsed() < TIME_MAX && self.below(8) > 0;
        if tries_again {
            return None;
        }
        Some(if command.may_be_applied { Outcome::Unknown } else { Outcome::NotApplied })
    }

    /// Makes one attempt for each pending command, and returns the results by number. The batches are concurrent.
    async fn attempt_all(
        &mut self,
        user: Option<&String>,
        pending: &BTreeMap<u64, NumberedCommand>,
    ) -> Vec<(u64, Attempt)> {
        let batches = self.draw_batches(user, pending);
        let mut exchanges = Vec::new();
        for batch in &batches {
            exchanges.push(self.attempt_batch(batch, pending));
        }
        join_all(exchanges).await.into_iter().flatten().collect()
    }

    /// Divides the pending commands into up to three batches. Returns the last batch first.
    fn draw_batches(
        &mut self,
        user: Option<&String>,
        pending: &BTreeMap<u64, NumberedCommand>,
    ) -> Vec<Batch> {
        let numbers: Vec<u64> = pending.keys().copied().collect();
        // In the path, the caller's id names the sequence, and `pending` is the lowest number that still has no
        // outcome.
        let path = format!("/v1/calls?sequence={:032x}&pending={}", self.id, numbers[0]);
        let call = |number: &u64| {
            let NumberedCommand { body, key, .. } = &pending[number];
            // The pending command before this one, or 0 if there is none.
            let after = pending.range(..number).next_back().map_or(0, |(number, _)| *number);
            let key = Value::from(key.clone());
            format!(
                r#"{{"path":"/v1/call","key":{key},"number":{number},"after":{after},"body":{body}}}"#
            )
        };

        // Most batches go to the same node. One in ten has a time limit so short that the client may repeat it while it
        // is still under way.
        let batch_size = numbers.len().div_ceil(1 + self.below(3) as usize);
        let usual_node = self.any_node();
        let mut batches = Vec::new();
        for part in numbers.chunks(batch_size).rev() {
            let node = if self.below(3) == 0 { self.any_node() } else { usual_node };
            let time_max = if self.below(10) == 0 { IMPATIENT_TIME } else { ANSWER_TIME * 2 };
            let headers = Vec::from_iter(user.map(|user| ("authorization", user.clone())));
            let body = format!("[{}]", Vec::from_iter(part.iter().map(call)).join(",")).into();
            let request = Request { path: path.clone(), headers, body };
            batches.push(Batch { numbers: part.to_vec(), request, node, time_max });
        }
        batches
    }

    /// Sends a batch, and returns the results of its commands by number.
    async fn attempt_batch(
        &self,
        batch: &Batch,
        pending: &BTreeMap<u64, NumberedCommand>,
    ) -> Vec<(u64, Attempt)> {
        let Batch { numbers, request, node, time_max } = batch;
        let results = self.send_batch(request, numbers.len(), *node, *time_max).await;
        let mut attempts = Vec::new();
        for (number, result) in numbers.iter().zip(results) {
            attempts.push((*number, self.judge(pending[number].id, result)));
        }
        attempts
    }

    /// Sends a batch of this many calls to `/v1/calls`, and returns their results in order. The response has a line for
    /// each call, in any order. A call without a line counts as lost.
    pub(super) async fn send_batch(
        &self,
        request: &Request,
        calls: usize,
        node: u64,
        time_max: Duration,
    ) -> Vec<Result<Reply, Failure>> {
        let mut results = vec![Err(Failure::Lost); calls];
        match self.send(request, node, time_max).await {
            Ok(mut response) if response.status == 200 => {
                while let Ok(Some(line)) = timeout(time_max, response.read_until("\n")).await {
                    let mut line: Value = serde_json::from_str(&line).expect("a line is JSON");
                    let index = line["index"].as_str().map(|index| index.parse().unwrap());
                    let position = line["call"].as_u64().unwrap() as usize;
                    results[position] = Ok(Reply { index, body: line["body"].take() });
                }
            }
            Ok(_) | Err(Failure::Lost) => {}
            Err(Failure::NotSent) => results.fill(Err(Failure::NotSent)),
        }
        results
    }
}
