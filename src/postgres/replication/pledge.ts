/** Stops streaming, proves that it cannot resume, and reports the final replay position. */

import { setTimeout as sleep } from "node:timers/promises";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { ServerAccess, ServerStatus } from "../access/types.js";
import { generationSetting, type ServerContext, valueInAutoConf } from "../config/configure.js";
import { leaveArchive } from "../config/restore-command.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";
import { signalUnlessGone } from "../os/processes.js";
import type { HandedWal } from "../wal/handed-wal.js";
import type { ExpectedMarker, MarkerReader } from "./marker-reader.js";
import {
  describeMissing,
  nextPledgeStage,
  type PledgeObservation,
  type PledgeRules,
  type PledgeStage,
  parkedWaitEvent,
} from "./pledge-proof.js";

export interface PledgeResult {
  readonly lsn: Lsn;
  readonly timeline: number;
  readonly markerToken: Token | null;
  readonly lastPrimaryLsn: Lsn | null;
  /** The end of WAL that the server has received but cannot replay. */
  readonly damagedUpTo?: Lsn;
}

export interface PledgeOptions {
  readonly waitLsn: Lsn | null;
  readonly waitMs: number;
  readonly deadlineMs: number;
  /** Resolves when the pledge is on disk. The configuration is written meanwhile, but not reloaded. */
  readonly recorded?: Promise<void>;
  /** Keep recovery_min_apply_delay. A delayed standby then only stops its receiver, and its position is not final. */
  readonly keepsDelay?: boolean;
  readonly expectedMarker?: ExpectedMarker;
}

/** How long replay may take before the readers that could block it are terminated. */
const readerGraceMs = 200;
const pollMs = 2;

export async function pledge(
  context: ServerContext,
  marker: MarkerReader,
  handedWal: HandedWal,
  options: PledgeOptions,
): Promise<PledgeResult> {
  const { access, configurator, log } = context;
  if (options.waitLsn !== null && options.keepsDelay !== true) {
    await waitForReplay(access, options.waitLsn, options.waitMs);
  }
  const deadline = new Deadline(options.deadlineMs);
  await access.cancelAbandoned();
  const start = await standbyStatus(access);
  const { applyDelayMs, configFile, reloadGeneration } = start.settings;
  const liftsDelay = applyDelayMs > 0 && options.keepsDelay !== true;
  const files = await configurator.fileSettings();
  const generation = configurator.nextGeneration(reloadGeneration);
  await access.configure({
    primary_conninfo: "",
    ...leaveArchive(files, configFile, log),
    ...(liftsDelay ? { recovery_min_apply_delay: "0" } : {}),
    ...generationSetting(generation),
  });
  await options.recorded;
  await configurator.reload();
  const stream = new StreamEnd(context, handedWal, deadline, start);
  if (applyDelayMs > 0 && !liftsDelay) await stream.stopReceiver();
  else await stream.prove({ generation, parkedWaitEvent });
  await handedWal.forget();
  if (liftsDelay) {
    await configurator.apply({ recovery_min_apply_delay: valueInAutoConf(files, "recovery_min_apply_delay") });
  }
  const end = await standbyStatus(access);
  const markerToken = await marker.find(end, options.expectedMarker);
  return { lsn: end.replayLsn, timeline: end.timeline, markerToken, lastPrimaryLsn: stream.lastPrimaryLsn };
}

async function standbyStatus(access: ServerAccess): Promise<ServerStatus & { readonly replayLsn: Lsn }> {
  const status = await access.status();
  if (!status.inRecovery || !status.replayLsn) {
    throw new ServerError("SERVER_STATE", "cannot pledge because the server is not in recovery");
  }
  return { ...status, replayLsn: status.replayLsn };
}

/**
 * Waits up to `waitMs` for replay to reach `lsn`. A timeout is harmless, because the leader compares positions anyway.
 */
async function waitForReplay(access: ServerAccess, lsn: Lsn, waitMs: number): Promise<void> {
  const deadline = new Deadline(waitMs);
  while (compareLsn((await standbyStatus(access)).replayLsn, lsn) < 0 && !deadline.passed) await sleep(pollMs);
}

/** Drives a standby whose upstream has been cleared to the end of its WAL. */
class StreamEnd {
  readonly #context: ServerContext;
  readonly #handedWal: HandedWal;
  readonly #deadline: Deadline;
  #readerGrace = new Deadline(readerGraceMs);
  /** The primary's WAL position as the receiver last heard it. */
  lastPrimaryLsn: Lsn | null;

  constructor(context: ServerContext, handedWal: HandedWal, deadline: Deadline, start: ServerStatus) {
    this.#handedWal = handedWal;
    this.#context = context;
    this.#deadline = deadline;
    this.lastPrimaryLsn = start.receiver?.latestEndLsn ?? null;
  }

  async prove(rules: PledgeRules): Promise<void> {
    const { configurator } = this.#context;
    let stage: PledgeStage = { kind: "ending" };
    let observed: PledgeObservation | null = null;
    while (stage.kind !== "proven") {
      if (this.#deadline.passed) throw this.#timedOut(describeMissing(stage, observed, rules));
      observed = await this.#poll();
      const step: { stage: PledgeStage; wake: boolean } = nextPledgeStage(stage, observed, rules);
      stage = step.stage;
      if (step.wake) await configurator.apply(generationSetting(configurator.nextGeneration()));
      if (stage.kind !== "proven" && stage.kind !== "ended") await sleep(pollMs);
    }
  }

  /** Stops only the receiver, without waiting for replay or terminating readers. */
  async stopReceiver(): Promise<void> {
    for (;;) {
      const { receiver } = await this.#context.access.status();
      if (receiver === undefined) return;
      if (this.#deadline.passed) throw this.#timedOut(`the WAL receiver ${receiver.pid} has not exited`);
      signalUnlessGone(receiver.pid, "SIGTERM");
      await sleep(pollMs);
    }
  }

  #timedOut(why: string): ServerError {
    return new ServerError("PLEDGE_NOT_PROVEN", `no pledge within ${this.#deadline.totalMs} ms: ${why}`);
  }

  async #poll(): Promise<PledgeObservation> {
    const { access } = this.#context;
    const startupGeneration = await access.startupGeneration();
    const status = await standbyStatus(access);
    const { receiver, replayPaused, startupWaitEvent, settings, replayLsn, receiveLsn } = status;
    const hasHandedWal = this.#handedWal.isPending(status.timeline, replayLsn);
    this.lastPrimaryLsn = receiver?.latestEndLsn ?? this.lastPrimaryLsn;
    if (receiver !== undefined) signalUnlessGone(receiver.pid, "SIGTERM");
    if (replayPaused) await access.resumeReplay();
    if (startupWaitEvent !== parkedWaitEvent && this.#readerGrace.passed) await this.#terminateReaders();
    return {
      startupGeneration,
      configurationCleared: settings.primaryConninfo === "" && !settings.hasRestoreCommand,
      receiverPid: receiver?.pid ?? null,
      startupWaitEvent: startupWaitEvent ?? null,
      replayedAllReceived: !hasHandedWal && (!receiveLsn || compareLsn(replayLsn, receiveLsn) >= 0),
    };
  }

  async #terminateReaders(): Promise<void> {
    this.#readerGrace = new Deadline(readerGraceMs);
    const count = await this.#context.access.terminateReaders();
    if (count > 0) this.#context.log("warning", `terminated ${count} sessions whose transactions could block replay`);
  }
}
