// The response of a node, for code that waits for its body. Calls get their results by callbacks instead.

interface ResponseHead {
  readonly status: number;
  readonly ok: boolean;
  /** `name` is in lower case. */
  header(name: string): string | null;
}

/** Keeps the text of a response from its arrival until it is read. */
class ResponseBody {
  private unread = "";
  private hasEnded = false;
  private failure: { error: unknown } | undefined;
  private wakeReader: (() => void) | undefined;

  add(text: string): void {
    this.unread += text;
    this.wakeReader?.();
  }

  end(failure?: { error: unknown }): void {
    this.hasEnded = true;
    this.failure = failure;
    this.wakeReader?.();
  }

  /** Waits for more text, and returns it. It is empty at the end. Throws if the connection has broken. */
  async read(): Promise<string> {
    while (this.unread === "" && !this.hasEnded) {
      await new Promise<void>((resolve) => {
        this.wakeReader = resolve;
      });
    }
    if (this.failure !== undefined) throw this.failure.error;
    const text = this.unread;
    this.unread = "";
    return text;
  }

  async readToEnd(): Promise<string> {
    let text = "";
    for (let part = await this.read(); part !== ""; part = await this.read()) text += part;
    return text;
  }
}

interface NodeResponse {
  readonly head: ResponseHead;
  readonly body: ResponseBody;
}

export { type NodeResponse, ResponseBody, type ResponseHead };
