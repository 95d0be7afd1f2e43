/** Creates the slots of the cluster configuration on the primary. From there they are carried like any other slot. */

import { describeError } from "../../control/errors.js";
import { declaredLogicalSlots, type LocalSlot, slotNamed } from "../../control/retention/slot-rules.js";
import type { SlotConfig } from "../../control/state/config.js";
import { noSlots } from "../../control/state/retention.js";
import { type Finding, warning } from "../../control/values/findings.js";
import { type Token, tokensEqual } from "../../control/values/token.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import type { LocalSlots } from "./local-slots.js";

/** Each failure is an error in the server log. */
const retryMs = 10_000;

interface Attempt {
  /** Infinite while the slot is being created. */
  readonly retryAtMs: number;
  readonly error: string | undefined;
  /** The promotion under which it began. Absent once a round has dealt with its result. */
  readonly token?: Token;
}

export class DeclaredSlots {
  readonly #local: LocalSlots;
  readonly #onAttemptEnded: () => void;
  readonly #attempts = new Map<string, Attempt>();

  /** @param onAttemptEnded asks for another round, which records the result */
  constructor(local: LocalSlots, onAttemptEnded: () => void = () => undefined) {
    this.#local = local;
    this.#onAttemptEnded = onAttemptEnded;
  }

  /** Starts creating the missing slots without waiting for them. */
  async reconcile(listing: SlotListing, token: Token): Promise<Finding[]> {
    const findings: Finding[] = [];
    for (const [name, config] of Object.entries(this.#local.context.state().config?.document.slots ?? {})) {
      const present = slotNamed(listing.slots, name);
      const fault = await this.#reconcileSlot(name, config, present, token);
      if (fault) findings.push(warning("slots", name, `declared replication slot "${name}" ${fault[0]}`, fault[1]));
    }
    return findings;
  }

  async #reconcileSlot(
    name: string,
    config: SlotConfig,
    present: LocalSlot | undefined,
    token: Token,
  ): Promise<[problem: string, fix: string] | null> {
    const { state, clock } = this.#local.context;
    const { retryAtMs = 0, error, token: begunUnder } = this.#attempts.get(name) ?? {};
    if (begunUnder !== undefined) {
      // The listing may be older than the attempt's result, so only the next round judges the slot.
      if (Number.isFinite(retryAtMs)) {
        if (error !== undefined && tokensEqual(begunUnder, token)) await this.#forgetUnlessPresent(name, token);
        this.#attempts.set(name, { retryAtMs, error });
      }
    } else if (present?.isInvalid ?? state().slots?.lost.includes(name)) {
      return ["was lost", "Drop the slot if it exists, create it on the primary, and resynchronize its consumer."];
    } else if (present === undefined && clock.now() >= retryAtMs) {
      // The slot counts as lost until it is carried. Otherwise a successor would create it again, at a later position.
      if (config.type === "logical") await this.#recordLost(token, (lost) => [...lost, name]);
      void this.#create(name, config, token, error);
    }
    if (present === undefined)
      return error === undefined ? null : [`could not be created: ${error}`, "Correct the cause or the declaration."];
    if (isAsDeclared(present, config)) return null;
    return ["exists with another type or plugin", "Correct the declaration, or drop the slot on the primary."];
  }

  /** Allows another attempt. One that failed can still have created the slot, for example if its connection broke. */
  async #forgetUnlessPresent(name: string, token: Token): Promise<void> {
    if (!this.#local.context.state().slots?.lost.includes(name)) return;
    if (slotNamed((await this.#local.access.list()).slots, name) !== undefined) return;
    await this.#recordLost(token, (lost) => lost.filter((other) => other !== name));
  }

  async #recordLost(token: Token, change: (lost: readonly string[]) => string[]): Promise<void> {
    const { state, submit } = this.#local.context;
    const previous = state().slots ?? { ...noSlots, isChecked: true };
    const record = { ...previous, version: previous.version + 1, lost: change(previous.lost) };
    const outcome = await submit({ type: "recordSlots", token, record, text: "" });
    if (!outcome.ok) throw new Error(outcome.message);
  }

  /** For the first primary of a former standby cluster. A new logical slot would hide from its consumer what it has missed. */
  async recordLostInSwap(token: Token): Promise<void> {
    const { state, submit } = this.#local.context;
    const { origin, slots } = state();
    const lost = declaredLogicalSlots(state());
    if (origin === undefined || slots !== undefined || lost.length === 0) return;
    const text = `These replication slots are lost, because a standby cluster carries none: ${lost.join(", ")}.`;
    const outcome = await submit({ type: "recordSlots", token, record: { ...noSlots, version: 1, lost }, text });
    if (!outcome.ok) throw new Error(outcome.message);
  }

  async #create(name: string, config: SlotConfig, token: Token, lastError: string | undefined): Promise<void> {
    const { log, clock } = this.#local.context;
    this.#attempts.set(name, { retryAtMs: Number.POSITIVE_INFINITY, error: lastError, token });
    let error: string | undefined;
    try {
      if (!(await this.#local.hasRoom())) throw new Error("max_replication_slots is too low");
      await this.#local.access.create(name, config);
      log.info(`created ${config.type} replication slot "${name}"`);
    } catch (cause) {
      error = describeError(cause);
    }
    this.#attempts.set(name, { retryAtMs: clock.now() + retryMs, error, token });
    this.#onAttemptEnded();
  }
}

function isAsDeclared({ logical }: LocalSlot, config: SlotConfig): boolean {
  return logical?.plugin === (config.type === "logical" ? config.plugin : undefined);
}
