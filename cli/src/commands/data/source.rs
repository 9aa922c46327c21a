//! The place from which `quorate data` reads: a cluster, or a snapshot file.

use std::cmp::Reverse;
use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::Args;
use quorate_admin_api::{Collections, DataAt, Entries, EntrySelection, data};
use tokio::time::Instant;

use crate::client::admin_api::AdminClient;
use crate::client::any_node::{ADMIN_HINT, first_answer, share_of_time};
use crate::client::http::RequestError;
use crate::client::leader::{UnconfirmedPolicy, ask_leader};
use crate::client::survey::Survey;
use crate::commands::snapshot::save::to_temporary_file;
use crate::error::{Result, Slug};
use crate::options::{Format, GlobalArgs};
use crate::snapshot_file::SnapshotFile;

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// Read this snapshot file instead of the cluster; - is standard input
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Read without a majority; the data may lack acknowledged commands
    #[arg(long, conflicts_with = "snapshot")]
    stale: bool,
}

impl SourceArgs {
    pub(super) async fn collections(&self, options: &GlobalArgs) -> Result<DataAt<Collections>> {
        let ask = async |admin: AdminClient| admin.collections(self.stale).await;
        self.read(options, |file| data::collections(file, u64::MAX), ask).await
    }

    pub(super) async fn entries(
        &self,
        selection: EntrySelection,
        options: &GlobalArgs,
    ) -> Result<DataAt<Entries>> {
        let selection = EntrySelection { stale: self.stale, ..selection };
        let ask = async |admin: AdminClient| admin.entries(&selection).await;
        self.read(options, |file| data::entries(file, &selection), ask).await
    }

    /// Opens the file, or downloads a snapshot of the cluster.
    pub(super) async fn snapshot(&self, options: &GlobalArgs) -> Result<SnapshotFile> {
        if let Some(path) = &self.snapshot {
            return SnapshotFile::open(path, options);
        }
        let file = to_temporary_file(self.stale, options).await?;
        self.warn_if_stale();
        SnapshotFile::new(&file, "the snapshot of the cluster".to_owned(), options)
    }

    async fn read<T>(
        &self,
        options: &GlobalArgs,
        read_file: impl FnOnce(&mut SnapshotFile) -> Result<T>,
        ask: impl AsyncFn(AdminClient) -> Result<DataAt<T>, RequestError>,
    ) -> Result<DataAt<T>> {
        if let Some(path) = &self.snapshot {
            let mut file = SnapshotFile::open(path, options)?;
            let data = read_file(&mut file)?;
            return Ok(DataAt { node_id: None, index: file.header.index, stale: false, data });
        }
        if self.stale {
            return ask_newest_node(options, ask).await.inspect(|_| self.warn_if_stale());
        }
        let answer = ask_leader(options, UnconfirmedPolicy::Retry, ask).await;
        answer.map_err(|error| match error.slug() {
            Slug::NoLeader => {
                error.hint("if the majority is lost, --stale shows the data that is left")
            }
            _ => error,
        })
    }

    fn warn_if_stale(&self) {
        if self.stale {
            tracing::warn!("the data may lack acknowledged commands, because of --stale");
        }
    }
}

async fn ask_newest_node<T>(
    options: &GlobalArgs,
    ask: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
) -> Result<T> {
    let deadline = Instant::now() + options.timeout;
    let mut nodes = Survey::take(options, share_of_time(deadline, 3)).await?.nodes;
    nodes.sort_by_key(|node| Reverse(node.status.as_ref().ok().map(|it| it.applied_index)));
    let admins: Vec<String> = nodes.into_iter().map(|node| node.member.admin).collect();
    first_answer(&admins, deadline, ADMIN_HINT, async |admin| Ok(ask(admin).await?)).await
}

/// Tells people on standard error how new the data is. JSON has the index as a field.
pub(super) fn note_index(index: u64, options: &GlobalArgs) {
    if options.output == Format::Text {
        // After `2>&1 | head`, nobody reads it.
        let _ = writeln!(io::stderr(), "as of entry {index}");
    }
}
