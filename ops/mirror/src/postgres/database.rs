//! Finds the server that takes writes among the hosts of a URL, and logs in.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use quorate_runtime::drive::Driver;
use tokio::time::timeout;
use tokio_postgres::Config;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::connection::Connection;
use super::errors;
use super::tls::{self, TlsOptions};
use super::url::{self, Options};
use crate::{Error, Result};

const DEFAULT_PORT: u16 = 5432;
/// The time to connect to one address and to log in, unless the URL has a `connect_timeout`.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The options of the driver that a URL can override. The mirror gives up a silent server as soon as the server gives
/// up a silent mirror.
const DEFAULTS: &str = "application_name='quorate mirror' tcp_user_timeout=25000 \
                        keepalives_idle=10 keepalives_interval=5 keepalives_retries=3";

/// The address of a database, with the means to log in.
pub struct Database {
    servers: Vec<Server>,
    /// Has no hosts. The driver would try them all, and wait forever for the first that is silent.
    config: Config,
    tls: TlsOptions,
}

/// The options for one address of a server.
struct Login {
    config: Config,
    tls: MakeRustlsConnect,
}

/// A host that a URL names. A URL may name several.
#[derive(Debug, PartialEq)]
struct Server {
    /// A name, an address, or the directory of a socket.
    host: String,
    /// The value of `hostaddr`, which saves the lookup of the name.
    address: Option<IpAddr>,
    port: u16,
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Database")
    }
}

impl Database {
    /// `variable` looks up environment variables such as `PGPASSWORD`, which count if the URL lacks their options.
    /// The directory `home` may have libpq's default files for TLS.
    ///
    /// # Errors
    /// If an option is invalid or unsupported, or a file for TLS is unusable.
    pub fn parse(
        url: &str,
        variable: impl Fn(&str) -> Option<String>,
        home: Option<PathBuf>,
    ) -> Result<Self> {
        let invalid = |why| Error::Refused(format!("the URL of the database is invalid: {why}"));
        let mut options = url::parse(url, variable).map_err(invalid)?;
        let servers = take_servers(&mut options).map_err(invalid)?;
        let tls = TlsOptions::take(&mut options, home);
        let config = driver_config(options).map_err(invalid)?;
        // Only a check: the default mode depends on the address, which is not known yet.
        tls::configure(&mut config.clone(), &tls, true).map_err(Error::Refused)?;
        Ok(Self { servers, config, tls })
    }

    /// Logs in at the first address that takes writes. With `checks_pooler`, refuses a pooler that shares sessions.
    pub(super) async fn connect(&self, driver: &Driver, checks_pooler: bool) -> Result<Connection> {
        let mut failures = Vec::new();
        for server in &self.servers {
            let addresses = self.addresses_of(server).await.unwrap_or_else(|error| {
                failures.push((server, Error::database(format!("no address: {error}"))));
                Vec::new()
            });
            for address in addresses {
                let attempt = async {
                    let login = self.login_at(server, address)?;
                    self.log_in(&login, driver).await.map(|connection| (login, connection))
                };
                match attempt.await {
                    Ok((login, connection)) => {
                        for (other, error) in failures.iter().filter(|(at, _)| *at != server) {
                            tracing::info!("using {server} instead of {other}: {error}");
                        }
                        if checks_pooler {
                            self.check_pooler(&connection, &login, driver).await?;
                        }
                        return connection.with_settings().await;
                    }
                    Err(error) => failures.push((server, self.with_default_mode(error, address))),
                }
            }
        }
        let is_refusal = failures.iter().any(|(_, error)| error.is_refusal());
        let texts: Vec<_> = failures.iter().map(|(at, error)| format!("{at}: {error}")).collect();
        Err(Error::Database { text: texts.join("; "), is_refusal })
    }

    /// Returns the addresses of a server. `None` stands for its socket.
    async fn addresses_of(&self, server: &Server) -> io::Result<Vec<Option<IpAddr>>> {
        if server.address.is_some() || server.host.starts_with('/') {
            return Ok(vec![server.address]);
        }
        let lookup = tokio::net::lookup_host((server.host.as_str(), server.port));
        Ok(timeout(self.login_timeout(), lookup).await??.map(|found| Some(found.ip())).collect())
    }

    fn login_at(&self, server: &Server, address: Option<IpAddr>) -> Result<Login> {
        let mut config = self.config.clone();
        let tls = tls::configure(&mut config, &self.tls, is_local(address))
            .map_err(|text| Error::Database { text, is_refusal: true })?;
        config.host(&server.host).port(server.port);
        match address {
            Some(address) => config.hostaddr(address),
            // Like libpq, a socket ignores `sslmode`, because its data never leaves the host.
            None => config.ssl_mode(SslMode::Disable),
        };
        Ok(Login { config, tls: MakeRustlsConnect::new(tls) })
    }

    /// Adds the `sslmode` to a refusal, if psql would use a weaker one with the same URL.
    fn with_default_mode(&self, mut error: Error, address: Option<IpAddr>) -> Error {
        if let Error::Database { text, is_refusal: true } = &mut error
            && self.tls.mode.is_none()
            && !is_local(address)
        {
            *text += " (the URL has no sslmode, so a database on another host needs TLS, and a certificate \
                      for its name from an authority of the system or of sslrootcert=FILE)";
        }
        error
    }

    async fn log_in(&self, login: &Login, driver: &Driver) -> Result<Connection> {
        let limit = self.login_timeout();
        let login = Box::pin(Connection::log_in(&login.config, &login.tls, driver));
        let too_late = |_| Error::database(format!("PostgreSQL does not answer within {limit:?}"));
        timeout(limit, login).await.map_err(too_late)?
    }

    /// A pooler in transaction mode hands its sessions out in turns, or else the most recent one first. So either a
    /// connection changes its session, or a second connection gets the same one.
    async fn check_pooler(
        &self,
        connection: &Connection,
        login: &Login,
        driver: &Driver,
    ) -> Result<()> {
        connection.check_session().await?;
        // A role or a pool may allow only one connection, which proves nothing.
        match self.log_in(login, driver).await {
            Ok(second) if second.process() == connection.process() => Err(errors::shared_session()),
            _ => connection.check_session().await,
        }
    }

    fn login_timeout(&self) -> Duration {
        self.config.get_connect_timeout().copied().unwrap_or(LOGIN_TIMEOUT)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} port {}", self.host, self.port)
    }
}

/// Returns true for a socket and for a loopback address.
fn is_local(address: Option<IpAddr>) -> bool {
    address.is_none_or(|address| address.to_canonical().is_loopback())
}

/// Removes the options `host`, `hostaddr` and `port`, each of which is a list.
fn take_servers(options: &mut Options) -> Result<Vec<Server>, String> {
    let mut take_list = |name| -> Vec<String> {
        options.remove(name).iter().flat_map(|list| list.split(',')).map(String::from).collect()
    };
    let addresses = take_list("hostaddr");
    let ports = take_list("port");
    let mut hosts = take_list("host");
    if hosts.is_empty() {
        hosts.clone_from(&addresses);
    }
    if hosts.is_empty() || hosts.iter().any(String::is_empty) {
        return Err("it names no host; a socket is ?host=/var/run/postgresql".to_owned());
    }
    if ![0, 1, hosts.len()].contains(&ports.len()) || ![0, hosts.len()].contains(&addresses.len()) {
        return Err("`port` or `hostaddr` does not have one value for each host".to_owned());
    }
    // Only a password with an unescaped character gets here, so no message may show such a host.
    if hosts.iter().any(|host| host.contains('@')) {
        return Err("write an @ in the user or the password as %40".to_owned());
    }
    let mut servers = Vec::new();
    for (position, host) in hosts.into_iter().enumerate() {
        let port = ports.get(position).or_else(|| ports.first()).filter(|port| !port.is_empty());
        let port = port.map_or(Ok(DEFAULT_PORT), |port| port.parse());
        let address = addresses.get(position).map(|address| address.parse()).transpose();
        servers.push(Server {
            host,
            address: address.map_err(|_| "invalid value for option `hostaddr`")?,
            port: port.map_err(|_| "invalid value for option `port`")?,
        });
    }
    Ok(servers)
}

fn driver_config(options: Options) -> Result<Config, String> {
    let mut text = DEFAULTS.to_owned();
    for (name, value) in options {
        let name = match (name, value.as_str()) {
            ("target_session_attrs", "any" | "read-write" | "primary") => continue,
            ("gssencmode", "disable" | "prefer") => continue,
            ("target_session_attrs" | "gssencmode", _) => {
                return Err(format!("the mirror does not support {name}={value}"));
            }
            ("keepalives_count", _) => "keepalives_retries",
            _ => name,
        };
        text += &format!(" {name}='{}'", value.replace('\\', r"\\").replace('\'', r"\'"));
    }
    let mut config: Config = text.parse().map_err(|error| errors::describe(&error))?;
    // The mirror writes, so a standby is of no use to it.
    config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_reach_the_driver_unchanged() {
        let variable = |name: &str| match name {
            "PGPASSWORD" => Some(r"it's \ secret".to_owned()),
            "PGSSLMODE" => Some("require".to_owned()),
            _ => None,
        };
        let url = "postgres://ann@db/shop?application_name=report&keepalives_count=7";
        let database = Database::parse(url, variable, None).unwrap();
        let loopback = Some(IpAddr::from([127, 0, 0, 1]));
        let config = database.login_at(&database.servers[0], loopback).unwrap().config;
        assert_eq!(config.get_password(), Some(&br"it's \ secret"[..]));
        assert_eq!(config.get_ssl_mode(), SslMode::Require);
        assert_eq!(config.get_application_name(), Some("report"));
        assert_eq!(config.get_keepalives_retries(), Some(7));
    }

    #[test]
    fn wrong_url_is_refused_without_its_password() {
        for (url, cause) in [
            ("host=db password=secret", "expected postgres://"),
            ("postgres://ann:secret@db:port/shop", "`port`"),
            ("postgres://ann:secret@db/shop?port=1,2", "one value for each host"),
            ("postgres://ann:secret@/shop", "no host"),
            ("postgres://ann:top@secret@db/shop", "%40"),
            ("postgres://ann:secret@db/shop?sslmode=strict", "sslmode"),
            ("postgres://ann:secret@db/shop?sslcert=ann.crt", "does not support sslcert"),
            ("postgres://ann:secret@db/shop?gssencmode=require", "gssencmode=require"),
            ("postgres://ann:secret@db/shop?target_session_attrs=standby", "attrs=standby"),
            ("postgres://ann:secret@db/shop?connect_timeout=soon", "`connect_timeout`"),
            ("postgres://ann:secret@db/shop?sslmode=verify-ca", "needs sslrootcert"),
            ("postgres://ann:secret@db/shop?sslrootcert=missing.crt", "missing.crt"),
            ("postgres://ann:secret@db/shop?ssl_min_protocol_version=new", "TLSv1.3"),
        ] {
            let text = Database::parse(url, |_| None, None).unwrap_err().to_string();
            assert!(text.contains(cause) && !text.contains("secret"), "{url}: {text}");
        }
    }
}
