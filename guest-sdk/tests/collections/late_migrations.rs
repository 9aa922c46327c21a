//! The check of a deployment objects to a new or changed migration, row upgrade or `init` that will never run.

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::objections;

const POINTS: Map<u32, u32> = Map::new("points");

/// Defines a module whose migration from version 1 calls a function with this body.
macro_rules! version {
    ($name:ident, |$cx:ident| $body:expr) => {
        struct $name;

        #[module(name = "club", state_version = 2, collections(POINTS))]
        impl $name {
            #[migrate(from = 1)]
            fn up(cx: &mut Context<Self>) -> Result<()> {
                Self::fill(cx)
            }

            fn fill($cx: &mut Context<Self>) -> Result<()> {
                $body
            }
        }
    };
}

struct First;

#[module(name = "club", collections(POINTS))]
impl First {}

struct WithoutMigration;

#[module(name = "club", state_version = 2, collections(POINTS))]
impl WithoutMigration {}

version!(Branch, |cx| POINTS.insert(cx, &1, &10));
version!(SameMigration, |cx| POINTS.insert(cx, &1, &10,));
version!(Merged, |cx| POINTS.insert(cx, &1, &10).and_then(|()| POINTS.insert(cx, &2, &500)));

fn refusal<Old: ExportedModule, New: ExportedModule>() -> String {
    objections::<_, New>(Sim::native::<Old>()).join("\n")
}

#[test]
fn migration_that_has_changed_or_is_new_is_reported_if_it_will_not_run() {
    assert!(refusal::<Branch, Merged>().contains("version 1 has changed, but will not run"));
    assert!(refusal::<WithoutMigration, Merged>().contains("version 1 is new, but will not run"));
}

#[test]
fn migration_that_runs_stays_or_is_deleted_has_no_objection() {
    assert_eq!(refusal::<First, Merged>(), "");
    assert_eq!(refusal::<Branch, SameMigration>(), "");
    assert_eq!(refusal::<Branch, WithoutMigration>(), "");
}

/// Defines a module whose `init` stores these points.
macro_rules! installing {
    ($name:ident, $points:literal) => {
        struct $name;

        #[module(name = "club", collections(POINTS))]
        impl $name {
            #[init]
            fn init(cx: &mut Context<Self>) -> Result<()> {
                POINTS.insert(cx, &1, &$points)
            }
        }
    };
}

installing!(WithInit, 10);
installing!(SameInit, 10);
installing!(OtherInit, 20);

#[test]
fn init_is_reported_if_it_would_leave_other_data() {
    assert!(refusal::<First, WithInit>().starts_with("unrun-init: the new init sets points, but"));
    assert!(refusal::<WithInit, OtherInit>().starts_with("unrun-init: "));
    assert_eq!(refusal::<WithInit, SameInit>(), "");
    assert_eq!(refusal::<WithInit, First>(), "");
}

#[test]
fn init_whose_work_a_migration_does_has_no_objection() {
    struct Both;

    #[module(name = "club", state_version = 2, collections(POINTS))]
    impl Both {
        #[init]
        fn init(cx: &mut Context<Self>) -> Result<()> {
            POINTS.insert(cx, &1, &10)
        }

        #[migrate(from = 1)]
        fn up(cx: &mut Context<Self>) -> Result<()> {
            Self::init(cx)
        }
    }

    assert_eq!(refusal::<First, Both>(), "");
}

#[derive(Serialize, Deserialize)]
struct Order {
    country: String,
    price: u64,
    fee: u64,
}

/// An order with a new field, and one that is renamed only in the code.
#[derive(Serialize, Deserialize)]
struct TaggedOrder {
    #[serde(rename = "country")]
    region: String,
    price: u64,
    fee: u64,
    #[serde(default)]
    tags: Vec<String>,
}

/// Defines a module `Upgrading` that converts an order by a row upgrade, and `Migrating` that does so by a migration.
macro_rules! converting {
    ($name:ident, $row:ty, |$old:ident: $old_row:ty| $new:expr) => {
        mod $name {
            use super::*;

            const UPGRADE: Upgrade<$old_row, $row> = Upgrade::new(2, |$old: $old_row| $new);
            const UPGRADED: Table<u32, $row> = Table::new("orders", &[]).upgrades(&[&UPGRADE]);
            const MIGRATED: Table<u32, $row> = Table::new("orders", &[]);

            pub(super) struct Upgrading;

            #[module(name = "shop", state_version = 2, collections(UPGRADED))]
            impl Upgrading {
                #[init]
                fn init(cx: &mut Context<Self>) -> Result<()> {
                    UPGRADED.insert(cx, &7, &Json::decode(ORDER).unwrap())
                }
            }

            pub(super) struct Migrating;

            #[module(name = "shop", state_version = 2, collections(MIGRATED))]
            impl Migrating {
                #[init]
                fn init(cx: &mut Context<Self>) -> Result<()> {
                    MIGRATED.insert(cx, &7, &Json::decode(ORDER).unwrap())
                }

                #[migrate(from = 1)]
                fn up(cx: &mut Context<Self>) -> Result<()> {
                    MIGRATED.migrate(cx, |$old: $old_row| $new)
                }
            }
        }
    };
}

const ORDER: &[u8] = br#"{"country":"DE","price":5000,"fee":2}"#;

converting!(price, Order, |old: Order| Order { price: 100 * old.price, ..old });
converting!(fee_too, Order, |old: Order| Order {
    price: 100 * old.price,
    fee: 100 * old.fee,
    ..old
});
converting!(german_fee, Order, |old: Order| Order {
    price: 100 * old.price,
    fee: if old.country == "DE" { 0 } else { old.fee },
    ..old
});
converting!(tagged, TaggedOrder, |old: Order| TaggedOrder {
    region: old.country,
    price: old.price * 10 * 10,
    fee: old.fee,
    tags: Vec::new(),
});
converting!(one_type, TaggedOrder, |old: TaggedOrder| TaggedOrder {
    price: 100 * old.price,
    ..old
});

#[test]
fn row_upgrade_with_other_results_has_the_objection_of_a_migration() {
    let expected = "unrun-migration-1: the row upgrade of orders to state version 2 has changed, but will not run";
    assert!(refusal::<price::Upgrading, fee_too::Upgrading>().starts_with(expected));
    let expected =
        "unrun-migration-1: the migration from state version 1 has changed, but will not run";
    assert!(refusal::<price::Migrating, fee_too::Migrating>().starts_with(expected));
}

#[test]
fn change_that_concerns_only_a_stored_value_is_found() {
    assert!(refusal::<price::Upgrading, german_fee::Upgrading>().contains("has changed"));
    assert!(refusal::<price::Migrating, german_fee::Migrating>().contains("has changed"));
}

#[test]
fn new_field_rename_and_other_code_with_equal_results_have_no_objection() {
    assert_eq!(refusal::<price::Upgrading, tagged::Upgrading>(), "");
    assert_eq!(refusal::<price::Migrating, tagged::Migrating>(), "");
}

#[test]
fn new_field_of_a_type_that_is_also_the_old_one_has_no_objection() {
    assert_eq!(refusal::<price::Upgrading, one_type::Upgrading>(), "");
    assert_eq!(refusal::<price::Migrating, one_type::Migrating>(), "");
}

#[test]
fn migration_that_a_later_one_follows_is_still_compared_by_its_results() {
    const ORDERS: Table<u32, Order> = Table::new("orders", &[]);

    struct Third;

    #[module(name = "shop", state_version = 3, collections(ORDERS))]
    impl Third {
        #[migrate(from = 1)]
        fn to_cents(cx: &mut Context<Self>) -> Result<()> {
            ORDERS.migrate(cx, |old: Order| Order { price: old.price * 100, ..old })
        }

        #[migrate(from = 2)]
        fn keep(_cx: &mut Context<Self>) -> Result<()> {
            Ok(())
        }
    }

    assert_eq!(refusal::<price::Migrating, Third>(), "");
}
