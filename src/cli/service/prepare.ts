/** `prepare`: performs any pending rewind or re-clone of the data directory before the server starts. */

import { existsSync, lstatSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { hintOf } from "../../agent/errors.js";
import { isLost } from "../../control/server/volumes/condition.js";
import { describeLoss } from "../../control/server/volumes/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { isHeld, isRejoinPending, type Lifecycle, rejoinJournalOf } from "../../lifecycle/record.js";
import { afterStep, nextStep, notBegun, type StartProgress, type StartStep } from "../../lifecycle/start.js";
import { type Question, type Verdict, withVerdict } from "../../lifecycle/verdict.js";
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
  failedStarts,
  noteStart,
  type PrepareOutcome,
  prepare,
  voteOnlyFile,
} from "../../postgres/prepare/index.js";
import { clearDeadServer } from "../../postgres/prepare/orphans.js";
import { cloneRepository } from "../../postgres/prepare/repository.js";
import { readSavedNode, startConfigFile } from "../../postgres/prepare/saved-node.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import {
  cleanShutdownLsn,
  discardStartTicket,
  prepareAdoptedStart,
  writeStartTicket,
} from "../../postgres/server/primary-start.js";
import { recordTablespaces } from "../../postgres/volumes/records.js";
import { timelinesInArchive } from "../../postgres/wal/chosen-timeline.js";
import { errorCode } from "../../storage/errors.js";
import { lifecycleFile, readLifecycle, updateLifecycle } from "../../storage/lifecycle-file.js";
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
    await preparation.run();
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
class Preparation implements Record<StartStep, () => Promise<Verdict | null> | Promise<void>> {
  readonly #pgdata: string;
  #progress: StartProgress = notBegun;
  #stateDir = "";
  #saved: ReturnType<typeof readSavedNode> = null;
  #bindir: string | null = null;
  #isEmptied = false;
  #configFile: string | undefined;
  #settings: { readonly maxRateKb: number; readonly libraries: string | null } = { maxRateKb: 0, libraries: null };
  readonly #warn = (text: string) => this.terminal.note(`warning: ${text}`);

  constructor(
    private readonly flags: PrepareFlags,
    private readonly terminal: Terminal,
  ) {
    this.#pgdata = resolve(flags.pgdata);
  }

  async run(): Promise<void> {
    for (let record: Lifecycle = {}; ;) {
      const step = nextStep(record, this.#isEmptied, this.#progress);
      const verdict = (await this[step]()) ?? null;
      if (step === "start") return;
      record = this.#record;
      this.#progress = afterStep(this.#progress, step, verdict, record);
    }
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
      if (!isHeld(this.#record)) await this.#vote(0);
      if (isHeld(this.#record)) return;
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

  /** A restore or an upgrade keeps the server down (src/agent/generation/start-blocker.ts). @throws CliError */
  async hold(): Promise<Verdict> {
    const pgdata = this.#pgdata;
    for (const feature of cliFeatures.parts) await feature.beforeHold?.(pgdata);
    if (isServerRunning(pgdata)) {
      throw new CliError("running", `a server is still running in "${pgdata}"`, "Stop it.", exitCodes.failed);
    }
    await clearDeadServer(pgdata, this.#warn);
    const verdict = await this.#ask({ duty: "hold" });
    if (verdict !== null) return verdict;
    throw new CliError(
      "held",
      `file "${join(this.#stateDir, lifecycleFile)}" says that this node's data may be from before a restore or upgrade`,
      'If the node has been removed from its cluster, move its data directory aside and run "pg_replica join".',
      exitCodes.failed,
    );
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
    if ((await describeCopy(stateDir).catch(() => null)) && isRejoinPending(this.#record)) await refuseCopy(stateDir);
    const bar = new ProgressBar(terminal);
    const outcome = await prepare({
      pgdata,
      isEmptied,
      bindir: binariesForRejoin(pgdata, this.#record.order?.major, bindir),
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
    if (outcome.action !== "none" && !isHeld(this.#record)) terminal.note(describeOutcome(outcome));
  }

  async vote(): Promise<Verdict | null> {
    const [pgdata, stateDir] = [this.#pgdata, this.#stateDir];
    const failedAgoMs = this.#orWarn(() => failedStartAgoMs(pgdata, stateDir));
    const mayStart = () => existsSync(join(pgdata, "global", "pg_control"));
    const verdict = failedAgoMs === null ? null : await this.#vote(failedAgoMs, mayStart);
    this.#orWarn(() => noteStart(pgdata, stateDir));
    return verdict;
  }

  async claim(): Promise<Verdict | null> {
    const shutdownLsn = await cleanShutdownLsn(this.#pgdata);
    if (shutdownLsn === null) return null;
    if (await this.#needsNewTimeline(shutdownLsn).catch(() => false)) {
      this.#warn("the archive has another history from here on, so this server will take a new timeline");
      return null;
    }
    this.terminal.note("asking the cluster for permission to restart as the primary");
    return this.#ask({ duty: "start", shutdownLsn });
  }

  async start(): Promise<void> {
    const [pgdata, stateDir, { permit }] = [this.#pgdata, this.#stateDir, this.#progress];
    // A ticket that is already there may come from a snapshot, after which the server has written more WAL.
    discardStartTicket(stateDir);
    // The claim can take a while, during which someone may have started the server.
    if (permit !== null && (await cleanShutdownLsn(pgdata)) === permit) {
      await writeStartTicket(pgdata, stateDir).catch((error: unknown) =>
        this.#warn(`cannot restart as the primary, so starting as a standby: ${describeError(error)}`),
      );
    } else if (await prepareAdoptedStart(pgdata, stateDir))
      this.terminal.note("the adopted database starts without recovery, to keep its unlogged tables");
    await noteTablespaces(pgdata, stateDir, this.#warn);
  }

  /** The server may start without the note of its last start, for example on a full disk. */
  #orWarn<T>(work: () => T): T | null {
    try {
      return work();
    } catch (error) {
      this.#warn(`if this start fails, this node may be unable to vote afterwards: ${describeError(error)}`);
      return null;
    }
  }

  /** No rollback fits into a restart that clients are waiting for, so that does not ask the archive. */
  async #needsNewTimeline(endLsn: Lsn): Promise<boolean> {
    const pgdata = this.#pgdata;
    if (timelinesInArchive(pgdata).foreign.includes(readControlFile(pgdata).timeline)) return true;
    const { awaitedUntilMs = 0, hasUnloggedRows } = this.#record.restart ?? {};
    if (awaitedUntilMs > Date.now() && hasUnloggedRows !== true) return false;
    const configFile = this.#configFile ?? join(pgdata, "postgresql.conf");
    return hasArchiveMovedOn({ pgdata, bindir: this.#findBindir(), configFile }, endLsn);
  }

  /** Runs a vote-only agent, and records its verdict. */
  async #ask(
    order: Question,
    run = (options: VoteOnlyAgentOptions): Promise<Verdict | null> => new VoteOnlyAgent(options).finished,
  ): Promise<Verdict | null> {
    const verdict = await run({ ...this.#voter, order });
    if (verdict !== null) await updateLifecycle(this.#stateDir, (record) => withVerdict(record, order.duty, verdict));
    return verdict;
  }

  /** @param mayStart see `voteWhileMissed` */
  async #vote(failedAgoMs: number, mayStart?: () => boolean): Promise<Verdict | null> {
    const [pgdata, stateDir] = [this.#pgdata, this.#stateDir];
    // The file exists only on a member.
    if (!existsSync(join(stateDir, voteOnlyFile))) return null;
    const facts = { hasBackups: cloneRepository(pgdata) !== null, failedStarts: failedStarts(pgdata, stateDir) };
    return this.#ask({ duty: "start", ...facts }, (options) => voteWhileMissed(options, failedAgoMs, mayStart));
  }

  /** An unusable state directory is left to `prepare`, which explains it. */
  get #record(): Lifecycle {
    return existsSync(join(this.#stateDir, lifecycleFile)) ? readLifecycle(this.#stateDir) : {};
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
      await this.#vote(0);
      throw error;
    }
  }
}

/** A node that has missed an upgrade clones the primary with the new version's programs. @throws UpgradeError */
function binariesForRejoin(pgdata: string, major: number | undefined, bindir: string): string {
  if (major === undefined || major === Number.parseInt(serverVersion(bindir) ?? "", 10)) return bindir;
  return findBindir(switchBinaries(pgdata, major, [bindir]));
}

function describeOutcome({ action, sourceNode, why }: PrepareOutcome): string {
  return action === "given-up"
    ? "given up: the server starts with its old data, and its agent requests the rejoin again if it is still needed"
    : `${action}${sourceNode === null ? "" : ` from ${sourceNode}`}: ${why}`;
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
 * Without its WAL, a standby would refill the mount point from the primary, and forget commits that it has confirmed.
 * @param isSeparate true if pg_wal is known to be a mount point
 * @throws CliError
 */
export function requireWalVolume(pgdata: string, stateDir: string, isSeparate: boolean): void {
  const path = join(pgdata, "pg_wal");
  if (!isSeparate && lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return;
  // A restored backup gets its WAL from the archive, and a re-clone needs none.
  if (!existsSync(join(pgdata, "PG_VERSION")) || existsSync(join(pgdata, "backup_label"))) return;
  const record = readLifecycle(stateDir);
  if (rejoinJournalOf(record) !== null || record.order?.method === "rebuild") return;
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
