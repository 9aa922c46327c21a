//! `quorate work`: a worker for the jobs of a module.
//!
//! The module has typed jobs. Or it has the codec JSON, and the commands `done`, `failed` and `renew`, such as
//! work-queue.
//!
//! The worker acknowledges a job when it receives it. If the worker is lost, the job's lease
//! expires, and another worker gets the job. If the session ends, the worker kills its commands,
//! because their results would be too late, and opens a new session.

mod command;
mod job;
mod webhook;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::future::{join_all, try_join_all};
use hyper::Uri;
use quorate_admin_api::PayloadKind;
use quorate_client::{CallError, CallRejection, Client, ConnectionState, ServerRequests};
use quorate_guest::__private::{CONFIRMS_CAPABILITY, JobReports, SLOTS_CAPABILITY, WORK_ON};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

use self::job::{Job, JobOutcome, JobReport, JobRunner, NOT_ASSIGNED};
use self::webhook::Webhook;
use crate::client::identity;
use crate::client::partitions::on_cluster;
use crate::client::session::{Session, call_error};
use crate::client::topology::{discover, discover_members};
use crate::compat::OldJob;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{GlobalArgs, parse_timeout};
use crate::payload::UserPayload;
use crate::payload::by_name::active_schema;
use crate::payload::converter::PayloadConverter;
use crate::terminal::escape::one_line;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
NAME is that of the jobs in the module. --capability is for a module with its own commands `done`,
`failed` and `renew`, such as work-queue. A job may run more than once, but only one result counts.

Without --exec or --post, a job is printed and then counts as done. With --exec, CMD gets the
payload on standard input, and the variables QUORATE_JOB, QUORATE_ATTEMPT, QUORATE_CAPABILITY and
QUORATE_VERSION. With NAME, QUORATE_JOB_KEY has an idempotency key. Its standard output is the
result. If it fails, the job is tried again.

--post sends the payload as a webhook, with the header Idempotency-Key. It is signed as in Standard
Webhooks, with the secret in QUORATE_WEBHOOK_SECRET. The body of a response with status 2xx is the
result. After 410 the job has failed, and after any other status it is tried again, but not before
the time in the header Retry-After.

In a service with partitions, the worker serves all of them, and --jobs is for each. Job numbers
repeat among partitions, so CMD also gets QUORATE_JOB_PARTITION.

After Ctrl-C or SIGTERM, running commands get SIGTERM and have 5 s to end. Unfinished jobs go to
other workers.

Examples:
  quorate work mails --exec ./send-mail
  quorate work order-events --post https://example.org/hooks --jobs 8
  quorate work --capability resize=v1
  quorate work --capability resize=v1 --exec 'tr a-z A-Z' --jobs 4
  quorate work --capability count=v1 --capability sort=v2 --exec ./handler -o json";

/// Pause between attempts to open another session.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time for running jobs to end after a signal, and for the cluster to accept their results.
const STOP_TIMEOUT: Duration = Duration::from_secs(7);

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
    /// Number of jobs that run at the same time, 1 to 32
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=32))]
    jobs: u32,
    /// Time without contact after which other workers get the jobs
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_timeout)]
    session_timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Capability {
    name: String,
    version: String,
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_name = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    is_name.then(|| text.to_owned()).ok_or_else(|| "expected only a-z, 0-9 and -".to_owned())
}

fn parse_capability(text: &str) -> Result<Capability, String> {
    let (name, version) = text.split_once('=').ok_or("expected NAME=VERSION, such as resize=v1")?;
    if !(1..=128).contains(&name.len()) || !(1..=64).contains(&version.len()) {
        return Err("a name must have 1 to 128 bytes, and a version 1 to 64".to_owned());
    }
    if name == WORK_ON {
        return Err(format!("{WORK_ON} is reserved; use `quorate work {version}` instead"));
    }
    if name == SLOTS_CAPABILITY {
        return Err(format!("{SLOTS_CAPABILITY} is reserved; use --jobs instead"));
    }
    Ok(Capability { name: name.to_owned(), version: version.to_owned() })
}

enum SessionEnd {
    Signal(Exit),
    /// The cluster ended the session.
    Lost,
}

pub(crate) async fn run(args: &WorkArgs, options: &GlobalArgs) -> Result {
    check_capabilities(args)?;
    let webhook = args.post.clone().map(|url| Webhook::new(url, &args.headers)).transpose()?;
    let clusters = options.clusters()?;
    // Each of them receives every signal.
    let mut signals = clusters.iter().map(|_| Signals::new()).collect::<Result<Vec<_>>>()?;
    let sessions = tokio::select! {
        sessions = first_sessions(args, &clusters) => sessions?,
        exit = signals[0].next() => return Ok(exit),
    };
    eprintln!("waiting for jobs - press Ctrl+C to stop");
    let workers =
        clusters.iter().zip(sessions).zip(signals).map(|((cluster, session), signals)| {
            on_cluster(cluster, serve(session, args, webhook.clone(), cluster, signals))
        });
    Ok(try_join_all(workers).await?[0])
}

/// Checks the module of each cluster, and opens a session there. A partition that is down has none, so that the
/// others are served meanwhile.
async fn first_sessions(args: &WorkArgs, clusters: &[GlobalArgs]) -> Result<Vec<Option<Session>>> {
    let sessions = clusters.iter().map(|cluster| {
        on_cluster(cluster, async move {
            match &args.name {
                Some(name) => check_jobs(name, cluster).await?,
                None => check_module(cluster).await?,
            }
            open_session(args, cluster).await
        })
    });
    let sessions = join_all(sessions).await;
    let is_any_open = sessions.iter().any(|session| session.is_ok());
    let mut errors = sessions.iter().filter_map(|session| session.as_ref().err());
    let error = errors.find(|error| !is_any_open || error.exit() != Exit::UNREACHABLE).cloned();
    let Some(error) = error else { return Ok(sessions.into_iter().map(Result::ok).collect()) };
    join_all(sessions.into_iter().flatten().map(Session::close)).await;
    Err(error)
}

/// Runs the jobs of one cluster, until a signal comes.
async fn serve(
    mut first: Option<Session>,
    args: &WorkArgs,
    webhook: Option<Webhook>,
    options: &GlobalArgs,
    mut signals: Signals,
) -> Result {
    loop {
        let session = match first.take() {
            Some(session) => session,
            None => tokio::select! {
                session = reopen_session(args, options) => session,
                exit = signals.next() => return Ok(exit),
            },
        };
        match run_jobs(&session.client, args, webhook.clone(), options, &mut signals).await {
            Ok(SessionEnd::Signal(exit)) => {
                // This gives unfinished jobs to other workers at once.
                session.close().await;
                return Ok(exit);
            }
            Ok(SessionEnd::Lost) => {
                let ended = one_line(&session.describe_end().await);
                eprintln!("{ended}; other workers get its jobs; opening another session");
            }
            Err(error) => {
                session.close().await;
                return Err(error);
            }
        }
    }
}

fn check_capabilities(args: &WorkArgs) -> Result<()> {
    let mut names = BTreeSet::new();
    for Capability { name, .. } in &args.capabilities {
        if !names.insert(name) {
            return Err(CliError::input(format!("capability {name} is given twice"))
                .hint("a worker can have only one version of it; start another worker"));
        }
    }
    Ok(())
}

async fn open_session(args: &WorkArgs, options: &GlobalArgs) -> Result<Session> {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    Session::open(options, &topology, deadline, |mut builder| {
        for Capability { name, version } in &args.capabilities {
            builder = builder.capability(name, version);
        }
        if let Some(name) = &args.name {
            builder = builder.capability(WORK_ON, name).capability(CONFIRMS_CAPABILITY, "yes");
        }
        builder
            .capability(SLOTS_CAPABILITY, args.jobs.to_string())
            .session_timeout(args.session_timeout)
    })
    .await
}

/// Retries until it succeeds.
async fn reopen_session(args: &WorkArgs, options: &GlobalArgs) -> Session {
    loop {
        match on_cluster(options, open_session(args, options)).await {
            Ok(session) => return session,
            Err(error) => error.report(options.output, options.is_colored()),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Checks that the active module has these typed jobs. No job has the id 0, so the report changes nothing.
async fn check_jobs(name: &str, options: &GlobalArgs) -> Result<()> {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let session = Session::open(options, &topology, deadline, |builder| builder).await?;
    let outcome = session.client.call_bytes(JobReports::renewal(name, 0).command()).await;
    session.close().await;
    match outcome {
        Err(CallError::Rejected {
            rejection: CallRejection::Application { code: NOT_ASSIGNED, .. },
            ..
        }) => Ok(()),
        Ok(_) | Err(CallError::Rejected { .. }) => {
            let text = format!("the module has no typed jobs `{name}`");
            Err(CliError::new(Exit::REFUSED, Slug::NotApplied, text)
                .hint("jobs with a capability need --capability (docs/build/jobs.md)"))
        }
        Err(error) => Err(call_error(&PayloadConverter::new(&topology), error, deadline).await),
    }
}

/// Checks that the active module takes the reports of a worker. Otherwise, the worker would wait for ever.
async fn check_module(options: &GlobalArgs) -> Result<()> {
    // The schema comes from the admin API, which only operators can use.
    if identity::check_operator().is_err() {
        return Ok(());
    }
    let deadline = Instant::now() + options.timeout;
    let topology = discover_members(options, deadline).await?;
    let schema = match active_schema(&topology, deadline).await {
        Err(error) if matches!(error.slug(), Slug::NoSchema | Slug::NodeTooOld) => {
            let probe = serde_json::from_str(OldJob::PROBE).expect("the probe is JSON");
            let converter = PayloadConverter::new(&topology);
            let probe =
                converter.to_bytes(PayloadKind::Command, UserPayload::Json(probe), deadline);
            return probe.await.map(drop).map_err(|_| error);
        }
        schema => schema?,
    };
    let commands = schema.commands();
    let missing = ["done", "failed", "renew"]
        .into_iter()
        .find(|name| commands.iter().all(|command| command.name != *name));
    let Some(missing) = missing else {
        return Ok(());
    };
    let text = format!("the module {} has no command `{missing}` for workers", schema.name);
    Err(CliError::new(Exit::REFUSED, Slug::NotApplied, text)
        .hint("docs/build/jobs.md shows the commands that a worker needs"))
}

/// Runs the jobs of one session.
async fn run_jobs(
    client: &Client,
    args: &WorkArgs,
    webhook: Option<Webhook>,
    options: &GlobalArgs,
    signals: &mut Signals,
) -> Result<SessionEnd> {
    let mut requests = client.requests().expect("this is the only receiver");
    let mut state = client.state();
    let (stop, stopped) = watch::channel(());
    let runner = Arc::new(JobRunner {
        client: client.clone(),
        name: args.name.clone(),
        exec: args.exec.clone(),
        webhook,
        format: options.output,
        stopped,
    });
    let partition = options.place().filter(|place| place.count > 1).map(|place| place.partition);
    // Dropping the set kills the commands that still run.
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            exit = signals.next() => {
                drop(stop);
                let deadline = Instant::now() + STOP_TIMEOUT;
                while let Ok(Some(report)) = timeout_at(deadline, running.join_next()).await {
                    print_report(report, options)?;
                }
                return Ok(SessionEnd::Signal(exit));
            }
            job = next_job(&mut requests), if running.len() < args.jobs as usize => match job? {
                Some(job) => drop(running.spawn(Arc::clone(&runner).run(job.of(partition)))),
                None => return Ok(SessionEnd::Lost),
            },
            Some(report) = running.join_next() => print_report(report, options)?,
            // Notices the end of the session also while no more jobs are accepted. Nothing else
            // disconnects the client.
            _ = state.wait_for(|state| *state == ConnectionState::Disconnected) => {
                return Ok(SessionEnd::Lost);
            }
        }
    }
}

/// Returns the next job, or `None` when the session has ended.
async fn next_job(requests: &mut ServerRequests) -> Result<Option<Job>> {
    let Some(request) = requests.next().await else {
        return Ok(None);
    };
    let job = Job::parse(&request.payload)?;
    request.ack();
    Ok(Some(job))
}

fn print_report(report: Result<Result<JobReport>, JoinError>, options: &GlobalArgs) -> Result<()> {
    let report =
        report.map_err(|error| CliError::host(format!("the task of a job: {error}")))??;
    match report.outcome {
        // Another worker will report the job.
        JobOutcome::GivenBack => Ok(()),
        _ => report.print(options.output),
    }
}
