//! `quorate pair list`: shows the pairs of the chosen senders, with the reason for each one that has stopped.
//!
//! A *pair* is the queue of numbered messages from one partition, the *sender*, to another.

use quorate_backup::time;
use quorate_operator::Cluster;
use quorate_operator::escape::one_line;
use quorate_operator::pairs::{Pair, PairList, receiver_of, show_receiver};
use serde::Serialize;

use super::{chosen_senders, show_sender};
use crate::error::{Exit, Result};
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(super) const HELP: &str = "\
A pair is the sequence of messages from one partition to another. Without --service, the command
asks all clusters in the services file. It fails only if a cluster does not answer: for a
verdict, run `quorate service list`.

Examples:
  quorate pair list
  quorate pair list --service orders -o json";

#[derive(Debug, Serialize)]
pub(super) struct PairsOutput {
    pub(super) pairs: Vec<PairOutput>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PairOutput {
    from: String,
    to: String,
    /// The number of the last message that has left the pair.
    done: String,
    waiting: u64,
    /// The time at which the oldest waiting message was sent.
    waiting_since: Option<String>,
    /// The reason why the pair has stopped.
    stopped: Option<String>,
    /// True if sender and receiver disagree on what was delivered. The pair then goes on only after `quorate pair
    /// resume`.
    sides_disagree: bool,
}

pub(super) async fn run(options: &GlobalArgs) -> Result {
    let list = PairList::ask(chosen_senders(options).await?).await;
    let pairs = list.pairs.iter().map(|listed| PairOutput::new(&listed.sender, &listed.pair));
    print_result(&PairsOutput { pairs: pairs.collect() }, format_pairs, options)?;
    // If a sender did not answer, fail only now, after the pairs of the others were printed.
    list.verdict()?;
    Ok(Exit::OK)
}

fn format_pairs(output: &PairsOutput) -> String {
    let header = ["FROM", "TO", "STATE", "DONE", "WAITING", "SINCE"];
    let mut text = format_table(&header, output.pairs.iter().map(PairOutput::row));
    for PairOutput { from, to, stopped, .. } in &output.pairs {
        if let Some(reason) = stopped {
            text += &format!("\n{from} to {to} has stopped: {}", one_line(reason));
        }
    }
    text
}

impl PairOutput {
    pub(super) fn new(sender: &Cluster, pair: &Pair) -> Self {
        Self {
            from: show_sender(sender),
            to: show_receiver(&receiver_of(pair)),
            done: pair.done.number.to_string(),
            waiting: pair.waiting,
            waiting_since: if pair.waiting > 0 { Some(time::show(pair.since)) } else { None },
            stopped: pair.stopped.clone(),
            // `found` is the receiver's position, which the sender records only while it disagrees with its own.
            sides_disagree: pair.found.is_some(),
        }
    }

    /// Names the pair in a sentence, such as `orders/1 to billing/1`.
    pub(super) fn name(&self) -> String {
        format!("{} to {}", self.from, self.to)
    }

    fn row(&self) -> Vec<String> {
        let state = if self.stopped.is_some() { "stopped" } else { "open" };
        vec![
            self.from.clone(),
            self.to.clone(),
            state.to_owned(),
            self.done.clone(),
            self.waiting.to_string(),
            self.waiting_since.as_deref().unwrap_or("-").to_owned(),
        ]
    }
}
