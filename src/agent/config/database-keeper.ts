/**
 * Lets an administrator replace the agents' database, as the restore of a dump does. On the primary, it then puts the extension,
 * the marker and the replication role's privileges into the new one.
 */

import { describeError } from "../../control/errors.js";
import { promotionOf } from "../../control/state/queries.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { DatabaseState, MarkerDatabase } from "../../postgres/replication/marker-database.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import { Problems } from "../runtime/logger.js";
import type { LeaseKeeper } from "../server/lease.js";

export interface DatabaseKeeperOptions
  extends Pick<NodeContext, "selfName" | "log" | "clock" | "config" | "state" | "gossip"> {
  readonly server: Pick<LocalServer, "writeMarker"> & {
    readonly markerDatabase?: Pick<MarkerDatabase, "name" | "state" | "allowReplacement">;
  };
  readonly lease: Pick<LeaseKeeper, "token" | "open">;
}

/** A dump creates the extension first thing, and would fail if the agent did so at the same moment. */
const settleMs = 2000;
/** A restore creates the database directly after dropping it. */
const missingForMs = 5000;

export class DatabaseKeeper {
  readonly #options: DatabaseKeeperOptions;
  readonly #problems: Problems;
  #seen: { readonly state: DatabaseState; readonly sinceMs: number } = { state: "intact", sinceMs: 0 };
  #isRunning = false;

  constructor(options: DatabaseKeeperOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  /** Only the primary reports, because a delayed standby may be replaying a gap that has long been closed. */
  get findings(): Finding[] {
    const name = this.#options.server.markerDatabase?.name;
    if (this.#openToken() === null || !this.#hasBeen("missing", missingForMs)) return [];
    const problem = `database "${name}" does not exist, so no node can be rewound or cloned`;
    const fix = "Create the database, or name another one in pg_replica.advertise_dsn on every node and reload.";
    return [{ ...warning("database", "pg_replica.advertise_dsn", problem, fix), level: "error" }];
  }

  /** Call about once a second. It does no I/O unless something has changed. Never rejects. */
  async poll(): Promise<void> {
    const { server, clock } = this.#options;
    const database = server.markerDatabase;
    if (database === undefined || this.#isRunning) return;
    this.#isRunning = true;
    try {
      if (database.state !== this.#seen.state) this.#seen = { state: database.state, sinceMs: clock.now() };
      await database.allowReplacement(!this.#anyUsesLogin());
      if (this.#hasBeen("new", settleMs)) await this.#restore(database.name);
    } catch (error) {
      this.#problems.warn(`could not set up the database of pg_replica: ${describeError(error)}`);
    } finally {
      this.#isRunning = false;
    }
  }

  async #restore(name: string): Promise<void> {
    const { server, state, config, selfName: node, log } = this.#options;
    const token = this.#openToken();
    if (token === null) return;
    const parent = promotionOf(state(), token)?.parent ?? null;
    await server.writeMarker({ token, parent, node, markerKey: config().markerKey });
    log.info(`restored the extension and the promotion marker in database "${name}"`);
  }

  #hasBeen(state: DatabaseState, forMs: number): boolean {
    return this.#seen.state === state && this.#options.clock.now() - this.#seen.sinceMs >= forMs;
  }

  /** Null unless this node is the open primary. */
  #openToken(): Token | null {
    const { lease, state } = this.#options;
    return lease.open && state().phase.kind === "steady" && tokensEqual(lease.token, state().current)
      ? lease.token
      : null;
  }

  /** An agent that has no workers would stay in a renamed database, and read an outdated marker there. */
  #anyUsesLogin(): boolean {
    const { state, gossip } = this.#options;
    return state().members.some(({ id, kind }) => kind === "data" && gossip.get(id)?.gossip.facts?.usesLogin);
  }
}
