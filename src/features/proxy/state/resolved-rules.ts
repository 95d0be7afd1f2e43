/** A node replaces what only it can evaluate in its rules, so that proxies need neither DNS nor the catalogs. */

import { networkBits } from "../../../control/hba/network.js";
import { anyHashMethods, type HbaRule, isName } from "../../../control/hba/rules.js";
import type { RouteRule } from "./route.js";

/** What a node knows. An entry that is missing from a map stays in the rule as it is. */
export interface RuleFacts {
  /** The login roles that each group and regular expression matches. */
  readonly users: ReadonlyMap<string, readonly string[]>;
  /** The databases that each regular expression, "samerole" and "samegroup" match. `users` has the groups for the last two. */
  readonly databases: ReadonlyMap<string, readonly string[]>;
  /** The networks of each host name, "samehost" and "samenet". */
  readonly networks: ReadonlyMap<string, readonly string[]>;
  /** The host name of each proxy's address, or "" if it has none. */
  readonly proxyNames: ReadonlyMap<string, string>;
  readonly hasMd5Passwords: boolean;
}

export function resolveRules(rules: readonly HbaRule[], facts: RuleFacts): RouteRule[] {
  return rules
    .filter(({ type }) => type !== "local")
    .flatMap((rule) => {
      const { type, databases, users, address, method } = rule;
      const written = { address, text: `${type} ${databases} ${users} ${address} ${method}` };
      // These differ from SCRAM only in accepting a role that has an MD5 password.
      const isScram = anyHashMethods.includes(method) && !facts.hasMd5Passwords;
      return withNames({ ...rule, written, method: isScram ? "scram-sha-256" : method }, facts);
    })
    .filter(({ databases, users }) => databases.length > 0 && users.length > 0)
    .flatMap((rule) => withNetworks(rule, facts));
}

/** False if the change only admits further logins with a password, or rejects fewer. That cannot end a pooler's access. */
export function mayRevoke(before: readonly RouteRule[], after: readonly RouteRule[]): boolean {
  const flatten = (rules: readonly RouteRule[]) =>
    rules.flatMap(({ type, databases, users, address, method, options }) =>
      users.map((user) => ({
        key: JSON.stringify([type, databases, user, address, method, options]),
        rejects: method === "reject",
        admits: ["scram-sha-256", "md5", "trust"].includes(method) && options.length === 0,
      })),
    );
  const [old, current] = [flatten(before), flatten(after)];
  const [had, has] = [old, current].map((all) => new Set(all.map(({ key }) => key)));
  const expected = old.flatMap(({ key, rejects }) => (rejects && !has?.has(key) ? [] : key));
  const found = current.flatMap(({ key, admits }) => (admits && !had?.has(key) ? [] : key));
  return [...new Set(expected)].join() !== [...new Set(found)].join();
}

function withNames(rule: RouteRule, facts: RuleFacts): RouteRule[] {
  // Most rules of a long file have nothing to resolve, and copying them would stall the agent.
  if (rule.databases.concat(rule.users).every((entry) => entry === "all" || isName(entry))) return [rule];
  const expand = (entries: readonly string[], known: RuleFacts["users"]) =>
    entries.flatMap((entry) => (known.get(entry)?.every(isPlain) ? (known.get(entry) ?? []) : entry));
  const users = expand(rule.users, facts.users);
  const byRole = rule.databases.filter((entry) => /^same(role|group)$/.test(entry));
  const owned = expand(byRole, facts.databases).map((database) => {
    const members = expand([`+${database}`], facts.users);
    if (!isPlain(database)) return { ...rule, databases: [database], users };
    if (users.includes("all")) return { ...rule, databases: [database], users: members };
    if (![...members, ...users].every(isPlain)) return { ...rule, databases: byRole, users };
    return { ...rule, databases: [database], users: members.filter((name) => users.includes(name)) };
  });
  const others = rule.databases.filter((entry) => !byRole.includes(entry));
  return [{ ...rule, databases: expand(others, facts.databases), users }, ...owned];
}

function withNetworks(rule: RouteRule, { networks, proxyNames }: RuleFacts): RouteRule[] {
  if (!rule.address.startsWith("."))
    return networks.get(rule.address)?.map((address) => ({ ...rule, address })) ?? [rule];
  // The hosts of a domain cannot be listed.
  const inside = [...proxyNames].filter(([, name]) => name.endsWith(rule.address.toLowerCase()));
  return [
    ...inside.map(([ip]) => ({ ...rule, address: hostNetwork(ip) })),
    { ...rule, except: [...proxyNames.keys()] },
  ];
}

export function hostNetwork(ip: string): string {
  return `${ip}/${networkBits(ip)?.split(":")[0]}`;
}

/** False for a name that would be taken for a keyword, a group or a regular expression. */
function isPlain(name: string): boolean {
  return isName(name) && name !== "replication";
}
