//! Requests that only the leader can serve. They follow the leader when it changes.

use bytes::Bytes;
use hyper::Method;
use quorate_admin_api::{ErrorBody, ErrorCode};
use quorate_protocol::v2::Member;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, sleep};

use crate::waiting::Wait;
use crate::{AdminClient, CliError, Cluster, ErrorKind, RequestError, Result, Slug};

/// Backoff after the first attempt. It doubles, because a request can contain a whole module.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Policy for a request that the leader may have carried out, but did not confirm.
#[derive(Debug, Clone, Copy)]
pub enum UnconfirmedPolicy {
    /// Retry: the request changes nothing that users notice.
    Retry,
    /// Retry, because doing the request twice has no further effect. If no attempt succeeds, the
    /// outcome is unknown. The hint says how to find it out.
    RetryThenUnknown(&'static str),
    /// Report an unknown outcome at once, with this hint. A second attempt would get a misleading answer, such as "no
    /// such session" after the first attempt has closed it.
    Unknown(&'static str),
}

/// The next step after a failed attempt.
#[derive(Debug)]
enum NextStep {
    /// Retry at this admin address, which belongs to the new leader.
    FollowLeader(String),
    /// Find the leader again, and retry. The error is reported if the deadline has passed.
    Retry(CliError),
    Fail(CliError),
}

/// The state that the attempts of one request share.
struct Retries {
    /// The error of an attempt that the leader may have carried out.
    unknown_outcome: Option<CliError>,
    /// The backoff before the next attempt.
    pause: Duration,
    wait: Wait,
}

impl Retries {
    /// Takes the error of an attempt that may be repeated. Fails if no time is left for that.
    fn note_failure(&mut self, error: CliError, deadline: &MovableDeadline) -> Result<()> {
        self.wait.set_failure(&error.message());
        if error.slug() == Slug::OutcomeUnknown {
            self.unknown_outcome = Some(error.clone());
        }
        if Instant::now() + self.pause >= deadline.get() {
            return Err(self.give_up(error));
        }
        Ok(())
    }

    /// Returns the error for retries that end without an answer. An unknown outcome is reported instead of the `last`
    /// error, which would suggest that nothing has happened.
    fn give_up(&mut self, last: CliError) -> CliError {
        self.unknown_outcome.take().unwrap_or(last)
    }

    async fn back_off(&mut self) {
        sleep(self.pause).await;
        self.pause = (2 * self.pause).min(RETRY_PAUSE_MAX);
    }
}

/// A deadline that is postponed while work makes progress. All clones share one deadline.
#[derive(Debug, Clone)]
pub(crate) struct MovableDeadline(watch::Sender<Instant>);

impl MovableDeadline {
    pub(crate) fn get(&self) -> Instant {
        *self.0.borrow()
    }

    /// Postpones the deadline, if necessary, so that at least `time` remains.
    pub(crate) fn allow(&self, time: Duration) {
        self.0.send_replace(self.get().max(Instant::now() + time));
    }
}

impl Cluster {
    /// Sends a request to the leader, and retries within the timeout while the leader changes.
    ///
    /// # Errors
    /// The leader refused, or there is no leader, or the outcome is unknown.
    pub async fn ask_leader<T>(
        &self,
        unconfirmed: UnconfirmedPolicy,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        self.leader(self.deadline()).request(unconfirmed, send).await
    }

    /// Sends any request to the leader, for the console. The inner result is the leader's own response, which may be a
    /// refusal. Only a GET request is repeated if it gets no response.
    pub async fn forward_to_leader(
        &self,
        method: &Method,
        path: &str,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Result<Bytes, RequestError>> {
        let unconfirmed = if method == Method::GET {
            UnconfirmedPolicy::Retry
        } else {
            UnconfirmedPolicy::Unknown("look whether it has taken effect, before you repeat it")
        };
        let is_from_leader = |error: &RequestError| {
            let not_leading = [ErrorCode::NotLeader, ErrorCode::NoLeader, ErrorCode::NotRunning];
            matches!(error, RequestError::Refused(..))
                && !not_leading.into_iter().any(|code| error.is_refused_with(code))
        };
        let send = async |node: AdminClient| match node
            .request(method.clone(), path, body.clone())
            .await
        {
            Err(error) if !is_from_leader(&error) => Err(error),
            response => Ok(response),
        };
        self.leader(deadline).request(unconfirmed, send).await
    }

    /// Returns a client for several requests that share a deadline.
    pub(crate) fn leader(&self, deadline: Instant) -> LeaderClient {
        LeaderClient {
            cluster: self.clone(),
            deadline: MovableDeadline(watch::Sender::new(deadline)),
            admin: None,
            known_endpoints: None,
            members: Vec::new(),
        }
    }
}

/// Remembers the leader between requests.
#[derive(Debug)]
pub(crate) struct LeaderClient {
    cluster: Cluster,
    pub(crate) deadline: MovableDeadline,
    /// The admin address for the next attempt. `None` if the leader must be found first.
    admin: Option<String>,
    /// The endpoints at which to look for the leader: the user's, and those of the members that the last search has
    /// found. `None` until a search has succeeded.
    known_endpoints: Option<Vec<String>>,
    /// The members that the last search has found.
    members: Vec<Member>,
}

impl LeaderClient {
    /// Sends the next request to this admin address first.
    pub(crate) fn at(self, admin: String) -> Self {
        Self { admin: Some(admin), ..self }
    }

    /// Returns the admin address for the next attempt. A remembered address is taken out of `self.admin`, and
    /// `request` puts it back only after a success. Without one, this searches for the leader, and prefers one that
    /// is not at the address `failed`.
    async fn take_or_find_leader(&mut self, failed: Option<&str>) -> Result<String> {
        if let Some(admin) = self.admin.take() {
            return Ok(admin);
        }
        let endpoints = self.known_endpoints.as_deref().unwrap_or_else(|| self.cluster.endpoints());
        let discovery =
            self.cluster.discover_leader(endpoints, failed, self.deadline.get()).await?;
        self.known_endpoints = Some(discovery.all_endpoints());
        self.members.clone_from(&discovery.topology.members);
        let leader = discovery.leader().ok_or_else(|| no_leader("no node leads"))?;
        Ok(leader.admin.clone())
    }

    /// Like [`Cluster::ask_leader`], until the deadline of this client.
    pub(crate) async fn request<T>(
        &mut self,
        unconfirmed: UnconfirmedPolicy,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        let wait = Wait::for_answer("the leader");
        let mut retries = Retries { unknown_outcome: None, pause: RETRY_PAUSE, wait };
        let mut failed_admin = None;
        loop {
            let admin = match self.take_or_find_leader(failed_admin.as_deref()).await {
                Ok(admin) => admin,
                // If no node has ever answered, the endpoints are probably wrong.
                Err(error) if self.known_endpoints.is_none() => return Err(retries.give_up(error)),
                Err(error) => {
                    retries.note_failure(error, &self.deadline)?;
                    retries.back_off().await;
                    continue;
                }
            };
            let next = match self.attempt(&admin, unconfirmed, &send).await {
                Ok(answer) => {
                    self.admin = Some(admin);
                    return Ok(answer);
                }
                Err(error) => next_step(&admin, error, unconfirmed),
            };
            failed_admin = Some(admin);
            match next {
                NextStep::FollowLeader(leader) => self.admin = Some(leader),
                NextStep::Fail(error) => return Err(final_error(error, retries.unknown_outcome)),
                NextStep::Retry(error) => retries.note_failure(error, &self.deadline)?,
            }
            retries.back_off().await;
        }
    }

    async fn attempt<T>(
        &self,
        admin: &str,
        unconfirmed: UnconfirmedPolicy,
        send: &impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let node = self.cluster.node(admin, self.deadline.get());
        // A request that cannot be repeated would be lost at a frozen leader, so a harmless one goes first.
        if matches!(unconfirmed, UnconfirmedPolicy::Unknown(_))
            && let Err(RequestError::NoAnswer(why)) = self.while_leading(admin, node.ping()).await
        {
            return Err(RequestError::NotSent(why));
        }
        self.while_leading(admin, send(node)).await
    }

    /// Waits for the `answer` of the node at `admin`, but only until another node leads.
    async fn while_leading<T>(
        &self,
        admin: &str,
        answer: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let answer = Box::pin(answer);
        let Some(leader) = self.members.iter().rfind(|member| member.admin == admin) else {
            return answer.await;
        };
        let answer = self.cluster.unless_replaced(leader.node, &self.members, answer).await;
        answer.map_err(|replaced| RequestError::NoAnswer(replaced.to_string()))?
    }
}

/// Returns the error for a request whose last attempt has failed for good.
///
/// `unknown_outcome` is the error of an earlier attempt that the leader may have carried out. Usually the last refusal
/// is reported alone: a migration that fails on the data, for example, has failed in the earlier attempt too. But some
/// refusals do not show that the earlier attempt has failed. The outcome then stays unknown, and both are reported.
fn final_error(error: CliError, unknown_outcome: Option<CliError>) -> CliError {
    // The earlier attempt itself may have replaced the active module, or revoked the operator.
    let may_be_own_effect = matches!(error.slug(), Slug::ModuleSuperseded | Slug::NotAllowed);
    // These refusals may come before the leader has looked at the data, so they are only about the last attempt.
    let is_about_last_attempt = matches!(error.slug(), Slug::NodeTooOld | Slug::NotApplied);
    match unknown_outcome {
        Some(unknown) if may_be_own_effect || is_about_last_attempt => unknown.and(error),
        _ => error,
    }
}

/// Decides how to go on after an attempt at the address `admin` has failed.
fn next_step(admin: &str, error: RequestError, unconfirmed: UnconfirmedPolicy) -> NextStep {
    match error {
        RequestError::NotSent(why) => NextStep::Retry(leader_unreachable(admin, &why)),
        RequestError::NoAnswer(why) => {
            after_unconfirmed(leader_unreachable(admin, &why), unconfirmed)
        }
        RequestError::Refused(_, error) => after_refusal(error, unconfirmed),
    }
}

fn after_refusal(mut error: ErrorBody, unconfirmed: UnconfirmedPolicy) -> NextStep {
    use ErrorCode::*;
    match (error.known_code(), error.leader.take()) {
        (Some(NotLeader), Some(leader)) => NextStep::FollowLeader(leader),
        (Some(NotLeader | NoLeader), _) => NextStep::Retry(no_leader(&error.message)),
        (Some(OutcomeUnknown | Timeout), _) => {
            after_unconfirmed(CliError::unreachable(error.message), unconfirmed)
        }
        (Some(Busy | NotRunning | Migrating), _) => NextStep::Retry(error.into()),
        _ => NextStep::Fail(error.into()),
    }
}

/// Applies the policy to an attempt that the leader may have carried out.
fn after_unconfirmed(error: CliError, unconfirmed: UnconfirmedPolicy) -> NextStep {
    let unknown =
        |hint| CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, error.message()).hint(hint);
    match unconfirmed {
        UnconfirmedPolicy::Retry => NextStep::Retry(error),
        UnconfirmedPolicy::RetryThenUnknown(hint) => NextStep::Retry(unknown(hint)),
        UnconfirmedPolicy::Unknown(hint) => NextStep::Fail(unknown(hint)),
    }
}

fn leader_unreachable(admin: &str, why: &str) -> CliError {
    CliError::unreachable(format!("the leader does not answer at {admin}: {why}"))
}

pub(crate) fn no_leader(text: &str) -> CliError {
    CliError::new(ErrorKind::Unreachable, Slug::NoLeader, text)
        .hint("a majority of the nodes must run and reach each other: see `quorate cluster status`")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exit;

    fn refusal(code: &str, leader: Option<&str>) -> ErrorBody {
        ErrorBody {
            code: code.to_owned(),
            message: code.to_owned(),
            hint: None,
            leader: leader.map(str::to_owned),
            objections: Vec::new(),
        }
    }

    fn retried(next: NextStep) -> Option<Slug> {
        match next {
            NextStep::Retry(error) => Some(error.slug()),
            NextStep::FollowLeader(_) | NextStep::Fail(_) => None,
        }
    }

    fn failed(next: NextStep) -> Option<(Exit, Slug)> {
        match next {
            NextStep::Fail(error) => Some((error.exit(), error.slug())),
            NextStep::FollowLeader(_) | NextStep::Retry(_) => None,
        }
    }

    #[test]
    fn request_follows_the_leader() {
        let next = after_refusal(refusal("not-leader", Some("n2:3")), UnconfirmedPolicy::Retry);
        assert!(matches!(next, NextStep::FollowLeader(admin) if admin == "n2:3"));
        for (code, slug) in [
            ("not-leader", Slug::NoLeader),
            ("no-leader", Slug::NoLeader),
            ("busy", Slug::NotApplied),
            ("not-running", Slug::NotApplied),
            ("migrating", Slug::NotApplied),
        ] {
            let next = after_refusal(refusal(code, None), UnconfirmedPolicy::Unknown(""));
            assert_eq!(retried(next), Some(slug), "{code}");
        }
    }

    #[test]
    fn final_refusal_keeps_its_slug() {
        for (code, exit, slug) in [
            ("module-name", Exit::REFUSED, Slug::ModuleName),
            ("module-rejected", Exit::MODULE_REJECTED, Slug::ModuleRejected),
            ("no-session", Exit::REFUSED, Slug::NoSession),
            ("session-continued", Exit::REFUSED, Slug::NotApplied),
            ("limit-unknown", Exit::REFUSED, Slug::LimitsRefused),
            ("of-a-later-release", Exit::UNKNOWN, Slug::NodeError),
        ] {
            let next = after_refusal(refusal(code, None), UnconfirmedPolicy::Retry);
            assert_eq!(failed(next), Some((exit, slug)), "{code}");
        }
    }

    #[test]
    fn refusal_that_proves_nothing_keeps_an_unknown_outcome() {
        let unknown = CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, "no answer");
        for (slug, exit) in [
            (Slug::ModuleSuperseded, Exit::UNKNOWN),
            (Slug::NotAllowed, Exit::UNKNOWN),
            (Slug::NodeTooOld, Exit::UNKNOWN),
            (Slug::NotApplied, Exit::UNKNOWN),
            (Slug::ModuleMigrationFailed, Exit::REFUSED),
            (Slug::ValueChanged, Exit::REFUSED),
        ] {
            let refused = CliError::refused(slug, "why");
            assert_eq!(final_error(refused.clone(), None), refused);
            let error = final_error(refused, Some(unknown.clone()));
            assert_eq!(error.exit(), exit, "{slug:?}");
            assert!(error.message().ends_with("why"), "{slug:?}");
        }
    }

    #[test]
    fn unconfirmed_request_is_not_reported_as_undone() {
        let timeout = refusal("timeout", None);
        for error in [
            RequestError::NoAnswer("reset".to_owned()),
            RequestError::Refused(hyper::StatusCode::SERVICE_UNAVAILABLE, timeout),
        ] {
            let next = |unconfirmed| next_step("n1:3", error.clone(), unconfirmed);
            assert_eq!(retried(next(UnconfirmedPolicy::Retry)), Some(Slug::Unreachable));
            let retry = UnconfirmedPolicy::RetryThenUnknown("");
            assert_eq!(retried(next(retry)), Some(Slug::OutcomeUnknown));
            let unknown = Some((Exit::UNKNOWN, Slug::OutcomeUnknown));
            assert_eq!(failed(next(UnconfirmedPolicy::Unknown(""))), unknown);
        }
        let not_sent = RequestError::NotSent("refused".to_owned());
        let next = next_step("n1:3", not_sent, UnconfirmedPolicy::Unknown(""));
        assert_eq!(retried(next), Some(Slug::Unreachable));
    }
}
