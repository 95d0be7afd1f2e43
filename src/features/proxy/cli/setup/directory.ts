/** The part of `proxy setup` that writes the directory. It runs as the proxies' user, because root never writes to that user's files. */

import { spawn } from "node:child_process";
import { userInfo } from "node:os";
import { json, text } from "node:stream/consumers";
import { findAgent, type TargetOptions } from "../../../../cli/client/agent-client.js";
import { CliError, describeError, exitCodeOf, exitCodes, hintOf } from "../../../../cli/errors.js";
import type { Terminal } from "../../../../cli/output/terminal.js";
import { ownProgram } from "../../../../cli/run.js";
import { becomeServerUser, cleanEnvironment } from "../../../../cli/setup/host.js";
import { networkContains } from "../../../../control/hba/network.js";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import { lookupPassword, poolerPaths, readControllerSettings } from "../directory/files.js";
import { writeProxySettings } from "../directory/haproxy-files.js";
import {
  type PendingChanges,
  readPendingChanges,
  savePendingChanges,
  withRestarts,
} from "../directory/pending-changes.js";
import { listenAddress, type ProxySettings, readProxySettings } from "../directory/settings.js";
import { type Verification, verificationOf } from "../directory/trust-files.js";
import { agentHost, findRoute, movedAgents, type NoRouteError, noAnswerHint } from "../nodes/route-client.js";
import { proxyServices, writeUnits } from "../processes/services.js";
import { namesOfKey } from "./credentials.js";
import { type GenerateOptions, readInputs, registerOnNode, writeDirectory } from "./generate.js";
import type { ProxyToken } from "./token.js";

export type CertificateFiles = Pick<GenerateOptions, "cert" | "key" | "serverCa" | "cacert">;

export interface DirectoryRequest {
  readonly directory: string;
  readonly settings: ProxySettings;
  /** With absolute paths. */
  readonly flags: TargetOptions & CertificateFiles & { readonly nodeAddress?: string };
  readonly token: ProxyToken | null;
  /** True if the token is for another cluster than the directory's. */
  readonly isMove: boolean;
}

export interface WrittenDirectory {
  readonly keyId: string;
  readonly pending: PendingChanges;
  readonly warnings: readonly string[];
  /** False if the proxies have to wait for the cluster. */
  readonly hasPrimary: boolean;
  /** Null unless this host's applications can verify the servers. */
  readonly verification: Verification | null;
}

export async function writeProxyDirectory(request: DirectoryRequest): Promise<WrittenDirectory> {
  if (process.geteuid?.() === 0) return writeInChild(request);
  const { directory, settings } = request;
  const { config, users, cert, serverCa, clusterCa, version } = poolerPaths(directory);
  const contents = () =>
    [config, users, cert, serverCa, clusterCa, version].map((file) => readFileIfThere(file)).join();
  const before = contents();
  const leftOver = readPendingChanges(directory);
  const { inputs, credentials, primary, agents, isGuarded, isUpgraded } = settings.hasToken
    ? await fromToken(request)
    : await registerOnNode(await findAgent(request.flags), optionsOf(request), settings.user);
  const { key } = credentials;
  const warnings = [...credentials.warnings, ...checkContainers(settings, agents)];
  // PgBouncer never runs auth_query for a role that was once in its auth_file, so copies of the passwords outlast a reload.
  const hasNewKey = key !== inputs.before?.key || lookupPassword(directory, namesOfKey(key).role) === null;
  const pending = withRestarts(leftOver, readProxySettings(directory), settings, hasNewKey);
  // Its open sessions would stay on a former node that has the name of a new one.
  if (request.isMove) pending.haproxy = "restart";
  // After an interruption, the next run cannot tell which files have changed. No proxy has read a new directory yet.
  if (inputs.before !== null) savePendingChanges(directory, { ...pending, pgbouncer: pending.pgbouncer ?? "reload" });
  writeDirectory(inputs, credentials, { primary, agents, isGuarded, isUpgraded });
  if (contents() !== before) pending.pgbouncer ??= "reload";
  if (inputs.before !== null) savePendingChanges(directory, pending);
  writeProxySettings(directory, settings);
  writeUnits(directory, Object.values(proxyServices(directory, settings.pooledPort, userInfo().username)));
  const verification = verificationOf(directory, readControllerSettings(directory)?.trust);
  return { keyId: namesOfKey(key).id, pending, warnings, hasPrimary: primary !== null, verification };
}

function optionsOf({ directory, settings, flags }: DirectoryRequest) {
  const { address, pooledPort: port, poolMode } = settings;
  return { ...flags, directory, address, bind: listenAddress(settings), port, poolMode };
}

async function fromToken(request: DirectoryRequest) {
  const saved = savedToken(request.directory);
  // The controller has kept the members and the CA current since the token was made.
  const token = request.token === null || request.token.key === saved?.key ? saved : request.token;
  if (token === null)
    throw new CliError("no-pooler", `"${request.directory}" has lost its credentials`, "Add --token-file.");
  const { nodeAddress } = request.flags;
  // A token that is given again may predate the saved addresses, or follow them.
  const known = [...new Set([...token.agents, ...(request.token?.agents ?? [])])];
  const agents = nodeAddress === undefined ? known : movedAgents(known, nodeAddress);
  const given = readInputs(optionsOf(request));
  const inputs = { ...given, ca: request.flags.cacert === undefined ? (token.ca ?? given.ca) : given.ca };
  // A booting host may not reach the cluster yet. Working credentials and addresses give way only to tested ones.
  const mayWait = request.token !== null && (inputs.before === null || token === saved) && nodeAddress === undefined;
  // A token without a CA does not take a proxy back to plain HTTP, unless the proxy moves to another cluster.
  const trust = token.trust ?? request.token?.trust ?? (request.isMove ? undefined : given.before?.trust);
  const controller = { port: request.settings.pooledPort, key: token.key, agents, ca: inputs.ca, trust };
  const found = await findRoute(controller).catch(({ isRefused, message }: NoRouteError) => {
    if (mayWait && !isRefused) return { primary: null, agents, trust };
    throw new CliError("no-answer", message, noAnswerHint(), exitCodes.failed);
  });
  // The CA may have been rotated since the token was made.
  const credentials = { ...token, trust: trust && (found.trust ?? trust), warnings: [] };
  const isGuarded = "fromHolder" in found && found.fromHolder && found.node?.guardsPools === true;
  const isUpgraded = "isUpgraded" in found && found.isUpgraded === true;
  return { inputs, credentials, primary: found.primary, agents: [...found.agents], isGuarded, isUpgraded };
}

function checkContainers({ containers = [] }: ProxySettings, agents: readonly string[]): string[] {
  const advice = "Every machine in that network gets this host's access. Give --containers only the containers' own.";
  return containers
    .filter((network) => agents.some((agent) => networkContains(network, agentHost(agent))))
    .map((network) => `a node is in ${network}. ${advice}`);
}

function savedToken(directory: string): ProxyToken | null {
  const controller = readControllerSettings(directory);
  if (controller === null) return null;
  const password = lookupPassword(directory, namesOfKey(controller.key).role);
  return password === null ? null : { ...controller, password };
}

async function writeInChild(request: DirectoryRequest): Promise<WrittenDirectory> {
  const [program = "", ...args] = ownProgram();
  const child = spawn(program, [...args, "proxy", "write"], {
    cwd: "/",
    env: cleanEnvironment(),
    stdio: ["pipe", "pipe", "inherit"],
  });
  child.stdin.on("error", () => undefined).end(JSON.stringify(request));
  const { written, message, hint, exitCode } = JSON.parse((await text(child.stdout)) || "{}");
  if (written !== undefined) return written;
  throw new CliError(
    "setup-failed",
    message ?? `could not write "${request.directory}"`,
    hint,
    exitCode ?? exitCodes.failed,
  );
}

/** The hidden command `proxy write`. The request arrives on standard input, because it may hold a token. */
export async function runProxyWrite(terminal: Terminal): Promise<void> {
  becomeServerUser();
  const outcome = await writeProxyDirectory((await json(process.stdin)) as DirectoryRequest).then(
    (written) => ({ written }),
    (error: unknown) => ({ message: describeError(error), hint: hintOf(error), exitCode: exitCodeOf(error) }),
  );
  terminal.print(JSON.stringify(outcome));
}
