// The SQL, HTTP and command-line interfaces and libpq's multi-host URI, on every node.
// @tier quick
// @long

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { appendFile, chmod, readFile, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { knownPaths } from "../../../src/http/reads.js";
import { failoverTimeoutMs, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, type PrimaryStatus, settle, standing } from "../../support/checks.js";
import { command, pgReplica, psql } from "../../support/commands.js";
import { configureHttpToken, tokenFile } from "../../support/http-token.js";

const { scenario, underLoad } = useCluster();

scenario("all interfaces of all nodes agree, before and after a failover", async (cluster) => {
  const before = await standing(cluster);
  await expectSurfaces(cluster, before);
  await cluster.node(before.primary).killHost();
  const others = names(cluster).filter((name) => name !== before.primary);
  await cluster.waitForPrimary(others);
  cluster.node(before.primary).startHost();
  await cluster.waitForHealthy();
  const after = await standing(cluster);
  expectOnePromotion(before, after);
  await expectSurfaces(cluster, after);
});

scenario("watch refreshes the member list, and status prints it once", async (cluster) => {
  const watch = cluster.spawn(["watch", "1", "--socket", cluster.node("a").socketPath], "pipe");
  let output = "";
  watch.stdout?.on("data", (data: Buffer) => {
    output += data.toString();
  });
  const tables = (text: string) => text.match(/Cluster: /g)?.length ?? 0;
  try {
    await waitFor("watch to print the list twice", () => tables(output) >= 2 || output);
  } finally {
    watch.kill("SIGTERM");
  }
  const { out, err } = await pgReplica(cluster, "a", "status");
  assert.equal(tables(out), 1, err);
  for (const { port } of cluster.nodes) for (const text of [output, out]) assert(text.includes(`:${port}`), text);
});

scenario("discover finds a member to join, even for the first node", async (cluster) => {
  const port = await freePort();
  const member = `127.0.0.1:${cluster.node("b").raftPort}`;
  const options = [
    ...["--node-id", "new", "--peers", `b=${member},new=127.0.0.1:${port}`, "--raft-port", String(port)],
    ...["--listen-addresses", "127.0.0.1", "--secret-file", cluster.secretFile],
  ];
  for (const first of [[], ["--first"]]) {
    const { code, out, err } = await command(cluster, "discover", ...options, ...first);
    assert.deepEqual([code, out], [0, member], err);
  }
});

scenario("the bash completion script completes a command", async (cluster) => {
  const { out } = await command(cluster, "completion", "bash");
  const script = `${out}\nCOMP_WORDS=(pg_replica swi) COMP_CWORD=1; _pg_replica; echo "\${COMPREPLY[@]}"`;
  assert.equal(execFileSync("bash", { input: script, encoding: "utf8" }).trim(), "switchover");
});

scenario("HTTP changes the cluster only for callers with the token", async (cluster) => {
  const before = await standing(cluster);
  const [standby] = names(cluster).filter((name) => name !== before.primary);
  assert(standby !== undefined);
  const send = async (path: string, body: unknown, token: string | null, method = "POST") => {
    const response = await fetch(`http://127.0.0.1:${cluster.node(standby).httpPort}${path}`, {
      method,
      body: JSON.stringify(body),
      headers: token === null ? {} : { Authorization: `Bearer ${token}` },
    });
    return [response.status, (await response.text()).trim()] as const;
  };
  const [closed, why] = await send("/switchover", { leader: before.primary }, null);
  assert.equal(closed, 403);
  assert.match(why, /pg_replica\.http_token_file/);
  const token = await configureHttpToken(cluster, standby);
  assert.equal((await send("/pause", {}, null))[0], 401);
  assert.equal((await send("/pause", {}, `${token}0`))[0], 401);
  assert.deepEqual(await send("/pause", {}, token), [200, "automatic failover is paused"]);
  await waitFor("/config to show the pause", async () => {
    const config = await fetch(`http://127.0.0.1:${cluster.node(standby).httpPort}/config`);
    return ((await config.json()) as { pause: boolean }).pause || "not paused yet";
  });
  assert.equal((await send("/config", { pause: null }, token, "PATCH"))[0], 200);
  assert.equal((await send("/pause", {}, token))[0], 200);
  assert.deepEqual(await send("/resume", {}, token), [200, "automatic failover is on"]);
  assert.deepEqual(await send("/ui/token", {}, token), [200, "the token is valid"]);
  const report = { name: "unknown", revision: "", state: "down" };
  assert.equal((await send("/pooler", report, token))[0], 401, "the token is not a pooler key");
  assert.equal((await send("/switchover", { leader: standby }, token))[0], 412);
  assert.equal((await send("/failover", { candidate: "nobody" }, token))[0], 412);
  assert.deepEqual(await standing(cluster), before);
  const done = await send("/switchover", { leader: before.primary, candidate: standby }, token);
  assert.deepEqual(done, [200, `Successfully switched over to "${standby}"`]);
  await cluster.waitForHealthy();
  const after = await standing(cluster);
  expectOnePromotion(before, after);
  assert.equal(after.primary, standby);
  // The primary's agent exits with its server, so it answers before the result is known.
  assert.equal((await send("/failover", { candidate: before.primary }, token))[0], 202);
  await cluster.waitForPrimary([before.primary]);
  await cluster.waitForHealthy();
  expectOnePromotion(after, await standing(cluster));
  await chmod(join(cluster.node(standby).pgdata, tokenFile), 0o644);
  assert.equal((await send("/pause", {}, token))[0], 503, "others could have read the token");
  await waitFor("the log to say why", async () =>
    /http-token \(pg_replica\.http_token_file\) can be read/.test(await cluster.node(standby).logTail(500)),
  );
});

scenario("a node is reloaded and re-cloned, and a scheduled switchover starts on time", async (cluster) => {
  const before = await standing(cluster);
  const [standby = "", asked = ""] = names(cluster).filter((name) => name !== before.primary);
  const { pgdata, httpPort } = cluster.node(asked);
  const token = await configureHttpToken(cluster, asked);
  const send = async (path: string, body: unknown, method = "POST") => {
    const init = { method, body: JSON.stringify(body), headers: { Authorization: `Bearer ${token}` } };
    const response = await fetch(`http://127.0.0.1:${httpPort}${path}`, init);
    return [response.status, (await response.text()).trim()] as const;
  };
  await appendFile(join(pgdata, "postgresql.conf"), "log_autovacuum_min_duration = 4711\n");
  assert.equal((await send("/reload", {}))[0], 202);
  await waitFor("the setting to take effect", async () => {
    const [row] = await ask<{ value: string }>(
      cluster,
      asked,
      "SELECT current_setting('log_autovacuum_min_duration') AS value",
    );
    return row?.value === "4711ms" || `it is ${row?.value}`;
  });
  const reloaded = await pgReplica(cluster, standby, "reload");
  assert.equal(reloaded.out.split("\n").length, 3, reloaded.err);

  const refused = await pgReplica(cluster, standby, "reinit", before.primary, "--yes");
  assert.equal(refused.code, 2, refused.out);
  const unreadable = join(cluster.node(before.primary).pgdata, "nohup.out");
  await writeFile(unreadable, "found in advance", { mode: 0 });
  assert.match((await pgReplica(cluster, standby, "reinit", asked, "--yes")).err, /cannot clone .*"nohup.out"/);
  // An empty file is found only by the copy itself.
  await rm(unreadable);
  await writeFile(unreadable, "", { mode: 0 });
  assert.match((await pgReplica(cluster, standby, "reinit", asked, "--yes", "--wait")).err, /with its old data/);
  await rm(unreadable);
  const stray = join(pgdata, "global", "999999");
  await writeFile(stray, "a relation that no server has");
  // Asked of another node than the one it is about.
  const copied = await pgReplica(cluster, standby, "reinit", asked, "--yes", "--wait");
  assert.equal(copied.code, 0, copied.err);
  await assert.rejects(stat(stray), /ENOENT/);
  assert.match(await cluster.node(asked).logTail(1000), /an operator asked for a re-clone (of|from)/);
  await cluster.waitForHealthy();
  await writeFile(stray, "a relation that no server has");
  assert.deepEqual(await send("/reinitialize", { from_leader: true }), [200, "reinitialize started"]);
  await waitFor(`${asked} to stream with a new copy`, async () => {
    return !existsSync(stray) && (await cluster.node(asked).view()).self.state === "streaming";
  });
  await cluster.waitForHealthy();
  assert.deepEqual(await standing(cluster), before);

  const seen = async () => {
    const response = await fetch(`http://127.0.0.1:${httpPort}/cluster`);
    return (await response.json()) as { scheduled_switchover?: { at: string; from: string; to: string } };
  };
  const order = (inMs: number) =>
    send("/switchover", {
      leader: before.primary,
      candidate: standby,
      scheduled_at: new Date(Date.now() + inMs).toISOString(),
    });
  assert.deepEqual(await order(3_600_000), [202, "Switchover scheduled"]);
  assert.equal((await order(3_600_000))[0], 409);
  await waitFor("/cluster to show the schedule", async () => (await seen()).scheduled_switchover?.to === standby);
  const flushed = await pgReplica(cluster, standby, "flush", "--yes");
  assert.equal(flushed.code, 0, flushed.err);
  assert.equal((await send("/switchover", {}, "DELETE"))[0], 404);
  assert.deepEqual(await order(2000), [202, "Switchover scheduled"]);
  await cluster.waitForPrimary([standby]);
  await cluster.waitForHealthy();
  const after = await standing(cluster);
  expectOnePromotion(before, after);
  assert.equal(after.primary, standby);
  await waitFor(`${asked} to know of the promotion`, async () => {
    const { history } = await cluster.node(asked).view();
    return history.findLast(({ kind }) => kind === "opened")?.node === standby;
  });
  const history = await fetch(`http://127.0.0.1:${httpPort}/history`);
  const rows = (await history.json()) as ReadonlyArray<readonly [number, number, string, string, string]>;
  const last = rows.at(-1);
  assert.deepEqual([last?.[0], last?.[4]], [before.timeline, standby]);
  assert((last?.[1] ?? 0) > 0, "where the timeline was left");
});

scenario("a report contains the diagnostic files and none of the cluster's secrets", async (cluster) => {
  const { primary } = await standing(cluster);
  const node = cluster.node(primary);
  const token = await configureHttpToken(cluster, primary);
  await appendFile(
    join(node.pgdata, "postgresql.conf"),
    "# once: primary_conninfo = 'host=b user=x password=loud-secret'\n",
  );
  await ask(cluster, primary, "ALTER ROLE postgres VALID UNTIL 'infinity'");
  // What a careless session leaves in the log.
  const loud = `DO $$ BEGIN RAISE LOG 'ALTER ROLE x PASSWORD ''loud-secret'', and ${cluster.password}, and ${token}'; END $$`;
  await ask(cluster, primary, loud);
  const output = join(cluster.directory, "report.tar.gz");
  const ran = await command(
    cluster,
    ...["report", "-D", node.pgdata, "--bindir", cluster.bindir, "--output", output, "--log", node.logFile],
  );
  assert.equal(ran.code, 0, ran.err);
  assert.equal((await stat(output)).mode & 0o777, 0o600);
  const listed = execFileSync("tar", ["-tzf", output], { encoding: "utf8" });
  const others = names(cluster).filter((name) => name !== primary);
  for (const name of [
    "cluster.txt",
    "history.txt",
    "view.json",
    "versions.txt",
    "pg_controldata.txt",
    "state-directory.txt",
    "configuration/postgresql.conf",
    "configuration/pg_replica.conf",
    "configuration/pg_hba.conf",
    `log/1-${primary}.log`,
    ...others.map((other) => `members/${other}.json`),
  ]) {
    assert(listed.includes(`/${name}\n`), `${name} in ${listed}`);
  }
  const all = execFileSync("tar", ["-xOzf", output], { encoding: "utf8", maxBuffer: 64 * 1024 * 1024 });
  assert.doesNotMatch(all, /not available:|no agent answers here/);
  assert.match(all, /Database cluster state: +in production/);
  assert.match(all, /and \[removed\], and \[removed\]/, "the log's lines are in it");
  const secrets = [cluster.password, token, (await readFile(cluster.secretFile, "utf8")).trim(), "loud-secret"];
  for (const secret of secrets) assert(!all.includes(secret), "a secret of the cluster is in the report");
  const again = await command(cluster, "report", "-D", node.pgdata, "--bindir", cluster.bindir, "--output", output);
  assert.equal(again.code, 2, "a file that is there is not written over");
});

scenario("events --follow prints each event once, and continues after its node restarts", async (cluster) => {
  const before = await standing(cluster);
  const stream = cluster.spawn(
    ["events", "--follow", "-f", "json", "--socket", cluster.node(before.primary).socketPath],
    "pipe",
  );
  let reported = "";
  stream.stdout?.on("data", (data: Buffer) => {
    reported += data.toString();
  });
  try {
    const all = await pgReplica(cluster, before.primary, "events", "-f", "json");
    const told = () => {
      const lines = reported.split("\n").slice(0, -1);
      return lines.map(
        (line) => JSON.parse(line) as { index: number; kind: string; token: string | null; node: string },
      );
    };
    // It begins with what is new: something has to happen until it is seen to listen.
    await waitFor(
      "a pause event",
      async () => {
        if (told().some(({ kind }) => kind === "pause")) return true;
        for (const change of ["pause", "resume"]) await pgReplica(cluster, before.primary, change, "--yes");
        return reported || "nothing yet";
      },
      30_000,
    );
    const changed = await pgReplica(cluster, before.primary, "switchover", "--yes");
    assert.equal(changed.code, 0, changed.err);
    await waitFor(
      "the restarted node to report the switchover",
      () => told().some(({ kind, token }) => kind === "opened" && token !== before.token) || reported,
      60_000,
    );
    const indexes = told().map(({ index }) => index);
    assert.deepEqual(
      indexes,
      [...new Set(indexes)].sort((a, b) => a - b),
      "each once, in their order",
    );
    const kinds = told().map(({ kind }) => kind);
    for (const kind of ["handover", "release", "begin", "promote", "grant", "opened"])
      assert(kinds.includes(kind), kind);
    const earlier = all.out.split("\n").map((line) => (JSON.parse(line) as { index: number }).index);
    assert(Math.max(...earlier) < (indexes[0] ?? 0), "only new ones were followed");
  } finally {
    stream.kill("SIGTERM");
  }
  await cluster.waitForHealthy();
});

scenario("a dump can be restored, and DROP EXTENSION leaves nothing behind", async (cluster) => {
  const { primary } = await standing(cluster);
  const { port, address } = cluster.node(primary);
  const env = { ...process.env, PGPASSFILE: cluster.passfile };
  const at = ["-h", address, "-p", String(port), "-U", cluster.user];
  const run = (program: string, ...args: string[]) =>
    execFileSync(join(cluster.bindir, program), [...at, ...args], { env, encoding: "utf8", maxBuffer: 1 << 26 });
  await ask(cluster, primary, "CREATE TABLE kept AS SELECT generate_series(1, 3) AS id");
  const dump = run("pg_dump", "postgres");
  assert.match(dump, /CREATE EXTENSION IF NOT EXISTS pg_replica/);
  // What the extension has is made by it, not by the dump: the token is of this cluster's history.
  assert.doesNotMatch(dump, /CREATE (SCHEMA|TABLE|FUNCTION) pg_replica|COPY pg_replica\.|COMMENT ON FUNCTION/);
  const file = join(cluster.directory, "dump.sql");
  await writeFile(file, dump);
  run("createdb", "restored");
  const psqlAt = ["-X", "-At", "-v", "ON_ERROR_STOP=1", "-d", "restored"];
  run("psql", ...psqlAt, "-q", "-f", file);
  assert.equal(run("psql", ...psqlAt, "-c", "SELECT sum(id) FROM kept").trim(), "6");
  const described = run("psql", ...psqlAt, "-c", "\\dx+ pg_replica");
  for (const object of ["function pg_replica.status()", "view pg_replica.events", "view pg_replica.token"]) {
    assert(described.includes(object), described);
  }
  assert.equal(run("psql", ...psqlAt, "-c", "SELECT node_id FROM pg_replica.status()").trim(), primary);
  run("psql", ...psqlAt, "-q", "-c", "DROP EXTENSION pg_replica");
  const rest =
    "SELECT (SELECT count(*) FROM pg_namespace WHERE nspname = 'pg_replica') + (SELECT count(*) FROM pg_proc WHERE probin LIKE '%pg_replica%')";
  assert.equal(run("psql", ...psqlAt, "-c", rest).trim(), "0");
  // Dropped where the cluster keeps its token it would be needed for the next promotion; elsewhere it is missed by nobody.
  run("dropdb", "restored");
  await ask(cluster, primary, "DROP TABLE kept");
});

scenario("a node without a majority logs that once, and does not flood its log", async (cluster) => {
  const { primary } = await standing(cluster);
  const [left = "", ...others] = [...names(cluster)].sort((a, b) => Number(a === primary) - Number(b === primary));
  const reported = await watchLog(cluster, left);
  for (const name of others) await cluster.node(name).killHost();
  const sinceMs = performance.now();
  await waitFor(
    "the node to know that it has no majority, for some leases",
    async () => {
      const { quorum } = await cluster.node(left).view();
      return !quorum && performance.now() - sinceMs >= 5 * failoverTimeoutMs;
    },
    60_000,
  );
  const agentLines = (await reported()).split("\n").filter((line) => line.includes("pg_replica: "));
  const counts = new Map<string, number>();
  for (const line of agentLines) {
    // The same event with other numbers is the same line.
    const text = line.slice(line.indexOf("pg_replica: ")).replaceAll(/\d+/g, "N");
    counts.set(text, (counts.get(text) ?? 0) + 1);
  }
  const lonely = agentLines.filter((line) => line.includes("no majority of the members has been reachable"));
  assert.equal(lonely.length, 1, agentLines.join("\n"));
  for (const name of others) assert(lonely[0]?.includes(name), lonely[0]);
  assert(agentLines.length <= 40, agentLines.join("\n"));
  for (const [text, count] of counts) assert(count <= 6, `${count} times: ${text}`);
  for (const name of others) cluster.node(name).startHost();
  await cluster.waitForHealthy();
  await waitForText(reported, /a majority of the members is reachable again/);
});

underLoad("a paused cluster does not fail over until it is resumed", async (cluster, load) => {
  const before = await standing(cluster);
  const [standby, other] = names(cluster).filter((name) => name !== before.primary);
  assert(standby !== undefined && other !== undefined);
  assert.deepEqual(await ask(cluster, standby, "SELECT pg_replica.pause()"), [
    { pause: "automatic failover is paused" },
  ]);
  await waitFor("every node to know of the pause", async () => {
    const views = await Promise.all(cluster.nodes.map((node) => node.view()));
    return views.every(({ paused }) => paused) || "not all do";
  });
  const killedMs = performance.now();
  await cluster.node(before.primary).killHost();
  // Only a new Raft leader that has seen the lease run out can begin a failover, and its election may take a while.
  await waitForText(
    async () => (await cluster.node(standby).view()).waitingFor ?? "",
    /is not responding as the primary; waiting for it: automatic failover is paused/,
  );
  await waitFor(
    "three lease times to pass",
    () => performance.now() - killedMs >= 3 * failoverTimeoutMs,
    4 * failoverTimeoutMs,
  );
  for (const name of [standby, other]) {
    assert.deepEqual(load.session(name).acknowledged, [], `${name} was not promoted`);
    const [row] = await ask(cluster, name, "SELECT paused, token, pg_is_in_recovery() FROM pg_replica.status()");
    assert.deepEqual(row, { paused: true, token: before.token, pg_is_in_recovery: true });
  }
  assert.match((await pgReplica(cluster, standby, "list")).out, /Paused: no automatic failover/);
  const resumedMs = performance.now();
  assert.deepEqual(await ask(cluster, other, "SELECT pg_replica.resume()"), [{ resume: "automatic failover is on" }]);
  await load.waitForClient(resumedMs, before.primary);
  expectOnePromotion(before, await standing(cluster, [standby, other]));
  cluster.node(before.primary).startHost();
  await settle(load, "unreplicated");
});

/** What the agents hear of each other is a moment old and is waited for; what they say of themselves is not. */
async function expectSurfaces(cluster: DemoCluster, at: PrimaryStatus): Promise<void> {
  await waitFor("every node to know every member, the leader and the promotion as they are", async () => {
    for (const name of names(cluster)) {
      const problem = await knowledgeProblem(cluster, name, at);
      if (problem !== null) return `${name}: ${problem}`;
    }
    return true;
  });
  for (const name of names(cluster)) {
    await expectSql(cluster, name, at);
    await expectHttp(cluster, name, at);
    await expectCommandLine(cluster, name, at);
  }
  await expectMultiHost(cluster, at);
}

async function knowledgeProblem(cluster: DemoCluster, name: string, at: PrimaryStatus): Promise<string | null> {
  const members = await ask(
    cluster,
    name,
    `SELECT node_id, port, role, state, timeline,
            last_seen BETWEEN now() - interval '10 s' AND now() + interval '1 s' AS recent
     FROM pg_replica.members() ORDER BY node_id`,
  );
  const [decided] = await ask(
    cluster,
    name,
    `SELECT (SELECT leader FROM pg_replica.status()),
            (SELECT token FROM pg_replica.history() WHERE kind = 'opened' ORDER BY index DESC LIMIT 1) AS opened`,
  );
  const wanted = {
    members: names(cluster).map((node_id) => ({
      node_id,
      port: cluster.node(node_id).port,
      role: node_id === at.primary ? "primary" : "standby",
      state: node_id === at.primary ? "running" : "streaming",
      timeline: at.timeline,
      recent: true,
    })),
    decided: { leader: at.primary, opened: at.token },
  };
  const seen = JSON.stringify({ members, decided });
  return seen === JSON.stringify(wanted) ? null : `it knows ${seen}`;
}

async function expectSql(cluster: DemoCluster, name: string, at: PrimaryStatus): Promise<void> {
  const isPrimary = name === at.primary;
  const [status] = await ask(
    cluster,
    name,
    `SELECT node_id, role, "primary", leader, token, timeline, synchronous, paused, version <> '' AS version
     FROM pg_replica.status()`,
  );
  assert.deepEqual(status, {
    node_id: name,
    role: isPrimary ? "primary" : "standby",
    primary: at.primary,
    leader: at.primary,
    token: at.token,
    timeline: at.timeline,
    synchronous: "quorum",
    paused: false,
    version: true,
  });
  const [lease] = await ask(cluster, name, "SELECT remaining_ms > 0 AS live, open, fenced FROM pg_replica.lease()");
  if (isPrimary) assert.deepEqual(lease, { live: true, open: true, fenced: false });
  else assert.equal((lease as { live: boolean }).live, false, "a standby holds no lease");
  const opened = await ask(
    cluster,
    name,
    "SELECT token, node FROM pg_replica.history() WHERE kind = 'opened' ORDER BY index DESC LIMIT 1",
  );
  assert.deepEqual(opened, [{ token: at.token, node: at.primary }]);
  const events = "SELECT token, node FROM pg_replica.events WHERE kind = 'opened' ORDER BY index DESC LIMIT 1";
  assert.deepEqual(await ask(cluster, name, events), opened);
}

const pageFiles = ["/ui", "/ui/page.js", "/ui/page.css", "/ui/icon.svg"];

/** The nodes on which each path answers 200. */
const okOn = {
  all: [
    "/read-only",
    "/health",
    "/liveness",
    "/readiness",
    "/patroni",
    "/cluster",
    "/history",
    "/operations",
    "/config",
    "/metrics",
    "/read-only-quorum",
    ...pageFiles,
  ],
  primary: ["/", "/primary", "/master", "/read-write", "/leader", "/read-only-sync", "/read-only-synchronous"],
  standby: ["/replica", "/quorum", "/async", "/asynchronous"],
  none: ["/sync", "/synchronous", "/standby-leader", "/standby_leader"],
};

async function expectHttp(cluster: DemoCluster, name: string, at: PrimaryStatus): Promise<void> {
  const isPrimary = name === at.primary;
  const get = (path: string) => fetch(`http://127.0.0.1:${cluster.node(name).httpPort}${path}`);
  const wanted = [
    ...[...okOn.all, ...(isPrimary ? okOn.primary : okOn.standby)].map((path) => [path, 200] as const),
    ...[...okOn.none, ...(isPrimary ? okOn.standby : okOn.primary)].map((path) => [path, 503] as const),
  ];
  const codes = [];
  for (const path of [...knownPaths, ...pageFiles]) {
    const response = await get(path);
    await response.arrayBuffer();
    codes.push([path, response.status]);
  }
  assert.deepEqual(Object.fromEntries(codes), Object.fromEntries(wanted), name);
  const body = (await (await get("/cluster")).json()) as {
    members: ReadonlyArray<{ name: string; role: string; port: number; last_seen: string }>;
  };
  assert.deepEqual(
    body.members.map(({ name: member, role, port }) => ({ member, role, port })),
    names(cluster).map((member) => ({
      member,
      role: member === at.primary ? "leader" : "quorum_standby",
      port: cluster.node(member).port,
    })),
  );
  for (const member of body.members) {
    const agoMs = Date.now() - Date.parse(member.last_seen);
    assert(agoMs < 10_000, `/cluster of ${name} saw ${member.name} last at ${member.last_seen}`);
  }
  const metrics = await (await get("/metrics")).text();
  assert.match(metrics, new RegExp(`^pg_replica_writable(\\{[^}]*\\})? ${isPrimary ? 1 : 0}$`, "m"));
}

async function expectCommandLine(cluster: DemoCluster, name: string, at: PrimaryStatus): Promise<void> {
  const list = await pgReplica(cluster, name, "list", "-f", "json");
  assert.equal(list.code, 0, list.err);
  const { primary, leader, token, quorum, members } = JSON.parse(list.out) as Record<string, unknown> & {
    members: ReadonlyArray<{ member: string; role: string; timeline: number }>;
  };
  assert.deepEqual(
    { primary, leader, token, quorum },
    { primary: at.primary, leader: at.primary, token: at.token, quorum: true },
  );
  assert.deepEqual(members.map(({ member }) => member).sort(), names(cluster));
  assert.equal(members.find(({ role }) => role === "primary")?.member, at.primary);
  const history = await pgReplica(cluster, name, "history", "-f", "json");
  assert.equal(history.code, 0, history.err);
  const entries = JSON.parse(history.out) as ReadonlyArray<{ kind: string; token: string; node: string }>;
  const opened = entries.findLast(({ kind }) => kind === "opened");
  assert.deepEqual({ token: opened?.token, node: opened?.node }, { token: at.token, node: at.primary });
}

/** libpq itself, by the URL that `uri` prints and by the one of all hosts in a fixed order. */
async function expectMultiHost(cluster: DemoCluster, at: PrimaryStatus): Promise<void> {
  const uri = await pgReplica(cluster, names(cluster)[0] ?? "", "uri", "-U", cluster.user);
  assert.equal(uri.code, 0, uri.err);
  for (const node of cluster.nodes) assert(uri.out.includes(`127.0.0.1:${node.port}`), `${node.name} in ${uri.out}`);
  const wanted = `${cluster.node(at.primary).port}|off`;
  for (const url of [uri.out, cluster.connectionString()]) {
    const ran = await psql(cluster, url, "SELECT current_setting('port'), current_setting('transaction_read_only')");
    assert.equal(ran.out, wanted, ran.err);
  }
}
