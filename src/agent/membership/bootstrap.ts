/**
 * Loads or creates this node's identity in the state directory, as the first step of startup
 * (docs/internals/decisions.md D4, D12).
 *
 * - Formatted, with a member ID: continue.
 * - Formatted by `join`: register with the cluster to get an ID.
 * - Only an upstream, left by `init`: create a one-node standby cluster, unless a peer already has a cluster.
 * - Empty, bootstrap on, no marker in the data: create a one-node cluster, unless a peer already has a cluster.
 * - Otherwise: poll the peers for a cluster with this system identifier, then format and register.
 */

import * as v from "valibot";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { bracketed } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import type { Member } from "../../control/state/member.js";
import type { Upstream } from "../../control/state/standby.js";
import { upstreamSchema } from "../../control/state/standby.js";
import { parse } from "../../control/values/schema.js";
import type { Token } from "../../control/values/token.js";
import { formatToken } from "../../control/values/token.js";
import { parseConninfo, secretsIn, withoutSecrets, withParameters } from "../../postgres/client/conninfo.js";
import { upstreamFile } from "../../postgres/standby-cluster/input.js";
import { checkMeta } from "../../storage/index.js";
import type { Meta, RaftStorage } from "../../storage/types.js";
import type { RpcRequest } from "../../transport/types.js";
import type { Environment, Network } from "../environment.js";
import { AgentError } from "../errors.js";
import { sleep } from "../runtime/clock.js";
import type { Logger } from "../runtime/logger.js";
import { modeOf } from "../runtime/mode.js";
import type { Invitation } from "./invitation.js";

export interface KnownPeer {
  readonly id: number;
  readonly address: string;
}

export interface Identity {
  readonly meta: Meta;
  readonly storage: RaftStorage;
  /** The members reported at registration. They are used until the Raft log supplies the membership. */
  readonly knownPeers: readonly KnownPeer[];
  /** Present on the node that founds a standby cluster. */
  readonly upstream?: Upstream;
}

const clusterInfoSchema = v.object({
  clusterId: v.string(),
  systemIdentifier: v.string(),
  serverMajor: v.number(),
  members: v.array(v.object({ id: v.number(), name: v.string(), address: v.string() })),
});
export type ClusterInfo = v.InferOutput<typeof clusterInfoSchema>;

const registeredSchema = v.object({ id: v.number() });

const retryMs = 1000;
const askTimeoutMs = 2000;

export interface IdentityOptions {
  readonly env: Pick<Environment, "clock" | "store" | "randomUuid"> & {
    readonly network: Pick<Network, "hostname" | "request">;
  };
  readonly config: AgentConfig;
  readonly log: Logger;
  /** Returns the token of the local server's marker, or null if its data has never belonged to a cluster. */
  readonly ownMarker: () => Promise<Token | null>;
  readonly invitation: Invitation;
}

/** @throws StorageError, AgentError when the directory belongs to another node, cluster or server. */
export async function establishIdentity(options: IdentityOptions): Promise<Identity> {
  const upstream = await readUpstream(options);
  const identity = await findIdentity(options, upstream !== null);
  return upstream === null ? identity : { ...identity, upstream };
}

async function readUpstream({ env, config }: IdentityOptions): Promise<Upstream | null> {
  const text = await env.store.readFile(upstreamFile);
  try {
    return text === null ? null : parse(upstreamSchema, JSON.parse(text));
  } catch {
    // The parser's message could quote the restore command.
    const hint = "Move the data directory aside and run pg_replica init again.";
    throw new AgentError("bad-upstream", `invalid file "${config.stateDir}/${upstreamFile}"`, hint);
  }
}

async function findIdentity(options: IdentityOptions, hasUpstream: boolean): Promise<Identity> {
  const { config } = options;
  const meta = await options.env.store.readMeta();
  if (meta !== null) {
    checkMeta(meta, {
      nodeName: config.nodeId,
      // A vote-only agent has the settings of the server's last run, which may predate an upgrade.
      ...(!modeOf(config).votesOnly && { systemIdentifier: config.server.systemIdentifier }),
    });
    if (meta.raftId !== 0) return reopen(options, meta);
    const info = await findCluster(options);
    checkCluster(config, meta, info);
    return register(options, meta, info);
  }
  // Enforces invariant data-founds-one-cluster.
  if (config.bootstrap || hasUpstream) {
    const [found] = await askAll(options);
    // A standby cluster never writes, so its data may belong to another cluster.
    const marker = hasUpstream ? null : await options.ownMarker();
    if (marker === null) {
      if (found === undefined) return bootstrap(options);
      return stayOut(options, found);
    }
    options.log.warning(
      found !== undefined
        ? "pg_replica.bootstrap is on, but a peer already belongs to a cluster; joining that cluster"
        : `pg_replica.bootstrap is on, but this data directory already belongs to a cluster (token ${formatToken(marker)}), which may have another primary; waiting for a peer from that cluster. To create a new cluster from this data, remove standby.signal, start the server with PG_REPLICA_DISABLE=1 and run DROP EXTENSION pg_replica`,
    );
  }
  const info = await findCluster(options);
  const fresh = newMeta(options, info.clusterId, 0);
  // Check before binding the state directory to a cluster that would reject this node.
  checkCluster(config, fresh, info);
  await options.env.store.format(fresh);
  return register(options, fresh, info);
}

/**
 * Waits for an operator. The data may be a backup that was restored to form a new cluster, and joining would overwrite
 * it. The agent does not poll its peers again, because a missed reply would make it create a second cluster. Changing
 * pg_replica.peers restarts the agent.
 */
async function stayOut(options: IdentityOptions, info: ClusterInfo): Promise<never> {
  const { config, log, invitation } = options;
  checkCluster(config, newMeta(options, info.clusterId, 0), info);
  invitation.problem = `pg_replica.bootstrap is on and this data directory belongs to no cluster, but the peers belong to cluster ${info.clusterId}; joining it would overwrite the data`;
  log.error(
    `${invitation.problem}. To create a new cluster from this data, set pg_replica.secret_file to a new secret and list only the new cluster's nodes in pg_replica.peers. To join the existing cluster, run pg_replica join on an empty data directory`,
  );
  return new Promise<never>(() => undefined);
}

/**
 * A node that stopped after registering but before receiving log entries knows no members, and could never reply to the
 * leader. It gets the member list from its peers.
 */
async function reopen(options: IdentityOptions, meta: Meta): Promise<Identity> {
  const identity = await withStorage(options, meta, []);
  const { snapshot, hardState } = identity.storage.initial;
  if (snapshot.index > 0 || hardState.commit > 0) return identity;
  const info = await findCluster(options);
  checkCluster(options.config, meta, info);
  return { ...identity, knownPeers: info.members };
}

/** Builds this node's member record, which tells the other nodes how to reach it. */
export function describeSelf(config: AgentConfig, incarnation: string, hostname: string): Omit<Member, "id"> {
  const own = config.peers.find((peer) => peer.name === config.nodeId);
  const dsn = dsnOf(config, hostname);
  const host = own?.host ?? parseConninfo(dsn).get("host") ?? hostname;
  const scheme = config.httpTlsCertFile === "" ? "" : "https://";
  return {
    name: config.nodeId,
    incarnation,
    address: `${bracketed(host)}:${own?.port ?? config.raftPort}`,
    dsn,
    httpAddress: config.httpPort === 0 ? null : `${scheme}${bracketed(host)}:${config.httpPort}`,
    kind: config.kind ?? "data",
    tags: config.tags,
  };
}

function dsnOf(config: AgentConfig, hostname: string): string {
  if (!modeOf(config).hasData) return "";
  const host = config.peers.find(({ name }) => name === config.nodeId)?.host ?? hostname;
  const own = config.advertiseDsn === "" ? `host=${host} port=${config.server.port}` : config.advertiseDsn;
  // The connection string is stored in every node's log and sent to joining nodes.
  const dsn = holdsPassword(config) ? withoutSecrets(own) : own;
  // Other nodes connect as the replication role. The local agent uses the superuser.
  return config.replicationUser ? withParameters(dsn, { user: config.replicationUser }) : dsn;
}

/** Other nodes parse the connection string, so an invalid one must not be published. @throws AgentError */
export function requireReadableDsn({ advertiseDsn }: Pick<AgentConfig, "advertiseDsn">): void {
  try {
    parseConninfo(advertiseDsn);
  } catch (error) {
    throw new AgentError(
      "bad-dsn",
      `invalid pg_replica.advertise_dsn: ${describeError(error)}`,
      "Use a connection string such as: host=10.0.0.1 port=5432 user=postgres dbname=postgres passfile=/path",
      { cause: error },
    );
  }
}

export function holdsPassword({ advertiseDsn }: Pick<AgentConfig, "advertiseDsn">): boolean {
  return secretsIn(advertiseDsn).length > 0;
}

export function serverMajor(versionNum: number): number {
  return Math.floor(versionNum / 10_000);
}

function newMeta({ config, env }: IdentityOptions, clusterId: string, raftId: number): Meta {
  return {
    format: 1,
    nodeName: config.nodeId,
    incarnation: env.randomUuid().replaceAll("-", "").slice(-16),
    clusterId,
    systemIdentifier: config.server.systemIdentifier,
    raftId,
  };
}

/** The Raft ID of the node that created the cluster. It is the only ID that is not assigned through the log. */
export const founderId = 1;

async function bootstrap(options: IdentityOptions): Promise<Identity> {
  const meta = newMeta(options, options.env.randomUuid(), founderId);
  await options.env.store.format(meta);
  options.log.info(`created cluster ${meta.clusterId} with this node as its first member`);
  return withStorage(options, meta, []);
}

async function withStorage(options: IdentityOptions, meta: Meta, knownPeers: readonly KnownPeer[]): Promise<Identity> {
  const storage = await options.env.store.openLog();
  const { snapshot, entries, hardState } = storage.initial;
  const empty = snapshot.index === 0 && entries.length === 0 && hardState.term === 0;
  if (meta.raftId !== founderId || !empty) return { meta, storage, knownPeers };
  // The first committed entry is the one-node configuration. This also runs after a crash that preceded the write. A
  // lost log is a different case, which the storage layer rejects.
  const config = { voters: [founderId], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
  await storage.persist({
    hardState: { term: 1, vote: 0, commit: 1 },
    entries: [{ term: 1, index: 1, type: "config", config }],
    mustSync: true,
  });
  await storage.close();
  return { meta, storage: await options.env.store.openLog(), knownPeers };
}

async function register(options: IdentityOptions, meta: Meta, info: ClusterInfo): Promise<Identity> {
  const { config, log } = options;
  const request: RpcRequest = {
    kind: "register",
    member: describeSelf(config, meta.incarnation, options.env.network.hostname()),
    ...(!modeOf(config).hasData
      ? { systemIdentifier: null, serverMajor: null }
      : {
          systemIdentifier: config.server.systemIdentifier,
          serverMajor: serverMajor(config.server.versionNum),
        }),
  };
  const addresses = [...info.members.map((member) => member.address), ...peerAddresses(options)];
  for (let last = ""; ; await sleep(options.env.clock, retryMs)) {
    const answer = await askFirst(options, addresses, request, meta.clusterId);
    if (answer.ok) {
      const { id } = v.parse(registeredSchema, answer.result);
      const registered: Meta = { ...meta, raftId: id };
      await options.env.store.writeMeta(registered);
      log.info(`registered with cluster ${meta.clusterId} as member ${id}`);
      return withStorage(options, registered, info.members);
    }
    options.invitation.problem = answer.why;
    if (answer.why !== last) log.warning(`the cluster has not registered this node yet: ${answer.why}`);
    last = answer.why;
  }
}

function checkCluster(config: AgentConfig, meta: Meta, info: ClusterInfo): void {
  if (meta.clusterId !== "" && meta.clusterId !== info.clusterId) {
    throw new AgentError(
      "wrong-cluster",
      `the state directory ${config.stateDir} belongs to cluster ${meta.clusterId}, the peers to cluster ${info.clusterId}`,
      "Correct pg_replica.peers, or join again with an empty state directory.",
    );
  }
  if (!modeOf(config).hasData) return;
  if (info.systemIdentifier !== config.server.systemIdentifier) {
    throw new AgentError(
      "wrong-system",
      `this server has system identifier ${config.server.systemIdentifier}, but the cluster has ${info.systemIdentifier}: it is not a copy of the cluster's database`,
      "Run pg_replica join on an empty data directory.",
    );
  }
  if (info.serverMajor !== serverMajor(config.server.versionNum)) {
    throw new AgentError(
      "wrong-major",
      `this server is PostgreSQL ${serverMajor(config.server.versionNum)}, but the cluster runs PostgreSQL ${info.serverMajor}`,
      "Physical replication needs the same major version on all nodes.",
    );
  }
}

/** Asks the peers until one of them knows a cluster. */
async function findCluster(options: IdentityOptions): Promise<ClusterInfo> {
  for (let last = ""; ; await sleep(options.env.clock, retryMs)) {
    const problems: string[] = [];
    const [first] = await askAll(options, problems);
    if (first !== undefined) return first;
    const why = problems.length === 0 ? "pg_replica.peers names no other node" : problems.join("; ");
    options.invitation.problem = why;
    if (why !== last) {
      options.log.warning(
        `this node belongs to no cluster yet and no peer knows one (${why}); set pg_replica.bootstrap on the first node only`,
      );
    }
    last = why;
  }
}

function peerAddresses({ config, invitation }: IdentityOptions): string[] {
  const configured = config.peers
    .filter((peer) => peer.name !== config.nodeId)
    .map((peer) => `${bracketed(peer.host)}:${peer.port}`);
  return [...new Set([...configured, ...invitation.addresses])];
}

/** Asks every peer at once what cluster it knows. */
async function askAll(options: IdentityOptions, problems: string[] = []): Promise<ClusterInfo[]> {
  const answers = await Promise.all(
    peerAddresses(options).map((address) => ask(options, address, { kind: "clusterInfo" }, "")),
  );
  const found: ClusterInfo[] = [];
  for (const answer of answers) {
    if (!answer.ok) problems.push(answer.why);
    else if (answer.result !== null) found.push(v.parse(clusterInfoSchema, answer.result));
  }
  return found;
}

/** Refusals that are the same whichever node is asked. */
const finalCodes: ReadonlySet<string> = new Set(["duplicate-node", "wrong-system-identifier", "wrong-major"]);

type Answer =
  | { readonly ok: true; readonly result: unknown }
  | { readonly ok: false; readonly why: string; readonly final: boolean };

async function askFirst(
  options: IdentityOptions,
  addresses: readonly string[],
  request: RpcRequest,
  clusterId: string,
): Promise<Answer> {
  const problems: string[] = [];
  for (const address of new Set(addresses)) {
    const answer = await ask(options, address, request, clusterId);
    // Every other member would give the same answer.
    if (answer.ok || answer.final) return answer;
    problems.push(answer.why);
  }
  return { ok: false, why: problems.join("; "), final: false };
}

async function ask(options: IdentityOptions, address: string, request: RpcRequest, clusterId: string): Promise<Answer> {
  try {
    // Connecting, authenticating and a forwarded commit take up to seven round trips of a quarter of the lease each.
    const timeoutMs = Math.max(askTimeoutMs, 2 * options.config.failoverTimeoutMs);
    const response = await options.env.network.request(address, request, timeoutMs, clusterId);
    if (response.ok) return response;
    return { ok: false, why: `${address}: ${response.message}`, final: finalCodes.has(response.code) };
  } catch (error) {
    return { ok: false, why: describeError(error), final: false };
  }
}
