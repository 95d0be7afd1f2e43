/** `join`: adds a node to a cluster by cloning the primary or adopting a standby. The node registers when it starts. */

import { randomBytes } from "node:crypto";
import { chmodSync, existsSync, statSync } from "node:fs";
import { machine } from "node:os";
import { join } from "node:path";
import * as v from "valibot";
import { bracketed, splitAddress } from "../../control/diagnosis/view.js";
import { describeIncompleteSource } from "../../control/server/volumes/findings.js";
import { nodeConfig } from "../../control/state/config.js";
import { withConnection } from "../../postgres/client/connection.js";
import { describeConninfo, parseConninfo, withParameters } from "../../postgres/client/conninfo.js";
import { requiresChannelBinding } from "../../postgres/client/required-tls.js";
import { installBeforeFirstStart } from "../../postgres/cluster-config/server-configuration.js";
import { firstWithReloadableArchive, leaveArchiveBeforeStart } from "../../postgres/config/restore-command.js";
import { ensureHbaLines, writeNodeConfiguration } from "../../postgres/config/settings.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import type { CloneCommand } from "../../postgres/prepare/clone-command.js";
import { isHalfClone } from "../../postgres/prepare/state.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { splitHostPort } from "../client/address.js";
import { findAgent, type TargetOptions } from "../client/agent-client.js";
import { isMissingFile, readCredentials } from "../client/credentials.js";
import { retry } from "../client/retry.js";
import { CliError, describeError, exitCodeOf, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { ProgressBar } from "../output/progress.js";
import type { Terminal } from "../output/terminal.js";
import { requireSameArchitecture } from "./architecture.js";
import { findBindir } from "./bindir.js";
import { requireIncludes, useOwnPaths } from "./cloned-paths.js";
import { secretBeside, withCopiedSecret } from "./cluster-secret.js";
import { describeClosedNodes, findClosedNodes } from "./hba-check.js";
import { inheritedSettings } from "./inherited-settings.js";
import { nextSteps } from "./init.js";
import { raiseLimits, requireUnusedState } from "./new-clone.js";
import {
  hbaLines,
  type NodeFlags,
  nodeSettings,
  normalizeFlags,
  requireReachable,
  stateDirectory,
} from "./node-options.js";
import { adoptWithTls, enableTlsInClone, planJoinTls, withChannelBinding, withTlsDsn } from "./node-tls.js";
import { parsePeers } from "./peers.js";
import { holdsServer, refuseRoot, requireEmpty, requireValidSettings, serverMajor } from "./preconditions.js";

export type JoinFlags = NodeFlags & {
  readonly from: string;
  readonly maxRate?: number;
  /** How long to retry, in seconds. */
  readonly wait?: number;
  readonly cloneCommand?: string;
  readonly cloneFallback?: boolean;
  readonly fromRepository?: boolean;
  readonly allowOtherArchitecture?: boolean | undefined;
  /** Lets `setup` add the configuration files that the clone lacks. */
  readonly afterClone?: () => Promise<void>;
};

const clusterInfoSchema = v.object({
  clusterId: v.string(),
  systemIdentifier: v.string(),
  serverMajor: v.number(),
  architecture: v.optional(v.string()),
  leaseMs: v.number(),
  primary: v.nullable(v.object({ name: v.string(), dsn: v.string() })),
  /** The token of the writable primary. */
  token: v.nullable(v.string()),
  isStandbyCluster: v.optional(v.boolean()),
  /** True if no member has ever been removed or replaced. */
  isFirstMembership: v.optional(v.boolean()),
  members: v.array(
    v.object({
      id: v.number(),
      name: v.string(),
      address: v.string(),
      dsn: v.string(),
      alive: v.boolean(),
      site: v.optional(v.string()),
      caughtUp: v.optional(v.boolean()),
      lacksVolume: v.optional(v.boolean()),
    }),
  ),
});
export type ClusterInfo = v.InferOutput<typeof clusterInfoSchema>;

const askTimeoutMs = 10_000;
const retryMs = 500;

/** The cluster counts a member as alive for one lease after it stops, so its replacement may only have to wait. */
class OwnAddressInUse extends CliError {}

/** Retries temporary failures for `--wait` seconds, so that several nodes can be set up at the same time. */
export async function runJoin(flags: JoinFlags, terminal: Terminal): Promise<void> {
  const logged = new Set<string>();
  // Every attempt would repeat the notes of the first.
  const note = (text: string) => {
    if (!logged.has(text)) terminal.note(text);
    logged.add(text);
  };
  let lastReason = "";
  await retry(() => joinOnce(flags, { ...terminal, note }, new ProgressBar(terminal)), {
    pauseMs: retryMs,
    deadlineMs: (flags.wait ?? 0) * 1000,
    // The first node may be about to create the secret.
    isTemporary: (error) =>
      exitCodeOf(error) !== exitCodes.refused || isMissingFile(error) || error instanceof OwnAddressInUse,
    onRetry: (error) => {
      const why = describeError(error);
      if (why !== lastReason) terminal.note(`${why}; trying again`);
      lastReason = why;
    },
  });
}

/** Everything is checked before anything is written. */
async function joinOnce(given: JoinFlags, terminal: Terminal, bar: ProgressBar): Promise<void> {
  const asked = withCopiedSecret(normalizeFlags(given));
  const bindir = findBindir(asked.bindir);
  refuseRoot();
  requireReachable(asked);
  const { clone, requireRoomToClone } = await import("../../postgres/bootstrap/clone.js");
  // An interrupted clone is resumed.
  await migrateNode({ stateDir: join(asked.pgdata, "pg_replica") });
  const isAdoption = !isHalfClone(asked.pgdata) && holdsServer(asked.pgdata);
  if (!isHalfClone(asked.pgdata) && !isAdoption) await requireEmpty(asked);
  const info = await askCluster(asked);
  const { primary } = info;
  const node = withReplicationUser(asked, primary?.dsn ?? "", terminal);
  checkJoin(node, info, await serverMajor(bindir));
  if (!node.allowOtherArchitecture) requireSameArchitecture(info.architecture, machine());
  const tls = planJoinTls(node, info);
  if (tls.kind === "plain") terminal.note(tls.warning);
  const encrypted = tls.kind === "tls" && !isAdoption ? withTlsDsn(node) : node;
  // A clone has the primary's roles and access rules.
  const flags = requiresChannelBinding(primary?.dsn ?? "") ? withChannelBinding(encrypted) : encrypted;
  if (flags.cloneFallback === true && flags.cloneCommand === undefined) {
    throw new CliError("bad-usage", "--clone-fallback requires --clone-command");
  }
  await checkAdmission(info, terminal);
  if (isAdoption) {
    refuseCommand(flags);
    const { adoptStandby, withExistingPaths } = await import("./adopt.js");
    const existing = await withExistingPaths(flags, bindir);
    if (await adoptWithTls(existing, tls.kind === "tls", (standby) => adoptStandby(standby, bindir, info, terminal))) {
      await formatState(existing, info);
      terminal.print(nextSteps(flags, bindir));
    }
    return;
  }
  // The cluster names a lost primary until it has chosen another.
  if (primary === null || primary.name === flags.nodeId) {
    throw new CliError(
      "no-primary",
      "the cluster has no primary to clone",
      "Try again later, or use --wait.",
      exitCodes.failed,
    );
  }
  const settings = nodeSettings(flags, false);
  await requireValidSettings(flags, { bindir, settings }, terminal);
  await requireUnusedState(flags);
  const source = (isHalfClone(flags.pgdata) ? null : await nearbyStandby(flags, info, terminal)) ?? primary;
  if (flags.cloneCommand === undefined || flags.cloneFallback === true) requireWholeSource(source.name, info);
  const filler = cliFeatures.parts.find((feature) => feature.repositoryFiller)?.repositoryFiller;
  if (flags.fromRepository && filler === undefined) throw new CliError("bad-usage", "this build has no backups");
  const fill = flags.fromRepository && (await filler?.(flags, info));
  const how = fill ? " from the backup repository" : flags.cloneCommand === undefined ? "" : " with the clone command";
  if (flags.dryRun === true) {
    if (flags.cloneCommand === undefined) await requireReplicationLogin(primary);
    const log = (message: string) => terminal.note(message);
    await requireRoomToClone({ pgdata: flags.pgdata, sourceDsn: source.dsn, command: flags.cloneCommand, log });
    terminal.print(`would do: clone ${source.name} of cluster ${info.clusterId} into ${flags.pgdata}${how}`);
    return;
  }
  // An interrupted run may have cloned an earlier primary.
  const isNewClone = flags.cloneCommand === undefined && !fill && !isHalfClone(flags.pgdata);
  terminal.note(`cloning ${source.name} of cluster ${info.clusterId} into ${flags.pgdata}${how}`);
  let primarySettings: ReadonlyMap<string, string> = new Map();
  // A directory created with mkdir usually has a mode that PostgreSQL refuses.
  if (existsSync(flags.pgdata) && (statSync(flags.pgdata).mode & 0o027) !== 0) chmodSync(flags.pgdata, 0o700);
  const control = await clone({
    pgdata: flags.pgdata,
    stateDir: stateDirectory(flags),
    bindir,
    sourceDsn: source.dsn,
    maxRateKb: flags.maxRate,
    ...(fill && { fill }),
    ...(flags.afterClone === undefined && { checkClone: requireIncludes }),
    ...(flags.cloneCommand === undefined
      ? {}
      : { command: cloneCommand(flags, flags.cloneCommand, info, primary), fallback: flags.cloneFallback === true }),
    onProgress: (progress) => bar.update("clone", progress),
    log: (message) => terminal.note(message),
    onLeftSettings: (found) => {
      primarySettings = found;
    },
  }).finally(() => bar.end());
  checkSystem(control.systemIdentifier, info, primary.dsn);
  await flags.afterClone?.();
  writeNodeConfiguration(flags.pgdata, {
    ...settings,
    ...(await inheritedSettings(flags, bindir, primarySettings, terminal)),
    // A higher value than the other nodes have would stop their replay if this node were promoted.
    max_wal_senders: flags.set.max_wal_senders ?? String(readControlFile(flags.pgdata).limits.max_wal_senders),
    // All nodes use the cluster's value.
    "pg_replica.failover_timeout_ms": String(info.leaseMs),
  });
  await makeMissingHbaFile(flags, await useOwnPaths(flags.pgdata, bindir, terminal), terminal);
  const left = [...primarySettings.keys()].filter((name) => !(name in settings) && isForEachNode(name, flags));
  if (left.length > 0) {
    terminal.note(
      `warning: pg_replica.conf on node "${source.name}" sets ${left.join(", ")}, but is not cloned; add the settings that this node needs to ${flags.pgdata}/pg_replica.conf`,
    );
  }
  await raiseLimits(flags.pgdata, bindir, [...left, ...Object.keys(flags.set)], terminal);
  await configureNewNode(flags, bindir, terminal);
  await enableTlsInClone(flags);
  // A base backup has its WAL, so a hanging archive must not delay its start. PostgreSQL 13 could not turn the archive on again.
  if (isNewClone && (dataMajor(flags.pgdata) ?? 0) * 10_000 >= firstWithReloadableArchive)
    await leaveArchiveBeforeStart({
      pgdata: flags.pgdata,
      bindir,
      log: (_, text) => terminal.note(`warning: ${text}`),
    });
  const clonedUnder = isNewClone ? await tokenSince(flags, info) : null;
  await formatState(flags, info, clonedUnder);
  terminal.print(nextSteps(flags, bindir));
}

/** A standby in the new node's site spares the link between sites. A run that follows a failed one clones the primary. */
async function nearbyStandby(flags: JoinFlags, info: ClusterInfo, terminal: Terminal): Promise<ClusterInfo["primary"]> {
  if (!flags.site || flags.cloneCommand !== undefined || flags.fromRepository) return null;
  const nearby = info.members.filter(({ site, name }) => site === flags.site && name !== flags.nodeId);
  const standby = nearby.find(({ caughtUp, lacksVolume }) => caughtUp && !lacksVolume);
  if (standby === undefined || nearby.some(({ name }) => name === info.primary?.name)) return null;
  try {
    await requireReplicationLogin(standby);
    return standby;
  } catch (error) {
    terminal.note(`warning: cannot clone node "${standby.name}" in the same site: ${describeError(error)}`);
    return null;
  }
}

/** The new node could not tell that its tablespace is incomplete, and might be promoted for having it. */
export function requireWholeSource(source: string, { members }: ClusterInfo): void {
  if (!members.some(({ name, lacksVolume }) => name === source && lacksVolume)) return;
  const hint = 'Run "pg_replica doctor" to see which. Mount the volume or drop the tablespace, and join again.';
  throw new CliError("not-copyable", describeIncompleteSource(source), hint);
}

/** Makes the connection that pg_basebackup would make. */
async function requireReplicationLogin({ name, dsn }: NonNullable<ClusterInfo["primary"]>): Promise<void> {
  try {
    await withConnection(withParameters(dsn, { dbname: "replication" }), { replication: "true" }, async () => {});
  } catch (error) {
    const message = `could not open a replication connection to node "${name}": ${describeError(error)}`;
    const hint = "Check this host's password file and the primary's pg_replica.advertise_dsn.";
    throw new CliError("no-login", message, hint, exitCodes.failed);
  }
}

/** Defaults to the primary's replication role, because the cloned pg_hba.conf may admit no other. */
function withReplicationUser<T extends NodeFlags>(flags: T, primaryDsn: string, terminal: Terminal): T {
  const own = parseConninfo(flags.advertiseDsn ?? "").get("user");
  const theirs = parseConninfo(primaryDsn).get("user");
  if (flags.replicationUser !== undefined || own === undefined || theirs === undefined || own === theirs) return flags;
  terminal.note(
    `the other nodes will use role ${theirs} here, as they do on the primary (pg_replica.replication_user)`,
  );
  return { ...flags, replicationUser: theirs };
}

/** Warns if a standby's pg_hba.conf rejects this host. @throws CliError if the primary's does */
async function checkAdmission({ members, primary }: ClusterInfo, terminal: Terminal): Promise<void> {
  const closed = await findClosedNodes(members.filter(({ alive }) => alive));
  if (closed.length === 0) return;
  const names = closed.map(({ name }) => name).join(", ");
  const problem = `pg_hba.conf on ${names} rejects this host`;
  const lines = `Add these entries\n${describeClosedNodes(closed)}`;
  if (closed.some(({ name }) => name === primary?.name)) {
    throw new CliError("not-let-in", problem, lines, exitCodes.failed);
  }
  terminal.note(`warning: ${problem}, so this node could stop replicating after a switchover. ${lines}`);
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
    ...(info.isStandbyCluster && { skipsWalCheck: true }),
  };
}

/** The command would overwrite the existing data. */
function refuseCommand({ pgdata, cloneCommand: text }: JoinFlags): void {
  if (text === undefined) return;
  throw new CliError(
    "not-empty",
    `--clone-command requires an empty directory, but "${pgdata}" contains a database`,
    "Omit --clone-command to adopt the database, or specify an empty directory.",
  );
}

/** A clone has no pg_hba.conf if the primary keeps it outside the data directory, as on Debian. */
async function makeMissingHbaFile(flags: JoinFlags, file: string, terminal: Terminal): Promise<void> {
  if (existsSync(file)) return;
  ensureHbaLines(file, ["local all all scram-sha-256", ...(await hbaLines(flags))]);
  terminal.note(
    `the primary's configuration files are outside its data directory and were not cloned; ${file} admits only the nodes, so add your clients' entries to it and your settings to postgresql.conf`,
  );
}

/** Returns the primary's token, or null if the primary may have changed during the clone. */
async function tokenSince(flags: JoinFlags, { token }: ClusterInfo): Promise<string | null> {
  if (token === null) return null;
  const now = await askCluster(flags).catch(() => null);
  return now?.token === token ? token : null;
}

/**
 * Creates the state with which the node registers when it starts.
 * @param clonedUnder the token of the cloned primary. The node may follow that primary without a query to its own server, which
 * rejects connections at first if a transaction with many subtransactions was open during the clone.
 */
async function formatState(flags: JoinFlags, info: ClusterInfo, clonedUnder: string | null = null): Promise<void> {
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
  // In a standby cluster, the token shows that any marker in the data is the upstream's.
  const pointedAt = info.isStandbyCluster ? info.token : clonedUnder;
  if (pointedAt !== null) await writeNodeState(stateDir, { ...emptyNodeState, pointedAt });
}

/** Whether every node is likely to need the setting, unlike a node's name, files and ports. */
function isForEachNode(setting: string, { tlsDsn }: JoinFlags): boolean {
  if (setting === "ssl" && tlsDsn !== undefined) return false;
  return !/^(?:pg_replica\.|primary_|synchronous_standby_names$)/.test(setting);
}

async function askCluster(flags: JoinFlags): Promise<ClusterInfo> {
  const { host, port } = splitHostPort(flags.from, "--from");
  const credentials = await readCredentials(flags);
  const { rpcRequest } = await import("../../transport/index.js");
  const response = await rpcRequest(
    { host, port, ...credentials, timeoutMs: askTimeoutMs, name: flags.nodeId },
    { kind: "clusterInfo" },
  ).catch((error: unknown) => {
    const hint = `Specify the host and Raft port of a running node. If the cluster has a secret, copy it to ${secretBeside(flags.pgdata)} or use --secret-file.`;
    throw new CliError("no-answer", describeError(error), hint, exitCodes.failed, { cause: error });
  });
  if (!response.ok) throw new CliError(response.code, response.message, response.hint, exitCodes.failed);
  if (response.result === null) {
    const hint = "Try again once the first node is the primary, or use --wait.";
    throw new CliError("no-cluster", `the node at ${flags.from} is not in a cluster yet`, hint, exitCodes.failed);
  }
  const info = v.safeParse(clusterInfoSchema, response.result);
  if (info.success) return info.output;
  throw new CliError(
    "not-understood",
    `invalid response from ${flags.from}`,
    "Use the same version of pg_replica on both hosts.",
  );
}

/** @throws CliError if this node cannot become a member */
export function checkJoin(
  flags: Pick<JoinFlags, "nodeId" | "peers" | "advertiseDsn">,
  info: ClusterInfo,
  major: number,
): void {
  if (major !== info.serverMajor) {
    throw new CliError(
      "wrong-major",
      `this host has PostgreSQL ${major}, but the cluster runs ${info.serverMajor}`,
      "Physical replication needs the same major version. Specify its executables with --bindir.",
    );
  }
  const duplicate = info.members.find((member) => member.name === flags.nodeId && member.alive);
  if (duplicate !== undefined) {
    const message = `node "${flags.nodeId}" is already running at ${duplicate.address}`;
    const own = parsePeers(flags.peers ?? "").find(({ name }) => name === flags.nodeId);
    if (own === undefined || `${bracketed(own.host)}:${own.port}` !== duplicate.address) {
      throw new CliError("duplicate-node", message, "Choose another --node-id.");
    }
    const hint = "Choose another --node-id, or stop that node. If you just did, try again in a few seconds.";
    throw new OwnAddressInUse("duplicate-node", `${message}, or has only just stopped`, hint);
  }
  checkPeers(flags, info);
  requireUnusedAddress(flags, info);
}

/** Detects a --from that points to another cluster with the same secret. */
function checkPeers({ nodeId, peers }: Parameters<typeof checkJoin>[0], { members }: ClusterInfo): void {
  const asked = parsePeers(peers ?? "").flatMap(({ name }) => (name === nodeId ? [] : [name]));
  if (asked.length === 0 || members.some(({ name }) => asked.includes(name))) return;
  throw new CliError(
    "other-cluster",
    `the cluster has nodes ${members.map(({ name }) => name).join(", ")}, but --peers lists ${asked.join(", ")}`,
    "Check that --from and --peers refer to the same cluster.",
  );
}

/** Rejects another member's address, because connections meant for this node would reach that member. */
function requireUnusedAddress(
  { nodeId, peers, advertiseDsn }: Parameters<typeof checkJoin>[0],
  { members }: ClusterInfo,
): void {
  const own = parsePeers(peers ?? "").find(({ name }) => name === nodeId);
  const server = serverPlace(advertiseDsn ?? "");
  for (const { name, address, dsn } of members) {
    if (name === nodeId) continue;
    const { host, port } = splitAddress(address);
    const isSameAgent = own?.host === host && own.port === port;
    const isSameServer = server !== null && serverPlace(dsn) === server;
    if (!isSameAgent && !isSameServer) continue;
    const message = isSameAgent
      ? `--peers lists node "${nodeId}" at ${address}, the address of node "${name}"`
      : `--advertise-dsn specifies ${server}, the address of node "${name}"`;
    const hint = `Use this node's own address. If node "${name}" no longer exists, run "pg_replica remove ${name}".`;
    throw new CliError("duplicate-address", message, hint);
  }
}

/** Returns null if the connection string has no host. */
function serverPlace(dsn: string): string | null {
  const parameters = parseConninfo(dsn);
  const host = parameters.get("hostaddr") ?? parameters.get("host");
  return host === undefined ? null : `${host}:${parameters.get("port") ?? "5432"}`;
}

/** Detects a primary whose advertised connection string leads to a different server. */
function checkSystem(systemIdentifier: string, info: ClusterInfo, dsn: string): void {
  if (systemIdentifier === info.systemIdentifier) return;
  throw new CliError(
    "wrong-system",
    `the server at ${describeConninfo(dsn)} has system identifier ${systemIdentifier}, but the cluster has ${info.systemIdentifier}`,
    "Correct pg_replica.advertise_dsn on the primary, move this directory aside and join again.",
  );
}

type NewNode = TargetOptions & { readonly pgdata: string; readonly nodeId: string; readonly from: string };

/**
 * Gives the clone its part of the cluster configuration, so that it needs no restart after its first start.
 * A failure does not waste the clone, because the node's agent installs the configuration too.
 */
async function configureNewNode(node: NewNode, bindir: string, terminal: Terminal): Promise<void> {
  const { pgdata, nodeId, from } = node;
  try {
    const { version, document } = await (await findAgent({ ...node, host: from })).call("configGet");
    if (version === 0) return;
    await installBeforeFirstStart(
      { pgdata, bindir, configFile: join(pgdata, "postgresql.conf") },
      nodeConfig(document, nodeId),
    );
  } catch (error) {
    // A cluster without a secret cannot have replicated any parameter or rule.
    if (error instanceof CliError && error.code === "not-authenticated") return;
    terminal.note(
      `warning: the cluster configuration will be installed after the first start: ${describeError(error)}`,
    );
  }
}
