//! `quorate call`: sends a command to the module, or with `--lines` all commands or rows of a file.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorate_operator::import::{
    Backslashes, ByteNotation, ColumnChoice, CommandFile, DateOrder, DecimalMark, EmptyRows,
    Encoding, ImportLabel, ImportOptions, Imported, Quotes, RowOptions, Zone, import,
};
use quorate_operator::{CallKind, Cluster, IdempotencyKey, Partitions};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::call_args::{CallArgs, WrittenCall};
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::payload::by_name;
use crate::terminal::output::print_result;
use crate::terminal::progress::ProgressBar;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
After exit code 4, the outcome is unknown. A repeat with the same --idempotency-key runs the command
at most once. A command that needs a session, such as one that takes a lock, needs --session.

With --lines, the commands are applied in order, up to the first refusal, and --timeout is for each.
After an interruption or a correction, run it again, without --from-line: it applies no line twice.
To import a file again, or a new file at the same path, give each import its own --label.
With a NAME, the file has rows for that command: CSV with a header, a JSON array or JSON lines.
If any row does not fit, nothing is sent, and the error names all problems with their options.

In a service with partitions, each command is routed by its partition key. A command without one
needs --partition.

Examples:
  quorate call
  quorate call set key=a value=1
  quorate call '{\"set\":{\"key\":\"a\",\"value\":\"1\"}}'
  quorate call set key=a value=1 --idempotency-key order-7
  quorate call @command.json -o json
  quorate call --lines commands.jsonl
  quorate call set --lines rows.csv
  quorate call set --lines rows.csv --label 2026-03-01
  quorate call --hex 5300000001610000000131
  quorate call --session @my.session '{\"watch\":{\"key\":\"a\"}}'";

#[derive(Debug, Args)]
pub(crate) struct CommandArgs {
    #[command(flatten)]
    pub(crate) call: CallArgs,
    /// Name this command, so that a repeat within an hour gets the first response, and has no effect
    #[arg(long, value_name = "KEY", conflicts_with = "lines")]
    idempotency_key: Option<String>,
    /// File with a command as JSON in each line, or with rows for the command NAME; - reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["hex", "file", "session"])]
    lines: Option<PathBuf>,
    /// With --lines: name this import, such as by its date. The same label continues it, and a new one begins another
    #[arg(long, value_name = "LABEL", requires = "lines", conflicts_with_all = ["hex", "file", "session"])]
    label: Option<ImportLabel>,
    /// With --lines: send all commands from this line on, whatever earlier runs have sent
    #[arg(long, value_name = "N", requires = "lines", conflicts_with_all = ["hex", "file", "session"])]
    from_line: Option<usize>,
    /// With --lines: continue an import of the same commands that began at a different path or on a different machine
    #[arg(long = "continue", requires = "lines", conflicts_with_all = ["hex", "file", "session", "from_line"])]
    continues: bool,
    /// Accept a time early in 1970, which is usually a mistake: timestamps are in microseconds
    #[arg(long)]
    allow_1970: bool,
    #[command(flatten)]
    rows: RowArgs,
}

/// Says what the rows of a file mean, where they do not show it themselves.
#[derive(Debug, Args)]
#[group(requires_all = ["lines", "arguments"], conflicts_with = "session")]
struct RowArgs {
    /// With rows: give the column NAME, or #3 for the third, to FIELD, such as visit.day. Without a FIELD, leave it out
    #[arg(long, value_name = "NAME=[FIELD]", value_parser = parse_column)]
    column: Vec<ColumnChoice>,
    /// With rows: how a column is written, such as price=drop:$, note=null:n/a or day=%d.%m.%y. Can be repeated
    #[arg(long, value_name = "COLUMN=FORMAT")]
    format: Vec<String>,
    /// With rows: the encoding of a file without a byte order mark, such as windows-1252 or shift_jis
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// With CSV: the line with the titles, for a file that lacks it, such as 'id;name'
    #[arg(long, value_name = "TITLES")]
    header: Option<String>,
    /// With rows: leave out these lines, such as those with totals
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    skip_lines: Vec<usize>,
    /// With rows: the order of a date such as 01/02/2024
    #[arg(long, value_name = "ORDER", value_parser = either([("dmy", DateOrder::DayFirst), ("mdy", DateOrder::MonthFirst)]))]
    date_order: Option<DateOrder>,
    /// With rows: the mark before a fraction, for a number such as 1.234
    #[arg(long, value_name = "MARK", value_parser = either([("point", DecimalMark::Point), ("comma", DecimalMark::Comma)]))]
    decimal_mark: Option<DecimalMark>,
    /// With rows: the offset or time zone of the times that have none, such as +01:00, Z or Europe/Berlin
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true, value_parser = parse_offset)]
    utc_offset: Option<Zone>,
    /// With rows: what happens to an empty row, if the command would take it
    #[arg(long, value_name = "ACTION", value_parser = either([("skip", EmptyRows::Skip), ("import", EmptyRows::Import)]))]
    empty_rows: Option<EmptyRows>,
    /// With rows: cut off the digits of a timestamp beyond the microsecond
    #[arg(long)]
    cut_nanoseconds: bool,
    /// With rows: the notation of bytes such as 00ff00ff
    #[arg(long, value_name = "NOTATION", value_parser = either([("hex", ByteNotation::Hex), ("base64", ByteNotation::Base64)]))]
    bytes: Option<ByteNotation>,
    /// With rows: accept an id such as 1.5E+12, which a spreadsheet has usually rounded
    #[arg(long)]
    allow_exponents: bool,
    /// With CSV: a cell that stands for null unless it has quotes, such as NULL, or '' for the empty cell. Can be repeated
    #[arg(long, value_name = "WORD", allow_negative_numbers = true)]
    null: Vec<String>,
    /// With CSV: whether \n is a line break, as in the text formats of databases, or two characters
    #[arg(long, value_name = "MEANING", value_parser = either([("escape", Backslashes::Escape), ("text", Backslashes::Text)]))]
    backslashes: Option<Backslashes>,
    /// With CSV: whether a quote at the start of a cell encloses it, or is a part of its text
    #[arg(long, value_name = "MEANING", value_parser = either([("enclose", Quotes::Enclose), ("text", Quotes::Text)]))]
    quotes: Option<Quotes>,
    /// With CSV: take the cells that are missing at the end of a row as empty
    #[arg(long)]
    fill_short_rows: bool,
}

impl RowArgs {
    fn options(&self, command: &str, allows_1970: bool) -> RowOptions {
        let words: Vec<_> =
            std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
        RowOptions {
            command: command.to_owned(),
            command_line: shlex::try_join(words.iter().map(String::as_str)).unwrap_or_default(),
            header: self.header.clone(),
            formats: self.format.clone(),
            encoding: self.encoding,
            skipped_lines: self.skip_lines.clone(),
            allows_1970,
            columns: self.column.clone(),
            date_order: self.date_order,
            decimal_mark: self.decimal_mark,
            zone: self.utc_offset.clone(),
            empty_rows: self.empty_rows,
            cuts_nanoseconds: self.cut_nanoseconds,
            bytes: self.bytes,
            allows_exponents: self.allow_exponents,
            nulls: self.null.clone(),
            backslashes: self.backslashes,
            quotes: self.quotes,
            fills_short_rows: self.fill_short_rows,
        }
    }
}

fn parse_column(text: &str) -> Result<ColumnChoice, &'static str> {
    let (column, field) = text.rsplit_once('=').ok_or("expected NAME=FIELD, or NAME=")?;
    let field = if field.is_empty() { None } else { Some(field.to_owned()) };
    Ok(ColumnChoice { column: column.to_owned(), field })
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("expected an encoding such as windows-1252, iso-8859-2, shift_jis or utf-16le")
}

fn parse_offset(text: &str) -> Result<Zone, &'static str> {
    Zone::parse(text)
        .ok_or("expected an offset such as -05:00 or Z, or a zone such as Europe/Berlin")
}

/// Parses one of two words.
fn either<T: Copy + Send + Sync + 'static>(
    [first, second]: [(&'static str, T); 2],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new([first.0, second.0])
        .map(move |word| if word == first.0 { first.1 } else { second.1 })
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct CommandOutput<'a> {
    outcome: &'static str,
    commit_index: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    response: Option<&'a RawValue>,
    /// Replaces `response` if the response is not shown as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    response_hex: Option<String>,
}

pub(crate) async fn run(args: &CommandArgs, options: &GlobalArgs) -> Result {
    let partitions = options.partitions().await?;
    match &args.lines {
        Some(path) => import_lines(path, args, &partitions, options).await,
        None => send_command(args, &partitions, options).await,
    }
}

/// Without a payload, lists the commands of the module instead.
async fn send_command(args: &CommandArgs, partitions: &Partitions, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    if args.call.payload.is_empty() {
        let schema = partitions.schema(deadline).await?;
        return by_name::list(&schema, CallKind::Command, options);
    }
    let mut call_options = args.call.options()?;
    call_options.allows_1970 = args.allow_1970;
    if let Some(key) = &args.idempotency_key {
        call_options.idempotency_key = IdempotencyKey::given(key)?;
    }
    let send = async |command: WrittenCall, cluster: &Cluster| {
        // Listen only now, because reading the payload from a terminal would not end at a signal.
        let mut signals = Signals::new()?;
        tokio::select! {
            reply = command.send(CallKind::Command, &call_options, cluster, deadline) => reply.map(Ok),
            exit = signals.next() => Ok(Err(exit)),
        }
    };
    let reply = match args.call.send_routed(CallKind::Command, partitions, deadline, send).await? {
        Ok(reply) => reply,
        Err(exit) => {
            eprintln!("interrupted: {}", call_options.idempotency_key.repeat_hint());
            return Ok(exit);
        }
    };
    let output = CommandOutput {
        outcome: "applied",
        commit_index: reply.index.to_string(),
        response: reply.payload.json(),
        response_hex: reply.payload.hex(),
    };
    print_result(&output, |_| reply.payload.text(), options)
}

async fn import_lines(
    path: &Path,
    args: &CommandArgs,
    partitions: &Partitions,
    options: &GlobalArgs,
) -> Result {
    let file = match &args.call.payload.arguments[..] {
        [] => CommandFile::open(path)?,
        [command] => {
            let schema = partitions.schema(Instant::now() + options.timeout).await?;
            CommandFile::open_rows(path, &schema, args.rows.options(command, args.allow_1970))?
        }
        [_, field, ..] => {
            let text =
                format!("with --lines, the file has all fields, but there is also `{field}`");
            return Err(CliError::input(text));
        }
    };
    if let Some(warning) = file.warning() {
        eprintln!("warning: {warning}");
    }
    let import_options = ImportOptions {
        label: args.label.clone(),
        from_line: args.from_line,
        continues: args.continues,
        allows_1970: args.allow_1970,
        // The journal records which lines were applied, so that a later run skips them. `None` keeps it in the user's
        // state directory.
        journal_directory: None,
    };
    let progress = ProgressBar::new(options);
    let imported = import(file, &import_options, partitions, &progress).await?;
    if let Some(reason) = &imported.reason {
        eprintln!("warning: nothing was applied: {reason}");
    }
    print_result(&imported, |imported| import_summary(imported, args.from_line), options)
}

fn import_summary(imported: &Imported, from_line: Option<usize>) -> String {
    let Imported { applied, skipped, .. } = imported;
    if *skipped == 0 {
        format!("applied {applied} commands")
    } else if from_line.is_some() {
        format!("applied {applied} commands, and skipped {skipped}")
    } else {
        format!("applied {applied} commands, and skipped {skipped} of an earlier run")
    }
}
