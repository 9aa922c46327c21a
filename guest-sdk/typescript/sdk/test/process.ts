// The process of the simulator. All simulations of a test file share it, so it compiles a module only once.

import { spawn } from "node:child_process";
import type { Socket } from "node:net";
import { dirname, join, resolve } from "node:path";
import { createInterface } from "node:readline";

export interface LogLine {
  level: "error" | "warn" | "info" | "debug" | "trace";
  text: string;
}

/** The answer to a step. It has exactly one of the optional fields. */
export interface Answer {
  ok?: unknown;
  error?: { code: number; payload: string };
  trap?: { name: string; detail: string | null };
  refused?: string;
  "not-activated"?: { slug: string; text: string };
  problem?: string;
  time: number;
  fuel: number;
  logs: LogLine[];
}

type Send = (step: object) => Promise<Answer>;

/** A step that waits for its answer. */
interface WaitingStep {
  resolve: (answer: Answer) => void;
  reject: (error: Error) => void;
}

let running: Send | undefined;

export function environment(name: "QUORATE_BINARY" | "QUORATE_MODULE"): string {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set: run the tests with \`quorate module test\``);
  return value;
}

/** Returns the path of the compiled module. `quorate module test` sets `QUORATE_MODULE`. */
export function pathOf({ module }: { module?: string }): string {
  const main = environment("QUORATE_MODULE");
  if (module === undefined) return main;
  return module.endsWith(".wasm") ? resolve(module) : join(dirname(main), "tests", `${module}.wasm`);
}

export function send(step: object): Promise<Answer> {
  running ??= start();
  return running(step);
}

function start(): Send {
  const command = ["module", "run", environment("QUORATE_MODULE"), "--interactive"];
  const child = spawn(environment("QUORATE_BINARY"), command, { stdio: ["pipe", "pipe", "inherit"] });
  const waiting: WaitingStep[] = [];
  let failure: Error | undefined;
  // Node.js may exit whenever no answer is awaited. The simulator then sees the end of its input.
  const keepAlive = () => {
    for (const handle of [child, child.stdin as Socket, child.stdout as Socket]) {
      if (waiting.length > 0) handle.ref();
      else handle.unref();
    }
  };
  const fail = (error: Error) => {
    failure ??= error;
    for (const { reject } of waiting.splice(0)) reject(failure);
  };
  child.on("error", fail);
  child.on("close", (code, signal) =>
    fail(new Error(`the simulator has ended with ${signal ?? `exit code ${code}`}`)),
  );
  // The event "close" follows, with a better reason.
  child.stdin.on("error", () => {});
  createInterface({ input: child.stdout }).on("line", (line) => {
    waiting.shift()?.resolve(JSON.parse(line));
    keepAlive();
  });
  return (step) =>
    new Promise((resolve, reject) => {
      if (failure) return reject(failure);
      waiting.push({ resolve, reject });
      keepAlive();
      child.stdin.write(`${JSON.stringify(step)}\n`);
    });
}
