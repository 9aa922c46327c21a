//! Parses and inspects stored types. host/upgrade/src/description.rs specifies their JSON.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::{Field, Length, TextRules, Type, Variant};

impl<'de> Deserialize<'de> for Type {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(&Value::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("expected a stored type"))
    }
}

fn parse(json: &Value) -> Option<Type> {
    if let Some(name) = json.as_str() {
        let basic = [Type::Any, Type::Null, Type::Boolean, Type::Text(TextRules::default())];
        let found = basic.into_iter().find(|ty| ty.is(name));
        return Some(found.unwrap_or_else(|| Type::Named(name.to_owned())));
    }
    let (form, content) = json.as_object()?.iter().next()?;
    Some(match form.as_str() {
        "optional" => Type::Optional(parse(content)?.into()),
        "list" => Type::List(parse(content)?.into(), Length::default()),
        "map" => Type::Map(parse(&content[0])?.into(), parse(&content[1])?.into()),
        "tuple" => Type::Tuple(parse_each(content, parse)?),
        "fields" => Type::Object(parse_each(content, parse_member)?),
        "variants" => Type::Enum(parse_each(content, parse_member)?),
        "union" => Type::OneOf(parse_each(content, |item| parse(item).map(Variant::from))?),
        _ => return None,
    })
}

fn parse_each<T>(array: &Value, parse_item: fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    array.as_array()?.iter().map(parse_item).collect()
}

fn parse_member(member: &Value) -> Option<Field> {
    let mut names = parse_each(&member[0], |name| name.as_str().map(str::to_owned))?.into_iter();
    let name = names.next().unwrap_or_default();
    let ty = parse(&member[1])?;
    let is_required = !matches!(ty, Type::Optional(_));
    Some(Field { aliases: names.collect(), is_required, ..Field::new(name, ty) })
}

impl Type {
    /// Returns the name of a stored type without parts, such as `u32`, `string` or `any`.
    pub fn scalar_name(&self) -> Option<&str> {
        match self {
            Self::Any => Some("any"),
            Self::Null => Some("null"),
            Self::Boolean => Some("bool"),
            Self::Text(_) => Some("string"),
            Self::Named(name) => Some(name),
            _ => None,
        }
    }

    /// Returns true for the scalar with this name.
    pub fn is(&self, scalar: &str) -> bool {
        self.scalar_name() == Some(scalar)
    }

    /// Unwraps options and unions, and returns the types that a value may have.
    pub fn alternatives(&self) -> Vec<&Self> {
        match self {
            Self::Optional(inner) => inner.alternatives(),
            Self::OneOf(variants) => {
                variants.iter().flat_map(|variant| variant.ty.alternatives()).collect()
            }
            other => vec![other],
        }
    }

    /// Calls `visit` for this type and for all types in it, each with its field path, such as `cards.tags.*`. A field
    /// with aliases is visited once for each name.
    pub fn walk<'a>(&'a self, path: &str, visit: &mut impl FnMut(&str, &'a Self)) {
        visit(path, self);
        match self {
            Self::Optional(inner) | Self::List(inner, _) => inner.walk(path, visit),
            Self::Map(_, value) => value.walk(&format!("{path}.*"), visit),
            Self::Tuple(parts) | Self::All(parts) => {
                for part in parts {
                    part.walk(path, visit);
                }
            }
            Self::OneOf(variants) => {
                for variant in variants {
                    variant.ty.walk(path, visit);
                }
            }
            Self::Object(members) | Self::Enum(members) => {
                for member in members {
                    for name in member.names() {
                        member.ty.walk(&format!("{path}.{name}"), visit);
                    }
                }
            }
            _ => {}
        }
    }
}
