//! [`Outbox`], with which a module sends messages to another service or partition.
//!
//! An outbox is a collection that stores the body of each waiting message. The order of the messages is kept
//! separately, in the queues of `messages/pairs.rs`.

use std::marker::PhantomData;

use quorate_layout::place::is_name;

use crate::codec::Json;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::functions::{Payload, ValueType, Values};
use crate::messages::{MessageType, pairs};
use crate::module::Module;
use crate::place::key_in;
use crate::store::declaration::Declaration;
use crate::store::division::Division;
use crate::store::migration::stored::Stored;
use crate::store::{Collection, handle};

/// Maximum length of a message in JSON, in bytes.
const MESSAGE_BYTES_MAX: usize = 128 << 10;

/// The key of a stored body: the receiving partition, and the message's sequence number in the queue for that
/// partition.
type BodyKey = (u8, u64);

/// Sends messages of the type `T` to a service. It needs [`#[module]`](macro@crate::module), and a function with
/// `#[refused]`, which handles a message that the receiver has refused.
///
/// A message is atomic with the operation that sends it. It takes effect exactly once, and after all earlier
/// messages between the same two partitions. If the receiver's handler returns an error, the sender's `#[refused]`
/// function is called with the message and the error.
///
/// ```
/// # use quorate_guest::prelude::*;
/// const CHARGES: Outbox<u64> = Outbox::new("billing/charge");
/// const UNPAID: Item<u64> = Item::new("unpaid");
///
/// struct Orders;
///
/// #[module(name = "orders", collections(UNPAID))]
/// impl Orders {
///     #[command]
///     fn buy(cx: &mut Context<Self>, cents: u64) -> Result<()> {
///         CHARGES.send(cx, &cents)
///     }
///
///     #[refused(CHARGES)]
///     fn declined(cx: &mut Context<Self>, cents: u64, _why: Error) -> Result<()> {
///         UNPAID.set(cx, &cents)
///     }
/// }
///
/// assert_eq!(quorate_sim::Sim::native::<Orders>().buy(250), Ok(()));
/// ```
pub struct Outbox<T> {
    declaration: Declaration,
    /// The position of the slash in the name, `SERVICE/MESSAGE`.
    slash: usize,
    /// The path of the message's field that has the partition key. See [`Outbox::key`].
    key: Option<&'static str>,
    /// The number of messages that may wait for one partition.
    capacity: u64,
    message: PhantomData<fn() -> T>,
}

impl<T> Outbox<T> {
    /// Creates a handle from the names of the receiving service and of its handler: `"billing/charge"`. The service
    /// `self` is the module's own, whatever its name is.
    ///
    /// # Panics
    /// Unless both names consist of `a-z`, `0-9`, `-` and `_`, with at most 64 bytes in all. In a `const`, this is a
    /// compile-time error.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        let bytes = name.as_bytes();
        let mut slash = 0;
        while slash < bytes.len() && bytes[slash] != b'/' {
            slash += 1;
        }
        let is_valid = match bytes.split_at(slash) {
            (service, [_, message @ ..]) => is_name(service) && is_name(message),
            _ => false,
        };
        assert!(is_valid, "name the service and the message, like \"billing/charge\"");
        Self {
            declaration: Declaration::new(name),
            slash,
            key: None,
            capacity: 100_000,
            message: PhantomData,
        }
    }

    /// Names the field of the message's JSON that selects the receiving partition: `"account"`, `"order.id"`, or `""`
    /// for the message itself. It is a string or an integer. Without a key, messages go to partition 1.
    #[must_use]
    pub const fn key(mut self, field: &'static str) -> Self {
        self.key = Some(field);
        self
    }

    /// Sets the number of messages that may wait for one partition, 100,000 by default.
    #[must_use]
    pub const fn capacity(mut self, messages: u64) -> Self {
        self.capacity = messages;
        self
    }
}

impl<T: Payload> Outbox<T> {
    /// Sends a message, if this operation succeeds.
    ///
    /// # Errors
    /// [`Error::OUTBOX_FULL`]; [`Error::VALUE_TOO_LARGE`] if the message has more than 128 KiB in JSON;
    /// [`Error::NOT_ENCODABLE`], also if it lacks its key.
    ///
    /// # Panics
    /// If the module has no function with `#[refused]` for this outbox.
    pub fn send<M: Module>(&self, cx: &mut Context<'_, M>, message: &T) -> Result<()> {
        // A module without any code for messages fails to compile. One that lacks only this outbox's function panics.
        const { assert!(M::__MESSAGING.is_some(), "an `Outbox` needs a function with `#[refused]`") };
        let name = self.declaration.name.0;
        let has_handler = M::__MESSAGING.is_some_and(|messaging| {
            messaging.outboxes.iter().any(|handler| handler.message.name == name)
        });
        assert!(has_handler, "the outbox {name:?} needs a function with #[refused]");
        // Called only for its check. It panics if this constant is not among the module's
        // collections. These include each outbox that a `#[refused(..)]` names.
        cx.store_for(&self.declaration);

        let body = self.declaration.name.encode_value::<T, Json>(message)?;
        if body.len() > MESSAGE_BYTES_MAX {
            let text =
                format!("a message of {} bytes, at most {MESSAGE_BYTES_MAX} are sent", body.len());
            return Err(Error::reserved(Error::VALUE_TOO_LARGE, text));
        }
        let key = self.key_of(&body).map_err(|error| self.declaration.name.unstorable(error))?;
        let service = &name[..self.slash];
        let message_name = &name[self.slash + 1..];
        pairs::send(cx, service, message_name, key.as_deref(), &body, self.capacity)
    }

    /// Returns the partition key of an encoded message, if this outbox has keys.
    fn key_of(&self, body: &[u8]) -> Result<Option<String>> {
        let Some(path) = self.key else { return Ok(None) };
        key_in(&String::from_utf8_lossy(body), path).map(Some)
    }

    /// Describes the type of the messages. `#[module]` calls this for the outbox of each `#[refused]` function.
    #[doc(hidden)]
    pub const fn __message(&self) -> MessageType {
        MessageType { name: self.declaration.name.0, key: self.key, ty: ValueType::of::<T>() }
    }

    /// Gives a refused message its type back, for the `#[refused]` function.
    #[doc(hidden)]
    pub fn __take(&self, mut values: Values) -> T {
        values.take()
    }
}

handle!(Outbox<T>, |this| this.declaration);

impl<T: Payload, M: Module> Collection<M> for Outbox<T> {
    fn name(&self) -> &'static str {
        self.declaration.name.0
    }

    fn division(&self) -> Division<'_, M> {
        // A split copies no messages, because they are all delivered before it ends.
        Division::Skipped
    }

    fn stored(&self) -> Vec<Stored> {
        vec![Stored::new::<BodyKey, T, Json>(self.declaration.name.0, "outbox")]
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        self.declaration.name.check_entry::<BodyKey, T, Json>(key, value)
    }
}
