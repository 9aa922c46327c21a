//! The source from which a backup copies: gets the log and snapshots from whichever node has them.
//!
//! [`Nodes`] keeps a list of the nodes to ask. Followers come first, to spare the leader. A node that fails to send its
//! log is dropped from the list. A *survey*, which asks all nodes for their status, rebuilds the list when it is empty,
//! and every 30 s.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::fmt::Display;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_admin_api::{ErrorCode, Status};
use quorate_operator::snapshot::NodeSnapshot;
use quorate_operator::survey::Survey;
use quorate_operator::{AdminClient, Cluster, RequestError, is_too_old};
use quorate_storage::segment::{LogPart, Segment};
use tokio::time::Instant;

use crate::{ClusterId, Contact, Error, Owner, Result, Source, SourceSnapshot, time};

/// Time between two surveys, which find new and restarted nodes.
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// No entries are copied during a survey, so a silent node must not delay it for long.
const SURVEY_TIME: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Nodes {
    /// Each survey adds the endpoints of the members, because the nodes that the user has named may all be replaced.
    cluster: RefCell<Cluster>,
    /// The admin addresses of the nodes to ask, best first.
    admins: RefCell<Vec<String>>,
    surveyed_at: Cell<Instant>,
}

impl Nodes {
    pub fn new(cluster: Cluster) -> Self {
        Self {
            cluster: RefCell::new(cluster),
            admins: RefCell::default(),
            surveyed_at: Cell::new(Instant::now()),
        }
    }

    /// Returns the cluster, with the endpoints of all members that were seen so far.
    pub(super) fn cluster(&self) -> Cluster {
        self.cluster.borrow().clone()
    }

    /// Returns the admin addresses of the nodes to ask, best first. If a survey is due, [`Source::connect`] runs it.
    async fn nodes_to_ask(&self) -> Result<Vec<String>> {
        if self.admins.borrow().is_empty() {
            self.connect().await?;
        } else if self.surveyed_at.get().elapsed() >= SURVEY_INTERVAL {
            // Even if the survey fails, the nodes on the list may still serve.
            let _ = self.connect().await;
        }
        Ok(self.admins.borrow().clone())
    }

    /// Rebuilds the list of nodes to ask, and adds their endpoints to the cluster. `survey` must be sorted, best first.
    fn remember(&self, survey: &Survey) {
        let answering = survey.nodes.iter().filter(|node| node.status.is_ok());
        self.admins.replace(answering.map(|node| node.member.admin.clone()).collect());
        for node in &survey.nodes {
            if node.member.client.starts_with("tcp://") {
                self.cluster.borrow_mut().add_endpoint(&node.member.client);
            }
        }
    }

    /// Returns a client with the deadline for one request.
    fn client(&self, admin: &str) -> AdminClient {
        let cluster = self.cluster.borrow();
        cluster.node(admin, cluster.deadline())
    }

    /// Asks one node for the entries from the index `from` on. The error says why the node is of no use. A node that
    /// merely lacks these entries is no error.
    async fn log_of(&self, admin: &str, cluster: ClusterId, from: u64) -> Result<LogPart, String> {
        match self.client(admin).log(&cluster.to_string(), from).await {
            Ok(body) if body.is_empty() => Ok(LogPart::End),
            Ok(body) => {
                Segment::decode(&body).map(LogPart::Entries).map_err(|error| error.to_string())
            }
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
    /// Runs a survey, and rebuilds the list of nodes to ask.
    async fn connect(&self) -> Result<Contact> {
        let survey = self.cluster().survey(Instant::now() + SURVEY_TIME).await;
        self.surveyed_at.set(Instant::now());
        let mut survey = survey.map_err(|error| Error::Cluster(error.message()))?;
        if let Some(text) = survey.different_clusters() {
            return Err(Error::Cluster(text));
        }
        // The best node comes first. A silent node has no preference, and comes last.
        survey.nodes.sort_by_key(|node| Reverse(node.status.as_ref().ok().map(Preference::of)));
        self.remember(&survey);
        let cluster = self.cluster();
        let key = cluster.identity().map(|identity| identity.cluster_key().to_string());
        contact_of(&survey, key)
    }

    /// Asks one node after the other, until one sends entries, or the leader confirms that there are none (`End`).
    /// Any other answer holds only for its node, which may be cut off or may have purged its log early.
    async fn log(&self, cluster: ClusterId, from: u64) -> Result<LogPart> {
        let mut is_purged_somewhere = false;
        let mut is_unapplied_somewhere = false;
        let mut failures = String::new();
        for admin in self.nodes_to_ask().await? {
            match self.log_of(&admin, cluster, from).await {
                Ok(part @ (LogPart::Entries(_) | LogPart::End)) => return Ok(part),
                Ok(LogPart::Purged) => is_purged_somewhere = true,
                Ok(LogPart::NotApplied) => is_unapplied_somewhere = true,
                Err(why) => {
                    failures += &failure_line(&admin, &why);
                    self.admins.borrow_mut().retain(|other| *other != admin);
                }
            }
        }
        // No node has sent entries. If the answers differ, `Purged` takes precedence, because it proves that the entry
        // `from` has existed.
        if is_purged_somewhere {
            Ok(LogPart::Purged)
        } else if is_unapplied_somewhere {
            Ok(LogPart::NotApplied)
        } else {
            Err(Error::Cluster(format!("no node sends its log{failures}")))
        }
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        // The snapshot need not be current, because the backup also copies the log entries that come after it.
        let stale = true;
        let request_timeout = self.cluster.borrow().timeout();
        let mut failures = String::new();
        for admin in self.nodes_to_ask().await? {
            match NodeSnapshot::begin(self.client(&admin), stale, request_timeout).await {
                Ok(snapshot) => {
                    // Move the node to the end of the list. If this snapshot fails, for example on a full disk,
                    // another node then writes the next one.
                    self.admins.borrow_mut().sort_by_key(|other| *other == admin);
                    return Ok(Box::new(SnapshotToCopy(snapshot)));
                }
                Err(error) => failures += &failure_line(&admin, &error),
            }
        }
        Err(Error::Cluster(format!("no node begins a snapshot{failures}")))
    }
}

/// Orders the nodes: the greatest value is asked first. The fields are compared from top to bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Preference {
    knows_a_leader: bool,
    is_not_the_leader: bool,
    applied_index: u64,
}

impl Preference {
    fn of(status: &Status) -> Self {
        Self {
            knows_a_leader: status.leader.is_some(),
            is_not_the_leader: !leads(status),
            applied_index: status.applied_index,
        }
    }
}

fn leads(status: &Status) -> bool {
    status.leader == Some(status.node_id)
}

/// Describes the cluster that has answered a survey. `key` is the cluster's public key, from the identity of this
/// process.
fn contact_of(survey: &Survey, key: Option<String>) -> Result<Contact> {
    let named = survey.statuses().find_map(|status| {
        let cluster = ClusterId::parse(status.cluster_id.as_deref()?)?;
        Some((cluster, status.cluster_name.clone()))
    });
    let Some((cluster, name)) = named else {
        let mut text = "no node names its cluster".to_owned();
        for node in &survey.nodes {
            if let Err(error) = &node.status {
                text += &failure_line(&node.member.admin, error);
            }
        }
        return Err(Error::Cluster(text));
    };
    // The end of the longest log counts only if a leader has answered. Otherwise a silent node may have a longer one.
    let last_index = if survey.statuses().any(leads) {
        survey.statuses().map(|status| status.last_log_index).max()
    } else {
        None
    };
    // Take the earliest clock, so that one node whose clock is ahead cannot make the backup's objects expire early.
    let wall_us = survey.statuses().filter_map(wall_us_of).min();
    Ok(Contact { cluster, owner: Owner { name, key }, wall_us, last_index })
}

/// Returns the node's wall clock, in microseconds since the Unix epoch. An older release does not report it.
fn wall_us_of(status: &Status) -> Option<u64> {
    // `parse` returns the range of time that the text stands for. Its second argument, the current time, matters only
    // for an age such as `2h`.
    let moment = time::parse(status.time.as_deref()?, 0)?;
    Some(*moment.start())
}

fn failure_line(admin: &str, why: &dyn Display) -> String {
    format!("\n  {admin}: {why}")
}

/// Gives a [`NodeSnapshot`] the interface and the errors that the backup expects.
struct SnapshotToCopy(NodeSnapshot);

impl SnapshotToCopy {
    fn failed(&self, error: &RequestError) -> Error {
        Error::Cluster(format!("the snapshot of {} failed: {error}", self.0.address()))
    }
}

#[async_trait(?Send)]
impl SourceSnapshot for SnapshotToCopy {
    fn index(&self) -> u64 {
        self.0.info.index
    }

    async fn chunks(&self) -> Result<u64> {
        self.0.wait_until_written().await.map_err(|error| self.failed(&error))
    }

    async fn chunk(&self, number: u64) -> Result<Bytes> {
        self.0.chunk(number).await.map_err(|error| self.failed(&error))
    }

    async fn end(&self) {
        self.0.delete().await;
    }
}
