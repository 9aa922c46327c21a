//! Forwards a command of an import to another partition, if a split has moved the command's row there.
//!
//! A command that names an order by its id first goes to the partition that the hash of this id selects. But a split
//! may have moved the order to the partition of its customer. The first partition then refuses the command, and its
//! refusal says where the order is. A repeat of the command gets the same refusal.

use serde_json::value::RawValue;

use super::past::Past;
use crate::keyed::{KeyedCommand, KeyedOutcome, KeyedSender, digest};
use crate::{CliError, Result};

/// Has a receiver for each partition, in the order of the partitions.
pub(super) struct Forwarder(Vec<Receiver>);

struct Receiver {
    sender: KeyedSender,
    /// The cluster's applied index before this run of the import. A command up to this index was applied by an earlier
    /// run.
    index_before_run: u64,
}

impl Forwarder {
    /// `pasts` has the state of each partition before this run of the import.
    pub(super) fn new(pasts: &[Past<'_>]) -> Self {
        let receivers = pasts.iter().map(|past| Receiver {
            sender: KeyedSender::new(past.cluster),
            index_before_run: past.applied_index,
        });
        Self(receivers.collect())
    }

    /// Sends the command on, if the refusal names another partition. `before_sending` runs just before each attempt.
    ///
    /// Returns true if this run has applied the command, and false if an earlier one has. Returns `Ok(Err(_))` if
    /// the command is refused for good. After `Err(_)`, it may have been applied.
    pub(super) async fn forward(
        &mut self,
        json: &RawValue,
        idempotency_key: [u8; 16],
        refusal: CliError,
        before_sending: impl FnMut() -> Result<()>,
    ) -> Result<Result<bool>> {
        let Some(owner) = refusal.index_of_owner(self.0.len()) else {
            return Ok(Err(refusal));
        };
        // Derive a new idempotency key. The import numbers the commands of each partition separately, and makes the
        // keys from these numbers. So the receiver may already know the original key, from a different command.
        let text = format!("forwarded {} {}", hex::encode(idempotency_key), json);
        let command = KeyedCommand::from_json(digest(&text), json);
        let receiver = &mut self.0[owner];
        Ok(match receiver.sender.send(&command, before_sending).await? {
            KeyedOutcome::Applied(index) => Ok(index > receiver.index_before_run),
            KeyedOutcome::Refused(error) => Err(error),
        })
    }
}
