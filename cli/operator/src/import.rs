//! `quorate call --lines`: applies the commands of a file, in order and once each.

use std::env;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_admin_api::{ActivationKindInfo, rfc3339};
use quorate_schema::Schema;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep};

use super::file::{CommandFile, CommandLine};
use super::journal::{ImportState, Journal, chained, states_in};
use super::mistakes;
use crate::client::identity;
use crate::client::keyed::{KeyedConnection, KeyedOutcome, digest};
use crate::client::partitions::{any_schema, check_place, describe, index_of, on_cluster};
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::payload::by_name::CallKind;
use crate::terminal::progress::Progress;

const FROM_LINE_HINT: &str = "nothing was sent; `--from-line N` sends all commands from line N on";
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The commands of a file.
pub(crate) struct Lines {
    file: CommandFile,
    /// True if a time may look like seconds or milliseconds.
    allows_1970: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct ImportOutput {
    pub(crate) applied: usize,
    /// Commands that an earlier run has applied, or that precede `--from-line`.
    pub(crate) skipped: usize,
}

/// The part of an import that goes to one cluster. Each partition has its own journal, because it can be restored or
/// reinstalled alone.
struct Target {
    journal: Journal,
    /// The log index before the import.
    first_index: u64,
    connection: Option<KeyedConnection>,
    /// The number of its commands that the import has passed.
    passed: usize,
}

/// The comparison of a journal with the file, while the file is read.
enum Resumption {
    /// The import is new. Its id is a hash of all commands, and it skips those before the line `from`.
    New { from: Option<usize> },
    /// So many commands were sent and are not compared yet. The others have this hash.
    Continued { left: usize, hash: String },
}

/// Chooses the cluster of each command.
struct Router<'a> {
    file: &'a CommandFile,
    /// `None` if there is only one cluster.
    schema: Option<&'a Schema>,
    count: usize,
}

impl Router<'_> {
    /// Returns the commands, each with the index of its cluster.
    fn commands(&self) -> impl Iterator<Item = Result<(CommandLine, usize)>> + Send {
        self.file.commands().map(|command| {
            let command = command?;
            let Some(schema) = self.schema else { return Ok((command, 0)) };
            let index = index_of(schema, CallKind::Command, command.json.get(), self.count);
            let index = index.map_err(|error| {
                error.about(&format!("line {} of {}", command.number, self.file.name)).hint(
                    "nothing was sent; commands without a key need a file of their own, and --partition",
                )
            })?;
            Ok((command, index))
        })
    }
}

/// The state of a cluster before the import.
struct Past {
    journal: PathBuf,
    applied_index: u64,
    /// As in [`ImportState`].
    reinstalled: u64,
    activation: String,
    /// True if the input was sent to the cluster from which this one was restored. An unknown part of it has survived.
    is_restored: bool,
}

impl Lines {
    /// Checks that all lines are JSON. Blocks.
    pub(crate) fn read(path: &Path, allows_1970: bool) -> Result<Self> {
        Ok(Self { file: CommandFile::open(path)?, allows_1970 })
    }

    /// Sends the commands that no earlier run has applied, or those from the line `from` on. Stops at the first
    /// refusal. The journal is in `directory`, or else in the user's directory for state. Cancel-safe.
    pub(crate) async fn import(
        &self,
        from: Option<usize>,
        directory: Option<&Path>,
        options: &GlobalArgs,
    ) -> Result<ImportOutput> {
        let clusters = options.clusters()?;
        let last = self.file.last_line;
        if from.is_some_and(|from| !(1..=last + 1).contains(&from)) {
            return Err(CliError::input(format!("--from-line must be 1 to {}", last + 1)));
        }
        let directory = directory.map_or_else(state_directory, |it| Ok(it.to_owned()))?;
        let mut pasts = Vec::new();
        for cluster in &clusters {
            pasts.push(on_cluster(cluster, self.past(&directory, cluster)).await?);
        }
        let restored = clusters.iter().zip(&pasts).filter(|(_, past)| past.is_restored);
        let restored: Vec<_> = restored.map(|(cluster, _)| cluster).collect();
        if from.is_none() && !restored.is_empty() {
            return Err(self.restored(&restored));
        }
        let is_partitioned = clusters.len() > 1;
        let schema = match any_schema(&clusters, Instant::now() + options.timeout).await {
            // A module may have no schema, and a node of an old release does not describe it.
            Err(error) if !is_partitioned && error.exit() != Exit::UNREACHABLE => None,
            schema => Some(schema?),
        };
        if let Some(schema) = &schema {
            mistakes::check(&self.file, schema, self.allows_1970, from)?;
        }
        let schema = schema.as_ref().filter(|_| is_partitioned);
        let router = Router { file: &self.file, schema, count: clusters.len() };

        let mut opened = Vec::new();
        let is_any_restored = !restored.is_empty();
        for (cluster, past) in clusters.iter().zip(pasts) {
            // The other partitions still have their lines.
            let from = from.filter(|_| past.is_restored || !is_any_restored);
            opened.push(on_cluster(cluster, async { Target::open(past, from) }).await?);
        }
        for command in router.commands() {
            let (command, route) = command?;
            for (index, (target, resumption)) in opened.iter_mut().enumerate() {
                resumption.read(&command, index == route, &mut target.journal);
            }
        }
        for (cluster, (target, resumption)) in clusters.iter().zip(&opened) {
            on_cluster(cluster, async { self.check_resumed(&target.journal, resumption) }).await?;
        }
        let mut targets: Vec<_> = opened.into_iter().map(|(target, _)| target).collect();
        targets.iter().try_for_each(|target| target.journal.save())?;

        let progress = Progress::new(options);
        progress.begin(self.file.count as u64, "sending commands");
        let applied = self.send_all(&router, &clusters, &mut targets, from, &progress).await;
        progress.end();
        for Target { journal, .. } in &mut targets {
            journal.state.finished = self.file.pipe_hash.clone().filter(|_| applied.is_ok());
            journal.save()?;
        }
        applied.map(|applied| ImportOutput { applied, skipped: self.file.count - applied })
    }

    /// Returns the number of commands that this run has applied.
    async fn send_all(
        &self,
        router: &Router<'_>,
        clusters: &[GlobalArgs],
        targets: &mut [Target],
        from: Option<usize>,
        progress: &Progress,
    ) -> Result<usize> {
        let mut applied = 0;
        let mut unsaved: Option<usize> = None;
        for (position, command) in (0..).zip(router.commands()) {
            let (CommandLine { number, json }, route) = command.map_err(|error| {
                error.hint("run the command again, without `--from-line`; it applies no line twice")
            })?;
            // The next command for that cluster would save its journal, but it may come much later.
            if let Some(previous) = unsaved.take_if(|previous| *previous != route) {
                targets[previous].journal.save()?;
            }
            let cluster = &clusters[route];
            let Target { journal, first_index, connection, passed } = &mut targets[route];
            *passed += 1;
            if *passed <= journal.state.done {
                continue;
            }
            progress.set_position(position);
            let sent = on_cluster(cluster, send(&json, journal, connection, cluster)).await;
            let is_pending = journal.state.pending.is_some();
            let index = sent.map_err(|error| self.stopped_at(number, &error, is_pending, from))?;
            applied += usize::from(index > *first_index);
            unsaved = Some(route);
        }
        Ok(applied)
    }

    /// Compares a cluster with the journals of this input in `directory`.
    async fn past(&self, directory: &Path, options: &GlobalArgs) -> Result<Past> {
        let deadline = Instant::now() + options.timeout;
        check_place(options, deadline).await?;
        let History { cluster, applied_index, activations } =
            History::of(options, deadline).await?;
        let reinstall = activations.iter().rfind(|(_, _, is_reinstall)| *is_reinstall);
        let reinstalled = reinstall.map_or(0, |(index, ..)| *index);
        let kept = activations.iter().filter(|(index, ..)| *index >= reinstalled);
        let mut activations: Vec<_> =
            kept.map(|(index, time, _)| format!("{index} {time}")).collect();

        let prefix = format!("import-{}-", hex::encode(digest(&self.file.origin)));
        let name = format!("{prefix}{cluster}.json");
        // A restored cluster has another id, but the same activations.
        let is_restored = states_in(directory, &name).is_empty()
            && states_in(directory, &prefix).iter().any(|it| activations.contains(&it.activation));
        let (journal, activation) = (directory.join(name), activations.pop().unwrap_or_default());
        Ok(Past { journal, applied_index, reinstalled, activation, is_restored })
    }

    fn restored(&self, clusters: &[&GlobalArgs]) -> CliError {
        let text =
            format!("{} was sent to the cluster from which this one was restored", self.file.name);
        let places = clusters.iter().filter_map(|it| it.place().filter(|place| place.count > 1));
        let places: Vec<_> = places.map(|place| place.to_string()).collect();
        if places.is_empty() {
            return CliError::input(text).hint(FROM_LINE_HINT);
        }
        let hint = format!("{FROM_LINE_HINT}, but only to the restored partitions");
        CliError::input(text).about(&places.join(", ")).hint(hint)
    }

    /// Fails unless the file begins with the commands that earlier runs have sent to a cluster.
    fn check_resumed(&self, journal: &Journal, resumption: &Resumption) -> Result<()> {
        let CommandFile { name, pipe_hash, .. } = &self.file;
        // Only the user knows whether this is the earlier input with more lines, or a new one.
        if journal.state.finished.is_some() && journal.state.finished != *pipe_hash {
            let text = format!("{name} begins like the input of a finished import");
            return Err(CliError::input(text).hint(FROM_LINE_HINT));
        }
        let (sent, sent_hash) = journal.sent();
        if matches!(resumption, Resumption::Continued { hash, .. } if hash != sent_hash) {
            let text = format!(
                "an earlier run has sent {sent} commands of {name}, and these have changed"
            );
            return Err(CliError::input(text).hint(FROM_LINE_HINT));
        }
        Ok(())
    }

    fn stopped_at(
        &self,
        line: usize,
        error: &CliError,
        is_pending: bool,
        from: Option<usize>,
    ) -> CliError {
        // The flag would send its lines again.
        let same = from.map_or("the same command", |_| "the command without `--from-line`");
        let text = format!("stopped at line {line} of {}: {}", self.file.name, error.message());
        let skip = format!("`--from-line {}`", line + 1);
        let (exit, slug) = (error.exit(), error.slug());
        if slug == Slug::OutcomeUnknown {
            let hint = format!(
                "look at the data: if it has this line, continue with {skip}, or else with `--from-line {line}`"
            );
            CliError::new(exit, slug, text).hint(hint)
        } else if is_pending && exit == Exit::UNREACHABLE {
            CliError::new(Exit::UNKNOWN, Slug::OutcomeUnknown, text).hint(format!(
                "run {same} again within 55 minutes; it continues, and applies no line twice"
            ))
        } else {
            CliError::new(exit, slug, text)
                .hint(format!("{same} continues at this line, and {skip} behind it"))
        }
    }
}

impl Target {
    /// Opens the journal of a cluster. It is complete once the resumption has read all commands.
    fn open(past: Past, from: Option<usize>) -> Result<(Self, Resumption)> {
        let Past { journal, applied_index, reinstalled, activation, .. } = past;
        let mut journal = Journal::open(journal, from.is_some())?;
        // A reinstallation has deleted the data of earlier runs.
        let resumption = if journal.state.id.is_empty() || reinstalled > journal.state.reinstalled {
            // Equal inputs get equal idempotency keys on any machine, unless the user asks to send them again.
            let id = format!("{reinstalled} {:?}", from.map(|_| SystemTime::now()));
            journal.state = ImportState { id, reinstalled, activation, ..ImportState::default() };
            Resumption::New { from }
        } else {
            Resumption::Continued { left: journal.sent().0, hash: String::new() }
        };
        Ok((Self { journal, first_index: applied_index, connection: None, passed: 0 }, resumption))
    }
}

impl Resumption {
    /// Takes the next command of the file. `is_own` is true if it goes to the cluster of this journal.
    fn read(&mut self, command: &CommandLine, is_own: bool, journal: &mut Journal) {
        let json = command.json.get();
        match self {
            Self::New { from } => {
                // Different inputs can have the same commands for a partition, so all commands count.
                journal.state.id = chained(&journal.state.id, json);
                if is_own && Some(command.number) < *from {
                    journal.advance(json);
                }
            }
            Self::Continued { left: left @ 1.., hash } if is_own => {
                *left -= 1;
                *hash = chained(hash, json);
            }
            Self::Continued { .. } => {}
        }
    }
}

/// The facts that tell whether a cluster still has the data of an earlier run.
struct History {
    cluster: String,
    applied_index: u64,
    /// The index and the time of each activation, and whether it has deleted the data.
    activations: Vec<(u64, String, bool)>,
}

impl History {
    async fn of(options: &GlobalArgs, deadline: Instant) -> Result<Self> {
        let topology = discover(options, deadline).await?;
        if identity::check_operator().is_err() {
            let endpoints = topology.session_endpoints(options.endpoints());
            let (description, applied_index) = describe(endpoints, deadline).await?;
            let activations = description.activations.iter();
            let activations =
                activations.map(|it| (it.index, rfc3339(it.time_us), it.is_reinstall));
            let cluster = hex::encode(description.cluster);
            return Ok(Self { cluster, applied_index, activations: activations.collect() });
        }
        let status = topology.request(deadline, async |admin| admin.status().await).await?;
        let overview = topology.request(deadline, async |admin| admin.modules().await).await?;
        let cluster = status.cluster_id.ok_or_else(|| {
            CliError::new(Exit::UNREACHABLE, Slug::NoLeader, "the cluster is not formed yet")
        })?;
        let activations = overview
            .history
            .into_iter()
            .map(|it| (it.index, it.time, it.activation_kind == ActivationKindInfo::Reinstall));
        Ok(Self {
            cluster,
            applied_index: overview.applied_index,
            activations: activations.collect(),
        })
    }
}

/// Repeats the next command of the journal until it has an outcome or its time ends. Returns its log index.
async fn send(
    json: &RawValue,
    journal: &mut Journal,
    connection: &mut Option<KeyedConnection>,
    options: &GlobalArgs,
) -> Result<u64> {
    let deadline = Instant::now() + options.timeout;
    let mut failures = 0;
    loop {
        let attempt = async {
            let mut leader = match connection.take() {
                Some(leader) => leader,
                None => KeyedConnection::open(options, failures, deadline).await?,
            };
            let frame = leader.encode(journal.key(), json, deadline).await?;
            journal.begin(json.get())?;
            let outcome = leader.send(frame, deadline).await?;
            *connection = Some(leader);
            Ok::<_, CliError>(outcome)
        };
        match Box::pin(attempt).await {
            Ok(KeyedOutcome::Applied(index)) => {
                journal.advance(json.get());
                return Ok(index);
            }
            Ok(KeyedOutcome::Refused(error)) => {
                journal.note_refusal();
                return Err(error);
            }
            Err(error)
                if error.exit() != Exit::UNREACHABLE
                    || Instant::now() + RETRY_PAUSE >= deadline =>
            {
                return Err(error);
            }
            Err(_) => failures += 1,
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn state_directory() -> Result<PathBuf> {
    let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    let missing = || CliError::host("set HOME or XDG_STATE_HOME, to keep the progress there");
    state.map(|it| it.join("quorate")).ok_or_else(missing)
}
