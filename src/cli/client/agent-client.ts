/** Sends commands to an agent: a local one through its Unix socket, or a remote one through its Raft port. */

import { existsSync } from "node:fs";
import { lstat, readdir, stat } from "node:fs/promises";
import { createConnection } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import { type LastError, lastErrorSuffix, readLastError } from "../../agent/adapters/last-error.js";
import { type ArgsOf, type CommandName, commandNamed, commands, type ResultOf } from "../../agent/api/table.js";
import type { Args } from "../../agent/requests/context.js";
import { completeView } from "../../control/diagnosis/older-releases.js";
import { describeError, describeIssues } from "../../control/errors.js";
import { isUnable, type Unable, unable, unableBecause } from "../../control/values/unable.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import { errorCode } from "../../storage/errors.js";
import { readText } from "../../storage/limited-read.js";
import type { RpcResponse } from "../../transport/types.js";
import { CliError, type ExitCode, exitCodes, hintOf } from "../errors.js";
import { splitHostPort } from "./address.js";
import { answerTimeoutMs, askSocket, misunderstood, noAgentRuns, parseAnswer } from "./agent-socket.js";
import { type CredentialFlags, readCredentials, unreadable } from "./credentials.js";
import { awaitServerStart, type PidFile, parsePidFile, serverStartLimits } from "./starting-server.js";

export interface TargetOptions extends CredentialFlags {
  readonly pgdata?: string | undefined;
  readonly socket?: string | undefined;
  /** host:raftport of another node. */
  readonly host?: string | undefined;
}

export interface AgentClient {
  /** The socket path or address, for messages. */
  readonly where: string;
  /** True with --host, in which case the output should name the node that answered. */
  readonly remote: boolean;
  /** @throws CliError with the agent's error, or the reason why it could not be reached */
  call<N extends CommandName>(command: N, args?: ArgsOf<N>): Promise<ResultOf<N>>;
}

const agentStartMs = 5000;
const defaultSocketDirectory = "/var/run/postgresql";

/** @throws CliError unless the options identify exactly one agent */
export async function findAgent(options: TargetOptions): Promise<AgentClient> {
  if (options.host !== undefined) return remoteAgent(options.host, options);
  const path = options.socket === undefined ? await findSocket(options.pgdata) : await namedSocket(options.socket);
  return clientOf(path, false, async (command, args) => {
    await refuseForeign(path, options.pgdata);
    const line = await askSocket(path, JSON.stringify({ command, args })).catch(async (error: CliError) => {
      throw (await explainByLastError(path, options.pgdata, error.code)) ?? error;
    });
    const answer = parseAnswer(line, path);
    if (answer.ok || answer.code !== "starting") return answer;
    const explained = await explainByLastError(path, options.pgdata, answer.code);
    return explained === null ? answer : Promise.reject(explained);
  });
}

/** Returns why the agent at the socket `path` has exited, or null if it has not failed recently. */
export async function findLastError(path: string, pgdata: string | undefined): Promise<LastError | null> {
  return refuseForeign(path + lastErrorSuffix, pgdata).then(
    () => readLastError(path),
    () => null,
  );
}

/** Its message repeats a line of the server's log, which can quote a setting or a file. */
export class AgentExitError extends CliError {
  constructor(code: string, { message, hint }: LastError) {
    const problem = `this node's agent has exited with an error: ${message}`;
    super(code, problem, `${hint || "See the server's log."} ${noAgentRuns}`, exitCodes.failed);
  }
}

/** Like `findLastError`, as the error of a command. */
export async function explainByLastError(
  path: string,
  pgdata: string | undefined,
  code: string,
): Promise<CliError | null> {
  const last = await findLastError(path, pgdata);
  if (last === null) return null;
  return new AgentExitError(code, last);
}

function clientOf(
  where: string,
  remote: boolean,
  send: (command: string, args: Args) => Promise<RpcResponse>,
): AgentClient {
  let isReleaseKnown = false;
  const ask = async (command: string, args: Args) => {
    const answer = await send(command, args);
    if (answer.ok && v.is(viewWithRelease, answer.result)) {
      requireSupported(answer.result);
      isReleaseKnown = true;
    }
    return answer;
  };
  return {
    where,
    remote,
    async call(command, args) {
      if (!isReleaseKnown && command !== "view") await ask("view", {});
      const answer = await ask(command, { ...args });
      if (!answer.ok) throw new CliError(answer.code, answer.message, answer.hint, refusalExitCode(answer.code));
      return checkedResult<typeof command>(where, (await commandNamed(command)).result, answer.result);
    },
  };
}

const oldestRelease = "0.9.0";
const viewWithRelease = v.object({ version: v.string(), self: v.object({ name: v.string() }) });

/** An agent that is too old would ignore the arguments that it does not know, so it is sent no command. @throws CliError */
function requireSupported({ version, self }: v.InferOutput<typeof viewWithRelease>): void {
  if (version.localeCompare(oldestRelease, "en", { numeric: true }) >= 0) return;
  throw new CliError(
    "old-member",
    `node "${self.name}" runs pg_replica ${version}, but this command requires ${oldestRelease} or later`,
    `Upgrade every node to ${oldestRelease} first, or stop all nodes and upgrade them together. See docs/operating/upgrades.md.`,
  );
}

/** Returns the result with any fields that a newer agent has added, and those of a view that 0.9.0 lacks. @throws CliError */
function checkedResult<N extends CommandName>(where: string, schema: v.GenericSchema, result: unknown): ResultOf<N> {
  const checked = v.safeParse(schema, result);
  if (!checked.success) throw misunderstood(where, describeIssues(checked.issues));
  return (schema === commands.view.result ? completeView(result as NodeView) : result) as ResultOf<N>;
}

/** Also accepts the socket's directory, as psql does, and the server's own socket. */
async function namedSocket(path: string): Promise<string> {
  if ((await stat(path).catch(() => null))?.isDirectory()) return onlySocket(path);
  return path.replace(/\.s\.PGSQL(\.\d+)$/, ".s.pg_replica$1");
}

/**
 * In a shared directory such as /tmp, another user could create the socket while no agent is running. The socket must therefore
 * belong to root or to the server's user, which for a root caller is the owner of the data directory.
 */
async function refuseForeign(path: string, pgdata: string | undefined): Promise<void> {
  // A missing or inaccessible socket is reported by the connection attempt.
  const owner = (await lstat(path).catch(() => null))?.uid;
  const expected = await ownerOfAgents(pgdata);
  if (owner === undefined || owner === 0 || expected === null || owner === expected) return;
  throw new CliError(
    "foreign-socket",
    `${path} belongs to another operating system user (${owner}, not ${expected})`,
    "Run this as the server's user. If you already are, another user has replaced the agent's socket: remove it.",
  );
}

/** Returns null if root did not specify a data directory. */
async function ownerOfAgents(pgdata: string | undefined): Promise<number | null> {
  const self = process.geteuid?.() ?? 0;
  if (self !== 0) return self;
  return pgdata === undefined || pgdata === "" ? null : (await stat(pgdata)).uid;
}

async function findSocket(pgdata: string | undefined): Promise<string> {
  if (pgdata !== undefined && pgdata !== "") return socketOfServer(pgdata);
  return onlySocket(defaultSocketDirectory);
}

async function socketOfServer(pgdata: string): Promise<string> {
  let file = await readPidFile(pgdata);
  if (file.kind === "missing") await requireDirectory(pgdata);
  const isIncomplete = file.kind === "incomplete";
  if (isIncomplete || file.kind === "missing") {
    const voteOnly = await voteOnlySocket(join(pgdata, "pg_replica"));
    if (voteOnly !== null) return voteOnly;
  }
  if (isIncomplete) {
    const { isServerRunning } = await import("../../postgres/server/postmaster.js");
    file = await awaitServerStart({ readPidFile: () => readPidFile(pgdata), isRunning: () => isServerRunning(pgdata) });
  }
  if (file.kind !== "listening") throw whyNoSocket(pgdata, file.kind);
  const path = join(file.socketDirectory, `.s.pg_replica.${file.port}`);
  await waitForNewAgent(path, file.startedAtMs, isIncomplete ? Date.now() : file.startedAtMs);
  return path;
}

async function readPidFile(pgdata: string): Promise<PidFile> {
  const file = join(pgdata, "postmaster.pid");
  const text = await readText(file).catch((error: unknown) =>
    errorCode(error) === "ENOENT" ? null : unreadable(error, file, "-D, and run this as the server's user"),
  );
  return parsePidFile(text);
}

function whyNoSocket(pgdata: string, kind: Exclude<PidFile["kind"], "listening">): CliError {
  const askAnother = "or ask another node with --host HOST:RAFTPORT.";
  if (kind === "no-socket") {
    const hint = `Set unix_socket_directories and restart it, ${askAnother}`;
    return new CliError("no-socket", `the server in ${pgdata} has no Unix socket`, hint, exitCodes.failed);
  }
  if (kind === "incomplete") {
    const message = `the server in ${pgdata} is still starting after ${serverStartLimits.startMs / 1000} s`;
    return new CliError("no-socket", message, `See its log and try again, ${askAnother}`, exitCodes.failed);
  }
  const isDataDirectory = ["PG_VERSION", "pg_replica"].some((name) => existsSync(join(pgdata, name)));
  const hint = isDataDirectory ? `Start it, ${askAnother}` : "This is not a data directory. Check -D and PGDATA.";
  return new CliError("not-running", `no PostgreSQL server is running in ${pgdata}`, hint, exitCodes.failed);
}

/**
 * A service manager reports that the server has started a moment before its agent accepts commands.
 * @param listeningSinceMs when the server created its socket, as far as is known
 */
async function waitForNewAgent(path: string, serverStartMs: number, listeningSinceMs: number): Promise<void> {
  const isReady = async () => {
    // The previous server's agent may still be exiting.
    if ((await lstat(path)).mtimeMs < serverStartMs) return false;
    const answer = parseAnswer(
      await askSocket(
        path,
        JSON.stringify({ command: "view", args: {} }),
        Math.max(1, listeningSinceMs + agentStartMs - Date.now()),
      ),
      path,
    );
    return answer.ok || answer.code !== "starting";
  };
  while (Math.abs(Date.now() - listeningSinceMs) < agentStartMs) {
    if (await isReady().catch(() => false)) return;
    await sleep(50);
  }
}

/** Returns the socket of the vote-only agent that runs while the server cannot, or null if there is none. */
async function voteOnlySocket(stateDir: string): Promise<string | null> {
  const { isLocked } = await import("../../storage/index.js");
  if (!(await isLocked(stateDir))) return null;
  const [{ readVoteOnlyConfig }, { localSocketPath }] = await Promise.all([
    import("../../agent/adapters/vote-only-config.js"),
    import("../../agent/adapters/local-socket.js"),
  ]);
  const { server } = await readVoteOnlyConfig(stateDir, "rejoin");
  return localSocketPath(server.socketDirectory, server.port);
}

export async function requireDirectory(pgdata: string): Promise<void> {
  const found = await stat(pgdata).catch((error: NodeJS.ErrnoException) => error);
  if (!(found instanceof Error)) return;
  const why = found.code === "ENOENT" ? `directory "${pgdata}" does not exist` : describeError(found);
  throw new CliError("no-pgdata", why, "Check -D and PGDATA.");
}

/** Returns the only agent socket in a directory. @throws CliError if there is none or more than one */
export async function onlySocket(directory: string): Promise<string> {
  const names = await readdir(directory).catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT") return [];
    throw error;
  });
  const named = names.filter((name) => /^\.s\.pg_replica\.\d+$/.test(name)).map((name) => join(directory, name));
  // A server that was killed and restarted on another port leaves its old socket behind.
  const sockets = named.length <= 1 ? named : await listening(named);
  // An agent can fail before it has created its socket.
  if (sockets.length === 0) sockets.push(...(await failingSockets(directory, names)));
  const [first] = sockets;
  if (first !== undefined && sockets.length === 1) return first;
  const hint =
    'Specify the node with -D PGDATA, --socket PATH or --host HOST:RAFTPORT. To create one, run "pg_replica setup".';
  const found = sockets.length === 0 ? "found no agent socket" : `found ${sockets.length} agent sockets`;
  throw new CliError("no-agent", `${found} in ${directory}`, sockets.length === 0 ? `${hint} ${noAgentRuns}` : hint);
}

async function failingSockets(directory: string, names: readonly string[]): Promise<string[]> {
  const paths = names
    .filter((name) => name.startsWith(".s.pg_replica.") && name.endsWith(lastErrorSuffix))
    .map((name) => join(directory, name.slice(0, -lastErrorSuffix.length)));
  return (await Promise.all(paths.map(async (path) => ((await findLastError(path, undefined)) ? [path] : [])))).flat();
}

async function listening(paths: readonly string[]): Promise<string[]> {
  const tried = paths.map(
    (path) =>
      new Promise<string[]>((resolve) => {
        const socket = createConnection(path, () => {
          socket.destroy();
          resolve([path]);
        });
        // A socket that this user cannot access may still have an agent.
        socket.on("error", ({ code }: NodeJS.ErrnoException) => resolve(code === "ECONNREFUSED" ? [] : [path]));
      }),
  );
  return (await Promise.all(tried)).flat();
}

const temporaryRefusals: ReadonlySet<string> = new Set([
  "starting",
  "in-progress",
  "no-leader",
  "lost",
  "timeout",
  "too-many",
  "no-primary",
  "replaying",
  "upstream-silent",
  "internal",
]);

/** A retry may help after a temporary condition. The others need an operator. */
export function refusalExitCode(code: string): ExitCode {
  return temporaryRefusals.has(code) ? exitCodes.failed : exitCodes.refused;
}

async function remoteAgent(address: string, options: TargetOptions): Promise<AgentClient> {
  const { host, port } = splitHostPort(address, "--host");
  const credentials = await readCredentials(options);
  return clientOf(address, true, async (command, args) => {
    const { rpcRequest } = await import("../../transport/index.js");
    return rpcRequest(
      { host, port, ...credentials, timeoutMs: answerTimeoutMs, clusterId: "" },
      { kind: "command", command, args },
    ).catch((error: unknown) => {
      throw new CliError("no-answer", describeError(error), hintFor(error), exitCodes.failed);
    });
  });
}

function hintFor(error: unknown): string {
  if (errorCode(error) === "TRANSPORT_DENIED") {
    return "Specify the cluster secret with --secret-file. For TLS, add --tls-cert-file, --tls-key-file and --tls-ca-file.";
  }
  return hintOf(error) || "Run pg_replica list -D PGDATA on that host for details.";
}

/** @throws CliError */
export function readView(agent: AgentClient): Promise<NodeView> {
  return agent.call("view");
}

/** For planning a change, or showing the cluster. To an agent that has just started, a healthy node would appear to be down. @throws CliError */
export function readInformedView(agent: AgentClient): Promise<NodeView> {
  return agent.call("view", { informed: true });
}

/** @throws CliError */
export function parseView(agent: Pick<AgentClient, "where">, result: unknown): NodeView {
  return checkedResult<"view">(agent.where, commands.view.result, result);
}

/** Returns the newest member of that name; a node gets a new entry when its disk is replaced. @throws CliError */
export function memberNamed(view: NodeView, node: string): MemberView {
  const member = view.members.findLast(({ name }) => name === node);
  if (member !== undefined) return member;
  const names = view.members.map(({ name }) => name).join(", ");
  throw new CliError("unknown-node", `there is no node "${node}"`, `The nodes are: ${names}.`);
}

/** Returns a view that is no older than `before`, or says why there is none. A restarted agent replays earlier states. */
export async function readLaterView(agent: AgentClient, before: NodeView): Promise<NodeView | Unable> {
  const view = await readView(agent).catch(unableBecause);
  return !isUnable(view) && view.applied < before.applied ? unable("the agent is starting") : view;
}
