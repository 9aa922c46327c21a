//! Runs PostgreSQL from Debian's package: a primary and two standbys, of which one must have each commit on disk.
//!
//! PostgreSQL does not fit the trait `System`, through which the other compared systems are started: a standby begins
//! as a copy of the running primary, a server has one port and many processes, and it does not run as root.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::num::ParseIntError;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use quorate_tests::{Usage, wait_for};
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::delays;
use super::servers::ServerGroup;
use crate::{disk, output_of};

const INSTALL: &str = "PostgreSQL is not installed: apt install postgresql";
/// Has a directory for each installed version.
const VERSIONS: &str = "/usr/lib/postgresql";

/// Settings of all servers, besides the port and `shared_buffers`. tools/bench/README.md gives the reasons.
const SETTINGS: [&str; 7] = [
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "max_connections=600",
    "max_wal_size=16GB",
    "wal_keep_size=1GB",
    "wal_retrieve_retry_interval=50ms",
    "random_page_cost=1.1",
];
/// The configuration of a primary that has standbys.
const SYNCHRONOUS: &str = "synchronous_standby_names = 'ANY 1 (*)'\n";
/// Only this role can connect. It needs no password, so it must not be a superuser.
const ROLE: &str = "create role bank login replication in role pg_read_all_stats, pg_checkpoint; \
                    grant all on schema public to bank; \
                    grant create on database postgres to bank;\n";
const ACCESS: &str = "host all,replication bank 127.0.0.1/32 trust\n";
const STANDBYS: [usize; 2] = [1, 2];
const COUNT_STANDBYS: &str = "select count(*) from pg_stat_replication where sync_state = 'quorum'";
const COUNT_LAGGING: &str =
    "select count(*) from pg_stat_replication where replay_lsn < pg_current_wal_flush_lsn()";
/// A commit that waits for a standby, as that of any write does.
const WRITE: &str = "select pg_logical_emit_message(true, 'bench', '')";
const DATABASE_SIZE: &str = "select pg_database_size(current_database())";
/// The directory of [`Postgres::back_up`].
const BACKUP: &str = "backup";

/// The servers. Dropping them stops them, and deletes their data.
pub(super) struct Postgres {
    /// The running servers. The primary comes first.
    processes: Vec<Child>,
    addresses: [SocketAddr; 3],
    /// The address at which the standbys call the primary.
    upstream: SocketAddr,
    /// The directory with PostgreSQL's programs.
    programs: PathBuf,
    directory: TempDir,
    is_root: bool,
}

/// Returns true if this process runs as root.
pub(super) fn is_root() -> Result<bool> {
    Ok(fs::metadata("/proc/self")?.uid() == 0)
}

/// Returns the directory with the programs of the newest installed version.
pub(super) fn programs() -> Result<PathBuf> {
    let versions = fs::read_dir(VERSIONS).context(INSTALL)?.flatten();
    let directories = versions.map(|version| version.path().join("bin"));
    directories.filter(|directory| directory.join("postgres").exists()).max().context(INSTALL)
}

impl Postgres {
    /// Starts the servers, and waits until both standbys are synchronous. With `is_delayed`, they reach the primary
    /// through a proxy that delays the traffic.
    pub(super) async fn start(is_delayed: bool) -> Result<Self> {
        let mut postgres = Self::create()?;
        if is_delayed {
            postgres.upstream = delays::relay(postgres.upstream)?;
        }
        fs::write(postgres.path(&data(0)).join("postgresql.auto.conf"), SYNCHRONOUS)?;
        postgres.start_primary().await?;
        postgres.add_standbys().await?;
        postgres.sync()?;
        Ok(postgres)
    }

    /// Starts a server without standbys.
    pub(super) async fn start_single() -> Result<Self> {
        let mut postgres = Self::create()?;
        postgres.start_primary().await?;
        postgres.sync()?;
        Ok(postgres)
    }

    /// Creates the data of the primary. Starts no server.
    fn create() -> Result<Self> {
        let is_root = is_root()?;
        let directory = if is_root { directory_for_postgres()? } else { disk::temporary_folder()? };
        let addresses = free_addresses()?;
        let upstream = addresses[0];
        let programs = programs()?;
        let postgres =
            Self { processes: Vec::new(), addresses, upstream, programs, directory, is_root };

        let options = ["--no-sync", "--no-locale", "--encoding=UTF8", "--pgdata", &data(0)];
        output_of(postgres.command("initdb").args(options))?;
        fs::write(postgres.path(&data(0)).join("pg_hba.conf"), ACCESS)?;
        let script = postgres.path("role.sql");
        fs::write(&script, ROLE)?;
        let mut single_user = postgres.command("postgres");
        single_user.args(["--single", "-D", &data(0), "-c", "exit_on_error=on", "postgres"]);
        output_of(single_user.stdin(File::open(script)?))?;
        Ok(postgres)
    }

    /// Writes the new files to disk. Otherwise the kernel would do that during a measurement.
    fn sync(&self) -> Result<()> {
        output_of(Command::new("sync").arg("--file-system").arg(self.directory.path())).map(drop)
    }

    async fn start_primary(&mut self) -> Result<()> {
        self.start_server()?;
        self.wait_for_answer("the primary answers", "select 0", 0).await
    }

    /// Copies the primary twice at the same time, and waits until both copies are synchronous standbys.
    async fn add_standbys(&mut self) -> Result<()> {
        let copies = STANDBYS.map(|standby| {
            let mut copy = self.base_backup(&data(standby));
            spawn_blocking(move || output_of(copy.arg("--write-recovery-conf")))
        });
        for copy in copies {
            copy.await??;
            self.start_server()?;
        }
        self.wait_for_answer("both standbys are synchronous", COUNT_STANDBYS, STANDBYS.len()).await
    }

    /// Returns the command that copies the primary. A standby keeps the address from which it was copied.
    fn base_backup(&self, directory: &str) -> Command {
        let mut copy = self.command("pg_basebackup");
        copy.args(["--pgdata", directory, "--dbname", &url(self.upstream), "--checkpoint=fast"]);
        copy
    }

    /// Starts the next server, whose data must exist.
    fn start_server(&mut self) -> Result<()> {
        let n = self.processes.len();
        let mut command = self.command("postgres");
        command.args(["-D", &data(n), "-p", &self.addresses[n].port().to_string()]);
        // PostgreSQL's manual recommends a quarter of the memory, which three servers share here.
        command.args(["-c", &format!("shared_buffers={}kB", memory_kib()? / 4 / 3)]);
        for setting in SETTINGS {
            command.args(["-c", setting]);
        }
        let log = File::create(self.log(n))?;
        self.processes.push(command.stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    /// Stops all servers without a checkpoint, so that they must recover at their next start.
    pub(super) fn crash(&mut self) {
        while let Some(mut process) = self.processes.pop() {
            // After SIGKILL, the server's shared memory would remain.
            let mut stop = self.command("pg_ctl");
            stop.args(["stop", "--mode=immediate", "-D", &data(self.processes.len())]);
            if output_of(&mut stop).is_err() {
                let _ = process.kill();
            }
            let _ = process.wait();
        }
    }

    /// Starts all servers after [`Self::crash`], and returns when a write has succeeded.
    pub(super) async fn restart(&mut self) -> Result<()> {
        self.start_server()?;
        STANDBYS.iter().try_for_each(|_| self.start_server())?;
        wait_for("a write succeeds", async || self.execute(WRITE).ok()).await
    }

    pub(super) fn back_up(&self) -> Result<()> {
        output_of(&mut self.base_backup(BACKUP)).map(drop)
    }

    pub(super) fn verify_backup(&self) -> Result<()> {
        output_of(self.command("pg_verifybackup").arg(BACKUP)).map(drop)
    }

    /// Stops all servers, and deletes their data. The backup stays.
    pub(super) fn lose_data(&mut self) -> Result<()> {
        self.crash();
        Ok((0..self.addresses.len()).try_for_each(|n| fs::remove_dir_all(self.path(&data(n))))?)
    }

    /// Starts all servers from the backup after [`Self::lose_data`], and returns when a write has succeeded.
    pub(super) async fn restore(&mut self) -> Result<()> {
        output_of(
            Command::new("cp").arg("--archive").args([self.path(BACKUP), self.path(&data(0))]),
        )?;
        self.start_primary().await?;
        self.add_standbys().await?;
        self.execute(WRITE)
    }

    /// Waits until the standbys have applied all changes.
    pub(super) async fn wait_for_replay(&self) -> Result<()> {
        self.wait_for_answer("the standbys have caught up", COUNT_LAGGING, 0).await
    }

    async fn wait_for_answer(&self, why: &str, query: &str, wanted: usize) -> Result<()> {
        let answered =
            wait_for(why, async || self.select(query).ok().filter(|n: &usize| *n == wanted));
        let log = |n| fs::read_to_string(self.log(n)).unwrap_or_default();
        answered
            .await
            .map(drop)
            .with_context(|| (0..self.processes.len()).map(log).collect::<String>())
    }

    /// Returns the URL of the primary.
    pub(super) fn url(&self) -> String {
        url(self.addresses[0])
    }

    /// Returns the command that runs `statements` on the primary, in one transaction.
    pub(super) fn psql(&self, statements: &str) -> Command {
        let mut psql = self.command("psql");
        psql.args(["--no-psqlrc", "--tuples-only", "--command", statements, &self.url()]);
        psql
    }

    pub(super) fn execute(&self, statements: &str) -> Result<()> {
        output_of(&mut self.psql(statements)).map(drop)
    }

    /// Runs a query whose answer is one integer.
    pub(super) fn select<N: FromStr<Err = ParseIntError>>(&self, query: &str) -> Result<N> {
        Ok(output_of(&mut self.psql(query))?.trim().parse()?)
    }

    /// Returns a command that runs a program of PostgreSQL. If this process is root, the program runs as the user
    /// postgres.
    fn command(&self, program: &str) -> Command {
        let program = self.programs.join(program);
        let first = if self.is_root { Path::new("setpriv") } else { program.as_path() };
        let mut command = Command::new(first);
        if self.is_root {
            command.args(["--reuid=postgres", "--regid=postgres", "--init-groups"]).arg(&program);
        }
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command
    }

    fn log(&self, n: usize) -> PathBuf {
        self.path(&format!("{n}.log"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl ServerGroup for Postgres {
    async fn leader(&mut self) -> Result<usize> {
        Ok(0)
    }

    fn client_addresses(&self) -> Vec<String> {
        self.addresses.iter().map(SocketAddr::to_string).collect()
    }

    /// A server has a child process for each connection, and for each background task.
    fn usages(&self) -> Result<Vec<Usage>> {
        let mut usages = Vec::new();
        for process in &self.processes {
            let id = process.id();
            usages.push(Usage::of(id)?);
            for child in
                fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?.split_whitespace()
            {
                // The child may have ended since.
                usages.extend(Usage::of(child.parse()?).ok());
            }
        }
        Ok(usages)
    }

    fn data_bytes(&self) -> Result<u64> {
        self.select(DATABASE_SIZE)
    }

    fn kill(&mut self, _n: usize) -> Result<()> {
        bail!("PostgreSQL has no automatic failover")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
    }
}

/// Creates a directory for the user postgres, who may have no access to the usual temporary directory of this program.
fn directory_for_postgres() -> Result<TempDir> {
    let directory = TempDir::new_in("/var/tmp")?;
    let device = |directory: &TempDir| fs::metadata(directory.path()).map(|found| found.dev());
    ensure!(
        device(&directory)? == device(&disk::temporary_folder()?)?,
        "/var/tmp is not on the disk of the other systems, so do not run this as root"
    );
    output_of(Command::new("chown").arg("postgres").arg(directory.path()))?;
    Ok(directory)
}

fn free_addresses() -> Result<[SocketAddr; 3]> {
    // Keep all ports until the last one is found, so that they differ.
    let listen = || TcpListener::bind("127.0.0.1:0");
    let [primary, first, second] = [listen()?, listen()?, listen()?];
    Ok([primary.local_addr()?, first.local_addr()?, second.local_addr()?])
}

/// Returns the name of the data directory of server `n`.
fn data(n: usize) -> String {
    format!("server-{n}")
}

fn url(address: SocketAddr) -> String {
    format!("postgresql://bank@{address}/postgres?sslmode=disable&gssencmode=disable")
}

fn memory_kib() -> Result<u64> {
    let information = fs::read_to_string("/proc/meminfo")?;
    let total = information.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    Ok(total.context("meminfo without MemTotal")?.trim().trim_end_matches(" kB").parse()?)
}
