//! The parts of the search that go beyond chance: coverage, distant timers, the data at the start, and the report.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::{Search, SearchError, Sim, SimMachine, script};

const DAY: Duration = Duration::from_secs(86_400);

const LOANS: Map<String, u8> = Map::new("loans");
const LOAN_ENDS: Timers<String> = Timers::new("loan-ends");
const RECALLS: Timers<String> = Timers::new("recalls");
const READERS: Set<SessionId> = Set::new("readers");
const WAITING: Set<String> = Set::new("waiting");

struct Library;

#[module(name = "library", collections(LOANS, READERS, WAITING))]
impl Library {
    #[command]
    fn lend(cx: &mut Context<Self>, book: String) -> Result<()> {
        LOAN_ENDS.set(cx, &book, cx.time().after(14 * DAY));
        Ok(())
    }

    #[command]
    fn import(cx: &mut Context<Self>, book: String) -> Result<()> {
        let reader = cx.require_session()?;
        READERS.insert(cx, &reader)?;
        LOANS.insert(cx, &book, &1)
    }

    #[command]
    fn renew(cx: &mut Context<Self>, book: String) -> Result<()> {
        let is_reader = READERS.contains(cx, &cx.require_session()?)?;
        assert!(!is_reader || LOANS.get(cx, &book)?.is_none(), "renewals are broken");
        Ok(())
    }

    #[command]
    fn wait(cx: &mut Context<Self>, reader: String) -> Result<()> {
        WAITING.insert(cx, &reader).map(drop)
    }

    #[command]
    fn call_all(cx: &mut Context<Self>) -> Result<()> {
        let batch: Vec<String> = WAITING.iter(cx).take(32).collect::<Result<_>>()?;
        for reader in batch {
            WAITING.remove(cx, &reader)?;
        }
        assert!(WAITING.iter(cx).next().is_none(), "a reader still waits");
        Ok(())
    }

    #[timer(LOAN_ENDS)]
    fn end_loan(_: &mut Context<Self>) -> Result<()> {
        Err(Error::new(1, "the loan cannot end"))
    }

    #[timer(RECALLS)]
    fn recall(_: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[schedule("0 * * * *")]
    fn sweep(_: &mut Context<Self>, _: Timestamp) -> Result<()> {
        Ok(())
    }
}

fn only(sim: &Sim<Library>, commands: &[&str]) -> Search {
    let all = ["lend", "import", "renew", "wait", "call-all"];
    Search::new(sim).except(all.into_iter().filter(|name| !commands.contains(name)))
}

/// Returns the message with which the script of the search's bug fails, at its last line.
#[track_caller]
fn replayed_failure(search: Search, machine: &mut SimMachine) -> String {
    let text = search.try_run().unwrap().to_string();
    let error = script::run(machine, &text, Path::new(""), &mut |_| {}).expect_err(&text);
    assert_eq!(error.line, text.lines().count(), "{error}\n{text}");
    error.got
}

#[test]
fn hourly_schedule_hides_no_later_timer() {
    let mut sim = Sim::native::<Library>();
    let failure = replayed_failure(only(&sim, &["lend"]).steps(1000), sim.machine());
    assert!(failure.contains("the loan cannot end"), "{failure}");
}

#[test]
fn streak_exceeds_a_batch() {
    let mut sim = Sim::native::<Library>();
    let failure = replayed_failure(only(&sim, &["wait", "call-all"]), sim.machine());
    assert!(failure.contains("a reader still waits"), "{failure}");
}

#[test]
fn search_uses_the_keys_and_sessions_that_exist_at_its_start() {
    let mut sim = Sim::native::<Library>();
    let reader = sim.session(&[]);
    sim.machine().command(reader, br#"{"import":{"book":"isbn-7f3a"}}"#).unwrap().unwrap();
    let failure = replayed_failure(only(&sim, &["renew"]), sim.machine());
    assert!(failure.contains("renewals are broken"), "{failure}");
}

#[test]
fn report_names_the_timers_and_schedules_that_never_ran() {
    let search = || only(&Sim::native::<Library>(), &["wait"]);
    let one_call = (0..100).find_map(|seed| search().seed(seed).steps(1).try_run().ok()).unwrap();
    assert!(one_call.never_ran.contains(&"schedule sweep".to_owned()), "{one_call}");
    assert_eq!(search().steps(500).run().never_ran, ["timer loan-ends", "timer recalls"]);
}

#[test]
fn time_or_steps_end_the_search_whichever_comes_first() {
    let search = || only(&Sim::native::<Library>(), &["wait", "import"]);
    assert_eq!(search().time(DAY).steps(300).run(), search().steps(300).run());
    let stopped = search().stop_on(Arc::new(AtomicBool::new(true)));
    for at_once in [search().time(Duration::ZERO), stopped] {
        match at_once.try_run() {
            Ok(report) => assert_eq!(report.steps, 1),
            Err(error) => assert!(matches!(error, SearchError::NothingSucceeded(_)), "{error}"),
        }
    }
}

#[test]
#[ignore = "soak"]
fn search_ends_once_nothing_is_new() {
    let report = Search::new(&module_of_a_number("")).until_nothing_is_new().run();
    assert_eq!(report.steps - report.last_discovery, 20_000);
    assert!(report.to_string().contains("the last 20000 reached nothing new"), "{report}");
}

#[test]
fn report_names_the_variants_that_no_step_stored() {
    let report = Search::new(&Sim::native::<Office>()).except(["approve"]).steps(500).run();
    let expected = ["invoices.stage = Approved", "invoices.stage = Paid"];
    assert_eq!(report.variants_never_stored, expected);
}

#[derive(PartialEq, Row, JsonSchema)]
enum Stage {
    Written,
    Read,
    Approved,
    Paid,
}

#[derive(Row, JsonSchema)]
struct Invoice {
    clerk: SessionId,
    stage: Stage,
}

const INVOICES: Map<Uuid, Invoice> = Map::new("invoices");

/// Each command but the first needs an invoice in one stage, and its clerk.
struct Office;

#[module(name = "office", collections(INVOICES))]
impl Office {
    #[command]
    fn write(cx: &mut Context<Self>) -> Result<()> {
        let (id, clerk) = (cx.random().uuid(), cx.require_session()?);
        INVOICES.insert(cx, &id, &Invoice { clerk, stage: Stage::Written })
    }

    #[command]
    fn read(cx: &mut Context<Self>, paper: Uuid) -> Result<()> {
        pass_on(cx, paper, Stage::Written, Stage::Read)
    }

    #[command]
    fn approve(cx: &mut Context<Self>, paper: Uuid) -> Result<()> {
        pass_on(cx, paper, Stage::Read, Stage::Approved)
    }

    #[command]
    fn pay(cx: &mut Context<Self>, paper: Uuid) -> Result<()> {
        pass_on(cx, paper, Stage::Approved, Stage::Paid)
    }

    #[invariant]
    fn few_are_paid(cx: &ReadContext) -> Result<()> {
        let is_paid = |row: &Result<_>| matches!(row, Ok((_, Invoice { stage: Stage::Paid, .. })));
        assert!(INVOICES.iter(cx).filter(is_paid).count() < 4, "too many are paid");
        Ok(())
    }
}

fn pass_on(cx: &mut Context<Office>, id: Uuid, from: Stage, to: Stage) -> Result<()> {
    let clerk = cx.require_session()?;
    match INVOICES.get(cx, &id)? {
        Some(invoice) if invoice.clerk == clerk && invoice.stage == from => {
            INVOICES.insert(cx, &id, &Invoice { clerk, stage: to })
        }
        _ => Err(Error::new(1, "not yours, or not now")),
    }
}

#[test]
fn commands_get_the_rows_and_senders_that_they_need() {
    let mut sim = Sim::native::<Office>();
    let failure = replayed_failure(Search::new(&sim).steps(4000), sim.machine());
    assert!(failure.contains("too many are paid"), "{failure}");
}

fn prebuilt(module: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../modules/prebuilt/{module}.wasm"))
}

#[test]
fn script_starts_from_its_snapshot() {
    let code = std::fs::read(prebuilt("counter")).unwrap();
    let run = |text: &str, directory: &Path| {
        let mut machine = Sim::code(&code).unwrap().into_machine();
        script::run(&mut machine, text, directory, &mut |_| {}).unwrap();
        machine
    };
    let directory = tempfile::tempdir().unwrap();
    let machine = run(r#"{"command":{"payload":{"json":{"add":5}}}}"#, directory.path());
    std::fs::write(directory.path().join("five.snapshot"), machine.snapshot().unwrap()).unwrap();
    let text = r#"{"snapshot":{"file":"five.snapshot"}}
                  {"command":{"payload":{"json":{"add":1}},"expect":{"json":6}}}"#;
    run(text, directory.path());
}

/// Assembles a module whose only command is a number. `body` finds it in `$number`.
fn module_of_a_number(body: &str) -> Sim {
    let text = r#"(module
      (memory (export "memory") 1 1024)
      (data (i32.const 8) "\00null")
      ;; The path `src/lib.rs`, and two locations in it, at the lines 7 and 9.
      (data (i32.const 16) "src/lib.rs")
      (data (i32.const 32) "\10\00\00\00\0a\00\00\00\07\00\00\00\01\00\00\00\10\00\00\00\0a\00\00\00\09\00\00\00\01\00\00\00")
      (func (export "quorate_abi_v1"))
      (func (export "quorate_alloc") (param i32) (result i32) (i32.const 4096))
      (func $panic (param i32) unreachable)
      (func (export "quorate_apply") (param $input i32) (param $length i32) (result i64)
        (local $number i64) (local $at i32)
        (if (i32.eq (i32.load8_u offset=53 (local.get $input)) (i32.const 1)) (then
          (local.set $at (i32.const 62))
          (loop $digits
            (local.set $number (i64.add (i64.mul (local.get $number) (i64.const 10))
              (i64.sub (i64.load8_u (i32.add (local.get $input) (local.get $at))) (i64.const 48))))
            (br_if $digits (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 1))) (local.get $length))))
          BODY))
        (i64.const 0x800000005))
      (@custom "quorate_manifest"
        "{\"name\":\"text\",\"version\":\"0.1.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}")
      (@custom "quorate_schema"
        "{\"name\":\"text\",\"version\":\"0.1.0\",\"command\":{\"type\":\"integer\",\"format\":\"uint32\"},"
        "\"response\":{\"type\":\"null\"},\"query\":{\"type\":\"null\"},\"answer\":{\"type\":\"null\"},"
        "\"request\":{\"type\":\"null\"}}"))"#;
    Sim::code(&wat::parse_str(text.replace("BODY", body)).unwrap()).unwrap()
}

#[test]
fn operands_of_a_comparison_lead_to_the_one_number_that_traps() {
    let body = "(if (i64.eq (i64.mul (local.get $number) (i64.const 3)) (i64.const 3703701)) (then unreachable))";
    let report = Search::new(&module_of_a_number(body)).steps(1000).try_run().unwrap();
    assert_eq!(report.bug.unwrap().script.trim(), r#"{"command":{"payload":{"json":1234567}}}"#);
}

#[test]
fn operands_of_a_comparison_lead_to_a_deadline_without_a_timer() {
    // The command traps for five milliseconds, 1,234,567 seconds after the start.
    let since = "(i64.sub (i64.load (local.get $input)) (i64.const 1736924167000000))";
    let body = format!("(if (i64.lt_u {since} (i64.const 5000)) (then unreachable))");
    let report = Search::new(&module_of_a_number(&body)).steps(1000).try_run().unwrap();
    assert!(report.bug.is_some_and(|bug| bug.script.contains("1234567")));
}

#[test]
fn report_names_a_check_that_never_ran_but_none_that_only_passed() {
    let check = |location| {
        format!(
            "(if (i64.lt_s (local.get $number) (i64.const 0)) (then (call $panic (i32.const {location}))))"
        )
    };
    let body = format!("{} (if (i32.eqz (local.get $length)) (then {}))", check(32), check(48));
    let report = Search::new(&module_of_a_number(&body)).steps(100).run();
    assert_eq!(report.unreached_code, ["src/lib.rs:9"]);
}

#[test]
fn trap_that_only_the_counters_cause_is_no_bug() {
    // The counters leave the module less than these 300 pages.
    let body = "(if (i32.lt_s (memory.grow (i32.const 300)) (i32.const 0)) (then unreachable))";
    let report = Search::new(&module_of_a_number(body)).steps(100).run();
    assert_eq!((report.steps, report.has_coverage), (100, false));
}

#[test]
fn compiled_module_is_searched_with_coverage_and_repeatably() {
    let sim = Sim::code(&std::fs::read(prebuilt("hotel")).unwrap()).unwrap();
    let report = Search::new(&sim).steps(500).run();
    assert!(report.has_coverage, "{report}");
    assert_eq!(Search::new(&sim).steps(500).run(), report);
}
