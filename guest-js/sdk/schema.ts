// Builds the JSON Schema of a module's payloads (docs/internals/module-abi.md, "Schema").
//
// It has two parts, for the values that clients send and for those that they receive. One type can differ between
// them: a client may leave out a field with a default, but always receives it.

import type { Calls, NamedFunction } from "./calls.ts";
import { isOpenToUsers } from "./functions.ts";
import type { Handlers } from "./messages/inbox.ts";
import { messagesSchema, outboxesSchema } from "./messages/reserved.ts";
import { partitioning } from "./place.ts";
import { registry } from "./registry.ts";
import { host } from "./runtime.ts";
import type { JobsInterface } from "./store/typed-jobs.ts";
import { Definitions, type JsonSchema } from "./types/definitions.ts";

const NULL = { type: "null" };

/** Returns both parts. The build joins them. */
export function schemaOf(commands: Calls, queries: Calls, handlers: Handlers): object {
  const sent = new Definitions("sent");
  const received = new Definitions("received");
  const command = callsSchema(commands, sent);
  const query = callsSchema(queries, sent);
  const responses = resultsSchema(commands, received);
  const answers = resultsSchema(queries, received);
  const requests = registry.requests.map(({ variant, payload }) =>
    variant === undefined ? payload.schema(received) : closed(payload.schema(received)),
  );
  const errors = registry.errors.map(({ definition }) => ({
    ...definition,
    fields: definition.fields.schema(received),
  }));
  const jobPayloads = schemaForEachJobs(({ payload }) => payload.schema(received));
  const jobResults = schemaForEachJobs(({ returns }) => returns?.schema(sent) ?? NULL);
  const messages = partitioning.isUsed ? messagesSchema(handlers, sent) : undefined;
  const outboxes = partitioning.isUsed ? outboxesSchema(received) : undefined;
  // This runs last, because a type of the module may have taken the name.
  const named = (schema: JsonSchema, name: string, description: string) => {
    const isTaken = sent.has(name) || received.has(name);
    if (isTaken || !("oneOf" in schema)) return schema;
    return sent.refer(name, () => ({ ...schema, description }));
  };
  const hasVariants = registry.requests[0]?.variant !== undefined;
  return {
    sent: {
      command: named(command, "Command", "A command."),
      query: named(query, "Query", "A query."),
      "job-results": jobResults,
      messages,
      $defs: sent.schemas,
    },
    received: {
      response: responses.all,
      answer: answers.all,
      results: { command: responses.byName, query: answers.byName },
      request: hasVariants ? { oneOf: requests } : (requests[0] ?? NULL),
      errors,
      jobs: jobPayloads,
      outboxes,
      $defs: received.schemas,
    },
  };
}

/** Returns a schema for each collection of typed jobs, by its name, or `undefined` if there is no such collection. */
function schemaForEachJobs(schemaOf: (jobs: JobsInterface) => JsonSchema) {
  if (registry.jobs.length === 0) return undefined;
  return Object.fromEntries(registry.jobs.map((jobs) => [jobs.name, schemaOf(jobs)]));
}

/** Forbids unknown fields. */
function closed(schema: JsonSchema): JsonSchema {
  return { ...schema, additionalProperties: false };
}

/** Returns the schema of all commands, or of all queries. */
function callsSchema({ functions, unnamed }: Calls, sent: Definitions): JsonSchema {
  if (unnamed) return { ...argumentSchema(unnamed, sent), ...accessOf(unnamed) };
  const variants = [...functions.values()].map((callee) => {
    const { name, definition } = callee;
    const call =
      callee.form === "none"
        ? { type: "string", const: name }
        : closed({ type: "object", properties: { [name]: argumentSchema(callee, sent) }, required: [name] });
    return {
      ...call,
      description: definition.description,
      "x-aliases": definition.aliases,
      "x-key": callee.key?.path,
      ...accessOf(callee),
    };
  });
  return variants.length === 0 ? NULL : { oneOf: variants };
}

function argumentSchema({ form, args }: NamedFunction, sent: Definitions): JsonSchema {
  if (form === "none") return NULL;
  return form === "fields" ? closed(args.schema(sent)) : args.schema(sent);
}

/** Says who may call a function. The default, only clients, is left out. */
function accessOf(callee: NamedFunction): JsonSchema {
  return {
    "x-users": isOpenToUsers(callee) ? true : undefined,
    "x-clients": callee.definition.usersOnly ? false : undefined,
    "x-visitors": callee.definition.public ? true : undefined,
  };
}

/** Returns the schema of any function's result, and that of each function by its name. */
function resultsSchema({ functions, unnamed }: Calls, received: Definitions) {
  const byName = new Map<string, JsonSchema>();
  const byJson = new Map<string, JsonSchema>();
  for (const { name, returns } of functions.values()) {
    const schema = returns.schema(received);
    byName.set(name, schema);
    byJson.set(host.toJson(schema), schema);
  }
  const distinct = [...byJson.values()];
  return {
    all: distinct.length > 1 ? { anyOf: distinct } : (distinct[0] ?? NULL),
    byName: unnamed ? {} : Object.fromEntries(byName),
  };
}
