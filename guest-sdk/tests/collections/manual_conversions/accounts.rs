use quorate_guest::Upgrade;
use quorate_guest::prelude::*;

/// An account as version 1 stored it.
#[derive(Row)]
struct OldAccount {
    owner: String,
    euros: u64,
}

#[derive(Row)]
struct Account {
    owner: String,
    cents: u64,
}

const CENTS: Upgrade<OldAccount, Account> =
    Upgrade::new(2, |old: OldAccount| Account { owner: old.owner, cents: 100 * old.euros })
        .back(|new| OldAccount { owner: new.owner, euros: new.cents / 100 });
const BY_OWNER: Index<String, u64, Account> = Index::new("by-owner", |account| Some(account.owner.clone()));
const ACCOUNTS: Table<u64, Account> = Table::new("accounts", &[&BY_OWNER]).upgrades(&[&CENTS]);

pub struct Bank;

#[module(state_version = 2, collections(ACCOUNTS))]
impl Bank {
    #[query]
    fn cents(cx: &ReadContext, id: u64) -> Result<Option<u64>> {
        Ok(ACCOUNTS.get(cx, &id)?.map(|account| account.cents))
    }
}
