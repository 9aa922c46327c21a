//! Commands and queries of users, with the results that the HTTP API gives them.
//!
//! A *user* is a person who has signed in with a login provider. A *visitor* has not, and can send only public queries.

use quorate_core::entry::Operation;
use quorate_core::module::{Export, Trap};
use quorate_core::user::{JSON_BYTES_MAX, VISITOR};
use quorate_guest::User;

use super::{SimMachine, SimResult};
use crate::failure::{Failure, Problem};

impl SimMachine {
    /// Sends a command of a user, and returns the response.
    ///
    /// # Errors
    /// As [`SimMachine::command`]. The inner error is [`Failure::forbidden`] if the command is closed to
    /// users.
    pub fn command_as(&mut self, user: &User, payload: &[u8]) -> SimResult<Vec<u8>> {
        let user = json_of(user)?;
        let payload = payload.to_vec();
        let result = self.keyed_command(|header| Operation::UserCommand { header, user, payload });
        Ok(result?.map_err(for_user))
    }

    /// Runs a query of a user, and returns the answer.
    ///
    /// # Errors
    /// As [`SimMachine::query`]. The inner error is [`Failure::forbidden`] if the query is closed to users.
    pub fn query_as(&mut self, user: &User, payload: &[u8]) -> SimResult<Vec<u8>> {
        self.user_query(&json_of(user)?, payload)
    }

    /// Runs a query of a visitor, and returns the answer.
    ///
    /// # Errors
    /// As [`SimMachine::query`]. The inner error is [`Failure::forbidden`] if the query is not public.
    pub fn query_as_visitor(&mut self, payload: &[u8]) -> SimResult<Vec<u8>> {
        self.user_query(VISITOR, payload)
    }

    /// `user` is the JSON of a user, or [`VISITOR`].
    fn user_query(&mut self, user: &str, payload: &[u8]) -> SimResult<Vec<u8>> {
        let result = self.run_query(Export::UserQuery, |target| target.user_input(user, payload));
        Ok(result?.map_err(for_user))
    }
}

/// Encodes a user. Fails if the result is longer than a node allows.
fn json_of(user: &User) -> Result<String, Problem> {
    let json = user.to_json();
    if json.len() > JSON_BYTES_MAX {
        return Err(Problem::Inconsistent(format!(
            "the id and the claims of the user have {} bytes, and nodes allow {JSON_BYTES_MAX}",
            json.len()
        )));
    }
    Ok(json)
}

/// Returns the failure as a user sees it. If the module has no exports for users, everything is forbidden to them.
fn for_user(failure: Failure) -> Failure {
    if failure.trap() == Some(Trap::NoSuchExport) { Failure::forbidden() } else { failure }
}
