//! `quorate pair show`: prints the first waiting messages of a *pair*, which is the queue of numbered messages from one
//! partition to another.

use clap::Args;
use quorate_backup::time;
use quorate_operator::escape::one_line;
use quorate_operator::pairs::{BATCH_MESSAGES_MAX, Fate, Message};
use serde::Serialize;
use serde_json::value::RawValue;

use super::ReceiverArgs;
use crate::error::{Exit, Result};
use crate::options::{Format, GlobalArgs};
use crate::terminal::output::{print, print_json};

pub(super) const HELP: &str = "\
Prints a line for each message, oldest first. In a secure cluster, this needs the identity of the
relay.

Examples:
  quorate --service orders pair show billing/1
  quorate --service bank --partition 1 pair show self/2 --limit 100";

#[derive(Debug, Args)]
pub(crate) struct PairShowArgs {
    #[command(flatten)]
    to: ReceiverArgs,
    /// Show at most this many messages
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(BATCH_MESSAGES_MAX)))]
    limit: u32,
}

/// A line of `quorate pair show` or `quorate pair lost`.
#[derive(Debug, Serialize)]
pub(super) struct MessageOutput<'a> {
    number: String,
    sent: String,
    /// The name of the receiver's function that handles the message.
    name: &'a str,
    body: &'a RawValue,
    /// The result of the delivery. Absent for a message that still waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    fate: Option<Fate>,
}

pub(super) async fn run(args: &PairShowArgs, options: &GlobalArgs) -> Result {
    let sender = options.cluster().await?;
    let pair = sender.pair(&args.to.receiver).await?;
    let batch = sender.waiting_messages(&pair, args.limit).await?;
    // `done` is the last message that has left the pair.
    let first_number = batch.pair.done.number + 1;
    for (number, message) in (first_number..).zip(&batch.messages) {
        MessageOutput::new(number, message, None).print(options)?;
    }
    if options.output == Format::Text {
        eprintln!("{} of {} waiting messages", batch.messages.len(), batch.pair.waiting);
    }
    Ok(Exit::OK)
}

impl<'a> MessageOutput<'a> {
    pub(super) fn new(number: u64, message: &'a Message, fate: Option<Fate>) -> Self {
        Self {
            number: number.to_string(),
            sent: time::show(message.time),
            name: &message.name,
            body: &message.body,
            fate,
        }
    }

    pub(super) fn print(&self, options: &GlobalArgs) -> Result<()> {
        if options.output == Format::Json {
            return print_json(self);
        }
        let Self { number, sent, name, body, fate } = self;
        let state = match fate {
            None => "waiting",
            Some(Fate::Accepted) => "accepted",
            Some(Fate::Refused) => "refused",
            Some(Fate::GivenUp) => "given-up",
        };
        print(&one_line(&format!("{number}  {sent}  {state:8}  {name}  {}", body.get())))
    }
}
