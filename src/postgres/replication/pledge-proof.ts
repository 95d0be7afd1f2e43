/**
 * Proves that streaming has ended permanently and that replay is finished. The proof is a pure function of a series of
 * polls, and needs three facts:
 *
 * A. The startup process has read the configuration without an upstream, so it cannot request a receiver for the old
 * one. It reports this itself, in shared memory.
 *
 * B. There is no receiver.
 *
 * C. After A and B, the startup process is parked in its retry sleep. It sleeps there only with no receiver running or
 * requested, so no receiver can come back.
 *
 * C leaves one gap. The startup process may go to sleep right after its receiver has died, before reading the rest of
 * what that receiver wrote. This happens only if its previous attempt failed less than wal_retrieve_retry_interval ago.
 * So C suffices only if replay has reached the end of the received WAL, which it never does if that end lies inside a
 * record. Otherwise the process is woken once more and must be seen parked again, because it reads all of pg_wal
 * between two sleeps.
 */

/** The startup process's wait event during restore_command, from PostgreSQL 15 on. It does nothing else meanwhile. */
export const archiveWaitEvent = "RestoreCommand";

export interface PledgeObservation {
  /** The generation that the startup process has acknowledged. */
  readonly startupGeneration: number;
  readonly configurationCleared: boolean;
  readonly receiverPid: number | null;
  readonly startupWaitEvent: string | null;
  /** Nothing was received since the server started, or replay has reached the end of it. */
  readonly replayedAllReceived: boolean;
}

export type PledgeStage =
  | { readonly kind: "ending" }
  /** A and B were seen in an earlier poll. */
  | { readonly kind: "ended" }
  /** The startup process was parked before the end of the received WAL, and has been woken by a second reload. */
  | { readonly kind: "woken"; readonly generation: number }
  | { readonly kind: "proven" };

export interface PledgeRules {
  readonly generation: number;
  readonly parkedWaitEvent: string;
}

export type PledgeStep = { readonly stage: PledgeStage; readonly wake: boolean };

/** Advances the proof by one poll. If `wake` is set, the caller must reload with the next generation. */
export function nextPledgeStage(stage: PledgeStage, observed: PledgeObservation, rules: PledgeRules): PledgeStep {
  const stay = { stage, wake: false };
  const ended =
    observed.configurationCleared && observed.receiverPid === null && observed.startupGeneration >= rules.generation;
  if (stage.kind === "proven") return stay;
  if (!ended) return { stage: { kind: "ending" }, wake: false };
  if (stage.kind === "ending") return { stage: { kind: "ended" }, wake: false };
  if (observed.startupWaitEvent !== rules.parkedWaitEvent) return stay;
  if (observed.replayedAllReceived) return { stage: { kind: "proven" }, wake: false };
  if (stage.kind === "ended") {
    return { stage: { kind: "woken", generation: rules.generation + 1 }, wake: true };
  }
  return observed.startupGeneration >= stage.generation ? { stage: { kind: "proven" }, wake: false } : stay;
}

/** What is still missing, for the error at the deadline. */
export function describeMissing(stage: PledgeStage, observed: PledgeObservation | null, rules: PledgeRules): string {
  if (observed === null) return "the server's state has not been read";
  const missing: string[] = [];
  if (!observed.configurationCleared)
    missing.push("primary_conninfo or restore_command is still set (on the command line?)");
  if (observed.startupGeneration < rules.generation) {
    const why = observed.startupWaitEvent === archiveWaitEvent ? ": it is waiting for restore_command" : "";
    missing.push(`the startup process has not read the configuration (generation ${rules.generation})${why}`);
  }
  if (observed.receiverPid !== null) missing.push(`the WAL receiver ${observed.receiverPid} is still running`);
  if (missing.length === 0) {
    const where = observed.startupWaitEvent ?? "running";
    missing.push(`replay is not finished (startup process: ${where}; ${stage.kind})`);
  }
  return missing.join("; ");
}

/** The wait event of a startup process that has replayed all WAL it can find, with no receiver running or requested. */
export const parkedWaitEvent = "RecoveryRetrieveRetryInterval";
