//! Tests the target against PostgreSQL from Debian's package. The tests stand in for the cluster and its modules.

mod changes;
mod connections;
mod dependents;
mod model;
mod transactions;

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_backup::{ClusterId, Contact, Owner};
use quorate_runtime::drive::Driver;
use quorate_tests::postgres::Postgres as Server;
use quorate_upgrade::declared::Declared;
use serde_json::{Value, json};
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use super::{Database, Postgres};
use crate::Result;
use crate::tables::{KeyRange, Page, Row, Table};
use crate::target::{Access, Position, Target as _};

const CLUSTER: ClusterId = ClusterId([1; 16]);

/// A collection as a module describes and reads it.
#[derive(Debug, Clone)]
struct Collection {
    table: Table,
    rows: BTreeMap<u32, Value>,
}

impl Collection {
    /// `fields` has the names and the stored type of each field. The rows get the keys 1, 2 and so on.
    fn new(name: &str, fields: &Value, rows: &[Value]) -> Self {
        let declared = Declared {
            name: name.to_owned(),
            kind: "map".to_owned(),
            key: Some(vec!["u32".to_owned()]),
            codec: "json".to_owned(),
            row_type: serde_json::from_value(json!({ "fields": fields })).unwrap(),
            ..Declared::default()
        };
        Self { table: Table::of(&declared), rows: (1..).zip(rows.iter().cloned()).collect() }
    }

    fn page(&self, range: Option<KeyRange>) -> Page<'_> {
        let row = |(key, value): (&u32, &Value)| Row {
            key: key.to_be_bytes().to_vec(),
            value: value.to_string().into_bytes(),
            unreadable: None,
        };
        let rows = self.rows.iter().map(row).collect();
        Page { table: &self.table, rows, deleted: Vec::new(), range }
    }
}

/// Calls the target as the loop of the mirror does.
struct Writer {
    target: Postgres,
    entry: u64,
}

impl Writer {
    fn new(url: &str) -> Self {
        Self::at_home(url, None)
    }

    fn at_home(url: &str, home: Option<PathBuf>) -> Self {
        let database = Database::parse(url, |_| None, home).unwrap();
        let target = Postgres::new(database, "quorate", Vec::new(), Driver::node().unwrap());
        Self { target: target.unwrap(), entry: 0 }
    }

    async fn opened(server: &Server) -> Self {
        let mut writer = Self::new(&server.url());
        writer.reopen().await;
        writer
    }

    async fn open(&mut self) -> Result<Access> {
        let first =
            Contact { cluster: CLUSTER, owner: Owner::default(), wall_us: None, last_index: None };
        self.target.open(&first).await
    }

    /// Returns true if the copy can be continued without a load.
    async fn reopen(&mut self) -> bool {
        let granted = quorate_tests::wait_for("the schema is free", async || {
            match self.open().await.unwrap() {
                Access::Granted(bookmarks) => Some(!bookmarks.is_empty()),
                Access::Occupied(_) => None,
            }
        });
        granted.await.unwrap()
    }

    async fn load(&mut self, collections: &[Collection]) -> Result<()> {
        self.begin_load(collections).await?;
        for collection in collections {
            let all = KeyRange { start: Vec::new(), end: None };
            self.target.write(1, collection.page(Some(all))).await?;
        }
        self.commit().await
    }

    async fn begin_load(&mut self, collections: &[Collection]) -> Result<()> {
        let tables: Vec<_> = collections.iter().map(|one| one.table.clone()).collect();
        self.target.begin_load(&tables, 1).await
    }

    async fn round(&mut self, collections: &[Collection]) -> Result<()> {
        self.target.begin().await?;
        for collection in collections {
            self.target.write(1, collection.page(None)).await?;
        }
        self.commit().await
    }

    async fn commit(&mut self) -> Result<()> {
        self.entry += 1;
        let bookmark = format!("{}-1-{:024}", self.entry, 0).parse().unwrap();
        self.target.commit(&[Position { cluster: CLUSTER, bookmark, time_us: 0 }]).await
    }
}

/// A session of a different user than the mirror, which has no rights on the objects that this one creates.
struct Analyst(Client);

impl Analyst {
    async fn of(server: &Server) -> Self {
        let mut config = Config::new();
        config.host_path(server.path("")).port(server.port()).user("postgres");
        config.options("-c search_path=public,quorate");
        let (client, socket) = config.connect(NoTls).await.unwrap();
        drop(Driver::node().unwrap().task(async move { drop(socket.await) }));
        Self(client)
    }

    /// Returns a line for each row, with `|` between its columns.
    async fn sql(&self, statements: &str) -> String {
        let answer = self.0.simple_query(statements).await;
        let mut lines = Vec::new();
        for message in answer.unwrap_or_else(|error| panic!("{statements}: {error:?}")) {
            if let SimpleQueryMessage::Row(row) = message {
                let cells: Vec<_> = (0..row.len()).map(|at| row.get(at).unwrap_or("")).collect();
                lines.push(cells.join("|"));
            }
        }
        lines.join("\n")
    }

    /// Runs the statements that a message of the mirror ends with.
    async fn obey(&self, message: &str) {
        let (_, statements) =
            message.split_once("Then run: ").unwrap_or_else(|| panic!("{message}"));
        self.sql(statements).await;
    }

    /// Waits until a session of this user waits for a lock.
    async fn wait_for_blocked(&self, user: &str) {
        let query = format!(
            "select pg_stat_clear_snapshot(); select 'blocked' from pg_stat_activity \
             where usename = '{user}' and wait_event_type = 'Lock'"
        );
        let is_blocked = async || self.sql(&query).await.contains("blocked");
        quorate_tests::wait_until(&query, is_blocked).await;
    }
}

/// The collection `cards`, with one field and one row.
fn cards(names: &[&str], ty: &str, row: Value) -> [Collection; 1] {
    [Collection::new("cards", &json!([[names, ty]]), &[row])]
}
