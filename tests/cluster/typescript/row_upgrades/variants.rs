//! Twelve variants of one module, written in Rust and in TypeScript, for the model test in `model.rs`.
//!
//! The module has a table of rows with an amount, a tag and an owner. A variant combines one of four versions of
//! the rows ([`Rows`]) with one of three states of the index by tag ([`TagIndex`]). [`Library`] runs the variants
//! of one language in the simulator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::{CompilerProcess, Config, Engine};
use quorate_guest::Upgrade;
use quorate_guest::prelude::*;
use quorate_sim::{Builder, Checks, Sim, SimMachine};
use quorate_tests::{Profile, quorate_binary};
use serde_json::Value;

use crate::typescript::project::Project;

/// The versions of the rows, named after the unit of their amounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    /// Version 1.
    Euros,
    /// Version 2 multiplies the amounts by 100.
    Cents,
    /// Version 3 multiplies them by 10, and adds a field.
    Mills,
    /// Version 3 without the upgrade from version 1, so it cannot read rows in euros.
    MillsOnly,
}

/// The unique index of the field `tag`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TagIndex {
    Absent,
    /// The index is filled in the background. Queries cannot read it yet, and it tolerates duplicates.
    Staged,
    /// The index is complete, and refuses duplicates.
    Readable,
}

pub(super) const ROWS: [Rows; 4] = [Rows::Euros, Rows::Cents, Rows::Mills, Rows::MillsOnly];
pub(super) const TAG_INDEXES: [TagIndex; 3] =
    [TagIndex::Absent, TagIndex::Staged, TagIndex::Readable];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Variant {
    pub(super) rows: Rows,
    pub(super) tag_index: TagIndex,
}

impl Variant {
    /// The variant with which each history begins.
    pub(super) const FIRST: Self = Self { rows: Rows::Euros, tag_index: TagIndex::Absent };
}

/// All stored keys and values of a module.
pub(super) type Data = BTreeMap<Vec<u8>, Vec<u8>>;

/// A simulation that can run each variant, with the library of one language.
pub(super) trait Library {
    /// Begins with empty data and the first variant.
    fn start(&mut self);

    /// Activates a variant over the current data. Returns the reason if it is refused.
    fn deploy(&mut self, variant: Variant) -> Result<(), String>;

    fn machine(&mut self) -> &mut SimMachine;

    /// Runs a command. Returns the error code if the module refuses it.
    fn call(&mut self, command: &Value) -> Option<u32> {
        let result =
            self.machine().command_without_session(command.to_string().as_bytes()).unwrap();
        result.err().map(|failure| failure.code().unwrap())
    }

    /// Returns the rows as read by key, by a scan, and through each readable index.
    fn view(&mut self) -> Value {
        serde_json::from_slice(&self.machine().query(None, br#""view""#).unwrap().unwrap()).unwrap()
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

/// A row of versions 1 and 2.
#[derive(Serialize, Deserialize)]
struct Row {
    amount: u64,
    tag: u8,
    owner: u8,
}

/// A row of version 3.
#[derive(Serialize, Deserialize)]
struct LaterRow {
    amount: u64,
    tag: u8,
    owner: u8,
    /// The field that version 3 adds. It is always 1.
    room: u8,
}

impl From<Row> for LaterRow {
    fn from(Row { amount, tag, owner }: Row) -> Self {
        Self { amount, tag, owner, room: 1 }
    }
}

const ROWS_TO_CENTS: Upgrade<Row, Row> =
    Upgrade::new(2, |row: Row| Row { amount: 100 * row.amount, ..row })
        .back(|row| Row { amount: row.amount / 100, ..row });
const ROWS_TO_MILLS: Upgrade<Row, LaterRow> =
    Upgrade::new(3, |row: Row| LaterRow { amount: 10 * row.amount, ..row.into() })
        .back(|LaterRow { amount, tag, owner, .. }| Row { amount: amount / 10, tag, owner });

/// Declares one variant in Rust, as `$name::Module`.
///
/// `$row` is the type of its rows, and `$index` is `STAGED`, `READABLE` or nothing. `$upgrades` are the method calls
/// that declare the upgrades of the table. The query `view` reads the keys 0 to 7, which are all that the model uses.
macro_rules! variant {
    ($name:ident, $state_version:literal, $row:ty, [$($index:ident)?], $($upgrades:tt)*) => {
        #[allow(dead_code, reason = "a variant has at most one index of the tag")]
        mod $name {
            use super::*;

            const BY_OWNER: Index<u8, u32, $row> = Index::new("rows-by-owner", |row| Some(row.owner));
            const READABLE: Index<u8, u32, $row> = Index::unique("rows-by-tag", |row| Some(row.tag));
            const STAGED: Index<u8, u32, $row> = READABLE.staged();
            const TABLE: Table<u32, $row> =
                Table::new("rows", &[&BY_OWNER $(, &$index)?]).rows_per_step(1)$($upgrades)*;

            pub(super) struct Module;

            #[module(name = "counter", state_version = $state_version, collections(TABLE))]
            impl Module {
                #[command]
                fn put(cx: &mut Context<Self>, key: u32, amount: u64, tag: u8, owner: u8) -> Result<()> {
                    TABLE.insert(cx, &key, &<$row>::from(Row { amount, tag, owner }))
                }

                #[command]
                fn remove(cx: &mut Context<Self>, key: u32) -> Result<()> {
                    TABLE.remove(cx, &key)
                }

                #[query]
                fn view(cx: &ReadContext) -> Result<Vec<(u32, u64, u8, u8)>> {
                    let get = |key| TABLE.get(cx, &key).transpose().map(|row| Ok((key, row?)));
                    let mut rows: Vec<_> = (0..8).filter_map(get).collect();
                    rows.extend(TABLE.iter(cx));
                    rows.extend(TABLE.range_by(cx, &BY_OWNER, ..));
                    if stringify!($($index)?) == "READABLE" {
                        rows.extend(TABLE.range_by(cx, &READABLE, ..));
                    }
                    rows.into_iter().map(|row| row.map(|(key, row)| (key, row.amount, row.tag, row.owner))).collect()
                }
            }
        }
    };
}

/// Declares the three variants for one version of the rows, one for each [`TagIndex`].
macro_rules! variants {
    ([$absent:ident $staged:ident $readable:ident], $state_version:literal, $row:ty, $($upgrades:tt)*) => {
        variant!($absent, $state_version, $row, [], $($upgrades)*);
        variant!($staged, $state_version, $row, [STAGED], $($upgrades)*);
        variant!($readable, $state_version, $row, [READABLE], $($upgrades)*);
    };
}

variants!([euros euros_staged euros_readable], 1, Row,);
variants!([cents cents_staged cents_readable], 2, Row, .upgrades(&[&ROWS_TO_CENTS]));
variants!([mills mills_staged mills_readable], 3, LaterRow, .upgrades(&[&ROWS_TO_CENTS, &ROWS_TO_MILLS]));
variants!([mills_only mills_only_staged mills_only_readable], 3, LaterRow, .version(2).upgrades(&[&ROWS_TO_MILLS]));

/// A `Sim<M>` of any variant in Rust. Each variant is another type `M`, which this trait hides.
trait AnySim {
    /// Returns the simulation that continues, and the reason if the deployment was refused.
    fn deploy(self: Box<Self>, variant: Variant) -> (Box<dyn AnySim>, Result<(), String>);

    fn machine(&mut self) -> &mut SimMachine;
}

impl<M: 'static> AnySim for Sim<M> {
    fn deploy(
        self: Box<Self>,
        Variant { rows, tag_index: index }: Variant,
    ) -> (Box<dyn AnySim>, Result<(), String>) {
        // Turns the value of the variant into the type of its module.
        macro_rules! choose {
            ($($rows:ident: $absent:ident $staged:ident $readable:ident,)*) => {
                match (rows, index) {
                    $(
                        (Rows::$rows, TagIndex::Absent) => upgrade::<M, $absent::Module>(*self),
                        (Rows::$rows, TagIndex::Staged) => upgrade::<M, $staged::Module>(*self),
                        (Rows::$rows, TagIndex::Readable) => upgrade::<M, $readable::Module>(*self),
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
const SOURCE: &str = r#"import { command, defineModule, query, t, table } from "quorate";

const fields = { amount: t.uint(), tag: t.u8(), owner: t.u8() };
const Row = t.object(fields);
export const LaterRow = t.object({ ...fields, room: t.u8() });
const rows = table("rows", t.u32(), ROW_TYPE).index("byOwner", t.u8(), (row) => row.owner)TAG_INDEX.rowsPerStep(1)VERSIONS;

export default defineModule({
  stateVersion: STATE_VERSION,
  commands: {
    put: command({ args: { key: t.u32(), ...fields }, handler: (cx, { key, ...row }) => rows.set(cx, key, { ...row, ROOM }) }),
    remove: command({ args: { key: t.u32() }, handler: (cx, { key }) => rows.delete(cx, key) }),
  },
  queries: {
    view: query({
      returns: t.json(),
      handler(cx) {
        const byKey = [0, 1, 2, 3, 4, 5, 6, 7].map((key) => [key, rows.get(cx, key)] as const);
        const all = [...byKey, ...rows.entries(cx), ...rows.byOwner.entries(cx), BY_TAG];
        return all.flatMap(([key, row]) => (row ? [[key, row.amount, row.tag, row.owner]] : []));
      },
    }),
  },
});
"#;
const TO_CENTS: &str = ".upgrade(2, Row, (row) => ({ ...row, amount: 100 * row.amount }), \
                        { back: (row) => ({ ...row, amount: row.amount / 100 }) })";
const TO_MILLS: &str = ".upgrade(3, Row, (row) => ({ ...row, amount: 10 * row.amount, room: 1 }), \
                        { back: ({ room, ...row }) => ({ ...row, amount: row.amount / 10 }) })";

/// Returns the source of a variant in TypeScript.
fn source(Variant { rows, tag_index: index }: Variant) -> String {
    let (state_version, versions) = match rows {
        Rows::Euros => (1, String::new()),
        Rows::Cents => (2, TO_CENTS.to_owned()),
        Rows::Mills => (3, format!("{TO_CENTS}{TO_MILLS}")),
        Rows::MillsOnly => (3, format!(".version(2){TO_MILLS}")),
    };
    let options = format!("{{ unique: true, staged: {} }}", index == TagIndex::Staged);
    let tag_index = format!(r#".index("byTag", t.u8(), (row) => row.tag, {options})"#);
    let by_tag = if index == TagIndex::Readable { "...rows.byTag.entries(cx)" } else { "" };
    SOURCE
        .replace("ROW_TYPE", if state_version == 3 { "LaterRow" } else { "Row" })
        .replace("ROOM", if state_version == 3 { "room: 1" } else { "" })
        .replace("TAG_INDEX", if index == TagIndex::Absent { "" } else { &tag_index })
        .replace("BY_TAG", by_tag)
        .replace("VERSIONS", &versions)
        .replace("STATE_VERSION", &state_version.to_string())
}

/// The variants in TypeScript, which run in the engine.
pub(super) struct InTypeScript {
    /// Knows the code of each variant by its [`name`].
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
        let quorate = quorate_binary(Profile::current()).unwrap();
        let compiler = CompilerProcess::new(quorate, &["compile", "--reuse"]).patching();
        let config = Config { modules_max: ROWS.len() * TAG_INDEXES.len(), queries_max: 1 };
        let engine = Engine::new(config).unwrap().with_compiler(compiler);
        // The comparison with the other library shows that the results are deterministic.
        let checks = Checks { twice: false, ..Checks::default() };
        let mut builder = Sim::builder().engine(Arc::new(engine)).checks(checks);

        let project = Project::counter();
        for rows in ROWS {
            for variant in TAG_INDEXES.map(|tag_index| Variant { rows, tag_index }) {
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
    }

    fn deploy(&mut self, variant: Variant) -> Result<(), String> {
        self.machine().upgrade(&name(variant), b"").map_err(|error| error.to_string())
    }

    fn machine(&mut self) -> &mut SimMachine {
        self.machine.as_mut().unwrap()
    }
}
