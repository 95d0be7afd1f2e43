/** Superuser sessions with the node's running server, which the upgrade needs in every database. */
import type pg from "pg";
import { findSuperuser, isSuperuser, socketDsn } from "../../../postgres/access/local-superuser.js";
import { withConnection } from "../../../postgres/client/connection.js";
import { withParameters } from "../../../postgres/client/conninfo.js";
import { useLibpqOf } from "../../../postgres/client/libpq.js";
import { UpgradeError } from "./errors.js";
import type { LiveNode } from "./types.js";

export class LiveServer {
  private constructor(
    readonly dsn: string,
    readonly signal: AbortSignal | undefined,
  ) {}

  /** @throws UpgradeError */
  static async open(node: LiveNode, signal?: AbortSignal): Promise<LiveServer> {
    useLibpqOf(node.bindir);
    const serverFor = (user: string) => new LiveServer(socketDsn(node, user), signal);
    const search = await findSuperuser(node, (user) => serverFor(user).session(null, isSuperuser));
    if (search.kind === "found") return serverFor(search.user);
    throw new UpgradeError(
      "no-superuser",
      `could not log in to the local server as a superuser: ${search.why}`,
      `Let a superuser connect over the Unix socket, as with "${search.hbaLine}" in pg_hba.conf.`,
    );
  }

  dsnOf(database: string | null): string {
    return database === null ? this.dsn : withParameters(this.dsn, { dbname: database });
  }

  /** Only waits for locks are limited, because the rest grows with the database. @param database null for the agents' own */
  session<T>(database: string | null, use: (client: pg.Client) => Promise<T>): Promise<T> {
    this.signal?.throwIfAborted();
    return withConnection(this.dsnOf(database), { application_name: "pg_replica upgrade" }, use);
  }

  rows<T extends pg.QueryResultRow>(database: string | null, sql: string): Promise<T[]> {
    return this.session(database, async (client) => (await client.query<T>(sql)).rows);
  }

  /** Those that accept connections. A limit of -2 marks one whose DROP was interrupted. */
  async databases(): Promise<string[]> {
    const sql = "SELECT datname AS name FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1";
    return (await this.rows<{ name: string }>(null, sql)).map(({ name }) => name);
  }
}
