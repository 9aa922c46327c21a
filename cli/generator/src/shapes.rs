//! Writes the types of a module as a table that a runtime can read while the program runs.
//!
//! JSON alone does not tell an integer from a float, a tuple from a list, or a timestamp from a number.
//! A runtime looks these up in the *shape* of a value. `JsonShape` in `client/typescript/src/shapes.ts` describes
//! the format of a shape. The runtime is the part of a generated client that all modules share.

use quorate_layout::calls::JOB_FUNCTION;
use quorate_schema::{CALL_KINDS, Field, Schema, Type, kind_name, path_segment, result_kind};

use crate::merge::{Form, merge};
use crate::source_text::quoted;
use crate::{Language, Precision, TYPED_KINDS, is_wide};

/// Returns the entries of the table, each as `"KEY": SHAPE`. These are the keys:
///
/// | key | shape of |
/// |---|---|
/// | `command`, `response`, … | all payloads of one kind |
/// | `command/NAME`, `query/NAME` | the arguments of one function |
/// | `response/NAME`, `answer/NAME` | the result of one function |
/// | `job/NAME` | the payload of a job |
/// | `error/CODE` | the fields of a named error |
/// | `#NAME` | a named type |
pub(super) fn entries(schema: &Schema, language: Language, precision: Precision) -> Vec<String> {
    let shapes = Shapes { schema, language };
    let mut entries = Vec::new();
    let mut add = |key: &str, shape: String| entries.push(format!("{}: {shape}", quoted(key)));

    for (name, job) in &schema.jobs {
        add(&format!("job/{name}"), shapes.of(&job.payload));
        // A worker reports the outcome of a job with this reserved command.
        add(&format!("command/{JOB_FUNCTION}{name}"), shapes.of_report(&job.result));
    }
    for kind in TYPED_KINDS {
        add(kind_name(kind), shapes.of(schema.payload_type(kind)));
    }
    // Python sends arguments as they are, unless it must convert dates. Only then does it need their shapes.
    let converts_arguments = language != Language::Python || precision == Precision::Dates;
    if converts_arguments {
        for kind in CALL_KINDS {
            for operation in schema.operations_of(kind) {
                let Some(argument) = operation.argument else { continue };
                let key = format!("{}/{}", kind_name(kind), path_segment(operation.name));
                add(&key, shapes.of(argument));
            }
        }
    }
    for ((kind, name), result) in schema.declared_results() {
        let key = format!("{}/{}", kind_name(result_kind(*kind)), path_segment(name));
        add(&key, shapes.of(result));
    }
    for error in &schema.errors {
        add(&format!("error/{}", error.code), shapes.of(&error.fields));
    }
    for (name, definition) in &schema.types {
        let is_date = precision.is_date(definition);
        let shape = if is_date { quoted("date") } else { shapes.of(&definition.ty) };
        add(&format!("#{name}"), shape);
    }
    entries
}

/// Returns the entry of the table with the kinds of requests, such as `"type": ["assign", "revoke"]` for an enum with
/// the tag `type`. The key is empty for an enum without a tag. Other types have no kinds, and no entry.
pub(super) fn request_kinds(schema: &Schema) -> Option<String> {
    let entry = |tag: &str, kinds: Vec<String>| format!("{}: [{}]", quoted(tag), kinds.join(", "));
    let operations = schema.operations(&schema.request);
    if !operations.is_empty() {
        return Some(entry("", operations.iter().map(|kind| quoted(kind.name)).collect()));
    }
    let Type::OneOf(variants) = schema.resolve(&schema.request) else { return None };
    schema.fields(&variants.first()?.ty)?.iter().find_map(|tag| {
        let kinds = variants.iter().map(|variant| {
            let field = schema.fields(&variant.ty)?.iter().find(|field| field.name == tag.name)?;
            match &field.ty {
                Type::Constant(kind) if field.is_required => Some(quoted(kind)),
                _ => None,
            }
        });
        Some(entry(&tag.name, kinds.collect::<Option<_>>()?))
    })
}

/// Writes shapes as literals of one language.
struct Shapes<'a> {
    schema: &'a Schema,
    language: Language,
}

impl Shapes<'_> {
    fn of(&self, ty: &Type) -> String {
        match ty {
            Type::Any | Type::Optional(_) | Type::Enum(_) => quoted("any"),
            Type::Null => quoted("null"),
            Type::Boolean => quoted("boolean"),
            // A *wide* integer may exceed 2^53, and so may not fit into a `number` of JavaScript.
            Type::Integer { .. } => quoted(if is_wide(ty) { "wide" } else { "integer" }),
            Type::Number(_) => quoted("float"),
            Type::Text(_) => quoted("string"),
            Type::Constant(text) => format!("[\"constant\", {}]", quoted(text)),
            Type::Named(name) => format!("[\"named\", {}]", quoted(&format!("#{name}"))),
            Type::List(item, _) => format!("[\"list\", {}]", self.of(item)),
            Type::Tuple(items) => compound("tuple", items.iter().map(|item| self.of(item))),
            Type::Map(_, value) => self.of_object(&[], Some(value)),
            Type::Object(fields) => self.of_object(fields, None),
            Type::OneOf(variants) => {
                compound("union", variants.iter().map(|variant| self.of(&variant.ty)))
            }
            Type::All(_) => {
                // The type has parts from `#[serde(flatten)]`. Its *forms* are the plain objects that it can be.
                let forms = merge(self.schema, ty);
                compound("union", forms.iter().map(|form| self.of_form(form)))
            }
        }
    }

    /// Returns the shape of a worker's report. Only its field `result` has a type of the module.
    fn of_report(&self, result: &Type) -> String {
        let name = "result".to_owned();
        let field = Field { is_required: false, ..Field::new(name, result.clone()) };
        self.of_object(&[field], None)
    }

    fn of_form(&self, form: &Form) -> String {
        match &form.ty {
            Type::Object(fields) => self.of_object(fields, form.other_keys.as_ref()),
            other => self.of(other),
        }
    }

    /// `other_keys` is the type of the values whose keys are not among the fields.
    fn of_object(&self, fields: &[Field], other_keys: Option<&Type>) -> String {
        // Sort the tags, which are constants, to the front. The runtime then rules out a wrong variant by its tag,
        // before it looks at the content.
        let mut fields: Vec<&Field> = fields.iter().collect();
        fields.sort_by_key(|field| !matches!(field.ty, Type::Constant(_)));
        let fields: Vec<String> = fields.into_iter().map(|field| self.of_field(field)).collect();
        let fields = fields.join(", ");
        match other_keys {
            Some(value) => format!("[\"object\", [{fields}], {}]", self.of(value)),
            None => format!("[\"object\", [{fields}]]"),
        }
    }

    fn of_field(&self, field: &Field) -> String {
        let is_required = match (self.language, field.is_required) {
            (Language::Python, true) => "True",
            (Language::Python, false) => "False",
            (_, true) => "true",
            (_, false) => "false",
        };
        format!("[{}, {}, {is_required}]", quoted(&field.name), self.of(&field.ty))
    }
}

/// Returns a shape that consists of other shapes.
fn compound(kind: &str, parts: impl Iterator<Item = String>) -> String {
    let parts: Vec<String> = parts.collect();
    format!("[\"{kind}\", [{}]]", parts.join(", "))
}
