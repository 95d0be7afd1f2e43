/**
 * Decides which client addresses HAProxy lets through.
 *
 * PostgreSQL applies the rules for the proxy's address, and HAProxy sees neither role nor database, because TLS passes through
 * it. So a client is admitted only if it gains nothing: each login that the rules allow from the proxy's address must also be
 * allowed from the client's, with the same proof or less. Whatever the node could not resolve counts against the client.
 */

import { covers, type Login, loginsOf, narrow } from "../../../control/hba/logins.js";
import { formatNetwork, networkBits } from "../../../control/hba/network.js";
import { RuleIndex } from "../../../control/hba/rule-index.js";
import { asksNoMore, isName } from "../../../control/hba/rules.js";
import type { ProxyAccess, RouteRule } from "./route.js";

/** A server to which the proxy may send a client. */
export interface Destination {
  readonly rules: readonly RouteRule[];
  /** The proxy's address, as that server sees it. */
  readonly source: string;
}

/** Applies to the addresses of `network` that are in no narrower verdict's network. */
export type AdmissionVerdict = { readonly network: string } & Outcome;

type Outcome =
  | { readonly kind: "admitted" }
  /** No rule allows a login from there. */
  | { readonly kind: "unknown" }
  /** Through the proxy, the client would come under `rule`, which allows more than its own rules. */
  | { readonly kind: "gains"; readonly rule: RouteRule };

/** The rules that apply to an address, or may do so. */
export class AddressRules {
  /** In their order. */
  readonly all: readonly RouteRule[];
  readonly #index: RuleIndex<RouteRule>;
  #positions: ReadonlyMap<RouteRule, number> | undefined;

  constructor(rules: readonly RouteRule[]) {
    this.all = rules;
    this.#index = new RuleIndex(rules);
  }

  /** Infinite for a rule that does not apply. */
  positionOf(rule: RouteRule): number {
    this.#positions ??= new Map(this.all.map((one, position) => [one, position]));
    return this.#positions.get(rule) ?? Number.POSITIVE_INFINITY;
  }

  /** Includes every rule that may match a case of `login`. */
  candidates({ databases, users }: Login): readonly RouteRule[] {
    return this.#index.candidates({ database: databases.find(isName), user: users.find(isName) });
  }

  /** True if no case of `login` gets as far as `rule`. */
  decidesBefore(rule: RouteRule, login: Login): boolean {
    const end = this.positionOf(rule);
    return this.candidates(login).some(
      (other) => this.positionOf(other) < end && isCertain(other) && covers(other, login),
    );
  }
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
): AdmissionVerdict[] {
  const named = destinations.flatMap(({ rules, source }) => [
    source,
    ...(isLocal ? [] : rules.map(({ address }) => address)),
  ]);
  const chosen = toBits(admit);
  const judges = destinations.map((destination) => judgeFor(destination, isLocal));
  return [...new Set(toBits(["0.0.0.0/0", "::/0", ...named, ...ownHost(isLocal), ...admit]))]
    .sort((a, b) => b.length - a.length || (a < b ? -1 : 1))
    .map((bits): AdmissionVerdict => {
      const network = formatNetwork(bits);
      const isChosen = chosen.some((one) => bits.startsWith(one));
      if (isChosen && !isLocal) return { network, kind: "admitted" };
      // A local proxy's containers count as its own host.
      const outcomes = judges.map((judge) => judge(isChosen ? "127.0.0.1/32" : network));
      return { network, ...(outcomes.find(({ kind }) => kind !== "admitted") ?? outcomes[0] ?? { kind: "unknown" }) };
    });
}

/** Returns a function that selects the rules for a network. */
export function rulesByAddress(rules: readonly RouteRule[]): (network: string) => AddressRules {
  const index = new RuleIndex(rules);
  return (network) => {
    const bits = networkBits(network) ?? "";
    const applies = ({ address, except = [] }: RouteRule) => {
      const prefix = address === "all" ? "" : networkBits(address);
      return prefix === null ? !toBits(except).includes(bits) : bits.startsWith(prefix);
    };
    return new AddressRules(index.candidates({ network }).filter(applies));
  };
}

/** Only nodes and poolers have the credentials for the other rules that admit someone. */
export function isForApplications(rule: RouteRule): boolean {
  return rule.method !== "reject" && !isForNodes(rule) && !isForLookups(rule);
}

/** The logins for which `rule` may be the first of `rules` that matches. */
export function decidedBy(rule: RouteRule, rules: AddressRules, logins = loginsOf(rule)): Login[] {
  return logins.filter((login) => !rules.decidesBefore(rule, login));
}

/** False if the rules certainly allow no application to connect to a database. */
export function admitsApplications(rules: AddressRules): boolean {
  return rules.all.some((rule) => isForApplications(rule) && decidedBy(rule, rules).some((one) => !one.isReplication));
}

function judgeFor({ rules, source }: Destination, isLocal: boolean): (client: string) => Outcome {
  const rulesFor = rulesByAddress(rules);
  const ofProxy = rulesFor(source);
  const granting = ofProxy.all.filter((rule) => rule.method !== "reject" && !isForLookups(rule));
  // ident would vouch for the user that runs HAProxy, whoever the client is.
  const ident = granting.find((rule) => rule.method === "ident" && decidedBy(rule, ofProxy).length > 0);
  const own = toBits([source, ...ownHost(isLocal)]);
  const outcomeOf = (rule: RouteRule | undefined): Outcome => (rule ? { kind: "gains", rule } : { kind: "admitted" });
  return (client) => {
    if (own.some((bits) => networkBits(client)?.startsWith(bits))) return outcomeOf(ident);
    const ofClient = isLocal ? null : rulesFor(client);
    // The proxy learns of a new rule after the server. Until then, such a client would come under it.
    if (!ofClient?.all.some(isForApplications)) return { kind: "unknown" };
    const rivalsOf = rivalsFor(ofProxy, ofClient);
    return outcomeOf(granting.find((rule) => rule === ident || exceeds(rule, ofProxy, rivalsOf(rule))));
  };
}

/** Returns a function that selects the client's rules which may decide a login that `granted` decides for the proxy. */
function rivalsFor(ofProxy: AddressRules, ofClient: AddressRules): (granted: RouteRule) => RouteRule[] {
  const isShared = (rule: RouteRule, other: AddressRules) => isCertain(rule) && Number.isFinite(other.positionOf(rule));
  const unshared = ofClient.all.filter((rule) => !isShared(rule, ofProxy));
  return (granted) => {
    if (isShared(granted, ofClient))
      return unshared.filter((rule) => ofClient.positionOf(rule) < ofClient.positionOf(granted));
    const isEarlier = (rule: RouteRule) => isCertain(rule) && ofProxy.positionOf(rule) < ofProxy.positionOf(granted);
    return [...ofClient.all.filter((rule) => !isEarlier(rule)), implicitReject];
  };
}

/** True if some login passes the proxy's rule, but may meet a stricter one among the client's. */
function exceeds(granted: RouteRule, ofProxy: AddressRules, rivals: readonly RouteRule[]): boolean {
  const lenient: RouteRule[] = [];
  const isHarmless = (login: Login) =>
    lenient.some((rule) => covers(rule, login)) || ofProxy.decidesBefore(granted, login);
  let logins: readonly Login[] | undefined;
  for (const rule of rivals) {
    if (asksNoMore(rule, granted)) {
      if (isCertain(rule)) lenient.push(rule);
      continue;
    }
    logins ??= decidedBy(granted, ofProxy);
    if (logins.some((login) => !narrow(login, rule).every(isHarmless))) return true;
  }
  return false;
}

/** False for a host name that the node could not resolve, and for a netmask with gaps. */
function isCertain({ address }: RouteRule): boolean {
  return address === "all" || networkBits(address) !== null;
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
