// The fence, with a backend held at each fault point of a commit.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import type pg from "pg";
import { pgConfig } from "../../harness/installation.js";
import { backendPid, FaultPoints, withFaultPoints } from "./fault-points.js";
import { lateWriter } from "./late-writer.js";
import { FakeAgentServer } from "./server.js";

describe("fault injection: the two builds", () => {
  const shipped = join(pgConfig("--pkglibdir"), "pg_replica.so");
  const injected = join(pgConfig("--pkglibdir"), "pg_replica_fault_injection", "pg_replica.so");
  const symbols = (library: string): string => execFileSync("nm", ["-D", "--defined-only", library]).toString();

  it("the release library has no fault points", () => {
    assert.doesNotMatch(symbols(shipped), /fault_point/);
    assert.doesNotMatch(execFileSync("nm", ["-a", shipped]).toString(), /fault_point/);
    const bytes = readFileSync(shipped, "latin1");
    for (const text of ["fault_points", "held at %s", "after_check", "after_commit", "fault-injection"]) {
      assert.equal(bytes.includes(text), false, text);
    }
  });

  it("the fault-injection library has fault points", () => {
    assert.match(symbols(injected), /pg_replica_fault_point/);
    const bytes = readFileSync(injected, "latin1");
    for (const text of ["fault_points", "held at %s", "after_check", "after_commit", "fault-injection"]) {
      assert.equal(bytes.includes(text), true, text);
    }
  });
});

describe("fence: a backend held during its commit", () => {
  let server: FakeAgentServer;
  let points: FaultPoints;

  before(async () => {
    server = await FakeAgentServer.create(withFaultPoints());
    server.configure({ shared_preload_libraries: `${lateWriter(server.directory)}, pg_replica` });
    await server.start();
    await server.makeWritable();
    await server.value("CREATE TABLE t (a int)");
    points = new FaultPoints(server, await server.connect());
  });
  after(() => server.destroy());

  async function writable(): Promise<void> {
    await server.renew("1.1", 60_000);
    await server.ask({ type: "open", token: "1.1" });
  }

  function outcome(query: Promise<unknown>): Promise<string> {
    return query.then(
      () => "acknowledged",
      (error: Error & { code?: string }) => error.code ?? "closed",
    );
  }

  /** The answer to an INSERT whose lease ends, or not, while it stands at `point`. */
  async function insertHeldAt(point: "before_check" | "after_check" | "after_commit", ends: boolean): Promise<string> {
    await writable();
    const client: pg.Client = await server.connect();
    const pid = backendPid(client);
    points.arm(point, pid);
    const answer = outcome(client.query("INSERT INTO t VALUES (1)"));
    assert.equal(await points.reached(point, pid, answer), true);
    if (ends) await server.ask({ type: "expire" });
    points.release(point, pid);
    return answer;
  }

  it("acknowledges a commit that was only slow", async () => {
    for (const point of ["before_check", "after_check", "after_commit"] as const) {
      assert.equal(await insertHeldAt(point, false), "acknowledged", point);
    }
  });

  it("refuses the commit when the lease ends before the check", async () => {
    assert.equal(await insertHeldAt("before_check", true), "25006");
  });

  it("closes the connection when the lease ends after the check, before or after the commit record", async () => {
    assert.equal(await insertHeldAt("after_check", true), "closed");
    assert.equal(await insertHeldAt("after_commit", true), "closed");
    await server.waitForLog(/the lease expired during a commit/);
  });

  it("closes the connection if another library writes after the check and the lease has ended", async () => {
    await writable();
    const client = await server.connect();
    const lateCommit = async (): Promise<string> => {
      await client.query("BEGIN; SET LOCAL application_name = 'late writer'; SELECT 1");
      if (ends) await server.ask({ type: "expire" });
      return outcome(client.query("COMMIT"));
    };
    let ends = false;
    assert.equal(await lateCommit(), "acknowledged");
    ends = true;
    assert.equal(await lateCommit(), "closed");
  });

  it("holds every process of the server when the point is armed for all", async () => {
    await writable();
    const clients = [await server.connect(), await server.connect()];
    points.arm("after_commit");
    const answers = clients.map((client) => outcome(client.query("INSERT INTO t VALUES (1)")));
    for (const [i, client] of clients.entries()) {
      assert.equal(await points.reached("after_commit", backendPid(client), answers[i] as Promise<string>), true);
    }
    points.release("after_commit");
    assert.deepEqual(await Promise.all(answers), ["acknowledged", "acknowledged"]);
  });
});
