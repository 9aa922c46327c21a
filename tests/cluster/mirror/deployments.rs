//! Tests that the tables follow new versions of a module, and spare the objects of users.

use std::io::Write as _;
use std::process::Stdio;
use std::thread;

use quorate_tests::{Process, succeed, wait_until};

use super::{Mirror, Postgres, build, quorate, start_node};
use crate::typescript::project::Project;

const CARDS: &str = r#"import { command, defineModule, map, t } from "quorate";

const Card = t.object({ FIELDS });
const cards = map("cards", t.string(), Card);
COLLECTIONS

export default defineModule({
  dropped: [DROPPED],
  commands: {
    put: command({
      args: { id: t.string(), title: t.string() },
      handler: (cx, { id, title }) => cards.set(cx, id, { VALUES }),
    }),
    remove: command({ args: { id: t.string() }, handler: (cx, { id }) => void cards.delete(cx, id) }),
  },
});
"#;

const COLUMNS: &str = "select string_agg(table_name || '.' || column_name || ' ' || data_type, ', ' \
                       order by table_name, column_name) from information_schema.columns \
                       where table_name in ('cards', 'drafts', 'tags') and column_name !~ '^(_|key$)'";

#[tokio::test]
#[ignore = "tools"]
async fn columns_follow_deployments_but_never_take_a_view_with_them() {
    let project = Project::of_template("counter");
    let version = |name, [fields, values, collections, dropped]: [&str; 4]| {
        let source = CARDS.replace("FIELDS", fields).replace("VALUES", values);
        build(
            &project,
            name,
            &source.replace("COLLECTIONS", collections).replace("DROPPED", dropped),
        )
    };
    let drafts = r#"map("drafts", t.string(), t.string());"#;
    let first = version(
        "1",
        ["title: t.string(), votes: t.u8(), old: t.u8()", "title, votes: 1, old: 1", drafts, ""],
    );
    let second = version(
        "2",
        [
            r#"name: t.string().alias("title"), votes: t.uint(), color: t.string().default("red")"#,
            r#"name: title, votes: 3e9, color: "blue""#,
            r#"map("tags", t.string(), t.boolean());"#,
            r#""drafts", "cards.old""#,
        ],
    );
    let postgres = Postgres::start().await;
    let cluster = start_node(&first).await;
    quorate(&cluster, &["call", "put", "id=a", "title=first"]);
    quorate(&cluster, &["call", "put", "id=b", "title=second"]);
    let mut mirror = Mirror::of(&cluster, &postgres);
    let first_columns =
        "cards.old integer, cards.title text, cards.votes integer, drafts.value text";
    postgres.wait_for(COLUMNS, first_columns).await;
    postgres.sql(
        "create view titles as select title, votes from cards; create index by_votes on cards (votes); \
         create index by_old on cards (old); create view open_drafts as select * from drafts",
    );

    // The copy stays as it was, until no view reads the table that is dropped.
    quorate(&cluster, &["module", "deploy", &second]);
    quorate(&cluster, &["call", "remove", "id=b"]);
    mirror.wait_for_log(r#""drafts" is removed, but is used by view quorate.open_drafts"#).await;
    assert_eq!(postgres.sql("select key, old from cards order by key"), "a|1\nb|1");
    postgres.sql("drop view open_drafts");
    postgres.wait_for("select key, name, votes, color from cards", "a|first|1|red").await;

    // The other view keeps its column narrow, so the copy stops before the first value that does not fit.
    mirror.wait_for_log("a column keeps its type").await;
    quorate(&cluster, &["call", "put", "id=c", "title=third"]);
    mirror.wait_for_log(r#"waits, because the field "votes" of "cards" changes its type"#).await;
    assert_eq!(postgres.sql("select title, votes from titles"), "first|1");
    let log = mirror.log();
    let (_, statements) = log.rsplit_once("Then run: ").unwrap();
    postgres.sql(statements.lines().next().unwrap());
    postgres.wait_for("select sum(votes) from cards", "3000000001").await;
    let second_columns =
        "cards.color text, cards.name text, cards.votes numeric, tags.value boolean";
    assert_eq!(postgres.sql(COLUMNS), second_columns);

    // A reinstall deletes all rows, and a different choice of collections drops the other tables.
    // The mirror says that it waits for a reader, and lets other readers through meanwhile.
    let (input, mut statements) = std::io::pipe().unwrap();
    let _reader = Process::spawn(postgres.client("psql").stdin(input).stdout(Stdio::null()));
    writeln!(statements, "begin; select from cards;").unwrap();
    postgres
        .wait_for("select count(*) from pg_stat_activity where query = 'select from cards;'", "1")
        .await;
    quorate(&cluster, &["module", "deploy", &first, "--mode=reinstall"]);
    mirror.wait_for_log("the transaction that holds one of its tables").await;
    assert_eq!(postgres.sql("select count(*) from cards"), "2");
    drop(statements);
    postgres.wait_for(COLUMNS, first_columns).await;
    assert_eq!(postgres.sql("select count(*) from cards"), "0");
    let only_drafts = ["mirror", "--to", &postgres.url(), "--collections", "drafts"];
    mirror.start(&mut cluster.quorate_command(&only_drafts));
    postgres.wait_for(COLUMNS, "drafts.value text").await;

    // A chosen collection can go and return.
    quorate(&cluster, &["module", "deploy", &second, "--mode=reinstall"]);
    mirror.wait_for_log("the module has no collection \"drafts\"").await;
    postgres.wait_for(COLUMNS, "").await;
    quorate(&cluster, &["module", "deploy", &first, "--mode=reinstall"]);
    postgres.wait_for(COLUMNS, "drafts.value text").await;
}

#[tokio::test]
#[ignore = "tools"]
async fn view_survives_both_kinds_of_renames_and_their_rollback() {
    let project = Project::of_template("counter");
    let version = |name, fields| {
        let source = CARDS.replace("FIELDS", fields).replace("VALUES", "title");
        build(&project, name, &source.replace("COLLECTIONS", "").replace("DROPPED", ""))
    };
    let first = version("1", "title: t.string(), note: t.u8().optional(), due: t.u8().optional()");
    let second = version(
        "2",
        r#"title: t.string(), stars: t.u64().optional().alias("note"), day: t.u8().optional().storedAs("due")"#,
    );
    let postgres = Postgres::start().await;
    let cluster = start_node(&first).await;
    let mirror = Mirror::of(&cluster, &postgres);
    mirror.wait_for_log("loaded").await;
    postgres.sql("create view whole as select * from cards; create index on cards (note)");

    // No row has one of the renamed fields. The view keeps the type of their columns.
    quorate(&cluster, &["module", "deploy", &second]);
    postgres.wait_for(COLUMNS, "cards.due integer, cards.stars integer, cards.title text").await;
    quorate(&cluster, &["module", "rollback"]);
    quorate(&cluster, &["call", "put", "id=a", "title=first"]);
    postgres.wait_for("select key, title from whole", "a|first").await;
    assert_eq!(postgres.sql(COLUMNS), "cards.due integer, cards.note integer, cards.title text");
    assert_eq!(mirror.metric("failures_total").await, 0.0);
}

/// Version 2 stores cents instead of euros. Its migration is slow, and takes many steps.
const PRICES: &str = r#"import { command, defineModule, map, t } from "quorate";

const prices = map("prices", t.uint(), t.number());

export function slowly(price: number): number {
  for (let round = 0; round < 5000; round++) price = Math.abs(price);
  return price;
}

export default defineModule({
  MIGRATIONS
  commands: {
    fill: command({
      handler(cx) {
        for (let id = 0; id < 1000; id++) prices.set(cx, id, 1);
      },
    }),
  },
});
"#;
const MIGRATIONS: &str = "stateVersion: 2,
  migrateFrom: { 1: (cx) => prices.migrate(cx, t.number(), (euros) => slowly(100 * euros)) },
  migrateDownTo: { 1: (cx) => prices.migrate(cx, t.number(), (cents) => slowly(cents / 100)) },";

#[tokio::test]
#[ignore = "soak"]
async fn migration_in_steps_and_its_rollback_each_appear_at_once() {
    let project = Project::of_template("counter");
    let in_euros = build(&project, "1", &PRICES.replace("MIGRATIONS", ""));
    let in_cents = build(&project, "2", &PRICES.replace("MIGRATIONS", MIGRATIONS));
    let postgres = Postgres::start().await;
    let cluster = start_node(&in_euros).await;
    quorate(&cluster, &["call", "fill"]);
    let mirror = Mirror::of(&cluster, &postgres);
    mirror.wait_for_log("loaded").await;

    let deploy = ["deploy", &in_cents, "--max-pause", "5m"];
    for (change, sum) in [(&deploy[..], "100000"), (&["rollback"], "1000")] {
        let mut command = cluster.quorate_command(&["--yes", "--timeout", "5m", "module"]);
        command.args(change);
        let running = thread::spawn(move || succeed(&mut command));
        wait_until("the copy has the converted rows", async || {
            let found = postgres.sql("select sum(value) from prices");
            assert!(["1000", "100000"].contains(&found.as_str()), "{found}");
            found == sum
        })
        .await;
        running.join().unwrap();
    }
    assert_eq!(mirror.log().matches("loaded").count(), 3);
}

#[tokio::test]
#[ignore = "soak"]
async fn row_that_the_module_cannot_read_keeps_its_bytes() {
    let project = Project::of_template("counter");
    let numbers = PRICES.replace("MIGRATIONS", "");
    let strings = numbers.replace("t.number()", "t.string()").replace("id, 1)", "id, \"one\")");
    let postgres = Postgres::start().await;
    let cluster = start_node(&build(&project, "numbers", &numbers)).await;
    quorate(&cluster, &["call", "fill"]);
    let _mirror = Mirror::of(&cluster, &postgres);
    quorate(
        &cluster,
        &["module", "deploy", &build(&project, "strings", &strings), "--skip-data-check"],
    );

    let rows = "select value, _problem ~ '^unreadable', encode(_raw, 'escape'), count(*) from prices group by 1, 2, 3";
    postgres.wait_for(rows, "|t|1.0|1000").await;
    quorate(&cluster, &["call", "fill"]);
    postgres.wait_for(rows, "one|||1000").await;
}
