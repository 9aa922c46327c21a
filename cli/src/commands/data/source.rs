//! The source from which `quorate data` reads: a cluster, or a snapshot file.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::Args;
use quorate_admin_api::{DataAt, Entries, EntrySelection};
use quorate_core::state::Fault;
use quorate_operator::{AdminClient, Cluster, CountedCollections, RequestError, UnconfirmedPolicy};
use quorate_rows::{DeclaredKeys, RowReader, RowReading};

use crate::error::{CliError, Result, Slug};
use crate::module_file::admission::reusing_engine;
use crate::options::{Format, GlobalArgs};
use crate::snapshot_file::SnapshotFile;
use crate::snapshot_file::target::download_to_temporary_file;

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// Read this snapshot file instead of the cluster; - is standard input
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Read without a majority; the data may lack acknowledged commands
    #[arg(long, conflicts_with = "snapshot")]
    pub(super) stale: bool,
}

/// With `--snapshot`, a command needs no cluster.
impl SourceArgs {
    pub(super) fn is_file(&self) -> bool {
        self.snapshot.is_some()
    }

    pub(super) async fn collections(
        &self,
        options: &GlobalArgs,
    ) -> Result<DataAt<CountedCollections>> {
        let ask =
            async |node: AdminClient| node.count_collections(self.stale, options.timeout).await;
        // In a file, all keys are counted.
        let effort_max = u64::MAX;
        self.read(options, |file| Ok(quorate_rows::collections(file, effort_max)?.into()), ask)
            .await
    }

    pub(super) async fn entries(
        &self,
        selection: EntrySelection,
        form: RowForm,
        options: &GlobalArgs,
    ) -> Result<DataAt<Entries>> {
        let selection = EntrySelection { stale: self.stale, ..selection };
        let ask = async |node: AdminClient| node.entries(&selection).await;
        let read_file = |file: &mut SnapshotFile| {
            with_module(file, form, |file, keys, read| {
                quorate_rows::entries(file, keys, &selection, read)
            })
        };
        self.read(options, read_file, ask).await
    }

    /// Opens the file, or downloads a snapshot of the cluster.
    pub(super) async fn snapshot(&self, options: &GlobalArgs) -> Result<SnapshotFile> {
        if let Some(path) = &self.snapshot {
            return SnapshotFile::open(path, options);
        }
        let file =
            download_to_temporary_file(&options.cluster_with_data().await?, self.stale, options)
                .await?;
        self.warn_if_stale();
        SnapshotFile::new(&file, "the snapshot of the cluster".to_owned(), options)
    }

    /// Gets the same data in one of two ways: with `read_file` from the snapshot, or with `ask` from a node.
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
        let cluster = options.cluster_with_data().await?;
        let answer = self.ask(&cluster, ask).await?;
        self.warn_if_stale();
        Ok(answer)
    }

    /// Sends one request to the node that has the data.
    pub(super) async fn ask<T>(
        &self,
        cluster: &Cluster,
        ask: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        if self.stale {
            // Ask the node that has applied the most entries, which needs no majority.
            return cluster.ask_newest(ask).await;
        }
        let answer = cluster.ask_leader(UnconfirmedPolicy::Retry, ask).await;
        answer.map_err(|error| match error.slug() {
            Slug::NoLeader => {
                error.hint("if the majority is lost, --stale shows the data that is left")
            }
            _ => error,
        })
    }

    pub(super) fn warn_if_stale(&self) {
        if self.stale {
            tracing::warn!("the data may lack acknowledged commands, because of --stale");
        }
    }
}

/// The form in which a command needs the rows.
#[derive(Debug, Clone, Copy)]
pub(super) enum RowForm {
    Stored,
    ReadByModule,
}

/// Asks the module about a stored key and its value.
pub(super) type ReadRow<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<RowReading>;

/// Runs `work` with the active module of a snapshot. Stored rows can do without the module, if it does not load.
pub(super) fn with_module<T>(
    file: &mut SnapshotFile,
    form: RowForm,
    work: impl FnOnce(&mut SnapshotFile, &DeclaredKeys, ReadRow<'_>) -> Result<T>,
) -> Result<T> {
    let failed = |fault: Fault| {
        CliError::host(fault.message).hint("`quorate data export` alone needs no module")
    };
    let engine = file.read_active_module()?.map(|_| reusing_engine()).transpose();
    let loaded = match &engine {
        Ok(Some(engine)) => RowReader::new(&file.metadata, engine),
        Ok(None) => Ok(RowReader::default()),
        Err(error) => Err(Fault::new(error.message())),
    };
    let mut reader = match (loaded, form) {
        (Err(fault), RowForm::Stored) => {
            tracing::warn!("the types of the keys are unknown: {}", fault.message);
            RowReader::default()
        }
        (loaded, _) => loaded.map_err(failed)?,
    };
    let keys = DeclaredKeys::new(reader.declared().unwrap_or_default());
    work(file, &keys, &mut |key, value| match form {
        RowForm::Stored => Ok(RowReading::default()),
        RowForm::ReadByModule => reader.read(key, value).map_err(failed),
    })
}

/// Tells people on standard error how new the data is. JSON has the index as a field.
pub(super) fn note_index(index: impl Display, options: &GlobalArgs) {
    if options.output == Format::Text {
        // Standard error may be closed, as after `2>&1 | head`.
        let _ = writeln!(io::stderr(), "as of entry {index}");
    }
}
