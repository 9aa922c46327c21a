//! `quorate repair skip`: makes a stopped node skip an operation at which it panics.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_core::apply::{Skip, SkipScope};
use quorate_core::entry::{CommandHeader, Operation};
use quorate_node::admin::hex;
use quorate_node::error_chain::ErrorChain;
use quorate_node::node::repair::SkippableOperation;
use quorate_storage::file_disk::FileDisk;
use quorate_storage::log;
use serde::Serialize;

use crate::args::{Format, GlobalArgs, RepairSkipArgs};
use crate::commands::serve::driver;
use crate::error::{CliError, Slug};
use crate::terminal::confirm::confirm;
use crate::terminal::output::{Exit, print, print_result};

/// Longest description of an operation, in characters.
const DESCRIPTION_CHARS_MAX: usize = 200;

/// The operation to skip. All fields must be the same on every node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct SkipOutput {
    index: String,
    position: u32,
    operation: String,
    entry_hash: String,
}

pub(crate) async fn run(
    args: &RepairSkipArgs,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let RepairSkipArgs { data_dir, index, position, whole } = args;
    let disk = open_data_dir(data_dir, Slug::SkipRefused)?;
    let scope = if *whole { SkipScope::Operation } else { SkipScope::Module };
    let skip = Skip { position: *position, scope };
    let found = SkippableOperation::find(Arc::new(disk), &driver()?, *index, skip).await;
    let found = found.map_err(|error| refused(&error))?;
    let output = SkipOutput {
        index: index.to_string(),
        position: *position,
        operation: describe(&found.operation),
        entry_hash: hex(&found.entry_hash),
    };
    let text = |SkipOutput { index, position, operation, entry_hash }: &SkipOutput| {
        format!("operation {index}:{position}  {operation}\nentry hash {entry_hash}")
    };
    print_result(&output, text, options)?;
    confirm("this drops the operation. Do it only if all nodes stopped there", options)?;
    found.skip().map_err(|error| refused(&error))?;
    if options.output == Format::Text {
        print(
            "the node skips it from its next start on; repeat this on every node that stopped there",
        )?;
    }
    Ok(Exit::OK)
}

/// Opens the data directory of a stopped node. Errors have the slug `refused`.
pub(super) fn open_data_dir(data_dir: &Path, refused: Slug) -> Result<FileDisk, Box<CliError>> {
    let unusable = |error: io::Error| {
        CliError::new(Exit::REFUSED, refused, error.to_string())
            .hint("stop the node first, and run this command as the user of the node")
    };
    // `FileDisk::open` would create the directory.
    if !data_dir.join(log::FILE).try_exists().map_err(unusable)? {
        let dir = data_dir.display();
        let text = format!("{dir} is not a data directory, because it has no {}", log::FILE);
        return Err(CliError::input(text));
    }
    FileDisk::open(data_dir).map_err(unusable)
}

fn refused(error: &dyn Error) -> Box<CliError> {
    CliError::new(Exit::REFUSED, Slug::SkipRefused, ErrorChain(error).to_string())
}

fn describe(operation: &Operation) -> String {
    match operation {
        Operation::Command { header: CommandHeader { session, request, .. }, payload } => {
            format!("command {request} of session {session}, {} bytes", payload.len())
        }
        Operation::KeyedCommand { payload, .. } => {
            format!("command with an idempotency key, {} bytes", payload.len())
        }
        other => format!("{other:?}").chars().take(DESCRIPTION_CHARS_MAX).collect(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{Generation, RequestId, SessionId};

    use super::*;

    #[test]
    fn command_is_described_by_its_session_and_number() {
        let command = Operation::Command {
            header: CommandHeader {
                session: SessionId([0x0b; 16]),
                generation: Generation(1),
                request: RequestId(17),
                lowest_pending: RequestId(17),
            },
            payload: vec![0; 12],
        };
        let expected = "command 17 of session 0b0b0b0b-0b0b-0b0b-0b0b-0b0b0b0b0b0b, 12 bytes";
        assert_eq!(describe(&command), expected);
        let timer = Operation::FireTimer { name: vec![0; 1000], due_us: 1 };
        let description = describe(&timer);
        assert!(description.starts_with("FireTimer"), "{description}");
        assert_eq!(description.chars().count(), DESCRIPTION_CHARS_MAX);
    }
}
