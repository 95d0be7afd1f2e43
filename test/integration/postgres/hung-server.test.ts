// The agent's deadlines for a server whose processes are frozen.
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { childPids } from "../../harness/server.js";
import { signal } from "../../signal.js";
import { type ControlledServer, ServerGroup } from "./servers.js";

/** A healthy server must meet these on a busy machine too. */
const deadlines = { connectMs: 2000, queryMs: 2000, probeMs: 2000, checkpointMs: 2000 };

describe("a hung server", () => {
  const cluster = new ServerGroup();
  let primary: ControlledServer;
  before(async () => {
    primary = await cluster.primary();
  });
  after(() => cluster.close());

  it("with a frozen postmaster, new connections time out and open ones work", async () => {
    const open = primary.local(deadlines);
    assert.equal((await open.observe()).reachable, true);
    signal(primary.postmasterPid(), "SIGSTOP");
    try {
      assert.equal((await open.observe()).reachable, true);
      const seen = await primary.local(deadlines).observe();
      assert.equal(seen.reachable, false);
      assert.match(seen.why ?? "", /no answer to a connection within 2000 ms/);
    } finally {
      signal(primary.postmasterPid(), "SIGCONT");
    }
  });

  it("with every process frozen, all requests time out, and succeed again afterwards", async () => {
    const local = primary.local(deadlines);
    assert.equal((await local.observe()).reachable, true);
    await local.probeCommit("");
    const pids = [primary.postmasterPid(), ...childPids(primary.postmasterPid())];
    for (const pid of pids) signal(pid, "SIGSTOP");
    try {
      assert.equal((await local.observe()).reachable, false);
      await assert.rejects(local.probeCommit(""), { code: "SERVER_DEADLINE" });
      await assert.rejects(local.checkpoint(), { code: "SERVER_DEADLINE" });
    } finally {
      for (const pid of pids) signal(pid, "SIGCONT");
    }
    assert.equal((await local.observe()).reachable, true);
    await local.probeCommit("");
  });

  it("with the probe's backend frozen, the probe fails and then succeeds on a new connection", async () => {
    const local = primary.local(deadlines);
    await local.probeCommit("");
    const backend = Number(
      await primary.text(
        "SELECT pid FROM pg_stat_activity WHERE query LIKE '%pg_replica.probe%' AND state = 'idle' ORDER BY backend_start DESC LIMIT 1",
      ),
    );
    process.kill(backend, "SIGSTOP");
    try {
      await assert.rejects(local.probeCommit(""), { code: "SERVER_DEADLINE" });
      await local.probeCommit("");
    } finally {
      process.kill(backend, "SIGCONT");
    }
  });

  it("after a kill, it is reported unreachable with a reason, and no unhandled error is raised", async () => {
    const local = primary.local(deadlines);
    assert.equal((await local.observe()).reachable, true);
    await local.probeCommit("");
    await primary.killAll();
    const seen = await local.observe();
    assert.equal(seen.reachable, false);
    assert.equal(seen.inRecovery, null);
    assert.ok(seen.why);
    await assert.rejects(local.probeCommit(""), { code: "SERVER_UNREACHABLE" });
  });
});
