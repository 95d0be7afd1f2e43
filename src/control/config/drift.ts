/** Compares a standby's configuration with the primary's. Findings name parameters and rules, but no values or options. */

import { isLoopback, networkBits, networkContains } from "../hba/network.js";
import { RuleIndex } from "../hba/rule-index.js";
import { type HbaRule, isName } from "../hba/rules.js";
import { type Finding, findingOf, warning } from "../values/findings.js";
import { abbreviate } from "./diff.js";
import { isReserved } from "./parameters.js";

/** What nodes compare. It contains no secret. */
export interface ConfigProfile {
  /** The values in force that differ from PostgreSQL's defaults; null if they cannot be read. */
  readonly parameters: Readonly<Record<string, string>> | null;
  /** Parameters that have a per-node override or await a restart. */
  readonly exempt: readonly string[];
  /** Rules are `isOwn` if they are per-node overrides or serve only the other nodes. */
  readonly hba: ReadonlyArray<HbaRule & { readonly isOwn: boolean }>;
  readonly identDigest: string;
}

/** The agent overrides these in postgresql.auto.conf when it needs to. */
export const adjustedByAgent: readonly string[] = ["restore_command", "hot_standby_feedback", "sync_replication_slots"];

const nodeSpecific =
  /^pg_replica\.|_(file|dir|directory|path)$|^(cluster_name|log_filename|syslog_ident|recovery_min_apply_delay)$/;
/** `join` sets these for replication, whereas an adopted server keeps any value that is sufficient. */
const setByJoin = ["wal_log_hints", "wal_keep_size", "max_replication_slots"];

export function isCompared(name: string): boolean {
  return !isReserved(name) && !nodeSpecific.test(name) && ![...adjustedByAgent, ...setByJoin].includes(name);
}

export function findDrift(
  own: ConfigProfile,
  primary: ConfigProfile,
  primaryName: string,
  isElectable: boolean,
): Finding[] {
  const other = `the primary "${primaryName}"`;
  const findings: Finding[] = [];
  const names = differingParameters(own, primary);
  if (names.length > 0) {
    const fix = 'Set them with "pg_replica config set", adding --node for an intended difference.';
    findings.push(warning("drift", "parameters", `parameters differ from ${other}: ${abbreviate(names)}`, fix));
  }
  const closed = lostRules(primary, own);
  if (closed.length > 0) {
    const finding = ruleFinding(`pg_hba.conf rejects clients that ${other} admits`, ` with ${nameRules(closed)}`);
    findings.push(isElectable ? findingOf({ refusesSwitchover: true }, { ...finding, level: "error" }) : finding);
  } else {
    const difference = describeRules(sharedRules(own), sharedRules(primary));
    if (difference !== null) findings.push(ruleFinding(`pg_hba.conf differs from ${other}`, `: ${difference}`));
  }
  if (own.identDigest !== primary.identDigest) {
    const advice =
      'Move the maps into the cluster configuration with "pg_replica config edit", or correct the file and reload.';
    findings.push(warning("drift", "ident_file", `pg_ident.conf differs from ${other}`, advice));
  }
  return findings;
}

function differingParameters(a: ConfigProfile, b: ConfigProfile): string[] {
  if (a.parameters === null || b.parameters === null) return [];
  return Object.keys({ ...a.parameters, ...b.parameters })
    .filter((name) => a.parameters?.[name] !== b.parameters?.[name] && ![...a.exempt, ...b.exempt].includes(name))
    .sort();
}

/** @param rules completes the problem for readers who may see the access rules */
function ruleFinding(publicProblem: string, rules: string): Finding {
  const fix =
    'Move the rules into the cluster configuration with "pg_replica config allow" or "config edit", or correct the file and reload.';
  return { ...warning("drift", "hba_file", publicProblem + rules, fix), publicProblem };
}

/** Leaves out the options, which can describe an authentication server. */
function nameRules(rules: readonly HbaRule[]): string {
  const named = rules.map(({ line, type, databases, users, address, method, options }) => {
    const fields = [type, databases.join(), users.join(), address, method, options.length > 0 ? "..." : ""];
    return `"${fields.filter((field) => field !== "").join(" ")}" (line ${line})`;
  });
  return `the ${named.length === 1 ? "rule" : "rules"} ${abbreviate(named)}`;
}

/** By content, in order. A repeated rule has no effect. */
function sharedRules({ hba }: ConfigProfile): Map<string, HbaRule> {
  const key = ({ type, databases, users, address, method, options }: HbaRule) =>
    JSON.stringify([type, databases, users, address, method, options]);
  return new Map(hba.filter(({ isOwn }) => !isOwn).map((rule) => [key(rule), rule]));
}

function describeRules(own: Map<string, HbaRule>, primary: Map<string, HbaRule>): string | null {
  if ([...own.keys()].join() === [...primary.keys()].join()) return null;
  const only = (here: typeof own, there: typeof own, who: string) => {
    const rules = [...here].flatMap(([key, rule]) => (there.has(key) ? [] : [rule]));
    return rules.length === 0 ? [] : [`only ${who} has ${nameRules(rules)}`];
  };
  const parts = [...only(primary, own, "the primary"), ...only(own, primary, "this node")];
  return parts.join(", and ") || "the rules are in another order";
}

/** False for the rules that initdb writes, whose clients do not follow a switchover. */
function admitsApplications({ type, method, address, databases, users }: HbaRule): boolean {
  const isGeneral = users.join() === "all" && ["all", "replication"].includes(databases.join());
  return type !== "local" && method !== "reject" && !(isGeneral && isLoopback(address));
}

/** The primary's rules that admit a login which the standby rejects. */
function lostRules(primary: ConfigProfile, standby: ConfigProfile): HbaRule[] {
  const [ofPrimary, ofStandby] = [new RuleIndex(primary.hba), new RuleIndex(standby.hba)];
  const admits = (index: RuleIndex<HbaRule>, rule: HbaRule, database: string, user: string) => {
    const candidates = index.candidates({ database, user, network: rule.address });
    return (candidates.find((other) => decides(other, rule, database, user))?.method ?? "reject") !== "reject";
  };
  const isLost = (rule: HbaRule) =>
    rule.databases.some((database) =>
      rule.users.some((user) => !admits(ofStandby, rule, database, user) && admits(ofPrimary, rule, database, user)),
    );
  return primary.hba.filter((rule) => !rule.isOwn && admitsApplications(rule) && isLost(rule));
}

/** This can refuse a switchover, so a group, pattern or host name is assumed to admit the client and not to reject it. */
function decides(rule: HbaRule, { type, address }: HbaRule, database: string, user: string): boolean {
  const inDoubt = rule.method !== "reject";
  const covers = (entries: readonly string[], name: string) =>
    entries.includes(name) || entries.includes("all") || (inDoubt && !entries.every(isName));
  const isNamed = () =>
    networkBits(rule.address) === null || (networkBits(address) === null && !isLoopback(rule.address));
  return (
    (rule.type === type || rule.type === "host" || (inDoubt && rule.type !== "local")) &&
    (database === "replication" ? rule.databases.includes(database) : covers(rule.databases, database)) &&
    covers(rule.users, user) &&
    (["all", address].includes(rule.address) || networkContains(rule.address, address) || (inDoubt && isNamed()))
  );
}
