// The messages, hints and exit statuses of commands that fail.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { chown, copyFile, rm, symlink, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { join } from "node:path";
import { afterEach, test } from "node:test";
import { fileURLToPath } from "node:url";
import { findAgent, onlySocket } from "../../../src/cli/client/agent-client.js";
import { askSocket } from "../../../src/cli/client/agent-socket.js";
import { CliError, errorLines, exitCodeOf } from "../../../src/cli/errors.js";
import { runReport } from "../../../src/cli/inspect/report.js";
import { decide } from "../../../src/cli/leave/membership.js";
import { runForceQuorum } from "../../../src/cli/manage/force-quorum.js";
import { runMaintenance } from "../../../src/cli/manage/maintenance.js";
import { runRemove } from "../../../src/cli/manage/remove.js";
import { waitForRestart } from "../../../src/cli/manage/restart.js";
import { runFlush } from "../../../src/cli/manage/schedule.js";
import { supervise } from "../../../src/cli/service/supervise.js";
import { requireRestorable } from "../../../src/features/restore/cli/cluster.js";
import { formatStateDir } from "../../../src/storage/meta.js";
import { primaryView } from "../http/fake-view.js";
import { type FakeAgent, fakeTerminal, startFakeAgent } from "./fake-agent.js";

let agent: FakeAgent | null = null;
afterEach(async () => {
  await agent?.stop();
  agent = null;
});

async function refuses(work: Promise<unknown>, exitCode: number, lines: RegExp): Promise<void> {
  await assert.rejects(work, (error: CliError) => {
    assert.match(errorLines(error), lines);
    assert.equal(exitCodeOf(error), exitCode);
    return true;
  });
}

const change = { yes: true, dryRun: false };

test("maintenance needs a known node that is not the primary", async () => {
  agent = await startFakeAgent((command) => (command === "view" ? primaryView() : `${command} done`));
  const client = await findAgent({ socket: agent.path });
  await refuses(
    runMaintenance(client, "x", true, change, fakeTerminal()),
    2,
    /no node "x"\nhint: The nodes are: a, b, c/,
  );
  await refuses(runMaintenance(client, "a", true, change, fakeTerminal()), 2, /a is the primary\nhint: Switch over/);
  const terminal = fakeTerminal();
  await runMaintenance(client, "b", true, { yes: true, dryRun: true }, terminal);
  assert.match(
    terminal.lines.join(" "),
    /^would do: take b out.* While b is down, the loss of one more node stops writes/,
  );
  await runMaintenance(client, "b", true, change, terminal);
  assert.deepEqual(agent.calls.at(-1), { command: "maintenance", args: { node: "b", on: true } });
});

test("a removal whose answer times out fails only if the node is still a member", async () => {
  const view = primaryView();
  let attempts = 0;
  agent = await startFakeAgent((command) => {
    if (command !== "remove")
      return attempts < 2 ? view : { ...view, members: view.members.filter(({ name }) => name !== "b") };
    attempts++;
    throw new CliError("timeout", "the cluster did not commit the command");
  });
  const client = await findAgent({ socket: agent.path });
  const terminal = fakeTerminal();
  const remove = () =>
    runRemove(client, "b", { ...change, force: false, keepsCredentials: false, deadlineMs: 1 }, terminal);
  await assert.rejects(remove(), /did not commit/);
  await remove();
  assert.ok(terminal.lines.includes("b is no longer a member"));
});

test("a removal through --host starts no rotation, which would cut the command off", async () => {
  const view = primaryView();
  const removed = [{ id: 2, name: "b", holds: ["password", "secret", "ca"] }];
  const credentials = { removed, unfinished: [], leftOut: [], freshFrom: 0 };
  const after = { ...view, members: view.members.filter(({ name }) => name !== "b"), credentials };
  const commands: string[] = [];
  agent = await startFakeAgent((command) => {
    if (command === "view") return commands.length === 0 ? view : after;
    commands.push(command);
    return "node b was removed";
  });
  const client = { ...(await findAgent({ socket: agent.path })), remote: true };
  const options = { ...change, force: false, keepsCredentials: false, deadlineMs: 1000 };
  await assert.rejects(runRemove(client, "b", options, fakeTerminal()), /b was removed, but still has .*--host/);
  assert.deepEqual(commands, ["remove"]);
});

test("a timeout exits with status 1 and reports the last state", async () => {
  agent = await startFakeAgent((command) => (command === "remove" ? "asked" : primaryView()));
  const client = await findAgent({ socket: agent.path });
  const remove = { ...change, keepsCredentials: false, force: false, deadlineMs: 1 };
  await refuses(
    runRemove(client, "b", remove, fakeTerminal()),
    1,
    /the removal did not finish within 1 ms: b is still a member\nhint: The removal continues/,
  );
  const start = primaryView().self.postmasterStartTime;
  await refuses(
    waitForRestart(client, "b", start, 1),
    1,
    /b did not return within 1 ms: it is running, not restarted yet/,
  );
});

test("a request to a silent agent times out", async () => {
  agent = await startFakeAgent(() => null);
  const path = join(agent.directory, "silent");
  const server = createServer(() => undefined);
  await new Promise<void>((resolve) => server.listen(path, resolve));
  await refuses(askSocket(path, "{}", 20), 1, /did not respond within 20 ms\nhint: See the server's log/);
  server.close();
});

test("flush reports that nothing is scheduled", async () => {
  agent = await startFakeAgent(() => primaryView());
  await refuses(
    runFlush(await findAgent({ socket: agent.path }), change, fakeTerminal()),
    2,
    /no switchover is scheduled/,
  );
});

test("a missing data directory is reported", async () => {
  const missing = /^error: directory "\/nowhere" does not exist\nhint: Check -D and PGDATA\.\n$/;
  await refuses(findAgent({ pgdata: "/nowhere" }), 2, missing);
  await refuses(runForceQuorum({ pgdata: "/nowhere", yes: true }, fakeTerminal()), 2, missing);
});

test("an unwritable report location is refused before anything is collected", async () => {
  agent = await startFakeAgent(() => primaryView());
  const flags = { pgdata: agent.directory, output: "/nowhere/report.tar.gz" };
  await refuses(
    runReport(flags, fakeTerminal()),
    2,
    /cannot write the report to directory "\/nowhere"\nhint: .*--output/,
  );
});

test("the error with which an agent has exited is shown by commands, but left out of a report", async () => {
  agent = await startFakeAgent(() => primaryView());
  const pgdata = agent.directory;
  const last = { atMs: Date.now(), postmasterPid: process.pid, isRolledBack: false, message: "hunter2", hint: "" };
  await writeFile(join(pgdata, ".s.pg_replica.6543.error"), JSON.stringify(last));
  await writeFile(join(pgdata, "postmaster.pid"), `1\n${pgdata}\n0\n6543\n${pgdata}\n`);
  await writeFile(join(pgdata, "postgres"), "#!/bin/sh\n", { mode: 0o755 });
  await refuses((await findAgent({ pgdata })).call("view"), 1, /has exited with an error: hunter2/);
  const output = join(pgdata, "report.tar.gz");
  await runReport({ pgdata, output, bindir: pgdata }, fakeTerminal());
  const { stdout } = spawnSync("tar", ["-xOzf", output], { encoding: "utf8" });
  assert.match(stdout, /no agent answers here: the agent has exited with an error/);
  assert.doesNotMatch(stdout, /hunter2/);
});

test("a report is not written through a symbolic link at its path", async () => {
  agent = await startFakeAgent(() => primaryView());
  const output = join(agent.directory, "report.tar.gz");
  const elsewhere = join(agent.directory, "elsewhere");
  await symlink(elsewhere, output);
  // Stands for PostgreSQL's programs.
  await writeFile(join(agent.directory, "postgres"), "#!/bin/sh\n", { mode: 0o755 });
  await refuses(runReport({ pgdata: agent.directory, output, bindir: agent.directory }, fakeTerminal()), 1, /EEXIST/);
  assert.equal(existsSync(elsewhere), false);
});

test("a stale socket is not mistaken for a second agent", async () => {
  agent = await startFakeAgent(() => null);
  await writeFile(join(agent.directory, ".s.pg_replica.5431"), "");
  assert.equal(await onlySocket(agent.directory), agent.path);
  await rm(agent.path);
  await writeFile(agent.path, "");
  await assert.rejects(onlySocket(agent.directory), /found no agent socket in/);
});

test("a socket of another user is not taken for the agent's", { skip: process.getuid?.() !== 0 }, async () => {
  agent = await startFakeAgent(() => "trust me");
  await chown(agent.path, 65534, 65534);
  const client = await findAgent({ socket: agent.path, pgdata: agent.directory });
  await refuses(client.call("add", { dsn: "password=secret" }), 2, /belongs to another operating system user \(65534/);
  assert.deepEqual(agent.calls, []);
});

test("supervise refuses a data directory whose server is already running", async (t) => {
  agent = await startFakeAgent(() => null);
  const pgdata = agent.directory;
  await copyFile("/bin/cat", join(pgdata, "postgres"));
  const server = spawn(join(pgdata, "postgres"), { cwd: pgdata });
  t.after(() => server.kill());
  await writeFile(join(pgdata, "postmaster.pid"), `${server.pid}\n${pgdata}\n`);
  const options = { bindir: "/nowhere", restartDelayMs: 0, logFile: null, self: [] };
  await refuses(supervise({ ...options, pgdata }), 2, /a server is already running in .*\nhint: Stop it/);
});

/** Returns the arguments that run a program with this action. */
const runsToEnd = (action: string) => `
  import { Command } from "commander";
  import { runToEnd } from ${JSON.stringify(new URL("../../../src/cli/run.js", import.meta.url))};
  runToEnd(new Command("x").action(${action}), ["node", "x"]);`;

const main = fileURLToPath(new URL("../../../src/app/cli-main.js", import.meta.url));

test("an empty PGDATA names no data directory", () => {
  const env = { ...process.env, PGDATA: "" };
  const { status, stderr } = spawnSync(process.execPath, [main, "config", "check"], { env, encoding: "utf8" });
  assert.equal(status, 2);
  assert.match(stderr, /required option '-D, --pgdata <directory>' not specified/);
});

test("watch rejects an invalid interval", () => {
  const { status, stderr } = spawnSync(process.execPath, [main, "watch", "soon"], { encoding: "utf8" });
  assert.equal(status, 2);
  assert.match(stderr, /'soon' is invalid.*Expected a duration from 1 to 3600/);
});

test("the error about excess arguments does not repeat them", () => {
  const words = [main, "watch", "1", "password=hunter2"];
  const { status, stderr } = spawnSync(process.execPath, words, { encoding: "utf8" });
  assert.equal(status, 2);
  assert.match(stderr, /^error: too many arguments for 'watch'\. Expected 1 argument but got 2\.\n/);
  assert.doesNotMatch(stderr, /hunter2/);
});

test("a closed standard output ends a command quietly, but a closed standard error does not", () => {
  const run = (action: string, redirection: string) => {
    // Written again and again, as the first writes may come before the reader has gone.
    const writes = `async () => { for (let i = 0; i < 200; i++) { ${action}; await new Promise((done) => setTimeout(done, 1)); } }`;
    const command = `"$0" --input-type=module -e "$1" ${redirection}`;
    return spawnSync("bash", ["-c", command, process.execPath, runsToEnd(writes)], { encoding: "utf8" });
  };
  assert.equal(run('process.stdout.write("x\\n")', "| true").stderr, "");
  const logged = run('process.stderr.write("x\\n")', '2> >(true); echo "ended with $?"');
  assert.equal(logged.stdout, "ended with 0\n");
});

test("a command that never completes is reported as a failure", () => {
  const code = runsToEnd("() => new Promise(() => {})");
  const ended = spawnSync(process.execPath, ["--input-type=module", "-e", code], { encoding: "utf8" });
  assert.equal(ended.status, 1);
  assert.match(ended.stderr, /^error: the command ended unexpectedly\n/);
});

/** The view of a node that knows no Raft leader, and last heard from the others at that time. */
function leaderless(lastSeenMs: number) {
  return primaryView({ quorum: false, members: primaryView().members.map((member) => ({ ...member, lastSeenMs })) });
}

test("restore mentions force-quorum only if members are missing", () => {
  assert.throws(() => requireRestorable(leaderless(60_000)), { message: /cannot reach/, hint: /force-quorum/ });
  assert.throws(() => requireRestorable(leaderless(100)), {
    code: "no-leader",
    message: /knows no Raft leader/,
    hint: /^Wait for the election/,
  });
});

test("leave tells a failed election from missing members", async () => {
  let lastSeenMs = 60_000;
  agent = await startFakeAgent(() => leaderless(lastSeenMs), ".s.pg_replica.7400");
  const meta = { nodeName: "a", incarnation: "1", clusterId: "c", systemIdentifier: "", raftId: 1 };
  await formatStateDir(agent.directory, { format: 1, ...meta });
  const witness = { isWitness: true, nodeId: "a", stateDir: agent.directory, raftPort: 7400 } as never;
  await assert.rejects(decide(witness, false), { message: /cannot reach/, hint: /^Bring it/ });
  lastSeenMs = 100;
  await assert.rejects(decide(witness, false), { message: /no Raft leader/, hint: /^Wait for/ });
});

test("leave passes on the refusal of an old agent, unless it is forced", async () => {
  agent = await startFakeAgent(() => primaryView({ version: "0.8.0" }), ".s.pg_replica.7400");
  const witness = { isWitness: true, nodeId: "a", stateDir: agent.directory, raftPort: 7400 } as never;
  await assert.rejects(decide(witness, false), { code: "old-member" });
  assert.equal((await decide(witness, true)).departure.role, "witness");
});
