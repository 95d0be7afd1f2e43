/**
 * The last primary's part in keeping its commits (`src/control/failover/crash-wait.ts`). Once its lease has ended, it reads where
 * its last commit ends, so that a standby that has it is promoted without waiting for crash recovery.
 */

import { describeError } from "../../control/errors.js";
import { defaultCrashRecoveryTimeoutMs, unreplicatedFrom } from "../../control/failover/crash-wait.js";
import type { Gossip, Lsn, Token } from "../../control/types.js";
import { tokensEqual } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Postmaster } from "../environment.js";
import { Problems } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";
import type { LeaseKeeper } from "./lease.js";
import type { NodeRecord } from "./node-record.js";

export interface LastCommitOptions extends NodeContext {
  readonly loop: { readonly activeMs: number };
  readonly driver: { status(): { readonly leader: NodeId } };
  readonly postmaster: Pick<Postmaster, "lastCommitEnd" | "probeWalWrite">;
  readonly lease: Pick<LeaseKeeper, "endsByMs">;
  readonly health: { unresponsive(): string | null };
  readonly reconciler: { readonly record: Pick<NodeRecord, "promotedUnder"> };
}

export class LastCommit {
  readonly #options: LastCommitOptions;
  readonly #problems: Problems;
  /** Valid only while the lease still ends at `leaseEndMs`, because a renewal allows more commits. */
  #found: { readonly token: Token; readonly lsn: Lsn; readonly leaseEndMs: number } | null = null;
  #retryAtMs = 0;
  /** Since when a test write to the WAL volume has been pending or failing, in time that the agent ran; null if the last one succeeded. */
  #unwritableSinceMs: number | null = null;
  #probedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: LastCommitOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  /** `pg_replica.crash_recovery_timeout`, or 0 if the server could not recover on its storage. */
  get waitMs(): number {
    const { config, loop, leaseMs } = this.#options;
    const hasFailed = this.#unwritableSinceMs !== null && loop.activeMs - this.#unwritableSinceMs > leaseMs();
    return hasFailed ? 0 : (config().crashRecoveryTimeoutMs ?? defaultCrashRecoveryTimeoutMs);
  }

  /** True while an election may be waiting for this node's server. */
  get mayBeAwaited(): boolean {
    const { state, driver } = this.#options;
    // Without a leader there is no election, as when the whole cluster is being stopped.
    const isElecting = state().phase.kind === "recruit" && driver.status().leader !== 0;
    return isElecting && this.#token() !== null && this.waitMs > 0;
  }

  gossip(): Pick<Gossip, "crashWaitMs" | "lastCommit"> {
    const found = this.#current();
    return { crashWaitMs: this.waitMs, ...(found && { lastCommit: { token: found.token, lsn: found.lsn } }) };
  }

  /** Call several times per lease, and when the server's exit has ended the lease. */
  look(): void {
    const { clock, lease, health, leaseMs, config } = this.#options;
    if (config().standsInFor === "rejoin" || config().standsInFor === "hold") return;
    const now = clock.now();
    const isLast = this.#token() !== null;
    const isSuspect = this.#unwritableSinceMs !== null || (isLast && health.unresponsive() !== null);
    if (isSuspect && now - this.#probedAtMs >= leaseMs() / 2) this.#probe();
    if (isLast && now >= lease.endsByMs && now >= this.#retryAtMs && this.#current() === null) this.#read();
  }

  /** The token under which this node was the last primary, unless the quorum guarantee protects its commits. */
  #token(): Token | null {
    const { lastGranted, durability } = this.#options.state();
    const { promotedUnder } = this.#options.reconciler.record;
    return durability.inForce === null && tokensEqual(promotedUnder, lastGranted?.token ?? null) ? promotedUnder : null;
  }

  #current(): { readonly token: Token; readonly lsn: Lsn } | null {
    const found = this.#found;
    return found?.leaseEndMs === this.#options.lease.endsByMs && tokensEqual(found.token, this.#token()) ? found : null;
  }

  /** A commit is written before its last check of the lease, so every acknowledged one is in the files by now. */
  readonly #read = singleFlight(async () => {
    const { postmaster, lease, state, gossip, selfId, clock, leaseMs, announce } = this.#options;
    const token = this.#token();
    const from = token && unreplicatedFrom({ state: state(), gossip }, selfId, token);
    if (token === null || from === null) return;
    const leaseEndMs = lease.endsByMs;
    try {
      this.#found = { token, leaseEndMs, lsn: await postmaster.lastCommitEnd(from.timeline, from.lsn) };
    } catch (error) {
      this.#retryAtMs = clock.now() + leaseMs();
      this.#problems.tell(`could not tell whether a standby has this server's last commit: ${describeError(error)}`);
      return;
    }
    announce();
  });

  /** Tells hung processes, which a restart cures, from failed storage. */
  readonly #probe = singleFlight(async () => {
    const { postmaster, clock, loop, log } = this.#options;
    this.#probedAtMs = clock.now();
    this.#unwritableSinceMs ??= loop.activeMs;
    try {
      await postmaster.probeWalWrite();
      this.#unwritableSinceMs = null;
    } catch (error) {
      // A server can recover on a full volume.
      if ((error as NodeJS.ErrnoException).code === "ENOSPC") this.#unwritableSinceMs = null;
      log.debug(`could not write to the WAL volume: ${describeError(error)}`);
    }
  });
}
