//! The task that lets the other voters replace this node, if it leads and is stalled.

use std::mem::discriminant;
use std::time::Duration;

use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::giving_way::Silence;

use super::rule::{ROUND, Stall, patience, short_wait};
use super::voters::{Answer, Poll, ask_voter, can_elect};
use crate::context::NodeContext;

/// The leader is silent for this many election timeouts, which is enough for a split vote.
const SILENT_TIMEOUTS: u32 = 3;
/// A candidate asks for votes after this many syncs: two for its vote, and one for a write that is under way.
const SYNCS_OF_CANDIDATE: u32 = 3;
/// If nobody was elected, the leader tries again after this many times the patience.
const RETRY_FACTOR: u32 = 3;

pub(crate) async fn give_way_when_stalled(
    node: NodeContext,
    announced: AnnouncedAddresses,
    silence: Silence,
) {
    let mut leader = StalledLeader { node, announced, silence, gave_way_in: None };
    loop {
        leader.node.driver.sleep(ROUND).await;
        let term = leader.node.consensus.leadership().term;
        match leader.confirmed_reason(term).await {
            Some(Reason::Outdone { stall, voter_wait }) => {
                leader.give_way(term, stall, voter_wait).await;
            }
            Some(Reason::Unanswered) => leader.wait_for_majority(term).await,
            None => {}
        }
    }
}

/// The reason why a leader falls silent.
enum Reason {
    /// A majority of the other voters would do better. `voter_wait` is the longest wait that a voter has reported.
    Outdone { stall: Stall, voter_wait: Duration },
    /// No majority answers, although one may be running.
    Unanswered,
}

struct StalledLeader {
    node: NodeContext,
    announced: AnnouncedAddresses,
    silence: Silence,
    /// The last term in which this node has given way.
    gave_way_in: Option<u64>,
}

impl StalledLeader {
    /// Returns a reason that holds twice in a row. Voters that return from a pause report no wait, and the stall needs
    /// a moment to end.
    async fn confirmed_reason(&self, term: u64) -> Option<Reason> {
        let first = self.reason(term).await?;
        self.node.driver.sleep(2 * short_wait(&self.node.settings.timing)).await;
        let second = self.reason(term).await?;
        // The stall or the term may have ended while the voters were asked.
        self.stall(term)?;
        if discriminant(&first) == discriminant(&second) { Some(second) } else { None }
    }

    /// Returns the holdup of this node, if it leads in `term`.
    fn stall(&self, term: u64) -> Option<Stall> {
        self.node.stalls.holdup().filter(|_| self.node.consensus.still_leads(term))
    }

    async fn reason(&self, term: u64) -> Option<Reason> {
        let stall = self.stall(term)?;
        if !stall.holds_up_commands() {
            let may_give_way = self.gave_way_in != Some(term) && self.others_can_elect().await;
            let outdone = Reason::Outdone { stall, voter_wait: Duration::ZERO };
            return if may_give_way { Some(outdone) } else { None };
        }

        let patience = patience(&self.node.settings.timing);
        let poll = self.ask_voters().await;
        let would_do_better = |answer: &Answer| {
            answer.report().is_some_and(|report| stall.is_outdone_by(report, patience))
        };
        if poll.is_majority_of_others(would_do_better) {
            let voter_wait = poll.reports().map(|report| report.longest_wait).max()?;
            return Some(Reason::Outdone { stall, voter_wait });
        }
        let is_unanswered = stall.has_outlasted_silence(patience)
            && !poll.reaches_majority()
            && poll.is_majority_of_others(|answer| *answer != Answer::Down);
        if is_unanswered { Some(Reason::Unanswered) } else { None }
    }

    async fn ask_voters(&self) -> Poll<Answer> {
        let ask = |id, member| ask_voter(&self.node, id, member);
        Poll::take(&self.node, &self.announced, ask).await
    }

    async fn others_can_elect(&self) -> bool {
        let ask = |id, member| can_elect(&self.node, id, member);
        Poll::take(&self.node, &self.announced, ask).await.is_majority_of_others(|can| *can)
    }

    /// Falls silent until a later term begins. If none does in time, this node goes on leading.
    async fn give_way(&mut self, term: u64, stall: Stall, voter_wait: Duration) {
        let NodeContext { consensus, stalls, metrics, driver, settings, .. } = &self.node;
        tracing::warn!(term, "this leader gives way: {stall}");
        if self.gave_way_in.replace(term) != Some(term) {
            metrics.gave_way.inc();
        }
        *stalls.gave_way.lock() = Some((stall, driver.now()));

        let timeouts = SILENT_TIMEOUTS * settings.timing.election_max;
        let silent_until = driver.now() + timeouts + SYNCS_OF_CANDIDATE * voter_wait;
        self.silence.begin(term);
        while consensus.still_leads(term) && driver.now() < silent_until {
            driver.sleep(ROUND).await;
        }
        self.silence.end();
        if consensus.still_leads(term) {
            tracing::warn!(
                term,
                "this node has heard of no new leader, and sends heartbeats again"
            );
            driver.sleep(RETRY_FACTOR * patience(&settings.timing)).await;
        }
    }

    /// Falls silent until a majority answers, or a later term begins.
    async fn wait_for_majority(&self, term: u64) {
        tracing::warn!(term, "no majority answers this leader, so it is silent until one does");
        self.silence.begin(term);
        while self.node.consensus.still_leads(term) && !self.ask_voters().await.reaches_majority() {
            self.node.driver.sleep(ROUND).await;
        }
        self.silence.end();
    }
}
