/**
 * Keeps the local server's files equal to the committed cluster configuration. It compares the files instead of remembering
 * what it has written, so it recovers in the same way from a crash, from missed versions and from an edit by hand.
 */

import { abbreviate } from "../../control/config/diff.js";
import { managesFiles } from "../../control/config/revisions.js";
import { describeError } from "../../control/errors.js";
import type { ConfigStatus } from "../../control/peers/gossip.js";
import { type ClusterConfig, type NodeConfig, nodeConfig } from "../../control/state/config.js";
import { memberById } from "../../control/state/queries.js";
import { nextPauseMs } from "../../control/values/backoff.js";
import { type Finding, findingOf, restartBlocker, warning } from "../../control/values/findings.js";
import type { Effect, Membership, ServerConfiguration } from "../../postgres/cluster-config/types.js";
import type { NodeContext } from "../context.js";
import { waitUntil } from "../runtime/clock.js";

export interface ConfigContext extends NodeContext {
  /** Null on a node without a server. */
  readonly configuration: ServerConfiguration | null;
  readonly network: { isAuthenticated(): boolean };
  readonly readBarrier: { readonly caughtUp: boolean };
  /** True while the local server answers queries and is not stopping. */
  readonly isServerUp: () => boolean;
}

/** The outcome of the latest attempt to apply a version. */
export interface Attempt extends Effect {
  readonly version: number;
  readonly error: string | null;
}

const noEffect: Effect = { pendingRestart: [], overridden: [] };
const backoff = { firstMs: 500, longestMs: 10_000 };

const fellBack = findingOf(
  { hasFallenBack: true },
  restartBlocker(
    "fallback",
    "configuration",
    "the server did not start with the cluster configuration and is running with the last settings that worked",
    'See the server log. Then run "pg_replica config rollback", or remove the cause and restart this node.',
  ),
);

export class ConfigApplier {
  readonly #context: ConfigContext;
  #attempt: Attempt = { version: 0, error: null, ...noEffect };
  #appliedVersion = 0;
  #hasFallenBack = false;
  #isStartConfirmed = false;
  /** The previous agent may have exited between writing the files and reloading them. */
  #needsReload = true;
  #mayBeEdited = false;
  #isRunning = false;
  #pauseMs: number | null = null;
  #retryAtMs = Number.POSITIVE_INFINITY;

  constructor(context: ConfigContext) {
    this.#context = context;
  }

  /** Call this before the agent answers requests, so that a rolling restart cannot miss a fallback. */
  async load(): Promise<void> {
    // The first attempt reports an unreadable file.
    this.#hasFallenBack = (await this.#context.configuration?.hasFallenBack().catch(() => false)) ?? false;
  }

  get status(): ConfigStatus {
    return { version: this.#appliedVersion, ...(this.#hasFallenBack ? { failed: true } : {}) };
  }

  get findings(): Finding[] {
    const { version, error, overridden } = this.#attempt;
    const findings = this.#hasFallenBack ? [fellBack] : [];
    if (error !== null) {
      const fix = 'Remove the cause on this node, or run "pg_replica config rollback". The node keeps trying.';
      // PostgreSQL's objection to an access rule quotes the offending part.
      const publicProblem = `could not apply configuration version ${version}`;
      const problem = `${publicProblem}: ${error}`;
      findings.push({ ...warning("config", "configuration", problem, fix), level: "error", publicProblem });
    }
    if (overridden.length > 0) {
      const problem = `ALTER SYSTEM or the command line overrides the cluster's value of ${abbreviate(overridden)}`;
      const fix =
        'Run ALTER SYSTEM RESET on this node and reload. For an intended difference, use "pg_replica config set --node".';
      findings.push(warning("config", "parameters", problem, fix));
    }
    return findings;
  }

  /** Null once this node has been removed. */
  get membership(): Membership | null {
    const { state, selfId, selfName } = this.#context;
    const self = memberById(state(), selfId);
    const peers = state().members.filter(({ name, kind }) => kind === "data" && name !== selfName);
    return self === undefined ? null : { self, peers };
  }

  get hasWork(): boolean {
    const { config } = this.#context.state();
    if (config === undefined) return false;
    return (
      this.#isRunning || this.#mayBeEdited || this.#attempt.error !== null || this.#attempt.version !== config.version
    );
  }

  reloaded(): void {
    this.#mayBeEdited = true;
    this.poll();
  }

  /** Call this regularly and after each applied entry. It does no I/O unless something has changed. */
  poll(): void {
    const { configuration, state, readBarrier, isServerUp, clock } = this.#context;
    const { config, phase } = state();
    if (config === undefined || configuration === null || this.#isRunning || !isServerUp()) return;
    // A restarted agent replays old versions, which could bring back a revoked access rule.
    if (!readBarrier.caughtUp) return;
    // A failover reloads several times and needs the SQL worker for itself.
    const isRecheckDue = this.#mayBeEdited && phase.kind === "steady";
    if (config.version !== this.#attempt.version || isRecheckDue || clock.now() >= this.#retryAtMs) {
      void this.#run(configuration, config);
    }
  }

  /** Resolves with null if no attempt at this version or a later one has finished in time. */
  async waitFor(version: number, timeoutMs: number): Promise<Attempt | null> {
    const isDone = await waitUntil(this.#context.clock, () => this.#attempt.version >= version, timeoutMs, 10);
    return isDone ? this.#attempt : null;
  }

  async #run(server: ServerConfiguration, config: ClusterConfig): Promise<void> {
    const { log, clock, sendGossip } = this.#context;
    const { version } = config;
    this.#isRunning = true;
    this.#mayBeEdited = false;
    this.#retryAtMs = Number.POSITIVE_INFINITY;
    try {
      this.#attempt = { version, error: null, ...(await this.#apply(server, config)) };
      this.#appliedVersion = version;
      this.#pauseMs = null;
    } catch (cause) {
      const error = describeError(cause);
      if (error !== this.#attempt.error) log.warning(`could not apply configuration version ${version}: ${error}`);
      this.#attempt = { version, error, ...noEffect };
      this.#pauseMs = nextPauseMs(backoff, this.#pauseMs);
      this.#retryAtMs = clock.now() + this.#pauseMs;
    }
    this.#isRunning = false;
    sendGossip();
    this.poll();
  }

  async #apply(server: ServerConfiguration, config: ClusterConfig): Promise<Effect> {
    if (!managesFiles(config)) return noEffect;
    if (!this.#isStartConfirmed) await server.confirmStart();
    this.#isStartConfirmed = true;
    const wanted = nodeConfig(config.document, this.#context.selfName);
    if (!(await server.isInstalled(wanted))) {
      await this.#requireValid(server, wanted);
      this.#needsReload = true;
      await server.install(wanted);
      this.#context.log.info(`installed configuration version ${config.version}`);
    }
    if (this.#needsReload) await server.reload();
    this.#needsReload = false;
    this.#hasFallenBack = await server.hasFallenBack();
    return server.effect(wanted);
  }

  /** This node may have been down when the others validated the change. */
  async #requireValid(server: ServerConfiguration, wanted: NodeConfig): Promise<void> {
    // Without authentication, anyone who can reach the peer port could commit a shell command.
    if (!this.#context.network.isAuthenticated()) throw new Error("pg_replica.secret_file is not set");
    const { objection } = await server.validate(wanted, this.membership);
    if (objection !== null) throw new Error(objection.cause);
  }
}
