//! The bytes that the SDK stores, sends and exports are those of commit 386b63d.
//!
//! `layout.txt` holds those bytes. A module that is only built again keeps its state version, so no
//! migration runs, and any other byte here makes its data unreadable.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use quorate_guest::native::{self, Entry, Export, ExportedModule, Host, KeyRange, Parts};
use quorate_guest::prelude::*;
use quorate_guest::{Key, Order};
use serde_json::{Value, json};

const ITEM: Item<String> = Item::new("item");
const MAP: Map<(String, i16), Record> = Map::new("map");
const PACKED: Map<u8, Record, Postcard> = Map::new("packed");
const RAW: Map<u8, Vec<u8>, Raw> = Map::new("raw");
const SET: Set<String> = Set::new("set");
const TABLE: Table<u32, (String, u8)> = Table::new("table", &[&BY_NAME, &BY_SIZE]);
const BY_NAME: Index<String, u32, (String, u8)> = Index::unique("name", |row| Some(row.0.clone()));
const BY_SIZE: Index<u8, u32, (String, u8)> = Index::new("size", |row| Some(row.1));
const SEQUENCE: Sequence = Sequence::new("sequence");
const SESSIONS: Sessions = Sessions::new("sessions");
const LOCKS: SessionMap<u16, String> = SessionMap::new("locks");
const TOPICS: Topics<String> = Topics::new("topics");
const TIMERS: Timers<(u8, String)> = Timers::new("timers");
const JOBS: Jobs<String> = Jobs::new("jobs");

const SESSION: SessionId = SessionId::from_bytes(*b"\x01\x23session\xab\xcd\xef\0\0id");

/// A value with every type of the SDK that has an encoding.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Record {
    session: SessionId,
    time: Timestamp,
    uuid: Uuid,
    rest: (i32, Option<String>, Vec<u8>),
}

fn record() -> Record {
    let rest = (-300, Some("ü\0\"".to_owned()), vec![0, 255]);
    let uuid = Uuid::from_bytes(*b"0123456789abcdef");
    Record { session: SESSION, time: Timestamp::from_micros(1 << 50), uuid, rest }
}

struct Layout;

impl Module for Layout {
    const STATE_VERSION: u32 = 12;
    const MIGRATES_FROM: &'static [u32] = &[1, 11];
    const MIGRATES_DOWN_TO: &'static [u32] = &[11];
    const COLLECTIONS: Collections<Self> =
        &[&ITEM, &MAP, &PACKED, &SET, &TABLE, &SEQUENCE, &SESSIONS, &LOCKS, &TOPICS, &JOBS];
    type Codec = Json;
    type Command = (String, u64);
    type Response = Value;
    type Query = ();
    type Answer = Value;
    type Request = Job<String>;

    fn command(cx: &mut Context<Self>, (name, number): (String, u64)) -> Result<Value> {
        let session = cx.require_session()?;
        match name.as_str() {
            "write" => write(cx, session)?,
            "random" => {
                let mut bytes = [0; 11];
                cx.random().fill(&mut bytes);
                let (any, below) = (cx.random().next_u64(), cx.random().below(number));
                return Ok(json!([bytes, any, below, cx.random().uuid(), cx.uuid_v7()]));
            }
            "submit" => {
                let job = Job { attempts_left: number as u32, ..Job::new("do=v1", "it".into()) };
                JOBS.submit(cx, job)?;
            }
            "finish" => drop(JOBS.finish(cx, number)?),
            "fail" => JOBS.fail(cx, number, "no luck")?,
            "renew" => JOBS.renew(cx, number)?,
            "cancel" => drop(JOBS.cancel(cx, number)?),
            "duplicate" => TABLE.insert(cx, &9, &("a".to_owned(), 0))?,
            "lock" => (0..number as u16)
                .try_for_each(|key| LOCKS.insert(cx, session, &key, &String::new()).map(drop))?,
            "close" => cx.close_session(session),
            _ => return Err(Error::new(0x0102_0304, "refused ü")),
        }
        Ok(Value::Null)
    }

    /// Reads all collections.
    fn query(cx: &ReadContext, (): ()) -> Result<Value> {
        fn all<T: Serialize>(entries: impl Iterator<Item = Result<T>>) -> Result<Value> {
            Ok(json!(entries.collect::<Result<Vec<T>>>()?))
        }
        Ok(json!([
            [json!(ITEM.get(cx)?), json!(SEQUENCE.last(cx)?), json!(JOBS.totals(cx)?)],
            [all(MAP.prefix(cx, "a"))?, all(PACKED.range::<u8>(cx, ..))?],
            [all(RAW.range::<u8>(cx, ..))?, all(SET.range::<String>(cx, ..))?],
            [all(TABLE.range::<u32>(cx, ..))?, all(BY_SIZE.keys(cx, &7))?],
            [json!(BY_NAME.find(cx, &"b".to_owned())?), json!(SESSIONS.capabilities(cx, SESSION)?)],
            [all(SESSIONS.with(cx, "do"))?, all(LOCKS.iter(cx))?, all(LOCKS.keys(cx, SESSION))?],
            [all(TOPICS.topics(cx, SESSION))?, all(TOPICS.sessions(cx, &"news".to_owned()))?],
            [all(JOBS.after(cx, 0))?, all(JOBS.failed_after(cx, 0))?],
        ]))
    }

    fn timer(cx: &mut Context<Self>, timer: Timer<'_>) -> Result<()> {
        let key = TIMERS.fired(cx, &timer)?;
        ITEM.set(cx, &json!(key).to_string())
    }

    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        RAW.migrate_step(cx, step, 1, |cx, key, _| RAW.insert(cx, &key, &vec![key]))
    }

    fn migrate_down_step(
        cx: &mut Context<Self>,
        step: MigrationStep<'_>,
    ) -> Result<MigrationProgress> {
        let piece = RAW.migrate_values::<_, Vec<u8>, Raw>(cx, step.cursor, 1, |_, _| Ok(vec![]))?;
        Ok(piece.next.map_or(MigrationProgress::Done, MigrationProgress::More))
    }
}

export_module!(Layout, name: "layout");

fn write(cx: &mut Context<Layout>, session: SessionId) -> Result<()> {
    ITEM.set(cx, &"text".to_owned())?;
    MAP.insert(cx, &("a".to_owned(), -2), &record())?;
    PACKED.insert(cx, &1, &record())?;
    RAW.insert(cx, &1, &vec![0, 255])?;
    RAW.insert(cx, &2, &vec![])?;
    SET.insert(cx, "member")?;
    TABLE.insert(cx, &1, &("a".to_owned(), 7))?;
    TABLE.insert(cx, &2, &("b".to_owned(), 7))?;
    SEQUENCE.continue_after(cx, 41)?;
    SEQUENCE.next(cx)?;
    LOCKS.insert(cx, session, &5, &"mine".to_owned())?;
    TOPICS.subscribe(cx, session, &"news".to_owned())?;
    TOPICS.publish(cx, &"news".to_owned(), &Job::new("a=b", String::new()))?;
    TIMERS.set(cx, &(1, "once".to_owned()), Timestamp::from_micros(1 << 51));
    TIMERS.repeat(cx, &(2, "again".to_owned()), Duration::from_secs(3));
    TIMERS.cancel(cx, &(3, "never".to_owned()));
    Ok(())
}

/// A host that writes down what crosses the module ABI. The simulator would hide these bytes.
#[derive(Default)]
struct Transcript {
    store: RefCell<BTreeMap<Vec<u8>, Vec<u8>>>,
    effects: RefCell<Vec<Vec<u8>>>,
    lines: Vec<String>,
    calls: u64,
}

impl Host for Transcript {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.store.borrow().get(key).cloned()
    }

    fn put(&self, key: &[u8], value: &[u8]) {
        self.store.borrow_mut().insert(key.to_vec(), value.to_vec());
    }

    fn delete(&self, key: &[u8]) {
        self.store.borrow_mut().remove(key);
    }

    fn delete_range(&self, range: KeyRange<'_>, limit: u32) -> u32 {
        let entries = self.scan(range, Order::Ascending, Parts::Keys, limit, 0);
        entries.iter().for_each(|(key, _)| self.delete(key));
        entries.len() as u32
    }

    fn scan(&self, range: KeyRange<'_>, _: Order, _: Parts, limit: u32, _: usize) -> Vec<Entry> {
        let store = self.store.borrow();
        let entries = store.range(range.start.to_vec()..).take(limit as usize);
        let entries = entries.filter(|(key, _)| range.end.is_empty() || &key[..] < range.end);
        entries.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    fn session_client(&self, _: SessionId) -> Option<String> {
        None
    }

    fn emit(&self, effect: &[u8]) {
        self.effects.borrow_mut().push(effect.to_vec());
    }

    fn log(&self, _: Level, _: &str) {}
}

/// Shows bytes as text, without loss.
fn shown(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string().replace("\\\"", "\"")
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}

impl Transcript {
    fn key<K: Key + PartialEq + Debug>(&mut self, key: K) {
        let mut bytes = Vec::new();
        key.encode(&mut bytes);
        assert_eq!(K::decode(&mut &bytes[..]).as_ref(), Some(&key));
        self.lines.push(format!("key {key:?} = {}", shown(&bytes)));
    }

    fn value<C: Codec<T> + CodecName, T: PartialEq + Debug>(&mut self, value: T) {
        let bytes = C::encode(&value).unwrap();
        assert_eq!(C::decode(&bytes), Ok(value));
        self.lines.push(format!("{} {}", C::NAME, shown(&bytes)));
    }

    /// Calls the module with an input of docs/module-abi.md, and returns the outcome.
    fn call(&mut self, export: Export, tag: u8, fields: &[u8]) -> Vec<u8> {
        self.calls += 1;
        let time = (1_735_689_600 + self.calls) * 1_000_000;
        let input = [
            &time.to_le_bytes()[..],
            &self.calls.to_le_bytes(),
            &[0; 4],
            b"a seed, 16 bytes",
            &SESSION.to_bytes(),
            &[1, tag],
            &[0; 8],
            fields,
        ];
        let before = self.store.borrow().clone();
        let mut outcome = native::call::<Layout>(self, export, &input.concat()).unwrap();
        if let [1, _, _, 0xff, 0xff, ..] = outcome[..] {
            // The texts of the SDK's errors may change, but not their codes.
            outcome.truncate(5);
        }
        self.lines.push(format!("{export:?} {tag} {} -> {}", shown(fields), shown(&outcome)));
        let store = self.store.borrow();
        let deleted = before.keys().filter(|key| !store.contains_key(*key));
        let written = store.iter().filter(|(key, value)| before.get(*key) != Some(value));
        let deleted = deleted.map(|key| format!("  delete {}", shown(key)));
        let written = written.map(|(key, value)| format!("  put {} ={}", shown(key), shown(value)));
        // Only the test of a session with many locks has more changes.
        self.lines.extend(deleted.chain(written).take(20));
        let effects = self.effects.take();
        self.lines.extend(effects.iter().map(|effect| format!("  emit {}", shown(effect))));
        outcome
    }

    fn command(&mut self, name: &str, number: u64) {
        self.call(Export::Apply, 1, json!([name, number]).to_string().as_bytes());
    }

    fn fire(&mut self, key: &[u8], payload: &[u8]) {
        let due = 1_735_689_600_000_000_u64.to_le_bytes();
        self.call(Export::Apply, 5, &[&due[..], &with_length(key), payload].concat());
    }

    fn migrate(&mut self, export: Export) {
        let versions = [11, 0, 0, 0, 12, 0, 0, 0];
        let mut outcome = self.call(export, 8, &versions);
        while let [2, cursor @ ..] = &outcome[..] {
            let fields = [&versions[..], &[1, 0, 0, 0], &with_length(cursor)].concat();
            outcome = self.call(export, 9, &fields);
        }
    }

    fn keys_and_values(&mut self) {
        macro_rules! keys { ($($key:expr),*) => { $(self.key($key);)* } }
        keys!(1_u8, 0x102_u16, 0x102_u32, 0x102_u64, 0x102_u128, false, true, ());
        keys!(-2_i8, -2_i16, -2_i32, -2_i64, -2_i128, 2_i8, 2_i16, 2_i32, 2_i64, 2_i128);
        keys!([0_u8, 1, 255], vec![0_u8, 1, 255], String::new(), "a\0ü".to_owned());
        keys!(SESSION, record().time, record().uuid, (1_u8, "a".to_owned()), (true, 2_u8, -3_i8));
        self.value::<Json, _>(record());
        self.value::<Postcard, _>(record());
        self.value::<Postcard, _>(Job { worker: Some(SESSION), ..Job::new("a=b", 7_u8) });
        let states = [JobState::Waiting, JobState::Pausing, JobState::Running, JobState::Failed];
        self.value::<Postcard, _>(states);
        let (submitted, waiting, pausing, running, failed, finished) = (1, 2, 3, 4, 5, 6);
        self.value::<Postcard, _>(JobTotals {
            submitted,
            waiting,
            pausing,
            running,
            failed,
            finished,
        });
        self.value::<Raw, _>("ü\0".to_owned());
        self.value::<Raw, _>(vec![0, 255]);
        self.value::<Raw, _>(());
    }

    fn operations(&mut self) {
        let texts = ["do", "v1", "work-slots", "2"].map(|text| with_length(text.as_bytes()));
        let capabilities = [&[2, 0, 0, 0], &texts.concat()[..]].concat();
        self.call(Export::Apply, 2, &capabilities);
        for (name, number) in [("write", 0), ("random", 1000), ("duplicate", 0), ("error", 0)] {
            self.command(name, number);
        }
        self.call(Export::Apply, 1, b"no JSON");
        self.fire(b"timers\0\x02again\0\x01", &3_000_000_u64.to_be_bytes());
        for attempts in [1, 5, 5, 5, 5, 5, 5] {
            self.command("submit", attempts);
        }
        for (name, job) in [("fail", 1), ("fail", 2), ("renew", 3), ("finish", 3), ("cancel", 7)] {
            self.command(name, job);
        }
        // Job 1 has failed, 2 pauses, 4 and 5 run, and 6 waits.
        self.call(Export::Query, 7, b"null");
        self.call(Export::CheckData, 10, b"");
        for job in [2_u64, 4] {
            self.fire(&[b"jobs\0", &job.to_be_bytes()[..]].concat(), b"");
        }
        self.migrate(Export::Migrate);
        self.migrate(Export::MigrateDown);
        self.command("lock", 1001);
        self.command("close", 0);
        self.call(Export::Apply, 3, &[&[3], &capabilities[..]].concat());
        self.fire(&[b"\0session-end\0", &SESSION.to_bytes()[..]].concat(), b"");
        self.call(Export::Query, 7, b"null");
    }
}

#[test]
fn sdk_writes_and_reads_the_released_bytes() {
    let mut transcript = Transcript::default();
    let manifest = shown(Layout::MANIFEST).replace(env!("CARGO_PKG_VERSION"), "VERSION");
    transcript.lines.push(manifest);
    transcript.keys_and_values();
    transcript.operations();
    let released: Vec<&str> = include_str!("layout.txt").lines().map(str::trim_end).collect();
    for (number, (line, released)) in (1..).zip(transcript.lines.iter().zip(&released)) {
        assert_eq!(line.trim_end(), *released, "line {number} of layout.txt");
    }
    assert_eq!(transcript.lines.len(), released.len());
}
