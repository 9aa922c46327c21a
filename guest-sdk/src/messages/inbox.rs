//! The receiver's side of messages between clusters: runs the handler of each message exactly once.
//!
//! One sender and one receiver form a *pair*, whose messages are numbered. The *relay*, a separate process, brings them
//! in batches, and may bring a batch twice. So the receiver stores a [`Receipt`] for each sender, which says up to
//! which message it has *taken* them, that is, dealt with them for good.
//!
//! For example, a batch has the messages 6 to 9, so its field `after` names message 5. The receipt's field `last` names
//! message 7. The receiver ignores 6 and 7, and goes on with 8, which ends in one of three ways:
//!
//! - The handler succeeds. The message is taken, and 9 follows.
//! - The handler returns an error, and its changes are undone. The message is taken too, and 9 follows. The receipt
//!   keeps the error as a *refusal*, until a batch with an `after` of 8 or more shows that the sender has seen it.
//! - No handler can run, for example because the message is unreadable. The pair is then *stopped*: neither 8 nor 9 is
//!   taken, and the response says why.

use quorate_layout::messages::{
    Delivered, Delivery, Message, Misplaced, OWN_SERVICE, Peer, Receipt, Refusal,
};
use quorate_layout::names::INBOX;
use quorate_layout::pairs::receipt_key;
use quorate_layout::place::Place;

use super::{MessageHandler, TEXT_BYTES_MAX, records, returned, shortened};
use crate::codec::check_numbers;
use crate::codec::dropped_fields::{self, UnknownNull};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::functions::Values;
use crate::ids;
use crate::isolation::isolated;
use crate::module::Module;
use crate::place;
use crate::split::forwards;
use crate::store::atomic::atomically;

/// The receiver takes no more messages while it keeps this many refusals. The limit lets a receipt
/// fit into a stored value and into a command.
const REFUSALS_MAX: usize = 100;
/// A named error that is too long keeps its name, and this many characters of its message.
const NAMED_MESSAGE_CHARS_MAX: usize = 128;

/// Returns the receipts for all senders, without their refusals.
pub(super) fn all(cx: &ReadContext<'_>) -> Result<Vec<Receipt>> {
    records::all(cx, INBOX, |receipt: Receipt| Receipt { refusals: Vec::new(), ..receipt })
}

/// Runs `quorate.deliver`: takes the messages of a batch that are new, in order.
#[inline(never)]
pub(super) fn deliver<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[MessageHandler<M>],
    delivery: &Delivery,
) -> Result<Delivered> {
    let Delivery { from, to, after, messages, .. } = delivery;
    records::check_peer(&from.service, from.partition)?;
    // The *place* says which partition this cluster is, such as `bank 2 of 4`. The batch must be meant for this place.
    // A cluster that has never been made a partition accepts only `1 of 1`.
    let place = place::stored(cx)?;
    to.check(place.as_ref()).map_err(|why| Error::reserved(Error::WRONG_PLACE, why))?;

    let key = receipt_key(&from.service, from.partition);
    let old_receipt = records::get(cx, &key)?.unwrap_or_else(|| Receipt {
        service: from.service.clone(),
        partition: from.partition,
        ..Receipt::default()
    });
    // A *mark* is the random id of a message. A sender that was restored from a backup gives old numbers to new
    // messages, and the receiver notices this because their marks differ.
    let mark_at = |offset: u64| {
        let message = messages.get(usize::try_from(offset).ok()?)?;
        Some(message.mark.clone())
    };
    let Some(already_taken) = old_receipt.taken_after(after, mark_at) else {
        // The batch does not fit the receipt: it is late, or one side was restored from a backup. Only the sender can
        // tell which, so answer with the unchanged receipt.
        return Ok(Delivered { receipt: old_receipt, stopped: None, elsewhere: Vec::new() });
    };

    // The sender has seen all refusals up to `after`, so the receipt forgets them. `settled` says up to which message.
    let mut receipt = Receipt { settled: after.number, ..old_receipt.clone() };
    receipt.refusals.retain(|refusal| refusal.number > after.number);

    let delivered = take_messages(cx, handlers, place.as_ref(), delivery, already_taken, receipt)?;
    if delivered.receipt != old_receipt {
        // If this cluster is not a partition, it has now taken messages for all keys. `rely_on` records that, so that
        // the cluster cannot become one of several partitions later.
        place::rely_on(cx)?;
        records::put(cx, &key, &delivered.receipt)?;
    }
    Ok(delivered)
}

/// Takes the messages of a batch, except the first `already_taken`, and records each in `receipt`. Ends early if the
/// pair stops, or if the receipt is full of refusals.
fn take_messages<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[MessageHandler<M>],
    place: Option<&Place>,
    delivery: &Delivery,
    already_taken: u64,
    mut receipt: Receipt,
) -> Result<Delivered> {
    let Delivery { from, to, skip, give_back, messages, .. } = delivery;
    // A service is frozen for the last step of a split, which waits until its outboxes are empty. So messages between
    // its own partitions still pass. Those of other services wait, because their handlers could refill the outboxes.
    let is_own_service = from.service == OWN_SERVICE || from.service == to.service;
    let must_wait = cx.is_frozen() && !is_own_service;

    for (offset, message) in (0..).zip(messages).skip(already_taken as usize) {
        if receipt.refusals.len() >= REFUSALS_MAX {
            break;
        }
        if must_wait {
            let stopped = Some(shortened(format!("{to} is being split")));
            return Ok(Delivered { receipt, stopped, elsewhere: Vec::new() });
        }
        // An operator may have decided that the first messages must not run. Both counts begin at the first message:
        // with `skip` 1 and `give_back` 3, the first message is taken without effect, and the next two are refused.
        let result = if offset < *skip {
            Ok(())
        } else if offset < *give_back {
            Err(returned())
        } else {
            // Decoding the message runs the author's code too, so it is isolated with the handler.
            let handled = cx.isolated(|cx| {
                admit(cx, handlers, place, from, message).map(|admitted| admitted.run(cx, from))
            });
            match handled {
                Ok(result) => result,
                Err(why) => return stop_at(cx, handlers, delivery, offset as usize, &why, receipt),
            }
        };
        record_taken(&mut receipt, message, result);
    }
    Ok(Delivered { receipt, stopped: None, elsewhere: Vec::new() })
}

/// Records the next message in the receipt. If `result` is an error, the receipt keeps it as a refusal.
fn record_taken(receipt: &mut Receipt, message: &Message, result: Result<()>) {
    let number = receipt.last.number + 1;
    receipt.last.advance(&message.mark, result.is_err());
    if let Err(error) = result {
        receipt.refusals.push(Refusal { number, code: error.code(), error: error_text(&error) });
    }
}

/// Returns the response that stops the pair at the batch's message `offset`, which [`admit`] has rejected.
fn stop_at<M>(
    cx: &ReadContext<'_>,
    handlers: &[MessageHandler<M>],
    delivery: &Delivery,
    offset: usize,
    why: &str,
    receipt: Receipt,
) -> Result<Delivered> {
    let to = &delivery.to;
    let number = receipt.last.number + 1;
    let name = &delivery.messages[offset].name;
    let reason = format!("{to} cannot take message {number} ({name}): {why}");
    // If this partition comes from a split, the message may belong to the other half. Then list the messages that the
    // sender must reroute.
    let elsewhere =
        if place::is_halved(cx)? { misplaced(cx, handlers, delivery, offset) } else { Vec::new() };
    Ok(Delivered { receipt, stopped: Some(shortened(reason)), elsewhere })
}

/// Lists the messages from `first` on that belong to another partition. The list ends before a message that cannot be
/// admitted: its partition key is unknown, and a later message with the same key must not overtake it.
#[inline(never)]
fn misplaced<M>(
    cx: &ReadContext<'_>,
    handlers: &[MessageHandler<M>],
    delivery: &Delivery,
    first: usize,
) -> Vec<Misplaced> {
    let mut listed = Vec::new();
    for message in &delivery.messages[first..] {
        // Pass no place, so that `admit` returns the hash even for a key of another partition.
        let admitted = || admit(cx, handlers, None, &delivery.from, message);
        let Ok(key_hash) = isolated(|| admitted().map(|admitted| admitted.key_hash)) else { break };
        if let Some(hash) = key_hash
            && !delivery.to.owns(hash)
        {
            listed.push(Misplaced { mark: message.mark.clone(), hash });
        }
    }
    listed
}

/// A message that is ready for its handler.
struct Admitted<'a, M> {
    handler: &'a MessageHandler<M>,
    body: Values,
    /// The hash that selects the partition, if the handler has a key.
    key_hash: Option<u32>,
}

impl<M: Module> Admitted<'_, M> {
    /// Runs the handler, and undoes its changes if it fails.
    fn run(self, cx: &mut Context<'_, M>, from: &Peer) -> Result<()> {
        let Self { handler, body, key_hash } = self;
        let result = atomically(cx, |cx| {
            // Keep the handler's new ids in the partition of the message's key (`ids.rs`).
            ids::set_key(cx, key_hash);
            cx.begin_delivery();
            (handler.run)(cx, from, body)
        });
        cx.advance_time();
        result
    }
}

/// Finds the handler of a message, and decodes its body without loss. The error is the reason why
/// the pair must stop.
#[inline(never)]
fn admit<'a, M>(
    cx: &ReadContext<'_>,
    handlers: &'a [MessageHandler<M>],
    place: Option<&Place>,
    from: &Peer,
    message: &Message,
) -> Result<Admitted<'a, M>, String> {
    let handler = handlers.iter().find(|handler| handler.message.name == message.name);
    let handler = handler.ok_or("the module has no handler for it")?;
    if !handler.from.contains(&from.service.as_str()) {
        return Err(format!("its handler does not accept the sender {}", from.service));
    }

    let ty = &handler.message.ty;
    let sent = message.body.get();
    let body = ty.decode(sent).map_err(|why| format!("it is unreadable: {why}"))?;

    // Encoding the body again shows whether decoding has rounded a number or dropped a field.
    let kept = ty.encode_raw(&*body).map_err(|why| format!("it is unreadable: {why}"))?;
    check_numbers(sent.as_bytes(), &kept).map_err(|why| format!("it is unreadable: {why}"))?;
    let reread = |json: &str| ty.reread(json);
    if let Some(field) = dropped_fields::find(sent, kept.get(), &reread, UnknownNull::Ignored) {
        return Err(format!("its handler does not know the field `{field}`"));
    }

    // Returns the hash of the partition key in the body's field `path`, and fails if it belongs to another partition.
    // The key may be the id of a row that a split has moved along with its owner. `hash_of` then returns the owner's
    // hash.
    let own_hash_at = |path: &str| -> Result<u32> {
        let hash = forwards::hash_of(cx, &place::key_in(kept.get(), path)?, handler.id_of)?;
        place::check_hash(place, hash)?;
        Ok(hash)
    };
    let key_hash = handler.message.key.map(own_hash_at).transpose();
    let key_hash = key_hash.map_err(|error| error.message().to_owned())?;
    Ok(Admitted { handler, body: Values::new(vec![body]), key_hash })
}

/// Returns the payload of an error, for a [`Refusal`]. If it is longer than 1 KiB, only the start of the error's
/// message is left. A named error then stays JSON, with its name, that start, and `null` as fields.
fn error_text(error: &Error) -> String {
    let payload = error.clone().into_payload();
    if payload.len() <= TEXT_BYTES_MAX {
        return payload;
    }
    let Some(name) = error.name() else { return shortened(error.message().to_owned()) };
    let start: String = error.message().chars().take(NAMED_MESSAGE_CHARS_MAX).collect();
    let message = serde_json::to_string(&start).expect("a string has JSON");
    format!(r#"{{"error":"{name}","message":{message},"fields":null}}"#)
}
