//! `quorate limits`: shows and changes the replicated limits.

use clap::{Args, Subcommand};
use humantime_serde::re::humantime;
use quorate_admin_api::{LimitChanges, LimitInfoUnit, LimitsInfo};
use quorate_core::limits::{LIMIT_SPECS, LimitUnit};
use quorate_node::config::Size;
use quorate_operator::UnconfirmedPolicy;

use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

#[derive(Debug, Subcommand)]
pub(crate) enum LimitsCommand {
    /// Show the limits, with the smallest and the largest value allowed
    #[command(after_help = "\
Examples:
  quorate limits show
  quorate limits show -o json")]
    Show,
    /// Change limits, on all nodes at the same log position
    #[command(after_help = "\
Other limits keep their values. Sizes and times need a unit. If the active module does not meet the
new limits, nothing changes, and the exit code is 1.

Examples:
  quorate limits set sessions-max=200000
  quorate limits set memory-max=128MiB fuel-per-command=5000000000 session-timeout=2m")]
    Set(LimitsSetArgs),
}

#[derive(Debug, Args)]
pub(crate) struct LimitsSetArgs {
    /// Limits and their new values
    #[arg(value_name = "NAME=VALUE", required = true, value_parser = parse_change)]
    changes: Vec<LimitChange>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct LimitChange {
    name: &'static str,
    value: u64,
}

pub(crate) fn run(command: &LimitsCommand, options: &GlobalArgs) -> Result {
    match command {
        LimitsCommand::Show => online(show(options), options),
        LimitsCommand::Set(args) => online(set(args, options), options),
    }
}

async fn show(options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let limits = cluster.ask_any(async |node| node.limits().await).await?;
    print_result(&limits, format_limits, options)
}

async fn set(args: &LimitsSetArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let set = args.changes.iter().map(|change| (change.name.to_owned(), change.value)).collect();
    // If the leader may have got the request but does not confirm it, report an unknown outcome with this hint.
    let unconfirmed = UnconfirmedPolicy::Unknown(
        "check with `quorate limits show`; setting the limits again does no harm",
    );
    let changes = LimitChanges { set };
    let limits =
        cluster.ask_leader(unconfirmed, async |node| node.set_limits(&changes).await).await?;
    print_result(&limits, format_limits, options)
}

fn format_limits(limits: &LimitsInfo) -> String {
    let lines = limits.limits.iter().map(|limit| {
        let unit = match limit.unit {
            LimitInfoUnit::Bytes => LimitUnit::Bytes,
            LimitInfoUnit::Milliseconds => LimitUnit::Milliseconds,
            LimitInfoUnit::Count | LimitInfoUnit::Unknown(_) => LimitUnit::Count,
        };
        let [value, min, max] =
            [limit.value, limit.min, limit.max].map(|value| format_value(value, unit));
        format!("{:32}{value:16}{min} .. {max}", limit.name)
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn parse_change(text: &str) -> Result<LimitChange, String> {
    let (name, value) =
        text.split_once('=').ok_or("expected NAME=VALUE, such as sessions-max=1000")?;
    let limit = LIMIT_SPECS
        .iter()
        .find(|limit| limit.name == name)
        .ok_or_else(|| format!("there is no limit {name}; `quorate limits show` lists them"))?;
    let value = parse_value(value, limit.unit)?;
    if !(limit.min..=limit.max).contains(&value) {
        let [min, max] = [limit.min, limit.max].map(|value| format_value(value, limit.unit));
        return Err(format!("{name} must be from {min} to {max}"));
    }
    Ok(LimitChange { name: limit.name, value })
}

fn parse_value(text: &str, unit: LimitUnit) -> Result<u64, String> {
    match unit {
        LimitUnit::Count => text
            .replace('_', "")
            .parse()
            .map_err(|_| format!("expected a number, such as 1000 or 1_000, not {text:?}")),
        LimitUnit::Bytes => text.parse::<Size>().map(Size::get).map_err(|error| error.to_string()),
        LimitUnit::Milliseconds => {
            let time = humantime::parse_duration(text)
                .map_err(|_| format!("expected a time with a unit, such as 2m, not {text:?}"))?;
            u64::try_from(time.as_millis()).map_err(|_| format!("{text} is too long"))
        }
    }
}

/// Formats a value such that [`parse_value`] accepts it.
fn format_value(value: u64, unit: LimitUnit) -> String {
    match unit {
        LimitUnit::Count => value.to_string(),
        LimitUnit::Bytes => Size::bytes(value).to_string(),
        LimitUnit::Milliseconds => {
            humantime::format_duration(std::time::Duration::from_millis(value)).to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::limits::Limits;

    use super::*;

    #[test]
    fn limits_are_printed_with_their_bounds() {
        let log_index = 12;
        let text = format_limits(&LimitsInfo::new(log_index, &Limits::default()));
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }

    #[test]
    fn values_need_the_unit_of_their_limit() {
        let value = |text| parse_change(text).map(|change| change.value);
        assert_eq!(value("sessions-max=1_000"), Ok(1000));
        assert_eq!(value("memory-max=128MiB"), Ok(128 << 20));
        assert_eq!(value("session-timeout=1m 30s"), Ok(90_000));
        for wrong in [
            "sessions-max",
            "sessions=1",
            "sessions-max=1s",
            "sessions-max=0",
            "sessions-max=",
            "memory-max=134217728",
            "memory-max=5GiB",
            "session-timeout=90000",
            "session-timeout=1ms",
        ] {
            assert!(value(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn formatted_values_can_be_parsed() {
        for limit in LIMIT_SPECS {
            for value in [limit.min, limit.max] {
                let text = format_value(value, limit.unit);
                assert_eq!(parse_value(&text, limit.unit), Ok(value), "{text}");
            }
        }
    }
}
