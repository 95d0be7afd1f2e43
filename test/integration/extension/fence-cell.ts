/** One cell of the table of docs/internals/fence.md: a class of statements, with its lease ending at one moment. */
import assert from "node:assert/strict";
import type pg from "pg";
import { processIsAlive } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { backendPid, type FaultPoint, type FaultPoints } from "./fault-points.js";
import type { Outcome, SessionKind, Situation, StatementClass } from "./fence-classes.js";
import { RawClient } from "./raw-client.js";
import type { FakeAgentServer } from "./server.js";

const LO_CREATE = 715;

interface Session {
  readonly pid: number;
  /** How a statement ended: "done", "closed", or its SQLSTATE. */
  run(sql: string): Promise<string>;
  /** Begins it and stops half way; gives how it goes on. */
  begin?(sql: string): Promise<() => Promise<string>>;
  end(): Promise<void> | void;
}

async function fate(query: Promise<unknown>): Promise<string> {
  try {
    await query;
    return "done";
  } catch (error) {
    return (error as { code?: string }).code ?? "closed";
  }
}

function driverSession(client: pg.Client, query: (sql: string) => Promise<unknown>): Session {
  return { pid: backendPid(client), run: (sql) => fate(query(sql)), end: () => client.end() };
}

async function rawSession(server: FakeAgentServer, send: (client: RawClient, sql: string) => void): Promise<Session> {
  const client = await RawClient.connect(server);
  const run = (sql: string): Promise<string> => {
    send(client, sql);
    return client.outcome();
  };
  return { pid: client.pid, run, end: () => client.end() };
}

async function copySession(server: FakeAgentServer): Promise<Session> {
  const client = await RawClient.connect(server);
  const begin = async (sql: string) => {
    client.query(sql);
    await waitFor(
      "the server to start or refuse the COPY",
      () => client.received.includes("G") || client.received.includes("Z"),
    );
    client.copy("2\n");
    return () => {
      client.copy("3\n");
      client.copyDone();
      return client.outcome();
    };
  };
  const run = async (sql: string): Promise<string> => (await begin(sql))();
  return { pid: client.pid, run, begin, end: () => client.end() };
}

export async function connect(server: FakeAgentServer, kind: SessionKind, cell: number): Promise<Session> {
  switch (kind) {
    case "plain":
    case "marker": {
      const client = await server.connect();
      if (kind === "marker") await client.query(`SET pg_replica.marker_key = '${await server.markerKey()}'`);
      return driverSession(client, (sql) => client.query(sql));
    }
    case "extended": {
      const client = await server.connect();
      return driverSession(client, (sql) => client.query({ name: sql, text: sql, values: [] }));
    }
    case "walsender": {
      const client = await server.walsender("postgres", "", "database");
      return driverSession(client, (sql) => client.query(sql));
    }
    case "pipeline":
      return rawSession(server, (client, sql) => client.send([sql, "SELECT 1"]));
    case "fastpath":
      return rawSession(server, (client) => client.callFunction(LO_CREATE, 500_000 + cell));
    case "copy":
      return copySession(server);
  }
}

export class FenceCells {
  private cell = 0;

  /** `observer` is a session that is never held. */
  constructor(
    private readonly server: FakeAgentServer,
    private readonly points: FaultPoints,
    private readonly observer: pg.Client,
  ) {}

  async open(): Promise<void> {
    await this.server.renew("1.1", 600_000);
    const { open } = await this.server.ask({ type: "open", token: "1.1" });
    assert.equal(open, true);
  }

  async expire(): Promise<void> {
    await this.server.ask({ type: "expire" });
  }

  /** Begins with an open lease, and leaves one. */
  async measure(one: StatementClass, situation: Situation): Promise<Outcome> {
    const cell = ++this.cell;
    const sql = (text: string): string => text.replaceAll("@", String(cell));
    await this.observer.query(sql("CREATE TABLE t_@ (a int PRIMARY KEY); INSERT INTO t_@ VALUES (1)"));
    for (const statement of one.setup ?? []) await this.observer.query(sql(statement));
    const session = await connect(this.server, one.session ?? "plain", cell);
    for (const statement of one.prepare ?? []) assert.equal(await session.run(sql(statement)), "done", statement);
    const outcome = await this.run(one, situation, session, sql);
    await this.checkEffect(one, outcome, sql);
    await this.open();
    await session.end();
    // The fence closes the connection first. Until the backend goes on, a transaction that it prepared is busy.
    if (outcome === "closed") await waitFor("the closed session's backend to exit", () => !processIsAlive(session.pid));
    await this.clean();
    return outcome;
  }

  private async run(
    one: StatementClass,
    situation: Situation,
    session: Session,
    sql: (text: string) => string,
  ): Promise<Outcome> {
    const alone = sql(one.alone ?? one.statement);
    switch (situation) {
      case "valid":
        return outcomeOf(await session.run(alone));
      case "before":
        await this.expire();
        return outcomeOf(await session.run(alone));
      case "during":
        if (session.begin !== undefined) {
          const go = await session.begin(alone);
          await this.expire();
          return outcomeOf(await go());
        }
        if (one.blocker !== undefined) return this.blocked(session, sql(one.blocker), alone);
        return this.held(session, "statement_checked", alone);
      case "transaction":
        if (one.block === false) return "-";
        assert.equal(await session.run("BEGIN"), "done");
        assert.equal(await session.run(sql(one.statement)), "done");
        await this.expire();
        return outcomeOf(await session.run("COMMIT"));
      case "window":
        return this.held(session, "after_check", alone);
      case "answer":
        return this.held(session, "after_commit", alone);
    }
  }

  private async held(session: Session, point: FaultPoint, statement: string): Promise<Outcome> {
    this.points.arm(point, session.pid);
    const running = session.run(statement);
    const reached = await this.points.reached(point, session.pid, running);
    if (reached) await this.expire();
    this.points.release(point, session.pid);
    const outcome = outcomeOf(await running);
    return reached ? outcome : "-";
  }

  private async blocked(session: Session, blocker: string, statement: string): Promise<Outcome> {
    const other = await this.server.connect();
    await other.query(`BEGIN; ${blocker}`);
    const running = session.run(statement);
    await waitFor(`the wait for "${blocker}"`, async () => {
      // Or one of its parallel workers.
      const waits = "SELECT FROM pg_stat_activity WHERE $1 IN (pid, leader_pid) AND wait_event_type = 'Lock'";
      return (await this.observer.query(waits, [session.pid])).rowCount !== 0;
    });
    await this.expire();
    await other.end();
    return outcomeOf(await running);
  }

  /** What was acknowledged is there, what was refused is not; a closed connection says neither. */
  private async checkEffect(one: StatementClass, outcome: Outcome, sql: (text: string) => string): Promise<void> {
    if (one.effect === undefined || outcome === "closed" || outcome === "-") return;
    const { rows } = await this.observer.query({ text: sql(one.effect), rowMode: "array" });
    assert.equal(rows[0]?.[0], outcome === "done", `${outcome}, but ${sql(one.effect)}`);
  }

  /** What would be in the way of other cells. */
  private async clean(): Promise<void> {
    const { rows } = await this.observer.query<{ gid: string }>("SELECT gid FROM pg_prepared_xacts");
    for (const { gid } of rows) await this.observer.query(`ROLLBACK PREPARED '${gid}'`);
    await this.observer.query("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active");
  }
}

function outcomeOf(fate: string): Outcome {
  if (fate === "done" || fate === "25006" || fate === "closed") return fate;
  throw new Error(`it ended with SQLSTATE ${fate}`);
}
