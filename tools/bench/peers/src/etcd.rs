//! The benchmark's client for etcd, through the crate `etcd-client`. It implements [`Caller`] for writes and reads, and
//! [`Bank`] for transfers between accounts. A lease stands in for a session.

use anyhow::{Context, Result, bail, ensure};
use etcd_client::{
    Client, Compare, CompareOp, GetResponse, KvClient, LeaseClient, Txn, TxnOp, TxnOpResponse,
};

use crate::loops::Caller;
use crate::requests::{Request, VALUE};
use crate::transfers::{Bank, Outcome};

/// The default timeout of a session in Quorate.
const LEASE_SECONDS: i64 = 90;

#[derive(Clone)]
pub(crate) struct Etcd {
    kv: KvClient,
    leases: LeaseClient,
}

impl Caller for Etcd {
    async fn connect(address: &str) -> Result<Self> {
        let client = Client::connect([address], None).await?;
        Ok(Self { kv: client.kv_client(), leases: client.lease_client() })
    }

    fn share(&self) -> Option<Self> {
        Some(self.clone())
    }

    async fn call(&mut self, request: Request) -> Result<()> {
        match request {
            Request::Set(key) => drop(self.kv.put(key, VALUE, None).await?),
            Request::Get(key) => ensure!(self.kv.get(key, None).await?.count() == 1, "no value"),
        }
        Ok(())
    }

    async fn create_session(&mut self, _address: &str) -> Result<()> {
        self.leases.grant(LEASE_SECONDS, None).await?;
        Ok(())
    }
}

struct Account {
    balance: i64,
    /// Revision of the last change.
    revision: i64,
}

impl Account {
    fn parse(response: &GetResponse) -> Result<Self> {
        let pair = response.kvs().first().context("there is no such account")?;
        Ok(Self { balance: pair.value_str()?.parse()?, revision: pair.mod_revision() })
    }
}

impl Bank for Etcd {
    async fn open_account(&mut self, name: &str, balance: i64) -> Result<()> {
        self.kv.put(name, balance.to_string(), None).await?;
        Ok(())
    }

    async fn balance(&mut self, name: &str) -> Result<i64> {
        Ok(Account::parse(&self.kv.get(name, None).await?)?.balance)
    }

    /// Reads both accounts, and writes them if their revisions are unchanged. Otherwise the transaction returns
    /// the new values, so a retry needs no further read.
    async fn transfer(&mut self, from: &str, to: &str, amount: i64) -> Result<Outcome> {
        let read_both = || [TxnOp::get(from, None), TxnOp::get(to, None)];
        let mut response = self.kv.txn(Txn::new().and_then(read_both())).await?;
        let mut retries = 0;
        loop {
            let results = response.op_responses();
            let [TxnOpResponse::Get(sender), TxnOpResponse::Get(receiver)] = &results[..] else {
                bail!("a transaction has not returned both accounts");
            };
            let sender = Account::parse(sender)?;
            let receiver = Account::parse(receiver)?;
            if sender.balance < amount {
                return Ok(Outcome { is_refused: true, retries });
            }
            let transaction = Txn::new()
                .when([
                    Compare::mod_revision(from, CompareOp::Equal, sender.revision),
                    Compare::mod_revision(to, CompareOp::Equal, receiver.revision),
                ])
                .and_then([
                    TxnOp::put(from, (sender.balance - amount).to_string(), None),
                    TxnOp::put(to, (receiver.balance + amount).to_string(), None),
                ])
                .or_else(read_both());
            response = self.kv.txn(transaction).await?;
            if response.succeeded() {
                return Ok(Outcome { is_refused: false, retries });
            }
            retries += 1;
        }
    }
}
