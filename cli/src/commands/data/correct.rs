//! `quorate data set`, `patch` and `delete`: the *corrections*, with which an operator changes one row.
//!
//! A command reads the row, shows it, and asks for a confirmation. The correction names the value that was read, and
//! fails if the row has changed since.

use std::collections::BTreeMap;

use clap::Args;
use quorate_admin_api::{CorrectionAction, CorrectionRequest, Entry, SeenValue, ValueFormat};
use quorate_operator::corrections::MadeCorrection;
use quorate_operator::escape::{escape_controls, one_line};
use serde_json::value::RawValue;

use super::parse_collection;
use crate::error::{CliError, Result, Slug};
use crate::local_node::runtime::driver;
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(crate) const SET_HELP: &str = "\
The module checks the type of the value, and keeps its indexes. The value is the whole row, as
`quorate data get` prints it. Put -- before a key that begins with a dash.

Examples:
  quorate data set visits 17 '{\"phone\":\"+493023125017\",\"cents\":4500}'
  quorate data set settings '{\"open\":false}'";

pub(crate) const PATCH_HELP: &str = "\
A value is JSON if it can be read as such, and otherwise a string. So write a string of digits in
quotes. A field gets its new value as a whole, and the other fields stay.

Examples:
  quorate data patch visits 17 phone=+493023125017 cents=4500
  quorate data patch visits 17 'zip=\"10115\"' note=null";

pub(crate) const DELETE_HELP: &str = "\
The module also removes the row from its indexes. Other rows that refer to it stay as they are.

Examples:
  quorate data delete visits 17";

#[derive(Debug, Args)]
pub(crate) struct DataSetArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Key, such as 42 or ann,42, and then the new value as JSON; an Item has no key
    #[arg(value_name = "KEY_AND_VALUE", required = true, num_args = 1..=2, allow_negative_numbers = true)]
    words: Vec<String>,
    /// Partition key of a new row, if its collection declares no owner
    #[arg(long, value_name = "KEY")]
    partition_key: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DataPatchArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Key, and then FIELD=VALUE for each change; an Item has no key, and a key with = needs the quotes of JSON
    #[arg(value_name = "KEY_AND_FIELDS", required = true, allow_negative_numbers = true)]
    words: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DataDeleteArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Key, such as drill, 42 or ann,42; an Item has none
    #[arg(allow_negative_numbers = true)]
    key: Option<String>,
}

#[derive(Debug, Args)]
struct TargetArgs {
    /// Collection, as `quorate data list` shows it
    #[arg(value_parser = parse_collection)]
    collection: String,
    /// Fail unless the row still has this value, as `quorate data get` has printed it
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    expect: Option<String>,
    /// Correct the row although that breaks 'invariant NAME', as in the first of several corrections
    #[arg(long, value_name = "INVARIANT")]
    accept: Vec<String>,
}

pub(super) async fn set(args: &DataSetArgs, options: &GlobalArgs) -> Result {
    // The words are `KEY VALUE`, or only `VALUE` for an item, which is a collection with a single value.
    let mut words = args.words.clone();
    let value = words.pop();
    let key = words.pop();
    // clap allows more than two words if a flag stands between them.
    if !words.is_empty() {
        return Err(CliError::input("expected only a key and a value"));
    }
    let request = CorrectionRequest {
        value,
        partition_key: args.partition_key.clone(),
        ..new_request(CorrectionAction::Set, &args.target.collection, key)?
    };
    correct_row(request, &args.target, options).await
}

pub(super) async fn patch(args: &DataPatchArgs, options: &GlobalArgs) -> Result {
    let mut fields = args.words.as_slice();
    let mut key = None;
    if let [first, rest @ ..] = fields
        && is_key(first)
    {
        key = Some(first.clone());
        fields = rest;
    }
    let request = CorrectionRequest {
        value: Some(json_of_fields(fields)?),
        ..new_request(CorrectionAction::Patch, &args.target.collection, key)?
    };
    correct_row(request, &args.target, options).await
}

pub(super) async fn delete(args: &DataDeleteArgs, options: &GlobalArgs) -> Result {
    let request = new_request(CorrectionAction::Delete, &args.target.collection, args.key.clone())?;
    correct_row(request, &args.target, options).await
}

/// Returns a request with a new idempotency key, and without a value.
pub(super) fn new_request(
    action: CorrectionAction,
    collection: &str,
    key: Option<String>,
) -> Result<CorrectionRequest> {
    Ok(CorrectionRequest {
        idempotency_key: hex::encode(driver()?.random::<16>()),
        action,
        collection: collection.to_owned(),
        key,
        value: None,
        seen: None,
        partition_key: None,
        accept: Vec::new(),
    })
}

/// Reads the row, has the change confirmed, and sends the correction.
async fn correct_row(
    mut request: CorrectionRequest,
    target: &TargetArgs,
    options: &GlobalArgs,
) -> Result {
    // Report a mistake in the arguments before the question.
    quorate_rows::correction::from_request(&request).map_err(CliError::input)?;
    let partitions = options.partitions().await?;
    options.check_lists_all_partitions().await?;
    let found = partitions.find_row(&request).await?;
    let row = found.as_ref().map(|found| &found.entry);
    let name = row_name(&request);
    if row.is_none() && request.action != CorrectionAction::Set {
        return Err(CliError::refused(Slug::NoKey, format!("there is no row {name}"))
            .hint("`quorate data list` shows the collections, and with a collection its keys"));
    }
    request.seen = match &target.expect {
        Some(expected) => Some(expected_value(expected, row)),
        None => row.map(seen_value),
    };
    request.accept.clone_from(&target.accept);
    confirm(&one_line(&describe_change(&request, row)), options)?;

    let MadeCorrection { cluster, corrected } =
        partitions.correct(&request, found.as_ref()).await?;
    let verb = match request.action {
        CorrectionAction::Delete => "deleted",
        _ if row.is_none() => "created",
        _ => "changed",
    };
    let mut text = one_line(&format!("{verb} {name}, in entry {}", corrected.index));
    if let Some(place) = cluster.place().filter(|place| place.count > 1) {
        text += &format!(" of partition {}", place.partition);
    }
    print_result(&corrected, |_| text, options)
}

fn seen_value(row: &Entry) -> SeenValue {
    let unreadable = row.unreadable.is_some();
    SeenValue { format: row.format.clone(), value: row.value.clone(), unreadable }
}

/// Turns the text of `--expect` into the value that the row must still have. `row` is the row as it is now.
///
/// The user has copied the text from `quorate data get`, which does not print every value as it is stored. If the text
/// is what that command prints for `row`, the stored value is meant. Any other text is taken literally, except that
/// `0x` begins hexadecimal digits if the row is binary.
fn expected_value(text: &str, row: Option<&Entry>) -> SeenValue {
    if let Some(row) = row
        && is_printed_as(row, text)
    {
        return seen_value(row);
    }
    let is_binary = row.is_some_and(|row| row.format == ValueFormat::Hex);
    match text.strip_prefix("0x") {
        Some(digits) if is_binary => {
            SeenValue { format: ValueFormat::Hex, value: digits.into(), unreadable: false }
        }
        _ => SeenValue { format: ValueFormat::Text, value: text.to_owned(), unreadable: false },
    }
}

/// Returns true if `quorate data get` prints this text for the row. It escapes control characters, and a shell removes
/// the line ends after the value.
fn is_printed_as(row: &Entry, text: &str) -> bool {
    escape_controls(&row.value_text()).trim_end_matches('\n') == text.trim_end_matches('\n')
}

/// Returns the collection and the key, such as `visits 17`.
fn row_name(request: &CorrectionRequest) -> String {
    match &request.key {
        Some(key) => format!("{} {key}", request.collection),
        None => request.collection.clone(),
    }
}

/// Returns the clause that the operator confirms.
fn describe_change(request: &CorrectionRequest, row: Option<&Entry>) -> String {
    let name = row_name(request);
    let new = request.value.as_deref().unwrap_or_default();
    let Some(row) = row else { return format!("this creates {name} as {new}") };
    let old = row.value_text();
    match request.action {
        CorrectionAction::Delete => format!("this deletes {name}, which is {old}"),
        CorrectionAction::Patch => format!("this sets {new} in {name}, which is {old}"),
        _ => format!("this changes {name} from {old} to {new}"),
    }
}

/// Returns true if the first word of a patch is a key. An item has no key, so its patch begins with `FIELD=VALUE`.
/// A key that contains `=` must therefore be in quotes, as in `"a=b"`.
fn is_key(word: &str) -> bool {
    word.starts_with('"') || !word.contains('=')
}

/// Turns words such as `room=R2` into a JSON object. Numbers are copied as text, so they keep their digits.
fn json_of_fields(words: &[String]) -> Result<String> {
    if words.is_empty() {
        return Err(CliError::input("a patch needs at least one FIELD=VALUE"));
    }
    let mut fields = BTreeMap::new();
    for word in words {
        let Some((name, text)) = word.split_once('=') else {
            return Err(CliError::input(format!("expected FIELD=VALUE, but got {word}")));
        };
        if fields.insert(name, json_of_value(text)?).is_some() {
            return Err(CliError::input(format!("the field {name} is given twice")));
        }
    }
    Ok(serde_json::to_string(&fields).expect("the fields are JSON"))
}

/// Returns `text` if it is JSON, and otherwise a string with this text.
fn json_of_value(text: &str) -> Result<Box<RawValue>> {
    match RawValue::from_string(text.to_owned()) {
        Ok(json) => Ok(json),
        // A mistake in JSON must not be stored as a string.
        Err(error) if text.starts_with(['{', '[', '"']) => {
            Err(CliError::input(format!("{text} is not JSON: {error}"))
                .hint("write a string that begins with such a character in the quotes of JSON"))
        }
        Err(_) => Ok(serde_json::value::to_raw_value(text).expect("a string has JSON")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(words: &[&str]) -> Result<String> {
        let words: Vec<_> = words.iter().map(|word| (*word).to_owned()).collect();
        json_of_fields(&words)
    }

    #[test]
    fn fields_of_a_patch_keep_their_digits() {
        let words =
            ["a=340282366920938463463374607431768211455", "b=+49", "c=\"7\"", "d=null", "e="];
        assert_eq!(
            json(&words).unwrap(),
            r#"{"a":340282366920938463463374607431768211455,"b":"+49","c":"7","d":null,"e":""}"#
        );
    }

    #[test]
    fn expected_value_may_have_the_escapes_that_get_prints() {
        let value = "a\u{200e}\u{7f}\u{85}\r\n";
        let row = Entry {
            format: ValueFormat::Text,
            value: value.to_owned(),
            ..quorate_rows::show_entry(b"notes\0", b"")
        };
        let expected = |text: &str| expected_value(text, Some(&row)).value;
        assert_eq!(expected(r"a\u200e\u007f\u0085\u000d"), value);
        assert_eq!(expected(value), value);
        assert_eq!(expected("a"), "a");
    }

    #[test]
    fn malformed_patch_is_refused() {
        assert!(json(&[]).is_err());
        assert!(json(&["room"]).is_err());
        assert!(json(&["room=1", "room=2"]).is_err());
        assert!(json(&["tags=[1,"]).is_err());
    }
}
