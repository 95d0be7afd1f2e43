/** Predicts which clients a node's access rules admit directly, but keep from using a proxy. */

import { abbreviate } from "../../../control/config/diff.js";
import { type Login, narrow } from "../../../control/hba/logins.js";
import { isLoopback, networkBits } from "../../../control/hba/network.js";
import { splitRule } from "../../../control/hba/syntax.js";
import {
  type AddressRules,
  admitsApplications,
  clientVerdicts,
  type Destination,
  decidedBy,
  isForApplications,
  rulesByAddress,
} from "./admission.js";
import type { ProxyAccess, RouteRule } from "./route.js";

/** A proxy, as one node sees it. */
export interface KnownProxy extends Omit<ProxyAccess, "sources"> {
  readonly name: string;
  readonly source: string;
}

export type Lockout =
  /** HAProxy refuses the client, which would come under `rule`. */
  | {
      readonly kind: "refused";
      readonly client: string;
      readonly rule: RouteRule;
      /** True if --admit would spare the client a proof of identity. */
      readonly isTrusted: boolean;
      /** True if the client would gain nothing but logins without TLS. */
      readonly gainsOnlyPlain: boolean;
    }
  /** PostgreSQL refuses the proxy's address. Without a client, it does so for all applications. */
  | { readonly kind: "uncovered"; readonly client?: string }
  /** PgBouncer cannot evaluate the rule's address. */
  | { readonly kind: "unresolved"; readonly client: string; readonly rule: RouteRule };

/** A client whose logins are not allowed from the proxy's address was never meant to use the proxy, and is left out. */
export function standingLockouts(rules: readonly RouteRule[], proxy: KnownProxy): Lockout[] {
  const { source, isLocal, hasHaproxy, filtersPool } = proxy;
  const rulesFor = rulesByAddress(rules);
  const ofProxy = rulesFor(source);
  const isTrusted = ofProxy.all.some(
    (rule) => ["trust", "ident"].includes(rule.method) && decidedBy(rule, ofProxy).length > 0,
  );
  let withTls: ReadonlySet<string> | undefined;
  const refused = (hasHaproxy ? clientVerdicts([{ rules, source }], proxy) : []).flatMap((verdict): Lockout[] => {
    if (verdict.kind !== "gains") return [];
    const clients = isLocal
      ? ["its own host"]
      : usesOf(verdict.network, source, rulesFor).flatMap(({ client, login }) =>
          allows(ofProxy, login) ? client : [],
        );
    const { rule, network } = verdict;
    const differsInTls = rule.type === "host" && rulesFor(network).all.some(requiresTls);
    if (differsInTls) withTls ??= admittedWithTls(rules, ofProxy, proxy);
    const gainsOnlyPlain = differsInTls && withTls?.has(network) === true;
    return [...new Set(clients)].map((client) => ({ kind: "refused", client, rule, isTrusted, gainsOnlyPlain }));
  });
  // The network may translate the address of an application's host, so that no rule seems to cover it.
  if (isLocal) return refused;
  const isUncovered = hasHaproxy && isLeftOut(rules, source);
  const unresolved = filtersPool ? rules.filter(({ address }) => address !== "all" && !networkBits(address)) : [];
  return [
    ...refused,
    ...(isUncovered ? [{ kind: "uncovered" as const }] : []),
    ...unresolved.map((rule) => ({ kind: "unresolved" as const, client: rule.address, rule })),
  ];
}

function requiresTls(rule: RouteRule): boolean {
  return rule.type === "hostssl" && isForApplications(rule);
}

/** The networks that HAProxy would admit if the rules for its own host required TLS. */
function admittedWithTls(rules: readonly RouteRule[], ofProxy: AddressRules, proxy: KnownProxy): Set<string> {
  const plain = new Set(ofProxy.all.filter((rule) => rule.type === "host" && rule.method !== "reject"));
  const changed = rules.map((rule) => (plain.has(rule) ? { ...rule, type: "hostssl" } : rule));
  const verdicts = clientVerdicts([{ rules: changed, source: proxy.source }], proxy);
  return new Set(verdicts.filter(({ kind }) => kind === "admitted").map(({ network }) => network));
}

export interface PrimaryAccess {
  /** Absent until the primary has sent its rules. */
  readonly destination?: Destination | undefined;
  /** True if the rules admit applications from other hosts, but none from this one. Not certain, because of NAT. */
  readonly isLeftOut: boolean;
}

/** True if the rules admit applications from some host, but none from `source`, as after a change of its address. */
export function isLeftOut(rules: readonly RouteRule[], source: string): boolean {
  const admitsOthers = rules.some((rule) => isForOtherHosts(rule) && !isLoopback(rule.address));
  return admitsOthers && !admitsApplications(rulesByAddress(rules)(source));
}

/** The lock-outs that a change of the rules would bring about. */
export function newLockouts(before: readonly RouteRule[], after: readonly RouteRule[], proxy: KnownProxy): Lockout[] {
  const keyOf = ({ kind, client }: Lockout) => `${kind} ${client}`;
  const known = new Set(standingLockouts(before, proxy).map(keyOf));
  const added = standingLockouts(after, proxy).filter((lockout) => !known.has(keyOf(lockout)));
  const [rulesBefore, rulesAfter] = [rulesByAddress(before), rulesByAddress(after)];
  const [had, has] = [rulesBefore(proxy.source), rulesAfter(proxy.source)];
  if (admitsApplications(had) && !admitsApplications(has))
    return [...added.filter(({ kind }) => kind !== "uncovered"), { kind: "uncovered" }];
  const networks = proxy.isLocal ? [] : clientVerdicts([{ rules: after, source: proxy.source }], proxy);
  const clients = networks.flatMap(({ network }) =>
    usesOf(network, proxy.source, rulesAfter)
      .filter(({ login }) => !allows(has, login) && allows(had, login) && allows(rulesBefore(network), login))
      .map(({ client }) => client),
  );
  return [...added, ...[...new Set(clients)].map((client) => ({ kind: "uncovered" as const, client }))];
}

/** The applications' logins from a network, with a name for the network. Those of one rule differ only in role and database. */
function usesOf(network: string, source: string, rulesFor: (network: string) => AddressRules) {
  if (isLoopback(network) && !isLoopback(source)) return [];
  const rules = rulesFor(network);
  return rules.all.flatMap((rule) => {
    const address = rule.written?.address ?? rule.address;
    const client = address === "all" || networkBits(address) !== null ? network : address;
    const logins = isForOtherHosts(rule) ? decidedBy(rule, rules) : [];
    return logins
      .filter(({ isReplication, transport }) => !isReplication && transport === logins[0]?.transport)
      .map((login) => ({ client, login }));
  });
}

function allows(rules: AddressRules, login: Login): boolean {
  return rules
    .candidates(login)
    .some((rule) => isForApplications(rule) && decidedBy(rule, rules, narrow(login, rule)).length > 0);
}

function isForOtherHosts(rule: RouteRule): boolean {
  const isForDatabases = rule.databases.some((entry) => entry !== "replication");
  return isForApplications(rule) && isForDatabases && rule.written?.address !== "samehost";
}

export interface LockoutQuestion {
  /** If present, only the lock-outs that the change to `rules` would bring about are wanted. */
  readonly before?: readonly RouteRule[];
  readonly rules: readonly RouteRule[];
  readonly proxies: readonly KnownProxy[];
}

export interface Prediction {
  readonly proxies: readonly string[];
  readonly problem: string;
  readonly fix: string;
}

/**
 * One prediction for all proxies and clients with the same cause. No advice gives a client the proxy's rule, which may be "trust".
 * @param nameOf identifies a rule for the reader
 */
export function describeLockouts(
  found: ReadonlyArray<{ readonly proxy: KnownProxy; readonly lockout: Lockout }>,
  nameOf: (rule: RouteRule) => string,
): Prediction[] {
  const groups = new Map<string, Array<(typeof found)[number]>>();
  for (const one of found) {
    const { lockout, proxy } = one;
    const cause = "rule" in lockout ? [lockout.rule.line, lockout.rule.written] : lockout.client === undefined;
    const key = JSON.stringify([lockout.kind, cause, proxy.isLocal]);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key)?.push(one);
  }
  return [...groups.values()].flatMap((group) => {
    const proxies = [...new Set(group.map(({ proxy }) => proxy.name))];
    const subject = `${proxies.length === 1 ? "proxy" : "proxies"} ${abbreviate(proxies)}`;
    const clients = abbreviate(widest(group.flatMap(({ lockout }) => lockout.client ?? [])));
    const sources = abbreviate([...new Set(group.map(({ proxy }) => proxy.source))]);
    return group.slice(0, 1).map(({ lockout }): Prediction => {
      if (lockout.kind === "unresolved") {
        const problem = `the pooled address of ${subject} may refuse rightful clients, because it cannot evaluate the ${lockout.client.includes("/") ? "netmask" : "host name"} in ${nameOf(lockout.rule)}`;
        return { proxies, problem, fix: "Use CIDR notation or a full host name in that rule." };
      }
      if (lockout.kind === "uncovered") {
        const problem = `${subject} cannot serve ${lockout.client === undefined ? "any application" : `some logins from ${clients}`}, because no rule allows them from ${sources}`;
        if (lockout.client === undefined)
          return { proxies, problem, fix: allowHint(group.map(({ proxy }) => proxy.source)) };
        const fix = `Admit the applications' roles from ${sources} with "pg_replica config allow", which requires a password.`;
        return { proxies, problem, fix };
      }
      const problem = `the primary and read addresses of ${subject} refuse clients from ${clients}, which would gain the access of ${nameOf(lockout.rule)}`;
      if (lockout.rule.method === "ident")
        return { proxies, problem, fix: "Replace ident in that rule, because it would vouch for the user of HAProxy." };
      if (group.every(({ lockout }) => lockout.kind === "refused" && lockout.gainsOnlyPlain))
        return { proxies, problem, fix: requireTlsHint(lockout.rule) };
      const mayAdmit = group.every(({ lockout }) => lockout.kind === "refused" && !lockout.isTrusted);
      const fix = `Run a proxy on each application's own host, or narrow that rule so that it does not cover ${sources}.`;
      const accept = ' To grant that access instead, name the clients in "pg_replica proxy setup --admit".';
      return { proxies, problem, fix: mayAdmit ? fix + accept : fix };
    });
  });
}

/** Gives the command only for a rule that `config allow` could have written, and whose names need no quotes. */
function requireTlsHint({ written }: RouteRule): string {
  const advice = `That rule admits clients without TLS, so change its type to hostssl once its own clients use TLS.`;
  if (written === undefined || !/^host( +[\w.,:/+-]+){4}$/.test(written.text)) return advice;
  const { databases, users, address, method } = splitRule(written.text);
  const options = `--user ${users.join()} --database ${databases.join()} --method ${method} --ssl`;
  return `${advice} If the rule is in the cluster configuration, run "pg_replica config allow ${address} ${options}".`;
}

export function allowHint(sources: readonly string[]): string {
  const commands = [...new Set(sources)].slice(0, 5).map((source) => `"pg_replica config allow ${source}"`);
  return `Run ${commands.join(" and ")} on a node. That admits every role with a password, unless you add --user.`;
}

function widest(clients: readonly string[]): string[] {
  const distinct = [...new Set(clients)];
  const networks = new Set(distinct.map(networkBits));
  const isInWider = (bits: string) => [...bits].some((_, length) => networks.has(bits.slice(0, length)));
  const kept = distinct.filter((client) => !isInWider(networkBits(client) ?? ""));
  return [...new Set(kept.map((client) => (client.endsWith("/0") ? "other hosts" : client)))];
}
