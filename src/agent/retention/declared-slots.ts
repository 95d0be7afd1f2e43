/** Creates the slots of the cluster configuration on the primary. From there they are carried like any other slot. */

import { describeError } from "../../control/errors.js";
import { type LocalSlot, slotNamed } from "../../control/retention/slot-rules.js";
import type { SlotConfig } from "../../control/state/config.js";
import { noSlots } from "../../control/state/retention.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Token } from "../../control/values/token.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import type { LocalSlots } from "./local-slots.js";

/** Each failure is an error in the server log. */
const retryMs = 10_000;

export class DeclaredSlots {
  readonly #local: LocalSlots;
  readonly #onCreated: () => void;
  readonly #attempts = new Map<string, { readonly retryAtMs: number; readonly error: string | undefined }>();

  /** @param onCreated records a new slot at once, because a primary that did not know of it would create it again */
  constructor(local: LocalSlots, onCreated: () => void = () => undefined) {
    this.#local = local;
    this.#onCreated = onCreated;
  }

  /** Starts creating the missing slots without waiting for them. */
  reconcile(listing: SlotListing): Finding[] {
    const { state, clock } = this.#local.context;
    return Object.entries(state().config?.document.slots ?? {}).flatMap(([name, config]) => {
      const finding = (problem: string, fix: string) => [
        warning("slots", name, `declared replication slot "${name}" ${problem}`, fix),
      ];
      const present = slotNamed(listing.slots, name);
      if (present?.isInvalid ?? state().slots?.lost.includes(name)) {
        return finding(
          "was lost",
          "Drop the slot if it exists, create it on the primary, and resynchronize its consumer.",
        );
      }
      if (present !== undefined) {
        if (isAsDeclared(present, config)) return [];
        return finding(
          "exists with another type or plugin",
          "Correct the declaration, or drop the slot on the primary.",
        );
      }
      const { retryAtMs = 0, error } = this.#attempts.get(name) ?? {};
      if (clock.now() >= retryAtMs) void this.#create(name, config, error);
      return error === undefined
        ? []
        : finding(`could not be created: ${error}`, "Correct the cause or the declaration.");
    });
  }

  /** For the first primary of a former standby cluster. A new logical slot would hide from its consumer what it has missed. */
  async recordLostInSwap(token: Token): Promise<void> {
    const { state, submit } = this.#local.context;
    const { origin, slots, config } = state();
    const lost = Object.entries(config?.document.slots ?? {}).flatMap(([name, { type }]) =>
      type === "logical" ? name : [],
    );
    if (origin === undefined || slots !== undefined || lost.length === 0) return;
    const text = `These replication slots are lost, because a standby cluster carries none: ${lost.join(", ")}.`;
    const outcome = await submit({ type: "recordSlots", token, record: { ...noSlots, version: 1, lost }, text });
    if (!outcome.ok) throw new Error(outcome.message);
  }

  async #create(name: string, config: SlotConfig, lastError: string | undefined): Promise<void> {
    const { log, clock } = this.#local.context;
    this.#attempts.set(name, { retryAtMs: Number.POSITIVE_INFINITY, error: lastError });
    let error: string | undefined;
    try {
      if (!(await this.#local.hasRoom())) throw new Error("max_replication_slots is too low");
      await this.#local.access.create(name, config);
      log.info(`created ${config.type} replication slot "${name}"`);
      this.#onCreated();
    } catch (cause) {
      error = describeError(cause);
    }
    this.#attempts.set(name, { retryAtMs: clock.now() + retryMs, error });
  }
}

function isAsDeclared({ logical }: LocalSlot, config: SlotConfig): boolean {
  return logical?.plugin === (config.type === "logical" ? config.plugin : undefined);
}
