// The template `counter` with the payloads of the built-in counter, whose query has no name.

import { defineModule, query, t } from "quorate";
import template from "../../templates/counter/src/module.ts";

const handler = template.queries?.value.definition.handler;

export default defineModule({
  commands: template.commands ?? {},
  queries: { value: query({ unnamed: true, returns: t.u64(), handler: handler as never }) },
});
