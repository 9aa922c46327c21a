//! Tells waiting nodes to form a new cluster, for `quorate cluster form`.
//!
//! There is no leader yet, and the nodes name no members, so the caller supplies the admin addresses. It is enough to
//! reach one node, which passes the command on. Repeating the command changes nothing.
//!
//! The forming node knows only the *founders* in its own configuration, which may lack some of the nodes that the operator has
//! named. So the founders are compared with these first.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::{ErrorBody, Formed, Founders};
use tokio::time::Instant;

use crate::any_node::share_of_time;
use crate::retry::{Failed, repeat};
use crate::waiting::Wait;
use crate::{CliError, Cluster, ErrorKind, RequestError, Result, Slug};

/// The nodes are not asked again if they would have less than this time to answer.
const ROUND_TIME_MIN: Duration = Duration::from_millis(500);
/// Time for a named node to say who it is.
const STATUS_TIME_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// Asks the nodes at `admins` in turn, round after round, until one succeeds, one refuses for good, or the time
    /// is up.
    pub async fn form(&self, admins: &[String]) -> Result<Formed> {
        let deadline = self.deadline();
        let wait = Wait::for_work("the nodes to form the cluster");
        let mut failures = Failures::default();
        let round = async |_| {
            failures.silent_nodes.clear();
            for (asked, admin) in admins.iter().enumerate() {
                // Each remaining node gets an equal share of the time, so that a silent one does not use it up.
                let node = self.node(admin, share_of_time(deadline, admins.len() - asked));
                let formed = match node.founders().await {
                    Ok(founders) => {
                        let status_deadline = share_of_time(node.deadline, 2);
                        let checked = self.check_named_nodes(&founders, admins, status_deadline);
                        checked.await.map_err(Failed::ForGood)?;
                        node.form().await
                    }
                    // The command itself has not been sent.
                    Err(RequestError::NoAnswer(why)) => Err(RequestError::NotSent(why)),
                    Err(error) => Err(error),
                };
                match formed {
                    Ok(formed) => return Ok(formed),
                    Err(RequestError::Refused(status, error)) if status.is_client_error() => {
                        return Err(Failed::ForGood(error.into()));
                    }
                    Err(error) => failures.add(admin, error),
                }
            }
            Err(Failed::ForNow(failures.to_error()))
        };
        repeat(wait, deadline - ROUND_TIME_MIN, round).await
    }

    /// Fails if the new cluster would leave out one of the endpoints, or one of the nodes at `admins`.
    async fn check_named_nodes(
        &self,
        founders: &Founders,
        admins: &[String],
        deadline: Instant,
    ) -> Result<()> {
        // With `--via`, the endpoints are unused.
        if founders.incarnations.is_empty() || self.tunnel().is_some() {
            return Ok(());
        }
        let deadline = deadline.min(Instant::now() + STATUS_TIME_MAX);
        let requests = admins.iter().map(async |admin| {
            let status = self.node(admin, deadline).status().await.ok()?;
            Some((admin.as_str(), status.incarnation?))
        });
        let answers: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        check_founders(founders, self.endpoints(), &answers)
    }
}

/// `answers` has the admin address and the incarnation of each named node that has answered. Addresses prove nothing,
/// because a node can have several. So the other endpoints are only counted.
fn check_founders(
    founders: &Founders,
    endpoints: &[String],
    answers: &[(&str, String)],
) -> Result<()> {
    let founders = &founders.incarnations;
    let endpoints = BTreeSet::from_iter(endpoints).len();
    let stranger = answers.iter().find(|(_, named)| !founders.values().any(|known| known == named));
    let problem = match stranger {
        Some((admin, _)) => format!("the node at {admin} would not be a member"),
        None if endpoints > founders.len() => format!("you have named {endpoints} endpoints"),
        None => return Ok(()),
    };
    let ids = Vec::from_iter(founders.keys().map(String::as_str)).join(", ");
    let text = format!("no cluster was formed: {problem}, and [cluster.peers] lists only {ids}");
    Err(CliError::refused(Slug::MembersRefused, text).hint(
        "list all nodes in [cluster.peers] of each configuration, and name only these in --endpoints",
    ))
}

/// The failures that a later attempt may overcome.
#[derive(Default)]
struct Failures {
    /// The last refusal of any round, for example because a peer has not started yet.
    refusal: Option<ErrorBody>,
    /// A line for each node that did not answer in the current round.
    silent_nodes: Vec<String>,
    /// True if a node may have received the command without answering.
    is_outcome_unknown: bool,
}

impl Failures {
    fn add(&mut self, admin: &str, error: RequestError) {
        match error {
            RequestError::Refused(_, refusal) => self.refusal = Some(refusal),
            RequestError::NotSent(why) => self.silent_nodes.push(format!("{admin}: {why}")),
            RequestError::NoAnswer(why) => {
                self.is_outcome_unknown = true;
                self.silent_nodes.push(format!("{admin}: {why}"));
            }
        }
    }

    fn to_error(&self) -> CliError {
        if let Some(refusal) = &self.refusal {
            return refusal.clone().into();
        }
        let lines = self.silent_nodes.join("\n  ");
        let text = format!("no node answers at its admin address\n  {lines}");
        if self.is_outcome_unknown {
            CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text)
                .hint("run the command again")
        } else {
            CliError::unreachable(text)
                .hint("start the nodes, or name the admin address of one with --admin")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_forms_only_if_it_has_all_named_nodes() {
        let check = |founders: &[&str], answering: &[&str]| {
            let founders = founders.iter().map(|id| ((*id).to_owned(), format!("disk of {id}")));
            let endpoints = ["a", "b", "c"].map(str::to_owned);
            let answers: Vec<_> =
                answering.iter().map(|id| (*id, format!("disk of {id}"))).collect();
            let founders = Founders { incarnations: founders.collect() };
            check_founders(&founders, &endpoints, &answers).map_err(|error| error.message())
        };
        assert_eq!(check(&["1", "2", "3"], &["1", "2", "3"]), Ok(()));
        assert_eq!(check(&["1", "2", "3", "4", "5"], &["1"]), Ok(()));
        let error = check(&["1"], &["1"]).unwrap_err();
        assert!(error.contains("you have named 3 endpoints"), "{error}");
        let error = check(&["1", "2", "4"], &["1", "2", "3"]).unwrap_err();
        assert!(error.contains("the node at 3 would not be a member"), "{error}");
    }
}
