/**
 * Read-only superuser sessions with this node's server, over its Unix socket. Each serves one request, so that none keeps
 * a database from being dropped, renamed or copied.
 */

import { userInfo } from "node:os";
import type pg from "pg";
import type { AgentHandle } from "../../../agent/environment.js";
import { describeError } from "../../../control/errors.js";
import { roleOf } from "../../../postgres/access/session-settings.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { databaseOf, formatConninfo, parseConninfo } from "../../../postgres/client/conninfo.js";
import { LoginError } from "../../../postgres/client/login-error.js";

/**
 * The server plans the statements of a session with this name without privileges (extension/fence/own_logins.c).
 * The server's own time limit comes first. A request must end well before the agent that has forwarded it gives up.
 */
const options = { application_name: "pg_replica compare", query_timeout: 5000, connectionTimeoutMillis: 3000 };

/** `withConnection` has already fixed the search path, and the output of dates, numbers and bytes. */
const settings = {
  default_transaction_read_only: "on",
  statement_timeout: "4s",
  lock_timeout: "500ms",
  transaction_timeout: "0",
  lc_monetary: "C",
  row_security: "off",
  // A view that has taken a table's name would run its owner's code.
  restrict_nonsystem_relation_kind: "view, foreign-table",
  constraint_exclusion: "off",
  enable_tidscan: "on",
  enable_seqscan: "off",
  max_parallel_workers_per_gather: "0",
  // Damage must cause an error.
  zero_damaged_pages: "off",
  ignore_checksum_failure: "off",
};

/** Settings that the server does not have are skipped. */
const setUpSql = `
SELECT oid, current_setting('server_version_num')::int / 10000 AS major,
       (SELECT count(set_config(key, value, false)) FROM json_each_text($1) WHERE current_setting(key, true) IS NOT NULL)
  FROM pg_database WHERE datname = current_database()`;

export interface Session {
  readonly client: pg.Client;
  readonly databaseOid: number;
  readonly major: number;
}

export class Sessions {
  readonly #config: AgentHandle["config"];
  #user: string | null = null;

  constructor(config: AgentHandle["config"]) {
    this.#config = config;
  }

  /**
   * Looks for a superuser that may log in, unless one is known. Returns null if there is one.
   * @throws LoginError if the server accepts no connection at present
   */
  async whyNoLogin(): Promise<string | null> {
    if (this.#user !== null) return null;
    const { username } = userInfo();
    const reasons: string[] = [];
    for (const user of new Set([username, roleOf(this.#config().advertiseDsn), "postgres"])) {
      try {
        const row = await withConnection(this.#dsn(user, null), options, (client) =>
          oneRow<{ is_superuser: string }>(client, "SHOW is_superuser"),
        );
        if (row.is_superuser === "on") this.#user = user;
        if (this.#user !== null) return null;
        reasons.push(`role "${user}" is not a superuser`);
      } catch (error) {
        if (!isRefusal(error)) throw error;
        reasons.push(describeError(error));
      }
    }
    const fix = `add "local all ${username} peer" to its pg_hba.conf`;
    return `no superuser can log in over its Unix socket (${reasons.join("; ")}); ${fix}`;
  }

  /** @param database null for the agents' own */
  async open<T>(database: string | null, use: (session: Session) => Promise<T>): Promise<T> {
    try {
      return await withConnection(this.#dsn(this.#user ?? userInfo().username, database), options, async (client) => {
        const { oid, major } = await oneRow<{ oid: number; major: number }>(client, setUpSql, [settings]);
        return use({ client, databaseOid: oid, major });
      });
    } catch (error) {
      if (database === null && isRefusal(error)) this.#user = null;
      throw error;
    }
  }

  #dsn(user: string, database: string | null): string {
    const { server, advertiseDsn } = this.#config();
    const credentials = [...parseConninfo(advertiseDsn)].filter(
      ([keyword]) => keyword === "passfile" || (keyword === "password" && user === roleOf(advertiseDsn)),
    );
    const dbname = database ?? databaseOf(advertiseDsn);
    const place = { host: server.socketDirectory, port: String(server.port), user, dbname };
    return formatConninfo(new Map([...Object.entries(place), ...credentials]));
  }
}

function isRefusal(error: unknown): boolean {
  return error instanceof LoginError && error.reason !== "unreachable" && error.reason !== "too-many-connections";
}
