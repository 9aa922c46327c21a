//! A module whose functions all try to leave something in memory for the next one.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, OnceLock};

use quorate_guest::Upgrade;
use quorate_guest::prelude::*;

static ATOMIC: AtomicU64 = AtomicU64::new(0);
/// Only the heap changes here, in a part that has nothing but zeros.
static HEAP: LazyLock<Mutex<Vec<u64>>> = LazyLock::new(|| Mutex::new(vec![0; 999]));
static FIRST: OnceLock<String> = OnceLock::new();
static FIRST_DECODED: OnceLock<u64> = OnceLock::new();
thread_local!(static LOCAL: Cell<u64> = const { Cell::new(0) });

quorate_guest::constants!(HEAP);

/// Changes each kind of static. Returns 0 unless it finds the changes of an earlier run.
fn leftovers() -> u64 {
    let on_heap = std::mem::replace(&mut HEAP.lock().unwrap()[998], 1);
    let was_set = FIRST.set("first".to_owned()).is_err();
    ATOMIC.fetch_add(1, Ordering::Relaxed) + LOCAL.replace(1) + on_heap + u64::from(was_set)
}

/// A number whose decoder remembers its first result.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(from = "u64")]
pub struct Cached(u64);

impl From<u64> for Cached {
    fn from(number: u64) -> Self {
        Self(*FIRST_DECODED.get_or_init(|| number))
    }
}

/// A single run of a handler.
#[derive(Row, JsonSchema)]
pub struct Run {
    handler: String,
    leftovers: u64,
    log_index: u64,
    draws: Vec<String>,
}

const RUNS: Map<u64, Run> = Map::new("runs");
const RUN_IDS: Sequence = Sequence::new("run-ids");
const VISITS: Outbox<u64> = Outbox::new("self/visit");
const JOBS: Jobs<u64> = Jobs::new("jobs");
const INDEXED: Table<u64, u64> = Table::new("indexed", &[&BY_LEFTOVERS]);
const BY_LEFTOVERS: Index<u64, u64, u64> = Index::new("by-leftovers", |_| Some(leftovers()));
const UPGRADED: Table<u64, String> = Table::new("upgraded", &[]).upgrades(&[&TO_LEFTOVERS]);
/// The new row is larger than the library's first buffer for a result.
const TO_LEFTOVERS: Upgrade<u64, String> = Upgrade::new(2, |_| format!("{:>5000}", leftovers()));

fn record(cx: &mut Context<Statics>, handler: String) -> Result<()> {
    let draws = vec![
        cx.random().next_u64().to_string(),
        cx.uuid_v7().to_string(),
        uuid::Uuid::new_v4().to_string(),
        rand::random::<u128>().to_string(),
    ];
    let run = Run { handler, leftovers: leftovers(), log_index: cx.log_index(), draws };
    let id = RUN_IDS.next(cx)?;
    RUNS.insert(cx, &id, &run)
}

pub struct Statics;

#[module(state_version = 2, collections(RUNS, RUN_IDS, JOBS, INDEXED, UPGRADED), request = Job<u64>)]
impl Statics {
    #[command]
    fn look(_cx: &mut Context<Self>) -> Result<u64> {
        Ok(leftovers())
    }

    #[command]
    fn hash_order(_cx: &mut Context<Self>) -> Result<Vec<u64>> {
        let squares: HashMap<u64, u64> = (0..100).map(|n| (n, n * n)).collect();
        Ok(squares.into_keys().collect())
    }

    /// Returns the runs since the last call.
    #[command]
    fn take_runs(cx: &mut Context<Self>) -> Result<Vec<Run>> {
        let runs = RUNS.iter(cx).collect::<Result<Vec<_>>>()?;
        runs.into_iter().map(|(id, run)| RUNS.remove(cx, &id).map(|_| run)).collect()
    }

    #[command]
    fn send(cx: &mut Context<Self>) -> Result<()> {
        (1..=4).try_for_each(|number| VISITS.send(cx, &number))
    }

    #[message(from = "self")]
    fn visit(cx: &mut Context<Self>, number: Cached) -> Result<()> {
        record(cx, format!("message {}", number.0))?;
        if number.0 % 2 == 1 { Err(Error::new(1, "odd")) } else { Ok(()) }
    }

    #[refused(VISITS)]
    fn refused(cx: &mut Context<Self>, number: u64, error: Error) -> Result<()> {
        record(cx, format!("refusal {number}: {}", error.message()))
    }

    #[command]
    fn submit(cx: &mut Context<Self>) -> Result<Vec<u64>> {
        let job = |number| Job { attempts_left: 1, ..Job::new("work=1", number) };
        (1..=3).map(|number| JOBS.submit(cx, job(number))).collect()
    }

    #[command]
    fn fail(cx: &mut Context<Self>, jobs: Vec<u64>) -> Result<()> {
        jobs.into_iter().try_for_each(|job| JOBS.fail(cx, job, "no luck"))
    }

    /// Seeds the generator of `rand` before the jobs fail, and uses it again afterwards.
    #[command]
    fn draw_and_fail(cx: &mut Context<Self>, jobs: Vec<u64>) -> Result<()> {
        record(cx, "before".to_owned())?;
        Self::fail(cx, jobs)?;
        record(cx, "after".to_owned())
    }

    #[job_failed(JOBS)]
    fn failed(cx: &mut Context<Self>, job: Job<u64>) -> Result<()> {
        record(cx, format!("job {}", job.payload))
    }

    #[session_expired]
    fn expired(cx: &mut Context<Self>) -> Result<()> {
        record(cx, "session".to_owned())
    }

    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        for id in 1..=3_u64 {
            INDEXED.insert(cx, &id, &id)?;
            // Store a row of version 1.
            cx.store_mut().put(&[b"upgraded\0", &id.to_be_bytes()[..]].concat(), b"7")?;
        }
        Ok(())
    }

    #[query]
    fn index_fields(cx: &ReadContext) -> Result<Vec<u64>> {
        BY_LEFTOVERS.range(cx, ..).map(|entry| entry.map(|(field, _)| field)).collect()
    }

    #[query]
    fn upgraded_rows(cx: &ReadContext) -> Result<Vec<u64>> {
        UPGRADED.iter(cx).map(|entry| Ok(entry?.1.trim().parse()?)).collect()
    }
}
