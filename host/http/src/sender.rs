//! The sender of a request: a client with a key of the cluster, or a user with a token of the provider.

use std::borrow::Cow;

use quorate_gateway::client_socket::Caller;
use quorate_gateway::module_queries::Asker;

use crate::api::ApiClient;
use crate::problem::Problem;
use crate::users::User;

/// All users share so many connections to the leader.
const USER_CONNECTIONS: usize = 4;

#[derive(Clone)]
pub(crate) enum Sender {
    Client(ApiClient),
    User(User),
}

impl Sender {
    /// Fails for a user.
    pub(crate) fn client(&self) -> Result<&ApiClient, Problem> {
        match self {
            Self::Client(client) => Ok(client),
            Self::User(_) => Err(Problem::forbidden(
                "users can send commands, queries and live queries, and have no sessions",
            )),
        }
    }

    pub(crate) fn user(&self) -> Option<&User> {
        match self {
            Self::Client(_) => None,
            Self::User(user) => Some(user),
        }
    }

    /// Fails if a client lacks a right. The module decides about a user.
    pub(crate) fn require(&self, right: fn(&Caller) -> bool) -> Result<(), Problem> {
        match self {
            Self::Client(client) => client.require(right),
            Self::User(_) => Ok(()),
        }
    }

    pub(crate) fn asker(&self) -> Asker {
        match self {
            Self::Client(client) => Asker::Client(client.name().map(str::to_owned)),
            Self::User(user) => Asker::User(user.json.clone()),
        }
    }

    /// Returns the name of the sender's connection to the leader.
    pub(crate) fn connection(&self) -> Cow<'_, str> {
        match self {
            Self::Client(client) => client.name().unwrap_or_default().into(),
            Self::User(user) => {
                let number = user.id.bytes().map(usize::from).sum::<usize>() % USER_CONNECTIONS;
                // No client has a dot in its name.
                format!("quorate.users-{number}").into()
            }
        }
    }

    /// Returns the problem as this sender may see it.
    pub(crate) fn visible(&self, problem: Problem) -> Problem {
        match self {
            Self::Client(_) => problem,
            Self::User(_) => problem.without_internals(),
        }
    }
}
