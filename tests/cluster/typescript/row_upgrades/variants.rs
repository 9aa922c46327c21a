//! Twelve variants of one module, written in Rust and in TypeScript, for the model test in `model.rs`.
//!
//! The module has a table of rows with an amount, a tag, an owner, a list of days, and a text. A variant combines one
//! of four versions of the rows ([`Rows`]) with one of three states of the indexes ([`Indexes`]). [`Library`] runs the
//! variants of one language in the simulator.
//!
//! An index can keep *totals*: the number of its entries, and the sum of their amounts. It keeps them either for each
//! single value, such as one owner, or also for ranges of values, such as the days 3 to 9.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::{CompilerProcess, Config, Engine};
use quorate_guest::prelude::*;
use quorate_guest::{Totals, Upgrade};
use quorate_sim::{Builder, Checks, Failure, Sim, SimMachine};
use quorate_tests::quorate_binary;
use serde_json::Value;

use crate::typescript::project::Project;

/// The versions of the rows, named after the unit of their amounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    /// Version 1.
    Euros,
    /// Version 2 multiplies the amounts by 100.
    Cents,
    /// Version 3 multiplies the cents by 10, and adds a field. A mill is a thousandth of a euro.
    Mills,
    /// Version 3 without the upgrade from version 1, so it cannot read rows in euros.
    MillsOnly,
}

impl Rows {
    pub(super) const fn state_version(self) -> u32 {
        match self {
            Self::Euros => 1,
            Self::Cents => 2,
            Self::Mills | Self::MillsOnly => 3,
        }
    }

    /// Returns the amount that stands for one euro.
    pub(super) const fn per_euro(self) -> i64 {
        match self {
            Self::Euros => 1,
            Self::Cents => 100,
            Self::Mills | Self::MillsOnly => 1000,
        }
    }
}

/// The state of the indexes by tag, by day and by word.
///
/// The index by tag is unique. The other two have several entries for a row, and totals for ranges. Their sums are
/// always in mills, so an upgrade of the rows does not change them.
///
/// A fourth index, by owner, is always readable. Each state gives it a different kind of totals, so a deployment that
/// changes the state must rebuild it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Indexes {
    /// The three indexes do not exist. The index by owner has totals for single values.
    Absent,
    /// The indexes are filled in the background. Queries cannot read them yet, and tags may be duplicates. The index
    /// by owner has no totals.
    Staged,
    /// The indexes are complete, and duplicate tags are refused. The index by owner has totals for ranges.
    Readable,
}

/// The error code of the command `put-and-fail`.
pub(super) const FAILS_ON_PURPOSE: u32 = 1;

pub(super) const ROWS: [Rows; 4] = [Rows::Euros, Rows::Cents, Rows::Mills, Rows::MillsOnly];
const INDEXES: [Indexes; 3] = [Indexes::Absent, Indexes::Staged, Indexes::Readable];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Variant {
    pub(super) rows: Rows,
    pub(super) indexes: Indexes,
}

impl Variant {
    /// The variant with which each random sequence of actions begins.
    pub(super) const FIRST: Self = Self { rows: Rows::Euros, indexes: Indexes::Absent };
}

/// All stored keys and values of a module.
pub(super) type Data = BTreeMap<Vec<u8>, Vec<u8>>;

/// The objection to `Mills` after `MillsOnly`, which brings back an upgrade that the rows have passed.
const READDED_UPGRADE: &str = "unrun-migration-1";

/// A simulation that can run each variant, with the library of one language.
pub(super) trait Library {
    /// Begins with empty data and the first variant.
    fn start(&mut self);

    /// Activates a variant over the current data. Returns the reason if it is refused.
    fn deploy(&mut self, variant: Variant) -> Result<(), String>;

    fn machine(&mut self) -> &mut SimMachine;

    /// Runs a command, and returns its error code, or `None` if all went well. If the table refuses a row, `put` does
    /// not fail, but responds with the error code. That code is returned too.
    fn call(&mut self, command: &Value) -> Option<u32> {
        match self.machine().command_without_session(command.to_string().as_bytes()).unwrap() {
            Ok(response) => serde_json::from_slice::<u32>(&response).ok(),
            Err(failure) => refusal(Err(failure)),
        }
    }

    fn query(&mut self, query: &Value) -> Value {
        let answer = self.machine().query(None, query.to_string().as_bytes()).unwrap();
        serde_json::from_slice(&answer.unwrap()).unwrap()
    }

    /// Corrects a row as an operator. Returns the error code if the module refuses, as do the next three functions.
    fn set_as_operator(&mut self, key: u32, json: &str) -> Option<u32> {
        refusal(self.machine().as_operator().set("rows", &key, json))
    }

    /// `seen` is the stored value that the operator believes to replace.
    fn set_having_seen(&mut self, key: u32, json: &str, seen: Option<&[u8]>) -> Option<u32> {
        let seen = seen.map(<[u8]>::to_vec);
        refusal(self.machine().as_operator().having_seen(seen).set("rows", &key, json))
    }

    fn patch_as_operator(&mut self, key: u32, json: &str) -> Option<u32> {
        refusal(self.machine().as_operator().patch("rows", &key, json))
    }

    fn delete_as_operator(&mut self, key: u32) -> Option<u32> {
        refusal(self.machine().as_operator().delete("rows", &key))
    }

    /// Lets simulated time pass, so that timers run the background work.
    fn advance(&mut self, milliseconds: u64) {
        self.machine().advance(Duration::from_millis(milliseconds)).unwrap();
        assert_eq!(self.machine().failed_hooks(), []);
    }

    fn data(&mut self) -> Data {
        self.machine().data()
    }
}

/// Returns the error code of a failure. Panics at a trap.
fn refusal(result: Result<(), Failure>) -> Option<u32> {
    result.err().map(|failure| failure.code().unwrap_or_else(|| panic!("{failure}")))
}

/// A row of versions 1 and 2.
#[derive(Serialize, Deserialize)]
struct Row {
    amount: i64,
    tag: u8,
    owner: u8,
    days: Vec<u32>,
    text: String,
}

/// A row of version 3.
#[derive(Serialize, Deserialize)]
struct LaterRow {
    amount: i64,
    tag: u8,
    owner: u8,
    days: Vec<u32>,
    text: String,
    /// The field that version 3 adds. It is always 1.
    room: u8,
}

impl From<Row> for LaterRow {
    fn from(Row { amount, tag, owner, days, text }: Row) -> Self {
        Self { amount, tag, owner, days, text, room: 1 }
    }
}

const ROWS_TO_CENTS: Upgrade<Row, Row> =
    Upgrade::new(2, |row: Row| Row { amount: 100 * row.amount, ..row })
        .back(|row| Row { amount: row.amount / 100, ..row });
const ROWS_TO_MILLS: Upgrade<Row, LaterRow> =
    Upgrade::new(3, |row: Row| LaterRow { amount: 10 * row.amount, ..row.into() }).back(
        |LaterRow { amount, tag, owner, days, text, .. }| Row {
            amount: amount / 10,
            tag,
            owner,
            days,
            text,
        },
    );

/// Converts bounds such as `{"gt":3,"lte":9}` to a range.
fn range(bounds: BTreeMap<String, u32>) -> impl RangeBounds<u32> {
    let bound = |included: &str, excluded: &str| match (bounds.get(included), bounds.get(excluded))
    {
        (Some(day), _) => Bound::Included(*day),
        (_, Some(day)) => Bound::Excluded(*day),
        _ => Bound::Unbounded,
    };
    (bound("gte", "gt"), bound("lte", "lt"))
}

/// Formats totals as text, because a sum may be too large for a number in JSON.
fn show(totals: Totals) -> String {
    format!("count {}, sum {}", totals.count(), totals.sum())
}

/// Declares one variant in Rust, as `$name::Module`.
///
/// `$row` is the type of its rows, and `$upgrades` are the method calls that declare the upgrades of the table. The
/// query `view` reads the keys 0 to 7, which are all that the model uses. It then lists the same rows again by a scan
/// of the table, by owner, and by tag if that index is readable. So its answer has each row several times.
macro_rules! variant {
    ($name:ident, $rows:ident, $indexes:ident, $state_version:literal, $row:ty, $($upgrades:tt)*) => {
        mod $name {
            use super::*;

            fn amount_of(row: &$row) -> i128 {
                row.amount.into()
            }

            fn mills_of(row: &$row) -> i128 {
                amount_of(row) * 1000 / i128::from(Rows::$rows.per_euro())
            }

            const STATE: Indexes = Indexes::$indexes;
            const PLAIN_BY_OWNER: Index<u8, u32, $row> = Index::new("rows-by-owner", |row| Some(row.owner));
            const BY_OWNER: Index<u8, u32, $row> = match STATE {
                Indexes::Absent => PLAIN_BY_OWNER.with_sum(amount_of),
                Indexes::Staged => PLAIN_BY_OWNER,
                Indexes::Readable => PLAIN_BY_OWNER.with_sum(amount_of).with_ranges(),
            };
            const BY_TAG: Index<u8, u32, $row> = Index::unique("rows-by-tag", |row| Some(row.tag));
            const BY_DAY: Index<u32, u32, $row> =
                Index::each("rows-by-day", |row: &$row| row.days.clone()).with_sum(mills_of).with_ranges();
            const BY_WORD: Index<String, u32, $row> =
                Index::searchable("rows-by-word", |row: &$row| Some(row.text.clone())).with_sum(mills_of).with_ranges();
            const STAGED_BY_TAG: Index<u8, u32, $row> = BY_TAG.staged();
            const STAGED_BY_DAY: Index<u32, u32, $row> = BY_DAY.staged();
            const STAGED_BY_WORD: Index<String, u32, $row> = BY_WORD.staged();
            const WITH_INDEXES: Table<u32, $row> = match STATE {
                Indexes::Absent => Table::new("rows", &[&BY_OWNER]),
                Indexes::Staged => Table::new("rows", &[&BY_OWNER, &STAGED_BY_TAG, &STAGED_BY_DAY, &STAGED_BY_WORD]),
                Indexes::Readable => Table::new("rows", &[&BY_OWNER, &BY_TAG, &BY_DAY, &BY_WORD]),
            };
            // With one row in each step, even this small table has background work left between two actions.
            const TABLE: Table<u32, $row> = WITH_INDEXES.rows_per_step(1)$($upgrades)*;

            /// Sets a row, and returns the error code if the table refuses it. `put` then still succeeds, so its writes
            /// are not rolled back. This tests that a refused write leaves nothing behind.
            fn try_insert(cx: &mut Context<Module>, key: u32, row: Row) -> Option<u32> {
                TABLE.insert(cx, &key, &<$row>::from(row)).err().map(|error| error.code())
            }

            pub(super) struct Module;

            #[module(name = "counter", state_version = $state_version, collections(TABLE))]
            impl Module {
                #[command]
                fn put(
                    cx: &mut Context<Self>, key: u32, amount: i64, tag: u8, owner: u8, days: Vec<u32>, text: String,
                ) -> Result<Option<u32>> {
                    Ok(try_insert(cx, key, Row { amount, tag, owner, days, text }))
                }

                #[command]
                fn put_and_fail(
                    cx: &mut Context<Self>, key: u32, amount: i64, tag: u8, owner: u8, days: Vec<u32>, text: String,
                ) -> Result<()> {
                    try_insert(cx, key, Row { amount, tag, owner, days, text });
                    Err(Error::new(FAILS_ON_PURPOSE, "on purpose"))
                }

                #[command]
                fn remove(cx: &mut Context<Self>, key: u32) -> Result<()> {
                    TABLE.remove(cx, &key)
                }

                #[query]
                fn view(cx: &ReadContext) -> Result<Vec<(u32, i64, u8, u8)>> {
                    let mut rows: Vec<Result<(u32, $row)>> = Vec::new();
                    for key in 0..8_u32 {
                        if let Some(read) = TABLE.get(cx, &key).transpose() {
                            rows.push(read.map(|row| (key, row)));
                        }
                    }
                    rows.extend(TABLE.iter(cx));
                    rows.extend(TABLE.range_by(cx, &BY_OWNER, ..));
                    if STATE == Indexes::Readable {
                        rows.extend(TABLE.range_by(cx, &BY_TAG, ..));
                    }
                    rows.into_iter().map(|row| row.map(|(key, row)| (key, row.amount, row.tag, row.owner))).collect()
                }

                #[query]
                fn totals_of_owner(cx: &ReadContext, owner: u8) -> Result<String> {
                    BY_OWNER.totals(cx, &owner).map(show)
                }

                #[query]
                fn totals_of_day(cx: &ReadContext, day: u32) -> Result<String> {
                    BY_DAY.totals(cx, &day).map(show)
                }

                #[query]
                fn totals_of_days(cx: &ReadContext, bounds: BTreeMap<String, u32>) -> Result<String> {
                    BY_DAY.totals_in(cx, range(bounds)).map(show)
                }

                #[query]
                fn keys_of_days(cx: &ReadContext, bounds: BTreeMap<String, u32>) -> Result<Vec<u32>> {
                    TABLE.range_by(cx, &BY_DAY, range(bounds)).map(|row| row.map(|(key, _)| key)).collect()
                }

                #[query]
                fn totals_of_prefix(cx: &ReadContext, prefix: String) -> Result<String> {
                    BY_WORD.totals_starting_with(cx, &prefix).map(show)
                }

                #[query]
                fn search(
                    cx: &ReadContext, prefix: String, after: Option<String>, limit: u32, descending: bool,
                ) -> Result<Page<u32>> {
                    let rows = TABLE.search(cx, &BY_WORD, &prefix);
                    let rows = if descending { rows.descending() } else { rows };
                    Ok(rows.page(after.as_deref(), limit)?.map(|(key, _)| key))
                }

                #[query]
                fn search_words(cx: &ReadContext, text: String, after: Option<String>, limit: u32) -> Result<Page<u32>> {
                    Ok(TABLE.search_words(cx, &BY_WORD, &text).page(after.as_deref(), limit)?.map(|(key, _)| key))
                }

                #[query]
                fn groups_of_days(
                    cx: &ReadContext, bounds: BTreeMap<String, u32>, after: Option<String>, limit: u32, descending: bool,
                ) -> Result<Page<(u32, String)>> {
                    let groups = BY_DAY.groups(cx, range(bounds));
                    let groups = if descending { groups.descending() } else { groups };
                    Ok(groups.page(after.as_deref(), limit)?.map(|(day, totals)| (day, show(totals))))
                }
            }
        }
    };
}

/// Declares the three variants for one version of the rows, one for each state of the [`Indexes`].
macro_rules! variants {
    ($rows:ident, [$absent:ident $staged:ident $readable:ident], $state_version:literal, $row:ty, $($upgrades:tt)*) => {
        variant!($absent, $rows, Absent, $state_version, $row, $($upgrades)*);
        variant!($staged, $rows, Staged, $state_version, $row, $($upgrades)*);
        variant!($readable, $rows, Readable, $state_version, $row, $($upgrades)*);
    };
}

variants!(Euros, [euros euros_staged euros_readable], 1, Row,);
variants!(Cents, [cents cents_staged cents_readable], 2, Row, .upgrades(&[&ROWS_TO_CENTS]));
variants!(Mills, [mills mills_staged mills_readable], 3, LaterRow, .upgrades(&[&ROWS_TO_CENTS, &ROWS_TO_MILLS]));
// `.version(2)` declares that no row is older than version 2. It takes the place of the upgrade to that version.
variants!(
    MillsOnly, [mills_only mills_only_staged mills_only_readable], 3, LaterRow, .version(2).upgrades(&[&ROWS_TO_MILLS])
);

/// A `Sim<M>` of any variant in Rust. Each variant is another type `M`, which this trait hides.
trait AnySim {
    /// Returns the simulation that continues, and the reason if the deployment was refused.
    fn deploy(self: Box<Self>, variant: Variant) -> (Box<dyn AnySim>, Result<(), String>);

    fn machine(&mut self) -> &mut SimMachine;
}

impl<M: 'static> AnySim for Sim<M> {
    fn deploy(
        self: Box<Self>,
        Variant { rows, indexes }: Variant,
    ) -> (Box<dyn AnySim>, Result<(), String>) {
        // Turns the value of the variant into the type of its module.
        macro_rules! choose {
            ($($rows:ident: $absent:ident $staged:ident $readable:ident,)*) => {
                match (rows, indexes) {
                    $(
                        (Rows::$rows, Indexes::Absent) => upgrade::<M, $absent::Module>(*self),
                        (Rows::$rows, Indexes::Staged) => upgrade::<M, $staged::Module>(*self),
                        (Rows::$rows, Indexes::Readable) => upgrade::<M, $readable::Module>(*self),
                    )*
                }
            };
        }
        choose! {
            Euros: euros euros_staged euros_readable,
            Cents: cents cents_staged cents_readable,
            Mills: mills mills_staged mills_readable,
            MillsOnly: mills_only mills_only_staged mills_only_readable,
        }
    }

    fn machine(&mut self) -> &mut SimMachine {
        Sim::machine(self)
    }
}

/// Deploys the module `N`. Returns the simulation, which still runs `M` if the deployment was refused.
fn upgrade<M: 'static, N: quorate_guest::native::ExportedModule>(
    sim: Sim<M>,
) -> (Box<dyn AnySim>, Result<(), String>) {
    match sim.upgrade_to::<N>(b"") {
        Ok(sim) => (Box::new(sim), Ok(())),
        Err(failed) => (Box::new(failed.sim), Err(failed.why.to_string())),
    }
}

/// The variants in Rust, which run natively. Empty before [`Library::start`].
#[derive(Default)]
pub(super) struct InRust(Option<Box<dyn AnySim>>);

impl Library for InRust {
    fn start(&mut self) {
        self.0 = Some(Box::new(Sim::native::<euros::Module>()));
        self.machine().accept_change(READDED_UPGRADE);
    }

    fn deploy(&mut self, variant: Variant) -> Result<(), String> {
        let (sim, result) = self.0.take().unwrap().deploy(variant);
        self.0 = Some(sim);
        result
    }

    fn machine(&mut self) -> &mut SimMachine {
        self.0.as_mut().unwrap().machine()
    }
}

/// The source of all variants in TypeScript. [`source`] replaces the placeholders in capitals.
const SOURCE: &str = r#"
import { type Context, command, defineModule, type Infer, query, Refusal, searchable, t, table } from "quorate";

const fields = { amount: t.i64(), tag: t.u8(), owner: t.u8(), days: t.array(t.u32()), text: t.string() };
const Row = t.object(fields);
export const LaterRow = t.object({ ...fields, room: t.u8() });
type Fields = Infer<typeof Row>;
export const amountOf = (row: Fields) => row.amount;
export const totals = { sum: (row: Fields) => (row.amount * 1000n) / PER_EUROn, ranges: true } as const;
export const show = (count: number, sum: bigint) => `count ${count}, sum ${sum}`;
const rows = table("rows", t.u32(), ROW_TYPE)
  .index("byOwner", t.u8(), (row) => row.owner, OWNER_OPTIONS)OTHER_INDEXES
  .rowsPerStep(1)VERSIONS;

function trySet(cx: Context, { key, ...row }: Fields & { key: number }): number | null {
  try {
    rows.set(cx, key, { ...row, ROOM });
    return null;
  } catch (error) {
    if (error instanceof Refusal) return error.code;
    throw error;
  }
}

export default defineModule({
  stateVersion: STATE_VERSION,
  commands: {
    put: command({ args: { key: t.u32(), ...fields }, returns: t.u32().nullable(), handler: trySet }),
    putAndFail: command({
      args: { key: t.u32(), ...fields },
      handler(cx, args) {
        trySet(cx, args);
        throw new Refusal(FAILS_ON_PURPOSE, "on purpose");
      },
    }),
    remove: command({ args: { key: t.u32() }, handler: (cx, { key }) => rows.delete(cx, key) }),
  },
  queries: {
    view: query({
      returns: t.array(t.tuple(t.u32(), t.i64(), t.u8(), t.u8())),
      handler(cx) {
        const byKey = [0, 1, 2, 3, 4, 5, 6, 7].map((key) => [key, rows.get(cx, key)] as const);
        const all = [...byKey, ...rows.entries(cx), ...rows.byOwner.entries(cx), BY_TAG];
        return all.flatMap(([key, row]): [number, bigint, number, number][] =>
          row ? [[key, row.amount, row.tag, row.owner]] : [],
        );
      },
    }),
    OWNER_QUERY
    OTHER_QUERIES
  },
});
"#;
const OTHER_INDEXES: &str = r#"
  .index("byTag", t.u8(), (row) => row.tag, { unique: true, staged: IS_STAGED })
  .indexEach("byDay", t.u32(), (row) => row.days, { totals, staged: IS_STAGED })
  .indexEach("byWord", t.string(), searchable((row) => row.text), { totals, staged: IS_STAGED })"#;
const OWNER_QUERY: &str = r"totalsOfOwner: query({
      args: { owner: t.u8() },
      returns: t.string(),
      handler: (cx, { owner: eq }) => show(rows.byOwner.count(cx, { eq }), rows.byOwner.bigSum(cx, { eq })),
    }),";
const OTHER_QUERIES: &str = r"totalsOfDay: query({
      args: { day: t.u32() },
      returns: t.string(),
      handler: (cx, { day: eq }) => show(rows.byDay.count(cx, { eq }), rows.byDay.bigSum(cx, { eq })),
    }),
    totalsOfDays: query({
      args: { bounds: t.record(t.u32()) },
      returns: t.string(),
      handler: (cx, { bounds }) => show(rows.byDay.count(cx, bounds), rows.byDay.bigSum(cx, bounds)),
    }),
    keysOfDays: query({
      args: { bounds: t.record(t.u32()) },
      returns: t.array(t.u32()),
      handler: (cx, { bounds }) => rows.byDay.keys(cx, bounds).toArray(),
    }),
    totalsOfPrefix: query({
      args: { prefix: t.string() },
      returns: t.string(),
      handler: (cx, { prefix }) => show(rows.byWord.count(cx, { prefix }), rows.byWord.bigSum(cx, { prefix })),
    }),
    search: query({
      args: { prefix: t.string(), after: t.string().nullable(), limit: t.u32(), descending: t.boolean() },
      returns: t.page(t.u32()),
      handler(cx, { prefix, after, limit, descending }) {
        const found = rows.byWord.entries(cx, { prefix });
        return (descending ? found.descending() : found).map(([key]) => key).page(after, limit);
      },
    }),
    searchWords: query({
      args: { text: t.string(), after: t.string().nullable(), limit: t.u32() },
      returns: t.page(t.u32()),
      handler: (cx, { text, after, limit }) => rows.byWord.search(cx, text).map(([key]) => key).page(after, limit),
    }),
    groupsOfDays: query({
      args: { bounds: t.record(t.u32()), after: t.string().nullable(), limit: t.u32(), descending: t.boolean() },
      returns: t.page(t.tuple(t.u32(), t.string())),
      handler(cx, { bounds, after, limit, descending }) {
        const groups = rows.byDay.bigGroups(cx, bounds);
        return (descending ? groups.descending() : groups)
          .map(({ field, count, sum }): [number, string] => [field, show(count, sum)])
          .page(after, limit);
      },
    }),";
const TO_CENTS: &str = ".upgrade(2, Row, (row) => ({ ...row, amount: 100n * row.amount }), \
                        { back: (row) => ({ ...row, amount: row.amount / 100n }) })";
const TO_MILLS: &str = ".upgrade(3, Row, (row) => ({ ...row, amount: 10n * row.amount, room: 1 }), \
                        { back: ({ room, ...row }) => ({ ...row, amount: row.amount / 10n }) })";

/// Returns the source of a variant in TypeScript.
fn source(Variant { rows, indexes }: Variant) -> String {
    let versions = match rows {
        Rows::Euros => String::new(),
        Rows::Cents => TO_CENTS.to_owned(),
        Rows::Mills => format!("{TO_CENTS}{TO_MILLS}"),
        Rows::MillsOnly => format!(".version(2){TO_MILLS}"),
    };
    let owner_options = match indexes {
        Indexes::Absent => "{ totals: { sum: amountOf } }",
        Indexes::Staged => "{}",
        Indexes::Readable => "{ totals: { sum: amountOf, ranges: true } }",
    };
    let has_room = rows.state_version() == 3;
    let is_staged = indexes == Indexes::Staged;
    let is_readable = indexes == Indexes::Readable;
    SOURCE
        .replace("ROW_TYPE", if has_room { "LaterRow" } else { "Row" })
        .replace("ROOM", if has_room { "room: 1" } else { "" })
        .replace("PER_EURO", &rows.per_euro().to_string())
        .replace("OWNER_OPTIONS", owner_options)
        .replace("OTHER_INDEXES", if indexes == Indexes::Absent { "" } else { OTHER_INDEXES })
        .replace("IS_STAGED", &is_staged.to_string())
        .replace("BY_TAG", if is_readable { "...rows.byTag.entries(cx)" } else { "" })
        .replace("OWNER_QUERY", if is_staged { "" } else { OWNER_QUERY })
        .replace("OTHER_QUERIES", if is_readable { OTHER_QUERIES } else { "" })
        .replace("VERSIONS", &versions)
        .replace("STATE_VERSION", &rows.state_version().to_string())
        .replace("FAILS_ON_PURPOSE", &FAILS_ON_PURPOSE.to_string())
}

/// The variants in TypeScript, which run in the engine.
pub(super) struct InTypeScript {
    /// Has the code of all variants. A deployment passes only the short [`name`] of one, in place of its code.
    builder: Builder,
    machine: Option<SimMachine>,
}

/// Returns the short name that stands in for the code of a variant in the simulator.
fn name(variant: Variant) -> Vec<u8> {
    format!("{variant:?}").into_bytes()
}

impl InTypeScript {
    /// Builds all twelve variants.
    pub(super) fn build() -> Self {
        // Each module contains QuickJS, which takes long to compile. This compiler does that once for all variants.
        let quorate = quorate_binary();
        let compiler = CompilerProcess::new(quorate, &["compile", "--reuse"]);
        let config = Config { modules_max: ROWS.len() * INDEXES.len(), queries_max: 1 };
        let engine = Engine::new(config).unwrap().with_compiler(compiler);
        // Skip the second run of each operation. The comparison with the Rust library already shows determinism.
        let checks = Checks { twice: false, ..Checks::default() };
        let mut builder = Sim::builder().engine(Arc::new(engine)).checks(checks);

        let project = Project::counter();
        for rows in ROWS {
            for variant in INDEXES.map(|indexes| Variant { rows, indexes }) {
                project.set_module(&source(variant));
                let code = std::fs::read(project.build()).unwrap();
                builder = builder.stand_in(&name(variant), &code);
            }
        }
        Self { builder, machine: None }
    }
}

impl Library for InTypeScript {
    fn start(&mut self) {
        let first = name(Variant::FIRST);
        self.machine = Some(self.builder.clone().code(&first).unwrap().into_machine());
        self.machine().accept_change(READDED_UPGRADE);
    }

    fn deploy(&mut self, variant: Variant) -> Result<(), String> {
        self.machine().upgrade(&name(variant), b"").map_err(|error| error.to_string())
    }

    fn machine(&mut self) -> &mut SimMachine {
        self.machine.as_mut().unwrap()
    }
}
