//! Rules about a step, and their models: in a test, in a search, and in the script of a bug.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{JobReport, Step, StepCause};
use quorate_sim::{Problem, Search, Sim, script};

const HOLDERS: Map<u8, SessionId> = Map::new("holders");
const ENDED: Item<u32> = Item::new("ended");
const LEASES: Timers<u8> = Timers::new("leases");
const MAILS: TypedJobs<u8, String> = TypedJobs::new("mails");
const LEASE: Duration = Duration::from_secs(60);

type Observer = Box<dyn FnMut(&Step<'_, Locks>) -> Result<()>>;

thread_local! {
    /// Lets a test see the steps that a rule gets.
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

/// Sends the number of a lock to the session that loses it.
struct Locks;

#[module(name = "locks", collections(HOLDERS, ENDED, MAILS), request = u8)]
impl Locks {
    #[command]
    fn acquire(cx: &mut Context<Self>, lock: u8) -> Result<u8> {
        let session = cx.require_session()?;
        let is_taken = HOLDERS.contains(cx, &lock)?;
        HOLDERS.insert(cx, &lock, &session)?;
        MAILS.submit(cx, lock)?;
        LEASES.set(cx, &lock, cx.time().after(LEASE));
        if is_taken { Err(Error::new(1, "taken")) } else { Ok(lock) }
    }

    /// Has a bug: the holder is not told.
    #[command]
    fn revoke(cx: &mut Context<Self>, lock: u8) -> Result<()> {
        HOLDERS.remove(cx, &lock)
    }

    #[command]
    fn kick(cx: &mut Context<Self>, lock: u8) -> Result<()> {
        if let Some(holder) = HOLDERS.get(cx, &lock)? {
            HOLDERS.remove(cx, &lock)?;
            cx.close_session(holder);
        }
        Ok(())
    }

    #[command(users)]
    fn greet(_: &mut Context<Self>, _: quorate_guest::Sender, response: u8) -> Result<u8> {
        Ok(response / 2)
    }

    #[timer(LEASES)]
    fn end_lease(cx: &mut Context<Self>, lock: u8) -> Result<()> {
        let Some(holder) = HOLDERS.get(cx, &lock)? else { return Ok(()) };
        HOLDERS.remove(cx, &lock)?;
        cx.send(holder, &lock)
    }

    #[schedule("0 0 2 1 *")]
    fn new_year(_: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[session_expired]
    fn count_end(cx: &mut Context<Self>) -> Result<()> {
        let ended = ENDED.get(cx)?.unwrap_or(0);
        ENDED.set(cx, &(ended + 1))
    }

    #[rule]
    fn holder_is_told(step: &Step<Self>) -> Result<()> {
        if matches!(step.command(), Some(LocksCommand::Kick { .. })) {
            return Ok(());
        }
        for entry in HOLDERS.iter(step.before()) {
            let (lock, holder) = entry?;
            if !HOLDERS.contains(step.after(), &lock)? && step.after().has_session(holder) {
                let is_told = step.requests().contains(&(holder, lock));
                assert!(is_told, "the holder of {lock} is not told");
            }
        }
        Ok(())
    }

    #[rule]
    fn observed(step: &Step<Self>) -> Result<()> {
        OBSERVER.with_borrow_mut(|observe| observe.as_mut().map_or(Ok(()), |observe| observe(step)))
    }
}

/// Returns a function that takes the results of `observe` for the steps so far.
fn observer<T: 'static, F>(observe: F) -> impl Fn() -> Vec<T>
where
    F: Fn(&Step<'_, Locks>) -> Result<T> + 'static,
{
    let seen = std::rc::Rc::new(RefCell::new(Vec::new()));
    let shared = std::rc::Rc::clone(&seen);
    let observer: Observer = Box::new(move |step| {
        let observed = observe(step)?;
        shared.borrow_mut().push(observed);
        Ok(())
    });
    OBSERVER.set(Some(observer));
    move || seen.take()
}

#[test]
fn command_shows_its_arguments_result_jobs_and_both_states() {
    let mut sim = Sim::native::<Locks>();
    let ann = sim.session(&[("quorate.client", "ann")]);
    let seen = observer(move |step| {
        assert_eq!((step.cause(), step.session()), (StepCause::Command, Some(ann)));
        assert_eq!(step.caller().as_deref(), Some("ann"));
        let Some(LocksCommand::Acquire { lock, response }) = step.command() else {
            panic!("{step:?}")
        };
        let before = HOLDERS.contains(step.before(), &lock)?;
        let after = HOLDERS.contains(step.after(), &lock)?;
        let mails = Vec::from_iter(step.jobs(&MAILS)?.into_iter().map(|job| job.payload));
        Ok((before, after, response, step.error().map(Error::code), mails, step.time()))
    });
    sim.by(ann).acquire(7).unwrap();
    assert_eq!(seen(), [(false, true, Some(7), None, vec![7], sim.time())]);
    // The module has submitted a job before it refused this call.
    sim.by(ann).acquire(7).unwrap_err();
    assert_eq!(seen(), [(true, true, None, Some(1), vec![], sim.time())]);
    sim.call_bytes_again(ann).unwrap_err();
    assert_eq!(seen(), [], "a repeat does not call the module");
}

#[test]
fn each_timer_of_an_advance_is_a_step() {
    let mut sim = Sim::native::<Locks>();
    let ann = sim.session(&[]);
    sim.by(ann).acquire(2).unwrap();
    sim.by(ann).acquire(1).unwrap();
    let seen = observer(|step| {
        let StepCause::Timer { name, .. } = step.cause() else { panic!("{step:?}") };
        Ok((name, step.timer(&LEASES), step.requests(), HOLDERS.iter(step.after()).count()))
    });
    sim.advance(Duration::from_secs(25 * 3600));
    let expected = [
        ("leases".to_owned(), Some(2), vec![(ann, 2)], 1),
        ("leases".to_owned(), Some(1), vec![(ann, 1)], 0),
        ("new-year".to_owned(), None, vec![], 0),
    ];
    assert_eq!(seen(), expected);
}

#[test]
fn hook_that_a_command_causes_is_a_step_with_its_own_states() {
    let mut sim = Sim::native::<Locks>();
    let ann = sim.session(&[]);
    sim.by(ann).acquire(1).unwrap();
    let seen = observer(move |step| {
        let show = |cx: &ReadContext| -> Result<_> {
            Ok((HOLDERS.contains(cx, &1)?, cx.has_session(ann), ENDED.get(cx)?))
        };
        let is_hook = step.cause() == StepCause::SessionEnded(SessionEnd::ClosedByModule);
        Ok((is_hook, show(step.before())?, show(step.after())?))
    });
    sim.kick(1).unwrap();
    let between = (false, true, None);
    let expected = [(false, (true, true, None), between), (true, between, (false, false, Some(1)))];
    assert_eq!(seen(), expected);
}

#[test]
fn users_workers_and_operators_take_steps_too() {
    let mut sim = Sim::native::<Locks>();
    let ann = sim.session(&[]);
    sim.by(ann).acquire(1).unwrap();
    let seen = observer(|step| {
        assert_eq!(step.requests(), [], "an attempt at a job is not a request of the module");
        Ok(match (step.command(), step.report(&MAILS)) {
            (Some(LocksCommand::Greet { response, response_ }), _) => {
                format!("{response} {response_:?} by {}", step.user().unwrap().id())
            }
            (_, Some(JobReport { job, result })) => format!("job {job} {result:?}"),
            _ => format!("{:?}", step.cause()),
        })
    });
    sim.as_user("bob").greet(8).unwrap();
    sim.work_on(&MAILS, |_, _| Ok("sent".to_owned())).unwrap();
    sim.as_operator().set("ended", &(), "5").unwrap();
    let expected = [
        "8 Some(4) by bob",
        r#"SessionCreated({"work-on": "mails"})"#,
        "Acknowledged(1)",
        r#"job 1 Some("sent")"#,
        "SessionEnded(ClosedByClient)",
        "Correction",
    ];
    assert_eq!(seen(), expected);
}

#[test]
fn broken_rule_fails_its_step_and_the_session_goes_on() {
    let mut sim = Sim::native::<Locks>();
    let ann = sim.session(&[]);
    sim.by(ann).acquire(1).unwrap();
    let problem = sim.machine().command(ann, br#"{"revoke":{"lock":1}}"#).unwrap_err();
    assert!(matches!(&problem, Problem::Rule { name, .. } if name == "holder-is-told"));
    let text = problem.to_string();
    let start = r#"the rule holder-is-told fails at command {"revoke":{"lock":1}} of session"#;
    assert!(text.starts_with(start) && text.contains("rules.rs:"), "{text}");
    assert!(text.ends_with("the holder of 1 is not told"), "{text}");
    assert_eq!(sim.by(ann).acquire(1), Ok(1));
}

#[test]
fn test_without_invariants_runs_no_rules() {
    let mut sim = Sim::builder().invariants(false).native::<Locks>().unwrap();
    let ann = sim.session(&[]);
    sim.by(ann).acquire(1).unwrap();
    assert_eq!(sim.revoke(1), Ok(()));
}

#[test]
fn search_shrinks_a_broken_rule_to_a_script() {
    let report = Search::new(&Sim::native::<Locks>()).try_run().unwrap();
    assert_eq!(report.rules, ["holder-is-told", "observed"]);
    let bug = report.bug.unwrap();
    assert!(bug.cause.starts_with("the rule holder-is-told fails"), "{}", bug.cause);
    // A session, `acquire` and `revoke`.
    assert_eq!(bug.script.lines().count(), 3, "{}", bug.script);

    let mut machine = Sim::native::<Locks>().into_machine();
    let error = script::run(&mut machine, &bug.script, Path::new("."), &mut |_| {}).unwrap_err();
    assert!(error.line == 3 && error.got.contains("is not told"), "{error}");
}

const GUESTS: Map<u32, String> = Map::new("guests");

struct Inn;

#[module(name = "inn", collections(GUESTS))]
impl Inn {
    #[command]
    fn book(cx: &mut Context<Self>, room: u32, guest: String) -> Result<()> {
        if GUESTS.contains(cx, &room)? {
            return Err(Error::new(1, "the room is taken"));
        }
        GUESTS.insert(cx, &room, &guest)
    }

    /// Has a bug: in a full house, the guest stays.
    #[command]
    fn leave(cx: &mut Context<Self>, room: u32) -> Result<()> {
        if GUESTS.iter(cx).count() >= 3 { Ok(()) } else { GUESTS.remove(cx, &room) }
    }

    #[rule]
    fn rooms(step: &Step<Self>) -> Result<()> {
        let mut rooms = step.model(|| guests(step.before()))?;
        match step.command() {
            Some(InnCommand::Book { room, guest, response }) => {
                assert_eq!(response.is_some(), !rooms.contains_key(&room));
                rooms.entry(room).or_insert(guest);
            }
            Some(InnCommand::Leave { room, .. }) => drop(rooms.remove(&room)),
            None if step.cause() == StepCause::Correction => return Ok(()),
            None => {}
        }
        if guests(step.after())? == *rooms { Ok(()) } else { Err(Error::new(1, "wrong guests")) }
    }
}

fn guests(cx: &ReadContext) -> Result<BTreeMap<u32, String>> {
    GUESTS.iter(cx).collect()
}

#[test]
fn model_lasts_from_step_to_step_and_starts_again_after_a_failure() {
    let mut sim = Sim::native::<Inn>();
    sim.book(1, "ann").unwrap();
    // The model misses this change.
    sim.as_operator().set("guests", &1_u32, r#""bob""#).unwrap();
    let problem = sim.machine().command_without_session(br#"{"leave":{"room":2}}"#).unwrap_err();
    assert!(problem.to_string().ends_with("wrong guests"), "{problem}");
    assert_eq!(sim.leave(2), Ok(()));
}

#[test]
fn model_follows_the_forks_of_a_search() {
    let mut sim = Sim::native::<Inn>();
    sim.book(1, "ann").unwrap();
    Search::new(&sim).except(["leave"]).steps(400).run();
    // The search has left the model of `sim` as it was.
    sim.book(0, "bob").unwrap();

    let bug = Search::new(&sim).try_run().unwrap().bug.unwrap();
    assert_eq!(bug.cause, "the rule rooms fails: wrong guests");
    assert_eq!(bug.script.lines().count(), 2, "{}", bug.script);
}

#[test]
fn compiled_module_runs_its_rules() {
    let mut sim = Sim::code(include_bytes!("../../../modules/prebuilt/hotel-2.wasm")).unwrap();
    let book = br#"{"book":{"room":1,"guest":"ann"}}"#;
    sim.machine().command_without_session(book).unwrap().unwrap();
    assert_eq!(Search::new(&sim).steps(200).run().rules, ["booking-takes-a-free-room"]);
}
