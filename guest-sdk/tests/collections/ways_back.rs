//! The check of a rollback objects to each value that the way back does not return.

use std::time::Duration;

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::names;

#[derive(Serialize, Deserialize)]
struct OldLoan {
    comment: String,
    phone: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Loan {
    remark: String,
    phone: Option<String>,
}

const OLD_LOANS: Table<u32, OldLoan> = Table::new("loans", &[]);
const LOANS: Table<u32, Loan> = Table::new("loans", &[]);

struct First;

#[module(name = "library", collections(OLD_LOANS))]
impl First {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        let loan = OldLoan { comment: "до мая".to_owned(), phone: Some("112".to_owned()) };
        OLD_LOANS.insert(cx, &1, &loan)
    }
}

fn forward(old: OldLoan) -> Loan {
    Loan { remark: old.comment, phone: old.phone }
}

/// Defines the second version of the module with this way back.
macro_rules! version {
    ($name:ident, |$cx:ident| $way_back:expr) => {
        struct $name;

        #[module(name = "library", state_version = 2, collections(LOANS))]
        impl $name {
            #[migrate(from = 1)]
            fn up(cx: &mut Context<Self>) -> Result<()> {
                LOANS.migrate(cx, forward)
            }

            #[migrate_down(to = 1)]
            fn down($cx: &mut Context<Self>) -> Result<()> {
                $way_back
            }
        }
    };
}

/// Deploys `N`, and rolls it back once its rows are converted.
fn objections_to_rollback<N: ExportedModule>() -> Vec<String> {
    let mut sim = Sim::native::<First>();
    sim.fill().unwrap();
    let mut sim = sim.upgrade_to::<N>(b"").unwrap();
    sim.advance(Duration::from_secs(60));
    names::<_, First>(sim)
}

#[test]
fn complete_way_back_has_no_objection() {
    version!(Complete, |cx| {
        OLD_LOANS.migrate(cx, |new: Loan| OldLoan { comment: new.remark, phone: new.phone })
    });
    assert!(objections_to_rollback::<Complete>().is_empty());
}

#[test]
fn field_that_the_way_back_forgets_is_named() {
    version!(Forgetful, |cx| {
        OLD_LOANS.migrate(cx, |new: Loan| OldLoan { comment: new.remark, phone: None })
    });
    assert_eq!(objections_to_rollback::<Forgetful>(), ["loans.phone"]);
}

#[test]
fn renamed_field_that_comes_back_empty_is_named() {
    version!(Emptying, |cx| {
        OLD_LOANS.migrate(cx, |new: Loan| OldLoan { comment: String::new(), phone: new.phone })
    });
    assert_eq!(objections_to_rollback::<Emptying>(), ["loans.remark"]);
}

#[test]
fn row_that_the_way_back_removes_is_named() {
    version!(Removing, |cx| LOANS.remove(cx, &1).map(drop));
    assert_eq!(objections_to_rollback::<Removing>(), ["loans"]);
}

#[test]
fn row_upgrade_that_restores_each_row_needs_no_objection_on_the_way_back() {
    const REVERSE: Upgrade<OldLoan, Loan> = Upgrade::new(2, |old: OldLoan| Loan {
        remark: old.comment.chars().rev().collect(),
        phone: old.phone,
    })
    .back(|new| OldLoan { comment: new.remark.chars().rev().collect(), phone: new.phone });
    const UPGRADED: Table<u32, Loan> = Table::new("loans", &[]).upgrades(&[&REVERSE]);

    struct Reversing;

    #[module(name = "library", state_version = 2, collections(UPGRADED))]
    impl Reversing {}

    assert_eq!(objections_to_rollback::<Reversing>(), Vec::<String>::new());
}

#[test]
fn field_that_the_way_back_of_a_row_upgrade_forgets_is_named() {
    const RENAME: Upgrade<OldLoan, Loan> =
        Upgrade::new(2, forward).back(|new| OldLoan { comment: new.remark, phone: None });
    const UPGRADED: Table<u32, Loan> = Table::new("loans", &[]).upgrades(&[&RENAME]);

    struct Upgrading;

    #[module(name = "library", state_version = 2, collections(UPGRADED))]
    impl Upgrading {}

    assert_eq!(objections_to_rollback::<Upgrading>(), ["loans.phone"]);
}

#[test]
fn value_that_the_way_back_changes_is_named() {
    version!(Cutting, |cx| {
        OLD_LOANS.migrate(cx, |new: Loan| OldLoan {
            comment: new.remark.chars().take(2).collect(),
            phone: new.phone,
        })
    });
    assert_eq!(objections_to_rollback::<Cutting>(), ["loans.remark"]);
}
