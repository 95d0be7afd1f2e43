/**
 * Reasons about the logins that pg_hba.conf rules match, without knowing which roles and databases exist. A `Login` is the least
 * particular one that fits some entries: "all" alone stands for a name that no rule mentions.
 */
import type { HbaRule } from "../../../control/config/hba.js";

export interface Login {
  readonly transport: string;
  /** Physical replication is matched by its keyword alone, and not by "all". */
  readonly isReplication: boolean;
  /** The entries that are known to match. */
  readonly databases: readonly string[];
  readonly users: readonly string[];
}

type Scope = Pick<HbaRule, "type" | "databases" | "users">;

const transports: Readonly<Record<string, readonly string[]>> = {
  host: ["tls", "plain", "gss"],
  hostssl: ["tls"],
  hostnossl: ["plain", "gss"],
  hostgssenc: ["gss"],
  hostnogssenc: ["tls", "plain"],
};

export function loginsOf(rule: Scope): Login[] {
  return (transports[rule.type] ?? []).flatMap((transport) =>
    [false, true].flatMap((isReplication) =>
      narrow({ transport, isReplication, databases: ["all"], users: ["all"] }, rule),
    ),
  );
}

/** The cases of `login` that the rule may match. */
export function narrow(login: Login, rule: Scope): Login[] {
  const candidates = (entries: readonly string[], known: readonly string[]) => {
    const name = known.find(isName);
    return entries.filter((entry) => name === undefined || entry === name || !isName(entry));
  };
  return candidates(databaseEntries(rule, login), login.databases).flatMap((database) =>
    candidates(rule.users, login.users).flatMap((user) => {
      const databases = [...login.databases, database];
      const users = [...login.users, user];
      const names = [...databases, ...users].filter(isName);
      const isSame = new Set(names).size <= 1;
      if (databases.includes("sameuser"))
        return isSame ? { ...login, databases: [...databases, ...names], users: [...users, ...names] } : [];
      if (isSame && databases.some(isName) && users.some(isName)) databases.push("sameuser");
      return { ...login, databases, users };
    }),
  );
}

/** True if the rule matches every case of `login`. */
export function covers(rule: Scope, login: Login): boolean {
  return (
    databaseEntries(rule, login).some((entry) => login.isReplication || login.databases.includes(entry)) &&
    login.users.some((entry) => rule.users.includes(entry))
  );
}

/** False for an entry that stands for several names. */
export function isName(entry: string): boolean {
  return !/^([+/]|(all|same(user|role|group))$)/.test(entry);
}

function databaseEntries({ type, databases }: Scope, { transport, isReplication }: Login): string[] {
  if (!transports[type]?.includes(transport)) return [];
  return databases.filter((entry) => (entry === "replication") === isReplication);
}
