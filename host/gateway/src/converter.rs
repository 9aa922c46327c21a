//! Converts between the JSON of clients and the payloads of the module. The module does the work.
//!
//! A new instance and a new thread cost far more than a usual conversion. So short payloads share one thread.
//! The thread keeps its instance while conversions arrive.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::module::{
    CallResult, Export, ModuleHash, ModuleLimits, ModuleReturn, Modules as _, Trap,
};
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};
use quorate_engine::{Engine, PayloadKind, QueryError, QueryRunner, THREAD_STACK_BYTES};
use quorate_runtime::drive::Driver;
use serde::de::IgnoredAny;
use tokio::sync::{mpsc, oneshot};

use crate::module_queries::DEADLINE_TICKS;

/// A longer input gets a thread and an instance of its own, so that it delays no other conversion.
const SHORT_BYTES_MAX: usize = 16 << 10;
/// The shared instance is dropped after this time without a conversion.
const IDLE_TIME_MAX: Duration = Duration::from_secs(1);
/// A module may never free its memory, so an instance does only so many conversions.
const CONVERSIONS_PER_INSTANCE: usize = 256;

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

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Converter {
    engine: Arc<Engine>,
    driver: Driver,
    /// Queue of the shared thread, which starts with the first conversion. `None` if it could not start.
    /// Each request waits for its conversion, so the limits on requests bound the queue.
    shared: Arc<OnceLock<Option<mpsc::UnboundedSender<QueuedConversion>>>>,
}

#[derive(Debug)]
struct Conversion {
    module: ModuleHash,
    limits: ModuleLimits,
    export: Export,
    kind: PayloadKind,
    input: Vec<u8>,
}

type QueuedConversion = (Conversion, oneshot::Sender<Result<CallResult, QueryError>>);

impl Converter {
    pub fn new(engine: Arc<Engine>, driver: Driver) -> Self {
        Self { engine, driver, shared: Arc::default() }
    }

    /// Converts JSON to a payload of the active module. Also returns the hash of this module.
    pub async fn to_payload(
        &self,
        view: &Arc<dyn StateView>,
        kind: PayloadKind,
        json: &str,
    ) -> Result<(ModuleHash, Vec<u8>), ConversionError> {
        let module = query::active_module(&**view)?.ok_or(ConversionError::NoModule)?.hash;
        let payload =
            self.convert(view, module, Export::PayloadFromJson, kind, json.into()).await?;
        Ok((module, payload))
    }

    /// Converts a payload to JSON. The module that was active at entry `index` does the work, or
    /// the active one if `index` is `None`.
    pub async fn to_json(
        &self,
        view: &Arc<dyn StateView>,
        kind: PayloadKind,
        payload: &[u8],
        index: Option<u64>,
    ) -> Result<String, ConversionError> {
        let active = query::active_module(&**view)?;
        let module = match (active, index) {
            (Some(active), _) if index.is_none_or(|index| index >= active.index) => {
                if active.manifest.codec == "json"
                    && let Some(json) = result_as_json(kind, payload)
                {
                    return Ok(json.to_owned());
                }
                active.hash
            }
            (_, Some(index)) => module_at(&**view, index)?,
            (_, None) => return Err(ConversionError::NoModule),
        };
        let json = self.convert(view, module, Export::PayloadToJson, kind, payload.into()).await?;
        String::from_utf8(json)
            .map_err(|_| ConversionError::Refused("it did not return UTF-8".to_owned()))
    }

    async fn convert(
        &self,
        view: &Arc<dyn StateView>,
        module: ModuleHash,
        export: Export,
        kind: PayloadKind,
        input: Vec<u8>,
    ) -> Result<Vec<u8>, ConversionError> {
        let limits = query::limits(&**view)?.module;
        let is_quick = input.len() <= SHORT_BYTES_MAX && self.engine.is_loaded(module);
        let conversion = Conversion { module, limits, export, kind, input };
        let ran = match self.shared_queue().filter(|_| is_quick) {
            Some(queue) => {
                let (reply, ran) = oneshot::channel();
                // If the thread has ended, `reply` is dropped.
                let _ = queue.send((conversion, reply));
                ran.await.map_err(|_| Fault::new("the thread for conversions has ended"))?
            }
            None => {
                let (engine, view) = (Arc::clone(&self.engine), Arc::clone(view));
                self.driver.blocking(move || conversion.run_alone(&engine, &*view)).await
            }
        };
        let ran = ran.map_err(|error| match error {
            QueryError::Fault(fault) => ConversionError::Fault(fault),
            _ => ConversionError::Busy,
        })?;
        match ran.outcome {
            Ok(ModuleReturn::Success(converted)) => Ok(converted),
            Ok(ModuleReturn::ApplicationError { payload, .. }) => {
                Err(ConversionError::Refused(String::from_utf8_lossy(&payload).into_owned()))
            }
            Err(Trap::NoSuchExport) => Err(ConversionError::NotOffered),
            Ok(ModuleReturn::NextStep(_)) => {
                Err(ConversionError::Refused(Trap::BadOutcome.slug().to_owned()))
            }
            Err(trap) => Err(ConversionError::Refused(trap.slug().to_owned())),
        }
    }

    fn shared_queue(&self) -> Option<&mpsc::UnboundedSender<QueuedConversion>> {
        let start = || {
            let (sender, queue) = mpsc::unbounded_channel();
            let serve = serve(Arc::clone(&self.engine), queue);
            self.driver.thread("convert", THREAD_STACK_BYTES, serve).ok().map(|_| sender)
        };
        self.shared.get_or_init(start).as_ref()
    }
}

/// Returns a result of a module with the codec `json`, which needs no conversion.
fn result_as_json(kind: PayloadKind, payload: &[u8]) -> Option<&str> {
    let is_result = matches!(kind, PayloadKind::Response | PayloadKind::Answer);
    let json = str::from_utf8(payload).ok().filter(|_| is_result)?;
    serde_json::from_str::<IgnoredAny>(json).is_ok().then_some(json)
}

/// Returns the module that was active at an entry, if its code is still stored.
fn module_at(view: &dyn StateView, index: u64) -> Result<ModuleHash, ConversionError> {
    let forgotten = ConversionError::Forgotten(index);
    let activations = stored_modules::activations(view)?;
    let module =
        stored_modules::active_module_at(&activations, index).ok_or_else(|| forgotten.clone())?;
    match stored_modules::module(view, module)? {
        Some(record) if record.present == record.total => Ok(module),
        _ => Err(forgotten),
    }
}

/// Runs queued conversions until the last [`Converter`] is dropped.
async fn serve(engine: Arc<Engine>, mut queue: mpsc::UnboundedReceiver<QueuedConversion>) {
    let mut next = None;
    loop {
        let Some((first, reply)) = (if next.is_some() { next.take() } else { queue.recv().await })
        else {
            return;
        };
        let mut runner = match engine.query_runner(first.module, &first.limits) {
            Ok(runner) => runner,
            Err(error) => {
                // The client may have gone away, here and below.
                let _ = reply.send(Err(error));
                continue;
            }
        };
        let _ = reply.send(first.run(&mut runner));
        for _ in 1..CONVERSIONS_PER_INSTANCE {
            let received = tokio::time::timeout(IDLE_TIME_MAX, queue.recv()).await;
            let Ok(Some((conversion, reply))) = received else { break };
            if (conversion.module, &conversion.limits) != (first.module, &first.limits) {
                next = Some((conversion, reply));
                break;
            }
            let _ = reply.send(conversion.run(&mut runner));
        }
    }
}

impl Conversion {
    fn run(&self, runner: &mut QueryRunner<'_>) -> Result<CallResult, QueryError> {
        Ok(runner.convert(self.export, self.kind, &self.input, DEADLINE_TICKS)?)
    }

    /// Blocks, for seconds if the module must be compiled.
    fn run_alone(&self, engine: &Engine, view: &dyn StateView) -> Result<CallResult, QueryError> {
        if !engine.is_loaded(self.module) {
            query::load_module(view, engine, self.module)?;
        }
        self.run(&mut engine.query_runner(self.module, &self.limits)?)
    }
}
