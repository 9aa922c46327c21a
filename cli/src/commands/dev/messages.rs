//! Gives the clusters of `quorate dev` their places, and carries the messages between them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::{CallError, Client};
use quorate_guest::__private::protocol::{OutboxStatus, Query};
use quorate_guest::__private::relay::{Courier, Outcome, PairId, Request, Step};
use quorate_guest::Place;
use quorate_schema::Schema;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::watch::Target;
use crate::client::identity;
use crate::client::session::Session;
use crate::client::topology::{discover, discover_members};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::payload::by_name::{CallKind, active_schema};
use crate::terminal::escape::one_line;

const POLL_PAUSE: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A stopped cluster delays the other pairs of its senders by this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn has_messages(schema: &Schema) -> bool {
    let has = |part: &str| schema.document()[part].as_object().is_some_and(|it| !it.is_empty());
    has("messages") || has("outboxes")
}

/// Returns the path to the key of each command and query, by its name.
pub(super) fn keys(schema: &Schema) -> BTreeMap<String, Option<Vec<String>>> {
    let operations = schema.commands().into_iter().chain(schema.queries());
    operations.map(|it| (it.name.to_owned(), it.variant.key.clone())).collect()
}

/// Refuses a module that would look for the data of a partition in another one.
pub(super) async fn check_keys(target: &Target<'_>, new: &Schema) -> Result<()> {
    let deadline = Instant::now() + target.options.timeout;
    let old = active_schema(&discover_members(&target.options, deadline).await?, deadline).await?;
    let (old_keys, is_same_module) = (keys(&old), old.name == new.name);
    let mut new_keys = keys(new).into_iter();
    match new_keys.find(|(name, key)| old_keys.get(name).is_some_and(|old| old != key)) {
        Some((name, _)) if is_same_module => {
            let text = format!("`{name}` has another key, but the data is where the old one led");
            Err(CliError::new(Exit::MODULE_REJECTED, Slug::ModuleLosesData, text))
        }
        _ => Ok(()),
    }
}

/// Stores the place in a cluster. Repeating this changes nothing.
pub(super) async fn set_place(target: &Target<'_>) -> Result<()> {
    // The session must not expect the place yet.
    let options = &target.options;
    let options = &options.for_cluster(options.endpoints.clone(), options.identity.clone());
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let session = Session::open(options, &topology, deadline, |builder| builder).await?;
    let command = json!({ "quorate.place": place(target) }).to_string().into_bytes();
    session.run(CallKind::Command, command, false, deadline).await.map(drop)
}

fn place(target: &Target<'_>) -> Place {
    let place = &target.plan.place;
    Place { service: place.service.clone(), partition: place.partition, count: place.count }
}

/// Carries messages until it is cancelled.
pub(super) async fn relay(targets: &[Target<'_>]) {
    let relay = Relay { targets, clients: RefCell::default() };
    join_all(targets.iter().map(|sender| relay.serve(sender))).await;
}

struct Relay<'a> {
    targets: &'a [Target<'a>],
    clients: RefCell<BTreeMap<Place, Client>>,
}

/// The state of one pair between its rounds.
struct Route {
    courier: Courier,
    next_round: Instant,
    /// The reason for a stop that was printed last.
    problem: Option<String>,
}

impl Relay<'_> {
    async fn serve(&self, sender: &Target<'_>) {
        let (from, mut routes) = (place(sender), BTreeMap::new());
        loop {
            // A module without messages refuses the query.
            let status = match self.send(Request::query(&from, &Query::Outbox(()))).await {
                Some(Outcome::Success(json)) => serde_json::from_slice::<OutboxStatus>(&json).ok(),
                _ => None,
            };
            let mut pause = if status.is_some() { POLL_PAUSE } else { RETRY_PAUSE };
            for pair in status.iter().flat_map(|it| &it.pairs).filter(|pair| pair.waiting > 0) {
                let id = PairId::new(&from, pair);
                let route = routes.entry(id.clone()).or_insert_with(|| {
                    let mut places = self.targets.iter().map(|target| &target.plan.place);
                    let count =
                        places.find(|it| it.service == id.receiver()).map_or(0, |it| it.count);
                    let courier = Courier::new(id.clone(), count);
                    Route { courier, next_round: Instant::now(), problem: None }
                });
                if Instant::now() < route.next_round {
                    continue;
                }
                let (carried, problem) = self.round(&mut route.courier).await;
                if let Some(why) = problem.as_ref().filter(|_| problem != route.problem) {
                    let text = format!("the messages to {} wait: {why}", id.receiver());
                    eprintln!("{}warning: {}", sender.plan.prefix, one_line(&text));
                }
                if problem.is_some() {
                    route.next_round = Instant::now() + RETRY_PAUSE;
                } else if carried > 0 {
                    pause = Duration::ZERO;
                }
                route.problem = problem;
            }
            sleep(pause).await;
        }
    }

    /// Returns the number of messages that have left the pair, and the reason if the others cannot.
    async fn round(&self, courier: &mut Courier) -> (u64, Option<String>) {
        let mut request = courier.start();
        while let Some(outcome) = self.send(request).await {
            match courier.next(outcome) {
                Step::Send(next) => request = next,
                Step::Done { carried, pair } => return (carried, pair.stopped),
                Step::Failed(why) => return (0, Some(why)),
            }
        }
        (0, Some("a cluster does not answer".to_owned()))
    }

    /// Returns `None` if the outcome is unknown.
    async fn send(&self, Request { to, is_query, payload }: Request) -> Option<Outcome> {
        let client = Box::pin(self.client(&to)).await?;
        let result = if is_query {
            client.query_bytes(payload).await.map(|it| it.answer)
        } else {
            client.call_bytes(payload).await.map(|it| it.response)
        };
        match result {
            Ok(bytes) => Some(Outcome::Success(bytes)),
            // Fewer messages do no harm, whatever the reason is.
            Err(CallError::Rejected { rejection, .. }) => {
                Some(Outcome::Trap(rejection.to_string()))
            }
            Err(_) => {
                self.clients.borrow_mut().remove(&to);
                None
            }
        }
    }

    async fn client(&self, to: &Place) -> Option<Client> {
        if let Some(client) = self.clients.borrow().get(to) {
            return Some(client.clone());
        }
        let options = &self.targets.iter().find(|target| place(target) == *to)?.options;
        let builder = identity::client(options.endpoints()).connect_timeout(CONNECT_TIMEOUT);
        let client = builder.call_timeout(options.timeout).connect().await.ok()?;
        Some(self.clients.borrow_mut().entry(to.clone()).or_insert(client).clone())
    }
}
