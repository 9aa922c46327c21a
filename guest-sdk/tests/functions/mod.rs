//! Tests of `#[module]` in the simulator: the JSON of calls, errors, migrations, and *hooks*, the functions that the
//! cluster calls at an event. Most hooks of `Shop` append a line to `NOTES`, so that a test sees what has run.

mod arguments;
mod names;
mod types;
mod users;

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::{Failure, PayloadKind, Sim};

const NOTES: Item<Vec<String>> = Item::new("notes");
const ALARMS: Timers<String> = Timers::new("alarms");
const TICK: Timers<()> = Timers::new("tick");

#[derive(Debug, PartialEq, ModuleError)]
enum ShopError {
    #[error(code = 1, "only {left} of {item:?}")]
    SoldOut { item: String, left: u64 },
    #[error(code = 2, "closed")]
    Closed,
}

// `Shop` returns this error, although its option `error` names only `ShopError`.
#[derive(ModuleError)]
enum UnlistedError {
    #[error(code = 1, "other")]
    Other,
}

fn note<M: Module>(cx: &mut Context<M>, text: String) -> Result<()> {
    let mut notes = NOTES.get(cx)?.unwrap_or_default();
    notes.push(text);
    NOTES.set(cx, &notes)
}

struct Shop;

#[module(name = "shop", collections(NOTES), error = ShopError, request = ())]
impl Shop {
    #[command(alias = "buy", alias = "get")]
    fn place_order(
        _: &mut Context<Self>,
        item: String,
        #[default(1)] count: u64,
        gift_text: Option<String>,
    ) -> Result<(String, u64, Option<String>), ShopError> {
        if count > 5 {
            return Err(ShopError::SoldOut { item, left: u64::MAX });
        }
        Ok((item, count, gift_text))
    }

    // With `transparent`, the JSON has the only argument without its name: `{"return":7}`.
    #[command(transparent)]
    fn r#return(_: &mut Context<Self>, count: u8) -> Result<u8> {
        Ok(count)
    }

    #[command(name = "ALARM")]
    fn alarm(cx: &mut Context<Self>) -> Result<()> {
        let due = cx.time().after(Duration::from_secs(1));
        ALARMS.set(cx, &"fire".to_owned(), due);
        TICK.set(cx, &(), due.after(Duration::from_secs(1)));
        // An earlier version of a module can leave a timer for which this one has no function.
        cx.set_timer(b"without-function\0", due, b"");
        Ok(())
    }

    #[command]
    fn forget(_: &mut Context<Self>) -> Result<()> {
        Err(UnlistedError::Other.into())
    }

    #[query]
    fn notes(cx: &ReadContext) -> Result<Vec<String>> {
        Ok(NOTES.get(cx)?.unwrap_or_default())
    }

    #[query]
    fn has_session(cx: &ReadContext) -> Result<bool> {
        Ok(cx.session().is_some())
    }

    #[init]
    fn init(cx: &mut Context<Self>, argument: &[u8]) -> Result<()> {
        note(cx, format!("init {argument:?}"))
    }

    #[timer(ALARMS)]
    fn timer(cx: &mut Context<Self>, key: String) -> Result<()> {
        note(cx, key)
    }

    #[timer(TICK)]
    fn tick(cx: &mut Context<Self>) -> Result<()> {
        note(cx, "tick".to_owned())
    }

    #[session_created]
    fn greet(
        cx: &mut Context<Self>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<()> {
        if capabilities.contains_key("late") {
            return Err(ShopError::Closed.into());
        }
        // Send a request, which the client can then acknowledge.
        cx.send(session, &())
    }

    #[request_acknowledged]
    fn acknowledged(cx: &mut Context<Self>, _: SessionId, up_to: u64) -> Result<()> {
        note(cx, format!("up to {up_to}"))
    }

    #[session_expired]
    fn left(cx: &mut Context<Self>, _: SessionId, reason: SessionEnd) -> Result<()> {
        note(cx, format!("{reason:?}"))
    }
}

struct NewShop;

#[module(name = "shop", state_version = 2, collections(NOTES))]
impl NewShop {
    // With `unnamed`, the JSON of the query is just its argument.
    #[query(unnamed)]
    fn note(cx: &ReadContext, index: usize) -> Result<Option<String>> {
        Ok(NOTES.get(cx)?.unwrap_or_default().get(index).cloned())
    }

    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>, step: MigrationStep) -> Result<MigrationProgress> {
        note(cx, format!("step {}", step.number))?;
        // Ask for a second step. The content of the cursor does not matter.
        Ok(if step.number == 0 {
            MigrationProgress::More(vec![1])
        } else {
            MigrationProgress::Done
        })
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        note(cx, "down".to_owned())
    }
}

/// Sends a command to a new `Shop`, and returns the JSON of the response.
fn call(json: &str) -> Result<String, Failure> {
    let mut sim = Sim::native::<Shop>();
    let session = sim.session(&[]);
    Ok(String::from_utf8(sim.call_bytes(session, json.as_bytes())?).unwrap())
}

#[test]
fn calls_and_results_are_plain_json() {
    for (command, response) in [
        (r#"{"place-order":{"gift_text":"hi","item":"tea","count":2}}"#, r#"["tea",2,"hi"]"#),
        (r#"{"place-order":{"item":"tea"}}"#, r#"["tea",1,null]"#),
        (r#" { "b\u0075y" : { "item" : "tea" } } "#, r#"["tea",1,null]"#),
        (r#"{"get":{"item":"tea"}}"#, r#"["tea",1,null]"#),
        (r#"{"return":7}"#, "7"),
        (r#""ALARM""#, "null"),
        (r#"{"ALARM":{}}"#, "null"),
        (r#"{"ALARM":null}"#, "null"),
    ] {
        assert_eq!(call(command).as_deref(), Ok(response), "{command}");
    }
    // The conversion for the HTTP API leaves the JSON as it was sent.
    let converted =
        Sim::native::<Shop>().payload_from_json(PayloadKind::Command, r#"{"buy":{"item":"a"}}"#);
    assert_eq!(converted.unwrap(), br#"{"buy":{"item":"a"}}"#);
}

#[test]
fn malformed_call_names_its_mistake() {
    // Deeply nested JSON must be refused without overflowing the stack.
    let deep = format!(r#"{{"return":{}}}"#, "[".repeat(100_000));
    for (command, reason) in [
        (r#""sell""#, "unknown variant `sell`, expected one of `place-order`, `return`"),
        (r#""buy""#, "missing field `item`"),
        (r#""return""#, "missing field `count`"),
        (r#"{"buy":{"item":5}}"#, "expected a string, in the field `item`"),
        (r#"{"buy":{"item":"a","count":null}}"#, "expected u64, in the field `count`"),
        (r#"{"buy":{"items":"a"}}"#, "unknown field `items`, expected one of `item`"),
        (r#"{"buy":{"item":"a","item":"b"}}"#, "duplicate field `item`"),
        (r#"{"buy":["a"]}"#, "expected an object with the arguments"),
        (r#"{"return":300}"#, "expected u8"),
        (r#"{"return":1,"return":2}"#, "invalid length 2"),
        (r#"{"return":1} 2"#, "trailing characters"),
        ("{}", "invalid length 0"),
        ("null", r#"expected "name" or"#),
        (&deep, "expected value"),
    ] {
        let failure = call(command).unwrap_err();
        assert_eq!(failure.code(), Some(Error::MALFORMED_PAYLOAD), "{failure}");
        assert!(failure.to_string().contains(reason), "{failure}");
    }
}

#[test]
fn error_has_a_name_fields_and_a_message() {
    let mut sim = Sim::native::<Shop>();
    let failure = sim.place_order("tea", 6, None).unwrap_err();
    assert_eq!(
        failure.error(),
        Some(ShopError::SoldOut { item: "tea".to_owned(), left: u64::MAX })
    );
    assert_eq!(failure.to_string(), r#"error 1: only 18446744073709551615 of "tea""#);
    let Failure::Error(error) = failure else { panic!("{failure}") };
    let message = r#""only 18446744073709551615 of \"tea\"""#;
    let fields = r#"{"item":"tea","left":18446744073709551615}"#;
    let payload = format!(r#"{{"error":"sold-out","message":{message},"fields":{fields}}}"#);
    assert_eq!(error.payload(), payload.as_bytes());
    // Nodes of all releases show this conversion to people.
    assert_eq!(sim.payload_to_json(PayloadKind::Error, error.payload()).unwrap(), message);

    let Err(Failure::Error(refusal)) = sim.try_session(&[("late", "")]) else {
        panic!("not refused")
    };
    // Only the errors of commands and queries have JSON. That of a hook is just its message.
    assert_eq!(refusal.payload(), b"closed");
    // `ShopError` has no variant with the code 3.
    assert_eq!(Error::new(3, "unknown").to_named::<ShopError>(), None);
}

#[test]
fn hooks_are_called() -> Result<(), Failure> {
    let mut sim = Sim::native::<Shop>();
    let session = sim.session(&[]);
    // `greet` has sent request 1 to the new session.
    sim.acknowledge(session, 1)?;
    // This command sets `ALARMS` and the timer without a function to fire after 1 s, and `TICK` after 2 s.
    sim.alarm()?;
    sim.advance(Duration::from_secs(2));
    sim.expire(session);
    assert_eq!(sim.notes()?, ["init []", "up to 1", "fire", "tick", "Expired"]);
    assert!(sim.logged().iter().any(|(_, line)| line.contains("\"without-function\" fired")));
    Ok(())
}

#[test]
fn method_that_the_simulator_also_has_can_be_called() -> Result<(), Failure> {
    let mut sim = Sim::native::<Shop>();
    let session = sim.session(&[]);
    assert!(sim.by(session).has_session()?);
    // `Sim` has a `has_session` of its own, so the query needs the name of the generated trait.
    assert!(!ShopCalls::has_session(&mut sim)?);
    Ok(())
}

#[test]
fn migrations_run_in_steps_and_back() -> Result<(), Failure> {
    let mut sim = Sim::native::<Shop>();
    // Each migration adds notes, so they do not return as they were.
    sim.accept_change("notes");
    let mut sim = sim.upgrade_to::<NewShop>(b"").unwrap();
    // Note 0 is from `init`, and each of the two steps has added one.
    assert_eq!(sim.note(2)?.as_deref(), Some("step 1"));
    // The query `note` is `unnamed`, so this JSON asks for note 1.
    assert_eq!(sim.query_bytes(b"1")?, br#""step 0""#);
    let mut sim = sim.upgrade_to::<Shop>(b"").unwrap();
    assert_eq!(sim.notes()?[3], "down");
    Ok(())
}

#[test]
fn error_that_the_module_does_not_list_is_a_trap() {
    let failure = Sim::native::<Shop>().forget().unwrap_err().to_string();
    assert!(failure.contains("the error `other` in #[module(error"), "{failure}");
}

/// Compiles each file in `mistakes/`, and compares the compiler's errors with the expected ones. `TRYBUILD=overwrite`
/// writes the expected messages again. This is slow, so only `cargo xtask soak` runs it.
#[test]
#[ignore = "soak"]
fn each_mistake_is_one_error_at_its_line() {
    trybuild::TestCases::new().compile_fail("tests/functions/mistakes/*.rs");
}
