/** What the agent asks of the supervisor. See docs/internals/supervisor-protocol.md. */
import type { Mode } from "../control/durability/mode.js";
import type { LogicalStreams, Successors } from "../control/server/successors.js";
import type { Token } from "../control/values/token.js";
import type { SharedStatus } from "../postgres/access/worker-access.js";
import type { ReplayEnd } from "../postgres/server/startup-process.js";

export interface SharedLease {
  readonly token: Token;
  /** On the same clock as the timestamps. It is a few nanoseconds earlier than requested. */
  readonly deadlineNs: string;
  readonly remainingMs: number;
  readonly open: boolean;
}

/** The services that the agent needs from its supervisor. */
export interface Link {
  /** Writes to PostgreSQL's log, or to the server's standard error once the supervisor has exited. */
  log(level: "debug" | "info" | "warning" | "error", message: string): void;
  /** CLOCK_BOOTTIME in ns, read by the worker; opaque to the agent. */
  stamp(): Promise<string>;
  /** Installs a newer token with the lease expired and writes disabled. Returns the resulting lease. */
  token(token: Token): Promise<SharedLease>;
  /** `mode` is the cluster's, which overrides the server's own setting. */
  renew(token: Token, stampNs: string, durationMs: number, mode: Mode): Promise<SharedLease>;
  open(token: Token): Promise<SharedLease>;
  expire(): Promise<SharedLease>;
  /** Returns the replay position, even if the server rejects connections. */
  replay(): Promise<ReplayEnd>;
  /** Reads the server's state from shared memory. */
  status(): Promise<SharedStatus>;
  /** Holds new connections until writes are enabled, for at most `pg_replica.connection_wait` from now. */
  holdConnections(): void;
  admitConnections(): void;
  /** Lets a superuser remove what blocks the marker, until the lease is opened, expired or replaced. */
  allowRepair(): void;
  /** Names the standbys that logical replication waits for. */
  setSuccessors(successors: Successors): Promise<LogicalStreams>;
  stopServer(mode: "fast" | "immediate"): void;
}
