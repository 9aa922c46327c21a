// The interface that the library adds to a module that has a partition key, or accepts or sends messages: the reserved
// commands and queries `quorate.*`, which relays and operators call, and the description of its messages in the schema
// (specified in guest-sdk/src/place.rs and guest-sdk/src/messages.rs).
//
// A *relay* is the process that carries messages between clusters. A cluster's *place* says which partition of which
// service it is. pairs.ts has the sender's side of these calls, and inbox.ts the receiver's.

import { type Calls, ENCODED } from "../calls.ts";
import type { Context, ReadContext } from "../context.ts";
import { Refusal } from "../errors.ts";
import { command } from "../functions.ts";
import { placeType, setPlace, storedPlace } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import type { Definitions, JsonSchema } from "../types/definitions.ts";
import { t } from "../types/t.ts";
import type { AnyType } from "../types/type.ts";
import { allReceipts, Delivery, deliver, type Handlers } from "./inbox.ts";
import { Acknowledgement, acknowledge, allPairs, batch, GiveUp, giveUp, resume, route } from "./pairs.ts";
import { peer } from "./records.ts";

const BatchQuery = t.object({ ...peer, limit: t.u32() });
const Route = t.object({ service: t.string(), count: t.u32(), limit: t.u32() });

/** Adds the function `quorate.NAME`, whose handler returns JSON. It has no `allow`, so users are refused. */
function reserve<A>(
  calls: Calls,
  name: string,
  args: AnyType<A>,
  run: (cx: Context, args: A) => Bytes,
): void {
  // `ENCODED` marks the handler's result as JSON that is already encoded.
  // `command` also builds the queries. Only `calls` decides which kind the function is.
  calls.reserve(`quorate.${name}`, command({ args, returns: ENCODED, handler: run as never }));
}

/** Adds all reserved commands and queries. `relay` names the only authenticated client that may carry messages. */
export function reserveCalls(commands: Calls, queries: Calls, handlers: Handlers, relay: string): void {
  const { toJson } = host;

  // Any client may call these.
  reserve(commands, "place", placeType, (_, place) => {
    setPlace(place);
    return "null";
  });
  reserve(queries, "place", t.null(), () => toJson(storedPlace() ?? null));
  reserve(queries, "outbox", t.null(), () => toJson({ place: storedPlace() ?? null, pairs: allPairs() }));
  reserve(queries, "inbox", t.null(), () => toJson(allReceipts()));

  // Only the relay may call the rest. In a cluster without identities, callers have no name, and all of them pass.
  const checkRelay = ({ caller }: ReadContext) => {
    if (caller === undefined || caller === relay) return;
    throw new Refusal(Refusal.FORBIDDEN, `only the client ${relay} may carry messages`);
  };
  reserve(queries, "batch", BatchQuery, (cx, to) => {
    checkRelay(cx);
    return batch(to, to.limit);
  });
  const relayCommand = <A>(name: string, args: AnyType<A>, run: (cx: Context, args: A) => object) =>
    reserve(commands, name, args, (cx, given) => {
      checkRelay(cx);
      return toJson(run(cx, given));
    });
  relayCommand("route", Route, (_, { service, count, limit }) => route(service, count, limit));
  relayCommand("deliver", Delivery, (cx, delivery) => deliver(cx, handlers, delivery));
  relayCommand("acknowledge", Acknowledgement, acknowledge);
  relayCommand("skip", GiveUp, (cx, order) => giveUp(cx, order, "skip"));
  relayCommand("return", GiveUp, (cx, order) => giveUp(cx, order, "return"));
  relayCommand("resume", t.object(peer), (_, to) => resume(to));
}

/** Describes the messages that the module accepts, by name. `sent` collects the types that are sent to the module. */
export function messagesSchema(handlers: Handlers, sent: Definitions): JsonSchema {
  const entries = [...handlers].map(([name, { type, key, idOf, definition }]) => {
    const schema: JsonSchema = { ...type.schema(sent), "x-key": key?.path, "x-from": definition.from };
    if (idOf !== undefined) schema["x-id-of"] = idOf;
    if (definition.description) schema.description = definition.description;
    return [name, schema];
  });
  return Object.fromEntries(entries);
}

/**
 * Describes the messages that the module sends, by service and name. `received` collects their named types: the schema
 * takes the view of the other side, which receives them.
 */
export function outboxesSchema(received: Definitions): JsonSchema {
  const services: Record<string, JsonSchema> = Object.create(null);
  for (const { service, message, type, key } of registry.outboxes) {
    const schema = { ...type.schema(received), "x-key": key?.path };
    services[service] = { ...services[service], [message]: schema };
  }
  return services;
}
