//! Limits what one user, and what all users together, can ask of this node.
//!
//! A *user* is a person with a token of the login provider. *Clients*, the service's own programs, have no such quotas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use parking_lot::Mutex;
use quorate_core::idempotency::KEPT_BYTES_MAX;
use quorate_gateway::live_queries::Share;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{Metrics, Reason, Slug};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::User;
use crate::limits::ApiLimits;
use crate::problem::Problem;

/// A user may use up the allowance for this much time in one burst. At a rate of 20 per second, that is 20 commands.
const BURST: Duration = SECOND;
const SECOND: Duration = Duration::from_secs(1);
/// This many bytes of a response count as one more command. The cluster stores responses for retries, and one user
/// must not fill that storage.
const BYTES_PER_COMMAND: u64 = 1 << 10;
/// Queries of one user at a time. Further ones wait. Otherwise one user's slow queries could take all threads
/// of the node.
const RUNNING_QUERIES_MAX: usize = 2;
/// A [`Table`] with fewer users than this is not searched for idle ones.
const SWEEP_USERS_MIN: usize = 64;

/// Limits of one user on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UserLimits {
    /// At least 1.
    pub commands_per_second: u32,
    /// Maximum number of running requests.
    pub requests: usize,
    /// Maximum number of streams with live queries.
    pub streams: usize,
    /// Maximum size of a request's body.
    pub body_bytes: usize,
}

impl Default for UserLimits {
    fn default() -> Self {
        Self { commands_per_second: 20, requests: 16, streams: 8, body_bytes: 64 << 10 }
    }
}

/// Something that a user holds for a time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Use {
    Request,
    Stream,
}

/// A number for each [`Use`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Counts {
    requests: usize,
    streams: usize,
}

impl Counts {
    fn get(self, kind: Use) -> usize {
        match kind {
            Use::Request => self.requests,
            Use::Stream => self.streams,
        }
    }

    fn get_mut(&mut self, kind: Use) -> &mut usize {
        match kind {
            Use::Request => &mut self.requests,
            Use::Stream => &mut self.streams,
        }
    }
}

/// Enforces the limits of users: on running requests, on streams, on the rate of commands, and on running queries.
#[derive(Debug)]
pub(crate) struct Quotas {
    pub(crate) limits: UserLimits,
    /// Limits of all users together. They leave room for clients.
    totals_max: Counts,
    table: Mutex<Table>,
    metrics: Arc<Metrics>,
    driver: Driver,
}

#[derive(Debug, Default)]
struct Table {
    users: BTreeMap<Arc<str>, Usage>,
    /// The requests and streams that all users hold together.
    totals: Counts,
    /// Idle users are removed when the table has this many users.
    sweep_at: usize,
}

#[derive(Debug)]
struct Usage {
    /// The requests and streams that the user holds.
    held: Counts,
    /// The time up to which the user has spent the allowance of commands. Each command moves it forward by
    /// `1 / commands_per_second` seconds. A command that would move it more than [`BURST`] into the future is refused.
    commands_until: Instant,
    /// Has [`RUNNING_QUERIES_MAX`] permits.
    queries: Arc<Semaphore>,
    /// The memory and CPU time that the user's live queries have used.
    live_share: Share,
}

impl Usage {
    /// Returns true if the user holds nothing, and has no spent allowance or debt of CPU time. A new `Usage` would then
    /// limit the user in the same way, so this one can be removed.
    fn is_idle(&self, now: Instant) -> bool {
        let holds_nothing = self.held == Counts::default();
        holds_nothing && self.commands_until <= now && !self.live_share.has_debt(now)
    }
}

/// A request or stream counts until this is dropped.
#[derive(Debug)]
pub(crate) struct UserPermit {
    quotas: Arc<Quotas>,
    user: Arc<str>,
    kind: Use,
}

impl Quotas {
    pub(super) fn new(
        limits: UserLimits,
        api: ApiLimits,
        metrics: &Arc<Metrics>,
        driver: &Driver,
    ) -> Self {
        // Users may take half of the node's requests, and seven eighths of its streams.
        let totals_max =
            Counts { requests: api.calls.div_ceil(2), streams: api.streams - api.streams / 8 };
        let metrics = Arc::clone(metrics);
        let driver = driver.clone();
        Self { limits, totals_max, table: Mutex::default(), metrics, driver }
    }

    /// Counts a request or a stream. Fails if this user, or all users together, are at their limit.
    pub(crate) fn take(self: &Arc<Self>, user: &User, kind: Use) -> Result<UserPermit, Problem> {
        let (limit, what) = match kind {
            Use::Request => (self.limits.requests, "running requests"),
            Use::Stream => (self.limits.streams, "live streams"),
        };
        let mut table = self.table.lock();
        let node_has_room = table.totals.get(kind) < self.totals_max.get(kind);
        let held = table.usage(user, self.driver.now()).held.get_mut(kind);
        if *held >= limit {
            return Err(self.too_many(&format!("a user may have {limit} {what}")));
        }
        if !node_has_room {
            let status = StatusCode::SERVICE_UNAVAILABLE;
            let title = "the node has too many users";
            return Err(self.refuse(
                status,
                "too-many-users",
                title,
                &format!("users have too many {what}"),
            ));
        }
        *held += 1;
        *table.totals.get_mut(kind) += 1;
        Ok(UserPermit { quotas: Arc::clone(self), user: Arc::clone(&user.id), kind })
    }

    /// Counts a command. Fails if it exceeds the user's rate.
    pub(crate) fn count_command(&self, user: &User) -> Result<(), Problem> {
        let now = self.driver.now();
        let rate = self.limits.commands_per_second;
        let mut table = self.table.lock();
        let usage = table.usage(user, now);
        let until = usage.commands_until.max(now) + SECOND / rate;
        if until > now + BURST {
            return Err(self.too_many(&format!("a user may send {rate} commands per second")));
        }
        usage.commands_until = until;
        Ok(())
    }

    /// Counts the size of a response as further commands ([`BYTES_PER_COMMAND`]), up to the largest stored size.
    pub(crate) fn count_response(&self, user: &User, bytes: usize) {
        let now = self.driver.now();
        let rate = self.limits.commands_per_second;
        let commands = (bytes as u64).min(KEPT_BYTES_MAX) / BYTES_PER_COMMAND;
        let mut table = self.table.lock();
        let usage = table.usage(user, now);
        usage.commands_until = usage.commands_until.max(now) + SECOND * commands as u32 / rate;
    }

    /// Waits until the user may run another query.
    pub(crate) async fn turn_for_query(&self, user: &User) -> OwnedSemaphorePermit {
        let queries = Arc::clone(&self.table.lock().usage(user, self.driver.now()).queries);
        queries.acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Returns the budget of memory and CPU time that all live streams of the user share.
    pub(crate) fn live_share(&self, user: &User) -> Share {
        self.table.lock().usage(user, self.driver.now()).live_share.clone()
    }

    fn too_many(&self, detail: &str) -> Problem {
        let title = "the user has sent too many requests";
        self.refuse(StatusCode::TOO_MANY_REQUESTS, "too-many-requests", title, detail)
    }

    /// Counts a refusal in the metrics, and returns its error. Logs nothing, because users could fill the log.
    fn refuse(
        &self,
        status: StatusCode,
        slug: &'static str,
        title: &'static str,
        detail: &str,
    ) -> Problem {
        self.metrics.http_requests_refused.get_or_create(&Reason { reason: Slug(slug) }).inc();
        Problem::new(status, slug, title, detail)
    }
}

impl Table {
    /// Returns the record of a user, and creates it if needed. Removes idle users whenever the table has doubled.
    fn usage(&mut self, user: &User, now: Instant) -> &mut Usage {
        if self.users.len() >= self.sweep_at {
            self.users.retain(|_, usage| !usage.is_idle(now));
            self.sweep_at = SWEEP_USERS_MIN + 2 * self.users.len();
        }
        self.users.entry(Arc::clone(&user.id)).or_insert_with(|| Usage {
            held: Counts::default(),
            commands_until: now,
            queries: Arc::new(Semaphore::new(RUNNING_QUERIES_MAX)),
            live_share: Share::of_user(now),
        })
    }
}

impl Drop for UserPermit {
    fn drop(&mut self) {
        let mut table = self.quotas.table.lock();
        *table.totals.get_mut(self.kind) -= 1;
        if let Some(usage) = table.users.get_mut(&self.user) {
            *usage.held.get_mut(self.kind) -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// A node with room for 40 calls and 16 streams. So all users together get 20 requests and 14 streams.
    fn quotas() -> Arc<Quotas> {
        let api = ApiLimits { calls: 40, ..ApiLimits::new(16) };
        Arc::new(Quotas::new(
            UserLimits::default(),
            api,
            &Arc::default(),
            &Driver::simulation(0, 0),
        ))
    }

    fn user(id: &str) -> User {
        User::for_tests(id).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn each_user_has_a_rate_of_commands() {
        let quotas = quotas();
        let admitted = |id| (0..100).filter(|_| quotas.count_command(&user(id)).is_ok()).count();
        // `ann?role=staff` is `ann` with a claim, so her allowance is used up already.
        assert_eq!((admitted("ann"), admitted("bob"), admitted("ann?role=staff")), (20, 20, 0));
        // At 20 commands per second, a quarter of a second allows 5 more. A long pause allows no more than one burst.
        tokio::time::sleep(Duration::from_millis(250)).await;
        assert_eq!(admitted("ann"), 5);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(admitted("ann"), 20);
        // A response of 15 KiB counts as 15 of the 20 commands.
        quotas.count_response(&user("cem"), 15 << 10);
        assert_eq!(admitted("cem"), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn third_query_of_a_user_waits() {
        let quotas = quotas();
        let turn = |id| quotas.turn_for_query(&user(id)).now_or_never();
        let (first, second) = (turn("ann"), turn("ann"));
        assert!(second.is_some() && turn("ann").is_none() && turn("bob").is_some());
        drop(first);
        assert!(turn("ann").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn users_leave_room_for_each_other_and_for_clients() {
        let quotas = quotas();
        // `of_one` is the limit of one user, and `of_all` that of all users together.
        for (kind, of_one, of_all) in [(Use::Request, 16, 20), (Use::Stream, 8, 14)] {
            let take =
                |id| (0..100).filter_map(|_| quotas.take(&user(id), kind).ok()).collect::<Vec<_>>();
            let (ann, bob) = (take("ann"), take("bob"));
            assert_eq!((ann.len(), ann.len() + bob.len()), (of_one, of_all));
            // A thousand users come and go. The table forgets them, but keeps `ann` and `bob`, who still hold permits.
            (0..1000).for_each(|id| drop(quotas.take(&user(&id.to_string()), kind)));
            assert!(quotas.table.lock().users.len() < 100);
            // `ann` is at her own limit. `bob` is below his, but all users together are at theirs.
            let refusal = |id| quotas.take(&user(id), kind).unwrap_err().slug().to_owned();
            assert_eq!([refusal("ann"), refusal("bob")], ["too-many-requests", "too-many-users"]);
            drop(ann);
            assert_eq!(take("cem").len(), of_one);
        }
    }
}
