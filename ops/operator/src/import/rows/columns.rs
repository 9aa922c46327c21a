//! Gives each column of a table, or each key of an object in JSON, to a field.

use super::field_path::FieldPath;
use super::problem::Problem;
use super::value_type::{FieldType, letters};
use super::{ColumnChoice, RowOptions};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Column {
    Field(FieldPath),
    LeftOut,
    /// Spreadsheets add such columns beside a table. They must be empty.
    Unnamed,
    /// No field has this name, or another column has taken it.
    Unknown,
}

impl Column {
    pub(super) fn path(&self) -> Option<&FieldPath> {
        if let Self::Field(path) = self { Some(path) } else { None }
    }
}

/// The titles of a header, or the keys of an object, and the fields that can take their values.
pub(super) struct Titles<'a> {
    pub(super) titles: &'a [String],
    pub(super) fields: &'a [FieldType],
    pub(super) options: &'a RowOptions,
    /// The path of a nested object. In `--column`, it precedes the keys.
    pub(super) parent: &'a str,
}

impl Titles<'_> {
    fn full_name(&self, name: &str) -> String {
        if self.parent.is_empty() { name.to_owned() } else { format!("{}.{name}", self.parent) }
    }

    /// `#3` names the third column, whose title may not be unique. A later choice replaces an earlier one.
    fn choice(&self, index: usize) -> Option<&ColumnChoice> {
        self.options.columns.iter().rfind(|choice| {
            choice.column == self.full_name(&self.titles[index])
                || choice.column == self.full_name(&format!("#{}", index + 1))
        })
    }

    pub(super) fn columns(&self) -> Vec<Column> {
        let column = |(index, title): (usize, &String)| {
            let name = self.choice(index).map_or(Some(title), |choice| choice.field.as_ref());
            match name {
                None => Column::LeftOut,
                Some(name) if name.is_empty() => Column::Unnamed,
                Some(name) => {
                    FieldPath::find(self.fields, name).map_or(Column::Unknown, Column::Field)
                }
            }
        };
        let mut columns: Vec<_> = self.titles.iter().enumerate().map(column).collect();
        // A field goes to the column that the user has chosen, or else to `Change` rather than `Change %`.
        let rank = |index: usize| (self.choice(index).is_none(), self.titles[index].len(), index);
        for index in 0..columns.len() {
            let is_better = |(other, column): (usize, &Column)| {
                let paths = column.path().zip(columns[index].path());
                other != index
                    && paths.is_some_and(|(a, b)| a.overlaps(b))
                    && rank(other) < rank(index)
            };
            if columns.iter().enumerate().any(is_better) {
                columns[index] = Column::Unknown;
            }
        }
        columns
    }

    /// Returns the problem of each unknown column, with its index. Without any, returns those of the missing fields.
    pub(super) fn problems(&self, columns: &[Column]) -> Vec<(Option<usize>, Problem)> {
        let used: Vec<_> = columns.iter().filter_map(Column::path).collect();
        let missing = FieldPath::missing(self.fields, &used);
        let unknown: Vec<_> =
            (0..columns.len()).filter(|index| columns[*index] == Column::Unknown).collect();
        if unknown.is_empty() {
            let name = |path: &FieldPath| path.name(self.fields);
            return missing.iter().map(|path| (None, Problem::MissingField(name(path)))).collect();
        }
        let is_only_pair = unknown.len() == 1 && missing.len() == 1;
        // Each unused field looks for the title that is most like its name.
        let mut similar = vec![None; columns.len()];
        for path in FieldPath::unused(self.fields, &used) {
            let name = path.name(self.fields);
            let score = |index: &&usize| {
                // `Zip/Postal Code` offers two names.
                let title = &*self.titles[**index];
                let names = title.split(['/', '(']).chain([title]);
                names.map(|own| similarity(own, &name)).max().unwrap_or(0)
            };
            let best = unknown.iter().filter(|index| similar[**index].is_none()).max_by_key(score);
            if let Some(index) =
                best.filter(|index| score(index) >= 40 || (is_only_pair && missing[0] == path))
            {
                similar[*index] = Some(name);
            }
        }
        let problem = |index: usize| {
            let title = &self.titles[index];
            // A value that begins with a hyphen would be taken for an option, and a different encoding changes letters.
            let needs_number = self.titles.iter().filter(|other| *other == title).count() > 1
                || title.is_empty()
                || title.starts_with('-')
                || (self.options.encoding.is_some() && !title.is_ascii())
                || title.contains(char::is_control);
            let key = if needs_number { format!("#{}", index + 1) } else { title.clone() };
            let similar = similar[index].clone();
            (Some(index), Problem::UnknownColumn { key: self.full_name(&key), similar })
        };
        unknown.into_iter().map(problem).collect()
    }
}

/// Returns the share of the longer name that the shorter has, in percent, or 0 unless it has them in order. So `Qty` is
/// similar to `quantity`, and `Währung` to `waehrung`, but `Start date` is not to `startTime`.
fn similarity(title: &str, field: &str) -> usize {
    let mut names =
        [title, field].map(|name| letters(name).filter(char::is_ascii).collect::<String>());
    names.sort_by_key(String::len);
    let [short, long] = names;
    let mut rest = long.chars();
    let is_within = short.chars().all(|letter| rest.any(|other| other == letter));
    if is_within { 100 * short.len() / long.len().max(1) } else { 0 }
}
