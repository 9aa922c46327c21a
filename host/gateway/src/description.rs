//! Answers the query for a [`Description`], without running the module.

use quorate_core::library::{stored_place, unused_key};
use quorate_core::records::ActivationKind;
use quorate_core::split::library::has_waiting_messages;
use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_core::{keys, query, split, stored_modules};
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::Outcome;
use quorate_raft::machine::known_splits::KnownSplits;
use quorate_schema::Schema;
use quorate_schema::description::{DescribedActivation, Description};

/// Returns the answer to [`DESCRIBE_QUERY`](quorate_layout::calls::DESCRIBE_QUERY). Blocks.
pub(crate) fn answer(state: &dyn StateView, cluster: [u8; 16]) -> Result<Outcome, Fault> {
    let Some(active) = query::active_module(state)? else { return Ok(Outcome::NoModule) };
    let activations = describe_activations(state)?;
    let schema = Schema::stored(state, None)?;
    let place = stored_place(state)?;
    let lacks_place = place.is_none() && schema.as_ref().is_some_and(Schema::takes_a_place);
    let description = Description {
        cluster,
        module: active.hash.0,
        codec: active.manifest.codec,
        schema: schema.map(|schema| schema.document().clone()),
        place,
        undivided: lacks_place && is_used(state)?,
        unsplit: KnownSplits::read(state)?.count_at(u64::MAX).is_none(),
        waiting: has_waiting_messages(state)?,
        frozen: split::current(state)?.is_some_and(|split| split.holds_commands()),
        chains: true,
        activations,
    };
    let payload = serde_json::to_vec(&description).expect("a description has JSON");
    if payload.len() > COMMAND_BYTES_MAX {
        return Ok(Outcome::TooLarge { bytes_max: COMMAND_BYTES_MAX as u32 });
    }
    Ok(Outcome::Success { payload })
}

/// Returns true if the module has data, and not the marker of an unused cluster.
fn is_used(state: &dyn StateView) -> Result<bool, Fault> {
    if state.get(&unused_key())?.is_some() {
        return Ok(false);
    }
    let (start, end) = keys::module_data();
    let mut has_data = false;
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, _| {
        has_data = true;
        Visit::Stop
    })?;
    Ok(has_data)
}

fn describe_activations(state: &dyn StateView) -> Result<Vec<DescribedActivation>, Fault> {
    let mut described = Vec::new();
    for (index, activation) in stored_modules::activations(state)? {
        described.push(DescribedActivation {
            index,
            time_us: activation.time_us,
            is_reinstall: activation.kind == ActivationKind::Reinstall,
        });
    }
    Ok(described)
}
