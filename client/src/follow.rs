//! Follows a feed of a module. Only with the feature `typed`.
//!
//! The client repeats the feed's query with an advancing position (`quorate_layout::feeds`). So the cluster keeps
//! nothing for a consumer, and a new leader needs no handover. After the last event, the client waits for the next log
//! entry, and asks again.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_guest::{Caller, FeedEvent, FeedPage, Module, TypedCall};
use quorate_layout::calls::after_query;
use quorate_layout::feeds::query_after;
use quorate_protocol::LogIndex;
use quorate_protocol::v2::Consistency;

use crate::typed::{decode_answer, payload};
use crate::{
    AppliedCommand, CallError, Client, NotAppliedReason, PartitionedClient, QueryAnswer,
    TypedCallError,
};

/// While log entries bring no events, the pause between two queries grows from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Follows a query of a `#[module]` that returns the pages of a [`Feed`](quorate_guest::Feed). Commands run as usual.
///
/// ```no_run
/// # use quorate_guest::prelude::*;
/// # use quorate_guest::{Feed, FeedPage};
/// # const PRICES: Feed<u64> = Feed::new("prices");
/// # struct Market;
/// # #[module(collections(PRICES))]
/// # impl Market {
/// #     #[query]
/// #     fn prices(cx: &ReadContext, after: Option<String>) -> Result<FeedPage<u64>> {
/// #         PRICES.read(cx, after.as_deref())
/// #     }
/// # }
/// # async fn example(client: quorate_client::Client, saved_position: Option<String>)
/// # -> std::result::Result<(), quorate_client::TypedCallError> {
/// use quorate_client::Follow;
///
/// let mut prices = Follow(&client).prices(saved_position).await?;
/// loop {
///     let price = prices.next().await?;
///     println!("{} cents, at {}", price.event, price.position);
/// }
/// # }
/// # fn main() {}
/// ```
///
/// With a [`PartitionedClient`], the query needs a partition key. Otherwise follow each of its partitions.
#[derive(Debug, Clone, Copy)]
pub struct Follow<C>(pub C);

/// The consumer's end of a feed with pages of the type `P`. It holds one page at most. [`Follow`] has an example.
#[derive(Debug)]
pub struct Follower<P> {
    call: TypedCall<P>,
    pages: PageReader,
    /// The rest of the current page, with its next event last.
    page: Option<P>,
}

impl<P: 'static> Follower<P> {
    async fn open(source: Source, call: TypedCall<P>) -> Result<Self, TypedCallError> {
        let pages = PageReader::open_at(source, payload(&call)?).await?;
        Ok(Self { call, pages, page: None })
    }
}

impl<E: 'static> Follower<FeedPage<E>> {
    /// Returns the next event, and waits for it as long as it takes. Each event comes once and in order, also across
    /// changes of the leader and deployments. Cancel-safe.
    ///
    /// # Errors
    /// An error of the query, such as [`FEED_TRIMMED`](quorate_guest::Error::FEED_TRIMMED) or
    /// [`FEED_OTHER_HISTORY`](quorate_guest::Error::FEED_OTHER_HISTORY), or the end of the session. An error skips
    /// nothing: a further call asks for the same event again.
    pub async fn next(&mut self) -> Result<FeedEvent<E>, TypedCallError> {
        loop {
            if let Some(event) = self.page.as_mut().and_then(|page| page.events.pop()) {
                return Ok(event);
            }
            let answer = self.pages.read().await?;
            let QueryAnswer { applied_index, answer: mut page } =
                decode_answer(&self.call, answer)?;
            self.pages.advance(&page.next, applied_index)?;
            page.events.reverse();
            self.page = Some(page);
        }
    }
}

impl<'a, M: Module> Caller<M> for Follow<&'a Client> {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<Follower<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Caller::<M>::send_command(self.0, call)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Box::pin(Follower::open(Source::Cluster(self.0.clone()), call))
    }
}

impl<'a, M: Module> Caller<M> for Follow<&'a PartitionedClient> {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<Follower<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Caller::<M>::send_command(self.0, call)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Box::pin(async move {
            let key = call.key().ok_or(TypedCallError::NoKey)?.to_owned();
            Follower::open(Source::Service { client: self.0.clone(), key }, call).await
        })
    }
}

/// Blocking form of [`Follower`]: an iterator over the events that never ends. Stop at its first error.
#[cfg(feature = "blocking")]
#[derive(Debug)]
pub struct BlockingFollower<P> {
    client: crate::blocking::Client,
    follower: Follower<P>,
}

#[cfg(feature = "blocking")]
impl<E: 'static> Iterator for BlockingFollower<FeedPage<E>> {
    type Item = Result<FeedEvent<E>, TypedCallError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.client.block_on(self.follower.next()))
    }
}

#[cfg(feature = "blocking")]
impl<M: Module> Caller<M> for Follow<&crate::blocking::Client> {
    type Response<T: Send + 'static> = Result<AppliedCommand<T>, TypedCallError>;
    type Answer<T: Send + 'static> = Result<BlockingFollower<T>, TypedCallError>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Caller::<M>::send_command(self.0, call)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        let source = Source::Cluster(self.0.inner().clone());
        let follower = self.0.block_on(Follower::open(source, call))?;
        Ok(BlockingFollower { client: self.0.clone(), follower })
    }
}

/// The cluster that has the feed.
#[derive(Debug)]
enum Source {
    Cluster(Client),
    /// The partition that owns `key`. All its queries are linearizable.
    Service {
        client: PartitionedClient,
        key: String,
    },
}

impl Source {
    async fn ask(
        &self,
        query: Vec<u8>,
        consistency: Consistency,
    ) -> Result<QueryAnswer, TypedCallError> {
        match self {
            Self::Cluster(client) => Ok(client.query_with(consistency, query).await?),
            Self::Service { client, key } => client.query_bytes(key, query).await,
        }
    }
}

/// Reads the pages of a feed, without decoding them. After each `read`, call `advance`.
#[derive(Debug)]
pub struct PageReader {
    source: Source,
    /// The query for the next page.
    query: Vec<u8>,
    /// The position in `query`. It is unknown before the first page.
    after: Option<String>,
    /// The answer that `open` has fetched.
    first_page: Option<QueryAnswer>,
    idle: Option<Idle>,
}

/// The state of a reader that has read all events.
#[derive(Debug, Clone, Copy)]
struct Idle {
    /// The feed has no further event up to this log entry.
    index: LogIndex,
    pause: Duration,
}

impl PageReader {
    /// Fetches the first page of a feed query, and so fixes the meaning of the position `now`.
    ///
    /// # Errors
    /// As [`Client::query_bytes`].
    pub async fn open(client: &Client, query: Vec<u8>) -> Result<Self, TypedCallError> {
        Self::open_at(Source::Cluster(client.clone()), query).await
    }

    async fn open_at(source: Source, query: Vec<u8>) -> Result<Self, TypedCallError> {
        let first_page = Some(source.ask(query.clone(), Consistency::Linearizable).await?);
        Ok(Self { source, query, after: None, first_page, idle: None })
    }

    /// Returns the next page, which may be empty. Cancel-safe.
    ///
    /// # Errors
    /// As [`Client::query_bytes`], but this outlasts any number of timeouts.
    pub async fn read(&mut self) -> Result<QueryAnswer, TypedCallError> {
        if let Some(page) = self.first_page.take() {
            return Ok(page);
        }
        if let Some(idle) = self.idle {
            self.wait(idle).await;
        }
        // Stale data only delays events, and saves the leader a round of messages.
        let mut consistency = Consistency::Stale;
        loop {
            match self.source.ask(self.query.clone(), consistency).await {
                Err(TypedCallError::Call(CallError::NotApplied {
                    reason: NotAppliedReason::Deadline,
                })) => {}
                // A node that is behind takes the position for that of another history.
                Err(_) if consistency == Consistency::Stale => {
                    consistency = Consistency::Linearizable
                }
                outcome => return outcome,
            }
        }
    }

    /// Returns once the feed may have a new event. After an error, the next query finds out what is wrong.
    async fn wait(&self, Idle { index, pause }: Idle) {
        // A sleep of zero would still last until the timer's next tick.
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        loop {
            let answer = self.source.ask(after_query(index.get()), Consistency::Stale).await;
            if !answer.is_ok_and(|answer| answer.applied_index == index) {
                return;
            }
        }
    }

    /// Moves behind a page, given its field `next` and the index of its answer.
    ///
    /// # Errors
    /// [`TypedCallError::NotEncodable`] if the query has no named arguments.
    pub fn advance(&mut self, next: &str, applied_index: LogIndex) -> Result<(), TypedCallError> {
        if self.after.as_deref() == Some(next) {
            let grown = |idle: Idle| (2 * idle.pause).clamp(PAUSE_MIN, PAUSE_MAX);
            self.idle =
                Some(Idle { index: applied_index, pause: self.idle.map_or(Duration::ZERO, grown) });
            return Ok(());
        }
        self.query =
            query_after(&self.query, next).ok_or(TypedCallError::NotEncodable)?.into_bytes();
        self.after = Some(next.to_owned());
        self.idle = None;
        Ok(())
    }

    /// Returns true if the last page has shown that the feed has no further event yet.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.idle.is_some()
    }
}
