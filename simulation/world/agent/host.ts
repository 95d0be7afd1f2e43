/** A modelled server, together with the files and faults of its machine that outlive an agent process. */

import type { VoteOnlyPurpose } from "../../../src/agent/runtime/mode.js";
import { type AgentConfig, witnessSettings } from "../../../src/control/config/agent-config.js";
import { noHooks } from "../../../src/control/config/hooks.js";
import { whyUnexpectedSource } from "../../../src/control/failover/lineage/lineage.js";
import { exitTurnTimeoutMs } from "../../../src/control/membership/exit-turn.js";
import { type StartStep, stepsBeforeStart } from "../../../src/control/server/before-start.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Member } from "../../../src/control/state/member.js";
import type { Token } from "../../../src/control/values/token.js";
import { formatToken, newerToken, parseToken } from "../../../src/control/values/token.js";
import type { RejoinNote } from "../../../src/postgres/prepare/index.js";
import { holdFile, keepsDataUpTo, type RejoinIntent, restartNoteFile } from "../../../src/postgres/start-orders.js";
import type { NodeId } from "../../../src/raft/types.js";
import { emptyNodeState } from "../../../src/storage/node-state.js";
import type { Meta } from "../../../src/storage/types.js";
import { Violation } from "../../engine/violation.js";
import { hostOf } from "../conditions/addresses.js";
import type { AgentKnobs, Outage } from "../conditions/agent-knobs.js";
import { crash } from "../machines/lifecycle.js";
import type { SimulatedNode } from "../machines/simulated-node.js";
import { DataPages } from "../postgres/pages.js";
import { Server, type ServerCluster } from "../postgres/server.js";
import { Retained, reserveBytes } from "../postgres/slots.js";
import { type Branch, branchAt, commonEnd, type WalPosition } from "../postgres/wal.js";
import { WalFiles } from "../postgres/wal-files.js";
import { PrimaryStart } from "./primary-start.js";
import { type Copy, StagedData } from "./staged-data.js";

/** How long `prepare` looks for a source before it starts the server with its old data. */
const findSourceMs = 5000;
/** How long a node without data waits for a primary before it copies a node of a standby cluster. */
const anyCopyAfterMs = 30_000;
/** How long a node without data waits for a source before `prepare` fails and runs again. */
const sourceDeadlineMs = 60_000;

export interface StepFaults {
  /** The agent is about to take the named step. */
  beforeStep(machine: SimulatedNode, name: string): void;
}

/** What a machine needs from its cluster. */
export interface HostCluster extends ServerCluster {
  readonly processes: ReadonlyArray<{ readonly host: Server; readonly state: ControlState } | undefined>;
  readonly faults: StepFaults;
  readonly root: Branch;
  readonly backups: ReadonlyMap<string, WalPosition>;
  serverAt(id: NodeId): Server | undefined;
  crashHost(id: NodeId): void;
}

export class AgentHost extends Server<HostCluster> {
  config!: AgentConfig;
  meta: Meta | null = null;
  incarnation = "";
  nodeState = emptyNodeState;
  readonly stateFiles = new Map<string, string>();
  readonly primaryStart: PrimaryStart = new PrimaryStart(this);
  rejoinNote: RejoinNote | null = null;
  primaryConninfo = "";
  /** The last role passed to `on_role_change`. */
  hookRole = "";
  readonly outageUntilMs: Partial<Record<Outage, number>> = {};
  readonly staged = new StagedData();
  /** The last package update, which is pending for as long as the server stays in that `life`. */
  update: { readonly life: number; readonly installedAtMs: number; readonly finishedAtMs: number } | null = null;
  /** The `life` in which the last rejoin ended. */
  #rejoinedIn = -1;
  #intent: RejoinIntent | null = null;
  /** The run of `prepare`, which a crash of the machine ends by changing `life`. */
  #run: { readonly steps: Iterator<StartStep, void>; life: number; purpose: VoteOnlyPurpose | null } | null = null;

  /** What `prepare` needs an agent for. Each purpose has a `life` of its own. */
  get purpose(): VoteOnlyPurpose | null {
    return this.phase === "preparing" ? (this.#run?.purpose ?? null) : null;
  }

  get isHeld(): boolean {
    return this.purpose === "hold";
  }

  /** A rejoin that the blocked agent has requested goes ahead. */
  get #mustHold(): boolean {
    const text = this.stateFiles.get(holdFile);
    return text !== undefined && (this.rejoin === null || this.#intent?.hold !== text);
  }

  protected override beforeStart(): "wait" | "primary" | "standby" {
    const { primaryStart } = this;
    if (this.#run?.life !== this.life) {
      primaryStart.hasTicket = false;
      const steps = stepsBeforeStart({
        isEmptied: () => false,
        isHeld: () => this.#mustHold,
        isRejoinPending: () => this.rejoin !== null,
        hasTicket: () => primaryStart.hasTicket,
        hasRestartNote: () => Boolean(this.stateFiles.get(restartNoteFile)),
      });
      this.#run = { steps, life: this.life, purpose: null };
    }
    const run = this.#run;
    for (let step = run.steps.next(); !step.done; step = run.steps.next()) {
      run.purpose = this.#begin(step.value);
      if (run.purpose === null) continue;
      run.life = ++this.life;
      if (run.purpose === "rejoin")
        this.later(this.cluster.delay(this.cluster.knobs.recoveryMeanMs), "prepare", () => this.#rejoin());
      return "wait";
    }
    return primaryStart.useTicket();
  }

  /** Returns null if the step is already over. */
  #begin(step: StartStep): VoteOnlyPurpose | null {
    switch (step) {
      case "configure":
        if (this.staged.isWhole) return null;
        throw new Violation("mixed-generations", `node ${this.id} uses data that is half swapped or disabled`);
      case "hold":
        return "hold";
      case "repair":
        return this.rejoin === null ? null : "rejoin";
      case "discardTicket":
        this.primaryStart.hasTicket = false;
        return null;
      case "adopt":
        this.primaryStart.adopt();
        return null;
      case "claim":
        // pg_ctl starts a server without running `prepare`.
        return this.stoppedAsPrimary && this.shutdownAt !== null && !this.cluster.chance(0.05) ? "start" : null;
      default:
        return null;
    }
  }

  /** @param hasTicket the agent has exited normally, and has claimed the restart permit */
  blockedAgentEnded(hasTicket: boolean): void {
    this.life++;
    this.phase = "down";
    if (this.#run !== null) this.#run.life = this.life;
    this.primaryStart.hasTicket = hasTicket;
    this.later(1 + this.cluster.delay(this.cluster.knobs.claimToStartMeanMs), "start", () => this.start());
  }

  swapIn({ branch, end, source }: Copy): void {
    const { segmentRecords } = this.cluster.knobs;
    const files = segmentRecords === 0 ? null : WalFiles.staged(segmentRecords, branch);
    const data = { branch, written: end, flushed: source?.at ?? branch.forkAt, newestTimeline: branch.timeline, files };
    this.restore({ ...data, listOnDisk: this.listOnDisk, rejoin: null, pages: new DataPages() });
    this.shutdownAt = end;
    this.stoppedAsPrimary = branch.writer === this.id;
    this.slots.clear();
    // The copy has the WAL since its timeline began, and has yet to archive it.
    this.retained.copyFrom(new Retained(this));
    this.#truncate(end);
    Object.assign(this.staged, { swap: "done", isLinked: false });
  }

  /** A vote-only agent has the settings that the server's last agent has saved. */
  readServerFacts(): void {
    const { systemIdentifier, major } = this.branch.database;
    const { lastStop, wasShutDown } = this;
    const server = { ...this.config.server, systemIdentifier, versionNum: major * 10_000, lastStop, wasShutDown };
    this.config = { ...this.config, server };
  }

  /** A node that is not one of the first members still has to register. */
  install({ name, kind, tags, incarnation }: Member, isFirst: boolean, knobs: AgentKnobs): void {
    const { id, cluster } = this;
    const { vetoChance, slowHookChance, quorum } = cluster.knobs;
    this.incarnation = incarnation;
    this.meta = {
      format: 1,
      nodeName: name,
      incarnation,
      clusterId: cluster.truth.clusterId,
      systemIdentifier: this.branch.database.systemIdentifier,
      raftId: isFirst ? id : 0,
    };
    const peers = Array.from({ length: cluster.world.maxNodes }, (_, i) => ({
      name: i + 1 === id ? name : `peer${i + 1}`,
      host: `n${i + 1}`,
      port: 1,
    }));
    this.config = {
      ...witnessSettings,
      hasDefaultLagSize: false,
      nodeId: name,
      kind,
      tags,
      peers,
      raftPort: 1,
      httpPort: 0,
      listenAddresses: "*",
      bootstrap: false,
      secretFile: "",
      tlsCertFile: "",
      tlsKeyFile: "",
      tlsCaFile: "",
      httpTokenFile: "",
      httpProtectReads: false,
      httpTlsCertFile: "",
      httpTlsKeyFile: "",
      httpTlsCaFile: "",
      stateDir: "",
      markerKey: "",
      walSpaceReserve: cluster.knobs.retention ? reserveBytes : 0,
      logLevel: "info",
      advertiseDsn: `host=n${id}`,
      synchronous: quorum ? "quorum" : "async",
      isModeSet: !quorum,
      failoverTimeoutMs: cluster.world.knobs.leaseMs,
      failoverDelayMs: knobs.failoverDelayMs,
      unresponsiveTimeoutMs: knobs.unresponsiveTimeoutMs,
      crashRecoveryTimeoutMs: knobs.crashRecoveryTimeoutMs,
      maximumLagOnFailover: cluster.world.healed ? -1 : cluster.knobs.maximumLag,
      maximumLagTimeMs: cluster.world.healed ? -1 : cluster.knobs.maximumLagTimeMs,
      httpConfigTokenFile: "",
      restartAfterUpdate: "auto",
      connectionWaitMs: 1000,
      ...noHooks,
      onRoleChange: "notify",
      prePromote: vetoChance + slowHookChance > 0 ? "fence" : "",
      prePromoteTimeoutMs: 60_000,
      server: {
        pgdata: "",
        bindir: "",
        socketDirectory: "",
        configFile: "",
        port: 5432,
        postmasterPid: 0,
        versionNum: 150_000,
        systemIdentifier: "1",
        dataChecksums: true,
      },
    };
    if (cluster.truth.clusterId === "") {
      this.meta = null;
      this.config = { ...this.config, bootstrap: true };
    }
  }

  /** The remaining duration of an outage; 0 if there is none. */
  outageMs(kind: Outage): number {
    const { healed, nowMs } = this.cluster.world;
    return healed ? 0 : Math.max(0, (this.outageUntilMs[kind] ?? 0) - nowMs);
  }

  override continueFrom(old: AgentHost): void {
    this.primaryConninfo = old.primaryConninfo;
    this.primarySlotName = old.primarySlotName;
    super.continueFrom(old);
  }

  requestRejoin(intent: RejoinIntent): void {
    this.#intent = intent;
    this.rejoin = { token: parseToken(intent.token), method: intent.method, phase: "due" };
    // `prepare` no longer delays a start that has failed.
    if (this.phase === "down" && this.hasLostCheckpoint) this.later(50, "start", () => this.start());
  }

  /** A restore takes this node's files. */
  overwrite(reclone: RejoinIntent): void {
    this.#intent = reclone;
    this.rejoin = { token: parseToken(reclone.token), method: "rebuild", phase: "destroyed" };
    this.#truncate(0);
  }

  reaches(other: Server): boolean {
    const { cluster, id } = this;
    return cluster.dataLinked(other.id, id) && cluster.dataLinked(id, other.id, false);
  }

  /** Models the rewind or copy of `prepare`, or `pg_replica join` on a node without data. */
  #rejoin(sinceMs = this.cluster.world.nowMs): void {
    const { cluster, rejoin } = this;
    if (rejoin === null) return;
    const isIntact = rejoin.phase === "due";
    const primary = this.#intent?.inStandbyCluster
      ? this.#namedSource(this.#intent)
      : cluster.servers.find(
          (one) =>
            one?.phase === "primary" &&
            this.reaches(one) &&
            (this.#intent === null || this.#intent.systemIdentifier === one.branch.database.systemIdentifier) &&
            cluster.admitsLogin(this.id, one.id) &&
            (rejoin.token === null ? one.mayWrite() : whyUnexpectedSource(rejoin.token, one.markerToken) === null),
        );
    const needsAnySource = !isIntact && cluster.world.nowMs - sinceMs > anyCopyAfterMs;
    const source = primary ?? (needsAnySource ? this.#standbySource(rejoin.token) : undefined);
    if (
      isIntact &&
      branchAt(this.branch, this.written).timeline <= ((this.#intent && keepsDataUpTo(this.#intent)) ?? 0)
    ) {
      this.files?.forgetAfter(branchAt(this.branch, this.written));
      this.#finishRejoin("unchanged");
    } else if (source !== undefined) {
      // pg_rewind fails on WAL that it cannot read.
      if (isIntact && this.recoverableEnd < this.written) rejoin.method = "rebuild";
      if (isIntact) cluster.marks[rejoin.method === "rebuild" ? "rebuildStarted" : "rewindStarted"]++;
      if (isIntact) this.pages = this.#rewoundPages(source);
      rejoin.phase = "destroyed";
      this.hole = null;
      // A copy begins with a checkpoint.
      if (rejoin.method === "rebuild" && source.phase === "primary") source.redoAt = source.written;
      this.#truncate(rejoin.method === "rebuild" ? 0 : Math.min(this.written, commonEnd(this.branch, source.branch)));
      this.#copy(source);
    } else if (isIntact && cluster.world.nowMs - sinceMs > findSourceMs) this.#finishRejoin("given-up");
    else if (this.#mustHold && cluster.world.nowMs - sinceMs > sourceDeadlineMs) {
      this.phase = "down";
      this.start();
    } else {
      cluster.marks.rejoinWaitedForSource++;
      this.later(250, "prepare again", () => this.#rejoin(sinceMs));
    }
  }

  /** pg_rewind reads the WAL of a standby up to its minimum recovery point, and that of a primary to the end. */
  #rewoundPages({ branch }: Server): DataPages {
    const wasPrimary = this.pages.isInProduction || (this.stoppedAsPrimary && this.shutdownAt !== null);
    return this.pages.rewound(branch, wasPrimary ? this.written : this.pages.minRecoveryAt);
  }

  /** In a standby cluster, `prepare` uses only the servers that the agent has named, and copies a standby if it must. */
  #namedSource({ source, candidates = [], method }: RejoinIntent): Server | undefined {
    const servers = [source, ...candidates].map(({ dsn }) => this.cluster.serverAt(hostOf(dsn)));
    const isUsable = (one: Server, index: number) =>
      one.phase === "primary" || (one.reachable && method === "rebuild" && index === 0);
    return servers.find((one, index) => one !== undefined && isUsable(one, index) && this.reaches(one));
  }

  #standbySource(token: Token | null): Server | undefined {
    const isFit = ({ standby, current }: ControlState) =>
      standby !== undefined && newerToken(current, token) === current;
    return this.cluster.processes.find((one) => one?.host.reachable && this.reaches(one.host) && isFit(one.state))
      ?.host;
  }

  #copy(source: Server): void {
    const { cluster } = this;
    const { life, phase } = source;
    this.later(1 + cluster.delay(cluster.knobs.copyMeanMs), "copy", () => {
      // A copy starts with a checkpoint, so it includes the marker that made the source acceptable.
      const hasMarker = phase !== "primary" || source.flushed >= (source.branch.markers[0]?.at ?? 0);
      if (source.life !== life || source.phase !== phase || !this.reaches(source) || !hasMarker) return this.#rejoin();
      const isJoin = this.rejoin?.token === null;
      const pages = this.rejoin?.method === "rebuild" ? source.pages.cloned() : this.pages;
      this.restore({ ...source.data(), listOnDisk: null, pages });
      this.#truncate(source.flushed);
      this.slots.clear();
      this.retained.copyFrom(source.retained);
      if (isJoin && source.markerToken !== null)
        this.nodeState = { ...this.nodeState, pointedAt: formatToken(source.markerToken) };
      if (isJoin && this.meta !== null)
        this.meta = { ...this.meta, systemIdentifier: this.branch.database.systemIdentifier };
      cluster.marks.rejoinDone++;
      this.#finishRejoin("complete");
    });
  }

  #truncate(end: number): void {
    this.written = end;
    this.flushed = end;
    this.replayed = end;
  }

  #finishRejoin(ending: RejoinNote["ending"]): void {
    const intent = this.#intent;
    this.rejoinNote = intent && { ending, token: intent.token, unfinished: intent.unfinished ?? null };
    if (ending !== "given-up" && intent?.hold === this.stateFiles.get(holdFile)) this.stateFiles.delete(holdFile);
    this.rejoin = null;
    if (!this.machine.running) {
      this.rejoinAgentEnded();
      return;
    }
    this.#rejoinedIn = this.life;
    this.later(exitTurnTimeoutMs + 2000, "kill the frozen agent", () =>
      crash(this.cluster.world, this.machine, "agent"),
    );
  }

  /** True while `prepare` has finished a rejoin and waits for its agent to exit. */
  get awaitsRejoinAgent(): boolean {
    return this.phase === "preparing" && this.#rejoinedIn === this.life;
  }

  rejoinAgentEnded(): void {
    this.phase = "down";
    this.start();
  }
}
