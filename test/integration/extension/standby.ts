// A plain streaming standby whose WAL receiver can be frozen, and helpers for the commits that then wait.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import type pg from "pg";
import { findPlace, processIsAlive, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";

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

/** Sends SIGSTOP and waits for it to take effect. */
export async function freeze(pid: number): Promise<void> {
  process.kill(pid, "SIGSTOP");
  await waitFor(`process ${pid} to stop`, () => isFrozen(pid));
}

export class Standby extends Server {
  private frozen: number | undefined;

  /** Streams with `name` as its application_name. It runs without the extension, which would clear primary_conninfo. */
  static async of(primary: FakeAgentServer, name: string): Promise<Standby> {
    const standby = new Standby(await findPlace({ name }));
    await standby.initFromBackup({ dsn: `${primary.dsn} application_name=${name}` }, ["-R"], {
      shared_preload_libraries: "",
      synchronous_standby_names: "",
      wal_receiver_timeout: "0",
      wal_retrieve_retry_interval: "100",
    });
    await standby.start();
    await standby.waitForStreaming();
    return standby;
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
export async function waitsForStandby(server: FakeAgentServer, pid: number, more = "true"): Promise<void> {
  const sql = `SELECT count(*) FROM pg_stat_activity WHERE pid = ${pid} AND wait_event = 'SyncRep' AND ${more}`;
  await waitFor(`backend ${pid} to wait for a standby`, async () => (await server.value(sql)) === "1");
}

/** The signal has arrived, and changed nothing. */
export async function cancelWhileWaiting(server: FakeAgentServer, pid: number): Promise<void> {
  assert.equal(await server.value(`SELECT pg_cancel_backend(${pid})`), true);
  await waitFor("the cancel to arrive", () => cancelIsPending(pid));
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
  beforeStart?: (server: FakeAgentServer) => void,
): Promise<{ server: FakeAgentServer; standby: Standby }> {
  const server = await FakeAgentServer.create({ autovacuum: "off", ...more });
  beforeStart?.(server);
  await server.start();
  await server.makeWritable();
  await server.value("CREATE TABLE t (way text)");
  await server.value(
    "CREATE PROCEDURE writes(name text) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO t VALUES (name); COMMIT; END $$",
  );
  const standby = await Standby.of(server, "b");
  await reconfigure(server, settings);
  // Commits wait for standbys only after the checkpointer has reloaded, which it does before its next checkpoint.
  await server.value("CHECKPOINT");
  return { server, standby };
}

/** Appends to postgresql.conf, reloads, and waits until new sessions see the values. */
export async function reconfigure(server: Server, settings: Record<string, string>): Promise<void> {
  server.configure(settings);
  await server.value("SELECT pg_reload_conf()");
  for (const [name, value] of Object.entries(settings)) {
    await waitFor(`${name} to be reloaded`, async () => (await server.value(`SHOW ${name}`)) === value);
  }
}

export const insert = (name: string) => `INSERT INTO t VALUES ('${name}')`;
export const row = (name: string) => `SELECT count(*) > 0 FROM t WHERE way = '${name}'`;

/** The agent's own kind of session. */
export async function markerSession(server: FakeAgentServer): Promise<pg.Client> {
  const client = await server.connect();
  await client.query(`SET pg_replica.marker_key = '${await server.markerKey()}'`);
  return client;
}
