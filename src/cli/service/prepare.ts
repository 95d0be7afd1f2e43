/** `prepare`: performs any pending rewind or re-clone of the data directory before the server starts. */

import { existsSync, lstatSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { hintOf } from "../../agent/errors.js";
import { type StartFacts, type StartStep, stepsBeforeStart } from "../../control/server/before-start.js";
import { isLost } from "../../control/server/volumes/condition.js";
import { describeLoss } from "../../control/server/volumes/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { hasArchiveMovedOn } from "../../postgres/checks/archive.js";
import { StartFallback } from "../../postgres/cluster-config/fallback.js";
import { restoreBeforeStart } from "../../postgres/config/own-lines.js";
import { type Configured, readOwnSetting, readStateDirectory } from "../../postgres/config/settings.js";
import { keepOutWithoutLibrary } from "../../postgres/config/standby-signal.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { isSegmentName } from "../../postgres/formats/wal-chain.js";
import { recordBinaries, serverVersion, switchBinaries } from "../../postgres/generation/binaries.js";
import {
  failedStartAgoMs,
  isRejoinPending,
  noteStart,
  type PrepareOutcome,
  prepare,
  voteOnlyFile,
} from "../../postgres/prepare/index.js";
import { readPhase } from "../../postgres/prepare/journal.js";
import { clearDeadServer } from "../../postgres/prepare/orphans.js";
import { readSavedNode, startConfigFile } from "../../postgres/prepare/saved-node.js";
import { isHeld, readIntent } from "../../postgres/prepare/state.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import {
  cleanShutdownLsn,
  discardStartTicket,
  hasRestartNote,
  hasStartTicket,
  isRestartAwaited,
  prepareAdoptedStart,
} from "../../postgres/server/primary-start.js";
import { holdFile } from "../../postgres/start-orders.js";
import { recordTablespaces } from "../../postgres/volumes/records.js";
import { timelinesInArchive } from "../../postgres/wal/chosen-timeline.js";
import { errorCode } from "../../storage/errors.js";
import { describeCopy, refuseCopy } from "../../storage/meta.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { CliError, describeError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { configuredBindir, findBindir, findNodeBindir } from "../node/bindir.js";
import type { PrepareFlags } from "../options/options.js";
import { configuredRate } from "../options/rate.js";
import { ProgressBar } from "../output/progress.js";
import type { Terminal } from "../output/terminal.js";
import { waitWhileCopy } from "./copy-wait.js";
import { requestRecloneIfEmptied } from "./emptied.js";
import { fitAdopted, fitListing, fitMemory } from "./machine.js";
import { VoteOnlyAgent, type VoteOnlyAgentOptions, voteWhileMissed } from "./vote-only.js";

/** Errors that a retry cannot fix. */
const refusals: ReadonlySet<string> = new Set([
  "PREPARE_NOT_A_DATA_DIRECTORY",
  "PREPARE_WRONG_USER",
  "PREPARE_NO_STATE_DIRECTORY",
  "PREPARE_CLONE_PENDING",
  "PREPARE_MOUNT_POINT",
  "PREPARE_WOULD_DELETE",
  "TOOL_NOT_FOUND",
]);

const hints: Readonly<Record<string, string>> = {
  PREPARE_NOT_A_DATA_DIRECTORY:
    'Check -D and PGDATA, and that the volume is mounted. If the data is lost, run "pg_replica join" or "pg_replica setup --join".',
  PREPARE_NOT_MOUNTED:
    'Mount the volume or a replacement. To use the directory without one, run "pg_replica join" or "pg_replica setup --join".',
  PREPARE_WRONG_USER: "Run this as the server's user.",
  EACCES: "Make the server's user the owner of the data directory and its contents, then run this again.",
  EIO: "The disk is failing; see the kernel log. Replace it and run pg_replica join on an empty directory.",
  EROFS: "Nothing is lost. Check the kernel log for why the volume is read-only, remount it, and run this again.",
};

export async function runPrepare(flags: PrepareFlags, terminal: Terminal): Promise<void> {
  // SIGHUP is meant for the server. Unhandled, it would abort a rewind.
  process.on("SIGHUP", () => undefined);
  const preparation = new Preparation(flags, terminal);
  try {
    for (const step of stepsBeforeStart(preparation.facts)) await preparation[step]();
  } catch (error) {
    if (error instanceof CliError) throw error;
    const code = errorCode(error) ?? "prepare-failed";
    const exitCode = refusals.has(code) ? exitCodes.refused : exitCodes.failed;
    const again = exitCode === exitCodes.failed ? "Nothing is lost: run pg_replica prepare again." : undefined;
    const hint = hints[code] ?? (hintOf(error) || again);
    throw new CliError(code, describeError(error), hint, exitCode, { cause: error });
  }
  if (process.env.PG_REPLICA_FOLLOWS_CONFIG === "1")
    await fitAdopted(resolve(flags.pgdata), flags.configFile, (text) => terminal.note(text));
}

/** Carries out each `StartStep`, and keeps what the earlier ones have found. */
class Preparation implements Record<StartStep, () => unknown> {
  readonly #pgdata: string;
  #stateDir = "";
  #saved: ReturnType<typeof readSavedNode> = null;
  #bindir: string | null = null;
  #isEmptied = false;
  #configFile: string | undefined;
  #settings: { readonly maxRateKb: number; readonly libraries: string | null } = { maxRateKb: 0, libraries: null };
  readonly #warn = (text: string) => this.terminal.note(`warning: ${text}`);

  readonly facts: StartFacts = {
    isEmptied: () => this.#isEmptied,
    isHeld: () => isHeld(this.#stateDir),
    isRejoinPending: () => isRejoinPending(this.#stateDir),
    hasTicket: () => hasStartTicket(this.#stateDir),
    hasRestartNote: () => hasRestartNote(this.#stateDir),
  };

  constructor(
    private readonly flags: PrepareFlags,
    private readonly terminal: Terminal,
  ) {
    this.#pgdata = resolve(flags.pgdata);
  }

  async locate(): Promise<void> {
    this.#saved = readSavedNode(this.#pgdata);
    this.#stateDir = this.flags.stateDir ?? this.#saved?.stateDir ?? join(this.#pgdata, "pg_replica");
    this.#bindir = null;
    this.#isEmptied = false;
    const configFile = this.flags.configFile ?? startConfigFile(this.#pgdata) ?? join(this.#pgdata, "postgresql.conf");
    await waitWhileCopy({ pgdata: this.#pgdata, stateDir: this.#stateDir, configFile }, this.terminal);
    // Only `configure` finds the state directory for certain, and a swap's journal must not go to another.
    await migrateNode({ stateDir: this.#stateDir, configFile });
    try {
      this.#findBindir();
    } catch (error) {
      // The cluster may have been upgraded while this node was down, and the old version uninstalled.
      if (!this.facts.isHeld()) await vote(this.#voter, 0);
      if (this.facts.isHeld()) return;
      throw error;
    }
    this.#isEmptied = this.#saved !== null && (await requestRecloneIfEmptied(this.#saved, this.terminal));
  }

  async configure(): Promise<void> {
    const { flags, terminal } = this;
    const pgdata = this.#pgdata;
    const configFile = flags.configFile ?? startConfigFile(pgdata);
    this.#configFile = configFile;
    this.#stateDir = flags.stateDir ?? join(pgdata, "pg_replica");
    await restoreBeforeStart(pgdata, configFile, this.#warn);
    await chooseStartSettings(pgdata, configFile, this.#warn);
    await fitMemory(pgdata, configFile, terminal);
    const configured = whereConfigured(pgdata, this.#findBindir(), configFile);
    const settings = await this.#voteIfFails(() => readSettings(flags, configured));
    this.#settings = settings;
    this.#stateDir = settings.stateDir ?? this.#stateDir;
    if (configured !== null)
      await migrateNode({
        stateDir: this.#stateDir,
        pgdata,
        configFile: configFile ?? join(pgdata, "postgresql.conf"),
      });
  }

  hold(): Promise<void> {
    return waitWhileHeld(this.#pgdata, this.#stateDir, this.#warn);
  }

  async repair(): Promise<void> {
    const { flags, terminal } = this;
    const { stateDir, warn } = this.#voter;
    const { maxRateKb, libraries } = this.#settings;
    const pgdata = this.#pgdata;
    const configFile = this.#configFile;
    const isEmptied = this.#isEmptied;
    const bindir = this.#findBindir();
    const configured = whereConfigured(pgdata, bindir, configFile);
    const isWalSeparate = this.#saved?.layout.walDirectory === join(pgdata, "pg_wal");
    await this.#voteIfFails(() => requireWalVolume(pgdata, stateDir, isWalSeparate));
    // The agent refuses a copy too, but by then its rejoin would have connected to the original.
    // An unusable state directory is left to `prepare`, which explains it.
    if ((await describeCopy(stateDir).catch(() => null)) && isRejoinPending(stateDir)) await refuseCopy(stateDir);
    const bar = new ProgressBar(terminal);
    const outcome = await prepare({
      pgdata,
      isEmptied,
      bindir: binariesForRejoin(pgdata, stateDir, bindir),
      maxRateKb,
      stateDir,
      configFile,
      readSetting: async (name) => (configured === null ? "" : readOwnSetting({ ...configured, name })),
      log: (level, message) => terminal.note(`${level}: ${message}`),
      onProgress: (step, progress) => bar.update(step, progress),
      // A node without an identity has no vote.
      assist: (directory) =>
        isEmptied && !existsSync(join(directory, voteOnlyFile))
          ? undefined
          : new VoteOnlyAgent({ stateDir: directory, warn }),
    }).finally(() => bar.end());
    for (const feature of cliFeatures.parts) await feature.beforeStart?.(pgdata, configFile, terminal);
    recordBinaries(pgdata, findNodeBindir(pgdata, flags.bindir), configuredBindir(flags.bindir));
    await fitListing(pgdata, configFile, terminal);
    if (libraries !== null && keepOutWithoutLibrary(pgdata, stateDir, libraries)) {
      terminal.note(
        "warning: shared_preload_libraries does not name pg_replica: this server starts as a plain standby without replication, because it could otherwise be a second primary. Add pg_replica to the setting and restart the server",
      );
    }
    if (outcome.action !== "none" && !isHeld(stateDir)) terminal.note(describeOutcome(outcome));
  }

  vote(): Promise<void> {
    return voteAfterFailure(this.#pgdata, this.#voter);
  }

  discardTicket(): void {
    discardStartTicket(this.#stateDir);
  }

  async adopt(): Promise<void> {
    if (await prepareAdoptedStart(this.#pgdata, this.#stateDir))
      this.terminal.note("the adopted database starts without recovery, to keep its unlogged tables");
  }

  async claim(): Promise<void> {
    const endLsn = await cleanShutdownLsn(this.#pgdata);
    if (endLsn === null) return;
    if (await this.#needsNewTimeline(endLsn).catch(() => false))
      return this.#warn("the archive has another history from here on, so this server will take a new timeline");
    this.terminal.note("asking the cluster for permission to restart as the primary");
    await new VoteOnlyAgent({ ...this.#voter, order: { duty: "start", claimFor: this.#pgdata } }).finished;
  }

  noteVolumes(): Promise<void> {
    return noteTablespaces(this.#pgdata, this.#stateDir, this.#warn);
  }

  /** No rollback fits into a restart that clients are waiting for, so that does not ask the archive. */
  async #needsNewTimeline(endLsn: Lsn): Promise<boolean> {
    const pgdata = this.#pgdata;
    if (timelinesInArchive(pgdata).foreign.includes(readControlFile(pgdata).timeline)) return true;
    if (isRestartAwaited(this.#stateDir)) return false;
    const configFile = this.#configFile ?? join(pgdata, "postgresql.conf");
    return hasArchiveMovedOn({ pgdata, bindir: this.#findBindir(), configFile }, endLsn);
  }

  get #voter(): VoteOnlyAgentOptions {
    return { stateDir: this.#stateDir, warn: this.#warn };
  }

  #findBindir(): string {
    this.#bindir ??= findNodeBindir(this.#pgdata, this.flags.bindir, this.#saved?.layout.major);
    return this.#bindir;
  }

  /** Every standby may have the same fault, which would leave the primary without a majority. */
  async #voteIfFails<T>(check: () => T | Promise<T>): Promise<T> {
    try {
      return await check();
    } catch (error) {
      await vote(this.#voter, 0);
      throw error;
    }
  }
}

/** A node that has missed an upgrade clones the primary with the new version's programs. @throws UpgradeError */
function binariesForRejoin(pgdata: string, stateDir: string, bindir: string): string {
  const major = existsSync(join(stateDir, "rejoin.json")) ? readIntent(stateDir)?.major : undefined;
  if (major === undefined || major === Number.parseInt(serverVersion(bindir) ?? "", 10)) return bindir;
  return findBindir(switchBinaries(pgdata, major, [bindir]));
}

function describeOutcome({ action, sourceNode, why }: PrepareOutcome): string {
  return action === "given-up"
    ? "given up: the server starts with its old data, and its agent requests the rejoin again if it is still needed"
    : `${action}${sourceNode === null ? "" : ` from ${sourceNode}`}: ${why}`;
}

/** Delays the start if the previous one failed and the cluster needs this node's vote. */
async function voteAfterFailure(pgdata: string, options: VoteOnlyAgentOptions): Promise<void> {
  try {
    const failedAgoMs = failedStartAgoMs(pgdata, options.stateDir);
    if (failedAgoMs !== null) await vote(options, failedAgoMs, () => existsSync(join(pgdata, "global", "pg_control")));
    noteStart(pgdata, options.stateDir);
  } catch (error) {
    // The server may still start, for example on a full disk.
    options.warn(`if this start fails, this node may be unable to vote afterwards: ${describeError(error)}`);
  }
}

async function vote(options: VoteOnlyAgentOptions, failedAgoMs: number, mayStart?: () => boolean): Promise<void> {
  // The file exists only on a member.
  if (existsSync(join(options.stateDir, voteOnlyFile))) await voteWhileMissed(options, failedAgoMs, mayStart);
}

/** `configured` is null if there is no configuration file. */
async function readSettings(flags: PrepareFlags, configured: Configured | null) {
  // Fall back to the default state directory. The server itself refuses to start while a rejoin is pending.
  if (configured === null) return { stateDir: flags.stateDir, maxRateKb: flags.maxRate ?? 0, libraries: null };
  const [stateDir, maxRateKb, libraries] = await Promise.all([
    flags.stateDir ?? readStateDirectory(configured),
    // Checked at every start, so that an invalid value is found before a rejoin needs it.
    flags.maxRate ?? readOwnSetting({ ...configured, name: rateSetting }).then(configuredRate),
    readOwnSetting({ ...configured, name: "shared_preload_libraries" }),
  ]);
  return { stateDir, maxRateKb, libraries };
}

const rateSetting = "pg_replica.rebuild_max_rate";

function whereConfigured(pgdata: string, bindir: string, configFile: string | undefined): Configured | null {
  const isThere = configFile !== undefined || existsSync(join(pgdata, "postgresql.conf"));
  return isThere ? { pgdata, bindir, configFile } : null;
}

/**
 * A restore or an upgrade keeps the server down (src/agent/generation/start-blocker.ts). Runs the blocked agent until the server may
 * start or must rejoin.
 * @throws CliError
 */
async function waitWhileHeld(pgdata: string, stateDir: string, warn: (text: string) => void): Promise<void> {
  for (const feature of cliFeatures.parts) await feature.beforeHold?.(pgdata);
  if (isServerRunning(pgdata)) {
    throw new CliError("running", `a server is still running in "${pgdata}"`, "Stop it.", exitCodes.failed);
  }
  await clearDeadServer(pgdata, warn);
  const agent = new VoteOnlyAgent({ stateDir, order: { duty: "hold" }, warn });
  await agent.finished;
  if (!isHeld(stateDir)) return;
  throw new CliError(
    "held",
    `file "${join(stateDir, holdFile)}" says that this node's data may be from before a restore or upgrade`,
    'If the node has been removed from its cluster, move its data directory aside and run "pg_replica join".',
    exitCodes.failed,
  );
}

/**
 * Without its WAL, a standby would refill the mount point from the primary, and forget commits that it has confirmed.
 * @param isSeparate true if pg_wal is known to be a mount point
 * @throws CliError
 */
export function requireWalVolume(pgdata: string, stateDir: string, isSeparate: boolean): void {
  const path = join(pgdata, "pg_wal");
  if (!isSeparate && lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return;
  // A restored backup gets its WAL from the archive, and a re-clone needs none.
  if (!existsSync(join(pgdata, "PG_VERSION")) || existsSync(join(pgdata, "backup_label"))) return;
  if (readPhase(stateDir) !== null || readIntent(stateDir)?.method === "rebuild") return;
  if (existsSync(path) && readdirSync(path).some(isSegmentName)) return;
  throw new CliError(
    "no-wal",
    `directory "${path}" is missing or contains no WAL`,
    "Mount its volume. If that is lost, mount a replacement and move the data directory aside, so that the node is cloned again.",
    exitCodes.failed,
  );
}

/** Never throws, because PostgreSQL runs without a tablespace, and the agent checks again. */
async function noteTablespaces(pgdata: string, stateDir: string, warn: (text: string) => void): Promise<void> {
  try {
    const major = dataMajor(pgdata);
    if (major === null || !existsSync(stateDir) || isServerRunning(pgdata)) return;
    const records = await recordTablespaces(pgdata, stateDir, major);
    for (const record of records.filter(isLost)) warn(describeLoss(record));
  } catch (error) {
    warn(`could not check the tablespaces: ${describeError(error)}`);
  }
}

/**
 * Falls back to the last cluster settings that worked. Never throws, because the server may start regardless,
 * for example on a full disk.
 */
async function chooseStartSettings(
  pgdata: string,
  configFile: string | undefined,
  warn: (text: string) => void,
): Promise<void> {
  try {
    if (isServerRunning(pgdata)) return;
    const reverted = await new StartFallback(configFile ?? join(pgdata, "postgresql.conf")).starting();
    if (reverted.length === 0) return;
    warn(
      `the server did not start with the cluster configuration; using the last working values of ${reverted.join(", ")}`,
    );
  } catch (error) {
    warn(`could not prepare the fallback to the last working settings: ${describeError(error)}`);
  }
}
