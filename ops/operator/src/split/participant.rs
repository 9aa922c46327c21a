//! A cluster in a split: the requests to its leader, and its status as of the last answer.
//!
//! Each request names the state that it expects, so repeating it is harmless. A *parcel* has the data that one step of
//! a source leaves for its target.

use std::time::Duration;

use quorate_admin_api::{ErrorCode, SplitInfo, SplitReply, SplitRequest};
use quorate_core::levels;
use quorate_core::split::{
    Role, Split, SplitAction, SplitId, SplitOperation, SplitPlan, SplitStatus,
};

use super::{SplitCluster, unfinished};
use crate::leader::LeaderClient;
use crate::place::wrong_place;
use crate::{AdminClient, CliError, Cluster, RequestError, Result, Slug, UnconfirmedPolicy};

/// Extra time for [`Participant::expect`]. A leader waits less than this for the compilation of a module, and then
/// asks its caller to repeat the request.
const COMPILATION_WAIT: Duration = Duration::from_secs(30);

/// A cluster that is, or will become, a partition of the service.
pub(super) struct Participant {
    pub(super) cluster: Cluster,
    /// The URLs at which clients find the cluster after the split.
    pub(super) http: Vec<String>,
    pub(super) service: String,
    /// The position in the list of clusters, from 1. It is the number of the partition after the split.
    pub(super) number: u32,
    /// Empty until the first answer.
    pub(super) status: SplitStatus,
    /// The core level in the last answer.
    level: u32,
    /// The reason why the last request has given no status.
    pub(super) failure: Option<CliError>,
    leader: LeaderClient,
}

/// The answer to a proposal.
pub(super) enum Effect {
    Applied,
    /// The cluster was not in the expected state, so nothing has changed.
    Superseded,
    /// A step had too many keys for the limits of the module. Has the message of the node.
    TooLarge(String),
}

impl Participant {
    pub(super) fn new(listed: &SplitCluster) -> Self {
        let place = listed.cluster.place().expect("the clusters of a split have places");
        Self {
            cluster: listed.cluster.clone(),
            http: listed.http.clone(),
            service: place.service.clone(),
            number: place.partition,
            status: SplitStatus::default(),
            level: levels::COMMON,
            failure: None,
            leader: listed.cluster.leader(listed.cluster.deadline()),
        }
    }

    /// Returns this cluster's record of the split while the split is *open*: neither switched nor cancelled.
    pub(super) fn open_record(&self) -> Option<&Split> {
        self.status.unfinished()
    }

    pub(super) fn is_open(&self, id: SplitId) -> bool {
        self.open_record().is_some_and(|record| record.plan.id == id)
    }

    pub(super) fn has_switched(&self, id: SplitId) -> bool {
        self.status.has_switched(id)
    }

    /// Returns true if the split has begun at this cluster, and was not cancelled.
    pub(super) fn takes_part_in(&self, id: SplitId) -> bool {
        self.is_open(id) || self.has_switched(id)
    }

    /// Returns true while the cluster deletes what a split has left.
    pub(super) fn is_tidying(&self) -> bool {
        self.status.split.as_ref().is_some_and(Split::is_tidying)
    }

    /// Fails if the last request has given no status.
    pub(super) fn check_answered(&self) -> Result<()> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Returns a sentence if this cluster may misread the records of `source`, such as those of idempotency keys.
    pub(super) fn level_problem(&self, source: &Self) -> Option<String> {
        if self.level >= source.level {
            return None;
        }
        Some(format!(
            "partition {} has a lower feature level than partition {}; upgrade all its nodes first",
            self.number, source.number
        ))
    }

    /// Puts the number of the partition in front of an error.
    pub(super) fn name_error(&self, error: CliError) -> CliError {
        error.about(&format!("partition {}", self.number))
    }

    /// Sends a request to the leader, and retries within the timeout while the leader changes.
    pub(super) async fn ask<T>(
        &mut self,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        // The client keeps one deadline for all its requests. Postpone it, so that this request has the full timeout.
        // `allow` never shortens the deadline, so the extra time of `expect` stays.
        self.leader.deadline.allow(self.cluster.timeout());
        let answer = self.leader.request(UnconfirmedPolicy::Retry, send).await;
        answer.map_err(|error| self.name_error(error))
    }

    /// Tells this empty cluster to expect the parcels of `plan`, which makes it the target. The leader answers only
    /// when the nodes have compiled the module, so this request gets more time than others.
    pub(super) async fn expect(&mut self, plan: SplitPlan) -> Result<Effect> {
        self.leader.deadline.allow(self.cluster.timeout() + COMPILATION_WAIT);
        self.propose(plan.id, SplitAction::Expect(plan)).await
    }

    /// Updates `status`, or sets `failure`.
    pub(super) async fn read(&mut self) -> Result<()> {
        let answer = self.ask(async |node: AdminClient| node.split_status().await).await;
        self.record_status(answer)
    }

    /// Proposes an action of the split `id`, and updates `status` from the reply.
    pub(super) async fn propose(&mut self, id: SplitId, action: SplitAction) -> Result<Effect> {
        let request = SplitRequest::of(&SplitOperation { id, action })
            .expect("the admin API has each action of a coordinator");
        // A step that is too large can be repeated with fewer keys, so it must not be stored in `failure`. Pass its
        // message on as `Ok(Err(..))`.
        let send = async |node: AdminClient| match node.propose_split(&request).await {
            Err(error) if error.is_refused_with(ErrorCode::SplitStepTooLarge) => {
                Ok(Err(error.to_string()))
            }
            answer => answer.map(Ok),
        };
        let answer = self.ask(send).await;
        match answer {
            Ok(Ok(reply)) => self.record_reply(Ok(reply)),
            Ok(Err(message)) => Ok(Effect::TooLarge(message)),
            Err(error) => self.record_reply(Err(error)),
        }
    }

    /// Brings the last parcel of `source` to this cluster, which is its target.
    pub(super) async fn take_parcel_of(
        &mut self,
        source: &mut Self,
        id: SplitId,
    ) -> Result<Effect> {
        // The source may have completed an upgrade since the split began.
        if let Some(problem) = self.level_problem(source) {
            return Err(unfinished(problem));
        }
        let get = async |node: AdminClient| match node.split_parcel().await {
            Err(error) if error.is_refused_with(ErrorCode::NotFound) => Ok(None),
            answer => answer.map(Some),
        };
        // Another operator may have completed or undone the split.
        let Some(parcel) = source.ask(get).await? else { return Ok(Effect::Superseded) };
        let send = async |node: AdminClient| match node.take_parcel(id, parcel.clone()).await {
            // The node refuses a parcel that is too large with the same code as a step. A step can be repeated with
            // fewer keys, but a finished parcel cannot. So change the code to that of a final refusal.
            Err(RequestError::Refused(status, mut error))
                if error.known_code() == Some(ErrorCode::SplitStepTooLarge) =>
            {
                Slug::SplitRefused.text().clone_into(&mut error.code);
                Err(RequestError::Refused(status, error))
            }
            answer => answer,
        };
        let answer = self.ask(send).await;
        self.record_reply(answer)
    }

    fn record_reply(&mut self, answer: Result<SplitReply>) -> Result<Effect> {
        let is_applied = answer.as_ref().is_ok_and(|reply| reply.applied);
        self.record_status(answer.map(|reply| reply.status))?;
        Ok(if is_applied { Effect::Applied } else { Effect::Superseded })
    }

    /// Stores the status from an answer. An error is stored in `failure`, and also returned.
    fn record_status(&mut self, answer: Result<SplitInfo>) -> Result<()> {
        if let Ok(info) = &answer {
            self.level = info.level.unwrap_or(levels::COMMON);
        }
        match answer.and_then(|info| self.checked_status(&info)) {
            Ok(status) => {
                self.status = status;
                self.failure = None;
            }
            Err(error) => self.failure = Some(error),
        }
        self.check_answered()
    }

    /// Decodes a status. Fails if the cluster takes part in a split as a different partition from the one that the file
    /// of services lists. Its parcels would otherwise go to the wrong cluster.
    fn checked_status(&self, info: &SplitInfo) -> Result<SplitStatus> {
        let Some(status) = info.to_status() else {
            let text = "the split is of a later release; use the `quorate` of the nodes' release";
            return Err(self.name_error(CliError::host(text)));
        };
        if let Some(Split { plan, role, .. }) = &status.split {
            let number = match role {
                Role::Source => plan.partition,
                Role::Target => plan.new_partition(),
            };
            if plan.service != self.service || number != self.number {
                let text =
                    format!("the cluster is partition {number} in a split of {}", plan.service);
                return Err(self.name_error(wrong_place(text)));
            }
        }
        Ok(status)
    }
}

#[cfg(test)]
mod tests {
    use quorate_layout::place::Place;

    use super::*;

    fn participant(partition: u32, level: Option<u32>) -> Participant {
        let place = Place { service: "bank".to_owned(), partition, count: 2 };
        let cluster = Cluster::new(Vec::new(), Duration::from_secs(1)).with_place(place);
        let mut participant = Participant::new(&SplitCluster { cluster, http: Vec::new() });
        participant.record_status(Ok(SplitInfo { level, ..SplitInfo::default() })).unwrap();
        participant
    }

    #[tokio::test]
    async fn target_of_a_lower_level_gets_no_parcel() {
        let mut source = participant(1, Some(levels::COMMON + 1));
        for level in [None, Some(levels::COMMON)] {
            let mut target = participant(2, level);
            let error = target.take_parcel_of(&mut source, [1; 16]).await.err().unwrap();
            assert_eq!(error.slug(), Slug::SplitUnfinished);
            assert!(error.message().contains("upgrade all its nodes"), "{}", error.message());
            assert_eq!(source.level_problem(&target), None);
        }
    }
}
