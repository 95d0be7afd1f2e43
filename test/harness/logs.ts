// Keeps track of the servers' logs, so that a failure can show their last lines.
import { closeSync, fstatSync, openSync, readSync } from "node:fs";

const tailBytes = 512 * 1024;
const tailLines = 60;

/** What a test's load causes on servers that do not accept writes. */
const noise =
  /read-only transaction|is starting up|not yet accepting connections|recovery state has not been yet|does not let this node write|does not currently allow writes|holds no valid lease|does not hold a valid primary lease|HINT: +Connect to the current primary/;

const live = new Set<string>();
/** The last lines of logs that have been deleted, by path. */
const saved = new Map<string, string>();

/** @returns a function to call before the file is deleted */
export function trackLog(path: string): () => void {
  live.add(path);
  return () => {
    if (live.delete(path)) saved.set(path, tail(path));
  };
}

/** The last lines of every live log, and of those deleted since `forgetDeletedLogs`. */
export function lastLogLines(): string {
  return [...saved, ...[...live].map((path) => [path, tail(path)] as const)]
    .filter(([, text]) => text !== "")
    .map(([path, text]) => `---- the end of ${path} ----\n${text}\n`)
    .join("");
}

export function forgetDeletedLogs(): void {
  saved.clear();
}

function tail(path: string): string {
  let file: number;
  try {
    file = openSync(path, "r");
  } catch {
    // The server never started.
    return "";
  }
  try {
    const { size } = fstatSync(file);
    const bytes = Buffer.alloc(Math.min(size, tailBytes));
    readSync(file, bytes, { position: size - bytes.length });
    const lines = bytes.toString().trimEnd().split("\n");
    return lines
      .filter((line) => !noise.test(line))
      .slice(-tailLines)
      .join("\n");
  } finally {
    closeSync(file);
  }
}
