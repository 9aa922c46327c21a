//! Payloads of commands and queries. Users write them as JSON, which the active module converts, or
//! as bytes.

pub(crate) mod by_name;

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_admin_api::ARGUMENT_BYTES_MAX;
use quorate_operator::UserPayload;

use self::by_name::begin_with_name;
use crate::error::{CliError, Result};
use crate::terminal::input::{self, read_file, read_text};

const INPUT_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct PayloadArgs {
    /// A name with its fields, or the payload as JSON; @FILE reads a file, and - standard input.
    /// Without arguments, the names are listed
    #[arg(value_name = "NAME [FIELD=VALUE]...|JSON|@FILE", allow_negative_numbers = true)]
    pub(crate) arguments: Vec<String>,
    /// Payload as bytes, in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = parse_hex)]
    pub(crate) hex: Option<HexBytes>,
    /// File with the payload as bytes
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

impl PayloadArgs {
    pub(crate) fn is_empty(&self) -> bool {
        self.arguments.is_empty() && self.hex.is_none() && self.file.is_none()
    }
}

/// Wraps a vector, because clap would treat a plain `Vec` as an option that may be repeated.
#[derive(Debug, Clone)]
pub(crate) struct HexBytes(pub(crate) Vec<u8>);

fn parse_hex(text: &str) -> Result<HexBytes, String> {
    let bytes = hex::decode(text).ok().map(HexBytes);
    bytes.ok_or_else(|| "expected two hexadecimal digits for each byte".to_owned())
}

impl PayloadArgs {
    /// Reads the payload that the arguments give. Returns `None` if there are none, or if they begin with a
    /// name such as `set`. The caller then needs the schema of the module ([`by_name`]).
    pub(crate) fn read(&self) -> Result<Option<UserPayload>> {
        if let Some(bytes) = &self.hex {
            return Ok(Some(UserPayload::Bytes(bytes.0.clone())));
        }
        if let Some(path) = &self.file {
            return read_file(path, INPUT_BYTES_MAX).map(UserPayload::Bytes).map(Some);
        }
        match &self.arguments[..] {
            arguments if begin_with_name(arguments) => Ok(None),
            [argument] => read_json(argument).map(Some),
            [_, second, ..] => {
                let text = format!("one JSON payload is enough, but there is also `{second}`");
                Err(CliError::input(text).hint("quote JSON for the shell, with '...'"))
            }
            [] => Ok(None),
        }
    }
}

/// Reads a payload in JSON. `-` is standard input, `@FILE` is a file, and anything else is the JSON itself.
fn read_json(argument: &str) -> Result<UserPayload> {
    let path = if argument == "-" { Some(argument) } else { argument.strip_prefix('@') };
    let (text, name) = match path.map(Path::new) {
        Some(path) => (read_text(path, INPUT_BYTES_MAX)?, input::name(path)),
        None => (argument.to_owned(), "the argument".to_owned()),
    };
    serde_json::from_str(&text).map(UserPayload::Json).map_err(|error| {
        let error = CliError::input(format!("{name} is not JSON: {error}"));
        if path.is_some() {
            return error;
        }
        error.hint(
            "quote JSON for the shell: quorate call '{\"set\":{\"key\":\"a\",\"value\":\"1\"}}'",
        )
    })
}

/// Reads `--argument`, the input of a module's `init` or migration. It is a string, or `@FILE` for the bytes of a file.
pub(crate) fn read_module_argument(argument: Option<&str>) -> Result<Vec<u8>> {
    let argument = argument.unwrap_or_default();
    match argument.strip_prefix('@') {
        Some(path) => read_file(Path::new(path), ARGUMENT_BYTES_MAX as u64),
        None if argument.len() > ARGUMENT_BYTES_MAX => {
            let max = ARGUMENT_BYTES_MAX >> 10;
            Err(CliError::input(format!("the argument is longer than {max} KiB")))
        }
        None => Ok(argument.as_bytes().to_vec()),
    }
}
