// Runs `pg_replica compare`, which must agree with the test's own comparison.
import assert from "node:assert/strict";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import type { Report } from "../../src/features/compare/cli/report.js";
import { names } from "../support/checks.js";
import { pgReplica } from "../support/commands.js";

export async function expectComparedEqual(cluster: DemoCluster): Promise<void> {
  const { code, out, err } = await pgReplica(cluster, "a", "compare", "--format", "json");
  assert.equal(code, 0, `pg_replica compare exited with ${code}:\n${out}\n${err}`);
  const { result, primary, equal_nodes, tables, not_compared }: Report = JSON.parse(out);
  assert.equal(result, "equal");
  assert.deepEqual([primary, ...equal_nodes].sort(), names(cluster));
  const omitted = not_compared.filter(({ is_expected }) => !is_expected);
  assert.deepEqual(omitted, [], "pg_replica compare has left something out");
  console.error(`pg_replica compare found ${tables} tables to be equal on all nodes`);
}

/** The faults may make the command fail or leave things out. @returns the differences that it has reported */
export async function compareDuringFaults(cluster: DemoCluster, node: string): Promise<Report["differences"]> {
  const tables = ["items", "ddl_0", "ddl_1", "ddl_2"].flatMap((table) => ["--table", table]);
  const { out, err } = await pgReplica(cluster, node, "compare", ...tables, "--timeout", "3", "--format", "json");
  const report: Partial<Report> = JSON.parse(out || "{}");
  console.error(`  a comparison during the faults: ${report.result ?? (err || out).replaceAll("\n", " ")}`);
  return report.differences ?? [];
}
