/**
 * A pooler logs in as its lookup role before it logs in as the client's role. So each pg_hba.conf rule of the cluster
 * configuration that names one of a pooler's roles is followed by a generated rule for the lookup role.
 */
import { ConfigError } from "../../../control/config/input.js";
import { entryOfToken } from "../../../control/hba/rules.js";
import { splitRule, unquote } from "../../../control/hba/syntax.js";
import {
  type ConfigDocument,
  generatedRuleComment,
  maxDocumentBytes,
  type ServerConfig,
} from "../../../control/state/config.js";

/** In a pooler's list of roles, this stands for all roles without special privileges. No role can have this name. */
export const ordinaryRoles = "public";

export interface PoolerLookup {
  readonly role: string;
  /** The entries of a rule's user field that match one of the pooler's roles, such as "app" and "+readers", or `ordinaryRoles`. */
  readonly entries: readonly string[];
}

/** The authentication methods that a pooler can pass with a client's SCRAM keys. */
export const poolerMethods: readonly string[] = ["scram-sha-256", "md5", "trust"];

const marker = `${generatedRuleComment}a pooler`;

/** @param rolesFor returns the lookup roles that have this entry */
function lookupRules(rule: string, rolesFor: (entry: string) => readonly string[]): string[] {
  const { type, databases, users, place, method, options } = splitRule(rule);
  if (!type.startsWith("host") || !poolerMethods.includes(method)) return [];
  // These would select other databases for the lookup role.
  if (databases.some((token) => /^same(user|role|group)$/.test(token)) || databases.join() === "replication") return [];
  const entries = users.map((token) => entryOfToken("users", token));
  if (entries.some((entry) => entry !== "all")) entries.push(ordinaryRoles);
  const certificate = options.filter((option) => unquote(option).startsWith("clientcert="));
  return [...new Set(entries.flatMap(rolesFor))].map(
    (role) => [type, databases, role, ...place, "scram-sha-256", ...certificate].join(" ") + marker,
  );
}

/** Replaces all generated rules, so that they disappear with the rule or the pooler that they were made for. @throws ConfigError */
export function withLookupRules(document: ConfigDocument, lookups: readonly PoolerLookup[]): ConfigDocument {
  const roles = new Map<string, readonly string[]>();
  for (const { role, entries } of lookups)
    for (const entry of entries) roles.set(entry, [...(roles.get(entry) ?? []), role]);
  let bytes = 0;
  const generate = (rule: string) => {
    const rules = lookupRules(rule, (entry) => roles.get(entry) ?? []);
    bytes += rules.join("").length;
    if (bytes <= maxDocumentBytes) return rules;
    // Every key may need a copy of every rule. Generating them all before the size is checked would stall the agent.
    const hint = "Let the proxies share fewer tokens, and revoke the others, or keep these rules in pg_hba.conf.";
    throw new ConfigError([], `the rules for ${lookups.length} proxy keys exceed the size limit`, hint);
  };
  const update = (section: ServerConfig): ServerConfig => {
    const rules = section.pg_hba?.filter((rule) => !rule.endsWith(marker)).flatMap((rule) => [rule, ...generate(rule)]);
    return rules === undefined ? section : { ...section, pg_hba: rules };
  };
  const { postgresql, nodes } = document;
  return {
    ...document,
    ...(postgresql && { postgresql: update(postgresql) }),
    ...(nodes && { nodes: Object.fromEntries(Object.entries(nodes).map(([name, own]) => [name, update(own)])) }),
  };
}
