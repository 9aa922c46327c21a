//! `quorate service announce`: gives the partitions the addresses that they name to clients.

use quorate_operator::split::{Announcement, announce};
use serde::Serialize;

use super::split::listed_clusters;
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::dialog::TerminalDialog;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
After a split, an old partition tells clients over HTTP where the new ones are. This command stores
`http` of the services file there. Run it after a restore or a repair, which drop these addresses,
and whenever one changes. Running clients keep an address that they have learned.

You must confirm each change, in a script with --yes. In the file of a copy, the URLs must not be
those of the original.

Examples:
  quorate --service bank service announce";

#[derive(Debug, Serialize)]
struct Output {
    service: String,
    partitions: Vec<Announcement>,
}

pub(super) async fn run(options: &GlobalArgs) -> Result {
    let service = match options.chosen_service()? {
        Some(service) if options.partition.is_none() => service,
        _ => return Err(CliError::input("this command needs --service, and no --partition")),
    };
    let partitions =
        announce(&listed_clusters(&service, options)?, &TerminalDialog::new(options)).await?;
    print_result(&Output { service: service.name, partitions }, Output::text, options)
}

impl Output {
    fn text(&self) -> String {
        if self.partitions.is_empty() {
            return format!("{} was never split, so it names no address", self.service);
        }
        let rows = self.partitions.iter().map(|announcement| {
            vec![
                announcement.partition.to_string(),
                announcement.source.to_string(),
                if announcement.changed { "yes" } else { "no" }.to_owned(),
                announcement.http.join(", "),
            ]
        });
        format_table(&["PARTITION", "NAMED BY", "CHANGED", "HTTP"], rows)
    }
}
