//! Answers a [`ConversionQuery`] with the module's converter, instead of its query handler.

use quorate_core::json_spelling::check_unique_fields;
use quorate_core::module::{Export, Modules as _};
use quorate_core::query::{self, QueryTarget};
use quorate_core::state::{Fault, StateView};
use quorate_engine::{Conversion, Engine};
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::Outcome;
use quorate_schema::conversion_query::{
    ConversionAnswer, ConversionQuery, ConversionStatus, Direction,
};

use crate::converter::{ConversionError, converted_bytes, module_at};
use crate::module_queries::DEADLINE_TICKS;

/// Answers over `view`, whose newest entry is `applied_index`. `target` has the limits for the module. Blocks.
pub(crate) fn answer(
    conversion: &ConversionQuery<'_>,
    engine: &Engine,
    view: &dyn StateView,
    applied_index: u64,
    target: &QueryTarget,
) -> Result<Outcome, Fault> {
    let answer = match convert(conversion, engine, view, applied_index, target) {
        Ok(output) => ConversionAnswer { status: ConversionStatus::Converted, output },
        Err(ConversionError::Fault(fault)) => return Err(fault),
        Err(error) => {
            ConversionAnswer { status: status_of(&error), output: error.to_string().into_bytes() }
        }
    };
    let payload = answer.encode();
    if payload.len() > COMMAND_BYTES_MAX {
        return Ok(Outcome::TooLarge { bytes_max: COMMAND_BYTES_MAX as u32 });
    }
    Ok(Outcome::Success { payload })
}

fn convert(
    conversion: &ConversionQuery<'_>,
    engine: &Engine,
    view: &dyn StateView,
    applied_index: u64,
    target: &QueryTarget,
) -> Result<Vec<u8>, ConversionError> {
    let activated_at =
        || query::active_module(view).map(|active| active.map_or(0, |active| active.index));
    let module = match conversion.index {
        Some(index) if index > applied_index => return Err(ConversionError::Behind(index)),
        // The entry is older than the activation of the active module.
        Some(index) if index < activated_at()? => module_at(view, index)?,
        _ => target.module,
    };
    if !engine.is_loaded(module) {
        query::load_module(view, engine, module)?;
    }
    let export = match conversion.direction {
        Direction::ToPayload => {
            check_unique_fields(conversion.input).map_err(ConversionError::Refused)?;
            Export::PayloadFromJson
        }
        Direction::ToJson => Export::PayloadToJson,
    };
    let call =
        Conversion::new(module, &target.limits.module, export, conversion.kind, conversion.input);
    converted_bytes(engine.convert(&call, DEADLINE_TICKS)?.outcome)
}

fn status_of(error: &ConversionError) -> ConversionStatus {
    match error {
        ConversionError::NotOffered => ConversionStatus::NoJson,
        ConversionError::NoModule | ConversionError::Behind(_) | ConversionError::Busy => {
            ConversionStatus::TryAgain
        }
        ConversionError::Forgotten(_) | ConversionError::Refused(_) | ConversionError::Fault(_) => {
            ConversionStatus::Refused
        }
    }
}
