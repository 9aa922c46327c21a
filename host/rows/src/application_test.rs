//! Tests the catalog, rows, jobs and timers, over states that are written by hand as the *libraries*, the SDKs for
//! modules, write them.
//!
//! In a stored key, a zero byte ends the name of the collection, and `\0\x01` ends a string.

use std::sync::Arc;

use quorate_admin_api::{JobSelection, JobStage, RowSelection, TimerFilter, TimerSelection};
use quorate_core::codec::Record as _;
use quorate_core::keys::{self, TimerEvent};
use quorate_core::levels;
use quorate_core::memory::InMemoryState;
use quorate_core::records::{FeatureLevels, SessionProfile, Timer};
use quorate_layout::jobs::{Counters, FAILED, JOB, WAITING, WORKER};
use quorate_protocol::{CreationKey, SessionId};
use quorate_upgrade::declared::{Column, Declared, IndexOptions};
use serde_json::{Value, json};

use crate::application::state_key;
use crate::{Application, JobBacklog, KeyTypes, ReadError, RowReader};

const SECOND_US: u64 = 1_000_000;

/// A state and its declarations.
#[derive(Default)]
struct Fixture {
    state: InMemoryState,
    declared: Vec<Declared>,
}

fn names(types: &[&str]) -> Vec<String> {
    types.iter().map(|name| (*name).to_owned()).collect()
}

fn declared(name: &str, kind: &str, key: &[&str]) -> Declared {
    let key = Some(names(key));
    Declared { name: name.into(), kind: kind.into(), key, version: 1, ..Declared::default() }
}

impl Fixture {
    fn put(&mut self, name: &str, key_parts: &[&[u8]], value: &str) {
        self.state.0.insert(state_key(name, &key_parts.concat()), value.as_bytes().into());
    }

    /// Stores a timer twice, as `core` does: under its key, and under its due time.
    fn set_timer(&mut self, key: &[u8], timer: &Timer) {
        let event = TimerEvent::Module(key).name();
        self.state.0.insert(keys::timer(&event), timer.to_bytes().into());
        self.state.0.insert(keys::timer_by_due(timer.due_us, &event), Vec::new().into());
    }

    /// Also raises the core level, because timers and jobs cannot be read at the first one.
    fn application(mut self) -> Application {
        let newest = FeatureLevels { core: levels::NEWEST, engine: 1 };
        self.state.0.insert(keys::LEVELS.to_vec(), newest.to_bytes().into());
        Application { state: Arc::new(self.state), declared: Some(self.declared) }
    }
}

/// Returns a timer that has never failed. For a failing one, `first_due_us` is earlier than `due_us`.
fn timer_at(seconds: u64, payload: &[u8]) -> Timer {
    let due_us = seconds * SECOND_US;
    Timer { due_us, first_due_us: due_us, payload: payload.to_vec() }
}

/// Returns the table `visits` at version 2, with the index `by-name` and the index `by-room`, which is *staged*: it is
/// still being filled.
///
/// A stored row begins with its version, such as `v2 `. Row 1 has no such prefix, because it still has version 1. The
/// cents are 2^53 + 1, which a parser with floating-point numbers would round.
fn clinic() -> Fixture {
    let index = |name: &str, staged| Declared {
        index: Some(IndexOptions { table: "visits".into(), unique: false, staged }),
        ..declared(name, "index", &["string"])
    };
    let columns = vec![Column { names: names(&["cents"]), type_name: "u64".into() }];
    let visits = Declared { columns, version: 2, ..declared("visits", "map", &["u64"]) };
    let declared = vec![visits, index("by-name", false), index("by-room", true)];
    let mut fixture = Fixture { declared, ..Fixture::default() };
    for (id, name) in (1_u64..).zip(["bob", "anna", "ann", "cy", "ann"]) {
        let row = if id == 1 { r#"{"euros":1}"# } else { r#"v2 {"cents":9007199254740993}"# };
        fixture.put("visits", &[&id.to_be_bytes()], row);
        fixture.put("by-name", &[name.as_bytes(), b"\0\x01", &id.to_be_bytes()], "");
    }
    fixture
}

/// Selects rows of `visits`, with these parameters.
fn selection(parameters: Value) -> RowSelection {
    let selection: RowSelection = serde_json::from_value(parameters).unwrap();
    RowSelection { collection: "visits".into(), ..selection }
}

/// Reads all pages, one row at a time, and returns the keys.
fn keys_of(application: &Application, parameters: Value) -> Vec<String> {
    let mut selection = RowSelection { limit: Some(1), ..selection(parameters) };
    let mut keys = Vec::new();
    loop {
        let page = application.rows(&selection, &mut RowReader::default(), || false).unwrap();
        keys.extend(page.rows.into_iter().map(|row| row.key));
        let Some(next) = page.next else { return keys };
        selection.after = Some(next);
    }
}

#[test]
fn catalog_has_tables_and_leftovers_but_no_indexes_or_records_of_the_library() {
    let mut fixture = clinic();
    // A record of the library, data that nothing declares, and a collection without data whose key type is unknown.
    fixture.put("quorate.totals", &[b"x"], "{}");
    fixture.put("old", &[b"x"], "1");
    fixture.declared.push(declared("empty", "set", &["unknown"]));
    let catalog = fixture.application().catalog().unwrap();

    let names: Vec<_> = catalog.collections.iter().map(|found| found.name.as_str()).collect();
    assert_eq!(names, ["empty", "old", "visits"]);
    let catalog = json!(catalog);
    assert_eq!(catalog["described"], "fully");
    assert_eq!(catalog["collections"][0]["key"], Value::Null);
    assert_eq!(catalog["collections"][1]["kind"], "unknown");
    let visits = &catalog["collections"][2];
    assert_eq!(visits["keys"], 5);
    let index = json!({"name": "by-name", "field": ["string"], "unique": false, "staged": false});
    assert_eq!(visits["indexes"][0], index);
}

#[test]
fn rows_of_an_older_library_can_be_listed_but_not_searched() {
    let mut fixture = clinic();
    // The library of release 0.1.3 declares neither the types of keys nor the tables of indexes.
    for declared in &mut fixture.declared {
        declared.key = None;
        declared.index = None;
    }
    let partly = fixture.application();
    let undescribed = Application { declared: None, ..clinic().application() };
    assert_eq!(json!(partly.catalog().unwrap())["described"], "partly");
    assert_eq!(json!(undescribed.catalog().unwrap())["described"], "no");
    for application in [partly, undescribed] {
        // A plain list needs no types, but bounds and indexes do.
        assert_eq!(keys_of(&application, json!({})), ["1", "2", "3", "4", "5"]);
        for search in [json!({"eq": "1"}), json!({"index": "by-name"})] {
            assert!(matches!(
                application.rows(&selection(search), &mut RowReader::default(), || false),
                Err(ReadError::Invalid(_))
            ));
        }
    }
}

#[test]
fn rows_are_found_by_value_range_and_prefix_in_both_directions() {
    let application = clinic().application();
    // In the order of their names, the rows are ann (3 and 5), anna (2), bob (1) and cy (4).
    let cases: [(Value, &[&str]); 8] = [
        (json!({"index": "by-name"}), &["3", "5", "2", "1", "4"]),
        (json!({"index": "by-name", "eq": "ann"}), &["3", "5"]),
        (json!({"index": "by-name", "prefix": "ann"}), &["3", "5", "2"]),
        (json!({"index": "by-name", "from": "anna", "to": "bob"}), &["2", "1"]),
        (json!({"index": "by-name", "to": "ann"}), &["3", "5"]),
        (json!({"index": "by-name", "from": "z", "to": "a"}), &[]),
        (json!({"from": "4"}), &["4", "5"]),
        (json!({"eq": "2"}), &["2"]),
    ];
    for (mut parameters, expected) in cases {
        assert_eq!(keys_of(&application, parameters.clone()), expected, "{parameters}");
        parameters["descending"] = true.into();
        let mut reversed = keys_of(&application, parameters.clone());
        reversed.reverse();
        assert_eq!(reversed, expected, "{parameters}");
    }
}

#[test]
fn cells_keep_their_digits_and_an_old_row_keeps_its_fields() {
    let page = json!(
        clinic()
            .application()
            .rows(&selection(json!({})), &mut RowReader::default(), || false)
            .unwrap()
    );
    assert_eq!(page["rows"][0]["version"], 1);
    assert_eq!(page["rows"][0]["cells"], json!({"euros": {"text": "1", "cut": false}}));
    assert_eq!(page["rows"][1]["version"], 2);
    assert_eq!(page["rows"][1]["cells"]["cents"]["text"], "9007199254740993");
}

#[test]
fn wrong_selection_is_refused_with_its_cause() {
    let application = clinic().application();
    for (parameters, cause) in [
        (json!({"index": "by-room"}), "is staged"),
        (
            json!({"index": "visits"}),
            "visits has no index visits; the indexes are: by-name, by-room",
        ),
        (json!({"eq": "-1"}), "expected an unsigned integer of 64 bits"),
        (json!({"prefix": "x"}), "expected an unsigned integer of 64 bits"),
        (json!({"count": true}), "only /v1/data/search counts"),
        (json!({"eq": "1", "to": "2"}), "choose one of"),
        (json!({"after": "x"}), "the next of a page"),
        (json!({"limit": 0}), "limit must be"),
    ] {
        let Err(ReadError::Invalid(text)) =
            application.rows(&selection(parameters), &mut RowReader::default(), || false)
        else {
            panic!("not refused: {cause}")
        };
        assert!(text.contains(cause), "{text}");
    }
}

#[test]
fn each_type_of_key_has_the_encoding_of_the_libraries() {
    // Signed numbers have their sign bit flipped, so that their bytes sort in order. In strings and bytes, a zero byte
    // becomes `00ff`. A date counts days from 0001-01-01, which is day 1, so 1970-01-01 is day 719,163 (0xaf93b).
    for (type_name, text, encoded) in [
        ("u8", "255", "ff"),
        ("u128", "340282366920938463463374607431768211455", "ffffffffffffffffffffffffffffffff"),
        ("i16", "-1", "7fff"),
        ("i128", "-170141183460469231731687303715884105728", "00000000000000000000000000000000"),
        ("bool", "true", "01"),
        ("string", "\"a,\0", "22612c00ff0001"),
        ("bytes", "0x0001", "00ff010001"),
        ("array-2", "0x0001", "0001"),
        ("uuid", "0b1c2d3e-4f50-4162-8374-8596a7b8c9da", "0b1c2d3e4f50416283748596a7b8c9da"),
        ("timestamp", "1970-01-01T00:00:00.000001Z", "0000000000000001"),
        ("timestamp", "18446744073709551615", "ffffffffffffffff"),
        ("date", "1970-01-01", "800af93b"),
        ("date-time", "1969-12-31T23:59:59Z", "7fffffffffffffff00000000"),
    ] {
        let types = KeyTypes::new(&names(&[type_name])).unwrap();
        let encoded = hex::decode(encoded).unwrap();
        assert_eq!(types.encode(text).unwrap(), encoded, "{text}");
        assert_eq!(types.decode_whole(&encoded).unwrap(), [text]);
    }
}

#[test]
fn tuple_takes_its_first_parts_and_refuses_what_does_not_fit() {
    let types = KeyTypes::new(&names(&["string", "i8"])).unwrap();
    // The last zero byte is the encoding of -128, the smallest `i8`.
    assert_eq!(types.encode(r#""a,b", -128"#).unwrap(), b"a,b\0\x01\0");
    assert_eq!(types.encode("a").unwrap(), b"a\0\x01");
    assert_eq!(types.span_of_prefix(b"", "a").unwrap().start, b"a");
    for wrong in ["a,128", "a,-129", "a,1,2", "\"a"] {
        assert!(types.encode(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn catalog_says_which_jobs_can_be_retried() {
    for (is_editable, forbids_retries, expected) in
        [(true, false, true), (true, true, false), (false, false, false)]
    {
        let mails = declared("mails", "jobs", &["u64"]);
        let mut fixture = Fixture::default();
        fixture.declared.push(Declared { is_editable, forbids_retries, ..mails });
        let catalog = fixture.application().catalog().unwrap();
        assert_eq!(catalog.collections[0].retryable, expected);
    }
}

#[test]
fn jobs_are_listed_by_their_state() {
    let mut fixture = Fixture::default();
    fixture.declared.push(declared("mails", "jobs", &["u64"]));
    for (id, state) in (1_u64..).zip(["failed", "failed", "waiting", "running", "pausing"]) {
        let job = format!(
            r#"{{"capability":"c","payload":9007199254740993,"state":"{state}","attempt":1,"attempts-left":0,"error":"no"}}"#
        );
        let id = id.to_be_bytes();
        fixture.put("mails", &[&[JOB], &id], &job);
        match state {
            "failed" => fixture.put("mails", &[&[FAILED], &id], ""),
            // The index of waiting jobs has the kind 1. Its key has the capability `c` that a worker needs, and the id.
            "waiting" => fixture.put("mails", &[b"\x01c\0\x01", &id], ""),
            // A running job has a timer for its lease, and a pausing one for its next attempt.
            _ => fixture.set_timer(&[&b"mails\0"[..], &id].concat(), &timer_at(9, b"")),
        }
    }
    // Running jobs are found through the record of their worker.
    let worker_session = [7; 16];
    fixture.put("mails", &[&[WORKER], &worker_session], r#"{"jobs":[4]}"#);
    let application = fixture.application();

    let jobs = |state| {
        let collection = "mails".to_owned();
        let selection = JobSelection { collection, state, after: None, limit: None, stale: false };
        application.jobs(&selection).unwrap().jobs
    };
    let ids = |state| jobs(state).iter().map(|job| job.id).collect::<Vec<_>>();
    // Failed jobs come with the newest first.
    assert_eq!(ids(JobStage::Failed), [2, 1]);
    assert_eq!(ids(JobStage::Waiting), [3]);
    assert_eq!(ids(JobStage::Running), [4]);
    assert_eq!(ids(JobStage::Pausing), [5]);
    let pausing = jobs(JobStage::Pausing).remove(0);
    assert_eq!(pausing.due.as_deref(), Some("1970-01-01T00:00:09.000Z"));
    assert_eq!(pausing.error.as_deref(), Some("no"));
    assert_eq!(pausing.payload.text, "9007199254740993");
}

#[test]
fn session_counts_as_a_worker_only_with_a_job_or_the_name_of_the_jobs() {
    for (capability, value, jobs, workers, possible_workers) in [
        ("work-on", "mails", "[]", 1, 0),
        ("send", "v1", "[4]", 1, 0),
        ("role", "billing", "[]", 0, 1),
        ("work-on", "payouts", "[]", 0, 0),
        ("quorate.client", "shop", "[]", 0, 0),
    ] {
        let mut fixture = Fixture::default();
        let session = SessionId([7; 16]);
        let profile = SessionProfile {
            created_us: 0,
            timeout_ms: 1000,
            creation_key: CreationKey([0; 16]),
            secret_hash: [0; 32],
            capabilities: [(capability.to_owned(), value.to_owned())].into(),
        };
        fixture.state.0.insert(keys::profile(session), profile.to_bytes().into());
        fixture.put("mails", &[&[WORKER], &session.0], &format!(r#"{{"jobs":{jobs}}}"#));
        let counts = fixture.application().job_counts("mails").unwrap();
        assert_eq!(counts.workers, workers, "{capability}={value}");
        assert_eq!(counts.possible_workers, possible_workers, "{capability}={value}");
    }
}

#[test]
fn oldest_open_job_is_found_among_all_capabilities_and_timers() {
    let oldest = |fixture: &mut Fixture, waiting, running| {
        let counters =
            Counters { submitted: 9000, waiting, running, failed: 1, ..Counters::default() };
        fixture.state.0.insert(state_key("mails", &[]), counters.encode().into());
        JobBacklog::read(&fixture.state, "mails").unwrap().oldest_open_id
    };
    let add_waiting = |fixture: &mut Fixture, capability: &str, id: u64| {
        fixture.put(
            "mails",
            &[&[WAITING], capability.as_bytes(), b"\0\x01", &id.to_be_bytes()],
            "",
        );
    };
    let mut fixture = Fixture::default();
    fixture.put("mails", &[&[FAILED], &1_u64.to_be_bytes()], "");
    assert_eq!(oldest(&mut fixture, 0, 0), None);

    // The search skips the later jobs of a capability, which here are more than it may read.
    (10..5000).for_each(|id| add_waiting(&mut fixture, "a=1", id));
    add_waiting(&mut fixture, "a=12", 7);
    assert_eq!(oldest(&mut fixture, 4991, 0), Some(7));
    fixture.set_timer(&[&b"mails\0"[..], &4_u64.to_be_bytes()].concat(), &timer_at(9, b""));
    assert_eq!(oldest(&mut fixture, 4991, 1), Some(4));

    // With too many capabilities, the oldest job may be any.
    (5000..7000).for_each(|id| add_waiting(&mut fixture, &format!("b={id}"), id));
    assert_eq!(oldest(&mut fixture, 6991, 1), Some(0));
}

/// Returns a page of timers as JSON. The reason for each failure is "no stock".
fn timers(application: &Application, show: TimerFilter, after: Option<&str>) -> Value {
    let after = after.map(str::to_owned);
    let selection = TimerSelection { show, after, limit: None, stale: false };
    json!(application.timers(&selection, |_| Some("no stock".to_owned())).unwrap())
}

#[test]
fn timers_schedules_and_failures_are_told_apart() {
    let declared = vec![declared("holds", "timers", &["u8"]), declared("mails", "jobs", &["u64"])];
    let mut fixture = Fixture { declared, ..Fixture::default() };
    // A repeating timer with its interval, the timer of a job, a schedule, and failing background work of the library.
    // The key of a schedule ends with its due time in minutes since 1970, and its payload is the cron expression.
    fixture.set_timer(b"holds\0\x07", &timer_at(1, &SECOND_US.to_be_bytes()));
    fixture.set_timer(b"mails\0\0\0\0\0\0\0\0\x01", &timer_at(2, b""));
    fixture.set_timer(b"quorate:schedule nightly 3", &timer_at(180, b"3 0 * * *"));
    fixture.set_timer(b"\0background\0visits", &Timer { first_due_us: 0, ..timer_at(60, b"") });
    let application = fixture.application();

    let waiting = json!({"kind": "timer", "name": "holds", "key": "7",
        "due": "1970-01-01T00:00:01.000Z", "every-ms": 1000});
    assert_eq!(timers(&application, TimerFilter::Waiting, None), json!({"timers": [waiting]}));
    let schedule = json!({"kind": "schedule", "name": "nightly", "key": "",
        "due": "1970-01-01T00:03:00.000Z", "expression": "3 0 * * *"});
    assert_eq!(timers(&application, TimerFilter::Schedules, None), json!({"timers": [schedule]}));
    let failing = json!({"kind": "library", "name": "background", "key": "visits", "error": "no stock",
        "due": "1970-01-01T00:01:00.000Z", "failing-since": "1970-01-01T00:00:00.000Z"});
    assert_eq!(timers(&application, TimerFilter::Failing, None), json!({"timers": [failing]}));
}

#[test]
fn timer_is_shown_by_its_name_and_its_declared_key() {
    let declared = vec![declared("holds", "timers", &["string", "u8"])];
    let application = Fixture { declared, ..Fixture::default() }.application();
    assert_eq!(application.show_timer(b"holds\0ann\0\x01\xc8"), "holds ann, 200");
    assert_eq!(application.show_timer(b"quorate:schedule nightly 3"), "nightly");
    assert_eq!(application.show_timer(b"tick"), "tick");
}

#[test]
fn search_among_many_timers_ends_early_and_can_be_continued() {
    let mut fixture = Fixture::default();
    // One page looks at no more than 10,000 timers. The only failing timer is due last, so the first page is empty.
    for number in 0..10_001 {
        fixture.set_timer(format!("plain {number}").as_bytes(), &timer_at(1, b""));
    }
    fixture.set_timer(b"late", &Timer { first_due_us: 0, ..timer_at(2, b"") });
    let application = fixture.application();

    let first = timers(&application, TimerFilter::Failing, None);
    assert_eq!(first["timers"], json!([]));
    let second = timers(&application, TimerFilter::Failing, Some(first["next"].as_str().unwrap()));
    assert_eq!(second["timers"][0]["key"], "late");
}

#[test]
fn timers_of_the_first_level_are_not_misread() {
    // A state that stores no levels has the first one, whose timers have another format.
    let application = Application { state: Arc::new(InMemoryState::default()), declared: None };
    let selection =
        TimerSelection { show: TimerFilter::Waiting, after: None, limit: None, stale: false };
    assert_eq!(application.timers(&selection, |_| None).unwrap_err(), ReadError::FirstLevel);
}
