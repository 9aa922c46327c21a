//! `quorate backup list`: shows what an archive can restore.
//!
//! An archive has one or more *timelines*, each of which is one history of the data. A *span* is a part of a timeline
//! in which every state can be restored. A *gap* is a range of entries that should be there, and is not. The
//! crate `quorate_backup` calls it a *loss*.

use std::time::Duration;

use bytesize::ByteSize;
use quorate_backup::time::{show, show_duration};
use quorate_backup::{Owner, Reader, TimelineId};
use quorate_operator::escape::one_line;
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
    /// The time for which the newest timeline keeps old states, if that is recorded.
    keep_seconds: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct SpanOutput {
    #[serde(flatten)]
    entries: EntryRange,
    from: String,
    to: String,
    /// No command is missing up to this time. It is later than `to` if the cluster was idle.
    complete_until: String,
    /// The name and the public key of the cluster whose data this is. Null if the archive has not recorded them.
    owner: Option<Owner>,
    snapshots: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct GapOutput {
    #[serde(flatten)]
    entries: EntryRange,
    /// An operator has acknowledged the gap with `quorate backup accept`.
    accepted: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct EntryRange {
    cluster_id: String,
    timeline: String,
    // The indexes are strings, because some parsers of JSON round large numbers.
    first_index: String,
    last_index: String,
}

pub(crate) async fn run(args: &ArchiveArgs, options: &GlobalArgs) -> Result {
    let store = args.source(options)?.open().await?;
    let reader = args.reader(&*store).await?;
    print_result(&ListOutput::new(&reader), ListOutput::text, options)
}

impl ListOutput {
    fn new(reader: &Reader<'_>) -> Self {
        let mut output = Self::default();
        for timeline in reader.timelines() {
            let archive = reader.archive(timeline);
            let spans = archive.catalog.spans();
            if spans.is_empty() {
                output.incomplete.push(timeline.cluster.to_string());
            }
            output.spans.extend(spans.iter().map(|span| SpanOutput {
                entries: EntryRange::new(timeline, span.first, span.last),
                from: show(span.from_us),
                to: show(span.to_us),
                complete_until: show(archive.complete_until(span)),
                owner: archive.owner().cloned(),
                snapshots: span.snapshots,
                bytes: span.bytes,
            }));
            // The newest timeline comes last, so its value remains.
            output.keep_seconds = archive.keep().map(|keep| keep.as_secs());
        }
        // A cluster is not incomplete if another of its timelines has a span.
        output.incomplete.retain(|cluster_id| {
            output.spans.iter().all(|span| span.entries.cluster_id != *cluster_id)
        });
        for loss in reader.losses() {
            let entries = EntryRange::new(loss.timeline, loss.first, loss.last);
            output.gaps.push(GapOutput { entries, accepted: loss.is_accepted });
        }
        output
    }

    fn text(&self) -> String {
        let header = ["TIMELINE", "FROM", "TO", "ENTRIES", "SNAPSHOTS", "SIZE", "CLUSTER"];
        let mut lines = vec![format_table(&header, self.spans.iter().map(SpanOutput::row))];
        if let Some(newest) = self.spans.last()
            && newest.complete_until != newest.to
        {
            lines.push(format!("no later entry until {}", newest.complete_until));
        }
        if let Some(keep) = self.keep_seconds {
            lines.push(format!("retention: {}", show_duration(Duration::from_secs(keep))));
        }
        for GapOutput { entries, accepted } in &self.gaps {
            let timeline = &entries.timeline;
            let remark = if *accepted { " (accepted)" } else { "" };
            lines.push(format!("gap: timeline {timeline}, entries {}{remark}", entries.indexes()));
        }
        for cluster in &self.incomplete {
            lines.push(format!(
                "cluster {cluster:.8} has no complete snapshot, and cannot be restored"
            ));
        }
        lines.join("\n")
    }
}

impl SpanOutput {
    fn row(&self) -> Vec<String> {
        vec![
            self.entries.timeline.clone(),
            self.from.clone(),
            self.to.clone(),
            self.entries.indexes(),
            self.snapshots.to_string(),
            ByteSize(self.bytes).to_string(),
            self.owner.as_ref().map_or_else(|| "-".to_owned(), |owner| one_line(&owner.name)),
        ]
    }
}

impl EntryRange {
    fn new(timeline: TimelineId, first: u64, last: u64) -> Self {
        Self {
            cluster_id: timeline.cluster.to_string(),
            timeline: timeline.to_string(),
            first_index: first.to_string(),
            last_index: last.to_string(),
        }
    }

    fn indexes(&self) -> String {
        format!("{}..{}", self.first_index, self.last_index)
    }
}
