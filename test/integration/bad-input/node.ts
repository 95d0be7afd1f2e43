/** A misconfigured node outside the cluster, created and started as an operator would. */

import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, lstatSync, readdirSync, readFileSync, readlinkSync } from "node:fs";
import { join } from "node:path";
import { type DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { writeNodeConfiguration } from "../../../src/postgres/config/settings.js";
import { createCluster } from "../../harness/cluster.js";
import { tryTool } from "../../harness/installation.js";
import { trackLog } from "../../harness/logs.js";
import { processIsAlive } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { command } from "../../support/commands.js";

/** Starts a cluster whose only node is "a". */
export async function startCluster(settings: Readonly<Record<string, string>> = {}): Promise<DemoCluster> {
  const cluster = await createCluster({ names: ["a"], settings });
  try {
    await cluster.start();
  } catch (error) {
    await cluster.destroy();
    throw error;
  }
  return cluster;
}

export interface Ran {
  readonly code: number | null;
  /** Standard output and standard error. */
  readonly text: string;
}

export class BadNode extends DemoNode {
  /** Creates no files. */
  static async create(cluster: DemoCluster, name: string): Promise<BadNode> {
    const [port = 0, raftPort = 0, httpPort = 0] = await freePorts(3);
    const node = new BadNode(cluster, name, port, raftPort, httpPort, { address: "127.0.0.1" });
    trackLog(node.logFile);
    return node;
  }

  /** Copies a stopped node's data directory, and gives the copy its own name and ports. */
  static async copyOf(original: BadNode, name: string, settings: Readonly<Record<string, string>> = {}) {
    const node = await BadNode.create(original.cluster, name);
    execFileSync("cp", ["-a", original.pgdata, node.pgdata]);
    node.set({
      "pg_replica.node_id": name,
      port: String(node.port),
      "pg_replica.raft_port": String(node.raftPort),
      "pg_replica.http_port": String(node.httpPort),
      ...settings,
    });
    return node;
  }

  /** In the node's own configuration file, as an operator would edit it. */
  set(settings: Readonly<Record<string, string>>): void {
    writeNodeConfiguration(this.pgdata, settings);
  }

  get stateDir(): string {
    return join(this.pgdata, "pg_replica");
  }

  /** The options of `init` and `join` for this node. */
  options(settings: Readonly<Record<string, string>> = {}): string[] {
    const { cluster, port } = this;
    const peers = cluster.nodes.map((node) => `${node.name}=127.0.0.1:${node.raftPort}`).join(",");
    const all = {
      unix_socket_directories: cluster.socketDirectory,
      shared_buffers: "16MB",
      "pg_replica.listen_addresses": "127.0.0.1",
      ...settings,
    };
    return [
      ...["-D", this.pgdata, "--bindir", cluster.bindir, "--node-id", this.name, "--port", String(port)],
      ...["--raft-port", String(this.raftPort), "--http-port", String(this.httpPort)],
      ...["--listen-addresses", "127.0.0.1", "--peers", peers, "--secret-file", cluster.secretFile],
      "--advertise-dsn",
      `host=127.0.0.1 port=${port} user=postgres dbname=postgres passfile=${cluster.passfile}`,
      ...Object.entries(all).flatMap(([name, value]) => ["--set", `${name}=${value}`]),
    ];
  }

  /** Creates a separate database. By default, the node looks for a cluster and does not bootstrap one. */
  async init(settings: Readonly<Record<string, string>> = {}): Promise<void> {
    const all = { "pg_replica.bootstrap": "off", ...settings };
    const ran = await this.pgReplica("init", ...this.options(all), "--auth", "trust");
    if (ran.code !== 0) throw new Error(`init of ${this.name} ended with ${ran.code}: ${ran.text}`);
  }

  async join(settings: Readonly<Record<string, string>> = {}): Promise<Ran> {
    const [first] = this.cluster.nodes;
    return this.pgReplica("join", ...this.options(settings), "--from", `127.0.0.1:${first?.raftPort ?? 0}`);
  }

  async pgReplica(...args: string[]): Promise<Ran> {
    const { code, out, err } = await command(this.cluster, ...args);
    return { code, text: `${out}\n${err}` };
  }

  /** Runs a server that is expected to refuse to start. */
  async runServer(): Promise<Ran> {
    const { code, stdout, stderr } = await tryTool("postgres", ["-D", this.pgdata]);
    return { code, text: stdout + stderr };
  }

  async stop(): Promise<void> {
    await this.stopService();
    const agents = [...this.log().matchAll(/agent started with PID (\d+)/g)].map(([, pid]) => Number(pid));
    const haveEnded = () => {
      // An agent keeps running while the others need its vote for a majority.
      for (const pid of agents) if (runs(pid)) signal(pid, "SIGTERM");
      return agents.every((pid) => !runs(pid));
    };
    await waitFor(`the agents of ${this.name} to end`, haveEnded, 20_000);
  }

  log(): string {
    return existsSync(this.logFile) ? readFileSync(this.logFile, "utf8") : "";
  }

  /** Waits for a match in the server's log. */
  waitForLog(pattern: RegExp): Promise<RegExpExecArray> {
    return waitFor(`${pattern} in the log of ${this.name}`, () => pattern.exec(this.log()));
  }
}

function runs(pid: number): boolean {
  try {
    // The main thread can exit before the others, which keep the ports open.
    return readdirSync(`/proc/${pid}/task`).length > 1 || processIsAlive(pid);
  } catch {
    return false;
  }
}

/** Every start changes these files. */
const traces = ["lock", "last-start", "own-checkpoint", "spare"];

/** Every file with its mode, owner and contents; a missing directory has none. */
export function listing(directory: string, except = (path: string) => traces.includes(path)): string[] {
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true, encoding: "utf8" })
    .filter((path) => !except(path))
    .sort()
    .map((path) => `${path} ${describe(join(directory, path))}`);
}

function describe(path: string): string {
  const { mode, uid, gid } = lstatSync(path);
  const kind = mode & 0o170000;
  let content = "";
  if (kind === 0o100000) content = createHash("sha256").update(readFileSync(path)).digest("hex");
  if (kind === 0o120000) content = readlinkSync(path);
  return `${mode.toString(8)} ${uid}:${gid} ${content}`;
}

/**
 * What a server that starts and then serves nobody leaves as it is: the cluster's identity and all of its own settings.
 * The rest is PostgreSQL's (statistics, control file, WAL).
 */
export function identityOf(node: BadNode): string[] {
  const files = ["PG_VERSION", "pg_replica.conf", "postgresql.conf", "pg_hba.conf"];
  const control = execFileSync(join(node.cluster.bindir, "pg_controldata"), ["-D", node.pgdata], { encoding: "utf8" });
  return [
    ...listing(node.stateDir),
    ...files.map((name) => `${name} ${describe(join(node.pgdata, name))}`),
    /system identifier:.*/.exec(control)?.[0] ?? "",
    /TimeLineID:.*/.exec(control)?.[0] ?? "",
  ];
}
