//! Today's `kv` and `work-queue` over the data that their released `.wasm` files wrote.

use std::time::Duration;

use quorate_guest::SessionId;
use quorate_sim::{Checks, PayloadKind, Sim};
use serde_json::{Value, json};

use crate::released_modules::read;

const OLD: &str = "tests/releases/0.1.0/modules";
const RECENT: &str = "tests/releases/0.1.1/modules";
const TODAY: &str = "modules/prebuilt";

/// A simulation with payloads in JSON, because their types differ between the releases.
struct Cluster {
    sim: Sim,
    module: &'static str,
    client: SessionId,
}

impl Cluster {
    fn start(directory: &str, module: &'static str) -> Self {
        let checks = Checks { twice: false, ..Checks::default() };
        let code = read(&format!("{directory}/{module}.wasm"));
        let mut sim = Sim::builder().checks(checks).code(&code).unwrap();
        // The modules of these releases cannot say how they read their data.
        sim.accept_change("unchecked-types");
        sim.accept_change("unchecked-data");
        Self { client: sim.session(&[]), sim, module }
    }

    /// The simulator also checks that the new module decodes all data, or that nothing has changed.
    fn deploy(&mut self, directory: &str, argument: &str) -> Result<(), String> {
        let code = read(&format!("{directory}/{}.wasm", self.module));
        self.sim.machine().upgrade(&code, argument.as_bytes()).map_err(|error| error.to_string())
    }

    fn encode(&mut self, kind: PayloadKind, json: &Value) -> Vec<u8> {
        self.sim.payload_from_json(kind, &json.to_string()).unwrap()
    }

    fn decode(&mut self, kind: PayloadKind, payload: &[u8]) -> Value {
        self.sim.payload_to_json(kind, payload).unwrap().parse().unwrap()
    }

    fn call(&mut self, session: SessionId, command: Value) -> Value {
        let command = self.encode(PayloadKind::Command, &command);
        let response = self.sim.call_bytes(session, &command).unwrap();
        self.decode(PayloadKind::Response, &response)
    }

    fn query(&mut self, query: Value) -> Value {
        let query = self.encode(PayloadKind::Query, &query);
        let answer = self.sim.query_bytes(&query).unwrap();
        self.decode(PayloadKind::Answer, &answer)
    }

    fn last_request(&mut self, session: SessionId) -> Value {
        let request = self.sim.requests_bytes(session).pop().unwrap();
        self.decode(PayloadKind::Request, &request.payload)
    }

    /// Returns the names of the collections that have keys.
    fn collections(&self) -> Vec<String> {
        let name = |key: Vec<u8>| String::from_utf8_lossy(&key).split('\0').take(1).collect();
        let mut names: Vec<String> = self.sim.state().into_keys().map(name).collect();
        names.dedup();
        names
    }

    /// Sets a key of `kv`, and returns whether the session was told.
    fn is_notified(&mut self, session: SessionId, key: &str) -> bool {
        let before = self.sim.requests_bytes(session).len();
        self.call(self.client, json!({"set": {"key": key, "value": "new"}}));
        self.sim.requests_bytes(session).len() > before
    }

    fn submit_old(&mut self, capability: &str, payload: &str, attempts: u32) {
        let job = json!({"capability": capability, "version": "v1", "payload": payload,
            "attempts": attempts, "lease-seconds": 30});
        self.call(self.client, json!({"submit": job}));
    }

    fn submit(&mut self, capability: &str) -> Value {
        let job = json!({"submit": {"capability": capability, "payload": "new"}});
        self.call(self.client, job)["submitted"]["job"].take()
    }

    fn job(&mut self, id: u64) -> Value {
        self.query(json!({"job": {"job": id}}))["job"].take()
    }
}

#[test]
fn kv_converts_the_watches_of_ed451dc_and_back() {
    let mut kv = Cluster::start(OLD, "kv");
    let (one, many) = (kv.sim.session(&[]), kv.sim.session(&[]));
    kv.call(one, json!({"set": {"key": "7", "value": "new"}}));
    kv.call(one, json!({"watch": {"key": "7"}}));
    // More watches than one step converts.
    for key in 0..300 {
        kv.call(many, json!({"watch": {"key": key.to_string()}}));
    }
    let old = kv.sim.state();

    kv.deploy(TODAY, "").unwrap();
    assert_eq!(kv.collections(), ["converted", "values", "watches"]);
    assert_eq!(kv.query(json!({"get": {"key": "7"}})), json!({"value": "new"}));
    assert!(kv.is_notified(one, "7") && kv.is_notified(many, "7"));
    for argument in ["", "typo"] {
        assert!(kv.deploy(OLD, argument).unwrap_err().contains("--argument ed451dc"));
    }
    kv.deploy(OLD, "ed451dc").unwrap();
    assert!(kv.sim.state() == old);

    kv.deploy(TODAY, "").unwrap();
    assert!(kv.is_notified(many, "299") && !kv.is_notified(one, "299"));
    kv.sim.expire(many);
    kv.sim.advance(Duration::from_secs(1));
    kv.deploy(RECENT, "386b63d").unwrap();
    assert!(kv.is_notified(one, "7"));
    kv.call(one, json!({"unwatch": {"key": "7"}}));
    assert_eq!(kv.collections(), ["values"]);
}

#[test]
fn kv_keeps_the_data_of_386b63d_in_both_directions() {
    let mut kv = Cluster::start(RECENT, "kv");
    let watcher = kv.sim.session(&[]);
    kv.call(watcher, json!({"watch": {"key": "a"}}));
    assert!(kv.is_notified(watcher, "a"));
    let data = kv.sim.state();
    for directory in [TODAY, RECENT, TODAY] {
        kv.deploy(directory, "").unwrap();
        assert_eq!(kv.sim.state(), data);
        assert!(kv.is_notified(watcher, "a"));
    }
}

#[test]
fn work_queue_converts_jobs_of_ed451dc_in_every_state() {
    let mut queue = Cluster::start(OLD, "work-queue");
    let silent = queue.sim.session(&[("slow", "v1")]);
    queue.submit_old("slow", "lost once", 3);
    queue.sim.advance(Duration::from_secs(31));
    let worker = queue.sim.session(&[("a", "v1"), ("work-slots", "2")]);
    let idle = queue.sim.session(&[("idle", "v1")]);
    for (id, attempts) in [(2, 3), (3, 3), (4, 1), (5, 3), (6, 3), (7, 3), (8, 3), (9, 3)] {
        queue.submit_old("a", &format!("job {id} \0ü"), attempts);
    }
    for job in ["3", "2"] {
        queue.call(worker, json!({"done": {"job": job, "attempt": 1, "result": job}}));
    }
    for job in ["4", "5"] {
        queue.call(worker, json!({"failed": {"job": job, "attempt": 1, "error": "no luck"}}));
    }
    queue.call(worker, json!({"cancel": {"job": "9"}}));

    queue.deploy(TODAY, "").unwrap();
    assert_eq!(queue.collections(), ["converted", "jobs", "results", "results-by-job"]);
    let totals = json!({"submitted": 9, "waiting": 2, "pausing": 1, "running": 2, "failed": 1,
        "finished": 2});
    assert_eq!(queue.query(json!("totals"))["totals"], totals);
    let jobs = queue.query(json!({"jobs": {}}))["jobs"].take();
    let fields = ["id", "capability", "payload", "state", "attempt", "attempts-left", "error"];
    let rows = jobs.as_array().unwrap().iter().map(|job| json!(fields.map(|name| &job[name])));
    let expected = json!([
        [1, "slow=v1", "lost once", "waiting", 1, 2, "its lease ran out"],
        [4, "a=v1", "", "failed", 1, 0, "no luck"],
        [5, "a=v1", "job 5 \0ü", "pausing", 1, 2, "no luck"],
        [6, "a=v1", "job 6 \0ü", "running", 1, 3, null],
        [7, "a=v1", "job 7 \0ü", "running", 1, 3, null],
        [8, "a=v1", "job 8 \0ü", "waiting", 0, 3, null],
    ]);
    assert_eq!(rows.collect::<Value>(), expected);
    assert_eq!(queue.query(json!({"failed": {}}))["jobs"][0]["id"], 4);
    assert_eq!(queue.job(9), "unknown");

    // Ids go on, and the workers keep their places.
    assert_eq!(queue.submit("idle=v1"), 10);
    assert_eq!(queue.last_request(idle)["id"], 10);
    assert_eq!(queue.submit("slow=v1"), 11);
    assert_eq!(queue.sim.requests_bytes(silent).len(), 1);
    queue.call(worker, json!({"done": {"job": 6, "result": "6"}}));
    assert_eq!(queue.last_request(worker)["id"], 8);
    for id in [2, 3, 6] {
        assert_eq!(
            queue.job(id)["done"],
            json!({"job": id, "attempt": 1, "result": id.to_string()})
        );
    }

    // The pause and the lease end. The old timer of job 7 does not end a renewed lease.
    queue.sim.advance(Duration::from_secs(20));
    assert_eq!(queue.job(5)["open"]["state"], "waiting");
    queue.call(worker, json!({"renew": {"job": 7}}));
    queue.sim.advance(Duration::from_secs(20));
    assert_eq!(queue.job(7)["open"]["error"], Value::Null);
    queue.sim.expire(worker);
    assert_eq!(queue.job(7)["open"]["state"], "waiting");
    assert_eq!(queue.sim.failed_hooks(), []);

    assert!(queue.deploy(OLD, "").unwrap_err().contains("restore a snapshot"));
    queue.deploy(RECENT, "386b63d").unwrap();
    assert_eq!(queue.job(1)["open"]["payload"], "lost once");
}

#[test]
fn work_queue_ends_a_lease_of_ed451dc() {
    let mut queue = Cluster::start(OLD, "work-queue");
    let worker = queue.sim.session(&[("a", "v1")]);
    queue.submit_old("a", "held", 2);
    queue.deploy(TODAY, "").unwrap();
    queue.sim.advance(Duration::from_secs(31));
    assert_eq!(queue.last_request(worker)["attempt"], 2);
}

#[test]
fn work_queue_converts_workers_of_ed451dc_without_any_job() {
    let mut queue = Cluster::start(OLD, "work-queue");
    let worker = queue.sim.session(&[("a", "v1")]);
    queue.deploy(TODAY, "").unwrap();
    assert_eq!(queue.submit("a=v1"), 1);
    assert_eq!(queue.last_request(worker)["id"], 1);
}

#[test]
fn work_queue_converts_many_and_large_jobs_in_steps() {
    let mut queue = Cluster::start(OLD, "work-queue");
    let worker = queue.sim.session(&[("a", "v1")]);
    // Larger than a new job may be.
    let large = "x".repeat(250 << 10);
    for job in 1..=6 {
        queue.submit_old("a", "", 1);
        let done = json!({"job": job.to_string(), "attempt": 1, "result": large});
        queue.call(worker, json!({"done": done}));
    }
    (7..=12).for_each(|_| queue.submit_old("b", &large, 1));
    (13..=300).for_each(|id| queue.submit_old("b", &id.to_string(), 1));
    queue.deploy(TODAY, "").unwrap();
    assert_eq!(queue.collections(), ["converted", "jobs", "results", "results-by-job"]);
    assert!((1..=6).all(|id| queue.job(id)["done"]["result"] == large));
    assert!((7..=12).all(|id| queue.job(id)["open"]["payload"] == large));
    for id in [13, 256, 300] {
        assert_eq!(queue.job(id)["open"]["payload"], id.to_string());
    }
    let next = queue.sim.session(&[("b", "v1")]);
    assert_eq!(queue.last_request(next)["id"], 7);
}

#[test]
fn work_queue_keeps_the_data_of_386b63d_in_both_directions() {
    let mut queue = Cluster::start(RECENT, "work-queue");
    let worker = queue.sim.session(&[("a", "v1")]);
    (0..3).for_each(|_| drop(queue.submit("a=v1")));
    queue.call(worker, json!({"done": {"job": 1, "result": "first"}}));
    let (data, timers) = (queue.sim.state(), queue.sim.machine().timers());
    let jobs = [1, 2, 3].map(|id| queue.job(id));
    for directory in [TODAY, RECENT, TODAY, RECENT, TODAY] {
        queue.deploy(directory, "").unwrap();
        assert_eq!([1, 2, 3].map(|id| queue.job(id)), jobs);
    }
    // A deployment starts the lease of the running job again, by a timer.
    queue.sim.advance(Duration::from_millis(1));
    assert_eq!(queue.sim.state(), data);
    let (before, after) = (timers.unwrap(), queue.sim.machine().timers().unwrap());
    assert_eq!((after.len(), &after[0].1), (1, &before[0].1));
    assert!(after[0].0 > before[0].0);
}

#[test]
fn work_queue_of_ed451dc_fails_over_later_jobs_instead_of_losing_them() {
    let mut queue = Cluster::start(OLD, "work-queue");
    // An empty queue can go back.
    queue.deploy(TODAY, "").unwrap();
    queue.deploy(OLD, "").unwrap();
    assert_eq!(queue.query(json!("totals"))["totals"]["submitted"], 0);

    queue.deploy(TODAY, "").unwrap();
    queue.submit("a=v1");
    let data = queue.sim.state();
    queue.deploy(OLD, "").unwrap();
    let failure = queue.sim.try_session(&[]).unwrap_err().to_string();
    assert!(failure.contains("quorate module rollback"), "{failure}");
    queue.deploy(TODAY, "").unwrap();
    assert_eq!(queue.sim.state(), data);
}

#[test]
fn work_queue_refuses_jobs_of_both_releases() {
    let mut queue = Cluster::start(OLD, "work-queue");
    queue.submit_old("a", "old", 1);
    // The module of 386b63d fails the check of the data, but is active, as in a cluster.
    queue.deploy(RECENT, "").unwrap_err();
    assert_eq!(queue.submit("a=v1"), 1);
    assert!(queue.deploy(TODAY, "").unwrap_err().contains("--mode reinstall"));
}
