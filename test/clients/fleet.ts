// One writing client for each way of reaching the primary, configured with what pg_replica prints. Needs the lab.

import { spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { ClusterWriter } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { waitFor } from "../harness/wait.js";
import { isolation } from "../lab/cuts.js";
import { type Network, outside } from "../lab/network.js";
import { ask, names, standing } from "../support/checks.js";
import { pgReplica } from "../support/commands.js";
import { startHaproxy } from "../support/haproxy.js";
import { javaWriter } from "./jdbc.js";
import { buildLibpqWriter } from "./libpq.js";
import { TestPooler } from "./pooler.js";

export const faults = ["switchover", "crash", "silent"] as const;
export type Fault = (typeof faults)[number];

export interface Commit {
  /** Identifies the server that acknowledged it. */
  readonly server: string;
  readonly ackedMs: number;
}

const insert = "INSERT INTO fleet VALUES (0) RETURNING inet_server_port()";

/** The longest interval between two commits, up to the first one on another server; null before that commit. */
export function gapMs(commits: readonly Commit[]): number | null {
  const moved = commits.findIndex(({ server }) => server !== commits[0]?.server);
  if (moved < 0) return null;
  return Math.max(...commits.slice(1, moved + 1).map(({ ackedMs }, at) => ackedMs - (commits[at]?.ackedMs ?? 0)));
}

export class Fleet {
  readonly #clients = new Map<string, { readonly commits: Commit[]; readonly problem: () => string }>();
  readonly #stops: Array<() => unknown> = [];

  constructor(
    readonly cluster: DemoCluster,
    readonly network: Network,
  ) {}

  async start(): Promise<void> {
    const [java, ...javaArguments] = javaWriter();
    const { cluster } = this;
    const { primary } = await standing(cluster);
    const printed = async (...args: string[]) => (await pgReplica(cluster, primary, ...args)).out;
    await ask(cluster, primary, "CREATE TABLE fleet (id bigint)");
    const [write, read] = await freePorts(2);
    const config = await printed("haproxy", "--bind", "127.0.0.1", "--port", `${write}`, "--replica-port", `${read}`);
    this.#stops.push((await startHaproxy(join(cluster.directory, "haproxy.cfg"), config)).stop);
    const pooler = await TestPooler.start(cluster);
    this.#stops.push(() => pooler.stop());

    const libpq = buildLibpqWriter(cluster.directory);
    // Without these options, a direct client that has sent a statement to a dead host waits for TCP to give up.
    const uri = ["uri", "-U", cluster.user, "--socket-timeout", "3", "--connect-timeout", "2"];
    this.#spawn("libpq", libpq, await printed(...uri));
    this.#spawn("haproxy", libpq, `postgresql://${cluster.user}@127.0.0.1:${write}/postgres`);
    this.#spawn("pgbouncer", libpq, `postgresql://${cluster.user}@127.0.0.1:${pooler.port}/postgres`);
    const url = await printed(...uri, "--driver", "jdbc");
    this.#spawn("jdbc", java, ...javaArguments, url);

    // node-postgres takes one host, so the application tries them in turn.
    const servers = cluster.nodes.map((node) => ({ name: String(node.port), config: serverConfig(cluster, node) }));
    const writer = new ClusterWriter({
      servers,
      table: "fleet",
      pauseMs: 10,
      retryMs: 50,
      attemptTimeoutMs: 2000,
    });
    writer.start();
    this.#stops.push(() => writer.stop());
    this.#clients.set("node-postgres", { commits: writer.acknowledged, problem: () => writer.describe() });
  }

  /** Injects the fault, waits until every client writes to another node, and repairs it. Returns each client's gap. */
  async survive(fault: Fault): Promise<Record<string, number>> {
    const { cluster } = this;
    await cluster.waitForHealthy();
    const old = await cluster.waitForPrimary(names(cluster));
    for (const { commits } of this.#clients.values()) commits.length = 0;
    await this.#waitForAll("the primary", (commits) => commits.length > 50 && commits.at(-1)?.server === `${old.port}`);
    for (const { commits } of this.#clients.values()) commits.splice(0, commits.length - 1);
    const heal = await this.network.cut(fault === "silent" ? isolation(old.name, [...names(cluster), outside]) : []);
    if (fault === "crash") old.killPostmaster();
    if (fault === "switchover") await cluster.run(["switchover", "--socket", old.socketPath, "--yes"]);
    await this.#waitForAll("the next primary", (commits) => gapMs(commits) !== null).finally(heal);
    return Object.fromEntries([...this.#clients].map(([name, { commits }]) => [name, gapMs(commits) ?? Number.NaN]));
  }

  async stop(): Promise<void> {
    for (const stop of this.#stops.splice(0).reverse()) await stop();
  }

  async #waitForAll(what: string, isMet: (commits: readonly Commit[]) => boolean): Promise<void> {
    for (const [name, { commits, problem }] of this.#clients) {
      await waitFor(`${name} to write to ${what}`, () => isMet(commits) || problem(), 60_000);
    }
  }

  #spawn(name: string, program: string, ...args: string[]): void {
    const child = spawn(program, [...args, insert], { env: { ...process.env, PGPASSWORD: this.cluster.password } });
    const commits: Commit[] = [];
    let problem = "";
    const note = (what: unknown) => {
      problem = String(what);
    };
    createInterface(child.stdout).on("line", (server) => commits.push({ server, ackedMs: performance.now() }));
    child.on("error", note).stderr.on("data", note);
    this.#stops.push(() => child.kill("SIGKILL"));
    this.#clients.set(name, { commits, problem: () => problem });
  }
}
