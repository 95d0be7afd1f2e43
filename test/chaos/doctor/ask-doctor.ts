// Runs the real `pg_replica doctor` and reads its verdict.

import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { pgReplica } from "../../support/commands.js";
import type { ReadinessVerdict } from "./verdicts.js";

/** Asks the first of these nodes that gives a verdict. @throws Error if none does */
export async function askDoctor(cluster: DemoCluster, nodes: readonly string[]): Promise<ReadinessVerdict> {
  const errors: string[] = [];
  for (const node of nodes) {
    // The exit status also reflects problems that do not prevent a failover.
    const { out, err } = await pgReplica(cluster, node, "doctor", "--format", "json");
    const report: { failover_ready?: boolean; summary?: string } = JSON.parse(out || "{}");
    if (report.failover_ready !== undefined)
      return { node, ready: report.failover_ready, summary: report.summary ?? "" };
    errors.push(`${node}: ${err || out}`);
  }
  throw new Error(`doctor gave no verdict: ${errors.join("; ") || "no agent answers"}`);
}
