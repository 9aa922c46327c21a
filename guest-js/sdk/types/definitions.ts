// The named types of a schema.

export type JsonSchema = Record<string, unknown>;

/** Collects the named types that clients send, or those that they receive. */
export class Definitions {
  readonly schemas: Record<string, JsonSchema> = {};
  /** In the values that clients receive, no field is left out. */
  readonly isSent: boolean;
  private readonly sources = new Map<string, unknown>();

  constructor(direction: "sent" | "received") {
    this.isSent = direction === "sent";
  }

  has(name: string): boolean {
    return this.sources.has(name);
  }

  refer(name: string, schema: (definitions: Definitions) => JsonSchema): JsonSchema {
    if (!this.has(name)) {
      if (!/^[A-Za-z]\w*$/.test(name)) throw new TypeError(`"${name}" is not a valid name for a type`);
      // First, because the type may refer to itself.
      this.sources.set(name, schema);
      this.schemas[name] = schema(this);
    } else if (this.sources.get(name) !== schema) {
      throw new TypeError(`two types have the name ${name}`);
    }
    return { $ref: `#/$defs/${name}` };
  }
}
