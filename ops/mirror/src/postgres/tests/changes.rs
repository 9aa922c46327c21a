//! Tests the changes of types that the model does not make, and the tables of earlier releases.

use serde_json::json;

use super::{Analyst, Collection, Server, Writer, cards};
use crate::tables::ValueForm;

const COLUMNS: &str = "select string_agg(attname || ' ' || atttypid::regtype, ', ' order by attname) \
                       from pg_attribute where attrelid = 'cards'::regclass and attnum > 0 \
                       and not attisdropped and attname !~ '^(key|_key|_partition|_problem|_raw)$'";

#[tokio::test]
#[ignore = "tools"]
async fn column_follows_renames_without_rows_and_back_past_its_aliases() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let empty = |names: &[&str]| [Collection::new("cards", &json!([[names, "string"]]), &[])];
    writer.load(&empty(&["m"])).await.unwrap();
    analyst.sql("create view texts as select m from cards").await;

    // serde sorts a name among its aliases.
    for (names, current) in [
        (&["m", "z"][..], "z"),
        (&["m"], "m"),
        (&["m", "z"], "z"),
        (&["a", "z"], "a"),
        (&["a"], "a"),
        (&["m"], "m"),
    ] {
        writer.reopen().await;
        writer.load(&empty(names)).await.unwrap();
        assert_eq!(analyst.sql(COLUMNS).await, format!("{current} text"), "{names:?}");
    }

    // The first row corrects a wrong guess, even if the mirror restarts before it has renamed the column.
    writer.load(&empty(&["m", "z"])).await.unwrap();
    writer.round(&cards(&["m", "z"], "string", json!({"m": "one"}))).await.unwrap();
    assert!(writer.reopen().await);
    writer.round(&[]).await.unwrap();
    assert_eq!(analyst.sql("select cards.m, texts.m from cards, texts").await, "one|one");
}

#[tokio::test]
#[ignore = "tools"]
async fn view_never_gets_the_values_of_a_new_field_that_has_an_earlier_name() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&cards(&["b", "a"], "u8", json!({"b": 1}))).await.unwrap();
    analyst.sql("create view first as select b from cards").await;

    let fields = json!([[["a"], "u8"], [["b"], "u8"]]);
    writer.load(&[Collection::new("cards", &fields, &[json!({"a": 2, "b": 1})])]).await.unwrap();
    assert_eq!(analyst.sql("select * from first").await, "1");
    let error = writer.load(&cards(&["a"], "u8", json!({"a": 2}))).await.unwrap_err().to_string();
    assert!(error.contains(r#""b" of "cards" is removed, but is used by view first"#), "{error}");
}

#[tokio::test]
#[ignore = "tools"]
async fn column_keeps_its_grants_comments_and_plain_indexes_with_a_new_type() {
    const KEPT: &str =
        "select attnum, attacl, attstattarget, col_description(attrelid, attnum), indisclustered,
        obj_description(indexrelid), pg_get_indexdef(indexrelid)
        from pg_attribute, pg_index
        where attrelid = 'cards'::regclass and attname = 'n' and indexrelid = 'by_n'::regclass";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&cards(&["n"], "u8", json!({"n": 1}))).await.unwrap();
    let objects =
        "create index by_n on cards (n desc, key); comment on index by_n is 'for the report';
        comment on column cards.n is 'in cents'; grant select (n) on cards to public;
        alter table cards cluster on by_n, alter n set statistics 7";
    analyst.sql(objects).await;
    let kept = analyst.sql(KEPT).await;

    for (ty, value, column) in [("u64", json!(2), "n numeric"), ("bool", json!(true), "n boolean")]
    {
        writer.load(&cards(&["n"], ty, json!({ "n": value }))).await.unwrap();
        assert_eq!(analyst.sql("select to_json(n) from cards").await, value.to_string());
        assert_eq!(analyst.sql(COLUMNS).await, column);
        assert_eq!(analyst.sql(KEPT).await, kept);
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn grant_on_a_field_named_value_does_not_show_the_whole_row() {
    const MAY_READ: &str = "select has_column_privilege('public', 'cards', 'value', 'select')";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let with_field = cards(&["value"], "u8", json!({"value": 1}));
    writer.load(&with_field).await.unwrap();
    analyst.sql("grant select (value) on cards to public").await;

    let mut whole = cards(&["value"], "u8", json!({"value": 1, "pin": 1234}));
    whole[0].table.value = ValueForm::Bytes;
    writer.load(&whole).await.unwrap();
    assert_eq!(analyst.sql(MAY_READ).await, "f");

    writer.load(&with_field).await.unwrap();
    assert_eq!(analyst.sql(MAY_READ).await, "t");
    assert_eq!(analyst.sql("select value from cards").await, "1");
}

#[tokio::test]
#[ignore = "tools"]
async fn copy_stops_before_a_value_that_a_view_cannot_show() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&cards(&["n"], "i32", json!({"n": 1}))).await.unwrap();
    analyst.sql("create view total as select sum(n) from cards").await;
    writer.load(&cards(&["n"], "i64", json!({"n": 100}))).await.unwrap();
    assert!(writer.reopen().await);

    let large = cards(&["n"], "i64", json!({"n": 3_000_000_000_u64}));
    let error = writer.round(&large).await.unwrap_err().to_string();
    assert!(error.contains(r#"the type integer of the column "n" of "cards""#), "{error}");
    assert!(!writer.reopen().await);
    let error = writer.load(&large).await.unwrap_err().to_string();
    assert_eq!(analyst.sql("table total").await, "100");

    analyst.obey(&error).await;
    writer.load(&large).await.unwrap();
    assert_eq!(analyst.sql("select sum(n) from cards").await, "3000000000");
    assert!(writer.reopen().await);
}

#[tokio::test]
#[ignore = "tools"]
async fn printed_statements_clear_the_way_for_a_type_with_a_new_meaning() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&cards(&["due"], "u8", json!({"due": 1}))).await.unwrap();
    let objects = r#"create schema hidden; create view hidden.dues as select due from cards;
        create materialized view "All dues" as table hidden.dues;
        create view a_join as select from "All dues" join cards using (due);
        create function dues() returns setof hidden.dues language sql as 'table hidden.dues';
        create index odd on cards ((due % 2)); create index late on cards (key) where due > 7;
        create index by_due on cards (due); create statistics spread on key, due from cards;
        create policy early on cards using (due < 7);
        create trigger on_due before update of due on cards
          for each row execute function suppress_redundant_updates_trigger();
        alter table cards add check (due > 0), alter due set default 1,
          add twice int generated always as (2 * due) stored;
        create view keys as select key from cards"#;
    analyst.sql(objects).await;

    let flags = cards(&["due"], "bool", json!({"due": true}));
    let error = writer.load(&flags).await.unwrap_err().to_string();
    assert!(
        error.contains(r#""due" of "cards" changes its type from integer to boolean"#),
        "{error}"
    );
    analyst.obey(&error).await;
    writer.load(&flags).await.unwrap();
    assert_eq!(analyst.sql("select due, 'by_due'::regclass from cards, keys").await, "t|by_due");
}

#[tokio::test]
#[ignore = "tools"]
async fn error_in_a_trigger_names_the_table_and_the_function() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&cards(&["a"], "u8", json!({"a": 1}))).await.unwrap();
    let trigger = "create function tell() returns trigger language plpgsql as 'begin perform new.a; return new; end';
        create trigger tell after update on cards for each row execute function tell()";
    analyst.sql(trigger).await;
    let mut renamed = cards(&["b", "a"], "u8", json!({"b": 2}));
    renamed[0].table.lists_current_names_first = true;
    let error = writer.load(&renamed).await.unwrap_err().to_string();
    assert!(error.contains(r#"table "cards""#) && error.contains("function tell()"), "{error}");
}

#[tokio::test]
#[ignore = "tools"]
async fn names_that_postgresql_or_the_mirror_use_work_for_collections_and_fields() {
    let names = "excluded target stored given record text unnest select _cards _key %I $1 \
                 _quorate_tables_pkey _quorate_position_pkey _quorate_old_cards _quorate_old_n";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let fields = json!([[["n"], "u8"]]);
    writer.load(&["cards", "text"].map(|name| Collection::new(name, &fields, &[]))).await.unwrap();
    // A table and a column are set aside for these indexes.
    analyst.sql("create index on cards (n); create index on quorate.text (n)").await;
    writer.load(&[Collection::new("text", &json!([]), &[])]).await.unwrap();

    let with = |value: u8| -> Vec<_> {
        let fields = names.split(' ').map(|name| json!([[name], "u8"])).collect();
        let row = [names.split(' ').map(|name| (name, value)).collect()];
        names.split(' ').map(|name| Collection::new(name, &fields, &row)).collect()
    };
    writer.load(&with(1)).await.unwrap();
    writer.round(&with(2)).await.unwrap();
    assert_eq!(analyst.sql("select excluded, given, _problem from excluded").await, "2|2|");
    assert_eq!(analyst.sql("select _quorate_old_n is null from quorate.text").await, "t");
    assert_eq!(analyst.sql("select count(*) from _quorate_old_cards").await, "0");
}

/// Turns a table into one of format 2 whose field was widened under a view. The grant on the new column is revoked.
const FORMAT_2: &str = r#"
    alter table cards add _quorate_old_n integer; grant select (_quorate_old_n) on cards to public;
    create view total as select sum(_quorate_old_n) from cards;
    update _quorate_tables set format = 2, columns = '{_quorate_old_n}' || columns,
      layout = jsonb_insert(layout, '{columns,0}',
        '{"name": "_quorate_old_n", "type": "integer", "role": "second", "field": "n", "known_names": ["n"]}')"#;

#[tokio::test]
#[ignore = "tools"]
async fn table_of_format_2_loses_its_second_column_with_the_copied_grant() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let wide = cards(&["n"], "i64", json!({"n": 1}));
    writer.load(&wide).await.unwrap();
    analyst.sql(FORMAT_2).await;

    assert!(!writer.reopen().await);
    let error = writer.load(&wide).await.unwrap_err().to_string();
    analyst.obey(&error).await;
    writer.load(&cards(&["n"], "i32", json!({"n": 2}))).await.unwrap();
    assert_eq!(analyst.sql(COLUMNS).await, "n integer");
    let rights = "select n, has_any_column_privilege('public', 'cards', 'select') from cards";
    assert_eq!(analyst.sql(rights).await, "2|f");
    assert!(writer.reopen().await);
}

/// The tables that release 0.1.5 has after a field `remark` was renamed, with an alias.
const FORMAT_1: &str = r"
    create schema quorate authorization mirror; set role mirror;
    create table quorate._quorate_position (partition integer PRIMARY KEY, entry bigint NOT NULL,
      time timestamptz NOT NULL, cursor text NOT NULL, owner text NOT NULL, cluster text NOT NULL, endpoints text[] NOT NULL);
    create table quorate._quorate_tables (name text PRIMARY KEY, relation regclass NOT NULL, columns text[] NOT NULL);
    create table quorate.cards (key bigint, comment text, _key bytea, _problem text, _raw bytea, _partition integer,
      CONSTRAINT _quorate_5c1f0b7e9a44d203 PRIMARY KEY (_key, _partition));
    insert into _quorate_position values (1, 9, now(), '9-9-5c1f0b7e9a44d2036be8a1f7', '', repeat('01', 16), '{}');
    insert into _quorate_tables values ('cards', 'cards', '{_key,_problem,_raw,comment,key}');
    insert into cards values (1, 'one', '\x00000001', null, null, 1);
    reset role; create view comments as select comment from cards";

#[tokio::test]
#[ignore = "tools"]
async fn tables_of_format_1_keep_their_rows_and_views_and_a_later_format_is_refused() {
    const ROW: &str = "select xmin, comment from cards";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    analyst.sql(FORMAT_1).await;
    let row = analyst.sql(ROW).await;

    let mut writer = Writer::new(&server.url());
    assert!(!writer.reopen().await);
    writer.load(&cards(&["comment", "remark"], "string", json!({"comment": "one"}))).await.unwrap();
    assert_eq!(analyst.sql(ROW).await, row);
    assert!(writer.reopen().await);
    writer.load(&cards(&["remark"], "string", json!({"remark": "two"}))).await.unwrap();
    assert_eq!(analyst.sql("select remark, comment from cards, comments").await, "two|two");

    analyst.sql("update _quorate_tables set format = 4").await;
    let error = writer.open().await.unwrap_err();
    assert!(!error.may_pass() && error.to_string().contains("unknown format 4"), "{error}");
}
