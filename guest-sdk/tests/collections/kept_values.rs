//! A conversion keeps a value only if the value stays in its place, or if the way back returns it.

use std::cell::Cell;
use std::collections::BTreeMap;

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::{names, objections};

#[derive(Serialize, Deserialize)]
struct Customer {
    amount: u64,
    credits: BTreeMap<String, u64>,
    limit: Option<u64>,
    may_mail: bool,
    state: State,
    tags: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct ShortCustomer {
    amount: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

#[derive(Serialize, Deserialize)]
enum State {
    Active,
    Blocked,
}

type Convert = fn(Customer) -> Customer;

thread_local! {
    static FORWARD: Cell<Convert> = const { Cell::new(std::convert::identity) };
    static BACK: Cell<Convert> = const { Cell::new(std::convert::identity) };
}

fn forward(old: Customer) -> Customer {
    FORWARD.get()(old)
}

fn back(new: Customer) -> Customer {
    BACK.get()(new)
}

const ONE_WAY: Upgrade<Customer, Customer> = Upgrade::new(2, forward);
const BOTH_WAYS: Upgrade<Customer, Customer> = Upgrade::new(2, forward).back(back);
const TO_SHORT: Upgrade<Customer, ShortCustomer> =
    Upgrade::new(2, |old: Customer| ShortCustomer { amount: old.amount, limit: old.limit });
const SHORT: Table<u64, ShortCustomer> = Table::new("customers", &[]).upgrades(&[&TO_SHORT]);
const CUSTOMERS: Table<u64, Customer> = Table::new("customers", &[]);
const UPGRADED: Table<u64, Customer> = Table::new("customers", &[]).upgrades(&[&ONE_WAY]);
const REVERSIBLE: Table<u64, Customer> = Table::new("customers", &[]).upgrades(&[&BOTH_WAYS]);

/// More than one batch of the check.
const MANY: u64 = 1100;

/// Defines a version of the module with this table, these further options of `#[module]`, and these functions.
macro_rules! version {
    ($name:ident($table:ident $(, $($option:tt)*)?) { $($function:tt)* }) => {
        struct $name;

        #[module(name = "shop", collections($table) $(, $($option)*)?)]
        impl $name {
            #[command]
            fn fill(cx: &mut Context<Self>, count: u64) -> Result<()> {
                (1..=count).try_for_each(|id| $table.insert(cx, &id, &customer(id)))
            }

            $($function)*
        }
    };
}

version!(First(CUSTOMERS) {});
version!(Upgrading(UPGRADED, state_version = 2) {});
version!(UpgradingBack(REVERSIBLE, state_version = 2) {});
version!(Dropping(UPGRADED, state_version = 2, dropped("customers.tags")) {});
version!(DroppingRows(REVERSIBLE, state_version = 2, dropped("customers")) {});
version!(Migrating(CUSTOMERS, state_version = 2) {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        CUSTOMERS.migrate(cx, forward)
    }
});
version!(MigratingBack(CUSTOMERS, state_version = 2) {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        CUSTOMERS.migrate(cx, forward)
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        CUSTOMERS.migrate(cx, back)
    }
});

struct Shortening;

#[module(name = "shop", state_version = 2, collections(SHORT))]
impl Shortening {}

/// The first customer has no limit, and the second one has the limit 0.
fn customer(id: u64) -> Customer {
    Customer {
        amount: id,
        credits: [("eur".to_owned(), 40)].into(),
        limit: id.checked_sub(2),
        may_mail: false,
        state: State::Blocked,
        tags: vec!["gold".to_owned()],
    }
}

fn filled<M: ExportedModule>(count: u64) -> Sim<M> {
    let mut sim = Sim::native::<M>();
    let fill = format!(r#"{{"fill":{{"count":{count}}}}}"#);
    sim.machine().command_without_session(fill.as_bytes()).unwrap().unwrap();
    sim
}

/// Returns the names of the objections to a conversion without a way back. An upgrade and a migration must agree.
fn one_way(count: u64, forward: Convert) -> Vec<String> {
    FORWARD.set(forward);
    let found = names::<_, Upgrading>(filled::<First>(count));
    assert_eq!(names::<_, Migrating>(filled::<First>(count)), found);
    found
}

/// Like [`one_way`], with a way back. A rollback with the same functions in the other order must agree too.
fn both_ways(count: u64, forward: Convert, back: Convert) -> Vec<String> {
    FORWARD.set(forward);
    BACK.set(back);
    let found = names::<_, UpgradingBack>(filled::<First>(count));
    assert_eq!(names::<_, MigratingBack>(filled::<First>(count)), found);
    FORWARD.set(back);
    BACK.set(forward);
    assert_eq!(names::<_, First>(filled::<UpgradingBack>(count)), found);
    assert_eq!(names::<_, First>(filled::<MigratingBack>(count)), found);
    found
}

fn reset(old: Customer) -> Customer {
    let credits = BTreeMap::new();
    Customer { credits, may_mail: true, state: State::Active, tags: Vec::new(), ..old }
}

fn to_cents(old: Customer) -> Customer {
    Customer { amount: 100 * old.amount, ..old }
}

fn to_euros(new: Customer) -> Customer {
    Customer { amount: new.amount / 100, ..new }
}

#[test]
fn each_reset_value_is_named() {
    let expected = ["customers.credits", "customers.may_mail", "customers.state", "customers.tags"];
    assert_eq!(one_way(2, reset), expected);
    assert_eq!(both_ways(2, reset, |new| new), expected);
}

#[test]
fn changed_value_needs_a_way_back_that_returns_it() {
    assert_eq!(one_way(2, to_cents), ["customers.amount"]);
    assert_eq!(both_ways(2, to_cents, to_euros), [""; 0]);
    assert_eq!(both_ways(2, to_euros, to_cents), ["customers.amount"]);
}

#[test]
fn objection_shows_an_example_and_both_ways_on() {
    FORWARD.set(to_cents);
    let refusal = filled::<First>(2).upgrade_to::<Upgrading>(b"").unwrap_err().why.to_string();
    let example = "customers.amount: the conversion turns 1 into 100, at the key 1";
    for part in [example, "write the conversion back", r#"dropped("customers.amount")"#] {
        assert!(refusal.contains(part), "{refusal}");
    }

    FORWARD.set(to_euros);
    BACK.set(to_cents);
    assert_eq!(
        objections::<_, UpgradingBack>(filled::<First>(2)),
        [
            "customers.amount: after a conversion in both directions, 1 would return as 0, at the key 1"
        ]
    );
}

#[test]
fn loss_in_only_the_last_row_is_found() {
    let cap: Convert = |old| Customer { amount: old.amount.min(MANY - 1), ..old };
    assert_eq!(one_way(2, cap), [""; 0]);
    assert_eq!(one_way(MANY, cap), ["customers.amount"]);
    let capped_cents: Convert = |old| Customer { amount: 100 * old.amount.min(MANY - 1), ..old };
    assert_eq!(both_ways(MANY, capped_cents, to_euros), ["customers.amount"]);
}

#[test]
fn way_back_must_also_return_the_rows_that_have_not_changed() {
    let with_zero: Convert = |old| Customer { limit: old.limit.or(Some(0)), ..old };
    let with_null: Convert = |new| Customer { limit: new.limit.filter(|limit| *limit > 0), ..new };
    assert_eq!(both_ways(1, with_zero, with_null), [""; 0]);
    assert_eq!(both_ways(2, with_zero, with_null), ["customers.limit"]);
}

#[test]
fn values_in_their_place_need_no_way_back() {
    assert_eq!(both_ways(2, |old| old, reset), [""; 0]);
}

#[test]
fn failing_way_back_proves_nothing() {
    FORWARD.set(to_cents);
    BACK.set(|_| panic!("no way back"));
    assert_eq!(names::<_, UpgradingBack>(filled::<First>(2)), ["customers"]);
    assert_eq!(names::<_, MigratingBack>(filled::<First>(2)), ["customers"]);

    // A dropped collection allows only the loss of whole rows.
    let found = objections::<_, DroppingRows>(filled::<First>(2));
    let example = "customers.amount: the conversion turns 1 into 100, at the key 1";
    assert!(matches!(&found[..], [only] if only.contains(example)), "{found:?}");
}

#[test]
fn null_that_the_new_type_leaves_out_is_kept() {
    let removed = ["customers.credits", "customers.may_mail", "customers.state", "customers.tags"];
    assert_eq!(names::<_, Shortening>(filled::<First>(2)), removed);
}

#[test]
fn dropped_value_is_shown_and_covers_no_other() {
    FORWARD.set(|old| Customer { tags: Vec::new(), ..old });
    let mut sim = filled::<First>(2).upgrade_to::<Dropping>(b"").unwrap();
    assert_eq!(
        sim.machine().upgrade_warnings(),
        [r#"dropped customers.tags: the conversion turns ["gold"] into [], at the key 1"#]
    );
    FORWARD.set(reset);
    let others = ["customers.credits", "customers.may_mail", "customers.state"];
    assert_eq!(names::<_, Dropping>(filled::<First>(2)), others);
}
