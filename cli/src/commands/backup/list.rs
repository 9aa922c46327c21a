//! `quorate backup list`: shows what an archive can restore.

use std::time::Duration;

use bytesize::ByteSize;
use quorate_backup::TimelineId;
use quorate_backup::time::{show, show_duration};
use serde::Serialize;

use super::location::ArchiveArgs;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Each row is a span in which the state of every entry can be extracted. A restore begins a new
timeline, and so do disks that were put back. Gaps are listed below. Reads only the names of the
objects; `quorate backup verify` checks their content.

Examples:
  quorate backup list --from s3://backups/orders";

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ListOutput {
    spans: Vec<SpanOutput>,
    gaps: Vec<GapOutput>,
    /// Clusters that have no complete snapshot.
    incomplete: Vec<String>,
    /// The retention of the newest timeline, if it is recorded.
    keep_seconds: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct SpanOutput {
    #[serde(flatten)]
    entries: Entries,
    from: String,
    to: String,
    /// No command is missing up to this time. It is later than `to` if the cluster was idle.
    complete_until: String,
    snapshots: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct GapOutput {
    #[serde(flatten)]
    entries: Entries,
    accepted: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Entries {
    cluster_id: String,
    timeline: String,
    first_index: String,
    last_index: String,
}

pub(crate) async fn run(args: &ArchiveArgs, options: &GlobalArgs) -> Result {
    let store = args.store(options).await?;
    let reader = args.reader(&*store).await?;
    let entries = |timeline: TimelineId, first: u64, last: u64| Entries {
        cluster_id: timeline.cluster.to_string(),
        timeline: timeline.to_string(),
        first_index: first.to_string(),
        last_index: last.to_string(),
    };
    let mut output = ListOutput::default();
    for timeline in reader.timelines() {
        let archive = reader.archive(timeline);
        let spans = archive.catalog.spans();
        output.incomplete.extend(spans.is_empty().then(|| timeline.cluster.to_string()));
        output.spans.extend(spans.iter().map(|span| SpanOutput {
            entries: entries(timeline, span.first, span.last),
            from: show(span.from_us),
            to: show(span.to_us),
            complete_until: show(archive.complete_until(span)),
            snapshots: span.snapshots,
            bytes: span.bytes,
        }));
        output.keep_seconds = archive.keep().map(|keep| keep.as_secs());
    }
    output.incomplete.retain(|it| output.spans.iter().all(|span| span.entries.cluster_id != *it));
    output.gaps.extend(reader.losses().iter().map(|loss| GapOutput {
        entries: entries(loss.timeline, loss.first, loss.last),
        accepted: loss.is_accepted,
    }));
    print_result(&output, ListOutput::text, options)
}

impl ListOutput {
    fn text(&self) -> String {
        let rows =
            self.spans.iter().map(|SpanOutput { entries, from, to, snapshots, bytes, .. }| {
                vec![
                    entries.timeline.clone(),
                    from.clone(),
                    to.clone(),
                    format!("{}..{}", entries.first_index, entries.last_index),
                    snapshots.to_string(),
                    ByteSize(*bytes).to_string(),
                ]
            });
        let mut text =
            format_table(&["TIMELINE", "FROM", "TO", "ENTRIES", "SNAPSHOTS", "SIZE"], rows);
        if let Some(span) = self.spans.last().filter(|span| span.complete_until != span.to) {
            text += &format!("\nno later entry until {}", span.complete_until);
        }
        if let Some(keep) = self.keep_seconds {
            text += &format!("\nretention: {}", show_duration(Duration::from_secs(keep)));
        }
        for GapOutput { entries: Entries { timeline, first_index, last_index, .. }, accepted } in
            &self.gaps
        {
            let remark = if *accepted { " (accepted)" } else { "" };
            text +=
                &format!("\ngap: timeline {timeline}, entries {first_index}..{last_index}{remark}");
        }
        for cluster in &self.incomplete {
            text +=
                &format!("\ncluster {cluster:.8} has no complete snapshot, and cannot be restored");
        }
        text
    }
}
