//! `bad-timers`: measures how long a cheap command and a rollback wait while many due timers run out of fuel.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_client::Client;
use quorate_tests::{Cluster, Settings, succeed};

use crate::cluster;

const TIMERS_PER_COMMAND: u64 = 2500;
const SOURCE: &str = r#"import { command, defineModule, sequence, t, timers } from "quorate";

const reminders = timers("reminders", t.uint(), () => { MISTAKE });
const orders = sequence("orders");

export default defineModule({
  commands: {
    plan: command({
      args: { first: t.uint(), end: t.uint() },
      handler(cx, { first, end }) {
        for (let id = first; id < end; id++) reminders.set(cx, id, cx.time);
      },
    }),
    order: command({ args: {}, returns: t.uint(), handler: (cx) => orders.next(cx) }),
    spin: command({ args: {}, handler() { for (;;); } }),
  },
});
"#;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[arg(long, default_value_t = 100_000)]
    timers: u64,
    /// Seconds for which cheap commands are sent before the rollback
    #[arg(long, value_parser = crate::seconds, default_value = "30")]
    seconds: Duration,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let quorate = cluster::program(binary)?;
    let directory = tempfile::tempdir()?;
    let project = directory.path().join("shop");
    succeed(
        Command::new(&quorate).args(["new", "shop", "--language", "ts"]).current_dir(&directory),
    );
    succeed(Command::new("npm").arg("install").current_dir(&project));
    fs::remove_dir_all(project.join("tests"))?;
    let good = build(&quorate, &project, "good.wasm", "")?;
    let bad = build(&quorate, &project, "bad.wasm", "for (;;);")?;

    let cluster =
        Cluster::start_with(Settings { module: good, ..cluster::settings(binary)? }).await?;
    let operate = |arguments: &[&str]| _ = succeed(&mut cluster.quorate_command(arguments));
    operate(&["module", "deploy", &bad]);
    let client = cluster::connect(&cluster).await?;
    let at_limit = time_at_limit(&client).await?;

    // The pause lets all timers come due at the same moment.
    operate(&["module", "pause", "reminders"]);
    for first in (0..arguments.timers).step_by(TIMERS_PER_COMMAND as usize) {
        let end = arguments.timers.min(first + TIMERS_PER_COMMAND);
        client
            .call_bytes(format!(r#"{{"plan":{{"first":{first},"end":{end}}}}}"#).into_bytes())
            .await?;
    }
    operate(&["module", "resume", "reminders"]);

    let mut waits = Vec::new();
    let began = Instant::now();
    while waits.is_empty() || began.elapsed() < arguments.seconds {
        let sent = Instant::now();
        client.call_bytes(br#"{"order":{}}"#.to_vec()).await?;
        waits.push(sent.elapsed());
    }
    let began = Instant::now();
    operate(&["module", "rollback"]);
    let rollback = began.elapsed();

    waits.sort();
    let longest = waits[waits.len() - 1];
    println!("one command at the limit of fuel: {at_limit:.2?}");
    println!(
        "{} cheap commands: median {:.2?}, longest {longest:.2?}",
        waits.len(),
        waits[waits.len() / 2]
    );
    println!("longest wait, in commands at the limit: {:.2}", longest.div_duration_f64(at_limit));
    println!("rollback: {rollback:.2?}");
    cluster::check_equal(&cluster).await
}

/// Returns the path of the built module.
fn build(quorate: &Path, project: &Path, file: &str, mistake: &str) -> Result<String> {
    fs::write(project.join("src/module.ts"), SOURCE.replace("MISTAKE", mistake))?;
    succeed(Command::new(quorate).args(["module", "build"]).current_dir(project));
    fs::copy(project.join("target/shop.wasm"), project.join(file))?;
    Ok(project.join(file).display().to_string())
}

/// Returns the median time of a command that runs out of fuel in an idle cluster.
async fn time_at_limit(client: &Client) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..5 {
        let began = Instant::now();
        ensure!(client.call_bytes(br#"{"spin":{}}"#.to_vec()).await.is_err(), "the loop has ended");
        times.push(began.elapsed());
        // The leader lets costly commands rest after such a failure, which must not count.
        tokio::time::sleep(2 * began.elapsed()).await;
    }
    times.sort();
    Ok(times[times.len() / 2])
}
