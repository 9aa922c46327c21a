//! A module's description of the data that it stores (docs/internals/module-abi.md, "Stored types").

use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Description {
    pub(crate) language: String,
    pub(crate) collections: Vec<Collection>,
    /// Places whose data the module gives up.
    #[serde(default)]
    pub(crate) dropped: Vec<String>,
    /// The module ignores timers of other kinds than those in `collections`.
    #[serde(default)]
    pub(crate) lists_timers: bool,
    /// The module refuses a migration that would leave out another one.
    #[serde(default)]
    pub(crate) refuses_jumps: bool,
    /// From this state version on, only upgrades of rows lead to the module's own one.
    pub(crate) upgrades_from: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Collection {
    pub(crate) name: String,
    /// Empty if the module does not describe its types.
    pub(crate) kind: String,
    /// The bytes between the name and the key of a row. Other entries are the library's own.
    #[serde(default)]
    pub(crate) rows: Vec<u8>,
    #[serde(default)]
    pub(crate) codec: String,
    #[serde(default)]
    pub(crate) value: Type,
    /// The version in which rows are written, unless it is 1.
    version: Option<u32>,
    #[serde(default)]
    upgrades: Vec<RowUpgrade>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RowUpgrade {
    pub(crate) version: u32,
    /// The type of the rows that it reads.
    old: Type,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Type {
    Optional(Box<Type>),
    List(Box<Type>),
    Map(Box<Type>, Box<Type>),
    Tuple(Vec<Type>),
    Fields(Vec<Member>),
    Variants(Vec<Member>),
    Union(Vec<Type>),
    #[serde(untagged)]
    Scalar(String),
}

/// A field or variant: its name and its aliases, in any order, and its type.
pub(crate) type Member = (Vec<String>, Type);

impl Default for Type {
    fn default() -> Self {
        Self::Scalar("any".to_owned())
    }
}

impl Description {
    /// Timers have names of their own, so a collection can have the same one.
    pub(crate) fn find(&self, name: &str, is_timers: bool) -> Option<&Collection> {
        self.collections.iter().find(|it| it.name == name && it.is_timers() == is_timers)
    }
}

impl Collection {
    /// Returns a collection of a module that does not describe its types.
    pub(crate) fn guessed(name: String, kind: &str) -> Self {
        Self { name, kind: kind.to_owned(), ..Self::default() }
    }

    pub(crate) fn version(&self) -> u32 {
        self.version.unwrap_or(1)
    }

    /// Returns the type with which the module reads the rows that `other` writes.
    pub(crate) fn type_for(&self, other: &Self) -> &Type {
        self.upgrade_for(other).map_or(&self.value, |upgrade| &upgrade.old)
    }

    /// Returns the first upgrade that the rows of `other` need.
    pub(crate) fn upgrade_for(&self, other: &Self) -> Option<&RowUpgrade> {
        self.upgrades.iter().find(|upgrade| upgrade.version > other.version())
    }

    pub(crate) fn is_timers(&self) -> bool {
        self.kind == "timers"
    }

    /// Returns true if a module can build all entries again.
    pub(crate) fn is_derived(&self) -> bool {
        self.kind == "index" || self.kind == "sessions"
    }
}

impl Type {
    pub(crate) fn is(&self, scalar: &str) -> bool {
        matches!(self, Self::Scalar(name) if name == scalar)
    }

    /// Returns true if the types are equal, and fully described. An undescribed part may hide a difference.
    pub(crate) fn is_known_to_equal(&self, other: &Self) -> bool {
        let mut is_described = true;
        self.walk("", &mut |_, part| is_described &= !part.is("any"));
        is_described && self == other
    }

    /// Calls `visit` for this type and all types in it, each with its place.
    pub(crate) fn walk<'a>(&'a self, place: &str, visit: &mut impl FnMut(&str, &'a Self)) {
        visit(place, self);
        match self {
            Self::Optional(inner) | Self::List(inner) => inner.walk(place, visit),
            Self::Map(_, value) => value.walk(&format!("{place}.*"), visit),
            Self::Tuple(items) | Self::Union(items) => {
                items.iter().for_each(|item| item.walk(place, visit));
            }
            Self::Fields(members) | Self::Variants(members) => {
                for (names, inner) in members {
                    names.iter().for_each(|name| inner.walk(&format!("{place}.{name}"), visit));
                }
            }
            Self::Scalar(_) => {}
        }
    }
}
