// Reads one response of HTTP/1.1 (RFC 9112) from the bytes of a socket, however they are divided.
//
// The parser is a state machine, whose state is the part that it expects next:
//
// - `status` is followed by `header`, until an empty line ends the head.
// - A plain `body` ends after its length, or with the connection.
// - A chunked body repeats `chunk-size`, `chunk` and `chunk-end`. The size 0 leads to `trailer`.
// - After the body or the trailers, `nothing` follows.

import { builtinModule } from "./platform.ts";
import type { NodeJsBuffer } from "./sockets.ts";
import type { ResponseHead } from "./transport.ts";

const STATUS_LINE = /^HTTP\/1\.[01] \d{3}\b/;
/** Limit for the status line, a header, or the size of a chunk. */
const LINE_CHARS_MAX = 64 << 10;

interface ResponseListener {
  onHead(head: ResponseHead): void;
  onText(text: string): void;
  onEnd(head: ResponseHead): void;
}

interface NodeJsDecoders {
  StringDecoder: new () => { write(bytes: Uint8Array): string };
}

/** The part that comes next. `body` and `chunk` are counted in bytes, and the others are lines. */
type ResponsePart =
  "status" | "header" | "body" | "chunk-size" | "chunk" | "chunk-end" | "trailer" | "nothing";

let stringDecoders: NodeJsDecoders | undefined;

class ResponseParser implements ResponseHead {
  status = 0;
  /** Tells if the connection can carry a further request after this response. */
  keepsConnection = false;
  private readonly listener: ResponseListener;
  private readonly headers = new Map<string, string>();
  private expected: ResponsePart = "status";
  private partialLine = "";
  /** Missing bytes of the body or chunk. `Infinity` if the body ends with the connection. */
  private bytesLeft = 0;
  /** Keeps the first bytes of a character until the others arrive. */
  private decoder: InstanceType<NodeJsDecoders["StringDecoder"]> | undefined;

  constructor(listener: ResponseListener) {
    this.listener = listener;
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  get isComplete(): boolean {
    return this.expected === "nothing";
  }

  header(name: string): string | null {
    return this.headers.get(name) ?? null;
  }

  /** Reads the first `length` of the bytes. Throws if they are not HTTP. */
  push(bytes: NodeJsBuffer, length: number): void {
    // This string has one character for each byte, so both have the same positions.
    const chars = bytes.toString("latin1", 0, length);
    let position = 0;
    while (position < length && !this.isComplete) {
      const isInBody = this.expected === "body" || this.expected === "chunk";
      if (isInBody) {
        const end = Math.min(length, position + this.bytesLeft);
        this.readBody(bytes.subarray(position, end));
        position = end;
        continue;
      }
      const lineEnd = chars.indexOf("\n", position);
      const hasLineEnd = lineEnd !== -1;
      const line = this.partialLine + chars.slice(position, hasLineEnd ? lineEnd : length);
      if (line.length > LINE_CHARS_MAX) throw new Error("the response has a line that is too long");
      if (!hasLineEnd) {
        this.partialLine = line;
        return;
      }
      this.partialLine = "";
      this.readLine(line.trimEnd());
      position = lineEnd + 1;
    }
    // Surplus bytes must not pass for the response to the next request.
    if (position < length) this.keepsConnection = false;
  }

  /** Completes a body that has no length. Any other response stays incomplete. */
  endOfConnection(): void {
    if (this.bytesLeft === Infinity) this.finish();
  }

  private readLine(line: string): void {
    switch (this.expected) {
      case "status":
        if (!STATUS_LINE.test(line)) throw new Error("the response is not HTTP/1.1");
        this.status = Number(line.slice("HTTP/1.1 ".length, "HTTP/1.1 200".length));
        this.keepsConnection = line.startsWith("HTTP/1.1");
        this.expected = "header";
        break;
      case "header":
        if (line === "") this.endHead();
        else this.readHeader(line);
        break;
      case "chunk-size":
        if (!/^[\da-f]{1,12}\s*(;|$)/i.test(line)) throw new Error("a chunk has no valid size");
        this.bytesLeft = Number.parseInt(line, 16);
        this.expected = this.bytesLeft > 0 ? "chunk" : "trailer";
        break;
      case "chunk-end":
        if (line !== "") throw new Error("a chunk is longer than its size");
        this.expected = "chunk-size";
        break;
      default:
        // Trailers are ignored.
        if (line === "") this.finish();
    }
  }

  private readHeader(line: string): void {
    const colon = line.indexOf(":");
    const name = line.slice(0, colon).toLowerCase();
    const value = line.slice(colon + 1).trim();
    const earlier = this.headers.get(name);
    this.headers.set(name, earlier === undefined ? value : `${earlier}, ${value}`);
  }

  private endHead(): void {
    if (this.status < 200) {
      // This was an interim response, such as `100 Continue`.
      this.headers.clear();
      this.expected = "status";
      return;
    }
    if (/\bclose\b/i.test(this.header("connection") ?? "")) this.keepsConnection = false;
    this.listener.onHead(this);

    const coding = this.header("transfer-encoding");
    const length = this.status === 204 ? "0" : this.header("content-length");
    if (coding !== null) {
      if (coding.toLowerCase() !== "chunked") throw new Error(`the coding ${coding} is unknown`);
      this.expected = "chunk-size";
      return;
    }
    if (length !== null && !/^\d{1,15}$/.test(length)) throw new Error("the length is not valid");
    this.bytesLeft = Number(length ?? Infinity);
    this.expected = "body";
    if (this.bytesLeft === 0) this.finish();
  }

  private readBody(bytes: Uint8Array): void {
    stringDecoders ??= builtinModule<NodeJsDecoders>("node:string_decoder");
    this.decoder ??= new stringDecoders.StringDecoder();
    this.listener.onText(this.decoder.write(bytes));
    this.bytesLeft -= bytes.length;
    if (this.bytesLeft > 0) return;
    if (this.expected === "chunk") this.expected = "chunk-end";
    else this.finish();
  }

  private finish(): void {
    this.expected = "nothing";
    this.listener.onEnd(this);
  }
}

export { ResponseParser };
