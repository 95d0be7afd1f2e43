/** Messages between the Raft benchmark and its node processes. */
export interface NodeConfig {
  readonly id: number;
  readonly directory: string;
  /** One entry per node. A node's ID is its index plus 1. */
  readonly ports: readonly number[];
  /** base64 */
  readonly secret: string;
  readonly leaseMs: number;
  readonly compactEvery: number;
  /** The node sends "reached" once it has applied this many entries. */
  readonly watchCommit: number;
}

export interface LoadRequest {
  readonly count: number;
  readonly outstanding: number;
  readonly payloadBytes: number;
}

export interface LoadResult {
  readonly done: number;
  readonly elapsedMs: number;
  /** Proposal latencies in milliseconds, sampled evenly if there are more than `maxLatencies`. */
  readonly latenciesMs: readonly number[];
  /** Set if the run ended early because this node is no longer the leader. */
  readonly interrupted: string | null;
}

export interface NodeReport {
  readonly leads: boolean;
  readonly leader: number;
  readonly commit: number;
  readonly applied: number;
  readonly lastIndex: number;
  readonly connected: number;
  readonly messages: number;
  /** Bytes on the wire. Counted only on request, because counting takes time. */
  readonly bytes: number;
  readonly syncs: number;
  readonly cpuMs: number;
  readonly rssBytes: number;
  /** The peak and current sizes of the state directory. */
  readonly directoryMaxBytes: number;
  readonly directoryBytes: number;
}

export type ToNode =
  | { readonly kind: "start"; readonly config: NodeConfig }
  | { readonly kind: "load"; readonly request: number; readonly load: LoadRequest }
  | { readonly kind: "report"; readonly request: number }
  | { readonly kind: "countBytes"; readonly on: boolean };

export type FromNode =
  /** The startup time of the process, and the part spent opening its storage. */
  | { readonly kind: "up"; readonly processMs: number; readonly openMs: number }
  /** The no-op of this node's term is committed. */
  | { readonly kind: "leading"; readonly term: number }
  | { readonly kind: "reached" }
  | { readonly kind: "load"; readonly request: number; readonly result: LoadResult }
  | { readonly kind: "report"; readonly request: number; readonly result: NodeReport }
  | { readonly kind: "fatal"; readonly text: string };

export const maxLatencies = 20_000;
