//! Builds the versions of the module that `upgrade` deploys, in Rust and in TypeScript.
//!
//! The module has one table of people, with an index by name. Each language has one source with placeholders in
//! capitals, such as `ROOM_FIELD`. [`Dialect::source`] fills them for each [`Version`].

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use quorate_tests::succeed;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Language {
    Rust,
    Typescript,
}

/// The versions in the order of their deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    First,
    /// A row upgrade adds the field `room`.
    NewField,
    /// Adds a unique index by phone number, which is filled in the background.
    StagedIndex,
    /// The index is complete, and queries may use it.
    ReadableIndex,
    /// A migration rewrites each row. The index by phone number is dropped.
    Migration,
}

const TYPESCRIPT: &str = r#"import { command, defineModule, t, table } from "quorate";

const fields = { name: t.string(), phone: t.string() };
export const Old = t.object(fields);
const Row = t.object({ ...fields, ROOM_FIELD });
const rows = table("rows", t.uint(), Row).index("byName", t.string(), (row) => row.name)ROW_VERSION PHONE_INDEX;
const digits = () => Math.floor(Math.random() * 2 ** 53);

export default defineModule({
  stateVersion: STATE_VERSION,
  MIGRATION
  commands: {
    write: command({
      args: { first: t.uint(), count: t.uint() },
      handler(cx, { first, count }) {
        for (let id = first; id < first + count; id++) {
          rows.set(cx, id, { name: `n${digits()}`, phone: `+${id}-${digits()}`, ROOM_VALUE });
        }
      },
    }),
  },
});
"#;

const RUST: &str = r#"#![allow(dead_code)]

use quorate_guest::prelude::*;

#[derive(Serialize, Deserialize)]
struct Old { name: String, phone: String }

#[derive(Serialize, Deserialize)]
struct Row { name: String, phone: String, ROOM_FIELD }

const BY_NAME: Index<String, u64, Row> = Index::new("by-name", |row| Some(row.name.clone()));
const BY_PHONE: Index<String, u64, Row> = Index::unique("by-phone", |row| Some(row.phone.clone()));
const ROWS: Table<u64, Row> = Table::new("rows", &[&BY_NAME, PHONE_INDEX])ROW_VERSION;

pub struct Rows;

#[module(state_version = STATE_VERSION, collections(ROWS))]
impl Rows {
    #[command]
    fn write(cx: &mut Context<Self>, first: u64, count: u64) -> Result<()> {
        for id in first..first + count {
            let name = format!("n{}", cx.random().next_u64() >> 11);
            let phone = format!("+{id}-{}", cx.random().next_u64() >> 11);
            ROWS.insert(cx, &id, &Row { name, phone, ROOM_VALUE })?;
        }
        Ok(())
    }

    MIGRATION
}
"#;

/// The source in one language, and the snippets that replace its placeholders.
struct Dialect {
    /// The path of the source in its project.
    file: &'static str,
    source: &'static str,
    room_field: &'static str,
    room_value: &'static str,
    /// Declares version 2 of the rows, with the function that adds `room` to an old row.
    upgrade: &'static str,
    /// The index by phone number while it is filled.
    staged_index: &'static str,
    /// The same index once it is complete.
    readable_index: &'static str,
    migration: &'static str,
}

const IN_TYPESCRIPT: Dialect = Dialect {
    file: "src/module.ts",
    source: TYPESCRIPT,
    room_field: "room: t.string()",
    room_value: r#"room: "b""#,
    upgrade: r#".upgrade(2, Old, (old) => ({ ...old, room: "a" }))"#,
    staged_index: r#".index("byPhone", t.string(), (row) => row.phone, { unique: true, staged: true })"#,
    readable_index: r#".index("byPhone", t.string(), (row) => row.phone, { unique: true })"#,
    migration: r#"migrateFrom: { 2: (cx) => rows.migrate(cx, Row, (old) => ({ ...old, room: "c" })) },"#,
};

const IN_RUST: Dialect = Dialect {
    file: "src/lib.rs",
    source: RUST,
    room_field: "room: String",
    room_value: r#"room: "b".into()"#,
    upgrade: r#".upgrades(&[&quorate_guest::Upgrade::<Old, Row>::new(2, |old| {
        Row { name: old.name, phone: old.phone, room: "a".into() }
    })])"#,
    staged_index: "&BY_PHONE.staged()",
    readable_index: "&BY_PHONE",
    migration: r#"#[migrate(from = 2)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        ROWS.migrate(cx, |old: Row| Row { room: "c".into(), ..old })
    }"#,
};

impl Dialect {
    fn source(&self, version: Version) -> String {
        let state_version = match version {
            Version::First => "1",
            Version::NewField | Version::StagedIndex | Version::ReadableIndex => "2",
            Version::Migration => "3",
        };
        // `.version(2)` declares that no row is older. It replaces the upgrade once all rows are converted.
        let row_version = match version {
            Version::First => "",
            Version::NewField => self.upgrade,
            Version::StagedIndex | Version::ReadableIndex | Version::Migration => ".version(2)",
        };
        let index = match version {
            Version::StagedIndex => self.staged_index,
            Version::ReadableIndex => self.readable_index,
            Version::First | Version::NewField | Version::Migration => "",
        };
        let migration = if version == Version::Migration { self.migration } else { "" };
        let has_room = version != Version::First;
        self.source
            .replace("ROOM_FIELD", if has_room { self.room_field } else { "" })
            .replace("ROOM_VALUE", if has_room { self.room_value } else { "" })
            .replace("STATE_VERSION", state_version)
            .replace("ROW_VERSION", row_version)
            .replace("PHONE_INDEX", index)
            .replace("MIGRATION", migration)
    }
}

/// The built files of all versions.
pub(super) struct Modules {
    project: PathBuf,
}

impl Modules {
    /// Builds all versions in a project below `directory`. Versions from an earlier run are kept.
    pub(super) fn build(quorate: &Path, language: Language, directory: &Path) -> Result<Self> {
        let (name, dialect) = match language {
            Language::Rust => ("rust", IN_RUST),
            Language::Typescript => ("ts", IN_TYPESCRIPT),
        };
        let modules = Self { project: directory.join(name) };
        let run = |program: &Path, arguments: &[&str]| {
            let mut command = Command::new(program);
            // With this variable, a module in Rust would be written outside the project.
            command.env_remove("CARGO_TARGET_DIR");
            succeed(command.args(arguments).current_dir(&modules.project));
        };
        if !modules.project.exists() {
            fs::create_dir_all(&modules.project)?;
            run(quorate, &["new", ".", "--language", name, "--name", "rows"]);
            fs::remove_dir_all(modules.project.join("tests"))?;
            if language == Language::Typescript {
                run(Path::new("npm"), &["install"]);
            }
        }

        let versions = [
            Version::First,
            Version::NewField,
            Version::StagedIndex,
            Version::ReadableIndex,
            Version::Migration,
        ];
        for version in versions.into_iter().filter(|version| !modules.file(*version).exists()) {
            fs::write(modules.project.join(dialect.file), dialect.source(version))?;
            run(quorate, &["module", "build"]);
            fs::rename(modules.project.join("target/rows.wasm"), modules.file(version))?;
        }
        Ok(modules)
    }

    pub(super) fn file(&self, version: Version) -> PathBuf {
        self.project.join(format!("{version:?}.wasm"))
    }
}
