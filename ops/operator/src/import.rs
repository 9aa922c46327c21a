//! Applies the commands of a file, in order and once each. `quorate call --lines` and `quorate dev --seed` use this.
//!
//! An import can be interrupted at any moment, and the same call then continues it. For this, each command has an
//! idempotency key, and a local journal records the progress.
//!
//! There is one journal for each cluster, input and label (`label.rs`). A file is recognised by its path, and a pipe by
//! its first command. An import is *finished* once a run has reached the end of its input.
//!
//! A *run* is one call of `import`. Usually, a run sends the lines that earlier runs have not applied, beginning with a
//! line that was interrupted or refused. If the module was reinstalled, which deleted its data, the run sends all
//! lines. If another run is still going on, it fails.
//!
//! In these cases, a run cannot know where to continue. The user must say it with `--from-line`, or begin a new import
//! with `--label`:
//!
//! - A line that was sent has changed.
//! - A line has had no answer for 55 minutes. The cluster remembers its idempotency key only for an hour.
//! - A pipe was imported to its end, and a different input begins with the same command.
//! - The cluster was restored from a backup.
//! - An import of the same commands with a different label is not finished.
//! - The same commands came from a different path or machine. `--continue` says that the file is the same.
//!
//! Nothing is sent until all checks have passed. The steps are:
//!
//! 1. Check that each line is JSON (`file.rs`), or that each row fits its command (`rows.rs`).
//! 2. Find out whether each cluster still has the data of an earlier run (`past.rs`).
//! 3. Look for times in a wrong unit, with the module's schema.
//! 4. Choose the partition of each command (`router.rs`), and compare the commands with the journals (`target.rs`).
//! 5. Send the remaining commands in batches (`batch.rs`). Follow the rows that a split has moved (`forwarding.rs`), and
//!    notice a split that happens meanwhile (`split_watch.rs`).
//!
//! A *target* is one cluster of the import, with its journal, so a service has a target for each partition.

mod batch;
mod file;
mod forwarding;
mod input;
mod journal;
mod json_values;
mod label;
mod past;
mod router;
mod rows;
mod split_watch;
mod summary;
mod target;

use std::path::PathBuf;

use quorate_schema::{Definition, Schema};
use tokio::time::Instant;

use self::batch::Batch;
pub use self::file::CommandFile;
use self::forwarding::Forwarder;
use self::journal::JournalFiles;
pub use self::label::ImportLabel;
use self::past::Past;
use self::router::Router;
pub use self::rows::{
    Backslashes, ByteNotation, ColumnChoice, DateOrder, DecimalMark, EmptyRows, Encoding, Quotes,
    RowOptions, Zone,
};
use self::split_watch::SplitWatch;
pub use self::summary::{Imported, NothingApplied};
use self::target::Target;
use crate::{CliError, ErrorKind, Partitions, Progress, Result, Slug, SuspectTime};

const FROM_LINE_HINT: &str = "nothing was sent; `--from-line N` sends all commands from line N on";
const NEW_LABEL_HINT: &str = "begin a new import with a new `--label`, such as today's date";

#[derive(Debug, Clone, Default)]
pub struct ImportOptions {
    pub label: Option<ImportLabel>,
    /// Sends all commands from this line on as new ones, whatever earlier runs have sent.
    pub from_line: Option<usize>,
    /// Takes an earlier import of the same commands, from a different path or machine, for a run of this one.
    pub continues: bool,
    /// Accepts timestamps in early 1970. They are refused by default, because they are usually seconds or milliseconds
    /// in a field that expects microseconds.
    pub allows_1970: bool,
    /// `None` stands for `$XDG_STATE_HOME/quorate`, or else `~/.local/state/quorate`.
    pub journal_directory: Option<PathBuf>,
}

/// Sends the commands that no earlier run has applied. Stops at the first refusal. Cancel-safe.
pub async fn import(
    mut file: CommandFile,
    options: &ImportOptions,
    partitions: &Partitions,
    progress: &dyn Progress,
) -> Result<Imported> {
    if file.may_be_array()? {
        let schema = find_schema(partitions, partitions.all()?[0].deadline()).await?;
        if schema.is_some_and(|schema| !schema.commands().is_empty()) {
            file.read_as_array()?;
        }
    }
    let file = &file;
    let from_line = options.from_line;
    check_from_line(file, from_line)?;
    let state_home = || Some(xdg::BaseDirectories::new().state_home?.join("quorate"));
    let directory = options.journal_directory.clone().or_else(state_home);
    let directory = directory
        .ok_or_else(|| CliError::host("set HOME or XDG_STATE_HOME, to keep the progress there"))?;
    let clusters = partitions.all()?;

    let journals = JournalFiles::read(directory, file, options.label.as_ref())?;
    let mut pasts = Vec::new();
    for &cluster in &clusters {
        pasts.push(cluster.naming_errors(Past::of(cluster, &journals)).await?);
    }
    if from_line.is_none() {
        refuse_restored(file, &pasts)?;
        refuse_unfinished(file, &pasts)?;
    }

    let schema = find_schema(partitions, clusters[0].deadline()).await?;
    if let Some(schema) = schema.as_ref().filter(|_| !options.allows_1970) {
        check_times(file, schema, from_line.unwrap_or(0))?;
    }
    let router = Router::new(file, schema.as_ref(), partitions.count());
    // A split during this run would make commands without a partition key reach only half of their data.
    let split_watch = SplitWatch::begin(clusters[0], schema.as_ref()).await?;
    // After an earlier split, a partition may answer that a row has moved. `forwarder` then sends the command on.
    let mut forwarder = Forwarder::new(&pasts);
    let mut targets = open_targets(pasts, options)?;
    resume_targets(&mut targets, file, &router)?;
    let reason = NothingApplied::foresee(file, &targets, from_line);
    // An empty table leaves no journal, whose id would be the same for all tables that begin empty.
    if file.count == 0 {
        return Ok(Imported { applied: 0, skipped: 0, reason: Some(reason) });
    }
    targets.iter().try_for_each(|target| target.journal.save())?;

    progress.begin(file.count as u64, "sending commands");
    let result =
        send_all(&mut targets, &mut forwarder, split_watch, file, &router, from_line, progress)
            .await;
    progress.end();
    if result.is_ok() {
        targets.iter_mut().for_each(|target| target.journal.finish(file.pipe_hash()));
    }
    let saved = targets.iter().try_for_each(|target| target.journal.save());
    let applied = outcome_of_run(result, saved)?;
    let reason = if applied == 0 { Some(reason) } else { None };
    Ok(Imported { applied, skipped: file.count - applied, reason })
}

/// Combines the results of sending the commands and of saving the journals. If both have failed, the error of sending
/// comes first and decides the exit code, because it tells whether the last line may have been applied.
fn outcome_of_run(sent: Result<usize>, saved: Result<()>) -> Result<usize> {
    match (sent, saved) {
        (sent, Ok(())) => sent,
        (Ok(_), Err(unsaved)) => Err(unsaved),
        (Err(stop), Err(unsaved)) => Err(stop.and(unsaved)),
    }
}

/// Checks that `from_line` is in the file. The line after the last command is allowed too, and skips all commands.
fn check_from_line(file: &CommandFile, from_line: Option<usize>) -> Result<()> {
    let max = file.last_line + 1;
    if from_line.is_some_and(|line| !(1..=max).contains(&line)) {
        return Err(CliError::input(format!("--from-line must be 1 to {max}")));
    }
    Ok(())
}

/// Refuses a time that is a number in a unit other than microseconds.
fn check_times(file: &CommandFile, schema: &Schema, first_line: usize) -> Result<()> {
    let has_times = schema.types.values().any(Definition::is_timestamp);
    for line in file.commands().take_while(|_| has_times) {
        let line = line?;
        if let Some(time) =
            SuspectTime::find(schema, line.json.get()).filter(|_| line.number >= first_line)
        {
            return Err(CliError::input(format!("{}: {time}", file.location(line.number))).hint(format!(
                "nothing was sent; write \"{}\". If the number is right, add --allow-1970 to `quorate call`",
                time.meant()
            )));
        }
    }
    Ok(())
}

/// Fails if a cluster was restored from a backup after an earlier run. Only the user can find out which commands the
/// backup had.
fn refuse_restored(file: &CommandFile, pasts: &[Past<'_>]) -> Result<()> {
    let restored: Vec<_> = pasts.iter().filter(|past| past.relatives.is_restored).collect();
    if restored.is_empty() {
        return Ok(());
    }
    let text = format!("{} was sent to the cluster from which this one was restored", file.name());
    // If the service has several partitions, name the restored ones, as in `bank 2 of 4`.
    let places = restored.iter().filter_map(|past| past.cluster.place());
    let partition_names: Vec<_> =
        places.filter(|place| place.count > 1).map(ToString::to_string).collect();
    if partition_names.is_empty() {
        return Err(CliError::input(text).hint(FROM_LINE_HINT));
    }
    let hint = format!("{FROM_LINE_HINT}, but only to the restored partitions");
    Err(CliError::input(text).about(&partition_names.join(", ")).hint(hint))
}

/// Fails if the same commands were sent in part with a different label. A label such as the date may have changed between
/// a crash and the repeat, which must not apply that part twice.
fn refuse_unfinished(file: &CommandFile, pasts: &[Past<'_>]) -> Result<()> {
    let Some(other) = pasts.iter().find_map(|past| past.relatives.unfinished.as_ref()) else {
        return Ok(());
    };
    let option = match other {
        Some(label) => format!("with `--label {label}`"),
        None => "without `--label`".to_owned(),
    };
    let text = format!("the import of {} {option} is not finished", file.name());
    Err(CliError::input(text).hint(format!(
        "nothing was sent; run the command {option} to continue it, and add `--from-line {}` to give up its remaining lines",
        file.last_line + 1
    )))
}

/// Only the user knows whether equal commands are the same file again, or a different one.
fn twin_error(text: &str) -> CliError {
    CliError::input(text).hint(format!(
        "nothing was applied; if this is the same file, add `--continue`, which applies no line twice\n\
         if it is a different file, {NEW_LABEL_HINT}"
    ))
}

/// Gets the schema of the active module. Several partitions need it to route the commands. One cluster can do without.
async fn find_schema(partitions: &Partitions, deadline: Instant) -> Result<Option<Schema>> {
    match partitions.described_schema(deadline).await {
        Ok(schema) => Ok(Some(schema)),
        // A module may have no schema, and an identity may lack the right to ask for it.
        Err(error) if partitions.count() == 1 && !error.is_unreachable() => Ok(None),
        Err(error) => Err(error),
    }
}

fn open_targets<'a>(pasts: Vec<Past<'a>>, options: &ImportOptions) -> Result<Vec<Target<'a>>> {
    let is_any_restored = pasts.iter().any(|past| past.relatives.is_restored);
    let mut targets = Vec::new();
    for past in pasts {
        let cluster = past.cluster;
        // After a restore, `from_line` concerns only the restored partitions. The others have lost nothing.
        let keeps_its_journal = is_any_restored && !past.relatives.is_restored;
        let own_from_line = if keeps_its_journal { None } else { options.from_line };
        let target = Target::open(past, options, own_from_line);
        targets.push(target.map_err(|error| cluster.name_partition(error))?);
    }
    Ok(targets)
}

/// Shows every command to every target, so that each finds out where it continues. Fails if the file differs from what
/// a journal has recorded as sent.
fn resume_targets(
    targets: &mut [Target<'_>],
    file: &CommandFile,
    router: &Router<'_>,
) -> Result<()> {
    for command in router.commands() {
        let command = command?;
        for (target_index, target) in targets.iter_mut().enumerate() {
            target.read_command(&command.line, target_index == command.target_index);
        }
    }
    for target in targets {
        if let Err(why) = target.accept_input(file) {
            let hint = format!("{FROM_LINE_HINT}\nif all commands are new, {NEW_LABEL_HINT}");
            return Err(target.cluster.name_partition(CliError::input(why).hint(hint)));
        }
    }
    Ok(())
}

/// Sends each command that is not done yet to its target. Returns the number of commands that this run has applied.
async fn send_all(
    targets: &mut [Target<'_>],
    forwarder: &mut Forwarder,
    mut watch: SplitWatch<'_>,
    file: &CommandFile,
    router: &Router<'_>,
    from_line: Option<usize>,
    progress: &dyn Progress,
) -> Result<usize> {
    let mut done_counts: Vec<_> = targets.iter().map(|target| target.journal.state.done).collect();
    let mut position = done_counts.iter().sum::<usize>();
    let remaining = router.commands().filter(|command| {
        let Ok(command) = command else { return true };
        let left_to_skip = &mut done_counts[command.target_index];
        let is_done = *left_to_skip > 0;
        *left_to_skip = left_to_skip.saturating_sub(1);
        !is_done
    });
    let mut remaining = remaining.peekable();
    // The target whose last outcomes are only in memory. Its next `send` saves them together with the new pending
    // commands, so consecutive batches for one target need only one disk write each.
    let mut unsaved_target: Option<usize> = None;
    while let Some(first) = remaining.next() {
        // Each line was checked before, so an error means that the file has changed or cannot be read.
        let first = first.map_err(|error| {
            error.hint("run the command again, without `--from-line`; it applies no line twice")
        })?;
        let target_index = first.target_index;
        // When the input turns to a different target, that next `send` may come much later, so save the outcomes now.
        if let Some(previous) = unsaved_target.replace(target_index)
            && previous != target_index
        {
            targets[previous].journal.save()?;
        }

        let target = &mut targets[target_index];
        let cluster = target.cluster;
        let mut batch = Batch::gather(first, &mut remaining, target.batch_size, &watch);
        position += batch.lines.len();
        // A *keyless* command has no partition key. After a split, it would reach only half of its data. So it is sent
        // only while the number of partitions is unchanged.
        let required_count = if batch.has_keyless() { Some(watch.partition_count()) } else { None };
        while !batch.lines.is_empty() {
            progress.set_position((position - batch.lines.len()) as u64);
            let result = cluster
                .naming_errors(target.send(&mut batch.lines, required_count, forwarder))
                .await;
            if let Some(line) = batch.last_applied_keyless() {
                watch.note_applied_keyless(line);
            }
            if let Err(error) = result {
                let line = batch.lines[0].number;
                let stop = stopped_at(line, file, target, from_line, &error);
                let pending = target.journal.state.pending_count();
                return Err(watch.explain_stop(stop, line, pending).await);
            }
        }
    }
    watch.finish(file).await?;
    Ok(targets.iter().map(|target| target.applied).sum())
}

/// Returns the error for a command that has failed, with advice on how to continue.
fn stopped_at(
    line: usize,
    file: &CommandFile,
    target: &Target<'_>,
    from_line: Option<usize>,
    error: &CliError,
) -> CliError {
    let text = format!("stopped at {}: {}", file.location(line), error.message());
    if target.has_met_twin {
        return twin_error(&text);
    }
    let pending = target.journal.state.pending_count();
    let skip = format!("`--from-line {}`", line + 1);
    let rerun = match from_line {
        None => "the same command",
        // The flag would send its lines again.
        Some(_) => "the command without `--from-line`",
    };

    // The outcome is unknown in two cases. In the first, a repeat is not safe: the cluster may have applied the command
    // and forgotten its idempotency key.
    let is_unsafe_to_repeat = error.slug() == Slug::OutcomeUnknown;
    if is_unsafe_to_repeat {
        let hint = match pending {
            0 | 1 => format!(
                "look at the data: if it has this line, continue with {skip}, or else with `--from-line {line}`"
            ),
            _ => format!(
                "look at the data: it has up to {pending} commands from this line on, without a gap. Continue with \
                 `--from-line` and the first line that it lacks"
            ),
        };
        return CliError::new(error.kind(), error.slug(), text).hint(hint);
    }
    // In the second, the command was sent but not answered. A repeat is safe while the cluster remembers the
    // idempotency key. The exit code changes, because `UNREACHABLE` would tell a script that the line was not applied.
    let is_unanswered = pending > 0 && error.is_unreachable();
    if is_unanswered {
        let hint =
            format!("run {rerun} again within 55 minutes; it continues, and applies no line twice");
        return CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text).hint(hint);
    }
    let hint = format!("{rerun} continues at this line, and {skip} after it");
    CliError::new(error.kind(), error.slug(), text).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsaved_journal_does_not_hide_an_unknown_outcome() {
        let stop = CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, "stopped at line 4");
        let error = outcome_of_run(Err(stop), Err(CliError::host("disk full"))).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unknown);
        assert_eq!(error.slug(), Slug::OutcomeUnknown);
        assert_eq!(error.message(), "stopped at line 4\ndisk full");
    }

    #[test]
    fn unsaved_journal_fails_a_run_that_has_sent_all_lines() {
        let unsaved = CliError::host("disk full");
        assert_eq!(outcome_of_run(Ok(3), Err(unsaved.clone())), Err(unsaved));
    }
}
