//! The second version of the ticker. It renames a field of its stored events, and its consumers notice nothing.

use quorate_guest::prelude::*;
use quorate_guest::{Feed, FeedPage, Sender, Upgrade};

/// A published text.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Tick {
    /// Counts all ticks, from 1.
    pub number: u64,
    pub text: String,
}

#[derive(Serialize, Deserialize)]
struct StoredTick {
    number: u64,
    body: String,
}

fn from_stored(StoredTick { number, body }: StoredTick) -> Tick {
    Tick { number, text: body }
}

const RENAME: Upgrade<Tick, StoredTick> =
    Upgrade::new(2, |Tick { number, text }| StoredTick { number, body: text }).back(from_stored);
const TICKS: Feed<StoredTick> = Feed::new("ticks").keep_last(10_000_000).upgrades(&[&RENAME]);
const NUMBERS: Sequence = Sequence::new("numbers");

#[derive(Debug)]
pub struct Ticker;

#[module(name = "ticker", state_version = 2, collections(TICKS, NUMBERS))]
impl Ticker {
    /// Publishes a text `count` times, and returns the number of the last tick.
    #[command]
    fn publish(cx: &mut Context<Self>, to: Vec<String>, text: String, count: u32) -> Result<u64> {
        let mut tick = StoredTick { number: 0, body: text };
        for _ in 0..count {
            tick.number = NUMBERS.next(cx)?;
            TICKS.append_for(cx, &to, &tick)?;
        }
        Ok(tick.number)
    }

    /// All ticks.
    #[query]
    fn ticks(cx: &ReadContext, after: Option<String>) -> Result<FeedPage<Tick>> {
        Ok(TICKS.read(cx, after.as_deref())?.map(from_stored))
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
        Ok(TICKS.read_for(cx, reader, after.as_deref())?.map(from_stored))
    }
}
