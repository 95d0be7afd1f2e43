/** A plain streaming standby of a `Server`, whose receiver can be frozen so that commits wait, and those commits. */
import assert from "node:assert/strict";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import pg from "pg";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { asPostgres, processIsAlive, Server, until } from "./server.js";

/** Polls a condition that has to ask a server. */
export async function eventually(what: string, holds: () => Promise<boolean>, deadlineMs = 20_000): Promise<void> {
  const deadline = performance.now() + deadlineMs;
  while (!(await holds())) {
    if (performance.now() > deadline) throw new Error(`not seen within ${deadlineMs} ms: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}

function statusOf(pid: number, field: string): string {
  const line = readFileSync(`/proc/${pid}/status`, "utf8")
    .split("\n")
    .find((text) => text.startsWith(`${field}:`));
  return (line ?? "").slice(field.length + 1).trim();
}

/** Has the process been sent a cancel, as SIGINT, without having handled it yet? */
function cancelIsPending(pid: number): boolean {
  const sigint = 2n;
  return (BigInt(`0x${statusOf(pid, "ShdPnd")}`) & (1n << (sigint - 1n))) !== 0n;
}

export function isFrozen(pid: number): boolean {
  return statusOf(pid, "State").startsWith("T");
}

/** SIGSTOP, and it does stand still. */
export async function freeze(pid: number): Promise<void> {
  process.kill(pid, "SIGSTOP");
  await until(`process ${pid} stands still`, () => isFrozen(pid));
}

export class Standby {
  private frozen: number | undefined;

  private constructor(
    readonly folder: string,
    readonly data: string,
    readonly port: number,
  ) {}

  /** Cloned and streaming under this application_name; without the extension, which would forget its upstream. */
  static async of(primary: Server, name: string): Promise<Standby> {
    const data = join(primary.folder, name);
    const source = `host=${primary.folder} port=${primary.port} user=postgres`;
    const cloned = await asPostgres("pg_basebackup", ["-D", data, "-d", source, "-c", "fast", "-X", "stream"]);
    if (cloned.code !== 0) throw new Error(`pg_basebackup failed: ${cloned.stderr}`);
    const standby = new Standby(primary.folder, data, await freePort());
    appendFileSync(
      join(data, "postgresql.auto.conf"),
      `shared_preload_libraries = ''\nport = ${standby.port}\nwal_receiver_timeout = 0\nwal_retrieve_retry_interval = 100\n` +
        `primary_conninfo = '${source} application_name=${name}'\nsynchronous_standby_names = ''\n`,
    );
    writeFileSync(join(data, "standby.signal"), "");
    const log = join(primary.folder, `${name}.log`);
    const started = await asPostgres("pg_ctl", ["-D", data, "-l", log, "-w", "-t", "30", "start"]);
    if (started.code !== 0) throw new Error(`the standby did not start:\n${readFileSync(log, "utf8")}`);
    await eventually(`${name} streams`, async () => (await standby.receiver()) !== undefined);
    return standby;
  }

  async value(sql: string): Promise<unknown> {
    const client = new pg.Client({ host: this.folder, port: this.port, user: "postgres", database: "postgres" });
    await client.connect();
    try {
      const result = await client.query({ text: sql, rowMode: "array" });
      return result.rows[0]?.[0];
    } finally {
      await client.end();
    }
  }

  private async receiver(): Promise<number | undefined> {
    const pid = await this.value("SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming'");
    return pid === undefined ? undefined : Number(pid);
  }

  /** From here on it confirms nothing. */
  async freeze(): Promise<void> {
    const pid = await this.receiver();
    if (pid === undefined) throw new Error("the standby does not stream");
    this.frozen = pid;
    await freeze(pid);
  }

  thaw(): void {
    if (this.frozen !== undefined && processIsAlive(this.frozen)) process.kill(this.frozen, "SIGCONT");
    this.frozen = undefined;
  }

  async stop(): Promise<void> {
    this.thaw();
    await asPostgres("pg_ctl", ["-D", this.data, "-w", "-m", "immediate", "stop"]);
  }
}

/** A statement under way: how it ended, if it did. */
export class Attempt {
  outcome: "waiting" | "acknowledged" | Error = "waiting";
  readonly ended: Promise<void>;

  constructor(running: Promise<unknown>) {
    this.ended = running.then(
      () => {
        this.outcome = "acknowledged";
      },
      (error: Error) => {
        this.outcome = error;
      },
    );
  }

  async acknowledged(): Promise<void> {
    await this.ended;
    if (this.outcome !== "acknowledged") throw new Error("not acknowledged", { cause: this.outcome });
  }

  /** The error that it must have ended with. */
  async failed(): Promise<Error & { readonly code?: string }> {
    await this.ended;
    if (!(this.outcome instanceof Error)) throw new Error("it was acknowledged");
    return this.outcome;
  }
}

export async function backendPid(client: pg.Client): Promise<number> {
  const { rows } = await client.query<{ pid: number }>("SELECT pg_backend_pid() AS pid");
  return rows[0]?.pid ?? 0;
}

/** Until the backend waits for a standby. */
export async function waitsForStandby(server: Server, pid: number, more = "true"): Promise<void> {
  const sql = `SELECT count(*) FROM pg_stat_activity WHERE pid = ${pid} AND wait_event = 'SyncRep' AND ${more}`;
  await eventually(`backend ${pid} waits for a standby`, async () => (await server.value(sql)) === "1");
}

/** The signal has arrived, and changed nothing. */
export async function cancelWhileWaiting(server: Server, pid: number): Promise<void> {
  assert.equal(await server.value(`SELECT pg_cancel_backend(${pid})`), true);
  await until("the cancel has arrived", () => cancelIsPending(pid));
  await waitsForStandby(server, pid);
}

export const quorum = {
  "pg_replica.required_standbys": "1",
  synchronous_standby_names: "ANY 1 (b)",
  wal_sender_timeout: "0",
};

/** A primary with an open lease, with its tables and a streaming standby; then `settings` are put in force. */
export async function createPair(
  settings: Record<string, string> = quorum,
  more: Record<string, string> = {},
): Promise<{ server: Server; standby: Standby }> {
  const server = await (await Server.create({ autovacuum: "off", ...more })).start();
  await server.makeWritable();
  await server.renew("1.1", 600_000);
  await server.value("CREATE TABLE t (way text)");
  await server.value(
    "CREATE PROCEDURE writes(name text) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO t VALUES (name); COMMIT; END $$",
  );
  const standby = await Standby.of(server, "b");
  await reconfigure(server, settings);
  return { server, standby };
}

/** As an administrator would: into the file, and a reload that has arrived in the checkpointer and in new sessions. */
export async function reconfigure(server: Server, settings: Record<string, string>): Promise<void> {
  for (const [name, value] of Object.entries(settings)) server.configure(name, value);
  await server.value("SELECT pg_reload_conf()");
  for (const [name, value] of Object.entries(settings)) {
    await eventually(`${name} is read`, async () => (await server.value(`SHOW ${name}`)) === value);
  }
}

export const insert = (name: string) => `INSERT INTO t VALUES ('${name}')`;
export const row = (name: string) => `SELECT count(*) > 0 FROM t WHERE way = '${name}'`;

/** The agent's own kind of session. */
export async function markerSession(server: Server): Promise<pg.Client> {
  const client = await server.connect();
  await client.query(`SET pg_replica.marker_key = '${await server.markerKey()}'`);
  return client;
}
