/** The lifecycle of an agent process: start, reloads, commands and exit. All of its I/O goes through an `Environment`. */

import type { AgentConfig } from "../control/config/agent-config.js";
import { describeError } from "../control/errors.js";
import { surrendersVote } from "../control/failover/surrendered-vote.js";
import type { ControlState } from "../control/state/control-state.js";
import { currentHolder } from "../control/state/queries.js";
import type { Token } from "../control/values/token.js";
import type { NodeView } from "../control/view/node-view.js";
import { type Lifecycle, withdrawn, without } from "../lifecycle/record.js";
import type { Question, Verdict } from "../lifecycle/verdict.js";
import type { DisabledLine } from "../postgres/config/rejected-lines.js";
import { type CommandTarget, dispatch } from "./api/dispatch.js";
import { Components, type Owner, type PersistedState } from "./components.js";
import { ChangedSettings } from "./config/changed-settings.js";
import type { AgentHandle, Environment } from "./environment.js";
import { CommandError } from "./errors.js";
import { passLeadership } from "./failover/leadership.js";
import { applyRejoinOutcome } from "./failover/rejoin.js";
import { establishIdentity, founderId, type Identity, requireReadableDsn } from "./membership/bootstrap.js";
import { awaitTurnToExit } from "./membership/exit-turn.js";
import { Invitation, type Invited } from "./membership/invitation.js";
import type { Caller } from "./requests/access.js";
import type { Args } from "./requests/context.js";
import { sleep, waitUntil } from "./runtime/clock.js";
import { Logger } from "./runtime/logger.js";
import { modeOf, type VoteOnlyPurpose, withoutServer } from "./runtime/mode.js";
import { HistoryNotes } from "./server/history-notes.js";
import { handleServerExit } from "./server-exit.js";
import { answerStart } from "./stand-in.js";
import { agentVersion } from "./view.js";

/** How long to wait for the previous agent, which may still be releasing the lease. */
const lockWaitMs = 10_000;
const supervisorGoneMs = 1000;
/** After a crash, the postmaster waits 5 s for its children before it kills them and exits. */
const supervisorKilledMs = 10_000;
const surrenderMs = 3000;
/** Renewed while the server is stopping: a shutdown that advances may take any time, and `Shutdown` ends one that does not. */
const supervisorGoneStoppingMs = 120_000;

export class Agent implements Owner {
  readonly log: Logger;
  readonly changed: ChangedSettings;
  readonly notes: HistoryNotes;
  /** The progress that `prepare` reports to a vote-only agent. */
  rejoinPercent: number | null = null;
  /** What a vote-only agent returns to `prepare` when it exits. */
  verdict: Verdict | null = null;
  readonly #env: Environment;
  readonly #invitation = new Invitation();
  #config: AgentConfig;
  #components: Components | null = null;
  #lock: { readonly wanted: boolean } | null = null;
  #stopping = false;
  /** After its server exits, the agent releases the lease and may linger to vote. `offer` can make it run again. */
  #phase: "running" | "releasing" | "lingering" | "ended" = "running";
  #offer: { readonly purpose: VoteOnlyPurpose; readonly answer: (isTaken: boolean) => void } | null = null;
  #backendsGone: boolean | null = null;
  #keeping: Promise<void> = Promise.resolve();

  constructor(config: AgentConfig, environment: (agent: AgentHandle) => Environment) {
    this.#config = config;
    this.log = new Logger((level, message) => this.#env.link.log(level, message), config.logLevel);
    this.notes = new HistoryNotes(this.log);
    this.changed = new ChangedSettings(config, this.log);
    this.#env = environment(this);
  }

  readonly config = (): AgentConfig => this.#config;

  /** Null until the node has joined its cluster. */
  get components(): Components | null {
    return this.#components;
  }

  get commandTarget(): CommandTarget | null {
    return this.#components?.commandTarget ?? null;
  }

  get hasServer(): boolean {
    return modeOf(this.#config).hasServer;
  }

  get isEnding(): boolean {
    return this.#phase !== "running";
  }

  get isStopping(): boolean {
    return this.#stopping || this.isEnding;
  }

  /** @throws if this node's identity, secrets, ports or files prevent it from running */
  async start(): Promise<void> {
    const config = this.#config;
    const env = this.#env;
    requireReadableDsn(config);
    this.#lock = await env.store.lock(lockWaitMs);
    await env.endpoints?.prepare();
    const ownMarker = () => this.#ownMarker();
    const identity = await establishIdentity({ env, config, log: this.log, ownMarker, invitation: this.#invitation });
    if (this.hasServer) await this.changed.resume(env.store, () => env.postmaster.runId());
    const lifecycle = await env.store.readLifecycle();
    const past = await this.#readPersistedState(identity, lifecycle);
    const components = new Components(this, env, past);
    await components.inPlace.load(lifecycle);
    components.startBlocker.load(lifecycle);
    await components.staging.load();
    await components.optional.applier.run((applier) => applier.load());
    await components.volumes.load();
    await components.transport.start();
    components.gossipTable.listening();
    components.peers.connect(identity.knownPeers);
    await env.endpoints?.open(components.periodic);
    this.#components = components;
    this.#saveVoteOnlyConfig();
    this.#logMode(components, "is up");
    components.start();
    if (this.hasServer) void components.optional.restartSchedule.run((schedule) => schedule.load());
    if (identity.meta.raftId === founderId && components.state().members.length === 0) components.driver.campaign();
    // The server may have exited while this agent was starting.
    if (this.isEnding) this.#handleServerExit(components);
  }

  #logMode({ selfId }: Components, verb: string): void {
    const { nodeId, raftPort, standsInFor: purpose } = this.#config;
    const until =
      purpose === undefined ? "" : `, and votes until the ${purpose} is ${purpose === "hold" ? "lifted" : "done"}`;
    this.log.info(`agent ${agentVersion} of node ${nodeId} (member ${selfId}) ${verb} on port ${raftPort}${until}`);
  }

  /** Waits until the server is readable. Needed only before bootstrapping a cluster. */
  async #ownMarker(): Promise<Token | null> {
    for (let last = ""; ; await sleep(this.#env.clock, 100)) {
      const { reachable, markerToken, why } = await this.#env.server.observe();
      if (reachable) return markerToken;
      if (why !== null && why !== last) this.log.info(`waiting for the local server to be readable: ${why}`);
      last = why ?? last;
    }
  }

  async #readPersistedState(identity: Identity, lifecycle: Lifecycle): Promise<PersistedState> {
    const { store } = this.#env;
    const { votesOnly, isBlocked } = modeOf(this.#config);
    // The outcome is meant for the agent that starts with the server, or that decides whether it may start.
    const note = !votesOnly || isBlocked ? (lifecycle.outcome ?? null) : null;
    const nodeState = applyRejoinOutcome(await store.readNodeState(), note);
    if (note !== null) {
      await store.writeNodeState(nodeState);
      await store.updateLifecycle((record) => without(record, "outcome"));
    }
    // The previous agent ended before it could stop the server. Otherwise the next start would act on an outdated order.
    if (!votesOnly && lifecycle.order !== undefined && (await store.updateLifecycle(withdrawn)).order === undefined) {
      this.log.warning("canceled a rejoin that had not begun. If it was a reinit, run that command again");
    }
    const rejoinGivenUp = note?.ending === "given-up" ? note.token : "";
    const hasRecloneFailed = note?.hasRecloneFailed === true;
    return { identity, nodeState, bootId: await store.bootId(), rejoinGivenUp, hasRecloneFailed };
  }

  lineDisabled(line: DisabledLine): void {
    this.notes.lineDisabled(this.#config.nodeId, line);
    this.#components?.periodic.wake();
  }

  configChanged(given: AgentConfig): void {
    // A late message from the supervisor must not bring the server back.
    if (given.standsInFor !== this.#config.standsInFor) return;
    const before = this.#config;
    const config = this.#withReadableDsn(given);
    this.#config = config;
    this.log.level = config.logLevel;
    if (this.changed.note(config)) void this.changed.saved.then(() => this.#components?.members.keepSettings());
    if (this.#components === null && JSON.stringify(config.peers) !== JSON.stringify(before.peers)) {
      this.log.info("restarting the agent because pg_replica.peers changed before this node joined a cluster");
      this.terminate();
    }
    if (
      config.raftPort !== before.raftPort ||
      config.httpPort !== before.httpPort ||
      config.listenAddresses !== before.listenAddresses
    ) {
      this.log.info("restarting the agent because a port or listen address changed");
      this.terminate();
    }
    this.filesMayHaveChanged();
    if (this.#components !== null) this.#saveVoteOnlyConfig();
  }

  /** Saves the settings for the vote-only agent, which cannot get them from a stopped server. */
  #saveVoteOnlyConfig(): void {
    if (!this.hasServer) return;
    this.#keeping = this.#keeping
      .then(() => this.#env.store.saveVoteOnlyConfig(this.#config))
      .catch((error: unknown) =>
        this.log.warning(`this node will not vote while its server is down: ${describeError(error)}`),
      );
  }

  #withReadableDsn(config: AgentConfig): AgentConfig {
    try {
      requireReadableDsn(config);
      return config;
    } catch (error) {
      this.log.error(`${describeError(error)} (keeping the previous value)`);
      return { ...config, advertiseDsn: this.#config.advertiseDsn };
    }
  }

  filesMayHaveChanged(): void {
    this.#env.endpoints?.reloadCredentials();
    this.#components?.reloaded();
  }

  /** Called when a clean shutdown begins. The agent keeps running until the server has exited, to release the lease. */
  serverStopping(): void {
    if (modeOf(this.#config).votesOnly) return;
    this.#stopping = true;
    this.#components?.inPlace.serverStopping();
    this.#components?.reconciler.serverStopping();
    void this.#components?.optional.files.run((files) => files.check());
    if (this.#surrendersVote()) this.#components?.sendGossip();
  }

  backendsEnded(gone: boolean): void {
    this.#backendsGone = gone;
  }

  supervisorGone(): void {
    if (this.isEnding || !this.hasServer) return;
    const { clock, postmaster } = this.#env;
    const isWanted = () => this.#lock?.wanted === true;
    const end = () => {
      if (!this.isEnding && this.hasServer) this.#end(1, "the supervisor exited while the postmaster is still running");
    };
    // An immediate shutdown kills the supervisor without a notice. This agent must still hand over the WAL, release the
    // lease and pass on the Raft leadership, however long the backends take to exit.
    if (postmaster.isStoppingOrGone()) {
      clock.after(supervisorGoneStoppingMs, () => (isWanted() ? end() : this.supervisorGone()));
      return;
    }
    // The same holds after a crash. A supervisor that has sent its notice exited alone, perhaps on a signal. It restarts
    // after a second, and its new agent needs this agent's lock.
    const timeoutMs = this.#stopping ? supervisorGoneMs : supervisorKilledMs;
    this.#stopping = false;
    // The request for the lock may be an old one, so it does not shorten the first second.
    const earliestMs = clock.now() + supervisorGoneMs;
    const isOver = () => this.isEnding || !this.hasServer || (isWanted() && clock.now() >= earliestMs);
    void waitUntil(clock, isOver, timeoutMs).then(end);
  }

  /** Releases the lease if no backend can still write, and exits unless `prepare` needs a vote-only agent. */
  postmasterGone(): void {
    if (this.isEnding) return;
    this.#phase = "releasing";
    if (this.#components === null) void this.#endUnlessStarted();
    else this.#handleServerExit(this.#components);
  }

  /** Lets startup finish first. The previous agent has already yielded, so exiting now would lose this node's vote. */
  async #endUnlessStarted(): Promise<void> {
    await waitUntil(this.#env.clock, () => this.#components !== null || this.#lock?.wanted === true, lockWaitMs);
    if (this.#components === null) this.#end(0, null);
  }

  #handleServerExit(components: Components): void {
    const { context, postmaster, driver, serverStatus, record, lease, startBlocker, inPlace, exitNotice, lastCommit } =
      components;
    components.reconciler.serverDied();
    if (lease.token !== null && !inPlace.isPlanned) exitNotice.ended(lease.token, null);
    components.noteRole();
    const isWanted = () => this.#lock?.wanted !== false || this.#offer !== null;
    handleServerExit({
      ...context,
      postmaster,
      driver,
      serverStatus,
      record,
      lease,
      startBlocker,
      inPlace,
      exitNotice,
      lastCommit,
      isMissed: (sinceMs) => components.isMissed(sinceMs),
      lock: {
        get wanted() {
          return isWanted();
        },
      },
      wasStopping: () => this.#stopping,
      backendsGone: () => this.#backendsGone,
      keepsLeadership: () => this.#offer?.purpose === "hold" && components.canTake("hold"),
      onOnlyVotes: () => {
        if (this.#phase === "releasing") this.#phase = "lingering";
      },
    }).then(
      () => this.#becomeVoteOnlyOrEnd(components),
      (error: unknown) =>
        this.#end(
          1,
          `could not release the lease or the Raft leadership after the server exited: ${describeError(error)}`,
        ),
    );
  }

  /**
   * Asks an agent that has outlived its server to continue as the vote-only agent, once it has dealt with the server's
   * exit. It accepts only once, because `prepare` may then change files that an agent reads only at its start.
   */
  offer(purpose: VoteOnlyPurpose): Promise<boolean> {
    return new Promise((answer) => {
      if (this.#phase === "running" || this.#phase === "ended" || this.#offer !== null) answer(false);
      else this.#offer = { purpose, answer };
    });
  }

  #becomeVoteOnlyOrEnd(components: Components): void {
    const offer = this.#offer;
    if (offer === null || this.#phase === "ended" || this.#lock?.wanted || !components.canTake(offer.purpose)) {
      this.#end(0, null);
      return;
    }
    this.#config = { ...withoutServer(this.#config), standsInFor: offer.purpose };
    this.#phase = "running";
    this.#stopping = false;
    this.#logMode(components, "stays up");
    components.detachServer();
    offer.answer(true);
  }

  /**
   * Finds the answer that `prepare` is waiting for. A rejoin needs only the vote, and a blocked agent begins by itself.
   * @param onBusy see `answerStart`
   */
  async answer(question: Question, onBusy: () => void): Promise<void> {
    if (question.duty !== "start" || this.#components === null) return;
    this.conclude(await answerStart(this.#components, question, { randomUuid: this.#env.randomUuid, onBusy }));
  }

  /** Only the first verdict counts. */
  conclude(verdict: Verdict): void {
    if (this.verdict !== null) return;
    this.verdict = verdict;
    if (modeOf(this.#config).isBlocked) void this.#endVoteOnly();
    else this.terminate();
  }

  /** Exits after a hold or a rejoin, as soon as it is this node's turn. */
  async #endVoteOnly(): Promise<void> {
    if (this.#components === null) return;
    const { clock, driver, selfId, gossip, context, transport, gossipTable, latency } = this.#components;
    this.#stopping = true;
    await awaitTurnToExit({ ...context, driver, transport, gossipTable, latency });
    const holder = currentHolder(driver.state);
    const primary = holder !== null && gossip.get(holder)?.gossip.role !== "stopped" ? holder : null;
    // The wait is short, because after a stop of the cluster the successor may be exiting too, and clients are waiting.
    await passLeadership(clock, driver, { selfId, primary, timeoutMs: 100 });
    if (!this.isEnding) this.#end(0, null);
  }

  /** Handles SIGTERM, with which `prepare` also ends a rejoin. If the server is stopping, `postmasterGone` takes over. */
  terminate(): void {
    if (this.isStopping && this.#phase !== "lingering") return;
    if (modeOf(this.#config).isRejoining && this.#components !== null) {
      void this.#endVoteOnly();
      return;
    }
    if (modeOf(this.#config).hasData || !this.#surrendersVote()) {
      this.#end(0, null);
      return;
    }
    // A witness has no server whose shutdown would leave the leader time to take its vote.
    this.serverStopping();
    void waitUntil(this.#env.clock, () => !this.#surrendersVote(), surrenderMs).then(() => this.#end(0, null));
  }

  /** True if this node has a vote that it gives up when it stops. */
  #surrendersVote(): boolean {
    if (this.#components === null) return false;
    const { driver, selfId } = this.#components;
    return surrendersVote(driver.state, selfId) && driver.status().config.voters.includes(selfId);
  }

  fail(problem: string, cause: unknown): void {
    this.#end(1, problem, cause);
  }

  #end(code: 0 | 1, problem: string | null, cause: unknown = problem): void {
    this.#phase = "ended";
    if (problem !== null) this.log.error(problem);
    this.#components?.periodic.clear();
    this.#offer?.answer(false);
    this.#env.exit(code, cause);
  }

  /** Records that the cluster was superseded, then exits. Without the record, two old nodes could later form a majority. */
  superseded(text: string): void {
    if (this.isEnding) return;
    this.#phase = "ended";
    this.#components?.lease.forget();
    this.#env.store.markSuperseded(text).then(
      () => this.#end(1, `${text}; this agent is stopping`),
      (error: unknown) =>
        this.#end(1, `${text}; could not record this in the state directory: ${describeError(error)}`),
    );
  }

  command(caller: Caller, name: string, args: Args): Promise<unknown> {
    return this.#env.containment.inCore(() => dispatch(this, caller, name, args));
  }

  invite(args: Args): Promise<Invited> {
    return this.#invitation.answer(this.#env.clock, args, () => this.#invited());
  }

  #invited(): Invited {
    const meta = this.#components?.identity.meta;
    return { node: this.#config.nodeId, clusterId: meta?.clusterId ?? null, memberId: meta?.raftId ?? null };
  }

  state(): ControlState | null {
    return this.#components?.state() ?? null;
  }

  view(): NodeView {
    return this.#report().view();
  }

  coreView(): NodeView {
    return this.#report().coreView();
  }

  #report(): Components["report"] {
    if (this.#components === null) throw new CommandError("starting", "this node has not joined its cluster yet");
    return this.#components.report;
  }
}
