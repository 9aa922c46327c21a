//! `quorate limits`: shows and changes the replicated limits.

use quorate_core::limits::{LIMIT_SPECS, LimitUnit};
use quorate_node::admin::{LimitChanges, LimitsInfo};
use tokio::time::Instant;

use crate::args::GlobalArgs;
use crate::args::limits::{LimitsSetArgs, format_value};
use crate::client::leader::{LeaderClient, UnconfirmedPolicy};
use crate::client::topology::discover;
use crate::error::CliError;
use crate::terminal::output::{Exit, print_result};

pub(crate) async fn show(options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let limits: LimitsInfo = topology.get("/v1/limits", deadline).await?;
    print_result(&limits, format_limits, options)
}

pub(crate) async fn set(args: &LimitsSetArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let set = args.changes.iter().map(|change| (change.name.to_owned(), change.value)).collect();
    let unconfirmed = UnconfirmedPolicy::Unknown(
        "check with `quorate limits show`; setting the limits again does no harm",
    );
    let deadline = Instant::now() + options.timeout;
    let limits: LimitsInfo = LeaderClient::new(options, deadline)
        .post("/v1/limits", &LimitChanges { set }, unconfirmed)
        .await?;
    print_result(&limits, format_limits, options)
}

fn format_limits(limits: &LimitsInfo) -> String {
    let lines = limits.limits.iter().map(|limit| {
        // A node of another release may send a unit that this program does not know.
        let known = LIMIT_SPECS.iter().find(|known| known.unit.name() == limit.unit);
        let unit = known.map_or(LimitUnit::Count, |known| known.unit);
        let [value, min, max] =
            [limit.value, limit.min, limit.max].map(|value| format_value(value, unit));
        format!("{:32}{value:16}{min} .. {max}", limit.name)
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use quorate_core::limits::Limits;
    use quorate_node::admin::LimitInfo;

    use super::*;

    #[test]
    fn limits_are_printed_with_their_bounds() {
        let limits = LIMIT_SPECS.iter().map(|limit| LimitInfo {
            name: limit.name.to_owned(),
            value: limit.get(&Limits::default()),
            unit: limit.unit.name().to_owned(),
            min: limit.min,
            max: limit.max,
        });
        let text = format_limits(&LimitsInfo { index: 12, limits: limits.collect() });
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }
}
