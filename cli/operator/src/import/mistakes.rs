//! Compares the commands of an import with the module's schema, before any of them is sent.

use std::ops::Range;

use quorate_admin_api::rfc3339;
use quorate_schema::{Definition, Schema};

use super::file::{CommandFile, CommandLine};
use crate::error::{CliError, Result};

/// The years 1973 to 2099 in seconds. As microseconds, these seconds and milliseconds are all before March 1970.
const USUAL_SECONDS: Range<u64> = 100_000_000..4_102_444_800;
const UNITS: [(&str, u64); 2] = [("seconds", 1), ("milliseconds", 1000)];

/// Fails for an array of commands, and unless `allows_1970`, for a time in another unit than microseconds.
/// Leaves out the lines before `from`.
pub(super) fn check(
    file: &CommandFile,
    schema: &Schema,
    allows_1970: bool,
    from: Option<usize>,
) -> Result<()> {
    let has_names = !schema.commands().is_empty();
    let checks_times = !allows_1970 && schema.types.values().any(Definition::is_timestamp);
    let commands = file.commands().take(if checks_times { usize::MAX } else { 1 });
    for command in commands {
        let CommandLine { number: line, json } = command?;
        if has_names && json.get().starts_with('[') {
            return Err(file.array(line));
        }
        let value = serde_json::from_str(json.get()).unwrap_or_default();
        let is_suspect = |number| checks_times && Some(line) >= from && unit_of(number).is_some();
        if let Some((path, number)) = schema.find_timestamp(&schema.command, &value, &is_suspect)
            && let Some((unit, per_second)) = unit_of(number)
        {
            let meant = rfc3339(number * (1_000_000 / per_second));
            let text = format!(
                "line {line} of {}: the time {number} in `{path}` looks like {unit}, but JSON has microseconds \
                 since 1970, so it would be {}",
                file.name,
                rfc3339(number),
            );
            return Err(CliError::input(text).hint(format!(
                "nothing was sent; write \"{meant}\". If 1970 is right, add --allow-1970 to `quorate call`"
            )));
        }
    }
    Ok(())
}

/// Returns the name of the unit in which `number` is a usual time, and how many of them a second has.
fn unit_of(number: u64) -> Option<(&'static str, u64)> {
    UNITS.into_iter().find(|(_, per_second)| USUAL_SECONDS.contains(&(number / per_second)))
}
