//! The public items that commit 386b63d has besides those of `api_common.rs`.

#![allow(dead_code, deprecated, unused_imports, reason = "it only has to compile")]

use std::fmt::Debug;
use std::time::Duration;

use quorate_guest::prelude::{
    Collections, Index, Job, JobState, JobTotals, Jobs, JsonSchema, MigrationProgress, SessionMap,
    Table, Timers, Topics, schemars, *,
};
use quorate_guest::{Collection, Key, Range, TableIndex};

mod root {
    use quorate_guest::{
        Collections, Index, Job, JobState, JobTotals, Jobs, JsonSchema, MigrationProgress,
        SessionMap, Table, Timers, Topics,
    };
}

const ITEM: Item<u8> = Item::new("item");
const MAP: Map<u8, u8> = Map::new("map");
const SET: Set<u8> = Set::new("set");
const SEQUENCE: Sequence = Sequence::new("sequence");
const SESSIONS: Sessions = Sessions::new("sessions");
const TABLE: Table<u8, u16> = Table::<u8, u16, Json>::new("table", INDEXES);
const INDEXES: &[&dyn TableIndex<u8, u16>] = &[&INDEX, &UNIQUE];
const INDEX: Index<bool, u8, u16> = Index::new("index", |_: &u16| Some(true));
const UNIQUE: Index<u16, u8, u16> = Index::unique("unique", |value| Some(*value));
const LOCKS: SessionMap<u8, u16> = SessionMap::new("locks");
const TIMERS: Timers<()> = Timers::new("timers");
const TOPICS: Topics<u8> = Topics::new("topics");
const JOBS: Jobs<u8> = Jobs::new("jobs");

#[derive(Serialize, Deserialize, JsonSchema)]
struct Payload(SessionId, Timestamp, Uuid, JobState, JobTotals);

struct New;

impl Module for New {
    const STATE_VERSION: u32 = 1;
    const COLLECTIONS: Collections<Self> =
        &[&ITEM, &MAP, &SET, &SEQUENCE, &SESSIONS, &TABLE, &LOCKS, &TOPICS, &JOBS];
    type Codec = Json;
    type Command = Payload;
    type Response = Option<String>;
    type Query = ();
    type Answer = SessionId;
    type Request = Job<u8>;

    fn command(cx: &mut Context<Self>, _: Payload) -> Result<Option<String>> {
        Ok(cx.caller())
    }

    fn query(cx: &ReadContext, (): ()) -> Result<SessionId> {
        cx.require_session()
    }

    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        MAP.migrate_step(cx, step, 1_u32, |_: &mut Context<Self>, _: u8, _: u8| Ok(()))
    }

    fn migrate_down_step(
        cx: &mut Context<Self>,
        step: MigrationStep<'_>,
    ) -> Result<MigrationProgress> {
        Ok(match Self::migrate_step(cx, step)? {
            MigrationProgress::Done => MigrationProgress::Done,
            MigrationProgress::More(_) => MigrationProgress::More(vec![0_u8]),
        })
    }
}

export_module!(New, name: "new");

fn collections(cx: &mut Context<New>, id: SessionId, timer: &Timer<'_>, interval: Duration) {
    let _: &dyn Collection<New> = New::COLLECTIONS[0];
    let _: Result<()> = SEQUENCE.continue_after(cx, 1_u64);
    let _: Result<Option<u16>> = TABLE.get(cx, &1);
    let _: [Result<()>; 2] = [TABLE.insert(cx, &1, &2), TABLE.remove(cx, &1)];
    let _: Range<'_, u8, u16, Json> = TABLE.range(cx, 1_u8..);
    let _: Result<Option<u8>> = INDEX.find(cx, &true);
    let _: [Option<Result<u8>>; 3] =
        [INDEX.keys(cx, &true).next(), LOCKS.keys(cx, id).next(), TOPICS.topics(cx, id).next()];
    let _: Result<Option<(SessionId, u16)>> = LOCKS.get(cx, &1);
    let _: [Result<bool>; 2] = [LOCKS.insert(cx, id, &1, &2), LOCKS.remove(cx, id, &1)];
    let _: Option<Result<(u8, SessionId, u16)>> = LOCKS.iter(cx).next();
    TIMERS.set(cx, &(), timer.due);
    TIMERS.repeat(cx, &(), interval);
    TIMERS.cancel(cx, &());
    let _: Result<Option<()>> = TIMERS.fired(cx, timer);
    let _: [Result<bool>; 2] = [TOPICS.subscribe(cx, id, &1), TOPICS.unsubscribe(cx, id, &1)];
    let _: Result<()> = TOPICS.publish(cx, &1, &Job::new("a=b", 1));
    let _: Option<Result<SessionId>> = TOPICS.sessions(cx, &1).next();
    let _: [&dyn Debug; 7] = [&TABLE, &INDEX, &LOCKS, &TIMERS, &TOPICS, &JOBS, &SessionEnd::Other];
}

fn jobs(cx: &mut Context<New>, worker: Option<SessionId>, state: JobState, n: u64) {
    fn data<T: Clone + Debug + Eq + Serialize + for<'a> Deserialize<'a> + JsonSchema>(_: T) {}
    let (JobState::Waiting | JobState::Pausing | JobState::Running | JobState::Failed) = state;
    let job = Job {
        id: n,
        capability: String::new(),
        payload: 1,
        state,
        worker,
        attempt: 1_u32,
        attempts_left: 1_u32,
        lease_seconds: 1_u32,
        error: Some(String::new()),
    };
    let totals =
        JobTotals { submitted: n, waiting: n, pausing: n, running: n, failed: n, finished: n };
    data((job.clone(), state, totals, JobTotals::default()));
    let _: (Result<u64>, Result<JobTotals>) = (JOBS.submit(cx, job), JOBS.totals(cx));
    let _: [Result<Option<Job<u8>>>; 2] = [JOBS.get(cx, n), JOBS.cancel(cx, n)];
    let _: [Option<Result<Job<u8>>>; 2] =
        [JOBS.after(cx, n).next(), JOBS.failed_after(cx, n).next()];
    let _: Result<Job<u8>> = JOBS.finish(cx, n);
    let _: [Result<()>; 2] = [JOBS.fail(cx, n, "why"), JOBS.renew(cx, n)];
}

#[test]
fn error_codes_keep_their_numbers() {
    let codes =
        [Error::NO_SESSION, Error::NOT_UNIQUE, Error::NOT_ASSIGNED, Error::INVALID_CAPABILITY];
    assert!(codes.into_iter().eq(0xffff_0008..=0xffff_000b_u32));
}

#[test]
fn features_keep_their_names() {
    let manifest = include_str!("../../Cargo.toml");
    for feature in ["json-view", "postcard", "schema", "uuid"] {
        assert!(manifest.contains(&format!("\n{feature} = [")), "{feature}");
    }
}
