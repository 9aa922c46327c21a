//! A call of a collection that fails changes nothing, even if the module handles the error.
//!
//! Each of the `CASES` runs in a command that swallows the error, so that the host does not undo anything. The sizes
//! are chosen around the limits: 1024 bytes for a stored key, 1 MiB for a value, and 128 KiB for a job.

use std::time::Duration;

use quorate_guest::EncodeKey;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

/// A row has three parts: the field of the index `FIRST`, the field of the unique index `SECOND`, and a further text.
type Row = (String, String, Text);

const ITEM: Item<Text> = Item::new("item");
const MAP: Map<String, Text> = Map::new("map");
const RENAMED: Map<String, Text> = Map::new("map-with-a-longer-name");
const SET: Set<String> = Set::new("set");
const NUMBERS: Sequence = Sequence::new("numbers");
const TABLE: Table<String, Row> = Table::new("the-table", &[&FIRST, &SECOND]);
const FIRST: Index<String, String, Row> = Index::new("1", |row| Some(row.0.clone()));
const SECOND: Index<String, String, Row> = Index::unique("2", |row| Some(row.1.clone()));
const LOCKS: SessionMap<String, Text> = SessionMap::new("locks");
const TOPICS: Topics<String> = Topics::new("topics");
const JOBS: Jobs<Text> = Jobs::new("jobs");

/// A text that cannot be encoded if it is "bad".
#[derive(Deserialize, JsonSchema)]
struct Text(String);

impl Serialize for Text {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 == "bad" {
            return Err(serde::ser::Error::custom("a bad text"));
        }
        serializer.serialize_str(&self.0)
    }
}

/// A job with the payload "unsendable" can be stored, but its request cannot be encoded.
impl From<Job<Text>> for Text {
    fn from(job: Job<Text>) -> Self {
        Self(job.payload.0.replace("unsendable", "bad"))
    }
}

fn text(text: &str) -> Text {
    Text(text.to_owned())
}

fn long(bytes: usize) -> String {
    "x".repeat(bytes)
}

fn huge() -> Text {
    Text(long(1 << 20))
}

fn insert_row(
    cx: &mut Context<Tested>,
    key: &str,
    first: &str,
    second: &str,
    rest: Text,
) -> Result<()> {
    TABLE.insert(cx, &key.to_owned(), &(first.to_owned(), second.to_owned(), rest))
}

fn lock(cx: &mut Context<Tested>, key: &str, value: &Text) -> Result<()> {
    LOCKS.insert(cx, cx.require_session()?, &key.to_owned(), value).map(drop)
}

fn submit(cx: &mut Context<Tested>, capability: &str, payload: Text) -> Result<()> {
    JOBS.submit(cx, Job { attempts_left: 1, ..Job::new(capability, payload) }).map(drop)
}

/// An error code, and a call that must fail with it. Each call runs on the data that the command `fill` has written.
type Case = (u32, fn(&mut Context<Tested>) -> Result<()>);

const CASES: &[Case] = &[
    (Error::VALUE_TOO_LARGE, |cx| ITEM.set(cx, &huge())),
    (Error::NOT_ENCODABLE, |cx| ITEM.migrate::<_, Text, Json>(cx, |_| Ok(text("bad")))),
    (Error::KEY_TOO_LONG, |cx| MAP.insert(cx, &long(1024), &text(""))),
    (Error::VALUE_TOO_LARGE, |cx| MAP.insert(cx, "a", &huge())),
    // In the next two cases, the key "a" succeeds, and the long key after it fails.
    (Error::KEY_TOO_LONG, |cx| RENAMED.move_from(cx, &MAP, 9).map(drop)),
    (Error::VALUE_TOO_LARGE, |cx| {
        let convert = |key: &String, _: Text| Ok(if key == "a" { text("new") } else { huge() });
        MAP.migrate_values::<_, _, Json>(cx, &[], 9, convert).map(drop)
    }),
    // `migrate` works only in a migration.
    (Error::NO_MIGRATION, |cx| MAP.migrate(cx, |_: Text| text("new"))),
    (Error::KEY_TOO_LONG, |cx| SET.insert(cx, &long(1024)).map(drop)),
    (Error::SEQUENCE_EXHAUSTED, |cx| NUMBERS.next(cx).map(drop)),
    (Error::VALUE_TOO_LARGE, |cx| insert_row(cx, "new", "c", "c", huge())),
    (Error::VALUE_TOO_LARGE, |cx| insert_row(cx, "a", "c", "c", huge())),
    (Error::NOT_ENCODABLE, |cx| insert_row(cx, "a", "c", "c", text("bad"))),
    // In the next case, only the entry in `SECOND` is too long. In the one after it, only the key of the row is.
    (Error::KEY_TOO_LONG, |cx| insert_row(cx, "a", "c", &long(1019), text(""))),
    (Error::KEY_TOO_LONG, |cx| insert_row(cx, &long(1015), "c", "c", text(""))),
    (Error::NOT_UNIQUE, |cx| insert_row(cx, "a", "c", "b", text(""))),
    (Error::VALUE_TOO_LARGE, |cx| lock(cx, "a", &huge())),
    (Error::NOT_ENCODABLE, |cx| lock(cx, "a", &text("bad"))),
    // A lock stores two keys. Only the one that includes the session id is too long.
    (Error::KEY_TOO_LONG, |cx| lock(cx, &long(1010), &text(""))),
    (Error::KEY_TOO_LONG, |cx| TOPICS.subscribe(cx, cx.require_session()?, &long(1010)).map(drop)),
    (Error::NOT_ENCODABLE, |cx| TOPICS.publish(cx, &"a".to_owned(), &text("bad"))),
    // No worker has the capability `nobody=1`, so such a job would wait. One with `free=1` would be sent at once.
    (Error::INVALID_CAPABILITY, |cx| submit(cx, "none", text(""))),
    (Error::VALUE_TOO_LARGE, |cx| submit(cx, "nobody=1", Text(long(128 << 10)))),
    (Error::VALUE_TOO_LARGE, |cx| submit(cx, "free=1", Text(long(128 << 10)))),
    (Error::NOT_ENCODABLE, |cx| submit(cx, "nobody=1", text("bad"))),
    (Error::NOT_ENCODABLE, |cx| submit(cx, "free=1", text("unsendable"))),
    // Job 1 is running, and the unsendable job 2 waits. Ending job 1 in any way would send job 2 to the worker.
    (Error::NOT_ENCODABLE, |cx| JOBS.finish(cx, 1).map(drop)),
    (Error::NOT_ENCODABLE, |cx| JOBS.fail(cx, 1, "")),
    (Error::NOT_ENCODABLE, |cx| JOBS.cancel(cx, 1).map(drop)),
    (Error::NOT_ASSIGNED, |cx| JOBS.renew(cx, 2)),
];

struct Tested;

#[module(
    name = "tested",
    collections(ITEM, MAP, RENAMED, SET, NUMBERS, TABLE, LOCKS, TOPICS, JOBS),
    request = Text
)]
impl Tested {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        ITEM.set(cx, &text(""))?;
        MAP.insert(cx, "a", &text(""))?;
        // A stored key begins with the name of its collection. So this key fits in `MAP`, but not in `RENAMED`.
        MAP.insert(cx, &long(1010), &text(""))?;
        NUMBERS.continue_after(cx, u64::MAX)?;
        insert_row(cx, "a", "a", "a", text(""))?;
        insert_row(cx, "b", "b", "b", text(""))?;
        TOPICS.subscribe(cx, cx.require_session()?, &"a".to_owned())?;
        submit(cx, "busy=1", text(""))?;
        submit(cx, "busy=1", text("unsendable"))
    }

    /// Handles the error of a case, and returns its code.
    #[command]
    fn try_case(cx: &mut Context<Self>, number: usize) -> Result<Option<u32>> {
        Ok(CASES[number].1(cx).err().map(|error| error.code()))
    }

    #[command]
    fn take(cx: &mut Context<Self>) -> Result<bool> {
        LOCKS.insert(cx, cx.require_session()?, &"a".to_owned(), &text(""))
    }

    /// Writes what a failed insert left behind in release 386b63d.
    #[command]
    fn claim_without_entry(cx: &mut Context<Self>) -> Result<()> {
        // A lock has two stored keys: its entry, and `(true, session, key)`, by which `LOCKS` finds the locks of a
        // session. An older SDK could leave only the second.
        let mut key = b"locks\0".to_vec();
        (true, cx.require_session()?, "a".to_owned()).encode(&mut key);
        cx.store_mut().put(&key, b"")
    }
}

#[test]
fn failed_call_leaves_no_write_request_or_timer() {
    let mut sim = Sim::native::<Tested>();
    let busy = sim.session(&[("busy", "1")]);
    let free = sim.session(&[("free", "1")]);
    sim.by(busy).fill().unwrap();
    let before = sim.state();
    for (number, (code, _)) in CASES.iter().enumerate() {
        assert_eq!(sim.by(busy).try_case(number), Ok(Some(*code)), "case {number}");
        assert!(sim.state() == before, "case {number} has written");
        // The busy worker still has only the first job of `fill`, and the free one has none.
        let requests = [busy, free].map(|worker| sim.requests_bytes(worker).len());
        assert_eq!(requests, [1, 0], "case {number}");
    }
    // No failed call has cancelled the timer that takes job 1 from a silent worker. The timer fires and tries to send
    // job 2, which cannot be encoded. So it counts as a failed hook.
    sim.advance(Duration::from_secs(60));
    assert_eq!(sim.failed_hooks().len(), 1);
}

#[test]
fn leftover_of_a_released_sdk_does_not_free_the_lock_of_another_session() {
    let mut sim = Sim::native::<Tested>();
    let [ann, bob, cid] = [(); 3].map(|()| sim.session(&[]));
    sim.by(ann).claim_without_entry().unwrap();
    assert_eq!(sim.by(bob).take(), Ok(true));
    // The end of Ann's session finds her leftover key, but must not remove Bob's lock.
    sim.expire(ann);
    assert_eq!(sim.by(cid).take(), Ok(false));
}

const STEPS: Jobs<u64> = Jobs::new("steps");

/// A chain of jobs, in which the failure of each makes the next one fail.
struct Chain;

#[module(name = "chain", collections(STEPS, SET), request = Job<u64>)]
impl Chain {
    #[command]
    fn submit_steps(cx: &mut Context<Self>, count: u64) -> Result<()> {
        for step in 1..=count {
            STEPS.submit(cx, Job { attempts_left: 1, ..Job::new("steps=1", step) })?;
        }
        Ok(())
    }

    /// Handles an error, and returns false for it.
    #[command]
    fn fail_step(cx: &mut Context<Self>, step: u64) -> Result<bool> {
        Ok(STEPS.fail(cx, step, "").is_ok())
    }

    /// Fails for the first step, but only after the hooks of all later ones have succeeded.
    #[job_failed(STEPS)]
    fn step_failed(cx: &mut Context<Self>, job: Job<u64>) -> Result<()> {
        let number = cx.random().next_u64();
        SET.insert(cx, &number.to_string())?;
        cx.send(cx.require_session()?, &job)?;
        if STEPS.get(cx, job.id + 1)?.is_some() {
            STEPS.fail(cx, job.id + 1, "")?;
        }
        if job.id == 1 { Err(Error::new(1, "too late")) } else { Ok(()) }
    }

    #[query]
    fn count_numbers(cx: &ReadContext) -> Result<usize> {
        Ok(SET.range::<String>(cx, ..).count())
    }
}

#[test]
fn nested_hooks_of_failed_jobs_take_effect_together_or_not_at_all() {
    let mut sim = Sim::native::<Chain>();
    let worker = sim.session(&[("steps", "1"), ("work-slots", "6")]);
    // The chain is longer than the library can nest isolated handlers.
    sim.submit_steps(6).unwrap();
    let before = sim.state();
    assert_eq!(sim.by(worker).fail_step(1), Ok(false));
    assert!(sim.state() == before);
    assert_eq!(sim.requests(worker).len(), 6);

    assert_eq!(sim.by(worker).fail_step(2), Ok(true));
    assert_eq!(sim.count_numbers(), Ok(5));
    let sent: Vec<u64> = sim.requests(worker)[6..].iter().map(|job| job.id).collect();
    assert_eq!(sent, [2, 3, 4, 5, 6]);
}

const ALARMS: Timers<String> = Timers::new("alarms");

struct Clock;

#[module(collections(SET))]
impl Clock {
    #[command]
    fn set_alarm(cx: &mut Context<Self>, key: String) -> Result<()> {
        ALARMS.set(cx, &key, cx.time());
        SET.insert(cx, &key).map(drop)
    }

    #[session_expired]
    fn set_long_alarm(cx: &mut Context<Self>) -> Result<()> {
        ALARMS.set(cx, &long(248), cx.time());
        Ok(())
    }

    #[timer(ALARMS)]
    fn ring(_: &mut Context<Self>, _key: String) -> Result<()> {
        Ok(())
    }
}

#[test]
fn timer_with_a_long_key_fails_its_command_with_both_sizes() {
    let mut sim = Sim::native::<Clock>();
    // The name takes 7 bytes, and the end of the string 2.
    let failure = sim.set_alarm(long(248)).unwrap_err();
    assert_eq!(failure.code(), Some(Error::KEY_TOO_LONG));
    assert!(failure.to_string().contains("257 bytes, at most 256"), "{failure}");
    assert!(sim.state().is_empty());
    sim.set_alarm(long(247)).unwrap();
}

#[test]
fn timer_with_a_long_key_fails_an_isolated_hook() {
    let mut sim = Sim::native::<Clock>();
    let session = sim.session(&[]);
    sim.expire(session);
    assert_eq!(sim.failed_hooks().len(), 1);
}
