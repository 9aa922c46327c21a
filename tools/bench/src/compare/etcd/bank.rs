//! Accounts in etcd. The field numbers are those of its `rpc.proto`.

use anyhow::Result;

use super::protobuf::{Fields, Message};
use super::{Etcd, PUT, RANGE, TXN, put, range};
use crate::compare::transfers::{Bank, Outcome};

/// Fields of a transaction: its conditions, and its operations if they hold or do not.
const IF: u8 = 1;
const THEN: u8 = 2;
const ELSE: u8 = 3;

struct Account {
    balance: i64,
    /// Revision of the last change.
    revision: u64,
}

impl Account {
    /// Parses the response to [`range`].
    fn parse(response: &Fields<'_>) -> Result<Self> {
        let pair = response.message(2, 0)?;
        let balance = std::str::from_utf8(pair.bytes(5, 0)?)?.parse()?;
        Ok(Self { balance, revision: pair.number(3) })
    }

    /// Returns the condition that the account has not changed.
    fn is_unchanged(&self, name: &str) -> Message {
        // The target 2 is the revision of the last change.
        Message::default().number(2, 2).bytes(3, name).number(6, self.revision)
    }
}

impl Bank for Etcd {
    async fn open_account(&mut self, name: &str, balance: i64) -> Result<()> {
        self.ask(PUT, &put(name, &balance.to_string())).await.map(drop)
    }

    async fn balance(&mut self, name: &str) -> Result<i64> {
        let response = self.ask(RANGE, &range(name)).await?;
        Ok(Account::parse(&Fields::parse(&response)?)?.balance)
    }

    /// A transaction that fails returns both accounts, so a retry needs no other read.
    async fn transfer(&mut self, from: &str, to: &str, amount: i64) -> Result<Outcome> {
        let read = |name| Message::default().bytes(1, range(name));
        let write =
            |name, balance: i64| Message::default().bytes(2, put(name, &balance.to_string()));
        let read_both = Message::default().bytes(THEN, read(from)).bytes(THEN, read(to));
        let mut response = self.ask(TXN, &read_both).await?;
        let mut retries = 0;
        loop {
            let results = Fields::parse(&response)?;
            let account = |n| Account::parse(&results.message(3, n)?.message(1, 0)?);
            let (sender, receiver) = (account(0)?, account(1)?);
            if sender.balance < amount {
                return Ok(Outcome { is_refused: true, retries });
            }
            let transaction = Message::default()
                .bytes(IF, sender.is_unchanged(from))
                .bytes(IF, receiver.is_unchanged(to))
                .bytes(THEN, write(from, sender.balance - amount))
                .bytes(THEN, write(to, receiver.balance + amount))
                .bytes(ELSE, read(from))
                .bytes(ELSE, read(to));
            response = self.ask(TXN, &transaction).await?;
            let has_succeeded = Fields::parse(&response)?.number(2) == 1;
            if has_succeeded {
                return Ok(Outcome { is_refused: false, retries });
            }
            retries += 1;
        }
    }
}
