/** A cluster that has grown to three data nodes acknowledges no commit with a single copy, unless an operator chooses that. */
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";

export class SecondCopy {
  #isPromised = false;

  get isPromised(): boolean {
    return this.#isPromised;
  }

  committed(command: Command, { members, leaving, durability, config }: ControlState): void {
    const ordinary = members.filter(
      ({ id, kind, tags }) => kind === "data" && !leaving.includes(id) && !tags.nofailover && !tags.nosync,
    );
    const isWaived =
      durability.inForce === null ||
      config?.document.quorum?.strict === false ||
      (command.type === "beginSetChange" && command.text.startsWith("An operator accepted"));
    if (isWaived || new Set(ordinary.map(({ name }) => name)).size < 3) this.#isPromised = false;
    else if (command.type === "settleSetChange" && durability.acks > 0) this.#isPromised = true;
  }
}
