//! Turns the errors of the driver into those of the mirror.

use std::error::Error as _;
use std::{io, iter};

use tokio_postgres::error::SqlState;

use crate::Error;

// The first two characters of an SQLSTATE are its class.
const INVALID_DATA: &str = "22";
const VIOLATED_CONSTRAINT: &str = "23";
const INVALID_AUTHORIZATION: &str = "28";
const INVALID_DATABASE: &str = "3D";
const INVALID_SYNTAX_OR_ACCESS: &str = "42";

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        let advice = error.code().map_or("", advice_for);
        Self::Database {
            text: format!("PostgreSQL: {}{advice}", describe(&error)),
            is_refusal: error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE),
        }
    }
}

/// Converts the failure of a login. It is a refusal, unless the network or the state of the server has caused it.
pub(super) fn of_login(error: &tokio_postgres::Error) -> Error {
    let refusals =
        [INVALID_DATA, INVALID_AUTHORIZATION, INVALID_DATABASE, INVALID_SYNTAX_OR_ACCESS];
    let is_refusal = match (error.code(), error.source()) {
        (Some(code), _) => refusals.iter().any(|class| code.code().starts_with(class)),
        (None, Some(cause)) => match cause.downcast_ref::<io::Error>() {
            Some(cause) => cause.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()),
            // The server wants a password that the options lack, or they want TLS that the server lacks.
            None => true,
        },
        (None, None) => false,
    };
    Error::Database { text: format!("PostgreSQL: {}", describe(error)), is_refusal }
}

pub(super) fn shared_session() -> Error {
    let text = "a pooler shares the sessions of PostgreSQL, as PgBouncer does in transaction mode, but the \
                mirror needs its own: connect directly, or through a pool in session mode";
    Error::Refused(text.to_owned())
}

/// Explains the errors that the objects or transactions of users cause.
fn advice_for(code: &SqlState) -> &'static str {
    if *code == SqlState::LOCK_NOT_AVAILABLE {
        "; the copy waits until the transaction that holds one of its tables ends"
    } else if code.code().starts_with(VIOLATED_CONSTRAINT)
        || *code == SqlState::PROGRAM_LIMIT_EXCEEDED
    {
        "; if you have added this index or constraint, the copy waits until you drop it"
    } else {
        ""
    }
}

/// Returns the message together with its causes.
pub(super) fn describe(error: &tokio_postgres::Error) -> String {
    if let Some(answer) = error.as_db_error() {
        // The context names the function of a trigger.
        let context = answer.where_().map(|context| format!("\nCONTEXT: {context}"));
        return format!("{answer}{}", context.unwrap_or_default()).replace('\n', "; ");
    }
    let causes = iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
