//! [`Idempotent`], which gives a command an idempotency key.

use crate::keyed::{KeyedCommand, is_verdict, outcome_unknown};
use crate::{AppliedCommand, CallError, Client};

/// Runs a command under an *idempotency key*: `Idempotent(&client, "order-7").withdraw("ann", 30)`. It also takes a
/// blocking or a partitioned client. Queries run as usual.
///
/// For an hour, a repeat of the command with the same key gets the first response, and has no effect. That holds in any
/// session or process of the same client identity. A key has 1 to 255 printable ASCII characters. Derive it from the
/// thing that must happen once, so that the program knows it after a crash.
///
/// The command does not belong to the client's session, so it cannot take a lock. It may also overtake other commands of
/// the client.
///
/// ```
/// # use quorate_doctests::{kv, run_example};
/// # run_example(async |client, endpoints| {
/// use quorate_client::{Client, Idempotent};
///
/// let first = Idempotent(&client, "order-7").call_bytes(kv::set("a", "1")).await?;
/// client.close().await?;
///
/// let later = Client::builder(endpoints).connect().await?;
/// let repeat = Idempotent(&later, "order-7").call_bytes(kv::set("a", "1")).await?;
/// assert_eq!(repeat.commit_index, first.commit_index);
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Idempotent<'a, C>(pub &'a C, pub &'a str);

impl Idempotent<'_, Client> {
    /// Like [`Client::call_bytes`]. If the future is dropped, call again with the same key.
    ///
    /// # Errors
    /// [`CallError::KeyedOutcomeUnknown`] unless the cluster has judged the command, because an earlier process may have
    /// sent it. Call again with the same key, and with a new client if the session has ended.
    pub async fn call_bytes(self, payload: Vec<u8>) -> Result<AppliedCommand, CallError> {
        let Self(client, key) = self;
        send(client, key, payload).await.map_err(|error| public_error(key, error))
    }
}

#[cfg(feature = "blocking")]
impl Idempotent<'_, crate::blocking::Client> {
    /// Blocking form of the same method of an async client.
    ///
    /// # Errors
    /// The same as the async method.
    pub fn call_bytes(self, payload: Vec<u8>) -> Result<AppliedCommand, CallError> {
        let Self(client, key) = self;
        client.block_on(Idempotent(client.inner(), key).call_bytes(payload))
    }
}

/// The error must pass through [`public_error`].
pub(crate) async fn send(
    client: &Client,
    key: &str,
    payload: Vec<u8>,
) -> Result<AppliedCommand, CallError> {
    KeyedCommand::new(key, &payload, payload.clone(), None)?.send(client).await
}

/// Keeps an error from saying "not applied" of a command that an earlier attempt or process may have run.
pub(crate) fn public_error(key: &str, error: CallError) -> CallError {
    if is_verdict(&error) { error } else { outcome_unknown(key, &error) }
}
