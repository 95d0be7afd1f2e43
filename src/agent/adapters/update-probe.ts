/** The production implementation of `Environment.findUpdate`. */
import { stat } from "node:fs/promises";
import { basename, dirname } from "node:path";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import type { Program, Update } from "../../control/server/updates.js";
import { isDebianPackage, mayRestartServices, unfinishedPackages } from "../../postgres/os/dpkg.js";
import { mappedCode } from "../../postgres/os/mapped-code.js";
import { childrenOf } from "../../postgres/os/processes.js";
import { changedAtMs, whyNotRunnable } from "../../postgres/server/programs.js";
import { readText } from "../../storage/limited-read.js";
import type { Environment } from "../environment.js";
import { serverMajor } from "../membership/bootstrap.js";
import { modeOf } from "../runtime/mode.js";

type Server = AgentConfig["server"];

export function createUpdateProbe(config: AgentConfig): Environment["findUpdate"] {
  if (config.kind === "witness") return witnessProbe();
  return modeOf(config).hasServer ? serverProbe(config.server) : undefined;
}

/** A library that only sessions have loaded is no longer in use once they have ended. */
const reexamineMs = 60_000;

const programOfFile = new Map<string, Program>([
  ["postgres", "PostgreSQL"],
  ["pg_replica.so", "pg_replica"],
]);

/**
 * Replacing or removing a file changes its directory. While nothing is pending and no directory changes, a call therefore
 * costs one stat for each of a few directories, however many sessions there are.
 */
function watchCode(
  pids: () => readonly number[],
  examine: (replaced: readonly string[]) => Promise<Update | null>,
): (recheck: boolean) => Promise<Update | null> {
  const directories = new Set<string>();
  let last: { readonly stamp: string; readonly atMs: number; readonly update: Update | null } | null = null;
  return async (recheck) => {
    const times: Array<number | null> = [];
    for (const directory of directories) times.push(await changedAtMs(directory));
    const stamp = times.join();
    const atMs = performance.now();
    const isOutdated = last?.update && (last.update.obstacle !== null || atMs - last.atMs > reexamineMs);
    if (last?.stamp === stamp && !isOutdated && !recheck) return last.update;
    const replaced = new Set<string>();
    for (const pid of pids()) {
      // A session may have ended meanwhile.
      for (const { path, isReplaced } of mappedCode(await readText(`/proc/${pid}/maps`).catch(() => ""))) {
        directories.add(dirname(path));
        if (isReplaced) replaced.add(basename(path));
      }
      // One process is enough to call for a restart.
      if (replaced.size > 0) break;
    }
    last = { stamp, atMs, update: replaced.size === 0 ? null : await examine([...replaced].sort()) };
    return last.update;
  };
}

/** The agent, sessions and workers load libraries of their own. The postmaster comes first, because it has both programs. */
function serverProbe(server: Server): Environment["findUpdate"] {
  const { postmasterPid } = server;
  return watchCode(
    () => [postmasterPid, process.pid, ...childrenOf(postmasterPid)],
    (replaced) => examineServer(server, replaced),
  );
}

async function examineServer({ bindir, pgdata, versionNum }: Server, files: readonly string[]): Promise<Update> {
  const programs = files.flatMap((name) => programOfFile.get(name) ?? []).sort();
  const major = serverMajor(versionNum);
  const isDebian = isDebianPackage(bindir, major);
  const findObstacle = async (): Promise<Pick<Update, "obstacle" | "isUnconfigured">> => {
    const unfinished = isDebian ? await unfinishedPackages(major) : [];
    if (unfinished.length === 0) return { obstacle: await whyNotRunnable(bindir) };
    return { obstacle: `dpkg has not finished installing ${unfinished.join(", ")}`, isUnconfigured: true };
  };
  return {
    // The packages of these two programs replace many libraries too.
    ...(programs.length > 0 ? { programs } : { programs: ["system"], files }),
    installedAtMs: (await changedAtMs(`${bindir}/postgres`)) ?? 0,
    ...(await findObstacle().catch((error: unknown) => ({ obstacle: describeError(error) }))),
    isRestartSuppressed: isDebian && (await isOwnService(pgdata)) && (await mayRestartServices().catch(() => false)),
  };
}

/** True under pg_replica.service, and under the `supervise` of a node that `setup` has created. */
async function isOwnService(pgdata: string): Promise<boolean> {
  if (process.env.PG_REPLICA_FOLLOWS_BINDIR === undefined) return false;
  const read = (path: string) => readText(path).catch(() => "");
  if (/\/pg_replica\.service$/m.test(await read("/proc/self/cgroup"))) return true;
  return /^PGDATA=(["']?)(.*)\1$/m.exec(await read("/etc/pg_replica/node.env"))?.[2] === pgdata;
}

/** A witness maps no file of ours, so its script is compared with the one that it started from. */
function witnessProbe(): Environment["findUpdate"] {
  const script = process.argv[1] ?? "";
  const path = script.startsWith("/") ? script : process.execPath;
  const identify = () =>
    stat(path).then(
      ({ ino, mtimeMs }) => `${ino} ${mtimeMs}`,
      () => "missing",
    );
  const started = identify();
  const manual = { installedAtMs: 0, obstacle: null, isRestartSuppressed: false };
  const findSystemUpdate = watchCode(
    () => [process.pid],
    async (files) => ({ programs: ["system"], files, ...manual }),
  );
  return async (recheck) =>
    (await started) === (await identify()) ? findSystemUpdate(recheck) : { programs: ["pg_replica"], ...manual };
}
