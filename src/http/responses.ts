/** Requests, and responses that disable caching and content sniffing. */

export const always = {
  "Cache-Control": "no-store",
  "X-Content-Type-Options": "nosniff",
  // A response opened in a browser cannot run scripts or be framed. The status page has its own policy.
  "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
};

/** The part of a request that a read needs. Header names are in lower case. */
export interface RequestHead {
  readonly method: string;
  readonly headers: { get(name: string): string | null };
}

export interface HttpRequest extends RequestHead {
  /** For `readBody`. */
  readonly body: BodyStream;
  readonly isEncrypted?: boolean;
  /** Sends "102 Processing", after which the reply is still to come. Returns false if the client has gone. */
  readonly sendProcessing?: () => boolean;
}

/** A part of `IncomingMessage`. The status page's types import this file, and are checked without those of Node.js. */
interface BodyStream {
  readonly complete: boolean;
  readonly destroyed: boolean;
  read(): Uint8Array | null;
  resume(): void;
  on(event: "readable" | "close", listener: () => void): this;
  off(event: "readable" | "close", listener: () => void): this;
}

export interface Reply {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | null;
}

export function json(status: number, body: unknown, headers: Reply["headers"] = {}): Reply {
  return { ...content("application/json; charset=utf-8", `${JSON.stringify(body)}\n`, headers), status };
}

export function text(status: number, line: string): Reply {
  return { ...content("text/plain; charset=utf-8", `${line}\n`), status };
}

export function content(type: string, body: string, headers: Reply["headers"] = {}): Reply {
  return { status: 200, headers: { "Content-Type": type, ...always, ...headers }, body };
}
