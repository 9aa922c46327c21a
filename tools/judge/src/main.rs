//! `quorate-judge SECONDS`: gives a history to Porcupine, which searches for an order of the calls that explains all
//! answers.
//!
//! Standard input is a JSON array of [`Call`]s. Standard output is a JSON object with the [`Verdict`] on each object.
//! The search for one object ends after `SECONDS`. The tests run this program through `tests/src/judge.rs`.

mod history;

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use std::{env, io};

use history::{Call, Effect, Verdict};
use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

#[derive(Debug, Clone)]
struct Number;

impl Model for Number {
    type State = u64;
    type Op = (Effect, Option<u64>);
    type Metadata = ();

    fn init() -> u64 {
        0
    }

    fn step(&value: &u64, &(effect, answer): &Self::Op) -> (bool, u64) {
        let next = match effect {
            Effect::Add(amount) => value + amount,
            Effect::Put(new) => new,
            Effect::Swap { expected, new } if expected == value => new,
            Effect::Swap { .. } | Effect::Read => value,
        };
        let right_answer = if let Effect::Add(_) = effect { next } else { value };
        (answer.is_none_or(|answer| answer == right_answer), next)
    }
}

fn operation(call: &Call) -> Operation<Number> {
    Operation {
        client_id: None,
        call_time: call.invoked,
        // To take effect after all other calls is the same as never.
        return_time: call.returned.unwrap_or(i64::MAX),
        op: (call.effect, call.answer),
        metadata: None,
    }
}

fn judge(calls: &[&Call], time_max: Duration) -> Verdict {
    if calls.iter().all(|call| call.returned.is_none()) {
        return Verdict::Undecided;
    }
    let operations: Vec<_> = calls.iter().map(|call| operation(call)).collect();
    match check_operations_timeout(&operations, time_max) {
        CheckResult::Ok => Verdict::Linearizable,
        CheckResult::Illegal => Verdict::NotLinearizable,
        CheckResult::Unknown => Verdict::Undecided,
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let seconds = env::args().nth(1).ok_or("usage: quorate-judge SECONDS < HISTORY")?;
    let time_max = Duration::try_from_secs_f64(seconds.parse()?)?;
    let history: Vec<Call> = serde_json::from_reader(io::stdin().lock())?;
    let mut objects: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in &history {
        objects.entry(&call.object).or_default().push(call);
    }
    let verdicts: BTreeMap<&str, Verdict> =
        objects.iter().map(|(object, calls)| (*object, judge(calls, time_max))).collect();
    Ok(serde_json::to_writer(io::stdout(), &verdicts)?)
}
