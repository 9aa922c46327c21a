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

use super::file::{CommandFile, CommandLine};
use super::forwarding::{Forwarder, RefusedCommand};
use super::journal::{Journal, chain_hash};
use super::label::ImportLabel;
use super::past::Past;
use crate::keyed::{KeyedCommand, KeyedOutcome, KeyedSender};
use crate::{Cluster, Result};

/// Half of the commands that a node lets one connection have in flight.
const BATCH_COMMANDS_MAX: usize = quorate_protocol::limits::SESSION_PENDING_MAX / 2;
/// Batches grow until they take this long. Larger ones would gain little, and leave more commands in doubt after a crash.
const BATCH_TIME: Duration = Duration::from_millis(250);

pub(super) struct Target<'a> {
    pub(super) cluster: &'a Cluster,
    journal: Journal,
    resumption: Resumption,
    sender: KeyedSender,
    /// The cluster's applied index before this run.
    index_before_run: u64,
    /// The number of commands for the next batch.
    pub(super) batch_size: usize,
    /// The number of commands that this run has applied.
    pub(super) applied: usize,
}

/// Says whether the import is new or continues an earlier run, and so what the first pass has to do.
enum Resumption {
    /// The import begins. The first pass hashes all commands into the id of the import, from which the idempotency keys
    /// are derived. It also marks the commands before `from_line` as done.
    New { from_line: Option<usize> },
    /// An earlier run has sent, say, 100 commands. To check that these are unchanged, the first pass hashes the first
    /// 100 commands for this target. The result must equal the hash in the journal.
    Continued { left_to_hash: usize, hash: String },
}

/// Says when a command took effect.
pub(super) enum Applied {
    InThisRun,
    /// The cluster has recognised the idempotency key.
    InEarlierRun,
}

impl Applied {
    /// Judges a command that the log entry `index` has executed.
    pub(super) fn at(index: u64, index_before_run: u64) -> Self {
        if index > index_before_run { Self::InThisRun } else { Self::InEarlierRun }
    }
}

impl<'a> Target<'a> {
    /// Opens and locks the journal. `past` is the state of the cluster before this run. With `from_line`, the import
    /// begins again, whatever the journal says.
    pub(super) fn open(
        past: Past<'a>,
        label: Option<&ImportLabel>,
        from_line: Option<usize>,
    ) -> Result<Self> {
        let mut journal = match from_line {
            None => Journal::open(past.journal_path)?,
            Some(_) => Journal::open_as_empty(past.journal_path)?,
        };
        // A reinstallation of the module deletes all data. If one has happened since the import began, start again.
        let is_data_deleted = past.reinstall_index > journal.reinstall_index();
        let resumption = if journal.is_empty() || is_data_deleted {
            let seed = id_seed(past.reinstall_index, label, from_line);
            journal.restart(seed, label, past.reinstall_index, past.last_activation);
            Resumption::New { from_line }
        } else {
            Resumption::Continued { left_to_hash: journal.sent_count(), hash: String::new() }
        };
        Ok(Self {
            cluster: past.cluster,
            journal,
            resumption,
            sender: KeyedSender::new(past.cluster),
            index_before_run: past.applied_index,
            batch_size: 1,
            applied: 0,
        })
    }

    /// In the first pass, takes a command that goes to this target.
    pub(super) fn read_own_command(&mut self, line: &CommandLine) {
        let command = line.json.get();
        match &mut self.resumption {
            Resumption::New { from_line } => {
                self.journal.add_to_id(command);
                if from_line.is_some_and(|first| line.number < first) {
                    self.journal.advance(command);
                }
            }
            Resumption::Continued { left_to_hash, hash } => {
                if *left_to_hash > 0 {
                    *left_to_hash -= 1;
                    *hash = chain_hash(hash, command);
                }
            }
        }
    }

    /// In the first pass, takes a command that goes to another partition. It counts for the id too, because two
    /// different inputs can have the same commands for this partition.
    pub(super) fn read_other_command(&mut self, line: &CommandLine) {
        if matches!(self.resumption, Resumption::New { .. }) {
            self.journal.add_to_id(line.json.get());
        }
    }

    /// After the first pass, fails with the reason if `file` does not continue the input of earlier runs.
    pub(super) fn accept_input(&mut self, file: &CommandFile) -> Result<(), String> {
        let name = file.name();
        // Input from a pipe has no path, so its journal is named after its first command. The journal may thus belong
        // to a finished import of different input. Only the user knows whether this input continues that one.
        if let Some(finished) = self.journal.finished_pipe()
            && file.pipe_hash() != Some(finished)
        {
            return Err(format!("{name} begins like the input of a finished import"));
        }
        if let Resumption::Continued { hash, .. } = &self.resumption
            && hash != self.journal.sent_hash()
        {
            let sent = self.journal.sent_count();
            let earlier = match self.finished_at() {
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

    pub(super) fn is_continued(&self) -> bool {
        matches!(self.resumption, Resumption::Continued { .. })
    }

    /// Returns the time at which the import finished, in microseconds since 1970.
    pub(super) fn finished_at(&self) -> Option<u64> {
        self.journal.finished_at()
    }

    /// Returns the number of this target's commands that are done.
    pub(super) fn done_count(&self) -> usize {
        self.journal.done_count()
    }

    /// Sends a batch, and removes the lines that are done, at least one. An error is about the first line that is left.
    ///
    /// The journal records the outcomes only in memory. The next call saves them, and so does [`Self::save_journal`].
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
            let is_chained = true;
            self.journal
                .begin_attempt(lines.iter().take(count).map(|line| line.json.get()), is_chained)
        };
        let outcomes = self.sender.send_batch(&commands, chain, begin_attempt).await?;
        self.resize_batches(commands.len(), outcomes.len(), started.elapsed());

        for (command, outcome) in commands.iter().zip(outcomes) {
            let json = &*lines[0].json;
            let result = match outcome {
                KeyedOutcome::Applied(index) => Ok(Applied::at(index, self.index_before_run)),
                KeyedOutcome::Refused(refusal) => {
                    // If a split has moved the row, the forwarder tries its new partition. Any other refusal stands.
                    let refused =
                        RefusedCommand { json, idempotency_key: command.idempotency_key, refusal };
                    let begin_attempt =
                        || self.journal.begin_attempt([json.get()].into_iter(), false);
                    forwarder.forward(refused, begin_attempt).await?
                }
            };
            match result.inspect_err(|_| self.journal.note_refusal())? {
                Applied::InThisRun => self.applied += 1,
                Applied::InEarlierRun => {}
            }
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

    /// Returns the number of commands that were sent, and whose outcome is unknown.
    pub(super) fn pending_count(&self) -> usize {
        self.journal.pending_count()
    }

    pub(super) fn save_journal(&self) -> Result<()> {
        self.journal.save()
    }

    /// Records in memory that all commands of `file` are done.
    pub(super) fn finish(&mut self, file: &CommandFile) {
        self.journal.finish(file.pipe_hash());
    }
}

/// Returns the string from which the id of an import is hashed, together with all commands.
///
/// Equal inputs with the same label get equal ids on any machine, so the cluster recognises a repeat even without a
/// journal. With `from_line`, the user wants commands to be sent again, so the current time makes the id unique.
fn id_seed(reinstall_index: u64, label: Option<&ImportLabel>, from_line: Option<usize>) -> String {
    match (label, from_line) {
        // Release 0.1.3 hashes these exact words. Different ones would change all idempotency keys.
        (None, None) => format!("{reinstall_index} None"),
        (Some(label), None) => format!("{reinstall_index} label {label}"),
        (_, Some(_)) => format!("{reinstall_index} Some({:?})", SystemTime::now()),
    }
}
