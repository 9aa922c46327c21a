// The key-value store that `quorate-bench compare` runs on Restate. Each key is a virtual object.
// Usage: node service.js URL, where URL is the address to listen on.

import { createServer } from "node:http2";
import { argv } from "node:process";
import * as restate from "@restatedev/restate-sdk";

/**
 * @param {restate.ObjectContext} context
 * @param {string} value
 * @returns {Promise<void>}
 */
async function set(context, value) {
	context.set("value", value);
}

/**
 * @param {restate.ObjectSharedContext} context
 * @returns {Promise<string | null>}
 */
function get(context) {
	return context.get("value");
}

const kv = restate.object({
	name: "kv",
	handlers: { set, get: restate.handlers.object.shared(get) },
});

const handler = restate.createEndpointHandler({ services: [kv] });
const { hostname, port } = new URL(argv[2]);
createServer(handler).listen(Number(port), hostname);
