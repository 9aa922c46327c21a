// A module for ../long-work.test.ts. Its table has had a row upgrade, and it fills that table in several operations.

import { type Context, command, defineModule, query, shouldYield, t, table, timers } from "quorate";

const Task = t.object({ team: t.string(), command: t.string() });
const tasks = table("tasks", t.uint(), Task).version(2);
const rest = timers("rest", t.tuple(t.uint(), t.uint()), fill);

function fill(cx: Context, [from, to]: [number, number]): void {
  for (let id = from; id < to; id++) {
    if (shouldYield(cx)) {
      rest.set(cx, [id, to], cx.time);
      return;
    }
    tasks.set(cx, id, { team: "web", command: `run ${id}` });
  }
}

export default defineModule({
  stateVersion: 2,
  commands: {
    fill: command({ args: t.uint(), handler: (cx, count) => fill(cx, [0, count]) }),
  },
  queries: {
    count: query({ returns: t.uint(), handler: (cx) => tasks.keys(cx).toArray().length }),
  },
});
