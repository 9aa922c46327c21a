//! Rules about a step, and reference models: in a test, in a search, and in the script of a bug.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::{Call, Problem, Search, Sim, Step, script};

const HOLDERS: Map<u8, SessionId> = Map::new("holders");
const ENDED: Item<u32> = Item::new("ended");
const LEASES: Timers<u8> = Timers::new("leases");
const MAILS: TypedJobs<u8, String> = TypedJobs::new("mails");
const LEASE: Duration = Duration::from_secs(60);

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
    fn greet(_: &mut Context<Self>, _: quorate_guest::Sender) -> Result<()> {
        Ok(())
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
}

/// Returns a function that takes the results of `observe` for the steps so far.
fn observer<T: Send + 'static, F>(
    sim: &mut Sim<Locks>,
    observe: F,
) -> impl Fn() -> Vec<T> + use<T, F>
where
    F: Fn(&Step<'_, Locks>) -> Result<T> + Send + Sync + 'static,
{
    let seen = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&seen);
    sim.rule("observer", move |step| {
        let observed = observe(step)?;
        shared.lock().unwrap().push(observed);
        Ok(())
    });
    move || std::mem::take(&mut *seen.lock().unwrap())
}

fn holder_is_told(step: &Step<'_, Locks>) -> Result<()> {
    for entry in HOLDERS.iter(step.before()) {
        let (lock, holder) = entry?;
        let is_lost = !HOLDERS.contains(step.after(), &lock)?;
        if is_lost && step.after().has_session(holder) && step.command() != Some("kick") {
            assert!(step.requests().contains(&(holder, lock)), "the holder of {lock} is not told");
        }
    }
    Ok(())
}

#[test]
fn command_shows_its_arguments_result_jobs_and_both_states() {
    let mut sim = Sim::native::<Locks>();
    let ann = sim.session(&[("quorate.client", "ann")]);
    let seen = observer(&mut sim, move |step| {
        assert_eq!((step.command(), step.session()), (Some("acquire"), Some(ann)));
        assert_eq!(step.caller().as_deref(), Some("ann"));
        let lock: u8 = step.argument("lock");
        let before = HOLDERS.contains(step.before(), &lock)?;
        let after = HOLDERS.contains(step.after(), &lock)?;
        let mails = Vec::from_iter(step.jobs(&MAILS)?.into_iter().map(|job| job.payload));
        let code = step.result().err().and_then(|failure| failure.code());
        Ok((before, after, step.response::<u8>(), code, mails, step.time()))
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
    let seen = observer(&mut sim, |step| {
        let Call::Timer { name, .. } = step.call() else { panic!("{step:?}") };
        Ok((name.clone(), step.timer(&LEASES), step.requests(), HOLDERS.iter(step.after()).count()))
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
    let seen = observer(&mut sim, move |step| {
        let show = |cx: &ReadContext| -> Result<_> {
            Ok((HOLDERS.contains(cx, &1)?, cx.has_session(ann), ENDED.get(cx)?))
        };
        let is_hook =
            matches!(step.call(), Call::SessionEnded { reason: SessionEnd::ClosedByModule, .. });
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
    let seen = observer(&mut sim, |step| {
        assert_eq!(step.requests(), [], "an attempt at a job is not a request of the module");
        Ok(match step.call() {
            Call::Command { name, .. } => format!("{name} by {}", step.user().unwrap().id()),
            Call::JobReport { jobs, job, outcome, result, .. } => {
                format!("{jobs} {job} {outcome} {result}")
            }
            Call::SessionCreated { capabilities, .. } => format!("{capabilities:?}"),
            other => format!("{other:?}"),
        })
    });
    sim.as_user("bob").greet().unwrap();
    sim.work_on(&MAILS, |_, _| Ok("sent".to_owned())).unwrap();
    sim.as_operator().set("ended", &(), "5").unwrap();
    let expected = [
        "greet by bob",
        r#"{"work-on": "mails"}"#,
        "Acknowledged { up_to: 1 }",
        r#"mails 1 done "sent""#,
        "SessionEnded { reason: ClosedByClient }",
        "Correction",
    ];
    assert_eq!(seen(), expected);
}

#[test]
fn broken_rule_fails_its_step_and_the_session_goes_on() {
    let mut sim = Sim::native::<Locks>();
    sim.rule("holder is told", holder_is_told);
    let ann = sim.session(&[]);
    sim.by(ann).acquire(1).unwrap();
    let problem = sim.machine().command(ann, br#"{"revoke":{"lock":1}}"#).unwrap_err();
    assert!(matches!(&problem, Problem::Rule { name, .. } if name == "holder is told"));
    let text = problem.to_string();
    let start = r#"the rule holder is told fails at command {"revoke":{"lock":1}} of session"#;
    assert!(text.starts_with(start) && text.contains("rules.rs:"), "{text}");
    assert!(text.ends_with("the holder of 1 is not told"), "{text}");
    assert_eq!(sim.by(ann).acquire(1), Ok(1));
}

#[test]
fn search_shrinks_a_broken_rule_to_a_script_that_needs_the_rule() {
    let start = || {
        let mut sim = Sim::native::<Locks>();
        sim.rule("holder is told", holder_is_told);
        sim
    };
    let bug = Search::new(&start()).try_run().unwrap().bug.unwrap();
    assert!(bug.cause.starts_with("the rule holder is told fails"), "{}", bug.cause);
    // The rule, a session, `acquire` and `revoke`.
    assert_eq!(bug.script.lines().count(), 4, "{}", bug.script);

    let replay = |sim: Sim<Locks>| {
        script::run(&mut sim.into_machine(), &bug.script, Path::new("."), &mut |_| {}).unwrap_err()
    };
    let with_rule = replay(start());
    assert!(with_rule.line == 4 && with_rule.got.contains("is not told"), "{with_rule}");
    let without_rule = replay(Sim::native::<Locks>());
    assert!(without_rule.got.contains("which this simulation lacks"), "{without_rule}");

    // A rule with the same name replaces the first.
    let mut lenient = start();
    lenient.rule("holder is told", |_| Ok(()));
    lenient.run_script(&bug.script);
}

const GUESTS: Map<u32, String> = Map::new("guests");

/// Has the commands of modules/examples/hotel.
struct Hotel;

#[module(name = "hotel", collections(GUESTS))]
impl Hotel {
    #[command]
    fn book(cx: &mut Context<Self>, room: u32, guest: String) -> Result<String> {
        if GUESTS.contains(cx, &room)? {
            return Err(Error::new(1, "the room is taken"));
        }
        GUESTS.insert(cx, &room, &guest)?;
        Ok(format!("room {room} is yours"))
    }
}

quorate_sim::native_and_wasm!(
    Hotel,
    "../modules/prebuilt/hotel.wasm",
    [model_follows_the_forks_of_a_search]
);

fn model_follows_the_forks_of_a_search(start: fn() -> Sim<Hotel>) {
    let mut sim = start();
    sim.model("rooms", BTreeMap::<u32, String>::new(), |rooms, step| {
        if step.command() == Some("book") {
            let room = step.argument("room");
            assert_eq!(step.result().is_ok(), !rooms.contains_key(&room));
            rooms.entry(room).or_insert_with(|| step.argument("guest"));
        }
        assert_eq!(GUESTS.iter(step.after()).collect::<Result<BTreeMap<_, _>>>()?, *rooms);
        Ok(())
    });
    sim.book(1, "ann").unwrap();
    Search::new(&sim).steps(400).run();
    // The search has left the model of `sim` as it was.
    sim.book(0, "bob").unwrap();

    sim.model("small hotel", 0, |bookings, step| {
        *bookings += u32::from(step.command().is_some() && step.result().is_ok());
        if *bookings < 3 { Ok(()) } else { Err(Error::new(1, "three bookings")) }
    });
    let bug = Search::new(&sim).try_run().unwrap().bug.unwrap();
    assert_eq!(bug.cause, "the rule small hotel fails: three bookings");
    assert_eq!(bug.script.matches("book").count(), 3, "{}", bug.script);
}
