/** The sections of docs/reference/performance.md about major upgrades and restores. */
import type { Machine } from "../lib/machine.js";
import type { RestoreRun } from "../lifecycle/restores.js";
import type { UpgradeRun } from "../lifecycle/upgrades.js";
import { describeRun, type Kept, table } from "./parts.js";

export interface LifecycleResult {
  readonly upgrades: readonly UpgradeRun[];
  readonly restores: readonly RestoreRun[];
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

const seconds = (ms: number) => `${(ms / 1000).toFixed(1)} s`;
const gigabytes = (sizeMb: number) => `${sizeMb / 1000} GB`;

export function upgradesSection(kept: Kept<LifecycleResult>): string {
  const rows = kept.result.upgrades.map(({ from, to, sizeMb, pauseMs, stockMs, clientErrors, lost }) => [
    `${from} to ${to}`,
    gigabytes(sizeMb),
    seconds(pauseMs),
    seconds(stockMs),
    String(clientErrors),
    String(lost),
  ]);
  return `## Major upgrades

Three nodes in quorum mode, under pgbench through PgBouncer. The pause is compared with \`pg_upgrade --link\` on a single server.
The rest of it goes to verifying the result, upgrading the standbys, and stopping and starting the nodes, which all share one machine here.
Before PostgreSQL 18, it also includes gathering rough statistics.

${table([["Versions", "Size", "Pause", "`pg_upgrade` alone", "Client errors", "Rows lost"], ...rows])}

${describeRun(kept)}`;
}

export function restoresSection(kept: Kept<LifecycleResult>): string {
  const rows = kept.result.restores.map(({ sizeMb, round, firstWriteMs, stockMs, lost, unexpected }) => [
    gigabytes(sizeMb),
    String(round),
    seconds(firstWriteMs),
    seconds(stockMs),
    String(lost + unexpected),
  ]);
  return `## Restores

Three restores of three nodes in a row, with a failover between them. The time until the first write is compared with pgBackRest's own
restore and recovery. The rest goes to planning, checking, and stopping and starting the nodes.

${table([["Size", "Restore", "First write", "pgBackRest alone", "Wrong rows"], ...rows])}

${describeRun(kept)}`;
}
