//! `quorate compile`: compiles a module for a node. A separate process protects the node from
//! crashes of the compiler.
//!
//! The node starts this command, writes the WebAssembly to its standard input, and reads the native code from its
//! standard output.

use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;

use clap::Args;
use quorate_engine::SharedCode;

use crate::error::{CliError, Exit, Result};
use crate::library::quickjs_version;

#[derive(Debug, Args)]
pub(crate) struct CompileArgs {
    /// Share compiled code through the user's cache directory
    #[arg(long)]
    reuse: bool,
    /// Reuse and keep compiled code in the node's cache of compiled modules, unless --reuse is given
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
    /// Memory at which the node ends this process
    #[arg(long, value_name = "BYTES", default_value_t = u64::MAX)]
    memory: u64,
}

pub(crate) fn run(args: &CompileArgs) -> Result {
    let failed = |action: &str, error: io::Error| CliError::host(format!("{action}: {error}"));
    end_with_parent().map_err(|error| failed("watch for the node's end", error))?;
    // If memory runs out, the kernel should kill this process and not the node. 1000 is the highest score. A failure
    // is ignored, because the node also limits this process.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut code = Vec::new();
    io::stdin().read_to_end(&mut code).map_err(|error| failed("read the module", error))?;
    // Modules in TypeScript contain the interpreter QuickJS, whose compiled code is worth keeping.
    let has_quickjs = quickjs_version(&code).is_some();
    let compiled = if args.reuse
        && let Some(shared) = SharedCode::of_user()
    {
        shared.compile(&code)
    } else if has_quickjs && let Some(node_cache) = &args.cache {
        quorate_engine::compile_for_node(&code, node_cache)
    } else {
        quorate_engine::compile_within(&code, args.memory, args.cache.as_deref())
    };
    let compiled = compiled.map_err(|fault| CliError::host(fault.message))?;
    io::stdout().write_all(&compiled).map_err(|error| failed("write the code", error))?;
    Ok(Exit::OK)
}

/// Ends this process with the node, even if the node is killed.
#[cfg(target_os = "linux")]
fn end_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?)
}

#[cfg(not(target_os = "linux"))]
fn end_with_parent() -> io::Result<()> {
    // Only Linux can send a signal at the end of the parent. Here a thread polls the id of the parent, which changes
    // when the node ends.
    let parent = rustix::process::getppid();
    let watch = move || {
        while rustix::process::getppid() == parent {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        std::process::exit(Exit::REFUSED.0.into())
    };
    std::thread::Builder::new().spawn::<_, ()>(watch).map(drop)
}
