/**
 * The hidden command `proxy container`: writes the directory of a proxy that has no volume. Its key and its lookup role's
 * password come from a proxy token. Without one, they follow from the join secret and the roles, so all such containers share
 * them, and only the first registers them.
 */

import { createHmac } from "node:crypto";
import { resolve } from "node:path";
import { type AgentClient, findAgent } from "../../../../cli/client/agent-client.js";
import { retry } from "../../../../cli/client/retry.js";
import { noCertificates } from "../../../../cli/container/credentials.js";
import { readVisitor, type Visitor } from "../../../../cli/container/environment.js";
import { CliError, describeError } from "../../../../cli/errors.js";
import type { Terminal } from "../../../../cli/output/terminal.js";
import { redeemToken } from "../../../../cli/setup/credentials.js";
import { credentialFlags } from "../../../../cli/setup/node-flags.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import { isUnable, unable } from "../../../../control/values/unable.js";
import { LoginError } from "../../../../postgres/client/login-error.js";
import { replaceFileDurably } from "../../../../storage/durable-file.js";
import { requestCa, requestInvitation } from "../../../../transport/invitation.js";
import type { ServerAddress } from "../../state/route.js";
import type { ClusterTrust } from "../../state/trust.js";
import { type ControllerSettings, poolerPaths } from "../directory/files.js";
import { writeProxySettings } from "../directory/haproxy-files.js";
import { applyOptions, defaultProxySettings, type ProxyOptions, type ProxySettings } from "../directory/settings.js";
import { findRoute, movedAgents, NoRouteError } from "../nodes/route-client.js";
import { findPgbouncer, pgbouncerVersion, vulnerabilityNotice } from "../processes/pgbouncer.js";
import { logIn, namesOfKey, register, servedRoles } from "./credentials.js";
import { type GenerateOptions, readInputs, writeDirectory } from "./generate.js";
import { type ProxyToken, parseProxyToken, readToken, refuseRoles } from "./token.js";

export interface ContainerOptions extends GenerateOptions, Omit<ProxyOptions, "bind" | "poolMode"> {
  readonly set?: readonly string[];
  /** Not the default, because HAProxy serves all roles, and an upgraded container must keep to its --user. */
  readonly proxies?: boolean;
}

interface Identity {
  readonly users: string[];
  readonly key: string;
  readonly role: string;
  readonly password: string;
}

interface Found extends Pick<ProxyToken, "trust"> {
  readonly primary: ServerAddress;
  readonly isUpgraded: boolean;
}

interface Access extends Pick<ProxyToken, "key" | "password" | "agents" | "ca" | "trust"> {
  /** @throws Error with the reason to wait */
  findServer(controller: ControllerSettings): Promise<Found>;
}

const retryMs = 1000;

export async function runContainerPooler(options: ContainerOptions, terminal: Terminal): Promise<void> {
  const { pooledPort: port = options.port, tokenFile, nodeAddress } = options;
  const proxy = proxySettingsOf(options);
  const given = readInputs({ ...options, port, requiresTls: true });
  const local = localIni(options);
  const variable = process.env.PG_REPLICA_PROXY_TOKEN;
  const token = tokenFile === undefined ? variable && parseProxyToken(variable) : await readToken(tokenFile, terminal);
  if (token) refuseRoles(options);
  const access = token ? { ...token, findServer: findPrimary } : fromJoinSecret(options, given.ca);
  const { key, ca, findServer } = access;
  const agents = nodeAddress === undefined ? access.agents : movedAgents(access.agents, nodeAddress);
  const inputs = { ...given, ca: given.ca ?? ca };
  const controller = { port, key, agents, ca: inputs.ca, trust: access.trust };
  const { primary, trust, isUpgraded } = await waitForCluster(() => findServer(controller), terminal);
  writeDirectory(inputs, { ...access, trust }, { primary, agents, isUpgraded, isReplaceable: true });
  replaceFileDurably(poolerPaths(options.directory).local, local);
  if (proxy !== null) writeProxySettings(options.directory, proxy);
  for (const line of vulnerabilityNotice(pgbouncerVersion(findPgbouncer()), options.poolMode)) terminal.note(line);
}

async function findPrimary(controller: ControllerSettings): Promise<Found> {
  const { primary, trust, isUpgraded = false } = await findRoute(controller);
  if (primary === null) throw new Error("it has no primary");
  return { primary, isUpgraded, trust: controller.trust && (trust ?? controller.trust) };
}

/** @throws Error with the reason to wait */
async function trustByJoinSecret({ peers, joinSecret }: Visitor): Promise<ClusterTrust> {
  const requests = peers.map(({ host, port }) => requestCa(`${bracketed(host)}:${port}`, joinSecret));
  const ca = await Promise.any(requests).catch(({ errors }: AggregateError) =>
    Promise.reject(new Error([...new Set(errors.map(describeError))].join("\n"))),
  );
  return { ca, members: peers.map(({ name }) => name), coversServers: false };
}

/** @throws CliError */
function fromJoinSecret({ user, allUsers, directory }: ContainerOptions, ca: string | undefined): Access {
  const visitor = readVisitor(process.env);
  const roles = allUsers ? servedRoles([]) : (user ?? [process.env.POSTGRES_USER || "postgres"]);
  const identity = deriveIdentity(visitor.joinSecret, roles);
  const scheme = ca === undefined ? "http" : "https";
  let member: AgentClient | undefined;
  let isRegistered = false;
  const findServer = async (controller: ControllerSettings): Promise<Found> => {
    const known = await trustByJoinSecret(visitor);
    try {
      const { primary, trust, isUpgraded } = await findPrimary({ ...controller, trust: known });
      const login = {
        user: identity.role,
        password: identity.password,
        dbname: "postgres",
        ...tlsFor(directory, trust),
      };
      const refusal = await logIn(primary, login);
      // The role need not have access to this database.
      if (refusal?.reason === "unreachable" || mayBeUnregistered(refusal)) throw refusal;
      return { primary, trust, isUpgraded };
    } catch (error) {
      if (isRegistered || !mayBeUnregistered(error)) throw error;
    }
    member ??= await enroll(visitor);
    await register(member, identity).catch((error: unknown) => {
      if (error instanceof CliError && error.code === "no-answer") member = undefined;
      throw error;
    });
    isRegistered = true;
    return findServer(controller);
  };
  const agents = visitor.peers.map(({ host }) => `${scheme}://${bracketed(host)}:${visitor.httpPort}`);
  return { ...identity, agents, findServer };
}

/** An impostor could ask for the password in clear text. */
function tlsFor(directory: string, trust: ClusterTrust | undefined): Record<string, string> {
  if (trust?.coversServers !== true) return { sslmode: "require" };
  const sslrootcert = poolerPaths(resolve(directory)).clusterCa;
  replaceFileDurably(sslrootcert, trust.ca);
  return { sslmode: "verify-ca", sslrootcert };
}

/** True if the key or the lookup role may be missing. */
function mayBeUnregistered(error: unknown): boolean {
  return error instanceof LoginError
    ? ["wrong-password", "role"].includes(error.reason)
    : error instanceof NoRouteError;
}

/** @throws CliError */
function proxySettingsOf(options: ContainerOptions): ProxySettings | null {
  const { proxies, admit = [], primaryPort, readPort, address, port } = options;
  if (proxies) return applyOptions({ ...defaultProxySettings, pooledPort: port }, options);
  if (admit.length > 0 || (primaryPort ?? readPort ?? address) !== undefined)
    throw new CliError("bad-usage", "--admit, --address, --primary-port and --read-port need --proxies");
  return null;
}

export function deriveIdentity(joinSecret: string, roles: readonly string[]): Identity {
  const users = [...new Set(roles)].sort();
  const derive = (purpose: string) =>
    createHmac("sha256", joinSecret)
      .update(JSON.stringify([purpose, users]))
      .digest("hex");
  const key = derive("pooler key");
  return { users, key, role: namesOfKey(key).role, password: derive("pooler password") };
}

/** A container may return with another address, so with --server-ca, names are not cached for long. @throws CliError */
export function localIni({ set = [] }: Pick<ContainerOptions, "set">): string {
  const wrong = set.find((line) => !/^\w+ *=\P{Cc}*$/u.test(line));
  if (wrong !== undefined)
    throw new CliError("bad-usage", `invalid --set ${JSON.stringify(wrong)}`, "Use name=value, on one line.");
  return ["dns_max_ttl = 1", "dns_nxdomain_ttl = 1", ...set, ""].join("\n");
}

/** Waits without a limit for the cluster and the roles. */
async function waitForCluster(findServer: () => Promise<Found>, terminal: Terminal) {
  let logged = "";
  const onRetry = (error: Error) => {
    const text = `waiting for the cluster: ${describeError(error)}`;
    if (text !== logged) terminal.note(text);
    logged = text;
  };
  return retry(findServer, { pauseMs: retryMs, onRetry });
}

/** Obtains the credentials of a witness, which the container deletes before it starts PgBouncer. */
async function enroll({ peers, joinSecret }: Visitor): Promise<AgentClient> {
  let refusal = "no node is ready yet";
  for (const peer of peers) {
    const host = `${bracketed(peer.host)}:${peer.port}`;
    const answer = await requestInvitation(host, joinSecret).catch(() => unable(refusal));
    if (isUnable(answer)) {
      refusal = answer.why;
      continue;
    }
    const unused = { port: 0, raftPort: 0, httpPort: 0, pgdata: "", bindir: "", set: {}, adopt: false };
    const plan = { ...unused, role: "witness", nodeId: "new-pooler", address: "new-pooler", isCreated: false } as const;
    await redeemToken(plan, noCertificates, answer);
    return findAgent({ host, ...credentialFlags });
  }
  throw new Error(refusal);
}
