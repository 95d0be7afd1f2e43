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
  for (let wasHeld = false; ; ) {
    const ending: Ending = yield* pass(facts, wasHeld);
    if (ending === "start") return;
    wasHeld = ending === "released";
  }
}

/** "released" also means another pass, since a hold can end with other data, settings and binaries. */
type Ending = "start" | "again" | "released";

function* pass(facts: StartFacts, wasHeld: boolean): Generator<StartStep, Ending> {
  // A hold comes before anything reads the data, which may be half converted or half swapped.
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
  // Any ticket but the blocked agent's may come from a snapshot, after which the server has written more WAL.
  if (!wasHeld || !facts.hasTicket()) {
    yield "discardTicket";
    yield "adopt";
    if (!facts.hasTicket() && facts.hasRestartNote()) yield "claim";
  }
  yield "noteVolumes";
  // The agents of the last steps accept "reinit", and may have learned of a restore or upgrade.
  return facts.isRejoinPending() || facts.isHeld() ? "again" : "start";
}
