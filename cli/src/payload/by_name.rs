//! Commands and queries by name: `set key=a value=1`. The schema of the active module says which
//! ones there are, and which fields they have.

use std::collections::BTreeMap;

use quorate_admin_api::PayloadKind;
use quorate_schema::{Field, Operation, Schema, Type};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;

use crate::client::identity;
use crate::client::partitions::describe;
use crate::client::topology::DiscoveredTopology;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

/// Similarity from which a name may be a misspelling of another one.
const SIMILARITY_MIN: f64 = 0.7;

/// The two kinds of payload that users write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    Command,
    Query,
}

impl CallKind {
    fn noun(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Query => "query",
        }
    }

    fn plural(self) -> &'static str {
        match self {
            Self::Command => "commands",
            Self::Query => "queries",
        }
    }

    fn program(self) -> &'static str {
        match self {
            Self::Command => "quorate call",
            Self::Query => "quorate query",
        }
    }

    pub(crate) fn payload_kind(self) -> PayloadKind {
        match self {
            Self::Command => PayloadKind::Command,
            Self::Query => PayloadKind::Query,
        }
    }

    fn payload(self, schema: &Schema) -> &Type {
        match self {
            Self::Command => &schema.command,
            Self::Query => &schema.query,
        }
    }
}

/// Returns true if the arguments begin with a name, and not with JSON or a file.
pub(crate) fn begin_with_name(arguments: &[String]) -> bool {
    let Some(first) = arguments.first() else {
        return false;
    };
    let is_word = matches!(first.as_str(), "null" | "true" | "false");
    first.starts_with(|char: char| char.is_alphabetic() || char == '_') && !is_word
}

/// Gets the schema of the active module from the first node that answers.
pub(crate) async fn active_schema(
    topology: &DiscoveredTopology,
    deadline: Instant,
) -> Result<Schema> {
    if identity::check_operator().is_err() {
        return described_schema(topology, deadline).await;
    }
    let json = topology.request(deadline, async |admin| admin.module_schema(None).await).await?;
    Schema::parse(&json).map_err(|error| CliError::host(error.to_string()))
}

/// Like [`active_schema`], but without the admin API.
pub(crate) async fn described_schema(
    topology: &DiscoveredTopology,
    deadline: Instant,
) -> Result<Schema> {
    let schema = describe(topology.all_endpoints(Vec::new()), deadline).await?.0.schema;
    let schema = schema.ok_or_else(|| {
        CliError::new(Exit::REFUSED, Slug::NoSchema, "the active module has no schema")
    })?;
    Schema::parse(schema.to_string().as_bytes()).map_err(|error| CliError::host(error.to_string()))
}

#[derive(Debug, Serialize)]
struct OperationsOutput<'a> {
    module: &'a str,
    version: &'a str,
    /// Empty if the module takes one kind of payload, which has no name.
    names: Vec<OperationOutput<'a>>,
}

#[derive(Debug, Serialize)]
struct OperationOutput<'a> {
    usage: String,
    description: Option<&'a str>,
}

/// Prints the commands or queries of a module.
pub(crate) fn list(schema: &Schema, kind: CallKind, options: &GlobalArgs) -> Result {
    let operations = schema.operations(kind.payload(schema));
    let output = OperationsOutput {
        module: &schema.name,
        version: &schema.version,
        names: operations
            .iter()
            .map(|operation| OperationOutput {
                usage: usage(schema, operation),
                description: operation.variant.description.as_deref(),
            })
            .collect(),
    };
    print_result(&output, |output| output.text(schema, kind), options)
}

impl OperationsOutput<'_> {
    fn text(&self, schema: &Schema, kind: CallKind) -> String {
        let Self { module, version, names } = self;
        if names.is_empty() {
            let value = placeholder(schema, kind.payload(schema));
            return format!(
                "{module} {version} has one {}: {} {value}",
                kind.noun(),
                kind.program()
            );
        }
        let width = names.iter().map(|name| name.usage.chars().count()).max().unwrap_or(0);
        let lines = names.iter().map(|OperationOutput { usage, description }| {
            let description = description.unwrap_or_default().lines().next().unwrap_or_default();
            format!("\n  {usage:width$}  {description}").trim_end().to_owned()
        });
        format!("{module} {version} has these {}:{}", kind.plural(), lines.collect::<String>())
    }
}

/// Returns the name and the arguments, as a user writes them.
fn usage(schema: &Schema, operation: &Operation<'_>) -> String {
    let mut usage = operation.name.to_owned();
    let Some(argument) = operation.argument else {
        return usage;
    };
    let Some(fields) = schema.fields(argument) else {
        return usage + " " + &placeholder(schema, argument);
    };
    for field in fields {
        let text = assignment(schema, field);
        usage += &if field.is_required { format!(" {text}") } else { format!(" [{text}]") };
    }
    usage
}

fn assignment(schema: &Schema, field: &Field) -> String {
    format!("{}={}", field.name, placeholder(schema, &field.ty))
}

fn placeholder(schema: &Schema, ty: &Type) -> String {
    match schema.resolve(ty) {
        _ if schema.is_timestamp(ty) => "TIME".to_owned(),
        Type::Null => "null".to_owned(),
        Type::Boolean => "true|false".to_owned(),
        Type::Integer { .. } | Type::Number => "NUMBER".to_owned(),
        Type::Text => "TEXT".to_owned(),
        Type::Constant(text) => text.clone(),
        Type::OneOf(variants) => {
            let types = variants.iter().map(|variant| &variant.ty);
            let types = types.filter(|ty| *schema.resolve(ty) != Type::Null);
            let names: Vec<String> = types.map(|ty| placeholder(schema, ty)).collect();
            if names.iter().any(|name| name == "JSON") {
                "JSON".to_owned()
            } else {
                names.join("|")
            }
        }
        Type::Any | Type::List(_) | Type::Tuple(_) | Type::Map(_) | Type::Object(_) => {
            "JSON".to_owned()
        }
        Type::Named(_) | Type::All(_) => "JSON".to_owned(),
    }
}

/// Returns the words that can stand in the place of `current`, each with its description. `arguments`
/// are all arguments for the payload, including `current`.
pub(crate) fn next_words<'a>(
    schema: &'a Schema,
    kind: CallKind,
    arguments: &[String],
    current: &str,
) -> Vec<(String, Option<&'a str>)> {
    let operations = schema.operations(kind.payload(schema));
    let mut words: Vec<(String, Option<&str>)> = Vec::new();
    match arguments.iter().position(|argument| argument == current) {
        Some(0) => words.extend(operations.iter().map(|operation| {
            (operation.name.to_owned(), operation.variant.description.as_deref())
        })),
        Some(_) => {
            let operation = operations.iter().find(|operation| operation.has_name(&arguments[0]));
            let fields = operation.and_then(|operation| schema.fields(operation.argument?));
            let others: Vec<_> = arguments[1..].iter().filter(|other| *other != current).collect();
            // For `key=`, bash gives only `key`. The next word is the value.
            let is_value = others.iter().any(|other| !other.contains('='));
            for field in fields.unwrap_or_default().iter().filter(|_| !is_value) {
                let word = format!("{}=", field.name);
                if !others.iter().any(|other| other.starts_with(&word)) {
                    words.push((word, field.description.as_deref()));
                }
            }
        }
        // The value of a field.
        None => {}
    }
    words.retain(|(word, _)| word.starts_with(current));
    words
}

/// Converts a name and its arguments to the JSON of the payload.
pub(crate) fn to_json(
    schema: &Schema,
    kind: CallKind,
    arguments: &[String],
) -> Result<Box<RawValue>> {
    let (name, values) = arguments.split_first().expect("the caller has seen the name");
    let operations = schema.operations(kind.payload(schema));
    let Some(operation) = operations.iter().find(|operation| operation.has_name(name)) else {
        let names = operations.iter().map(|operation| operation.name);
        let text = format!("{} has no {} `{name}`", schema.name, kind.noun());
        let other = if kind == CallKind::Command { CallKind::Query } else { CallKind::Command };
        if schema.operations(other.payload(schema)).iter().any(|it| it.has_name(name)) {
            let text = format!("{text}; it is a {}", other.noun());
            return Err(CliError::input(text).hint(format!("use `{} {name}`", other.program())));
        }
        return Err(CliError::input(text + &suggestion(name, names)).hint(format!(
            "`{}` lists the {}",
            kind.program(),
            kind.plural()
        )));
    };
    let usage = || format!("{} {}", kind.program(), usage(schema, operation));
    let content = match operation.argument {
        None => match values.first() {
            None => return Ok(json(name)),
            Some(value) => {
                return Err(CliError::input(format!("{name} has no fields, but got `{value}`")));
            }
        },
        Some(argument) => match (schema.fields(argument), values) {
            (Some(fields), _) => parse_fields(schema, name, fields, values)
                .map_err(|text| CliError::input(text).hint(usage()))?,
            (None, [value]) => parse_value(schema, argument, value).ok_or_else(|| {
                let expected = placeholder(schema, argument);
                CliError::input(format!("{name} takes {expected}, not `{value}`"))
            })?,
            (None, _) => {
                return Err(CliError::input(format!("{name} takes one value")).hint(usage()));
            }
        },
    };
    Ok(json(&BTreeMap::from([(name, content)])))
}

fn json(value: &(impl Serialize + ?Sized)) -> Box<RawValue> {
    to_raw_value(value).expect("it is JSON")
}

fn parse_fields(
    schema: &Schema,
    name: &str,
    fields: &[Field],
    values: &[String],
) -> Result<Box<RawValue>, String> {
    let mut object = BTreeMap::new();
    for assigned in values {
        let Some((key, value)) = assigned.split_once('=') else {
            return Err(format!("expected FIELD=VALUE, not `{assigned}`"));
        };
        let Some(field) = fields.iter().find(|field| field.name == key) else {
            let names = fields.iter().map(|field| field.name.as_str());
            return Err(format!("{name} has no field `{key}`{}", suggestion(key, names)));
        };
        let Some(value) = parse_value(schema, &field.ty, value) else {
            let expected = assignment(schema, field);
            return Err(format!("expected {expected}, not `{assigned}`"));
        };
        if object.insert(key.to_owned(), value).is_some() {
            return Err(format!("the field `{key}` is there twice"));
        }
    }
    let missing = fields.iter().filter(|field| field.is_required);
    let missing: Vec<String> = missing
        .filter(|field| !object.contains_key(&field.name))
        .map(|field| assignment(schema, field))
        .collect();
    if missing.is_empty() {
        Ok(json(&object))
    } else {
        Err(format!("{name} also needs {}", missing.join(" ")))
    }
}

/// Converts the text of an argument. Text needs no quotes; lists and objects are JSON. `null` is text
/// only if the type has no null.
/// Numbers keep their digits, which `serde_json::Value` would round.
fn parse_value(schema: &Schema, ty: &Type, text: &str) -> Option<Box<RawValue>> {
    let written = |is_first: fn(char) -> bool| {
        serde_json::from_str::<Box<RawValue>>(text).ok().filter(|it| it.get().starts_with(is_first))
    };
    match schema.resolve(ty) {
        // The module reads the text of a time, and says what is wrong with it.
        _ if schema.is_timestamp(ty) && text.get(4..5) == Some("-") => Some(json(text)),
        _ if text == "null" && has_null(schema, ty, 0) => Some(json(&())),
        Type::Text => Some(json(text)),
        Type::Constant(constant) => (constant == text).then(|| json(text)),
        Type::Null => None,
        Type::Boolean => text.parse::<bool>().ok().map(|value| json(&value)),
        // `Type` cannot hold the range of an integer with 128 bits. The module checks it.
        Type::Integer { min, max } if *max > u64::MAX.into() => match text.parse::<i128>() {
            Ok(number) => (*min < 0 || number >= *min).then(|| json(&number)),
            Err(_) => text.parse::<u128>().ok().map(|number| json(&number)),
        },
        Type::Integer { min, max } => {
            let number: i128 = text.parse().ok()?;
            (min..=max).contains(&&number).then(|| json(&number))
        }
        Type::Number => written(|first| first == '-' || first.is_ascii_digit()),
        Type::OneOf(variants) => {
            variants.iter().find_map(|variant| parse_value(schema, &variant.ty, text))
        }
        Type::Any | Type::Named(_) | Type::All(_) => written(|_| true),
        Type::List(_) | Type::Tuple(_) => written(|first| first == '['),
        Type::Map(_) | Type::Object(_) => written(|first| first == '{'),
    }
}

fn has_null(schema: &Schema, ty: &Type, depth: usize) -> bool {
    match schema.resolve(ty) {
        // A type can be its own variant.
        Type::OneOf(variants) if depth < 4 => {
            variants.iter().any(|variant| has_null(schema, &variant.ty, depth + 1))
        }
        other => *other == Type::Null,
    }
}

/// Returns `; did you mean ...?` if one of the names is similar.
fn suggestion<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> String {
    let similar = names.map(|other| (strsim::jaro_winkler(name, other), other));
    let best = similar.max_by(|(a, _), (b, _)| a.total_cmp(b));
    match best.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN) {
        Some((_, other)) => format!("; did you mean `{other}`?"),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KV: &[u8] = include_bytes!("../../../modules/prebuilt/kv.wasm");
    const COUNTER: &[u8] = include_bytes!("../../../modules/prebuilt/counter.wasm");

    /// Returns the JSON or the message of the error.
    fn converted(code: &[u8], kind: CallKind, line: &str) -> String {
        let schema = Schema::of_module(code).expect("the schema is valid").expect("there is one");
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
            ("set key=a key=b value=1", "the field `key` is there twice"),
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
        let command = serde_json::json!({"oneOf": [{"const": "close", "x-aliases": ["end"]}, {"const": "open"}]});
        let mut document =
            Schema::of_module(KV).expect("it is valid").expect("there is one").document().clone();
        document["command"] = command;
        let schema = Schema::parse(document.to_string().as_bytes()).expect("the schema is valid");
        let json = to_json(&schema, CallKind::Command, &["end".to_owned()]).expect("it is known");
        assert_eq!(json.get(), r#""end""#);
    }

    #[test]
    fn numbers_keep_all_their_digits() {
        let schema = Schema::of_module(KV).expect("the schema is valid").expect("there is one");
        let wide = Type::Integer { min: -(1 << 125), max: 1 << 125 };
        for (ty, text) in [
            (&wide, i128::MIN.to_string()),
            (&wide, u128::MAX.to_string()),
            (&Type::List(Box::new(wide.clone())), "[18455751272964304953]".to_owned()),
            (&Type::Number, "0.30000000000000000001".to_owned()),
        ] {
            assert_eq!(parse_value(&schema, ty, &text).expect("it is valid").get(), text);
        }
    }

    #[test]
    fn names_and_missing_fields_are_offered() {
        let schema = Schema::of_module(KV).expect("the schema is valid").expect("there is one");
        for (line, current, expected) in [
            ("", "", "set get delete compare-and-set watch unwatch"),
            ("com", "com", "compare-and-set"),
            ("set ", "", "key= value="),
            ("set v", "v", "value="),
            ("set key=a ", "", "value="),
            ("set  value=1", "", "key="),
            ("set key ", "", ""),
            ("set key=v", "v", ""),
            ("sett ", "", ""),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let words = next_words(&schema, CallKind::Command, &arguments, current);
            let words: Vec<String> = words.into_iter().map(|(word, _)| word).collect();
            assert_eq!(words.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn json_and_files_are_not_names() {
        for first in ["null", "{}", "\"reset\"", "@file", "-", "5", "true"] {
            assert!(!begin_with_name(&[first.to_owned()]), "{first}");
        }
    }
}
