/** The baseline: three servers without a manager, and an operator who has prepared everything and reacts at once. */
import { execFile } from "node:child_process";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import pg from "pg";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { waitForShutdownCheckpoint } from "../../src/postgres/server/postmaster.js";
import { account, runTool } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { signal } from "../../test/signal.js";
import { Promoter } from "../failover/bare-pair.js";
import { StockServer } from "../lib/stock-server.js";
import { serverProcesses } from "../resources/processes.js";
import { deadlineMs, query, waitForStandbys } from "../scale/load.js";
import { hosts, type Node, type Primary, type Stage, type System } from "./system.js";

interface BareNode extends Node {
  readonly server: StockServer;
}

/** Keeps the WAL that the other two servers need after a promotion, as the managers' slots do. */
const renewSlot = `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots;
  SELECT pg_create_physical_replication_slot('keep', true)`;

export class BareTrio implements System {
  readonly proxy = null;
  /** The primary, its successor, and the third server. */
  #order: readonly [BareNode, BareNode, BareNode];

  private constructor(
    private readonly stage: Stage,
    readonly nodes: readonly [BareNode, BareNode, BareNode],
  ) {
    this.#order = nodes;
  }

  static async start(stage: Stage): Promise<BareTrio> {
    const { directory, network, template, options } = stage;
    const ports = await freePorts(hosts.length);
    const nodeAt = (at: 0 | 1 | 2): BareNode => {
      const [name, port] = [hosts[at], ports[at] ?? 0];
      const server = new StockServer({ name, directory, port }, options.bindir);
      const login = { user: "postgres", password: template.password, database: "postgres" };
      return { name, pgdata: server.pgdata, server, config: { host: network.host(name).address, port, ...login } };
    };
    const trio = new BareTrio(stage, [nodeAt(0), nodeAt(1), nodeAt(2)]);
    await template.copyTo(trio.nodes.map(({ pgdata }) => pgdata));
    for (const node of trio.nodes) await trio.#launch(node);
    return trio;
  }

  async steady(): Promise<Primary> {
    const [primary, successor] = this.#order;
    await waitForStandbys(primary.config, 2, "replay_lsn >= pg_current_wal_flush_lsn()");
    for (const { config } of this.nodes) await query(config, renewSlot);
    const client = new pg.Client(successor.config).on("error", () => {});
    await client.connect();
    const promoter = new Promoter(client);
    const promote = () => promoter.untilDone().finally(() => client.end());
    return {
      ...primary,
      successors: [successor],
      managerPids: [],
      killHost: () => kill(primary),
      startHost: () => {},
      switchOver: async () => {
        await query(primary.config, "CHECKPOINT");
        process.kill(primary.server.postmasterPid(), "SIGINT");
        await promoter.untilReplayed(await waitForShutdownCheckpoint(primary.pgdata, deadlineMs));
        await promote();
      },
      operator: { promote, bringBack: () => this.#bringBack() },
    };
  }

  async stop(): Promise<void> {
    for (const node of this.nodes) await kill(node);
  }

  async #bringBack(): Promise<void> {
    const [old, primary, third] = this.#order;
    this.#order = [primary, third, old];
    await waitFor(`every process of ${old.name} to exit`, () => serverProcesses(old.pgdata).length === 0, deadlineMs);
    // pg_rewind reads the new timeline from the control file.
    const { rows } = await query(primary.config, "SELECT pg_last_wal_replay_lsn() AS fork");
    await query(primary.config, "CHECKPOINT");
    const rewind = async () => {
      await runTool(this.#program("pg_rewind"), ["-D", old.pgdata, `--source-server=${this.#conninfo()}`]);
      await this.#launch(old);
    };
    await Promise.all([rewind(), this.#repoint(third, rows[0].fork)]);
  }

  /** A standby that has received more than the promoted one cannot follow it. */
  async #repoint(node: BareNode, fork: string): Promise<void> {
    const { rows } = await query(node.config, `SELECT pg_last_wal_receive_lsn() > '${fork}' AS ahead`);
    if (rows[0].ahead) {
      await kill(node);
      await rm(node.pgdata, { recursive: true });
      await node.server.copy(this.#conninfo(), ["--no-manifest"]);
      return this.#launch(node);
    }
    node.server.configure({ primary_conninfo: this.#conninfo() });
    await query(node.config, "SELECT pg_reload_conf()");
  }

  async #launch(node: BareNode): Promise<void> {
    const { server, pgdata, config } = node;
    if (node !== this.#order[0]) server.write("standby.signal", "");
    server.configure({
      listen_addresses: `${config.host}`,
      port: `${config.port}`,
      primary_conninfo: this.#conninfo(),
      // The product forces this value. PostgreSQL's default of 5 s would slow the baseline.
      wal_retrieve_retry_interval: "500ms",
    });
    const start = [this.#program("pg_ctl"), "-D", pgdata, "-l", server.logFile, "-w", "-t", "600", "start"];
    await runOnHost([...(this.stage.network.host(node.name).enter?.(account) ?? []), ...start]);
  }

  #conninfo(): string {
    const { host, port, user, password } = this.#order[0].config;
    return `host=${host} port=${port} user=${user} password=${password}`;
  }

  #program(name: string): string {
    return join(this.stage.options.bindir, name);
  }
}

async function runOnHost([program = "", ...args]: readonly string[]): Promise<void> {
  await promisify(execFile)(program, args, { cwd: "/" });
}

async function kill({ name, pgdata }: Node): Promise<void> {
  const isGone = () => {
    const left = serverProcesses(pgdata);
    for (const { pid } of left) signal(pid, "SIGKILL");
    return left.length === 0;
  };
  await waitFor(`every process of ${name} to be gone`, isGone, deadlineMs);
}
