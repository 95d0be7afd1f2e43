/** Carries out one action of `decideNode` at a time, in durable steps; the order is that of src/agent/failover/reconciler.ts and its parts. */
import type { NodeAction } from "../../src/control/decisions.js";
import { sameSet } from "../../src/control/durability.js";
import { isUrgent } from "../../src/control/follow.js";
import { lastFollowable, promotionOf } from "../../src/control/membership.js";
import { newerToken, tokensEqual } from "../../src/control/token.js";
import type { Lsn, Report, SyncList, Token } from "../../src/control/types.js";
import { parseForkLsn } from "../../src/postgres/wal/timeline-history.js";
import type { NodeAgent, NodeFile, Observation } from "./agent.js";
import { oldestToken } from "./faults.js";
import { confirmedBy, listInForce, setList } from "../postgres/replication.js";
import { forkFrom, fromLsn, toLsn } from "../postgres/wal.js";

type ActionOf<K extends NodeAction["type"]> = Extract<NodeAction, { type: K }>;

const pledgeDeadlineMs = 5000;
const settlePatienceMs = 150;
const handoverDeadlineMs = 10_000;

export class Executor {
  readonly #agent: NodeAgent;
  #busy = false;
  #again = false;
  /** Steps of an execution that was given up do nothing. */
  #run = 0;
  #seen: Observation | null = null;
  /** What is called when the lease word has moved. */
  #awaitsLease: (() => void) | null = null;
  /** An action that waits for others; it is given up as soon as something else is to be done. */
  #interruptible = false;
  /** The list that is being proven. */
  #proving: SyncList | null = null;

  constructor(agent: NodeAgent) {
    this.#agent = agent;
  }

  kick(): void {
    if (this.#busy) {
      this.#again = true;
      if (this.#interruptible) this.#reconsider();
      return;
    }
    const agent = this.#agent;
    if (agent.serverGone) {
      if (agent.isRejoining) this.#reportNoPosition(this.#leavingReport());
      else this.#reportUnable("the server is down");
      return;
    }
    const urgent = this.#urgent();
    if (urgent === null) this.#seen = agent.observe();
    this.#perform(urgent ?? agent.decide(this.#seen as Observation));
  }

  #urgent(): NodeAction | null {
    if (this.#seen?.reachable !== true) return null;
    const action = this.#agent.decide(this.#seen);
    return isUrgent(action, this.#agent.lastAction, this.#agent.state) ? action : null;
  }

  #reconsider(): void {
    const agent = this.#agent;
    this.#seen = agent.observe();
    const action = agent.decide(this.#seen);
    if (action.type === "proveSyncList" && this.#proving !== null && sameSet(action.list, this.#proving)) return;
    this.abandon();
    this.#perform(action);
  }

  abandon(): void {
    this.#run++;
    this.#busy = false;
    this.#interruptible = false;
    this.#proving = null;
    this.#awaitsLease = null;
  }

  leaseMoved(): void {
    const wake = this.#awaitsLease;
    if (wake === null || !this.#agent.isLeaseLive) return;
    this.#awaitsLease = null;
    wake();
  }

  /** One step later: here a crash of the agent, the server or the machine may come between. */
  step(name: string, afterMs: number, then: () => void): void {
    const run = this.#run;
    const { cluster, id } = this.#agent;
    cluster.agentLater(id, afterMs, name, () => {
      if (run !== this.#run || cluster.agents[id] !== this.#agent) return;
      if (cluster.crashInStep(this.#agent.machine, name)) return;
      then();
    });
  }

  save(name: string, change: Partial<NodeFile>, then: () => void): void {
    this.step(name, this.#agent.cluster.delay(this.#agent.cluster.knobs.stepMeanMs), () => {
      Object.assign(this.#agent.file, change);
      // Another step, so that a crash can come between it and what follows.
      this.step(`${name} is durable`, 0, then);
    });
  }

  #stepMs(): number {
    const { cluster } = this.#agent;
    return cluster.delay(cluster.knobs.stepMeanMs);
  }

  #done(): void {
    this.abandon();
    if (!this.#again) return;
    this.#again = false;
    // Through the queue, so that one kick never runs inside another.
    this.step("look again", 0, () => this.kick());
  }

  /** The server is not as it was seen last: it is looked at again before anything else. */
  #failed(): void {
    this.#seen = null;
    this.#done();
  }

  #perform(action: NodeAction): void {
    const agent = this.#agent;
    const { marks } = agent.cluster;
    if (action.type !== "none" || agent.lastAction !== "none") {
      marks[`node:${action.type}`] = (marks[`node:${action.type}`] ?? 0) + 1;
    }
    agent.lastAction = action.type;
    this.#again = false;
    if (agent.leaving || agent.handingOver) {
      agent.insistOnStop();
      if (action.type === "pledge") agent.sendReport(action.token, this.#leavingReport());
      return;
    }
    switch (action.type) {
      case "none":
        return;
      case "pledge":
        if (action.mayMove) this.#reportAsItStands(action);
        else this.#pledge(action);
        return;
      case "promote":
        this.#promote(action);
        return;
      case "setSyncList":
        this.#setSyncList(action.list);
        return;
      case "mark":
        this.#mark(action.token, () => this.#done());
        return;
      case "proveSyncList":
        this.#prove(action.list);
        return;
      case "settle":
        this.#settle(action);
        return;
      case "open":
        this.#open(action.token, action.timeline, action.forkLsn);
        return;
      case "follow":
        this.#follow(action);
        return;
      case "rejoin":
        this.#rejoin(action);
        return;
      case "leave":
        this.#leave();
        return;
      case "demote":
        this.#demote();
        return;
      case "release":
        this.#release(action);
        return;
      case "handover":
        this.#handOver(action.token);
        return;
    }
  }

  /** Removed: its server follows nobody any more. */
  #leave(): void {
    const { isAttached, server } = this.#agent;
    if (isAttached && server.phase === "recovery") server.point(0);
  }

  #begin(): void {
    this.#run++;
    this.#busy = true;
  }

  // ---- pledge

  #leavingReport(): Report {
    const { cluster, isRejoining } = this.#agent;
    if (isRejoining) cluster.marks.reportedRejoining++;
    return isRejoining ? { kind: "rejoining" } : { kind: "unable", why: "the server is being stopped" };
  }

  #reportUnable(why: string): void {
    if (this.#agent.state.phase.kind === "recruit") this.#agent.cluster.marks.reportedUnable++;
    this.#reportNoPosition({ kind: "unable", why });
  }

  #reportNoPosition(report: Report): void {
    const { phase, current } = this.#agent.state;
    if (phase.kind === "recruit" && current !== null) this.#agent.sendReport(current, report);
  }

  /** The old primary has ended: the receiver is not ended before the report, only waited for. */
  #reportAsItStands(action: ActionOf<"pledge">): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    const { token, waitLsn } = action;
    if (this.#seen?.reachable !== true || server.rejoin !== null) {
      this.#pledge(action);
      return;
    }
    this.#begin();
    const untilMs = cluster.host.nowMs + settlePatienceMs;
    const look = (): void => {
      if (!agent.isAttached || server.phase !== "recovery" || server.rejoin !== null || cluster.host.nowMs > untilMs) {
        this.#pledge(action);
        return;
      }
      const isDone = waitLsn === null ? server.replayDone : server.replayed >= fromLsn(waitLsn);
      if (!isDone) {
        this.step("what was received is replayed", cluster.knobs.stepMeanMs + 2, look);
        return;
      }
      cluster.marks.reportedUnfrozen++;
      agent.reportedFor = { token, atMs: agent.now };
      this.#report(token);
    };
    this.save("pledge", { pledge: newerToken(agent.file.pledge, token) }, look);
  }

  #pledge({ token, waitLsn }: ActionOf<"pledge">): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    if (this.#seen?.reachable !== true) {
      this.#pledgeUnasked(token);
      return;
    }
    this.#begin();
    const untilMs = cluster.host.nowMs + pledgeDeadlineMs;
    const waitPosition = waitLsn === null ? 0 : fromLsn(waitLsn);
    const awaitReplay = (): void => {
      if (
        server.replayed < waitPosition &&
        cluster.host.nowMs < untilMs &&
        agent.isAttached &&
        server.phase === "recovery"
      ) {
        this.step("wait for the shutdown checkpoint", cluster.knobs.stepMeanMs * 2 + 5, awaitReplay);
        return;
      }
      // The configuration is written before the pledge is recorded; nobody reads it without a reload.
      if (agent.isAttached && !cluster.faults.conninfoKept && !cluster.faults.noPledge) server.conninfoOnDisk = 0;
      const recorded = (): void => this.#endReceiver(token, untilMs + pledgeDeadlineMs);
      if (cluster.faults.pledgeVolatile) this.step("pledge", this.#stepMs(), recorded);
      else {
        const pointedAt = newerToken(agent.file.pointedAt, this.#seen?.markerToken ?? null);
        this.save("pledge", { pledge: newerToken(agent.file.pledge, token), pointedAt }, recorded);
      }
    };
    awaitReplay();
  }

  #pledgeUnasked(token: Token): void {
    const agent = this.#agent;
    const { server, cluster } = agent;
    const seen = this.#seen;
    const mayReceive = seen?.hasConninfo === true;
    if (mayReceive && agent.isAttached && server.phase === "recovery") server.point(0);
    if (mayReceive || seen?.inRecovery !== true) {
      this.#reportUnable("the server was not reachable");
      return;
    }
    this.#begin();
    this.save("pledge", { pledge: newerToken(agent.file.pledge, token) }, () => {
      cluster.marks.reportedShut++;
      agent.pledgedFor = token;
      this.#report(token);
    });
  }

  #endReceiver(token: Token, untilMs: number): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    if (agent.isAttached && server.phase === "recovery" && !cluster.faults.noPledge) {
      const kept = server.conninfoOnDisk;
      server.point(0);
      server.conninfoOnDisk = cluster.faults.conninfoKept ? kept : 0;
    }
    const prove = (): void => {
      if (!agent.isAttached || server.phase !== "recovery") {
        this.#reportUnable("the server went away");
        this.#failed();
        return;
      }
      const done = cluster.faults.noPledge ? true : server.replayDone;
      if (done) {
        agent.pledgedFor = token;
        this.#report(token);
        return;
      }
      if (server.replayed < server.flushed) {
        cluster.marks.replayBacklog++;
        server.replay();
      }
      if (cluster.host.nowMs > untilMs) {
        this.#reportUnable("its pledge could not be proven");
        this.#failed();
        return;
      }
      this.step("prove the pledge", cluster.knobs.stepMeanMs * 2 + 5, prove);
    };
    this.step("end the receiver", this.#stepMs(), prove);
  }

  #report(token: Token): void {
    const agent = this.#agent;
    const { cluster, server, file } = agent;
    const { phase } = agent.state;
    const from = phase.kind === "recruit" ? phase.from : null;
    const followable = from === null ? null : lastFollowable(agent.state, from);
    const { faults } = cluster;
    const isRejoining = server.rejoin !== null;
    if (isRejoining) cluster.marks.reportedRejoining++;
    let marker = faults.markerNotInCopies
      ? (server.streamedMarkerToken ?? oldestToken)
      : (agent.findMarker() ?? server.markerToken);
    if (server.shutSinceMs !== null) marker = this.#seen?.markerToken ?? null;
    if (faults.lsnOnly) marker = oldestToken;
    else if (faults.markerUnreadable) marker = null;
    else if (faults.repointedCounts) marker = newerToken(marker, file.pointedAt);
    const report: Report = isRejoining
      ? { kind: "rejoining" }
      : {
          kind: "position",
          token: marker,
          lsn: toLsn(server.replayed),
          timeline: server.timeline,
          followedSinceStart: followable !== null && tokensEqual(agent.followed, followable),
          lastPrimaryLsn: agent.lastPrimary === null ? null : toLsn(agent.lastPrimary),
          wasHolder: from !== null && tokensEqual(file.promotedUnder, from) && tokensEqual(server.markerToken, from),
        };
    agent.report = { token, report };
    cluster.checker.reported(server, token);
    agent.sendReport(token, report);
    // Who ends here is counted on with this position.
    this.step("report is sent", 0, () => this.#done());
  }

  // ---- promotion and opening

  #promote({ token, list }: ActionOf<"promote">): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    this.#begin();
    if (!agent.hold(token)) {
      this.#done();
      return;
    }
    if (server.word.open && agent.state.phase.kind === "steady") {
      cluster.marks.openedAgainAfterAgentRestart++;
      agent.probeOkMs = agent.now;
      this.#done();
      return;
    }
    const { sync } = agent;
    const isInForce = list === null || (sync.list !== null && sameSet(sync.list, list));
    const mayVeto = cluster.chance(cluster.knobs.vetoChance);
    const hookMs = this.#seen?.inRecovery === false ? 0 : cluster.promotionWaits.drawHookMs();
    if (this.#seen?.inRecovery !== false && isInForce && !mayVeto && hookMs === 0) {
      this.#endRecovery(token, () => this.#awaitLive(token, () => this.#promoted(token, list)));
      return;
    }
    const afterHook = (): void => {
      if (this.#seen?.inRecovery === false) {
        this.#promoted(token, list);
        return;
      }
      if (mayVeto) {
        cluster.marks.promotionRefusedByHook++;
        this.#veto(token);
        return;
      }
      if (!agent.stillHolds(token)) {
        this.#done();
        return;
      }
      const goOn = (): void => this.#endRecovery(token, () => this.#promoted(token, list));
      if (isInForce || cluster.faults.listAfterOpening || server.shutSinceMs !== null) goOn();
      else this.#putList(list, goOn);
    };
    this.#awaitLive(token, hookMs === 0 ? afterHook : () => this.#runSlowHook(token, hookMs, afterHook));
  }

  /** The hook is canceled if the lease is lost. */
  #runSlowHook(token: Token, durationMs: number, then: () => void): void {
    const agent = this.#agent;
    const { host, marks } = agent.cluster;
    const sinceMs = host.nowMs;
    marks.slowHook++;
    agent.promotionWait = { token, reason: "pre_promote is running", sinceMs };
    const poll = (): void => {
      if (agent.stillHolds(token) && host.nowMs < sinceMs + durationMs) {
        this.step("pre_promote", agent.state.leaseMs / 5, poll);
        return;
      }
      agent.promotionWait = null;
      if (agent.stillHolds(token)) then();
      else this.#done();
    };
    poll();
  }

  /** Needs no lease yet: nobody writes without one. */
  #endRecovery(token: Token, then: () => void): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    this.save("promotion", { promotedUnder: token, pledge: newerToken(agent.file.pledge, token) }, () => {
      if (!agent.isAttached || !agent.isGranted(token)) {
        this.#done();
        return;
      }
      server.promote();
      this.#awaitPromotion(then, cluster.host.nowMs + Math.max(1000, agent.state.leaseMs));
    });
  }

  #awaitLive(token: Token, then: () => void): void {
    const agent = this.#agent;
    if (agent.isLeaseLive) {
      then();
      return;
    }
    if (agent.token === null || !tokensEqual(agent.token, token)) {
      this.#done();
      return;
    }
    const give = Math.max(1000, agent.state.leaseMs);
    const run = this.#run;
    this.#awaitsLease = () => {
      if (run === this.#run) this.step("lease is live", 0, then);
    };
    this.step("lease did not come", give, () => {
      if (this.#awaitsLease === null) return;
      this.#awaitsLease = null;
      this.#done();
    });
  }

  #veto(token: Token): void {
    const agent = this.#agent;
    agent.forget();
    this.save("renounce", { promotedUnder: token }, () => {
      if (!agent.cluster.faults.releasesLiveWord) agent.server.expireWord();
      agent.submit({ type: "release", token, shutdownLsn: null, text: "the pre_promote hook refused" });
      this.#done();
    });
  }

  #awaitPromotion(then: () => void, untilMs: number): void {
    const agent = this.#agent;
    const { server, cluster } = agent;
    const look = (): void => {
      if (!agent.isAttached || cluster.host.nowMs > untilMs) {
        this.#failed();
        return;
      }
      if (server.phase === "primary") then();
      else this.step("promotion", cluster.knobs.stepMeanMs + 2, look);
    };
    this.step("promotion", 2, look);
  }

  /** Out of recovery. With a list the steps after the marker are actions of their own. */
  #promoted(token: Token, list: SyncList | null): void {
    const agent = this.#agent;
    if (!agent.isAttached || !agent.stillHolds(token)) {
      this.#done();
      return;
    }
    if (agent.cluster.faults.opensBeforeMarker) agent.server.openWord(token);
    if (list !== null) {
      if (agent.sync.list !== null && sameSet(agent.sync.list, list)) this.#mark(token, () => this.#done());
      else this.#done();
      return;
    }
    const { timeline } = agent.server.branch;
    const forkLsn = this.#forkLsn(token);
    this.#mark(token, () => {
      if (agent.stillHolds(token)) this.#open(token, timeline, forkLsn);
      else this.#done();
    });
  }

  /** Where this server's history leaves the timeline of its last marker: others may be on that one. */
  #forkLsn(token: Token): Lsn {
    const { state, server, cluster } = this.#agent;
    if (cluster.faults.forkOfLastTimeline) return toLsn(server.branch.forkAt);
    const parent = promotionOf(state, promotionOf(state, token)?.parent ?? null);
    const { timeline } = server.branch;
    if (server.files !== null)
      return parseForkLsn(server.files.historyOf(timeline), timeline, parent?.timeline ?? null);
    return toLsn(forkFrom(server.branch, parent?.timeline ?? null));
  }

  #mark(token: Token, then: () => void): void {
    const agent = this.#agent;
    const { server } = agent;
    this.#begin();
    this.step("marker", this.#stepMs(), () => {
      if (!agent.isAttached || server.phase !== "primary") {
        this.#done();
        return;
      }
      const { promotionWaits, marks, host } = agent.cluster;
      if (promotionWaits.blocksMarker(server)) {
        marks.markerBlocked++;
        agent.promotionWait ??= { token, reason: "the marker is blocked", sinceMs: host.nowMs };
        this.step("retry the marker", agent.state.leaseMs / 3, () => this.#failed());
        return;
      }
      agent.promotionWait = null;
      const run = this.#run;
      server.writeMarker(token, (ok) => {
        if (run !== this.#run || !ok) return;
        this.step("marker is written", 0, () => {
          const { timeline } = server.branch;
          if (agent.state.durability.members.length > 0) {
            agent.submit({ type: "marked", token, timeline, forkLsn: this.#forkLsn(token) });
          }
          then();
        });
      });
      // A server that hangs does not answer; the next look decides again.
      this.step("marker did not come", 10_000, () => this.#done());
    });
  }

  #open(token: Token, timeline: number, forkLsn: string): void {
    const agent = this.#agent;
    this.#begin();
    this.step("open", this.#stepMs(), () => {
      if (agent.isAttached && agent.stillHolds(token) && agent.server.openWord(token)) {
        agent.cluster.marks.opened++;
        agent.submit({ type: "opened", token, timeline, forkLsn });
      }
      this.#done();
    });
  }

  // ---- the list of synchronous standbys

  #setSyncList(list: SyncList): void {
    this.#begin();
    const { cluster, server, state } = this.#agent;
    const isBefore = server.phase === "recovery" || state.phase.kind === "granted";
    if (cluster.faults.listAfterOpening && isBefore) {
      this.#agent.sync = { list, provenLsn: null };
      this.#done();
      return;
    }
    this.#putList(list, () => this.#done());
  }

  #putList(list: SyncList, then: () => void): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    agent.sync = { list: null, provenLsn: null };
    this.step("set the list", this.#stepMs(), () => {
      if (!agent.isAttached) {
        this.#done();
        return;
      }
      setList(cluster, server, list);
      const look = (): void => {
        if (!agent.isAttached) {
          this.#done();
          return;
        }
        if (!listInForce(server)) {
          this.step("list is in force", cluster.knobs.reloadMeanMs + 2, look);
          return;
        }
        agent.sync = { list, provenLsn: null };
        then();
      };
      this.step("list is in force", 1, look);
    });
  }

  #prove(list: SyncList): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    const { noProofInSetChange, opensBeforeProof } = cluster.faults;
    const isOpening = agent.state.phase.kind === "granted";
    if (isOpening ? opensBeforeProof : noProofInSetChange) {
      agent.sync = { list, provenLsn: toLsn(server.flushed) };
      return;
    }
    this.#begin();
    this.step("write a record", this.#stepMs(), () => {
      if (!agent.isAttached || server.phase !== "primary") {
        this.#done();
        return;
      }
      const at = server.append();
      this.#interruptible = true;
      this.#proving = list;
      server.flush(() => {});
      const look = (): void => {
        if (!agent.isAttached) {
          this.#done();
          return;
        }
        const confirmed = confirmedBy(server, list);
        if (server.flushed >= at && confirmed !== null && confirmed >= at) {
          agent.sync = { list, provenLsn: toLsn(at) };
          this.#done();
        } else this.step("proof", cluster.knobs.stepMeanMs * 2 + cluster.knobs.shipMeanMs, look);
      };
      look();
    });
  }

  #settle({ token, version, lsn }: ActionOf<"settle">): void {
    this.#agent.submit({ type: "settleSetChange", token, version, lsn });
    this.#begin();
    this.step("settle", this.#agent.state.leaseMs / 20, () => this.#done());
  }

  // ---- following and leaving

  #follow({ token, primary }: ActionOf<"follow">): void {
    const agent = this.#agent;
    const { cluster, server } = agent;
    this.#begin();
    const point = (): void =>
      this.step("point the receiver", this.#stepMs(), () => {
        if (agent.isAttached && server.phase === "recovery") {
          server.point(primary.id);
          cluster.checker.pointed(server, token, primary.id);
        }
        this.#done();
      });
    if (tokensEqual(agent.file.pointedAt, token)) point();
    else this.save("pointedAt", { pointedAt: token }, point);
  }

  #rejoin({ token, primary, method }: ActionOf<"rejoin">): void {
    const agent = this.#agent;
    const { server } = agent;
    this.#begin();
    this.step("rejoin intent", this.#stepMs(), () => {
      server.rejoin = { token, method, source: primary.id, phase: "due" };
      agent.leaving = true;
      agent.rejoining = true;
      agent.stopServer("fast");
      this.#done();
    });
  }

  #demote(): void {
    const agent = this.#agent;
    agent.leaving = true;
    agent.forget();
    this.#begin();
    this.step("expire the word", this.#stepMs(), () => {
      if (agent.isAttached) agent.server.expireWord();
      agent.stopServer("immediate");
      this.#done();
    });
  }

  #release({ token, text }: ActionOf<"release">): void {
    const agent = this.#agent;
    agent.forget();
    this.#begin();
    this.step("expire the word", this.#stepMs(), () => {
      if (agent.isAttached && !agent.cluster.faults.releasesLiveWord) agent.server.expireWord();
      agent.submit({ type: "release", token, shutdownLsn: null, text });
      this.step("release", agent.state.leaseMs / 20, () => this.#done());
    });
  }

  #handOver(token: Token): void {
    const agent = this.#agent;
    const { server, cluster } = agent;
    this.#begin();
    this.step("checkpoint", cluster.delay(cluster.knobs.stepMeanMs * 3), () => {
      const { handover } = agent.state;
      if (handover === null || !tokensEqual(handover.from, token) || !agent.isAttached) {
        this.#done();
        return;
      }
      agent.handingOver = true;
      agent.forget();
      this.step("expire the word", this.#stepMs(), () => {
        if (!cluster.faults.releasesLiveWord) server.expireWord();
        agent.stopServer("fast");
        this.#awaitShutdown(token, cluster.host.nowMs + Math.min(handoverDeadlineMs, 4 * agent.state.leaseMs));
      });
    });
  }

  #awaitShutdown(token: Token, untilMs: number): void {
    const agent = this.#agent;
    const { server, cluster } = agent;
    const look = (): void => {
      if (server.shutdownAt !== null) {
        agent.tellEnd(token, toLsn(server.shutdownAt));
        agent.releaseWhenAnswered({
          type: "release",
          token,
          shutdownLsn: toLsn(server.shutdownAt),
          text: "shut down for the switchover",
        });
        this.#done();
      } else if (cluster.host.nowMs > untilMs) {
        agent.stopServer("immediate");
        this.#done();
      } else this.step("shutdown checkpoint", cluster.knobs.stepMeanMs + 5, look);
    };
    this.step("shutdown checkpoint", 1, look);
  }
}
