/** Reads server-sent events. The browser's own `EventSource` cannot send the HTTP token. */

export interface ServerEvent {
  readonly event?: string;
  readonly data?: string;
  readonly id?: string;
}

/** Resolves when the response has ended, and rejects if it fails. Each field of an event must be a single line. */
export async function readEvents(url: string, init: RequestInit, onEvent: (event: ServerEvent) => void): Promise<void> {
  // With the cache, a browser would make the tabs wait for each other's responses.
  const { ok, status, body } = await fetch(url, { ...init, cache: "no-store" });
  if (!ok || body === null) throw new Error(`the node answered with status ${status}`);
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let unfinished = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const blocks = (unfinished + decoder.decode(chunk.value, { stream: true })).split("\n\n");
    unfinished = blocks.pop() ?? "";
    for (const block of blocks) onEvent(Object.fromEntries(block.split("\n").map((line) => line.split(/: (.*)/s, 2))));
  }
}
