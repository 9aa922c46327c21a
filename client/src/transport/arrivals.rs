//! Tells a client that a slow network is still bringing bytes, so that it does not take the node for silent.
//!
//! A connection delivers only whole frames. So while a frame is incomplete, it delivers an empty one from time to time.

use std::time::Duration;

use tokio::{sync::mpsc, time::Instant};

/// Much shorter than any timer for silence. On a quick network, no frame is incomplete for this long.
const NOTICE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct ArrivalNotices {
    /// Weak, so that it does not keep the channel of an ended connection open.
    frames: mpsc::WeakSender<Vec<u8>>,
    /// `None` if the last read ended with a whole frame.
    next_at: Option<Instant>,
}

impl ArrivalNotices {
    pub(super) fn new(frames: &mpsc::Sender<Vec<u8>>) -> Self {
        Self { frames: frames.downgrade(), next_at: None }
    }

    /// Call this after each read. `undecoded` has the bytes that follow the last whole frame.
    pub(super) fn after_read(&mut self, undecoded: &[u8]) {
        if undecoded.is_empty() {
            self.next_at = None;
            return;
        }
        let now = Instant::now();
        if self.next_at.take_if(|at| *at <= now).is_some()
            && let Some(frames) = self.frames.upgrade()
        {
            // If the channel is full, the client has frames to read, and needs no notice.
            let _ = frames.try_send(Vec::new());
        }
        self.next_at.get_or_insert(now + NOTICE_INTERVAL);
    }
}
