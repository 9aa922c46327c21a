// *Requests*: messages from the module to the sessions of clients.

import type { Context } from "./context.ts";
import { declare, registry } from "./registry.ts";
import { type Bytes, host } from "./runtime.ts";
import { emit } from "./store/store.ts";
import { isObject, object } from "./types/object.ts";
import { uuid } from "./types/scalars.ts";
import { type AnyType, encodeJson } from "./types/type.ts";

/**
 * The first byte of the *effect* that asks the host to send a request. The number of sessions, their ids, and the
 * payload follow. An effect is an instruction to the host other than a write, and `emit` adds one.
 */
const SEND_REQUEST = "\x01";

export interface RequestOptions {
  /** Clients receive `{"VARIANT": request}`. A module with several kinds of requests or jobs needs this for each. */
  variant?: string | undefined;
}

export class Requests<T> {
  readonly variant: string | undefined;
  /** The type of the whole payload, with the variant. */
  readonly payload: AnyType;

  constructor(type: AnyType<T>, { variant }: RequestOptions) {
    this.variant = variant;
    this.payload = variant === undefined ? type : object({ [variant]: type });
  }

  /** Sends a request. The cluster repeats it until the client acknowledges it, or its session ends. */
  send(_cx: Context, to: string | readonly string[], request: T): void {
    const sessions = typeof to === "string" ? [to] : to;
    const payload = encodeJson(
      this.payload,
      this.variant === undefined ? request : { [this.variant]: request },
      "the request",
    );
    if (sessions.length > 0) sendRequest(sessions, payload);
  }
}

/** The module's declaration of some requests, or of jobs that it sends as requests. */
export type RequestKind<T> = Requests<T> | { requests: Requests<T> };

/** Reads the JSON of a request with `decode`. The result is empty for a request of another kind. */
export function requestOfKind<T>(
  kind: RequestKind<T>,
  json: unknown,
  decode: (type: AnyType, json: unknown) => unknown,
): T[] {
  // In a module with several kinds, a request is `{"VARIANT": request}`.
  const { variant, payload: type } = "requests" in kind ? kind.requests : kind;
  if (variant === undefined) return [decode(type, json) as T];
  return isObject(json) && variant in json ? [(decode(type, json) as Record<string, T>)[variant] as T] : [];
}

export function sendRequest(sessions: readonly string[], payload: Bytes): void {
  let effect = SEND_REQUEST + host.toLittleEndian(sessions.length, 4);
  for (let at = 0; at < sessions.length; at++) effect += uuid.key.encode(sessions[at]);
  emit(effect + payload);
}

/** Declares a kind of message to the sessions of clients. */
export function requests<T>(type: AnyType<T>, options: RequestOptions = {}): Requests<T> {
  return declare(registry.requests, new Requests(type, options), "requests");
}
