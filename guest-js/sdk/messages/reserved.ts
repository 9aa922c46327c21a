// The reserved commands and queries of a module that has a key, a message or an outbox, and its parts of the schema.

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

/** `relay` is the only authenticated client that may carry messages. */
export function reserveCalls(commands: Calls, queries: Calls, handlers: Handlers, relay: string): void {
  const { toJson } = host;
  // Without `allow`, users are refused.
  const open = <A>(calls: Calls, name: string, args: AnyType<A>, run: (cx: Context, args: A) => Bytes) =>
    calls.reserve(`quorate.${name}`, command({ args, returns: ENCODED, handler: run as never }));
  const checkRelay = ({ caller = relay }: ReadContext) => {
    if (caller !== relay) throw new Refusal(Refusal.FORBIDDEN, `only the client ${relay} may carry messages`);
  };
  const ofRelay = <A>(name: string, args: AnyType<A>, run: (cx: Context, args: A) => object) =>
    open(commands, name, args, (cx, given) => {
      checkRelay(cx);
      return toJson(run(cx, given));
    });

  open(commands, "place", placeType, (_, place) => {
    setPlace(place);
    return "null";
  });
  open(queries, "place", t.null(), () => toJson(storedPlace() ?? null));
  open(queries, "outbox", t.null(), () => toJson({ place: storedPlace() ?? null, pairs: allPairs() }));
  open(queries, "inbox", t.null(), () => toJson(allReceipts()));
  open(queries, "batch", t.object({ ...peer, limit: t.u32() }), (cx, to) => {
    checkRelay(cx);
    return batch(to, to.limit);
  });
  const Route = t.object({ service: t.string(), count: t.u32(), limit: t.u32() });
  ofRelay("route", Route, (_, { service, count, limit }) => route(service, count, limit));
  ofRelay("deliver", Delivery, (cx, delivery) => deliver(cx, handlers, delivery));
  ofRelay("acknowledge", Acknowledgement, acknowledge);
  ofRelay("skip", GiveUp, (cx, to) => giveUp(cx, to, "skip"));
  ofRelay("return", GiveUp, (cx, to) => giveUp(cx, to, "return"));
  ofRelay("resume", t.object(peer), (_, to) => resume(to));
}

export function messagesSchema(handlers: Handlers, sent: Definitions): JsonSchema {
  const entries = [...handlers].map(([name, { type, key, definition }]) => {
    const { from, description } = definition;
    return [
      name,
      { ...type.schema(sent), "x-key": key?.path, "x-from": from, ...(description && { description }) },
    ];
  });
  return Object.fromEntries(entries);
}

export function outboxesSchema(received: Definitions): JsonSchema {
  const services: Record<string, JsonSchema> = Object.create(null);
  for (const { service, message, type, key } of registry.outboxes) {
    services[service] = { ...services[service], [message]: { ...type.schema(received), "x-key": key?.path } };
  }
  return services;
}
