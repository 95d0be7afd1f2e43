/** What `bench/resources/footprint.ts` measures. */
import type { Machine } from "../lib/machine.js";
import type { Memory } from "./processes.js";

const megabyte = 1024 * 1024;

/** Regression limits: CPU use as a share of one core while idle, and private memory while polled. */
export const limits = {
  agentCpuPercent: 2,
  /** 2 MB more than release 0.5.0 used on Node.js 24. */
  agentPrivateDirtyBytes: 23.6 * megabyte,
  supervisePrivateDirtyBytes: 2 * megabyte,
} as const;

export const parts = ["agent", "supervisor", "sessions", "connections"] as const;
export type Part = (typeof parts)[number];

export const partNames: Readonly<Record<Part, string>> = {
  agent: "agent",
  supervisor: "supervisor (background worker)",
  sessions: "the agent's sessions in the server",
  connections: "new connections, one of them the bench's",
};

export interface PartCost {
  readonly cpuPercent: number;
  /** The median of a reading every second. */
  readonly memory: Memory | null;
}

export interface NodeCost {
  readonly parts: Readonly<Record<Part, PartCost>>;
  /** Absent in the results of 0.3.0. */
  readonly supervise?: PartCost;
  /** Of the agent. */
  readonly wakeupsPerSecond: number;
  /** Counted for the whole server. On an idle server, the agent causes all of them. */
  readonly transactionsPerSecond: number;
  readonly walRecordsPerSecond: number;
}

export const roles = ["primary", "standby"] as const;
export type Role = (typeof roles)[number];
export type ByRole<T> = Readonly<Record<Role, T>>;

export interface Costs {
  readonly idle: ByRole<NodeCost>;
  /** Idle, but with health checks and metrics being polled. Absent in the results of 0.3.0. */
  readonly polled?: ByRole<NodeCost>;
  readonly loaded: ByRole<NodeCost>;
}

export type PatroniCost = ByRole<PartCost> & { readonly etcd: PartCost };

export interface PatroniCosts {
  readonly version: string;
  readonly idle: PatroniCost;
  readonly polled: PatroniCost;
}

export function isHeld({ idle, polled = idle }: Pick<Costs, "idle" | "polled">): boolean {
  const dirty = (cost: PartCost | undefined) => cost?.memory?.privateDirtyBytes ?? Number.POSITIVE_INFINITY;
  return roles.every(
    (role) =>
      idle[role].parts.agent.cpuPercent <= limits.agentCpuPercent &&
      dirty(polled[role].parts.agent) <= limits.agentPrivateDirtyBytes &&
      dirty(polled[role].supervise) <= limits.supervisePrivateDirtyBytes,
  );
}

export interface FootprintResult extends Costs {
  readonly nodes: number;
  readonly seconds: number;
  readonly held: boolean;
  readonly patroni?: PatroniCosts | undefined;
  /** Another commit of pg_replica. */
  readonly baseline?: (Pick<Required<Costs>, "idle" | "polled"> & { readonly commit: string }) | undefined;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

/** The rows of the table that compares the resident processes. It is empty for a result without polling. */
export function comparison(result: FootprintResult): string[][] {
  const { idle, polled, patroni } = result;
  if (polled === undefined) return [];
  const row = (name: string, costs: ReadonlyArray<PartCost | undefined>) => [
    name,
    ...costs.map((cost) => `${((cost?.memory?.privateDirtyBytes ?? Number.NaN) / megabyte).toFixed(1)} MB`),
    ...costs.map((cost) => `${cost?.cpuPercent.toFixed(2)} %`),
  ];
  return [
    ["", "memory, idle", "memory, polled", "CPU, idle", "CPU, polled"],
    ...roles.map((role) => row(`agent, ${role}`, [idle[role].parts.agent, polled[role].parts.agent])),
    row("supervise", [idle.primary.supervise, polled.primary.supervise]),
    ...(patroni === undefined
      ? []
      : [
          ...roles.map((role) => row(`${patroni.version}, ${role}`, [patroni.idle[role], patroni.polled[role]])),
          row("etcd, one member", [patroni.idle.etcd, patroni.polled.etcd]),
        ]),
  ];
}

/** The rows of the table that compares the agent with that of another commit. */
export function baselineComparison({ idle, polled = idle, baseline }: FootprintResult): string[][] {
  if (baseline === undefined) return [];
  const row = (name: string, of: (costs: Pick<Required<Costs>, "idle" | "polled">) => number) => {
    const [before, now] = [of(baseline), of({ idle, polled })];
    return [name, ...[before, now, now / before].map((value) => value.toFixed(2))];
  };
  return [
    ["agent", baseline.commit, "this build", "ratio"],
    ...roles.flatMap((role) => [
      row(
        `${role}: private MB, polled`,
        (costs) => (costs.polled[role].parts.agent.memory?.privateDirtyBytes ?? Number.NaN) / megabyte,
      ),
      row(`${role}: wake-ups per second, idle`, (costs) => costs.idle[role].wakeupsPerSecond),
      row(`${role}: % of a core, idle`, (costs) => costs.idle[role].parts.agent.cpuPercent),
    ]),
  ];
}
