//! `quorate backup compare`: runs archived commands with a new module, and shows each answer that would differ.

use std::path::PathBuf;

use clap::Args;
use quorate_backup::compare::{Candidate, Difference, Summary, compare};
use quorate_backup::time::Moment;
use quorate_operator::Progress as _;
use serde::Serialize;
use serde_json::json;

use super::location::ArchiveArgs;
use super::moment::parse_time;
use super::replay::{ThisHost, warn_of_damage};
use super::search::{OriginOutput, cell, check_no_gap, describe_searched};
use crate::error::{CliError, ErrorKind, Result, Slug};
use crate::module_file::read_module;
use crate::options::{Format, GlobalArgs};
use crate::payload::read_module_argument;
use crate::terminal::output::{print, print_json, print_result};

pub(crate) const HELP: &str = "\
Activates the module on a copy of the data at the start time, with its migration, and runs all later
commands there. Exits with code 6 if an answer, request or failure differs. The cluster is not
involved. JSON has a line for each difference, and then one with the numbers.

Examples:
  quorate backup compare --module target/tools.wasm
  quorate backup compare --from s3://backups/orders --module target/tools.wasm --since 7d";

#[derive(Debug, Args)]
pub(crate) struct BackupCompareArgs {
    /// File with the new module
    #[arg(long, value_name = "FILE")]
    module: PathBuf,
    /// Argument for the migration, at most 64 KiB; @FILE reads a file
    #[arg(long, value_name = "TEXT|@FILE")]
    argument: Option<String>,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Start at this time, such as 2026-12-26T09:10:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_time)]
    since: Moment,
    /// Pass although calls that trapped now succeed
    #[arg(long)]
    accept_fixed_traps: bool,
}

#[derive(Debug, Serialize)]
struct DifferenceOutput {
    /// The operation in the log that was answered.
    #[serde(flatten)]
    origin: OriginOutput,
    /// The answer that the client got.
    was: String,
    /// The answer of the new module.
    would: String,
}

pub(crate) async fn run(args: &BackupCompareArgs, options: &GlobalArgs) -> Result {
    let source = args.archive.source(options)?;
    let code = read_module(&args.module)?;
    let argument = read_module_argument(args.argument.as_deref())?;
    let store = source.open().await?;
    let reader = args.archive.reader(&*store).await?;
    // An archive may have several timelines (histories of the data). Only the current one is compared.
    let archive = reader.current()?;
    // The host gives the replay an engine, temporary files and a progress bar.
    let host = ThisHost::with_module_log(options)?;
    let print_difference = |Difference { origin, was, would }| {
        let difference = DifferenceOutput { origin: origin.into(), was, would };
        host.progress.suspend(|| match options.output {
            Format::Json => print_json(&difference),
            Format::Text => print(&difference.text()),
        })
    };
    let candidate = Candidate { code: &code, argument: &argument };
    let summary =
        compare(&archive, &host, candidate, *args.since.start(), print_difference).await?;
    host.progress.end();
    warn_of_damage(&archive);

    let Summary { searched, compared, events, differing, fixed, extended, skipped } = &summary;
    let numbers = json!({
        "compared": compared, "differing": differing, "extended": extended, "skipped": skipped,
        "events": events, "fixed": fixed,
    });
    print_result(&numbers, |_| summary_text(&summary), options)?;
    if differing > fixed {
        let text = "the new module gives different answers, requests or failures";
        return Err(CliError::new(ErrorKind::ModuleRejected, Slug::ModuleAnswersDiffer, text)
            .hint("the first difference may be the cause of later ones"));
    }
    if *fixed > 0 && !args.accept_fixed_traps {
        let text = "the only difference is that calls which trapped now succeed";
        return Err(CliError::new(ErrorKind::ModuleRejected, Slug::ModuleAnswersDiffer, text)
            .hint("if you want this, repeat the command with --accept-fixed-traps"));
    }
    if *compared == 0 {
        let text = "there are no commands to compare in this time";
        return Err(
            CliError::refused(Slug::ArchiveIncomplete, text).hint("start earlier, with --since")
        );
    }
    // Fail if the archive has a gap in this time, because the missing commands may hide differences.
    check_no_gap(searched)
}

impl DifferenceOutput {
    fn text(&self) -> String {
        let shown =
            |answer: &str| if answer.is_empty() { "(empty)".to_owned() } else { cell(answer) };
        let was = shown(&self.was);
        let would = shown(&self.would);
        format!("{}\n  was    {was}\n  would  {would}", self.origin.row())
    }
}

fn summary_text(summary: &Summary) -> String {
    let Summary { searched, compared, events, differing, fixed, extended, skipped } = summary;
    let entries = describe_searched(searched);
    let mut text = format!("{differing} of {} operations differ, in {entries}", compared + events);
    if *fixed > 0 {
        text += &format!("\n{fixed} of these trapped, and now succeed");
    }
    if *extended > 0 {
        text += &format!("\n{extended} answers only have new fields");
    }
    if *skipped > 0 {
        text += &format!(
            "\n{skipped} were not compared: they are from a migration, or from an earlier module that \
             this one cannot replace"
        );
    }
    text
}
