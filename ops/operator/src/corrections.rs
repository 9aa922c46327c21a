//! Sends an operator's correction to the leader, and repeats it until its outcome is known.
//!
//! A *correction* changes one row, or gives a failed job another attempt. All requests for it have the same idempotency
//! key, so it takes effect at most once.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use quorate_admin_api::{
    Corrected, CorrectionRequest, DataAt, Entries, Entry, EntrySelection, ErrorCode,
};

use crate::{
    AdminClient, CliError, Cluster, ErrorKind, Partitions, RequestError, Result, Slug,
    UnconfirmedPolicy,
};

const HOW_TO_FIND_OUT: &str =
    "the correction may still be made, even if `quorate data get` shows the old value";

/// The row that a correction is about, and the cluster that has it.
#[derive(Debug)]
pub struct FoundRow<'a> {
    pub cluster: &'a Cluster,
    pub entry: Entry,
}

/// A correction that has been made, and its cluster.
#[derive(Debug)]
pub struct MadeCorrection<'a> {
    pub cluster: &'a Cluster,
    pub corrected: Corrected,
}

impl Partitions {
    /// Looks for the row of a correction in all partitions. Fails if several have it.
    pub async fn find_row(&self, request: &CorrectionRequest) -> Result<Option<FoundRow<'_>>> {
        let choose_one = |text: String| {
            CliError::input(text).hint(format!("add --partition N, from 1 to {}", self.count()))
        };
        let name = &request.collection;
        if request.key.is_none() && self.count() > 1 {
            return Err(choose_one(format!("without a key, each partition has its own {name}")));
        }
        let clusters = self.all()?;
        let reads = clusters.iter().map(|cluster| cluster.naming_errors(cluster.read_row(request)));
        let entries = try_join_all(reads).await?;
        let rows = clusters.into_iter().zip(entries);
        let mut found =
            rows.filter_map(|(cluster, entry)| Some(FoundRow { cluster, entry: entry? }));
        let first = found.next();
        if found.next().is_some() {
            return Err(choose_one(format!("several partitions have this row of {name}")));
        }
        Ok(first)
    }

    /// Makes a correction where [`Self::find_row`] has found its row, or else in the partition to which it belongs.
    ///
    /// Only the module knows the owner of a new row, and refuses the row in all other partitions. So they are asked in
    /// turn.
    pub async fn correct<'a>(
        &'a self,
        request: &CorrectionRequest,
        row: Option<&FoundRow<'a>>,
    ) -> Result<MadeCorrection<'a>> {
        let candidates = match row {
            Some(row) => vec![row.cluster],
            None => self.all()?,
        };
        let mut refusals: Vec<CliError> = Vec::new();
        for cluster in candidates {
            match cluster.correct(request).await {
                Ok(corrected) => return Ok(MadeCorrection { cluster, corrected }),
                Err(error) if error.slug() != Slug::CorrectionRefused => {
                    return Err(cluster.name_partition(error));
                }
                Err(refusal) if refusals.contains(&refusal) => {}
                Err(refusal) => refusals.push(refusal),
            }
        }
        Err(refusals.into_iter().reduce(CliError::and).expect("a service has a partition"))
    }
}

impl Cluster {
    async fn read_row(&self, request: &CorrectionRequest) -> Result<Option<Entry>> {
        let selection = EntrySelection {
            collection: request.collection.clone(),
            // An item has no key in the request, and is stored under the empty one.
            key: Some(request.key.clone().unwrap_or_default()),
            ..EntrySelection::default()
        };
        let ask = async |node: AdminClient| node.entries(&selection).await;
        let mut found: DataAt<Entries> = self.ask_leader(UnconfirmedPolicy::Retry, ask).await?;
        Ok(found.data.entries.pop())
    }

    /// Returns the ids of the failed jobs of a collection, oldest first.
    pub async fn failed_jobs(&self, collection: &str) -> Result<Vec<u64>> {
        let mut ids = Vec::new();
        let mut after = None;
        loop {
            let ask =
                async |node: AdminClient| node.failed_jobs(collection, after.as_deref()).await;
            let page = self.ask_leader(UnconfirmedPolicy::Retry, ask).await?;
            ids.extend(page.jobs.iter().map(|job| job.id));
            after = page.next;
            if after.is_none() {
                ids.sort_unstable();
                return Ok(ids);
            }
        }
    }

    /// Changes one row, or retries or deletes a failed job.
    ///
    /// # Errors
    /// After [`ErrorKind::Unknown`], the correction may have been made. After any other error, nothing has changed.
    pub async fn correct(&self, request: &CorrectionRequest) -> Result<Corrected> {
        // Atomic, because the closure that sets it must be `Fn`.
        let has_unconfirmed_attempt = AtomicBool::new(false);
        let send = async |node: AdminClient| {
            let answer = node.correct(request).await;
            if answer.as_ref().is_err_and(is_unconfirmed) {
                has_unconfirmed_attempt.store(true, Ordering::Relaxed);
            }
            answer
        };
        let policy = UnconfirmedPolicy::RetryThenUnknown(HOW_TO_FIND_OUT);
        match self.ask_leader(policy, send).await {
            Err(error) if has_unconfirmed_attempt.load(Ordering::Relaxed) => {
                Err(after_unconfirmed_attempt(error))
            }
            result => result,
        }
    }
}

/// Returns true if the leader may have made the correction, although the attempt has failed.
fn is_unconfirmed(error: &RequestError) -> bool {
    match error {
        RequestError::NotSent(_) => false,
        RequestError::NoAnswer(_) => true,
        RequestError::Refused(_, body) => !body.known_code().is_some_and(ErrorCode::is_refusal),
    }
}

/// Returns the error to report, if an earlier attempt may have been carried out.
///
/// If the module itself refuses, that is its *verdict*. The cluster stores it under the idempotency key, so it holds
/// for all attempts. Any other refusal, such as that of a revoked operator, says nothing about the earlier attempt.
fn after_unconfirmed_attempt(error: CliError) -> CliError {
    let is_verdict = matches!(error.slug(), Slug::CorrectionRefused | Slug::ValueChanged);
    if is_verdict || error.kind() == ErrorKind::Unknown {
        return error;
    }
    let text = "an attempt got no answer, so the correction may have been made";
    CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text).hint(HOW_TO_FIND_OUT).and(error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exit;

    #[test]
    fn only_the_verdict_of_the_module_settles_an_unconfirmed_attempt() {
        for (slug, exit) in [
            (Slug::ValueChanged, Exit::REFUSED),
            (Slug::CorrectionRefused, Exit::REFUSED),
            (Slug::NotAllowed, Exit::UNKNOWN),
            (Slug::NotApplied, Exit::UNKNOWN),
        ] {
            let refusal = CliError::refused(slug, "why");
            assert_eq!(after_unconfirmed_attempt(refusal).exit(), exit, "{slug:?}");
        }
    }
}
