// Runs `prepare` as the service does after a start that has failed.
import { renameSync, utimesSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { noteStart } from "../../src/postgres/prepare/last-start.js";
import { waitFor } from "../harness/wait.js";
import { collect, type Ran } from "./commands.js";

/**
 * The node's host must be off. Its control file is missing meanwhile, so `prepare` has no reason to try again after a pause, and
 * ends only on its agent's verdict.
 */
export async function prepareAfterFailedStart(cluster: DemoCluster, { pgdata }: DemoNode): Promise<Ran> {
  const [control, stateDir] = [join(pgdata, "global/pg_control"), join(pgdata, "pg_replica")];
  renameSync(control, `${pgdata}.control`);
  noteStart(pgdata, stateDir);
  // However slow this machine is, the failure counts as recent.
  const later = new Date(Date.now() + 3_600_000);
  utimesSync(join(stateDir, "last-start"), later, later);
  const prepare = cluster.spawn(["prepare", "-D", pgdata], "pipe");
  const ran = collect(prepare);
  try {
    await waitFor("prepare to act on a verdict", () => prepare.exitCode !== null);
    return await ran;
  } finally {
    prepare.kill("SIGKILL");
    renameSync(`${pgdata}.control`, control);
  }
}
