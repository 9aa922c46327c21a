//! `quorate pair return` and `quorate pair skip`: take the first waiting messages out of a pair, without delivering
//! them. `return` hands them back to the sender's module as refused, and `skip` drops them.
//!
//! A *pair* is the queue of numbered messages from one partition to another. The *relay* is the process that delivers
//! them. A [`Verdict`] says which of the two commands runs.

use clap::Args;
use quorate_operator::pairs::{GiveUpOrder, Verdict};

use super::ReceiverArgs;
use super::list::PairOutput;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(super) const RETURN_HELP: &str = "\
The sender's function for refusals gets each message, with the error 0xffff0010. A message that the
receiver has already taken keeps its effect. In a secure cluster, this needs the identity of the
relay.

Examples:
  quorate --service orders pair return billing/1 --up-to 8";

pub(super) const SKIP_HELP: &str = "\
No function of the module learns of these messages. A message that the receiver has already taken
keeps its effect. In a secure cluster, this needs the identity of the relay.

Examples:
  quorate --service orders pair skip billing/1 --up-to 8";

#[derive(Debug, Args)]
pub(crate) struct GiveUpArgs {
    #[command(flatten)]
    to: ReceiverArgs,
    /// The last message to return or skip, as `quorate pair show` numbers it
    #[arg(long, value_name = "NUMBER")]
    up_to: u64,
    /// The receiver is gone for good; act at once, also if the pair has not stopped
    #[arg(long)]
    without_receiver: bool,
}

pub(super) async fn run(args: &GiveUpArgs, verdict: Verdict, options: &GlobalArgs) -> Result {
    let up_to = args.up_to;
    let order = GiveUpOrder { verdict, up_to, without_receiver: args.without_receiver };
    let sender = options.partition().await?;
    let pair = sender.pair(&args.to.receiver).await?;
    let before = PairOutput::new(&sender, &pair);

    let count = order.count_in(&pair)?;
    if count == 0 {
        let text = format!("the messages up to {up_to} had already left the pair");
        return print_result(&before, |_| text, options);
    }
    let action = match verdict {
        Verdict::Skip => "drops",
        Verdict::Return => "returns",
    };
    confirm(&format!("this {action} {count} messages from {}", before.name()), options)?;

    let pair = sender.give_up(pair, order).await?;
    // `done` is the last message that has left the pair. `found` is set while sender and receiver disagree on what was
    // delivered, for example after a restore.
    let have_left = pair.done.number >= up_to;
    let sides_disagree = pair.found.is_some();
    let text = if have_left {
        format!("the messages up to {up_to} have left the pair")
    } else if sides_disagree {
        format!("the messages up to {up_to} will leave the pair after `quorate pair resume`")
    } else {
        format!("the messages up to {up_to} will leave the pair with the relay's next attempt")
    };
    print_result(&PairOutput::new(&sender, &pair), |_| text, options)
}
