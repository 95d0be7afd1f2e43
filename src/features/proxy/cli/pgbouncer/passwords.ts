/**
 * PgBouncer logs in to the server with the SCRAM keys of the last client that logged in to the same pool. Setting a password,
 * even to the same value, chooses a new salt and so voids those keys. Only a client can supply new ones. PgBouncer does not
 * show its keys, so this watches for a change of the secret that no login has followed.
 */

import type { Login } from "../../state/route.js";
import type { ServerConnection } from "./console.js";

export class PasswordChanges {
  readonly #secrets = new Map<string, string>();
  /** The pools whose keys may be void, with the last sign of a login at the time of that finding. */
  #doubts: Array<Login & { readonly lastLogin: string }> = [];

  /**
   * @param secrets the present secrets of some roles
   * @param pools those that have clients
   * @param servers PgBouncer's connections, read after the secrets
   * @returns the pools whose keys may be void
   */
  update(
    secrets: ReadonlyMap<string, string | null>,
    pools: readonly Login[],
    servers: readonly ServerConnection[],
    lookupRole: string,
  ): Login[] {
    // Each login of a client runs a lookup. A new connection of the pool shows that its keys work.
    const lastLoginTo = ({ database, user }: Login) =>
      servers
        .filter((server) => server.database === database)
        .map((server) =>
          server.user === lookupRole ? server.request_time : server.user === user ? server.connect_time : "",
        )
        .sort()
        .at(-1) ?? "";
    this.#doubts = pools.flatMap(({ database, user }) => {
      const secret = secrets.get(user);
      const lastLogin = lastLoginTo({ database, user });
      if (secret && secret !== (this.#secrets.get(user) ?? secret)) return { database, user, lastLogin };
      return this.#doubts.filter((one) => one.database === database && one.user === user && one.lastLogin >= lastLogin);
    });
    for (const [role, secret] of secrets) if (secret !== null) this.#secrets.set(role, secret);
    return this.#doubts.map(({ database, user }) => ({ database, user }));
  }

  /** Records a role's secret when its first client appears. */
  remember(role: string, secret: string | null | undefined): void {
    if (secret && !this.#secrets.has(role)) this.#secrets.set(role, secret);
  }
}
