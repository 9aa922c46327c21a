//! Tests that the tables and rows of users survive, however they are tied to the mirror's tables.

use serde_json::json;

use super::{Analyst, Collection, Server, Writer, cards};

fn without_rows() -> [Collection; 1] {
    [Collection::new("cards", &json!([[["n"], "u8"]]), &[])]
}

fn without_field() -> [Collection; 1] {
    [Collection::new("cards", &json!([]), &[json!({})])]
}

#[tokio::test]
#[ignore = "tools"]
async fn inheriting_tables_keep_their_rows_and_hide_none_of_the_copy() {
    const KEPT: &str =
        "select n from old_cards; select entry from old_positions; select name from old_tables";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let cards = cards(&["n"], "u8", json!({"n": 7}));
    writer.load(&cards).await.unwrap();
    for (child, parent) in [
        ("old_cards", "cards"),
        ("old_positions", "_quorate_position"),
        ("old_tables", "_quorate_tables"),
    ] {
        let create = format!("create table {child} () inherits ({parent})");
        analyst.sql(&format!("{create}; insert into {child} table only {parent}")).await;
    }

    assert!(writer.reopen().await);
    writer.load(&without_rows()).await.unwrap();
    writer.round(&cards).await.unwrap();
    assert_eq!(analyst.sql("select n from only cards").await, "7");
    assert_eq!(analyst.sql(KEPT).await, "7\n1\ncards");
}

#[tokio::test]
#[ignore = "tools"]
async fn tables_that_share_or_store_whole_rows_are_in_the_way_of_each_loss() {
    const COPY: &str = "select to_jsonb(kept) from only kept";
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let flags = cards(&["n"], "bool", json!({"n": true}));
    for tie in [
        "create table kept () inherits (cards); alter table kept owner to mirror;
         insert into kept table only cards",
        "create table kept as select cards as whole from cards",
        "create domain card as cards; create table kept as select array[cards::card] as many from cards",
        "create table kept as table cards; alter table cards inherit kept",
        "create table kept (like cards) partition by list (_partition);
         alter table kept attach partition cards default",
    ] {
        writer.load(&cards(&["n"], "u8", json!({"n": 7}))).await.unwrap();
        analyst.sql(tie).await;
        let kept = analyst.sql(COPY).await;
        let mut error = String::new();
        for collections in [&[][..], &flags, &without_field()] {
            error = writer.load(collections).await.unwrap_err().to_string();
            assert!(error.contains("is used by") && error.contains("table kept"), "{tie}: {error}");
        }

        analyst.obey(&error).await;
        writer.load(&without_field()).await.unwrap();
        assert_eq!(analyst.sql(COPY).await, kept, "{tie}");
        analyst.sql("drop table kept; drop domain if exists card").await;
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn copy_waits_before_a_foreign_key_changes_a_row() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let fields = json!([[["n"], "u8"]]);
    let two = [Collection::new("cards", &fields, &[json!({"n": 1}), json!({"n": 2})])];
    for action in ["cascade", "set null"] {
        writer.load(&two).await.unwrap();
        let notes = format!(
            "create table notes as select _key, _partition from cards where key = 1;
             alter table notes add foreign key (_key, _partition) references cards on delete {action}"
        );
        analyst.sql(&notes).await;
        // No note refers to the second row.
        writer.load(&cards(&["n"], "u8", json!({"n": 3}))).await.unwrap();

        let error = writer.load(&without_rows()).await.unwrap_err().to_string();
        analyst.obey(&error).await;
        writer.reopen().await;
        writer.load(&without_rows()).await.unwrap();
        assert_eq!(analyst.sql("select _partition from notes; drop table notes").await, "1");
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn trigger_never_sees_a_column_that_a_new_type_has_emptied() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&cards(&["n"], "u8", json!({"n": 1}))).await.unwrap();
    let total = "create table total as select sum(n) from cards; grant all on total to mirror;
        create function count_up() returns trigger language plpgsql
          as 'begin update public.total set sum = sum + new.n - old.n; return new; end';
        create trigger count_up after update on cards for each row execute function count_up()";
    analyst.sql(total).await;
    writer.load(&cards(&["n"], "u64", json!({"n": 5}))).await.unwrap();
    assert_eq!(analyst.sql("table total").await, "5");
}

#[tokio::test]
#[ignore = "tools"]
async fn comments_return_with_their_field_and_collection() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    writer.load(&without_rows()).await.unwrap();
    analyst.sql("comment on column cards.n is 'in cents'").await;
    for collections in [&without_field()[..], &[], &without_rows()] {
        writer.load(collections).await.unwrap();
    }
    let comment = "select col_description(attrelid, attnum) from pg_attribute
        where attrelid = 'cards'::regclass and attname = 'n'";
    assert_eq!(analyst.sql(comment).await, "in cents");
}

#[tokio::test]
#[ignore = "tools"]
async fn table_or_column_of_a_user_is_not_taken_for_its_name() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let cards = cards(&["n"], "u8", json!({"n": 1}));
    writer.load(&without_field()).await.unwrap();
    analyst.sql("alter table cards add n integer default 7").await;
    let error = writer.load(&cards).await.unwrap_err().to_string();
    assert!(error.contains("already exists"), "{error}");

    // A table takes the place of the mirror's between two rounds.
    writer.reopen().await;
    analyst.sql("alter table cards drop n").await;
    writer.load(&cards).await.unwrap();
    let swap = "alter table cards rename to before; set role mirror;
        create table quorate.cards (like before including all); reset role;
        insert into cards table before; update cards set n = 7";
    analyst.sql(swap).await;
    let error = writer.round(&cards).await.unwrap_err().to_string();
    assert!(error.contains(r#"renamed the table "cards""#), "{error}");
    assert!(!writer.reopen().await);
    let error = writer.load(&cards).await.unwrap_err().to_string();
    assert!(error.contains("already exists"), "{error}");
    assert_eq!(analyst.sql("select n from cards").await, "7");
}

#[tokio::test]
#[ignore = "tools"]
async fn column_that_replaces_one_of_the_mirror_is_neither_overwritten_nor_dropped() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let cards = cards(&["n"], "i32", json!({"n": 1}));
    writer.load(&cards).await.unwrap();
    analyst.sql("alter table cards drop n; alter table cards add n integer default 7").await;

    let error = writer.round(&cards).await.unwrap_err().to_string();
    assert!(error.contains("replaced one of its columns"), "{error}");
    assert!(!writer.reopen().await);
    let error = writer.load(&cards).await.unwrap_err().to_string();
    assert!(error.contains("already exists"), "{error}");
    writer.reopen().await;
    writer.load(&without_field()).await.unwrap();
    assert_eq!(analyst.sql("select n from cards").await, "7");
}

#[tokio::test]
#[ignore = "tools"]
async fn columns_stay_the_mirrors_if_a_restore_lowers_their_numbers() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let mut writer = Writer::opened(&server).await;
    let cards = cards(&["n"], "i32", json!({"n": 1}));
    for collections in [&cards, &without_field(), &cards] {
        writer.load(collections).await.unwrap();
    }
    // Like a dump, this leaves out the dropped column.
    let restore = "alter table cards rename to before; set role mirror;
        create table quorate.cards (like before including all); reset role;
        insert into cards table before; drop table before; update _quorate_tables set relation = 'cards'";
    analyst.sql(restore).await;
    assert!(writer.reopen().await);
    writer.round(&cards).await.unwrap();
}
