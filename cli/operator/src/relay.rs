//! Watches the outboxes of clusters, and sends the requests of a [`Courier`] for each pair.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;
use quorate_client::{
    CallError, CallRejection, Client, ConnectError, CurveTransport, NotAppliedReason,
};
use quorate_core::module::Trap;
use quorate_gateway::place::{DESCRIBE_QUERY, Description, STRANDED};
use quorate_guest::__private::protocol::{OutboxStatus, Query, Receipt};
use quorate_guest::__private::relay::{Courier, Outcome, PairId, Request, Step, to_check};
use quorate_guest::Place;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::status::Outboxes;
use crate::client::identity;
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::services;
use crate::terminal::escape::one_line;

/// Shortest time between two looks at an outbox. It limits the queries for a cluster that applies entries all the time.
const LOOK_INTERVAL: Duration = Duration::from_millis(3);
/// Pause between two looks at a node that cannot wait for an entry, because it is too old.
const POLL_PAUSE: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A stopped pair waits for a person, and each attempt may use all the fuel of its receiver.
const STOPPED_PAUSE_MAX: Duration = Duration::from_secs(8);
/// Pause between two comparisons of senders and receivers, which find a restore while no message waits.
const COMPARISON_PAUSE: Duration = Duration::from_secs(5);
/// The session of a killed relay expires after this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Relay {
    links: BTreeMap<Place, Link>,
    outboxes: watch::Sender<Outboxes>,
    /// Pairs that need a round, even if no message waits.
    doubtful: RefCell<BTreeSet<PairId>>,
}

/// The session with one cluster.
struct Link {
    options: GlobalArgs,
    transport: Option<CurveTransport>,
    client: RefCell<Option<Client>>,
}

/// The state of one pair between its rounds.
struct Route {
    id: PairId,
    courier: Courier,
    problem: Option<String>,
    /// Grows while the pair stays stopped.
    pause: Duration,
}

impl Relay {
    /// Reads the identities. Connects to no cluster yet.
    pub(crate) async fn new(
        clusters: impl Iterator<Item = (services::Place, &GlobalArgs)>,
    ) -> Result<Self> {
        let mut links = BTreeMap::new();
        for (services::Place { service, partition, count }, options) in clusters {
            let identity = identity::scope(options, async { identity::get() })?.await;
            let transport = identity.map(|identity| identity.transport.clone());
            let link = Link { options: options.clone(), transport, client: RefCell::default() };
            link.client().map_err(CliError::input)?;
            links.insert(Place { service, partition, count }, link);
        }
        let unknown: Outboxes = links.keys().map(|place| (place.clone(), None)).collect();
        Ok(Self { links, outboxes: watch::Sender::new(unknown), doubtful: RefCell::default() })
    }

    pub(super) fn outboxes(&self) -> watch::Receiver<Outboxes> {
        self.outboxes.subscribe()
    }

    /// Carries messages until it is cancelled, which is safe at any moment.
    pub(crate) async fn run(&self) {
        let senders = join_all(self.links.keys().map(|sender| self.serve(sender)));
        join(senders, Box::pin(self.compare())).await;
    }

    /// Closes the sessions. Waits only for a moment, because they also expire by themselves.
    pub(super) async fn close(&self) {
        let clients: Vec<_> = self.links.values().filter_map(|link| link.client.take()).collect();
        let _ = timeout(RETRY_PAUSE, join_all(clients.iter().map(Client::close))).await;
    }

    /// Runs the rounds of a sender's pairs side by side, so that no receiver delays another one.
    async fn serve(&self, from: &Place) {
        let (mut known, mut resting) = (BTreeSet::new(), BTreeMap::new());
        let mut rounds = FuturesUnordered::new();
        let (mut next_look, mut index, mut failure) = (Instant::now(), 0, None);
        loop {
            let mut look = Box::pin(async move {
                sleep_until(next_look).await;
                (Instant::now(), self.outbox(from).await)
            });
            let (looked_at, status) = loop {
                tokio::select! {
                    status = &mut look => break status,
                    Some(route) = rounds.next() => {
                        let route: Route = route;
                        resting.insert(route.id.clone(), route);
                    }
                }
            };
            log_change(&mut failure, status.as_ref().err().cloned(), &from.to_string());
            let status = status.ok();
            let pairs = status.iter().flat_map(|it| &it.pairs).filter(|pair| pair.waiting > 0);
            let mut due: BTreeSet<_> = pairs.map(|pair| PairId::new(from, pair)).collect();
            due.extend(self.doubtful.borrow_mut().extract_if(.., |id| id.from == *from));
            for id in due {
                if known.insert(id.clone()) {
                    resting.insert(id.clone(), self.route(id.clone()));
                }
                if let Some(route) = resting.remove(&id) {
                    rounds.push(self.carry(route));
                }
            }
            // A module without messages has neither a place nor pairs, and one with messages soon has either.
            let is_sender = status.as_ref().is_some_and(|it| *it != OutboxStatus::default());
            self.outboxes.send_modify(|all| drop(all.insert(from.clone(), status)));
            next_look =
                if is_sender { looked_at + LOOK_INTERVAL } else { Instant::now() + RETRY_PAUSE };
            tokio::select! {
                found = Box::pin(self.index_after(from, index, next_look)), if is_sender => index = found,
                // Look again after a round, which may have missed the newest message.
                Some(route) = rounds.next(), if is_sender => drop(resting.insert(route.id.clone(), route)),
                else => {}
            }
        }
    }

    /// Waits until the cluster has applied an entry after `index`, and returns its newest index. The wait begins at
    /// `earliest`, and the node ends it after half a second.
    async fn index_after(&self, cluster: &Place, index: u64, earliest: Instant) -> u64 {
        sleep_until(earliest).await;
        let query = format!(r#"{{"quorate.after":{index}}}"#).into_bytes();
        if let Ok(client) = self.links[cluster].client()
            && let Ok(answer) = client.query_bytes(query).await
        {
            return answer.applied_index.get();
        }
        sleep(POLL_PAUSE).await;
        index
    }

    fn route(&self, id: PairId) -> Route {
        let receiver = self.links.keys().find(|place| place.service == id.receiver());
        let courier = Courier::new(id.clone(), receiver.map_or(0, |place| place.count));
        Route { id, courier, problem: None, pause: RETRY_PAUSE }
    }

    /// Runs rounds until no message waits. After a failure, it returns only when the next attempt is due.
    async fn carry(&self, mut route: Route) -> Route {
        let mut request = route.courier.start();
        let pause = std::mem::replace(&mut route.pause, RETRY_PAUSE);
        let problem = loop {
            let step = match self.send(request).await {
                Ok(outcome) => route.courier.next(outcome),
                Err(why) => Step::Failed(why),
            };
            request = match step {
                Step::Send(next) => next,
                Step::Done { pair, .. } if pair.waiting > 0 && pair.stopped.is_none() => {
                    route.courier.start()
                }
                Step::Done { pair, .. } => {
                    if pair.stopped == route.problem {
                        route.pause = (pause * 2).min(STOPPED_PAUSE_MAX);
                    }
                    break pair.stopped;
                }
                Step::Failed(why) => break Some(why),
            };
        };
        let PairId { from, to } = &route.id;
        let pair = format!("messages from {from} to {} {}", route.id.receiver(), to.partition);
        log_change(&mut route.problem, problem, &pair);
        if route.problem.is_some() {
            sleep(route.pause).await;
        }
        route
    }

    async fn compare(&self) {
        loop {
            sleep(COMPARISON_PAUSE).await;
            let inbox = async |place: &Place| -> Option<(Place, Vec<Receipt>)> {
                match self.send(Request::query(place, &Query::Inbox(()))).await {
                    Ok(Outcome::Success(json)) => {
                        Some((place.clone(), serde_json::from_slice(&json).ok()?))
                    }
                    _ => None,
                }
            };
            let inboxes = join_all(self.links.keys().map(&inbox)).await.into_iter().flatten();
            let outboxes = self.outboxes.borrow().clone().into_iter();
            let outboxes = outboxes.filter_map(|(place, status)| Some((place, status?)));
            self.doubtful.replace(to_check(&outboxes.collect(), &inboxes.collect()));
        }
    }

    /// Returns the pairs of a sender. A module without messages refuses the query, and has none.
    async fn outbox(&self, from: &Place) -> Result<OutboxStatus, String> {
        match self.send(Request::query(from, &Query::Outbox(()))).await? {
            Outcome::Success(json) if let Ok(status) = serde_json::from_slice(&json) => {
                return Ok(status);
            }
            Outcome::Success(_) | Outcome::Error(_) => {}
            Outcome::Trap(why) => return Err(why),
        }
        let describe =
            Request { to: from.clone(), is_query: true, payload: DESCRIBE_QUERY.to_vec() };
        let is_waiting =
            |json: &[u8]| serde_json::from_slice(json).is_ok_and(|it: Description| it.waiting);
        match self.send(describe).await? {
            Outcome::Success(json) if is_waiting(&json) => Err(STRANDED.to_owned()),
            _ => Ok(OutboxStatus::default()),
        }
    }

    /// Fails if the module has given no outcome.
    async fn send(&self, Request { to, is_query, payload }: Request) -> Result<Outcome, String> {
        let link = self.links.get(&to).ok_or_else(|| format!("the relay does not know {to}"))?;
        let client = link.client()?;
        if let Err(error) = client.connect().await {
            // After a timeout, the client keeps trying.
            if !matches!(error, ConnectError::TimedOut { .. }) {
                link.client.take();
            }
            return Err(format!("{to} gives no answer: {error}"));
        }
        let result = if is_query {
            client.query_bytes(payload).await.map(|it| it.answer)
        } else {
            client.call_bytes(payload).await.map(|it| it.response)
        };
        match result {
            Ok(bytes) => Ok(Outcome::Success(bytes)),
            Err(CallError::Rejected {
                rejection: CallRejection::Application { payload, .. },
                ..
            }) => Ok(Outcome::Error(String::from_utf8_lossy(&payload).into_owned())),
            Err(CallError::Rejected { rejection: CallRejection::Trapped { code }, .. }) => {
                Ok(Outcome::Trap(Trap::from_code(code).map_or("unknown", Trap::slug).to_owned()))
            }
            Err(CallError::NotApplied { reason: reason @ NotAppliedReason::TooLarge { .. } }) => {
                Ok(Outcome::Trap(reason.to_string()))
            }
            Err(error) => Err(format!("{to} gives no answer: {error}")),
        }
    }
}

impl Link {
    /// Returns the client, and creates one if the last session has ended.
    fn client(&self) -> Result<Client, String> {
        if let Some(client) = &*self.client.borrow() {
            return Ok(client.clone());
        }
        let mut builder = Client::builder(self.options.endpoints())
            .session_timeout(SESSION_TIMEOUT)
            .connect_timeout(self.options.timeout)
            .call_timeout(self.options.timeout)
            .without_event_queue();
        if let Some(transport) = &self.transport {
            builder = builder.transport(transport.clone());
        }
        let client = builder.build().map_err(|error| error.to_string())?;
        Ok(self.client.borrow_mut().insert(client).clone())
    }
}

/// Logs a problem when it begins, changes or ends.
fn log_change(last: &mut Option<String>, problem: Option<String>, subject: &str) {
    match &problem {
        _ if problem == *last => {}
        Some(why) => tracing::warn!("{}", one_line(&format!("{subject}: {why}"))),
        None => tracing::info!("{}: the problem has ended", one_line(subject)),
    }
    *last = problem;
}
