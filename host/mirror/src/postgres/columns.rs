//! The columns of a table: those of the key, those of the value, and the mirror's own.

use std::collections::BTreeMap;

use quorate_types::Type;
use serde_json::value::RawValue;

use super::cells::{self, Cell, SqlType};
use crate::tables::{Row, Table, ValueForm};

pub(super) const NAME_BYTES_MAX: usize = 63;
/// With more columns, a row may not fit into a page of PostgreSQL. A larger object gets one column for its whole value.
const FIELDS_MAX: usize = 250;
/// The columns of PostgreSQL and of the mirror, whose names a field cannot have.
const TAKEN: [&str; 10] =
    ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid", "_partition", "_key", "_problem", "_raw"];

#[derive(Debug)]
pub(super) struct Column {
    /// A field has one name for each of its aliases. The module does not say which one is current, until a row does.
    pub(super) names: Vec<String>,
    /// The name that the rows use, if one of them has the field.
    pub(super) current_name: Option<usize>,
    pub(super) ty: SqlType,
    /// One text for each row.
    pub(super) cells: Vec<Option<String>>,
    source: Source,
}

#[derive(Debug)]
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

/// All columns except `_partition`.
#[derive(Debug)]
pub(super) struct Columns {
    pub(super) all: Vec<Column>,
}

impl Column {
    fn new(name: &str, ty: SqlType, source: Source) -> Self {
        Self { names: vec![name.to_owned()], current_name: None, ty, cells: Vec::new(), source }
    }
}

impl Columns {
    pub(super) fn of(table: &Table) -> Self {
        let mut all = Vec::new();
        for (position, type_name) in table.key_types.iter().enumerate() {
            let is_tuple = table.key_types.len() > 1;
            let name = if is_tuple { format!("key_{}", position + 1) } else { "key".to_owned() };
            all.push(Column::new(&name, SqlType::of_scalar(type_name), Source::KeyPart(position)));
        }
        let key_names: Vec<String> = all.iter().map(|column| column.names[0].clone()).collect();
        let taken: Vec<&str> = key_names.iter().map(String::as_str).chain(TAKEN).collect();
        match &table.value {
            ValueForm::Json(Type::Object(fields)) if fields.len() <= FIELDS_MAX => {
                for field in fields {
                    let source = Source::Field(field.names().map(str::to_owned).collect());
                    let names = field.names().map(|name| sql_name(name, &taken)).collect();
                    all.push(Column { names, ..Column::new("", SqlType::of(&field.ty), source) });
                }
            }
            ValueForm::Json(ty) => {
                all.push(Column::new("value", SqlType::of(ty), Source::WholeJson))
            }
            ValueForm::Bytes => all.push(Column::new("value", SqlType::Bytea, Source::WholeBytes)),
            ValueForm::Missing => {}
        }
        all.push(Column::new("_key", SqlType::Bytea, Source::Key));
        all.push(Column::new("_problem", SqlType::Text, Source::Problem));
        all.push(Column::new("_raw", SqlType::Bytea, Source::Raw));
        Self { all }
    }

    pub(super) fn filled(table: &Table, rows: &[Row]) -> Self {
        let mut columns = Self::of(table);
        let has_fields = columns.all.iter().any(|column| matches!(column.source, Source::Field(_)));
        for row in rows {
            columns.add(table, row, has_fields);
        }
        columns
    }

    fn add(&mut self, table: &Table, row: &Row, has_fields: bool) {
        let mut problems = Vec::new();
        problems.extend(row.unreadable.as_ref().map(|cause| format!("unreadable: {cause}")));
        let value = if row.unreadable.is_none() { Some(&row.value[..]) } else { None };
        let key_parts = table.key_parts(&row.key);
        if key_parts.is_none() {
            problems.push("the key has a different type".to_owned());
        }
        // Each column takes its field out of this map.
        let mut fields: BTreeMap<String, &RawValue> = BTreeMap::new();
        match value.filter(|_| has_fields).map(serde_json::from_slice) {
            Some(Ok(parsed)) => fields = parsed,
            Some(Err(_)) => problems.push("the value is not an object".to_owned()),
            None => {}
        }

        for column in &mut self.all {
            let cell = match &column.source {
                Source::KeyPart(position) => {
                    key_parts.as_ref().map(|parts| column.ty.cell_of_text(&parts[*position]))
                }
                Source::Field(names) => names.iter().enumerate().find_map(|(position, name)| {
                    let json = fields.remove(name)?;
                    column.current_name = Some(position);
                    Some(column.ty.cell_of_json(json.get()))
                }),
                Source::WholeJson => value.map(|json| match str::from_utf8(json) {
                    Ok(json) => column.ty.cell_of_json(json.trim()),
                    Err(_) => Cell::UNFIT,
                }),
                Source::WholeBytes => value.map(cells::of_bytes),
                Source::Key => Some(cells::of_bytes(&row.key)),
                // These two columns come last.
                Source::Problem => {
                    problems
                        .extend(fields.keys().next().map(|name| format!("{name:?} has no column")));
                    (!problems.is_empty()).then(|| SqlType::Text.cell_of_text(&problems.join("; ")))
                }
                Source::Raw => (!problems.is_empty()).then(|| cells::of_bytes(&row.value)),
            };
            let cell = cell.unwrap_or(Cell::NULL);
            if !cell.is_exact {
                let name = &column.names[column.current_name.unwrap_or(0)];
                problems.push(format!("{name:?} is not exact"));
            }
            column.cells.push(cell.text);
        }
    }

    pub(super) fn first_problem(&self) -> Option<&String> {
        let column = self.all.iter().find(|column| matches!(column.source, Source::Problem))?;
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
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0') {
        return name;
    }
    let suffix = format!("_{}", &blake3::hash(name.as_bytes()).to_hex()[..8]);
    let start = &name[..name.floor_char_boundary(NAME_BYTES_MAX - suffix.len())];
    start.replace('\0', "") + &suffix
}

pub(super) fn quoted(sql_name: &str) -> String {
    format!("\"{}\"", sql_name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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
