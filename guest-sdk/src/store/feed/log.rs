//! The stored form of a feed, without the type of its events. The library for TypeScript stores the same bytes.
//!
//! The *position* of an event is its number, from 1, and the time at which it was appended. After a restore, a reinstall
//! or a split, other events get the same numbers, but at other times. So a position exists in only one *history*.
//!
//! The *origin* is the position before the first event. It has the number 0, and the number of the partition as its
//! time.
//!
//! Consumers get a position as `NUMBER-TIME`, or as `NUMBER-TIME-PARTITIONS` if the service has several partitions. So a
//! split stops every consumer, which would otherwise miss the events that now go to the new partition.
//!
//! In these keys, `0` is a zero byte, `RECORDS` is `quorate.feeds 0 FEED 0`, and a position is two big-endian `u64`:
//!
//! ```text
//!         key                       value
//! event   FEED 0 POSITION           a row of a table
//! head    RECORDS                   the positions of the last trimmed event and of the last appended one
//! entry   RECORDS k KEY POSITION    empty; an event has an entry for each of its keys
//! keys    RECORDS n NUMBER          the encoded keys of an event, if it has any
//! timer   0 trim 0 FEED             empty
//! ```
//!
//! The last trimmed event of each key keeps its entry, the *mark*. The mark shows whether a consumer of that key has
//! missed an event, however far the rest of the feed has moved on.
//!
//! A read after a stored position does not touch the head. So a waiting consumer of one key is not woken by the events
//! of other keys.

use std::fmt::NumBuffer;

use quorate_layout::feeds::NOW;
use quorate_layout::key::{decode_bytes, encode_bytes};
use quorate_layout::names;

use crate::codec::Malformed;
use crate::context::ReadContext;
use crate::error::{Error, Result};
use crate::host::{KeyRange, Order, Parts};
use crate::place;
use crate::store::cursor::{Bounds, after, past};
use crate::store::{Name, Store, check_key};

pub(in crate::store) const RECORDS: Name = Name(names::FEEDS);

const ENTRY: u8 = b'k';
const KEYS: u8 = b'n';

/// Returns the prefix of all records of a feed, which is also the key of its head.
pub(in crate::store) fn records_of(feed: Name) -> Vec<u8> {
    let mut prefix = RECORDS.prefix();
    prefix.extend_from_slice(feed.0.as_bytes());
    prefix.push(0);
    prefix
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) number: u64,
    /// In microseconds since 1970.
    pub(super) time: u64,
}

impl Position {
    fn encode(self) -> [u8; 16] {
        (u128::from(self.number) << 64 | u128::from(self.time)).to_be_bytes()
    }

    fn decode(bytes: [u8; 16]) -> Self {
        let both = u128::from_be_bytes(bytes);
        Self { number: (both >> 64) as u64, time: both as u64 }
    }

    /// Returns the form for consumers. `format!` would cost more fuel than decoding a small event.
    pub(super) fn to_text(self, partitions: u32) -> String {
        let mut text = String::with_capacity(32);
        text.push_str(self.number.format_into(&mut NumBuffer::new()));
        text.push('-');
        text.push_str(self.time.format_into(&mut NumBuffer::new()));
        if partitions > 1 {
            text.push('-');
            text.push_str(partitions.format_into(&mut NumBuffer::new()));
        }
        text
    }

    fn under(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &self.encode()].concat()
    }
}

/// The stored events are those after `trimmed`, up to `last`. Both begin at the origin.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub(super) trimmed: Position,
    pub(super) last: Position,
}

impl Head {
    pub(super) fn count(self) -> u64 {
        self.last.number - self.trimmed.number
    }
}

/// The argument `after` of a read.
enum Start {
    Oldest,
    Now,
    After(Position),
}

/// A position as a consumer names it.
struct NamedPosition {
    position: Position,
    partitions: u32,
}

impl NamedPosition {
    fn parse(text: &str) -> Option<Self> {
        let (number, rest) = text.split_once('-')?;
        let (time, partitions) = rest.split_once('-').unwrap_or((rest, "1"));
        let position = Position { number: number.parse().ok()?, time: time.parse().ok()? };
        Some(Self { position, partitions: partitions.parse().ok()? })
    }
}

#[derive(Clone, Copy)]
pub(super) struct FeedLog<'a> {
    pub(super) name: Name,
    pub(super) cx: &'a ReadContext<'a>,
}

impl FeedLog<'_> {
    fn store(&self) -> Store<'_> {
        self.cx.store()
    }

    fn origin(self) -> Result<Position> {
        let partition = place::stored(self.cx)?.map_or(1, |place| place.partition);
        Ok(Position { number: 0, time: partition.into() })
    }

    pub(super) fn partitions(self) -> Result<u32> {
        Ok(place::stored(self.cx)?.map_or(1, |place| place.count))
    }

    /// An empty string is refused. It may come from a damaged file, and would silently repeat all events.
    fn parse_start(self, after: Option<&str>) -> Result<Start> {
        let text = match after {
            None => return Ok(Start::Oldest),
            Some(NOW) => return Ok(Start::Now),
            Some(text) => text,
        };
        let Some(named) = NamedPosition::parse(text) else {
            let expected = Malformed::new("expected the position of an event, or `now`");
            return Err(Error::malformed_payload("position", &expected));
        };
        let partitions = self.partitions()?;
        if named.partitions != partitions {
            return Err(self.split_since(&named.position.to_text(partitions)));
        }
        Ok(Start::After(named.position))
    }

    pub(super) fn head(self) -> Result<Head> {
        let Some(stored) = self.store().get(&records_of(self.name))? else {
            let origin = self.origin()?;
            return Ok(Head { trimmed: origin, last: origin });
        };
        let (&[trimmed, last], []) = stored.as_chunks::<16>() else {
            return Err(Error::malformed_state(self.name.0, &Malformed::new("a damaged head")));
        };
        Ok(Head { trimmed: Position::decode(trimmed), last: Position::decode(last) })
    }

    pub(super) fn write_head(self, head: Head) {
        let stored = [head.trimmed.encode(), head.last.encode()];
        self.store().host().put(&records_of(self.name), stored.as_flattened());
    }

    pub(super) fn event_key(self, position: Position) -> Vec<u8> {
        position.under(&self.name.prefix())
    }

    /// Returns the prefix of all entries of a key.
    pub(super) fn entries_of(self, key: &[u8]) -> Vec<u8> {
        let mut prefix = records_of(self.name);
        prefix.push(ENTRY);
        encode_bytes(key, &mut prefix);
        prefix
    }

    fn keys_record(self, number: u64) -> Vec<u8> {
        let mut key = records_of(self.name);
        key.push(KEYS);
        key.extend_from_slice(&number.to_be_bytes());
        key
    }

    /// Returns the position in the stored key of an event or an entry.
    pub(super) fn position_in(self, stored: &[u8]) -> Result<Position> {
        stored.last_chunk().copied().map(Position::decode).ok_or_else(|| self.name.foreign_key())
    }

    fn first_in(self, Bounds { start, end }: &Bounds, order: Order) -> Result<Option<Position>> {
        check_key(start)?;
        check_key(end)?;
        // A scan returns its first entry even if that exceeds `max_bytes`.
        let max_bytes = 128;
        let found =
            self.store().host().scan(KeyRange { start, end }, order, Parts::Keys, 1, max_bytes);
        found.first().map(|(stored, _)| self.position_in(stored)).transpose()
    }

    /// Tests for an event without reading it, because it may be large.
    fn has_event(self, position: Position) -> Result<bool> {
        let start = self.event_key(position);
        let bounds = Bounds { end: after(start.clone()), start };
        Ok(self.first_in(&bounds, Order::Ascending)?.is_some())
    }

    pub(super) fn oldest(self, head: Head) -> Result<Option<Position>> {
        self.first_in(&following(head.trimmed, self.name.prefix()), Order::Ascending)
    }

    /// Returns the position after which a read of the whole feed begins.
    pub(super) fn start(self, after: Option<&str>) -> Result<Position> {
        let position = match self.parse_start(after)? {
            Start::Oldest => return Ok(self.head()?.trimmed),
            Start::Now => return Ok(self.head()?.last),
            Start::After(position) if self.has_event(position)? => return Ok(position),
            Start::After(position) => position,
        };
        let trimmed = self.head()?.trimmed;
        if position == trimmed {
            Ok(position)
        } else if position.number < trimmed.number {
            Err(self.trimmed())
        } else {
            Err(self.other_history())
        }
    }

    /// Returns the position after which a read of the entries with this prefix begins.
    pub(super) fn start_of_key(self, prefix: &[u8], after: Option<&str>) -> Result<Position> {
        let all = Bounds { start: prefix.to_vec(), end: past(prefix.to_vec()) };
        let position = match self.parse_start(after)? {
            Start::Oldest => self.mark_in(&all)?,
            Start::Now => self.first_in(&all, Order::Descending)?,
            Start::After(position) => {
                let is_stored = self.store().get(&position.under(prefix))?.is_some();
                if !is_stored && position != self.origin()? {
                    let later_mark = self.mark_in(&following(position, prefix.to_vec()))?;
                    return Err(match later_mark {
                        Some(_) => self.trimmed(),
                        None => self.other_history(),
                    });
                }
                Some(position)
            }
        };
        position.map_or_else(|| self.origin(), Ok)
    }

    /// Returns the first entry in `bounds`, if it is a mark.
    fn mark_in(self, bounds: &Bounds) -> Result<Option<Position>> {
        match self.first_in(bounds, Order::Ascending)? {
            Some(first) if !self.has_event(first)? => Ok(Some(first)),
            _ => Ok(None),
        }
    }

    /// Stores an event, or nothing if a key is too long.
    pub(super) fn write_event(
        self,
        position: Position,
        keys: &[String],
        event: &[u8],
    ) -> Result<()> {
        let entry_of = |key: &String| position.under(&self.entries_of(key.as_bytes()));
        let entries: Vec<_> = keys.iter().map(entry_of).collect();
        entries.iter().try_for_each(|entry| check_key(entry))?;
        let host = self.store().host();
        host.put(&self.event_key(position), event);
        for entry in &entries {
            host.put(entry, b"");
        }
        if !keys.is_empty() {
            let mut encoded = Vec::new();
            keys.iter().for_each(|key| encode_bytes(key.as_bytes(), &mut encoded));
            host.put(&self.keys_record(position.number), &encoded);
        }
        Ok(())
    }

    /// Deletes the oldest event, whose entries replace the marks of its keys. Returns the number of these keys.
    pub(super) fn trim_event(self, position: Position) -> Result<usize> {
        let host = self.store().host();
        host.delete(&self.event_key(position));
        let record = self.keys_record(position.number);
        let Some(encoded) = host.get(&record) else { return Ok(0) };
        host.delete(&record);
        let mut rest = encoded.as_slice();
        let mut count = 0;
        while let Some(key) = decode_bytes(&mut rest) {
            let prefix = self.entries_of(&key);
            // Search backwards. From the front, the scan would pass the tombstones of all recently deleted marks.
            let earlier = Bounds { end: position.under(&prefix), start: prefix };
            if let Some(mark) = self.first_in(&earlier, Order::Descending)? {
                host.delete(&mark.under(&earlier.start));
            }
            count += 1;
        }
        Ok(count)
    }

    #[cold]
    pub(super) fn trimmed(self) -> Error {
        let text = format!("the feed {} has trimmed events after this position", self.name.0);
        Error::reserved(Error::FEED_TRIMMED, text)
    }

    #[cold]
    fn other_history(self) -> Error {
        let text = format!(
            "the feed {} has never had this position: it belongs to another history, such as the one before a restore \
             or a reinstall, or to another feed, key or partition",
            self.name.0
        );
        Error::reserved(Error::FEED_OTHER_HISTORY, text)
    }

    #[cold]
    fn split_since(self, new_position: &str) -> Error {
        let text = format!(
            "the number of partitions has changed since this position of the feed {}: after a split, continue in the old \
             partition after {new_position}, and follow the new partition from its start",
            self.name.0
        );
        Error::reserved(Error::FEED_OTHER_HISTORY, text)
    }
}

/// Returns the range of the events or entries with this prefix that follow `position`.
pub(super) fn following(position: Position, prefix: Vec<u8>) -> Bounds {
    Bounds { start: after(position.under(&prefix)), end: past(prefix) }
}
