//! Lists the commands or queries of a module, for `quorate call` and `quorate query` without arguments.

use quorate_operator::CallKind;
use quorate_schema::Schema;
use serde::Serialize;

use super::operations;
use super::usage::{cli_command, placeholder, plural, usage};
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

#[derive(Debug, Serialize)]
struct Listing<'a> {
    module: &'a str,
    version: &'a str,
    /// Empty if the module takes one kind of payload, which has no name.
    names: Vec<ListedOperation<'a>>,
}

#[derive(Debug, Serialize)]
struct ListedOperation<'a> {
    usage: String,
    description: Option<&'a str>,
}

pub(crate) fn list(schema: &Schema, kind: CallKind, options: &GlobalArgs) -> Result {
    let names = operations(schema, kind).into_iter().map(|operation| ListedOperation {
        usage: usage(schema, &operation),
        description: operation.variant.description.as_deref(),
    });
    let listing =
        Listing { module: &schema.name, version: &schema.version, names: names.collect() };
    print_result(&listing, |listing| listing.text(schema, kind), options)
}

impl Listing<'_> {
    fn text(&self, schema: &Schema, kind: CallKind) -> String {
        let Self { module, version, names } = self;
        if names.is_empty() {
            let payload_type = match kind {
                CallKind::Command => &schema.command,
                CallKind::Query => &schema.query,
            };
            let example = format!("{} {}", cli_command(kind), placeholder(schema, payload_type));
            return format!("{module} {version} has one {}: {example}", kind.noun());
        }
        let width = names.iter().map(|name| name.usage.chars().count()).max().unwrap_or(0);
        let mut text = format!("{module} {version} has these {}:", plural(kind));
        for ListedOperation { usage, description } in names {
            let first_line = description.unwrap_or_default().lines().next().unwrap_or_default();
            text += format!("\n  {usage:width$}  {first_line}").trim_end();
        }
        text
    }
}
