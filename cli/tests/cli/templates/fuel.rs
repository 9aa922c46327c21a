//! Guards the fuel of rows in Rust. Fuel repeats exactly, so each bound is only about a tenth above today's figure.

use std::fs;

use quorate_sim::{Sim, Untyped};
use serde_json::{Value, json};

use super::{CRATE, CrateDir, quorate, succeeded, target_dir};

fn build(source: &str) -> Sim<Untyped> {
    let dir = CrateDir::create("empty");
    fs::write(dir.folder.join("src/lib.rs"), source).unwrap();
    succeeded("quorate module build", &quorate(&dir.folder, &["module", "build"]));
    Sim::code(&fs::read(target_dir().join(format!("{CRATE}.wasm"))).unwrap()).unwrap()
}

/// Sends the commands in order, and fails if one needs more fuel than its bound.
fn assert_fuel(sim: &mut Sim<Untyped>, bounds: &[(Value, u64)]) {
    let session = sim.session(&[]);
    let mut exceeded = Vec::new();
    for (command, bound) in bounds {
        sim.call_bytes(session, command.to_string().as_bytes()).unwrap();
        let fuel = sim.fuel().latest;
        if fuel > *bound {
            exceeded.push(format!("{command}: {fuel} fuel"));
        }
    }
    assert!(exceeded.is_empty(), "{exceeded:#?}");
}

#[test]
#[ignore = "soak"]
fn each_kind_of_row_stays_cheap_without_the_derive() {
    let bounds = [
        ("floats", 240_000),
        ("enums", 170_000),
        ("tagged-enums", 255_000),
        ("maps", 470_000),
        ("renamed-fields", 152_000),
        ("long-text", 4_000_000),
        ("chinese", 385_000),
        ("russian", 440_000),
        ("versions", 350_000),
    ];
    assert_fuel(
        &mut build(include_str!("fuel/varied.rs")),
        &bounds.map(|(name, fuel)| (json!(name), fuel)),
    );
}

#[test]
#[ignore = "soak"]
fn wholesaler_stays_cheap_with_the_derive() {
    let wanted: Vec<_> = (1..=10).map(|item| json!({ "item": item, "quantity": 2 })).collect();
    let bounds = [
        (json!({ "fill-stock": { "warehouse": 1, "part": 0 } }), 10_400_000),
        (json!({ "fill-district": { "warehouse": 1, "district": 1 } }), 21_500_000),
        (
            json!({ "new-order": { "warehouse": 1, "district": 1, "customer": 7, "wanted": wanted } }),
            293_000,
        ),
        (
            json!({ "payment": { "warehouse": 1, "district": 1, "customer": 7, "last": "last7", "amount": 950 } }),
            143_000,
        ),
        (json!({ "delivery": { "warehouse": 1, "carrier": 3 } }), 200_000),
    ];
    assert_fuel(&mut build(include_str!("../../../../tools/bench/wholesale/module.rs")), &bounds);
}
