//! The public items that commits ed451dc and 386b63d both have.

#![allow(dead_code, deprecated, reason = "it only has to compile")]

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::path::Path;
use std::time::Duration;

use quorate_guest::prelude::{self as guest, Level, SessionId, Timestamp};
use quorate_sim::script::{self, ScriptError, ScriptReport, StepReport};
use quorate_sim::{
    Builder, Checks, Divergence, End, FailedHook, Failure, Fuel, Limits, Manifest, ModuleError,
    NotActivated, Problem, Refusal, Request, Sim, StartError, Trap, Trapped, Untyped,
    UpgradeFailed,
};

/// Adds 1 to a command.
pub(crate) struct Adder;

impl guest::Module for Adder {
    const STATE_VERSION: u32 = 1;
    type Codec = guest::Json;
    type Command = u8;
    type Response = u16;
    type Query = ();
    type Answer = u32;
    type Request = u64;

    fn command(_: &mut guest::Context<Self>, number: u8) -> guest::Result<u16> {
        Ok(u16::from(number) + 1)
    }

    fn query(_: &guest::ReadContext, (): ()) -> guest::Result<u32> {
        Ok(0)
    }
}

guest::export_module!(Adder, name: "adder");

#[cfg(feature = "wasm")]
mod both {
    use quorate_sim::Sim;

    use super::Adder;

    fn macro_makes_tests(start: fn() -> Sim<Adder>) {
        assert_eq!(start().query(()), Ok(0));
    }

    // A new counter answers the query as `Adder` does.
    const FILE: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/releases/386b63d/counter.wasm");
    quorate_sim::native_and_wasm!(Adder, FILE, [macro_makes_tests]);
}

type Started<M> = Result<Sim<M>, StartError>;
type Upgraded = Result<Sim<Adder>, Box<UpgradeFailed<Adder>>>;
type Nested<T> = Result<Result<T, Failure>, Problem>;

fn builders(new: fn() -> Sim<Adder>, start: Timestamp) {
    let checks = Checks { twice: true, snapshots: true, codec: true };
    let builder: Builder = Sim::builder().limits(|_: &mut Limits| ()).argument(*b"argument");
    let builder: Builder = builder.seed(1_u64).start(start).checks(checks);
    let _: [Started<Adder>; 2] = [builder.native(), Builder::default().native_from_snapshot("a")];
    let upgraded: Upgraded = new().upgrade_to(b"argument");
    let UpgradeFailed { why, sim } = *upgraded.unwrap_err();
    let _: (StartError, Sim<Adder>) = (why, sim);
}

#[cfg(feature = "wasm")]
fn wasm(new: fn() -> Sim<Adder>, builder: fn() -> Builder) {
    let _: [Started<Adder>; 2] = [Sim::wasm("a"), builder().wasm("a")];
    let _: [Started<Untyped>; 2] = [Sim::from_snapshot("a"), builder().from_snapshot("a")];
    let _: [Result<Sim, StartError>; 2] = [Sim::code(b"code"), builder().code(b"code")];
    let _: Builder = builder().beside(*b"code");
    let _: fn(Builder, _, _) -> Builder = Builder::on_engines;
    let _: [Upgraded; 2] = [new().upgrade("a"), new().upgrade_to_code(b"code", b"argument")];
}

fn simulation(sim: &mut Sim<Adder>, duration: Duration) {
    let id: SessionId = sim.session(&[("name", "value")]);
    let _: Result<SessionId, Failure> = sim.try_session(&[("name", "value")]);
    let _: [Result<u16, Failure>; 2] = [sim.call(id, 1_u8), sim.call_again(id)];
    let _: (Result<u32, Failure>, Vec<u64>) = (sim.query(()), sim.requests(id));
    let _: [Result<Vec<u8>, Failure>; 4] = [
        sim.call_bytes(id, b"command"),
        sim.call_bytes_again(id),
        sim.send_bytes(id, 1_u64, b"command"),
        sim.query_bytes(b"query"),
    ];
    let _: [Result<(), Failure>; 2] = [sim.acknowledge(id, 1_u64), sim.reconnect(id)];
    let _: [(); 4] = [sim.expire(id), sim.close(id), sim.end(id, End::Lost), sim.disconnect(id)];
    let _: [(); 2] = [sim.set_limits(|_: &mut Limits| ()), sim.advance(duration)];
    let _: (Timestamp, Vec<SessionId>, bool) = (sim.time(), sim.sessions(), sim.has_session(id));
    let _: (BTreeMap<Vec<u8>, Vec<u8>>, Fuel) = (sim.state(), sim.fuel());
    let _: (&[(Level, String)], &[FailedHook]) = (sim.logged(), sim.failed_hooks());
    let _: Vec<Request> = sim.requests_bytes(id);
}

fn machine(sim: Sim, id: SessionId, duration: Duration) {
    let mut machine = sim.into_machine();
    let _: Nested<SessionId> =
        machine.create_session(&BTreeMap::<String, String>::new(), Some(duration));
    let _: [Nested<Vec<u8>>; 4] = [
        machine.command(id, b"command"),
        machine.command_again(id),
        machine.send(id, 1_u64, b"command"),
        machine.query(Some(id), b"query"),
    ];
    let _: [Nested<()>; 2] = [machine.acknowledge(id, 1_u64), machine.end_session(id, End::Lost)];
    let _: [Nested<()>; 2] = [machine.disconnect(id), machine.reconnect(id)];
    let _: [Result<(), StartError>; 2] =
        [machine.set_limits(Limits::default()), machine.upgrade(b"code", b"argument")];
    let _: Result<(), Problem> = machine.advance(duration);
    let _: Result<Vec<Request>, Problem> = machine.requests(id);
    let _: Result<Vec<SessionId>, Problem> = machine.sessions();
    let _: Result<bool, Problem> = machine.has_session(id);
    let _: Result<Manifest, Problem> = machine.manifest();
    let _: Result<Vec<u8>, Problem> = machine.snapshot();
    let _: Result<[u8; 32], Problem> = machine.hash();
    let _: Result<Vec<(Timestamp, Vec<u8>)>, Problem> = machine.timers();
    let _: (Timestamp, u64, u64) = (machine.time(), machine.index(), machine.calls());
    let _: (BTreeMap<Vec<u8>, Vec<u8>>, Fuel) = (machine.data(), machine.fuel());
    let _: (&[(Level, String)], &[FailedHook]) = (machine.logged(), machine.failed_hooks());
    let _: &Limits = machine.limits();
    let _: Result<ScriptReport, Box<ScriptError>> =
        script::run(&mut machine, "script", Path::new("."), &mut |_: &StepReport| ());
}

fn structs(text: fn() -> String, n: u64, failure: Failure, trap: Trap) {
    let _ = (Fuel { latest: n, most: n, total: n }, Request { id: n, payload: vec![0_u8] });
    let _ = (FailedHook { hook: "", failure }, Trapped { trap, detail: Some(text()) });
    let _ =
        Divergence { operation: text(), call: text(), what: text(), first: text(), second: text() };
    let _ = ScriptError { line: 1_usize, step: text(), expected: Some(text()), got: text() };
    let _ = StepReport { line: 1_usize, step: "", outcome: text(), fuel: n };
    let _ = ScriptReport { steps: 1_usize, calls: n };
    let _ = Manifest {
        name: text(),
        version: text(),
        state_version: 1_u32,
        migrates_from: vec![1_u32],
        migrates_down_to: vec![1_u32],
        codec: text(),
    };
}

fn limits(mut all: Limits) {
    let _: [u32; 3] =
        [all.session_timeout_ms, all.session_timeout_min_ms, all.session_timeout_max_ms];
    let _: [u32; 3] = [all.cached_responses_max, all.outbox_requests_max, all.session_timeout(0)];
    let _: [u64; 4] =
        [all.sessions_max, all.cached_bytes_max, all.outbox_bytes_max, all.command_bytes_max];
    let _: [bool; 2] = [all.set("sessions-max", 1_u64).is_ok(), all.check().is_ok()];
    let one = all.module;
    let _: [u64; 4] =
        [one.module_bytes_max, one.fuel_per_command, one.memory_bytes_max, one.write_bytes_max];
    let _: [u64; 3] = [one.response_bytes_max, one.effects_max, one.effect_bytes_max];
}

fn failures(failure: &Failure, error: &ModuleError, why: &NotActivated, trap: Trap) {
    let _: (Option<u32>, Option<Trap>) = (failure.code(), failure.trap());
    let _: (u32, std::borrow::Cow<'_, str>, &[u8]) =
        (error.code(), error.message(), error.payload());
    let _: (&'static str, String) = (why.slug(), why.explain("hook"));
    let _: (&'static str, Option<Trap>, &[Trap]) = (trap.slug(), Trap::from_code(1), &Trap::ALL);
}

/// These enums allow a `match` without `_`, so a new variant breaks programs too.
fn closed_enums(failure: Failure, end: End, trap: Trap, refusal: Refusal, why: NotActivated) {
    use {Failure as F, NotActivated as N, Refusal as R, Trap as T};
    let (F::Error(ModuleError { .. })
    | F::Trap(Trapped { .. })
    | F::Refused(_)
    | F::NoSession
    | F::Void) = failure;
    let (End::Expired | End::ClosedByClient | End::Lost) = end;
    match trap {
        T::Wasm | T::Panicked | T::OutOfFuel | T::StackOverflow | T::BadOutcome => {}
        T::BadPointer | T::BadArgument | T::WriteLimit | T::EffectLimit | T::ResponseLimit => {}
        T::NotAllowed | T::AllocFailed | T::NoSuchExport | T::Deadline | T::Skipped => {}
    }
    match refusal {
        R::NoSession | R::Fenced | R::Conflict | R::Evicted | R::OutOfOrder { expected: _ } => {}
        R::Overloaded | R::TooLarge { bytes_max: _ } | R::NotReady | R::TooManySessions => {}
        R::Superseded | R::Skipped | R::Migrating => {}
    }
    match why {
        N::NotExpected | N::Incomplete | N::Rejected(_) | N::OtherName | N::Failed(_) => {}
        N::NoMigration { from: _, to: _ } | N::NotEmpty | N::DataTooLarge { keys_max: _ } => {}
    }
}

fn open_enums(text: fn() -> String, divergence: Box<Divergence>, why: Box<NotActivated>) {
    let [problem, ..] = [
        Problem::Divergence(divergence),
        Problem::Codec { kind: "", bytes: text(), again: text() },
        Problem::EndlessTimers { fired: 1_u32, advanced_us: 1_u64 },
        Problem::Inconsistent(text()),
    ];
    let _ = matches!(problem, Problem::Fault(_));
    let _ = [
        StartError::Read { path: text(), error: std::io::Error::other("why") },
        StartError::NotActivated { slug: "", text: text(), why },
        StartError::Snapshot(text()),
        StartError::Problem(problem.clone()),
        problem.into(),
    ];
}

fn traits() {
    fn error<T: Error + Send + Sync>() {}
    fn value<T: Clone + Debug + Eq>() {}
    fn plain<T: Copy + Default + Eq>() {}
    fn shown<T: Display, D: Debug, C: Clone>() {}
    let _ = [error::<Failure>, error::<Problem>, error::<StartError>, error::<ScriptError>];
    let _ = [error::<UpgradeFailed<Adder>>, plain::<(Checks, Fuel, ScriptReport)>];
    let _ = [value::<(Divergence, End, FailedHook, Problem, Request, ScriptError, StepReport)>];
    let _ = [value::<(Limits, Manifest, NotActivated)>, shown::<Divergence, Sim<Untyped>, Builder>];
}
