//! Converts between the JSON of clients and the payloads of the module. The module does the work.
//!
//! A usual conversion takes less time than handing it to a thread. So it runs in the calling task, with little fuel (a
//! budget of instructions). It runs again on a thread only if that attempt fails, for example because the fuel has run
//! out.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::json_spelling::check_unique_fields;
use quorate_core::module::{
    Export, ModuleHash, ModuleLimits, ModuleReturn, Modules as _, PayloadKind, Trap,
};
use quorate_core::records::ActiveModule;
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};
use quorate_engine::{Conversion, Engine, QueryError};
use quorate_runtime::drive::Driver;
use quorate_storage::LogPosition;
use quorate_storage::state::AppliedView;
use serde::de::IgnoredAny;
use tokio::sync::Semaphore;

use crate::module_queries::DEADLINE_TICKS;

/// Maximum number of conversions that run on threads at the same time. Further ones wait.
const THREADS_MAX: usize = 4;

/// Errors of converting a payload to JSON or back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConversionError {
    #[error("no module is active yet")]
    NoModule,
    #[error("the node has not applied entry {0} yet")]
    Behind(u64),
    #[error("the module that was active at entry {0} is no longer stored")]
    Forgotten(u64),
    /// The module does not export the conversion functions.
    #[error("the module cannot convert its payloads to JSON")]
    NotOffered,
    /// The module returned an error.
    #[error("the module does not accept this: {0}")]
    Refused(String),
    #[error("the node is too busy")]
    Busy,
    #[error(transparent)]
    Fault(#[from] Fault),
}

impl From<QueryError> for ConversionError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Fault(fault) => Self::Fault(fault),
            _ => Self::Busy,
        }
    }
}

/// Lets the module convert payloads, in the calling task or on a thread. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Converter {
    engine: Arc<Engine>,
    driver: Driver,
    threads: Arc<Semaphore>,
    /// The last result of [`Converter::active_module`]. It stays valid until the next log entry, and many requests
    /// arrive between two entries.
    active: Arc<Mutex<Option<Arc<ModuleAtEntry>>>>,
}

/// The active module and its limits after a log entry.
#[derive(Debug)]
pub struct ModuleAtEntry {
    entry: Option<LogPosition>,
    pub module: ActiveModule,
    limits: ModuleLimits,
}

impl Converter {
    pub fn new(engine: Arc<Engine>, driver: Driver) -> Self {
        let threads = Arc::new(Semaphore::new(THREADS_MAX));
        Self { engine, driver, threads, active: Arc::default() }
    }

    pub fn active_module(&self, view: &AppliedView) -> Result<Arc<ModuleAtEntry>, ConversionError> {
        let entry = view.applied();
        if let Some(known) = self.active.lock().as_ref().filter(|known| known.entry == entry) {
            return Ok(Arc::clone(known));
        }
        let module = query::active_module(view)?.ok_or(ConversionError::NoModule)?;
        let active = Arc::new(ModuleAtEntry { entry, module, limits: query::limits(view)?.module });
        *self.active.lock() = Some(Arc::clone(&active));
        Ok(active)
    }

    /// Returns true if the active module is loaded, and does not have this export. For a module that is not loaded yet,
    /// this returns false, and the first conversion loads it.
    pub fn lacks_export(&self, view: &AppliedView, export: Export) -> bool {
        self.active_module(view)
            .is_ok_and(|active| self.engine.lacks_export(active.module.hash, export))
    }

    /// Converts JSON to a payload of the active module. Also returns the hash of this module.
    pub async fn to_payload(
        &self,
        view: &Arc<AppliedView>,
        kind: PayloadKind,
        json: &str,
    ) -> Result<(ModuleHash, Vec<u8>), ConversionError> {
        check_unique_fields(json.as_bytes()).map_err(ConversionError::Refused)?;
        let active = self.active_module(view)?;
        let module = active.module.hash;
        let export = Export::PayloadFromJson;
        let conversion = Conversion::new(module, &active.limits, export, kind, json.as_bytes());
        Ok((module, self.convert(view, module, conversion).await?))
    }

    /// Converts a payload to JSON. The module that was active at entry `index` does the work, or
    /// the active one if `index` is `None`.
    pub async fn to_json(
        &self,
        view: &Arc<AppliedView>,
        kind: PayloadKind,
        payload: &[u8],
        index: Option<u64>,
    ) -> Result<String, ConversionError> {
        let active = self.active_module(view)?;
        let index_before_activation = index.filter(|index| *index < active.module.index);
        let module = match index_before_activation {
            Some(index) => module_at(&**view, index)?,
            None => {
                // The results of a module whose payloads are JSON need no conversion.
                if active.module.manifest.codec == "json"
                    && let Some(json) = result_as_json(kind, payload)
                {
                    return Ok(json.to_owned());
                }
                active.module.hash
            }
        };
        let conversion =
            Conversion::new(module, &active.limits, Export::PayloadToJson, kind, payload);
        String::from_utf8(self.convert(view, module, conversion).await?)
            .map_err(|_| ConversionError::Refused("it did not return UTF-8".to_owned()))
    }

    async fn convert(
        &self,
        view: &Arc<AppliedView>,
        module: ModuleHash,
        conversion: Conversion,
    ) -> Result<Vec<u8>, ConversionError> {
        let outcome = match self.engine.convert_briefly(&conversion) {
            Some(returned) => Ok(returned),
            None => Box::pin(self.convert_on_thread(view, module, conversion)).await?,
        };
        converted_bytes(outcome)
    }

    /// Converts on a thread that may block. Takes seconds if the module must be compiled.
    async fn convert_on_thread(
        &self,
        view: &Arc<AppliedView>,
        module: ModuleHash,
        conversion: Conversion,
    ) -> Result<Result<ModuleReturn, Trap>, ConversionError> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let engine = Arc::clone(&self.engine);
        let view = Arc::clone(view);
        let run = move || {
            // The thread holds the permit until it is done, even if the caller stops waiting.
            let _permit = permit;
            if !engine.is_loaded(module) {
                query::load_module(&*view, &*engine, module)?;
            }
            engine.convert(&conversion, DEADLINE_TICKS)
        };
        let ran: Result<_, QueryError> = self.driver.blocking(run).await;
        Ok(ran?.outcome)
    }
}

/// Interprets what a module has returned from a conversion.
pub(crate) fn converted_bytes(
    outcome: Result<ModuleReturn, Trap>,
) -> Result<Vec<u8>, ConversionError> {
    match outcome {
        Ok(ModuleReturn::Success(converted)) => Ok(converted),
        Ok(ModuleReturn::ApplicationError { payload, .. }) => {
            Err(ConversionError::Refused(String::from_utf8_lossy(&payload).into_owned()))
        }
        Err(Trap::NoSuchExport) => Err(ConversionError::NotOffered),
        // Only a migration may ask for another step.
        Ok(ModuleReturn::NextStep(_)) => Err(trapped(Trap::BadOutcome)),
        Err(trap) => Err(trapped(trap)),
    }
}

fn trapped(trap: Trap) -> ConversionError {
    let slug = trap.slug();
    ConversionError::Refused(match trap {
        Trap::Deadline | Trap::OutOfFuel | Trap::AllocFailed | Trap::ResponseLimit => {
            format!("the JSON is too large to convert ({slug}); divide it among several calls")
        }
        _ => format!("the module has trapped while converting the JSON ({slug})"),
    })
}

/// Returns the payload itself if it is a response or an answer, and is valid JSON. Call this only for a module with the
/// codec `json`, whose results need no conversion.
fn result_as_json(kind: PayloadKind, payload: &[u8]) -> Option<&str> {
    if !matches!(kind, PayloadKind::Response | PayloadKind::Answer) {
        return None;
    }
    let json = str::from_utf8(payload).ok()?;
    let is_valid = serde_json::from_str::<IgnoredAny>(json).is_ok();
    if is_valid { Some(json) } else { None }
}

/// Returns the module that was active at an entry, if its code is still stored.
pub(crate) fn module_at(view: &dyn StateView, index: u64) -> Result<ModuleHash, ConversionError> {
    let forgotten = ConversionError::Forgotten(index);
    let activations = stored_modules::activations(view)?;
    let module =
        stored_modules::active_module_at(&activations, index).ok_or_else(|| forgotten.clone())?;
    match stored_modules::module(view, module)? {
        // All chunks of the code are stored.
        Some(record) if record.present == record.total => Ok(module),
        _ => Err(forgotten),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_that_takes_too_long_names_the_cause_and_the_remedy() {
        let reason = "the JSON is too large to convert (deadline); divide it among several calls";
        let expected = ConversionError::Refused(reason.to_owned());
        assert_eq!(converted_bytes(Err(Trap::Deadline)), Err(expected));
    }
}
