// A cluster with mutual TLS, SCRAM and HTTPS: failover, invalid requests, connection floods and credential rotation.
// @long

import assert from "node:assert/strict";
import { type ChildProcess, fork, spawnSync } from "node:child_process";
import { randomBytes, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { chmodSync, readdirSync, readFileSync, readlinkSync, statSync } from "node:fs";
import { request } from "node:https";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { after } from "node:test";
import { type ConnectionOptions, connect as connectTls } from "node:tls";
import { fileURLToPath } from "node:url";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { compareTokens, parseToken } from "../../../src/control/values/token.js";
import { encodeFrame, FrameReader } from "../../../src/transport/frames.js";
import { Dialer } from "../../../src/transport/handshake.js";
import type { PeerIdentity } from "../../../src/transport/types.js";
import { Authority } from "../../certificates.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, type PrimaryStatus, settle, standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";
import { isNotHttp } from "../../support/expected-errors.js";
import type { Target } from "./overload.js";
import { SecureFiles } from "./tls-files.js";

const nodeNames = ["a", "b", "c"];
const files = new SecureFiles(nodeNames);
const foreign = new Authority();
const { scenario, underLoad } = useCluster({ failoverTimeoutMs: 8000, ...files.options() });
let flood: ChildProcess | null = null;
let newPassword = "";
after(() => {
  flood?.kill("SIGKILL");
  foreign.close();
  files.close();
});

const deadlineMs = 30_000;

underLoad("a remote switchover requires a certificate and loses no commit", async (cluster, load) => {
  const start = await standing(cluster);
  const [candidate = ""] = names(cluster).filter((name) => name !== start.primary);
  const since = performance.now();
  const { address, raftPort } = cluster.node(candidate);
  const place = ["--host", `${address}:${raftPort}`, "--secret-file", cluster.secretFile];
  const file = (end: string) => files.path(candidate, `${end}.pem`);
  const tls = ["--tls-cert-file", file("cert"), "--tls-key-file", file("key"), "--tls-ca-file", file("ca")];
  const without = await command(cluster, "list", ...place);
  assert.equal(without.code, 1, without.out);
  assert.match(without.err, /--tls-ca-file/);
  const ran = await command(cluster, "switchover", "--candidate", candidate, "--yes", ...place, ...tls);
  assert.equal(ran.code, 0, ran.err);
  await load.waitForClient(since, start.primary);
  await settle(load, "none");
  const end = await standing(cluster);
  expectOnePromotion(start, end);
  assert.equal(end.primary, candidate);
});

interface Answer {
  readonly status: number;
  readonly text: string;
}

function askHttp(
  node: DemoNode,
  path: string,
  { method = "GET", headers = {}, body = "", tls = {} } = {},
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const place = { host: "127.0.0.1", port: node.httpPort, path, method, headers };
    const call = request({ ...place, ca: files.nodes.ca, agent: false, ...tls }, (response) => {
      let text = "";
      response.on("data", (data: Buffer) => {
        text += data.toString();
      });
      response.on("end", () => resolve({ status: response.statusCode ?? 0, text }));
      response.on("error", reject);
    });
    call.on("error", reject);
    call.end(body);
  });
}

interface Attempt {
  readonly node: DemoNode;
  readonly cluster: DemoCluster;
  readonly members: readonly PeerIdentity[];
  readonly secret: Buffer;
}

/** Calls `start` on `event`. @returns all that was received until the other side closed */
function exchange(socket: Socket, start: (socket: Socket) => void, event: string): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const parts: Buffer[] = [];
    const timer = setTimeout(() => reject(new Error("the node did not close the connection")), deadlineMs);
    socket.on("error", () => undefined);
    socket.on("data", (data: Buffer) => parts.push(data));
    socket.on("close", () => {
      clearTimeout(timer);
      resolve(Buffer.concat(parts));
    });
    socket.once(event, () => start(socket));
  });
}

function plain({ node }: Attempt, bytes: Buffer): Promise<Buffer> {
  return exchange(connect({ host: "127.0.0.1", port: node.raftPort }), (socket) => socket.write(bytes), "connect");
}

function secured({ node }: Attempt, tls: ConnectionOptions, start: (socket: Socket) => void): Promise<Buffer> {
  const socket = connectTls({
    host: "127.0.0.1",
    port: node.raftPort,
    ca: files.nodes.ca,
    checkServerIdentity: () => undefined,
    ...tls,
  });
  return exchange(socket, start, "secureConnect");
}

function certificateOf(name: string) {
  return { cert: readFileSync(files.path(name, "cert.pem")), key: readFileSync(files.path(name, "key.pem")) };
}

/** The dialer's part of the handshake as `self`; `alter` may replace what it sends. @returns the frames that came back */
async function shake(
  attempt: Attempt,
  self: PeerIdentity,
  secret: Buffer,
  certificate: string,
  alter: (frame: object) => object = (frame) => frame,
): Promise<unknown[]> {
  const to = attempt.members.find(({ name }) => name === attempt.node.name)?.id ?? 0;
  const dialer = new Dialer({ self, to, secret, check: () => undefined });
  const reader = new FrameReader();
  const seen: unknown[] = [];
  await secured(attempt, certificateOf(certificate), (socket) => {
    socket.on("data", (data: Buffer) => {
      reader.push(data);
      const frame = reader.next();
      if (frame === undefined) return;
      seen.push(frame);
      if (seen.length === 1) socket.write(encodeFrame(alter(dialer.receive(frame) ?? {})));
    });
    socket.write(encodeFrame(alter(dialer.hello)));
  });
  return seen;
}

const rpcClient: PeerIdentity = { clusterId: "", id: 0, name: "guest", incarnation: "" };
const wrong = Buffer.from("not the secret of this cluster");

/** What is tried, and what has to come of it. docs/reference/security.md lists them. */
const attacks: ReadonlyArray<readonly [string, (attempt: Attempt) => Promise<void>]> = [
  [
    "HTTP on the peer port",
    async (on) => assert.equal((await plain(on, Buffer.from("GET / HTTP/1.1\r\n\r\n"))).length < 8, true),
  ],
  [
    "a hello without TLS",
    async (on) => {
      const { hello } = new Dialer({ self: rpcClient, to: 0, secret: on.secret, check: () => undefined });
      assert.doesNotMatch((await plain(on, encodeFrame(hello))).toString(), /challenge|cluster/);
    },
  ],
  ["a connection that says nothing", async (on) => assert.equal((await plain(on, Buffer.alloc(0))).length, 0)],
  ["TLS without a certificate", async (on) => assert.equal((await secured(on, {}, () => undefined)).length, 0)],
  [
    "a certificate of another CA",
    async (on) =>
      assert.equal((await secured(on, foreign.issue("DNS:a"), () => undefined).catch(() => Buffer.alloc(0))).length, 0),
  ],
  [
    "TLS 1.2",
    async (on) =>
      assert.equal((await secured(on, { ...certificateOf("a"), maxVersion: "TLSv1.2" }, () => undefined)).length, 0),
  ],
  ["a good certificate and another secret", async (on) => assert.deepEqual(await shake(on, rpcClient, wrong, "a"), [])],
  [
    "a node that claims to be another one",
    async (on) => {
      const [victim, thief] = on.members.filter(({ name }) => name !== on.node.name);
      assert(victim !== undefined && thief !== undefined);
      const [, outcome] = await shake(on, victim, on.secret, thief.name);
      assert.match(JSON.stringify(outcome), /refused.*certificate that was not issued for its name/);
    },
  ],
  [
    "a node of another cluster",
    async (on) => {
      const self = { ...rpcClient, id: 77, name: "b", clusterId: "another", incarnation: "00" };
      assert.match(JSON.stringify((await shake(on, self, on.secret, "b"))[1]), /refused.*belongs to cluster/);
    },
  ],
  [
    "a recorded handshake, sent again",
    async (on) => {
      const recorded: object[] = [];
      const first = await shake(on, rpcClient, on.secret, "a", (frame) => {
        recorded.push(frame);
        return recorded.length === 1 ? frame : { t: "proof", proof: "kept back" };
      });
      assert.equal(first.length, 1);
      // The recorded hello is known and gets a challenge; its answer is to another one.
      let sent = 0;
      const [hello] = recorded;
      const proof = recorded[1];
      assert(hello !== undefined && proof !== undefined);
      const again = await shake(on, rpcClient, on.secret, "a", () => (sent++ === 0 ? hello : proof));
      assert.deepEqual(
        again.map((frame) => (frame as { t: string }).t),
        ["challenge"],
      );
    },
  ],
  [
    "the node's own challenge, sent back as the answer",
    async (on) => {
      const echoed = await shake(on, rpcClient, on.secret, "a", (frame) =>
        "proof" in frame
          ? { t: "proof", proof: (frame as { proof: string }).proof.split("").reverse().join("") }
          : frame,
      );
      assert.equal(echoed.length, 1);
    },
  ],
  [
    "a frame of 4 GB declared",
    async (on) =>
      assert.equal(
        (await secured(on, certificateOf("a"), (socket) => socket.write(Buffer.from([255, 255, 255, 255, 123]))))
          .length,
        0,
      ),
  ],
  [
    "a hello, a byte at a time",
    async (on) => {
      const { hello } = new Dialer({ self: rpcClient, to: 0, secret: on.secret, check: () => undefined });
      const bytes = encodeFrame(hello);
      let at = 0;
      const came = await secured(on, certificateOf("a"), (socket) => {
        const timer = setInterval(() => socket.write(bytes.subarray(at, ++at)), 100);
        socket.once("close", () => clearInterval(timer));
      });
      assert.equal(came.length, 0);
    },
  ],
  ...(["/failover", "/switchover", "/pause"] as const).map(
    (path) =>
      [
        `POST ${path} with no token, a wrong one, and a foreign certificate`,
        async ({ node, members }: Attempt) => {
          const body = JSON.stringify(path === "/pause" ? {} : { leader: node.name, candidate: members[0]?.name });
          const { cert, key } = foreign.issue("DNS:operator");
          for (const more of [{}, { headers: { Authorization: `Bearer ${files.token}0` } }, { tls: { cert, key } }]) {
            assert.equal((await askHttp(node, path, { method: "POST", body, ...more })).status, 401);
          }
        },
      ] as const,
  ),
  [
    "a change with the token, from a page of another site",
    async ({ node }) => {
      const headers = { Authorization: `Bearer ${files.token}`, Origin: "https://evil.example" };
      assert.equal((await askHttp(node, "/pause", { method: "POST", headers })).status, 403);
    },
  ],
  [
    "reads without a token: members, versions, files",
    async ({ node }) => {
      for (const path of [
        "/cluster",
        "/patroni",
        "/history",
        "/config",
        "/metrics",
        "/events",
        "/ui/../../../etc/passwd",
        "/%2e%2e/PG_VERSION",
      ]) {
        const { status, text } = await askHttp(node, path);
        assert.equal(status === 401 || status === 404, true, `${path}: ${status}`);
        assert.doesNotMatch(text, /0\.1\.0|root:|incarnation|raft_role/);
      }
      const health = await askHttp(node, "/health");
      assert.deepEqual(health, { status: 200, text: "" });
    },
  ],
  [
    "headers and bodies without end",
    async ({ node }) => {
      const big = await askHttp(node, "/cluster", { headers: { "X-Big": "x".repeat(60_000) } }).catch(() => ({
        status: 431,
      }));
      assert.equal(big.status, 431);
      const headers = { Authorization: `Bearer ${files.token}` };
      const body = JSON.stringify({ leader: "x".repeat(1_000_000) });
      const cut = await askHttp(node, "/switchover", { method: "POST", headers, body }).catch(() => ({ status: 413 }));
      assert.equal(cut.status, 413);
    },
  ],
  [
    "plain HTTP on the TLS port",
    async ({ node }) => void (await assert.rejects(fetch(`http://127.0.0.1:${node.httpPort}/cluster`), isNotHttp)),
  ],
  [
    "SQL of roles without the right",
    async ({ cluster, node }) => {
      for (const role of ["attacker", "watcher"]) {
        for (const call of ["failover()", "pause()", "resume()", "remove_node('a')", "_call('pause', '{}')"]) {
          const refused = ask(cluster, node.name, `SET ROLE ${role}; SELECT pg_replica.${call}`);
          await assert.rejects(refused, { code: "42501" }, `${role} ${call}`);
        }
      }
      await assert.rejects(ask(cluster, node.name, "SET ROLE attacker; SELECT * FROM pg_replica.status()"), {
        code: "42501",
      });
      // What docs/setup/security.md gives to an administrator of the cluster, and no more.
      const paused = await ask(cluster, node.name, "SET ROLE keeper; SELECT pg_replica.resume()").catch(String);
      assert.doesNotMatch(String(paused), /permission/);
      await assert.rejects(ask(cluster, node.name, "SET ROLE keeper; SELECT pg_replica._call('pause', '{}')"), {
        code: "42501",
      });
      const config = serverConfig(cluster, node);
      // Functions that hide PostgreSQL's own are not found by those of the extension.
      const seen = await withClient(config, async (client) => {
        await client.query("SET search_path = evil, pg_catalog; SET ROLE watcher");
        return (await client.query("SELECT count(*)::int AS members FROM pg_replica.members()")).rows;
      });
      assert.deepEqual(seen, [{ members: 3 }]);
      const [trap] = await ask<{ sprung: number }>(cluster, node.name, "SELECT count(*)::int AS sprung FROM evil.trap");
      assert.equal(trap?.sprung, 0);
    },
  ],
  [
    "SQL in names that are handed on",
    async ({ cluster, node }) => {
      for (const name of ["b'; DROP TABLE evil.trap; --", '"},"command":"pause","x":{"', "b\\u0000", "$(id)", "b\nc"]) {
        const quoted = `E'${name.replaceAll("\\", "\\\\").replaceAll("'", "''").replaceAll("\n", "\\n")}'`;
        for (const call of ["failover", "remove_node"]) {
          await assert.rejects(
            ask(cluster, node.name, `SELECT pg_replica.${call}(${quoted})`),
            { code: "22023" },
            name,
          );
        }
        const config = { ...serverConfig(cluster, node), application_name: name.replaceAll("\n", " ") };
        const rows = await withClient(config, async (client) => (await client.query("SELECT 1 AS one")).rows);
        assert.deepEqual(rows, [{ one: 1 }]);
      }
    },
  ],
  [
    "the agent's socket: another user, and garbage",
    async ({ node }) => {
      assert.equal(statSync(node.socketPath).mode & 0o777, 0o600);
      if (process.getuid?.() === 0) {
        const program = `require("net").connect(process.argv[1]).on("connect",()=>process.exit(0)).on("error",(e)=>{console.log(e.code);process.exit(3)})`;
        const tried = spawnSync(process.execPath, ["-e", program, node.socketPath], {
          uid: 65534,
          gid: 65534,
          encoding: "utf8",
        });
        assert.deepEqual([tried.status, tried.stdout.trim()], [3, "EACCES"]);
      }
      for (const line of ["{}\n", "x".repeat(300_000), `{"command":"pause","args":[]}\n`, "\0\n"]) {
        const answer = await exchange(connect(node.socketPath), (socket) => socket.write(line), "connect");
        // A line that is too long may be cut off before its answer has come.
        assert.match(
          answer.toString(),
          line.length > 1000 ? /"ok":false|^$/ : /"ok":false/,
          JSON.stringify(line.slice(0, 40)),
        );
      }
    },
  ],
];

/** Whoever it is: an old primary that is back before the others have decided may be the new one. */
async function expectNewToken(cluster: DemoCluster, { token }: PrimaryStatus): Promise<void> {
  await waitFor(
    `a token after ${token}`,
    async () => {
      const now = await standing(cluster);
      return compareTokens(parseToken(now.token), parseToken(token)) > 0 || `${now.primary} has ${now.token}`;
    },
    2 * deadlineMs,
  );
  await cluster.waitForHealthy();
}

async function members(cluster: DemoCluster): Promise<PeerIdentity[]> {
  return cluster.nodes.map(({ pgdata }) => {
    const meta = JSON.parse(readFileSync(join(pgdata, "pg_replica", "meta"), "utf8").split("\n")[0] ?? "") as {
      readonly clusterId: string;
      readonly raftId: number;
      readonly nodeName: string;
      readonly incarnation: string;
    };
    return { clusterId: meta.clusterId, id: meta.raftId, name: meta.nodeName, incarnation: meta.incarnation };
  });
}

interface State extends PrimaryStatus {
  readonly terms: readonly number[];
  readonly events: number;
}

/** The terms of the Raft group tell whether a heartbeat came too late somewhere. */
async function stateOf(cluster: DemoCluster): Promise<State> {
  const views = await Promise.all(cluster.nodes.map((node) => node.view()));
  const [row] = await ask<{ events: number }>(cluster, "a", "SELECT count(*)::int AS events FROM pg_replica.history()");
  return { ...(await standing(cluster)), terms: views.map(({ self }) => self.term), events: row?.events ?? -1 };
}

/** A while after a failover the primary is handed Raft leadership, in a new term. */
async function stateAtRest(cluster: DemoCluster): Promise<State> {
  const { primary } = await standing(cluster);
  await waitFor(
    `all to know ${primary} as the Raft leader`,
    async () => (await Promise.all(cluster.nodes.map((node) => node.view()))).every(({ leader }) => leader === primary),
    deadlineMs,
  );
  return stateOf(cluster);
}

scenario("invalid and unauthorized requests are rejected on every interface, and change nothing", async (cluster) => {
  const { primary } = await standing(cluster);
  await ask(
    cluster,
    primary,
    `CREATE ROLE attacker; CREATE ROLE watcher; GRANT pg_monitor TO watcher;
     CREATE ROLE keeper; GRANT pg_monitor TO keeper; GRANT EXECUTE ON FUNCTION pg_replica.resume() TO keeper;
     CREATE SCHEMA evil; GRANT USAGE ON SCHEMA evil TO PUBLIC; CREATE TABLE evil.trap (id int); GRANT ALL ON evil.trap TO PUBLIC;
     CREATE FUNCTION evil.json_to_recordset(json) RETURNS SETOF record LANGUAGE sql AS 'INSERT INTO evil.trap VALUES (1); SELECT 1, 2'`,
  );
  const start = await stateAtRest(cluster);
  const secret = Buffer.from(readFileSync(cluster.secretFile, "utf8").trim());
  const node = cluster.node(primary);
  for (const [name, run] of attacks) {
    await run({ node, cluster, members: await members(cluster), secret }).catch((error: unknown) => {
      throw new Error(`attack: ${name}: ${error instanceof Error ? error.message : String(error)}`, { cause: error });
    });
    assert.deepEqual(await stateOf(cluster), start, name);
  }
});

scenario(
  "a flood on every entrance leaves the primary in place, and other clients are still served",
  async (cluster) => {
    const start = await stateAtRest(cluster);
    const node = cluster.node(start.primary);
    const pid = node.agentPid();
    const cpuMs = () => {
      const [user, system] = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]!.split(" ").slice(11);
      return 10 * (Number(user) + Number(system));
    };
    const headers = { Authorization: `Bearer ${files.token}` };
    const lapses = async () => (await node.view()).self.lapses?.count;
    const before = { lapses: await lapses(), cpuMs: cpuMs(), atMs: performance.now() };
    const { httpPort, raftPort, socketPath } = node;
    const { cert, key } = certificateOf("a");
    const tls = { cert: String(cert), key: String(key), ca: files.nodes.ca };
    const secret = readFileSync(cluster.secretFile, "utf8").trim();
    const target: Target = { httpPort, raftPort, socketPath, token: files.token, secret, tls, durationMs: 10_000 };
    flood = fork(fileURLToPath(new URL("overload.js", import.meta.url)), [JSON.stringify(target)]);
    let isOver = false;
    const ended = once(flood, "message", { signal: AbortSignal.timeout(3 * deadlineMs) }).finally(
      () => (isOver = true),
    );
    const callSql = () =>
      withClient(serverConfig(cluster, node), async (client) => {
        while (!isOver) await client.query("SELECT pg_replica.status(), pg_replica.readiness()");
      });
    const actAsOthers = async () => {
      while (!isOver) {
        for (const path of ["/primary", "/metrics", "/ui"])
          assert.equal((await askHttp(node, path, { headers })).status, 200, path);
        assert.equal((await node.view()).primary, start.primary);
      }
    };
    const [[unanswered]] = await Promise.all([ended, actAsOthers(), ...Array.from({ length: 8 }, callSql)]);
    const cpuShare = (cpuMs() - before.cpuMs) / (performance.now() - before.atMs);
    const peakMb = Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1024;
    assert.deepEqual(unanswered, []);
    assert.deepEqual(await stateOf(cluster), start);
    assert.equal(await lapses(), before.lapses);
    assert(peakMb < 200, `the agent has used ${peakMb} MB`);
    assert(cpuShare < 0.85, `the agent has used ${cpuShare} of a core`);
  },
);

scenario(
  "10,000 half-open connections and TLS handshakes cause no election and do not delay a failover",
  async (cluster) => {
    const start = await stateAtRest(cluster);
    const script = fileURLToPath(new URL("flood.js", import.meta.url));
    const ports = cluster.nodes.flatMap(({ raftPort, httpPort }) => [String(raftPort), String(httpPort)]);
    flood = fork(script, ["10000", "16", ...ports]);
    await once(flood, "message", { signal: AbortSignal.timeout(2 * deadlineMs) });
    assert.deepEqual(await stateOf(cluster), start);
    for (const node of cluster.nodes) {
      const pid = node.agentPid();
      const rssKb = Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]);
      assert.equal(rssKb < 400 * 1024, true, `${node.name}'s agent uses ${rssKb} kB`);
      assert.equal((await askHttp(node, "/liveness")).status, 200);
    }
    cluster.node(start.primary).killPostmaster();
    await expectNewToken(cluster, start);
    const { primary } = await standing(cluster);
    const [failover] = await ask<{ description: string }>(
      cluster,
      primary,
      "SELECT description FROM pg_replica.history() WHERE kind = 'begin' ORDER BY index DESC LIMIT 1",
    );
    assert.match(failover?.description ?? "", /has stopped accepting writes/);
    flood.kill("SIGKILL");
    flood = null;
  },
);

scenario(
  "secrets, certificates and the superuser's password can be rotated online, and failover still works",
  async (cluster) => {
    const start = await stateAtRest(cluster);
    const old = readFileSync(cluster.secretFile, "utf8").trim();
    const next = randomBytes(32).toString("hex");
    const reload = () => Promise.all(names(cluster).map((name) => ask(cluster, name, "SELECT pg_reload_conf()")));
    const isAccepted = async (node: DemoNode, secret: string): Promise<boolean> => {
      const on = { node, cluster, members: [], secret: Buffer.alloc(0) };
      const dialer = new Dialer({ self: rpcClient, to: 0, secret: Buffer.from(secret), check: () => undefined });
      const came = await secured(on, certificateOf("a"), (socket) => {
        socket.once("data", () => socket.destroy());
        socket.write(encodeFrame(dialer.hello));
      });
      return came.length > 0;
    };
    const expectAccepted = (secret: string, accepted: boolean) =>
      waitFor(
        `all agents to ${accepted ? "accept" : "refuse"} the ${secret === old ? "old" : "new"} secret`,
        async () =>
          (await Promise.all(cluster.nodes.map((node) => isAccepted(node, secret)))).every((one) => one === accepted),
        deadlineMs,
      );
    const steps: ReadonlyArray<readonly [readonly string[], boolean, boolean]> = [
      [[old, next], true, true],
      [[next, old], true, true],
      [[next], false, true],
    ];
    for (const [secrets, oldCounts, nextCounts] of steps) {
      const logs = await Promise.all(nodeNames.map((name) => watchLog(cluster, name)));
      // One file for all nodes here; each agent reads it when it is told to.
      const { uid, gid } = statSync(cluster.secretFile);
      files.write("secret", `${secrets.join("\n")}\n`);
      spawnSync("cp", ["-p", files.path("secret"), cluster.secretFile]);
      assert.deepEqual([statSync(cluster.secretFile).uid, statSync(cluster.secretFile).gid], [uid, gid]);
      await reload();
      // The second step accepts the same secrets as the first, so only the log shows that an agent has taken it.
      await waitFor(
        "all agents to read the secret file",
        async () =>
          (await Promise.all(logs.map((read) => read()))).every((log) =>
            log.includes("the secret or certificate was replaced"),
          ),
        deadlineMs,
      );
      await expectAccepted(next, nextCounts);
      await expectAccepted(old, oldCounts);
      await cluster.waitForHealthy();
    }
    for (const name of nodeNames) files.issue(name);
    await reload();
    await waitFor(
      "all to show the new certificates over HTTP",
      async () => {
        const told = await Promise.all(cluster.nodes.map((node) => node.logTail(200)));
        return told.every((log) => log.includes("the certificate of the HTTP endpoint was replaced"));
      },
      deadlineMs,
    );
    chmodSync(files.path("b", "key.pem"), 0o644);
    await reload();
    await waitFor(
      "b to refuse a key that others can read, and to go on with the old one",
      async () =>
        /key\.pem .*can be read or written by others.*keeping the previous secret and certificates/.test(
          await cluster.node("b").logTail(200),
        ),
      deadlineMs,
    );
    chmodSync(files.path("b", "key.pem"), 0o600);
    const password = randomBytes(18).toString("base64url");
    await ask(cluster, start.primary, `ALTER ROLE ${cluster.user} PASSWORD '${password}'`);
    files.write("passfile", `*:*:*:${cluster.user}:${password}\n`);
    spawnSync("cp", ["-p", files.path("passfile"), cluster.passfile]);
    newPassword = password;
    await waitFor(
      "the standbys to have replayed the new password",
      async () => (await Promise.all(nodeNames.map((name) => ask(cluster, name, "SELECT 1")))).length > 0,
      deadlineMs,
    );
    assert.deepEqual(await stateOf(cluster), start, "none of it costs an election");
    await cluster.waitForHealthy();
    cluster.node(start.primary).killPostmaster();
    await expectNewToken(cluster, start);
  },
);

scenario("the log, config check and /metrics report a certificate that expires soon", async (cluster) => {
  const b = cluster.node("b");
  const endMs = Date.parse(new X509Certificate(files.issue("b", 9).cert).validTo);
  const day = new Date(endMs).toISOString().slice(0, 10);
  // The agent notices the new files without a reload.
  const warned = async () => (await b.logTail(1000)).includes(`(pg_replica.tls_cert_file) expires on ${day}`);
  await waitFor("the warning in the log of b", warned, deadlineMs);
  const checked = await command(cluster, "config", "check", "-D", b.pgdata, "--bindir", cluster.bindir, "-f", "json");
  assert.match(checked.out, new RegExp(`"pg_replica.tls_cert_file",\\s+"problem": ".*cert.pem expires on ${day}"`));
  const { text } = await askHttp(b, "/metrics", { headers: { Authorization: `Bearer ${files.token}` } });
  assert.match(text, new RegExp(`^pg_replica_certificate_expiry_timestamp_seconds{.*} ${endMs / 1000}$`, "m"));
  files.issue("b");
  assert.equal((await pgReplica(cluster, "b", "reload", "b")).code, 0);
});

scenario(
  "no secret appears in state files, logs, settings, output, process arguments or environments",
  async (cluster) => {
    const pem = (text: string) => text.split("\n").slice(1, -2);
    const secrets = [
      ...readFileSync(cluster.secretFile, "utf8").trim().split("\n"),
      cluster.password,
      newPassword,
      files.token,
      ...nodeNames.flatMap((name) => pem(readFileSync(files.path(name, "key.pem"), "utf8"))),
    ];
    const headers = { Authorization: `Bearer ${files.token}` };
    const places: Array<readonly [string, string]> = [];
    for (const node of cluster.nodes) {
      const state = join(node.pgdata, "pg_replica");
      assert.equal(statSync(state).mode & 0o777, 0o700);
      for (const name of readdirSync(state)) {
        const file = join(state, name);
        if (!statSync(file).isFile()) continue;
        assert.equal(statSync(file).mode & 0o077, 0, file);
        places.push([file, readFileSync(file, "latin1")]);
      }
      places.push([node.logFile, readFileSync(node.logFile, "utf8")]);
      const settings = await ask(cluster, node.name, "SELECT name, setting, reset_val FROM pg_settings");
      places.push([`${node.name}'s pg_settings`, JSON.stringify(settings)]);
      for (const path of ["/cluster", "/patroni", "/config", "/history", "/metrics"]) {
        places.push([`${node.name}${path}`, (await askHttp(node, path, { headers })).text]);
      }
      places.push([`${node.name}'s list`, (await pgReplica(cluster, node.name, "list", "-f", "json")).out]);
      places.push([`${node.name}'s history`, (await pgReplica(cluster, node.name, "history", "-f", "json")).out]);
    }
    const { processes, texts } = seenOfProcesses(cluster);
    assert.equal(processes > 15, true, `${processes} processes`);
    places.push(...texts);
    for (const [place, text] of places) {
      for (const [index, secret] of secrets.entries()) {
        assert.equal(secret.length >= 16 && text.includes(secret), false, `secret ${index} in ${place}`);
      }
    }
  },
);

/** Arguments and environments of all that runs for the cluster. */
function seenOfProcesses(cluster: DemoCluster): { processes: number; texts: Array<readonly [string, string]> } {
  const texts: Array<readonly [string, string]> = [];
  let processes = 0;
  for (const pid of readdirSync("/proc").filter((name) => /^\d+$/.test(name))) {
    try {
      if (!readlinkSync(`/proc/${pid}/cwd`).startsWith(cluster.directory)) continue;
      for (const what of ["cmdline", "environ"])
        texts.push([`${pid}/${what}`, readFileSync(`/proc/${pid}/${what}`, "latin1")]);
      processes += 1;
    } catch {
      // It ended meanwhile.
    }
  }
  return { processes, texts };
}
