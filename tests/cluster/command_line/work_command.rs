//! Tests `quorate work`, which takes jobs from the module `work-queue` and runs a shell command for each.
//!
//! Most tests use three nodes, and the command [`GATED`], which lets the test decide when a job finishes.
//! The last argument of `submit` is the job's *lease*: the seconds that a worker has for it, unless it renews them.

use std::fs::{self, File};
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use quorate_client::{Client, CurveTransport};
use quorate_tests::{Cluster, Process, Settings, wait_for, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::client;
use crate::work_queue::{call, job, start, submit, totals};

/// A worker gets only the jobs that need its *capability*. The jobs of `submit` need this one.
const CAPABILITY: [&str; 2] = ["--capability", "data-processor=v1.0"];

/// A command that creates a file in `started`, waits for the file `go`, and returns its input in
/// capitals. It also ends when the test deletes its directory.
const GATED: &str = "touch started/$QUORATE_JOB.$QUORATE_ATTEMPT; \
                     while [ -d started ] && [ ! -e go ]; do sleep 0.05; done; tr a-z A-Z";

/// The exit codes after SIGINT and SIGTERM: 128 plus the number of the signal.
const INTERRUPTED: i32 = 130;
const TERMINATED: i32 = 143;

/// Starts a worker with its output in `folder/NAME.out` and `folder/NAME.err`.
fn start_worker(cluster: &Cluster, folder: &Path, name: &str, arguments: &[&str]) -> Process {
    let mut work = cluster.quorate_command(&[&["work"], &CAPABILITY[..], arguments].concat());
    let output = |end| File::create(folder.join(format!("{name}.{end}"))).unwrap();
    work.current_dir(folder).stdin(Stdio::null());
    Process::spawn(work.stdout(output("out")).stderr(output("err")))
}

/// Waits until a worker has ended.
async fn ended(worker: &mut Process) -> ExitStatus {
    wait_for("the worker ends", async || worker.try_wait().unwrap()).await.unwrap()
}

/// Sends SIGTERM, and checks that the worker ends with the exit code for that signal.
async fn terminate(worker: &mut Process) {
    worker.signal(Signal::TERM);
    assert_eq!(ended(worker).await.code(), Some(TERMINATED));
}

/// Returns a cluster, the directory of its workers, and a client that submits jobs.
async fn set_up() -> (Cluster, TempDir, Client) {
    let cluster = start().await;
    let folder = TempDir::new().unwrap();
    fs::create_dir(folder.path().join("started")).unwrap();
    let submitter = client(cluster.endpoints()).connect().await.unwrap();
    (cluster, folder, submitter)
}

/// Waits until the queue has finished this many jobs in total.
async fn wait_until_done(submitter: &Client, jobs: u64) {
    wait_until("all jobs are done", async || totals(submitter).await["finished"] == jobs).await;
}

/// Waits until [`GATED`] has started `count` times. Returns the names of its files, which are `JOB.ATTEMPT`.
async fn wait_for_starts(folder: &Path, count: usize) -> Vec<String> {
    wait_for("the commands start", async || {
        let names = fs::read_dir(folder.join("started")).unwrap();
        let names: Vec<String> =
            names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        (names.len() >= count).then_some(names)
    })
    .await
    .unwrap()
}

/// Returns the JSON lines that a worker printed.
fn printed(folder: &Path, name: &str) -> Vec<Value> {
    let text = fs::read_to_string(folder.join(format!("{name}.out"))).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test]
#[ignore = "soak"]
async fn each_job_is_done_once_although_a_worker_and_the_leader_are_killed() {
    const JOBS: u64 = 30;
    let (mut cluster, folder, submitter) = set_up().await;

    // Three workers run two jobs each. Worker 0 will be killed, so its session expires quickly.
    let worker = |n: usize, session_timeout| {
        let options = ["--exec", GATED, "--jobs", "2", "-o", "json"];
        let options = [&options[..], &["--session-timeout", session_timeout]].concat();
        start_worker(&cluster, folder.path(), &format!("worker-{n}"), &options)
    };
    let mut workers = [worker(0, "3s"), worker(1, "10m"), worker(2, "10m")];
    for n in 1..=JOBS {
        submit(&submitter, &format!("payload {n}"), 600).await;
    }

    // When each of the three workers runs its two jobs, kill worker 0 and the leader. Then let the jobs finish.
    wait_for_starts(folder.path(), 6).await;
    workers[0].signal(Signal::KILL);
    ended(&mut workers[0]).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    cluster.kill_node(leader).unwrap();
    cluster.wait_for_new_leader(leader).await.unwrap();
    cluster.restart_node(leader).unwrap();
    File::create(folder.path().join("go")).unwrap();
    wait_until_done(&submitter, JOBS).await;

    let mut repeated = 0;
    for n in 1..=JOBS {
        let job = job(&submitter, n).await;
        assert_eq!(job["result"], format!("PAYLOAD {n}"));
        if job["attempt"] != 1 {
            repeated += 1;
        }
    }
    // Only the jobs of the killed worker were repeated.
    assert_eq!(repeated, 2);

    // The other two workers have reported each job exactly once.
    for worker in &mut workers[1..] {
        terminate(worker).await;
    }
    let mut recorded: Vec<u64> = ["worker-1", "worker-2"]
        .iter()
        .flat_map(|name| printed(folder.path(), name))
        .map(|line| {
            assert_eq!(line["outcome"], "done", "{line}");
            line["job"].as_u64().unwrap()
        })
        .collect();
    recorded.sort_unstable();
    assert_eq!(recorded, (1..=JOBS).collect::<Vec<_>>());
    assert_eq!(printed(folder.path(), "worker-0"), Vec::<Value>::new());
    cluster.equal_hash().await.unwrap();
}

#[tokio::test]
#[ignore = "soak"]
async fn stopped_worker_returns_its_job_without_using_up_an_attempt() {
    let (cluster, folder, submitter) = set_up().await;
    let id = submit(&submitter, "a", 600).await;
    let options = ["--exec", GATED, "--session-timeout", "10m"];

    // The interrupted worker gives its job back at once, without waiting for its session to expire.
    let mut worker = start_worker(&cluster, folder.path(), "first", &options);
    assert_eq!(wait_for_starts(folder.path(), 1).await, ["1.1"]);
    worker.signal(Signal::INT);
    assert_eq!(ended(&mut worker).await.code(), Some(INTERRUPTED));
    // The job still has all of its ten attempts, which is the default.
    let waiting = job(&submitter, id).await;
    assert_eq!((&waiting["state"], &waiting["attempts-left"]), (&json!("waiting"), &json!(10)));

    // Another worker finishes it. The returned attempt was not used up, but keeps its number, so this is attempt 2.
    File::create(folder.path().join("go")).unwrap();
    let mut worker = start_worker(&cluster, folder.path(), "second", &options);
    wait_until_done(&submitter, 1).await;
    assert_eq!(job(&submitter, id).await["result"], "A");
    terminate(&mut worker).await;
    let out = fs::read_to_string(folder.path().join("second.out")).unwrap();
    assert_eq!(out, "job=1 attempt=2 outcome=done\n");
}

#[tokio::test]
#[ignore = "soak"]
async fn paused_worker_continues_with_a_new_session() {
    let (cluster, folder, submitter) = set_up().await;
    let id = submit(&submitter, "a", 600).await;
    let options = ["--exec", GATED, "--session-timeout", "2s"];
    let mut worker = start_worker(&cluster, folder.path(), "w", &options);
    wait_for_starts(folder.path(), 1).await;

    // Pause the worker until its session expires. Afterwards, it gets the job again.
    worker.signal(Signal::STOP);
    wait_until("the session expires", async || job(&submitter, id).await["state"] == "waiting")
        .await;
    worker.signal(Signal::CONT);
    wait_for_starts(folder.path(), 2).await;
    File::create(folder.path().join("go")).unwrap();
    wait_until_done(&submitter, 1).await;
    terminate(&mut worker).await;
    let errors = fs::read_to_string(folder.path().join("w.err")).unwrap();
    assert!(errors.contains("the session has ended: expired"), "{errors}");
}

#[tokio::test]
#[ignore = "soak"]
async fn worker_without_a_cluster_kills_its_command_at_the_deadline() {
    let (cluster, folder, submitter) = set_up().await;
    submit(&submitter, "a", 600).await;
    let command = "touch started/$$; exec sleep 600";
    let options = ["--exec", command, "--session-timeout", "5s", "--stop-at-deadline"];
    let _worker = start_worker(&cluster, folder.path(), "w", &options);
    let pid = wait_for_starts(folder.path(), 1).await.remove(0);
    drop(cluster);
    // A process that has ended has no executable, even before its parent has waited for it.
    wait_until("the command ends", async || fs::read_link(format!("/proc/{pid}/exe")).is_err())
        .await;
}

#[tokio::test]
#[ignore = "soak"]
async fn failed_commands_are_recorded_and_repeated() {
    let (cluster, folder, submitter) = set_up().await;
    // Each command fails in its own way. The job's error must start with the given text.
    let commands = [
        ("exit 3", "exit code 3"),
        ("kill -9 $$", "ended by signal 9"),
        (r"printf '\377'", "the output is not UTF-8"),
        ("yes", "the output is longer than 262144 bytes"),
        // This output is within the limit. But each zero byte takes six in JSON, which is too long for the module.
        (r"head -c 100000 /dev/zero", "the result was refused: "),
    ];
    for (command, expected) in commands {
        let submitted = json!({ "submit": {
            "capability": "data-processor=v1.0", "payload": "unread", "attempts": 1,
        } });
        let submitted = call(&submitter, submitted).await;
        let id = submitted["submitted"]["job"].as_u64().unwrap();
        let mut worker = start_worker(&cluster, folder.path(), "w", &["--exec", command]);
        let failed = wait_for("the job has failed", async || {
            let job = job(&submitter, id).await;
            (job["state"] == "failed").then_some(job)
        })
        .await
        .unwrap();
        let error = failed["error"].as_str().unwrap();
        assert!(error.starts_with(expected), "{command}: {error}");
        worker.signal(Signal::TERM);
        ended(&mut worker).await;
    }

    // A failed job is repeated after a backoff.
    let id = submit(&submitter, "b", 60).await;
    let options = ["--exec", "[ $QUORATE_ATTEMPT = 2 ] && cat"];
    let _worker = start_worker(&cluster, folder.path(), "w", &options);
    wait_until_done(&submitter, 1).await;
    let job = job(&submitter, id).await;
    assert_eq!((&job["result"], &job["attempt"]), (&json!("b"), &json!(2)));
}

#[tokio::test]
#[ignore = "soak"]
async fn worker_renews_the_lease_while_its_command_runs() {
    let (cluster, folder, submitter) = set_up().await;
    let long = submit(&submitter, "a", 3).await;
    let options = ["--exec", GATED];
    let _worker = start_worker(&cluster, folder.path(), "w", &options);
    wait_for_starts(folder.path(), 1).await;

    // Let three seconds pass on the cluster's clock. For this, give a second job to a client that never finishes it,
    // so that its lease of one second expires three times.
    let idle = client(cluster.endpoints()).capability("idle", "v1").connect().await.unwrap();
    let measure = json!({ "submit": {
        "capability": "idle=v1", "payload": "", "lease-seconds": 1, "attempts": 3,
    } });
    call(&submitter, measure).await;
    let mut requests = idle.requests().unwrap();
    for attempt in 1..=3 {
        let request = requests.next().await.unwrap();
        let payload: Value = serde_json::from_slice(&request.payload).unwrap();
        assert_eq!(payload["attempt"], attempt);
        request.ack();
    }
    wait_until("the last lease expires", async || totals(&submitter).await["failed"] == 1).await;

    // The first job's lease of three seconds would have expired by now, had the worker not renewed it.
    let held = job(&submitter, long).await;
    assert_eq!((&held["state"], &held["attempt"]), (&json!("running"), &json!(1)));
    File::create(folder.path().join("go")).unwrap();
    wait_until_done(&submitter, 1).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn worker_prints_and_finishes_jobs_if_it_is_told_to() {
    let (cluster, folder, submitter) = set_up().await;
    submit(&submitter, "one line", 60).await;
    // The worker prints the job, reports it as done, and prints that outcome.
    let mut worker =
        start_worker(&cluster, folder.path(), "json", &["--print-and-finish", "-o", "json"]);
    wait_until_done(&submitter, 1).await;
    terminate(&mut worker).await;
    let lines = printed(folder.path(), "json");
    assert_eq!(lines[0]["payload"], "one line");
    assert_eq!(lines[1], json!({ "job": 1, "attempt": 1, "outcome": "done" }));
    let errors = fs::read_to_string(folder.path().join("json.err")).unwrap();
    assert_eq!(errors, "waiting for jobs - press Ctrl+C to stop\n");
}

/// Starts a single node, and returns it with a client that submits jobs.
async fn single_node() -> (Cluster, Client) {
    let settings = Settings { module: "work-queue".to_owned(), nodes: 1, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let submitter = client(cluster.endpoints()).connect().await.unwrap();
    (cluster, submitter)
}

#[tokio::test]
async fn job_ends_with_its_command_although_a_background_process_keeps_the_pipes() {
    let (cluster, submitter) = single_node().await;
    // The payload is larger than the buffer of a pipe, and nobody reads it.
    let id = submit(&submitter, &"a".repeat(100_000), 600).await;
    // The process in the background ends when the test deletes its directory.
    let command = "exec 3<&0; (while [ -e w.out ]; do sleep 0.1; done) <&3 & printf sent";
    let _worker = start_worker(&cluster, cluster.folder(), "w", &["--exec", command]);
    wait_until_done(&submitter, 1).await;
    assert_eq!(job(&submitter, id).await["result"], "sent");
}

#[tokio::test]
async fn hung_command_is_killed_at_the_time_limit() {
    let (cluster, submitter) = single_node().await;
    let id = submit(&submitter, "a", 600).await;
    let command = "echo $$ >> pids; exec sleep 600";
    let options = ["--exec", command, "--time-limit", "1s"];
    let _worker = start_worker(&cluster, cluster.folder(), "w", &options);
    let error = async || job(&submitter, id).await["error"].as_str().map(str::to_owned);
    let error = wait_for("the attempt fails", error).await.unwrap();
    assert_eq!(error, "the attempt has exceeded its time limit of 1s, which --time-limit sets");
    let pids = fs::read_to_string(cluster.folder().join("pids")).unwrap();
    let program = format!("/proc/{}/exe", pids.lines().next().unwrap());
    wait_until("the command ends", async || fs::read_link(&program).is_err()).await;
}

#[tokio::test]
async fn worker_needs_only_the_identity_of_a_client() {
    let module = "work-queue".to_owned();
    let settings = Settings { module, nodes: 1, secure: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    // A secure test cluster has keys for the client `billing`, which is not an operator.
    let identity = cluster.keys().join("billing");
    let transport = CurveTransport::from_folder(&identity).unwrap();
    let submitter = client(cluster.endpoints()).transport(transport).connect().await.unwrap();
    submit(&submitter, "a", 60).await;
    let options = ["--exec", "cat", "--identity", identity.to_str().unwrap()];
    let _worker = start_worker(&cluster, cluster.folder(), "w", &options);
    wait_until_done(&submitter, 1).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn worker_refuses_other_modules() {
    // A test cluster runs the module kv by default.
    let cluster = Cluster::start(1).await.unwrap();
    let output = cluster.quorate(&["work", "--capability", "a=b", "--exec", "cat"]).unwrap();
    assert_eq!(output.status.code(), Some(1));
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(errors.contains("error[not-applied]: the module kv has no command `done`"), "{errors}");
}

#[tokio::test]
#[ignore = "soak"]
async fn commands_in_the_documentation_work() {
    let text = include_str!("../../../docs/call/work-queue.md");
    let (cluster, folder, submitter) = set_up().await;

    // Start the worker that the page shows.
    let work = text.lines().find(|line| line.starts_with("    quorate work ")).unwrap();
    let mut work = cluster.quorate_command(&arguments(work));
    let _worker = Process::spawn(work.current_dir(folder.path()).stdout(Stdio::null()));

    // Run each line that starts with `$`. The next line is its output, in which ` ... ` stands for any text.
    let mut lines = text.lines();
    let mut tried = 0;
    while let Some(line) = lines.next() {
        let Some(command) = line.strip_prefix("    $ ") else {
            continue;
        };
        // The page's query shows the result of the job, so the worker must have finished.
        if command.contains(" query ") {
            wait_until_done(&submitter, 1).await;
        }
        let output = cluster.quorate(&arguments(command)).unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        let expected = lines.next().unwrap().trim();
        let (begin, end) = expected.split_once(" ... ").unwrap_or((expected, ""));
        assert!(output.starts_with(begin), "{output}");
        assert!(output.trim().ends_with(end), "{output}");
        tried += 1;
    }
    assert_eq!(tried, 2);
}

/// Returns the arguments of a command line, without the program. The last one must be in single quotes.
fn arguments(line: &str) -> Vec<&str> {
    let (plain, quoted) = line.trim().split_once('\'').unwrap();
    let mut arguments: Vec<&str> = plain.split_whitespace().skip(1).collect();
    arguments.push(quoted.trim_end_matches('\''));
    arguments
}
