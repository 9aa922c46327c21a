//! Reports: the commands with which a worker tells the module about a job.
//!
//! A worker confirms a job before it begins, renews its *lease* (the time for which it may keep the job) while it
//! works, and finally reports a result or a failure.
//!
//! The module may send a job as an *offer*, which it withdraws unless the worker confirms it within a few seconds.
//!
//! A module with *typed jobs* leaves this protocol to the SDK (guest-sdk/src/work.rs), and [`TypedReporter`] sends its
//! reports. Other modules define their own commands as reports, so `quorate work` has a second [`Reporter`] for them.

use std::time::Duration;

use quorate_guest::__private::JobReports;
use quorate_guest::Error;
use tokio::time::sleep;

use crate::{CallError, CallRejection, Client, NotAppliedReason};

/// Time for which a report waits for a leader. No session lasts longer than this without a leader.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Time before a report is sent again, if the client has too many pending commands.
const RESEND_DELAY: Duration = Duration::from_secs(1);
const RENEWALS_PER_LEASE: u32 = 3;

/// Sends the reports with which a worker holds on to a job during one attempt.
pub trait Reporter {
    /// Returns the time after which the worker loses the job, unless it renews the lease.
    fn lease(&self) -> Duration;

    /// Call this before the work begins. Returns false if this worker no longer has the job.
    fn confirm(&self) -> impl Future<Output = bool>;

    /// Renews the lease once.
    fn renew(&self) -> impl Future<Output = Result<(), CallError>>;
}

/// Renews a lease periodically. Returns the error of the first renewal that fails.
pub async fn renew_until_failure(reporter: &impl Reporter) -> CallError {
    loop {
        sleep(reporter.lease() / RENEWALS_PER_LEASE).await;
        if let Err(error) = reporter.renew().await {
            return error;
        }
    }
}

/// Returns true if the module has refused a report because this worker does not have the job.
pub fn is_not_assigned(error: &CallError) -> bool {
    matches!(
        error,
        CallError::Rejected {
            rejection: CallRejection::Application { code: Error::NOT_ASSIGNED, .. },
            ..
        }
    )
}

/// Sends the reports of one attempt at a typed job.
#[derive(Debug)]
pub struct TypedReporter<'a> {
    /// The client whose session got the job.
    pub client: &'a Client,
    /// Name of the jobs in the module.
    pub name: &'a str,
    /// Id of the job.
    pub job: u64,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// True if the job is an offer, which the worker must confirm.
    pub is_offer: bool,
    /// Length of the lease.
    pub lease_seconds: u32,
}

impl TypedReporter<'_> {
    /// Sends a report. `reports` has the command to try first, and *fallbacks* to try in turn if the module refuses it.
    /// For example, if the module cannot accept a job's result, the worker reports a failure instead.
    ///
    /// # Errors
    /// The error of the last report, if the module has accepted none.
    pub async fn send(&self, reports: &mut JobReports) -> Result<(), CallError> {
        let client = self.client.with_call_timeout(REPORT_TIMEOUT);
        loop {
            let Err(error) = client.call_bytes(reports.command()).await else { return Ok(()) };
            if matches!(error, CallError::NotApplied { reason: NotAppliedReason::TooManyPending }) {
                sleep(RESEND_DELAY).await;
                continue;
            }
            let Some(reason) = reason_for_fallback(&error) else { return Err(error) };
            let has_fallback = reports.refused(&reason);
            if !has_fallback {
                return Err(error);
            }
        }
    }

    /// Returns false if the offer was withdrawn before the confirmation arrived.
    async fn accept_offer(&self) -> bool {
        match self.send(&mut JobReports::begun(self.name, self.job)).await {
            Ok(()) => true,
            Err(error) if is_not_assigned(&error) => {
                // After a missed offer, the module sends no more jobs until the worker reports that it is ready. An
                // error of that report is ignored: either the session has ended, or the module was rolled back.
                let _ = self.send(&mut JobReports::ready(self.name, self.job)).await;
                false
            }
            // The module may have been rolled back to a version without offers. Ask with a renewal instead, which
            // succeeds only if this worker has the job.
            Err(_) => self.renew().await.is_ok(),
        }
    }
}

impl Reporter for TypedReporter<'_> {
    fn lease(&self) -> Duration {
        Duration::from_secs(self.lease_seconds.into())
    }

    async fn confirm(&self) -> bool {
        if self.is_offer {
            return self.accept_offer().await;
        }
        // The job is not an offer, so it already belongs to this worker. Only a repeated attempt needs a check.
        if self.attempt == 1 {
            return true;
        }
        // The job may be finished already. Suppose that attempt 1 blocks this worker until the lease expires, so that
        // the module sends it attempt 2. The late result of attempt 1 may then finish the job before attempt 2 begins.
        // A renewal finds that out. If the renewal fails for a different reason, the attempt begins.
        match self.renew().await {
            Ok(()) => true,
            Err(error) => !is_not_assigned(&error),
        }
    }

    async fn renew(&self) -> Result<(), CallError> {
        let mut renewal = JobReports::renewal(self.name, self.job);
        self.send(&mut renewal).await
    }
}

/// Returns why a report was refused, or `None` if a different report would fail as well.
fn reason_for_fallback(error: &CallError) -> Option<String> {
    if is_not_assigned(error) {
        return None;
    }
    match error {
        CallError::Rejected { rejection: CallRejection::Application { code, payload }, .. } => {
            Some(Error::from_payload(*code, payload).message().to_owned())
        }
        CallError::Rejected { rejection: CallRejection::Trapped { .. }, .. }
        | CallError::NotApplied { reason: NotAppliedReason::TooLarge { .. } } => {
            Some(error.to_string())
        }
        _ => None,
    }
}
