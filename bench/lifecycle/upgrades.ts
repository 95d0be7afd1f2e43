/** Upgrades a cluster under pgbench, and compares the pause with `pg_upgrade --link` alone on the same tables. */
import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { TestPooler } from "../../test/clients/pooler.js";
import { account, own } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { ask, standbysBehind } from "../../test/support/checks.js";
import { pgReplica } from "../../test/support/commands.js";
import { bindirOf, underPgbench, verifyEachNode } from "../../test/support/major-upgrade.js";
import { inDirectory, note, unlessStopped } from "../lib/run.js";
import { createSmallTables, type Shape } from "../lib/small-tables.js";
import type { LifecycleOptions, Measured, Pair } from "./options.js";
import { scaleFor, upgradeArguments, withCluster } from "./upgrade-cluster.js";
import { measureKills } from "./upgrade-kills.js";

/** A regression limit for the pause, as a multiple of pg_upgrade's own time. Release 0.5.0 took up to 3.2 at 1 GB. */
const maxPauseRatio = 4;
const transactionsPerSecond = 200;
const hourMs = 3_600_000;

function stockUpgradeMs({ from, to }: Pair, sizeMb: number, shape: Shape): Promise<number> {
  const [old, next] = [bindirOf(from), bindirOf(to)];
  return inDirectory(false, async (cwd) => {
    const env = { PATH: process.env.PATH, PGHOST: cwd };
    const run = (bindir: string, tool: string, ...args: string[]) =>
      promisify(execFile)(join(bindir, tool), args, { cwd, env, ...account });
    const space = join(cwd, "space");
    mkdirSync(space, 0o700);
    for (const path of [cwd, space]) own(path);
    const initdb = ["--data-checksums", "--encoding=UTF8", "--locale=C.UTF-8"];
    await run(old, "initdb", ...initdb, "old");
    await run(next, "initdb", ...initdb, "new");
    await run(old, "pg_ctl", "-D", "old", "-l", "log", "-o", `-k ${cwd} -h ''`, "-w", "start");
    try {
      await run(old, "psql", "-Xc", `CREATE TABLESPACE space LOCATION '${space}'`, "postgres");
      await unlessStopped(run(old, "pgbench", "-iq", "-s", String(scaleFor(sizeMb)), "--tablespace=space", "postgres"));
      await unlessStopped(createSmallTables((database, sql) => run(old, "psql", "-Xc", sql, database), shape));
    } finally {
      await run(old, "pg_ctl", "-D", "old", "-w", "-t", "3600", "stop");
    }
    const startedMs = performance.now();
    await run(next, "pg_upgrade", "--link", "-b", old, "-B", next, "-d", join(cwd, "old"), "-D", join(cwd, "new"));
    return Math.round(performance.now() - startedMs);
  });
}

export type UpgradeRun = Awaited<ReturnType<typeof measureUpgrade>>;

async function measureUpgrade(pair: Pair, sizeMb: number, shape: Shape, keep: boolean) {
  note(`upgrading ${sizeMb} MB from ${pair.from} to ${pair.to}`);
  const stockMs = await stockUpgradeMs(pair, sizeMb, shape);
  return withCluster({ from: pair.from, sizeMb, keep }, async (cluster) => {
    const unlimited = { query_timeout: hourMs, statement_timeout: hourMs };
    await createSmallTables((database, sql) => ask(cluster, "a", sql, { database, ...unlimited }), shape);
    await waitFor("the standbys to catch up", async () => (await standbysBehind(cluster)) || true, hourMs, 500);
    const pooler = await TestPooler.start(cluster);
    let upgradeOutput = "";
    let commandMs = 0;
    const { output, ...load } = await underPgbench(pooler, transactionsPerSecond, async () => {
      const startedMs = performance.now();
      const { code, out, err } = await pgReplica(cluster, "a", ...upgradeArguments(pair));
      commandMs = Math.round(performance.now() - startedMs);
      upgradeOutput = `${out}\n${err}`;
      if (code !== 0) throw new Error(`the upgrade failed:\n${upgradeOutput}`);
    }).finally(() => pooler.stop());
    if (load.clientErrors > 0) note(output);
    await verifyEachNode(cluster, pair.to);
    const recloned = upgradeOutput.match(/will be cloned again/g)?.length ?? 0;
    const estimatedMs = 1000 * Number(/estimated pause: (\d+) s/.exec(upgradeOutput)?.[1]);
    const held = load.clientErrors + load.lost + recloned === 0 && load.pauseMs <= stockMs * maxPauseRatio;
    return { ...pair, sizeMb, ...shape, ...load, commandMs, stockMs, estimatedMs, recloned, held };
  });
}

export async function measureUpgrades({ pairs, sizesMb, shape, kills, keep }: LifecycleOptions): Promise<Measured[]> {
  const results: Measured[] = [];
  for (const pair of pairs) for (const sizeMb of sizesMb) results.push(await measureUpgrade(pair, sizeMb, shape, keep));
  for (const pair of kills ? pairs.slice(0, 1) : []) results.push(...(await measureKills(pair, keep)));
  return results;
}
