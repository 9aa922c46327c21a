//! Keeps the settings of a [`ClientBuilder`], so that a client which follows splits can open many sessions with them.
//!
//! Such a client has one session for each partition. When a partition is split, the client replaces its session with
//! two new ones (`partitions/sessions.rs`).

use std::sync::{Arc, Mutex};

use super::ClientBuilder;
use crate::{ConnectError, Randomness};

#[derive(Debug)]
pub(crate) struct SessionTemplate {
    /// The lock makes the settings `Sync`, and lets all sessions share their source of random bytes.
    settings: Arc<Mutex<ClientBuilder>>,
}

impl SessionTemplate {
    /// Fails if a setting is invalid.
    pub(crate) fn new(builder: ClientBuilder) -> Result<Self, ConnectError> {
        builder.check()?;
        Ok(Self { settings: Arc::new(Mutex::new(builder)) })
    }

    /// Returns the builder of a new session.
    pub(crate) fn builder(&self) -> ClientBuilder {
        let settings = self.settings.lock().expect("no thread panics while it holds the lock");
        ClientBuilder {
            endpoints: settings.endpoints.clone(),
            capabilities: settings.capabilities.clone(),
            // Each session is a new one, even if the settings name a session to resume.
            resume: None,
            transport: Arc::clone(&settings.transport),
            randomness: Box::new(SharedRandomness(Arc::clone(&self.settings))),
            ..*settings
        }
    }
}

/// Draws from the template's source of random bytes, which cannot be cloned.
struct SharedRandomness(Arc<Mutex<ClientBuilder>>);

impl Randomness for SharedRandomness {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.lock().expect("no thread panics while it holds the lock").randomness.fill(bytes);
    }
}
