//! `quorate work`: a worker that runs a program, or sends a webhook, for each job of a module.
//!
//! A worker opens a session with *capabilities*: names and values, by which the module chooses a worker for each job.
//! The worker then *reports* that the job is done, has failed, or needs more time. There are two kinds of jobs:
//!
//! - `quorate work mails` takes the *typed jobs* with this name. The module's library handles their reports.
//! - `quorate work --capability resize=v1` takes the jobs of a module such as work-queue. That module must have JSON
//!   payloads, and its own commands `done`, `failed` and `renew` for the reports.
//!
//! This file has the flags, and starts one loop of [`quorate_client::worker_loop`] for each partition
//! of the service. The loop passes each job to [`adapter`]. Then [`runner`] runs it, and [`reporters`] sends its
//! result.

mod adapter;
mod cluster;
mod command;
mod job;
mod module_check;
mod outcome;
mod reporters;
mod runner;
mod webhook;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use futures::future::{join_all, try_join_all};
use hyper::Uri;
use quorate_client::ClientBuilder;
use quorate_client::worker_loop::run_worker;
use quorate_layout::names::{CONFIRMS_CAPABILITY, SLOTS_CAPABILITY, WORKER_CAPABILITY};
use tokio::sync::watch;

use self::adapter::CliAdapter;
use self::cluster::{ChosenClusters, ServedCluster, Session};
use self::module_check::{check_report_commands, check_typed_jobs};
use self::runner::{Action, JobRunner};
use self::webhook::Webhook;
use crate::error::{CliError, Result};
use crate::options::{GlobalArgs, parse_timeout};
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
NAME is that of the jobs in the module. --capability is for a module with its own commands `done`,
`failed` and `renew`, such as work-queue. A job may run more than once, but only one result counts.

With --exec, CMD gets the payload on standard input, and the variables QUORATE_JOB, QUORATE_ATTEMPT,
QUORATE_CAPABILITY and QUORATE_VERSION. With NAME, QUORATE_JOB_KEY has an idempotency key. Its
standard output is the result. If it fails, or is killed at the time limit, the job is tried again.
The attempt ends with CMD, and does not wait for processes that CMD leaves in the background.

--post sends the payload as a webhook, with the header Idempotency-Key. It is signed as in Standard
Webhooks, with the secret in QUORATE_WEBHOOK_SECRET. The body of a response with status 2xx is the
result. After 410 the job has failed, and after any other status it is tried again, but not before
the time in the header Retry-After.

In a service with partitions, the worker serves all of them, and --jobs is for each. Job numbers
repeat among partitions, so CMD also gets QUORATE_JOB_PARTITION. If the services file lists the
empty clusters for a split, the worker follows the split.

After Ctrl-C or SIGTERM, running commands get SIGTERM and have 5 s to end. Unfinished jobs go to
other workers.

Examples:
  quorate work mails --exec ./send-mail
  quorate work order-events --post https://example.org/hooks --jobs 8
  quorate work reports --exec ./make-report --time-limit 2h
  quorate work --capability resize=v1 --exec 'tr a-z A-Z' --jobs 4
  quorate work --capability count=v1 --capability sort=v2 --exec ./handler -o json";

#[derive(Debug, Args)]
pub(crate) struct WorkArgs {
    /// Name of the jobs in the module
    #[arg(conflicts_with = "capabilities", value_parser = parse_name)]
    name: Option<String>,
    /// Kind of job that this worker accepts; can be repeated with other names
    #[arg(long = "capability", value_name = "NAME=VERSION", required_unless_present = "name")]
    #[arg(value_parser = parse_capability)]
    capabilities: Vec<Capability>,
    /// Command that runs each job, with `sh -c`
    #[arg(long, value_name = "CMD")]
    exec: Option<String>,
    /// Address that gets each job as a signed webhook
    #[arg(long, value_name = "URL", conflicts_with_all = ["exec", "capabilities"])]
    #[arg(value_parser = webhook::parse_url)]
    post: Option<Uri>,
    /// Header of each webhook, or @FILE with one on each line; can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE", requires = "post")]
    headers: Vec<String>,
    /// Print each job and count it as done, without doing it
    #[arg(long, conflicts_with_all = ["exec", "post"])]
    print_and_finish: bool,
    /// Time after which an attempt fails; by default 10m or the job's longer lease, and 30s with --post
    #[arg(long, value_name = "TIME", value_parser = parse_time_limit)]
    time_limit: Option<Duration>,
    /// Number of jobs that run at the same time, 1 to 32
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=32))]
    jobs: u32,
    /// Time without contact after which other workers get the jobs
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_timeout)]
    session_timeout: Duration,
    /// Kill running jobs if the cluster is silent, before the session can expire
    #[arg(long)]
    stop_at_deadline: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Capability {
    name: String,
    version: String,
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if !is_valid {
        return Err("expected only a-z, 0-9 and -".to_owned());
    }
    Ok(text.to_owned())
}

fn parse_time_limit(text: &str) -> Result<Duration, String> {
    let limit =
        humantime_serde::re::humantime::parse_duration(text).ok().filter(|limit| !limit.is_zero());
    limit.ok_or_else(|| "expected a time above 0 with a unit, such as 30s or 2h".to_owned())
}

fn parse_capability(text: &str) -> Result<Capability, String> {
    let (name, version) = text.split_once('=').ok_or("expected NAME=VERSION, such as resize=v1")?;
    if !(1..=128).contains(&name.len()) || !(1..=64).contains(&version.len()) {
        return Err("a name must have 1 to 128 bytes, and a version 1 to 64".to_owned());
    }
    // `configure_session` sets these two capabilities itself.
    if name == WORKER_CAPABILITY {
        return Err(format!(
            "{WORKER_CAPABILITY} is reserved; use `quorate work {version}` instead"
        ));
    }
    if name == SLOTS_CAPABILITY {
        return Err(format!("{SLOTS_CAPABILITY} is reserved; use --jobs instead"));
    }
    Ok(Capability { name: name.to_owned(), version: version.to_owned() })
}

impl WorkArgs {
    fn action(&self) -> Result<Action> {
        if let Some(url) = &self.post {
            let webhook = Webhook::new(url.clone(), &self.headers, self.time_limit)?;
            return Ok(Action::Post(Box::new(webhook)));
        }
        match &self.exec {
            // A shell succeeds at an empty command, which is what an unset variable leaves.
            Some(command) if !command.trim().is_empty() => {
                Ok(Action::Exec { command: command.clone(), time_limit: self.time_limit })
            }
            None if self.print_and_finish => Ok(Action::Print),
            _ => Err(CliError::input("the worker has no program that does the jobs").hint(
                "add --exec CMD or --post URL; `quorate console` shows the jobs without taking them",
            )),
        }
    }

    /// Adds the capabilities that tell the module which jobs this worker takes, and how many at a time.
    fn configure_session(&self, mut builder: ClientBuilder) -> ClientBuilder {
        for Capability { name, version } in &self.capabilities {
            builder = builder.capability(name, version);
        }
        if let Some(name) = &self.name {
            // Ask for the typed jobs with this name. Also promise to confirm each job before it begins. The module then
            // withdraws a job that this worker does not confirm within a few seconds.
            builder =
                builder.capability(WORKER_CAPABILITY, name).capability(CONFIRMS_CAPABILITY, "yes");
        }
        builder
            .capability(SLOTS_CAPABILITY, self.jobs.to_string())
            .session_timeout(self.session_timeout)
    }
}

pub(crate) async fn run(args: &WorkArgs, options: &GlobalArgs) -> Result {
    refuse_duplicate_capabilities(args)?;
    let action = args.action()?;
    let mut chosen = ChosenClusters::find(options).await?;
    let mut clusters = chosen.present();
    // Each cluster gets a listener for signals, which its loop takes over. Every listener receives every signal, so the
    // first one can also interrupt the opening of the sessions.
    let mut listeners = listen_for_each(&clusters)?;
    let mut sessions = tokio::select! {
        sessions = open_first_sessions(args, &clusters) => sessions?,
        exit = listeners[0].next() => return Ok(exit),
    };
    eprintln!("waiting for jobs - press Ctrl+C to stop");

    // Each round serves the present partitions, until a signal arrives or a split adds more.
    loop {
        let mut loops = Vec::new();
        for ((cluster, session), signals) in clusters.iter().zip(sessions).zip(listeners) {
            loops.push(
                cluster.naming_errors(serve(args, &action, options, cluster, session, signals)),
            );
        }
        tokio::select! {
            // The same signal ends all loops, so they have the same exit code.
            exits = try_join_all(loops) => return Ok(exits?[0]),
            // A split has ended all sessions, and has taken their jobs back. So the loops can be dropped.
            () = chosen.wait_for_split() => {}
        }
        clusters = chosen.present();
        eprintln!("the service was split; serving its {} partitions", clusters.len());
        listeners = listen_for_each(&clusters)?;
        // Only the first round gets sessions that are already open. With `None`, each new loop opens its own.
        sessions = clusters.iter().map(|_| None).collect();
    }
}

/// The loop of each cluster needs its own listener for signals.
fn listen_for_each(clusters: &[ServedCluster]) -> Result<Vec<Signals>> {
    clusters.iter().map(|_| Signals::new()).collect()
}

fn refuse_duplicate_capabilities(args: &WorkArgs) -> Result<()> {
    let mut names = BTreeSet::new();
    for Capability { name, .. } in &args.capabilities {
        if !names.insert(name) {
            return Err(CliError::input(format!("capability {name} is given twice"))
                .hint("a worker can have only one version of it; start another worker"));
        }
    }
    Ok(())
}

/// Opens a session with each cluster. An unreachable partition gets `None`: its loop connects later, and the other
/// partitions are served meanwhile.
///
/// Fails if no cluster is reachable, or if any cluster fails for a different reason. It then closes all sessions.
async fn open_first_sessions(
    args: &WorkArgs,
    clusters: &[ServedCluster],
) -> Result<Vec<Option<Session>>> {
    let attempts =
        clusters.iter().map(|cluster| cluster.naming_errors(check_and_open(args, cluster)));
    let results = join_all(attempts).await;
    let is_any_open = results.iter().any(|result| result.is_ok());

    let mut sessions = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(session) => sessions.push(Some(session)),
            Err(error) if is_any_open && error.is_unreachable() => sessions.push(None),
            Err(error) => errors.push(error),
        }
    }
    if let Some(error) = errors.into_iter().next() {
        join_all(sessions.into_iter().flatten().map(Session::close)).await;
        return Err(error);
    }
    Ok(sessions)
}

/// Checks that the active module suits this worker, and opens the worker's session.
async fn check_and_open(args: &WorkArgs, cluster: &ServedCluster) -> Result<Session> {
    match &args.name {
        Some(name) => check_typed_jobs(cluster, name).await?,
        None => check_report_commands(cluster).await?,
    }
    cluster.open_session(|builder| args.configure_session(builder)).await
}

/// Runs the jobs of one cluster until a signal arrives. Returns the exit code for that signal.
async fn serve(
    args: &WorkArgs,
    action: &Action,
    options: &GlobalArgs,
    cluster: &ServedCluster,
    first_session: Option<Session>,
    mut signals: Signals,
) -> Result {
    let (stop_jobs, stopped) = watch::channel(());
    let stop = async {
        let exit = signals.next().await;
        // Closing the channel tells the running jobs to end.
        drop(stop_jobs);
        exit
    };
    let runner = JobRunner {
        action,
        format: options.output,
        stops_at_deadline: args.stop_at_deadline,
        stopped,
    };
    let adapter = CliAdapter { args, cluster, runner, options };
    run_worker(&adapter, first_session, stop).await
}
