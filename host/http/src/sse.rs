//! Puts the text of a server-sent event together. Thousands of streams may send the same long JSON, so it is not copied.

use axum::body::Bytes;
use quorate_gateway::answer_budget::SMALL_BYTES;

/// An SSE comment, which readers ignore.
pub(crate) const KEEP_ALIVE: &str = ":\n\n";

#[derive(Default)]
pub(crate) struct EventText {
    pieces: Vec<Bytes>,
    /// The text after `pieces`.
    tail: Vec<u8>,
    /// The memory that this event does not share with others.
    pub(crate) copied_bytes: usize,
}

impl EventText {
    pub(crate) fn push(&mut self, text: impl AsRef<[u8]>) {
        self.tail.extend_from_slice(text.as_ref());
        self.copied_bytes += text.as_ref().len();
    }

    /// Like [`Self::push`], but keeps a long text as a piece of its own.
    pub(crate) fn push_shared(&mut self, text: Bytes) {
        if text.len() <= SMALL_BYTES {
            return self.push(text);
        }
        self.pieces.extend([std::mem::take(&mut self.tail).into(), text]);
    }

    /// Ends the event.
    pub(crate) fn into_pieces(mut self) -> Vec<Bytes> {
        self.push("\n\n");
        self.pieces.push(self.tail.into());
        self.pieces
    }
}

/// Returns a text that keeps a `guard` alive until the last connection has taken it.
pub(crate) fn guarded(text: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G> {
        text: Bytes,
        _guard: G,
    }
    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.text
        }
    }
    Bytes::from_owner(Guarded { text, _guard: guard })
}
