/** Three restores across two failovers, each compared with pgBackRest's own restore and recovery to the same target. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { readControlFile } from "../../src/postgres/formats/control-file.js";
import { TestPooler } from "../../test/clients/pooler.js";
import { account, own } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { succeed } from "../../test/support/backups.js";
import { addRow, losePrimary, rowsEverywhere } from "../../test/support/restores.js";
import { inDirectory, note } from "../lib/run.js";
import type { Shape } from "../lib/small-tables.js";
import type { LifecycleOptions, Measured } from "./options.js";
import { limitMs, withBackedUpCluster } from "./restore-cluster.js";
import { measureRestoreKills } from "./restore-kills.js";

const factor = 1.2;
const allowanceMs = 5000;

/** Uses the backup and the timeline that the cluster would choose. */
async function stockRestoreMs(cluster: DemoCluster, time: string): Promise<number> {
  const plan = await succeed(cluster, "a", "restore", "--to", time, "--dry-run");
  const [, label, timeline] = /restore backup (\S+) of .* timeline (\d+)/.exec(plan) ?? [];
  return inDirectory(false, async (cwd) => {
    own(cwd);
    const data = join(cwd, "data");
    const env = { PATH: process.env.PATH, PG_REPLICA_DISABLE: "1" };
    const run = (program: string, ...args: string[]) => promisify(execFile)(program, args, { cwd, env, ...account });
    const control = (...args: string[]) => run(join(cluster.bindir, "pg_ctl"), "-D", data, "-t", "3600", ...args);
    const config = join(cluster.node("a").pgdata, "pg_replica/pgbackrest.conf");
    const source = [`--config=${config}`, "--stanza=main", `--set=${label}`, `--target-timeline=${timeline}`];
    const target = ["--type=time", `--target=${time}`, "--target-action=promote", "--archive-mode=off"];
    const startedMs = performance.now();
    await run("pgbackrest", ...source, ...target, `--pg1-path=${data}`, "restore");
    await control("-l", "log", "-o", `-k ${cwd} -h '' -c shared_preload_libraries= -c primary_conninfo=`, "start");
    try {
      await waitFor("recovery to end", async () => readControlFile(data).state === "in production", limitMs, 20);
      return Math.round(performance.now() - startedMs);
    } finally {
      await control("-m", "immediate", "stop");
    }
  });
}

/** `expected` includes `next`, which is the first row written after the restore. */
async function measureRestore(pooler: TestPooler, time: string, next: number, expected: readonly number[]) {
  const { cluster } = pooler;
  const stockMs = await stockRestoreMs(cluster, time);
  const startedMs = performance.now();
  await succeed(cluster, "a", "restore", "--to", time, "--yes");
  const write = withClient(pooler.config, (client) => client.query(`INSERT INTO marks VALUES (${next})`));
  const clientErrors = await write.then(
    () => 0,
    () => 1,
  );
  const firstWriteMs = Math.round(performance.now() - startedMs);
  const rows = await rowsEverywhere(cluster, limitMs);
  const lost = expected.filter((id) => !rows.includes(id)).length;
  const unexpected = rows.filter((id) => !expected.includes(id)).length;
  const held = clientErrors + lost + unexpected === 0 && firstWriteMs <= factor * stockMs + allowanceMs;
  return { firstWriteMs, stockMs, clientErrors, lost, unexpected, held };
}

export type RestoreRun = Awaited<ReturnType<typeof measureRestore>> & {
  readonly sizeMb: number;
  readonly round: number;
};

function measureSeries(sizeMb: number, shape: Shape, keep: boolean): Promise<RestoreRun[]> {
  return withBackedUpCluster({ sizeMb, shape, keep }, async (cluster) => {
    const pooler = await TestPooler.start(cluster);
    const results: RestoreRun[] = [];
    const kept: number[] = [];
    try {
      for (const round of [1, 2, 3]) {
        note(`restore ${round} of ${sizeMb} MB`);
        if (round > 1) (await losePrimary(cluster)).startHost();
        await cluster.waitForHealthy(limitMs);
        const [last, discarded, next] = [10 * round, 10 * round + 1, 10 * round + 2];
        const time = await addRow(cluster, last);
        await addRow(cluster, discarded);
        kept.push(last, next);
        results.push({ sizeMb, ...shape, round, ...(await measureRestore(pooler, time, next, kept)) });
      }
    } finally {
      await pooler.stop();
    }
    return results;
  });
}

export async function measureRestores({ sizesMb, shape, kills, keep }: LifecycleOptions): Promise<Measured[]> {
  const results: Measured[] = [];
  for (const sizeMb of sizesMb) results.push(...(await measureSeries(sizeMb, shape, keep)));
  return kills ? [...results, ...(await measureRestoreKills(keep))] : results;
}
