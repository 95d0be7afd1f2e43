/**
 * The poolers that poll this agent. One on an application's host goes with that host, and is forgotten when it falls silent.
 * One that serves other hosts is missed, because its clients still count on its address.
 *
 * Each key has a list of its own, so the holder of one key can neither crowd out nor speak for the poolers of another.
 */

import type { NodeContext } from "../../../agent/context.js";
import type { SwitchoverProgress } from "../../../control/peers/gossip.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import type { ProxyView } from "../../../control/view/node-view.js";
import { poolerKeyId } from "../state/keys.js";
import type { KnownProxy } from "../state/lockouts.js";
import { routeExpiryMs } from "../state/route.js";
import type { PoolerPoll } from "./report.js";

/** A shorter absence may be a restart. */
const absenceMs = 5000;
/** After this long, a proxy whose key others still use is taken to have been retired. */
const retiredMs = 3_600_000;
/** No more can poll one node at a time, because that is the limit on its HTTP connections. */
export const maxPoolersPerKey = 256;

export const tooOld = {
  problem: "is refused, because it runs a release before 0.9.0",
  fix: "Upgrade pg_replica on its host, and restart its controller. Until then, it follows no change of primary.",
};

export interface RosterEntry {
  /** See `poolerId`. */
  readonly id: string;
  readonly name: string;
  readonly report: Omit<PoolerPoll, "checked" | "revision" | "sayUnchanged">;
  /** Identifies a drain by its progress object. */
  readonly drainedFor: SwitchoverProgress | null;
  heardAtMs: number;
  /** Set while the controller says that PgBouncer is down. */
  readonly downSinceMs: number | null;
}

/** Identifies a pooler. Each chooses its own name, so the name alone would not do. */
export function poolerId({ digest, name }: Pick<PoolerPoll, "digest" | "name">): string {
  return `${name} ${digest}`;
}

export class Roster {
  readonly #context: Pick<NodeContext, "clock" | "state">;
  readonly #entries = new Map<string, RosterEntry>();

  constructor(context: Pick<NodeContext, "clock" | "state">) {
    this.#context = context;
  }

  get size(): number {
    return this.#entries.size;
  }

  /** A pooler beyond its key's limit is not listed. It still gets its route, but no switchover waits for it. */
  heard(poll: PoolerPoll, drainedFor: SwitchoverProgress | null): RosterEntry {
    const heardAtMs = this.#context.clock.now();
    const id = poolerId(poll);
    const before = this.#entries.get(id);
    const { checked: _checked, revision: _revision, sayUnchanged: _sayUnchanged, ...lasting } = poll;
    // A controller that has just started does not know its addresses yet.
    const report = { ...lasting, addresses: poll.addresses ?? before?.report.addresses };
    const downSinceMs = poll.state === "down" ? (before?.downSinceMs ?? heardAtMs) : null;
    const entry = { id, name: String(poll.name), report, drainedFor, heardAtMs, downSinceMs };
    if (before !== undefined || this.#makeRoom(poll.digest)) this.#entries.set(id, entry);
    return entry;
  }

  /** If the key is at its limit, forgets its pooler that has been silent the longest. Returns false if none is silent. */
  #makeRoom(digest: PoolerPoll["digest"]): boolean {
    const siblings = [...this.#entries.values()].filter(({ report }) => report.digest === digest);
    if (siblings.length < maxPoolersPerKey) return true;
    const oldest = siblings.reduce((a, b) => (b.heardAtMs < a.heardAtMs ? b : a));
    return this.#isSilent(oldest) && this.#entries.delete(oldest.id);
  }

  connected(): RosterEntry[] {
    return this.#expected().filter((entry) => this.#isConnected(entry));
  }

  /** Includes those that are missed, so that a connection string printed meanwhile still lists them. */
  proxies(): ProxyView[] {
    return this.#listed().flatMap((entry) => {
      const { name, report } = entry;
      return report.addresses ? { name, isConnected: this.#isConnected(entry), ...report.addresses } : [];
    });
  }

  /** Includes those that are missed, because they will meet the same rules when they return. */
  seenFrom(node: string): KnownProxy[] {
    return this.#listed().flatMap(({ name, report: { access } }) => {
      const source = access?.sources[node];
      return access && typeof source === "string" ? { ...access, name, source } : [];
    });
  }

  /** @param host the primary's */
  findings(host: string): Finding[] {
    const keysInUse = new Set(this.connected().map(({ report }) => report.digest));
    return this.#expected().flatMap((entry): Finding[] => {
      const { name, report, heardAtMs, downSinceMs } = entry;
      if (this.#context.clock.now() - (downSinceMs ?? heardAtMs) < absenceMs) return [];
      const error = (problem: string, fix: string): Finding[] => [
        { ...warning("pooler", name, `proxy ${name} ${problem}`, fix), level: "error" },
      ];
      if (report.isTooOld) return error(tooOld.problem, tooOld.fix);
      if (!this.#isSilent(entry)) return error("cannot control PgBouncer", "See PgBouncer's log on its host.");
      const repair =
        !report.isReplaceable && report.addresses?.primaryPort !== undefined
          ? `Run "pg_replica proxy setup --node-address ${host}" on the proxy's host.`
          : "Check that PgBouncer and its controller are running, and see the controller's log.";
      const retire = keysInUse.has(report.digest)
        ? "this finding ends within an hour; other proxies still use its key"
        : `and no image has its key, run "pg_replica proxy revoke ${poolerKeyId(String(report.digest))}"`;
      return error("no longer follows the cluster", `${repair} If it is gone for good, ${retire}.`);
    });
  }

  /** A container returns under another name. */
  #listed(): RosterEntry[] {
    return this.#expected().filter((entry) => this.#isConnected(entry) || !entry.report.isReplaceable);
  }

  /** Forgets the poolers that nobody misses, and returns the others by name. */
  #expected(): RosterEntry[] {
    const keys = new Set<unknown>(this.#context.state().poolerKeys);
    const all = [...this.#entries.values()];
    // This comes first. A pooler that fell silent between the two readings of the clock would otherwise be its own successor.
    const silent = new Set(all.filter((entry) => this.#isSilent(entry)));
    const connected = all.filter((entry) => this.#isConnected(entry));
    for (const entry of all) {
      const isGone = silent.has(entry) && !this.#isMissed(entry, connected);
      if (isGone || !keys.has(entry.report.digest)) this.#entries.delete(entry.id);
    }
    return [...this.#entries.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  #isMissed({ name, report, heardAtMs }: RosterEntry, connected: readonly RosterEntry[]): boolean {
    if (report.addresses?.isLocal !== false) return false;
    // The pooler has been given another key.
    if (connected.some((other) => other.name === name)) return false;
    const siblings = connected.filter((other) => other.report.digest === report.digest);
    if (siblings.length === 0) return true;
    // Containers with one key stand in for each other.
    if (report.isReplaceable || this.#context.clock.now() - heardAtMs >= retiredMs) return false;
    return !siblings.some((sibling) => isSamePlace(sibling.report, report));
  }

  #isSilent({ heardAtMs }: RosterEntry): boolean {
    return this.#context.clock.now() - heardAtMs >= routeExpiryMs;
  }

  #isConnected(entry: RosterEntry): boolean {
    return !this.#isSilent(entry) && entry.downSinceMs === null;
  }
}

/** A proxy is named after its host, so a renamed host is recognized by its port and its address. */
function isSamePlace(a: RosterEntry["report"], b: RosterEntry["report"]): boolean {
  const sources = Object.values(b.access?.sources ?? {});
  const hasSameSource = Object.values(a.access?.sources ?? {}).some((source) => sources.includes(source));
  return hasSameSource && a.addresses?.pooledPort === b.addresses?.pooledPort;
}
