/** Picks the standby that a node tagged `replicatefrom` streams from, and avoids one that delivers no WAL. */
import { getsNothing } from "../../control/failover/quorum/set-change.js";
import { cascadeUpstream } from "../../control/failover/sites/cascade.js";
import type { Member } from "../../control/state/member.js";
import { tokensEqual } from "../../control/values/token.js";
import type { Millis, NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { ServerMonitor } from "../server/monitor.js";

/** Allows for the upstream's next round of slot maintenance, and for the receiver's next attempt. */
const connectTimeoutMs = 10_000;
const retryAfterMs = 300_000;

export class Cascade {
  readonly #context: NodeContext;
  readonly #watch: Pick<ServerMonitor, "last" | "isStreaming">;
  readonly #failedAtMs = new Map<NodeId, Millis>();
  #stalledSinceMs: Millis | null = null;

  constructor(context: NodeContext, watch: Pick<ServerMonitor, "last" | "isStreaming">) {
    this.#context = context;
    this.#watch = watch;
  }

  /** Returns undefined for the primary, which every node follows until it has replayed the current marker. */
  choose(currentDsn: string | undefined): Member | undefined {
    const { selfId, gossip, clock, log } = this.#context;
    const [state, now] = [this.#context.state(), clock.now()];
    const { replayLsn = null, markerToken = null } = this.#watch.last ?? {};
    if (replayLsn === null || !tokensEqual(markerToken, state.current)) return undefined;
    const failed = [...this.#failedAtMs].flatMap(([id, atMs]) => (now - atMs < retryAfterMs ? [id] : []));
    const upstream = cascadeUpstream({ state, selfId, gossip, now, replayLsn, failed });
    const own = gossip.get(selfId);
    const receivesWal = this.#watch.isStreaming && !(own !== undefined && getsNothing(state, own, now));
    if (upstream === undefined || upstream.dsn !== currentDsn || receivesWal) {
      this.#stalledSinceMs = null;
      return upstream;
    }
    this.#stalledSinceMs ??= now;
    if (now - this.#stalledSinceMs < connectTimeoutMs) return upstream;
    log.warning(`no WAL arrives from node "${upstream.name}"; choosing another upstream`);
    this.#failedAtMs.set(upstream.id, now);
    return this.choose(currentDsn);
  }
}
