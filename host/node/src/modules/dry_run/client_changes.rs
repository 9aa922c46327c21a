//! Finds the changes that the clients of the active module would notice.

use std::cell::RefCell;

use quorate_core::context::CallContext;
use quorate_core::module::{Export, Instance, Manifest, ModuleHash, ModuleReturn, Modules as _};
use quorate_core::state::Fault;
use quorate_gateway::place::StoredPlace;
use quorate_schema::{Change, Converter, Interface, Kind, Schema};

use super::DryRun;
use crate::modules::Error;

/// Fuel for converting one example of a payload.
const CONVERSION_FUEL: u64 = 50_000_000;

pub(super) struct Version {
    pub(super) hash: ModuleHash,
    pub(super) manifest: Manifest,
}

impl DryRun<'_> {
    /// Compares two versions, each with its code.
    pub(super) fn changes(
        &self,
        old: (&Version, &[u8]),
        new: (&Version, &[u8]),
    ) -> Result<Vec<Change>, Error> {
        self.modules.load(old.0.hash, old.1, &self.candidate.limits.module)??;
        let [old, new] = [old, new].map(|(version, code)| Conversions {
            dry_run: self,
            version,
            schema: Schema::of_module(code).ok().flatten(),
            instance: RefCell::new(Ok(None)),
        });
        let mut changes = old.interface().changes_to(&new.interface());
        let place = StoredPlace::read(&*self.deps.state.view())?;
        if place.is_some_and(|place| place.count > 1)
            && let (Some(old), Some(new)) = (&old.schema, &new.schema)
        {
            changes.extend(old.changes_for_partitions(new));
            changes.sort_by_key(|change| change.impact);
        }
        old.instance.into_inner()?;
        new.instance.into_inner()?;
        Ok(changes)
    }
}

/// Converts payloads with one version of the module.
struct Conversions<'a> {
    dry_run: &'a DryRun<'a>,
    version: &'a Version,
    schema: Option<Schema>,
    /// The instance for the next call, or the failure of this node, which spoils the comparison.
    instance: RefCell<Result<Option<Box<dyn Instance>>, Fault>>,
}

impl Conversions<'_> {
    fn interface(&self) -> Interface<'_> {
        let codec = &self.version.manifest.codec;
        Interface { codec, schema: self.schema.as_ref(), converter: Some(self) }
    }

    fn convert(&self, export: Export, kind: Kind, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let DryRun { modules, candidate, .. } = self.dry_run;
        let called = self.instance.replace(Ok(None)).and_then(|instance| {
            if self.dry_run.is_cancelled() {
                return Err(Fault::new("the client has gone"));
            }
            let new = || modules.instantiate(self.version.hash, &candidate.limits.module);
            let mut instance = instance.map_or_else(new, Ok)?;
            let input = [&[kind as u8], bytes].concat();
            let called =
                instance.call(export, &input, CONVERSION_FUEL, &mut CallContext::default())?;
            *self.instance.borrow_mut() = Ok((!called.discard_instance).then_some(instance));
            Ok(called.outcome)
        });
        match called {
            Ok(Ok(ModuleReturn::Success(converted))) => Ok(converted),
            Ok(Ok(ModuleReturn::ApplicationError { payload, .. })) => {
                Err(String::from_utf8_lossy(&payload).into_owned())
            }
            Ok(outcome) => Err(format!("the conversion of JSON fails: {outcome:?}")),
            Err(fault) => {
                *self.instance.borrow_mut() = Err(fault);
                Err(String::new())
            }
        }
    }
}

impl Converter for Conversions<'_> {
    fn encode(&self, kind: Kind, json: &[u8]) -> Result<Vec<u8>, String> {
        self.convert(Export::PayloadFromJson, kind, json)
    }

    fn decode(&self, kind: Kind, payload: &[u8]) -> Result<Vec<u8>, String> {
        self.convert(Export::PayloadToJson, kind, payload)
    }
}
