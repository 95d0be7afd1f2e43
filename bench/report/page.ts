/** docs/reference/performance.md and its plots, out of results that were kept. */

import type { BusyResult } from "../busy/result.js";
import type { HiccupsResult } from "../hiccups/result.js";
import type { FootprintResult } from "../resources/footprint-result.js";
import { comparison, partNames, parts } from "../resources/footprint-result.js";
import type { RoutesResult } from "../routes/result.js";
import type { ScaleResult } from "../scale/result.js";
import type { SickResult } from "../sick/result.js";
import type { ModesResult } from "../throughput/modes-result.js";
import { busySection } from "./busy.js";
import { hiccupsSection } from "./hiccups.js";
import { type LifecycleResult, restoresSection, upgradesSection } from "./lifecycle.js";
import { modesSection } from "./modes.js";
import { describeMachine, describeRun, type Kept, megabytes, table } from "./parts.js";
import { barPlot } from "./plot.js";
import { proxySection, routesSection } from "./routes.js";
import { scaleSection } from "./scale.js";
import { sickSection } from "./sick.js";
import { type OverheadResult, overheadSection, type QuorumResult, quorumSection } from "./throughput.js";

/** Each as its bench printed it, with the command that did; what was never measured is not there. */
export interface Results {
  readonly overhead?: Kept<OverheadResult>;
  readonly footprint?: Kept<FootprintResult>;
  readonly routes?: Kept<RoutesResult>;
  readonly proxy?: Kept<RoutesResult>;
  readonly hiccups?: Kept<HiccupsResult>;
  readonly busy?: Kept<BusyResult>;
  readonly sick?: Kept<SickResult>;
  readonly quorum?: Kept<QuorumResult>;
  readonly modes?: Kept<ModesResult>;
  readonly scale?: Kept<ScaleResult>;
  readonly upgrades?: Kept<LifecycleResult>;
  readonly restores?: Kept<LifecycleResult>;
}

/** In the order in which they are measured. */
export const resultNames = [
  "overhead",
  "quorum",
  "modes",
  "footprint",
  "routes",
  "proxy",
  "hiccups",
  "busy",
  "sick",
  "scale",
  "upgrades",
  "restores",
] as const satisfies ReadonlyArray<keyof Results>;

/** Those that take too long, or need too much, to be measured without being named. */
export const namedOnly: ReadonlySet<keyof Results> = new Set([
  "routes",
  "hiccups",
  "busy",
  "sick",
  "scale",
  "upgrades",
  "restores",
]);

export interface Report {
  readonly page: string;
  /** By file name, beside the other images of docs/. */
  readonly plots: ReadonlyMap<string, string>;
}

export function report(results: Results): Report {
  const plots = new Map<string, string>();
  const sections = [
    ...(results.routes === undefined ? [] : [routesSection(results.routes)]),
    ...(results.proxy === undefined ? [] : [proxySection(results.proxy)]),
    ...(results.hiccups === undefined ? [] : [hiccupsSection(results.hiccups)]),
    ...(results.busy === undefined ? [] : [busySection(results.busy, plots)]),
    ...(results.sick === undefined ? [] : [sickSection(results.sick)]),
    ...(results.scale === undefined ? [] : [scaleSection(results.scale)]),
    ...(results.upgrades === undefined ? [] : [upgradesSection(results.upgrades)]),
    ...(results.restores === undefined ? [] : [restoresSection(results.restores)]),
    ...(results.overhead === undefined ? [] : [overheadSection(results.overhead, plots)]),
    ...(results.modes === undefined ? [] : [modesSection(results.modes)]),
    ...(results.quorum === undefined ? [] : [quorumSection(results.quorum, plots)]),
    ...(results.footprint === undefined ? [] : [footprintSection(results.footprint, plots)]),
    again,
  ];
  const machine = usualMachine(results);
  const body = sections.join("\n\n");
  if (machine === undefined) return { page: `${intro}\n\n${body}\n`, plots };
  const note = `Unless a section names another, the machine has ${machine}.`;
  return { page: `${intro}\n\n${note}\n\n${body.replaceAll(`${machine}, `, "")}\n`, plots };
}

/** The machine of the most results, which the page describes only once. */
function usualMachine(results: Results): string | undefined {
  const machines = resultNames.flatMap((name) => {
    const result = results[name]?.result;
    return result !== undefined && "machine" in result ? [describeMachine(result.machine)] : [];
  });
  const count = (machine: string) => machines.filter((other) => other === machine).length;
  return [...machines].sort((a, b) => count(b) - count(a))[0];
}

const intro = `# Performance

This page reports failover times, overhead and footprint, each with the command that measured it. All nodes and clients share one
machine, so compare each figure with its baseline. [Benchmarking](../contributing/benchmarking.md) describes the methods, and further
benchmarks that you can run on your own hardware.`;

const again = `## Repeating the measurements

\`bench/report.sh --measure\` runs the benchmarks, saves their results in \`bench/results/\` and writes this page. The long ones run only
when named; see \`--help\`.`;

function residentPart(result: FootprintResult): string {
  const rows = comparison(result);
  if (rows.length === 0) return "";
  return `
Private memory and CPU time of each resident process, from the same run. "Polled" adds a health check every second and a
scrape of the metrics every 5 s, each on a new connection. pg_replica uses TLS throughout${result.patroni ? "; Patroni has its default timeouts and no TLS" : ""}.

${table(rows)}
`;
}

function footprintSection(kept: Kept<FootprintResult>, plots: Map<string, string>): string {
  const { result } = kept;
  const states = ["idle", "loaded"] as const;
  const roles = ["primary", "standby"] as const;
  const all = states.flatMap((state) => roles.map((role) => ({ state, role, cost: result[state][role] })));
  const bars = all.map(({ state, role, cost }) => {
    const percent = parts.reduce((sum, part) => sum + cost.parts[part].cpuPercent, 0);
    return { label: `${role}, ${state}`, value: percent, text: `${percent.toFixed(1)} %` };
  });
  plots.set("footprint.svg", barPlot("CPU time of pg_replica on a node, % of one core", bars));
  const cpu = parts.map((part) => [
    partNames[part],
    ...all.map(({ cost }) => `${cost.parts[part].cpuPercent.toFixed(2)} %`),
  ]);
  const memory = parts.flatMap((part) => {
    const seen = result.loaded.primary.parts[part].memory;
    if (seen === null) return [];
    return [[partNames[part], megabytes(seen.rssBytes), megabytes(seen.pssBytes), megabytes(seen.privateDirtyBytes)]];
  });
  return `## Footprint

CPU use per node in a ${result.nodes}-node cluster, as a percentage of one core, measured for ${result.seconds} s while idle and under full pgbench load.

![CPU time of pg_replica on a node, % of one core](../images/footprint.svg)

${table([["", ...all.map(({ state, role }) => `${role}, ${state}`)], ...cpu])}

Idle CPU time goes to renewing the lease, gossip, and checks of the server and its volumes. To reduce it, raise
\`failover_timeout_ms\`, from which the heartbeat, renewal and gossip intervals are derived.

Memory on the primary, under load; private dirty is memory that is neither shared nor backed by a file:

${table([["", "RSS", "PSS", "private dirty"], ...memory])}

The agent uses more memory than a background worker would, but its crash does not end any session.
${residentPart(result)}
${describeRun(kept)}`;
}
