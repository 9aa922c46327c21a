//! Takes the lock that makes a mirror the only writer of its schema, and the locks of a transaction on tables.

use std::time::Duration;

use quorate_runtime::drive::Driver;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::connection::{Connection, LOCK_TIMEOUT};
use crate::{Error, Result};

/// A connection that was just closed may hold the lock of the schema for a moment, so the mirror tries again.
const SCHEMA_ATTEMPTS: u32 = 5;
const SCHEMA_PAUSE: Duration = Duration::from_millis(400);
/// After this many attempts to lock the tables, their readers get a break.
const TABLE_ATTEMPTS: u32 = 8;
/// The mirror looks this often if older transactions have ended, and then names them.
const SNAPSHOT_ATTEMPTS: u32 = 20;
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(100);

/// Ordered from the strongest to the weakest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    /// Keeps all other sessions out of the table, so that its columns can change.
    Alter,
    /// Others may only read the table.
    WriteAlone,
    Write,
}

#[derive(Debug)]
pub(super) struct TableLock {
    pub(super) path: String,
    pub(super) mode: Mode,
}

impl TableLock {
    fn statement(&self) -> String {
        let mode = match self.mode {
            Mode::Alter => "ACCESS EXCLUSIVE",
            Mode::WriteAlone => "EXCLUSIVE",
            Mode::Write => "ROW EXCLUSIVE",
        };
        format!("LOCK {} IN {mode} MODE", self.path)
    }

    /// Returns the error that names the sessions which keep the mirror from this lock.
    async fn in_the_way(&self, connection: &Connection) -> Result<Error> {
        let select = "
            SELECT string_agg(DISTINCT format('pid %s (user %s, application %L)', pid, usename, application_name), ', ')
            FROM pg_locks JOIN pg_stat_activity USING (pid)
            WHERE relation = $1::regclass AND database = datid AND datname = current_database() AND granted
              AND (mode <> 'AccessShareLock' OR $2)";
        let path = &self.path;
        let waits_for_readers = self.mode == Mode::Alter;
        let rows = connection
            .query(select, &[(path, Type::TEXT), (&waits_for_readers, Type::BOOL)])
            .await?;
        let holders: Option<&str> = rows[0].try_get(0)?;
        Ok(Error::database(format!(
            "the copy waits until the transaction that holds one of its tables ends: {path} is locked by {}",
            holders.unwrap_or("a transaction that is prepared, or has just ended")
        )))
    }
}

/// Locks the schema for the life of the connection. Returns false if another mirror has it.
pub(super) async fn lock_schema(
    connection: &Connection,
    schema: &str,
    driver: &Driver,
) -> Result<bool> {
    let hash = blake3::hash(format!("quorate mirror {schema}").as_bytes());
    let key = i64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
    for _ in 0..SCHEMA_ATTEMPTS {
        let rows =
            connection.query("SELECT pg_try_advisory_lock($1)", &[(&key, Type::INT8)]).await?;
        if rows[0].try_get(0)? {
            return Ok(true);
        }
        driver.sleep(SCHEMA_PAUSE).await;
    }
    Ok(false)
}

/// Takes all the locks, before the transaction has any other.
///
/// A report locks its tables in any order, so it may hold the second table while it waits for the first. PostgreSQL
/// would end such a deadlock after `deadlock_timeout`, perhaps by failing the report. So the mirror lets go earlier,
/// and begins again with the table that it has not got.
pub(super) async fn lock_tables(
    connection: &Connection,
    mut locks: Vec<TableLock>,
    driver: &Driver,
) -> Result<()> {
    let select = "SELECT setting::bigint / 2 FROM pg_settings WHERE name = 'deadlock_timeout'";
    let safe_ms: i64 = connection.query(select, &[]).await?[0].try_get(0)?;
    let safe_time = Duration::from_millis(safe_ms.unsigned_abs()).min(LOCK_TIMEOUT);
    locks.sort_by_key(|lock| lock.mode);
    connection.run("SAVEPOINT unlocked").await?;
    for _ in 0..TABLE_ATTEMPTS {
        let Some(busy) = first_busy(connection, &locks, safe_time, driver).await? else {
            return connection.run(&format!("RELEASE unlocked; {}", limit(LOCK_TIMEOUT))).await;
        };
        connection.run("ROLLBACK TO unlocked").await?;
        if busy == 0 {
            break;
        }
        locks[..=busy].rotate_right(1);
    }
    Err(locks[0].in_the_way(connection).await?)
}

/// Waits for the transactions that have a snapshot now, to which a table would look empty after a change of a type.
/// The connection must be outside a transaction, in which `pg_stat_activity` would stand still.
pub(super) async fn wait_for_older_snapshots(
    connection: &Connection,
    driver: &Driver,
) -> Result<()> {
    // Autovacuum has no user.
    let select = "
        SELECT virtualxid, format('pid %s (user %s, application %L)', pid, usename, application_name)
        FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE virtualxid = virtualtransaction AND datname = current_database() AND backend_xmin IS NOT NULL
          AND usename IS NOT NULL AND pid <> pg_backend_pid() AND ($1 IS NULL OR virtualxid = ANY($1))";
    let mut older: Option<Vec<String>> = None;
    let mut holders: Vec<String> = Vec::new();
    for _ in 0..SNAPSHOT_ATTEMPTS {
        let rows = connection.query(select, &[(&older, Type::TEXT_ARRAY)]).await?;
        if rows.is_empty() {
            return Ok(());
        }
        older = Some(rows.iter().map(|row| row.get(0)).collect());
        holders = rows.iter().map(|row| row.get(1)).collect();
        driver.sleep(SNAPSHOT_PAUSE).await;
    }
    Err(Error::database(format!(
        "the copy waits to change the type of a column until older transactions end: {}",
        holders.join(", ")
    )))
}

/// Locks a table in the middle of a round. Only a session that changes the table itself can be in the way.
pub(super) async fn lock_for_writes(connection: &Connection, path: String) -> Result<()> {
    let lock = TableLock { path, mode: Mode::Write };
    if connection.attempt(&lock.statement(), is_busy).await? {
        return Ok(());
    }
    connection.run("ROLLBACK").await?;
    Err(lock.in_the_way(connection).await?)
}

/// Takes the locks in their order, and returns the position of the first that is not to be had.
async fn first_busy(
    connection: &Connection,
    locks: &[TableLock],
    safe_time: Duration,
    driver: &Driver,
) -> Result<Option<usize>> {
    let safe_until = driver.now() + safe_time;
    for (position, lock) in locks.iter().enumerate() {
        // The first wait can be no part of a deadlock, because the mirror holds nothing yet.
        let time_left = safe_until.saturating_duration_since(driver.now());
        let patience = if position == 0 { LOCK_TIMEOUT } else { time_left };
        let statements = format!("{}; {}", limit(patience), lock.statement());
        if !connection.attempt(&statements, is_busy).await? {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// Returns the statement that limits the waits for locks. To PostgreSQL, 0 means no limit.
fn limit(patience: Duration) -> String {
    format!("SET LOCAL lock_timeout = {}", patience.as_millis().max(1))
}

fn is_busy(code: &SqlState) -> bool {
    *code == SqlState::LOCK_NOT_AVAILABLE
}
