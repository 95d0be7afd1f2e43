/**
 * Decides which client addresses HAProxy lets through.
 *
 * PostgreSQL applies the rules for the proxy's address, and HAProxy sees neither role nor database, because TLS passes through
 * it. So a client is admitted only if it gains nothing: each login that the rules allow from the proxy's address must also be
 * allowed from the client's, with the same proof or less. Whatever the node could not resolve counts against the client.
 */
import { formatNetwork, networkBits } from "../../../control/config/network.js";
import { covers, type Login, loginsOf, narrow } from "./logins.js";
import type { ProxyAccess, RouteRule } from "./route.js";

/** A server to which the proxy may send a client. */
export interface Destination {
  readonly rules: readonly RouteRule[];
  /** The proxy's address, as that server sees it. */
  readonly source: string;
}

/** Applies to the addresses of `network` that are in no narrower verdict's network. */
export type Verdict = { readonly network: string } & Outcome;

type Outcome =
  | { readonly kind: "admitted" }
  /** No rule allows a login from there. */
  | { readonly kind: "unknown" }
  /** Through the proxy, the client would come under `rule`, which allows more than its own rules. */
  | { readonly kind: "gains"; readonly rule: RouteRule };

/** A rule that applies to an address, or may do so. */
export interface Applicable {
  readonly rule: RouteRule;
  readonly isCertain: boolean;
}

/** What PostgreSQL does if no rule matches. */
const implicitReject: RouteRule = {
  line: 0,
  type: "host",
  databases: ["all", "replication"],
  users: ["all"],
  address: "all",
  method: "reject",
  options: [],
};

/** Each of these accepts a password that passes an earlier one. */
const passwordMethods = ["scram-sha-256", "md5", "password"];

/**
 * The clients that could connect directly from the proxy's address. A service mesh or a relay can give other hosts' clients
 * some loopback address, but only if the proxy listens for them.
 */
export function ownHost(isLocal: boolean): string[] {
  return [isLocal ? "127.0.0.0/8" : "127.0.0.1/32", "::1/128"];
}

/** @returns verdicts that cover all addresses, the narrowest network first */
export function clientVerdicts(
  destinations: readonly Destination[],
  { admit, isLocal }: Pick<ProxyAccess, "admit" | "isLocal">,
): Verdict[] {
  const named = destinations.flatMap(({ rules, source }) => [
    source,
    ...(isLocal ? [] : rules.map(({ address }) => address)),
  ]);
  const chosen = toBits(admit);
  const judges = destinations.map((destination) => judgeFor(destination, isLocal));
  return [...new Set(toBits(["0.0.0.0/0", "::/0", ...named, ...ownHost(isLocal), ...admit]))]
    .sort((a, b) => b.length - a.length || (a < b ? -1 : 1))
    .map((bits): Verdict => {
      const network = formatNetwork(bits);
      if (chosen.some((one) => bits.startsWith(one))) return { network, kind: "admitted" };
      const outcomes = judges.map((judge) => judge(network));
      return { network, ...(outcomes.find(({ kind }) => kind !== "admitted") ?? outcomes[0] ?? { kind: "unknown" }) };
    });
}

/** Returns a function that selects the rules for a network. */
export function rulesByAddress(rules: readonly RouteRule[]): (network: string) => Applicable[] {
  const parsed = rules.map((rule) => ({
    rule,
    prefix: rule.address === "all" ? "" : networkBits(rule.address),
    except: toBits(rule.except ?? []),
  }));
  return (network) => {
    const bits = networkBits(network) ?? "";
    return parsed
      .filter(({ prefix, except }) => (prefix === null ? !except.includes(bits) : bits.startsWith(prefix)))
      .map(({ rule, prefix }) => ({ rule, isCertain: prefix !== null }));
  };
}

/** Only nodes and poolers have the credentials for the other rules that admit someone. */
export function isForApplications(rule: RouteRule): boolean {
  return rule.method !== "reject" && !isForNodes(rule) && !isForLookups(rule);
}

/** The logins for which `rule` may be the first of `rules` that matches. */
export function decidedBy(rule: RouteRule, rules: readonly Applicable[], logins = loginsOf(rule)): Login[] {
  if (logins.length === 0) return [];
  const earlier = certainBefore(rule, rules);
  return logins.filter((login) => !earlier.some((other) => covers(other, login)));
}

/** False if the rules certainly allow no application to connect to a database. */
export function admitsApplications(rules: readonly Applicable[]): boolean {
  return rules.some(({ rule }) => isForApplications(rule) && decidedBy(rule, rules).some((one) => !one.isReplication));
}

function judgeFor({ rules, source }: Destination, isLocal: boolean): (client: string) => Outcome {
  const rulesFor = rulesByAddress(rules);
  const ofProxy = rulesFor(source);
  const grants = ofProxy
    .filter(({ rule }) => rule.method !== "reject" && !isForLookups(rule))
    .map(({ rule }) => ({ rule, logins: decidedBy(rule, ofProxy), earlier: new Set(certainBefore(rule, ofProxy)) }))
    .filter(({ logins }) => logins.length > 0);
  const own = toBits([source, ...ownHost(isLocal)]);
  return (client) => {
    const isOwn = own.some((bits) => networkBits(client)?.startsWith(bits));
    const ofClient = isOwn || isLocal ? [] : rulesFor(client);
    // The proxy learns of a new rule after the server. Until then, such a client would come under it.
    if (!isOwn && !ofClient.some(({ rule }) => isForApplications(rule))) return { kind: "unknown" };
    // ident would vouch for the user that runs HAProxy, whoever the client is.
    const gained = grants.find((grant) => grant.rule.method === "ident" || (!isOwn && exceeds(grant, ofClient)));
    return gained === undefined ? { kind: "admitted" } : { kind: "gains", rule: gained.rule };
  };
}

interface Grant {
  readonly rule: RouteRule;
  readonly logins: readonly Login[];
  /** None of these matches a login that gets as far as `rule`. */
  readonly earlier: ReadonlySet<RouteRule>;
}

/** True if some login passes the proxy's rule, but may meet a stricter one among the client's. */
function exceeds({ rule: granted, logins, earlier }: Grant, ofClient: readonly Applicable[]): boolean {
  const lenient: RouteRule[] = [];
  const isHarmless = (login: Login) => [...lenient, ...earlier].some((rule) => covers(rule, login));
  for (const { rule, isCertain } of [...ofClient, { rule: implicitReject, isCertain: true }]) {
    if (rule === granted && isCertain) return false;
    if (earlier.has(rule)) continue;
    if (asksNoMore(rule, granted)) {
      if (isCertain) lenient.push(rule);
    } else if (logins.some((login) => !narrow(login, rule).every(isHarmless))) return true;
  }
  return false;
}

function asksNoMore({ method, options }: RouteRule, granted: RouteRule): boolean {
  const rank = passwordMethods.indexOf(granted.method);
  if (method === "trust" || (rank >= 0 && passwordMethods.indexOf(method) >= rank))
    return options.every((option) => granted.options.includes(option));
  return method === granted.method && options.join() === granted.options.join();
}

function certainBefore(last: RouteRule, rules: readonly Applicable[]): RouteRule[] {
  const end = rules.findIndex(({ rule }) => rule === last);
  return rules.slice(0, end).flatMap(({ rule, isCertain }) => (isCertain ? rule : []));
}

function toBits(networks: readonly string[]): string[] {
  return networks.flatMap((network) => networkBits(network) ?? []);
}

/** As `replicationRules` writes it. */
function isForNodes({ type, databases, users, address }: RouteRule): boolean {
  return type === "hostssl" && databases.join() === "all,replication" && address === "all" && !users.includes("all");
}

function isForLookups({ users, method }: RouteRule): boolean {
  return method === "scram-sha-256" && users.every((user) => user.startsWith("pgreplica_pooler_"));
}
