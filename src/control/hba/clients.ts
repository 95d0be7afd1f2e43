/** Predicts which rule decides a client's login, and whether a change of the rules or of the TLS settings would lock it out. */

import { covers } from "./logins.js";
import { networkMatches } from "./network.js";
import { asksNoMore, entryFor, type HbaRule } from "./rules.js";

export interface Client {
  readonly address: string;
  /** Its host name, and "samehost" and "samenet" if they apply. */
  readonly aliases: readonly string[];
  readonly user: string;
  /** The roles that the user is a member of, including itself. */
  readonly roles: readonly string[];
  /** Null for a physical replication connection. */
  readonly database: string | null;
  /** The rules' regular expressions that match. Only the server can tell, because JavaScript has another dialect. */
  readonly patterns: Pick<HbaRule, "databases" | "users">;
  readonly sslmode: string;
  /** True if it requires channel binding, and so refuses a server that asks for no password or for one in clear text. */
  readonly needsScram?: boolean;
  /** The password methods that the client is known to pass. */
  readonly passwordMethods: readonly string[];
}

export interface ServerAccessRules {
  readonly rules: readonly HbaRule[];
  readonly ssl: boolean;
}

/** The first matching rule for each attempt that libpq makes: with TLS, without it, or both. */
export function decidingRules({ rules, ssl }: ServerAccessRules, client: Client): HbaRule[] {
  const { user, roles, database, patterns, sslmode } = client;
  const users = ["all", entryFor("users", user), ...roles.map((role) => `+${role}`), ...patterns.users];
  const databases = ["all", entryFor("databases", database ?? ""), ...patterns.databases];
  if (database === user) databases.push("sameuser");
  if (roles.includes(database ?? "")) databases.push("samerole", "samegroup");
  const transports = [
    ...(ssl && sslmode !== "disable" ? ["tls"] : []),
    ...(["disable", "allow", "prefer"].includes(sslmode) ? ["plain"] : []),
  ];
  return transports.flatMap((transport) => {
    const login = { transport, isReplication: database === null, databases, users };
    return rules.find((rule) => covers(rule, login) && matchesAddress(rule.address, client)) ?? [];
  });
}

export function isLockedOut(before: ServerAccessRules, after: ServerAccessRules, client: Client): boolean {
  const working = decidingRules(before, client).filter(({ method }) => method !== "reject");
  const isAcceptable = ({ method }: HbaRule) => !client.needsScram || method === "scram-sha-256" || method === "md5";
  const passes = (rule: HbaRule) =>
    isAcceptable(rule) && working.some((known) => asksNoMore(rule, known, client.passwordMethods));
  return working.length > 0 && !decidingRules(after, client).some(passes);
}

function matchesAddress(entry: string, { address, aliases }: Client): boolean {
  // Keywords are case-sensitive, unlike host names.
  const name = /^same(host|net)$/i.test(entry) ? entry : entry.toLowerCase();
  const isAlias = aliases.some((alias) => (name.startsWith(".") ? alias.endsWith(name) : alias === name));
  return entry === "all" || isAlias || networkMatches(entry, address);
}
