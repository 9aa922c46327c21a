//! Guards the keys of partitions in `quorate dev`, and carries the messages between its clusters.

use quorate_schema::Schema;
use tokio::time::Instant;

use super::watch::Target;
use crate::client::topology::discover_members;
use crate::commands::relay::carrier::Relay;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::payload::by_name::active_schema;

/// Refuses a module that would look for the data of a partition in another one.
pub(super) async fn check_keys(target: &Target<'_>, new: &Schema) -> Result<()> {
    let deadline = Instant::now() + target.options.timeout;
    let old = active_schema(&discover_members(&target.options, deadline).await?, deadline).await?;
    let Some(change) = old.key_changes(new).into_iter().find(|_| old.name == new.name) else {
        return Ok(());
    };
    let text = format!("{} {}, but the data is where the old key led", change.place, change.text);
    Err(CliError::new(Exit::MODULE_REJECTED, Slug::ModuleLosesData, text))
}

/// Carries messages until it is cancelled.
pub(super) async fn relay(targets: &[Target<'_>]) -> Result<()> {
    let clusters = targets.iter().map(|target| (target.plan.place.clone(), &target.options));
    Relay::new(clusters).await?.run().await;
    Ok(())
}
