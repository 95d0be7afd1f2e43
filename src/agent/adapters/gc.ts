/** Keeps the agent small while it runs for months beside a database. */
import { getHeapSpaceStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** Call once, at the start of a process that is only an agent. */
export function favorSmallSize(): void {
  // The agent has no hot loops. The baseline compiler alone would take over 2 MB, for no measurable CPU time.
  for (const flag of ["--no-opt", "--no-maglev", "--no-sparkplug"]) setFlagsFromString(flag);
  // The young generation is so small that waking a helper thread costs more than the help saves.
  for (const flag of ["--no-parallel-scavenge", "--no-concurrent-array-buffer-sweeping"]) setFlagsFromString(flag);
  // The settings from extension/supervisor/agent_process.c would slow down tasks, hooks and PostgreSQL's programs.
  const tuned = { PG_REPLICA_TUNED_MALLOC: "GLIBC_TUNABLES", PG_REPLICA_TUNED_NODE: "NODE_OPTIONS" };
  for (const [marker, variable] of Object.entries(tuned)) {
    if (process.env[marker] === undefined) continue;
    delete process.env[marker];
    delete process.env[variable];
  }
}

export interface Heap {
  /** The size of the old generation, where garbage stays until a full collection. */
  oldBytes(): number;
  /** Runs a full collection, and returns the free pages to the operating system. */
  collect(): void;
}

export function v8Heap(): Heap {
  return {
    oldBytes: () => getHeapSpaceStatistics().find((space) => space.space_name === "old_space")?.space_size ?? 0,
    collect() {
      setFlagsFromString("--expose-gc");
      // The current context was created before the flag was set, so it has no `gc`.
      const gc: unknown = globalThis.gc ?? runInNewContext("gc");
      if (typeof gc !== "function") throw new Error("V8's garbage collector is not accessible");
      globalThis.gc = gc as NonNullable<typeof globalThis.gc>;
      // An ordinary collection keeps the pages that it frees.
      gc({ type: "major", execution: "sync", flavor: "last-resort" });
    },
  };
}

export const heapCheckIntervalMs = 10_000;
/** The start leaves the most garbage. */
const firstAfterMs = 20_000;
const shortestPauseMs = 60_000;
const longestPauseMs = 5 * 60_000;
const growthBytes = 512 * 1024;

/** Returns a job that collects garbage when it is due. By itself, V8 would first let the heap grow by several MB. */
export function garbageCollector(heap: Heap, now: () => number): () => void {
  let last = { atMs: now(), oldBytes: 0 };
  return () => {
    const sinceMs = now() - last.atMs;
    if (sinceMs < (last.oldBytes === 0 ? firstAfterMs : shortestPauseMs)) return;
    if (sinceMs < longestPauseMs && heap.oldBytes() - last.oldBytes < growthBytes) return;
    heap.collect();
    last = { atMs: now(), oldBytes: heap.oldBytes() };
  };
}
