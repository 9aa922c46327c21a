//! `quorate call --lines`: applies the commands of a file, in order and once each.

use std::env;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_admin_api::{ActivationKindInfo, rfc3339};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep};

use super::journal::{ImportState, Journal, chained, states_in};
use crate::client::identity;
use crate::client::keyed::{KeyedConnection, KeyedOutcome, digest};
use crate::client::partitions::{any_schema, check_place, describe, index_of, on_cluster};
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::payload::by_name::CallKind;
use crate::terminal::input;
use crate::terminal::progress::Progress;

const INPUT_BYTES_MAX: u64 = 1 << 30;
const FROM_LINE_HINT: &str = "nothing was sent; `--from-line N` sends all commands from line N on";
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The commands of a file.
pub(crate) struct Lines {
    name: String,
    /// Names the journal: the path, or for a pipe the first command.
    origin: String,
    /// The hash of all commands, if they come from a pipe.
    pipe_hash: Option<String>,
    /// Each command has the number of its line.
    commands: Vec<(usize, Box<RawValue>)>,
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
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let (name, text) = (input::name(path), input::read_text(path, INPUT_BYTES_MAX)?);
        let mut commands: Vec<(usize, Box<RawValue>)> = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            if line.trim().is_empty() || line.trim_start().starts_with('#') {
                continue;
            }
            let json = serde_json::from_str(line).map_err(|error| {
                let cause = error.to_string().replace(" line 1 column", " column");
                CliError::input(format!("line {number} of {name} is not JSON: {cause}"))
                    .hint("nothing was sent; each line needs a whole command, such as {\"add\":5}")
            })?;
            commands.push((number, json));
        }
        let (_, first) =
            commands.first().ok_or_else(|| CliError::input(format!("{name} has no command")))?;
        let file = path.canonicalize().ok().filter(|it| it.is_file() && path != Path::new("-"));
        let pipe_hash =
            file.is_none().then(|| hash(String::new(), commands.iter().map(|it| it.1.get())));
        let origin = file.map_or_else(|| first.get().to_owned(), |it| it.display().to_string());
        Ok(Self { name, origin, pipe_hash, commands })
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
        let routes = self.routes(&clusters, options).await?;
        let last = self.commands.last().map_or(0, |(line, _)| *line);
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
        let mut targets = Vec::new();
        for (index, (cluster, past)) in clusters.iter().zip(pasts).enumerate() {
            // The other partitions still have their lines.
            let from = from.filter(|_| past.is_restored || restored.is_empty());
            let own = self.commands.iter().zip(&routes).filter(|(_, route)| **route == index);
            let own: Vec<_> = own.map(|((line, json), _)| (*line, json.get())).collect();
            targets.push(on_cluster(cluster, async { self.target(&own, from, past) }).await?);
        }
        let (progress, mut applied, mut failure) = (Progress::new(options), 0, None);
        progress.begin(self.commands.len() as u64, "sending commands");
        for (position, ((line, json), &route)) in self.commands.iter().zip(&routes).enumerate() {
            let (cluster, Target { journal, first_index, connection, passed }) =
                (&clusters[route], &mut targets[route]);
            *passed += 1;
            if *passed <= journal.state.done {
                continue;
            }
            progress.set_position(position as u64);
            match on_cluster(cluster, send(json, journal, connection, cluster)).await {
                Ok(index) => applied += usize::from(index > *first_index),
                Err(error) => {
                    let is_pending = journal.state.pending.is_some();
                    failure = Some(self.stopped_at(*line, &error, is_pending, from));
                    break;
                }
            }
            // The next command for this cluster would save the journal, but it may come much later.
            if routes.get(position + 1) != Some(&route) {
                journal.save()?;
            }
        }
        progress.end();
        for Target { journal, .. } in &mut targets {
            journal.state.finished = self.pipe_hash.clone().filter(|_| failure.is_none());
            journal.save()?;
        }
        let output = ImportOutput { applied, skipped: self.commands.len() - applied };
        failure.map_or(Ok(output), Err)
    }

    /// Returns the index of the cluster of each command.
    async fn routes(&self, clusters: &[GlobalArgs], options: &GlobalArgs) -> Result<Vec<usize>> {
        if clusters.len() == 1 {
            return Ok(vec![0; self.commands.len()]);
        }
        let schema = any_schema(clusters, Instant::now() + options.timeout).await?;
        let route = |(line, json): &(usize, Box<RawValue>)| {
            index_of(&schema, CallKind::Command, json.get(), clusters.len()).map_err(|error| {
                error.about(&format!("line {line} of {}", self.name)).hint(
                    "nothing was sent; commands without a key need a file of their own, and --partition",
                )
            })
        };
        self.commands.iter().map(route).collect()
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

        let prefix = format!("import-{}-", hex::encode(digest(&self.origin)));
        let name = format!("{prefix}{cluster}.json");
        // A restored cluster has another id, but the same activations.
        let is_restored = states_in(directory, &name).is_empty()
            && states_in(directory, &prefix).iter().any(|it| activations.contains(&it.activation));
        let (journal, activation) = (directory.join(name), activations.pop().unwrap_or_default());
        Ok(Past { journal, applied_index, reinstalled, activation, is_restored })
    }

    fn restored(&self, clusters: &[&GlobalArgs]) -> CliError {
        let text =
            format!("{} was sent to the cluster from which this one was restored", self.name);
        let places = clusters.iter().filter_map(|it| it.place().filter(|place| place.count > 1));
        let places: Vec<_> = places.map(|place| place.to_string()).collect();
        if places.is_empty() {
            return CliError::input(text).hint(FROM_LINE_HINT);
        }
        let hint = format!("{FROM_LINE_HINT}, but only to the restored partitions");
        CliError::input(text).about(&places.join(", ")).hint(hint)
    }

    /// Opens the journal of a cluster, whose commands are `own`.
    fn target(&self, own: &[(usize, &str)], from: Option<usize>, past: Past) -> Result<Target> {
        let Past { journal, applied_index, reinstalled, activation, .. } = past;
        let mut journal = Journal::open(journal, from.is_some())?;
        let texts = || own.iter().map(|(_, json)| *json);
        // A reinstallation has deleted the data of earlier runs.
        if journal.state.id.is_empty() || reinstalled > journal.state.reinstalled {
            // Equal inputs get equal idempotency keys on any machine, unless the user asks to send them again. Different
            // inputs can have the same commands for a partition, so all commands count.
            let salt = format!("{reinstalled} {:?}", from.map(|_| SystemTime::now()));
            let id = hash(salt, self.commands.iter().map(|(_, json)| json.get()));
            journal.state = ImportState { id, reinstalled, activation, ..ImportState::default() };
            for (_, json) in own.iter().take_while(|(line, _)| Some(*line) < from) {
                journal.advance(json);
            }
        }
        // Only the user knows whether this is the earlier input with more lines, or a new one.
        if journal.state.finished.is_some() && journal.state.finished != self.pipe_hash {
            let text = format!("{} begins like the input of a finished import", self.name);
            return Err(CliError::input(text).hint(FROM_LINE_HINT));
        }
        if !journal.matches(texts()) {
            let sent = journal.state.done + usize::from(journal.state.pending.is_some());
            let text = format!(
                "an earlier run has sent {sent} commands of {}, and these have changed",
                self.name
            );
            return Err(CliError::input(text).hint(FROM_LINE_HINT));
        }
        journal.save()?;
        Ok(Target { journal, first_index: applied_index, connection: None, passed: 0 })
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
        let text = format!("stopped at line {line} of {}: {}", self.name, error.message());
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

fn hash<'a>(salt: String, commands: impl Iterator<Item = &'a str>) -> String {
    commands.fold(salt, |hash, command| chained(&hash, command))
}

fn state_directory() -> Result<PathBuf> {
    let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    let missing = || CliError::host("set HOME or XDG_STATE_HOME, to keep the progress there");
    state.map(|it| it.join("quorate")).ok_or_else(missing)
}
