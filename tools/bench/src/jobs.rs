//! `jobs`: measures the overhead of typed jobs, with one worker in Rust and then one in TypeScript.
//!
//! A typed job is a task that a module queues, and that a worker outside the cluster runs.
//!
//! These jobs do nothing. For each worker, the benchmark measures the delay from the command that submits a job until
//! the module's `onDone` has run, and then the jobs per second. The cluster has three nodes. The module is in
//! TypeScript, the slower language, so this needs Node.js and npm.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use quorate_client::{Client, Worker};
use quorate_guest::TypedJobs;
use quorate_tests::{Cluster, Process, Settings, succeed};

use crate::cluster;

/// The queue of jobs in [`MODULE`], for the worker in Rust.
const IDLE: TypedJobs<Option<String>> = TypedJobs::new("idle");
/// Number of loops that submit jobs while the throughput is measured.
const SUBMITTERS: u64 = 32;
/// The command `submit` adds a job. The command `follow` adds a job whose payload is the caller's session. When that
/// job is done, `onDone` sends a message to the session, which [`measure`] waits for.
const MODULE: &str = r#"import { command, defineModule, jobs, query, requests, t } from "quorate";

const notices = requests(t.null());
const idle = jobs("idle", t.uuid().nullable(), {
  onDone: (cx, { payload }) => payload && notices.send(cx, payload, null),
});

export default defineModule({
  commands: {
    submit: command({ handler: (cx) => void idle.submit(cx, null) }),
    follow: command({ handler: (cx) => void idle.submit(cx, cx.requireSession()) }),
  },
  queries: { finished: query({ returns: t.uint(), handler: (cx) => idle.totals(cx).finished }) },
});
"#;
/// The worker in TypeScript. Like the one in Rust, it runs 32 jobs at a time.
const WORKER: &str = r#"import Client from "./client.ts";

await new Client(process.argv[2]).work.idle(() => {}, { concurrency: 32 });
"#;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of jobs for the throughput. A tenth of them, one after the other, measure the delay
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..))]
    jobs: u64,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let quorate = cluster::program(binary)?;
    let directory = tempfile::tempdir()?;
    let project = directory.path();
    build(&quorate, project)?;

    let module = project.join("target/idle.wasm").display().to_string();
    let mut cluster =
        Cluster::start_with(Settings { module, http: true, ..cluster::settings(binary)? }).await?;
    let leader = cluster.wait_for_leader().await?;
    println!("worker       command to onDone: median      p99   jobs/s");

    // The worker in Rust runs in this process, until `stop` is dropped.
    let endpoints = cluster.endpoints();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let worker = Worker::new(move || Client::builder(endpoints.clone())).concurrency(32);
    let worker = worker.until(async { stopped.await.unwrap_or_default() });
    let worker = tokio::spawn(worker.run(&IDLE, |_, _| async { Ok(()) }));
    measure("Rust", &cluster, arguments.jobs).await?;
    drop(stop);
    worker.await??;

    // The worker in TypeScript is a child process.
    let url = format!("http://{}", cluster.http_address(leader));
    let _worker =
        Process::spawn(Command::new("node").args(["worker.mjs", &url]).current_dir(project));
    measure("TypeScript", &cluster, arguments.jobs).await?;
    cluster::check_equal(&cluster).await
}

/// Builds the module as `target/idle.wasm` and the worker as `worker.mjs`, in a new project.
fn build(quorate: &Path, project: &Path) -> Result<()> {
    let run = |program: &Path, arguments: &str| {
        succeed(Command::new(program).args(arguments.split(' ')).current_dir(project));
    };
    run(quorate, "new . --language ts --name idle");
    fs::remove_dir_all(project.join("tests"))?;
    fs::write(project.join("src/module.ts"), MODULE)?;
    fs::write(project.join("worker.ts"), WORKER)?;
    run(Path::new("npm"), "install");
    run(quorate, "module build");
    run(quorate, "generate ts --module target/idle.wasm --out client.ts");
    run(Path::new("npx"), "esbuild worker.ts --bundle --format=esm --outfile=worker.mjs");
    Ok(())
}

/// Prints the line of results for the worker that is running.
async fn measure(worker: &str, cluster: &Cluster, jobs: u64) -> Result<()> {
    let client = cluster::connect(cluster).await?;
    let mut notices = client.requests().context("the requests are taken")?;

    // The delay: one job at a time.
    let mut delays_ms = Vec::new();
    for _ in 0..jobs / 10 {
        let began = Instant::now();
        client.call_bytes(br#""follow""#.to_vec()).await?;
        notices.next().await.context("the session has ended")?.ack();
        delays_ms.push(began.elapsed().as_secs_f64() * 1000.0);
        // Let the cluster handle the acknowledgement first, so that it does not delay the next job.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    delays_ms.sort_by(f64::total_cmp);

    // The throughput: submit all jobs at once, and wait until the module has counted them as finished.
    let finished = async || -> Result<u64> {
        Ok(serde_json::from_slice(&client.query_bytes(br#""finished""#.to_vec()).await?.answer)?)
    };
    let before = finished().await?;
    let jobs_each = jobs / SUBMITTERS;
    let began = Instant::now();
    let submit = async |_| -> Result<()> {
        for _ in 0..jobs_each {
            client.call_bytes(br#""submit""#.to_vec()).await?;
        }
        Ok(())
    };
    try_join_all((0..SUBMITTERS).map(&submit)).await?;
    while finished().await? < before + jobs_each * SUBMITTERS {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let rate = (jobs_each * SUBMITTERS) as f64 / began.elapsed().as_secs_f64();

    let [median, p99] = [50, 99].map(|percent| delays_ms[delays_ms.len() * percent / 100]);
    println!("{worker:<29}{median:>6.1} ms{p99:>6.1} ms{rate:>9.0}");
    Ok(client.close().await?)
}
