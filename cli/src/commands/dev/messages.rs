//! Guards the keys of partitions in `quorate dev`, and carries the messages between its clusters.

use std::collections::BTreeMap;

use quorate_schema::Schema;
use tokio::time::Instant;

use super::watch::Target;
use crate::client::topology::discover_members;
use crate::commands::relay::carrier::Relay;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::payload::by_name::active_schema;

pub(super) fn has_messages(schema: &Schema) -> bool {
    let has = |part: &str| schema.document()[part].as_object().is_some_and(|it| !it.is_empty());
    has("messages") || has("outboxes")
}

/// Returns the path to the key of each command and query, by its name.
pub(super) fn keys(schema: &Schema) -> BTreeMap<String, Option<Vec<String>>> {
    let operations = schema.commands().into_iter().chain(schema.queries());
    operations.map(|it| (it.name.to_owned(), it.variant.key.clone())).collect()
}

/// Refuses a module that would look for the data of a partition in another one.
pub(super) async fn check_keys(target: &Target<'_>, new: &Schema) -> Result<()> {
    let deadline = Instant::now() + target.options.timeout;
    let old = active_schema(&discover_members(&target.options, deadline).await?, deadline).await?;
    let (old_keys, is_same_module) = (keys(&old), old.name == new.name);
    let mut new_keys = keys(new).into_iter();
    match new_keys.find(|(name, key)| old_keys.get(name).is_some_and(|old| old != key)) {
        Some((name, _)) if is_same_module => {
            let text = format!("`{name}` has another key, but the data is where the old one led");
            Err(CliError::new(Exit::MODULE_REJECTED, Slug::ModuleLosesData, text))
        }
        _ => Ok(()),
    }
}

/// Carries messages until it is cancelled.
pub(super) async fn relay(targets: &[Target<'_>]) -> Result<()> {
    let clusters = targets.iter().map(|target| (target.plan.place.clone(), &target.options));
    Relay::new(clusters).await?.run().await;
    Ok(())
}
