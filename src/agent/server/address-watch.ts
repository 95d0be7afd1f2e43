/**
 * Brings back a virtual IP address that the primary's host has lost. A network manager, such as systemd-networkd, removes the
 * addresses that it did not configure whenever it restarts.
 *
 * The agent does not know which address `on_role_change` has added, so it repeats the `primary` call when any address
 * disappears. The repetition is queued like every other call, and so cannot follow the call that gives the address up.
 *
 * A slow call can still outlive its agent, which exits when its server is demoted, and add the address after the next agent's
 * `standby` call. So a node that is not the primary repeats its last call when its host gains an address.
 */

import { describeError } from "../../control/errors.js";
import type { NodeContext } from "../context.js";
import { singleFlight } from "../runtime/single-flight.js";
import type { Hooks } from "./hooks.js";

const retryAfterMs = 10_000;
/**
 * After this many successful calls, an address that is still missing was not the hook's. One call is not enough, because
 * the network manager may remove the address again before the agent has seen it.
 */
const maxSuccessfulCalls = 2;

interface AddressWatchOptions extends Pick<NodeContext, "log" | "clock"> {
  readonly hooks: Pick<Hooks, "canRepeatPrimary" | "repeatPrimary" | "canRepeatDemotion" | "repeatRole">;
  /** Absent in the simulator. */
  readonly hostAddresses: (() => Promise<readonly string[]>) | undefined;
  /** True if the server accepts writes at this instant. */
  readonly isWritable: () => boolean;
  /** Also true during a promotion, when `pre_promote` may add an address. */
  readonly holdsLease: () => boolean;
}

interface Loss {
  successfulCalls: number;
  callAtMs: number;
}

export class AddressWatch {
  readonly #options: AddressWatchOptions;
  /** The addresses that the host has had while this node was the primary. The value is null for one that it still has. */
  readonly #known = new Map<string, Loss | null>();
  /** The addresses at the last reading, in any role. Null before the first. */
  #previous: readonly string[] | null = null;
  /** The addresses that have caused a call since this node was the primary. Each causes one, because the hook may add it itself. */
  readonly #gained = new Set<string>();
  /** The addresses are also read during a call, so that one which the hook has added is noticed even if it is lost again. */
  readonly #look = singleFlight(() => this.#readAddresses());
  readonly #restore = singleFlight(() => this.#callHook());

  constructor(options: AddressWatchOptions) {
    this.#options = options;
    // The first reading precedes the agent's first call, so that an address which is added just after that call counts as new.
    this.#look();
  }

  tick(): void {
    const { canRepeatPrimary, canRepeatDemotion } = this.#options.hooks;
    if (canRepeatPrimary) this.#gained.clear();
    else this.#known.clear();
    if (canRepeatPrimary || canRepeatDemotion) this.#look();
  }

  async #readAddresses(): Promise<void> {
    const { hostAddresses, hooks, log } = this.#options;
    const present = await hostAddresses?.().catch((error: unknown) => {
      log.debug(`could not read this host's addresses: ${describeError(error)}`);
    });
    if (present === undefined) return;
    const previous = this.#previous ?? present;
    this.#previous = present;
    if (hooks.canRepeatPrimary) this.#noticeLosses(present);
    else this.#noticeGains(present.filter((address) => !previous.includes(address)));
  }

  #noticeGains(added: readonly string[]): void {
    const { hooks, holdsLease, log } = this.#options;
    const addresses = added.filter((address) => !this.#gained.has(address));
    if (addresses.length === 0 || !hooks.canRepeatDemotion || holdsLease()) return;
    for (const address of addresses) this.#gained.add(address);
    log.info(`running pg_replica.on_role_change again, because this host has gained ${addresses.join(", ")}`);
    hooks.repeatRole();
  }

  #noticeLosses(present: readonly string[]): void {
    const { clock } = this.#options;
    for (const [address, loss] of this.#known) {
      if (loss === null) this.#known.set(address, { successfulCalls: 0, callAtMs: clock.now() });
    }
    for (const address of present) this.#known.set(address, null);
    this.#restore();
  }

  async #callHook(): Promise<void> {
    const { hooks, isWritable, log, clock } = this.#options;
    const due = [...this.#known].flatMap(([address, loss]) =>
      loss !== null && loss.callAtMs <= clock.now() ? [{ address, loss }] : [],
    );
    if (due.length === 0 || !isWritable()) return;
    const addresses = due.map(({ address }) => address).join(", ");
    log.info(`running pg_replica.on_role_change again, because this host no longer has ${addresses}`);
    const hasSucceeded = await hooks.repeatPrimary(isWritable);
    for (const { address, loss } of due) {
      loss.callAtMs = clock.now() + retryAfterMs;
      if (hasSucceeded) loss.successfulCalls++;
      if (loss.successfulCalls >= maxSuccessfulCalls && this.#known.get(address) === loss) this.#known.delete(address);
    }
  }
}
