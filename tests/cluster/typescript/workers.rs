//! Tests workers in TypeScript, Python and Rust, `quorate work`, and webhooks, with the typed jobs of one module.
//!
//! The module (`guest-sdk/typescript/tests/modules/payments.ts`) runs in `quorate dev --watch`. Its command `charge` submits a
//! job, and its query `outcomes` has a line for each job that has ended. The amount of a charge tells the worker
//! what to do:
//!
//! | amount | behaviour of the worker |
//! |---|---|
//! | 1 | succeeds |
//! | 2 | fails at the first attempt |
//! | 3 | gives up |
//! | 4 | takes longer than the lease |
//! | 5 | blocks its whole process for that long |
//! | 6 | fails with something that is not an ordinary error |
//! | 7 | as the receiver of a webhook, asks for a backoff |
//!
//! The *lease* is the time that a worker has for an attempt, unless it renews it.

use std::os::unix::fs::symlink;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_client::{Client, Worker};
use quorate_guest::TypedJobs;
use quorate_tests::{DEADLINE, Process, free_ports, wait_for};
use ring::hmac;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::project::Project;
use crate::interop::environment::Environment;

const CHARGES: TypedJobs<Value, Value> = TypedJobs::new("charges");
/// Tells `quorate dev --watch` to generate two clients, and to run the worker in TypeScript.
const PACKAGE: &str = r#"{"name":"payments","version":"0.1.0","type":"module",
  "quorate":{"clients":["worker/client.ts","client.py"],"worker":"worker/main.ts"}}"#;
const MODULE: &str = include_str!("../../../guest-sdk/typescript/tests/modules/payments.ts");
/// The worker for `quorate work --exec`. It reads the amount from standard input, and matches `AMOUNT.ATTEMPT`. The
/// amount 2 fails at its first attempt, the amount 3 always fails, and everything else prints a receipt.
const SCRIPT: &str = r#"case "$(tr -dc 0-9).$QUORATE_ATTEMPT" in 2.1) exit 2;; 3.*) exit 3;; esac
echo "{\"receipt\":\"attempt $QUORATE_ATTEMPT\"}""#;
const WORKER: &str = include_str!("workers/main.ts");
/// A worker in TypeScript for the module's other jobs.
const MAILER: &str = r#"import Payments from "./client.ts";
await new Payments(process.env.QUORATE_URL ?? "").work.mails((_, job) => console.log(`mail ${job.id}`));"#;
/// The key that signs webhooks.
const SECRET: [u8; 32] = [7; 32];
/// Longer than the module's lease of three seconds.
const SLOW: Duration = Duration::from_secs(4);

/// Reads output until a line contains `text`.
fn wait_for_line(lines: &Receiver<String>, text: &str) {
    // A debug build compiles QuickJS for a long time.
    let mut lines = std::iter::from_fn(|| lines.recv_timeout(Duration::from_secs(600)).ok());
    assert!(lines.any(|line| line.contains(text)), "no line has {text}");
}

/// Drops the lines that have arrived so far.
fn discard_output(lines: &Receiver<String>) {
    lines.try_iter().for_each(drop);
}

async fn call(client: &Client, command: Value) -> Value {
    let applied = client.call_bytes(command.to_string().into_bytes()).await.unwrap();
    serde_json::from_slice(&applied.response).unwrap()
}

/// Submits a job, and returns its number, which counts from 1.
async fn charge(client: &Client, amount: u64) -> usize {
    serde_json::from_value(call(client, json!({ "charge": { "amount": amount } })).await).unwrap()
}

/// Waits until all jobs up to the number `last` have ended, and returns their outcomes in order.
async fn outcomes(client: &Client, last: usize) -> Vec<String> {
    let all = async || {
        let answer = client.query_bytes(br#""outcomes""#.to_vec()).await.unwrap().answer;
        let outcomes: Vec<String> = serde_json::from_slice(&answer).unwrap();
        if outcomes.len() == last { Some(outcomes) } else { None }
    };
    wait_for("all jobs have ended", all).await.unwrap()
}

/// Waits until all jobs up to the number `last` have ended, and returns the outcome of that job.
async fn last_outcome(client: &Client, last: usize) -> String {
    outcomes(client, last).await.swap_remove(last - 1)
}

/// Waits until a job that has not ended is in this state.
async fn wait_for_open_job(client: &Client, state: &str) {
    let has_state = async || {
        let open = client.query_bytes(br#""open""#.to_vec()).await.unwrap().answer;
        String::from_utf8(open).unwrap().contains(state).then_some(())
    };
    wait_for(&format!("the job is {state}"), has_state).await.unwrap();
}

/// Checks that the running worker reports success, failure and giving up. `declined` is the outcome that it gives a job
/// with the amount 3.
async fn check_results(client: &Client, declined: &str) {
    // Twelve more jobs follow the three cases, which is more than a worker runs at once.
    let amounts = [[1, 2, 3].as_slice(), &[1; 12]].concat();
    let mut last = 0;
    for amount in &amounts {
        last = charge(client, *amount).await;
    }
    let paid = "paid 1: attempt 1";
    let expected = [[paid, "paid 2: attempt 2", declined].as_slice(), &[paid; 12]].concat();
    assert_eq!(outcomes(client, last).await[last - amounts.len()..], expected);

    // `set-fault` makes the module's `onDone` trap. The job then keeps its result, and `onDone` is called again after a
    // backoff. So the job ends without a second attempt.
    call(client, json!({ "set-fault": { "kind": "trap" } })).await;
    let last = charge(client, 1).await;
    // A job is *pausing* during a backoff.
    wait_for_open_job(client, "pausing").await;
    call(client, json!({ "set-fault": { "kind": "none" } })).await;
    assert_eq!(last_outcome(client, last).await, paid);
}

/// Checks that the worker renews its lease, so that a slow job needs only one attempt.
async fn check_renewal(client: &Client) {
    let last = charge(client, 4).await;
    assert_eq!(last_outcome(client, last).await, "paid 4: attempt 1");
}

/// Checks that a job which blocks the worker runs only once, and that an unusual failure is reported as `error`.
async fn check_unusual_handlers(client: &Client, lines: &Receiver<String>, error: &str) {
    discard_output(lines);
    // The blocked worker cannot renew its lease, so it gets the job again. But it waits for its earlier attempt, whose
    // result counts.
    let last = charge(client, 5).await;
    assert_eq!(last_outcome(client, last).await, "paid 5: attempt 1");
    let last = charge(client, 6).await;
    assert_eq!(last_outcome(client, last).await, format!("failed: {error}"));
    // A worker prints `began AMOUNT` at the start of each attempt.
    assert_eq!(lines.try_iter().filter(|line| line.ends_with("began 5")).count(), 1);
}

/// Stops a worker while it runs a job, which must succeed at its first attempt.
async fn check_stop(client: &Client, lines: &Receiver<String>, stop: impl FnOnce()) {
    discard_output(lines);
    let last = charge(client, 4).await;
    wait_for_line(lines, "began 4");
    stop();
    assert_eq!(last_outcome(client, last).await, "paid 4: attempt 1");
}

/// The parts of a webhook's request that decide the response.
struct Webhook {
    idempotency_key: String,
    payload: Value,
}

/// Reads a request, and checks its signature and the header from the command line.
async fn read_webhook(stream: &mut BufReader<TcpStream>) -> Webhook {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
    }
    let header = |name: &str| {
        head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap()
    };
    let mut body = vec![0; header("content-length").parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    let idempotency_key = header("idempotency-key").to_owned();
    let body = String::from_utf8(body).unwrap();

    let signed = format!("{}.{}.{body}", header("webhook-id"), header("webhook-timestamp"));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &SECRET), signed.as_bytes());
    assert_eq!(header("webhook-signature"), format!("v1,{}", STANDARD.encode(signature)));
    assert_eq!(header("authorization"), "Bearer shop");
    Webhook { idempotency_key, payload: serde_json::from_str(&body).unwrap() }
}

/// Plays the receiver of webhooks for ever. Answers one request after another, as its payload says.
async fn serve_webhooks(listener: &TcpListener) {
    // The idempotency keys of all requests so far. The attempts of one job have the same key.
    let mut keys: Vec<String> = Vec::new();
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let Webhook { idempotency_key, payload } = read_webhook(&mut stream).await;
        let attempt = 1 + keys.iter().filter(|key| **key == idempotency_key).count();
        keys.push(idempotency_key);

        // The module has a second kind of job, mails, whose payload is a string.
        if let Some(mail) = payload.as_str() {
            // The worker need not read the whole response.
            drop(stream.write_all(&mail_response(mail)).await);
        } else {
            let response = charge_response(payload["amount"].as_u64().unwrap(), attempt).await;
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }
}

/// Returns the awkward response that a mail names: not UTF-8, long, too long, or shorter than its header says.
fn mail_response(mail: &str) -> Vec<u8> {
    let (length, body) = match mail {
        "binary" => (2, vec![0xff; 2]),
        "long" => (1 << 20, vec![1; 1 << 20]),
        "too long" => (2 << 20, vec![b'a'; 2 << 20]),
        _ => (9, b"cut".to_vec()),
    };
    let head = format!("HTTP/1.1 200 \r\ncontent-length: {length}\r\n\r\n");
    [head.as_bytes(), &body].concat()
}

/// Returns the response to a charge. The table at the top of this file explains the amounts.
async fn charge_response(amount: u64, attempt: usize) -> String {
    if amount == 4 {
        tokio::time::sleep(SLOW).await;
    }
    // Stay busy for four seconds, and ask for that delay. It is longer than the lease and the job's own backoff.
    // So the second and last attempt succeeds only if the worker obeys.
    static BUSY_SINCE: OnceLock<Instant> = OnceLock::new();
    if amount == 7 && BUSY_SINCE.get_or_init(Instant::now).elapsed() < SLOW {
        return "HTTP/1.1 429 \r\nretry-after: 4\r\ncontent-length: 0\r\n\r\n".to_owned();
    }
    let (status, body) = match (amount, attempt) {
        (2, 1) => (503, "down".to_owned()),
        (3, _) => (410, "declined".to_owned()),
        _ => (200, json!({ "receipt": format!("attempt {attempt}") }).to_string()),
    };
    format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// The module in `quorate dev --watch`, which also runs the worker in TypeScript.
struct Payments {
    _dev: Process,
    /// The output of `quorate dev`.
    lines: Receiver<String>,
    project: Project,
    endpoints: [String; 3],
    /// The HTTP API of the first node.
    url: String,
    client: Client,
}

impl Payments {
    /// Starts three nodes with this source of the module, and waits until the worker in TypeScript runs.
    async fn start(module: &str) -> Self {
        let project = Project::counter();
        project.set_module(module);
        project.write("package.json", PACKAGE);
        project.write("worker/main.ts", WORKER);
        // The worker imports a package of its workspace, whose entry is TypeScript.
        project.write("shared/package.json", r#"{"type":"module","exports":"./index.ts"}"#);
        project.write("shared/index.ts", "export const VERSION: number = 1;");
        std::fs::create_dir(project.path("worker/node_modules")).unwrap();
        symlink(project.path("shared"), project.path("worker/node_modules/shared")).unwrap();
        project.write("main.py", include_str!("workers/main.py"));

        let port = free_ports();
        let mut dev = project.quorate(&["dev", "--watch", "--client-port", &port.to_string()]);
        dev.env("TMPDIR", project.path(""));
        let (dev, lines) = Process::with_log(dev);
        wait_for_line(&lines, "worker version 1");
        let endpoints = [0, 1, 2].map(|node| format!("tcp://127.0.0.1:{}", port + node));
        let builder = Client::builder(endpoints.clone()).call_timeout(DEADLINE);
        let client = builder.connect().await.unwrap();
        // In `quorate dev`, the HTTP port is 50 above the client port.
        let url = format!("http://127.0.0.1:{}", port + 50);
        Self { _dev: dev, lines, project, endpoints, url, client }
    }

    /// Replaces the worker in TypeScript with a program that takes no jobs.
    fn replace_worker(&self) {
        self.project.write("worker/main.ts", "console.log('version 2');");
    }

    /// Starts `workers/main.py`, and returns the process and its output.
    fn python_worker(&self, arguments: &[&str]) -> (Process, Receiver<String>) {
        let mut python = self.project.command("python3");
        python.args(["main.py", &self.url]).args(arguments);
        Process::with_log(python)
    }

    /// Starts a worker in Rust, as a task of this process. It knows the amounts 1 to 4.
    fn rust_worker(&self) -> RustWorker {
        let (stop, stopped) = oneshot::channel::<()>();
        let (began, lines) = std::sync::mpsc::channel();
        let endpoints = self.endpoints.clone();
        let worker = Worker::new(move || Client::builder(endpoints.clone())).concurrency(4);
        let worker =
            worker.until(async { stopped.await.unwrap() }).run(&CHARGES, move |charge, job| {
                began.send(format!("began {}", charge["amount"])).unwrap();
                async move {
                    match charge["amount"].as_u64() {
                        Some(2) => assert_ne!(job.attempt, 1, "a panic is a failed attempt"),
                        Some(3) => return Err(job.give_up("declined")),
                        Some(4) => tokio::time::sleep(SLOW).await,
                        _ => {}
                    }
                    Ok(json!({ "receipt": format!("attempt {}", job.attempt) }))
                }
            });
        let task = tokio::spawn(async move { worker.await.unwrap() });
        RustWorker { task, stop, lines }
    }
}

/// A running worker in Rust.
struct RustWorker {
    task: JoinHandle<()>,
    /// Asks the worker to finish its jobs and end.
    stop: oneshot::Sender<()>,
    /// Has `began AMOUNT` for each attempt, like the output of the other workers.
    lines: Receiver<String>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn each_worker_reports_the_outcome_of_each_job() {
    // No lease expires. So a busy machine causes no second attempt. And if a result were dropped, its job would never
    // end, which fails the test.
    let module = MODULE.replace("leaseSeconds: 3,", "leaseSeconds: 600,");
    assert_ne!(module, MODULE);
    let payments = Payments::start(&module).await;
    let client = &payments.client;

    println!("the worker in TypeScript");
    check_results(client, "failed: declined").await;

    // Submit ten large mails, and then start a worker for them. Nine already exceed the 1 MiB that a node sends without
    // an acknowledgement, so the tenth arrives only if the worker acknowledges the earlier ones.
    for _ in 0..10 {
        call(client, json!({ "mail": { "to": "a".repeat(120_000) } })).await;
    }
    payments.project.write("worker/main.ts", MAILER);
    wait_for_line(&payments.lines, "worker mail 10");
    payments.replace_worker();
    wait_for_line(&payments.lines, "worker version 2");

    println!("the worker in Python");
    let (mut python, _lines) = payments.python_worker(&[]);
    check_results(client, "failed: declined").await;
    python.signal(Signal::TERM);
    assert!(python.wait().unwrap().success());

    println!("the worker in Rust");
    let rust = payments.rust_worker();
    check_results(client, "failed: declined").await;
    rust.stop.send(()).unwrap();
    rust.task.await.unwrap();

    println!("quorate work");
    let mut work = payments.project.quorate(&["work", "charges", "--exec", SCRIPT, "--jobs", "4"]);
    work.args(["--endpoints", &payments.endpoints[0]]);
    let (_work, _lines) = Process::with_log(work);
    check_results(client, "failed: exit code 3").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn workers_renew_leases_and_finish_their_jobs_and_webhooks_end_each_job_once() {
    let payments = Payments::start(MODULE).await;
    let Payments { lines, project, endpoints, client, .. } = &payments;

    // The worker in TypeScript.
    check_renewal(client).await;
    check_unusual_handlers(client, lines, r#"no payment: {"status":"402"}"#).await;
    check_stop(client, lines, || payments.replace_worker()).await;
    wait_for_line(lines, "worker version 2");

    // The workers in Python, first with threads and then with asyncio.
    let mut mypy = Environment::mypy().command();
    mypy.args(["-m", "mypy", "--strict", "main.py"]).current_dir(project.path(""));
    quorate_tests::succeed(&mut mypy);
    let (mut python, lines) = payments.python_worker(&[]);
    check_renewal(client).await;
    check_stop(client, &lines, || python.signal(Signal::TERM)).await;
    assert!(python.wait().unwrap().success());
    let (mut python, lines) = payments.python_worker(&["async"]);
    check_unusual_handlers(client, &lines, "the handler was cancelled").await;
    python.signal(Signal::TERM);
    assert!(python.wait().unwrap().success());

    // The worker in Rust.
    let rust = payments.rust_worker();
    check_renewal(client).await;
    check_stop(client, &rust.lines, || rust.stop.send(()).unwrap()).await;
    rust.task.await.unwrap();

    // Webhooks: `quorate work --post` sends each job to a server in this test.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}?shop=1", listener.local_addr().unwrap());
    let work = |name| {
        let mut work =
            project.quorate(&["work", name, "--post", &url, "--endpoints", &endpoints[0]]);
        work.args(["--header", "Authorization: Bearer shop"]);
        work.env("QUORATE_WEBHOOK_SECRET", format!("whsec_{}", STANDARD.encode(SECRET)));
        work
    };
    let (_, misspelt) = super::project::run(&mut work("charge"));
    assert!(misspelt.contains("the module has no typed jobs `charge`"), "{misspelt}");
    let (_post, _lines) = Process::with_log(work("charges"));
    let checks = async {
        check_results(client, "failed: status 410: declined").await;
        check_renewal(client).await;
        let last = charge(client, 7).await;
        assert_eq!(last_outcome(client, last).await, "paid 7: attempt 2");
        check_ignored_output(client, work("mails"), &["binary", "long", "too long", "cut"]).await;
    };
    tokio::select! {
        () = serve_webhooks(&listener) => {}
        () = checks => {}
    }

    // The output of a program is ignored in the same way. `sh` runs each mail as a script.
    let exec = project.quorate(&["work", "mails", "--exec", "sh", "--endpoints", &endpoints[0]]);
    check_ignored_output(client, exec, &[r"printf '\377'", "head -c 2000000 /dev/zero"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn jobs_of_silent_and_dead_workers_go_to_others_and_only_begun_attempts_count() {
    // A worker that is silent or dead must lose its job within seconds, long before its lease or its session ends. Both
    // last longer here than `wait_for` waits, so the test cannot pass because one of them has expired.
    let payments = Payments::start(&MODULE.replace("leaseSeconds: 3,", "leaseSeconds: 600,")).await;
    let Payments { lines, project, client, .. } = &payments;
    payments.replace_worker();
    wait_for_line(lines, "worker version 2");

    for command in worker_commands(&payments) {
        // A first job shows that the worker is connected.
        let (worker, lines) = Process::with_log(command);
        let last = charge(client, 1).await;
        outcomes(client, last).await;

        // A worker must confirm a job before it begins. The stopped worker does not, so the module takes the job back
        // after 5 s. An unconfirmed job costs no attempt.
        worker.signal(Signal::STOP);
        let last = charge(client, 1).await;
        wait_for_open_job(client, "waiting").await;
        worker.signal(Signal::CONT);
        assert_eq!(last_outcome(client, last).await, "paid 1: attempt 1");

        // The worker dies in the middle of a job. Its connection closes, so the leader ends its session 4 s later, and
        // the attempt counts as failed. The dead worker cannot confirm the next job, so that one loses no attempt.
        charge(client, 4).await;
        let has_begun = async || {
            let has_line = lines.try_iter().any(|line| line.ends_with("began 4"));
            (has_line || project.path("began").exists()).then_some(())
        };
        wait_for("the job has begun", has_begun).await.unwrap();
        worker.signal(Signal::KILL);
        let last = charge(client, 1).await;
        let rust = payments.rust_worker();
        let expected = ["paid 4: attempt 2", "paid 1: attempt 1"];
        assert_eq!(outcomes(client, last).await[last - 2..], expected);
        rust.stop.send(()).unwrap();
        rust.task.await.unwrap();
    }
}

/// Workers with a time limit, whose handler never returns at the amount 1.
const HANGING_TYPESCRIPT: &str = r#"import Payments from "./client.ts";
await new Payments(process.env.QUORATE_URL ?? "").work.charges(async ({ amount }, job) => {
  job.signal.addEventListener("abort", () => console.log("aborted"));
  if (amount === 1n) await new Promise(() => {});
  return { receipt: "r" };
}, { timeLimit: 1000 });"#;
const HANGING_PYTHON: &str = r#"import asyncio, sys, time
from client import AsyncPayments, Payments
def charge(payload, job):
    time.sleep(600 if payload["amount"] == 1 else 0)
    return {"receipt": "r"}
async def charge_in_loop(payload, job):
    await asyncio.sleep(600 if payload["amount"] == 1 else 0)
    return {"receipt": "r"}
if "async" in sys.argv:
    asyncio.run(AsyncPayments(sys.argv[1]).work.charges(charge_in_loop, time_limit=1))
else:
    Payments(sys.argv[1]).work.charges(charge, time_limit=1)
"#;

/// Checks that a job which hangs in a worker with one slot fails, and that the next job is done.
async fn check_time_limit(client: &Client) {
    let hanging = charge(client, 1).await;
    let last = charge(client, 2).await;
    let outcomes = outcomes(client, last).await;
    let failure = &outcomes[hanging - 1];
    assert!(failure.starts_with("failed: the attempt has exceeded its time limit"), "{failure}");
    assert_eq!(outcomes[last - 1], "paid 2: r");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn each_worker_ends_a_hung_attempt_at_its_time_limit() {
    let payments = Payments::start(&MODULE.replace("leaseSeconds: 3,", "leaseSeconds: 600,")).await;
    let Payments { lines, project, endpoints, client, .. } = &payments;
    project.write("worker/main.ts", &format!("console.log('version 3');{HANGING_TYPESCRIPT}"));
    wait_for_line(lines, "worker version 3");
    check_time_limit(client).await;
    wait_for_line(lines, "worker aborted");
    payments.replace_worker();
    wait_for_line(lines, "worker version 2");

    project.write("main.py", HANGING_PYTHON);
    for arguments in [&[][..], &["async"]] {
        let (mut python, _lines) = payments.python_worker(arguments);
        check_time_limit(client).await;
        // A thread that still hangs does not keep the process alive.
        python.signal(Signal::TERM);
        wait_for("the worker ends", async || python.try_wait().unwrap()).await.unwrap();
    }

    let endpoints = endpoints.clone();
    let worker = Worker::new(move || Client::builder(endpoints.clone()));
    let worker = worker.time_limit(Duration::from_secs(1)).until(std::future::pending());
    let working = worker.run(&CHARGES, |charge, _| async move {
        if charge["amount"] == 1 {
            std::future::pending::<()>().await;
        }
        Ok(json!({ "receipt": "r" }))
    });
    tokio::select! {
        ended = working => panic!("the worker has ended: {ended:?}"),
        () = check_time_limit(client) => {}
    }

    // Four jobs have failed. They have `onFailed`, so they can only be discarded.
    let data = |line: &str| {
        let mut data = project.quorate(&["data", "--endpoints", &payments.endpoints[0]]);
        super::project::run(data.args(line.split(' '))).1
    };
    assert!(data("retry charges 1").contains("allowRetry"));
    assert!(data("discard charges --all").contains("deletes 4 failed jobs"));
    assert_eq!(data("discard charges --all --yes").matches("is deleted").count(), 4);
    assert!(data("discard charges --all").contains("no job of charges has failed"));
}

/// Prepares three workers as processes of their own: in TypeScript, in Python, and `quorate work`.
fn worker_commands(payments: &Payments) -> [Command; 3] {
    let Payments { project, endpoints, url, .. } = payments;
    project.write("worker/other.ts", WORKER);
    let bundle = "require('esbuild').buildSync({ entryPoints: ['worker/other.ts'], bundle: true, \
                  format: 'esm', outfile: 'other.mjs' })";
    quorate_tests::succeed(project.command("node").args(["--input-type=commonjs", "-e", bundle]));
    let mut typescript = project.command("node");
    typescript.arg("other.mjs").env("QUORATE_URL", url);
    let mut python = project.command("python3");
    python.args(["main.py", url]);
    // For the amount 4, this script creates the file `began`, and is slow.
    let script =
        r#"grep -q 4 && touch began && sleep 4; echo "{\"receipt\":\"attempt $QUORATE_ATTEMPT\"}""#;
    let mut program = project.quorate(&["work", "charges", "--exec", script]);
    program.args(["--endpoints", &endpoints[0], "--session-timeout", "10m"]);
    [typescript, python, program]
}

/// Starts the worker `work`, and submits these mails. A mail has no result, so each must be done at its first attempt,
/// whatever the output of the webhook or program is.
async fn check_ignored_output(client: &Client, work: Command, mails: &[&str]) {
    let (mut work, lines) = Process::with_log(work);
    for mail in mails {
        let id = call(client, json!({ "mail": { "to": mail } })).await;
        let outcome = async || lines.try_iter().find(|line| line.contains("outcome="));
        let outcome = wait_for("the mail has an outcome", outcome).await.unwrap();
        assert_eq!(outcome, format!("job={id} attempt=1 outcome=done"), "{mail}");
    }
    work.signal(Signal::TERM);
    work.wait().unwrap();
}
