//! Tests the names and values that are hard for PostgreSQL, in each kind of collection.

use quorate_tests::succeed;

use super::{Mirror, Postgres, build, prebuilt, quorate, start_node};
use crate::typescript::project::Project;

const ODD: &str = r#"import { command, defineModule, item, map, sequence, set, t, table } from "quorate";

const LONG = "я".repeat(31);
const Odd = t.object({
  'a"; drop table x; --': t.string(),
  xmin: t.u64(),
  key: t.number(),
  _key: t.boolean(),
  [`${LONG}aa`]: t.u8(),
  [`${LONG}ab`]: t.i64(),
});
const odd = table('o"dd', t.string(), Odd).index("byFlag", t.boolean(), (row) => row._key);
const Typed = t.object({
  at: t.timestamp(),
  id: t.uuid(),
  data: t.bytes(),
  state: t.enum("open", "paid"),
  note: t.string().optional(),
  nested: t.json(),
});
const typed = map("typed", t.tuple(t.date(), t.timestamp(), t.uuid(), t.bytes()), Typed);
const tags = set("typed_pkey", t.string());
const position = item("_quorate_position", t.array(t.number()));
const ids = sequence("ids");

export default defineModule({
  commands: {
    fill: command({
      handler(cx) {
        const text = 'a"; drop table x; --';
        const row = { [text]: "'\\\n😀", xmin: 2n ** 64n - 1n, key: -0, _key: true, [`${LONG}aa`]: 1, [`${LONG}ab`]: -(2n ** 63n) };
        odd.set(cx, "plain", row as never);
        odd.set(cx, "a\0", { ...row, key: 5e-324 } as never);
        odd.set(cx, "a\ufffd", { ...row, [text]: "x\0y" } as never);
        const id = "00112233-4455-6677-8899-aabbccddeeff";
        const data = new Uint8Array([0, 255]);
        const value = { at: 1000, id, data, state: "paid" as const, note: undefined };
        typed.set(cx, ["2020-02-29", 0, id, data], { ...value, nested: { list: [1.5, null, "\\u0000"] } });
        typed.set(cx, ["2020-03-01", 0, id, data], { ...value, at: 8e15, nested: { "\0": 1 } });
        // The longest key, which cannot be compressed.
        tags.add(cx, Array.from({ length: 1000 }, () => String.fromCharCode(33 + 90 * Math.random())).join(""));
        position.set(cx, [1e300]);
        ids.next(cx);
      },
    }),
    remove: command({ handler: (cx) => void odd.delete(cx, "a\0") }),
  },
});
"#;

#[tokio::test]
#[ignore = "tools"]
async fn odd_names_and_values_arrive_exactly_or_with_their_bytes() {
    let project = Project::of_template("counter");
    let postgres = Postgres::start().await;
    let cluster = start_node(&build(&project, "odd", ODD)).await;
    let mirror = Mirror::of(&cluster, &postgres);
    mirror.wait_for_log("loaded").await;
    quorate(&cluster, &["call", "fill"]);
    postgres.wait_for("select value from ids", "1").await;

    let plain = postgres.sql(r#"select * from "o""dd" where key = 'plain'"#);
    let expected =
        "plain|'\\\n😀|18446744073709551615|-0|t|1|-9223372036854775808|\\x706c61696e0001|||1";
    assert_eq!(plain, expected);
    assert_eq!(
        postgres.sql(r#"select key, _key, key_, "a""; drop table x; --", _problem from "o""dd" where _raw is not null order by _key"#),
        "a\u{fffd}|\\x6100ff0001|5e-324|'\\\n😀|\"key\" is not exact\n\
         a\u{fffd}|\\x61efbfbd0001|-0|x\u{fffd}y|\"a\\\"; drop table x; --\" is not exact"
    );
    let key = "1970-01-01 00:00:00+00|00112233-4455-6677-8899-aabbccddeeff|\\x00ff";
    assert_eq!(
        postgres.sql("select key_1, key_2, key_3, key_4, at, id = key_3, data, state, note is null, nested from typed order by 1"),
        format!(
            "2020-02-29|{key}|1970-01-01 00:00:01+00|t|\\x00ff|paid|t|{{\"list\": [1.5, null, \"\\\\u0000\"]}}\n\
             2020-03-01|{key}|infinity|t|\\x00ff|paid|t|{{\"\u{fffd}\": 1}}"
        )
    );
    let raw =
        postgres.sql("select convert_from(_raw, 'UTF8') from typed where _problem is not null");
    assert!(
        raw.contains(r#""at":8000000000000000000"#) && raw.contains(r#"{"\u0000":1}"#),
        "{raw}"
    );
    assert_eq!(postgres.sql("select length(key) from typed_pkey"), "1000");
    assert_eq!(postgres.sql("select value = '[1e300]' from _quorate_position_"), "t");
    assert_eq!(postgres.sql("select count(*) from _undeclared"), "0");

    // Two keys look alike in the table, and only one is deleted.
    quorate(&cluster, &["call", "remove"]);
    postgres.wait_for(r#"select _key from "o""dd" where key <> 'plain'"#, "\\x61efbfbd0001").await;
    assert_eq!(mirror.metric("failures_total").await, 0.0);
}

#[tokio::test]
#[ignore = "tools"]
async fn jobs_of_a_module_in_rust_are_rows_without_their_bookkeeping() {
    let postgres = Postgres::start().await;
    let cluster = start_node(&prebuilt("work-queue")).await;
    let _mirror = Mirror::of(&cluster, &postgres);
    quorate(&cluster, &["call", r#"{"submit":{"capability":"resize=v1","payload":"cat"}}"#]);
    let query =
        r#"select key, capability, payload, state, "attempts-left", _problem is null from jobs"#;
    postgres.wait_for(query, "1|resize=v1|cat|waiting|10|t").await;
}

const PEOPLE: &str = r#"import { command, defineModule, map, t } from "quorate";

const fields = {
  name: t.string().nullable(),
  born: t.date().nullable(),
  seen: t.timestamp().nullable(),
  score: t.number().nullable(),
  active: t.boolean().nullable(),
  token: t.uuid().nullable(),
  photo: t.bytes().nullable(),
  tags: t.array(t.string()),
  extra: t.json(),
};
const people = map("people", t.i64(), t.object(fields));

export default defineModule({
  commands: { add: command({ args: { id: t.i64(), ...fields }, handler: (cx, { id, ...person }) => people.set(cx, id, person) }) },
});
"#;

/// A timestamp of TypeScript is a float of milliseconds, which holds the microseconds of these years.
const ORIGINAL: &str = r#"
create table public.original (id bigint, name text, born date, seen timestamptz, score float8, active boolean,
  token uuid, photo bytea, tags text[], extra jsonb);
insert into original
  select n * 9007199254740993, 'Имя ' || n, date '1957-03-09' + n, timestamptz '2020-01-01 00:00+05:30' + n * interval '1.000001 s',
    n / 7.0, n % 2 = 0, md5(n::text)::uuid, sha256(n::text::bytea), array[n::text], jsonb_build_object('n', n)
  from generate_series(1, 300) as n;
insert into original values
  (-9223372036854775808, '', '0001-01-01', null, 5e-324, null, null, '', '{}', '[1.5, "\\u0000", {"": null}]'),
  (-1, e'007, "quoted"\r\n\\N 😀 ', '9999-12-31', null, -1.7976931348623157e308, true, null, '\x00', '{"a,b","\"",NULLs,"NULL"}', '"text"'),
  (0, null, null, null, null, null, null, null, '{""}', null)"#;

#[tokio::test]
#[ignore = "tools"]
async fn table_returns_unchanged_through_csv_the_import_and_the_mirror() {
    let project = Project::of_template("counter");
    let postgres = Postgres::start().await;
    let cluster = start_node(&build(&project, "people", PEOPLE)).await;
    let _mirror = Mirror::of(&cluster, &postgres);
    postgres.sql(ORIGINAL);
    let file = project.path("people.csv").display().to_string();
    let import = |options: &[&str]| {
        let mut import =
            cluster.quorate_command(&["--timeout", "5m", "call", "add", "--lines", &file]);
        import.args(options).env("XDG_STATE_HOME", project.path("state"));
        import
    };
    let original = "select id, name, born, seen, score, active, token, photo, to_jsonb(tags), extra from original";
    let copy = "select key, name, born, seen, score, active, token, photo, tags, extra from people";
    let text_options = ["--backslashes", "escape", "--quotes", "text"];
    for (label, format, options) in [
        ("csv", "format csv", &[][..]),
        ("words", "format csv, delimiter ';', null 'NULL'", &["--null", "NULL"]),
        ("tabs", "format text", &text_options),
        ("commas", "format text, delimiter ','", &text_options),
    ] {
        // The last row shows when the mirror has this import.
        postgres.sql(&format!(
            "update original set name = '{label}' where id = 300 * 9007199254740993"
        ));
        postgres
            .sql(&format!("\\copy (table original order by id) to '{file}' (header, {format})"));
        if !options.is_empty() {
            let refused = import(&["--label", label]).output().unwrap();
            assert!(String::from_utf8_lossy(&refused.stderr).contains("check these options"));
        }
        succeed(import(options).args(["--label", label]));
        postgres.wait_for("select name from people order by key desc limit 1", label).await;

        assert_eq!(postgres.sql("select count(*) from people where _problem is null"), "303");
        let difference = format!("({original} except {copy}) union all ({copy} except {original})");
        assert_eq!(postgres.sql(&difference), "", "{label}");
    }
}
