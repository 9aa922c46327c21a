//! `quorate pair resume`: lets pairs go on whose two sides disagree, because one was restored or replaced.
//!
//! A *pair* is the queue of messages from one partition to another. Its *sides*, the sender and the receiver, both
//! record which messages were delivered. The messages that only one side knows as delivered are *lost*.

use clap::Args;
use quorate_operator::pairs::{ListedPair, Loss, PairList, Peer, Side};

use super::list::{PairOutput, PairsOutput};
use super::{chosen_senders, parse_receiver};
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(super) const HELP: &str = "\
The waiting messages are then delivered as new ones. First save the output of `quorate pair lost`,
which works only while the pair is stopped. In a secure cluster, this needs the identity of the
relay. If --all fails, run it again: it resumes the pairs that are left.

Examples:
  quorate --service orders pair resume billing/1
  quorate pair resume --all";

#[derive(Debug, Args)]
pub(crate) struct PairResumeArgs {
    /// The receiver as `quorate pair list` shows it, such as billing/1 or self/2
    #[arg(value_parser = parse_receiver, required_unless_present = "all")]
    receiver: Option<Peer>,
    /// All pairs whose sides disagree; with --service, those that this service sends
    #[arg(long, conflicts_with = "receiver")]
    all: bool,
}

pub(super) async fn run(args: &PairResumeArgs, options: &GlobalArgs) -> Result {
    let stopped = match &args.receiver {
        Some(receiver) => {
            let sender = options.partition().await?;
            let pair = sender.pair(receiver).await?;
            vec![ListedPair { sender, pair }]
        }
        None => all_disagreeing_pairs(options).await?,
    };
    for listed in &stopped {
        eprintln!("{}", describe_consequences(listed)?);
    }
    if !stopped.is_empty() {
        let count = stopped.len();
        let action =
            format!("this resumes {count} pairs, whose lost messages can then no longer be listed");
        confirm(&action, options)?;
    }

    let mut pairs = Vec::new();
    for ListedPair { sender, pair } in &stopped {
        let name = PairOutput::new(sender, pair).name();
        let resumed = sender.resume(pair).await.map_err(|error| error.about(&name))?;
        pairs.push(PairOutput::new(sender, &resumed));
    }
    print_result(&PairsOutput { pairs }, format_result, options)
}

async fn all_disagreeing_pairs(options: &GlobalArgs) -> Result<Vec<ListedPair>> {
    let list = PairList::ask(chosen_senders(options).await?).await;
    // Fails if a sender did not answer.
    list.verdict()?;
    // `found` says how far the receiver has got in the queue. The sender stores it only while the two sides disagree.
    let sides_disagree = |listed: &ListedPair| listed.pair.found.is_some();
    Ok(list.pairs.into_iter().filter(sides_disagree).collect())
}

/// Says what the operator accepts by resuming a pair. Fails if its sides do not disagree.
fn describe_consequences(ListedPair { sender, pair }: &ListedPair) -> Result<String> {
    let name = PairOutput::new(sender, pair).name();
    // There is no loss if both sides count the same number of messages. They then disagree about the messages
    // themselves, or about which of them the receiver has refused.
    let Some(loss) = Loss::of(pair)? else {
        return Ok(format!("{name}: the sides differ in their messages, or in their refusals"));
    };
    let mut text = format!("{name}: {loss}");
    // An operator may have skipped the first `skip` waiting messages, and returned the first `give_back` to the sender.
    // These will not be delivered. Both ranges begin at the head of the queue, so the longer one includes the other.
    let given_up = pair.skip.max(pair.give_back);
    let to_deliver = pair.waiting.saturating_sub(given_up);
    // If only the receiver knows the lost messages, the sender was restored or replaced. It may then still have
    // messages waiting that the receiver has already taken.
    if loss.known_to == Side::Receiver && to_deliver > 0 {
        text += &format!(
            "\n  {to_deliver} messages wait. Those that `quorate pair lost` also shows would take effect twice: skip them"
        );
    }
    Ok(text)
}

fn format_result(output: &PairsOutput) -> String {
    if output.pairs.is_empty() {
        return "no relay has found a pair whose sides disagree".to_owned();
    }
    let lines: Vec<String> =
        output.pairs.iter().map(|pair| format!("resumed {}", pair.name())).collect();
    lines.join("\n")
}
