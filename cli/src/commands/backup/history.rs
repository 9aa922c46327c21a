//! `quorate backup history`: shows the operations that changed a key.

use clap::Args;
use quorate_admin_api::Entry;
use quorate_admin_api::data::stored_keys;
use quorate_backup::Archive;
use quorate_backup::history::{Change, history};
use quorate_backup::time::Moment;
use serde::Serialize;

use super::location::ArchiveArgs;
use super::replay::{
    OriginOutput, ThisHost, cell, check_no_gap, describe, parse_time, warn_of_damage,
};
use crate::error::{CliError, Result};
use crate::exit_code::Exit;
use crate::options::{Format, GlobalArgs};
use crate::terminal::output::{print, print_json};

pub(crate) const HELP: &str = "\
Replays the log, and prints each change of the key with the value afterwards, oldest first. The
caller is the name of an authenticated client. JSON has a line for each change, with whole values.

Examples:
  quorate backup history values color
  quorate backup history --from s3://backups/orders --since 2h loans drill";

#[derive(Debug, Args)]
pub(crate) struct BackupHistoryArgs {
    /// Collection, as `quorate data list` names it
    collection: String,
    /// Key, as `quorate data list` shows it; an Item has none
    #[arg(allow_negative_numbers = true)]
    key: Option<String>,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Start at this time, such as 2026-12-26T09:10:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_time)]
    since: Moment,
}

#[derive(Debug, Serialize)]
struct ChangeOutput {
    #[serde(flatten)]
    origin: OriginOutput,
    timeline: String,
    /// `None` if the key was deleted.
    value: Option<Entry>,
}

pub(crate) async fn run(args: &BackupHistoryArgs, options: &GlobalArgs) -> Result {
    let keys = stored_keys(&args.collection, args.key.as_deref().unwrap_or_default());
    let keys = keys.map_err(CliError::input)?;
    let store = args.archive.store(options).await?;
    let reader = args.archive.reader(&*store).await?;
    let (current, since_us) = (reader.current()?, *args.since.start());
    let mut archives: Vec<_> =
        reader.timelines().into_iter().map(|it| reader.archive(it)).collect();
    archives.retain(|archive| {
        let reaches = archive.catalog.spans().last().is_some_and(|span| span.to_us >= since_us);
        reaches || archive.timeline == current.timeline
    });
    let mut result = Ok(Exit::OK);
    for archive in &archives {
        if archives.len() > 1 && options.output == Format::Text {
            eprintln!("timeline {}:", archive.timeline);
        }
        match search(archive, &keys, since_us, options).await {
            // A gap in one timeline must not hide the changes in the next.
            Err(error) if error.exit() == Exit::REFUSED => result = result.and(Err(error)),
            searched => _ = searched?,
        }
    }
    result
}

async fn search(
    archive: &Archive<'_>,
    keys: &[Vec<u8>],
    since_us: u64,
    options: &GlobalArgs,
) -> Result {
    let (host, mut count) = (ThisHost::new(options)?, 0_u64);
    let show = |Change { origin, key, value }| {
        let value = value.map(|value| Entry::new(&key, &value));
        let change =
            ChangeOutput { origin: origin.into(), timeline: archive.timeline.to_string(), value };
        count += 1;
        host.progress.suspend(|| match options.output {
            Format::Json => print_json(&change),
            Format::Text if count == 1 => {
                print(&format!("{} => VALUE AFTERWARDS\n{}", OriginOutput::HEADER, change.row()))
            }
            Format::Text => print(&change.row()),
        })
    };
    let searched = history(archive, &host, keys, since_us, show).await?;
    host.progress.end();
    warn_of_damage(archive);
    if options.output == Format::Text {
        let advice =
            if count == 0 { "; check the key with `quorate data list`, and --since" } else { "" };
        eprintln!("changes in {}: {count}{advice}", describe(&searched));
    }
    check_no_gap(&searched)
}

impl ChangeOutput {
    fn row(&self) -> String {
        const DELETED: &str = "(deleted)";
        let value = match self.value.as_ref().map(|value| cell(&value.value_text())) {
            None => DELETED.to_owned(),
            Some(value) if value == DELETED => format!("{value:?}"),
            Some(value) => value,
        };
        format!("{} => {value}", self.origin.row())
    }
}
