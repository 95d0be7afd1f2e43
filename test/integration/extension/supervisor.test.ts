// The background worker that starts the agent and holds the lease.
// @postgres 13 14 15 16 17 18 19
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { processIsAlive } from "../../harness/server.js";
import { onOneVersion } from "../../harness/versions.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { agentPid, FakeAgentServer, type Message, workerOf } from "./server.js";

async function started(settings: Record<string, string | null> = {}): Promise<FakeAgentServer> {
  return (await FakeAgentServer.create(settings)).start();
}

describe("supervisor: the protocol on fd 3", () => {
  let server: FakeAgentServer;
  before(async () => {
    server = await started({
      "pg_replica.peers": "a=127.0.0.1:7400,b=[::1]:7401",
      "pg_replica.tags": "nosync, failover_priority=7",
      "pg_replica.failover_timeout_ms": null,
      "pg_replica.advertise_dsn": 'host=x "quoted" \\back',
    });
  });
  after(() => server.destroy());

  it("starts NODE BUNDLE agent in PGDATA and sends the settings as AgentConfig", async () => {
    const { config } = (await server.message("config")) as Message & { config: Record<string, unknown> };
    const begun = await server.message("started");
    assert.equal(begun.cwd, server.pgdata);
    const [bundle, command] = begun.argv as string[];
    assert.match(bundle ?? "", /\/pg_replica\/agent\/agent\.cjs$/);
    assert.equal(command, "agent");
    const { markerKey, server: facts, ...settings } = config;
    assert.match(markerKey as string, /^[0-9a-f]{64}$/);
    assert.deepEqual(settings, {
      nodeId: "a",
      peers: [
        { name: "a", host: "127.0.0.1", port: 7400 },
        { name: "b", host: "::1", port: 7401 },
      ],
      raftPort: 7400,
      listenAddresses: "*",
      httpPort: 8008,
      bootstrap: false,
      synchronous: "quorum",
      isModeSet: false,
      failoverTimeoutMs: 3000,
      advertiseDsn: 'host=x "quoted" \\back',
      replicationUser: "",
      stateDir: join(server.pgdata, "pg_replica"),
      tags: { nofailover: false, failoverPriority: 7, nosync: true, noloadbalance: false },
      secretFile: "",
      tlsCertFile: "",
      tlsKeyFile: "",
      tlsCaFile: "",
      httpTokenFile: "",
      httpConfigTokenFile: "",
      httpTlsCertFile: "",
      httpTlsKeyFile: "",
      httpTlsCaFile: "",
      httpProtectReads: false,
      logLevel: "info",
      maximumLagOnFailover: 1024 * 1024,
      hasDefaultLagSize: true,
      walSpaceReserve: 64 * 1024 * 1024,
      connectionWaitMs: 1000,
      takesSuccessors: true,
      onRoleChange: "",
      prePromote: "",
      prePromoteTimeoutMs: 30_000,
      preSwitchover: "",
      drainTimeoutMs: -1,
      restartAfterUpdate: "auto",
      unresponsiveTimeoutMs: 15_000,
      failoverDelayMs: 4000,
      leaseWaitMs: 10_000,
      crashRecoveryTimeoutMs: 30_000,
    });
    const { bindir, versionNum, systemIdentifier, workers, ...rest } = facts as Record<string, unknown>;
    assert.deepEqual(Object.keys(workers as object), ["control", "sql"]);
    assert.ok(existsSync(join(bindir as string, "postgres")));
    assert.equal(String(versionNum), await server.value("SHOW server_version_num"));
    assert.equal(systemIdentifier, await server.value("SELECT system_identifier::text FROM pg_control_system()"));
    assert.deepEqual(rest, {
      pgdata: server.pgdata,
      port: server.port,
      socketDirectory: server.directory,
      postmasterPid: server.postmasterPid(),
      dataChecksums: false,
      configFile: join(server.pgdata, "postgresql.conf"),
      lastStop: "shutdown",
      wasShutDown: true,
      guardsPools: true,
    });
  });

  it("starts the agent in its own session, with fds 3 and 4, no server files and no secret in its environment", async () => {
    const stat = readFileSync(`/proc/${agentPid(server)}/stat`, "utf8");
    const session = Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[3]);
    assert.equal(session, agentPid(server));
    const files = (await server.message("started")).files as [number, string][];
    const given = new Map(files);
    assert.equal(given.get(0), "/dev/null");
    assert.match(given.get(3) ?? "", /^socket:/);
    assert.match(given.get(4) ?? "", /^pipe:/);
    assert.deepEqual(
      files.filter(([fd, target]) => fd > 4 && (target.startsWith("socket:") || target.startsWith(server.pgdata))),
      [],
    );
    const environment = readFileSync(`/proc/${agentPid(server)}/environ`, "utf8");
    assert.equal(environment.includes(await server.markerKey()), false);
  });

  it("sends the settings again after a reload", async () => {
    await server.value("ALTER SYSTEM SET pg_replica.failover_timeout_ms = '5s'");
    await server.value("SELECT pg_reload_conf()");
    await server.message(
      "config",
      (message) => (message.config as { failoverTimeoutMs: number }).failoverTimeoutMs === 5000,
    );
  });

  it("keeps its settings if the configuration files lose node_id or name another node", async () => {
    const configured = server.read("postgresql.conf");
    const reloaded = async () => {
      const count = server.messages("config").length;
      await server.value("SELECT pg_reload_conf()");
      await waitFor("the reload", () => server.messages("config").length > count);
      return server.messages("config").at(-1)?.config as { tags: { nosync: boolean } };
    };
    const withoutTags = configured.replace(/^pg_replica\.tags.*$/m, "");
    for (const text of [withoutTags.replace(/^pg_replica\.node_id.*$/m, ""), withoutTags.replace("= 'a'", "= 'b'")]) {
      server.write("postgresql.conf", text);
      const before = server.log().length;
      assert.equal((await reloaded()).tags.nosync, true);
      await server.waitForLog(/WARNING: .* no longer name node "a" \(pg_replica\.node_id\)/, before);
    }
    server.write("postgresql.conf", withoutTags);
    assert.equal((await reloaded()).tags.nosync, false);
    server.write("postgresql.conf", configured);
    assert.equal((await reloaded()).tags.nosync, true);
  });

  it("writes the agent's log lines to the server's log at their level, never as ERROR", async () => {
    await server.say(
      { type: "log", level: "info", message: "line of info é" },
      { type: "log", level: "warning", message: "line of warning" },
      { type: "log", level: "error", message: "line of error %s" },
      { type: "log", level: "debug", message: "line of debug" },
      { type: "log", level: "info", message: "last line" },
    );
    await waitFor("the last line", () => server.log().includes("last line"));
    assert.match(server.log(), /LOG: {2}pg_replica: line of info é/);
    assert.match(server.log(), /WARNING: {2}pg_replica: line of warning/);
    assert.match(server.log(), /WARNING: {2}pg_replica: error: line of error %s/);
    assert.doesNotMatch(server.log(), /line of debug/);
  });

  it("logs and ignores invalid messages", async () => {
    for (const line of [
      "nonsense",
      '{"type":"unknown","id":1}',
      '{"type":"renew","id":-1}',
      '["type"]',
      "x".repeat(200_000),
    ]) {
      await server.say(line);
    }
    const known = await server.ask({ type: "expire" });
    assert.equal(known.token, "0.0");
    await server.say({ type: "log", level: "info", message: "after the invalid messages" });
    await server.waitForLog(/after the invalid messages/);
    const complaints = server.log().match(/ignoring invalid message from the agent/g);
    assert.equal(complaints?.length, 5);
    assert.ok(
      server
        .log()
        .split("\n")
        .every((line) => line.length < 1000),
    );
  });

  it("accepts only a newer token, which starts expired and closed", async () => {
    const first = await server.ask({ type: "token", token: "3.7" });
    assert.deepEqual([first.token, first.deadlineNs, first.open, first.remainingMs], ["3.7", "0", false, 0]);
    for (const token of ["3.7", "3.6", "2.9"]) {
      assert.equal((await server.ask({ type: "token", token })).token, "3.7", token);
    }
    assert.equal((await server.ask({ type: "token", token: "4.1" })).token, "4.1");
    await server.waitForLog(/refused the agent's request "token"/);
  });

  it("renews only for the current token, from a stamp that it issued, and for at most 10 minutes", async () => {
    const { boottimeNs } = await server.ask({ type: "stamp" });
    const stampNs = boottimeNs as string;
    const good = { type: "renew", token: "4.1", stampNs, durationMs: 30_000 };
    for (const bad of [
      { ...good, token: "3.7" },
      { ...good, stampNs: String(BigInt(stampNs) + 1n) },
      { ...good, stampNs: "0" },
      { ...good, durationMs: 600_001 },
    ]) {
      assert.equal((await server.ask(bad)).deadlineNs, "0", JSON.stringify(bad));
    }
    const renewed = await server.ask(good);
    const deadline = BigInt(stampNs) + 30_000_000_000n;
    assert.equal(BigInt(renewed.deadlineNs as string), deadline - (deadline % 4n));
    assert.ok((renewed.remainingMs as number) > 0 && (renewed.remainingMs as number) <= 30_000);
    const shorter = await server.ask({ ...good, durationMs: 10 });
    assert.equal(shorter.deadlineNs, renewed.deadlineNs, "a renewal never moves the deadline back");
  });

  it("opens only for the current token; expire closes the lease and keeps the token", async () => {
    await server.promote();
    await server.renew("4.1", 30_000);
    assert.equal((await server.ask({ type: "open", token: "4.0" })).open, false);
    assert.equal((await server.ask({ type: "open", token: "4.1" })).open, true);
    const expired = await server.ask({ type: "expire" });
    assert.deepEqual([expired.token, expired.deadlineNs, expired.open], ["4.1", "0", false]);
  });

  it("restarts a killed agent without affecting the server or the lease", async () => {
    const stamp = await server.ask({ type: "stamp" });
    await server.ask({ type: "renew", token: "4.1", stampNs: stamp.boottimeNs, durationMs: 60_000 });
    const client = await server.connect();
    const first = agentPid(server);
    process.kill(first, "SIGKILL");
    await waitFor("a second agent", () => agentPid(server) !== first);
    assert.equal((await client.query("SELECT 1 AS one")).rows[0].one, 1);
    await server.waitForLog(/agent was terminated by signal 9/);
    const old = await server.ask({
      type: "renew",
      token: "4.1",
      stampNs: stamp.boottimeNs,
      durationMs: 100_000,
    });
    assert.ok((old.remainingMs as number) > 0, "the lease of before is still there");
    assert.ok((old.remainingMs as number) <= 60_000, "a stamp of the earlier agent counts no more");
  });
});

describe("supervisor: process exits", () => {
  it("a crash of the supervisor stops the server, and the agent sees both exit", async () => {
    const server = await started();
    try {
      await server.makeWritable("2.5");
      const postmaster = server.postmasterPid();
      const agent = agentPid(server);
      process.kill(workerOf(agent), "SIGKILL");
      await server.message("eof", (message) => message.name === "supervisor");
      await server.message("eof", (message) => message.name === "postmaster");
      await waitFor("the end of the postmaster", () => !processIsAlive(postmaster));
      await waitFor("the end of the agent", () => !processIsAlive(agent));
      assert.match(server.log(), /terminating any other active server processes/);
      assert.deepEqual(server.messages("released"), [], "nobody has seen all backends end");
    } finally {
      await server.destroy();
    }
  });

  it("a terminated supervisor is restarted and keeps the lease in shared memory", async () => {
    const server = await started();
    try {
      await server.message("config");
      await server.ask({ type: "token", token: "4.1" });
      const first = agentPid(server);
      process.kill(workerOf(first), "SIGTERM");
      await waitFor("another agent", () => agentPid(server) !== first);
      assert.equal(processIsAlive(server.postmasterPid()), true);
      const word = await server.ask({ type: "token", token: "3.9" });
      assert.equal(word.token, "4.1", "an older token is refused");
      // 0 would mean that it is never started again, anything else but 1 that a backend has crashed.
      const ends = [...server.log().matchAll(/background worker "pg_replica supervisor" \(PID \d+\) (.*)/g)];
      assert.deepEqual(
        ends.map(([, how]) => how),
        ["exited with exit code 1"],
      );
    } finally {
      await server.destroy();
    }
  });

  it("a fast shutdown notifies the agent, closes fd 3, and does not wait for a frozen agent", async () => {
    const server = await started();
    try {
      await server.message("config");
      process.kill(agentPid(server), "SIGSTOP");
      await server.stop("fast");
      assert.equal(processIsAlive(agentPid(server)), true, "the server was gone first");
      process.kill(agentPid(server), "SIGCONT");
      await server.message("shutdown", (message) => message.mode === "stop");
      await server.message("eof", (message) => message.name === "supervisor");
      await server.message("eof", (message) => message.name === "postmaster");
    } finally {
      await server.destroy();
    }
  });

  it("stops the server when the agent asks", async () => {
    const server = await started();
    try {
      const postmaster = server.postmasterPid();
      await server.say({ type: "stop", mode: "fast" });
      await waitFor("the end of the postmaster", () => !processIsAlive(postmaster));
      assert.match(server.log(), /received fast shutdown request/);
    } finally {
      await server.destroy();
    }
  });

  it("F17: after the postmaster is killed, it expires the lease, kills orphaned backends and notifies the agent", async () => {
    const server = await started();
    try {
      await server.makeWritable("2.5");
      const client = await server.connect();
      const backend = (await client.query("SELECT pg_backend_pid() AS pid")).rows[0].pid as number;
      const endless = client.query("DO $$ BEGIN LOOP END LOOP; END $$").then(
        () => "success",
        () => "broken",
      );
      const busy = `SELECT 1 FROM pg_stat_activity WHERE pid = ${backend} AND state = 'active' AND query LIKE 'DO%'`;
      await server.waitForTrue(`EXISTS (${busy})`);
      process.kill(server.postmasterPid(), "SIGKILL");
      const released = await server.message("released");
      assert.equal(released.token, "2.5");
      assert.equal(released.gone, true);
      // Idle ones notice by themselves, and may be gone already; the busy one never would.
      assert.ok((released.backends as number) >= 1);
      await waitFor("the backend to exit", () => !processIsAlive(backend));
      assert.equal(await endless, "broken");
      await server.message("eof", (message) => message.name === "postmaster");
    } finally {
      await server.destroy();
    }
  });

  it("no backend can run again after the agent was notified, even if the supervisor dies and it is continued", async () => {
    const server = await started({ max_connections: "100" });
    const backends: number[] = [];
    try {
      await server.makeWritable("2.5");
      const supervisor = workerOf(agentPid(server));
      const outcomes: Promise<unknown>[] = [];
      while (backends.length < 30) {
        const client = await server.connect();
        const pid = (await client.query("SELECT pg_backend_pid() AS pid")).rows[0].pid as number;
        // Such a backend never notices the postmaster's death. It is stopped only to spare the CPU.
        outcomes.push(client.query("DO $$ BEGIN LOOP END LOOP; END $$").catch(() => "broken"));
        await server.waitForTrue(`EXISTS (SELECT FROM pg_stat_activity WHERE pid = ${pid} AND query LIKE 'DO%')`);
        signal(pid, "SIGSTOP");
        backends.push(pid);
      }
      process.kill(server.postmasterPid(), "SIGKILL");
      await waitFor("the notification", () => server.messages("released").length > 0, 30_000, 1);
      signal(supervisor, "SIGKILL");
      assert.equal(server.messages("released")[0]?.gone, true);
      for (const pid of backends) signal(pid, "SIGCONT");
      assert.deepEqual(new Set(await Promise.all(outcomes)), new Set(["broken"]));
      const isHalted = (pid: number) => !processIsAlive(pid) || / T /.test(readFileSync(`/proc/${pid}/stat`, "utf8"));
      await waitFor("the backends to stop again", () => backends.every(isHalted));
    } finally {
      for (const pid of backends) signal(pid, "SIGKILL");
      await server.destroy();
    }
  });

  onOneVersion(it)("reports a missing Node.js program and keeps retrying", async () => {
    const server = await started({ "pg_replica.node_path": "/nowhere/node" });
    try {
      await waitFor(
        "two attempts",
        () => (server.log().match(/could not find the Node\.js program/g) ?? []).length >= 2,
      );
      await server.waitForLog(/"\/nowhere\/node": set pg_replica\.node_path/);
    } finally {
      await server.destroy();
    }
  });

  onOneVersion(it)("backs off if the agent exits immediately", async () => {
    const server = await started({ "pg_replica.node_path": "/bin/false" });
    try {
      await waitFor(
        "four exits of the agent",
        () => (server.log().match(/the agent exited with exit code 1/g) ?? []).length >= 4,
      );
      const delays = [...server.log().matchAll(/starting it again in (\d+) ms/g)].map((match) => Number(match[1]));
      assert.deepEqual(delays.slice(0, 4), [100, 200, 400, 800]);
      // Another program, or half of one, says nothing that names its cause.
      await server.waitForLog(/HINT: .*"\/bin\/false" \(pg_replica\.node_path\) is Node\.js 26\.1 or newer/);
    } finally {
      await server.destroy();
    }
  });
});
