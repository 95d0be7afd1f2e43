/** Tells from a node's successive views when its server last got further with a shutdown, a re-clone or the replay after a start. */
import type { Millis } from "../../raft/types.js";
import { compareLsn, type Lsn } from "../values/lsn.js";
import type { NodeView } from "./node-view.js";

export class ServerProgress {
  readonly #now: () => Millis;
  #advancedAtMs: Millis;
  #shutdownAtMs: Millis | undefined;
  /** The highest so far, because a server that keeps crashing and repeats its work makes no progress. */
  #lsn: Lsn = "0/0";
  #percent = 0;

  constructor(now: () => Millis) {
    this.#now = now;
    this.#advancedAtMs = now();
  }

  readonly advancedAtMs = (): Millis => this.#advancedAtMs;

  note({ self, members }: NodeView): void {
    const shutdownAtMs = self.shutdownAdvancedAtMs ?? this.#shutdownAtMs;
    const own = members.find(({ id }) => id === self.id);
    const lsn = self.startupLsn ?? self.replayLsn ?? "0/0";
    // A standby that streams replays for ever, whether or not it does what it is awaited for.
    const hasReplayed = own?.upstream === null && self.state !== "streaming" && compareLsn(lsn, this.#lsn) > 0;
    const percent = own?.rejoinPercent ?? 0;
    if (shutdownAtMs !== this.#shutdownAtMs || hasReplayed || percent > this.#percent) this.#advancedAtMs = this.#now();
    this.#shutdownAtMs = shutdownAtMs;
    if (hasReplayed) this.#lsn = lsn;
    this.#percent = Math.max(this.#percent, percent);
  }
}
