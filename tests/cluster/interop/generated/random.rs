//! Draws random schemas in the forms that schemars writes, and values of their types.
//!
//! `values.rs` generates clients from each schema, and runs programs that send these values to a module that echoes
//! them. The names and texts are awkward on purpose: keywords, names that the clients use themselves, and characters
//! that need escaping.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Map, Value, json};

/// Names of fields, variants and commands, with `|` between them.
const NAMES: &str = "a|id|a-b|a_b|aB|A B|class|from|None|self|new|default|constructor|toString|\
    __proto__|__class__|_x|2fa|7|größe|名前|e\u{301}|+|-|a/b|a?b#c|50%|\"|'|\\|a\nb|\u{2028}|${x}|\
    open|send|call|ask|query|live|session|stream|requests|close-session|run|extra|value|args|options|\
    idempotency_key|list|dict|tuple|str|property|cast|typing|builtins|job|length";
/// Names of types, most of which clash with a name in one of the languages.
const TYPE_NAMES: &str = "Job|job|Date|Map|Set|Object|Array|Record|Promise|Error|Options|Response|\
    Request|Command|AbortSignal|ClusterLink|JsonShape|BigInt|Number|JSON|URL|T|string|any|class|\
    default|list|int|None|Any|Literal|Self|ABSENT|ValueError|TimeoutError|_Link|__Private|Quorate|\
    Page<Job>|Page_Job_|a/b~c|50%|Größe|2fa|Array_|DateClient|AsyncDate|NonNullable|undefined";
const MODULE_NAMES: &str = "shop|date|map|object|promise|quorate|any|none|2fa|url|job";
/// Descriptions and string values. The first is empty.
const TEXTS: &str = "|plain|*/ /*|\"\"\"|ends with \"|\\|\\u0041|a\nb|a\rb|\0|type: x|mypy: x|\
    @ts-expect-error|\u{2028}|😀|9007199254740993|\": 9007199254740993, \"|${x}`";
const FLOATS: [f64; 10] =
    [0.0, -0.0, 5.0, 0.1, -1.5e-7, 1e16, 1.2345678901234567e19, 1e21, f64::MAX, 5e-324];
/// JavaScript represents all integers up to this one.
const SAFE_INTEGER_MAX: i128 = (1 << 53) - 1;
/// The number of named types in a schema.
const TYPES: usize = 10;

#[derive(Clone)]
enum Type {
    Null,
    Boolean,
    Text,
    Float,
    Integer {
        is_signed: bool,
        bits: u32,
    },
    /// An enum whose variants are written as numbers, as with `serde_repr`. Here they are -1 and 4.
    Codes,
    /// `serde_json::Value`.
    Any,
    Constant(&'static str),
    /// A reference to the named type at this position in `Module::types`.
    Named(usize),
    Option(Box<Type>),
    List(Box<Type>),
    Tuple(Vec<Type>),
    Map(Box<Type>),
    Struct(Vec<Field>),
    /// The keyword `oneOf` or `anyOf`, and the variants.
    Enum(&'static str, Vec<Type>),
    /// A struct with `#[serde(flatten)]`.
    Flattened {
        /// The struct's own fields: a `Struct`, or a `Named` one.
        own: Box<Type>,
        enums: Vec<Type>,
        /// The type of the values of a flattened map, if there is one.
        map_values: Option<Box<Type>>,
    },
}

#[derive(Clone)]
struct Field {
    name: &'static str,
    ty: Type,
    is_required: bool,
}

impl Field {
    fn required(name: &'static str, ty: Type) -> Self {
        Self { name, ty, is_required: true }
    }
}

/// Source code in both languages: a value, or a whole program.
pub(crate) struct Literal {
    pub(crate) typescript: String,
    pub(crate) python: String,
}

impl Literal {
    fn new(typescript: impl Into<String>, python: impl Into<String>) -> Self {
        Self { typescript: typescript.into(), python: python.into() }
    }

    fn text(text: &str) -> Self {
        // JSON leaves the line separator U+2028 as it is. Escape it, so that no tool takes it for the end of a line.
        let json = json!(text).to_string().replace('\u{2028}', "\\u2028");
        Self::new(&json, &json)
    }

    /// Returns a list, tuple or object. The brackets are those for Python, and a tuple is an array in TypeScript.
    fn join(items: impl IntoIterator<Item = Self>, [open, close]: [char; 2]) -> Self {
        let items = items.into_iter().map(|item| (item.typescript + ", ", item.python + ", "));
        let (typescript, python): (String, String) = items.unzip();
        let typescript =
            if open == '{' { format!("{{{typescript}}}") } else { format!("[{typescript}]") };
        Self::new(typescript, format!("{open}{python}{close}"))
    }

    fn object(entries: Vec<(&str, Self)>) -> Self {
        let entry = |(name, value): (&str, Self)| {
            let key = Self::text(name).python;
            // In TypeScript, `__proto__` without brackets would set the prototype instead of a field.
            let ts_key = if name == "__proto__" { format!("[{key}]") } else { key.clone() };
            Self::new(format!("{ts_key}: {}", value.typescript), format!("{key}: {}", value.python))
        };
        Self::join(entries.into_iter().map(entry), ['{', '}'])
    }
}

/// A module that returns each command as its response.
///
/// Its first commands are `echo0`, `echo1` and so on, and take a list of one named type each. The
/// others have random names, and small integers in fields with random names.
pub(crate) struct Module {
    random: ChaCha8Rng,
    pub(crate) name: &'static str,
    type_names: Vec<&'static str>,
    types: Vec<Type>,
    /// The other commands, each with its fields in the order of their names.
    pub(crate) commands: Vec<(&'static str, Vec<&'static str>)>,
}

impl Module {
    pub(crate) fn new(seed: u64) -> Self {
        let random = ChaCha8Rng::seed_from_u64(seed);
        let mut module =
            Self { random, name: "", type_names: vec![], types: vec![], commands: vec![] };
        module.name = module.pick(MODULE_NAMES);
        module.type_names = module.distinct_words(TYPE_NAMES, TYPES);
        for _ in 0..TYPES {
            let ty = module.definition();
            module.types.push(ty);
        }
        for name in module.distinct_words(NAMES, 12) {
            let mut fields = module.distinct_words(NAMES, 4);
            fields.sort_unstable();
            module.commands.push((name, fields));
        }
        module
    }

    /// Draws a number from 0 to `limit - 1`.
    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u32() as usize % limit
    }

    fn pick(&mut self, words: &'static str) -> &'static str {
        self.distinct_words(words, 1)[0]
    }

    /// Draws `count` different words from a list with `|` between them.
    fn distinct_words(&mut self, words: &'static str, count: usize) -> Vec<&'static str> {
        let mut words: Vec<_> = words.split('|').collect();
        (0..count).map(|_| words.swap_remove(self.below(words.len()))).collect()
    }

    /// Draws a type for each name. About a third of the fields are optional.
    fn fields(&mut self, names: &[&'static str]) -> Vec<Field> {
        let mut fields = Vec::new();
        for &name in names {
            let ty = self.ty(2);
            // Every object in TypeScript inherits these two names, so such a field cannot be absent.
            let is_inherited = ["constructor", "toString"].contains(&name);
            let is_required = is_inherited || self.below(3) > 0;
            fields.push(Field { name, ty, is_required });
        }
        fields
    }

    /// Draws a named type: mostly a struct, or an enum in one of serde's representations.
    fn definition(&mut self) -> Type {
        let names = self.distinct_words(NAMES, 8);
        match self.below(10) {
            0 | 1 => Type::Struct(self.fields(&names[..4])),
            2 => self.externally_tagged_enum(&names[..4]),
            3 => self.tagged_enum("kind", &names[..3]),
            4 => self.adjacently_tagged_enum(&names[..3]),
            5 => Self::untagged_enum(names[0], names[1]),
            6 | 7 => self.flattened_struct(&names),
            8 => self.enum_of_earlier_structs(&names),
            _ => self.ty(2),
        }
    }

    /// Draws an enum with a variant for each name. Only the first variant has no content.
    fn externally_tagged_enum(&mut self, names: &[&'static str]) -> Type {
        let mut variants = vec![Type::Constant(names[0])];
        for &name in &names[1..] {
            variants.push(Type::Struct(vec![Field::required(name, self.ty(2))]));
        }
        Type::Enum("oneOf", variants)
    }

    fn adjacently_tagged_enum(&mut self, names: &[&'static str]) -> Type {
        let mut variants = Vec::new();
        for &name in names {
            let tag = Field::required("t", Type::Constant(name));
            let content = Field::required("c", self.ty(2));
            variants.push(Type::Struct(vec![tag, content]));
        }
        Type::Enum("oneOf", variants)
    }

    /// Returns an enum whose variants are hard to tell apart.
    fn untagged_enum(shared_name: &'static str, extra_name: &'static str) -> Type {
        let wide = || Type::Integer { is_signed: false, bits: 64 };
        let shared_field = Field::required(shared_name, Type::Boolean);
        let large = Type::Struct(vec![shared_field.clone(), Field::required(extra_name, wide())]);
        let pair = Type::Tuple(vec![wide(), Type::Text]);
        let list = Type::List(Box::new(Type::Float));
        let small = Type::Struct(vec![shared_field]);
        Type::Enum("anyOf", vec![wide(), Type::Float, small, large, pair, list, Type::Text])
    }

    /// Draws a struct with one or two flattened enums, a flattened map, or both.
    fn flattened_struct(&mut self, names: &[&'static str]) -> Type {
        let own = Box::new(Type::Struct(self.fields(&names[..2])));
        let first = self.tagged_enum("kind", &names[2..4]);
        let second = self.tagged_enum("sort", &names[4..6]);
        let mut enums = vec![first, second];
        enums.truncate(self.below(3));
        let has_map = enums.is_empty() || self.below(3) == 0;
        let map_values = if has_map { Some(Box::new(self.ty(1))) } else { None };
        Type::Flattened { own, enums, map_values }
    }

    /// Returns an internally tagged enum with a variant for each earlier struct. A variant has the fields of its struct
    /// and the tag, so it is built like a struct into which the tag is flattened.
    fn enum_of_earlier_structs(&self, names: &[&'static str]) -> Type {
        let tag = |name| Type::Struct(vec![Field::required("kind", Type::Constant(name))]);
        let structs = (0..self.types.len()).filter(|at| matches!(self.types[*at], Type::Struct(_)));
        let mut variants = Vec::new();
        for (at, &name) in structs.zip(names) {
            let own = Box::new(Type::Named(at));
            variants.push(Type::Flattened { own, enums: vec![tag(name)], map_values: None });
        }
        variants.push(tag("unit"));
        Type::Enum("oneOf", variants)
    }

    /// Draws an internally tagged enum with a variant for each name. About half of them have one field besides the tag.
    fn tagged_enum(&mut self, tag: &'static str, names: &[&'static str]) -> Type {
        let mut variants = Vec::new();
        for &name in names {
            let has_field = self.below(2) == 1;
            let mut fields = if has_field { self.fields(&[name]) } else { Vec::new() };
            fields.push(Field::required(tag, Type::Constant(name)));
            variants.push(Type::Struct(fields));
        }
        Type::Enum("oneOf", variants)
    }

    /// Draws a type that is nested at most `depth` levels deep.
    fn ty(&mut self, depth: usize) -> Type {
        // The cases from 10 on contain other types.
        match self.below(if depth == 0 { 10 } else { 17 }) {
            0 => Type::Null,
            1 => Type::Boolean,
            2 => Type::Text,
            3 => Type::Float,
            4 => {
                if self.below(2) == 0 {
                    Type::Codes
                } else {
                    Type::Any
                }
            }
            // Only an earlier type is named here, so that no type contains itself without a list or map in between.
            8 | 9 if !self.types.is_empty() => Type::Named(self.below(self.types.len())),
            5..=9 => {
                let bits = [8, 32, 64, 64, 128][self.below(5)];
                Type::Integer { is_signed: self.below(2) == 0, bits }
            }
            10 | 11 => Type::Option(Box::new(self.ty(depth - 1))),
            12 => Type::List(Box::new(self.ty(depth - 1))),
            13 => Type::Tuple((0..=self.below(3)).map(|_| self.ty(depth - 1)).collect()),
            14 => Type::Map(Box::new(self.ty(depth - 1))),
            // A list or map may name any type, even the one that is being drawn. A value of such a recursive type is
            // still finite, because the list or map can be empty.
            15 => Type::List(Box::new(Type::Named(self.below(TYPES)))),
            _ => Type::Map(Box::new(Type::Named(self.below(TYPES)))),
        }
    }

    /// Returns the schema, without name and version.
    pub(crate) fn schema(&mut self) -> Value {
        let echo = |at| (format!("echo{at}"), Type::List(Box::new(Type::Named(at))));
        let byte = Type::Integer { is_signed: false, bits: 8 };
        let others = self.commands.iter().map(|(name, fields)| {
            let fields = fields.iter().map(|&name| Field::required(name, byte.clone()));
            ((*name).to_owned(), Type::Struct(fields.collect()))
        });
        let arguments: Vec<_> = (0..TYPES).map(echo).chain(others).collect();
        let variants = arguments.iter().map(|(name, content)| {
            json!({
                "type": "object", "properties": { name: self.json(content) }, "required": [name],
                "additionalProperties": false, "x-returns": name, "description": self.pick(TEXTS),
            })
        });
        let commands = json!({ "oneOf": variants.collect::<Vec<_>>() });
        let mut types = Map::from_iter([("Commands".to_owned(), commands)]);
        for at in 0..TYPES {
            let mut schema = self.json(&self.types[at]);
            if schema.is_object() {
                schema["description"] = self.pick(TEXTS).into();
            }
            types.insert(self.type_names[at].to_owned(), schema);
        }
        let payload = json!({ "$ref": "#/$defs/Commands" });
        json!({
            "command": payload, "response": payload, "query": payload, "answer": payload,
            "request": self.json(&Type::Named(0)), "$defs": types,
        })
    }

    /// Returns the JSON Schema of a type.
    fn json(&self, ty: &Type) -> Value {
        let all = |types: &[Type]| types.iter().map(|ty| self.json(ty)).collect::<Vec<_>>();
        match ty {
            Type::Null => json!({ "type": "null" }),
            Type::Boolean => json!({ "type": "boolean" }),
            Type::Text => json!({ "type": "string" }),
            Type::Float => json!({ "type": "number", "format": "double" }),
            Type::Integer { is_signed, bits } => {
                let sign = if *is_signed { "" } else { "u" };
                json!({ "type": "integer", "format": format!("{sign}int{bits}") })
            }
            Type::Codes => json!({ "type": "integer", "enum": [-1, 4] }),
            Type::Any => json!(true),
            Type::Constant(text) => json!({ "type": "string", "const": text }),
            Type::Named(at) => reference_to(self.type_names[*at]),
            Type::Option(inner) => {
                // Like schemars, add "null" to a single `type`, and use `anyOf` for everything else.
                let mut schema = self.json(inner);
                if !schema["type"].is_string() || schema["type"] == "null" {
                    return json!({ "anyOf": [schema, { "type": "null" }] });
                }
                schema["type"] = json!([schema["type"], "null"]);
                if let Some(Value::Array(values)) = schema.get_mut("enum") {
                    values.push(Value::Null);
                }
                schema
            }
            Type::List(item) => json!({ "type": "array", "items": self.json(item) }),
            Type::Tuple(items) => json!({ "type": "array", "prefixItems": all(items) }),
            Type::Map(value) => {
                json!({ "type": "object", "additionalProperties": self.json(value) })
            }
            Type::Struct(fields) => {
                let properties =
                    fields.iter().map(|field| (field.name.to_owned(), self.json(&field.ty)));
                let required = fields.iter().filter(|field| field.is_required);
                let required: Vec<_> = required.map(|field| field.name).collect();
                json!({ "type": "object", "properties": Map::from_iter(properties), "required": required })
            }
            Type::Enum(keyword, variants) => json!({ *keyword: all(variants) }),
            Type::Flattened { own, enums, map_values } => {
                let mut schema = self.json(own);
                // A single flattened enum puts its `oneOf` beside the struct's own keywords. Several go into `allOf`.
                match &all(enums)[..] {
                    [] => {}
                    [Value::Object(part)] => schema.as_object_mut().unwrap().extend(part.clone()),
                    parts => schema["allOf"] = parts.into(),
                }
                if let Some(map_values) = map_values {
                    let kind = if enums.is_empty() { "additional" } else { "unevaluated" };
                    schema[format!("{kind}Properties")] = self.json(map_values);
                }
                schema
            }
        }
    }

    /// Returns a list of values for each of the commands `echo0`, `echo1` and so on.
    pub(crate) fn values(&mut self) -> Vec<Literal> {
        let list = |at| {
            let values: Vec<_> = (0..6).map(|_| self.value(&Type::Named(at), 2)).collect();
            Literal::join(values, ['[', ']'])
        };
        (0..TYPES).map(list).collect()
    }

    /// Draws a value. A list or map has at most `depth` items, which are drawn with `depth - 1`. So at depth 0 it is
    /// empty, which ends the recursion.
    fn value(&mut self, ty: &Type, depth: usize) -> Literal {
        let count = self.below(depth + 1);
        match ty {
            Type::Null => Literal::new("null", "None"),
            Type::Boolean if self.below(2) == 0 => Literal::new("true", "True"),
            Type::Boolean => Literal::new("false", "False"),
            Type::Text => Literal::text(self.pick(TEXTS)),
            Type::Constant(text) => Literal::text(text),
            Type::Float => {
                let text = format!("{:?}", FLOATS[self.below(FLOATS.len())]);
                Literal::new(&text, &text)
            }
            Type::Integer { is_signed, bits } => self.integer(*is_signed, *bits),
            Type::Codes => Literal::new("-1", "-1"),
            Type::Any if self.below(2) == 0 => {
                Literal::new("[18446744073709551615n, 3]", "[2**64 - 1, 3]")
            }
            Type::Any => Literal::new("{ a: [1e300, 3] }", "{'a': [1e300, 3]}"),
            Type::Named(at) => self.value(&self.types[*at].clone(), depth),
            Type::Option(inner) => {
                let ty = if self.below(3) == 0 { &Type::Null } else { inner };
                self.value(ty, depth)
            }
            Type::List(item) => {
                Literal::join((0..count).map(|_| self.value(item, depth - 1)), ['[', ']'])
            }
            Type::Tuple(items) => {
                let items = items.iter().map(|item| self.value(item, depth));
                Literal::join(items, ['(', ')'])
            }
            Type::Map(value) => {
                let keys = self.distinct_words("a|__proto__|7||größe", count).into_iter();
                Literal::object(keys.map(|key| (key, self.value(value, depth - 1))).collect())
            }
            Type::Enum(keyword, variants) => {
                let variant = &variants[self.below(variants.len())];
                let mut value = self.value(variant, depth);
                if *keyword == "anyOf" {
                    // mypy refuses a variant whose fields include those of another one.
                    value.python = format!("cast(Any, {})", value.python);
                }
                value
            }
            Type::Struct(_) | Type::Flattened { .. } => Literal::object(self.entries(ty, depth)),
        }
    }

    /// Draws an integer of a type with this many `bits`, mostly an extreme one.
    fn integer(&mut self, is_signed: bool, bits: u32) -> Literal {
        let magnitude_bits = if is_signed { bits - 1 } else { bits };
        let max = u128::MAX >> (128 - magnitude_bits);
        let random = u128::from(self.random.next_u64()) << 64 | u128::from(self.random.next_u64());
        // The smallest integer that a `number` cannot represent.
        let inexact: u128 = (1 << 53) + 1;
        let magnitude = [0, max, random & max, inexact & max, 7][self.below(5)];
        let sign = if is_signed && magnitude > 0 && self.below(2) == 0 { "-" } else { "" };
        let typescript = if bits >= 64 {
            format!("{sign}{magnitude}n")
        } else {
            format!("{sign}{}", magnitude.min(SAFE_INTEGER_MAX.unsigned_abs()))
        };
        Literal::new(typescript, format!("{sign}{magnitude}"))
    }

    /// Draws the fields of a struct, including the flattened ones.
    fn entries(&mut self, ty: &Type, depth: usize) -> Vec<(&'static str, Literal)> {
        let mut entries = Vec::new();
        match ty {
            Type::Struct(fields) => {
                for Field { name, ty, is_required } in fields {
                    if *is_required || self.below(2) == 0 {
                        entries.push((*name, self.value(ty, depth)));
                    }
                }
            }
            Type::Flattened { own, enums, map_values } => {
                for part in std::iter::once(&**own).chain(enums) {
                    entries.extend(self.entries(part, depth));
                }
                if let Some(map_values) = map_values {
                    entries.push(("other", self.value(map_values, depth)));
                }
            }
            Type::Named(at) => return self.entries(&self.types[*at].clone(), depth),
            Type::Enum(_, variants) => {
                let variant = &variants[self.below(variants.len())];
                return self.entries(variant, depth);
            }
            _ => unreachable!("only structs and enums are flattened"),
        }
        entries
    }

    /// Returns a program in each language that sends values through the client in `file`, and fails
    /// unless they come back.
    ///
    /// In the program for Python, the caller must replace `CLASS` with the name of the client's class.
    pub(crate) fn programs(&mut self, file: &str) -> Literal {
        let mut typescript = format!(
            "import * as file from \"./{file}\";\nimport {{ callUnnamed, connect, same }} from \"./echo\";\n\
             export async function run(): Promise<void> {{\n  const client = connect(file);\n"
        );
        let mut python = format!(
            "from typing import Any, cast\nimport {file} as file\nfrom echo import URL, call_unnamed, same\n\
             client = file.CLASS(URL)\n"
        );
        for (at, value) in self.values().iter().enumerate() {
            let Literal { typescript: ts, python: py } = value;
            for client in ["client", "client.query"] {
                typescript += &format!("  same(await {client}.echo{at}({ts}), {ts});\n");
                python += &format!("same({client}.echo{at}({py}), {py})\n");
            }
        }
        // The methods of the other commands may have been renamed, so the helpers in `echo.ts` and `echo.py` find them.
        let commands = json!(self.commands).to_string().replace('\u{2028}', "\\u2028");
        typescript += &format!("  await callUnnamed(client, {commands});\n}}\n");
        python += &format!("call_unnamed(client, {commands})\n");
        Literal { typescript, python }
    }
}

/// Returns the schema that refers to a named type. A reference is a JSON Pointer in a URL, so it is escaped for both.
fn reference_to(type_name: &str) -> Value {
    let pointer = type_name.replace('~', "~0").replace('/', "~1");
    let encode = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"~_".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    json!({ "$ref": format!("#/$defs/{}", pointer.bytes().map(encode).collect::<String>()) })
}
