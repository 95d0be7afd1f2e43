/** `prepare`: performs any pending rewind or copy of the data directory before the server starts. */

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { hintOf } from "../../agent/errors.js";
import { describeError } from "../../control/errors.js";
import { restoreBeforeStart } from "../../postgres/config/own-lines.js";
import { type Configured, readOwnSetting, readStateDirectory } from "../../postgres/config/settings.js";
import { keepOutWithoutLibrary } from "../../postgres/config/standby-signal.js";
import { recordBinaries, serverVersion, switchBinaries } from "../../postgres/generation/binaries.js";
import type { PrepareOutcome } from "../../postgres/prepare/index.js";
import { readSavedNode, startConfigFile } from "../../postgres/prepare/saved-node.js";
import { isHeld, readIntent } from "../../postgres/prepare/state.js";
import { hasStartTicket } from "../../postgres/server/primary-start.js";
import { errorCode } from "../../storage/errors.js";
import { chooseStartSettings } from "../config/before-start.js";
import { CliError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { configuredBindir, findBindir, findNodeBindir } from "../node/bindir.js";
import type { PrepareFlags } from "../options/options.js";
import { configuredRate } from "../options/rate.js";
import { ProgressBar } from "../output/progress.js";
import type { Terminal } from "../output/terminal.js";
import { requestCopyIfEmptied } from "./emptied.js";
import { waitWhileHeld } from "./hold.js";
import { fitAdopted, fitListing, fitMemory } from "./machine.js";
import { preparePrimaryStart } from "./primary-start.js";
import { noteTablespaces, requireWalVolume } from "./volumes.js";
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
  for (let next: Next = "again"; next !== "start"; ) next = await prepareOnce(flags, terminal, next === "released");
  if (process.env.PG_REPLICA_FOLLOWS_CONFIG === "1")
    await fitAdopted(resolve(flags.pgdata), flags.configFile, (text) => terminal.note(text));
}

/** "released" also means another pass, since a hold can end with other data, settings and binaries. */
type Next = "start" | "again" | "released";

async function prepareOnce(flags: PrepareFlags, terminal: Terminal, wasHeld: boolean): Promise<Next> {
  const { isRejoinPending, prepare, voteOnlyFile } = await import("../../postgres/prepare/index.js");
  const warn = (text: string) => terminal.note(`warning: ${text}`);
  const bar = new ProgressBar(terminal);
  const pgdata = resolve(flags.pgdata);
  const usualStateDir = flags.stateDir ?? join(pgdata, "pg_replica");
  try {
    const saved = readSavedNode(pgdata);
    const knownStateDir = flags.stateDir ?? saved?.stateDir ?? usualStateDir;
    let bindir: string;
    try {
      bindir = findNodeBindir(pgdata, flags.bindir, saved?.layout.major);
    } catch (error) {
      // The cluster may have been upgraded while this node was down, and the old version uninstalled.
      if (!isHeld(knownStateDir)) await vote({ stateDir: knownStateDir, warn }, 0);
      if (await waitWhileHeld(pgdata, knownStateDir, warn)) return "released";
      throw error;
    }
    const isEmptied = saved !== null && (await requestCopyIfEmptied(saved, terminal));
    const awaitRelease = async (stateDir: string) => !isEmptied && waitWhileHeld(pgdata, stateDir, warn);
    // This comes before anything reads the data, which may be half converted or half swapped.
    if (await awaitRelease(knownStateDir)) return "released";
    const configFile = flags.configFile ?? startConfigFile(pgdata);
    await restoreBeforeStart(pgdata, configFile, warn);
    await chooseStartSettings(pgdata, configFile, warn);
    await fitMemory(pgdata, configFile, terminal);
    const configured = whereConfigured(pgdata, bindir, configFile);
    const settings = readSettings(flags, configured);
    const {
      stateDir = usualStateDir,
      maxRateKb,
      libraries,
    } = await settings.catch(async (error: unknown) => {
      // Keep voting: every standby may have the same configuration error, which would leave the primary without a
      // majority.
      await vote({ stateDir: usualStateDir, warn }, 0);
      throw error;
    });
    if (await awaitRelease(stateDir)) return "released";
    try {
      requireWalVolume(pgdata, stateDir, saved?.layout.walDirectory === join(pgdata, "pg_wal"));
    } catch (error) {
      await vote({ stateDir, warn }, 0);
      throw error;
    }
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
    });
    bar.end();
    for (const feature of cliFeatures.parts) await feature.beforeStart?.(pgdata, configFile, terminal);
    recordBinaries(pgdata, findNodeBindir(pgdata, flags.bindir), configuredBindir(flags.bindir));
    await fitListing(pgdata, configFile, terminal);
    if (libraries !== null && keepOutWithoutLibrary(pgdata, stateDir, libraries)) {
      terminal.note(
        "warning: shared_preload_libraries does not name pg_replica: this server starts as a plain standby without replication, because it could otherwise be a second primary. Add pg_replica to the setting and restart the server",
      );
    }
    if (isHeld(stateDir)) return "again";
    if (outcome.action !== "none") terminal.note(describeOutcome(outcome));
    await voteAfterFailure(pgdata, { stateDir, warn });
    const hasClaimed = wasHeld && hasStartTicket(stateDir);
    if (!hasClaimed) await preparePrimaryStart(pgdata, stateDir, terminal);
    await noteTablespaces(pgdata, stateDir, warn);
    // The vote-only agents of the last two steps accept "reinit", and may have learned of a restore or upgrade.
    return isRejoinPending(stateDir) || isHeld(stateDir) ? "again" : "start";
  } catch (error) {
    bar.end();
    if (error instanceof CliError) throw error;
    const code = errorCode(error) ?? "prepare-failed";
    const exitCode = refusals.has(code) ? exitCodes.refused : exitCodes.failed;
    const again = exitCode === exitCodes.failed ? "Nothing is lost: run pg_replica prepare again." : undefined;
    const hint = hints[code] ?? (hintOf(error) || again);
    throw new CliError(code, describeError(error), hint, exitCode, { cause: error });
  }
}

/** A node that has missed an upgrade copies the primary with the new version's programs. @throws UpgradeError */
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
  const { failedStartAgoMs, noteStart } = await import("../../postgres/prepare/index.js");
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
  const { voteOnlyFile } = await import("../../postgres/prepare/index.js");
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
