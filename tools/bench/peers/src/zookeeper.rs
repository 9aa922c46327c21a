//! The benchmark's client for ZooKeeper, through the crate `zookeeper-client`. It implements [`Caller`] for writes and
//! reads, and [`Bank`] for transfers between accounts. Each key and each account is a znode below the root.

use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use tokio::try_join;
use zookeeper_client::{Acls, Client, CreateMode, Error, MultiWriteError};

use crate::loops::Caller;
use crate::requests::{Request, VALUE, key};
use crate::transfers::{Bank, Outcome};

/// The longest timeout that the servers allow.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) struct ZooKeeper(Client);

struct Account {
    balance: i64,
    /// The version of the znode, which each write increments.
    version: i32,
}

impl ZooKeeper {
    /// Creates a znode, unless it exists.
    async fn create(&self, name: String, data: &str) -> Result<()> {
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        match self.0.create(&path(&name), data.as_bytes(), &options).await {
            Ok(_) | Err(Error::NodeExists) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn account(&self, name: &str) -> Result<Account> {
        let (data, stat) = self.0.get_data(&path(name)).await?;
        Ok(Account { balance: String::from_utf8(data)?.parse()?, version: stat.version })
    }
}

impl Caller for ZooKeeper {
    /// The session is detached: like those of the other systems, it is not closed at the end.
    async fn connect(address: &str) -> Result<Self> {
        let connector = Client::connector().with_session_timeout(SESSION_TIMEOUT).with_detached();
        Ok(Self(connector.connect(address).await?))
    }

    /// Returns a second handle of the same connection, which can have several calls in flight.
    fn share(&self) -> Option<Self> {
        Some(Self(self.0.clone()))
    }

    /// Creates all keys.
    async fn prepare(address: &str, keys: u64) -> Result<()> {
        let zookeeper = Self::connect(address).await?;
        try_join_all((0..keys).map(|number| zookeeper.create(key(number), ""))).await.map(drop)
    }

    async fn call(&mut self, request: Request) -> Result<()> {
        match request {
            Request::Set(key) => _ = self.0.set_data(&path(&key), VALUE.as_bytes(), None).await?,
            Request::Get(key) => {
                // Without the sync, a read can return old data. The sync is sent first, so the read need not wait for
                // its response.
                let path = path(&key);
                try_join!(self.0.sync(&path), self.0.get_data(&path))?;
            }
        }
        Ok(())
    }
}

impl Bank for ZooKeeper {
    async fn open_account(&mut self, name: &str, balance: i64) -> Result<()> {
        self.create(name.to_owned(), &balance.to_string()).await
    }

    async fn balance(&mut self, name: &str) -> Result<i64> {
        Ok(self.account(name).await?.balance)
    }

    /// Reads both accounts, and writes them if their versions are unchanged. The reads need no sync, because
    /// the transaction fails if they were stale.
    async fn transfer(&mut self, from: &str, to: &str, amount: i64) -> Result<Outcome> {
        let mut retries = 0;
        loop {
            let (sender, receiver) = try_join!(self.account(from), self.account(to))?;
            if sender.balance < amount {
                return Ok(Outcome { is_refused: true, retries });
            }
            let mut writer = self.0.new_multi_writer();
            for (name, account, change) in [(from, sender, -amount), (to, receiver, amount)] {
                let balance = (account.balance + change).to_string();
                writer.add_set_data(&path(name), balance.as_bytes(), Some(account.version))?;
            }
            match writer.commit().await {
                Ok(_) => return Ok(Outcome { is_refused: false, retries }),
                Err(MultiWriteError::OperationFailed { source: Error::BadVersion, .. }) => {
                    retries += 1;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn path(name: &str) -> String {
    format!("/{name}")
}
