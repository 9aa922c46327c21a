//! `quorate snapshot inspect`: checks a snapshot file, and says what it contains.

use std::path::PathBuf;

use clap::Args;
use quorate_admin_api::{Collections, rfc3339};
use quorate_core::query;
use quorate_core::records::ActiveModule;
use quorate_core::state::Fault;
use quorate_operator::Progress as _;
use serde::Serialize;

use crate::commands::data::list::collections_text;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::snapshot_file::SnapshotFile;
use crate::terminal::output::{format_fields, print_result};

pub(crate) const HELP: &str = "\
Reads the whole file, and checks all its hashes. The exit code is 1 if the file is damaged, cut off,
or not a snapshot. Needs no cluster.

Examples:
  quorate snapshot inspect today.snapshot
  gzip -dc today.snapshot.gz | quorate snapshot inspect - -o json";

#[derive(Debug, Args)]
pub(crate) struct SnapshotInspectArgs {
    /// Snapshot file, or - for standard input
    file: PathBuf,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct InspectOutput {
    cluster_id: String,
    /// The last entry in the snapshot.
    index: String,
    /// Time of that entry.
    time: String,
    /// Name and version of the active module.
    module: Option<String>,
    /// Name and version of the module of an unfinished migration.
    migrating_to: Option<String>,
    /// The version of the state machine's behaviour that all nodes share.
    core_level: u32,
    sessions: u64,
    bytes: u64,
    #[serde(flatten)]
    data: Collections,
}

pub(crate) fn run(args: &SnapshotInspectArgs, options: &GlobalArgs) -> Result {
    let mut file = SnapshotFile::open(&args.file, options)?;
    // Without a limit on the effort, every key of each collection is counted.
    let effort_max = u64::MAX;
    let data = quorate_rows::collections(&mut file, effort_max)?;
    file.check_rest()?;
    file.progress.end();
    let output = InspectOutput::new(&file, data).map_err(|fault| file.refusal(&fault.message))?;
    print_result(&output, InspectOutput::text, options)
}

impl InspectOutput {
    fn new(file: &SnapshotFile, data: Collections) -> Result<Self, Fault> {
        // The metadata has the records of `core`, such as the active module, without the module's own data.
        let state = &file.metadata;
        let meta = query::meta(state)?;
        let module = query::active_module(state)?.map(|active| name_and_version(&active));
        let migrating_to =
            query::migration(state)?.map(|migration| name_and_version(&migration.next));
        Ok(Self {
            cluster_id: hex::encode(file.header.cluster),
            index: file.header.index.to_string(),
            time: rfc3339(meta.time_us),
            module,
            migrating_to,
            core_level: query::levels(state)?.core,
            sessions: meta.sessions,
            bytes: file.bytes,
            data,
        })
    }

    fn text(&self) -> String {
        let mut module = self.module.clone().unwrap_or_else(|| "none".to_owned());
        if let Some(next) = &self.migrating_to {
            module += &format!("; a restored cluster continues the migration to {next}");
        }
        let fields = format_fields(&[
            ("file", format!("{} bytes, all hashes are correct", self.bytes)),
            ("cluster", self.cluster_id.clone()),
            ("entry", format!("{} of {}", self.index, self.time)),
            ("module", module),
            ("core level", self.core_level.to_string()),
            ("sessions", self.sessions.to_string()),
        ]);
        format!("{fields}\n\n{}", collections_text(&self.data))
    }
}

fn name_and_version(module: &ActiveModule) -> String {
    format!("{} {}", module.manifest.name, module.manifest.version)
}
