//! Does the tasks on PostgreSQL, with its own programs and the package `pg`.

use std::fs::File;
use std::io;

use anyhow::Result;
use quorate_tests::Process;

use super::customers::CustomerFile;
use super::{Shape, Task, TaskRunner, time, time_in_node};
use crate::compare::Arguments;
use crate::compare::postgres::Postgres;
use crate::compare::results::Values;
use crate::compare::servers::ServerGroup as _;
use crate::output_of;

const SCHEMA: &str = include_str!("../../../tasks/schema.sql");
const INDEXES: &str =
    "create unique index on customers (email); create index on customers (city, id)";
const UPGRADE: &str =
    "update customers set euros = 100 * euros; alter table customers rename euros to cents";
const COUNT: &str = "select count(*) from customers";

pub(super) struct PostgresTasks<'a> {
    servers: Postgres,
    customers: CustomerFile,
    arguments: &'a Arguments,
}

impl TaskRunner for PostgresTasks<'_> {
    async fn settle(&mut self) -> Result<()> {
        self.servers.execute("vacuum analyze")?;
        self.servers.execute("checkpoint")?;
        self.servers.wait_for_replay().await
    }

    async fn run(&mut self, task: Task) -> Result<Option<Values>> {
        let times = match task {
            Task::Lone
            | Task::Live
            | Task::Jobs
            | Task::Timers
            | Task::TimerChain
            | Task::Page
            | Task::PageIndex => {
                let address = self.servers.leader_address().await?;
                let rows = self.customers.rows;
                time_in_node("postgres_tasks", &address, task, rows, self.arguments.seconds)?
            }
            Task::Import => time(async || self.import()).await?,
            Task::Export => time(async || self.export()).await?,
            Task::Mirror => self.mirror().await?,
            Task::Restart => {
                self.servers.crash();
                time(async || self.servers.restart().await).await?
            }
            Task::Backup => time(async || self.servers.back_up()).await?,
            Task::Restore => {
                self.servers.lose_data()?;
                time(async || self.servers.restore().await).await?
            }
            Task::Deploy => return Ok(None),
            Task::Upgrade => self.time_sql(UPGRADE).await?,
            Task::IndexStaged => {
                self.time_sql("create index concurrently on customers (name, id)").await?
            }
            Task::Index => self.time_sql("create index on customers (cents, id)").await?,
        };
        self.check(task)?;
        Ok(Some(times))
    }
}

impl<'a> PostgresTasks<'a> {
    pub(super) async fn start(customers: CustomerFile, arguments: &'a Arguments) -> Result<Self> {
        let servers = Postgres::start(false).await?;
        servers.execute(SCHEMA)?;
        servers.execute(&create_table(arguments.shape))?;
        servers.execute(INDEXES)?;
        Ok(Self { servers, customers, arguments })
    }

    /// Checks the result of a task, unless the task has done so itself.
    fn check(&self, task: Task) -> Result<()> {
        match task {
            Task::Import | Task::Restart | Task::Restore => {
                self.customers.check_count(self.servers.select(COUNT)?)
            }
            Task::Export => self.customers.check_export(),
            Task::Backup => self.servers.verify_backup(),
            Task::Upgrade => {
                self.customers.check_cents(self.servers.select("select sum(cents) from customers")?)
            }
            _ => Ok(()),
        }
    }

    async fn time_sql(&self, statements: &str) -> Result<Values> {
        time(async || self.servers.execute(statements)).await
    }

    fn import(&self) -> Result<()> {
        let mut import = self.servers.psql("copy customers from stdin csv header");
        output_of(import.stdin(File::open(self.customers.path())?)).map(drop)
    }

    fn export(&self) -> Result<()> {
        let mut export = self.servers.psql("copy customers to stdout csv");
        output_of(export.stdout(File::create(self.customers.export_path())?)).map(drop)
    }

    /// Copies the table through a pipe. Like the table of a mirror, the copy has only its primary key.
    async fn mirror(&self) -> Result<Values> {
        let copy = Postgres::start_single().await?;
        copy.execute(&create_table(self.arguments.shape))?;
        let times = time(async || {
            let (reader, writer) = io::pipe()?;
            let _export =
                Process::spawn(self.servers.psql("copy customers to stdout").stdout(writer));
            output_of(copy.psql("copy customers from stdin").stdin(reader)).map(drop)
        });
        let times = times.await?;
        self.customers.check_count(copy.select(COUNT)?)?;
        Ok(times)
    }
}

fn create_table(shape: Shape) -> String {
    let id = if shape == Shape::TextKeys { "text" } else { "bigint" };
    let note = if shape == Shape::Nested { "jsonb" } else { "text" };
    format!(
        "create table customers (id {id} primary key, email text not null, name text not null, \
         city text not null, note {note} not null, euros bigint not null)"
    )
}
