//! Connects to PostgreSQL, as a URL in the form of libpq says. No message repeats the URL, which may have a password.

use std::error::Error as _;
use std::time::Duration;
use std::{fmt, io, iter};

use percent_encoding::percent_decode_str;
use quorate_runtime::drive::Driver;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::tls;
use crate::{Error, Result};

/// The time to connect to one of the hosts in the URL.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time to connect to any of them, and to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// A server that does not acknowledge data for this long is given up.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The settings of a session. With the keepalives, the server frees the lock of a mirror whose host has failed. Tables
/// are always read by their keys, even while their statistics still say that they are empty. While a statement
/// waits for the lock of a table, all new readers wait behind it, so it gives up soon. A load may take any time.
const SETTINGS: &str = "SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 5; \
                        SET tcp_keepalives_count = 3; SET enable_seqscan = off; SET jit = off; \
                        SET lock_timeout = '2s'; SET statement_timeout = 0; \
                        SET idle_in_transaction_session_timeout = 0";

/// The address of a database, with the means to log in.
pub struct Database {
    config: Config,
    tls: MakeRustlsConnect,
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Database")
    }
}

impl Database {
    /// `variable` looks up `PGPASSWORD`, `PGSSLMODE` and `PGSSLROOTCERT`, which count if the URL lacks their settings.
    ///
    /// # Errors
    /// If the URL is invalid, or the file of `sslrootcert` has no certificate.
    pub fn parse(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let invalid =
            |why: &str| Error::Refused(format!("the URL of the database is invalid: {why}"));
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err(invalid("expected postgres://USER@HOST/DATABASE"));
        }
        // The driver leaves certificates to us, and does not know their settings.
        let mut url = Url::split(url);
        let mode = url.take("sslmode").or_else(|| variable("PGSSLMODE"));
        let authorities = url.take("sslrootcert").or_else(|| variable("PGSSLROOTCERT"));
        let mut config: Config =
            url.joined().parse().map_err(|error| invalid(&describe(&error)))?;
        if config.get_hosts().is_empty() {
            return Err(invalid("it names no host; a socket is ?host=/var/run/postgresql"));
        }
        let tls = tls::configure(&mut config, mode.as_deref(), authorities.as_deref());
        let tls = MakeRustlsConnect::new(tls.map_err(Error::Refused)?);

        if let (None, Some(password)) = (config.get_password(), variable("PGPASSWORD")) {
            config.password(password);
        }
        if config.get_application_name().is_none() {
            config.application_name("quorate mirror");
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        if config.get_tcp_user_timeout().is_none() {
            config.tcp_user_timeout(SEND_TIMEOUT);
        }
        config.keepalives_idle(KEEPALIVE_INTERVAL).keepalives_interval(KEEPALIVE_INTERVAL);
        config.keepalives_retries(3);
        Ok(Self { config, tls })
    }

    pub(super) async fn connect(&self, driver: &Driver) -> Result<Client> {
        let connected = tokio::time::timeout(LOGIN_TIMEOUT, self.config.connect(self.tls.clone()));
        let too_late = |_| Error::database("PostgreSQL does not answer".to_owned());
        let (client, connection) = connected.await.map_err(too_late)??;
        let encoding = connection.parameter("server_encoding").unwrap_or_default();
        if encoding != "UTF8" {
            let text = format!("the database has the encoding {encoding}, but needs UTF8");
            return Err(Error::Refused(text));
        }
        // The task ends with the client, whose next request also learns of any failure.
        drop(driver.task(async move { drop(connection.await) }));
        client.batch_execute(SETTINGS).await?;
        Ok(client)
    }
}

/// A URL whose parameters are split off.
struct Url<'a> {
    base: &'a str,
    parameters: Vec<&'a str>,
}

impl<'a> Url<'a> {
    fn split(url: &'a str) -> Self {
        // As for the driver, a question mark in the password does not begin the parameters.
        let host = url.find('@').unwrap_or(0);
        let end = url[host..].find('?').map_or(url.len(), |mark| host + mark);
        let parameters = url[end..].trim_start_matches('?').split('&');
        Self { base: &url[..end], parameters: parameters.filter(|text| !text.is_empty()).collect() }
    }

    /// Removes a parameter, and returns its last value.
    fn take(&mut self, name: &str) -> Option<String> {
        let value_of = |parameter: &'a str| parameter.strip_prefix(name)?.strip_prefix('=');
        let value = self.parameters.iter().copied().filter_map(value_of).next_back()?;
        self.parameters.retain(|parameter| value_of(parameter).is_none());
        Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
    }

    fn joined(&self) -> String {
        format!("{}?{}", self.base, self.parameters.join("&"))
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        let refusals = [
            SqlState::INVALID_PASSWORD,
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            SqlState::INVALID_CATALOG_NAME,
            SqlState::INSUFFICIENT_PRIVILEGE,
        ];
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>()?.get_ref());
        let is_refusal = error.code().is_some_and(|code| refusals.contains(code))
            || cause.is_some_and(|cause| cause.is::<rustls::Error>());
        let advice = error.code().map_or("", advice_for);
        Self::Database { text: format!("PostgreSQL: {}{advice}", describe(&error)), is_refusal }
    }
}

/// Explains the errors that the objects or transactions of users cause.
fn advice_for(code: &SqlState) -> &'static str {
    const CONSTRAINT_VIOLATIONS: &str = "23";
    if *code == SqlState::LOCK_NOT_AVAILABLE {
        "; the copy waits until the transaction that holds one of its tables ends"
    } else if code.code().starts_with(CONSTRAINT_VIOLATIONS)
        || *code == SqlState::PROGRAM_LIMIT_EXCEEDED
    {
        "; if you have added this index or constraint, the copy waits until you drop it"
    } else {
        ""
    }
}

/// Returns the message together with its causes.
fn describe(error: &tokio_postgres::Error) -> String {
    if let Some(answer) = error.as_db_error() {
        return answer.to_string().replace('\n', "; ");
    }
    let causes = iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

#[cfg(test)]
mod tests {
    use tokio_postgres::config::SslMode;

    use super::*;

    #[test]
    fn url_overrides_the_variables() {
        let variable = |name: &str| match name {
            "PGPASSWORD" => Some("from the variable".to_owned()),
            "PGSSLMODE" => Some("require".to_owned()),
            _ => None,
        };
        let config = Database::parse("postgres://ann@db/shop", variable).unwrap().config;
        assert_eq!(config.get_password(), Some(&b"from the variable"[..]));
        assert_eq!(config.get_ssl_mode(), SslMode::Require);

        let url = "postgres://ann:a?b%40@db/shop?sslmode=disable&application_name=report";
        let config = Database::parse(url, variable).unwrap().config;
        assert_eq!(config.get_password(), Some(&b"a?b@"[..]));
        assert_eq!(config.get_ssl_mode(), SslMode::Disable);
        assert_eq!(config.get_application_name(), Some("report"));
    }

    #[test]
    fn wrong_url_is_refused_without_its_password() {
        for (url, cause) in [
            ("host=db password=secret", "expected postgres://"),
            ("postgres://ann:secret@db:port/shop", "`port`"),
            ("postgres://ann:secret@/shop", "no host"),
            ("postgres://ann:secret@db/shop?sslmode=strict", "sslmode"),
            ("postgres://ann:secret@db/shop?sslcert=ann.crt", "sslcert"),
            ("postgres://ann:secret@db/shop?sslmode=verify-ca", "needs sslrootcert"),
            ("postgres://ann:secret@db/shop?sslrootcert=missing.crt", "missing.crt"),
        ] {
            let text = Database::parse(url, |_| None).unwrap_err().to_string();
            assert!(text.contains(cause) && !text.contains("secret"), "{url}: {text}");
        }
    }
}
