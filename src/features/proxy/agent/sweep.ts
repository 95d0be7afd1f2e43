/**
 * Removes the lookup roles of revoked pooler keys. Every primary checks for itself, because the key may have been revoked
 * while there was none, or a failover may have lost the removal.
 */

import type { NodeContext } from "../../../agent/context.js";
import { describeError } from "../../../control/errors.js";
import type { PoolerRoles } from "../adapters/roles.js";
import { poolerRoleName } from "../state/keys.js";

export interface PoolerSweepOptions extends Pick<NodeContext, "state" | "clock" | "log"> {
  readonly server: { readonly poolerRoles?: Pick<PoolerRoles, "list" | "disable" | "drop"> };
}

const retryMs = 2000;
/** The restore of a dump can bring a role back. */
const repeatMs = 60_000;

export class PoolerSweep {
  readonly #options: PoolerSweepOptions;
  /** The token and the keys at the start of the last complete sweep. */
  #sweptFor = "";
  #notBeforeMs = 0;
  #problem = "";

  constructor(options: PoolerSweepOptions) {
    this.#options = options;
  }

  /** Call regularly while this node is the writable primary and its state is current. */
  async poll(): Promise<void> {
    const { server, state, clock, log } = this.#options;
    if (server.poolerRoles === undefined || clock.now() < this.#notBeforeMs) return;
    const wanted = JSON.stringify([state().current, state().poolerKeys, Math.floor(clock.now() / repeatMs)]);
    if (wanted === this.#sweptFor) return;
    this.#notBeforeMs = Number.POSITIVE_INFINITY;
    this.#sweptFor = "";
    try {
      await this.#sweep(server.poolerRoles);
      this.#sweptFor = wanted;
      this.#notBeforeMs = 0;
    } catch (error) {
      const problem = `could not check the roles of revoked proxies: ${describeError(error)}`;
      if (problem !== this.#problem) log.warning(problem);
      this.#problem = problem;
      this.#notBeforeMs = clock.now() + retryMs;
    }
  }

  async #sweep(roles: NonNullable<PoolerSweepOptions["server"]["poolerRoles"]>): Promise<void> {
    const { state, log } = this.#options;
    // force-quorum changes the cluster's ID, but not the one in the roles.
    for (const name of await roles.list([state().clusterId, ...state().superseded])) {
      // A key is registered before its role is created, so the keys are read after the roles.
      if (state().poolerKeys?.some((digest) => poolerRoleName(digest) === name)) continue;
      await roles.disable(name);
      await roles.drop(name).then(
        () => log.info(`dropped role "${name}" of a revoked proxy`),
        (error) =>
          log.warning(`disabled role "${name}" of a revoked proxy, but could not drop it: ${describeError(error)}`),
      );
    }
  }
}
