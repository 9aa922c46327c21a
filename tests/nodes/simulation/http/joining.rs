//! Repeats commands at a node that is just joining. Such a node has no data yet, so it must decide nothing about an
//! idempotency key by itself.

use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::time::sleep;

use super::caller::{Attempt, Caller};
use super::connection::Request;
use crate::memory::start::ANSWER_TIME;
use crate::simulation::history::Outcome;
use crate::simulation::model::Action;
use crate::simulation::workload::{PATIENT_CLIENTS, WorkerContext};

/// Each command is repeated this often, so that some repeat waits at the node when the data arrives.
const REPEATS: u32 = 10;
const REPEAT_INTERVAL: Duration = Duration::from_millis(300);

/// Commands that were applied, and the client that has sent them.
pub struct AppliedCommands {
    caller: Caller,
    commands: Vec<AppliedCommand>,
}

struct AppliedCommand {
    /// Number in the history.
    number: u64,
    /// Has the key of the first attempt, and its JSON in another spelling.
    repeat: Request,
    outcome: Outcome,
}

impl AppliedCommands {
    /// Sends a command with each kind of own key to `node`, once. Keeps those that succeed.
    pub async fn send(context: WorkerContext, node: u64) -> Self {
        let caller = Caller::new(context, PATIENT_CLIENTS);
        let mut commands = Vec::new();
        for prefix in ["order", "quorate-order"] {
            let action = Action::Add(1);
            let number = caller.context.history.invoke(action);
            let headers = vec![("idempotency-key", format!("{prefix}-{number}"))];
            let request = Request { path: "/v1/call".into(), headers, body: action.encode(number) };
            let outcome = attempt(&caller, number, &request, node).await;
            caller.context.history.outcome(number, outcome);
            if matches!(outcome, Outcome::Applied { .. }) {
                let json: Value = serde_json::from_slice(&request.body).unwrap();
                let body = format!(r#"{{ "number": {number}, "action": {} }}"#, json["action"]);
                let repeat = Request { body: body.into(), ..request };
                commands.push(AppliedCommand { number, repeat, outcome });
            }
        }
        Self { caller, commands }
    }

    /// Repeats the commands for a few seconds. The node may refuse a repeat, but has no other response than the first.
    pub async fn repeat_at(&self, node: u64) {
        let repeats = self.commands.iter().flat_map(|command| {
            (0..REPEATS).map(move |round| self.repeat(command, node, REPEAT_INTERVAL * round))
        });
        join_all(repeats).await;
    }

    async fn repeat(&self, command: &AppliedCommand, node: u64, delay: Duration) {
        sleep(delay).await;
        let AppliedCommand { number, repeat, outcome: first } = command;
        let again = attempt(&self.caller, *number, repeat, node).await;
        let trace = &self.caller.context.trace;
        if again == *first {
            trace.count("http: command repeated at a joining node");
        } else if again != Outcome::Unknown {
            trace.violation(format_args!(
                "exactly once: command {number} had the outcome {first:?}, and at a joining node {again:?}"
            ));
        }
    }
}

async fn attempt(caller: &Caller, number: u64, request: &Request, node: u64) -> Outcome {
    match caller.judge(number, caller.exchange_alone(request, node, ANSWER_TIME * 4).await) {
        Attempt::Final(outcome) => outcome,
        _ => Outcome::Unknown,
    }
}
