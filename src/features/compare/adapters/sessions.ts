/**
 * Read-only superuser sessions with this node's server, over its Unix socket. Each serves one request, so that none keeps
 * a database from being dropped, renamed or copied.
 */

import { userInfo } from "node:os";
import type pg from "pg";
import type { AgentHandle } from "../../../agent/environment.js";
import { findSuperuser, isSuperuser, type LocalSocket, socketDsn } from "../../../postgres/access/local-superuser.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { databaseOf } from "../../../postgres/client/conninfo.js";
import { rawValue } from "../../../postgres/client/libpq.js";
import { LoginError } from "../../../postgres/client/login-error.js";
import { isFault } from "./faults.js";

/**
 * The server's own time limit comes first. A request must end well before the agent that has forwarded it gives up.
 * Every database accepts this encoding, and converts nothing for it.
 */
const options = {
  application_name: "pg_replica compare",
  query_timeout: 5000,
  connectionTimeoutMillis: 3000,
  encoding: "SQL_ASCII",
};

const settings = {
  default_transaction_read_only: "on",
  statement_timeout: "4s",
  lock_timeout: "500ms",
  transaction_timeout: "0",
  // Damage must cause an error.
  zero_damaged_pages: "off",
  ignore_checksum_failure: "off",
};

/** Settings that the server does not have are skipped. */
const setUpSql = `
SELECT oid, (SELECT count(set_config(key, value, false)) FROM json_each_text($1) WHERE current_setting(key, true) IS NOT NULL)
  FROM pg_database WHERE datname = current_database()`;

const hashesPagesSql = `SELECT current_setting('pg_replica.page_hashes', true) IS NOT NULL AS "hashesPages"`;

export interface Session {
  readonly client: pg.Client;
  readonly databaseOid: number;
}

export class Sessions {
  readonly #config: AgentHandle["config"];
  #user: string | null = null;

  constructor(config: AgentHandle["config"]) {
    this.#config = config;
  }

  /**
   * Looks for a superuser that may log in, unless one is known. Returns null if there is one, and the server can hash pages.
   * @throws if the server accepts no connection at present
   */
  async whyUnusable(): Promise<string | null> {
    if (this.#user !== null) return null;
    let hashesPages = true;
    const examine = async (client: pg.Client) => {
      ({ hashesPages } = await oneRow<{ hashesPages: boolean }>(client, hashesPagesSql));
      return isSuperuser(client);
    };
    const tryRole = (user: string) =>
      this.#inAnyDatabase((database) => withConnection(this.#dsn(user, database), options, examine));
    const search = await findSuperuser(this.#socket(), tryRole, isRefusal);
    if (!hashesPages) return "its server has not been restarted since pg_replica was upgraded";
    if (search.kind === "none")
      return `no superuser can log in over its Unix socket (${search.why}); add "${search.hbaLine}" to its pg_hba.conf`;
    this.#user = search.user;
    return null;
  }

  /** What is denied to an ordinary role is no fault of the server. The next request then looks for another role. */
  async hasLostPrivileges(): Promise<boolean> {
    const isLost = !(await this.openAny(({ client }) => isSuperuser(client)).catch((error) => !isRefusal(error)));
    if (isLost) this.#user = null;
    return isLost;
  }

  open<T>(database: Buffer, use: (session: Session) => Promise<T>): Promise<T> {
    return withConnection(this.#dsn(this.#user ?? userInfo().username, database), options, async (client) => {
      const { oid } = await oneRow<{ oid: number }>(client, setUpSql, [settings]);
      return use({ client, databaseOid: oid });
    });
  }

  openAny<T>(use: (session: Session) => Promise<T>): Promise<T> {
    return this.#inAnyDatabase((database) => this.open(database, use)).catch((error: unknown) => {
      if (isRefusal(error)) this.#user = null;
      throw error;
    });
  }

  /** The agents' own database can be the one that is damaged or missing. */
  #inAnyDatabase<T>(use: (database: Buffer) => Promise<T>): Promise<T> {
    return use(Buffer.from(databaseOf(this.#config().advertiseDsn))).catch((error: unknown) =>
      isFault(error) ? use(Buffer.from("template1")) : Promise.reject(error),
    );
  }

  #dsn(user: string, database: Buffer): string {
    return socketDsn(this.#socket(), user, rawValue(database));
  }

  #socket(): LocalSocket {
    const { server, advertiseDsn } = this.#config();
    return { ...server, dsn: advertiseDsn };
  }
}

function isRefusal(error: unknown): boolean {
  if (!(error instanceof LoginError) || isFault(error)) return false;
  return error.reason !== "unreachable" && error.reason !== "too-many-connections";
}
