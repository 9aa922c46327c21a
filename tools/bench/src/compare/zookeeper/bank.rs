//! Accounts in ZooKeeper.

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};

use super::{GET_DATA, NO_WATCH, SET_DATA, ZooKeeper, put_bytes, put_path};
use crate::compare::transfers::{Bank, Outcome};

/// Type of a transaction.
const MULTI: i32 = 14;
const BAD_VERSION: i32 = -103;

struct Account {
    balance: i64,
    version: i32,
}

impl ZooKeeper {
    /// Returns the response to a [`GET_DATA`].
    async fn account(&mut self) -> Result<Account> {
        let (_, mut body) = self.next_success().await?;
        let length = body.try_get_u32()? as usize;
        let (balance, stat) = body.split_at_checked(length).context("the data is cut off")?;
        // Two transactions and two times come before the version.
        let version = stat.get(32..).unwrap_or_default().try_get_i32()?;
        Ok(Account { balance: std::str::from_utf8(balance)?.parse()?, version })
    }

    /// Changes the balances in one transaction. Returns false if a version is old.
    async fn add(&mut self, changes: [(&str, Account, i64); 2]) -> Result<bool> {
        let mut operations = Vec::new();
        for (name, account, amount) in changes {
            put_header(&mut operations, SET_DATA, false);
            put_path(&mut operations, name);
            put_bytes(&mut operations, (account.balance + amount).to_string().as_bytes());
            operations.put_i32(account.version);
        }
        put_header(&mut operations, -1, true);
        self.put_request(0, MULTI, &operations);
        let (_, results) = self.next_success().await?;
        if results.starts_with(&SET_DATA.to_be_bytes()) {
            return Ok(true);
        }
        // Each result is a header of 9 bytes, and an error code.
        let is_conflict = results.chunks(13).any(|it| it.ends_with(&BAD_VERSION.to_be_bytes()));
        ensure!(is_conflict, "a transaction failed: {results:?}");
        Ok(false)
    }
}

impl Bank for ZooKeeper {
    async fn open_account(&mut self, name: &str, balance: i64) -> Result<()> {
        self.create(name, &balance.to_string());
        self.next_success().await.map(drop)
    }

    async fn balance(&mut self, name: &str) -> Result<i64> {
        self.put(0, GET_DATA, name, NO_WATCH);
        Ok(self.account().await?.balance)
    }

    /// The reads need no sync, because the transaction fails if they were old.
    async fn transfer(&mut self, from: &str, to: &str, amount: i64) -> Result<Outcome> {
        let mut retries = 0;
        loop {
            self.put(0, GET_DATA, from, NO_WATCH);
            self.put(0, GET_DATA, to, NO_WATCH);
            let (sender, receiver) = (self.account().await?, self.account().await?);
            let is_refused = sender.balance < amount;
            if is_refused || self.add([(from, sender, -amount), (to, receiver, amount)]).await? {
                return Ok(Outcome { is_refused, retries });
            }
            retries += 1;
        }
    }
}

/// Appends the header of an operation in a transaction, or the end of the transaction.
fn put_header(out: &mut Vec<u8>, kind: i32, is_end: bool) {
    out.put_i32(kind);
    out.put_u8(is_end.into());
    // No error code.
    out.put_i32(-1);
}
