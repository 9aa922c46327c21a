//! Converts a name and its arguments to the JSON of a payload: `set key=a value=1` becomes
//! `{"set":{"key":"a","value":"1"}}`, `add 5` becomes `{"add":5}`, and `reset` becomes `"reset"`.

use std::collections::BTreeMap;

use quorate_operator::CallKind;
use quorate_schema::{Field, Schema};
use serde_json::value::RawValue;

use super::operations;
use super::usage::{cli_command, field_usage, placeholder, plural, usage};
use super::values::{parse_value, raw_json};
use crate::error::{CliError, Result};

/// A known name is suggested if its Jaro-Winkler similarity, from 0 to 1, is at least this.
const SIMILARITY_MIN: f64 = 0.7;

/// `arguments` must begin with the name.
pub(crate) fn to_json(
    schema: &Schema,
    kind: CallKind,
    arguments: &[String],
) -> Result<Box<RawValue>> {
    let (name, values) = arguments.split_first().expect("the caller has seen the name");
    let operations = operations(schema, kind);
    let Some(operation) = operations.iter().find(|operation| operation.has_name(name)) else {
        return Err(unknown_name(schema, kind, name));
    };
    // An operation (a named command or query) has no argument, or one with fields, or a single value.
    let Some(argument) = operation.argument else {
        return match values.first() {
            None => Ok(raw_json(name)),
            Some(value) => Err(CliError::input(format!("{name} has no fields, but got `{value}`"))),
        };
    };

    let with_usage = |text: String| {
        CliError::input(text).hint(format!("{} {}", cli_command(kind), usage(schema, operation)))
    };
    let content = if let Some(fields) = schema.fields(argument) {
        parse_fields(schema, name, fields, values).map_err(with_usage)?
    } else {
        let [value] = values else { return Err(with_usage(format!("{name} takes one value"))) };
        parse_value(schema, argument, value).ok_or_else(|| {
            let expected = placeholder(schema, argument);
            CliError::input(format!("{name} takes {expected}, not `{value}`"))
        })?
    };
    Ok(raw_json(&BTreeMap::from([(name, content)])))
}

fn unknown_name(schema: &Schema, kind: CallKind, name: &str) -> CliError {
    let text = format!("{} has no {} `{name}`", schema.name, kind.noun());
    let other_kind = match kind {
        CallKind::Command => CallKind::Query,
        CallKind::Query => CallKind::Command,
    };
    if operations(schema, other_kind).iter().any(|operation| operation.has_name(name)) {
        return CliError::input(format!("{text}; it is a {}", other_kind.noun()))
            .hint(format!("use `{} {name}`", cli_command(other_kind)));
    }
    let known_names = operations(schema, kind).into_iter().map(|operation| operation.name);
    let hint = format!("`{}` lists the {}", cli_command(kind), plural(kind));
    CliError::input(text + &suggestion(name, known_names)).hint(hint)
}

/// Converts arguments of the form `FIELD=VALUE` to an object. `name` is that of the operation.
fn parse_fields(
    schema: &Schema,
    name: &str,
    fields: &[Field],
    assignments: &[String],
) -> Result<Box<RawValue>, String> {
    let mut object = BTreeMap::new();
    for assignment in assignments {
        let Some((field_name, text)) = assignment.split_once('=') else {
            return Err(format!("expected FIELD=VALUE, not `{assignment}`"));
        };
        let Some(field) = fields.iter().find(|field| field.names().any(|name| name == field_name))
        else {
            let suggestion = suggestion(field_name, fields.iter().map(|field| field.name.as_str()));
            return Err(format!("{name} has no field `{field_name}`{suggestion}"));
        };
        let Some(value) = parse_value(schema, &field.ty, text) else {
            return Err(format!("expected {}, not `{assignment}`", field_usage(schema, field)));
        };
        if object.insert(field.name.clone(), value).is_some() {
            return Err(format!("the field `{field_name}` is given twice"));
        }
    }

    let missing: Vec<String> = fields
        .iter()
        .filter(|field| field.is_required && !object.contains_key(&field.name))
        .map(|field| field_usage(schema, field))
        .collect();
    if !missing.is_empty() {
        return Err(format!("{name} also needs {}", missing.join(" ")));
    }
    Ok(raw_json(&object))
}

/// Returns `; did you mean ...?` if one of the known names is similar, and otherwise an empty string.
fn suggestion<'a>(name: &str, known_names: impl Iterator<Item = &'a str>) -> String {
    let similarity = |known: &str| strsim::jaro_winkler(name, known);
    let closest = known_names.max_by(|one, other| similarity(one).total_cmp(&similarity(other)));
    match closest {
        Some(closest) if similarity(closest) >= SIMILARITY_MIN => {
            format!("; did you mean `{closest}`?")
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::begin_with_name;
    use super::super::tests::{COUNTER, KV, schema_of};
    use super::*;

    /// Converts a command line for the module `code`. Returns the JSON, or the message of the error.
    fn converted(code: &[u8], kind: CallKind, line: &str) -> String {
        let schema = schema_of(code);
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        assert!(begin_with_name(&arguments));
        match to_json(&schema, kind, &arguments) {
            Ok(json) => json.get().to_owned(),
            Err(error) => error.message(),
        }
    }

    #[test]
    fn names_and_fields_become_json() {
        for (line, json) in [
            ("set key=a value=1", r#"{"set":{"key":"a","value":"1"}}"#),
            ("set value=b=c key=", r#"{"set":{"key":"","value":"b=c"}}"#),
            ("compare-and-set key=a value=1", r#"{"compare-and-set":{"key":"a","value":"1"}}"#),
            (
                "compare-and-set key=null expected=null value=1",
                r#"{"compare-and-set":{"expected":null,"key":"null","value":"1"}}"#,
            ),
            ("set key=a valeu=1", "set has no field `valeu`; did you mean `value`?"),
            ("set key=a", "set also needs value=TEXT"),
            ("set key=a key=b value=1", "the field `key` is given twice"),
            ("set a 1", "expected FIELD=VALUE, not `a`"),
            ("range limit=5", "kv has no command `range`; it is a query"),
            ("sett key=a", "kv has no command `sett`; did you mean `set`?"),
        ] {
            assert_eq!(converted(KV, CallKind::Command, line), json, "{line}");
        }
        for (line, json) in [
            ("range limit=5", r#"{"range":{"limit":5}}"#),
            ("range limit=-5", "expected limit=NUMBER, not `limit=-5`"),
        ] {
            assert_eq!(converted(KV, CallKind::Query, line), json, "{line}");
        }
        for (line, json) in [
            ("add 5", r#"{"add":5}"#),
            ("add five", "add takes NUMBER, not `five`"),
            ("reset", r#""reset""#),
            ("reset 5", "reset has no fields, but got `5`"),
        ] {
            assert_eq!(converted(COUNTER, CallKind::Command, line), json, "{line}");
        }
    }

    #[test]
    fn old_name_of_a_command_is_accepted() {
        // The command `close` was renamed, and keeps `end` as an alias.
        let command = serde_json::json!({"oneOf": [{"const": "close", "x-aliases": ["end"]}, {"const": "open"}]});
        let mut document = schema_of(KV).document().clone();
        document["command"] = command;
        let schema = Schema::parse(document.to_string().as_bytes()).expect("the schema is valid");
        let json = to_json(&schema, CallKind::Command, &["end".to_owned()]).expect("it is known");
        assert_eq!(json.get(), r#""end""#);
    }
}
