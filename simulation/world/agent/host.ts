/** A modelled server, together with the files and faults of its machine that outlive an agent process. */

import { type AgentConfig, witnessSettings } from "../../../src/control/config/agent-config.js";
import { noHooks } from "../../../src/control/config/hooks.js";
import { exitTurnTimeoutMs } from "../../../src/control/membership/exit-turn.js";
import type { Member } from "../../../src/control/state/member.js";
import { parseToken } from "../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import { dutyOf, isRejoinPending, type Lifecycle, withoutRejoin } from "../../../src/lifecycle/record.js";
import { afterStep, nextStep, notBegun, type StartProgress, type StartStep } from "../../../src/lifecycle/start.js";
import { type Question, type Verdict, withVerdict } from "../../../src/lifecycle/verdict.js";
import { emptyNodeState } from "../../../src/storage/node-state.js";
import type { Meta } from "../../../src/storage/types.js";
import { Violation } from "../../engine/violation.js";
import type { AgentKnobs, Outage } from "../conditions/agent-knobs.js";
import { crash } from "../machines/lifecycle.js";
import { DataPages } from "../postgres/pages.js";
import { Server } from "../postgres/server.js";
import { Retained, reserveBytes } from "../postgres/slots.js";
import { toLsn } from "../postgres/wal.js";
import { WalFiles } from "../postgres/wal-files.js";
import type { HostCluster } from "./host-cluster.js";
import { PrimaryStart } from "./primary-start.js";
import { RepairModel } from "./repair-model.js";
import { type Copy, StagedData } from "./staged-data.js";

/** How long `prepare` lets an agent vote before it tries a failed start again. */
const retryStartMs = 15_000;

export const firstLibc = "2.36";

export class AgentHost extends Server<HostCluster> {
  config!: AgentConfig;
  meta: Meta | null = null;
  incarnation = "";
  nodeState = emptyNodeState;
  readonly stateFiles = new Map<string, string>();
  readonly primaryStart: PrimaryStart = new PrimaryStart(this);
  isIncomplete = false;
  /** The version of the C library. It changes only while the machine is off. */
  libc = firstLibc;
  primaryConninfo = "";
  /** The last role passed to `on_role_change`. */
  hookRole = "";
  readonly outageUntilMs: Partial<Record<Outage, number>> = {};
  readonly staged = new StagedData();
  /** The last package update, which is pending for as long as the server stays in that `life`. */
  update: { readonly life: number; readonly installedAtMs: number; readonly finishedAtMs: number } | null = null;
  /** The `life` in which the last rejoin ended. */
  #rejoinedIn = -1;
  #lifecycle: Lifecycle = {};
  /** The run of `prepare`, which a crash of the machine ends by changing `life`. */
  #run: { progress: StartProgress; step: StartStep; life: number; question: Question | null } | null = null;

  get lifecycle(): Lifecycle {
    return this.#lifecycle;
  }

  set lifecycle(record: Lifecycle) {
    const { order } = record;
    const before = this.#lifecycle.order;
    this.#lifecycle = record;
    if (order === before) return;
    if (order === undefined) this.rejoin = null;
    else this.rejoinOrdered(order);
  }

  /** What `prepare` is asking an agent. Each question has a `life` of its own. */
  get question(): Question | null {
    return this.phase === "preparing" ? (this.#run?.question ?? null) : null;
  }

  get isHeld(): boolean {
    return this.question?.duty === "hold";
  }

  protected override beforeStart(): "wait" | "primary" | "standby" {
    if (this.#run?.life !== this.life)
      this.#run = { progress: notBegun, step: "locate", life: this.life, question: null };
    const run = this.#run;
    for (; ; run.progress = afterStep(run.progress, run.step, null, this.lifecycle)) {
      run.step = nextStep(this.lifecycle, false, run.progress);
      if (run.step === "start") return this.#start(run.progress);
      run.question = this.#questionOf(run.step);
      if (run.question !== null) break;
    }
    run.life = ++this.life;
    if (run.step === "repair") void this.#repair();
    if (run.step === "vote") this.later(retryStartMs, "retry the start", () => this.answered(null));
    return "wait";
  }

  /** Returns null if the step needs no agent, and is already over. */
  #questionOf(step: StartStep): Question | null {
    switch (step) {
      case "configure":
        if (this.staged.isWhole) return null;
        throw new Violation("mixed-generations", `node ${this.id} uses data that is half swapped or disabled`);
      case "hold":
        return { duty: "hold" };
      case "repair":
        return isRejoinPending(this.lifecycle) || this.rejoin !== null ? { duty: "rejoin" } : null;
      case "vote":
        this.primaryStart.beforeVote();
        if (this.failedStarts === 0 || !this.meta?.raftId) return null;
        return { duty: "start", hasBackups: this.cluster.backups.size > 0, failedStarts: this.failedStarts };
      case "claim":
        // pg_ctl starts a server without running `prepare`.
        if (!this.stoppedAsPrimary || this.shutdownAt === null || this.cluster.chance(0.05)) return null;
        return { duty: "start", shutdownLsn: toLsn(this.shutdownAt) };
      default:
        return null;
    }
  }

  #start({ permit }: StartProgress): "primary" | "standby" {
    if (this.isIncomplete || !["run", "restart"].includes(dutyOf(this.lifecycle)))
      throw new Violation("corrupt", `node ${this.id} starts in the middle of a rejoin or a hold`);
    return this.primaryStart.start(permit !== null);
  }

  /** The agent of the current step has exited. Any fault, including a whole failover, can fall between that and the start. */
  answered(verdict: Verdict | null): void {
    const { cluster, question } = this;
    const run = this.#run;
    if (run === null || question === null) return;
    if (verdict !== null) this.lifecycle = withVerdict(this.lifecycle, question.duty, verdict);
    run.progress = afterStep(run.progress, run.step, verdict, this.lifecycle);
    run.life = ++this.life;
    this.phase = "down";
    if (question.duty === "rejoin") {
      this.start();
      return;
    }
    const pauseMs = run.step === "vote" ? 1 : 1 + cluster.delay(cluster.knobs.claimToStartMeanMs);
    this.later(pauseMs, "start", () => {
      if (verdict?.kind !== "primary" || run.step !== "claim" || !cluster.chance(0.1)) return this.start();
      cluster.world.marks.count("crashAfterClaim");
      cluster.crashHost(this.id);
      this.start();
    });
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
    this.truncate(end);
    this.lifecycle = withoutRejoin(this.lifecycle);
    this.isIncomplete = false;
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

  rejoinOrdered({ token, method }: RejoinIntent): void {
    this.rejoin = { token: parseToken(token), method, phase: this.rejoin?.phase ?? "due" };
  }

  /** A restore takes this node's files. */
  overwrite(order: RejoinIntent): void {
    const journal = { format: 1, kind: "rejoin", phase: "rebuild", from: null, recovered: false } as const;
    this.lifecycle = { ...this.lifecycle, order, journal };
    this.rejoin = { token: parseToken(order.token), method: "rebuild", phase: "destroyed" };
    this.isIncomplete = true;
    this.truncate(0);
  }

  reaches(other: Server): boolean {
    const { cluster, id } = this;
    return cluster.dataLinked(other.id, id) && cluster.dataLinked(id, other.id, false);
  }

  truncate(end: number): void {
    this.written = end;
    this.flushed = end;
    this.replayed = end;
  }

  async #repair(): Promise<void> {
    const model = new RepairModel(this);
    if (!isRejoinPending(this.lifecycle)) await model.join();
    else if (!(await model.rejoin())) {
      this.life++;
      this.phase = "down";
      return this.start();
    }
    if (!this.machine.running) return this.answered(null);
    this.#rejoinedIn = this.life;
    this.later(exitTurnTimeoutMs + 2000, "kill the frozen agent", () =>
      crash(this.cluster.world, this.machine, "agent"),
    );
  }

  /** True while `prepare` has finished a rejoin and waits for its agent to exit. */
  get awaitsRejoinAgent(): boolean {
    return this.phase === "preparing" && this.#rejoinedIn === this.life;
  }
}
