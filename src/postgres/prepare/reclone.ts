/**
 * Replaces the node's data with a clone. Usable data is deleted only after a base backup of the source
 * has succeeded: the clone itself if it fits beside the old data, and otherwise a trial backup that is discarded. A clone
 * that would not fit even in place of the old data is not begun. Unless an operator has asked for the clone, a bad checksum
 * fails either backup (invariant last-copy-is-kept).
 *
 * For example, a node and its source each hold 400 GB.
 *
 * - With 1 TB free, the clone is written beside the old data, which is deleted once the clone is complete.
 * - With 100 GB free, a trial backup comes first. The old data is deleted only if the trial succeeds.
 * - With 100 GB free and a source that has grown to 600 GB, the node keeps its data and reports the shortage.
 *
 * The clone can also come from the clone command or the backup repository. Its page checksums are then not verified. If it needs
 * a trial backup, that reads the primary, which is the fallback if the method fails.
 *
 * The old data is in PGDATA, or in `rejoin.staging` if a rewind was begun. The clone is written to `rejoin.stagingNew`. The old
 * data is *intact* while nothing has changed it, and *recoverable* if it is intact or its rewind can be repeated.
 */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import {
  type CloneRequest,
  type CloneSource,
  chooseCloneSources,
  considersStandbys,
  describeCloneSource,
} from "../../control/server/clone-source.js";
import { isUnable } from "../../control/values/unable.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { type Layout, wasPostponed, without } from "../../lifecycle/record.js";
import { removeFileDurably } from "../../storage/durable-file.js";
import { errorCode } from "../../storage/errors.js";
import { deleteEntries, makeDirectory, moveIn, ownEntries } from "../directory/entries.js";
import { surveyLayout } from "../directory/layout.js";
import { removeDataIn } from "../directory/strays.js";
import { DamagedPagesError, runBaseBackup, ToolError } from "../server/tools.js";
import { damageAcceptedFile } from "../state-files.js";
import { leaveCopiedWalToItsSource } from "../wal/archive-status.js";
import { runTrialBackup, whyNotClonable } from "./clone-check.js";
import { type DoubtfulDatabase, findDoubtful, recordDoubtful } from "./doubtful-databases.js";
import { PrepareError } from "./errors.js";
import { keepDivergedWal } from "./keep-wal.js";
import { completeStandbyBackup, findStandbys, restoreBackup, type Standby } from "./other-sources.js";
import { replacedByReclone } from "./reclone-room.js";
import type { Rejoin } from "./rejoin.js";
import { cloneRepository } from "./repository.js";
import { NoRoomError, Room } from "./room.js";
import type { Source } from "./source.js";
import { emptySpaces, incoming, settleVolume, spaceMapping } from "./spaces.js";
import { isDamageAccepted } from "./state.js";

const pollMs = 2000;
/**
 * How long to wait before cloning a damaged source again. Each attempt reads all of it, only to see whether it was
 * repaired.
 */
const retryDamagedMs = 600_000;

/** One way of filling the staging directory. */
interface Method {
  readonly name: string;
  /** The server that is cloned. For the clone command it is the primary, which is the fallback. */
  readonly server: Source;
  /** True if tablespaces are written to their final directories, which must then be empty. */
  readonly isInPlace: boolean;
  /** True if the clone may share blocks with a snapshot. */
  readonly maySaveSpace?: boolean;
  /** True if it continues in `Rejoin.resumable`. */
  readonly isResumable?: boolean;
  /** See `Destination.walBytes`. */
  readonly walBytes?: () => Promise<number>;
  readonly run: () => Promise<void>;
}

/** A method that has succeeded, and the databases that may be wrong because they were copied or moved during the backup. */
type Cloned = Method & { readonly doubtful: readonly DoubtfulDatabase[] };

/** Resolves with the name of what was cloned, once the clone is complete and the old data is gone. */
export async function reclone(rejoin: Rejoin, asked: RejoinIntent, reason: string): Promise<string> {
  let intent = asked;
  rejoin.removeScratch();
  // After a failed clone, also check that the source can read all of its files.
  const check = { isStopped: true, files: wasPostponed(rejoin.record, intent.token, "copy-failed") };
  const { readSetting = async () => "" } = rejoin.options;
  const command = await readSetting("pg_replica.clone_command");
  const cloneFrom = (await readSetting("pg_replica.clone_from")).toLowerCase();
  const preferences = {
    requested: intent.cloneSource,
    nearby: intent.nearby,
    suspects: intent.suspects,
    hasCommand: command !== "",
    prefersStandby: cloneFrom === "standby",
    repository: cloneRepository(rejoin.pgdata) && {
      isPreferred: cloneFrom === "repository",
      isBegun: existsSync(rejoin.resumable),
    },
    isRetry: intent.unfinished !== undefined || (rejoin.journal?.phase === "rebuild" && !rejoin.options.isEmptied),
  };
  let isRefused = false;
  const whyNot = async ({ node, dsn }: Pick<Source, "node" | "dsn">) => {
    const why = clonesOnlyPrimary({ ...preferences, primary: node }) ? await whyNotClonable(dsn, check) : null;
    isRefused = why !== null;
    return isRefused ? `it cannot be cloned: ${why}` : null;
  };
  const source = await rejoin.findSource(intent, whyNot).catch(async (error: unknown) => {
    if (isRefused && rejoin.isIntact()) await rejoin.notePostponed(intent, "copy-failed");
    throw error;
  });
  if (rejoin.record.damagedSource !== source.node) await forgetDamagedSource(rejoin);
  if (isDamageAccepted(rejoin.stateDir)) intent = { ...asked, isRequested: true };
  await requireClearance(rejoin, intent, source, reason);
  rejoin.options.log("warning", `full copy: ${reason.replace(/\s*\n\s*/g, " ")}`);
  await keepDivergedWal(rejoin, intent, source);
  const layout = await planLayout(rejoin, source);
  const request = { ...preferences, primary: source.node };
  const standbys = considersStandbys(request) ? await findStandbys(rejoin, intent, source) : [];
  const methods = chooseCloneSources(request, standbys).map((choice) =>
    methodOf(choice, { rejoin, intent, primary: source, layout, command }),
  );
  let used: Cloned;
  try {
    used = await cloneFromFirst(rejoin, intent, methods, layout);
  } catch (error) {
    if (error instanceof PrepareError || errorCode(error) === "TOOL_NOT_FOUND") throw error;
    rejoin.removeScratch();
    // Continue in this run after a switchover: exiting would also stop the vote-only agent, which the election may need.
    const next = await rejoin.findSource(intent);
    if (next.node !== source.node || next.timeline !== source.timeline) {
      return reclone(rejoin, asked, `${source.node} is not the primary any more: ${describeError(error)}`);
    }
    const isDamaged = error instanceof DamagedPagesError;
    if (!rejoin.isIntact()) {
      if (!isDamaged) throw error;
      await awaitDecision(rejoin, intent, source, error);
      return reclone(rejoin, asked, reason);
    }
    await rejoin.notePostponed(intent, "copy-failed");
    if (isDamaged) await rejoin.notePostponed(intent, "source-damaged");
    const from = describeCloneSource(intent.cloneSource, cloneRepository(rejoin.pgdata) !== null);
    const what = intent.cloneSource === undefined ? source.node : `from ${from}`;
    const message = `could not clone ${what}, so this node keeps its data: ${describeError(error)}`;
    throw new PrepareError("PREPARE_SOURCE_NOT_READY", message, { cause: error });
  }
  await recordDoubtful(rejoin.stateDir, used.doubtful);
  const settle = (name: string, volume: string) =>
    settleVolume(rejoin.stagingNew, name, incoming(rejoin.pgdata, volume), volume);
  for (const oid of used.isInPlace ? [] : used.server.tablespaces.keys())
    settle(join("pg_tblspc", oid), layout.tablespaces[oid] as string);
  if (layout.walDirectory !== null) settle("pg_wal", layout.walDirectory);
  leaveCopiedWalToItsSource(rejoin.stagingNew);
  return used.name;
}

/** The operator's consent was given for that source only. */
async function forgetDamagedSource(rejoin: Rejoin): Promise<void> {
  removeFileDurably(join(rejoin.stateDir, damageAcceptedFile));
  await rejoin.update((record) => without(record, "damagedSource"));
}

/**
 * Waits until the operator accepts the source's damaged pages, or the primary changes. The vote-only agent runs meanwhile,
 * and answers `doctor` and `reinit`.
 */
async function awaitDecision(rejoin: Rejoin, intent: RejoinIntent, source: Source, error: Error): Promise<void> {
  const { stateDir, options } = rejoin;
  const message = `cannot clone ${source.node}, because ${error.message}`;
  const ways = `Switch over to a sound standby, or repair these pages and restart this node. To copy them as they are, run "pg_replica reinit ${intent.node ?? "NODE"}", or create the file "${join(stateDir, damageAcceptedFile)}" if that cannot reach this node.`;
  await rejoin.update((record) => ({ ...record, damagedSource: source.node }));
  options.log("warning", `${message}. ${ways}`);
  const deadline = performance.now() + (options.sourceDeadlineMs ?? retryDamagedMs);
  while (!isDamageAccepted(stateDir) && (await rejoin.findSource(intent)).node === source.node) {
    if (performance.now() >= deadline) throw new PrepareError("PREPARE_REBUILD_FAILED", message, { cause: error });
    await sleep(pollMs);
  }
}

/**
 * Postpones a rewind that has turned into a re-clone, so that the agent requests the re-clone once it has passed its checks.
 * Standbys take turns to re-clone but not to rewind. This one needs no turn if another standby is already back.
 */
async function requireClearance(rejoin: Rejoin, intent: RejoinIntent, source: Source, reason: string): Promise<void> {
  if (!rejoin.isIntact()) return;
  const lacksTurn = intent.copyNeedsTurn && (await findStandbys(rejoin, intent, source)).length === 0;
  if (!lacksTurn && !intent.copyNeedsChecks) return;
  await rejoin.notePostponed(intent, "copy-failed");
  const duty = lacksTurn ? "take turns with the other standbys" : `first learn whether ${source.node} is sound`;
  throw new PrepareError("PREPARE_SOURCE_NOT_READY", `this node needs a re-clone, and must ${duty}: ${reason}`);
}

function clonesOnlyPrimary(request: CloneRequest): boolean {
  return !considersStandbys(request) && chooseCloneSources(request, [])[0]?.kind === "primary";
}

function methodOf(
  choice: CloneSource<Standby>,
  job: { rejoin: Rejoin; intent: RejoinIntent; primary: Source; layout: Layout; command: string },
): Method {
  const { rejoin, intent, primary, layout, command } = job;
  if (choice.kind === "command") {
    const run = () => restoreBackup(rejoin, intent, primary, layout, command);
    const isInPlace = Object.keys(layout.tablespaces).length > 0;
    return { name: "the clone command", server: primary, isInPlace, maySaveSpace: true, run };
  }
  const repository = choice.kind === "repository" ? cloneRepository(rejoin.pgdata) : null;
  if (repository !== null) {
    const run = async () => (await repository.open()).restore(job);
    const isInPlace = Object.keys(layout.tablespaces).length > 0;
    const walBytes = async () => (await repository.open()).walBytes(job);
    return { name: "the backup repository", server: primary, isInPlace, isResumable: true, walBytes, run };
  }
  const server = choice.kind === "standby" ? choice.standby : primary;
  const run = async () => {
    await takeBackup(rejoin, intent, server, layout);
    if (server !== primary) await completeStandbyBackup(rejoin, intent, primary);
  };
  return { name: server.node, server, isInPlace: false, run };
}

/** @throws the error of the last method */
async function cloneFromFirst(
  rejoin: Rejoin,
  intent: RejoinIntent,
  [method, ...others]: readonly Method[],
  layout: Layout,
): Promise<Cloned> {
  if (method === undefined) throw new Error("that source is not available");
  try {
    return { ...method, doubtful: await cloneWith(rejoin, intent, method, layout) };
  } catch (error) {
    if (others[0] === undefined) throw error;
    rejoin.options.log(
      "warning",
      `could not clone from ${method.name}, trying ${others[0].name}: ${describeError(error)}`,
    );
    rejoin.removeScratch();
    return cloneFromFirst(rejoin, intent, others, layout);
  }
}

async function planLayout(rejoin: Rejoin, source: Source): Promise<Layout> {
  const recorded = rejoin.record.layout;
  // Survey PGDATA if the old data has not been moved out of it, or if there is no record.
  const isInPlace = recorded === undefined || (rejoin.journal?.phase ?? "recover") === "recover";
  const before = isInPlace ? surveyLayout(rejoin.pgdata, rejoin.major()) : recorded;
  const layout = { ...before, tablespaces: await rejoin.placeSpaces(source, before) };
  await rejoin.update((record) => ({ ...record, layout }));
  return layout;
}

/** On success the clone is complete and the old data is gone. Returns the doubtful databases. */
async function cloneWith(
  rejoin: Rejoin,
  intent: RejoinIntent,
  method: Method,
  layout: Layout,
): Promise<DoubtfulDatabase[]> {
  const source = method.server;
  const examine = () => findDoubtful(rejoin.stagingNew, source.dsn, (text) => rejoin.options.log("warning", text));
  if (!method.isResumable) rejoin.removeResumable();
  const room = await measureRoom(rejoin, method, layout);
  const fitsBeside = rejoin.isRecoverable() && !method.isInPlace && room.isAmple;
  if (fitsBeside && (await cloneBesideOldData(rejoin, method))) {
    const doubtful = await examine();
    await deleteOldData(rejoin, layout);
    return doubtful;
  }
  await requireRoom(rejoin, method, layout, room);
  if (rejoin.isRecoverable()) {
    const cause = method.isInPlace
      ? "the tablespace directories must be empty"
      : "not enough space beside the old data";
    rejoin.info(`${cause}: taking a trial backup of ${source.node} before deleting the old data`);
    await runTrialBackup(
      rejoin.tool,
      source.dsn,
      rejoin.newMajor ?? layout.major,
      rejoin.options.maxRateKb ?? 0,
      intent.isRequested,
    );
  }
  await deleteOldData(rejoin, layout);
  await method.run();
  return examine();
}

/**
 * Measures the space for the clone. While the old data is usable, a failed measurement ends the attempt, because the
 * next attempt may succeed without putting that data at risk.
 */
async function measureRoom(rejoin: Rejoin, method: Method, layout: Layout): Promise<Room> {
  const destination = { ...layout, pgdata: rejoin.pgdata, walBytes: await method.walBytes?.() };
  return Room.measure(method.server.dsn, destination).catch((error: unknown) => {
    // Continue despite a missing privilege, because a base backup needs fewer privileges than the measurement.
    if (rejoin.isRecoverable() && errorCode(error) !== "42501") throw error;
    return Room.unknown(error, (text) => rejoin.options.log("warning", text));
  });
}

/** Returns false if there is not enough space. */
async function cloneBesideOldData(rejoin: Rejoin, method: Method): Promise<boolean> {
  try {
    await method.run();
    return true;
  } catch (error) {
    if (!(error instanceof ToolError) || !/No space left|quota exceeded/i.test(error.lastLines.join("\n"))) throw error;
    rejoin.removeScratch();
    return false;
  }
}

/**
 * Throws if the clone would not fit in place of the old data. A node that cannot start anyway first waits for space,
 * because its vote-only agent runs only as long as `prepare` does.
 */
async function requireRoom(rejoin: Rejoin, method: Method, layout: Layout, room: Room): Promise<void> {
  const staged = [...ownEntries.map((name) => join(rejoin.staging, name)), rejoin.resumable];
  const replaced = [...replacedByReclone(rejoin, layout), ...staged];
  const deadline = performance.now() + (rejoin.isIntact() ? 0 : (rejoin.options.sourceDeadlineMs ?? 60_000));
  for (let isFirst = true; ; isFirst = false) {
    const shortage = room.findShortage(replaced);
    if (shortage === null) return;
    if (!rejoin.isRecoverable() && (!shortage.isCertain || method.maySaveSpace)) {
      return rejoin.options.log("warning", shortage.message);
    }
    if (performance.now() >= deadline) throw new NoRoomError(shortage.message);
    if (isFirst) rejoin.info(`waiting: ${shortage.message}`);
    await sleep(pollMs);
  }
}

async function deleteOldData(rejoin: Rejoin, layout: Layout): Promise<void> {
  if (rejoin.journal?.phase !== "rebuild") await rejoin.enter("rebuild");
  deleteEntries(rejoin.pgdata, "replicated");
  deleteEntries(rejoin.staging, "replicated");
  // Move back what is left, which is only the directories that hold stray files.
  moveIn(rejoin.staging, rejoin.pgdata, ownEntries, () => {});
  if (layout.walDirectory !== null && existsSync(layout.walDirectory)) removeDataIn(layout.walDirectory, "replicated");
  for (const major of [layout.major, rejoin.newMajor ?? layout.major]) emptySpaces({ ...layout, major }, "replicated");
  rejoin.step("deleted");
}

async function takeBackup(rejoin: Rejoin, intent: RejoinIntent, source: Source, layout: Layout): Promise<void> {
  rejoin.info(`copying everything from ${source.node}`);
  makeDirectory(rejoin.stagingNew);
  await runBaseBackup({
    ...rejoin.tool,
    sourceDsn: source.dsn,
    target: rejoin.stagingNew,
    walDirectory: layout.walDirectory === null ? undefined : incoming(rejoin.pgdata, layout.walDirectory),
    tablespaces: spaceMapping(rejoin.pgdata, source.tablespaces, layout.tablespaces),
    maxRateKb: rejoin.options.maxRateKb ?? 0,
    acceptsDamage: intent.isRequested === true,
    warn: (message) => rejoin.options.log("warning", message),
    onProgress: rejoin.progress("re-clone"),
  });
  const control = rejoin.readControl(rejoin.stagingNew);
  if (isUnable(control)) throw new PrepareError("PREPARE_REBUILD_FAILED", `the clone is unusable: ${control.why}`);
  rejoin.step("copied");
}
