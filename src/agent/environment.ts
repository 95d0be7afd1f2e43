/** Everything outside the agent's own memory. Production and the simulator each provide one implementation. */

import type { AgentConfig } from "../control/config/agent-config.js";
import type { ShutdownProgress } from "../control/server/shutdown-watch.js";
import type { Update } from "../control/server/updates.js";
import type { VolumeObservation, VolumeRecord } from "../control/server/volumes/condition.js";
import type { ControlState } from "../control/state/control-state.js";
import type { Member } from "../control/state/member.js";
import type { Facts, Plan } from "../control/state/operations/record.js";
import type { Finding } from "../control/values/findings.js";
import type { Lsn } from "../control/values/lsn.js";
import type { Token } from "../control/values/token.js";
import type { NodeView } from "../control/view/node-view.js";
import type { Lifecycle, UpdateLifecycle } from "../lifecycle/record.js";
import type { ServerConfiguration } from "../postgres/cluster-config/types.js";
import type { DisabledLine } from "../postgres/config/rejected-lines.js";
import type { UnloggedFile } from "../postgres/server/unlogged.js";
import type { ArchiveRequest, ArchiveState } from "../postgres/standby-cluster/types.js";
import type { LocalServer, RestartProbes } from "../postgres/types.js";
import type { ArchiveLeftovers } from "../postgres/wal/leftover-wal.js";
import type { ReceivedWal, WalEnd } from "../postgres/wal/wal-end.js";
import type { Meta, NodeState, RaftStorage } from "../storage/types.js";
import type { RpcRequest, RpcResponse, Transport, TransportOptions } from "../transport/types.js";
import type { Link } from "./link.js";
import type { Caller } from "./requests/access.js";
import type { Args } from "./requests/context.js";
import type { Host } from "./requests/host.js";
import type { Clock } from "./runtime/clock.js";
import type { Containment } from "./runtime/containment.js";
import type { Logger } from "./runtime/logger.js";
import type { Scheduler } from "./runtime/scheduler.js";

export interface Environment {
  readonly clock: Clock;
  readonly containment: Containment;
  /** Uniform in [0, 1). */
  readonly random: () => number;
  readonly randomUuid: () => string;
  readonly network: Network;
  readonly store: StateStore;
  /** Like `probes`, it changes when the agent detaches its server. */
  readonly server: LocalServer;
  readonly postmaster: Postmaster;
  /** The supervisor, which owns the lease in shared memory. */
  readonly link: Omit<Link, "replay" | "status">;
  /** Resolves with null on success, or with a description of the failure. */
  readonly runHook: (call: HookCall) => Promise<string | null>;
  /** The IP addresses that this host has now. Absent in the simulator. */
  readonly hostAddresses?: (() => Promise<readonly string[]>) | undefined;
  readonly runStepTask?: RunStepTask | undefined;
  /** Absent on a witness. */
  readonly dataDirectory?: DataDirectory | undefined;
  readonly access: FeatureAccess;
  /** Null on a node without a server. */
  readonly probes: ReadinessProbes | null;
  /** Absent on a node without a server. */
  readonly restartProbes?: RestartProbes | undefined;
  /** Resolves with null if the installed programs are the running ones. Without `recheck`, unchanged files are not examined again. */
  readonly findUpdate?: ((recheck: boolean) => Promise<Update | null>) | undefined;
  /** Absent on a node without a server. */
  readonly configuration?: ServerConfiguration | undefined;
  /** Present if `prepare` has kept unarchived WAL, whatever the archive_command is. */
  readonly archiveLeftovers?: ArchiveLeftovers | undefined;
  /** Absent on a witness. */
  readonly volumeProbes?: VolumeProbes | undefined;
  /** Saves what the node needs if its data directory is emptied. Absent on a node without a server. */
  readonly saveNode?: ((facts: NodeFacts) => Promise<void>) | undefined;
  readonly endpoints?: Endpoints;
  readonly host: Host;
  /** @param error why the agent cannot continue, which it has already logged */
  readonly exit: (code: 0 | 1, error?: unknown) => void;
}

/** Each optional feature adds what it needs of the machine. */
export interface FeatureAccess {
  /** Returns why this node cannot read the backup repository, or null. */
  readonly whyNoRepository?: () => Promise<string | null>;
}

/** What an environment may ask of its agent. */
export interface AgentHandle {
  readonly log: Logger;
  readonly hasServer: boolean;
  /** The configuration as of the last reload. */
  readonly config: () => AgentConfig;
  view(): NodeView;
  /** The view without the features' fields, for health checks. */
  coreView(): NodeView;
  /** Null until the node has joined its cluster. */
  state(): ControlState | null;
  command(caller: Caller, name: string, args: Args): Promise<unknown>;
  lineDisabled(line: DisabledLine): void;
  terminate(): void;
}

export interface Network {
  hostname(): string;
  createTransport(options: Omit<TransportOptions, "credentials">): Transport;
  /** Sends one request to the agent at `host:port`. An empty `clusterId` accepts any cluster. */
  request(address: string, request: RpcRequest, timeoutMs: number, clusterId: string): Promise<RpcResponse>;
  /** Resolves a host name, falling back to its last addresses. Empty for an IP address; null if unknown. */
  addressesOf(host: string): Promise<readonly string[] | null>;
  /** Returns null if the server's port at `dsn` accepts a connection, or cannot be tested without a login. */
  whyNoConnection(dsn: string, timeoutMs: number): Promise<string | null>;
  /** True if the member's host answers that neither its server nor its agent is listening. */
  refusesConnections(member: { readonly dsn: string; readonly address: string }, timeoutMs: number): Promise<boolean>;
  /** Returns null if a primary answers at `dsn`. */
  readonly whyNoPrimary: (dsn: string) => Promise<string | null>;
  /** Returns why a base backup of that server would fail, or null. */
  readonly whyNotClonable: (dsn: string) => Promise<string | null>;
  /** True if peers must present a secret or a certificate. */
  isAuthenticated(): boolean;
  /** Encodes table data for a member, so that nobody else can read or alter it. */
  encodePayload(subject: string, data: Uint8Array): string;
  /** @throws unless a member encoded the text for this subject */
  decodePayload(subject: string, text: string): Uint8Array;
  certificateEndMs(): number | null;
  /** The CAs with which the members verify one another, as PEM text. Null if they do not require TLS. */
  peerCa?(): string | null;
  /** True if this node's server does not show its clients the certificate that the agent shows its peers. */
  servesOtherCertificate?(): boolean;
}

/** The state directory. Writes are atomic, and durable when they resolve. */
export interface StateStore {
  /** The number of applied entries between two snapshots. */
  readonly compactEvery: number;
  /** `wanted` becomes true when another agent waits for the lock. @throws if the directory must not be used */
  lock(waitMs: number): Promise<{ readonly wanted: boolean }>;
  /** Makes every later `lock` fail with this reason. */
  markSuperseded(why: string): Promise<void>;
  /** Whether an earlier agent has learned of the node's removal. No decision depends on it. */
  readonly removal?: { isNoted(): boolean; note(isRemoved: boolean): Promise<void> };
  readMeta(): Promise<Meta | null>;
  format(meta: Meta): Promise<void>;
  writeMeta(meta: Meta): Promise<void>;
  openLog(): Promise<RaftStorage>;
  readNodeState(): Promise<NodeState>;
  writeNodeState(state: NodeState): Promise<void>;
  readLifecycle(): Promise<Lifecycle>;
  readonly updateLifecycle: UpdateLifecycle;
  /** Resolves with null if the file does not exist. */
  readFile(name: string): Promise<string | null>;
  writeFile(name: string, text: string): Promise<void>;
  saveVoteOnlyConfig(config: AgentConfig): Promise<void>;
  probeWrite(): Promise<void>;
  bootId(): Promise<string>;
}

/** The local server's processes and files. Unlike `LocalServer`, this works while the server is stopping or down. */
export interface Postmaster {
  stop(mode: "fast" | "immediate"): void;
  /** Call before `stop`, if no failover follows with which the next start could compete. */
  skipRestartDelay?(): void;
  /** Resolves with false if the server is not running. */
  reload(): Promise<boolean>;
  /** A value that changes at each start of the server. */
  runId(): string;
  isStopping(): Promise<boolean>;
  isStoppingOrGone(): boolean;
  /** True in interruptible sleep, as when the postmaster waits for connections. */
  isAsleep(): boolean;
  hasCrashed(): boolean;
  /** True if the postmaster removed its pid file, which it does only after all of its children have exited. */
  hasEndedWhole(): boolean;
  /** False if the data directory was removed, even if another has taken its place. */
  hasDataDirectory(): boolean;
  /** Resolves with the end of the shutdown checkpoint. */
  waitForShutdownCheckpoint(timeoutMs: number): Promise<Lsn>;
  /** Without it, a shutdown never appears to advance. @throws after a torn read of pg_control */
  shutdownProgress?(): ShutdownProgress;
  /** The unlogged tables and sequences. A standby has them too, but without their data. */
  unloggedFiles(): Promise<readonly UnloggedFile[]>;
  /** Returns how many of the processes still existed. */
  endBackends(pids: readonly number[]): number;
  /** Resolves with null after a torn read, and rejects if pg_control is unreadable. */
  readControlFile(): Promise<{ readonly redoLsn: Lsn; readonly walSegmentBytes: number } | null>;
  walFreeBytes(): Promise<number>;
  oldestWalLsn(): Promise<Lsn | null>;
  probeWalWrite(): Promise<void>;
  /** Reads the WAL files of `timeline`. `commitLsn` is `from` if no commit ends after that. */
  findWalEnd(timeline: number, from: Lsn): Promise<WalEnd>;
  /** See `findReceivedWal`. */
  findReceivedWal(timeline: number, from: Lsn, receivedLsn: Lsn | null): Promise<ReceivedWal | null>;
  /** See `readUnflushedToken`. Absent in the simulator. */
  unflushedToken?(): Promise<Token | null>;
  /** Flushes and returns a piece of WAL that begins at `from`, and ends at `to` or earlier within one segment. */
  readWal(timeline: number, from: Lsn, to: Lsn): Promise<Uint8Array>;
  /** Flushes and yields all of that WAL. Each piece is valid until the next is requested. */
  streamWal(timeline: number, from: Lsn, to: Lsn): AsyncGenerator<Uint8Array>;
}

export interface HookCall {
  readonly command: string;
  readonly role: "promoting" | "switchover" | "primary" | "fenced" | "standby";
  readonly nodeName: string;
  readonly token: Token;
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

/** The local socket, the HTTP port and their credentials. */
export interface Endpoints {
  /** Called before the node joins a cluster. @throws if a port or a credential cannot be used */
  prepare(): Promise<void>;
  open(scheduler: Scheduler): Promise<void>;
  reloadCredentials(): void;
}

export interface DataDirectory {
  /**
   * @param named the directory that the upgrade was told to look in
   * @throws if the programs of that version are not installed; the hint says what to install
   */
  useBinaries(major: number, named?: string): Promise<void>;
  /**
   * Replaces the data with the staged data, or finishes doing so. Resolves with false, and changes nothing, if there is no
   * staged data whose shutdown checkpoint ends at `endLsn`.
   */
  swap(endLsn: Lsn): Promise<boolean>;
  /** Deletes staged data, and the data that a swap has replaced. */
  cleanUp(): Promise<void>;
  /** Null unless the server was a primary and has stopped cleanly. */
  cleanShutdownLsn(): Promise<Lsn | null>;
  /** See `findLostCheckpoint`. */
  findLostCheckpoint(): Promise<Lsn | null>;
}

export interface NodeFacts {
  readonly clusterId: string;
  /** The Raft addresses of the other members. */
  readonly addresses: readonly string[];
  /** The directories whose volumes may be unmounted now. */
  readonly lostPaths: readonly string[];
}

/** What the process of a task is given. */
export interface TaskCall {
  readonly kind: Plan["kind"];
  readonly operation: number;
  readonly name: string;
  readonly input: Facts;
  /** Absent from the tasks that run after their operation has ended. */
  readonly plan?: Plan;
}

/** Settles when the task has ended. `signal` cancels it. */
export type RunStepTask = (call: TaskCall, signal: AbortSignal, onProgress: (text: string) => void) => Promise<Facts>;

export interface ReadinessProbes {
  /** @param reparse also ask PostgreSQL about files that have not changed */
  local(reparse: boolean): Promise<{
    readonly findings: readonly Finding[];
    readonly hbaText: string | null;
    readonly hasPriorityTag: boolean;
  }>;
  copy(): Promise<readonly Finding[]>;
  login(peer: Member): Promise<readonly Finding[]>;
  /** These two are for a data node of a standby cluster. */
  upstream?(request: UpstreamCheck): Promise<readonly Finding[]>;
  archive?(request: ArchiveRequest): Promise<ArchiveState>;
}

export interface UpstreamCheck {
  readonly dsn: string | null;
  readonly archive: ArchiveRequest | null;
}

export interface VolumeProbes {
  /** `tablespaces` is null if the data directory cannot be read. */
  observe(): Promise<{
    readonly fixed: readonly VolumeObservation[];
    readonly tablespaces: readonly VolumeObservation[] | null;
  }>;
  serverStartMs(): Promise<number>;
  readRecords(): Promise<readonly VolumeRecord[]>;
  writeRecords(records: readonly VolumeRecord[]): Promise<void>;
}
