/** Chooses the role with which pg_replica logs in to this node's server as a superuser, over its Unix socket. */
import { userInfo } from "node:os";
import type pg from "pg";
import { describeError } from "../../control/errors.js";
import { oneRow } from "../client/connection.js";
import { databaseOf, formatConninfo, parseConninfo } from "../client/conninfo.js";
import { roleOf } from "./session-settings.js";

export interface LocalSocket {
  readonly socketDirectory: string;
  readonly port: number;
  /** `pg_replica.advertise_dsn`, which supplies the agents' role, credentials and database. */
  readonly dsn: string;
}

export type SuperuserSearch =
  | { readonly kind: "found"; readonly user: string }
  | { readonly kind: "none"; readonly why: string; readonly hbaLine: string };

/** The agents' password is sent only for their own role. */
export function socketDsn({ socketDirectory, port, dsn }: LocalSocket, user: string, dbname = databaseOf(dsn)): string {
  const credentials = [...parseConninfo(dsn)].filter(
    ([keyword]) => keyword === "passfile" || (keyword === "password" && user === roleOf(dsn)),
  );
  const place = { host: socketDirectory, port: String(port), user, dbname };
  return formatConninfo(new Map([...Object.entries(place), ...credentials]));
}

export async function isSuperuser(client: pg.Client): Promise<boolean> {
  return (await oneRow<{ is_superuser: string }>(client, "SHOW is_superuser")).is_superuser === "on";
}

/**
 * Tries the operating system's user, the agents' role and "postgres".
 * @param tryRole logs in, and resolves with `isSuperuser`
 * @param isRefusal false for an error that another role would meet too, which is then thrown
 */
export async function findSuperuser(
  { dsn }: LocalSocket,
  tryRole: (user: string) => Promise<boolean>,
  isRefusal: (error: unknown) => boolean = () => true,
): Promise<SuperuserSearch> {
  const { username } = userInfo();
  const reasons: string[] = [];
  for (const user of new Set([username, roleOf(dsn), "postgres"])) {
    try {
      if (await tryRole(user)) return { kind: "found", user };
      reasons.push(`role "${user}" is not a superuser`);
    } catch (error) {
      if (!isRefusal(error)) throw error;
      reasons.push(describeError(error));
    }
  }
  return { kind: "none", why: reasons.join("; "), hbaLine: `local all ${username} peer` };
}
