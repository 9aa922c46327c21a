//! Tests what a transaction locks and writes, beside the sessions of others.

use serde_json::json;

use super::{Analyst, Collection, Server, Writer, cards};
use crate::Target as _;

#[tokio::test]
#[ignore = "tools"]
async fn load_neither_writes_nor_locks_an_equal_row() {
    const VERSIONS: &str = "select xmin, xmax from cards where key = 1";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let fields = json!([[["text"], "string"], [["number"], {"optional": "f64"}]]);
    let with = |number: f64| {
        let rows = [json!({"text": "long".repeat(9000)}), json!({"text": "", "number": number})];
        [Collection::new("cards", &fields, &rows)]
    };
    writer.load(&with(0.0)).await.unwrap();
    let versions = analyst.sql(VERSIONS).await;
    writer.load(&with(-0.0)).await.unwrap();
    assert_eq!(analyst.sql(VERSIONS).await, versions);
    assert_eq!(analyst.sql("select number from cards where key = 2").await, "-0");
}

#[tokio::test]
#[ignore = "tools"]
async fn load_gives_way_to_a_report_that_locks_its_tables_in_any_order() {
    let server = Server::start().await;
    let report = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let with = |names: &[&str]| {
        let row = [json!({ names[0]: 1 })];
        ["a", "b"].map(|table| Collection::new(table, &json!([[names, "u8"]]), &row))
    };
    writer.load(&with(&["n1"])).await.unwrap();

    for (held, next, names) in [("a", "b", ["n2", "n1"]), ("b", "a", ["n3", "n2"])] {
        report.sql(&format!("begin; select from {held}")).await;
        let renamed = with(&names);
        let (loaded, _) = tokio::join!(writer.load(&renamed), async {
            report.wait_for_blocked("mirror").await;
            report.sql(&format!("select from {next}; commit")).await
        });
        loaded.unwrap();
    }

    // A transaction that does not end is named, and the load leaves no lock behind.
    let pid = report.sql("begin; select pg_backend_pid() from b").await;
    let error = writer.load(&with(&["n4", "n3"])).await.unwrap_err().to_string();
    assert!(error.contains(&format!(r#""b" is locked by pid {pid} (user postgres"#)), "{error}");
    assert_eq!(report.sql("select n3 from a").await, "1");

    // A round waits only for a session that changes the table itself.
    writer.reopen().await;
    writer.round(&with(&["n3", "n2"])).await.unwrap();
    report.sql("create index on b (n3)").await;
    let error = writer.round(&with(&["n3", "n2"])).await.unwrap_err().to_string();
    assert!(error.contains(&format!(r#""b" is locked by pid {pid} (user postgres"#)), "{error}");
}

#[tokio::test]
#[ignore = "tools"]
async fn change_of_a_type_waits_for_a_report_that_has_not_read_the_table_yet() {
    let server = Server::start().await;
    let report = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&cards(&["n"], "u8", json!({"n": 1}))).await.unwrap();

    let pid = report.sql("begin isolation level repeatable read; select pg_backend_pid()").await;
    let wider = cards(&["n"], "u64", json!({"n": 2}));
    let error = writer.load(&wider).await.unwrap_err().to_string();
    assert!(error.contains(&format!("older transactions end: pid {pid} ")), "{error}");
    assert_eq!(report.sql("select n from cards; commit").await, "1");
    writer.load(&wider).await.unwrap();
    assert_eq!(report.sql("select n from cards").await, "2");
}

#[tokio::test]
#[ignore = "tools"]
async fn request_for_a_load_is_not_lost_at_any_moment() {
    const REQUEST: &str = "delete from _quorate_position";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let observer = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let cards = cards(&["n"], "u8", json!({"n": 1}));

    // Between two rounds.
    writer.load(&cards).await.unwrap();
    analyst.sql(REQUEST).await;
    assert!(writer.round(&cards).await.is_err());
    assert!(!writer.reopen().await);

    // During a round.
    writer.load(&cards).await.unwrap();
    writer.target.begin().await.unwrap();
    analyst.sql(REQUEST).await;
    assert!(writer.commit().await.is_err());
    assert!(!writer.reopen().await);

    // During a load, for which the table has no rows yet.
    writer.begin_load(&cards).await.unwrap();
    tokio::join!(analyst.sql(REQUEST), async {
        observer.wait_for_blocked("postgres").await;
        writer.commit().await.unwrap();
    });
    assert!(!writer.reopen().await);
}
