//! Failures that tests cause in a node. Release builds have none.
//!
//! The environment variable `QUORATE_FAILPOINT` is `panic:TEXT` or `hang:TEXT`. If the input of a
//! module call for a log entry contains TEXT, the call panics or never returns.

use std::sync::Arc;

use quorate_core::context::CallContext;
use quorate_core::module::{
    CallResult, Export, Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::state::Fault;

const VARIABLE: &str = "QUORATE_FAILPOINT";

#[derive(Debug, Clone, Copy)]
enum FailureKind {
    Panic,
    Hang,
}

#[derive(Debug, Clone)]
struct Failpoint {
    kind: FailureKind,
    text: Arc<str>,
}

/// Adds the failpoint of the environment to `modules`.
///
/// # Errors
/// If the value of the variable is invalid.
pub(crate) fn add_to(modules: Arc<dyn Modules>) -> Result<Arc<dyn Modules>, Fault> {
    let value = if cfg!(debug_assertions) { std::env::var(VARIABLE).ok() } else { None };
    let Some(value) = value else {
        return Ok(modules);
    };
    let invalid = || Fault::new(format!("{VARIABLE} is {value:?}, not (panic|hang):TEXT"));
    let (kind, text) = value.split_once(':').ok_or_else(invalid)?;
    let kind = match kind {
        "panic" => FailureKind::Panic,
        "hang" => FailureKind::Hang,
        _ => return Err(invalid()),
    };
    tracing::warn!(value, "this node has a failpoint");
    let failpoint = Failpoint { kind, text: text.into() };
    Ok(Arc::new(FailingModules { modules, failpoint }))
}

#[derive(Debug)]
struct FailingModules {
    modules: Arc<dyn Modules>,
    failpoint: Failpoint,
}

impl Modules for FailingModules {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.modules.load(hash, code, limits)
    }

    fn load_ahead(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.modules.load_ahead(hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.modules.is_loaded(hash)
    }

    fn level_max(&self) -> u32 {
        self.modules.level_max()
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        Ok(Box::new(FailingInstance {
            instance: self.modules.instantiate(hash, limits)?,
            failpoint: self.failpoint.clone(),
        }))
    }
}

#[derive(Debug)]
struct FailingInstance {
    instance: Box<dyn Instance>,
    failpoint: Failpoint,
}

impl Instance for FailingInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let text = self.failpoint.text.as_bytes();
        if !text.is_empty() && input.windows(text.len()).any(|window| window == text) {
            match self.failpoint.kind {
                FailureKind::Panic => panic!("the failpoint"),
                FailureKind::Hang => {
                    tracing::warn!("the failpoint hangs");
                    loop {
                        std::thread::park();
                    }
                }
            }
        }
        self.instance.call(export, input, fuel, context)
    }
}
