/** Proves that the newest backup can be restored: restores it, replays the archive, and reads the result. */

import { createHash } from "node:crypto";
import { existsSync, lstatSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { withParameters } from "../../../postgres/client/conninfo.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { runTool, ToolError } from "../../../postgres/server/tools.js";
import { removeTree } from "../../../storage/deletion.js";
import type { Repository } from "../adapters/config-file.js";
import { BackupError } from "../state/errors.js";
import type { JobResult } from "../state/record.js";
import { objectsIn } from "./backup-set.js";
import { recordDamage } from "./catalog.js";
import { type BackupNode, clusterIdOf } from "./node.js";
import { planRestore } from "./plan-restore.js";
import { PrivateServer, recordedSettings } from "./private-server.js";
import { endServersIn, requireRoom } from "./restore.js";
import { librariesIn, makeRestoredCopy } from "./restored-copy.js";

interface Request {
  /** Where the scratch directory goes. */
  readonly directory: string | null;
  readonly signal: AbortSignal;
  readonly onPercent: (percent: number) => void;
}

/** Each step's share of the progress: where it begins, and its length. */
const shares = { restore: [0, 50], replay: [50, 25] } as const;

/** The copy has archive_mode = off, so only a note of damaged WAL is written to the repository. @throws BackupError */
export async function verifyBackup(
  repository: Repository,
  { server, stateDir }: BackupNode,
  request: Request,
): Promise<JobResult> {
  const { pgdata, bindir } = server;
  const { signal, onPercent } = request;
  const clusterId = await clusterIdOf({ stateDir });
  // The checks read only B-tree indexes, which are the same on every architecture.
  const options = { pgdata, bindir, signal, clusterId, allowOtherArchitecture: true, allowDoubtful: true };
  const plan = await planRestore(repository, { kind: "latest" }, options);
  if (plan.systemIdentifier !== server.systemIdentifier) {
    throw new BackupError("unreachable-target", "there is no backup since the last major upgrade");
  }
  const scratch = await makeScratch(request.directory ?? process.env.TMPDIR ?? "/var/tmp", pgdata);
  const directory = join(scratch, "data");
  try {
    requireRoom(scratch, plan, "Choose another place with --directory or backup.scratch_directory.");
    const libraries = await librariesIn(pgdata, server.configFile);
    const { lsn } = await makeRestoredCopy(repository, plan, {
      directory,
      bindir,
      signal,
      libraries,
      tablespaces: join(scratch, "tablespaces"),
      willArchive: false,
      isDisposable: true,
      async onDamage(lsn) {
        // The damage matters more than a repository that cannot be written to.
        await recordDamage(repository, { timeline: plan.timeline, lsn }, { signal }).catch(() => undefined);
        throw new BackupError("backup-failed", `the archived WAL after ${lsn} is damaged`, "Take a new backup.");
      },
      onProgress: (step, { doneBytes, totalBytes }) =>
        onPercent(shares[step][0] + (shares[step][1] * doneBytes) / Math.max(1, totalBytes)),
    });
    const { databases } = await objectsIn(repository, plan, { signal });
    const checks = await checkCopy({ directory, bindir, signal, libraries, databases, superuser: plan.superuser });
    const { label, kind, bytes } = plan.backup;
    return { label, kind, bytes, text: `replayed to ${lsn}, and checked with ${checks.join(" and ")}` };
  } finally {
    await endServersIn(directory);
    await removeTree(scratch, "own");
  }
}

/** Its name is fixed, so that what a killed verification has left is removed by the next. */
async function makeScratch(parent: string, pgdata: string): Promise<string> {
  const path = join(parent, `pg_replica-verify-${createHash("sha256").update(pgdata).digest("hex").slice(0, 8)}`);
  if (lstatSync(path, { throwIfNoEntry: false })?.uid === process.geteuid?.()) {
    await endServersIn(join(path, "data"));
    await removeTree(path, "own");
  }
  mkdirSync(path, { mode: 0o700 });
  return path;
}

interface Copy {
  readonly directory: string;
  readonly bindir: string;
  readonly signal: AbortSignal;
  readonly libraries: string;
  readonly superuser: string;
  readonly databases: readonly string[];
}

/** Returns the programs that have checked it. */
async function checkCopy(copy: Copy): Promise<string[]> {
  const { directory, bindir, signal, libraries, superuser } = copy;
  const checks: string[] = [];
  const check = async (tool: string, args: readonly string[], more: object = {}) => {
    await runTool({ bindir, tool, args, signal, ...more }).catch((error: unknown) => {
      if (!(error instanceof ToolError) || error.code !== "TOOL_FAILED") throw error;
      const output = error.lastLines.slice(0, 2).join(" ").replace(/\s+/g, " ");
      throw new BackupError("backup-failed", `${tool} found a problem in the restored copy: ${output}`);
    });
    checks.push(tool);
  };
  if (readControlFile(directory).dataChecksums) await check("pg_checksums", ["--check", "-D", directory]);
  const own = { shared_preload_libraries: libraries, fsync: "off" };
  const settings = { ...(await recordedSettings(directory, bindir)), ...own, allow_in_place_tablespaces: "on" };
  const server = new PrivateServer({ ...copy, settings });
  try {
    await server.ready();
    const hasAmcheck =
      existsSync(join(bindir, "pg_amcheck")) &&
      (await server.query("SELECT FROM pg_available_extensions WHERE name = 'amcheck'")).length > 0;
    const login = ["-h", server.socketDirectory, "-p", "5432", "-U", superuser];
    const first = withParameters(server.dsn(), { options: null });
    const PGOPTIONS = `${server.loginOptions} -c statement_timeout=0 -c default_transaction_read_only=off -c role=none`;
    const more = { environment: { PGOPTIONS }, remoteProgress: async () => server.activity() };
    if (hasAmcheck)
      await check("pg_amcheck", [...login, `--maintenance-db=${first}`, "--all", "--install-missing"], more);
    else await check("pg_dumpall", [...login, `--database=${first}`, "--no-sync", "-f", "/dev/null"], more);
  } finally {
    await server.stop("immediate");
  }
  return checks;
}
