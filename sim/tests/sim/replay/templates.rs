//! Each call of a random run of a template has the same result and writes in its replay.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::apply::Output;
use quorate_core::entry::Operation;
use quorate_core::keys;
use quorate_core::result::{OperationResult, Response};
use quorate_guest::native::ExportedModule;
use quorate_protocol::{Generation, RequestId, SessionId};
use quorate_sim::replay::{CallResult, LoggedEntry, Outcome, Replay, SaveOptions};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};

use super::log::{Log, expire};

/// The clients of a run. In a command, `$N` stands for a small number, and `$JOB` for the sender's newest job.
struct Clients<'a> {
    capabilities: &'a [(&'a str, &'a str)],
    commands: &'a [&'a str],
    user_commands: &'a [&'a str],
}

struct Session {
    id: SessionId,
    requests: u64,
    job: u64,
}

struct Run<'a> {
    log: Log,
    clients: &'a Clients<'a>,
    sessions: Vec<Session>,
    random: ChaCha8Rng,
}

impl Run<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.random.next_u32() as usize % bound
    }

    fn payload(&mut self, commands: &[&str], job: u64) -> String {
        let command = commands[self.below(commands.len())];
        command.replace("$N", &(1 + self.below(4)).to_string()).replace("$JOB", &job.to_string())
    }

    fn operation(&mut self) -> Operation {
        if self.sessions.len() < 3 {
            let (id, create) = self.log.session(self.clients.capabilities);
            self.sessions.push(Session { id, requests: 0, job: 0 });
            return create;
        }
        let position = self.below(3);
        let Session { id: session, requests, job } = self.sessions[position];
        let payload = self.payload(self.clients.commands, job);
        match self.below(20) {
            0 => expire(self.sessions.remove(position).id),
            1 => Operation::Acknowledge {
                session,
                generation: Generation(1),
                up_to: RequestId(requests),
            },
            2..5 => self.log.command(&payload),
            5..8 if !self.clients.user_commands.is_empty() => {
                let payload = self.payload(self.clients.user_commands, job);
                self.log.user_command("ann", &payload)
            }
            _ => self.log.command_of(session, &payload),
        }
    }

    fn entry(&mut self) -> LoggedEntry {
        if self.below(8) == 0 {
            self.log.time_us += 1_000_000 << self.below(18);
        }
        let mut operations = self.log.due_timers();
        for _ in 0..=self.below(8) {
            operations.push(self.operation());
        }
        let entry = self.log.append(operations);
        for output in entry.result().outputs.values().flatten() {
            if let Output::Request { session, payload } = output
                && let Some(session) = self.sessions.iter_mut().find(|known| known.id == *session)
            {
                let request: serde_json::Value = serde_json::from_slice(payload).unwrap();
                let job = request.get("quorate.jobs.payouts").unwrap_or(&request);
                session.requests += 1;
                session.job = job["id"].as_u64().unwrap_or(0);
            }
        }
        entry
    }
}

/// Replays each call in `M`. `expected` are functions that must have written something, so that the run is no empty one.
fn check<M: ExportedModule>(log: Log, clients: &Clients<'_>, expected: &[&str]) {
    let mut run = Run { log, clients, sessions: Vec::new(), random: ChaCha8Rng::seed_from_u64(1) };
    let mut have_written = BTreeSet::new();
    for _ in 0..120 {
        let entry = run.entry();
        let mut outcomes = Vec::new();
        for (number, logged) in entry.calls().iter().enumerate() {
            let file = entry.save(number, &SaveOptions::default()).unwrap().to_json();
            let replay = Replay::from_json(&file).unwrap();
            let outcome = replay.run::<M>().unwrap_or_else(|error| panic!("{error}\n{file}"));
            assert_eq!(&outcome, replay.recorded(), "{file}");
            assert_same_response(&outcome, &entry.result().results[logged.call.operation as usize]);
            if !outcome.writes.is_empty() {
                have_written.insert(logged.call.function.clone());
            }
            outcomes.push(outcome);
        }
        assert_same_writes(&outcomes, &entry);
    }
    for function in expected {
        assert!(have_written.contains(*function), "{function} is not among {have_written:?}");
    }
}

fn assert_same_response(outcome: &Outcome, result: &OperationResult) {
    let OperationResult::Responded { response, .. } = result else { return };
    match (&outcome.result, response) {
        (CallResult::Ok(replayed), Response::Success(payload)) => {
            assert_eq!(replayed.as_bytes(), payload)
        }
        (CallResult::Error { code, .. }, Response::ApplicationError { code: logged, .. }) => {
            assert_eq!(code, logged)
        }
        different => panic!("{different:?}"),
    }
}

/// Compares the writes of all replays with those that a node would store for the entry.
fn assert_same_writes(outcomes: &[Outcome], entry: &LoggedEntry) {
    // Other values than JSON are shown with escapes.
    let json = |value: &[u8]| serde_json::from_slice::<serde_json::Value>(value).ok();
    let writes = outcomes.iter().flat_map(|outcome| &outcome.writes);
    let mut replayed = BTreeMap::new();
    for write in writes {
        replayed
            .insert(write.key.as_bytes(), write.value.as_ref().map(|value| json(value.as_bytes())));
    }
    let stored =
        entry.result().writes.iter().filter_map(|(key, value)| {
            Some((keys::module_key_of(key)?, value.as_deref().map(json)))
        });
    assert_eq!(replayed, stored.collect());
}

#[test]
fn calls_of_seats_replay() {
    use quorate_module_seats::Seats;
    let commands = &[
        r#"{"hold":{"seat":"A$N"}}"#,
        r#"{"hold":{"seat":"B$N"}}"#,
        r#"{"book":{"seat":"A$N","name":"Ann"}}"#,
        r#"{"release":{"seat":"B$N"}}"#,
        r#""watch""#,
    ];
    let clients = Clients { capabilities: &[], commands, user_commands: &[] };
    let expected = ["command hold", "command book", "timer hold-ends", "hook session-end"];
    check::<Seats>(Log::native::<Seats>(), &clients, &expected);
}

#[test]
fn calls_of_the_ledger_replay() {
    use quorate_module_ledger::Ledger;
    let clients = Clients {
        capabilities: &[("work-on", "payouts"), ("quorate.client", "payouts")],
        commands: &[
            r#"{"open":{"account":"a$N"}}"#,
            r#"{"deposit":{"account":"a$N","amount":100}}"#,
            r#"{"transfer":{"from":"a$N","to":"a1","amount":5}}"#,
            r#"{"hold":{"account":"a$N","amount":7,"seconds":5}}"#,
            r#"{"pay-out":{"account":"a$N","amount":3,"iban":"DE02120300000000202051"}}"#,
            r#"{"quorate.jobs.payouts":{"job":$JOB,"outcome":"done","result":{"paid":"r$N"}}}"#,
            r#"{"quorate.jobs.payouts":{"job":$JOB,"outcome":"failed","error":"timeout"}}"#,
        ],
        user_commands: &[
            r#"{"open":{"account":"@ann-$N"}}"#,
            r#"{"transfer":{"from":"@ann-$N","to":"a1","amount":5}}"#,
        ],
    };
    let expected = [
        "command transfer",
        "command pay-out",
        "command quorate.jobs.payouts",
        "timer hold-ends",
        "hook session-start",
        "hook session-end",
    ];
    check::<Ledger>(Log::native::<Ledger>(), &clients, &expected);
}

#[test]
fn calls_of_the_store_replay() {
    use quorate_module_kv_template::Kv;
    let commands = &[
        r#"{"set":{"key":"k$N","value":"100 % \"$N\""}}"#,
        r#"{"delete":{"key":"k$N"}}"#,
        r#"{"compare-and-set":{"key":"k$N","expected":null,"value":"new"}}"#,
        r#"{"watch":{"key":"k$N"}}"#,
        r#"{"unwatch":{"key":"k$N"}}"#,
    ];
    let clients = Clients { capabilities: &[], commands, user_commands: &[] };
    check::<Kv>(
        Log::native::<Kv>(),
        &clients,
        &["command set", "command watch", "hook session-end"],
    );
}

#[test]
fn calls_of_the_partitioned_bank_replay() {
    use quorate_module_partitioned::Bank;
    let commands = &[
        r#"{"open":{"account":"a$N"}}"#,
        r#"{"deposit":{"account":"a$N","amount":100}}"#,
        r#"{"transfer":{"from":"a$N","to":"a1","amount":5}}"#,
    ];
    let clients = Clients { capabilities: &[], commands, user_commands: &[] };
    check::<Bank>(Log::native::<Bank>(), &clients, &["command deposit", "command transfer"]);
}

const WORKERS: Clients<'static> = Clients {
    capabilities: &[("resize", "v1"), ("work-slots", "2")],
    commands: &[
        r#"{"submit":{"capability":"resize=v1","payload":"p$N"}}"#,
        r#"{"done":{"job":$JOB,"result":"r$N"}}"#,
        r#"{"failed":{"job":$JOB,"error":"no luck"}}"#,
        r#"{"renew":{"job":$JOB}}"#,
    ],
    user_commands: &[],
};

#[test]
fn calls_of_the_work_queue_replay() {
    use quorate_module_work_queue_template::WorkQueue;
    let expected = ["command done", "timer jobs", "timer result-ends", "hook session-end"];
    check::<WorkQueue>(Log::native::<WorkQueue>(), &WORKERS, &expected);
}

#[test]
fn calls_of_a_compiled_module_replay_as_native_code() {
    let code =
        std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/work-queue.wasm"));
    let expected = ["command done", "timer jobs", "hook session-start", "hook session-end"];
    check::<quorate_module_work_queue::WorkQueue>(Log::wasm(&code.unwrap()), &WORKERS, &expected);
}
