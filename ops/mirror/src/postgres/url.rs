//! Reads the options of a connection as libpq does: from a URL, and then from environment variables.
//!
//! No message repeats the URL, which may have a password.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

/// The supported options, each with the variable that counts if the URL lacks it.
const SUPPORTED: [(&str, Option<&str>); 25] = [
    ("host", Some("PGHOST")),
    ("hostaddr", Some("PGHOSTADDR")),
    ("port", Some("PGPORT")),
    ("dbname", Some("PGDATABASE")),
    ("user", Some("PGUSER")),
    ("password", Some("PGPASSWORD")),
    ("options", Some("PGOPTIONS")),
    ("application_name", Some("PGAPPNAME")),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT")),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS")),
    ("load_balance_hosts", Some("PGLOADBALANCEHOSTS")),
    ("sslmode", Some("PGSSLMODE")),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("sslcrl", Some("PGSSLCRL")),
    ("sslcrldir", Some("PGSSLCRLDIR")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("sslnegotiation", Some("PGSSLNEGOTIATION")),
    ("channel_binding", Some("PGCHANNELBINDING")),
    ("gssencmode", Some("PGGSSENCMODE")),
    ("tcp_user_timeout", None),
    ("keepalives", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("keepalives_count", None),
    ("keepalives_retries", None),
];

/// With these variables, psql may check more than the mirror can.
const REFUSED_VARIABLES: [&str; 3] = ["PGSERVICE", "PGREQUIREAUTH", "PGREQUIREPEER"];
/// With these variables, psql has further ways to log in.
const IGNORED_VARIABLES: [&str; 3] = ["PGPASSFILE", "PGSSLCERT", "PGSSLKEY"];

/// The value of each option, by its name. No value is empty.
pub(super) type Options = BTreeMap<&'static str, String>;

/// Returns the options, or the reason why they are invalid.
pub(super) fn parse(
    url: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Options, String> {
    let rest = url.strip_prefix("postgres://").or_else(|| url.strip_prefix("postgresql://"));
    let rest = rest.ok_or("expected postgres://USER@HOST/DATABASE")?;
    let (login, rest) = match rest.split_once('@') {
        Some((login, rest)) if !reaches_parameters(login) => (login, rest),
        _ => ("", rest),
    };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, parameters) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(host_and_port).unzip();

    let mut options = Options::new();
    for (name, value) in [
        ("user", user),
        ("password", password),
        ("host", &hosts.join(",")),
        ("port", &ports.join(",")),
        ("dbname", database),
    ] {
        if !value.is_empty() {
            options.insert(name, decoded(value)?);
        }
    }
    for parameter in parameters.split('&').filter(|text| !text.is_empty()) {
        let (name, value) = parameter.split_once('=').ok_or("a parameter has no value")?;
        options.insert(supported(name)?, decoded(value)?);
    }
    for (name, variable_name) in SUPPORTED {
        if let Some(value) = variable_name.and_then(&variable) {
            options.entry(name).or_insert(value);
        }
    }
    let is_set = |name: &&str| variable(name).is_some_and(|value| !value.is_empty());
    if let Some(name) = REFUSED_VARIABLES.into_iter().find(is_set) {
        return Err(format!("the mirror does not support the variable {name}"));
    }
    for name in IGNORED_VARIABLES.into_iter().filter(is_set) {
        tracing::warn!("the mirror ignores the variable {name}");
    }
    options.retain(|_, value| !value.is_empty());
    Ok(options)
}

/// Returns true for the start of `db/shop?user=ann@example.com`. A password may have a slash, or a question mark.
fn reaches_parameters(text: &str) -> bool {
    text.split_once('?').is_some_and(|(before, after)| {
        after.contains('=') && (before.contains('/') || !before.contains(':'))
    })
}

/// Splits `db:5432` or `[::1]:5432`. A missing part is empty.
fn host_and_port(server: &str) -> (&str, &str) {
    match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (address, rest.strip_prefix(':').unwrap_or(rest)),
        None => server.split_once(':').unwrap_or((server, "")),
    }
}

fn supported(name: &str) -> Result<&'static str, String> {
    let mut names = SUPPORTED.into_iter().map(|(name, _)| name);
    names.find(|known| *known == name).ok_or_else(|| {
        // Any other text may be the rest of a password.
        let is_name = name.chars().all(|char| char.is_ascii_lowercase() || char == '_');
        let name = if is_name { name } else { "one of its parameters" };
        format!("the mirror does not support {name}")
    })
}

fn decoded(text: &str) -> Result<String, &'static str> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| "a part is not UTF-8; write a percent sign as %25")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_override_the_rest_of_the_url_which_overrides_the_variables() {
        let variable = |name: &str| (name == "PGPORT").then(|| "6000".to_owned());
        for (url, expected) in [
            ("db/shop", "dbname=shop host=db port=6000"),
            ("db:1/shop?port=5433", "dbname=shop host=db port=5433"),
            ("a:1,[::1]:2,c", "host=a,::1,c port=1,2,"),
            ("db?host=%2Ftmp", "host=/tmp port=6000"),
            ("ann:a/b%40@db:1", "host=db password=a/b@ port=1 user=ann"),
            ("ann:a?b=c@db:1", "host=db password=a?b=c port=1 user=ann"),
            ("db:1/?user=ann@example.com", "host=db port=1 user=ann@example.com"),
        ] {
            let options = parse(&format!("postgres://{url}"), variable).unwrap();
            let found: Vec<_> =
                options.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(found.join(" "), expected, "{url}");
        }
    }

    #[test]
    fn variable_that_asks_for_an_unsupported_check_is_refused() {
        let variable = |name: &str| (name == "PGREQUIREAUTH").then(|| "scram-sha-256".to_owned());
        assert!(parse("postgres://db/shop", variable).unwrap_err().contains("PGREQUIREAUTH"));
    }
}
