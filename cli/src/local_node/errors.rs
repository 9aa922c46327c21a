//! Explains why a node did not start, or has stopped.

use std::path::Path;

use quorate_core::state::Fault;
use quorate_gateway::genesis::UNREADABLE;
use quorate_node::StartError;
use quorate_runtime::error_chain::ErrorChain;

use crate::error::{CliError, ErrorKind, Slug};
use crate::module_file::admission;

/// Advice if the engine for modules cannot start. The engine reserves 774 GiB of address space in one piece, and a
/// kernel for AArch64 with 39-bit addresses has no such piece.
pub(crate) const ENGINE_HINT: &str = "check that the address space has no limit (ulimit -v), that\n\
     executable memory is allowed (MemoryDenyWriteExecute= of systemd, execmem of SELinux),\n\
     and that the CPU is x86-64, or AArch64 with a kernel for 48-bit addresses";

/// Converts the error of a node that did not start. See [`node_error`] for `data_dir`.
pub(crate) fn start_error(error: &StartError, data_dir: Option<&Path>) -> CliError {
    match error {
        StartError::Bind { .. } => {
            CliError::refused(Slug::CannotListen, error.to_string()).hint(
                "another process uses the port (`ss -ltnp` shows it), or the address does not\n\
                 belong to this machine",
            )
        }
        StartError::Identity(error) => CliError::input(error.to_string()).hint(error.hint),
        // The genesis module is the one that a new cluster starts with.
        StartError::Genesis(unusable) if unusable.code == UNREADABLE => {
            CliError::input(error.to_string()).hint("correct `module` in the table [genesis]")
        }
        StartError::Genesis(unusable) => {
            CliError::new(ErrorKind::ModuleRejected, Slug::ModuleRejected, error.to_string())
                .hint(admission::hint(unusable.code))
        }
        // The node has panicked at an operation while it replayed its log.
        StartError::Replay(fault) if fault.poison.is_some() => {
            node_error(fault, data_dir)
        }
        StartError::Engine(_) => stopped(error.to_string()).hint(ENGINE_HINT),
        // A restart would fail in the same way with these files.
        StartError::Log(_)
            | StartError::State(_)
            | StartError::NoLog
            | StartError::StateAhead { .. } if error.needs_operator() => stopped(ErrorChain(error).to_string()).hint(
            "delete no single file. If this is not the right data directory or release, put the right one\n\
             back. Otherwise move all files away, and replace the node; see \"Recovery\" in the manual",
        ),
        other => stopped(ErrorChain(other).to_string()),
    }
}

/// Converts the fault of a node that has failed. If the node panicked at an operation of the log, `fault.poison` names
/// that operation. Then this also logs the command that skips it. `data_dir` is `None` for a temporary directory, which
/// needs no repair.
pub(crate) fn node_error(fault: &Fault, data_dir: Option<&Path>) -> CliError {
    let Some(poison) = &fault.poison else {
        let error = stopped(&fault.message);
        return if fault.needs_operator {
            error.with_kind(ErrorKind::NeedsOperator)
        } else {
            error
        };
    };
    let error = CliError::new(ErrorKind::NeedsOperator, Slug::ApplyPanicked, &fault.message);
    let Some(data_dir) = data_dir else {
        return error;
    };
    let directory = data_dir.display();
    let index = poison.index;
    let position = poison.position;
    let command = format!("quorate repair skip --data-dir {directory} {index} {position}");
    tracing::error!(command, "this node panics at an operation, and would panic there again");
    error.hint(format!(
        "if other nodes went on, do not skip: start this node again with their release. If all nodes\n\
         stopped there, install a release without this bug, or skip the operation on each of them:\n\
         {command}"
    ))
}

fn stopped(text: impl Into<String>) -> CliError {
    CliError::refused(Slug::NodeStopped, text)
}
