//! Delivery of requests from the cluster to the application: in order, and with cumulative acknowledgements.
//!
//! If the application drops a request, the stream *rewinds*: the tracker forgets this request and all later ones.
//! The node sends them again, because they are not acknowledged.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use quorate_protocol::{RequestId, v2::ReceivedRequest};

/// Most requests that are delivered without an acknowledgement. A node sends at most 10, so only a
/// node that breaks the protocol reaches this limit.
pub(crate) const UNACKNOWLEDGED_MAX: usize = 64;

/// Treatment of a received request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// Give the request to the application.
    Deliver(DeliveryId),
    /// Repeat the acknowledgement, which the cluster has not received.
    AcknowledgeAgain,
    /// Ignore the request, because the application has it already or an earlier one is missing. The
    /// node sends it again.
    Ignore,
}

/// Tells apart the deliveries of a request before and after a rewind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeliveryId {
    pub(crate) request: RequestId,
    /// Number of rewinds before this delivery.
    pub(crate) rewinds: u64,
}

#[derive(Debug)]
struct OpenDelivery {
    id: DeliveryId,
    is_handled: bool,
}

/// The tracker, shared by the client's task and the application. A drop must rewind the stream at once, because the
/// application may ask for the next request before the task runs again.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedDeliveries(Arc<Mutex<DeliveryTracker>>);

impl SharedDeliveries {
    pub(crate) fn lock(&self) -> MutexGuard<'_, DeliveryTracker> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub(crate) struct DeliveryTracker {
    /// All requests up to this id are acknowledged.
    acknowledged: u64,
    /// The delivered requests after `acknowledged`, in order and without gaps.
    open: VecDeque<OpenDelivery>,
    rewinds: u64,
    /// The session was continued, and no request has arrived over the new connection yet.
    is_new_connection: bool,
    newest: Option<ReceivedRequest>,
}

impl DeliveryTracker {
    /// Returns the newest delivered request. If the cluster does not know it, its data was replaced
    /// by an older copy.
    pub(super) fn newest(&self) -> Option<ReceivedRequest> {
        self.newest
    }

    /// Returns the id up to which all requests are acknowledged.
    pub(super) fn acknowledged(&self) -> RequestId {
        RequestId(self.acknowledged)
    }

    pub(super) fn received(&mut self, received: ReceivedRequest) -> Delivery {
        let RequestId(id) = received.request;
        if std::mem::take(&mut self.is_new_connection) {
            // The node starts with the first request that it has no acknowledgement for. Another
            // process may have acknowledged the ones before.
            self.acknowledge_up_to(id.saturating_sub(1));
        }
        if id <= self.acknowledged {
            return Delivery::AcknowledgeAgain;
        }
        let is_next = id - self.acknowledged == self.open.len() as u64 + 1;
        if !is_next || self.open.len() == UNACKNOWLEDGED_MAX {
            return Delivery::Ignore;
        }
        if self.newest.is_none_or(|newest| newest.request < received.request) {
            self.newest = Some(received);
        }
        let id = DeliveryId { request: received.request, rewinds: self.rewinds };
        self.open.push_back(OpenDelivery { id, is_handled: false });
        Delivery::Deliver(id)
    }

    /// Records that another connection serves the session.
    pub(super) fn connected(&mut self) {
        self.is_new_connection = true;
    }

    fn acknowledge_up_to(&mut self, id: u64) {
        self.acknowledged = self.acknowledged.max(id);
        self.open.retain(|open| open.id.request.0 > id);
        self.advance();
    }

    fn advance(&mut self) {
        while self.open.pop_front_if(|open| open.is_handled).is_some() {
            self.acknowledged += 1;
        }
    }

    fn position(&self, id: DeliveryId) -> Option<usize> {
        self.open.iter().position(|open| open.id == id)
    }

    /// Returns false if a rewind has cancelled the delivery, or if its request is acknowledged.
    pub(crate) fn is_open(&self, id: DeliveryId) -> bool {
        self.position(id).is_some()
    }

    /// Records that the application has handled a request. Returns true if there is something new
    /// to acknowledge.
    pub(super) fn handled(&mut self, id: DeliveryId) -> bool {
        let Some(position) = self.position(id) else { return false };
        self.open[position].is_handled = true;
        self.advance();
        position == 0
    }

    /// Rewinds the stream to a request that the application has dropped. Returns false if the delivery is not open.
    pub(crate) fn rewind(&mut self, id: DeliveryId) -> bool {
        let Some(position) = self.position(id) else { return false };
        self.open.truncate(position);
        self.rewinds += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Delivery::{AcknowledgeAgain, Deliver, Ignore},
        *,
    };

    /// Returns the delivery of a request before any rewind.
    fn first(id: u64) -> DeliveryId {
        DeliveryId { request: RequestId(id), rewinds: 0 }
    }

    fn received(
        tracker: &mut DeliveryTracker,
        ids: impl IntoIterator<Item = u64>,
    ) -> Vec<Delivery> {
        let request = |id| ReceivedRequest { request: RequestId(id), created_at: 0 };
        ids.into_iter().map(|id| tracker.received(request(id))).collect()
    }

    #[test]
    fn requests_are_delivered_once_and_in_order() {
        let mut tracker = DeliveryTracker::default();
        assert_eq!(
            received(&mut tracker, [2, 1, 3, 2, 2]),
            [Ignore, Deliver(first(1)), Ignore, Deliver(first(2)), Ignore]
        );
        assert_eq!(tracker.acknowledged(), RequestId(0));
        assert!(tracker.handled(first(1)));
        assert_eq!(received(&mut tracker, [0, 1, 2]), [AcknowledgeAgain, AcknowledgeAgain, Ignore]);
    }

    #[test]
    fn acknowledgement_covers_only_handled_requests() {
        let mut tracker = DeliveryTracker::default();
        received(&mut tracker, 1..=3);
        assert!(!tracker.handled(first(3)));
        assert_eq!(tracker.acknowledged(), RequestId(0));
        assert!(tracker.handled(first(1)));
        assert_eq!(tracker.acknowledged(), RequestId(1));
        assert!(tracker.handled(first(2)));
        assert_eq!(tracker.acknowledged(), RequestId(3));
        assert!(!tracker.handled(first(2)));
    }

    #[test]
    fn rewind_cancels_only_the_later_deliveries() {
        let mut tracker = DeliveryTracker::default();
        received(&mut tracker, 1..=5);
        tracker.handled(first(3));
        assert!(tracker.rewind(first(2)));
        let again = |id| DeliveryId { rewinds: 1, ..first(id) };
        assert_eq!(received(&mut tracker, [6, 1, 2]), [Ignore, Ignore, Deliver(again(2))]);
        assert_eq!(tracker.newest().unwrap().request, RequestId(5));
        assert_eq!(received(&mut tracker, 3..=5), [3, 4, 5].map(again).map(Deliver));
        // The application still has the cancelled deliveries of 4 and 5.
        assert!(!tracker.handled(first(4)));
        assert!(!tracker.rewind(first(5)));
        for id in [first(1), again(2), again(3)] {
            assert!(tracker.handled(id));
            assert_eq!(tracker.acknowledged(), id.request);
        }
    }

    #[test]
    fn resumed_session_begins_with_the_first_request_of_the_node() {
        let mut tracker = DeliveryTracker::default();
        tracker.connected();
        assert_eq!(
            received(&mut tracker, [7, 8, 10]),
            [Deliver(first(7)), Deliver(first(8)), Ignore]
        );
        assert!(tracker.handled(first(7)));
        assert_eq!(tracker.acknowledged(), RequestId(7));
    }

    /// Another process used the session for a while, and acknowledged requests that this one had
    /// not.
    #[test]
    fn acknowledgements_of_another_process_count() {
        let mut tracker = DeliveryTracker::default();
        received(&mut tracker, 1..=6);
        tracker.handled(first(2));
        tracker.handled(first(5));
        tracker.connected();
        assert_eq!(
            received(&mut tracker, [5, 6, 7, 8]),
            [AcknowledgeAgain, Ignore, Deliver(first(7)), Deliver(first(8))]
        );
        assert_eq!(tracker.acknowledged(), RequestId(5));
        // The application still has these requests, but it does not matter any more.
        assert!(!tracker.handled(first(3)));
        assert!(!tracker.rewind(first(4)));
        assert!(tracker.handled(first(6)));
        assert_eq!(tracker.acknowledged(), RequestId(6));
    }

    #[test]
    fn reconnect_delivers_no_request_twice() {
        let mut tracker = DeliveryTracker::default();
        received(&mut tracker, 1..=3);
        tracker.handled(first(3));
        tracker.connected();
        assert_eq!(received(&mut tracker, [1, 2, 3]), [Ignore; 3]);
        assert!(tracker.handled(first(1)));
        assert!(tracker.handled(first(2)));
        assert_eq!(tracker.acknowledged(), RequestId(3));
    }

    #[test]
    fn unacknowledged_requests_are_limited() {
        let mut tracker = DeliveryTracker::default();
        let deliveries = received(&mut tracker, 1..=1000);
        assert_eq!(deliveries.iter().filter(|delivery| **delivery != Ignore).count(), 64);
    }
}
