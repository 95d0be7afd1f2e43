import assert from "node:assert/strict";
import { renameSync } from "node:fs";
import { mkdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { afterEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { saveVoteOnlyConfig } from "../../../src/agent/adapters/vote-only-config.js";
import { splitHostPort } from "../../../src/cli/client/address.js";
import { findAgent, readView } from "../../../src/cli/client/agent-client.js";
import { askSocket } from "../../../src/cli/client/agent-socket.js";
import { retry } from "../../../src/cli/client/retry.js";
import { awaitServerStart, parsePidFile } from "../../../src/cli/client/starting-server.js";
import { CliError, errorLines } from "../../../src/cli/errors.js";
import { runFailover, runPause } from "../../../src/cli/manage/failover.js";
import { runReload } from "../../../src/cli/manage/node-change.js";
import { buildProgram } from "../../../src/cli/program.js";
import { runProgram } from "../../../src/cli/run.js";
import { witnessConfig } from "../../../src/cli/service/witness.js";
import type { NodeView } from "../../../src/control/view/node-view.js";
import { candidateHint } from "../../../src/control/view/progress.js";
import { lockStateDir } from "../../../src/storage/index.js";
import { fakeMember, primaryView } from "../http/fake-view.js";
import { type FakeAgent, fakeTerminal, startFakeAgent } from "./fake-agent.js";

let agent: FakeAgent | null = null;
afterEach(async () => {
  await agent?.stop();
  agent = null;
});

/** After the switchover to b. */
const later: NodeView = primaryView({
  primary: "b",
  token: { term: 5, index: 30 },
  members: [fakeMember(1, "a", { role: "standby", state: "streaming" }), fakeMember(2, "b", { role: "primary" })],
  history: [
    ...primaryView().history,
    { index: 29, atMs: 1_700_000_200_000, kind: "handover", token: null, node: "a", text: "Switchover to b." },
    {
      index: 30,
      atMs: 1_700_000_200_089,
      kind: "opened",
      token: { term: 5, index: 30 },
      node: "b",
      text: "b is open.",
    },
  ],
});

/** Shows `later` some polls after `failover` was asked for. */
async function switchingAgent(polls = 2): Promise<FakeAgent> {
  let left: number | null = null;
  agent = await startFakeAgent((command) => {
    if (command === "failover") {
      left = polls;
      return "switchover from a to b started";
    }
    if (command === "unloggedWarning") return null;
    if (left === null) return primaryView();
    left -= 1;
    return left > 0 ? primaryView({ phase: "recruit" }) : later;
  });
  return agent;
}

const options = {
  kind: "switchover",
  candidate: "b",
  allowDataLoss: false,
  deadlineMs: 5000,
  yes: true,
  dryRun: false,
} as const;

test("reload asks the servers that run, and not one that is being copied", async () => {
  const members = [
    fakeMember(1, "a"),
    fakeMember(2, "b", { role: "stopped", state: "rejoining" }),
    fakeMember(3, "c", { role: "stopped", state: "unreachable" }),
  ];
  agent = await startFakeAgent((command, { node }) =>
    command === "reload" ? `${node} reads` : primaryView({ members }),
  );
  const terminal = fakeTerminal();
  await runReload(await findAgent({ socket: agent.path }), null, terminal);
  assert.deepEqual(terminal.lines, [
    'note: warning: node "b" was not reloaded because it is rejoining',
    'note: warning: node "c" was not reloaded because it is unreachable',
    "a reads",
  ]);
});

test("a failed reload does not prevent the other reloads", async () => {
  agent = await startFakeAgent((command, { node }) => {
    if (command !== "reload") return primaryView();
    if (node === "b") throw new CliError("unreachable", "b: nobody answers");
    return `${node} reads`;
  });
  const terminal = fakeTerminal();
  await assert.rejects(runReload(await findAgent({ socket: agent.path }), null, terminal), /b: nobody answers/);
  assert.deepEqual(terminal.lines, ["a reads", "c reads"]);
});

test("switchover waits until the new primary is open and prints the timeline", async () => {
  const fake = await switchingAgent(3);
  const terminal = fakeTerminal();
  await runFailover(await findAgent({ socket: fake.path }), options, terminal);
  assert.deepEqual(fake.calls.find((call) => call.command === "failover")?.args, {
    target: "b",
    from: "a",
    planned: true,
    warned: true,
    allow_data_loss: false,
  });
  assert.deepEqual(terminal.lines, [
    "note: switchover from a to b started",
    "      0 ms  Node a is preparing to hand over, and still accepts writes.",
    "     89 ms  Node b accepts writes.",
    "b is the primary",
  ]);
});

test("a switchover is not repeated if its first attempt took effect despite an error", async () => {
  let attempts = 0;
  agent = await startFakeAgent((command) => {
    if (command === "unloggedWarning") return null;
    if (command !== "failover") return attempts < 2 ? primaryView() : later;
    attempts += 1;
    throw attempts === 1 ? new CliError("no-answer", "it may be lost") : new CliError("other-primary", "it is b");
  });
  const terminal = fakeTerminal();
  await runFailover(await findAgent({ socket: agent.path }), options, terminal);
  const reported = ["note: it may be lost; trying again for up to 5 s", "note: it is under way"];
  assert.deepEqual([attempts, ...terminal.lines.slice(0, 2)], [2, ...reported]);
});

test("a dry run changes nothing", async () => {
  const fake = await switchingAgent();
  const terminal = fakeTerminal();
  await runFailover(await findAgent({ socket: fake.path }), { ...options, dryRun: true }, terminal);
  await runPause(await findAgent({ socket: fake.path }), true, { yes: true, dryRun: true }, terminal);
  assert.deepEqual(new Set(fake.calls.map((call) => call.command)), new Set(["view", "dryRun", "unloggedWarning"]));
  assert.match(terminal.lines.join("\n"), /would do: switchover from a to b .*\nwould do: pause automatic failover/);
});

test("failover warns before it asks if the candidate has a long replay ahead", async () => {
  const warningsOf = async (change: Parameters<typeof fakeMember>[2]) => {
    const candidate = fakeMember(2, "b", { role: "standby", state: "streaming", lsn: "0/0", ...change });
    agent = await startFakeAgent(() => primaryView({ members: [fakeMember(1, "a", { role: "primary" }), candidate] }));
    const terminal = fakeTerminal();
    await runFailover(
      await findAgent({ socket: agent.path }),
      { ...options, kind: "failover", dryRun: true },
      terminal,
    );
    await agent.stop();
    return terminal.lines.filter((line) => line.includes("must replay"));
  };
  assert.match(
    String(await warningsOf({ receiveLsn: "0/8000000" })),
    /b must replay 128 MB of WAL before it accepts writes/,
  );
  assert.equal((await warningsOf({ receiveLsn: "0/8000", facts: { isSlow: true } })).length, 1);
  assert.deepEqual(await warningsOf({ receiveLsn: "0/8000" }), []);
});

test("a change needs --yes without a terminal, and a confirmation on one", async () => {
  const fake = await switchingAgent();
  const client = await findAgent({ socket: fake.path });
  await assert.rejects(runFailover(client, { ...options, yes: false }, fakeTerminal()), (error: unknown) => {
    assert.ok(error instanceof CliError);
    assert.equal(error.exitCode, 2);
    assert.match(errorLines(error), /^error: cannot ask for confirmation.*\nhint: Add --yes\.\n$/);
    return true;
  });
  await assert.rejects(runFailover(client, { ...options, yes: false }, fakeTerminal("n")), /canceled/);
  assert.ok(!fake.calls.some((call) => call.command === "failover"));
  await runFailover(client, { ...options, yes: false }, fakeTerminal("y"));
});

test("a candidate that is unknown, primary or not electable is refused before anything is asked", async () => {
  const tags = { nofailover: true, failoverPriority: 100, nosync: false, noloadbalance: false };
  const away = fakeMember(4, "d", { maintenance: { sinceMs: 1 } });
  const members = [fakeMember(1, "a"), fakeMember(2, "b"), fakeMember(3, "c", { tags }), away];
  agent = await startFakeAgent(() => primaryView({ members }));
  const client = await findAgent({ socket: agent.path });
  const refuse = (candidate: string, words: RegExp) =>
    assert.rejects(runFailover(client, { ...options, candidate }, fakeTerminal()), words);
  await refuse("x", /there is no node "x"/);
  await refuse("a", /a is already the primary/);
  await refuse("c", /c may not become primary: it is tagged nofailover/);
  await refuse("d", /d may not become primary: it is in maintenance/);
  assert.match(candidateHint(away), /end that first: pg_replica maintenance off d/);
});

test("a switchover without a healthy primary points to failover", async () => {
  agent = await startFakeAgent(() => primaryView({ members: [fakeMember(1, "a", { role: "stopped" })] }));
  await assert.rejects(
    runFailover(await findAgent({ socket: agent.path }), { ...options, candidate: null }, fakeTerminal()),
    (error: CliError) => /no healthy primary/.test(error.message) && error.exitCode === 1,
  );
});

test("a failover that does not finish reports the last observed state", async () => {
  agent = await startFakeAgent((command) =>
    command === "failover" ? "started" : primaryView({ phase: "recruit", primary: null }),
  );
  const request = { ...options, kind: "failover", candidate: "b", deadlineMs: 50 } as const;
  await assert.rejects(
    runFailover(await findAgent({ socket: agent.path }), request, fakeTerminal()),
    (error: unknown) => {
      assert.ok(error instanceof CliError);
      assert.equal(error.exitCode, 1);
      assert.match(error.message, /within 50 ms; last seen: no new primary has been chosen yet/);
      return true;
    },
  );
});

test("the agent's own refusal and hint reach the user", async () => {
  agent = await startFakeAgent(() => {
    throw new CliError("no-candidate", "there is no other node", "Join one first.");
  });
  await assert.rejects((await findAgent({ socket: agent.path })).call("failover"), (error: unknown) => {
    assert.ok(error instanceof CliError);
    assert.equal(error.hint, "Join one first.");
    return true;
  });
});

test("a result is checked against the command's schema, and keeps the fields of a newer agent", async () => {
  const added = { text: "done", node: "d", memberId: 4, newer: true };
  agent = await startFakeAgent(() => added);
  const client = await findAgent({ socket: agent.path });
  assert.deepEqual(await client.call("add"), added);
  await assert.rejects(client.call("pause"), { code: "not-understood" });
});

test("an agent before 0.9.0 is sent no command, and the refusal names the way to upgrade", async () => {
  const received: string[] = [];
  let version = "";
  agent = await startFakeAgent((command) => {
    received.push(command);
    return command === "view" ? primaryView({ version }) : "paused";
  });
  const { path: socket } = agent;
  for (version of ["0.1.0", "0.8.0", "0.8.12"]) {
    for (const command of ["view", "pause"] as const) {
      await assert.rejects((await findAgent({ socket })).call(command), {
        code: "old-member",
        message: `node "a" runs pg_replica ${version}, but this command requires 0.9.0 or later`,
        hint: /^Upgrade every node to 0\.9\.0 first, or stop all nodes and upgrade them together/,
      });
    }
  }
  assert(!received.includes("pause"));
  for (version of ["0.9.0", "0.10.0", "1.0.0"])
    assert.equal(await (await findAgent({ socket })).call("pause"), "paused");
});

test("pause and resume say so when there is nothing to do", async () => {
  agent = await startFakeAgent(() => primaryView({ paused: true }));
  const terminal = fakeTerminal();
  await runPause(await findAgent({ socket: agent.path }), true, { yes: false, dryRun: false }, terminal);
  assert.deepEqual(terminal.lines, ["automatic failover is already paused"]);
});

test("a command finds the agent's socket through postmaster.pid in the data directory", async () => {
  agent = await startFakeAgent(() => primaryView(), ".s.pg_replica.6543");
  const pgdata = join(agent.directory, "data");
  await mkdir(pgdata);
  await assert.rejects(findAgent({ pgdata }), /no PostgreSQL server is running in/);
  await writeFile(join(pgdata, "postmaster.pid"), `123\n${pgdata}\n1700000000\n6543\n${agent.directory}\n*\n`);
  const view = await readView(await findAgent({ pgdata }));
  assert.equal(view.self.name, "a");
  await writeFile(join(pgdata, "postmaster.pid"), `123\n${pgdata}\n1700000000\n6543\n\n*\n1 2\nready   \n`);
  await assert.rejects(findAgent({ pgdata }), { message: /has no Unix socket$/, hint: /unix_socket_directories/ });
  await assert.rejects(
    findAgent({ pgdata: join(agent.directory, "nowhere") }),
    /directory ".*nowhere" does not exist$/,
  );
});

test("a command waits for a server that has not written its socket to postmaster.pid yet", async () => {
  agent = await startFakeAgent(() => primaryView(), ".s.pg_replica.6543");
  const pgdata = agent.directory;
  const file = join(pgdata, "postmaster.pid");
  const head = `123\n${pgdata}\n1700000000\n6543\n`;
  await writeFile(file, `-${head}\n\n1 2\n`);
  const found = findAgent({ pgdata });
  // After crash recovery in single-user mode, the postmaster creates the file and fills it in.
  for (const text of [null, "", `${head}\n`, `${head}${pgdata}\n*\n1 2\nstarting\n`]) {
    await sleep(100);
    await (text === null ? rm(file) : writeFile(file, text));
  }
  assert.equal((await readView(await found)).self.name, "a");
});

test("the wait for a starting server ends if its process is gone, or at the limit", async () => {
  const limits = { startMs: 300, pauseMs: 0 };
  const readPidFile = async () => parsePidFile("123\n");
  assert.equal((await awaitServerStart({ readPidFile, isRunning: () => false }, limits)).kind, "missing");
  assert.equal((await awaitServerStart({ readPidFile, isRunning: () => true }, limits)).kind, "incomplete");
});

test("a command waits for the agent of a server that has just started", async (t) => {
  let requests = 0;
  agent = await startFakeAgent(() => {
    if (++requests < 3) throw new CliError("starting", "this node has not joined its cluster yet");
    return primaryView();
  });
  const { directory: pgdata, path } = agent;
  await writeFile(join(pgdata, "postmaster.pid"), `123\n${pgdata}\n1700000000\n6543\n${pgdata}\n*\n`);
  await assert.rejects(findAgent({ pgdata }).then(readView), /no agent is listening/);
  let readings = 0;
  t.mock.method(Date, "now", () => {
    if (++readings === 3) renameSync(path, join(pgdata, ".s.pg_replica.6543"));
    return 1_700_000_001_000;
  });
  assert.equal((await readView(await findAgent({ pgdata }))).self.name, "a");
});

test("a command finds the vote-only agent through the data directory during a rewind or re-clone", async (t) => {
  const own = await startFakeAgent(() => primaryView(), ".s.pg_replica.6543");
  agent = own;
  const pgdata = join(own.directory, "data");
  const stateDir = join(pgdata, "pg_replica");
  await mkdir(stateDir, { recursive: true, mode: 0o700 });
  const flags = { nodeId: "b", peers: "a=h1:7400,b=h2:7400", raftPort: 7400, httpPort: 0, listenAddresses: "*" };
  const config = witnessConfig({ ...flags, stateDir, logLevel: "info", maximumLagOnFailover: 1 });
  await saveVoteOnlyConfig({ ...config, server: { ...config.server, port: 6543, socketDirectory: own.directory } });
  // Another node's agent may have that socket by now.
  await assert.rejects(findAgent({ pgdata }), /no PostgreSQL server is running in/);
  const lock = await lockStateDir(stateDir, 0);
  t.after(() => lock.release());
  assert.equal((await findAgent({ pgdata })).where, own.path);
});

test("a missing agent and an invalid response give different errors", async () => {
  agent = await startFakeAgent(() => ({ unexpected: true }));
  await assert.rejects(askSocket(`${agent.path}x`, "{}"), /no agent is listening at/);
  await assert.rejects(readView(await findAgent({ socket: agent.path })), /invalid response/);
});

test("addresses are HOST:PORT, IPv6 in brackets", () => {
  assert.deepEqual(splitHostPort("[fd00::1]:7400", "--from"), { host: "fd00::1", port: 7400 });
  assert.deepEqual(splitHostPort("db1", "--host"), { host: "db1", port: 7400 });
  for (const bad of ["db1:", "db1:0", "db1:70000", "fd00::1:7400", ":7400"]) {
    assert.throws(() => splitHostPort(bad, "--from"), /invalid address in --from/);
  }
});

test("the command line: list -f json prints the members, exit code 0", async () => {
  agent = await startFakeAgent(() => primaryView());
  const terminal = fakeTerminal();
  const argv = ["node", "pg_replica", "list", "--socket", agent.path, "-f", "json"];
  assert.equal(await runProgram(buildProgram(terminal), argv), 0);
  assert.equal((JSON.parse(terminal.lines.join("\n")) as { primary: string }).primary, "a");
});

/** Fails with each message in turn, and then succeeds. */
const failing =
  (...messages: string[]) =>
  async () => {
    const message = messages.shift();
    if (message === undefined) return "done";
    throw new Error(message);
  };

test("a request is repeated without a limit on the attempts, and each pause is announced", async () => {
  const announced: boolean[] = [];
  const request = failing(...Array(20).fill("busy"));
  assert.equal(await retry(request, { pauseMs: 0, onRetry: (_, isFirst) => announced.push(isFirst) }), "done");
  assert.deepEqual(announced, [true, ...Array(19).fill(false)]);
});

test("a final error or a passed deadline ends the attempts, and announces no other", async () => {
  const announced: string[] = [];
  const onRetry = ({ message }: Error) => announced.push(message);
  const isTemporary = ({ message }: Error) => message === "busy";
  await assert.rejects(retry(failing("busy", "refused"), { pauseMs: 0, isTemporary, onRetry }), /refused/);
  for (const deadlineMs of [0, -1])
    await assert.rejects(retry(failing("late"), { pauseMs: 0, deadlineMs, onRetry }), /late/);
  assert.deepEqual(announced, ["busy"]);
});
