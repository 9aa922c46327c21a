//! The part of an import that goes to one cluster, its *target*. An import applies a file of commands exactly once.
//!
//! Suppose that an import is killed while it sends the commands 100 to 120 to this cluster. The target's *journal*, a
//! local file, then says that 99 commands are *done*. The others are *pending*: they were sent, but their outcome is
//! unknown. Each target has its own journal, because a partition can be restored or reinstalled alone.
//!
//! The next run reads the file twice. The first pass sends nothing, and checks that these 120 commands are unchanged.
//! The second pass skips 99 commands, and repeats the others with the same idempotency keys and the same
//! [chain](quorate_protocol::v2::ChainLink). Both are derived from the *id* of the import, a hash of all commands, which
//! the first run has computed in its own first pass.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use quorate_admin_api::rfc3339;
use tokio::time::Instant;

use super::ImportOptions;
use super::file::{CommandFile, CommandLine};
use super::forwarding::Forwarder;
use super::journal::{ImportState, Journal, chain_hash, unusable};
use super::label::ImportLabel;
use super::past::Past;
use crate::keyed::{KeyedCommand, KeyedOutcome, KeyedSender};
use crate::{CliError, Cluster, Result};

/// Half of the commands that a node lets one connection have in flight.
const BATCH_COMMANDS_MAX: usize = quorate_protocol::limits::SESSION_PENDING_MAX / 2;
/// Batches grow until they take this long. Larger ones would gain little, and leave more commands in doubt after a crash.
const BATCH_TIME: Duration = Duration::from_millis(250);

pub(super) struct Target<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) journal: Journal,
    pub(super) resumption: Resumption,
    sender: KeyedSender,
    /// The cluster's applied index before this run.
    index_before_run: u64,
    /// True until the first answer, if only another import can have sent the first command of this run.
    expects_new: bool,
    /// Set if the cluster knew that command nevertheless.
    pub(super) has_met_twin: bool,
    /// The number of commands for the next batch.
    pub(super) batch_size: usize,
    /// The number of commands that this run has applied.
    pub(super) applied: usize,
}

/// Says whether the import is new or continues an earlier run, and so what the first pass has to do.
pub(super) enum Resumption {
    /// The import begins. The first pass hashes all commands into the id of the import, from which the idempotency keys
    /// are derived. It also marks the commands before `from_line` as done.
    New { from_line: Option<usize> },
    /// An earlier run has sent, say, 100 commands. To check that these are unchanged, the first pass hashes the first
    /// 100 commands for this target. The result must equal the hash in the journal.
    Continued { left_to_hash: usize, hash: String },
}

impl<'a> Target<'a> {
    /// Opens and locks the journal. `past` is the state of the cluster before this run. With `from_line`, the import
    /// begins again, whatever the journal says.
    pub(super) fn open(
        past: Past<'a>,
        options: &ImportOptions,
        from_line: Option<usize>,
    ) -> Result<Self> {
        let label = options.label.as_ref();
        if let Some(twin) = past.relatives.twin.as_ref().filter(|_| from_line.is_none()) {
            if !options.continues {
                let text = "an import from a different path or pipe has sent these commands, or the first of them";
                return Err(super::twin_error(text));
            }
            std::fs::rename(twin, &past.journal_path).map_err(|error| unusable(twin, &error))?;
        }
        let mut journal = Journal::open(past.journal_path.clone(), from_line.is_some())?;
        // A reinstallation of the module deletes all data. If one has happened since the import began, start again.
        let is_data_deleted = past.reinstall_index > journal.state.reinstalled;
        let resumption = if journal.state.id.is_empty() || is_data_deleted {
            let seed = id_seed(past.reinstall_index, label, from_line);
            journal.state = ImportState::new(seed, label.cloned(), &past);
            Resumption::New { from_line }
        } else {
            Resumption::Continued { left_to_hash: journal.state.sent_count(), hash: String::new() }
        };
        Ok(Self {
            cluster: past.cluster,
            expects_new: label.is_none()
                && !options.continues
                && journal.state.pending_count() == 0,
            has_met_twin: false,
            journal,
            resumption,
            sender: KeyedSender::new(past.cluster),
            index_before_run: past.applied_index,
            batch_size: 1,
            applied: 0,
        })
    }

    /// In the first pass, takes each command. One for another partition counts for the id too, because two different
    /// inputs can have the same commands for this partition.
    pub(super) fn read_command(&mut self, line: &CommandLine, is_own: bool) {
        let command = line.json.get();
        match &mut self.resumption {
            Resumption::New { from_line } => {
                self.journal.state.id = chain_hash(&self.journal.state.id, command);
                if is_own && from_line.is_some_and(|first| line.number < first) {
                    self.journal.advance(command);
                }
            }
            Resumption::Continued { left_to_hash, hash } if is_own && *left_to_hash > 0 => {
                *left_to_hash -= 1;
                *hash = chain_hash(hash, command);
            }
            Resumption::Continued { .. } => {}
        }
    }

    /// After the first pass, fails with the reason if `file` does not continue the input of earlier runs.
    pub(super) fn accept_input(&mut self, file: &CommandFile) -> Result<(), String> {
        let name = file.name();
        // Input from a pipe has no path, so its journal is named after its first command. The journal may thus belong
        // to a finished import of different input. Only the user knows whether this input continues that one.
        if let Some(finished) = &self.journal.state.finished
            && file.pipe_hash().is_some_and(|hash| hash != finished)
        {
            return Err(format!("{name} begins like the input of a finished import"));
        }
        if let Resumption::Continued { hash, .. } = &self.resumption
            && hash != self.journal.state.sent_hash()
        {
            let sent = self.journal.state.sent_count();
            let earlier = match self.journal.state.finished_at {
                Some(end) => format!("an import that finished at {}", rfc3339(end)),
                None => "an earlier run".to_owned(),
            };
            return Err(format!(
                "{earlier} has sent {sent} commands of {name}, and these have changed"
            ));
        }
        self.journal.set_input(&file.hash);
        Ok(())
    }

    /// Sends a batch, and removes the lines that are done, at least one. An error is about the first line that is left.
    ///
    /// The journal records the outcomes only in memory. The next call saves them, and so does [`Journal::save`].
    /// If `partition_count` is set, the commands are sent only while the service has this number of partitions.
    pub(super) async fn send(
        &mut self,
        lines: &mut VecDeque<CommandLine>,
        partition_count: Option<u32>,
        forwarder: &mut Forwarder,
    ) -> Result<()> {
        let started = Instant::now();
        let command = |(offset, line): (usize, &CommandLine)| KeyedCommand {
            partition_count,
            ..KeyedCommand::from_json(self.journal.idempotency_key(offset), &line.json)
        };
        let commands: Vec<_> =
            lines.iter().take(self.batch_size).enumerate().map(command).collect();
        let chain = Some(self.journal.chain_start());
        // `begin_attempt` marks the commands as pending. If `?` returns an error here or below, they stay pending. In
        // contrast, an error in `result` means that the cluster has refused the command.
        let begin_attempt = |count| {
            self.journal.begin_attempt(lines.iter().take(count).map(|line| line.json.get()), true)
        };
        let outcomes = self.sender.send_batch(&commands, chain, begin_attempt).await?;
        self.resize_batches(commands.len(), outcomes.len(), started.elapsed());

        for (command, outcome) in commands.iter().zip(outcomes) {
            let json = &*lines[0].json;
            let result = match outcome {
                KeyedOutcome::Applied(index) => Ok(index > self.index_before_run),
                KeyedOutcome::Refused(refusal) => {
                    // If a split has moved the row, the forwarder tries its new partition. Any other refusal stands.
                    let begin_attempt =
                        || self.journal.begin_attempt([json.get()].into_iter(), false);
                    forwarder.forward(json, command.idempotency_key, refusal, begin_attempt).await?
                }
            };
            let is_new = result.inspect_err(|_| self.journal.note_refusal())?;
            // The first batch has only this command, so the run has had no effect.
            if self.expects_new && !is_new {
                self.journal.withdraw();
                self.has_met_twin = true;
                return Err(CliError::input(
                    "the cluster has applied the same commands within the last hour",
                ));
            }
            self.applied += usize::from(is_new);
            self.expects_new = false;
            self.journal.advance(json.get());
            lines.pop_front();
        }
        Ok(())
    }

    fn resize_batches(&mut self, sent: usize, finished: usize, time: Duration) {
        if finished < sent || time > 2 * BATCH_TIME {
            self.batch_size = finished.div_ceil(2);
        } else if time < BATCH_TIME {
            self.batch_size = self.batch_size.max(2 * sent).min(BATCH_COMMANDS_MAX);
        }
    }
}

/// Returns the string from which the id of an import is hashed, together with all commands.
///
/// Equal inputs with the same label get equal ids on any machine, so the cluster recognises a repeat even without a
/// journal. With `from_line`, the user wants commands to be sent again, so the current time makes the id unique.
fn id_seed(reinstall_index: u64, label: Option<&ImportLabel>, from_line: Option<usize>) -> String {
    match (label, from_line) {
        // Earlier releases hash these exact words. With other ids, the cluster would apply their imports again.
        (None, None) => format!("{reinstall_index} None"),
        (Some(label), None) => format!("{reinstall_index} label {label}"),
        (_, Some(_)) => format!("{reinstall_index} Some({:?})", SystemTime::now()),
    }
}
