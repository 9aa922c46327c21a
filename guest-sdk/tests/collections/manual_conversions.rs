//! The conversions of docs/build/migrations.md need no consent, in either direction. The included files are copies of
//! its code blocks.

#![allow(
    unreachable_pub,
    missing_debug_implementations,
    reason = "the page declares public modules"
)]

use std::time::Duration;

use quorate_guest::native::ExportedModule;
use quorate_sim::Sim;

const PAGE: &str = include_str!("../../../docs/build/migrations.md");

mod accounts {
    include!("manual_conversions/accounts.rs");

    const OLD_ACCOUNTS: Table<u64, OldAccount> = Table::new("accounts", &[]);

    pub(super) struct First;

    #[module(collections(OLD_ACCOUNTS))]
    impl First {
        #[init]
        fn init(cx: &mut Context<Self>) -> Result<()> {
            OLD_ACCOUNTS.insert(cx, &1, &OldAccount { owner: "ann".to_owned(), euros: 19 })
        }
    }
}

mod patients {
    include!("manual_conversions/patients.rs");

    pub(super) struct First;

    #[module(collections(OLD_PATIENTS))]
    impl First {
        #[init]
        fn init(cx: &mut Context<Self>) -> Result<()> {
            let patient = OldPatient { name: "ann".to_owned(), history: "flu".to_owned() };
            OLD_PATIENTS.insert(cx, &1, &patient)
        }
    }
}

fn deploy_and_roll_back<Old: ExportedModule, New: ExportedModule>(code: &str) {
    assert!(PAGE.contains(code), "copy the code block from the page again");
    let sim = Sim::native::<Old>();
    let rows = sim.state();
    let mut sim = sim.upgrade_to::<New>(b"").unwrap();
    sim.advance(Duration::from_secs(1));
    let returned = sim.upgrade_to::<Old>(b"").unwrap().state();
    assert!(rows.iter().all(|(key, row)| returned.get(key) == Some(row)), "{returned:?}");
}

#[test]
fn row_upgrade_of_the_manual_needs_no_consent() {
    let code = include_str!("manual_conversions/accounts.rs");
    deploy_and_roll_back::<accounts::First, accounts::Bank>(code);
}

#[test]
fn migration_of_the_manual_needs_no_consent() {
    let code = include_str!("manual_conversions/patients.rs");
    deploy_and_roll_back::<patients::First, patients::Clinic>(code);
}
