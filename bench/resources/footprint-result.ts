/** What `bench/resources/footprint.ts` measures. */
import type { Machine } from "../lib/machine.js";
import type { Memory } from "./processes.js";

/** CPU use as a share of one core, and private memory. */
export const limits = { agentCpuPercent: 1.5, agentPrivateDirtyBytes: 25 * 1024 * 1024 } as const;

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
  readonly memory: Memory | null;
}

export interface NodeCost {
  readonly parts: Readonly<Record<Part, PartCost>>;
  /** Of the agent. */
  readonly wakeupsPerSecond: number;
  /** Counted for the whole server. On an idle server, the agent causes all of them. */
  readonly transactionsPerSecond: number;
  readonly walRecordsPerSecond: number;
}

export type State = "idle" | "loaded";
export type Role = "primary" | "standby";
export type Costs = Readonly<Record<State, Readonly<Record<Role, NodeCost>>>>;

export function isHeld({ idle }: Costs): boolean {
  return [idle.primary, idle.standby].every(({ parts: { agent } }) => {
    const dirty = agent.memory?.privateDirtyBytes ?? Number.POSITIVE_INFINITY;
    return agent.cpuPercent < limits.agentCpuPercent && dirty < limits.agentPrivateDirtyBytes;
  });
}

export interface FootprintResult extends Costs {
  readonly nodes: number;
  readonly seconds: number;
  readonly held: boolean;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}
