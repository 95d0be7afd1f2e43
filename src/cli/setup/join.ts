/** `join`: an empty directory becomes another node of a cluster: a copy of the primary that registers when it starts. */

import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { splitAddress } from "../../control/view.js";
import type { CloneCommand } from "../../postgres/bootstrap/restored-copy.js";
import { describeConninfo, parseConninfo } from "../../postgres/client/conninfo.js";
import { ensureHbaLines, writeNodeConfiguration } from "../../postgres/config/settings.js";
import { lowLimits } from "../../postgres/config/standby-limits.js";
import { readControlFile } from "../../postgres/server/control-file.js";
import { splitHostPort } from "../client/agent-client.js";
import { isMissingFile, readCredentials } from "../client/credentials.js";
import { CliError, exitCodeOf, exitCodes } from "../errors.js";
import { describeClosedNodes, findClosedNodes } from "../inspect/hba-check.js";
import { ProgressBar } from "../output/progress.js";
import type { Terminal } from "../output/terminal.js";
import { findBindir } from "./bindir.js";
import { secretBeside, withCopiedSecret } from "./cluster-secret.js";
import { useOwnPaths } from "./copied-paths.js";
import { holdsServer, nextSteps, refuseRoot, requireEmpty, serverMajor } from "./init.js";
import {
  hbaLines,
  type NodeFlags,
  nodeSettings,
  parsePeers,
  requireReachable,
  stateDirectory,
} from "./node-options.js";

export type JoinFlags = NodeFlags & {
  readonly from: string;
  readonly maxRate?: number;
  /** Seconds. */
  readonly wait?: number;
  readonly cloneCommand?: string;
  readonly cloneFallback?: boolean;
  /** Lets `setup` add the configuration files that the clone lacks. */
  readonly afterClone?: () => void;
};

const clusterInfoSchema = v.object({
  clusterId: v.string(),
  systemIdentifier: v.string(),
  serverMajor: v.number(),
  leaseMs: v.number(),
  primary: v.nullable(v.object({ name: v.string(), dsn: v.string() })),
  /** Of the open primary; an older release does not tell it. */
  token: v.optional(v.nullable(v.string()), null),
  members: v.array(
    v.object({ id: v.number(), name: v.string(), address: v.string(), dsn: v.string(), alive: v.boolean() }),
  ),
});
export type ClusterInfo = v.InferOutput<typeof clusterInfoSchema>;

const askTimeoutMs = 10_000;
const retryMs = 500;

/** Again and again while only trying again is needed: whoever starts several nodes at once need not wait in between. */
export async function runJoin(flags: JoinFlags, terminal: Terminal): Promise<void> {
  const untilMs = performance.now() + (flags.wait ?? 0) * 1000;
  for (let said = ""; ; await sleep(retryMs)) {
    try {
      await joinOnce(flags, terminal);
      return;
    } catch (error) {
      // The first node may be about to make the secret.
      const isFinal = exitCodeOf(error) === exitCodes.refused && !isMissingFile(error);
      if (isFinal || performance.now() >= untilMs) throw error;
      const why = describeError(error);
      if (why !== said) terminal.note(`${why}; trying again`);
      said = why;
    }
  }
}

/** Everything is checked before anything is written. */
async function joinOnce(given: JoinFlags, terminal: Terminal): Promise<void> {
  const asked = withCopiedSecret({ ...given, pgdata: resolve(given.pgdata) });
  const bindir = findBindir(asked.bindir);
  refuseRoot();
  requireReachable(asked);
  const { clone, isHalfClone } = await import("../../postgres/bootstrap/clone.js");
  // One that was interrupted goes on.
  const isAdoption = !isHalfClone(asked.pgdata) && holdsServer(asked.pgdata);
  if (!isHalfClone(asked.pgdata) && !isAdoption) requireEmpty(asked);
  const info = await askCluster(asked);
  const { primary } = info;
  const flags = withReplicationUser(asked, primary?.dsn ?? "", terminal);
  checkJoin(flags, info, await serverMajor(bindir));
  if (flags.cloneFallback === true && flags.cloneCommand === undefined) {
    throw new CliError("bad-usage", "--clone-fallback belongs to --clone-command", "");
  }
  await checkAdmission(info, terminal);
  if (isAdoption) {
    refuseCommand(flags);
    const { adoptStandby } = await import("./adopt.js");
    if (await adoptStandby(flags, bindir, info, terminal)) {
      await formatState(flags, info);
      terminal.print(nextSteps(flags, bindir));
    }
    return;
  }
  if (primary === null) {
    throw new CliError(
      "no-primary",
      "the cluster has no primary to copy from",
      "Try again when it has.",
      exitCodes.failed,
    );
  }
  const how = flags.cloneCommand === undefined ? "" : ` by the command "${flags.cloneCommand}"`;
  if (flags.dryRun === true) {
    terminal.print(`would do: clone ${primary.name} of cluster ${info.clusterId} into ${flags.pgdata}${how}`);
    return;
  }
  // What an interrupted run has copied may be of an earlier primary.
  const isNewCopy = flags.cloneCommand === undefined && !isHalfClone(flags.pgdata);
  terminal.note(`cloning ${primary.name} of cluster ${info.clusterId} into ${flags.pgdata}${how}`);
  const bar = new ProgressBar(terminal);
  const settings = nodeSettings(flags, false);
  let left: readonly string[] = [];
  const control = await clone({
    pgdata: flags.pgdata,
    bindir,
    sourceDsn: primary.dsn,
    maxRateKb: flags.maxRate,
    ...(flags.cloneCommand === undefined
      ? {}
      : { command: cloneCommand(flags, flags.cloneCommand, info, primary), fallback: flags.cloneFallback === true }),
    onProgress: (progress) => bar.update("clone", progress),
    log: (message) => terminal.note(message),
    onLeftSettings: (names) => {
      left = names.filter((name) => !(name in settings) && isForEachNode(name));
    },
  }).finally(() => bar.end());
  checkSystem(control.systemIdentifier, info, primary.dsn);
  flags.afterClone?.();
  writeNodeConfiguration(flags.pgdata, {
    ...settings,
    // With more than the others have it would stop their replay once it is the primary.
    max_wal_senders: flags.set.max_wal_senders ?? String(readControlFile(flags.pgdata).limits.max_wal_senders),
    // The value of the cluster, fixed when it was made, counts.
    "pg_replica.failover_timeout_ms": String(info.leaseMs),
  });
  await makeMissingHbaFile(flags, await useOwnPaths(flags.pgdata, bindir, terminal), terminal);
  if (left.length > 0) {
    terminal.note(
      `warning: pg_replica.conf of ${primary.name} is not copied. It sets ${left.join(", ")}: add to pg_replica.conf in ${flags.pgdata} what this node needs, too`,
    );
  }
  await raiseLimits(flags.pgdata, bindir, [...left, ...Object.keys(flags.set)], terminal);
  const copiedUnder = isNewCopy ? await tokenSince(flags, info) : null;
  await formatState(flags, info, copiedUnder);
  terminal.print(nextSteps(flags, bindir));
}

/** The copy has the primary's pg_hba.conf, which may let in nobody else: what others use there, they use here too. */
function withReplicationUser<T extends NodeFlags>(flags: T, primaryDsn: string, terminal: Terminal): T {
  const own = parseConninfo(flags.advertiseDsn ?? "").get("user");
  const theirs = parseConninfo(primaryDsn).get("user");
  if (flags.replicationUser !== undefined || own === undefined || theirs === undefined || own === theirs) return flags;
  terminal.note(
    `the other nodes will use role ${theirs} here, as they do on the primary (pg_replica.replication_user)`,
  );
  return { ...flags, replicationUser: theirs };
}

/** @throws CliError when the primary's pg_hba.conf keeps this machine out; another node's may wait, but not for long */
async function checkAdmission({ members, primary }: ClusterInfo, terminal: Terminal): Promise<void> {
  const closed = await findClosedNodes(members.filter(({ alive }) => alive));
  if (closed.length === 0) return;
  const names = closed.map(({ name }) => name).join(", ");
  const problem = `this machine is not let in by the server${closed.length === 1 ? "" : "s"} of ${names}`;
  const lines = `These lines are missing\n${describeClosedNodes(closed)}`;
  if (closed.some(({ name }) => name === primary?.name)) {
    throw new CliError("not-let-in", problem, lines, exitCodes.failed);
  }
  terminal.note(`warning: ${problem}: this node could not follow there after a switchover. ${lines}`);
}

function cloneCommand(
  flags: JoinFlags,
  text: string,
  info: ClusterInfo,
  primary: NonNullable<ClusterInfo["primary"]>,
): CloneCommand {
  const { clusterId, systemIdentifier, serverMajor: major } = info;
  return {
    text,
    source: { node: primary.name, dsn: primary.dsn },
    node: flags.nodeId,
    clusterId,
    systemIdentifier,
    major,
  };
}

/** It would restore over data that are there. */
function refuseCommand({ pgdata, cloneCommand: text }: JoinFlags): void {
  if (text === undefined) return;
  throw new CliError(
    "not-empty",
    `${pgdata} holds a server, which is adopted as it is: --clone-command is for an empty directory`,
    "Leave --clone-command out, or empty the directory.",
  );
}

/** A primary that has its configuration outside of its data directory (Debian) gives none of it along. */
async function makeMissingHbaFile(flags: JoinFlags, file: string, terminal: Terminal): Promise<void> {
  if (existsSync(file)) return;
  ensureHbaLines(file, ["local all all scram-sha-256", ...(await hbaLines(flags))]);
  terminal.note(
    `the primary's configuration is outside of its data directory and was not copied: ${file} lets in the nodes only. Add your clients' lines there, and your settings to postgresql.conf beside it`,
  );
}

/** Null: the primary was replaced while it was copied, or nobody says that it was not. */
async function tokenSince(flags: JoinFlags, { token }: ClusterInfo): Promise<string | null> {
  if (token === null) return null;
  const now = await askCluster(flags).catch(() => null);
  return now?.token === token ? token : null;
}

/**
 * With this the node registers when it is started. `copiedUnder`: the token of the primary whose copy it is. The node may follow
 * that one without being asked: a server lets nobody in at first when a transaction with many subtransactions was open.
 */
async function formatState(flags: JoinFlags, info: ClusterInfo, copiedUnder: string | null = null): Promise<void> {
  const { emptyNodeState, formatStateDir, writeNodeState } = await import("../../storage/index.js");
  const stateDir = stateDirectory(flags);
  await formatStateDir(stateDir, {
    format: 1,
    nodeName: flags.nodeId,
    incarnation: randomBytes(8).toString("hex"),
    clusterId: info.clusterId,
    systemIdentifier: info.systemIdentifier,
    raftId: 0,
  });
  if (copiedUnder !== null) await writeNodeState(stateDir, { ...emptyNodeState, pointedAt: copiedUnder });
}

/** Not what names one node, its files and its ports. */
function isForEachNode(setting: string): boolean {
  return !setting.startsWith("pg_replica.") || setting === "pg_replica.synchronous";
}

/** The primary's own settings are not copied with the rest; lower ones would have no effect. */
async function raiseLimits(
  pgdata: string,
  bindir: string,
  among: readonly string[],
  terminal: Terminal,
): Promise<void> {
  const low = await lowLimits({ pgdata, bindir }, among);
  for (const { name, configured, recorded } of low) {
    terminal.note(`${name} = ${recorded}, as on the primary: ${configured} would have no effect`);
  }
  const raised = low.map(({ name, recorded }) => [name, String(recorded)] as const);
  if (raised.length > 0) writeNodeConfiguration(pgdata, Object.fromEntries(raised));
}

async function askCluster(flags: JoinFlags): Promise<ClusterInfo> {
  const { host, port } = splitHostPort(flags.from, "--from");
  const credentials = await readCredentials(flags);
  const { guestRequest } = await import("../../transport/index.js");
  const response = await guestRequest(
    { host, port, ...credentials, timeoutMs: askTimeoutMs, name: flags.nodeId },
    { kind: "clusterInfo" },
  ).catch((error: unknown) => {
    const hint = `Name host and raft_port of a node that runs. A cluster has a secret: copy it to ${secretBeside(flags.pgdata)}, or name it with --secret-file.`;
    throw new CliError("no-answer", describeError(error), hint, exitCodes.failed, { cause: error });
  });
  if (!response.ok) throw new CliError(response.code, response.message, response.hint, exitCodes.failed);
  if (response.result === null) {
    const hint = "Wait until its first node is the primary, then run this again.";
    throw new CliError("no-cluster", `${flags.from} belongs to no cluster yet`, hint, exitCodes.failed);
  }
  const info = v.safeParse(clusterInfoSchema, response.result);
  if (info.success) return info.output;
  const why = v.summarize(info.issues).replaceAll("\n", " ");
  throw new CliError(
    "not-understood",
    `the answer of ${flags.from} is not understood: ${why}`,
    "Use the same version.",
  );
}

/** @throws CliError when this node can not be a member; nothing has been written */
export function checkJoin(
  flags: Pick<JoinFlags, "nodeId" | "peers" | "advertiseDsn">,
  info: ClusterInfo,
  major: number,
): void {
  if (major !== info.serverMajor) {
    throw new CliError(
      "wrong-major",
      `PostgreSQL here is version ${major}, the cluster runs ${info.serverMajor}`,
      "Physical replication needs the same major version: name its programs with --bindir.",
    );
  }
  const namesake = info.members.find((member) => member.name === flags.nodeId && member.alive);
  if (namesake !== undefined) {
    throw new CliError(
      "duplicate-node",
      `the cluster has a node "${flags.nodeId}" already, and it is alive at ${namesake.address}`,
      "Choose another --node-id.",
    );
  }
  checkPeers(flags, info);
  checkPlace(flags, info);
}

/** Clusters may share their secret. */
function checkPeers({ nodeId, peers }: Parameters<typeof checkJoin>[0], { members }: ClusterInfo): void {
  const asked = parsePeers(peers ?? "").flatMap(({ name }) => (name === nodeId ? [] : [name]));
  if (asked.length === 0 || members.some(({ name }) => asked.includes(name))) return;
  throw new CliError(
    "other-cluster",
    `the cluster that answers has the nodes ${members.map(({ name }) => name).join(", ")}, and --peers names ${asked.join(", ")}`,
    "Name a node of the right cluster with --from, or its nodes with --peers.",
  );
}

/** The others would take the one for the other: a primary that they look for elsewhere gets no standbys. */
function checkPlace({ nodeId, peers, advertiseDsn }: Parameters<typeof checkJoin>[0], { members }: ClusterInfo): void {
  const own = parsePeers(peers ?? "").find(({ name }) => name === nodeId);
  const server = serverPlace(advertiseDsn ?? "");
  for (const { name, address, dsn } of members) {
    if (name === nodeId) continue;
    const { host, port } = splitAddress(address);
    const isSameAgent = own?.host === host && own.port === port;
    const isSameServer = server !== null && serverPlace(dsn) === server;
    if (!isSameAgent && !isSameServer) continue;
    const said = isSameAgent
      ? `--peers has ${nodeId} where ${name} is, ${address}`
      : `--advertise-dsn leads where ${name} is, ${server}`;
    const hint = `Name the address of ${nodeId}. If ${name} is gone for good: pg_replica remove ${name}.`;
    throw new CliError("duplicate-address", said, hint);
  }
}

/** Null: it names no host. */
function serverPlace(dsn: string): string | null {
  const parameters = parseConninfo(dsn);
  const host = parameters.get("hostaddr") ?? parameters.get("host");
  return host === undefined ? null : `${host}:${parameters.get("port") ?? "5432"}`;
}

/** The dsn that the primary advertises leads to another server than its agent's: the copy is of no use. */
function checkSystem(systemIdentifier: string, info: ClusterInfo, dsn: string): void {
  if (systemIdentifier === info.systemIdentifier) return;
  throw new CliError(
    "wrong-system",
    `the server at ${describeConninfo(dsn)} has system identifier ${systemIdentifier}, the cluster ${info.systemIdentifier}`,
    "Correct pg_replica.advertise_dsn on the primary, empty this directory and join again.",
  );
}
