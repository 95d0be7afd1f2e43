/** The section of docs/reference/performance.md on `bench/modes.sh`. */
import type { ModesResult } from "../throughput/modes-result.js";
import { describeRun, type Kept, table } from "./parts.js";

export function modesSection(kept: Kept<ModesResult>): string {
  const { rows, pairs, seconds, scale } = kept.result;
  const counts = [...new Set(rows.map(({ clients }) => clients))];
  const lines = [...new Set(rows.map(({ roundTripMs }) => roundTripMs))].map((ms) => [
    `${ms} ms`,
    ...rows
      .filter(({ roundTripMs }) => roundTripMs === ms)
      .map(({ ratio, quorumRate, asyncRate }) => `**${ratio.toFixed(2)}** (${quorumRate} and ${asyncRate})`),
  ]);
  return `## The cost of quorum mode

The throughput of TPC-B in quorum mode, relative to asynchronous mode on the same three nodes. The parentheses hold the transactions per
second in each mode. Every figure is the median of ${pairs} alternating runs of ${seconds} s, at scale ${scale} with \`fsync\` on. The delay is added between
the nodes only, so the clients are next to the primary, where the ratio is lowest. The nodes share a disk whose speed varies, so a ratio can be off by 0.1 or more.

${table([["Round trip", ...counts.map((count) => `${count} ${count === 1 ? "client" : "clients"}`)], ...lines])}

${describeRun(kept)}`;
}
