//! The table [`POSITION`], which says of which cluster the copy is, and at which entry each partition is.
//!
//! Users delete its rows to ask for a load, and no such request may get lost. So a round updates only the rows that it
//! has read. A load may have no rows to update, so it locks the table instead.

use quorate_backup::{Bookmark, ClusterId, Contact};
use tokio_postgres::types::Type;

use super::cells;
use super::connection::{Connection, Parameter};
use crate::target::Position;
use crate::{Error, Result};

pub(super) const POSITION: &str = "_quorate_position";
pub(super) const DEFINITION: &str = "partition integer PRIMARY KEY, entry bigint NOT NULL, \
    time timestamptz NOT NULL, cursor text NOT NULL, owner text NOT NULL, cluster text NOT NULL, \
    endpoints text[] NOT NULL";

#[derive(Debug)]
pub(super) struct Positions {
    path: String,
    /// Identifies the service, even after a restore: the public key of partition 1, or else its name.
    owner: String,
    /// The addresses at which the mirror looks for partition 1.
    endpoints: Vec<String>,
    /// The bookmarks that the table has, as far as the mirror knows.
    pub(super) bookmarks: Vec<Bookmark>,
}

impl Positions {
    /// Fails if the copy is of a different service than that of `first`, which is partition 1.
    pub(super) async fn read(
        connection: &Connection,
        path: String,
        first: &Contact,
        endpoints: Vec<String>,
    ) -> Result<Self> {
        let owner = first.owner.key.as_ref().unwrap_or(&first.owner.name).clone();
        let mut positions = Self { path, owner, endpoints, bookmarks: Vec::new() };
        positions.bookmarks = positions.stored_bookmarks(connection).await?;
        positions.check_successor(connection, first.cluster).await?;
        Ok(positions)
    }

    pub(super) async fn check_unchanged(&self, connection: &Connection) -> Result<()> {
        if self.stored_bookmarks(connection).await? != self.bookmarks {
            return Err(changed());
        }
        Ok(())
    }

    /// Deletes all rows. The transaction must have locked the table.
    pub(super) async fn clear(&mut self, connection: &Connection) -> Result<()> {
        self.bookmarks.clear();
        connection.run(&format!("DELETE FROM ONLY {}", self.path)).await
    }

    pub(super) async fn store(
        &mut self,
        connection: &Connection,
        positions: &[Position],
    ) -> Result<()> {
        let table = &self.path;
        for (at, Position { cluster, bookmark, time_us }) in positions.iter().enumerate() {
            let partition = at + 1;
            let names = "entry, time, cursor, owner, cluster, endpoints";
            let values = format!("{}, $1::timestamptz, $2, $3, $4, $5", bookmark.index);
            let statement = match self.bookmarks.get(at) {
                Some(old) if old == bookmark => continue,
                Some(old) => format!(
                    "UPDATE ONLY {table} SET ({names}) = ({values}) \
                     WHERE partition = {partition} AND cursor = '{old}'"
                ),
                None => {
                    format!(
                        "INSERT INTO {table} (partition, {names}) VALUES ({partition}, {values})"
                    )
                }
            };
            let parameters: [Parameter<'_>; 5] = [
                (&cells::of_micros(*time_us).text, Type::TEXT),
                (&bookmark.to_string(), Type::TEXT),
                (&self.owner, Type::TEXT),
                (&cluster.to_string(), Type::TEXT),
                (&self.endpoints, Type::TEXT_ARRAY),
            ];
            if connection.execute(&statement, &parameters).await? != 1 {
                return Err(changed());
            }
        }
        self.bookmarks = positions.iter().map(|position| position.bookmark).collect();
        Ok(())
    }

    /// Returns no bookmarks if one of them is missing or unreadable.
    async fn stored_bookmarks(&self, connection: &Connection) -> Result<Vec<Bookmark>> {
        let table = &self.path;
        let statement = format!("SELECT owner, cursor FROM ONLY {table} ORDER BY partition");
        let mut bookmarks = Vec::new();
        for row in connection.query(&statement, &[]).await? {
            let owner: &str = row.try_get(0)?;
            if owner != self.owner {
                return Err(Error::Refused(format!(
                    "the schema has the copy of the cluster {owner:?}, and this is {:?}: choose a \
                     different --schema, or delete the rows of {table} to replace the copy",
                    self.owner
                )));
            }
            bookmarks.push(row.try_get::<_, &str>(1)?.parse().ok());
        }
        Ok(bookmarks.into_iter().collect::<Option<_>>().unwrap_or_default())
    }

    /// Fails for a cluster with a new id, unless it has taken the place of the old one. A restore at other addresses may
    /// be a copy whose original still runs.
    async fn check_successor(&self, connection: &Connection, cluster: ClusterId) -> Result<()> {
        let table = &self.path;
        let statement = format!(
            "SELECT array_to_string(endpoints, ',') FROM ONLY {table} \
             WHERE partition = 1 AND cluster <> $1 AND NOT endpoints && $2"
        );
        let parameters: [Parameter<'_>; 2] =
            [(&cluster.to_string(), Type::TEXT), (&self.endpoints, Type::TEXT_ARRAY)];
        let Some(row) = connection.query(&statement, &parameters).await?.pop() else {
            return Ok(());
        };
        let original: &str = row.try_get(0)?;
        Err(Error::Refused(format!(
            "the schema has the copy of the cluster at {original}, and this is a different one with the same \
             name: choose a different --schema, or delete the rows of {table} to replace the copy"
        )))
    }
}

fn changed() -> Error {
    Error::database(format!("somebody has changed the table {POSITION}"))
}
