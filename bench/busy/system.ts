/** What a round needs from three servers, whoever manages them. */
import type pg from "pg";
import type { Network } from "../../test/lab/network.js";
import type { Template } from "./data.js";
import type { BusyOptions } from "./options.js";

export const hosts = ["a", "b", "c"] as const;

export interface Stage {
  /** Empty, and owned by the servers' user. */
  readonly directory: string;
  readonly network: Network;
  readonly template: Template;
  readonly options: BusyOptions;
}

export interface Node {
  /** Its host in the network. */
  readonly name: string;
  readonly pgdata: string;
  readonly config: pg.ClientConfig;
}

export interface System {
  readonly nodes: readonly Node[];
  /** The proxy that the measuring client connects to, or null if it connects to the servers. */
  readonly proxy: pg.ClientConfig | null;
  /** Waits until both standbys have replayed everything, and the manager is idle. */
  steady(): Promise<Primary>;
  stop(): Promise<void>;
}

export interface Primary extends Node {
  /** Where a client without a proxy looks for the next primary. */
  readonly successors: readonly Node[];
  /** The processes of its host that are not the server's. */
  readonly managerPids: readonly number[];
  killHost(): Promise<void>;
  startHost(): void;
  switchOver(): Promise<void>;
  /** What an operator does in place of a manager: right after a fault, and after the first write. */
  readonly operator?: { promote(): Promise<void>; bringBack(): Promise<void> };
}
