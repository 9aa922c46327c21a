//! `quorate backup accept`: records that the gaps of an archive are known. A gap is a range of log entries that the
//! archive cannot restore. `quorate_backup` calls it a *loss*.

use serde_json::json;

use super::location::ArchiveArgs;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
A gap fails `quorate backup verify` and raises an alert until the retention has passed over it.
After this command, only new gaps do. `quorate backup run` notices it within ten minutes.

Examples:
  quorate backup accept --from s3://backups/orders";

pub(crate) async fn run(args: &ArchiveArgs, options: &GlobalArgs) -> Result {
    let store = args.source(options)?.open().await?;
    let reader = args.reader(&*store).await?;
    let losses = reader.losses();
    let new_gaps: Vec<String> =
        losses.iter().filter(|loss| !loss.is_accepted).map(ToString::to_string).collect();
    if !new_gaps.is_empty() {
        confirm(&format!("this stops the alarms although {}", new_gaps.join(", and ")), options)?;
        reader.accept_losses().await?;
    }
    let count = new_gaps.len();
    print_result(&json!({ "accepted": count }), |_| format!("gaps accepted: {count}"), options)
}
