//! Deploys new versions of the module during the simulation, and checks that all nodes have activated them.
//!
//! All versions have the code of [`PROBE`], and differ only in their manifests. The *trace* lists the events of a run,
//! and a *violation* in it fails the run.
//!
//! The file also has [`SharedCodeCache`], which keeps the compiled versions for all nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_admin_api::{ActivationOutcome, Mode};
use quorate_core::module::ModuleHash;
use quorate_core::state::StateView;
use quorate_core::{query, stored_modules};
use quorate_deployment::{ActivatedModule, ActivationRequest, Error, ModuleManager, Quorum};
use quorate_engine::{CodeCache, CodeKey};
use quorate_tests::tally::{with_manifest, with_version};
use serde_json::{Value, json};

use crate::simulation::trace::{Party, Trace};

/// The module of every simulation.
pub const PROBE: &[u8] = include_bytes!("../../../modules/prebuilt/probe.wasm");
/// Number of module versions, which count from 0. It is small, so that a run deploys the same version again.
///
/// A module also has a *state version*, which names the format of its data. Version `n` gets the state version `n + 1`,
/// so that deploying a higher version needs a migration. The migration to the last version fails on purpose.
pub const VERSIONS: u64 = 4;
/// Argument that makes a migration fail.
const FAILS: &[u8] = b"fails";
/// Time limit for the nodes to compile a module.
const WAIT: Duration = Duration::from_secs(3);

/// Acknowledged activations by log index. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Deployments(Arc<Mutex<BTreeMap<u64, ModuleHash>>>);

impl Deployments {
    /// Deploys a version through node `id`.
    pub async fn run(&self, manager: &ModuleManager, id: u64, version: u64, trace: &Trace) {
        let name = Party::Node(id);
        trace.event(name, format_args!("deploys version {version}"));
        match deploy(manager, version).await {
            Ok(module) => {
                let (index, outcome) = (module.index, module.outcome);
                trace.event(name, format_args!("{outcome:?}: version {version} at {index}"));
                if outcome == ActivationOutcome::Activated {
                    trace.count("module activated");
                    trace.count(format!("version {version} activated"));
                    self.0.lock().unwrap().insert(index, module.hash);
                }
            }
            Err(error) => {
                trace.event(name, format_args!("fails to deploy: {}", error.code()));
                trace.count(format!("deploy: {}", error.code()));
            }
        }
    }

    /// Checks that node `id` knows all acknowledged activations, and that its active module fits the data.
    /// `data_version` is the state version that the last migration has written into the data.
    pub fn check(&self, id: u64, view: &dyn StateView, data_version: u64, trace: &Trace) {
        let active = query::active_module(view).expect("the state can be read");
        let state_version = active.map_or(0, |active| active.manifest.state_version);
        // Before the first migration, `data_version` is 0, and the data has the state version of `PROBE`, which is 1.
        if u64::from(state_version) != data_version.max(1) {
            let name = Party::Node(id);
            trace.violation(format_args!(
                "modules: {name} has state version {state_version} and data version {data_version}"
            ));
        }
        let activations = stored_modules::activations(view).expect("the state can be read");
        for (index, hash) in &*self.0.lock().unwrap() {
            let found = activations.iter().find(|(activated_at, _)| activated_at == index);
            if found.map(|(_, activation)| activation.hash) != Some(*hash) {
                let name = Party::Node(id);
                trace.violation(format_args!(
                    "modules: {name} does not know the activation of {hash} at {index}"
                ));
            }
        }
    }
}

async fn deploy(manager: &ModuleManager, version: u64) -> Result<ActivatedModule, Error> {
    let hash = manager.upload(module(version)).await?.hash;
    // The nodes that must have compiled the module before the activation. The versions try both choices.
    let quorum =
        if version.is_multiple_of(2) { Quorum::MajorityOnceCompiled } else { Quorum::Majority };
    let is_last_version = version + 1 == VERSIONS;
    let request = ActivationRequest {
        hash,
        mode: Mode::Upgrade,
        expected: None,
        quorum,
        wait: WAIT,
        argument: if is_last_version { FAILS.to_vec() } else { Vec::new() },
        terms: Default::default(),
    };
    manager.activate(&request).await
}

/// Returns a version of the module. It can migrate from all earlier state versions, and back to state version 1.
fn module(version: u64) -> Vec<u8> {
    let earlier: Vec<u64> = (1..=version).collect();
    let down: &[u64] = if version == 0 { &[] } else { &[1] };
    let code = with_version(PROBE, &format!("9.0.{version}"));
    with_manifest(&code, |manifest| {
        let mut manifest: Value = serde_json::from_str(manifest).expect("a manifest is JSON");
        manifest["state-version"] = json!(version + 1);
        manifest["migrates-from"] = json!(earlier);
        manifest["migrates-down-to"] = json!(down);
        manifest.to_string()
    })
}

/// Compiled code in memory, so that a node that restarts loads its modules at once.
#[derive(Debug, Clone, Default)]
pub struct SharedCodeCache(Arc<Mutex<BTreeMap<CodeKey, Vec<u8>>>>);

impl CodeCache for SharedCodeCache {
    fn get(&self, key: CodeKey) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().unwrap().get(&key).cloned())
    }

    fn put(&self, key: CodeKey, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap().insert(key, bytes.to_vec());
        Ok(())
    }
}
