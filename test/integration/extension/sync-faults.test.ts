// Quorum commits, with the backend held just before it waits for a standby.
import assert from "node:assert/strict";
import { after, afterEach, before, describe, it } from "node:test";
import type pg from "pg";
import { backendPid, FaultPoints, withFaultPoints } from "./fault-points.js";
import type { FakeAgentServer } from "./server.js";
import {
  Attempt,
  createPair,
  insert,
  markerSession,
  quorum,
  reconfigure,
  row,
  type Standby,
  waitsForStandby,
} from "./standby.js";

describe("quorum commit: a backend held before its wait", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  let points: FaultPoints;
  before(async () => {
    ({ server, standby } = await createPair(quorum, withFaultPoints()));
    points = new FaultPoints(server, await server.connect());
  });
  afterEach(() => standby.thaw());
  after(async () => {
    await standby.destroy();
    await server.destroy();
  });

  const statements: Record<string, { readonly prepare?: string; readonly commit: string; readonly seen: string }> = {
    COMMIT: { commit: insert("held"), seen: row("held") },
    "PREPARE TRANSACTION": {
      prepare: `BEGIN; ${insert("prepared")}`,
      commit: "PREPARE TRANSACTION 'held'",
      seen: "SELECT count(*) = 1 FROM pg_prepared_xacts WHERE gid = 'held'",
    },
    "COMMIT PREPARED": {
      prepare: `BEGIN; ${insert("held 2pc")}; PREPARE TRANSACTION '2pc'`,
      commit: "COMMIT PREPARED '2pc'",
      seen: row("held 2pc"),
    },
  };

  /** Until it stands at the point with nothing written yet. */
  async function holdAt(
    point: "statement_checked" | "cancel_held",
    { prepare, commit }: { readonly prepare?: string; readonly commit: string },
  ): Promise<{ client: pg.Client; pid: number; attempt: Attempt }> {
    const client = await server.connect();
    const pid = backendPid(client);
    if (prepare !== undefined) await client.query(prepare);
    await standby.freeze();
    points.arm(point, pid);
    const attempt = new Attempt(client.query(commit));
    assert.equal(await points.reached(point, pid, attempt.ended), true);
    return { client, pid, attempt };
  }

  it("a cancel before the last check aborts the transaction", async () => {
    const { client, pid, attempt } = await holdAt("statement_checked", {
      prepare: `BEGIN; ${insert("cancelled")}`,
      commit: "COMMIT",
    });
    await server.value(`SELECT pg_cancel_backend(${pid})`);
    points.release("statement_checked", pid);
    assert.equal((await attempt.failed()).code, "57014");
    await client.query("ROLLBACK");
    assert.equal(await server.value(row("cancelled")), false);
  });

  for (const [name, statement] of Object.entries(statements)) {
    it(`a cancel after the last check is deferred until the standby confirms: ${name}`, async () => {
      const { pid, attempt } = await holdAt("cancel_held", statement);
      await server.value(`SELECT pg_cancel_backend(${pid})`);
      points.release("cancel_held", pid);
      await waitsForStandby(server, pid);
      assert.equal(attempt.outcome, "waiting");
      standby.thaw();
      await attempt.acknowledged();
      assert.equal(await server.value(statement.seen), true);
      if (name === "PREPARE TRANSACTION") await server.value("COMMIT PREPARED 'held'");
    });

    it(`a commit that skipped the wait because the list was emptied is not acknowledged: ${name}`, async () => {
      const { pid, attempt } = await holdAt("cancel_held", statement);
      await reconfigure(server, { synchronous_standby_names: "" });
      // The agent's commits are PostgreSQL's own: this one waits until the checkpointer has read that there is no list.
      await (await markerSession(server)).query(insert("agent"));
      points.release("cancel_held", pid);
      assert.match((await attempt.failed()).message, /terminated/);
      await reconfigure(server, quorum);
      standby.thaw();
      assert.equal(await server.value(statement.seen), true);
      if (name === "PREPARE TRANSACTION") await server.value("COMMIT PREPARED 'held'");
    });
  }
});
