//! Id and secret of a session. With them, a client resumes the session.

use quorate_client::ClientBuilder;
use quorate_protocol::v2::SessionClaim;
use quorate_protocol::{SessionId, SessionSecret};

/// Never print a secret in a message, because messages end up in logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionCredentials {
    session: SessionId,
    secret: SessionSecret,
}

impl SessionCredentials {
    pub fn new(session: SessionId, secret: SessionSecret) -> Self {
        Self { session, secret }
    }

    /// Reads `ID:SECRET`.
    pub fn parse(text: &str) -> Option<Self> {
        let (session, secret) = match text.split_once(':') {
            Some((session, secret)) => (session, hex::decode(secret).ok()?.try_into().ok()?),
            // Sessions of protocol version 1 have no secret.
            None => (text, SessionSecret::NONE.0),
        };
        Some(Self::new(session.parse().ok()?, SessionSecret(secret)))
    }

    pub fn id(&self) -> String {
        self.session.to_string()
    }

    pub fn secret(&self) -> String {
        hex::encode(self.secret.0)
    }

    pub(crate) fn claim(self) -> SessionClaim {
        SessionClaim { session: self.session, secret: self.secret }
    }

    /// Makes the client resume this session instead of opening a new one.
    pub(crate) fn resume(&self, builder: ClientBuilder) -> ClientBuilder {
        builder.resume(self.session, self.secret)
    }
}
