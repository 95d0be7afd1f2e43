/** A subscription may have confirmed any write that quorum mode promised, so it must not run on data that lacks one. */
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { Violation } from "../../engine/violation.js";
import type { Server } from "../../world/postgres/server.js";
import { type Branch, holds } from "../../world/postgres/wal.js";

interface Place {
  readonly branch: Branch;
  readonly at: number;
}

export class SubscriptionChecks {
  /** The last promised write whose loss an operator has accepted, until a primary opens with it. */
  #waived: Place | null = null;
  readonly #disabledAt: Place[] = [];
  #isAccepted = false;

  waived(promised: Place | null): void {
    this.#waived = promised ?? this.#waived;
  }

  committed(command: Command, before: ControlState, state: ControlState): void {
    if (command.type === "commitGeneration" || state.standby !== undefined) this.#waived = null;
    this.#isAccepted ||=
      (before.phase.kind === "recruit" && before.phase.allowDataLoss) || state.origin?.planned === false;
  }

  disabled({ id, branch, written }: Server): void {
    this.#disabledAt.push({ branch, at: written });
    if (this.#isAccepted) return;
    throw new Violation("needless-disabling", `node ${id} disables its subscriptions, although no loss was accepted`);
  }

  opening(server: Server): void {
    const has = ({ branch, at }: Place) => holds(server.branch, server.written, branch, at);
    if (this.#waived === null || this.#disabledAt.some(has)) return;
    if (!has(this.#waived)) {
      const text = `node ${server.id} opens with its subscriptions enabled, but lacks the write at ${this.#waived.at}`;
      throw new Violation("subscription-skips", text);
    }
    this.#waived = null;
  }
}
