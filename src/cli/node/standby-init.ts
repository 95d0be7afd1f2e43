/** `init --upstream`: creates the first node of a standby cluster from a clone of the upstream. */

import { createHash } from "node:crypto";
import { chmodSync, existsSync } from "node:fs";
import { machine } from "node:os";
import { dirname, join } from "node:path";
import { survey } from "../../agent/standby-cluster/compare.js";
import { type RemoteServer, whyUnfit } from "../../control/standby-cluster/upstream.js";
import type { Upstream } from "../../control/state/standby.js";
import { clone, requireRoomToClone } from "../../postgres/bootstrap/clone.js";
import { withParameters } from "../../postgres/client/conninfo.js";
import { lacksTls } from "../../postgres/client/required-tls.js";
import { upstreamArchivePrefix } from "../../postgres/config/restore-command.js";
import { ensureHbaLines, writeNodeConfiguration } from "../../postgres/config/settings.js";
import { changeSettingsFile } from "../../postgres/formats/config-file.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { isHalfClone } from "../../postgres/prepare/state.js";
import { upstreamDsn, upstreamFile, upstreamProblem } from "../../postgres/standby-cluster/input.js";
import { dropSlot, inspectServer, keepSlot } from "../../postgres/standby-cluster/remote.js";
import { realDisk } from "../../storage/disk.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { CliError, exitCodes } from "../errors.js";
import { ProgressBar } from "../output/progress.js";
import { shellCommand } from "../output/shell.js";
import type { Terminal } from "../output/terminal.js";
import type { UpstreamFlags } from "../standby-cluster/flags.js";
import { requireSameArchitecture } from "./architecture.js";
import { useOwnPaths } from "./cloned-paths.js";
import { describeSecret, makeSecret } from "./cluster-secret.js";
import { inheritedSettings } from "./inherited-settings.js";
import { raiseLimits, requireUnusedState } from "./new-clone.js";
import { hbaLines, type NodeFlags, nodeSettings, stateDirectory } from "./node-options.js";
import { enableTlsInClone, upstreamWithTls } from "./node-tls.js";
import { holdsServer, requireEmpty, requireValidSettings, serverMajor } from "./preconditions.js";

export type StandbyInitFlags = NodeFlags &
  UpstreamFlags & {
    readonly cloneCommand?: string;
    readonly maxRate?: number;
    readonly allowOtherArchitecture?: boolean | undefined;
    /** Lets `setup` add the configuration files that the clone lacks. It also continues with its own finished clone. */
    readonly afterClone?: () => Promise<void>;
  };

export function asksForStandbyCluster(flags: StandbyInitFlags): boolean {
  return [flags.upstream, flags.upstreamSlot, flags.restoreCommand, flags.cloneCommand, flags.maxRate].some(
    (flag) => flag !== undefined,
  );
}

/** Everything is checked before anything is written. Returns false in a dry run. */
export async function initStandbyCluster(
  flags: StandbyInitFlags,
  bindir: string,
  terminal: Terminal,
): Promise<boolean> {
  const { pgdata, cloneCommand } = flags;
  const major = await serverMajor(bindir);
  const upstream = readUpstream(flags, major);
  await migrateNode({ stateDir: join(pgdata, "pg_replica") });
  const isCloned = flags.afterClone !== undefined && holdsServer(pgdata) && !isHalfClone(pgdata);
  if (!isCloned && !isHalfClone(pgdata)) await requireEmpty(flags);
  await requireUnusedState(flags);
  // Without `bootstrap`, a node that loses its state directory cannot found a cluster that accepts writes.
  const settings = nodeSettings(flags, false);
  await requireValidSettings(flags, { bindir, settings }, terminal);
  const rules = await hbaLines(flags);
  const source = upstream.dsn === null ? null : await findPrimary(upstream.dsn, major);
  if (!flags.allowOtherArchitecture) requireSameArchitecture(source?.architecture, machine(), "upstream");
  if (isCloned && readControlFile(pgdata).systemIdentifier !== source?.systemIdentifier) await requireEmpty(flags);
  // The clone checks again, and gives the warnings then.
  const log = (message: string) => (flags.dryRun === true ? terminal.note(message) : undefined);
  if (!isCloned) await requireRoomToClone({ pgdata, sourceDsn: source?.dsn ?? "", command: cloneCommand, log });
  const what = cloneCommand === undefined ? `clone ${source?.name}` : "run the clone command";
  if (flags.dryRun === true) {
    terminal.print(`would do: ${what} to create ${pgdata} as node ${flags.nodeId} of a new standby cluster`);
    return false;
  }
  const secret = describeSecret(flags);
  if (secret !== null) terminal.note(secret);
  makeSecret(flags);
  const inherited = await withSlot(source, upstream.slot, async () =>
    isCloned ? new Map<string, string>() : cloneUpstream(flags, { bindir, major, source, upstream }, terminal),
  );
  await flags.afterClone?.();
  // The upstream's standbys mean nothing to this cluster, whose commits would wait for them forever.
  for (const name of ["postgresql.conf", "postgresql.auto.conf"]) {
    changeSettingsFile(join(pgdata, name), { synchronous_standby_names: null });
  }
  writeNodeConfiguration(pgdata, {
    ...settings,
    ...(await inheritedSettings(flags, bindir, inherited, terminal)),
    max_wal_senders: flags.set.max_wal_senders ?? String(readControlFile(pgdata).limits.max_wal_senders),
  });
  if (upstream.restoreCommand !== null) {
    // A restored backup may need the archive before it accepts connections.
    changeSettingsFile(join(pgdata, "postgresql.auto.conf"), {
      restore_command: upstreamArchivePrefix + upstream.restoreCommand,
    });
  }
  const hbaFile = await useOwnPaths(pgdata, bindir, terminal);
  ensureHbaLines(hbaFile, existsSync(hbaFile) ? rules : ["local all all scram-sha-256", ...rules]);
  await enableTlsInClone(flags);
  await raiseLimits(pgdata, bindir, [...inherited.keys(), ...Object.keys(flags.set)], terminal);
  const file = join(stateDirectory(flags), upstreamFile);
  await realDisk.makeDirectory(dirname(file));
  replaceFileDurably(file, `${JSON.stringify(upstream)}\n`);
  return true;
}

function readUpstream(flags: StandbyInitFlags, major: number): Upstream {
  // The same options give the same name, so a repeated run reuses its slot.
  const hash = createHash("sha256").update([flags.nodeId, flags.peers, flags.advertiseDsn, flags.pgdata].join("\n"));
  const slot = flags.upstreamSlot ?? `standby_${hash.digest("hex").slice(0, 8)}`;
  const login = withParameters(flags.advertiseDsn ?? "", flags.replicationUser ? { user: flags.replicationUser } : {});
  const dsn = flags.upstream === undefined ? null : upstreamDsn(flags.upstream, login);
  const upstream = { dsn, slot, restoreCommand: flags.restoreCommand ?? null };
  const problem = upstreamProblem(upstream, major);
  if (problem !== null) throw new CliError("bad-upstream", problem.message, problem.hint);
  if (upstream.dsn === null && flags.cloneCommand === undefined) {
    const hint = "Add --clone-command with a command that restores a base backup into $PG_REPLICA_TARGET.";
    throw new CliError("bad-usage", "without --upstream there is no server to clone", hint);
  }
  if (flags.pwfile !== undefined) {
    throw new CliError(
      "bad-usage",
      "--pwfile cannot be used for a standby cluster",
      "Its roles and passwords are the upstream's.",
    );
  }
  return { ...upstream, dsn: dsn && upstreamWithTls(dsn, flags) };
}

async function findPrimary(dsn: string, major: number): Promise<RemoteServer> {
  const { servers, failures, refusing } = await survey(dsn, inspectServer);
  const [primary] = servers
    .filter(({ isWritable }) => isWritable)
    .sort((a, b) => b.history.timeline - a.history.timeline);
  if (primary === undefined) {
    const reasons = [...servers.map(({ name }) => `${name}: it is not a writable primary`), ...failures];
    const hint = failures.some(lacksTls)
      ? `Turn ssl on there. To replicate without TLS, use ${shellCommand(["--upstream", withParameters(dsn, { sslmode: "disable" })])}.`
      : refusing.length === 0
        ? "List every server that can be the primary, and check that this machine reaches their ports."
        : 'If setup created the upstream, run "pg_replica token create" there and "pg_replica setup --follow TOKEN" here. Otherwise, check the password file and its pg_hba.conf.';
    throw new CliError(
      "no-primary",
      `could not find the upstream's primary: ${reasons.join("; ")}`,
      hint,
      exitCodes.failed,
    );
  }
  const { systemIdentifier } = primary;
  for (const server of servers) {
    const why =
      server.major === major
        ? whyUnfit({ systemIdentifier, clusterId: "" }, server)
        : `it runs PostgreSQL ${server.major}, but this host has ${major}`;
    if (why !== null)
      throw new CliError("bad-upstream", `cannot follow ${server.name}: ${why}`, "Correct the options or that server.");
  }
  return primary;
}

/** Retains the upstream's WAL from before the clone, and releases it again if the clone fails. */
async function withSlot<T>(source: RemoteServer | null, slot: string, work: () => Promise<T>): Promise<T> {
  const isNew = source !== null && (await keepSlot(source.dsn, slot, null));
  try {
    return await work();
  } catch (error) {
    if (isNew) await dropSlot(source.dsn, slot).catch(() => undefined);
    throw error;
  }
}

/** Returns the settings in the upstream's pg_replica.conf, if it has one. */
async function cloneUpstream(
  flags: StandbyInitFlags,
  job: {
    readonly bindir: string;
    readonly major: number;
    readonly source: RemoteServer | null;
    readonly upstream: Upstream;
  },
  terminal: Terminal,
): Promise<ReadonlyMap<string, string>> {
  const { pgdata, nodeId, cloneCommand, maxRate } = flags;
  const { bindir, major, source, upstream } = job;
  const { name = "", dsn = "", systemIdentifier = "" } = source ?? {};
  terminal.note(cloneCommand === undefined ? `cloning ${name} into ${pgdata}` : `restoring a backup into ${pgdata}`);
  if (existsSync(pgdata)) chmodSync(pgdata, 0o700);
  const bar = new ProgressBar(terminal);
  let inherited: ReadonlyMap<string, string> = new Map();
  const identity = { node: nodeId, clusterId: "", systemIdentifier, major };
  await clone({
    pgdata,
    stateDir: stateDirectory(flags),
    bindir,
    sourceDsn: dsn,
    maxRateKb: maxRate,
    ...(cloneCommand !== undefined && {
      command: {
        text: cloneCommand,
        source: { node: name, dsn },
        ...identity,
        skipsWalCheck: upstream.restoreCommand !== null,
      },
    }),
    onProgress: (progress) => bar.update("clone", progress),
    log: (message) => terminal.note(message),
    onLeftSettings: (found) => {
      inherited = found;
    },
  }).finally(() => bar.end());
  return inherited;
}
