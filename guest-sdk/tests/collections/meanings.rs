//! The check before a deployment must refuse a module that would read the same bytes as different
//! values. It must accept a migration that moves values to a different collection and back, and refuse one that loses a
//! value on the way, or that would skip another migration.

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

/// Defines a version of the module with these options and functions.
macro_rules! version {
    ($name:ident($($option:tt)*) { $($function:tt)* }) => {
        pub(super) struct $name;

        #[module(name = "book", $($option)*)]
        impl $name {
            $($function)*
        }
    };
}

/// Defines `mod $module` with `Book`, one version of a module that stores an account. A stored row lacks the fields
/// that have their default, so a version with a different default reads the same row differently.
///
/// `$plan` and `$seats` are the defaults of these two fields, and `$balance` is the type of the third. `$skip` is the
/// serde attribute that omits a default plan. Without it, the version always writes the plan.
///
/// `upgraded::Book` has the same type of rows, but reads them through an *upgrade*, a function that converts each old
/// row when it is read. This upgrade changes nothing.
macro_rules! book_version {
    ($module:ident, $plan:ident, $seats:literal, $balance:ty $(, $skip:meta)?) => {
        mod $module {
            use super::*;

            fn plan() -> Plan {
                Plan::$plan
            }

            fn seats() -> u32 {
                $seats
            }

            #[allow(dead_code, reason = "one version writes its plan")]
            fn is_plan(value: &Plan) -> bool {
                *value == plan()
            }

            fn is_seats(value: &u32) -> bool {
                *value == seats()
            }

            #[derive(Serialize, Deserialize)]
            struct Account {
                #[serde(default = "plan" $(, $skip)?)]
                plan: Plan,
                #[serde(default = "seats", skip_serializing_if = "is_seats")]
                seats: u32,
                balance: $balance,
            }

            const ACCOUNTS: Map<u32, Account> = Map::new("accounts");

            version!(Book(collections(ACCOUNTS)) {
                #[init]
                fn init(cx: &mut Context<Self>) -> Result<()> {
                    // An `f64` cannot hold this number exactly.
                    let balance = "20000000000000000001".parse().unwrap();
                    ACCOUNTS.insert(cx, &1, &Account { plan: plan(), seats: seats(), balance })
                }
            });

            #[allow(dead_code, reason = "the first version is not deployed over another")]
            pub(super) mod upgraded {
                use super::*;

                const KEEP: Upgrade<Account, Account> = Upgrade::new(2, |account| account);
                const UPGRADED: Table<u32, Account> = Table::new("accounts", &[]).upgrades(&[&KEEP]);

                pub(in super::super) struct Book;

                #[module(name = "book", state_version = 2, collections(UPGRADED))]
                impl Book {}
            }
        }
    };
}

#[derive(PartialEq, Serialize, Deserialize)]
enum Plan {
    Free,
    Paid,
}

// The tests start with `first`. Its stored row has only the balance, and means the plan `Free` with 10 seats.
book_version!(first, Free, 10, u128, skip_serializing_if = "is_plan");
// Reads the row with the same meaning: `i128` holds the balance too, and writing the plan out does not change it.
book_version!(same, Free, 10, i128);
// These two read the missing plan as `Paid`. The second also writes its plan out.
book_version!(paid, Paid, 10, u128, skip_serializing_if = "is_plan");
book_version!(paid_and_written, Paid, 10, u128);
// Reads the missing seats as 20.
book_version!(more_seats, Free, 20, u128, skip_serializing_if = "is_plan");
// Rounds the balance to an `f64`.
book_version!(rounded, Free, 10, f64, skip_serializing_if = "is_plan");

/// Checks that the deployment of `N` is refused with a message that contains `expected`.
#[track_caller]
fn assert_refused<N: ExportedModule>(sim: Sim<impl Sized>, expected: &str) {
    let refusal = sim.upgrade_to::<N>(b"").map(drop).unwrap_err().why.to_string();
    assert!(refusal.contains(expected), "{refusal}");
}

#[test]
fn other_default_of_a_field_that_rows_leave_out_is_refused() {
    let start = Sim::native::<first::Book>;
    assert_refused::<paid::Book>(start(), r#"accounts.plan: "Free" would be read as "Paid""#);
    assert_refused::<paid_and_written::Book>(start(), r#""Free" would be read as "Paid""#);
    assert_refused::<more_seats::Book>(start(), "accounts.seats: 10 would be read as 20");
    start().upgrade_to::<same::Book>(b"").unwrap();
}

#[test]
fn rounding_of_a_wide_integer_is_refused() {
    // The message goes on after the last `2`, which is the first digit of the rounded number.
    let expected = "accounts.balance: 20000000000000000001 would be read as 2";
    assert_refused::<rounded::Book>(Sim::native::<first::Book>(), expected);
}

#[test]
fn old_type_of_an_upgrade_must_read_the_same_values() {
    let start = Sim::native::<first::Book>;
    assert_refused::<paid::upgraded::Book>(start(), r#"turns "Free" into "Paid""#);
    assert_refused::<rounded::upgraded::Book>(start(), "turns 20000000000000000001 into 2");
    start().upgrade_to::<same::upgraded::Book>(b"").unwrap();
}

#[derive(Serialize, Deserialize)]
struct Contact {
    name: String,
    phone: String,
    tags: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Person {
    name: String,
}

const CONTACTS: Map<u32, Contact> = Map::new("people");
const PEOPLE: Map<u32, Person> = Map::new("people");
const PHONES: Map<u32, String> = Map::new("phones");
const TAGS: Set<(u32, String)> = Set::new("tags");
const FUNDS: Item<u64> = Item::new("funds");

/// `Whole` stores each contact in one row. The migration of `Split` moves the phones and tags to collections of their
/// own. The other three versions test a deployment across several state versions.
mod books {
    use super::*;

    version!(Whole(collections(CONTACTS)) {
        #[init]
        fn init(cx: &mut Context<Self>) -> Result<()> {
            let tags = vec!["new".to_owned(), "north".to_owned()];
            let contact = |id| Contact { name: "ann".to_owned(), phone: format!("+49{id}"), tags: tags.clone() };
            (0..3).try_for_each(|id| CONTACTS.insert(cx, &id, &contact(id)))
        }
    });
    version!(Split(state_version = 2, collections(PEOPLE, PHONES, TAGS)) {
        #[migrate(from = 1)]
        fn split(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
            let rows_per_step = 2;
            CONTACTS.migrate_step(cx, step, rows_per_step, |cx, id, Contact { name, phone, tags }| {
                let forgets_phone = id == 2 && step.argument == b"forget one";
                if !forgets_phone {
                    PHONES.insert(cx, &id, &phone)?;
                }
                for tag in tags {
                    TAGS.insert(cx, &(id, tag))?;
                }
                PEOPLE.insert(cx, &id, &Person { name })
            })
        }

        #[migrate_down(to = 1)]
        fn join(cx: &mut Context<Self>) -> Result<()> {
            CONTACTS.try_migrate(cx, |cx, id, Person { name }| {
                let phone = PHONES.get(cx, &id)?.unwrap_or_default();
                let tags = TAGS.prefix(cx, &id).map(|tag| Ok(tag?.1)).collect::<Result<_>>()?;
                Ok(Contact { name, phone, tags })
            })
        }
    });

    // The state versions 1, 2 and 3 count euros, cents and mills. A deployment runs only one migration. So `Mills`
    // cannot follow `Euros`, but `MillsAtOnce` can.
    version!(Euros(collections(FUNDS)) {});
    version!(Mills(state_version = 3, collections(FUNDS)) {
        #[migrate(from = 1)]
        fn to_cents(_cx: &mut Context<Self>) -> Result<()> {
            Ok(())
        }

        #[migrate(from = 2)]
        fn to_mills(_cx: &mut Context<Self>) -> Result<()> {
            Ok(())
        }
    });
    version!(MillsAtOnce(state_version = 3, collections(FUNDS)) {
        #[migrate(from = 1, to = 3)]
        fn from_euros(_cx: &mut Context<Self>) -> Result<()> {
            Ok(())
        }

        #[migrate(from = 2)]
        fn from_cents(_cx: &mut Context<Self>) -> Result<()> {
            Ok(())
        }

        #[migrate_down(to = 1)]
        fn to_euros(_cx: &mut Context<Self>) -> Result<()> {
            Ok(())
        }

        #[migrate_down(to = 2)]
        fn to_cents(_cx: &mut Context<Self>) -> Result<()> {
            Ok(())
        }
    });
}

#[test]
fn split_of_a_table_passes_if_each_value_returns() {
    let failed =
        Sim::native::<books::Whole>().upgrade_to::<books::Split>(b"forget one").unwrap_err();
    let refusal = failed.why.to_string();
    assert!(refusal.contains("people.phone") && refusal.contains("at the key 2"), "{refusal}");
    assert!(!refusal.contains("people.tags"), "{refusal}");
    // A failed upgrade hands the simulation back, with the old module and its unchanged data.
    failed.sim.upgrade_to::<books::Split>(b"").unwrap();
}

#[test]
fn migration_that_would_skip_another_is_refused_unless_it_goes_all_the_way() {
    let start = Sim::native::<books::Euros>;
    assert_refused::<books::Mills>(start(), "the migration from 1 would skip the one from 2");
    let sim = start().upgrade_to::<books::MillsAtOnce>(b"").unwrap();
    // The way back has the same problem: the migration down to 1 would skip the one down to 2.
    assert_refused::<books::Euros>(sim, "write #[migrate_down(from = 3, to = 1)]");
}
