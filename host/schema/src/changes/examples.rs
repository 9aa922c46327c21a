//! Examples of a JSON Schema, for trying them on modules.
//!
//! The first example has another value in each place, so that swapped fields show. Each further example
//! differs from it in one place: another variant, a bound of an integer, or an absent field.

use serde_json::{Map, Value, json};

use crate::{Type, types};

/// Most schemas that are visited for one set of examples.
const VISITS_MAX: u32 = 2000;
const EXAMPLES_MAX: usize = 500;
/// Most items of a list, and characters of a string, that a schema can demand.
const LENGTH_MAX: usize = 256;

pub(crate) struct Examples {
    pub(crate) values: Vec<Value>,
    /// False if a limit has left out a variant or a bound.
    pub(super) is_complete: bool,
}

impl Examples {
    /// `definitions` has the named types.
    pub(crate) fn of(schema: &Value, definitions: &Value) -> Self {
        let mut writer = Writer { definitions, open: Vec::new(), visits: 0, is_complete: true };
        let values = writer.examples(schema);
        Self { is_complete: writer.is_complete && !values.is_empty(), values }
    }
}

struct Writer<'a> {
    definitions: &'a Value,
    /// The named types that contain the current place.
    open: Vec<String>,
    visits: u32,
    is_complete: bool,
}

impl Writer<'_> {
    fn examples(&mut self, schema: &Value) -> Vec<Value> {
        self.visits += 1;
        if self.visits > VISITS_MAX {
            self.is_complete = false;
            return Vec::new();
        }
        if let Some(constant) = schema.get("const") {
            return vec![constant.clone()];
        }
        if let Some(Value::Array(values)) = schema.get("enum") {
            return values.clone();
        }
        let list = |name| schema.get(name).and_then(Value::as_array);
        let mut parts = Vec::new();
        parts.extend(schema["$ref"].as_str().map(|reference| self.named(reference)));
        for variants in [list("oneOf"), list("anyOf")].into_iter().flatten() {
            parts.push(variants.iter().flat_map(|variant| self.examples(variant)).collect());
        }
        parts.extend(list("allOf").into_iter().flatten().map(|part| self.examples(part)));
        if parts.is_empty() || schema.get("properties").is_some() {
            parts.push(match &schema["type"] {
                Value::String(name) => self.of_type(name, schema),
                Value::Array(names) => {
                    let names = names.iter().filter_map(Value::as_str);
                    names.flat_map(|name| self.of_type(name, schema)).collect()
                }
                _ if schema == false || schema.get("not").is_some() => Vec::new(),
                _ => vec![json!(1), json!("a"), json!(true), json!([]), json!({}), Value::Null],
            });
        }
        self.vary(&parts).into_iter().map(flatten).collect()
    }

    fn named(&mut self, reference: &str) -> Vec<Value> {
        let name = types::referred(reference);
        // A recursive type contains itself once, so that all its variants appear.
        if self.open.iter().filter(|open| **open == name).count() == 2 {
            return Vec::new();
        }
        let definition = &self.definitions[&name];
        self.open.push(name);
        let examples = self.examples(definition);
        self.open.pop();
        examples
    }

    fn of_type(&mut self, name: &str, schema: &Value) -> Vec<Value> {
        // One byte has room for it.
        let number = self.visits % 100 + 1;
        match name {
            "boolean" => vec![json!(false), json!(true)],
            "integer" => self.integers(schema, number),
            "number" => vec![json!(f64::from(number) + 0.5), json!(-0.25)],
            "string" => match schema["examples"].as_array() {
                Some(examples) => examples.clone(),
                None => vec![text(schema, number).into(), text(schema, number + 101).into()],
            },
            "array" => self.arrays(schema),
            "object" => self.objects(schema),
            _ => vec![Value::Null],
        }
    }

    fn integers(&mut self, schema: &Value, number: u32) -> Vec<Value> {
        let Some(Type::Integer { min, max }) = schema.as_object().map(types::integer) else {
            return Vec::new();
        };
        let (min, max) = match schema["format"].as_str() {
            // `usize` and `isize` have 32 bits in a module.
            Some("uint") => (min, max.min(u32::MAX.into())),
            Some("int") => (min.max(i32::MIN.into()), max.min(i32::MAX.into())),
            _ => (min, max),
        };
        let (lowest, highest) = (min.max(i64::MIN.into()), max.min(u64::MAX.into()));
        self.is_complete &= (lowest, highest) == (min, max);
        let numbers = [i128::from(number).max(lowest).min(highest), lowest, highest];
        numbers.into_iter().filter_map(serde_json::Number::from_i128).map(Value::Number).collect()
    }

    fn arrays(&mut self, schema: &Value) -> Vec<Value> {
        if let Some(items) = schema["prefixItems"].as_array() {
            let items: Vec<_> = items.iter().map(|item| self.examples(item)).collect();
            return self.vary(&items).into_iter().map(Value::Array).collect();
        }
        let shortest = length(schema, "minItems").unwrap_or(0);
        let longest = length(schema, "maxItems").unwrap_or(LENGTH_MAX);
        let items = self.examples(&schema["items"]);
        let of_length = |length: usize| items.iter().cycle().take(length).cloned().collect();
        let others = [of_length(shortest), of_length((shortest + 2).min(longest))];
        // A list of lists with a fixed length would grow with each level.
        self.visits += shortest as u32 * 4;
        let repeated = |item: &Value| Value::Array(vec![item.clone(); shortest.max(1)]);
        items.iter().map(repeated).chain(others).collect()
    }

    fn objects(&mut self, schema: &Value) -> Vec<Value> {
        let required = schema["required"].as_array();
        let mut entries: Vec<Vec<Option<(String, Value)>>> = Vec::new();
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let is_required = required.into_iter().flatten().any(|required| required == name);
            let values = self.examples(field).into_iter().map(|value| Some((name.clone(), value)));
            entries.push(values.chain((!is_required).then_some(None)).collect());
        }
        let numbered = schema["patternProperties"].as_object().and_then(|it| it.values().next());
        let others = numbered.or_else(|| schema.get("additionalProperties"));
        if let Some(others) = others.filter(|others| **others != false) {
            let names = schema.get("propertyNames").map(|names| self.examples(names));
            let name = names.and_then(|names| Some(names.first()?.as_str()?.to_owned()));
            let name = name.unwrap_or_else(|| if numbered.is_some() { "1" } else { "a" }.into());
            let values = self.examples(others).into_iter().map(|it| Some((name.clone(), it)));
            entries.push(values.chain([None]).collect());
        }
        let object = |entries: Vec<_>| Value::Object(entries.into_iter().flatten().collect());
        self.vary(&entries).into_iter().map(object).collect()
    }

    /// Returns the first value of each place, and then that row with each other value in turn.
    fn vary<T: Clone>(&mut self, places: &[Vec<T>]) -> Vec<Vec<T>> {
        let first: Option<Vec<T>> = places.iter().map(|values| values.first().cloned()).collect();
        let Some(first) = first else { return Vec::new() };
        let mut rows = vec![first];
        for (at, values) in places.iter().enumerate() {
            for value in &values[1..] {
                if rows.len() == EXAMPLES_MAX {
                    self.is_complete = false;
                    return rows;
                }
                let mut row = rows[0].clone();
                row[at] = value.clone();
                rows.push(row);
            }
        }
        rows
    }
}

/// Joins the parts of a value with flattened fields.
fn flatten(mut parts: Vec<Value>) -> Value {
    if parts.len() == 1 || !parts.iter().any(Value::is_object) {
        return parts.swap_remove(0);
    }
    let fields = parts.into_iter().flat_map(|part| match part {
        Value::Object(fields) => fields,
        Value::String(variant) => Map::from_iter([(variant, Value::Null)]),
        _ => Map::new(),
    });
    Value::Object(fields.collect())
}

fn length(schema: &Value, keyword: &str) -> Option<usize> {
    schema[keyword].as_u64().map(|length| length.min(LENGTH_MAX as u64) as usize)
}

/// Returns a string in the format of the schema. `number` is below 256.
fn text(schema: &Value, number: u32) -> String {
    let date = format!("{}-01-02", 2000 + number);
    let time = format!("03:{:02}:{:02}", number / 60, number % 60);
    match schema["format"].as_str().unwrap_or_default() {
        "uuid" => format!("00000000-0000-4000-8000-{number:012}"),
        "date" => date,
        "date-time" => format!("{date}T{time}Z"),
        "partial-date-time" => format!("{date}T{time}"),
        "time" | "partial-time" => time,
        "duration" => format!("PT{number}S"),
        "ip" | "ipv4" => format!("192.0.2.{number}"),
        "ipv6" => format!("::{number}"),
        "uri" => format!("https://example.org/{number}"),
        "email" => format!("{number}@example.org"),
        // Decimal numbers have a pattern.
        _ if schema.get("pattern").is_some() => number.to_string(),
        _ => {
            let shortest = length(schema, "minLength").unwrap_or(0);
            let text = format!("{:a>shortest$}", format!("a{number}"));
            let longest = length(schema, "maxLength").unwrap_or(LENGTH_MAX);
            text[text.len().saturating_sub(longest)..].to_owned()
        }
    }
}
