//! Notices if the service is split during an import.
//!
//! An import has no session, so the nodes do not know which partition it expects. After a split, the module itself
//! refuses a command whose partition key has moved. A *keyless* command has no partition key, and would silently reach
//! only the half that has stayed.
//!
//! So the import checks that the number of partitions is unchanged before it sends a keyless command. One case remains:
//! the command passes the check, is delayed on its way, and arrives after a whole split. The import therefore checks
//! again when it ends. If the service was split, the error names the last keyless line that was applied.

use quorate_schema::Schema;

use super::file::{CommandFile, CommandLine};
use crate::partitions::index_of;
use crate::place::wrong_place;
use crate::{CallKind, CliError, Cluster, ErrorKind, Result};

pub(super) struct SplitWatch<'a> {
    /// The first cluster of the import. Watching it is enough, because a split takes effect at partition 1 first.
    cluster: &'a Cluster,
    /// `None` if the module cannot be split. The watch then does nothing.
    schema: Option<&'a Schema>,
    /// The number of partitions when this run of the import began.
    partition_count: u32,
    /// The number of the last keyless line that this run has applied.
    last_keyless_line: Option<usize>,
}

impl<'a> SplitWatch<'a> {
    pub(super) async fn begin(cluster: &'a Cluster, schema: Option<&'a Schema>) -> Result<Self> {
        // Only a module with the setting `strict-keys` can be split.
        let schema = schema.filter(|schema| schema.has_strict_keys());
        let partition_count = match cluster.place() {
            // The cluster comes from a *services file*, the user's list of the partitions of each service.
            Some(place) => place.count,
            None if schema.is_some() => {
                cluster.service_size(cluster.deadline()).await?.partition_count
            }
            // The module cannot be split, so this number is never used.
            None => 1,
        };
        Ok(Self { cluster, schema, partition_count, last_keyless_line: None })
    }

    /// Returns the number of partitions that the service must still have when a keyless line is sent.
    pub(super) fn partition_count(&self) -> u32 {
        self.partition_count
    }

    /// Returns true if the line has no partition key. No line counts as keyless if the module cannot be split.
    pub(super) fn is_keyless(&self, line: &CommandLine) -> bool {
        let Some(schema) = self.schema else { return false };
        // `index_of` fails if the line has no partition key from which to compute its partition.
        index_of(schema, CallKind::Command, line.json.get(), self.partition_count as usize).is_err()
    }

    /// Records that this keyless line was applied.
    pub(super) fn note_applied_keyless(&mut self, line: usize) {
        self.last_keyless_line = Some(line);
    }

    /// Returns `stop`, the error that has ended the import at `line`. If the service was split, the error gets a new
    /// hint, because running the same import again would not help.
    ///
    /// `pending` is the number of commands from this line on that were sent, and whose outcome is unknown.
    pub(super) async fn explain_stop(
        &self,
        stop: CliError,
        line: usize,
        pending: usize,
    ) -> CliError {
        // A split causes only refusals. After any other error, the cluster may be unreachable, so it is not asked.
        let is_refusal = stop.kind() == ErrorKind::Refused;
        if !is_refusal || !self.is_split().await.unwrap_or(false) {
            return stop;
        }
        let mut hint = format!(
            "the service was split during the import: with all partitions in the services file, continue with `--from-line {line}`"
        );
        if pending > 0 {
            hint += &format!(
                "\nup to {pending} commands from that line on may have been applied before the split, so look at the data first"
            );
        }
        if let Some(last) = self.last_keyless_line {
            hint += &format!("\n{}", keyless_advice(last));
        }
        stop.hint(hint)
    }

    /// After the last line, fails if a keyless line may have reached only one half.
    pub(super) async fn finish(&self, file: &CommandFile) -> Result<()> {
        let Some(last) = self.last_keyless_line else { return Ok(()) };
        if !self.is_split().await? {
            return Ok(());
        }
        let text = format!(
            "all lines of {} are applied, but the service was split meanwhile",
            file.name()
        );
        Err(wrong_place(text).hint(keyless_advice(last)))
    }

    async fn is_split(&self) -> Result<bool> {
        if self.schema.is_none() {
            return Ok(false);
        }
        let size = self.cluster.service_size(self.cluster.deadline()).await?;
        Ok(size.partition_count > self.partition_count)
    }
}

fn keyless_advice(last_line: usize) -> String {
    format!(
        "check that both halves have the effect of the lines without a key, up to line {last_line}"
    )
}
