/**
 * A real cluster on this machine: servers, agents and supervisors as processes on free ports, everything in one folder.
 * For `pg_replica demo` and for tests. Linux only: it finds processes through /proc.
 */

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, readdirSync, readlinkSync, realpathSync } from "node:fs";
import { appendFile, chown, mkdir, realpath, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { isUnable, unableBecause } from "../../control/values/unable.js";
import { whySetIsIncomplete } from "../../control/view/copies.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import { scramVerifier } from "../../postgres/client/scram.js";
import { endAtOnce, runningPids } from "../../postgres/os/processes.js";
import { privateRuntime, runtimeOptions } from "../../postgres/server/runtime.js";
import { removeTree } from "../../storage/deletion.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { maxLargeFileBytes, readBytes, readTextSync } from "../../storage/limited-read.js";
import { findAgent, readView } from "../client/agent-client.js";
import { type Pause, type Predicate, waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { findBindir } from "../node/bindir.js";
import { escapeParameter } from "../routing/drivers.js";
import { ownProgram, standalone } from "../run.js";
import { superviseLauncher } from "../service/supervise.js";
import { freePorts } from "./free-ports.js";
import { type Account, serverAccount } from "./server-account.js";

/** Where a node runs. */
export interface DemoHost {
  readonly address: string;
  /** Returns a command prefix that enters the host and, when run as root, switches to `account`. */
  readonly enter?: (account: Account | null) => readonly string[];
  /** Environment variables for every process on the host. */
  readonly environment?: Readonly<Record<string, string>>;
  /** The node's data directory; default: beside the others. */
  readonly pgdata?: string;
  /** A separate PostgreSQL installation with its own pg_replica; default: the cluster's. */
  readonly bindir?: string;
}

export interface DemoOptions {
  /** Empty or new; short, since it holds Unix sockets. */
  readonly directory: string;
  readonly bindir?: string | undefined;
  /** How often a wait checks its condition. */
  readonly pause?: Pause | undefined;
  /** Makes `waitForHealthy` ask every node, instead of trusting the primary's view. */
  readonly asksEveryNode?: boolean;
  /** Defaults to a, b, c. The first node bootstraps the cluster. */
  readonly names?: readonly string[];
  /** The number of nodes that `start()` creates (all by default). The rest can `join()` later. */
  readonly startWith?: number;
  /** Default: all on this machine's loopback address. */
  readonly host?: (name: string) => DemoHost;
  readonly failoverTimeoutMs?: number;
  /** Leaves the sizes of the cache and the WAL, and the lease, as they are after `init`. */
  readonly keepsDefaults?: boolean;
  /** Additional settings for every server. */
  readonly settings?: Readonly<Record<string, string>>;
  /** The superuser's password; default: random. */
  readonly password?: string;
  /** The SCRAM iteration count of that password; default: PostgreSQL's. */
  readonly scramIterations?: number | undefined;
  /** A dedicated replication role. It is passed only to `init`. */
  readonly replicationUser?: string;
  /** That role's password; default: random. */
  readonly replicationPassword?: string;
  /** Additional arguments for `init` and `join`, by node name. */
  readonly moreArguments?: (name: string) => readonly string[];
  /** Program and first arguments of pg_replica; default: what `make install` put beside the server. */
  readonly program?: readonly string[];
  readonly onStep?: (text: string) => void;
}

type StopMode = "fast" | "immediate";

const startDeadlineMs = 60_000;
const fastStopMs = 30_000;
const stopDeadlineMs = 40_000;
const agentExitMs = 5000;
const pollMs = 50;

export class DemoNode {
  readonly pgdata: string;
  readonly address: string;
  readonly logFile: string;
  /** Must be updated if the server is given another port. */
  socketPath: string;
  #supervisor: ChildProcess | null = null;

  constructor(
    readonly cluster: DemoCluster,
    readonly name: string,
    readonly port: number,
    readonly raftPort: number,
    readonly httpPort: number,
    readonly host: DemoHost,
  ) {
    this.pgdata = host.pgdata ?? join(cluster.directory, name);
    this.address = host.address;
    this.logFile = join(cluster.directory, `${name}.log`);
    this.socketPath = join(cluster.socketDirectory, `.s.pg_replica.${port}`);
  }

  /** Null when its host is "off". */
  get supervisorPid(): number | null {
    return this.#supervisor?.pid ?? null;
  }

  /** From postmaster.pid, if that process is alive; null otherwise. */
  postmasterPid(): number | null {
    const pid = Number(readFileIfThere(join(this.pgdata, "postmaster.pid"))?.split("\n")[0]);
    return processesIn(this.pgdata, [pid]).length > 0 ? pid : null;
  }

  agentPid(): number | null {
    return this.#agents()[0] ?? null;
  }

  #agents(): number[] {
    return processesIn(this.pgdata)
      .filter(({ args }) => args.at(-1) === "agent")
      .map(({ pid }) => pid);
  }

  /** Kills only the postmaster. @returns its pid */
  killPostmaster(): number {
    const pid = this.postmasterPid();
    if (pid === null) throw new Error(`node ${this.name} has no postmaster to kill`);
    process.kill(pid, "SIGKILL");
    return pid;
  }

  /** Simulates a power failure by killing the supervisor, agent and server. Resolves when all have exited. */
  async killHost(): Promise<void> {
    // Kill the agent first, so that it cannot notice the server's exit and release the lease.
    for (const pid of this.#agents()) endAtOnce(pid);
    const supervisor = this.#supervisor;
    if (supervisor?.pid !== undefined) endAtOnce(-supervisor.pid);
    await this.cluster.waitFor(
      `every process of node ${this.name} to be gone`,
      () => {
        const left = processesIn(this.pgdata);
        for (const { pid } of left) endAtOnce(pid);
        return left.length === 0 || `still there: ${left.map(({ pid, args }) => `${pid} ${args[0] ?? ""}`).join(", ")}`;
      },
      10_000,
    );
    this.#supervisor = null;
  }

  startHost(): void {
    if (this.#supervisor !== null) throw new Error(`the host of node ${this.name} is already running`);
    const bindir = this.host.bindir ?? this.cluster.bindir;
    const args = ["supervise", "-D", this.pgdata, "--bindir", bindir, "--log", this.logFile];
    const child = this.cluster.spawn(args, "ignore", this.host);
    this.#supervisor = child;
    child.on("exit", () => {
      if (this.#supervisor === child) this.#supervisor = null;
    });
  }

  /** Turns the host off and deletes the data directory. An agent that has outlived its server would still write there. */
  async wipe(): Promise<void> {
    await this.killHost();
    await removeTree(this.pgdata, "own");
  }

  /** Shuts the host down. Its agent has time to release the primary role, and is gone when this resolves. */
  async stopHost(): Promise<void> {
    await this.stopService();
    await waitUntil(agentExitMs, pollMs, () => this.agentPid() === null);
    await this.killHost();
  }

  /**
   * Stops the supervisor and the server. The agent outlives them: briefly, or for longer if its vote is needed.
   * Demo data is disposable, so a fast shutdown that hangs becomes an immediate one.
   */
  async stopService(mode: StopMode = "fast"): Promise<void> {
    const supervisor = this.#supervisor;
    if (supervisor === null) return;
    supervisor.kill(mode === "fast" ? "SIGTERM" : "SIGQUIT");
    setTimeout(() => supervisor.kill("SIGQUIT"), fastStopMs).unref();
    await this.cluster.waitFor(
      `the supervisor of node ${this.name} to stop its server and exit`,
      () => this.#supervisor === null,
      stopDeadlineMs,
    );
  }

  pauseAgent(): void {
    this.#signalAgent("SIGSTOP");
  }

  resumeAgent(): void {
    this.#signalAgent("SIGCONT");
  }

  killAgent(): void {
    this.#signalAgent("SIGKILL");
  }

  #signalAgent(signal: NodeJS.Signals): void {
    const pid = this.agentPid();
    if (pid === null) throw new Error(`node ${this.name} has no agent`);
    process.kill(pid, signal);
  }

  /** Returns this node's view of the cluster. @throws CliError if its agent does not answer */
  async view(): Promise<NodeView> {
    return readView(await findAgent({ socket: this.socketPath }));
  }

  /** Returns the last lines of the server's log. */
  async logTail(lines = 40): Promise<string> {
    const text = await readBytes(this.logFile, maxLargeFileBytes).then(String, describeError);
    return text.split("\n").slice(-lines).join("\n");
  }
}

export class DemoCluster {
  readonly nodes: readonly DemoNode[];
  readonly directory: string;
  readonly socketDirectory: string;
  readonly passfile: string;
  readonly secretFile: string;
  readonly bindir: string;
  readonly password: string;
  readonly user = "postgres";
  readonly #options: DemoOptions;
  readonly #account: Account | null;
  readonly #program: readonly string[];
  /** The child processes that are still running. */
  readonly #children = new Set<ChildProcess>();
  #stopped = false;

  /** Use `createDemoCluster`. */
  constructor(
    options: DemoOptions,
    bindir: string,
    account: Account | null,
    program: readonly string[],
    ports: number[],
  ) {
    this.#options = options;
    this.#account = account;
    this.#program = program;
    this.bindir = bindir;
    this.password = options.password ?? randomPassword();
    this.directory = options.directory;
    this.socketDirectory = join(options.directory, "sockets");
    this.passfile = join(options.directory, "passfile");
    this.secretFile = join(options.directory, "secret");
    const names = options.names ?? ["a", "b", "c"];
    this.nodes = names.map(
      (name, index) =>
        new DemoNode(
          this,
          name,
          ports[3 * index] ?? 0,
          ports[3 * index + 1] ?? 0,
          ports[3 * index + 2] ?? 0,
          options.host?.(name) ?? { address: "127.0.0.1" },
        ),
    );
  }

  node(name: string): DemoNode {
    const node = this.nodes.find((candidate) => candidate.name === name);
    if (node === undefined) throw new Error(`there is no node ${name}`);
    return node;
  }

  /** Creates and starts the nodes. Resolves when all of them stream and vote. */
  async start(): Promise<void> {
    const [first, ...others] = this.nodes.slice(0, this.#options.startWith);
    if (first === undefined) throw new Error("a cluster needs a node");
    await this.makeFiles();
    this.#step(`creating node ${first.name}`);
    await this.init(first);
    first.startHost();
    await this.waitForPrimary([first.name]);
    for (const [index, node] of others.entries()) {
      this.#step(`joining node ${node.name}`);
      // The previous node starts during this copy. It must register first, so that member IDs follow the names.
      await this.#clone(node, first);
      const isNext = async () => (await first.view()).members.length > index;
      await this.waitFor(`the node before ${node.name} to register`, isNext, startDeadlineMs);
      node.startHost();
    }
    this.#step("waiting until every node streams and votes");
    await this.waitForHealthy(
      startDeadlineMs,
      [first, ...others].map(({ name }) => name),
    );
  }

  protected async init(node: DemoNode, more: readonly string[] = []): Promise<void> {
    await this.run(["init", ...this.nodeArguments(node), ...this.#initArguments(), ...more], node.host);
    if (this.#options.host !== undefined) await admitClients(node);
  }

  /** Joins a node to the cluster through `from`, and starts it. */
  async join(name: string, from: string): Promise<void> {
    await this.#clone(this.node(name), this.node(from));
    this.node(name).startHost();
  }

  async #clone(node: DemoNode, { address, raftPort }: DemoNode): Promise<void> {
    await this.run(["join", ...this.nodeArguments(node), "--from", `${address}:${raftPort}`], node.host);
  }

  /** Stops all processes, cleanly if possible, and keeps the directory. */
  async stop(mode: StopMode = "fast"): Promise<void> {
    // This aborts a start in progress.
    this.#stopped = true;
    const supervisors = this.nodes.map((node) => node.supervisorPid);
    for (const { pid } of this.#children) {
      if (pid !== undefined && !supervisors.includes(pid)) endAtOnce(-pid);
    }
    const results = await Promise.allSettled(this.nodes.map((node) => node.stopService(mode)));
    // Kill whatever remains, such as a paused agent or a stuck server.
    for (const node of this.nodes) await node.killHost();
    const failed = results.filter((result) => result.status === "rejected");
    if (failed.length > 0) throw failed[0]?.reason;
  }

  /** Stops all processes and deletes the directory. */
  async destroy(): Promise<void> {
    try {
      await this.stop("immediate");
    } finally {
      await removeTree(this.directory, "own");
    }
  }

  /** Returns a libpq connection string that always reaches the primary. */
  connectionString(): string {
    const hosts = this.nodes.map((node) => `${node.address}:${node.port}`).join(",");
    return `postgresql://${this.user}@${hosts}/postgres?target_session_attrs=read-write&passfile=${escapeParameter(this.passfile)}`;
  }

  /** The connection string of this node's server, for libpq and `pg`. */
  nodeConnectionString(name: string): string {
    return this.#dsn(this.node(name));
  }

  /** @returns the member that `view` shows as a primary open for writes on the node itself */
  async primary(): Promise<DemoNode | null> {
    return (await firstWritable(this.nodes))?.node ?? null;
  }

  /** Waits until one of these nodes is open for writes. */
  async waitForPrimary(among: readonly string[], deadlineMs = startDeadlineMs): Promise<DemoNode> {
    let found: DemoNode | null = null;
    await this.waitFor(
      `${among.join(" or ")} to be the primary and open for writes`,
      async () => {
        const problems: string[] = [];
        for (const name of among) {
          const node = this.node(name);
          const view = await node.view().catch(unableBecause);
          if (isUnable(view)) problems.push(`${name}: ${view.why}`);
          else if (view.self.writable) {
            found = node;
            return true;
          } else problems.push(`${name}: ${view.self.role}, ${view.self.state}, phase ${view.phase}`);
        }
        return problems.join("; ");
      },
      deadlineMs,
    );
    if (found === null) throw new Error("no primary");
    return found;
  }

  /** Waits until one node is primary, all others stream from it, and all vote and can take over. */
  async waitForHealthy(
    deadlineMs = startDeadlineMs,
    among: readonly string[] = this.nodes.map(({ name }) => name),
  ): Promise<void> {
    await this.waitFor(
      "one primary, all others streaming, all voting",
      async () => {
        const writable = await firstWritable(this.nodes);
        if (writable === null) return "no node is open for writes";
        const { node: primary, view: first } = writable;
        const others = this.nodes.filter((node) => node !== primary && among.includes(node.name));
        for (const node of [primary, ...(this.#options.asksEveryNode ? others : [])]) {
          const { members, applied, quorum } = node === primary ? first : await node.view();
          const problems = among.flatMap((name) => unhealthy(name, members, primary.name));
          if (applied < first.applied) problems.push(`it has applied ${applied} of ${first.applied} log entries`);
          if (node !== primary && !quorum) problems.push("it has not heard from a majority");
          if (problems.length > 0) return `seen from ${node.name}: ${problems.join("; ")}`;
        }
        return whySetIsIncomplete(first, among) ?? true;
      },
      deadlineMs,
    );
  }

  /** Waits until `predicate` returns true. @throws Error with the description and the last unmet condition */
  async waitFor(description: string, predicate: Predicate, deadlineMs: number): Promise<void> {
    const wait = await waitUntil(deadlineMs, this.#options.pause ?? pollMs, predicate);
    if (wait.kind === "met") return;
    throw new CliError(
      "timeout",
      `timed out after ${deadlineMs} ms waiting for ${description}${wait.why === "" ? "" : `; last seen: ${wait.why}`}`,
      `The servers' logs are ${join(this.directory, "*.log")}.`,
      exitCodes.failed,
    );
  }

  /** Starts pg_replica as the servers' user, in a process group of its own; on this host, unless another is named. */
  spawn(args: readonly string[], output: "ignore" | "pipe" = "ignore", host: DemoHost | null = null): ChildProcess {
    if (this.#stopped) throw new Error("the cluster has been stopped");
    const enter = host?.enter?.(this.#account);
    const pgReplica = host?.bindir === undefined ? this.#program : installedProgram(host.bindir);
    const launcher = args[0] === "supervise" ? superviseLauncher(host?.bindir ?? this.bindir) : [];
    const [program = process.execPath, ...first] = [...(enter ?? []), ...launcher, ...pgReplica, ...args];
    const child = spawn(program, first, {
      cwd: this.directory,
      detached: true,
      stdio: ["ignore", output, output],
      env: { ...this.#environment(), ...host?.environment },
      ...(enter === undefined ? this.#account : {}),
    });
    this.#children.add(child);
    child.on("exit", () => this.#children.delete(child));
    child.on("error", () => this.#children.delete(child));
    return child;
  }

  /** Runs one command. @throws Error with its output if it fails */
  async run(args: readonly string[], host: DemoHost | null = null): Promise<void> {
    const child = this.spawn(args, "pipe", host);
    let toolOutput = "";
    const take = (data: Buffer) => {
      toolOutput = (toolOutput + data.toString()).slice(-4000);
    };
    child.stdout?.on("data", take);
    child.stderr?.on("data", take);
    const status = await new Promise<string | number>((resolve, reject) => {
      child.on("error", reject);
      child.on("close", (code, signal) => resolve(code ?? signal ?? "?"));
    });
    if (status !== 0) throw new Error(`pg_replica ${args[0]} exited with ${status}:\n${toolOutput.trim()}`);
  }

  #environment(): NodeJS.ProcessEnv {
    const { PATH, TMPDIR, LANG } = process.env;
    return { PATH, LANG: LANG ?? "C.UTF-8", HOME: this.directory, ...(TMPDIR === undefined ? {} : { TMPDIR }) };
  }

  /** Creates the secrets and directories that all nodes share. `start()` calls this itself. */
  async makeFiles(): Promise<void> {
    await mkdir(this.directory, { recursive: true, mode: 0o700 });
    if (readdirSync(this.directory).length > 0) {
      throw new CliError("not-empty", `${this.directory} is not empty`, "Specify an empty or new directory.");
    }
    await this.#own(this.directory);
    await mkdir(this.socketDirectory, { mode: 0o700 });
    await this.#own(this.socketDirectory);
    const { replicationUser, replicationPassword = randomPassword(), scramIterations } = this.#options;
    const roles = [[this.user, this.password]];
    if (replicationUser !== undefined) roles.push([replicationUser, replicationPassword]);
    await this.#makeSecret(this.passfile, roles.map((role) => `*:*:*:${role.join(":")}\n`).join(""));
    const stored = scramIterations ? scramVerifier(this.password, undefined, scramIterations) : this.password;
    await this.#makeSecret(join(this.directory, "password"), `${stored}\n`);
    await this.#makeSecret(this.secretFile, `${randomBytes(32).toString("hex")}\n`);
  }

  async #makeSecret(path: string, text: string): Promise<void> {
    await writeFile(path, text, { mode: 0o600, flag: "wx" });
    await this.#own(path);
  }

  async #own(path: string): Promise<void> {
    if (this.#account !== null) await chown(path, this.#account.uid, this.#account.gid);
  }

  /** The options of `init` and `join` for a node. */
  nodeArguments(node: DemoNode): string[] {
    const peers = this.nodes.map(({ name, address, raftPort }) => `${name}=${address}:${raftPort}`).join(",");
    const { keepsDefaults, failoverTimeoutMs = 3000 } = this.#options;
    const settings = {
      unix_socket_directories: this.socketDirectory,
      "pg_replica.listen_addresses": node.address,
      // Three servers share this machine.
      ...(!keepsDefaults && { shared_buffers: "32MB", max_wal_size: "256MB" }),
      ...this.#options.settings,
    };
    return [
      ...["-D", node.pgdata, "--bindir", node.host.bindir ?? this.bindir, "--node-id", node.name],
      ...["--port", String(node.port), "--raft-port", String(node.raftPort), "--http-port", String(node.httpPort)],
      ...["--listen-addresses", node.address, "--peers", peers, "--advertise-dsn", this.#dsn(node)],
      ...(keepsDefaults ? [] : ["--failover-timeout-ms", String(failoverTimeoutMs)]),
      ...["--secret-file", this.secretFile],
      ...Object.entries(settings).flatMap(([name, value]) => ["--set", `${name}=${value}`]),
      ...(this.#options.moreArguments?.(node.name) ?? []),
    ];
  }

  #initArguments(): string[] {
    const { replicationUser } = this.#options;
    return [
      ...["--superuser", this.user, "--auth", "scram-sha-256", "--pwfile", join(this.directory, "password")],
      ...(replicationUser === undefined ? [] : ["--replication-user", replicationUser]),
    ];
  }

  #dsn(node: DemoNode): string {
    return `host=${node.address} port=${node.port} user=${this.user} dbname=postgres passfile=${this.passfile}`;
  }

  #step(text: string): void {
    this.#options.onStep?.(text);
  }
}

/**
 * Locates the programs and chooses the ports. Nothing is created until `start()`.
 * @throws CliError when the server's programs, the installed pg_replica or the user postgres are missing
 */
export async function createDemoCluster(options: DemoOptions, Cluster = DemoCluster): Promise<DemoCluster> {
  const bindir = findBindir(options.bindir);
  await mkdir(options.directory, { recursive: true, mode: 0o700 });
  const directory = await realpath(options.directory);
  if (/[\s'"\\=,]/.test(directory)) {
    throw new CliError("bad-directory", `"${directory}" contains spaces or quotes`, "Name a directory without them.");
  }
  const ports = await freePorts(3 * (options.names?.length ?? 3));
  return new Cluster(
    { ...options, directory },
    bindir,
    serverAccount(),
    options.program ?? installedProgram(bindir),
    ports,
  );
}

function randomPassword(): string {
  return randomBytes(18).toString("base64url");
}

/** `init` admits only the peers. Nodes that join inherit this entry. */
async function admitClients(node: DemoNode): Promise<void> {
  await appendFile(join(node.pgdata, "pg_hba.conf"), "host all all samenet scram-sha-256\n");
}

async function firstWritable(nodes: readonly DemoNode[]): Promise<{ node: DemoNode; view: NodeView } | null> {
  for (const node of nodes) {
    const view = await node.view().catch(() => null);
    if (view?.self.writable === true) return { node, view };
  }
  return null;
}

/** `primary` is the node that accepts writes. Any other member shown as primary has a stale status. */
function unhealthy(name: string, members: readonly MemberView[], primary: string): string[] {
  const member = members.findLast((candidate) => candidate.name === name);
  if (member === undefined) return [`${name} is not a member`];
  const works =
    (member.role === "primary" && name === primary) ||
    (member.role === "witness" && member.state === "running") ||
    (member.role === "standby" && member.state === "streaming");
  const votes = member.raftRole === "voter" || member.raftRole === "leader";
  return works && votes ? [] : [`${name} is ${member.role}, ${member.state}, ${member.raftRole}`];
}

function installedProgram(bindir: string): string[] {
  if (standalone) return ownProgram();
  const share = execFileSync(join(bindir, "pg_config"), ["--sharedir"], { encoding: "utf8", cwd: "/" }).trim();
  const bundle = ["launcher.cjs", "pg_replica.mjs"].map((name) => join(share, "pg_replica", name)).find(existsSync);
  // The servers' account may be unable to read the Node.js that runs this command.
  const node = existsSync(privateRuntime(bindir)) ? privateRuntime(bindir) : process.execPath;
  if (bundle !== undefined) return [node, ...(realpathSync(node) === process.execPath ? runtimeOptions : []), bundle];
  throw new CliError(
    "not-installed",
    `the extension is not installed for the server in "${bindir}"`,
    'Run "pg_replica install-extension", or choose another server with --bindir.',
  );
}

interface FoundProcess {
  readonly pid: number;
  readonly args: readonly string[];
}

/** Finds the server's processes and the agent, including orphans, by their working directory. */
function processesIn(directory: string, among = runningPids()): FoundProcess[] {
  return among.flatMap((pid) => {
    try {
      if (readlinkSync(`/proc/${pid}/cwd`) !== directory) return [];
      const args = readTextSync(`/proc/${pid}/cmdline`).split("\0").slice(0, -1);
      // A zombie has no command line and needs no signal.
      return args.length === 0 ? [] : [{ pid, args }];
    } catch {
      // The process has exited or belongs to another user.
      return [];
    }
  });
}
