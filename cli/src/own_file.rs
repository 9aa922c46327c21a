//! Keeps a command from replacing a file that it has not written, such as a source file that `--out` names by mistake.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use crate::error::{CliError, Result};

/// Enough for the largest module.
const BYTES_MAX: u64 = 64 << 20;

/// Fails if `path` is a file with content, unless `is_own` recognises that content. `kind` describes the command's own
/// files, as in "a generated client".
pub(crate) fn check_replaceable(
    path: &Path,
    kind: &str,
    is_own: impl FnOnce(&[u8]) -> bool,
) -> Result<()> {
    // A pipe or a device, such as /dev/stdout, has no content to lose.
    if !path.is_file() {
        return Ok(());
    }
    let name = path.display();
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut content))
        .map_err(|error| CliError::host(format!("cannot read {name}: {error}")))?;
    if quorate_runtime::text::decode_lossy(&content).trim().is_empty() || is_own(&content) {
        return Ok(());
    }
    Err(CliError::input(format!("{name} is not {kind}, so it is not replaced"))
        .hint("name another file, or delete this one"))
}
