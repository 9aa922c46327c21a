//! The sender of a request: a client with a key of the cluster, a user with a token of the provider, or a visitor.

use std::sync::Arc;

use quorate_gateway::acting_for::ActingFor;
use quorate_gateway::client_socket::Caller;
use quorate_gateway::module_queries::Asker;

use crate::api::ApiClient;
use crate::problem::Problem;
use crate::users::User;
use crate::visitors::{self, Visitors};

/// All users share so many connections to the leader.
const USER_CONNECTIONS: usize = 4;

#[derive(Clone)]
pub(crate) enum Sender {
    Client(ApiClient),
    User(User),
    Visitor(Arc<Visitors>),
}

impl Sender {
    /// Fails for a user or visitor.
    pub(crate) fn client(&self) -> Result<&ApiClient, Problem> {
        match self {
            Self::Client(client) => Ok(client),
            Self::User(_) => Err(Problem::forbidden(
                "users can send commands, queries and live queries, and have no sessions",
            )),
            Self::Visitor(_) => Err(visitors::closed()),
        }
    }

    pub(crate) fn user(&self) -> Option<&User> {
        match self {
            Self::Client(_) | Self::Visitor(_) => None,
            Self::User(user) => Some(user),
        }
    }

    pub(crate) fn visitors(&self) -> Option<&Arc<Visitors>> {
        match self {
            Self::Client(_) | Self::User(_) => None,
            Self::Visitor(visitors) => Some(visitors),
        }
    }

    pub(crate) fn is_client(&self) -> bool {
        matches!(self, Self::Client(_))
    }

    /// Fails if a client or visitor lacks a right. The module decides about a user.
    pub(crate) fn require(&self, right: fn(&Caller) -> bool) -> Result<(), Problem> {
        match self {
            Self::Client(client) => client.require(right),
            Self::User(_) => Ok(()),
            Self::Visitor(_) => {
                let rights = Caller { may_query: true, ..Caller::default() };
                if right(&rights) { Ok(()) } else { Err(visitors::closed()) }
            }
        }
    }

    pub(crate) fn asker(&self) -> Asker {
        match self {
            Self::Client(client) => Asker::Client(client.name().map(str::to_owned)),
            Self::User(user) => Asker::User(user.json.clone()),
            Self::Visitor(_) => Asker::Visitor,
        }
    }

    /// Returns the owner of the sender's connection to the leader.
    pub(crate) fn connection(&self) -> ActingFor {
        match self {
            Self::Client(client) => client.acting_for(),
            Self::User(user) => {
                let number = user.id.bytes().map(usize::from).sum::<usize>() % USER_CONNECTIONS;
                // No client has a dot in its name.
                ActingFor { name: format!("quorate.users-{number}"), key: None }
            }
            Self::Visitor(_) => unreachable!("nothing of a visitor goes to the leader"),
        }
    }

    /// Returns the problem as this sender may see it.
    pub(crate) fn visible(&self, problem: Problem) -> Problem {
        match self {
            Self::Client(_) => problem,
            Self::User(_) | Self::Visitor(_) => problem.without_internals(),
        }
    }
}
