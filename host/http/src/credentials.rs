//! Finds out from the bearer token of a request who its [`Sender`] is. A *client* is a program of the operator, a
//! *user* is a person who has signed in, and a *visitor* is one who has not.
//!
//! | token | sender |
//! |---|---|
//! | the word `visitor` | a visitor, if the node accepts visitors |
//! | no token | a client without a name, if the node accepts those. Otherwise a visitor, if it accepts visitors |
//! | one in the list of clients | that client |
//! | `dev:NAME`, on a node for development | a test user |
//! | any other | a user, if the login provider has signed the token |

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::{HeaderMap, header};
use quorate_gateway::client_socket::Caller;

use crate::api::{Api, CLIENTS_UNKNOWN, KEY_REVOKED};
use crate::problem::Problem;
use crate::sender::{ApiClient, Sender};
use crate::visitors;

const BEARER: &[u8] = b"bearer ";

/// The token of a request, and all that is known about it without checking a signature.
pub(crate) struct Credentials<'a> {
    token: Option<Cow<'a, str>>,
    /// The result of looking the token up in the [list of clients](crate::Clients). `Ok(None)` is a client without a
    /// name, and an error says why the token is refused.
    client: Result<Option<Caller>, &'static str>,
    /// True if the token is the word `visitor`, even on a node that accepts no visitors.
    has_visitor_token: bool,
    /// True if this node accepts visitors, and treats the sender as one.
    is_visitor: bool,
    is_test_user: bool,
}

impl<'a> Credentials<'a> {
    pub(crate) fn read(api: &Api, headers: &'a HeaderMap) -> Self {
        let token = bearer_token(headers);
        let client = (api.options.clients)(token.as_deref());
        let has_visitor_token = token.as_deref() == Some(visitors::TOKEN);
        let lacks_required_token = token.is_none() && client.is_err();
        let is_visitor =
            api.options.users.accepts_visitors && (has_visitor_token || lacks_required_token);
        let is_test_user = token.as_deref().is_some_and(|token| api.users.is_for_tests(token));
        Self { token, client, has_visitor_token, is_visitor, is_test_user }
    }

    /// Returns true if the request brings its own rights, and gains none merely by reaching this node.
    ///
    /// Such a request may skip the check of the header `Host` (`cors::check_page`), which stops hostile web pages that
    /// reach the node by DNS rebinding. There are two cases:
    ///
    /// - The request has a token. The node will accept only a valid one, which is a secret that the page does not know.
    /// - The sender is a visitor, who sees only what is public.
    pub(crate) fn has_own_token(&self) -> bool {
        let node_accepts_anybody = self.client == Ok(None);
        // The page needs no secret if the node accepts anybody, or for a test user, whose token anybody can make up.
        if node_accepts_anybody || self.is_test_user {
            return false;
        }
        self.token.is_some() || self.is_visitor
    }

    /// Returns true if a fresh token may help after the status 401.
    pub(crate) fn has_renewable_token(&self) -> bool {
        self.token.is_some() && !self.has_visitor_token
    }

    /// Returns the sender. May wait a few seconds for new keys of the login provider.
    pub(crate) async fn identify(self, api: &Api) -> Result<Sender, Problem> {
        if self.is_visitor {
            return Ok(Sender::Visitor(Arc::clone(&api.visitors)));
        }
        if self.has_visitor_token {
            return Err(Problem::unauthorized(
                "this node accepts no visitors; see `http.visitors` in its configuration",
            ));
        }
        let is_unknown_token = self.token.is_some() && self.client.is_err();
        // Without the list of clients, this node cannot tell a wrong token from a valid one, so it says "unavailable"
        // instead of "unauthorized". A node that belongs to no cluster may have lost the list with its data.
        if self.client == Err(CLIENTS_UNKNOWN) || (is_unknown_token && api.lacks_cluster()) {
            return Err(Problem::unavailable(CLIENTS_UNKNOWN));
        }
        if self.client == Err(KEY_REVOKED) {
            // The list does not say when a key was revoked.
            return Err(Problem::unauthorized(KEY_REVOKED).with_new_reason(true));
        }
        let may_be_user = self.is_test_user || (is_unknown_token && api.users.has_provider());
        if may_be_user && let Some(token) = self.token.as_deref() {
            return Box::pin(identify_user(api, token)).await;
        }
        let caller = self.client.map_err(Problem::unauthorized)?;
        Ok(Sender::Client(ApiClient { caller, token: self.token.map(Cow::into_owned) }))
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let value = headers.get(header::AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked(BEARER.len())?;
    if !scheme.eq_ignore_ascii_case(BEARER) {
        return None;
    }
    Some(String::from_utf8_lossy(token.trim_ascii()))
}

async fn identify_user(api: &Api, token: &str) -> Result<Sender, Problem> {
    let user = api.users.identify(token).await?;
    api.started()?;
    Ok(Sender::User(user))
}
