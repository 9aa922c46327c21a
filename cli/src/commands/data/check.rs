//! `quorate data check`: runs the invariants of the module on a snapshot of the cluster, on this machine.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use quorate_backup::Error;
use quorate_backup::compare::Candidate;
use quorate_backup::invariants::{InvariantCheck, LastPanic, Verdicts};
use quorate_operator::Progress as _;
use quorate_operator::escape::one_line;
use serde::Serialize;

use super::source::{SourceArgs, note_index};
use crate::commands::backup::replay::ThisHost;
use crate::error::{CliError, ErrorKind, Exit, Result, Slug};
use crate::module_file::read_module;
use crate::options::GlobalArgs;
use crate::payload::read_module_argument;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Downloads a snapshot to the temporary directory, and runs the invariants on this machine. Exits with
code 5 if one fails, and with code 1 if none could run.

Examples:
  quorate data check
  quorate data check --module target/bank.wasm --invariant total-is-the-sum";

#[derive(Debug, Args)]
pub(crate) struct DataCheckArgs {
    #[command(flatten)]
    invariants: InvariantArgs,
    #[command(flatten)]
    source: SourceArgs,
}

/// Chooses the invariants, also for `quorate replay bisect`.
#[derive(Debug, Args)]
pub(crate) struct InvariantArgs {
    /// Only this invariant, such as total-is-the-sum
    #[arg(long, value_name = "NAME")]
    invariant: Option<String>,
    /// Run the invariants of this module, which is deployed on a copy of the data
    #[arg(long, value_name = "FILE")]
    module: Option<PathBuf>,
    /// Argument for the migration of that module, at most 64 KiB; @FILE reads a file
    #[arg(long, value_name = "TEXT|@FILE", requires = "module")]
    argument: Option<String>,
}

/// The [`InvariantArgs`] with their files, and the machine that runs the invariants.
pub(crate) struct ChosenInvariants {
    pub(crate) host: ThisHost,
    pub(crate) code: Option<Vec<u8>>,
    pub(crate) argument: Vec<u8>,
    name: Option<String>,
    panics: Arc<LastPanic>,
}

impl InvariantArgs {
    pub(crate) fn read(&self, options: &GlobalArgs) -> Result<ChosenInvariants> {
        let panics = Arc::new(LastPanic::default());
        Ok(ChosenInvariants {
            code: self.module.as_deref().map(read_module).transpose()?,
            argument: read_module_argument(self.argument.as_deref())?,
            name: self.invariant.clone(),
            host: ThisHost::reporting_to(Arc::clone(&panics) as _, options)?,
            panics,
        })
    }
}

impl ChosenInvariants {
    pub(crate) fn check(&self) -> Result<InvariantCheck<'_>> {
        let candidate =
            self.code.as_deref().map(|code| Candidate { code, argument: &self.argument });
        let panics = Arc::clone(&self.panics);
        Ok(InvariantCheck::new(&self.host, panics, candidate, self.name.as_deref())?)
    }
}

#[derive(Debug, Serialize)]
struct CheckOutput {
    index: String,
    #[serde(flatten)]
    verdicts: Verdicts,
}

pub(crate) async fn run(args: &DataCheckArgs, options: &GlobalArgs) -> Result {
    let chosen = args.invariants.read(options)?;
    let check = chosen.check()?;
    let file = args.source.snapshot(options).await?;
    file.progress.begin(0, "running the invariants");
    let checked = check.of_snapshot(file.chunks()).await;
    file.progress.end();
    let verdicts = match checked {
        Ok(Ok(verdicts)) => verdicts,
        Ok(Err(obstacle)) => {
            let text = format!("nothing was checked: {obstacle}");
            return Err(CliError::refused(Slug::InvariantsUnchecked, text));
        }
        Err(Error::Damaged { problem, .. }) => return Err(file.refusal(&problem)),
        Err(error) => return Err(error.into()),
    };
    let output = CheckOutput { index: file.header.index.to_string(), verdicts };
    print_result(&output, CheckOutput::text, options)?;
    note_index(&output.index, options);
    let names: Vec<_> = output.verdicts.broken.iter().map(|broken| broken.name.as_str()).collect();
    if names.is_empty() {
        return Ok(Exit::OK);
    }
    let text = format!("the data breaks {}", names.join(", "));
    Err(CliError::new(ErrorKind::Unhealthy, Slug::InvariantBroken, text)
        .hint("`quorate replay bisect` finds the call that has caused this"))
}

impl CheckOutput {
    fn text(&self) -> String {
        let Verdicts { holding, broken } = &self.verdicts;
        let holding = holding.iter().map(|name| format!("holds  {name}"));
        let broken = broken
            .iter()
            .map(|broken| format!("FAILS  {}: {}", broken.name, one_line(&broken.message)));
        holding.chain(broken).collect::<Vec<_>>().join("\n")
    }
}
