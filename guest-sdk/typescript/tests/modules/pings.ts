// A module for ../messages.test.ts, which notes the time of each handler. A ping says whether it is accepted.

import { command, defineModule, message, outbox, query, Refusal, set, t } from "quorate";

const times = set("times", t.timestamp());
const pings = outbox("self/ping", t.boolean(), { onRefused: (cx) => void times.add(cx, cx.time) });

export default defineModule({
  commands: {
    send: command({
      args: t.array(t.boolean()),
      handler(cx, all) {
        times.add(cx, cx.time);
        for (const ping of all) pings.send(cx, ping);
      },
    }),
  },
  queries: {
    times: query({ returns: t.uint(), handler: (cx) => times.keys(cx).toArray().length }),
  },
  messages: {
    ping: message({
      from: ["self"],
      args: t.boolean(),
      handler(cx, isAccepted) {
        times.add(cx, cx.time);
        if (!isAccepted) throw new Refusal(1, "refused");
      },
    }),
  },
});
