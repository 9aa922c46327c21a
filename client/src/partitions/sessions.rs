//! The sessions of a *growing* client, which follows the splits of its service.
//!
//! The client has one session for each *place*, such as partition 2 of 4. When that partition is split, its session is
//! replaced with two, for 2 of 8 and 6 of 8. A session that has expired is replaced with one for the same place.
//!
//! [`PartitionedClient`](super::PartitionedClient) lends its clients out as references, which must stay valid. So no
//! list of clients is ever changed: each replacement appends a new list, a *generation*.

use std::sync::{Mutex, MutexGuard, OnceLock};

use quorate_guest::partition_of;
use quorate_layout::place::{ExpectedPlace, count_before_splits};

use super::place::expecting;
use crate::builder::SessionTemplate;
use crate::{Client, ClientBuilder, ConnectError};

/// A client, and the place that it expects.
#[derive(Debug, Clone)]
pub(super) struct Session {
    pub(super) place: ExpectedPlace,
    pub(super) client: Client,
}

/// The sessions at one time. Each partition key belongs to exactly one of their places.
///
/// The counts differ while only some partitions have been split, as in 1 of 4, 2 of 2 and 3 of 4.
#[derive(Debug)]
pub(super) struct Generation {
    /// Ordered by the number of the partition.
    places: Vec<ExpectedPlace>,
    /// The client of each place.
    pub(super) clients: Vec<Client>,
    next: OnceLock<Box<Generation>>,
}

impl Generation {
    fn new(mut sessions: Vec<Session>) -> Self {
        sessions.sort_by_key(|session| session.place.partition);
        Self {
            places: sessions.iter().map(|session| session.place).collect(),
            clients: sessions.into_iter().map(|session| session.client).collect(),
            next: OnceLock::new(),
        }
    }

    pub(super) fn sessions(&self) -> Vec<Session> {
        let pairs = self.places.iter().zip(&self.clients);
        pairs.map(|(place, client)| Session { place: *place, client: client.clone() }).collect()
    }

    pub(super) fn for_key(&self, key: &str) -> &Client {
        let owns_key = |place: &ExpectedPlace| partition_of(key, place.count) == place.partition;
        let position = self.places.iter().position(owns_key);
        &self.clients[position.expect("the places cover each key")]
    }
}

/// All generations, as a linked list from the oldest to the newest.
#[derive(Debug)]
pub(super) struct Sessions {
    /// The settings for each partition that the service may ever have. Partition 1 comes first.
    templates: Vec<SessionTemplate>,
    first: Generation,
    /// Locked while a generation is appended. So none is appended after a close.
    is_closed: Mutex<bool>,
}

impl Sessions {
    /// Takes one builder for each partition that the service may ever have, from 1 to 64. Begins with the fewest
    /// partitions from which splits lead to that number: 1 for 8 builders, and 3 for 12.
    pub(super) fn new(builders: Vec<ClientBuilder>) -> Result<Self, ConnectError> {
        let templates: Vec<SessionTemplate> =
            builders.into_iter().map(SessionTemplate::new).collect::<Result<_, _>>()?;
        let count_max = templates.len() as u32;
        let mut sessions = Vec::new();
        for place in ExpectedPlace::all(count_before_splits(count_max)) {
            sessions.push(open(&templates, place)?);
        }
        Ok(Self { templates, first: Generation::new(sessions), is_closed: Mutex::new(false) })
    }

    /// Returns the largest number of partitions that this client can follow.
    pub(super) fn count_max(&self) -> u32 {
        self.templates.len() as u32
    }

    pub(super) fn newest(&self) -> &Generation {
        let mut generation = &self.first;
        while let Some(next) = generation.next.get() {
            generation = next;
        }
        generation
    }

    /// Replaces the session of `old` with one for each of the `new` places, and returns the new sessions. Returns
    /// `None`, and changes nothing, after `close` or if a new client cannot be built.
    pub(super) fn replace(
        &self,
        old: ExpectedPlace,
        new: &[ExpectedPlace],
    ) -> Option<Vec<Session>> {
        let is_closed = self.lock();
        if *is_closed {
            return None;
        }
        let opened: Result<Vec<Session>, ConnectError> =
            new.iter().map(|place| open(&self.templates, *place)).collect();
        let opened = opened.ok()?;
        let newest = self.newest();
        let mut sessions = newest.sessions();
        sessions.retain(|session| session.place != old);
        sessions.extend_from_slice(&opened);
        // The newest generation has no successor yet, and the lock keeps others out. So this always appends.
        newest.next.get_or_init(|| Box::new(Generation::new(sessions)));
        Some(opened)
    }

    /// Makes the newest generation the last one.
    pub(super) fn close(&self) {
        *self.lock() = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, bool> {
        self.is_closed.lock().expect("no thread panics while it holds the lock")
    }
}

/// Creates the client of a place, without connecting it.
fn open(templates: &[SessionTemplate], place: ExpectedPlace) -> Result<Session, ConnectError> {
    let template = &templates[place.partition as usize - 1];
    Ok(Session { place, client: expecting(place, template.builder()).build()? })
}
