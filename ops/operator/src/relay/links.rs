//! The relay's session with each cluster, and the requests that it sends there.
//!
//! The relay carries messages from one cluster to another. Each *pair* of a sender and a receiver has a *courier*,
//! which decides what to ask them next, and leaves the I/O to this file. A [`Place`] names a cluster by its service and
//! partition.
//!
//! Errors are plain strings, because the relay only logs them and tries again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::STRANDED;
use quorate_client::{CallError, CallRejection, Client, ConnectError, NotAppliedReason};
use quorate_core::module::Trap;
use quorate_guest::__private::relay::{Outcome, Request};
use quorate_layout::calls::{DESCRIBE_QUERY, after_query};
use quorate_layout::messages::{OutboxStatus, Query, Receipt};
use quorate_layout::names::PLACE_CAPABILITY;
use quorate_layout::place::Place;
use quorate_schema::description::Description;
use tokio::time::{sleep, timeout};

use crate::{CliError, Cluster, Result};

/// The session of a killed relay expires after this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
/// The pause of [`Links::wait_for_entry_after`] if its query fails.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The link to each cluster, by its place.
#[derive(Debug)]
pub(super) struct Links(BTreeMap<Place, Link>);

#[derive(Debug)]
struct Link {
    cluster: Cluster,
    /// `None` after the session has ended. The next request opens a new one.
    client: RefCell<Option<Client>>,
    /// True if new sessions tell the cluster which place the relay expects, such as `bank 2 of 4`.
    ///
    /// The relay names the place only after the cluster has demanded it, as a partition does after a split. Naming it
    /// always would have a drawback: nodes refuse such a session if the place is wrong,
    /// and the courier needs a session to record that problem in the cluster.
    names_place: Cell<bool>,
}

impl Links {
    pub(super) fn new(clusters: Vec<Cluster>) -> Result<Self> {
        let mut links = BTreeMap::new();
        for cluster in clusters {
            let place = cluster.place().expect("the clusters of a relay have places").clone();
            let link = Link { cluster, client: RefCell::default(), names_place: Cell::new(false) };
            // Building the client finds invalid settings, but does not connect.
            link.client().map_err(CliError::input)?;
            links.insert(place, link);
        }
        Ok(Self(links))
    }

    pub(super) fn places(&self) -> impl Iterator<Item = &Place> {
        self.0.keys()
    }

    /// Returns 0 for a service that the relay does not know.
    pub(super) fn partition_count(&self, service: &str) -> u32 {
        match self.places().find(|place| place.service == service) {
            Some(place) => place.count,
            None => 0,
        }
    }

    pub(super) async fn close(&self) {
        let clients: Vec<_> = self.0.values().filter_map(|link| link.client.take()).collect();
        let _ = timeout(CLOSE_TIME_MAX, join_all(clients.iter().map(Client::close))).await;
    }

    /// Returns the *outbox* of a sender: the number of messages that wait for each receiver. The outbox of a module
    /// that cannot send messages counts as empty.
    pub(super) async fn outbox(&self, sender: &Place) -> Result<OutboxStatus, String> {
        let status = match self.send(Request::query(sender, &Query::Outbox(()))).await? {
            Outcome::Success(json) => serde_json::from_slice::<OutboxStatus>(&json).ok(),
            Outcome::Error(_) => None,
            Outcome::Trap(why) => return Err(why),
        };
        if let Some(status) = status {
            return Ok(status);
        }
        // The active module has not understood the query, so it cannot send messages. But an earlier module may have
        // left some in the data. The error `STRANDED` then tells the operator to deploy that module again.
        if self.has_waiting_messages(sender).await? {
            return Err(STRANDED.to_owned());
        }
        Ok(OutboxStatus::default())
    }

    /// Returns true if the sender's data has queued messages. The node answers this itself, without the module.
    async fn has_waiting_messages(&self, sender: &Place) -> Result<bool, String> {
        let request =
            Request { to: sender.clone(), is_query: true, payload: DESCRIBE_QUERY.to_vec() };
        let description = match self.send(request).await? {
            Outcome::Success(json) => serde_json::from_slice::<Description>(&json).ok(),
            Outcome::Error(_) | Outcome::Trap(_) => None,
        };
        let description =
            description.ok_or_else(|| format!("{sender} does not describe its module"))?;
        Ok(description.waiting)
    }

    /// Returns each cluster's records of the messages that it has received. Leaves out a cluster whose query fails.
    pub(super) async fn inboxes(&self) -> BTreeMap<Place, Vec<Receipt>> {
        let answers = join_all(self.places().map(|place| self.inbox(place))).await;
        let mut inboxes = BTreeMap::new();
        for (place, answer) in self.places().zip(answers) {
            if let Some(receipts) = answer {
                inboxes.insert(place.clone(), receipts);
            }
        }
        inboxes
    }

    async fn inbox(&self, receiver: &Place) -> Option<Vec<Receipt>> {
        match self.send(Request::query(receiver, &Query::Inbox(()))).await {
            Ok(Outcome::Success(json)) => serde_json::from_slice(&json).ok(),
            _ => None,
        }
    }

    /// Waits until the cluster has applied an entry after `index`, but for at most half a second. Returns the cluster's
    /// applied index, or `index` after a failure.
    ///
    /// This is a long poll: the node holds back its answer to the reserved query `quorate.after`.
    pub(super) async fn wait_for_entry_after(&self, cluster: &Place, index: u64) -> u64 {
        if let Ok(client) = self.0[cluster].client()
            && let Ok(answer) = client.query_bytes(after_query(index)).await
        {
            return answer.applied_index.get();
        }
        sleep(POLL_INTERVAL).await;
        index
    }

    /// Sends a command or query to the cluster that it names. An error or a trap of the module is an [`Outcome`]. This
    /// fails only if there is no outcome, for example because the cluster does not answer.
    pub(super) async fn send(&self, request: Request) -> Result<Outcome, String> {
        let Request { to, is_query, payload } = request;
        let link = self.0.get(&to).ok_or_else(|| format!("the relay does not know {to}"))?;
        let client = link.connect().await.map_err(|why| format!("{to} gives no answer: {why}"))?;
        let result = if is_query {
            client.query_bytes(payload).await.map(|answered| answered.answer)
        } else {
            client.call_bytes(payload).await.map(|applied| applied.response)
        };
        to_outcome(result).map_err(|why| format!("{to} gives no answer: {why}"))
    }
}

impl Link {
    /// Returns a client that has a session. If the cluster demands a place, this tries once more, and names it.
    async fn connect(&self) -> Result<Client, String> {
        let has_named_place = self.names_place.get();
        let error = match self.open_session(self.client()?).await {
            Ok(client) => return Ok(client),
            Err(error) => error,
        };
        let demands_place = !has_named_place && is_wrong_place(&error);
        if !demands_place {
            return Err(error.to_string());
        }
        self.names_place.set(true);
        self.open_session(self.client()?).await.map_err(|error| error.to_string())
    }

    /// Returns `client` once it has a session.
    async fn open_session(&self, client: Client) -> Result<Client, ConnectError> {
        let Err(error) = client.connect().await else { return Ok(client) };
        // After a timeout, the client keeps trying. After any other error, it is of no further use.
        if !matches!(error, ConnectError::TimedOut { .. }) {
            self.client.take();
        }
        Err(error)
    }

    /// Returns the client, and creates one if the last session has ended.
    fn client(&self) -> Result<Client, String> {
        if let Some(client) = &*self.client.borrow() {
            return Ok(client.clone());
        }
        let mut builder = self
            .cluster
            .client(self.cluster.endpoints().to_vec())
            .session_timeout(SESSION_TIMEOUT)
            .connect_timeout(self.cluster.timeout())
            .call_timeout(self.cluster.timeout())
            .without_event_queue();
        if self.names_place.get()
            && let Some(place) = self.cluster.expected_place()
        {
            builder = builder.capability(PLACE_CAPABILITY, place.to_string());
        }
        let client = builder.build().map_err(|error| error.to_string())?;
        self.client.replace(Some(client.clone()));
        Ok(client)
    }
}

fn is_wrong_place(error: &ConnectError) -> bool {
    matches!(error, ConnectError::NoSession { end } if end.wrong_place().is_some())
}

/// Translates the result of a call for a courier. Fails for errors that say nothing about the request itself.
fn to_outcome(result: Result<Vec<u8>, CallError>) -> Result<Outcome, String> {
    match result {
        Ok(bytes) => Ok(Outcome::Success(bytes)),
        Err(CallError::Rejected {
            rejection: CallRejection::Application { payload, .. }, ..
        }) => Ok(Outcome::Error(String::from_utf8_lossy(&payload).into_owned())),
        Err(CallError::Rejected { rejection: CallRejection::Trapped { code }, .. }) => {
            let trap = Trap::from_code(code).map_or("unknown", Trap::slug);
            Ok(Outcome::Trap(trap.to_owned()))
        }
        // A request that is too large is reported as a trap, because the courier then tries again with fewer messages.
        Err(CallError::NotApplied { reason: reason @ NotAppliedReason::TooLarge { .. } }) => {
            Ok(Outcome::Trap(reason.to_string()))
        }
        Err(error) => Err(error.to_string()),
    }
}
