/**
 * Three servers managed by Patroni, with one etcd, by default all on the loopback address. They get the same client and faults as
 * a pg_replica cluster. Used only for comparison, if both programs are installed.
 */

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { accessSync, closeSync, constants, openSync } from "node:fs";
import { mkdir, writeFile } from "node:fs/promises";
import { delimiter, join } from "node:path";
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { describeError } from "../../src/control/errors.js";
import { account, own } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { signal } from "../../test/signal.js";
import { serverProcesses } from "../resources/processes.js";
import type { Servers, Subject, SubjectNode } from "./subject.js";

/** Timeouts in seconds, under Patroni's names. */
export interface PatroniTimes {
  readonly ttl: number;
  readonly loop_wait: number;
  readonly retry_timeout: number;
  /** How long a crashed primary may take to restart before a standby is promoted. */
  readonly primary_start_timeout: number;
}

export const defaultTimes: PatroniTimes = { ttl: 30, loop_wait: 10, retry_timeout: 10, primary_start_timeout: 300 };
/** The minimum values that Patroni's manual allows. */
export const fastestTimes: PatroniTimes = { ttl: 20, loop_wait: 1, retry_timeout: 3, primary_start_timeout: 0 };

export interface PatroniOptions {
  /** Short, since it holds Unix sockets. Patroni adopts the data directories that it finds there. */
  readonly directory: string;
  readonly bindir: string;
  readonly times: PatroniTimes;
  readonly settings: Readonly<Record<string, string>>;
  /** Follows Debian's template: configuration outside the data directory, and local logins without a password. */
  readonly debianLayout?: boolean;
  /** `synchronous_mode`; default: false. */
  readonly synchronousMode?: boolean | "quorum";
  /** Where a node keeps its WAL; default: in its data directory. */
  readonly walDirectory?: (name: string) => string;
  /** Of the roles postgres and replicator; default: random. */
  readonly password?: string;
  /** A host for etcd and for each node. */
  readonly network?: { readonly etcd: DemoHost; readonly hosts: readonly DemoHost[] };
}

const deadlineMs = 180_000;
const pollMs = 50;
const leaderRoles = ["leader", "master", "primary"];
const loopback = "127.0.0.1";

/** @returns a description of the missing prerequisites, or null if Patroni can run here */
export function patroniProblem(): string | null {
  const missing = ["patroni", "etcd"].filter((name) => findProgram(name) === null);
  if (missing.length === 0) return null;
  return (
    `${missing.join(" and ")} not found: the comparison needs both in PATH. On Debian, bench/failover.sh fetches ` +
    "Patroni itself; for etcd, run: apt-get install --no-install-recommends etcd-server"
  );
}

export function patroniVersion(): string {
  return execFileSync(findProgram("patroni") ?? "patroni", ["--version"], { encoding: "utf8" }).trim();
}

function findProgram(name: string): string | null {
  const isThere = (path: string) => {
    try {
      accessSync(path, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  };
  const candidates = (process.env.PATH ?? "").split(delimiter).map((directory) => join(directory, name));
  return candidates.find(isThere) ?? null;
}

interface Node {
  readonly name: string;
  readonly host: DemoHost;
  readonly port: number;
  readonly apiPort: number;
  readonly pgdata: string;
}

interface Member {
  readonly name: string;
  readonly role: string;
  readonly state: string;
}

export class PatroniCluster implements Subject {
  readonly #options: PatroniOptions;
  readonly #password: string;
  readonly #etcdAddress: string;
  readonly #nodes: readonly Node[];
  readonly #etcdPorts: readonly [number, number];
  readonly #processes = new Map<string, ChildProcess>();

  private constructor(options: PatroniOptions, ports: readonly number[]) {
    this.#options = options;
    this.#password = options.password ?? randomBytes(18).toString("base64url");
    this.#etcdAddress = options.network?.etcd.address ?? loopback;
    const port = (index: number) => ports[index] ?? 0;
    this.#etcdPorts = [port(0), port(1)];
    this.#nodes = [1, 2, 3].map((number) => {
      const name = `patroni${number}`;
      const host: DemoHost = options.network?.hosts[number - 1] ?? { address: loopback };
      return {
        name,
        host,
        port: port(2 * number),
        apiPort: port(2 * number + 1),
        pgdata: host.pgdata ?? join(options.directory, name),
      };
    });
  }

  /** Creates nothing until `start()`. */
  static async prepare(options: PatroniOptions): Promise<PatroniCluster> {
    return new PatroniCluster(options, await freePorts(8));
  }

  get servers(): Servers {
    return this.#nodes.map((node) => ({ name: node.name, config: this.config(node.name) }));
  }

  get apiPorts(): number[] {
    return this.#nodes.map(({ apiPort }) => apiPort);
  }

  /** @param name a node, or "etcd" */
  pidOf(name: string): number {
    const pid = this.#processes.get(name)?.pid;
    if (pid === undefined) throw new Error(`${name} is not running`);
    return pid;
  }

  config(name: string): pg.ClientConfig {
    const node = this.#nodes.find((one) => one.name === name);
    return {
      host: node?.host.address,
      port: node?.port,
      user: "postgres",
      password: this.#password,
      database: "postgres",
    };
  }

  async start(): Promise<void> {
    await mkdir(this.#options.directory, { recursive: true, mode: 0o700 });
    own(this.#options.directory);
    this.#startEtcd();
    for (const node of this.#nodes) {
      const file = this.#configFile(node);
      await writeFile(file, JSON.stringify(this.#configuration(node)), { mode: 0o600 });
      own(file);
      if (this.#options.debianLayout) await this.#makeConfigDirectory(node);
      this.#startNode(node);
      // An adopted standby must not win the first election.
      const isLed = async () => (await this.#members()).some(({ role }) => leaderRoles.includes(role));
      await waitFor("Patroni to have a leader", isLed, deadlineMs, pollMs);
    }
    await this.steady();
  }

  /** Waits until both standbys have replayed everything and Patroni is idle. */
  async steady(): Promise<SubjectNode> {
    const findPrimary = async () => {
      const members = await this.#members();
      const leader = members.find(({ role }) => leaderRoles.includes(role));
      if (leader === undefined) return "Patroni knows no leader";
      const idle = members.filter(({ state }) => state === "running" || state === "streaming");
      if (idle.length !== this.#nodes.length) return members.map(({ name, state }) => `${name} ${state}`).join(", ");
      // Patroni promotes no other standby in this mode.
      if (this.#options.synchronousMode === true && !members.some(({ role }) => role === "sync_standby"))
        return "Patroni has chosen no synchronous standby";
      const { rows } = await withClient(this.config(leader.name), (client) =>
        client.query<{ done: boolean }>(
          `SELECT NOT pg_is_in_recovery() AND count(*) = 2 AS done FROM pg_stat_replication
           WHERE state = 'streaming' AND replay_lsn = pg_current_wal_lsn()`,
        ),
      );
      return rows[0]?.done ? this.#nodes.find(({ name }) => name === leader.name) : "a standby is missing or behind";
    };
    const what = "a primary and two standbys that have replayed everything";
    return this.#asSubject(await waitFor(what, findPrimary, deadlineMs, pollMs));
  }

  node(name: string): SubjectNode {
    return this.#asSubject(this.#nodeNamed(name));
  }

  #nodeNamed(name: string): Node {
    const node = this.#nodes.find((one) => one.name === name);
    if (node === undefined) throw new Error(`there is no node ${name}`);
    return node;
  }

  /** Stops only the Patroni process, as Debian's unit does. */
  async stopPatroni(name: string): Promise<void> {
    this.#processes.get(name)?.kill("SIGTERM");
    await waitFor(`Patroni on ${name} to exit`, () => !this.#processes.has(name), deadlineMs);
  }

  async #makeConfigDirectory({ pgdata }: Node): Promise<void> {
    await mkdir(`${pgdata}.etc`);
    own(`${pgdata}.etc`);
    for (const name of ["postgresql.conf", "pg_ident.conf"]) {
      await writeFile(join(`${pgdata}.etc`, name), name === "postgresql.conf" ? `data_directory = '${pgdata}'\n` : "");
      own(join(`${pgdata}.etc`, name));
    }
  }

  async stop(): Promise<void> {
    for (const node of this.#nodes) await this.#killHost(node);
    this.#processes.get("etcd")?.kill("SIGKILL");
    await waitFor("etcd to exit", () => !this.#processes.has("etcd"));
  }

  #asSubject(node: Node): SubjectNode {
    const frozen = () => {
      throw new Error("freezing a Patroni node is not supported");
    };
    return {
      name: node.name,
      postmasterPid: () => this.#postmasterOf(node),
      killHost: () => this.#killHost(node),
      startHost: () => this.#startNode(node),
      freezeHost: frozen,
      freezeServer: frozen,
      switchOver: () => this.request(node.name, "switchover", { leader: node.name }),
    };
  }

  #postmasterOf({ pgdata }: Node): number | null {
    const started = serverProcesses(pgdata).find(({ title }) => title.includes(` -D ${pgdata}`));
    return started?.pid ?? null;
  }

  /** Kill Patroni first, so that it does not see the server exit. etcd counts as being on another host. */
  async #killHost(node: Node): Promise<void> {
    const patroni = this.#processes.get(node.name);
    if (patroni?.pid !== undefined) signal(-patroni.pid, "SIGKILL");
    const isGone = () => {
      const left = serverProcesses(node.pgdata);
      for (const { pid } of left) signal(pid, "SIGKILL");
      return left.length === 0 && !this.#processes.has(node.name);
    };
    await waitFor(`every process of ${node.name} to be gone`, isGone, deadlineMs, pollMs);
  }

  /** Asks `node`, as patronictl does. Resolves when Patroni reports success. */
  async request(
    node: string,
    change: "switchover" | "failover",
    body: { leader?: string; candidate?: string },
  ): Promise<void> {
    const { host, apiPort } = this.#nodeNamed(node);
    const answer = await fetch(`http://${host.address}:${apiPort}/${change}`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(body),
    });
    if (!answer.ok) throw new Error(`Patroni refused the ${change} (${answer.status}): ${await answer.text()}`);
  }

  /** Returns the members as reported by the first node that answers. */
  async #members(): Promise<readonly Member[]> {
    const problems: string[] = [];
    for (const { name, host, apiPort } of this.#nodes) {
      try {
        const answer = await fetch(`http://${host.address}:${apiPort}/cluster`, { signal: AbortSignal.timeout(5000) });
        return ((await answer.json()) as { readonly members: readonly Member[] }).members;
      } catch (error) {
        problems.push(`${name}: ${describeError(error)}`);
      }
    }
    throw new Error(problems.join("; "));
  }

  #configFile({ name }: Node): string {
    return join(this.#options.directory, `${name}.json`);
  }

  /** JSON is YAML too. */
  #configuration({ name, host, port, apiPort, pgdata }: Node): object {
    const { directory, bindir, times, settings, debianLayout, synchronousMode, walDirectory } = this.#options;
    const walOptions = walDirectory === undefined ? [] : [{ waldir: walDirectory(name) }];
    const role = (username: string) => ({ username, password: this.#password });
    const api = `${host.address}:${apiPort}`;
    const server = `${host.address}:${port}`;
    return {
      scope: "bench",
      name,
      restapi: { listen: api, connect_address: api },
      etcd3: { host: `${this.#etcdAddress}:${this.#etcdPorts[0]}` },
      bootstrap: {
        // Patroni takes some settings, such as max_connections, only from here.
        dcs: {
          ...times,
          ...(synchronousMode && { synchronous_mode: synchronousMode }),
          postgresql: { use_pg_rewind: true, use_slots: true, parameters: settings },
        },
        initdb: [{ encoding: "UTF8" }, { locale: "C.UTF-8" }, "data-checksums", ...walOptions],
      },
      postgresql: {
        listen: server,
        connect_address: server,
        data_dir: pgdata,
        bin_dir: bindir,
        basebackup: walOptions,
        pgpass: join(directory, `${name}.pgpass`),
        authentication: { superuser: role("postgres"), replication: role("replicator") },
        ...(debianLayout ? { config_dir: `${pgdata}.etc`, use_unix_socket: true } : {}),
        pg_hba: [
          ...(debianLayout ? ["local all all trust"] : []),
          "host all all samenet scram-sha-256",
          "host replication all samenet scram-sha-256",
        ],
        parameters: {
          unix_socket_directories: directory,
          // The same value as with pg_replica. PostgreSQL's default of 5 s would slow Patroni down.
          wal_retrieve_retry_interval: "500ms",
          ...settings,
        },
      },
    };
  }

  #startEtcd(): void {
    const [client, peer] = this.#etcdPorts.map((port) => `http://${this.#etcdAddress}:${port}`);
    const args = [
      ...["--data-dir", join(this.#options.directory, "etcd"), "--initial-cluster", `default=${peer}`],
      ...["--listen-client-urls", `${client}`, "--advertise-client-urls", `${client}`],
      ...["--listen-peer-urls", `${peer}`, "--initial-advertise-peer-urls", `${peer}`],
    ];
    this.#launch("etcd", findProgram("etcd") ?? "etcd", args, this.#options.network?.etcd);
  }

  #startNode(node: Node): void {
    this.#launch(node.name, findProgram("patroni") ?? "patroni", [this.#configFile(node)], node.host);
  }

  #launch(name: string, program: string, args: readonly string[], host?: DemoHost): void {
    const enter = host?.enter?.(account);
    const [first = program, ...rest] = [...(enter ?? []), program, ...args];
    const { directory } = this.#options;
    const log = openSync(join(directory, `${name}.log`), "a", 0o600);
    const child = spawn(first, rest, {
      cwd: directory,
      // Use a separate process group, so that Ctrl-C reaches only the benchmark, which stops everything itself.
      detached: true,
      stdio: ["ignore", log, log],
      env: { PATH: process.env.PATH, LANG: "C.UTF-8", HOME: directory },
      ...(enter === undefined ? account : {}),
    });
    closeSync(log);
    this.#processes.set(name, child);
    const ended = () => {
      if (this.#processes.get(name) === child) this.#processes.delete(name);
    };
    child.on("exit", ended).on("error", ended);
  }
}
