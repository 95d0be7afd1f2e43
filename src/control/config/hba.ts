/** Predicts whether a change of pg_hba.conf or of the TLS settings would lock out a client that can log in today. */
import { networkContains } from "./network.js";

/** A rule as PostgreSQL has parsed it. */
export interface HbaRule {
  readonly line: number;
  readonly type: string;
  readonly databases: readonly string[];
  readonly users: readonly string[];
  /** A CIDR network, a host name or a keyword; empty for a local rule. */
  readonly address: string;
  readonly method: string;
  /** As "name=value", with secrets hidden. */
  readonly options: readonly string[];
}

export interface Client {
  readonly address: string;
  /** Its host name, and "samehost" and "samenet" if they apply. */
  readonly aliases: readonly string[];
  readonly user: string;
  /** The roles that the user is a member of, including itself. */
  readonly roles: readonly string[];
  /** Null for a physical replication connection. */
  readonly database: string | null;
  readonly sslmode: string;
  /** The password methods that the client is known to pass. */
  readonly passwordMethods: readonly string[];
}

export interface ServerAccessRules {
  readonly rules: readonly HbaRule[];
  readonly ssl: boolean;
}

/** The first matching rule for each attempt that libpq makes: with TLS, without it, or both. */
export function decidingRules({ rules, ssl }: ServerAccessRules, client: Client): HbaRule[] {
  const attempts = [
    ...(ssl && client.sslmode !== "disable" ? [true] : []),
    ...(["disable", "allow", "prefer"].includes(client.sslmode) ? [false] : []),
  ];
  return attempts.flatMap((usesTls) => rules.find((rule) => matches(rule, client, usesTls)) ?? []);
}

export function isLockedOut(before: ServerAccessRules, after: ServerAccessRules, client: Client): boolean {
  const working = decidingRules(before, client).filter(({ method }) => method !== "reject");
  const passes = (rule: HbaRule) => working.some((known) => asksNoMore(rule, known, client));
  return working.length > 0 && !decidingRules(after, client).some(passes);
}

function asksNoMore({ method, options }: HbaRule, known: HbaRule, client: Client): boolean {
  // "md5" also accepts a SCRAM password.
  const isWeaker = method === "trust" || (method === "md5" && known.method === "scram-sha-256");
  if (isWeaker || client.passwordMethods.includes(method)) {
    return options.every((option) => known.options.includes(option));
  }
  return method === known.method && options.join() === known.options.join();
}

function matches({ type, databases, users, address }: HbaRule, client: Client, usesTls: boolean): boolean {
  return (
    ["host", "hostnogssenc", usesTls ? "hostssl" : "hostnossl"].includes(type) &&
    databases.some((entry) => matchesDatabase(entry, client)) &&
    users.some((entry) =>
      entry[0] === "+" ? client.roles.includes(entry.slice(1)) : matchesName(entry, client.user),
    ) &&
    matchesAddress(address.toLowerCase(), client)
  );
}

function matchesDatabase(entry: string, { database, user, roles }: Client): boolean {
  if (database === null || entry === "replication") return database === null && entry === "replication";
  if (entry === "sameuser") return database === user;
  return entry === "samerole" || entry === "samegroup" ? roles.includes(database) : matchesName(entry, database);
}

function matchesName(entry: string, name: string): boolean {
  if (!entry.startsWith("/")) return entry === "all" || entry === name;
  try {
    return new RegExp(entry.slice(1)).test(name);
  } catch {
    // The syntax is specific to PostgreSQL. Assume that the rule applies.
    return true;
  }
}

function matchesAddress(entry: string, { address, aliases }: Client): boolean {
  const isAlias = aliases.some((alias) => (entry.startsWith(".") ? alias.endsWith(entry) : alias === entry));
  return entry === "all" || isAlias || networkContains(entry, address);
}
