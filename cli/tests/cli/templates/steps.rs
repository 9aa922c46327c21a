//! Runs a compiled module that migrates its data in steps, in the simulator.
//!
//! The test builds three versions of a module with prices: `one.wasm` stores euros, `two.wasm` migrates them to cents,
//! and `unfit.wasm` fails in that migration. `quorate module run` then plays a script of commands and upgrades.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use serde_json::json;

use super::{CrateDir, quorate, succeeded, target_dir};

/// The number of products, whose names are numbers. Product 7 costs 7 euros. A migration step converts 1000 prices, so
/// a migration takes three steps.
const NAMES: u64 = 2500;

/// Returns the source of a module with prices by name. Its only command creates the given number of products, and its
/// query returns a price. `migration` is empty, or the result of [`migrations`].
fn source(version: u32, migration: &str) -> String {
    format!(
        r#"//! Prices.
use quorate_guest::prelude::*;

/// Prices.
#[derive(Debug)]
pub struct Prices;

const PRICES: Map<String, u64> = Map::new("prices");

impl Module for Prices {{
    const STATE_VERSION: u32 = {version};
    const COLLECTIONS: Collections<Self> = &[&PRICES];
    {migration}
    type Codec = Json;
    type Command = u64;
    type Response = ();
    type Query = String;
    type Answer = Option<u64>;
    type Request = ();

    fn command(cx: &mut Context<Self>, names: u64) -> Result<()> {{
        for name in 0..names {{
            PRICES.insert(cx, &format!("{{name:05}}"), &name)?;
        }}
        Ok(())
    }}

    fn query(cx: &ReadContext, name: String) -> Result<Option<u64>> {{
        PRICES.get(cx, &name)
    }}
}}

export_module!(Prices);
"#
    )
}

/// Returns migrations to cents and back, with 1000 prices per step. They fail at `bad_price`.
fn migrations(bad_price: u64) -> String {
    format!(
        r#"const MIGRATES_FROM: &'static [u32] = &[1];
    const MIGRATES_DOWN_TO: &'static [u32] = &[1];

    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {{
        PRICES.migrate_step(cx, step, 1000, |cx, name, euros| {{
            if euros == {bad_price} {{
                return Err(Error::new(7, "no price"));
            }}
            PRICES.insert(cx, &name, &(100 * euros))
        }})
    }}

    fn migrate_down_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {{
        PRICES.migrate_step(cx, step, 1000, |cx, name, cents| {{
            PRICES.insert(cx, &name, &(cents / 100))
        }})
    }}"#
    )
}

/// Builds the crate with this source to `file`.
fn build(folder: &Path, source: &str, file: &str) {
    fs::write(folder.join("src/lib.rs"), source).unwrap();
    let built = quorate(folder, &["module", "build", "--offline"]);
    succeeded("quorate module build", &built);
    // The crate is called `counter`, whatever its source.
    fs::copy(target_dir().join("counter.wasm"), folder.join(file)).unwrap();
}

/// Returns the script for `quorate module run`, with one line of JSON for each action.
fn script() -> String {
    let mut script = String::new();
    let mut step = |step: serde_json::Value| writeln!(script, "{step}").unwrap();
    let expect_price = |name: u64, price: u64| {
        json!({ "query": {
            "payload": { "json": format!("{name:05}") },
            "expect": { "json": price },
        } })
    };
    // Create all products.
    step(json!({ "session": { "name": "a" } }));
    step(json!({ "command": { "by": "a", "payload": { "json": NAMES } } }));
    // The third step of the migration fails, at the price 2400. So the first two steps are undone.
    step(json!({ "upgrade": { "file": "unfit.wasm", "fails": true } }));
    step(expect_price(7, 7));
    step(expect_price(2400, 2400));
    // Migrate to cents and back. Check the prices at the borders of the steps.
    step(json!({ "upgrade": { "file": "two.wasm" } }));
    for name in [0, 999, 1000, 2000, NAMES - 1] {
        step(expect_price(name, 100 * name));
    }
    step(json!({ "upgrade": { "file": "one.wasm" } }));
    for name in [0, 999, 1000, 2000, NAMES - 1] {
        step(expect_price(name, name));
    }
    script
}

#[test]
#[ignore = "soak"]
fn failed_migration_step_undoes_the_others() {
    let dir = CrateDir::create("empty");
    let folder = &dir.folder;
    build(folder, &source(1, ""), "one.wasm");
    build(folder, &source(2, &migrations(2400)), "unfit.wasm");
    build(folder, &source(2, &migrations(u64::MAX)), "two.wasm");
    fs::write(folder.join("steps.jsonl"), script()).unwrap();
    let ran =
        quorate(folder, &["module", "run", "one.wasm", "--script", "steps.jsonl", "-o", "json"]);
    succeeded("quorate module run", &ran);
}
