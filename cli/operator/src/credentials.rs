//! Id and secret of a session. With them, a client resumes the session.

use std::path::Path;

use quorate_client::ClientBuilder;
use quorate_protocol::{SessionId, SessionSecret};

use crate::error::{CliError, Result};
use crate::terminal::input::read_text;

const FILE_BYTES_MAX: u64 = 1024;

/// Never print a secret in a message, because messages end up in logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionCredentials {
    session: SessionId,
    secret: SessionSecret,
}

impl SessionCredentials {
    pub(crate) fn new(session: SessionId, secret: SessionSecret) -> Self {
        Self { session, secret }
    }

    /// Reads the option `--session`: `ID:SECRET`, or `@` and a file that contains it.
    pub(crate) fn read(option: Option<&str>) -> Result<Option<Self>> {
        let Some(option) = option.map(str::trim).filter(|option| !option.is_empty()) else {
            return Ok(None);
        };
        let text = match option.strip_prefix('@') {
            Some(path) => read_text(Path::new(path), FILE_BYTES_MAX)?,
            None => option.to_owned(),
        };
        match Self::parse(text.trim()) {
            Some(credentials) => Ok(Some(credentials)),
            None => Err(CliError::input("--session, or QUORATE_SESSION, is not ID:SECRET")
                .hint("`quorate session new` prints the right form; @FILE reads it from a file")),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (session, secret) = match text.split_once(':') {
            Some((session, secret)) => (session, hex::decode(secret).ok()?.try_into().ok()?),
            // Sessions of protocol version 1 have no secret.
            None => (text, SessionSecret::NONE.0),
        };
        Some(Self::new(session.parse().ok()?, SessionSecret(secret)))
    }

    pub(crate) fn id(&self) -> String {
        self.session.to_string()
    }

    pub(crate) fn secret(&self) -> String {
        hex::encode(self.secret.0)
    }

    /// Makes the client resume this session instead of opening a new one.
    pub(crate) fn resume(&self, builder: ClientBuilder) -> ClientBuilder {
        builder.resume(self.session, self.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0b1c2d3e-4f50-4162-8374-8596a7b8c9da";

    fn secret() -> String {
        "ab".repeat(32)
    }

    #[test]
    fn credentials_are_read_from_the_option_or_a_file() {
        let text = format!("{ID}:{}", secret());
        let credentials = SessionCredentials::read(Some(&text)).unwrap().unwrap();
        assert_eq!((credentials.id(), credentials.secret()), (ID.to_owned(), secret()));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text + "\n").unwrap();
        let from_file = format!("@{}", file.path().display());
        assert_eq!(SessionCredentials::read(Some(&from_file)).unwrap(), Some(credentials));
        assert_eq!(SessionCredentials::read(None).unwrap(), None);
        assert_eq!(SessionCredentials::read(Some("")).unwrap(), None);
        let without_secret = SessionCredentials::read(Some(ID)).unwrap().unwrap();
        assert_eq!(
            without_secret,
            SessionCredentials::new(ID.parse().unwrap(), SessionSecret::NONE)
        );
    }

    #[test]
    fn errors_do_not_contain_the_secret() {
        for option in [
            format!("{ID}:{}", "ab".repeat(31)),
            format!("{ID}:{}x", "ab".repeat(31)),
            format!("x:{}", secret()),
            secret(),
        ] {
            let error = SessionCredentials::read(Some(&option)).unwrap_err();
            assert!(!error.text(false).contains("abab"), "{error:?}");
        }
    }
}
