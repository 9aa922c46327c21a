//! Finds the operations that changed keys of the module.
//!
//! The result of an entry has only the writes of all its operations together. So an entry that writes a
//! watched key is applied once more, with modules that read the key before and after each call.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::apply::apply_skipping;
use quorate_core::context::{CallContext, CallError, MODULE_DATA};
use quorate_core::entry::Entry;
use quorate_core::module::{
    CallResult, Export, Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection,
    ModuleReturn, Modules,
};
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{Fault, Value};
use quorate_engine::Engine;

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::origin::Origin;
use crate::replay::{Replay, Step};
use crate::scratch::Host;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub origin: Origin,
    /// The module's key.
    pub key: Vec<u8>,
    /// `None` if the key was deleted.
    pub value: Option<Value>,
}

/// Shows each change of the module's `keys` after `since_us`, oldest first. Returns the ranges of entries
/// that were searched. There are several if the archive has gaps.
///
/// # Errors
/// If an object is damaged or missing, or if `show` fails.
pub async fn history<E: From<Error>>(
    archive: &Archive<'_>,
    host: &dyn Host,
    keys: &[Vec<u8>],
    since_us: u64,
    mut show: impl FnMut(Change) -> Result<(), E>,
) -> Result<Vec<RangeInclusive<u64>>, E> {
    let state_keys: Vec<_> = keys.iter().map(|key| [&[MODULE_DATA], &key[..]].concat()).collect();
    let mut searched = Vec::new();
    for (before, last) in archive.since(since_us).await? {
        let mut replay = Replay::up_to(archive, host, before).await?;
        let observe = async |step: Step<'_>| {
            for key in state_keys.iter().filter(|key| step.result.writes.contains_key(*key)) {
                changes(&step, key, host.engine())?.into_iter().try_for_each(&mut show)?;
            }
            Ok::<(), E>(())
        };
        replay.follow_to(last, observe).await?;
        searched.push(before + 1..=last);
    }
    Ok(searched)
}

/// Returns the changes of a key that the entry has written.
fn changes(step: &Step<'_>, state_key: &[u8], engine: &Engine) -> Result<Vec<Change>> {
    let key = &state_key[1..];
    let operations = Entry::decode(step.content).map_err(Error::fault)?.operations;
    let mut writes = Writes::new();
    if operations.len() > 1 {
        let watch = Arc::new(KeyWatch { key: key.to_vec(), writes: Mutex::default() });
        let modules = WatchingModules { engine, watch: Arc::clone(&watch) };
        apply_skipping(step.before, &modules, step.result.index, step.content, step.skips, None)?;
        writes = std::mem::take(&mut *watch.writes.lock());
        writes.retain(|position, _| has_effect(&step.result.results[*position as usize]));
    } else {
        // This also finds writes without a call, such as those of a reinstall.
        writes.insert(0, step.result.writes.get(state_key).cloned().flatten());
    }
    let (mut changes, mut current) = (Vec::new(), step.before.get(state_key)?);
    for (position, value) in writes {
        if value != current {
            let origin = Origin::of(step, position, &operations[position as usize], engine)?;
            changes.push(Change { origin, key: key.to_vec(), value: value.clone() });
            current = value;
        }
    }
    Ok(changes)
}

/// `core` may drop the writes of a successful call, for example if the disks are nearly full.
fn has_effect(result: &OperationResult) -> bool {
    match result {
        OperationResult::Responded { response, .. } => matches!(response, Response::Success(_)),
        OperationResult::Refused(_)
        | OperationResult::NoRoom(_)
        | OperationResult::Forgotten
        | OperationResult::Rejected(_) => false,
        _ => true,
    }
}

/// The value of a key after each operation that changed it, by the position of the operation.
type Writes = BTreeMap<u32, Option<Value>>;

#[derive(Debug)]
struct KeyWatch {
    key: Vec<u8>,
    writes: Mutex<Writes>,
}

#[derive(Debug)]
struct WatchingModules<'a> {
    engine: &'a Engine,
    watch: Arc<KeyWatch>,
}

impl Modules for WatchingModules<'_> {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.engine.load(hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.engine.is_loaded(hash)
    }

    fn level_max(&self) -> u32 {
        self.engine.level_max()
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        let instance = self.engine.instantiate(hash, limits)?;
        Ok(Box::new(WatchingInstance { instance, watch: Arc::clone(&self.watch) }))
    }
}

#[derive(Debug)]
struct WatchingInstance {
    instance: Box<dyn Instance>,
    watch: Arc<KeyWatch>,
}

impl Instance for WatchingInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let failed = |error: CallError| Fault::new(error.to_string());
        let before = context.get(&self.watch.key).map_err(failed)?;
        let result = self.instance.call(export, input, fuel, context)?;
        let after = context.get(&self.watch.key).map_err(failed)?;
        if let (Ok(ModuleReturn::Success(_)), Some(operation)) =
            (&result.outcome, context.operation())
            && after != before
        {
            self.watch.writes.lock().insert(operation.position, after);
        }
        Ok(result)
    }
}
