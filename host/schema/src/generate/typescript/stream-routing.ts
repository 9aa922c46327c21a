// Runs the command of the client's method `stream` at the partition of its key, in a session of its own.
// The command's *route* chooses that partition.
//
// The stream tries a different partition only while its command has had no effect. There are two cases:
//
// - The partition was split before the session could open.
// - The module *forwards* the command: it answers that the row is in a different partition (`routes.ts`).
//
// A later split ends the session, and with it the stream.

import type { QuorateStreamOptions } from "./client.ts";
import { ForwardedError } from "./errors.ts";
import { beforeReturn } from "./platform.ts";
import type { CallRoute } from "./routes.ts";

function streamAlong<N>(
  route: CallRoute,
  command: unknown,
  options: QuorateStreamOptions,
): AsyncGenerator<N, void, void> {
  let requests: AsyncGenerator<N, void, void> | undefined;
  let hasStopped = false;

  async function* loop(): AsyncGenerator<N, void, void> {
    while (!hasStopped) {
      // The choice gets no user's token. "no" tells a possible error that the command has had no effect.
      const partition = route.choose(undefined, "no");
      // `fork` gives a new connection to the partition's cluster, with a session that has not opened yet.
      const { session } = route.scope.linkTo(partition).fork({});
      requests = session.requests(command, options, { closesAtEnd: true });
      try {
        yield* requests;
        return;
      } catch (error) {
        // A session gets its id when it opens, and the command is sent only after that.
        const hadNoEffect = session.id === "" || error instanceof ForwardedError;
        if (!hadNoEffect) throw error;
        // This throws if the error leads nowhere. Otherwise the next `choose` returns the new partition.
        route.follow(error, partition, undefined);
      }
    }
  }

  // If the program leaves its loop, stop at once, even while the session waits for the module.
  return beforeReturn(loop(), () => {
    hasStopped = true;
    void requests?.return();
  });
}

export { streamAlong };
