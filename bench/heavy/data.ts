/** The conditions that are part of the data directory. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { findAgent } from "../../src/cli/client/agent-client.js";
import { prepareTable, withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { formatLsn } from "../../src/control/values/lsn.js";
import { scramVerifier } from "../../src/postgres/client/scram.js";
import { segmentName, timelineName } from "../../src/postgres/formats/wal-chain.js";
import { editAndReload, tenantRules } from "../../test/chaos/file-edits.js";
import { bindir, own, runTool } from "../../test/harness/installation.js";
import { succeed } from "../../test/support/backups.js";
import { table as writesTable } from "../failover/rounds.js";
import { fillServer, forEachNumber } from "../scale/data.js";
import { createTables, deadlineMs } from "../scale/load.js";
import type { Size } from "../scale/result.js";
import type { Conditions } from "./options.js";

const segmentBytes = 16n << 20n;
export const oneWrite = "INSERT INTO pgbench_history (delta) VALUES (1)";

/** Real promotions would take too long. So this writes a history with one switch point in each segment, and moves the WAL past it. */
export async function age({ pgdata }: DemoNode, timelines: number): Promise<void> {
  if (timelines < 2) return;
  let history = "";
  for (let parent = 1; parent < timelines; parent++) {
    const lsn = formatLsn(BigInt(parent) * segmentBytes + 160n);
    history += `${history === "" ? "" : "\n"}${parent}\t${lsn}\tno recovery target specified\n`;
    const file = join(pgdata, "pg_wal", `${timelineName(parent + 1)}.history`);
    writeFileSync(file, history, { mode: 0o600 });
    own(file);
  }
  await runTool("pg_resetwal", ["-l", segmentName(timelines, BigInt(timelines + 1), segmentBytes), pgdata]);
  // pg_resetwal records wal_level "minimal", with which no server starts as a standby. An ordinary start corrects that.
  const single = ["--single", "-D", pgdata, "-c", "shared_preload_libraries=", "postgres"];
  await runTool("/bin/sh", ["-c", '"$@" </dev/null', "sh", join(bindir, "postgres"), ...single]);
}

/** Fills node "a", which is still alone. Returns the size that has resulted. */
export async function fill(cluster: DemoCluster, { databases, rules, files, unlogged }: Conditions): Promise<Size> {
  const config = serverConfig(cluster, cluster.node("a"));
  await prepareTable(config, writesTable);
  await createTables(cluster.nodeConnectionString("a"));
  await withClient({ ...config, query_timeout: deadlineMs }, async (client) => {
    await forEachNumber(client, unlogged, "CREATE UNLOGGED TABLE unlogged%s AS SELECT 1 AS n");
    await forEachNumber(client, rules, `CREATE ROLE t%s LOGIN PASSWORD '${scramVerifier(cluster.password)}'`);
  });
  return fillServer(config, { gigabytes: 0, files, databases: Math.max(1, databases) }, null);
}

export function addRules(node: DemoNode, count: number): void {
  editAndReload(node, "pg_hba.conf", (lines) => [...tenantRules(count), ...lines]);
}

/** Moves the rules from the nodes' files into the cluster configuration, and then changes that again. */
export async function changeConfiguration(cluster: DemoCluster, count: number): Promise<void> {
  const rules = new Set(tenantRules(count));
  for (const node of cluster.nodes) editAndReload(node, "pg_hba.conf", (all) => all.filter((line) => !rules.has(line)));
  const agent = await findAgent({ socket: cluster.node("a").socketPath });
  await agent.call("configChange", { patch: { postgresql: { pg_hba: [...rules] } } });
  await succeed(cluster, "a", "config", "allow", "10.78.0.0/16", "--no-ssl", "--user", cluster.user, "--yes");
}
