//! Random histories. `core` must agree with the model after every entry, for every batching of the
//! operations, and after a restart at any entry.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_core::apply::ApplyEvent;
use quorate_core::entry::{CommandHeader, Operation, RequestNumbering};
use quorate_core::keys::TimerEvent;
use quorate_core::limits::Limits;
use quorate_core::query;
use quorate_core::result::{OperationResult, Refusal};
use quorate_protocol::{Generation, RequestId};

use crate::model::Model;
use crate::support::memory;
use crate::support::script::any_script;
use crate::support::*;

const SESSIONS: u8 = 6;

/// Intention of a client or of the leader. Ids and generations depend on the current state.
#[derive(Debug, Clone)]
pub(crate) enum Intent {
    Create { session: u8, key: u8, is_consecutive: bool },
    Continue(u8),
    Close(u8, Stale),
    Expire(u8, Stale),
    Command { session: u8, stale: Stale, id: IdChoice, pending: u64, actions: Option<Vec<Action>> },
    Acknowledge(u8, Stale, u64),
    Fire(usize, Stale),
}

/// Difference to the current generation or due time. Usually 0.
pub(crate) type Stale = u64;

/// Choice of the request id for a command.
#[derive(Debug, Clone)]
pub(crate) enum IdChoice {
    Next,
    /// The next id minus this number, with the payload that was sent with it.
    Again(u64),
    /// The next id minus this number, with a new payload.
    Reused(u64),
    Exactly(u64),
}

pub(crate) fn any_intent() -> impl Strategy<Value = Intent> {
    let session = || prop_oneof![5 => 0u8..3, 2 => 0..SESSIONS];
    let stale = || prop_oneof![9 => Just(0_u64), 1 => Just(1)];
    let which = prop_oneof![
        6 => Just(IdChoice::Next),
        3 => (1u64..5).prop_map(IdChoice::Again),
        1 => (1u64..5).prop_map(IdChoice::Reused),
        1 => (0u64..12).prop_map(IdChoice::Exactly),
    ];
    let actions = prop_oneof![9 => any_script().prop_map(Some), 1 => Just(None)];
    prop_oneof![
        4 => (session(), 0u8..6, any::<bool>()).prop_map(|(session, key, is_consecutive)| {
            Intent::Create { session, key, is_consecutive }
        }),
        1 => session().prop_map(Intent::Continue),
        1 => (session(), stale()).prop_map(|(session, stale)| Intent::Close(session, stale)),
        1 => (session(), stale()).prop_map(|(session, stale)| Intent::Expire(session, stale)),
        14 => (session(), stale(), which, 0u64..6, actions).prop_map(
            |(session, stale, id, pending, actions)| {
                Intent::Command { session, stale, id, pending, actions }
            }
        ),
        3 => (session(), stale(), 0u64..8)
            .prop_map(|(session, stale, up_to)| Intent::Acknowledge(session, stale, up_to)),
        2 => (0usize..6, stale()).prop_map(|(which, stale)| Intent::Fire(which, stale)),
    ]
}

/// The first entry creates sessions, so that later operations are not all refused.
pub(crate) fn any_history() -> impl Strategy<Value = Vec<Vec<Intent>>> {
    let entries = vec(vec(any_intent(), 1..9), 1..14);
    (entries, vec(any::<bool>(), 4)).prop_map(|(mut entries, sequences)| {
        let create =
            |(session, is_consecutive)| Intent::Create { session, key: session, is_consecutive };
        entries.insert(0, (0..3).zip(sequences).map(create).collect());
        entries
    })
}

/// Small limits, so that histories exceed them.
pub(crate) fn tight() -> Limits {
    let mut limits = Limits {
        sessions_max: 4,
        cached_responses_max: 5,
        cached_bytes_max: 400,
        outbox_requests_max: 4,
        outbox_bytes_max: 270,
        ..Limits::default()
    };
    limits.module.fuel_per_command = 80;
    limits.module.response_bytes_max = 120;
    limits
}

/// Turns intentions into operations.
#[derive(Default)]
pub(crate) struct Clients {
    /// Payload of each command, by session and request id.
    sent: std::collections::BTreeMap<(u8, u64), Vec<u8>>,
}

impl Clients {
    pub(crate) fn operation(&mut self, model: &Model, intent: &Intent) -> Operation {
        let generation = |session: u8, stale: Stale| {
            let current = model.sessions.get(&session).map_or(1, |found| found.generation);
            Generation(current.saturating_sub(stale))
        };
        match intent {
            Intent::Create { session, key, is_consecutive } => {
                let numbering = if *is_consecutive {
                    RequestNumbering::Consecutive
                } else {
                    RequestNumbering::Any
                };
                create_as(*session, numbering, [*key; 16], &[])
            }
            Intent::Continue(session) => continue_session(*session),
            Intent::Close(session, stale) => close(*session, generation(*session, *stale).0),
            Intent::Expire(session, stale) => expire(*session, generation(*session, *stale).0),
            Intent::Acknowledge(session, stale, up_to) => Operation::Acknowledge {
                session: id(*session),
                generation: generation(*session, *stale),
                up_to: RequestId(*up_to),
            },
            Intent::Fire(which, stale) => {
                let timer = model.timers.iter().cycle().nth(*which);
                let (name, due_us) = match timer {
                    Some((name, timer)) => (name.clone(), timer.due_us),
                    None => (TimerEvent::Module(b"none").name(), 0),
                };
                Operation::FireTimer { name, due_us: due_us + stale }
            }
            Intent::Command { session, stale, id: which, pending, actions } => {
                let next = model.sessions.get(session).map_or(1, |found| found.last + 1);
                let request = match which {
                    IdChoice::Next => next,
                    IdChoice::Again(back) | IdChoice::Reused(back) => next.saturating_sub(*back),
                    IdChoice::Exactly(request) => *request,
                };
                let header = CommandHeader {
                    session: id(*session),
                    generation: generation(*session, *stale),
                    request: RequestId(request),
                    lowest_pending: RequestId(next.saturating_sub(*pending)),
                };
                let Some(actions) = actions else {
                    return Operation::Void(header);
                };
                let key = (*session, request);
                let payload = match (which, self.sent.get(&key)) {
                    (IdChoice::Again(_), Some(sent)) => sent.clone(),
                    _ => script(actions),
                };
                self.sent.insert(key, payload.clone());
                Operation::Command { header, payload }
            }
        }
    }
}

/// Compares everything that clients and operators can see.
pub(crate) fn assert_agrees(machine: &Machine, model: &Model) -> Result<(), TestCaseError> {
    prop_assert_eq!(machine.visible_data(), model.data.clone());
    for session in 0..SESSIONS {
        let Some(expected) = model.sessions.get(&session) else {
            prop_assert!(!machine.exists(session), "session {} should be gone", session);
            continue;
        };
        let progress = machine.progress(session);
        prop_assert_eq!(
            progress.numbering == RequestNumbering::Consecutive,
            expected.is_consecutive
        );
        prop_assert_eq!(progress.generation.0, expected.generation);
        prop_assert_eq!(progress.last_executed.0, expected.last);
        prop_assert_eq!(progress.lowest_pending.0, expected.lowest_pending);
        prop_assert_eq!(progress.last_request.0, expected.requests);
        prop_assert_eq!(progress.cached_responses as usize, expected.cache.len());
        for request in expected.cache.keys() {
            prop_assert!(machine.caches(session, *request));
        }
        let outbox: Vec<_> = expected.outbox.iter().cloned().collect();
        prop_assert_eq!(machine.outbox(session), outbox);
    }
    for (name, timer) in &model.timers {
        let of = TimerEvent::from_name(name).unwrap();
        prop_assert_eq!(machine.timer(of), Some(timer.clone()));
    }
    let timers = query::due_timers(&*machine.state, u64::MAX, usize::MAX).unwrap();
    prop_assert_eq!(timers.len(), model.timers.len());
    let meta = query::meta(&*machine.state).unwrap();
    prop_assert_eq!(meta.sessions as usize, model.sessions.len());
    prop_assert_eq!(meta.hook_failures, model.hook_failures);
    Ok(())
}

/// Applies a history to `core` and to the model, and compares them after every entry.
fn run(limits: Limits, history: &[Vec<Intent>]) -> Result<RunHistory, TestCaseError> {
    let mut machine = Machine::with_limits(limits.clone());
    let mut model = Model::new(limits, machine.index);
    let mut clients = Clients { sent: [].into() };
    let mut ran = Vec::new();
    for intents in history {
        model.begin_entry();
        let mut operations = Vec::new();
        let mut expected = Vec::new();
        for intent in intents {
            let operation = clients.operation(&model, intent);
            expected.push(model.apply(&operation));
            operations.push(operation);
        }
        let applied = machine.apply(operations.clone());
        prop_assert_eq!(&applied.results, &expected, "of {:#?}", operations);
        let ended: Vec<_> = applied
            .events
            .iter()
            .filter_map(|event| match event {
                ApplyEvent::SessionEnded(session, reason) => Some((session.0[0], *reason)),
                _ => None,
            })
            .collect();
        prop_assert_eq!(&ended, &model.ended);
        assert_agrees(&machine, &model)?;
        ran.extend(operations.into_iter().zip(applied.results));
    }
    Ok(RunHistory { machine, operations: ran })
}

struct RunHistory {
    machine: Machine,
    operations: Vec<(Operation, OperationResult)>,
}

/// Removes the log index, which depends on the batching.
fn without_index(result: &OperationResult) -> OperationResult {
    match result {
        OperationResult::Responded { response, .. } => {
            OperationResult::Responded { index: 0, response: response.clone() }
        }
        other => other.clone(),
    }
}

proptest! {
    #[test]
    fn core_agrees_with_the_model(history in any_history()) {
        run(tight(), &history)?;
    }

    #[test]
    fn restarted_node_has_the_same_state(
        history in any_history(),
        restart in any::<prop::sample::Index>(),
    ) {
        let first = run(tight(), &history)?.machine;
        let mut second = Machine::empty();
        let restart = restart.index(first.log.len());
        for (at, entry) in first.log.iter().enumerate() {
            if at == restart {
                second.state = memory::from_bytes(&memory::to_bytes(&second.state)).into();
                second.modules.unload();
            }
            second.apply_bytes(entry.clone());
        }
        prop_assert_eq!(first.state, second.state);
    }

    #[test]
    fn batching_does_not_change_responses(history in any_history()) {
        let mut limits = tight();
        limits.module.fuel_per_command = 1_000_000;
        limits.module.response_bytes_max = 100_000;
        let batched = run(limits.clone(), &history)?;
        let mut single = Machine::with_limits(limits);
        for (mut operation, expected) in batched.operations {
            // Each operation has its own entry here, so repeated timers are due later.
            if let Operation::FireTimer { name, due_us } = &mut operation
                && expected == OperationResult::Fired
                && let Some(timer) = single.timer(TimerEvent::from_name(name).unwrap())
            {
                *due_us = timer.due_us;
            }
            let result = single.one(operation);
            prop_assert_eq!(without_index(&result), without_index(&expected));
        }
        prop_assert_eq!(single.data(), batched.machine.data());
        for session in 0..SESSIONS {
            prop_assert_eq!(single.exists(session), batched.machine.exists(session));
            prop_assert_eq!(single.outbox(session), batched.machine.outbox(session));
        }
    }
}

/// The properties above would say little if the histories were all alike.
#[test]
fn random_histories_reach_every_result() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;

    let mut runner = TestRunner::deterministic();
    let mut seen = std::collections::BTreeMap::<String, u32>::new();
    for _ in 0..200 {
        let history = any_history().new_tree(&mut runner).unwrap().current();
        let ran = run(tight(), &history).unwrap();
        for (_, result) in ran.operations {
            let kind = match result {
                OperationResult::Refused(Refusal::OutOfOrder { .. }) => "OutOfOrder".to_owned(),
                OperationResult::Refused(refusal) => format!("{refusal:?}"),
                OperationResult::Responded { response, .. } => {
                    let name = format!("{response:?}");
                    name.split(['(', ' ']).next().unwrap().to_owned()
                }
                other => {
                    let name = format!("{other:?}");
                    name.split(['(', ' ']).next().unwrap().to_owned()
                }
            };
            *seen.entry(kind).or_default() += 1;
        }
    }
    for kind in [
        "Acknowledged",
        "ApplicationError",
        "Conflict",
        "Continued",
        "Created",
        "Ended",
        "Evicted",
        "Fenced",
        "Fired",
        "NoSession",
        "OutOfOrder",
        "Overloaded",
        "Rejected",
        "Success",
        "Superseded",
        "TooManySessions",
        "Trapped",
        "Void",
    ] {
        assert!(seen.get(kind).is_some_and(|count| *count >= 3), "{kind} in {seen:?}");
    }
}
