//! `quorate backup accept`: records that the gaps of an archive are known.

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
    let store = args.store(options).await?;
    let reader = args.reader(&*store).await?;
    let new = reader.losses().into_iter().filter(|loss| !loss.is_accepted);
    let new: Vec<_> = new.map(|loss| loss.to_string()).collect();
    if !new.is_empty() {
        confirm(&format!("this stops the alarms although {}", new.join(", and ")), options)?;
        reader.accept_losses().await?;
    }
    print_result(
        &json!({ "accepted": new.len() }),
        |_| format!("gaps accepted: {}", new.len()),
        options,
    )
}
