//! Compares two modules without their data: finds the changes that clients of the active module would notice, those
//! that close the way back, and the migrations that will not run.
//!
//! `quorate_schema` compares what clients see. Besides both schemas, it needs both modules to convert example payloads from
//! and to JSON. This file runs the modules for it.

use std::cell::RefCell;

use quorate_core::context::CallContext;
use quorate_core::library::stored_place;
use quorate_core::module::{
    Export, Instance, Manifest, ModuleHash, ModuleReturn, PayloadKind, Trap,
};
use quorate_core::records::ActiveModule;
use quorate_core::state::Fault;
use quorate_core::stored_modules;
use quorate_schema::ambiguous_keys::check_deployment;
use quorate_schema::{Change, Converter, Interface, Schema};
use quorate_upgrade::{is_previous_module, obstacles_to_rollback, unrun_migrations};

use super::candidate::{Candidate, CompiledCandidate};
use crate::Error;
use crate::course::Direction;
use crate::verdict::{self, ModuleChanges};

/// Fuel (a budget of WebAssembly instructions) for converting one example of a payload.
const CONVERSION_FUEL: u64 = 50_000_000;

/// One of the two modules that are compared.
#[derive(Clone, Copy)]
struct ModuleVersion<'a> {
    hash: ModuleHash,
    manifest: &'a Manifest,
    code: &'a [u8],
}

impl ModuleChanges {
    /// Returns the changes of a module that replaces none of its name. Another name is another service, with clients of
    /// its own.
    pub(crate) fn none(candidate: &Candidate) -> Self {
        Self {
            title: format!("{} {}", candidate.manifest.name, candidate.manifest.version),
            direction: candidate.course.direction,
            for_clients: Vec::new(),
            closes_way_back: Vec::new(),
            objections: Vec::new(),
        }
    }
}

impl Candidate {
    /// Returns the active module, if the candidate is another version of it.
    pub(crate) fn predecessor(&self) -> Option<&ActiveModule> {
        let active = self.active.as_ref();
        active
            .filter(|active| active.hash != self.hash && active.manifest.name == self.manifest.name)
    }
}

impl CompiledCandidate<'_> {
    /// Returns the changes from the [predecessor](Candidate::predecessor) to the candidate. Rejects a module that keeps
    /// the data, and adds an ambiguous key on several partitions.
    pub(crate) fn compare_modules(&self) -> Result<ModuleChanges, Error> {
        let Candidate { hash, manifest, code, keeps_data, course, .. } = self.candidate;
        let mut changes = ModuleChanges::none(self.candidate);
        let Some(active) = self.candidate.predecessor() else { return Ok(changes) };
        let state = self.deps.state.view();
        let active_code =
            stored_modules::code(&*state, active.hash)?.ok_or(Error::Unknown(active.hash))?;
        let old =
            ModuleVersion { hash: active.hash, manifest: &active.manifest, code: &active_code };
        let new = ModuleVersion { hash: *hash, manifest, code };
        changes.for_clients = self.client_changes(old, new, *keeps_data)?;
        changes.objections =
            verdict::of_clients(&changes.for_clients, course.direction, *keeps_data);
        changes.objections.extend(verdict::of_version(&active.manifest, manifest, *course));
        if !keeps_data {
            return Ok(changes);
        }
        changes.objections.extend(unrun_migrations(&*state, &*self.modules, *hash, manifest)?);
        if course.direction == Direction::Forward {
            changes.closes_way_back =
                obstacles_to_rollback(&*state, &*self.modules, *hash, manifest)?;
            for Change { place, .. } in
                changes.for_clients.iter().filter(|change| change.misplaces_data)
            {
                changes
                    .closes_way_back
                    .push(format!("at once, because the {place} changes its partition key"));
            }
        }
        Ok(changes)
    }

    fn client_changes(
        &self,
        old: ModuleVersion<'_>,
        new: ModuleVersion<'_>,
        keeps_data: bool,
    ) -> Result<Vec<Change>, Error> {
        self.modules.load(old.hash, old.code, &self.candidate.limits.module)??;
        let old = ModuleConverter::new(self, old);
        let new = ModuleConverter::new(self, new);
        let state = self.deps.state.view();
        let is_rollback = is_previous_module(&*state, new.version.hash)?;
        let mut changes = if is_rollback {
            old.interface().changes_back_to(&new.interface())
        } else {
            old.interface().changes_to(&new.interface())
        };

        // Some changes matter only if the service has several partitions. `place.count` is their number.
        let place = stored_place(&*state)?;
        if place.is_some_and(|place| place.count > 1)
            && let Some(old_schema) = &old.schema
            && let Some(new_schema) = &new.schema
        {
            changes.extend(old_schema.changes_for_partitions(new_schema));
            if keeps_data && !is_rollback {
                let inherited = check_deployment(old_schema.document(), new_schema.document())?;
                changes.extend(inherited.iter().map(Change::of_inherited_key));
            }
            changes.sort_by_key(|change| change.impact);
        }

        // A failure of this node during a conversion makes the whole comparison invalid.
        if let Some(fault) = old.fault.take().or_else(|| new.fault.take()) {
            return Err(fault.into());
        }
        Ok(changes)
    }
}

/// Converts payloads with one version of the module.
struct ModuleConverter<'a> {
    compiled: &'a CompiledCandidate<'a>,
    version: ModuleVersion<'a>,
    schema: Option<Schema>,
    /// The instance of the previous conversion, if it can be used again.
    instance: RefCell<Option<Box<dyn Instance>>>,
    /// A failure of this node, as opposed to one of the module. [`Converter`] cannot report it, so it is kept here.
    fault: RefCell<Option<Fault>>,
}

impl<'a> ModuleConverter<'a> {
    fn new(compiled: &'a CompiledCandidate<'a>, version: ModuleVersion<'a>) -> Self {
        Self {
            compiled,
            version,
            schema: Schema::of_module(version.code).ok().flatten(),
            instance: RefCell::new(None),
            fault: RefCell::new(None),
        }
    }

    fn interface(&self) -> Interface<'_> {
        let codec = &self.version.manifest.codec;
        Interface { codec, schema: self.schema.as_ref(), converter: Some(self) }
    }

    fn convert(&self, export: Export, kind: PayloadKind, bytes: &[u8]) -> Result<Vec<u8>, String> {
        // After a fault, the result of the comparison is dropped. So the error needs no message.
        if self.fault.borrow().is_some() {
            return Err(String::new());
        }
        // The module expects the kind of the payload as the first byte.
        let input = [&[kind as u8], bytes].concat();
        let outcome = match self.call(export, &input) {
            Ok(outcome) => outcome,
            Err(fault) => {
                *self.fault.borrow_mut() = Some(fault);
                return Err(String::new());
            }
        };
        match outcome {
            Ok(ModuleReturn::Success(converted)) => Ok(converted),
            Ok(ModuleReturn::ApplicationError { payload, .. }) => {
                Err(String::from_utf8_lossy(&payload).into_owned())
            }
            other => Err(format!("the conversion of JSON fails: {other:?}")),
        }
    }

    /// The outer error is a failure of this node, and the inner one is a trap of the module.
    fn call(&self, export: Export, input: &[u8]) -> Result<Result<ModuleReturn, Trap>, Fault> {
        if self.compiled.is_cancelled() {
            return Err(Fault::new("the client has gone"));
        }
        let limits = &self.compiled.candidate.limits.module;
        let mut instance = match self.instance.take() {
            Some(instance) => instance,
            None => self.compiled.modules.instantiate(self.version.hash, limits)?,
        };
        let called = instance.call(export, input, CONVERSION_FUEL, &mut CallContext::default())?;
        if !called.discard_instance {
            *self.instance.borrow_mut() = Some(instance);
        }
        Ok(called.outcome)
    }
}

impl Converter for ModuleConverter<'_> {
    fn encode(&self, kind: PayloadKind, json: &[u8]) -> Result<Vec<u8>, String> {
        self.convert(Export::PayloadFromJson, kind, json)
    }

    fn decode(&self, kind: PayloadKind, payload: &[u8]) -> Result<Vec<u8>, String> {
        self.convert(Export::PayloadToJson, kind, payload)
    }
}
