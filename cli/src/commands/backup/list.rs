//! `quorate backup list`: shows what an archive can restore.

use bytesize::ByteSize;
use quorate_node::rfc3339;
use serde::Serialize;

use super::location::ArchiveArgs;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Each row is a span in which the state of every entry can be extracted. Gaps are listed below.
Reads only the names of the objects; `quorate backup verify` checks their content.

Examples:
  quorate backup list --from s3://backups/orders";

#[derive(Debug, Default, Serialize)]
struct ListOutput {
    spans: Vec<SpanOutput>,
    gaps: Vec<Entries>,
    /// Clusters that have no complete snapshot.
    incomplete: Vec<String>,
}

#[derive(Debug, Serialize)]
struct SpanOutput {
    #[serde(flatten)]
    entries: Entries,
    from: String,
    to: String,
    snapshots: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Entries {
    cluster_id: String,
    first_index: String,
    last_index: String,
}

pub(crate) async fn run(args: &ArchiveArgs, options: &GlobalArgs) -> Result {
    let store = args.store(options).await?;
    let mut output = ListOutput::default();
    for (cluster, catalog) in args.catalogs(&*store).await? {
        let entries = |first: u64, last: u64| Entries {
            cluster_id: cluster.to_string(),
            first_index: first.to_string(),
            last_index: last.to_string(),
        };
        let spans = catalog.spans();
        output.incomplete.extend(spans.is_empty().then(|| cluster.to_string()));
        output.spans.extend(spans.iter().map(|span| SpanOutput {
            entries: entries(span.first, span.last),
            from: rfc3339(span.from_us),
            to: rfc3339(span.to_us),
            snapshots: span.snapshots,
            bytes: span.bytes,
        }));
        output.gaps.extend(catalog.gaps().iter().map(|gap| entries(*gap.start(), *gap.end())));
    }
    output.spans.sort_by(|one, other| one.from.cmp(&other.from));
    print_result(&output, ListOutput::text, options)
}

impl ListOutput {
    fn text(&self) -> String {
        let rows = self.spans.iter().map(|SpanOutput { entries, from, to, snapshots, bytes }| {
            vec![
                format!("{:.8}", entries.cluster_id),
                from.clone(),
                to.clone(),
                format!("{}..{}", entries.first_index, entries.last_index),
                snapshots.to_string(),
                ByteSize(*bytes).to_string(),
            ]
        });
        let mut text =
            format_table(&["CLUSTER", "FROM", "TO", "ENTRIES", "SNAPSHOTS", "SIZE"], rows);
        for Entries { cluster_id, first_index, last_index } in &self.gaps {
            text += &format!("\ngap: cluster {cluster_id:.8}, entries {first_index}..{last_index}");
        }
        for cluster in &self.incomplete {
            text +=
                &format!("\ncluster {cluster:.8} has no complete snapshot, and cannot be restored");
        }
        text
    }
}
