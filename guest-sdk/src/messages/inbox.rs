//! The receiver's side: takes each message once, and keeps a refusal until its sender has seen it.

use super::protocol::{Delivered, Delivery, Message, Peer, Receipt, Refusal};
use super::{MessageHandler, TEXT_BYTES_MAX, records, returned, shortened};
use crate::codec::check_numbers;
use crate::codec::dropped_fields::{self, UnknownNull};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::functions::Values;
use crate::module::Module;
use crate::place::{self, Place};
use crate::store::atomic::atomically;

const INBOX: &str = "quorate.inbox";
/// With so many refusals, a receipt still fits into a value and into a command.
const REFUSALS_MAX: usize = 100;
/// A named error that is too long keeps its name, and so much of its message.
const NAMED_MESSAGE_CHARS_MAX: usize = 128;

pub(super) fn all(cx: &ReadContext<'_>) -> Result<Vec<Receipt>> {
    records::all(cx, INBOX, |receipt: Receipt| Receipt { refusals: Vec::new(), ..receipt })
}

#[inline(never)]
pub(super) fn deliver<M: Module>(
    cx: &mut Context<'_, M>,
    handlers: &[MessageHandler<M>],
    Delivery { from, to, after, skip, give_back, messages }: &Delivery,
) -> Result<Delivered> {
    records::check_peer(&from.service, from.partition)?;
    let place = place::stored(cx)?;
    to.check(place.as_ref()).map_err(|why| Error::reserved(Error::WRONG_PLACE, why))?;
    let key = records::key(INBOX, &from.service, from.partition);
    let before = records::get(cx, &key)?.unwrap_or_else(|| Receipt {
        service: from.service.clone(),
        partition: from.partition,
        ..Receipt::default()
    });
    let mark_at = |at| Some(messages.get(usize::try_from(at).ok()?)?.mark.clone());
    let Some(taken) = before.taken_after(after, mark_at) else {
        // The batch is late, or one side was restored. Only the sender can tell which.
        return Ok(Delivered { receipt: before, stopped: None });
    };
    let (mut receipt, mut stopped) = (Receipt { settled: after.number, ..before.clone() }, None);
    receipt.refusals.retain(|refusal| refusal.number > after.number);
    for (at, message) in (0..).zip(messages).skip(taken as usize) {
        if receipt.refusals.len() >= REFUSALS_MAX {
            break;
        }
        let number = receipt.last.number + 1;
        let result = if at < *skip {
            Ok(())
        } else if at < *give_back {
            Err(returned())
        } else {
            match admit(handlers, place.as_ref(), from, message) {
                Ok((handler, body)) => atomically(cx, |cx| (handler.run)(cx, from, body)),
                Err(why) => {
                    let name = &message.name;
                    stopped = Some(format!("{to} cannot take message {number} ({name}): {why}"));
                    break;
                }
            }
        };
        receipt.last.advance(&message.mark, result.is_err());
        receipt.refusals.extend(result.err().map(|error| refusal(number, &error)));
    }
    if receipt != before {
        place::rely_on(cx)?;
        records::put(cx, &key, &receipt)?;
    }
    Ok(Delivered { receipt, stopped: stopped.map(shortened) })
}

/// Returns the handler of a message and its argument, or the reason why the pair must stop.
#[inline(never)]
fn admit<'a, M>(
    handlers: &'a [MessageHandler<M>],
    place: Option<&Place>,
    from: &Peer,
    message: &Message,
) -> Result<(&'a MessageHandler<M>, Values), String> {
    let handler = handlers.iter().find(|it| it.message.name == message.name);
    let handler = handler.ok_or("the module has no handler for it")?;
    if !handler.from.contains(&from.service.as_str()) {
        return Err(format!("its handler does not accept the sender {}", from.service));
    }
    let (ty, json) = (&handler.message.ty, message.body.get());
    let body = ty.decode(json).map_err(|why| format!("it is unreadable: {why}"))?;
    let read = ty.encode(&*body).map_err(|why| format!("it is unreadable: {why}"))?;
    check_numbers(json.as_bytes(), &read).map_err(|why| format!("it is unreadable: {why}"))?;
    let reread = |json: &str| ty.reread(json);
    if let Some(field) = dropped_fields::find(json, read.get(), &reread, UnknownNull::Ignored) {
        return Err(format!("its handler does not know the field `{field}`"));
    }
    if let Some(path) = handler.message.key {
        let checked = place::key_in(read.get(), path).and_then(|key| place::check_key(place, &key));
        checked.map_err(|error| error.message().to_owned())?;
    }
    Ok((handler, Values::new(vec![body])))
}

fn refusal(number: u64, error: &Error) -> Refusal {
    let payload = Some(error.clone().into_payload()).filter(|it| it.len() <= TEXT_BYTES_MAX);
    let text = payload.unwrap_or_else(|| match error.name() {
        Some(name) => {
            let start: String = error.message().chars().take(NAMED_MESSAGE_CHARS_MAX).collect();
            let message = serde_json::to_string(&start).expect("a string has JSON");
            format!(r#"{{"error":"{name}","message":{message},"fields":null}}"#)
        }
        None => shortened(error.message().to_owned()),
    });
    Refusal { number, code: error.code(), error: text }
}
