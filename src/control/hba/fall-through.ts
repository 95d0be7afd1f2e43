/** Finds the rule in a node's own pg_hba.conf that would go on admitting the clients of a rule that the cluster removes. */
import { covers, loginsOf, narrow } from "./logins.js";
import { isLoopback, networkBits, networkContains } from "./network.js";
import type { HbaRule } from "./rules.js";

export interface RemainingRules {
  /** The whole file, in its order. */
  readonly rules: readonly HbaRule[];
  /** False for the rules that pg_replica has written. */
  readonly isOwn: (rule: HbaRule) => boolean;
  /** What "samehost" and "samenet" stand for on this node. */
  readonly networks: ReadonlyMap<string, readonly string[]>;
}

/**
 * For example, the cluster removes "host app app 10.0.1.0/24 scram-sha-256". An own "host all all 10.0.0.0/8 md5" is returned,
 * unless an earlier rule decides those logins. Groups, regular expressions and host names may match anything.
 */
export function fallThrough(removed: HbaRule, { rules, isOwn, networks }: RemainingRules): HbaRule | undefined {
  if (removed.method === "reject") return undefined;
  const logins = loginsOf(scopeOf(removed));
  return rules.find((own, position) => {
    if (own.method === "reject" || !isOwn(own) || !mayShareClients(removed, own, networks)) return false;
    const hasAddress = ({ address }: HbaRule) => contains(address, removed.address) || contains(address, own.address);
    const shared = logins.flatMap((login) => narrow(login, scopeOf(own)));
    const earlier = shared.length === 0 ? [] : rules.slice(0, position).filter(hasAddress);
    return shared.some((login) => !earlier.some((rule) => covers(scopeOf(rule), login)));
  });
}

/** A local rule differs from the others by its empty address. */
function scopeOf(rule: HbaRule): HbaRule {
  return rule.type === "local" ? { ...rule, type: "host" } : rule;
}

function contains(outer: string, inner: string): boolean {
  return outer === inner || (outer === "all" && inner !== "") || networkContains(outer, inner);
}

/** Nearly every file admits its own machine, and the removal of a rule for other clients is not meant to end that. */
function mayShareClients(removed: HbaRule, own: HbaRule, networks: RemainingRules["networks"]): boolean {
  if (removed.type === "local" || own.type === "local")
    return removed.type === own.type && (own.method !== "peer" || removed.method === "peer");
  const networksOf = ({ address }: HbaRule) =>
    address === "localhost" ? ["127.0.0.1/32", "::1/128"] : (networks.get(address) ?? [address]);
  const [ofRemoved, ofOwn] = [networksOf(removed), networksOf(own)];
  if (ofOwn.every(isLoopback) && !ofRemoved.every(isLoopback)) return false;
  return ofRemoved.some((one) =>
    ofOwn.some(
      (other) =>
        networkBits(one) === null || networkBits(other) === null || contains(one, other) || contains(other, one),
    ),
  );
}
