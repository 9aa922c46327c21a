//! Saved calls: their files, and their replays with the same and with changed code.

use std::cell::Cell;
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::replay::{CallResult, LoggedEntry, Replay, ReplayError, SaveOptions};

use self::log::{Log, expire};

mod log;
mod templates;
mod versions;

const STOCK: Map<String, u64> = Map::new("stock");
const TOTAL: Item<u64> = Item::new("total");
const LAST_CALLER: Item<(Option<String>, bool)> = Item::new("last-caller");
const BIDS: Map<(String, bool, i32), u64> = Map::new("bids");
const AUDIT: Timers<()> = Timers::new("audit");

/// The version of the module's code that a test runs.
#[derive(Clone, Copy, PartialEq)]
enum Code {
    Buggy,
    Fixed,
    Refusing,
    ReadsOtherRow,
    ScansFurther,
    AsksForOtherSession,
}

thread_local! {
    static CODE: Cell<Code> = const { Cell::new(Code::Buggy) };
    static SHARES_RUN: Cell<u32> = const { Cell::new(0) };
}

struct Shop;

#[module(name = "shop", collections(STOCK, TOTAL, LAST_CALLER, BIDS))]
impl Shop {
    #[command]
    fn put(cx: &mut Context<Self>, item: String, count: u64) -> Result<()> {
        let old = STOCK.get(cx, &item)?.unwrap_or(0);
        let total = TOTAL.get(cx)?.unwrap_or(0);
        TOTAL.set(cx, &(total + count - old))?;
        AUDIT.set(cx, &(), cx.time().after(Duration::from_secs(1)));
        STOCK.insert(cx, &item, &count)
    }

    #[command]
    fn share(cx: &mut Context<Self>, item: String, among: u64) -> Result<u64> {
        SHARES_RUN.set(SHARES_RUN.get() + 1);
        let count = STOCK.get(cx, &item)?.unwrap_or(0);
        match CODE.get() {
            Code::Fixed => Ok(count / among.max(1)),
            Code::Refusing => Err(Error::other("nobody to share with")),
            Code::ReadsOtherRow => Ok(STOCK.get(cx, "item-7")?.unwrap_or(0)),
            Code::AsksForOtherSession => Ok(cx.has_session(SessionId::from_bytes([9; 16])).into()),
            _ => Ok(count / among),
        }
    }

    #[command]
    fn lowest_and_highest(cx: &mut Context<Self>) -> Result<u64> {
        let rows = if CODE.get() == Code::ScansFurther { usize::MAX } else { 1 };
        let ends = STOCK.iter(cx).take(rows).chain(STOCK.iter(cx).descending().take(1));
        ends.map(|row| Ok(row?.1)).sum()
    }

    #[command]
    fn bid(cx: &mut Context<Self>) -> Result<()> {
        BIDS.insert(cx, &("BTC".to_owned(), true, -3_i32), &5)
    }

    #[command]
    fn draw(cx: &mut Context<Self>) -> Result<(u64, Timestamp)> {
        Ok((cx.random().next_u64(), cx.time()))
    }

    #[command]
    fn spoil(cx: &mut Context<Self>, item: String) -> Result<()> {
        if CODE.get() == Code::Refusing {
            return Err(Error::other("nothing spoils"));
        }
        STOCK.insert(cx, &item, &0)
    }

    #[timer(AUDIT)]
    fn audit(_: &mut Context<Self>) -> Result<()> {
        match CODE.get() {
            Code::Fixed => Ok(()),
            Code::Refusing => Err(Error::other("no auditor")),
            _ => panic!("no auditor"),
        }
    }

    #[session_expired]
    fn leave(cx: &mut Context<Self>, session: SessionId) -> Result<()> {
        let seen = (cx.caller(), cx.has_session(session));
        LAST_CALLER.set(cx, &seen)
    }

    #[invariant]
    fn nothing_is_empty(cx: &ReadContext) -> Result<()> {
        for row in STOCK.iter(cx) {
            let (item, count) = row?;
            assert!(count > 0, "{item} is empty");
        }
        Ok(())
    }
}

const SHARE_AMONG_NOBODY: &str = r#"{"share":{"item":"item-1","among":0}}"#;

fn stocked_shop() -> Log {
    let mut log = Log::native::<Shop>();
    let puts = (0..500)
        .map(|item| log.command(&format!(r#"{{"put":{{"item":"item-{item}","count":6}}}}"#)));
    let puts = puts.collect();
    log.append(puts);
    log
}

fn entry_with(log: &mut Log, payloads: &[&str]) -> LoggedEntry {
    let commands = payloads.iter().map(|payload| log.command(payload)).collect();
    log.append(commands)
}

/// Saves the last call of an entry, and reads the file.
fn saved(entry: &LoggedEntry, options: &SaveOptions<'_>) -> Replay {
    Replay::from_json(&entry.save(entry.calls().len() - 1, options).unwrap().to_json()).unwrap()
}

fn saved_command(payload: &str) -> Replay {
    saved(&entry_with(&mut stocked_shop(), &[payload]), &SaveOptions::default())
}

fn failure_with(code: Code, replay: &Replay) -> Option<String> {
    CODE.set(code);
    replay.failure(&replay.run::<Shop>().unwrap())
}

/// Runs the test of one line, and returns the message of its panic.
fn test_of(json: &str) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json).unwrap();
    let test = std::panic::catch_unwind(|| drop(quorate_sim::replay::<Shop>(&file)));
    test.map_err(|panic| *panic.downcast::<String>().unwrap())
}

#[test]
fn test_runs_the_call_once_and_fails_as_in_the_cluster_until_the_fix() {
    let replay = saved_command(SHARE_AMONG_NOBODY);
    let in_cluster = replay.recorded().result.to_string();
    assert!(in_cluster.contains("attempt to divide by zero"), "{in_cluster}");
    SHARES_RUN.set(0);
    let message = test_of(&replay.to_json()).unwrap_err();
    assert_eq!(SHARES_RUN.get(), 1);
    for expected in [in_cluster.as_str(), "command share", "client web", SHARE_AMONG_NOBODY] {
        assert!(message.contains(expected), "{message}");
    }
    CODE.set(Code::Fixed);
    assert_eq!(test_of(&replay.to_json()), Ok(()));
}

#[test]
fn file_has_only_what_the_call_has_seen() {
    let mut log = stocked_shop();
    let (session, create) = log.session(&[("token", "capability-secret")]);
    log.append(vec![create]);
    let operations = vec![
        log.command(r#"{"put":{"item":"other-callers-item","count":1}}"#),
        log.command(r#"{"put":{"item":"item-1","count":4711}}"#),
        log.command_of(session, SHARE_AMONG_NOBODY),
        log.command(r#"{"put":{"item":"item-1","count":815}}"#),
    ];
    let entry = log.append(operations);
    assert_eq!(entry.calls().len(), 4);
    let replay = entry.save(2, &SaveOptions::default()).unwrap();
    let file = replay.to_json();
    let json: serde_json::Value = serde_json::from_str(&file).unwrap();
    assert_eq!(
        json["data"]["rows"],
        serde_json::json!([{ "key": ["stock", "item-1"], "value": 4711 }])
    );
    assert!(file.contains("contains data of users") && file.len() < 2000, "{file}");
    assert!(!file.contains("capability-secret") && !file.contains("other-callers-item"), "{file}");
}

#[test]
fn call_in_the_middle_of_an_entry_has_its_own_time_and_random_numbers() {
    let entry = entry_with(&mut Log::native::<Shop>(), &[r#""draw""#; 3]);
    let replayed = saved(&entry, &SaveOptions::default()).run::<Shop>().unwrap();
    assert!(matches!(replayed.result, CallResult::Ok(_)), "{replayed}");
    assert_eq!(replayed, entry.calls()[2].outcome);
    assert_ne!(replayed, entry.calls()[1].outcome);
}

#[test]
fn hook_sees_the_client_of_its_session_which_is_not_live() {
    let mut log = Log::native::<Shop>();
    let (session, create) = log.session(&[("quorate.client", "till")]);
    log.append(vec![create]);
    let replay = saved(&log.append(vec![expire(session)]), &SaveOptions::default());
    let outcome = replay.run::<Shop>().unwrap();
    assert!(outcome.to_string().contains(r#"last-caller = ["till",false]"#), "{outcome}");
    assert_eq!(&outcome, replay.recorded());
}

#[test]
fn read_that_the_file_lacks_is_an_error_and_works_with_the_whole_state() {
    for (code, payload, lacking, result) in [
        (Code::ReadsOtherRow, SHARE_AMONG_NOBODY, r#"the row `stock "item-7"`"#, "ok 6"),
        (
            Code::ScansFurther,
            r#""lowest-and-highest""#,
            r#"the rows from `stock "item-"#,
            "ok 3006",
        ),
        (Code::AsksForOtherSession, SHARE_AMONG_NOBODY, "the session 09090909-", "ok 0"),
    ] {
        CODE.set(Code::Buggy);
        let entry = entry_with(&mut stocked_shop(), &[payload]);
        let small = saved(&entry, &SaveOptions::default());
        let whole = saved(&entry, &SaveOptions { whole_state: true, ..SaveOptions::default() });
        assert_eq!(small.run::<Shop>().as_ref(), Ok(small.recorded()));
        assert!(small.rows() < 200, "{}", small.rows());

        CODE.set(code);
        let error = small.run::<Shop>().unwrap_err();
        assert!(matches!(error, ReplayError::Missing { .. }), "{error}");
        assert!(
            error.to_string().contains(lacking) && error.to_string().contains("--whole-state"),
            "{error}"
        );
        assert_eq!(whole.run::<Shop>().unwrap().result.to_string(), result);
    }
}

#[test]
fn keys_are_shown_by_their_declared_types() {
    let replay = saved_command(r#""bid""#);
    let outcome = replay.run::<Shop>().unwrap();
    let text = outcome.to_string();
    assert!(text.contains(r#"writes     bids "BTC",true,-3 = 5"#), "{text}");
    assert_eq!(&outcome, replay.recorded());
    assert_eq!(replay.recorded().with_key_types_of(&outcome).to_string(), text);
}

#[test]
fn row_that_was_absent_is_absent_in_the_replay() {
    let replay = saved_command(r#"{"share":{"item":"unknown","among":2}}"#);
    assert_eq!(replay.run::<Shop>().unwrap().result.to_string(), "ok 0");
}

#[test]
fn refusal_fixes_the_trap_of_a_command_but_not_a_timer_or_a_refusal() {
    assert_eq!(failure_with(Code::Refusing, &saved_command(SHARE_AMONG_NOBODY)), None);
    // The code still refuses, so this saves a refusal.
    assert!(failure_with(Code::Refusing, &saved_command(SHARE_AMONG_NOBODY)).is_some());

    CODE.set(Code::Buggy);
    let mut log = stocked_shop();
    log.time_us += 2_000_000;
    let timer = saved(&log.append(log.due_timers()), &SaveOptions::default());
    assert_eq!(timer.call().function, "timer audit");
    assert!(failure_with(Code::Refusing, &timer).is_some());
    assert_eq!(failure_with(Code::Fixed, &timer), None);
}

#[test]
fn command_that_the_module_has_lost_fails_the_test() {
    let renamed =
        saved_command(SHARE_AMONG_NOBODY).to_json().replace(r#"{"share":"#, r#"{"divide":"#);
    CODE.set(Code::Fixed);
    assert!(test_of(&renamed).unwrap_err().contains("divide"));
}

#[test]
fn broken_invariant_fails_the_test_until_the_fix() {
    let entry = entry_with(&mut stocked_shop(), &[r#"{"spoil":{"item":"item-0"}}"#]);
    let invariants = &["nothing-is-empty".to_owned()];
    let replay = saved(&entry, &SaveOptions { invariants, ..SaveOptions::default() });
    assert_eq!(replay.recorded().broken_invariants.len(), 1);
    let failure = failure_with(Code::Buggy, &replay).unwrap();
    assert!(
        failure.contains("nothing-is-empty") && failure.contains("item-0 is empty"),
        "{failure}"
    );
    // The invariant has stopped at the first row in the cluster, and reads all rows after the fix.
    assert_eq!(failure_with(Code::Refusing, &replay), None);

    let removed = replay.to_json().replace("nothing-is-empty", "removed");
    assert_eq!(test_of(&removed), Err("the module has no invariant removed".to_owned()));
}

#[test]
fn file_that_does_not_fit_names_the_cause() {
    let file = saved_command(SHARE_AMONG_NOBODY).to_json();
    CODE.set(Code::Fixed);
    for (old, new, expected) in [
        (r#""quorate-replay": 1"#, r#""quorate-replay": 2"#, "needs a newer release"),
        (r#""quorate-replay": 1,"#, "", "not a file of `quorate replay save`"),
        (r#""name": "shop""#, r#""name": "bank""#, "belongs to the module bank"),
        (r#""state-version": 1"#, r#""state-version": 2"#, "state version 2"),
        (r#""name": "panicked""#, r#""name": "out-of-fuel""#, "replay_wasm"),
    ] {
        let message = test_of(&file.replace(old, new)).unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
    let from_windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
    assert_eq!(test_of(&from_windows), Ok(()));
}
