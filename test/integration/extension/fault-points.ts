/** Holds a server's processes at the named points of the fault-injection build (extension/base/fault_points.h). */
import { chmodSync, existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import { own, pgConfig } from "../../harness/installation.js";
import { type FakeAgentServer, waitForMessage } from "./server.js";

export type FaultPoint =
  "statement_checked" | "cancel_held" | "before_check" | "after_check" | "after_commit" | "before_answer";

const DIRECTORY = "pg_replica_fault_injection";

/** Settings that make a server load the fault-injection build in place of the library that is shipped. */
export function withFaultPoints(): Record<string, string> {
  const library = join(pgConfig("--pkglibdir"), DIRECTORY, "pg_replica.so");
  if (!existsSync(library)) {
    throw new Error(`${library} is not there: run "make FAULT_INJECTION=1 install" (and make install) first`);
  }
  return { dynamic_library_path: `$libdir/${DIRECTORY}:$libdir` };
}

/**
 * The functions of the extension name their library as $libdir/pg_replica, which would be a second copy without the
 * shared memory. Call after CREATE EXTENSION, while the server may write.
 */
export async function useLoadedLibrary(server: FakeAgentServer): Promise<void> {
  await server.value("UPDATE pg_proc SET probin = 'pg_replica' WHERE probin = '$libdir/pg_replica'");
}

export function backendPid(client: pg.Client): number {
  return (client as unknown as { processID: number }).processID;
}

export class FaultPoints {
  private readonly directory: string;

  /** `observer` looks for the held processes; it must not be held itself. */
  constructor(
    server: FakeAgentServer,
    private readonly observer: pg.Client,
  ) {
    const state = join(server.pgdata, "pg_replica");
    this.directory = join(state, "fault_points");
    mkdirSync(this.directory, { recursive: true });
    chmodSync(state, 0o700);
    for (const path of [state, this.directory]) own(path);
  }

  private path(point: FaultPoint, pid: number | undefined): string {
    return join(this.directory, pid === undefined ? point : `${point}.${pid}`);
  }

  /** From now on `point` holds the process `pid`, or every process of the server. */
  arm(point: FaultPoint, pid?: number): void {
    writeFileSync(this.path(point, pid), "");
  }

  /** Lets go what is held there, and holds nobody any more. */
  release(point: FaultPoint, pid?: number): void {
    rmSync(this.path(point, pid), { force: true });
  }

  async isHeld(point: FaultPoint, pid: number): Promise<boolean> {
    // Planning a query on pg_stat_activity would cost much more than running it.
    const { rows } = await this.observer.query(
      "SELECT 1 FROM pg_stat_get_activity($1) WHERE application_name = $2 AND wait_event = 'Extension'",
      [pid, `held at ${point}`],
    );
    return rows.length > 0;
  }

  /** Waits until the process stands at `point`; false when `gone` settles first: it will not come there any more. */
  async reached(point: FaultPoint, pid: number, gone: Promise<unknown>): Promise<boolean> {
    let over = false;
    const end = (): void => {
      over = true;
    };
    gone.then(end, end);
    const { isHeld } = await waitForMessage(`process ${pid} to reach ${point} or to finish`, async () => {
      // Read before the query, so that a statement that ends meanwhile is not taken for one that was never held.
      const wasOver = over;
      const isHeld = await this.isHeld(point, pid);
      return (isHeld || wasOver) && { isHeld };
    });
    return isHeld;
  }
}
