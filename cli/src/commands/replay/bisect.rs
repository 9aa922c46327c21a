//! `quorate replay bisect`: finds the operation that has first broken an invariant, and saves its call as a test.

use clap::Args;
use quorate_backup::bisect::{Breach, Effort, Findings, bisect};
use quorate_backup::{Cause, Step};
use quorate_operator::Progress as _;
use quorate_operator::escape::one_line;
use quorate_sim::replay::{Deployment, Replay, SaveOptions};
use serde::Serialize;

use super::past::with_past;
use super::save::{logged_entry, not_saved};
use super::test_file::{FileArgs, SavedCall};
use crate::commands::backup::location::ArchiveArgs;
use crate::commands::backup::search::{OriginOutput, describe_searched};
use crate::commands::data::check::InvariantArgs;
use crate::error::{CliError, ErrorKind, Exit, Result, Slug};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Replays the log, and runs the invariants after each operation. It reads the same sources as
`quorate replay save`. On large data it skips states, and says how many. Exits with code 5 if an
invariant has failed, with code 1 if some states were not checked, and otherwise with code 0.

Examples:
  quorate replay bisect
  quorate replay bisect --from archive --module target/bank.wasm --invariant total-is-the-sum";

#[derive(Debug, Args)]
pub(crate) struct ReplayBisectArgs {
    #[command(flatten)]
    invariants: InvariantArgs,
    /// Search only the entries after this one
    #[arg(long, value_name = "ENTRY")]
    after: Option<u64>,
    /// Skip no state, however long that takes
    #[arg(long)]
    every_state: bool,
    #[command(flatten)]
    file: FileArgs,
    #[command(flatten)]
    archive: ArchiveArgs,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct BisectOutput<'a> {
    /// The invariant that has begun to fail.
    invariant: Option<&'a str>,
    message: Option<&'a str>,
    /// The operation after which it fails.
    cause: Option<OriginOutput>,
    /// The states that were searched, up to that operation.
    states: u64,
    /// The number of these in which the invariant did not run.
    unchecked_states: u64,
    saved: Option<SavedCall<'a>>,
}

pub(crate) async fn run(args: &ReplayBisectArgs, options: &GlobalArgs) -> Result {
    let chosen = args.invariants.read(options)?;
    let check = chosen.check()?;
    let named_file = args.file.open_if_named(options)?;
    let effort = if args.every_state { Effort::EveryState } else { Effort::Limited };
    let searched = with_past(&args.archive, options, async |past| {
        let findings = bisect(past, &check, args.after.unwrap_or(0), effort).await?;
        let Some(breach) = findings.breach.as_ref().filter(|breach| breach.held_before) else {
            return Ok((findings, Ok(None)));
        };
        let settings = SaveOptions {
            whole_state: args.file.whole_state,
            module: None,
            invariants: std::slice::from_ref(&breach.invariant.name),
        };
        let code = chosen.code.as_deref();
        let deployment = code.map(|code| Deployment { code, argument: &chosen.argument });
        let save = |step: &Step<'_>| {
            breaking_call(step, breach.origin.position, deployment.as_slice(), &settings)
        };
        let replay = past.observe_entry(&chosen.host, breach.origin.index, save).await;
        Ok((findings, replay.map(Option::flatten)))
    });
    let (findings, replay) = searched.await?;
    chosen.host.progress.end();

    // The search may have taken hours, so its result is printed even if the call cannot be saved.
    let saved = match (&replay, named_file) {
        (Ok(Some(replay)), Some(file)) => file.write(replay).map(Some),
        (Ok(Some(replay)), None) => {
            let file = args.file.open_or_number(replay.call().entry, options);
            file.and_then(|file| file.write(replay)).map(Some)
        }
        (Ok(None), _) => Ok(None),
        (Err(error), _) => Err(error.clone()),
    };
    let unsaved = saved.as_ref().err().cloned();
    let output = BisectOutput::new(&findings, saved.ok().flatten());
    let has_no_call = matches!(replay, Ok(None));
    print_result(&output, |output| output.text(&findings, has_no_call), options)?;
    match (verdict(&findings), unsaved) {
        (Err(error), Some(unsaved)) => {
            let hint = "`quorate replay save` saves that call without the invariant";
            Err(error.and(unsaved.hint(hint)))
        }
        (verdict, _) => verdict,
    }
}

/// Saves the first call of an operation after which the invariant in `settings` fails. There is none if the operation
/// has broken it in another way, for example by a migration or by advancing the time.
fn breaking_call(
    step: &Step<'_>,
    operation: u32,
    deployments: &[Deployment<'_>],
    settings: &SaveOptions,
) -> Result<Option<Replay>> {
    let entry = logged_entry(step)?;
    for (number, logged) in entry.calls().iter().enumerate() {
        if logged.call.operation == operation {
            let replay = entry.save_after(number, deployments, settings).map_err(not_saved)?;
            if !replay.recorded().broken_invariants.is_empty() {
                return Ok(Some(replay));
            }
        }
    }
    Ok(None)
}

/// Says why a breach has no call to save, and how to reproduce it instead.
fn without_call(Breach { origin, held_before, previous_entry, .. }: &Breach) -> String {
    let index = origin.index;
    if !held_before {
        "no file was written, because the cause may be older than this entry".to_owned()
    } else if origin.cause == Cause::Deployment {
        format!(
            "no file was written, because the cause is a deployment, not a call. To test a fixed migration:\n  \
             quorate backup extract --entry {previous_entry} before.snapshot\n  \
             quorate data check --snapshot before.snapshot --module FILE"
        )
    } else {
        format!(
            "no file was written, because the cause is not a call, but for example the passage of time. To get the \
             data:\n  quorate backup extract --entry {index} broken.snapshot"
        )
    }
}

/// Succeeds only if each invariant has held in each state.
fn verdict(findings: &Findings) -> Result {
    let broken = |text| CliError::new(ErrorKind::Unhealthy, Slug::InvariantBroken, text);
    if let Some(Breach { origin, invariant, held_before, .. }) = &findings.breach {
        let name = &invariant.name;
        let index = origin.index;
        return Err(if *held_before {
            broken(format!("entry {index}:{} has broken {name}", origin.position)).hint(format!(
                "it may hold again later: `quorate data check` tells, and --after {index} finds the next failure"
            ))
        } else {
            broken(format!("{name} fails at entry {index}, and could not run before it"))
                .hint("to search older states, name a module that has the invariant with --module")
        });
    }
    if let Some((index, invariant)) = findings.older_failures.first() {
        let text = format!("{} was broken at or before entry {index}", invariant.name);
        return Err(broken(text).hint("the cause is older than the entries that were searched"));
    }
    let has_gap = findings.searched.len() > 1;
    if has_gap || findings.states == 0 || findings.unchecked_states() > 0 {
        let text = "no invariant was seen to fail, but not all states were checked";
        return Err(CliError::refused(Slug::InvariantsUnchecked, text)
            .hint("`quorate explain invariants-unchecked` says how to check them"));
    }
    Ok(Exit::OK)
}

impl<'a> BisectOutput<'a> {
    fn new(findings: &'a Findings, saved: Option<SavedCall<'a>>) -> Self {
        let breach = findings.breach.as_ref();
        Self {
            invariant: breach.map(|breach| breach.invariant.name.as_str()),
            message: breach.map(|breach| breach.invariant.message.as_str()),
            cause: breach.map(|breach| breach.origin.clone().into()),
            states: findings.states,
            unchecked_states: findings.unchecked_states(),
            saved,
        }
    }

    fn text(&self, findings: &Findings, has_no_call: bool) -> String {
        let mut lines = coverage(findings);
        for (index, invariant) in &findings.older_failures {
            let message = one_line(&invariant.message);
            lines.push(format!("{} fails already at entry {index}: {message}", invariant.name));
        }
        if let Some(Breach { origin, invariant, .. }) = &findings.breach {
            let position = format!("{}:{}", origin.index, origin.position);
            let message = one_line(&invariant.message);
            lines.push(format!("{} fails after entry {position}: {message}\n", invariant.name));
        }
        if let Some(saved) = &self.saved {
            lines.push(saved.text());
        } else if let Some(cause) = &self.cause {
            let breach = findings.breach.as_ref().filter(|_| has_no_call);
            let unsaved = breach.map_or_else(|| "no file was written".to_owned(), without_call);
            lines.push(format!("{}\n{}\n\n{unsaved}", OriginOutput::HEADER, cause.row()));
        }
        lines.join("\n")
    }
}

/// Says in which states the invariants have run, and why they have not in the others.
fn coverage(findings: &Findings) -> Vec<String> {
    let Findings { searched, states, checks, skipped, obstacles, .. } = findings;
    let entries = if searched.iter().all(|range| range.is_empty()) {
        "no entry".to_owned()
    } else {
        describe_searched(searched)
    };
    let mut lines = vec![format!("searched {entries}")];
    for (name, checked) in checks {
        lines.push(format!("  {name} ran in {checked} of {states} states"));
    }
    if *skipped > 0 {
        lines.push(format!(
            "  {skipped} states were skipped, which may hide a failure that has healed; --every-state checks them"
        ));
    }
    lines.extend(obstacles.iter().map(|obstacle| format!("  in some states, {obstacle}")));
    if searched.len() > 1 {
        lines.push("  the archive lacks the entries between these ranges".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use quorate_backup::Origin;
    use quorate_backup::invariants::BrokenInvariant;

    use super::*;

    #[test]
    fn breach_without_a_call_says_why_and_how_to_go_on() {
        for (cause, held_before, expected) in [
            (Cause::Deployment, true, "extract --entry 37 before.snapshot"),
            (Cause::Other, true, "extract --entry 41 broken.snapshot"),
            (Cause::Deployment, false, "may be older"),
        ] {
            let origin = Origin {
                time_us: 0,
                index: 41,
                position: 0,
                caller: None,
                user: None,
                cause,
                command: String::new(),
            };
            let invariant = BrokenInvariant { name: "total".to_owned(), message: String::new() };
            let breach = Some(Breach { origin, invariant, held_before, previous_entry: 37 });
            let findings = Findings { breach, ..Findings::default() };
            let text = BisectOutput::new(&findings, None).text(&findings, true);
            assert!(text.contains(expected), "{text}");
        }
    }
}
