//! The columns of a table: those of the key, those of the value, and the mirror's own.

use std::collections::{BTreeMap, BTreeSet};

use quorate_schema::Type;
use serde_json::value::RawValue;

use super::catalog::{OwnColumn, OwnTable, Role};
use super::cells::{self, Cell, SqlType};
use crate::tables::{Row, Table, ValueForm};

pub(super) const NAME_BYTES_MAX: usize = 63;
/// With more columns, a row may not fit into a page of PostgreSQL. A larger object gets one column for its whole value.
const FIELDS_MAX: usize = 250;
/// The columns of PostgreSQL and of the mirror, whose names a field cannot have.
const TAKEN: [&str; 10] =
    ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid", "_partition", "_key", "_problem", "_raw"];
/// The start of the name of each table and column that is set aside.
const ASIDE: &str = "_quorate_old_";

/// A column that a module needs.
#[derive(Debug, Clone)]
pub(super) struct Column {
    /// A field has one name for each of its aliases.
    pub(super) names: Vec<String>,
    /// False if only the rows can tell which of the names is the current one.
    is_first_name_current: bool,
    pub(super) ty: SqlType,
    /// True if the field has a value that its column could not show, while that kept an earlier type.
    pub(super) is_outgrown: bool,
    source: Source,
}

#[derive(Debug, Clone, PartialEq)]
enum Source {
    KeyPart(usize),
    /// The names of the field in JSON, in the order of [`Column::names`].
    Field(Vec<String>),
    WholeJson,
    WholeBytes,
    /// The encoded key, which is exact and unique even if the columns of its parts are not.
    Key,
    /// Says why the columns do not show the row exactly.
    Problem,
    /// The value of a row that has a problem.
    Raw,
}

/// Some rows, as texts for all columns of the mirror except `_partition`.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) columns: Vec<FilledColumn>,
}

#[derive(Debug)]
pub(super) struct FilledColumn {
    pub(super) own: OwnColumn,
    /// The texts, in the order of the rows.
    pub(super) cells: Vec<Option<String>>,
    /// `None` if the column has only NULL.
    pub(super) field: Option<Column>,
    /// The position of the name that the rows use, if one of them has the field.
    used_name: Option<usize>,
}

impl Column {
    fn new(name: &str, ty: SqlType, source: Source) -> Self {
        let names = vec![name.to_owned()];
        Self { names, is_first_name_current: false, ty, is_outgrown: false, source }
    }

    /// Returns all columns of a table except `_partition`.
    pub(super) fn all_of(table: &Table) -> Vec<Self> {
        let mut all = Vec::new();
        for (position, type_name) in table.key_types.iter().enumerate() {
            let is_tuple = table.key_types.len() > 1;
            let name = if is_tuple { format!("key_{}", position + 1) } else { "key".to_owned() };
            let ty = SqlType::of(&Type::Named(type_name.clone()));
            all.push(Self::new(&name, ty, Source::KeyPart(position)));
        }
        let key_names: Vec<String> = all.iter().map(|column| column.names[0].clone()).collect();
        let taken: Vec<&str> = key_names.iter().map(String::as_str).chain(TAKEN).collect();
        match &table.value {
            ValueForm::Json(Type::Object(fields)) if fields.len() <= FIELDS_MAX => {
                for field in fields {
                    let source = Source::Field(field.names().map(str::to_owned).collect());
                    all.push(Self {
                        names: field.names().map(|name| sql_name(name, &taken)).collect(),
                        is_first_name_current: table.lists_current_names_first,
                        ..Self::new("", SqlType::of(&field.ty), source)
                    });
                }
            }
            ValueForm::Json(ty) => all.push(Self::new("value", SqlType::of(ty), Source::WholeJson)),
            ValueForm::Bytes => all.push(Self::new("value", SqlType::Bytea, Source::WholeBytes)),
            ValueForm::Missing => {}
        }
        all.push(Self::new("_key", SqlType::Bytea, Source::Key));
        all.push(Self::new("_problem", SqlType::Text, Source::Problem));
        all.push(Self::new("_raw", SqlType::Bytea, Source::Raw));
        all
    }

    pub(super) fn is_whole_row(&self) -> bool {
        matches!(self.source, Source::WholeJson | Source::WholeBytes)
    }

    pub(super) fn current_name(&self) -> Option<&String> {
        self.names.first().filter(|_| self.is_first_name_current)
    }
}

impl FilledColumn {
    fn new(own: &OwnColumn, wanted: &[Column]) -> Self {
        let field = wanted.iter().find(|field| field.names.contains(&own.field));
        let field = field.filter(|_| own.role == Role::Main).cloned();
        Self { own: own.clone(), cells: Vec::new(), field, used_name: None }
    }

    /// Returns the name under which the rows have the field, if the mirror has expected a different one.
    pub(super) fn new_name(&self) -> Option<&String> {
        Some(&self.field.as_ref()?.names[self.used_name?]).filter(|name| **name != self.own.field)
    }

    /// Converts the cells to the type of the column, if that differs from the type of the field. Returns false if the
    /// column cannot show one of them.
    pub(super) fn convert(&mut self) -> bool {
        let Some(field) = self.field.as_ref().filter(|field| field.ty.name() != self.own.ty) else {
            return true;
        };
        let ty = SqlType::named(&self.own.ty).filter(|ty| ty.can_show(field.ty));
        for text in self.cells.iter_mut().flatten() {
            let Some(converted) = ty.and_then(|ty| ty.convert(field.ty, text)) else {
                return false;
            };
            *text = converted;
        }
        true
    }

    fn source(&self) -> Option<&Source> {
        self.field.as_ref().map(|field| &field.source)
    }
}

impl Batch {
    pub(super) fn new(table: &Table, own: &OwnTable, rows: &[Row]) -> Self {
        let wanted = Column::all_of(table);
        let mut columns: Vec<_> =
            own.columns.iter().map(|own| FilledColumn::new(own, &wanted)).collect();
        // These two columns report on all others.
        columns
            .sort_by_key(|column| matches!(column.source(), Some(Source::Problem | Source::Raw)));
        let mut field_names = BTreeSet::new();
        for column in &columns {
            if let Some(Source::Field(names)) = column.source() {
                field_names.extend(names.iter().cloned());
            }
        }
        let mut batch = Self { columns };
        for row in rows {
            batch.add(table, row, &field_names);
        }
        batch
    }

    /// `field_names` are the names in JSON that have a column.
    fn add(&mut self, table: &Table, row: &Row, field_names: &BTreeSet<String>) {
        let mut problems = Vec::new();
        problems.extend(row.unreadable.as_ref().map(|cause| format!("unreadable: {cause}")));
        let value = if row.unreadable.is_none() { Some(&row.value[..]) } else { None };
        let key_parts = table.key_parts(&row.key);
        if key_parts.is_none() {
            problems.push("the key has a different type".to_owned());
        }
        let mut fields: BTreeMap<String, &RawValue> = BTreeMap::new();
        match value.filter(|_| !field_names.is_empty()).map(serde_json::from_slice) {
            Some(Ok(parsed)) => fields = parsed,
            Some(Err(_)) => problems.push("the value is not an object".to_owned()),
            None => {}
        }
        let unknown = fields.keys().find(|name| !field_names.contains(*name));
        problems.extend(unknown.map(|name| format!("{name:?} has no column")));

        for FilledColumn { cells, field, used_name, .. } in &mut self.columns {
            let Some(Column { ty, source, names, .. }) = field else {
                cells.push(None);
                continue;
            };
            let cell = match source {
                Source::KeyPart(position) => {
                    key_parts.as_ref().map(|parts| ty.cell_of_text(&parts[*position]))
                }
                Source::Field(names) => names.iter().enumerate().find_map(|(position, name)| {
                    let json = fields.get(name)?;
                    *used_name = Some(position);
                    Some(ty.cell_of_json(json.get()))
                }),
                Source::WholeJson => value.map(|json| match str::from_utf8(json) {
                    Ok(json) => ty.cell_of_json(json.trim()),
                    Err(_) => Cell::UNFIT,
                }),
                Source::WholeBytes => value.map(cells::of_bytes),
                Source::Key => Some(cells::of_bytes(&row.key)),
                Source::Problem => {
                    (!problems.is_empty()).then(|| SqlType::Text.cell_of_text(&problems.join("; ")))
                }
                Source::Raw => (!problems.is_empty()).then(|| cells::of_bytes(&row.value)),
            };
            let cell = cell.unwrap_or(Cell::NULL);
            if !cell.is_exact {
                problems.push(format!("{:?} is not exact", names[used_name.unwrap_or(0)]));
            }
            cells.push(cell.text);
        }
    }

    pub(super) fn first_problem(&self) -> Option<&String> {
        let column =
            self.columns.iter().find(|column| column.source() == Some(&Source::Problem))?;
        column.cells.iter().flatten().next()
    }
}

/// Returns a name that PostgreSQL keeps as it is. Different names stay different.
pub(super) fn sql_name(name: &str, taken: &[&str]) -> String {
    let mut name = name.to_owned();
    // `xmin` becomes `xmin_`, so `xmin_` must become `xmin__`.
    if taken.contains(&name.trim_end_matches('_')) {
        name.push('_');
    }
    if is_valid(&name) && !name.starts_with(ASIDE) { name } else { with_hash(&name) }
}

fn is_valid(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0')
}

fn with_hash(name: &str) -> String {
    let suffix = format!("_{}", &blake3::hash(name.as_bytes()).to_hex()[..8]);
    let start = &name[..name.floor_char_boundary(NAME_BYTES_MAX - suffix.len())];
    start.replace('\0', "") + &suffix
}

/// Returns the name for a table or a column that is set aside.
pub(super) fn aside_name(name: &str, taken: &[String]) -> String {
    let mut wanted = format!("{ASIDE}{name}");
    loop {
        let name = if is_valid(&wanted) { wanted.clone() } else { with_hash(&wanted) };
        if !taken.contains(&name) {
            return name;
        }
        wanted.push('_');
    }
}

pub(super) fn path(schema: &str, table: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(table))
}

pub(super) fn quoted(sql_name: &str) -> String {
    format!("\"{}\"", sql_name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_names_stay_different_and_fit() {
        let long = "я".repeat(31);
        let names =
            ["xmin", "xmin_", "", "\0", "a", "a\0", &format!("{long}aa"), &format!("{long}ab")];
        let converted = names.map(|name| sql_name(name, &TAKEN));
        assert_eq!(converted[..2], ["xmin_", "xmin__"]);
        assert_eq!(BTreeSet::from_iter(&converted).len(), names.len());
        for name in converted {
            assert!((1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0'), "{name}");
        }
    }
}
