// Small helpers for timers, random numbers and generators, which work in both Node.js and browsers.

import { QuorateError } from "./errors.ts";

/** The global object, with the parts that only some platforms have. */
const platform = globalThis as unknown as {
  process?: {
    versions?: { node?: string };
    env?: Record<string, string | undefined>;
    on?(event: string, listener: () => void): void;
    getBuiltinModule?(name: string): unknown;
  };
  WebSocketPair?: new () => { 0: { readyState: number } };
  performance?: { now(): number };
  location?: { href: string };
  addEventListener?(event: string, listener: (event: { persisted: boolean }) => void): void;
};

/** The longest time that a timer can have, in milliseconds. With more, it fires at once. */
const TIMER_TIME_MAX = 2 ** 31 - 1;

/** True in a browser. */
const isPage = "isSecureContext" in platform && platform.process?.versions?.node === undefined;

/** Returns a module of Node.js, or `undefined` on other platforms. */
function builtinModule<T>(name: string): T | undefined {
  return platform.process?.getBuiltinModule?.(name) as T | undefined;
}

/** Resolves when `signal` is aborted. The signal must not be aborted yet. */
function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener("abort", resolve));
}

/** Resolves after the time, or as soon as `signal` is aborted. Never rejects. */
function sleep(milliseconds: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal?.aborted ? 0 : milliseconds);
    signal?.addEventListener("abort", wake);
  });
}

/** Like `setTimeout`, but the timer does not keep a process of Node.js alive. */
function setBackgroundTimeout(callback: () => void, milliseconds: number): void {
  const timer = setTimeout(callback, milliseconds) as unknown as { unref?(): void };
  timer.unref?.();
}

/** Returns 32 random hexadecimal digits. */
function randomDigits(): string {
  if (typeof crypto === "undefined") {
    const message = "this platform lacks the global `crypto`; load a polyfill of `getRandomValues`";
    throw new QuorateError("unsupported-platform", message, "no");
  }
  // `randomUUID` is many times faster, but a page has it only with HTTPS.
  const uuid = (crypto as { randomUUID?(): string }).randomUUID?.();
  if (uuid !== undefined) return uuid.replace(/-/g, "");
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/**
 * Calls `interrupt` as soon as the program calls the generator's `return()`. The generator itself
 * handles `return()` only after a pending `next()` has settled, which may be never.
 */
function beforeReturn<T>(
  generator: AsyncGenerator<T, void, void>,
  interrupt: () => void,
): AsyncGenerator<T, void, void> {
  const originalReturn = generator.return.bind(generator);
  generator.return = (value) => {
    interrupt();
    return originalReturn(value);
  };
  return generator;
}

export {
  aborted,
  beforeReturn,
  builtinModule,
  isPage,
  platform,
  randomDigits,
  setBackgroundTimeout,
  sleep,
  TIMER_TIME_MAX,
};
