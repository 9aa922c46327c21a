//! Finds out how each value of a row must be read, from the schema of the command.

use quorate_schema::{Field, Format, Schema, Type};

/// A [`Type`] without names, as the import reads it from a cell.
#[derive(Debug)]
pub(super) enum ValueType {
    Text,
    /// Any of these strings.
    Choice(Vec<String>),
    Boolean,
    Integer {
        min: i128,
        max: i128,
    },
    Float {
        is_single: bool,
    },
    Decimal,
    Uuid,
    Date,
    /// The timestamp of the libraries, in microseconds since 1970.
    Timestamp,
    /// A time as text with its offset, such as chrono's `DateTime`.
    DateTime,
    /// A time as text without an offset, such as chrono's `NaiveDateTime`.
    LocalDateTime,
    Bytes,
    List(Box<Self>),
    Map(Box<Self>),
    Object(Vec<FieldType>),
    /// A cell has the first of these types that can read it.
    Union(Vec<Self>),
    Nullable(Box<Self>),
    /// The value is passed on as it is, and only the module checks it.
    Json,
}

#[derive(Debug)]
pub(super) struct FieldType {
    /// Tells apart the fields of one argument, however they are nested. The argument itself has 0.
    pub(super) id: usize,
    pub(super) field: Field,
    pub(super) ty: ValueType,
}

impl FieldType {
    pub(super) fn takes_null(&self) -> bool {
        self.ty.has_null() || !self.field.is_required
    }
}

impl ValueType {
    /// Also returns the path of each field, by its [id](FieldType::id).
    pub(super) fn of(schema: &Schema, ty: &Type) -> (Self, Vec<String>) {
        let paths = vec![String::new()];
        let mut resolver = Resolver { schema, enclosing: Vec::new(), paths, parent: 0 };
        (resolver.resolve(ty), resolver.paths)
    }

    pub(super) fn has_null(&self) -> bool {
        matches!(self, Self::Nullable(_) | Self::Json)
    }

    /// Returns true if every string is a value.
    pub(super) fn is_text(&self) -> bool {
        self.has_variant(&|ty| matches!(ty, Self::Text))
    }

    pub(super) fn is_bytes(&self) -> bool {
        self.has_variant(&|ty| matches!(ty, Self::Bytes)) && !self.is_text()
    }

    pub(super) fn needs_offset(&self) -> bool {
        self.has_variant(&|ty| matches!(ty, Self::Timestamp | Self::DateTime))
    }

    /// Returns true if the empty string is a value.
    pub(super) fn has_empty_text(&self) -> bool {
        self.has_variant(&|ty| matches!(ty, Self::Text | Self::Bytes)) || self.has_choice("")
    }

    /// Returns true if the type lists this string.
    pub(super) fn has_choice(&self, text: &str) -> bool {
        self.has_variant(
            &|ty| matches!(ty, Self::Choice(choices) if choices.iter().any(|own| own == text)),
        )
    }

    pub(super) fn is_single_value(&self) -> bool {
        !self.has_variant(&|ty| matches!(ty, Self::List(_) | Self::Map(_) | Self::Object(_)))
    }

    fn has_variant(&self, is_wanted: &dyn Fn(&Self) -> bool) -> bool {
        match self {
            Self::Union(variants) => variants.iter().any(|ty| ty.has_variant(is_wanted)),
            Self::Nullable(ty) => ty.has_variant(is_wanted),
            _ => is_wanted(self),
        }
    }

    /// Returns the fields of an object, which may be nullable.
    pub(super) fn fields(&self) -> Option<&[FieldType]> {
        match self {
            Self::Object(fields) => Some(fields),
            Self::Nullable(ty) => ty.fields(),
            _ => None,
        }
    }
}

struct Resolver<'a> {
    schema: &'a Schema,
    /// The named types around the current one, to end a recursive type.
    enclosing: Vec<&'a str>,
    paths: Vec<String>,
    /// The id of the field whose type is being resolved.
    parent: usize,
}

impl<'a> Resolver<'a> {
    fn resolve(&mut self, ty: &'a Type) -> ValueType {
        match ty {
            _ if self.schema.is_timestamp(ty) => ValueType::Timestamp,
            Type::Text(rules) => match rules.format {
                Format::Decimal => ValueType::Decimal,
                Format::Base64 => ValueType::Bytes,
                Format::Uuid => ValueType::Uuid,
                Format::Date => ValueType::Date,
                Format::DateTime => ValueType::DateTime,
                Format::LocalDateTime => ValueType::LocalDateTime,
                _ => ValueType::Text,
            },
            Type::Constant(text) => ValueType::Choice(vec![text.clone()]),
            Type::Boolean => ValueType::Boolean,
            Type::Integer { min, max, .. } => ValueType::Integer { min: *min, max: *max },
            Type::Number(Format::Decimal) => ValueType::Decimal,
            Type::Number(format) => ValueType::Float { is_single: *format == Format::Float },
            Type::List(item, _) => ValueType::List(Box::new(self.resolve(item))),
            Type::Map(_, value) => ValueType::Map(Box::new(self.resolve(value))),
            Type::Object(fields) => {
                ValueType::Object(fields.iter().map(|field| self.resolve_field(field)).collect())
            }
            Type::Named(name) => self.resolve_name(name),
            Type::OneOf(variants) => {
                let with_values = variants.iter().filter(|variant| !is_null(&variant.ty));
                let types: Vec<_> = with_values.map(|variant| self.resolve(&variant.ty)).collect();
                let is_nullable = types.len() < variants.len();
                let ty = union(types);
                if is_nullable { ValueType::Nullable(Box::new(ty)) } else { ty }
            }
            _ => ValueType::Json,
        }
    }

    fn resolve_field(&mut self, field: &'a Field) -> FieldType {
        let id = self.paths.len();
        let parent = std::mem::replace(&mut self.parent, id);
        let point = if parent == 0 { "" } else { "." };
        self.paths.push(format!("{}{point}{}", self.paths[parent], field.name));
        let ty = self.resolve(&field.ty);
        self.parent = parent;
        FieldType { id, field: field.clone(), ty }
    }

    fn resolve_name(&mut self, name: &'a str) -> ValueType {
        let definition = self.schema.types.get(name).filter(|_| !self.enclosing.contains(&name));
        let Some(definition) = definition else { return ValueType::Json };
        self.enclosing.push(name);
        let ty = self.resolve(&definition.ty);
        self.enclosing.pop();
        ty
    }
}

/// A constant `null` has two parts.
fn is_null(ty: &Type) -> bool {
    matches!(ty, Type::All(parts) if parts.contains(&Type::Null)) || *ty == Type::Null
}

fn union(variants: Vec<ValueType>) -> ValueType {
    let mut choices = Vec::new();
    let mut types = Vec::new();
    for variant in variants {
        match variant {
            ValueType::Choice(more) => choices.extend(more),
            // A string keeps every character of a cell, such as the zeros of `007`.
            ValueType::Text => types.insert(0, variant),
            // A decimal is described as a string or a number.
            ValueType::Decimal if matches!(types.last(), Some(ValueType::Decimal)) => {}
            _ => types.push(variant),
        }
    }
    if !choices.is_empty() {
        types.insert(0, ValueType::Choice(choices));
    }
    if types.len() == 1 { types.remove(0) } else { ValueType::Union(types) }
}

/// Returns the letters and digits of a name, in lower case.
pub(super) fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|char| char.is_alphanumeric()).flat_map(char::to_lowercase)
}

/// Finds a field by its name or an alias. Failing that, `Amount (EUR)` and `amount_eur` also find `amountEur`, unless two
/// fields are so alike.
pub(super) fn find_field(fields: &[FieldType], name: &str) -> Option<usize> {
    if let Some(exact) = fields.iter().position(|typed| typed.field.has_name(name)) {
        return Some(exact);
    }
    let is_alike = |own| letters(own).eq(letters(name));
    let mut alike = (0..fields.len()).filter(|index| fields[*index].field.names().any(is_alike));
    alike.next().filter(|_| alike.next().is_none())
}
