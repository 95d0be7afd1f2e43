/**
 * The agent as a process: from its start over reloads to its end. What it consists of is put together in `parts.ts`, what is
 * decided stands in src/control, and what is done to PostgreSQL in src/postgres.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import {
  bracketed,
  formatToken,
  isStranded,
  leaseTimings,
  maxRoundTripMs,
  memberById,
  whyNotRenewed,
} from "../control/index.js";
import type { AgentConfig, NodeView, Token } from "../control/types.js";
import { createLocalServer } from "../postgres/local-server.js";
import { isStopping, pollStopping, reloadServer, serverRunOf, stopServer } from "../postgres/postmaster.js";
import { forgetRejoinNote, readRejoinNote } from "../postgres/prepare/index.js";
import type { LocalServer } from "../postgres/types.js";
import type { NodeId } from "../raft/types.js";
import {
  bootId,
  isHalfRefounded,
  keepSpare,
  lockStateDir,
  readNodeState,
  readSuperseded,
  refuseCopy,
  type StateDirLock,
  writeNodeState,
  writeSuperseded,
} from "../storage/index.js";
import { createTransport, requireFreePort } from "../transport/index.js";
import type { Transport } from "../transport/types.js";
import { outliveServer } from "./afterlife.js";
import { askMember } from "./ask-member.js";
import { audienceOf } from "./audience.js";
import { calmOf } from "./calm.js";
import { ChangedSettings } from "./changed-settings.js";
import { delay, monotonicMs, waitUntil, wallClockMs } from "./clock.js";
import { changingCommands, handleCommand } from "./commands.js";
import { Courier } from "./courier.js";
import { AgentError, CommandError, describeError } from "./errors.js";
import { collectEveryMs, garbageCollector } from "./garbage.js";
import { answerGuest, type GuestContext } from "./guests.js";
import { HistoryNotes } from "./history-notes.js";
import { HttpEndpoint } from "./http-endpoint.js";
import { establishIdentity, founderId, type Identity, type KnownPeer, requireReadableDsn } from "./identity.js";
import { untilInformed } from "./informed.js";
import { Invitation, type Invited } from "./invitation.js";
import { LocalSocket, localSocketPath } from "./local-socket.js";
import { Logger, Problems } from "./logger.js";
import { LoopClock } from "./loop-clock.js";
import { noServer } from "./no-server.js";
import { Parts, type Past, type Surroundings } from "./parts.js";
import { acceptPeer } from "./peer-check.js";
import { isPrimaryHealthy, isPrimaryStranded } from "./primary-health.js";
import { reconnectDelays, tickIntervalMs } from "./raft-settings.js";
import { createProbes } from "./readiness-probes.js";
import { Recurring } from "./recurring.js";
import { heedRejoinNote } from "./rejoin-note.js";
import { SecretFiles } from "./secret-files.js";
import { SmartStop } from "./smart-stop.js";
import { keepForStandIn } from "./stand-in-config.js";
import type { Link } from "./supervisor-link.js";
import { agentVersion, buildGossip, buildView } from "./view.js";

/** How long an agent waits for the one before it, which may still have to hand over. */
const lockWaitMs = 10_000;
const slotsEveryMs = 3000;
const expiryLookEveryMs = 3_600_000;
const measureEveryMs = 1000;
const smartStopEveryMs = 2000;
const scheduleEveryMs = 500;
const readinessEveryMs = 1000;
const socketEveryMs = 10_000;
/** Several times before the first primary of a new cluster opens: it waits for the old one's lease. */
const rivalsEveryMs = 1000;
const supervisorGoneMs = 1000;
/** A fast shutdown waits for the standbys and writes a checkpoint. */
const supervisorGoneStoppingMs = 120_000;

export class Agent {
  readonly #link: Link;
  readonly #exit: (code: 0 | 1) => void;
  readonly #log: Logger;
  readonly #recurring = new Recurring(monotonicMs);
  readonly #renewals = new Recurring(monotonicMs);
  /** What the transport repeats, whatever the lease is. */
  readonly #beats = new Recurring(monotonicMs);
  readonly #startedAtMs = monotonicMs();
  readonly #loop = new LoopClock((lagMs) => this.#noteLag(lagMs));
  readonly #invitation = new Invitation();
  readonly #collectGarbage = garbageCollector();
  readonly #changed: ChangedSettings;
  readonly #files: SecretFiles;
  readonly #http: HttpEndpoint;
  readonly #courier: Courier;
  readonly #notes: HistoryNotes;
  #config: AgentConfig;
  #parts: Parts | null = null;
  #transport: Transport | null = null;
  #lock: StateDirLock | null = null;
  #socket: LocalSocket | null = null;
  #stopping = false;
  #ending = false;
  /** Its server has ended, and the next agent has not come yet. */
  #onlyVotes = false;
  #backendsGone: boolean | null = null;
  #loopAtMs = monotonicMs();
  #peersKey = "";
  #rejoinPercent: number | null = null;
  #keeping: Promise<void> = Promise.resolve();
  #lookedAtMs = monotonicMs();
  /** With the last tick, and its stamp is not here yet. */
  #renewalBegun = false;
  /** The lease that all intervals of this agent were derived from. */
  #timedForMs = 0;

  constructor(link: Link, config: AgentConfig, exit: (code: 0 | 1) => void) {
    this.#link = link;
    this.#config = config;
    this.#exit = exit;
    this.#log = new Logger((level, message) => link.log(level, message), config.logLevel);
    this.#notes = new HistoryNotes(this.#log);
    this.#changed = new ChangedSettings(config, this.#log);
    this.#files = new SecretFiles({
      config: () => this.#config,
      log: this.#log,
      onCredentials: () => this.#transport?.credentialsChanged(),
      onHttpTls: (tls) => this.#http.renewTls(tls),
      onOtherKind: () => this.terminate(),
    });
    this.#http = new HttpEndpoint({
      config: () => this.#config,
      tls: () => this.#files.httpTls,
      view: () => this.view(),
      command: (name, args) => this.#command(name, args),
      log: this.#log,
    });
    this.#courier = new Courier({
      parts: () => this.#parts,
      transport: () => this.#transport,
      log: this.#log,
      now: monotonicMs,
    });
  }

  /** @throws when this node's identity, secrets, ports or files do not allow it to run; the message says what to do. */
  async start(): Promise<void> {
    const config = this.#config;
    requireReadableDsn(config);
    // A copy holds the lock file of its original, which says nothing about the copy.
    await refuseCopy(config.stateDir);
    this.#lock = await lockStateDir(config.stateDir, lockWaitMs);
    await this.#refuseSuperseded();
    const problems = new Problems(this.#log);
    const socket = new LocalSocket(
      localSocketPath(config.server.socketDirectory, config.server.port),
      (command, args) => this.#command(command, args),
      (text) => problems.tell(text),
    );
    await socket.start();
    this.#socket = socket;
    await this.#files.load();
    // Before this node makes or joins a cluster: one that can not be reached would only be counted as missing.
    const { listenAddresses: addresses, raftPort, httpPort } = config;
    await requireFreePort({ addresses, port: raftPort, setting: "pg_replica.raft_port" });
    if (httpPort !== 0) await requireFreePort({ addresses, port: httpPort, setting: "pg_replica.http_port" });
    const identity = await establishIdentity({
      config,
      credentials: () => this.#files.credentials,
      log: this.#log,
      ownMarker: () => this.#ownMarker(),
      invitation: this.#invitation,
    });
    // The volume may be full. It is there before the log can be compacted.
    await keepSpare(config.stateDir).catch(() => undefined);
    if (this.#hasServer) await this.#changed.resume(config.stateDir, () => serverRunOf(config.server.pgdata));
    const parts = await this.#assemble(identity);
    await this.#openTransport(parts, identity);
    await this.#http.open();
    this.#parts = parts;
    if (config.standsInFor === "start") parts.executor.serverDied();
    parts.driver.start();
    this.#startRecurring(parts);
    this.#keepForStandIn();
    const task = this.#standsIn ? `, and votes until the ${config.standsInFor} is done` : "";
    this.#log.info(
      `agent ${agentVersion} of node ${config.nodeId} (member ${identity.meta.raftId}) is up on port ${config.raftPort}${task}`,
    );
    this.#applied();
    if (identity.meta.raftId === founderId && parts.driver.state.members.length === 0) parts.driver.campaign();
    // The server has ended meanwhile.
    if (this.#ending) this.#outlive(parts);
  }

  configChanged(given: AgentConfig): void {
    const before = this.#config;
    const config = this.#withReadableDsn(given);
    this.#config = config;
    this.#log.level = config.logLevel;
    if (this.#changed.note(config)) this.#parts?.members.keepSettings();
    if (this.#parts === null && JSON.stringify(config.peers) !== JSON.stringify(before.peers)) {
      this.#log.info("pg_replica.peers changed before this node has found its cluster: starting this agent again");
      this.terminate();
    }
    if (
      config.raftPort !== before.raftPort ||
      config.httpPort !== before.httpPort ||
      config.listenAddresses !== before.listenAddresses
    ) {
      this.#log.info("a port or listen address changed: starting this agent again");
      this.terminate();
    }
    this.filesMayHaveChanged();
    if (this.#parts !== null) this.#keepForStandIn();
  }

  /** Whoever votes for this node when its server is down has no other way to know. */
  #keepForStandIn(): void {
    if (!this.#hasServer) return;
    this.#keeping = this.#keeping
      .then(() => keepForStandIn(this.#config))
      .catch((error: unknown) =>
        this.#log.warning(`this node will not vote while its server is down: ${describeError(error)}`),
      );
  }

  #withReadableDsn(config: AgentConfig): AgentConfig {
    try {
      requireReadableDsn(config);
      return config;
    } catch (error) {
      this.#log.error(`${describeError(error)} (it stays as it was)`);
      return { ...config, advertiseDsn: this.#config.advertiseDsn };
    }
  }

  filesMayHaveChanged(): void {
    this.#files.readAgain();
    this.#parts?.readiness.reloaded();
  }

  /** `prepare` tells whoever stands in how far it is. */
  rejoinProgress(percent: number): void {
    this.#rejoinPercent = percent;
  }

  get isMissed(): boolean {
    return this.#parts?.isMissed(0) ?? false;
  }

  /** The server stops in good order; this agent goes on until it is gone, to hand over. */
  serverStopping(): void {
    this.#stopping = true;
  }

  backendsEnded(gone: boolean): void {
    this.#backendsGone = gone;
  }

  supervisorGone(): void {
    if (this.#ending) return;
    // In a server that stops, or that crashes, the postmaster's own end comes next, and that is what counts. A worker that
    // ended alone, by a signal perhaps, is started again after a second, and its agent needs this one's place.
    if (this.#stopping && !this.#serverStops()) this.#stopping = false;
    const patienceMs = this.#stopping ? supervisorGoneStoppingMs : supervisorGoneMs;
    setTimeout(() => {
      if (!this.#ending) this.#end(1, "the supervisor is gone and the postmaster is not");
    }, patienceMs).unref();
  }

  #serverStops(): boolean {
    const { pgdata } = this.#config.server;
    try {
      return !existsSync(join(pgdata, "postmaster.pid")) || isStopping(pgdata);
    } catch {
      // Its files can not be read: it has said so.
      return true;
    }
  }

  /** The postmaster is gone: give the lease back if it is sure that nobody writes any more, hand over, and end. */
  postmasterGone(): void {
    if (this.#ending) return;
    this.#ending = true;
    if (this.#parts === null) void this.#endUnlessStarted();
    else this.#outlive(this.#parts);
  }

  /** The agent before this one has already left its place to it: who ended now would leave this node without a vote. */
  async #endUnlessStarted(): Promise<void> {
    await waitUntil(() => this.#parts !== null || this.#lock?.wanted === true, lockWaitMs);
    if (this.#parts === null) this.#end(0, null);
  }

  #outlive(parts: Parts): void {
    parts.executor.serverDied();
    if (parts.lease.token !== null) parts.tenureEnd.ended(parts.lease.token, null);
    parts.noteRole();
    outliveServer({
      parts,
      nodeName: this.#config.nodeId,
      pgdata: this.#config.server.pgdata,
      lock: this.#lock,
      log: this.#log,
      wasStopping: () => this.#stopping,
      backendsGone: () => this.#backendsGone,
      onOnlyVotes: () => {
        this.#onlyVotes = true;
      },
    }).then(
      () => this.#end(0, null),
      (error: unknown) => this.#end(1, `handing over failed: ${describeError(error)}`),
    );
  }

  /** SIGTERM: at once, unless the server is stopping; then its end decides. */
  terminate(): void {
    if ((this.#stopping || this.#ending) && !this.#onlyVotes) return;
    this.#end(0, null);
  }

  #end(code: 0 | 1, problem: string | null): void {
    this.#ending = true;
    if (problem !== null) this.#log.error(problem);
    this.#recurring.clear();
    this.#exit(code);
  }

  async #refuseSuperseded(): Promise<void> {
    const { stateDir, server } = this.#config;
    if (await isHalfRefounded(stateDir)) {
      throw new AgentError(
        "half-refounded",
        `force-quorum was interrupted before it was done with ${stateDir}`,
        `Stop the server and run it again: pg_replica force-quorum -D ${server.pgdata}`,
      );
    }
    const why = await readSuperseded(stateDir);
    if (why === null) return;
    throw new AgentError(
      "superseded",
      `${why}. This node has no part in either`,
      `Stop its server, and run pg_replica join on it (a standby is adopted in place) or on an emptied directory; or remove ${stateDir}, let pg_replica.peers name a node of that cluster, and start it.`,
    );
  }

  /** Recorded first: two old nodes that meet later without anybody who tells them would be a majority. */
  #superseded(text: string): void {
    if (this.#ending) return;
    this.#ending = true;
    this.#parts?.lease.forget();
    writeSuperseded(this.#config.stateDir, text).then(
      () => this.#end(1, `${text}: this node does not go on`),
      (error: unknown) => this.#end(1, `${text}, and that could not be recorded: ${describeError(error)}`),
    );
  }

  /** A witness never has one; a stand-in is there because the node's own is not. */
  get #hasServer(): boolean {
    return this.#config.kind !== "witness" && !this.#standsIn;
  }

  get #standsIn(): boolean {
    return this.#config.standsInFor !== undefined;
  }

  #localServer(): LocalServer {
    if (!this.#hasServer) return noServer;
    const config = this.#config;
    const dsn = () => this.#config.advertiseDsn;
    return createLocalServer({
      socketDirectory: config.server.socketDirectory,
      port: config.server.port,
      // A reload may name another role, and the old one be dropped then.
      get dsn() {
        return dsn();
      },
      markerKey: config.markerKey,
      bindir: config.server.bindir,
      pgdata: config.server.pgdata,
      log: (level, message) => this.#log[level](message),
      askReplay: () => this.#link.replay(),
      workers: config.server.workers && { ...config.server.workers, status: () => this.#link.status() },
      onLineDisabled: (line) => this.#notes.lineDisabled(config.nodeId, line),
    });
  }

  /** Asked for once, before a node that has no identity makes a cluster: waits until the server can be read. */
  async #ownMarker(): Promise<Token | null> {
    const server = this.#localServer();
    try {
      for (let last = ""; ; await delay(100)) {
        const { reachable, markerToken, why } = await server.observe();
        if (reachable) return markerToken;
        if (why !== null && why !== last) this.#log.info(`waiting for the local server to be readable: ${why}`);
        last = why ?? last;
      }
    } finally {
      await server.close();
    }
  }

  async #assemble(identity: Identity): Promise<Parts> {
    const config = this.#config;
    // Meant for the agent that comes with the server.
    const note = this.#standsIn ? null : readRejoinNote(config.stateDir);
    const nodeState = heedRejoinNote(await readNodeState(config.stateDir), note);
    if (note !== null) {
      await writeNodeState(config.stateDir, nodeState);
      forgetRejoinNote(config.stateDir);
    }
    this.#timedForMs = config.failoverTimeoutMs;
    const past: Past = {
      identity,
      nodeState,
      bootId: await bootId(),
      rejoinGivenUp: note?.ending === "given-up" ? note.token : "",
    };
    return new Parts(past, this.#surroundings());
  }

  #surroundings(): Surroundings {
    const server = this.#localServer();
    return {
      link: this.#link,
      log: this.#log,
      clock: this.#loop,
      courier: this.#courier,
      server,
      probes: this.#hasServer ? createProbes(() => this.#config, server) : null,
      preflight: (target) => this.#command("preflight", { target }),
      config: () => this.#config,
      changed: this.#changed,
      transport: () => this.#transport,
      view: () => this.view(),
      calm: () => this.#calm(),
      onTick: (withinMs) => this.#tick(withinMs),
      onApplied: () => this.#applied(),
      onObserved: () => {
        this.#loopAtMs = monotonicMs();
      },
      onFatal: (error) => this.#end(1, `the control plane of this node can not go on: ${describeError(error)}`),
      giveWay: (text) => this.#superseded(text),
      sendRenewal: (token, stampNs) => this.#sendRenewal(token, stampNs),
      stopServer: (mode) => this.#stopServer(mode),
      tell: () => this.#tellNow(),
    };
  }

  async #openTransport(parts: Parts, identity: Identity): Promise<void> {
    const config = this.#config;
    const timings = leaseTimings(parts.leaseMs());
    const transport = createTransport({
      self: {
        clusterId: identity.meta.clusterId,
        id: parts.selfId,
        name: config.nodeId,
        incarnation: identity.meta.incarnation,
      },
      listenAddresses: config.listenAddresses,
      port: config.raftPort,
      credentials: () => this.#files.credentials,
      accepts: (peer) => acceptPeer(parts.driver.state.members, peer),
      otherAddress: (id) => (parts.standing.ledForMs > 0 ? null : this.#configuredAddress(parts, id)),
      hasSuperseded: (clusterId) => parts.driver.state.superseded.includes(clusterId),
      ...reconnectDelays(timings),
      maxRoundTripMs: () => maxRoundTripMs(parts.leaseMs()),
      repeat: (everyMs, run) => this.#beats.every(everyMs, run),
      events: {
        onRaft: (message) => parts.driver.step(message),
        onApp: (from, message) => this.#courier.receive(parts, from, message),
        onGuest: (request, peer) => answerGuest(this.#guestContext(parts), request, peer),
        onConnect: (peer) => {
          parts.driver.reportReachable(peer);
          this.#courier.connected(peer);
        },
        onDisconnect: (peer) => parts.driver.reportUnreachable(peer),
        onProblem: (text) => this.#log.warning(text),
        onSuperseded: (text) => this.#superseded(text),
      },
    });
    await transport.start();
    parts.hearsay.listening();
    this.#transport = transport;
    this.#connectPeers(parts, identity.knownPeers);
  }

  /** The committed lease is another one: every interval follows it. */
  #retime(parts: Parts): void {
    const leaseMs = parts.leaseMs();
    if (leaseMs === this.#timedForMs || this.#ending) return;
    this.#timedForMs = leaseMs;
    const timings = leaseTimings(leaseMs);
    const { electionTimeoutMs, heartbeatIntervalMs } = timings;
    parts.driver.retime({ electionTimeoutMs, heartbeatIntervalMs }, tickIntervalMs(timings));
    parts.lease.renew();
    this.#startRecurring(parts);
    this.#log.info(`the lease is ${leaseMs} ms`);
  }

  /** With each tick of the Raft driver. */
  #tick(withinMs: number): void {
    this.#loop.tick(withinMs);
    const parts = this.#parts;
    if (parts === null) return;
    this.#renewalBegun = false;
    this.#renewals.tick(this.#loop.tickMs);
    parts.lease.renewIfLow();
    // The rest waits a moment, for the stamp: what is sent then leaves together with the renewal, and wakes nobody twice.
    if (!this.#renewalBegun) this.#look(parts);
  }

  #sendRenewal(token: Token, stampNs: string): boolean {
    const isSent = this.#courier.sendRenewal(token, stampNs);
    const parts = this.#parts;
    // In this turn still, but not as a part of the renewal, whose errors are no more than its own.
    if (this.#renewalBegun && parts !== null) queueMicrotask(() => this.#look(parts));
    this.#renewalBegun = false;
    return isSent;
  }

  #look(parts: Parts): void {
    const sinceMs = monotonicMs() - this.#lookedAtMs;
    this.#lookedAtMs += sinceMs;
    parts.standing.look();
    parts.noteRole();
    if (this.#standsIn && parts.standing.isRemoved) this.terminate();
    parts.freshness.ask();
    parts.leader.evaluate();
    this.#recurring.tick(sinceMs);
    this.#beats.tick(sinceMs);
  }

  #calm(): ReturnType<typeof calmOf> {
    const parts = this.#parts;
    if (parts === null) return null;
    const { driver, lease, freshness } = parts;
    return calmOf({
      state: driver.state,
      leaseMs: this.#timedForMs,
      role: driver.status().role,
      quietForMs: driver.quietForMs,
      isBusy: this.#stopping || this.#ending || !freshness.caughtUp,
      lease: { holds: lease.token !== null, begun: this.#renewalBegun, confirmedAgoMs: lease.confirmedAgoMs },
    });
  }

  #startRecurring(parts: Parts): void {
    const timings = leaseTimings(this.#timedForMs);
    this.#loop.tickMs = tickIntervalMs(timings);
    this.#recurring.clear();
    const every = (ms: number, action: () => void) => this.#recurring.every(ms, action);
    this.#renewals.clear();
    this.#renewals.every(timings.renewEveryMs, () => {
      this.#renewalBegun = parts.lease.renew();
    });
    every(Math.max(50, timings.gossipEveryMs), () => {
      parts.health.act();
      // Waiting for a stalled server is no reason to fail the liveness check.
      if (parts.health.unresponsive() !== null) this.#loopAtMs = monotonicMs();
      parts.executor.regularKick();
      this.#tell(parts);
      if (parts.driver.state.phase.kind === "recruit") parts.executor.repeatReport();
    });
    if (this.#hasServer) {
      // `prepare` takes the data away from under an agent that goes on for a while.
      const problems = new Problems(this.#log);
      const look = (ms: number, action: () => void) =>
        every(ms, () => {
          if (parts.executor.serverGone) return;
          try {
            action();
          } catch (error) {
            // The server's files can not be read: this agent is what lets another node take over.
            problems.tell(`looking at the local server: ${describeError(error)}`);
          }
        });
      // With each renewal, so that a calm leader is not woken for it: a little sooner than `probeEveryMs` asks for.
      look(timings.renewEveryMs, () => parts.health.probe());
      look(measureEveryMs, () => parts.health.regularMeasure());
      const smartStop = new SmartStop({
        log: this.#log,
        isStopping: () => !parts.executor.leaving && pollStopping(this.#config.server.pgdata),
        countClients: () => parts.server.countClients(),
        stopFast: () => this.#stopServer("fast"),
      });
      look(smartStopEveryMs, () => smartStop.look());
      look(slotsEveryMs, () => parts.slots.regularRound());
    }
    every(measureEveryMs, () => parts.latency.check());
    every(scheduleEveryMs, () => parts.scheduler.look());
    every(readinessEveryMs, () => parts.readiness.tick());
    every(scheduleEveryMs, () => void this.#notes.flush(parts.submit));
    every(rivalsEveryMs, () => parts.rivals.look());
    every(socketEveryMs, () => void this.#socket?.restore());
    every(collectEveryMs, this.#collectGarbage);
    every(expiryLookEveryMs, () => this.#files.warnOfExpiry());
    if (this.#standsIn) return;
    every(2000, () => {
      parts.members.keepRecord();
      if (this.#hasServer) parts.members.keepSettings();
    });
  }

  /** The replicated state may have changed: everything that acts on it looks again. */
  #applied(): void {
    const parts = this.#parts;
    if (parts === null) return;
    this.#retime(parts);
    this.#connectPeers(parts, []);
    this.#followLease(parts);
    if (parts.driver.state.clusterId === "" && !this.#standsIn) parts.members.keepRecord();
    parts.arrivals.stateChanged();
    parts.slots.maintainIfPromoted();
    parts.leader.evaluate();
    parts.executor.stateChanged();
  }

  /** Renews the lease while this node is its committed holder; stops the moment the state moved on. */
  #followLease(parts: Parts): void {
    const { token } = parts.lease;
    if (token === null || whyNotRenewed(parts.driver.state, { from: parts.selfId, token }) === null) return;
    this.#log.info(`this node no longer holds the lease of token ${formatToken(token)}`);
    parts.lease.forget();
  }

  #connectPeers(parts: Parts, known: readonly KnownPeer[]): void {
    const { members } = parts.driver.state;
    const peers = (members.length > 0 ? members : known)
      .filter((peer) => peer.id !== parts.selfId)
      .map((peer) => ({ id: peer.id, address: peer.address }));
    const key = JSON.stringify(peers);
    if ((peers.length === 0 && members.length === 0) || key === this.#peersKey) return;
    this.#peersKey = key;
    this.#transport?.setPeers(peers);
    // A new member can not stream before its slot is there.
    void this.#parts?.slots.maintain();
    parts.hearsay.keepOnly(new Set(peers.map((peer) => peer.id)));
  }

  /** Several members may have moved at once: without a leader no log tells where they are. */
  #configuredAddress(parts: Parts, id: NodeId): string | null {
    const name = memberById(parts.driver.state, id)?.name;
    const peer = this.#config.peers.find((one) => one.name === name);
    return peer === undefined ? null : `${bracketed(peer.host)}:${peer.port}`;
  }

  #guestContext(parts: Parts): GuestContext {
    const { secrets, tls } = this.#files.credentials;
    return {
      selfId: parts.selfId,
      state: parts.driver.state,
      isAuthenticated: secrets.length > 0 || tls !== null,
      isAlive: (id) => parts.hearsay.isAlive(id),
      mayLive: (id) => parts.hearsay.mayLive(id),
      submit: (command) => parts.submitter.submit(command),
      command: (name, args) => this.#command(name, args),
    };
  }

  async #command(command: string, args: Readonly<Record<string, unknown>>): Promise<unknown> {
    if (command === "join") return this.#invitation.answer(args, () => this.#invited());
    const parts = this.#parts;
    if (parts === null) {
      throw new CommandError(
        "starting",
        "this node has not joined its cluster yet",
        "See the server's log for what it waits for.",
      );
    }
    if (changingCommands.has(command)) await untilInformed(parts);
    return handleCommand(
      {
        view: () => this.view(),
        state: () => parts.driver.state,
        primaryHealthy: () => isPrimaryHealthy(parts),
        primaryStranded: () =>
          isPrimaryStranded(
            () => isStranded({ state: parts.driver.state, gossip: parts.hearsay.gossip, now: monotonicMs() }),
            parts.leaseMs(),
          ),
        submit: (body) => parts.submitter.submit(body),
        voters: () => parts.driver.status().config.voters,
        isAlive: (id) => parts.hearsay.mayLive(id),
        selfId: parts.selfId,
        rejoining: () => parts.executor.rejoining,
        whyNotCopyable: (source) => parts.executor.whyNotCopyable(source),
        restartServer: () => {
          this.#log.info("an operator asked for a restart of this server");
          parts.executor.restartServer();
        },
        reloadServer: () => reloadServer(this.#config.server.pgdata, this.#config.server.postmasterPid),
        rebuildServer: () => {
          this.#log.info("an operator asked for a new copy of this server");
          parts.executor.rebuildServer();
        },
        checkReadiness: (loginsTo) => parts.readiness.check(loginsTo),
        askMember: (member, name, memberArgs) => askMember(this.#config, member, name, memberArgs),
      },
      command,
      args,
    );
  }

  #invited(): Invited {
    const meta = this.#parts?.identity.meta;
    return { node: this.#config.nodeId, clusterId: meta?.clusterId ?? null, memberId: meta?.raftId ?? null };
  }

  #stopServer(mode: "fast" | "immediate"): void {
    this.#link.stopServer(mode);
    // The worker may be frozen or gone; the postmaster takes the signal from here as well.
    stopServer(this.#config.server.pgdata, mode, this.#config.server.postmasterPid).catch((error: unknown) =>
      this.#log.warning(`stopping the server: ${describeError(error)}`),
    );
  }

  #tellNow(): void {
    const parts = this.#parts;
    if (parts === null) return;
    this.#tell(parts);
    parts.leader.evaluate();
  }

  #tell(parts: Parts): void {
    const { driver, selfId, tenureEnd } = parts;
    const audience = audienceOf({
      state: driver.state,
      selfId,
      leader: driver.status().leader,
      ended: tenureEnd.token,
    });
    const gossip = { ...buildGossip(this.#viewSources(parts)), ...parts.health.gossip() };
    const { promotionWait } = parts.executor;
    this.#courier.sendGossip(parts, promotionWait === null ? gossip : { ...gossip, promotionWait }, audience);
  }

  /** Everything here waited for that long: probes, renewals, elections. */
  #noteLag(lagMs: number): void {
    const leaseMs = this.#parts?.leaseMs() ?? this.#config.failoverTimeoutMs;
    if (lagMs > leaseMs / 4) {
      this.#log.warning(`the agent's event loop stood still for ${lagMs} ms: is this machine out of memory or CPU?`);
    }
  }

  view(): NodeView {
    if (this.#parts === null) throw new CommandError("starting", "this node has not joined its cluster yet");
    return buildView(this.#viewSources(this.#parts));
  }

  #viewSources(parts: Parts): Parameters<typeof buildView>[0] {
    return {
      config: this.#config,
      selfId: parts.selfId,
      raft: parts.driver.status(),
      state: parts.driver.state,
      gossip: parts.hearsay.gossip,
      observation: parts.executor.observation,
      lineage: parts.executor.lineage,
      readiness: parts.readiness.current,
      oldestLsn: parts.slots.oldestLsn,
      slots: parts.slots.found,
      serverGone: parts.executor.serverGone,
      removed: parts.standing.isRemoved,
      leaving: parts.executor.leaving,
      rejoining: parts.executor.rejoining,
      rejoinGivenUp: parts.executor.wasRejoinGivenUp,
      rejoinPercent: this.#rejoinPercent,
      waitingFor: parts.leader.waitingFor,
      lease: { token: parts.lease.token, remainingMs: parts.lease.remainingMs(), open: parts.lease.open },
      leaderSeenAgoMs: parts.standing.leaderSeenAgoMs,
      loopAgeMs: monotonicMs() - this.#loopAtMs,
      loopLagMs: this.#loop.worstLagMs,
      unfit: parts.lease.token === null ? null : (parts.executor.unfit() ?? parts.health.unresponsive()),
      walSpace: parts.health.walSpace,
      certificateEndMs: this.#files.certificateEndMs,
      tenureEnd: parts.tenureEnd,
      connectionFailure: (id) => this.#transport?.failure(id) ?? null,
      startedAgoMs: monotonicMs() - this.#startedAtMs,
      nowMs: monotonicMs(),
      wallMs: wallClockMs(),
    };
  }
}
