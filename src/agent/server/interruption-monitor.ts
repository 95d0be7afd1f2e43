/** Watches a standby's replication connection after its upstream's agent has fallen silent, to see whether it stays stuck. */
import { describeError } from "../../control/errors.js";
import { InterruptionWatch } from "../../control/server/stalls/interrupted-stream.js";
import { offeredPosition, upstreamId } from "../../control/server/stalls/standby-sample.js";
import type { StallProbes } from "../../postgres/observe/stall-probes-types.js";
import type { NodeContext } from "../context.js";
import { sleep } from "../runtime/clock.js";
import { singleFlight } from "../runtime/single-flight.js";

export interface InterruptionMonitorOptions extends Pick<NodeContext, "selfId" | "state" | "gossip" | "clock" | "log"> {
  readonly server: { readonly stallProbes?: Pick<StallProbes, "standby" | "receiverSocket"> };
  readonly upstream: { readonly name: string | undefined };
  /** Asks the reconciler for a pass. */
  readonly onStall: () => void;
}

const pollMs = 150;
/** By then, the receiver's own timeout has ended a dead connection. */
const watchMs = 10_000;
/** How long the reconciler may act on a stuck receiver's PID, which another process could take over. */
const validMs = 2000;

export class InterruptionMonitor {
  /** `Stalls.interruptedPid`. */
  stuckPid: number | null = null;
  readonly #options: InterruptionMonitorOptions;
  readonly #startWatch = singleFlight(() =>
    this.#watch().catch((error) =>
      this.#options.log.debug(`could not check the WAL receiver: ${describeError(error)}`),
    ),
  );
  #previousHeardMs = Number.POSITIVE_INFINITY;
  #watchUntilMs = 0;

  constructor(options: InterruptionMonitorOptions) {
    this.#options = options;
  }

  /** Does no I/O while the upstream's gossip arrives regularly. */
  tick(): void {
    const heardMs = this.#heardMs;
    if (heardMs === undefined) return;
    const nowMs = this.#options.clock.now();
    // An idle agent ticks rarely, so the silence may already be over.
    const silentMs = Math.max(nowMs - heardMs, heardMs - this.#previousHeardMs);
    this.#previousHeardMs = heardMs;
    if (silentMs < this.#silenceMs) return;
    this.#watchUntilMs = heardMs + watchMs;
    this.#startWatch();
  }

  /** A little more than two gossip intervals of an idle agent. */
  get #silenceMs(): number {
    return 0.45 * this.#options.state().leaseMs;
  }

  get #heardMs(): number | undefined {
    const { selfId, state, gossip, upstream } = this.#options;
    const id = upstreamId(state(), upstream.name);
    return id === selfId ? undefined : gossip.get(id)?.receivedAtMs;
  }

  /** A failover or switchover controls the WAL receiver itself. */
  get #isSteady(): boolean {
    const { phase, handover } = this.#options.state();
    return phase.kind === "steady" && handover === null;
  }

  async #watch(): Promise<void> {
    const { selfId, state, gossip, clock, upstream, server, onStall } = this.#options;
    const probes = server.stallProbes;
    const watch = new InterruptionWatch();
    while (probes !== undefined && this.#isSteady && clock.now() < this.#watchUntilMs) {
      const sample = await probes.standby();
      if (!sample?.receiver) return;
      const { pid } = sample.receiver;
      const socket = await probes.receiverSocket(pid);
      if (socket === null || !this.#isSteady) return;
      const now = clock.now();
      // A receiver that started during the outage would wait for TCP's backoff too.
      const isHeard = now - (this.#heardMs ?? 0) < this.#silenceMs;
      const offered = isHeard ? offeredPosition({ state: state(), gossip, now }, selfId, upstream.name) : null;
      const verdict = watch.observe(sample, socket, offered);
      if (verdict === "replace") {
        this.stuckPid = pid;
        onStall();
        await sleep(clock, validMs);
        this.stuckPid = null;
      }
      if (verdict !== "undecided") return;
      await sleep(clock, pollMs);
    }
  }
}
