//! Tests which servers the mirror uses, and how long each side waits for the other.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use quorate_tests::postgres::PASSWORD;
use quorate_tests::succeed;
use serde_json::json;

use super::{Analyst, Server, Writer, cards};
use crate::Error;
use crate::target::Access;

async fn refusal(url: &str) -> String {
    match Writer::new(url).open().await {
        Err(Error::Refused(text)) => text,
        other => panic!("{url}: {other:?}"),
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn urls_mean_what_they_mean_to_psql() {
    let server = Server::start().await;
    let port = server.port();
    let login = format!("postgres://mirror:{PASSWORD}");
    let socket = server.path("").display().to_string();
    // The kernel accepts connections to this port, but nobody answers.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap();
    for url in [
        format!("{login}@localhost/postgres?port={port}"),
        format!("{login}@no-lookup.invalid:{port}/postgres?hostaddr=127.0.0.1"),
        format!("{login}@{silent},127.0.0.1:{port}/postgres?connect_timeout=3"),
        format!("{}?target_session_attrs=primary&gssencmode=disable", server.url()),
        format!("postgres://postgres@/postgres?host={socket}&port={port}&sslmode=require"),
    ] {
        Writer::new(&url).reopen().await;
    }

    let without_password = server.url().replace(&format!(":{PASSWORD}"), "");
    assert!(refusal(&without_password).await.contains("password missing"));
    assert!(refusal(&format!("{}?options=-cspeed%3Dhigh", server.url())).await.contains("speed"));
}

#[tokio::test]
#[ignore = "tools"]
async fn database_that_is_not_local_must_prove_its_name_unless_the_url_says_otherwise() {
    let server = Server::start().await;
    // This address leads to the same server, but is no loopback address.
    let remote = format!("{}?hostaddr=0.0.0.0", server.url());
    let trusted = format!("{remote}&sslrootcert={}", server.path("authority.crt").display());
    assert!(refusal(&remote).await.contains("has no sslmode"));
    let other_name = trusted.replace("localhost", "db.invalid");
    assert!(refusal(&other_name).await.contains("not valid for name"));
    for url in [&trusted, &format!("{remote}&sslmode=require")] {
        Writer::new(url).reopen().await;
    }

    // The pooler has no TLS.
    let (_pooler, local) = server.start_pooler("session").await;
    let remote =
        format!("{local}?hostaddr=0.0.0.0&sslrootcert={}", server.path("authority.crt").display());
    assert!(refusal(&remote).await.contains("does not support TLS"));
    Writer::new(&format!("{remote}&sslmode=disable")).reopen().await;
}

#[tokio::test]
#[ignore = "tools"]
async fn certificate_of_version_1_is_accepted_with_each_version_of_tls() {
    let mut server = Server::start().await;
    let script = "openssl req -new -key server.key -subj /CN=localhost \
                  | openssl x509 -req -key server.key > server.crt";
    succeed(Command::new("sh").args(["-c", script]).current_dir(server.path("")));
    for version in ["TLSv1.2", "TLSv1.3"] {
        server.sql(&format!("alter system set ssl_max_protocol_version = '{version}'"));
        server.kill();
        server.restart().await;
        let _writer = Writer::opened(&server).await;
        assert_eq!(server.sql("select distinct version from pg_stat_ssl where ssl"), version);
        let mut modern = Writer::new(&format!("{}?ssl_min_protocol_version=TLSv1.3", server.url()));
        assert_eq!(modern.open().await.is_ok(), version == "TLSv1.3");
    }
}

/// Gives the server a certificate from `root.crt`. Also writes two revocation lists of version 1, of which the second has
/// that certificate.
const AUTHORITY: &str = r"set -e
    mkdir -p home/.postgresql lists; : > index
    printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=9\n' > ca.cnf
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=root -keyout root.key -out root.crt
    openssl req -new -key server.key -subj /CN=db -addext subjectAltName=DNS:localhost \
      | openssl x509 -req -CA root.crt -CAkey root.key -copy_extensions copy > server.crt
    ca='openssl ca -config ca.cnf -cert root.crt -keyfile root.key'
    $ca -gencrl > empty.crl; $ca -revoke server.crt; $ca -gencrl > lists/full.crl; openssl rehash lists";

#[tokio::test]
#[ignore = "tools"]
async fn authorities_and_revocation_lists_come_from_the_same_files_as_for_psql() {
    let mut server = Server::start().await;
    succeed(Command::new("sh").args(["-c", AUTHORITY]).current_dir(server.path("")));
    server.kill();
    server.restart().await;
    let file = |name: &str| server.path(name).display().to_string();
    // `authority.crt` has not issued the certificate.
    for (root, list, options, is_accepted) in [
        ("authority.crt", "empty.crl", String::new(), true),
        ("authority.crt", "empty.crl", "sslmode=require".to_owned(), false),
        (
            "authority.crt",
            "empty.crl",
            format!("sslmode=require&sslrootcert={}", file("root.crt")),
            true,
        ),
        ("root.crt", "empty.crl", "sslmode=verify-ca".to_owned(), true),
        ("root.crt", "empty.crl", "sslmode=verify-full".to_owned(), true),
        ("root.crt", "lists/full.crl", "sslmode=require".to_owned(), false),
        (
            "root.crt",
            "lists/full.crl",
            format!("sslmode=require&sslcrl={}", file("empty.crl")),
            true,
        ),
        ("root.crt", "empty.crl", format!("sslmode=require&sslcrldir={}", file("lists")), false),
    ] {
        fs::copy(server.path(root), server.path("home/.postgresql/root.crt")).unwrap();
        fs::copy(server.path(list), server.path("home/.postgresql/root.crl")).unwrap();
        let url = format!("{}?{options}", server.url());
        let mut psql = server.client("psql");
        psql.env("HOME", server.path("home")).args(["-X", &url, "-c", "select"]);
        assert_eq!(
            psql.output().unwrap().status.success(),
            is_accepted,
            "psql: {root} {list} {options}"
        );
        let access = Writer::at_home(&url, Some(server.path("home"))).open().await;
        assert_eq!(access.is_ok(), is_accepted, "{root} {list} {options}: {access:?}");
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn pooler_is_refused_unless_it_gives_the_mirror_a_session() {
    let server = Server::start().await;
    for mode in ["transaction", "statement"] {
        let (_pooler, url) = server.start_pooler(mode).await;
        assert!(refusal(&url).await.contains("session mode"));
        // The next client of the pool finds nothing of the mirror.
        let traces = "select current_setting('enable_seqscan'), count(*) from pg_locks where locktype = 'advisory'";
        let mut psql = server.client("psql");
        psql.env_remove("PGOPTIONS").args(["-XAt", &url, "-c", traces]);
        assert_eq!(succeed(&mut psql).trim(), "on|0");
    }

    let (_pooler, url) = server.start_pooler("session").await;
    let mut writer = Writer::new(&url);
    writer.reopen().await;
    writer.load(&cards(&["n"], "u8", json!({"n": 1}))).await.unwrap();
    assert_eq!(server.sql("select n from cards"), "1");
}

#[tokio::test]
#[ignore = "tools"]
async fn session_has_none_of_the_timeouts_of_its_role_but_limits_a_dead_client() {
    let server = Server::start().await;
    server.sql(
        r"do $$ declare setting text; begin
            for setting in select name from pg_settings where name like '%\_timeout' and context = 'user' loop
              execute format('alter role mirror set %s = 60000', setting);
            end loop;
          end $$",
    );
    let mut writer = Writer::opened(&server).await;
    let select = r"select string_agg(name || '=' || setting, ' ' order by name) from pg_settings
        where (name like '%\_timeout' and context = 'user' or name like 'tcp%') and setting <> '0'";
    let rows = writer.target.session().connection.query(select, &[]).await.unwrap();
    assert_eq!(
        rows[0].get::<_, &str>(0),
        "lock_timeout=2000 tcp_keepalives_count=3 tcp_keepalives_idle=10 tcp_keepalives_interval=5 \
         tcp_user_timeout=25000"
    );
}

#[tokio::test]
#[ignore = "tools"]
async fn commit_that_hangs_is_given_up_and_frees_the_schema() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let cards = cards(&["n"], "u8", json!({"n": 1}));
    writer.load(&cards).await.unwrap();
    let mut second = Writer::new(&server.url());
    assert!(matches!(second.open().await, Ok(Access::Occupied(found)) if found[0].index == 1));

    analyst.sql("alter system set synchronous_standby_names = 'missing'").await;
    analyst.sql("select pg_reload_conf()").await;
    let deadline = &writer.target.session().connection.deadline;
    deadline.set(deadline.get() / 5);
    // The server applies the new setting some time later.
    let hangs =
        quorate_tests::wait_for("a commit hangs", async || writer.round(&cards).await.err());
    let error = hangs.await.unwrap().to_string();
    assert!(error.contains("has not finished `COMMIT`"), "{error}");
    drop(writer);
    assert!(second.reopen().await);
}
