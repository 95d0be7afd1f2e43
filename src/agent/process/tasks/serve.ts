/** The task's side of `protocol.ts`. Standard input stays open for as long as the agent wants the result. */
import { createInterface } from "node:readline";
import { useLibpqOf } from "../../../postgres/client/libpq.js";
import type { Task } from "./features.js";
import { perform, type TaskMessage, type TaskRequest } from "./protocol.js";

/** How long a canceled or abandoned task may take to clean up. */
const cleanupMs = 10_000;

export function serveTask(table: Readonly<Record<string, Task>>): void {
  const wanted = new AbortController();
  const send = (message: TaskMessage, then?: () => void) => process.stdout.write(`${JSON.stringify(message)}\n`, then);
  process.stdout.on("error", () => undefined);
  createInterface({ input: process.stdin })
    .once("line", async (line) => {
      const request = JSON.parse(line) as TaskRequest;
      useLibpqOf(request.bindir);
      const progress = (value: unknown) => void send({ type: "progress", value });
      send(await perform(table, request, { signal: wanted.signal, progress }), () => process.exit(0));
    })
    .once("close", () => {
      wanted.abort();
      setTimeout(() => process.exit(1), cleanupMs).unref();
    });
}
