//! The operator's options for a *copier*, the process that writes an archive, and how they override the settings that
//! the archive has recorded.

use std::time::Duration;

use crate::encryption::Recipient;
use crate::record::Promise;
use crate::time::microseconds;

/// A process shortens the retention only after it has run for this many times [`Policy::review_interval`], which makes
/// a day with the CLI's 10 minutes. So an operator has time to undo a mistake.
const REVIEWS_BEFORE_SHORTENING: u32 = 144;

#[derive(Debug, Clone)]
pub struct Policy {
    /// Time between two requests for new entries.
    pub interval: Duration,
    /// Time between two reviews, in which the archive is listed again and tidied. The archive's record of its contents
    /// and settings is written ten times as often.
    pub review_interval: Duration,
    /// The retention: every state up to this age stays in the archive, unless `snapshots_max` is exceeded. `None`
    /// continues with the retention that the archive has recorded.
    pub keep: Option<Duration>,
    /// Maximum number of snapshots in a timeline, at least 1. Older ones are deleted, even within the retention.
    pub snapshots_max: usize,
    /// A snapshot is due once the log since the last snapshot is larger than this limit, and also larger than that
    /// snapshot.
    pub log_bytes_max: u64,
    /// Public keys to encrypt to. If there are none, the archive's recorded keys stay in use.
    pub recipients: Vec<Recipient>,
    /// A prefix of the id of the only cluster to copy. This cluster is copied even if it began empty, and so cannot
    /// have the archive's data.
    pub cluster: Option<String>,
}

impl Policy {
    /// Writes the retention and the recipients into `promise`, the record's entry for the timeline that is being
    /// copied. `uptime` is the time for which the copier has run.
    pub(super) fn apply_to(&self, promise: &mut Promise, uptime: Duration) {
        if let Some(keep) = self.keep {
            let wanted_us = microseconds(keep);
            let shortens = promise.keep_us.is_some_and(|recorded_us| wanted_us < recorded_us);
            let may_shorten = uptime >= self.review_interval * REVIEWS_BEFORE_SHORTENING;
            if !shortens || may_shorten {
                promise.keep_us = Some(wanted_us);
            }
        }
        if !self.recipients.is_empty() {
            promise.recipients = self.recipients_as_text();
        }
        // The *restoring* recipients can read a snapshot and all entries after it. A removed key misses the next
        // entries, so it stops being one, even if it is added again.
        let recipients = &promise.recipients;
        promise.restoring_recipients.retain(|key| recipients.contains(key));
    }

    pub(super) fn recipients_as_text(&self) -> Vec<String> {
        self.recipients.iter().map(Recipient::to_string).collect()
    }
}
