// Servers without the extension, on which the tests run `prepare` to rewind or rebuild them.

import { spawn, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import { dutyOf } from "../../../src/lifecycle/record.js";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { bundled } from "../../harness/bundled.js";
import { account, bindir, own, runTool } from "../../harness/installation.js";
import { findPlace, type Place, Server } from "../../harness/server.js";
import { signal } from "../../signal.js";
import { addToLifecycle } from "../../support/lifecycle.js";
import type { DriverInput } from "./driver.js";

export interface Run {
  readonly status: number | null;
  readonly action: string | null;
  readonly steps: readonly string[];
  readonly text: string;
}

/** Where a server has what can be in more than one place. */
export interface Placing {
  /** postgresql.conf and pg_hba.conf in a directory of their own, as Debian has them. */
  readonly configOutside?: boolean;
  /** pg_replica.state_dir outside of PGDATA. */
  readonly stateOutside?: boolean;
  /** Data checksums instead of wal_log_hints. */
  readonly checksums?: boolean;
}

export class RejoinServer extends Server {
  readonly stateDir: string;
  readonly configDir: string;
  protected override readonly keepsSession = true;

  private constructor(
    place: Place,
    readonly placing: Placing,
  ) {
    super(place);
    const { name, directory } = place;
    this.stateDir = placing.stateOutside ? join(directory, `state-${name}`) : join(this.pgdata, "pg_replica");
    this.configDir = placing.configOutside ? join(directory, `etc-${name}`) : this.pgdata;
  }

  static async create(name: string, directory: string, placing: Placing = {}): Promise<RejoinServer> {
    return new RejoinServer(await findPlace({ name, directory }), placing);
  }

  override get dsn(): string {
    return `host=127.0.0.1 port=${this.port} user=postgres dbname=postgres`;
  }

  override get config(): pg.ClientConfig {
    return { ...super.config, host: "127.0.0.1" };
  }

  async initialise(walDirectory?: string, more = "wal_keep_size = '128MB'\n"): Promise<void> {
    const args = this.placing.checksums ? ["--data-checksums"] : [];
    await this.init({}, args);
    if (walDirectory !== undefined) {
      // The same layout as with initdb's --waldir.
      renameSync(join(this.pgdata, "pg_wal"), walDirectory);
      await runTool("/bin/ln", ["-s", walDirectory, join(this.pgdata, "pg_wal")]);
    }
    this.writeConfiguration(more);
  }

  /** Replaces postgresql.conf and the node's own files. */
  writeConfiguration(more = ""): void {
    const settings = [
      `port = ${this.port}`,
      `unix_socket_directories = '${this.directory}'`,
      "listen_addresses = '127.0.0.1'",
      `wal_log_hints = ${this.placing.checksums ? "off" : "on"}`,
      "include_if_exists = 'own.conf'",
      "fsync = off",
      "shared_buffers = 8MB",
      "wal_retrieve_retry_interval = '100ms'",
      "max_wal_size = '64MB'",
      "min_wal_size = '32MB'",
    ];
    const { configDir, pgdata } = this;
    if (configDir !== pgdata) {
      settings.push(`data_directory = '${pgdata}'`, `hba_file = '${configDir}/pg_hba.conf'`);
      for (const path of [configDir, join(configDir, "conf.d")]) {
        mkdirSync(path, { recursive: true });
        own(path);
      }
      for (const name of ["postgresql.conf", "pg_hba.conf"]) rmSync(join(pgdata, name), { force: true });
    }
    mkdirSync(this.stateDir, { recursive: true, mode: 0o700 });
    own(this.stateDir);
    const main: [string, string] = [join(configDir, "postgresql.conf"), `${settings.join("\n")}\n${more}`];
    for (const [path, text] of [main, ...this.ownFiles()]) {
      writeFileSync(path, text, { mode: 0o600 });
      own(path);
    }
  }

  /** What is the node's own and must survive whatever is done to its data. */
  *ownFiles(): Generator<[string, string]> {
    yield [join(this.configDir, "own.conf"), `cluster_name = '${this.name}'\n`];
    yield [
      join(this.configDir, "pg_hba.conf"),
      "host all all 127.0.0.1/32 trust\nhost replication all 127.0.0.1/32 trust\n",
    ];
    yield [join(this.pgdata, "server.key"), `key of ${this.name}`];
    yield [join(this.stateDir, "meta"), `identity of ${this.name}`];
  }

  follow(source: { readonly dsn: string }): void {
    this.write("postgresql.auto.conf", `primary_conninfo = '${source.dsn}'\n`);
  }

  override start(): Promise<this> {
    return super.start(this.configDir === this.pgdata ? [] : [`-c config_file=${this.configDir}/postgresql.conf`]);
  }

  /** Does nothing if the server is not running. */
  override async stop(): Promise<void> {
    if (this.isRunning()) await super.stop();
  }

  /** The next start is as a standby without an upstream. */
  standAlone(): void {
    this.write("standby.signal", "");
    this.write("postgresql.auto.conf", "");
  }

  /** What `startsAndStreams` compares, part of it in a tablespace. */
  async createContent(): Promise<void> {
    const space = join(this.directory, `space-${this.name}`);
    mkdirSync(space);
    own(space);
    await this.query(`CREATE TABLESPACE space LOCATION '${space}'`);
    await this.query("CREATE TABLE spaced (n int) TABLESPACE space");
    await this.query("CREATE TABLE mark (t text)");
  }

  /** What an agent writes when its server was promoted under the token. */
  async mark(term: number, index: number): Promise<void> {
    await this.query(`SET allow_system_table_mods = on; CREATE SCHEMA IF NOT EXISTS pg_replica;
      CREATE TABLE IF NOT EXISTS pg_replica.token (term bigint, index bigint);
      DELETE FROM pg_replica.token; INSERT INTO pg_replica.token VALUES (${term}, ${index})`);
  }

  async promote(): Promise<void> {
    await runTool("pg_ctl", ["-D", this.pgdata, "-w", "-s", "promote"]);
    await this.query("CHECKPOINT");
  }

  async ask(source: RejoinServer, more: Partial<RejoinIntent> = {}): Promise<void> {
    const intent: RejoinIntent = {
      format: 1,
      token: "2.5",
      source: { node: source.name, dsn: source.dsn },
      method: "rewind",
      why: "this node is ahead of the fork",
      timeline: Number(await source.value("SELECT timeline_id FROM pg_control_checkpoint()")),
      systemIdentifier: String(await source.value("SELECT system_identifier::text FROM pg_control_system()")),
      ...more,
    };
    addToLifecycle(this.stateDir, { order: intent });
  }

  /** Runs `prepare` in a process group of its own; kills the group at a step or after a time when asked to. */
  async prepare(
    options: Partial<Omit<DriverInput, "pgdata" | "stateDir" | "bindir" | "user">> & { killAfterMs?: number } = {},
  ): Promise<Run> {
    const input: DriverInput = {
      sourceDeadlineMs: 20_000,
      serverDeadlineMs: 10_000,
      killAt: null,
      killAtStep: null,
      killInRewind: null,
      killInCopy: null,
      ...options,
      pgdata: this.pgdata,
      stateDir: this.stateDir,
      bindir,
      user: account,
    };
    const driver = await bundled(new URL("./driver.js", import.meta.url));
    const child = spawn(process.execPath, [driver, JSON.stringify(input)], { detached: true, cwd: "/" });
    let timer: NodeJS.Timeout | undefined;
    let text = "";
    let out = "";
    child.stderr.on("data", (data) => {
      // From its first word on: before, it has done nothing yet, and how long that takes says more about the machine.
      if (text === "" && options.killAfterMs !== undefined) {
        timer = setTimeout(() => child.pid !== undefined && signal(-child.pid, "SIGKILL"), options.killAfterMs);
      }
      text += String(data);
    });
    child.stdout.on("data", (data) => {
      out += String(data);
    });
    return new Promise((resolve, reject) => {
      child.on("error", reject);
      child.on("close", (status) => {
        clearTimeout(timer);
        const steps = [...text.matchAll(/^step: (.*)$/gm)].map((match) => match[1] ?? "");
        const action = out === "" ? null : (JSON.parse(out) as { action: string }).action;
        resolve({ status, action, steps, text });
      });
    });
  }

  /** Whether PostgreSQL itself refuses to start here. */
  refusesToStart(): boolean {
    const result = spawnSync(join(bindir, "postgres"), ["-D", this.configDir], {
      ...account,
      cwd: "/",
      timeout: 10_000,
    });
    return result.status !== null && result.status !== 0;
  }
}

/** Makes `b` a standby of the running `a`, and starts it. */
export async function makeStandby(
  b: RejoinServer,
  a: RejoinServer,
  more = "wal_keep_size = '128MB'\n",
  beforeStart?: () => Promise<void>,
): Promise<void> {
  const mapping = `${join(a.directory, `space-${a.name}`)}=${join(b.directory, `space-${b.name}`)}`;
  await b.initFromBackup(a, ["-T", mapping]);
  rmSync(join(b.pgdata, "pg_replica"), { recursive: true, force: true });
  b.writeConfiguration(more);
  b.follow(a);
  b.write("standby.signal", "");
  await beforeStart?.();
  await b.start();
}

/** What was copied from another server and would go to the archive a second time when this one is primary. */
export function segmentsToArchiveAgain(pgdata: string): string[] {
  const wal = join(pgdata, "pg_wal");
  const noted = new Set(readdirSync(join(wal, "archive_status")));
  return readdirSync(wal).filter((name) => /^[0-9A-F]{24}$/.test(name) && !noted.has(`${name}.done`));
}

/** Ends with `old` dead by SIGKILL, or stopped, with rows that `next` never got, and `next` promoted with rows of its own. */
export async function diverge(
  old: RejoinServer,
  next: RejoinServer,
  round: string,
  how: "kill" | "stop" = "kill",
): Promise<void> {
  await caughtUp(old, next);
  await next.stop();
  await old.query("INSERT INTO spaced SELECT 1 FROM generate_series(1, 100)");
  await old.query(`INSERT INTO mark SELECT 'lost ${round} ' || n FROM generate_series(1, 200) n`);
  if (how === "kill") await old.killPostmaster();
  else await old.stop();
  await next.start();
  await next.promote();
  await next.query(`INSERT INTO mark SELECT 'kept ${round} ' || n FROM generate_series(1, 200) n`);
}

/** Ends with `old` stopped and `next` primary, each on a timeline of its own that has the same number. */
export async function branchOff(old: RejoinServer, next: RejoinServer, round: string): Promise<void> {
  await caughtUp(old, next);
  await next.stop();
  await old.stop();
  for (const server of [old, next]) {
    server.standAlone();
    await server.start();
    await server.promote();
    await server.query(
      `INSERT INTO mark SELECT 'branch ${round} of ${server.name} ' || n FROM generate_series(1, 200) n`,
    );
  }
  await old.stop();
}

export async function caughtUp(primary: RejoinServer, standby: RejoinServer): Promise<void> {
  const lsn = await primary.value("SELECT pg_current_wal_lsn()::text");
  await standby.waitForTrue(
    `pg_last_wal_replay_lsn() >= '${lsn}' FROM pg_stat_wal_receiver WHERE status = 'streaming'`,
  );
}

const content = `SELECT count(*) || ' ' || md5(string_agg(t, ',' ORDER BY t)) || (SELECT count(*) FROM spaced) FROM mark`;

/** Starts the prepared node as a standby of `source` and compares rows written before and after. */
export async function startsAndStreams(node: RejoinServer, source: RejoinServer): Promise<void> {
  for (const leftOver of ["staging", "staging.new", "staging.rewind", "rejoin.rewind"]) {
    for (const directory of [node.stateDir, join(node.pgdata, "pg_replica")]) {
      if (existsSync(join(directory, leftOver))) throw new Error(`${leftOver} is left over in ${directory}`);
    }
  }
  if (dutyOf(readLifecycle(node.stateDir)) !== "run") throw new Error("the rejoin is still recorded");
  if (!existsSync(join(node.pgdata, "standby.signal"))) throw new Error("no standby.signal");
  for (const [path, text] of node.ownFiles()) {
    if (readFileSync(path, "utf8") !== text) throw new Error(`${path} is not the node's own any more`);
  }
  node.follow(source);
  await node.start();
  await source.query("INSERT INTO mark VALUES ('after')");
  await caughtUp(source, node);
  const space = await node.value("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'space'");
  if (space !== undefined && space !== join(node.directory, `space-${node.name}`))
    throw new Error(`the tablespace is in ${String(space)}`);
  const [mine, theirs] = [await node.value(content), await source.value(content)];
  if (mine !== theirs) throw new Error(`rows differ: ${String(mine)} here, ${String(theirs)} on the source`);
  if (Number(await node.value("SELECT count(*) FROM pg_replication_slots")) !== 0)
    throw new Error("slots are left over");
  if ((await node.value("SHOW cluster_name")) !== node.name) throw new Error("the configuration is not the node's own");
}
