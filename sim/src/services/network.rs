//! The partitions as the relays see them: machines that answer requests at their places.

use std::collections::BTreeMap;

use quorate_guest::__private::relay::Request;
use quorate_guest::Place;
use quorate_layout::messages::{OutboxStatus, Query, Receipt};
use serde::de::DeserializeOwned;

use crate::failure::{Failure, Problem};
use crate::machine::{SimMachine, SimResult};

/// The reason why the relays cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// A module breaks a rule of the simulator.
    #[error(transparent)]
    Problem(#[from] Problem),
    /// A module fails at a call that its library should answer.
    #[error("{place} refuses the relay: {reason}")]
    Refused {
        /// The partition of that module.
        place: Place,
        /// Its error or trap.
        reason: String,
    },
    /// The handlers keep sending new messages.
    #[error("the messages do not end")]
    Endless,
}

/// The partitions of all services. It only borrows them, because `Services` and the CLI own them in different ways.
#[derive(Debug)]
pub struct Network<'a>(pub BTreeMap<Place, &'a mut SimMachine>);

impl Network<'_> {
    /// Returns the number of partitions of a service, or 0 if there is no such service.
    pub(super) fn count_of(&self, service: &str) -> u32 {
        self.0.keys().find(|place| place.service == service).map_or(0, |place| place.count)
    }

    /// Runs a relay's command or query on its partition.
    pub(super) fn send(&mut self, request: &Request) -> SimResult<Vec<u8>> {
        // An unknown place means that the request is from before a split, which has ended the relay's session.
        let Some(machine) = self.0.get_mut(&request.to) else { return Ok(Err(Failure::NoSession)) };
        if request.is_query {
            machine.query(None, &request.payload)
        } else {
            machine.command_without_session(&request.payload)
        }
    }

    /// Sends a query that the module's library answers, such as `quorate.outbox`. Returns `None` if the module does
    /// not use messages.
    pub(super) fn ask<T: DeserializeOwned>(
        &mut self,
        place: &Place,
        query: &Query,
    ) -> Result<Option<T>, RelayError> {
        match self.send(&Request::query(place, query))? {
            Ok(answer) => Ok(serde_json::from_slice(&answer).ok()),
            Err(Failure::Error(_)) => Ok(None),
            Err(failure) => {
                Err(RelayError::Refused { place: place.clone(), reason: failure.to_string() })
            }
        }
    }

    /// Sends a query to all partitions. Leaves out those whose module does not use messages.
    fn ask_all<T: DeserializeOwned>(
        &mut self,
        query: &Query,
    ) -> Result<BTreeMap<Place, T>, RelayError> {
        let places: Vec<Place> = self.0.keys().cloned().collect();
        let mut answers = BTreeMap::new();
        for place in places {
            if let Some(answer) = self.ask(&place, query)? {
                answers.insert(place, answer);
            }
        }
        Ok(answers)
    }

    /// Returns, for each partition, the state of the messages that it sends.
    pub fn outboxes(&mut self) -> Result<BTreeMap<Place, OutboxStatus>, RelayError> {
        self.ask_all(&Query::Outbox(()))
    }

    /// Returns, for each partition, how far it has received the messages of each sender.
    pub(super) fn inboxes(&mut self) -> Result<BTreeMap<Place, Vec<Receipt>>, RelayError> {
        self.ask_all(&Query::Inbox(()))
    }
}
