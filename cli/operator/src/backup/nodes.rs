//! Gets the log and snapshots from whichever node has them. Followers come first, to spare the leader.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_admin_api::{ErrorCode, SnapshotInfo, Status};
use quorate_backup::{ClusterId, Contact, Error, Result, Source, SourceSnapshot};
use quorate_storage::segment::{LogPart, Segment};
use tokio::time::{Instant, sleep};

use crate::client::admin_api::AdminClient;
use crate::client::http::RequestError;
use crate::client::survey::Survey;
use crate::error::is_too_old;
use crate::options::GlobalArgs;

/// Interval in which the nodes are surveyed again, so that new and restarted ones are found.
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// No entries are copied during a survey, so a silent node may not delay it for long.
const SURVEY_TIME: Duration = Duration::from_secs(3);
/// Pause between two questions whether a snapshot is written.
const POLL_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Nodes {
    /// Its endpoints grow by those of new members, because the first ones may all be replaced.
    options: RefCell<GlobalArgs>,
    /// Admin addresses, best first. A node that fails is left out until the next survey.
    admins: RefCell<Vec<String>>,
    surveyed_at: Cell<Instant>,
}

impl Nodes {
    pub(crate) fn new(options: GlobalArgs) -> Self {
        let surveyed_at = Cell::new(Instant::now());
        Self { options: RefCell::new(options), admins: RefCell::default(), surveyed_at }
    }

    /// Returns the nodes to ask, best first.
    async fn admins(&self) -> Result<Vec<String>> {
        if self.admins.borrow().is_empty() {
            self.connect().await?;
        } else if self.surveyed_at.get().elapsed() >= SURVEY_INTERVAL {
            // After an error, the known nodes may still serve.
            let _ = self.connect().await;
        }
        Ok(self.admins.borrow().clone())
    }

    /// Returns the options, with the endpoints of all known members.
    pub(super) fn options(&self) -> GlobalArgs {
        self.options.borrow().clone()
    }

    fn timeout(&self) -> Duration {
        self.options.borrow().timeout
    }

    fn client(&self, address: &str) -> AdminClient {
        AdminClient::new(address, Instant::now() + self.timeout())
    }

    async fn log_of(
        &self,
        address: &str,
        cluster: ClusterId,
        from: u64,
    ) -> Result<LogPart, String> {
        match self.client(address).log(cluster, from).await {
            Ok(body) if body.is_empty() => Ok(LogPart::End),
            Ok(body) => Segment::decode(&body).map(LogPart::Entries).map_err(|it| it.to_string()),
            Err(RequestError::Refused(_, error)) => match error.known_code() {
                Some(ErrorCode::NotAppliedYet) => Ok(LogPart::NotApplied),
                Some(ErrorCode::LogPurged) => Ok(LogPart::Purged),
                _ if is_too_old(&error) => {
                    Err("its release cannot send the log; upgrade it".to_owned())
                }
                _ => Err(error.message),
            },
            Err(error) => Err(error.to_string()),
        }
    }
}

#[async_trait(?Send)]
impl Source for Nodes {
    async fn connect(&self) -> Result<Contact> {
        let options = self.options();
        let survey = Survey::take(&options, Instant::now() + SURVEY_TIME).await;
        self.surveyed_at.set(Instant::now());
        let mut survey = survey.map_err(|error| Error::Cluster(error.message()))?;
        if let Some(text) = survey.different_clusters() {
            return Err(Error::Cluster(text));
        }
        let rank =
            |it: &Status| (it.leader.is_some(), it.leader != Some(it.node_id), it.applied_index);
        survey.nodes.sort_by_key(|node| Reverse(node.status.as_ref().ok().map(rank)));
        let answering = survey.nodes.iter().filter(|node| node.status.is_ok());
        self.admins.replace(answering.map(|node| node.member.admin.clone()).collect());
        let endpoints = &mut self.options.borrow_mut().endpoints;
        for endpoint in survey.nodes.iter().filter_map(|node| node.member.client.parse().ok()) {
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        let cluster = survey.statuses().find_map(|it| ClusterId::parse(it.cluster_id.as_deref()?));
        let has_leader = survey.statuses().any(|it| it.leader == Some(it.node_id));
        let last_index = survey.statuses().map(|it| it.last_log_index).max().filter(|_| has_leader);
        cluster.map(|cluster| Contact { cluster, last_index }).ok_or_else(|| {
            let nodes = survey.nodes.iter();
            let failed =
                nodes.filter_map(|it| Some(line(&it.member.admin, it.status.as_ref().err()?)));
            Error::Cluster(format!("no node names its cluster{}", failed.collect::<String>()))
        })
    }

    /// A node without new entries may be cut off, so the nodes are asked until one has some, or the leader has none.
    async fn log(&self, cluster: ClusterId, from: u64) -> Result<LogPart> {
        let (mut answer, mut failed) = (None, String::new());
        for address in self.admins().await? {
            match self.log_of(&address, cluster, from).await {
                Ok(part @ (LogPart::Entries(_) | LogPart::End)) => return Ok(part),
                Ok(LogPart::Purged) => answer = Some(LogPart::Purged),
                Ok(LogPart::NotApplied) => answer = answer.or(Some(LogPart::NotApplied)),
                Err(why) => {
                    failed += &line(&address, &why);
                    self.admins.borrow_mut().retain(|other| *other != address);
                }
            }
        }
        answer.ok_or_else(|| Error::Cluster(format!("no node sends its log{failed}")))
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        let mut failed = String::new();
        for address in self.admins().await? {
            // Any applied state will do, since the log follows it.
            match self.client(&address).begin_snapshot(true).await {
                Ok(info) => {
                    // If this snapshot fails, for example on a full disk, another node writes the next.
                    self.admins.borrow_mut().sort_by_key(|other| *other == address);
                    return Ok(Box::new(NodeSnapshot { address, timeout: self.timeout(), info }));
                }
                Err(error) => failed += &line(&address, &error),
            }
        }
        Err(Error::Cluster(format!("no node begins a snapshot{failed}")))
    }
}

fn line(address: &str, why: &dyn std::fmt::Display) -> String {
    format!("\n  {address}: {why}")
}

struct NodeSnapshot {
    address: String,
    timeout: Duration,
    info: SnapshotInfo,
}

impl NodeSnapshot {
    fn client(&self) -> AdminClient {
        AdminClient::new(&self.address, Instant::now() + self.timeout)
    }

    fn failed(&self, error: &RequestError) -> Error {
        Error::Cluster(format!("the snapshot of {} failed: {error}", self.address))
    }
}

#[async_trait(?Send)]
impl SourceSnapshot for NodeSnapshot {
    fn index(&self) -> u64 {
        self.info.index
    }

    async fn chunks(&self) -> Result<u64> {
        loop {
            let info = self.client().snapshot(&self.info).await;
            if let Some(chunks) = info.map_err(|error| self.failed(&error))?.chunks {
                return Ok(chunks);
            }
            sleep(POLL_PAUSE).await;
        }
    }

    async fn chunk(&self, number: u64) -> Result<Bytes> {
        self.client().snapshot_chunk(&self.info, number).await.map_err(|error| self.failed(&error))
    }

    async fn end(&self) {
        // If this fails, the node deletes the snapshot a minute later.
        let _ = self.client().delete_snapshot(&self.info).await;
    }
}
