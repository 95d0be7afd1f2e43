// The process beside `prepare`: it never outlives it, and never holds it up.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { fileURLToPath } from "node:url";
import { saveVoteOnlyConfig } from "../../../../src/agent/adapters/vote-only-config.js";
import { compatibilityKey } from "../../../../src/agent/adapters/vote-only-request.js";
import { freePorts } from "../../../../src/cli/demo/free-ports.js";
import { engageSurvivor, VoteOnlyAgent, voteWhileMissed } from "../../../../src/cli/service/vote-only.js";
import { witnessConfig } from "../../../../src/cli/service/witness.js";
import { encodeState } from "../../../../src/control/consensus/codec.js";
import { formatStateDir, lockStateDir, openRaftStorage } from "../../../../src/storage/index.js";
import { waitFor } from "../../../harness/wait.js";
import { newCluster } from "../../control/fixtures.js";
import { votersOf } from "../../raft/network.js";

interface Run {
  readonly directory: string;
  readonly standIn: VoteOnlyAgent;
  readonly warnings: string[];
  /** What each process has written down: its pid. */
  readonly pids: () => number[];
}

/** `script` runs in place of pg_replica, with "stand-in" and the directory as arguments. */
function start(t: TestContext, script: string): Run {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const warnings: string[] = [];
  const note = `require("fs").appendFileSync(process.argv[2] + "/pids", process.pid + "\\n");`;
  const program = [process.execPath, "-e", `${note}${script}`];
  const standIn = new VoteOnlyAgent({ stateDir: directory, program, warn: (text) => warnings.push(text) });
  const pids = () => {
    const file = join(directory, "pids");
    return existsSync(file) ? readFileSync(file, "utf8").trim().split("\n").map(Number) : [];
  };
  return { directory, standIn, warnings, pids };
}

const main = fileURLToPath(new URL("../../../../src/app/cli-main.js", import.meta.url));

const order = { duty: "start", hasBackups: false, failedStarts: 1 } as const;

const isGone = (pid: number) => !existsSync(`/proc/${pid}`);

test("the agent has exited when end() resolves, even if it is unresponsive", async (t) => {
  for (const script of [
    "setInterval(() => {}, 1000)",
    'process.on("SIGTERM", () => {}); setInterval(() => {}, 1000)',
  ]) {
    const { standIn, warnings, pids } = start(t, script);
    await waitFor("the process to run", () => pids().length === 1);
    await standIn.end(0);
    assert.deepEqual([pids().map(isGone), warnings], [[true], []]);
  }
});

test("the agent and its replacement receive the progress of the copy", async (t) => {
  const script = `process.stdin.once("data", (text) => {
    require("fs").appendFileSync(process.argv[2] + "/told", String(text));
    process.exit(1);
  });`;
  const { standIn, directory } = start(t, script);
  const told = () => (existsSync(join(directory, "told")) ? readFileSync(join(directory, "told"), "utf8") : "");
  standIn.tell({ doneBytes: 429, totalBytes: 1000 });
  standIn.tell({ doneBytes: 421, totalBytes: 1000 });
  await waitFor("both to be told once", () => told() === "42\n42\n");
  await standIn.end();
});

test("the agent is notified of a reload", async (t) => {
  const script = `const say = (text) => require("fs").appendFileSync(process.argv[2] + "/reported", text);
    process.on("SIGHUP", () => say("reloaded")); setInterval(() => {}, 1000); say("runs ");`;
  const { standIn, directory } = start(t, script);
  const reported = () =>
    existsSync(join(directory, "reported")) ? readFileSync(join(directory, "reported"), "utf8") : "";
  await waitFor("the process to run", () => reported() === "runs ");
  process.emit("SIGHUP", "SIGHUP");
  await waitFor("the reload", () => reported() === "runs reloaded");
  await standIn.end();
});

test("a failed agent is restarted, unless it can never run", async (t) => {
  const failing = start(t, "process.exit(1)");
  await waitFor("a second attempt", () => failing.pids().length === 2);
  assert.match(failing.warnings[0] ?? "", /^the vote-only agent exited with 1; trying again/);
  await failing.standIn.end();
  const refusing = start(t, "process.exit(2)");
  await waitFor("the process to exit", () => refusing.pids().length === 1 && refusing.pids().every(isGone));
  await refusing.standIn.end();
  assert.deepEqual(refusing.warnings, []);
});

test("an agent that votes before a start runs until it exits or times out, and is not restarted", async (t) => {
  const stateDir = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(stateDir, { recursive: true, force: true }));
  const vote = async (script: string, failedAgoMs: number) => {
    const note = 'require("fs").appendFileSync(process.argv[2] + "/runs", process.argv.slice(3) + "\\n");';
    const program = [process.execPath, "-e", `${note}${script}`];
    await voteWhileMissed({ stateDir, order, program, warn: (text) => assert.fail(text) }, failedAgoMs);
  };
  await vote("process.exit(0)", 0);
  await vote("process.exit(1)", 0);
  await vote("process.exit(0)", 20_000);
  assert.equal(readFileSync(join(stateDir, "runs"), "utf8"), `${JSON.stringify(order)}\n`.repeat(2));
});

test("an agent that is handing over WAL postpones the next start", async (t) => {
  const refresh = t.mock.method(Object.getPrototypeOf(setTimeout(() => undefined)), "refresh");
  const program = [process.execPath, "-e", 'console.log(`{"isBusy":true}`)'];
  await voteWhileMissed({ stateDir: "/", order, program, warn: (text) => assert.fail(text) }, 0);
  await waitFor("the pause to start over", () => refresh.mock.callCount() > 0);
});

test("only what the agent says is its verdict, whatever its exit status", async (t) => {
  const saying = start(t, 'console.log(JSON.stringify({ verdict: { kind: "standby" } })); process.exitCode = 1');
  assert.deepEqual([await saying.standIn.finished, saying.pids().length], [{ kind: "standby" }, 1]);
  assert.equal(await start(t, "").standIn.finished, null);
});

test("a program that cannot be started causes a warning", async () => {
  const program = ["/no/such/program"];
  const warnings: string[] = [];
  await new VoteOnlyAgent({ stateDir: "/", program, warn: () => assert.fail("it was ended before") }).end();
  const standIn = new VoteOnlyAgent({ stateDir: "/", program, warn: (text) => warnings.push(text) });
  await waitFor("the warning", () => warnings.length === 1);
  assert.match(warnings[0] ?? "", /could not be started: .*ENOENT/);
  await standIn.end();
});

test("the agent's input closes when its parent exits for any reason", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const file = join(directory, "pid");
  const script = `require("fs").writeFileSync(${JSON.stringify(file)}, String(process.pid));
    process.stdin.on("end", () => process.exit(0)).resume(); setInterval(() => {}, 1000);`;
  const module = new URL("../../../../src/cli/service/vote-only.js", import.meta.url).href;
  const parent = spawn(process.execPath, [
    "--input-type=module",
    "-e",
    `const { VoteOnlyAgent } = await import(${JSON.stringify(module)});
     new VoteOnlyAgent({ stateDir: "/", program: [process.execPath, "-e", ${JSON.stringify(script)}], warn: () => {} });`,
  ]);
  t.after(() => parent.kill("SIGKILL"));
  await waitFor("the process to run", () => existsSync(file) && readFileSync(file, "utf8") !== "");
  const pid = Number(readFileSync(file, "utf8"));
  const exit = once(parent, "exit");
  parent.kill("SIGKILL");
  await exit;
  await waitFor("the process to exit", () => isGone(pid));
});

test("an unconfigured or non-member node does not vote, and this is reported once", async (t) => {
  const stateDir = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(stateDir, { recursive: true, force: true }));
  const run = async () => {
    const child = spawn(process.execPath, [main, "stand-in", stateDir, '{"duty":"rejoin"}'], {
      stdio: ["pipe", "ignore", "pipe"],
    });
    let reported = "";
    child.stderr.on("data", (data: Buffer) => {
      reported += data.toString();
    });
    const [code] = await once(child, "close");
    return `${code}: ${reported}`;
  };
  assert.match(
    await run(),
    /^2: pg_replica: warning: this node does not vote while its server is down: could not use file .*rejoin\.agent/,
  );
  const flags = { nodeId: "b", peers: "a=h1:7400,b=h2:7400", raftPort: 7400, httpPort: 0, listenAddresses: "*" };
  await saveVoteOnlyConfig(witnessConfig({ ...flags, stateDir, logLevel: "info", maximumLagOnFailover: 1 }));
  assert.match(await run(), /^2: .* does not belong to a cluster member\n$/);
});

test("members that have all moved at once find each other by pg_replica.peers", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const { state } = newCluster();
  // As the log has them: nobody is there any more.
  const members = state.members.map((member) => ({ ...member, address: "127.0.0.1:1" }));
  const data = encodeState({ ...state, members });
  const ports = await freePorts(members.length);
  const peers = members.map(({ name }, at) => `${name}=127.0.0.1:${ports[at]}`).join(",");
  let reported = "";
  for (const [at, { id, name, incarnation }] of members.entries()) {
    const stateDir = join(directory, name);
    const identity = { nodeName: name, incarnation, clusterId: state.clusterId, systemIdentifier: "", raftId: id };
    await formatStateDir(stateDir, { format: 1, ...identity });
    const storage = await openRaftStorage(stateDir);
    const snapshot = { index: 9, term: 1, config: votersOf(1, 2, 3), data };
    await storage.persist({ snapshot, hardState: { term: 1, vote: 0, commit: 9 }, entries: [], mustSync: true });
    await storage.close();
    const flags = { nodeId: name, peers, raftPort: ports[at] ?? 0, httpPort: 0, listenAddresses: "127.0.0.1" };
    await saveVoteOnlyConfig(witnessConfig({ ...flags, stateDir, logLevel: "info", maximumLagOnFailover: 1 }));
    const child = spawn(process.execPath, [main, "stand-in", stateDir, '{"duty":"rejoin"}'], {
      stdio: ["pipe", "ignore", "pipe"],
    });
    t.after(() => child.kill("SIGKILL"));
    child.stderr.on("data", (text: Buffer) => {
      reported += text.toString();
    });
  }
  // Three programs are started for it.
  await waitFor("a leader", () => /is the Raft leader of term/.test(reported));
});

test("the state directory's lock holder gets only requests with its key, and is asked to release the lock if it declines", async (t) => {
  const stateDir = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(stateDir, { recursive: true, force: true }));
  const requests: string[] = [];
  const lock = await lockStateDir(stateDir, 0, (socket, request) => {
    requests.push(request);
    socket.destroy();
  });
  t.after(() => lock.release());
  assert.equal(await engageSurvivor(stateDir, { duty: "hold" }), null);
  await waitFor("the lock to be wanted", () => lock.wanted);
  const file = join(stateDir, "lock");
  // An older release writes no key.
  for (const key of ["wrong", undefined]) {
    writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, "utf8")), key }));
    assert.equal(await engageSurvivor(stateDir, { duty: "rejoin" }), null);
  }
  assert.deepEqual(requests, [`${compatibilityKey()}{"duty":"hold"}`]);
});
