//! Sends the two requests that need no session: a query that may be stale, and the question who the leader and the
//! members are (the *topology*). Any node answers them, even without a leader. `ClientBuilder` uses this.

use std::{sync::Arc, time::Duration};

use quorate_protocol::{
    Nonce, RequestId,
    v2::{ClientMessage, Consistency, ServerMessage},
};
use quorate_zmtp::tcp::first_success;
use tokio::time::timeout;

use crate::{
    AttemptError, ConnectError, NodeConnection, QueryAnswer, StaleQueryError, Topology, Transport,
    session::query_result,
};

pub(crate) struct SessionlessClient {
    pub(crate) endpoints: Vec<String>,
    /// Time to connect to one node and get its answer.
    pub(crate) attempt_timeout: Duration,
    pub(crate) transport: Arc<dyn Transport>,
}

impl SessionlessClient {
    pub(crate) async fn topology(&self, nonce: Nonce) -> Result<Topology, ConnectError> {
        let request = ClientMessage::TopologyRequest { nonce };
        let topology = self.ask(&request, |message| match message {
            ServerMessage::Topology { nonce: answered, leader, members } if answered == nonce => {
                Some(Topology { leader, members })
            }
            _ => None,
        });
        topology.await.map_err(|last| ConnectError::TimedOut { last })
    }

    pub(crate) async fn query(
        &self,
        correlation: u64,
        request_id: Option<RequestId>,
        payload: Vec<u8>,
    ) -> Result<QueryAnswer, StaleQueryError> {
        // The error for a query that is too large reports this size.
        let bytes = payload.len();
        let request =
            ClientMessage::Query { correlation, consistency: Consistency::Stale, payload };
        let answer = self.ask(&request, |message| match message {
            ServerMessage::QueryResponse { correlation: answered, applied_index, outcome }
                if answered == correlation =>
            {
                // Returns `None` if the outcome calls for a retry. `ask` then ignores it, and waits for other nodes.
                query_result(request_id, applied_index, outcome, bytes)
            }
            _ => None,
        });
        Ok(answer.await??)
    }

    /// Sends `request` to one node, and to one more node every 250 ms. Returns the first answer that
    /// `parse` accepts.
    async fn ask<T>(
        &self,
        request: &ClientMessage,
        parse: impl Fn(ServerMessage) -> Option<T>,
    ) -> Result<T, AttemptError> {
        let parse = &parse;
        let attempts = self.endpoints.iter().cloned().map(|endpoint| async move {
            let attempt = self.ask_node(&endpoint, request, parse);
            match timeout(self.attempt_timeout, attempt).await {
                Ok(Ok(Some(answer))) => Ok(answer),
                Ok(Err(error)) => Err(error),
                Ok(Ok(None)) | Err(_) => Err(AttemptError::NoAnswer { endpoint }),
            }
        });
        // `first_success` returns `None` only for an empty list of endpoints.
        first_success(attempts).await.unwrap_or(Err(AttemptError::Pending))
    }

    /// Returns `None` if the connection ends before `parse` accepts an answer.
    async fn ask_node<T>(
        &self,
        endpoint: &str,
        request: &ClientMessage,
        parse: impl Fn(ServerMessage) -> Option<T>,
    ) -> Result<Option<T>, AttemptError> {
        let Ok(frame) = request.encode() else {
            // The payload of a query is too long. A node would not answer such a message either.
            return Ok(None);
        };
        let NodeConnection { outgoing, mut incoming } =
            self.transport.connect(endpoint.to_owned()).await?;
        if outgoing.send(frame).await.is_err() {
            return Ok(None);
        }
        while let Some(frame) = incoming.recv().await {
            match ServerMessage::decode(&frame) {
                Ok(message) => {
                    if let Some(answer) = parse(message) {
                        return Ok(Some(answer));
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot decode a message from {endpoint}"),
            }
        }
        Ok(None)
    }
}
