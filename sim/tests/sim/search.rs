//! The search for bugs, with modules that run as native code.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate_guest::Sender;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::{Bug, Search, SearchError, Sim, script};
use serde_json::json;

use crate::invariants::{Bank, Exact, Rounding};

const TICKETS: Map<Uuid, SessionId> = Map::new("tickets");
const REMINDERS: Timers<String> = Timers::new("reminders");
const MAILS: TypedJobs<String, u8> = TypedJobs::new("mails");

#[derive(Serialize, Deserialize, JsonSchema)]
struct Tree {
    children: Vec<Tree>,
    next: Option<Box<Tree>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind")]
enum Shape {
    Point,
    Circle { radius: f64 },
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Everything {
    tree: Tree,
    #[serde(flatten)]
    shape: Shape,
    by_number: BTreeMap<u8, (bool, i16)>,
    pair: [u8; 2],
    day: NaiveDate,
    moment: DateTime<Utc>,
    due: Timestamp,
    price: Decimal,
    file: Bytes,
}

/// Each of the first five commands leads to a bug. A test leaves out those that it is not about.
struct Desk;

#[module(name = "desk", collections(TICKETS, MAILS))]
impl Desk {
    #[command]
    fn add_one(_: &mut Context<Self>, number: u32) -> Result<u32> {
        Ok(number.checked_add(1).expect("the number is too large"))
    }

    /// Reminds of a room, such as `R-17`.
    #[command]
    fn remind(cx: &mut Context<Self>, room: String, from: Timestamp) -> Result<()> {
        if !room.starts_with("R-") || from.since(cx.time()) > Duration::from_secs(86_400) {
            return Err(Error::new(1, "no such room"));
        }
        REMINDERS.set(cx, &room, from.after(Duration::from_secs(30 * 86_400)));
        Ok(())
    }

    #[command]
    fn redeem(cx: &mut Context<Self>, ticket: Uuid) -> Result<()> {
        let owner = TICKETS.get(cx, &ticket)?.ok_or_else(|| Error::new(2, "no such ticket"))?;
        assert!(cx.has_session(owner), "the owner is gone");
        Ok(())
    }

    #[command]
    fn mail(cx: &mut Context<Self>, text: String) -> Result<()> {
        MAILS.submit(cx, text).map(drop)
    }

    #[command(users)]
    fn open_safe(_: &mut Context<Self>, sender: Sender, code: String) -> Result<()> {
        let role = sender.require_user()?.claim("role");
        assert!(code != "sesame" || role != Some("staff"), "the safe is empty");
        Err(Error::new(3, "wrong code"))
    }

    #[command]
    fn issue(cx: &mut Context<Self>) -> Result<Uuid> {
        let ticket = cx.random().uuid();
        let owner = cx.require_session()?;
        TICKETS.insert(cx, &ticket, &owner)?;
        Ok(ticket)
    }

    #[query]
    fn take(_: &ReadContext, everything: Everything) -> Result<u8> {
        Ok(everything.pair[0])
    }

    #[timer(REMINDERS)]
    fn ring(_: &mut Context<Self>) -> Result<()> {
        Err(Error::new(4, "no bell"))
    }

    #[job_done(MAILS)]
    fn sent(_: &mut Context<Self>, _: Job<String>, pages: u8) -> Result<()> {
        assert!(pages > 0, "an empty mail");
        Ok(())
    }
}

const RETRIES: TypedJobs<(), ()> = TypedJobs::new("retries");
const CART: Set<String> = Set::new("cart");

/// Has bugs that only many similar calls reach.
struct Limits;

#[module(name = "limits", collections(RETRIES, CART))]
impl Limits {
    #[command]
    fn submit(cx: &mut Context<Self>) -> Result<()> {
        RETRIES.submit(cx, ()).map(drop)
    }

    #[job_failed(RETRIES)]
    fn give_up(_: &mut Context<Self>, job: Job<()>) -> Result<()> {
        assert!(job.attempt < 10, "all attempts are used");
        Ok(())
    }

    #[command]
    fn add(cx: &mut Context<Self>, article: String) -> Result<()> {
        if !Self::articles(cx)?.contains(&article) {
            return Err(Error::new(1, "no such article"));
        }
        CART.insert(cx, &article)?;
        assert!(CART.iter(cx).count() <= 8, "the cart is full");
        Ok(())
    }

    #[query]
    fn articles(_: &ReadContext) -> Result<Vec<String>> {
        Ok((10..50).map(|number| format!("no. {number}")).collect())
    }
}

/// Returns a search that leaves out all buggy commands of the desk but this one.
fn desk_with(command: &str) -> Search {
    let others =
        ["add-one", "remind", "redeem", "mail"].into_iter().filter(|name| *name != command);
    Search::new(&Sim::native::<Desk>()).except(others)
}

/// Returns the bug of a search, after checking that its script fails at the last step.
#[track_caller]
fn replayed_bug<M: ExportedModule>(search: Search) -> Bug {
    let report = search.try_run().unwrap();
    let text = report.to_string();
    let mut machine = Sim::native::<M>().into_machine();
    let error = script::run(&mut machine, &text, Path::new(""), &mut |_| {}).expect_err(&text);
    assert_eq!(error.line, text.lines().count(), "{error}\n{text}");
    report.bug.unwrap()
}

fn kinds(bug: &Bug) -> Vec<&str> {
    bug.script.lines().map(|line| line.split('"').nth(1).unwrap()).collect()
}

#[test]
fn broken_invariant_is_shrunk_to_the_steps_that_it_needs() {
    for seed in 0..5 {
        let search = Search::new(&Sim::native::<Bank>()).seed(seed).except(["forge", "lock"]);
        let bug = replayed_bug::<Bank>(search);
        assert!(bug.cause.starts_with("the invariant total-is-the-sum fails"), "{}", bug.cause);
        assert_eq!(kinds(&bug), ["command", "advance"], "{}", bug.script);
    }
}

#[test]
fn extreme_value_finds_a_trap() {
    let bug = replayed_bug::<Desk>(desk_with("add-one"));
    assert!(bug.cause.contains("the number is too large"), "{}", bug.cause);
    assert_eq!(
        bug.script.trim(),
        r#"{"command":{"payload":{"json":{"add-one":{"number":4294967295}}}}}"#
    );
}

#[test]
fn example_of_a_description_leads_to_a_timer_that_fails_after_a_month() {
    for seed in 0..5 {
        let bug = replayed_bug::<Desk>(desk_with("remind").seed(seed));
        assert_eq!(bug.cause, "the hook for a timer fails: error 4: no bell");
        assert_eq!(kinds(&bug), ["command", "advance"], "{}", bug.script);
    }
}

#[test]
fn script_that_reuses_a_random_id_sets_the_seed() {
    let bug = replayed_bug::<Desk>(desk_with("redeem"));
    assert!(bug.cause.contains("the owner is gone"), "{}", bug.cause);
    assert_eq!(kinds(&bug), ["seed", "session", "command", "end", "command"], "{}", bug.script);
}

#[test]
fn sessions_work_on_typed_jobs() {
    let bug = replayed_bug::<Desk>(desk_with("mail"));
    assert!(bug.cause.contains("an empty mail"), "{}", bug.cause);
    assert_eq!(kinds(&bug).len(), 3, "{}", bug.script);
}

#[test]
fn streaks_reach_a_limit_and_the_last_attempt_of_a_job() {
    for (other, message) in [("submit", "the cart is full"), ("add", "all attempts are used")] {
        let bug = replayed_bug::<Limits>(Search::new(&Sim::native::<Limits>()).except([other]));
        assert!(bug.cause.contains(message), "{}", bug.cause);
    }
}

const SAVINGS: Item<u32> = Item::new("savings");

struct Jar;

#[module(name = "jar", collections(SAVINGS))]
impl Jar {
    #[command]
    fn save(cx: &mut Context<Self>, cents: u16) -> Result<()> {
        let savings = SAVINGS.get(cx)?.unwrap_or(0) + u32::from(cents);
        assert!(savings < 25, "the jar is full");
        SAVINGS.set(cx, &savings)
    }
}

#[test]
fn calls_that_add_up_are_shrunk_to_one() {
    let bug = replayed_bug::<Jar>(Search::new(&Sim::native::<Jar>()).values("cents", [1, 2]));
    assert_eq!(kinds(&bug), ["command"], "{}", bug.script);
}

#[test]
fn report_names_the_functions_that_never_succeeded_and_values_reach_them() {
    let report = desk_with("").steps(1000).run();
    let names = Vec::from_iter(report.never_succeeded.iter().map(|function| &function.name));
    // `take` has succeeded, so the search can draw all its types.
    assert_eq!(names, ["open-safe", "quorate.jobs.mails"]);
    assert!(report.to_string().contains("has no invariants"), "{report}");

    let search =
        desk_with("").values("code", ["sesame"]).values("claims", [json!({ "role": "staff" })]);
    assert!(replayed_bug::<Desk>(search).cause.contains("the safe is empty"));
}

#[test]
fn same_seed_gives_the_same_report() {
    let report = |seed| desk_with("redeem").seed(seed).try_run().unwrap();
    assert_eq!(report(1), report(1));
    assert_ne!(report(1).bug, report(2).bug);
}

#[test]
fn upgrade_is_tried_on_the_data_of_each_run() {
    let buggy = ["forge", "lock", "promise-interest", "counterfeit"];
    let search = || Search::new(&Sim::native::<Bank>()).except(buggy).steps(500);
    let bug = search().upgrade_to::<Rounding>(&[]).try_run().unwrap().bug.unwrap();
    assert!(bug.cause.contains("it fails only with the new module: 0 is not 1"), "{}", bug.cause);
    assert_eq!(kinds(&bug), ["command", "upgrade"]);
    assert_eq!(search().upgrade_to::<Exact>(&[]).run().steps, 500);
}

#[test]
fn search_begins_with_the_data_of_the_simulation_and_leaves_it_alone() {
    let mut sim = Sim::builder().invariants(false).native::<Bank>().unwrap();
    let data = sim.state();
    assert!(Search::new(&sim).try_run().unwrap().bug.is_some());
    assert_eq!(sim.state(), data);

    sim.machine().command_without_session(br#""forge""#).unwrap().unwrap();
    let error = Search::new(&sim).try_run().unwrap_err().to_string();
    assert_eq!(error, "the invariant total-is-the-sum fails before the first step: 7 is not 0");
}

#[test]
fn report_says_that_no_message_was_delivered() {
    let sim = Sim::native::<quorate_module_partitioned::Bank>();
    assert_eq!(Search::new(&sim).steps(200).run().not_tried, ["message credit"]);
}

#[test]
fn search_that_tests_nothing_is_an_error() {
    let error = |search: Search| search.steps(100).try_run().unwrap_err();
    assert!(matches!(error(desk_with("").except(["isue"])), SearchError::UnknownFunction(_)));
    assert!(matches!(error(desk_with("").values("cod", [1])), SearchError::UnknownField(_)));
    let refusing = desk_with("").except(["issue", "take"]);
    assert!(matches!(error(refusing), SearchError::NothingSucceeded(_)));
    let by_hand = Search::new(&Sim::native::<crate::probe::Probe>());
    assert!(matches!(error(by_hand), SearchError::NoSchema));
}
