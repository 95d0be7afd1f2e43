/** The sections of docs/reference/performance.md about throughput. */
import { isBiased, type Kind, type KindResult, kindNames, kinds } from "../throughput/overhead-result.js";
import {
  type Kind as QuorumKind,
  kindNames as quorumKindNames,
  kinds as quorumKinds,
} from "../throughput/quorum-result.js";
import type { ThroughputConditions } from "../throughput/throughput.js";
import { describeRun, type Kept, table } from "./parts.js";
import { dotPlot } from "./plot.js";

type Result<Of extends string> = ThroughputConditions & Readonly<Partial<Record<Of, KindResult>>>;
export type OverheadResult = Result<Kind>;
export type QuorumResult = Result<QuorumKind>;

export function overheadSection(kept: Kept<OverheadResult>, plots: Map<string, string>): string {
  const { result } = kept;
  plots.set(
    "overhead.svg",
    throughputPlot("Throughput with pg_replica, relative to stock PostgreSQL", measured(result, kinds, kindNames)),
  );
  return `## Throughput

pgbench on a primary that holds a valid lease, compared with the same server without pg_replica, ${result.pairs} runs of ${result.seconds} s, interleaved;
${result.clients} clients, scale ${result.scale}, fsync ${result.fsync}. A ratio of 1 means no overhead. Each dot is one pair of runs.

![Throughput with pg_replica, relative to stock PostgreSQL](../images/overhead.svg)

${throughputTable(measured(result, kinds, kindNames))}

${describeRun(kept)}`;
}

export function quorumSection(kept: Kept<QuorumResult>, plots: Map<string, string>): string {
  const { result } = kept;
  const title = "Throughput in quorum mode, relative to stock PostgreSQL with synchronous standbys";
  const rows = measured(result, quorumKinds, quorumKindNames);
  plots.set("quorum.svg", throughputPlot(title, rows));
  return `## Throughput in quorum mode

A cluster of three whose commits wait for one of two standbys, compared with three servers without pg_replica that do the same by
\`synchronous_standby_names = 'ANY 1 (...)'\`, ${result.pairs} runs of ${result.seconds} s, interleaved; ${result.clients} clients, scale ${result.scale}, fsync ${result.fsync}.

![${title}](../images/quorum.svg)

${throughputTable(rows)}

${describeRun(kept)}`;
}

type Row = readonly [label: string, result: KindResult];

function throughputPlot(title: string, measured: readonly Row[]): string {
  const rows = measured.map(([label, { ratios, medianRatio, interval }]) => ({
    label,
    values: ratios,
    median: medianRatio,
    interval,
  }));
  return dotPlot(title, rows);
}

function throughputTable(measured: readonly Row[]): string {
  const rows = measured.map(([label, one]) => [
    label,
    `${one.stockTps}`,
    `${one.managedTps}`,
    isBiased(one) ? "**not shown**: the sides differ in more than pg_replica" : `**${one.medianRatio.toFixed(3)}**`,
    range(one.interval),
    `x ${one.cpuRatio.toFixed(3)} (${range(one.cpuInterval)})`,
  ]);
  const head = ["", "transactions/s without", "with", "median ratio", "95 % interval", "CPU time per transaction"];
  return table([head, ...rows]);
}

/** What was never measured is no row. */
function measured<Kind extends string>(
  result: Readonly<Partial<Record<Kind, KindResult>>>,
  kinds: readonly Kind[],
  names: Readonly<Record<Kind, string>>,
): readonly Row[] {
  return kinds.flatMap((kind) => {
    const one = result[kind];
    return one === undefined ? [] : [[names[kind], one] as const];
  });
}

function range([from, to]: readonly [number, number]): string {
  return `${from.toFixed(3)} to ${to.toFixed(3)}`;
}
