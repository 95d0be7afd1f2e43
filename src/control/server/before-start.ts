/** What `prepare` does before a start of the server, and in which order. The command and the simulator carry out the steps. */

export type StartStep =
  /** Find the server's programs, and request a re-clone if the data directory was emptied. */
  | "locate"
  /** Repair and read the configuration, which may name another state directory. */
  | "configure"
  /** Run a blocked agent until it lifts the hold or requests a rejoin. */
  | "hold"
  /** Carry out any pending rejoin, and make the data fit to start. */
  | "repair"
  /** Delay the start if the last one failed and the cluster needs this node's vote. */
  | "vote"
  | "discardTicket"
  /** Write a start ticket for the first start of an adopted database, if it needs one. */
  | "adopt"
  /** Ask the cluster for the restart permit, and write a start ticket if it is granted. */
  | "claim"
  | "noteVolumes";

/** Each call reads the files again, because steps and agents change them. */
export interface StartFacts {
  isEmptied(): boolean;
  isHeld(): boolean;
  isRejoinPending(): boolean;
  hasTicket(): boolean;
  /** True if the server was stopped for a restart in place. */
  hasRestartNote(): boolean;
}

/** The server may start when the steps have ended. */
export function* stepsBeforeStart(facts: StartFacts): Generator<StartStep, void> {
  for (let wasHeld = false; ;) {
    const ending: Ending = yield* pass(facts, wasHeld);
    if (ending === "start") return;
    wasHeld = ending === "released";
  }
}

/**
 * How a pass ends. "released" means that a hold has ended, and needs another pass, since the data, settings and
 * binaries may have changed.
 */
type Ending = "start" | "again" | "released";

function* pass(facts: StartFacts, wasHeld: boolean): Generator<StartStep, Ending> {
  // Check for a hold after each of these steps, before anything reads the data. It may be half converted or half
  // swapped.
  for (const step of ["locate", "configure"] as const) {
    yield step;
    if (facts.isEmptied() || !facts.isHeld()) continue;
    yield "discardTicket";
    yield "hold";
    return "released";
  }
  yield "repair";
  if (facts.isHeld()) return "again";
  yield "vote";
  // Keep only a ticket that the blocked agent has just written. Any other may come from a snapshot, after which the
  // server has written more WAL.
  if (!wasHeld || !facts.hasTicket()) {
    yield "discardTicket";
    yield "adopt";
    if (!facts.hasTicket() && facts.hasRestartNote()) yield "claim";
  }
  yield "noteVolumes";
  // Check once more, because the agents of the last steps accept "reinit", and may have learned of a restore or
  // upgrade.
  return facts.isRejoinPending() || facts.isHeld() ? "again" : "start";
}
