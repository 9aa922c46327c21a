//! Failures that tests cause in a node. Release builds have none.
//!
//! The environment variable `QUORATE_FAILPOINT` is `panic:TEXT` or `hang:TEXT`. If the input of a
//! module call for a log entry contains TEXT, the call panics or never returns.

use std::sync::Arc;

use quorate_core::context::CallContext;
use quorate_core::module::{CallResult, Export, Instance, Modules, WithInstances};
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

/// Wraps `modules` so that their calls fail as the environment variable says. Without it, returns them unchanged.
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
    let failing_modules = WithInstances::new(Arc::clone(&modules), move |hash, limits| {
        let instance = modules.instantiate(hash, limits)?;
        let failing: Box<dyn Instance> =
            Box::new(FailingInstance { instance, failpoint: failpoint.clone() });
        Ok(failing)
    });
    Ok(Arc::new(failing_modules))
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
        let has_text = !text.is_empty() && input.windows(text.len()).any(|window| window == text);
        if has_text {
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
