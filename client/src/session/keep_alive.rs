//! Keep-alives, and detection of a node that does not answer.
//!
//! The client sends a keep-alive every third of the session timeout. It also sends one if the node
//! owes an answer and was silent for a second. If the first keep-alive stays unanswered for a
//! twelfth of the session timeout, at most 2 s, the client sends a second one. If that stays
//! unanswered as long, the client reconnects. This leaves time to reach another node before the
//! session expires. The count starts again while a frame is arriving, because an answer cannot overtake it.

use std::time::Duration;

use tokio::time::Instant;

const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
const SILENCE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct KeepAlive {
    interval: Duration,
    /// Time for the node to answer a keep-alive.
    answer_time: Duration,
    /// Time of the next keep-alive, or the end of the time to answer the last one.
    next_at: Instant,
    /// Time from an answer to an *early* keep-alive, which only moves a short deadline on. Its answer may take any time.
    early_interval: Option<Duration>,
    early_at: Option<Instant>,
    /// Begin of the silence. `None` if the node does not owe an answer.
    silent_since: Option<Instant>,
    /// Time that the largest unanswered message may take to reach the node.
    transfer_time: Duration,
    /// Number of keep-alives without an answer.
    unanswered: u8,
    last_timestamp: i64,
    is_due: bool,
}

impl KeepAlive {
    pub(super) fn new(now: Instant, session_timeout: Duration) -> Self {
        let interval = session_timeout.max(Duration::from_millis(120)) / 3;
        Self {
            interval,
            answer_time: (interval / 4).min(ANSWER_TIME_MAX),
            next_at: now + interval,
            early_interval: None,
            early_at: None,
            silent_since: None,
            transfer_time: Duration::ZERO,
            unanswered: 0,
            last_timestamp: 0,
            is_due: false,
        }
    }

    pub(super) fn send_early(&mut self, now: Instant, interval: Duration) {
        self.early_interval = Some(interval);
        self.early_at = Some(now + interval);
    }

    /// Schedules a keep-alive if it is time. Returns true if the node has failed to answer two.
    pub(super) fn tick(&mut self, now: Instant) -> bool {
        if self.early_at.take_if(|at| *at <= now).is_some() {
            self.is_due = true;
        }
        if now < self.wake_at() {
            return false;
        }
        if self.unanswered == 2 {
            return true;
        }
        self.unanswered += 1;
        self.is_due = true;
        self.next_at = now + self.answer_time;
        false
    }

    /// Records that the client sent a command or query, which takes `transfer_time` to arrive.
    pub(super) fn request_sent(&mut self, now: Instant, transfer_time: Duration) {
        self.silent_since.get_or_insert(now);
        self.transfer_time = self.transfer_time.max(transfer_time);
    }

    /// Records that the node sent a message. `is_waiting` is true if it still owes an answer.
    pub(super) fn message_received(&mut self, now: Instant, is_waiting: bool) {
        self.silent_since = is_waiting.then_some(now);
        if !is_waiting {
            self.transfer_time = Duration::ZERO;
        }
    }

    /// Records that bytes of an incomplete frame have arrived. Keep-alives go on, so that the session lasts.
    pub(super) fn frame_is_arriving(&mut self, now: Instant) {
        self.silent_since = self.silent_since.map(|_| now);
        self.unanswered = 0;
    }

    /// Records the answer to a keep-alive. Ignores timestamps that were never sent.
    pub(super) fn answered(&mut self, now: Instant, timestamp: i64) {
        if timestamp > 0 && timestamp <= self.last_timestamp {
            self.unanswered = 0;
            self.next_at = now + self.interval;
            self.early_at = self.early_interval.map(|interval| now + interval);
        }
    }

    /// Returns the timestamp of the keep-alive to send now, if there is one. Timestamps are just
    /// numbers, so the clock of the client does not matter.
    pub(super) fn take_due(&mut self) -> Option<i64> {
        if !std::mem::take(&mut self.is_due) {
            return None;
        }
        self.last_timestamp += 1;
        Some(self.last_timestamp)
    }

    /// Returns the time at which [`KeepAlive::tick`] must be called.
    pub(super) fn wake_at(&self) -> Instant {
        let silence_max = self.transfer_time + self.answer_time.min(SILENCE_MAX);
        let regular = match self.silent_since {
            Some(since) if self.unanswered == 0 => self.next_at.min(since + silence_max),
            _ => self.next_at,
        };
        self.early_at.map_or(regular, |early| early.min(regular))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_missing_answers_end_the_connection() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut keep_alive = KeepAlive::new(start, Duration::from_secs(30));
        assert_eq!((keep_alive.tick(at(9)), keep_alive.take_due()), (false, None));
        assert_eq!((keep_alive.tick(at(10)), keep_alive.take_due()), (false, Some(1)));
        keep_alive.answered(at(11), 1);
        assert_eq!(keep_alive.wake_at(), at(21));
        assert_eq!((keep_alive.tick(at(21)), keep_alive.take_due()), (false, Some(2)));
        assert_eq!((keep_alive.tick(at(23)), keep_alive.take_due()), (false, Some(3)));
        assert!(!keep_alive.tick(at(24)));
        assert!(keep_alive.tick(at(25)));
    }

    #[test]
    fn silence_about_a_command_sends_a_keep_alive_after_a_second() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut keep_alive = KeepAlive::new(start, Duration::from_secs(90));
        keep_alive.request_sent(at(5), Duration::ZERO);
        keep_alive.request_sent(at(6), Duration::ZERO);
        assert_eq!((keep_alive.tick(at(6)), keep_alive.take_due()), (false, Some(1)));
        // The node answers keep-alives, but not yet the command.
        keep_alive.answered(at(6), 1);
        keep_alive.message_received(at(6), true);
        assert_eq!((keep_alive.tick(at(7)), keep_alive.take_due()), (false, Some(2)));
        assert_eq!((keep_alive.tick(at(9)), keep_alive.take_due()), (false, Some(3)));
        assert!(keep_alive.tick(at(11)));
    }

    #[test]
    fn large_message_has_more_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut keep_alive = KeepAlive::new(start, Duration::from_secs(90));
        keep_alive.request_sent(at(5), Duration::from_secs(4));
        assert_eq!(keep_alive.wake_at(), at(10));
        keep_alive.message_received(at(6), false);
        assert_eq!(keep_alive.wake_at(), at(30));
    }

    #[test]
    fn unknown_timestamps_are_ignored() {
        let start = Instant::now();
        let mut keep_alive = KeepAlive::new(start, Duration::from_secs(30));
        assert!(!keep_alive.tick(keep_alive.wake_at()));
        let wake_at = keep_alive.wake_at();
        for timestamp in [0, 1, -1, i64::MAX] {
            keep_alive.answered(start, timestamp);
        }
        assert_eq!(keep_alive.wake_at(), wake_at);
    }
}
