//! The sender of a request, and what it may do. There are three kinds:
//!
//! - A *client* is a program of the operator. It has the rights that the cluster's list of clients gives it.
//! - A *user* is a person with a token of the login provider. The module decides what a user may do.
//! - A *visitor* is a person who has not signed in, and can send only public queries.

use std::sync::Arc;

use quorate_core::query;
use quorate_gateway::acting_for::ActingFor;
use quorate_gateway::client_socket::Caller;
use quorate_gateway::module_queries::Asker;
use quorate_protocol::v2::SessionClaim;

use crate::api::Api;
use crate::problem::Problem;
use crate::users::User;
use crate::visitors::{self, Visitors};

/// The number of connections to the leader that all users share.
const USER_CONNECTIONS: usize = 4;

#[derive(Clone)]
pub(crate) enum Sender {
    Client(ApiClient),
    User(User),
    /// Visitors are anonymous, so this variant has only the limits that all of them share.
    Visitor(Arc<Visitors>),
}

impl Sender {
    /// Fails for a user or visitor.
    pub(crate) fn require_client(&self) -> Result<&ApiClient, Problem> {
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

    /// Fails if the sender lacks a right, such as `|caller| caller.may_command`. A visitor has only the right to query.
    /// A user always passes, because the module decides what a user may do.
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

    /// Returns the sender in the form that the gateway needs to run a query.
    pub(crate) fn asker(&self) -> Asker {
        match self {
            Self::Client(client) => Asker::Client(client.name().map(str::to_owned)),
            Self::User(user) => Asker::User(user.json.clone()),
            Self::Visitor(_) => Asker::Visitor,
        }
    }

    /// Returns the public key of a client that has one.
    pub(crate) fn key(&self) -> Option<[u8; 32]> {
        let Self::Client(client) = self else { return None };
        client.caller.as_ref()?.key
    }

    /// Returns the name under which this node talks to the leader for this sender. Each name has its own connection.
    pub(crate) fn acting_for(&self) -> ActingFor {
        match self {
            Self::Client(client) => client.acting_for(),
            Self::User(user) => {
                // All users share a few names, and so a few connections. One user always gets the same name.
                let hash: usize = user.id.bytes().map(usize::from).sum();
                let number = hash % USER_CONNECTIONS;
                // No client has a dot in its name, so this name cannot be that of a client.
                ActingFor { name: format!("quorate.users-{number}"), key: None }
            }
            Self::Visitor(_) => unreachable!("visitors have no right to send commands"),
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

/// The client that has sent a request.
#[derive(Clone)]
pub(crate) struct ApiClient {
    /// The name and the rights of the client. `None` for an anonymous client, whose rights are not limited.
    pub(crate) caller: Option<Caller>,
    /// Kept so that a stream can check later that the token still gives the same rights.
    pub(crate) token: Option<String>,
}

impl ApiClient {
    pub(crate) fn name(&self) -> Option<&str> {
        self.caller.as_ref().map(|caller| caller.name.as_str())
    }

    pub(crate) fn acting_for(&self) -> ActingFor {
        match &self.caller {
            Some(caller) => ActingFor { name: caller.name.clone(), key: caller.key },
            None => ActingFor::default(),
        }
    }

    /// Fails if the client may not continue the session in `claim`. Without a `claim`, fails if the client may not
    /// create a session with `capabilities`, the labels by which a module chooses whom to give work.
    ///
    /// The leader cannot check this. Its connection comes from this node, and a node has all rights.
    pub(crate) async fn require_session(
        &self,
        api: &Api,
        claim: Option<SessionClaim>,
        capabilities: &[(&str, &str)],
    ) -> Result<(), Problem> {
        let Some(caller) = &self.caller else { return Ok(()) };
        let checked = match claim {
            Some(claim) => {
                let state = &api.started()?.cluster.state;
                // A session that this node does not know yet would pass the check.
                let is_known = matches!(query::session(&*state.view(), claim.session), Ok(Some(_)));
                if !is_known {
                    api.wait_until_up_to_date().await?;
                }
                caller
                    .check_existing_session(&*state.view(), claim.session)
                    .map_err(|fault| Problem::unavailable(&fault.to_string()))?
            }
            None => caller.check_session(capabilities.iter().map(|(name, _)| *name)),
        };
        checked.map_err(|reason| Problem::not_allowed(&reason))
    }

    /// Fails if the client lacks a right.
    pub(crate) fn require(&self, right: fn(&Caller) -> bool) -> Result<(), Problem> {
        match &self.caller {
            Some(caller) if !right(caller) => {
                Err(Problem::not_allowed(&format!("{} has no right to do this", caller.name)))
            }
            _ => Ok(()),
        }
    }
}
