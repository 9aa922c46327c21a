//! Follows a check or a migration while a request waits for it.

use std::time::Duration;

use quorate_admin_api::{ModuleMigration, ModuleOverview};
use tokio::time::{Instant, sleep};

use super::admin_api::AdminClient;
use super::http::RequestError;
use super::leader::MovableDeadline;
use crate::terminal::progress::Progress;

const POLL_PAUSE: Duration = Duration::from_millis(500);
/// Without a terminal, a line shows the progress at this interval.
const LINE_PAUSE: Duration = Duration::from_secs(5);
/// The request itself has no deadline that matters.
const ENDLESS: Duration = Duration::from_secs(365 * 24 * 3600);

/// Gives a request time for as long as the leader works on it. Large data can take any time.
pub(super) struct ProgressWatch<'a> {
    pub(super) progress: &'a Progress,
    pub(super) deadline: MovableDeadline,
    /// The time that is left after each sign of progress.
    pub(super) patience: Duration,
}

impl ProgressWatch<'_> {
    pub(super) async fn request<T>(
        &self,
        admin: AdminClient,
        send: impl AsyncFnOnce(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        tokio::select! {
            answer = send(admin.until(Instant::now() + ENDLESS)) => answer,
            () = self.follow(&admin) => Err(RequestError::NoAnswer("no answer in time".to_owned())),
        }
    }

    /// Returns when the deadline has passed.
    async fn follow(&self, admin: &AdminClient) {
        let mut next_line = Instant::now() + LINE_PAUSE;
        let mut last_step = None;
        while Instant::now() < self.deadline.get() {
            sleep(POLL_PAUSE.min(self.deadline.get() - Instant::now())).await;
            let Ok(overview) = admin.until(self.deadline.get()).modules().await else { continue };
            // A migration stands still without a majority. A check ends then.
            let step = overview.migration.as_ref().map(|migration| migration.step);
            if overview.check.is_some() || std::mem::replace(&mut last_step, step) != step {
                self.deadline.allow(self.patience);
            }
            let Some(text) = describe(&overview) else { continue };
            if self.progress.is_shown() {
                self.progress.set_message(text);
            } else if Instant::now() >= next_line {
                eprintln!("{text}");
                next_line = Instant::now() + LINE_PAUSE;
            }
        }
    }
}

fn describe(overview: &ModuleOverview) -> Option<String> {
    let check = overview.check.as_ref().map(ToString::to_string);
    overview
        .migration
        .as_ref()
        .map(|migration| format!("migrating the data: {}", step_of(migration)))
        .or(check)
}

/// Shows the step of a migration, with the total if the node knows it.
pub(crate) fn step_of(ModuleMigration { step, steps, .. }: &ModuleMigration) -> String {
    match steps {
        // Commands may have added rows since the check.
        Some(steps) => format!("step {step} of about {}", steps.max(step)),
        None => format!("step {step}"),
    }
}
