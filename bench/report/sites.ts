/** The section of docs/reference/performance.md about sites and standby clusters. */

import type { Machine } from "../lib/machine.js";
import { describeRange } from "../lib/statistics.js";
import type { DisasterResult } from "../sites/disaster.js";
import type { LatencyResult } from "../sites/latency.js";
import type { SiteLossResult } from "../sites/site-loss.js";
import type { SwapResult } from "../sites/swap.js";
import { delayCaveat, describeRun, type Kept, table } from "./parts.js";

export interface SitesResult {
  readonly rounds: number;
  readonly roundTripMs: number;
  readonly leaseMs: number;
  readonly latency: LatencyResult;
  readonly siteLoss: SiteLossResult;
  readonly swap: SwapResult;
  readonly disaster?: DisasterResult | null;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export function sitesSection(kept: Kept<SitesResult>): string {
  const { result } = kept;
  const { rounds, roundTripMs, leaseMs, latency, siteLoss, swap } = result;
  const row = (event: string, { gapsMs, lost, acknowledged, overlaps }: SiteLossResult) => [
    event,
    describeRange(gapsMs),
    `${lost} of ${acknowledged}`,
    String(overlaps),
  ];
  return `## Across sites

The sites are ${roundTripMs} ms apart, the lease is ${leaseMs} ms, and each event is repeated ${rounds} times under load.${delayCaveat(kept)}

${table([
  ["Event", "Write gap, ms", "Commits lost", "Overlapping writes"],
  row("The primary's site is lost; 2 + 2 nodes and a witness", siteLoss),
  row("Two clusters of three nodes swap roles, and swap back", swap),
])}

The swaps needed ${swap.rewinds} rewinds and ${swap.fullCopies} full copies. A commit that waits for the second site takes ${latency.ratio.toFixed(2)} times as long as with
stock synchronous replication.

${result.disaster ? `${describeDisaster(result.disaster)}\n\n` : ""}${describeRun(kept)}`;
}

function describeDisaster(disaster: DisasterResult): string {
  const { gapsMs, failBacksMs, announced, lost, acknowledged, refusedLogins, rewinds, fullCopies } = disaster;
  return `The primary cluster is then cut off, takes 50 more commits and is lost. The standby cluster is promoted at once. After the fail-back,
all six nodes have the same rows.

${table([
  ["Loss of the primary cluster", "Result"],
  ["Write gap, ms", describeRange(gapsMs)],
  ["Commits lost after the position that the promotion announced", `${announced} of ${acknowledged}`],
  ["Other commits lost", String(lost)],
  ["Logins of the application refused", String(refusedLogins)],
  ["From its restart until it is the primary cluster again, ms", describeRange(failBacksMs)],
  ["Rewinds and full copies", `${rewinds} and ${fullCopies}`],
])}`;
}
