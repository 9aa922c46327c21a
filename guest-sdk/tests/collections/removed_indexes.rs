//! Tests the clearing of a removed index, and the deployments that can come before its end.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::Sim;

const BY_TEXT: Index<String, u32, String> =
    Index::unique("by-text", |text: &String| Some(text.clone())).with_ranges();
const STAGED: Index<String, u32, String> = BY_TEXT.staged();
const STAGING_TEXTS: Table<u32, String> = Table::new("texts", &[&STAGED]);
const TEXTS: Table<u32, String> = Table::new("texts", &[]);
const NAMESAKE: Set<u8> = Set::new("by-text");

struct Staging;

#[module(name = "texts", collections(STAGING_TEXTS))]
impl Staging {
    /// Writes 600 long rows, whose entries take several steps to delete.
    #[command]
    fn fill(cx: &mut Context<Self>, distinct: u32) -> Result<()> {
        (0..600)
            .try_for_each(|id| STAGING_TEXTS.insert(cx, &id, &format!("{:0900}", id % distinct)))
    }
}

struct Removing;

#[module(name = "texts", collections(TEXTS))]
impl Removing {}

struct Later;

#[module(name = "texts", collections(TEXTS))]
impl Later {}

struct Reusing;

#[module(name = "texts", collections(TEXTS, NAMESAKE))]
impl Reusing {
    #[command]
    fn add(cx: &mut Context<Self>) -> Result<()> {
        NAMESAKE.insert(cx, &255).map(drop)
    }
}

struct Dropping;

#[module(name = "texts", dropped("texts"))]
impl Dropping {}

fn filled(distinct: u32) -> Sim<Staging> {
    let mut sim = Sim::native::<Staging>();
    sim.fill(distinct).unwrap();
    sim
}

fn half_cleared(distinct: u32) -> Sim<Removing> {
    let mut sim = filled(distinct).upgrade_to::<Removing>(b"").unwrap();
    sim.advance(Duration::from_millis(1));
    assert!((1..600).contains(&count(&sim, "by-text\0")));
    sim
}

fn count<M>(sim: &Sim<M>, prefix: &str) -> usize {
    sim.state().keys().filter(|key| key.starts_with(prefix.as_bytes())).count()
}

/// Lets the background work end, and returns the stored keys.
fn settle<M>(sim: &mut Sim<M>) -> BTreeSet<Vec<u8>> {
    sim.advance(Duration::from_secs(1));
    assert!(sim.machine().timers().unwrap().is_empty());
    sim.state().into_keys().collect()
}

#[test]
fn next_module_finishes_clearing_entries_totals_and_notes() {
    let mut sim = half_cleared(300).upgrade_to::<Later>(b"").unwrap();
    assert_eq!(settle(&mut sim).len(), 600);
    assert_eq!(count(&sim, "texts\0"), 600);
}

#[test]
fn collection_with_the_same_name_begins_empty_and_keeps_its_data() {
    let mut sim = half_cleared(600).upgrade_to::<Reusing>(b"").unwrap();
    sim.add().unwrap();
    assert!(settle(&mut sim).contains(b"by-text\0\xff".as_slice()));
    assert_eq!(count(&sim, "by-text\0"), 1);
}

#[test]
fn dropped_table_keeps_its_index() {
    let mut sim = filled(600).upgrade_to::<Dropping>(b"").unwrap();
    settle(&mut sim);
    assert_eq!(count(&sim, "by-text\0"), 600);
}

#[derive(Serialize, Deserialize)]
struct Order {
    customer: String,
    day: u64,
    note: String,
    euros: u64,
}

const BY_DAY: Index<u64, u64, Order> =
    Index::new("by-day", |order: &Order| Some(order.day)).with_count();
const INDEXED_ORDERS: Table<u64, Order> = Table::new("orders", &[&BY_DAY]);
const ORDERS: Table<u64, Order> = Table::new("orders", &[]);
const ORDER_IDS: Sequence = Sequence::new("order-ids");
const REVENUE: Item<u64> = Item::new("revenue");

struct IndexedShop;

#[module(name = "shop", collections(ORDER_IDS, INDEXED_ORDERS, REVENUE))]
impl IndexedShop {}

struct PlainShop;

#[module(name = "shop", collections(ORDER_IDS, ORDERS, REVENUE))]
impl PlainShop {}

#[test]
fn clearing_continues_after_a_rollback_to_a_released_library() {
    let path =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/releases/0.1.4/modules/old_shop.wasm");
    let released = std::fs::read(path).unwrap();
    let mut sim = Sim::code(&released).unwrap();
    sim.machine().command_without_session(br#""fill""#).unwrap().unwrap();
    let unindexed = settle(&mut sim);

    let sim = sim.upgrade_to::<IndexedShop>(b"").unwrap().upgrade_to::<PlainShop>(b"").unwrap();
    let mut sim = sim.upgrade_to_code::<()>(&released, b"").unwrap();
    assert_ne!(settle(&mut sim), unindexed);
    assert_eq!(sim.logged(), [], "the released library knows the timer");
    assert_eq!(settle(&mut sim.upgrade_to::<PlainShop>(b"").unwrap()), unindexed);
}
