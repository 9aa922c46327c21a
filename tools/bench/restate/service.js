// The key-value store that `quorate-bench compare` runs on Restate. Each key is a virtual object.
// Usage: node service.js URL, where URL is the address to listen on.

import { createServer } from "node:http2";
import { argv, versions } from "node:process";
import * as restate from "@restatedev/restate-sdk";

// With an older Node.js, each call would fail, and Restate would repeat it for a long time.
if (Number.parseInt(versions.node, 10) < 22) {
	throw new Error(`the SDK needs Node.js 22 or later, not ${versions.node}`);
}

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
