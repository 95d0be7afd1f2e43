// Helpers for tests of the WAL archive.

import { execFileSync } from "node:child_process";
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { timelineName } from "../../src/postgres/formats/wal-chain.js";
import { runTool } from "../harness/installation.js";
import { watchLog } from "../harness/scenario.js";
import { waitFor } from "../harness/wait.js";
import { ask } from "./checks.js";
import { deadlineMs, waitUntilTrue } from "./slots.js";

/** Copies to a directory beside the data directories. */
export const copyTo = (directory: string) =>
  `mkdir -p ${directory} && cp %p ${directory}/.%f.$$ && mv ${directory}/.%f.$$ ${directory}/%f`;

export const sharedArchive = ({ directory }: DemoCluster) => join(directory, "archive");

export const historyFile = (timeline: number) => `${timelineName(timeline)}.history`;

export const filesOfTimeline = (archive: string, timeline: number) =>
  readdirSync(archive).filter((name) => name.startsWith(timelineName(timeline)));

/** Returns the name of the completed segment. */
export async function fillSegment(cluster: DemoCluster, primary: string): Promise<string> {
  await ask(cluster, primary, "SELECT pg_logical_emit_message(true, 'test', 'test')");
  const [row] = await ask<{ name: string }>(cluster, primary, "SELECT pg_walfile_name(pg_switch_wal()) AS name");
  return row?.name ?? "";
}

export async function waitForFiles(archive: string, files: readonly string[]): Promise<void> {
  const missing = () => files.filter((name) => !existsSync(join(archive, name)));
  await waitFor(`files in ${archive}`, () => missing().length === 0 || `it lacks ${missing()}`, deadlineMs);
}

/** Promotes a standby while its agent cannot react, until its archiver has turned to the new timeline. Returns after the rejoin. */
export async function promoteByHand(
  cluster: DemoCluster,
  name: string,
  tool: "pg_promote" | "pg_ctl" = "pg_promote",
): Promise<void> {
  const node = cluster.node(name);
  const log = await watchLog(cluster, name);
  node.pauseAgent();
  try {
    if (tool === "pg_promote") await ask(cluster, name, "SELECT pg_promote(false)");
    else await runTool(join(cluster.bindir, tool), ["promote", "-W", "-D", node.pgdata]);
    await waitUntilTrue(cluster, name, "NOT pg_is_in_recovery()");
    const isAtHistory = () =>
      titlesOfChildren(node.postmasterPid()).some((title) => /archiver +(archiving|last was) \w+\.history/.test(title));
    await waitFor("the archiver to find the history file", () => isAtHistory() || "it has not", deadlineMs);
  } finally {
    node.resumeAgent();
  }
  const isRewound = async () => /ready to start as a standby/.test(await log()) || "its log does not say so";
  await waitFor(`${name} to be rewound`, isRewound, deadlineMs);
  await cluster.waitForHealthy(deadlineMs);
}

function titlesOfChildren(pid: number | null): string[] {
  return execFileSync("ps", ["-ww", "-o", "args=", "--ppid", String(pid)], { encoding: "utf8" }).split("\n");
}
