//! `quorate compile`: compiles a module for a node. A separate process protects the node from
//! crashes of the compiler.

use std::io::{self, Read as _, Write as _};

use rustix::process::{Signal, set_parent_process_death_signal};

use crate::error::{CliError, Result};
use crate::exit_code::Exit;

pub(crate) fn run() -> Result {
    let failed = |action: &str, error: io::Error| CliError::host(format!("{action}: {error}"));
    // End with the node, even if the node is killed.
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| failed("set the signal for the node's end", error.into()))?;
    // If memory runs out, the kernel should kill this process and not the node. The node also limits
    // this process, so a system that refuses the setting can still compile.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut code = Vec::new();
    io::stdin().read_to_end(&mut code).map_err(|error| failed("read the module", error))?;
    let compiled = quorate_engine::compile(&code).map_err(|fault| CliError::host(fault.message))?;
    io::stdout().write_all(&compiled).map_err(|error| failed("write the code", error))?;
    Ok(Exit::OK)
}
