//! The *corrections* of an operator, who changes one row or has a failed job tried again, as `quorate data` does.

use quorate_core::correction::{Action, CONFIRMATION, Correction, KeyMeaning, UNSUPPORTED};
use quorate_core::entry::Operation;
use quorate_guest::__private::key_types;
use quorate_guest::{Error, Key};
use quorate_upgrade::declared::{self, Declared};
use quorate_upgrade::reader::RowReader;

use super::{SimMachine, SimResult};
use crate::failure::{Failure, ModuleError, Problem};
use crate::sim::{Sim, expect_sound};

/// Corrects the data of a simulation; see [`Sim::as_operator`].
///
/// A key must have the type of the collection's keys, such as `&17_u64`, or `&()` for an *item*, a collection with a
/// single value. Each method returns the module's error if the module refuses the correction, and panics if the
/// simulation finds a [`Problem`].
#[derive(Debug)]
pub struct OperatorCaller<'a> {
    machine: &'a mut SimMachine,
    seen: Seen,
    partition_key: Option<String>,
}

/// The value that the operator has seen. The module refuses a correction if the row has a different value by now.
#[derive(Debug)]
enum Seen {
    /// The value that the row has when the correction is sent.
    Current,
    /// The value from [`OperatorCaller::having_seen`]. `None` stands for no row.
    Earlier(Option<Vec<u8>>),
}

impl<M> Sim<M> {
    /// Returns a caller that corrects rows, as `quorate data set`, `patch`, `delete` and `retry` do.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// const PRICES: Map<u64, u32> = Map::new("prices");
    ///
    /// struct Shop;
    ///
    /// #[module(name = "shop", collections(PRICES))]
    /// impl Shop {
    ///     #[query]
    ///     fn price(cx: &ReadContext, article: u64) -> Result<Option<u32>> {
    ///         PRICES.get(cx, &article)
    ///     }
    /// }
    ///
    /// let mut sim = quorate_sim::Sim::native::<Shop>();
    /// sim.as_operator().set("prices", &17_u64, "250")?;
    /// assert!(sim.as_operator().set("prices", &17_u64, "-1").is_err());
    /// assert_eq!(sim.price(17)?, Some(250));
    /// # Ok::<(), quorate_sim::Failure>(())
    /// ```
    pub fn as_operator(&mut self) -> OperatorCaller<'_> {
        self.machine().as_operator()
    }
}

impl SimMachine {
    /// As [`Sim::as_operator`].
    pub fn as_operator(&mut self) -> OperatorCaller<'_> {
        OperatorCaller { machine: self, seen: Seen::Current, partition_key: None }
    }

    /// Returns the stored value of the row that a correction names, if it exists.
    ///
    /// An operator's key can have several meanings: `17` may be a string or an integer. The first one with a row wins.
    #[doc(hidden)]
    pub fn value_to_correct(&self, correction: &Correction) -> Result<Option<Vec<u8>>, Problem> {
        Ok(correction.stored_row(&*self.state_of_module()?)?.map(|row| row.value))
    }

    /// Returns the collections that the active module declares.
    #[doc(hidden)]
    pub fn declared(&self) -> Result<Vec<Declared>, Problem> {
        let declared = declared::collections(&*self.state_of_module()?, &*self.library)?;
        self.library.take_notes();
        Ok(declared.unwrap_or_default())
    }

    /// Applies a correction.
    #[doc(hidden)]
    pub fn correct(&mut self, correction: &Correction) -> SimResult<()> {
        let state = self.state_of_module()?;
        let mut correction = correction.clone();
        RowReader::new(&*state, &*self.library)?.complete(&*state, &mut correction, |_, _| None)?;
        // The command changes the state in place only if nothing else refers to it.
        drop(state);
        let payload = correction.to_payload();
        let result = self.keyed_command(|header| Operation::OperatorCommand { header, payload })?;
        Ok(result.and_then(|response| check_confirmed(&response)))
    }
}

/// Fails if the module does not know corrections. Such a module responds with nothing instead of the confirmation.
fn check_confirmed(response: &[u8]) -> Result<(), Failure> {
    if response == CONFIRMATION {
        return Ok(());
    }
    Err(Failure::Error(ModuleError { code: Error::FORBIDDEN, payload: UNSUPPORTED.into() }))
}

impl OperatorCaller<'_> {
    /// Names the stored value that the operator has seen, or `None` for no row. By default, that is the current value.
    #[must_use]
    pub fn having_seen(self, stored: Option<Vec<u8>>) -> Self {
        Self { seen: Seen::Earlier(stored), ..self }
    }

    /// Names the partition key of a new row, which a service with several partitions needs.
    #[must_use]
    pub fn partition_key(self, key: &str) -> Self {
        Self { partition_key: Some(key.to_owned()), ..self }
    }

    /// Creates or replaces a row.
    ///
    /// # Errors
    /// If the module refuses the key or the value, or forbids corrections.
    #[track_caller]
    pub fn set<K: Key>(self, collection: &str, key: &K, json: &str) -> Result<(), Failure> {
        self.send(Action::Set, collection, key, json)
    }

    /// Changes the fields of a row that the JSON object has.
    ///
    /// # Errors
    /// As [`OperatorCaller::set`], and if there is no such row.
    #[track_caller]
    pub fn patch<K: Key>(self, collection: &str, key: &K, json: &str) -> Result<(), Failure> {
        self.send(Action::Patch, collection, key, json)
    }

    /// Deletes a row.
    ///
    /// # Errors
    /// If there is no such row, or the module forbids corrections.
    #[track_caller]
    pub fn delete<K: Key>(self, collection: &str, key: &K) -> Result<(), Failure> {
        self.send(Action::Delete, collection, key, "")
    }

    /// Gives a failed job one more attempt.
    ///
    /// # Errors
    /// If the job has not failed, or the module forbids corrections or this retry.
    #[track_caller]
    pub fn retry(self, jobs: &str, id: u64) -> Result<(), Failure> {
        self.send_for_job(Action::Retry, jobs, id)
    }

    /// Deletes a failed job.
    ///
    /// # Errors
    /// If the job has not failed, or the module forbids corrections.
    #[track_caller]
    pub fn discard(self, jobs: &str, id: u64) -> Result<(), Failure> {
        self.send_for_job(Action::Delete, jobs, id)
    }

    #[track_caller]
    fn send_for_job(self, action: Action, jobs: &str, id: u64) -> Result<(), Failure> {
        let correction = Correction {
            action,
            collection: jobs.to_owned(),
            key: id.to_string(),
            value: String::new(),
            seen: None,
            partition_key: None,
            meanings: Vec::new(),
            entries: None,
        };
        expect_sound(self.machine.correct(&correction))
    }

    /// Builds the correction of a row, and applies it.
    #[track_caller]
    fn send<K: Key>(
        self,
        action: Action,
        collection: &str,
        key: &K,
        json: &str,
    ) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        key.encode(&mut bytes);
        // The types of the key's parts, such as `string,u32`. The module creates a row only if they fit its collection.
        let types = key_types::<K>(&bytes).unwrap_or_default();
        let mut correction = Correction {
            action,
            collection: collection.to_owned(),
            // This text appears only in the error for a key of the wrong type.
            key: std::any::type_name::<K>().to_owned(),
            value: json.to_owned(),
            seen: None,
            partition_key: self.partition_key,
            meanings: vec![KeyMeaning { types, bytes }],
            entries: None,
        };
        correction.seen = match self.seen {
            Seen::Current => expect_sound(self.machine.value_to_correct(&correction)),
            Seen::Earlier(stored) => stored,
        };
        expect_sound(self.machine.correct(&correction))
    }
}
