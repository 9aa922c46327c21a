//! Names all problems of a file at once, with one command line that settles them.
//!
//! A problem can hide another: `$1.250` shows its doubtful point only once the sign is dropped. So the file is read in
//! rounds, each with the options that the earlier ones have found, until no option helps any more.
//!
//! If a value has two meanings and the file favours none, the command line has a *choice* such as `dmy|mdy`, or a
//! placeholder in capitals. The import refuses both, so that nobody runs a guess. The later rounds try one meaning.
//! The options that leave out data follow a `#`, so that a shell ignores them until the user removes it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use quorate_schema::Schema;

use super::field_path::FieldPath;
use super::nulls::is_null_of_database;
use super::problem::{Finding, Problem, shorten};
use super::{
    Backslashes, ByteNotation, ColumnChoice, EmptyRows, Evidence, Quotes, RowOptions, Rows, Zone,
    argument_of,
};
use crate::CliError;
use crate::import::input::Input;

/// Stands for the title of a column that only the user can find.
pub(super) const TITLE: &str = "TITLE";
/// Stands for the field of a column that has no title, or a misleading one.
pub(super) const FIELD: &str = "FIELD";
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
    let mut report = Report { options, ..Report::default() };
    report.lines.extend(input.check_encoding().err().map(|error| error.message()));
    report.settle_encoding(&mut input, schema);
    let mut rounds = 1..ROUNDS_MAX;
    loop {
        let rows = match Rows::new(&input, schema, report.options.clone()) {
            Ok(rows) => rows,
            Err(error) if report.lines.is_empty() => return error,
            Err(error) => return CliError::input(report.lines.join("\n")).and(error),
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
        for line in groups.iter().map(|group| describe(group, &rows, &input)) {
            if !report.lines.iter().any(|settled| settled.starts_with(&line)) {
                report.lines.push(line);
            }
        }
        let unchecked = end.err().map(|error| error.message() + "; later lines are not checked");
        report.lines.extend(unchecked);
        return report.finish(&groups);
    }
}

#[derive(Default)]
struct Report {
    /// The user's options, and the additions so far. The command line lacks the `losses`.
    options: RowOptions,
    /// A sentence for each problem.
    lines: Vec<String>,
    /// The options that settle problems, as words of a shell.
    additions: Vec<String>,
    /// The additions that leave out data.
    losses: Vec<String>,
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
            self.options.encoding = input.encoding;
            let text = format!(
                "{} is not UTF-8. If {:?} looks wrong, name a different encoding, such as windows-1250 or shift_jis",
                input.name,
                shorten(&sample)
            );
            // Western languages have few such letters in a row.
            let is_western = line.split(u8::is_ascii).all(|letters| letters.len() < 4);
            let name = if is_western { "windows-1252" } else { "NAME" };
            self.add(&text, format!("--encoding {name}"), false);
        }
    }

    /// Settles the problems of the earliest [`stage`] that has any to settle. Returns false if there are none.
    fn settle_earliest(&mut self, groups: &Groups, rows: &Rows, input: &Input) -> bool {
        let count = self.additions.len();
        let stages: BTreeSet<_> = groups.iter().map(|group| stage(&group.first.problem)).collect();
        stages.into_iter().any(|current| {
            for group in groups.iter().filter(|group| stage(&group.first.problem) == current) {
                let variants = groups.variants(&group.first).count();
                let words = match &group.first.problem {
                    Problem::MissingField(name) => self.settle_field(name, rows),
                    _ => settle(group, variants, &rows.evidence, &mut self.options),
                };
                if let Some(words) = words {
                    // The choice of a title must follow the option that leaves its column out.
                    let is_last = matches!(group.first.problem, Problem::MissingField(_))
                        && !self.has_open_column();
                    let is_loss =
                        group.first.problem.costs_data() || (is_last && !self.losses.is_empty());
                    self.add(&describe(group, rows, input), words, is_loss);
                }
            }
            self.additions.len() > count
        })
    }

    /// A column that is left out may belong to the field. Its cells are not read, so the type must say what they need.
    fn settle_field(&mut self, name: &str, rows: &Rows) -> Option<String> {
        self.options.columns.iter().find(|choice| choice.field.is_none())?;
        let title = title_option(name);
        let is_offered = self.has_open_column() || self.has(&title);
        let mut words = if is_offered { Vec::new() } else { vec![title] };
        let fields = rows.argument.fields()?;
        if FieldPath::find(fields, name).is_some_and(|path| path.field(fields).ty.needs_offset()) {
            words.extend(offset_option(&mut self.options));
        }
        if words.is_empty() { None } else { Some(words.join(" ")) }
    }

    fn has_open_column(&self) -> bool {
        self.has(&format!("={FIELD}'"))
    }

    fn has(&self, text: &str) -> bool {
        self.additions.iter().any(|words| words.contains(text))
    }

    fn add(&mut self, text: &str, words: String, is_loss: bool) {
        if self.additions.contains(&words) {
            return;
        }
        self.lines.push(format!("{text}: `{words}`"));
        if is_loss {
            self.losses.push(words.clone());
        } else {
            self.options.command_line += &format!(" {words}");
        }
        self.additions.push(words);
    }

    /// `unsettled` are the problems that no option has ended.
    fn finish(mut self, unsettled: &Groups) -> CliError {
        let mut hint = "nothing was sent".to_owned();
        if !self.additions.is_empty() {
            hint += "; check these options";
            if self.has("|") {
                hint += ", and choose at each `|`";
            }
            if ["OFFSET", TITLE, FIELD, "NAME"].iter().any(|word| self.has(word)) {
                hint += ". Fill in the words in capitals";
            }
            if self.has_open_column() {
                hint += ". Without a FIELD, `#N=` leaves its column out";
            }
            if !self.losses.is_empty() {
                hint += ". Those after the lone `#` leave out data, so remove it only if you accept that";
                self.options.command_line += &format!(" # {}", self.losses.join(" "));
            }
            hint += &format!(":\n{}", self.options.command_line);
        }
        let lacks_column = |group: &Group| matches!(group.first.problem, Problem::MissingField(_));
        if (self.has(TITLE) || self.has_open_column()) && unsettled.iter().any(lacks_column) {
            hint += &format!("\n{UNCHECKED}");
        }
        if self.lines.len() > self.additions.len() {
            hint += "\nwhere no option is named, correct the file or the type of the field, or add a `--format`";
        }
        if let Some(numbers) = unsettled.damaged_rows() {
            hint += &format!("\nto leave those rows out, add `{}`", skipping(&numbers));
        }
        CliError::input(self.lines.join("\n")).hint(hint)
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

/// Adds the option that settles a problem, and returns its words. The field has this number of its `variants`.
fn settle(
    group: &Group,
    variants: usize,
    Evidence { notations, has_row_like_header, .. }: &Evidence,
    options: &mut RowOptions,
) -> Option<String> {
    use Problem::*;
    let Finding { field, column, problem, .. } = &group.first;
    let own = &notations[*field];
    // The next round tries the first format, and the command line has the second.
    let mut try_format = |tried: &str, shown: &str| {
        options.formats.push(format!("{}={tried}", own.path));
        option("--format", &format!("{}={shown}", own.path))
    };
    let mut format = |format: &str| try_format(format, format);
    Some(match problem {
        // Beside rows that fit the header, a longer row more likely has shifted cells.
        Length(count, width) if count > width && !has_row_like_header => {
            let keys =
                (width + 1..=*count.min(&(width + COLUMNS_MAX))).map(|number| format!("#{number}"));
            let keys: Vec<_> = keys.filter(|key| options.choice_for(key).is_none()).collect();
            keys.iter()
                .map(|key| open_column(options, key))
                .reduce(|all, next| all + " " + &next)?
        }
        _ if variants > VARIANTS_MAX && !problem.is_about_columns() => return None,
        Unit(unit) if variants == 1 => format(&format!("drop:{unit}")),
        Parentheses => [format("replace:(:-"), format("drop:)")].join(" "),
        TooPrecise => format("round"),
        ShortYear => format("years-from:1970"),
        Pattern(name) | TimeUnit(name) => format(name),
        UnnamedNull(word) if column.is_none() || !is_null_of_database(word) => {
            format(&format!("null:{word}"))
        }
        AmbiguousNull(word) => try_format(&format!("null:{word}"), &format!("null|text:{word}")),
        Abbreviation(name) => {
            try_format(&format!("replace:{name}:Z"), &format!("replace:{name}:OFFSET"))
        }
        OtherWord(old, new) => {
            let first = new.split('|').next()?;
            try_format(&format!("replace:{old}:{first}"), &format!("replace:{old}:{new}"))
        }
        AmbiguousNumber | UnnamedThousands | AmbiguousDate => {
            // The other columns narrow the choice, unless they contradict each other.
            let mut names = own.choices(problem);
            let fits_all =
                |name: &&str| notations.iter().all(|other| other.choices(problem).contains(name));
            if names.iter().any(fits_all) {
                names.retain(fits_all);
            }
            try_format(names.first()?, &names.join("|"))
        }
        UnnamedNull(word) => push(&mut options.nulls, word.clone(), "--null", word),
        AmbiguousEmpty => push(&mut options.nulls, String::new(), "--null", ""),
        NoOffset => offset_option(options)?,
        AmbiguousBytes => set(&mut options.bytes, ByteNotation::Hex, "--bytes", "hex|base64")?,
        BareHex => set(&mut options.bytes, ByteNotation::Hex, "--bytes", "hex")?,
        EmptyRow => set(&mut options.empty_rows, EmptyRows::Skip, "--empty-rows", "skip|import")?,
        AmbiguousBackslash | LoneCr => {
            set(&mut options.backslashes, Backslashes::Escape, "--backslashes", "escape|text")?
        }
        AmbiguousQuotes | AmbiguousCr | LoneNul => {
            set(&mut options.quotes, Quotes::Enclose, "--quotes", "enclose|text")?
        }
        StrayQuote => set(&mut options.quotes, Quotes::Text, "--quotes", "text")?,
        EscapedQuote => {
            let escapes =
                set(&mut options.backslashes, Backslashes::Escape, "--backslashes", "escape")?;
            let quotes = set(&mut options.quotes, Quotes::Enclose, " --quotes", "enclose");
            escapes + &quotes.unwrap_or_default()
        }
        Exponent => switch_on(&mut options.allows_exponents, "--allow-exponents"),
        ShortRow => switch_on(&mut options.fills_short_rows, "--fill-short-rows"),
        UnnamedColumn(key) => open_column(options, key),
        OnlyWords(_) => open_column(options, &format!("#{}", (*column)? + 1)),
        UnknownColumn { key, similar } => choose_column(options, key, similar.as_deref()),
        NoRow(_) => {
            options.skipped_lines.extend(&group.numbers);
            skipping(&group.numbers)
        }
        _ => return None,
    })
}

/// Returns `None` if the option is set already, because a command line can have it only once.
fn set<T>(setting: &mut Option<T>, tried: T, name: &str, shown: &str) -> Option<String> {
    if setting.is_some() {
        return None;
    }
    *setting = Some(tried);
    Some(option(name, shown))
}

fn push<T>(settings: &mut Vec<T>, value: T, name: &str, shown: &str) -> String {
    settings.push(value);
    option(name, shown)
}

fn switch_on(setting: &mut bool, name: &str) -> String {
    *setting = true;
    name.to_owned()
}

fn choose_column(options: &mut RowOptions, key: &str, field: Option<&str>) -> String {
    let choice = ColumnChoice { column: key.to_owned(), field: field.map(str::to_owned) };
    push(&mut options.columns, choice, "--column", &format!("{key}={}", field.unwrap_or_default()))
}

/// Asks for the field of a column. The later rounds leave the column out.
fn open_column(options: &mut RowOptions, key: &str) -> String {
    choose_column(options, key, None);
    option("--column", &format!("{key}={FIELD}"))
}

pub(super) fn offset_option(options: &mut RowOptions) -> Option<String> {
    set(&mut options.zone, Zone::UTC, "--utc-offset", "OFFSET")
}

pub(super) fn title_option(field: &str) -> String {
    option("--column", &format!("{TITLE}={field}"))
}

fn skipping<'a>(numbers: impl IntoIterator<Item = &'a usize>) -> String {
    let numbers: Vec<_> = numbers.into_iter().map(ToString::to_string).collect();
    format!("--skip-lines {}", numbers.join(","))
}

/// Quotes the value for a shell. A tab is spelled out, because a terminal would turn it into spaces.
pub(super) fn option(name: &str, value: &str) -> String {
    if !value.is_empty() && value.chars().all(|char| char.is_ascii_alphanumeric()) {
        return format!("{name} {value}");
    }
    format!("{name} '{}'", value.replace('\'', r"'\''").replace('\t', r"'$'\t''"))
}
