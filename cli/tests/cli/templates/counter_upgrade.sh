# shellcheck shell=bash
# Deploys a counter, upgrades it and rolls it back, while 16 sessions use it. documents.rs runs these steps after the
# functions of walkthrough.sh.
set -euo pipefail

quorate new counter
cd counter
cargo test
rm tests/cluster.rs

cat > src/lib.rs <<'END'
//! Counters with names.

use quorate_guest::prelude::*;

const COUNTERS: Table<String, u64> = Table::new("counters", &[]);

pub struct Counter;

#[module(collections(COUNTERS))]
impl Counter {
    #[command]
    fn add(cx: &mut Context<Self>, name: String, amount: u64) -> Result<u64> {
        let value = COUNTERS.get(cx, &name)?.unwrap_or(0).saturating_add(amount);
        COUNTERS.insert(cx, &name, &value)?;
        Ok(value)
    }

    #[query]
    fn get(cx: &ReadContext, name: String) -> Result<u64> {
        Ok(COUNTERS.get(cx, &name)?.unwrap_or(0))
    }
}
END

quorate module build
cp target/counter.wasm v1.wasm
quorate dev --module v1.wasm &

wait_until_ready
quorate call '{"add":{"name":"visits","amount":5}}'

cat > src/lib.rs <<'END'
//! Counters that also count their additions.

use quorate_guest::Upgrade;
use quorate_guest::prelude::*;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tally {
    pub value: u64,
    /// Number of additions since version 2 became active.
    pub adds: u64,
}

const TO_TALLY: Upgrade<u64, Tally> =
    Upgrade::new(2, |value| Tally { value, adds: 0 }).back(|tally| tally.value);
const COUNTERS: Table<String, Tally> = Table::new("counters", &[]).upgrades(&[&TO_TALLY]);

pub struct Counter;

#[module(state_version = 2, collections(COUNTERS))]
impl Counter {
    #[command]
    fn add(cx: &mut Context<Self>, name: String, amount: u64) -> Result<Tally> {
        let Tally { value, adds } = COUNTERS.get(cx, &name)?.unwrap_or_default();
        let tally = Tally { value: value.saturating_add(amount), adds: adds + 1 };
        COUNTERS.insert(cx, &name, &tally)?;
        Ok(tally)
    }

    #[query]
    fn get(cx: &ReadContext, name: String) -> Result<Tally> {
        Ok(COUNTERS.get(cx, &name)?.unwrap_or_default())
    }
}
END

cat > tests/counter.rs <<'END'
use counter::{Counter, CounterCalls, Tally};
use quorate_sim::Sim;

#[test]
fn additions_are_counted() {
    let mut sim = Sim::native::<Counter>();
    assert_eq!(sim.add("visits", 5), Ok(Tally { value: 5, adds: 1 }));
    assert_eq!(sim.add("visits", 2), Ok(Tally { value: 7, adds: 2 }));
}
END

cat > upgrade.jsonl <<'END'
{"session":{"name":"a"}}
{"command":{"by":"a","payload":{"json":{"add":{"name":"visits","amount":5}}},"expect":{"json":5}}}
{"upgrade":{"file":"v2.wasm"}}
{"command":{"by":"a","payload":{"json":{"add":{"name":"visits","amount":2}}},"expect":{"json":{"value":7,"adds":1}}}}
{"upgrade":{"file":"v1.wasm"}}
{"query":{"payload":{"json":{"get":{"name":"visits"}}},"expect":{"json":7}}}
END

sed -i 's/^version = "0.1.0"/version = "0.2.0"/' Cargo.toml
cargo test
quorate module build
cp target/counter.wasm v2.wasm
quorate module run v1.wasm --script upgrade.jsonl --accept counters.adds

start_users
quorate module deploy v2.wasm --dry-run || echo "exit code $?"

quorate module deploy v2.wasm --break-clients
quorate query '{"get":{"name":"visits"}}'

sleep 1
quorate module rollback --accept counters.adds
quorate query '{"get":{"name":"visits"}}'

check_users
tamper
