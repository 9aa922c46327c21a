//! Checks that a mistake which fails in `cargo test` also fails in the built module.
//!
//! `quorate module build` must keep overflow checks and the checks of the library. The test
//! builds a module with such mistakes, and runs it in the simulator.

use std::fs;

use quorate_sim::Sim;

use super::{CRATE, CrateDir, quorate, succeeded, target_dir};

/// A module with mistakes: `withdraw` overflows from the amount 5 on, and `FEES` is missing from `collections(..)`.
const SOURCE: &str = r#"
use quorate_guest::prelude::*;

const FUNDS: Item<u64> = Item::new("funds");
const FEES: Item<u64> = Item::new("fees");

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Order {
    amount: u64,
}

pub struct Bank;

#[module(collections(FUNDS))]
impl Bank {
    #[command(transparent)]
    fn withdraw(cx: &mut Context<Self>, order: Order) -> Result<()> {
        assert!(order.amount > 0, "nothing to withdraw");
        FUNDS.set(cx, &(5 - order.amount - 1))
    }

    #[command]
    fn charge(cx: &mut Context<Self>) -> Result<()> {
        FEES.set(cx, &1)
    }
}
"#;

#[test]
#[ignore = "soak"]
fn built_module_has_the_checks_of_its_tests() {
    let dir = CrateDir::create("empty");
    let build = |source: &str| {
        fs::write(dir.folder.join("src/lib.rs"), source).unwrap();
        quorate(&dir.folder, &["module", "build", "--offline"])
    };

    // Each mistake fails its command, and leaves no data. A correct command works.
    succeeded("quorate module build", &build(SOURCE));
    let code = fs::read(target_dir().join(format!("{CRATE}.wasm"))).unwrap();
    let mut sim = Sim::code(&code).unwrap();
    let session = sim.session(&[]);
    // The third command is a mistake of the caller. A module refuses an unknown field in an argument.
    for (command, cause) in [
        (r#"{"withdraw":{"amount":5}}"#, "attempt to subtract with overflow"),
        (r#"{"withdraw":{"amount":0}}"#, "nothing to withdraw"),
        (r#"{"withdraw":{"amount":1,"fee":1}}"#, "unknown field `fee`"),
        (r#""charge""#, r#"add the collection "fees""#),
    ] {
        let failure = sim.call_bytes(session, command.as_bytes()).unwrap_err().to_string();
        assert!(failure.contains(cause), "{failure}");
    }
    assert!(sim.state().is_empty());
    sim.call_bytes(session, br#"{"withdraw":{"amount":4}}"#).unwrap();

    // Two collections with the same name already fail the build.
    let doubled =
        build(&SOURCE.replace("\"fees\"", "\"funds\"").replace("(FUNDS)", "(FUNDS, FEES)"));
    let errors = String::from_utf8_lossy(&doubled.stderr);
    assert!(!doubled.status.success() && errors.contains("have the name `funds`"), "{errors}");
}
