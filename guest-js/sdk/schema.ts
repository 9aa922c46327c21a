// The schema of a module (docs/internals/module-abi.md, "Schema").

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

/** Returns the types that clients send, and those that they receive. The build joins the two parts. */
export function schemaOf(commands: Calls, queries: Calls, handlers: Handlers): object {
  const sent = new Definitions("sent");
  const received = new Definitions("received");
  const [command, query] = [calls(commands, sent), calls(queries, sent)];
  const [responses, answers] = [results(commands, received), results(queries, received)];
  const requests = registry.requests.map(({ variant, payload }) =>
    variant === undefined ? payload.schema(received) : closed(payload.schema(received)),
  );
  const errors = registry.errors.map(({ definition }) => ({
    ...definition,
    fields: definition.fields.schema(received),
  }));
  const ofJobs = (schema: (jobs: JobsInterface) => JsonSchema) =>
    registry.jobs.length > 0
      ? Object.fromEntries(registry.jobs.map((it) => [it.name, schema(it)]))
      : undefined;
  const payloads = ofJobs(({ payload }) => payload.schema(received));
  const jobResults = ofJobs(({ returns }) => returns?.schema(sent) ?? NULL);
  const messages = partitioning.isUsed ? messagesSchema(handlers, sent) : undefined;
  const outboxes = partitioning.isUsed ? outboxesSchema(received) : undefined;
  // Last, when the names of the module's own types are known.
  const named = (schema: JsonSchema, name: string, description: string) =>
    "oneOf" in schema && !sent.has(name) && !received.has(name)
      ? sent.refer(name, () => ({ ...schema, description }))
      : schema;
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
      request: registry.requests[0]?.variant === undefined ? (requests[0] ?? NULL) : { oneOf: requests },
      errors,
      jobs: payloads,
      outboxes,
      $defs: received.schemas,
    },
  };
}

function closed(schema: JsonSchema): JsonSchema {
  return { ...schema, additionalProperties: false };
}

function calls({ functions, unnamed }: Calls, sent: Definitions): JsonSchema {
  const content = ({ form, args }: NamedFunction) =>
    form === "none" ? NULL : form === "fields" ? closed(args.schema(sent)) : args.schema(sent);
  const access = (callee: NamedFunction) => ({
    "x-users": isOpenToUsers(callee) || undefined,
    "x-clients": callee.definition.usersOnly ? false : undefined,
    "x-visitors": callee.definition.public ? true : undefined,
  });
  if (unnamed) return { ...content(unnamed), ...access(unnamed) };
  const variants = [...functions.values()].map((callee) => {
    const { name, definition } = callee;
    const call =
      callee.form === "none"
        ? { type: "string", const: name }
        : closed({ type: "object", properties: { [name]: content(callee) }, required: [name] });
    return {
      ...call,
      description: definition.description,
      "x-aliases": definition.aliases,
      "x-key": callee.key?.path,
      ...access(callee),
    };
  });
  return variants.length === 0 ? NULL : { oneOf: variants };
}

function results({ functions, unnamed }: Calls, received: Definitions) {
  const schemas = [...functions.values()].map(
    ({ name, returns }) => [name, returns.schema(received)] as const,
  );
  const distinct = [...new Map(schemas.map(([, schema]) => [host.toJson(schema), schema])).values()];
  return {
    all: distinct.length > 1 ? { anyOf: distinct } : (distinct[0] ?? NULL),
    byName: unnamed ? {} : Object.fromEntries(schemas),
  };
}
