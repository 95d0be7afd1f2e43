/**
 * Finds the server's socket in postmaster.pid. A starting server writes that file in steps, and adds its socket only after it
 * has loaded its libraries and allocated its shared memory.
 */
import { setTimeout as sleep } from "node:timers/promises";

export interface ServerAddress {
  readonly port: number;
  readonly socketDirectory: string;
  readonly startedAtMs: number;
}

export type PidFile =
  | ({ readonly kind: "listening" } & ServerAddress)
  /** The server has started, but unix_socket_directories is empty. */
  | { readonly kind: "no-socket" }
  /** The server is starting or in single-user mode, or has died before it wrote the rest. */
  | { readonly kind: "incomplete" }
  | { readonly kind: "missing" };

/** Lines 3 to 5 hold the start time, the port and the first socket directory. Line 8, the status, is written last. */
export function parsePidFile(text: string | null): PidFile {
  if (text === null) return { kind: "missing" };
  const [, , startedAt, port, socketDirectory = "", , , status = ""] = text.split("\n").map((line) => line.trim());
  if (socketDirectory === "" || !(Number(port) >= 1)) return { kind: status === "" ? "incomplete" : "no-socket" };
  return { kind: "listening", port: Number(port), socketDirectory, startedAtMs: Number(startedAt) * 1000 };
}

export const serverStartLimits = {
  /** For a process that is alive. */
  startMs: 60_000,
  /** For the next process, such as the postmaster that follows crash recovery in single-user mode. */
  pauseMs: 5000,
};

/** Waits until the file is complete. Returns "missing" if no server runs, and "incomplete" if one is still starting. */
export async function awaitServerStart(
  server: { readonly readPidFile: () => Promise<PidFile>; readonly isRunning: () => boolean },
  { startMs, pauseMs } = serverStartLimits,
): Promise<PidFile> {
  const beganMs = performance.now();
  for (let seenMs = beganMs; performance.now() - beganMs < startMs; await sleep(50)) {
    const file = await server.readPidFile();
    if (file.kind === "listening" || file.kind === "no-socket") return file;
    if (server.isRunning()) seenMs = performance.now();
    else if (performance.now() - seenMs > pauseMs) return { kind: "missing" };
  }
  return { kind: "incomplete" };
}
