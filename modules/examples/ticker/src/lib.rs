//! A module with a feed. It numbers its events, so that tests and benchmarks can see a gap or a repeat.

use quorate_guest::prelude::*;
use quorate_guest::{Feed, FeedPage, Sender};

/// A published text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tick {
    /// Counts all ticks, from 1.
    pub number: u64,
    pub text: String,
}

const TICKS: Feed<Tick> = Feed::new("ticks").keep_last(10_000_000);
const NUMBERS: Sequence = Sequence::new("numbers");

#[derive(Debug)]
pub struct Ticker;

#[module(name = "ticker", collections(TICKS, NUMBERS))]
impl Ticker {
    /// Publishes a text `count` times, and returns the number of the last tick.
    #[command]
    fn publish(cx: &mut Context<Self>, to: Vec<String>, text: String, count: u32) -> Result<u64> {
        let mut tick = Tick { number: 0, text };
        for _ in 0..count {
            tick.number = NUMBERS.next(cx)?;
            TICKS.append_for(cx, &to, &tick)?;
        }
        Ok(tick.number)
    }

    /// All ticks.
    #[query]
    fn ticks(cx: &ReadContext, after: Option<String>) -> Result<FeedPage<Tick>> {
        TICKS.read(cx, after.as_deref())
    }

    /// The ticks that were published to one reader.
    #[query(users)]
    fn inbox(
        cx: &ReadContext,
        sender: Sender,
        reader: String,
        after: Option<String>,
    ) -> Result<FeedPage<Tick>> {
        sender.allow(|user| user.id() == reader)?;
        TICKS.read_for(cx, reader, after.as_deref())
    }
}
