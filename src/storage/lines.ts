/** Splits a stream of text into lines. Node.js's readline would also split at U+2028 and U+2029, which JSON and users' text can contain. */
import type { Readable } from "node:stream";

/** Calls `take` with each line, including a last one that has no end. */
export function onLines(stream: Readable, take: (line: string) => void, separator: string | RegExp = "\n"): void {
  let partial = "";
  stream.setEncoding("utf8");
  stream.on("data", (chunk: string) => {
    const lines = chunk.split(separator);
    lines[0] = partial + lines[0];
    partial = lines.pop() ?? "";
    for (const line of lines) take(line);
  });
  stream.on("end", () => partial === "" || take(partial));
}
