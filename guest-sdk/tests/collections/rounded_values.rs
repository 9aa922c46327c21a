//! The check of a deployment objects to a conversion that gives different values the same result.

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::names;

#[derive(Serialize, Deserialize)]
struct Account {
    amount: u64,
    owner: String,
}

const ACCOUNTS: Table<u32, Account> = Table::new("accounts", &[]);

struct First;

#[module(name = "bank", collections(ACCOUNTS))]
impl First {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        ACCOUNTS.insert(cx, &1, &Account { amount: 1999, owner: "Анна Ли".to_owned() })
    }
}

fn objections_to<N: ExportedModule>() -> Vec<String> {
    let mut sim = Sim::native::<First>();
    sim.fill().unwrap();
    names::<_, N>(sim)
}

/// Checks the objections to a conversion, as a migration and as an upgrade of rows.
macro_rules! check {
    ($convert:expr, $expected:expr) => {{
        const CONVERT: fn(Account) -> Account = $convert;
        const UPGRADE: Upgrade<Account, Account> = Upgrade::new(2, CONVERT);
        const UPGRADED: Table<u32, Account> = Table::new("accounts", &[]).upgrades(&[&UPGRADE]);

        struct Upgrading;

        #[module(name = "bank", state_version = 2, collections(UPGRADED))]
        impl Upgrading {}

        struct Migrating;

        #[module(name = "bank", state_version = 2, collections(ACCOUNTS))]
        impl Migrating {
            #[migrate(from = 1)]
            fn up(cx: &mut Context<Self>) -> Result<()> {
                ACCOUNTS.migrate(cx, CONVERT)
            }
        }

        assert_eq!(objections_to::<Upgrading>(), $expected);
        assert_eq!(objections_to::<Migrating>(), $expected);
    }};
}

#[test]
fn value_that_is_rounded_capped_cut_or_reset_is_named() {
    check!(|old| Account { amount: old.amount / 100, ..old }, ["accounts.amount"]);
    check!(|old| Account { amount: old.amount.min(1000), ..old }, ["accounts.amount"]);
    check!(|old| Account { amount: 0, ..old }, ["accounts.amount"]);
    check!(|old| Account { owner: old.owner.chars().take(4).collect(), ..old }, ["accounts.owner"]);
}

#[test]
fn conversion_that_keeps_values_apart_has_no_objection() {
    check!(|old| Account { amount: old.amount * 100, ..old }, [""; 0]);
    check!(|old| Account { owner: format!("@{}", old.owner), ..old }, [""; 0]);
    // The limit changes no stored value.
    check!(|old| Account { amount: old.amount.min(5000), ..old }, [""; 0]);
}
