//! Names all problems of a file at once, with one command line that settles them.
//!
//! A problem can hide another: `$1.250` shows its doubtful point only once the sign is dropped. So the file is read in
//! rounds, each with the options that the earlier ones have found, until no option helps any more.
//!
//! The options that leave out data follow a `#`, so that a shell ignores them until the user removes it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use quorate_schema::Schema;

use super::field_path::FieldPath;
use super::fix::{Fix, Format, words};
use super::nulls::is_null_of_database;
use super::problem::{Finding, Problem, shorten};
use super::{Backslashes, Evidence, Quotes, RowOptions, Rows, argument_of};
use crate::CliError;
use crate::import::input::Input;

pub(super) const UNCHECKED: &str = "the cells of a field without a column are not checked yet, and may need a format, as in \
    `--format 'price=drop:$'`: null:WORD, drop:UNIT, point or comma, dmy or mdy, years-from:YEAR";
const ROUNDS_MAX: usize = 16;
/// A field with more different words for null, or the like, has the wrong type.
const VARIANTS_MAX: usize = 5;
/// The most columns of one object that are named.
const COLUMNS_MAX: usize = 500;
/// The most lines that a footer has, and that the report offers to skip.
const LINES_MAX: usize = 30;

/// The rows that have the same problem in the same field.
struct Group {
    first: Finding,
    /// The numbers of the first rows.
    numbers: Vec<usize>,
    count: usize,
}

#[derive(Default)]
struct Groups {
    /// The groups of each field, by its id.
    fields: BTreeMap<usize, Vec<Group>>,
    row_count: usize,
    has_hidden_rows: bool,
}

impl Groups {
    /// Returns the groups whose problems differ from that of `finding` at most in their words.
    fn variants<'a>(&'a self, finding: &'a Finding) -> impl Iterator<Item = &'a Group> {
        let groups = self.fields.get(&finding.field).into_iter().flatten();
        groups.filter(|group| discriminant(&group.first.problem) == discriminant(&finding.problem))
    }

    fn add(&mut self, finding: Finding) {
        let max = if finding.problem.is_about_columns() { COLUMNS_MAX } else { VARIANTS_MAX };
        let last = self.variants(&finding).nth(max).map(|group| group.first.problem.clone());
        let groups = self.fields.entry(finding.field).or_default();
        let is_same =
            |problem: &Problem| *problem == finding.problem || Some(problem) == last.as_ref();
        match groups.iter_mut().find(|group| is_same(&group.first.problem)) {
            Some(group) => {
                group.count += 1;
                group.numbers.push(finding.number);
                group.numbers.dedup();
                group.numbers.truncate(LINES_MAX);
            }
            None => groups.push(Group { numbers: vec![finding.number], first: finding, count: 1 }),
        }
    }

    fn iter(&self) -> impl Iterator<Item = &Group> {
        self.fields.values().flatten()
    }

    /// Returns the rows to skip, if they are few. If most rows of a field have a problem, its cause is not in these rows.
    fn damaged_rows(&self) -> Option<BTreeSet<usize>> {
        let are_few = |numbers: &BTreeSet<usize>| {
            (1..LINES_MAX).contains(&numbers.len()) && 2 * numbers.len() <= self.row_count
        };
        let by_field = self.fields.values().map(|groups| {
            let of_rows = groups.iter().filter(|group| !group.first.problem.is_about_columns());
            of_rows.flat_map(|group| group.numbers.clone()).collect()
        });
        let numbers = by_field.filter(are_few).flatten().collect();
        if are_few(&numbers) && !self.has_hidden_rows { Some(numbers) } else { None }
    }

    /// Reads all rows. An error ends the reading, but keeps the groups so far.
    fn gather(&mut self, rows: &Rows, input: &Input) -> crate::Result<()> {
        let mut values = rows.values();
        let mut next_row = rows.reader(input);
        values.findings.drain(..).for_each(|finding| self.add(finding));
        // The latest rows that have few cells, and problems that no earlier row has. At the end, they are a footer.
        let mut tail: Vec<Vec<Finding>> = Vec::new();
        while let Some(row) = next_row(&mut values)? {
            let is_new_misfit = |finding: &Finding| {
                finding.problem.is_misfit()
                    && self.variants(finding).all(|group| group.first.problem != finding.problem)
            };
            let is_odd = row.is_sparse && values.findings.iter().any(is_new_misfit);
            tail.push(std::mem::take(&mut values.findings));
            if !is_odd || self.row_count == 0 || tail.len() > LINES_MAX {
                tail.drain(..).flatten().for_each(|finding| self.add(finding));
            }
            self.row_count += 1;
            self.has_hidden_rows |= row.hides_rows;
        }
        for first in tail.into_iter().filter_map(|findings| findings.into_iter().next()) {
            self.add(Finding { field: 0, problem: Problem::NoRow("a footer"), ..first });
        }
        Ok(())
    }
}

/// Returns the error for rows that cannot be imported with `options`.
pub(in crate::import) fn report(
    mut input: Input,
    schema: &Schema,
    options: RowOptions,
) -> CliError {
    let own_choices = options.columns.len();
    let mut report = Report { options, lines: Vec::new() };
    if let Err(error) = input.check_encoding() {
        report.add_unsettled(error.message());
    }
    report.settle_encoding(&mut input, schema);
    let mut rounds = 1..ROUNDS_MAX;
    loop {
        // The error for a header extends this command line.
        let options = RowOptions { command_line: report.command_line(), ..report.options.clone() };
        let rows = match Rows::new(&input, schema, options) {
            Ok(rows) => rows,
            Err(error) if report.lines.is_empty() => return error,
            Err(error) => return CliError::input(report.text()).and(error),
        };
        let mut groups = Groups::default();
        let end = groups.gather(&rows, &input);
        // A column that would be left out may belong to an optional field.
        if let Some((header, fields)) = rows.header().zip(rows.argument.fields())
            && rows.options.columns[own_choices..].iter().any(|choice| choice.field.is_none())
        {
            header.unfilled(fields).for_each(|finding| groups.add(finding));
        }
        if rounds.next().is_some() && report.settle_earliest(&groups, &rows, &input) {
            continue;
        }
        for text in groups.iter().map(|group| describe(group, &rows, &input)) {
            if !report.lines.iter().any(|line| line.problem.starts_with(&text)) {
                report.add_unsettled(text);
            }
        }
        if let Err(error) = end {
            report.add_unsettled(error.message() + "; later lines are not checked");
        }
        return report.finish(&groups);
    }
}

struct Report {
    /// The user's options, with the fixes so far.
    options: RowOptions,
    lines: Vec<Line>,
}

struct Line {
    /// A sentence.
    problem: String,
    /// Empty if no option settles the problem.
    fixes: Vec<Fix>,
    /// True if the fixes leave out data.
    is_loss: bool,
}

impl Report {
    /// Proposes the most common old encoding, and shows its effect, because bytes do not tell their encoding.
    fn settle_encoding(&mut self, input: &mut Input, schema: &Schema) {
        let argument = argument_of(schema, &self.options.command);
        let mut fields = argument.iter().flat_map(|(ty, _)| ty.fields()).flatten();
        let has_raw_bytes = fields.any(|typed| typed.ty.is_bytes());
        let is_old = |line: &[u8]| str::from_utf8(line).is_err();
        if input.encoding.is_none()
            && !has_raw_bytes
            && let Ok(Some(line)) = input.find_line(is_old)
        {
            let start = str::from_utf8(&line).map_or_else(|error| error.valid_up_to(), str::len);
            let sample = encoding_rs::WINDOWS_1252.decode(&line[start.saturating_sub(20)..]).0;
            input.encoding = Some(encoding_rs::WINDOWS_1252);
            let text = format!(
                "{} is not UTF-8. If {:?} looks wrong, name a different encoding, such as windows-1250 or shift_jis",
                input.name,
                shorten(&sample)
            );
            // Western languages have few such letters in a row.
            let is_western = line.split(u8::is_ascii).all(|letters| letters.len() < 4);
            self.add(text, vec![Fix::Encoding { is_western }], false);
        }
    }

    /// Settles the problems of the earliest [`stage`] that has any to settle. Returns false if there are none.
    fn settle_earliest(&mut self, groups: &Groups, rows: &Rows, input: &Input) -> bool {
        let count = self.lines.len();
        let stages: BTreeSet<_> = groups.iter().map(|group| stage(&group.first.problem)).collect();
        stages.into_iter().any(|current| {
            for group in groups.iter().filter(|group| stage(&group.first.problem) == current) {
                let variants = groups.variants(&group.first).count();
                let problem = &group.first.problem;
                let fixes = match problem {
                    Problem::MissingField(name) => self.settle_field(name, rows),
                    _ => settle(group, variants, &rows.evidence, &self.options),
                };
                // The choice of a title must follow the option that leaves its column out.
                let is_last =
                    matches!(problem, Problem::MissingField(_)) && !self.has_open_column();
                let has_loss = self.lines.iter().any(|line| line.is_loss);
                let is_loss = problem.costs_data() || (is_last && has_loss);
                self.add(describe(group, rows, input), fixes, is_loss);
            }
            self.lines.len() > count
        })
    }

    /// A column that is left out may belong to the field. Its cells are not read, so the type must say what they need.
    fn settle_field(&self, name: &str, rows: &Rows) -> Vec<Fix> {
        let omits_column = self.options.columns.iter().any(|choice| choice.field.is_none());
        let Some(fields) = rows.argument.fields().filter(|_| omits_column) else {
            return Vec::new();
        };
        let title = Fix::Title(name.to_owned());
        let is_offered = self.has_open_column() || self.fixes().any(|fix| *fix == title);
        let mut fixes = if is_offered { Vec::new() } else { vec![title] };
        if FieldPath::find(fields, name).is_some_and(|path| path.field(fields).ty.needs_offset()) {
            fixes.push(Fix::UtcOffset);
        }
        fixes
    }

    fn fixes(&self) -> impl Iterator<Item = &Fix> {
        self.lines.iter().flat_map(|line| &line.fixes)
    }

    fn has_open_column(&self) -> bool {
        self.fixes().any(|fix| matches!(fix, Fix::OpenColumn(_)))
    }

    /// Adds a problem and applies its fixes, unless they change nothing.
    fn add(&mut self, problem: String, mut fixes: Vec<Fix>, is_loss: bool) {
        fixes.retain(|fix| !fix.is_taken(&self.options));
        if fixes.is_empty() || self.lines.iter().any(|line| line.fixes == fixes) {
            return;
        }
        fixes.iter().for_each(|fix| fix.apply(&mut self.options));
        self.lines.push(Line { problem, fixes, is_loss });
    }

    fn add_unsettled(&mut self, problem: String) {
        self.lines.push(Line { problem, fixes: Vec::new(), is_loss: false });
    }

    fn text(&self) -> String {
        let text = |Line { problem, fixes, .. }: &Line| {
            if fixes.is_empty() {
                problem.clone()
            } else {
                format!("{problem}: `{}`", words(fixes))
            }
        };
        self.lines.iter().map(text).collect::<Vec<_>>().join("\n")
    }

    /// Returns the user's command line with the fixes that keep all data.
    fn command_line(&self) -> String {
        let mut command_line = self.options.command_line.clone();
        for fix in self.lines.iter().filter(|line| !line.is_loss).flat_map(|line| &line.fixes) {
            command_line += &format!(" {fix}");
        }
        command_line
    }

    /// `unsettled` are the problems that no option has ended.
    fn finish(self, unsettled: &Groups) -> CliError {
        let mut hint = "nothing was sent".to_owned();
        if self.fixes().next().is_some() {
            hint += "; check these options";
            if self.fixes().any(Fix::has_choice) {
                hint += ", and choose at each `|`";
            }
            if self.fixes().any(Fix::has_placeholder) {
                hint += ". Fill in the words in capitals";
            }
            if self.has_open_column() {
                hint += ". Without a FIELD, `#N=` leaves its column out";
            }
            let mut command_line = self.command_line();
            let losses = self.lines.iter().filter(|line| line.is_loss);
            let losses = words(losses.flat_map(|line| &line.fixes));
            if !losses.is_empty() {
                command_line += &format!(" # {losses}");
                hint += ". Those after the lone `#` leave out data, so remove it only if you accept that";
            }
            hint += &format!(":\n{command_line}");
        }
        let asks_for_column =
            self.fixes().any(|fix| matches!(fix, Fix::Title(_) | Fix::OpenColumn(_)));
        let lacks_column = |group: &Group| matches!(group.first.problem, Problem::MissingField(_));
        if asks_for_column && unsettled.iter().any(lacks_column) {
            hint += &format!("\n{UNCHECKED}");
        }
        if self.lines.iter().any(|line| line.fixes.is_empty()) {
            hint += "\nwhere no option is named, correct the file or the type of the field, or add a `--format`";
        }
        if let Some(numbers) = unsettled.damaged_rows() {
            let skip = Fix::SkipLines(numbers.into_iter().collect());
            hint += &format!("\nto leave those rows out, add `{skip}`");
        }
        CliError::input(self.text()).hint(hint)
    }
}

fn describe(group: &Group, rows: &Rows, input: &Input) -> String {
    let text = rows.describe(&group.first, input);
    let next: Vec<_> = group.numbers[1..].iter().take(5).map(ToString::to_string).collect();
    match group.count - 1 {
        _ if next.is_empty() => text,
        more if more == next.len() => format!("{text} (also at {})", next.join(", ")),
        more => format!("{text} ({more} more, at {}, ...)", next.join(", ")),
    }
}

/// The option for a problem of an earlier stage changes the problems of later ones, or ends them.
fn stage(problem: &Problem) -> u8 {
    use Problem::*;
    match problem {
        StrayQuote | EscapedQuote => 0,
        AmbiguousBackslash | LoneCr => 1,
        AmbiguousQuotes | AmbiguousCr | LoneNul => 2,
        UnknownColumn { .. } | UnnamedColumn(_) | Length(..) | NoRow(_) => 3,
        Unit(_) | Parentheses | UnnamedNull(_) | OnlyWords(_) | ShortRow => 4,
        MissingField(_) => 6,
        _ => 5,
    }
}

/// Returns the options that settle a problem, if any do. The field has this number of its `variants`.
fn settle(
    group: &Group,
    variants: usize,
    Evidence { notations, has_row_like_header, .. }: &Evidence,
    options: &RowOptions,
) -> Vec<Fix> {
    use Problem::*;
    let Finding { field, column, problem, .. } = &group.first;
    let own = &notations[*field];
    let format = |format| Fix::Format { path: own.path.clone(), format };
    let certain = |text: &str| format(Format::Certain(text.to_owned()));
    let fix = match problem {
        // Beside rows that fit the header, a longer row more likely has shifted cells.
        Length(count, width) if count > width && !has_row_like_header => {
            let keys =
                (width + 1..=*count.min(&(width + COLUMNS_MAX))).map(|number| format!("#{number}"));
            let keys = keys.filter(|key| options.choice_for(key).is_none());
            return keys.map(Fix::OpenColumn).collect();
        }
        _ if variants > VARIANTS_MAX && !problem.is_about_columns() => return Vec::new(),
        Unit(unit) if variants == 1 => certain(&format!("drop:{unit}")),
        Parentheses => return vec![certain("replace:(:-"), certain("drop:)")],
        TooPrecise => certain("round"),
        ShortYear => certain("years-from:1970"),
        Pattern(name) | TimeUnit(name) => certain(name),
        UnnamedNull(word) if column.is_none() || !is_null_of_database(word) => {
            certain(&format!("null:{word}"))
        }
        AmbiguousNull(word) => format(Format::NullOrText(word.clone())),
        Abbreviation(name) => format(Format::Offset(name.clone())),
        OtherWord(old, new) => format(Format::Replace { old: old.clone(), new: new.clone() }),
        AmbiguousNumber | UnnamedThousands | AmbiguousDate => {
            // The other columns narrow the choice, unless they contradict each other.
            let mut names = own.choices(problem);
            let fits_all =
                |name: &&str| notations.iter().all(|other| other.choices(problem).contains(name));
            if names.iter().any(fits_all) {
                names.retain(fits_all);
            }
            if names.is_empty() {
                return Vec::new();
            }
            format(Format::Notation(names))
        }
        UnnamedNull(word) => Fix::Null(word.clone()),
        AmbiguousEmpty => Fix::Null(String::new()),
        NoOffset => Fix::UtcOffset,
        AmbiguousBytes => Fix::Bytes { is_hex: false },
        BareHex => Fix::Bytes { is_hex: true },
        EmptyRow => Fix::EmptyRows,
        AmbiguousBackslash | LoneCr => Fix::Backslashes(None),
        AmbiguousQuotes | AmbiguousCr | LoneNul => Fix::Quotes(None),
        StrayQuote => Fix::Quotes(Some(Quotes::Text)),
        EscapedQuote if options.backslashes.is_none() => {
            let escapes = Fix::Backslashes(Some(Backslashes::Escape));
            return vec![escapes, Fix::Quotes(Some(Quotes::Enclose))];
        }
        Exponent => Fix::AllowExponents,
        ShortRow => Fix::FillShortRows,
        UnnamedColumn(key) => Fix::OpenColumn(key.clone()),
        OnlyWords(_) => {
            return Vec::from_iter(
                column.map(|column| Fix::OpenColumn(format!("#{}", column + 1))),
            );
        }
        UnknownColumn { key, similar } => Fix::Column { key: key.clone(), field: similar.clone() },
        NoRow(_) => Fix::SkipLines(group.numbers.clone()),
        _ => return Vec::new(),
    };
    vec![fix]
}
