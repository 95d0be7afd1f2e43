/** A real reconciler and lease keeper, with a fake server, supervisor and disk. */

import assert from "node:assert/strict";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { Upstream } from "../../../../src/agent/failover/follow.js";
import { Pledger } from "../../../../src/agent/failover/pledge.js";
import { Promoter } from "../../../../src/agent/failover/promote.js";
import { proposeOrWarn, Reconciler } from "../../../../src/agent/failover/reconciler.js";
import { Rejoiner } from "../../../../src/agent/failover/rejoin.js";
import { Switchover } from "../../../../src/agent/failover/switchover.js";
import { Tracker } from "../../../../src/agent/failover/tracker.js";
import { WalTaker } from "../../../../src/agent/failover/wal-handover.js";
import { Cancellation } from "../../../../src/agent/runtime/cancellation.js";
import type { Clock } from "../../../../src/agent/runtime/clock.js";
import type { Hooks } from "../../../../src/agent/server/hooks.js";
import { LeaseKeeper } from "../../../../src/agent/server/lease.js";
import { ServerMonitor } from "../../../../src/agent/server/monitor.js";
import { NodeRecord } from "../../../../src/agent/server/node-record.js";
import { Shutdown } from "../../../../src/agent/server/shutdown.js";
import type { ServerStatus } from "../../../../src/agent/server/status.js";
import { initialServerStatus, whyUnfit } from "../../../../src/agent/server/status.js";
import { SyncStandbys } from "../../../../src/agent/server/sync-standbys.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import type { CommandBody, Outcome } from "../../../../src/control/state/entries.js";
import type { Report } from "../../../../src/control/state/promotion.js";
import type { Token } from "../../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../../src/lifecycle/order.js";
import type { Lifecycle } from "../../../../src/lifecycle/record.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { formatSyncList } from "../../../../src/postgres/replication/sync-standbys.js";
import type { LocalServer } from "../../../../src/postgres/types.js";
import { emptyNodeState } from "../../../../src/storage/node-state.js";
import type { NodeState } from "../../../../src/storage/types.js";
import { type Cluster, gossip } from "../../control/fixtures.js";
import { configOf, FakeSupervisor, LogLines, live, nodeContext, settle, waitForAgent } from "../fakes.js";

/** Long, so that nothing runs out by itself. */
export const leaseMs = 60_000;

export class Node {
  readonly supervisor = new FakeSupervisor();
  readonly log = new LogLines();
  readonly submitted: CommandBody[] = [];
  readonly reports: Report[] = [];
  readonly stops: string[] = [];
  /** `stops` at each time that gossip was sent out of turn. */
  readonly toldAfterStops: string[][] = [];
  /** Under which new connections were made to wait. */
  readonly holds: Token[] = [];
  onCheckpoint = (): void => undefined;
  readonly ends: string[] = [];
  readonly intents: RejoinIntent[] = [];
  /** What happened, in order, of all that matters for safety. */
  readonly events: string[] = [];
  /** The files that `prepare` left in the state directory. */
  readonly files = new Map<string, string>();
  saved: NodeState;
  outcome: Outcome = { ok: true };
  veto: string | null = null;
  unhealthy: string | null = null;
  /** Of the primary's WAL. */
  oldestLsn: string | null = null;
  heardTimeline = 1;
  maintainSlots = async (): Promise<void> => undefined;
  /** Whether the standbys of the list have what was written. */
  flushed = true;
  whileHookRuns: (() => void) | null = null;
  whyNoPrimary: string | null = null;
  timesAskedForPrimary = 0;
  /** Of every name; null: none is resolved. */
  addresses: readonly string[] | null = ["10.0.0.1"];
  /** The server waits for a receiver before it shuts down. */
  isHeldUp = false;
  readonly ended: number[] = [];
  /** The disk takes until this resolves. */
  disk: Promise<void> = Promise.resolve();
  readonly seen: { -readonly [K in keyof ServerObservation]: ServerObservation[K] };
  readonly gossip = new Map<number, { receivedAtMs: number; gossip: Gossip }>();
  readonly server: { -readonly [K in keyof LocalServer]: LocalServer[K] };
  readonly lease: LeaseKeeper;
  readonly serverStatus: ServerStatus;
  readonly record: NodeRecord;
  readonly upstream: Upstream;
  readonly reconciler: Reconciler;
  readonly propose: (command: CommandBody) => Promise<void>;
  readonly unfit = (): string | null => whyUnfit(this.serverStatus, { unfit: () => this.unhealthy });
  /** Renewals that were sent and not yet answered. */
  readonly renewals: Array<{ token: Token; stampNs: string }> = [];
  state: ControlState;

  constructor(
    readonly cluster: Cluster,
    selfId: number,
    nodeState: Partial<NodeState> = {},
    seen: Partial<ServerObservation> = {},
    private readonly rejoinGivenUp = "",
    rejoining = false,
    readonly clock: Clock = systemClock,
  ) {
    this.state = cluster.state;
    this.saved = { ...emptyNodeState, ...nodeState };
    this.seen = {
      reachable: true,
      why: null,
      rejecting: false,
      inRecovery: true,
      timeline: 1,
      replayLsn: "0/100",
      receiveLsn: null,
      writeLsn: null,
      flushLsn: null,
      replayPaused: false,
      lowerThanPrimary: [],
      lagSeconds: null,
      receiver: null,
      replayDone: true,
      primaryConninfo: "",
      synchronousStandbyNames: "",
      requiredStandbys: 0,
      primarySlotName: "",
      readsArchive: false,
      waitsForArchive: false,
      markerToken: null,
      pendingSettings: [],
      collations: {},
      postmasterStartTime: "now",
      checkpointTimeoutMs: 300_000,
      standbys: [],
      ...seen,
    };
    const unexpected = () => Promise.reject(new Error("not expected in this test"));
    this.server = {
      observe: async () => ({ ...this.seen }),
      handedWal: { write: unexpected, wake: unexpected },
      findFileAhead: unexpected,
      pledge: async () => ({ lsn: "0/100", timeline: 1, markerToken: this.seen.markerToken, lastPrimaryLsn: null }),
      promote: async () => {
        this.events.push("promote");
        this.seen.inRecovery = false;
        return { timeline: 2, forkLsn: "0/100" };
      },
      leftTimelineAt: () => null,
      follow: async () => {
        this.events.push("follow");
      },
      followViaConfigFile: async (target) => {
        this.events.push(`follow ${target?.slotName ?? "nobody"} by file`);
        this.seen.primaryConninfo = target?.dsn ?? "";
      },
      writeMarker: async () => {
        this.events.push("marker");
      },
      setSyncList: async ({ members, acks }) => {
        this.events.push(`list ${acks} of ${members.join(" ")}`);
        this.seen.synchronousStandbyNames = formatSyncList({ members, acks });
        this.seen.requiredStandbys = acks;
      },
      writeRecord: async () => {
        this.events.push("record");
        return "0/250";
      },
      isFlushedBy: async () => this.flushed,
      maintainSlots: unexpected,
      keepLogicalSlots: unexpected,
      probeCommit: unexpected,
      probeConnection: unexpected,
      checkpoint: async () => {
        this.onCheckpoint();
        return "0/280";
      },
      countCommits: unexpected,
      inspect: async () => [],
      countClients: unexpected,
      terminateReaders: unexpected,
      holdTransactions: unexpected,
      openTransactions: unexpected,
      describeUnlogged: unexpected,
      close: async () => undefined,
    };
    this.lease = new LeaseKeeper({
      ...nodeContext,
      clock,
      link: this.supervisor.link,
      log: this.log.logger,
      leaseMs: () => leaseMs,
      unfit: this.unfit,
      outbox: {
        sendToLeader: ({ token, stampNs }) => {
          this.renewals.push({ token, stampNs });
          return true;
        },
      },
    });
    const mayVeto = () => this.veto !== null || this.whileHookRuns !== null;
    const hooks: Pick<Hooks, "mayVeto" | "prePromote" | "roleChanged"> = {
      get mayVeto() {
        return mayVeto();
      },
      prePromote: async () => {
        this.whileHookRuns?.();
        return this.veto === null ? { kind: "approved" } : { kind: "refused", why: this.veto };
      },
      roleChanged: () => undefined,
    };
    const fakes = {
      ...nodeContext,
      clock,
      selfId,
      selfName: "n",
      log: this.log.logger,
      server: this.server,
      lease: this.lease,
      hooks: hooks as Hooks,
      connectionHold: { promoting: (token: Token) => this.holds.push(token) },
      state: () => this.state,
      driver: { status: () => ({ removedAt: 0 }) },
      readBarrier: { caughtUp: true },
      bootId: "",
      quorumStatus: { ledForMs: 0 },
      gossip: this.gossip,
      transport: {
        connected: () => [],
        streams: {
          leastBytes: 0,
          open: () => {
            throw new Error("unexpected stream");
          },
        },
      },
      network: {
        isAuthenticated: () => true,
        decodePayload: () => new Uint8Array(),
        whyNoConnection: async () => null,
        whyNotClonable: async () => null,
        whyNoPrimary: async () => {
          this.timesAskedForPrimary += 1;
          return this.whyNoPrimary;
        },
        addressesOf: async () => this.addresses,
      },
      retention: { takeOver: async () => undefined, beforeSwitchover: async () => undefined },
      slots: { maintain: () => this.maintainSlots() },
      gossipTable: live(() => ({ newestTimeline: this.heardTimeline, oldestLsn: () => this.oldestLsn })),
      health: { wantsToLeave: false },
      poolers: { areKnown: true, connected: () => [], undrained: () => [] },
      exitNotice: { ended: (_token: Token, lsn: string | null) => this.ends.push(String(lsn)) },
      submit: async (command: CommandBody) => {
        this.events.push(command.type);
        this.submitted.push(command);
        return this.outcome;
      },
      outbox: { sendToLeader: ({ report }: { report: Report }) => this.reports.push(report), send: () => undefined },
      nodeState: this.saved,
      rejoinGivenUp: this.rejoinGivenUp,
      config: () => configOf({ prePromoteTimeoutMs: 1000, ...(rejoining ? { standsInFor: "rejoin" } : {}) }),
      store: {
        writeNodeState: async (state: NodeState) => {
          await settle();
          await this.disk;
          this.saved = state;
          this.events.push(`saved ${state.pledge} ${state.pointedAt} ${state.promotedUnder}`);
        },
        readFile: async (name: string) => this.files.get(name) ?? null,
        updateLifecycle: async (change: (record: Lifecycle) => Lifecycle) => {
          this.intents.push(change({}).order as RejoinIntent);
          return {};
        },
      },
      link: {
        allowRepair: () => void this.events.push("repair allowed"),
        expire: () => this.supervisor.link.expire().finally(() => this.events.push("expired")),
      },

      sendGossip: () => this.toldAfterStops.push([...this.stops]),
      postmaster: {
        stop: (mode: string) => this.stops.push(mode),
        waitForShutdownCheckpoint: async () => {
          await waitForAgent("all receivers to have the WAL", () => !this.isHeldUp);
          return "0/300";
        },
        endBackends: (pids: readonly number[]) => {
          this.ended.push(...pids);
          this.isHeldUp = false;
          return 0;
        },
      },
    };
    const serverStatus = initialServerStatus(fakes.config());
    const record = new NodeRecord(fakes);
    const shared = {
      ...fakes,
      serverStatus,
      record,
      serverMonitor: new ServerMonitor({ ...fakes, serverStatus, record }),
      shutdown: new Shutdown({ ...fakes, serverStatus }),
      syncList: new SyncStandbys(this.server, clock),
      cancellation: new Cancellation(),
      unfit: this.unfit,
      propose: (command: CommandBody) => proposeOrWarn(fakes, command),
      onPassDue: () => this.reconciler.kick(),
      wakeClients: () => {},
    };
    const rejoiner = new Rejoiner({
      ...shared,
      unlessUrgent: (work) => this.reconciler.unlessUrgent(work),
      postponePoll: (ms) => this.reconciler.postponePoll(ms),
    });
    this.serverStatus = serverStatus;
    this.record = record;
    this.propose = shared.propose;
    this.upstream = new Upstream(shared);
    this.reconciler = new Reconciler({
      ...shared,
      stalls: () => undefined,
      switchover: new Switchover({
        ...shared,
        postmaster: { unloggedFiles: async () => [] },
      }),
      walTaker: new WalTaker(shared, shared.serverMonitor, shared.cancellation),
      pledger: new Pledger(shared),
      promoter: new Promoter(shared),
      upstream: this.upstream,
      rejoiner,
      tracker: new Tracker({ ...shared, upstream: this.upstream, rejoiner, restartServer: assert.fail }),
    });
  }

  apply(change: (cluster: Cluster) => void): void {
    change(this.cluster);
    this.state = this.cluster.state;
  }

  /** A standby of the current primary says that it has replayed so much. */
  hear(id: number, replayLsn: string): void {
    const reported = gossip(id, { replayLsn, token: this.state.current });
    this.gossip.set(id, { receivedAtMs: this.clock.now(), gossip: reported });
  }

  /** Every node says, from now on, that its checks have found nothing. */
  hearChecks(): void {
    for (const { id } of this.state.members)
      this.gossip.set(id, {
        receivedAtMs: Number.POSITIVE_INFINITY,
        gossip: gossip(id, { facts: {}, token: this.state.current }),
      });
  }

  /** The Raft leader confirms every renewal that was sent. */
  confirmAll(): void {
    for (const { token, stampNs } of this.renewals.splice(0)) this.lease.confirmed(token, stampNs);
  }
}
